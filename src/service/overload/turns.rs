//! Orders the calls that wait for the network threads of an overloaded node. Stores take turns, within a store its keys, and within
//! a key its connections. A store's changes take their turns apart from its reads.
//!
//! A turn of reads goes to one connection, whose answers then share a write to the socket. A turn of changes takes one call from each
//! connection, so that a revocation does not wait behind a job on other connections.
//!
//! Invariant: memory is proportional to the calls that wait. This module reads no clock, and is generic over its calls.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Instant;

use quorate_core::mutant::Mutant;
use quorate_runtime::sharing::Client;

use super::wait_queue::{Dequeued, Wait, WaitQueue};

/// The calls that begin in one turn. Other clients wait for a millisecond or two.
pub const TURN_CALLS: usize = 32;
/// A turn is counted in refusals. A call that begins counts for this many.
const CALL_COST: usize = 8;
const TURN_COST: usize = TURN_CALLS * CALL_COST;

pub struct Turns<T> {
    /// By the store's hash and whether the calls are changes, then by the key's hash, then by the connection.
    stores: Rotation<(u64, bool), Keys<T>>,
    hasher: RandomState,
}

type Keys<T> = Rotation<u64, Rotation<usize, WaitQueue<T>>>;

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Self { stores: Rotation::default(), hasher: RandomState::new() }
    }
}

impl<T> Turns<T> {
    pub fn is_empty(&self) -> bool {
        self.stores.is_empty()
    }

    pub fn push(&mut self, client: &Client, connection: usize, call: T, wait: Wait, now: Instant) {
        let store = if Mutant::StoresShareTurns.is_on() { 0 } else { self.hasher.hash_one(&client.store) };
        let is_change = if Mutant::ChangesShareTurns.is_on() { false } else { client.is_change };
        let keys = self.stores.member((store, is_change));
        keys.member(self.hasher.hash_one(&client.key)).member(connection).push(call, wait, now);
    }

    /// The calls of the next turn, or of several short turns.
    pub fn take(&mut self, now: Instant) -> Vec<Dequeued<T>> {
        let (mut calls, mut cost) = (Vec::with_capacity(TURN_CALLS), 0);
        while cost < TURN_COST && !self.is_empty() {
            cost += self.stores.take_turn(Rotation::is_empty, |(_, is_change), keys| {
                let connections = if is_change { TURN_CALLS } else { 1 };
                (0..connections).map(|_| take_from_connection(keys, TURN_COST / connections, now, &mut calls)).sum()
            });
        }
        calls
    }
}

/// Moves calls of the next connection to `calls`, until they cost `max_cost`. Returns their cost.
fn take_from_connection<T>(keys: &mut Keys<T>, max_cost: usize, now: Instant, calls: &mut Vec<Dequeued<T>>) -> usize {
    let take = |_, queue: &mut WaitQueue<T>| {
        let mut cost = 0;
        while cost < max_cost
            && let Some(call) = queue.pop(now)
        {
            cost += if call.is_late { 1 } else { CALL_COST };
            calls.push(call);
        }
        cost
    };
    keys.take_turn(Rotation::is_empty, |_, connections| connections.take_turn(WaitQueue::is_empty, take))
}

/// Members that take turns, and leave when they are empty.
struct Rotation<K, V> {
    order: VecDeque<K>,
    members: HashMap<K, V>,
}

impl<K, V> Default for Rotation<K, V> {
    fn default() -> Self {
        Self { order: VecDeque::new(), members: HashMap::new() }
    }
}

impl<K: Copy + Eq + std::hash::Hash, V: Default> Rotation<K, V> {
    fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    fn member(&mut self, name: K) -> &mut V {
        self.members.entry(name).or_insert_with(|| {
            self.order.push_back(name);
            V::default()
        })
    }

    /// Lets `take` remove calls from the member whose turn it is, and returns their cost.
    fn take_turn(&mut self, is_empty: fn(&V) -> bool, take: impl FnOnce(K, &mut V) -> usize) -> usize {
        let Some(name) = self.order.pop_front() else { return 0 };
        let member = self.members.get_mut(&name).expect("each name in the order is a member");
        let cost = take(name, member);
        if is_empty(member) {
            self.members.remove(&name);
        } else {
            self.order.push_back(name);
        }
        cost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_keys_or_connections_gain_a_store_no_turn() {
        let (mut turns, now) = (Turns::default(), Instant::now());
        for (store, key, connection, name) in
            [("1", "1", 1, 'a'), ("1", "1", 2, 'b'), ("1", "2", 3, 'c'), ("2", "1", 1, 'Q')]
        {
            (0..3 * TURN_CALLS)
                .for_each(|_| turns.push(&Client::new(store, key), connection, name, Wait::UNLIMITED, now));
        }
        let order: String = std::iter::from_fn(|| turns.take(now).pop()).map(|call| call.item).collect();
        assert_eq!(order, "aQcQbQcacbab");
        assert!(turns.stores.members.is_empty());
    }
}
