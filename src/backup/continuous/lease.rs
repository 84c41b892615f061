//! Chooses the active process of a continuous backup: of the processes for one backup location, one is active and the
//! others are standbys.
//!
//! The active one reports to the cluster every few seconds, but only while it makes progress. A standby takes over when no report
//! has come for a while by its own monotonic clock. Correctness does not depend on this lease: two active processes
//! only write the same entries twice.

use std::pin::pin;
use std::time::Duration;

use quorate_core::model::Lineage;
use quorate_core::mutant::Mutant;
use tokio::time::{Instant, sleep, timeout};

use super::keeper::Keeper;
use super::{Catalog, Cluster, Complaints, LocationStatus, Overview, Progress, Report, Route, Schedule};
use crate::{Archive, BackupError, ErrorKind, PublicKeys};

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The active process counts as gone after this long without a report.
const MAX_SILENCE: Duration = Duration::from_secs(6);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a standby reads the new manifests, so that its takeover need not.
const CATALOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long a process that was asked to stop takes at most for the last entries.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for listing the location and getting a snapshot, during which nothing is shipped. It doubles after each turn without
/// progress, so that two slow processes do not take the lease from each other for ever.
const FIRST_GRACE: Duration = Duration::from_secs(15);
const MAX_GRACE: Duration = Duration::from_secs(3600);

/// Backs `cluster` up to `archive` until `stop` completes. Fails if it cannot begin, or if the location is another cluster's.
/// It takes the location over from a cluster that it descends from only if it `may_replace` that one.
pub async fn run_continuously(
    cluster: &impl Cluster,
    archive: &Archive,
    keys: &PublicKeys,
    schedule: Schedule,
    may_replace: &[Lineage],
    stop: impl Future<Output = ()>,
) -> Result<(), BackupError> {
    let catalog = &Catalog::new(archive);
    let process =
        Process { cluster, archive, catalog, location: archive.address().status_name(), number: cluster.random() };
    let (mut stop, mut grace) = (pin!(stop), FIRST_GRACE);
    loop {
        let Overview { cluster: id, ancestry, .. } = tokio::select! {
            biased;
            () = &mut stop => return Ok(()),
            overview = process.take_turn(keys, may_replace) => overview?,
        };
        cluster.note(&format!("backing up cluster {id} to {}", process.location));
        let keeper = Keeper::new(Route { cluster, id, archive, catalog, keys }, ancestry, schedule, grace);
        let mut cursor = None;
        let refusal = tokio::select! {
            biased;
            () = &mut stop => None,
            () = process.keep_turn(id, &keeper) => {
                cluster.note("another process has taken over, or another cluster answers");
                grace = if keeper.has_shipped() { FIRST_GRACE } else { MAX_GRACE.min(2 * grace) };
                continue;
            }
            refusal = keeper.run(&mut cursor) => Some(refusal),
        };
        // Without the last report, the next process only waits a little longer.
        let report = |is_last| cluster.report(Report { is_last, ..process.report_of(id, &keeper) });
        if let Some(refusal) = refusal {
            let last = Report { progress: Some(Progress::default()), is_last: true, ..process.report(id) };
            let _ = timeout(STOP_TIMEOUT, cluster.report(last)).await;
            return Err(refusal);
        }
        let last_words = async {
            // This entry brings the log's time up to now.
            let _ = timeout(REPORT_INTERVAL, report(false)).await;
            let drained = keeper.drain(cursor.as_ref()).await;
            let _ = report(true).await;
            drained
        };
        cluster.note(&match timeout(STOP_TIMEOUT, last_words).await {
            Ok(Ok(Some(index))) => format!("stopped; the backup has all up to entry {index}"),
            Ok(Ok(None)) => "stopped before a full backup was complete".to_owned(),
            Ok(Err(error)) => format!("stopped, maybe without the last entries: {error}"),
            Err(_) => "stopped, maybe without the last entries".to_owned(),
        });
        return Ok(());
    }
}

/// What a process has learnt while it waits.
#[derive(Default)]
struct Standby {
    /// The cluster that may write to the location.
    admitted: Option<Lineage>,
    /// The last report of the active process, and when it was first seen.
    heard: Option<(LocationStatus, Instant)>,
    has_same_location: bool,
    /// When it last read the manifests.
    listed: Option<Instant>,
}

/// This process, as the cluster knows it.
struct Process<'a, C> {
    cluster: &'a C,
    archive: &'a Archive,
    catalog: &'a Catalog<'a>,
    location: String,
    number: u64,
}

impl<C: Cluster> Process<'_, C> {
    fn report(&self, cluster: Lineage) -> Report {
        let (location, process) = (self.location.clone(), self.number);
        Report { location, cluster, process, replaces: 0, progress: None, full_backup: None, is_last: false }
    }

    fn report_of(&self, cluster: Lineage, keeper: &Keeper<'_, C>) -> Report {
        Report { progress: keeper.progress.get(), full_backup: keeper.full_backup.get(), ..self.report(cluster) }
    }

    fn status<'a>(&self, overview: &'a Overview) -> Option<&'a LocationStatus> {
        overview.locations.iter().find(|status| status.location == self.location)
    }

    /// Waits until this process is the active one.
    async fn take_turn(&self, keys: &PublicKeys, may_replace: &[Lineage]) -> Result<Overview, BackupError> {
        let (mut standby, mut complaints) = (Standby::default(), Complaints::default());
        loop {
            match self.try_turn(keys, may_replace, &mut standby).await {
                Ok(Some(overview)) => return Ok(overview),
                Ok(None) => {}
                Err(error) if error.kind == ErrorKind::Unavailable => complaints.failed(self.cluster, "begin", &error),
                Err(error) => return Err(error),
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    async fn try_turn(
        &self,
        keys: &PublicKeys,
        may_replace: &[Lineage],
        standby: &mut Standby,
    ) -> Result<Option<Overview>, BackupError> {
        let overview = self.cluster.overview().await?;
        if standby.admitted != Some(overview.cluster) {
            let listing = self.catalog.listing(0).await?;
            listing.admit(overview.cluster, &overview.ancestry)?;
            listing.require_consent(overview.cluster, &overview.ancestry, may_replace)?;
            self.archive.admit(&listing, keys).await?;
            *standby = Standby { admitted: Some(overview.cluster), listed: Some(Instant::now()), ..Standby::default() };
        }
        let mut report = self.report(overview.cluster);
        if let Some(active) = self.status(&overview).filter(|status| !status.is_stopped) {
            match &standby.heard {
                None => {
                    let location = &self.location;
                    self.cluster
                        .note(&format!("another process backs up to {location}, or did so last; this one waits"));
                }
                Some((before, _)) if before.index < active.index && !standby.has_same_location => {
                    standby.has_same_location = self.confirm_location(overview.cluster).await?;
                }
                Some((before, _)) if before.index < active.index => {
                    if standby.listed.is_none_or(|listed| listed.elapsed() >= CATALOG_INTERVAL) {
                        standby.listed = Some(Instant::now());
                        // The takeover reads what is missing.
                        let _ = timeout(LOOK_INTERVAL, self.catalog.listing(0)).await;
                    }
                }
                Some(_) => {}
            }
            let unchanged = standby.heard.take().filter(|(before, _)| before.reported_index == active.reported_index);
            let (_, since) = standby.heard.insert(unchanged.unwrap_or_else(|| (active.clone(), Instant::now())));
            if since.elapsed() < MAX_SILENCE {
                return Ok(None);
            }
            report.replaces = active.reported_index;
        }
        Ok(self.cluster.report(report).await?.then_some(overview))
    }

    /// Fails if what the active process has just shipped is not here: two machines have a directory of the same name, for
    /// example. Returns `false` if the location does not answer.
    async fn confirm_location(&self, cluster: Lineage) -> Result<bool, BackupError> {
        let Ok(Ok(names)) = timeout(REPORT_INTERVAL, self.archive.names()).await else { return Ok(false) };
        if names.iter().any(|name| name.starts_with(&cluster.to_string())) {
            return Ok(true);
        }
        let message =
            format!("another process backs up to {}, but its backups are not there for this one", self.location);
        Err(BackupError::new(message).hint("two backup locations have the same name; give this one another path"))
    }

    /// Reports until this process is no longer the active one.
    async fn keep_turn(&self, cluster: Lineage, keeper: &Keeper<'_, C>) {
        let mut complaints = Complaints::default();
        // What the cluster showed when this process fell silent.
        let mut left_at = None;
        loop {
            sleep(REPORT_INTERVAL).await;
            let is_working = keeper.is_working();
            let is_working = if Mutant::LeaseNeedsNoProgress.is_on() { true } else { is_working };
            if is_working {
                left_at = None;
                match self.cluster.report(self.report_of(cluster, keeper)).await {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(error) => complaints.failed(self.cluster, "report to the cluster", &error),
                }
            } else if let Ok(overview) = self.cluster.overview().await {
                // It goes on trying until a standby does better.
                let index = self.status(&overview).map_or(0, |status| status.index);
                if left_at.is_none() {
                    self.cluster.note("warning: this process ships nothing, so a standby may take over");
                }
                if overview.cluster != cluster || left_at.is_some_and(|before| before < index) {
                    return;
                }
                left_at = Some(index);
            }
        }
    }
}
