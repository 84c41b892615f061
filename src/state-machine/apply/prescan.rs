//! Finds the tuples that a wide filter (such as all tuples of a type) matches, without scanning the store while an
//! entry is applied. The proposer has scanned its own state beforehand (the *prescan*), and this module adds the writes
//! since then. So the cost depends on those matches and writes, not on the size of the store.
//!
//! Applying an entry blocks all other entries. So only a limited number of later writes is read; a proposer whose
//! prescan is older must prescan again.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use quorate_core::model::{
    FilterIndex, Revision, StoreId, TimestampMs, Tuple, TupleFilter, TupleKey, TupleUpdate, UpdateKind,
};
use quorate_storage::store::{ReadView, ScanOrder, StateStore, StoreError};

use crate::{FeatureLevel, FilterMatches, PrescanResult, PrescannedChange};

/// The maximum number of updates since a prescan that apply reads.
pub(super) const MAX_UPDATES_SINCE_PRESCAN: usize = 50_000;

/// The tuples that matched one of `filters` when they were written to `id` between two states, even if they changed
/// later; `None` if there are more than apply reads.
pub(super) fn written<S: StateStore>(
    store: &S,
    id: StoreId,
    after: Revision,
    through: Revision,
    filters: &FilterIndex<'_>,
    level: FeatureLevel,
) -> Result<Option<BTreeSet<TupleKey>>, StoreError> {
    let is_bounded = level >= FeatureLevel::BOUNDED_PRESCANS;
    let mut written = BTreeSet::new();
    let mut read = 0;
    store.changes(id, after, through, &mut |_, record| {
        read += record.updates.len();
        if is_bounded && read > MAX_UPDATES_SINCE_PRESCAN {
            return ControlFlow::Break(());
        }
        let put = record.updates.into_iter().filter(|update| update.kind != UpdateKind::Delete);
        let matching = put.filter(|TupleUpdate { tuple: Tuple { key, qualifiers }, .. }| {
            filters.first_match(key, qualifiers).is_some()
        });
        written.extend(matching.map(|update| update.tuple.key));
        ControlFlow::Continue(())
    })?;
    Ok((!is_bounded || read <= MAX_UPDATES_SINCE_PRESCAN).then_some(written))
}

/// The matches of a prescan, and the writes since.
pub(super) struct PrescanDelta<'a> {
    found: &'a PrescanResult,
    /// The tuples that matched one of the filters when they were written, even if they changed later.
    written: BTreeSet<TupleKey>,
}

/// The tuples that a deletion concerns.
pub(super) struct DeletionMatches {
    /// The tuples that match now, in the order of a scan.
    pub(super) tuples: Vec<Tuple>,
    /// More tuples may match after this one.
    pub(super) end: Option<TupleKey>,
}

impl<'a> PrescanDelta<'a> {
    /// Reads the writes up to the state that `view` shows; `None` if that state does not follow from the prescanned
    /// state, or is too far ahead.
    pub(super) fn read<S: StateStore>(
        store: &S,
        view: &dyn ReadView,
        PrescannedChange { change, found }: &'a PrescannedChange,
        level: FeatureLevel,
    ) -> Result<Option<Self>, StoreError> {
        if found.at < store.oldest() || found.at > view.revision() {
            return Ok(None);
        }
        let conditions = change.preconditions().iter().zip(&found.conditions).filter(|(_, found)| found.is_some());
        let removed = change.removed().filter(|_| found.removed.is_some());
        let filters = FilterIndex::new(conditions.map(|(condition, _)| &condition.filter).chain(removed).enumerate());
        let written = written(store, change.store(), found.at, view.revision(), &filters, level)?;
        Ok(written.map(|written| Self { found, written }))
    }

    /// The matches found for the precondition at `position`, if it was prescanned.
    pub(super) fn condition(&self, position: usize) -> Option<&'a FilterMatches> {
        self.found.conditions.get(position)?.as_ref()
    }

    /// Whether a tuple that has not expired matches `filter`; `None` if the known matches are gone but others may
    /// exist.
    pub(super) fn is_matched(
        &self,
        view: &dyn ReadView,
        filter: &TupleFilter,
        matches: &FilterMatches,
        now: TimestampMs,
    ) -> Result<Option<bool>, StoreError> {
        let tuples = view.tuples();
        for key in matches.keys.iter().chain(&self.written).filter(|key| filter.matches(key)) {
            let current = tuples.lookup(key)?;
            if current.is_some_and(|it| !it.expired(now) && filter.matches_qualified(key, &it)) {
                return Ok(Some(true));
            }
        }
        Ok(matches.all.then_some(false))
    }

    /// The tuples after `after` that the deletion by `filter` concerns, if the filter was prescanned.
    pub(super) fn removed(
        &self,
        view: &dyn ReadView,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
    ) -> Result<Option<DeletionMatches>, StoreError> {
        let Some(matches) = &self.found.removed else { return Ok(None) };
        let order = ScanOrder::for_filter(filter);
        let end = matches.keys.last().filter(|_| !matches.all);
        let is_within = |key: &&TupleKey| {
            after.is_none_or(|after| order.compare(key, after).is_gt())
                && end.is_none_or(|end| order.compare(key, end).is_le())
        };
        let mut keys: Vec<&TupleKey> = matches.keys.iter().chain(&self.written).filter(is_within).collect();
        keys.sort_by(|a, b| order.compare(a, b));
        keys.dedup();
        let reader = view.tuples();
        let mut tuples = Vec::with_capacity(keys.len());
        for key in keys {
            let current = reader.lookup(key)?.filter(|it| filter.matches_qualified(key, it));
            tuples.extend(current.map(|qualifiers| Tuple { key: key.clone(), qualifiers }));
        }
        Ok(Some(DeletionMatches { tuples, end: end.cloned() }))
    }
}
