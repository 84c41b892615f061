//! Runs blocking work without delaying the other tasks of the runtime: in place, on another thread, or with low priority.

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on this thread, and lets another thread take over this thread's other tasks: a heartbeat must not wait
/// behind a disk write. On a runtime with one thread, `work` is simply called. Only tests use such a runtime, and a
/// simulation relies on nothing running outside of that thread. Commands that work on a stopped node's directory have no
/// runtime.
pub(crate) fn run<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// The lower priority of [`run_low_priority`] (nice values, sched(7)).
#[cfg(target_os = "linux")]
const NICE: i32 = 10;

/// Runs `work` on a thread of its own with low priority, if the runtime has several threads: for work that nobody waits
/// for.
pub(crate) async fn run_low_priority<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return Ok(work());
    }
    let (done, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name("behind".to_owned()).spawn(move || {
        // On other systems the call affects the whole process (nice(2), "C library/kernel differences").
        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::process::nice(NICE) {
            quorate_runtime::log_debug!(%error, "a thread cannot give way to others");
        }
        // The caller may be gone.
        let _ = done.send(work());
    })?;
    result.await.map_err(|_| io::Error::other("the thread panicked"))
}

/// Runs `work` on a thread of its own, if the runtime has several threads: for work that may take long while other
/// tasks continue.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::spawn_blocking(work).await?,
        _ => work(),
    }
}
