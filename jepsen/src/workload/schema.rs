//! The schema workload: one client activates one schema version after another, at once or by a gradual rollout, and
//! aborts some rollouts. Other clients run queries, with or without naming a version.

use std::time::Duration;

use rand::RngExt as _;

use super::ClientProcess;
use super::initial_data::MEMOS;
use crate::history::{Answer, Outcome, Relationship, Request, RolloutBy, VersionChange};
use crate::oracle::VERSIONS;

/// Time between a rollout and the next schema that is put into force at once.
const BETWEEN: Duration = Duration::from_millis(1_000);
/// Time between two steps of a rollout.
const STEPS: Duration = Duration::from_millis(500);
/// The shares of rollouts, in hundredths of a percent.
const SHARES: [u32; 5] = [0, 2_500, 5_000, 7_500, 10_000];

pub(super) async fn run_writer(mut hand: ClientProcess) {
    let mut version = 0;
    while rest(&hand, BETWEEN).await {
        version = (version + 1) % VERSIONS;
        let request = Request::Schema { op: hand.name(), version };
        let node = hand.any_node();
        hand.ask(node, request).await;
        let other = (version + hand.random.random_range(1..VERSIONS)) % VERSIONS;
        roll_out(&mut hand, other).await;
    }
}

/// Waits for a while. Returns whether the load goes on.
async fn rest(hand: &ClientProcess, lasts: Duration) -> bool {
    tokio::select! {
        () = tokio::time::sleep(lasts) => true,
        () = hand.stage.stop.cancelled() => false,
    }
}

async fn change(hand: &mut ClientProcess, change: VersionChange) -> Outcome {
    let request = Request::Version { op: hand.name(), change };
    let node = hand.any_node();
    hand.ask(node, request).await.1
}

/// Rolls a version out to one share, then to another one, and puts it into force or takes it back. Meanwhile requests
/// may name it, as a rule.
async fn roll_out(hand: &mut ClientProcess, version: usize) {
    let Outcome::Ok(Answer::Version { name, .. }) = change(hand, VersionChange::Keep { version }).await else { return };
    if hand.random.random_bool(0.9) {
        insist(hand, &VersionChange::Release { name: name.clone() }).await;
    }
    hand.offer(&name);
    let by = if hand.random.random_bool(0.5) { RolloutBy::Subject } else { RolloutBy::Resource };
    let mut share = || SHARES[hand.random.random_range(0..SHARES.len())];
    let [first, second] = [share(), share()];
    let started = change(hand, VersionChange::Start { name: name.clone(), by, share: first }).await;
    let mut has_ended = false;
    if !matches!(started, Outcome::Fail(_)) && rest(hand, STEPS).await {
        change(hand, VersionChange::Step { share: second }).await;
        rest(hand, STEPS).await;
        let last = if hand.random.random_bool(0.5) { VersionChange::Finish } else { VersionChange::Back };
        has_ended = is_settled(&change(hand, last).await);
    }
    // A rollout that stays would prevent all others. One of unknown outcome may have begun long after the request.
    if !has_ended {
        insist(hand, &VersionChange::Back).await;
    }
    rest(hand, STEPS).await;
    insist(hand, &VersionChange::Retire { name }).await;
}

/// Repeats a change until it is done, or refused because there is nothing to do.
async fn insist(hand: &mut ClientProcess, wanted: &VersionChange) {
    while !hand.is_over() && !is_settled(&change(hand, wanted.clone()).await) {}
}

fn is_settled(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok(_) => true,
        Outcome::Fail(failure) => failure.is_of_versions(),
        Outcome::Info(_) => false,
    }
}

pub(super) async fn run_reader(mut hand: ClientProcess) {
    while !hand.is_over() {
        let memo = hand.random.random_range(0..MEMOS);
        let query = |user| Relationship::of(&format!("memo:m{memo}#see@user:{user}"));
        let queries = ["r", "w", "both"].map(query);
        let mode = hand.any_mode();
        let node = hand.any_node();
        let version = hand.any_version().filter(|_| hand.random.random_bool(0.5));
        match version {
            Some(version) => {
                hand.ask(node, Request::Pinned { mode, version, queries: queries.to_vec() }).await;
            }
            None => {
                hand.check(node, mode, &queries).await;
            }
        }
    }
}
