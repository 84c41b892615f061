//! Stops a server process on a signal or when its parent ends, and forces the exit after a grace period. The callback
//! `finish_log` flushes the process's log.

use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;

/// The time a process has to end by itself when it must end. Then it is ended.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// Ends the process if it does not end by itself in time.
pub fn end_after_grace(finish_log: fn()) {
    std::thread::sleep(SHUTDOWN_TIMEOUT);
    finish_log();
    std::process::exit(1);
}

/// Stops cleanly at the first signal, and at once at the second, which comes from someone who does not want to wait.
pub fn stop_on_signals(shutdown: &CancellationToken, finish_log: fn()) -> Result<(), Failure> {
    let watch = |kind| signal(kind).map_err(|error| Failure::new(format!("cannot watch for signals: {error}")));
    let mut interrupt = watch(SignalKind::interrupt())?;
    let mut terminate = watch(SignalKind::terminate())?;
    let shutdown = shutdown.clone();
    tokio::spawn(async move {
        let mut asked = false;
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if asked {
                finish_log();
                std::process::exit(1);
            }
            asked = true;
            shutdown.cancel();
        }
    });
    Ok(())
}

/// Stops when standard input ends. It is a pipe from the parent process, and closes however the parent ends.
pub fn stop_without_parent(shutdown: CancellationToken, finish_log: fn()) {
    // A plain thread: a read that never returns would delay the shutdown of the runtime.
    std::thread::spawn(move || {
        // An error means the same as the end: the parent is gone.
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        shutdown.cancel();
        end_after_grace(finish_log);
    });
}
