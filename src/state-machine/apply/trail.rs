//! Writes a record for the *trail* (the cluster's change log, for audits) for each change that took effect, in the same
//! write batch as the change.

use std::sync::Arc;

use quorate_core::model::{Revision, StoreId, StoreRecord, StoreRef, SuspensionHistory, SuspensionScope, TimestampMs};
use quorate_storage::store::{StateBatch, StateStore, StoreError, trail};

use super::cached_state::CachedState;
use super::command_context::CommandContext;
use crate::commands::descriptor::{Descriptor, TrailRule, TupleCause};
use crate::entry::{LogPosition, Members};
use crate::trail::MemberAnnouncement;
use crate::{
    Applied, ChangeReleases, ChangeSuspensions, CommandBody, DeleteObject, FeatureLevel, Outcome, ReleaseChange,
    SchemaDigest, SuspensionChange, TrailAction, TrailHead, TrailMembers, TrailRecord, TrailStore, codec,
};

/// The head of a trail that begins with this command. If no command came before it, the trail lacks nothing.
fn begin(context: CommandContext<'_>) -> TrailHead {
    let since =
        if context.is_first_command { Revision::ZERO } else { Revision::new(context.at.index().saturating_sub(1)) };
    TrailHead { since, newest: since, ..TrailHead::default() }
}

/// Records a command, if it has changed anything. `change` is the command without its author. `store` has the committed
/// state, in which a store that the command deletes still exists.
pub(super) fn record_command<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    state: &mut CachedState,
    context: CommandContext<'_>,
    descriptor: &Descriptor<'_>,
    change: &CommandBody,
    applied: &Applied,
) -> Result<(), StoreError> {
    if state.trail.is_none() && state.settings.level >= FeatureLevel::TRAIL {
        state.trail = Some(begin(context));
    }
    let took_effect = !applied.repeated && applied.outcome.refusal().is_none();
    let Some(head) = state.trail.as_mut().filter(|_| took_effect) else { return Ok(()) };
    let author = || context.author.cloned().unwrap_or_default();
    if matches!(descriptor.trail, TrailRule::AuthorOfMemberChange) {
        head.announcement = Some(MemberAnnouncement { author: author(), term: context.term });
    }
    let Some(action) = action(context, descriptor.trail, change, &applied.outcome, &state.suspensions) else {
        return Ok(());
    };
    let record = TrailRecord {
        previous: head.newest,
        time: context.now,
        author: author(),
        store: store_of(store, descriptor, &applied.outcome)?,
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

fn store_of<S: StateStore>(
    store: &S,
    descriptor: &Descriptor<'_>,
    outcome: &Outcome,
) -> Result<Option<TrailStore>, StoreError> {
    let of_record = |record: StoreRecord| TrailStore { id: record.id, names: Some((record.ulid, record.name)) };
    Ok(match (descriptor.trail, outcome) {
        (TrailRule::CreateStore(create), Outcome::StoreCreated { store: id }) => {
            Some(TrailStore { id: *id, names: Some((create.ulid, create.name.clone())) })
        }
        (TrailRule::DeleteStore(ulid), _) => store.find_store(&StoreRef::Ulid(ulid))?.map(of_record),
        _ => match descriptor.store {
            Some(id) if id == StoreId::DEFAULT => Some(TrailStore { id, names: None }),
            Some(id) => store.store(id)?.map(of_record),
            None => None,
        },
    })
}

/// What the trail gets of a command, by its rule; `None` if the command changed nothing. `suspensions` are those after it.
fn action(
    context: CommandContext<'_>,
    rule: TrailRule<'_>,
    change: &CommandBody,
    outcome: &Outcome,
    suspensions: &SuspensionHistory,
) -> Option<TrailAction> {
    match rule {
        TrailRule::Nothing | TrailRule::AuthorOfMemberChange => None,
        TrailRule::Command | TrailRule::DeleteStore(_) => Some(command(change.clone())),
        TrailRule::CommandOfOperator => {
            context.author.is_some_and(|author| !author.key.is_empty()).then(|| command(change.clone()))
        }
        TrailRule::Tuples(cause) => context.is_in_changelog.get().then(|| action_on_tuples(cause)),
        TrailRule::WriteSchema { text, model } => {
            Some(TrailAction::WriteSchema { text: SchemaDigest::of(text), model })
        }
        TrailRule::KeepSchema(text) => Some(TrailAction::KeepSchema(SchemaDigest::of(text))),
        TrailRule::KeepSchemaIfNew(text) => {
            let is_new = matches!(outcome, Outcome::SchemaKept { version } if version.written_at() == context.at);
            is_new.then(|| TrailAction::KeepSchema(SchemaDigest::of(text)))
        }
        TrailRule::ReleaseSchema(store, version) => {
            Some(command(ChangeReleases { store, change: ReleaseChange::Release { version, text: None } }))
        }
        TrailRule::StartShadow(trial) => {
            Some(TrailAction::StartShadow { text: SchemaDigest::of(&trial.text), share: trial.share })
        }
        TrailRule::WriteAssertions(model) => Some(TrailAction::WriteAssertions(model)),
        TrailRule::Suspensions(change) => {
            let before = Revision::new(context.at.index().saturating_sub(1));
            let store = change.store().unwrap_or(StoreId::DEFAULT);
            let update = suspensions.changes(store, before, context.at).pop()?;
            let subjects = update.subjects.into_iter().map(|(subject, _)| subject).collect();
            Some(command(ChangeSuspensions { scope: change.scope, subjects, change: change.change.clone() }))
        }
        TrailRule::CopiedSuspensions(store) => {
            let (before, scope) = (Revision::new(context.at.index().saturating_sub(1)), SuspensionScope::Store(store));
            let changed = suspensions.changes(store, before, context.at).pop()?.subjects;
            let mut in_force = changed.iter().flat_map(|(subject, _)| suspensions.in_force(scope, subject));
            let new = in_force.find(|suspension| suspension.from == context.at).map(|new| Arc::clone(&new.terms));
            let change = new.map_or(SuspensionChange::Resume { origin: None }, SuspensionChange::Suspend);
            let subjects = changed.iter().map(|(subject, _)| subject.clone()).collect();
            Some(command(ChangeSuspensions { scope, subjects, change }))
        }
        TrailRule::CreateStore(create) => Some(command(create.clone())),
        TrailRule::AdmitNode(address) => {
            let Outcome::Admitted { node_id } = outcome else { return None };
            Some(TrailAction::AdmitNode { node_id: *node_id, address: address.clone() })
        }
    }
}

fn action_on_tuples(cause: TupleCause<'_>) -> TrailAction {
    match cause {
        TupleCause::Write => TrailAction::Write,
        TupleCause::Delete(filter) => TrailAction::Delete(Box::new(filter.clone())),
        TupleCause::DeleteObject(delete) => command(DeleteObject { request: None, ..delete.clone() }),
        TupleCause::Undo(of) => TrailAction::Undo(of),
        TupleCause::Expire => TrailAction::Expire,
        TupleCause::Rows(source) => TrailAction::Rows(source.clone()),
    }
}

fn command(change: impl Into<CommandBody>) -> TrailAction {
    TrailAction::Command(Box::new(change.into()))
}
