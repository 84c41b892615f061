//! The client that workloads use (a "process" in Jepsen's terms): sends one request at a time, and records each with
//! its outcome. Also `RunContext`, the state that all tasks of a run share, including the "suspects" (checks about
//! recently granted users, which other clients repeat at the edge sidecars).

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

use super::{LogCapture, Recorder};
use crate::cluster::{Client, Cluster};
use crate::history::{FloorsInForce, Invocation, Mode, Operation, Outcome, Request, Token, Update, Workload, Write};
use crate::history::{Relationship, SharedEntries, Store, WatchSession};

/// Zookies that are kept for readers of exact snapshots.
const TOKENS_KEPT: usize = 200;
/// Queries that edges are asked repeatedly. Some are about users who were let in when an edge wrote its copy.
const SUSPECTS_KEPT: usize = 200;
/// Versions of the schema that requests name: the last one, and one that is mostly retired.
const VERSIONS_KEPT: usize = 2;
/// Pause of a client after a failure.
const BACK_OFF: Duration = Duration::from_millis(40);
/// Time limit for a request that is not part of the history.
const LOOK_LIMIT: Duration = Duration::from_secs(3);
/// Difference between two process numbers of a client, which takes the next one after an unknown outcome.
const STRIDE: u64 = 10_000;

/// Numbers of clients that come after the workloads, above all of theirs.
pub(super) const AUDITOR: u64 = 5_000;
pub(super) const TENANT: u64 = 5_050;
pub(super) const LAST_PASS: u64 = 5_100;
pub(super) const IDLE: u64 = 6_000;
pub(super) const OF_FAULTS: u64 = 7_000;

/// The state that all tasks of a run share.
#[derive(Clone)]
pub struct RunContext {
    pub cluster: Arc<Cluster>,
    /// The history.
    pub recorder: Arc<Recorder>,
    /// The operations that have ended since the runner last counted.
    pub uncounted: Arc<Mutex<Vec<Operation>>>,
    /// Stops all tasks when it is cancelled.
    pub stop: CancellationToken,
    /// Seed of all random choices.
    pub seed: u64,
    /// How many registers were set up.
    pub registers: u64,
    /// How long a client waits between two requests.
    pub pace: Duration,
    /// How long an expired relationship is kept, in milliseconds.
    pub grace_ms: u64,
    /// Zookies from earlier answers, for all clients.
    pub tokens: Arc<Mutex<VecDeque<Token>>>,
    /// The cluster's names for the last versions of the schema that it was given to keep.
    pub versions: Arc<Mutex<VecDeque<String>>>,
    /// Queries about users who were let in lately, for clients that ask edges.
    pub suspects: Arc<Mutex<VecDeque<Relationship>>>,
    /// The sessions of watchers.
    pub watches: Arc<Mutex<Vec<WatchSession>>>,
    /// How many entries the watchers of the default store have received, together.
    pub watched: Arc<AtomicU64>,
    /// All entries that watchers received, each once.
    pub entries: Arc<Mutex<SharedEntries>>,
    /// The log so far, if the cluster does not keep it until the end.
    pub capture: Option<Arc<LogCapture>>,
    /// The wrong answers to cluster keys.
    pub incidents: Arc<Mutex<Vec<crate::history::Incident>>>,
    /// How many clients faults have made.
    pub clients_of_faults: Arc<AtomicU64>,
}

impl RunContext {
    /// Waits for a while, or until the load stops.
    pub(crate) async fn wait(&self, lasts: Duration) {
        tokio::select! {
            () = tokio::time::sleep(lasts) => {}
            () = self.stop.cancelled() => {}
        }
    }
}

pub struct ClientProcess {
    pub(super) stage: RunContext,
    pub(super) random: StdRng,
    workload: Workload,
    store: Store,
    number: u64,
    process: u64,
    names: u64,
    clients: Vec<Client>,
}

impl ClientProcess {
    /// A client with a number of its own.
    pub fn new(stage: &RunContext, workload: Workload, number: u64) -> Self {
        let clients = clients_of_nodes(stage, Store::Default, number);
        let random = StdRng::seed_from_u64(stage.seed.wrapping_mul(1_000_003).wrapping_add(number));
        let store = Store::Default;
        Self { stage: stage.clone(), random, workload, store, number, process: number, names: 0, clients }
    }

    /// The same client, for this store.
    pub fn in_store(self, store: Store) -> Self {
        let clients = clients_of_nodes(&self.stage, store, self.number);
        Self { store, clients, ..self }
    }

    /// The same client, with a long deadline.
    pub(super) fn patient(mut self) -> Self {
        self.clients = self.clients.into_iter().map(Client::patient).collect();
        self
    }

    /// The same client, whose writes wait until every edge decides by them.
    pub(super) fn enforcing(mut self) -> Self {
        self.clients = self.clients.into_iter().map(Client::enforcing).collect();
        self
    }

    /// The same client, which can ask edges as well.
    pub(super) fn at_edges(mut self) -> Self {
        let cluster = &self.stage.cluster;
        self.clients.extend(cluster.edges().map(|edge| cluster.client(edge)));
        self
    }

    /// Makes it wait so long before the second page of a listing.
    pub(super) fn pause_between_pages(&mut self, pause: Duration) {
        self.clients = self.clients.iter().map(|client| client.clone().pausing(pause)).collect();
    }

    /// Whether the run is over.
    pub(super) fn is_over(&self) -> bool {
        self.stage.stop.is_cancelled()
    }

    /// A unique name.
    pub fn name(&mut self) -> String {
        self.names += 1;
        format!("c{}-{}", self.number, self.names)
    }

    /// A random node.
    pub(super) fn any_node(&mut self) -> usize {
        self.random.random_range(1..=self.clients.len())
    }

    /// A random node that is no edge.
    pub(super) fn any_member(&mut self) -> usize {
        self.random.random_range(1..=self.stage.cluster.size())
    }

    /// Another node than this, if there is one.
    pub(super) fn other_node(&mut self, than: usize) -> usize {
        let all = self.clients.len();
        (than - 1 + self.random.random_range(1..all.max(2))) % all + 1
    }

    /// Sends a request to a node. Returns the index of the invocation, which identifies the answer, and the outcome.
    pub async fn ask(&mut self, node: usize, request: Request) -> (u64, Outcome) {
        let f = request.name();
        let invocation = Invocation { workload: self.workload, node, store: self.store, request };
        let start = self.stage.recorder.now();
        let index = self.stage.recorder.invoke(self.process, &invocation);
        let outcome = self.clients[node - 1].perform(&invocation.request, &self.clients).await;
        self.stage.recorder.complete(self.process, f, &outcome);
        let Invocation { workload, store, request, .. } = invocation;
        let (process, end) = (self.process, self.stage.recorder.now());
        let operation =
            Operation { index, process, workload, node, store, start, end, request, outcome: outcome.clone() };
        self.stage.uncounted.lock().expect("nothing panics while it holds the operations").push(operation);
        match &outcome {
            Outcome::Ok(answer) => {
                if let Some(at) = answer.index() {
                    self.keep(Token { index: at, from: index });
                }
            }
            Outcome::Info(_) => {
                self.process += STRIDE;
                tokio::time::sleep(BACK_OFF).await;
            }
            Outcome::Fail(_) => tokio::time::sleep(BACK_OFF).await,
        }
        tokio::time::sleep(self.stage.pace).await;
        (index, outcome)
    }

    fn keep(&mut self, token: Token) {
        // A part of them is enough. Zookies of the setup, or of another store, are of no use to others.
        if self.workload == Workload::Setup || !self.store.is_default() || !self.random.random_bool(0.1) {
            return;
        }
        let mut tokens = self.stage.tokens.lock().expect("nothing panics while it holds the zookies");
        if tokens.len() == TOKENS_KEPT {
            let out = self.random.random_range(0..TOKENS_KEPT);
            tokens.remove(out);
        }
        tokens.push_back(token);
    }

    /// A zookie from any earlier answer.
    pub(super) fn any_token(&mut self) -> Option<Token> {
        let tokens = self.stage.tokens.lock().expect("nothing panics while it holds the zookies");
        (!tokens.is_empty()).then(|| tokens[self.random.random_range(0..tokens.len())])
    }

    /// Makes others ask edges this query.
    pub(super) fn suspect(&self, query: Relationship) {
        let mut suspects = self.stage.suspects.lock().expect("nothing panics while it holds the suspects");
        suspects.push_back(query);
        if suspects.len() > SUSPECTS_KEPT {
            suspects.pop_front();
        }
    }

    /// Queries for edges: the newest half in the order in which they came, after some older ones.
    pub(super) fn suspects(&mut self, most: usize) -> Vec<Relationship> {
        let suspects = self.stage.suspects.lock().expect("nothing panics while it holds the suspects");
        let older = suspects.len().saturating_sub(most / 2);
        let some = if older > 0 { most / 2 } else { 0 };
        let mut chosen: Vec<Relationship> =
            (0..some).map(|_| suspects[self.random.random_range(0..older)].clone()).collect();
        chosen.extend(suspects.iter().skip(older).cloned());
        chosen
    }

    /// Lets others name a version of the schema.
    pub(super) fn offer(&self, version: &str) {
        let mut versions = self.stage.versions.lock().expect("nothing panics while it holds the versions");
        versions.retain(|known| known != version);
        versions.push_back(version.to_owned());
        if versions.len() > VERSIONS_KEPT {
            versions.pop_front();
        }
    }

    /// The version of the schema that was kept last, if there is one; now and then the one before it.
    pub(super) fn any_version(&mut self) -> Option<String> {
        let versions = self.stage.versions.lock().expect("nothing panics while it holds the versions");
        if self.random.random_bool(0.2) { versions.front().cloned() } else { versions.back().cloned() }
    }

    /// A random promise.
    pub(super) fn any_mode(&mut self) -> Mode {
        match (self.random.random_range(0..6), self.any_token()) {
            (0, Some(token)) => Mode::Fresh(token),
            (1, Some(token)) => Mode::Exact(token),
            (2, _) => Mode::Full,
            (3, _) => Mode::Stale(self.random.random_range(0..500)),
            (4, _) => Mode::Lag(self.random.random_range(0..50)),
            (_, _) => Mode::Minimal,
        }
    }

    /// Writes. Returns the zookie, if the write was acknowledged.
    pub(super) async fn write(&mut self, node: usize, updates: Vec<Update>) -> Option<Token> {
        let write = Write { op: self.name(), only_if: vec![], updates, idempotency_key: None, undoes: None };
        let (from, outcome) = self.ask(node, Request::Write(write)).await;
        token_of(from, &outcome)
    }

    /// Checks. Returns the zookie, if the check was answered.
    pub(super) async fn check(&mut self, node: usize, mode: Mode, queries: &[Relationship]) -> Option<Token> {
        let (from, outcome) = self.ask(node, Request::Check { mode, queries: queries.to_vec() }).await;
        token_of(from, &outcome)
    }

    /// The floors that a node reports; `None` if it does not in time. Not part of the history.
    pub(super) async fn floors(&self, node: usize) -> Option<FloorsInForce> {
        tokio::time::timeout(LOOK_LIMIT, self.clients[node - 1].floors()).await.ok()?.ok()
    }

    /// Asks whether content may be changed. Returns the zookie to store with it, if there was an answer.
    pub(super) async fn content_check(&mut self, node: usize, query: &Relationship) -> Option<Token> {
        let (from, outcome) = self.ask(node, Request::ContentCheck { query: query.clone() }).await;
        token_of(from, &outcome)
    }
}

/// The linearizable reads of every odd process name no consistency, unless an earlier program, whose default is weaker, may
/// answer them.
fn clients_of_nodes(stage: &RunContext, store: Store, number: u64) -> Vec<Client> {
    let relies_on_default = !number.is_multiple_of(2) && !stage.cluster.is_mixed();
    let clients = (1..=stage.cluster.size()).map(|node| stage.cluster.client_in(store, node));
    clients.map(|client| if relies_on_default { client.relying_on_default() } else { client }).collect()
}

fn token_of(from: u64, outcome: &Outcome) -> Option<Token> {
    match outcome {
        Outcome::Ok(answer) => Some(Token { index: answer.index()?, from }),
        Outcome::Fail(_) | Outcome::Info(_) => None,
    }
}
