//! A query of the schema prover: whether every subject that has one permission or expression (the premise) also has
//! another (the conclusion). A *paradox* is a relation or permission that excludes itself.

use quorate_core::model::{RelationName, TypeName};

use crate::formula::{Formula, Variable};
use crate::vocabulary::Side;

/// One side of a query.
#[derive(Debug, Clone)]
pub(crate) struct Term {
    pub(crate) side: Side,
    /// What the engine is asked for.
    pub(crate) name: RelationName,
    pub(crate) formula: Formula,
    /// A variable that it depends on, and that excludes itself.
    pub(crate) paradox: Option<Variable>,
    /// Whether it depends on a member that differs between the schemas.
    pub(crate) is_edited: bool,
}

/// Whether each subject that has the premise on an object of the type has the conclusion there.
#[derive(Debug, Clone)]
pub(crate) struct Query {
    pub(crate) object_type: TypeName,
    pub(crate) premise: Term,
    pub(crate) conclusion: Term,
}

impl Query {
    pub(crate) fn paradox(&self) -> Option<Variable> {
        self.premise.paradox.or(self.conclusion.paradox)
    }

    /// Whether it holds without any search, for subjects that both schemas know. Where a member excludes itself, the engine's
    /// answer can depend on the order of operands, which formulas do not keep; so there, the definitions must be equal too.
    pub(crate) fn is_evident(&self) -> bool {
        let Self { premise, conclusion, .. } = self;
        let is_same_rule = premise.name == conclusion.name && !premise.is_edited && !conclusion.is_edited;
        premise.formula == conclusion.formula && (self.paradox().is_none() || is_same_rule)
    }
}
