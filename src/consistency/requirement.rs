//! The consistency modes that a read can ask for, such as fully consistent or at least as fresh as a zookie.

use std::time::Duration;

use quorate_core::model::Revision;

/// The required freshness of a view (the snapshot that a request reads). The revisions come from verified zookies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Requirement {
    /// Linearizable: every write acknowledged before the request began is seen, and every later such read sees as much.
    FullyConsistent,
    AtLeastAsFresh(Revision),
    AtExactSnapshot(Revision),
    /// No older than this when the view is taken, by this node's own clock.
    MaxStaleness {
        bound: Duration,
        /// Whether an older state is an error, instead of a reason to ask the leader.
        local_only: bool,
    },
    /// At most this many log entries behind what was committed when the request began.
    MaxLag(u64),
    /// The state that this node has applied, if it is not older than the node's ceiling (its maximum staleness).
    MinimizeLatency,
}
