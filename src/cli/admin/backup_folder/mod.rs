//! A folder of backups: its files, and a backup in it that is opened for questions about the past.

pub mod manifest;
pub mod object;
mod open;
pub mod repository;

pub use open::{TemporaryFolder, open_backup};
pub use repository::{Access, Repository};
