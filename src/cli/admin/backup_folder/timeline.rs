//! The states that the bases of a continuous backup and their logs can bring back.
//!
//! Invariant: a state that was asked for is restored exactly, or refused. No earlier one takes its place.

use futures::{StreamExt as _, stream};
use quorate::raft::{Replay, RestorePoint};
use quorate_backup::{Log, PrivateKeys, Segment};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::progress;
use quorate_cli_common::past::parse_past_time;
use quorate_convert::Zookie;
use quorate_core::model::{Revision, StoreId, TimestampMs};

use super::{Backup, Catalog, Place, failure};

/// Segments that are read ahead. One has some megabytes at most, and most have a few kilobytes.
const CONCURRENT_SEGMENTS: usize = 16;
/// The clocks of the nodes differ by less. A step back beyond it makes a time ambiguous.
const MAX_SKEW_MS: u64 = 60_000;
/// How far one of two logs that are shipped side by side can be ahead of the other.
const MAX_LEAD_MS: u64 = 20_000;

/// A state that somebody asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// Which one.
    pub point: RestorePoint,
    /// The cluster that its index is of.
    pub lineage: Option<u64>,
}

impl Moment {
    /// The last one that is there.
    pub const LATEST: Self = Self { point: RestorePoint::Latest, lineage: None };

    /// The state at a time.
    pub fn at(time: TimestampMs) -> Self {
        Self { point: RestorePoint::Time(time), lineage: None }
    }

    /// The state of a zookie.
    pub fn of(Zookie { lineage, revision, .. }: Zookie) -> Self {
        Self { point: RestorePoint::Index(revision), lineage: Some(lineage) }
    }

    /// Parses a time or a zookie. A number is neither.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let time = parse_past_time(text).ok().filter(|_| text.trim().parse::<u64>().is_err()).map(Self::at);
        let zookie = || Zookie::decode(text.trim()).ok().map(Self::of);
        time.or_else(zookie).ok_or("write a zookie, or a time such as 2026-12-01T10:00:00Z")
    }
}

/// A time for people and for `--at`.
pub fn time_text(milliseconds: u64) -> String {
    TimestampMs(milliseconds).to_rfc3339()
}

/// A backup with the log after it, which may be empty.
#[derive(Debug, Clone)]
pub struct Span {
    /// The base.
    pub backup: Backup,
    /// Its log.
    pub log: Log,
}

impl Span {
    /// A backup by itself.
    pub fn without_log(backup: Backup) -> Self {
        Self { backup, log: Log::default() }
    }

    /// Lists the log of `backup`.
    pub async fn read(place: &Place, backup: Backup) -> Result<Self, Failure> {
        let log = match (place, backup.base.as_ref().filter(|base| base.state.sequence > 0)) {
            (Place::Archive(archive), Some(base)) => archive.log(base).await.map_err(failure)?,
            _ => Log::default(),
        };
        Ok(Self { backup, log })
    }

    /// The one with the last state in a place.
    pub async fn latest(place: &Place, catalog: &Catalog) -> Result<Self, Failure> {
        let newest = catalog.pick(None)?;
        let mut bases = bases(catalog).into_iter().cloned();
        let Some(last) = bases.next() else { return Ok(Self::without_log(newest)) };
        let mut latest = Self::read(place, last).await?;
        // The log of the base before goes on until the new one has caught up.
        if let Some(before) = bases.next() {
            let before = Self::read(place, before).await?;
            if before.lineage() == latest.lineage() && before.is_later_than(&latest) {
                let later = std::mem::replace(&mut latest, before).log.beyond_hole;
                latest.log.beyond_hole =
                    latest.log.beyond_hole.or(later.filter(|it| it.end.index > latest.end_index()));
            }
        }
        // The log of a base that is still being written is about as far. One that is much further has lost its manifest.
        let lineage = format!("{:016x}", latest.lineage());
        for name in catalog.unfinished.iter().filter(|name| name.starts_with(&lineage)) {
            let Place::Archive(archive) = place else { break };
            let last = archive.last_segment(name).await.map_err(failure)?;
            let is_further =
                |it: &Segment| it.end.index > latest.end_index() && it.until_ms > latest.until_ms() + MAX_LEAD_MS;
            latest.log.beyond_hole = latest.log.beyond_hole.or(last.filter(is_further));
        }
        let single = Self::without_log(newest);
        Ok(if single.backup.sequence() == 0 && single.is_later_than(&latest) { single } else { latest })
    }

    /// The base whose log has the state, if there is one.
    pub async fn find(place: &Place, catalog: &Catalog, moment: Moment) -> Result<Option<Self>, Failure> {
        for base in bases(catalog) {
            let start = Self::without_log(base.clone());
            let (index, time) = (start.backup.manifest.backed_up.revision, TimestampMs(start.start_ms()));
            if moment.lineage.is_some_and(|lineage| lineage != start.lineage()) || moment.point.is_before(index, time) {
                continue;
            }
            let span = Self::read(place, start.backup).await?;
            let reaches = match moment.point {
                RestorePoint::Latest => true,
                RestorePoint::Index(index) => index.index() <= span.end_index(),
                RestorePoint::Time(time) => time.0 <= span.until_ms(),
            };
            if reaches {
                return Ok(Some(span));
            }
        }
        Ok(None)
    }

    fn lineage(&self) -> u64 {
        self.backup.manifest.backed_up.lineage.0
    }

    fn is_later_than(&self, other: &Self) -> bool {
        self.until_ms() > other.until_ms()
            && (self.lineage() != other.lineage() || self.end_index() > other.end_index())
    }

    /// The first time that it can bring back.
    pub fn start_ms(&self) -> u64 {
        u64::try_from(self.backup.manifest.created_ms).unwrap_or_default()
    }

    /// The last one.
    pub fn until_ms(&self) -> u64 {
        self.log.segments.last().map_or(self.start_ms(), |last| last.until_ms)
    }

    /// Its last entry.
    pub fn end_index(&self) -> u64 {
        self.log.segments.last().map_or(self.backup.manifest.backed_up.revision.index(), |last| last.end.index)
    }

    /// The zookie of that entry.
    pub fn end_zookie(&self) -> String {
        Zookie { lineage: self.lineage(), shard: 0, revision: Revision::new(self.end_index()), store: StoreId::DEFAULT }
            .encode()
    }

    /// Fails if a part of the log is lost, and later ones are there.
    pub fn refuse_hole(&self) -> Result<(), Failure> {
        let Some(later) = &self.log.beyond_hole else { return Ok(()) };
        let (name, end, until) = (&self.backup.name, self.end_index(), time_text(self.until_ms()));
        let message = format!(
            "the log of {name} lacks the entries after {end} ({until}), although it went on until {}",
            time_text(later.until_ms)
        );
        Err(Failure::new(message)
            .hint(format!("bring the lost object back, or go without them: --at {}", self.end_zookie())))
    }

    /// The segments with entries up to `point`.
    fn needed(&self, point: RestorePoint) -> Result<&[Segment], Failure> {
        let all = &self.log.segments[..];
        Ok(match point {
            RestorePoint::Latest => self.refuse_hole().map(|()| all)?,
            RestorePoint::Index(index) => &all[..all.partition_point(|segment| segment.after.index < index.index())],
            RestorePoint::Time(TimestampMs(time)) => {
                let count = all.iter().position(|segment| segment.until_ms >= time).map_or(all.len(), |at| at + 1);
                if all[count..].iter().any(|later| later.until_ms.saturating_add(MAX_SKEW_MS) < time) {
                    let message = format!("the cluster's clocks went back, and showed {} twice", time_text(time));
                    return Err(Failure::new(message).hint("name a zookie instead; the trail of changes has them"));
                }
                &all[..count]
            }
        })
    }

    /// Advances `state`, which is that of the base, to `point`.
    pub async fn replay(
        &self,
        place: &Place,
        keys: &PrivateKeys,
        state: &mut Replay,
        point: RestorePoint,
    ) -> Result<(), Failure> {
        let (Place::Archive(archive), Some(base)) = (place, &self.backup.base) else { return Ok(()) };
        let needed = self.needed(point)?;
        let bar = progress(Some(needed.iter().map(|segment| segment.bytes).sum()));
        bar.set_message("applying the log");
        let read = |segment| archive.read_segment(base, segment, keys);
        let mut records = stream::iter(needed).map(read).buffered(CONCURRENT_SEGMENTS).enumerate();
        let failed =
            |what: String| Failure::new(what).at(&base.name).hint("an earlier state may be whole: name it with --at");
        while let Some((at, records)) = records.next().await {
            // The time of a segment is taken just before its last entry. Earlier entries count, whatever their clocks showed.
            let limit = if at + 2 >= needed.len() { point } else { RestorePoint::Latest };
            if !state.apply(&records.map_err(failure)?, limit).map_err(|error| failed(error.to_string()))? {
                break;
            }
            let (reached, end) = (state.position(), needed[at].end);
            if (reached.index.index(), reached.hash) != (end.index, end.hash) {
                return Err(failed(format!("the log is damaged: entry {} is missing", end.index)));
            }
            bar.inc(needed[at].bytes);
        }
        bar.finish_and_clear();
        Ok(())
    }
}

/// The bases of a continuous backup, the last one first.
fn bases(catalog: &Catalog) -> Vec<&Backup> {
    let mut bases: Vec<&Backup> = catalog.whole().filter(|backup| backup.sequence() > 0).collect();
    bases.sort_by_key(|base| std::cmp::Reverse(base.sequence()));
    bases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_names_are_neither_times_nor_zookies() {
        for text in ["2026", "20261201", "1234", "00000000000000ab-00000000000000000007", ""] {
            assert!(Moment::parse(text).is_err(), "{text}");
        }
        assert_eq!(Moment::parse(" 1970-01-01T00:00:01Z\n"), Ok(Moment::at(TimestampMs(1_000))));
        let zookie = Zookie { lineage: 7, shard: 0, revision: Revision::new(9), store: StoreId::new(3) };
        assert_eq!(
            Moment::parse(&zookie.encode()),
            Ok(Moment { point: RestorePoint::Index(zookie.revision), lineage: Some(7) })
        );
    }
}
