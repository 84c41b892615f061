//! The metrics of an edge, in the text format that Prometheus scrapes. All names are here.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quorate_audit::AuditMetrics;
use quorate_gate::RuleWarning;
use quorate_io::{SecondsGauge, gauge_value, labels, metrics, metrics_text};

use crate::not_ready::NotReadyReason;

labels! {
    struct ReasonLabels { reason: &'static str }
    struct KindLabels { kind: &'static str }
}

metrics! {
    pub(crate) struct Metrics {
        /// Queries answered from memory.
        pub(crate) answered: Counter, "answered";
        /// Queries answered by a node.
        pub(crate) forwarded: Counter, "forwarded";
        /// Queries that could not be answered.
        pub(crate) unavailable: Counter, "unavailable";
        /// Answers compared with those of the cluster.
        pub(crate) compared: Counter, "compared";
        /// Comparisons of everything in memory.
        pub(crate) states_compared: Counter, "states_compared";
        /// Comparisons that differed; each one is a bug.
        pub(crate) differences: Counter, "differences";
        /// Decisions of the existing system that were compared.
        pub(crate) existing_compared: Counter, "existing_compared";
        /// Decisions that it made differently.
        pub(crate) existing_differences: Counter, "existing_differences";
        /// Streams from a node that ended.
        pub(crate) streams_ended: Counter, "streams_ended";
        /// 1 if the edge can answer, otherwise 0.
        pub(crate) ready: Gauge, "ready";
        /// 1 for the reason that keeps the edge from answering.
        not_ready: Family<ReasonLabels, Gauge>, "not_ready";
        /// Lines of the gateways' rules that ask for a name that the schema lacks.
        rule_warnings: Family<KindLabels, Gauge>, "rule_warnings";
        /// Index of the state that answers are from.
        pub(crate) index: Gauge, "index";
        /// Rest of the lease.
        pub(crate) lease: SecondsGauge, "lease_seconds";
        /// Upper bound on the age of the state; NaN while it is unknown.
        pub(crate) age: SecondsGauge, "age_seconds";
        /// Edges that follow this one.
        pub(crate) edges: Gauge, "edges";
        /// Relationships in memory.
        pub(crate) relationships: Gauge, "relationships";
        /// Memory that the relationships take.
        pub(crate) bytes: Gauge, "memory_bytes";
    }
    groups { audit: AuditMetrics; }
}

impl Metrics {
    pub(crate) fn new(audit: &AuditMetrics) -> Self {
        Self { audit: audit.clone(), ..Self::default() }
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
        self.rule_warnings.get_or_create(&KindLabels { kind: "missing_in_schema" }).set(gauge_value(warnings.len()));
    }

    /// All metrics as text.
    pub(crate) fn text(&self) -> String {
        metrics_text(Registry::with_prefix("quorate_edge"), |registry| self.register(registry))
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
