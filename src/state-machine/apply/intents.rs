//! Records and searches *intents*, from [`FeatureLevel::INTENTS`] on. An intent records that a write asked for
//! something that was already true, such as deleting an absent tuple. Example: two writes revoke the same tuple, and
//! the first is undone. The changelog has only changes, so without the second write's intent the undo would restore the
//! access.
//!
//! The state machine does not interpret the schema, so every such write leaves an intent. The code that plans an undo
//! decides which intents count.
//!
//! From [`FeatureLevel::UNDO_INTENTS`] on, a write also leaves an intent if it is refused because the data already is
//! as requested, since its client learns that from the refusal. And every undo leaves one that names its write, even if
//! it changes nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_core::model::{
    ObjectId, ObjectRef, PreconditionKind, Revision, StoreId, TupleFilter, TupleKey, TupleUpdate, UpdateKind,
};
use quorate_core::mutant::Mutant;
use quorate_storage::store::intents::{self, IntentKind};
use quorate_storage::store::{KeyValues, ScanOrder, StateBatch, StoreError};
use serde::{Deserialize, Serialize};

use super::command_context::CommandContext;
use crate::commands::descriptor::{Descriptor, IntentRule};
use crate::{DeleteTuples, FeatureLevel, Refusal, WriteTuples, codec};

/// The tuples that a write named, whether or not it changed them. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    Keys(Vec<TupleKey>),
    /// All that a deletion would have matched, had they existed.
    Filter {
        filter: Box<TupleFilter>,
        /// Where a step of the deletion began.
        after: Option<Box<TupleKey>>,
    },
    /// Those of the write at this entry, which was taken back.
    Undo(Revision),
    /// All that would have had this object as their resource or subject, had they existed.
    Object(ObjectRef),
}

/// What is kept of one entry, for one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntentRecord {
    /// The operation of the write's author; 0 for none.
    pub operation: u64,
    /// What the write spoke about.
    pub intent: Intent,
}

/// The updates of one write that changed nothing.
#[derive(Default)]
pub(super) struct IdleUpdates<'a> {
    pub(super) deletions: Vec<&'a TupleKey>,
    pub(super) touches: Vec<&'a TupleKey>,
}

impl IdleUpdates<'_> {
    /// Leaves their intents.
    pub(super) fn record<B: StateBatch>(
        self,
        batch: &mut B,
        context: CommandContext<'_>,
        store: StoreId,
    ) -> Result<(), StoreError> {
        for (kind, keys) in [(IntentKind::Deletion, self.deletions), (IntentKind::Touch, self.touches)] {
            if !keys.is_empty() {
                record(batch, context, store, kind, Intent::Keys(keys.into_iter().cloned().collect()))?;
            }
        }
        Ok(())
    }

    /// Leaves their intents, for a write that is refused.
    pub(super) fn record_refused<B: StateBatch>(
        self,
        batch: &mut B,
        context: CommandContext<'_>,
        store: StoreId,
    ) -> Result<(), StoreError> {
        if context.level < FeatureLevel::UNDO_INTENTS { Ok(()) } else { self.record(batch, context, store) }
    }
}

/// For a write that is refused because of the stored tuples: leaves the intents of the updates that would have changed
/// nothing.
pub(super) fn record_refused<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    write: &WriteTuples,
    refusal: &Refusal,
) -> Result<(), StoreError> {
    if !matches!(refusal, Refusal::AlreadyExists { .. } | Refusal::PreconditionFailed { .. }) {
        return Ok(());
    }
    let mut idle = IdleUpdates::default();
    for TupleUpdate { kind, tuple } in &write.updates {
        match (batch.lookup(write.store, &tuple.key)?.filter(|it| !it.expired(context.now)), kind) {
            (None, UpdateKind::Delete) => idle.deletions.push(&tuple.key),
            (None, _) | (Some(_), UpdateKind::Delete) => {}
            (Some(_), UpdateKind::Create | UpdateKind::CreateValue) => idle.touches.push(&tuple.key),
            (Some(stored), UpdateKind::Touch | UpdateKind::TouchValue) => {
                idle.touches.extend((stored == tuple.qualifiers).then_some(&tuple.key));
            }
        }
    }
    idle.record_refused(batch, context, write.store)
}

/// Leaves the intent of a deletion by filter that is refused because what it wanted to find is not there.
pub(super) fn record_refused_filter<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    delete: &DeleteTuples,
    refusal: &Refusal,
) -> Result<(), StoreError> {
    let Refusal::PreconditionFailed { position } = refusal else { return Ok(()) };
    let failed = delete.preconditions.get(*position as usize);
    if context.level >= FeatureLevel::UNDO_INTENTS && failed.is_some_and(|it| it.kind == PreconditionKind::MustMatch) {
        record_filter(batch, context, delete.store, &delete.filter, None)?;
    }
    Ok(())
}

/// Leaves the intent of a command that was not refused.
pub(super) fn record_command<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    descriptor: &Descriptor<'_>,
) -> Result<(), StoreError> {
    let Some(store) = descriptor.store else { return Ok(()) };
    match descriptor.intent {
        IntentRule::Nothing | IntentRule::IdleUpdates => Ok(()),
        IntentRule::Filter { filter, after } => record_filter(batch, context, store, filter, after),
        IntentRule::Object(object) => {
            record(batch, context, store, IntentKind::Deletion, Intent::Object(object.clone()))
        }
        IntentRule::Undo(_) if context.level < FeatureLevel::UNDO_INTENTS => Ok(()),
        IntentRule::Undo(of) => record(batch, context, store, IntentKind::Undo, Intent::Undo(of)),
    }
}

/// Leaves the intent of a deletion by filter, whether or not it found anything: it speaks about the absent tuples too.
fn record_filter<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    filter: &TupleFilter,
    after: Option<&TupleKey>,
) -> Result<(), StoreError> {
    let intent = Intent::Filter { filter: Box::new(filter.clone()), after: after.cloned().map(Box::new) };
    record(batch, context, store, IntentKind::Deletion, intent)
}

fn record<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    kind: IntentKind,
    intent: Intent,
) -> Result<(), StoreError> {
    if context.level < FeatureLevel::INTENTS {
        return Ok(());
    }
    let operation = context.author.map_or(0, |author| author.operation);
    intents::put(batch, store, kind, context.at, &codec::encode(&IntentRecord { operation, intent }))
}

/// A search among the intents of a store.
#[derive(Clone, Copy)]
pub struct IntentSearch<'a> {
    /// The key-value tables of all stores.
    pub key_values: &'a dyn KeyValues,
    pub store: StoreId,
    /// Only later entries count. History must still have this revision.
    pub after: Revision,
}

/// An entry that took back a write, or a part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UndoIntent {
    pub at: Revision,
    /// The operation of its author; 0 for none.
    pub operation: u64,
    /// The write.
    pub of: Revision,
}

fn decode(bytes: &[u8]) -> Result<IntentRecord, StoreError> {
    codec::decode(bytes).map_err(|error| StoreError::Corrupt { location: "intents", what: error.to_string() })
}

impl IntentSearch<'_> {
    /// All undos, in the order of the log.
    pub fn undos(self) -> Result<Vec<UndoIntent>, StoreError> {
        let mut undos = Vec::new();
        intents::visit(self.key_values, self.store, IntentKind::Undo, self.after, |at, bytes| {
            if let IntentRecord { operation, intent: Intent::Undo(of) } = decode(bytes)? {
                undos.push(UndoIntent { at, operation, of });
            }
            Ok(())
        })?;
        Ok(undos)
    }

    /// Those of `keys` that have an intent of this kind, each with the first entry that left one and that `counts`, by its
    /// index and operation. Reads all intents of the kind since [`IntentSearch::after`], unless there are no keys.
    pub fn find(
        self,
        kind: IntentKind,
        keys: &BTreeSet<TupleKey>,
        counts: impl Fn(Revision, u64) -> Result<bool, StoreError>,
    ) -> Result<BTreeMap<TupleKey, Revision>, StoreError> {
        let mut found = BTreeMap::new();
        if Mutant::UndoIgnoresIntents.is_on() {
            return Ok(found);
        }
        if keys.is_empty() {
            return Ok(found);
        }
        // Most filters name an object, and are then compared only with the tuples that have its id.
        let mut by_id: HashMap<&ObjectId, Vec<&TupleKey>> = HashMap::new();
        for key in keys {
            by_id.entry(&key.resource.object_id).or_default().push(key);
            by_id.entry(&key.subject.object.object_id).or_default().push(key);
        }
        let all: Vec<&TupleKey> = keys.iter().collect();
        intents::visit(self.key_values, self.store, kind, self.after, |at, bytes| {
            let IntentRecord { operation, intent } = decode(bytes)?;
            let matches: Vec<TupleKey> = match intent {
                Intent::Keys(named) => named.into_iter().filter(|key| keys.contains(key)).collect(),
                Intent::Filter { filter, after } => {
                    let subject_id = filter.subject.as_ref().and_then(|subject| subject.subject_id.as_ref());
                    let candidates = subject_id.or(filter.resource_id.as_ref()).map_or(Some(&all), |id| by_id.get(id));
                    let order = ScanOrder::for_filter(&filter);
                    let is_ahead =
                        |key: &TupleKey| after.as_ref().is_none_or(|after| order.compare(key, after).is_gt());
                    let candidates = candidates.into_iter().flatten().copied();
                    candidates.filter(|key| filter.matches(key) && is_ahead(key)).cloned().collect()
                }
                Intent::Object(object) => {
                    let candidates = by_id.get(&object.object_id).into_iter().flatten().copied();
                    candidates.filter(|key| key.resource == object || key.subject.object == object).cloned().collect()
                }
                Intent::Undo(_) => Vec::new(),
            };
            if matches.is_empty() || !counts(at, operation)? {
                return Ok(());
            }
            for key in matches {
                found.entry(key).or_insert(at);
            }
            Ok(())
        })?;
        Ok(found)
    }
}
