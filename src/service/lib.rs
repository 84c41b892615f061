//! The service layer: the use cases that all APIs share, such as checks, tuples, schemas and administration.
//!
//! This crate knows no transport. Dependencies come in through three traits: views, which are read-only snapshots
//! ([`ViewSource`](quorate_consistency::ViewSource)), the log ([`Propose`](quorate_raft::Propose)) and, for
//! administration, [`ClusterAdmin`].
//!
//! [`Services`] assembles one service for each area, such as [`CheckService`], over the `backend` that they share.
//! [`openfga`] has the use cases of stores whose language is OpenFGA's.
//!
//! Entry points return boxed futures from functions without type parameters: a crate that awaits an `async fn` compiles
//! all of it again. Only [`StoreService::find_store`] is an `async fn`, since it precedes checks and rarely waits.
//!
//! A request is answered from one view, and every answer carries the zookie of that view.

mod answer_bytes;
mod backend;
mod backup;
mod call;
mod check;
mod closure;
mod cluster;
mod consistency;
mod counters;
mod cursor;
mod enforcement;
mod evaluation;
mod floors;
mod history;
mod inline_tries;
mod jobs;
mod keys;
mod lookup;
mod mutants;
pub mod openfga;
mod overload;
mod playground;
mod request_digest;
mod schema;
mod schema_cache;
mod schema_releases;
mod schema_text;
mod schema_versions;
mod services;
mod shadow;
mod sources;
mod stale_streams;
mod stores;
mod stream_sender;
mod suspensions;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod trail;
mod tuples;
mod walk_memory;
mod watch;

pub use backend::{QueryState, ServiceLimits, WriteReceipt, with_author};
pub use backup::{BackupRequest, BackupStream, ContinuousBackup};
pub use call::{Call, Past, StoreUse};
pub use check::{BulkCheckAnswer, CheckAnswer, CheckService, Explain};
pub use cluster::{ClusterAdmin, JoinAs, NodeGauges, NodePosition};
pub use counters::{Count, CounterService};
pub use enforcement::{
    EnforcementService, Follow, FollowedSchema, FollowedSilences, NewPoint, POINT_LEASE, PointEvent, PointLimits,
    PointList, PointMessage, PointPosition, PointStream,
};
pub use evaluation::{Explained, ItemAnswer};
pub use floors::{FloorService, FloorsAnswer};
pub use history::{
    Deletion, DeletionLog, HistoryService, ListDeleted, LoggedTuple, Loss, ReadLog, TrailPage, TupleLog, Undo,
    UndoAnswer, UndoResult, Undone,
};
pub use jobs::{JobList, JobPhase, JobService, JobStatus, StageChanges};
pub use keys::{KeyPage, KeyService, ListedKey, RemovedKey};
pub use lookup::{
    ExpandAnswer, FilterAnswer, LookupResources, LookupService, LookupSubjects, ResourceStream, ResourceWithCursor,
    SubjectCursors, SubjectStream,
};
pub use overload::{AdmissionControl, Dequeued, TURN_CALLS, Turns, Wait};
pub use playground::PlaygroundService;
pub use quorate_consistency::RaisedFloor;
pub use quorate_convert::{Consistency, StalenessBound};
pub use quorate_core::engine::{
    CaveatResult, CheckItem, Condition, Derivation, ExcludedSubject, ExpandedBody, ExpandedTree, ExplainedCaveat,
    ExplainedTuple, Explanation, FoundResource, FoundSubject, ResourceQuery, Step, SubjectQuery, Verdict,
};
pub use quorate_core::model::{Lineage, NodeId, RolloutShare, SchemaVersionId};
pub use quorate_raft::{
    BackupOverview, CallError, ClockAnswer, ClockSurvey, Enforcement, Fence, HistoryPosition, LogExport, LogPiece,
    LogRead, MemberChange, MemberChangeResult, MemberReport, TimeRepairPlan,
};
pub use quorate_state_machine::{
    BackupProgress, BackupRecord, BackupTable, ChangeBackups, CopySummary, FeatureLevel, FullBackup, StoreSize,
    StoreState, StoreStatus,
};
pub use quorate_storage::store::Footprint;
pub use schema::{ComputableQuery, ReflectionAnswer, SchemaAnswer, SchemaService, WriteSchema};
pub use schema_releases::{ReleaseService, ReleasedSchema};
pub use schema_versions::{SchemaVersion, SchemaVersions, VersionService};
pub use services::Services;
pub use shadow::{
    Comparison, DecisionChange, Difference, DifferenceCount, OtherSchema, ShadowReport, ShadowSchema, ShadowService,
};
pub use sources::{
    Ingest, IngestResult, JobMark, ListedSource, OpenRequest, OpenResult, Phase, ReadRows, ReconcileReason,
    RemovalProgress, RetryResult, Row, RowChange, RowPage, RowRemainder, RowRemainders, RowState, RowUpdate,
    SourceBound, SourceCounts, SourceHealth, SourceLeaseToken, SourceProgress, SourceRegistration, SourceService,
    SourceState, SourceSummary, SweepAnswer, SweepRequest, WaitForSource,
};
pub use stores::{
    CompletedStore, CreatedStore, MissingSuspensions, OriginalStore, StoreList, StoreReader, StoreRecords,
    StoreService, check_max_silence,
};
pub use stream_sender::StreamReceiver;
pub use suspensions::{ListedSuspension, ResumeAnswer, SuspendAnswer, SuspensionPosition, SuspensionService};
pub use trail::TrailReader;
pub use tuples::{
    DeleteAnswer, DeleteTuples, DeletedObject, ExportPage, ExportStream, ExportTuples, ImportAnswer, MoveRelation,
    MovedPage, ReadTuples, SetRelation, TupleService, TupleStream, TupleWithCursor, WriteTuples,
};
pub use watch::{Watch, WatchEvent, WatchKinds, WatchService, WatchStart, WatchStream};
