//! `quorate audit`: reads the audit logs of nodes and edges.
//!
//! `files` reads lines, through `log_file`, and follows their hash chains. For a search, `query` selects lines and
//! parts of lines, and `search` orders and prints them. `verify` reports on the hash chains, and on the differences
//! that `trails` finds between trails (change logs, in which each node records every change of the cluster).

mod files;
mod finding;
mod line_store;
mod log_file;
mod query;
mod search;
mod trails;
mod verify;

use clap::Subcommand;
use quorate_cli_common::failure::{Exit, Failure};

/// The arguments of `quorate audit`.
#[derive(Debug, clap::Args)]
pub struct AuditArgs {
    /// Print JSON; for a search, the lines as they are in the files
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: AuditCommand,
}

#[derive(Debug, Subcommand)]
enum AuditCommand {
    /// Find decisions and changes in audit files, also in rotated and compressed ones
    Search(Box<search::SearchArgs>),
    /// Check that no line of audit files is missing or changed, and compare change logs (trails)
    Verify(Box<verify::VerifyArgs>),
}

pub(super) async fn run(args: AuditArgs) -> Result<Exit, Failure> {
    let AuditArgs { json, command } = args;
    match command {
        AuditCommand::Search(search) => off_thread(move || search::run(&search, json)).await,
        AuditCommand::Verify(verify) => verify::run(*verify, json).await,
    }
}

/// Reads files on a thread of its own, so that Ctrl-C is heard meanwhile.
async fn off_thread<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::new(format!("reading the files failed: {error}")))?
}
