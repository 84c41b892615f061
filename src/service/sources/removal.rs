//! Removes a source (a database, topic or file that a connector reads) and all that is stored about it, in several log
//! entries.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_consistency::{Requirement, Zookie};
use quorate_core::model::{Effect, Error, Revision, RowName, SourceName, limits};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{JobPart, SourceChange, SourceRefusal};

use super::reconcile::rows_per_step;
use super::{JobMark, SourceService, SourceState, unexpected};
use crate::Call;

/// Other keys of a source that one entry removes.
const LEFTOVERS: usize = 2_000;
/// How long one call removes.
const TURN: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemovalProgress {
    pub done: bool,
    pub rows: u64,
    /// The first state without them.
    pub zookie: Zookie,
}

impl SourceService {
    /// Removes a part of a source, with its relationships unless `keep` is set.
    pub fn remove_source(
        &self,
        call: Call,
        source: SourceName,
        keep: bool,
    ) -> BoxFuture<'_, Result<RemovalProgress, Error>> {
        Box::pin(async move {
            let state = self.find_source(call, Requirement::FullyConsistent, &source).await?;
            let (outcome, done) = self.change_source(call, &source, SourceChange::Remove { keep }).await?;
            outcome.map_err(|refusal| unexpected(&source, &refusal))?;
            self.remove_parts(call, &source, &state, done.revision).await.map_err(|error| {
                let message = format!("the removal has begun, so repeat it; its last step failed: {}", error.message);
                Error { message, ..error }.with_effect(Effect::Partial)
            })
        })
    }

    /// Removes parts of a source for one turn, after the change at `newest`.
    async fn remove_parts(
        &self,
        call: Call,
        source: &SourceName,
        state: &SourceState,
        mut newest: Revision,
    ) -> Result<RemovalProgress, Error> {
        let mut rows = 0;
        let end = call.deadline.min(monotonic() + TURN);
        loop {
            let step = self.next_removal(call, newest, state).await?;
            let part = self.part_of_job(call, source, JobMark::Reloads).await?;
            let part = part.map(|part| JobPart { continues: false, ..part });
            let (outcome, done) = self.change_in_job(call, source, step, part).await?;
            let report = match outcome {
                Err(SourceRefusal::UnfinishedJob { .. }) => Default::default(),
                outcome => outcome.map_err(|refusal| unexpected(source, &refusal))?,
            };
            newest = done.revision;
            rows += report.rows;
            // The step after the publication removes the source.
            self.jobs.await_source(call, source, newest).await?;
            if report.finished || monotonic() >= end {
                let zookie = self.changed(call.store, &done)?;
                return Ok(RemovalProgress { done: report.finished, rows, zookie });
            }
        }
    }

    /// The next part to remove, found in a state that includes all earlier removals.
    async fn next_removal(
        &self,
        call: Call,
        newest: Revision,
        SourceState { number, .. }: &SourceState,
    ) -> Result<SourceChange, Error> {
        self.backend.views()?.view(call.store, Requirement::AtLeastAsFresh(newest), call.deadline).await?;
        let views = Arc::clone(self.backend.views()?);
        let number = *number;
        let find = move || {
            let source_rows =
                quorate_state_machine::SourceRows { key_values: views.key_values(), store: call.store, number };
            let mut rows: Vec<RowName> = Vec::new();
            let mut relationships: usize = 0;
            quorate_state_machine::rows(source_rows, None, &mut |name, row| {
                relationships += row.state.given().len();
                rows.push(name);
                let is_full = rows.len() >= rows_per_step() || relationships >= limits::IMPORT_ENTRY_TUPLES;
                if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            let others =
                if rows.is_empty() { quorate_state_machine::leftovers(source_rows, LEFTOVERS)? } else { Vec::new() };
            let last = rows.is_empty() && others.is_empty();
            Ok(SourceChange::RemoveStep { rows, others, last })
        };
        self.backend.pool.run(call.deadline, find).await
    }
}
