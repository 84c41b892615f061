//! Checks the conditions under which the state machine refuses a command, such as a failed precondition or a CREATE of
//! an existing tuple. The conditions are evaluated on the state right before the command.
//!
//! `now` is the cluster's time, including the command's own: tuples that have expired by then match no condition, and
//! may be orphaned (left invalid by a new schema). From [`FeatureLevel::EXPIRATION`] on, expired tuples are ignored
//! everywhere; below that level, a CREATE still conflicts with one as long as it is stored.

use std::ops::ControlFlow;

use quorate_core::model::{
    FilterIndex, Precondition, PreconditionKind, Qualifiers, Revision, StoreId, TimestampMs, Tuple, TupleFilter,
    TupleKey, TupleUpdate, UpdateKind,
};
use quorate_storage::store::{ReadView, StateBatch, StateStore, StoreError};

use super::command_context::CommandContext;
use super::prescan::{DeletionMatches, PrescanDelta, written};
use crate::{DeleteStep, DeleteTuples, FeatureLevel, Refusal, WriteSchema};

/// A deletion that finds more than a few tuples reserves room for many at once. Memory that is never touched costs nothing,
/// while growing step by step touches twice as much as is needed.
const FEW_TUPLES: usize = 4_096;
const MANY_TUPLES: usize = 100_000;

/// The first tuple that matches and has not expired at `now`, if any.
fn first_match(view: &dyn ReadView, filter: &TupleFilter, now: TimestampMs) -> Result<Option<TupleKey>, StoreError> {
    let mut found = None;
    view.tuples().scan(filter, None, &mut |row| {
        if row.tuple.qualifiers.expired(now) {
            return ControlFlow::Continue(());
        }
        found = Some(row.tuple.key);
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Refuses when a precondition does not hold, or when the prescanned matches in `since` do not decide it.
pub(super) fn preconditions(
    view: &dyn ReadView,
    conditions: &[Precondition],
    now: TimestampMs,
    since: Option<&PrescanDelta<'_>>,
) -> Result<Option<Refusal>, StoreError> {
    for (position, condition) in conditions.iter().enumerate() {
        let known = since.and_then(|since| Some((since, since.condition(position)?)));
        let matched = match known {
            None => Some(first_match(view, &condition.filter, now)?.is_some()),
            Some((since, matches)) => since.is_matched(view, &condition.filter, matches, now)?,
        };
        let Some(matched) = matched else { return Ok(Some(Refusal::ValidationOutdated)) };
        let holds = match condition.kind {
            PreconditionKind::MustMatch => matched,
            PreconditionKind::MustNotMatch => !matched,
        };
        if !holds {
            let position = u32::try_from(position).expect("the number of preconditions is bounded far below 2^32");
            return Ok(Some(Refusal::PreconditionFailed { position }));
        }
    }
    Ok(None)
}

/// Refuses when the command was validated against an outdated schema. The later of two entries identifies the schema:
/// the entry that activated it, and the entry since which another version also validates writes.
pub(super) fn schema<B: StateBatch>(
    batch: &mut B,
    store: StoreId,
    expected: Option<Revision>,
) -> Result<Option<Refusal>, StoreError> {
    let current = schema_in_force(batch, store)?;
    Ok((current != expected).then_some(Refusal::SchemaChanged { current }))
}

/// The revision by which commands name the versions of the schema that validate a relationship.
pub(super) fn schema_in_force<B: StateBatch>(batch: &mut B, store: StoreId) -> Result<Option<Revision>, StoreError> {
    let stricter_since = batch.releases(store)?.map(|releases| releases.stricter_since);
    Ok(batch.schema_revision(store)?.map(|schema| schema.max(stricter_since.unwrap_or_default())))
}

/// Refuses when a CREATE meets an existing tuple.
pub(super) fn creations<B: StateBatch>(
    batch: &mut B,
    store: StoreId,
    updates: &[TupleUpdate],
    CommandContext { now, level, .. }: CommandContext<'_>,
) -> Result<Option<Refusal>, StoreError> {
    let counts = |qualifiers: &Qualifiers| level < FeatureLevel::EXPIRATION || !qualifiers.expired(now);
    for update in updates {
        match update.kind {
            UpdateKind::Create | UpdateKind::CreateValue => {
                if batch.lookup(store, &update.tuple.key)?.is_some_and(|current| counts(&current)) {
                    return Ok(Some(Refusal::AlreadyExists { key: update.tuple.key.clone() }));
                }
            }
            UpdateKind::Touch | UpdateKind::TouchValue | UpdateKind::Delete => {}
        }
    }
    Ok(None)
}

/// The tuples that a deletion by filter removes.
pub(super) struct DeletionBatch {
    pub(super) tuples: Vec<Tuple>,
    /// How many of them are reported to the caller.
    pub(super) count: u64,
    /// Whether matching tuples may remain.
    pub(super) partial: bool,
}

/// The tuples that a deletion by filter removes, where expired tuples are ignored; `None` when it is refused.
///
/// Expired tuples that match the filter are removed too. Their number is limited. A deletion that may stop early stops
/// at that limit and reports that more may match; the next deletion continues.
pub(super) fn unexpired_deletions(
    view: &dyn ReadView,
    delete: &DeleteTuples,
    now: TimestampMs,
) -> Result<Option<DeletionBatch>, StoreError> {
    let limit = usize::try_from(delete.limit).unwrap_or(usize::MAX);
    let mut living = Vec::new();
    let mut expired = Vec::new();
    let mut more = false;
    view.tuples().scan(&delete.filter, None, &mut |row| {
        let is_over = row.tuple.qualifiers.expired(now);
        let (into, remaining) =
            if is_over { (&mut expired, DeleteTuples::MAX_EXPIRED_PER_DELETION) } else { (&mut living, limit) };
        if into.len() == FEW_TUPLES {
            into.reserve(remaining.min(MANY_TUPLES).saturating_sub(FEW_TUPLES));
        }
        if into.len() < remaining {
            into.push(row.tuple);
        } else if delete.allow_partial || !is_over {
            more = true;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    if more && !delete.allow_partial {
        return Ok(None);
    }
    let count = living.len() as u64;
    living.append(&mut expired);
    Ok(Some(DeletionBatch { tuples: living, count, partial: more }))
}

/// The tuples that one step of a deletion removes, in the order of the scan, or of the tuples `known` to match. Also
/// returns the last tuple that it handled, if more may match. Whether more do match is not checked, so that only the
/// next step scans past what lies in between.
pub(super) fn step(
    view: &dyn ReadView,
    step: &DeleteStep,
    now: TimestampMs,
    known: Option<DeletionMatches>,
) -> Result<(DeletionBatch, Option<TupleKey>), StoreError> {
    let limit = usize::try_from(step.delete.limit).unwrap_or(usize::MAX);
    let mut tuples = Vec::new();
    let mut expired = 0;
    let mut full = false;
    let mut take = |tuple: Tuple| {
        expired += usize::from(tuple.qualifiers.expired(now));
        tuples.push(tuple);
        full = tuples.len() - expired >= limit || expired >= DeleteTuples::MAX_EXPIRED_PER_DELETION;
        if full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let end = match known {
        None => {
            view.tuples().scan(&step.delete.filter, step.after.as_ref(), &mut |row| take(row.tuple))?;
            None
        }
        Some(DeletionMatches { tuples, end }) => {
            // Whether all tuples fitted into the step is checked below.
            let _ = tuples.into_iter().try_for_each(take);
            end
        }
    };
    let last = if full { tuples.last().map(|tuple| tuple.key.clone()) } else { end };
    let count = (tuples.len() - expired) as u64;
    Ok((DeletionBatch { tuples, count, partial: last.is_some() }, last))
}

/// The counterpart of [`unexpired_deletions`] below [`FeatureLevel::EXPIRATION`].
///
/// Only tuples that have not expired count against the limit, and they are removed first: they still have a meaning,
/// which is what a refusal protects and what the caller wants removed. Expired tuples fill the rest.
pub(super) fn deletions(
    view: &dyn ReadView,
    delete: &DeleteTuples,
    now: TimestampMs,
) -> Result<Option<DeletionBatch>, StoreError> {
    let limit = usize::try_from(delete.limit).unwrap_or(usize::MAX);
    let mut tuples = Vec::new();
    let mut expired = Vec::new();
    let mut partial = false;
    let mut too_many = false;
    view.tuples().scan(&delete.filter, None, &mut |row| {
        let is_expired = row.tuple.qualifiers.expired(now);
        if delete.allow_partial && tuples.len() + expired.len() == limit {
            partial = true;
            return ControlFlow::Break(());
        }
        if is_expired && expired.len() == limit {
            partial = true;
        } else if is_expired {
            expired.push(row.tuple);
        } else if tuples.len() == limit {
            too_many = true;
            return ControlFlow::Break(());
        } else {
            tuples.push(row.tuple);
        }
        ControlFlow::Continue(())
    })?;
    if too_many {
        return Ok(None);
    }
    let remaining = limit.saturating_sub(tuples.len());
    partial |= expired.len() > remaining;
    tuples.extend(expired.into_iter().take(remaining));
    let count = tuples.len() as u64;
    Ok(Some(DeletionBatch { tuples, count, partial }))
}

/// Filters that no tuple may match when a schema replaces another one, and the state up to which that was checked.
pub(super) struct OrphanGuards<'a> {
    pub(super) store: StoreId,
    pub(super) filters: &'a [TupleFilter],
    /// Up to this revision, the filters are known to match nothing.
    pub(super) validated_at: Revision,
    /// The time by which all tuples that the filters match have expired.
    pub(super) expired_by: TimestampMs,
}

impl<'a> OrphanGuards<'a> {
    pub(super) fn of(write: &'a WriteSchema) -> Self {
        let WriteSchema { store, orphan_guards, validated_at, expired_by, .. } = write;
        Self { store: *store, filters: orphan_guards, validated_at: *validated_at, expired_by: *expired_by }
    }
}

/// Refuses when a tuple written after the check would be orphaned, or when the check is not valid.
///
/// If no tuple changed after `validated_at`, no guard matches: the proposer checked. Live tuples that changed since then
/// are checked here. The schema cannot have changed in between: its revision was compared before.
pub(super) fn orphans<S: StateStore>(
    store: &S,
    view: &dyn ReadView,
    against: &OrphanGuards<'_>,
    now: TimestampMs,
    level: FeatureLevel,
) -> Result<Option<Refusal>, StoreError> {
    let OrphanGuards { store: id, filters, validated_at, expired_by } = against;
    if *validated_at < store.oldest() || *validated_at > view.revision() || now < *expired_by {
        return Ok(Some(Refusal::ValidationOutdated));
    }
    let guards = FilterIndex::new(filters.iter().enumerate());
    let Some(doubtful) = written(store, *id, *validated_at, view.revision(), &guards, level)? else {
        return Ok(Some(Refusal::ValidationOutdated));
    };
    let tuples = view.tuples();
    let mut first: Option<(usize, TupleKey)> = None;
    for key in doubtful {
        let Some(qualifiers) = tuples.lookup(&key)?.filter(|qualifiers| !qualifiers.expired(now)) else { continue };
        if let Some(position) = guards.first_match(&key, &qualifiers)
            && first.as_ref().is_none_or(|(known, _)| position < *known)
        {
            first = Some((position, key));
        }
    }
    Ok(first.map(|(position, example)| {
        let position = u32::try_from(position).expect("a schema is far smaller than 2^32 guards");
        Refusal::WouldOrphan { position, example }
    }))
}
