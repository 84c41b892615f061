//! Proves or refutes the invariants of one schema, such as `document: edit => view`, under assumptions about its data.
//! Also finds *vacuous* claims (invariants or assumptions), such as one whose left side no subject can have.
//!
//! Example: for `document: edit => view`, the schema gets two hidden permissions, one defined as `edit` and one as
//! `view`. The prover then decides whether the first implies the second, and the engine can check both in a
//! counterexample.

use quorate_core::model::RelationName;
use quorate_core::schema::{Implication, MAX_WARNINGS, Member, Permission, Rewrite, Schema};

use crate::budget::{Budget, Exhausted, Meter};
use crate::formula::Formula;
use crate::proof_result::{ProofResult, Reason};
use crate::prover::Prover;
use crate::query::Query;
use crate::schedule::decide_all;
use crate::subjects::{Askers, Mentions};
use crate::translation::Reading;
use crate::vocabulary::Tier;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvariantVerdicts {
    /// One for each invariant, in their order.
    pub verdicts: Vec<ProofResult>,
    pub steps: u64,
}

/// Decides each invariant of a valid schema. Each side of an implication means what a permission with its text would.
///
/// The subjects are the objects of every type, and every userset that a relation accepts. A proof is about each subject for
/// which the assumptions hold on all objects. In an example, they hold for its subject and for all objects that it names.
pub fn decide_invariants(
    schema: &Schema,
    invariants: &[Implication],
    assumptions: &[Implication],
    budget: &Budget,
) -> InvariantVerdicts {
    let mut meter = Meter::new(budget);
    let extended = with_sides(schema, assumptions.iter().chain(invariants));
    let verdicts = match assuming(&extended, assumptions, &mut meter) {
        Ok(mut prover) => {
            let numbered = (assumptions.len()..).zip(invariants);
            let queries: Vec<_> = numbered.map(|(number, invariant)| query(&prover, number, invariant)).collect();
            decide_all(&mut prover, &queries, queries.len(), &mut meter)
        }
        Err(Exhausted) => vec![ProofResult::Undecided(Reason::OutOfBudget); invariants.len()],
    };
    InvariantVerdicts { verdicts, steps: meter.spent }
}

/// A vacuous claim: an invariant or assumption that holds for a trivial reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vacuity {
    /// The index of the claim in the list of all assumptions, followed by all invariants.
    pub claim: usize,
    /// The part of it that is the cause.
    pub part: Rewrite,
    pub kind: VacuityKind,
}

/// Why a claim is vacuous.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VacuityKind {
    /// No object can have the left side, or an operand of it, while the assumptions hold.
    NobodyCanHave,
    /// No type of subject can have all operands: of an intersection on the left side, or of an exclusion on the right.
    NoCommonSubject,
}

/// Finds the vacuous claims, as far as the budget reaches. An assumption is vacuous if it contradicts itself or others.
///
/// `A => nil` is meant to say that nobody has A, so it is not vacuous. The invariant `A & B => nil` is, if nobody can
/// have A.
pub fn vacuities(
    schema: &Schema,
    invariants: &[Implication],
    assumptions: &[Implication],
    budget: &Budget,
) -> Vec<Vacuity> {
    let mut meter = Meter::new(budget);
    let extended = with_sides(schema, assumptions.iter().chain(invariants));
    let Ok(mut prover) = assuming(&extended, assumptions, &mut meter) else { return Vec::new() };
    let mut found = Vec::new();
    for (number, claim) in assumptions.iter().chain(invariants).enumerate() {
        let parts = match (&claim.premise, &claim.conclusion) {
            (Rewrite::Intersection(operands), Rewrite::Nil) if number >= assumptions.len() => &operands[..],
            (_, Rewrite::Nil) => &[],
            (premise, _) => std::slice::from_ref(premise),
        };
        let whole = query(&prover, number, claim);
        let empty = parts.iter().find(|part| is_empty(&mut prover, whole.clone(), part, &mut meter) == Ok(true));
        let cause = empty.map(|part| (part, VacuityKind::NobodyCanHave)).or_else(|| {
            let mut meetings = meetings(claim).into_iter().filter(|_| number >= assumptions.len());
            let (part, _) =
                meetings.find(|(_, operands)| are_apart(&mut prover, &whole, operands, &mut meter) == Ok(true))?;
            Some((part, VacuityKind::NoCommonSubject))
        });
        found.extend(cause.map(|(part, kind)| Vacuity { claim: number, part: part.clone(), kind }));
    }
    found.truncate(MAX_WARNINGS);
    found
}

/// The intersections and exclusions that make a claim easier to prove if their operands share no subject, each with its
/// operands.
fn meetings(claim: &Implication) -> Vec<(&Rewrite, Vec<&Rewrite>)> {
    let mut found = Vec::new();
    // Each part, and whether the claim is easier to prove if fewer subjects have it.
    let mut open = vec![(&claim.conclusion, false), (&claim.premise, true)];
    while let Some((part, is_premise)) = open.pop() {
        if let Rewrite::Union(operands) | Rewrite::Intersection(operands) = part {
            found.extend(
                (is_premise && matches!(part, Rewrite::Intersection(_))).then(|| (part, operands.iter().collect())),
            );
            open.extend(operands.iter().map(|operand| (operand, is_premise)));
        } else if let Rewrite::Exclusion(base, removed) = part {
            found.extend((!is_premise).then(|| (part, vec![&**base, &**removed])));
            open.extend([(&**removed, !is_premise), (&**base, is_premise)]);
        }
    }
    found
}

/// Whether some type of subject can have each operand, but no type can have them all. The operands are parts of
/// `query`.
fn are_apart(
    prover: &mut Prover<'_>,
    query: &Query,
    operands: &[&Rewrite],
    meter: &mut Meter<'_>,
) -> Result<bool, Exhausted> {
    let formulas = operands.iter().map(|operand| formula(prover, query, operand, meter));
    let formulas = formulas.collect::<Result<Vec<_>, _>>()?;
    let cone = prover.system.cone(&prover.translation.vocabulary, formulas.iter().copied(), meter)?;
    let mentions = Mentions::of(cone.atoms());
    let objects = prover.translation.subjects.candidates(Tier::Objects, &mentions);
    let mut without_subject = formulas.clone();
    for kind in mentions.representatives(objects.into_iter()) {
        let possible = cone.possible(&Askers::Kind(kind.clone()), meter)?;
        if formulas.iter().all(|it| possible[cone.index(*it)]) {
            return Ok(false);
        }
        without_subject.retain(|it| !possible[cone.index(*it)]);
    }
    Ok(without_subject.is_empty())
}

fn formula(
    prover: &mut Prover<'_>,
    query: &Query,
    part: &Rewrite,
    meter: &mut Meter<'_>,
) -> Result<Formula, Exhausted> {
    let at = Reading::asked(0, &query.object_type, &query.premise.name);
    let translated = prover.translation.rewrite(&at, part, meter)?;
    prover.system.import(&prover.translation, translated, meter)
}

/// Whether it is proved that no object has `part`, which is within the premise of `query`.
fn is_empty(
    prover: &mut Prover<'_>,
    mut query: Query,
    part: &Rewrite,
    meter: &mut Meter<'_>,
) -> Result<bool, Exhausted> {
    query.premise.formula = formula(prover, &query, part, meter)?;
    query.conclusion.formula = Formula::FALSE;
    Ok(prover.proves(&query, Tier::Objects, meter))
}

/// The names of the permissions for the two sides of a claim. No language allows a blank in a name.
pub fn side_names(number: usize) -> [RelationName; 2] {
    ["premise", "conclusion"].map(|role| RelationName::kept(&format!("{role} {number}")).expect("the name is short"))
}

/// The schema with a permission for each side of each claim, named by [`side_names`], so that the engine can be asked.
pub fn with_sides<'a>(schema: &Schema, claims: impl Iterator<Item = &'a Implication>) -> Schema {
    let mut extended = schema.clone();
    for (number, claim) in claims.enumerate() {
        let definition = extended.definitions.get_mut(&claim.object_type);
        let members = &mut definition.expect("an implication is about a type of its schema").members;
        for (name, side) in side_names(number).into_iter().zip([&claim.premise, &claim.conclusion]) {
            members.insert(name, Member::Permission(Permission::computed(side.clone())));
        }
    }
    extended
}

fn query(prover: &Prover<'_>, number: usize, claim: &Implication) -> Query {
    let [premise, conclusion] = side_names(number).map(|name| prover.term(0, &claim.object_type, &name));
    Query { object_type: claim.object_type.clone(), premise, conclusion }
}

/// A prover for a schema from [`with_sides`], whose first claims are the assumptions.
fn assuming<'a>(
    extended: &'a Schema,
    assumptions: &[Implication],
    meter: &mut Meter<'_>,
) -> Result<Prover<'a>, Exhausted> {
    let mut prover = Prover::of_schema(extended, meter)?;
    for (number, assumption) in assumptions.iter().enumerate() {
        prover.assume(query(&prover, number, assumption));
    }
    Ok(prover)
}

#[cfg(test)]
mod tests {
    use quorate_core::model::Language;
    use quorate_core::schema::spicedb;

    use super::*;

    const SCHEMA: &str = "definition user {}
        definition org { relation member: user }
        definition document {
            relation org: org; relation owner: user; relation viewer: user; relation banned: user
            permission edit = owner; permission view = (viewer + owner) - banned
        }";

    fn schema() -> Schema {
        spicedb::parse(SCHEMA).expect("valid")
    }

    fn read(texts: &[&str]) -> Vec<Implication> {
        spicedb::implications(SCHEMA, &schema(), texts).into_iter().map(|it| it.expect("valid")).collect()
    }

    fn decided(invariant: &str, assumptions: &[&str]) -> String {
        match &decide_invariants(&schema(), &read(&[invariant]), &read(assumptions), &Budget::default()).verdicts[..] {
            [ProofResult::Example(it)] => {
                it.relationships.iter().map(|it| it.key.to_string()).collect::<Vec<_>>().join(" ")
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn a_banned_owner_edits_and_does_not_view() {
        assert_eq!(decided("document: edit => view", &[]), "document:d#banned@user:ann document:d#owner@user:ann");
        assert_eq!(decided("document: edit - banned => view", &[]), "[Proved]");
        assert_eq!(decided("document: edit => view", &["document: owner & banned => nil"]), "[Proved]");
    }

    #[test]
    fn an_example_obeys_the_assumptions() {
        let inside = "document: owner => org->member";
        assert_eq!(decided("document: view => org->member", &[inside]), "document:d#viewer@user:ann");
        let found = decided("document: edit => nil", &[inside]);
        assert_eq!(found, "document:d#org@org:o document:d#owner@user:ann org:o#member@user:ann");
        let for_other_subjects = decided("document: org->member => nil", &["document: org => nil"]);
        assert_eq!(for_other_subjects, "[NoExample { objects_per_type: 4, lacks_values: false }]");
    }

    #[test]
    fn claims_that_say_nothing_are_found() {
        let found = |invariant: &str, assumptions: &[&str], budget: &Budget| -> Vec<String> {
            let all = vacuities(&schema(), &read(&[invariant]), &read(assumptions), budget);
            all.iter().map(|it| format!("{}: {}", it.claim, it.part.to_text(Language::Spicedb))).collect()
        };
        let never_banned = "document: owner & banned => nil";
        let contradiction = ["document: owner => banned", never_banned];
        let cases: [(&str, &[&str], &[&str]); 12] = [
            ("document: edit => view", &[never_banned], &[]),
            ("document: edit & banned => nil", &[never_banned], &[]),
            ("document: edit => nil", &["document: owner => nil"], &[]),
            ("document: edit => view", &contradiction, &["0: owner", "2: edit"]),
            ("document: edit => view", &["document: owner => nil"], &["1: edit"]),
            ("document: edit & banned => nil", &["document: banned => nil"], &["1: banned"]),
            ("document: org & view => nil", &[], &["0: org & view"]),
            ("document: owner + (org & view) => edit", &[], &["0: org & view"]),
            ("document: view => view - org", &[], &["0: view - org"]),
            ("document: view - org => view", &[], &[]),
            ("document: org->member & view => nil", &[], &[]),
            ("document: view & banned => edit", &[], &["0: view & banned"]),
        ];
        for (invariant, assumptions, expected) in cases {
            assert_eq!(found(invariant, assumptions, &Budget::for_warnings()), expected, "{invariant} {assumptions:?}");
        }
        assert_eq!(found("document: edit => view", &contradiction, &Budget { steps: 0, ..Budget::default() }), [""; 0]);
    }
}
