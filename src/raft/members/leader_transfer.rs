//! Transfers Raft leadership to another voter, without failing a write.
//!
//! openraft's own transfer stops taking proposals until the next election, and an entry that the next leader
//! lacks is lost to its client: its outcome is unknown. So writes are first held back, the pending ones finish, and the
//! next leader receives the whole log, before openraft's transfer starts. The held writes are then proposed to the new
//! leader. If the chosen node fails at that moment, the old leader is already silent and the others elect one: nothing
//! has to be undone.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::metrics::RaftMetrics;
use quorate_core::model::{NodeId, Revision};
use quorate_runtime::clock::monotonic;

use super::MemberChanges;
use super::change::{MemberChangeError, MemberChangeResult};
use super::safety_rules;
use super::safety_rules::MembershipView;
use crate::enforcement::ask_if_applied;
use crate::openraft_types::TypeConfig;
use crate::state_machine::{election_timeout, metrics_of};

/// Interval of the checks of who answers.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The number of consecutive elections that may fail before the outcome is called unknown.
const ELECTIONS: u32 = 4;
/// How often the next leader is asked whether it has applied its log. Each query waits for half a second.
const APPLY_QUERIES: usize = 4;

/// Whether a leader may keep leading if no other voter has applied its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    MayStay,
    /// The leader is about to stop or to lose its vote, or is damaged: a slow successor is better than none.
    MustLeave,
}

impl MemberChanges {
    /// For a node that is about to stop: if it leads, makes another voter the leader and returns its id. `None` if it
    /// does not lead, or is the only voter: then nobody waits for it.
    pub async fn hand_over(self: &Arc<Self>) -> Result<Option<NodeId>, MemberChangeError> {
        loop {
            let membership = self.membership();
            if !membership.leads || membership.voters.iter().all(|id| *id == membership.me) {
                return Ok(None);
            }
            let members = Arc::clone(self);
            match self.run_in_turn(Box::pin(async move { members.transfer(None, Urgency::MustLeave).await })).await {
                Ok(done) => return Ok(Some(done.leader)),
                Err(MemberChangeError::Busy) => tokio::time::sleep(CHECK_INTERVAL).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// On the leader: makes `to` the leader, or by default a voter of the home region, or the voter with the most of
    /// the log. The next leader must have applied its log.
    pub(super) async fn transfer_here(&self, to: Option<NodeId>) -> Result<MemberChangeResult, MemberChangeError> {
        self.transfer(to, Urgency::MayStay).await
    }

    pub(super) async fn transfer(
        &self,
        to: Option<NodeId>,
        urgency: Urgency,
    ) -> Result<MemberChangeResult, MemberChangeError> {
        let settings = self.tables.settings();
        let at_home = |id| settings.is_home(id);
        let (mut membership, node_id) =
            self.check_members(|membership, _| safety_rules::successor(membership, to, at_home)).await?;
        let Some(mut node_id) = node_id else {
            return Ok(MemberChangeResult { leader: membership.me, term: membership.term, changed: false });
        };
        // Each round rules out one voter.
        while self.is_still_applying(&membership, node_id).await {
            let why = "it is still applying the log; try again when it has caught up".to_owned();
            membership.cannot_lead.insert(node_id, why.clone());
            let next = safety_rules::successor(&membership, to, at_home).ok().flatten();
            if urgency == Urgency::MustLeave {
                // There is no time to ask a second voter.
                node_id = next.unwrap_or(node_id);
                break;
            }
            node_id = next.ok_or(MemberChangeError::CannotLead { node_id, why })?;
        }
        let timeout = election_timeout(&self.raft);
        let pause = self.proposer.pause(monotonic() + timeout).await;
        let _pause = pause.ok_or(MemberChangeError::NotDrained { waited: timeout })?;
        self.has_all(node_id, membership.term, timeout).await?;
        self.raft.trigger().transfer_leader(node_id).await.map_err(|e| MemberChangeError::Unknown(e.to_string()))?;
        match self.await_new_leader(node_id, membership.term, timeout * ELECTIONS).await? {
            // If no particular node was requested, any other one will do.
            done if done.leader == node_id || (to.is_none() && done.leader != membership.me) => Ok(done),
            MemberChangeResult { leader, .. } => Err(MemberChangeError::AnotherLeads { node_id, leader }),
        }
    }

    /// Whether a member reports that its state stays behind this leader's present one. As the leader, that member would
    /// answer no write until it has applied its log.
    async fn is_still_applying(&self, membership: &MembershipView, node_id: NodeId) -> bool {
        let at = self.tables.applied.borrow().revision.min(Revision::new(membership.matched(node_id)));
        for _ in 0..APPLY_QUERIES {
            if ask_if_applied(&self.peers, &self.leader, node_id, at).await != Some(false) {
                return false;
            }
        }
        true
    }

    /// Runs `rule` on the members, on the leader. A new leader has not heard from any member yet, so silence and lag
    /// count only if they last. `rule` gets the time at which the query was asked.
    pub(super) async fn check_members<T>(
        &self,
        rule: impl Fn(&MembershipView, Instant) -> Result<T, MemberChangeError>,
    ) -> Result<(MembershipView, T), MemberChangeError> {
        let asked = monotonic();
        let deadline = asked + election_timeout(&self.raft);
        loop {
            let membership = self.membership();
            if !membership.leads {
                return Err(self.not_leader());
            }
            match rule(&membership, asked) {
                Ok(verdict) => return Ok((membership, verdict)),
                Err(
                    MemberChangeError::NotAnswering { .. }
                    | MemberChangeError::QuorumAtRisk { .. }
                    | MemberChangeError::Behind { .. },
                ) if monotonic() < deadline => {
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// This node's current view of the members.
    pub(super) fn membership(&self) -> MembershipView {
        let timeout = election_timeout(&self.raft);
        let mut membership = MembershipView::new(&metrics_of(&self.raft), timeout);
        if membership.leads {
            membership.recent_commit = self.recent_commits.observe(monotonic(), membership.recent_commit, timeout);
        }
        let below_reserve = self.peers.disks().below_reserve(membership.me);
        MembershipView { cannot_lead: self.peers.cannot_lead(), below_reserve, ..membership }
    }

    pub(super) fn not_leader(&self) -> MemberChangeError {
        MemberChangeError::NotLeader { leader: self.leader.current() }
    }

    /// Waits until `node_id` has the whole log of this leader.
    async fn has_all(&self, node_id: NodeId, term: u64, timeout: Duration) -> Result<(), MemberChangeError> {
        let settled = move |metrics: &RaftMetrics<TypeConfig>| {
            let membership = MembershipView::new(metrics, timeout);
            !membership.leads || membership.term != term || membership.behind(node_id) == 0
        };
        // The result is checked below, whether or not the wait succeeded.
        let _ = self.raft.wait(Some(timeout)).metrics(settled, "the next leader to have the whole log").await;
        let membership = self.membership();
        if !membership.leads || membership.term != term {
            return Err(self.not_leader());
        }
        match membership.behind(node_id) {
            0 => Ok(()),
            entries => Err(MemberChangeError::Behind { node_id, entries }),
        }
    }

    /// Waits until a new leader is known, and returns it.
    async fn await_new_leader(
        &self,
        node_id: NodeId,
        term: u64,
        timeout: Duration,
    ) -> Result<MemberChangeResult, MemberChangeError> {
        let led =
            move |metrics: &RaftMetrics<TypeConfig>| metrics.current_term > term && metrics.current_leader.is_some();
        match self.raft.wait(Some(timeout)).metrics(led, "another leader").await {
            Ok(RaftMetrics { current_leader: Some(leader), current_term: term, .. }) => {
                Ok(MemberChangeResult { leader, term, changed: true })
            }
            Ok(_) | Err(_) => Err(MemberChangeError::Unknown(format!(
                "no leader is known {timeout:?} after node {node_id} was chosen"
            ))),
        }
    }
}
