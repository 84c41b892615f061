//! Tells whether the tuples that a permission check has read were changed lately. `record` keeps the revision of the
//! last change of each object's relations, and `tracked_view` looks up each read of a check there. `changelog_heads`
//! keeps the last change of each store, for watches.
//!
//! Invariant: all may name a later change than there was, never an earlier one.

mod changelog_heads;
mod record;
#[cfg(test)]
mod tests;
mod tracked_view;

pub use changelog_heads::ChangelogHeads;
pub use record::RecentChanges;
pub use tracked_view::TrackedView;
