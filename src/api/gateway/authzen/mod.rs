//! Serves the OpenID AuthZEN authorization API on a node: the queries of `quorate_gate::authzen` are answered by the
//! gRPC services of this process. So API keys, scopes, stores, limits, metrics and the audit log work as for every
//! other call.

mod backend;
mod model;
mod router;

pub(super) use router::add;
