//! The openraft type configuration, its short names, and the conversions to and from the types of the state machine. No other
//! crate names openraft's types.

use std::borrow::Cow;

use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft::{EntryPayload, Membership};

use crate::apply::AppliedState;
use crate::disk_fault::Cause;
use crate::entry::{self, LogPosition, Members, Payload};
use crate::snapshot::SnapshotFiles;
use crate::{Applied, Command, NodeAddress, NodeId, codec};

openraft::declare_raft_types!(
    /// The types that this product replicates. Standard leader ids: one leader a term, as in the Raft paper (section
    /// 5.2).
    pub TypeConfig:
        D = Command,
        R = Applied,
        NodeId = NodeId,
        Node = NodeAddress,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>,
        AsyncRuntime = openraft::impls::TokioRuntime,
        ErrorSource = Cause,
);

pub(crate) type Entry = <TypeConfig as openraft::RaftTypeConfig>::Entry;
pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;
pub(crate) type Snapshot = SnapshotOf<TypeConfig, SnapshotFiles>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
pub(crate) type Vote = VoteOf<TypeConfig>;

pub(crate) fn position_of(id: LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

pub(crate) fn log_id_at(LogPosition { term, index }: LogPosition) -> LogId {
    LogId::new(term.into(), index)
}

/// The entry as the state machine takes it.
pub(crate) fn to_apply(entry: Entry) -> entry::Entry {
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(command) => Payload::Command(command),
        EntryPayload::Membership(members) => Payload::Members(Members {
            voters: members.get_joint_config().clone(),
            nodes: members.nodes().map(|(id, address)| (*id, address.clone())).collect(),
        }),
    };
    entry::Entry { position: position_of(entry.log_id), payload }
}

/// The last entry of a state, and its members.
pub(crate) fn meta_of(state: &AppliedState) -> SnapshotMeta {
    let Members { voters, nodes } = state.members.clone();
    let members = Membership::new(voters, nodes).expect("these members were openraft's before");
    let last_membership = StoredMembership::new(state.members_since.map(log_id_at), members);
    SnapshotMeta { last_log_id: state.last.map(log_id_at), last_membership }
}

/// The record of `entry`: the same bytes as [`codec::encode`] returns.
pub(crate) fn record_of(entry: &Entry) -> Cow<'_, [u8]> {
    match &entry.payload {
        EntryPayload::Normal(command) => command.record(position_of(entry.log_id), entry),
        EntryPayload::Blank | EntryPayload::Membership(_) => codec::encode(entry).into(),
    }
}
