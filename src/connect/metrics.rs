//! The metrics of a connector, in the text format that Prometheus scrapes. All names are here.
//!
//! The values are computed from the connector's calls to the cluster and from its events, so they mean the same for
//! every kind of source (database, topics, file or identity provider).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use axum::Router;
use axum::routing::get;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quorate_core::model::{ObjectRef, SourceFindings};
use quorate_core::schema::Schema;
use quorate_io::{HttpListener, SecondsGauge, gauge_value, metrics, metrics_text};
use quorate_wire::quorate::v1::{self as wire, ingest_response, open_source_response, sweep_response};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::cluster_api::{ClusterResult, ConnectorApi};
use crate::events::ConnectorEvent;
use crate::scim::{AdoptionApi, RevocationApi};

const FORMAT: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves `text` at `/metrics` on this port, and the probes.
pub(crate) async fn serve(
    listener: TcpListener,
    text: impl Fn() -> String + Clone + Send + Sync + 'static,
    is_ready: impl Fn() -> bool + Clone + Send + Sync + 'static,
) {
    let router = Router::new()
        .route("/metrics", get(move || std::future::ready(([(CONTENT_TYPE, FORMAT)], text()))))
        .route("/livez", get(async || "alive\n"))
        .route("/readyz", get(move || std::future::ready(readiness(is_ready()))));
    HttpListener::from(listener).serve(router, CancellationToken::new()).await;
}

/// The answer at `/readyz`.
pub(crate) fn readiness(is_ready: bool) -> (StatusCode, &'static str) {
    if is_ready { (StatusCode::OK, "ready\n") } else { (StatusCode::SERVICE_UNAVAILABLE, "not ready\n") }
}

metrics! {
    pub struct ConnectorMetrics {
        /// 1 while this connector holds the source.
        active: Gauge, "active";
        /// 1 while it waits for another one that does.
        standby: Gauge, "standby";
        /// 1 while it reports that something keeps it from going on.
        troubled: Gauge, "troubled";
        /// Changes of rows that the cluster has stored.
        rows: Counter, "rows";
        /// Attempts that ended with an error.
        failures: Counter, "failures";
        /// Bytes of the source's log, or messages, that are not read yet.
        behind: Gauge, "behind";
        /// Rows that wait for a schema or for another row.
        waiting_rows: Gauge, "waiting_rows";
        /// Rows that cannot be applied.
        failed_rows: Gauge, "failed_rows";
        // Rows that are missing from the source keep granting access until an operator confirms their removal with
        // `quorate connect sources confirm`.
        /// Rows and relationships whose removal waits for a confirmation.
        unconfirmed_rows: Gauge, "unconfirmed_rows";
        /// Time since the cluster last accepted its rows or position.
        silence: SecondsGauge, "silence_seconds";
    }
    state {
        source: String = String::new();
        /// When the cluster last accepted rows, a position or a removal of missing rows from this connector; at first,
        /// the start of the process.
        heard: Mutex<Instant> = Mutex::new(Instant::now());
        /// Whether the present attempt ends because another connector holds the source, which is no failure.
        gives_way: AtomicBool = AtomicBool::new(false);
    }
}

impl ConnectorMetrics {
    pub fn new(source: &str) -> Self {
        Self { source: source.to_owned(), ..Self::default() }
    }

    /// Counts an event of the connector.
    pub fn observe(&self, event: &ConnectorEvent) {
        if matches!(event, ConnectorEvent::Trouble(_)) && !self.gives_way.swap(false, Ordering::Relaxed) {
            self.failures.inc();
            self.active.set(0);
            self.standby.set(0);
        }
    }

    fn note_contact(&self) {
        *self.heard.lock().expect("nobody panics with it") = Instant::now();
    }

    fn count(&self, counts: Option<wire::SourceCounts>) {
        let counts = counts.unwrap_or_default();
        self.waiting_rows.set(gauge_value(counts.parked));
        self.failed_rows.set(gauge_value(counts.dead));
    }

    fn opened(&self, answer: &wire::OpenSourceResponse) {
        let opened = match &answer.result {
            Some(open_source_response::Result::Opened(opened)) => Some(opened),
            Some(open_source_response::Result::Held(_)) | None => None,
        };
        self.active.set(i64::from(opened.is_some()));
        self.standby.set(i64::from(opened.is_none()));
        self.gives_way.store(opened.is_none(), Ordering::Relaxed);
        // What a connector knew of the source is outdated once another one has it.
        self.count(opened.and_then(|opened| opened.counts));
        for gauge in [&self.troubled, &self.behind, &self.unconfirmed_rows] {
            gauge.set(0);
        }
    }

    fn text(&self) -> String {
        self.silence.set(self.heard.lock().expect("nobody panics with it").elapsed().as_secs_f64());
        let label = std::iter::once(("source".into(), self.source.clone().into()));
        metrics_text(Registry::with_prefix_and_labels("quorate_connect", label), |registry| self.register(registry))
    }

    /// Serves `/metrics` on this port.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        let metrics = Arc::clone(&self);
        serve(listener, move || self.text(), move || metrics.active.get() + metrics.standby.get() > 0).await;
    }
}

/// A cluster whose answers are counted.
pub struct Metered<C> {
    /// The cluster.
    pub cluster: C,
    /// Where they are counted.
    pub metrics: Arc<ConnectorMetrics>,
}

impl<C: ConnectorApi> ConnectorApi for Metered<C> {
    async fn schema(&self) -> ClusterResult<Schema> {
        self.cluster.schema().await
    }

    async fn register(&self, request: wire::RegisterSourceRequest) -> ClusterResult<wire::RegisterSourceResponse> {
        self.cluster.register(request).await
    }

    async fn list(&self, request: wire::ListSourcesRequest) -> ClusterResult<wire::ListSourcesResponse> {
        self.cluster.list(request).await
    }

    async fn open(&self, request: wire::OpenSourceRequest) -> ClusterResult<wire::OpenSourceResponse> {
        self.cluster.open(request).await.inspect(|answer| self.metrics.opened(answer))
    }

    async fn release(&self, request: wire::ReleaseSourceRequest) -> ClusterResult<wire::ReleaseSourceResponse> {
        self.metrics.active.set(0);
        self.cluster.release(request).await
    }

    async fn ingest(&self, request: wire::IngestRequest) -> ClusterResult<wire::IngestResponse> {
        let metrics = &self.metrics;
        let rows = request.changes.len() as u64;
        let progress = request.progress.as_ref().map(|progress| (progress.behind, !progress.trouble.is_empty()));
        let findings = SourceFindings::of(&request.to);
        let answer = self.cluster.ingest(request).await?;
        if let Some(ingest_response::Result::Stored(stored)) = &answer.result {
            metrics.note_contact();
            // Some connectors keep the source after a failure.
            metrics.active.set(1);
            metrics.count(stored.counts);
            metrics.rows.inc_by(rows.saturating_sub(stored.outdated));
            if !findings.incomplete {
                metrics.unconfirmed_rows.set(gauge_value(findings.unconfirmed));
            }
            if let Some((behind, is_troubled)) = progress {
                metrics.behind.set(gauge_value(behind));
                metrics.troubled.set(i64::from(is_troubled));
            }
        }
        Ok(answer)
    }

    async fn begin_reconcile(
        &self,
        request: wire::BeginReconcileRequest,
    ) -> ClusterResult<wire::BeginReconcileResponse> {
        self.metrics.unconfirmed_rows.set(0);
        self.cluster.begin_reconcile(request).await
    }

    async fn sweep(&self, request: wire::SweepRequest) -> ClusterResult<wire::SweepResponse> {
        let answer = self.cluster.sweep(request).await?;
        let unconfirmed = match &answer.result {
            Some(sweep_response::Result::Asks(asks)) => asks.rows + asks.relationships,
            Some(sweep_response::Result::Swept(_)) => {
                self.metrics.note_contact();
                0
            }
            Some(sweep_response::Result::Lost(_)) | None => 0,
        };
        self.metrics.unconfirmed_rows.set(gauge_value(unconfirmed));
        Ok(answer)
    }

    async fn rows(&self, request: wire::ReadSourceRowsRequest) -> ClusterResult<wire::ReadSourceRowsResponse> {
        self.cluster.rows(request).await
    }

    async fn wait(&self, request: wire::WaitForSourceRequest) -> ClusterResult<wire::WaitForSourceResponse> {
        self.cluster.wait(request).await
    }
}

impl<C: AdoptionApi> AdoptionApi for Metered<C> {
    async fn has_relationships(&self, object_type: &str, relation: &str) -> ClusterResult<bool> {
        self.cluster.has_relationships(object_type, relation).await
    }
}

impl<C: RevocationApi> RevocationApi for Metered<C> {
    async fn suspended(&self, source: &str) -> ClusterResult<Vec<ObjectRef>> {
        self.cluster.suspended(source).await
    }

    async fn suspend(&self, source: &str, subjects: &[ObjectRef]) -> ClusterResult<String> {
        self.cluster.suspend(source, subjects).await
    }

    async fn resume(&self, source: &str, subjects: &[ObjectRef]) -> ClusterResult<String> {
        self.cluster.resume(source, subjects).await
    }

    async fn await_enforced(&self, zookie: &str) -> ClusterResult<()> {
        self.cluster.await_enforced(zookie).await
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Checks that alerts, dashboard and `page` speak of metrics with this prefix, and only of those in `text`.
    pub(crate) fn assert_are_known(prefix: &str, text: &str, page: &str) {
        let alerts = include_str!("../../deploy/prometheus/alerts.yml");
        for file in [alerts, include_str!("../../deploy/grafana/quorate.json"), page] {
            assert!(file.contains(prefix), "a file without {prefix}");
            for (at, _) in file.match_indices(prefix) {
                let name: String = file[at..].chars().take_while(|c| c.is_ascii_lowercase() || *c == '_').collect();
                assert!(
                    text.lines().any(|line| line.split([' ', '{']).next() == Some(name.as_str())),
                    "{name} is no metric"
                );
            }
        }
    }

    #[test]
    fn alerts_dashboard_and_documentation_speak_of_metrics_that_exist() {
        let text = ConnectorMetrics::new("crm").text();
        assert_are_known("quorate_connect_", &text, include_str!("../../docs/reference/metrics.md"));
    }

    #[test]
    fn standby_is_not_counted_as_a_failure_but_a_later_error_is() {
        let metrics = ConnectorMetrics::new("crm");
        let trouble = ConnectorEvent::Trouble(String::new());
        let held = open_source_response::Result::Held(Default::default());
        metrics.opened(&wire::OpenSourceResponse { result: Some(held) });
        metrics.observe(&trouble);
        assert_eq!((metrics.standby.get(), metrics.failures.get()), (1, 0));
        metrics.observe(&trouble);
        assert_eq!((metrics.standby.get(), metrics.failures.get()), (0, 1));
    }
}
