//! The metrics of an edge, in the text format that Prometheus scrapes. All names are here.

use std::sync::atomic::{AtomicI64, AtomicU64};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quorate_audit::AuditMetrics;
use quorate_gate::{RuleWarning, RuleWarningKind};

use crate::not_ready::NotReadyReason;

/// The reason that keeps an edge from answering.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

/// What is wrong with rules.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    kind: &'static str,
}

/// The counters and gauges of one edge.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    /// Questions that were answered from memory.
    pub(crate) answered: Counter,
    /// Questions that a node answered.
    pub(crate) forwarded: Counter,
    /// Questions without an answer.
    pub(crate) unavailable: Counter,
    /// Answers that were compared with those of the cluster.
    pub(crate) compared: Counter,
    /// States that were compared as a whole.
    pub(crate) states_compared: Counter,
    /// Comparisons that differed.
    pub(crate) differences: Counter,
    /// Compared decisions of the system that is being replaced.
    pub(crate) existing_compared: Counter,
    /// Those that differed from the edge's.
    pub(crate) existing_differences: Counter,
    /// Streams that ended.
    pub(crate) streams_ended: Counter,
    /// Whether the edge can answer.
    pub(crate) ready: Gauge,
    not_ready: Family<ReasonLabels, Gauge>,
    rule_warnings: Family<KindLabels, Gauge>,
    /// The index of its state.
    pub(crate) index: Gauge,
    /// The remaining time of its lease.
    pub(crate) lease: Gauge<f64, AtomicU64>,
    /// The greatest possible age of its state.
    pub(crate) age: Gauge<f64, AtomicU64>,
    /// The edges that follow it.
    pub(crate) edges: Gauge,
    /// The relationships that it holds.
    pub(crate) relationships: Gauge,
    /// The memory that they take.
    pub(crate) bytes: Gauge<i64, AtomicI64>,
}

impl Metrics {
    pub(crate) fn new(audit: &AuditMetrics) -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix("quorate_edge"),
            answered: Counter::default(),
            forwarded: Counter::default(),
            unavailable: Counter::default(),
            compared: Counter::default(),
            states_compared: Counter::default(),
            differences: Counter::default(),
            existing_compared: Counter::default(),
            existing_differences: Counter::default(),
            streams_ended: Counter::default(),
            ready: Gauge::default(),
            not_ready: Family::default(),
            rule_warnings: Family::default(),
            index: Gauge::default(),
            lease: Gauge::default(),
            age: Gauge::default(),
            edges: Gauge::default(),
            relationships: Gauge::default(),
            bytes: Gauge::default(),
        };
        let to = &mut metrics.registry;
        to.register("answered", "Questions answered from memory", metrics.answered.clone());
        to.register("forwarded", "Questions answered by a node", metrics.forwarded.clone());
        to.register("unavailable", "Questions that could not be answered", metrics.unavailable.clone());
        to.register("compared", "Answers compared with those of the cluster", metrics.compared.clone());
        to.register("states_compared", "Comparisons of everything in memory", metrics.states_compared.clone());
        to.register("differences", "Comparisons that differed; each one is a bug", metrics.differences.clone());
        to.register(
            "existing_compared",
            "Decisions of the existing system that were compared",
            metrics.existing_compared.clone(),
        );
        to.register("existing_differences", "Decisions that it made differently", metrics.existing_differences.clone());
        to.register("streams_ended", "Streams from a node that ended", metrics.streams_ended.clone());
        to.register("ready", "1 if the edge can answer, otherwise 0", metrics.ready.clone());
        to.register("not_ready", "1 for the reason that keeps the edge from answering", metrics.not_ready.clone());
        to.register(
            "rule_warnings",
            "Lines of the gateways' rules that the log warns of, by what is wrong with them",
            metrics.rule_warnings.clone(),
        );
        to.register("index", "Index of the state that answers are from", metrics.index.clone());
        to.register("lease_seconds", "Rest of the lease", metrics.lease.clone());
        to.register("age_seconds", "Upper bound on the age of the state; NaN while it is unknown", metrics.age.clone());
        to.register("edges", "Edges that follow this one", metrics.edges.clone());
        to.register("relationships", "Relationships in memory", metrics.relationships.clone());
        to.register("memory_bytes", "Memory that the relationships take", metrics.bytes.clone());
        audit.register(to);
        metrics
    }

    /// Sets the reason that keeps the edge from answering, if there is one.
    pub(crate) fn set_not_ready(&self, kind: Option<NotReadyReason>) {
        for known in NotReadyReason::ALL {
            let labels = ReasonLabels { reason: known.name() };
            self.not_ready.get_or_create(&labels).set(i64::from(kind == Some(known)));
        }
    }

    /// Sets the number of warnings about the rules.
    pub(crate) fn set_rule_warnings(&self, warnings: &[RuleWarning]) {
        for kind in RuleWarningKind::ALL {
            let found = warnings.iter().filter(|warning| warning.kind == kind).count();
            self.rule_warnings
                .get_or_create(&KindLabels { kind: kind.name() })
                .set(i64::try_from(found).unwrap_or(i64::MAX));
        }
    }

    /// All metrics as text.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("a string takes everything");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_dashboard_and_documentation_speak_of_metrics_that_exist() {
        let metrics = Metrics::new(&AuditMetrics::default());
        metrics.set_not_ready(None);
        metrics.set_rule_warnings(&[]);
        let text = metrics.text();
        for file in [
            include_str!("../../deploy/prometheus/alerts.yml"),
            include_str!("../../deploy/grafana/quorate.json"),
            include_str!("../../docs/reference/metrics.md"),
        ] {
            assert!(file.contains("quorate_edge_"));
            for (at, _) in file.match_indices("quorate_edge_") {
                let name: String = file[at..].chars().take_while(|c| c.is_ascii_lowercase() || *c == '_').collect();
                assert!(
                    text.lines().any(|line| line.split([' ', '{']).next() == Some(name.as_str())),
                    "{name} is no metric"
                );
            }
        }
    }
}
