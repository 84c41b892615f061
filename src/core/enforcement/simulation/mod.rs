//! Simulates the revocation barrier: the lease protocol by which a write waits for all enforcement points (processes,
//! such as edges, that answer checks from their own copy of the data). Runs the product's code with slow messages,
//! machines that pause or are cut off, processes that restart, and deposed leaders that do not know it. Some points are
//! downstream of another. Clocks differ by almost as much as they may.
//!
//! The invariant: after a write was answered as enforced, no point gives an answer that lacks anything written until
//! then. It holds with all rules, and breaks without any single one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use nodes::{Node, State};
use points::{Parts, Process, above};

use crate::enforcement::PointRegistration;
use crate::mutant::Mutant;

mod nodes;
mod points;

/// Times are in microseconds.
const MS: u64 = 1_000;
const END: u64 = 20_000 * MS;
const LEASE: Duration = Duration::from_secs(3);
const POINTS: usize = 5;
const NODES: usize = 3;

#[derive(Debug, Default)]
struct Counts {
    stale: usize,
    enforced: usize,
    fenced: usize,
}

struct World {
    dice: Dice,
    now: u64,
    /// The last number that was given to anything.
    last: u64,
    queue: BTreeMap<(u64, u64), Event>,
    processes: Vec<Process>,
    nodes: Vec<Node>,
    log: State,
    parts: Parts,
    term: u64,
    leader: usize,
    /// Writes that wait, by index.
    awaited: BTreeSet<u64>,
    /// The last write that was answered as enforced.
    enforced: u64,
    counts: Counts,
}

/// Plays until a point gives a stale answer, or the time is over.
fn run(seed: u64) -> Counts {
    let mut dice = Dice::new(seed);
    let processes = (0..POINTS).map(|_| Process::new(&mut dice)).collect();
    let nodes = (0..NODES).map(|_| Node::new(&mut dice)).collect();
    let mut world = World {
        dice,
        now: 0,
        last: 0,
        queue: BTreeMap::new(),
        processes,
        nodes,
        log: State::default(),
        parts: Parts::default(),
        term: 0,
        leader: 0,
        awaited: BTreeSet::new(),
        enforced: 0,
        counts: Counts::default(),
    };
    world.elect();
    for point in 0..POINTS {
        world.start(point);
        if world.dice.one_in(3) {
            let at = world.dice.below(END);
            world.after(at, Event::Restart(point));
        }
    }
    world.after(300 * MS, Event::Write);
    world.after(0, Event::Look);
    while let Some(((at, _), event)) = world.queue.pop_first().filter(|((at, _), _)| *at < END) {
        world.now = at;
        world.happen(event);
        if world.counts.stale > 0 {
            break;
        }
    }
    world.counts
}

impl World {
    fn number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    fn after(&mut self, time: u64, event: Event) {
        let number = self.number();
        self.queue.insert((self.now + time, number), event);
    }

    /// Sends something over a network that is slow at times.
    fn send(&mut self, event: Event) {
        let way = self.way();
        self.after(way, event);
    }

    fn way(&mut self) -> u64 {
        let longest = if self.dice.one_in(10) { 1_000 * MS } else { 40 * MS };
        MS + self.dice.below(longest)
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::ToPoint(who, what) => self.at_point(who, what),
            Event::ToNode(node, who, what) => self.at_node(node, who, what),
            Event::Fence(point, term) => self.fence(point, term),
            Event::Restart(point) => self.start(point),
            Event::Write => {
                let index = self.append();
                self.changes_some_part(index);
                self.awaited.insert(index);
                let next = 100 * MS + self.dice.below(900 * MS);
                self.after(next, Event::Write);
            }
            Event::Elect => self.elect(),
            Event::Look => {
                self.read_for_points();
                (0..NODES).for_each(|node| self.look(node));
                self.after(20 * MS, Event::Look);
            }
        }
    }

    /// Appends an entry, which is sent to all points that follow a node.
    fn append(&mut self) -> u64 {
        self.log.index += 1;
        for point in (0..POINTS).filter(|point| above(*point).is_none()) {
            let who = ProcessId { point, instance: self.processes[point].instance };
            self.send(Event::ToPoint(who, ToPoint::Progress(self.log.index)));
        }
        self.log.index
    }
}

/// Some seconds, at times many.
fn long(dice: &mut Dice) -> u64 {
    dice.below(12_000) * dice.below(MS)
}

/// The end of the span that contains `at`.
fn within(spans: &[Range<u64>], at: u64) -> Option<u64> {
    spans.iter().find(|span| span.contains(&at)).map(|span| span.end)
}

/// A clock that goes too fast or too slow, in thousandths. Two of them differ by less than three percent.
fn rate(dice: &mut Dice) -> u64 {
    if dice.one_in(2) { 986 } else { 1_014 }
}

fn clock(time: u64, rate: u64) -> Duration {
    Duration::from_micros(time * rate / 1_000)
}

/// Seeds that are played; `QUORATE_BARRIER_SEEDS` has others.
const SEEDS: usize = 40;

#[test]
fn no_point_answers_from_before_an_enforced_write() {
    let mut enforced = 0;
    let mut fenced = 0;
    let seeds = std::env::var("QUORATE_BARRIER_SEEDS").map_or(SEEDS, |count| count.parse().expect("a number"));
    for seed in 0..seeds as u64 {
        let counts = run(seed);
        assert_eq!(counts.stale, 0, "seed {seed}");
        enforced += counts.enforced;
        fenced += counts.fenced;
    }
    assert!(enforced > 10 * seeds && fenced > seeds / 4, "{enforced} writes enforced, {fenced} points given up");
}

#[test]
fn dropping_a_barrier_rule_causes_a_stale_answer() {
    let is_missed = |rule: &Mutant| rule.during(|| (0..400).any(|seed| run(seed).stale > 0));
    // Here no relay moves, no directory is copied, and only awaited writes count. `model_check` has all rules.
    let elsewhere = [Mutant::RelayForgetsFollowers, Mutant::SuccessorFromACopy, Mutant::EdgeWithoutCeiling];
    let rules = Mutant::BARRIER.iter().copied().filter(|rule| !elsewhere.contains(rule));
    let others: Vec<Mutant> = rules.filter(|rule| !is_missed(rule)).collect();
    assert_eq!(others, [], "nothing shows that these are needed");
}

// Random numbers, the same for the same seed.

/// SplitMix64.
pub(super) struct Dice(u64);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A number below `bound`.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// An index into `count` items.
    pub(super) fn index(&mut self, count: usize) -> usize {
        self.below(count as u64) as usize
    }
}

// What points and nodes say to each other, and what else happens.

/// A process of a point. The next one after a restart is another.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProcessId {
    pub(super) point: usize,
    pub(super) instance: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    ToPoint(ProcessId, ToPoint),
    ToNode(usize, ProcessId, ToNode),
    /// The leader of this term found the point silent: the entry that fences it enters the log.
    Fence(PointRegistration, u64),
    Restart(usize),
    Write,
    Elect,
    /// Nodes that believe that they lead look for missing points.
    Look,
}

/// What a process of a point does or hears.
#[derive(Debug, Clone, Copy)]
pub(super) enum ToPoint {
    Renew,
    /// The number of the renewal, and how long the lease lasts.
    Granted(u64, Duration),
    /// The entry that registered the point.
    Registered(u64),
    Fenced,
    /// It has everything up to this index.
    Progress(u64),
    Check,
    /// The check with this number has its answer.
    Answer(u64),
    /// A message from a downstream point.
    FromBelow(ProcessId, ToNode),
}

/// What a point says to a node.
#[derive(Debug, Clone, Copy)]
pub(super) enum ToNode {
    Register {
        /// The process before it, which has ended.
        after: Option<u64>,
    },
    Renewal {
        /// The entry that registered the point.
        at: u64,
        number: u64,
        confirmed: u64,
    },
    Confirm(u64),
    /// Sent for the point by the node that it follows.
    DecidesBy(u64),
}
