//! Rebuilds a node's database from a backup location, as of a requested time or zookie, or the latest state.
//!
//! The crate `quorate-backup` does not depend on a node's code. This module connects that crate to the code that opens
//! a node's files and replays its log.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use quorate::node::{Restoration, RestorationError};
use quorate_backup::{
    Access, BackupError, ErrorKind, Listing, Location, Manifest, Plan, Position, PrivateKeys, RestoredState,
    StoredFile, Target,
};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::{note, progress};
use quorate_cli_common::past::parse_past_time;
use quorate_convert::Zookie;
use quorate_core::model::{Lineage, Revision, StoreId, TimestampMs};
use quorate_raft::{BackupInfo, Replay, RestoreError, RestorePoint};
use quorate_storage::store::verify_table;

use super::failure;

/// The point in time to restore or to query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment(pub(crate) Target<'static>);

impl Moment {
    pub fn at(time: TimestampMs) -> Self {
        Self(Target::Time(time.0))
    }

    pub fn of(Zookie { lineage, revision, .. }: Zookie) -> Self {
        Self(Target::Index(lineage, revision.index()))
    }

    /// Parses a time or a zookie. A number is neither.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let time = parse_past_time(text).ok().filter(|_| text.trim().parse::<u64>().is_err()).map(Self::at);
        let zookie = || Zookie::decode(text.trim()).ok().map(Self::of);
        time.or_else(zookie).ok_or("write a zookie, or a time such as 2026-12-01T10:00:00Z")
    }
}

/// Where the log stops for `target`.
pub(super) fn point_of(target: Target<'_>) -> RestorePoint {
    match target {
        Target::Index(_, index) => RestorePoint::Index(Revision::new(index)),
        Target::Time(time) => RestorePoint::Time(TimestampMs(time)),
        Target::Latest | Target::Backup(_) | Target::BackupWithLog(_) => RestorePoint::Latest,
    }
}

/// A time for people and for `--at`.
pub(super) fn time_text(milliseconds: u64) -> String {
    TimestampMs(milliseconds).to_rfc3339()
}

/// The time of a backup, to the second.
pub(super) fn taken(manifest: &Manifest) -> String {
    jiff::Timestamp::from_millisecond(manifest.state.created_ms)
        .map_or_else(|_| "?".to_owned(), |at| format!("{at:.0}"))
}

pub(super) fn zookie(lineage: Lineage, index: u64) -> String {
    Zookie { lineage, shard: 0, revision: Revision::new(index), store: StoreId::DEFAULT }.encode()
}

/// The state that the files of a backup must contain.
pub(super) fn expected(Manifest { state, .. }: &Manifest) -> BackupInfo {
    let (lineage, revision) = (state.lineage, Revision::new(state.index));
    BackupInfo { lineage, revision, term: state.term, chain: state.state_hash.0 }
}

/// Checks the blocks of `file` at `path`, if it is a table: its hash may have been taken when it was damaged already. Works in
/// a new directory inside `temporary`.
pub(super) fn check_blocks(path: &Path, file: &StoredFile, temporary: &Path) -> Result<(), Failure> {
    if !file.name.ends_with(".sst") {
        return Ok(());
    }
    verify_table(path, &file.name, &temporary.join("blocks")).map_err(|error| Failure::new(error.to_string()))
}

/// An opened backup location, ready to be read.
pub struct Source {
    pub(crate) location: Location,
    pub(crate) listing: Listing,
    pub(super) keys: PrivateKeys,
}

/// A state that the log advances, with whatever holds its directory.
pub struct Replayed<H> {
    pub(crate) state: Replay,
    pub(crate) holder: H,
    bar: ProgressBar,
}

impl Source {
    /// Opens and lists a location. Reads the private keys in `key_file` if anything is encrypted.
    pub async fn open(address: &Path, key_file: Option<&Path>) -> Result<Self, Failure> {
        let location = Location::open(address, Access::Shared).await.map_err(failure)?;
        let listing = location.listing().await.map_err(failure)?;
        let keys = key_file.filter(|_| listing.has_encrypted()).map(PrivateKeys::read).transpose().map_err(failure)?;
        Ok(Self { location, listing, keys: keys.unwrap_or_default() })
    }

    /// Restores `target`. For each attempt, `begin` makes an empty directory, and `open` a state from the files copied there.
    pub(super) async fn restore<H>(
        &self,
        target: Target<'_>,
        begin: impl Fn() -> Result<(H, PathBuf), BackupError>,
        open: impl Fn(&H, BackupInfo) -> Result<Replay, BackupError>,
    ) -> Result<(Plan, Replayed<H>), BackupError> {
        let load = async |plan: &Plan| {
            let (holder, files) = begin()?;
            let bar = progress(Some(plan.full.bytes()));
            self.location.copy(&plan.full, &self.keys, &files, &|bytes| bar.inc(bytes)).await?;
            bar.finish_and_clear();
            let state = open(&holder, expected(&plan.full))?;
            let bar = progress(Some(plan.segments.iter().map(|segment| segment.bytes).sum()));
            Ok(Replayed { state, holder, bar: bar.with_message("applying the log") })
        };
        let (listing, say) = (self.listing.clone(), |line: &str| note(line));
        let (plan, replayed) = quorate_backup::restore(&self.location, listing, target, &self.keys, load, &say).await?;
        replayed.bar.finish_and_clear();
        Ok((plan, replayed))
    }

    /// Restores `target` into the data directory of a new node, which is not founded yet.
    pub async fn restore_node(
        &self,
        target: Target<'_>,
        data_dir: &Path,
    ) -> Result<(Plan, Replayed<Restoration>), Failure> {
        let begin = || {
            let restoration = Restoration::begin(data_dir).map_err(plain)?;
            let files = restoration.files().to_owned();
            Ok((restoration, files))
        };
        let open = |restoration: &Restoration, expected| {
            restoration.replay(expected).map_err(|error| match error {
                RestorationError::Restore(error) => unopened(&error),
                other @ RestorationError::Identity(_) => plain(other),
            })
        };
        self.restore(target, begin, open).await.map_err(failure)
    }
}

pub(super) fn plain(error: impl Display) -> BackupError {
    BackupError::new(error.to_string())
}

/// Files that match their hashes may have been damaged before the backup. Then another full backup may do.
pub(super) fn unopened(error: &RestoreError) -> BackupError {
    plain(error).of_kind(if matches!(error, RestoreError::Store(_)) { ErrorKind::Damaged } else { ErrorKind::Other })
}

impl<H> RestoredState for Replayed<H> {
    fn position(&self) -> Position {
        let position = self.state.position();
        Position { index: position.index.index(), hash: position.hash }
    }

    fn time_ms(&self) -> u64 {
        self.state.log_time().0
    }

    fn apply(&mut self, records: &[u8], target: Target<'_>) -> Result<bool, BackupError> {
        self.bar.inc(records.len() as u64);
        self.state.apply(records, point_of(target)).map_err(plain)
    }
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
        assert_eq!(Moment::parse(&zookie(Lineage(7), 9)), Ok(Moment(Target::Index(Lineage(7), 9))));
    }
}
