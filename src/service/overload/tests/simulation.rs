//! One slow CPU in virtual time, around the real [`Turns`], [`FairQueue`] and [`ConcurrencyLimit`].
//!
//! A call lies in its socket, is read, waits for its turn, and is decoded. Bulk checks, cold checks and lists then wait for a thread.
//! Only lists are cancelled. There are no memory limits and no Raft, and the costs are estimates.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use quorate_runtime::sharing::Client;
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::overload::concurrency_limit::{ConcurrencyLimit, Ending, List, MinLimit};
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
/// The batches of a list that fit into the buffers before its reader.
const BATCHES_AHEAD: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Check,
    ColdCheck,
    Bulk,
    List(ListShape),
    Write,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ListShape {
    /// Of each page.
    pub(super) batches: u32,
    pub(super) batch_time: Duration,
    pub(super) pages: u32,
    pub(super) has_inline_results: bool,
    /// The time in which the client reads a batch.
    pub(super) reading_time: Duration,
    /// Otherwise the client cancels at its timeout, as over HTTP.
    pub(super) sends_timeout: bool,
}

pub(super) const LIST: ListShape = ListShape {
    batches: 10,
    batch_time: Duration::from_millis(3),
    pages: 1,
    has_inline_results: false,
    reading_time: Duration::ZERO,
    sends_timeout: true,
};

impl Kind {
    /// The time on the network thread, the steps on the pool, and the time of each step.
    fn costs(self) -> (Duration, u32, Duration) {
        match self {
            Self::Check => (CHECK, 0, Duration::ZERO),
            Self::ColdCheck => (CHECK, 1, CHECK * 4),
            Self::Bulk => (CHECK * 5 / 2, 1, CHECK * 15 / 2),
            Self::List(shape) => (CHECK * 3, shape.batches, shape.batch_time),
            Self::Write => (CHECK * 5 / 2, 0, Duration::ZERO),
        }
    }

    /// The CPU time of a call, with all its pages.
    pub(super) fn work(self) -> Duration {
        let (network, steps, step) = self.costs();
        (network + step * steps) * if let Self::List(shape) = self { shape.pages } else { 1 }
    }
}

/// Equal calls on connections of their own.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flow {
    pub(super) kind: Kind,
    pub(super) store: &'static str,
    pub(super) timeout: Option<Duration>,
    pub(super) connections: usize,
    /// The CPU time of the calls that are sent at random moments.
    pub(super) work: Duration,
    /// Each worker sends its next call when its last one has ended.
    pub(super) workers: usize,
    pub(super) start: Duration,
    /// The time over which the calls are sent; zero for a burst.
    pub(super) duration: Duration,
}

/// How a call, with all its pages, has ended, in time since the start.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outcome {
    pub(super) sent: Duration,
    pub(super) ended: Duration,
    /// Whether its client got the answer in time.
    pub(super) is_answered: bool,
}

/// The position of a call among all calls, in the order of their arrival.
type CallNumber = usize;

#[derive(Clone, Copy)]
struct Request {
    flow: usize,
    connection: usize,
    page: u32,
    first_page_sent: Instant,
}

struct Call {
    request: Request,
    sent: Instant,
    /// The client's timeout less the node's margin, from the arrival.
    deadline: Option<Instant>,
    steps: u32,
    is_over: bool,
    /// For a list: when it was decoded, the limit that it has entered, and when its client has read what is made.
    began: Instant,
    limit: Option<Work>,
    read_at: Instant,
    waits_for_reader: bool,
}

enum Event {
    Send(Request),
    Timeout(CallNumber, Ending),
    ReaderHasRoom(CallNumber),
    Pause(Duration),
}

struct Node<'a> {
    flows: &'a [Flow],
    clients: Vec<Client>,
    start: Instant,
    now: Instant,
    /// By their time, and then by the order in which they were scheduled.
    events: BTreeMap<(Instant, usize), Event>,
    scheduled: usize,
    calls: Vec<Call>,
    turns: Turns<CallNumber>,
    pool: FairQueue<CallNumber>,
    limits: HashMap<(&'static str, Work), ConcurrencyLimit<CallNumber>>,
    stores_with_losses: HashSet<&'static str>,
    /// With the rest of the step.
    running: VecDeque<(CallNumber, Running, Duration)>,
    /// The last write that each connection has begun.
    last_writes: HashMap<usize, CallNumber>,
    outcomes: Vec<Vec<Outcome>>,
}

/// The rule that is broken.
pub(super) type Violation = &'static str;

pub(super) fn ensure(holds: bool, rule: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(rule) }
}

/// The outcomes of each flow's calls.
pub(super) fn run(flows: &[Flow], random: &mut StdRng) -> Result<Vec<Vec<Outcome>>, Violation> {
    run_with_pause(flows, Duration::ZERO..Duration::ZERO, random)
}

/// The same for a node that does nothing during `pause`.
pub(super) fn run_with_pause(
    flows: &[Flow],
    pause: Range<Duration>,
    random: &mut StdRng,
) -> Result<Vec<Vec<Outcome>>, Violation> {
    let start = Instant::now();
    let client = |flow: &Flow| Client { is_change: flow.kind == Kind::Write, ..Client::new(flow.store, "app") };
    let mut node = Node {
        flows,
        clients: flows.iter().map(client).collect(),
        start,
        now: start,
        events: BTreeMap::new(),
        scheduled: 0,
        calls: Vec::new(),
        turns: Turns::default(),
        pool: FairQueue::new(THREADS, SECOND),
        limits: HashMap::new(),
        stores_with_losses: HashSet::new(),
        running: VecDeque::new(),
        last_writes: HashMap::new(),
        outcomes: vec![Vec::new(); flows.len()],
    };
    for (at, flow) in flows.iter().enumerate() {
        for _ in 0..flow.work.as_nanos() / flow.kind.work().as_nanos() + flow.workers as u128 {
            let connection = at + flows.len() * random.random_range(0..flow.connections);
            let spread = if flow.workers > 0 { SECOND } else { flow.duration };
            node.send(at, connection, start + flow.start + spread.mul_f64(random.random()));
        }
    }
    node.schedule(start + pause.start, Event::Pause(pause.end - pause.start));
    loop {
        let began = node.now;
        while let Some(event) = node.events.first_entry().filter(|event| event.key().0 <= began) {
            let ((at, _), event) = event.remove_entry();
            node.handle(at, event)?;
        }
        node.give_turn()?;
        // The pool gets a fifth of the CPU, or all that the network leaves.
        node.evaluate(if node.now > began { (node.now - began).min(SECOND) / 4 } else { SLICE })?;
        if node.now == began {
            let Some(((next, _), _)) = node.events.first_key_value() else { break };
            node.now = began.max(*next);
        }
    }
    ensure(node.calls.iter().all(|call| call.is_over), "every call ends")?;
    ensure(node.limits.is_empty(), "no limit remains")?;
    Ok(node.outcomes)
}

impl Node<'_> {
    fn schedule(&mut self, at: Instant, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    fn send(&mut self, flow: usize, connection: usize, at: Instant) {
        self.schedule(at, Event::Send(Request { flow, connection, page: 0, first_page_sent: at }));
    }

    fn flow(&self, call: CallNumber) -> Flow {
        self.flows[self.calls[call].request.flow]
    }

    fn list(&self, call: CallNumber) -> List {
        let Call { request, began, .. } = self.calls[call];
        List { number: call as u64, began, is_first_page: request.page == 0 }
    }

    fn handle(&mut self, at: Instant, event: Event) -> Result<(), Violation> {
        match event {
            Event::Send(request) => self.accept(request, at),
            Event::Pause(time) => self.now += time,
            Event::Timeout(call, _) | Event::ReaderHasRoom(call) if self.calls[call].is_over => {}
            Event::Timeout(call, ending) => {
                let Call { began, waits_for_reader, .. } = self.calls[call];
                if !waits_for_reader && (ending == Ending::Late || self.now - began > SECOND) {
                    self.stores_with_losses.insert(self.flow(call).store);
                }
                self.leave_limit(call, ending);
                self.refuse(call)?;
            }
            Event::ReaderHasRoom(call) => {
                self.calls[call].waits_for_reader = false;
                self.update_limit(call, ConcurrencyLimit::resume);
                self.queue_step(call);
            }
        }
        Ok(())
    }

    fn accept(&mut self, request: Request, sent: Instant) {
        self.now += READ;
        let (flow, client, now) = (self.flows[request.flow], &self.clients[request.flow], self.now);
        let timeout = flow.timeout.filter(|_| !matches!(flow.kind, Kind::List(ListShape { sends_timeout: false, .. })));
        let deadline = timeout.map(|timeout| now + timeout - timeout.min(SECOND) / 10);
        let wait = Wait::for_turn(now, timeout, DEFAULT_TIMEOUT, client.is_change);
        self.turns.push(client, request.connection, self.calls.len(), wait, now);
        let (began, read_at) = (now, now);
        let (steps, is_over, limit, waits_for_reader) = (0, false, None, false);
        self.calls.push(Call { request, sent, deadline, steps, is_over, began, limit, read_at, waits_for_reader });
    }

    fn give_turn(&mut self) -> Result<(), Violation> {
        let began = self.now;
        for Dequeued { item: call, is_late } in self.turns.take(began) {
            let Call { request, deadline, .. } = self.calls[call];
            if self.flow(call).kind == Kind::Write {
                ensure(is_late || deadline.is_none_or(|at| began < at), "no write begins after its deadline")?;
                ensure(!is_late || deadline.is_some(), "a write without a deadline does not expire")?;
                ensure(self.last_writes.insert(request.connection, call) < Some(call), "changes keep their order")?;
            }
            if is_late { self.refuse(call)? } else { self.begin(call)? }
        }
        Ok(())
    }

    fn begin(&mut self, call: CallNumber) -> Result<(), Violation> {
        let (flow, Call { request, sent, deadline, .. }) = (self.flow(call), &self.calls[call]);
        let client = &self.clients[request.flow];
        let timeout = deadline.map(|at| (at, Ending::Late)).or(flow.timeout.map(|it| (*sent + it, Ending::Cancelled)));
        if matches!(flow.kind, Kind::Bulk | Kind::List(_)) && !self.pool.admits_call(client, self.now) {
            return self.refuse(call);
        }
        self.now += flow.kind.costs().0 - READ;
        self.calls[call].began = self.now;
        if let (Kind::List(_), Some((at, ending))) = (flow.kind, timeout) {
            self.schedule(at, Event::Timeout(call, ending));
        }
        self.next_step(call)
    }

    fn next_step(&mut self, call: CallNumber) -> Result<(), Violation> {
        let (kind, steps) = (self.flow(call).kind, self.calls[call].steps);
        if steps == kind.costs().1 {
            self.leave_limit(call, Ending::Complete);
            return self.end(call, true);
        }
        let Kind::List(shape) = kind else {
            self.queue_step(call);
            return Ok(());
        };
        if steps == 0 && shape.has_inline_results {
            return self.enter_limit(call, Work::ShortList);
        }
        if steps == 1 {
            self.leave_limit(call, Ending::Complete);
            return self.enter_limit(call, if shape.pages > 1 { Work::LongPage } else { Work::LongList });
        }
        let read_at = self.calls[call].read_at.max(self.now) + shape.reading_time;
        self.calls[call].read_at = read_at;
        if steps >= BATCHES_AHEAD && read_at > self.now + shape.reading_time * BATCHES_AHEAD {
            self.calls[call].waits_for_reader = true;
            self.update_limit(call, ConcurrencyLimit::pause);
            self.schedule(read_at - shape.reading_time * BATCHES_AHEAD, Event::ReaderHasRoom(call));
        } else {
            self.queue_step(call);
        }
        Ok(())
    }

    fn queue_step(&mut self, call: CallNumber) {
        let Call { request, deadline, limit, .. } = self.calls[call];
        let wait = match self.flow(call).kind {
            Kind::List(_) => Wait::UNLIMITED,
            _ => Wait::for_thread(self.now, deadline.unwrap_or(self.now + DEFAULT_TIMEOUT), SECOND),
        };
        self.pool.push(&self.clients[request.flow], limit.unwrap_or(Work::Call), call, wait, self.now);
    }

    fn enter_limit(&mut self, call: CallNumber, work: Work) -> Result<(), Violation> {
        let limit = self.limits.get(&(self.flow(call).store, work));
        if limit.is_some_and(|limit| !limit.has_room_for(self.list(call))) {
            return self.refuse(call);
        }
        self.calls[call].limit = Some(work);
        let waits = !self.update_limit(call, |limit, list| limit.enter(list, call)).contains(&call);
        ensure(!waits || self.stores_with_losses.contains(self.flow(call).store), "until a loss, no list waits")?;
        ensure(!waits || self.calls[call].request.page == 0, "a later page never waits")
    }

    fn leave_limit(&mut self, call: CallNumber, ending: Ending) {
        let now = self.now;
        self.update_limit(call, |limit, list| limit.leave(list, ending, now));
        self.calls[call].limit = None;
    }

    /// Returns the lists that get a permit.
    fn update_limit(
        &mut self,
        call: CallNumber,
        change: impl FnOnce(&mut ConcurrencyLimit<CallNumber>, List) -> Vec<CallNumber>,
    ) -> Vec<CallNumber> {
        let Some(work) = self.calls[call].limit else { return Vec::new() };
        let (name, list) = ((self.flow(call).store, work), self.list(call));
        let limit = self.limits.entry(name).or_insert_with(|| ConcurrencyLimit::new(MinLimit::new(1, THREADS), SECOND));
        let granted = change(limit, list);
        if limit.is_idle() {
            self.limits.remove(&name);
        }
        granted.iter().for_each(|call| self.queue_step(*call));
        granted
    }

    /// The threads share the CPU for `time`.
    fn evaluate(&mut self, mut time: Duration) -> Result<(), Violation> {
        while !time.is_zero() {
            while let Some((Dequeued { item: call, is_late }, running)) = self.pool.pop(self.now) {
                let (kind, Call { steps, deadline, is_over, .. }) = (self.flow(call).kind, &self.calls[call]);
                ensure(!is_late || *steps == 0, "a begun stream is never shed")?;
                // A list ends by its `Event::Timeout`.
                let is_expired = !matches!(kind, Kind::List(_)) && deadline.is_some_and(|at| at <= self.now);
                if *is_over {
                    self.pool.finish(running, Duration::ZERO);
                } else if is_late || is_expired {
                    self.pool.finish(running, Duration::ZERO);
                    self.refuse(call)?;
                } else {
                    self.running.push_back((call, running, kind.costs().2));
                }
            }
            let Some((call, running, rest)) = self.running.pop_front() else { break };
            let step = self.flow(call).kind.costs().2;
            if self.calls[call].is_over {
                self.pool.finish(running, step - rest);
                continue;
            }
            let spent = time.min(rest).min(SLICE);
            (self.now, time) = (self.now + spent, time - spent);
            if spent < rest {
                self.running.push_back((call, running, rest - spent));
            } else {
                self.pool.finish(running, step);
                self.calls[call].steps += 1;
                self.next_step(call)?;
            }
        }
        Ok(())
    }

    fn refuse(&mut self, call: CallNumber) -> Result<(), Violation> {
        self.now += READ;
        self.end(call, false)
    }

    fn end(&mut self, call: CallNumber, is_complete: bool) -> Result<(), Violation> {
        ensure(!std::mem::replace(&mut self.calls[call].is_over, true), "every call ends once")?;
        let (flow, Call { request, sent, .. }) = (self.flow(call), &self.calls[call]);
        let (request, ended) = (*request, self.now - self.start);
        let is_answered = is_complete && flow.timeout.is_none_or(|timeout| self.now <= *sent + timeout);
        if is_answered && matches!(flow.kind, Kind::List(shape) if request.page + 1 < shape.pages) {
            self.schedule(self.now, Event::Send(Request { page: request.page + 1, ..request }));
            return Ok(());
        }
        self.outcomes[request.flow].push(Outcome { sent: request.first_page_sent - self.start, ended, is_answered });
        if flow.workers > 0 && ended < flow.start + flow.duration {
            self.send(request.flow, request.connection, self.now);
        }
        Ok(())
    }
}
