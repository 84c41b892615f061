//! The hash chain that makes audit files tamper-evident: each line has a number, its own hash and that of the line
//! before.
//!
//! `link` has the field that ends each line. A `chained_file` adds it, and after a restart goes on from the `tail` of
//! its file. `segments` is a directory of such files that is kept by age. The `verifier` reads lines back and makes a
//! `report`. This module reads nothing of a line's content but its time and kind.
//!
//! Invariant: a writer's own actions (rotation, retention, restarts, torn lines) are stated in a later link, so the
//! verifier needs no settings to distinguish them from tampering.

mod chained_file;
mod link;
mod report;
mod segments;
mod tail;
mod verifier;

pub(crate) use chained_file::ChainedFile;
pub(crate) use link::Chain;
pub use link::{ChainId, LineHash};
pub use report::{ChainReport, ChainSummary, Finding, FindingKind, LineLocation};
pub use segments::{SegmentDirectory, SegmentOptions};
pub(crate) use tail::Tail;
pub use verifier::ChainVerifier;

#[cfg(test)]
mod tests;
