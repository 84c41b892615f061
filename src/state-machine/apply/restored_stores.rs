//! Records where a store that was restored from a backup came from (its *origin*), and when the restore completed, from
//! [`FeatureLevel::STORE_COPIES`](crate::FeatureLevel) on.
//!
//! ```text
//! C                      in the key-value table of a restored store: its origin, and when it was complete
//! c | origin | its id    in the table of the default store: a restored store that was deleted with suspensions of its own
//! V | version id         in the table of a restored store: nothing; that schema version came from the original
//! ```
//!
//! The second record outlives the history of the deleted store, so it names no subject.

use std::ops::ControlFlow;

use quorate_core::model::{
    Revision, SchemaVersionId, StoreId, StoreName, StoreRecord, StoreUlid, SuspensionHistory, SuspensionScope,
    TimestampMs,
};
use quorate_storage::store::{KeyValues, StateBatch, StoreError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{FeatureLevel, codec};

const RESTORED: &[u8] = b"C";
const DELETED: u8 = b'c';

fn copied_version_key(version: SchemaVersionId) -> Vec<u8> {
    format!("V{version}").into_bytes()
}

fn decode<T: DeserializeOwned>(record: &[u8]) -> Result<T, StoreError> {
    codec::decode(record).map_err(|error| StoreError::Corrupt { location: "restored stores", what: error.to_string() })
}

/// A store that was filled from a backup, or by a move. Its states before `completed_at` are partial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredStore {
    /// The store that this is a copy of, directly or through other copies.
    pub origin: StoreUlid,
    /// The entry that completed the copy.
    pub completed_at: Revision,
    pub time: TimestampMs,
}

impl RestoredStore {
    /// The record of `store`; `None` if the store was not restored, or at an earlier feature level.
    pub fn read(state: &dyn KeyValues, store: StoreId) -> Result<Option<Self>, StoreError> {
        state.stored_value(store, RESTORED)?.as_deref().map(decode).transpose()
    }

    pub(super) fn write<B: StateBatch>(&self, batch: &mut B, store: StoreId) -> Result<(), StoreError> {
        batch.put_value(store, RESTORED, Some(&codec::encode(self)))
    }

    /// Whether `version` is recorded as a version of the original.
    pub fn has_copied_version(
        state: &dyn KeyValues,
        store: StoreId,
        version: SchemaVersionId,
    ) -> Result<bool, StoreError> {
        Ok(state.stored_value(store, &copied_version_key(version))?.is_some())
    }

    /// Records that `version` comes from the original, if the feature level has such records.
    pub(super) fn note_copied_version<B: StateBatch>(
        batch: &mut B,
        store: StoreId,
        level: FeatureLevel,
        version: SchemaVersionId,
    ) -> Result<(), StoreError> {
        if level < FeatureLevel::COPIED_SCHEMA_VERSIONS {
            return Ok(());
        }
        batch.put_value(store, &copied_version_key(version), Some(&[]))
    }
}

/// A restored store that was deleted while suspensions were in force that were made in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedCopy {
    pub ulid: StoreUlid,
    pub name: StoreName,
    pub suspensions: u64,
}

impl DeletedCopy {
    /// Keeps the record of `deleted`, if that is such a store.
    pub(super) fn keep<B: StateBatch>(
        batch: &mut B,
        deleted: &StoreRecord,
        history: &SuspensionHistory,
    ) -> Result<(), StoreError> {
        let Some(record) = batch.value(deleted.id, RESTORED)? else { return Ok(()) };
        let RestoredStore { origin, completed_at, .. } = decode(&record)?;
        let own = history.of_scope(SuspensionScope::Store(deleted.id));
        let suspensions = own.filter(|it| it.to.is_none() && it.from > completed_at).count() as u64;
        if suspensions == 0 {
            return Ok(());
        }
        let key = [&[DELETED][..], &origin.to_bytes(), &deleted.ulid.to_bytes()].concat();
        let copy = Self { ulid: deleted.ulid, name: deleted.name.clone(), suspensions };
        batch.put_value(StoreId::DEFAULT, &key, Some(&codec::encode(&copy)))
    }

    /// The deleted copies of `origin`, in the order of their ids.
    pub fn list(state: &dyn KeyValues, origin: StoreUlid) -> Result<Vec<Self>, StoreError> {
        let from = [&[DELETED][..], &origin.to_bytes()].concat();
        let until = [&from[..], &[u8::MAX; 17]].concat();
        let mut copies = Vec::new();
        state.kept(StoreId::DEFAULT, &from, &until, &mut |_, record| {
            copies.push(decode(record));
            ControlFlow::Continue(())
        })?;
        copies.into_iter().collect()
    }
}
