//! Decides one query ("does the premise imply the conclusion?") for every kind of subject: tries to prove the query,
//! and searches for a counterexample where that fails.
//!
//! Example: `view = viewer` becomes `view = viewer + editor`, where `editor` accepts `user | group#member`. The query
//! is whether the new `view` implies the old one. Subjects are taken in *tiers*, and the first tier is the objects:
//! users, groups and documents. The formulas mention neither groups nor documents as plain subjects, so these two kinds
//! form one *class*, and share one proof. For users the proof fails, which makes their class a *doubt*. The search then
//! finds `document:d#editor@user:ann`. Without a counterexample among the objects, the next tier would follow: usersets
//! such as `group#member`.
//!
//! Invariant: a query is proved only if [`Reasoner::doubts`] or [`Prover::proves_by_shape`] has found a proof for each
//! class of subjects. Running out of steps leaves a class in doubt.

use std::cell::Cell;

use foldhash::{HashMap, HashSet};
use quorate_core::model::{RelationName, TypeName};
use quorate_core::mutant::Mutant;
use quorate_core::schema::Schema;

use crate::budget::{Exhausted, Meter};
use crate::formula::{Formula, Variable};
use crate::inclusion::InclusionCache;
use crate::induction::{Induction, Lemmas};
use crate::proof_result::{Example, ProofResult, Reason};
use crate::query::{Query, Term};
use crate::replay::Replay;
use crate::search::Search;
use crate::subjects::{Askers, Mentions, SubjectKind};
use crate::system::{Cone, System};
use crate::translation::{Reading, Translation};
use crate::vocabulary::{Side, Tier};
use crate::world::{MAX_OBJECTS, StoredContexts, gates};

/// The number of objects of each type that suffices for nearly every counterexample. Larger worlds are searched only if
/// these have none.
const USUAL_OBJECTS: usize = 3;
/// With more classes of subjects than this, one proof for all of them is tried first.
const FEW_CLASSES: usize = 2;
/// If the circuit for worlds with cycles takes more gates than this, worlds without cycles are searched first.
const FEW_GATES: usize = 60_000;
/// The longest chain of objects in a world without cycles.
const LONGEST_CHAIN: usize = 6;
const TIERS: [Tier; 3] = [Tier::Objects, Tier::AcceptedUsersets, Tier::OtherUsersets];

/// Answers queries about two schemas, or about one.
pub(crate) struct Prover<'a> {
    pub(crate) translation: Translation<'a>,
    pub(crate) system: System,
    pub(crate) assumptions: Vec<Query>,
    /// What the assumptions say of each object of a type.
    assumed: Vec<(TypeName, Formula)>,
    /// For each schema, the formulas for which [`Prover::is_closed_to_own_subjects`] is true. Computed on first use.
    closed_to_own_subjects: [Option<HashSet<Formula>>; 2],
    inclusions: InclusionCache,
    lemmas: HashMap<Askers, Lemmas>,
    pub(crate) contexts: StoredContexts,
    pub(crate) replay: Replay<'a>,
}

impl<'a> Prover<'a> {
    /// For comparing two schemas, with every subject.
    pub(crate) fn of_change(old: &'a Schema, new: &'a Schema, meter: &mut Meter<'_>) -> Result<Self, Exhausted> {
        Self::new(Translation::new([old, new], 2, Tier::OtherUsersets, meter)?, meter)
    }

    /// For one schema, with the subjects that it accepts.
    pub(crate) fn of_schema(schema: &'a Schema, meter: &mut Meter<'_>) -> Result<Self, Exhausted> {
        Self::new(Translation::new([schema; 2], 1, Tier::AcceptedUsersets, meter)?, meter)
    }

    fn new(translation: Translation<'a>, meter: &mut Meter<'_>) -> Result<Self, Exhausted> {
        Ok(Self {
            system: System::new(&translation, meter)?,
            assumptions: Vec::new(),
            assumed: Vec::new(),
            closed_to_own_subjects: [None, None],
            inclusions: InclusionCache::new(&translation.subjects),
            lemmas: HashMap::default(),
            contexts: StoredContexts::default(),
            replay: Replay::new(translation.schemas),
            translation,
        })
    }

    /// A relation or permission of one schema, as a side of a query. The term is false if the schema lacks the name.
    pub(crate) fn term(&self, side: Side, object_type: &TypeName, name: &RelationName) -> Term {
        self.term_of(Reading::asked(side, object_type, name))
    }

    pub(crate) fn term_of(&self, reading: Reading) -> Term {
        let variable = self.translation.find(reading.clone());
        Term {
            side: reading.side,
            name: reading.name,
            formula: variable.map_or(Formula::FALSE, |it| self.system.value(it)),
            paradox: variable.and_then(|it| self.system.paradoxes[it.0]),
            is_edited: variable.is_none_or(|it| self.system.is_edited[it.0]),
        }
    }

    /// Adds an assumption about the data. Earlier lemmas stay true, since an assumption only rules data out.
    pub(crate) fn assume(&mut self, assumption: Query) {
        let formulas = &mut self.system.formulas;
        let lacks_premise = formulas.not(assumption.premise.formula);
        let holds = formulas.or(vec![lacks_premise, assumption.conclusion.formula]);
        self.assumed.push((assumption.object_type.clone(), holds));
        self.assumptions.push(assumption);
    }

    /// Whether the query is proved for the subjects up to `last_tier`. Searches no example.
    pub(crate) fn proves(&mut self, query: &Query, last_tier: Tier, meter: &mut Meter<'_>) -> bool {
        let steps = meter.budget.steps_per_query;
        meter.within(steps, |meter| self.first_doubt(query, last_tier, meter)) == Ok(None)
    }

    /// Whether the query is proved for all subjects without a solver.
    pub(crate) fn proves_by_shape(&mut self, query: &Query, meter: &mut Meter<'_>) -> bool {
        let Query { premise, conclusion, .. } = query;
        let Self { translation, system, inclusions, .. } = self;
        let mut tiers = TIERS.into_iter().filter(|tier| *tier <= translation.subjects.last_tier);
        let pair = (premise.formula, conclusion.formula);
        let holds = query.is_evident()
            || (query.paradox().is_none()
                && tiers.all(|tier| inclusions.of_tier(tier).proves(pair, system, &translation.vocabulary, meter)));
        premise.formula == Formula::FALSE || (holds && self.is_closed_to_own_subjects(premise, meter) == Ok(true))
    }

    /// Whether `term` is false for every kind of subject that only the term's own schema defines.
    ///
    /// Suppose that the new schema adds the type `bot`. The old schema denies everything to bots, so "the new `view`
    /// implies the old `view`" also needs that no bot can have the new `view`. A proof by shape does not show that: it
    /// covers only the subjects that both schemas define.
    fn is_closed_to_own_subjects(&mut self, term: &Term, meter: &mut Meter<'_>) -> Result<bool, Exhausted> {
        let Self { translation, system, closed_to_own_subjects, .. } = self;
        let own = || translation.subjects.kinds.iter().filter(|kind| !kind.is_known[1 - term.side]);
        let known = &mut closed_to_own_subjects[term.side];
        if known.is_none() {
            // If the steps run out below, the empty set stays: it proves nothing, and the work is not repeated.
            *known = Some(HashSet::default());
            let mut bodies = system.bodies.clone();
            if own().next().is_some() {
                let cone = system.cone(&translation.vocabulary, bodies.iter().copied(), meter)?;
                for kind in Mentions::of(cone.atoms()).representatives(own()) {
                    let possible = cone.possible(&Askers::Kind(kind.clone()), meter)?;
                    bodies.retain(|body| !possible[cone.index(*body)]);
                }
            }
            *known = Some(bodies.into_iter().collect());
        }
        Ok(known.as_ref().is_some_and(|closed| closed.contains(&term.formula)))
    }

    /// The first tier up to `last_tier` for which the query has no proof; an error if more steps might give one.
    pub(crate) fn first_doubt(
        &mut self,
        query: &Query,
        last_tier: Tier,
        meter: &mut Meter<'_>,
    ) -> Result<Option<Tier>, Exhausted> {
        let (mut reasoner, _) = self.reasoner(query, meter)?;
        for tier in TIERS.into_iter().filter(|tier| *tier <= last_tier) {
            if !reasoner.doubts(tier, 1, meter)?.is_empty() {
                return if reasoner.is_exhausted { Err(Exhausted) } else { Ok(Some(tier)) };
            }
        }
        Ok(None)
    }

    /// Searches the smallest example for the subjects for which there is no proof.
    pub(crate) fn decide(&mut self, query: &Query, meter: &mut Meter<'_>) -> ProofResult {
        let steps = meter.budget.steps_per_query;
        let verdict = meter.within(steps, |meter| self.decide_by_tiers(query, meter));
        verdict.unwrap_or(ProofResult::Undecided(Reason::OutOfBudget))
    }

    fn decide_by_tiers(&mut self, query: &Query, meter: &mut Meter<'_>) -> Result<ProofResult, Exhausted> {
        let (mut reasoner, contexts) = self.reasoner(query, meter)?;
        let mut unproved = Vec::new();
        let most = meter.budget.objects_per_type.min(MAX_OBJECTS);
        let usual = most.clamp(1, USUAL_OBJECTS);
        let mut searched = Ok(usual);
        for tier in TIERS {
            // A counterexample for a userset that no relation accepts would hide that real subjects are still
            // undecided.
            if tier == Tier::OtherUsersets && !unproved.is_empty() {
                break;
            }
            let doubts = reasoner.doubts(tier, usize::MAX, meter)?;
            match reasoner.example(&doubts, usual, contexts, meter) {
                Ok(Some(example)) => {
                    // Prefer a counterexample for an earlier tier, such as a user, even if it needs a larger world.
                    let larger = (most > usual).then(|| reasoner.example(&unproved, most, contexts, meter).ok()?);
                    return Ok(larger
                        .flatten()
                        .unwrap_or(example)
                        .after_proofs_below(unproved.first().map_or(tier, |it| it.tier)));
                }
                Ok(None) => unproved.extend(doubts),
                Err(Exhausted) => {
                    unproved.extend(doubts);
                    searched = Err(Exhausted);
                    break;
                }
            }
        }
        let Some(tier) = unproved.first().map(|kind| kind.tier) else { return Ok(ProofResult::Proved) };
        if let Some(Reading { object_type, name, .. }) =
            reasoner.paradox.and_then(|it| reasoner.translation.reading(it))
        {
            return Ok(ProofResult::Undecided(Reason::ExcludesItself {
                object_type: object_type.clone(),
                name: name.clone(),
            }));
        }
        if let Some(name) = reasoner.cone.changed_caveat() {
            return Ok(ProofResult::Undecided(Reason::ChangedCaveat(name.clone())));
        }
        let mut objects_per_type = searched?;
        if most > usual {
            match reasoner.example(&unproved, most, contexts, meter) {
                Ok(Some(example)) => return Ok(example.after_proofs_below(tier)),
                Ok(None) => objects_per_type = most,
                Err(Exhausted) => {}
            }
        }
        // Search the tier that the loop skipped: `NoExample` would be untrue if that tier has a counterexample.
        if tier != Tier::OtherUsersets {
            let doubts = reasoner.doubts(Tier::OtherUsersets, usize::MAX, meter);
            if let Ok(Some(example)) = doubts.and_then(|it| reasoner.example(&it, objects_per_type, contexts, meter)) {
                return Ok(example.after_proofs_below(tier));
            }
        }
        Ok(ProofResult::NoExample { objects_per_type, lacks_values: reasoner.lacks_values.get() })
    }

    fn reasoner<'p>(
        &'p mut self,
        query: &'p Query,
        meter: &mut Meter<'_>,
    ) -> Result<(Reasoner<'p>, &'p mut StoredContexts), Exhausted> {
        let Self { translation, system, assumptions, assumed, inclusions, lemmas, contexts, replay, .. } = self;
        let sides = [query.premise.formula, query.conclusion.formula];
        let cone = system.cone(&translation.vocabulary, assumed.iter().map(|it| it.1).chain(sides), meter)?;
        let paradox = query.paradox().or_else(|| assumptions.iter().find_map(Query::paradox));
        let mentions = Mentions::of(cone.atoms());
        let reasoner = Reasoner {
            query,
            translation,
            system,
            assumptions,
            assumed,
            inclusions,
            lemmas,
            replay,
            cone,
            mentions,
            paradox,
            lacks_values: Cell::new(false),
            is_exhausted: false,
        };
        Ok((reasoner, contexts))
    }
}

/// The state of the work on one query: its proofs, and the search for its counterexample.
struct Reasoner<'p> {
    query: &'p Query,
    translation: &'p Translation<'p>,
    system: &'p System,
    assumptions: &'p [Query],
    assumed: &'p [(TypeName, Formula)],
    inclusions: &'p mut InclusionCache,
    lemmas: &'p mut HashMap<Askers, Lemmas>,
    replay: &'p Replay<'p>,
    cone: Cone<'p>,
    mentions: Mentions<'p>,
    /// A variable that excludes itself, and that the query or an assumption depends on.
    paradox: Option<Variable>,
    /// Whether a search has skipped a world because no parameter values gave its caveats the required results.
    lacks_values: Cell<bool>,
    /// Whether the last attempt at a proof ran out of steps.
    is_exhausted: bool,
}

impl<'p> Reasoner<'p> {
    /// The classes of the tier for which the query has no proof, at most `limit`. One kind of subject represents each
    /// class.
    fn doubts(&mut self, tier: Tier, limit: usize, meter: &mut Meter<'_>) -> Result<Vec<&'p SubjectKind>, Exhausted> {
        let Query { premise, conclusion, .. } = self.query;
        let translation = self.translation;
        let kinds = translation.subjects.candidates(tier, &self.mentions);
        meter.spend(1 + kinds.len() / 4)?;
        let is_shared = |kind: &SubjectKind| kind.is_known[conclusion.side];
        let is_evident = self.query.is_evident() || self.is_included(&Askers::Tier(tier), meter);
        let asking = kinds.into_iter().filter(|kind| kind.is_known[premise.side] && !(is_evident && is_shared(kind)));
        let mut classes = self.mentions.representatives(asking);
        if tier == Tier::Objects {
            classes.retain(|kind| !self.is_included(&Askers::Kind((*kind).clone()), meter));
        }
        let is_worth_trying = classes.iter().filter(|kind| is_shared(kind)).count() > FEW_CLASSES;
        if is_worth_trying && self.proves(Askers::Tier(tier), conclusion.formula, meter) {
            classes.retain(|kind| !is_shared(kind));
        }
        let mut doubts = Vec::new();
        for kind in classes {
            let askers = Askers::Kind(kind.clone());
            let conclusion = if is_shared(kind) { conclusion.formula } else { Formula::FALSE };
            let is_possible = self.cone.possible(&askers, meter)?[self.cone.index(premise.formula)];
            if is_possible && !self.proves(askers, conclusion, meter) {
                doubts.push(kind);
            }
            if doubts.len() == limit {
                break;
            }
        }
        Ok(doubts)
    }

    /// Whether the structure of premise and conclusion proves the query, for those `askers` that both schemas define.
    fn is_included(&mut self, askers: &Askers, meter: &mut Meter<'_>) -> bool {
        let pair = (self.query.premise.formula, self.query.conclusion.formula);
        self.paradox.is_none()
            && self.inclusions.of(askers).is_some_and(|it| it.proves(pair, self.system, self.cone.vocabulary, meter))
    }

    /// Tries a proof by induction. Spends at most a third of the remaining steps, to leave some for a counterexample.
    fn proves(&mut self, askers: Askers, conclusion: Formula, meter: &mut Meter<'_>) -> bool {
        self.is_exhausted = false;
        if self.paradox.is_some() {
            return false;
        }
        let Query { object_type, premise, .. } = self.query;
        let lemmas = self.lemmas.entry(askers.clone()).or_default();
        let inclusions = self.inclusions.of(&askers);
        let induction = Induction::new(self.system, self.cone.vocabulary, self.assumed, &askers, lemmas, inclusions);
        let proved =
            meter.within(meter.left() / 3, |it| induction.proves(object_type, premise.formula, conclusion, it));
        self.is_exhausted = proved.is_err();
        if Mutant::ExhaustionProves.is_on() {
            return proved.unwrap_or(true);
        }
        proved.unwrap_or(false)
    }

    /// The smallest example for subjects of the first tier of `kinds` that has one.
    fn example(
        &self,
        kinds: &[&SubjectKind],
        size: usize,
        contexts: &mut StoredContexts,
        meter: &mut Meter<'_>,
    ) -> Result<Option<Example>, Exhausted> {
        let Self { query, assumptions, assumed, replay, .. } = *self;
        let has_paradox = self.paradox.is_some();
        let search = Search {
            query,
            cone: &self.cone,
            assumptions,
            assumed,
            replay,
            size,
            is_acyclic: false,
            has_paradox,
            lacks_values: &self.lacks_values,
        };
        let gates = gates(&self.cone, size);
        let mut best = None;
        for tier in kinds.chunk_by(|a, b| a.tier == b.tier) {
            if gates > FEW_GATES {
                for (size, kind) in (2..=LONGEST_CHAIN).flat_map(|size| tier.iter().map(move |kind| (size, kind))) {
                    let result = Search { size, is_acyclic: true, ..search }.improve(kind, &mut best, contexts, meter);
                    if best.is_some() {
                        return Ok(best);
                    }
                    result?;
                }
            }
            if gates as u64 > meter.left() {
                return Err(Exhausted);
            }
            let result = tier.iter().try_for_each(|kind| search.improve(kind, &mut best, contexts, meter));
            if best.is_some() {
                break;
            }
            result?;
        }
        Ok(best)
    }
}
