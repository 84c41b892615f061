//! Compiles a schema into a *plan* for evaluation: names are small numbers, rewrites are flat, and which *members*
//! (relations and permissions) can lead to which is computed before the first tuple is read.

mod calls;
mod compile;
mod compiled_schema;
mod cycles;
mod ids;
mod inactive_version;
mod leads;
mod reach_set;
mod reachability;
mod reverse;

pub(super) use calls::{CallPlan, IndexedAttribute, Lead, Operand};
pub use compiled_schema::Plan;
pub(super) use compiled_schema::{Arrow, Body, Edge, Expr, RelationPlan};
pub(super) use ids::{MemberId, SubjectKind, TypeId};
pub(super) use leads::Leaders;
pub(super) use reach_set::ReachSet;
pub(super) use reverse::{ReverseEdgeKind, ReversePlan};
