//! Sets ("raises") and clears ("lifts") the fence of this node. A fenced node neither votes nor answers.
//!
//! A fence is a synced record beside the node's log: it outlasts restarts, is copied with the directory, and is not
//! carried over by `quorate recover`. It is not replicated, and changes none of the node's data.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_core::model::{Effect, Error, ErrorCode};
use quorate_core::mutant::Mutant;
use quorate_runtime::telemetry::{Warning, WarningKind};
use quorate_runtime::{log_error, log_warn};
use quorate_state_machine::entry::LogPosition;
use tokio::sync::watch;

use super::standing::AddressState;
use super::{Fence, Fencing};
use crate::log::LogError;
use crate::status::{ReplicaStatus, Role};
use crate::tasks;

impl Fencing {
    /// Follows this node's fence. While there is one, the node must not answer for the cluster.
    pub fn fence(&self) -> watch::Receiver<Option<Fence>> {
        self.peers.standing().fence.subscribe()
    }

    /// Fences this node: at once, and then durably. The first reason stays, unless lost entries turn out to be those of a
    /// copy: the advice for them would have the original removed.
    pub(crate) async fn raise_fence(&self, fence: Fence) {
        let is_first = self.peers.standing().fence.send_if_modified(|current| {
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
        let written = if Mutant::FenceInMemory.is_on() { Ok(()) } else { self.log.write_fence(Some(&fence)).await };
        if let Err(error) = written {
            log_error!(%error, "the fence of this node cannot be recorded, so a restart would lift it");
        }
        log_error!("this node is fenced: {fence}");
    }

    /// Lifts the fence, durably, and returns it; `None` if there is none.
    pub async fn lift_fence(self: &Arc<Self>) -> Result<Option<Fence>, Error> {
        let standing = self.peers.standing();
        let Some(fence) = standing.fence() else { return Ok(None) };
        let failed = |error: LogError| {
            Error::new(ErrorCode::Internal, format!("the fence stays: {error}")).with_effect(Effect::None)
        };
        if let Fence::LostEntries { term, index, .. } = fence {
            self.log.extend_waiver(LogPosition { term, index }).await.map_err(failed)?;
            standing.accepts_loss.store(true, Ordering::SeqCst);
        }
        self.log.write_fence(None).await.map_err(failed)?;
        standing.replaces_successor.fetch_or(matches!(fence, Fence::Copy { .. }), Ordering::SeqCst);
        standing.overrules_abandonment.fetch_or(matches!(fence, Fence::Abandoned { .. }), Ordering::SeqCst);
        // The operator accepts that entries may be gone for good.
        *standing.known_commit.lock() = None;
        *standing.address_state.lock() = AddressState::Unchecked;
        standing.fence.send_replace(None);
        log_warn!(risk = fence.risk(), "the fence of this node was lifted");
        // In a task of its own: the node stays silent until this is done, and the caller may disconnect.
        let fencing = Arc::clone(self);
        tasks::spawn_until(&self.stopping, async move {
            fencing.check_address().await;
            fencing.check_own_address().await;
            // At once: the leader could otherwise replace the entries whose loss is another reason for a fence.
            fencing.compare_if_allowed().await;
        });
        Ok(Some(fence))
    }

    /// Adds the fence, or else what the comparisons and the calls of other clusters show, and the warnings of `moves`.
    pub(crate) fn add_standing(&self, status: &mut ReplicaStatus, moves: Vec<Warning>) {
        if let Some(fence) = self.peers.standing().fence() {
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
        let differences = self.peers.standing().differences.lock().clone();
        status.warnings.extend(differences.into_iter().map(|(member, index)| {
            WarningKind::HashDiffers.says(format_args!(
                "its state at index {index} differs from that of node {member}: keep the data directories of both"
            ))
        }));
        status.warnings.extend(self.peers.foreign_calls().warning());
        status.warnings.extend(moves);
    }
}
