//! The commands that look after a cluster: members, backups, keys, stores and audit logs.

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod audit;
mod backup;
pub mod cluster;
mod health;
mod key;
mod recover;
mod restore;
mod store;

pub use audit::AuditArgs;
pub use backup::{BackupArgs, open_backup};
pub use cluster::ClusterArgs;
pub use health::HealthArgs;
pub use key::KeyArgs;
use quorate_cli_common::command::{CommandFuture, Run};
pub use recover::RecoverArgs;
pub use restore::RestoreArgs;
pub use store::StoreArgs;

impl Run for ClusterArgs {
    fn run(self) -> CommandFuture {
        Box::pin(cluster::run(self))
    }
}

impl Run for HealthArgs {
    fn run(self) -> CommandFuture {
        Box::pin(health::run(self))
    }
}

impl Run for StoreArgs {
    fn run(self) -> CommandFuture {
        Box::pin(store::run(self))
    }
}

impl Run for KeyArgs {
    fn run(self) -> CommandFuture {
        Box::pin(key::run(self))
    }
}

impl Run for AuditArgs {
    fn run(self) -> CommandFuture {
        Box::pin(audit::run(self))
    }
}

impl Run for BackupArgs {
    fn run(self) -> CommandFuture {
        Box::pin(backup::run(self))
    }
}

impl Run for RestoreArgs {
    fn run(self) -> CommandFuture {
        Box::pin(restore::run(self))
    }
}

impl Run for RecoverArgs {
    fn run(self) -> CommandFuture {
        Box::pin(recover::run(self))
    }
}
