//! Fills a copy that answers no query meanwhile: deletes what it had, and writes the primary's relationships, several pages at a
//! time. The state file records the position of the export up to which all pages are written.

use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{note, progress};
use quorate_core::model::limits;
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::quorate::v1::copy_step::Content;
use quorate_wire::quorate::v1::{ClearCopy, CopiedRelationships};

use super::parts::in_any_order;
use super::steps::CopySteps;
use super::{copy_problem, primary_problem};
use crate::initial_copy::{CopyResult, IN_FLIGHT, prefetch};
use crate::source::{Page, Source};
use crate::state_file::{MigrationProgress, StateFile};

pub(super) async fn clear(steps: &CopySteps) -> Result<(), Failure> {
    let (mut after, mut deleted) = (None, 0);
    loop {
        let answer = steps.write(Content::Clear(ClearCopy { after })).await.map_err(copy_problem)?;
        (after, deleted) = (answer.cleared_through, deleted + answer.deleted);
        if after.is_none() {
            break;
        }
    }
    if deleted > 0 {
        note(format_args!("deleted {deleted} relationships from the cluster"));
    }
    Ok(())
}

/// Writes the relationships that `saved` does not include yet.
pub(super) async fn fill(
    source: &Source,
    steps: &CopySteps,
    patience: Duration,
    saved: &mut MigrationProgress,
    file: &mut StateFile,
) -> Result<CopyResult, Failure> {
    let (started, before, from) = (Instant::now(), saved.copied, saved.source.clone());
    steps.write(Content::Schema(saved.schema.clone())).await.map_err(copy_problem)?;
    // Under a floor, the pages are of a later state. The copy answers only once its position has passed that state.
    let mut pages = prefetch(source.export(&saved.start, &[], saved.position.clone()).or_later(), patience);
    let pages = stream::poll_fn(|context| pages.poll_recv(context));
    let from = &from;
    let writes =
        pages.map(|page| async move { write(steps, page.map_err(|error| primary_problem(from, error))?).await });
    let (mut written, bar) = (writes.buffered(IN_FLIGHT), progress(source.size));
    while let Some(page) = written.next().await {
        let Page { relationships, position } = page.inspect_err(|_| bar.finish_and_clear())?;
        (saved.position, saved.copied) = (Some(position), saved.copied + relationships.len() as u64);
        file.note(saved)?;
        bar.set_position(saved.copied);
        bar.set_message(format!("{} relationships copied", saved.copied));
    }
    bar.finish_and_clear();
    (saved.through, saved.position) = (Some(saved.start.clone()), None);
    file.save(saved)?;
    note(format_args!("copied {} relationships; following the changes since", saved.copied));
    Ok(CopyResult { relationships: saved.copied - before, retries: 0, took: started.elapsed() })
}

async fn write(steps: &CopySteps, page: Page) -> Result<Page, Failure> {
    let touch = |it| RelationshipUpdate { operation: Operation::Touch.into(), relationship: Some(it) };
    for part in in_any_order(page.relationships.iter().cloned().map(touch).collect(), limits::IMPORT_ENTRY_TUPLES) {
        let relationships = CopiedRelationships { updates: part.updates, metadata_json: String::new() };
        steps.write(Content::Relationships(relationships)).await.map_err(copy_problem)?;
    }
    Ok(page)
}
