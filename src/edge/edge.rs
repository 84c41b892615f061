//! An edge: its newest state, the lease under which it may answer, and the answers.
//!
//! A question takes no lock and never waits: the state is one pointer, which is replaced atomically, and the lease
//! consists of a few numbers.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use quorate_audit::AuditLog;
use quorate_convert::Zookie;
use quorate_core::enforcement::{CheckGuard, EnforcementPoint};
use quorate_core::engine::{Budget, CancelToken, CheckItem};
use quorate_core::model::{Decision, Error, ErrorCode, Floor, Language, StoreId, StoreRef, TypeName};
use quorate_core::schema::Question;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster_client::{ClusterClient, ClusterEndpoints};
use crate::disk_copy::{CopyHeader, DiskCopy};
use crate::divergence::SampledAnswer;
use crate::downstream::Downstream;
use crate::metrics::Metrics;
use crate::partial_replica::StateBuilder;
use crate::queries::{Answer, NoAnswer, ThreadPool};
use crate::staleness::Staleness;
use crate::state::State;
use crate::upstream::Upstream;
use crate::{clock, disk_copy, divergence};

/// The limits for a question on the calling thread: some hundred microseconds, and a small part of its stack.
const AT_ONCE_DEPTH: u32 = 64;
const AT_ONCE_STEPS: u64 = 256;
const AT_ONCE_CAVEAT_STEPS: u64 = 5_000;
/// The most answers that wait for comparison. Others are not compared.
const SAMPLES: usize = 16;
/// The time limit for the last message and the last copy.
const LAST_TASKS: Duration = Duration::from_secs(30);

/// Decides beside an application. Clones are the same edge, which ends when the last of them is dropped.
#[derive(Clone)]
pub struct Edge {
    pub(crate) shared: Arc<Shared>,
    _ends: Arc<StopOnDrop>,
}

/// What the tasks of an edge share.
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) instance: u64,
    /// Replaced when the edge follows another cluster: indexes of two clusters cannot be compared.
    pub(crate) point: ArcSwap<EnforcementPoint>,
    pub(crate) state: ArcSwapOption<State>,
    /// The index of the state. Notified of each new state and each lease.
    pub(crate) changed: watch::Sender<u64>,
    /// Notified when everything must be loaded again.
    pub(crate) anew: Notify,
    pub(crate) age: Staleness,
    /// The greatest age in milliseconds of the state by which the edge may decide without a lease, as agreed with the
    /// cluster; 0 if it may not.
    unawaited_ms: AtomicU64,
    /// Whether the state is known to be wrong.
    discarded: AtomicBool,
    /// The failure of the last stream, until there is a lease.
    pub(crate) trouble: watch::Sender<Option<NotReady>>,
    /// The edges that follow this one.
    pub(crate) below: Downstream,
    pub(crate) cluster: ClusterClient,
    pub(crate) pool: ThreadPool,
    pub(crate) metrics: Metrics,
    pub(crate) stop: CancellationToken,
    tasks: TaskTracker,
    asked: AtomicU64,
    samples: mpsc::Sender<SampledAnswer>,
}

/// Ends the tasks when the last clone of the edge is dropped.
struct StopOnDrop(CancellationToken);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl Edge {
    /// Starts loading. The edge answers nothing before [`Edge::ready`]. Must be called within a Tokio runtime.
    pub fn connect(settings: Settings) -> Result<Self, Error> {
        if settings.questions.is_empty() || settings.ways.nodes.is_empty() {
            const MESSAGE: &str = "an edge needs at least one permission to answer, and one node to load from";
            return Err(Error::new(ErrorCode::InvalidArgument, MESSAGE));
        }
        let instance = rand::random_range(1..=u64::MAX);
        let unusable = |error: std::io::Error, folder: &PathBuf| {
            Error::new(ErrorCode::WrongState, format!("the folder {} cannot be used: {error}", folder.display()))
        };
        let serves = settings.serves_edges;
        let take = |path: &PathBuf| DiskCopy::take(path, instance, serves).map_err(|error| unusable(error, path));
        let folder = settings.folder.as_ref().map(take).transpose()?.map(Arc::new);
        let (samples, to_compare) = mpsc::channel(SAMPLES);
        let shared = Arc::new(Shared {
            instance,
            point: ArcSwap::default(),
            state: ArcSwapOption::empty(),
            changed: watch::Sender::new(0),
            anew: Notify::new(),
            age: Staleness::default(),
            unawaited_ms: AtomicU64::new(0),
            discarded: AtomicBool::new(false),
            trouble: watch::Sender::new(None),
            below: Downstream::default(),
            cluster: ClusterClient::new(settings.ways.clone()),
            pool: ThreadPool::new(),
            metrics: Metrics::new(&settings.audit.as_ref().map(|log| log.metrics().clone()).unwrap_or_default()),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            asked: AtomicU64::new(0),
            samples,
            settings,
        });
        let predecessor = folder.as_ref().and_then(|folder| folder.predecessor);
        shared.tasks.spawn(disk_copy::keep(Arc::clone(&shared), folder.clone()));
        shared.tasks.spawn(divergence::run(Arc::clone(&shared), to_compare));
        shared.tasks.spawn({
            let shared = Arc::clone(&shared);
            async move {
                let feed = match folder {
                    Some(folder) => disk_copy::read(&shared, folder).await,
                    None => StateBuilder::default(),
                };
                Upstream::new(shared, feed, predecessor).run().await;
            }
        });
        let ends = Arc::new(StopOnDrop(shared.stop.clone()));
        Ok(Self { shared, _ends: ends })
    }

    /// Waits until the edge can answer.
    pub async fn ready(&self) {
        let mut changed = self.shared.changed.subscribe();
        while !self.is_ready() {
            // The sender lives as long as this edge.
            let _ = changed.changed().await;
        }
    }

    /// Whether the edge can answer now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.is_ready()
    }

    /// Why the edge cannot answer now; `None` if it can.
    #[must_use]
    pub fn obstacle(&self) -> Option<NotReady> {
        self.shared.obstacle()
    }

    /// Waits until the cluster refuses the edge for a reason other than `known`, and returns it. The edge keeps trying,
    /// but only somebody else can correct the cause.
    pub async fn refused(&self, known: Option<&NotReady>) -> NotReady {
        let mut trouble = self.shared.trouble.subscribe();
        let is_new = |trouble: &Option<NotReady>| {
            trouble.as_ref().is_some_and(|it| it.kind == NotReadyReason::Refused && Some(it) != known)
        };
        let refused = trouble.wait_for(is_new).await.map(|found| found.clone());
        // The sender lives as long as this edge.
        refused.ok().flatten().expect("it was found just now")
    }

    /// The zookie of the newest state; `None` while the edge loads. It says nothing about the lease.
    #[must_use]
    pub fn zookie(&self) -> Option<Zookie> {
        self.shared.state.load().as_ref().map(|state| state.zookie)
    }

    /// Answers from memory on the calling thread, and never waits.
    pub fn check(&self, item: &CheckItem) -> Result<Answer, NoAnswer> {
        self.shared.check_at_once(item)
    }

    /// Stops the edge: notifies the cluster, so that no write waits for it, and writes a last copy.
    pub async fn stop(self) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        if tokio::time::timeout(LAST_TASKS, self.shared.tasks.wait()).await.is_err() {
            tracing::warn!("the edge stops before its last copy was written");
        }
    }
}

impl Shared {
    pub(crate) fn is_ready(&self) -> bool {
        let may_answer = || self.point.load().begin(clock::now()).is_some() || self.goes_on();
        !self.is_discarded() && self.state.load().is_some() && may_answer()
    }

    /// Why the edge cannot answer now.
    pub(crate) fn obstacle(&self) -> Option<NotReady> {
        if self.is_ready() {
            return None;
        }
        if let Some(trouble) = &*self.trouble.borrow() {
            return Some(trouble.clone());
        }
        let (kind, message) = match &*self.state.load() {
            None => (NotReadyReason::Loading, "it is loading"),
            Some(_) => (NotReadyReason::NoLease, "it has no valid lease"),
        };
        Some(NotReady { kind, message: message.to_owned() })
    }

    /// The schema language of the store, which defines the valid names in questions. While the edge loads, it has no
    /// answers, and must not call a name wrong that its store may have: OpenFGA's rules accept the names of both.
    pub(crate) fn language(&self) -> Language {
        self.state.load().as_deref().map_or(Language::Openfga, State::language)
    }

    /// Whether a client that names `store` means the one that this edge follows. Without `--store`, an edge only knows
    /// whether that is the default one.
    pub(crate) fn follows(&self, store: &[u8]) -> bool {
        let is_default = |store: &[u8]| {
            let store = std::str::from_utf8(store).ok().and_then(|text| text.parse::<StoreRef>().ok());
            store.is_some_and(|store| store.is_default())
        };
        match &self.settings.ways.store {
            Some(own) => own.as_bytes() == store || (is_default(own.as_bytes()) && is_default(store)),
            None => {
                let state = self.state.load();
                is_default(store) && state.as_ref().is_none_or(|state| state.zookie.store == StoreId::DEFAULT)
            }
        }
    }

    /// Allows decisions without a lease by a state of up to this age, as no write waits for it; `None` forbids them.
    pub(crate) fn agree(&self, max_staleness: Option<Duration>) {
        let most = max_staleness.min(self.settings.max_staleness).unwrap_or_default();
        self.unawaited_ms.store(u64::try_from(most.as_millis()).unwrap_or(u64::MAX), Relaxed);
    }

    /// The greatest age of the state by which it may decide without a lease; `None` if it may not.
    pub(crate) fn agreed(&self) -> Option<Duration> {
        Some(self.unawaited_ms.load(Relaxed)).filter(|most| *most > 0).map(Duration::from_millis)
    }

    /// Whether the edge may decide now without a lease.
    fn goes_on(&self) -> bool {
        self.agreed().is_some_and(|most| self.age.get(clock::now()).is_some_and(|age| age <= most))
    }

    /// Checks that an answer about objects of these types meets their floors.
    pub(crate) fn meets_floors<'a>(
        &self,
        state: &State,
        about: impl IntoIterator<Item = &'a TypeName>,
    ) -> Result<(), NoAnswer> {
        if state.floors.by_type.is_empty() {
            return Ok(());
        }
        match state.floors.strictest(about) {
            None => Ok(()),
            Some((Floor::MaxStaleness(most), _)) if self.age.get(clock::now()).is_some_and(|age| age <= most) => Ok(()),
            Some((Floor::MaxStaleness(_) | Floor::FullyConsistent, by)) => Err(NoAnswer::BelowFloor(by)),
        }
    }

    /// The index before which neither this edge nor its followers answer any more.
    pub(crate) fn confirmed(&self) -> u64 {
        self.below.confirmed(&self.point.load())
    }

    /// Updates the metrics that are measured on request.
    pub(crate) fn observe(&self) {
        let metrics = &self.metrics;
        metrics.ready.set(i64::from(self.is_ready()));
        metrics.lease.set(self.point.load().lease_left(clock::now()).as_secs_f64());
        metrics.age.set(self.age.get(clock::now()).map_or(f64::NAN, |age| age.as_secs_f64()));
        metrics.edges.set(i64::try_from(self.below.count()).unwrap_or(i64::MAX));
        metrics.obstructed_by(self.obstacle().map(|obstacle| obstacle.kind));
        if let Some(state) = &*self.state.load() {
            let whole = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
            metrics.index.set(i64::try_from(state.revision().index()).unwrap_or(i64::MAX));
            metrics.relationships.set(whole(state.size.relationships));
            metrics.bytes.set(whole(state.size.bytes));
        }
    }

    /// The limits for a question on the calling thread.
    pub(crate) fn at_once() -> Budget {
        Budget {
            max_depth: AT_ONCE_DEPTH,
            max_steps: AT_ONCE_STEPS,
            max_caveat_steps: AT_ONCE_CAVEAT_STEPS,
            cancel_token: CancelToken::default(),
        }
    }

    pub(crate) fn check_at_once(&self, item: &CheckItem) -> Result<Answer, NoAnswer> {
        self.check(item, &Self::at_once())
    }

    /// Answers from the newest state, if the edge may answer.
    pub(crate) fn check(&self, item: &CheckItem, budget: &Budget) -> Result<Answer, NoAnswer> {
        self.answer(|state| {
            self.meets_floors(state, [&item.resource.object_type])?;
            let decision = state.check(item, budget)?;
            self.sample(item, &decision, state);
            Ok(decision)
        })
        .map(|(decision, zookie)| Answer { decision, zookie })
    }

    /// Begins an answer, if the edge may give one now: with a ticket, or without a lease if no write waits for this edge.
    pub(crate) fn begin(&self, point: &EnforcementPoint) -> Result<Option<CheckGuard>, NoAnswer> {
        let ticket = point.begin(clock::now());
        if self.is_discarded() || (ticket.is_none() && !self.goes_on()) {
            Err(NoAnswer::Unavailable)
        } else {
            Ok(ticket)
        }
    }

    /// Whether an answer that began with this ticket may be given now. The ticket must live until then.
    pub(crate) fn may_answer(&self, point: &EnforcementPoint, ticket: Option<&CheckGuard>) -> bool {
        ticket.is_some_and(|ticket| point.may_answer(ticket, clock::now())) || self.goes_on()
    }

    /// Applies `decide` to the newest state, if the edge may answer both before and after that.
    pub(crate) fn answer<T>(
        &self,
        decide: impl FnOnce(&Arc<State>) -> Result<T, NoAnswer>,
    ) -> Result<(T, Zookie), NoAnswer> {
        let point = self.point.load();
        let ticket = self.begin(&point)?;
        // A state is stored before the point is notified of it, so this is the ticket's state or a later one.
        let state = self.state.load();
        let state = state.as_ref().ok_or(NoAnswer::Unavailable)?;
        let found = decide(state)?;
        if self.may_answer(&point, ticket.as_ref()) { Ok((found, state.zookie)) } else { Err(NoAnswer::Unavailable) }
    }

    /// Queues one in `compare_one_in` answers for comparison with the cluster.
    pub(crate) fn sample(&self, item: &CheckItem, decision: &Decision, state: &Arc<State>) {
        let one_in = self.settings.compare_one_in;
        if one_in > 0 && self.asked.fetch_add(1, Relaxed) % one_in == one_in - 1 {
            let sample = SampledAnswer { item: item.clone(), decision: decision.clone(), state: Arc::clone(state) };
            // If the queue is full, a later answer will be compared.
            let _ = self.samples.try_send(sample);
        }
    }

    /// Handles a difference from the cluster: the edge answers nothing before it has loaded everything again.
    pub(crate) fn differs(&self, what: &str) {
        self.discard();
        self.metrics.differences.inc();
        tracing::error!(%what, "the edge differs from the cluster, which is a bug; it loads everything again before \
                                it answers");
        self.anew.notify_one();
    }

    /// Stops answering from the current state, here and in the followers.
    pub(crate) fn discard(&self) {
        self.discarded.store(true, Relaxed);
        self.point.load().fenced();
        self.age.forget();
        self.below.discard();
    }

    /// Whether the state is known to be wrong.
    pub(crate) fn is_discarded(&self) -> bool {
        self.discarded.load(Relaxed)
    }

    /// Notes that everything was loaded again.
    pub(crate) fn replaced(&self) {
        self.discarded.store(false, Relaxed);
    }

    /// Discards a state of another cluster, or of one that was restored.
    pub(crate) fn begin_anew(&self) {
        self.point.swap(Arc::default()).fenced();
        self.age.forget();
        self.state.store(None);
        self.below.begin_anew();
    }

    /// Identifies the content of this edge's copy.
    pub(crate) fn head(&self) -> CopyHeader<'_> {
        let store = self.settings.ways.store.as_ref().and_then(|store| store.to_str().ok());
        CopyHeader { store: store.unwrap_or_default(), questions: &self.settings.questions }
    }
}

#[cfg(test)]
mod tests;

// The reasons that keep an edge from answering, for people and for metrics.

/// The kind of an [`NotReady`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NotReadyReason {
    /// The edge has not loaded its whole scope yet.
    Loading,
    /// The edge has no valid lease.
    NoLease,
    /// No node can be reached, or none responds.
    Unreachable,
    /// The cluster refuses the edge: the schema lacks something that it must answer, or its key is not sufficient. A
    /// retry does not help.
    Refused,
}

impl NotReadyReason {
    pub(crate) const ALL: [Self; 4] = [Self::Loading, Self::NoLease, Self::Unreachable, Self::Refused];

    /// The name in metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Loading => "loading",
            Self::NoLease => "no_lease",
            Self::Unreachable => "unreachable",
            Self::Refused => "refused",
        }
    }
}

/// Why an edge cannot answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotReady {
    /// The reason for programs.
    pub kind: NotReadyReason,
    /// The reason for people.
    pub message: String,
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

// The settings of an edge.

/// The settings of an edge.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Its name, for people.
    pub name: String,
    /// The questions that it answers by itself.
    pub questions: Vec<Question>,
    /// The cluster, or edges that serve others.
    pub ways: ClusterEndpoints,
    /// The folder for a copy of its state; `None` for no copy. Each edge needs its own folder.
    pub folder: Option<PathBuf>,
    /// Whether a node answers what the edge cannot: questions out of its scope, and those that need a fresher state.
    pub forwards: bool,
    /// How long a question waits for a state that is fresh enough, before it is forwarded.
    pub patience: Duration,
    /// Compares one in this many answers with the cluster's; 0 for none.
    pub compare_one_in: u64,
    /// How often its whole state is compared; zero for never.
    pub compare_all_every: Duration,
    /// The greatest age of the state by which it decides without a lease, if it may. Then no write waits for it.
    pub max_staleness: Option<Duration>,
    /// Whether other edges may follow this one.
    pub serves_edges: bool,
    /// The log of the decisions that [`serve`](crate::serve) gives.
    pub audit: Option<Arc<AuditLog>>,
}

impl Settings {
    /// Settings for an edge that has no copy on the disk, and forwards the questions that it cannot answer.
    #[must_use]
    pub fn new(name: impl Into<String>, questions: Vec<Question>, ways: ClusterEndpoints) -> Self {
        Self {
            name: name.into(),
            questions,
            ways,
            folder: None,
            forwards: true,
            patience: Duration::from_millis(50),
            compare_one_in: 1_000,
            compare_all_every: Duration::from_secs(600),
            max_staleness: None,
            serves_edges: false,
            audit: None,
        }
    }
}
