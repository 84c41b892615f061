//! Prevents a split brain: keeps a *copy* (a second process started from a copy of a member's data directory) from
//! forming a second majority while a partition hides the original process.
//!
//! Two majorities share a member, and so a process, as long as only the processes at the membership's addresses count. Any
//! other process counts only if its original can be part of no majority that is hidden from it: see [`may_split`]. That
//! one rule is enforced in three places:
//! - The process asks for no vote, sends no log and confirms no leadership: [`QuorumGuard`].
//! - No member calls it, so it gives no vote and acknowledges nothing: `src/raft/members/discovery.rs`.
//! - No leader stores its address: `src/raft/members/address_change.rs`.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;

use crate::leader_confirmation::is_quorum;
use crate::network::MessageKind;

/// Whether the original of `node_id` may run behind a partition, in a majority of the `silent` voters. Either half of a joint
/// membership may be in force there. The only voter asks nobody, so nothing could tell its copy from its move.
pub(crate) fn may_split(voters: &[BTreeSet<NodeId>], silent: &BTreeSet<NodeId>, node_id: NodeId) -> bool {
    let is_hidden_majority = |set: &BTreeSet<NodeId>| {
        set.len() > 1 && set.contains(&node_id) && is_quorum(std::slice::from_ref(set), silent)
    };
    if Mutant::CopyJoinsMinority.is_on() {
        return false;
    }
    silent.contains(&node_id) && voters.iter().any(is_hidden_majority)
}

/// How this process relates to its member's address in the membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Placement {
    /// Calls to that address arrive here.
    #[default]
    Verified,
    /// It advertises that address, as a copy with its original's configuration would, and nobody has called it yet.
    Advertised,
    /// It advertises another address.
    Elsewhere,
}

#[derive(Debug, Default)]
struct GuardState {
    placement: Placement,
    /// What [`may_split`] last said about this process.
    may_split: Option<bool>,
}

/// Decides whether this process may gather a majority.
#[derive(Debug, Default)]
pub(crate) struct QuorumGuard(Mutex<GuardState>);

impl QuorumGuard {
    pub(crate) fn placement(&self) -> Placement {
        self.0.lock().placement
    }

    pub(crate) fn set_placement(&self, placement: Placement) {
        *self.0.lock() = GuardState { placement, may_split: None };
    }

    /// Records that a call for this member has arrived.
    pub(crate) fn note_call(&self) {
        let mut state = self.0.lock();
        if state.placement == Placement::Advertised {
            state.placement = Placement::Verified;
        }
    }

    /// Records what [`may_split`] says about this process now.
    pub(crate) fn record(&self, may_split: bool) {
        self.0.lock().may_split = Some(may_split);
    }

    /// Whether a message of this kind must not leave this node.
    pub(super) fn stops(&self, kind: MessageKind) -> bool {
        let is_for_a_majority = matches!(
            kind,
            MessageKind::PreVote
                | MessageKind::Vote
                | MessageKind::TransferLeader
                | MessageKind::Append
                | MessageKind::ReportVote
                | MessageKind::SnapshotRest
                | MessageKind::DelegateSnapshot
        );
        let state = self.0.lock();
        is_for_a_majority && state.placement != Placement::Verified && state.may_split != Some(false)
    }

    /// What an operator must know while this process waits at a new address.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        let state = self.0.lock();
        (state.placement == Placement::Elsewhere && state.may_split == Some(true)).then_some(
            "this node has a new address and counts for no majority: its old address and those of most voters are silent, so \
             it may be a copy whose original goes on behind a partition. Bring back those voters. Only if you know that the \
             process at its old address has ended for good, confirm the move: `quorate cluster join --endpoint THIS_NODE \
             --peer MEMBER`",
        )
    }
}
