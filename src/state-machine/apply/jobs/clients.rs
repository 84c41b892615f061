//! Applies the calls of a client's job, such as an import: its beginning, its changes, and its end.

use std::sync::Arc;

use quorate_core::model::{Author, StoreId, TupleFilter, TupleUpdate, UpdateKind, limits};
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::super::intents::IdleUpdates;
use super::super::preconditions;
use super::conflicts::{Reliance, contradicts_later_job, protect_deletion, publisher_of_matches};
use super::publication::{Written, record_written};
use super::{Job, JobState, JobTable, Stager, refused, table};
use crate::{JobRefusal, Outcome, Refusal, StageUpdates};

/// No schema has more kinds of tuples; a job that is not validated could.
const KINDS: usize = 10_000;

pub(in crate::apply) fn begin<B: StateBatch>(
    batch: &mut B,
    jobs: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    store: StoreId,
    metadata_json: &str,
    deletion_filters: &[TupleFilter],
) -> Result<Outcome, StoreError> {
    let open = jobs.get(&store).map_or(0, |jobs| jobs.open().filter(|job| job.source.is_none()).count());
    if open >= limits::JOBS_PER_STORE {
        return Ok(refused(JobRefusal::TooMany { limit: limits::JOBS_PER_STORE as u64 }));
    }
    if let Some(job) = jobs.get(&store).and_then(|jobs| publisher_of_matches(jobs, deletion_filters)) {
        return Ok(refused(JobRefusal::Unfinished { job }));
    }
    table::update(batch, jobs, context, store, |batch, jobs| {
        protect_deletion(batch, jobs, context, store, deletion_filters)?;
        jobs.put(Job::new(context, None, metadata_json.to_owned()));
        Ok(())
    })?;
    Ok(Outcome::Done)
}

/// A job of the command's author: nobody adds to the job of another key, whose name it will have in the change log.
fn find(jobs: &JobTable, context: CommandContext<'_>, store: StoreId, id: u64) -> Option<Job> {
    let has_key =
        |job: &Job, author: &Author| (&author.key, author.cluster_key) == (&job.author.key, job.author.cluster_key);
    let is_own = |job: &&Job| job.source.is_none() && context.author.is_none_or(|author| has_key(job, author));
    jobs.get(&store)?.find(id).filter(is_own).cloned()
}

pub(in crate::apply) fn abandon<B: StateBatch>(
    batch: &mut B,
    jobs: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    store: StoreId,
    id: u64,
) -> Result<Outcome, StoreError> {
    let Some(mut job) = find(jobs, context, store, id) else { return Ok(refused(JobRefusal::Unknown)) };
    if job.state == JobState::Staging {
        job.finish(context, JobState::Discarded);
        table::save(batch, jobs, context, store, job)?;
    }
    Ok(Outcome::Done)
}

/// Reads the committed state if it replaces values of attributes, and must then be the first entry of its batch.
pub(in crate::apply) fn stage<B: StateBatch>(
    batch: &mut B,
    jobs: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    store: StoreId,
    stage: &StageUpdates,
) -> Result<Outcome, StoreError> {
    let Some(job) = find(jobs, context, store, stage.job).filter(|job| job.state != JobState::Discarded) else {
        return Ok(refused(JobRefusal::Unknown));
    };
    let sequence = if stage.write_now { job.calls } else { stage.sequence };
    if sequence < job.calls {
        return Ok(Outcome::Done);
    }
    if sequence > job.calls || job.state != JobState::Staging {
        return Ok(refused(JobRefusal::OutOfOrder { expected: job.calls }));
    }
    if job.kinds.len().max(job.relations.len()) > KINDS {
        return Ok(refused(JobRefusal::TooManyRelations { limit: KINDS as u64 }));
    }
    let mut stager = Stager::new(context, store, job, stage.part.early.as_ref());
    stager.write_now = stage.write_now;
    stager.fetch(batch, stage.updates.iter().map(|update| &update.tuple.key))?;
    if let Some(refusal) = refusal_of(batch, context, store, &stager, stage)? {
        return Ok(Outcome::Refused(refusal));
    }
    let updates = stager.job.with_superseded(batch, store, &stage.updates)?;
    let effective = updates.iter().filter(|(.., is_superseded)| !is_superseded).map(|(_, update, _)| *update);
    if contradicts_later_job(batch, store, &stager.job, effective)? {
        return abandon(batch, jobs, context, store, stage.job);
    }
    // A value replaces the earlier ones, even if somebody has deleted it since.
    let mut values = updates.iter().filter(|(_, it, _)| it.kind.replaces()).map(|(_, it, _)| &it.tuple.key).peekable();
    if values.peek().is_some() {
        for other in batch.other_values(store, &mut values)? {
            stager.set(batch, context, (&other, None), true, None)?;
        }
    }
    let (mut idle, mut reliance) = (IdleUpdates::default(), Reliance::default());
    for (index, TupleUpdate { kind, tuple }, is_superseded) in updates.iter().copied() {
        if kind.replaces() {
            stager.job.unstage_value(batch, store, &tuple.key)?;
            stager.job.note_value(batch, store, &tuple.key)?;
            reliance.values.push(&tuple.key);
        }
        if is_superseded {
            continue;
        }
        let wanted = (*kind != UpdateKind::Delete).then_some(&tuple.qualifiers);
        let time = stage.times.get(index).copied().flatten();
        if !stager.set(batch, context, (&tuple.key, wanted), false, time)? {
            let unchanged = if wanted.is_some() { &mut idle.touches } else { &mut idle.deletions };
            unchanged.push(&tuple.key);
            // No order of plain grants undoes a revocation.
            let is_plain_grant = stage.write_now && wanted.is_some_and(|qualifiers| qualifiers.is_empty());
            reliance.unchanged.extend((!is_plain_grant).then_some(&tuple.key));
        }
    }
    idle.record(batch, context, store)?;
    let Stager { mut job, written, .. } = stager;
    (job.calls, job.heard_at) = (job.calls + u64::from(!stage.write_now), context.now);
    table::update(batch, jobs, context, store, |batch, jobs| {
        let how = if stage.write_now { Written::Grants } else { Written::Safely };
        record_written(batch, jobs, context, (store, &job), written, how)?;
        reliance.protect(batch, jobs, context, (store, &mut job))?;
        if !stage.part.continues && job.is_open() {
            job.end(context);
        }
        jobs.put(job);
        Ok(())
    })?;
    Ok(Outcome::Done)
}

/// Refuses what a write would be refused for, in the state after the job's earlier changes.
fn refusal_of<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    stager: &Stager,
    stage: &StageUpdates,
) -> Result<Option<Refusal>, StoreError> {
    let revisions = stage.schema_revision.map(Some).into_iter();
    for revision in revisions.chain(stage.part.early.as_ref().map(|early| early.schema_revision)) {
        if let Some(refusal) = preconditions::schema(batch, store, revision)? {
            return Ok(Some(refusal));
        }
    }
    if let Some(refusal) = context.sources.refuse(store, stage.updates.iter().map(|update| &update.tuple.key)) {
        return Ok(Some(refusal));
    }
    for TupleUpdate { kind, tuple } in &stage.updates {
        if matches!(kind, UpdateKind::Create | UpdateKind::CreateValue) {
            let current = match stager.staged(batch, &tuple.key)? {
                Some(staged) => staged.wanted().cloned(),
                None => batch.lookup(store, &tuple.key)?,
            };
            if current.is_some_and(|current| !current.expired(context.now)) {
                return Ok(Some(Refusal::AlreadyExists { key: tuple.key.clone() }));
            }
        }
    }
    Ok(None)
}
