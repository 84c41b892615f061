//! Replication: everything between "this command should happen" and "it happened at this index, on every node".
//!
//! Reads downward: `replica` (one member of the cluster) → `propose` (→ `forward`), `read_index`, `members` →
//! `network`, `state_machine` → `apply`, `log`, `snapshot` → `codec`. `commands` and `sources` define what the log
//! carries. Beside them run `election`, `fencing`, `enforcement`, `read_leases`, `disk` and the leader's tasks
//! (`expiration`, `history_retention`, `log_retention`, `suspension_expiry`); `recovery` works on stopped nodes and backups.
//! openraft's types stay inside this crate, which must not know evaluation or the public API.

mod apply;
mod authors;
mod blocking;
mod clock_skew;
mod cluster_clock;
mod codec;
mod commands;
mod disk;
mod disk_health;
mod election;
mod entry_record;
mod node_clock;
mod overload;
mod peer_clocks;

#[cfg(test)]
mod tests;

mod clock_trust;
mod expiration;
mod flow_control;
mod forward;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod golden;
mod graph_loader;
mod history_retention;
mod identity;
mod recovery;

mod feature_level;
mod fencing;
mod leader;
mod leader_confirmation;
mod log;
mod log_retention;
mod members;
mod replication_lag;

mod network;

mod attempt;
mod enforcement;
mod proposal;
mod propose;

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
mod sources;
mod state_machine;
mod status;
mod suspension_expiry;
mod tasks;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod time_repair;
mod trail;

pub use apply::{
    ClusterSettings, FloorTable, HolderRecord, HolderTable, PointRecord, PointTable, RunningShadows, Shadow,
    ShadowTable, SourceTable, TraceSearch, TracedUndo, last_noted, log_time, recall, stored_revision, timed_since,
};
pub use authors::{current_author, with_author};
pub use codec::CodecError;
pub use commands::command::{
    ChangeCounter, Command, CommandBody, CreateStore, DeleteStep, DeleteStore, DeleteTuples, KeyedRequest, NodeAddress,
    Outcome, RaiseLevel, Refusal, RemoveExpired, SetFloors, WriteSchema, WriteTuples,
};
pub use commands::history::{AuthoredChange, GuardedUndo, UndoTuples};
pub use commands::openfga::{OpenfgaChange, OpenfgaRefusal, OpenfgaWrite, WriteModel};
pub use commands::prescan::{FilterMatches, PrescanResult, Prescanned, PrescannedChange, TupleChange};
pub use commands::read_leases::ChangeReadLeases;
pub use commands::results::{
    CommandError, CounterRefusal, CreateStoreRefusal, DeleteRefusal, Deletion, DeletionResult, FloorRefusal, Proposal,
    ProposalResult, RaiseRefusal, SchemaRefusal, WriteRefusal,
};
pub use commands::schema_versions::{
    ChangeReleases, ReleaseChange, ReleaseRefusal, SetShadow, ShadowDefinition, ShadowRefusal, StartRollout,
};
pub use commands::suspensions::{ChangeSuspensions, SuspensionChange, TooManySuspensions};
pub use commands::time_repair::RepairTime;
pub use disk::{DiskOptions, DiskShortage, disk_warning_bytes};
pub use enforcement::{
    AwaitedRevisions, ChangePoints, Enforcement, EnforcementPoints, PointChange, PointConnection, PointRefusal,
    PointState, RegisterPoint, RenewalResult, SharedDeliveryState,
};
pub use feature_level::{FeatureLevel, SupportedLevels};
pub use fencing::Fence;
pub use history_retention::HistoryOptions;
pub use in_memory_log::InMemoryLog;
pub use log::{Completion, EntryVisitor, LogChange, LogDevice, LogError, LogSpace};
pub use member_reports::MemberReport;
pub use members::{
    AdmissionError, MemberChange, MemberChangeError, MemberChangeResult, request_admission, request_promotion,
};
pub use network::{Announcement, CallError, Connections, NodeRemoval, OrderedStream, PeerServer, Rpc, Transport};
pub use proposal::{Applied, Propose, ProposeError};
pub use propose::Proposer;
pub use read_index::ReadIndex;
pub use read_leases::{HolderProgress, HolderStatus, LocalReadStatus, ReadLeases};
pub use recovery::{
    BackupFiles, BackupInfo, BackupState, LostMember, PreviousCluster, RestoreError, SurvivalReport, Survivor,
    SurvivorError, TimeGap, inspect_backup, previous_clusters, restore,
};
pub use replica::Replica;
pub use replica_error::{DiskFault, ReplicaError};
pub use replica_options::{NodeIdentity, ReplicaOptions};
pub use snapshot::{SnapshotError, SnapshotProgress};
pub use sources::{
    ChangeRefusal, ChangeSource, Ingest, OpenSource, OwnedRelation, Phase, ReconcileReason, Row, RowChange, RowState,
    RowUpdate, SourceBound, SourceChange, SourceCounts, SourceHealth, SourceLeaseToken, SourceProgress, SourceRefusal,
    SourceReport, SourceRows, SourceState, SourceSummary, SweepStep, find_row, find_source, leftovers, rows, sources,
    tombstones, unapplied_rows, unsent_rows,
};
pub use state_machine::AppliedMark;
pub use status::{MemberStatus, ReplicaStatus, Role};
#[cfg(any(test, feature = "testing"))]
pub use testing::{apply_alone, floors_of, level_of, log_time_of, quick_replica, shadow_of, suspensions_of};
pub use time_repair::{ClockAnswer, ClockSurvey, RevivedTuple, TimeRepairPlan};
pub use trail::{Founding, FoundingKind, SchemaDigest, TrailAction, TrailHead, TrailMembers, TrailRecord, TrailStore};
