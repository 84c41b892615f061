//! Distinguishes a node that has moved to a new address from a *copy*: a second process started from a copy of a
//! member's data directory. If the original still answers at the old address, the copy is fenced (it stops voting and
//! answering).
//!
//! Each process draws a random number, and sends it with every answer. So a node whose old address is only another name
//! for its new one recognises itself. The old address is asked until the leader has moved the member: an original that
//! starts a moment after its copy is found too. A copy that has its original's configuration as well advertises the old
//! address, so a node asks that address even if it has not changed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_state_machine::codec;
use serde::{Deserialize, Serialize};

use super::quorum_guard::Placement;
use super::standing::AddressState;
use super::{Fence, Fencing};
use crate::leader_confirmation::read_core;
use crate::network::{MessageKind, Rpc};
use crate::tasks;

/// Time limit for an answer from an old address. A move from a machine that is gone takes this long.
pub(crate) const OLD_ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two queries.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The same for an unchanged address. In some networks a node never reaches itself.
const OWN_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The leader's message to a process that asked to be moved while its original answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyNotice {
    /// The number of the process that is the copy.
    pub(crate) process: u64,
    /// The peer address of the original.
    pub(crate) original: String,
}

impl Fencing {
    /// Lets this node take part if the cluster knows it at its address, and otherwise begins to ask the old one.
    pub(crate) async fn check_address(self: &Arc<Self>) {
        let known = self.member_address().await.filter(|known| !known.is_empty());
        let placement = match (known, self.peers.standing().peer_address()) {
            (Some(known), Some(own)) if known == own => Placement::Advertised,
            (Some(_), Some(_)) => Placement::Elsewhere,
            (None, _) | (_, None) => Placement::Verified,
        };
        self.peers.standing().quorum_guard.set_placement(placement);
        if placement == Placement::Elsewhere {
            tasks::spawn_until(&self.stopping, Arc::clone(self).watch_old_address());
        } else {
            self.peers.standing().confirm_address();
        }
    }

    /// This member's peer address in the membership, if this process has another one. A restored node has none.
    async fn old_address(&self) -> Option<String> {
        let own = self.peers.standing().peer_address.as_ref()?;
        self.member_address().await.filter(|known| known != own && !known.is_empty())
    }

    async fn member_address(&self) -> Option<String> {
        let me = self.peers.node_id();
        let known = read_core(&self.raft, move |state| state.membership_state.effective().get_node(&me).cloned());
        Some(known.await??.peer)
    }

    /// If this process advertises the address that the member has already, begins to ask who answers there. Not awaited:
    /// the node's own listener starts later.
    pub(crate) async fn check_own_address(self: &Arc<Self>) {
        let Some(own) = self.peers.standing().peer_address.clone() else { return };
        if self.member_address().await.as_ref() == Some(&own) {
            self.peers.standing().awaits_own_address.store(true, Ordering::SeqCst);
            tasks::spawn_until(&self.stopping, Arc::clone(self).watch_own_address(own));
        }
    }

    /// Ends when a process answers at `own`, or a leader has reached this one.
    async fn watch_own_address(self: Arc<Self>, own: String) {
        let mut first_heard = None;
        loop {
            let node_id = self.peers.node_id();
            let heard = self.leader.heard_at();
            let is_known_copy = matches!(self.peers.standing().fence(), Some(Fence::Copy { .. }));
            if is_known_copy || *first_heard.get_or_insert(heard) != heard {
                return;
            }
            let process = self.process_at(&own, node_id).await;
            if process.is_some_and(|process| process != self.peers.process()) {
                self.raise_fence(Fence::Copy { node_id, original: own.clone() }).await;
            }
            self.peers.standing().awaits_own_address.store(false, Ordering::SeqCst);
            if process.is_some() {
                return;
            }
            tokio::time::sleep(OWN_PROBE_INTERVAL).await;
        }
    }

    async fn watch_old_address(self: Arc<Self>) {
        loop {
            let standing = self.peers.standing();
            if standing.fence().is_some() || standing.address_state() == AddressState::Current {
                return;
            }
            let Some(old) = self.old_address().await else { return standing.confirm_address() };
            match self.process_at(&old, self.peers.node_id()).await {
                Some(process) if process == self.peers.process() => return standing.confirm_address(),
                Some(_) => return self.raise_fence(Fence::Copy { node_id: self.peers.node_id(), original: old }).await,
                None => {
                    let mut state = standing.address_state.lock();
                    if *state == AddressState::Unchecked {
                        *state = AddressState::Moving;
                    }
                }
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// The process of member `node_id` that answers at `address`. Other members, and other clusters, refuse the query.
    pub(super) async fn process_at(&self, address: &str, node_id: NodeId) -> Option<u64> {
        let answer = self.peers.ask_process(address, node_id, OLD_ADDRESS_TIMEOUT).await;
        if Mutant::CopiesTakePart.is_on() {
            return None;
        }
        answer.ok()
    }

    /// The process that this node reaches as member `node_id`, if any answers. `sender` claims to be that member, and is
    /// returned where nothing can be compared: for an earlier version, and for a node that is no member yet.
    pub(crate) async fn member_process(&self, node_id: NodeId, sender: u64) -> Option<u64> {
        let peers = &self.peers;
        if node_id == self.peers.node_id() {
            return Some(peers.process());
        }
        if Mutant::CopiesTakePart.is_on() {
            return Some(sender);
        }
        if sender == 0 || peers.routes().process_of(node_id) == Some(sender) {
            return Some(sender);
        }
        let Some(address) = peers.address(node_id) else { return Some(sender) };
        // The member may have restarted since its last answer.
        peers.ask_status(&address, node_id, OLD_ADDRESS_TIMEOUT).await.ok()?;
        peers.routes().process_of(node_id)
    }

    /// On the leader: whether `process`, which claims to be member `node_id` at `new`, is a copy of one that answers at
    /// `old`. A copy is told.
    pub(crate) async fn unmask_copy(&self, node_id: NodeId, process: u64, old: &str, new: &str) -> bool {
        if old == new || old.is_empty() || self.process_at(old, node_id).await.is_none_or(|there| there == process) {
            return false;
        }
        let notice = CopyNotice { process, original: old.to_owned() };
        if node_id == self.peers.node_id() {
            self.accept_copy_notice(notice).await;
        } else {
            let (kind, payload) = (MessageKind::CopyNotice, codec::encode(&notice));
            // A copy that misses the notice asks to be moved again. Earlier versions do not know the message.
            let _ = self.peers.ask_at(Rpc::Heartbeat, new, node_id, kind, payload, OLD_ADDRESS_TIMEOUT).await;
        }
        true
    }

    /// Fences this node, if the notice is about this process.
    pub(crate) async fn accept_copy_notice(&self, CopyNotice { process, original }: CopyNotice) {
        if process == self.peers.process() {
            self.raise_fence(Fence::Copy { node_id: self.peers.node_id(), original }).await;
        }
    }
}
