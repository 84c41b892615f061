//! The reasons for which a node is fenced (stops voting and answering), such as lost log entries, each with advice for
//! the operator.

use quorate_core::model::{Error, ErrorCode, Lineage, NodeId};
use serde::{Deserialize, Serialize};

/// Why a node neither votes nor answers. Stored, so variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Fence {
    /// Another process of the same member answered; or the member has moved, and gone on without this directory.
    #[error(
        "it is a copy of node {node_id}, which answered at {original}. To make a cluster of its own from it, stop it and \
         run `quorate recover --clone --data-dir DIR` on its directory; other copies join that cluster with empty directories"
    )]
    Copy {
        node_id: NodeId,
        /// The peer address of the other process.
        original: String,
    },
    /// The node lacks an entry that it had acknowledged as synced.
    #[error(
        "node {node_id} acknowledged the log up to index {index} but no longer has it: its data directory was reset to an \
         earlier state. Unless the node runs elsewhere from a newer directory, replace it: `quorate cluster remove {node_id}` \
         at \
         another member, then move its directory away and join it with an empty one"
    )]
    LostEntries { node_id: NodeId, term: u64, index: u64 },
    /// A leader was elected without an entry that this node has applied.
    #[error(
        "node {node_id} has applied entry {index} of term {term}, which the leader, node {leader}, lacks: other voters \
         lost acknowledged writes, revocations among them perhaps, and this node may be the only one that has them. Keep \
         its data directory: either continue from it with `quorate recover`, or repeat those writes in the cluster"
    )]
    LeaderLacksEntry {
        node_id: NodeId,
        leader: NodeId,
        /// The term of the last entry that this node has applied.
        term: u64,
        index: u64,
    },
    /// A majority of the voters agrees on another hash.
    #[error(
        "the state of node {node_id} at index {index} differs from that of a majority of the voters. Keep its data \
         directory: it may be the only one with some acknowledged writes. Compare its relationships with the cluster's \
         before you replace the node"
    )]
    HashDiffers { node_id: NodeId, index: u64 },
    /// `quorate recover --abandon-cluster` has replaced the whole cluster.
    #[error(
        "its cluster was abandoned for the cluster {successor:016x}, and lacks the revocations made there. Move its data \
         directory away, and join that cluster with an empty one. Keep the directory until you have repeated the writes \
         that the successor lacks"
    )]
    Abandoned { successor: Lineage },
}

impl Fence {
    /// What can go wrong if the fence is lifted.
    pub fn risk(&self) -> &'static str {
        match self {
            Self::Copy { .. } => {
                "if the original is down now, this node takes its place in the cluster, without the writes that the \
                 original has acknowledged since the copy was made. If the original answers, this node is fenced again"
            }
            Self::LostEntries { .. } => {
                "until this node has caught up, it may help to elect a leader that lacks acknowledged writes: they are \
                 then lost, and revoked access comes back. It may also vote twice in one term"
            }
            Self::LeaderLacksEntry { .. } | Self::HashDiffers { .. } => {
                "this node answers from a state that the cluster does not have, and a snapshot may replace the only copy \
                 of acknowledged writes. If its state still differs, it is fenced again"
            }
            Self::Abandoned { .. } => {
                "this node allows what the successor has revoked, and takes writes that the successor never gets. If it \
                 reaches the successor, it is fenced again"
            }
        }
    }

    /// The error for clients, who need not learn the reason.
    pub fn refusal() -> Error {
        Error::new(ErrorCode::Unavailable, REFUSAL)
    }
}

const REFUSAL: &str = "this node is fenced and answers nothing; ask another one. `quorate cluster status` says why";
