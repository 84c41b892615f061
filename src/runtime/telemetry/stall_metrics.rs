//! The metrics of a node that waits for its disk, or whose databases hold their writers back.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::metric_types::Seconds;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DatabaseLabels {
    database: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StallLabels {
    database: &'static str,
    writes: &'static str,
}

/// Stalls of the disk and of the databases, which are `log` and `state`.
#[derive(Debug, Default)]
pub struct StallMetrics {
    /// How long the disk has left an operation unfinished.
    pub disk_wait: Seconds,
    write_stall: Family<StallLabels, Counter<f64, AtomicU64>>,
    background_errors: Family<DatabaseLabels, Gauge>,
}

impl StallMetrics {
    /// Counts a time in which the `writes` of a database were `stopped` or `delayed`.
    pub fn count_stall(&self, database: &'static str, writes: &'static str, time: Duration) {
        self.write_stall.get_or_create(&StallLabels { database, writes }).inc_by(time.as_secs_f64());
    }

    /// Sets the number of failed flushes and compactions of a database.
    pub fn set_background_errors(&self, database: &'static str, count: u64) {
        self.background_errors
            .get_or_create(&DatabaseLabels { database })
            .set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        // From the start, or a rate would miss the first stall.
        for database in ["log", "state"] {
            self.count_stall(database, "stopped", Duration::ZERO);
            self.count_stall(database, "delayed", Duration::ZERO);
            self.set_background_errors(database, 0);
        }
        let wait = "Time for which the disk has left a write or an fsync unfinished";
        registry.register_with_unit("disk_wait", wait, Unit::Seconds, self.disk_wait.clone());
        let stall = "Time in which RocksDB stopped or delayed writes, by samples";
        registry.register_with_unit("write_stall", stall, Unit::Seconds, self.write_stall.clone());
        let errors = "Flushes and compactions of RocksDB that failed since the database was opened";
        registry.register("background_errors", errors, self.background_errors.clone());
    }
}
