//! The replicated state machine: defines the commands in the Raft log, and the effect of each entry on a node's
//! database.
//!
//! Modules, from caller to callee: `apply` → `entry` → `commands`, `sources` (the data of connectors), `trail` (the
//! change log for audits) → `codec`, `feature_level`. Every effect is a function of the state and the entry. This crate
//! does not depend on how entries are agreed on, stored or sent, nor on permission evaluation.

pub mod apply;
pub mod codec;
mod commands;
pub mod entry;
mod feature_level;
#[cfg(test)]
mod fuzz;
mod sources;
#[cfg(any(test, feature = "testing"))]
mod testing;
mod trail;

pub use apply::{
    BackupRecord, BackupTable, ClusterKeys, ClusterSettings, CopyOrigin, CopyPhase, CopyRecord, CopySummary,
    DeletedCopy, DeletedStore, FloorTable, Following, FormerStore, FrozenPosition, HolderRecord, HolderTable,
    IncludedHistory, Inclusion, InitialAccess, IntentSearch, Job, JobRecords, JobState, JobTable, KeySelection,
    KeySummary, LostZookies, MigrationTarget, PointRecord, PointTable, RestoredStore, RunningShadows, Shadow,
    ShadowTable, SilenceTable, SourceTable, StagedChange, StoreJobs, StoreSize, StoreState, StoreStatus, UndoIntent,
    ZookieHistory, is_row_data, last_noted, log_time, long_paused_stores, read_backups, read_full_backups, recall,
    stored_revision, suspension_actor, timed_since,
};
pub use codec::CodecError;
pub use commands::backups::{BackupProgress, ChangeBackups, FullBackup};
pub use commands::cluster_keys::{ChangeKeys, KeyChange, KeyRefusal};
pub use commands::command::{
    ChangeCounter, Command, CommandBody, CreateStore, DeleteStep, DeleteStore, DeleteTuples, KeyedRequest, NodeAddress,
    Outcome, RaiseLevel, Refusal, RemoveExpired, SetFloors, WriteSchema, WriteTuples,
};
pub use commands::copies::{
    ChangeCopy, CopiedRollout, CopyChange, CopyContent, CopyRefusal, CopyStep, PrimaryPosition,
};
pub use commands::enforcement_points::{ChangePoints, PointChange, PointRefusal, RegisterPoint};
pub use commands::history::{AuthoredChange, GuardedUndo, UndoTuples};
pub use commands::jobs::{
    ChangeJob, EarlyRevocations, JobChange, JobCursor, JobPart, JobRefusal, JobStage, PublishStep, StageUpdates,
};
pub use commands::objects::DeleteObject;
pub use commands::openfga::{OpenfgaChange, OpenfgaRefusal, OpenfgaWrite, WriteModel};
pub use commands::prescan::{FilterMatches, PrescanResult, Prescanned, PrescannedChange, TupleChange};
pub use commands::read_leases::ChangeReadLeases;
pub use commands::relations::{MoveTuples, SetTuples, TupleWrite};
pub use commands::results::{
    Applied, CommandError, CounterRefusal, CreateStoreRefusal, DeleteRefusal, Deletion, DeletionResult, FloorRefusal,
    Proposal, ProposalResult, RaiseRefusal, SchemaRefusal, WriteRefusal,
};
pub use commands::schema_versions::{
    ChangeReleases, ReleaseChange, ReleaseRefusal, SetShadow, ShadowDefinition, ShadowRefusal, StartRollout,
};
pub use commands::stores::{AlterStore, MovedSource, MovedState, StoreAlteration};
pub use commands::suspensions::{ChangeSuspensions, SuspensionChange, TooManySuspensions};
pub use commands::time_repair::RepairTime;
pub use feature_level::{FeatureLevel, SupportedLevels};
pub use sources::{
    ChangeRefusal, ChangeSource, Ingest, OpenSource, OwnedRelation, Phase, ReconcileReason, Row, RowChange, RowState,
    RowUpdate, SilenceChoice, SourceBound, SourceChange, SourceCounts, SourceHealth, SourceLeaseToken, SourceProgress,
    SourceRefusal, SourceReport, SourceRows, SourceState, SourceSummary, SweepStep, find_row, find_source, leftovers,
    rows, sources, tombstones, unapplied_rows, unsent_rows, visit_row_data,
};
#[cfg(any(test, feature = "testing"))]
pub use testing::{apply_alone, apply_at, floors_of, level_of, log_time_of, shadow_of, suspensions_of};
pub use trail::{
    Founding, FoundingKind, MemberAnnouncement, SchemaDigest, TrailAction, TrailHead, TrailMembers, TrailRecord,
    TrailStore,
};
