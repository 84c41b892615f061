//! The data that all tasks of an edge share: the newest state of its replica and its lease. Also decides whether the
//! edge may answer now, which depends on the lease, the *ceiling* (the cluster's maximum staleness) and the *floors*
//! (the minimum consistency levels of object types). A running check holds a *ticket*, a guard that keeps the edge from
//! confirming newer writes as enforced. The *point* (enforcement point) tracks the lease and the tickets.
//!
//! A query takes no lock and never waits: the state is one pointer, which is replaced atomically, and the lease
//! consists of a few numbers.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use quorate_convert::Zookie;
use quorate_core::enforcement::{CheckGuard, EnforcementPoint, is_within_ceiling};
use quorate_core::engine::{Budget, CancelToken, CheckItem};
use quorate_core::model::{Decision, Floor, Language, StoreId, StoreRef, TimeBounds, TypeName};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::answer::{Answer, NoAnswer};
use crate::clock;
use crate::cluster_client::ClusterClient;
use crate::downstream::Downstream;
use crate::metrics::Metrics;
use crate::not_ready::{NotReady, NotReadyReason};
use crate::settings::{ConnectOptions, Settings};
use crate::staleness::Staleness;
use crate::state::State;
use crate::thread_pool::ThreadPool;

/// Filters of the log know this code by this name.
const LOG_TARGET: &str = "quorate_edge::edge";
/// The limits for a query on the calling thread: some hundred microseconds, and a small part of its stack.
const INLINE_MAX_DEPTH: u32 = 64;
const INLINE_MAX_STEPS: u64 = 256;
const INLINE_MAX_CAVEAT_STEPS: u64 = 5_000;
/// The maximum staleness until a node sends its own.
const DEFAULT_CEILING_MS: u64 = 10_000;
/// A state up to this age does not make the edge unready. With a lower ceiling, nodes answer between two renewals.
const MIN_OUTDATED_AGE: Duration = Duration::from_secs(3);

/// What the tasks of an edge share.
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) instance: u64,
    /// Whether this edge's gateways are in shadow mode for the types that other edges enforce.
    pub(crate) is_in_shadow_mode: bool,
    /// Replaced when the edge follows another history: the indexes of two cannot be compared.
    pub(crate) point: ArcSwap<EnforcementPoint>,
    pub(crate) state: ArcSwapOption<State>,
    /// The index of the state. Notified of each new state and each lease.
    pub(crate) changed: watch::Sender<u64>,
    /// Notified when everything must be loaded again.
    pub(crate) reload_needed: Notify,
    /// Notified when the copy on disk must not be used any more.
    pub(crate) copy_is_void: Notify,
    leaves_on_stop: bool,
    /// See [`Self::leaves_for_good`].
    leaves_for_good: OnceLock<bool>,
    /// Whether the copy on disk could be deleted for that; `None` until it was tried.
    pub(crate) is_copy_deleted: watch::Sender<Option<bool>>,
    pub(crate) staleness: Staleness,
    /// The greatest age in milliseconds of the state by which the edge may decide without a lease, as agreed with the
    /// cluster; 0 if it may not.
    agreed_staleness_ms: AtomicU64,
    /// The cluster's ceiling in milliseconds.
    pub(crate) ceiling_ms: AtomicU64,
    /// Whether the state must not be answered from: it is wrong, or the cluster has refused this edge.
    discarded: AtomicBool,
    /// The failure of the last stream, until there is a lease.
    pub(crate) last_failure: watch::Sender<Option<NotReady>>,
    /// The edges that follow this one.
    pub(crate) downstream: Downstream,
    pub(crate) cluster: ClusterClient,
    pub(crate) pool: ThreadPool,
    pub(crate) metrics: Metrics,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    asked: AtomicU64,
    samples: mpsc::Sender<SampledAnswer>,
}

/// An answer to compare with that of the cluster.
pub(crate) struct SampledAnswer {
    pub(crate) item: CheckItem,
    pub(crate) decision: Decision,
    pub(crate) state: Arc<State>,
}

impl Shared {
    pub(crate) fn new(
        settings: Settings,
        instance: u64,
        ConnectOptions { tls, is_in_shadow_mode, leaves_on_stop }: ConnectOptions,
        samples: mpsc::Sender<SampledAnswer>,
    ) -> Self {
        Self {
            instance,
            is_in_shadow_mode,
            ceiling_ms: AtomicU64::new(DEFAULT_CEILING_MS),
            point: ArcSwap::default(),
            state: ArcSwapOption::empty(),
            changed: watch::Sender::new(0),
            reload_needed: Notify::new(),
            copy_is_void: Notify::new(),
            leaves_on_stop,
            leaves_for_good: OnceLock::new(),
            is_copy_deleted: watch::Sender::new(None),
            staleness: Staleness::default(),
            agreed_staleness_ms: AtomicU64::new(0),
            discarded: AtomicBool::new(false),
            last_failure: watch::Sender::new(None),
            downstream: Downstream::default(),
            cluster: ClusterClient::new(settings.ways.clone(), tls),
            pool: ThreadPool::new(),
            metrics: Metrics::new(&settings.audit.as_ref().map(|log| log.metrics().clone()).unwrap_or_default()),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            asked: AtomicU64::new(0),
            samples,
            settings,
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        let may_answer = || self.point.load().begin(clock::now()).is_some() || self.may_answer_without_lease();
        !self.is_discarded() && self.state.load().is_some() && may_answer() && !self.is_outdated()
    }

    /// The cluster's `reads.max_staleness_ms`.
    pub(crate) fn ceiling(&self) -> Duration {
        Duration::from_millis(self.ceiling_ms.load(Relaxed))
    }

    /// The greatest age of a state that the edge answers from.
    fn max_age(&self) -> Duration {
        self.ceiling().max(self.settings.max_staleness.unwrap_or_default())
    }

    /// Whether the state is too old to answer from, and not just until the next renewal.
    pub(crate) fn is_outdated(&self) -> bool {
        !is_within_ceiling(self.staleness.get(clock::now()), self.max_age().max(MIN_OUTDATED_AGE))
    }

    /// Why the edge cannot answer now.
    pub(crate) fn obstacle(&self) -> Option<NotReady> {
        if self.is_ready() {
            return None;
        }
        if let Some(last_failure) = &*self.last_failure.borrow() {
            return Some(last_failure.clone());
        }
        let (kind, message) = match &*self.state.load() {
            None => (NotReadyReason::Loading, "it is loading"),
            Some(_) if self.is_outdated() && self.point.load().begin(clock::now()).is_some() => {
                (NotReadyReason::NoLease, "its state may be older than reads.max_staleness_ms; is its node behind?")
            }
            Some(_) => (NotReadyReason::NoLease, "it has no valid lease"),
        };
        Some(NotReady { kind, message: message.to_owned() })
    }

    /// The schema language of the store, which defines the valid names in queries. While the edge loads, it has no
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
        match &self.cluster.endpoints.store {
            Some(own) => own.as_bytes() == store || (is_default(own.as_bytes()) && is_default(store)),
            None => {
                let state = self.state.load();
                is_default(store) && state.as_ref().is_none_or(|state| state.zookie.store == StoreId::DEFAULT)
            }
        }
    }

    /// Allows decisions without a lease by a state of up to this age, as no write waits for it; `None` forbids them.
    pub(crate) fn set_agreed_staleness(&self, max_staleness: Option<Duration>) {
        let max_age = max_staleness.min(self.settings.max_staleness).unwrap_or_default();
        self.agreed_staleness_ms.store(u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX), Relaxed);
    }

    /// The greatest age of the state by which it may decide without a lease; `None` if it may not.
    pub(crate) fn agreed_staleness(&self) -> Option<Duration> {
        Some(self.agreed_staleness_ms.load(Relaxed)).filter(|max_age| *max_age > 0).map(Duration::from_millis)
    }

    /// Whether the edge may decide now without a lease.
    fn may_answer_without_lease(&self) -> bool {
        self.agreed_staleness()
            .is_some_and(|max_age| self.staleness.get(clock::now()).is_some_and(|age| age <= max_age))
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
            Some((Floor::MaxStaleness(max_age), _))
                if self.staleness.get(clock::now()).is_some_and(|age| age <= max_age) =>
            {
                Ok(())
            }
            Some((Floor::MaxStaleness(_) | Floor::FullyConsistent, by)) => Err(NoAnswer::BelowFloor(by)),
        }
    }

    /// The index before which neither this edge nor its followers answer any more.
    pub(crate) fn confirmed(&self) -> u64 {
        self.downstream.confirmed(&self.point.load())
    }

    /// Whether the edge, which is stopping, deletes its copy on disk and leaves the cluster. Decided once for all tasks.
    pub(crate) fn leaves_for_good(&self) -> bool {
        self.leaves_on_stop && *self.leaves_for_good.get_or_init(|| {
            // First: without a lease of its own, the edge grants none to an edge that begins to follow now.
            self.point.load().evicted();
            let is_alone = self.downstream.count() == 0 && self.downstream.is_alone();
            if !is_alone {
                tracing::warn!(target: LOG_TARGET, "other edges follow this edge, so it keeps its copy and its slot");
            }
            is_alone
        })
    }

    /// Updates the metrics that are measured on request.
    pub(crate) fn observe(&self) {
        let metrics = &self.metrics;
        metrics.ready.set(i64::from(self.is_ready()));
        metrics.lease.set(self.point.load().lease_left(clock::now()).as_secs_f64());
        metrics.age.set(self.staleness.get(clock::now()).map_or(f64::NAN, |age| age.as_secs_f64()));
        metrics.edges.set(i64::try_from(self.downstream.count()).unwrap_or(i64::MAX));
        metrics.set_not_ready(self.obstacle().map(|obstacle| obstacle.kind));
        if let Some(state) = &*self.state.load() {
            let whole = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
            metrics.index.set(i64::try_from(state.revision().index()).unwrap_or(i64::MAX));
            metrics.relationships.set(whole(state.size.relationships));
            metrics.bytes.set(whole(state.size.bytes));
        }
    }

    /// The limits for a query on the calling thread.
    pub(crate) fn inline_budget() -> Budget {
        Budget {
            max_depth: INLINE_MAX_DEPTH,
            max_steps: INLINE_MAX_STEPS,
            max_caveat_steps: INLINE_MAX_CAVEAT_STEPS,
            cancel_token: CancelToken::default(),
        }
    }

    pub(crate) fn check_inline(&self, item: &CheckItem) -> Result<Answer, NoAnswer> {
        self.check(item, &Self::inline_budget())
    }

    /// Answers from the newest state, if the edge may answer.
    pub(crate) fn check(&self, item: &CheckItem, budget: &Budget) -> Result<Answer, NoAnswer> {
        self.answer(|state, now| {
            self.meets_floors(state, [&item.resource.object_type])?;
            state.refuse_silent_check(item).map_err(NoAnswer::Wrong)?;
            let decision = state.check_at(now, item, budget)?;
            self.sample(item, &decision, state);
            Ok(decision)
        })
        .map(|(decision, zookie)| Answer { decision, zookie })
    }

    /// Begins an answer, if the edge may give one now: with a ticket, or without a lease if no write waits for this edge.
    pub(crate) fn begin(&self, point: &EnforcementPoint) -> Result<Option<CheckGuard>, NoAnswer> {
        let ticket = point.begin(clock::now());
        if self.is_discarded() || (ticket.is_none() && !self.may_answer_without_lease()) {
            Err(NoAnswer::Unavailable)
        } else {
            Ok(ticket)
        }
    }

    /// Whether an answer that began with this ticket may be given now. The ticket must live until then.
    pub(crate) fn may_answer(&self, point: &EnforcementPoint, ticket: Option<&CheckGuard>) -> bool {
        ticket.is_some_and(|ticket| point.may_answer(ticket, clock::now())) || self.may_answer_without_lease()
    }

    /// Applies `decide` to the newest state and the time for its expirations, if the edge may answer both before and after that.
    pub(crate) fn answer<T>(
        &self,
        decide: impl FnOnce(&Arc<State>, TimeBounds) -> Result<T, NoAnswer>,
    ) -> Result<(T, Zookie), NoAnswer> {
        let point = self.point.load();
        let ticket = self.begin(&point)?;
        // Read before the state: the age of a state is also an upper bound for later ones.
        let fresh = self.staleness.latest();
        // A state is stored before the point is notified of it, so this is the ticket's state or a later one.
        let state = self.state.load();
        let state = state.as_ref().ok_or(NoAnswer::Unavailable)?;
        let age = fresh.map_or(Duration::MAX, |fresh| fresh.age(clock::now()));
        // An edge that answers only under a lease counts as current from one renewal to the next.
        let is_current = self.settings.max_staleness.is_none() && age <= MIN_OUTDATED_AGE;
        let found = decide(state, if is_current { state.now() } else { state.now_at_age(age) });
        // Before an error, too: an old schema may lack a name that the cluster has.
        if !is_within_ceiling(fresh.map(|fresh| fresh.age(clock::now())), self.max_age()) {
            return Err(NoAnswer::NotFresh);
        }
        let found = found?;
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
    pub(crate) fn handle_divergence(&self, what: &str) {
        self.discard();
        self.metrics.differences.inc();
        tracing::error!(target: LOG_TARGET, %what, "the edge differs from the cluster, which is a bug; it loads everything \
            again before \
                                it answers");
        self.reload_needed.notify_one();
    }

    /// Stops answering from the current state, here, in the followers, and in the next process.
    pub(crate) fn discard(&self) {
        self.discarded.store(true, Release);
        self.point.load().evicted();
        self.staleness.forget();
        self.downstream.discard();
        self.copy_is_void.notify_one();
    }

    /// Whether the state must not be answered from.
    pub(crate) fn is_discarded(&self) -> bool {
        self.discarded.load(Acquire)
    }

    /// Notes that everything was loaded again. Whoever sees that also sees the new state, which was stored before.
    pub(crate) fn clear_discarded(&self) {
        self.discarded.store(false, Release);
    }

    /// Discards the state, and all that is known of its indexes: those of the next one may be lower. Its modes stay in force
    /// until there is a next one.
    pub(crate) fn reset(&self) {
        self.discard();
        self.point.store(Arc::default());
        self.downstream.reset();
    }
}
