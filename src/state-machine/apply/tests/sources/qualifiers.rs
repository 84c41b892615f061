//! Tests connector rows that yield the same relationship with different qualifiers (caveat and expiry). After any order
//! of events, the relationship has the qualifiers that last longest, and among equals those without a caveat: a
//! function of the current rows only, not of earlier events.

use std::collections::BTreeMap;

use quorate_core::model::CaveatUse;

use super::histories::Random;
use super::*;

const ROWS: usize = 4;
const STEPS: usize = 60;
const SEEDS: u64 = 40;

/// By row, until when it gives the relationship, and under which caveat.
type Rows = BTreeMap<String, (Option<u64>, &'static str)>;

fn qualifiers((end, caveat): (Option<u64>, &'static str)) -> Qualifiers {
    let caveat = Some(caveat).filter(|name| !name.is_empty());
    let caveat = caveat.map(|name| CaveatUse { name: name.into(), context_json: String::new() });
    Qualifiers { caveat, expires_at: end.map(TimestampMs) }
}

/// A log that is applied to a store in memory.
struct Memory {
    applier: Applier<MemoryStore>,
    store: Arc<MemoryStore>,
    index: u64,
    now: u64,
}

impl Memory {
    /// With a source whose first reconcile has begun, at position `0`.
    fn sending() -> Self {
        let store = Arc::new(MemoryStore::new());
        let mut log = Self { applier: Applier::open(Arc::clone(&store)).unwrap(), store, index: 0, now: 1_000 };
        for body in [schema(None, vec![]), raise(6, &[]), register(&[viewer()]), open(0, b"m", "pg"), begin(1, b"0")] {
            log.apply(body);
        }
        log
    }

    fn apply(&mut self, body: CommandBody) -> Outcome {
        self.index += 1;
        self.applier.apply(&[when(self.now, self.index, body)]).unwrap().remove(0).outcome
    }
}

/// The expected qualifiers, computed differently than in apply.
fn wanted(rows: &Rows, now: u64) -> Option<Qualifiers> {
    let end = |given: &(Option<u64>, &str)| given.0.unwrap_or(u64::MAX);
    let last = rows.values().map(end).filter(|end| *end > now).max()?;
    let longest = rows.values().filter(|given| end(given) == last);
    // The empty name, for no caveat, sorts first.
    longest.min_by_key(|(_, caveat)| *caveat).map(|given| qualifiers(*given))
}

#[test]
fn the_longest_lasting_qualifiers_win_after_any_history() {
    for seed in 0..SEEDS {
        let mut random = Random(seed);
        let mut log = Memory::sending();
        let mut rows = Rows::new();
        for step in 0..STEPS as u64 {
            let mut changes = Vec::new();
            for name in (0..ROWS).filter(|_| random.one_in(3)).map(|row| row.to_string()).collect::<Vec<_>>() {
                let state = if random.one_in(3) {
                    rows.remove(&name);
                    RowUpdate::Gone
                } else {
                    let end = [None, Some(20_000), Some(log.now + 1_500), Some(log.now + 4_500)][random.next(4)];
                    let given = (end, ["", "a", "b"][random.next(3)]);
                    rows.insert(name.clone(), given);
                    RowUpdate::Gives(vec![Tuple { key: key(1, 1), qualifiers: qualifiers(given) }])
                };
                changes.push(sent(&name, step + 1, state));
            }
            // The order within an entry must not matter.
            if random.one_in(2) {
                changes.reverse();
            }
            let from = step.to_be_bytes();
            let to = (step + 1).to_be_bytes();
            let from = if step == 0 { b"0".as_slice() } else { &from };
            let taken = log.apply(ingest(1, 1, from, &to, changes));
            assert!(matches!(taken, Outcome::SourceChanged(_)), "{taken:?}");
            let found = dump(&*log.store).tuples.into_iter().map(|row| row.tuple.qualifiers);
            // Expired relationships count as removed.
            let found: Vec<Qualifiers> = found.filter(|found| !found.expired(TimestampMs(log.now))).collect();
            assert_eq!(found, Vec::from_iter(wanted(&rows, log.now)), "seed {seed}, step {step}: {rows:?}");
            log.now += [0, 1_000][random.next(2)];
            if random.one_in(5) {
                log.apply(expiration::remove(log.now, &[1]));
            }
        }
    }
}
