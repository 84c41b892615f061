//! The service for enforcement points. A *point* is a process, such as a sidecar, that answers checks from its own
//! replica.
//!
//! A point receives a part of the relationships (`feed`), and registers and renews a lease (`session`). Clients wait
//! until all points enforce a write, and an operator lists and removes points (`administration`). A write that only grants
//! need not wait (`grants`).

mod ack_prediction;
mod administration;
mod disconnected;
mod feed;
mod grants;
mod messages;
mod relation_scope;
mod session;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub use administration::PointList;
pub use feed::PointStream;
pub use messages::{Follow, FollowedSchema, FollowedSilences, NewPoint, PointEvent, PointMessage, PointPosition};
pub use quorate_core::schema::PointLimits;
pub use session::LEASE as POINT_LEASE;

use crate::backend::Backend;

/// Feeds enforcement points, administers them, and waits for them after a write.
pub struct EnforcementService {
    backend: Arc<Backend>,
    /// The index of the last change of suspensions in all stores that this node has seen enforced.
    enforced_in_all_stores: AtomicU64,
}

impl EnforcementService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend), enforced_in_all_stores: AtomicU64::new(0) }
    }
}
