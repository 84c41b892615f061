//! Tracks what other nodes acknowledged to this leader, to detect a node that has lost acknowledged entries.
//!
//! A voter that lost acknowledged entries — its directory was restored to an earlier state — broke the promise that
//! commits rest on (Raft paper, section 5.4). openraft takes that for a fault of the leader: a debug build stops, and a
//! release sends again without a pause. Neither may follow from the loss of one node: the node is sent nothing more,
//! and is told what it acknowledged, so that it fences itself, which means that it stops voting and answering
//! (`src/raft/fencing/comparison.rs`).
//!
//! A conflict proves a loss only of what was acknowledged before its append was sent. An append that has overtaken an earlier
//! one is refused for the lack of entries that the node acknowledges a moment later.

use std::collections::HashMap;

use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::log_error;
use quorate_state_machine::entry::LogPosition;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::openraft_types::{LogId, Vote, position_of};

/// The highest log id that each node acknowledged to the leader of one vote.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements {
    by_node: Mutex<HashMap<NodeId, LastAcknowledgement>>,
    loss: Notify,
}

/// What a node acknowledged last, as the leader reminds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledgement {
    pub(crate) leader_term: u64,
    pub(crate) entry: LogPosition,
    /// The answer to an append waits for the disk. openraft answers a snapshot earlier, if it does not install it.
    pub(crate) is_synced: bool,
}

#[derive(Debug)]
struct LastAcknowledgement {
    /// Acknowledgements to an earlier leader do not bind: a new leader may correctly truncate a log.
    vote: Vote,
    log_id: LogId,
    is_synced: bool,
    reported: bool,
}

/// The error for a node that no longer has acknowledged entries.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {node_id} acknowledged the log up to {acknowledged} but no longer has index {missing}: its data directory was \
     reset to an earlier state. It receives no more entries; remove it from the cluster, and join a new node in its \
     place"
)]
pub(super) struct LogLost {
    node_id: NodeId,
    acknowledged: u64,
    missing: u64,
}

/// A conflict at an acknowledged entry, which openraft must not hear of.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum AcknowledgedConflict {
    #[error(transparent)]
    Lost(LogLost),
    #[error("an append reached node {node_id} before the one with index {missing}; it is sent again")]
    Overtaking { node_id: NodeId, missing: u64 },
}

impl Acknowledgements {
    /// Records that `node_id` has the log up to `log_id`, durably, and said so to the leader of `vote`.
    pub(super) fn note(&self, node_id: NodeId, vote: Vote, log_id: Option<LogId>) {
        self.record(node_id, vote, log_id, true);
    }

    /// Records that `node_id` has answered a snapshot that ends at `log_id`.
    pub(super) fn note_snapshot(&self, node_id: NodeId, vote: Vote, log_id: Option<LogId>) {
        self.record(node_id, vote, log_id, false);
    }

    fn record(&self, node_id: NodeId, vote: Vote, log_id: Option<LogId>, is_synced: bool) {
        let Some(log_id) = log_id else { return };
        let mut by_node = self.by_node.lock();
        let is_known = by_node
            .get(&node_id)
            .is_some_and(|mark| mark.vote == vote && (mark.log_id, mark.is_synced) >= (log_id, is_synced));
        if !is_known {
            by_node.insert(node_id, LastAcknowledgement { vote, log_id, is_synced, reported: false });
        }
    }

    /// What `node_id` acknowledged last to this process.
    pub(crate) fn last_of(&self, node_id: NodeId) -> Option<Acknowledgement> {
        self.by_node.lock().get(&node_id).map(|mark| Acknowledgement {
            leader_term: mark.vote.leader_id.term,
            entry: position_of(mark.log_id),
            is_synced: mark.is_synced,
        })
    }

    /// The last index that `node_id` has acknowledged to the leader of `vote`.
    pub(super) fn index_of(&self, node_id: NodeId, vote: Vote) -> Option<u64> {
        self.by_node.lock().get(&node_id).filter(|mark| mark.vote == vote).map(|mark| mark.log_id.index)
    }

    /// Lets `node_id` lack what it has acknowledged so far.
    pub(crate) fn forget(&self, node_id: NodeId) {
        self.by_node.lock().remove(&node_id);
    }

    /// Returns when a node is first found to lack what it has acknowledged.
    pub(crate) async fn loss_noticed(&self) {
        self.loss.notified().await;
    }

    /// Handles the report of `node_id` that it does not have `missing`. `before` is its [index](Self::index_of) from before
    /// the append was sent. An error if it has acknowledged that entry; a loss is logged only once.
    pub(super) fn conflict(
        &self,
        node_id: NodeId,
        vote: Vote,
        missing: LogId,
        before: Option<u64>,
    ) -> Result<(), AcknowledgedConflict> {
        let mut by_node = self.by_node.lock();
        let Some(mark) = by_node.get_mut(&node_id) else { return Ok(()) };
        if mark.vote != vote || missing.index > mark.log_id.index {
            return Ok(());
        }
        let is_overtaking = if Mutant::OvertakingFences.is_on() { false } else { before < Some(missing.index) };
        if is_overtaking {
            return Err(AcknowledgedConflict::Overtaking { node_id, missing: missing.index });
        }
        let lost = LogLost { node_id, acknowledged: mark.log_id.index, missing: missing.index };
        if !std::mem::replace(&mut mark.reported, true) {
            self.loss.notify_one();
            if mark.is_synced {
                log_error!(target_node = node_id.0, "{lost}");
            }
        }
        Err(AcknowledgedConflict::Lost(lost))
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::openraft_types::LogId;

    const NODE: NodeId = NodeId(7);

    fn vote(term: u64) -> Vote {
        Vote::new(term, NodeId(1))
    }

    fn log_id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(openraft::impls::leader_id_std::LeaderId::new(term, NodeId(1)).to_committed(), index))
    }

    /// The conflict of an append that was sent after all acknowledgements.
    fn conflict(
        acknowledged: &Acknowledgements,
        node_id: NodeId,
        vote: Vote,
        missing: Option<LogId>,
    ) -> Result<(), LogLost> {
        let before = acknowledged.index_of(node_id, vote);
        acknowledged.conflict(node_id, vote, missing.unwrap(), before).map_err(|conflict| match conflict {
            AcknowledgedConflict::Lost(lost) => lost,
            AcknowledgedConflict::Overtaking { .. } => panic!("{conflict}"),
        })
    }

    #[test]
    fn a_member_may_lack_entries_that_it_never_acknowledged() {
        let acknowledged = Acknowledgements::default();
        assert_eq!(conflict(&acknowledged, NODE, vote(1), log_id(1, 5)), Ok(()));
        acknowledged.note(NODE, vote(1), log_id(1, 4));
        assert_eq!(conflict(&acknowledged, NODE, vote(1), log_id(1, 5)), Ok(()));
        assert_eq!(conflict(&acknowledged, NODE.next(), vote(1), log_id(1, 4)), Ok(()), "another node");
    }

    #[test]
    fn a_member_may_not_lack_entries_that_it_acknowledged() {
        let acknowledged = Acknowledgements::default();
        acknowledged.note(NODE, vote(1), log_id(1, 9));
        acknowledged.note(NODE, vote(1), log_id(1, 3));
        acknowledged.note(NODE, vote(1), None);
        let lost = conflict(&acknowledged, NODE, vote(1), log_id(1, 9)).unwrap_err();
        assert_eq!((lost.acknowledged, lost.missing), (9, 9), "an answer that comes late takes nothing back");
        assert_eq!(conflict(&acknowledged, NODE, vote(1), log_id(1, 1)).unwrap_err().missing, 1);
    }

    #[test]
    fn a_snapshot_counts_as_synced_once_an_append_after_it_is_answered() {
        let acknowledged = Acknowledgements::default();
        let is_synced = || acknowledged.last_of(NODE).map(|last| last.is_synced);
        acknowledged.note_snapshot(NODE, vote(1), log_id(1, 9));
        acknowledged.note(NODE, vote(1), log_id(1, 3));
        assert_eq!(is_synced(), Some(false));
        acknowledged.note(NODE, vote(1), log_id(1, 9));
        acknowledged.note_snapshot(NODE, vote(1), log_id(1, 9));
        assert_eq!(is_synced(), Some(true));
    }

    #[test]
    fn acknowledgements_to_an_earlier_leader_prove_no_loss() {
        let acknowledged = Acknowledgements::default();
        acknowledged.note(NODE, vote(1), log_id(1, 9));
        assert_eq!(conflict(&acknowledged, NODE, vote(2), log_id(1, 9)), Ok(()));
        acknowledged.note(NODE, vote(2), log_id(2, 5));
        assert_eq!(conflict(&acknowledged, NODE, vote(2), log_id(1, 9)), Ok(()));
        assert_eq!(conflict(&acknowledged, NODE, vote(2), log_id(2, 5)).unwrap_err().missing, 5);
    }
}
