//! Telemetry for the operator: log lines, metrics, traces, warnings, and the last hour.
//!
//! A leaf: must not know the logged and counted operations.

mod data_metrics;
mod last_hour;
mod local_read_metrics;
mod log_fields;
mod log_output;
mod log_queue;
pub mod log_target;
mod logging;
mod metric_types;
mod metrics;
mod process;
mod stall_metrics;
mod traces;
mod warnings;

pub use last_hour::{DiskSpace, LastHour, Latency, Sample, count_latency};
pub use local_read_metrics::LocalReadMetrics;
pub use logging::{LineFormat, LoggingError, finish_log, start_logging};
pub use metric_types::MemberLabels;
pub use metrics::{
    CallLabels, CertificateLabels, ConnectionEndLabels, ConnectionLabels, EnforcementLabels, IngestLabels,
    IssuerLabels, LatencyLabels, LocalityLabels, METRICS, Metrics, PartLabels, PointMetrics, PositionLabels,
    ProblemLabels, RefusalLabels, RoleLabels, ShadowDifferences, ShadowLabels, SourceMetrics, StoreCalls, seconds,
};
pub use stall_metrics::StallMetrics;
pub use traces::{TRACE, TRACEPARENT, TraceOptions, Traces, TracesError, continue_trace, may_trace, traceparent};
pub use warnings::{Warning, WarningKind};

pub use crate::part_of_trace;
