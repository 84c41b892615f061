//! Replicates commands with Raft (openraft): takes a proposed command, commits it to the log, and applies it at the
//! same index on every node.
//!
//! Modules, from caller to callee: `replica` (one member of the cluster) → `propose` (→ `forward`), `read_index`,
//! `members` → `network`, `state_machine` → `log`, `snapshot`. The commands in the log, and their effects, are defined
//! in `quorate-state-machine`. Beside these modules run `election`, `fencing` (stops a node that is a duplicate or has
//! lost data), `enforcement` (lets writes wait for edges), `read_leases` (linearizable reads without the leader),
//! `disk` and the leader's tasks (`expiration`, `history_retention`, `log_retention`, `suspension_expiry`); `recovery`
//! works on stopped nodes and backups. openraft's types stay inside this crate, which does not depend on permission
//! evaluation or the public API.

mod authors;
mod blocking;
mod clock_skew;
mod cluster_clock;
mod disk;
mod disk_fault;
mod disk_health;
mod election;
mod node_clock;
mod overload;
mod peer_clocks;

#[cfg(test)]
mod tests;

mod clock_trust;
mod expiration;
mod flow_control;
mod formats;
mod forward;
#[cfg(test)]
mod golden;
mod graph_loader;
mod handover;
mod history_retention;
mod history_samples;
mod identity;
mod recovery;

mod fencing;
mod leader;
mod leader_confirmation;
mod log;
mod log_retention;
mod members;
mod mutants;
mod replication_lag;

mod network;

mod attempt;
mod enforcement;
mod proposal;
mod propose;

mod read_groups;
mod read_index;
mod read_leases;

mod in_memory_log;
mod member_reports;
mod openraft_types;
mod replica;
mod replica_error;
mod replica_options;
mod shared_calls;
pub mod simulation;
mod snapshot;
mod state_machine;
mod status;
mod store_counting;
mod suspension_expiry;
mod tasks;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod time_repair;

pub use authors::{current_author, current_author_at, spawn_for_call, with_author};
pub use disk::{DiskOptions, DiskShortage, disk_warning_bytes};
pub use disk_fault::{Cause, DiskFault};
pub use enforcement::{
    AwaitedRevisions, Enforcement, EnforcementPoints, PointConnection, PointSlots, PointState, RenewalResult,
    ReplicaAge, SharedDeliveryState,
};
pub use fencing::{Abandonment, Fence, Fencing};
pub use handover::{Handover, HandoverReason};
pub use history_retention::{HistoryAges, HistoryOptions};
pub use in_memory_log::InMemoryLog;
pub use log::{Completion, EntryVisitor, LogChange, LogDevice, LogError, LogSpace};
pub use member_reports::MemberReport;
pub use members::{
    AdmissionError, Enrollment, FoundCluster, MemberChange, MemberChangeError, MemberChangeResult, MemberChanges,
    Opening, request_admission,
};
pub use network::{
    Announcement, CallError, CommitDemand, CommitWaiter, Connections, EmptyNode, NodeRemoval, OrderedStream,
    PeerServer, Rpc, Transport,
};
pub use proposal::{Propose, ProposeError};
pub use propose::Proposer;
pub use read_index::ReadIndex;
pub use read_leases::{HolderProgress, HolderStatus, LocalReadStatus, ReadLeases};
pub use recovery::{
    BackupFiles, BackupInfo, BackupOverview, BackupState, HistoryPosition, LogExport, LogPiece, LogRead, LostMember,
    OldCluster, PreviousCluster, Replay, RestoreError, RestorePoint, SurvivalReport, Survivor, SurvivorError, TimeGap,
    inspect_backup, previous_clusters,
};
pub use replica::Replica;
pub use replica_error::ReplicaError;
pub use replica_options::ReplicaOptions;
pub use snapshot::{SnapshotError, SnapshotProgress, SnapshotShortage, Snapshots};
pub use state_machine::{AppliedMark, AppliedTables};
pub use status::{MemberStatus, ReplicaStatus, Role};
#[cfg(any(test, feature = "testing"))]
pub use testing::quick_replica;
pub use time_repair::{ClockAnswer, ClockSurvey, RevivedTuple, TimeRepair, TimeRepairPlan};
