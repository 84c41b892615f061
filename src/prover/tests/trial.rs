//! Runs a *trial*: compares the prover's verdicts on one test case with the counterexamples that the brute-force search
//! has found, and counts the outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::schema::{Implication, Member, Rewrite, Schema};
use rand::rngs::StdRng;

use super::changes::operands_mut;

use super::generator::{member_mut, member_names};
use super::search::{Case, Query, Refutation, Refutations, SubjectClass};
use super::text::{claim_text, language};
use super::worlds::World;
use crate::{Budget, Example, Finding, FindingKind, ProofResult, Reason, compare, decide_invariants, findings};

/// How often each thing happened.
#[derive(Debug, Default)]
pub(super) struct Tally(pub(super) BTreeMap<&'static str, usize>);

impl Tally {
    pub(super) fn add(&mut self, what: &'static str, count: usize) {
        *self.0.entry(what).or_default() += count;
    }

    pub(super) fn get(&self, what: &str) -> usize {
        self.0.get(what).copied().unwrap_or_default()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultKind {
    FalseProof,
    FalseExample,
    UnfairReason,
    /// A smaller example exists, or one with a plainer subject.
    PoorExample,
    MissedExample,
}

#[derive(Debug)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) text: String,
}

/// A case with what the search has found out about it.
pub(super) struct Trial {
    pub(super) case: Case,
    pub(super) refutations: Vec<Refutations>,
    pub(super) worlds: usize,
}

impl Case {
    /// For each member, by type and name: its gains, and then its losses.
    pub(super) fn of_change(old: Schema, new: Schema) -> Self {
        let definitions = old.definitions.values().chain(new.definitions.values());
        let members: BTreeSet<_> =
            definitions.flat_map(|of| member_names(of).into_iter().map(|it| (&of.name, it))).collect();
        let mut queries = Vec::new();
        for (object_type, name) in members {
            queries.extend([("gains", 1), ("losses", 0)].map(|(word, side)| Query {
                name: format!("{word} {object_type}#{name}"),
                object_type: object_type.clone(),
                has: (side, Rewrite::Computed(name.clone())),
                lacks: (1 - side, Rewrite::Computed(name.clone())),
            }));
        }
        Self { schemas: vec![Arc::new(old), Arc::new(new)], assumptions: Vec::new(), queries }
    }

    pub(super) fn of_claims(schema: Schema, claims: Vec<Implication>, assumptions: Vec<Implication>) -> Self {
        let query = |claim: Implication| Query {
            name: claim_text(&claim, language(&schema)),
            object_type: claim.object_type,
            has: (0, claim.premise),
            lacks: (0, claim.conclusion),
        };
        let queries = claims.into_iter().map(query).collect();
        Self { schemas: vec![Arc::new(schema)], assumptions, queries }
    }

    /// What the prover says of each query, and its steps.
    pub(super) fn verdicts(&self, budget: &Budget) -> (Vec<ProofResult>, u64) {
        if let [old, new] = &self.schemas[..] {
            let comparison = compare(old, new, budget);
            let names = comparison.members.iter().map(|it| format!("gains {}#{}", it.object_type, it.name));
            assert!(names.eq(self.queries.iter().step_by(2).map(|it| it.name.clone())), "{comparison:?}\n{self}");
            return (comparison.members.into_iter().flat_map(|it| [it.gains, it.losses]).collect(), comparison.steps);
        }
        let claims = self.queries.iter().cloned().map(|Query { object_type, has, lacks, .. }| Implication {
            object_type,
            premise: has.1,
            conclusion: lacks.1,
        });
        let decided = decide_invariants(&self.schemas[0], &claims.collect::<Vec<_>>(), &self.assumptions, budget);
        assert_eq!(decided.verdicts.len(), self.queries.len());
        (decided.verdicts, decided.steps)
    }

    /// What is wrong with an example or a reason by itself, without a search.
    pub(super) fn flaw(&self, query: &Query, verdict: &ProofResult) -> Option<(FaultKind, String)> {
        match verdict {
            ProofResult::Proved | ProofResult::NoExample { .. } | ProofResult::Undecided(Reason::OutOfBudget) => None,
            ProofResult::Example(example) => {
                let shown = refutation_of(example);
                let stored = &shown.world.relationships;
                let keys: BTreeSet<_> = stored.iter().map(|it| &it.key).collect();
                let is_accepted =
                    stored.iter().all(|it| self.schemas.iter().any(|schema| schema.check_tuple(it).is_ok()));
                let is_true = keys.len() == stored.len() && is_accepted && self.is_example(query, &shown);
                (!is_true).then(|| (FaultKind::FalseExample, shown.to_string()))
            }
            ProofResult::Undecided(reason @ Reason::ExcludesItself { object_type, name }) => {
                let member = (object_type.clone(), name.clone());
                let is_fair = self.self_excluding().contains(&member);
                (!is_fair).then(|| (FaultKind::UnfairReason, format!("{reason:?}")))
            }
            ProofResult::Undecided(reason @ Reason::ChangedCaveat(name)) => {
                let caveats: Vec<_> = self.schemas.iter().filter_map(|it| it.caveats.get(name)).collect();
                let is_fair = matches!(caveats[..], [old, new] if old != new);
                (!is_fair).then(|| (FaultKind::UnfairReason, format!("{reason:?}")))
            }
        }
    }
}

fn refutation_of(example: &Example) -> Refutation {
    let world = World { relationships: example.relationships.clone(), context: example.context.clone() };
    Refutation { resource: example.resource.clone(), subject: example.subject.clone(), world }
}

impl Trial {
    /// Only comparisons speak of usersets that no relation accepts.
    pub(super) fn new(case: Case, rng: &mut StdRng, batches: usize) -> Self {
        let last = if case.schemas.len() == 2 { SubjectClass::OtherUserset } else { SubjectClass::AcceptedUserset };
        let (refutations, worlds) = case.search(rng, last, batches);
        Self { case, refutations, worlds }
    }

    /// The refutation of something that `verdict` says is proved.
    pub(super) fn contradiction(&self, query: usize, verdict: &ProofResult) -> Option<&Refutation> {
        let classes = match verdict {
            ProofResult::Proved => 3,
            ProofResult::Example(example) if example.is_only_for_unaccepted_usersets => 2,
            ProofResult::Example(example) if example.subject.relation.is_some() && !example.is_open_for_objects => 1,
            ProofResult::Example(_) | ProofResult::NoExample { .. } | ProofResult::Undecided(_) => 0,
        };
        let refutation = self.refutations[query][..classes].iter().flatten().next()?;
        assert!(self.case.confirms(&self.case.queries[query], refutation), "{refutation}\n{}", self.case);
        Some(refutation)
    }

    pub(super) fn faults(&self, verdicts: &[ProofResult], tally: &mut Tally) -> Vec<Fault> {
        tally.add("worlds", self.worlds);
        let mut faults = Vec::new();
        for (index, (query, verdict)) in self.case.queries.iter().zip(verdicts).enumerate() {
            tally.add(self.label(index, verdicts), 1);
            let false_proof = self.contradiction(index, verdict).map(|it| (FaultKind::FalseProof, it.to_string()));
            let fault =
                false_proof.or_else(|| self.case.flaw(query, verdict)).or_else(|| self.shortfall(index, verdict));
            faults.extend(
                fault.map(|(kind, text)| Fault { kind, text: format!("{}: {text}\n{}", query.name, self.case) }),
            );
        }
        faults
    }

    /// Whether a better example exists than the prover has given.
    fn shortfall(&self, index: usize, verdict: &ProofResult) -> Option<(FaultKind, String)> {
        let case = &self.case;
        let query = &case.queries[index];
        let found = self.refutations[index].iter().flatten().next();
        let rank = |it: &Refutation| (case.class(&it.subject), it.world.relationships.len());
        let (kind, better) = match verdict {
            ProofResult::Proved | ProofResult::Undecided(_) => return None,
            ProofResult::NoExample { .. } => (FaultKind::MissedExample, vec![found?.clone()]),
            ProofResult::Example(example) => {
                let shown = refutation_of(example);
                let without = |index| {
                    let mut smaller = shown.clone();
                    smaller.world.relationships.remove(index);
                    smaller
                };
                match found.filter(|it| rank(it) <= rank(&shown)) {
                    Some(found) if rank(found) == rank(&shown) => return None,
                    found => {
                        let parts = (0..example.relationships.len()).map(without);
                        (FaultKind::PoorExample, found.cloned().into_iter().chain(parts).collect())
                    }
                }
            }
        };
        // No example rests on the difference between two versions of a caveat, or on what the engine makes of a paradox.
        let is_changed = |name| {
            case.schemas
                .iter()
                .filter_map(|it| it.caveats.get(name))
                .collect::<Vec<_>>()
                .windows(2)
                .any(|it| it[0] != it[1])
        };
        if case.schemas[0].caveats.keys().any(is_changed) || !case.self_excluding().is_empty() {
            return None;
        }
        let better = better.iter().find(|it| case.is_example(query, it))?;
        let shown = if let ProofResult::Example(example) = verdict {
            refutation_of(example).to_string()
        } else {
            "nothing".to_owned()
        };
        Some((kind, format!("{shown}\nrather than {better}")))
    }

    fn label(&self, query: usize, verdicts: &[ProofResult]) -> &'static str {
        let is_refuted = self.refutations[query].iter().any(Option::is_some);
        match &verdicts[query] {
            ProofResult::Proved if !self.case.assumptions.is_empty() => "proved under assumptions",
            ProofResult::Proved if self.case.schemas.len() == 1 => "proved claim",
            ProofResult::Proved if verdicts[query ^ 1].is_proved() => "proved both ways",
            ProofResult::Proved => "proved one way",
            ProofResult::Example(_) if !is_refuted => "example that the search missed",
            ProofResult::Example(example) if example.subject.relation.is_some() => "example for a userset",
            ProofResult::Example(example) if example.relationships.len() > 3 => "example of four relationships or more",
            ProofResult::Example(_) => "example",

            ProofResult::NoExample { .. } => "no example",
            ProofResult::Undecided(Reason::ExcludesItself { .. }) => "undecided: excludes itself",
            ProofResult::Undecided(Reason::ChangedCaveat(_)) => "undecided: changed caveat",
            ProofResult::Undecided(Reason::OutOfBudget) => "undecided: out of budget",
        }
    }
}

/// Two kinds of warnings are proofs too: that no object has a permission, and that it is the same without an operand.
pub(super) fn false_warnings(schema: &Schema, rng: &mut StdRng, batches: usize, tally: &mut Tally) -> Vec<Fault> {
    let mut faults = Vec::new();
    for finding in findings(schema, &Budget::for_warnings()).found {
        let Finding { object_type, permission, leaf, kind } = &finding;
        let (case, last) = match kind {
            FindingKind::NobodyCanHave => {
                tally.add("warning: nobody can have it", 1);
                let premise = Rewrite::Computed(permission.clone());
                let claim = Implication { object_type: object_type.clone(), premise, conclusion: Rewrite::Nil };
                (Case::of_claims(schema.clone(), vec![claim], Vec::new()), SubjectClass::Object)
            }
            FindingKind::OperandNeverMatters(operand) => {
                tally.add("warning: an operand never matters", 1);
                let mut shorter = schema.clone();
                let Member::Permission(it) = member_mut(&mut shorter, object_type, permission) else {
                    panic!("{finding:?}")
                };
                assert!(remove(&mut it.rewrite, operand, leaf.expect("an operand has a place")), "{finding:?}");
                (Case::of_change(schema.clone(), shorter), SubjectClass::AcceptedUserset)
            }
            FindingKind::ArrowIgnoresSubject { .. } => continue,
        };
        let (refutations, worlds) = case.search(rng, last, batches);
        tally.add("worlds", worlds);
        let mut refuted =
            case.queries.iter().zip(&refutations).filter_map(|(it, found)| Some((it, found.iter().flatten().next()?)));
        if let Some((query, refutation)) = refuted.next() {
            assert!(case.confirms(query, refutation), "{refutation}\n{case}");
            let text = format!("{finding:?}, but {}: {refutation}\n{case}", query.name);
            faults.push(Fault { kind: FaultKind::FalseProof, text });
        }
    }
    faults
}

/// Takes the operand that begins at the leaf `first` out of `rewrite`, and says whether it was there.
fn remove(rewrite: &mut Rewrite, operand: &Rewrite, mut first: usize) -> bool {
    let mut operands = operands_mut(rewrite);
    let mut index = 0;
    while let Some(leaves) = operands.get(index).map(|it| it.leaves().len()).filter(|leaves| *leaves <= first) {
        first -= leaves;
        index += 1;
    }
    match operands.get_mut(index) {
        None => return false,
        Some(part) if first > 0 || **part != *operand => return remove(part, operand, first),
        Some(_) => {}
    }
    match rewrite {
        Rewrite::Union(operands) | Rewrite::Intersection(operands) => drop(operands.remove(index)),
        Rewrite::Exclusion(base, _) if index == 1 => *rewrite = (**base).clone(),
        _ => return false,
    }
    true
}
