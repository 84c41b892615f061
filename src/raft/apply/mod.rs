//! Apply: the function from (state, entry) to (state, outcome).
//!
//! Uses no clock, no randomness, no configuration and no map in hash order; compiles no schema and evaluates nothing.
//! The same log gives the same bytes on every node, whatever the store and however the entries were batched.

mod applied_state;
mod applier;
mod cluster_settings;
mod command_context;
mod counters;
mod enforcement_points;
mod floors;
mod history;
mod idempotency;
mod openfga;
mod preconditions;
mod prescan;
mod read_leases;
mod schema_versions;
mod shadows;
mod sources;
mod stores;
mod suspensions;
#[cfg(test)]
mod tests;
mod time_repair;
pub(crate) mod traces;
mod trail;
mod tuples;

pub(super) use applied_state::AppliedState;
pub(super) use applier::{Applier, Apply, ApplyError};
pub use applier::{log_time, stored_revision};
pub use cluster_settings::ClusterSettings;
pub use enforcement_points::{PointRecord, PointTable};
pub use floors::FloorTable;
pub use history::{last_noted, timed_since};
pub use idempotency::recall;
pub use read_leases::{HolderRecord, HolderTable};
pub use shadows::{RunningShadows, Shadow, ShadowTable};
pub use sources::SourceTable;
pub(super) use suspensions::read as read_suspensions;
pub use traces::{TraceSearch, TracedUndo};
