//! The task that ends suspensions whose time is over; on the leader.
//!
//! Ending a suspension restores access, so no single clock decides it, and no reader compares times: a suspension holds
//! until a log entry ends it, which is proposed once a majority of the voters' clocks is past its time. A repeated
//! proposal has no effect, so its outcome does not matter.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::SuspensionHistory;
use quorate_runtime::{log_debug, log_info};
use tokio::sync::watch;

use crate::attempt::Attempt;
use crate::leader::LeaderWatch;
use crate::propose::Proposer;
use crate::{ChangeSuspensions, CommandBody};

/// The time between two checks of the clocks, while some suspension has an end time.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for one proposal: a leader without a majority must not accumulate them.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until the replica ends.
pub(crate) async fn run(
    mut history: watch::Receiver<Arc<SuspensionHistory>>,
    leader: LeaderWatch,
    proposer: Arc<Proposer>,
) {
    while history.wait_for(|history| history.timed().next().is_some()).await.is_ok() {
        let now = leader.leads().then(|| proposer.clock().confirmed()).flatten();
        let due = now.and_then(|now| ChangeSuspensions::due(&history.borrow(), now));
        if let Some(due) = due {
            let proposal = proposer.propose_here(rand::random(), CommandBody::from(due));
            match tokio::time::timeout(PROPOSAL_TIMEOUT, proposal).await {
                Ok(Attempt::Applied(applied)) if applied.outcome.refusal().is_none() => {
                    log_info!(revision = %applied.revision, "suspensions have ended, because their time is over");
                    continue;
                }
                other => log_debug!(?other, "suspensions whose time is over have not ended yet"),
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
