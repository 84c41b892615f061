//! Applies the steps in which the leader publishes a job, and removes what finished jobs have left.

use std::sync::Arc;

use quorate_core::model::{Author, JobGate, SourceName, StoreId, TupleKey, TupleUpdate, UpdateKind};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::records::is_of_job;
use super::stager::relation_of;
use super::{Job, JobState, JobTable, Stager, StoreJobs, table};
use crate::sources::{SourceKey, SourceState};
use crate::{ChangeJob, CommandBody, JobChange, Outcome, PublishStep, Refusal};

/// The author of the job that a command publishes.
pub(in crate::apply) fn author_of(jobs: &JobTable, change: &CommandBody) -> Option<Author> {
    let CommandBody::ChangeJob(change) = change else { return None };
    let ChangeJob { store, change: JobChange::Publish(step) } = &**change else { return None };
    Some(jobs.get(store)?.find(step.job)?.author.clone())
}

pub(in crate::apply) fn publish<B: StateBatch>(
    batch: &mut B,
    jobs: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    store: StoreId,
    step: &PublishStep,
) -> Result<Outcome, StoreError> {
    let job = jobs.get(&store).and_then(|jobs| jobs.find(step.job));
    let Some(job) = job.filter(|job| job.is_publishing() && job.version == step.version) else {
        return Ok(Outcome::Refused(Refusal::ValidationOutdated));
    };
    let mut stager = Stager::new(context, store, job.clone(), None);
    stager.fetch(batch, step.keys.iter())?;
    let mut changes = Vec::with_capacity(step.keys.len());
    for key in &step.keys {
        changes.extend(stager.job.unstage(batch, store, key)?);
    }
    stager.job.drop_cancelled(batch, store, &mut changes)?;
    for change in changes {
        stager.write(batch, context, change)?;
    }
    let Stager { mut job, written, .. } = stager;
    job.version += 1;
    let is_unsafe = step.next.as_ref().is_some_and(|next| next.stage.is_gated()) && !Mutant::JobWithoutGate.is_on();
    table::update(batch, jobs, context, store, |batch, jobs| {
        let was_unsafe = jobs.is_gated(job.id);
        if is_unsafe && !was_unsafe {
            jobs.gates.push(JobGate { job: job.id, relations: step.gated.clone(), from: context.at, until: None });
        } else if !is_unsafe {
            jobs.end_gate(job.id, context.at);
        }
        let how = if is_unsafe || was_unsafe { Written::InGate } else { Written::Safely };
        record_written(batch, jobs, context, (store, &job), written, how)?;
        match &step.next {
            Some(next) => job.state = JobState::Publishing(next.clone()),
            None => {
                job.finish(context, JobState::Published(context.at));
                if let Some(source) = &job.source {
                    complete_source(batch, context, store, source)?;
                }
            }
        }
        jobs.put(job);
        Ok(())
    })?;
    Ok(Outcome::Done)
}

/// Makes this entry the first state that includes the position of a source.
fn complete_source<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    source: &SourceName,
) -> Result<(), StoreError> {
    let key = SourceKey::Source(source).key();
    let Some(record) = batch.value(store, &key)? else { return Ok(()) };
    let mut state = SourceState::decode(&record)?;
    (state.stored_at, state.complete_to.1) = (context.at, context.at);
    batch.put_value(store, &key, Some(&state.encode()))
}

/// How a job has written changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Written {
    Safely,
    InGate,
    /// At once, since their order does not matter.
    Grants,
}

/// Puts the changes that a job has written into the changelog, under the job's author.
pub(super) fn record_written<B: StateBatch>(
    batch: &mut B,
    jobs: &mut StoreJobs,
    context: CommandContext<'_>,
    (store, job): (StoreId, &Job),
    written: Vec<TupleUpdate>,
    how: Written,
) -> Result<(), StoreError> {
    if written.is_empty() {
        return Ok(());
    }
    fn named(update: &TupleUpdate) -> (&TupleKey, bool) {
        (&update.tuple.key, update.kind == UpdateKind::Delete)
    }
    // Of two jobs, the one that began later decides, whichever writes first.
    for earlier in jobs.jobs.iter_mut().filter(|other| other.id < job.id) {
        supersede(batch, store, earlier, written.iter().map(named))?;
        // No client writes the tuples of a source, and no order of plain grants undoes a revocation.
        let may_revoke = |update: &&TupleUpdate| {
            how != Written::Grants || update.kind == UpdateKind::Delete || !update.tuple.qualifiers.is_empty()
        };
        if job.source.is_none() {
            earlier.note_superseded(batch, store, written.iter().filter(may_revoke).map(named))?;
        }
    }
    let metadata_json = if how == Written::InGate { gated(&job.metadata_json) } else { job.metadata_json.clone() };
    let context = CommandContext { author: Some(&job.author), ..context };
    batch.put_change(store, context.at, &context.change(written, metadata_json))
}

/// The metadata of a write within a gate, from that of its job.
fn gated(metadata_json: &str) -> String {
    let fields = metadata_json.trim().strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or_default();
    let comma = if fields.trim().is_empty() { "" } else { "," };
    format!("{{{fields}{comma}\"quorate_gated\":true}}")
}

/// Drops what a job has staged for tuples that somebody else has written, or deleted (`true`).
pub(super) fn supersede<'k, B: StateBatch>(
    batch: &mut B,
    store: StoreId,
    job: &mut Job,
    keys: impl Iterator<Item = (&'k TupleKey, bool)>,
) -> Result<(), StoreError> {
    if !job.is_open() {
        return Ok(());
    }
    for (key, is_deletion) in keys {
        if job.relations.contains(&relation_of(key)) {
            job.unstage(batch, store, key)?;
            if !is_deletion {
                job.unstage_value(batch, store, key)?;
            }
        }
    }
    Ok(())
}

/// Discards a job that is overdue, or removes keys of a finished one. Writing the table forgets outcomes that are overdue.
pub(in crate::apply) fn clear<B: StateBatch>(
    batch: &mut B,
    jobs: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    (store, id): (StoreId, u64),
    leftovers: &[Vec<u8>],
    last: bool,
) -> Result<Outcome, StoreError> {
    table::update(batch, jobs, context, store, |batch, jobs| {
        let Some(job) = jobs.jobs.iter_mut().find(|job| job.id == id) else { return Ok(()) };
        if job.is_open() {
            if job.is_overdue(context.now) {
                job.finish(context, JobState::Discarded);
            }
            return Ok(());
        }
        for key in leftovers.iter().filter(|key| is_of_job(key, id)) {
            batch.put_value(store, key, None)?;
        }
        if last {
            (job.changes, job.bytes, job.has_values, job.has_cancellations, job.has_superseded) = Default::default();
        }
        Ok(())
    })?;
    Ok(Outcome::Done)
}
