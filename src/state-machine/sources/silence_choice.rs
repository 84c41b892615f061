//! Who decides the maximum silence of a source: its connector, unless an operator has overridden the connector's choice.
//! The limit that is in force is stored apart from this record, since every query needs that limit.

use quorate_core::model::StoreId;
use quorate_storage::store::{KeyValues, StoreError};
use serde::{Deserialize, Serialize};

use super::super::codec;
use super::keys::SourceKey;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilenceChoice {
    /// What the last connector chose; 0 for no limit.
    pub chosen_ms: u64,
    /// Whether an operator has set or lifted the limit, so that `chosen_ms` is not in force.
    pub is_overridden: bool,
}

impl SilenceChoice {
    /// The choice for the source with this number. `has_limit` says whether a limit is in force.
    pub fn read(key_values: &dyn KeyValues, store: StoreId, number: u64, has_limit: bool) -> Result<Self, StoreError> {
        let record = key_values.stored_value(store, &SourceKey::SilenceChoice(number).key())?;
        Self::decode(record.as_deref(), has_limit)
    }

    /// Without a record, no connector has chosen yet, so a limit is an operator's.
    pub(crate) fn decode(record: Option<&[u8]>, has_limit: bool) -> Result<Self, StoreError> {
        let Some(record) = record else { return Ok(Self { chosen_ms: 0, is_overridden: has_limit }) };
        codec::decode(record).map_err(|error| StoreError::Corrupt { location: "sources", what: error.to_string() })
    }
}
