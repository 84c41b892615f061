//! A connector's lease on a source (the cluster's record of an external system that is imported). Only the holder of
//! the lease may write the source's rows and position, and it makes these calls through this module. A *reconcile*
//! sends all rows again; the *sweep* after it removes the stored rows that were not sent.
//!
//! Changes that belong together, but take several calls, are a *job*. The cluster stages them, and publishes them when a
//! call ends the job. A job outlasts its connector, so a successor ends it only once it has stored the rest.

use std::time::{Duration, Instant};

use quorate_core::model::{SourceFindings, millis};
use quorate_wire::quorate::v1::{
    self as wire, begin_reconcile_response, ingest_response, open_source_response, row_change, sweep_response,
};
use tokio::sync::watch;

use crate::cluster_api::{ClusterResult, ConnectorApi, ingest_bytes_if_large};
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};

/// How long a call is retried before the source is released: nothing in the source should wait for a cluster that
/// cannot write.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The longest interval between calls to the cluster when there is nothing to store.
const MAX_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// What a pause waits for that needs nobody's help.
const PUBLISHING: &str = "publishing";
/// The interval between reports that a source with a maximum silence is current.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Which process claims which source, and how.
#[derive(Debug, Clone)]
pub struct SourceClaim {
    /// What the cluster calls the source.
    pub source: String,
    pub holder: String,
    /// The lease lapses after this time without a call from this process.
    pub lapses_after: Duration,
    /// Take over the source from its current holder.
    pub take_over: bool,
    /// The maximum silence to set, or 0 for none. `None` leaves the source's limit as it is.
    pub max_silence_ms: Option<u64>,
}

/// The new position of a source, and up to where its changes are complete.
#[derive(Debug, Clone, Default)]
pub struct PositionUpdate {
    /// Where the source continues.
    pub position: Vec<u8>,
    /// All changes up to this version are stored with it.
    pub complete_to: u64,
    /// Nothing before this version is sent again.
    pub settled_below: u64,
    /// The progress for people.
    pub progress: wire::SourceProgress,
    /// Whether more changes belong to these.
    pub job: wire::JobMark,
}

/// The cluster's time in a response, and when that response arrived.
pub(crate) struct ClusterTime {
    time_ms: u64,
    heard: Instant,
}

impl ClusterTime {
    /// The cluster's time is at least this now.
    pub(crate) fn now_ms(&self) -> u64 {
        self.at_ms(Instant::now())
    }

    fn at_ms(&self, at: Instant) -> u64 {
        let (after, before) = (at.saturating_duration_since(self.heard), self.heard.saturating_duration_since(at));
        self.time_ms.saturating_add(millis(after)).saturating_sub(millis(before))
    }
}

/// The lease that lets this connector write one source's rows and position.
pub struct SourceLease<'c, C> {
    cluster: &'c C,
    source: String,
    holder: String,
    epoch: u64,
    opened_with: wire::OpenSourceRequest,
    position: Vec<u8>,
    counts: wire::SourceCounts,
    last_heard: Instant,
    heartbeat: Duration,
    /// The claim's maximum silence, until the cluster has accepted it.
    unaccepted_choice: Option<u64>,
    /// When [`Self::report_current`] last called the cluster.
    reported: Option<Instant>,
    /// What is stored with the next position, for people.
    pub(crate) findings: SourceFindings,
    /// `None` while the source has no maximum silence.
    pub(crate) cluster_time: watch::Sender<Option<ClusterTime>>,
    /// The next position has all changes that the source had at this time of the cluster; 0 if that is unknown.
    pub(crate) current_at_ms: u64,
    /// Whether the connector can read all rows again by itself.
    pub(crate) can_reload: bool,
    /// The relations of which the last reload could not read all rows.
    pub(crate) incomplete: Vec<wire::SourceRelation>,
    /// Whether the cluster stages jobs. Otherwise, checks see each call.
    stages_jobs: bool,
    /// The phase of the source's job at the cluster's last response.
    job: Option<wire::JobPhase>,
    /// Gets the progress of jobs.
    pub(crate) listener: Option<EventListener<'c>>,
}

/// The result of one call that removes rows that a reload did not send.
#[derive(Debug)]
pub enum SweepResult {
    /// Everything that was not sent again is removed.
    Done,
    /// More remains to be removed.
    More,
    /// The sweep would remove so much that somebody must confirm it.
    Asks(wire::SweepAsks),
}

impl<'c, C: ConnectorApi> SourceLease<'c, C> {
    /// Opens the source. The response says what must be done first.
    pub async fn open(
        cluster: &'c C,
        claim: &SourceClaim,
        mapping: Vec<u8>,
        lineage: String,
        relations: Vec<wire::SourceRelation>,
    ) -> Result<(Self, wire::SourceOpened), ConnectorError> {
        let request = wire::OpenSourceRequest {
            source: claim.source.clone(),
            holder: claim.holder.clone(),
            mapping,
            lineage,
            relations,
            hold_ms: u32::try_from(claim.lapses_after.as_millis()).unwrap_or(u32::MAX),
            take_over: claim.take_over,
        };
        match cluster.open(request.clone()).await?.result {
            Some(open_source_response::Result::Opened(opened)) => {
                let lease = Self {
                    cluster,
                    source: claim.source.clone(),
                    holder: claim.holder.clone(),
                    epoch: opened.epoch,
                    opened_with: request,
                    position: opened.position.clone(),
                    counts: opened.counts.unwrap_or_default(),
                    last_heard: Instant::now(),
                    heartbeat: MAX_HEARTBEAT_INTERVAL.min(claim.lapses_after / 3),
                    unaccepted_choice: claim.max_silence_ms,
                    reported: None,
                    findings: SourceFindings::of(&opened.position),
                    cluster_time: watch::Sender::new(None),
                    current_at_ms: 0,
                    can_reload: false,
                    incomplete: Vec::new(),
                    stages_jobs: opened.stages_jobs,
                    job: opened.job.as_ref().map(wire::Job::phase),
                    listener: None,
                };
                Ok((lease, opened))
            }
            Some(open_source_response::Result::Held(held)) => {
                Err(ConnectorError::Held { holder: held.holder, lapses_in: Duration::from_millis(held.lapses_in_ms) })
            }
            None => Err(unknown_response()),
        }
    }

    /// What the source's relations can do under the schema versions now in use. Only `OpenSource` tells that, so this call
    /// changes the epoch.
    pub(crate) async fn current_effects(&mut self) -> Result<Vec<wire::RelationEffect>, ConnectorError> {
        // A process that has lost the source must not take it back.
        self.keep().await?;
        let request = wire::OpenSourceRequest { take_over: false, ..self.opened_with.clone() };
        match self.cluster.open(request).await?.result.ok_or_else(unknown_response)? {
            open_source_response::Result::Opened(opened) => {
                self.epoch = opened.epoch;
                Ok(opened.effects)
            }
            open_source_response::Result::Held(held) => Err(ConnectorError::Lost(held.holder)),
        }
    }

    /// Distinguishes this opening of the source from all others.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Where the source continues, as it was stored.
    pub fn position(&self) -> &[u8] {
        &self.position
    }

    /// What the source had stored at the cluster's last response.
    pub fn counts(&self) -> &wire::SourceCounts {
        &self.counts
    }

    pub(crate) fn stages_jobs(&self) -> bool {
        self.stages_jobs
    }

    /// Whether the source has stored changes that checks do not see yet.
    pub(crate) fn has_job(&self) -> bool {
        self.job.is_some()
    }

    /// Whether a job waits for further changes.
    pub(crate) fn is_staging(&self) -> bool {
        self.job == Some(wire::JobPhase::Staging)
    }

    /// The time since the cluster last heard from this connector.
    pub fn silence(&self) -> Duration {
        self.last_heard.elapsed()
    }

    /// The silence after which a call to the cluster is due.
    pub fn heartbeat(&self) -> Duration {
        self.heartbeat
    }

    /// Stores `changes` and the position behind them, in one step. If that ends a job, returns once the job is published.
    pub async fn store(
        &mut self,
        changes: Vec<wire::RowChange>,
        mark: PositionUpdate,
    ) -> Result<wire::IngestStored, ConnectorError> {
        let PositionUpdate { position, complete_to, settled_below, progress, job } = mark;
        let to = self.findings.within(position);
        let current_at_ms = std::mem::take(&mut self.current_at_ms);
        let request = wire::IngestRequest {
            changes,
            progress: Some(progress),
            complete_to,
            settled_below,
            current_at_ms,
            job: job.into(),
            ..self.request(to)
        };
        let mut stored = self.send(request).await?;
        while job == wire::JobMark::Ends
            && let Some(running) = &stored.job
        {
            self.report(ConnectorEvent::Publishing {
                published: running.published_changes,
                fails_queries: running.fails_queries,
            });
            // The cluster holds this call for a while, unless the publication ends.
            let request = wire::IngestRequest { job: job.into(), current_at_ms, ..self.request(self.position.clone()) };
            stored = wire::IngestStored { outdated: stored.outdated, ..self.send(request).await? };
        }
        if let (wire::JobMark::Continues, Some(running)) = (job, &stored.job) {
            self.report(ConnectorEvent::Staged { changes: running.staged_changes });
        }
        Ok(stored)
    }

    fn report(&self, event: ConnectorEvent) {
        if let Some(listener) = self.listener {
            listener(event);
        }
    }

    /// Renews the lease while the connector cannot continue yet, and stores the reason, if it is known.
    pub async fn wait_for(&mut self, trouble: String) -> Result<(), ConnectorError> {
        let progress =
            (!trouble.is_empty()).then(|| wire::SourceProgress { trouble, ..wire::SourceProgress::default() });
        self.send(wire::IngestRequest { progress, ..self.request(self.position.clone()) }).await.map(drop)
    }

    /// Renews the lease while there are no changes, and stores the findings.
    pub async fn keep(&mut self) -> Result<(), ConnectorError> {
        let to = self.findings.within(self.position.clone());
        self.send(self.request(to)).await.map(drop)
    }

    /// Whether the source had a maximum silence at the cluster's last response.
    pub(crate) fn has_max_silence(&self) -> bool {
        self.cluster_time.borrow().is_some()
    }

    pub(crate) fn is_report_due(&self) -> bool {
        self.has_max_silence() && self.reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL)
    }

    /// Reports that the cluster has every change that the source had `at` that time. During a reconcile, the report counts only
    /// with `no_grant_is_missing`.
    pub(crate) async fn report_current(
        &mut self,
        at: Instant,
        no_grant_is_missing: bool,
    ) -> Result<(), ConnectorError> {
        let Some(current_at_ms) = self.cluster_time.borrow().as_ref().map(|time| time.at_ms(at)) else { return Ok(()) };
        self.reported = Some(Instant::now());
        // The report does not stand in for a heartbeat, which carries the progress.
        let last_heard = self.last_heard;
        self.send(wire::IngestRequest { current_at_ms, no_grant_is_missing, ..self.request(self.position.clone()) })
            .await?;
        self.last_heard = last_heard;
        Ok(())
    }

    /// The report of a run that ends by itself, which may not have heard yet whether the source has a maximum silence.
    pub(crate) async fn report_last(&mut self, at: Instant) -> Result<(), ConnectorError> {
        self.wait_for(String::new()).await?;
        self.report_current(at, false).await
    }

    fn request(&self, to: Vec<u8>) -> wire::IngestRequest {
        wire::IngestRequest {
            source: self.source.clone(),
            epoch: self.epoch,
            holder: self.holder.clone(),
            from: self.position.clone(),
            to,
            max_silence_ms: self.unaccepted_choice,
            ..wire::IngestRequest::default()
        }
    }

    async fn send(&mut self, request: wire::IngestRequest) -> Result<wire::IngestStored, ConnectorError> {
        let mut since = Instant::now();
        loop {
            let error = match Box::pin(self.ingest(&request)).await {
                // The job of an earlier connector comes first. A refused call does not renew the lease.
                Ok(wire::IngestResponse { result: Some(ingest_response::Result::Pause(pause)) })
                    if pause.what == PUBLISHING =>
                {
                    let _ = self.cluster.ingest(self.request(self.position.clone())).await;
                    since = Instant::now();
                    continue;
                }
                Ok(answer) => return self.apply_response(answer, request),
                Err(error) => error,
            };
            // A retry is safe: the cluster stores a request once, however often it arrives.
            if !error.is_transient || since.elapsed() > RETRY_TIMEOUT {
                return Err(error.into());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Makes the call. While a large one is on its way, heartbeats keep a standby from taking over.
    async fn ingest(&self, request: &wire::IngestRequest) -> ClusterResult<wire::IngestResponse> {
        let mut call = std::pin::pin!(self.cluster.ingest(request.clone()));
        if ingest_bytes_if_large(request).is_none() {
            return call.await;
        }
        loop {
            // The cluster refuses a heartbeat that arrives after the call, and the call tells whether the source is lost.
            let heartbeat = async {
                tokio::time::sleep(self.heartbeat).await;
                self.cluster.ingest(self.request(self.position.clone())).await
            };
            tokio::select! {
                answer = &mut call => return answer,
                _ = heartbeat => {}
            }
        }
    }

    fn apply_response(
        &mut self,
        answer: wire::IngestResponse,
        request: wire::IngestRequest,
    ) -> Result<wire::IngestStored, ConnectorError> {
        match answer.result {
            Some(ingest_response::Result::Stored(stored)) => {
                self.position = request.to;
                self.counts = stored.counts.unwrap_or_default();
                self.unaccepted_choice.take_if(|_| stored.max_silence_accepted);
                self.stages_jobs = stored.stages_jobs;
                self.job = stored.job.as_ref().map(wire::Job::phase);
                self.last_heard = Instant::now();
                let time = ClusterTime { time_ms: stored.cluster_time_ms, heard: self.last_heard };
                self.cluster_time.send_replace((stored.cluster_time_ms > 0).then_some(time));
                Ok(stored)
            }
            Some(ingest_response::Result::Elsewhere(_)) => Err(ConnectorError::Later(
                "the cluster is at another position than this connector; opening the source again".to_owned(),
            )),
            Some(ingest_response::Result::Lost(lost)) => Err(self.lost(lost)),
            Some(ingest_response::Result::Pause(pause)) if self.can_reload => {
                Err(ConnectorError::Stuck(explain_pause(pause, &request.changes)))
            }
            Some(ingest_response::Result::Pause(pause)) => Err(ConnectorError::Later(pause.message)),
            Some(ingest_response::Result::Reconcile(_)) => {
                Err(ConnectorError::Later("the source must be reconciled; opening it again".to_owned()))
            }
            None => Err(unknown_response()),
        }
    }

    fn lost(&self, lost: wire::SourceLost) -> ConnectorError {
        match lost.holder {
            holder if holder == self.holder => ConnectorError::Replaced(holder),
            // The connector that took over has released the source since.
            holder if holder.is_empty() => ConnectorError::Lost("another connector".to_owned()),
            holder => ConnectorError::Lost(holder),
        }
    }

    /// Begins to send all rows again, starting at `position`.
    pub async fn begin_reconcile(&mut self, position: Vec<u8>) -> Result<(), ConnectorError> {
        let source = self.source.clone();
        let epoch = self.epoch;
        let holder = self.holder.clone();
        self.findings.unconfirmed = 0;
        let request = wire::BeginReconcileRequest { source, epoch, holder, position: position.clone() };
        match self.cluster.begin_reconcile(request).await?.result {
            Some(begin_reconcile_response::Result::Begun(_)) => {
                self.position = position;
                Ok(())
            }
            Some(begin_reconcile_response::Result::Lost(lost)) => Err(self.lost(lost)),
            None => Err(unknown_response()),
        }
    }

    /// Removes a part of what was not sent again. `cursor` is empty at first; pass it unchanged to the next call.
    /// The removals belong to a job, which the caller must end.
    pub async fn sweep(
        &mut self,
        version: u64,
        confirmed: bool,
        cursor: &mut Vec<u8>,
    ) -> Result<SweepResult, ConnectorError> {
        let source = self.source.clone();
        let epoch = self.epoch;
        let holder = self.holder.clone();
        let incomplete = self.incomplete.clone();
        let request = wire::SweepRequest {
            source,
            epoch,
            holder,
            version,
            share: 0,
            confirmed,
            cursor: cursor.clone(),
            incomplete,
            job_continues: true,
        };
        match self.cluster.sweep(request).await?.result {
            Some(sweep_response::Result::Swept(swept)) => {
                self.last_heard = Instant::now();
                *cursor = swept.cursor;
                self.findings.unconfirmed = 0;
                self.findings.differences += swept.removed_rows;
                Ok(if swept.done { SweepResult::Done } else { SweepResult::More })
            }
            Some(sweep_response::Result::Lost(lost)) => Err(self.lost(lost)),
            Some(sweep_response::Result::Asks(asks)) => {
                self.findings.unconfirmed = asks.rows + asks.relationships;
                Ok(SweepResult::Asks(asks))
            }
            None => Err(unknown_response()),
        }
    }

    /// Whether somebody has confirmed the running reconcile.
    pub(crate) async fn is_confirmed(&self) -> Result<bool, ConnectorError> {
        match self.cluster.list(wire::ListSourcesRequest { source: self.source.clone() }).await {
            Ok(listed) => Ok(listed.sources.iter().any(|source| source.confirmed)),
            // The key has only the scope `connect`.
            Err(error) if error.is_denied => {
                let request = wire::ReadSourceRowsRequest { only_unapplied: true, limit: 1, ..Default::default() };
                Ok(self.rows(request).await?.confirmed)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Reads the stored rows of this source.
    pub async fn rows(
        &self,
        request: wire::ReadSourceRowsRequest,
    ) -> Result<wire::ReadSourceRowsResponse, ConnectorError> {
        Ok(self.cluster.rows(wire::ReadSourceRowsRequest { source: self.source.clone(), ..request }).await?)
    }

    /// Releases the source, so that another connector can continue at once.
    pub async fn release(self) {
        let request = wire::ReleaseSourceRequest { source: self.source, epoch: self.epoch, holder: self.holder };
        // If this call fails, the lease lapses.
        let _ = tokio::time::timeout(RETRY_TIMEOUT, self.cluster.release(request)).await;
    }
}

/// What to do about refused `changes`. The cluster has not stored them, so nobody can list or retry them.
fn explain_pause(wire::IngestPause { what, limit, message }: wire::IngestPause, changes: &[wire::RowChange]) -> String {
    let failure = |row: &wire::RowChange| {
        let reason = match row.change.as_ref()? {
            row_change::Change::Fails(fails) => &fails.reason,
            row_change::Change::Gives(gives) => &gives.failure,
            row_change::Change::Gone(_) | row_change::Change::Waits(_) => return None,
        };
        (!reason.is_empty()).then(|| format!(" ({} {:.40}: {reason:.200})", row.table, row.key))
    };
    match what.as_str() {
        "dead" => format!(
            "more than {limit} rows have failed{}: correct all such rows in the source, or restart the connector with a \
             corrected mapping",
            changes.iter().find_map(failure).unwrap_or_default()
        ),
        "parked" => format!(
            "more than {limit} rows wait for the schema or for other rows: write a schema that accepts them, or correct the \
             rows in the source"
        ),
        _ => message,
    }
}

fn unknown_response() -> ConnectorError {
    ConnectorError::Setup("the cluster sent an answer that this version does not know; use a newer version".to_owned())
}
