//! Judges invariants of one schema, under assumptions about its data.

use quorate_core::model::RelationName;
use quorate_core::schema::{Implication, Member, Permission, Schema};

use crate::budget::{Budget, Meter};
use crate::question::{Prover, Question};
use crate::verdict::{Reason, Verdict};

/// The verdicts on invariants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Judgement {
    /// One for each invariant, in their order.
    pub verdicts: Vec<Verdict>,
    /// The steps that it took.
    pub steps: u64,
}

/// Judges each invariant of a valid schema. Each side of an implication means what a permission with its text would.
///
/// The subjects are the objects of every type, and every userset that a relation accepts. A proof is about each subject for
/// which the assumptions hold on all objects. In an example, they hold for its subject and for all objects that it names.
#[must_use]
pub fn judge(schema: &Schema, invariants: &[Implication], assumptions: &[Implication], budget: &Budget) -> Judgement {
    let mut meter = Meter::new(budget);
    // The sides become permissions, so that the engine can confirm an example. No language allows a blank in a name.
    let mut extended = schema.clone();
    let mut claims = Vec::new();
    for (number, claim) in assumptions.iter().chain(invariants).enumerate() {
        let names = [("premise", &claim.premise), ("conclusion", &claim.conclusion)].map(|(role, rewrite)| {
            let name = RelationName::kept(&format!("{role} {number}")).expect("the name is short");
            let definition = extended.definitions.get_mut(&claim.object_type);
            let members = &mut definition.expect("an implication is about a type of its schema").members;
            members.insert(name.clone(), Member::Permission(Permission::computed(rewrite.clone())));
            name
        });
        claims.push((&claim.object_type, names));
    }
    let Ok(mut prover) = Prover::of_schema(&extended, &mut meter) else {
        let verdicts = vec![Verdict::NotJudged(Reason::OutOfBudget); invariants.len()];
        return Judgement { verdicts, steps: meter.spent };
    };
    let mut verdicts = Vec::new();
    for (number, (object_type, names)) in claims.into_iter().enumerate() {
        let [premise, conclusion] = names.map(|name| prover.term(0, object_type, &name));
        let question = Question { object_type: object_type.clone(), premise, conclusion };
        if number < assumptions.len() {
            prover.assume(question);
        } else {
            verdicts.push(prover.decide(&question, &mut meter));
        }
    }
    Judgement { verdicts, steps: meter.spent }
}

#[cfg(test)]
mod tests {
    use quorate_core::schema::spicedb;

    use super::*;

    const SCHEMA: &str = "definition user {}
        definition org { relation member: user }
        definition document {
            relation org: org; relation owner: user; relation viewer: user; relation banned: user
            permission edit = owner; permission view = (viewer + owner) - banned
        }";

    fn judged(invariant: &str, assumptions: &[&str]) -> String {
        let schema = spicedb::parse(SCHEMA).expect("valid");
        let read = |texts: &[&str]| -> Vec<_> {
            spicedb::implications(SCHEMA, &schema, texts).into_iter().map(|it| it.expect("valid")).collect()
        };
        match &judge(&schema, &read(&[invariant]), &read(assumptions), &Budget::default()).verdicts[..] {
            [Verdict::Example(it)] => {
                it.relationships.iter().map(|it| it.key.to_string()).collect::<Vec<_>>().join(" ")
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn a_banned_owner_edits_and_does_not_view() {
        assert_eq!(judged("document: edit => view", &[]), "document:d#banned@user:ann document:d#owner@user:ann");
        assert_eq!(judged("document: edit - banned => view", &[]), "[Proved]");
        assert_eq!(judged("document: edit => view", &["document: owner & banned => nil"]), "[Proved]");
    }

    #[test]
    fn an_example_obeys_the_assumptions() {
        let inside = "document: owner => org->member";
        assert_eq!(judged("document: view => org->member", &[inside]), "document:d#viewer@user:ann");
        let found = judged("document: edit => nil", &[inside]);
        assert_eq!(found, "document:d#org@org:o document:d#owner@user:ann org:o#member@user:ann");
        let for_other_subjects = judged("document: org->member => nil", &["document: org => nil"]);
        assert_eq!(for_other_subjects, "[NoExample { objects_per_type: 4 }]");
    }
}
