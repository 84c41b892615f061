//! Attaches the author of a call (the caller, and the reason given for the write) to each Raft command that the call
//! proposes.

use quorate_core::model::Error;
use quorate_raft::current_author;
use quorate_state_machine::{AuthoredChange, CommandBody, FeatureLevel, GuardedUndo};

use super::Backend;
use crate::Call;

impl Backend {
    /// Adds the author of the call to a change. Below the feature level that keeps authors, a change of a store with a reason
    /// is refused, and any other change is made without its author.
    pub(crate) async fn authored(&self, call: Call, body: CommandBody) -> Result<CommandBody, Error> {
        let Some(mut author) = current_author() else { return Ok(body) };
        if let CommandBody::UndoTuples(undo) | CommandBody::GuardedUndo(GuardedUndo { undo, .. }) = &body
            && author.reason.is_empty()
        {
            author.reason = format!("undo of the write at index {}", undo.of);
        }
        if !author.reason.is_empty() && body.store().is_some() {
            self.require_level(call.deadline, FeatureLevel::PROVENANCE, "nothing was written: a reason needs").await?;
        }
        Ok(if self.views()?.level() >= FeatureLevel::PROVENANCE {
            CommandBody::Authored(AuthoredChange { author, change: Box::new(body) })
        } else {
            body
        })
    }
}
