//! Keeps writes from waiting needlessly for an enforcement point (a process that answers checks from its own replica)
//! that has disconnected without unregistering.
//!
//! The lease of such a point still runs, so writes wait for the point. But a write that changes nothing in the point's
//! replica need not wait. The node that fed the point keeps reading the changelog, and confirms such writes for it.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::model::Revision;
use quorate_runtime::clock::monotonic;

use super::feed::{PointFeed, TRANSACTIONS_AT_ONCE, needed_updates};

/// After this time, the leader has evicted a silent point.
const MAX_DISCONNECTED_LEASE: Duration = Duration::from_secs(90);

/// The result of reading on in the changelog. A change is *relevant* if it affects the point's answers.
enum Scan {
    /// No change up to this revision is relevant.
    Irrelevant(Revision),
    /// The same, but the change after this revision is.
    RelevantAfter(Revision),
}

impl PointFeed {
    /// Confirms irrelevant writes for a disconnected point, until a write is relevant, or the point reconnects or is evicted.
    pub(super) async fn confirm_while_disconnected(&mut self) {
        let Some(connection) = self.connection.borrow().clone() else { return };
        let deadline = monotonic() + MAX_DISCONNECTED_LEASE;
        let is_scoped = connection.mark_disconnected();
        if !is_scoped {
            return;
        }
        // The node can speak for the point only if the point has confirmed every relevant change so far.
        while connection.speaks_for_point() && self.delivery.lock().is_current() {
            let Ok(Some(scan)) = tokio::time::timeout_at(deadline.into(), self.scan_changelog()).await else { return };
            match scan {
                Scan::Irrelevant(through) => self.advance_to(through),
                Scan::RelevantAfter(through) => return self.advance_to(through),
            }
        }
    }

    /// Waits for further changes, and examines them. `None` if they cannot be read, or if modes, floors or suspensions have
    /// changed: those are always relevant.
    async fn scan_changelog(&self) -> Option<Scan> {
        let (store, after) = (self.call.store, self.at);
        self.changes.applied_after(after).await.ok()?;
        let changes = match self.changes.remembered(store, after, TRANSACTIONS_AT_ONCE).ok()? {
            Some(cached) => cached,
            None => {
                let source = Arc::clone(&self.changes);
                let deadline = monotonic() + self.backend.limits.request_timeout;
                let read = move || source.changes(store, after, TRANSACTIONS_AT_ONCE);
                self.backend.pool.run(deadline, read).await.ok()?
            }
        };
        let (modes, floors) = self.unsent_settings();
        if modes.is_some() || floors.is_some() || self.views.suspensions().has_changed_after(store, after) {
            return None;
        }
        let first_relevant = changes
            .records
            .iter()
            .find(|(_, record)| record.schema_changed || !needed_updates(record, &self.relations).is_empty());
        Some(match first_relevant {
            None => Scan::Irrelevant(changes.through),
            Some((index, _)) => Scan::RelevantAfter(Revision::new(index.index().saturating_sub(1))),
        })
    }
}
