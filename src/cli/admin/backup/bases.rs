//! The work of the active process of a continuous backup: a base by the schedule, and the log behind it.
//!
//! While a base is written, the log goes to both the last base and the new one. So each base is whole by itself, and the last
//! writes are never without a base.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use indicatif::DecimalBytes;
use quorate_backup::{Base, BaseState};
use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::note;
use quorate_core::model::Backoff;
use quorate_wire::quorate::v1::{self as wire, ListBackupsRequest, ListBackupsResponse};
use tokio::time::Instant;

use super::file_stream::{BackupProgress, FileStream};
use super::log_shipping::{Complaints, LogCursor, Route};
use super::retention::Schedule;
use super::upload;
use crate::backup_folder::{Catalog, Place, TemporaryFolder, failure};

/// How often the base is looked for: somebody, or a rule of the bucket, may have removed it.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a new base waits for the end of the old one's log.
const DRAIN_LIMIT: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

pub(super) async fn overview(
    cluster: &Connection,
) -> Result<ListBackupsResponse, quorate_cli_common::call_error::CallError> {
    cluster.read(async |node| node.backups().list_backups(ListBackupsRequest {}).await).await
}

/// The active process.
pub(super) struct Keeper<'a> {
    pub(super) route: Route<'a>,
    /// The same cluster, for calls that take long.
    pub(super) files: &'a Connection,
    pub(super) schedule: Schedule,
    /// What can be restored by now.
    pub(super) progress: &'a Cell<Option<wire::BackupProgress>>,
}

impl Keeper<'_> {
    /// Keeps the backup current, and in `cursor` the end of its log. Tries again after every failure.
    pub(super) async fn run(&self, cursor: &mut Option<LogCursor>) -> Infallible {
        let mut due;
        (*cursor, due) = retried("read the backups", async || self.resume().await).await;
        loop {
            // Without a log that goes on, a base is due at once.
            if let Some(own) = cursor {
                let base = own.base.clone();
                // The next base waits for the removal, which would otherwise never end where it takes longer than a period.
                let next_base = async {
                    self.remove_spare().await;
                    tokio::time::sleep_until(due).await;
                };
                let ended = tokio::select! {
                    why = self.follow(own) => Some(why),
                    why = self.watch_base(&base) => Some(why),
                    () = next_base => None,
                };
                if let Some(why) = ended {
                    note(format_args!("warning: {why}; a new base begins"));
                    *cursor = None;
                }
            }
            let go_on = async {
                if let Some(own) = cursor.as_mut() {
                    note(format_args!("warning: {}", self.follow(own).await));
                }
                std::future::pending::<Infallible>().await
            };
            let (began, new) = tokio::select! {
                never = go_on => match never {},
                made = retried("write a base", async || Ok((Instant::now(), self.make_base().await?))) => made,
            };
            // Then the old log reaches the time of the new base, also if nothing was written. `backup list` shows a failure as a gap.
            if let Some(old) = cursor {
                let _ = tokio::time::timeout(DRAIN_LIMIT, old.drain(self.route)).await;
            }
            (*cursor, due) = (Some(new), began + self.schedule.base_every);
        }
    }

    async fn follow(&self, cursor: &mut LogCursor) -> String {
        cursor.follow(self.route, &|progress| self.progress.set(Some(progress))).await
    }

    async fn catalog(&self) -> Result<Catalog, Failure> {
        Place::Archive(self.route.archive.clone()).catalog().await
    }

    /// The end of the last base's log, if this process can go on there; and when the next base is due.
    async fn resume(&self) -> Result<(Option<LogCursor>, Instant), Failure> {
        let catalog = self.catalog().await?;
        let last = catalog.whole().filter_map(|backup| backup.base.as_ref()).max_by_key(|base| base.state.sequence);
        let is_own = |base: &&Base| {
            let keys = |texts: Vec<String>| BTreeSet::from_iter(texts);
            base.state.sequence > 0
                && format!("{:016x}", base.state.lineage) == self.route.lineage
                && keys(base.encrypted_to.clone()) == keys(self.route.keys.texts())
        };
        let Some(base) = last.filter(is_own) else { return Ok((None, Instant::now())) };
        let log = self.route.archive.log(base).await.map_err(failure)?;
        if log.beyond_hole.is_some() {
            note(format_args!("warning: a part of the log of {} is lost; a new base begins", base.name));
            return Ok((None, Instant::now()));
        }
        if let Some(file) = self.route.archive.lost_file(base).await.map_err(failure)? {
            note(format_args!("warning: {file} is lost or cut; a new base begins"));
            return Ok((None, Instant::now()));
        }
        let end = log.segments.last().map_or(base.state.position(), |last| last.end);
        let created = u64::try_from(base.state.created_ms).unwrap_or_default();
        let age = Duration::from_millis(overview(self.route.cluster).await?.now_ms.saturating_sub(created));
        note(format_args!("going on after entry {}, behind the base {}", end.index, base.name));
        let cursor = LogCursor::new(base.name.clone(), rand::random(), end);
        Ok((Some(cursor), Instant::now() + self.schedule.base_every.saturating_sub(age)))
    }

    /// Writes a base, and returns the end of its log.
    async fn make_base(&self) -> Result<LogCursor, Failure> {
        let sequence = 1 + self.catalog().await?.whole().map(|backup| backup.sequence()).max().unwrap_or_default();
        // Also makes the place anew, if somebody has emptied it.
        let archive = quorate_backup::Archive::open_or_create(self.route.archive.address()).await.map_err(failure)?;
        archive.admit(self.route.keys).await.map_err(failure)?;
        let temporary = TemporaryFolder::create()?;
        let reader = rand::random();
        self.route.read(reader, None).await?;
        let (manifest, _, mut stream) = FileStream::open(self.files, &BTreeSet::new(), false).await?;
        if format!("{:016x}", manifest.backed_up.lineage) != self.route.lineage {
            return Err(Failure::new("another cluster answers at the endpoint now"));
        }
        // The cluster's time, like that of the log.
        let created_ms = i64::try_from(overview(self.route.cluster).await?.now_ms).unwrap_or(i64::MAX);
        let state = BaseState { sequence, created_ms, ..manifest.base_state(false) };
        let start = state.position();
        let mut writer = archive.begin(state, self.route.keys).map_err(failure)?;
        let mut cursor = LogCursor::new(writer.name().to_owned(), reader, start);
        let mut fetched = BackupProgress::default();
        let copied = tokio::select! {
            copied = upload::copy(&manifest, &mut stream, &mut writer, temporary.path(), &mut fetched) => copied,
            why = cursor.follow(self.route, &|_| ()) => Err(Failure::new(why)),
        };
        if let Err(failure) = copied {
            upload::abandon(Some(writer)).await;
            return Err(failure);
        }
        let base = writer.finish().await.map_err(failure)?;
        note(format_args!("wrote the base {}: {}", base.name, DecimalBytes(manifest.bytes())));
        Ok(cursor)
    }

    /// Returns when `base`, or a file of it, is gone.
    async fn watch_base(&self, base: &str) -> String {
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let Ok(found) = self.route.archive.base(base).await else { continue };
            let Some(found) = found else { return format!("the base {base} was removed") };
            if let Ok(Some(file)) = self.route.archive.lost_file(&found).await {
                return format!("{file} is lost or cut");
            }
        }
    }

    /// What cannot be removed now, since the bucket locks it, is tried again after the next base.
    async fn remove_spare(&self) {
        let removing = async {
            let (catalog, now_ms) = (self.catalog().await?, overview(self.route.cluster).await?.now_ms);
            let mut bases = Vec::from_iter(catalog.whole().filter_map(|backup| backup.base.as_ref()));
            bases.retain(|base| base.state.sequence > 0);
            bases.sort_by_key(|base| base.state.sequence);
            let spare = loop {
                let states = bases.iter().map(|base| (base.name.as_str(), &base.state));
                let spare = self.schedule.spare(states.collect(), &catalog.unfinished, now_ms);
                let Some(damaged) = self.damaged_successor(&bases, &spare).await else { break spare };
                bases.remove(damaged);
            };
            for name in spare {
                self.route.archive.remove(name).await.map_err(failure)?;
                note(format_args!("removed {name}"));
            }
            Ok::<_, Failure>(())
        };
        if let Err(failure) = removing.await {
            note(format_args!("warning: old backups stay for now: {}", failure.message()));
        }
    }

    /// Reads each of `bases` that is to take the place of a `spare` one. Returns the first that does not match its hashes.
    async fn damaged_successor(&self, bases: &[&Base], spare: &[&str]) -> Option<usize> {
        let mut replaced = BTreeSet::new();
        for (at, base) in bases.iter().enumerate() {
            if spare.contains(&base.name.as_str()) {
                replaced.insert(base.state.lineage);
            } else if replaced.remove(&base.state.lineage) {
                for file in &base.files {
                    if let Err(error) = self.route.archive.check(base, file).await {
                        note(format_args!("warning: an older base stays: {}", error.message));
                        return Some(at);
                    }
                }
            }
        }
        None
    }
}

/// Repeats `attempt` until it succeeds.
async fn retried<T>(doing: &str, mut attempt: impl AsyncFnMut() -> Result<T, Failure>) -> T {
    let (mut backoff, mut complaints) = (BACKOFF, Complaints::default());
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(failure) => complaints.failed(doing, &failure),
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}
