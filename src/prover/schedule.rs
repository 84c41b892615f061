//! Shares the schema prover's step budget among many queries: proofs first, then the search for counterexamples
//! (*examples*).
//!
//! A proof is what lets a change pass, and an example only explains why one does not. So no example is searched until each
//! query has had its attempts at a proof, the cheap ones first.

use crate::budget::{Exhausted, Meter};
use crate::proof_result::{ProofResult, Reason};
use crate::prover::Prover;
use crate::query::Query;
use crate::reuse::Reuse;
use crate::vocabulary::Tier;

/// If more queries than this lack a proof, a reused counterexample is kept, and no smaller one is searched.
const MANY_QUERIES: usize = 48;
/// The first attempt at a proof gets a query's steps divided by this number.
const FIRST_ATTEMPT: u64 = 64;
/// All steps divided by this number are reserved for counterexamples. Beyond [`MANY_QUERIES`], the queries that are not
/// urgent share at most that amount.
const EXAMPLES: u64 = 10;

/// The verdict on each query. The first `urgent` ones are those that somebody has asked, or whose permission is edited.
pub(crate) fn decide_all(
    prover: &mut Prover<'_>,
    queries: &[Query],
    urgent: usize,
    meter: &mut Meter<'_>,
) -> Vec<ProofResult> {
    let share = meter.budget.steps / EXAMPLES;
    let doubts = meter.within(meter.left().saturating_sub(share), |meter| prove_all(prover, queries, meter));
    let unproved: Vec<usize> = (0..queries.len()).filter(|index| doubts[*index].is_some()).collect();
    let mut verdicts = vec![ProofResult::Proved; queries.len()];
    unproved.iter().for_each(|index| verdicts[*index] = ProofResult::Undecided(Reason::OutOfBudget));
    let mut reuse = Reuse::new(prover, queries, doubts, meter);
    let mut search = |indexes: &[usize], meter: &mut Meter<'_>| {
        for (done, &index) in indexes.iter().enumerate() {
            let has_example = matches!(verdicts[index], ProofResult::Example(_));
            if has_example && unproved.len() > MANY_QUERIES {
                continue;
            }
            // Leave steps for the later queries, in case this one is hard.
            let steps = meter.left() / (indexes.len() - done).min(8) as u64;
            let verdict = meter.within(steps, |meter| prover.decide(&queries[index], meter));
            if !has_example || matches!(&verdict, ProofResult::Example(it) if !it.is_open_for_objects) {
                verdicts[index] = verdict;
            }
            if matches!(verdicts[index], ProofResult::Example(_)) {
                // If the steps run out, the counterexamples that were reused until then stay valid.
                let _ = reuse.spread(prover, index, &mut verdicts, meter);
            }
        }
    };
    let (first, others) = unproved.split_at(unproved.partition_point(|index| *index < urgent));
    search(first, meter);
    meter.within(if unproved.len() > MANY_QUERIES { share } else { meter.left() }, |meter| search(others, meter));
    verdicts
}

/// For each query, the first tier of subjects for which it has no proof.
fn prove_all(prover: &mut Prover<'_>, queries: &[Query], meter: &mut Meter<'_>) -> Vec<Option<Tier>> {
    let most = meter.budget.steps_per_query;
    let by_shape = |query| meter.within(most, |meter| prover.proves_by_shape(query, meter));
    let by_shape = queries.iter().map(by_shape).map(|is_proved| if is_proved { Ok(None) } else { Err(Exhausted) });
    let mut doubts: Vec<Result<Option<Tier>, Exhausted>> = by_shape.collect();
    for steps in [most / FIRST_ATTEMPT, most] {
        for (query, doubt) in queries.iter().zip(&mut doubts).filter(|(_, doubt)| doubt.is_err()) {
            *doubt = meter.within(steps, |meter| prover.first_doubt(query, Tier::OtherUsersets, meter));
        }
    }
    doubts.into_iter().map(|doubt| doubt.unwrap_or(Some(Tier::Objects))).collect()
}
