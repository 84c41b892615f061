//! The errors of writing audit lines: from an output (a file or a collector) to its writer thread, and from the log to
//! a call.

use std::time::Duration;

/// Why an output did not take lines.
pub(crate) enum WriteError {
    /// Another attempt may succeed; not before the `pause` is over, if the output asks for one.
    Failed { why: String, pause: Option<Duration> },
    /// Fewer lines at once may be taken.
    TooLarge,
    /// This many of the lines will never be taken.
    Rejected { lines: u64, why: String },
}

/// A line that is required could not be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuditWriteFailed;
