//! Decides which messages this node may send to other nodes and accept from them. The node's *standing* consists of its
//! fence (the reason, if any, why it must neither vote nor answer), whether its address is confirmed, and the results
//! of comparing its log and data with those of the other members. The standing is in memory only; `fence_record` keeps
//! what must outlast a restart.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use quorate_core::model::{Lineage, NodeId};
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_info;
use quorate_state_machine::entry::LogPosition;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Fence;
use super::quorum_guard::QuorumGuard;
use crate::network::MessageKind;
use crate::openraft_types::{TypeConfig, position_of};

/// How long after its start a node delays its votes for its first comparison. Members that are down take that long.
const FIRST_COMPARISON_TIMEOUT: Duration = Duration::from_millis(500);

/// Whether the cluster's address for this member leads to this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressState {
    /// Unknown: the old address has not been asked yet.
    Unchecked,
    /// No process of this member answers at the old address, and the leader has not moved the member yet.
    Moving,
    Current,
}

/// Whether this node may take part in the cluster: its fence, the state of its address, and the results of comparisons.
pub(crate) struct Standing {
    pub(super) fence: watch::Sender<Option<Fence>>,
    /// The address that this process advertises to the others.
    pub(super) peer_address: Option<String>,
    pub(super) address_state: Mutex<AddressState>,
    pub(crate) quorum_guard: QuorumGuard,
    /// Whether the first query to this process's own address is pending.
    pub(super) awaits_own_address: AtomicBool,
    /// The latest entry that another member says it has applied.
    pub(super) known_commit: Mutex<Option<LogPosition>>,
    /// The last such entry for which the log says that it stopped a candidate.
    logged_commit: Mutex<Option<LogPosition>>,
    /// For each member, the last committed entry that it has reported as synced.
    pub(super) durable_entries: Mutex<BTreeMap<NodeId, LogPosition>>,
    /// Whether an operator has lifted a fence for lost entries. A process loses none while it runs, so whatever else it
    /// turns out to lack belongs to that loss.
    pub(super) accepts_loss: AtomicBool,
    /// The latest membership, of those that others have reported, in which this member has another address than this process:
    /// its entry, and that address.
    pub(super) successor: Mutex<Option<(LogPosition, String)>>,
    /// Whether an operator has lifted a fence for a copy, and so said that this process is the member.
    pub(super) replaces_successor: AtomicBool,
    /// The successor of this node's cluster, once another node has said that there is one.
    pub(super) abandoned_for: watch::Sender<Option<Lineage>>,
    /// Whether an operator has lifted a fence for an abandoned cluster.
    pub(super) overrules_abandonment: AtomicBool,
    /// The members whose hash differed when last compared, each with the index.
    pub(super) differences: Mutex<BTreeMap<NodeId, u64>>,
    /// Cancelled when the first comparison has ended.
    pub(super) first_comparison: CancellationToken,
    started: Instant,
}

impl Standing {
    pub(crate) fn new(fence: Option<Fence>, peer_address: Option<String>) -> Self {
        let address_state = if peer_address.is_some() { AddressState::Unchecked } else { AddressState::Current };
        Self {
            fence: watch::Sender::new(fence),
            peer_address,
            address_state: Mutex::new(address_state),
            quorum_guard: QuorumGuard::default(),
            awaits_own_address: AtomicBool::new(false),
            known_commit: Mutex::default(),
            logged_commit: Mutex::default(),
            durable_entries: Mutex::default(),
            accepts_loss: AtomicBool::new(false),
            successor: Mutex::default(),
            replaces_successor: AtomicBool::new(false),
            abandoned_for: watch::Sender::new(None),
            overrules_abandonment: AtomicBool::new(false),
            differences: Mutex::default(),
            first_comparison: CancellationToken::new(),
            started: monotonic(),
        }
    }

    pub(crate) fn fence(&self) -> Option<Fence> {
        self.fence.borrow().clone()
    }

    /// The address that this process advertises to the others.
    pub(crate) fn peer_address(&self) -> Option<&str> {
        self.peer_address.as_deref()
    }

    /// The fence that stops a message of this kind, in either direction. Operators must see a fenced member's status, and
    /// it must learn that it is a copy, or was removed. A copy is no member, and must not be taken for the original.
    pub(crate) fn fence_against(&self, kind: MessageKind) -> Option<Fence> {
        let only_asks = matches!(kind, MessageKind::Status | MessageKind::Discover);
        self.fence().filter(|fence| !only_asks || matches!(fence, Fence::Copy { .. }))
    }

    /// Why a message of this kind may not leave this node now.
    pub(crate) fn obstacle(&self, kind: MessageKind) -> Option<&'static str> {
        if self.fence_against(kind).is_some() {
            return Some("this node is fenced");
        }
        if self.quorum_guard.stops(kind) {
            return Some("this node may be a copy whose original has a majority elsewhere");
        }
        let changes_data = matches!(
            kind,
            MessageKind::Propose | MessageKind::ProposeMany | MessageKind::ChangeMembers | MessageKind::Points
        );
        // A promotion would store the client address of a copy.
        if (changes_data || kind == MessageKind::Promote) && self.awaits_own_address.load(Ordering::SeqCst) {
            return Some("this node first asks who answers at its own address");
        }
        match self.address_state() {
            AddressState::Unchecked if kind != MessageKind::Status => Some("this node first asks its old address"),
            // The leader may reach an original that this node cannot.
            AddressState::Moving if changes_data => Some("the leader has not accepted this node's new address yet"),
            AddressState::Unchecked | AddressState::Moving | AddressState::Current => None,
        }
    }

    pub(super) fn address_state(&self) -> AddressState {
        *self.address_state.lock()
    }

    /// Records that the cluster's address for this member leads to this process.
    pub(crate) fn confirm_address(&self) {
        *self.address_state.lock() = AddressState::Current;
        self.awaits_own_address.store(false, Ordering::SeqCst);
    }

    /// Waits until the others have had the chance to tell a node that has just started that it lost entries.
    pub(crate) async fn await_first_comparison(&self) {
        let deadline = self.started + FIRST_COMPARISON_TIMEOUT;
        // A member that is silent for so long is not waited for.
        let _ = tokio::time::timeout_at(deadline.into(), self.first_comparison.cancelled()).await;
    }

    /// Makes a request lose whose candidate lacks an entry that is known to be committed. Such a candidate can win only
    /// with the vote of a node that lost that entry; every voter refuses one with an empty log.
    pub(crate) fn screen_candidate(&self, request: &mut VoteRequest<TypeConfig>) {
        let Some(commit) = *self.known_commit.lock() else { return };
        if request.last_log_id.map(position_of) >= Some(commit) {
            return;
        }
        request.last_log_id = None;
        if self.logged_commit.lock().replace(commit) != Some(commit) {
            log_info!(index = commit.index, "a candidate lacks an entry that a member has applied, and gets no vote");
        }
    }
}
