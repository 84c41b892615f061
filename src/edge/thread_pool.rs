//! An edge's threads for queries that take more work or stack than a network thread has. Their number is small, and a
//! query is cancelled when its caller stops waiting.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::engine::{CancelToken, STACK_BYTES};
use tokio::sync::{Semaphore, oneshot};

use crate::answer::NoAnswer;

/// Filters of the log know this code by this name.
const LOG_TARGET: &str = "quorate_edge::queries";

pub(crate) struct ThreadPool {
    permits: Arc<Semaphore>,
}

impl ThreadPool {
    pub(crate) fn new() -> Self {
        let permits = thread::available_parallelism().map_or(1, usize::from);
        Self { permits: Arc::new(Semaphore::new(permits)) }
    }

    /// Runs `work` on a separate thread. If it does not finish within `time_limit`, there is no answer.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        time_limit: Duration,
        work: impl FnOnce(&CancelToken) -> Result<T, NoAnswer> + Send + 'static,
    ) -> Result<T, NoAnswer> {
        let cancel_token = CancelToken::until(Instant::now() + time_limit);
        let permit = tokio::time::timeout(time_limit, Arc::clone(&self.permits).acquire_owned()).await;
        let Ok(Ok(permit)) = permit else { return Err(NoAnswer::Large) };
        let (sender, receiver) = oneshot::channel();
        let cancel_on_drop = CancelOnDrop(cancel_token.clone());
        let thread = thread::Builder::new().name("quorate-edge".to_owned()).stack_size(STACK_BYTES);
        let spawned = thread.spawn(move || {
            let done = catch_unwind(AssertUnwindSafe(|| work(&cancel_token))).unwrap_or(Err(NoAnswer::Unavailable));
            drop(permit);
            // The caller may have stopped waiting.
            let _ = sender.send(done);
        });
        if let Err(error) = spawned {
            tracing::warn!(target: LOG_TARGET, %error, "no thread could be started for a query");
            return Err(NoAnswer::Large);
        }
        let done = receiver.await.unwrap_or(Err(NoAnswer::Unavailable));
        drop(cancel_on_drop);
        done
    }
}

/// Cancels the work when the future that waits for it is dropped.
struct CancelOnDrop(CancelToken);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.leave();
    }
}
