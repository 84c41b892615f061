//! Tracks the number of relationships in each store, and the limit on that number. Both are a record in the store's
//! key-value table, under the key `N`.
//!
//! The state machine must not scan a store. So for a store that is older than [`FeatureLevel::STORE_SIZES`], it counts
//! the changes since, and the leader adds what was there before.

use quorate_core::model::StoreId;
use quorate_storage::store::{KeyValues, StateBatch, StoreError};
use serde::{Deserialize, Serialize};

use super::command_context::CommandContext;
use crate::{FeatureLevel, codec};

const KEY: u8 = b'N';

/// The size of a store. Expired relationships count until they are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StoreSize {
    /// The relationships that were added since the counting began, less those that were removed.
    pub counted: i64,
    /// Whether that includes those from before.
    pub is_complete: bool,
    /// The limit. The nodes that take writes obey it, and apply does not know it.
    pub limit: Option<u64>,
}

impl StoreSize {
    fn decode(record: Option<Vec<u8>>) -> Result<Self, StoreError> {
        let size = record.as_deref().map(codec::decode).transpose();
        Ok(size
            .map_err(|error| StoreError::Corrupt { location: "sizes", what: error.to_string() })?
            .unwrap_or_default())
    }

    pub fn read(state: &dyn KeyValues, store: StoreId) -> Result<Self, StoreError> {
        Self::decode(state.stored_value(store, &[KEY])?)
    }

    /// Like [`Self::read`], from memory: see [`KeyValues::cached_value`].
    pub fn cached(state: &dyn KeyValues, store: StoreId) -> Result<Self, StoreError> {
        Self::decode(state.cached_value(store, KEY)?)
    }

    /// The number of relationships, if it is known.
    pub fn relationships(self) -> Option<u64> {
        u64::try_from(self.counted).ok().filter(|_| self.is_complete)
    }
}

/// Adds the growth of a command to the size of its store. `level_after` is the feature level after the command.
pub(super) fn count<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: Option<StoreId>,
    level_after: FeatureLevel,
) -> Result<(), StoreError> {
    if context.level < FeatureLevel::STORE_SIZES {
        let counts_from_the_start = context.is_first_command && level_after >= FeatureLevel::STORE_SIZES;
        return if counts_from_the_start { begin(batch, StoreId::DEFAULT) } else { Ok(()) };
    }
    let growth = context.growth.get();
    let Some(store) = store.filter(|_| growth != 0) else { return Ok(()) };
    update(batch, store, |size| size.counted = size.counted.saturating_add(growth))
}

/// Changes the record of `store`.
pub(super) fn update<B: StateBatch>(
    batch: &mut B,
    store: StoreId,
    change: impl FnOnce(&mut StoreSize),
) -> Result<(), StoreError> {
    let mut size = StoreSize::decode(batch.cached_value(store, KEY)?)?;
    change(&mut size);
    batch.put_value(store, &[KEY], Some(&codec::encode(&size)))
}

/// Begins the count of a store that has no relationships.
pub(super) fn begin<B: StateBatch>(batch: &mut B, store: StoreId) -> Result<(), StoreError> {
    update(batch, store, |size| size.is_complete = true)
}
