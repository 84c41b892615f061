//! The settings with which a node starts its replica (its Raft member): data directory, identity, timeouts and size
//! limits.

use std::path::PathBuf;
use std::time::Duration;

use quorate_core::model::NodeIdentity;
use quorate_storage::store::StoreOptions;

use crate::disk::DiskOptions;
use crate::history_retention::HistoryOptions;
use crate::network::Announcement;

/// What a replica needs to know of its node.
#[derive(Debug, Clone)]
pub struct ReplicaOptions {
    pub dir: PathBuf,
    /// The cluster and node that the data belongs to.
    pub membership: NodeIdentity,
    /// The address that this process advertises to the other nodes; with `None`, it never takes itself for a copy.
    pub peer_address: Option<String>,
    pub heartbeat: Duration,
    /// Shortest and longest silence of the leader before a follower stands for election.
    pub election_timeout: (Duration, Duration),
    /// Whether this node hands over when another voter would be a much better leader.
    pub slow_leader_handover: bool,
    /// Log entries after which a snapshot is made.
    pub snapshot_after_entries: u64,
    /// Log entries kept behind a snapshot for followers that are a little late.
    pub keep_entries: u64,
    /// The disk budget of the log, in bytes, while more is kept for members that catch up.
    pub keep_log_bytes: u64,
    /// The maximum number of concurrent writes.
    pub waiting_writes: usize,
    pub history: HistoryOptions,
    pub store: StoreOptions,
    pub disk: DiskOptions,
    /// Memory for the graph in front of the store; 0 for none.
    pub graph_bytes: usize,
    pub announcement: Announcement,
}
