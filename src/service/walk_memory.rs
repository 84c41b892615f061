//! Limits the memory of all lookups together. The walk of a lookup remembers each object that it has seen, until the lookup ends.
//!
//! A walk grows only if its client could then claim the walk's size again, so large walks pause first and leave room for small ones.
//! Paused lookups free nothing, and could wait for each other for ever. Therefore two at a time run to their end outside the limit.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::engine::{ResourceLookup, SubjectLookup};
use quorate_runtime::config::MemorySize;
use quorate_runtime::sharing::{Claim, Client, FairLimit};

/// The limit, and that limit on the smallest node.
const BUDGET: MemorySize = MemorySize::Percent(15);
const MIN_BUDGET_BYTES: usize = 32 << 20;
/// The memory of a seen object, with its place in an answer that is one message.
const OBJECT_BYTES: usize = 160;
/// A smaller walk never pauses: its client may be waiting for it before it reads on from a large one.
const FREE_OBJECTS: usize = if cfg!(test) { 3 } else { 1_000 };
/// The most objects that one batch adds to a walk.
const MAX_GROWTH: usize = 20 * FREE_OBJECTS;
/// How often a paused lookup checks for room.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) trait Walk: Send + 'static {
    fn objects(&self) -> usize;
}

impl Walk for ResourceLookup {
    fn objects(&self) -> usize {
        self.seen_objects()
    }
}

impl Walk for SubjectLookup {
    fn objects(&self) -> usize {
        self.seen_objects()
    }
}

/// A clone is the same limit.
#[derive(Debug, Clone)]
pub(crate) struct WalkMemory {
    limit: FairLimit,
    /// The clients whose lookups run outside the limit. A store gets only one slot, since its client may stop reading.
    overdrafts: Arc<Mutex<[Weak<Client>; 2]>>,
}

/// The memory of one lookup, released on drop.
pub(crate) struct WalkClaim<'a> {
    memory: &'a WalkMemory,
    claim: Claim,
    overdraft: Option<Arc<Client>>,
}

impl Default for WalkMemory {
    fn default() -> Self {
        Self { limit: FairLimit::new(BUDGET.bytes().max(MIN_BUDGET_BYTES)), overdrafts: Arc::default() }
    }
}

impl WalkMemory {
    pub(crate) fn claim_for(&self, client: Client) -> WalkClaim<'_> {
        WalkClaim { memory: self, claim: self.limit.claim_for(client), overdraft: None }
    }

    fn try_overdraft(&self, client: &Client) -> Option<Arc<Client>> {
        let (mut slots, holder) = (self.overdrafts.lock(), Arc::new(client.clone()));
        let has_slot = slots.iter().filter_map(Weak::upgrade).any(|other| other.store == client.store);
        *slots.iter_mut().find(|slot| !has_slot && slot.strong_count() == 0)? = Arc::downgrade(&holder);
        Some(holder)
    }
}

impl WalkClaim<'_> {
    /// Waits until a walk of `objects` may grow, and returns the number of objects that its next batch may reach. The growth is
    /// claimed before the batch runs: otherwise, all lookups that begin together would find room.
    pub(crate) async fn await_room(&mut self, objects: usize) -> usize {
        let growth = objects.clamp(FREE_OBJECTS, MAX_GROWTH);
        let bytes = (objects + growth) * OBJECT_BYTES;
        let Self { memory, claim, overdraft } = self;
        if objects >= FREE_OBJECTS && overdraft.is_none() {
            claim.resize(objects * OBJECT_BYTES);
            while !(memory.limit.admits(claim.client(), bytes) && claim.try_grow(growth * OBJECT_BYTES)) {
                *overdraft = memory.try_overdraft(claim.client());
                if overdraft.is_some() {
                    break;
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        claim.resize(if overdraft.is_some() { 0 } else { bytes });
        objects + growth
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_walks_stay_near_the_limit_and_all_end_and_delay_no_other_client() {
        const WALKS: usize = 20;
        const OBJECTS: usize = 150;
        let memory = WalkMemory { limit: FairLimit::new(100 * OBJECT_BYTES), overdrafts: Arc::default() };
        let seen = std::cell::Cell::new(0);
        let walks = (0..WALKS).map(async |_| {
            let mut walk = memory.claim_for(Client::new("noisy", "app"));
            let mut objects = 0;
            while objects < OBJECTS {
                let allowed = walk.await_room(objects).await.min(OBJECTS);
                // All walks get here before the first batch ends, and each batch takes all that it may.
                seen.set(seen.get() + allowed - objects);
                objects = allowed;
                assert!(seen.get() <= 100 + OBJECTS, "{seen:?}");
                assert!(memory.claim_for(Client::new("quiet", "app")).await_room(10).now_or_never().is_some());
                assert!(memory.claim_for(Client::new("noisy", "app")).await_room(0).now_or_never().is_some());
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            seen.set(seen.get() - objects);
        });
        tokio::time::timeout(Duration::from_secs(60), join_all(walks)).await.expect("none waits for ever");
        assert_eq!(memory.limit.held(), 0);
    }

    /// A walk that has grown as far as it may, and whose client does not read on.
    fn stalled<'a>(memory: &'a WalkMemory, store: &str) -> WalkClaim<'a> {
        let (mut walk, mut objects) = (memory.claim_for(Client::new(store, "app")), 0);
        while let Some(allowed) = walk.await_room(objects).now_or_never().filter(|_| objects < 20_000) {
            objects = allowed;
        }
        walk
    }

    #[tokio::test]
    async fn stalled_walks_leave_room_for_a_page_and_another_store_and_share_one_reserve() {
        const LIMIT: usize = 10_000 * OBJECT_BYTES;
        let memory = WalkMemory { limit: FairLimit::new(LIMIT), overdrafts: Arc::default() };
        let _own = ["busy"; 3].map(|store| stalled(&memory, store));
        assert!(memory.claim_for(Client::new("busy", "app")).await_room(500).now_or_never().is_some());
        for _ in 0..2 {
            assert!(memory.claim_for(Client::new("quiet", "app")).await_room(50_000).now_or_never().is_some());
        }
        let _others: Vec<_> = (0..100).map(|number| stalled(&memory, &format!("store{number}"))).collect();
        assert!(memory.limit.held() <= 2 * LIMIT + 100 * FREE_OBJECTS * OBJECT_BYTES);
    }
}
