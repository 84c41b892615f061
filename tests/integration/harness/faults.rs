//! Injects faults into a process with signals, for example to pause and resume it.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Time limit for a pause, far longer than a process needs.
const PAUSE_LIMIT: Duration = Duration::from_secs(20);

/// A signal, by what it does to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Ends it at once; nothing in it runs any more.
    Kill,
    /// Asks it to stop cleanly.
    Terminate,
    /// Asks it to look at its certificates.
    Hangup,
    /// As from a terminal.
    Interrupt,
    /// Suspends it; connections stay open and nobody answers.
    Pause,
    /// Resumes it after a pause.
    Resume,
}

impl Fault {
    /// Sends the signal to process `id`.
    pub(crate) fn inflict(self, id: u32) {
        let signal = match self {
            Self::Kill => Signal::SIGKILL,
            Self::Terminate => Signal::SIGTERM,
            Self::Hangup => Signal::SIGHUP,
            Self::Interrupt => Signal::SIGINT,
            Self::Pause => Signal::SIGSTOP,
            Self::Resume => Signal::SIGCONT,
        };
        let pid = Pid::from_raw(i32::try_from(id).expect("a process id fits"));
        kill(pid, signal).unwrap_or_else(|error| panic!("{self:?} of process {id}: {error}"));
        if self == Self::Pause {
            // One thread takes the signal when it is scheduled. On a busy machine the others answer for ten more
            // milliseconds.
            let begin = Instant::now();
            while !stands_still(id) {
                assert!(begin.elapsed() < PAUSE_LIMIT, "process {id} does not pause");
                sleep(Duration::from_millis(1));
            }
        }
    }
}

/// Whether no thread of process `id` runs. A thread that ends meanwhile has no state, and does not run either.
fn stands_still(id: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{id}/task")).expect("it runs");
    let mut states = threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok());
    // The state follows the name, which is in parentheses and may contain some itself.
    states.all(|stat| stat.rsplit(") ").next().is_some_and(|rest| rest.starts_with('T')))
}
