//! The public API of a node: SpiceDB's protocol (`authzed`), OpenFGA's and Quorate's own, with health and reflection,
//! over gRPC; the JSON gateway, which offers calls over HTTP; and the web console.
//!
//! This crate converts messages, authenticates and maps errors; the service layer makes the decisions. It does not use
//! storage or replication directly.

pub use connection_auth::proving_nodes;
pub use key_binding::{ServedCall, served_calls};
pub use per_key::{KeyServices, KeyServicesProvider, serve_per_key};
pub use problems::{Observer, ProblemKind, divergence, find_problems, is_outage, mixed_clusters, warnings_of};
pub use quorate_convert::{from_json_text, to_json_text, to_status};
pub use quorum::{confirmed_leader, is_current};
pub use quotas::RequestLimits;
pub use server::{ApiServices, Listeners, ServeError, serve};

mod admin;
mod audit;
mod auth;
mod authority;
mod authzed;
mod call_info;
mod call_metrics;
mod call_trace;
mod connection_age;
mod connection_auth;
mod console;
mod deadline;
mod decompression;
mod direct_routes;
mod gateway;
mod headers;
mod history_metadata;
mod http1;
mod http2;
mod key_binding;
mod methods;
mod middleware;
mod middleware_stack;
mod monitoring;
mod openfga;
mod per_key;
mod problems;
mod process_versions;
mod quorum;
mod quotas;
mod request_body;
mod request_id;
mod response;
mod s2;
mod server;
mod shared_checks;
mod store_selector;
#[cfg(test)]
mod tests;
mod write_outcome;
