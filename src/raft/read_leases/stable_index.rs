//! Tracks the stable index on one node, and lets callers wait for it. The stable index is the last log index that every
//! holder (a node that may have a read lease) has applied.
//!
//! A node learns the stable index in two ways. The log says which holders there are, and from which index on; this
//! process also knows what it has applied itself. That is all there is to know without holders, and on the only holder.
//! For the rest, the leader announces what the holders have reported. Such an announcement stays true, whoever made it
//! and whenever it arrives.

use std::sync::Arc;
use std::time::Instant;

use quorate_core::enforcement::stable_index;
use quorate_core::model::Revision;
use quorate_state_machine::apply::HolderTable;
use tokio::sync::watch;

use crate::state_machine::AppliedMark;

/// The stable index on one node.
pub(crate) struct StableIndex {
    process: u64,
    applied: watch::Receiver<AppliedMark>,
    /// Never behind `applied`.
    table: watch::Receiver<Arc<HolderTable>>,
    announced: watch::Sender<Revision>,
}

impl StableIndex {
    pub(crate) fn new(
        process: u64,
        applied: watch::Receiver<AppliedMark>,
        table: watch::Receiver<Arc<HolderTable>>,
    ) -> Self {
        Self { process, applied, table, announced: watch::Sender::new(Revision::ZERO) }
    }

    /// The last index that is known to be stable.
    pub(crate) fn get(&self) -> Revision {
        // In this order: an older table would lack holders that were registered before the index.
        let applied = self.applied.borrow().revision;
        let by_log = {
            let table = self.table.borrow();
            let others = table.holders.values().filter(|holder| holder.process != self.process);
            stable_index(applied.index(), others.map(|holder| holder.registered_at.index()))
        };
        Revision::new(by_log).max(*self.announced.borrow())
    }

    /// Records that `index` is stable.
    pub(super) fn raise(&self, index: Revision) {
        self.announced.send_if_modified(|known| {
            let is_new = index > *known;
            *known = index.max(*known);
            is_new
        });
    }

    /// Follows what [`StableIndex::raise`] has recorded.
    pub(super) fn announced(&self) -> watch::Receiver<Revision> {
        self.announced.subscribe()
    }

    /// Waits until `revision` is stable; false if it is not by `deadline`, or this node stops.
    pub(crate) async fn reach(&self, revision: Revision, deadline: Instant) -> bool {
        // Boxed, so that no request carries the room for a wait that most clusters never need.
        self.get() >= revision
            || Box::pin(tokio::time::timeout_at(deadline.into(), self.wait(revision))).await.unwrap_or(false)
    }

    async fn wait(&self, revision: Revision) -> bool {
        let (mut applied, mut table, mut announced) = (self.applied.clone(), self.table.clone(), self.announced());
        loop {
            table.mark_unchanged();
            announced.mark_unchanged();
            let is_applied = applied.borrow_and_update().revision >= revision;
            if self.get() >= revision {
                return true;
            }
            let changed = tokio::select! {
                biased;
                changed = announced.changed() => changed,
                changed = table.changed() => changed,
                changed = applied.changed(), if !is_applied => changed,
            };
            if changed.is_err() {
                return false;
            }
        }
    }
}
