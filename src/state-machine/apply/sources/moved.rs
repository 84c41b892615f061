//! Installs the sources of a store that moves here from another cluster. Their *row data* (the rows, and the records that index
//! them) is copied byte for byte, so a source keeps its number. Only its own record is rewritten, since that names revisions.
//!
//! The sources are installed last: until then they own nothing, so the move can write the relationships of their rows.

use std::sync::Arc;

use quorate_core::model::{Revision, SilenceLimit, StoreId, TimestampMs, limits};
use quorate_storage::store::{StateBatch, StoreError};

use super::super::command_context::CommandContext;
use super::ownership::{self, SourceTable};
use super::{reference_counts, silence};
use crate::MovedSource;
use crate::sources::{Row, RowDataKind, SilenceChoice, SourceKey, SourceLeaseToken, SourceRefusal, SourceState};

/// The holder of a source that has just moved. A connector that finds another holder opens its source again.
const HOLDER: &str = "quorate store move";

/// Whether a key and a value are row data that every later command can read.
pub fn is_row_data(key: &[u8], value: &[u8]) -> bool {
    match RowDataKind::of(key) {
        Some(RowDataKind::Row) => Row::decode(value).is_ok(),
        Some(RowDataKind::Mark) => value.is_empty(),
        Some(RowDataKind::Owners) => reference_counts::decode(value).is_ok(),
        Some(RowDataKind::SilenceChoice) => SilenceChoice::decode(Some(value), false).is_ok(),
        None => false,
    }
}

/// Removes the records of the store's sources, and installs `moved` if `is_final`. Refuses sources that the cluster has no room for.
pub(in crate::apply) fn receive<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
    store: StoreId,
    moved: &[MovedSource],
    is_final: bool,
) -> Result<Option<SourceRefusal>, StoreError> {
    let (own, others): (Vec<_>, Vec<_>) = table.sources().into_iter().partition(|(of, _)| *of == store);
    if others.len() + moved.len() > limits::SOURCES {
        return Ok(Some(SourceRefusal::TooMany { limit: limits::SOURCES as u64 }));
    }
    for (_, name) in &own {
        batch.put_value(store, &SourceKey::Source(name).key(), None)?;
        ownership::set(batch, table, store, name, std::iter::empty())?;
    }
    if !is_final {
        return Ok(None);
    }
    for MovedSource { name, state, silence_limit } in moved {
        batch.put_value(store, &SourceKey::Source(name).key(), Some(&arrived(state, context).encode()))?;
        ownership::set(batch, table, store, name, state.relations.iter().map(|owned| &owned.relation))?;
        let limit = silence_limit.clone().map(|limit| SilenceLimit {
            counted_from: limit.counted_from.min(context.now),
            resumed_at: Revision::ZERO,
            ..limit
        });
        silence::update(batch, table, store, |limits| limits.extend(limit))?;
    }
    Ok(None)
}

/// The state of a source in this cluster. The source counts as stalled until its connector has arrived too.
fn arrived(state: &SourceState, context: CommandContext<'_>) -> SourceState {
    let mut state = state.clone();
    // The old cluster has verified that rows give all relationships of these relations.
    state.relations.iter_mut().for_each(|owned| owned.since = Revision::ZERO);
    let holder = if state.session.holder.is_empty() { "" } else { HOLDER };
    state.session = SourceLeaseToken { epoch: state.session.epoch.saturating_add(1), holder: holder.to_owned() };
    (state.lapses_at, state.heard_at) = (TimestampMs(0), state.heard_at.min(context.now));
    (state.stored_at, state.complete_to.1, state.validated_by) = (context.at, context.at, None);
    state
}
