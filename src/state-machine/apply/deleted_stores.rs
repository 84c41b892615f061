//! Saves a store's record, floors (minimum consistency levels) and suspensions (blocks on subjects) when the store is
//! deleted, so that a restore can bring them back. They are kept in the store's own key-value table, and so are removed
//! with its data. Only restores read them: no running node answers queries about a deleted store.
//!
//! ```text
//! D                 the store, its floors, and the deletion
//! D | number u64    a suspension
//! ```

use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::model::{
    Floors, Revision, StoreId, StoreRecord, Suspension, SuspensionHistory, SuspensionScope, TimestampMs,
};
use quorate_storage::store::{KeyValues, StateBatch, StoreError};
use serde::{Deserialize, Serialize};

use crate::codec;

const PREFIX: u8 = b'D';

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedStore {
    pub record: StoreRecord,
    pub floors: Arc<Floors>,
    pub at: Revision,
    pub time: TimestampMs,
}

impl DeletedStore {
    /// Keeps this, and the store's part of `suspensions`.
    pub(super) fn keep<B: StateBatch>(&self, batch: &mut B, suspensions: &SuspensionHistory) -> Result<(), StoreError> {
        let store = self.record.id;
        batch.put_value(store, &[PREFIX], Some(&codec::encode(self)))?;
        let mut own: Vec<&Arc<Suspension>> = suspensions.of_scope(SuspensionScope::Store(store)).collect();
        own.sort_by_key(|suspension| (suspension.from, &suspension.subject));
        (0_u64..).zip(own).try_for_each(|(number, suspension)| {
            batch.put_value(store, &[&[PREFIX][..], &number.to_be_bytes()].concat(), Some(&codec::encode(suspension)))
        })
    }

    /// Reads what was kept of `store`, and adds its suspensions to `suspensions`. `None` if it was deleted at an earlier level.
    pub fn read(
        state: &dyn KeyValues,
        store: StoreId,
        suspensions: &mut SuspensionHistory,
    ) -> Result<Option<Self>, StoreError> {
        let (mut deleted, mut read) = (None, Ok(()));
        state.kept(store, &[PREFIX], &[PREFIX + 1], &mut |key, value| {
            read = match key {
                [PREFIX] => codec::decode(value).map(|found| deleted = Some(found)),
                _ => codec::decode(value).map(|suspension| suspensions.insert(suspension)),
            };
            if read.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        read.map(|()| deleted)
            .map_err(|error| StoreError::Corrupt { location: "deleted stores", what: error.to_string() })
    }
}
