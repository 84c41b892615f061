//! The metrics of the audit log and of the *trail* (the cluster's change log). Nodes and edges register them under
//! their own prefixes.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use quorate_io::{labels, metrics, zeroed_family};

use crate::Kind;

labels! {
    struct KindLabels { kind: &'static str }
}

/// The metrics of a file or a collector.
#[derive(Debug, Clone, Default)]
pub(crate) struct OutputMetrics {
    pub(crate) lost: Counter,
    pub(crate) failing: Gauge,
}

metrics! {
    /// Clones are the same metrics.
    #[derive(Clone)]
    pub struct AuditMetrics {
        /// Lines of the audit log, by topic, including lost ones.
        lines: Family<KindLabels, Counter> = zeroed_family(Kind::ALL.map(|kind| KindLabels { kind: kind.name() })),
            "audit_lines";
        /// Calls with denied checks that got no line, because there were too many.
        pub(crate) suppressed: Counter, "audit_suppressed";
        /// Lines of the audit log that were lost, because they arrived faster than they could be written.
        file_lost: Counter, "audit_lost";
        /// 1 while the audit log cannot be written.
        file_failing: Gauge, "audit_failing";
        /// Lines of the audit log that the collector rejected, or was too slow for.
        collector_lost: Counter, "audit_collector_lost";
        /// 1 while the collector takes no lines.
        collector_failing: Gauge, "audit_collector_failing";
    }
    state {
        pub(crate) file: OutputMetrics = OutputMetrics { lost: file_lost.clone(), failing: file_failing.clone() };
        pub(crate) collector: OutputMetrics =
            OutputMetrics { lost: collector_lost.clone(), failing: collector_failing.clone() };
    }
}

impl AuditMetrics {
    /// Whether the file or the collector takes no lines.
    pub fn is_failing(&self) -> bool {
        self.file.failing.get() > 0 || self.collector.failing.get() > 0
    }

    pub(crate) fn count(&self, kind: Kind, lines: u64) {
        self.lines.get_or_create(&KindLabels { kind: kind.name() }).inc_by(lines);
    }
}

metrics! {
    /// Clones are the same metrics.
    #[derive(Clone)]
    pub struct TrailMetrics {
        /// Lines written to the trail of changes.
        pub lines: Counter, "audit_trail_lines";
        /// Gaps stated in the trail of changes.
        pub gaps: Counter, "audit_trail_gaps";
        /// Applied entries that the trail of changes is behind.
        pub lag: Gauge, "audit_trail_lag_entries";
        /// 1 while the trail of changes cannot be written.
        pub failing: Gauge, "audit_trail_failing";
    }
}
