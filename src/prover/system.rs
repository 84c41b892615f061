//! Simplifies the prover's equations, which define the *members* (relations and permissions) of two schemas. References
//! to members of the same object are inlined (*written out*), and members with the same structure are merged. A *cone*
//! is some formulas with all that they depend on.
//!
//! Example: `view = viewer + edit` with `edit = owner` is written out as `viewer + owner`. If the other schema says
//! `view = owner + viewer`, both versions of `view` become the same formula, and nothing is left to prove.
//!
//! # Why the solution stays the same
//! - *Writing out.* Members of one object may refer to each other in a cycle. If no exclusion is on it, their least solution is
//!   reached from "false" in as many rounds as they are, since each round but the last makes one more true. After that, all
//!   recursion goes through a relationship. A cycle with an exclusion is left as it is.
//! - *Merging.* Variables are split into classes until those of one class have the same right side, when each variable in
//!   it is replaced by its class. Every step of the iteration that defines the solution then gives all variables of a class
//!   the same set, if the step before did. So a permission that a change leaves alone is one formula in both schemas.

use quorate_core::model::CaveatName;
use quorate_core::mutant::Mutant;

use crate::budget::{Exhausted, Meter};
use crate::components::{components, is_cycle};
use crate::formula::{Formula, Formulas, Node, Variable, index_in};
use crate::interner::Interner;
use crate::subjects::Askers;
use crate::translation::Translation;
use crate::vocabulary::{Atom, Vocabulary};

/// The cost of copying one node.
const STEPS_PER_NODE: usize = 2;

/// The merged equations of a [`Translation`].
#[derive(Debug)]
pub(crate) struct System {
    pub(crate) formulas: Formulas,
    /// The right side of each class.
    pub(crate) bodies: Vec<Formula>,
    /// For each variable of the translation: its class.
    classes: Vec<Variable>,
    /// For each variable of the translation: what a reference to it on the same object becomes; `None` if it stays.
    written_out: Vec<Option<Formula>>,
    /// For each variable of the translation: one that it depends on, and that excludes itself.
    pub(crate) paradoxes: Vec<Option<Variable>>,
    /// For each variable of the translation: whether it depends on a member whose definition differs between the schemas.
    pub(crate) is_edited: Vec<bool>,
    /// For each variable of the translation: whether it depends on itself.
    pub(crate) is_recursive: Vec<bool>,
}

/// The variables that each right side names.
#[derive(Default)]
struct References {
    all: Vec<Vec<usize>>,
    /// Those below a negation.
    negated: Vec<Vec<usize>>,
}

impl References {
    fn of(translation: &Translation<'_>, only_here: bool) -> Self {
        let mut references = Self::default();
        for body in &translation.bodies {
            let mut all = Vec::new();
            let mut negated = Vec::new();
            let mut open = vec![(*body, false)];
            while let Some((formula, is_negated)) = open.pop() {
                let node = translation.formulas.node(formula);
                let is_negated = is_negated || matches!(node, Node::Not(_));
                open.extend(node.operands().iter().map(|operand| (*operand, is_negated)));
                if let Some(variable) = node.variable().filter(|_| !only_here || matches!(node, Node::Here(_))) {
                    all.push(variable.0);
                    negated.extend(is_negated.then_some(variable.0));
                }
            }
            references.all.push(all);
            references.negated.push(negated);
        }
        references
    }

    /// A variable that excludes itself: its equation names a variable of the same component below at least one
    /// negation.
    fn paradox(&self, component: &[usize]) -> Option<Variable> {
        let is_inside = |variable: &usize| component.binary_search(variable).is_ok();
        component.iter().find(|variable| self.negated[**variable].iter().any(is_inside)).copied().map(Variable)
    }
}

impl System {
    pub(crate) fn new(translation: &Translation<'_>, meter: &mut Meter<'_>) -> Result<Self, Exhausted> {
        let count = translation.bodies.len();
        let mut system = Self {
            formulas: Formulas::new(),
            bodies: Vec::new(),
            classes: vec![Variable(0); count],
            written_out: Vec::new(),
            paradoxes: vec![None; count],
            is_edited: vec![false; count],
            is_recursive: vec![false; count],
        };
        system.trace_dependencies(translation);
        let local = References::of(translation, true);
        let order = components(&local.all);
        let mut class_count = 1;
        for round in 0.. {
            let bodies = system.write_out(translation, &local, &order, meter)?;
            let mut split = Interner::default();
            let classes = system.classes.iter().zip(&bodies).map(|pair| Variable(split.intern(pair) as usize));
            let classes: Vec<Variable> = classes.collect();
            let is_stable = split.len() <= class_count;
            let is_stable = if Mutant::MergeAtFirstSight.is_on() { is_stable || round == 1 } else { is_stable };
            if is_stable {
                system.bodies = vec![Formula::FALSE; class_count];
                system.classes.iter().zip(bodies).for_each(|(class, body)| system.bodies[class.0] = body);
                break;
            }
            class_count = split.len();
            system.classes = classes;
        }
        Ok(system)
    }

    fn trace_dependencies(&mut self, translation: &Translation<'_>) {
        let [old, new] = translation.schemas;
        let is_edited = |variable: &usize| {
            translation.reading(Variable(*variable)).is_some_and(|reading| {
                let [before, after] =
                    [old, new].map(|it| it.member(reading.object_type.as_str(), reading.name.as_str()));
                before != after || old.paradox != new.paradox
            })
        };
        let references = References::of(translation, false);
        for component in components(&references.all) {
            let named = || component.iter().flat_map(|variable| &references.all[*variable]);
            let paradox = references.paradox(&component).or_else(|| named().find_map(|it| self.paradoxes[*it]));
            let is_edited = named().any(|it| self.is_edited[*it]) || component.iter().any(is_edited);
            let is_recursive = is_cycle(&component, &references.all);
            for variable in component {
                self.is_recursive[variable] = is_recursive;
                self.paradoxes[variable] = if Mutant::ExclusionCyclesAreProved.is_on() { None } else { paradox };
                self.is_edited[variable] = is_edited;
            }
        }
    }

    /// The right side of each variable, over the present classes.
    fn write_out(
        &mut self,
        translation: &Translation<'_>,
        local: &References,
        order: &[Vec<usize>],
        meter: &mut Meter<'_>,
    ) -> Result<Vec<Formula>, Exhausted> {
        self.formulas = Formulas::new();
        self.written_out = vec![None; self.classes.len()];
        let mut bodies = vec![Formula::FALSE; self.classes.len()];
        for component in order {
            let is_monotone = local.paradox(component).is_none();
            let is_iterated = is_monotone && is_cycle(component, &local.all);
            if is_iterated {
                component.iter().for_each(|variable| self.written_out[*variable] = Some(Formula::FALSE));
            }
            let rounds = if is_iterated { component.len() } else { 1 };
            let rounds = if Mutant::OneLocalRound.is_on() { 1 } else { rounds };
            for variable in (0..rounds).flat_map(|_| component) {
                bodies[*variable] = self.import(translation, translation.bodies[*variable], meter)?;
                self.written_out[*variable] = is_monotone.then_some(bodies[*variable]);
            }
        }
        Ok(bodies)
    }

    /// A formula of the translation in this system. It is about as deep as its rewrite, which bounds the recursion.
    pub(crate) fn import(
        &mut self,
        translation: &Translation<'_>,
        formula: Formula,
        meter: &mut Meter<'_>,
    ) -> Result<Formula, Exhausted> {
        meter.spend(STEPS_PER_NODE)?;
        self.formulas.check_size()?;
        let node = translation.formulas.node(formula);
        let operands = node.operands().iter().map(|operand| self.import(translation, *operand, meter));
        let operands = operands.collect::<Result<Vec<_>, _>>()?;
        Ok(match *node {
            Node::Atom(atom) => self.formulas.leaf(Node::Atom(atom)),
            Node::Not(_) => self.formulas.not(operands[0]),
            Node::And(_) => self.formulas.and(operands),
            Node::Or(_) => self.formulas.or(operands),
            Node::Any(label, variable) => self.formulas.leaf(Node::Any(label, self.classes[variable.0])),
            Node::Every(label, variable) => self.formulas.leaf(Node::Every(label, self.classes[variable.0])),
            Node::Here(variable) => {
                self.written_out[variable.0].unwrap_or_else(|| self.formulas.leaf(Node::Here(self.classes[variable.0])))
            }
        })
    }

    /// What a variable of the translation says.
    pub(crate) fn value(&self, variable: Variable) -> Formula {
        self.body(self.classes[variable.0])
    }

    /// What a variable in a formula of this system says.
    pub(crate) fn body(&self, class: Variable) -> Formula {
        self.bodies[class.0]
    }

    /// All that the roots depend on, on any object.
    pub(crate) fn cone<'a>(
        &'a self,
        vocabulary: &'a Vocabulary,
        roots: impl IntoIterator<Item = Formula>,
        meter: &mut Meter<'_>,
    ) -> Result<Cone<'a>, Exhausted> {
        let beyond = |node: &Node| node.variable().map(|variable| self.body(variable));
        let parts = self.formulas.parts(roots, beyond, meter)?;
        let inputs = parts.iter().map(|part| {
            let node = self.formulas.node(*part);
            node.operands().iter().copied().chain(beyond(node)).map(|input| index_in(&parts, input)).collect()
        });
        let inputs: Vec<Vec<usize>> = inputs.collect();
        let size = inputs.iter().map(|it| 1 + it.len()).sum();
        meter.spend(size)?;
        Ok(Cone { system: self, vocabulary, parts, inputs, size })
    }
}

/// Some formulas, with all that they depend on.
#[derive(Debug)]
pub(crate) struct Cone<'a> {
    system: &'a System,
    pub(crate) vocabulary: &'a Vocabulary,
    /// Sorted.
    parts: Vec<Formula>,
    /// For each part, the indexes of its operands, or that of the right side of its variable.
    pub(crate) inputs: Vec<Vec<usize>>,
    size: usize,
}

impl<'a> Cone<'a> {
    pub(crate) fn index(&self, formula: Formula) -> usize {
        index_in(&self.parts, formula)
    }

    pub(crate) fn node(&self, index: usize) -> &'a Node {
        self.system.formulas.node(self.parts[index])
    }

    fn nodes(&self) -> impl Iterator<Item = &'a Node> {
        (0..self.parts.len()).map(|index| self.node(index))
    }

    pub(crate) fn atoms(&self) -> impl Iterator<Item = &'a Atom> {
        self.nodes().filter_map(|node| if let Node::Atom(id) = node { Some(self.vocabulary.atom(*id)) } else { None })
    }

    /// A caveat that the formulas depend on, and that differs between the schemas.
    pub(crate) fn changed_caveat(&self) -> Option<&'a CaveatName> {
        let of_label = |id| {
            let label = self.vocabulary.label(id);
            label.kind.caveat.as_ref().filter(|_| label.holds[0] != label.holds[1])
        };
        self.nodes().find_map(|node| match node {
            Node::Any(label, _) | Node::Every(label, _) => of_label(*label),
            Node::Atom(id) => match self.vocabulary.atom(*id) {
                Atom::Wildcard(label) => of_label(*label),
                Atom::Holds { invocation, version } => version.map(|_| &invocation.caveat),
                Atom::IsSubject { .. }
                | Atom::SubjectHasType { .. }
                | Atom::Flag(_)
                | Atom::Stored(_)
                | Atom::Unusable(_) => None,
            },
            Node::Not(_) | Node::And(_) | Node::Or(_) | Node::Here(_) => None,
        })
    }

    /// For each part, whether it may hold for `askers`. This over-approximates by taking each negation as true. So a
    /// part that is false here is false in all data, even where a member excludes itself.
    pub(crate) fn possible(&self, askers: &Askers, meter: &mut Meter<'_>) -> Result<Vec<bool>, Exhausted> {
        let mut possible = vec![false; self.parts.len()];
        loop {
            meter.spend(1 + self.size / 8)?;
            let mut has_grown = false;
            for (index, inputs) in self.inputs.iter().enumerate() {
                let is_new = !possible[index]
                    && match self.node(index) {
                        Node::Atom(id) => askers.value_of(self.vocabulary.atom(*id)) != Some(false),
                        Node::Not(_) | Node::Every(..) => true,
                        Node::And(_) => inputs.iter().all(|input| possible[*input]),
                        Node::Or(_) | Node::Any(..) | Node::Here(_) => inputs.iter().any(|input| possible[*input]),
                    };
                possible[index] |= is_new;
                has_grown |= is_new;
            }
            if !has_grown {
                return Ok(possible);
            }
        }
    }
}
