//! The metrics of an output (a process that exports the cluster's changes to a target system), in the text format that
//! Prometheus scrapes. All names are here.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quorate_io::{SecondsGauge, metrics, metrics_text};
use tokio::net::TcpListener;

use crate::health::{Duty, Health};

metrics! {
    pub struct Metrics {
        /// Changes written to the target.
        pub(super) changes: Counter, "changes";
        /// Deliveries that the webhook accepted.
        pub(super) deliveries: Counter, "deliveries";
        /// How often everything was written again.
        pub(super) snapshots: Counter, "snapshots";
        /// Attempts that ended with an error.
        pub(super) failures: Counter, "failures";
        /// Log index up to which the target has everything.
        pub(super) index: Gauge, "index";
        /// Time since the target was last up to date.
        behind: SecondsGauge, "behind_seconds";
        /// 1 while the update of the target, or the check of its address, is overdue.
        troubled: Gauge, "troubled";
    }
    state {
        /// The name of the output.
        name: String = String::new();
        health: Health = Health::default();
        role: RoleMetrics = RoleMetrics::default();
        /// The last time at which nothing was missing, or the start of the process.
        current: Mutex<Instant> = Mutex::new(Instant::now());
    }
}

metrics! {
    struct RoleMetrics {
        /// 1 while this process holds the lock of the target.
        active: Gauge, "active";
        /// 1 while it waits for another one that does.
        standby: Gauge, "standby";
    }
}

impl Metrics {
    pub fn new(output: &str) -> Self {
        Self { name: output.to_owned(), ..Self::default() }
    }

    pub(super) fn health(&self) -> &Health {
        &self.health
    }

    /// Notes that this process has the lock of the target.
    pub(super) fn is_active(&self) {
        self.role.active.set(1);
        self.role.standby.set(0);
    }

    /// Notes that an attempt has ended. A standby has not failed.
    pub(super) fn attempt_ended(&self, is_standby: bool) {
        self.role.active.set(0);
        self.role.standby.set(i64::from(is_standby));
        self.health.finish(&Duty::Address);
        if !is_standby {
            self.failures.inc();
        }
    }

    /// Notes that the target had everything at that moment.
    pub(super) fn is_current(&self, at: Instant) {
        *self.current.lock().expect("nobody panics with it") = at;
        self.health.renew(Duty::Write, at);
    }

    /// A value that changes whenever the target stores something, or is found to be up to date.
    pub(super) fn progress(&self) -> (i64, u64, Instant) {
        (self.index.get(), self.deliveries.get(), *self.current.lock().expect("nobody panics with it"))
    }

    fn text(&self) -> String {
        self.behind.set(self.current.lock().expect("nobody panics with it").elapsed().as_secs_f64());
        self.troubled.set(i64::from(!self.health.assess().trouble.is_empty()));
        metrics_text(Registry::with_prefix("quorate_out"), |registry| {
            self.register(registry);
            self.role.register(registry.sub_registry_with_label(("output".into(), self.name.clone().into())));
        })
    }

    /// Serves `/metrics` on this port.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        let metrics = Arc::clone(&self);
        let is_ready = move || metrics.role.active.get() + metrics.role.standby.get() > 0;
        crate::metrics::serve(listener, move || self.text(), is_ready).await;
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
