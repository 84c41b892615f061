//! Lists a backup location without the logs of old backups, so that a takeover and a check cost the same for any retention
//! period. A day's log has up to 28,800 segments, and the latest state needs only the last full backup and its log.
//!
//! An old backup appears as an *outline*: its manifest, which never changes and is read once, without its files and its log.
//! The planner can order outlines, since each new manifest names the earlier backups whose logs went further than its state.
//!
//! Invariant: no progress is reported, no manifest written and nothing removed on the evidence of an outline.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use quorate_core::model::Lineage;

use crate::archive::CONCURRENT_BACKUPS;
use crate::{Archive, BackupError, Entry, Listing, Manifest, Planner, Target};

/// The manifests of a backup location that this process has read.
pub(super) struct Catalog<'a> {
    archive: &'a Archive,
    manifests: RefCell<BTreeMap<String, Manifest>>,
}

impl<'a> Catalog<'a> {
    pub(super) fn new(archive: &'a Archive) -> Self {
        Self { archive, manifests: RefCell::default() }
    }

    /// Lists the last `depth` full backups of each cluster, and every backup without an intact manifest. The others are
    /// outlines. May be cancelled at any time.
    pub(super) async fn listing(&self, depth: usize) -> Result<Listing, BackupError> {
        let names = self.archive.names().await?;
        self.manifests.borrow_mut().retain(|name, _| names.binary_search(name).is_ok());
        let mut entries = read_each(names, |name| self.outline(name)).await;
        // A backup may turn out to have lost its manifest, which makes an earlier one recent.
        loop {
            let is_due = |entry: &&Entry| entry.is_outline && successors(entry, &entries).take(depth).count() < depth;
            let due = Vec::from_iter(entries.iter().filter(is_due).map(|entry| entry.name.clone()));
            if due.is_empty() {
                return Ok(self.archive.listing_of(entries));
            }
            entries.retain(|entry| !due.contains(&entry.name));
            entries.extend(read_each(due, |name| self.entry(name)).await);
        }
    }

    async fn outline(&self, name: String) -> Option<Entry> {
        let known = self.manifests.borrow().get(&name).cloned();
        let manifest = match known {
            Some(manifest) => manifest,
            None => match self.archive.manifest(&name).await {
                Ok(Some(manifest)) => manifest,
                Ok(None) | Err(_) => return self.entry(name).await,
            },
        };
        self.manifests.borrow_mut().entry(name.clone()).or_insert_with(|| manifest.clone());
        Some(Entry { is_outline: true, ..Entry::new(name, Ok(Some(manifest)), Vec::new()) })
    }

    async fn entry(&self, name: String) -> Option<Entry> {
        let entry = self.archive.entry(name.clone()).await;
        if entry.as_ref().and_then(Entry::intact_manifest).is_none() {
            self.manifests.borrow_mut().remove(&name);
        }
        entry
    }
}

async fn read_each<F: Future<Output = Option<Entry>>>(names: Vec<String>, read: impl Fn(String) -> F) -> Vec<Entry> {
    let entries: Vec<Option<Entry>> = stream::iter(names).map(read).buffered(CONCURRENT_BACKUPS).collect().await;
    entries.into_iter().flatten().collect()
}

/// The later full backups of the same cluster. Those of version 1.0 do not count, since they name no predecessors.
fn successors<'a>(entry: &'a Entry, all: &'a [Entry]) -> impl Iterator<Item = &'a Manifest> {
    let sequence = entry.intact_manifest().map_or(0, |manifest| manifest.state.sequence);
    let later = all.iter().rev().filter(|other| other.cluster == entry.cluster && other.index >= entry.index);
    later.filter_map(Entry::usable).filter(move |it| it.state.sequence > sequence && it.predecessors.is_some())
}

/// Whether `listing` restores `cluster` up to `index` at least, and has its last log, without any outline. If not, only a
/// complete listing says what is left.
pub(super) fn is_conclusive(listing: &Listing, cluster: Lineage, index: u64) -> bool {
    let planner = Planner::new(listing);
    let is_listed = |name: &str| listing.entry(name).is_some_and(|entry| !entry.is_outline);
    let reaches = planner
        .plan(Target::Latest)
        .is_ok_and(|plan| plan.cluster() == cluster && plan.end.index >= index && is_listed(&plan.full.name));
    reaches && planner.last_continuous(cluster).is_some_and(|last| !last.is_outline)
}
