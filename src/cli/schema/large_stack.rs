//! Runs validations and proofs on a thread whose stack suffices for the deepest check.

use std::thread;

use quorate_cli_common::failure::Failure;
use quorate_core::engine::STACK_BYTES;

/// Runs `work` on a thread of its own, and waits for it.
pub(super) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Failure> {
    let wait = move || {
        let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(work);
        let thread = thread.map_err(|error| Failure::new(format!("cannot start a thread: {error}")))?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    };
    tokio::task::spawn_blocking(wait).await.map_err(|error| Failure::new(format!("the evaluation failed: {error}")))?
}
