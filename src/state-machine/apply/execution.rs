//! Calls the function that makes the change of each command. What all commands share is in `steps`.

use quorate_core::model::Revision;
use quorate_storage::store::{StateBatch, StateStore, StoreError};

use super::cached_state::CachedState;
use super::command_context::CommandContext;
use super::sources::SourceCommand;
use super::{
    backups, closure, cluster_keys, cluster_settings, copies, counters, enforcement_points, floors, history, jobs,
    openfga, read_leases, relations, schema_versions, shadows, sources, stores, suspensions, time_repair, tuples,
};
use crate::{ChangeJob, CommandBody, JobChange, Outcome};

/// Makes a change, or refuses it. `store` has the committed state, without the earlier entries of `batch`.
pub(super) fn execute<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    state: &mut CachedState,
    context: CommandContext<'_>,
    change: &CommandBody,
) -> Result<Outcome, StoreError> {
    match change {
        CommandBody::WriteTuples(write) => tuples::write(store, batch, context, write, None),
        CommandBody::DeleteTuples(delete) => tuples::delete(store, batch, context, delete, None),
        CommandBody::WriteSchema(write) => tuples::write_schema(store, batch, context, write),
        CommandBody::ChangeCounter(change) => counters::change(batch, context.at, change),
        CommandBody::AdmitNode(_) => {
            let node_id = state.applied.next_node_id;
            state.applied.next_node_id = node_id.next();
            Ok(Outcome::Admitted { node_id })
        }
        CommandBody::AdvanceWatermark { oldest } => {
            // The state right before this entry is the newest that certainly exists.
            let oldest = (*oldest).min(Revision::new(context.at.index().saturating_sub(1)));
            batch.expire_below(oldest);
            suspensions::forget_ended(batch, &mut state.suspensions, oldest)?;
            Ok(Outcome::Done)
        }
        CommandBody::SetFloors(set) => floors::set(batch, &mut state.floors, context.at, set),
        CommandBody::RaiseLevel(raise) => {
            let members = state.members();
            cluster_settings::raise(batch, &mut state.settings, &members, raise)
        }
        CommandBody::SetLocality { node_id, locality } => {
            let members = state.members();
            cluster_settings::set_locality(batch, &mut state.settings, &members, *node_id, locality)
        }
        CommandBody::SetHomeRegion { region } => {
            cluster_settings::set_home(batch, &mut state.settings, region.as_ref())
        }
        CommandBody::RepairTime(repair) => {
            time_repair::repair(batch, &mut state.applied, &mut state.sources, context, *repair)
        }
        CommandBody::ChangeKeys(keys) => cluster_keys::change(store, batch, context, &keys.change),
        CommandBody::OpenCluster => closure::open(batch, &mut state.settings),
        CommandBody::AnnounceMemberChange => Ok(Outcome::Done),
        CommandBody::RemoveExpired(remove) => tuples::remove_expired(batch, context, remove),
        CommandBody::DeleteStep(step) => tuples::delete_step(store, batch, context, step, None),
        CommandBody::DeleteObject(delete) => tuples::delete_object(store, batch, context, delete),
        CommandBody::SetTuples(set) => relations::set(store, batch, context, set, None),
        CommandBody::MoveTuples(step) => relations::move_step(store, batch, context, step),
        CommandBody::Prescanned(change) => tuples::apply_prescanned(store, batch, context, change),
        CommandBody::CreateStore(create) => stores::create(store, batch, context, create, ""),
        CommandBody::DeleteStore(delete) => stores::delete(store, batch, state, context, *delete),
        CommandBody::SetShadow(set) => shadows::set(batch, &mut state.shadows, context.at, set),
        CommandBody::ChangeSuspensions(change) | CommandBody::KeyedSuspensions { change, .. } => {
            history::note_time(batch, context)?;
            suspensions::change(batch, &mut state.suspensions, context, change)
        }
        CommandBody::ChangeReleases(change) => schema_versions::change(store, batch, context, change),
        CommandBody::Ingest(ingest) => {
            sources::apply(batch, (&mut state.sources, &mut state.jobs), context, SourceCommand::Rows(ingest), None)
        }
        CommandBody::ChangeSource(change) => {
            sources::apply(batch, (&mut state.sources, &mut state.jobs), context, SourceCommand::Other(change), None)
        }
        CommandBody::ChangeJob(change) => change_job(batch, state, context, change),
        CommandBody::ChangePoints(change) => enforcement_points::change(batch, &mut state.points, context, change),
        CommandBody::ChangeReadLeases(change) => {
            read_leases::change(batch, &mut state.holders, &state.settings, context, change)
        }
        CommandBody::ChangeBackups(change) => backups::change(batch, context, change),
        CommandBody::AlterStore(alter) => copies::alter_store(store, batch, state, context, alter),
        CommandBody::ChangeCopy(change) => copies::change(store, batch, state, context, change),
        CommandBody::Modelled(change) => openfga::change(store, batch, context, change),
        CommandBody::Authored(authored) => execute(store, batch, state, context, &authored.change),
        CommandBody::UndoTuples(undo) => history::undo(store, batch, context, undo),
        CommandBody::GuardedUndo(undo) => history::guarded_undo(store, batch, context, undo),
    }
}

fn change_job<B: StateBatch>(
    batch: &mut B,
    CachedState { sources: owners, jobs: table, .. }: &mut CachedState,
    context: CommandContext<'_>,
    ChangeJob { store, change }: &ChangeJob,
) -> Result<Outcome, StoreError> {
    match change {
        JobChange::Begin { metadata_json } => jobs::begin(batch, table, context, *store, metadata_json, &[]),
        JobChange::BeginDeletion { metadata_json, filters } => {
            jobs::begin(batch, table, context, *store, metadata_json, filters)
        }
        JobChange::Stage(stage) => jobs::stage(batch, table, context, *store, stage),
        JobChange::Abandon { job } => jobs::abandon(batch, table, context, *store, *job),
        JobChange::Rows { ingest, part } => {
            sources::apply(batch, (owners, table), context, SourceCommand::Rows(ingest), Some(part))
        }
        JobChange::Source { change, part } => {
            sources::apply(batch, (owners, table), context, SourceCommand::Other(change), Some(part))
        }
        JobChange::Publish(step) => jobs::publish(batch, table, context, *store, step),
        JobChange::Clear { job, leftovers, last } => {
            jobs::clear(batch, table, context, (*store, *job), leftovers, *last)
        }
    }
}
