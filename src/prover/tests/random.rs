//! Tests the prover against the brute-force search on random schemas: comparisons with changed copies, invariants and
//! warnings. `make proofs` runs many more seeds.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::schema::Schema;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::changes::changed_copy;
use super::generator::{random_assumption, random_claim, random_schema};
use super::search::Case;
use super::trial::{Fault, FaultKind, Tally, Trial, false_warnings};
use crate::Budget;
use crate::comparison::after_deletions;

/// How many batches of small worlds, and of random ones, are tried for a user.
const BATCHES: usize = 48;

const SEEDS: u64 = 100;

/// What a seed stands for: a schema, and cases about it.
pub(super) fn cases(rng: &mut StdRng) -> (Schema, Vec<Case>) {
    let schema = random_schema(rng);
    let mut cases = Vec::new();
    let mut cleared = Vec::new();
    for _ in 0..2 {
        let Some(copy) = changed_copy(rng, &schema) else { continue };
        let [old, new] = if rng.random() { [schema.clone(), copy] } else { [copy, schema.clone()] };
        cleared.extend(after_deletions(&old, &new).map(|new| Case::of_change(old.clone(), new)));
        cases.push(Case::of_change(old, new));
    }
    let claims: Vec<_> = (0..8).map(|_| random_claim(rng, &schema)).collect();
    let assumptions = (0..rng.random_range(1..=2)).map(|_| random_assumption(rng, &schema)).collect();
    cases.push(Case::of_claims(schema.clone(), claims.clone(), assumptions));
    cases.push(Case::of_claims(schema.clone(), claims, Vec::new()));
    cases.extend(cleared);
    (schema, cases)
}

fn run(seed: u64, tally: &mut Tally) -> Vec<Fault> {
    let rng = &mut StdRng::seed_from_u64(seed);
    let (schema, cases) = cases(rng);
    tally.add(if schema.outline.is_model { "models" } else { "schemas" }, 1);
    let mut faults = false_warnings(&schema, rng, BATCHES / 4, tally);
    for case in cases {
        let trial = Trial::new(case, rng, BATCHES);
        // A search that finds nothing spends all that it may. For want of steps an example can be poor, but nothing false.
        let frugal = Budget { steps_per_query: 150_000, objects_per_type: 3, ..Budget::default() };
        let (verdicts, steps) = trial.case.verdicts(&frugal);
        tally.add("steps of the prover", steps as usize);
        let found = trial.faults(&verdicts, tally);
        if found.iter().all(|it| it.kind >= FaultKind::PoorExample) && !found.is_empty() {
            let (verdicts, steps) = trial.case.verdicts(&Budget::default());
            tally.add("steps of the prover, in second attempts", steps as usize);
            faults.extend(trial.faults(&verdicts, &mut Tally::default()));
        } else {
            faults.extend(found);
        }
        // A budget that ends in the middle of a proof must not leave a part of it behind as true.
        let steps_per_query = 1 << rng.random_range(4..14);
        let (hurried, _) = trial.case.verdicts(&Budget { steps_per_query, ..Budget::default() });
        for (query, verdict) in hurried.iter().enumerate() {
            let found = trial.contradiction(query, verdict);
            assert!(found.is_none(), "with {steps_per_query} steps: {found:?}\n{}", trial.case);
        }
    }
    faults
}

pub(super) fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|it| it.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

#[test]
fn no_world_contradicts_a_verdict() {
    let first = setting("QUORATE_PROOFS_FIRST").unwrap_or(1);
    let seeds = setting("QUORATE_PROOFS_SEEDS").unwrap_or(SEEDS);
    let next = AtomicU64::new(first);
    let work = || {
        let mut tally = Tally::default();
        let mut faults = Vec::new();
        for seed in std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|it| *it < first + seeds)
        {
            let found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed, &mut tally)));
            faults.extend(found.unwrap_or_else(|_| panic!("seed {seed}")).into_iter().map(|fault| (seed, fault)));
        }
        (tally, faults)
    };
    let mut tally = Tally::default();
    let mut faults = Vec::new();
    std::thread::scope(|scope| {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        for thread in (0..threads).map(|_| scope.spawn(work)).collect::<Vec<_>>() {
            let (counted, found) = thread.join().expect("no seed panics");
            counted.0.into_iter().for_each(|(what, count)| tally.add(what, count));
            faults.extend(found);
        }
    });
    tally.0.iter().for_each(|(what, count)| println!("{count:>12}  {what}"));
    faults.sort_by_key(|(seed, fault)| (fault.kind, fault.text.len(), *seed));
    for of_kind in faults.chunk_by(|one, other| one.1.kind == other.1.kind) {
        for (seed, Fault { kind, text }) in of_kind.iter().take(3) {
            println!("\n{kind:?}, one of {} (make proofs FIRST={seed} SEEDS=1)\n{text}", of_kind.len());
        }
    }
    assert!(faults.is_empty(), "{} faults; the shortest of each kind are above", faults.len());
    if seeds >= SEEDS {
        is_not_vacuous(&tally, seeds as usize);
    }
}

/// Seed 440 has an example only for a userset that no relation accepts. Seed 5000 has one for a user only among four folders.
#[test]
fn seeds_that_showed_a_fault_have_none() {
    for seed in [440, 5000] {
        let faults = run(seed, &mut Tally::default());
        assert!(faults.is_empty(), "seed {seed}: {}", faults[0].text);
    }
}

/// A prover that proves nothing, or a search that finds nothing, would pass without this.
fn is_not_vacuous(tally: &Tally, seeds: usize) {
    for (what, per_hundred_seeds) in [
        ("models", 10),
        ("proved both ways", 1000),
        ("proved one way", 100),
        ("proved claim", 100),
        ("proved under assumptions", 150),
        ("example", 500),
        ("example for a userset", 10),
        ("example of four relationships or more", 10),
        ("undecided: excludes itself", 1),
        ("warning: nobody can have it", 5),
        ("warning: an operand never matters", 20),
    ] {
        assert!(tally.get(what) * 100 >= per_hundred_seeds * seeds, "too few of: {what}");
    }
    for (what, per_hundred_seeds) in
        [("example that the search missed", 15), ("no example", 60), ("undecided: out of budget", 60)]
    {
        assert!(tally.get(what) * 100 <= per_hundred_seeds * seeds, "too many of: {what}");
    }
}
