//! Decides one question for every kind of subject: tries to prove it, and searches an example where that fails.
//!
//! Invariant: a question is proved only if [`Reasoner::doubts`] has found a proof for each class of subjects. Running out of
//! steps leaves a class in doubt.

use std::cell::Cell;

use foldhash::HashMap;
use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::Schema;

use crate::budget::{Exhausted, Meter};
use crate::formula::{Formula, Variable};
use crate::induction::{Induction, Lemmas};
use crate::mutants::Mutant;
use crate::replay::Replay;
use crate::search::Search;
use crate::subjects::{Askers, Mentions, SubjectKind, Tier};
use crate::system::{Cone, System};
use crate::translation::{Reading, Translation};
use crate::verdict::{Example, Reason, Verdict};
use crate::vocabulary::Side;
use crate::world::StoredContexts;

/// The objects of each type that suffice for nearly every example. More are tried only if these give none.
const USUAL_OBJECTS: usize = 3;
/// With more classes of subjects than this, one proof for all of them is tried first.
const FEW_CLASSES: usize = 2;
const TIERS: [Tier; 3] = [Tier::Objects, Tier::AcceptedUsersets, Tier::OtherUsersets];

/// One side of a question.
#[derive(Debug, Clone)]
pub(crate) struct Term {
    pub(crate) side: Side,
    /// What the engine is asked for.
    pub(crate) name: RelationName,
    pub(crate) formula: Formula,
    /// A variable that it depends on, and that excludes itself.
    pub(crate) paradox: Option<Variable>,
    /// Whether it depends on a member that differs between the schemas.
    is_edited: bool,
}

/// Whether each subject that has the premise on an object of the type has the conclusion there.
#[derive(Debug, Clone)]
pub(crate) struct Question {
    pub(crate) object_type: TypeName,
    pub(crate) premise: Term,
    pub(crate) conclusion: Term,
}

impl Question {
    fn paradox(&self) -> Option<Variable> {
        self.premise.paradox.or(self.conclusion.paradox)
    }

    /// Whether it holds without any search, for subjects that both schemas know. Where a member excludes itself, the engine's
    /// answer can depend on the order of operands, which formulas do not keep; so there, the definitions must be equal too.
    fn is_evident(&self) -> bool {
        let Self { premise, conclusion, .. } = self;
        let is_same_rule = premise.name == conclusion.name && !premise.is_edited && !conclusion.is_edited;
        premise.formula == conclusion.formula && (self.paradox().is_none() || is_same_rule)
    }
}

/// Answers questions about two schemas, or about one.
pub(crate) struct Prover<'a> {
    pub(crate) translation: Translation<'a>,
    pub(crate) system: System,
    assumptions: Vec<Question>,
    /// What the assumptions say of each object of a type.
    assumed: Vec<(TypeName, Formula)>,
    /// Whether each schema knows every kind of subject.
    knows_all: [bool; 2],
    lemmas: HashMap<Askers, Lemmas>,
    contexts: StoredContexts,
    replay: Replay<'a>,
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
            knows_all: [0, 1].map(|side| translation.subjects.kinds.iter().all(|kind| kind.is_known[side])),
            lemmas: HashMap::default(),
            contexts: StoredContexts::default(),
            replay: Replay::new(translation.schemas),
            translation,
        })
    }

    /// A member of one schema. Nobody has it if the schema lacks it.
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

    /// Takes a claim for granted. Lemmas stay true, since there is only less data to consider.
    pub(crate) fn assume(&mut self, assumption: Question) {
        let formulas = &mut self.system.formulas;
        let lacks_premise = formulas.not(assumption.premise.formula);
        let holds = formulas.or(vec![lacks_premise, assumption.conclusion.formula]);
        self.assumed.push((assumption.object_type.clone(), holds));
        self.assumptions.push(assumption);
    }

    /// Whether the question is proved for the subjects up to `last_tier`. Searches no example.
    pub(crate) fn proves(&mut self, question: &Question, last_tier: Tier, meter: &mut Meter<'_>) -> bool {
        let steps = meter.budget.steps_per_question;
        let proved = meter.within(steps, |meter| -> Result<bool, Exhausted> {
            let (mut reasoner, _) = self.reasoner(question, meter)?;
            for tier in TIERS.into_iter().filter(|tier| *tier <= last_tier) {
                if !reasoner.doubts(tier, 1, meter)?.is_empty() {
                    return Ok(false);
                }
            }
            Ok(true)
        });
        proved == Ok(true)
    }

    pub(crate) fn decide(&mut self, question: &Question, meter: &mut Meter<'_>) -> Verdict {
        let is_evident = question.is_evident() && self.knows_all[question.conclusion.side];
        if is_evident || question.premise.formula == Formula::FALSE {
            return Verdict::Proved;
        }
        let steps = meter.budget.steps_per_question;
        let verdict = meter.within(steps, |meter| self.decide_by_tiers(question, meter));
        verdict.unwrap_or(Verdict::NotJudged(Reason::OutOfBudget))
    }

    fn decide_by_tiers(&mut self, question: &Question, meter: &mut Meter<'_>) -> Result<Verdict, Exhausted> {
        let (mut reasoner, contexts) = self.reasoner(question, meter)?;
        let mut unproved = Vec::new();
        let most = meter.budget.objects_per_type;
        let usual = most.clamp(1, USUAL_OBJECTS);
        let mut searched = Ok(usual);
        for tier in TIERS {
            // Such a userset would only hide that nothing is known of the subjects that matter.
            if tier == Tier::OtherUsersets && !unproved.is_empty() {
                break;
            }
            let doubts = reasoner.doubts(tier, usize::MAX, meter)?;
            match reasoner.example(&doubts, usual, contexts, meter) {
                Ok(Some(example)) => {
                    // A larger example for an object says more than one for a userset.
                    let larger = (most > usual).then(|| reasoner.example(&unproved, most, contexts, meter).ok()?);
                    return Ok(with_example(larger.flatten().unwrap_or(example), tier));
                }
                Ok(None) => unproved.extend(doubts),
                Err(Exhausted) => {
                    unproved.extend(doubts);
                    searched = Err(Exhausted);
                    break;
                }
            }
        }
        let Some(tier) = unproved.first().map(|kind| kind.tier) else { return Ok(Verdict::Proved) };
        if let Some(Reading { object_type, name, .. }) =
            reasoner.paradox.and_then(|it| reasoner.translation.reading(it))
        {
            return Ok(Verdict::NotJudged(Reason::ExcludesItself {
                object_type: object_type.clone(),
                name: name.clone(),
            }));
        }
        if let Some(name) = reasoner.cone.changed_caveat() {
            return Ok(Verdict::NotJudged(Reason::ChangedCaveat(name.clone())));
        }
        let mut objects_per_type = searched?;
        if most > usual {
            match reasoner.example(&unproved, most, contexts, meter) {
                Ok(Some(example)) => return Ok(with_example(example, tier)),
                Ok(None) => objects_per_type = most,
                Err(Exhausted) => {}
            }
        }
        // The usersets that were left out come last: "no example" would be untrue if they have one.
        if tier != Tier::OtherUsersets {
            let doubts = reasoner.doubts(Tier::OtherUsersets, usize::MAX, meter);
            if let Ok(Some(example)) = doubts.and_then(|it| reasoner.example(&it, objects_per_type, contexts, meter)) {
                return Ok(with_example(example, tier));
            }
        }
        Ok(Verdict::NoExample { objects_per_type, lacks_values: reasoner.lacks_values.get() })
    }

    fn reasoner<'p>(
        &'p mut self,
        question: &'p Question,
        meter: &mut Meter<'_>,
    ) -> Result<(Reasoner<'p>, &'p mut StoredContexts), Exhausted> {
        let Self { translation, system, assumptions, assumed, lemmas, contexts, replay, knows_all: _ } = self;
        let sides = [question.premise.formula, question.conclusion.formula];
        let cone = system.cone(&translation.vocabulary, assumed.iter().map(|it| it.1).chain(sides), meter)?;
        let paradox = question.paradox().or_else(|| assumptions.iter().find_map(Question::paradox));
        let mentions = Mentions::of(cone.atoms());
        let reasoner = Reasoner {
            question,
            translation,
            system,
            assumptions,
            assumed,
            lemmas,
            replay,
            cone,
            mentions,
            paradox,
            lacks_values: Cell::new(false),
        };
        Ok((reasoner, contexts))
    }
}

/// `tier` is the first for which the question is not proved, or that of the example.
fn with_example(example: Example, tier: Tier) -> Verdict {
    Verdict::Example(Box::new(Example { is_only_for_unaccepted_usersets: tier == Tier::OtherUsersets, ..example }))
}

/// The work on one question.
struct Reasoner<'p> {
    question: &'p Question,
    translation: &'p Translation<'p>,
    system: &'p System,
    assumptions: &'p [Question],
    assumed: &'p [(TypeName, Formula)],
    lemmas: &'p mut HashMap<Askers, Lemmas>,
    replay: &'p Replay<'p>,
    cone: Cone<'p>,
    mentions: Mentions<'p>,
    /// A variable that excludes itself, and that the question or an assumption depends on.
    paradox: Option<Variable>,
    /// Whether a search has passed over a world for want of values.
    lacks_values: Cell<bool>,
}

impl<'p> Reasoner<'p> {
    /// A kind for each class of the tier for which there is no proof, but at most `limit`.
    fn doubts(&mut self, tier: Tier, limit: usize, meter: &mut Meter<'_>) -> Result<Vec<&'p SubjectKind>, Exhausted> {
        let Question { premise, conclusion, .. } = self.question;
        let kinds = &self.translation.subjects.kinds;
        let kinds = &kinds[kinds.partition_point(|it| it.tier < tier)..kinds.partition_point(|it| it.tier <= tier)];
        meter.spend(1 + kinds.len() / 4)?;
        let is_shared = |kind: &SubjectKind| kind.is_known[conclusion.side];
        let is_evident = self.question.is_evident();
        let asking = kinds.iter().filter(|kind| kind.is_known[premise.side] && !(is_evident && is_shared(kind)));
        let mut classes = self.mentions.representatives(asking);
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

    /// One attempt may take a part of the steps only, so that an example can still be found.
    fn proves(&mut self, askers: Askers, conclusion: Formula, meter: &mut Meter<'_>) -> bool {
        if self.paradox.is_some() {
            return false;
        }
        let Question { object_type, premise, .. } = self.question;
        let lemmas = self.lemmas.entry(askers.clone()).or_default();
        let induction = Induction::new(self.system, self.cone.vocabulary, self.assumed, &askers, lemmas);
        let proved =
            meter.within(meter.left() / 3, |it| induction.proves(object_type, premise.formula, conclusion, it));
        proved.unwrap_or(Mutant::ExhaustionProves.is_on())
    }

    /// The smallest example for subjects of the first tier of `kinds` that has one.
    fn example(
        &self,
        kinds: &[&SubjectKind],
        size: usize,
        contexts: &mut StoredContexts,
        meter: &mut Meter<'_>,
    ) -> Result<Option<Example>, Exhausted> {
        let Self { question, assumptions, assumed, replay, .. } = *self;
        let has_paradox = self.paradox.is_some();
        let search = Search {
            question,
            cone: &self.cone,
            assumptions,
            assumed,
            replay,
            size,
            has_paradox,
            lacks_values: &self.lacks_values,
        };
        let mut best = None;
        for tier in kinds.chunk_by(|a, b| a.tier == b.tier) {
            let result = tier.iter().try_for_each(|kind| search.improve(kind, &mut best, contexts, meter));
            if best.is_some() {
                break;
            }
            result?;
        }
        Ok(best)
    }
}
