//! The audit log of nodes and edges (Quorate's sidecars): records changes, refused calls and check decisions, with one
//! JSON object per line.
//!
//! A server makes a `line` for a call; for checks, `decisions` says which get one, by the operator's `policy`. The `log`
//! puts it into a bounded `queue` for each output, from which a separate thread (`writer`) takes it to a `file` or a
//! `collector`. `request` and `answer` have the shapes of what lines say about calls, and `stored_line` reads lines back.
//! The lines of files form a hash `chain`. This crate does not depend on how calls are served.
//!
//! Invariant: a line reaches an output, or still waits for it, or is counted as lost, in the metrics and in a `gap`
//! line in that output. Lines that still wait when a process ends are counted by the next process, if it finds the
//! `backlog` file.

mod answer;
mod backlog;
mod chain;
mod collector;
mod decisions;
mod error;
mod file;
mod further_items;
mod line;
mod log;
mod metrics;
mod policy;
mod process_event;
mod queue;
mod rate_limit;
mod request;
mod stored_line;
mod summary;
mod trail_line;
mod writer;

pub use answer::{AnswerSummary, CheckAnswer};
pub use backlog::BACKLOG_DIRECTORY;
pub use chain::{
    ChainId, ChainReport, ChainSummary, ChainVerifier, Finding, FindingKind, LineHash, LineLocation, SegmentDirectory,
    SegmentOptions,
};
pub use collector::CollectorOptions;
pub use decisions::{Decisions, PATH_LIMITS};
pub use error::AuditWriteFailed;
pub use file::AuditTarget;
pub use further_items::{FurtherItems, MAX_PARTS};
pub use line::{
    ACTOR, Caller, Gap, Kind, Line, Outcome, PathStep, Selection, TokenHolder, actor, code_name, is_request_id,
};
pub use log::{AuditLog, AuditOptions};
pub use metrics::{AuditMetrics, TrailMetrics};
pub use policy::{AuditPolicy, NameSet, NotAName};
pub use process_event::{Credential, fingerprint};
pub use queue::QueueSlot;
pub use request::{
    AdminRequest, ChangedRow, ChangedRows, ContextualRelationships, ExportScope, FilterSummary, GatewayRequest,
    HttpRequest, Lookup, RequestSummary, SchemaDigest, SourceRequest, SubjectFilterSummary, SuspensionSummary,
    resource_lookup, subject_lookup,
};
pub use stored_line::{LineHead, StoredCall, StoredLine};
pub use summary::{LIST_BYTES, LIST_ITEMS, ListSize, TruncatedList, query_text, relationship_text};
pub use trail_line::{HISTORY_REPLACED, TRAIL_KIND, TrailEvent, TrailLine, TrailPosition};

/// Filters of the log of a process know the audit log by this name.
const LOG_TARGET: &str = "quorate::audit::writer";
