//! The queue of short calls that have arrived while the node is overloaded.
//!
//! Without this queue, the excess would wait in the runtime's own queue, in the order of arrival, and a quiet store's check behind
//! thousands of a flood. Here, stores take turns, within a store its keys, and within a key its connections. A store's changes take
//! their turns apart from its reads, and this queue sheds none of them.
//!
//! Waiting costs no CPU time, whereas a refusal costs a good part of an answer. So a read is shed only when half of its time limit
//! has passed and later calls of its connection can still be answered in time, or when the queue's memory is full.
//!
//! Invariant: while a call waits, at least one runner exists.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::Request;
use hyper::body::Bytes;
use parking_lot::Mutex;
use quorate_runtime::config::buffer_size;
use quorate_runtime::sharing::{Claim, FairLimit};
use quorate_runtime::telemetry::METRICS;
use tokio::task::yield_now;
use tokio::time::Instant;
use tonic::body::Body;

use super::call::Call;
use super::{Handler, Queued};

/// The calls of one turn. Their answers share a write to the socket, and other clients wait for a millisecond or two.
pub(super) const TURN_CALLS: usize = 32;
/// The most calls that one turn sheds.
const MAX_SHED_CALLS: usize = 8 * TURN_CALLS;
/// The memory of all waiting calls, and that of one without the values of its headers and its message.
const MEMORY_BYTES: usize = 64 << 20;
const CALL_BYTES: usize = 2 << 10;

pub(super) struct Backlog<H> {
    state: Mutex<State<H>>,
    has_calls: AtomicBool,
    memory: FairLimit,
    max_runners: usize,
    hasher: RandomState,
}

struct State<H> {
    calls: Turns<WaitingCall<H>>,
    runners: usize,
}

struct WaitingCall<H> {
    call: Call<H>,
    request: Request<Body>,
    message: Bytes,
    shed_at: Option<Instant>,
    memory: Claim,
}

impl<H: Handler> Backlog<H> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State { calls: Turns::default(), runners: 0 }),
            has_calls: AtomicBool::new(false),
            memory: FairLimit::new(buffer_size(MEMORY_BYTES)),
            max_runners: std::thread::available_parallelism().map_or(1, usize::from),
            hasher: RandomState::new(),
        })
    }

    pub(super) fn has_calls(&self) -> bool {
        self.has_calls.load(Ordering::Relaxed)
    }

    pub(super) fn push(self: Arc<Self>, call: Call<H>, mut request: Request<Body>, message: Bytes, queued: Queued) {
        let (client, shed_at) = (&queued.client, queued.patience.map(|patience| call.arrived + patience));
        let bytes = CALL_BYTES + message.len() + request.headers().values().map(|value| value.len()).sum::<usize>();
        let Some(memory) = self.memory.try_claim(client, bytes) else {
            return if shed_at.is_some() { call.shed(&mut request, client) } else { call.resume(request, message) };
        };
        let connection = Arc::as_ptr(&call.shared).addr() as u64;
        let path =
            [self.hasher.hash_one((&client.store, client.is_change)), self.hasher.hash_one(&client.key), connection];
        METRICS.calls_waiting.inc();
        let mut state = self.state.lock();
        state.calls.push(&path, WaitingCall { call, request, message, shed_at, memory });
        self.has_calls.store(true, Ordering::Relaxed);
        if state.runners < self.max_runners {
            state.runners += 1;
            drop(state);
            tokio::spawn(self.run());
        }
    }

    /// Gives the calls of a turn their tasks, and lets these run before the next turn.
    async fn run(self: Arc<Self>) {
        while let Some((begun, shed)) = self.next_turn() {
            METRICS.calls_waiting.dec_by((begun.len() + shed.len()) as i64);
            for WaitingCall { call, mut request, memory, .. } in shed {
                call.shed(&mut request, memory.client());
            }
            for WaitingCall { call, request, message, .. } in begun {
                call.resume(request, message);
            }
            yield_now().await;
        }
    }

    /// The calls to begin, and those to shed. `None` ends a runner.
    fn next_turn(&self) -> Option<(Calls<H>, Calls<H>)> {
        let (mut begun, mut shed, now) = (Vec::with_capacity(TURN_CALLS), Vec::new(), Instant::now());
        let mut state = self.state.lock();
        if state.calls.is_empty() {
            state.runners -= 1;
            return None;
        }
        while begun.len() < TURN_CALLS && !state.calls.is_empty() {
            state.calls.take_turn(&mut |calls| {
                while calls.len() > TURN_CALLS
                    && shed.len() < MAX_SHED_CALLS
                    && calls[0].shed_at.is_some_and(|at| at <= now)
                {
                    shed.extend(calls.pop_front());
                }
                begun.extend(calls.drain(..calls.len().min(TURN_CALLS)));
            });
        }
        self.has_calls.store(!state.calls.is_empty(), Ordering::Relaxed);
        Some((begun, shed))
    }
}

type Calls<H> = Vec<WaitingCall<H>>;

/// A tree of queues. The members at each level take turns, and leave when they are empty.
struct Turns<T> {
    order: VecDeque<u64>,
    members: HashMap<u64, Self>,
    /// Only a leaf has items.
    items: VecDeque<T>,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Self { order: VecDeque::new(), members: HashMap::new(), items: VecDeque::new() }
    }
}

impl<T> Turns<T> {
    fn is_empty(&self) -> bool {
        self.order.is_empty() && self.items.is_empty()
    }

    fn push(&mut self, path: &[u64], item: T) {
        let Some((name, rest)) = path.split_first() else { return self.items.push_back(item) };
        let member = self.members.entry(*name).or_default();
        if member.is_empty() {
            self.order.push_back(*name);
        }
        member.push(rest, item);
    }

    /// Lets `take` remove items from the leaf whose turn it is.
    fn take_turn(&mut self, take: &mut dyn FnMut(&mut VecDeque<T>)) {
        let Some(name) = self.order.pop_front() else { return take(&mut self.items) };
        let member = self.members.get_mut(&name).expect("each name in the order is a member");
        member.take_turn(take);
        if member.is_empty() {
            self.members.remove(&name);
        } else {
            self.order.push_back(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_keys_or_connections_gain_a_store_no_turn() {
        let mut turns = Turns::default();
        for (path, name) in [([1, 1, 1], 'a'), ([1, 1, 2], 'b'), ([1, 2, 3], 'c'), ([2, 1, 1], 'Q')] {
            (0..3).for_each(|_| turns.push(&path, name));
        }
        let mut order = String::new();
        while !turns.is_empty() {
            turns.take_turn(&mut |items| order.extend(items.pop_front()));
        }
        assert_eq!(order, "aQcQbQcacbab");
        assert!(turns.members.is_empty());
    }
}
