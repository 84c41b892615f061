//! The openraft type configuration, its short names, and the conversions to and from the types of the state machine. No other
//! crate names openraft's types.

use std::borrow::Cow;

use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, Membership};
use quorate_core::model::NodeId;
use quorate_state_machine::apply::AppliedState;
use quorate_state_machine::codec::{self, CodecError};
use quorate_state_machine::entry::{self, LogPosition, Members, Payload};
use quorate_state_machine::{Applied, Command, NodeAddress};

use crate::disk_fault::Cause;
pub(crate) use crate::formats::Vote;
use crate::snapshot::SnapshotFiles;

openraft::declare_raft_types!(
    /// The types that this product replicates. Standard leader ids: one leader a term, as in the Raft paper (section
    /// 5.2).
    pub TypeConfig:
        D = Command,
        R = Applied,
        NodeId = NodeId,
        Node = NodeAddress,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>,
        Vote = Vote,
        AsyncRuntime = openraft::impls::TokioRuntime,
        ErrorSource = Cause,
);

pub(crate) type Entry = <TypeConfig as openraft::RaftTypeConfig>::Entry;
pub(crate) type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>;
pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;
pub(crate) type Snapshot = SnapshotOf<TypeConfig, SnapshotFiles>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;

pub(crate) fn position_of(id: LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

pub(crate) fn log_id_at(LogPosition { term, index }: LogPosition) -> LogId {
    LogId::new(term.into(), index)
}

pub(crate) fn members_of(membership: &Membership<NodeId, NodeAddress>) -> Members {
    let nodes = membership.nodes().map(|(id, address)| (*id, address.clone())).collect();
    Members { voters: membership.get_joint_config().clone(), nodes }
}

/// Fails if a voter has no address.
pub(crate) fn membership_of(Members { voters, nodes }: Members) -> Result<Membership<NodeId, NodeAddress>, CodecError> {
    Membership::new(voters, nodes).map_err(|error| CodecError::Damaged(error.to_string()))
}

/// The entry as the state machine takes it, and as it is encoded.
pub(crate) fn to_apply(entry: Entry) -> entry::Entry {
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(command) => Payload::Command(command),
        EntryPayload::Membership(membership) => Payload::Members(members_of(&membership)),
    };
    entry::Entry { position: position_of(entry.log_id), payload }
}

/// The inverse of [`to_apply`].
pub(crate) fn to_replicate(entry: entry::Entry) -> Result<Entry, CodecError> {
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Command(command) => EntryPayload::Normal(command),
        Payload::Members(members) => EntryPayload::Membership(membership_of(members)?),
    };
    Ok(Entry { log_id: log_id_at(entry.position), payload })
}

/// The last entry of a state, and its members.
pub(crate) fn meta_of(state: &AppliedState) -> SnapshotMeta {
    let members = membership_of(state.members.clone()).expect("these members were openraft's before");
    let last_membership = StoredMembership::new(state.members_since.map(log_id_at), members);
    SnapshotMeta { last_log_id: state.last.map(log_id_at), last_membership }
}

/// The bytes of `entry` in the log and in appends.
pub(crate) fn record_of(entry: &Entry) -> Cow<'_, [u8]> {
    match &entry.payload {
        EntryPayload::Normal(command) => command.record(position_of(entry.log_id)),
        EntryPayload::Blank | EntryPayload::Membership(_) => codec::encode(&to_apply(entry.clone())).into(),
    }
}

/// The inverse of [`record_of`].
pub(crate) fn decode_entry(record: &[u8]) -> Result<Entry, CodecError> {
    to_replicate(codec::decode(record)?)
}
