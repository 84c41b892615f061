//! `quorate backup list`.

use std::path::PathBuf;

use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note, table};
use serde_json::json;

use crate::backup_folder::{Access, Backup, Place, Span, failure, time_text};

const LIST_EXAMPLES: &str = "\
Examples:
  quorate backup list /backup/quorate
  quorate backup list s3://bucket/quorate
  quorate backup list /backup/quorate --json              one document per line

OLDEST is the oldest index that exact reads can use after a restore. TAKEN is the time by the clock of the machine that \
created the backup. A backup that is marked `stale` may lack writes from long before that time. For a continuous \
backup, the last lines say which times `quorate restore --at` can bring back.";

#[derive(Debug, clap::Args)]
#[command(after_help = LIST_EXAMPLES)]
pub(super) struct ListArgs {
    /// Folder or bucket with backups
    #[arg(value_name = "PLACE")]
    dir: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn list(args: &ListArgs) -> Result<Exit, Failure> {
    let place = Place::open(&args.dir, Access::Shared).await?;
    let catalog = place.catalog().await?;
    for name in &catalog.unfinished {
        note(format_args!(
            "{name} is unfinished; unless it is still being written, remove it with `quorate backup remove`"
        ));
    }
    let mut spans = Vec::new();
    for backup in catalog.whole().cloned() {
        let span = Span::read(&place, backup).await?;
        span.refuse_hole().unwrap_or_else(|hole| note(format_args!("warning: {}", hole.message())));
        if let (Place::Archive(archive), Some(base)) = (&place, &span.backup.base)
            && let Some(file) = archive.lost_file(base).await.map_err(failure)?
        {
            note(format_args!("warning: {} cannot be restored: {file} is lost or cut", base.name));
        }
        spans.push(span);
    }
    let mut output = Output::new();
    if args.json {
        for span @ Span { backup: backup @ Backup { name, manifest, is_stale, .. }, log } in &spans {
            let log = json!({
                "from": time_text(span.start_ms()),
                "until": time_text(span.until_ms()),
                "index": span.end_index(),
                "zookie": span.end_zookie(),
                "segments": log.segments.len(),
                "bytes": log.segments.iter().map(|segment| segment.bytes).sum::<u64>(),
                "gap_before": gap_before(span, &spans).map(|(after, before)| json!({ "after": after, "before": before })),
            });
            output.json(&json!({
                "name": name,
                "lineage": format!("{:016x}", manifest.backed_up.lineage),
                "index": manifest.backed_up.revision.index(),
                "oldest_index": manifest.oldest.index(),
                "zookie": manifest.zookie(),
                "node_id": manifest.node_id,
                "taken": manifest.created(),
                "version": manifest.version,
                "files": manifest.files.len(),
                "bytes": manifest.bytes(),
                "stale": is_stale,
                "encrypted": backup.is_encrypted(),
                "log": (backup.sequence() > 0).then_some(log),
            }))?;
        }
    } else {
        let mut rows = table(&["CLUSTER", "INDEX", "OLDEST", "NODE", "TAKEN", "FILES", "BYTES", "NOTE"]);
        for Span { backup: backup @ Backup { manifest, is_stale, .. }, .. } in &spans {
            let notes = [
                is_stale.then_some("stale"),
                backup.is_encrypted().then_some("encrypted"),
                (backup.sequence() > 0).then_some("with log"),
            ];
            rows.add_row([
                format!("{:016x}", manifest.backed_up.lineage),
                manifest.backed_up.revision.to_string(),
                manifest.oldest.to_string(),
                manifest.node_id.to_string(),
                manifest.created(),
                manifest.files.len().to_string(),
                manifest.bytes().to_string(),
                Vec::from_iter(notes.into_iter().flatten()).join(", "),
            ]);
        }
        output.table(&rows)?;
        print_times(&mut output, &spans)?;
    }
    output.flush()?;
    let mut damaged = catalog.damaged();
    let first = damaged.next();
    damaged.for_each(|failure| note(format_args!("warning: {}", failure.message())));
    first.map_or(Ok(Exit::Done), Err)
}

/// The time before a base that no earlier one can bring back, if there is such a time.
fn gap_before(span: &Span, all: &[Span]) -> Option<(String, String)> {
    let earlier = all.iter().filter(|other| (1..span.backup.sequence()).contains(&other.backup.sequence()));
    let reached = earlier.map(Span::until_ms).max().filter(|reached| *reached < span.start_ms())?;
    Some((time_text(reached), time_text(span.start_ms())))
}

/// Says which times can be restored, and which cannot.
fn print_times(output: &mut Output, spans: &[Span]) -> Result<(), Failure> {
    let mut bases: Vec<&Span> = spans.iter().filter(|span| span.backup.sequence() > 0).collect();
    bases.sort_by_key(|span| span.backup.sequence());
    for run in bases.chunk_by(|_, later| gap_before(later, spans).is_none()) {
        if let Some((after, before)) = gap_before(run[0], spans) {
            output.line(format_args!("gap         {after} to {before}"))?;
        }
        let last = run.iter().max_by_key(|span| span.until_ms()).unwrap_or(&run[0]);
        let (from, until) = (time_text(run[0].start_ms()), time_text(last.until_ms()));
        output.line(format_args!("restorable  {from} to {until}, index {}", last.end_index()))?;
    }
    Ok(())
}
