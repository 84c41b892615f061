//! `ClusterAdmin`, the trait through which the API administers a cluster: init, join, status, changes of members and
//! settings. The node implements it. Only `quorate.v1` serves these calls, so the node answers with that API's
//! messages.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use quorate_core::model::{Error, ErrorCode, LocalityName, Revision, StoreName, StoreUlid};
use quorate_runtime::sharing::ClientUse;
use quorate_wire::quorate::v1 as wire;

use crate::{
    BackupRequest, BackupStream, ClockSurvey, ContinuousBackup, Fence, Footprint, LogExport, MemberChange,
    MemberChangeResult, MemberReport, NodeId, SourceSummary, StoreSize, TimeRepairPlan,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinAs {
    /// It gets a vote once it has caught up.
    Voter,
    /// It has everything, serves every read, and has no vote.
    Learner,
}

/// The values of metrics that a node's status lacks, or has only rounded.
#[derive(Debug, Default)]
pub struct NodeGauges {
    pub store: Footprint,
    /// The maximum possible age of the node's state; `None` if it was never confirmed.
    pub state_age: Option<Duration>,
    pub backups: Vec<ContinuousBackup>,
    /// The sizes of the first stores.
    pub store_sizes: Vec<(StoreUlid, StoreSize)>,
    /// The heaviest clients, each with the labels of its store and its key.
    pub clients: Vec<(String, String, ClientUse)>,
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
    fn init(&self) -> BoxFuture<'_, Result<wire::InitResponse, Error>>;

    /// Makes this waiting node join the cluster of the first of `peers` that answers. The stream ends after the
    /// stage `Voter` or `Learner`, or the first error. Calling it again continues an interrupted
    /// join, and makes a learner a voter if `join_as` asks for that.
    fn join(
        &self,
        peers: Vec<String>,
        join_as: JoinAs,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<wire::JoinProgress, Error>>, Error>>;

    /// What this node knows, without asking another.
    fn status(&self) -> BoxFuture<'_, Result<wire::StatusResponse, Error>>;

    /// The sources of relationships in all stores, as far as this node knows.
    fn source_summary(&self) -> SourceSummary {
        SourceSummary::default()
    }

    /// The stores whose writes have been paused for longer than a move takes, as far as this node knows.
    fn long_paused_stores(&self) -> Vec<StoreName> {
        Vec::new()
    }

    /// The read-only stores, as far as this node knows.
    fn copies(&self) -> Vec<quorate_state_machine::CopySummary> {
        Vec::new()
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

    /// Must be quick: a scrape needs no key.
    fn gauges(&self) -> NodeGauges {
        NodeGauges::default()
    }

    /// Removes from this node's disk what history has dropped, and returns the revision up to which that is verified.
    fn compact(&self) -> BoxFuture<'_, Result<Revision, Error>> {
        Box::pin(async {
            Err(Error::new(ErrorCode::WrongState, "this server keeps no data on disk, so it compacts none"))
        })
    }

    /// Writes a snapshot and removes the log that it covers.
    fn snapshot(&self) -> BoxFuture<'_, Result<wire::SnapshotResponse, Error>>;
}
