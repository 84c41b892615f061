//! The schema prover's main proof method: shows by induction, with a SAT solver, that no object in any data meets some
//! conditions, such as "has `edit` but not `view`". An object's *neighbours* are the objects that its relationships
//! lead to, a *label* is a kind of relationship, and a *member* is a relation or permission.
//!
//! Example: `edit = owner + parent->edit` and `view = owner + parent->view`. Suppose that a folder has `edit` but not
//! `view`. Then `owner` is false there, so some parent has `edit`, and no parent has `view`. That parent meets the same
//! conditions, and has `edit` by a shorter chain. Chains cannot shrink for ever, so there is no such folder.
//!
//! A *goal* says which formulas hold of an object and which do not. The solver chooses values for the object's own facts,
//! and for what its neighbours have. Each neighbour that the choice demands is a goal too. If one of them is refuted, the
//! solver learns so and chooses again. When no choice is left, the goal is refuted.
//!
//! # Why a refuted goal has no instance
//! No member here excludes itself, so the solution of the equations is the limit of *stages*: at stage 0 each variable is
//! empty; at stage n + 1 it is its right side at stage n, where everything below a negation has its final value. Some
//! conditions of a goal *descend*. An *instance at stage n* is an object that meets all conditions, and those that descend
//! already at stage n. Data is finite, so each instance is one at some stage.
//!
//! Take an instance at stage n, and give each literal of the [`Frame`] its true value: the exact ones as in the solution, the
//! early ones as at stage n. Every clause is then true, so the solver cannot run out of choices:
//! 1. *Gates and assumptions* are true by their meaning. What holds early holds exactly, since stages only grow.
//! 2. *A neighbour.* If `Any` holds or `Every` does not, a neighbour with that label exists. It meets what each true `Every`
//!    and each false `Any` of the same label say, and shares the facts that are about no object. If that is refuted without
//!    a hypothesis, these exact literals are not all true.
//! 3. *Descent.* What the neighbour has because of an early literal, it has at stage n − 1. Only that descends. If nothing
//!    does, the neighbour's goal *restarts*: it is refuted for all stages, without the hypotheses before it.
//! 4. *The hypothesis.* By induction on n, an unfinished goal has no instance at an earlier stage than its own. That
//!    refutes a later goal that has all its conditions, each descending that descends there, if no restart lies between
//!    them. This is known of early neighbours only, so the clause has the early literals.
//! 5. *Cores.* Once a goal is refuted, its own hypothesis is true at every stage. Unless an earlier goal's was used too,
//!    all clauses are then true of every object, and the conditions in the solver's core are refuted by themselves.
//! 6. *Lemmas.* A refutation is remembered only if it needs the hypothesis of no unfinished goal.
//!
//! A goal that is not refuted is *open*, which claims nothing. The method does not know that the subject is only one object,
//! that a relationship has only one caveat, or what caveats compute; otherwise an open goal has an instance.

use std::collections::BTreeMap;

use foldhash::{HashMap, HashSet};
use quorate_core::model::TypeName;
use quorate_core::mutant::Mutant;

use crate::budget::{Exhausted, Meter};
use crate::circuit::{Circuit, Lit};
use crate::formula::{Formula, Node, index_in};
use crate::inclusion::Inclusions;
use crate::subjects::Askers;
use crate::system::System;
use crate::vocabulary::{LabelId, Vocabulary};

/// The most unfinished goals, which bounds the recursion.
const MAX_DEPTH: usize = 128;

/// A formula, and whether it holds.
type Condition = (Formula, bool);

/// Conditions on one object. To refute the goal is to show that no object meets them all.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Goal {
    object_type: TypeName,
    /// Sorted.
    conditions: Vec<Condition>,
    /// Those of the conditions that descend; sorted.
    descending: Vec<Condition>,
}

#[derive(Debug)]
enum Outcome {
    Refuted {
        /// The conditions that suffice for the refutation; sorted.
        core: Vec<Condition>,
        /// The depth of the first unfinished goal whose hypothesis is needed.
        hypothesis: Option<usize>,
    },
    Open,
}

/// What is known about one kind of subject, under one set of assumptions.
#[derive(Debug, Default)]
pub(crate) struct Lemmas {
    /// Conditions that no object of the type meets, by the first of them.
    refuted: HashMap<(TypeName, Condition), Vec<Vec<Condition>>>,
    open: HashSet<Goal>,
}

pub(crate) struct Induction<'a> {
    system: &'a System,
    vocabulary: &'a Vocabulary,
    /// What holds of each object of a type.
    assumptions: &'a [(TypeName, Formula)],
    askers: &'a Askers,
    lemmas: &'a mut Lemmas,
    /// Proofs by structure, which cover at least the askers.
    inclusions: Option<&'a mut Inclusions>,
    unfinished: Vec<Goal>,
    /// The goals that this attempt has added to the open ones, in their order.
    opened: Vec<Goal>,
    /// How often a goal was treated as open because it was reached again while unfinished.
    loops: usize,
}

impl<'a> Induction<'a> {
    pub(crate) fn new(
        system: &'a System,
        vocabulary: &'a Vocabulary,
        assumptions: &'a [(TypeName, Formula)],
        askers: &'a Askers,
        lemmas: &'a mut Lemmas,
        inclusions: Option<&'a mut Inclusions>,
    ) -> Self {
        Self {
            system,
            vocabulary,
            assumptions,
            askers,
            lemmas,
            inclusions,
            unfinished: Vec::new(),
            opened: Vec::new(),
            loops: 0,
        }
    }

    /// Whether `conclusion` is proved of each object of the type of which `premise` holds.
    pub(crate) fn proves(
        mut self,
        object_type: &TypeName,
        premise: Formula,
        conclusion: Formula,
        meter: &mut Meter<'_>,
    ) -> Result<bool, Exhausted> {
        let conditions = sorted([(premise, true), (conclusion, false)].into_iter());
        let goal = Goal { object_type: object_type.clone(), conditions, descending: Vec::new() };
        Ok(matches!(self.refute(goal, 0, meter)?, Outcome::Refuted { .. }))
    }

    /// `restart` is the depth of the last goal that restarted.
    fn refute(&mut self, mut goal: Goal, mut restart: usize, meter: &mut Meter<'_>) -> Result<Outcome, Exhausted> {
        let depth = self.unfinished.len();
        meter.spend(4 + goal.conditions.len() + depth)?;
        if goal.descending.is_empty() {
            goal.descending = goal.conditions.iter().copied().filter(|(_, holds)| *holds).collect();
            restart = if Mutant::HypothesisAfterRestart.is_on() { restart } else { depth };
        }
        if let Some(core) = self.lemma(&goal, meter)? {
            return Ok(Outcome::Refuted { core, hypothesis: None });
        }
        // The latest hypothesis is preferred, since a lemma can be drawn from it soonest.
        if let Some(at) = (restart..depth).rev().find(|at| is_covered(&goal, &self.unfinished[*at])) {
            let mut core = self.unfinished[at].conditions.clone();
            core.retain(|condition| goal.conditions.binary_search(condition).is_ok());
            return Ok(Outcome::Refuted { core, hypothesis: Some(at) });
        }
        if self.lemmas.open.contains(&goal) {
            return Ok(Outcome::Open);
        }
        if self.unfinished.contains(&goal) {
            self.loops += 1;
            return Ok(Outcome::Open);
        }
        if depth == MAX_DEPTH {
            return Err(Exhausted);
        }
        let loops = self.loops;
        let opened = self.opened.len();
        self.unfinished.push(goal.clone());
        let outcome = self.choose(&goal, restart, meter);
        self.unfinished.pop();
        if matches!(outcome, Ok(Outcome::Open)) {
            self.lemmas.open.insert(goal.clone());
            self.opened.push(goal);
            return outcome;
        }
        // Goals that were open because this one was unfinished deserve another attempt.
        if self.loops != loops {
            self.opened.drain(opened..).for_each(|goal| _ = self.lemmas.open.remove(&goal));
        }
        if let Ok(Outcome::Refuted { core, hypothesis }) = &outcome
            && let Some(first) = core.first()
        {
            let is_conditional = if Mutant::ConditionalLemma.is_on() { false } else { hypothesis.is_some() };
            if !is_conditional {
                self.lemmas.refuted.entry((goal.object_type, *first)).or_default().push(core.clone());
            }
        }
        outcome
    }

    /// Conditions of the goal that contradict each other by their shape, or were refuted before.
    fn lemma(&mut self, goal: &Goal, meter: &mut Meter<'_>) -> Result<Option<Vec<Condition>>, Exhausted> {
        let absurd = [(Formula::FALSE, true), (Formula::TRUE, false)];
        if let Some(condition) = absurd.into_iter().find(|it| goal.conditions.contains(it)) {
            return Ok(Some(vec![condition]));
        }
        if let Some(pair) = goal.conditions.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Ok(Some(pair.to_vec()));
        }
        for condition in &goal.conditions {
            let Some(cores) = self.lemmas.refuted.get(&(goal.object_type.clone(), *condition)) else { continue };
            meter.spend(cores.len() / 2)?;
            if let Some(core) = cores.iter().find(|core| is_subset(core, &goal.conditions)) {
                return Ok(Some(core.clone()));
            }
        }
        let Some(inclusions) = &mut self.inclusions else { return Ok(None) };
        let having = |holds: bool| goal.conditions.iter().filter(move |it| it.1 == holds);
        for (has, lacks) in having(true).flat_map(|has| having(false).map(move |lacks| (has, lacks))) {
            meter.spend(1)?;
            if inclusions.proves((has.0, lacks.0), self.system, self.vocabulary, meter) {
                return Ok(Some(sorted([*has, *lacks].into_iter())));
            }
        }
        Ok(None)
    }

    /// Asks the solver for assignments until one has no refuted neighbour (the goal is open), or none is left (it is
    /// refuted).
    fn choose(&mut self, goal: &Goal, restart: usize, meter: &mut Meter<'_>) -> Result<Outcome, Exhausted> {
        let depth = self.unfinished.len() - 1;
        let mut frame = Frame::new(self, goal, meter)?;
        let mut used: Option<usize> = None;
        'choices: while frame.circuit.solve(&frame.assumed, meter)? {
            let demands = frame.demands(meter)?;
            for (label, witness) in &demands.witnesses {
                let premises: Vec<&Premise> = [witness].into_iter().chain(demands.shared_by(*label)).collect();
                let neighbour = Goal {
                    object_type: self.vocabulary.label(*label).kind.subject.subject_type().clone(),
                    conditions: sorted(premises.iter().map(|it| it.condition)),
                    descending: sorted(premises.iter().filter(|it| it.early.is_some()).map(|it| it.condition)),
                };
                let Outcome::Refuted { core, hypothesis } = self.refute(neighbour, restart, meter)? else { continue };
                used = used.into_iter().chain(hypothesis).min();
                let is_early = if Mutant::HypothesisAtEveryStage.is_on() { false } else { hypothesis.is_some() };
                let in_core = premises[1..].iter().copied().filter(|it| core.binary_search(&it.condition).is_ok());
                let witness = if Mutant::NeighbourAlwaysExists.is_on() { None } else { Some(witness) };
                let needed = in_core.chain(witness);
                frame.circuit.require(needed.map(|it| !it.early.filter(|_| is_early).unwrap_or(it.exact)).collect());
                continue 'choices;
            }
            return Ok(Outcome::Open);
        }
        let hypothesis = used.filter(|at| *at < depth);
        let needed = goal.conditions.iter().zip(&frame.assumed);
        let core = needed
            .filter(|(_, literal)| hypothesis.is_some() || frame.circuit.is_in_core(**literal))
            .map(|(it, _)| *it);
        Ok(Outcome::Refuted { core: core.collect(), hypothesis })
    }
}

/// Whether the hypothesis about `earlier` refutes `goal`. If nothing descends in `earlier`, the goal after it restarts.
fn is_covered(goal: &Goal, earlier: &Goal) -> bool {
    let descending = if Mutant::HypothesisWithoutDescent.is_on() { &[][..] } else { &earlier.descending };
    let conditions = if Mutant::HypothesisWithoutConditions.is_on() { &[][..] } else { &earlier.conditions };
    goal.object_type == earlier.object_type
        && is_subset(descending, &goal.descending)
        && is_subset(conditions, &goal.conditions)
}

fn is_subset(part: &[Condition], whole: &[Condition]) -> bool {
    part.iter().all(|condition| whole.binary_search(condition).is_ok())
}

fn sorted(conditions: impl Iterator<Item = Condition>) -> Vec<Condition> {
    let mut conditions: Vec<Condition> = conditions.collect();
    conditions.sort_unstable();
    conditions.dedup();
    conditions
}

/// A condition on a neighbour, with the true literals that impose it.
#[derive(Debug)]
struct Premise {
    condition: Condition,
    exact: Lit,
    /// Present if the condition descends.
    early: Option<Lit>,
}

/// What a choice demands of the neighbours.
#[derive(Debug, Default)]
struct Demands {
    /// For each, a neighbour must exist.
    witnesses: Vec<(LabelId, Premise)>,
    /// What all neighbours with a label meet.
    universal: BTreeMap<LabelId, Vec<Premise>>,
    /// What all objects meet.
    global: Vec<Premise>,
}

impl Demands {
    fn shared_by(&self, label: LabelId) -> impl Iterator<Item = &Premise> {
        let labels = if Mutant::OneKindOfNeighbour.is_on() {
            self.universal.range(..)
        } else {
            self.universal.range(label..=label)
        };
        labels.flat_map(|(_, premises)| premises).chain(&self.global)
    }
}

/// One goal, as the solver has it.
struct Frame<'a> {
    system: &'a System,
    vocabulary: &'a Vocabulary,
    circuit: Circuit,
    /// The conditions and assumptions, with all their parts about the same object; sorted.
    parts: Vec<Formula>,
    /// For each part: it holds.
    exact: Vec<Lit>,
    /// For each part: it holds at the stage of the instance.
    early: Vec<Lit>,
    /// The conditions and assumptions, each with whether it descends.
    roots: Vec<(Formula, bool)>,
    /// A literal for each condition.
    assumed: Vec<Lit>,
}

impl<'a> Frame<'a> {
    fn new(induction: &Induction<'a>, goal: &Goal, meter: &mut Meter<'_>) -> Result<Self, Exhausted> {
        let Induction { system, vocabulary, askers, .. } = *induction;
        let assumptions = induction.assumptions.iter().filter(|(object_type, _)| *object_type == goal.object_type);
        let conditions = goal.conditions.iter().map(|it| (it.0, goal.descending.binary_search(it).is_ok()));
        let roots: Vec<_> = conditions.chain(assumptions.map(|(_, formula)| (*formula, false))).collect();
        let parts = system.formulas.parts(roots.iter().map(|root| root.0), |_| None, meter)?;
        let mut frame = Self {
            system,
            vocabulary,
            circuit: Circuit::new(),
            parts,
            exact: Vec::new(),
            early: Vec::new(),
            roots,
            assumed: Vec::new(),
        };
        for (index, may_descend) in frame.descending_parts().into_iter().enumerate() {
            frame.encode(index, may_descend, askers);
            frame.circuit.charge(meter)?;
        }
        for (at, (formula, descends)) in frame.roots.iter().enumerate() {
            let literal = frame.literal(*formula, *descends);
            match goal.conditions.get(at) {
                Some((_, holds)) => frame.assumed.push(if *holds { literal } else { !literal }),
                None => frame.circuit.require(vec![literal]),
            }
        }
        Ok(frame)
    }

    /// For each part: whether a condition that descends has it, other than below a negation.
    fn descending_parts(&self) -> Vec<bool> {
        let mut found = vec![false; self.parts.len()];
        self.roots.iter().for_each(|(formula, descends)| found[index_in(&self.parts, *formula)] |= descends);
        for (index, part) in self.parts.iter().enumerate().rev() {
            if let (true, Node::And(operands) | Node::Or(operands)) = (found[index], self.system.formulas.node(*part)) {
                operands.iter().for_each(|operand| found[index_in(&self.parts, *operand)] = true);
            }
        }
        found
    }

    fn literal(&self, formula: Formula, is_early: bool) -> Lit {
        let literals = if is_early { &self.early } else { &self.exact };
        literals[index_in(&self.parts, formula)]
    }

    /// Adds the literals of the next part.
    fn encode(&mut self, index: usize, may_descend: bool, askers: &Askers) {
        let node = self.system.formulas.node(self.parts[index]);
        let inputs = |is_early| node.operands().iter().map(|it| self.literal(*it, is_early)).collect::<Vec<_>>();
        let exact_inputs = inputs(false);
        let early_inputs = may_descend.then(|| inputs(true));
        let circuit = &mut self.circuit;
        let exact = match node {
            Node::Atom(id) => match askers.value_of(self.vocabulary.atom(*id)) {
                Some(value) => circuit.constant(value),
                None => circuit.input(),
            },
            Node::Not(_) => !exact_inputs[0],
            Node::And(_) => circuit.and(exact_inputs),
            Node::Or(_) => circuit.or(exact_inputs),
            Node::Any(..) | Node::Every(..) | Node::Here(_) => circuit.input(),
        };
        let early = match (node, early_inputs) {
            (Node::And(_), Some(inputs)) => circuit.and(inputs),
            (Node::Or(_), Some(inputs)) => circuit.or(inputs),
            (Node::Any(..) | Node::Every(..), Some(_)) => {
                let early = circuit.input();
                circuit.require(vec![!early, exact]);
                early
            }
            (Node::Atom(_) | Node::Not(_) | Node::Here(_), Some(_)) | (_, None) => exact,
        };
        self.exact.push(exact);
        self.early.push(early);
    }

    /// What the solver's assignment requires of the neighbours. Only the values that make the roots true count: the
    /// other values are arbitrary.
    fn demands(&self, meter: &mut Meter<'_>) -> Result<Demands, Exhausted> {
        let mut is_needed = vec![[false; 2]; self.parts.len()];
        for (formula, descends) in &self.roots {
            is_needed[index_in(&self.parts, *formula)][usize::from(*descends)] = true;
        }
        meter.spend(self.parts.len() / 4)?;
        let mut demands = Demands::default();
        for (index, part) in self.parts.iter().enumerate().rev() {
            // What is needed early is true, and its early reason is a reason for the exact value too.
            let [exactly, is_early] = is_needed[index];
            if !exactly && !is_early {
                continue;
            }
            let node = self.system.formulas.node(*part);
            let holds = self.circuit.is_true(self.exact[index]);
            let descends = if Mutant::EverythingDescends.is_on() { is_early || holds } else { is_early };
            let exact = if holds { self.exact[index] } else { !self.exact[index] };
            match node {
                Node::Not(operand) => is_needed[index_in(&self.parts, *operand)][0] = true,
                Node::And(operands) | Node::Or(operands) => {
                    meter.spend(operands.len() / 2)?;
                    let wanted = if holds == matches!(node, Node::Or(_)) { 1 } else { operands.len() };
                    let agrees = |operand: &&Formula| self.circuit.is_true(self.literal(**operand, is_early)) == holds;
                    for operand in operands.iter().filter(agrees).take(wanted) {
                        is_needed[index_in(&self.parts, *operand)][usize::from(is_early)] = true;
                    }
                }
                Node::Any(label, variable) | Node::Every(label, variable) => {
                    let early = descends.then_some(if is_early { self.early[index] } else { exact });
                    let premise = Premise { condition: (self.system.body(*variable), holds), exact, early };
                    if holds == matches!(node, Node::Any(..)) {
                        demands.witnesses.push((*label, premise));
                    } else {
                        demands.universal.entry(*label).or_default().push(premise);
                    }
                }
                Node::Atom(id) => {
                    let is_shared =
                        if Mutant::NeighbourSharesFacts.is_on() { true } else { self.vocabulary.atom(*id).is_global() };
                    if is_shared && exact != self.circuit.constant(true) {
                        demands.global.push(Premise { condition: (*part, holds), exact, early: None });
                    }
                }
                Node::Here(_) => {}
            }
        }
        Ok(demands)
    }
}
