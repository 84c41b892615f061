//! `quorate restore`: creates the data folder of the first node of a new cluster from a backup.

use std::path::PathBuf;

use quorate::node::Restoration;
use quorate::raft::RestorePoint;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{note, print_line, progress};
use quorate_core::model::TimestampMs;
use serde_json::json;

use crate::backup_folder::{Access, Backup, Catalog, Moment, Place, Span, private_keys};
use crate::recover::note_next_steps;

const EXAMPLES: &str = "\
Examples:
  quorate restore --from /backup/quorate --data-dir /var/lib/quorate
  quorate restore --from s3://bucket/quorate --decrypt-with backup.key --data-dir /var/lib/quorate
  quorate restore --from s3://bucket/quorate --at 2026-12-01T11:59:00Z --data-dir /var/lib/quorate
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
    /// Folder or bucket with backups
    #[arg(long, value_name = "PLACE")]
    from: PathBuf,
    /// File with the private key, if the backup is encrypted
    #[arg(long, env = "QUORATE_DECRYPT_WITH", hide_env_values = true, value_name = "FILE")]
    decrypt_with: Option<PathBuf>,
    /// A time or a zookie, for a continuous backup; or the index or name of a backup, without its log [default: the latest state]
    #[arg(long, value_name = "STATE")]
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
    let place = Place::open(&args.from, Access::Shared).await?;
    let catalog = place.catalog().await?;
    let (span, point) = choose(&place, &catalog, args.at.as_deref()).await?;
    let backup @ Backup { name, manifest, .. } = &span.backup;
    if backup.is_stale {
        note("this backup is stale: it may lack writes, and revocations, from long before it was made");
    }
    if args.at.is_none() {
        if let Some(later) = catalog.later_stale(name) {
            note(format_args!(
                "the stale backup {later} has later writes than this one; to restore it, name it with --at"
            ));
        }
        if let Some(later) = catalog.later_unfinished(name).filter(|_| backup.sequence() == 0) {
            note(format_args!(
                "the later backup {later} is unfinished, or has lost its manifest, and cannot be restored"
            ));
        }
    }
    let keys = private_keys(args.decrypt_with.as_deref(), backup)?;
    let restoration = Restoration::begin(&args.data_dir).map_err(failed)?;
    let bar = progress(Some(manifest.bytes()));
    place.copy(backup, &keys, restoration.files(), &bar).await?;
    bar.finish_and_clear();
    let mut state = restoration.replay(manifest.backed_up).map_err(failed)?;
    span.replay(&place, &keys, &mut state, point).await?;
    let (index, last_write) = (state.position().index, state.last_write().map_err(|error| failed(error.into()))?);
    let taken = match point {
        RestorePoint::Latest => TimestampMs(span.until_ms()),
        RestorePoint::Time(time) => time,
        RestorePoint::Index(_) => last_write,
    };
    let founded = restoration.perform(state, args.keep_zookies, Some(taken)).await.map_err(failed)?;
    let old = manifest.backed_up;
    if args.json {
        print_line(json!({
            "name": name,
            "index": index.index(),
            "last_write": last_write.to_rfc3339(),
            "old_lineage": format!("{:016x}", old.lineage),
            "lineage": format!("{:016x}", founded.lineage),
            "node_id": founded.node_id,
        }))?;
    } else {
        print_line(format_args!(
            "node {} is the only member of cluster {:016x}, with all data of cluster {:016x} at index {}",
            founded.node_id, founded.lineage, old.lineage, index
        ))?;
        note(format_args!("its last write is of {}; later ones are lost, revocations too", last_write.to_rfc3339()));
        note_next_steps(&args.data_dir);
    }
    Ok(Exit::Done)
}

/// The backup for `--at`, and how far its log is applied.
async fn choose(place: &Place, catalog: &Catalog, at: Option<&str>) -> Result<(Span, RestorePoint), Failure> {
    let Some(at) = at else { return Ok((Span::latest(place, catalog).await?, RestorePoint::Latest)) };
    let Ok(moment) = Moment::parse(at) else {
        let backup = catalog.pick(Some(at))?;
        if backup.sequence() > 0 {
            note("an index or a name means the base alone; with a time or a zookie, its log is applied too");
        }
        return Ok((Span::without_log(backup), RestorePoint::Latest));
    };
    if let Some(span) = Span::find(place, catalog, moment).await? {
        return Ok((span, moment.point));
    }
    if let (Some(lineage), RestorePoint::Index(index)) = (moment.lineage, moment.point)
        && let Ok(backup) = catalog.pick(Some(&format!("{lineage:016x}-{:020}", index.index())))
    {
        return Ok((Span::without_log(backup), RestorePoint::Latest));
    }
    Err(Failure::new(format!("{place} cannot bring back the state at {at}: no log of a continuous backup covers it"))
        .hint("`quorate backup list` shows the times that can be restored, and the gaps between them"))
}
