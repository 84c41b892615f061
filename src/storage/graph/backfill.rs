//! Loads a store's relationships into its in-memory graph while writes continue: first from a view (a read-only
//! snapshot of the store), then from the changelog. The state machine waits only while the last few changes are loaded.

use std::ops::ControlFlow;
use std::time::Instant;

use quorate_core::graph::{GraphFull, GraphWriter, RelationSet};
use quorate_core::model::{Revision, StoreId, TupleFilter};
use quorate_runtime::{log_info, log_warn};

use super::Graphs;
use crate::store::{StateStore, StoreError};

/// Relationships that are read at once.
const PAGE: usize = 1_000;
/// Apply waits while the graph catches up with at most about this many changes.
const MAX_FINAL_CHANGES: usize = 200;

/// The result of filling a graph.
enum BackfillResult {
    Done,
    /// Filling must start again.
    Outdated,
    /// Filling must start again, with fewer relations.
    TooLarge(RelationSet),
    /// The store cannot have a graph.
    Never,
}

impl Graphs {
    /// Fills the graph of one store that was requested from `state`, and frees removed graphs. Slow; stops when
    /// `goes_on` returns false. Returns false if there is nothing to do.
    pub fn fill_next(&self, state: &dyn StateStore, goes_on: &dyn Fn() -> bool) -> Result<bool, StoreError> {
        drop(self.take_removed());
        let Some(store) = self.next_wanted() else { return Ok(false) };
        self.fill_what_fits(state, store, None, goes_on)
    }

    /// Fills the graph of `store` with as many relations as fit. `replaces` is the size of the graph that was just removed
    /// for its unused ids, if any.
    fn fill_what_fits(
        &self,
        state: &dyn StateStore,
        store: StoreId,
        replaces: Option<usize>,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<bool, StoreError> {
        let mut scope = RelationSet::all();
        loop {
            match self.fill(state, store, scope, replaces, goes_on) {
                Ok(BackfillResult::Done | BackfillResult::Never) => return Ok(true),
                Ok(BackfillResult::TooLarge(less)) => scope = less,
                Ok(BackfillResult::Outdated) => {
                    self.want(store);
                    return Ok(goes_on());
                }
                Err(error) => {
                    self.want(store);
                    return Err(error);
                }
            }
        }
    }

    /// Requests the graph of `store` before any reader does.
    pub fn fill_soon(&self, store: StoreId) {
        if self.are_on() {
            self.want(store);
        }
    }

    fn fill(
        &self,
        state: &dyn StateStore,
        store: StoreId,
        scope: RelationSet,
        replaces: Option<usize>,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<BackfillResult, StoreError> {
        let begin = Instant::now();
        let epoch = self.lock().epoch;
        // Not beyond the revision of the other graphs: later changes are fed to this graph too, once it is added.
        let mut through = self.reached().revision();
        let view = state.view(store, through)?;
        let mut writer = GraphWriter::new(scope, self.reached().clone());
        let mut after = None;
        loop {
            let mut taken = Ok(());
            after = view.tuples().scan_some(&TupleFilter::default(), after.as_ref(), PAGE, &mut |row| {
                taken = writer.load(row.written_at, &row.tuple);
                if taken.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            if let Err(full) = taken {
                return Ok(never(store, full));
            }
            let own = writer.size().bytes;
            // A graph that was removed to make room keeps its own place, and has no further graph filled again.
            let fits = match replaces {
                Some(replaced) => own <= replaced || self.fits(own),
                None => self.fits(own) || self.fits_without_unused_ids(state, own, goes_on)?,
            };
            if !goes_on() {
                return Ok(BackfillResult::Outdated);
            }
            if !fits {
                return Ok(self.too_large(store, &writer));
            }
            if after.is_none() {
                break;
            }
        }
        writer.pack();
        loop {
            let next = self.reached().revision();
            let changes = match catch_up(state, store, through, next, &mut writer)? {
                CatchUp::Changes(changes) => changes,
                CatchUp::Full(full) => return Ok(never(store, full)),
            };
            through = next;
            if !goes_on() {
                return Ok(BackfillResult::Outdated);
            }
            if changes <= MAX_FINAL_CHANGES {
                break;
            }
        }
        let size = writer.size();
        let mut maintained = self.lock();
        if maintained.epoch != epoch {
            return Ok(BackfillResult::Outdated);
        }
        if !state.has_store(store)? {
            self.forget(store);
            return Ok(BackfillResult::Never);
        }
        if let CatchUp::Full(full) = catch_up(state, store, through, self.reached().revision(), &mut writer)? {
            return Ok(never(store, full));
        }
        let is_whole = writer.scope().is_all();
        self.add_graph(&mut maintained, store, writer);
        drop(maintained);
        let relationships = size.relationships;
        let bytes = size.bytes;
        let took = begin.elapsed();
        log_info!(%store, relationships, bytes, is_whole, ?took, "the graph in memory is filled");
        Ok(BackfillResult::Done)
    }

    /// One store gets at most three quarters of the budget, so that something is left for others.
    fn exceeds_share(&self, bytes: usize) -> bool {
        bytes > self.budget() / 4 * 3
    }

    /// Whether there is room for a graph of `bytes`, if necessary by removing idle ones. An eighth of the budget is left
    /// for growth.
    fn fits(&self, bytes: usize) -> bool {
        if self.exceeds_share(bytes) {
            return false;
        }
        while bytes + self.bytes() > self.budget() / 8 * 7 {
            if !self.make_room() {
                return false;
            }
            // Frees the memory before this graph takes it.
            drop(self.take_removed());
        }
        true
    }

    /// Fills graphs again that hold many ids of deleted objects, one at a time, until a graph of `bytes` fits. Otherwise
    /// the dead ids of busy stores would keep every other store out of memory.
    fn fits_without_unused_ids(
        &self,
        state: &dyn StateStore,
        bytes: usize,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<bool, StoreError> {
        if self.exceeds_share(bytes) {
            return Ok(false);
        }
        let mut after = None;
        while goes_on()
            && let Some(store) = self.next_to_count(after)
        {
            after = Some(store);
            let Some(replaced) = self.remove_if_wasteful(store) else { continue };
            log_info!(%store, "the graph in memory is filled again without the ids of deleted objects, to make room");
            drop(self.take_removed());
            self.fill_what_fits(state, store, Some(replaced), goes_on)?;
            if self.fits(bytes) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn too_large(&self, store: StoreId, writer: &GraphWriter) -> BackfillResult {
        match writer.scope_without_largest() {
            Some(less) => {
                log_info!(%store, "the graph in memory cannot hold all relations: see cache.graph");
                BackfillResult::TooLarge(less)
            }
            None => {
                log_info!(%store, "the graph in memory cannot hold any relation: see cache.graph");
                // Other graphs have the room, and may become idle. A long scan is not worth repeating.
                if writer.size().bytes <= self.budget() / 8 {
                    self.retry_later(store);
                }
                BackfillResult::Never
            }
        }
    }
}

fn never(store: StoreId, full: GraphFull) -> BackfillResult {
    log_warn!(%store, %full, "checks read the database");
    BackfillResult::Never
}

enum CatchUp {
    Changes(usize),
    Full(GraphFull),
}

/// Feeds the changelog's changes in `(after, through]` to the graph.
fn catch_up(
    state: &dyn StateStore,
    store: StoreId,
    after: Revision,
    through: Revision,
    writer: &mut GraphWriter,
) -> Result<CatchUp, StoreError> {
    let mut changes = 0;
    let mut taken = Ok(());
    state.changes(store, after, through, &mut |at, record| {
        changes += record.updates.len();
        taken = writer.update_all(at, &record.updates);
        if taken.is_err() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(taken.map_or_else(CatchUp::Full, |()| CatchUp::Changes(changes)))
}
