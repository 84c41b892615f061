//! Snapshots: a checkpoint of the state store as a directory of `files`, with its log position and members. `directory` holds
//! a node's current snapshot, `build` makes snapshots on request, and `receiver` takes those of other nodes.

mod build;
mod directory;
mod files;
mod receiver;

use std::sync::Arc;

pub use build::SnapshotError;
pub(super) use build::is_damage;
pub(super) use directory::SnapshotDirectory;
pub(super) use files::SnapshotFiles;
pub use receiver::{SnapshotProgress, SnapshotShortage};

use quorate_storage::store::CheckpointStore;
use tokio_util::sync::CancellationToken;

use crate::disk_health::DiskHealth;
use crate::log_retention::LogRetention;
use crate::network::{ActiveDelegations, Peers};
use crate::read_index::ReadIndex;
use crate::state_machine::{AppliedTables, Raft};

/// The snapshots of a running node: those that an operator asks for, and those that it sends in the leader's place.
pub struct Snapshots {
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
    pub(crate) tables: AppliedTables,
    pub(crate) directory: Arc<SnapshotDirectory>,
    pub(crate) checkpoints: Arc<dyn CheckpointStore>,
    pub(crate) kept_log: Arc<LogRetention>,
    pub(crate) disk: Arc<DiskHealth>,
    pub(crate) read_index: ReadIndex,
    pub(crate) delegations: ActiveDelegations,
    pub(crate) stopping: CancellationToken,
}
