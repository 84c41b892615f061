//! Lookups: on which objects does a subject have a permission, and which subjects have one on an object?
//!
//! Example: with `view = viewer - banned`, a lookup for `user:tom` finds the documents that name Tom as a viewer. These are
//! *candidates*; a check of each removes those that ban him.
//!
//! Both kinds of lookup walk the tuples for candidates ([`resource_walk`] from the subject, [`subject_walk`] from the resource)
//! and check those that the walk itself does not decide. Once those checks have become expensive, a [`circuit`] replaces them. A
//! lookup returns its results in batches, so that the caller decides when to continue; between batches it keeps nothing but what
//! it has seen, and it can forget that too.
//!
//! Invariant: every batch makes progress, and fails if the lookup was cancelled. Callers loop over batches without a bound of their own.

mod attribute_scans;
mod budget;
mod circuit;
mod exceptions;
mod memory;
mod resource_walk;
mod resources;
mod rollout;
mod scan;
mod subject_walk;
mod subjects;
#[cfg(test)]
mod tests;

pub use budget::{BatchContext, LookupBudget};
pub(super) use exceptions::ExceptionSearch;
pub use resource_walk::WalkOrder;
pub use resources::{FoundResource, ResourceLookup, ResourceQuery};
pub use rollout::RolloutCheck;
pub use subjects::{ExcludedSubject, FoundSubject, SubjectLookup, SubjectQuery};
#[cfg(test)]
pub(super) use tests::agreement::World;

pub use crate::engine::error::LookupError;
