//! Records the history of a simulation run: the clients' requests and answers, and the nodes' wall clocks. The
//! invariants are checked against this history and the Raft log alone.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_core::model::ErrorCode;

use crate::invariants::clock_jumps::JUMP_MS;
use crate::model::Change;
use crate::workload::Query;

/// The time of an event: its place in the order of this process, and the clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    pub number: u64,
    pub ms: u64,
}

/// The node and the times of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    pub node: usize,
    pub begun: Moment,
    pub ended: Moment,
    /// The highest index that any node had applied at its end.
    pub highest: u64,
    /// The highest index that any node took for stable at its end.
    pub stable: u64,
    /// Whether the node had a read lease at any time in between.
    pub had_lease: bool,
}

/// The consistency that a check requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Full,
    AtLeast(u64),
    Exact(u64),
    Within(u64),
    Lag(u64),
    Latency,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Allowed,
    Denied,
    Conditional,
}

/// The acknowledgement of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledged {
    pub index: u64,
    /// Whether the answer says that it is a repetition.
    pub replayed: bool,
    /// How many tuples a deletion by filter removed.
    pub count: Option<u64>,
}

#[derive(Debug, Clone)]
pub enum OperationResult {
    /// One attempt at a change. All attempts at it have the same number.
    Change {
        op: u64,
        key: Option<String>,
        outcome: Result<Acknowledged, ErrorCode>,
    },
    Check {
        mode: Mode,
        query: Query,
        found: Result<(u64, Verdict), ErrorCode>,
    },
}

/// One request and its answer, if one came.
#[derive(Debug, Clone)]
pub struct Op {
    pub seen: Seen,
    pub answered: bool,
    pub did: OperationResult,
}

impl Op {
    /// The index that was read, or that this very request wrote.
    pub fn index(&self) -> Option<u64> {
        match &self.did {
            OperationResult::Change { outcome: Ok(acknowledged), .. } if !acknowledged.replayed => {
                Some(acknowledged.index)
            }
            OperationResult::Check { found: Ok((index, _)), .. } => Some(*index),
            OperationResult::Change { .. } | OperationResult::Check { .. } => None,
        }
    }
}

/// What a watcher received.
#[derive(Debug, Clone, Default)]
pub struct Watched {
    /// The only relation that it watches; `None` for all.
    pub only: Option<&'static str>,
    /// The tuples of the snapshot that it began with, if it began with one.
    pub snapshot: Option<Vec<String>>,
    pub snapshot_seen: Option<Seen>,
    /// The index after which the changes begin.
    pub start: u64,
    pub told: Vec<(u64, Vec<Change>)>,
    /// The index up to which it received everything.
    pub through: u64,
    pub streams: u64,
}

/// The wall clocks of the nodes at the beginning of a run, in milliseconds.
pub const EPOCH: u64 = 1_000_000_000;

/// The offsets of each node's wall clock, each with the time when it began.
#[derive(Debug, Clone, Default)]
pub struct WallClocks {
    moves: BTreeMap<usize, Vec<(u64, i64)>>,
    doubts: Vec<Doubt>,
    /// The periods in which a node's clock was years ahead, together with the others.
    jumps: Vec<(usize, Range<u64>)>,
}

/// A period in which a node may doubt its wall clock, and go on from an earlier setting by its monotonic one.
#[derive(Debug, Clone)]
struct Doubt {
    node: usize,
    /// The rate of its monotonic clock, in thousandths.
    rate: u64,
    period: Range<u64>,
}

/// A clock that was never further off than this has made no step that a node distrusts.
const FAR_OFF_MS: u64 = 10_000;
/// The two clocks of a node advance in different steps of the simulation.
const STEP_ERROR_MS: u64 = 50;

impl WallClocks {
    pub fn moved(&mut self, node: usize, rate: u64, now: u64, off: i64) {
        self.moves.entry(node).or_default().push((now, off));
        if off.unsigned_abs() > FAR_OFF_MS {
            self.doubted(node, rate, now..u64::MAX);
        }
    }

    pub fn doubted(&mut self, node: usize, rate: u64, period: Range<u64>) {
        self.doubts.push(Doubt { node, rate, period });
    }

    pub fn jumped(&mut self, node: usize, now: u64) {
        self.jumps.push((node, now..u64::MAX));
    }

    pub fn returned(&mut self, node: usize, now: u64) {
        for (_, period) in self.jumps.iter_mut().filter(|(jumped, _)| *jumped == node) {
            period.end = period.end.min(now);
        }
    }

    /// The earliest and the latest time by which a node can have ended grants in this period. That is the later of its
    /// wall clock and the time that it trusts, so no doubt makes it earlier than the wall clock.
    pub fn range_of_grants(&self, node: usize, from: u64, to: u64) -> (u64, u64) {
        let jumps = || self.jumps.iter().filter(|(jumped, _)| *jumped == node).map(|(_, period)| period);
        let always = jumps().any(|period| period.start < from && to < period.end);
        let ever = jumps().any(|period| period.start <= to && from <= period.end);
        let earliest = self.range_of_wall_clock(node, from, to).0 + u64::from(always) * JUMP_MS;
        (earliest, self.range(node, from, to).1 + u64::from(ever) * JUMP_MS)
    }

    pub fn were_far_off(&self) -> bool {
        self.moves.values().flatten().any(|(_, off)| off.unsigned_abs() > FAR_OFF_MS)
    }

    /// The earliest and the latest time that a node can have trusted in this period.
    pub fn range(&self, node: usize, from: u64, to: u64) -> (u64, u64) {
        let moves = self.moves.get(&node).map_or(&[][..], Vec::as_slice);
        let overlaps = |period: &Range<u64>| period.start <= to && from <= period.end.saturating_add(STEP_ERROR_MS);
        if let Some(doubt) = self.doubts.iter().find(|doubt| doubt.node == node && overlaps(&doubt.period)) {
            let offs = || moves.iter().filter(|(at, _)| *at <= to).map(|(_, off)| *off);
            let slow = to * 1000_u64.saturating_sub(doubt.rate) / 1000 + STEP_ERROR_MS;
            let fast = to * doubt.rate.saturating_sub(1000) / 1000 + STEP_ERROR_MS;
            let earliest = (EPOCH + from - slow).saturating_add_signed(offs().fold(0, i64::min));
            // A node that starts far off may adopt the distrust of another that is, about a jump of any size.
            let may_adopt = self.doubts.iter().any(|other| other.node != node && other.period.end == u64::MAX);
            let latest = (EPOCH + to + fast).saturating_add_signed(offs().fold(0, i64::max));
            return (if may_adopt { 0 } else { earliest }, latest);
        }
        self.range_of_wall_clock(node, from, to)
    }

    /// The same for its wall clock, without the jumps of all.
    fn range_of_wall_clock(&self, node: usize, from: u64, to: u64) -> (u64, u64) {
        let moves = self.moves.get(&node).map_or(&[][..], Vec::as_slice);
        let before = moves.iter().rev().find(|(at, _)| *at < from).map_or(0, |(_, off)| *off);
        let meanwhile = moves.iter().filter(|(at, _)| (from..=to).contains(at)).map(|(_, off)| *off);
        let offs: Vec<i64> = meanwhile.chain([before]).collect();
        let least = offs.iter().min().copied();
        let most = offs.iter().max().copied();
        let at = |ms: u64, off: Option<i64>| (EPOCH + ms).saturating_add_signed(off.expect("there is one"));
        (at(from, least), at(to, most))
    }
}
