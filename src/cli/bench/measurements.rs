//! Collects the measurements of `quorate bench`: latencies, errors and wrong answers.
//! Also reads the processor time and the memory of processes from `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use quorate_cli_common::failure::Failure;
use tonic::Status;

use super::connection::OperationResult;
use super::operation::Operation;

/// The number of wrong answers that are reported in full.
const MAX_SHOWN_ERRORS: usize = 5;
/// The longest latency that can be recorded, in microseconds: ten minutes.
const LONGEST_US: u64 = 600_000_000;

/// From when until when operations count.
#[derive(Debug, Clone, Copy)]
pub(super) struct MeasurementWindow {
    pub(super) from: Instant,
    pub(super) until: Instant,
}

impl MeasurementWindow {
    fn contains(&self, at: Instant) -> bool {
        at >= self.from && at < self.until
    }

    pub(super) fn length(&self) -> Duration {
        self.until - self.from
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct OperationTimes {
    /// When it ought to have begun: in an open loop perhaps before a client was free for it.
    pub(super) begun: Instant,
    pub(super) sent: Instant,
    pub(super) ended: Instant,
}

/// The counts of a load, or of a part of it.
#[derive(Debug, Clone)]
pub(super) struct Measurements {
    /// Microseconds from the beginning to the answer, of operations that ought to begin in the span and were answered.
    pub(super) latencies: Histogram<u64>,
    /// The same from when they were sent, of operations that ended in the span: the part that the servers are to blame for.
    pub(super) answers: Histogram<u64>,
    /// Microseconds from when an operation was sent to its failure.
    pub(super) failures: Histogram<u64>,
    /// Operations that were answered rightly within the span.
    pub(super) completed: u64,
    pub(super) items: u64,
    /// Operations that were sent within the span.
    pub(super) sent: u64,
    /// Failures within the span, by code. Behind its schedule, the generator sends operations that were due long before the span.
    pub(super) errors: BTreeMap<String, u64>,
    /// What the first failure of each code said.
    pub(super) messages: BTreeMap<String, String>,
    /// Wrong answers, at any time.
    pub(super) wrong: u64,
    /// The first of them.
    pub(super) wrong_ones: Vec<String>,
    /// Operations that ought to have begun in the span and never did.
    pub(super) missed: u64,
}

impl Measurements {
    pub(super) fn new() -> Self {
        let empty = || Histogram::new_with_bounds(1, LONGEST_US, 3).expect("the bounds are constants");
        Self {
            latencies: empty(),
            answers: empty(),
            failures: empty(),
            completed: 0,
            items: 0,
            sent: 0,
            errors: BTreeMap::new(),
            messages: BTreeMap::new(),
            wrong: 0,
            wrong_ones: Vec::new(),
            missed: 0,
        }
    }

    /// One operation has come to its end.
    pub(super) fn add(
        &mut self,
        span: MeasurementWindow,
        OperationTimes { begun, sent, ended }: OperationTimes,
        operation: &Operation,
        outcome: &Result<OperationResult, Status>,
    ) {
        let since_sent = micros(ended.saturating_duration_since(sent));
        self.sent += u64::from(span.contains(sent));
        match outcome {
            Ok(OperationResult::Right(_)) => {
                if span.contains(begun) {
                    self.latencies.saturating_record(micros(ended.saturating_duration_since(begun)));
                }
                if span.contains(ended) {
                    self.answers.saturating_record(since_sent);
                    self.completed += 1;
                    self.items += operation.items;
                }
            }
            Ok(OperationResult::Wrong(why)) => {
                self.wrong += 1;
                if self.wrong_ones.len() < MAX_SHOWN_ERRORS {
                    self.wrong_ones.push(format!("{why} (request {})", readable(&operation.body)));
                }
            }
            Err(status) if span.contains(ended) => {
                self.failures.saturating_record(since_sent);
                let code = format!("{:?}", status.code());
                *self.errors.entry(code.clone()).or_default() += 1;
                self.messages.entry(code).or_insert_with(|| status.message().to_owned());
            }
            Err(_) => {}
        }
    }

    /// An operation that never began has waited at least until the end of the span.
    pub(super) fn miss(&mut self, span: MeasurementWindow, begun: Instant) {
        if span.contains(begun) {
            self.missed += 1;
            self.latencies.saturating_record(micros(span.until - begun));
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (mine, other) in [
            (&mut self.latencies, &other.latencies),
            (&mut self.answers, &other.answers),
            (&mut self.failures, &other.failures),
        ] {
            mine.add(other).expect("histograms with the same bounds");
        }
        self.completed += other.completed;
        self.items += other.items;
        self.sent += other.sent;
        for (code, count) in other.errors {
            *self.errors.entry(code).or_default() += count;
        }
        for (code, message) in other.messages {
            self.messages.entry(code).or_insert(message);
        }
        self.wrong += other.wrong;
        self.wrong_ones.extend(other.wrong_ones);
        self.wrong_ones.truncate(MAX_SHOWN_ERRORS);
        self.missed += other.missed;
    }

    /// The latency that this part of the operations stayed below.
    pub(super) fn quantile(&self, part: f64) -> Duration {
        Duration::from_micros(self.latencies.value_at_quantile(part))
    }

    pub(super) fn longest(&self) -> Duration {
        Duration::from_micros(self.latencies.max())
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(LONGEST_US).max(1)
}

/// The names in a request: what of its bytes can be read.
fn readable(body: &[u8]) -> String {
    let words = body.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'-').filter(|word| word.len() > 1);
    words.take(12).map(String::from_utf8_lossy).collect::<Vec<_>>().join(" ")
}

// What a process on this machine has used, from `/proc`: processor time of all its threads, and resident memory.

/// The unit of times in `/proc`, whatever the kernel's own tick is.
const TICK: Duration = Duration::from_millis(10);

/// What some processes have used until now, together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ProcessUsage {
    /// Processor time, threads that ended included.
    pub(super) processor: Duration,
    /// Resident memory now, in bytes.
    pub(super) resident_bytes: u64,
}

impl ProcessUsage {
    /// Of the processes with these ids.
    pub(super) fn from_pids(pids: &[u32]) -> Result<Self, Failure> {
        pids.iter().try_fold(Self::default(), |sum, pid| {
            let one = Self::from_pid(&pid.to_string())?;
            Ok(Self {
                processor: sum.processor + one.processor,
                resident_bytes: sum.resident_bytes + one.resident_bytes,
            })
        })
    }

    pub(super) fn own() -> Result<Self, Failure> {
        Self::from_pid("self")
    }

    fn from_pid(pid: &str) -> Result<Self, Failure> {
        let read = |name: &str| {
            let path = format!("/proc/{pid}/{name}");
            fs::read_to_string(&path).map_err(|error| Failure::new(format!("cannot read {path}: {error}")))
        };
        let usage = parse(&read("stat")?, &read("status")?);
        usage.ok_or_else(|| Failure::new(format!("/proc/{pid} is not as expected")))
    }
}

fn parse(stat: &str, status: &str) -> Option<ProcessUsage> {
    // The name of the program, in parentheses, may hold anything.
    let (_, fields) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let ticks = fields.get(11)?.parse::<u32>().ok()?.checked_add(fields.get(12)?.parse().ok()?)?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kilobytes: u64 = resident.split_whitespace().next()?.parse().ok()?;
    Some(ProcessUsage { processor: TICK * ticks, resident_bytes: kilobytes * 1024 })
}

#[cfg(test)]
mod tests {
    use quorate_wire::authzed::v1::Consistency;

    use super::*;
    use crate::dataset::Query;
    use crate::operation::{Call, Expected};

    #[test]
    fn only_wrong_answers_count_outside_the_measurement_window() {
        let from = Instant::now();
        let span = MeasurementWindow { from, until: from + Duration::from_secs(10) };
        let at = |second: u64| from + Duration::from_secs(second) - Duration::from_secs(5);
        // Sent a second after it ought to have begun.
        let times = |begun: u64, ended: u64| OperationTimes { begun: at(begun), sent: at(begun + 1), ended: at(ended) };
        let query = Query::new("d".to_owned(), "view", "somebody", true);
        let request = query.to_check(Consistency::default());
        let operation = Operation::new(Call::Check, &request, Expected::Decision(true), 3);
        let right = Ok(OperationResult::Right(None));
        let mut measurements = Measurements::new();
        measurements.add(span, times(6, 8), &operation, &right);
        measurements.add(span, times(4, 8), &operation, &right);
        measurements.add(span, times(14, 17), &operation, &right);
        assert_eq!((measurements.latencies.len(), measurements.completed, measurements.items), (2, 2, 6));
        assert_eq!((measurements.latencies.max() / 1_000_000, measurements.answers.max() / 1_000_000), (3, 3));
        measurements.add(span, times(1, 2), &operation, &Ok(OperationResult::Wrong("no".to_owned())));
        assert!(measurements.wrong == 1 && measurements.wrong_ones[0].contains("somebody"), "{measurements:?}");
        measurements.add(span, times(1, 2), &operation, &Err(Status::unavailable("early")));
        let behind_schedule = OperationTimes { begun: at(1), ..times(7, 9) };
        measurements.add(span, behind_schedule, &operation, &Err(Status::unavailable("late")));
        assert_eq!((measurements.errors["Unavailable"], measurements.messages["Unavailable"].as_str()), (1, "late"));
        assert_eq!((measurements.failures.len(), measurements.failures.max() / 1_000_000), (1, 1));
        measurements.miss(span, at(7));
        measurements.miss(span, at(1));
        assert_eq!((measurements.missed, measurements.longest().as_secs()), (1, 8));
        let mut both = Measurements::new();
        both.merge(measurements.clone());
        both.merge(measurements);
        assert_eq!((both.completed, both.wrong, both.errors["Unavailable"], both.missed), (4, 2, 2, 2));
        assert_eq!(both.sent, 6);
    }

    #[test]
    fn process_usage_is_parsed_despite_parentheses_in_the_program_name() {
        let stat = "42 (a) b) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0 9 0 1000 1 1";
        let usage = parse(stat, "Name:\tx\nVmRSS:\t    2048 kB\n").unwrap();
        assert_eq!(usage, ProcessUsage { processor: Duration::from_secs(2), resident_bytes: 2 << 20 });
        assert!(parse("42 (x) S", "").is_none());
        assert!(ProcessUsage::own().unwrap().resident_bytes > 0);
    }
}
