//! The metrics of an output, in the text format that Prometheus scrapes. All names are here.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

/// The counters and gauges of one output.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Changed relationships, or rows of permissions, that were written.
    pub(super) changes: Counter,
    /// Deliveries that a webhook accepted.
    pub(super) deliveries: Counter,
    /// How often everything was written again.
    pub(super) snapshots: Counter,
    /// Attempts that ended with an error.
    pub(super) failures: Counter,
    /// Everything up to this index was written.
    pub(super) index: Gauge,
    behind: Gauge<f64, AtomicU64>,
    /// The last time at which nothing was missing, or the start of the process.
    current: Mutex<Instant>,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix("quorate_out"),
            changes: Counter::default(),
            deliveries: Counter::default(),
            snapshots: Counter::default(),
            failures: Counter::default(),
            index: Gauge::default(),
            behind: Gauge::default(),
            current: Mutex::new(Instant::now()),
        };
        let to = &mut metrics.registry;
        to.register("changes", "Changes written to the target", metrics.changes.clone());
        to.register("deliveries", "Deliveries that the webhook accepted", metrics.deliveries.clone());
        to.register("snapshots", "How often everything was written again", metrics.snapshots.clone());
        to.register("failures", "Attempts that ended with an error", metrics.failures.clone());
        to.register("index", "Log index up to which the target has everything", metrics.index.clone());
        to.register("behind_seconds", "Time since the target was last up to date", metrics.behind.clone());
        metrics
    }
}

impl Metrics {
    /// Notes that the target had everything at that moment.
    pub(super) fn is_current(&self, at: Instant) {
        *self.current.lock().expect("nobody panics with it") = at;
    }

    /// A value that changes whenever the target stores something, or is found to be up to date.
    pub(super) fn progress(&self) -> (i64, u64, Instant) {
        (self.index.get(), self.deliveries.get(), *self.current.lock().expect("nobody panics with it"))
    }

    fn text(&self) -> String {
        self.behind.set(self.current.lock().expect("nobody panics with it").elapsed().as_secs_f64());
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("a string takes everything");
        text
    }

    /// Serves `/metrics` on this port.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        crate::metrics::serve(listener, move || self.text()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_has_its_name() {
        let metrics = Metrics::default();
        metrics.index.set(7);
        let text = metrics.text();
        for line in ["quorate_out_index 7", "quorate_out_changes_total 0", "quorate_out_behind_seconds "] {
            assert!(text.contains(line), "{line}: {text}");
        }
        crate::metrics::tests::assert_are_known(
            "quorate_out_",
            &text,
            include_str!("../../../docs/reference/metrics.md"),
        );
    }
}
