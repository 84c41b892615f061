//! Tracks the enforcement points that are connected to this node, or were a moment ago, and the revision from which
//! each one answers. An enforcement point ("point") is a process, such as an edge, that answers checks from its own
//! copy of the data; a write can wait until all points have confirmed that write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::enforcement::DeliveryState;
use quorate_core::model::{Error, Revision, StoreId};
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::METRICS;
use tokio::sync::watch;

use super::EnforcementPoints;
use super::messages::{Confirmations, Renewal, RenewalResult};

/// Time limit for points to confirm an index, before the leader is informed of those that did.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(100);

/// The last revision for whose enforcement a write waits, by store.
pub type AwaitedRevisions = BTreeMap<StoreId, Revision>;

pub(super) struct LocalPoints {
    points: Mutex<BTreeMap<u64, LocalPoint>>,
    /// Notified whenever a point decides by a later state, connects or disconnects.
    changed: watch::Sender<u64>,
    awaited: watch::Sender<Arc<AwaitedRevisions>>,
}

/// The record of what one connection has sent to a point and what the point has confirmed, shared by the tasks that
/// send, receive and look it up.
pub type SharedDeliveryState = Arc<Mutex<DeliveryState>>;

#[derive(Debug, Clone)]
struct LocalPoint {
    store: StoreId,
    delivery: SharedDeliveryState,
    /// Whether it decides only by the updates in its scope: then it need not confirm changes outside of it.
    is_scoped: bool,
    /// The connection whose messages count: the last one.
    connection: u64,
    /// Whether that connection has ended.
    is_disconnected: bool,
    is_in_shadow_mode: bool,
    /// The jump of its clock that it distrusts; 0 for none.
    clock_jump_ms: i64,
}

impl LocalPoint {
    /// The index of the state by which it decides.
    fn decides_by(&self) -> u64 {
        let delivery = self.delivery.lock();
        if self.is_scoped { delivery.decides_by() } else { delivery.confirmed() }
    }
}

impl Default for LocalPoints {
    fn default() -> Self {
        Self { points: Mutex::default(), changed: watch::Sender::new(0), awaited: watch::Sender::new(Arc::default()) }
    }
}

impl LocalPoints {
    pub(super) fn awaited(&self) -> watch::Receiver<Arc<AwaitedRevisions>> {
        self.awaited.subscribe()
    }

    pub(super) fn in_shadow_mode(&self) -> Vec<u64> {
        self.points.lock().iter().filter(|(_, point)| point.is_in_shadow_mode).map(|(instance, _)| *instance).collect()
    }

    /// The points whose wall clock has jumped and that do not trust the new time yet, each with that jump.
    pub(super) fn clock_jumps(&self) -> Vec<(u64, i64)> {
        let points = self.points.lock();
        points.iter().map(|(instance, point)| (*instance, point.clock_jump_ms)).filter(|(_, jump)| *jump != 0).collect()
    }

    /// Informs the points of the revisions that writes wait for. Returns their confirmations as soon as all have
    /// confirmed, or after a time limit.
    pub(super) async fn ask(&self, awaited: &[(StoreId, Revision)]) -> Confirmations {
        let mut changed = self.changed.subscribe();
        self.awaited.send_if_modified(|by_store| {
            let is_new = |(store, at): &&(StoreId, Revision)| by_store.get(store).is_none_or(|previous| previous < at);
            let new: Vec<(StoreId, Revision)> = awaited.iter().filter(is_new).copied().collect();
            if !new.is_empty() {
                Arc::make_mut(by_store).extend(new);
            }
            // No notification: a task that still has to read this entry for a point checks the awaited revisions afterwards.
            false
        });
        if self.has_unasked(awaited) {
            self.awaited.send_modify(|_| {});
        }
        let until = monotonic() + CONFIRMATION_TIMEOUT;
        let mut behind = self.behind(awaited);
        let all = async {
            // Each point is checked until it has caught up, and not again whenever another one confirms something.
            while !behind.is_empty() && changed.changed().await.is_ok() {
                while behind.last().is_some_and(|(point, at)| point.decides_by() >= *at) {
                    behind.pop();
                }
            }
        };
        // After the time limit, the confirmations say that they are incomplete.
        let _ = tokio::time::timeout_at(until.into(), all).await;
        self.confirmations(awaited)
    }

    /// Whether an awaited entry was read for a point that was not asked to confirm it.
    fn has_unasked(&self, awaited: &[(StoreId, Revision)]) -> bool {
        let points = self.points.lock();
        awaited.iter().any(|(store, at)| {
            let mut here = points.values().filter(|point| point.store == *store && !point.is_disconnected);
            here.any(|point| point.delivery.lock().is_unasked(at.index()))
        })
    }

    /// The points that still have to confirm more, each with the required index.
    fn behind(&self, awaited: &[(StoreId, Revision)]) -> Vec<(LocalPoint, u64)> {
        let points = self.points.lock();
        let mut behind = Vec::new();
        for (store, at) in awaited {
            let here = points.values().filter(|point| point.store == *store && !point.is_disconnected);
            behind.extend(here.filter(|point| point.decides_by() < at.index()).map(|it| (it.clone(), at.index())));
        }
        behind
    }

    fn confirmations(&self, awaited: &[(StoreId, Revision)]) -> Confirmations {
        let points = self.points.lock();
        let mut found = Confirmations { points: Vec::new(), complete: true };
        for (store, at) in awaited {
            for (instance, point) in points.iter().filter(|(_, point)| point.store == *store) {
                let decides_by = point.decides_by();
                found.complete &= point.is_disconnected || decides_by >= at.index();
                found.points.push((*instance, decides_by));
            }
        }
        found
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<u64, LocalPoint>)) {
        let mut points = self.points.lock();
        change(&mut points);
        let connected = points.values().filter(|point| !point.is_disconnected).count();
        METRICS.points.connected.set(i64::try_from(connected).unwrap_or(i64::MAX));
        drop(points);
        self.notify_progress();
    }

    /// Notifies that a point decides by a later state.
    fn notify_progress(&self) {
        self.changed.send_modify(|count| *count += 1);
    }
}

/// A registered point that is connected to this node.
pub struct PointConnection {
    points: Arc<EnforcementPoints>,
    store: StoreId,
    instance: u64,
    registered_at: Revision,
    delivery: SharedDeliveryState,
    connection: u64,
}

impl PointConnection {
    /// Connects a point, which the entry `registered_at` has registered: from now on its messages to this node count.
    /// With `is_scoped`, the point decides by the latest state that differs in nothing from the updates that it
    /// was sent and has confirmed.
    pub fn new(
        points: Arc<EnforcementPoints>,
        store: StoreId,
        instance: u64,
        registered_at: Revision,
        delivery: SharedDeliveryState,
        is_scoped: bool,
        is_in_shadow_mode: bool,
    ) -> Self {
        let connection = rand::random();
        points.here.change(|by_instance| {
            // Confirmations over an earlier connection still count.
            let confirmed = by_instance.get(&instance).map_or(0, |point| point.delivery.lock().confirmed());
            delivery.lock().confirm(confirmed);
            let delivery = Arc::clone(&delivery);
            let point = LocalPoint {
                store,
                delivery,
                is_scoped,
                connection,
                is_disconnected: false,
                is_in_shadow_mode,
                clock_jump_ms: 0,
            };
            by_instance.insert(instance, point);
        });
        Self { points, store, instance, registered_at, delivery, connection }
    }

    /// Records that the point no longer answers from any state before `index`.
    pub fn confirm(&self, index: u64) {
        let index = self.clamp_to_applied(index);
        let mut delivery = self.delivery.lock();
        // Each renewal repeats what was confirmed before.
        let is_later = index > delivery.confirmed();
        delivery.confirm(index);
        drop(delivery);
        if is_later {
            self.points.here.notify_progress();
        }
    }

    /// Records the jump of its clock that the point distrusts; 0 for none.
    pub fn record_clock_jump(&self, clock_jump_ms: i64) {
        if let Some(point) = self.points.here.points.lock().get_mut(&self.instance) {
            point.clock_jump_ms = clock_jump_ms;
        }
    }

    /// Notifies waiting writes that the point's delivery state has advanced.
    pub fn notify_progress(&self) {
        self.points.here.notify_progress();
    }

    /// Asks the leader for a lease.
    pub async fn renew(&self, confirmed: u64) -> RenewalResult {
        self.confirm(confirmed);
        let instance = self.instance;
        let registered_at = self.registered_at;
        self.points.renew(Renewal { instance, registered_at, confirmed: self.clamp_to_applied(confirmed) }).await
    }

    /// Removes the point, which allows nothing any more.
    pub async fn leave(&self, deadline: Instant) -> Result<(), Error> {
        self.points.forget(self.store, self.instance, self.registered_at, deadline).await
    }

    /// Records that the connection has ended. The point's confirmations still count until this value is dropped.
    /// Returns whether the point is scoped: only then can this node confirm later entries for it.
    pub fn mark_disconnected(&self) -> bool {
        let mut is_scoped = false;
        self.points.here.change(|by_instance| {
            if let Some(point) = by_instance.get_mut(&self.instance).filter(|point| point.connection == self.connection)
            {
                point.is_disconnected = true;
                is_scoped = point.is_scoped;
            }
        });
        is_scoped
    }

    /// Whether this connection still speaks for the point: it is registered, and has not connected again.
    pub fn speaks_for_point(&self) -> bool {
        let is_last = |point: &LocalPoint| point.connection == self.connection;
        self.points.table().is_registered(self.instance, self.registered_at)
            && self.points.here.points.lock().get(&self.instance).is_some_and(is_last)
    }

    /// Limits a confirmed index to what this node has applied. No point can have a later state, and a point that claims
    /// one would seem to decide by future writes.
    fn clamp_to_applied(&self, index: u64) -> u64 {
        index.min(self.points.applied().index())
    }
}

impl Drop for PointConnection {
    fn drop(&mut self) {
        self.points.here.change(|by_instance| {
            if by_instance.get(&self.instance).is_some_and(|point| point.connection == self.connection) {
                by_instance.remove(&self.instance);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_query_wakes_only_connections_that_read_the_entry_and_did_not_pass_the_query_on() {
        let here = LocalPoints::default();
        let store = StoreId::new(3);
        let at = Revision::new(7);
        let delivery: SharedDeliveryState = Arc::new(Mutex::new(DeliveryState::from(5)));
        let point = LocalPoint {
            store,
            delivery: Arc::clone(&delivery),
            is_scoped: true,
            connection: 1,
            is_disconnected: false,
            is_in_shadow_mode: false,
            clock_jump_ms: 0,
        };
        here.points.lock().insert(1, point);
        let mut awaited = here.awaited();
        let mut ask = async || {
            let complete = here.ask(&[(store, at)]).await.complete;
            let is_woken = awaited.has_changed().expect("the sender is there");
            assert_eq!(awaited.borrow_and_update().get(&store), Some(&at), "whoever looks finds it");
            (is_woken, complete)
        };
        assert_eq!(ask().await, (false, false), "it looks when it has read the entry");
        delivery.lock().read(7);
        assert_eq!(ask().await, (true, false));
        delivery.lock().ask(7);
        assert_eq!(ask().await, (false, false), "the point was asked");
        delivery.lock().confirm(7);
        assert_eq!(ask().await, (false, true));
    }
}
