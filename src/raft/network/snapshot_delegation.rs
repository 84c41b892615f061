//! Lets the leader delegate sending a Raft snapshot to a member in the receiver's region. Both sides are here: the
//! leader's request, and the member's transfer.
//!
//! The state at an index is the same on every member. So if a node needs a snapshot and is in another region than the
//! leader, the leader asks a member in that region to send one of its own that reaches far enough. It is sent in the
//! leader's name, and the receiver verifies it like any other. No guarantee of Raft depends on the sender: what a
//! member has applied was committed. If no nearby member can send a snapshot, the leader does. An interrupted transfer should
//! be resumed by the same node: each member has files of its own, so the received part of one snapshot is useless for another.
//!
//! A quorum may be waiting for a receiver that is a voter. So a member sends to a voter only while that member is healthy.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_info;
use quorate_state_machine::codec;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::envelope::MessageKind;
use super::peers::Peers;
use super::transport::{CallError, Rpc};
use crate::election::probes::PROBE_INTERVAL;
use crate::network::send_snapshot;
use crate::openraft_types::{Snapshot, Vote, meta_of};
use crate::snapshot::Snapshots;
use crate::state_machine::metrics_of;
use crate::{blocking, tasks};

/// Time limit for a member to report its progress, which it does every three seconds.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// A node that does not answer the leader's probe within this time has failed, or has a faulty link.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// After this many interrupted transfers from nearby members, the leader sends the snapshot itself.
const MAX_INTERRUPTIONS: u32 = 5;

/// A leader's request to a member near the receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delegation {
    /// The node that needs a snapshot.
    pub(crate) to: NodeId,
    /// The vote of the leader in whose name it is sent.
    pub(crate) vote: Vote,
    /// The entry that the snapshot must include.
    pub(crate) covering: u64,
}

/// The receiver's answer, or why there is none; `None` while the snapshot is being sent.
pub(crate) type DelegationResult = Option<Result<Vec<u8>, DelegationError>>;

/// Why a member could not deliver a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DelegationError {
    /// The member cannot send a snapshot to this node, or has given up.
    Unable(String),
    /// The transfer began. The receiver keeps the received part, and the same member may resume.
    Interrupted(String),
}

/// Asks a member near the receiver to send it a snapshot. Returns the receiver's answer; `None` if no nearby member can
/// send a snapshot, and an error if the receiver is down, or if a transfer began and was interrupted.
pub(super) async fn delegate(
    peers: &Peers,
    receiver_address: &str,
    delegation: &Delegation,
    interruptions: &AtomicU32,
) -> Result<Option<Vec<u8>>, CallError> {
    let near = near(peers, delegation.to);
    if near.is_empty() || interruptions.load(Ordering::Relaxed) >= MAX_INTERRUPTIONS {
        return Ok(None);
    }
    // If the receiver is down, every member would decline, and this node would send across regions once the receiver returns.
    peers.probe(receiver_address, delegation.to, PROGRESS_TIMEOUT).await?;
    for node_id in near {
        let Some(address) = peers.address(node_id) else { continue };
        if let Err(error) = peers.probe(&address, node_id, ANSWER_TIMEOUT).await {
            log_info!(target_node = delegation.to.0, delegate = node_id.0, %error, "a nearby member is not asked for a snapshot");
            continue;
        }
        log_info!(target_node = delegation.to.0, delegate = node_id.0, "a nearby member will send a snapshot");
        match ask(peers, node_id, &address, delegation).await {
            Ok(reply) => return Ok(Some(reply)),
            Err(DelegationError::Interrupted(why)) => {
                interruptions.fetch_add(1, Ordering::Relaxed);
                let reason = format!("node {node_id} was interrupted: {why}");
                return Err(CallError::Lost { address: receiver_address.to_owned(), reason });
            }
            Err(DelegationError::Unable(why)) => {
                log_info!(target_node = delegation.to.0, delegate = node_id.0, %why, "the nearby member sends no snapshot");
            }
        }
    }
    // The members may have declined because the receiver has failed meanwhile.
    let answer = peers.probe(receiver_address, delegation.to, ANSWER_TIMEOUT).await;
    answer.inspect_err(|_| _ = interruptions.fetch_add(1, Ordering::Relaxed))?;
    // This node sends now, and resumes its own transfer: another sender would make the receiver discard what has arrived.
    interruptions.store(MAX_INTERRUPTIONS, Ordering::Relaxed);
    Ok(None)
}

/// The members in the region of `to`, if this node is in another region.
fn near(peers: &Peers, to: NodeId) -> Vec<NodeId> {
    let heard = peers.heard();
    let region = heard.get(&to).and_then(|(_, announced)| announced.locality.region.clone());
    if region.is_none() || region == peers.announcement().locality.region {
        return Vec::new();
    }
    let near =
        heard.into_iter().filter(|(node_id, (_, announced))| *node_id != to && announced.locality.region == region);
    near.map(|(node_id, _)| node_id).collect()
}

async fn ask(
    peers: &Peers,
    node_id: NodeId,
    address: &str,
    delegation: &Delegation,
) -> Result<Vec<u8>, DelegationError> {
    let payload = codec::encode(delegation);
    let mut stream = None;
    loop {
        let asked = peers.call(
            Rpc::Snapshot,
            address,
            node_id,
            MessageKind::DelegateSnapshot,
            payload.clone(),
            PROGRESS_TIMEOUT,
        );
        let reply = asked.await.map_err(|error| {
            if stream.is_some() {
                DelegationError::Interrupted(error.to_string())
            } else {
                DelegationError::Unable(error.to_string())
            }
        })?;
        let delegated: DelegationResult =
            codec::decode(&reply).map_err(|error| DelegationError::Unable(error.to_string()))?;
        if let Some(outcome) = delegated {
            return outcome;
        }
        stream.get_or_insert_with(|| peers.snapshot_streams.begin(delegation.to));
    }
}

// Sends a snapshot to a nearby node on behalf of the leader.

/// The interval at which the leader gets a progress report. The first report must come after the first check of health.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
/// Time limit for this node to apply the entry that a snapshot must include.
const APPLIED_WITHIN: Duration = Duration::from_secs(4);
/// More than the round trip in a region and the queue that a transfer may cause, and less than a lost packet costs.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(150);
/// How many of ten probes must be answered within [`MAX_ROUND_TRIP`].
const TIMELY_PROBES: u32 = 9;

/// Probes the receiver for about two seconds. Fails if the link is slow or loses packets, or if this process is stopped meanwhile.
async fn reaches_quickly(peers: &Peers, address: &str, receiver: NodeId) -> bool {
    let probing = async {
        let mut timely = 0;
        while timely < TIMELY_PROBES {
            let (answer, ()) = tokio::join!(peers.probe(address, receiver, MAX_ROUND_TRIP), sleep(PROBE_INTERVAL));
            timely += u32::from(answer.is_ok());
        }
    };
    timeout(PROBE_INTERVAL * 10 + MAX_ROUND_TRIP, probing).await.is_ok()
}

/// Runs `transfer` if a check of `is_healthy` passes, and until two checks in a row fail: a hiccup must not discard what was sent.
async fn while_healthy<T, Check: Future<Output = bool>>(
    is_healthy: impl Fn() -> Check,
    transfer: impl Future<Output = T>,
) -> Option<T> {
    is_healthy().await.then_some(())?;
    tokio::select! {
        outcome = transfer => Some(outcome),
        () = async { while is_healthy().await || is_healthy().await {} } => None,
    }
}

impl Snapshots {
    /// Sends a snapshot as the leader asks, unless that is already in progress. Returns the result so far.
    pub(super) async fn send_for_leader(self: &Arc<Self>, asked: Delegation) -> DelegationResult {
        let to = asked.to;
        let start_transfer = self.start_transfer(asked);
        let mut outcome = start_transfer.clone();
        let ended = timeout(PROGRESS_INTERVAL, outcome.wait_for(Option::is_some)).await;
        let ended = match ended {
            Err(_) => return None,
            Ok(Ok(ended)) => ended.clone(),
            Ok(Err(_)) => Some(Err(DelegationError::Interrupted("this node is stopping".to_owned()))),
        };
        self.delegations.end(to, &start_transfer);
        ended
    }

    fn start_transfer(self: &Arc<Self>, asked: Delegation) -> watch::Receiver<DelegationResult> {
        let (outcome, new) = self.delegations.begin(&asked);
        if let Some(outcome_sender) = new {
            let snapshots = Arc::clone(self);
            tasks::spawn_until(&self.stopping, async move {
                tokio::select! {
                    sent = snapshots.send_if_able(&asked) => drop(outcome_sender.send_replace(Some(sent))),
                    // Another delegation has replaced this one. Two transfers would interrupt each other.
                    () = outcome_sender.closed() => {}
                }
            });
        }
        outcome
    }

    async fn send_if_able(&self, wanted: &Delegation) -> Result<Vec<u8>, DelegationError> {
        let unable = DelegationError::Unable;
        if let Some(damage) = self.directory.damage().get() {
            return Err(unable(damage.to_string()));
        }
        let address = self.peers.others().remove(&wanted.to);
        let address = address.ok_or_else(|| unable("this node does not know this member".to_owned()))?;
        if !metrics_of(&self.raft).membership_config.membership().voter_ids().any(|voter| voter == wanted.to) {
            return self.send_covering(wanted, &address).await;
        }
        let is_healthy = || async {
            reaches_quickly(&self.peers, &address, wanted.to).await && self.disk.stall(monotonic()).is_none()
        };
        let sent = while_healthy(is_healthy, self.send_covering(wanted, &address)).await;
        sent.unwrap_or_else(|| {
            Err(unable("the receiver answers this node late, or this node's disk stalls".to_owned()))
        })
    }

    async fn send_covering(&self, wanted: &Delegation, address: &str) -> Result<Vec<u8>, DelegationError> {
        let unable = DelegationError::Unable;
        let mut applied = self.tables.applied.clone();
        let reached = applied.wait_for(|mark| mark.revision.index() >= wanted.covering);
        if !matches!(timeout(APPLIED_WITHIN, reached).await, Ok(Ok(_))) {
            return Err(unable(format!("this node has not applied entry {}", wanted.covering)));
        }
        let snapshot = self.snapshot_covering(wanted.covering).await.map_err(|error| unable(error.to_string()))?;
        let sent = send_snapshot(&self.peers, wanted.to, address, wanted.vote, &snapshot).await;
        sent.map_err(|error| {
            if error.is_refusal() { unable(error.to_string()) } else { DelegationError::Interrupted(error.to_string()) }
        })
    }

    /// Returns a snapshot of the state at an applied entry, or at a later one.
    async fn snapshot_covering(&self, index: u64) -> io::Result<Snapshot> {
        let reaches = |snapshot: &Snapshot| snapshot.meta.last_log_id.is_some_and(|last| last.index >= index);
        if let Some(current) = self.directory.current().filter(reaches) {
            return Ok(current);
        }
        let store = Arc::clone(&self.checkpoints);
        let snapshots = Arc::clone(&self.directory);
        let made = blocking::run_blocking(move || snapshots.build_checkpoint(&*store)).await?;
        let meta = meta_of(&made.state);
        Ok(Snapshot { meta, snapshot: made.files })
    }
}

// The snapshots that this node is sending for the leader, which asks for each again and again until it has arrived.

/// The snapshots that this node sends for the leader, by receiver.
#[derive(Default)]
pub(crate) struct ActiveDelegations(Mutex<BTreeMap<NodeId, ActiveDelegation>>);

struct ActiveDelegation {
    asked: Delegation,
    outcome: watch::Receiver<DelegationResult>,
}

impl ActiveDelegations {
    /// The outcome of the delegation `asked`. If the delegation is new, the caller must run the transfer, and gets the
    /// sender for its outcome.
    pub(super) fn begin(
        &self,
        asked: &Delegation,
    ) -> (watch::Receiver<DelegationResult>, Option<watch::Sender<DelegationResult>>) {
        let mut delegations = self.0.lock();
        if let Some(known) = delegations.get(&asked.to).filter(|known| known.asked == *asked) {
            return (known.outcome.clone(), None);
        }
        // The last request of a former leader may arrive after the first one of its successor.
        if delegations.get(&asked.to).is_some_and(|known| known.asked.vote.leader_id.term > asked.vote.leader_id.term) {
            let outdated = DelegationError::Interrupted("a later leader has asked for a snapshot".to_owned());
            return (watch::channel(Some(Err(outdated))).1, None);
        }
        let (outcome_sender, outcome) = watch::channel(None);
        delegations.insert(asked.to, ActiveDelegation { asked: asked.clone(), outcome: outcome.clone() });
        (outcome, Some(outcome_sender))
    }

    /// Removes the delegation with this outcome, if it is still the current one for the receiver.
    pub(super) fn end(&self, to: NodeId, outcome: &watch::Receiver<DelegationResult>) {
        let mut delegations = self.0.lock();
        if delegations.get(&to).is_some_and(|known| known.outcome.same_channel(outcome)) {
            delegations.remove(&to);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use futures::FutureExt as _;
    use parking_lot::Mutex;
    use quorate_core::model::{Lineage, Locality, LocalityName, NodeIdentity};
    use quorate_state_machine::SupportedLevels;
    use quorate_wire::quorate::peer::{Envelope, Reply};

    use super::super::announcement::Announcement;
    use super::*;
    use crate::openraft_types::Vote;
    use crate::testing::Answers;

    fn announced(region: &str) -> Announcement {
        let locality = Locality { region: LocalityName::new(region).ok(), zone: None };
        Announcement { levels: SupportedLevels::OURS, locality }
    }

    fn delegation(to: u64) -> Delegation {
        Delegation { to: NodeId(to), vote: Vote::new_committed(1, NodeId(1)), covering: 9 }
    }

    /// Members 1 and 2 are in the north, 3 to 5 in the south, and 6 reports no region. 3 cannot send a snapshot, and 4
    /// takes a while, and is interrupted at first.
    #[tokio::test]
    async fn a_member_of_the_receivers_region_is_asked_until_it_is_done() {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&asked);
        let transport = Answers(move |_, address: String, envelope: Envelope| {
            // Each says with its reply where it is.
            let announcement = Some(announced("south").to_message());
            let ended = match envelope.to {
                3 => Some(Err(DelegationError::Unable("it has not applied as much".to_owned()))),
                _ => match noted.lock().iter().filter(|asked| **asked == 4).count() {
                    1 => Some(Err(DelegationError::Interrupted("the receiver was started anew".to_owned()))),
                    4 => Some(Ok(b"installed".to_vec())),
                    _ => None,
                },
            };
            if MessageKind::of(&envelope).is_ok_and(|kind| kind == MessageKind::DelegateSnapshot) {
                noted.lock().push(envelope.to);
            }
            let reply = Reply { payload: codec::encode::<DelegationResult>(&ended), announcement, ..Reply::default() };
            let unknown = CallError::NotSent { address, reason: String::new() };
            std::future::ready(if envelope.to == 6 { Err(unknown) } else { Ok(reply) }).boxed()
        });
        let peers = Peers::new(
            NodeIdentity { lineage: Lineage(7), node_id: NodeId(1) },
            announced("north"),
            Arc::new(transport),
        );
        peers.learn((1..=6).map(|node_id| (NodeId(node_id), format!("node-{node_id}:1"))).collect::<BTreeMap<_, _>>());
        for node_id in 2..=6 {
            let region = ["north", "south", "south", "south", ""][node_id as usize - 2];
            peers.record_answer(NodeId(node_id), monotonic(), announced(region));
        }
        let interruptions = AtomicU32::new(0);
        delegate(&peers, "", &delegation(5), &interruptions)
            .await
            .expect_err("to be asked again, and not to be done by another");
        assert_eq!(delegate(&peers, "", &delegation(5), &interruptions).await, Ok(Some(b"installed".to_vec())));
        assert_eq!(*asked.lock(), [3, 4, 4, 3, 4, 4, 4]);
        asked.lock().clear();
        for to in [2, 6] {
            assert_eq!(
                delegate(&peers, "", &delegation(to), &interruptions).await,
                Ok(None),
                "it is in the leader's region, or in none"
            );
        }
        assert!(asked.lock().is_empty());
    }

    /// Node 1 in the north, with nodes 2 and 3 in the south. Its calls take `round_trip`, and the first `failures` of them fail.
    /// Also returns who was called.
    fn peers_with_link(round_trip: Duration, failures: usize) -> (Peers, Arc<Mutex<Vec<u64>>>) {
        let called = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&called);
        let transport = Answers(move |_, address: String, envelope: Envelope| {
            noted.lock().push(envelope.to);
            let refused = CallError::NobodyListens { address, reason: String::new() };
            let reply = Reply { announcement: Some(announced("south").to_message()), ..Reply::default() };
            let reply = if noted.lock().len() > failures { Ok(reply) } else { Err(refused) };
            sleep(round_trip).map(|()| reply).boxed()
        });
        let me = NodeIdentity { lineage: Lineage(7), node_id: NodeId(1) };
        let peers = Peers::new(me, announced("north"), Arc::new(transport));
        peers.learn((1..=3).map(|node_id| (NodeId(node_id), format!("node-{node_id}:1"))).collect::<BTreeMap<_, _>>());
        for node_id in [2, 3] {
            peers.record_answer(NodeId(node_id), monotonic(), announced("south"));
        }
        (peers, called)
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_is_quick_if_at_most_one_probe_in_ten_is_late() {
        for (round_trip_ms, failures, expected) in [(1, 0, true), (140, 1, true), (160, 0, false), (1, 2, false)] {
            let (peers, _) = peers_with_link(Duration::from_millis(round_trip_ms), failures);
            assert_eq!(
                reaches_quickly(&peers, "", NodeId(2)).await,
                expected,
                "{round_trip_ms} ms, {failures} failures"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stopped_process_is_not_quick() {
        let (peers, _) = peers_with_link(Duration::ZERO, 0);
        let stop = tokio::time::advance(Duration::from_millis(600));
        assert!(!tokio::join!(reaches_quickly(&peers, "", NodeId(2)), stop).0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_needs_a_passed_check_and_survives_a_single_failed_one() {
        for (checks, expected) in [("++++++", true), ("+-+-+-", true), ("-+++++", false), ("++--++", false)] {
            let results = Mutex::new(checks.chars());
            let is_healthy = || sleep(Duration::from_secs(2)).map(|()| results.lock().next() == Some('+'));
            assert_eq!(while_healthy(is_healthy, sleep(Duration::from_secs(9))).await.is_some(), expected, "{checks}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn once_all_members_have_declined_none_is_asked_again() {
        // An empty reply cannot be read, which counts as declining.
        let (peers, called) = peers_with_link(Duration::ZERO, 0);
        let interruptions = AtomicU32::new(0);
        for _ in 0..2 {
            assert_eq!(delegate(&peers, "", &delegation(3), &interruptions).await, Ok(None));
        }
        assert_eq!(*called.lock(), [3, 2, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_waits_a_while_for_a_slow_region_before_it_sends() {
        let (peers, called) = peers_with_link(ANSWER_TIMEOUT * 2, 0);
        let interruptions = AtomicU32::new(0);
        for _ in 0..MAX_INTERRUPTIONS {
            peers.record_answer(NodeId(2), monotonic(), announced("south"));
            assert!(matches!(delegate(&peers, "", &delegation(3), &interruptions).await, Err(CallError::Lost { .. })));
        }
        assert_eq!(delegate(&peers, "", &delegation(3), &interruptions).await, Ok(None));
        assert_eq!(*called.lock(), [3, 2, 3].repeat(MAX_INTERRUPTIONS as usize), "node 2 is only probed");
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_sends_while_the_receiver_is_down() {
        let (peers, called) = peers_with_link(Duration::ZERO, usize::MAX);
        let interruptions = AtomicU32::new(0);
        assert!(matches!(
            delegate(&peers, "", &delegation(3), &interruptions).await,
            Err(CallError::NobodyListens { .. })
        ));
        assert_eq!((called.lock().clone(), interruptions.into_inner()), (vec![3], 0));
    }

    #[test]
    fn an_earlier_leader_does_not_replace_a_delegation() {
        let delegations = ActiveDelegations::default();
        let begin =
            |term| delegations.begin(&Delegation { vote: Vote::new_committed(term, NodeId(1)), ..delegation(3) });
        let running = begin(2).1.unwrap();
        let (outcome, transfer) = begin(1);
        assert!(matches!(*outcome.borrow(), Some(Err(DelegationError::Interrupted(_)))));
        assert!(transfer.is_none() && !running.is_closed());
        assert!(begin(3).1.is_some() && running.is_closed());
    }

    #[test]
    fn ending_a_delegation_keeps_a_newer_one() {
        let delegations = ActiveDelegations::default();
        let begin =
            |covering| delegations.begin(&Delegation { to: NodeId(3), vote: Vote::new(1, NodeId(1)), covering }).0;
        let older = begin(7);
        let newer = begin(9);
        delegations.end(NodeId(3), &older);
        assert_eq!(delegations.0.lock().get(&NodeId(3)).map(|start_transfer| start_transfer.asked.covering), Some(9));
        delegations.end(NodeId(3), &newer);
        assert!(delegations.0.lock().is_empty());
    }
}
