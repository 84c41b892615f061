//! Creates a new cluster from the state of an existing one, after a disaster.
//!
//! `quorum_loss` starts from a stopped node: its state, and the rest of its log. `replay` starts from a full `backup`,
//! and the later entries that `log_export` served. Both call `new_cluster`, which turns a state into that of a one-node
//! cluster. A new cluster is made offline: without any other node, and without changing the original data.

mod backup;
mod log_export;
mod new_cluster;
mod quorum_loss;
mod replay;
#[cfg(test)]
mod tests;
mod time_gaps;

pub use backup::{BackupFiles, BackupInfo, BackupState, RestoreError, inspect_backup};
pub use log_export::{BackupOverview, HistoryPosition, LogExport, LogPiece, LogRead};
pub use new_cluster::{PreviousCluster, previous_clusters};
pub use quorum_loss::{LostMember, OldCluster, SurvivalReport, Survivor, SurvivorError};
pub use replay::{Replay, RestorePoint};
pub use time_gaps::TimeGap;
