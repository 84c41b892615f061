//! `quorate restore`: creates the data directory of the first node of a new cluster from a backup.

use std::path::PathBuf;

use quorate_backup::{Entry, Plan, Target};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_line};
use quorate_core::model::TimestampMs;
use serde_json::json;

use crate::backup::{Moment, Replayed, Source};
use crate::recover::{AccessArgs, note_next_steps};

const EXAMPLES: &str = "\
Examples:
  quorate restore --from /backup/quorate --data-dir /var/lib/quorate
  quorate restore --from s3://bucket/quorate --decrypt-with backup.key --data-dir /var/lib/quorate
  quorate restore --from s3://bucket/quorate --at 2026-12-01T11:59:00Z --data-dir /var/lib/quorate
  quorate restore --from /backup/quorate --at 1234 --data-dir /var/lib/quorate

Use this if no node of a cluster still has its data; otherwise, `quorate recover` loses less. First stop all nodes of the \
old cluster, and move their data directories away: the new directory must be empty. Run this command as the user that the node \
runs as. Then start the node, and join the others with empty directories.

This creates a new cluster with all stores of the old one. Zookies of the old cluster stay valid up \
to the index of the backup. Later ones are refused, since their data is lost.

The new cluster starts closed, and answers no queries of applications: repeat the revocations that the backup lacked, and then \
run `quorate cluster open`. To back it up to the same location, give `quorate backup run` the flag --replace-cluster.";

/// The arguments of `quorate restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    /// Backup location: a directory or a bucket
    #[arg(long, value_name = "LOCATION")]
    from: PathBuf,
    /// File with the private key, if the backup is encrypted
    #[arg(long, env = "QUORATE_DECRYPT_WITH", hide_env_values = true, value_name = "FILE")]
    decrypt_with: Option<PathBuf>,
    /// A time or a zookie, for point-in-time recovery; or the index or name of a backup, without its log [default: the latest
    /// state]
    #[arg(long, value_name = "STATE")]
    at: Option<String>,
    /// Data directory of the new node; must be empty or missing
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    access: AccessArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: RestoreArgs) -> Result<Exit, Failure> {
    let source = Source::open(&args.from, args.decrypt_with.as_deref()).await?;
    let named = |at| Moment::parse(at).map_or(Target::Backup(at), |Moment(target)| target);
    let target = args.at.as_deref().map_or(Target::Latest, named);
    let (plan, Replayed { state, holder, .. }) = source.restore_node(target, &args.data_dir).await?;
    note_what_is_left_out(&source, &plan, target);
    let (index, last_write) =
        (state.position().index, state.last_write().map_err(|error| Failure::new(error.to_string()))?);
    let taken = match target {
        Target::Time(time) => TimestampMs(time),
        Target::Index(..) if plan.full.is_continuous() || !plan.segments.is_empty() => last_write,
        Target::Index(..) | Target::Latest | Target::Backup(_) | Target::BackupWithLog(_) => TimestampMs(plan.until_ms),
    };
    let in_location = source.listing.entries.iter().map(|entry| entry.cluster).collect();
    let founded = holder.perform(state, in_location, Some(taken), args.access.initial_access()).await;
    let founded = founded.map_err(|error| Failure::new(error.to_string()))?;
    if args.json {
        print_line(json!({
            "name": plan.full.name,
            "index": index.index(),
            "last_write": last_write.to_rfc3339(),
            "old_lineage": plan.cluster().to_string(),
            "lineage": format!("{:016x}", founded.lineage),
            "node_id": founded.node_id,
        }))?;
    } else {
        print_line(format_args!(
            "node {} is the only member of cluster {:016x}, with all data of cluster {} at index {}",
            founded.node_id,
            founded.lineage,
            plan.cluster(),
            index
        ))?;
        note(format_args!("its last write is of {}; later ones are lost, revocations too", last_write.to_rfc3339()));
        note_next_steps(&args.data_dir, args.access);
    }
    Ok(Exit::Done)
}

fn note_what_is_left_out(source: &Source, plan: &Plan, target: Target<'_>) {
    if plan.full.state.stale {
        note("this backup is stale: it may lack writes, and revocations, from long before it was made");
    }
    if matches!(target, Target::Backup(_)) && plan.full.is_continuous() {
        note("an index or a name means the full backup alone; with a time or a zookie, the log is applied too");
    }
    let is_later =
        |entry: &&Entry| target == Target::Latest && entry.cluster == plan.cluster() && entry.index > plan.end.index;
    let mut later = source.listing.entries.iter().filter(is_later);
    if let Some(Entry { name, .. }) = later.clone().rfind(|entry| entry.is_stale) {
        note(format_args!("the stale backup {name} has later writes than this one; to restore it, name it with --at"));
    }
    if let Some(Entry { name, .. }) = later.rfind(|entry| entry.is_unfinished()) {
        note(format_args!("the later backup {name} is unfinished, or has lost its manifest, and cannot be restored"));
    }
}
