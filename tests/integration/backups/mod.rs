//! Backups, continuous backups and restores.

mod backup;
mod closed_cluster;
mod continuous_backup;
