//! One slow CPU in virtual time, around the real [`Turns`] and [`FairQueue`].
//!
//! A call lies in its socket, is read, waits for its turn, and is decoded. Bulk checks, cold checks and lists then wait for a thread.
//! No client cancels a call. There are no memory limits and no Raft, and the costs are estimates.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use quorate_runtime::sharing::Client;
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::overload::fair_queue::{FairQueue, Running, Work};
use crate::overload::turns::Turns;
use crate::overload::wait_queue::{Dequeued, Wait};

pub(super) const SECOND: Duration = Duration::from_secs(1);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK: Duration = Duration::from_micros(600);
/// Reading a call costs this, and refusing it as much again.
const READ: Duration = Duration::from_micros(90);
/// For so long a thread keeps the CPU.
const SLICE: Duration = Duration::from_millis(2);
const THREADS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Check,
    ColdCheck,
    Bulk,
    List,
    Write,
}

impl Kind {
    /// The time on the network thread, the steps on the pool, and the time of each step.
    fn costs(self) -> (Duration, u32, Duration) {
        match self {
            Self::Check => (CHECK, 0, Duration::ZERO),
            Self::ColdCheck => (CHECK, 1, CHECK * 4),
            Self::Bulk => (CHECK * 5 / 2, 1, CHECK * 15 / 2),
            Self::List => (CHECK * 3, 10, CHECK * 5),
            Self::Write => (CHECK * 5 / 2, 0, Duration::ZERO),
        }
    }

    pub(super) fn work(self) -> Duration {
        let (network, steps, step) = self.costs();
        network + step * steps
    }
}

/// Equal calls on connections of their own, at random moments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flow {
    pub(super) kind: Kind,
    pub(super) store: &'static str,
    pub(super) timeout: Option<Duration>,
    pub(super) connections: usize,
    /// The CPU time that all its calls need.
    pub(super) work: Duration,
    /// The time over which they arrive; zero for a burst.
    pub(super) duration: Duration,
}

/// How a call has ended, in time since the start.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outcome {
    pub(super) sent: Duration,
    pub(super) ended: Duration,
    /// Whether its client got the answer in time.
    pub(super) is_answered: bool,
}

struct Call {
    flow: usize,
    /// The position among all calls, in the order of sending.
    number: usize,
    connection: usize,
    sent: Instant,
    /// The client's timeout less the node's margin, from the arrival.
    deadline: Option<Instant>,
    steps: u32,
    may_be_long: bool,
}

struct Node<'a> {
    flows: &'a [Flow],
    clients: Vec<Client>,
    start: Instant,
    now: Instant,
    turns: Turns<Call>,
    pool: FairQueue<Call>,
    /// With the rest of the step.
    running: VecDeque<(Call, Running, Duration)>,
    /// The last write that each connection has begun.
    last_writes: HashMap<usize, usize>,
    outcomes: Vec<Vec<Outcome>>,
}

/// The rule that is broken.
pub(super) type Violation = &'static str;

pub(super) fn ensure(holds: bool, rule: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(rule) }
}

/// The outcomes of each flow's calls.
pub(super) fn run(flows: &[Flow], random: &mut StdRng) -> Result<Vec<Vec<Outcome>>, Violation> {
    let (start, mut calls) = (Instant::now(), Vec::new());
    for (at, flow) in flows.iter().enumerate() {
        for _ in 0..flow.work.as_nanos() / flow.kind.work().as_nanos() {
            let connection = at + flows.len() * random.random_range(0..flow.connections);
            calls.push((start + flow.duration.mul_f64(random.random()), at, connection));
        }
    }
    calls.sort_by_key(|(sent, ..)| *sent);
    let client = |flow: &Flow| Client { is_change: flow.kind == Kind::Write, ..Client::new(flow.store, "app") };
    let mut node = Node {
        flows,
        clients: flows.iter().map(client).collect(),
        start,
        now: start,
        turns: Turns::default(),
        pool: FairQueue::new(THREADS, SECOND),
        running: VecDeque::new(),
        last_writes: HashMap::new(),
        outcomes: vec![Vec::new(); flows.len()],
    };
    let mut socket = calls.iter().copied().enumerate().peekable();
    loop {
        let began = node.now;
        while let Some((number, (sent, flow, connection))) = socket.next_if(|(_, (sent, ..))| *sent <= began) {
            node.accept(Call { flow, number, connection, sent, deadline: None, steps: 0, may_be_long: true });
        }
        node.give_turn()?;
        // The pool gets a fifth of the CPU, or all that the network leaves.
        node.evaluate(if node.now > began { (node.now - began) / 4 } else { SLICE })?;
        if node.now == began {
            let Some((_, (next, ..))) = socket.peek() else { break };
            node.now = *next;
        }
    }
    ensure(node.outcomes.iter().map(Vec::len).sum::<usize>() == calls.len(), "every call ends once")?;
    Ok(node.outcomes)
}

impl Node<'_> {
    fn accept(&mut self, call: Call) {
        self.now += READ;
        let (timeout, client) = (self.flows[call.flow].timeout, &self.clients[call.flow]);
        let deadline = timeout.map(|timeout| self.now + timeout - timeout.min(SECOND) / 10);
        let wait = Wait::for_turn(self.now, timeout, DEFAULT_TIMEOUT, client.is_change);
        self.turns.push(client, call.connection, Call { deadline, ..call }, wait, self.now);
    }

    fn give_turn(&mut self) -> Result<(), Violation> {
        let began = self.now;
        for Dequeued { item: call, is_late } in self.turns.take(began) {
            if self.flows[call.flow].kind == Kind::Write {
                ensure(is_late || call.deadline.is_none_or(|at| began < at), "no write begins after its deadline")?;
                ensure(!is_late || call.deadline.is_some(), "a write without a deadline does not expire")?;
                ensure(
                    self.last_writes.insert(call.connection, call.number) < Some(call.number),
                    "changes keep their order",
                )?;
            }
            if is_late { self.refuse(&call) } else { self.begin(call) }
        }
        Ok(())
    }

    fn begin(&mut self, mut call: Call) {
        let (kind, client) = (self.flows[call.flow].kind, &self.clients[call.flow]);
        if matches!(kind, Kind::Bulk | Kind::List) && !self.pool.admits_call(client, self.now) {
            return self.refuse(&call);
        }
        self.now += kind.costs().0 - READ;
        if kind == Kind::List {
            call.may_be_long = self.pool.admits_list(client, Work::LongList, self.now, call.deadline);
        }
        self.next_step(call);
    }

    fn deadline(&self, call: &Call) -> Instant {
        call.deadline.unwrap_or(self.now + DEFAULT_TIMEOUT)
    }

    fn next_step(&mut self, call: Call) {
        let (kind, client) = (self.flows[call.flow].kind, &self.clients[call.flow]);
        let (work, wait) = match (kind, call.steps) {
            (_, steps) if steps == kind.costs().1 => {
                if kind == Kind::List {
                    self.pool.count_list(client, Work::LongList, true, self.now);
                }
                return self.end(&call, true);
            }
            (Kind::List, 0) => (Work::Call, Wait::UNLIMITED),
            (Kind::List, _) if !call.may_be_long => return self.refuse(&call),
            (Kind::List, _) => (Work::LongList, Wait::UNLIMITED),
            _ => (Work::Call, Wait::for_thread(self.now, self.deadline(&call), SECOND)),
        };
        self.pool.push(client, work, call, wait, self.now);
    }

    /// The threads share the CPU for `time`.
    fn evaluate(&mut self, mut time: Duration) -> Result<(), Violation> {
        while !time.is_zero() {
            while let Some((Dequeued { item: call, is_late }, running)) = self.pool.pop(self.now) {
                ensure(!is_late || call.steps == 0, "a begun stream is never shed")?;
                if is_late || self.deadline(&call) <= self.now {
                    self.pool.finish(running, Duration::ZERO);
                    if call.steps > 0 {
                        self.pool.count_list(&self.clients[call.flow], Work::LongList, false, self.now);
                    }
                    self.refuse(&call);
                } else {
                    let step = self.flows[call.flow].kind.costs().2;
                    self.running.push_back((call, running, step));
                }
            }
            let Some((call, running, rest)) = self.running.pop_front() else { break };
            let spent = time.min(rest).min(SLICE);
            (self.now, time) = (self.now + spent, time - spent);
            if spent < rest {
                self.running.push_back((call, running, rest - spent));
            } else {
                self.pool.finish(running, self.flows[call.flow].kind.costs().2);
                self.next_step(Call { steps: call.steps + 1, ..call });
            }
        }
        Ok(())
    }

    fn refuse(&mut self, call: &Call) {
        self.now += READ;
        self.end(call, false);
    }

    fn end(&mut self, call: &Call, is_complete: bool) {
        let is_answered = is_complete && self.flows[call.flow].timeout.is_none_or(|it| self.now <= call.sent + it);
        self.outcomes[call.flow].push(Outcome {
            sent: call.sent - self.start,
            ended: self.now - self.start,
            is_answered,
        });
    }
}
