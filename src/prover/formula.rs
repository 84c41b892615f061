//! The schema prover's formulas: modal logic about one object and its *neighbours*, the objects that its relationships
//! lead to. Equal formulas are stored once.
//!
//! Example: `edit + parent->view` is `Or(Here(edit), Any(parent, view))`: this object is in the set `edit`, or one of
//! its `parent` relationships leads to an object in the set `view`.
//!
//! Invariants: a formula has a higher number than its operands. Simplification uses only laws that also hold where a value
//! is undefined, so two negations do not cancel, and `a ∧ ¬a` stays.

use foldhash::HashSet;

use crate::budget::{Exhausted, Meter};
use crate::interner::Interner;
use crate::vocabulary::{AtomId, LabelId};

/// The most formulas of one store, which bounds its memory.
const MAX_FORMULAS: usize = 1 << 20;

/// A formula in [`Formulas`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Formula(u32);

impl Formula {
    pub(crate) const FALSE: Self = Self(0);
    pub(crate) const TRUE: Self = Self(1);

    pub(crate) fn of(value: bool) -> Self {
        if value { Self::TRUE } else { Self::FALSE }
    }
}

/// The left side of an equation: a set of objects, such as those on which the subject has a permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Variable(pub(crate) usize);

/// What a formula says of an object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Node {
    Atom(AtomId),
    Not(Formula),
    /// Without operands: true.
    And(Box<[Formula]>),
    /// Without operands: false.
    Or(Box<[Formula]>),
    /// One of its relationships with this label leads to an object in the set.
    Any(LabelId, Variable),
    /// Each of its relationships with this label does. There may be none.
    Every(LabelId, Variable),
    /// The object itself is in the set.
    Here(Variable),
}

impl Node {
    /// The parts that speak of the same object.
    pub(crate) fn operands(&self) -> &[Formula] {
        match self {
            Self::Not(operand) => std::slice::from_ref(operand),
            Self::And(operands) | Self::Or(operands) => operands,
            Self::Atom(_) | Self::Any(..) | Self::Every(..) | Self::Here(_) => &[],
        }
    }

    pub(crate) fn variable(&self) -> Option<Variable> {
        match self {
            Self::Any(_, variable) | Self::Every(_, variable) | Self::Here(variable) => Some(*variable),
            Self::Atom(_) | Self::Not(_) | Self::And(_) | Self::Or(_) => None,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Formulas(Interner<Node>);

impl Formulas {
    pub(crate) fn new() -> Self {
        let mut nodes = Interner::default();
        nodes.intern(Node::Or(Box::default()));
        nodes.intern(Node::And(Box::default()));
        Self(nodes)
    }

    pub(crate) fn node(&self, formula: Formula) -> &Node {
        self.0.get(formula.0)
    }

    pub(crate) fn check_size(&self) -> Result<(), Exhausted> {
        if self.0.len() > MAX_FORMULAS { Err(Exhausted) } else { Ok(()) }
    }

    /// Adds a node without operands.
    pub(crate) fn leaf(&mut self, node: Node) -> Formula {
        Formula(self.0.intern(node))
    }

    pub(crate) fn not(&mut self, operand: Formula) -> Formula {
        match operand {
            Formula::FALSE => Formula::TRUE,
            Formula::TRUE => Formula::FALSE,
            _ => Formula(self.0.intern(Node::Not(operand))),
        }
    }

    pub(crate) fn and(&mut self, operands: Vec<Formula>) -> Formula {
        self.join(operands, Formula::TRUE, Formula::FALSE, Node::And)
    }

    pub(crate) fn or(&mut self, operands: Vec<Formula>) -> Formula {
        self.join(operands, Formula::FALSE, Formula::TRUE, Node::Or)
    }

    /// `then` where `condition`, a formula without variables, holds, and `otherwise` elsewhere.
    pub(crate) fn choice(&mut self, condition: Formula, then: Formula, otherwise: Formula) -> Formula {
        let opposite = self.not(condition);
        let cases = [[condition, then], [opposite, otherwise]].map(|case| self.and(case.into()));
        self.or(cases.into())
    }

    fn join(
        &mut self,
        mut operands: Vec<Formula>,
        neutral: Formula,
        decisive: Formula,
        node: fn(Box<[Formula]>) -> Node,
    ) -> Formula {
        operands.retain(|operand| *operand != neutral);
        operands.sort_unstable();
        operands.dedup();
        match operands[..] {
            [only] => only,
            [first, ..] if first == decisive => decisive,
            _ => Formula(self.0.intern(node(operands.into()))),
        }
    }

    /// The roots and all their subformulas, sorted so that operands come first. `beyond` can name a further formula to
    /// visit.
    pub(crate) fn parts(
        &self,
        roots: impl IntoIterator<Item = Formula>,
        beyond: impl Fn(&Node) -> Option<Formula>,
        meter: &mut Meter<'_>,
    ) -> Result<Vec<Formula>, Exhausted> {
        let mut seen = HashSet::default();
        let mut found: Vec<Formula> = roots.into_iter().filter(|root| seen.insert(*root)).collect();
        let mut next = 0;
        while let Some(formula) = found.get(next) {
            let node = self.node(*formula);
            meter.spend(1 + node.operands().len() / 2)?;
            found.extend(node.operands().iter().copied().chain(beyond(node)).filter(|part| seen.insert(*part)));
            next += 1;
        }
        found.sort_unstable();
        Ok(found)
    }
}

/// The index of a formula among sorted `parts` that have it.
pub(crate) fn index_in(parts: &[Formula], formula: Formula) -> usize {
    parts.binary_search(&formula).expect("the parts of a formula have its operands")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_repetition_and_constants_make_no_new_formula() {
        let mut formulas = Formulas::new();
        let [a, b] = [0, 1].map(|number| formulas.leaf(Node::Here(Variable(number))));
        assert_eq!(formulas.and(vec![a, b]), formulas.and(vec![b, Formula::TRUE, a, b]));
        assert_eq!(formulas.and(vec![a, Formula::FALSE]), Formula::FALSE);
        assert_eq!(formulas.or(vec![a, Formula::TRUE, Formula::FALSE]), Formula::TRUE);
        assert_eq!(formulas.or(Vec::new()), Formula::FALSE);
        let negated = formulas.not(a);
        assert_ne!(formulas.not(negated), a, "a cycle through two exclusions must stay visible");
    }
}
