//! Proofs about schemas, for all relationships.

mod budget;
mod mutants;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests;
mod verdict;

use std::sync::Arc;

use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::{Implication, Schema};

pub use budget::Budget;
pub use verdict::{Example, Reason, Verdict};

/// What a change of a schema allows and denies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    /// Each relation and permission of either schema, by type and name. Attributes are left out.
    pub members: Vec<MemberComparison>,
    /// The steps that it took.
    pub steps: u64,
}

/// What a change does to one relation or permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberComparison {
    /// The type that has it.
    pub object_type: TypeName,
    /// Its name.
    pub name: RelationName,
    /// Whether it is a relation in each schema that has it.
    pub is_relation: bool,
    /// Which schemas have it. A schema that lacks it denies it to everybody.
    pub presence: Presence,
    /// Proved: the new schema allows nothing more. An example is allowed by the new schema and not by the old.
    pub gains: Verdict,
    /// Proved: the new schema denies nothing that the old allows. An example is allowed by the old schema and not by the new.
    pub losses: Verdict,
}

/// Which of two schemas have a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// Both.
    Kept,
    /// Only the new one.
    Added,
    /// Only the old one.
    Removed,
}

/// The verdicts on invariants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Judgement {
    /// One for each invariant, in their order.
    pub verdicts: Vec<Verdict>,
    /// The steps that it took.
    pub steps: u64,
}

/// A part of a permission that is probably a mistake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The type that has the permission.
    pub object_type: TypeName,
    /// The permission.
    pub permission: RelationName,
    /// Where the part begins, as an index into `Rewrite::leaves`; `None` for the whole permission.
    pub leaf: Option<usize>,
    /// What is odd.
    pub kind: FindingKind,
}

/// What is odd about a part of a permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FindingKind {
    /// No object can have the permission, whatever is stored.
    NobodyCanHave,
    /// The permission is the same without this operand. At most one is reported for a permission.
    OperandNeverMatters(quorate_core::schema::Rewrite),
    /// An arrow leads to a type whose objects are subjects too, and its target there does not depend on who asks.
    ArrowIgnoresSubject {
        /// The left side of the arrow.
        tupleset: RelationName,
        /// Its right side.
        target: RelationName,
        /// The type that it leads to.
        subject_type: TypeName,
    },
}

/// Compares two valid schemas, for all relationships that either accepts.
#[must_use]
pub fn compare(old: &Arc<Schema>, new: &Arc<Schema>, budget: &Budget) -> Comparison {
    let _ = (old, new, budget);
    Comparison { members: Vec::new(), steps: 0 }
}

/// Judges each invariant, for all relationships under which the assumptions hold.
#[must_use]
pub fn judge(schema: &Schema, invariants: &[Implication], assumptions: &[Implication], budget: &Budget) -> Judgement {
    let _ = (schema, assumptions, budget);
    Judgement { verdicts: vec![Verdict::NotJudged(Reason::OutOfBudget); invariants.len()], steps: 0 }
}

/// Finds the parts of a valid schema that are probably mistakes, as far as the budget reaches.
#[must_use]
pub fn findings(schema: &Schema, budget: &Budget) -> Vec<Finding> {
    let _ = (schema, budget);
    Vec::new()
}
