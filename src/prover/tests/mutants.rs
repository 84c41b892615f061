//! Breaks each rule of the prover in turn, with a *mutant* (a deliberate bug). The brute-force search must then
//! contradict one of the prover's proofs; otherwise the tests could not detect a bug in that rule.

use quorate_core::mutant::Mutant;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::hand_made::hand_made;
use super::random::cases;
use super::trial::Trial;
use crate::Budget;

fn catches(trial: &Trial, mutant: Mutant) -> bool {
    // Examples do not matter here, so their search is kept small.
    [Budget::default().steps_per_query, 100].into_iter().any(|steps_per_query| {
        let budget = Budget { steps_per_query, objects_per_type: 1, ..Budget::default() };
        let (verdicts, _) = mutant.during(|| trial.case.verdicts(&budget));
        verdicts.iter().enumerate().any(|(query, verdict)| trial.contradiction(query, verdict).is_some())
    })
}

/// The mutants that none of the trials catches.
fn survivors(trials: impl Iterator<Item = (String, Trial)>) -> Vec<Mutant> {
    let mut alive = Mutant::PROVER.to_vec();
    for (name, trial) in trials {
        for mutant in alive.extract_if(.., |mutant| catches(&trial, *mutant)) {
            println!("{mutant:?}: {name}");
        }
        if alive.is_empty() {
            break;
        }
    }
    alive
}

#[test]
fn each_mutant_gives_a_false_proof() {
    assert_eq!(survivors(hand_made().into_iter().map(|it| (it.title.to_owned(), it.trial))), []);
}

#[test]
#[ignore = "takes minutes: `make proofs-mutants` runs it"]
fn random_schemas_alone_catch_nearly_all_mutants() {
    let trials = (1..=1500).flat_map(|seed| {
        let mut rng = StdRng::seed_from_u64(seed);
        let (_, cases) = cases(&mut rng);
        cases.into_iter().map(move |case| (format!("seed {seed}"), Trial::new(case, &mut rng, 8)))
    });
    let alive = survivors(trials);
    println!("not caught: {alive:?}");
    assert!(alive.len() * 5 <= Mutant::PROVER.len());
}
