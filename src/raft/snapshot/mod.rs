//! Snapshots: a checkpoint of the state store as a folder of files, with its log position and members, and the folder
//! that holds it.

mod build;
mod folder;
mod receiver;

pub(super) use build::is_damage;
pub(super) use folder::SnapshotFiles;
pub(super) use folder::SnapshotFolder;
pub use receiver::SnapshotProgress;
