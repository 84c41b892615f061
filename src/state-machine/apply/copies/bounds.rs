//! Makes the queries of a copy fail: all of them once the copy has not been current for its maximum silence, and some while
//! it has only a part of a job. Both are entries in the table of the sources' maximum silences, which nodes, edges and outputs obey.

use std::sync::Arc;

use quorate_core::model::{JobGate, Revision, SilenceLimit, StoreId, TimestampMs, TypeRelation};
use quorate_storage::store::{StateBatch, StoreError};

use super::super::SourceTable;
use super::super::command_context::CommandContext;
use super::super::sources::update_silences;

/// No job has this id, so it stands for whatever job the copy gets from its primary.
const COPIED_JOB: u64 = 0;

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

/// Makes the queries that depend on `relations` fail, and ends the gate if there are none.
pub(super) fn set_gate<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    at: Revision,
    store: StoreId,
    relations: &[TypeRelation],
) -> Result<(), StoreError> {
    let lasting = JobGate { job: COPIED_JOB, relations: relations.to_vec(), from: at, until: None };
    update_silences(batch, table, store, |limits| {
        let source = lasting.as_limit().source;
        let former = limits.extract_if(.., |limit| limit.is_gate() && limit.source == source).next();
        let gate = match former {
            Some(former) if relations.is_empty() => JobGate { relations: former.relations, until: Some(at), ..lasting },
            Some(_) | None => lasting,
        };
        limits.extend((!gate.relations.is_empty()).then(|| gate.as_limit()));
    })
}
