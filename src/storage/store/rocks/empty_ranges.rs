//! Remembers how far a scan had to read before its first match, so that the next scan with the same filter begins there.
//!
//! A job that deletes the first 1,000 matches again and again would otherwise pass all its earlier tombstones each time.
//!
//! Invariant: a range has no match at the revision `at`. A later view uses the range only after the changelog has shown that no
//! match was written into it since. So the writer need not know the ranges. Scans without a limit of rows, as those of the
//! state machine, use no range.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use foldhash::HashMap;
use parking_lot::RwLock;
use quorate_core::model::{Revision, StoreId, TupleFilter, TupleUpdate, UpdateKind};

use super::super::{ScanOrder, StoreError};
use super::view::RocksView;
use super::{changelog, keys};

/// A range of fewer rows is not worth remembering.
pub(super) const MIN_ROWS: usize = 256;
/// A range takes a few kilobytes at most.
const MAX_RANGES_OF_STORE: usize = 8;
const MAX_STORES: usize = 1_024;

/// The first keys that a scan reads, none of which matches its filter.
#[derive(Clone)]
pub(super) struct EmptyRange {
    /// The last possible key of the last tuple in the range.
    pub(super) end: Vec<u8>,
    /// About how many stored rows the range has.
    pub(super) rows: usize,
    /// The revision of the first scan. When that has expired, the tombstones are collected, and `rows` is too high.
    pub(super) since: Revision,
    pub(super) at: Revision,
}

/// The ranges of one store, the most recently used one first.
type StoreRanges = VecDeque<(TupleFilter, EmptyRange)>;

#[derive(Default)]
pub(super) struct EmptyRanges(RwLock<HashMap<StoreId, StoreRanges>>);

impl EmptyRanges {
    /// The range that is empty in `view`, if a scan that begins at the key `from` begins in it, or at its end.
    pub(super) fn find(
        &self,
        view: &RocksView,
        filter: &TupleFilter,
        from: &[u8],
    ) -> Result<Option<EmptyRange>, StoreError> {
        let of_filter =
            |ranges: &StoreRanges| ranges.iter().find(|(of, _)| of == filter).map(|(_, range)| range.clone());
        let known = self.0.read().get(&view.store()).and_then(of_filter);
        let Some(range) = known.filter(|range| range.at <= view.pinned_revision() && from <= range.end.as_slice())
        else {
            return Ok(None);
        };
        if range.at == view.pinned_revision() {
            return Ok(Some(range));
        }
        let range = is_still_empty(view, filter, &range)?.then(|| EmptyRange { at: view.pinned_revision(), ..range });
        self.set(view, filter, range.clone());
        Ok(range)
    }

    /// Replaces the range of `filter`, unless a newer view has set it.
    pub(super) fn set(&self, view: &RocksView, filter: &TupleFilter, range: Option<EmptyRange>) {
        let mut stores = self.0.write();
        let ranges = stores.entry(view.store()).or_default();
        if ranges.iter().any(|(of, known)| of == filter && known.at > view.pinned_revision()) {
            return;
        }
        ranges.retain(|(of, _)| of != filter);
        if let Some(range) = range {
            ranges.truncate(MAX_RANGES_OF_STORE - 1);
            ranges.push_front((filter.clone(), range));
        }
        if stores.len() > MAX_STORES {
            let last_uses = stores.iter().map(|(store, ranges)| (ranges.front().map(|(_, range)| range.at), *store));
            let (_, idle) = last_uses.min().expect("there are many");
            stores.remove(&idle);
        }
    }
}

/// Whether the changelog shows that no match was written into `range`. Gives up where a scan of the range would be cheaper.
fn is_still_empty(view: &RocksView, filter: &TupleFilter, range: &EmptyRange) -> Result<bool, StoreError> {
    let generation = view.generation();
    // Pins first and checks then, because of the collector: see `gc`.
    let _pin = generation.pins().pin(range.at);
    if range.since < generation.retained().oldest {
        return Ok(false);
    }
    let order = ScanOrder::for_filter(filter);
    let is_new_match = |TupleUpdate { kind, tuple }: &TupleUpdate| {
        *kind != UpdateKind::Delete
            && filter.matches_qualified(&tuple.key, &tuple.qualifiers)
            && keys::tuple_key(view.store(), order, &tuple.key, Revision::ZERO) <= range.end
    };
    let (mut updates, mut is_empty) = (0, true);
    changelog::visit(generation.db(), view.store(), range.at, view.pinned_revision(), &|_| true, &mut |_, record| {
        is_empty = updates <= range.rows && !record.updates.iter().any(is_new_match);
        updates += record.updates.len().max(1);
        if is_empty { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(is_empty)
}
