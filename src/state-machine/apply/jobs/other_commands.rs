//! How the commands that belong to no job meet the jobs of their store. Writes, deletions and suspensions never wait for a job.
//! Costs almost nothing in a store without jobs.
//!
//! A client's job counts as made at its beginning, so it leaves out all that later commands name, staged yet or not. Otherwise the
//! deletion of a user could drop the ban in a file's first line, and keep the grant in its last.

use std::sync::Arc;

use quorate_core::model::{FilterIndex, JobGate, Revision, StoreId, TupleFilter, TupleKey, UpdateKind};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::publication::supersede;
use super::stager::relation_of;
use super::{Job, JobState, JobTable, StoreJobs, table};
use crate::commands::descriptor::{Descriptor, IntentRule, TrailRule};
use crate::{
    ChangeSource, CommandBody, GuardedUndo, JobRefusal, JobStage, Outcome, PrescannedChange, Refusal, ReleaseChange,
    SourceChange, SourceRefusal, StoreAlteration, StoreState, TupleChange,
};

/// Refuses a command that does not fit what jobs have staged.
pub(in crate::apply) fn refuse(jobs: &JobTable, store: Option<StoreId>, change: &CommandBody) -> Option<Refusal> {
    let jobs = jobs.get(&store?)?;
    match change {
        CommandBody::WriteSchema(write) => orphan(jobs, &write.orphan_guards),
        CommandBody::ChangeReleases(releases) => match &releases.change {
            ReleaseChange::StartRollout(start) => orphan(jobs, &start.orphan_guards),
            _ => None,
        },
        // A source would take the job's tuples for those of its rows. A client's job that has not ended is discarded instead.
        CommandBody::ChangeSource(ChangeSource { source, change: SourceChange::Register { relations }, .. }) => jobs
            .open()
            .filter(|job| job.source.is_some() || job.is_publishing())
            .find(|job| job.source.as_ref() != Some(source) && !job.relations.is_disjoint(relations))
            .map(|job| Refusal::Source(SourceRefusal::UnfinishedJob { job: job.id })),
        // A staged deletion would miss the tuple in its new relation.
        CommandBody::MoveTuples(step) => {
            let is_staged =
                |job: &Job| step.write.updates.iter().any(|it| job.relations.contains(&relation_of(&it.tuple.key)));
            jobs.open().any(is_staged).then_some(Refusal::ValidationOutdated)
        }
        // A move copies no staged changes. A client's job that has not ended fails at its next call.
        CommandBody::AlterStore(alter) => match &alter.change {
            StoreAlteration::SetState(status) if status.state == StoreState::Paused => jobs
                .open()
                .find(|job| job.source.is_some() || job.is_publishing())
                .map(|job| Refusal::Job(JobRefusal::Unfinished { job: job.id })),
            _ => None,
        },
        _ => None,
    }
}

/// Refuses a schema that would orphan a staged tuple.
fn orphan(jobs: &StoreJobs, guards: &[TupleFilter]) -> Option<Refusal> {
    let guards = FilterIndex::new(guards.iter().enumerate());
    jobs.open().flat_map(|job| &job.kinds).find_map(|kind| {
        let position = u32::try_from(guards.first_match(&kind.key, &kind.qualifiers)?).ok()?;
        Some(Refusal::WouldOrphan { position, example: kind.key.clone() })
    })
}

/// Adapts the jobs to a command that was executed.
pub(in crate::apply) fn follow<B: StateBatch>(
    batch: &mut B,
    jobs: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    (descriptor, change): (&Descriptor<'_>, &CommandBody),
    outcome: &Outcome,
) -> Result<(), StoreError> {
    if let CommandBody::AdvanceWatermark { oldest } = change {
        return forget_gates(batch, jobs, context, *oldest);
    }
    let has_open_jobs = |store: &StoreId| jobs.get(store).is_some_and(|jobs| jobs.open().next().is_some());
    let Some(store) = descriptor.store.filter(has_open_jobs) else { return Ok(()) };
    if let CommandBody::ChangeSource(ChangeSource { change: SourceChange::Register { relations }, .. }) = change
        && outcome.refusal().is_none()
    {
        return table::update(batch, jobs, context, store, |_, jobs| {
            let is_displaced = |job: &&mut Job| job.source.is_none() && !job.relations.is_disjoint(relations);
            jobs.jobs.iter_mut().filter(is_displaced).for_each(|job| job.finish(context, JobState::Discarded));
            Ok(())
        });
    }
    let (keys, filters) = match outcome.refusal() {
        None => (named_keys(change), filters_of(descriptor)),
        // The client learns that the tuple is absent, and may rely on that.
        Some(Refusal::TupleMissing { key }) => (vec![(key, true)], Vec::new()),
        Some(_) => return Ok(()),
    };
    if outcome.refusal().is_none() && changes_schemas_in_use(descriptor, change) {
        return table::update(batch, jobs, context, store, |_, jobs| {
            gate_the_rest(jobs, context.at);
            Ok(())
        });
    }
    if Mutant::JobUndoesRevocations.is_on() || (keys.is_empty() && filters.is_empty()) {
        return Ok(());
    }
    table::update(batch, jobs, context, store, |batch, jobs| {
        for job in &mut jobs.jobs {
            supersede(batch, store, job, keys.iter().copied())?;
            job.note_superseded(batch, store, keys.iter().copied())?;
            // The tuples of a source change only with its rows.
            if job.is_open() && job.source.is_none() {
                filters.iter().try_for_each(|filter| job.cancel(batch, store, filter))?;
            }
        }
        Ok(())
    })
}

/// The tuples that a client's command writes or deletes (`true`) one by one, whether or not it changes them.
fn named_keys(change: &CommandBody) -> Vec<(&TupleKey, bool)> {
    let updates = match change {
        CommandBody::WriteTuples(write)
        | CommandBody::Prescanned(PrescannedChange { change: TupleChange::Write(write), .. }) => &write.updates,
        CommandBody::SetTuples(set)
        | CommandBody::Prescanned(PrescannedChange { change: TupleChange::Set(set), .. }) => &set.write.updates,
        CommandBody::UndoTuples(undo) | CommandBody::GuardedUndo(GuardedUndo { undo, .. }) => &undo.write.updates,
        CommandBody::Modelled(change) => {
            let Some(write) = change.write_of_tuples() else { return Vec::new() };
            let deleted = write.deletes.iter().map(|key| (key, true));
            return deleted.chain(write.writes.iter().map(|tuple| (&tuple.key, false))).collect();
        }
        _ => return Vec::new(),
    };
    updates.iter().map(|update| (&update.tuple.key, update.kind == UpdateKind::Delete)).collect()
}

fn filters_of(descriptor: &Descriptor<'_>) -> Vec<TupleFilter> {
    match descriptor.intent {
        IntentRule::Filter { filter, .. } => vec![filter.clone()],
        IntentRule::Object(object) => TupleFilter::of_object(object).into(),
        IntentRule::Nothing | IntentRule::IdleUpdates | IntentRule::Undo(_) => Vec::new(),
    }
}

/// Whether a command adds or removes a version of the schema that evaluates queries. Either can move a change to another pass.
fn changes_schemas_in_use(descriptor: &Descriptor<'_>, change: &CommandBody) -> bool {
    matches!(descriptor.trail, TrailRule::WriteSchema { .. } | TrailRule::ReleaseSchema(..))
        || matches!(change, CommandBody::ChangeReleases(it) if matches!(
            it.change,
            ReleaseChange::StartRollout(_)
                | ReleaseChange::FinishRollout { .. }
                | ReleaseChange::StopRollout { .. }
                | ReleaseChange::Retire { .. }
        ))
}

/// After a change of the schema, planned steps are outdated, and the passes so far may have had the wrong order.
fn gate_the_rest(jobs: &mut StoreJobs, at: Revision) {
    let mut gates = Vec::new();
    for job in &mut jobs.jobs {
        let JobState::Publishing(cursor) = &mut job.state else { continue };
        job.version += 1;
        if !matches!(cursor.stage, JobStage::Ended | JobStage::GatedRest) {
            *cursor = JobStage::GatedRest.into();
            gates.push(JobGate {
                job: job.id,
                relations: job.relations.iter().cloned().collect(),
                from: at,
                until: None,
            });
        }
    }
    for gate in gates {
        jobs.end_gate(gate.job, at);
        jobs.gates.push(gate);
    }
}

/// Forgets the gates that cover no readable state.
fn forget_gates<B: StateBatch>(
    batch: &mut B,
    jobs: &mut Arc<JobTable>,
    context: CommandContext<'_>,
    oldest: Revision,
) -> Result<(), StoreError> {
    let is_over = |gate: &JobGate| gate.until.is_some_and(|until| until <= oldest && until < context.at);
    let stores: Vec<StoreId> =
        jobs.iter().filter(|(_, jobs)| jobs.gates.iter().any(is_over)).map(|(store, _)| *store).collect();
    for store in stores {
        table::update(batch, jobs, context, store, |_, jobs| {
            jobs.gates.retain(|gate| !is_over(gate));
            Ok(())
        })?;
    }
    Ok(())
}
