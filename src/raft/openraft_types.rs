//! The openraft type configuration, its short names, and how a command is shown in openraft's log lines. No other crate
//! names openraft's types.

use std::fmt;

use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};

use crate::snapshot::SnapshotFiles;
use crate::{Applied, Command, CommandBody, NodeAddress};

openraft::declare_raft_types!(
    /// The types that this product replicates. Standard leader ids: one leader a term, as in the Raft paper (section
    /// 5.2).
    pub TypeConfig:
        D = Command,
        R = Applied,
        NodeId = u64,
        Node = NodeAddress,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = openraft::impls::TokioRuntime,
);

pub(crate) type Entry = <TypeConfig as openraft::RaftTypeConfig>::Entry;
pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;
pub(crate) type Snapshot = SnapshotOf<TypeConfig, SnapshotFiles>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
pub(crate) type Vote = VoteOf<TypeConfig>;

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.body.change() {
            CommandBody::WriteTuples(_) => "write tuples",
            CommandBody::DeleteTuples(_) => "delete tuples",
            CommandBody::WriteSchema(_) => "write schema",
            CommandBody::ChangeCounter(_) => "change counter",
            CommandBody::AdmitNode(_) => "admit node",
            CommandBody::AdvanceWatermark { .. } => "advance the watermark",
            CommandBody::SetFloors(_) => "set floors",
            CommandBody::RaiseLevel(_) => "raise the feature level",
            CommandBody::PlaceNode { .. } => "place node",
            CommandBody::SetHomeRegion { .. } => "set the home region",
            CommandBody::RepairTime(_) => "repair the log's time",
            CommandBody::AnnounceMemberChange => "announce a change to the members",
            CommandBody::ChangeReadLeases(_) => "change the read leases",
            CommandBody::RemoveExpired(_) => "remove what has expired",
            CommandBody::DeleteStep(_) => "delete some tuples",
            CommandBody::Prescanned(_) => "change tuples, prescanned",
            CommandBody::CreateStore(_) => "create a store",
            CommandBody::DeleteStore(_) => "delete a store",
            CommandBody::SetShadow(_) => "set a shadow",
            CommandBody::ChangeSuspensions(_) => "change suspensions",
            CommandBody::ChangeReleases(_) => "change the versions of a schema",
            CommandBody::Ingest(_) => "take rows of a source",
            CommandBody::ChangeSource(_) => "change a source",
            CommandBody::ChangePoints(_) => "change the enforcement points",
            CommandBody::Modelled(_) => "change a store with models",
            CommandBody::Authored(_) => "change with an author",
            CommandBody::UndoTuples(_) | CommandBody::GuardedUndo(_) => "undo a write",
        };
        write!(f, "{kind} (operation {:032x})", self.op_id)
    }
}
