//! The metrics of an audit log. Nodes and edges register them under their own prefixes.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::Kind;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    kind: &'static str,
}

/// The metrics of a file or a collector.
#[derive(Debug, Clone, Default)]
pub(crate) struct OutputMetrics {
    pub(crate) lost: Counter,
    pub(crate) failing: Gauge,
}

/// The metrics of an audit log. Clones are the same metrics.
#[derive(Debug, Clone, Default)]
pub struct AuditMetrics {
    lines: Family<KindLabels, Counter>,
    pub(crate) suppressed: Counter,
    pub(crate) file: OutputMetrics,
    pub(crate) collector: OutputMetrics,
}

impl AuditMetrics {
    /// Adds the metrics to a registry.
    pub fn register(&self, to: &mut Registry) {
        Kind::ALL.into_iter().for_each(|kind| self.count(kind, 0));
        to.register("audit_lines", "Lines of the audit log, by topic, including lost ones", self.lines.clone());
        let suppressed = "Calls with denied checks that got no line, because there were too many";
        to.register("audit_suppressed", suppressed, self.suppressed.clone());
        let lost = "Lines of the audit log that were lost, because they arrived faster than they could be written";
        to.register("audit_lost", lost, self.file.lost.clone());
        to.register("audit_failing", "1 while the audit log cannot be written", self.file.failing.clone());
        let lost = "Lines of the audit log that the collector rejected, or was too slow for";
        to.register("audit_collector_lost", lost, self.collector.lost.clone());
        to.register("audit_collector_failing", "1 while the collector takes no lines", self.collector.failing.clone());
    }

    /// Whether the file or the collector takes no lines.
    pub fn is_failing(&self) -> bool {
        self.file.failing.get() > 0 || self.collector.failing.get() > 0
    }

    pub(crate) fn count(&self, kind: Kind, lines: u64) {
        self.lines.get_or_create(&KindLabels { kind: kind.name() }).inc_by(lines);
    }
}
