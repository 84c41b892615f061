//! Notices that the disk of this node is slow or stalls, by timing the writes that the node makes anyway.
//!
//! A disk that hangs reports no error, and the threads that wait for the disk are blocked. So each operation records
//! when it began, and other threads check how long it has been pending.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{METRICS, Warning, WarningKind};
use quorate_runtime::{log_info, log_warn};
use quorate_state_machine::apply::CommitTimer;
use quorate_storage::store::{CheckpointStore, EngineHealth};

use crate::log::{LogCounters, LogDevice};

/// An operation that takes this long is slow.
const SLOW: Duration = Duration::from_secs(1);
/// A disk is slow after this many slow operations within [`SLOW_WINDOW`]. One alone may be a paused process.
const SLOW_OPERATIONS: usize = 3;
/// How long a slow operation counts.
const SLOW_WINDOW: Duration = Duration::from_secs(20);
/// How long a slow operation keeps a voter from becoming the successor. The handover must still fit into the 20 s in which a
/// healthy quorum serves.
const PROMPT_AFTER: Duration = Duration::from_secs(15);
/// A disk stalls if it has finished no operation of some kind for this long, although one is pending.
const STALL: Duration = Duration::from_secs(3);
/// The time between two looks at the disk.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Times the operations of one kind. They may overlap, as writers that wait for an fsync do: what counts is the time
/// in which one is pending and none ends.
#[derive(Debug, Default)]
pub(crate) struct DiskTimer(Mutex<Timings>);

#[derive(Debug, Default)]
struct Timings {
    pending: usize,
    waiting_since: Option<Instant>,
    /// The last slow operations, oldest first.
    slow: VecDeque<SlowOperation>,
}

#[derive(Debug, Clone, Copy)]
struct SlowOperation {
    ended: Instant,
    took: Duration,
}

impl DiskTimer {
    pub(crate) fn begin(&self, now: Instant) {
        let mut timings = self.0.lock();
        timings.pending += 1;
        timings.waiting_since.get_or_insert(now);
    }

    pub(crate) fn end(&self, now: Instant) {
        let mut timings = self.0.lock();
        let took = timings.waiting_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        timings.pending = timings.pending.saturating_sub(1);
        timings.waiting_since = (timings.pending > 0).then_some(now);
        if took >= SLOW {
            if timings.slow.len() == SLOW_OPERATIONS {
                timings.slow.pop_front();
            }
            timings.slow.push_back(SlowOperation { ended: now, took });
        }
    }

    /// Runs an operation, and times it.
    pub(crate) fn measure<T>(&self, operation: impl FnOnce() -> T) -> T {
        self.begin(monotonic());
        let result = operation();
        self.end(monotonic());
        result
    }

    /// How long the pending operations have waited.
    pub(crate) fn waited(&self, now: Instant) -> Duration {
        self.0.lock().waiting_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// The times of the slow operations that ended within `window`.
    fn slow_operations(&self, now: Instant, window: Duration) -> Vec<Duration> {
        let timings = self.0.lock();
        let recent = timings.slow.iter().filter(|slow| now.saturating_duration_since(slow.ended) < window);
        recent.map(|slow| slow.took).collect()
    }
}

impl CommitTimer for DiskTimer {
    fn commit_begins(&self) {
        self.begin(monotonic());
    }

    fn commit_ends(&self) {
        self.end(monotonic());
    }
}

/// The disk with the data directory of one node.
pub(crate) struct DiskHealth {
    pub(crate) dir: PathBuf,
    pub(crate) log: Arc<LogCounters>,
    pub(crate) log_device: Weak<dyn LogDevice>,
    pub(crate) state_writes: Arc<DiskTimer>,
}

impl DiskHealth {
    fn timers(&self) -> [(&'static str, &DiskTimer); 3] {
        [
            ("an fsync of the log", &self.log.syncs),
            ("a write to the log", &self.log.writes),
            ("a write to the state", &*self.state_writes),
        ]
    }

    pub(crate) fn stall(&self, now: Instant) -> Option<Warning> {
        let mut waits = self.timers().into_iter().map(|(operation, timer)| (operation, timer.waited(now)));
        let (operation, waited) = waits.find(|(_, waited)| *waited >= STALL)?;
        Some(WarningKind::DiskStalled.says(format_args!(
            "the disk with {} stalls: {operation} has not ended for {} s. Check the disk, or replace the node",
            self.dir.display(),
            waited.as_secs()
        )))
    }

    /// The warning that the disk stalls, or else that it is slow.
    pub(crate) fn warning(&self, now: Instant) -> Option<Warning> {
        self.stall(now).or_else(|| {
            let mut times = self
                .timers()
                .into_iter()
                .map(|(operation, timer)| (operation, timer.slow_operations(now, SLOW_WINDOW)));
            let (operation, times) = times.find(|(_, times)| times.len() == SLOW_OPERATIONS)?;
            Some(WarningKind::DiskSlow.says(format_args!(
                "the disk with {} is slow: {operation} takes up to {:.1} s. Check the disk, and what else uses it",
                self.dir.display(),
                times.into_iter().max().unwrap_or_default().as_secs_f64()
            )))
        })
    }

    /// Whether no operation is slow, or was lately.
    pub(crate) fn is_prompt(&self, now: Instant) -> bool {
        self.timers()
            .into_iter()
            .all(|(_, timer)| timer.waited(now) < SLOW && timer.slow_operations(now, PROMPT_AFTER).is_empty())
    }

    /// Reports the condition of the disk, which also has `state`, in the log and the metrics.
    pub(crate) async fn report(self: Arc<Self>, state: Arc<dyn CheckpointStore>) {
        let mut seen = None;
        let mut logged = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let now = monotonic();
            let warning = self.warning(now);
            let kind = warning.as_ref().map(|warning| warning.kind);
            // Only what is seen twice: after a pause of the process, an operation seems to have hung for a moment.
            if std::mem::replace(&mut seen, kind) == kind && std::mem::replace(&mut logged, kind) != kind {
                match warning {
                    Some(warning) => log_warn!("{}", warning.text),
                    None => log_info!("the disk is prompt again"),
                }
            }
            let waited = self.timers().into_iter().map(|(_, timer)| timer.waited(now)).max();
            METRICS.stalls.disk_wait.set(waited.unwrap_or_default().as_secs_f64());
            if let Some(log) = self.log_device.upgrade() {
                count_stalls("log", log.engine_health());
            }
            count_stalls("state", state.engine_health());
        }
    }
}

fn count_stalls(database: &'static str, health: EngineHealth) {
    if health.writes_stopped {
        METRICS.stalls.count_stall(database, "stopped", CHECK_INTERVAL);
    } else if health.writes_delayed {
        METRICS.stalls.count_stall(database, "delayed", CHECK_INTERVAL);
    }
    METRICS.stalls.set_background_errors(database, health.background_errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogStore;

    #[test]
    fn a_disk_is_named_while_it_stalls_or_is_slow_again_and_again() {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::open(dir.path()).unwrap();
        let state_writes = Arc::default();
        let disk = DiskHealth { dir: "/data".into(), log: log.counters(), log_device: log.device(), state_writes };
        let begun = monotonic();
        let at = |millis| begun + Duration::from_millis(millis);
        let kind = |millis| disk.warning(at(millis)).map(|warning| warning.kind);
        let syncs = &disk.log.syncs;
        // Writers that share fsyncs: one is always pending, but the disk makes progress.
        (0..4).for_each(|_| syncs.begin(at(0)));
        assert!(disk.is_prompt(at(900)) && !disk.is_prompt(at(1000)));
        syncs.end(at(1500));
        syncs.end(at(3000));
        assert_eq!(kind(4000), None);
        syncs.end(at(4500));
        syncs.end(at(4500));
        assert!(disk.warning(at(4500)).unwrap().text.contains("/data is slow: an fsync of the log takes up to 1.5 s"));
        assert_eq!(kind(22_000), None);
        assert!(!disk.is_prompt(at(19_000)) && disk.is_prompt(at(20_000)));

        disk.state_writes.begin(at(30_000));
        assert_eq!((kind(32_000), kind(33_000)), (None, Some(WarningKind::DiskStalled)));
        disk.state_writes.end(at(40_000));
        assert_eq!(kind(40_000), None);
    }
}
