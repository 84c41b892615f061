//! The restore planner: a pure function from the listing of a backup location to the objects that a restore must read.
//! `restore`, `list`, `verify`, retention and the status all ask it.
//!
//! A plan is a full backup and the segments (objects with consecutive Raft entries) that lead from its state to the
//! requested state, the *target*. The segments may come from the logs of several full backups, since these overlap:
//!
//! ```text
//! full backup at 100   100──130──160──205
//! full backup at 200 (damaged)      200───230──260       plan: 100, 130, 160, 205, the rest of 230, 260
//! ```
//!
//! Invariant: the target is restored exactly, or refused. No earlier state takes its place.

mod order;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use quorate_core::model::{Lineage, TimestampMs};
use quorate_core::mutant::Mutant;

pub(crate) use self::order::Ranked;
use self::order::{descends, rank};
use crate::listing::Miss;
use crate::log::link;
use crate::{BackupError, Entry, ErrorKind, Listing, Manifest, Position, Segment};

/// How far one of two logs that are shipped side by side can be ahead of the other.
const MAX_LEAD_MS: u64 = 20_000;

/// A state that somebody asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    /// The latest state of the current cluster.
    Latest,
    /// The state of a cluster after this entry.
    Index(Lineage, u64),
    /// The state at this time by the cluster's log, in milliseconds since 1970.
    Time(u64),
    /// The backup with this name or index, without its log.
    Backup(&'a str),
    /// The backup with this name or index, and all of its own log.
    BackupWithLog(&'a str),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub full: Manifest,
    /// The segments, in order. The first entries of one may repeat the last entries of the one before.
    pub segments: Vec<Segment>,
    pub end: Position,
    /// All writes that were acknowledged before this time are at or before `end`.
    pub until_ms: u64,
}

impl Plan {
    /// The plan for a full backup without any log.
    pub fn of(full: &Manifest) -> Self {
        Self { full: full.clone(), segments: Vec::new(), end: full.state.position(), until_ms: full.state.created_ms() }
    }

    /// The plan for a backup and its own log, as far as that has no hole. `None` without an intact manifest.
    pub fn with_own_log(entry: &Entry) -> Option<Self> {
        let mut plan = Self::of(entry.intact_manifest()?);
        plan.follow(entry);
        Some(plan)
    }

    pub fn cluster(&self) -> Lineage {
        self.full.state.lineage
    }

    fn push(&mut self, segment: &Segment) {
        (self.end, self.until_ms) = (segment.end, segment.until_ms);
        self.segments.push(segment.clone());
    }

    fn follow(&mut self, entry: &Entry) {
        link(self.end, &entry.segments).into_iter().for_each(|segment| self.push(segment));
        let idle = entry.segments.iter().filter(|empty| empty.after == self.end && empty.end == self.end);
        self.until_ms = idle.map(|empty| empty.until_ms).fold(self.until_ms, u64::max);
    }

    /// Fails if the log of `entry` goes on after a hole at the end of this plan.
    pub fn refuse_hole(&self, entry: &Entry) -> Result<(), BackupError> {
        match entry.tip() {
            Some((tip, until_ms)) if tip.index > self.end.index => Err(self.falls_short(&entry.name, until_ms)),
            Some(_) | None => Ok(()),
        }
    }

    fn falls_short(&self, name: &str, until_ms: u64) -> BackupError {
        let [reached, went] = [self.until_ms, until_ms].map(|time| TimestampMs(time).to_rfc3339());
        let end = self.end.index;
        let message =
            format!("the log lacks the entries after {end} ({reached}), although {name} went on until {went}");
        self.instead(BackupError::new(message).of_kind(ErrorKind::Damaged))
    }

    /// Offers this plan as the way around `error`.
    fn instead(&self, error: BackupError) -> BackupError {
        let error = error.hint("bring the lost object back, or restore without the later writes");
        BackupError { alternatives: vec![(self.cluster(), self.end.index)], ..error }
    }
}

/// A time in which every state can be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    /// The full backup that it begins with.
    pub first: String,
    pub from_ms: u64,
    pub until_ms: u64,
    pub index: u64,
    /// The end of the ranges before it, if that leaves a gap.
    pub gap_after_ms: Option<u64>,
}

/// Decides what can be restored from a listing.
pub struct Planner<'a> {
    listing: &'a Listing,
    ranked: Vec<Ranked<'a>>,
}

impl<'a> Planner<'a> {
    /// Puts the backups in order.
    pub fn new(listing: &'a Listing) -> Self {
        Self { listing, ranked: rank(listing) }
    }

    /// The backups that are not stale, the earliest first.
    pub(crate) fn ranked(&self) -> &[Ranked<'a>] {
        &self.ranked
    }

    /// The names of the backups that are not stale, by the ends of their logs, the latest first.
    pub fn latest_first(&self) -> Vec<&'a str> {
        let mut finished = Vec::from_iter(self.ranked.iter().filter(|one| !one.entry.is_unfinished()));
        for of_cluster in finished.chunk_by_mut(|one, next| one.entry.cluster == next.entry.cluster) {
            of_cluster.sort_by_key(|one| (!one.is_abandoned, one.end));
        }
        finished.iter().rev().map(|one| one.entry.name.as_str()).collect()
    }

    /// The plan for `target`. One for a time has the whole rest of the log, since only the entries show where that time is.
    pub fn plan(&self, target: Target<'_>) -> Result<Plan, BackupError> {
        let named = |at| {
            let entry = self.listing.named(at)?;
            let manifest = entry.manifest.as_ref().map_err(Clone::clone)?.as_ref().expect("it is finished");
            entry.damage.clone().map_or(Ok((entry, manifest)), Err)
        };
        match target {
            Target::Latest => self.latest(),
            Target::Index(cluster, index) => self.at_index(cluster, index),
            Target::Time(time) => self.at_time(time),
            Target::Backup(at) => named(at).map(|(_, manifest)| Plan::of(manifest)),
            Target::BackupWithLog(at) => {
                let (entry, manifest) = named(at)?;
                let mut plan = Plan::of(manifest);
                plan.follow(entry);
                plan.refuse_hole(entry).map(|()| plan)
            }
        }
    }

    /// From the state of `start` as far as the logs of its history go. `None` if its files cannot be restored.
    pub(crate) fn furthest_from(&self, start: &Ranked<'a>) -> Option<Plan> {
        let (mut plan, mut entry) = (Plan::of(start.entry.usable()?), start.entry);
        let history = self.of(entry.cluster).filter(|other| other.is_abandoned == start.is_abandoned);
        loop {
            plan.follow(entry);
            // Where a segment begins before the end, the restore proves by the hash chain that both have one history.
            let end = plan.end;
            let continues = |it: &Segment| (it.after == end || it.after.index < end.index) && end.index < it.end.index;
            let further = history.clone().filter(|other| other.end > end.index);
            let segments = further.flat_map(|other| other.entry.segments.iter().map(|segment| (other.entry, segment)));
            let bridges = segments.filter(|(_, segment)| segment.has_usable_entries() && continues(segment));
            let Some((other, bridge)) = bridges.max_by_key(|(_, it)| (it.after == end, it.end.index)) else {
                return Some(plan);
            };
            plan.push(bridge);
            entry = other;
        }
    }

    fn of(&self, cluster: Lineage) -> impl DoubleEndedIterator<Item = &Ranked<'a>> + Clone {
        self.ranked.iter().filter(move |one| one.entry.cluster == cluster)
    }

    /// The last finished backup with a log in the current history of `cluster`.
    pub(crate) fn last_continuous(&self, cluster: Lineage) -> Option<&'a Entry> {
        let mut own = self.of(cluster).filter(|one| !one.is_abandoned).map(|one| one.entry);
        own.rfind(|entry| entry.is_continuous() && !entry.is_unfinished())
    }

    /// The backups that a restore can begin with, the best first: the latest of a continuous backup, then the single ones.
    fn starts(&self, cluster: Lineage) -> impl Iterator<Item = &Ranked<'a>> {
        let of_kind =
            move |is_continuous| self.of(cluster).rev().filter(move |it| it.entry.is_continuous() == is_continuous);
        of_kind(true).chain(of_kind(false))
    }

    /// The plan that goes furthest in the current history of `cluster`, although something later may be lost.
    pub(crate) fn best_effort(&self, cluster: Lineage) -> Option<Plan> {
        let plans =
            self.starts(cluster).filter(|start| !start.is_abandoned).filter_map(|start| self.furthest_from(start));
        plans.reduce(|best, plan| if plan.end.index > best.end.index { plan } else { best })
    }

    /// The cluster that was restored from all others in the location.
    pub fn current_cluster(&self) -> Result<Lineage, BackupError> {
        self.listing.require_readable()?;
        let Some(last) = self.ranked.iter().rfind(|one| !one.entry.is_unfinished()) else {
            if self.listing.entries.iter().all(Entry::is_unfinished) {
                return Err(self.listing.none(None));
            }
            let message = format!("{} holds only stale backups, which may lack revocations", self.listing.location);
            return Err(BackupError::new(message)
                .hint("`quorate backup list` shows them; to use one all the same, name it with --at"));
        };
        let current = last.entry.cluster;
        // A log without a manifest shows a cluster too.
        let counts = |one: &&Ranked<'_>| !one.entry.is_unfinished() || (one.hash.is_some() && !one.is_superseded);
        let others = BTreeSet::from_iter(self.ranked.iter().filter(counts).map(|one| one.entry.cluster));
        match others.into_iter().find(|other| *other != current && !descends(self.listing, current, *other)) {
            None => Ok(current),
            Some(other) => Err(self.undecided(
                &format!("cluster {current} and cluster {other}, and neither is known to be restored from the other"),
                [current, other].map(|cluster| self.best_effort(cluster)),
                self.of(current).chain(self.of(other)).find_map(|one| one.entry.manifest.as_ref().err()),
            )),
        }
    }

    fn undecided(&self, both: &str, plans: [Option<Plan>; 2], cause: Option<&BackupError>) -> BackupError {
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        let error = BackupError::new(format!("{} has backups of {both}{cause}", self.listing.location))
            .hint("remove the wrong ones with `quorate backup remove`, or name the state to restore");
        BackupError {
            alternatives: plans.iter().flatten().map(|plan| (plan.cluster(), plan.end.index)).collect(),
            ..error
        }
    }

    fn latest(&self) -> Result<Plan, BackupError> {
        let cluster = self.current_cluster()?;
        let current = self.of(cluster).filter(|one| !one.is_superseded);
        let finished = current.clone().filter(|one| !one.entry.is_unfinished());
        let goal = finished.max_by_key(|one| (one.end, one.sequence(), one.until_ms));
        let goal = goal.ok_or_else(|| self.listing.none(None))?;
        let reaches = |plan: &Plan| {
            plan.end.index > goal.end || (plan.end.index == goal.end && goal.hash.is_none_or(|it| it == plan.end.hash))
        };
        let starts = self.starts(cluster).filter(|start| !start.is_abandoned);
        let Some(plan) = starts.filter_map(|start| self.furthest_from(start)).find(reaches) else {
            let cause = goal.entry.manifest.as_ref().err().or(goal.entry.damage.as_ref()).cloned();
            return Err(match (self.best_effort(cluster), cause) {
                (Some(best), Some(cause)) => best.instead(cause),
                (Some(best), None) => best.falls_short(&goal.entry.name, goal.until_ms),
                (None, cause) => cause.unwrap_or_else(|| self.listing.none(None)),
            });
        };
        for other in current.filter(|other| other.predecessors().is_none()) {
            // The log of a full backup that is still being written is about as far as the plan.
            let is_much_later = other.until_ms > plan.until_ms.saturating_add(MAX_LEAD_MS);
            if is_much_later && other.end > plan.end.index {
                return Err(plan.falls_short(&other.entry.name, other.until_ms));
            }
            // A single backup has the time of the machine that made it, which says nothing against a log.
            let is_in_doubt = match other.entry.intact_manifest() {
                Some(it) => goal.predecessors().is_none() && (it.is_continuous() || !goal.entry.is_continuous()),
                None => is_much_later,
            };
            let is_earlier_in_sequence = other.sequence() < goal.sequence() && other.sequence() > 0 && !is_much_later;
            if is_in_doubt && !is_earlier_in_sequence && other.went_back_from(goal) {
                let (later, further) = (&other.entry.name, &goal.entry.name);
                let both = format!(
                    "two histories, or a clock was wrong: {later} is later by its time, and {further} by its index"
                );
                return Err(self.undecided(&both, [Plan::with_own_log(other.entry), Some(plan)], None));
            }
        }
        Ok(plan)
    }

    fn at_index(&self, cluster: Lineage, index: u64) -> Result<Plan, BackupError> {
        // After a rollback, an index that both histories have means the current one.
        let starts = [false, true].into_iter().flat_map(|is_abandoned| {
            self.starts(cluster).filter(move |start| start.is_abandoned == is_abandoned && start.entry.index <= index)
        });
        let is_current = self.of(cluster).any(|one| !one.is_abandoned && (one.entry.index..=one.end).contains(&index));
        let plans =
            starts.filter(|start| !(start.is_abandoned && is_current)).filter_map(|start| self.furthest_from(start));
        let stale = self.listing.entries.iter().filter(|it| it.is_stale && (it.cluster, it.index) == (cluster, index));
        let found = plans.chain(stale.filter_map(Entry::usable).map(Plan::of)).find(|plan| plan.end.index >= index);
        let Some(mut plan) = found else {
            self.listing.require_readable()?;
            return Err(self.not_covered(&format!("index {index} of cluster {cluster}")));
        };
        let before = plan.segments.partition_point(|segment| segment.end.index < index);
        plan.segments.truncate(if plan.full.state.index == index { 0 } else { before + 1 });
        let start = (plan.full.state.position(), plan.full.state.created_ms());
        (plan.end, plan.until_ms) = plan.segments.last().map_or(start, |last| (last.end, last.until_ms));
        Ok(plan)
    }

    /// When a restore or a recovery replaced `cluster`, if a backup says so. Later states of `cluster` do not count.
    pub(crate) fn replaced_ms(&self, cluster: Lineage) -> Option<u64> {
        let ancestries = self.listing.manifests().filter_map(|it| it.predecessors.as_ref()?.ancestry.as_ref());
        if Mutant::ReplacedClusterCounts.is_on() {
            return None;
        }
        ancestries.filter_map(|ancestry| *ancestry.get(&cluster)?).min()
    }

    fn is_replaced_at(&self, cluster: Lineage, time: u64) -> bool {
        self.replaced_ms(cluster).is_some_and(|replaced| replaced < time)
    }

    /// The times in manifests and names only say where to look first. The restore reports a [`Miss`], and asks again.
    fn at_time(&self, time: u64) -> Result<Plan, BackupError> {
        self.listing.require_readable()?;
        let has_begun = |one: &Ranked<'_>| {
            let created = one.entry.intact_manifest().map(|manifest| manifest.state.created_ms());
            let from = created.or(one.entry.segments.first().map(|first| first.until_ms));
            from.is_some_and(|from| from <= time) && one.entry.miss != Some(Miss::TooLate)
        };
        let counts = |one: &&Ranked<'_>| one.entry.is_continuous() && !self.is_replaced_at(one.entry.cluster, time);
        let mut all = Vec::from_iter(self.ranked.iter().filter(counts));
        if let (Err(undecided), false) = (self.current_cluster(), all.is_empty()) {
            let covering = all.iter().filter(|one| has_begun(one) && time <= one.until_ms);
            let clusters = BTreeSet::from_iter(covering.map(|one| one.entry.cluster));
            if clusters.len() > 1 {
                return Err(undecided);
            }
            all.retain(|one| clusters.contains(&one.entry.cluster));
        }
        // Once a restored cluster has begun, the cluster before it no longer counts, even if that came back.
        let current = all.iter().rfind(|one| has_begun(one)).map(|one| one.entry.cluster);
        let first = all.iter().position(|one| Some(one.entry.cluster) == current).unwrap_or_default();
        let first =
            all.iter().rposition(|one| one.entry.miss == Some(Miss::TooEarly)).map_or(first, |at| first.max(at + 1));
        let left = all[first..].iter().take_while(|one| one.entry.miss != Some(Miss::TooLate));
        let left = Vec::from_iter(left.filter(|one| one.entry.usable().is_some()));
        let start = left.iter().rfind(|one| has_begun(one)).or(left.first());
        start
            .and_then(|start| self.furthest_from(start))
            .ok_or_else(|| self.not_covered(&TimestampMs(time).to_rfc3339()))
    }

    fn not_covered(&self, state: &str) -> BackupError {
        let location = &self.listing.location;
        BackupError::new(format!(
            "{location} cannot restore the state at {state}: no log of a continuous backup covers it"
        ))
        .of_kind(ErrorKind::NotCovered)
        .hint("`quorate backup list` shows the times that can be restored, and the gaps between them")
    }

    /// The first backup that was taken after a time or an index, so that its history may have that state.
    pub fn first_after(&self, target: Target<'_>) -> Result<Option<&'a Manifest>, BackupError> {
        if let Some(error) = self.listing.entries.iter().find_map(|entry| entry.manifest.as_ref().err()) {
            return Err(error.clone());
        }
        let all = self.listing.manifests();
        Ok(match target {
            Target::Time(time) => {
                let is_replaced = |old: &Manifest| {
                    let mut earlier =
                        self.listing.manifests().filter(|new| new.state.created_ms < old.state.created_ms);
                    earlier.any(|new| {
                        new.state.lineage != old.state.lineage
                            && descends(self.listing, new.state.lineage, old.state.lineage)
                    })
                };
                // The time of a stale backup says nothing about its state.
                let mut later = Vec::from_iter(all.filter(|one| !one.state.stale && one.state.created_ms() >= time));
                later.sort_by_key(|one| one.state.created_ms);
                later.into_iter().find(|one| !is_replaced(one) && !self.is_replaced_at(one.state.lineage, time))
            }
            Target::Index(cluster, index) => all
                .filter(|one| one.state.lineage == cluster && one.state.index >= index)
                .min_by_key(|one| one.state.index),
            Target::Latest | Target::Backup(_) | Target::BackupWithLog(_) => None,
        })
    }

    /// The times that the continuous backups can restore.
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges: Vec<Range> = Vec::new();
        let mut last: Option<(&Ranked<'_>, u64)> = None;
        for start in self.ranked.iter().filter(|one| one.entry.is_continuous()) {
            let history = |one: &Ranked<'_>| (one.entry.cluster, one.is_abandoned);
            if last.is_some_and(|(last, end)| history(last) == history(start) && start.end <= end) {
                continue;
            }
            let Some(plan) = self.furthest_from(start) else { continue };
            let (from_ms, index) = (plan.full.state.created_ms(), plan.end.index);
            if self.is_replaced_at(plan.cluster(), from_ms) {
                continue;
            }
            let until_ms = plan.until_ms.min(self.replaced_ms(plan.cluster()).unwrap_or(u64::MAX));
            let gap_after_ms = ranges.iter().map(|range| range.until_ms).max().filter(|reached| *reached < from_ms);
            ranges.push(Range { first: plan.full.name, from_ms, until_ms, index, gap_after_ms });
            last = Some((start, index));
        }
        ranges
    }
}
