//! Says why a command waits. A short wait is silent, and a reason is not repeated.

use std::time::{Duration, Instant};

use crate::output::note;

/// The time before the first note, and between two notes.
const QUIET: Duration = Duration::from_secs(3);

/// The notes of one wait.
#[derive(Debug, Default)]
pub struct WaitNotes {
    quiet_since: Option<Instant>,
    reported: String,
}

impl WaitNotes {
    /// To be called after each attempt, with its error.
    pub fn note(&mut self, why: String) {
        if self.quiet_since.get_or_insert_with(Instant::now).elapsed() >= QUIET && why != self.reported {
            note(format_args!("waiting: {why}"));
            *self = Self { quiet_since: Some(Instant::now()), reported: why };
        }
    }
}
