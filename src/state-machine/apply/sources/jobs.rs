//! Decides whether a command about a source is part of a *job* (changes that take several entries), and whether it ends that job.
//! A source has at most one open job. Its rows and its position are stored at once in any case; only relationships are staged.
//!
//! Invariant: while a job is open, every change of the source's relationships goes through that job, since the rows count the staged
//! relationships. A command without changes ends a job only if it says so.

use std::sync::Arc;

use quorate_core::model::{SourceName, StoreId};
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::super::jobs::{self, Job, JobState, JobTable, Stager};
use super::super::preconditions;
use super::change_set::{ChangeSet, metadata_of};
use super::ownership::SourceTable;
use super::{ingest, lifecycle, refused};
use crate::sources::{ChangeSource, Ingest, Phase, SourceChange, SourceRefusal, SourceReport};
use crate::{JobPart, Outcome};

/// A command about a source.
#[derive(Debug, Clone, Copy)]
pub(in crate::apply) enum SourceCommand<'a> {
    Rows(&'a Ingest),
    Other(&'a ChangeSource),
}

impl<'a> SourceCommand<'a> {
    fn source(self) -> (StoreId, &'a SourceName) {
        match self {
            Self::Rows(Ingest { store, source, .. }) | Self::Other(ChangeSource { store, source, .. }) => {
                (*store, source)
            }
        }
    }

    fn may_change_relationships(self) -> bool {
        match self {
            Self::Rows(ingest) => !ingest.changes.is_empty(),
            Self::Other(other) => match &other.change {
                SourceChange::Retry { accepted, .. } => !accepted.is_empty(),
                change => matches!(change, SourceChange::Sweep(_) | SourceChange::RemoveStep { .. }),
            },
        }
    }

    /// Whether the command begins a job if none is open.
    fn begins_job(self, part: &JobPart) -> bool {
        part.continues
            || matches!(self, Self::Other(it) if matches!(it.change, SourceChange::Sweep(_) | SourceChange::RemoveStep { .. }))
    }

    fn execute<B: StateBatch>(
        self,
        batch: &mut B,
        table: &mut Arc<SourceTable>,
        context: CommandContext<'_>,
        stager: Option<&mut Stager>,
    ) -> Result<Outcome, StoreError> {
        match self {
            Self::Rows(rows) => ingest::ingest(batch, context, rows, stager),
            Self::Other(change) => lifecycle::change(batch, table, context, change, stager),
        }
    }
}

/// Applies a command about a source. `part` is its place in a job, if it names one.
pub(in crate::apply) fn apply<B: StateBatch>(
    batch: &mut B,
    (table, all_jobs): (&mut Arc<SourceTable>, &mut Arc<JobTable>),
    context: CommandContext<'_>,
    command: SourceCommand<'_>,
    part: Option<&JobPart>,
) -> Result<Outcome, StoreError> {
    let (store, source) = command.source();
    let open = all_jobs.get(&store).and_then(|jobs| jobs.of_source(source)).cloned();
    if open.is_none() && !part.is_some_and(|part| command.begins_job(part)) {
        return command.execute(batch, table, context, None);
    }
    let Some(ChangeSet { state: before, .. }) = ChangeSet::read(batch, store, source)? else {
        return Ok(refused(SourceRefusal::Unknown));
    };
    // A source whose relationships are kept has nothing to stage.
    if open.is_none() && before.removal_keeps_relationships == Some(true) {
        return command.execute(batch, table, context, None);
    }
    let new = || Job {
        complete_before: before.complete_to.0,
        ..Job::new(context, Some(source.clone()), metadata_of(source))
    };
    let mut job = open.unwrap_or_else(new);
    // A source that was replaced counts its versions anew.
    job.complete_before = job.complete_before.min(before.complete_to.0);
    // The rows that a reconcile removes may have been deleted at any earlier version.
    if matches!(before.phase, Phase::Sending | Phase::Sweeping) {
        job.complete_before = 0;
    }
    if job.is_publishing() && command.may_change_relationships() {
        return Ok(refused(SourceRefusal::UnfinishedJob { job: job.id }));
    }
    let early = part.and_then(|part| part.early.as_ref());
    if let Some(early) = early
        && let Some(refusal) = preconditions::schema(batch, store, early.schema_revision)?
    {
        return Ok(Outcome::Refused(refusal));
    }
    let mut stager = Stager::new(context, store, job, early);
    let outcome = command.execute(batch, table, context, Some(&mut stager))?;
    let mut job = stager.job;
    let Outcome::SourceChanged(report) = outcome else { return Ok(outcome) };
    if job.state == JobState::Staging {
        advance(&mut job, context, (command, part), before.removal_keeps_relationships, &report);
    }
    let outcome = if job.is_open() { Outcome::SourceStaged(report) } else { Outcome::SourceChanged(report) };
    jobs::save(batch, all_jobs, context, store, job)?;
    Ok(outcome)
}

/// Notes what the job still waits for after a command, and ends it if that is nothing. `kept_before` is what an earlier command
/// has said about the source's removal.
fn advance(
    job: &mut Job,
    context: CommandContext<'_>,
    (command, part): (SourceCommand<'_>, Option<&JobPart>),
    kept_before: Option<bool>,
    report: &SourceReport,
) {
    let continues = part.is_some_and(|part| part.continues);
    match command {
        SourceCommand::Rows(rows) if part.is_some() || !rows.changes.is_empty() => job.awaits_rows = continues,
        SourceCommand::Rows(_) => {}
        SourceCommand::Other(other) => match &other.change {
            SourceChange::Sweep(_) => job.awaits_rows = continues || !report.finished,
            SourceChange::Retry { .. } => job.awaits_retry = continues && report.rows > 0,
            // The relationships that stay are those from before the job, of which only a part may have come.
            SourceChange::Remove { keep } if kept_before.unwrap_or(*keep) => {
                return job.finish(context, JobState::Discarded);
            }
            SourceChange::Remove { .. } => (job.awaits_rows, job.awaits_retry) = (true, false),
            SourceChange::RemoveStep { last, .. } => job.awaits_rows = !last || report.counts.rows() > 0,
            _ => {}
        },
    }
    job.awaits_retry &= report.counts.unaccepted > 0;
    if !job.awaits_rows && !job.awaits_retry {
        job.end(context);
    }
}
