//! Invariant: a temporary clock jump has no lasting effect. When all clocks jump years ahead and return, no log entry
//! has the wrong time, and no suspension (a block on a subject) expires because of it.

use quorate_raft::simulation::LoggedEntry;
use quorate_state_machine::{CommandBody, SuspensionChange};

use crate::history::EPOCH;

/// How far the clocks jump together, in milliseconds.
pub const JUMP_MS: u64 = 3 * 365 * 86_400_000;

pub fn broken(log: &[LoggedEntry]) -> Vec<String> {
    let mut broken = Vec::new();
    for entry in log {
        let Some(command) = &entry.command else { continue };
        let mut latest = command.proposed_at;
        if let CommandBody::ChangeSuspensions(change) = command.body.change()
            && let SuspensionChange::Expire { until } = change.change
        {
            latest = latest.max(until);
        }
        if latest.0 > EPOCH + JUMP_MS / 2 {
            broken.push(format!("entry {} has the time {}", entry.index, latest.to_rfc3339()));
        }
    }
    broken
}
