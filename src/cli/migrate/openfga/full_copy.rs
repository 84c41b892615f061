//! Finds the difference between a copy and all tuples of its source, and applies it.
//!
//! The pages of a read are not of one state. So the changes since before the first page are read too, and the last change of a
//! tuple decides instead of its page. Nothing is written until the whole difference is known. New grants, which may be millions,
//! wait in a spool, and are written last.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::progress;
use quorate_cli_common::spool::{Spool, SpoolReader};
use quorate_core::schema::NetChange;
use quorate_core::text_encoding::printable;
use quorate_wire::openfga::v1::{ReadResponse, Tuple};

use super::client::OpenfgaEndpoint;
use super::difference::{Change, net_changes};
use super::id_map::IdMap;
use super::progress::StoreProgress;
use super::store_copy::StoreCopy;
use super::tuple_hashes::{TupleHashes, about};
use super::tuple_writer::{IN_FLIGHT, warn_of_order};
use super::write_order::{may_restrict, per_write};

/// The shortest time between two saves while the grants are written.
const SAVE_EVERY: Duration = Duration::from_millis(200);

fn spool_failure(error: std::io::Error) -> Failure {
    Failure::new(error.to_string())
}

fn additions(tuples: Vec<Tuple>) -> Vec<Change> {
    let addition = |tuple: Tuple| Some(Change { kind: NetChange::Add, tuple: tuple.key?, time: tuple.timestamp });
    tuples.into_iter().filter_map(addition).collect()
}

impl StoreCopy {
    /// Gives the copy the tuples from the page `first` on, and the source's models. Unless the run is resumed, also deletes the
    /// tuples that only the copy has.
    pub(super) async fn copy_all(
        &mut self,
        source: &OpenfgaEndpoint,
        destination: &OpenfgaEndpoint,
        ids: &mut IdMap,
        first: String,
    ) -> Result<(), Failure> {
        let (pages, wanted) = self.read_pages(source, first).await?;
        let (changes, token, _) = self.read_changes(source, destination, usize::MAX).await?;
        self.restrictions.tighten_before(None).await?;
        self.moved.changes += changes.len();
        let changed: HashSet<u128> = changes.iter().filter_map(|it| it.tuple_key.as_ref().map(about)).collect();
        let mut difference = net_changes(&self.held, changes, false);
        if !self.is_resumed {
            difference.extend(self.only_at_copy(destination, &wanted, &changed).await?);
            self.moved.deleted = difference.iter().filter(|change| change.kind == NetChange::Delete).count();
        }
        drop(wanted);
        let grants = self.set_grants_aside(pages, &changed, &mut difference).map_err(spool_failure)?;
        // A store without tuples allows nothing under any model.
        if !self.source_models.is_complete() && self.held.count() > 0 {
            let divided = self.source_models.divide(difference);
            if !divided.is_safe {
                warn_of_order(&self.copied.id, "a new model and changes that can restrict access");
            }
            self.apply(destination, divided.before).await?;
            difference = divided.after;
        }
        if !self.source_models.is_complete() {
            self.write_models(source, destination, ids, self.source_models.all.len()).await?;
        }
        self.apply(destination, difference).await?;
        (self.progress.changes_token, self.progress.has_only_grants_left) = (token, true);
        self.save()?;
        if let Some(grants) = grants {
            self.write_grants(destination, grants).await?;
        }
        self.progress.next_page = None;
        self.save()
    }

    /// Returns the pages without the tuples that the copy has, and all their tuples if the copy has any.
    async fn read_pages(
        &self,
        source: &OpenfgaEndpoint,
        mut token: String,
    ) -> Result<(SpoolReader, TupleHashes), Failure> {
        let (mut pages, mut wanted, mut count) = (Spool::default(), TupleHashes::default(), 0);
        let bar = progress(None);
        loop {
            let mut page = source.read(&self.moved.id, token).await.map_err(|failure| self.explain_read(failure))?;
            count += page.tuples.len();
            if self.held.count() > 0 {
                page.tuples.iter().filter_map(|tuple| tuple.key.as_ref()).for_each(|key| wanted.add(key));
                page.tuples.retain(|tuple| tuple.key.as_ref().is_some_and(|key| !self.held.has(key)));
            }
            pages.push(&page).map_err(spool_failure)?;
            bar.set_message(format!("{}: {count} tuples read", printable(&self.moved.name)));
            token = page.continuation_token;
            if token.is_empty() {
                bar.finish_and_clear();
                return Ok((pages.into_reader().map_err(spool_failure)?, wanted));
            }
        }
    }

    /// The deletions of the tuples that are neither `wanted` nor `changed`.
    async fn only_at_copy(
        &self,
        destination: &OpenfgaEndpoint,
        wanted: &TupleHashes,
        changed: &HashSet<u128>,
    ) -> Result<Vec<Change>, Failure> {
        let (mut deletions, mut token) = (Vec::new(), String::new());
        loop {
            let page = destination.read(&self.copied.id, token).await?;
            let keys = page.tuples.into_iter().filter_map(|tuple| tuple.key);
            deletions
                .extend(keys.filter(|key| !wanted.has_key(key) && !changed.contains(&about(key))).map(Change::delete));
            token = page.continuation_token;
            if token.is_empty() {
                return Ok(deletions);
            }
        }
    }

    /// Adds the tuples of `pages` that have not `changed` to `difference`. Returns the pages of the new grants instead, if those
    /// are more than one call holds.
    fn set_grants_aside(
        &self,
        mut pages: SpoolReader,
        changed: &HashSet<u128>,
        difference: &mut Vec<Change>,
    ) -> std::io::Result<Option<SpoolReader>> {
        let order = self.source_models.order();
        let (mut grants, mut count) = (Spool::default(), 0);
        while let Some(mut page) = pages.pop::<ReadResponse>()? {
            page.tuples.retain(|Tuple { key, timestamp }| {
                let key = key.clone().filter(|key| !changed.contains(&about(key)));
                let Some(change) = key.and_then(|key| Change::write(&self.held, key, *timestamp)) else { return false };
                let is_new_grant = change.kind == NetChange::Add && !may_restrict(&order, &change);
                // Otherwise an earlier run has written it, and somebody has changed it in the copy since.
                if !is_new_grant && !self.progress.has_only_grants_left {
                    difference.push(change);
                }
                is_new_grant
            });
            count += page.tuples.len();
            grants.push(&page)?;
        }
        let mut grants = grants.into_reader()?;
        if count > per_write() {
            return Ok(Some(grants));
        }
        while let Some(page) = grants.pop::<ReadResponse>()? {
            difference.extend(additions(page.tuples));
        }
        Ok(None)
    }

    async fn write_grants(&mut self, destination: &OpenfgaEndpoint, mut grants: SpoolReader) -> Result<(), Failure> {
        let mut held = std::mem::take(&mut self.held);
        {
            let writer = &self.writer(destination);
            let pages = stream::iter(std::iter::from_fn(|| grants.pop::<ReadResponse>().transpose()));
            let writes = pages.map(|page| async move {
                let ReadResponse { tuples, continuation_token } = page.map_err(spool_failure)?;
                let changes = additions(tuples);
                writer.send(changes.clone()).await?;
                Ok::<_, Failure>((changes, continuation_token))
            });
            let mut written = std::pin::pin!(writes.buffered(IN_FLIGHT));
            let (bar, mut saved_at) = (progress(None), Instant::now());
            while let Some((changes, next_page)) = written.try_next().await? {
                if !next_page.is_empty() && saved_at.elapsed() >= SAVE_EVERY {
                    self.save_as(&StoreProgress { next_page: Some(next_page), ..self.progress.clone() })?;
                    saved_at = Instant::now();
                }
                held.apply(&changes);
                bar.set_message(format!("{}: {} tuples copied", printable(&self.moved.name), held.count()));
            }
            bar.finish_and_clear();
        }
        self.held = held;
        Ok(())
    }
}
