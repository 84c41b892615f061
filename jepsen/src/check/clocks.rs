//! Computes the range of wall-clock times that a node may have used for an answer, given the clock faults of a run.
//!
//! Nodes use the system clock or the time in the log, whichever is later. So a clock that was set ahead affects all
//! nodes afterwards, while a clock that was set back matters only during the fault. A jump of all clocks during which
//! no node starts also matters only during the fault, because the log's time does not follow the jump.

use super::Record;
use crate::history::{FaultKind, FaultRecord};

const NS_PER_MS: u64 = 1_000_000;
/// The greatest difference between times of one machine that are read one after the other.
const SLACK_MS: u64 = 20;
/// Time until a process notices its new clock: it looks at the file once a second.
const NOTICED_WITHIN_NS: u64 = 3_000_000_000;
/// How far the log's time can get ahead of a majority of the clocks, plus some seconds in which they were asked.
const AHEAD_OF_MAJORITY_MS: u64 = 65_000;

/// The possible times at every moment of a run.
pub(super) struct Clocks {
    begun_ms: u64,
    slack_ms: u64,
    wrong: Vec<Wrong>,
}

/// Clocks that were wrong for a while.
struct Wrong {
    from: u64,
    until: u64,
    ahead_ms: u64,
    is_behind: bool,
    /// Whether most of the voters had such a clock.
    of_majority: bool,
    /// Whether the log's time may keep the offset.
    may_stay: bool,
}

impl Clocks {
    pub(super) fn of(record: &Record) -> Self {
        let settings = &record.settings;
        let wrong = |fault: &FaultRecord| {
            let off = fault.off_by_ms();
            let voters = fault.nodes.iter().filter(|node| **node <= settings.voters).count();
            Wrong {
                from: fault.from,
                until: fault.until + NOTICED_WITHIN_NS,
                // An offset that was not reported may have any size.
                ahead_ms: off.map_or(u64::MAX / 4, |off| u64::try_from(off).unwrap_or(0)),
                is_behind: off.is_none_or(|off| off < 0),
                of_majority: 2 * voters > settings.voters,
                may_stay: fault.kind == FaultKind::Clock,
            }
        };
        let of_clocks =
            record.faults.iter().filter(|fault| matches!(fault.kind, FaultKind::Clock | FaultKind::ClockJump));
        let faults = of_clocks.filter(|fault| !fault.nodes.is_empty());
        let slack_ms = SLACK_MS + settings.clock_error_ms;
        Self { begun_ms: settings.begun_ms, slack_ms, wrong: faults.map(wrong).collect() }
    }

    /// The earliest and the latest time that a node can have used between two moments of the run.
    pub(super) fn between(&self, start: u64, end: u64) -> (u64, u64) {
        let time = |ns: u64| self.begun_ms + ns / NS_PER_MS;
        let mut earliest = time(start).saturating_sub(self.slack_ms);
        let mut latest = time(end) + self.slack_ms;
        for wrong in self.wrong.iter().filter(|wrong| wrong.from <= end) {
            let is_over = wrong.until < start;
            if wrong.is_behind && !is_over {
                earliest = 0;
            }
            if wrong.ahead_ms > 0 && (wrong.may_stay || !is_over) {
                let is_bounded = is_over && !wrong.of_majority;
                let ahead_ms = if is_bounded { wrong.ahead_ms.min(AHEAD_OF_MAJORITY_MS) } else { wrong.ahead_ms };
                latest = latest.max(time(end.min(wrong.until)) + self.slack_ms + ahead_ms);
            }
        }
        (earliest, latest)
    }

    /// Whether any clock was set back before this moment.
    pub(super) fn were_behind(&self, moment: u64) -> bool {
        self.wrong.iter().any(|wrong| wrong.is_behind && wrong.from <= moment)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::synthetic_record;

    /// In seconds.
    fn between(kind: FaultKind, nodes: &[usize], off: i64, start: u64, end: u64) -> (u64, u64) {
        let second = 1_000_000_000;
        let mut record = synthetic_record::clean(1, 1);
        (record.settings.voters, record.settings.begun_ms, record.settings.clock_error_ms) = (3, 1_000_000, 0);
        record.faults = vec![FaultRecord {
            kind,
            nodes: nodes.to_vec(),
            leader: None,
            from: 100 * second,
            until: 110 * second,
            effective: Some(true),
            recovered_after: None,
            detail: json!({ (FaultRecord::OFF_BY_MS): off * 1000 }),
        }];
        let (earliest, latest) = Clocks::of(&record).between(start * second, end * second);
        ((earliest + SLACK_MS).saturating_sub(1_000_000) / 1000, (latest - SLACK_MS - 1_000_000) / 1000)
    }

    #[test]
    fn a_clock_set_ahead_widens_later_time_ranges_and_one_set_back_does_not() {
        let none: &[usize] = &[];
        let one: &[usize] = &[1];
        let most: &[usize] = &[1, 2];
        for (nodes, off, (start, end), expected) in [
            (one, 3_600, (50, 51), (50, 51)),
            (one, 3_600, (101, 102), (101, 3_702)),
            (one, 3_600, (120, 121), (120, 178)),
            (one, 3_600, (200, 201), (200, 201)),
            (most, 3_600, (200, 201), (200, 3_713)),
            (one, -90, (101, 102), (0, 102)),
            (one, -90, (112, 113), (0, 113)),
            (one, -90, (114, 115), (114, 115)),
            (none, 3_600, (101, 102), (101, 102)),
        ] {
            assert_eq!(between(FaultKind::Clock, nodes, off, start, end), expected, "{nodes:?} {off} {start}");
        }
    }

    #[test]
    fn a_jump_of_all_clocks_does_not_widen_later_time_ranges() {
        assert_eq!(between(FaultKind::ClockJump, &[1, 2, 3], 3_600, 101, 102), (101, 3_702));
        assert_eq!(between(FaultKind::ClockJump, &[1, 2, 3], 3_600, 114, 115), (114, 115));
    }
}
