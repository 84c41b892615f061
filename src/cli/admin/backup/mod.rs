//! `quorate backup`: creates and manages backups of a running cluster. They are kept in a directory or a bucket.

use std::path::PathBuf;

use clap::Subcommand;
use quorate_backup::{Access, BackupError, ErrorKind, Location};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::print_answer;
use quorate_core::model::Lineage;
use serde_json::json;

mod cluster;
mod create;
mod file_stream;
mod list;
mod open;
mod run;
mod state;
mod upload;
mod verify;

pub use open::{OpenBackup, open_backup};
pub use state::{Moment, Replayed, Source};

/// The code of the failure to decrypt a backup.
pub const MISSING_KEY: &str = "MISSING_DECRYPTION_KEY";

/// The failure of a command for an error of the backup crate.
pub fn failure(BackupError { kind, message, hint, reason, alternatives }: BackupError) -> Failure {
    let flags = alternatives.iter().map(|(cluster, index)| match alternatives.len() {
        1 => format!(": --at {}", state::zookie(*cluster, *index)),
        _ => format!("\n  --at {} for index {index} of cluster {cluster}", state::zookie(*cluster, *index)),
    });
    let failure = if kind == ErrorKind::Usage { Failure::usage(message) } else { Failure::new(message) };
    let failure = hint.map(|hint| hint + &String::from_iter(flags)).into_iter().fold(failure, Failure::hint);
    reason.or((kind == ErrorKind::MissingKey).then(|| MISSING_KEY.into())).into_iter().fold(failure, Failure::because)
}

/// The other way round.
fn backup_error(failure: Failure) -> BackupError {
    let (hint, reason) = (failure.advice().map(str::to_owned), failure.reason().map(Box::from));
    BackupError { hint, reason, ..BackupError::new(failure.message()) }
}

/// The flag that `backup run` and `backup create` share.
#[derive(Debug, Clone, Copy, clap::Args)]
struct ReplaceArgs {
    /// Take the backup location over from the cluster with this id, after a restore or recovery; ignored once the location has a
    /// backup of this cluster
    #[arg(long, value_name = "ID", value_parser = parse_cluster_id)]
    replace_cluster: Option<Lineage>,
}

impl ReplaceArgs {
    fn clusters(&self) -> &[Lineage] {
        self.replace_cluster.as_slice()
    }
}

fn parse_cluster_id(text: &str) -> Result<Lineage, &'static str> {
    text.parse().map_err(|_| "write the 16 hexadecimal digits that `quorate backup list` shows for the cluster")
}

/// The arguments of `quorate backup`.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up continuously, for point-in-time recovery
    Run(Box<run::RunArgs>),
    /// Take one full backup, to a directory or a bucket
    Create(Box<create::CreateArgs>),
    /// Show the backups in a directory or a bucket
    List(list::ListArgs),
    /// Read whole backups, and check that they are complete and undamaged
    Verify(verify::VerifyArgs),
    /// Remove a backup, and the files that no other backup needs
    Remove(RemoveArgs),
    /// Remove a backup location from the cluster's status
    Forget(Box<run::ForgetArgs>),
}

impl BackupArgs {
    /// What an interrupted command leaves behind, and how to continue. `None` for quick commands, and for those that
    /// report it elsewhere.
    pub fn interruption_hint(&self) -> Option<&'static str> {
        match self.command {
            BackupCommand::Verify(_) => Some("no backup was changed; repeat the command to start again"),
            BackupCommand::Remove(_) => Some("repeat the command to remove the rest"),
            BackupCommand::Run(_) | BackupCommand::Create(_) | BackupCommand::List(_) | BackupCommand::Forget(_) => {
                None
            }
        }
    }
}

pub(super) async fn run(args: BackupArgs) -> Result<Exit, Failure> {
    match args.command {
        BackupCommand::Run(args) => run::run(*args).await,
        BackupCommand::Forget(args) => run::forget(&args).await,
        BackupCommand::Create(args) => create::run(*args).await,
        BackupCommand::List(args) => list::list(&args).await,
        BackupCommand::Verify(args) => verify::run(&args).await,
        BackupCommand::Remove(args) => remove(&args).await,
    }
}

// `quorate backup remove`.

const REMOVE_EXAMPLES: &str = "\
Examples:
  quorate backup remove /backup/quorate --at 1234

In a directory whose backups share files, those that others need are kept, and nothing is removed while the manifest of any \
backup is damaged. Elsewhere, damaged and unfinished backups can be removed too. No private key is needed.";

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE_EXAMPLES)]
pub(super) struct RemoveArgs {
    /// Backup location: a directory or a bucket
    #[arg(value_name = "LOCATION")]
    dir: PathBuf,
    /// Index or name of the backup
    #[arg(long, value_name = "INDEX")]
    at: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn remove(args: &RemoveArgs) -> Result<Exit, Failure> {
    let location = Location::open(&args.dir, Access::Exclusive).await.map_err(failure)?;
    let listing = location.listing().await.map_err(failure)?;
    let name = listing.only_name(&args.at).map_err(failure)?;
    let removed = location.remove(name).await.map_err(failure)?;
    print_answer(
        args.json,
        json!({ "name": name, "removed_files": removed }),
        format_args!("removed {name}, and {removed} files that no other backup needs"),
    )
}
