//! Runs all checkers on the record of a chaos run, and combines their verdicts into one result: valid, invalid or
//! unknown.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::coverage::counts;
use super::{Property, Record, Shortfall, Verdict};
use super::{
    atomicity, availability, backups, containment, crashes, edge_freshness, enforcement, exact_reads, exactly_once,
    floor_changes, floors, hash_chains, idempotency, new_enemy, past, qualifiers, real_time_order, register, replay,
    resource_leaks, sources, store_isolation, suspensions, watch, write_order,
};

/// The result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Validity {
    /// Enough was seen, and nothing was wrong.
    Valid,
    /// Something was wrong.
    Invalid,
    /// Nothing was wrong, but too little was seen, or the end of the run is unknown.
    Unknown,
}

impl Validity {
    /// The exit code that says so.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Valid => 0,
            Self::Invalid => 1,
            Self::Unknown => 2,
        }
    }
}

/// The result of a run, with its reasons.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunResult {
    /// The overall result.
    pub valid: Validity,
    /// Each property.
    pub verdicts: Vec<Verdict>,
    /// What was seen too rarely.
    pub shortfalls: Vec<Shortfall>,
    /// Counts of what was seen.
    pub counts: BTreeMap<String, u64>,
}

impl RunResult {
    pub fn of(&self, property: Property) -> Option<&Verdict> {
        self.verdicts.iter().find(|verdict| verdict.property == property)
    }
}

/// Checks what happened in one store.
fn of_store(record: &Record) -> Vec<Verdict> {
    let mut found = real_time_order::check(record);
    found.extend(replay::check(record));
    found.extend(qualifiers::check(record));
    found.extend([
        register::check(record),
        new_enemy::check(record),
        exact_reads::check(record),
        floors::check(record),
        floor_changes::check(record),
        atomicity::check(record),
        write_order::check(record),
        watch::check(record),
        exactly_once::check(record),
        idempotency::check(record),
    ]);
    found
}

/// Checks a run.
pub fn verify(record: &Record) -> RunResult {
    let mut found = of_store(record);
    if let Some(elsewhere) = &record.elsewhere {
        found.extend(of_store(elsewhere));
        found.push(store_isolation::check(record, elsewhere));
    }
    found.extend([
        enforcement::check(record),
        suspensions::check(record),
        edge_freshness::check(record),
        sources::check(record),
        past::check(record),
        backups::check(record),
        super::trail::check(record),
        containment::check(record),
    ]);
    found.extend([
        hash_chains::check(record),
        crashes::check(record),
        availability::check(record),
        resource_leaks::check(record),
    ]);
    // Some properties are checked in several ways.
    let together = |property| {
        found.iter().filter(|part| part.property == property).fold(Verdict::new(property), |mut whole, part| {
            whole.opportunities += part.opportunities;
            whole.violations += part.violations;
            whole.undecided += part.undecided;
            whole.examples.extend(part.examples.iter().cloned());
            whole
        })
    };
    let verdicts: Vec<Verdict> = Property::ALL.into_iter().map(together).collect();
    let counts = counts(record);
    let shortfalls = record.settings.thresholds.shortfalls(&counts, &verdicts);
    let valid = if verdicts.iter().any(|verdict| verdict.violations > 0) {
        Validity::Invalid
    } else if shortfalls.is_empty() && record.settings.incomplete.is_none() && !verdicts.iter().any(is_open) {
        Validity::Valid
    } else {
        Validity::Unknown
    };
    RunResult { valid, verdicts, shortfalls, counts }
}

/// Whether the search for a register's order was abandoned: such a register may hide anything.
fn is_open(verdict: &Verdict) -> bool {
    verdict.property == Property::Registers && verdict.undecided > 0
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::check::mutants_of;
    use crate::synthetic_record;

    #[test]
    fn clean_records_are_valid_and_exercise_every_property() {
        let mut opportunities: BTreeMap<Property, u64> = BTreeMap::new();
        for seed in 0..60 {
            let run_result = verify(&synthetic_record::clean(seed, 25));
            for verdict in &run_result.verdicts {
                assert_eq!(verdict.violations, 0, "seed {seed}: {verdict:#?}");
                *opportunities.entry(verdict.property).or_default() += verdict.opportunities;
            }
            assert_eq!(run_result.valid, Validity::Valid, "seed {seed}");
        }
        for property in Property::ALL {
            assert!(opportunities[&property] > 10, "{property:?} was hardly at risk: {opportunities:?}");
        }
    }

    #[test]
    fn checkers_reject_every_mutation_of_a_clean_record() {
        let mut told: BTreeMap<String, u64> = BTreeMap::new();
        let mut objected = BTreeSet::new();
        for seed in 0..16 {
            let record = synthetic_record::clean(seed, 12);
            for mutant in mutants_of(&record) {
                let run_result = verify(&mutant.tell(&record));
                assert_eq!(run_result.valid, Validity::Invalid, "seed {seed}: {mutant:?} passed");
                *told.entry(mutant.kind()).or_default() += 1;
                let violated = run_result.verdicts.iter().filter(|verdict| verdict.violations > 0);
                objected.extend(violated.map(|verdict| verdict.property));
            }
        }
        assert_eq!(told.len(), 26, "kinds of lies that were told: {told:?}");
        // A checker that never objects to any of them would not be missed.
        assert_eq!(objected, BTreeSet::from(Property::ALL));
    }

    #[test]
    fn a_run_below_its_coverage_thresholds_is_unknown() {
        let mut record = synthetic_record::clean(1, 10);
        record.settings.thresholds.waits = 5;
        let run_result = verify(&record);
        assert_eq!(run_result.valid, Validity::Unknown);
        assert_eq!(run_result.shortfalls.len(), 1, "{:?}", run_result.shortfalls);
        assert_eq!(Validity::Unknown.exit_code(), 2);
        let mut counted = crate::check::OperationCounts::default();
        counted.add(&record);
        assert_eq!(
            record.settings.thresholds.missing_so_far(&counted, &record, 0),
            run_result.shortfalls,
            "the load goes on"
        );
        let met = crate::check::Thresholds { writes: 1, watch_entries: 3, removals: 9, ..Default::default() };
        assert_eq!(met.missing_so_far(&counted, &record, 3), []);
        assert_eq!(met.missing_so_far(&counted, &record, 2).len(), 1);
        let of_faults = crate::check::Thresholds { faults: 9, ..met };
        assert_eq!(of_faults.missing_so_far(&counted, &record, 3).len(), 1);
        assert_eq!(of_faults.without_faults().missing_so_far(&counted, &record, 3), []);
    }
}
