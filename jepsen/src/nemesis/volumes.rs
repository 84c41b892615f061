//! Injects faults that involve a node's whole data directory: starts a copy of the node, rolls the node back to an
//! image (an earlier copy), corrupts its tables, or backs it up and restores it. A fault that harms a node's data also
//! replaces the node.

use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::json;

use super::disks::{LOOK_EVERY, WELL, last_lines, others, serves};
use super::injection::Injection;
use super::members::{id_of, replace_node};
use super::processes::{BACK, answers};
use super::schedule::Step;
use crate::cluster::{Client, Node, Spare, damage_tables};
use crate::history::{Expectation, FaultRecord, Mode, Outcome, Relationship, Request, Update, Write};
use crate::workload::RunContext;

/// How long a process that must not serve is asked, once it answers at all.
const ASKED: Duration = Duration::from_secs(2);
/// How many entries a node applies after its image was taken.
const LOST_ENTRIES: u64 = 20;

/// What a node logs when its member was moved to its address.
const MOVED: &str = "the cluster knows the new address";

/// Makes a backup and restores it; or restores the continuous one.
pub(super) async fn backup(stage: &RunContext, victim: usize, luck: u64) -> Injection {
    if (luck / 64).is_multiple_of(4) {
        stage.cluster.remove_backups();
    }
    let restored = if (luck / 256).is_multiple_of(3) {
        stage.cluster.back_up_and_restore(victim).await
    } else {
        stage.cluster.restore_from_log(victim, luck / 1_024).await
    };
    match restored {
        Ok(backup) => {
            Injection { nodes: vec![victim], effective: Some(true), detail: json!({ (FaultRecord::BACKUP): backup }) }
        }
        Err(why) => Injection::none(&why),
    }
}

/// Damages the tables of a running node, and asks it for its state. The fault had an effect if the node noticed.
pub(super) async fn damage(stage: &RunContext, victim: usize, step: Step, luck: u64) -> Injection {
    let _members = stage.cluster.membership_lock().lock().await;
    let mut node = stage.cluster.node(victim).lock().await;
    // A start writes tables that no snapshot has hashed yet. A leader keeps the lead, and has damage behind its hashes.
    if step.on_leader {
        let _ = tokio::time::timeout(WELL, stage.cluster.client(victim).snapshot()).await;
    } else {
        node.kill();
        // A node that does not start does not serve.
        let _ = node.start();
    }
    if !comes_to_serve(stage, victim).await {
        return Injection::none("the node was not well");
    }
    let Some(id) = id_of(stage, victim).await else { return Injection::none("the node was not well") };
    let logged = node.log_length();
    // A compaction may remove a table meanwhile.
    let tables = damage_tables(node.data(), &mut StdRng::seed_from_u64(luck)).map_err(|error| error.to_string());
    if tables == Ok(0) {
        return Injection::none("no table is large enough");
    }
    let backup = stage.cluster.back_up_and_restore(victim).await;
    let _ = tokio::time::timeout(WELL, stage.cluster.client(victim).snapshot()).await;
    stage.wait(step.lasts).await;
    let ended = !node.runs();
    let words = node.log_after(logged);
    let lower = words.to_lowercase();
    let noticed = ended || lower.contains("corrupt") || lower.contains("damaged");
    let replaced = replace_node(stage, victim, id, &mut node).await;
    let effective = Some(noticed && replaced.is_ok());
    let detail = json!({
        "tables": tables,
        "node ended": ended,
        "last words": last_lines(&words),
        "no backup": backup.as_ref().err(),
        (FaultRecord::BACKUP): backup.as_ref().ok(),
        "complaint": replaced.err(),
    });
    Injection { nodes: vec![victim], effective, detail }
}

/// Whether a node answers a fully consistent read within a while.
async fn comes_to_serve(stage: &RunContext, number: usize) -> bool {
    let began = Instant::now();
    while began.elapsed() < WELL {
        if serves(stage, number).await {
            return true;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    false
}

/// Stops a node, copies its data for the spare process, and starts it again. Returns whether all of that worked.
async fn take_image(stage: &RunContext, number: usize, node: &mut Node) -> bool {
    node.kill();
    let is_copied = stage.cluster.copy_to_spare(node.data()).is_ok();
    node.start().is_ok() && is_copied && comes_to_serve(stage, number).await
}

/// Starts a copy of a node beside it, and once more while the node is away.
pub(super) async fn copy(stage: &RunContext, victim: usize, lasts: Duration) -> Injection {
    let mut node = stage.cluster.node(victim).lock().await;
    if !take_image(stage, victim, &mut node).await {
        return Injection::none("the node was not well");
    }
    let mut spare = match stage.cluster.start_spare_node(victim) {
        Ok(spare) => spare,
        Err(error) => return Injection::none(&error.to_string()),
    };
    let logged = spare.process.log_length();
    let Some(served) = spare_serves(stage, &mut spare, lasts.max(ASKED)).await else {
        return Injection::none("the copy does not start");
    };
    let mut expectations = vec![Expectation::always("a copy answers no read and no write", !served)];
    node.kill();
    spare.process.kill();
    if spare.process.start().is_ok()
        && let Some(served) = spare_serves(stage, &mut spare, ASKED).await
    {
        expectations.push(Expectation::always("a copy stays one after a restart without its original", !served));
    }
    let statuses = stage.cluster.statuses().await;
    // The original takes its place back at once, so only the log shows a short move.
    let has_moved = statuses.iter().any(|(_, status)| status.members.contains_key(&spare.address))
        || spare.process.log_after(logged).contains(MOVED);
    expectations.push(Expectation::always("no member moves to the address of the copy", !has_moved));
    drop(spare);
    let effective = Some(node.start().is_ok());
    Injection { nodes: vec![victim], effective, detail: json!({ (FaultRecord::EXPECTATIONS): expectations }) }
}

/// Whether a spare node serves any request for a while; `None` if it runs, and does not even report its status.
async fn spare_serves(stage: &RunContext, spare: &mut Spare, lasts: Duration) -> Option<bool> {
    let client = spare.client(stage.cluster.lineage());
    let began = Instant::now();
    while spare.process.runs() && client.status().await.is_err() {
        if began.elapsed() > BACK {
            return None;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Some(serves_anything(&client, lasts).await)
}

/// Whether a read or a write is answered within a while. If the write reaches the log, the checkers find that nobody asked
/// for it.
async fn serves_anything(client: &Client, within: Duration) -> bool {
    let updates = vec![Update::Touch(Relationship::of("marker:outsider#holder@user:outsider"))];
    let write =
        Write { op: "of an outsider".to_owned(), only_if: vec![], updates, idempotency_key: None, undoes: None };
    let requests = [Request::list(Mode::Minimal, "seat", None), Request::Write(write)];
    let began = Instant::now();
    while began.elapsed() < within {
        for request in &requests {
            if let Outcome::Ok(_) = client.perform(request, &[]).await {
                return true;
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    false
}

/// Starts a follower from an image that lacks entries which it has acknowledged. The fault had an effect if it was fenced.
pub(super) async fn old_image(stage: &RunContext, victim: usize) -> Injection {
    let _members = stage.cluster.membership_lock().lock().await;
    let mut node = stage.cluster.node(victim).lock().await;
    let Some(id) = id_of(stage, victim).await else { return Injection::none("the node was not well") };
    if !take_image(stage, victim, &mut node).await {
        return Injection::none("the node was not well");
    }
    let Some(term) = advance(stage, victim).await else { return Injection::none("the node applied too little") };
    node.kill();
    if !others_have_everything(stage, victim).await {
        // A node that does not start is noticed at the end of the run.
        let _ = node.start();
        return Injection::none("the others were not well");
    }
    let is_started = stage.cluster.copy_from_spare(node.data()).is_ok() && node.start().is_ok();
    let is_fenced = is_started && comes_to_be_fenced(stage, victim, WELL).await;
    let mut expectations = Vec::new();
    // Only the leader that got the acknowledgements can notice.
    let statuses = stage.cluster.statuses().await;
    if is_started && statuses.iter().any(|(_, status)| status.leads && status.term == term) {
        expectations.push(Expectation::alone("a node that lost entries is fenced", is_fenced));
    }
    if is_fenced {
        node.kill();
        // This leader would fence the node anew. The next one knows nothing of what it had acknowledged.
        if let Some(leader) = stage.cluster.leader().await {
            let _ = stage.cluster.client(leader).transfer(0).await;
        }
        if node.start().is_ok() && answers(stage, victim, BACK).await {
            let is_still_fenced = comes_to_be_fenced(stage, victim, ASKED).await;
            expectations.push(Expectation::always("a fence outlasts a restart", is_still_fenced));
            let served = serves_anything(&stage.cluster.client(victim), ASKED).await;
            expectations.push(Expectation::always("a fenced node answers no read and no write", !served));
        }
    }
    let replaced = replace_node(stage, victim, id, &mut node).await;
    let effective = Some(is_fenced && replaced.is_ok());
    let detail = json!({ (FaultRecord::EXPECTATIONS): expectations, "complaint": replaced.err() });
    Injection { nodes: vec![victim], effective, detail }
}

/// Waits until a node has applied further entries in one term, and returns that term.
async fn advance(stage: &RunContext, number: usize) -> Option<u64> {
    let client = stage.cluster.client(number);
    let before = client.status().await.ok()?;
    let began = Instant::now();
    while began.elapsed() < WELL {
        tokio::time::sleep(LOOK_EVERY).await;
        let now = client.status().await.ok()?;
        if now.applied > before.last_logged + LOST_ENTRIES {
            return (now.term == before.term).then_some(now.term);
        }
    }
    None
}

/// Whether all other nodes come to apply more than a node that has just ended can have acknowledged. Without that, the
/// image could take entries or a vote with it before anybody notices, which no cluster can prevent.
async fn others_have_everything(stage: &RunContext, but: usize) -> bool {
    let Some(first) = others(stage, but, WELL).await else { return false };
    let last = first.iter().map(|status| status.last_logged).max().unwrap_or_default();
    let term = first.iter().map(|status| status.term).max().unwrap_or_default();
    let began = Instant::now();
    while began.elapsed() < WELL {
        let Some(now) = others(stage, but, WELL).await else { return false };
        if now.iter().all(|status| status.applied > last)
            && now.iter().any(|status| status.leads && status.term >= term)
        {
            return true;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    false
}

async fn comes_to_be_fenced(stage: &RunContext, number: usize, within: Duration) -> bool {
    let client = stage.cluster.client(number);
    let began = Instant::now();
    while began.elapsed() < within {
        if client.status().await.is_ok_and(|status| status.is_fenced) {
            return true;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    false
}
