//! Administration as a use case: what a node offers its operator. The node implements it; the APIs convert to and from
//! these types.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorate_core::model::{Error, ErrorCode, Locality, LocalityName, Revision, StoreUlid};
use quorate_runtime::telemetry::{Sample, Warning};

use crate::{
    BackupRequest, BackupStream, ClockSurvey, ContinuousBackup, FeatureLevel, Fence, Footprint, Lineage, LogExport,
    MemberChange, MemberChangeResult, MemberReport, NodeId, SnapshotProgress, SourceSummary, StoreSize, TimeRepairPlan,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterFormed {
    pub lineage: Lineage,
    /// The id of its first member.
    pub node_id: NodeId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinStage {
    /// The cluster gave this node an id.
    Admitted,
    /// This node is a learner and receives the log or a snapshot.
    CatchingUp,
    /// This node is a voter; the join is over.
    Voter,
    /// This node has caught up and stays a learner; the join is over.
    Learner,
}

/// What a node joins as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinAs {
    /// It gets a vote once it has caught up.
    Voter,
    /// It has everything, serves every read, and has no vote.
    Learner,
}

/// One report on a join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JoinProgress {
    pub stage: JoinStage,
    pub node_id: NodeId,
    /// The revision that this node has applied.
    pub applied: Revision,
    /// The revision that the leader had committed when last heard.
    pub target: Revision,
    /// The leader, which sends the log; `None` before it was heard.
    pub leader_id: Option<NodeId>,
    /// The received part of a snapshot, if one is sent instead of the log.
    pub snapshot: Option<SnapshotProgress>,
}

/// The state of a node in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// Not a member of any cluster.
    Waiting,
    /// Receives the log and does not vote.
    Learner,
    /// Votes and follows.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
    /// Stopped by a fault.
    Faulted,
    /// Removed from the cluster.
    Removed,
    /// Neither votes nor answers.
    Fenced,
}

/// One member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    pub node_id: NodeId,
    /// `host:port` of its public API.
    pub client_address: String,
    /// `host:port` for the other nodes.
    pub peer_address: String,
    /// Whether it votes.
    pub voter: bool,
    /// Its region and zone, as far as they are replicated.
    pub locality: Locality,
    /// The last log index known to be on it; only the leader knows.
    pub matched: Option<Revision>,
    /// How long it takes to answer this node, if measured.
    pub round_trip: Option<Duration>,
}

/// Local reads, as one node sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalReadStatus {
    /// The regions whose nodes hold read leases.
    pub regions: BTreeSet<LocalityName>,
    /// The rest of this node's lease, if it can use one.
    pub lease: Option<Duration>,
    /// For how long it has been without a lease, if it should have one.
    pub lease_missing: Option<Duration>,
    /// The last index that every possible holder has applied.
    pub stable: Revision,
    /// Linearizable reads under its lease, since the node started.
    pub reads_by_lease: u64,
    pub reads_by_read_index: u64,
    /// On a leader: the nodes that writes wait for, with the index that each has confirmed.
    pub awaited: BTreeMap<NodeId, Revision>,
}

/// What a node knows of itself and its cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterStatus {
    pub state: NodeState,
    /// Its id; 0 while it has none.
    pub node_id: NodeId,
    /// The cluster's lineage; `None` while it has none.
    pub lineage: Option<Lineage>,
    /// The Raft term.
    pub term: u64,
    /// The leader, if one is known.
    pub leader_id: Option<NodeId>,
    /// The end of its log.
    pub last_log: Revision,
    /// The last index that is committed.
    pub committed: Revision,
    /// The last index that is applied.
    pub applied: Revision,
    /// The oldest revision that can still be read on it.
    pub oldest: Revision,
    /// The last index in the latest snapshot.
    pub snapshot: Revision,
    /// The last index that was removed from the log.
    pub purged: Revision,
    /// The hash chain over all applied entries, in hexadecimal.
    pub state_hash: String,
    /// All members, by id.
    pub members: Vec<MemberStatus>,
    /// Entries appended to the log since the node started.
    pub log_entries_appended: u64,
    /// Fsyncs done for them.
    pub log_fsyncs: u64,
    /// The maximum possible age of this node's state; `None` if it was never confirmed.
    pub state_age: Option<Duration>,
    /// Its work since it started.
    pub work: Work,
    /// Bytes of its store.
    pub store: Footprint,
    /// The feature level that it has applied; `None` while it belongs to no cluster.
    pub feature_level: Option<FeatureLevel>,
    /// The highest feature level that its program supports.
    pub highest_level: FeatureLevel,
    /// The home region, as far as it has applied.
    pub home_region: Option<LocalityName>,
    /// `None` while no region has local reads, and no write waits for an earlier lease.
    pub local_reads: Option<LocalReadStatus>,
    /// The continuous backups, as far as it has applied.
    pub backups: Vec<ContinuousBackup>,
    /// On a leader: the age of its latest request that a majority of the voters has answered.
    pub confirmed: Option<Duration>,
    /// What an operator should look at.
    pub warnings: Vec<Warning>,
    /// Its last hour, oldest first.
    pub last_hour: Vec<Sample>,
}

impl ClusterStatus {
    /// The status of a node in no cluster, with its `work`, and a program that supports levels up to `highest_level`.
    pub fn waiting(work: Work, highest_level: FeatureLevel) -> Self {
        Self {
            state: NodeState::Waiting,
            node_id: NodeId::NONE,
            lineage: None,
            term: 0,
            leader_id: None,
            last_log: Revision::ZERO,
            committed: Revision::ZERO,
            applied: Revision::ZERO,
            oldest: Revision::ZERO,
            snapshot: Revision::ZERO,
            purged: Revision::ZERO,
            state_hash: String::new(),
            members: Vec::new(),
            log_entries_appended: 0,
            log_fsyncs: 0,
            state_age: None,
            work,
            store: Footprint::default(),
            feature_level: None,
            highest_level,
            home_region: None,
            local_reads: None,
            backups: Vec::new(),
            confirmed: None,
            warnings: Vec::new(),
            last_hour: Vec::new(),
        }
    }
}

/// The work of a node since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Work {
    /// Checks answered. Each item of a bulk check counts.
    pub checks: u64,
    /// Changes by its clients that the log accepted.
    pub writes: u64,
    /// Times that the leader, as this node sees it, changed or was lost.
    pub leader_changes: u64,
}

/// A snapshot was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotTaken {
    /// The last index in the snapshot.
    pub snapshot: Revision,
    /// The last index that was removed from the log.
    pub purged: Revision,
}

/// The id of a node, and its progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodePosition {
    pub node_id: NodeId,
    /// The last log index that it has applied.
    pub applied: Revision,
}

fn no_log_time() -> Error {
    Error::new(ErrorCode::WrongState, "this server replicates no log, so it has no time to confirm or repair")
}

/// What a node offers its operator.
pub trait ClusterAdmin: Send + Sync {
    /// Makes this waiting node the first member of a new cluster.
    fn init(&self) -> BoxFuture<'_, Result<ClusterFormed, Error>>;

    /// Makes this waiting node join the cluster of the first of `peers` that answers. The stream ends after
    /// [`JoinStage::Voter`] or [`JoinStage::Learner`], or the first error. Calling it again continues an interrupted
    /// join, and makes a learner a voter if `join_as` asks for that.
    fn join(
        &self,
        peers: Vec<String>,
        join_as: JoinAs,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<JoinProgress, Error>>, Error>>;

    /// What this node knows, without asking another.
    fn status(&self) -> BoxFuture<'_, Result<ClusterStatus, Error>>;

    /// The sources of relationships in all stores, as far as this node knows.
    fn source_summary(&self) -> SourceSummary {
        SourceSummary::default()
    }

    /// This node's settings in TOML, without secrets.
    fn settings(&self) -> String {
        String::new()
    }

    /// Asks each other member for its status, for at most `timeout`. The reports are messages of the API.
    fn ask_members(&self, timeout: Duration) -> BoxFuture<'_, Vec<MemberReport>>;

    /// The id and progress of this node, for every response; `None` while it is not a member. Must cost nothing.
    fn position(&self) -> Option<NodePosition>;

    /// Has the leader make this change to the members. Does nothing if it is already in effect.
    fn change_members(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<MemberChangeResult, Error>>;

    /// Returns this node's fence, if it has one, and lifts it if the operator accepts the risk.
    fn unfence(&self, _accept_risk: bool) -> BoxFuture<'_, Result<Option<Fence>, Error>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Sets the home region, `None` for anywhere, and returns whether that changed anything.
    fn set_home_region(&self, region: Option<LocalityName>, deadline: Instant) -> BoxFuture<'_, Result<bool, Error>>;

    /// Sets the regions whose nodes hold read leases, and returns whether that changed anything.
    fn set_local_reads(
        &self,
        _regions: BTreeSet<LocalityName>,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async {
            Err(Error::new(ErrorCode::WrongState, "this server is no cluster, so all its reads are local"))
        })
    }

    /// Makes the members whose wall clocks agree with this node's follow the jump that they doubt.
    fn confirm_time(&self) -> BoxFuture<'_, Result<ClockSurvey, Error>> {
        Box::pin(async { Err(no_log_time()) })
    }

    /// Sets the log's time back to that of the clocks; a dry run only says what that would do.
    fn repair_time(&self, _dry_run: bool, _deadline: Instant) -> BoxFuture<'_, Result<TimeRepairPlan, Error>> {
        Box::pin(async { Err(no_log_time()) })
    }

    /// Streams this node's whole state, except files that the client has.
    fn backup(&self, request: BackupRequest) -> BoxFuture<'_, Result<BackupStream, Error>>;

    /// What serves continuous backups.
    fn log_export(&self) -> Result<&LogExport, Error> {
        Err(Error::new(ErrorCode::WrongState, "this server keeps no log, so it has no continuous backup"))
    }

    /// The sizes of the first stores, as far as this node has applied. Must be quick: a scrape needs no key.
    fn store_sizes(&self) -> Vec<(StoreUlid, StoreSize)> {
        Vec::new()
    }

    /// Writes a snapshot and removes the log that it covers.
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotTaken, Error>>;
}
