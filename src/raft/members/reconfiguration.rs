//! On the leader: promotes a learner to a voter, demotes a voter, or removes a member.
//!
//! A vote is given or taken by one entry (Raft dissertation, section 4.1), and only if a majority of the voters answers, both
//! before and after the change: a change that cannot be committed is not begun. A voter is removed in two steps, each of which
//! leaves a sound cluster: first it becomes a learner, and is notified, so that it calls no elections; then it stops being a
//! member. The leader hands over before it loses its vote.
//!
//! Version 1.0 changes voters by joint consensus (section 4.3), in two entries. The next leader finishes such a change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::metrics::RaftMetrics;
use openraft::{ChangeMembers, ServerState};
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_info;
use quorate_state_machine::{Command, CommandBody, FeatureLevel, NodeAddress};

use super::MemberChanges;
use super::change::{MemberChangeError, MemberChangeResult};
use super::leader_transfer::Urgency;
use super::safety_rules;
use super::safety_rules::MembershipView;
use crate::authors::{authored, current_author};
use crate::openraft_types::{LogId, TypeConfig};
use crate::state_machine::{election_timeout, metrics_of};

/// Time limit for a majority to confirm a change, after which its outcome is unknown.
pub(super) const COMMIT_LIMIT: Duration = Duration::from_secs(20);
/// Time limit for the members that a change needs to catch up.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(15);
/// Pause between two attempts to finish a half-made change.
const SETTLE_EVERY: Duration = Duration::from_millis(100);
/// Time limit for a leader to apply earlier changes to the members.
pub(super) const APPLY_LIMIT: Duration = Duration::from_secs(5);

type Members = ChangeMembers<NodeId, NodeAddress>;

impl MemberChanges {
    /// Gives `node_id` a vote, once it has caught up.
    pub(super) async fn promote_member(&self, node_id: NodeId) -> Result<MemberChangeResult, MemberChangeError> {
        let membership = self.settled_membership().await?;
        if !self.is_member(&membership, node_id)? {
            return Err(MemberChangeError::UnknownNode { node_id });
        }
        if membership.voters.contains(&node_id) {
            return Ok(unchanged(&membership));
        }
        self.check_members(|membership, _| safety_rules::answers(membership, node_id)).await?;
        let deadline = monotonic() + CATCH_UP_LIMIT;
        self.await_log(node_id, deadline).await?;
        let asked = self.may_vote(node_id, deadline).await?;
        self.give_vote(node_id, asked).await
    }

    /// Waits until a member may get a vote. Returns the time since which the voters needed for it have answered.
    pub(super) async fn may_vote(&self, node_id: NodeId, deadline: Instant) -> Result<Instant, MemberChangeError> {
        let committed = self.commit_index();
        let rule = |membership: &MembershipView, asked| {
            safety_rules::may_promote(membership, node_id, asked, committed).map(|()| asked)
        };
        self.check_with_catch_up(deadline, rule).await.map(|(_, asked)| asked)
    }

    /// Like [`MemberChanges::check_members`], but waits until `deadline` for members that are behind. They also need all that
    /// was committed before this call: an import may have ended less than a moment ago.
    async fn check_with_catch_up<T>(
        &self,
        deadline: Instant,
        rule: impl Fn(&MembershipView, Instant) -> Result<T, MemberChangeError>,
    ) -> Result<(MembershipView, T), MemberChangeError> {
        let committed = self.commit_index();
        loop {
            let checked = self.check_members(|membership, asked| {
                let recent_commit = membership.recent_commit.max(committed);
                rule(&MembershipView { recent_commit, ..membership.clone() }, asked)
            });
            match checked.await {
                Err(MemberChangeError::Behind { .. }) if monotonic() < deadline => {}
                verdict => return verdict,
            }
        }
    }

    fn commit_index(&self) -> u64 {
        MembershipView::new(&metrics_of(&self.raft), election_timeout(&self.raft)).recent_commit
    }

    /// Gives a vote to a member that has caught up, if a majority still answers: checked since `asked`, and again now
    /// that nobody else changes the members.
    pub(super) async fn give_vote(
        &self,
        node_id: NodeId,
        asked: Instant,
    ) -> Result<MemberChangeResult, MemberChangeError> {
        let membership = self.settled_membership().await?;
        if !self.is_member(&membership, node_id)? {
            return Err(MemberChangeError::UnknownNode { node_id });
        }
        if membership.voters.contains(&node_id) {
            return Ok(unchanged(&membership));
        }
        safety_rules::may_vote(&membership, node_id, asked)?;
        self.commit(ChangeMembers::AddVoterIds(BTreeSet::from([node_id]))).await?;
        Ok(MemberChangeResult { changed: true, ..unchanged(&membership) })
    }

    /// Makes `node_id` a learner that keeps its data.
    pub(super) async fn demote_member(&self, node_id: NodeId) -> Result<MemberChangeResult, MemberChangeError> {
        let membership = self.settled_membership().await?;
        if !self.is_member(&membership, node_id)? {
            return Err(MemberChangeError::UnknownNode { node_id });
        }
        if !membership.voters.contains(&node_id) {
            return Ok(unchanged(&membership));
        }
        self.take_vote(&membership, node_id).await?;
        Ok(MemberChangeResult { changed: true, ..unchanged(&membership) })
    }

    /// Removes `node_id` for good.
    pub(super) async fn remove_member(&self, node_id: NodeId) -> Result<MemberChangeResult, MemberChangeError> {
        let membership = self.settled_membership().await?;
        match self.is_member(&membership, node_id) {
            Ok(true) => {}
            Ok(false) => return Err(MemberChangeError::UnknownNode { node_id }),
            Err(MemberChangeError::Removed { .. }) => return Ok(unchanged(&membership)),
            Err(error) => return Err(error),
        }
        let voted = membership.voters.contains(&node_id);
        // A leader may lead without a vote for a while; it hands over even then.
        if voted || node_id == membership.me {
            self.take_vote(&membership, node_id).await?;
        }
        self.read_leases.dismiss(node_id).await;
        let removed = self.commit(ChangeMembers::RemoveNodes(BTreeSet::from([node_id]))).await;
        removed.map_err(|error| if voted { error.into_interrupted() } else { error })?;
        Ok(MemberChangeResult { changed: true, ..unchanged(&membership) })
    }

    /// Takes the vote of a voter. If that is the leader, it hands over instead, and the new leader must be asked.
    async fn take_vote(&self, membership: &MembershipView, node_id: NodeId) -> Result<(), MemberChangeError> {
        let mut next = membership.voters.clone();
        next.remove(&node_id);
        let rule = |membership: &MembershipView, asked| safety_rules::keeps_quorum(membership, &next, asked);
        let (membership, ()) = self.check_with_catch_up(monotonic() + CATCH_UP_LIMIT, rule).await?;
        if node_id == membership.me {
            return match self.transfer(None, Urgency::MustLeave).await {
                Ok(_) | Err(MemberChangeError::AnotherLeads { .. }) => Err(self.not_leader()),
                Err(error) => Err(error),
            };
        }
        let at = self.commit(ChangeMembers::RemoveVoters(BTreeSet::from([node_id]))).await?;
        if safety_rules::answers(&membership, node_id).is_ok() {
            // The node may fall silent now; then it learns of the change when it comes back, if it ever does.
            let heard = move |metrics: &RaftMetrics<TypeConfig>| {
                let matched = metrics.replication.as_ref().and_then(|all| all.get(&node_id).copied().flatten());
                matched.is_none_or(|matched| matched.index >= at)
            };
            let _ = self.raft.wait(Some(election_timeout(&self.raft))).metrics(heard, "a node to lose its vote").await;
        }
        Ok(())
    }

    /// Returns the members, if this node leads. First finishes a change that an earlier leader left half made, and
    /// waits until the removed members are known.
    pub(super) async fn settled_membership(&self) -> Result<MembershipView, MemberChangeError> {
        let membership = self.membership();
        if !membership.leads {
            return Err(self.not_leader());
        }
        if membership.joint {
            // Completes the change to the later set of voters; nodes that lose their vote remain learners.
            self.commit(ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
        }
        self.members_applied().await?;
        Ok(self.membership())
    }

    /// Waits until the membership that this leader uses is applied: until then it may not know all removed members.
    async fn members_applied(&self) -> Result<(), MemberChangeError> {
        let at = self.members_since();
        let mut applied = self.tables.applied.clone();
        let reached = applied.wait_for(|mark| mark.revision.index() >= at.map_or(0, |id| id.index));
        match tokio::time::timeout(APPLY_LIMIT, reached).await {
            Ok(Ok(_)) if self.membership().leads => Ok(()),
            Ok(_) => Err(self.not_leader()),
            Err(_) => Err(MemberChangeError::Busy),
        }
    }

    /// The log entry of the current membership, committed or not.
    fn members_since(&self) -> Option<LogId> {
        *metrics_of(&self.raft).membership_config.log_id()
    }

    /// Finishes changes that an earlier leader left half made, as soon as this node leads. Runs as long as the replica
    /// lives.
    ///
    /// Retries until it succeeds: a new leader may have no lease yet, and no later event would trigger another attempt.
    pub(crate) async fn finish_joint_changes(self: Arc<Self>) {
        let mut leader = self.leader.clone();
        let mut reported = None;
        loop {
            if !leader.leads_joint_membership() {
                reported = None;
                if !leader.changed().await {
                    return;
                }
                continue;
            }
            // Whoever holds the lock finishes the change.
            if let Ok(_turn) = self.turn.try_lock()
                && let Err(error) = self.settled_membership().await
                && reported.as_ref() != Some(&error)
            {
                log_info!(%error, "an interrupted change of the members is not finished yet");
                reported = Some(error);
            }
            if tokio::time::timeout(SETTLE_EVERY, leader.changed()).await == Ok(false) {
                return;
            }
        }
    }

    /// Waits until a member has all that was committed before this call. That is enough for a learner, however distant.
    pub(super) async fn await_log(&self, node_id: NodeId, deadline: Instant) -> Result<(), MemberChangeError> {
        let timeout = election_timeout(&self.raft);
        let committed = self.commit_index();
        let reached = move |metrics: &RaftMetrics<TypeConfig>| {
            let membership = MembershipView::new(metrics, timeout);
            !membership.leads || safety_rules::has_log(&membership, node_id, committed).is_ok()
        };
        let left = deadline.saturating_duration_since(monotonic());
        // The result is checked below, whether or not the wait succeeded.
        let _ = self.raft.wait(Some(left)).metrics(reached, "a learner to catch up").await;
        let membership = self.membership();
        if !membership.leads {
            return Err(self.not_leader());
        }
        safety_rules::has_log(&membership, node_id, committed)
    }

    /// Whether `node_id` is a member now; an error if it was removed, since its id is never used again.
    pub(super) fn is_member(&self, membership: &MembershipView, node_id: NodeId) -> Result<bool, MemberChangeError> {
        if membership.members.contains_key(&node_id) {
            return Ok(true);
        }
        if self.tables.is_retired(node_id) { Err(MemberChangeError::Removed { node_id }) } else { Ok(false) }
    }

    /// Puts the author of this task into the log, ahead of a change to the members, whose own entries have no room for one.
    /// Does not wait for a majority: the change may be what brings one back.
    async fn announce_member_change(&self) {
        if self.tables.settings().level < FeatureLevel::TRAIL || current_author().is_none() {
            return;
        }
        let body = authored(self.tables.settings().level, CommandBody::AnnounceMemberChange);
        let command = Command::new(rand::random(), self.proposer.clock().command_time(), body.into());
        // If Raft has stopped, the change itself says so.
        let _ = self.raft.client_write_ff(command, None).await;
    }

    /// Commits a change to the membership, and waits until this node knows of it. Returns the index of its last entry.
    pub(super) async fn commit(&self, change: Members) -> Result<u64, MemberChangeError> {
        // A leader may change the members only after it has committed an entry of its own term. If not, the change is refused.
        let is_established = |metrics: &RaftMetrics<TypeConfig>| {
            metrics.state != ServerState::Leader
                || metrics.cluster_committed.is_some_and(|id| id.leader_id.term == metrics.current_term)
        };
        let _ = self.raft.wait(Some(APPLY_LIMIT)).metrics(is_established, "the first entry of the term").await;
        // A change that is half made has its author already.
        if !self.membership().joint {
            self.announce_member_change().await;
        }
        let before = self.members_since();
        let committed = tokio::time::timeout(COMMIT_LIMIT, self.raft.change_membership(change, true)).await;
        let unknown = |_| MemberChangeError::Unknown(format!("no majority confirmed it within {COMMIT_LIMIT:?}"));
        match committed.map_err(unknown)?.map_err(failed) {
            Ok(last) => {
                // openraft's metrics show the membership a moment later, and the next change must be checked against
                // the new membership.
                let at = Some(last.log_id);
                let reported = move |metrics: &RaftMetrics<TypeConfig>| *metrics.membership_config.log_id() >= at;
                let _ = self
                    .raft
                    .wait(Some(election_timeout(&self.raft)))
                    .metrics(reported, "a change to the members")
                    .await;
                Ok(last.log_id.index)
            }
            // An entry is already in the log, and the next leader may have it.
            Err(error) if self.members_since() != before => Err(error.into_interrupted()),
            Err(error) => Err(error),
        }
    }
}

pub(super) fn unchanged(membership: &MembershipView) -> MemberChangeResult {
    MemberChangeResult { leader: membership.me, term: membership.term, changed: false }
}

fn failed(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MemberChangeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            MemberChangeError::NotLeader { leader: forward.leader_id.zip(forward.leader_node) }
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => MemberChangeError::Busy,
        other => MemberChangeError::Unknown(other.to_string()),
    }
}
