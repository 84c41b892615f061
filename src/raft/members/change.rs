//! The request, result and error types for changes to a cluster's membership or leader. They are sent between nodes, so
//! new enum variants go at the end.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::model::{Effect, Error, ErrorCode, NodeId};
use quorate_state_machine::{FeatureLevel, NodeAddress, SupportedLevels};
use serde::{Deserialize, Serialize};

/// A change to the members, or of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Make another voter the leader: the given one, or the one with the most of the log.
    TransferLeader { to: Option<NodeId> },
    /// Give a learner a vote, once it has caught up.
    Promote { node_id: NodeId },
    /// Make a voter a learner that keeps all its data.
    Demote { node_id: NodeId },
    /// Remove a member. Its id is never used again.
    Remove { node_id: NodeId },
    /// Raise the feature level, for good.
    RaiseLevel { to: FeatureLevel },
}

/// The requested state is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChangeResult {
    pub leader: NodeId,
    pub term: u64,
    /// Whether anything had to be changed for it.
    pub changed: bool,
}

/// Why a change was not made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MemberChangeError {
    /// The node that received the request does not lead; it did nothing.
    #[error("nothing was changed: no leader could be reached in time; is a majority of the voters up?")]
    NotLeader {
        /// The leader, as far as it is known.
        leader: Option<(NodeId, NodeAddress)>,
    },
    #[error("nothing was changed: another change to the members is under way; wait until it is done")]
    Busy,
    #[error(
        "nothing was changed: node {node_id} is not a member of this cluster; `quorate cluster status` lists the members"
    )]
    UnknownNode { node_id: NodeId },
    /// A learner cannot lead.
    #[error("nothing was changed: node {node_id} is a learner, but only a voter can lead; promote it first")]
    NotVoter { node_id: NodeId },
    #[error(
        "nothing was changed: the leader is the only voter, so no other node can lead; join or promote another one \
         first"
    )]
    NoOtherVoter,
    /// The node has not answered the leader lately.
    #[error(
        "nothing was changed: node {node_id} does not answer the leader; start it, or repair the network, and try again"
    )]
    NotAnswering { node_id: NodeId },
    /// The node has not caught up.
    #[error(
        "nothing was changed: node {node_id} is {entries} log entries behind; wait until `quorate cluster status` shows that \
         it has caught up, and try again"
    )]
    Behind {
        node_id: NodeId,
        /// The number of entries that it lacks.
        entries: u64,
    },
    /// The pending writes did not finish, so the leader stayed the leader.
    #[error("nothing was changed: open writes did not finish within {waited:?}; is a majority of the voters up?")]
    NotDrained { waited: Duration },
    /// Leadership moved to another node than the requested one.
    #[error("node {leader} leads now, not the requested node {node_id}; repeat the request if that matters")]
    AnotherLeads { node_id: NodeId, leader: NodeId },
    /// The change would leave voters without a majority that answers, and nothing could be committed any more.
    #[error(
        "nothing was changed: of the voters {voters:?} only {answering:?} answer, which is no majority; start the others, or \
         remove those that are gone, and try again"
    )]
    QuorumAtRisk {
        /// The voters before the change, or after it.
        voters: BTreeSet<NodeId>,
        answering: BTreeSet<NodeId>,
    },
    /// A cluster needs at least one voter.
    #[error("nothing was changed: it is the only voter; join or promote another node first")]
    LastVoter,
    #[error(
        "nothing was changed: node {node_id} was removed, and ids are never used again; move its data directory away, and \
         join it as a new node with an empty one"
    )]
    Removed { node_id: NodeId },
    /// The leader lost leadership half way; the next leader continues on request.
    #[error("the change has begun but is not finished; repeat the request")]
    Interrupted,
    /// The change was begun, and it is not known whether it took effect.
    #[error(
        "the outcome of the change is unknown ({0}); see `quorate cluster status`, and repeat the request, which is safe"
    )]
    Unknown(String),
    /// A member, or a joining node, runs a binary that does not support the level.
    #[error(
        "nothing was changed: node {node_id} runs a version that supports feature levels {supported}, but not {level}; \
         start another version on it"
    )]
    LevelUnsupported {
        node_id: NodeId,
        supported: SupportedLevels,
        /// The level that it must support.
        level: FeatureLevel,
    },
    /// The cluster is above the requested level.
    #[error("nothing was changed: the cluster is at feature level {level}, which cannot be lowered")]
    LevelPassed { level: FeatureLevel },
    /// A member reports an address at which it does not answer.
    #[error(
        "nothing was changed: node {node_id} reports a new address, but does not answer there ({why}); see \
         `peer.advertise`"
    )]
    NotThere { node_id: NodeId, why: String },
    /// The leader runs a version that does not know this change. Reported by the node that asked the leader.
    #[error(
        "nothing was changed: the leader, node {leader}, runs a version that does not support this change; upgrade it, \
         and repeat the request"
    )]
    LeaderTooOld { leader: NodeId },
    /// The node cannot stay the leader: the other voters are too far away from it, or it has a damaged file.
    #[error("nothing was changed: node {node_id} reports that it could not lead: {why}")]
    CannotLead {
        node_id: NodeId,
        /// The reason that it reports.
        why: String,
    },
    /// A member reports a new address, but another process of it answers at the old one.
    #[error("nothing was changed: node {node_id} still answers at {address}, so the node at the new address is a copy")]
    OriginalAnswers { node_id: NodeId, address: String },
    /// A voter reports a new address, but its original may run behind a partition, with a majority.
    #[error(
        "nothing was changed: node {node_id} is silent at {address}, and so are most voters, so the node at the new address \
         may be a copy; its status says what to do"
    )]
    MoveUnconfirmed { node_id: NodeId, address: String },
    /// With this voter, no majority would have room on its disks.
    #[error(
        "nothing was changed: node {node_id} stays a learner, because its disk is nearly full, and with its vote the cluster would \
         refuse all grants; make room on that disk, and try again"
    )]
    BelowReserve { node_id: NodeId },
}

impl MemberChangeError {
    /// Whether the same change should soon be requested again. If the change was `begun`, that includes the case that
    /// another change is under way: the next leader may be busy finishing the change that was begun.
    pub(super) fn is_retryable(&self, begun: bool) -> bool {
        match self {
            Self::NotLeader { .. } | Self::Interrupted => true,
            Self::Busy => begun,
            Self::UnknownNode { .. }
            | Self::NotVoter { .. }
            | Self::NoOtherVoter
            | Self::NotAnswering { .. }
            | Self::Behind { .. }
            | Self::NotDrained { .. }
            | Self::AnotherLeads { .. }
            | Self::QuorumAtRisk { .. }
            | Self::LastVoter
            | Self::Removed { .. }
            | Self::LevelUnsupported { .. }
            | Self::LevelPassed { .. }
            | Self::NotThere { .. }
            | Self::OriginalAnswers { .. }
            | Self::MoveUnconfirmed { .. }
            | Self::LeaderTooOld { .. }
            | Self::CannotLead { .. }
            | Self::BelowReserve { .. }
            | Self::Unknown(_) => false,
        }
    }

    /// Rewords the error for a change that was begun before, so that it does not claim that nothing was changed.
    pub(super) fn into_interrupted(self) -> Self {
        match self {
            Self::NotLeader { .. }
            | Self::Busy
            | Self::UnknownNode { .. }
            | Self::NotVoter { .. }
            | Self::NoOtherVoter
            | Self::NotAnswering { .. }
            | Self::Behind { .. }
            | Self::NotDrained { .. }
            | Self::QuorumAtRisk { .. }
            | Self::LastVoter
            | Self::Removed { .. }
            | Self::LevelUnsupported { .. }
            | Self::LevelPassed { .. }
            | Self::NotThere { .. }
            | Self::OriginalAnswers { .. }
            | Self::MoveUnconfirmed { .. }
            | Self::LeaderTooOld { .. }
            | Self::CannotLead { .. }
            | Self::BelowReserve { .. }
            | Self::Interrupted => Self::Interrupted,
            known @ (Self::AnotherLeads { .. } | Self::Unknown(_)) => known,
        }
    }
}

impl From<MemberChangeError> for Error {
    fn from(error: MemberChangeError) -> Self {
        let code = match &error {
            MemberChangeError::NotLeader { .. } | MemberChangeError::NotDrained { .. } => ErrorCode::Unavailable,
            MemberChangeError::Busy => ErrorCode::MembersBusy,
            MemberChangeError::UnknownNode { .. } => ErrorCode::UnknownNode,
            MemberChangeError::NotVoter { .. }
            | MemberChangeError::NoOtherVoter
            | MemberChangeError::Removed { .. }
            | MemberChangeError::LevelUnsupported { .. }
            | MemberChangeError::LevelPassed { .. }
            | MemberChangeError::OriginalAnswers { .. }
            | MemberChangeError::MoveUnconfirmed { .. }
            | MemberChangeError::LeaderTooOld { .. }
            | MemberChangeError::BelowReserve { .. }
            | MemberChangeError::CannotLead { .. } => ErrorCode::WrongState,
            MemberChangeError::QuorumAtRisk { .. } | MemberChangeError::LastVoter => ErrorCode::QuorumAtRisk,
            MemberChangeError::NotAnswering { .. }
            | MemberChangeError::Behind { .. }
            | MemberChangeError::NotThere { .. } => ErrorCode::NodeBehind,
            MemberChangeError::AnotherLeads { .. } => ErrorCode::AnotherLeads,
            MemberChangeError::Interrupted | MemberChangeError::Unknown(_) => ErrorCode::OutcomeUnknown,
        };
        let public = Self::new(code, error.to_string());
        match code {
            ErrorCode::AnotherLeads | ErrorCode::OutcomeUnknown => public,
            _ => public.with_effect(Effect::None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_begun_member_change_is_retried_and_never_reported_as_unchanged() {
        let node_id = NodeId(2);
        let voters = BTreeSet::from([1, 2].map(NodeId));
        let unknown = MemberChangeError::Unknown("no answer".into());
        let supported = SupportedLevels::UNANNOUNCED;
        let level = FeatureLevel::LOCALITIES;
        // An error, whether the change is asked for again: at first, and once it was begun.
        let cases = [
            (MemberChangeError::NotLeader { leader: None }, true, true),
            (MemberChangeError::Interrupted, true, true),
            (MemberChangeError::Busy, false, true),
            (MemberChangeError::UnknownNode { node_id }, false, false),
            (MemberChangeError::NotVoter { node_id }, false, false),
            (MemberChangeError::NoOtherVoter, false, false),
            (MemberChangeError::NotAnswering { node_id }, false, false),
            (MemberChangeError::Behind { node_id, entries: 7 }, false, false),
            (MemberChangeError::NotDrained { waited: Duration::ZERO }, false, false),
            (MemberChangeError::AnotherLeads { node_id, leader: NodeId(3) }, false, false),
            (MemberChangeError::QuorumAtRisk { answering: voters.clone(), voters }, false, false),
            (MemberChangeError::LastVoter, false, false),
            (MemberChangeError::Removed { node_id }, false, false),
            (MemberChangeError::LevelUnsupported { node_id, supported, level }, false, false),
            (MemberChangeError::LevelPassed { level }, false, false),
            (MemberChangeError::NotThere { node_id, why: "nobody".into() }, false, false),
            (MemberChangeError::LeaderTooOld { leader: NodeId(3) }, false, false),
            (MemberChangeError::CannotLead { node_id, why: "too far".into() }, false, false),
            (MemberChangeError::BelowReserve { node_id }, false, false),
            (unknown, false, false),
        ];
        for (error, at_first, after_beginning) in cases {
            assert_eq!((error.is_retryable(false), error.is_retryable(true)), (at_first, after_beginning), "{error}");
            let unchanged = error.to_string().starts_with("nothing was changed");
            assert_eq!(Error::from(error.clone()).effect() == Some(Effect::None), unchanged, "{error}");
            let expected = if unchanged { MemberChangeError::Interrupted } else { error.clone() };
            assert_eq!(error.into_interrupted(), expected);
        }
    }
}
