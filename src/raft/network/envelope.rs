//! The envelope around every message between nodes, and the payloads that are not Raft's own (`formats`).
//!
//! An envelope for another cluster or another node is refused before its payload is read: a node whose disk was wiped,
//! or that has the address of another, can neither vote nor acknowledge in another node's name.

use std::collections::HashMap;

use quorate_core::model::{Lineage, NodeId, NodeIdentity};
use quorate_state_machine::NodeAddress;
use quorate_wire::quorate::peer::Envelope;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

/// Which message a payload holds. Numbers are append-only, and 5 is retired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessageKind {
    Append = 1,
    Vote = 2,
    PreVote = 3,
    TransferLeader = 4,
    Propose = 6,
    ReadIndex = 7,
    Admit = 8,
    Promote = 9,
    ChangeMembers = 10,
    Status = 11,
    ProposeMany = 12,
    SnapshotHave = 13,
    SnapshotRest = 14,
    DelegateSnapshot = 15,
    Points = 16,
    ReportVote = 17,
    Compare = 18,
    CopyNotice = 19,
    CompareClock = 20,
    Discover = 21,
    ReadLeases = 22,
    Introduce = 23,
    Vacate = 24,
}

impl MessageKind {
    /// Whether the message is sent on behalf of a client's request, and belongs to the trace of that request.
    pub(super) fn is_for_a_request(self) -> bool {
        matches!(self, Self::Propose | Self::ReadIndex | Self::ChangeMembers)
    }

    /// Whether the message asks for a change to the members, and names its author. A proposal has the author in its command.
    pub(super) fn changes_members(self) -> bool {
        matches!(self, Self::Admit | Self::Promote | Self::ChangeMembers)
    }

    pub(crate) fn of(envelope: &Envelope) -> Result<Self, Status> {
        const ALL: [MessageKind; 23] = [
            MessageKind::Append,
            MessageKind::Vote,
            MessageKind::PreVote,
            MessageKind::TransferLeader,
            MessageKind::Propose,
            MessageKind::ReadIndex,
            MessageKind::Admit,
            MessageKind::Promote,
            MessageKind::ChangeMembers,
            MessageKind::Status,
            MessageKind::ProposeMany,
            MessageKind::SnapshotHave,
            MessageKind::SnapshotRest,
            MessageKind::DelegateSnapshot,
            MessageKind::Points,
            MessageKind::ReportVote,
            MessageKind::Compare,
            MessageKind::CopyNotice,
            MessageKind::CompareClock,
            MessageKind::Discover,
            MessageKind::ReadLeases,
            MessageKind::Introduce,
            MessageKind::Vacate,
        ];
        let known = ALL.into_iter().find(|kind| *kind as u32 == envelope.kind);
        known.ok_or_else(|| {
            Status::unimplemented(format!(
                "this version does not know message kind {}: upgrade this node",
                envelope.kind
            ))
        })
    }
}

/// Refuses an envelope that is not for the node `me`.
pub(super) fn check_receiver(me: NodeIdentity, envelope: &Envelope, kind: MessageKind) -> Result<(), Status> {
    let (lineage, to) = (Lineage(envelope.lineage), NodeId(envelope.to));
    // A joining node belongs to no cluster yet, and knows members only by their addresses.
    let stranger = kind == MessageKind::Admit && lineage == Lineage::NONE;
    let anyone =
        matches!(kind, MessageKind::Admit | MessageKind::Vacate | MessageKind::Promote | MessageKind::Discover)
            && to == NodeId::NONE;
    if lineage != me.lineage && !stranger {
        return Err(Status::failed_precondition(format!(
            "this node belongs to cluster {:016x}, but the message is from another cluster, {lineage:016x}: check the peer \
             addresses",
            me.lineage
        )));
    }
    if to != me.node_id && !anyone {
        return Err(Status::failed_precondition(format!(
            "this node has id {}, but the message is for node {to}: its address now belongs to another node",
            me.node_id
        )));
    }
    Ok(())
}

/// The error details in [`NodeRemoval::to_status`], which only a node writes.
pub(crate) const ERROR_DOMAIN: &str = "quorate.peer";
const REMOVED: &str = "NODE_REMOVED";
const LINEAGE: &str = "lineage";
const NODE_ID: &str = "node_id";

/// A node's statement that another one was removed from their cluster.
///
/// A node that receives it never serves again, so a status code is not enough: anything between two nodes can answer
/// with a code, such as a proxy that forbids a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeRemoval(NodeIdentity);

impl NodeRemoval {
    /// States that node `node_id` of the cluster `lineage` was removed.
    pub(super) fn new(lineage: Lineage, node_id: NodeId) -> Self {
        Self(NodeIdentity { lineage, node_id })
    }

    /// Whether `identity` was removed.
    pub(super) fn is_of(self, identity: NodeIdentity) -> bool {
        self.0 == identity
    }

    pub(super) fn to_status(self) -> Status {
        let NodeIdentity { lineage, node_id } = self.0;
        let who =
            HashMap::from([(LINEAGE.to_owned(), format!("{lineage:016x}")), (NODE_ID.to_owned(), node_id.to_string())]);
        let details = ErrorDetails::with_error_info(REMOVED, ERROR_DOMAIN, who);
        let message = format!("node {node_id} was removed from the cluster");
        Status::with_error_details(Code::PermissionDenied, message, details)
    }

    /// Reads it from `status`, if it is there.
    pub(super) fn from_status(status: &Status) -> Option<Self> {
        let info = status.get_details_error_info().filter(|_| status.code() == Code::PermissionDenied)?;
        if (info.domain.as_str(), info.reason.as_str()) != (ERROR_DOMAIN, REMOVED) {
            return None;
        }
        let lineage = u64::from_str_radix(info.metadata.get(LINEAGE)?, 16).ok()?;
        Some(Self::new(Lineage(lineage), NodeId(info.metadata.get(NODE_ID)?.parse().ok()?)))
    }
}

/// The request of a node without a cluster for an id.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct AdmitRequest {
    pub address: NodeAddress,
}

/// The data that a node needs to become a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AdmitReply {
    pub lineage: Lineage,
    pub node_id: NodeId,
}

/// The request of an admitted node to become a learner, and then perhaps a voter.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PromoteRequest {
    pub node_id: NodeId,
    pub address: NodeAddress,
    /// Whether it wants a vote.
    pub voter: bool,
}

/// Why the node that was asked refused. It certainly did nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Rejection {
    /// Another node leads, or none does.
    NotLeader {
        /// The leader, as far as it is known.
        leader: Option<(NodeId, NodeAddress)>,
    },
    /// The leader could not confirm with a quorum that it leads.
    NotConfirmed(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_for_one_node_of_one_cluster() {
        let me = NodeIdentity { lineage: Lineage(7), node_id: NodeId(2) };
        // The kind, the cluster and the node that the message is for, and whether it is this one.
        let cases = [
            (MessageKind::Append, 7, 2, true),
            (MessageKind::Append, 7, 3, false),
            (MessageKind::Append, 7, 0, false),
            (MessageKind::Append, 8, 2, false),
            (MessageKind::Append, 0, 2, false),
            (MessageKind::Vote, 0, 0, false),
            (MessageKind::Propose, 8, 2, false),
            (MessageKind::Status, 7, 0, false),
            (MessageKind::Admit, 0, 0, true),
            (MessageKind::Admit, 7, 0, true),
            (MessageKind::Admit, 8, 0, false),
            (MessageKind::Admit, 0, 3, false),
            (MessageKind::Promote, 7, 0, true),
            (MessageKind::Promote, 7, 2, true),
            (MessageKind::Promote, 7, 3, false),
            (MessageKind::Promote, 0, 0, false),
            (MessageKind::Discover, 7, 0, true),
            (MessageKind::Discover, 8, 0, false),
        ];
        for (kind, lineage, to, expected) in cases {
            let envelope = Envelope { lineage, to, ..Envelope::default() };
            let checked = check_receiver(me, &envelope, kind);
            assert_eq!(checked.is_ok(), expected, "{kind:?} for {lineage}/{to}: {checked:?}");
        }
    }

    #[test]
    fn a_removal_is_heard_from_a_node_and_from_nothing_else() {
        let removal = NodeRemoval::new(Lineage(0xab), NodeId(3));
        let reply = removal.to_status();
        assert_eq!(NodeRemoval::from_status(&reply), Some(removal));
        let info = reply.get_details_error_info().expect("it has details");
        let with = |code, domain: &str, reason: &str| {
            Status::with_error_details(code, "", ErrorDetails::with_error_info(reason, domain, info.metadata.clone()))
        };
        for other in [
            Status::permission_denied("by a proxy"),
            with(Code::PermissionDenied, "elsewhere", REMOVED),
            with(Code::PermissionDenied, ERROR_DOMAIN, "FORBIDDEN"),
            with(Code::Unavailable, ERROR_DOMAIN, REMOVED),
        ] {
            assert_eq!(NodeRemoval::from_status(&other), None, "{other:?}");
        }
    }
}
