//! A limit that all clients share, such as that of open requests, and that no client can take from the others.
//!
//! While there is room, anybody gets it, so a lone client gets all. Once the limit is reached, a client that has less than its
//! share still gets more, from a reserve. The limit is divided equally among the stores that hold any of it, and a store's part
//! among its keys. With a limit of 100, for example, a store that holds all 100 is refused, and another store gets up to 20.
//!
//! Invariants, which the tests check on random histories:
//!
//! 1. A claim that fits into the limit is granted. So is a change that keeps all changes within a quarter of the limit.
//! 2. Any other claim is borrowed from the reserve. It leaves its client within its share, and a lone client gets none.
//! 3. What a key and its store have borrowed, plus the claim, is at most half of what is left of the reserve. So a store with one
//!    key gets a fifth of the reserve in small claims: 20 + 20 = (100 - 20) / 2.
//! 4. A store that holds nothing gets one unit, as long as any of the reserve is left.
//! 5. The reserve is as large as the limit. So granted claims never exceed 2¼ times the limit.
//! 6. The state has an entry only for each client with a claim.
//!
//! A claim can also wait ([`Claim::grow`]). Room then goes to the oldest waiter, first among the small claims and then among the
//! others. No claim that does not wait overtakes a waiter of its own client.
//! Invariant 1 holds for reads only while nobody waits. The reserve serves clients below their share at any time.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use ecow::EcoString;
use foldhash::HashMap;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use quorate_io::gauge_value;
use tokio::sync::{Notify, oneshot};

use super::Client;
use crate::telemetry::{BudgetLabels, METRICS};

/// A claim is small if this many of its size fit into the limit.
const SMALL_CLAIMS: usize = 32;
/// Puts the tickets of all other claims behind those of small ones.
const LARGE_TICKETS: u64 = 1 << 63;

/// A clone is the same limit.
#[derive(Debug, Clone)]
pub struct FairLimit(Arc<Mutex<Ledger>>);

#[derive(Debug, Default)]
struct Ledger {
    limit: usize,
    /// Reads and changes together. A read's share is measured by these.
    all: Holdings,
    /// A change's share is measured by these alone, so that reads do not use it up.
    changes: Holdings,
    /// The waiters of each client, by their tickets. No client's queue is empty.
    waiting: HashMap<Client, BTreeMap<u64, Waiter>>,
    /// What all waiters ask for.
    awaited: usize,
    last_ticket: u64,
    began_waiting: Arc<Notify>,
    /// For a limit of memory: the gauge of held bytes, and the bytes in one unit.
    gauge: Option<(Gauge, usize)>,
}

#[derive(Debug)]
struct Waiter {
    amount: usize,
    granted: oneshot::Sender<Holding>,
}

#[derive(Debug, Default)]
struct Holdings {
    total: Holding,
    stores: HashMap<EcoString, StoreHolding>,
    keys: HashMap<(EcoString, EcoString), Holding>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Holding {
    held: usize,
    /// The part of `held` that is from the reserve.
    borrowed: usize,
}

#[derive(Debug, Default, Clone, Copy)]
struct StoreHolding {
    keys: usize,
    borrowed: usize,
}

impl Holding {
    fn add(&mut self, more: Self) {
        self.held += more.held;
        self.borrowed += more.borrowed;
    }

    fn remove(&mut self, less: Self) {
        self.held -= less.held;
        self.borrowed -= less.borrowed;
    }
}

impl Ledger {
    /// What `client` would get of `amount`; `None` if it is refused.
    fn grant(&self, client: &Client, amount: usize, has_room: bool) -> Option<Holding> {
        if has_room || (client.is_change && self.changes.total.held.saturating_add(amount) <= self.limit.div_ceil(4)) {
            return Some(Holding { held: amount, borrowed: 0 });
        }
        let holdings = if client.is_change { &self.changes } else { &self.all };
        let key = holdings.keys.get(&key_of(client)).copied().unwrap_or_default();
        let store = holdings.stores.get(&client.store).copied().unwrap_or_default();
        let stores = holdings.stores.len() + usize::from(store.keys == 0);
        let keys = store.keys + usize::from(key.held == 0);
        let share = (self.limit / stores / keys).max(1);
        let of_reserve = (self.limit - self.all.total.borrowed).div_ceil(2).saturating_sub(store.borrowed);
        let is_below_share = key.held < self.all.total.held && key.held.saturating_add(amount) <= share;
        (is_below_share && key.borrowed + amount <= of_reserve).then_some(Holding { held: amount, borrowed: amount })
    }

    fn has_room(&self, amount: usize) -> bool {
        self.all.total.held.saturating_add(amount) <= self.limit
    }

    /// The same for a claim that does not wait.
    fn grant_now(&self, client: &Client, amount: usize) -> Option<Holding> {
        if self.waiting.contains_key(client) {
            return None;
        }
        self.grant(client, amount, self.waiting.is_empty() && self.has_room(amount))
    }

    /// Grants all that waiters can get now.
    fn serve_waiters(&mut self) {
        while let Some((ticket, client, holding)) = self.next_grant() {
            let waiter = self.dequeue(&client, ticket).expect("it was just found");
            self.add(&client, holding);
            waiter.granted.send(holding).expect("a waiter leaves the queue before it drops its receiver");
        }
    }

    fn next_grant(&self) -> Option<(u64, Client, Holding)> {
        let firsts = || self.waiting.iter().filter_map(|(client, queue)| Some((client, queue.first_key_value()?)));
        let oldest = firsts().map(|(_, (ticket, _))| *ticket).min()?;
        let grants = firsts().filter_map(|(client, (&ticket, waiter))| {
            let has_room = ticket == oldest && self.has_room(waiter.amount);
            Some((ticket, client, self.grant(client, waiter.amount, has_room)?))
        });
        grants.min_by_key(|(ticket, ..)| *ticket).map(|(ticket, client, holding)| (ticket, client.clone(), holding))
    }

    fn dequeue(&mut self, client: &Client, ticket: u64) -> Option<Waiter> {
        let queue = self.waiting.get_mut(client)?;
        let waiter = queue.remove(&ticket)?;
        if queue.is_empty() {
            self.waiting.remove(client);
        }
        self.awaited -= waiter.amount;
        Some(waiter)
    }

    fn add(&mut self, client: &Client, more: Holding) {
        if more.held == 0 {
            return;
        }
        self.all.add(client, more);
        if let Some((gauge, unit_bytes)) = &self.gauge {
            gauge.inc_by(gauge_value(more.held * unit_bytes));
        }
        if client.is_change {
            self.changes.add(client, more);
        }
    }

    fn remove(&mut self, client: &Client, less: Holding) {
        self.all.remove(client, less);
        if let Some((gauge, unit_bytes)) = &self.gauge {
            gauge.dec_by(gauge_value(less.held * unit_bytes));
        }
        if client.is_change {
            self.changes.remove(client, less);
        }
        self.serve_waiters();
    }
}

impl Holdings {
    fn add(&mut self, client: &Client, more: Holding) {
        let key = self.keys.entry(key_of(client)).or_default();
        let store = self.stores.entry(client.store.clone()).or_default();
        store.keys += usize::from(key.held == 0);
        store.borrowed += more.borrowed;
        key.add(more);
        self.total.add(more);
    }

    fn remove(&mut self, client: &Client, less: Holding) {
        let (Entry::Occupied(mut key), Entry::Occupied(mut store)) =
            (self.keys.entry(key_of(client)), self.stores.entry(client.store.clone()))
        else {
            unreachable!("a claim has an entry")
        };
        key.get_mut().remove(less);
        store.get_mut().borrowed -= less.borrowed;
        self.total.remove(less);
        if key.get().held == 0 {
            key.remove();
            store.get_mut().keys -= 1;
            if store.get().keys == 0 {
                store.remove();
            }
        }
    }
}

fn key_of(client: &Client) -> (EcoString, EcoString) {
    (client.store.clone(), client.key.clone())
}

impl FairLimit {
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(Mutex::new(Ledger { limit, ..Ledger::default() })))
    }

    /// Makes a new limit count its claims, in units of `unit_bytes`, as the held memory of `budget`.
    pub fn with_gauge(self, budget: &'static str, unit_bytes: usize) -> Self {
        let gauge = METRICS.memory_held.get_or_create(&BudgetLabels { budget }).clone();
        self.0.lock().gauge = Some((gauge, unit_bytes));
        self
    }

    /// A claim of nothing, which can grow.
    pub fn claim_for(&self, client: Client) -> Claim {
        Claim { limit: self.clone(), client, holding: Holding::default(), ticket: None }
    }

    /// Claims `amount`, unless the limit is reached and `client` is over its share.
    pub fn try_claim(&self, client: &Client, amount: usize) -> Option<Claim> {
        let mut claim = self.claim_for(client.clone());
        claim.try_grow(amount).then_some(claim)
    }

    /// Claims `amount` of the reserve, if `client` is below its share. For limits whose room something else decides.
    pub fn try_borrow(&self, client: &Client, amount: usize) -> Option<Claim> {
        let mut ledger = self.0.lock();
        let holding = ledger.grant(client, amount, false)?;
        ledger.add(client, holding);
        Some(Claim { limit: self.clone(), client: client.clone(), holding, ticket: None })
    }

    /// Claims `amount` even beyond the limit, for what exists already.
    pub fn force_claim(&self, client: Client, amount: usize) -> Claim {
        let mut claim = self.claim_for(client);
        claim.resize(amount);
        claim
    }

    /// Whether [`Self::try_claim`] would succeed.
    pub fn admits(&self, client: &Client, amount: usize) -> bool {
        self.0.lock().grant_now(client, amount).is_some()
    }

    /// Whether `client` holds more than `amount`, and no less than the average of the clients that hold anything.
    pub fn is_heavy(&self, client: &Client, amount: usize) -> bool {
        let ledger = self.0.lock();
        let Holdings { total, keys, .. } = &ledger.all;
        keys.get(&key_of(client)).is_some_and(|key| key.held > amount && key.held * keys.len() >= total.held)
    }

    /// The sum of all claims.
    pub fn held(&self) -> usize {
        self.0.lock().all.total.held
    }

    /// By how much all claims and all waiters together exceed the limit.
    pub fn lacking(&self) -> usize {
        let ledger = self.0.lock();
        (ledger.all.total.held + ledger.awaited).saturating_sub(ledger.limit)
    }

    /// Returns while a claim is waiting.
    pub async fn contended(&self) {
        let began_waiting = Arc::clone(&self.0.lock().began_waiting);
        loop {
            let notified = began_waiting.notified();
            if !self.0.lock().waiting.is_empty() {
                return;
            }
            notified.await;
        }
    }
}

/// A client's part of a limit, released on drop.
#[derive(Debug)]
pub struct Claim {
    limit: FairLimit,
    client: Client,
    holding: Holding,
    /// Its place among waiters, which it keeps from its first wait on.
    ticket: Option<u64>,
}

/// A claim in the queue. On drop, the claim leaves the queue, and keeps whatever it was granted.
struct QueuedClaim<'a> {
    claim: &'a mut Claim,
    ticket: u64,
    granted: oneshot::Receiver<Holding>,
    labels: BudgetLabels,
}

impl Drop for QueuedClaim<'_> {
    fn drop(&mut self) {
        METRICS.memory_waiters.get_or_create(&self.labels).dec();
        let mut ledger = self.claim.limit.0.lock();
        if ledger.dequeue(&self.claim.client, self.ticket).is_some() {
            ledger.serve_waiters();
        }
        if let Ok(more) = self.granted.try_recv() {
            self.claim.holding.add(more);
        }
    }
}

impl Claim {
    pub fn client(&self) -> &Client {
        &self.client
    }

    pub fn amount(&self) -> usize {
        self.holding.held
    }

    /// Claims `amount` more, unless the limit is reached and the client is over its share.
    pub fn try_grow(&mut self, amount: usize) -> bool {
        if amount == 0 {
            return true;
        }
        let mut ledger = self.limit.0.lock();
        let Some(more) = ledger.grant_now(&self.client, amount) else { return false };
        ledger.add(&self.client, more);
        self.holding.add(more);
        true
    }

    /// Waits until this claim has `amount` more, which must fit into the limit. `budget` names the limit in the metric of waiters.
    pub async fn grow(&mut self, amount: usize, budget: &'static str) {
        if self.try_grow(amount) {
            return;
        }
        let (sender, granted) = oneshot::channel();
        let ticket = {
            let mut ledger = self.limit.0.lock();
            ledger.last_ticket += 1;
            let is_small = self.holding.held + amount <= ledger.limit / SMALL_CLAIMS;
            let ticket = *self.ticket.get_or_insert(ledger.last_ticket) | if is_small { 0 } else { LARGE_TICKETS };
            ledger.waiting.entry(self.client.clone()).or_default().insert(ticket, Waiter { amount, granted: sender });
            ledger.awaited += amount;
            ledger.serve_waiters();
            ledger.began_waiting.notify_waiters();
            ticket
        };
        let mut queued = QueuedClaim { claim: self, ticket, granted, labels: BudgetLabels { budget } };
        METRICS.memory_waiters.get_or_create(&queued.labels).inc();
        let more = (&mut queued.granted).await.expect("the limit outlives its claims");
        queued.claim.holding.add(more);
    }

    /// Makes this a claim of `amount`, even beyond the limit.
    pub fn resize(&mut self, amount: usize) {
        let Holding { held, borrowed } = self.holding;
        if amount > held {
            self.limit.0.lock().add(&self.client, Holding { held: amount - held, borrowed: 0 });
        } else if amount < held {
            let less = Holding { held: held - amount, borrowed: borrowed.saturating_sub(amount) };
            self.limit.0.lock().remove(&self.client, less);
        }
        self.holding = Holding { held: amount, borrowed: borrowed.min(amount) };
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::hash::{DefaultHasher, Hasher as _};

    use futures::FutureExt as _;
    use futures::future::BoxFuture;

    use super::*;

    /// A claim of `amount` that has begun to wait.
    fn wait_for(limit: &FairLimit, store: &str, amount: usize) -> BoxFuture<'static, Claim> {
        let mut claim = limit.claim_for(Client::new(store, "app"));
        let mut waiting = async move {
            claim.grow(amount, "test").await;
            claim
        }
        .boxed();
        assert!((&mut waiting).now_or_never().is_none());
        waiting
    }

    #[test]
    fn waiters_are_served_in_order_and_keep_no_other_store_waiting() {
        let (limit, acme) = (FairLimit::new(100), Client::new("acme", "app"));
        let mut held = limit.force_claim(acme.clone(), 100);
        let [large, mut later] = [60, 5].map(|amount| wait_for(&limit, "acme", amount));
        held.resize(50);
        assert!((&mut later).now_or_never().is_none() && !limit.admits(&acme, 1), "the first claim comes first");
        assert!(
            limit.admits(&Client::new("quiet", "app"), 20) && limit.admits(&Client { is_change: true, ..acme }, 20)
        );
        assert!(limit.lacking() == 15 && limit.contended().now_or_never().is_some());
        let mut tiny = limit.claim_for(Client::new("acme", "app"));
        assert!(tiny.grow(3, "test").now_or_never().is_some(), "small claims come first");
        drop(tiny);
        held.resize(40);
        let large = large.now_or_never().expect("it fits");
        assert!((&mut later).now_or_never().is_none());
        drop(large);
        assert_eq!(later.now_or_never().map(|claim| claim.amount()), Some(5));
        assert!(limit.held() == 40 && limit.contended().now_or_never().is_none());
    }

    #[test]
    fn a_waiter_that_gives_up_holds_nothing_and_lets_the_next_in() {
        let limit = FairLimit::new(100);
        let held = limit.force_claim(Client::new("acme", "app"), 90);
        let [first, second] = [60, 5].map(|amount| wait_for(&limit, "acme", amount));
        drop(first);
        assert_eq!(limit.held(), 95);
        drop((second, held));
        assert!(limit.held() == 0 && limit.lacking() == 0 && limit.0.lock().waiting.is_empty());
    }

    /// Claims one after the other, until one is refused.
    fn take_all(limit: &FairLimit, client: &Client) -> Vec<Claim> {
        std::iter::from_fn(|| limit.try_claim(client, 1)).collect()
    }

    #[test]
    fn a_lone_client_gets_all_and_keeps_nobody_out() {
        let limit = FairLimit::new(100);
        let noisy = Client::new("noisy", "app");
        let mut held = take_all(&limit, &noisy);
        assert_eq!(held.len(), 100);
        for (other, expected) in [
            (Client::new("quiet", "app"), 20),
            (Client::new("noisy", "other"), 20),
            (Client { is_change: true, ..noisy.clone() }, 45),
        ] {
            assert_eq!(take_all(&limit, &other).len(), expected, "{other:?}");
        }
        assert!(!limit.admits(&noisy, 1) && !limit.admits(&Client::new("quiet", "app"), usize::MAX));
        held.pop();
        assert!(limit.admits(&noisy, 1));
    }

    #[test]
    fn the_reads_of_a_key_do_not_keep_out_its_change_beside_the_changes_of_others() {
        let (limit, acme) = (FairLimit::new(100), Client::new("acme", "app"));
        let _writes = limit.force_claim(Client { is_change: true, ..Client::new("other", "app") }, 25);
        let _reads = take_all(&limit, &acme);
        assert!(limit.admits(&Client { is_change: true, ..acme }, 1));
    }

    #[test]
    fn the_changes_of_a_key_count_against_its_reads() {
        let (limit, acme) = (FairLimit::new(100), Client::new("acme", "app"));
        let _writes = take_all(&limit, &Client { is_change: true, ..acme.clone() });
        assert!(!limit.admits(&acme, 1));
        assert!(limit.admits(&Client::new("acme", "other"), 1));
    }

    #[test]
    fn a_store_with_reads_and_changes_counts_once() {
        let (limit, noisy, quiet) = (FairLimit::new(100), Client::new("noisy", "app"), Client::new("quiet", "app"));
        let _writes = [&noisy, &quiet].map(|it| limit.force_claim(Client { is_change: true, ..it.clone() }, 25));
        let _reads = limit.force_claim(noisy.clone(), 50);
        assert!(limit.admits(&quiet, 25) && !limit.admits(&quiet, 26) && !limit.admits(&noisy, 1));
    }

    #[test]
    fn many_keys_gain_a_store_little() {
        let limit = FairLimit::new(1_000);
        let held: Vec<_> =
            (0..5_000).flat_map(|key| take_all(&limit, &Client::new("noisy", &key.to_string()))).collect();
        assert!(held.len() <= 1_334, "{}", held.len());
        assert!(take_all(&limit, &Client::new("quiet", "app")).len() > 100);
    }

    #[test]
    fn the_reserve_and_the_state_are_bounded_and_changes_get_through() {
        let limit = FairLimit::new(1_000);
        let held: Vec<_> =
            (0..100_000).flat_map(|store| take_all(&limit, &Client::new(&store.to_string(), "app"))).collect();
        assert_eq!(held.len(), 2_000);
        assert_eq!(take_all(&limit, &Client { is_change: true, ..Client::new("0", "app") }).len(), 250);
        drop(held);
        let ledger = limit.0.lock();
        for holdings in [&ledger.all, &ledger.changes] {
            assert!(holdings.stores.is_empty() && holdings.keys.is_empty());
            assert_eq!((holdings.total.held, holdings.total.borrowed), (0, 0));
        }
    }

    #[test]
    fn a_claim_that_is_resized_gives_back_what_it_has() {
        let limit = FairLimit::new(100);
        let _all = limit.force_claim(Client::new("noisy", "app"), 150);
        let mut claim = limit.try_claim(&Client::new("quiet", "app"), 20).expect("below its share");
        for (amount, borrowed) in [(60, 20), (30, 20), (5, 5), (0, 0)] {
            claim.resize(amount);
            assert_eq!((limit.held(), limit.0.lock().all.total.borrowed), (150 + amount, borrowed));
        }
    }

    /// Checks the invariants 1 to 4 for one decision, from the claims that were open before it.
    fn check_decision(size: usize, open: &[Claim], client: &Client, amount: usize, granted: Option<Holding>) {
        let sum = |counts: &dyn Fn(&Client) -> bool| {
            let mut sum = Holding::default();
            open.iter().filter(|claim| counts(&claim.client)).for_each(|claim| sum.add(claim.holding));
            sum
        };
        let all = sum(&|_| true);
        let fits = all.held + amount <= size
            || (client.is_change && sum(&|it| it.is_change).held + amount <= size.div_ceil(4));
        let Some(granted) = granted else {
            let is_newcomer = amount == 1 && sum(&|it| it.store == client.store).held == 0;
            assert!(!fits, "1");
            assert!(!is_newcomer || all.borrowed == size, "4");
            return;
        };
        assert_eq!((granted.held, granted.borrowed), (amount, if fits { 0 } else { amount }), "1, 2");
        if !fits {
            let competes = |it: &Client| it.is_change || !client.is_change;
            let keys: BTreeSet<_> =
                open.iter().map(Claim::client).chain([client]).filter(|it| competes(it)).map(key_of).collect();
            let stores: BTreeSet<_> = keys.iter().map(|(store, _)| store).collect();
            let share = size / stores.len() / keys.iter().filter(|(store, _)| *store == client.store).count();
            let of_key = sum(&|it| competes(it) && key_of(it) == key_of(client));
            let of_store = sum(&|it| competes(it) && it.store == client.store);
            assert!(of_key.held + amount <= share.max(1) && of_key.held < all.held, "2");
            assert!(of_key.borrowed + of_store.borrowed + amount <= (size - all.borrowed).div_ceil(2), "3");
        }
    }

    #[test]
    fn the_invariants_hold_on_random_histories() {
        let (mut borrowed, mut refused) = (0, 0);
        for seed in 0..200 {
            let mut hasher = DefaultHasher::new();
            let mut below = |end: usize| {
                hasher.write_u32(seed);
                hasher.finish() as usize % end
            };
            let (size, stores, largest) = (1 + below(60), 1 + below(30), 1 + below(8));
            let (limit, mut open) = (FairLimit::new(size), Vec::<Claim>::new());
            for _ in 0..200 {
                if !open.is_empty() && below(4) == 0 {
                    let mut claim = open.swap_remove(below(open.len()));
                    claim.resize(below(claim.amount()));
                    open.extend((claim.amount() > 0).then_some(claim));
                }
                let client = Client {
                    is_change: below(3) == 0,
                    ..Client::new(&below(stores).to_string(), &below(3).to_string())
                };
                let amount = 1 + below(largest);
                let claim = limit.try_claim(&client, amount);
                let granted = claim.as_ref().map(|claim| claim.holding);
                check_decision(size, &open, &client, amount, granted);
                borrowed += granted.map_or(0, |granted| granted.borrowed);
                refused += usize::from(granted.is_none());
                open.extend(claim);
                assert_eq!(limit.held(), open.iter().map(Claim::amount).sum::<usize>());
                assert!(limit.held() <= 2 * size + size.div_ceil(4), "5, seed {seed}");
                let clients: BTreeSet<_> = open.iter().map(|claim| key_of(&claim.client)).collect();
                assert_eq!(limit.0.lock().all.keys.len(), clients.len(), "6, seed {seed}");
            }
        }
        assert!(borrowed > 1_000 && refused > 1_000, "{borrowed} borrowed, {refused} refused");
    }
}
