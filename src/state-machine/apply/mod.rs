//! Applies committed log entries: a deterministic function from (state, entry) to (state, outcome). Comments call this
//! step *apply*.
//!
//! Uses no clock, no randomness, no configuration and no map in hash order; compiles no schema and evaluates nothing.
//! The same log gives the same bytes on every node, whatever the storage implementation and however the entries were
//! batched.
//!
//! Read downward: `applier` (batches, members, the hash chain) → `steps` (what all commands share) → `execution` → the
//! file of each command's subject.

mod applied_state;
mod applier;
mod backups;
mod cached_state;
mod closure;
mod cluster_keys;
mod cluster_settings;
mod command_context;
mod copies;
mod counters;
mod deleted_stores;
mod enforcement_points;
mod execution;
mod floors;
mod history;
mod idempotency;
mod intents;
mod jobs;
mod openfga;
mod preconditions;
mod prescan;
mod read_leases;
mod read_only_stores;
mod received;
mod recent_hashes;
mod relations;
mod restored_stores;
mod schema_versions;
mod shadows;
mod sources;
mod steps;
mod store_sizes;
mod store_states;
mod stores;
mod suspension_actors;
mod suspensions;
#[cfg(test)]
mod tests;
mod time_repair;
mod trail;
mod tuples;

pub use applied_state::AppliedState;
pub use applier::{Applier, Apply, ApplyError, CommitTimer, log_time, stored_revision};
pub use backups::{BackupRecord, BackupTable, read_backups, read_full_backups};
pub use closure::InitialAccess;
pub use cluster_keys::{ClusterKeys, FormerStore, KeySelection, KeySummary};
pub use cluster_settings::ClusterSettings;
pub use copies::{
    CopyOrigin, CopyPhase, CopyRecord, CopySummary, Following, FrozenPosition, IncludedHistory, Inclusion, LostZookies,
    ZookieHistory,
};
pub use deleted_stores::DeletedStore;
pub use enforcement_points::{PointRecord, PointTable};
pub use floors::FloorTable;
pub use history::{last_noted, timed_since};
pub use idempotency::recall;
pub use intents::{Intent, IntentRecord, IntentSearch, UndoIntent};
pub use jobs::{Job, JobRecords, JobState, JobTable, StagedChange, StoreJobs};
pub use read_leases::{HolderRecord, HolderTable};
pub use read_only_stores::MigrationTarget;
pub use recent_hashes::{ChainLink, RecentHashes};
pub use restored_stores::{DeletedCopy, RestoredStore};
pub use shadows::{RunningShadows, Shadow, ShadowTable};
pub use sources::{SilenceTable, SourceTable, is_row_data};
pub use store_sizes::StoreSize;
pub use store_states::{StoreState, StoreStatus, long_paused_stores};
pub use suspension_actors::suspension_actor;
pub use suspensions::read as read_suspensions;
