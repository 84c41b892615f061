//! Tells a lost quorum from one that the observer cannot reach, as through a forwarded port or from a region of learners.
//!
//! Every node confirms its state with the leader and a quorum several times a second. If a node has done so *after* the
//! observer began to miss the voters, the cluster works. An earlier confirmation proves nothing: they may have just stopped.

use std::time::Duration;

use quorate_wire::quorate::v1::StatusResponse;
use quorate_wire::quorate::v1::status_response::State;
use tokio::time::{Instant, sleep_until};

/// Time for a node in a distant region to confirm its state once more.
const CONFIRMATION_TIME: Duration = Duration::from_secs(1);
/// A node that last confirmed its state longer ago does not know what is committed now.
const CURRENT_AGE: Duration = Duration::from_secs(2);
/// Nobody waits for the next confirmation of a node that has had none for this long.
const ABANDONED_AGE: Duration = Duration::from_secs(5);

fn is_confirmed_within(status: &StatusResponse, time: Duration) -> bool {
    let is_within = |ms: Option<u64>| ms.is_some_and(|ms| Duration::from_millis(ms.saturating_add(1)) <= time);
    is_within(status.state_age_ms) || (status.state() == State::Leader && is_within(status.confirmed_ms))
}

/// Whether a node knows what is committed now. A node that is cut off knows only what was committed before.
pub fn is_current(status: &StatusResponse) -> bool {
    is_confirmed_within(status, CURRENT_AGE)
}

/// The leader, if a node has confirmed its state with a quorum since `doubted`. `first` are the answers that raised the doubt;
/// `ask_again` gets new ones, and is not polled unless those can settle it.
pub async fn confirmed_leader(
    doubted: Instant,
    first: &[&StatusResponse],
    ask_again: impl Future<Output = Vec<StatusResponse>>,
) -> Option<u64> {
    let lineage = &first.iter().find(|status| is_confirmed_within(status, ABANDONED_AGE))?.lineage;
    sleep_until(doubted + CONFIRMATION_TIME).await;
    let since = doubted.elapsed().min(CURRENT_AGE);
    let witnesses = ask_again.await.into_iter().filter(|status| {
        let follows_leader = matches!(status.state(), State::Leader | State::Follower | State::Learner);
        status.lineage == *lineage && follows_leader && status.leader_id != 0 && is_confirmed_within(status, since)
    });
    witnesses.max_by_key(|status| status.term).map(|status| status.leader_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learner(state_age_ms: u64) -> StatusResponse {
        let state = State::Learner.into();
        StatusResponse { state, leader_id: 1, state_age_ms: Some(state_age_ms), ..StatusResponse::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_confirmation_after_the_doubt_proves_a_quorum() {
        let leader = |ms| StatusResponse { state: State::Leader.into(), confirmed_ms: Some(ms), ..learner(9_000) };
        for (again, expected, why) in [
            (learner(80), Some(1), "a learner hears the leader"),
            (learner(900), Some(1), "it is far away"),
            (leader(80), Some(1), "the leader hears a quorum"),
            (learner(1_080), None, "the voters stopped just before the doubt"),
            (leader(1_000), None, "so did the followers"),
            (StatusResponse { lineage: "other".to_owned(), ..learner(80) }, None, "another cluster answers now"),
            (StatusResponse { state: State::Fenced.into(), ..learner(80) }, None, "it is fenced"),
        ] {
            assert_eq!(
                confirmed_leader(Instant::now(), &[&learner(80)], async { vec![again] }).await,
                expected,
                "{why}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_outage_is_reported_without_a_wait() {
        let doubted = Instant::now();
        assert_eq!(confirmed_leader(doubted, &[&learner(5_000)], std::future::pending()).await, None);
        assert_eq!(doubted.elapsed(), Duration::ZERO);
    }
}
