//! The simulated clients. They send changes, retry them while the outcome is unknown, and send checks in every
//! consistency mode to any node. Their requests and answers form the history against which the invariants are checked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_consistency::Zookie;
use quorate_core::model::{Decision, Error, ErrorCode, Language, SchemaVersionId, StoreId, StoreRecord};
use quorate_runtime::clock::monotonic;
use quorate_service::{Call, Consistency, DeleteTuples, Explain, StalenessBound};
use rand::RngExt;
use tokio::time::timeout;

use crate::history::{Acknowledged, EPOCH, Mode, Moment, Op, OperationResult, Seen, Verdict, Watched};
use crate::net::{Answered, CLIENTS, Net, Packet, Request};
use crate::sources::Stored;
use crate::suspensions::EnforcedSuspension;
use crate::workload::{Ask, Query, any_change, next_step, schema};

/// Time limit of a request. Its client gives up a little later.
const DEADLINE: Duration = Duration::from_millis(1500);
const PATIENCE: Duration = Duration::from_millis(500);
/// How many changes with a key are kept, to be repeated now and then.
const REPEATABLE: usize = 20;

/// An answer of a node.
#[derive(Debug)]
pub enum Answer {
    Changed { zookie: Zookie, replayed: bool, count: Option<u64>, cursor: Option<String> },
    Checked(Verdict, Zookie),
    Store(StoreRecord),
    Released(SchemaVersionId),
    Watching,
    Enforced(bool),
    Rows(Option<Stored>),
    Register(bool),
}

/// The state that all clients share.
#[derive(Default)]
pub struct RunState {
    /// Tokens from answers, of all stores, for all clients.
    pub tokens: Vec<Zookie>,
    pub stop: bool,
    pub running: usize,
}

/// The state that the clients of one store share.
#[derive(Default)]
pub struct StoreActivity {
    pub history: Vec<Op>,
    pub watched: Vec<Watched>,
    pub suspensions: Vec<EnforcedSuspension>,
    /// The changes that name the version which they replace, each with the index that wrote it.
    pub predecessors: BTreeMap<u64, Option<u64>>,
    /// Changes with a key that were sent.
    repeatable: Vec<(u64, Ask)>,
    /// Deletions that stopped at their limits, with their cursors.
    unfinished: Vec<(DeleteTuples, String)>,
    next_op: u64,
    /// Whether the store was deleted.
    pub deleted: bool,
}

#[derive(Clone)]
pub struct Clients {
    pub net: Net,
    pub nodes: usize,
    /// The time limit of changes and checks.
    pub deadline: Duration,
    pub store: StoreRecord,
    pub run_state: Arc<Mutex<RunState>>,
    pub activity: Arc<Mutex<StoreActivity>>,
}

pub fn call(store: StoreId, staleness: StalenessBound) -> Call {
    let language = Language::Spicedb;
    let deadline = monotonic() + DEADLINE;
    Call {
        store,
        language,
        deadline,
        stream_deadline: None,
        staleness,
        is_full: false,
        at_least: Default::default(),
        has_other_cluster: false,
        zookie_version: None,
        version: None,
        past: Default::default(),
        store_use: Default::default(),
    }
}

/// The request for `ask`.
fn request_of(store: &StoreRecord, ask: Ask, deadline: Duration) -> Request {
    let (store, language) = (store.id, store.language);
    Box::new(move |services| {
        async move {
            let call = Call { language, deadline: monotonic() + deadline, ..call(store, StalenessBound::None) };
            let (zookie, replayed, count, cursor) = match ask {
                Ask::Write(write) => {
                    let written = services.tuples.write_tuples(call, write).await?;
                    (written.zookie, written.replayed, None, None)
                }
                Ask::Schema(schema) => {
                    let written = services.schemas.write_schema(call, schema).await?;
                    (written.zookie, written.replayed, None, None)
                }
                Ask::Replacement(schema, active) => {
                    let (written, _) = services.schemas.replace_schema(call, schema, active).await?;
                    (written.zookie, written.replayed, None, None)
                }
                Ask::Delete(delete) => {
                    let deleted = services.tuples.delete_tuples(call, *delete).await?;
                    (deleted.zookie, deleted.replayed, Some(deleted.count), deleted.cursor)
                }
            };
            Ok(Answer::Changed { zookie, replayed, count, cursor })
        }
        .boxed()
    })
}

impl Clients {
    /// The clients of the default store.
    pub fn new(net: Net, nodes: usize) -> Self {
        Self {
            net,
            nodes,
            deadline: DEADLINE,
            store: StoreRecord::of_default(),
            run_state: Arc::default(),
            activity: Arc::default(),
        }
    }

    pub fn any_node(&self) -> usize {
        self.net.random(|rng| rng.random_range(1..=self.nodes))
    }

    /// Sends one request; `None` if no answer came in time.
    pub async fn ask(&self, node: usize, request: Request) -> Option<Result<Answer, Error>> {
        let answered = self.net.call(CLIENTS, node, |call| Packet::Client { call, request });
        match timeout(self.deadline + PATIENCE, answered).await {
            Ok(Ok(Answered::Client(answer))) => Some(answer),
            Ok(Ok(Answered::Broken { sent: false })) => {
                Some(Err(Error::new(ErrorCode::Unavailable, "connection refused")))
            }
            Ok(Ok(Answered::Broken { sent: true } | Answered::Peer(_)) | Err(_)) | Err(_) => None,
        }
    }

    /// Node and times of an answer, for a request that was sent to `node` at `begun`.
    pub fn seen(&self, node: usize, begun: Moment) -> Seen {
        let (highest, stable, had_lease) = self.net.observe(|observer| {
            (observer.highest(), observer.leases.stable, observer.leases.has_held_since(node, begun.ms))
        });
        Seen { node, begun, ended: self.net.moment(), highest, stable, had_lease }
    }

    /// Writes the first schema. Returns its token.
    pub async fn begin(&self) -> Zookie {
        loop {
            let op = self.number();
            if let Ok(acknowledged) = self.send(op, &schema(0, op)).await {
                let tokens = &self.run_state.lock().tokens;
                let names_it =
                    |token: &&Zookie| (token.store, token.revision.index()) == (self.store.id, acknowledged.index);
                return *tokens.iter().rfind(names_it).expect("it was left there");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The number of a new change.
    pub fn number(&self) -> u64 {
        let mut activity = self.activity.lock();
        activity.next_op += 1;
        activity.next_op
    }

    /// Sends a change once, to any node.
    pub async fn send(&self, op: u64, ask: &Ask) -> Result<Acknowledged, ErrorCode> {
        self.send_to(self.any_node(), op, ask).await
    }

    pub async fn send_to(&self, node: usize, op: u64, ask: &Ask) -> Result<Acknowledged, ErrorCode> {
        self.net.tell(|| format!("change {op}: {ask:?}"));
        let begun = self.net.moment();
        let answer = self.ask(node, request_of(&self.store, ask.clone(), self.deadline)).await;
        let answered = answer.is_some();
        let outcome = match answer {
            Some(Ok(Answer::Changed { zookie, replayed, count, cursor })) => {
                self.run_state.lock().tokens.push(zookie);
                let mut activity = self.activity.lock();
                if let (Ask::Delete(delete), Some(cursor)) = (ask, cursor) {
                    activity.unfinished.push((DeleteTuples::clone(delete), cursor));
                }
                Ok(Acknowledged { index: zookie.revision.index(), replayed, count })
            }
            Some(Err(error)) => Err(error.code),
            Some(Ok(
                Answer::Checked(..)
                | Answer::Store(_)
                | Answer::Released(_)
                | Answer::Watching
                | Answer::Enforced(_)
                | Answer::Rows(_)
                | Answer::Register(_),
            ))
            | None => Err(ErrorCode::OutcomeUnknown),
        };
        let key = ask.key().map(|key| key.as_str().to_owned());
        self.record(self.seen(node, begun), answered, OperationResult::Change { op, key, outcome });
        outcome
    }

    /// A new change, a repetition of an earlier one, or another change under the key of an earlier one.
    fn next_change(&self) -> (u64, Ask) {
        let old = {
            let activity = self.activity.lock();
            let count = activity.repeatable.len();
            let old = self.net.random(|rng| (count > 0 && rng.random_bool(0.15)).then(|| rng.random_range(0..count)));
            old.map(|at| activity.repeatable[at].clone())
        };
        if let Some(old) = old.clone().filter(|_| self.net.random(|rng| rng.random_bool(0.7))) {
            self.net.count("repeated later", 1);
            return old;
        }
        let op = self.number();
        let unfinished = if old.is_none() { self.activity.lock().unfinished.pop() } else { None };
        if let Some(unfinished) = unfinished {
            self.net.count("deletions gone on with", 1);
            return (op, self.net.random(|rng| next_step(rng, op, unfinished)));
        }
        let time = self.net.observe(|observer| observer.cluster_time()).max(EPOCH + self.net.now());
        let new = self.net.random(|rng| any_change(rng, op, time));
        match old {
            Some((_, old)) => (op, new.with_key(old.key().cloned())),
            None => (op, new),
        }
    }

    /// Sends a change. If it has a key, mostly repeats it while its outcome is unknown.
    pub async fn send_and_repeat(&self, op: u64, ask: &Ask) {
        for _ in 0..4 {
            let outcome = self.send(op, ask).await;
            let again = ask.key().is_some() && self.net.random(|rng| rng.random_bool(0.8));
            if outcome.err() != Some(ErrorCode::OutcomeUnknown) || !again {
                break;
            }
            self.net.count("repeated at once", 1);
        }
    }

    /// Makes a change, and keeps it to be repeated later if it has a key.
    async fn change(&self) {
        let (op, ask) = self.next_change();
        self.send_and_repeat(op, &ask).await;
        if ask.key().is_some() {
            let mut activity = self.activity.lock();
            if activity.repeatable.iter().any(|(known, _)| *known == op) {
                return;
            }
            if activity.repeatable.len() == REPEATABLE {
                let at = self.net.random(|rng| rng.random_range(0..REPEATABLE));
                activity.repeatable.swap_remove(at);
            }
            activity.repeatable.push((op, ask));
        }
    }

    pub async fn check(&self, mode: Option<Mode>, query: Query, node: usize) -> Result<(u64, Verdict), ErrorCode> {
        let (mode, consistency, staleness) = self.demand(mode);
        if let Mode::AtLeast(token) | Mode::Exact(token) = mode
            && self.net.observe(|observer| observer.applied(node)) < token
        {
            self.net.count("checks that wait", 1);
        }
        let (store, deadline) = (self.store.id, self.deadline);
        let item = query.item();
        let begun = self.net.moment();
        let request: Request = Box::new(move |services| {
            async move {
                let call = Call { deadline: monotonic() + deadline, ..call(store, staleness) };
                let answer = services.checks.check(call, (&consistency).into(), item, Explain::No).await?;
                let verdict = match answer.answer.decision {
                    Decision::Allowed => Verdict::Allowed,
                    Decision::Denied => Verdict::Denied,
                    Decision::Conditional { .. } => Verdict::Conditional,
                };
                Ok(Answer::Checked(verdict, answer.zookie))
            }
            .boxed()
        });
        let answer = self.ask(node, request).await;
        let answered = answer.is_some();
        let found = match answer {
            Some(Ok(Answer::Checked(verdict, zookie))) => {
                self.run_state.lock().tokens.push(zookie);
                Ok((zookie.revision.index(), verdict))
            }
            Some(Err(error)) => Err(error.code),
            Some(Ok(
                Answer::Changed { .. }
                | Answer::Store(_)
                | Answer::Released(_)
                | Answer::Watching
                | Answer::Enforced(_)
                | Answer::Rows(_)
                | Answer::Register(_),
            ))
            | None => Err(ErrorCode::DeadlineExceeded),
        };
        if let (StalenessBound::Within { local_only: true, .. }, Err(ErrorCode::Unavailable)) = (staleness, &found) {
            self.net.count("bounded reads refused", 1);
        }
        self.record(self.seen(node, begun), answered, OperationResult::Check { mode, query, found });
        found
    }

    fn demand(&self, mode: Option<Mode>) -> (Mode, Consistency, StalenessBound) {
        let token = {
            let tokens = &self.run_state.lock().tokens;
            // Only the newer half: old tokens show little.
            let range = tokens.len() / 2..tokens.len();
            tokens[self.net.random(|rng| rng.random_range(range))]
        };
        let index = token.revision.index();
        let mode = mode.unwrap_or_else(|| {
            self.net.random(|rng| match rng.random_range(0..11) {
                0..3 => Mode::Full,
                3..6 => Mode::AtLeast(index),
                6 => Mode::Exact(index),
                7..9 => Mode::Within(rng.random_range(50..600)),
                9 => Mode::Lag(rng.random_range(0..5)),
                _ => Mode::Latency,
            })
        });
        let latency = Consistency::MinimizeLatency;
        match mode {
            Mode::Full => (mode, Consistency::FullyConsistent, StalenessBound::None),
            Mode::AtLeast(_) => (mode, Consistency::AtLeastAsFresh(token.encode()), StalenessBound::None),
            Mode::Exact(_) => (mode, Consistency::AtExactSnapshot(token.encode()), StalenessBound::None),
            Mode::Within(ms) => {
                let local_only = self.net.random(|rng| rng.random_bool(0.5));
                (mode, latency, StalenessBound::Within { bound: Duration::from_millis(ms), local_only })
            }
            Mode::Lag(entries) => (mode, latency, StalenessBound::Lag(entries)),
            Mode::Latency => (mode, latency, StalenessBound::None),
        }
    }

    fn record(&self, seen: Seen, answered: bool, did: OperationResult) {
        let op = Op { seen, answered, did };
        self.net.tell(|| format!("{op:?}"));
        self.activity.lock().history.push(op);
    }

    /// One client, until the end of the run.
    pub async fn work(self, changes: f64) {
        self.run_state.lock().running += 1;
        while !self.run_state.lock().stop {
            let pause = self.net.random(|rng| rng.random_range(1..40));
            tokio::time::sleep(Duration::from_millis(pause)).await;
            if self.net.random(|rng| rng.random_bool(changes)) {
                self.change().await;
            } else {
                let query = self.net.random(Query::any);
                let _ = self.check(None, query, self.any_node()).await;
            }
        }
        self.run_state.lock().running -= 1;
    }

    /// After the faults: waits until every node has answered with full consistency, or reported that the store is
    /// deleted. Returns the highest index in these answers.
    pub async fn ask_all(self) -> u64 {
        let deleted = self.activity.lock().deleted;
        let mut highest = 0;
        for node in 1..=self.nodes {
            loop {
                let query = self.net.random(Query::any);
                match self.check(Some(Mode::Full), query, node).await {
                    Ok((index, _)) => {
                        highest = highest.max(index);
                        break;
                    }
                    Err(ErrorCode::StoreGone) if deleted => break,
                    Err(_) => {}
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        highest
    }

    /// The index up to which each watcher received everything. Omits a deleted store, which sends nothing more.
    pub fn watched_through(&self) -> Vec<u64> {
        let activity = self.activity.lock();
        activity.watched.iter().filter(|_| !activity.deleted).map(|watched| watched.through).collect()
    }
}
