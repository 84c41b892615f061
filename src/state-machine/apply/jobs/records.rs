//! The keys of a job in the key-value table of its store:
//!
//! ```text
//! j | job | c | subject, resource and relation   a staged change; those of one subject stand together
//! j | job | v | resource and relation            the staged value of an attribute that has one
//! j | job | r | object                           deletions by filter that name this resource
//! j | job | s | object                           those that name this subject
//! j | job | w                                    all others
//! j | job | x | subject, resource and relation   a tuple that somebody else has written or deleted since the job began
//! j | job | x | resource and relation            an attribute that somebody else has given a value since then
//! j | job | u | subject, resource and relation   a tuple that a later job leaves unchanged
//! j | job | u | resource and relation            the value that a later job gives an attribute
//! j | job | u                                    the filters whose matches later jobs delete
//! ```
//!
//! The id of the job has 8 bytes, big-endian; NUL divides the names. Apply must not scan a job. So a deletion by filter only
//! leaves a *cancellation*, which the publication compares with each change.

use std::ops::ControlFlow;

use quorate_core::caveat::ValueType;
use quorate_core::model::{
    ObjectId, Qualifiers, RelationName, Revision, StoreId, TimestampMs, Tuple, TupleFilter, TupleKey, TupleUpdate,
    TypeName, UpdateKind,
};
use quorate_core::schema::NetChange;
use quorate_storage::store::{KeyValues, StateBatch, StoreError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Job, JobState};
use crate::codec;

const PREFIX: u8 = b'j';
const CHANGE: u8 = b'c';
const VALUE: u8 = b'v';
const OF_RESOURCE: u8 = b'r';
const OF_SUBJECT: u8 = b's';
const WIDE: u8 = b'w';
const SUPERSEDED: u8 = b'x';
const RELIED_ON: u8 = b'u';
/// The value of a key that says all by being there.
const NOTED: &[u8] = &[1];

/// What a job will do to one tuple.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedChange {
    /// For a deletion, with the stored qualifiers.
    pub tuple: Tuple,
    pub is_deletion: bool,
    /// Whether the tuple is stored.
    pub is_stored: bool,
    pub staged_at: Revision,
    /// When the tuple was written in another system.
    pub time: Option<TimestampMs>,
}

impl StagedChange {
    pub fn net(&self) -> NetChange {
        match (self.is_deletion, self.is_stored) {
            (true, _) => NetChange::Delete,
            (false, true) => NetChange::Replace,
            (false, false) => NetChange::Add,
        }
    }

    /// The qualifiers of the tuple after the job.
    pub(in crate::apply) fn wanted(&self) -> Option<&Qualifiers> {
        (!self.is_deletion).then_some(&self.tuple.qualifiers)
    }

    fn growth(&self) -> i64 {
        i64::from(!self.is_deletion) - i64::from(self.is_stored)
    }
}

fn prefix(job: u64) -> Vec<u8> {
    [&[PREFIX], &job.to_be_bytes()[..]].concat()
}

fn key_of(job: u64, kind: u8, names: &[&str]) -> Vec<u8> {
    let mut key = Vec::with_capacity(10 + names.iter().map(|name| name.len() + 1).sum::<usize>());
    key.push(PREFIX);
    key.extend_from_slice(&job.to_be_bytes());
    key.push(kind);
    for name in names {
        key.extend_from_slice(name.as_bytes());
        key.push(0);
    }
    key
}

pub(super) fn change_key(job: u64, key: &TupleKey) -> Vec<u8> {
    tuple_key(job, CHANGE, key)
}

fn tuple_key(job: u64, kind: u8, TupleKey { resource, relation, subject }: &TupleKey) -> Vec<u8> {
    let names = [
        subject.object.object_type.as_str(),
        subject.object.object_id.as_str(),
        subject.relation.as_ref().map_or("", RelationName::as_str),
        resource.object_type.as_str(),
        resource.object_id.as_str(),
        relation.as_str(),
    ];
    key_of(job, kind, &names)
}

fn attribute_key(job: u64, kind: u8, TupleKey { resource, relation, .. }: &TupleKey) -> Vec<u8> {
    key_of(job, kind, &[resource.object_type.as_str(), resource.object_id.as_str(), relation.as_str()])
}

fn object_key(job: u64, kind: u8, object_type: &TypeName, id: &ObjectId) -> Vec<u8> {
    key_of(job, kind, &[object_type.as_str(), id.as_str()])
}

fn decode<T: DeserializeOwned>(record: &[u8]) -> Result<T, StoreError> {
    codec::decode_large(record).map_err(|error| StoreError::Corrupt { location: "jobs", what: error.to_string() })
}

fn get<T: DeserializeOwned, B: StateBatch>(batch: &mut B, store: StoreId, key: &[u8]) -> Result<Option<T>, StoreError> {
    batch.value(store, key)?.as_deref().map(decode).transpose()
}

pub(super) fn is_of_job(key: &[u8], job: u64) -> bool {
    key.starts_with(&prefix(job))
}

impl Job {
    pub(super) fn staged<B: StateBatch>(
        &self,
        batch: &mut B,
        store: StoreId,
        key: &TupleKey,
    ) -> Result<Option<StagedChange>, StoreError> {
        if self.changes == 0 { Ok(None) } else { get(batch, store, &change_key(self.id, key)) }
    }

    /// Stages a change of a tuple that has none.
    pub(super) fn stage<B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        change: &StagedChange,
    ) -> Result<(), StoreError> {
        self.changes = self.changes.saturating_add(1);
        self.bytes = self.bytes.saturating_add(change.tuple.text_bytes() as u64);
        self.growth = self.growth.saturating_add(change.growth());
        batch.put_value(store, &change_key(self.id, &change.tuple.key), Some(&codec::encode(change)))
    }

    /// Removes the staged change of a tuple, and returns it.
    pub(super) fn unstage<B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        key: &TupleKey,
    ) -> Result<Option<StagedChange>, StoreError> {
        let Some(change) = self.staged(batch, store, key)? else { return Ok(None) };
        self.changes = self.changes.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(change.tuple.text_bytes() as u64);
        self.growth = self.growth.saturating_sub(change.growth());
        batch.put_value(store, &change_key(self.id, key), None)?;
        Ok(Some(change))
    }

    /// The staged value of the attribute that `key` is a value of.
    pub(super) fn staged_value<B: StateBatch>(
        &self,
        batch: &mut B,
        store: StoreId,
        key: &TupleKey,
    ) -> Result<Option<TupleKey>, StoreError> {
        if self.has_values
            && let Some(value) = get::<TupleKey, B>(batch, store, &attribute_key(self.id, VALUE, key))?
            && self.staged(batch, store, &value)?.is_some_and(|change| !change.is_deletion)
        {
            return Ok(Some(value));
        }
        Ok(None)
    }

    /// Removes that value, if there is one.
    pub(super) fn unstage_value<B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        key: &TupleKey,
    ) -> Result<(), StoreError> {
        if let Some(value) = self.staged_value(batch, store, key)? {
            self.unstage(batch, store, &value)?;
        }
        Ok(())
    }

    /// Notes that `key` is the value that the job gives its attribute.
    pub(super) fn note_value<B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        key: &TupleKey,
    ) -> Result<(), StoreError> {
        self.has_values = true;
        batch.put_value(store, &attribute_key(self.id, VALUE, key), Some(&codec::encode(key)))
    }

    /// Notes that somebody else has written tuples, or deleted them (`true`), if the job's client may still send them.
    pub(super) fn note_superseded<'k, B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        keys: impl Iterator<Item = (&'k TupleKey, bool)>,
    ) -> Result<(), StoreError> {
        if self.source.is_some() || self.state != JobState::Staging {
            return Ok(());
        }
        for (key, is_deletion) in keys {
            self.has_superseded = true;
            batch.put_value(store, &tuple_key(self.id, SUPERSEDED, key), Some(NOTED))?;
            if !is_deletion && ValueType::of_name(key.subject.object.object_type.as_str()).is_some() {
                batch.put_value(store, &attribute_key(self.id, SUPERSEDED, key), Some(NOTED))?;
            }
        }
        Ok(())
    }

    /// Notes that a later job leaves a tuple as it is stored.
    pub(super) fn note_relied_tuple<B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        key: &TupleKey,
    ) -> Result<(), StoreError> {
        self.has_superseded = true;
        batch.put_value(store, &tuple_key(self.id, RELIED_ON, key), Some(NOTED))
    }

    pub(super) fn is_relied_tuple<B: StateBatch>(
        &self,
        batch: &mut B,
        store: StoreId,
        key: &TupleKey,
    ) -> Result<bool, StoreError> {
        Ok(self.has_superseded && batch.value(store, &tuple_key(self.id, RELIED_ON, key))?.is_some())
    }

    /// Notes that `key` is the value that a later job gives its attribute.
    pub(super) fn note_relied_value<B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        key: &TupleKey,
    ) -> Result<(), StoreError> {
        self.has_superseded = true;
        batch.put_value(store, &attribute_key(self.id, RELIED_ON, key), Some(&codec::encode(key)))
    }

    /// The value that a later job gives the attribute that `key` is a value of.
    pub(super) fn relied_value<B: StateBatch>(
        &self,
        batch: &mut B,
        store: StoreId,
        key: &TupleKey,
    ) -> Result<Option<TupleKey>, StoreError> {
        if self.has_superseded { get(batch, store, &attribute_key(self.id, RELIED_ON, key)) } else { Ok(None) }
    }

    /// Notes all filters whose matches later jobs delete.
    pub(super) fn note_relied_filters<B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        filters: &[TupleFilter],
    ) -> Result<(), StoreError> {
        self.has_superseded = true;
        batch.put_value(store, &key_of(self.id, RELIED_ON, &[]), Some(&codec::encode(&filters)))
    }

    pub(super) fn relied_filters<B: StateBatch>(
        &self,
        batch: &mut B,
        store: StoreId,
    ) -> Result<Vec<TupleFilter>, StoreError> {
        Ok(get(batch, store, &key_of(self.id, RELIED_ON, &[]))?.unwrap_or_default())
    }

    /// The updates, each with its position, and with whether a write or deletion has named its tuple since the job began. Those of
    /// an attribute that has got another value since then are missing.
    pub(super) fn with_superseded<'u, B: StateBatch>(
        &self,
        batch: &mut B,
        store: StoreId,
        updates: &'u [TupleUpdate],
    ) -> Result<Vec<(usize, &'u TupleUpdate, bool)>, StoreError> {
        if self.has_superseded {
            let keys = updates.iter().map(|it| tuple_key(self.id, SUPERSEDED, &it.tuple.key));
            batch.prefetch_values(store, keys.collect())?;
        }
        let wide = self.cancellations(batch, store, || key_of(self.id, WIDE, &[]))?;
        let mut found = Vec::with_capacity(updates.len());
        for (index, update @ TupleUpdate { kind, tuple }) in updates.iter().enumerate() {
            if self.has_superseded
                && kind.replaces()
                && batch.value(store, &attribute_key(self.id, SUPERSEDED, &tuple.key))?.is_some()
            {
                continue;
            }
            let is_named =
                self.has_superseded && batch.value(store, &tuple_key(self.id, SUPERSEDED, &tuple.key))?.is_some();
            let is_cancelled = *kind != UpdateKind::Delete && self.is_cancelled(batch, store, &wide, tuple)?;
            found.push((index, update, is_named || is_cancelled));
        }
        Ok(found)
    }

    /// Cancels the job's tuples that a deletion matches.
    pub(super) fn cancel<B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        filter: &TupleFilter,
    ) -> Result<(), StoreError> {
        let of_resource = filter.resource_type.as_ref().zip(filter.resource_id.as_ref());
        let of_subject = filter.subject.as_ref().and_then(|it| Some((&it.subject_type, it.subject_id.as_ref()?)));
        let key = match (of_resource, of_subject) {
            (Some((object_type, id)), _) => object_key(self.id, OF_RESOURCE, object_type, id),
            (None, Some((object_type, id))) => object_key(self.id, OF_SUBJECT, object_type, id),
            (None, None) => key_of(self.id, WIDE, &[]),
        };
        let mut known = self.cancellations(batch, store, || key.clone())?;
        if known.contains(filter) {
            return Ok(());
        }
        known.push(filter.clone());
        self.has_cancellations = true;
        batch.put_value(store, &key, Some(&codec::encode(&known)))
    }

    fn cancellations<B: StateBatch>(
        &self,
        batch: &mut B,
        store: StoreId,
        key: impl FnOnce() -> Vec<u8>,
    ) -> Result<Vec<TupleFilter>, StoreError> {
        if self.has_cancellations { Ok(get(batch, store, &key())?.unwrap_or_default()) } else { Ok(Vec::new()) }
    }

    /// Whether a deletion by filter has matched `tuple` since the job began. `wide` has the filters that name no object.
    fn is_cancelled<B: StateBatch>(
        &self,
        batch: &mut B,
        store: StoreId,
        wide: &[TupleFilter],
        Tuple { key, qualifiers }: &Tuple,
    ) -> Result<bool, StoreError> {
        let matches = |filters: &[TupleFilter]| filters.iter().any(|filter| filter.matches_qualified(key, qualifiers));
        for (kind, object) in [(OF_RESOURCE, &key.resource), (OF_SUBJECT, &key.subject.object)] {
            let of_object = || object_key(self.id, kind, &object.object_type, &object.object_id);
            if matches(&self.cancellations(batch, store, of_object)?) {
                return Ok(true);
            }
        }
        Ok(matches(wide))
    }

    /// Removes from `changes` the tuples that a deletion by filter has matched.
    pub(super) fn drop_cancelled<B: StateBatch>(
        &self,
        batch: &mut B,
        store: StoreId,
        changes: &mut Vec<StagedChange>,
    ) -> Result<(), StoreError> {
        if !self.has_cancellations {
            return Ok(());
        }
        let wide = self.cancellations(batch, store, || key_of(self.id, WIDE, &[]))?;
        for change in std::mem::take(changes) {
            if change.is_deletion || !self.is_cancelled(batch, store, &wide, &change.tuple)? {
                changes.push(change);
            }
        }
        Ok(())
    }
}

/// Reads the keys of one job, outside apply.
#[derive(Clone, Copy)]
pub struct JobRecords<'a> {
    /// The key-value tables of all stores.
    pub key_values: &'a dyn KeyValues,
    pub store: StoreId,
    pub job: u64,
}

impl JobRecords<'_> {
    /// Visits the staged changes by subject, after that of `after` if it is given.
    pub fn changes(
        self,
        after: Option<&TupleKey>,
        visit: &mut dyn FnMut(StagedChange) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let first = || key_of(self.job, CHANGE, &[]);
        let from = after.map_or_else(first, |after| [change_key(self.job, after), vec![0]].concat());
        let mut result = Ok(());
        self.key_values.kept(self.store, &from, &key_of(self.job, CHANGE + 1, &[]), &mut |_, record| {
            decode(record).map(&mut *visit).unwrap_or_else(|error| {
                result = Err(error);
                ControlFlow::Break(())
            })
        })?;
        result
    }

    /// The staged change of one tuple.
    pub fn change(self, key: &TupleKey) -> Result<Option<StagedChange>, StoreError> {
        self.key_values.stored_value(self.store, &change_key(self.job, key))?.as_deref().map(decode).transpose()
    }

    /// The first keys of any kind, as many as fit into an entry, and whether there are no others.
    pub fn leftovers(self, max_count: usize, max_bytes: usize) -> Result<(Vec<Vec<u8>>, bool), StoreError> {
        let (mut keys, mut bytes, mut is_all) = (Vec::new(), 0, true);
        self.key_values.kept(self.store, &prefix(self.job), &prefix(self.job + 1), &mut |key, _| {
            is_all = keys.len() < max_count && bytes < max_bytes;
            if !is_all {
                return ControlFlow::Break(());
            }
            bytes += key.len();
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
        Ok((keys, is_all))
    }
}
