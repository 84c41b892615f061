//! What a read-only store knows of its primary, from [`FeatureLevel::COPY_POSITIONS`](crate::FeatureLevel) on.
//!
//! ```text
//! Y               in the key-value table of the store: the record
//! y | store       in the table of the default store: the number of a store that has one, and is read-only
//! ```

use std::ops::ControlFlow;

use quorate_core::model::{Revision, StoreId, StoreRecord, TimestampMs, TypeRelation};
use quorate_storage::store::{KeyValues, StateBatch, StateStore, StoreError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{PrimaryPosition, codec};

const KEY: u8 = b'Y';
const LISTED: u8 = b'y';
/// A migration reports every second. After this long without a report, it counts as stopped.
const STOPPED_MS: u64 = 20_000;

/// How far a copy has got. Variants are appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyPhase {
    /// The store answers no query, and loses its former relationships.
    Clearing,
    /// The store answers no query, and gets the primary's relationships.
    Filling,
    /// The store was filled without a position, and gets the primary's schema and suspensions of that state.
    Adopting,
    Complete,
}

/// The position of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Following {
    pub position: PrimaryPosition,
    /// An entry of this cluster whose state has everything up to `position`.
    pub local_index: Revision,
    pub phase: CopyPhase,
    /// Whether the store is the target of a move, which decides by itself when the store answers.
    pub is_move: bool,
    /// The number that the steps must name.
    pub copy_id: u64,
    /// The process that took the last step.
    pub run: u64,
    /// Whether the store has some parts of the transaction after `position`.
    pub is_split: bool,
    /// The relations on which no answer may depend.
    pub gate: Vec<TypeRelation>,
}

/// The position that a copy had when it was promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrozenPosition {
    pub position: PrimaryPosition,
    pub local_index: Revision,
    pub promoted_at: Revision,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CopyRecord {
    pub following: Option<Following>,
    /// `None` if nobody has chosen one; 0 if the choice was to have none.
    pub max_silence_ms: Option<u64>,
    /// When the store was last known to have all changes of its source; 0 if never.
    pub current_at: TimestampMs,
    /// Since when the store is known to be read-only; `None` after a promotion.
    pub read_only_at: Option<TimestampMs>,
    /// The newest at the end.
    pub promotions: Vec<FrozenPosition>,
    /// The entry of the first promotion since the last migration or fill, whether or not it froze a position; 0 if there was none.
    pub promoted_at: Revision,
}

/// A read-only store, for the status and the metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySummary {
    pub store: StoreRecord,
    /// The index of the primary's state that the store has in full.
    pub position: Option<Revision>,
    /// How long ago the store was last known to be current.
    pub age_ms: Option<u64>,
    pub is_being_filled: bool,
    /// Whether the store has not been current for longer than a running migration explains.
    pub is_stalled: bool,
}

fn decode<T: DeserializeOwned>(record: &[u8]) -> Result<T, StoreError> {
    codec::decode(record).map_err(|error| StoreError::Corrupt { location: "copies", what: error.to_string() })
}

impl CopyRecord {
    /// The record as of the applied revision, from memory.
    pub fn read(state: &dyn KeyValues, store: StoreId) -> Result<Self, StoreError> {
        state.cached_value(store, KEY)?.as_deref().map_or_else(|| Ok(Self::default()), decode)
    }

    pub(in crate::apply) fn of_batch<B: StateBatch>(batch: &mut B, store: StoreId) -> Result<Self, StoreError> {
        batch.cached_value(store, KEY)?.as_deref().map_or_else(|| Ok(Self::default()), decode)
    }

    pub(super) fn write<B: StateBatch>(&self, batch: &mut B, store: StoreId) -> Result<(), StoreError> {
        batch.put_value(store, &[KEY], Some(&codec::encode(self)))
    }

    /// Notes since when the store is read-only, or that it no longer is.
    pub(super) fn set_read_only<B: StateBatch>(
        &mut self,
        batch: &mut B,
        store: StoreId,
        since: Option<TimestampMs>,
    ) -> Result<(), StoreError> {
        self.read_only_at = since;
        let key = [&[LISTED], &store.get().to_be_bytes()[..]].concat();
        batch.put_value(StoreId::DEFAULT, &key, since.map(|_| codec::encode(&store)).as_deref())
    }

    /// The state of the primary that the store has in full, and an entry of this cluster from which on that holds.
    pub fn position(&self) -> Option<(PrimaryPosition, Revision)> {
        let following = self.following.as_ref().filter(|it| it.phase == CopyPhase::Complete && !it.is_move)?;
        Some((following.position, following.local_index))
    }

    /// Whether the store may have a grant without the restriction that came with it at the primary.
    pub fn is_incomplete(&self) -> bool {
        self.following.as_ref().is_some_and(|it| !it.is_move && (it.is_being_filled() || !it.gate.is_empty()))
    }

    /// How long ago the store was last known to be current. A time in the future is from before a repair of the log's time.
    pub fn age_ms(&self, now: TimestampMs) -> Option<u64> {
        (self.current_at > TimestampMs(0)).then(|| now.0.abs_diff(self.current_at.0))
    }

    fn is_stalled(&self, now: TimestampMs) -> bool {
        let since = self.read_only_at.map(|since| since.max(self.current_at));
        let limit = self.max_silence_ms.filter(|limit| *limit > 0).map_or(STOPPED_MS, |limit| limit.min(STOPPED_MS));
        since.is_some_and(|since| now.0.abs_diff(since.0) >= limit)
    }

    /// The read-only stores. Reads a disk.
    pub fn list(state: &dyn StateStore, now: TimestampMs) -> Result<Vec<CopySummary>, StoreError> {
        let mut ids = Vec::new();
        state.kept(StoreId::DEFAULT, &[LISTED], &[LISTED + 1], &mut |_, record| {
            ids.push(decode::<StoreId>(record));
            ControlFlow::Continue(())
        })?;
        let mut copies = Vec::new();
        for id in ids {
            let id = id?;
            let store = if id == StoreId::DEFAULT { Some(StoreRecord::of_default()) } else { state.store(id)? };
            if let Some(store) = store {
                let record = Self::read(state, id)?;
                let position = record.position().map(|(position, _)| position.index);
                let is_being_filled = record.following.as_ref().is_some_and(Following::is_being_filled);
                let (age_ms, is_stalled) = (record.age_ms(now), record.is_stalled(now));
                copies.push(CopySummary { store, position, age_ms, is_being_filled, is_stalled });
            }
        }
        Ok(copies)
    }
}

impl Following {
    /// Whether the store is being filled.
    pub fn is_being_filled(&self) -> bool {
        matches!(self.phase, CopyPhase::Clearing | CopyPhase::Filling)
    }
}
