//! Where commands find backups: a `place` is a `repository`, a folder whose backups share files, or an archive of
//! `quorate-backup`. `catalog` chooses a backup in either, `timeline` one with the log after it, and `open` serves one for
//! questions about the past.

mod catalog;
pub mod manifest;
pub mod object;
mod open;
mod place;
mod repository;
mod temporary_folder;
mod timeline;

pub use catalog::{Backup, Catalog, failure, position};
pub use open::{OpenBackup, open_backup};
pub use place::{Place, private_keys};
pub use repository::{Access, Repository};
pub use temporary_folder::TemporaryFolder;
pub use timeline::{Moment, Span, time_text};
