//! The expiration workload: writes expiring relationships ("passes"), a few in one write. Clients check the passes
//! before and after they expire, and renew some at about the time when the cluster removes them.

use std::time::Duration;

use rand::RngExt as _;

use super::client::{ClientProcess, LAST_PASS, RunContext};
use crate::cluster::WatchMessage;
use crate::history::{Mode, Relationship, Token, Update, Workload};

/// Passes in one write.
const PASSES: usize = 3;
/// How long a pass may last, in milliseconds.
const LASTS_MS: std::ops::Range<u64> = 700..2_500;
/// The greatest difference between the expirations in one write, in milliseconds.
const APART_MS: u64 = 60;
/// Passes are renewed within this time from when the last of them may be removed, in milliseconds.
const RENEWED_WITHIN_MS: u64 = 200;
/// How often a pass is asked about before its end, and after it.
const QUERIES: usize = 3;

fn pass(name: &str, ends: Option<u64>) -> Relationship {
    let ends = ends.map(|ends| format!("[time:{ends}]")).unwrap_or_default();
    Relationship::of(&format!("pass:{name}#holder@user:{name}{ends}"))
}

pub(super) async fn run(mut hand: ClientProcess) {
    while !hand.is_over() {
        let names: Vec<String> = (0..PASSES).map(|_| hand.name()).collect();
        let Some((written, end)) = issue(&mut hand, &names).await else { continue };
        ask(&mut hand, &names, Some(written)).await;
        until(&hand, end).await;
        ask(&mut hand, &names, None).await;
        // Some are renewed before they are removed, some at the same time.
        let from = if hand.random.random_bool(0.3) { end + 100 } else { end + hand.stage.grace_ms };
        let mut renewed: Vec<u64> =
            names.iter().map(|_| from + hand.random.random_range(0..RENEWED_WITHIN_MS)).collect();
        renewed.sort_unstable();
        let mut last = None;
        for (name, at) in names.iter().zip(renewed) {
            until(&hand, at).await;
            last = issue(&mut hand, std::slice::from_ref(name)).await.or(last);
        }
        let Some((written, end)) = last else { continue };
        ask(&mut hand, &names, Some(written)).await;
        until(&hand, end).await;
        ask(&mut hand, &names, None).await;
    }
}

/// Writes passes with these names, which expire at about the same time. Returns their zookie, and when the last one
/// expires; `None` if the write was not acknowledged.
async fn issue(hand: &mut ClientProcess, names: &[String]) -> Option<(Token, u64)> {
    let end = hand.stage.recorder.wall_ms() + hand.random.random_range(LASTS_MS);
    let ends: Vec<u64> = names.iter().map(|_| end + hand.random.random_range(0..APART_MS)).collect();
    let updates = names.iter().zip(&ends).map(|(name, end)| Update::Touch(pass(name, Some(*end)))).collect();
    let node = hand.any_node();
    Some((hand.write(node, updates).await?, ends.into_iter().max()?))
}

async fn ask(hand: &mut ClientProcess, names: &[String], written: Option<Token>) {
    let queries: Vec<Relationship> = names.iter().map(|name| pass(name, None)).collect();
    for _ in 0..QUERIES {
        let mode = match (hand.random.random_range(0..4), written) {
            (0 | 1, Some(token)) => Mode::Fresh(token),
            (2, _) => Mode::Minimal,
            (_, _) => Mode::Full,
        };
        let node = hand.any_node();
        hand.check(node, mode, &queries).await;
    }
}

/// Waits until this time, or until the load stops.
async fn until(hand: &ClientProcess, time_ms: u64) {
    let left = time_ms.saturating_sub(hand.stage.recorder.wall_ms());
    hand.stage.wait(Duration::from_millis(left)).await;
}

/// Time limit for the removal of the last pass.
const REMOVED_WITHIN: Duration = Duration::from_secs(30);

/// Writes one more pass, which expires after all others, and waits until it is removed. The log shows whether that was
/// in time. Fails if the pass cannot be written, or if the watch ends.
pub async fn last_pass(stage: &RunContext) -> Result<(), String> {
    let mut hand = ClientProcess::new(stage, Workload::Audit, LAST_PASS).patient();
    let ends = stage.recorder.wall_ms() + LASTS_MS.end + APART_MS;
    let mut issued = None;
    for node in 1..=stage.cluster.size() {
        let last = pass(&hand.name(), Some(ends));
        if let Some(written) = hand.write(node, vec![Update::Touch(last.clone())]).await {
            issued = Some((written.index, Update::Delete(last)));
            break;
        }
    }
    let (index, gone) = issued.ok_or("no node issues a last pass, so nobody knows when all of them are gone")?;
    let mut watching = stage.cluster.client(1).watch(index).await.map_err(|error| error.to_string())?;
    let removed = async {
        loop {
            match watching.next().await {
                Ok(Some(WatchMessage::Entry(entry))) if entry.updates.contains(&gone) => return Ok(()),
                Ok(Some(_)) => {}
                Ok(None) => return Err("the watch for the last pass ended".to_owned()),
                Err(error) => return Err(error.to_string()),
            }
        }
    };
    // If the pass is still there, the checkers report it.
    tokio::time::timeout(REMOVED_WITHIN, removed).await.unwrap_or(Ok(()))
}
