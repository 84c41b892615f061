//! Changes the cluster's membership and leader: joins of new nodes, and changes that an operator requests.
//!
//! Modules, from caller to callee: `request` (any node: finds the leader and asks it) → `leader_transfer`,
//! `reconfiguration` and `upgrade` (on the leader) → `safety_rules` (which changes are safe, on plain values) →
//! `change` (the requests and their results). `join` admits new nodes, `address_change` and `localities` replicate
//! where members are, `discovery` finds them before that, `leader_placement` moves leadership to the home region or to
//! a faster voter, and `stalled_leader` away from a disk that stalls. With `cluster.peers`, `enrollment` forms or joins
//! the cluster without an operator, after `replacement` has removed a member that lost its volume.
//! `recent_commits` defines when a member has caught up.

mod address_change;
mod change;
pub(crate) mod discovery;
mod enrollment;
mod join;
mod leader_placement;
mod leader_transfer;
mod localities;
mod recent_commits;
mod reconfiguration;
mod replacement;
mod request;
mod safety_rules;
mod stalled_leader;
#[cfg(test)]
mod tests;
mod upgrade;

use std::sync::Arc;

pub use change::{MemberChange, MemberChangeError, MemberChangeResult};
pub(crate) use discovery::Discovery;
pub use enrollment::{Enrollment, FoundCluster, Opening};
pub(super) use join::JoinRequest;
pub use join::{AdmissionError, request_admission};
pub(crate) use leader_placement::PlacementTask;
pub(crate) use localities::LocalityTask;
pub(crate) use recent_commits::RecentCommits;
pub(crate) use stalled_leader::StallTask;

use tokio::sync::Mutex;

use crate::fencing::Fencing;
use crate::leader::LeaderWatch;
use crate::network::Peers;
use crate::propose::Proposer;
use crate::read_index::ReadIndex;
use crate::read_leases::ReadLeases;
use crate::state_machine::{AppliedTables, Raft};

/// Makes changes to the members and of the leader, or asks the leader for them.
pub struct MemberChanges {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) tables: AppliedTables,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) read_index: ReadIndex,
    pub(crate) read_leases: Arc<ReadLeases>,
    pub(crate) fencing: Arc<Fencing>,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) recent_commits: RecentCommits,
    /// The lock for these changes: one at a time.
    pub(crate) turn: Mutex<()>,
}
