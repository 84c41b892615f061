//! Makes retries safe: remembers the outcome of a request with an idempotency key when the request takes effect, and
//! forgets it when it is old.
//!
//! A request is forgotten only when both the cluster's time and the log have advanced far enough: counting entries
//! alone would shorten the time under load, and time alone would let one leader's wrong clock drop a request that is a
//! second old. Refused requests are not remembered: they had no effect that a repetition could double.
//!
//! A key has one record. Where a key may be reused, other content ends that record, even if the content is refused. So only the
//! latest content counts as a retry: of a grant, its revocation, the grant and the revocation, each takes effect.

use quorate_core::model::{Revision, StoreId, TimestampMs, limits};
use quorate_core::mutant::Mutant;
use quorate_storage::store::{RequestRecord, StateBatch, StoreError};

use super::applied_state::AppliedState;
use super::cached_state::CachedState;
use super::command_context::CommandContext;
use super::history;
use crate::{Applied, FeatureLevel, KeyedRequest, Outcome, Refusal, codec};

/// Runs `execute`, unless the command's idempotency key is remembered: then the record of the key gives the result.
pub(super) fn once<B: StateBatch>(
    batch: &mut B,
    state: &mut CachedState,
    context: CommandContext<'_>,
    keyed: Option<(StoreId, &KeyedRequest)>,
    may_reuse_key: bool,
    execute: impl FnOnce(&mut B, &mut CachedState) -> Result<Outcome, StoreError>,
) -> Result<Applied, StoreError> {
    let Some((store, request)) = keyed else { return Ok(Applied::first(context.at, execute(batch, state)?)) };
    if may_reuse_key && !Mutant::ReusedKeyDropsWrite.is_on() {
        forget_other_content(batch, &mut state.applied, context, store, request)?;
    }
    match batch.request(store, &request.key)? {
        Some(_) if Mutant::DedupeInMemory.is_on() => Ok(Applied::first(context.at, execute(batch, state)?)),
        Some(record) => recall(&record, request, context.at),
        None => {
            let outcome = execute(batch, state)?;
            remember(batch, &mut state.applied, context, store, request, &outcome)?;
            Ok(Applied::first(context.at, outcome))
        }
    }
}

/// Remembers `request` if `outcome` says that it took effect.
pub(super) fn remember<B: StateBatch>(
    batch: &mut B,
    state: &mut AppliedState,
    context: CommandContext<'_>,
    store: StoreId,
    request: &KeyedRequest,
    outcome: &Outcome,
) -> Result<(), StoreError> {
    let Some(record) = request_record(request, context.at, context.now, outcome) else { return Ok(()) };
    batch.put_request(store, &request.key, &record)?;
    state.oldest_request.get_or_insert((context.at, context.now));
    Ok(())
}

/// Forgets the record of `request`'s key if that record is of other content.
pub(super) fn forget_other_content<B: StateBatch>(
    batch: &mut B,
    state: &mut AppliedState,
    context: CommandContext<'_>,
    store: StoreId,
    request: &KeyedRequest,
) -> Result<(), StoreError> {
    if context.level < FeatureLevel::REUSABLE_IDEMPOTENCY_KEYS {
        return Ok(());
    }
    let other = batch.request(store, &request.key)?.filter(|record| record.digest != request.digest);
    let Some(record) = other else { return Ok(()) };
    batch.forget_request(store, &request.key)?;
    // Otherwise the next request would be forgotten at the age of this one.
    if state.oldest_request.is_some_and(|(at, _)| at == record.at) {
        find_oldest(batch, state, context, record.at)?;
    }
    Ok(())
}

/// Forgets old requests, oldest first and a few at a time.
pub(super) fn forget<B: StateBatch>(
    batch: &mut B,
    state: &mut AppliedState,
    context: CommandContext<'_>,
) -> Result<(), StoreError> {
    for _ in 0..limits::IDEMPOTENCY_KEYS_FORGOTTEN_PER_ENTRY {
        let Some((at, time)) = state.oldest_request else { return Ok(()) };
        let entries = context.at.index().saturating_sub(at.index());
        let millis = context.now.0.saturating_sub(time.0);
        if entries < limits::IDEMPOTENCY_WINDOW_ENTRIES || millis < limits::IDEMPOTENCY_WINDOW_MS {
            return Ok(());
        }
        if let Some((store, key, _)) = batch.oldest_request(at)? {
            batch.forget_request(store, &key)?;
        }
        find_oldest(batch, state, context, at)?;
    }
    Ok(())
}

/// Notes the oldest remembered request, which is not below `from`.
fn find_oldest<B: StateBatch>(
    batch: &mut B,
    state: &mut AppliedState,
    context: CommandContext<'_>,
    from: Revision,
) -> Result<(), StoreError> {
    state.oldest_request = batch.oldest_request(from)?.map(|(_, _, record)| (record.at, record.time));
    // A later time than the log's is from before a repair. The age of such a request counts from the repair.
    if let Some((_, time)) = state.oldest_request.as_mut().filter(|(_, time)| *time > context.now) {
        *time = history::began(batch)?.unwrap_or(context.now);
    }
    Ok(())
}

// Decides what is remembered of a request that took effect, and how a repetition is answered. No other code decides this.

/// The record of a `request` that had `outcome` at this revision and time of the cluster; `None` if it had no effect.
pub(super) fn request_record(
    request: &KeyedRequest,
    at: Revision,
    time: TimestampMs,
    outcome: &Outcome,
) -> Option<RequestRecord> {
    let had_effect = outcome.refusal().is_none();
    had_effect.then(|| RequestRecord { at, time, digest: request.digest, outcome: codec::encode(outcome) })
}

/// The result at `at` of a `request` whose key is remembered with `record`.
pub fn recall(record: &RequestRecord, request: &KeyedRequest, at: Revision) -> Result<Applied, StoreError> {
    if record.digest != request.digest {
        return Ok(Applied::first(at, Outcome::Refused(Refusal::KeyReused)));
    }
    let outcome = codec::decode(&record.outcome)
        .map_err(|error| StoreError::Corrupt { location: "requests", what: error.to_string() })?;
    Ok(Applied { revision: record.at, outcome, repeated: true })
}
