//! Snapshots: a checkpoint of the state store as a folder of `files`, with its log position and members. `folder` holds
//! a node's current snapshot, `build` makes snapshots on request, and `receiver` takes those of other nodes.

mod build;
mod files;
mod folder;
mod receiver;

pub use build::SnapshotError;
pub(super) use build::is_damage;
pub(super) use files::SnapshotFiles;
pub(super) use folder::SnapshotFolder;
pub use receiver::SnapshotProgress;
