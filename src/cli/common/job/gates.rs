//! The states of a store in which a job had written some of its restrictions, but not all (*gates*). Queries fail in these
//! states, but their relationships can be read. So an export must not end in one.

use std::time::Duration;

use quorate_convert::Zookie;
use quorate_wire::quorate::v1::{JobGate, ListJobsRequest};
use tonic::Code;

use super::client::repeat;
use crate::call_error::CallError;
use crate::connection::Connection;

/// The time between two looks at a gate that lasts.
pub const GATE_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default, PartialEq)]
pub struct Gates(Vec<JobGate>);

impl Gates {
    /// The gates that the history of a store has. Other products, and clusters without jobs, have none.
    pub async fn read(store: &Connection, patience: Duration) -> Result<Self, CallError> {
        // The key has expired or was removed. A node without jobs answers SCOPE_MISSING, and other products name no reason.
        let is_key_refused = |error: &CallError| {
            matches!(error.code(), Code::Unauthenticated | Code::PermissionDenied)
                && error.reason().is_some_and(|reason| reason != "SCOPE_MISSING")
        };
        match repeat(store, patience, async |node| node.jobs().list_jobs(ListJobsRequest {}).await).await {
            Ok(listed) => Ok(Self(listed.gates)),
            Err(error) if error.is_transient() || is_key_refused(&error) => Err(error),
            Err(_) => Ok(Self::default()),
        }
    }

    /// Whether the state of `token`, which may be that of another product, is within a gate.
    pub async fn contain(store: &Connection, patience: Duration, token: &str) -> Result<bool, CallError> {
        let Ok(Zookie { revision, .. }) = Zookie::decode(token) else { return Ok(false) };
        let index = revision.index();
        let has = |gate: &JobGate| gate.from_index <= index && (gate.until_index == 0 || index < gate.until_index);
        Ok(Self::read(store, patience).await?.0.iter().any(has))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the latest state is within a gate.
    pub fn is_lasting(&self) -> bool {
        self.0.iter().any(|gate| gate.until_index == 0)
    }
}
