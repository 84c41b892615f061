//! Writes a record for the *trail* (the cluster's change log, for audits) for each change that took effect, in the same
//! write batch as the change.
//!
//! Invariant: the match on commands has no `_`, so a new command does not compile until its record in the trail is
//! defined.

use quorate_core::model::{Revision, StoreId, StoreRecord, StoreRef, SuspensionHistory, TimestampMs};
use quorate_storage::store::{StateBatch, StateStore, StoreError, trail};

use super::command_context::CommandContext;
use crate::entry::{LogPosition, Members};
use crate::trail::MemberAnnouncement;
use crate::{
    AlterStore, ChangeBackups, ChangeReadLeases, ChangeReleases, ChangeSuspensions, CommandBody, CreateStore,
    DeleteObject, DeleteStep, GuardedUndo, OpenfgaChange, Outcome, PointChange, ReleaseChange, SchemaDigest,
    SourceChange, StoreAlteration, TrailAction, TrailHead, TrailMembers, TrailRecord, TrailStore, codec,
};

/// The head of a trail that begins with the entry at `at`. If no command came before it, the trail lacks nothing.
pub(super) fn begin(at: Revision, is_first_command: bool) -> TrailHead {
    let since = if is_first_command { Revision::ZERO } else { Revision::new(at.index().saturating_sub(1)) };
    TrailHead { since, newest: since, ..TrailHead::default() }
}

/// A command that was applied, and neither refused nor a repetition.
pub(super) struct AppliedCommand<'a> {
    /// The command, without its author.
    pub(super) change: &'a CommandBody,
    pub(super) outcome: &'a Outcome,
    /// The suspensions after it.
    pub(super) suspensions: &'a SuspensionHistory,
}

/// Records a command, if it has changed anything. `store` has the committed state, in which a store that the command deletes
/// still exists.
pub(super) fn record_command<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    head: &mut TrailHead,
    context: CommandContext<'_>,
    command: &AppliedCommand<'_>,
) -> Result<(), StoreError> {
    let author = || context.author.cloned().unwrap_or_default();
    if matches!(command.change, CommandBody::AnnounceMemberChange) {
        head.announcement = Some(MemberAnnouncement { author: author(), term: context.term });
    }
    let Some(action) = action(context, command) else { return Ok(()) };
    let record = TrailRecord {
        previous: head.newest,
        time: context.now,
        author: author(),
        store: store_of(store, command)?,
        is_in_changelog: context.is_in_changelog.get(),
        action,
    };
    append(batch, head, context.at, &record)
}

/// Records an entry that replaces the members `before` with those `after`. The two entries of a joint change give one record.
pub(super) fn record_members<B: StateBatch>(
    batch: &mut B,
    head: &mut TrailHead,
    entry: LogPosition,
    time: TimestampMs,
    before: &Members,
    after: &Members,
) -> Result<(), StoreError> {
    let is_joint = |members: &Members| members.voters.len() > 1;
    if !is_joint(before) {
        head.announcement.take_if(|announcement| announcement.term != entry.term);
    }
    if is_joint(after) {
        return Ok(());
    }
    let author = head.announcement.take().map(|announcement| announcement.author).unwrap_or_default();
    let action = TrailAction::Members { before: members(before), after: members(after) };
    let record = TrailRecord { previous: head.newest, time, author, store: None, is_in_changelog: false, action };
    append(batch, head, Revision::new(entry.index), &record)
}

/// The members; during a joint change, with the voters from before it.
fn members(members: &Members) -> TrailMembers {
    TrailMembers { nodes: members.nodes.clone(), voters: members.voters.first().cloned().unwrap_or_default() }
}

fn append<B: StateBatch>(
    batch: &mut B,
    head: &mut TrailHead,
    at: Revision,
    record: &TrailRecord,
) -> Result<(), StoreError> {
    head.newest = at;
    head.newest_time = record.time;
    trail::put(batch, at, &codec::encode(record))
}

fn store_of<S: StateStore>(store: &S, command: &AppliedCommand<'_>) -> Result<Option<TrailStore>, StoreError> {
    let of_record = |record: StoreRecord| TrailStore { id: record.id, names: Some((record.ulid, record.name)) };
    Ok(match (command.change, command.outcome) {
        (
            CommandBody::CreateStore(CreateStore { ulid, name, .. })
            | CommandBody::Modelled(OpenfgaChange::CreateStore { create: CreateStore { ulid, name, .. }, .. }),
            Outcome::StoreCreated { store: id },
        ) => Some(TrailStore { id: *id, names: Some((*ulid, name.clone())) }),
        (CommandBody::DeleteStore(delete), _) => store.find_store(&StoreRef::Ulid(delete.ulid))?.map(of_record),
        (change, _) => match change.store() {
            Some(id) if id == StoreId::DEFAULT => Some(TrailStore { id, names: None }),
            Some(id) => store.store(id)?.map(of_record),
            None => None,
        },
    })
}

/// What the trail gets of a command; `None` if it changed nothing, or only what the cluster keeps for its own work.
fn action(context: CommandContext<'_>, command: &AppliedCommand<'_>) -> Option<TrailAction> {
    let as_it_is = |change: CommandBody| Some(TrailAction::Command(Box::new(change)));
    let if_tuples_changed = |action: TrailAction| context.is_in_changelog.get().then_some(action);
    match command.change {
        CommandBody::WriteTuples(_)
        | CommandBody::Modelled(OpenfgaChange::WriteTuples(_) | OpenfgaChange::WriteDated { .. }) => {
            if_tuples_changed(TrailAction::Write)
        }
        CommandBody::DeleteTuples(delete) | CommandBody::DeleteStep(DeleteStep { delete, .. }) => {
            if_tuples_changed(TrailAction::Delete(Box::new(delete.filter.clone())))
        }
        CommandBody::DeleteObject(delete) => {
            if_tuples_changed(TrailAction::Command(Box::new(DeleteObject { request: None, ..delete.clone() }.into())))
        }
        CommandBody::Prescanned(prescanned) => if_tuples_changed(match prescanned.change.removed() {
            Some(filter) => TrailAction::Delete(Box::new(filter.clone())),
            None => TrailAction::Write,
        }),
        CommandBody::UndoTuples(undo) | CommandBody::GuardedUndo(GuardedUndo { undo, .. }) => {
            if_tuples_changed(TrailAction::Undo(undo.of))
        }
        CommandBody::RemoveExpired(_) => if_tuples_changed(TrailAction::Expire),
        CommandBody::Ingest(ingest) => if_tuples_changed(TrailAction::Rows(ingest.source.clone())),
        CommandBody::ChangeSource(change) => match change.change {
            SourceChange::Register { .. }
            | SourceChange::Remove { .. }
            | SourceChange::ConfirmSweep
            | SourceChange::SetMaxSilence { .. } => as_it_is(command.change.clone()),
            SourceChange::Open(_)
            | SourceChange::Release(_)
            | SourceChange::BeginReconcile { .. }
            | SourceChange::StartSweep { .. }
            | SourceChange::Sweep(_)
            | SourceChange::Retry { .. }
            | SourceChange::Forget { .. }
            | SourceChange::Current { .. }
            | SourceChange::RemoveStep { .. } => if_tuples_changed(TrailAction::Rows(change.source.clone())),
        },
        CommandBody::WriteSchema(write) => {
            Some(TrailAction::WriteSchema { text: SchemaDigest::of(&write.text), model: None })
        }
        CommandBody::Modelled(
            OpenfgaChange::WriteModel(write)
            | OpenfgaChange::WriteModelOnce { write, .. }
            | OpenfgaChange::ReplaceModel { write, .. },
        ) => Some(TrailAction::WriteSchema { text: SchemaDigest::of(&write.text), model: Some(write.id) }),
        CommandBody::Modelled(OpenfgaChange::WriteAssertions { model, .. }) => {
            Some(TrailAction::WriteAssertions(*model))
        }
        CommandBody::Modelled(OpenfgaChange::CreateStore { create, .. }) => as_it_is(create.clone().into()),
        CommandBody::ChangeReleases(ChangeReleases { store, change }) => match change {
            ReleaseChange::Keep { text } | ReleaseChange::KeepOnce { text, .. } => {
                let is_new =
                    matches!(command.outcome, Outcome::SchemaKept { version } if version.written_at() == context.at);
                is_new.then(|| TrailAction::KeepSchema(SchemaDigest::of(text)))
            }
            ReleaseChange::Restore { text, is_active: true, .. } => {
                Some(TrailAction::WriteSchema { text: SchemaDigest::of(text), model: None })
            }
            ReleaseChange::Restore { text, is_active: false, .. } => {
                Some(TrailAction::KeepSchema(SchemaDigest::of(text)))
            }
            ReleaseChange::Release { version, .. } => {
                let change = ReleaseChange::Release { version: *version, text: None };
                as_it_is(ChangeReleases { store: *store, change }.into())
            }
            ReleaseChange::Retire { .. }
            | ReleaseChange::StartRollout(_)
            | ReleaseChange::StepRollout { .. }
            | ReleaseChange::FinishRollout { .. }
            | ReleaseChange::StopRollout { .. } => as_it_is(command.change.clone()),
        },
        CommandBody::SetShadow(set) => match &set.trial {
            Some(trial) => Some(TrailAction::StartShadow { text: SchemaDigest::of(&trial.text), share: trial.share }),
            None => as_it_is(command.change.clone()),
        },
        CommandBody::ChangeSuspensions(change) | CommandBody::KeyedSuspensions { change, .. } => {
            let before = Revision::new(context.at.index().saturating_sub(1));
            let store = change.store().unwrap_or(StoreId::DEFAULT);
            let update = command.suspensions.changes(store, before, context.at).pop()?;
            let subjects = update.subjects.into_iter().map(|(subject, _)| subject).collect();
            as_it_is(ChangeSuspensions { scope: change.scope, subjects, change: change.change.clone() }.into())
        }
        CommandBody::ChangePoints(change) => match change.change {
            PointChange::SetMode { .. } => as_it_is(command.change.clone()),
            // Only an operator's removal: points come and go by themselves all the time.
            PointChange::Forget { .. } if context.author.is_some_and(|author| !author.key.is_empty()) => {
                as_it_is(command.change.clone())
            }
            PointChange::Forget { .. }
            | PointChange::Register(_)
            | PointChange::RegisterUnawaited { .. }
            | PointChange::Fence { .. } => None,
        },
        // Holders come and go by themselves.
        CommandBody::ChangeReadLeases(change) => {
            as_it_is(command.change.clone()).filter(|_| matches!(change, ChangeReadLeases::SetRegions { .. }))
        }
        CommandBody::ChangeBackups(change) => {
            as_it_is(command.change.clone()).filter(|_| matches!(change, ChangeBackups::Forget { .. }))
        }
        CommandBody::AlterStore(AlterStore {
            change: StoreAlteration::Count { .. } | StoreAlteration::Receive { .. },
            ..
        }) => None,
        CommandBody::AlterStore(_) => as_it_is(command.change.clone()),
        CommandBody::AdmitNode(address) => {
            let Outcome::Admitted { node_id } = command.outcome else { return None };
            Some(TrailAction::AdmitNode { node_id: *node_id, address: address.clone() })
        }
        CommandBody::ChangeCounter(_)
        | CommandBody::SetFloors(_)
        | CommandBody::RaiseLevel(_)
        | CommandBody::SetLocality { .. }
        | CommandBody::SetHomeRegion { .. }
        | CommandBody::RepairTime(_)
        | CommandBody::CreateStore(_)
        | CommandBody::DeleteStore(_) => as_it_is(command.change.clone()),
        CommandBody::AdvanceWatermark { .. } | CommandBody::AnnounceMemberChange | CommandBody::Authored(_) => None,
    }
}
