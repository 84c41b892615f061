//! Detects that this node has lost acknowledged log entries, that its data has diverged, or that it is a copy of a
//! member that runs elsewhere, and then fences the node (stops it from voting and answering).
//!
//! Each node compares itself with every other member when it starts, and then once a second: the hash of its state, and
//! its log with the entries that it has acknowledged to them. Each append is also checked against what the node has
//! applied.
//!
//! Only a leader gets acknowledgements, and they end with its process and its term. So each member also tells the others
//! the last committed entry that it has synced, and is reminded of it: no later leader may take that entry away.
//!
//! A node is only ever fenced by itself, after a look at its own log: a message that comes late, or a leader that is out
//! of date, then does no harm. Members of earlier versions do not know the message, and are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join, join_all};
use quorate_core::model::NodeId;
use quorate_runtime::telemetry::METRICS;
use quorate_runtime::{log_error, log_warn};
use quorate_state_machine::codec;
use quorate_state_machine::entry::LogPosition;
use serde::{Deserialize, Serialize};

use super::standing::AddressState;
use super::{Fence, Fencing};
use crate::leader_confirmation::{is_quorum, read_core};
use crate::network::{Acknowledgement, MessageKind, Rpc};
use crate::openraft_types::{LogId, StoredMembership, Vote, position_of};

/// Pause between two rounds.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member waits until it has applied the entry that it is asked about.
const APPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for a member's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// What each side of a comparison tells the other. By itself, it is the query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The last entry that the sender has applied.
    pub(crate) applied: Option<LogPosition>,
    /// The last entry that the receiver has acknowledged to the sender as a leader.
    pub(crate) acknowledged: Option<Acknowledgement>,
    /// What the receiver last answered the sender as [`Comparison::durable`].
    pub(crate) reported: Option<LogPosition>,
}

/// The answer to a [`Progress`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Comparison {
    pub(crate) progress: Progress,
    /// The sender's hash at the index that the asking node has applied, if it knows that.
    pub(crate) hash: Option<[u8; 32]>,
    /// The sender lacks what it has acknowledged, for a reason that does not fence it, and needs those entries again.
    pub(crate) needs_resend: bool,
    /// The entry of the sender's membership, and the peer address of the asking member in it.
    pub(crate) membership: Option<LogPosition>,
    pub(crate) asker_address: Option<String>,
    /// The last entry that the sender knows to be both committed and synced in its log.
    pub(crate) durable: Option<LogPosition>,
}

/// Raft's state at one moment. Its metrics may lag behind.
struct RaftView {
    term: u64,
    last_log: Option<LogPosition>,
    membership: Arc<StoredMembership>,
}

/// Whether a majority of each set of voters agrees on a hash other than `own`.
pub(super) fn is_outvoted(own: [u8; 32], hashes: &BTreeMap<NodeId, [u8; 32]>, voters: &[BTreeSet<NodeId>]) -> bool {
    hashes.values().filter(|hash| **hash != own).any(|hash| {
        let agreeing: BTreeSet<NodeId> = hashes.iter().filter(|(_, other)| *other == hash).map(|(id, _)| *id).collect();
        is_quorum(voters, &agreeing)
    })
}

impl Fencing {
    /// Compares this node with the other members, for as long as the replica lives.
    pub(crate) async fn run_comparisons(self: Arc<Self>) {
        join(self.compare_regularly(), self.follow_abandonment()).await;
    }

    async fn compare_regularly(&self) {
        loop {
            self.compare_if_allowed().await;
            self.peers.standing().first_comparison.cancel();
            // A leader that has noticed a loss tells the node at once.
            let _ = tokio::time::timeout(COMPARISON_INTERVAL, self.peers.acknowledgements().loss_noticed()).await;
        }
    }

    pub(super) async fn compare_if_allowed(&self) {
        if self.peers.standing().obstacle(MessageKind::Compare).is_none() {
            self.compare_with_members().await;
        }
    }

    async fn raft_view(&self) -> Option<RaftView> {
        let view = read_core(&self.raft, |state| RaftView {
            term: state.vote_ref().leader_id.term,
            last_log: state.log_ids.last().copied().map(position_of),
            membership: Arc::clone(state.membership_state.effective()),
        });
        view.await
    }

    async fn compare_with_members(&self) {
        let newest = self.tables.hashes.newest();
        let Some(RaftView { membership, .. }) = self.raft_view().await else { return };
        let me = self.peers.node_id();
        let applied = newest.map(|link| link.position);
        let since = membership.log_id().map(position_of);
        let mut queries = Vec::new();
        for (member, address) in membership.nodes() {
            if *member != me {
                queries.push(self.compare_with(*member, &address.peer, applied, since));
            }
        }
        let hashes: BTreeMap<NodeId, [u8; 32]> = join_all(queries).await.into_iter().flatten().collect();
        let Some(own) = newest else { return };
        let index = own.position.index;
        METRICS.hash_comparisons.inc_by(hashes.len() as u64);
        self.record_differences(index, own.hash, &hashes, &membership);
        if is_outvoted(own.hash, &hashes, membership.get_joint_config()) {
            self.raise_fence(Fence::HashDiffers { node_id: me, index }).await;
        }
    }

    /// A member that gave no hash this time stays as it was.
    fn record_differences(
        &self,
        index: u64,
        own: [u8; 32],
        hashes: &BTreeMap<NodeId, [u8; 32]>,
        membership: &StoredMembership,
    ) {
        let mut differences = self.peers.standing().differences.lock();
        differences.retain(|member, _| membership.get_node(member).is_some());
        for (&member, hash) in hashes {
            if *hash == own {
                differences.remove(&member);
            } else if differences.insert(member, index).is_none() {
                log_error!(
                    member = member.0,
                    index,
                    "the state of another member differs from this node's: keep both data directories"
                );
            }
        }
        METRICS.members_differing.set(i64::try_from(differences.len()).unwrap_or(i64::MAX));
    }

    /// Asks one member, and acts on its answer at once. Returns its id and its hash at `applied`. `membership` is the entry
    /// of this node's membership.
    async fn compare_with(
        &self,
        member: NodeId,
        address: &str,
        applied: Option<LogPosition>,
        membership: Option<LogPosition>,
    ) -> Option<(NodeId, [u8; 32])> {
        let acknowledgements = self.peers.acknowledgements();
        let query = codec::encode(&self.progress_for(member, applied));
        let reply = self.peers.ask(Rpc::Heartbeat, address, member, MessageKind::Compare, query, ANSWER_TIMEOUT);
        let answer: Comparison = codec::decode(&reply.await.ok()?.payload).ok()?;
        self.learn_commit(answer.progress.applied);
        // From answers only: a query may come from a copy.
        self.peers.standing().durable_entries.lock().extend(answer.durable.map(|entry| (member, entry)));
        if let Some((since, address)) =
            answer.membership.zip(answer.asker_address).filter(|_| answer.membership > membership)
        {
            self.yield_to_successor(since, address).await;
        }
        // A node that is not moved yet may be a copy. The advice for lost entries would have its original removed.
        if self.peers.standing().address_state() == AddressState::Current {
            self.check_progress(answer.progress).await;
        }
        // In this order: openraft takes a conflict below an acknowledged entry for a bug, unless it was told before.
        if answer.needs_resend && matches!(self.raft.trigger().allow_next_revert(&member, true).await, Ok(Ok(()))) {
            log_warn!(member = member.0, "a member gets entries again that it had acknowledged");
            acknowledgements.forget(member);
        }
        Some((member, answer.hash?))
    }

    /// Fences this node if the member was moved to `address` while this process was away, and runs there. `since` is the entry
    /// of a membership with that address.
    async fn yield_to_successor(&self, since: LogPosition, address: String) {
        if self.peers.standing().peer_address().is_none_or(|own| own == address) {
            return;
        }
        {
            let mut known = self.peers.standing().successor.lock();
            *known = known.take().max(Some((since, address.clone())));
        }
        let node_id = self.peers.node_id();
        if self.process_at(&address, node_id).await.is_some_and(|there| there != self.peers.process()) {
            self.raise_fence(Fence::Copy { node_id, original: address }).await;
        }
    }

    /// The fence of a node that lacks `entry`. If the member was moved after this node's `membership`, it has lost nothing:
    /// this directory was left behind, also while the member is down.
    fn fence_for_lacking(&self, entry: LogPosition, membership: &StoredMembership) -> Fence {
        let (node_id, standing) = (self.peers.node_id(), self.peers.standing());
        let own = membership.log_id().map(position_of);
        let successor = standing.successor.lock().clone();
        match successor.filter(|(since, _)| Some(*since) > own && !standing.replaces_successor.load(Ordering::SeqCst)) {
            Some((_, original)) => Fence::Copy { node_id, original },
            None => Fence::LostEntries { node_id, term: entry.term, index: entry.index },
        }
    }

    fn learn_commit(&self, applied: Option<LogPosition>) {
        let mut known = self.peers.standing().known_commit.lock();
        *known = applied.max(*known);
    }

    /// Answers the query of member `from`; `None` if Raft has stopped.
    pub(crate) async fn answer_comparison(&self, from: NodeId, query: Progress) -> Option<Comparison> {
        self.learn_commit(query.applied);
        let needs_resend = self.check_progress(query).await;
        let mut hash = None;
        if let Some(LogPosition { index, .. }) = query.applied {
            let mut applied = self.tables.applied.clone();
            // Without the entry, there is no hash below.
            let _ = tokio::time::timeout(APPLY_TIMEOUT, applied.wait_for(|mark| mark.revision.index() >= index)).await;
            hash = self.tables.hashes.hash_at(index);
        }
        let RaftView { membership, .. } = self.raft_view().await?;
        let applied = self.tables.hashes.newest().map(|link| link.position);
        Some(Comparison {
            progress: self.progress_for(from, applied),
            hash,
            needs_resend,
            membership: membership.log_id().map(position_of),
            asker_address: membership.get_node(&from).map(|address| address.peer.clone()),
            durable: self.durable_entry(applied).await,
        })
    }

    fn progress_for(&self, member: NodeId, applied: Option<LogPosition>) -> Progress {
        let reported = self.peers.standing().durable_entries.lock().get(&member).copied();
        Progress { applied, acknowledged: self.peers.acknowledgements().last_of(member), reported }
    }

    /// The last entry up to `applied` that this node's log has synced. An entry may be applied before that.
    async fn durable_entry(&self, applied: Option<LogPosition>) -> Option<LogPosition> {
        let applied = applied?;
        let synced = self.raft.watch_log_progress().get()?.last_log_id?;
        // The last sync may have been of entries that a later leader has replaced.
        let is_current = read_core(&self.raft, move |state| state.log_ids.get(synced.index) == Some(synced)).await?;
        is_current.then(|| applied.min(position_of(synced)))
    }

    /// Checks this node's log against what a member remembers of it. Returns whether that member must send entries again.
    async fn check_progress(&self, progress: Progress) -> bool {
        let needs_resend = self.check_acknowledgement(progress.acknowledged).await;
        // A committed entry binds in every term.
        let reported = progress.reported.map(|entry| Acknowledgement { leader_term: u64::MAX, entry, is_synced: true });
        self.check_acknowledgement(reported).await;
        needs_resend
    }

    /// Fences this node if it lacks an entry that it has acknowledged as synced. Returns whether it lacks the entry
    /// without being fenced for it.
    pub(super) async fn check_acknowledgement(&self, acknowledged: Option<Acknowledgement>) -> bool {
        let Some(Acknowledgement { leader_term, entry, is_synced }) = acknowledged else { return false };
        let Some(view) = self.raft_view().await else { return false };
        // A later leader may have truncated the log by right.
        if view.term > leader_term || view.last_log >= Some(entry) {
            return false;
        }
        if !is_synced || self.log.waiver().is_ok_and(|waiver| waiver >= Some(entry)) {
            return true;
        }
        if self.peers.standing().accepts_loss.load(Ordering::SeqCst) && self.log.extend_waiver(entry).await.is_ok() {
            return true;
        }
        self.raise_fence(self.fence_for_lacking(entry, &view.membership)).await;
        false
    }

    /// Fences this node if the leader of `vote`, whose log has `entries`, lacks what this node has applied (Raft paper,
    /// section 5.4.3). openraft would skip the leader's entries at those indexes, or overwrite the state by a snapshot.
    pub(crate) async fn check_leader_completeness(&self, vote: Vote, entries: &[LogId]) {
        let Some(applied) = self.tables.hashes.newest().map(|link| link.position) else { return };
        if !entries.iter().any(|entry| applied.excludes(position_of(*entry))) {
            return;
        }
        // A deposed leader may lack entries that were committed after its term.
        if self.raft_view().await.is_some_and(|view| view.term <= vote.leader_id.term) {
            let LogPosition { term, index } = applied;
            let leader = vote.leader_id.voted_for;
            self.raise_fence(Fence::LeaderLacksEntry { node_id: self.peers.node_id(), leader, term, index }).await;
        }
    }
}
