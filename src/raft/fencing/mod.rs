//! Fences a node (stops it from voting and answering) that would break Raft's assumption that each member is one
//! process that still has everything it ever acknowledged. Examples: a *copy*, which is a second process started from a
//! copy of a member's data directory; and a node whose disk was reset to an earlier state.
//!
//! Modules, from caller to callee: `old_address` (finds copies), `abandonment` (learns that the whole cluster was
//! replaced) and `comparison` (finds lost entries and different
//! states) → `fence_record` (raises and lifts a fence) → `standing` (what this node may send and accept now) → `fence`
//! (the reasons). `quorum_guard` holds back a process that may be a copy, while a partition may hide the original.
//!
//! Invariant: no crash, power cut, pause or partition fences a node. A node is fenced only because of a message from
//! another node, never because of silence.

pub(crate) mod abandonment;
pub(crate) mod comparison;
mod fence;
mod fence_record;
pub(crate) mod old_address;
pub(crate) mod quorum_guard;
mod standing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use abandonment::Abandonment;
pub use fence::Fence;
pub(crate) use standing::Standing;

use tokio_util::sync::CancellationToken;

use crate::leader::LeaderWatch;
use crate::log::LogStore;
use crate::network::Peers;
use crate::state_machine::{AppliedTables, Raft};

/// Finds out whether this node must be fenced, and keeps its fence.
pub struct Fencing {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) tables: AppliedTables,
    pub(crate) log: LogStore,
    pub(crate) stopping: CancellationToken,
}
