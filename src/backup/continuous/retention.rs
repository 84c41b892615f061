//! Removes the full backups and logs of a continuous backup that the retention period no longer needs. Never removes
//! a finished one-off (*single*) backup.
//!
//! The *covering* backup of a cluster is the latest one from which the whole retention period can be restored. Earlier
//! backups are removed once the covering backup has been read and has matched its hashes.
//!
//! Invariant: a backup counts as covering only if both the clock *and* the number of later backups show that it is old
//! enough. So a clock that jumps ahead by a year removes no more backups than a correct clock.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::mutant::Mutant;

use super::{Cluster, Route};
use crate::plan::Ranked;
use crate::{BackupError, ErrorKind, Listing, Plan, Planner, Target};

#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    /// How far back a restore must be possible.
    pub keep: Duration,
    /// The time between two full backups.
    pub full_every: Duration,
}

/// What retention may do.
#[derive(Debug, Default)]
pub(crate) struct Expired {
    /// The backups to remove, the oldest first.
    pub(crate) names: Vec<String>,
    /// What takes their place, and must be intact.
    replacements: Vec<Plan>,
}

impl Schedule {
    /// What can be removed at the time `now_ms`.
    pub(crate) fn expired(self, listing: &Listing, now_ms: u64) -> Expired {
        let planner = Planner::new(listing);
        let all = planner.ranked();
        let created =
            |one: &Ranked<'_>| one.entry.usable().filter(|it| it.is_continuous()).map(|it| it.state.created_ms());
        // A full backup that came before its time, as after a gap, counts for less than a period. None comes exactly on time.
        let period = |pair: &[u64]| {
            let between = Duration::from_millis(pair[1] - pair[0]);
            self.full_every.min(between + between / 8)
        };
        let is_old_enough = |at: &usize| {
            let never_back = |latest: &mut u64, time: u64| {
                *latest = time.max(*latest);
                Some(*latest)
            };
            let times = Vec::from_iter(all[*at..].iter().filter_map(created).scan(0, never_back));
            created(&all[*at]).is_some_and(|time| Duration::from_millis(now_ms.saturating_sub(time)) >= self.keep)
                && times.windows(2).map(period).sum::<Duration>() >= self.keep
        };
        let mut expired = Expired::default();
        for cluster in BTreeSet::from_iter(all.iter().map(|one| one.entry.cluster)) {
            let covering = (0..all.len()).rev().filter(|at| all[*at].entry.cluster == cluster).filter(is_old_enough);
            let mut choices = covering.filter_map(|at| {
                let earlier = Vec::from_iter(
                    all[..at].iter().filter(|it| it.entry.cluster == cluster && it.entry.is_continuous()),
                );
                // The end of an earlier log repeats the beginning of the covering one, which must not depend on it.
                let same_history = earlier.iter().filter(|it| it.is_abandoned == all[at].is_abandoned);
                let overlap_end = same_history.map(|it| it.end).max().unwrap_or_default();
                let mut plan = Plan::with_own_log(all[at].entry).filter(|plan| plan.end.index >= overlap_end)?;
                plan.segments.retain(|segment| segment.after.index < overlap_end);
                Some((earlier, plan))
            });
            if let Some((earlier, plan)) = choices.next().filter(|(earlier, _)| !earlier.is_empty()) {
                expired.names.extend(earlier.iter().map(|one| one.entry.name.clone()));
                expired.replacements.push(plan);
            }
        }
        // What a killed writer has left. Nobody still writes a backup that two later ones have overtaken.
        for left in all.iter().map(|one| one.entry).filter(|entry| entry.is_unfinished() && entry.segments.is_empty()) {
            let later = all.iter().filter(|one| one.entry.cluster == left.cluster && one.entry.index > left.index);
            expired.names.extend((later.filter_map(created).count() >= 2).then(|| left.name.clone()));
        }
        // After a rollback, a damaged manifest can put a log in the wrong order, although the latest state ends in that log.
        if let Ok(Plan { full, segments, .. }) = planner.plan(Target::Latest) {
            let needed =
                BTreeSet::from_iter(segments.iter().map(|segment| &*segment.backup).chain([full.name.as_str()]));
            expired.names.retain(|name| !needed.contains(name.as_str()));
        }
        expired
    }

    /// Like [`Schedule::remove_expired`], but lists no log unless the manifests show that something has expired.
    pub(super) async fn remove_overdue(self, route: &Route<'_, impl Cluster>) -> Result<(), BackupError> {
        let (outlines, now_ms) = (route.catalog.listing(0).await?, route.cluster.overview().await?.now_ms);
        if self.expired(&outlines, now_ms).names.is_empty() { Ok(()) } else { self.remove_expired(route).await }
    }

    /// What cannot be removed now, since the bucket locks it, is tried again after the next full backup.
    pub(super) async fn remove_expired(self, route: &Route<'_, impl Cluster>) -> Result<(), BackupError> {
        let Route { cluster, archive, .. } = *route;
        let (mut listing, now_ms) = (archive.listing().await?, cluster.overview().await?.now_ms);
        let names = 'planning: loop {
            if Planner::new(&listing).plan(Target::Latest)?.cluster() != route.id {
                return Err(BackupError::new("the latest backup is of another cluster"));
            }
            let Expired { names, replacements } = self.expired(&listing, now_ms);
            let is_damage = |error: BackupError| {
                if error.kind != ErrorKind::Damaged {
                    return Err(error);
                }
                cluster.note(&format!("warning: an older full backup stays: {error}"));
                Ok(error)
            };
            for Plan { full, segments, .. } in &replacements {
                if Mutant::RetentionReadsNothing.is_on() {
                    break;
                }
                for file in &full.files {
                    if let Err(error) = archive.check(full, file).await {
                        listing.entry_mut(&full.name).damage = Some(is_damage(error)?);
                        continue 'planning;
                    }
                }
                for segment in segments {
                    if let Err(error) = archive.check_segment(segment).await {
                        is_damage(error)?;
                        listing.mark_damaged(segment);
                        continue 'planning;
                    }
                }
            }
            break names;
        };
        for name in names {
            archive.remove(&name).await?;
            cluster.note(&format!("removed {name}"));
        }
        Ok(())
    }
}
