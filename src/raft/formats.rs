//! Defines the encoding of votes, of snapshots' metadata, and of Raft's requests and responses, on disk and between
//! nodes.
//!
//! openraft changes its types between releases, so none of them is encoded: it is built without serde. Each has a type here,
//! or in `entry` of the state machine, whose bytes `golden.txt` pins.

use std::borrow::Cow;
use std::fmt;

use openraft::raft::{
    self, AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
};
use openraft::vote::RaftVote;
use quorate_core::model::NodeId;
use quorate_state_machine::codec::{self, CodecError};
use quorate_state_machine::entry::{Entry, LogPosition, Members};
use serde::{Deserialize, Serialize};

use crate::openraft_types::{
    LeaderId, SnapshotMeta, StoredMembership, TypeConfig, log_id_at, members_of, membership_of, position_of,
    to_replicate,
};

/// A term, and the node that was voted for in it. openraft uses this type itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "VoteRecord", try_from = "VoteRecord")]
pub struct Vote {
    pub(crate) leader_id: LeaderId,
    /// Whether the node is known to have won the election.
    pub(crate) committed: bool,
}

impl Vote {
    pub(crate) fn new(term: u64, voted_for: NodeId) -> Self {
        Self { leader_id: LeaderId { term, voted_for }, committed: false }
    }

    pub(crate) fn new_committed(term: u64, leader: NodeId) -> Self {
        Self { committed: true, ..Self::new(term, leader) }
    }
}

impl RaftVote for Vote {
    type LeaderId = LeaderId;

    fn from_leader_id(leader_id: LeaderId, committed: bool) -> Self {
        Self { leader_id, committed }
    }

    fn leader_id(&self) -> &LeaderId {
        &self.leader_id
    }

    fn is_committed(&self) -> bool {
        self.committed
    }
}

impl fmt::Display for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.leader_id, if self.committed { " (elected)" } else { "" })
    }
}

/// The term, the node (never `None`), and whether it has won.
type VoteRecord = (u64, Option<NodeId>, bool);

impl From<Vote> for VoteRecord {
    fn from(Vote { leader_id, committed }: Vote) -> Self {
        (leader_id.term, Some(leader_id.voted_for), committed)
    }
}

impl TryFrom<VoteRecord> for Vote {
    type Error = &'static str;

    fn try_from((term, voted_for, committed): VoteRecord) -> Result<Self, Self::Error> {
        Ok(Self { committed, ..Self::new(term, voted_for.ok_or("a vote names no node")?) })
    }
}

/// Encodes `request` with the entries that have these `records`, as they are in the log.
pub(crate) fn encode_append(request: &AppendEntriesRequest<TypeConfig>, records: &[Cow<'_, [u8]>]) -> Vec<u8> {
    let (previous, commit) = (request.prev_log_id.map(position_of), request.leader_commit.map(position_of));
    codec::encode_around(&(request.vote, previous), records, &commit)
}

pub(crate) fn decode_append(bytes: &[u8]) -> Result<AppendEntriesRequest<TypeConfig>, CodecError> {
    let (vote, previous, entries, commit): (Vote, Option<LogPosition>, Vec<Entry>, Option<LogPosition>) =
        codec::decode(bytes)?;
    Ok(AppendEntriesRequest {
        vote,
        prev_log_id: previous.map(log_id_at),
        entries: entries.into_iter().map(to_replicate).collect::<Result<_, _>>()?,
        leader_commit: commit.map(log_id_at),
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// No version sends this; it keeps the numbers of the variants after it.
    PartialSuccess(Option<LogPosition>),
    /// The node lacks the entry before those of the append.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    pub(crate) vote: Vote,
    /// The end of the candidate's log.
    pub(crate) last: Option<LogPosition>,
    /// Whether the leader of the previous term has handed over to the candidate.
    pub(crate) is_transfer: bool,
}

impl From<raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: raft::VoteRequest<TypeConfig>) -> Self {
        let is_transfer = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last: request.last_log_id.map(position_of), is_transfer }
    }
}

impl VoteRequest {
    /// The request as a voter takes it that holds the vote `held`.
    ///
    /// A transfer ends only the lease of the leader that handed over, which led the term before the candidate's. A voter that
    /// holds a vote of another term treats the request as an ordinary one.
    pub(crate) fn for_voter(self, held: Option<Vote>) -> raft::VoteRequest<TypeConfig> {
        let precedes = |held: &Vote| held.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let leadership_transfer_from = held.filter(|held| self.is_transfer && precedes(held));
        raft::VoteRequest { vote: self.vote, last_log_id: self.last.map(log_id_at), leadership_transfer_from }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteResponse {
    /// The vote that the voter holds after the request.
    pub(crate) vote: Vote,
    is_granted: bool,
    /// The end of the voter's log.
    last: Option<LogPosition>,
}

impl From<raft::VoteResponse<TypeConfig>> for VoteResponse {
    fn from(response: raft::VoteResponse<TypeConfig>) -> Self {
        Self { vote: response.vote, is_granted: response.vote_granted, last: response.last_log_id.map(position_of) }
    }
}

impl From<VoteResponse> for raft::VoteResponse<TypeConfig> {
    fn from(VoteResponse { vote, is_granted, last }: VoteResponse) -> Self {
        Self { vote, vote_granted: is_granted, last_log_id: last.map(log_id_at) }
    }
}

/// A leader's notice to all voters that it hands over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    leader: Vote,
    to: NodeId,
    /// The end of the leader's log, which the next leader must have on disk.
    last: Option<LogPosition>,
}

impl From<TransferLeaderRequest<TypeConfig>> for TransferRequest {
    fn from(request: TransferLeaderRequest<TypeConfig>) -> Self {
        let last = request.last_log_id().copied().map(position_of);
        Self { leader: *request.from_leader(), to: *request.to_node_id(), last }
    }
}

impl From<TransferRequest> for TransferLeaderRequest<TypeConfig> {
    fn from(TransferRequest { leader, to, last }: TransferRequest) -> Self {
        Self::new(leader, to, last.map(log_id_at))
    }
}

/// Why the chosen node does not stand for election. The response to a [`TransferRequest`] is `Result<(), TransferRefusal>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TransferRefusal {
    VoteChanged { expected: Vote, actual: Vote },
    LogNotSynced { expected: Option<LogPosition>, actual: Option<LogPosition> },
}

impl From<TransferLeaderError<TypeConfig>> for TransferRefusal {
    fn from(error: TransferLeaderError<TypeConfig>) -> Self {
        match error {
            TransferLeaderError::VoteChanged { expected, actual } => Self::VoteChanged { expected, actual },
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                Self::LogNotSynced { expected: expected.map(position_of), actual: actual.map(position_of) }
            }
        }
    }
}

impl From<TransferRefusal> for TransferLeaderError<TypeConfig> {
    fn from(refusal: TransferRefusal) -> Self {
        match refusal {
            TransferRefusal::VoteChanged { expected, actual } => Self::VoteChanged { expected, actual },
            TransferRefusal::LogNotSynced { expected, actual } => {
                Self::LogNotFlushed { expected: expected.map(log_id_at), actual: actual.map(log_id_at) }
            }
        }
    }
}

/// What a snapshot covers. It precedes the list of the snapshot's files. The response to a snapshot is the receiver's [`Vote`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotRecord {
    last: Option<LogPosition>,
    members_since: Option<LogPosition>,
    members: Members,
    /// Always empty.
    id: String,
}

impl From<&SnapshotMeta> for SnapshotRecord {
    fn from(meta: &SnapshotMeta) -> Self {
        Self {
            last: meta.last_log_id.map(position_of),
            members_since: meta.last_membership.log_id().map(position_of),
            members: members_of(meta.last_membership.membership()),
            id: String::new(),
        }
    }
}

impl SnapshotRecord {
    pub(crate) fn into_meta(self) -> Result<SnapshotMeta, CodecError> {
        let last_membership = StoredMembership::new(self.members_since.map(log_id_at), membership_of(self.members)?);
        Ok(SnapshotMeta { last_log_id: self.last.map(log_id_at), last_membership })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_state_machine::entry::Payload;

    use super::*;

    #[test]
    fn a_transfer_ends_only_the_lease_of_the_leader_that_handed_over() {
        let request = VoteRequest { vote: Vote::new(4, NodeId(2)), last: None, is_transfer: true };
        let leader_of = |term| Some(Vote::new_committed(term, NodeId(1)));
        assert_eq!(request.for_voter(leader_of(3)).leadership_transfer_from, leader_of(3));
        for held in [leader_of(2), leader_of(4), leader_of(u64::MAX), None] {
            assert_eq!(request.for_voter(held).leadership_transfer_from, None, "{held:?}");
        }
        let ordinary = VoteRequest { is_transfer: false, ..request };
        assert_eq!(ordinary.for_voter(leader_of(3)).leadership_transfer_from, None);
    }

    #[test]
    fn a_vote_for_no_node_and_a_voter_without_an_address_are_damage() {
        let record: VoteRecord = (3, None, false);
        assert!(matches!(codec::decode::<Vote>(&codec::encode(&record)), Err(CodecError::Damaged(_))));
        let members = Members { voters: vec![BTreeSet::from([NodeId(1)])], ..Members::default() };
        let entry = Entry { position: LogPosition { term: 1, index: 0 }, payload: Payload::Members(members) };
        let append = (Vote::new_committed(1, NodeId(1)), None::<LogPosition>, vec![entry], None::<LogPosition>);
        assert!(matches!(decode_append(&codec::encode(&append)), Err(CodecError::Damaged(_))));
    }
}
