//! Runs evaluations on threads of their own, not on those that serve the network: evaluation is synchronous, recursive
//! and reads a disk. The stacks are large enough for the deepest evaluation that the engine's budget allows.
//!
//! Most single checks need none of that, only a few reads in memory. While the network threads have time
//! ([`EvaluationPool::has_time`]), a check is tried there first, within a budget of microseconds.
//!
//! There are limits for running evaluations, for waiting ones (the next one is refused at once), and for the waiting
//! time (after it, the work is shed). Work whose deadline has passed or whose caller has gone is dropped before it
//! begins; work that may take long must check its [`CancelToken`] for that. The threads have a lower priority than all
//! others of the process, so that an overloaded node still hears its leader and its clients.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use quorate_core::engine::CancelToken;
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_debug;
use quorate_runtime::telemetry::{METRICS, part_of_trace};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout_at;

use crate::load_shedding::{AdmissionControl, LoadShedder};
use crate::runtime_lag::RuntimeLag;

/// Limit of waiting evaluations, besides the running ones: it bounds their memory. Their waiting time is bounded too.
const WAITING: usize = 4_096;
/// The lower priority of the threads (a nice value, see sched(7)): a tenth of the share of an equal thread.
const NICE: i32 = 10;
/// The engine's default budget fits 16 MiB; the rest is for what calls it. Untouched stack costs no memory.
pub(crate) const STACK_BYTES: usize = 24 << 20;

const LATE: &str = "the deadline passed before the evaluation was done; try again with a longer deadline";
const BROKEN: &str = "an evaluation ended without an answer";

type Job = Box<dyn FnOnce() + Send>;

/// Runs evaluations. A clone is the same pool; the threads end with the last one.
#[derive(Debug, Clone)]
pub(crate) struct EvaluationPool {
    /// A permit for each evaluation that runs or waits. So the queue itself needs no limit.
    admitted: Arc<Semaphore>,
    /// `None` if evaluations run on the calling thread.
    queue: Option<Arc<Queue>>,
    wait: Arc<LoadShedder>,
    network: Arc<RuntimeLag>,
}

/// The jobs that wait for a thread. No thread sleeps while it holds the lock, so that a job wakes one thread only.
#[derive(Default)]
struct Jobs {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    jobs: VecDeque<Job>,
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
    fn push(&self, job: Job) {
        self.0.waiting.lock().jobs.push_back(job);
        self.0.changed.notify_one();
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.0.waiting.lock().closed = true;
        self.0.changed.notify_all();
    }
}

/// Whether work is shed when it has waited for too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SheddingPolicy {
    /// It is shed: its caller can try again and has lost nothing.
    Bounded,
    /// It is the next step of something that has begun, and may wait until its deadline.
    UntilDeadline,
}

impl EvaluationPool {
    /// A pool that runs `concurrent` evaluations at a time; 0 runs each on the calling thread. An evaluation may wait
    /// for `wait` during a burst, and for a tenth of that under constant load.
    pub(crate) fn new(concurrent: usize, wait: Duration) -> Self {
        let threads = concurrent;
        let wait = LoadShedder::new(wait);
        if threads == 0 {
            return Self { admitted: Arc::new(Semaphore::new(1)), queue: None, wait, network: Arc::default() };
        }
        let jobs = Arc::<Jobs>::default();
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
        let admitted = Arc::new(Semaphore::new(threads + WAITING));
        let queue = Some(Arc::new(Queue(jobs)));
        Self { admitted, queue, wait, network: Arc::default() }
    }

    /// Whether the network threads have time for work that needs next to none. If they are late for anything, they have
    /// not: then all evaluations wait for a thread of the pool.
    pub(crate) fn has_time(&self) -> bool {
        self.queue.is_some() && self.network.has_time()
    }

    /// The admission control, which can refuse requests for this pool before they are read.
    pub(crate) fn admission_control(&self) -> AdmissionControl {
        AdmissionControl::new(Arc::clone(&self.wait))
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
        const BUSY: &str = "this node has more evaluations waiting than it can serve; slow down and try again";
        let permit = Arc::clone(&self.admitted).try_acquire_owned();
        let permit = permit.map_err(|_| {
            METRICS.evaluations_refused.inc();
            Error::new(ErrorCode::ResourceExhausted, BUSY)
        })?;
        self.answer(permit, deadline, SheddingPolicy::Bounded, work).await
    }

    /// Runs the next step of a stream that was admitted before: if no permit is free, it waits for one.
    pub(crate) async fn resume_evaluation<T, W>(&self, deadline: Instant, work: W) -> Result<T, Error>
    where
        T: Send + 'static,
        W: FnOnce(&CancelToken) -> Result<T, Error> + Send + 'static,
    {
        let permit = timeout_at(deadline.into(), Arc::clone(&self.admitted).acquire_owned()).await;
        let permit = permit.map_err(|_| Error::new(ErrorCode::DeadlineExceeded, LATE))?;
        let permit = permit.map_err(|_| Error::new(ErrorCode::Internal, BROKEN))?;
        self.answer(permit, deadline, SheddingPolicy::UntilDeadline, work).await
    }

    async fn answer<T, W>(
        &self,
        permit: OwnedSemaphorePermit,
        deadline: Instant,
        policy: SheddingPolicy,
        work: W,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        W: FnOnce(&CancelToken) -> Result<T, Error> + Send + 'static,
    {
        // With a single thread, no caller can leave meanwhile. Also, its time may be simulated, which the cancel
        // token's clock does not know.
        let Some(queue) = &self.queue else { return work(&CancelToken::default()) };
        let counted = EvaluationCount::new();
        let waiting = CallerGuard(CancelToken::until(deadline));
        let cancel_token = waiting.0.clone();
        let (answer, mut answered) = oneshot::channel();
        let began = Instant::now();
        let queued = self.wait.enter(began);
        let turn = queued.turn();
        let can_be_shed = policy == SheddingPolicy::Bounded;
        // The span begins here: waiting for a thread is a part of it.
        let span = part_of_trace!("evaluate");
        let job = Box::new(move || {
            // If the job is shed here, the sender is dropped without an answer, and the waiting side returns the error.
            if queued.begin(Instant::now(), can_be_shed) && cancel_token.waits() {
                // What `work` holds is dropped with it, so that nothing half-done can be seen later. If it panics, the
                // sender is dropped, and that is the caller's answer.
                if let Ok(result) = catch_unwind(AssertUnwindSafe(|| span.in_scope(|| work(&cancel_token)))) {
                    let _ = answer.send(result); // The caller may have gone.
                }
            }
            drop((permit, counted, span));
        });
        queue.push(job);
        // If all threads are busy for long, only the waiting callers watch the queue.
        let mut next_check = began + self.wait.shortest();
        let mut sheddable = can_be_shed;
        loop {
            let until = if sheddable { deadline.min(next_check) } else { deadline };
            match timeout_at(until.into(), &mut answered).await {
                Ok(Ok(result)) => return result,
                Ok(Err(_)) if turn.shed() => return Err(self.wait.shed()),
                Ok(Err(_)) if monotonic() >= deadline => return Err(Error::new(ErrorCode::DeadlineExceeded, LATE)),
                Ok(Err(_)) => return Err(Error::new(ErrorCode::Internal, BROKEN)),
                Err(_) if until >= deadline => return Err(Error::new(ErrorCode::DeadlineExceeded, LATE)),
                Err(_) => {
                    let now = Instant::now();
                    let allowed = self.wait.allowed(now);
                    if now.saturating_duration_since(began) < allowed {
                        next_check = began + allowed;
                        continue;
                    }
                    if turn.shed() {
                        return Err(self.wait.shed());
                    }
                    sheddable = false;
                }
            }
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
        log_debug!(%error, "a thread that evaluates cannot give way to others");
    }
}

/// Runs jobs until the queue is closed and empty.
fn process_queue(jobs: &Jobs) {
    let mut waiting = jobs.waiting.lock();
    loop {
        if let Some(job) = waiting.jobs.pop_front() {
            MutexGuard::unlocked(&mut waiting, job);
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
    async fn what_waits_past_its_deadline_is_late_and_never_runs() {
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
            .run(Instant::now() + Duration::from_millis(20), move || {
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
    async fn work_is_told_when_nobody_waits_for_it_any_more() {
        let pool = EvaluationPool::new(1, LONG);
        let until_nobody_waits = |cancel_token: &CancelToken| {
            while cancel_token.waits() {
                std::thread::sleep(Duration::from_millis(1));
            }
            Err::<(), _>(Error::new(ErrorCode::DeadlineExceeded, LATE))
        };
        let late = pool.evaluate(Instant::now() + Duration::from_millis(20), until_nobody_waits).await;
        assert_eq!(late.expect_err("never done").code, ErrorCode::DeadlineExceeded);
        let gone = tokio::time::timeout(Duration::from_millis(20), pool.evaluate(soon(), until_nobody_waits)).await;
        assert!(gone.is_err());
        // The only thread is free again.
        assert_eq!(pool.run(soon(), || Ok(3)).await, Ok(3));
    }

    #[tokio::test]
    async fn a_stream_waits_for_a_place_and_a_request_does_not() {
        let pool = EvaluationPool::new(1, LONG);
        let all = u32::try_from(pool.admitted.available_permits()).expect("small");
        let taken = pool.admitted.clone().try_acquire_many_owned(all).expect("free");
        let step = pool.resume_evaluation(Instant::now() + Duration::from_millis(20), |_: &CancelToken| Ok(()));
        assert_eq!(step.await.expect_err("full").code, ErrorCode::DeadlineExceeded);
        let step = tokio::spawn({
            let pool = pool.clone();
            async move { pool.resume_evaluation(soon(), |_: &CancelToken| Ok(7)).await }
        });
        tokio::task::yield_now().await;
        drop(taken);
        assert_eq!(step.await.expect("joins"), Ok(7));
    }

    #[tokio::test]
    async fn the_queue_is_bounded_and_places_come_back() {
        let pool = EvaluationPool::new(1, LONG);
        let all = pool.admitted.available_permits();
        let taken = pool.admitted.clone().try_acquire_many_owned(u32::try_from(all).expect("small")).expect("free");
        let error = pool.run(soon(), || Ok(())).await.expect_err("full");
        assert_eq!(error.code, ErrorCode::ResourceExhausted);
        drop(taken);
        assert_eq!(pool.run(soon(), || Ok(())).await, Ok(()));
    }

    #[tokio::test]
    async fn what_waits_for_too_long_is_shed_though_no_thread_is_free() {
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
            async move { pool.resume_evaluation(soon(), wait).await }
        });
        has_started.await.expect("it runs");
        let shed = pool.run(soon(), || Ok(())).await.expect_err("the only thread is held");
        assert_eq!(shed.code, ErrorCode::ResourceExhausted);
        assert!(shed.retry_after.is_some());
        // The next step of something that has begun is not shed.
        let step =
            tokio::time::timeout(Duration::from_millis(150), pool.resume_evaluation(soon(), |_: &CancelToken| Ok(())));
        assert!(step.await.is_err(), "it still waits");
        release.send(()).expect("held");
        held.await.expect("joins").expect("it ends");
        assert_eq!(pool.resume_evaluation(soon(), |_: &CancelToken| Ok(7)).await, Ok(7));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn threads_give_way_to_those_of_a_process_that_gives_way_itself() {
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
