//! Chooses the snapshot (a *view*) that a request reads, by its consistency requirements.
//!
//! Example: for a zookie of index 40, it waits until this node has applied that index. A requirement that cannot be met before
//! the deadline is an error, never an older snapshot. This crate is independent of the check engine.

mod backup_views;
mod changelog;
mod floors;
#[cfg(test)]
mod fuzz;
mod requirement;
mod stability;
mod timeline;
mod view_source;
mod views;

pub use backup_views::BackupViews;
pub use changelog::{Change, ChangeSource, Changes, ReplicaChanges};
pub use floors::{AnswerTypes, BelowFloor, RaisedFloor, ViewRequirements};
pub use quorate_convert::{ZedToken, Zookie, ZookieError, is_of_spicedb};
pub use requirement::Requirement;
pub use stability::{UNSTABLE_REVISION, await_stable};
pub use timeline::{is_incomplete_copy, require_complete, revision_at};
pub use view_source::{LocalView, ViewSource, ZookieOrigin};
pub use views::{ReplicaViews, StalenessOptions};
