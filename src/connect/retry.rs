//! Keeps following a source despite failures: retries what may work later, and reports what keeps a connector from its
//! source. Must not know the source.

use std::time::{Duration, Instant};

use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::open_source_response;
use tokio_util::sync::CancellationToken;

use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::source_lease::SourceClaim;

/// The pause between two attempts: the first, the longest, and the one where somebody has to change something.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
const SETUP_PAUSE: Duration = Duration::from_secs(10);
/// How often a waiting connector checks whether the other one has stopped.
const LOOK: Duration = Duration::from_millis(500);
/// An attempt that lasts this long counts as a success.
const GOOD: Duration = Duration::from_secs(10);

/// What an attempt achieved.
#[derive(Default)]
pub(crate) struct AttemptProgress {
    /// The cluster knows the source, by this attempt or an earlier one of this process.
    pub(crate) is_registered: bool,
    /// All rows were read.
    pub(crate) has_all: bool,
    /// Changes were followed.
    pub(crate) follows: bool,
}

/// A connector for one source, which can try to follow it repeatedly.
pub(crate) trait Connector {
    /// Which process claims which source.
    fn claim(&mut self) -> &mut SourceClaim;

    /// Follows the source until `stop` or a failure. `again` is the reason to read all rows, if there is one already.
    async fn attempt<C: ConnectorApi>(
        &self,
        cluster: &C,
        tell: EventListener<'_>,
        stop: &CancellationToken,
        again: Option<&str>,
        progress: &mut AttemptProgress,
    ) -> Result<(), ConnectorError>;
}

/// Follows a source until `stop`. Returns an error if somebody has to change something before the first success.
/// `again` is the reason to read all rows, if somebody requested that.
pub(crate) async fn persist<F: Connector, C: ConnectorApi>(
    mut follower: F,
    mut again: Option<String>,
    cluster: &C,
    tell: EventListener<'_>,
    stop: &CancellationToken,
) -> Result<(), ConnectorError> {
    let mut pause = FIRST_PAUSE;
    let mut has_worked = false;
    let mut is_registered = false;
    loop {
        let since = Instant::now();
        let mut progress = AttemptProgress { is_registered, ..AttemptProgress::default() };
        let attempt = follower.attempt(cluster, tell, stop, again.as_deref(), &mut progress);
        let Err(trouble) = attempt.await else { return Ok(()) };
        has_worked |= progress.follows;
        is_registered = progress.is_registered;
        again = again.filter(|_| !progress.has_all);
        let claim = follower.claim();
        // A connector that took over on purpose keeps the source. One that took it during a failure must give it back.
        claim.take_over &= !matches!(trouble, ConnectorError::Lost(_));
        if since.elapsed() > GOOD {
            pause = FIRST_PAUSE;
        }
        let wait = match &trouble {
            ConnectorError::Replaced(_) => return Err(trouble),
            ConnectorError::Setup(said) => {
                report(cluster, claim, said).await;
                if !has_worked {
                    return Err(trouble);
                }
                SETUP_PAUSE
            }
            ConnectorError::Held { lapses_in, .. } => *lapses_in,
            ConnectorError::Lost(_) => Duration::from_secs(1),
            ConnectorError::Altered(said) => {
                again = Some(said.clone());
                FIRST_PAUSE
            }
            ConnectorError::Later(said) => {
                // A failure that the next attempt resolves is not reported.
                if pause > FIRST_PAUSE {
                    report(cluster, claim, said).await;
                }
                pause = (pause * 2).min(LONGEST_PAUSE);
                pause
            }
        };
        let is_held = matches!(trouble, ConnectorError::Held { .. });
        tell(ConnectorEvent::Trouble(trouble.to_string()));
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            () = tokio::time::sleep(wait) => {}
            () = released(cluster, &claim.source), if is_held => {}
        }
    }
}

/// Waits until the connector that follows `source` releases it, which moves the end of its hold to an earlier time.
async fn released<C: ConnectorApi>(cluster: &C, source: &str) {
    let mut last = None;
    loop {
        tokio::time::sleep(LOOK).await;
        let request = wire::ListSourcesRequest { source: source.to_owned() };
        let Ok(listed) = cluster.list(request).await else { continue };
        let until = listed.sources.first().and_then(|source| source.held_until.as_ref());
        let until = until.map(|time| (time.seconds, time.nanos));
        if until < last {
            return;
        }
        last = until;
    }
}

// Reports to the cluster what keeps a connector from its source, for people who list the sources there, and lets
// another connector try.

/// The time limit for a report. A connector in trouble must not wait long for it.
const PATIENCE: Duration = Duration::from_secs(3);

/// Stores `trouble` with the source, unless another connector follows it. Needs a key that may also read; without one,
/// people only see that no connector follows the source.
pub async fn report<C: ConnectorApi>(cluster: &C, claim: &SourceClaim, trouble: &str) {
    // A failed report is repeated with the next trouble.
    let _ = tokio::time::timeout(PATIENCE, note(cluster, claim, trouble)).await;
}

async fn note<C: ConnectorApi>(cluster: &C, claim: &SourceClaim, trouble: &str) -> Option<()> {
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
