//! The states that a store passes through when it moves to another cluster: the source is paused, and then sealed; the target
//! is receiving, paused, and then open. The status is a record in the store's key-value table, under the key `Z`.
//!
//! ```text
//! P | store       in the table of the default store: a paused store, and when its pause began
//! ```

use std::ops::ControlFlow;

use quorate_core::model::{Author, Revision, StoreId, StoreName, StoreRecord, StoreUlid, TimestampMs};
use quorate_storage::store::{KeyValues, StateBatch, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use super::command_context::CommandContext;
use super::{RestoredStore, read_only_stores};
use crate::{FeatureLevel, Outcome, Refusal, codec};

pub(super) const KEY: u8 = b'Z';
const PAUSED: u8 = b'P';
/// No move that runs by itself pauses writes for this long.
const LONG_PAUSE_MS: u64 = 60_000;

/// The calls that a store serves. Variants are appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum StoreState {
    #[default]
    Open,
    /// An incomplete copy: it can be read, but decides nothing. Only its migration writes.
    Receiving,
    /// Answers queries. Only its migration writes, if it has one.
    Paused,
    /// Refuses queries and writes.
    Sealed,
}

impl StoreState {
    /// Whether the store answers checks, and feeds watches and edges.
    pub fn decides(self) -> bool {
        matches!(self, Self::Open | Self::Paused)
    }

    pub fn name(self) -> &'static str {
        ["open", "receiving", "paused", "sealed"][self as usize]
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StoreStatus {
    pub state: StoreState,
    /// The store on the other side of the move. The cluster does not interpret this text.
    pub peer: String,
    /// The entry that wrote the status.
    pub version: Revision,
    /// The fencing token of a move: the reason that the author of that entry gave. Empty in a command.
    pub run: String,
}

impl StoreStatus {
    pub(super) fn decode(record: Option<Vec<u8>>) -> Result<Self, StoreError> {
        let status = record.as_deref().map_or_else(|| Ok(Self::default()), codec::decode);
        status.map_err(|error| StoreError::Corrupt { location: "states of stores", what: error.to_string() })
    }

    /// The status as of the applied revision, from memory.
    pub fn read(state: &dyn KeyValues, store: StoreId) -> Result<Self, StoreError> {
        Self::decode(state.cached_value(store, KEY)?)
    }
}

/// A repetition by the same run succeeds too. It gets a new version, so that no delayed command can take effect afterwards.
pub(super) fn set<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    (store, origin): (StoreId, StoreUlid),
    new: &StoreStatus,
) -> Result<Outcome, StoreError> {
    let old = StoreStatus::decode(batch.cached_value(store, KEY)?)?;
    let Author { key, reason: run, .. } = context.author.cloned().unwrap_or_default();
    if old.version != new.version && (old.state, &old.peer, &old.run) != (new.state, &new.peer, &run) {
        return Ok(Outcome::Refused(Refusal::ValidationOutdated));
    }
    if new.state == StoreState::Receiving {
        read_only_stores::make_read_only(batch, store, &key)?;
    } else if new.state == StoreState::Open && !old.peer.is_empty() {
        read_only_stores::promote(batch, store)?;
    } else if new.state == StoreState::Paused && !old.peer.is_empty() && context.level >= FeatureLevel::MOVED_STATE {
        // Another key can finish the move.
        read_only_stores::replace_writer(batch, store, &key)?;
    }
    if old.state == StoreState::Receiving && new.state != old.state {
        RestoredStore { origin, completed_at: context.at, time: context.now }.write(batch, store)?;
    }
    if old.state.decides() && !new.state.decides() {
        // Watches and the feeds of edges check their store at such a record, and no edge is confirmed past it.
        batch.put_change(store, context.at, &context.schema_change(String::new()))?;
    }
    if context.level >= FeatureLevel::MOVED_STATE {
        let key = [&[PAUSED], &store.get().to_be_bytes()[..]].concat();
        if new.state != StoreState::Paused {
            batch.put_value(StoreId::DEFAULT, &key, None)?;
        } else if batch.value(StoreId::DEFAULT, &key)?.is_none() {
            batch.put_value(StoreId::DEFAULT, &key, Some(&codec::encode(&(store, context.now))))?;
        }
    }
    batch.put_value(store, &[KEY], Some(&codec::encode(&StoreStatus { version: context.at, run, ..new.clone() })))?;
    Ok(Outcome::Done)
}

/// The stores whose writes have been paused for a minute or more.
pub fn long_paused_stores(state: &dyn StateStore, now: TimestampMs) -> Result<Vec<StoreName>, StoreError> {
    let mut pauses = Vec::new();
    state.kept(StoreId::DEFAULT, &[PAUSED], &[PAUSED + 1], &mut |_, record| {
        pauses.push(codec::decode::<(StoreId, TimestampMs)>(record));
        ControlFlow::Continue(())
    })?;
    let mut names = Vec::new();
    for pause in pauses {
        let (store, since) =
            pause.map_err(|error| StoreError::Corrupt { location: "paused stores", what: error.to_string() })?;
        // A pause that began in the future is from before a repair of the log's time.
        if now.0.abs_diff(since.0) >= LONG_PAUSE_MS {
            let record =
                if store == StoreId::DEFAULT { Some(StoreRecord::of_default()) } else { state.store(store)? };
            names.extend(record.map(|record| record.name));
        }
    }
    Ok(names)
}
