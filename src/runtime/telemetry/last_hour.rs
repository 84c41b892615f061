//! Records this node's statistics of the last hour, for the web console: latency, processor, memory and disk, one
//! sample for each minute of the clock. It is kept in memory only, so a restart leaves a gap.
//!
//! The sample of the current minute is replaced every few seconds, until the minute is over.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::metrics::{METRICS, PartLabels};
use super::process;
use crate::clock::wall_clock;

/// The number of samples that are kept.
const MINUTES: u64 = 60;
const MINUTE_MS: u64 = 60_000;
const READ_INTERVAL: Duration = Duration::from_secs(5);

/// One minute of a node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    /// The beginning of the minute, in milliseconds since 1970.
    pub minute_ms: u64,
    /// The latency of calls that check; `None` without any.
    pub checks: Option<Latency>,
    /// The latency of calls that write or delete relationships; `None` without any.
    pub writes: Option<Latency>,
    /// The latency of calls that list resources or subjects; `None` without any.
    pub lists: Option<Latency>,
    /// Calls that the node could not answer.
    pub errors: u64,
    /// Calls that were refused for their key, or at a limit.
    pub refusals: u64,
    /// The processor time of the process for each second: 1 is one busy core.
    pub cores: f64,
    /// The resident memory of the process.
    pub memory_bytes: u64,
    /// The disk with the data directory; `None` before it was measured.
    pub disk: Option<DiskSpace>,
}

/// How long the calls of one minute took. Times are rounded up, by a quarter at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Latency {
    pub calls: u64,
    /// Half of them took at most this long.
    pub median: Duration,
    /// 99 of 100 took at most this long.
    pub p99: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The bytes that this process could still write.
    pub free_bytes: u64,
    pub total_bytes: u64,
}

impl DiskSpace {
    /// The disk with the data directory, as it was last measured. Only members measure it.
    pub fn measure_data_directory() -> Option<Self> {
        let bytes = |part| u64::try_from(METRICS.disk_bytes.get(&PartLabels { part })?.get()).ok();
        Some(Self { free_bytes: bytes("free")?, total_bytes: bytes("total").filter(|total| *total > 0)? })
    }
}

// Latencies: counters of calls by their time, which only grow. A minute is the difference of two readings.

/// Four buckets for each doubling, from a microsecond to two minutes.
const BUCKETS: usize = 104;

/// The number of calls in each bucket.
type Counts = [u64; BUCKETS];

static CHECKS: [AtomicU64; BUCKETS] = [const { AtomicU64::new(0) }; BUCKETS];
static WRITES: [AtomicU64; BUCKETS] = [const { AtomicU64::new(0) }; BUCKETS];
static LISTS: [AtomicU64; BUCKETS] = [const { AtomicU64::new(0) }; BUCKETS];
static ERRORS: AtomicU64 = AtomicU64::new(0);
static REFUSALS: AtomicU64 = AtomicU64::new(0);

/// Counts a call by the name of its gRPC code, if it has failed or was refused.
pub fn count_outcome(code: &str) {
    let counter = match code {
        "INTERNAL" | "UNKNOWN" | "DATA_LOSS" | "UNAVAILABLE" | "DEADLINE_EXCEEDED" => &ERRORS,
        "RESOURCE_EXHAUSTED" | "UNAUTHENTICATED" | "PERMISSION_DENIED" => &REFUSALS,
        _ => return,
    };
    counter.fetch_add(1, Ordering::Relaxed);
}

/// The calls whose latencies a [`Sample`] has together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LatencyGroup {
    Checks,
    /// Calls that write or delete relationships.
    Writes,
    /// Calls that list resources or subjects.
    Lists,
}

/// Counts the latency of a call of any protocol.
pub fn count_latency(group: LatencyGroup, time: Duration) {
    let counters = match group {
        LatencyGroup::Checks => &CHECKS,
        LatencyGroup::Writes => &WRITES,
        LatencyGroup::Lists => &LISTS,
    };
    counters[bucket(time)].fetch_add(1, Ordering::Relaxed);
}

/// The bucket of a time: the position of the highest bit of its microseconds, and the two bits after it.
fn bucket(time: Duration) -> usize {
    let micros = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
    let shift = micros.max(4).ilog2() - 2;
    ((shift * 4 + (micros >> shift)) as usize).min(BUCKETS - 1)
}

/// The first time that is too long for a bucket.
fn end_of(bucket: usize) -> Duration {
    let shift = (bucket / 4).saturating_sub(1);
    Duration::from_micros(((bucket - shift * 4 + 1) as u64) << shift)
}

/// The latency of the calls between two readings.
fn latency(before: &Counts, now: &Counts) -> Option<Latency> {
    let counts = || now.iter().zip(before).map(|(now, before)| now - before);
    let calls: u64 = counts().sum();
    let percentile = |percent: u64| {
        let rank = (calls * percent).div_ceil(100).max(1);
        let mut seen = 0;
        let reaches = |count| {
            seen += count;
            seen >= rank
        };
        counts().position(reaches).map(end_of)
    };
    Some(Latency { calls, median: percentile(50)?, p99: percentile(99)? })
}

// The samples.

/// The counters and sizes of the process at one moment.
#[derive(Debug, Clone)]
struct Reading {
    taken: Instant,
    wall_ms: u64,
    checks: Counts,
    writes: Counts,
    lists: Counts,
    errors: u64,
    refusals: u64,
    processor_time: Duration,
    memory_bytes: u64,
    disk: Option<DiskSpace>,
}

impl Reading {
    fn now() -> Self {
        let read = |counters: &[AtomicU64; BUCKETS]| counters.each_ref().map(|count| count.load(Ordering::Relaxed));
        Self {
            taken: Instant::now(),
            wall_ms: wall_clock().0,
            checks: read(&CHECKS),
            writes: read(&WRITES),
            lists: read(&LISTS),
            errors: ERRORS.load(Ordering::Relaxed),
            refusals: REFUSALS.load(Ordering::Relaxed),
            processor_time: process::processor_time(),
            memory_bytes: u64::try_from(process::resident_bytes()).unwrap_or(0),
            disk: DiskSpace::measure_data_directory(),
        }
    }

    fn minute_ms(&self) -> u64 {
        self.wall_ms - self.wall_ms % MINUTE_MS
    }

    /// The sample for the time from `begin` until this reading.
    fn since(&self, begin: &Self) -> Sample {
        let used = self.processor_time.saturating_sub(begin.processor_time);
        Sample {
            minute_ms: self.minute_ms(),
            checks: latency(&begin.checks, &self.checks),
            writes: latency(&begin.writes, &self.writes),
            lists: latency(&begin.lists, &self.lists),
            errors: self.errors - begin.errors,
            refusals: self.refusals - begin.refusals,
            cores: used.div_duration_f64(self.taken.duration_since(begin.taken).max(Duration::from_millis(1))),
            memory_bytes: self.memory_bytes,
            disk: self.disk,
        }
    }
}

/// Turns readings into samples. Each call is counted in exactly one minute.
struct Sampler {
    /// The last reading before the current minute, or the first of all.
    begin: Reading,
    latest: Reading,
}

impl Sampler {
    fn new(first: Reading) -> Self {
        Self { begin: first.clone(), latest: first }
    }

    /// The sample of the minute of `reading`, as far as that has passed.
    fn sample(&mut self, reading: Reading) -> Sample {
        let previous = std::mem::replace(&mut self.latest, reading);
        if previous.minute_ms() != self.latest.minute_ms() {
            self.begin = previous;
        }
        self.latest.since(&self.begin)
    }
}

/// The samples of a node's last hour.
#[derive(Debug, Default)]
pub struct LastHour(Mutex<VecDeque<Sample>>);

impl LastHour {
    /// Takes samples for ever.
    pub async fn record(&self) -> Infallible {
        let mut sampler = Sampler::new(Reading::now());
        loop {
            tokio::time::sleep(READ_INTERVAL).await;
            self.add(sampler.sample(Reading::now()));
        }
    }

    /// The samples, oldest first.
    pub fn samples(&self) -> Vec<Sample> {
        self.0.lock().iter().copied().collect()
    }

    /// Replaces the sample of the same minute, and later ones if the clock was set back.
    fn add(&self, sample: Sample) {
        let hour = sample.minute_ms.saturating_sub((MINUTES - 1) * MINUTE_MS)..sample.minute_ms;
        let mut samples = self.0.lock();
        samples.retain(|kept| hour.contains(&kept.minute_ms));
        samples.push_back(sample);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_rounded_up_by_a_quarter_at_most() {
        for micros in (4..5_000).chain((12..27).flat_map(|bit| [(1 << bit) - 1, 1 << bit, 3 << (bit - 1)])) {
            let time = Duration::from_micros(micros);
            let end = end_of(bucket(time));
            assert!(time < end && end <= time * 5 / 4, "{time:?} is counted as {end:?}");
        }
        assert_eq!((bucket(Duration::ZERO), bucket(Duration::MAX)), (0, BUCKETS - 1));
    }

    #[test]
    fn percentiles_are_those_of_the_calls_between_two_readings() {
        let fast = Duration::from_micros(300);
        let slow = Duration::from_millis(40);
        let earlier = Duration::from_secs(9);
        let mut before = [0; BUCKETS];
        before[bucket(earlier)] = 1_000;
        assert_eq!(latency(&before, &before), None);
        for (slow_calls, p99) in [(1, fast), (2, slow)] {
            let mut now = before;
            now[bucket(fast)] += 100 - slow_calls;
            now[bucket(slow)] += slow_calls;
            let expected = Latency { calls: 100, median: end_of(bucket(fast)), p99: end_of(bucket(p99)) };
            assert_eq!(latency(&before, &now), Some(expected));
        }
    }

    /// The reading after so many seconds of a process that keeps half a core busy with one check a second.
    fn reading(start: Instant, seconds: u64) -> Reading {
        let passed = Duration::from_secs(seconds);
        let mut checks = [0; BUCKETS];
        checks[20] = seconds;
        Reading {
            taken: start + passed,
            wall_ms: seconds * 1_000,
            checks,
            writes: [0; BUCKETS],
            lists: [0; BUCKETS],
            errors: seconds,
            refusals: 0,
            processor_time: passed / 2,
            memory_bytes: seconds,
            disk: None,
        }
    }

    #[test]
    fn an_hour_is_kept_with_one_sample_a_minute() {
        let start = Instant::now();
        let hour = LastHour::default();
        let mut sampler = Sampler::new(reading(start, 0));
        for seconds in (5..=90 * 60 + 20).step_by(5) {
            hour.add(sampler.sample(reading(start, seconds)));
        }
        let samples = hour.samples();
        let minutes: Vec<u64> = samples.iter().map(|sample| sample.minute_ms / MINUTE_MS).collect();
        assert_eq!(minutes, (31..=90).collect::<Vec<u64>>());
        let calls: Vec<u64> = samples.iter().filter_map(|sample| Some(sample.checks?.calls)).collect();
        assert_eq!((&calls[..59], calls[59]), (&[60; 59][..], 25), "the last minute is not over");
        assert_eq!(Vec::from_iter(samples.iter().map(|sample| sample.errors)), calls);
        assert!(samples.iter().all(|sample| (sample.cores - 0.5).abs() < 1e-9 && sample.writes.is_none()));

        hour.add(Sample { minute_ms: 32 * MINUTE_MS, ..samples[0] });
        assert_eq!(hour.samples().len(), 2, "a clock that was set back leaves nothing in the future");
    }
}
