//! Decides which history may be released. Reads no clock: callers pass the time.
//!
//! A node regularly records how far it has applied. A state that it had applied before the retention time has been
//! followed by newer states ever since: no zookie below it was issued within that time. No wall clock is used, and no
//! other node's clock. The records survive a restart: see `history_samples`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::Revision;

/// The number of samples in the retention time. History is released late by up to one interval between samples.
const SAMPLES_PER_RETENTION: u32 = 10;
/// Bounds of the time between two samples.
const SAMPLE_INTERVAL_BOUNDS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(600));

/// How much history is kept. A state stays if `retain` or `retain_entries` requires it, up to `max_age`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryOptions {
    /// How long a state stays readable after it was the newest.
    pub retain: Duration,
    /// The number of newest states that stay readable.
    pub retain_entries: u64,
    /// When `retain_entries` no longer keeps a state that was the newest; `None` for never. At least `retain`.
    pub max_age: Option<Duration>,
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

    /// The age from which on all samples are alike.
    fn last_relevant_age(&self) -> Duration {
        self.max_age.unwrap_or(self.retain)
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
    /// The samples, oldest first, each with the time at which it had its age. At most the first is older than the last
    /// relevant age. The interval between samples bounds the number of those within the retention time, and older ones are thinned.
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
        self.thin(now);
        let by_number = Revision::new(applied.index().saturating_sub(self.options.retain_entries));
        self.applied_ago(now, self.options.retain).min(by_number).max(self.overdue(now))
    }

    /// The state below which history is older than the maximum age.
    pub(crate) fn overdue(&self, now: Instant) -> Revision {
        self.options.max_age.map_or(Revision::ZERO, |max_age| self.applied_ago(now, max_age))
    }

    /// The newest state that the node is known to have applied `age` before `now`.
    fn applied_ago(&self, now: Instant, age: Duration) -> Revision {
        let older = self.notes.partition_point(|note| age_at(now, note) >= age);
        older.checked_sub(1).map_or(Revision::ZERO, |last| self.notes[last].1.applied)
    }

    /// Drops needless samples. Beyond the retention time, a sample is needless if its neighbours are at most that time apart, so
    /// history ends up to one retention time after the maximum age.
    fn thin(&mut self, now: Instant) {
        let (retain, last_relevant_age) = (self.options.retain, self.options.last_relevant_age());
        while self.notes.get(1).is_some_and(|note| age_at(now, note) >= last_relevant_age) {
            self.notes.pop_front();
        }
        let mut middle = 1;
        while let Some(newer) = self.notes.get(middle + 1).map(|note| age_at(now, note)).filter(|age| *age >= retain) {
            if age_at(now, &self.notes[middle - 1]).saturating_sub(newer) <= retain {
                self.notes.remove(middle);
            } else {
                middle += 1;
            }
        }
    }

    /// The samples with their ages at `now`. Ages stop at the last relevant one, so the samples of an idle node stop changing.
    pub(crate) fn samples(&self, now: Instant) -> Vec<Sample> {
        let last_relevant_age = self.options.last_relevant_age();
        self.notes.iter().map(|note| Sample { age: age_at(now, note).min(last_relevant_age), ..note.1 }).collect()
    }
}

/// Tells how old states are, by this node's samples.
#[derive(Debug, Clone)]
pub struct HistoryAges(pub(crate) Arc<Mutex<Retention>>);

impl HistoryAges {
    /// Whether a newer state has followed `revision` for half of the retention time, so that `revision` may expire soon.
    pub fn expires_soon(&self, now: Instant, revision: Revision) -> bool {
        let retention = self.0.lock();
        revision < retention.applied_ago(now, retention.options.retain / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notes every second; the oldest readable revision after each.
    fn oldest(retain_s: u64, retain_entries: u64, applied: &[u64]) -> Vec<u64> {
        let options = HistoryOptions {
            retain: Duration::from_secs(retain_s),
            retain_entries,
            max_age: None,
            remove_expired_after: None,
        };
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

    const DAY: Duration = Duration::from_secs(86_400);
    const DEFAULTS: HistoryOptions = HistoryOptions {
        retain: DAY,
        retain_entries: 100_000,
        max_age: Some(Duration::from_secs(20 * 86_400)),
        remove_expired_after: None,
    };

    /// Each history has one entry in each of its active intervals. The node restarts now and then.
    #[test]
    fn few_entries_are_kept_for_the_maximum_age_and_at_most_one_retention_time_longer() {
        const PER_DAY: u32 = 144;
        let histories: [fn(u32) -> bool; 3] = [|_| true, |tick| tick < 50, |tick| tick % 400 < 3];
        for is_active in histories {
            let begin = Instant::now();
            let mut retention = Retention::new(DEFAULTS, begin, Vec::new());
            let mut applied = vec![0];
            for tick in 1..45 * PER_DAY {
                let now = begin + DEFAULTS.sample_interval() * tick;
                if tick % 1000 == 0 {
                    retention = Retention::new(DEFAULTS, now, retention.samples(now));
                }
                applied.push(applied[applied.len() - 1] + u64::from(is_active(tick)));
                let days_ago = |days: u32| applied[tick.saturating_sub(days * PER_DAY) as usize];
                let oldest = retention.note(now, Revision::new(days_ago(0))).index();
                assert!((days_ago(21)..=days_ago(20)).contains(&oldest), "{oldest} at {tick}");
                assert!(retention.notes.len() <= PER_DAY as usize + 42, "{}", retention.notes.len());
            }
        }
    }

    #[test]
    fn an_upgrade_releases_no_history() {
        // Earlier versions saved no age above the retention time.
        let (begin, applied) = (Instant::now(), Revision::new(900));
        let mut retention = Retention::new(DEFAULTS, begin, vec![Sample { age: DAY, applied }]);
        assert_eq!(retention.note(begin + DAY * 18, applied), Revision::ZERO);
        assert_eq!(retention.note(begin + DAY * 19, applied), applied);
    }

    #[test]
    fn retention_keeps_a_bounded_number_of_samples() {
        let options = HistoryOptions {
            retain: Duration::from_secs(10),
            retain_entries: 0,
            max_age: None,
            remove_expired_after: None,
        };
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
