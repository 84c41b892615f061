//! The network services of an edge: the read-only checks and lookups of `authzed.api.v1`, the queries of gateways
//! (reverse proxies such as nginx), and its health and metrics. `downstream` serves the edges that follow this one.

mod fast_path;
mod forwarded_search;
mod gateway_decider;
mod handlers;
mod health;
mod key_use;
mod keys;
mod list_relay;
mod metadata;
mod pagination;
mod permissions;
mod protocol;
mod recorder;
mod request_memory;
mod routes;
mod rule_warnings;

pub(crate) use keys::binding_for;
pub(crate) use metadata::check as check_metadata;
pub use quorate_io::{Certificate, HttpListener as EdgeListener, TlsError, TlsFiles};
pub use routes::{EdgeServices, serve};
