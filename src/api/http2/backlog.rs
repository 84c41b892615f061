//! The queue of small calls that have arrived while the node is overloaded.
//!
//! Without this queue, the excess would wait in the runtime's own queue, in the order of arrival, and a quiet store's check behind
//! thousands of a flood. [`Turns`] decides which call is next, and which has waited for too long. When the queue's memory is
//! full, a read is refused, and a change begins at once.
//!
//! Invariant: while a call waits, at least one runner exists.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::Request;
use hyper::body::Bytes;
use parking_lot::Mutex;
use quorate_runtime::config::{buffer_size, usable_cpus};
use quorate_runtime::sharing::{Claim, FairLimit};
use quorate_runtime::telemetry::METRICS;
use quorate_service::{Dequeued, Turns};
use tokio::task::yield_now;
use tokio::time::Instant;
use tonic::body::Body;

use super::call::Call;
use super::{Handler, Queued, Shed};

/// The memory of all waiting calls, and that of one without the values of its headers and its message.
const MEMORY_BYTES: usize = 64 << 20;
const CALL_BYTES: usize = 2 << 10;

pub(super) struct Backlog<H> {
    state: Mutex<State<H>>,
    has_calls: AtomicBool,
    memory: FairLimit,
    max_runners: usize,
}

struct State<H> {
    calls: Turns<WaitingCall<H>>,
    runners: usize,
}

struct WaitingCall<H> {
    call: Call<H>,
    request: Request<Body>,
    message: Bytes,
    memory: Claim,
}

impl<H: Handler> Backlog<H> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State { calls: Turns::default(), runners: 0 }),
            has_calls: AtomicBool::new(false),
            memory: FairLimit::new(buffer_size(MEMORY_BYTES)).with_gauge("waiting_calls", 1),
            max_runners: usable_cpus(),
        })
    }

    pub(super) fn has_calls(&self) -> bool {
        self.has_calls.load(Ordering::Relaxed)
    }

    pub(super) fn push(self: Arc<Self>, call: Call<H>, request: Request<Body>, message: Bytes, queued: Queued) {
        let (client, arrived) = (&queued.client, call.arrived.into_std());
        let bytes = CALL_BYTES + message.len() + request.headers().values().map(|value| value.len()).sum::<usize>();
        let Some(memory) = self.memory.try_claim(client, bytes) else {
            return if client.is_change {
                call.resume(request, message)
            } else {
                call.shed(request, message, client, Shed::NoRoom)
            };
        };
        let connection = Arc::as_ptr(&call.shared).addr();
        METRICS.calls_waiting.inc();
        let mut state = self.state.lock();
        state.calls.push(client, connection, WaitingCall { call, request, message, memory }, queued.wait, arrived);
        self.has_calls.store(true, Ordering::Relaxed);
        if state.runners < self.max_runners {
            state.runners += 1;
            drop(state);
            tokio::spawn(self.run());
        }
    }

    /// Begins the calls of a turn, and lets their tasks and connections run before the next turn.
    async fn run(self: Arc<Self>) {
        while let Some(calls) = self.next_turn() {
            METRICS.calls_waiting.dec_by(calls.len() as i64);
            for Dequeued { item: WaitingCall { call, request, message, memory }, is_late } in calls {
                if is_late {
                    call.shed(request, message, memory.client(), Shed::Late);
                } else {
                    call.resume(request, message);
                }
            }
            yield_now().await;
        }
    }

    /// `None` ends a runner.
    fn next_turn(&self) -> Option<Vec<Dequeued<WaitingCall<H>>>> {
        let mut state = self.state.lock();
        if state.calls.is_empty() {
            state.runners -= 1;
            return None;
        }
        let calls = state.calls.take(Instant::now().into_std());
        self.has_calls.store(!state.calls.is_empty(), Ordering::Relaxed);
        Some(calls)
    }
}
