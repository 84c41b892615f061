//! Limits the memory of all lookups together. The walk of a lookup remembers each object that it has seen.
//!
//! A walk can be repeated, as each page of a list does. So memory that is short costs CPU time, and ends no lookup: while others
//! need the memory, a lookup that has waited for longer than it has worked *forgets* its walk, whether it waits for its reader or for
//! more memory. Lookups get memory in the order of their age, small ones first.
//!
//! Invariants: no lookups wait for each other for ever, since each of them soon holds nothing. A lookup's repeated walks take no
//! longer than the lookup has waited. At most two lookups grow beyond the limit, and one more from the reserve.

mod paused;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use paused::PausedWalks;
use quorate_core::engine::{Plan, ResourceLookup, SubjectLookup};
use quorate_runtime::config::MemorySize;
use quorate_runtime::sharing::{Claim, Client, FairLimit};
use quorate_runtime::telemetry::METRICS;
use tokio::time::{Instant, sleep_until, timeout};

use crate::cursor::Cursor;

/// The limit, and that limit on the smallest node.
const BUDGET: MemorySize = MemorySize::Percent(15);
const MIN_BUDGET_BYTES: usize = 32 << 20;
/// The label of the lookups that wait.
const BUDGET_NAME: &str = "lookups";
/// The memory that is claimed for an object before a batch has seen it.
const OBJECT_BYTES: usize = 100;
/// A smaller walk never waits for memory.
pub(crate) const FREE_OBJECTS: usize = if cfg!(test) { 3 } else { 1_000 };
/// The most objects that one batch adds to a walk.
const MAX_GROWTH: usize = 20 * FREE_OBJECTS;

pub(crate) trait Walk: Send + 'static {
    fn objects(&self) -> usize;
    fn bytes(&self) -> usize;
    /// Whether repeating the walk would take long.
    fn is_long(&self) -> bool {
        self.objects() >= FREE_OBJECTS
    }
    /// Frees the memory; later batches repeat the walk.
    fn forget(&mut self, plan: &Plan);
    /// Takes over the walk of an earlier page.
    fn continuing(self, previous: Self) -> Self;
}

impl Walk for ResourceLookup {
    /// A walk through all objects of a type remembers none of them.
    fn is_long(&self) -> bool {
        self.seen_objects() as u64 + self.position() >= FREE_OBJECTS as u64
    }

    fn objects(&self) -> usize {
        self.seen_objects()
    }

    fn bytes(&self) -> usize {
        self.memory_bytes()
    }

    fn forget(&mut self, plan: &Plan) {
        Self::forget(self, plan);
    }

    fn continuing(self, previous: Self) -> Self {
        Self::continuing(self, previous)
    }
}

impl Walk for SubjectLookup {
    fn objects(&self) -> usize {
        self.seen_objects()
    }

    fn bytes(&self) -> usize {
        self.memory_bytes()
    }

    fn forget(&mut self, plan: &Plan) {
        Self::forget(self, plan);
    }

    fn continuing(self, previous: Self) -> Self {
        Self::continuing(self, previous)
    }
}

/// A clone is the same limit.
#[derive(Debug, Clone)]
pub(crate) struct WalkMemory {
    limit: FairLimit,
    bytes: usize,
    paused: Arc<PausedWalks>,
}

/// The memory of one lookup, released on drop.
pub(crate) struct WalkClaim<'a> {
    memory: &'a WalkMemory,
    plan: &'a Plan,
    claim: Claim,
    /// What a forgotten walk claims at once, so that it need not wait again before it has caught up. Otherwise 0.
    least_bytes: usize,
    /// How much longer the lookup has worked on its walk than it has waited.
    credit: Duration,
}

impl Default for WalkMemory {
    fn default() -> Self {
        Self::new(BUDGET.bytes().max(MIN_BUDGET_BYTES))
    }
}

impl WalkMemory {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { limit: FairLimit::new(bytes).with_gauge(BUDGET_NAME, 1), bytes, paused: Arc::default() }
    }

    /// Keeps the walk of a long list for the page after `cursor`, unless a lookup is waiting for memory.
    pub(crate) fn pause(&self, client: &Client, cursor: Cursor, walk: impl Walk) {
        if walk.is_long() && self.limit.lacking() == 0 && walk.bytes() <= self.bytes / 2 {
            let claim = self.limit.force_claim(client.clone(), walk.bytes());
            self.paused.keep(cursor, Box::new(walk), claim, self.bytes / 2);
        }
    }

    /// The kept walk that is nearest before `cursor`.
    pub(crate) fn resume<W: Walk>(&self, cursor: &Cursor) -> Option<W> {
        self.paused.take(cursor)?.downcast().ok().map(|walk| *walk)
    }

    pub(crate) fn claim_for<'a>(&'a self, client: Client, plan: &'a Plan) -> WalkClaim<'a> {
        WalkClaim { memory: self, plan, claim: self.limit.claim_for(client), least_bytes: 0, credit: Duration::ZERO }
    }
}

impl WalkClaim<'_> {
    /// Notes a batch that took `cpu`, and charges what `walk` holds after it.
    pub(crate) fn worked(&mut self, walk: &impl Walk, cpu: Duration) {
        self.credit += cpu;
        self.claim.resize(walk.bytes().max(self.least_bytes));
    }

    /// Waits for `reader`. Meanwhile, `walk` may be forgotten.
    pub(crate) async fn await_reader<R>(&mut self, walk: &mut impl Walk, reader: impl Future<Output = R>) -> R {
        if walk.objects() < FREE_OBJECTS && self.least_bytes == 0 {
            return reader.await;
        }
        let (mut reader, credit_ends) = (pin!(reader), Instant::now() + self.credit);
        let memory = self.memory;
        let limit = &memory.limit;
        let needed_elsewhere = async {
            limit.contended().await;
            sleep_until(credit_ends).await;
            limit.contended().await;
        };
        tokio::select! {
            biased;
            read = &mut reader => {
                self.credit = credit_ends.saturating_duration_since(Instant::now());
                return read;
            }
            () = needed_elsewhere => {}
        }
        let bytes = walk.bytes();
        self.forget(walk, bytes.max(1));
        // With a new claim, the lookup is the youngest: those that have waited meanwhile come first.
        self.claim = limit.claim_for(self.claim.client().clone());
        reader.await
    }

    /// Waits until `walk` may grow, and returns the number of objects that its next batch may reach. The growth is claimed before
    /// the batch runs: otherwise, all lookups that begin together would find room.
    pub(crate) async fn await_room(&mut self, walk: &mut impl Walk) -> usize {
        let growth = |objects: usize| objects.clamp(FREE_OBJECTS, MAX_GROWTH);
        let mut needed = self.least_bytes.max(walk.bytes() + growth(walk.objects()) * OBJECT_BYTES);
        if walk.objects() >= FREE_OBJECTS {
            let began = Instant::now();
            if timeout(self.credit, self.grow_to(needed)).await.is_ok() {
                self.credit = self.credit.saturating_sub(began.elapsed());
            } else {
                // With twice as much each time, a walk is repeated only a few times.
                needed *= 2;
                self.forget(walk, needed);
            }
        }
        let is_forgotten = self.least_bytes > 0 && self.claim.amount() == 0;
        if is_forgotten {
            self.grow_to(needed).await;
        }
        self.claim.resize(needed);
        walk.objects() + growth(walk.objects())
    }

    /// A walk that has half of the limit grows freely, or the largest lookups could never end.
    async fn grow_to(&mut self, bytes: usize) {
        let lacking = bytes.min(self.memory.bytes / 2).saturating_sub(self.claim.amount());
        let WalkMemory { limit, bytes, paused } = self.memory;
        while limit.held() + lacking > *bytes && paused.drop_oldest() {}
        self.claim.grow(lacking, BUDGET_NAME).await;
    }

    fn forget(&mut self, walk: &mut impl Walk, least_bytes: usize) {
        METRICS.lookups_restarted.inc();
        walk.forget(self.plan);
        self.claim.resize(0);
        (self.least_bytes, self.credit) = (self.least_bytes.max(least_bytes), Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const LIMIT: usize = 400;
    const BATCH_TIME: Duration = Duration::from_millis(1);
    const MINUTE: Duration = Duration::from_secs(60);

    /// Adds its objects to `all`.
    struct CountedWalk {
        objects: usize,
        all: Arc<AtomicUsize>,
    }

    impl Walk for CountedWalk {
        fn objects(&self) -> usize {
            self.objects
        }

        fn bytes(&self) -> usize {
            self.objects * OBJECT_BYTES
        }

        fn forget(&mut self, _: &Plan) {
            self.all.fetch_sub(std::mem::take(&mut self.objects), Ordering::Relaxed);
        }

        fn continuing(self, previous: Self) -> Self {
            previous
        }
    }

    struct Node {
        memory: WalkMemory,
        plan: Plan,
        objects: Arc<AtomicUsize>,
        most_objects: AtomicUsize,
    }

    impl Node {
        fn new() -> Self {
            let (memory, plan) = (WalkMemory::new(LIMIT * OBJECT_BYTES), Plan::new(Arc::default()));
            Self { memory, plan, objects: Arc::default(), most_objects: AtomicUsize::default() }
        }

        /// A lookup that must see `objects` for each of its `pages`, whose reader pauses after each. Returns its batches.
        async fn look_up(&self, store: &str, objects: usize, pages: usize, pause: Duration) -> usize {
            let mut claim = self.memory.claim_for(Client::new(store, "app"), &self.plan);
            let (mut walk, mut batches) = (CountedWalk { objects: 0, all: Arc::clone(&self.objects) }, 0);
            for _ in 0..pages {
                while walk.objects < objects {
                    let allowed = claim.await_room(&mut walk).await.min(objects);
                    let more = allowed - walk.objects;
                    self.most_objects
                        .fetch_max(self.objects.fetch_add(more, Ordering::Relaxed) + more, Ordering::Relaxed);
                    (walk.objects, batches) = (allowed, batches + 1);
                    sleep(BATCH_TIME).await;
                    claim.worked(&walk, BATCH_TIME);
                }
                claim.await_reader(&mut walk, sleep(pause)).await;
            }
            walk.forget(&self.plan);
            batches
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lookups_of_any_size_all_end_and_stay_near_the_limit() {
        const LOOKUPS: usize = 20;
        for objects in [100, 3 * LIMIT] {
            let node = Node::new();
            let lookups = (0..LOOKUPS).map(|_| node.look_up("acme", objects, 5, Duration::from_secs(1)));
            timeout(MINUTE, join_all(lookups)).await.expect("none waits for ever");
            let most = node.most_objects.load(Ordering::Relaxed);
            assert!(most <= LIMIT.max(2 * objects) + LOOKUPS * 2 * FREE_OBJECTS, "{most} with walks of {objects}");
            assert_eq!(node.memory.limit.held(), 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unread_lookups_delay_no_page_of_their_own_key_or_of_another_store() {
        let node = Node::new();
        let unread = ["acme", "acme", "acme", "other", "third"].map(|store| node.look_up(store, LIMIT, 1, 60 * MINUTE));
        let pages = async {
            sleep(MINUTE).await;
            for store in ["acme", "quiet"] {
                timeout(Duration::from_secs(1), node.look_up(store, LIMIT, 1, Duration::ZERO)).await.expect(store);
            }
        };
        tokio::select! {
            _ = join_all(unread) => panic!("nobody reads these"),
            () = pages => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_walk_is_charged_and_yields_to_a_running_lookup() {
        let (node, client) = (Node::new(), Client::new("acme", "app"));
        let cursor = |list: &str| Cursor::of_test_list(list, 1);
        let pause = |list: &str| {
            node.memory.pause(&client, cursor(list), CountedWalk { objects: LIMIT / 4, all: Arc::default() });
        };
        let is_kept = |list: &str| node.memory.resume::<CountedWalk>(&cursor(list)).is_some();
        ["oldest", "second", "third"].into_iter().for_each(pause);
        assert_eq!(node.memory.limit.held(), LIMIT / 2 * OBJECT_BYTES);
        assert_eq!(["oldest", "second", "second"].map(is_kept), [false, true, false]);
        pause("fourth");
        let lookups = ["acme", "other"].map(|store| node.look_up(store, LIMIT / 2, 1, Duration::ZERO));
        timeout(Duration::from_secs(1), join_all(lookups)).await.expect("none waits");
        assert!(!is_kept("third"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_takes_the_walk_that_is_nearest_before_its_cursor() {
        let (node, client) = (Node::new(), Client::new("acme", "app"));
        for count in [4, 6, 5, 8] {
            let walk = CountedWalk { objects: count, all: Arc::default() };
            node.memory.pause(&client, Cursor::of_test_list("list", count as u64), walk);
        }
        let cursor = Cursor::of_test_list("list", 7);
        let taken = [(); 4].map(|()| node.memory.resume::<CountedWalk>(&cursor).map(|walk| walk.objects));
        assert_eq!(taken, [Some(6), Some(5), Some(4), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_keeps_its_walk_while_nobody_needs_the_memory() {
        let node = Node::new();
        assert_eq!(node.look_up("acme", LIMIT, 10, MINUTE).await, node.look_up("acme", LIMIT, 1, MINUTE).await);
    }
}
