//! On the leader: raises the cluster's feature level (the set of features that all members support, and that may be
//! used).
//!
//! The level is raised only if every member, including learners, has reported since the request that its binary
//! supports the new level: a member that is down may come back with another binary. The command names those members,
//! and the state machine refuses the command if another node is a member by then. A joining node is checked by a leader
//! that has applied its whole log, under the same lock.
//!
//! A level below [`FeatureLevel::OLDEST_SERVED`] is raised by the leader itself, and a quorum is enough: peers that do not
//! support that level are refused, so they count in no quorum, and every release stops at a raise that it does not
//! support. To wait for all members would turn one dead member into an outage.

use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::clock::monotonic;
use quorate_runtime::log_info;
use quorate_state_machine::{CommandBody, FeatureLevel, RaiseLevel, RaiseRefusal};

use super::MemberChanges;
use super::change::{MemberChangeError, MemberChangeResult};
use super::reconfiguration::{APPLY_LIMIT, COMMIT_LIMIT, unchanged};
use super::safety_rules::{self, MembershipView};
use crate::ProposeError;
use crate::attempt::Attempt;
use crate::authors::authored;
use crate::network::Rejection;

/// Interval of a node's attempts to raise a level at which no data is served.
const RAISE_INTERVAL: Duration = Duration::from_millis(100);

impl MemberChanges {
    /// Tries to raise the cluster to [`FeatureLevel::OLDEST_SERVED`] whenever this node leads. Ends at that level.
    pub(crate) async fn raise_old_level(self: Arc<Self>) {
        let mut reported = None;
        while self.tables.settings().level < FeatureLevel::OLDEST_SERVED {
            tokio::time::sleep(RAISE_INTERVAL).await;
            if self.leader.leads()
                && self.tables.settings().level < FeatureLevel::OLDEST_SERVED
                && let Err(error) = self.raise_with_quorum().await
                && reported.as_ref() != Some(&error)
            {
                log_info!(%error, "the feature level is not raised yet");
                reported = Some(error);
            }
        }
    }

    async fn raise_with_quorum(&self) -> Result<(), MemberChangeError> {
        // Another change of the members is under way, and the next attempt follows it.
        let Ok(_turn) = self.turn.try_lock() else { return Ok(()) };
        let membership = self.settled_membership().await?;
        self.log_applied().await?;
        if self.tables.settings().level < FeatureLevel::OLDEST_SERVED {
            self.propose_raise(&membership, FeatureLevel::OLDEST_SERVED).await?;
        }
        Ok(())
    }

    /// Raises the cluster to `to`.
    pub(super) async fn raise_level(&self, to: FeatureLevel) -> Result<MemberChangeResult, MemberChangeError> {
        let membership = self.settled_membership().await?;
        self.log_applied().await?;
        let level = self.tables.settings().level;
        if to == level {
            return Ok(unchanged(&membership));
        }
        if to < level {
            return Err(MemberChangeError::LevelPassed { level });
        }
        let own = self.peers.announcement().levels;
        let (membership, ()) = self
            .check_members(|membership, asked| safety_rules::supports(membership, own, &self.peers.heard(), to, asked))
            .await?;
        self.propose_raise(&membership, to).await
    }

    async fn propose_raise(
        &self,
        membership: &MembershipView,
        to: FeatureLevel,
    ) -> Result<MemberChangeResult, MemberChangeError> {
        let members = membership.members.keys().copied().collect();
        let raise = authored(self.tables.settings().level, CommandBody::from(RaiseLevel { to, members }));
        // Proposed only here, since another leader might just be admitting a member that does not support it.
        let proposed = tokio::time::timeout(COMMIT_LIMIT, self.proposer.propose_here(rand::random(), raise)).await;
        let unknown = |_| MemberChangeError::Unknown(format!("no majority confirmed it within {COMMIT_LIMIT:?}"));
        match proposed.map_err(unknown)? {
            Attempt::Applied(applied) | Attempt::Unstable(applied) => {
                let settled = applied.settle::<RaiseLevel>();
                match settled.map_err(|unsettled| MemberChangeError::Unknown(unsettled.to_string()))?.outcome {
                    Ok(()) => {
                        log_info!(level = %to, "the feature level was raised");
                        Ok(MemberChangeResult { changed: true, ..unchanged(membership) })
                    }
                    Err(RaiseRefusal::Passed { current }) => Err(MemberChangeError::LevelPassed { level: current }),
                    Err(RaiseRefusal::MembersChanged) => Err(MemberChangeError::Busy),
                }
            }
            Attempt::Abandoned(ProposeError::Unknown(why)) => Err(MemberChangeError::Unknown(why)),
            Attempt::Abandoned(
                ProposeError::NotProposed(_)
                | ProposeError::Overloaded
                | ProposeError::TooLarge { .. }
                | ProposeError::Expired,
            ) => Err(MemberChangeError::Busy),
            Attempt::Rejected(Rejection::NotLeader { leader }) => Err(MemberChangeError::NotLeader { leader }),
            Attempt::Rejected(Rejection::NotConfirmed(_)) => Err(self.not_leader()),
        }
    }

    /// Waits until this leader has applied its whole log: until then it may not know entries from before its term.
    pub(super) async fn log_applied(&self) -> Result<(), MemberChangeError> {
        let end = self.membership().last_log;
        let mut applied = self.tables.applied.clone();
        let reached = applied.wait_for(|mark| mark.revision.index() >= end);
        let waited =
            tokio::time::timeout_at((monotonic() + APPLY_LIMIT).into(), reached).await.is_ok_and(|r| r.is_ok());
        match waited {
            _ if !self.membership().leads => Err(self.not_leader()),
            true => Ok(()),
            false => Err(MemberChangeError::Busy),
        }
    }
}
