//! The threads of Raft: the log, the state machine, and the connections of the other nodes.
//!
//! They are separate from the threads that serve clients, so that a heartbeat never queues behind client requests: the
//! operating system runs both, whatever the load.

use std::io;
use std::time::Duration;

use quorate_runtime::config::usable_cpus;
use tokio::runtime::{Builder, Handle, Runtime};

/// Time limit for tasks that still run at the end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct RaftRuntime(Option<Runtime>);

impl RaftRuntime {
    pub(super) fn start() -> io::Result<Self> {
        // A thread for every two processors. Raft's tasks mostly wait for one another, and each wakes another thread if one is
        // idle: with two threads on two processors, a write costs more processor time, whether one client writes or a thousand.
        // Also with one thread this runtime is not the single-threaded kind, which would keep its other tasks waiting behind
        // work on the disk.
        let threads = usable_cpus().div_ceil(2);
        let runtime = Builder::new_multi_thread().enable_all().worker_threads(threads).thread_name("raft").build()?;
        Ok(Self(Some(runtime)))
    }

    /// The handle for spawning tasks on it.
    pub(super) fn handle(&self) -> Handle {
        self.0.as_ref().expect("it is there until it is ended").handle().clone()
    }

    /// Stops all tasks, so that no thread uses the databases any more. Abandons a task that does not end in time.
    pub(super) async fn end(mut self) {
        if let Some(runtime) = self.0.take() {
            let ended = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(SHUTDOWN_TIMEOUT));
            ended.await.expect("to end a runtime does not panic");
        }
    }
}

impl Drop for RaftRuntime {
    /// Runs if the node ended by a panic. Blocking is not allowed here.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs `work` on the threads of `raft`, and returns its result here.
pub(super) async fn run_on<T: Send + 'static>(raft: &Handle, work: impl Future<Output = T> + Send + 'static) -> T {
    match raft.spawn(work).await {
        Ok(done) => done,
        Err(ended) => match ended.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime has shut down, and nobody needs the result any more.
            Err(_) => std::future::pending().await,
        },
    }
}
