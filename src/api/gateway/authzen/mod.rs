//! AuthZEN on a node: the queries of `quorate_gate::authzen`, answered by the gRPC services of this process. So keys,
//! scopes, stores, limits, metrics and the audit log work as for every other call.

mod backend;
mod model;
mod router;

pub(super) use router::add;
