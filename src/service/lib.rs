//! The use cases, as every API offers them: check, tuples, schema, administration.
//!
//! Must not know a transport. Dependencies come in through three traits: views
//! ([`ViewSource`](quorate_consistency::ViewSource)), the log ([`Propose`](quorate_raft::Propose)) and, for
//! administration, [`ClusterAdmin`].
//!
//! [`openfga`] has the use cases of stores whose language is OpenFGA's.
//!
//! A request is answered from one view, and every answer carries the zookie of that view.

mod check;
mod cluster;
mod counters;
mod cursor;
mod decision_log;
mod enforcement;
mod evaluation_pool;
mod floors;
#[cfg(test)]
mod floors_tests;
mod history;
mod idempotency;
mod load_shedding;
mod lookup;
pub mod openfga;
mod orphans;
mod playground;
mod read_context;
mod reflection;
mod request_digest;
mod schema;
mod schema_cache;
mod schema_plan;
mod schema_releases;
mod schema_versions;
mod services;
mod shadow;
mod sources;
mod stores;
mod stream_sender;
#[cfg(test)]
mod stream_tests;
mod suspensions;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod tuples;
mod watch;

pub use check::{BulkCheckAnswer, CheckAnswer, Explain, Explained, ItemAnswer};
pub use cluster::{
    BackupFile, BackupManifest, BackupStream, ClusterAdmin, ClusterFormed, ClusterStatus, JoinAs, JoinProgress,
    JoinStage, MemberStatus, NodePosition, NodeState, SnapshotTaken, Work,
};
pub use counters::Count;
pub use enforcement::{
    Follow, FollowedSchema, NewPoint, PointEvent, PointLimits, PointList, PointMessage, PointPosition, PointStatus,
    PointStream,
};
pub use floors::FloorsAnswer;
pub use history::{LoggedTuple, Past, ReadLog, TupleLog, Undo, UndoAnswer, UndoResult, with_author};
pub use idempotency::WriteReceipt;
pub use load_shedding::AdmissionControl;
pub use lookup::{ExpandAnswer, LookupResources, LookupSubjects, ResourceStream, ResourceWithCursor, SubjectStream};
pub use quorate_consistency::RaisedFloor;
pub use quorate_core::engine::{
    CaveatProof, CaveatResult, CheckItem, Condition, ExcludedSubject, ExpandedBody, ExpandedTree, Explanation,
    FoundResource, FoundSubject, Proof, ResourceQuestion, Step, SubjectQuestion, TupleProof, Verdict,
};
pub use quorate_core::model::{RolloutShare, SchemaVersionId};
pub use quorate_raft::{Enforcement, FeatureLevel, MemberChange, MemberChangeResult, MemberReport, SnapshotProgress};
pub use quorate_storage::store::Footprint;
pub use read_context::{Consistency, QuestionState, StalenessBound};
pub use reflection::{ComputableQuestion, ReflectionAnswer};
pub use schema::{SchemaAnswer, WriteSchema};
pub use schema_plan::{Obstacle, SchemaPlan};
pub use schema_releases::ReleasedSchema;
pub use schema_versions::{SchemaVersion, SchemaVersions};
pub use services::{Call, ServiceLimits, Services};
pub use shadow::{Comparison, DecisionChange, Difference, DifferenceCount, OtherSchema, ShadowReport, ShadowSchema};
pub use sources::{
    Ingest, IngestResult, ListedSource, OpenRequest, OpenResult, Phase, ReadRows, ReconcileReason, RemovalProgress,
    RetryResult, Row, RowChange, RowPage, RowState, RowUpdate, SourceBound, SourceCounts, SourceHealth,
    SourceLeaseToken, SourceProgress, SourceRegistration, SourceState, SourceSummary, SweepAnswer, SweepConfirmation,
    SweepRequest, SweepResult, WaitForSource,
};
pub use stores::{CreatedStore, StoreList};
pub use suspensions::{ListedSuspension, ResumeAnswer, SuspendAnswer, SuspensionPosition};
pub use tuples::{
    DeleteAnswer, DeleteTuples, ExportPage, ExportStream, ExportTuples, ReadTuples, TupleStream, TupleWithCursor,
    WriteTuples,
};
pub use watch::{Watch, WatchEvent, WatchKinds, WatchStart, WatchStream};
