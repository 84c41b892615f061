//! Decides which history may be released. Reads no clock: callers pass the time.
//!
//! A node regularly records how far it has applied. A state that it had applied before the retention time has been
//! followed by newer states ever since: no zookie below it was issued within that time. No wall clock is used, and no
//! other node's clock. The records survive a restart: see `history_samples`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_core::model::Revision;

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
    pub(super) releasable: Revision,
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
