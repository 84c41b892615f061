//! `quorate backup list`: shows the backups in a directory or a bucket.

use std::path::PathBuf;

use quorate_backup::{Manifest, Plan, Planner, Range, Target};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::{Output, note, table};
use serde_json::json;

use super::state::{taken, time_text, zookie};
use super::{Source, failure};

const LIST_EXAMPLES: &str = "\
Examples:
  quorate backup list /backup/quorate
  quorate backup list s3://bucket/quorate
  quorate backup list /backup/quorate --json              one document per line

OLDEST is the oldest index that exact reads can use after a restore. TAKEN is the time of the backup. A backup that is \
marked `stale` may lack writes from long before that time. For a continuous backup, the last lines say which times \
`quorate restore --at` can recover.";

#[derive(Debug, clap::Args)]
#[command(after_help = LIST_EXAMPLES)]
pub(super) struct ListArgs {
    /// Backup location: a directory or a bucket
    #[arg(value_name = "LOCATION")]
    dir: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) async fn list(args: &ListArgs) -> Result<Exit, Failure> {
    let Source { listing, .. } = Source::open(&args.dir, None).await?;
    let planner = Planner::new(&listing);
    let ranges = planner.ranges();
    let (mut output, mut rows) =
        (Output::new(), table(&["CLUSTER", "INDEX", "OLDEST", "NODE", "TAKEN", "FILES", "BYTES", "NOTE"]));
    for entry in &listing.entries {
        let name = &entry.name;
        if entry.is_unfinished() {
            note(format_args!(
                "{name} has no manifest: it is unfinished, or partly removed; if it is neither being written nor part of a \
                 restorable time, remove it with `quorate backup remove`"
            ));
        }
        let Some(plan) = Plan::with_own_log(entry) else { continue };
        if let Some(damage) = &entry.damage {
            note(format_args!("warning: {name} cannot be restored: {damage}"));
        }
        plan.refuse_hole(entry).unwrap_or_else(|hole| note(format_args!("warning: {hole}")));
        let full @ Manifest { state, .. } = &plan.full;
        if args.json {
            output.json(&document(&plan, ranges.iter().find(|range| range.first == *name)))?;
        }
        let notes = [(state.stale, "stale"), (full.is_encrypted(), "encrypted"), (full.is_continuous(), "with log")];
        rows.add_row([
            state.lineage.to_string(),
            state.index.to_string(),
            state.oldest_index.to_string(),
            state.node_id.to_string(),
            taken(full),
            full.files.len().to_string(),
            full.bytes().to_string(),
            Vec::from_iter(notes.into_iter().filter_map(|(applies, note)| applies.then_some(note))).join(", "),
        ]);
    }
    if !args.json {
        output.table(&rows)?;
        for Range { from_ms, until_ms, index, gap_after_ms, .. } in ranges {
            if let Some(after) = gap_after_ms {
                output.line(format_args!("gap         {} to {}", time_text(after), time_text(from_ms)))?;
            }
            output.line(format_args!(
                "restorable  {} to {}, index {index}",
                time_text(from_ms),
                time_text(until_ms)
            ))?;
        }
    }
    output.flush()?;
    if let (Err(refusal), true) = (planner.plan(Target::Latest), listing.manifests().next().is_some()) {
        note(format_args!("warning: a restore without --at would be refused: {refusal}"));
    }
    let mut errors = listing.entries.iter().filter_map(|entry| entry.manifest.as_ref().err());
    let first = errors.next().cloned();
    errors.for_each(|error| note(format_args!("warning: {error}")));
    first.map_or(Ok(Exit::Done), |error| Err(failure(error)))
}

/// A backup with its own log. `range` is the one that it begins, if any.
fn document(plan: &Plan, range: Option<&Range>) -> serde_json::Value {
    let full @ Manifest { name, state, .. } = &plan.full;
    let from = time_text(state.created_ms());
    let gap_before =
        range.and_then(|range| range.gap_after_ms).map(|after| json!({ "after": time_text(after), "before": from }));
    let log = json!({
        "from": from,
        "until": time_text(plan.until_ms),
        "index": plan.end.index,
        "zookie": zookie(state.lineage, plan.end.index),
        "segments": plan.segments.len(),
        "bytes": plan.segments.iter().map(|segment| segment.bytes).sum::<u64>(),
        "gap_before": gap_before,
    });
    json!({
        "name": name,
        "lineage": state.lineage.to_string(),
        "index": state.index,
        "oldest_index": state.oldest_index,
        "zookie": zookie(state.lineage, state.index),
        "node_id": state.node_id,
        "taken": taken(full),
        "version": state.version,
        "files": full.files.len(),
        "bytes": full.bytes(),
        "stale": state.stale,
        "encrypted": full.is_encrypted(),
        "log": full.is_continuous().then_some(log),
    })
}
