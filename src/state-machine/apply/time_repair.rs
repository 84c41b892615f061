//! Sets the log's time (the latest timestamp in the Raft log) back, after wrong clocks have moved it ahead. Also resets
//! the state that would otherwise wait for the wrong time to pass: the expiry of idempotency keys, the leases of
//! connectors, and the times at which their sources were last known to be current. A source that was read at the wrong
//! time becomes due for a full resynchronization.
//!
//! The times of earlier writes stay as they are. They no longer fit the later ones, so the search for a revision by
//! time begins anew here.

use std::sync::Arc;

use quorate_storage::store::{StateBatch, StoreError};

use super::applied_state::AppliedState;
use super::command_context::CommandContext;
use super::{SourceTable, history, sources};
use crate::{Outcome, Refusal, RepairTime};

pub(super) fn repair<B: StateBatch>(
    batch: &mut B,
    state: &mut AppliedState,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
    RepairTime { from, to }: RepairTime,
) -> Result<Outcome, StoreError> {
    if state.cluster_time < from || from <= to {
        return Ok(Outcome::Refused(Refusal::ValidationOutdated));
    }
    let context = CommandContext { now: to, ..context };
    state.cluster_time = to;
    state.oldest_request = state.oldest_request.map(|(at, time)| (at, time.min(to)));
    history::begin(batch, context)?;
    sources::repair_time(batch, table, context)?;
    Ok(Outcome::Done)
}
