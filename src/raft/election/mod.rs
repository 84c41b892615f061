//! Elections: whether this node could lead and stands first (`eligibility`), how long it waits (`timeouts`), the
//! leader's `heartbeats`, and the election that begins as soon as the leader's process is gone (`leader_exit`).

pub(crate) mod eligibility;
pub(crate) mod heartbeats;
pub(crate) mod leader_exit;
pub(crate) mod timeouts;

use std::sync::Arc;

use crate::leader::LeaderWatch;
use crate::network::Peers;
use crate::state_machine::{AppliedTables, Raft};

/// Knows whether this node could lead, and lets it stand for election before its timeout.
pub(crate) struct Elections {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) tables: AppliedTables,
}
