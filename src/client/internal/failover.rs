//! Makes a call on the nodes of a cluster: they are tried in order for as long as the call certainly had no effect, or
//! cannot take effect twice.
//!
//! A frozen machine still accepts connections, and a request that is sent there stays without an answer. So nothing is
//! sent to a node that has not answered a probe of its health, and a node is probed while a call waits for it.

use std::fmt::Display;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, Either, select};
use futures::stream::FuturesUnordered;
use quorate_core::model::Effect;
use quorate_io::{GrpcEndpoint, Resolver};
use tokio::time::Instant;
use tonic::{Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;

use super::call_error::{CallError, CallKind, came_too_late};
use super::connection::{Connection, MAX_SILENCE};
use super::endpoint::SetupError;
use super::request_headers::Attempt;

/// For callers that set no time limit of their own.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time that a node allows for a stream.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3600);
/// How long a node may take to answer a probe before the next endpoint is tried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// With [`Probing::Eager`]: how long a call waits before each probe, and how long the probe may take.
const EAGER_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause before the nodes are asked again about a write with an idempotency key whose outcome is unknown.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The longest wait before a write with an idempotency key is hedged. An awaited write waits 10.5 seconds for a node that is down.
const MAX_WRITE_PATIENCE: Duration = Duration::from_secs(12);

/// The time limit of calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timeout {
    /// For a call with all of its attempts.
    Total(Duration),
    /// For each attempt. Retries end after this time too, or after [`DEFAULT_TIMEOUT`] if that is shorter.
    PerAttempt(Duration),
    /// Calls begin streams, which last as long as they are read. A stream breaks long after its call was answered, so that
    /// answer says nothing about the node when the next stream begins.
    Streams,
}

impl Timeout {
    /// How long a call waits for silent nodes, and repeats a write whose outcome is unknown.
    fn retry_window(self) -> Duration {
        match self {
            Self::Total(timeout) => timeout,
            Self::PerAttempt(timeout) => timeout.min(DEFAULT_TIMEOUT),
            Self::Streams => DEFAULT_TIMEOUT,
        }
    }

    /// The time for an attempt that begins now, in a call whose retry window ends at `deadline`.
    fn for_attempt(self, deadline: Instant) -> Duration {
        match self {
            Self::Total(_) => deadline.saturating_duration_since(Instant::now()),
            Self::PerAttempt(timeout) => timeout,
            Self::Streams => MAX_TIMEOUT,
        }
    }
}

/// How calls find out that a node is frozen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probing {
    /// A node is probed before the first call. A call leaves a node that has been silent for three seconds.
    Patient,
    /// For the reads of an edge, which a gateway awaits for only 1.5 seconds. A call is sent at once. Within a second, it leaves a
    /// node that is silent or not serving. Probes use the connection of the call, since a new one takes too long.
    Eager,
}

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// The server is serving, or at least answers, if it has no health service.
    Serving,
    /// The server says that it is not serving.
    NotServing,
    /// There is no connection.
    Unreachable,
}

/// The nodes of one cluster. Connections are kept for as long as they answer.
#[derive(Debug)]
pub struct Failover {
    nodes: Vec<Node>,
    /// The node that answered last, which is asked first next time.
    preferred: AtomicUsize,
    timeout: Timeout,
    /// Whether retries and failed nodes are `tracing` events. Edges, connectors and commands report failures in their own way.
    has_events: bool,
}

/// The node that answered last, for a stream that stays there.
#[derive(Clone)]
pub struct ServingNode {
    failover: Arc<Failover>,
    at: usize,
}

impl ServingNode {
    pub(crate) fn health(&self) -> BoxFuture<'_, Health> {
        self.failover.health(self.at)
    }

    /// Lets later calls begin at another node.
    pub fn pass_over(&self, cause: &str) {
        self.failover.pass_over(self.at, cause);
    }
}

#[derive(Debug)]
struct Node {
    endpoint: String,
    connection: Arc<Connection>,
    probing: Probing,
    /// For probes during a call. On the connection of the call, they would wait behind its data.
    probe_connection: Arc<Connection>,
    /// Whether the node has answered, and no request since stayed without an answer.
    is_responsive: AtomicBool,
    /// Whether the last answer was a proxy's, which could not reach the node.
    is_bad_gateway: AtomicBool,
    /// Whether an event has reported a failure, and the node has not served a call since.
    is_reported: AtomicBool,
    /// Whether there are other endpoints to prefer.
    has_alternatives: bool,
}

/// Why nothing is sent to a node.
enum ProbeError {
    /// There is no connection.
    Unreachable(CallError),
    /// The node accepts connections, and answers nothing.
    Silent,
    /// A proxy cannot reach the node. The same answer to a write would leave its outcome unknown.
    BadGateway,
}

// The futures are boxed: otherwise each kind of call would have a copy of their code.
impl Node {
    /// Whether a call should rather go elsewhere: a proxy's error would leave the outcome of a write unknown. No other call probes
    /// after such an error: behind round robin, each probe would take the turn of a live server, and each call that of a dead one.
    fn is_avoided_by(&self, kind: CallKind) -> bool {
        self.has_alternatives && kind != CallKind::Read && self.is_bad_gateway.load(Ordering::Relaxed)
    }

    /// Makes sure that the node answers: before the first call, and after one without an answer, it is asked for its
    /// health.
    fn probe(&self, kind: CallKind, timeout: Duration) -> BoxFuture<'_, Result<(), ProbeError>> {
        Box::pin(async move {
            if self.probing == Probing::Eager {
                return Ok(());
            }
            if timeout.is_zero() {
                return Err(ProbeError::Silent);
            }
            if self.is_responsive.load(Ordering::Relaxed) && !self.is_avoided_by(kind) {
                return Ok(());
            }
            let answer = tokio::time::timeout(timeout, self.connection.probe()).await;
            let mut is_bad_gateway = false;
            if let Err(status) = answer.map_err(|_| ProbeError::Silent)? {
                let may_reconnect = came_too_late(&status);
                let error = CallError::new(kind, &self.endpoint, status);
                if error.is_unsent() && !may_reconnect {
                    return Err(ProbeError::Unreachable(error));
                }
                // Any other error is an answer, too: the call will get the same error, and report it.
                is_bad_gateway = error.is_bad_gateway();
            }
            self.is_responsive.store(true, Ordering::Relaxed);
            self.is_bad_gateway.store(is_bad_gateway, Ordering::Relaxed);
            if self.is_avoided_by(kind) { Err(ProbeError::BadGateway) } else { Ok(()) }
        })
    }

    fn health(&self) -> BoxFuture<'_, Health> {
        Box::pin(async move {
            match self.probe_connection.probe().await {
                Ok(health) if health.get_ref().status() == ServingStatus::Serving => Health::Serving,
                Ok(_) => Health::NotServing,
                // Only an error of this side has a source.
                Err(status) if std::error::Error::source(&status).is_some() => Health::Unreachable,
                Err(_) => Health::Serving,
            }
        })
    }

    /// Returns the error of a call once it should leave the node.
    fn wait_for_silence(&self) -> BoxFuture<'_, Status> {
        Box::pin(async move {
            let (pause, timeout, message) = match self.probing {
                Probing::Patient => (PROBE_TIMEOUT, 2 * PROBE_TIMEOUT, "it has fallen silent"),
                Probing::Eager => (EAGER_PROBE_TIMEOUT, EAGER_PROBE_TIMEOUT, "the node is not well"),
            };
            loop {
                tokio::time::sleep(pause).await;
                let health = tokio::time::timeout(timeout, self.health()).await;
                if matches!((health, self.probing), (Err(_), _) | (Ok(Health::NotServing), Probing::Eager)) {
                    return Status::unavailable(message);
                }
            }
        })
    }
}

/// A call in progress, with the errors of the nodes that have not served it.
struct CallState {
    kind: CallKind,
    timeout: Timeout,
    /// The end of the retry window.
    deadline: Instant,
    /// The nodes that this round has not probed yet, as positions modulo the number of nodes.
    unprobed: Range<usize>,
    /// The nodes that have not answered their probe in this round.
    silent: Vec<usize>,
    /// The nodes whose probe a proxy has failed in this round. They come last: a load balancer may have other nodes.
    bad_gateways: Vec<usize>,
    /// The endpoints that certainly received nothing.
    unsent: Vec<(String, CallError)>,
    /// The last answer with an error.
    answered: Option<CallError>,
    /// The first error that leaves open whether the call took effect.
    unknown: Option<CallError>,
    /// Whether any attempt may have taken effect, also by an answer that is not a node's, such as a proxy's UNAVAILABLE.
    may_have_effect: bool,
    /// Why the next attempt is needed, unless it is the first.
    retry_cause: Option<String>,
}

impl CallState {
    /// The error that says the most. `silent` are endpoints that accept connections and answered nothing.
    fn summary(&mut self, silent: impl Iterator<Item = String>) -> CallError {
        // A node that answered knows more than one that could not be reached.
        if let Some(error) = self.unknown.take().or(self.answered.take()) {
            return error.after_attempts(self.may_have_effect);
        }
        let (kind, timeout) = (self.kind, self.timeout.retry_window());
        self.unsent.extend(silent.map(|endpoint| {
            let error = CallError::silent(kind, &endpoint, timeout);
            (endpoint, error)
        }));
        let (endpoints, errors): (Vec<String>, Vec<CallError>) = self.unsent.drain(..).unzip();
        let last = errors.into_iter().last().expect("there is a node, and every one that did not answer left an error");
        last.at_all(&endpoints)
    }
}

impl Failover {
    /// Takes the endpoints, each with its name for messages, without connecting yet.
    pub fn new(endpoints: Vec<(String, GrpcEndpoint)>, timeout: Timeout) -> Result<Self, SetupError> {
        Self::with_probing(endpoints, timeout, Probing::Patient)
    }

    /// Like [`Self::new`], which is [`Probing::Patient`].
    pub fn with_probing(
        endpoints: Vec<(String, GrpcEndpoint)>,
        timeout: Timeout,
        probing: Probing,
    ) -> Result<Self, SetupError> {
        if endpoints.is_empty() {
            return Err(SetupError::NoEndpoint);
        }
        let nodes = endpoints.into_iter().map(|(name, endpoint)| (name, endpoint, Resolver::shared().clone()));
        Ok(Self::with_resolvers(nodes.collect(), timeout, probing))
    }

    /// For a [`Client`](crate::Client), each of whose calls names its timeout. `endpoints` must not be empty.
    pub(crate) fn of_client(endpoints: Vec<(String, GrpcEndpoint, Resolver)>) -> Self {
        Self { has_events: true, ..Self::with_resolvers(endpoints, Timeout::Total(DEFAULT_TIMEOUT), Probing::Patient) }
    }

    fn with_resolvers(endpoints: Vec<(String, GrpcEndpoint, Resolver)>, timeout: Timeout, probing: Probing) -> Self {
        let has_alternatives = endpoints.len() > 1;
        let nodes = endpoints.into_iter().map(|(name, endpoint, resolver)| {
            let connect = || Arc::new(Connection::new(endpoint.clone(), resolver.clone()));
            let connection = connect();
            let probe_connection = if probing == Probing::Eager { Arc::clone(&connection) } else { connect() };
            Node {
                endpoint: name,
                connection,
                probing,
                probe_connection,
                is_responsive: AtomicBool::new(false),
                is_bad_gateway: AtomicBool::new(false),
                is_reported: AtomicBool::new(false),
                has_alternatives,
            }
        });
        Self { nodes: nodes.collect(), preferred: AtomicUsize::new(0), timeout, has_events: false }
    }

    /// The position of the node that answered last.
    pub(crate) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    /// The node that answered last.
    pub fn serving(self: &Arc<Self>) -> ServingNode {
        ServingNode { failover: Arc::clone(self), at: self.preferred() }
    }

    /// Lets later calls begin after the node at position `at`, unless another node is preferred by now. The connection is replaced
    /// if it stays silent: behind a load balancer, a new one may reach another server.
    pub(crate) fn pass_over(&self, at: usize, cause: &str) {
        self.report_failure(at, &cause);
        self.nodes[at].connection.suspect_silence();
        let _ = self.preferred.compare_exchange(at, (at + 1) % self.nodes.len(), Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Reports a failure once, however many calls meet it.
    fn report_failure(&self, at: usize, cause: &dyn Display) {
        let node = &self.nodes[at];
        if self.has_events && !node.is_reported.swap(true, Ordering::Relaxed) {
            tracing::warn!(endpoint = %node.endpoint, %cause, "a node has failed");
        }
    }

    fn report_retry(&self, at: usize, call: &mut CallState) {
        if let Some(cause) = call.retry_cause.take().filter(|_| self.has_events) {
            tracing::info!(endpoint = %self.nodes[at].endpoint, %cause, "retrying a call");
        }
    }

    fn record_success(&self, at: usize, timeout: Timeout) {
        let node = &self.nodes[at];
        self.preferred.store(at, Ordering::Relaxed);
        node.connection.note_answer();
        node.is_bad_gateway.store(false, Ordering::Relaxed);
        node.is_responsive.store(timeout != Timeout::Streams, Ordering::Relaxed);
        if node.is_reported.swap(false, Ordering::Relaxed) {
            tracing::info!(endpoint = %node.endpoint, "a node serves calls again");
        }
    }

    /// Probes the node at this position among the endpoints, without a time limit.
    pub fn health(&self, at: usize) -> BoxFuture<'_, Health> {
        self.nodes[at].health()
    }

    /// Makes a call on the preferred node, then on the others in order, for as long as the call certainly had no effect
    /// or cannot take effect twice. A node that is silent before anything was sent to it comes last.
    pub async fn call<T, F, Answer>(&self, kind: CallKind, send: F) -> Result<Response<T>, CallError>
    where
        F: Fn(Attempt) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_within(self.timeout, kind, send).await
    }

    /// Like [`Self::call`], with a time limit of its own.
    pub async fn call_within<T, F, Answer>(
        &self,
        timeout: Timeout,
        kind: CallKind,
        send: F,
    ) -> Result<Response<T>, CallError>
    where
        F: Fn(Attempt) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.run(self.begin(timeout, kind), &AtomicUsize::new(0), send).await
    }

    /// Like [`Self::call`]. After half of `window`, a call that may be sent twice also goes to the other nodes: a node that
    /// is cut off from its cluster answers probes, but holds calls. The first attempt keeps running, since its node may only be slow.
    ///
    /// A write may be a revocation, so it is hedged after [`MAX_WRITE_PATIENCE`] at the latest. Such a late hedge also goes to the
    /// only endpoint of a client, which may be a load balancer.
    pub(crate) async fn call_hedged<T, F, Answer>(
        &self,
        kind: CallKind,
        window: Duration,
        deadline: Instant,
        send: F,
    ) -> Result<Response<T>, CallError>
    where
        F: Fn(Attempt) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let (timeout, asked) = (Timeout::Total(window), AtomicUsize::new(self.preferred()));
        let call = CallState { deadline, ..self.begin(timeout, kind) };
        let mut first = pin!(self.run(call, &asked, &send));
        if kind == CallKind::Write {
            return first.await;
        }
        let is_long_write = kind == CallKind::KeyedWrite && window / 2 > MAX_WRITE_PATIENCE;
        let patience = if is_long_write { MAX_WRITE_PATIENCE } else { window / 2 };
        if let Ok(answer) = tokio::time::timeout_at(deadline - (window - patience), &mut first).await {
            return answer;
        }
        let slow = asked.load(Ordering::Relaxed);
        let is_only_endpoint = self.nodes.iter().all(|node| node.endpoint == self.nodes[slow].endpoint);
        if is_only_endpoint {
            if !is_long_write {
                return first.await;
            }
            // Behind a balancer of TCP connections, only a new connection can reach another node.
            self.nodes[slow].connection.suspect_silence();
            if let Ok(answer) = tokio::time::timeout(MAX_SILENCE, &mut first).await {
                return answer;
            }
        }
        let hedge = CallState {
            deadline,
            unprobed: if is_only_endpoint { slow..slow + 1 } else { slow + 1..slow + self.nodes.len() },
            retry_cause: Some(format!("{} has not answered within {patience:?}", self.nodes[slow].endpoint)),
            ..self.begin(timeout, kind)
        };
        let (error, of_hedge) = match select(first, Box::pin(self.run(hedge, &asked, &send))).await {
            Either::Left((Ok(response), _)) => return Ok(response),
            Either::Right((Ok(response), _)) if is_only_endpoint => return Ok(response),
            Either::Right((Ok(response), _)) => {
                self.nodes[slow].is_responsive.store(false, Ordering::Relaxed);
                self.report_failure(slow, &"another node was asked later, and answered first");
                return Ok(response);
            }
            Either::Left((Err(error), _)) if kind == CallKind::Read && !error.is_transient() => return Err(error),
            Either::Left((Err(error), hedge)) => match hedge.await {
                Ok(response) => return Ok(response),
                Err(of_hedge) => (error, of_hedge),
            },
            Either::Right((Err(of_hedge), first)) => match first.await {
                Ok(response) => return Ok(response),
                Err(error) => (error, of_hedge),
            },
        };
        let may_have_effect = [&error, &of_hedge].iter().any(|error| error.effect() != Effect::None);
        let is_settled =
            of_hedge.is_not_enforced() || (!may_have_effect && error.is_transient() && !of_hedge.is_transient());
        Err(if is_settled { of_hedge } else { error.after_attempts(may_have_effect) })
    }

    /// Makes the attempts of `call`, and notes the node of each in `asked`.
    async fn run<T, F, Answer>(
        &self,
        mut call: CallState,
        asked: &AtomicUsize,
        send: F,
    ) -> Result<Response<T>, CallError>
    where
        F: Fn(Attempt) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        // Each caller compiles its own copy of this function, so all else is in functions that are not generic.
        let (timeout, kind) = (call.timeout, call.kind);
        loop {
            let at = self.next_node(&mut call).await?;
            asked.store(at, Ordering::Relaxed);
            self.report_retry(at, &mut call);
            let attempt =
                Attempt { channel: self.nodes[at].connection.channel(), timeout: timeout.for_attempt(call.deadline) };
            let answer = async {
                let answer = send(attempt.clone()).await;
                // Servers close old connections: SpiceDB after half a minute.
                if answer.as_ref().is_err_and(came_too_late) { send(attempt).await } else { answer }
            };
            let error = match select(pin!(answer), self.wait_for_loss(at, &call)).await {
                Either::Left((Ok(response), _)) => {
                    self.record_success(at, timeout);
                    return Ok(response);
                }
                Either::Left((Err(status), _)) => CallError::new(kind, &self.nodes[at].endpoint, status),
                Either::Right((error, _)) => error,
            };
            if let Some(error) = self.record_failure(at, error, &mut call) {
                return Err(error);
            }
        }
    }

    fn begin(&self, timeout: Timeout, kind: CallKind) -> CallState {
        CallState {
            kind,
            timeout,
            deadline: Instant::now() + timeout.retry_window(),
            unprobed: self.round(),
            silent: Vec::new(),
            bad_gateways: Vec::new(),
            unsent: Vec::new(),
            answered: None,
            unknown: None,
            may_have_effect: false,
            retry_cause: None,
        }
    }

    /// All nodes, the preferred one first: see [`CallState::unprobed`].
    fn round(&self) -> Range<usize> {
        let first = self.preferred();
        first..first + self.nodes.len()
    }

    /// The node for the next attempt, or the error of the call if no node is left.
    fn next_node<'a>(&'a self, call: &'a mut CallState) -> BoxFuture<'a, Result<usize, CallError>> {
        Box::pin(async move {
            let (kind, timeout, deadline) = (call.kind, call.timeout, call.deadline);
            loop {
                if let Some(at) = self.probe_in_order(call).await {
                    return Ok(at);
                }
                // A proxy that has failed a probe may still serve the call, and needs time for that.
                let until = if call.bad_gateways.is_empty() { deadline } else { deadline - timeout.retry_window() / 2 };
                // The silent nodes may be far away, or busy.
                while !call.silent.is_empty() && call.unknown.is_none() {
                    let (at, probed) = self.first_to_react(&call.silent, kind, until).await;
                    if matches!(probed, Err(ProbeError::Silent)) {
                        break;
                    }
                    call.silent.retain(|other| *other != at);
                    if matches!(probed, Err(ProbeError::BadGateway)) {
                        call.bad_gateways.push(at);
                        continue;
                    }
                    let Err(ProbeError::Unreachable(error)) = probed else { return Ok(at) };
                    call.unsent.push((self.nodes[at].endpoint.clone(), error));
                }
                if !call.bad_gateways.is_empty() {
                    return Ok(call.bad_gateways.remove(0));
                }
                let silent = std::mem::take(&mut call.silent);
                // With its key, the write takes effect once. So a leader that fell silent is no reason to give up.
                let is_repeated = kind == CallKind::KeyedWrite && call.unknown.is_some();
                if !is_repeated || Instant::now() + RETRY_PAUSE >= deadline {
                    return Err(call.summary(silent.into_iter().map(|at| self.nodes[at].endpoint.clone())));
                }
                call.unsent.clear();
                tokio::time::sleep(RETRY_PAUSE).await;
                call.unprobed = self.round();
            }
        })
    }

    /// The first of the round's remaining nodes that answers its probe. An overdue probe goes on beside the next ones: if a name has
    /// many addresses, the share of each can be shorter than a round trip.
    async fn probe_in_order(&self, call: &mut CallState) -> Option<usize> {
        let mut overdue: FuturesUnordered<BoxFuture<'_, Option<usize>>> = FuturesUnordered::new();
        while !call.unprobed.is_empty() {
            let at = call.unprobed.start % self.nodes.len();
            let share = self.probe_timeout(call.timeout, call.deadline);
            let mut probe = self.nodes[at].probe(call.kind, call.timeout.for_attempt(call.deadline));
            let probed = tokio::select! {
                biased;
                probed = &mut probe => probed,
                Some(Some(earlier)) = overdue.next() => {
                    call.silent.retain(|other| *other != earlier);
                    return Some(earlier);
                }
                () = tokio::time::sleep(share) => {
                    overdue.push(Box::pin(async move { probe.await.is_ok().then_some(at) }));
                    Err(ProbeError::Silent)
                }
            };
            call.unprobed.start += 1;
            match probed {
                Ok(()) => return Some(at),
                Err(ProbeError::Unreachable(error)) => {
                    self.report_failure(at, &error);
                    call.unsent.push((self.nodes[at].endpoint.clone(), error));
                }
                Err(ProbeError::Silent) => {
                    self.report_failure(at, &"it has not answered a probe in time");
                    call.silent.push(at);
                }
                Err(ProbeError::BadGateway) => {
                    self.report_failure(at, &"its proxy cannot reach it");
                    call.bad_gateways.push(at);
                }
            }
        }
        None
    }

    fn probe_timeout(&self, timeout: Timeout, deadline: Instant) -> Duration {
        // A frozen node must not use up the whole time of a short call: the next call would begin there again.
        let shares = if matches!(timeout, Timeout::Total(_)) { self.nodes.len() } else { 1 };
        PROBE_TIMEOUT.min(timeout.for_attempt(deadline) / u32::try_from(shares).unwrap_or(u32::MAX))
    }

    /// Returns the error of an attempt once the call should no longer wait for the answer.
    fn wait_for_loss<'a>(&'a self, at: usize, call: &CallState) -> BoxFuture<'a, CallError> {
        let (node, kind, deadline) = (&self.nodes[at], call.kind, call.deadline);
        // A call that may be sent twice does not wait for a node that fell silent meanwhile.
        let may_move = node.has_alternatives && kind != CallKind::Write;
        // The timeout of an attempt does not include connecting.
        let has_deadline = matches!(call.timeout, Timeout::Total(_));
        Box::pin(async move {
            let status = tokio::select! {
                status = node.wait_for_silence(), if may_move => status,
                () = tokio::time::sleep_until(deadline), if has_deadline => Status::deadline_exceeded("the deadline has passed"),
                else => std::future::pending::<Status>().await,
            };
            CallError::lost(kind, &node.endpoint, status)
        })
    }

    /// Records a failed attempt. Returns the error of the call, unless another node may serve the call.
    fn record_failure(&self, at: usize, error: CallError, call: &mut CallState) -> Option<CallError> {
        let node = &self.nodes[at];
        if !error.is_answer() {
            node.is_responsive.store(false, Ordering::Relaxed);
        }
        node.is_bad_gateway.store(error.is_bad_gateway(), Ordering::Relaxed);
        if !error.is_answer() || error.is_bad_gateway() {
            self.report_failure(at, &error);
        }
        // These settle what earlier attempts left open. A cluster that refuses the key has refused it in every attempt.
        if error.is_not_enforced() || error.refuses_idempotency_key() {
            return Some(error);
        }
        if !error.another_may_answer() {
            // A refusal by one node does not undo what another one may have done.
            return Some(call.unknown.take().unwrap_or(error).after_attempts(call.may_have_effect));
        }
        call.retry_cause = Some(error.to_string());
        call.may_have_effect |= error.effect() != Effect::None;
        if error.outcome_unknown() {
            call.unknown.get_or_insert(error);
        } else if error.is_unsent() {
            call.unsent.push((node.endpoint.clone(), error));
        } else {
            call.answered = Some(error);
        }
        None
    }

    /// The first of these nodes that answers or turns out to be unreachable; any of them if none does before `deadline`.
    fn first_to_react<'a>(
        &'a self,
        nodes: &'a [usize],
        kind: CallKind,
        deadline: Instant,
    ) -> BoxFuture<'a, (usize, Result<(), ProbeError>)> {
        Box::pin(async move {
            let timeout = deadline.saturating_duration_since(Instant::now());
            let probe = |at: usize| async move { (at, self.nodes[at].probe(kind, timeout).await) };
            let mut probes: FuturesUnordered<_> = nodes.iter().copied().map(probe).collect();
            probes.next().await.expect("at least one node is asked")
        })
    }
}

#[cfg(test)]
mod tests {
    use tonic::metadata::MetadataMap;
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;

    use super::*;
    use crate::tests::{MockNode, frozen_node};

    #[tokio::test]
    async fn an_idempotent_call_fails_over_from_a_node_that_fell_silent() {
        let alive = MockNode::start([]).await;
        let (_listener, silent) = frozen_node().await;
        let endpoints = [silent, alive.endpoint.clone()].map(|name| {
            let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{name}")).unwrap();
            (name, GrpcEndpoint::from(endpoint))
        });
        let failover = Failover::new(endpoints.to_vec(), Timeout::PerAttempt(DEFAULT_TIMEOUT)).unwrap();
        failover.nodes[0].is_responsive.store(true, Ordering::Relaxed);
        let send = |attempt: Attempt| async move {
            HealthClient::new(attempt.channel(MetadataMap::new())).check(HealthCheckRequest::default()).await
        };
        let begun = Instant::now();
        failover.call(CallKind::KeyedWrite, send).await.expect("the other one answers");
        assert!(begun.elapsed() < 5 * PROBE_TIMEOUT, "{:?}", begun.elapsed());
        assert!(!failover.nodes[0].is_responsive.load(Ordering::Relaxed), "the next call probes first");
    }
}
