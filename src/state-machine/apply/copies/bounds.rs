//! Makes all queries of a copy fail once the copy has not been current for its maximum silence. That limit is an entry in the table
//! of the sources' maximum silences, which nodes, edges and outputs obey.

use std::sync::Arc;

use quorate_core::model::{SilenceLimit, StoreId, TimestampMs};
use quorate_storage::store::{StateBatch, StoreError};

use super::super::SourceTable;
use super::super::command_context::CommandContext;
use super::super::sources::update_silences;

/// Sets the maximum silence, or lifts it with 0. A first limit counts from now, so that the migration has time to report.
pub(super) fn set_limit<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
    store: StoreId,
    max_silence_ms: u64,
) -> Result<(), StoreError> {
    update_silences(batch, table, store, |limits| match limits.iter().position(SilenceLimit::is_of_copy) {
        Some(at) if max_silence_ms == 0 => drop(limits.remove(at)),
        Some(at) => limits[at].max_silence_ms = max_silence_ms,
        None if max_silence_ms == 0 => {}
        None => limits.push(SilenceLimit::of_copy(max_silence_ms, context.now)),
    })
}

/// Records that the copy has all changes that its source had at `time`, which is not in the future.
pub(super) fn record_current<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    context: CommandContext<'_>,
    store: StoreId,
    time: TimestampMs,
) -> Result<(), StoreError> {
    update_silences(batch, table, store, |limits| {
        if let Some(limit) = limits.iter_mut().find(|limit| limit.is_of_copy()) {
            if limit.is_exceeded(context.now) {
                limit.resumed_at = context.at;
            }
            limit.counted_from = limit.counted_from.max(time);
        }
    })
}
