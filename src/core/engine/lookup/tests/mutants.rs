//! Shows that the tests of lookups catch each of [`Mutant::LOOKUPS`].

use std::panic::catch_unwind;

use super::circuit::what_expires_after_the_circuit_was_read_is_not_listed;
use super::growth_property::assert_circuits_agree_with_checks;
use super::progress_property::{SEEDS, assert_lists_end};
use crate::engine::check::only_the_ways_to_the_subject_count;
use crate::mutant::Mutant;

#[test]
fn each_mutant_fails_a_case_that_passes_without_it() {
    let is_caught = |mutant: Mutant| {
        let (test, seeds): (fn(u64), u64) = match mutant {
            Mutant::BatchIgnoresCancellation
            | Mutant::CircuitWaitsForOtherDraft
            | Mutant::CircuitIgnoresExclusionCycle => (assert_lists_end, SEEDS),
            Mutant::CircuitOutlivesExpiration => (|_| what_expires_after_the_circuit_was_read_is_not_listed(), 1),
            Mutant::UpwardWalkIgnoresWildcards => (|_| only_the_ways_to_the_subject_count(), 1),
            _ => (assert_circuits_agree_with_checks, 300),
        };
        let passes = |seed: u64| catch_unwind(|| test(seed)).is_ok();
        (0..seeds).find(|seed| !mutant.during(|| passes(*seed))).is_some_and(passes)
    };
    let missed: Vec<Mutant> = Mutant::LOOKUPS.iter().copied().filter(|mutant| !is_caught(*mutant)).collect();
    assert_eq!(missed, []);
}
