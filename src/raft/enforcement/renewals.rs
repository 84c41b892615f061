//! Forwards to the leader the lease renewals of the enforcement points (processes, such as edges, that answer checks
//! under a lease) that are connected to this node. Renewals that arrive at about the same
//! time are sent together, so that one read index is enough for all of them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_runtime::clock::monotonic;
use tokio::sync::{mpsc, oneshot};

use super::EnforcementPoints;
use super::messages::{PointRequest, Renewal, RenewalResult, RenewalResults};
use crate::tasks;

/// How long a renewal waits for others.
const RENEWAL_BATCH_DELAY: Duration = Duration::from_millis(50);
/// Time limit for the leader to grant them. Points ask again each second.
const GRANT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a leader granted nothing, before that leader or its successor is asked again.
const RENEWAL_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The number of renewals that may wait: there are no more points.
pub(super) const MAX_WAITING: usize = quorate_core::model::limits::POINTS;

/// A renewal, and the channel for its answer.
pub(super) type PendingRenewal = (Renewal, oneshot::Sender<RenewalResult>);

impl EnforcementPoints {
    pub(super) async fn renew(&self, renewal: Renewal) -> RenewalResult {
        let (answer, answered) = oneshot::channel();
        if self.renewals.try_send((renewal, answer)).is_err() {
            return RenewalResult::NotNow;
        }
        answered.await.unwrap_or(RenewalResult::NotNow)
    }

    async fn ask_for_leases(self: &Arc<Self>, together: Vec<PendingRenewal>) {
        let renewals: Vec<Renewal> = together.iter().map(|(renewal, _)| *renewal).collect();
        let asked = PointRequest::Renew(renewals);
        let deadline = monotonic() + GRANT_TIMEOUT;
        // The next leader is asked at once: the current leases may be about to end.
        let leases = loop {
            match self.ask_leader::<RenewalResults>(&asked, deadline).await {
                Some(Ok(leases)) => break leases,
                Some(Err(_)) | None if monotonic() + RENEWAL_RETRY_PAUSE >= deadline => break Vec::new(),
                Some(Err(_)) | None => tokio::time::sleep(RENEWAL_RETRY_PAUSE).await,
            }
        };
        let mut leases = leases.into_iter();
        for (_, answer) in together {
            // A point that has disconnected no longer waits.
            let _ = answer.send(leases.next().unwrap_or(RenewalResult::NotNow));
        }
    }
}

/// Collects the renewals of a moment, asks the leader, and repeats, until the node stops.
pub(super) async fn forward_renewals(points: Weak<EnforcementPoints>, mut waiting: mpsc::Receiver<PendingRenewal>) {
    while let Some(first) = waiting.recv().await {
        tokio::time::sleep(RENEWAL_BATCH_DELAY).await;
        let mut together = vec![first];
        while let Ok(next) = waiting.try_recv() {
            together.push(next);
        }
        let Some(points) = points.upgrade() else { return };
        // A slow answer from the leader does not delay later renewals.
        tasks::spawn(async move { points.ask_for_leases(together).await });
    }
}
