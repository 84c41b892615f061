//! Manages the in-memory graphs (indexes of relationships) of all stores: how readers find a graph, and how commits
//! keep it up to date.
//!
//! Readers use a persistent map, without a lock. The state machine and the filling thread (which loads graphs) share
//! a lock, which the latter holds for moments. The filling thread also drops removed graphs: freeing millions of
//! relationships takes a while.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use quorate_core::graph::{Graph, GraphRevision, GraphView, GraphWriter, UsedIds};
use quorate_core::model::{Revision, StoreId};
use quorate_core::mutant::Mutant;
use quorate_runtime::{log_info, log_warn};
use rpds::HashTrieMapSync;

use super::view::GraphedView;
use crate::store::{CommitObserver, CommittedChange, ReadView, StateStore, StoreChange};

/// A graph that nobody has requested for this long may be removed to make room for another store's.
const IDLE: Duration = Duration::from_secs(60);
/// A store whose graph found no room asks again after this long.
const RETRY_AFTER: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 600 });
/// The most superseded states of all graphs together, and the most changes since those states. Superseded states serve
/// reads that a write has overtaken. Each change keeps a few kilobytes alive, which the budget does not count.
pub(super) const MAX_OLD_STATES: usize = 256;
const MAX_OLD_CHANGES: usize = 2_000;
/// When the graphs outgrow the budget, one with at least this many ids of deleted objects is filled again first.
const MIN_UNUSED_IDS: usize = 1_000;
/// Counting a graph's unused ids visits all its relationships. So that is due only after one change for this many.
const RELATIONSHIPS_PER_CHANGE: usize = 32;
/// A graph is filled again to make room for another if unused ids take one in this many of its bytes.
const BYTES_PER_UNUSED_BYTE: usize = 8;

/// The graph of a store, for readers.
struct StoreGraph {
    /// `None` until it is filled.
    graph: Option<Arc<Graph>>,
    /// Time of the last request, in seconds since `Graphs::begin`.
    asked_at: AtomicU64,
    /// The time from which a reader requests the graph again.
    retry_at: AtomicU64,
}

/// A graph that is kept up to date.
struct MaintainedGraph {
    writer: GraphWriter,
    /// Its memory use when last counted.
    bytes: usize,
    /// The changes since it was filled, or since its unused ids were counted.
    uncounted_changes: usize,
}

/// All graphs that are kept up to date.
#[derive(Default)]
pub(super) struct MaintainedGraphs {
    stores: HashMap<StoreId, MaintainedGraph>,
    /// Number of resets of all graphs. A graph whose filling began before a reset is discarded.
    pub(super) epoch: u64,
    /// Removed graphs, to be dropped where nobody waits.
    gone: Vec<GraphWriter>,
    /// Memory use of all `stores`.
    bytes: usize,
    /// The commits that have superseded a state, oldest first, each with its number of changes.
    superseding: VecDeque<(StoreId, Revision, usize)>,
    old_changes: usize,
    /// The last second in which a search found no idle graph.
    none_idle_at: Option<u64>,
    /// The stores whose graphs are due for a count of their unused ids.
    to_count: BTreeSet<StoreId>,
}

impl MaintainedGraphs {
    /// Notes that `changes` at `applied` have superseded a state of `store`, and frees the oldest states beyond the limits.
    fn limit_old_states(&mut self, store: StoreId, applied: Revision, changes: usize) {
        self.superseding.push_back((store, applied, changes));
        self.old_changes += changes;
        while (self.superseding.len() > MAX_OLD_STATES || self.old_changes > MAX_OLD_CHANGES)
            && let Some((store, at, changes)) = self.superseding.pop_front()
        {
            self.old_changes -= changes;
            if let Some(kept) = self.stores.get(&store) {
                kept.writer.forget_before(at);
            }
        }
    }

    /// The store whose graph has the most ids of deleted objects. A relationship uses at most two ids.
    fn most_wasteful(&self) -> Option<StoreId> {
        let sizes = self.stores.iter().map(|(store, kept)| (kept.writer.size(), *store));
        let (unused, store) =
            sizes.map(|(size, store)| (size.ids.saturating_sub(2 * size.relationships), store)).max()?;
        (unused >= MIN_UNUSED_IDS).then_some(store)
    }
}

/// The stores whose graphs wait to be filled, each once.
#[derive(Default)]
struct FillQueue {
    order: VecDeque<StoreId>,
    stores: HashSet<StoreId>,
}

pub struct Graphs {
    budget: usize,
    begin: Instant,
    reached: GraphRevision,
    store_graphs: ArcSwap<HashTrieMapSync<StoreId, Arc<StoreGraph>>>,
    maintained: Mutex<MaintainedGraphs>,
    wanted: Mutex<FillQueue>,
    /// Called when there is something to fill or to drop.
    wake: Box<dyn Fn() + Send + Sync>,
}

impl Graphs {
    /// Starts without graphs, which will take at most `budget` bytes in total and follow the commits of `state`; 0 turns
    /// them off. Nobody may write to `state` during this call. `wake` is called whenever there is something to do for
    /// [`Graphs::fill_next`].
    pub fn follow(state: &dyn StateStore, budget: usize, wake: Box<dyn Fn() + Send + Sync>) -> Arc<Self> {
        let reached = GraphRevision::default();
        reached.advance(state.applied());
        let store_graphs = ArcSwap::default();
        let maintained = Mutex::default();
        let wanted = Mutex::default();
        let graphs = Arc::new(Self { budget, begin: Instant::now(), reached, store_graphs, maintained, wanted, wake });
        if graphs.are_on() {
            state.observe(Arc::clone(&graphs) as _);
        }
        graphs
    }

    /// The state that `stored` shows of `store`, from the graph in memory as far as that holds the data.
    pub fn view_over(&self, store: StoreId, stored: Arc<dyn ReadView>) -> Arc<dyn ReadView> {
        match self.view(store, stored.revision()) {
            Some(graph) => Arc::new(GraphedView { graph, stored }),
            None => stored,
        }
    }

    pub(super) fn are_on(&self) -> bool {
        self.budget > 0
    }

    pub(super) fn budget(&self) -> usize {
        self.budget
    }

    fn now(&self) -> u64 {
        self.begin.elapsed().as_secs()
    }

    pub(super) fn reached(&self) -> &GraphRevision {
        &self.reached
    }

    /// The graph of `store` at `revision`, if there is one. Requests it if nobody did before.
    pub(super) fn view(&self, store: StoreId, revision: Revision) -> Option<GraphView> {
        if !self.are_on() {
            return None;
        }
        let store_graphs = self.store_graphs.load();
        let Some(store_graph) = store_graphs.get(&store) else {
            self.want(store);
            return None;
        };
        let now = self.now();
        // Written once a second, so that readers do not contend for the cache line.
        if store_graph.asked_at.load(Ordering::Relaxed) != now {
            store_graph.asked_at.store(now, Ordering::Relaxed);
        }
        if store_graph.retry_at.load(Ordering::Relaxed) <= now {
            self.want(store);
        }
        store_graph.graph.as_ref()?.view(revision).ok()
    }

    pub(super) fn retry_later(&self, store: StoreId) {
        if let Some(store_graph) = self.store_graphs.load().get(&store) {
            store_graph.retry_at.store(self.now() + RETRY_AFTER.as_secs(), Ordering::Relaxed);
        }
    }

    /// Requests that the graph of `store` is filled.
    pub(super) fn want(&self, store: StoreId) {
        let mut wanted = self.wanted.lock();
        if wanted.stores.insert(store) {
            wanted.order.push_back(store);
            self.publish(store, None);
        }
        drop(wanted);
        (self.wake)();
    }

    pub(super) fn next_wanted(&self) -> Option<StoreId> {
        let mut wanted = self.wanted.lock();
        let store = wanted.order.pop_front()?;
        wanted.stores.take(&store)
    }

    /// Lets readers find the graph; `None` is a graph that is yet to be filled.
    fn publish(&self, store: StoreId, graph: Option<Arc<Graph>>) {
        let entry = Arc::new(StoreGraph { graph, asked_at: AtomicU64::new(self.now()), retry_at: u64::MAX.into() });
        self.store_graphs.rcu(|graphs| graphs.insert(store, Arc::clone(&entry)));
    }

    fn withdraw(&self, store: StoreId) {
        self.store_graphs.rcu(|graphs| graphs.remove(&store));
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, MaintainedGraphs> {
        self.maintained.lock()
    }

    /// Adds a graph that holds everything up to [`Graphs::reached`].
    pub(super) fn add_graph(&self, maintained: &mut MaintainedGraphs, store: StoreId, mut writer: GraphWriter) {
        writer.publish(self.reached.revision());
        let graph = writer.graph();
        let bytes = writer.size().bytes;
        self.drop_graph(maintained, store);
        maintained.stores.insert(store, MaintainedGraph { writer, bytes, uncounted_changes: 0 });
        maintained.bytes += bytes;
        self.publish(store, Some(graph));
    }

    fn drop_graph(&self, maintained: &mut MaintainedGraphs, store: StoreId) {
        if let Some(MaintainedGraph { writer, bytes, .. }) = maintained.stores.remove(&store) {
            maintained.to_count.remove(&store);
            writer.end();
            maintained.bytes = maintained.bytes.saturating_sub(bytes);
            maintained.gone.push(writer);
        }
    }

    /// Takes the removed graphs, to be dropped.
    pub(super) fn take_removed(&self) -> Vec<GraphWriter> {
        std::mem::take(&mut self.maintained.lock().gone)
    }

    /// Removes a graph that nobody has requested for `IDLE`, if there is one.
    pub(super) fn make_room(&self) -> bool {
        let mut maintained = self.maintained.lock();
        let store_graphs = self.store_graphs.load();
        let now = self.now();
        if maintained.none_idle_at == Some(now) {
            return false;
        }
        let is_idle = |store: &StoreId| {
            let asked_at =
                store_graphs.get(store).map_or(0, |store_graph| store_graph.asked_at.load(Ordering::Relaxed));
            asked_at + IDLE.as_secs() < now
        };
        let idle = maintained.stores.keys().copied().find(is_idle);
        if let Some(idle) = idle {
            self.drop_graph(&mut maintained, idle);
            self.withdraw(idle);
        }
        maintained.none_idle_at = idle.is_none().then_some(now);
        idle.is_some()
    }

    /// The next store, in the order of ids, whose graph is due for [`Graphs::remove_if_wasteful`].
    pub(super) fn next_to_count(&self, after: Option<StoreId>) -> Option<StoreId> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.maintained.lock().to_count.range((from, Bound::Unbounded)).next().copied()
    }

    /// Removes the graph of `store` if the ids of deleted objects take much of it, and returns the bytes that it took. The
    /// caller must fill it again. Slow, but counts without the lock.
    pub(super) fn remove_if_wasteful(&self, store: StoreId) -> Option<usize> {
        let view = {
            let mut maintained = self.maintained.lock();
            maintained.to_count.remove(&store);
            let kept = maintained.stores.get_mut(&store)?;
            kept.uncounted_changes = 0;
            kept.writer.graph().view(self.reached.revision()).ok()?
        };
        let unused = UsedIds::of(&view).unused_bytes();
        let mut maintained = self.maintained.lock();
        let bytes = maintained.stores.get(&store)?.bytes;
        if unused < bytes / BYTES_PER_UNUSED_BYTE {
            return None;
        }
        self.drop_graph(&mut maintained, store);
        self.publish(store, None);
        Some(bytes)
    }

    /// The bytes that all graphs take.
    pub(super) fn bytes(&self) -> usize {
        self.maintained.lock().bytes
    }

    /// The bytes that all graphs take, and the number of relationships in them.
    pub fn size(&self) -> [usize; 2] {
        let maintained = self.maintained.lock();
        [maintained.bytes, maintained.stores.values().map(|kept| kept.writer.size().relationships).sum()]
    }

    /// Removes what readers find of a store that no longer exists.
    pub(super) fn forget(&self, store: StoreId) {
        self.withdraw(store);
    }
}

impl CommitObserver for Graphs {
    fn committed(&self, changes: Vec<CommittedChange>, applied: Revision) {
        let mut maintained = self.maintained.lock();
        let mut changed: Vec<StoreId> = Vec::new();
        for CommittedChange { store, at, change } in changes {
            let Some(MaintainedGraph { writer, .. }) = maintained.stores.get_mut(&store) else { continue };
            if Mutant::GraphMissesEntry.is_on() && at.index().is_multiple_of(32) {
                continue;
            }
            let taken = match &change {
                StoreChange::Logged => continue,
                StoreChange::Put(tuple) => writer.put(at, tuple),
                StoreChange::Updates(updates) => writer.update_all(at, updates),
                StoreChange::Delete(key) => {
                    writer.delete(at, key);
                    Ok(())
                }
                StoreChange::DeleteAll(keys) => {
                    writer.delete_all(at, keys.as_slice());
                    Ok(())
                }
                StoreChange::DeleteStore => {
                    self.drop_graph(&mut maintained, store);
                    self.withdraw(store);
                    // Wakes the filling thread, which drops the graph.
                    (self.wake)();
                    continue;
                }
            };
            if let Err(full) = taken {
                log_warn!(%store, %full, "the graph in memory is filled again");
                self.drop_graph(&mut maintained, store);
                self.want(store);
            } else if changed.last() != Some(&store) {
                changed.push(store);
            }
        }
        for store in changed {
            let MaintainedGraphs { stores, bytes, to_count, .. } = &mut *maintained;
            let Some(kept) = stores.get_mut(&store) else { continue };
            let changes = kept.writer.unpublished_changes();
            kept.writer.publish(applied);
            let size = kept.writer.size();
            kept.uncounted_changes += changes;
            if kept.uncounted_changes > size.relationships / RELATIONSHIPS_PER_CHANGE {
                to_count.insert(store);
            }
            let before = std::mem::replace(&mut kept.bytes, size.bytes);
            *bytes = (*bytes + kept.bytes).saturating_sub(before);
            maintained.limit_old_states(store, applied, changes);
            while maintained.bytes > self.budget && maintained.stores.contains_key(&store) {
                let store = maintained.most_wasteful().unwrap_or(store);
                // A refilled graph has no names of deleted objects, and holds only the relations that fit into the budget.
                log_info!(%store, "the graph in memory has exceeded its budget, and is filled again");
                self.drop_graph(&mut maintained, store);
                self.want(store);
            }
        }
        self.reached.advance(applied);
    }

    /// Removes all graphs.
    fn replaced(&self, applied: Revision) {
        let mut maintained = self.maintained.lock();
        maintained.epoch += 1;
        let stores: Vec<StoreId> = maintained.stores.keys().copied().collect();
        for store in stores {
            self.drop_graph(&mut maintained, store);
        }
        // Both under one lock, as in `want`: a store in `store_graphs` that is not in `wanted` would never be filled.
        let mut wanted = self.wanted.lock();
        *wanted = FillQueue::default();
        self.store_graphs.store(Arc::default());
        drop(wanted);
        self.reached.advance(applied);
        drop(maintained);
        (self.wake)();
    }
}
