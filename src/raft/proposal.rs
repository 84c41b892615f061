//! The `Propose` trait, through which the services write: it proposes a command to the Raft log, and returns the index
//! at which the command was applied, and its outcome.

use std::time::Instant;

use futures::future::BoxFuture;
use quorate_core::model::{Effect, Error, ErrorCode};
use quorate_runtime::sharing::Client;
use quorate_state_machine::{Applied, CommandBody};
use serde::{Deserialize, Serialize};

use crate::DiskShortage;

/// Why a proposal has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProposeError {
    /// The command certainly did not enter the log. Trying again is safe.
    #[error("nothing was written: {0}")]
    NotProposed(String),
    /// The command may or may not take effect.
    #[error("the outcome of the write is unknown: {0}")]
    Unknown(String),
    /// Too many proposals are waiting. The command certainly did not enter the log.
    #[error("nothing was written: too many writes are waiting; slow down and try again")]
    Overloaded,
    /// The command is larger than a log entry may be. It certainly did not enter the log.
    #[error(
        "nothing was written: the request needs {bytes} bytes in the log, but the limit is {limit}; split it (for a \
         schema, remove fewer definitions and relations at once)"
    )]
    TooLarge { bytes: usize, limit: usize },
    /// The command certainly did not enter the log. A leader says this only to a node that has sent the deadline, and so knows it.
    #[error("nothing was written by this attempt: it could not begin before its deadline; allow more time")]
    Expired,
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        let code = match &error {
            ProposeError::NotProposed(_) => ErrorCode::Unavailable,
            ProposeError::Unknown(_) => ErrorCode::OutcomeUnknown,
            ProposeError::Overloaded => ErrorCode::ResourceExhausted,
            ProposeError::TooLarge { .. } => ErrorCode::InvalidArgument,
            ProposeError::Expired => ErrorCode::DeadlineExceeded,
        };
        let effect = if code == ErrorCode::OutcomeUnknown { Effect::Unknown } else { Effect::None };
        Self::new(code, error.to_string()).with_effect(effect)
    }
}

/// Replicates commands. On a node that does not lead, the proposal is forwarded.
pub trait Propose: Send + Sync {
    /// Proposes `body` and waits until the leader has committed and applied it, and so has every holder of a read lease.
    fn propose(&self, body: CommandBody, deadline: Instant) -> BoxFuture<'_, Result<Applied, ProposeError>>;

    /// Whether this node believes that it leads, and so does the cluster's own work.
    fn leads(&self) -> bool {
        true
    }

    /// The shortage, while no majority of the voters has more free disk space than its reserve.
    fn disk_shortage(&self) -> Option<DiskShortage> {
        None
    }

    /// Whether a write of a few relationships would now end with [`ProposeError::Overloaded`], so that it need not be read. Calls
    /// `client` only while writes are overloaded.
    fn sheds_write(&self, _client: &dyn Fn() -> Option<Client>) -> bool {
        false
    }
}
