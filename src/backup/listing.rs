//! The list of the backups in a backup location, as plain data: the input of the restore planner (`plan`). Also finds a
//! backup by its name or log index. In names, LINEAGE is the id of the cluster. A backup is *stale* if its node could
//! not confirm that its data was current.
//!
//! Invariant: an unreadable backup is never treated as absent. A backup whose manifest cannot be read has an entry with
//! the error.

use quorate_core::model::Lineage;

use crate::{Ancestry, BackupError, ErrorKind, Manifest, Planner, Position, Segment};

/// Why a full backup is of no use for a time that a restore is looking for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Miss {
    /// Its log ends before that time.
    TooEarly,
    /// Its state is from after that time.
    TooLate,
}

/// A backup, or what is left of one. Its name is `LINEAGE-INDEX`, and in an archive `LINEAGE-INDEX-WRITER`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub name: String,
    /// The cluster in its name.
    pub cluster: Lineage,
    /// The index in its name.
    pub index: u64,
    /// `None` if it is unfinished, or has lost its manifest.
    pub manifest: Result<Option<Manifest>, BackupError>,
    /// Whether it is known to be stale, which a repository knows without the manifest.
    pub is_stale: bool,
    /// Why its files cannot be restored, as far as that is known.
    pub damage: Option<BackupError>,
    /// The segments of its log, in order of their beginnings.
    pub segments: Vec<Segment>,
    pub(crate) miss: Option<Miss>,
    /// Whether only its manifest was read, so that nothing is known of its files and its log.
    pub(crate) is_outline: bool,
}

impl Entry {
    pub(crate) fn new(
        name: String,
        manifest: Result<Option<Manifest>, BackupError>,
        mut segments: Vec<Segment>,
    ) -> Self {
        let mut parts = name.split('-');
        let cluster = parts.next().and_then(|part| part.parse().ok()).unwrap_or(Lineage(0));
        let index = parts.next().and_then(|part| part.parse().ok()).unwrap_or_default();
        let is_stale = matches!(&manifest, Ok(Some(manifest)) if manifest.state.stale);
        segments.sort_by_key(|segment| (segment.after, segment.until_ms, segment.end));
        Self { name, cluster, index, manifest, is_stale, damage: None, segments, miss: None, is_outline: false }
    }

    pub fn intact_manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref().ok()?.as_ref()
    }

    /// Its manifest, if nothing is known that keeps its files from being restored.
    pub(crate) fn usable(&self) -> Option<&Manifest> {
        self.intact_manifest().filter(|_| self.damage.is_none())
    }

    /// Whether it has no manifest.
    pub fn is_unfinished(&self) -> bool {
        matches!(self.manifest, Ok(None))
    }

    /// Whether `backup run` wrote it.
    pub(crate) fn is_continuous(&self) -> bool {
        self.intact_manifest().map_or(!self.segments.is_empty(), Manifest::is_continuous)
    }

    /// The furthest position that it shows, with its time, whether or not that can be restored.
    pub(crate) fn tip(&self) -> Option<(Position, u64)> {
        let start = self.intact_manifest().map(|manifest| (manifest.state.position(), manifest.state.created_ms()));
        let ends = self.segments.iter().map(|segment| (segment.end, segment.until_ms));
        start.into_iter().chain(ends).max_by_key(|(position, time)| (position.index, *time))
    }

    /// Whether `at` is the name, the index, or the name without its writer.
    fn is_called(&self, at: &str) -> bool {
        self.name == at || at.parse() == Ok(self.index) || at == format!("{}-{:020}", self.cluster, self.index)
    }
}

/// The content of a backup location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    pub location: String,
    /// In order of cluster, index and sequence number.
    pub entries: Vec<Entry>,
}

impl Listing {
    pub fn manifests(&self) -> impl Iterator<Item = &Manifest> {
        self.entries.iter().filter_map(Entry::intact_manifest)
    }

    /// Whether anything in it takes a private key.
    pub fn has_encrypted(&self) -> bool {
        let has_encrypted_log = |entry: &Entry| entry.segments.first().is_some_and(|first| first.is_encrypted);
        self.manifests().any(Manifest::is_encrypted) || self.entries.iter().any(has_encrypted_log)
    }

    pub(crate) fn entry(&self, name: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.name == name)
    }

    pub(crate) fn entry_mut(&mut self, name: &str) -> &mut Entry {
        self.entries.iter_mut().find(|entry| entry.name == name).expect("the name is from this listing")
    }

    /// Records that a segment has turned out to be damaged.
    pub(crate) fn mark_damaged(&mut self, segment: &Segment) {
        let all = self.entry_mut(&segment.backup).segments.iter_mut();
        all.filter(|own| *own == segment).for_each(|own| own.is_damaged = true);
    }

    /// Fails if a request for any backup has failed. Damage, in contrast, is something known.
    pub fn require_readable(&self) -> Result<(), BackupError> {
        let mut errors = self.entries.iter().filter_map(|entry| entry.manifest.as_ref().err());
        errors.find(|error| error.kind != ErrorKind::Damaged).cloned().map_or(Ok(()), Err)
    }

    /// The cluster of each finished backup.
    fn clusters(&self) -> impl Iterator<Item = Lineage> {
        self.entries.iter().filter(|entry| !entry.is_unfinished()).map(|entry| entry.cluster)
    }

    /// Whether the location has a finished backup of `cluster`.
    pub fn has_backup_of(&self, cluster: Lineage) -> bool {
        self.clusters().any(|other| other == cluster)
    }

    /// Refuses a cluster that was not restored from all others in the location: an empty one must not bury the real one.
    pub fn admit(&self, cluster: Lineage, ancestry: &Ancestry) -> Result<(), BackupError> {
        let Some(other) = self.clusters().find(|other| *other != cluster && !ancestry.contains_key(other)) else {
            return Ok(());
        };
        let location = &self.location;
        let message =
            format!("{location} has backups of cluster {other}, and cluster {cluster} was not restored from it");
        Err(BackupError::new(message).of_kind(ErrorKind::OtherCluster).hint(
            "if that cluster has replaced this one, stop this one; if it is lost, bring it back with `quorate restore`; if it \
             was abandoned, remove its backups with `quorate backup remove`; otherwise name another backup location",
        ))
    }

    /// Refuses the first backup of a cluster in the location of another one, unless that one is among those that it `may_replace`:
    /// a copy for testing descends from the real cluster just as its successor does.
    pub fn require_consent(
        &self,
        cluster: Lineage,
        ancestry: &Ancestry,
        may_replace: &[Lineage],
    ) -> Result<(), BackupError> {
        if self.has_backup_of(cluster) {
            return Ok(());
        }
        // If the backups do not show their order, the cluster's own history does.
        let replaced_last = || self.clusters().max_by_key(|other| ancestry.get(other).copied().flatten());
        let current = Planner::new(self).current_cluster().ok().or_else(replaced_last);
        let Some(current) = current.filter(|current| !may_replace.contains(current)) else { return Ok(()) };
        let message = format!("{} has the backups of cluster {current}, but this is cluster {cluster}", self.location);
        Err(BackupError::new(message).of_kind(ErrorKind::OtherCluster).hint(format!(
            "if this cluster is a copy, name another backup location. If it has replaced that cluster for good, add \
             --replace-cluster {current}; a restore then gives this cluster's data"
        )))
    }

    /// The finished backups with this index or name; by default all. Fails if there is none.
    pub fn matches(&self, at: Option<&str>) -> Result<Vec<&Entry>, BackupError> {
        let is_meant = |entry: &&Entry| !entry.is_unfinished() && at.is_none_or(|at| entry.is_called(at));
        let meant = Vec::from_iter(self.entries.iter().filter(is_meant));
        if meant.is_empty() { Err(self.none(at)) } else { Ok(meant) }
    }

    /// The name of the only backup with this index or name, which may be damaged or unfinished.
    pub fn only_name(&self, at: &str) -> Result<&str, BackupError> {
        match Vec::from_iter(self.entries.iter().filter(|entry| entry.is_called(at)))[..] {
            [entry] => Ok(&entry.name),
            [] => Err(self.none(Some(at))),
            ref several => Err(ambiguous(at, several)),
        }
    }

    /// The backup with this index or name. Of several backups of the same state, it is the most recent one, and a damaged or
    /// stale one only if all are.
    pub(crate) fn named(&self, at: &str) -> Result<&Entry, BackupError> {
        let meant = self.matches(Some(at))?;
        let state = |entry: &Entry| entry.intact_manifest().map(|it| (it.state.lineage, it.state.position()));
        if meant[1..].iter().any(|entry| state(entry).is_none() || state(entry) != state(meant[0])) {
            return Err(ambiguous(at, &meant));
        }
        let created = |entry: &Entry| entry.intact_manifest().map(|manifest| manifest.state.created_ms);
        let best = meant.into_iter().max_by_key(|entry| (entry.damage.is_none(), !entry.is_stale, created(entry)));
        Ok(best.expect("there is a match"))
    }

    pub(crate) fn none(&self, at: Option<&str>) -> BackupError {
        match at {
            None => BackupError::new(format!("{} holds no backup", self.location)),
            Some(at) => BackupError::new(format!("{} holds no backup at {at}", self.location))
                .hint("`quorate backup list` shows the existing ones"),
        }
    }
}

fn ambiguous(at: &str, entries: &[&Entry]) -> BackupError {
    let names = Vec::from_iter(entries.iter().map(|entry| entry.name.as_str())).join(", ");
    BackupError::new(format!("--at {at} matches several backups; name one of {names}")).of_kind(ErrorKind::Usage)
}
