//! Enforcement points as use cases: a point follows a part of the relationships (`feed`) and is registered (`session`);
//! clients wait until all points decide by a write, and an operator lists and removes points (`administration`).

mod ack_prediction;
mod administration;
mod disconnected;
mod feed;
mod messages;
mod relation_scope;
mod session;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use administration::{PointList, PointStatus};
pub use feed::PointStream;
pub use messages::{Follow, FollowedSchema, NewPoint, PointEvent, PointMessage, PointPosition};
pub use quorate_core::schema::PointLimits;

use crate::backend::Backend;

/// Feeds enforcement points, administers them, and waits for them after a write.
pub struct EnforcementService {
    backend: Arc<Backend>,
}

impl EnforcementService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend) }
    }
}
