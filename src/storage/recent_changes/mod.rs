//! Tells whether what a check has read was changed lately: `record` knows when anything last changed, and
//! `tracked_view` asks it about each read.
//!
//! Invariant: both may name a later change than there was, never an earlier one.

mod record;
#[cfg(test)]
mod tests;
mod tracked_view;

pub use record::RecentChanges;
pub use tracked_view::TrackedView;
