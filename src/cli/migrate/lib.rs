//! `quorate migrate`: from SpiceDB or OpenFGA to Quorate while both are in use, back to OpenFGA, and to and from
//! backups of SpiceDB; and a comparison of both sides. `quorate store move` is built from the same parts.
//!
//! The command is a client of both sides, and uses the protocol of the source (the system that is copied), so either
//! side can also be another Quorate. Then `restrictions` also copies suspensions (blocked subjects) and floors (minimum
//! consistency levels).

// `println!` and `eprintln!` panic if nobody reads the output, which must not affect a command: see `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod copy;
mod destination;
mod from_backup;
mod from_spicedb;
mod initial_copy;
mod move_checks;
mod moved_state;
mod openfga;
mod order;
mod replication;
mod restrictions;
mod restrictions_first;
mod retry_budget;
mod single_attributes;
mod source;
mod state_file;
mod store_move;
mod store_parts;
mod store_restore;
mod store_state;
mod suspensions;
mod to_backup;
mod updates;
mod verify;

use clap::Subcommand;
use quorate_cli_common::command::{CommandFuture, Run};
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::idempotency_key::NOTHING_WRITTEN;
pub use store_move::MoveArgs;
pub use store_parts::{StorePart, report_restore};
pub use store_restore::{StoreWriter, copy_restrictions};
pub use store_state::{SealArgs, UnsealArgs, state_name};

/// The arguments of `quorate migrate`.
#[derive(Debug, clap::Args)]
pub struct MigrateArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: MigrateCommand,
}

#[derive(Debug, Subcommand)]
enum MigrateCommand {
    /// Copy everything from a running SpiceDB, then follow its changes
    FromSpicedb(Box<from_spicedb::FromSpicedbArgs>),
    /// Copy stores, models and tuples from a running OpenFGA, until both sides are equal
    FromOpenfga(Box<openfga::FromOpenfgaArgs>),
    /// Copy stores, models and tuples to an OpenFGA server, until both sides are equal
    ToOpenfga(Box<openfga::ToOpenfgaArgs>),
    /// Compare both sides: every relationship, and the answers to a sample of checks
    Verify(verify::VerifyArgs),
    /// Load a file that `zed backup create` or `to-backup` wrote
    FromBackup(from_backup::FromBackupArgs),
    /// Write everything to a file that `zed backup restore` and `from-backup` read
    ToBackup(to_backup::ToBackupArgs),
}

impl MigrateArgs {
    /// What an interrupted command leaves behind, and how to continue; `None` for commands that report it themselves.
    pub fn interruption_hint(&self) -> Option<&'static str> {
        match self.command {
            MigrateCommand::Verify(_) => Some("neither side was changed; repeat the command to start again"),
            MigrateCommand::FromSpicedb(_)
            | MigrateCommand::FromOpenfga(_)
            | MigrateCommand::ToOpenfga(_)
            | MigrateCommand::FromBackup(_)
            | MigrateCommand::ToBackup(_) => None,
        }
    }
}

async fn run(args: MigrateArgs) -> Result<Exit, Failure> {
    let connection = &args.connection;
    let result = match args.command {
        MigrateCommand::FromSpicedb(args) => from_spicedb::run(connection, *args).await.map_err(failed_if_stopped),
        MigrateCommand::FromOpenfga(args) => openfga::run(connection, *args).await.map_err(failed_if_stopped),
        MigrateCommand::ToOpenfga(args) => openfga::run_back(connection, *args).await.map_err(failed_if_stopped),
        MigrateCommand::Verify(args) => verify::run(connection, args).await,
        MigrateCommand::FromBackup(args) => from_backup::run(connection, args).await,
        MigrateCommand::ToBackup(args) => to_backup::run(connection, args).await,
    };
    // A node's refusal speaks of one write, and a migration makes many.
    result.map_err(|failure| failure.without(NOTHING_WRITTEN))
}

/// Changes the exit code of a stopped copy to 1, which scripts expect. The error's code still shows that it was
/// interrupted.
fn failed_if_stopped(failure: Failure) -> Failure {
    if matches!(failure.exit(), Exit::Interrupted | Exit::Terminated) {
        failure.exiting(Exit::Failed).because("INTERRUPTED")
    } else {
        failure
    }
}

impl Run for MigrateArgs {
    fn run(self) -> CommandFuture {
        Box::pin(run(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_is_stopped_has_failed() {
        for (exit, expected, reason) in [
            (Exit::Interrupted, Exit::Failed, "INTERRUPTED"),
            (Exit::Terminated, Exit::Failed, "INTERRUPTED"),
            (Exit::Usage, Exit::Usage, "USAGE"),
        ] {
            let failure = failed_if_stopped(Failure::with_exit(exit, "stopped"));
            assert_eq!((failure.exit(), &failure.json()["error"]["code"]), (expected, &reason.into()), "{exit:?}");
        }
    }
}
