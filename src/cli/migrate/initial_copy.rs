//! The first part of a migration: copies all relationships of one state of the source, several pages at a time.
//!
//! Nobody else writes these relationships, and none occurs twice. So a page can be written again without an effect, and
//! once `restrictions_first` has written those that can take access away, the order does not matter. The state file records the position up to which all pages are written.

use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::idempotency_key::WriteKey;
use quorate_cli_common::interrupt::Interrupt;
use quorate_cli_common::output::progress;
use tokio::sync::mpsc;

use super::destination::Destination;
use super::restrictions_first::RestrictionsFirst;
use super::retry_budget::RetryBudget;
use super::single_attributes::SingleAttributes;
use super::source::{Page, Pages, Source, problem};
use super::state_file::{MigrationProgress, StateFile};
use super::updates::touches;

/// The number of pages that are written at the same time.
pub(super) const IN_FLIGHT: usize = 8;
/// The number of pages that are read ahead.
const PAGES_AHEAD: usize = 2;

#[derive(Debug, Default)]
pub(super) struct CopyResult {
    pub(super) relationships: u64,
    pub(super) retries: u64,
    pub(super) took: Duration,
}

/// Copies the relationships that `saved` does not include yet, and records the progress in `saved` and in `file`.
pub(super) async fn copy(
    source: &Source,
    destination: &Destination,
    types: &[String],
    retry_timeout: Duration,
    saved: &mut MigrationProgress,
    file: &mut StateFile,
    interrupt: &mut Interrupt,
) -> Result<CopyResult, Failure> {
    let started = Instant::now();
    let mut copied = CopyResult::default();
    // Under a floor, the pages are of a later state. All changes since the start follow, so both sides still end up equal.
    let export = || prefetch(source.export(&saved.start, types, saved.position.clone()).or_later(), retry_timeout);
    let attributes = SingleAttributes::new(&saved.schema, source, retry_timeout)?;
    let first = interrupt.unless_interrupted(RestrictionsFirst::if_needed(destination)).await;
    let first = first.ok_or_else(|| interrupt.stopped_in_preparation())??;
    if let Some(first) = &first {
        let mut pages = export();
        let stage = async {
            while let Some(page) = first.while_waiting(pages.recv()).await? {
                let page = page.map_err(|error| problem(&saved.source, error))?;
                first.stage(attributes.resolve_page(page.relationships).await?).await?;
            }
            Ok(())
        };
        first.publish_after(stage, interrupt).await?;
    }
    let mut pages = export();
    let copy_id = format!("{}{}", saved.start, saved.salt);
    let mut on_their_way = FuturesOrdered::new();
    let mut ended = false;
    let bar = progress(source.size);
    let pass = async {
        while !(ended && on_their_way.is_empty()) {
            tokio::select! {
                biased;
                () = interrupt.asked() => {
                    bar.finish_and_clear();
                    file.save(saved)?;
                    return Err(Failure::with_exit(interrupt.exit(), format!("stopped after {} relationships", saved.copied))
                        .hint("repeat the command to continue"));
                }
                Some(written) = on_their_way.next() => {
                    let written: Result<(Page, u64), Failure> = written;
                    let (Page { relationships, position }, retries) = match written {
                        Ok(written) => written,
                        Err(failure) => {
                            bar.finish_and_clear();
                            file.save(saved)?;
                            let failure = failure.and(format_args!("at least {} relationships are copied", saved.copied));
                            return Err(failure.hint("repeat the command to continue"));
                        }
                    };
                    let count = relationships.len() as u64;
                    saved.position = Some(position);
                    saved.copied += count;
                    copied.relationships += count;
                    copied.retries += retries;
                    file.note(saved)?;
                    let rate = copied.relationships as f64 / started.elapsed().as_secs_f64().max(0.001);
                    bar.set_position(saved.copied);
                    bar.set_message(format!("{} relationships copied, {rate:.0}/s", saved.copied));
                }
                page = pages.recv(), if !ended && on_their_way.len() < IN_FLIGHT => match page {
                    None => ended = true,
                    Some(Ok(page)) => on_their_way.push_back(write(destination, &attributes, first.as_ref(), copy_id.clone(), page)),
                    Some(Err(error)) => {
                        bar.finish_and_clear();
                        file.save(saved)?;
                        return Err(problem(&saved.source, error));
                    }
                },
            }
        }
        Ok(())
    };
    RestrictionsFirst::second_pass(first.as_ref(), Box::pin(pass)).await?;
    bar.finish_and_clear();
    saved.through = Some(saved.start.clone());
    saved.position = None;
    file.save(saved)?;
    copied.took = started.elapsed();
    Ok(copied)
}

/// Writes a page, without what `first` has written. Returns the page with the number of retries.
async fn write(
    destination: &Destination,
    attributes: &SingleAttributes,
    first: Option<&RestrictionsFirst>,
    copy_id: String,
    page: Page,
) -> Result<(Page, u64), Failure> {
    let mut retries = 0;
    let mut relationships = attributes.resolve_page(page.relationships.clone()).await?;
    relationships.retain(|relationship| first.is_none_or(|first| !first.has(relationship)));
    for request in touches(relationships) {
        if let Some(first) = first {
            first.write_grants(request.updates).await?;
            continue;
        }
        let key = WriteKey::from_parts(&[b"copy", copy_id.as_bytes(), &prost::Message::encode_to_vec(&request)]);
        destination.write(&key, &request, &mut retries).await?;
    }
    Ok((page, retries))
}

/// Reads in a separate task, and continues at the same position after the source was temporarily unavailable.
pub(super) fn prefetch(mut pages: Pages, retry_timeout: Duration) -> mpsc::Receiver<Result<Page, CallError>> {
    let (sender, receiver) = mpsc::channel(PAGES_AHEAD);
    tokio::spawn(async move {
        let mut budget = RetryBudget::new(retry_timeout);
        loop {
            let page = match pages.next().await {
                Ok(None) => return,
                Ok(Some(page)) => {
                    budget.reset();
                    Ok(page)
                }
                Err(error) => match budget.wait(error).await {
                    Ok(()) => continue,
                    Err(error) => Err(error),
                },
            };
            let failed = page.is_err();
            if sender.send(page).await.is_err() || failed {
                return;
            }
        }
    });
    receiver
}
