//! The public API: the authzed protocol, the cluster protocol, health and reflection over gRPC; the first as JSON over
//! HTTP; and the web console.
//!
//! Converts, authenticates, maps errors; decides nothing. Must not know storage or replication.

pub use connection_auth::proving_nodes;
pub use key_binding::{ServedCall, served_calls};
pub use per_key::{KeyServices, PerKey, serve_per_key};
pub use problems::{Observer, ProblemKind, divergence, find_problems, mixed_clusters, warnings_of};
pub use quorate_convert::{from_json_text, to_json_text, to_status};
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
mod connection_auth;
mod console;
mod deadline;
mod decompression;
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
mod quotas;
mod request_body;
mod request_id;
mod response;
mod s2;
mod server;
mod shortcut;
mod store_selector;
#[cfg(test)]
mod tests;
mod write_outcome;
