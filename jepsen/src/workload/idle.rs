//! The idle workload: waits for a while, then sends a write and a fully consistent check to each node, and a check to
//! each edge (sidecar). `check/availability.rs` checks that all are served in time.

use std::time::{Duration, Instant};

use super::client::{ClientProcess, IDLE, RunContext};
use crate::history::{Mode, Outcome, Relationship, Request, Update, Workload, Write};

/// How long a request is repeated to a node that does not serve. The checkers decide what is too late.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits for a while, then asks every node and edge. `turn` distinguishes the idle times of a run.
pub async fn idle(stage: &RunContext, turn: u64, lasts: Duration) {
    tokio::time::sleep(lasts).await;
    for node in 1..=stage.cluster.size() {
        let mut hand = ClientProcess::new(stage, Workload::Idle, IDLE + turn * 100 + node as u64).patient();
        let name = hand.name();
        let granted = Relationship::of(&format!("document:{name}#viewer@user:{name}"));
        let updates = vec![Update::Touch(granted.clone())];
        // The write may be sent more than once.
        let write = Write { op: name.clone(), only_if: vec![], updates, idempotency_key: Some(name), undoes: None };
        let check = Request::Check { mode: Mode::Full, queries: vec![granted] };
        for request in [Request::Write(write), check] {
            ask(&mut hand, node, &request).await;
        }
    }
    for edge in stage.cluster.edges() {
        let number = IDLE + turn * 100 + edge as u64;
        let mut hand = ClientProcess::new(stage, Workload::Idle, number).at_edges().patient();
        let name = hand.name();
        let queries = vec![Relationship::of(&format!("document:{name}#view@user:{name}"))];
        // An edge answers this from its copy. For fresher answers it would ask a node.
        ask(&mut hand, edge, &Request::Check { mode: Mode::Minimal, queries }).await;
    }
}

/// Asks until there is an answer, or it takes too long.
async fn ask(hand: &mut ClientProcess, node: usize, request: &Request) {
    let begun = Instant::now();
    while !matches!(hand.ask(node, request.clone()).await.1, Outcome::Ok(_)) && begun.elapsed() < TIMEOUT {}
}
