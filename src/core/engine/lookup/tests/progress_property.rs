//! Every batch of a lookup makes progress, and sees a cancellation, also where checks and a circuit take turns.
//!
//! Pairs of teams exclude each other's members. A check decides that, but a circuit cannot. Checks are expensive, since they read all
//! teams of the firm; so a circuit is begun, runs out of credit, and leaves candidates to checks, in every order.

use std::time::Instant;

use super::company::Company;
use super::{advance_resources, advance_subjects, all_resources, all_subjects, resource_lookup, subject_lookup};
use crate::engine::lookup::*;
use crate::engine::testbed::{Fixture, SchemaText, and, any, computed, in_graph, minus, or, qualified};
use crate::engine::{CancelToken, CheckError};

pub(super) const SEEDS: u64 = 60;
const ITEMS_OF_PERSON: &str = "item#view@user:u0";

/// A tree of folders with files. `user:u0` is in the team of the top folder, and owns some files.
fn firm(dice: &Company) -> Fixture {
    let grants = or([computed("owner"), any("team", "cleared"), any("parent", "view")]);
    let schema = SchemaText::with_users()
        .definition("team")
        .relation("staff", "user user:* team#staff")
        .relation("opponent", "user team#cleared")
        .permission("cleared", minus(computed("staff"), computed("opponent")))
        .definition("item")
        .relation("parent", "item")
        .relation("owner", "user user:*")
        .relation("team", "team")
        .relation("firm", "team")
        .relation("banned", "user")
        .permission("view", and([grants, any("firm", "staff")]))
        .permission("browse", minus(or([computed("owner"), any("firm", "staff")]), computed("banned")));
    let [teams, folders, files] = ["teams", "folders", "files"].map(|what| 20 + 2 * dice.number(what, 0, 30));
    let mut texts = vec!["item:public#owner@user:*".to_owned(), "item:public#firm@team:firm".to_owned()];
    for n in 0..teams {
        texts.extend([
            format!("team:t{n}#staff@user:u{n}"),
            format!("team:t{n}#opponent@team:t{}#cleared", n ^ 1),
            format!("team:firm#staff@team:t{n}#staff"),
            format!("item:public#banned@user:u{}", 2 * n),
        ]);
        texts.extend((n == 0 || dice.number("shared", n, 2) == 0).then(|| format!("item:i0#team@team:t{n}")));
        texts.extend((dice.number("opponent", n, 8) == 0).then(|| format!("team:t{n}#opponent@user:u{n}")));
    }
    for n in 0..folders + files {
        texts.push(format!("item:i{n}#firm@team:firm"));
        texts.extend((n > 0).then(|| format!("item:i{n}#parent@item:i{}", dice.number("parent", n, n.min(folders)))));
        texts.extend((n >= folders && dice.number("owned", n, 4) > 0).then(|| format!("item:i{n}#owner@user:u0")));
    }
    Fixture { view: in_graph(texts.iter().map(|text| qualified(text))), ..Fixture::new(schema, &[]) }
}

/// The results of all batches. Each batch is first tried with a cancelled token, and must then fail before any work.
fn read_all<T>(mut next: impl FnMut(&BatchContext) -> Result<Option<Vec<T>>, LookupError>) -> Vec<T> {
    let cancelled = BatchContext { cancel_token: CancelToken::until(Instant::now()), ..BatchContext::default() };
    let batches = std::iter::from_fn(|| {
        assert!(matches!(next(&cancelled), Err(LookupError::Check(CheckError::Abandoned))));
        next(&BatchContext::default()).unwrap()
    });
    batches.flatten().collect()
}

pub(super) fn assert_lists_end(seed: u64) {
    let dice = Company { seed };
    let fixture = firm(&dice);
    let data = (&fixture.plan, &*fixture.view);
    let by_checks = LookupBudget { circuit_credit: i64::MIN, ..LookupBudget::default() };
    let bounds = LookupBudget {
        batch_results: 1 + dice.number("results", 0, 30),
        batch_reads: 4 << dice.number("reads", 0, 10),
        circuit_credit: dice.number("credit", 0, 1_000) as i64 - 200,
        // The smaller limits suffice for the walk, but not for every circuit.
        max_seen: 400 << dice.number("seen", 0, 6),
        ..LookupBudget::default()
    };

    let mut lookup = resource_lookup(&fixture, ITEMS_OF_PERSON, &fixture.check_context, 0, 0, bounds).unwrap();
    let found = read_all(|batch_context| advance_resources(&mut lookup, data, batch_context, usize::MAX));
    assert_eq!(found, all_resources(&fixture, ITEMS_OF_PERSON, by_checks).unwrap(), "seed {seed}");

    for query in ["item:i19#view@user", "item:public#browse@user"] {
        let mut expected = all_subjects(&fixture, query, by_checks).unwrap();
        let mut lookup = subject_lookup(&fixture, query, bounds).unwrap();
        assert_eq!(
            read_all(|batch_context| advance_subjects(&mut lookup, data, batch_context, usize::MAX)),
            expected,
            "seed {seed}"
        );

        // The list is the same with a circuit from the start, and if the lookup forgets its walk or continues in a new page.
        let by_circuit = LookupBudget { circuit_credit: i64::MAX, ..LookupBudget::default() };
        assert_eq!(all_subjects(&fixture, query, by_circuit).unwrap(), expected, "seed {seed}");
        let (mut lookup, mut found) = (subject_lookup(&fixture, query, bounds).unwrap(), Vec::new());
        for batch in 0.. {
            let limit = 1 + dice.number("limit", batch, 40);
            let Some(more) = advance_subjects(&mut lookup, data, &BatchContext::default(), limit).unwrap() else {
                break;
            };
            found.extend(more);
            let position = found.last().and_then(|last: &FoundSubject| last.position);
            match (dice.number("break", batch, 8), position) {
                _ if lookup.is_over() => break,
                (0, _) if batch < 40 => lookup.forget(&fixture.plan),
                (1, Some(position)) if batch < 40 => {
                    let page = subject_lookup(&fixture, query, bounds).unwrap();
                    lookup = page.after_position(&fixture.plan, fixture.check_context.now.earliest, position);
                }
                _ => {}
            }
        }
        assert_eq!(found, expected, "seed {seed}");

        // Without its exceptions, the list is the same, and their limit does not apply.
        expected.iter_mut().for_each(|found| found.excluded.clear());
        let bounds = LookupBudget { max_excluded: 0, ..bounds };
        let mut lookup = subject_lookup(&fixture, query, bounds).unwrap().collecting_exceptions(false);
        assert_eq!(
            read_all(|batch_context| advance_subjects(&mut lookup, data, batch_context, usize::MAX)),
            expected,
            "seed {seed}"
        );
    }
}

#[test]
fn every_batch_makes_progress_and_sees_a_cancellation() {
    (0..SEEDS).for_each(assert_lists_end);
}
