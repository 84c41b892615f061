//! Applies the commands that write and delete tuples (relationships), and that replace the schema.
//!
//! From [`FeatureLevel::EXPIRATION`] on, expired tuples are ignored, and deletions are reported with the qualifiers
//! (caveat and expiry) of the tuple. Below that level, each function behaves as it did before the level existed, byte
//! for byte.

use std::sync::Arc;

use quorate_core::model::{Qualifiers, StoreId, Tuple, TupleKey, TupleUpdate, UpdateKind, limits};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{ReadView, StateBatch, StateStore, StoreChange, StoreError};

use super::command_context::CommandContext;
use super::intents::{self, IdleUpdates};
use super::preconditions;
use super::preconditions::{DeletionBatch, OrphanGuards};
use super::prescan::{DeletionMatches, PrescanDelta};
use super::relations;
use crate::{
    DeleteObject, DeleteStep, DeleteTuples, FeatureLevel, Outcome, PrescannedChange, Refusal, RemoveExpired,
    TupleChange, WriteSchema, WriteTuples,
};

/// The state right before the entry that is being applied; correct only for the first entry of a segment.
fn before<S: StateStore>(store: &S, id: StoreId) -> Result<Arc<dyn ReadView>, StoreError> {
    store.view(id, store.applied())
}

pub(super) fn write<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    write: &WriteTuples,
    since: Option<&PrescanDelta<'_>>,
) -> Result<Outcome, StoreError> {
    if let Some(refusal) = preconditions::schema(batch, write.store, Some(write.schema_revision))? {
        return Ok(Outcome::Refused(refusal));
    }
    let keys = write.updates.iter().map(|update| &update.tuple.key);
    if let Some(refusal) = context.sources.refuse(write.store, keys) {
        return Ok(Outcome::Refused(refusal));
    }
    if !write.preconditions.is_empty() {
        let view = before(store, write.store)?;
        if let Some(refusal) = preconditions::preconditions(&*view, &write.preconditions, context.now, since)? {
            intents::record_refused(batch, context, write, &refusal)?;
            return Ok(Outcome::Refused(refusal));
        }
    }
    if let Some(refusal) = preconditions::creations(batch, write.store, &write.updates, context)? {
        intents::record_refused(batch, context, write, &refusal)?;
        return Ok(Outcome::Refused(refusal));
    }
    let mut changed = Vec::with_capacity(write.updates.len());
    let mut events = DeleteEvents::at(context.level);
    if write.replaces_values() {
        let values = write.updates.iter().filter(|update| update.kind.replaces());
        for other in batch.other_values(write.store, &mut values.map(|update| &update.tuple.key))? {
            let deletion = TupleUpdate { kind: UpdateKind::Delete, tuple: Tuple::unqualified(other) };
            changed.extend(apply_update(batch, write.store, context, &deletion, &mut events)?);
        }
    }
    let mut idle = IdleUpdates::default();
    for update in &write.updates {
        match apply_update(batch, write.store, context, update, &mut events)? {
            Some(change) => changed.push(change),
            None if update.kind == UpdateKind::Delete => idle.deletions.push(&update.tuple.key),
            None => idle.touches.push(&update.tuple.key),
        }
    }
    idle.record(batch, context, write.store)?;
    if !changed.is_empty() {
        let change = context.change(changed, write.metadata_json.clone());
        batch.put_change(write.store, context.at, &change)?;
        batch.report(write.store, context.at, StoreChange::Updates(change.updates));
    }
    Ok(Outcome::Done)
}

/// Applies an update, and returns what to report to watchers and to the store's observer; nothing if it changed nothing.
fn apply_update<B: StateBatch>(
    batch: &mut B,
    store: StoreId,
    context @ CommandContext { at, .. }: CommandContext<'_>,
    update: &TupleUpdate,
    events: &mut DeleteEvents,
) -> Result<Option<TupleUpdate>, StoreError> {
    let current = batch.lookup(store, &update.tuple.key)?;
    match update.kind {
        UpdateKind::Create | UpdateKind::Touch | UpdateKind::CreateValue | UpdateKind::TouchValue => {
            if current.as_ref() == Some(&update.tuple.qualifiers) {
                return Ok(None);
            }
            batch.put_unreported(store, at, &update.tuple.key, Some(&update.tuple.qualifiers), context.tuple_time())?;
            context.grow(current.is_none().into());
            Ok(Some(TupleUpdate { kind: update.kind.unmarked(), tuple: update.tuple.clone() }))
        }
        UpdateKind::Delete => {
            let Some(current) = current else { return Ok(None) };
            batch.put_unreported(store, at, &update.tuple.key, None, None)?;
            context.grow(-1);
            Ok(Some(events.deletion(update.tuple.key.clone(), current, &update.tuple.qualifiers)))
        }
    }
}

/// Removes the tuples that match a filter.
pub(super) fn delete<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    delete: &DeleteTuples,
    since: Option<&PrescanDelta<'_>>,
) -> Result<Outcome, StoreError> {
    assert!(!Mutant::ApplyPanics.is_on(), "a deliberate bug");
    let view = before(store, delete.store)?;
    if let Some(refusal) = preconditions::preconditions(&*view, &delete.preconditions, context.now, since)? {
        intents::record_refused_filter(batch, context, delete, &refusal)?;
        return Ok(Outcome::Refused(refusal));
    }
    let DeletionBatch { tuples, count, partial } = match matches(&*view, context, delete, since)? {
        Ok(taken) => taken,
        Err(refusal) => return Ok(Outcome::Refused(refusal)),
    };
    if let Some(refusal) = remove(batch, context, delete.store, &delete.metadata_json, tuples)? {
        return Ok(Outcome::Refused(refusal));
    }
    Ok(Outcome::Deleted { count, partial })
}

/// The tuples that `delete` removes from `view`.
pub(super) fn matches(
    view: &dyn ReadView,
    context: CommandContext<'_>,
    delete: &DeleteTuples,
    since: Option<&PrescanDelta<'_>>,
) -> Result<Result<DeletionBatch, Refusal>, StoreError> {
    let known = match since.filter(|_| !delete.allow_partial) {
        Some(since) => since.removed(view, &delete.filter, None)?,
        None => None,
    };
    let taken = match known {
        Some(DeletionMatches { mut tuples, end }) => {
            let expired: Vec<_> = tuples.extract_if(.., |tuple| tuple.qualifiers.expired(context.now)).collect();
            let count = tuples.len() as u64;
            if count <= delete.limit && end.is_some() {
                return Ok(Err(Refusal::ValidationOutdated));
            }
            tuples.extend(expired);
            (count <= delete.limit).then_some(DeletionBatch { tuples, count, partial: false })
        }
        None if context.level < FeatureLevel::EXPIRATION => preconditions::deletions(view, delete, context.now)?,
        None => preconditions::unexpired_deletions(view, delete, context.now)?,
    };
    Ok(taken.ok_or(Refusal::TooManyDeletes { limit: delete.limit }))
}

/// Removes some of the tuples that match a filter.
pub(super) fn delete_step<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    step: &DeleteStep,
    since: Option<&PrescanDelta<'_>>,
) -> Result<Outcome, StoreError> {
    assert!(!Mutant::ApplyPanics.is_on(), "a deliberate bug");
    let delete = &step.delete;
    let view = before(store, delete.store)?;
    if let Some(refusal) = preconditions::preconditions(&*view, &delete.preconditions, context.now, since)? {
        intents::record_refused_filter(batch, context, delete, &refusal)?;
        return Ok(Outcome::Refused(refusal));
    }
    let known = match since {
        Some(since) => since.removed(&*view, &delete.filter, step.after.as_ref())?,
        None => None,
    };
    let (DeletionBatch { tuples, count, .. }, last) = preconditions::step(&*view, step, context.now, known)?;
    if let Some(refusal) = remove(batch, context, delete.store, &delete.metadata_json, tuples)? {
        return Ok(Outcome::Refused(refusal));
    }
    Ok(match last {
        Some(last) => Outcome::DeletedThrough { count, last },
        None => Outcome::Deleted { count, partial: false },
    })
}

pub(super) fn delete_object<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    delete: &DeleteObject,
) -> Result<Outcome, StoreError> {
    assert!(!Mutant::ApplyPanics.is_on(), "a deliberate bug");
    let view = before(store, delete.store)?;
    let Some(tuples) = delete.tuples(&*view)? else {
        return Ok(Outcome::Refused(Refusal::TooManyDeletes { limit: delete.limit }));
    };
    let count = tuples.iter().filter(|tuple| !tuple.qualifiers.expired(context.now)).count() as u64;
    if let Some(refusal) = remove(batch, context, delete.store, "", tuples)? {
        return Ok(Outcome::Refused(refusal));
    }
    Ok(Outcome::Deleted { count, partial: false })
}

/// Applies a change, using the prescanned matches of its wide filters.
pub(super) fn apply_prescanned<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    prescanned: &PrescannedChange,
) -> Result<Outcome, StoreError> {
    let view = before(store, prescanned.change.store())?;
    let Some(since) = PrescanDelta::read(store, &*view, prescanned, context.level)? else {
        return Ok(Outcome::Refused(Refusal::ValidationOutdated));
    };
    match &prescanned.change {
        TupleChange::Write(change) => write(store, batch, context, change, Some(&since)),
        TupleChange::Delete(change) => delete(store, batch, context, change, Some(&since)),
        TupleChange::DeleteStep(change) => delete_step(store, batch, context, change, Some(&since)),
        TupleChange::Set(change) => relations::set(store, batch, context, change, Some(&since)),
    }
}

/// Removes all of the tuples, or none if a source owns one of them.
fn remove<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    metadata_json: &str,
    tuples: Vec<Tuple>,
) -> Result<Option<Refusal>, StoreError> {
    if let Some(refusal) = context.sources.refuse(store, tuples.iter().map(|tuple| &tuple.key)) {
        return Ok(Some(refusal));
    }
    if tuples.is_empty() {
        return Ok(None);
    }
    let mut events = DeleteEvents::at(context.level);
    let updates = tuples.into_iter().map(|tuple| events.deletion(tuple.key, tuple.qualifiers, &Qualifiers::default()));
    let change = context.change(updates.collect(), metadata_json.to_owned());
    batch.put_change(store, context.at, &change)?;
    context.grow(-i64::try_from(change.updates.len()).expect("they fit into memory"));
    // The keys are moved, not copied: for a large deletion, fresh memory costs more than anything done in it.
    batch.delete_all(store, context.at, change.updates.into_iter().map(|update| update.tuple.key).collect())?;
    Ok(None)
}

/// Removes the tuples that still exist and had expired by the given time.
pub(super) fn remove_expired<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    remove: &RemoveExpired,
) -> Result<Outcome, StoreError> {
    let mut updates = Vec::with_capacity(remove.keys.len());
    let mut events = DeleteEvents::at(context.level);
    let is_over = |it: &Qualifiers| if Mutant::RemoveReplaced.is_on() { true } else { it.expired(remove.until) };
    for key in &remove.keys {
        let Some(qualifiers) = batch.lookup(remove.store, key)?.filter(is_over) else { continue };
        batch.delete(remove.store, context.at, key)?;
        context.grow(-1);
        updates.push(events.deletion(key.clone(), qualifiers, &Qualifiers::default()));
    }
    let count = updates.len() as u64;
    if Mutant::RemoveUntold.is_on() {
        updates.clear();
    }
    if Mutant::RemoveToldTwice.is_on() {
        updates.extend_from_within(..);
    }
    if !updates.is_empty() {
        batch.put_change(remove.store, context.at, &context.change(updates, String::new()))?;
    }
    Ok(Outcome::Deleted { count, partial: false })
}

pub(super) fn write_schema<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context @ CommandContext { at, now, level, .. }: CommandContext<'_>,
    write: &WriteSchema,
) -> Result<Outcome, StoreError> {
    if let Some(refusal) = preconditions::schema(batch, write.store, write.replaces)? {
        return Ok(Outcome::Refused(refusal));
    }
    // A proposer that sees a rollout does not propose a schema. This is reached only if the rollout began in the
    // meantime, which changes what the schema was validated against.
    if let Some(rollout) = batch.releases(write.store)?.and_then(|releases| releases.rollout) {
        return Ok(Outcome::Refused(Refusal::RolloutUnderWay { version: rollout.version }));
    }
    if !write.orphan_guards.is_empty() {
        let view = before(store, write.store)?;
        if let Some(refusal) = preconditions::orphans(store, &*view, &OrphanGuards::of(write), now, level)? {
            return Ok(Outcome::Refused(refusal));
        }
    }
    batch.put_schema(write.store, at, &write.text)?;
    context.date_schema(batch, write.store)?;
    batch.put_change(write.store, at, &context.schema_change(String::new()))?;
    Ok(Outcome::Done)
}

// How deletions are reported to watchers: from [`FeatureLevel::EXPIRATION`] on, with the qualifiers of the tuple.

/// The reported deletions of one entry.
///
/// Watchers get an entry in one message, which cannot hold a hundred thousand caveats with their contexts. So once the
/// texts of an entry reach the limit of an import, the remaining deletions are reported without their caveats.
pub(super) struct DeleteEvents {
    whole: bool,
    bytes: usize,
}

impl DeleteEvents {
    /// Starts the report of an entry, for a state of this level.
    pub(super) fn at(level: FeatureLevel) -> Self {
        Self { whole: level >= FeatureLevel::EXPIRATION, bytes: 0 }
    }

    /// Reports the deletion of `key`, which had `qualifiers`. `asked` holds the qualifiers in the request, which are
    /// reported instead below [`FeatureLevel::EXPIRATION`].
    pub(super) fn deletion(&mut self, key: TupleKey, qualifiers: Qualifiers, asked: &Qualifiers) -> TupleUpdate {
        let mut tuple = Tuple { key, qualifiers };
        if self.whole {
            self.bytes += tuple.text_bytes();
            if self.bytes > limits::IMPORT_ENTRY_BYTES {
                tuple.qualifiers.caveat = None;
            }
        } else {
            tuple.qualifiers = asked.clone();
        }
        TupleUpdate { kind: UpdateKind::Delete, tuple }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{CaveatUse, ObjectRef, RelationName, SubjectRef, TimestampMs};

    use super::*;

    fn deletion(events: &mut DeleteEvents, context_bytes: usize) -> Qualifiers {
        let key = TupleKey {
            resource: ObjectRef::new("document", "plan").unwrap(),
            relation: RelationName::new("viewer").unwrap(),
            subject: SubjectRef::new("user", "tom", "").unwrap(),
        };
        let caveat = CaveatUse { name: "on_call".into(), context_json: "x".repeat(context_bytes) };
        let qualifiers = Qualifiers { caveat: Some(caveat), expires_at: Some(TimestampMs(7)) };
        events.deletion(key, qualifiers, &Qualifiers::default()).tuple.qualifiers
    }

    #[test]
    fn deletions_are_reported_with_caveats_up_to_the_message_limit() {
        let mut events = DeleteEvents::at(FeatureLevel::EXPIRATION);
        for (context_bytes, has_caveat) in [(10, true), (limits::IMPORT_ENTRY_BYTES / 2, true), (10, true)] {
            assert_eq!(deletion(&mut events, context_bytes).caveat.is_some(), has_caveat);
        }
        let cut = deletion(&mut events, limits::IMPORT_ENTRY_BYTES / 2);
        assert_eq!(cut, Qualifiers { caveat: None, expires_at: Some(TimestampMs(7)) });
        assert_eq!(deletion(&mut DeleteEvents::at(FeatureLevel::LOCALITIES), 10), Qualifiers::default());
    }
}
