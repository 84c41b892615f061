//! Stages the changes of one command as *net* changes: a change back to the stored tuple leaves nothing staged. Also writes the
//! changes of a job that need not wait, or whose turn has come.

use quorate_core::model::{
    CaveatUse, ObjectId, Qualifiers, StoreId, TimestampMs, Tuple, TupleKey, TupleUpdate, TypeRelation, UpdateKind,
};
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::super::tuples::DeleteEvents;
use super::records::change_key;
use super::{Job, StagedChange};
use crate::EarlyRevocations;

/// A job while a command changes it.
pub(in crate::apply) struct Stager {
    store: StoreId,
    pub(in crate::apply) job: Job,
    early: Option<EarlyRevocations>,
    /// Whether every change is written at once.
    pub(super) write_now: bool,
    events: DeleteEvents,
    /// The changes that were written, for the changelog.
    pub(in crate::apply) written: Vec<TupleUpdate>,
}

pub(super) fn relation_of(key: &TupleKey) -> TypeRelation {
    TypeRelation { object_type: key.resource.object_type.clone(), relation: key.relation.clone() }
}

impl Stager {
    pub(in crate::apply) fn new(
        context: CommandContext<'_>,
        store: StoreId,
        job: Job,
        early: Option<&EarlyRevocations>,
    ) -> Self {
        let events = DeleteEvents::at(context.level);
        Self { store, job, early: early.cloned(), write_now: false, events, written: Vec::new() }
    }

    /// Reads the staged changes of `keys` ahead of their use.
    pub(in crate::apply) fn fetch<'k, B: StateBatch>(
        &self,
        batch: &mut B,
        keys: impl Iterator<Item = &'k TupleKey>,
    ) -> Result<(), StoreError> {
        batch.prefetch_values(self.store, keys.map(|key| change_key(self.job.id, key)).collect())
    }

    pub(in crate::apply) fn staged<B: StateBatch>(
        &self,
        batch: &mut B,
        key: &TupleKey,
    ) -> Result<Option<StagedChange>, StoreError> {
        self.job.staged(batch, self.store, key)
    }

    /// Makes `wanted` the state of a tuple after the job. `is_exchanged` says that the same row gives another tuple in its place.
    /// Returns whether that differs from the stored state.
    pub(in crate::apply) fn set<B: StateBatch>(
        &mut self,
        batch: &mut B,
        context: CommandContext<'_>,
        (key, wanted): (&TupleKey, Option<&Qualifiers>),
        is_exchanged: bool,
        time: Option<TimestampMs>,
    ) -> Result<bool, StoreError> {
        self.job.unstage(batch, self.store, key)?;
        let stored = batch.lookup(self.store, key)?;
        let Some(qualifiers) = wanted.or(stored.as_ref()).filter(|_| wanted != stored.as_ref()) else {
            return Ok(false);
        };
        let tuple = Tuple { key: key.clone(), qualifiers: qualifiers.clone() };
        let (is_deletion, is_stored) = (wanted.is_none(), stored.is_some());
        let change = StagedChange { tuple, is_deletion, is_stored, staged_at: context.at, time };
        let relation = relation_of(key);
        let is_early = self.early.as_ref().is_some_and(|early| {
            if is_deletion {
                early.grants.contains(&relation) && (early.is_beside || !is_exchanged)
            } else {
                !is_stored && early.bans.contains(&relation) && (early.is_beside || key.subject.relation.is_none())
            }
        });
        if is_early || self.write_now {
            self.write(batch, context, change)?;
            return Ok(true);
        }
        self.job.relations.insert(relation);
        if !is_deletion && !self.job.kinds.iter().any(|kind| is_same_kind(kind, &change.tuple)) {
            self.job.kinds.push(kind_of(&change.tuple));
        }
        self.job.stage(batch, self.store, &change)?;
        Ok(true)
    }

    /// Writes a stored tuple again as it is, which changes no answer, and makes it the own of the job's source.
    pub(in crate::apply) fn adopt<B: StateBatch>(
        &mut self,
        batch: &mut B,
        context: CommandContext<'_>,
        tuple: Tuple,
    ) -> Result<(), StoreError> {
        self.job.unstage(batch, self.store, &tuple.key)?;
        batch.put_at_time(self.store, context.at, &tuple, context.tuple_time())?;
        self.written.push(TupleUpdate { kind: UpdateKind::Touch, tuple });
        Ok(())
    }

    /// Writes a change. The stored tuple may have expired and been removed since the change was staged.
    pub(super) fn write<B: StateBatch>(
        &mut self,
        batch: &mut B,
        context: CommandContext<'_>,
        StagedChange { tuple, is_deletion, time, .. }: StagedChange,
    ) -> Result<(), StoreError> {
        let stored = batch.lookup(self.store, &tuple.key)?;
        if is_deletion {
            let Some(stored) = stored else { return Ok(()) };
            batch.delete(self.store, context.at, &tuple.key)?;
            context.grow(-1);
            self.written.push(self.events.deletion(tuple.key, stored, &Qualifiers::default()));
        } else {
            let time = time.map(|time| time.min(context.now)).or(context.tuple_time());
            batch.put_at_time(self.store, context.at, &tuple, time)?;
            context.grow(stored.is_none().into());
            self.written.push(TupleUpdate { kind: UpdateKind::Touch, tuple });
        }
        self.job.published = self.job.published.saturating_add(1);
        Ok(())
    }
}

/// Whether a schema that accepts one of the tuples accepts the other.
fn is_same_kind(a: &Tuple, b: &Tuple) -> bool {
    fn caveat(tuple: &Tuple) -> Option<&str> {
        tuple.qualifiers.caveat.as_ref().map(|caveat| caveat.name.as_str())
    }
    a.key.relation == b.key.relation
        && a.key.resource.object_type == b.key.resource.object_type
        && a.key.subject.object.object_type == b.key.subject.object.object_type
        && a.key.subject.relation == b.key.subject.relation
        && a.key.subject.is_wildcard() == b.key.subject.is_wildcard()
        && a.qualifiers.expires_at.is_some() == b.qualifiers.expires_at.is_some()
        && caveat(a) == caveat(b)
}

/// A tuple of the same kind that has nothing to erase.
fn kind_of(tuple: &Tuple) -> Tuple {
    let id = ObjectId::kept("staged_by_a_job").expect("letters and underscores");
    let mut key = tuple.key.clone();
    if !key.subject.is_wildcard() {
        key.subject.object.object_id = id.clone();
    }
    key.resource.object_id = id;
    let caveat = tuple.qualifiers.caveat.as_ref();
    let caveat = caveat.map(|caveat| CaveatUse { name: caveat.name.clone(), context_json: String::new() });
    Tuple { key, qualifiers: Qualifiers { caveat, expires_at: tuple.qualifiers.expires_at } }
}
