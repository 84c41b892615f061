//! Attaches the author of a call (the caller, and the reason given for the write) to each Raft command that the call
//! proposes.

use quorate_raft::current_author_at;
use quorate_state_machine::{AuthoredChange, CommandBody, FeatureLevel, GuardedUndo};

/// Adds the author of the current call to a change, in a cluster at `level`.
pub(super) fn authored(level: FeatureLevel, body: CommandBody) -> CommandBody {
    let Some(mut author) = current_author_at(level) else { return body };
    if let CommandBody::UndoTuples(undo) | CommandBody::GuardedUndo(GuardedUndo { undo, .. }) = &body
        && author.reason.is_empty()
    {
        author.reason = format!("undo of the write at index {}", undo.of);
    }
    CommandBody::Authored(AuthoredChange { author, change: Box::new(body) })
}
