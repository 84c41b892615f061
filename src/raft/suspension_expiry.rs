//! A task on the leader that ends suspensions whose time is over. A suspension is a block that denies one subject
//! everything, whatever its relationships say.
//!
//! Ending a suspension restores access, so no single clock decides it, and no reader compares times: a suspension holds
//! until a log entry ends it, which is proposed once a majority of the voters' clocks is past its time. A repeated
//! proposal has no effect, so its outcome does not matter.
//!
//! Machines that boot together may all have a wrong clock until NTP sets it. So a suspension that seems to have ended while the
//! cluster was down is kept for the first minutes of the leader's process.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::{ClockGuard, SuspensionHistory, TimestampMs};
use quorate_runtime::clock::{BootInstant, wall_clock};
use quorate_runtime::{log_debug, log_info};
use quorate_state_machine::{ChangeSuspensions, CommandBody};
use tokio::sync::watch;

use crate::attempt::Attempt;
use crate::leader::LeaderWatch;
use crate::node_clock::STARTUP_PERIOD;
use crate::propose::Proposer;

/// The time between two checks of the clocks, while some suspension has an end time.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Whether only the clock that the process began with says that `end` has passed. That clock showed `started` then, `age` ago.
fn awaits_ntp(end: TimestampMs, started: TimestampMs, age: Duration, now: TimestampMs) -> bool {
    let started = started.0.min(now.0.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)));
    age < STARTUP_PERIOD && end.0.saturating_add(ClockGuard::TOLERANCE_MS) < started
}

/// Runs until the replica ends.
pub(crate) async fn run(
    mut history: watch::Receiver<Arc<SuspensionHistory>>,
    leader: LeaderWatch,
    proposer: Arc<Proposer>,
) {
    let (begun, started) = (BootInstant::now(), wall_clock());
    while history.wait_for(|history| history.timed().next().is_some()).await.is_ok() {
        let now = leader.leads().then(|| proposer.clock().confirmed()).flatten();
        let first_end = history.borrow().timed().next().and_then(|first| first.terms.until);
        let now = now.filter(|now| !first_end.is_some_and(|end| awaits_ntp(end, started, begun.age(), *now)));
        let due = now.and_then(|now| ChangeSuspensions::due(&history.borrow(), now));
        if let Some(due) = due {
            match proposer.propose_housekeeping(CommandBody::from(due)).await {
                Some(Attempt::Applied(applied)) if applied.outcome.refusal().is_none() => {
                    log_info!(revision = %applied.revision, "suspensions have ended, because their time is over");
                    continue;
                }
                other => log_debug!(?other, "suspensions whose time is over have not ended yet"),
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspension_that_ended_during_downtime_waits_for_ntp_at_startup() {
        for (what, [end, started, age, now], waits) in [
            ("a boot two hours ahead", [1800, 7200, 5, 7205], true),
            ("and nobody has set the clock", [1800, 7200, 600, 7800], false),
            ("and NTP has set it back", [8, 7200, 9, 9], false),
            ("a quick restart", [990, 1000, 5, 1005], false),
            ("a jump ahead that was confirmed", [1800, 0, 5, 7205], false),
        ] {
            let [end, started, now] = [end, started, now].map(|seconds| TimestampMs(seconds * 1000));
            assert_eq!(awaits_ntp(end, started, Duration::from_secs(age), now), waits, "{what}");
        }
    }
}
