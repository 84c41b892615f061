//! The task that releases old history: every node records its progress, and the leader proposes a watermark.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::model::{NodeId, Revision, SuspensionHistory};
use quorate_runtime::clock::monotonic;
use quorate_runtime::{log_debug, log_error, log_info};
use quorate_state_machine::CommandBody;
use quorate_storage::store::{StateStore, StoreError, intents};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::{HistoryOptions, Retention};
use crate::attempt::Attempt;
use crate::leader::LeaderWatch;
use crate::propose::Proposer;
use crate::{AppliedMark, blocking};

pub(crate) struct WatermarkTask {
    pub(crate) options: HistoryOptions,
    pub(crate) node_id: NodeId,
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) applied: watch::Receiver<AppliedMark>,
    pub(crate) suspensions: watch::Receiver<Arc<SuspensionHistory>>,
    pub(crate) retention: Arc<Mutex<Retention>>,
    pub(crate) leader: LeaderWatch,
    pub(crate) proposer: Arc<Proposer>,
}

impl WatermarkTask {
    /// Runs as long as it is polled.
    pub(crate) async fn run(mut self) {
        let mut ticks = tokio::time::interval(self.options.sample_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut awaits_leadership = false;
        loop {
            // A node that restarts often may never lead at the time of a sample.
            tokio::select! {
                biased;
                _ = ticks.tick() => {}
                true = self.leader.changed(), if awaits_leadership => {}
            }
            let applied = self.applied.borrow().revision;
            let oldest = self.retention.lock().note(monotonic(), applied);
            let is_due = self.is_release_due(oldest).unwrap_or_else(|error| {
                log_error!(%error, "cannot check whether old history can be removed");
                false
            });
            if is_due {
                self.retention.lock().releasable = oldest;
            }
            let leads = self.leader.current().is_some_and(|(leader, _)| leader == self.node_id);
            awaits_leadership = is_due && !leads;
            if is_due && leads {
                self.propose(oldest).await;
            }
        }
    }

    /// Whether enough history can be released: an idle cluster must not fill its log with watermarks.
    fn is_release_due(&self, oldest: Revision) -> Result<bool, StoreError> {
        let current = self.store.oldest();
        let is_overdue = self.retention.lock().overdue(monotonic()) > current;
        if !is_overdue && oldest.index().saturating_sub(current.index()) < self.options.min_release() {
            return Ok(false);
        }
        // Suspensions are in no changelog. Only a watermark removes one that has ended.
        if self.suspensions.borrow().count_ended() > 0 {
            return Ok(true);
        }
        blocking::run(|| {
            Ok(self.store.changed_within(current, oldest)? || intents::any_within(&*self.store, current, oldest)?)
        })
    }

    async fn propose(&self, oldest: Revision) {
        let body = CommandBody::AdvanceWatermark { oldest };
        // If the watermark was not proposed, or its outcome is unknown, the next attempt replaces it.
        match self.proposer.propose_housekeeping(body).await {
            Some(Attempt::Applied(_) | Attempt::Unstable(_)) => {
                log_info!(%oldest, "history below this revision is no longer readable")
            }
            Some(Attempt::Abandoned(error)) => log_info!(%error, %oldest, "old history was not removed"),
            Some(Attempt::Rejected(_)) => log_debug!(%oldest, "old history was not removed: the leader changed"),
            None => log_info!(%oldest, "old history was not removed: no majority confirmed it in time"),
        }
    }
}
