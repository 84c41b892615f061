//! Stores the cluster keys, and refuses the commands of a key that is gone. Also remembers the names of deleted stores, by
//! which the keys of a key file would reach a successor. All of it is in the default store's key-value table:
//!
//! ```text
//! K                              the number of keys, and the last entry that took rights from one
//! K n | name                     the key
//! K h | hash of the secret       the key's name; nothing once the key was removed, for ever
//! K s | id of a store | name     nothing: the key names that store
//! K c | hash of a name | name    nothing: a key or token of that name created the key
//! K e | milliseconds | name      nothing: the key expires then
//! K d | name of a store          the last deleted store of that name
//! ```
//!
//! Invariant: apply reads keys from the batch, and never asks whether one has expired: that is for the node that admits a call.

use std::ops::ControlFlow;

use quorate_core::model::{
    ClusterKey, ClusterKeyRecord, Revision, StoreId, StoreName, StoreRecord, StoreRef, StoreUlid, TimestampMs,
    WriteRecord, text_hash,
};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{KeyValues, StateBatch, StateStore, StoreError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::RestoredStore;
use super::command_context::CommandContext;
use crate::{CommandBody, FeatureLevel, KeyChange, KeyRefusal, Outcome, Refusal, codec};

const TABLE: StoreId = StoreId::DEFAULT;
const SUMMARY: u8 = b'K';
const BY_NAME: &[u8] = b"Kn";
const BY_HASH: &[u8] = b"Kh";
const BY_STORE: &[u8] = b"Ks";
const BY_CREATOR: &[u8] = b"Kc";
const BY_EXPIRY: &[u8] = b"Ke";
const DELETED_NAMES: &[u8] = b"Kd";

fn decode<T: DeserializeOwned>(record: Option<Vec<u8>>) -> Result<Option<T>, StoreError> {
    let corrupt = |error: codec::CodecError| StoreError::Corrupt { location: "cluster keys", what: error.to_string() };
    record.map(|record| codec::decode(&record).map_err(corrupt)).transpose()
}

fn by_name(name: &str) -> Vec<u8> {
    [BY_NAME, name.as_bytes()].concat()
}

fn by_hash(hash: &[u8; 32]) -> Vec<u8> {
    [BY_HASH, hash].concat()
}

/// What is known of all keys together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySummary {
    pub count: u64,
    /// The last entry that removed a key, or took a store from one. Until it changes, what was read of a key stays true.
    pub last_removal: Revision,
}

impl KeySummary {
    const EMPTY: Self = Self { count: 0, last_removal: Revision::ZERO };

    fn update<B: StateBatch>(batch: &mut B, change: impl FnOnce(&mut Self)) -> Result<(), StoreError> {
        let mut summary = decode(batch.value(TABLE, &[SUMMARY])?)?.unwrap_or(Self::EMPTY);
        change(&mut summary);
        batch.put_value(TABLE, &[SUMMARY], Some(&codec::encode(&summary)))
    }
}

/// The last store of some name that was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerStore {
    pub ulid: StoreUlid,
    /// The store that it was a copy of, or else its own id.
    pub origin: StoreUlid,
}

/// Which keys to list.
#[derive(Debug, Clone, Copy)]
pub enum KeySelection<'a> {
    All,
    /// Those that name this store.
    OfStore(StoreUlid),
    /// Those that a key or token of this name created.
    CreatedBy(&'a str),
}

impl KeySelection<'_> {
    /// What precedes the names of these keys in the table.
    fn prefix(self) -> Vec<u8> {
        match self {
            Self::All => BY_NAME.to_vec(),
            Self::OfStore(store) => [BY_STORE, &store.to_bytes()].concat(),
            Self::CreatedBy(name) => [BY_CREATOR, &text_hash(name)].concat(),
        }
    }
}

/// Reads the cluster keys of a state.
#[derive(Clone, Copy)]
pub struct ClusterKeys<'a>(pub &'a dyn KeyValues);

impl ClusterKeys<'_> {
    /// Comes from memory. Keys that are read afterwards are at least as new.
    pub fn summary(self) -> Result<KeySummary, StoreError> {
        Ok(decode(self.0.cached_value(TABLE, SUMMARY)?)?.unwrap_or(KeySummary::EMPTY))
    }

    pub fn named(self, name: &str) -> Result<Option<ClusterKeyRecord>, StoreError> {
        decode(self.0.stored_value(TABLE, &by_name(name))?)
    }

    /// The key whose secret has this hash.
    pub fn with_hash(self, hash: &[u8; 32]) -> Result<Option<ClusterKeyRecord>, StoreError> {
        let Some(name) = self.0.stored_value(TABLE, &by_hash(hash))? else { return Ok(None) };
        // Between the two reads, the name may have passed to another key.
        Ok(self.named(&String::from_utf8_lossy(&name))?.filter(|record| record.key.hash == *hash))
    }

    /// The first `limit` names after `after`, in their order.
    pub fn names(self, selection: KeySelection<'_>, after: &str, limit: usize) -> Result<Vec<String>, StoreError> {
        let prefix = selection.prefix();
        let from = [&prefix, after.as_bytes(), &[0]].concat();
        let mut names = Vec::new();
        self.0.kept(TABLE, &from, &[&prefix[..], &[u8::MAX]].concat(), &mut |key, _| {
            if names.len() >= limit {
                return ControlFlow::Break(());
            }
            names.push(String::from_utf8_lossy(&key[prefix.len()..]).into_owned());
            ControlFlow::Continue(())
        })?;
        Ok(names)
    }

    /// The first time after `now` at which a key expires.
    pub fn next_expiry(self, now: TimestampMs) -> Result<Option<TimestampMs>, StoreError> {
        let from = [BY_EXPIRY, &now.0.saturating_add(1).to_be_bytes()].concat();
        let mut next = None;
        self.0.kept(TABLE, &from, &[BY_EXPIRY, &[u8::MAX; 9]].concat(), &mut |key, _| {
            next = key[BY_EXPIRY.len()..].first_chunk().map(|time| TimestampMs(u64::from_be_bytes(*time)));
            ControlFlow::Break(())
        })?;
        Ok(next)
    }

    pub fn former_store(self, name: &StoreName) -> Result<Option<FormerStore>, StoreError> {
        decode(self.0.stored_value(TABLE, &[DELETED_NAMES, name.as_str().as_bytes()].concat())?)
    }
}

fn read<B: StateBatch>(batch: &mut B, name: &str) -> Result<Option<ClusterKeyRecord>, StoreError> {
    decode(batch.value(TABLE, &by_name(name))?)
}

/// Writes or deletes a key and its entries in all indexes.
fn put<B: StateBatch>(batch: &mut B, record: &ClusterKeyRecord, exists: bool) -> Result<(), StoreError> {
    let ClusterKeyRecord { key, created, .. } = record;
    let name = key.name.as_bytes();
    let of_stores = key.named_stores().into_iter().map(|store| KeySelection::OfStore(store).prefix());
    let of_expiry = key.expires_at.map(|time| [BY_EXPIRY, &time.0.to_be_bytes()].concat());
    for prefix in of_stores.chain(of_expiry).chain([KeySelection::CreatedBy(&created.author.key).prefix()]) {
        batch.put_value(TABLE, &[&prefix, name].concat(), exists.then_some(&[]))?;
    }
    batch.put_value(TABLE, &by_hash(&key.hash), exists.then_some(name))?;
    batch.put_value(TABLE, &by_name(&key.name), exists.then(|| codec::encode(record)).as_deref())
}

/// Whether `change` is by a cluster key that is gone. An announcement only names the author of what follows in any case.
pub(super) fn is_by_removed_key<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    change: &CommandBody,
) -> Result<bool, StoreError> {
    let Some((name, id)) = context.author.and_then(|author| Some((&author.key, author.cluster_key?))) else {
        return Ok(false);
    };
    if matches!(change, CommandBody::AnnounceMemberChange) || Mutant::RemovedKeyCommits.is_on() {
        return Ok(false);
    }
    Ok(read(batch, name)?.is_none_or(|record| record.id != id))
}

pub(super) fn change<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    change: &KeyChange,
) -> Result<Outcome, StoreError> {
    match change {
        KeyChange::Create(key) => create(store, batch, context, key),
        KeyChange::Remove { name } => remove(batch, context, name),
    }
}

fn refused(refusal: KeyRefusal) -> Outcome {
    Outcome::Refused(Refusal::ClusterKey(refusal))
}

fn create<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    key: &ClusterKey,
) -> Result<Outcome, StoreError> {
    if let Some(other) = read(batch, &key.name)? {
        return Ok(refused(if other.key == *key { KeyRefusal::Exists } else { KeyRefusal::NameTaken }));
    }
    if let Some(name) = batch.value(TABLE, &by_hash(&key.hash))? {
        return Ok(refused(if name.is_empty() { KeyRefusal::SecretRemoved } else { KeyRefusal::SecretTaken }));
    }
    for named in key.named_stores().into_iter().map(StoreRef::Ulid) {
        if !named.is_default() && store.find_store(&named)?.is_none() {
            return Ok(Outcome::Refused(Refusal::UnknownStore));
        }
    }
    let summary: Option<KeySummary> = decode(batch.value(TABLE, &[SUMMARY])?)?;
    if summary.is_some_and(|summary| summary.count >= ClusterKey::MAX_COUNT) {
        return Ok(refused(KeyRefusal::TooMany));
    }
    let created = WriteRecord { time: context.now, author: context.author.cloned().unwrap_or_default() };
    put(batch, &ClusterKeyRecord { key: key.clone(), id: context.at, created }, true)?;
    KeySummary::update(batch, |summary| summary.count += 1)?;
    Ok(Outcome::Done)
}

fn remove<B: StateBatch>(batch: &mut B, context: CommandContext<'_>, name: &str) -> Result<Outcome, StoreError> {
    let Some(record) = read(batch, name)? else { return Ok(refused(KeyRefusal::Unknown)) };
    replace(batch, context, &record, None)?;
    batch.put_value(TABLE, &by_hash(&record.key.hash), Some(&[]))?;
    Ok(Outcome::Done)
}

/// Leaves a key fewer rights, or none.
fn replace<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    record: &ClusterKeyRecord,
    rest: Option<ClusterKey>,
) -> Result<(), StoreError> {
    put(batch, record, false)?;
    KeySummary::update(batch, |summary| {
        summary.count = summary.count.saturating_sub(rest.is_none().into());
        summary.last_removal = context.at;
    })?;
    rest.map_or(Ok(()), |key| put(batch, &ClusterKeyRecord { key, ..record.clone() }, true))
}

/// Takes a store that is being deleted out of all keys. The secret of a key that goes with its last store stays free, since
/// the store may move back with it.
pub(super) fn forget_store<S: StateStore>(
    store: &S,
    batch: &mut S::Batch<'_>,
    context: CommandContext<'_>,
    deleted: &StoreRecord,
) -> Result<(), StoreError> {
    if context.level < FeatureLevel::CLUSTER_KEYS {
        return Ok(());
    }
    for name in ClusterKeys(store).names(KeySelection::OfStore(deleted.ulid), "", usize::MAX)? {
        // An earlier entry of the batch may have removed the key.
        if let Some(record) = read(batch, &name)? {
            replace(batch, context, &record, record.key.clone().without_store(deleted.ulid))?;
        }
    }
    if deleted.is_incomplete() {
        return Ok(());
    }
    // The entry that completes a copy ends its batch.
    let origin = RestoredStore::read(store, deleted.id)?.map_or(deleted.ulid, |restored| restored.origin);
    let former = codec::encode(&FormerStore { ulid: deleted.ulid, origin });
    batch.put_value(TABLE, &[DELETED_NAMES, deleted.name.as_str().as_bytes()].concat(), Some(&former))
}
