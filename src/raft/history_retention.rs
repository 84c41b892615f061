//! Limits how long old revisions stay readable: the leader decides which revisions all nodes give up, and each node
//! garbage-collects their data.
//!
//! The leader decides by its own monotonic clock and proposes a watermark; applying that entry makes the watermark the
//! oldest readable revision, so a node's answer to an old zookie depends only on what it has applied. Each node removes
//! the data on its own.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::{NodeId, Revision, SuspensionHistory};
use quorate_io::gauge_value;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::METRICS;
use quorate_runtime::{log_debug, log_error, log_info};
use quorate_state_machine::CommandBody;
use quorate_storage::store::{Collector, StateStore, StoreError, intents};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::attempt::Attempt;
use crate::leader::LeaderWatch;
use crate::propose::Proposer;
use crate::{AppliedMark, blocking};

// The task that releases old history: every node records its progress, and the leader proposes.

/// Time limit for one proposal before the next: a leader without a majority must not accumulate them.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct WatermarkTask {
    pub(crate) options: HistoryOptions,
    pub(crate) node_id: NodeId,
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) applied: watch::Receiver<AppliedMark>,
    pub(crate) suspensions: watch::Receiver<Arc<SuspensionHistory>>,
    pub(crate) retention: Arc<Mutex<Retention>>,
    pub(crate) leader: LeaderWatch,
    pub(crate) proposer: Arc<Proposer>,
}

impl WatermarkTask {
    /// Runs as long as it is polled.
    pub(crate) async fn run(mut self) {
        let mut ticks = tokio::time::interval(self.options.sample_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut awaits_leadership = false;
        loop {
            // A node that restarts often may never lead at the time of a sample.
            tokio::select! {
                biased;
                _ = ticks.tick() => {}
                true = self.leader.changed(), if awaits_leadership => {}
            }
            let applied = self.applied.borrow().revision;
            let oldest = self.retention.lock().note(monotonic(), applied);
            let is_due = self.is_release_due(oldest).unwrap_or_else(|error| {
                log_error!(%error, "cannot check whether old history can be removed");
                false
            });
            if is_due {
                self.retention.lock().releasable = oldest;
            }
            let leads = self.leader.current().is_some_and(|(leader, _)| leader == self.node_id);
            awaits_leadership = is_due && !leads;
            if is_due && leads {
                self.propose(oldest).await;
            }
        }
    }

    /// Whether enough history can be released: an idle cluster must not fill its log with watermarks.
    fn is_release_due(&self, oldest: Revision) -> Result<bool, StoreError> {
        let current = self.store.oldest();
        if oldest.index().saturating_sub(current.index()) < self.options.min_release() {
            return Ok(false);
        }
        // Suspensions are in no changelog. Only a watermark removes one that has ended.
        if self.suspensions.borrow().count_ended() > 0 {
            return Ok(true);
        }
        blocking::run(|| {
            Ok(self.store.changed_within(current, oldest)? || intents::any_within(&*self.store, current, oldest)?)
        })
    }

    async fn propose(&self, oldest: Revision) {
        let body = CommandBody::AdvanceWatermark { oldest };
        // If the watermark was not proposed, or its outcome is unknown, the next attempt replaces it.
        match tokio::time::timeout(PROPOSAL_TIMEOUT, self.proposer.propose_here(rand::random(), body)).await {
            Ok(Attempt::Applied(_) | Attempt::Unstable(_)) => {
                log_info!(%oldest, "history below this revision is no longer readable")
            }
            Ok(Attempt::Abandoned(error)) => log_info!(%error, %oldest, "old history was not removed"),
            Ok(Attempt::Rejected(_)) => log_debug!(%oldest, "old history was not removed: the leader changed"),
            Err(_) => log_info!(%oldest, "old history was not removed: no majority confirmed it in time"),
        }
    }
}

// The task that removes history that is no longer readable, in steps, so that requests are not slowed down.

/// The pause after a step, as a multiple of the step's duration: collection uses about a fifth of one core.
const PAUSE_FACTOR: u32 = 4;
/// The longest pause. A step takes long on a busy machine, and history would pile up during a pause in proportion.
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// The longest interval between checks, even if history is released rarely: each snapshot leaves small files, and each
/// check merges them.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Checks regularly whether there is something to remove. Runs as long as it is polled.
pub(crate) async fn collect(collector: Arc<Mutex<Collector>>, retention: Arc<Mutex<Retention>>, look_every: Duration) {
    let mut ticks = tokio::time::interval(look_every.min(MAX_CHECK_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        loop {
            let began = Instant::now();
            let collector = Arc::clone(&collector);
            let releasable = retention.lock().releasable;
            let step = move || {
                let mut collector = collector.lock();
                let more = collector.step();
                METRICS.history_backlog.set(gauge_value(collector.backlog(releasable)));
                more
            };
            let more = match tokio::task::spawn_blocking(step).await {
                Ok(more) => more,
                Err(error) => {
                    log_error!(%error, "this node does not remove old history any more until it is restarted");
                    return;
                }
            };
            match more {
                Ok(true) => tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE)).await,
                Ok(false) => break,
                Err(error) => {
                    log_error!(%error, "old history could not be removed; it is tried again later");
                    break;
                }
            }
        }
    }
}

// Decides which history may be released. Reads no clock: callers pass the time.
//
// A node regularly records how far it has applied. A state that it had applied before the retention time has been
// followed by newer states ever since: no zookie below it was issued within that time. No wall clock is used, and no
// other node's clock. The records survive a restart: see `history_samples`.

/// The number of samples in the retention time. History is released late by up to one interval between samples.
const SAMPLES_PER_RETENTION: u32 = 10;
/// Bounds of the time between two samples.
const SAMPLE_INTERVAL_BOUNDS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(600));

/// How much history is kept. A state stays if either of the first two options requires it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryOptions {
    /// How long a state stays readable after it was the newest.
    pub retain: Duration,
    /// The number of newest states that stay readable.
    pub retain_entries: u64,
    /// How long after its expiration a relationship is removed; `None` for never. The removal is a normal change, whose
    /// history is kept.
    pub remove_expired_after: Option<Duration>,
}

impl HistoryOptions {
    /// The minimum number of states that are released at a time. A watermark is also a log entry, and counts among the
    /// newest states: if each released one state, an idle cluster would continue until only watermarks were left.
    pub(crate) fn min_release(&self) -> u64 {
        (self.retain_entries / u64::from(SAMPLES_PER_RETENTION)).max(1)
    }

    /// The time between two samples.
    pub(crate) fn sample_interval(&self) -> Duration {
        (self.retain / SAMPLES_PER_RETENTION).clamp(SAMPLE_INTERVAL_BOUNDS.0, SAMPLE_INTERVAL_BOUNDS.1)
    }
}

/// The node had applied a revision at least this long ago.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) age: Duration,
    pub(crate) applied: Revision,
}

/// The record of how far a node had applied at which time.
#[derive(Debug)]
pub(crate) struct Retention {
    options: HistoryOptions,
    /// The samples, oldest first, each with the time at which it had its age. At most the first is older than the retention
    /// time, so the interval between samples bounds their number.
    notes: VecDeque<(Instant, Sample)>,
    /// The last watermark that was due, whether or not a leader has proposed it.
    releasable: Revision,
}

fn age_at(now: Instant, (at, sample): &(Instant, Sample)) -> Duration {
    sample.age.saturating_add(now.saturating_duration_since(*at))
}

impl Retention {
    /// Continues at `now` from the samples of the node's last process.
    pub(crate) fn new(options: HistoryOptions, now: Instant, saved: Vec<Sample>) -> Self {
        Self { options, notes: saved.into_iter().map(|sample| (now, sample)).collect(), releasable: Revision::ZERO }
    }

    /// Records that `applied` is the newest state at `now`, and returns the oldest state that must stay readable.
    pub(crate) fn note(&mut self, now: Instant, applied: Revision) -> Revision {
        // If nothing was applied in between, the older sample is more useful. Restarts and elections must not crowd the samples.
        let spacing = self.options.sample_interval() / 2;
        if self.notes.back().is_none_or(|last| last.1.applied < applied && age_at(now, last) >= spacing) {
            self.notes.push_back((now, Sample { age: Duration::ZERO, applied }));
        }
        let retain = self.options.retain;
        let old_enough = |note: &(Instant, Sample)| age_at(now, note) >= retain;
        while self.notes.get(1).is_some_and(old_enough) {
            self.notes.pop_front();
        }
        let by_time = self.notes.front().filter(|note| old_enough(note)).map_or(Revision::ZERO, |(_, it)| it.applied);
        let by_number = Revision::new(applied.index().saturating_sub(self.options.retain_entries));
        by_time.min(by_number)
    }

    /// The samples with their ages at `now`. Ages stop at the retention time, so the samples of an idle node stop changing.
    pub(crate) fn samples(&self, now: Instant) -> Vec<Sample> {
        self.notes.iter().map(|note| Sample { age: age_at(now, note).min(self.options.retain), ..note.1 }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notes every second; the oldest readable revision after each.
    fn oldest(retain_s: u64, retain_entries: u64, applied: &[u64]) -> Vec<u64> {
        let options =
            HistoryOptions { retain: Duration::from_secs(retain_s), retain_entries, remove_expired_after: None };
        let begin = Instant::now();
        let mut retention = Retention::new(options, begin, Vec::new());
        let noted = applied.iter().zip(0..);
        noted.map(|(at, s)| retention.note(begin + Duration::from_secs(s), Revision::new(*at)).index()).collect()
    }

    #[test]
    fn history_stays_while_either_limit_requires_it() {
        for (retain_s, entries, applied, expected) in [
            // By time alone: what was newest three seconds ago is the oldest that stays.
            (3, 0, &[10, 20, 30, 40, 50, 60][..], &[0, 0, 0, 10, 20, 30][..]),
            // The number holds it back, then the time does.
            (3, 25, &[10, 20, 30, 40, 50, 60], &[0, 0, 0, 10, 20, 30]),
            (3, 45, &[10, 20, 30, 40, 50, 60], &[0, 0, 0, 0, 5, 15]),
            // A state that was the newest until a moment ago is as young as that, however long ago it was written.
            (3, 0, &[10, 10, 10, 10, 10, 99, 99, 99, 99], &[0, 0, 0, 10, 10, 10, 10, 10, 99]),
            (3, 1000, &[10, 10, 10, 10, 10, 99], &[0, 0, 0, 0, 0, 0]),
        ] {
            assert_eq!(oldest(retain_s, entries, applied), expected, "{retain_s} s, {entries} entries, {applied:?}");
        }
    }

    #[test]
    fn retention_keeps_a_bounded_number_of_samples() {
        let options = HistoryOptions { retain: Duration::from_secs(10), retain_entries: 0, remove_expired_after: None };
        assert_eq!(options.sample_interval(), Duration::from_secs(1));
        let begin = Instant::now();
        let mut retention = Retention::new(options, begin, Vec::new());
        for n in 1..1000 {
            retention.note(begin + options.sample_interval() * n, Revision::new(u64::from(n)));
            assert!(retention.notes.len() <= SAMPLES_PER_RETENTION as usize + 1, "{}", retention.notes.len());
        }
        let mut samples = Vec::new();
        for start in 1..1000 {
            let mut retention = Retention::new(options, begin, samples);
            retention.note(begin, Revision::new(start));
            samples = retention.samples(begin + Duration::from_millis(100));
            assert!(samples.len() <= 2 * SAMPLES_PER_RETENTION as usize + 1, "{} in a crash loop", samples.len());
        }
        let day = HistoryOptions { retain: Duration::from_secs(86_400), ..options };
        assert_eq!(day.sample_interval(), SAMPLE_INTERVAL_BOUNDS.1);
    }
}
