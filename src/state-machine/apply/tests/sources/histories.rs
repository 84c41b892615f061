//! Randomized test of connector ingestion: a simulated source (an external database) that repeats itself, reads
//! snapshots late and changes its schema, and a connector that crashes. After each entry the relationships must match
//! the newest sent states of all rows, computed without any code of the state machine; and at the end they must match
//! the source.
//!
//! If any single rule is missing, this test fails, as the deliberate bugs (mutants) show.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::mutant::Mutant;

use super::*;

const TOPICS: usize = 4;
const STEPS: usize = 250;
const SEEDS: u64 = 25;

/// The state of a row: its version, its number, and who may view what.
type Event = (u64, u8, Option<(u8, u8)>);

pub(super) struct Random(pub(super) u64);

impl Random {
    /// A number below `end`.
    pub(super) fn next(&mut self, end: usize) -> usize {
        // Of splitmix64: any seed will do.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % end as u64).unwrap()
    }

    pub(super) fn one_in(&mut self, many: usize) -> bool {
        self.next(many) == 0
    }
}

/// The source, and the topics that its changes go through.
#[derive(Default)]
struct Origin {
    rows: BTreeMap<u8, (u8, u8)>,
    version: u64,
    sent: Vec<Event>,
    topics: [Vec<Event>; TOPICS],
    /// Read, and not sent yet.
    snapshot: Vec<Event>,
}

impl Origin {
    fn send(&mut self, event: Event) {
        self.topics[usize::from(event.1) % TOPICS].push(event);
    }

    fn step(&mut self, random: &mut Random) {
        match random.next(20) {
            0 => {
                // The connector crashed before it recorded what it had sent.
                let from = self.sent.len().saturating_sub(random.next(15));
                let again = self.sent.split_off(from);
                again.iter().for_each(|event| self.send(*event));
                self.sent.extend(again);
            }
            1 => self.snapshot = self.rows.iter().map(|(row, what)| (self.version, *row, Some(*what))).collect(),
            2 => std::mem::take(&mut self.snapshot).into_iter().for_each(|event| self.send(event)),
            _ => {
                self.version += 1;
                let row = u8::try_from(random.next(12)).unwrap();
                let what = (!random.one_in(3)).then(|| (random.next(4) as u8, random.next(3) as u8));
                match what {
                    Some(what) => drop(self.rows.insert(row, what)),
                    None => drop(self.rows.remove(&row)),
                }
                let event = (self.version, row, what);
                self.sent.push(event);
                self.send(event);
            }
        }
    }
}

struct Run {
    applier: Applier<MemoryStore>,
    store: Arc<MemoryStore>,
    index: u64,
    schema: u64,
    /// The newest state of each row that was stored.
    stored: BTreeMap<u8, (u64, Option<(u8, u8)>)>,
}

type Offsets = [u8; 2 * TOPICS];

fn offset(position: &Offsets, topic: usize) -> usize {
    usize::from(u16::from_be_bytes([position[2 * topic], position[2 * topic + 1]]))
}

fn moved(position: &Offsets, topic: usize, by: usize) -> Offsets {
    let mut moved = *position;
    let to = u16::try_from(offset(position, topic) + by).unwrap();
    moved[2 * topic..2 * topic + 2].copy_from_slice(&to.to_be_bytes());
    moved
}

impl Run {
    fn new() -> Self {
        let store = Arc::new(MemoryStore::new());
        let applier = Applier::open(Arc::clone(&store)).unwrap();
        let mut run = Self { applier, store, index: 0, schema: 1, stored: BTreeMap::new() };
        let start: Offsets = [0; 2 * TOPICS];
        for body in [schema(None, vec![]), raise(6, &[]), register(&[viewer()]), open(0, b"m", "k"), begin(1, &start)] {
            run.apply(body);
        }
        run
    }

    fn apply(&mut self, body: CommandBody) -> Outcome {
        self.index += 1;
        self.applier.apply(&[entry(self.index, body)]).unwrap().remove(0).outcome
    }

    /// Sends events until they are stored; returns where to continue.
    fn send(&mut self, random: &mut Random, topic: usize, events: &[Event], from: Offsets) -> Offsets {
        let to = moved(&from, topic, events.len());
        // The last state of each row.
        let mut last: BTreeMap<u8, Event> = BTreeMap::new();
        for event in events {
            let newest = last.entry(event.1).or_insert(*event);
            *newest = (*newest).max(*event);
        }
        let change = |(version, row, what): &Event| match what {
            Some((document, user)) => gives(&row.to_string(), *version, &[key(*document, *user)]),
            None => sent(&row.to_string(), *version, RowUpdate::Gone),
        };
        if random.one_in(10) {
            let other = schema(Some(self.schema), vec![]);
            let body = ingest(1, self.schema, &from, &to, last.values().map(change).collect());
            assert_eq!(self.apply(other), Outcome::Done);
            self.schema = self.index;
            // Refused for the outdated schema, or because the rows were stored before and only the answer was lost.
            let outcome = self.apply(body);
            assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        }
        let body = ingest(1, self.schema, &from, &to, last.values().map(change).collect());
        match self.apply(body) {
            Outcome::SourceChanged(_) => {
                for (version, row, what) in last.into_values() {
                    let newest = self.stored.entry(row).or_insert((version, what));
                    *newest = (*newest).max((version, what));
                }
                to
            }
            Outcome::Refused(Refusal::Source(SourceRefusal::Elsewhere { position, .. })) => {
                position.try_into().unwrap()
            }
            other => panic!("{other:?}"),
        }
    }

    fn is_right(&self, rows: impl Iterator<Item = (u8, u8)>) -> bool {
        let wanted: BTreeSet<TupleKey> = rows.map(|(document, user)| key(document, user)).collect();
        let mut there = BTreeSet::new();
        let view = self.store.view(STORE, self.store.applied()).unwrap();
        view.tuples()
            .scan(&TupleFilter::default(), None, &mut |row| {
                there.insert(row.tuple.key);
                ControlFlow::Continue(())
            })
            .unwrap();
        there == wanted
    }
}

/// Whether the relationships were right all the time, and at the end.
fn is_right(seed: u64) -> bool {
    let mut random = Random(seed);
    let mut origin = Origin::default();
    let mut run = Run::new();
    let mut position: Offsets = [0; 2 * TOPICS];
    for _ in 0..STEPS {
        if random.one_in(2) {
            origin.step(&mut random);
            continue;
        }
        let topic = random.next(TOPICS);
        let max_count = 1 + random.next(6);
        let events = &origin.topics[topic][offset(&position, topic)..];
        let events = events[..events.len().min(max_count)].to_vec();
        if events.is_empty() {
            continue;
        }
        let next = run.send(&mut random, topic, &events, position);
        // Otherwise the connector crashed before it got the answer, and sends the same again.
        if !random.one_in(10) {
            position = next;
        }
        if !run.is_right(run.stored.values().filter_map(|(_, what)| *what)) {
            return false;
        }
    }
    for topic in 0..TOPICS {
        loop {
            let events = origin.topics[topic][offset(&position, topic)..].to_vec();
            if events.is_empty() {
                break;
            }
            position = run.send(&mut random, topic, &events, position);
        }
    }
    run.is_right(origin.rows.into_values())
}

#[test]
fn the_relationships_are_those_of_the_newest_rows_all_the_time() {
    for seed in 0..SEEDS {
        assert!(is_right(seed), "seed {seed}");
    }
}

#[test]
fn random_histories_catch_each_mutant() {
    let rules = [Mutant::OlderRowsWin, Mutant::DeletedRowsForgotten, Mutant::RowsShareNothing, Mutant::PositionAlone];
    for mutant in rules {
        let found = mutant.during(|| (0..SEEDS).any(|seed| !is_right(seed)));
        assert!(found, "{mutant:?} breaks nothing");
    }
}
