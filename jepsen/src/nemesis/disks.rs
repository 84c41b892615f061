//! Injects disk faults: power cuts, frozen, full and slow disks, corrupted files, and forced Raft snapshots and
//! snapshot installs. Each fault repairs its own damage.

use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::injection::Injection;
use super::members::replace_node;
use super::processes::answers;
use crate::cluster::{Corruption, Disk, Node, NodeStatus, SlowDisk};
use crate::history::{Expectation, FaultRecord, Mode, Outcome, Request};
use crate::workload::RunContext;

/// How long making a snapshot may take.
const SNAPSHOT: Duration = Duration::from_secs(20);
/// How long a fault waits until the cluster is well enough for it, and until it has had its effect.
pub(super) const WELL: Duration = Duration::from_secs(10);
const PURGED: Duration = Duration::from_secs(25);
const BACK: Duration = Duration::from_secs(15);
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(100);

pub(super) async fn snapshot(stage: &RunContext, victim: usize) -> Injection {
    let asked = tokio::time::timeout(SNAPSHOT, stage.cluster.client(victim).snapshot()).await;
    Injection { nodes: vec![victim], effective: Some(matches!(asked, Ok(Ok(())))), detail: Value::Null }
}

/// Cuts the power of all victims at once.
pub(super) async fn power_cut(stage: &RunContext, victims: &[usize]) -> Injection {
    let mut nodes = Vec::new();
    // Locked in the order of their numbers, to avoid deadlocks.
    for victim in victims {
        nodes.push(stage.cluster.node(*victim).lock().await);
    }
    // All processes end first, so that none goes on with what another has lost.
    let mut ran = true;
    for node in &mut nodes {
        ran &= node.kill();
    }
    let mut lost = true;
    let mut complaints = Vec::new();
    for node in &mut nodes {
        match node.disk().map(Disk::cut) {
            Some(Ok(took)) => lost &= took,
            Some(Err(error)) => complaints.push(error.to_string()),
            None => complaints.push("no disk of its own".to_owned()),
        }
    }
    for node in &mut nodes {
        if let Err(error) = node.start() {
            complaints.push(error.to_string());
        }
    }
    let effective = Some(ran && lost && complaints.is_empty());
    let detail = json!({ "unflushed bytes were lost": lost, "complaints": complaints });
    Injection { nodes: victims.to_vec(), effective, detail }
}

pub(super) async fn freeze(stage: &RunContext, victim: usize, lasts: Duration) -> Injection {
    let mut node = stage.cluster.node(victim).lock().await;
    let ran = node.runs();
    let Some(disk) = node.disk() else { return Injection::none("no disk of its own") };
    let frozen = disk.freeze();
    stage.wait(lasts).await;
    let thawed = disk.thaw();
    let complaints: Vec<String> = [frozen, thawed].into_iter().filter_map(Result::err).map(|e| e.to_string()).collect();
    // A node that gives up on a frozen disk has ended by itself.
    let ended = !node.runs();
    revive(&mut node);
    let effective = Some(ran && complaints.is_empty());
    Injection { nodes: vec![victim], effective, detail: json!({ "node ended": ended, "complaints": complaints }) }
}

pub(super) async fn disk_full(stage: &RunContext, victim: usize, lasts: Duration) -> Injection {
    let mut node = stage.cluster.node(victim).lock().await;
    let ran = node.runs();
    let Some(disk) = node.disk() else { return Injection::none("no disk of its own") };
    let filled = disk.fill();
    stage.wait(lasts).await;
    disk.make_room();
    let ended = !node.runs();
    revive(&mut node);
    let effective = Some(ran && filled.is_ok());
    Injection { nodes: vec![victim], effective, detail: json!({ "node ended": ended }) }
}

/// How long each flush of a slow disk takes, and how often the leader is asked meanwhile, with so much time in between.
const SLOW_FLUSH: Duration = Duration::from_millis(1_500);
const SLOW_READS: usize = 4;

/// Slows down the disk of the leader, or those of so many followers that every majority has one of them.
pub(super) async fn slow_disk(stage: &RunContext, leader: usize, on_leader: bool) -> Injection {
    let voters = stage.cluster.voters();
    let followers = (1..=voters).filter(|voter| *voter != leader).take(voters.div_ceil(2));
    let followers: Vec<usize> = followers.collect();
    let victims = if on_leader { vec![leader] } else { followers };
    let mut nodes = Vec::new();
    // Locked in the order of their numbers, to avoid deadlocks.
    for victim in &victims {
        nodes.push(stage.cluster.node(*victim).lock().await);
    }
    let mut disks = Vec::new();
    for node in &nodes {
        match node.slow_down(SLOW_FLUSH) {
            Ok(disk) => disks.push(disk),
            Err(error) => return Injection::none(&error.to_string()),
        }
    }
    let mut answered = 0;
    for _ in 0..SLOW_READS {
        stage.wait(SLOW_FLUSH).await;
        answered += usize::from(serves(stage, leader).await);
    }
    let delayed: Vec<usize> = disks.iter().map(SlowDisk::delayed).collect();
    drop(disks);
    let mut expectations = Vec::new();
    if !on_leader {
        expectations.push(Expectation::alone("fully consistent reads go on", 2 * answered >= SLOW_READS));
    }
    let detail =
        json!({ "flushes delayed": delayed, "reads answered": answered, (FaultRecord::EXPECTATIONS): expectations });
    Injection { nodes: victims, effective: Some(!delayed.contains(&0)), detail }
}

/// Whether a node answers a fully consistent read. That is no part of the history.
pub(super) async fn serves(stage: &RunContext, number: usize) -> bool {
    let request = Request::list(Mode::Full, "seat", None);
    matches!(stage.cluster.client(number).perform(&request, &[]).await, Outcome::Ok(_))
}

/// Starts a node again that ended by itself.
fn revive(node: &mut Node) {
    if !node.runs() {
        node.kill();
        // A node that does not start is noticed at the end of the run.
        let _ = node.start();
    }
}

/// The statuses of all nodes but one, as soon as all of them answer.
pub(super) async fn others(stage: &RunContext, but: usize, within: Duration) -> Option<Vec<NodeStatus>> {
    let asked = async {
        loop {
            let statuses = stage.cluster.statuses().await;
            let others: Vec<NodeStatus> =
                statuses.into_iter().filter(|(node, _)| *node != but).map(|(_, status)| status).collect();
            if others.len() + 1 == stage.cluster.size() {
                return others;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    tokio::time::timeout(within, asked).await.ok()
}

/// Starts a node with damaged files; it serves with them if it does not refuse. Then repairs the files, and keeps what
/// the node may have promised meanwhile; or else replaces the node. The fault had an effect if the node noticed.
pub(super) async fn bit_flip(stage: &RunContext, victim: usize, lasts: Duration, luck: u64) -> Injection {
    if others(stage, victim, WELL).await.is_none() {
        return Injection::none("the others were not well");
    }
    let mut node = stage.cluster.node(victim).lock().await;
    let ran = node.kill();
    let logged = node.log_length();
    let data = node.data().to_owned();
    let mut complaints = Vec::new();
    let rot = match Corruption::strike(&data, &mut StdRng::seed_from_u64(luck)) {
        Ok(rot) => rot,
        Err(error) => {
            // It is unknown how much was damaged.
            node.retire();
            drop(node);
            return replace_retired(stage, victim, &error.to_string()).await;
        }
    };
    let harm = rot.as_ref().map(|rot| rot.describe(&data)).unwrap_or_default();
    complaints.extend(node.start().err().map(|error| error.to_string()));
    let began = Instant::now();
    while node.runs() && began.elapsed() < lasts && !stage.stop.is_cancelled() {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let refused = !node.runs();
    node.kill();
    let words = node.log_after(logged);
    let was_harmed = rot.is_some();
    if let Some(rot) = rot
        && let Err(why) = undo_or_retire(&mut node, rot, &words)
    {
        drop(node);
        return replace_retired(stage, victim, &format!("{harm}: {why}")).await;
    }
    let healed = node.log_length();
    complaints.extend(node.start().err().map(|error| error.to_string()));
    let back = answers(stage, victim, BACK).await;
    if !back {
        complaints.push(format!("it did not come back: {}", last_lines(&node.log_after(healed))));
    }
    let lower = words.to_lowercase();
    let noticed = refused || lower.contains("corrupt") || lower.contains("damaged");
    let detail = json!({
        "harm": harm,
        "node ended": refused,
        "panicked": lower.contains("panicked"),
        "last words": if noticed { last_lines(&words) } else { String::new() },
        "complaints": complaints,
    });
    Injection { nodes: vec![victim], effective: Some(ran && was_harmed && noticed), detail }
}

/// Undoes the damage of a node that has logged these `words` with it. If that is impossible, retires the node: with lasting
/// damage, it may forget things without a bug.
fn undo_or_retire(node: &mut Node, rot: Corruption, words: &str) -> Result<(), String> {
    // If these lines of the log ever change, a node forgets what it promised, and the checkers notice.
    let of_a_member = ["startup done", "this node leads", "this node follows", "no leader is known"];
    let why = match rot.undo(of_a_member.iter().any(|line| words.contains(line))) {
        Ok(true) => return Ok(()),
        Ok(false) => "the node has written to the file since".to_owned(),
        Err(error) => error.to_string(),
    };
    node.retire();
    Err(why)
}

/// Replaces a retired node, as an operator would. If that fails, the run can no longer be valid, and its load ends. The caller
/// holds no lock, since that of the members comes first.
async fn replace_retired(stage: &RunContext, victim: usize, harm: &str) -> Injection {
    let _members = stage.cluster.membership_lock().lock().await;
    let mut node = stage.cluster.node(victim).lock().await;
    let replaced = match stage.cluster.member_id(victim).await {
        Some(id) => replace_node(stage, victim, id, &mut node).await,
        None => Err("no leader knows its id".to_owned()),
    };
    if let Err(why) = &replaced {
        eprintln!("this run can no longer be valid: node {victim} is damaged ({harm}), and cannot be replaced ({why})");
        stage.stop.cancel();
    }
    let detail = json!({ "harm": harm, "replaced": replaced.is_ok(), "complaint": replaced.err() });
    Injection { nodes: vec![victim], effective: Some(false), detail }
}

/// The last lines of a node's log, without stack frames.
pub(super) fn last_lines(words: &str) -> String {
    let lines: Vec<&str> = words.lines().filter(|line| !line.trim_start().starts_with("at ")).collect();
    let mut last = lines[lines.len().saturating_sub(4)..].join("\n");
    if let Some((cut, _)) = last.char_indices().nth(1_000) {
        last.truncate(cut);
    }
    last
}

/// What a node logs after it got its state from another one.
const INSTALLED: &str = "installed a snapshot";

/// Keeps a node away until all others have purged the log that it needs: it can only come back by a snapshot. The fault
/// had an effect if the node logs that it did.
///
/// A node from which a continuous backup has read keeps its log for up to ten minutes. Beside such a backup, it is enough that
/// the leader has purged its log.
pub(super) async fn install(stage: &RunContext, victim: usize) -> Injection {
    let mut node = stage.cluster.node(victim).lock().await;
    if !answers(stage, victim, WELL).await {
        return Injection::none("the node was not well");
    }
    let ran = node.kill();
    let logged = node.log_length();
    let began = Instant::now();
    // Its log may go further than what it had applied, but not further than what the others apply soon after.
    let mut had = u64::MAX;
    let mut purged = 0;
    while purged <= had && began.elapsed() < PURGED && !stage.stop.is_cancelled() {
        let asked = (1..=stage.cluster.size()).filter(|other| *other != victim).map(async |other| {
            // A node that is away delays the others no longer than this.
            let _ = tokio::time::timeout(Duration::from_secs(3), stage.cluster.client(other).snapshot()).await;
        });
        futures::future::join_all(asked).await;
        if let Some(others) = others(stage, victim, Duration::from_secs(2)).await {
            purged = others.iter().map(|status| status.purged).min().unwrap_or_default();
            had = had.min(others.iter().map(|status| status.applied).max().unwrap_or(u64::MAX));
            if stage.cluster.has_continuous_backup().await {
                purged = purged_by_leader(stage, had).await.unwrap_or(purged);
            }
        }
        stage.wait(LOOK_EVERY).await;
    }
    let started = node.start();
    let mut by_snapshot = false;
    let began = Instant::now();
    while purged > had && !by_snapshot && began.elapsed() < BACK {
        by_snapshot = node.log_after(logged).contains(INSTALLED);
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let detail = json!({ "had at most": had, "purged": purged, "came by snapshot": by_snapshot });
    Injection { nodes: vec![victim], effective: Some(ran && started.is_ok() && by_snapshot), detail }
}

/// How far the leader has purged its log. If it still has what follows `had`, and another voter does not, it hands over.
async fn purged_by_leader(stage: &RunContext, had: u64) -> Option<u64> {
    let statuses = stage.cluster.statuses().await;
    let (leader, status) = statuses.iter().filter(|(_, status)| status.leads).max_by_key(|(_, status)| status.term)?;
    let successor = statuses.iter().find(|(node, other)| *node <= stage.cluster.voters() && other.purged > had);
    if let Some((_, successor)) = successor.filter(|_| status.purged <= had) {
        // The next look shows whether that has worked.
        let _ = stage.cluster.client(*leader).transfer(successor.id).await;
    }
    Some(status.purged)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_node_that_wrote_to_its_truncated_file_starts_again_but_only_without_its_data() {
        let logs = std::env::temp_dir().join(format!("quorate-bit-flip-{}", std::process::id()));
        let mut node = Node::for_test(&logs);
        let (data, whole) = (node.data().to_owned(), [7_u8; 512]);
        let file = data.join("SYNCED");
        let mut truncations = 0;
        for seed in 0..12 {
            fs::create_dir_all(&data).unwrap();
            fs::write(&file, whole).unwrap();
            let rot = Corruption::strike(&data, &mut StdRng::seed_from_u64(seed)).unwrap().unwrap();
            let is_truncated = fs::read(&file).unwrap().len() < whole.len();
            fs::write(&file, whole).unwrap();
            assert_eq!(undo_or_retire(&mut node, rot, "startup done").is_err(), is_truncated);
            if is_truncated {
                truncations += 1;
                assert!(node.start().is_err());
                node.remove_data().unwrap();
                assert!(!data.exists());
            }
            node.start().unwrap();
            assert!(node.kill() && !node.is_retired());
        }
        assert!(truncations > 0);
        fs::remove_dir_all(logs).unwrap();
    }
}
