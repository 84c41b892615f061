//! The thread pool for checks, lookups and other blocking work (such as reading history or validating a write), apart
//! from the threads that serve the network: evaluation is synchronous, recursive and reads a disk. The stacks are large
//! enough for the deepest evaluation that the engine's budget allows.
//!
//! Most single checks need none of that, only a few reads in memory. So a check is tried on its network thread
//! first, within a budget of microseconds.
//!
//! There are limits for running evaluations, for waiting ones (the next one is refused at once), and for the waiting
//! time (after it, the work is shed). Each limit applies to the [`Client`] (store and API key) of the calling task by
//! its fair share: `fair_queue.rs` has the order, and `wait_queue.rs` the waiting time. Work for a *change* (any
//! call that modifies something) is never shed.
//!
//! Work whose deadline has passed or whose caller has gone is dropped before it
//! begins; work that may take long must check its [`CancelToken`] for that. The threads have a lower priority than all
//! others of the process, so that an overloaded node still hears its leader and its clients.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::{Condvar, Mutex, MutexGuard};
use quorate_core::engine::{CancelToken, STACK_BYTES};
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::clock::{monotonic, thread_cpu_time};
use quorate_runtime::config::{buffer_size, usable_cpus};
use quorate_runtime::sharing::{Claim, Client, FairLimit, UnreadMemory, count_cpu, count_refusal};
use quorate_runtime::telemetry::{METRICS, part_of_trace};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep_until, timeout_at};

use super::concurrency_limit::MinLimit;
use super::fair_queue::{FairQueue, Work};
use super::list_permits::ListPermits;
use super::runtime_lag::RuntimeLag;
use super::wait_queue::{Dequeued, Wait};
use crate::walk_memory::WalkMemory;

/// The memory for answers that their clients have not read, and what a node with little memory keeps of it.
const UNREAD_BYTES: usize = 192 << 20;
const LEAST_UNREAD_BYTES: usize = 48 << 20;
/// Limit of waiting evaluations, besides the running ones: it bounds their memory. Their waiting time is bounded too.
const WAITING: usize = 4_096;
/// A delayed refusal keeps one of its connection's 1,024 streams, and a revocation on that connection needs one too.
const MAX_DELAYED_REFUSALS: usize = 256;
/// A client whose call is shed is told to retry after the longest wait divided by this number.
const RETRY_AFTER_DIVISOR: u32 = 10;
/// The lower priority of the threads (a nice value, see sched(7)): a tenth of the share of an equal thread.
#[cfg(target_os = "linux")]
const NICE: i32 = 10;

const LATE: &str = "the deadline passed before the evaluation was done; try again with a longer deadline";
const BROKEN: &str = "an evaluation ended without an answer";

struct Job {
    client: Client,
    /// Is told whether to begin; otherwise the job is shed.
    run: Box<dyn FnOnce(bool) + Send>,
}

/// Runs evaluations. A clone is the same pool; the threads end with the last one.
#[derive(Debug, Clone)]
pub(crate) struct EvaluationPool {
    /// A claim for each evaluation that runs or waits. So the queue itself needs no limit.
    admitted: FairLimit,
    /// The bytes of results that wait for their clients.
    pub(crate) unread: UnreadMemory,
    pub(crate) walks: WalkMemory,
    pub(crate) lists: Arc<ListPermits>,
    /// `None` if evaluations run on the calling thread.
    queue: Option<Arc<Queue>>,
    network: Arc<RuntimeLag>,
    delayed_refusals: Arc<Semaphore>,
}

/// The jobs that wait for a thread. No thread sleeps while it holds the lock, so that a job wakes one thread only.
struct Jobs {
    waiting: Mutex<Waiting>,
    changed: Condvar,
    /// How long a read may wait.
    max_wait: Duration,
}

struct Waiting {
    jobs: FairQueue<Job>,
    /// No more jobs can come.
    closed: bool,
}

/// The sending end of the job queue. Dropping it closes the queue.
struct Queue(Arc<Jobs>);

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Queue")
    }
}

impl Queue {
    fn push(&self, client: &Client, work: Work, job: Job, wait: Wait, now: Instant) {
        let mut waiting = self.0.waiting.lock();
        waiting.jobs.push(client, work, job, wait, now);
        let can_begin = waiting.jobs.can_pop();
        drop(waiting);
        if can_begin {
            self.0.changed.notify_one();
        }
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.0.waiting.lock().closed = true;
        self.0.changed.notify_all();
    }
}

/// Counts a call that has waited too long, or would, and returns its error.
pub(super) fn shed(client: &Client, max_wait: Duration) -> Error {
    METRICS.evaluations_shed.inc();
    overloaded(client).retry_after(max_wait / RETRY_AFTER_DIVISOR)
}

fn overloaded(client: &Client) -> Error {
    count_refusal(client);
    let who = client.over_share();
    let message =
        format!("this node has more evaluations waiting than it can serve in time, and {who}; slow down and try again");
    Error::new(ErrorCode::ResourceExhausted, message)
}

impl EvaluationPool {
    /// A pool that runs `concurrent` evaluations at a time; 0 runs each on the calling thread. A read may wait
    /// for `max_wait`.
    pub(crate) fn new(concurrent: usize, max_wait: Duration) -> Self {
        let inline = Self {
            admitted: FairLimit::new(concurrent + WAITING),
            unread: UnreadMemory::new(buffer_size(UNREAD_BYTES).max(LEAST_UNREAD_BYTES)),
            walks: WalkMemory::default(),
            lists: ListPermits::new(MinLimit::new(usable_cpus(), concurrent), max_wait),
            queue: None,
            network: Arc::default(),
            delayed_refusals: Arc::new(Semaphore::new(MAX_DELAYED_REFUSALS)),
        };
        if concurrent == 0 {
            return inline;
        }
        let jobs = FairQueue::new(concurrent, max_wait);
        let threads = jobs.threads_with_spares();
        let waiting = Mutex::new(Waiting { jobs, closed: false });
        let jobs = Arc::new(Jobs { waiting, changed: Condvar::new(), max_wait });
        for number in 0..threads {
            let jobs = Arc::clone(&jobs);
            std::thread::Builder::new()
                .name(format!("evaluate-{number}"))
                .stack_size(STACK_BYTES)
                .spawn(move || {
                    lower_priority();
                    process_queue(&jobs);
                })
                .expect("a node that cannot start its threads at the start of its life cannot serve");
        }
        Self { queue: Some(Arc::new(Queue(jobs))), ..inline }
    }

    /// A pool that admits no request of `client`, whose job has been waiting for long.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn closed_to(client: &Client) -> Self {
        let max_wait = Duration::from_millis(10);
        let mut jobs = FairQueue::new(1, max_wait);
        let began = Instant::now().checked_sub(Duration::from_secs(1)).expect("the machine is older than a second");
        jobs.push(client, Work::Call, Job { client: client.clone(), run: Box::new(drop) }, Wait::UNLIMITED, began);
        let waiting = Mutex::new(Waiting { jobs, closed: false });
        let queue = Queue(Arc::new(Jobs { waiting, changed: Condvar::new(), max_wait }));
        Self { queue: Some(Arc::new(queue)), ..Self::new(0, Duration::ZERO) }
    }

    /// Whether work must be handed to another thread, which a try on the calling thread can save.
    pub(crate) fn has_threads(&self) -> bool {
        self.queue.is_some()
    }

    /// Whether the network threads have time for optional work, which they have only while their timers fire on time.
    pub(crate) fn has_time(&self) -> bool {
        self.has_threads() && self.network.has_time()
    }

    /// Refuses a request that would surely wait for too long.
    pub(crate) fn admit(&self, client: &Client) -> Result<(), Error> {
        let Some(queue) = &self.queue else { return Ok(()) };
        let admits = queue.0.waiting.lock().jobs.admits_call(client, Instant::now());
        if admits { Ok(()) } else { Err(shed(client, queue.0.max_wait)) }
    }

    /// The delay of a refusal by [`Self::admit`]. `None` if the queue of `client` is not backlogged.
    pub(crate) fn refusal_delay(&self, client: &Client, deadline: Instant) -> Option<BoxFuture<'static, ()>> {
        let (queue, now) = (self.queue.as_ref()?, Instant::now());
        let is_backlogged = queue.0.waiting.lock().jobs.calls_of(client)?.is_backlogged(now, queue.0.max_wait);
        is_backlogged.then(|| self.delay(Wait::for_thread(now, deadline, queue.0.max_wait)))
    }

    /// Ends with `wait`, or at once if too many refusals are delayed already.
    fn delay(&self, wait: Wait) -> BoxFuture<'static, ()> {
        let delayed = Arc::clone(&self.delayed_refusals);
        Box::pin(async move {
            if let (Ok(_permit), Some(end)) = (delayed.try_acquire(), wait.end()) {
                sleep_until(end.into()).await;
            }
        })
    }

    /// Admits the call of this task. A call that names its store by id has found that store only once it is decoded.
    pub(crate) async fn admit_decoded(&self, deadline: Instant) -> Result<(), Error> {
        let client = Client::current();
        let Err(error) = self.admit(&client) else { return Ok(()) };
        if let Some(delay) = self.refusal_delay(&client, deadline) {
            delay.await;
        }
        Err(error)
    }

    /// Runs `work`, which must be short, and waits for its result until `deadline`.
    pub(crate) async fn run<T, W>(&self, deadline: Instant, work: W) -> Result<T, Error>
    where
        T: Send + 'static,
        W: FnOnce() -> Result<T, Error> + Send + 'static,
    {
        self.evaluate(deadline, |_: &CancelToken| work()).await
    }

    /// Runs `work`, which may take long, and must stop when its [`CancelToken`] no longer waits.
    pub(crate) async fn evaluate<T, W>(&self, deadline: Instant, work: W) -> Result<T, Error>
    where
        T: Send + 'static,
        W: FnOnce(&CancelToken) -> Result<T, Error> + Send + 'static,
    {
        let client = Client::current();
        let Some(claim) = self.admitted.try_claim(&client, 1) else {
            METRICS.evaluations_refused.inc();
            return Err(overloaded(&client));
        };
        let of_read = self.queue.as_ref().filter(|_| !client.is_change);
        let wait =
            of_read.map_or(Wait::UNLIMITED, |queue| Wait::for_thread(Instant::now(), deadline, queue.0.max_wait));
        self.answer(claim, deadline, Work::Call, wait, work).await
    }

    /// Runs the next step of a stream that was admitted before. That is never refused: a stream takes one step at a time, and the
    /// number of streams has limits of its own.
    pub(crate) async fn resume_evaluation<T, W>(&self, deadline: Instant, kind: Work, work: W) -> Result<T, Error>
    where
        T: Send + 'static,
        W: FnOnce(&CancelToken) -> Result<T, Error> + Send + 'static,
    {
        let claim = self.admitted.force_claim(Client::current(), 1);
        self.answer(claim, deadline, kind, Wait::UNLIMITED, work).await
    }

    async fn answer<T, W>(&self, claim: Claim, deadline: Instant, kind: Work, wait: Wait, work: W) -> Result<T, Error>
    where
        T: Send + 'static,
        W: FnOnce(&CancelToken) -> Result<T, Error> + Send + 'static,
    {
        // With a single thread, no caller can leave meanwhile. Also, its time may be simulated, which the cancel
        // token's clock does not know.
        let Some(queue) = &self.queue else { return work(&CancelToken::default()) };
        let (began, late) = (Instant::now(), || Error::new(ErrorCode::DeadlineExceeded, LATE));
        if began >= deadline {
            return Err(late());
        }
        let counted = EvaluationCount::new();
        let waiting = CallerGuard(CancelToken::until(deadline));
        let cancel_token = waiting.0.clone();
        let (answer, mut answered) = oneshot::channel();
        let client = claim.client().clone();
        // Whoever takes this first decides: a thread begins the job, or its caller sheds it.
        let undecided = Arc::new(AtomicBool::new(true));
        let turn = Arc::clone(&undecided);
        let decides = |turn: &AtomicBool| turn.swap(false, Ordering::AcqRel);
        // The span begins here: waiting for a thread is a part of it.
        let span = part_of_trace!("evaluate");
        let run = Box::new(move |begins: bool| {
            // If the job is shed here, the sender is dropped without an answer, and the waiting side returns the error.
            if begins && decides(&undecided) && cancel_token.waits() {
                // What `work` holds is dropped with it, so that nothing half-done can be seen later. If it panics, the
                // sender is dropped, and that is the caller's answer.
                if let Ok(result) = catch_unwind(AssertUnwindSafe(|| span.in_scope(|| work(&cancel_token)))) {
                    let _ = answer.send(result); // The caller may have gone.
                }
            }
            drop((claim, counted, span));
        });
        queue.push(&client, kind, Job { client: client.clone(), run }, wait, began);
        // If all threads are busy for long, only the caller sees that its wait is over.
        let mut outcome = timeout_at(wait.end().unwrap_or(deadline).into(), &mut answered).await;
        if decides(&turn) {
            let refusal = shed(&client, queue.0.max_wait);
            return Err(if monotonic() >= deadline { late() } else { refusal });
        }
        if outcome.is_err() {
            outcome = timeout_at(deadline.into(), answered).await;
        }
        match outcome {
            Ok(Ok(result)) => result,
            Ok(Err(_)) if monotonic() < deadline => Err(Error::new(ErrorCode::Internal, BROKEN)),
            Ok(Err(_)) | Err(_) => Err(late()),
        }
    }
}

/// A caller that waits for an answer, until this is dropped.
struct CallerGuard(CancelToken);

impl Drop for CallerGuard {
    fn drop(&mut self) {
        self.0.leave();
    }
}

/// Counts an evaluation that runs or waits, for the metrics.
struct EvaluationCount;

impl EvaluationCount {
    fn new() -> Self {
        METRICS.evaluations.inc();
        Self
    }
}

impl Drop for EvaluationCount {
    fn drop(&mut self) {
        METRICS.evaluations.dec();
    }
}

/// Gives this thread a smaller share of the processor than those that serve the network and the log. Nice values end at
/// 19: if the process already has that, all threads are equal.
fn lower_priority() {
    // On other systems the call applies to the whole process (nice(2), "C library/kernel differences").
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(NICE) {
        quorate_runtime::log_debug!(%error, "a thread that evaluates cannot give way to others");
    }
}

/// Runs jobs until the queue is closed and empty.
fn process_queue(jobs: &Jobs) {
    let mut waiting = jobs.waiting.lock();
    loop {
        if let Some((Dequeued { item: Job { client, run }, is_late }, running)) = waiting.jobs.pop(Instant::now()) {
            // The end of one job can let two begin: one on a spare thread.
            if waiting.jobs.can_pop() {
                jobs.changed.notify_one();
            }
            let cpu = MutexGuard::unlocked(&mut waiting, || {
                let before = thread_cpu_time();
                run(!is_late);
                let cpu = thread_cpu_time().saturating_sub(before);
                count_cpu(&client, cpu);
                cpu
            });
            waiting.jobs.finish(running, cpu);
        } else if waiting.closed {
            return;
        } else {
            jobs.changed.wait(&mut waiting);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// Long enough that nothing is shed.
    const LONG: Duration = Duration::from_secs(20);

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(20)
    }

    #[tokio::test]
    async fn a_panic_is_an_internal_error_and_leaves_the_pool_usable() {
        let pool = EvaluationPool::new(1, LONG);
        let error = pool.run::<(), _>(soon(), || panic!("broken")).await.expect_err("panics");
        assert_eq!(error.code, ErrorCode::Internal);
        assert_eq!(pool.run(soon(), || Ok(7)).await, Ok(7));
    }

    #[tokio::test]
    async fn a_job_queued_past_its_deadline_fails_and_never_runs() {
        let pool = EvaluationPool::new(1, LONG);
        let (release, gate) = mpsc::channel::<()>();
        let (started, has_started) = oneshot::channel();
        let first = {
            let pool = pool.clone();
            tokio::spawn(async move {
                pool.run(soon(), move || {
                    let _ = started.send(());
                    let _ = gate.recv();
                    Ok(1)
                })
                .await
            })
        };
        has_started.await.expect("the first one runs");
        let ran = Arc::new(Mutex::new(false));
        let mark = Arc::clone(&ran);
        let late = pool
            .resume_evaluation(Instant::now() + Duration::from_millis(20), Work::Call, move |_: &CancelToken| {
                *mark.lock() = true;
                Ok(2)
            })
            .await;
        assert_eq!(late.expect_err("no thread is free").code, ErrorCode::DeadlineExceeded);
        release.send(()).expect("the first one waits");
        assert_eq!(first.await.expect("joins"), Ok(1));
        assert_eq!(pool.run(soon(), || Ok(3)).await, Ok(3));
        assert!(!*ran.lock());
    }

    #[tokio::test]
    async fn a_job_is_cancelled_at_its_deadline_or_when_its_caller_leaves() {
        let pool = EvaluationPool::new(1, LONG);
        let until_nobody_waits = |cancel_token: &CancelToken| {
            while cancel_token.waits() {
                std::thread::sleep(Duration::from_millis(1));
            }
            Err::<(), _>(Error::new(ErrorCode::DeadlineExceeded, LATE))
        };
        let late =
            pool.resume_evaluation(Instant::now() + Duration::from_millis(20), Work::Call, until_nobody_waits).await;
        assert_eq!(late.expect_err("never done").code, ErrorCode::DeadlineExceeded);
        let gone = tokio::time::timeout(Duration::from_millis(20), pool.evaluate(soon(), until_nobody_waits)).await;
        assert!(gone.is_err());
        // The only thread is free again.
        assert_eq!(pool.run(soon(), || Ok(3)).await, Ok(3));
    }

    #[tokio::test]
    async fn a_full_queue_refuses_only_new_reads_of_the_client_that_filled_it() {
        let pool = EvaluationPool::new(1, LONG);
        let noisy = Client::new("noisy", "app");
        let taken = pool.admitted.try_claim(&noisy, 1 + WAITING).expect("free");
        let run_as = |client: &Client| client.clone().serve(pool.run(soon(), || Ok(())));
        let error = run_as(&noisy).await.expect_err("full");
        assert_eq!(error.code, ErrorCode::ResourceExhausted);
        assert!(error.message.contains("the key app is over its share in the store noisy"), "{error:?}");
        assert_eq!(
            noisy.clone().serve(pool.resume_evaluation(soon(), Work::Call, |_: &CancelToken| Ok(7))).await,
            Ok(7)
        );
        assert_eq!(run_as(&Client { is_change: true, ..noisy.clone() }).await, Ok(()));
        assert_eq!(run_as(&Client::new("quiet", "app")).await, Ok(()));
        drop(taken);
        assert_eq!(run_as(&noisy).await, Ok(()));
    }

    #[tokio::test]
    async fn a_job_that_waits_too_long_is_shed_even_while_no_thread_is_free() {
        let pool = EvaluationPool::new(1, Duration::from_millis(50));
        let (release, gate) = mpsc::channel::<()>();
        let (started, has_started) = oneshot::channel();
        let held = tokio::spawn({
            let pool = pool.clone();
            let wait = move |_: &CancelToken| {
                let _ = started.send(());
                let _ = gate.recv();
                Ok(())
            };
            async move { pool.resume_evaluation(soon(), Work::Call, wait).await }
        });
        has_started.await.expect("it runs");
        let shed = pool.run(soon(), || Ok(())).await.expect_err("the only thread is held");
        assert_eq!(shed.code, ErrorCode::ResourceExhausted);
        assert!(shed.retry_after.is_some());
        // Another client has a spare thread.
        let other = pool.resume_evaluation(soon(), Work::Call, |_: &CancelToken| Ok(()));
        assert_eq!(Client::new("quiet", "app").serve(other).await, Ok(()));
        // The next step of something that has begun is not shed.
        let step = tokio::time::timeout(
            Duration::from_millis(150),
            pool.resume_evaluation(soon(), Work::Call, |_: &CancelToken| Ok(())),
        );
        assert!(step.await.is_err(), "it still waits");
        release.send(()).expect("held");
        held.await.expect("joins").expect("it ends");
        assert_eq!(pool.resume_evaluation(soon(), Work::Call, |_: &CancelToken| Ok(7)).await, Ok(7));
    }

    #[tokio::test]
    async fn streams_that_have_sent_results_get_no_new_call_of_their_key_shed() {
        let pool = EvaluationPool::new(1, Duration::from_secs(5));
        let (release, gate) = mpsc::channel::<()>();
        let mut held = Box::pin(pool.resume_evaluation(soon(), Work::Stream, move |_: &CancelToken| Ok(gate.recv())));
        let mut waiting = Box::pin(pool.resume_evaluation(soon(), Work::Stream, |_: &CancelToken| Ok(())));
        assert!(futures::poll!(&mut held).is_pending() && futures::poll!(&mut waiting).is_pending());
        assert_eq!(pool.run(soon(), || Ok(7)).await, Ok(7));
        drop(release);
    }

    #[tokio::test]
    async fn delayed_refusals_do_not_fill_a_connection() {
        use futures::FutureExt as _;

        let (pool, wait) = (EvaluationPool::new(0, LONG), Wait::for_thread(Instant::now(), soon(), LONG));
        let mut delays: Vec<_> = (0..1_024).map(|_| pool.delay(wait)).collect();
        delays.retain_mut(|delay| delay.now_or_never().is_none());
        assert_eq!(delays.len(), MAX_DELAYED_REFUSALS);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_nice_value_of_pool_threads_is_relative_to_that_of_the_process() {
        let own = || rustix::process::getpriority_process(None).expect("readable");
        let thread = std::thread::spawn(move || {
            rustix::process::nice(4).expect("anyone may give way");
            let pool = EvaluationPool::new(1, LONG);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("builds");
            (own(), runtime.block_on(pool.run(soon(), move || Ok(own()))).expect("runs"))
        });
        let (process, evaluation) = thread.join().expect("joins");
        assert_eq!(evaluation, (process + NICE).min(19));
    }

    #[tokio::test]
    async fn the_stack_is_deep() {
        /// Recurses until it is `bytes` below `top`, and returns the depth, which depends on the optimisation.
        fn sink(top: usize, bytes: usize) -> usize {
            let filler = [0_u8; 4096];
            let here = std::hint::black_box(&filler).as_ptr() as usize;
            if top - here >= bytes { 1 } else { sink(top, bytes) + 1 }
        }
        const DEEP: usize = 15 << 20;
        let pool = EvaluationPool::new(1, LONG);
        let sunk = pool.run(soon(), || {
            let top = 0_u8;
            Ok(sink(std::ptr::from_ref(std::hint::black_box(&top)) as usize, DEEP))
        });
        assert!(sunk.await.expect("the stack is deep enough") > 1);
    }
}
