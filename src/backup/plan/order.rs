//! Orders the backups in a location for the restore planner: first by the ancestry of their clusters (which cluster was
//! restored from which), then by log index.
//!
//! Within one cluster, a higher index is a later state, unless the volumes were rolled back. A backup proves a rollback by its
//! [`Predecessors`]: its state has everything that was committed, so an earlier backup that had already reached a
//! higher index is *abandoned*.
//!
//! Manifests of version 1.0 name no predecessors. Only for those do times and sequence numbers count, and only if both agree.

use std::collections::BTreeSet;

use quorate_core::model::Lineage;
use quorate_core::mutant::Mutant;

use crate::{Ancestry, Entry, Listing, Manifest, Position, Predecessors, StateInfo};

/// A backup that is not stale, with its standing among the others.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ranked<'a> {
    pub(crate) entry: &'a Entry,
    /// The furthest index that it shows.
    pub(crate) end: u64,
    /// The hash there, if it is known.
    pub(super) hash: Option<u64>,
    /// The time there; 0 if it is unknown.
    pub(super) until_ms: u64,
    /// Whether its cluster was rolled back to before its end.
    pub(crate) is_abandoned: bool,
    /// Whether a backup began after all of this one was written.
    pub(super) is_superseded: bool,
}

impl<'a> Ranked<'a> {
    fn new(entry: &'a Entry) -> Self {
        let tip = entry.tip();
        let (end, hash) = tip.map_or((entry.index, None), |(Position { index, hash }, _)| (index, Some(hash)));
        Self { entry, end, hash, until_ms: tip.map_or(0, |(_, time)| time), is_abandoned: false, is_superseded: false }
    }

    pub(super) fn sequence(&self) -> u64 {
        self.entry.intact_manifest().map_or(0, |manifest| manifest.state.sequence)
    }

    pub(super) fn predecessors(&self) -> Option<&'a Predecessors> {
        self.entry.intact_manifest()?.predecessors.as_ref()
    }

    /// Whether its time is later than that of `other`, but its index lower: after a rollback, or by a wrong clock.
    pub(super) fn went_back_from(&self, other: &Self) -> bool {
        self.entry.cluster == other.entry.cluster && self.until_ms > other.until_ms && self.end < other.end
    }

    /// How far `other` was when this backup began, if this one says so.
    fn saw(&self, other: &Self) -> Option<u64> {
        self.predecessors()?.supersedes.get(&other.entry.name).copied()
    }

    fn abandons(&self, other: &Self) -> bool {
        match self.predecessors() {
            Some(_) => self.entry.cluster == other.entry.cluster && self.saw(other) > Some(self.entry.index),
            None => self.went_back_from(other) && self.sequence() > other.sequence(),
        }
    }

    fn supersedes(&self, other: &Self) -> bool {
        match (self.predecessors(), self.entry.intact_manifest()) {
            (Some(_), _) => self.saw(other) >= Some(other.end),
            (None, Some(manifest)) if other.entry.is_unfinished() && self.entry.cluster != other.entry.cluster => {
                manifest.state.created_ms() > other.until_ms
            }
            (None, _) => false,
        }
    }
}

/// The backups that are not stale, the earliest first.
pub(super) fn rank(listing: &Listing) -> Vec<Ranked<'_>> {
    let all = Vec::from_iter(listing.entries.iter().filter(|entry| !entry.is_stale).map(Ranked::new));
    let clusters = BTreeSet::from_iter(all.iter().map(|one| one.entry.cluster));
    let generation = |cluster| clusters.iter().filter(|other| descends(listing, cluster, **other)).count();
    let generations = Vec::from_iter(clusters.iter().map(|cluster| (*cluster, generation(*cluster))));
    let mut keyed = Vec::from_iter(all.iter().map(|own| {
        let Entry { cluster, index, .. } = *own.entry;
        let rolled_back_to = all.iter().filter(|other| other.abandons(own)).map(|other| other.entry.index).min();
        let is_abandoned = rolled_back_to.is_some();
        let is_superseded = is_abandoned || all.iter().any(|other| other.supersedes(own));
        let generation = generations.iter().find(|(other, _)| *other == cluster).map(|(_, generation)| *generation);
        let first = rolled_back_to.map_or(index, |to| to.min(index));
        let key = (generation, cluster, first, !is_abandoned, index, own.sequence(), own.until_ms);
        (key, Ranked { is_abandoned, is_superseded, ..*own })
    }));
    keyed.sort_by_key(|(key, _)| *key);
    keyed.into_iter().map(|(_, ranked)| ranked).collect()
}

/// Whether the cluster `later` was restored or recovered from the cluster `earlier`, directly or not.
pub(super) fn descends(listing: &Listing, later: Lineage, earlier: Lineage) -> bool {
    let of = |cluster| listing.manifests().filter(move |it| it.state.lineage == cluster && !it.state.stale);
    if Mutant::LastWriterWins.is_on() {
        let last = |cluster| of(cluster).map(|it| it.state.sequence).max();
        return last(later) > last(earlier);
    }
    let ancestors = |cluster| of(cluster).find_map(|it| it.predecessors.as_ref()?.ancestry.as_ref());
    if let Some(ancestors) = ancestors(later) {
        return ancestors.contains_key(&earlier);
    }
    let is_before = |Manifest { state: old, .. }: &Manifest, Manifest { state: new, .. }: &Manifest| {
        old.created_ms < new.created_ms && (old.sequence < new.sequence || new.sequence == 0)
    };
    [later, earlier].into_iter().all(|cluster| of(cluster).next().is_some())
        && ancestors(earlier).is_none_or(|ancestors| !ancestors.contains_key(&later))
        && of(earlier).all(|old| of(later).all(|new| is_before(old, new)))
}

impl Predecessors {
    /// Those of a backup of `state`, which a quorum has confirmed *after* `listing` was read.
    pub fn new(listing: &Listing, state: &StateInfo, ancestry: Option<Ancestry>) -> Self {
        // Leaves out what the order by ancestry and index puts first anyway, so that manifests do not grow with the location.
        let could_compete = |other: &Ranked<'_>| {
            let is_further =
                other.end > state.index || (other.end == state.index && other.hash != Some(state.position().hash));
            other.entry.intact_manifest().is_none() || (other.entry.cluster == state.lineage && is_further)
        };
        let others = listing.entries.iter().filter(|entry| !entry.is_stale).map(Ranked::new).filter(could_compete);
        Self { ancestry, supersedes: others.map(|other| (other.entry.name.clone(), other.end)).collect() }
    }
}
