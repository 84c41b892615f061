//! Serves downstream edges (*followers*), which replicate from this edge instead of a node: they load their
//! relationships from this edge, receive each change through it, and share its lease.
//!
//! To the cluster, all of them are one enforcement point (a process that writes can wait for). This edge *confirms* an
//! index, which promises that no answer comes from an older state, once each follower has confirmed the index or can
//! allow nothing any more. Read in this order: `service` (who may follow) → `stream` (one follower) →
//! `backlog` (the messages for them) and `registry` (what they confirm).

mod backlog;
mod history;
mod registry;
mod service;
mod stream;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backlog::Backlog;
pub(crate) use backlog::BacklogMessage;
use quorate_core::enforcement::EnforcementPoint;
use registry::Registry;
pub(crate) use service::DownstreamService;
use tokio::sync::{Notify, watch};

use crate::clock;
use crate::state::State;

/// The state of an edge that concerns its followers.
#[derive(Default)]
pub(crate) struct Downstream {
    registry: Mutex<Registry>,
    backlog: Mutex<Backlog>,
    /// Notified of each new state.
    changed: watch::Sender<()>,
    /// How often the sent messages turned out to be wrong.
    discarded: watch::Sender<u64>,
    /// Notified when a follower confirms an index or disconnects.
    pub(crate) heard: Notify,
}

impl Downstream {
    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The index before which neither `point` nor its followers answer any more.
    pub(crate) fn confirmed(&self, point: &EnforcementPoint) -> u64 {
        // Reads the point under the lock: an edge that registers meanwhile starts there, or already counts.
        self.registry().confirmed(point, clock::now())
    }

    pub(crate) fn count(&self) -> usize {
        self.registry().count()
    }

    /// Whether no follower has a lease.
    pub(crate) fn has_no_leaseholder(&self) -> bool {
        self.registry().relay.is_alone(clock::now())
    }

    /// The same, also for followers that answer without a lease.
    pub(crate) fn is_alone(&self) -> bool {
        self.registry().is_alone(clock::now())
    }

    /// Notes that the entry at `registered_at` registered this edge, with leases of length `lease`.
    pub(crate) fn registered(&self, registered_at: u64, lease: Duration) {
        self.registry().registered(registered_at, lease, clock::now());
    }

    /// Notes that this edge was evicted: its followers must register again, and count until their leases have ended.
    pub(crate) fn evicted(&self) {
        self.registry().evicted(clock::now());
    }

    /// Passes on `messages`, which resulted in a new `state` of this edge.
    pub(crate) fn publish(&self, messages: Vec<(u64, BacklogMessage)>, state: Arc<State>) {
        self.backlog().add(messages, state);
        self.changed.send_replace(());
    }

    /// Notes that this edge has loaded everything again.
    pub(crate) fn replace(&self, state: Arc<State>) {
        self.backlog().replace(state);
        self.changed.send_replace(());
    }

    /// Tells the followers that their state is wrong: they must not answer before they have loaded everything again.
    pub(crate) fn discard(&self) {
        // Must come first, so that a reader that cannot continue knows the reason.
        self.discarded.send_modify(|count| *count += 1);
        self.backlog().clear();
    }

    /// Starts again, since this edge may now follow another history.
    pub(crate) fn reset(&self) {
        self.backlog().clear();
        self.registry().reset(clock::now());
        self.changed.send_replace(());
    }
}
