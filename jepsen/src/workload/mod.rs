//! Starts the workloads of a chaos run, and reads the final state on every node (the "audit"). Each workload is a
//! client loop that stresses one guarantee, and records its requests and answers.
//!
//! Workloads do not judge answers: a client records a wrong answer like any other, for the checkers to find.

mod atomicity;
mod attribute;
mod caveat;
mod client;
mod cluster_key;
mod edge;
mod exact_reads;
mod expiration;
mod floor;
mod idempotency;
mod idle;
mod initial_data;
mod log_capture;
mod new_enemy;
mod provider;
mod recorder;
mod register;
mod schema;
mod source;
mod source_table;
mod store;
mod suspension;
mod watcher;
mod write_order;

use std::time::{Duration, Instant};

pub use client::{ClientProcess, RunContext};
pub use edge::Revocation;
pub use expiration::last_pass;
pub use idle::idle;
pub use initial_data::set_up;
pub use log_capture::LogCapture;
pub use provider::provide;
pub use recorder::Recorder;
pub use source::{SourceFile, begin_source};
pub use source_table::SourceTable;
use tokio::task::JoinSet;
pub use watcher::{tell_whole_log, watch};

use self::client::{AUDITOR, TENANT};
use crate::history::{Mode, Outcome, Request, Store, Workload};

/// Clients that revoke and wait for edges, and clients that ask each of them.
const EDGE_WRITERS: usize = 4;
const EDGE_READERS: usize = 2;
/// Clients that suspend users and ask about them. Not more with more clients: a cluster has a limit on suspensions.
const SUSPENDERS: usize = 3;

/// Clients that create and remove cluster keys: a removal may wait for seconds.
const KEY_CLIENTS: usize = 2;

/// Starts all workloads. They end when [`RunContext::stop`] is cancelled.
pub fn start(stage: &RunContext, factor: usize, writers: usize) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let mut number = 1;
    let mut hand = |workload: Workload| {
        number += 1;
        ClientProcess::new(stage, workload, number)
    };
    // No more than two: the search over a register's history takes only so many operations.
    for _ in 0..2 {
        tasks.spawn(register::run(hand(Workload::Register)));
    }
    for _ in 0..factor {
        for _ in 0..2 {
            tasks.spawn(new_enemy::run_a(hand(Workload::EnemyA)));
            tasks.spawn(new_enemy::run_b(hand(Workload::EnemyB)));
            tasks.spawn(new_enemy::run_b(hand(Workload::EnemyB)));
            tasks.spawn(exact_reads::run_exact(hand(Workload::Exact)));
            tasks.spawn(exact_reads::run_stale(hand(Workload::Stale)));
        }
        tasks.spawn(atomicity::run_mover(hand(Workload::Swap)));
        tasks.spawn(atomicity::run_reader(hand(Workload::Swap)));
        tasks.spawn(atomicity::run_lookup(hand(Workload::Lookup)));
        tasks.spawn(atomicity::run_lookup(hand(Workload::Lookup)));
        tasks.spawn(schema::run_reader(hand(Workload::Schema)));
        for _ in 0..3 {
            tasks.spawn(floor::run(hand(Workload::Floor)));
        }
        tasks.spawn(caveat::run(hand(Workload::Caveat)));
        for _ in 0..2 {
            tasks.spawn(expiration::run(hand(Workload::Expiration)));
        }
        tasks.spawn(attribute::run(hand(Workload::Attribute).at_edges()));
        let elsewhere = |hand: ClientProcess| hand.in_store(Store::Tenant);
        tasks.spawn(store::run([hand(Workload::Store), elsewhere(hand(Workload::Store))]));
        tasks.spawn(new_enemy::run_a(elsewhere(hand(Workload::EnemyA))));
        tasks.spawn(new_enemy::run_b(elsewhere(hand(Workload::EnemyB))));
        let mut two = || [hand(Workload::Order), hand(Workload::Order)];
        tasks.spawn(write_order::run(two(), two()));
        tasks.spawn(idempotency::run(hand(Workload::Retry), hand(Workload::Retry)));
    }
    // Only one, so that a schema of unknown outcome is identified by its place among the others.
    tasks.spawn(schema::run_writer(hand(Workload::Schema)));
    tasks.spawn(floor::run_changes(hand(Workload::Floor)));
    if !stage.cluster.edges().is_empty() {
        for _ in 0..EDGE_WRITERS * factor {
            tasks.spawn(edge::run_writer([hand(Workload::Edge), hand(Workload::Edge).enforcing()]));
        }
        tasks.spawn(edge::run_node_reader(hand(Workload::Edge)));
    }
    for edge in stage.cluster.edges() {
        for _ in 0..EDGE_READERS {
            tasks.spawn(edge::run_reader(hand(Workload::Edge).at_edges(), edge));
        }
    }
    for _ in 0..SUSPENDERS {
        tasks.spawn(suspension::run([hand(Workload::Suspension).at_edges(), hand(Workload::Suspension).enforcing()]));
    }
    for number in 0..KEY_CLIENTS {
        tasks.spawn(cluster_key::run(stage.clone(), number));
    }
    if let Some(capture) = &stage.capture {
        tasks.spawn(exact_reads::run_late(hand(Workload::Swap), capture.history));
    }
    for _ in 0..writers {
        tasks.spawn(new_enemy::run_a(hand(Workload::EnemyA)));
    }
    tasks
}

/// How long one listing of the audit may take, over all attempts.
const AUDIT: Duration = Duration::from_secs(180);

/// Reads the final state on every node, fully consistent. Fails if any read is not answered.
pub async fn audit(stage: &RunContext) -> Result<(), String> {
    let auditor = |first: u64, node: usize| ClientProcess::new(stage, Workload::Audit, first + node as u64);
    let each = (1..=stage.cluster.size()).map(async |node| {
        audit_node(auditor(AUDITOR, node).patient(), node, Store::Default.listed_kinds()).await?;
        let tenant = auditor(TENANT, node).in_store(Store::Tenant).patient();
        audit_node(tenant, node, Store::Tenant.listed_kinds()).await
    });
    futures::future::try_join_all(each).await.map(drop)
}

async fn audit_node(mut hand: ClientProcess, node: usize, kinds: &[&str]) -> Result<(), String> {
    for kind in kinds {
        let began = Instant::now();
        loop {
            match hand.ask(node, Request::list(Mode::Full, kind, None)).await.1 {
                Outcome::Ok(_) => break,
                Outcome::Fail(_) | Outcome::Info(_) if began.elapsed() < AUDIT => {}
                Outcome::Fail(failure) | Outcome::Info(failure) => {
                    return Err(format!("node {node} does not list every {kind} at the end: {failure:?}"));
                }
            }
        }
    }
    Ok(())
}
