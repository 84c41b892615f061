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

/// By then the leader has fenced a silent point.
const MAX_DISCONNECTED_LEASE: Duration = Duration::from_secs(90);

impl PointFeed {
    /// Continues to read for a disconnected point, until a change concerns it, it has reconnected, or it was fenced.
    pub(super) async fn follow_disconnected(&mut self) {
        let Some(connected) = self.connected.borrow().clone() else { return };
        let until = monotonic() + MAX_DISCONNECTED_LEASE;
        let mut goes_on = connected.gone();
        while goes_on && connected.counts() && self.account.lock().is_current() {
            let Ok(Some((through, is_all))) = tokio::time::timeout_at(until.into(), self.read_quietly()).await else {
                return;
            };
            self.reach(through);
            goes_on = is_all;
        }
    }

    /// The revision up to which nothing new concerns the point, and whether that is all that there is.
    async fn read_quietly(&self) -> Option<(Revision, bool)> {
        self.changes.applied_after(self.at).await.ok()?;
        let store = self.call.store;
        let after = self.at;
        let changes = match self.changes.remembered(store, after, TRANSACTIONS_AT_ONCE).ok()? {
            Some(known) => known,
            None => {
                let source = Arc::clone(&self.changes);
                let deadline = monotonic() + self.backend.limits.request_timeout;
                let read = move || source.changes(store, after, TRANSACTIONS_AT_ONCE);
                self.backend.pool.run(deadline, read).await.ok()?
            }
        };
        let (modes, floors) = self.new_settings();
        if modes.is_some() || floors.is_some() || self.views.suspensions().has_changed_after(store, after) {
            return None;
        }
        let concerns = changes
            .records
            .iter()
            .find(|(_, record)| record.schema_changed || !needed_updates(record, &self.held).is_empty());
        Some(match concerns {
            None => (changes.through, true),
            Some((index, _)) => (Revision::new(index.index().saturating_sub(1)), false),
        })
    }
}
