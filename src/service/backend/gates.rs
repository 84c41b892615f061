//! Keeps queries out of the *gates* of jobs: the states in which a job has written only a part of its restrictions. Unlike a silence,
//! a gate also refuses a query that names its state, or is declared to be about the past.

use std::time::Duration;

use quorate_consistency::Requirement;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Error, Revision, StoreId};
use quorate_core::schema::SilentSources;
use quorate_runtime::clock::monotonic;

use super::{Backend, ReadContext};
use crate::Call;

/// How long a check waits for the end of a gate. Waiting checks hold a part of the node's capacity.
const WAIT: Duration = Duration::from_millis(250);

impl Backend {
    /// Adds the gates that cover the state at `revision`.
    pub(super) fn with_gates(
        &self,
        silent: SilentSources,
        store: StoreId,
        revision: Revision,
    ) -> Result<SilentSources, Error> {
        Ok(match self.views()?.jobs(store)? {
            Some(jobs) => silent.with_gates(jobs.gates_since(revision), revision),
            None => silent,
        })
    }

    /// Waits briefly if a gate refuses one of the checks. Returns whether a newer state is worth a try.
    pub(crate) async fn await_gate(
        &self,
        call: Call,
        read_context: &ReadContext,
        items: &[CheckItem],
    ) -> Result<bool, Error> {
        let mut applied = read_context.view.revision();
        let is_gated = |at| Ok::<_, Error>(!self.with_gates(SilentSources::default(), call.store, at)?.is_empty());
        let Some(ready) = read_context.sole_cached_schema().filter(|_| !read_context.is_exact) else {
            return Ok(false);
        };
        let is_refused = |item: &CheckItem| {
            let refused = read_context.silent.refuse(ready.schema(), &item.resource.object_type, &item.permission);
            refused.is_err_and(|error| SilentSources::is_of_gate(&error))
        };
        // Most bulk checks ask for one permission. The others fail without a wait, which costs less than looking at them all.
        if !is_gated(applied)? || !items.first().is_some_and(is_refused) {
            return Ok(false);
        }
        let until = monotonic() + WAIT.min(call.deadline.saturating_duration_since(monotonic()) / 2);
        let changes = self.changes()?;
        while is_gated(applied)? {
            let Ok(waited) = tokio::time::timeout_at(until.into(), changes.applied_after(applied)).await else {
                return Ok(false);
            };
            waited?;
            applied = self.views()?.view(call.store, Requirement::MinimizeLatency, call.deadline).await?.revision();
        }
        Ok(true)
    }
}
