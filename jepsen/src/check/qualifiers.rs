//! Checks answers about relationships with qualifiers, which the code also calls "terms": a caveat that demands a
//! minimum `level`, or an expiration time. The checker does not rely on log indexes: the writes of a relationship show
//! which qualifiers it can have had at the time of a query, and so which answers can have been right.

use std::collections::{BTreeMap, BTreeSet};

use super::clocks::Clocks;
use super::new_enemy::{queries_of, sees};
use super::{Property, Record, Verdict};
use crate::history::{Answer, Operation, Outcome, Qualifiers, Relationship, Update, Workload};
use crate::oracle::Decision;

/// A write of a relationship, and its terms from then on; `None` if it was deleted.
type Written<'a> = (&'a Operation, Option<Qualifiers>);

pub(super) fn check(record: &Record) -> [Verdict; 2] {
    let mut verdicts = [Verdict::new(Property::Caveats), Verdict::new(Property::Expiration)];
    let written = writes(record);
    let clocks = Clocks::of(record);
    // Zookies come from the writes of the same client.
    let by_index: BTreeMap<u64, &Operation> = about_terms(record).map(|o| (o.index, o)).collect();
    for operation in about_terms(record) {
        let verdict = &mut verdicts[usize::from(operation.workload == Workload::Expiration)];
        let (Some(mode), Some(Answer::Decided { beside, allowed, .. })) =
            (operation.request.mode(), operation.answer())
        else {
            continue;
        };
        let (earliest, latest) = clocks.between(operation.start, operation.end);
        for (position, (query, allowed)) in queries_of(&operation.request).iter().zip(allowed).enumerate() {
            let said = decision(*allowed, beside.conditional.contains(&position));
            // A permission is more than one relation, so the oracle checks it.
            let Some(writes) = written.get(&bare(query)) else { continue };
            let seen = writes
                .iter()
                .rposition(|(write, _)| write.answer().is_some() && sees(mode, operation, write, &by_index));
            let later = writes.iter().skip(seen.unwrap_or(0)).filter(|(write, _)| write.start < operation.end);
            let terms = later.map(|(_, terms)| *terms).chain(seen.is_none().then_some(None));
            let right: BTreeSet<Decision> = terms
                .flat_map(|terms| [earliest, latest].map(|time| (terms, time)))
                .map(|(terms, time)| {
                    let asked = Qualifiers { time: Some(time), ..query.terms };
                    terms.map_or(Decision::Denied, |terms| Decision::on(terms, asked))
                })
                .collect();
            // If several answers can be right, only a wrong one counts.
            if right.len() == 1 || !right.contains(&said) {
                verdict.expect(right.contains(&said), &[operation.index], || {
                    format!("{query} was {said:?} ({} read) and can only have been {right:?}", mode.name())
                });
            }
        }
    }
    verdicts
}

/// The decision, from its two parts in an answer.
pub(super) fn decision(allowed: bool, conditional: bool) -> Decision {
    match (allowed, conditional) {
        (true, _) => Decision::Allowed,
        (false, true) => Decision::Conditional,
        (false, false) => Decision::Denied,
    }
}

fn about_terms(record: &Record) -> impl Iterator<Item = &Operation> {
    record.operations.iter().filter(|operation| matches!(operation.workload, Workload::Caveat | Workload::Expiration))
}

fn bare(relationship: &Relationship) -> Relationship {
    Relationship { terms: Qualifiers::default(), ..relationship.clone() }
}

/// All writes of each relationship that may have taken effect, in their order. Each relationship has one writer, which
/// stops changing it after an unknown outcome.
fn writes(record: &Record) -> BTreeMap<Relationship, Vec<Written<'_>>> {
    let mut written: BTreeMap<Relationship, Vec<Written>> = BTreeMap::new();
    for operation in about_terms(record).filter(|operation| !matches!(operation.outcome, Outcome::Fail(_))) {
        for update in operation.request.write().into_iter().flat_map(|write| &write.updates) {
            let (relationship, terms) = match update {
                Update::Touch(relationship) => (relationship, Some(relationship.terms)),
                Update::Delete(relationship) => (relationship, None),
            };
            written.entry(bare(relationship)).or_default().push((operation, terms));
        }
    }
    written
}
