//! Telemetry for the operator: log lines, metrics, traces, warnings, and the statistics of the last hour.
//!
//! This module does not depend on the operations that are logged and counted.

mod events;
mod last_hour;
mod log_output;
mod log_queue;
mod log_request;
pub mod log_target;
mod logging;
mod method_metrics;
mod metrics;
mod older_processes;
mod process;
mod traces;
mod warnings;

pub use events::{Event, EventKind, note_election, recent_events};
pub use last_hour::{DiskSpace, LastHour, Latency, LatencyGroup, Sample, count_latency, count_outcome};
pub use logging::{LineFormat, LoggingError, finish_log, start_logging};
pub use method_metrics::MethodMetrics;
pub use metrics::{
    BudgetLabels, CertificateLabels, ConnectionEndLabels, ConnectionLabels, CopyLabels, EnforcementLabels,
    HandoverLabels, IngestLabels, IssuerLabels, KeyKindLabels, LocalityLabels, METRICS, MemberLabels, Metrics,
    PartLabels, PositionLabels, ProblemLabels, RefusalLabels, RoleLabels, ShadowLabels, seconds,
};
pub use older_processes::{OlderProcess, note_process, older_processes};
pub use traces::{TRACE, TRACEPARENT, TraceOptions, Traces, TracesError, continue_trace, may_trace, traceparent};
pub use warnings::{Warning, WarningKind};

pub use crate::part_of_trace;
