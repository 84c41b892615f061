//! `quorate restore`: creates the data folder of the first node of a new cluster from a backup.

use std::path::PathBuf;

use quorate::node::Restoration;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_line, progress};
use serde_json::json;

use crate::backup_folder::{Access, Repository};
use crate::recover::note_next_steps;

const EXAMPLES: &str = "\
Examples:
  quorate restore --from /backup/quorate --data-dir /var/lib/quorate
  quorate restore --from /backup/quorate --at 1234 --data-dir /var/lib/quorate --keep-zookies

Use this if no node of a cluster still has its data; otherwise, `quorate recover` loses less. First stop all nodes of the \
old cluster, and move their data folders away: the new folder must be empty. Run this command as the user that the node \
runs as. Then start the node, and join the others with empty folders.

This creates a new cluster with all stores of the old one. With --keep-zookies, zookies of the old cluster stay valid up \
to the index of the backup. Later ones are refused, since their data is lost.";

/// The arguments of `quorate restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    /// Folder with backups
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Index or name of the backup [default: the latest one that is not stale]
    #[arg(long, value_name = "INDEX")]
    at: Option<String>,
    /// Data folder of the new node; must be empty or missing
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    /// Keep zookies of the old cluster valid, up to the index of the backup
    #[arg(long)]
    keep_zookies: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: RestoreArgs) -> Result<Exit, Failure> {
    let failed = |error: quorate::node::RestorationError| Failure::new(error.to_string());
    let repository = Repository::open(&args.from, Access::Shared)?;
    let manifest = repository.pick(args.at.as_deref())?;
    if repository.is_stale(&manifest.name()) {
        note("this backup is stale: it may lack writes, and revocations, from long before it was made");
    }
    if args.at.is_none()
        && let Some(later) = repository.later_stale(&manifest)?
    {
        note(format_args!("the stale backup {later} has later writes than this one; to restore it, name it with --at"));
    }
    let restoration = Restoration::begin(&args.data_dir).map_err(failed)?;
    let bar = progress(Some(manifest.bytes()));
    for file in &manifest.files {
        repository.copy(file, restoration.files())?;
        bar.inc(file.bytes);
    }
    bar.finish_and_clear();
    let taken = u64::try_from(manifest.created_ms).ok().map(quorate_core::model::TimestampMs);
    let founded = restoration.perform(manifest.backed_up, args.keep_zookies, taken).await.map_err(failed)?;
    let old = manifest.backed_up;
    if args.json {
        print_line(json!({
            "name": manifest.name(),
            "index": old.revision.index(),
            "old_lineage": format!("{:016x}", old.lineage),
            "lineage": format!("{:016x}", founded.lineage),
            "node_id": founded.node_id,
        }))?;
    } else {
        print_line(format_args!(
            "node {} is the only member of cluster {:016x}, with all data of cluster {:016x} at index {}",
            founded.node_id, founded.lineage, old.lineage, old.revision
        ))?;
        note_next_steps(&args.data_dir);
    }
    Ok(Exit::Done)
}
