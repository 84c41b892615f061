//! The background thread of shadow tests, which evaluates (*tries*) sampled checks again under a second schema. The
//! thread starts with the first such check. It works for at most a quarter of the time, and hardly at all while other
//! threads wait for a processor, which it notices by waking late.
//! Checks beyond that are dropped, and counted.
//!
//! A thread that answers a check only puts it into a lock-free queue, and wakes nobody: that would cost more than most
//! checks take. The trying thread has the same priority as the answering ones. It shares locks with them, in the
//! storage engine and around it, and a thread that holds a lock but gets no processor delays all others.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender, TryRecvError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use quorate_consistency::ViewSource;
use quorate_core::engine::{Budget, CancelToken, CheckItem, STACK_BYTES};
use quorate_core::model::{Backoff, Decision, Error, ErrorCode, Revision, StoreId, limits};
use quorate_runtime::log_warn;
use quorate_state_machine::Shadow;
use quorate_storage::store::StorageTier;

use super::stats::ShadowStats;
use super::{DecisionChange, Difference};
use crate::backend::ReadContext;
use crate::evaluation::EvaluationContext;
use crate::schema_cache::ReadySchema;

/// Limit of waiting checks: as many as one request can bring.
const WAITING: usize = limits::CHECKS_PER_BULK;
/// How long the thread works before it rests, and by what factor the rest is longer.
const WORK_SLICE: Duration = Duration::from_micros(250);
const REST_FACTOR: u32 = 3;
/// If the thread wakes this much too late, others have waited for a processor; then it leaves it to them for `BACKOFF`.
const LATE: Duration = Duration::from_millis(2);
const BACKOFF: Duration = Duration::from_millis(20);
/// Interval of looking into the queue: while there is much to do, and when there was nothing for some time.
const POLLING: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
/// After this long without checks, the thread releases the schemas.
const IDLE: Duration = Duration::from_secs(10);
const CHECK_TIMEOUT: Duration = Duration::from_millis(100);

/// Checks of one request with their answers, and what is needed to try them.
pub(super) struct ShadowJob {
    pub(super) stats: Arc<ShadowStats>,
    pub(super) read_context: ReadContext,
    pub(super) answered: Vec<(CheckItem, Decision)>,
}

impl ShadowJob {
    /// Drops all checks, and counts them.
    pub(super) fn drop_all(self) {
        self.stats.count_dropped(self.answered.len());
    }
}

/// The results of the shadows; only the latest shadow of each store.
type StatsOfStores = Arc<RwLock<Vec<Arc<ShadowStats>>>>;

/// The sending end of the thread's queue.
#[derive(Default)]
pub(crate) struct ShadowWorker {
    all_stats: StatsOfStores,
    load: Arc<Load>,
    queue: OnceLock<SyncSender<ShadowJob>>,
}

/// The state that both ends of the queue share.
#[derive(Default)]
struct Load {
    waiting: AtomicUsize,
    /// Whether the thread must stop.
    is_over: AtomicBool,
}

impl ShadowWorker {
    /// The stats of a running shadow. They replace those of the store's previous one.
    pub(super) fn stats(&self, store: StoreId, shadow: &Arc<Shadow>, views: &Arc<dyn ViewSource>) -> Arc<ShadowStats> {
        if let Some(known) = self.stats_of(store, shadow.since) {
            return known;
        }
        let mut all_stats = self.all_stats.write();
        if let Some(known) = all_stats.iter().find(|known| known.store == store && known.shadow.since >= shadow.since) {
            return Arc::clone(known);
        }
        let stats = Arc::new(ShadowStats::new(store, Arc::clone(shadow), Arc::downgrade(views)));
        all_stats.retain(|known| known.store != store);
        if all_stats.len() >= limits::SHADOWS {
            // The stats of a shadow that has ended.
            all_stats.remove(0);
        }
        all_stats.push(Arc::clone(&stats));
        stats
    }

    /// The stats of the shadow that the entry at `since` started, if anything was tried yet.
    pub(super) fn stats_of(&self, store: StoreId, since: Revision) -> Option<Arc<ShadowStats>> {
        let all_stats = self.all_stats.read();
        all_stats.iter().find(|known| known.store == store && known.shadow.since == since).cloned()
    }

    /// Queues checks, or drops them: the caller never waits.
    pub(super) fn enqueue(&self, job: ShadowJob) {
        let count = job.answered.len();
        if self.load.waiting.fetch_add(count, Ordering::Relaxed) + count > WAITING {
            self.load.waiting.fetch_sub(count, Ordering::Relaxed);
            return job.drop_all();
        }
        if let Err(mpsc::TrySendError::Full(job) | mpsc::TrySendError::Disconnected(job)) =
            self.queue.get_or_init(|| self.begin()).try_send(job)
        {
            self.load.waiting.fetch_sub(count, Ordering::Relaxed);
            job.drop_all();
        }
    }

    /// Ends the thread, and discards the waiting checks: they hold the store open.
    pub(crate) fn stop(&self) {
        self.load.is_over.store(true, Ordering::Relaxed);
    }

    /// Starts the thread. It ends with the last sender.
    fn begin(&self) -> SyncSender<ShadowJob> {
        let (sender, queue) = mpsc::sync_channel(WAITING);
        let load = Arc::clone(&self.load);
        let all_stats = Arc::clone(&self.all_stats);
        let work = move || process_queue(&queue, &load, &all_stats);
        // Without a thread, all checks are dropped, and counted.
        if let Err(error) = thread::Builder::new().name("shadow".to_owned()).stack_size(STACK_BYTES).spawn(work) {
            log_warn!(%error, "checks cannot be tried with another schema: no thread could be started");
        }
        sender
    }
}

/// Runs until the sending end is gone, or the thread must stop.
fn process_queue(queue: &Receiver<ShadowJob>, load: &Load, all_stats: &StatsOfStores) {
    let mut polling = POLLING;
    let mut last = Instant::now();
    let mut effort = WorkBudget::default();
    while !load.is_over.load(Ordering::Relaxed) {
        match queue.try_recv() {
            Ok(job) => {
                let count = job.answered.len();
                if catch_unwind(AssertUnwindSafe(|| try_all(job, load, &mut effort))).is_err() {
                    log_warn!("a check could not be tried with another schema: its evaluation ended without an answer");
                }
                load.waiting.fetch_sub(count, Ordering::Relaxed);
                polling.reset();
                last = Instant::now();
            }
            Err(TryRecvError::Empty) => {
                if last.elapsed() > IDLE {
                    all_stats.read().iter().for_each(|stats| stats.rest());
                }
                thread::sleep(polling.next_pause());
            }
            Err(TryRecvError::Disconnected) => return,
        }
    }
}

/// How long the thread has worked since its last rest.
#[derive(Default)]
struct WorkBudget(Duration);

impl WorkBudget {
    fn add(&mut self, worked: Duration) {
        self.0 += worked;
        if self.0 < WORK_SLICE {
            return;
        }
        let begun = Instant::now();
        let rest = self.0 * REST_FACTOR;
        thread::sleep(rest);
        if begun.elapsed() > rest + LATE {
            thread::sleep(BACKOFF);
        }
        self.0 = Duration::ZERO;
    }
}

fn try_all(ShadowJob { stats, read_context, answered }: ShadowJob, load: &Load, effort: &mut WorkBudget) {
    let Ok(other) = stats.ready(&read_context) else {
        // Unexpected: the schema was valid when the shadow was started.
        return stats.count_dropped(answered.len());
    };
    let part = EvaluationContext(read_context);
    for (item, answer) in answered {
        if load.is_over.load(Ordering::Relaxed) {
            return;
        }
        let begun = Instant::now();
        try_one(&stats, &part, &other, item, &answer);
        effort.add(begun.elapsed());
    }
}

fn try_one(stats: &ShadowStats, part: &EvaluationContext, other: &ReadySchema, item: CheckItem, answer: &Decision) {
    let budget = || Budget::on_behalf_of(CancelToken::until(Instant::now() + CHECK_TIMEOUT));
    let tried = part.decided(other, &item, StorageTier::Disk, &budget());
    if tried.as_ref().is_err_and(is_transient) {
        return stats.count_dropped(1);
    }
    let would = DecisionChange::between(Ok(answer), tried.as_ref());
    if stats.note(&item, would)
        && let Some(would) = would
    {
        stats.keep(Difference::explain(&part.0, other, item, would, &budget()));
    }
}

/// Whether an error is temporary, and says nothing about the schema.
fn is_transient(error: &Error) -> bool {
    matches!(error.code, ErrorCode::DeadlineExceeded | ErrorCode::Unavailable | ErrorCode::RevisionExpired)
}
