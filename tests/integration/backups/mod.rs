//! Backups, continuous backups and restores.

mod backup;
mod continuous_backup;
