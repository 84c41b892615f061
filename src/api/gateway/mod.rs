//! The JSON gateway: the same calls over plain HTTP. It translates JSON and streams, and passes each request to the
//! gRPC services of this process, so that only they decide on keys, deadlines, limits and errors. AuthZEN works the
//! same way.

mod authzen;
mod body;
mod codec;
mod cors;
mod dispatch;
#[cfg(test)]
mod fuzz;
mod json;
mod json_limits;
mod keyless;
mod lines;
mod openapi;
mod openapi_headers;
mod openfga;
mod router;
mod routes;
mod spare_fields;
#[cfg(test)]
mod tests;
mod typed;

pub(super) use cors::allow;
pub(super) use dispatch::refuse;
pub(super) use keyless::refuse_pages;
pub(super) use router::{calls, router};
#[cfg(test)]
pub(super) use routes::grpc_path;
