//! The evaluation engine: answers checks, lookups, expansions and database filters from a *plan* (a compiled schema)
//! and a *view* (a read-only snapshot of one store's tuples).
//!
//! The engine is synchronous and deterministic: an answer is a function of plan, view and request. A clock only decides
//! when to stop working. The engine does not depend on Raft, on RPC or on the origin of the view.

mod budget;
mod cancel_token;
mod check;
mod error;
mod expand;
mod expanded_tree;
mod explanation;
mod filter;
mod lookup;
mod plan;
#[cfg(any(test, feature = "testing"))]
pub mod reference_evaluator;
mod suspension;
#[cfg(test)]
mod testbed;
#[cfg(test)]
mod tests;

pub use budget::{Budget, DEFAULT_MAX_CAVEAT_STEPS, DEFAULT_MAX_DEPTH, DEFAULT_MAX_STEPS, STACK_BYTES};
pub use cancel_token::CancelToken;
pub use check::{CheckContext, CheckItem, CheckOutcome, check, check_bulk, check_call, explain, refuse_attribute};
pub use error::CheckError;
pub use expand::{ExpandError, expand};
pub use expanded_tree::{ExpandedBody, ExpandedTree};
pub use explanation::{
    CaveatResult, Condition, Derivation, ExplainedCall, ExplainedCaveat, ExplainedTuple, Explanation,
    ExplanationLimits, Step, Verdict,
};
pub use filter::{
    Column, ColumnNames, ColumnStorage, ColumnTest, ColumnType, Comparison, FilterError, FilterQuery, Order,
    Placeholder, RowCondition, RowFilter, Sql, SqlDialect, SqlOptions, TableStorage, elasticsearch_query, filter,
    listed_types,
};
pub use lookup::{
    BatchContext, ExcludedSubject, FoundResource, FoundSubject, LookupBudget, LookupError, ResourceLookup,
    ResourceQuery, RolloutCheck, SubjectLookup, SubjectQuery, WalkOrder,
};
pub use plan::Plan;
