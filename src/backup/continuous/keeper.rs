//! The main loop of the active process of a continuous backup: takes full backups on a schedule, uploads (*ships*) the
//! Raft log after each, and checks the backup location every minute.
//!
//! While a full backup is written, the log goes to both the last one and the new one. So each is complete by itself, and the last
//! writes are never without a full backup.
//!
//! Invariant: the reported progress is the last index that the last check found restorable, plus the uploads that were
//! acknowledged since. Without a recent check, the progress does not advance.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use quorate_core::model::Backoff;
use quorate_core::mutant::Mutant;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::catalog::is_conclusive;
use super::shipping::{DIVERGED, LogCursor};
use super::{Cluster, Complaints, FullBackupStatus, LogRead, Progress, Route, Schedule};
use crate::restore::MAX_SKEW_MS;
use crate::{
    Ancestry, BackupError, Entry, ErrorKind, Listing, Manifest, Plan, Planner, Position, Predecessors, Segment,
    StateInfo, Target,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const PAUSE_AFTER_FAILED_CHECK: Duration = Duration::from_secs(10);
/// How many segments a check downloads at most, the newest first. The others wait for the next check.
const SEGMENTS_PER_CHECK: usize = 1_000;
const CONCURRENT_SEGMENTS: usize = 16;
/// How long uploads count as progress after a check.
const CHECK_LIFETIME: Duration = Duration::from_secs(150);
/// How long shipped entries keep the lease.
const MAX_STALL: Duration = Duration::from_secs(5);
/// How long a new full backup waits for the end of the old one's log.
const DRAIN_LIMIT: Duration = Duration::from_secs(5);
const READ_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
const WRITE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// What a check of the location has found.
enum Finding {
    /// The log of this full backup, taken at that time, can go on from that position.
    Sound(String, u64, Position),
    /// Everything can be restored, but a new full backup is needed: for this reason, or by the schedule.
    Degraded(Option<String>),
    /// Shipping more of this log would be of no use: for this reason, or since there is no log yet.
    Broken(Option<String>),
}

/// The hashes and sizes of segments that were downloaded and found intact.
type VerifiedSegments = BTreeSet<([u8; 32], u64)>;

/// Takes the full backups, ships the log and checks the location, while this process is the active one.
pub(super) struct Keeper<'a, C> {
    route: Route<'a, C>,
    ancestry: Ancestry,
    schedule: Schedule,
    grace: Duration,
    /// The name under which nodes keep the log for a backup that this process continues.
    reader: u64,
    /// The name for reads that must not move what nodes keep for a log that is being shipped.
    spare_reader: u64,
    /// What can be restored by now.
    pub(super) progress: Cell<Option<Progress>>,
    pub(super) full_backup: Cell<Option<FullBackupStatus>>,
    checked_at: Cell<Instant>,
    working_until: Cell<Instant>,
    has_shipped: Cell<bool>,
}

impl<'a, C: Cluster> Keeper<'a, C> {
    /// A process that counts as working for `grace` whenever it begins something without a log to ship.
    pub(super) fn new(route: Route<'a, C>, ancestry: Ancestry, schedule: Schedule, grace: Duration) -> Self {
        Self {
            reader: route.cluster.random(),
            spare_reader: route.cluster.random(),
            route,
            ancestry,
            schedule,
            grace,
            progress: Cell::new(None),
            full_backup: Cell::new(None),
            checked_at: Cell::new(Instant::now()),
            working_until: Cell::new(Instant::now() + grace),
            has_shipped: Cell::new(false),
        }
    }

    /// Whether it deserves the lease.
    pub(super) fn is_working(&self) -> bool {
        Instant::now() < self.working_until.get()
    }

    pub(super) fn has_shipped(&self) -> bool {
        self.has_shipped.get()
    }

    fn works_for(&self, time: Duration) {
        self.working_until.set(Instant::now() + time);
    }

    fn shipped(&self, progress: Progress) {
        self.works_for(MAX_STALL);
        self.has_shipped.set(true);
        self.route.archive.take_versioning_warning().iter().for_each(|warning| self.note(warning));
        if Mutant::StatusIsNotChecked.is_on() {
            self.progress.set(Some(progress));
            return;
        }
        if self.checked_at.get().elapsed() < CHECK_LIFETIME {
            self.progress.set(Some(progress));
        }
    }

    fn note(&self, line: &str) {
        self.route.cluster.note(line);
    }

    /// Ships the rest of the log, if there is one, and returns its last index.
    pub(super) async fn drain(&self, cursor: Option<&LogCursor>) -> Result<Option<u64>, BackupError> {
        let Some(cursor) = cursor else { return Ok(None) };
        let progress = cursor.drain(&self.route).await?;
        self.shipped(progress);
        Ok(Some(progress.index))
    }

    /// Keeps the backup current, and in `cursor` the end of its log. Returns only if the location is another cluster's.
    pub(super) async fn run(&self, cursor: &mut Option<LogCursor>) -> BackupError {
        let Err(refusal) = self.run_until_refused(cursor).await;
        refusal
    }

    async fn run_until_refused(&self, cursor: &mut Option<LogCursor>) -> Result<std::convert::Infallible, BackupError> {
        let mut finding = self.retried("read the backups", READ_BACKOFF, async |_| self.first_check().await).await?;
        let (mut pauses, mut not_before) = (WRITE_BACKOFF, Instant::now());
        loop {
            let is_continued = matches!(finding, Finding::Sound(..));
            let due = match finding {
                Finding::Sound(name, taken_ms, end) => {
                    self.note(&format!("going on after entry {}, in the log of {name}", end.index));
                    self.works_for(MAX_STALL);
                    *cursor = Some(LogCursor::new(name, self.reader, end));
                    let now_ms = self.route.cluster.overview().await.map_or(taken_ms, |overview| overview.now_ms);
                    let age = Duration::from_millis(now_ms.saturating_sub(taken_ms));
                    Instant::now() + self.schedule.full_every.saturating_sub(age)
                }
                Finding::Degraded(why) => self.replace_full_backup(cursor, why, not_before).await?,
                Finding::Broken(why) => {
                    *cursor = None;
                    self.replace_full_backup(cursor, why, not_before).await?
                }
            };
            let (own, began) = (cursor.as_ref().expect("there is a log now"), Instant::now());
            // The next full backup waits for retention, which would otherwise never end where it takes longer than a period.
            let until_due = async {
                let removed = if is_continued {
                    self.schedule.remove_overdue(&self.route).await
                } else {
                    self.schedule.remove_expired(&self.route).await
                };
                if let Err(error) = removed {
                    self.note(&format!("warning: old backups stay for now: {error}"));
                }
                sleep_until(due).await;
            };
            let found = tokio::select! {
                biased;
                finding = self.tend(own, false) => Some(finding?),
                () = until_due => None,
            };
            // A location that loses each new full backup at once must not keep a node busy with snapshots.
            if found.is_some() && began.elapsed() < 2 * CHECK_INTERVAL {
                not_before = began + pauses.next_pause();
            } else {
                pauses.reset();
            }
            finding = found.unwrap_or(Finding::Degraded(None));
        }
    }

    /// Ships the log and checks the location, until a check finds something else than this log in good order.
    async fn tend(&self, cursor: &LogCursor, is_being_replaced: bool) -> Result<Finding, BackupError> {
        let checks = async {
            let (mut verified, mut complaints) = (BTreeSet::new(), Complaints::default());
            let mut pause = if is_being_replaced { CHECK_INTERVAL } else { Duration::ZERO };
            loop {
                if Mutant::StatusIsNotChecked.is_on() {
                    pending::<()>().await;
                }
                sleep(pause).await;
                pause = CHECK_INTERVAL;
                match self.check(cursor, &mut verified).await {
                    Ok(Finding::Sound(name, ..)) if name == cursor.backup || is_being_replaced => {}
                    Ok(Finding::Degraded(_)) if is_being_replaced => {}
                    Err(error) if error.kind != ErrorKind::OtherCluster => {
                        complaints.failed(self.route.cluster, "check the backup location", &error);
                        pause = PAUSE_AFTER_FAILED_CHECK;
                    }
                    found => return found,
                }
            }
        };
        tokio::select! {
            biased;
            why = cursor.follow(&self.route, |progress| self.shipped(progress)) => Ok(Finding::Broken(Some(why))),
            found = checks => found,
        }
    }

    /// Finds the log to continue. The log before the last one counts too: the two overlap, and either may be further.
    async fn first_check(&self) -> Result<Finding, BackupError> {
        let mut listing = self.route.catalog.listing(2).await?;
        listing.require_readable()?;
        if !is_conclusive(&listing, self.route.id, 0) {
            listing = self.route.archive.listing().await?;
        }
        self.assess(&listing, None).await
    }

    /// Lists only the last full backup and its log, unless those lack something that was shipped.
    async fn check(&self, cursor: &LogCursor, verified: &mut VerifiedSegments) -> Result<Finding, BackupError> {
        let shipped = cursor.end.get();
        let mut listing = self.route.catalog.listing(1).await?;
        listing.require_readable()?;
        self.verify_segments(&mut listing, verified).await?;
        if !is_conclusive(&listing, self.route.id, shipped.index) {
            listing = self.route.archive.listing().await?;
            self.verify_segments(&mut listing, verified).await?;
        }
        let finding = self.assess(&listing, Some((cursor, shipped))).await?;
        self.forget_former_name(&listing).await;
        Ok(finding)
    }

    /// Compares each segment that a restore needs with its hash: once, and again if its size changes. Marks the damaged ones.
    async fn verify_segments(&self, listing: &mut Listing, verified: &mut VerifiedSegments) -> Result<(), BackupError> {
        let Ok(plan) = Planner::new(listing).plan(Target::Latest) else { return Ok(()) };
        if Mutant::SegmentsAreNotRead.is_on() {
            return Ok(());
        }
        let is_due = |segment: &Segment| !verified.contains(&segment.content());
        let due = Vec::from_iter(plan.segments.into_iter().rev().filter(is_due).take(SEGMENTS_PER_CHECK));
        let check = async |segment: Segment| (self.route.archive.check_segment(&segment).await, segment);
        let mut checks = stream::iter(due).map(check).buffered(CONCURRENT_SEGMENTS);
        while let Some((checked, segment)) = checks.next().await {
            match checked {
                Ok(()) => verified.extend([segment.content()]),
                Err(error) if error.kind == ErrorKind::Damaged => {
                    self.note(&format!("warning: {error}"));
                    listing.mark_damaged(&segment);
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Runs the planner, and corrects the progress. `shipped` is the log that this process ships, with its end before the listing.
    async fn assess(&self, listing: &Listing, shipped: Option<(&LogCursor, Position)>) -> Result<Finding, BackupError> {
        let Route { cluster, id, keys, .. } = self.route;
        listing.admit(id, &self.ancestry)?;
        listing.require_readable()?;
        let planner = Planner::new(listing);
        let own =
            planner.ranked().iter().filter(|one| one.entry.cluster == id && !one.is_abandoned).map(|one| one.entry);
        let last = planner.last_continuous(id);
        let broken = |plan: Option<&Plan>, why: Option<String>| {
            self.progress.set(Some(plan.map_or_else(Progress::default, progress_of)));
            Ok(Finding::Broken(why))
        };
        let plan = match planner.plan(Target::Latest) {
            Ok(plan) if plan.cluster() == id => plan,
            refused => {
                let why = refused.err().filter(|_| last.is_some() || shipped.is_some()).map(|error| error.message);
                return broken(planner.best_effort(id).as_ref(), why);
            }
        };
        if shipped.is_none_or(|(cursor, _)| cursor.end.get() != plan.end) {
            let reader = shipped.map_or(self.reader, |_| self.spare_reader);
            if cluster.read_log(id, reader, Some(plan.end)).await? == LogRead::Diverged {
                return broken(None, Some(format!("the backups end at entry {}: {DIVERGED}", plan.end.index)));
            }
        }
        match shipped {
            Some((cursor, end)) if plan.end.index < end.index => {
                let why = format!("the log of {} has lost the entries after {}", cursor.backup, plan.end.index);
                return broken(Some(&plan), Some(why));
            }
            Some(_) => {}
            None => self.progress.set(Some(progress_of(&plan))),
        }
        self.checked_at.set(Instant::now());
        let intact = own.filter_map(Entry::usable).rfind(|manifest| manifest.is_continuous());
        self.has_full_backup(intact.unwrap_or(&plan.full));
        let Some(last) = last else { return Ok(Finding::Degraded(None)) };
        let log = match planner.plan(Target::BackupWithLog(&last.name)) {
            Ok(log) => log,
            Err(error) => return Ok(Finding::Degraded(Some(error.message))),
        };
        let went_back =
            log.segments.windows(2).any(|pair| pair[1].until_ms.saturating_add(MAX_SKEW_MS) < pair[0].until_ms);
        let lacks_end = |(cursor, end): (&LogCursor, Position)| cursor.backup == last.name && log.end.index < end.index;
        let has_lost_manifest =
            |(cursor, _): (&LogCursor, _)| listing.entry(&cursor.backup).is_none_or(Entry::is_unfinished);
        let why = if shipped.is_some_and(|shipped| lacks_end(shipped) || has_lost_manifest(shipped)) {
            "a part of the last full backup or of its log was removed"
        } else if BTreeSet::from_iter(&log.full.encrypted_to) != BTreeSet::from_iter(&keys.texts()) {
            "the last full backup was written with other keys"
        } else if went_back {
            "the log's time was set back"
        } else {
            return Ok(Finding::Sound(log.full.name.clone(), log.full.state.created_ms(), log.end));
        };
        Ok(Finding::Degraded(Some(why.to_owned())))
    }

    fn has_full_backup(&self, manifest: &Manifest) {
        let status = FullBackupStatus { taken_ms: manifest.state.created_ms(), interval: self.schedule.full_every };
        self.full_backup.set(Some(status));
    }

    /// Version 1.0 reported a bucket without its server. Nobody renews that status after an upgrade, so it would raise an alert.
    async fn forget_former_name(&self, listing: &Listing) {
        let Route { cluster, id, archive, .. } = self.route;
        let former = archive.address().to_string();
        let is_old = |it: &Manifest| it.state.lineage == id && it.is_continuous() && it.predecessors.is_none();
        if former == archive.address().status_name() || !listing.manifests().any(is_old) {
            return;
        }
        // A process that still runs makes its status again with its next report. The next check repeats what fails here.
        if cluster.overview().await.is_ok_and(|overview| overview.locations.iter().any(|it| it.location == former)) {
            let _ = cluster.forget(&former).await;
        }
    }

    /// Writes a full backup while the log of `cursor` goes on, moves `cursor` to it, and returns when the next one is due.
    async fn replace_full_backup(
        &self,
        cursor: &mut Option<LogCursor>,
        why: Option<String>,
        not_before: Instant,
    ) -> Result<Instant, BackupError> {
        if let Some(why) = why {
            self.note(&format!("warning: {why}; a new full backup begins"));
        }
        if cursor.is_none() {
            self.works_for(self.grace);
        }
        let go_on = async {
            if let Some(old) = cursor.as_ref() {
                if let Finding::Broken(Some(why)) = self.tend(old, true).await? {
                    self.note(&format!("warning: {why}"));
                }
                *cursor = None;
            }
            pending().await
        };
        let write = async |is_first| {
            let (began, written) = (Instant::now(), self.write_full_backup(is_first).await);
            // The location may be full of what has expired. The failure of the full backup is the one to report.
            if written.as_ref().is_err_and(|error| error.kind != ErrorKind::OtherCluster) {
                let _ = self.schedule.remove_expired(&self.route).await;
            }
            Ok((began, written?))
        };
        let written = async {
            sleep_until(not_before).await;
            self.retried("write a full backup", WRITE_BACKOFF, write).await
        };
        let (began, new) = tokio::select! {
            biased;
            refused = go_on => return refused,
            written = written => written?,
        };
        // Then the old log reaches the new full backup, and can stand in for it. `backup list` shows a failure as a gap.
        let _ = timeout(DRAIN_LIMIT, self.drain(cursor.as_ref())).await;
        *cursor = Some(new);
        Ok(began + self.schedule.full_every)
    }

    /// Returns the end of its log. Only a first attempt keeps the lease: a standby may do better than a second one.
    async fn write_full_backup(&self, is_first_attempt: bool) -> Result<LogCursor, BackupError> {
        let Route { cluster, id, archive, keys, .. } = self.route;
        archive.create().await?;
        let listing = archive.listing().await?;
        listing.admit(id, &self.ancestry)?;
        listing.require_readable()?;
        archive.admit(&listing, keys).await?;
        let reader = cluster.random();
        cluster.read_log(id, reader, None).await?;
        let (state, files) = cluster.snapshot().await?;
        let (LogRead::Piece(now), true) = (cluster.read_log(id, self.spare_reader, None).await?, state.lineage == id)
        else {
            return Err(BackupError::new("another cluster answers at the endpoint now"));
        };
        let sequence = listing.manifests().map(|it| it.state.sequence).max().unwrap_or_default().saturating_add(1);
        let state = StateInfo { sequence, created_ms: i64::try_from(now.until_ms).unwrap_or(i64::MAX), ..state };
        let (start, predecessors) =
            (state.position(), Predecessors::new(&listing, &state, Some(self.ancestry.clone())));
        let mut writer = archive.begin(state, Some(predecessors), keys, cluster.random())?;
        let cursor = LogCursor::new(writer.name().to_owned(), reader, start);
        let shipped = |_| {
            if is_first_attempt {
                self.works_for(MAX_STALL);
            }
        };
        let copied = tokio::select! {
            biased;
            copied = cluster.copy(files, &mut writer) => copied,
            why = cursor.follow(&self.route, shipped) => Err(BackupError::new(why)),
        };
        if let Err(error) = copied {
            writer.abandon().await;
            return Err(error);
        }
        let manifest = writer.finish().await?;
        self.note(&format!("wrote the full backup {}: {} bytes", manifest.name, manifest.bytes()));
        self.has_full_backup(&manifest);
        Ok(cursor)
    }

    /// Repeats `attempt`, which is told whether it is the first, until it succeeds or finds another cluster in the location.
    async fn retried<T>(
        &self,
        doing: &str,
        mut backoff: Backoff,
        attempt: impl AsyncFn(bool) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let mut complaints = Complaints::default();
        loop {
            match attempt(backoff.is_reset()).await {
                Err(error) if error.kind != ErrorKind::OtherCluster => {
                    complaints.failed(self.route.cluster, doing, &error)
                }
                ended => return ended,
            }
            self.working_until.set(self.working_until.get().min(Instant::now() + MAX_STALL));
            sleep(backoff.next_pause()).await;
        }
    }
}

fn progress_of(plan: &Plan) -> Progress {
    Progress { index: plan.end.index, until_ms: plan.until_ms }
}
