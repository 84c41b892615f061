//! Runs the hand-written cases of `cases.txt`: the prover must give the verdicts that are written there, and the
//! brute-force search must agree.

use std::sync::Arc;

use quorate_core::model::Language;
use quorate_core::schema::{self, Implication, Schema, openfga, spicedb};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::search::Case;
use super::text::language;
use super::trial::{Tally, Trial, false_warnings};
use crate::{Budget, ProofResult, Reason, compare};

pub(super) struct HandMade {
    pub(super) title: &'static str,
    pub(super) trial: Trial,
    /// The place of a query, and the word for its verdict.
    expected: Vec<(usize, &'static str)>,
}

/// Reads one side of a text in which `<<old ~ new>>` marks what changes.
fn read(text: &str, side: usize) -> Schema {
    let pieces = text.split("<<").flat_map(|it| it.split(">>")).enumerate();
    let text: String =
        pieces.map(|(at, it)| if at % 2 == 0 { it } else { it.split('~').nth(side).expect("two sides") }).collect();
    let (language, head) = match text.trim_start() {
        it if it.starts_with("type ") => (Language::Openfga, "model\n  schema 1.1\ntype user\n"),
        it if it.contains("definition user ") => (Language::Spicedb, "use attributes\nuse expiration\nuse self\n"),
        it if it.contains("attribute ") => (Language::Spicedb, "use attributes\nuse self\ndefinition user {}\n"),
        _ => (Language::Spicedb, "use expiration\nuse self\ndefinition user {}\n"),
    };
    let head = if text.contains("attribute ") { head } else { head.trim_start_matches("use attributes\n") };
    let text = format!("{head}{text}");
    schema::read(language, &text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn implications(schema: &Schema, texts: &[&str]) -> Vec<Implication> {
    let read = match language(schema) {
        Language::Spicedb => spicedb::implications(&super::text::schema_text(schema), schema, texts),
        Language::Openfga => openfga::implications(schema, texts),
    };
    read.into_iter().zip(texts).map(|(it, text)| it.unwrap_or_else(|error| panic!("{text}: {error}"))).collect()
}

pub(super) fn hand_made() -> Vec<HandMade> {
    let one = |text: &'static str| {
        let (title, text) = text.split_once('\n').expect("a title");
        let (text, lines) = text.split_once("\n? ").expect("a query");
        let lines = lines.trim().split("\n? ").map(|it| it.split_once(": ").expect("a word, and what it is about"));
        let (assumed, asked): (Vec<_>, Vec<_>) = lines.partition(|(word, _)| *word == "assume");
        let [assumed, queries] = [&assumed, &asked].map(|lines| lines.iter().map(|it| it.1).collect::<Vec<_>>());
        let old = read(text, 0);
        let (case, indexes): (Case, Vec<usize>) = if text.contains("<<") {
            let case = Case::of_change(old, read(text, 1));
            let index = |name: &&str| case.queries.iter().position(|it| it.name == *name).expect(name);
            let indexes = queries.iter().map(index).collect();
            (case, indexes)
        } else {
            let [claims, assumptions] = [&queries, &assumed].map(|texts| implications(&old, texts));
            (Case::of_claims(old, claims, assumptions), (0..queries.len()).collect())
        };
        let expected = indexes.into_iter().zip(asked.iter().map(|it| it.0)).collect();
        HandMade { title, trial: Trial::new(case, &mut StdRng::seed_from_u64(1), 48), expected }
    };
    include_str!("cases.txt").split("\n== ").skip(1).map(one).collect()
}

#[test]
fn each_case_has_its_verdicts() {
    let mut complaints = Vec::new();
    for HandMade { title, trial, expected } in hand_made() {
        let (verdicts, _) = trial.case.verdicts(&Budget::default());
        let tally = &mut Tally::default();
        let warned = false_warnings(&trial.case.schemas[0], &mut StdRng::seed_from_u64(1), 8, tally);
        for fault in trial.faults(&verdicts, tally).into_iter().chain(warned) {
            complaints.push(format!("{title}: {:?}: {}", fault.kind, fault.text));
        }
        for (index, word) in expected {
            let words: &[&str] = match &verdicts[index] {
                ProofResult::Proved => &["proved", "true"],
                ProofResult::Example(_) => &["example", "unproved"],
                ProofResult::NoExample { .. } => &["true", "unproved"],
                ProofResult::Undecided(Reason::ExcludesItself { .. }) => &["excludes itself", "unproved"],
                ProofResult::Undecided(Reason::ChangedCaveat(_)) => &["changed caveat", "unproved"],
                ProofResult::Undecided(Reason::OutOfBudget) => &[],
            };
            if !words.contains(&word) {
                complaints
                    .push(format!("{title}: {}: {:?}, not {word}", trial.case.queries[index].name, verdicts[index]));
            }
        }
    }
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n\n"));
}

/// The search tries no fractions, so this is no case of the file.
#[test]
fn zero_and_minus_zero_are_different_constants() {
    let text = "caveat up(x double) { 1.0 / x > 0.0 }
        definition doc { attribute open: bool; permission view = up(<<-0.0 ~ 0.0>>) }";
    let [old, new] = [0, 1].map(|side| Arc::new(read(text, side)));
    let comparison = compare(&old, &new, &Budget::default());
    assert!(!comparison.members[0].gains.is_proved(), "{comparison:?}");
}
