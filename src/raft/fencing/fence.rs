//! The reasons for which a node is fenced, each with its advice, and how a fence is raised and lifted.
//!
//! A fence is a synced record beside the node's log: it outlasts restarts, is copied with the folder, and is left behind
//! by `recover`. It is not replicated, and changes none of the node's data.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_core::model::{Effect, Error, ErrorCode};
use quorate_runtime::mutants::Mutant;
use quorate_runtime::telemetry::WarningKind;
use quorate_runtime::{log_error, log_warn};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::LogPosition;
use super::standing::AddressState;
use crate::log::LogError;
use crate::replica::Replica;
use crate::status::{ReplicaStatus, Role};

/// Why a node neither votes nor answers. Stored, so variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Fence {
    /// Another process of the same member answered; or the member has moved, and gone on without this folder.
    #[error(
        "it is a copy of node {node_id}, which answered at {original}. To make a cluster of its own from it, stop it and \
         run `quorate recover --data-dir DIR` on its folder; other copies join that cluster with empty folders"
    )]
    Copy {
        /// The member.
        node_id: u64,
        /// The peer address of the other process.
        original: String,
    },
    /// The node lacks an entry that it had acknowledged as synced.
    #[error(
        "node {node_id} acknowledged the log up to index {index} but no longer has it: its data folder was reset to an \
         earlier state. Unless the node runs elsewhere from a newer folder, replace it: `quorate cluster remove {node_id}` at \
         another member, then move its folder away and join it with an empty one"
    )]
    LostEntries {
        /// The member.
        node_id: u64,
        /// The term of that entry.
        term: u64,
        /// Its index.
        index: u64,
    },
    /// A leader was elected without an entry that this node has applied.
    #[error(
        "node {node_id} has applied entry {index} of term {term}, which the leader, node {leader}, lacks: other voters \
         lost acknowledged writes, revocations among them perhaps, and this node may be the only one that has them. Keep \
         its data folder: either continue from it with `quorate recover`, or repeat those writes in the cluster"
    )]
    LeaderLacksEntry {
        /// The member.
        node_id: u64,
        /// The leader.
        leader: u64,
        /// The term of the last entry that this node has applied.
        term: u64,
        /// Its index.
        index: u64,
    },
    /// A majority of the voters agrees on another hash.
    #[error(
        "the state of node {node_id} at index {index} differs from that of a majority of the voters. Keep its data \
         folder: it may be the only one with some acknowledged writes. Compare its relationships with the cluster's \
         before you replace the node"
    )]
    HashDiffers {
        /// The member.
        node_id: u64,
        /// The index of the comparison.
        index: u64,
    },
}

impl Fence {
    /// What can go wrong if the fence is lifted.
    #[must_use]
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
        }
    }

    /// The error for clients, who need not learn the reason.
    #[must_use]
    pub fn refusal() -> Error {
        Error::new(ErrorCode::Unavailable, REFUSAL)
    }
}

const REFUSAL: &str = "this node is fenced and answers nothing; ask another one. `quorate cluster status` says why";

impl Replica {
    /// Follows this node's fence. While there is one, the node must not answer for the cluster.
    #[must_use]
    pub fn fence(&self) -> watch::Receiver<Option<Fence>> {
        self.standing().fence.subscribe()
    }

    /// Fences this node: at once, and then durably. The first reason stays, unless lost entries turn out to be those of a
    /// copy: the advice for them would have the original removed.
    pub(crate) async fn raise_fence(&self, fence: Fence) {
        let is_first = self.standing().fence.send_if_modified(|current| {
            let is_first =
                matches!((&*current, &fence), (None, _) | (Some(Fence::LostEntries { .. }), Fence::Copy { .. }));
            if is_first {
                *current = Some(fence.clone());
            }
            is_first
        });
        if !is_first {
            return;
        }
        if !Mutant::FenceInMemory.is_on()
            && let Err(error) = self.log().write_fence(Some(&fence)).await
        {
            log_error!(%error, "the fence of this node cannot be recorded, so a restart would lift it");
        }
        log_error!("this node is fenced: {fence}");
    }

    /// Lifts the fence, durably, and returns it; `None` if there is none.
    pub async fn lift_fence(self: &Arc<Self>) -> Result<Option<Fence>, Error> {
        let standing = self.standing();
        let Some(fence) = standing.fence() else { return Ok(None) };
        let failed = |error: LogError| {
            Error::new(ErrorCode::Internal, format!("the fence stays: {error}")).with_effect(Effect::None)
        };
        if let Fence::LostEntries { term, index, .. } = fence {
            self.log().extend_waiver(LogPosition { term, index }).await.map_err(failed)?;
            standing.accepts_loss.store(true, Ordering::SeqCst);
        }
        self.log().write_fence(None).await.map_err(failed)?;
        standing.replaces_successor.fetch_or(matches!(fence, Fence::Copy { .. }), Ordering::SeqCst);
        // The operator accepts that entries may be gone for good.
        *standing.known_commit.lock() = None;
        *standing.address_state.lock() = AddressState::Unchecked;
        standing.fence.send_replace(None);
        log_warn!(risk = fence.risk(), "the fence of this node was lifted");
        // In a task of its own: the node stays silent until this is done, and the caller may disconnect.
        let replica = Arc::clone(self);
        self.run_beside(async move {
            replica.check_address().await;
            replica.check_own_address().await;
        });
        Ok(Some(fence))
    }

    /// Adds the fence, and what the comparisons and the calls of other clusters show.
    pub(crate) fn add_standing(&self, status: &mut ReplicaStatus) {
        if let Some(fence) = self.standing().fence() {
            if status.role != Role::Removed {
                status.role = Role::Fenced;
            }
            // Raft no longer hears anybody, so what it remembers is out of date.
            (status.leader, status.confirmed) = (None, None);
            status.warnings.retain(|warning| warning.kind != WarningKind::MajoritySilent);
            // The advice to remove it has been followed.
            if status.role != Role::Removed || !matches!(fence, Fence::LostEntries { .. }) {
                status.warnings.push(WarningKind::Fenced.says(format_args!("this node is fenced: {fence}")));
            }
            return;
        }
        let differences = self.standing().differences.lock().clone();
        status.warnings.extend(differences.into_iter().map(|(member, index)| {
            WarningKind::HashDiffers.says(format_args!(
                "its state at index {index} differs from that of node {member}: keep the data folders of both"
            ))
        }));
        status.warnings.extend(self.peers().foreign_calls().warning());
        status.warnings.extend(self.move_warnings());
    }
}
