//! The retry loop of connectors: restarts a connector after failures that may be temporary, and reports the failure to
//! the cluster. This module does not depend on the kind of source (the external system that the connector reads).

use std::time::{Duration, Instant};

use quorate_core::model::Backoff;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::open_source_response;
use tokio_util::sync::CancellationToken;

use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::health::Health;
use crate::source_lease::SourceClaim;

/// The pause between two attempts: after a change of the source, after failures, and where somebody has to change something.
const RELOAD_PAUSE: Duration = Duration::from_millis(200);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(400), Duration::from_secs(5));
const SETUP_BACKOFF: Duration = Duration::from_secs(10);
/// After a failed read of all rows, the source gets a pause as long as that read, within these limits.
const MIN_STUCK_PAUSE: Duration = Duration::from_secs(3);
const MAX_STUCK_PAUSE: Duration = Duration::from_secs(300);
/// How often a waiting connector checks whether the other one has stopped.
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// An attempt that follows changes and lasts this long counts as a success.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);
/// The same failure within this time is reported, even if each attempt lasts long before it fails.
const REPETITION_WINDOW: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(crate) struct AttemptProgress {
    /// The cluster knows the source, by this attempt or an earlier one of this process.
    pub(crate) is_registered: bool,
    /// This attempt or an earlier one of this process has opened the source with its mapping.
    pub(crate) has_opened: bool,
    /// All rows were read.
    pub(crate) has_all: bool,
    /// Changes were followed.
    pub(crate) follows: bool,
    /// The duties that stay overdue from one attempt to the next.
    pub(crate) health: Health,
}

/// A connector for one source, which can try to follow it repeatedly.
pub(crate) trait Connector {
    fn claim(&mut self) -> &mut SourceClaim;

    /// Follows the source until `stop` or a failure. `reload_reason` is the reason to read all rows, if there is one already.
    async fn attempt<C: ConnectorApi>(
        &self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
        reload_reason: Option<&str>,
        progress: &mut AttemptProgress,
    ) -> Result<(), ConnectorError>;
}

/// Follows a source until `stop`. Returns an error if somebody has to change something before the first success.
/// `reload_reason` is the reason to read all rows, if somebody requested that.
pub(crate) async fn follow_with_retries<F: Connector, C: ConnectorApi>(
    mut connector: F,
    mut reload_reason: Option<String>,
    cluster: &C,
    listener: EventListener<'_>,
    stop: &CancellationToken,
) -> Result<(), ConnectorError> {
    let mut backoff = BACKOFF;
    let mut has_worked = false;
    let mut is_registered = false;
    let mut has_opened = false;
    let mut last_failure: Option<String> = None;
    let health = Health::default();
    loop {
        let since = Instant::now();
        let mut progress =
            AttemptProgress { is_registered, has_opened, health: health.clone(), ..AttemptProgress::default() };
        let attempt = connector.attempt(cluster, listener, stop, reload_reason.as_deref(), &mut progress);
        let Err(trouble) = attempt.await else { return Ok(()) };
        let is_held = matches!(trouble, ConnectorError::Held { .. });
        // A standby has no duties, and outlasts a refused login like the active connector.
        health.retain(|_| !is_held);
        has_worked |= progress.follows || is_held;
        is_registered = progress.is_registered;
        has_opened = progress.has_opened;
        reload_reason = reload_reason.filter(|_| !progress.has_all);
        let claim = connector.claim();
        // A connector that took over on purpose keeps the source. One that took it during a failure must give it back.
        claim.take_over &= !matches!(trouble, ConnectorError::Lost(_));
        if progress.follows && since.elapsed() > BACKOFF_RESET_AFTER {
            backoff.reset();
        }
        let wasted = if progress.follows { Duration::ZERO } else { since.elapsed().min(MAX_STUCK_PAUSE) };
        let wait = match &trouble {
            ConnectorError::Replaced(_) => return Err(trouble),
            ConnectorError::Setup(message) => {
                report(cluster, claim, message).await;
                if !has_worked {
                    return Err(trouble);
                }
                SETUP_BACKOFF
            }
            ConnectorError::Stuck(message) => {
                report(cluster, claim, &trouble.to_string()).await;
                reload_reason = Some(message.clone());
                wasted.max(MIN_STUCK_PAUSE)
            }
            ConnectorError::Held { lapses_in, .. } => *lapses_in,
            ConnectorError::Lost(_) => Duration::from_secs(1),
            ConnectorError::Altered(message) => {
                reload_reason = Some(message.clone());
                RELOAD_PAUSE
            }
            ConnectorError::Later(message) => {
                // A failure that the next attempt resolves is not reported.
                let is_repeated = last_failure.replace(message.clone()).is_some_and(|last| last == *message);
                if !backoff.is_reset() || is_repeated && since.elapsed() < REPETITION_WINDOW {
                    report(cluster, claim, message).await;
                }
                backoff.next_pause()
            }
        };
        listener(ConnectorEvent::Trouble(trouble.to_string()));
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            () = tokio::time::sleep(wait) => {}
            () = wait_for_release(cluster, &claim.source), if is_held => {}
        }
    }
}

/// Waits until no connector holds `source`.
async fn wait_for_release<C: ConnectorApi>(cluster: &C, source: &str) {
    loop {
        tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
        let request = wire::ListSourcesRequest { source: source.to_owned() };
        if cluster.list(request).await.is_ok_and(|listed| listed.sources.iter().all(|source| !source.held)) {
            return;
        }
    }
}

// Reports to the cluster what keeps a connector from its source, for people who list the sources there, and lets
// another connector try.

/// The time limit for a report. A connector in trouble must not wait long for it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Stores `trouble` with the source, unless another connector follows it. Needs a key that may also read; without one,
/// people only see that no connector follows the source.
pub async fn report<C: ConnectorApi>(cluster: &C, claim: &SourceClaim, trouble: &str) {
    // A failed report is repeated with the next trouble.
    let _ = tokio::time::timeout(REPORT_TIMEOUT, store_trouble(cluster, claim, trouble)).await;
}

async fn store_trouble<C: ConnectorApi>(cluster: &C, claim: &SourceClaim, trouble: &str) -> Option<()> {
    let listed = cluster.list(wire::ListSourcesRequest { source: claim.source.clone() }).await.ok()?;
    let known = listed.sources.into_iter().next()?;
    let is_ours = known.held && known.holder == claim.holder;
    let progress = known.progress.unwrap_or_default();
    if !is_ours && (known.held || progress.trouble == trouble) {
        return None;
    }
    let source = claim.source.clone();
    let holder = claim.holder.clone();
    let position = known.position;
    let epoch = if is_ours {
        known.epoch
    } else {
        // Repeats the stored mapping and lineage, so that this call does not cause all rows to be read again.
        let request = wire::OpenSourceRequest {
            source: source.clone(),
            holder: holder.clone(),
            mapping: known.mapping,
            lineage: known.lineage,
            relations: Vec::new(),
            hold_ms: u32::try_from(claim.lapses_after.as_millis()).unwrap_or(u32::MAX),
            take_over: false,
        };
        match cluster.open(request).await.ok()?.result? {
            open_source_response::Result::Opened(opened) => opened.epoch,
            open_source_response::Result::Held(_) => return None,
        }
    };
    let request = wire::IngestRequest {
        source: source.clone(),
        epoch,
        holder: holder.clone(),
        from: position.clone(),
        to: position,
        progress: Some(wire::SourceProgress { trouble: trouble.to_owned(), ..progress }),
        ..wire::IngestRequest::default()
    };
    let noted = cluster.ingest(request).await;
    cluster.release(wire::ReleaseSourceRequest { source, epoch, holder }).await.ok()?;
    noted.ok().map(drop)
}
