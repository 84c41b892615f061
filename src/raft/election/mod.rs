//! Elections: whether this node could lead and stands first (`eligibility`), how long it waits (`timeouts`), the
//! leader's `heartbeats`, and the elections that begin as soon as the leader's process is gone (`leader_exit`), or when the
//! leader is heard but cannot lead (`takeover`). `probes` measures the `latencies` between all voters, and
//! `own_queue` finds the delay that a node's own transfers cause.

pub(crate) mod eligibility;
pub(crate) mod heartbeats;
pub(crate) mod latencies;
mod leader_exit;
pub(crate) mod own_queue;
pub(crate) mod probes;
mod takeover;
pub(crate) mod timeouts;

use std::sync::Arc;

use self::probes::Probes;
use crate::handover::Handovers;
use crate::leader::LeaderWatch;
use crate::network::Peers;
use crate::state_machine::{AppliedTables, Raft};

/// Knows whether this node could lead, and lets it stand for election before its timeout.
pub(crate) struct Elections {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leader: LeaderWatch,
    pub(crate) tables: AppliedTables,
    pub(crate) probes: Arc<Probes>,
    pub(crate) handovers: Arc<Handovers>,
}
