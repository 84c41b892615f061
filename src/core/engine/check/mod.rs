//! Check: does a subject have a relation or permission on a resource?
//!
//! A *member* is a relation or permission, and a *node* is a member of one object, such as `document:readme#view`.
//!
//! [`request`] has the entry points, and [`batch`] shares results between related checks; [`evaluation`] walks members
//! that need recursion, [`breadth_first`] those that do not. [`reader`] turns single steps into reads, [`reverse_scan`]
//! replaces many of them by one scan, [`upward_walk`] skips most of a wide relation, [`qualifiers`] evaluates caveats and
//! expirations, [`calls`] attributes, and [`memo`] keeps results.
//!
//! [`memo`] also explains cycles, [`node::TruthBound`] conditions, [`missing_context`] what a conditional answer
//! depends on, and [`residual`] what remains to check for a candidate of a lookup. `explain.rs` finds the reasons
//! for a decision.
//!
//! A check and an explanation recurse thousands of levels deep, and a function that is inlined into the recursion adds
//! its variables to every level. So the large functions that they call are `#[inline(never)]`; a profile-guided build
//! would otherwise overflow the stack.

mod batch;
mod breadth_first;
mod calls;
mod context;
mod evaluation;
mod explain;
mod memo;
mod missing_context;
mod name_resolution;
mod node;
mod outcome;
mod qualifiers;
mod reader;
mod request;
mod residual;
mod reverse_scan;
mod small_map;
#[cfg(test)]
mod tests;
mod upward_walk;

pub(super) use batch::{Part, ResourceChecks, SubjectChecks};
pub(super) use calls::{OperandValue, wrong_type};
pub use context::CheckContext;
pub(super) use name_resolution::{kind, member, resource_member, subject_kind};
pub use outcome::CheckOutcome;
pub(super) use qualifiers::{QualifierEvaluator, earlier};
pub(super) use reader::names_of;
pub(in crate::engine) use request::refuse_attribute_of;
pub use request::{CheckItem, check, check_bulk, check_call, explain, refuse_attribute};
pub(super) use residual::Residual;
#[cfg(test)]
pub(super) use upward_walk::{WalkTiming, only_the_ways_to_the_subject_count};
