//! Stores the *maximum silence* of each source (a database or topic that a connector reads): how long the source may go
//! without being known to be current, before queries that depend on it fail. All limits are in memory, since every
//! query needs them. The limits of one store are a record in the key-value table of the default store:
//!
//! ```text
//! S | store       the number of the store has 4 bytes, big-endian
//! ```
//!
//! The record stays when the last limit is lifted: an edge (a sidecar with a partial replica) that was disconnected
//! must learn of that.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_core::model::{Revision, SilenceLimit, SourceName, StoreId, TimestampMs};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{StateBatch, StateStore, StoreError};

use super::super::command_context::CommandContext;
use super::change_set::ChangeSet;
use super::ownership::SourceTable;
use crate::sources::{SilenceChoice, SourceKey};
use crate::{FeatureLevel, codec};

const PREFIX: u8 = b'S';

/// The maximum silences of each store that ever had one, in the order in which they were set.
pub type SilenceTable = BTreeMap<StoreId, Arc<[SilenceLimit]>>;

fn key(store: StoreId) -> Vec<u8> {
    [&[PREFIX], &store.get().to_be_bytes()[..]].concat()
}

pub(super) fn read(store: &(impl StateStore + ?Sized)) -> Result<SilenceTable, StoreError> {
    let mut records = Vec::new();
    store.kept(StoreId::DEFAULT, &[PREFIX], &[PREFIX + 1], &mut |_, value| {
        records.push(codec::decode_large::<(StoreId, Vec<SilenceLimit>)>(value));
        ControlFlow::Continue(())
    })?;
    let table = records.into_iter().map(|record| record.map(|(store, limits)| (store, Arc::from(limits))));
    let table = table.collect::<Result<SilenceTable, _>>();
    table.map_err(|error| StoreError::Corrupt { location: "maximum silences", what: error.to_string() })
}

/// Changes the limits of a store, and writes them if that made a difference.
pub(in crate::apply) fn update<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    store: StoreId,
    change: impl FnOnce(&mut Vec<SilenceLimit>),
) -> Result<(), StoreError> {
    let before = table.silences.get(&store).cloned().unwrap_or_default();
    let mut limits = before.to_vec();
    change(&mut limits);
    if limits[..] == before[..] {
        return Ok(());
    }
    batch.put_value(StoreId::DEFAULT, &key(store), Some(&codec::encode(&(store, &limits))))?;
    Arc::make_mut(&mut Arc::make_mut(table).silences).insert(store, limits.into());
    Ok(())
}

/// A decision about a source's limit. Limits are in milliseconds, and 0 is none.
#[derive(Debug, Clone, Copy)]
pub(super) enum Decision {
    Connector(u64),
    Operator(u64),
    /// The operator leaves the limit to the connector again.
    Clear,
}

/// Records a decision, and puts the limit in force that results from it.
pub(super) fn decide<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
    draft: &ChangeSet<'_>,
    decision: Decision,
) -> Result<(), StoreError> {
    let key = SourceKey::SilenceChoice(draft.state.number).key();
    let has_limit = table.silences.get(&draft.store).is_some_and(|all| all.iter().any(|it| it.source == *draft.name));
    let mut choice = SilenceChoice::decode(batch.value(draft.store, &key)?.as_deref(), has_limit)?;
    match decision {
        Decision::Connector(max_silence_ms) => choice.chosen_ms = max_silence_ms,
        Decision::Operator(_) => choice.is_overridden = true,
        Decision::Clear => choice.is_overridden = false,
    }
    if context.level >= FeatureLevel::CHOSEN_SILENCES {
        batch.put_value(draft.store, &key, Some(&codec::encode(&choice)))?;
    }
    match decision {
        Decision::Operator(max_silence_ms) => set(batch, table, context, draft, max_silence_ms),
        Decision::Connector(chosen_ms) if Mutant::ChoiceBeatsOperator.is_on() => {
            set(batch, table, context, draft, chosen_ms)
        }
        Decision::Connector(_) if choice.is_overridden => Ok(()),
        Decision::Connector(_) | Decision::Clear => set(batch, table, context, draft, choice.chosen_ms),
    }
}

/// Removes the choice of a source that is removed.
pub(super) fn forget_choice<B: StateBatch>(
    batch: &mut B,
    context: CommandContext<'_>,
    store: StoreId,
    number: u64,
) -> Result<(), StoreError> {
    if context.level < FeatureLevel::CHOSEN_SILENCES {
        return Ok(());
    }
    batch.put_value(store, &SourceKey::SilenceChoice(number).key(), None)
}

/// Sets a source's limit, or lifts it with 0. A first limit counts from now, so that the connector has time to report.
fn set<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
    draft: &ChangeSet<'_>,
    max_silence_ms: u64,
) -> Result<(), StoreError> {
    update(batch, table, draft.store, |limits| match limits.iter().position(|limit| limit.source == *draft.name) {
        Some(at) if max_silence_ms == 0 => drop(limits.remove(at)),
        Some(at) => limits[at].max_silence_ms = max_silence_ms,
        None if max_silence_ms == 0 => {}
        None => limits.push(SilenceLimit {
            source: draft.name.clone(),
            relations: draft.state.relations.iter().map(|owned| owned.relation.clone()).collect(),
            max_silence_ms,
            counted_from: context.now,
            resumed_at: Revision::ZERO,
        }),
    })
}

/// Records that the cluster has all changes that a source had at `time`. No report counts for the future.
pub(super) fn record_current<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
    (store, source): (StoreId, &SourceName),
    time: TimestampMs,
) -> Result<(), StoreError> {
    update(batch, table, store, |limits| {
        if let Some(limit) = limits.iter_mut().find(|limit| limit.source == *source) {
            if limit.is_exceeded(context.now) {
                limit.resumed_at = context.at;
            }
            limit.counted_from = limit.counted_from.max(time.min(context.now));
        }
    })
}

/// After the log's time was set back: a source that was current at the wrong time is silent until its next report.
pub(super) fn repair_time<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    now: TimestampMs,
) -> Result<(), StoreError> {
    let stores: Vec<StoreId> = table.silences.keys().copied().collect();
    for store in stores {
        update(batch, table, store, |limits| {
            for limit in limits.iter_mut().filter(|limit| limit.counted_from > now) {
                limit.counted_from = TimestampMs(0);
            }
        })?;
    }
    Ok(())
}

/// Removes the record of a store that is being deleted.
pub(super) fn forget<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    store: StoreId,
) -> Result<(), StoreError> {
    if !table.silences.contains_key(&store) {
        return Ok(());
    }
    Arc::make_mut(&mut Arc::make_mut(table).silences).remove(&store);
    batch.put_value(StoreId::DEFAULT, &key(store), None)
}
