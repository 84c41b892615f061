//! What the API asks the services before it reads a request: whether the node is overloaded, and by whom.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorate_core::model::Error;
use quorate_raft::ProposeError;
use quorate_runtime::sharing::{Client, UnreadMemory};

use crate::backend::Backend;

/// Refuses requests before they are read, if their client is over its share of an overloaded node.
#[derive(Clone)]
pub struct AdmissionControl(pub(crate) Arc<Backend>);

impl std::fmt::Debug for AdmissionControl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AdmissionControl")
    }
}

impl AdmissionControl {
    /// Refuses an evaluation that would surely wait for too long.
    pub fn enter(&self, client: &Client) -> Result<(), Error> {
        self.0.pool.admit(client)
    }

    /// The delay before a call that may not [enter](Self::enter) is told so; `None` if `client` is not over its share.
    pub fn refusal_delay(&self, client: &Client, deadline: Instant) -> Option<BoxFuture<'static, ()>> {
        self.0.pool.refusal_delay(client, deadline)
    }

    /// Whether the network threads keep up with their timers. Must be called on one of these threads.
    pub fn has_time(&self) -> bool {
        self.0.pool.has_time()
    }

    /// Whether a small write would be shed now. Calls `client` only while writes are overloaded.
    pub fn sheds_write(&self, client: &dyn Fn() -> Option<Client>) -> bool {
        self.0.sheds_write(client)
    }

    /// The error of a write that is shed.
    pub fn shed_write() -> Error {
        ProposeError::Overloaded.into()
    }

    /// The error of a write that has waited for too long.
    pub fn expired_write() -> Error {
        ProposeError::Expired.into()
    }

    /// The time limit of a request whose client sets none.
    pub fn request_timeout(&self) -> Duration {
        self.0.limits.request_timeout
    }

    /// The memory for answers that their clients have not read.
    pub fn unread_answers(&self) -> &UnreadMemory {
        &self.0.pool.unread
    }

    /// Refuses every evaluation of `client`, whose job has been waiting for long.
    #[cfg(any(test, feature = "testing"))]
    pub fn closed_to(client: &Client) -> Self {
        let pool = super::evaluation_pool::EvaluationPool::closed_to(client);
        Self(Arc::new(Backend::with_pool(crate::testing::limits(), pool)))
    }
}
