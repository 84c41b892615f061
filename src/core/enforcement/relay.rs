//! A point that serves downstream points: it acts as their leader, and towards the leader it speaks for all of them.
//!
//! Invariants: it confirms an index only when each of them did, or can allow nothing without it; and no lease that it
//! grants outlasts its own. So a leader that fences it has waited for all of them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{LeaseTable, PointReadiness, PointRegistration, SafetyRule};

/// What one process of a point knows of its downstream points.
///
/// Each `now` is by the clock of the [`EnforcementPoint`](super::EnforcementPoint).
#[derive(Debug, Default)]
pub struct Relay {
    /// The entry that registered this point itself: no downstream point answers from a state before that.
    from: Option<u64>,
    leases: LeaseTable,
    below: BTreeMap<u64, PointRegistration>,
}

impl Relay {
    /// Records that the entry at `registered_at` registered this point. A new registration removes all downstream
    /// points: writes in between may have waited for none of them.
    pub fn registered(&mut self, registered_at: u64) {
        if self.from != Some(registered_at) {
            self.fenced();
            self.from = Some(registered_at);
        }
    }

    /// Records that this point is not registered any more, which removes all downstream points.
    pub fn fenced(&mut self) {
        *self = Self::default();
    }

    /// Registers a downstream point, whose leases last for at most `lease`; `index` is that of the newest state here.
    /// Returns the lowest index that it may answer from; `None` while this point is not registered itself.
    pub fn register(&mut self, instance: u64, index: u64, lease: Duration, now: Duration) -> Option<u64> {
        let at = if SafetyRule::NothingBeforeRegistration.holds() { index.max(self.from?) } else { index };
        let known = self.below.entry(instance).or_insert(PointRegistration { instance, at, lease });
        let at = known.at;
        self.follow(now);
        Some(at)
    }

    /// Grants a renewal: returns how long the lease lasts, from the sending on and by the sender's clock; `None` if
    /// nothing is granted. `own` is what is left of the lease here.
    pub fn grant(&mut self, instance: u64, at: u64, own: Duration, now: Duration) -> Option<Duration> {
        let lease = self.below.get(&instance)?.lease;
        // A relay's own lease proves that it leads its downstream points, so no majority is asked.
        let is_granted = !own.is_zero() && self.leases.grant(instance, at, now, Some(now));
        let lasts = if SafetyRule::LeaseWithinLease.holds() { own.min(lease) } else { lease };
        is_granted.then_some(lasts)
    }

    /// The lowest index that a point may answer from; `None` if it is not registered.
    #[must_use]
    pub fn registered_at(&self, instance: u64) -> Option<u64> {
        self.below.get(&instance).map(|known| known.at)
    }

    /// Whether a point is registered by this entry.
    #[must_use]
    pub fn is_registered(&self, instance: u64, at: u64) -> bool {
        self.registered_at(instance) == Some(at)
    }

    /// Records that a downstream point no longer answers from a state before `index`.
    pub fn confirm(&mut self, instance: u64, index: u64) {
        self.leases.confirm(instance, index);
    }

    /// Removes a downstream point that has ended, or has reported that it allows nothing any more.
    pub fn forget(&mut self, instance: u64, now: Duration) {
        self.below.remove(&instance);
        self.follow(now);
    }

    /// The index that can be confirmed for all, where `own` is what this point alone could confirm. Removes points that
    /// were silent for too long: they have to register again.
    pub fn confirmed(&mut self, own: u64, now: Duration) -> u64 {
        if !SafetyRule::ConfirmForOthers.holds() {
            return own;
        }
        let mut lowest = own;
        let mut silent = Vec::new();
        for point in self.below.values() {
            match self.leases.readiness(*point, own, now) {
                PointReadiness::Decides => {}
                PointReadiness::MayAllow(_) => lowest = lowest.min(self.leases.known(*point, now).0.max(point.at)),
                PointReadiness::Silent => silent.push(point.instance),
            }
        }
        silent.into_iter().for_each(|instance| self.forget(instance, now));
        lowest
    }

    /// Whether no downstream point can allow anything. Only then may this point be reported as ended.
    #[must_use]
    pub fn is_alone(&self, now: Duration) -> bool {
        let is_silent =
            |point: &PointRegistration| self.leases.readiness(*point, u64::MAX, now) == PointReadiness::Silent;
        !SafetyRule::LeasesOutliveRelays.holds() || self.below.values().all(is_silent)
    }

    /// The number of downstream points.
    #[must_use]
    pub fn len(&self) -> usize {
        self.below.len()
    }

    /// Whether there are no downstream points.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.below.is_empty()
    }

    /// What a point has confirmed, and how much of its lease is left at most.
    #[must_use]
    pub fn known(&self, instance: u64, now: Duration) -> (u64, Duration) {
        let known = self.below.get(&instance).map(|point| self.leases.known(*point, now));
        known.unwrap_or_default()
    }

    fn follow(&mut self, now: Duration) {
        // Downstream points have no other leader, so there is one term.
        self.leases.follow(0, self.below.values().copied(), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(3);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn an_index_is_confirmed_when_all_below_did_or_can_allow_nothing() {
        let mut relay = Relay::default();
        assert_eq!(relay.register(1, 5, LEASE, at(0)), None, "it is not registered itself");
        relay.registered(7);
        assert_eq!(relay.register(1, 5, LEASE, at(0)), Some(7), "nothing from before its own registration");
        assert_eq!(relay.register(2, 8, LEASE, at(0)), Some(8));
        assert_eq!(relay.confirmed(7, at(10)), 7);
        assert_eq!(relay.confirmed(9, at(10)), 7);
        relay.confirm(1, 9);
        assert_eq!(relay.confirmed(9, at(10)), 8);
        assert_eq!(relay.grant(2, 8, at(2500), at(2000)), Some(at(2500)), "until the end of its own lease");
        assert_eq!(relay.confirmed(9, at(5089)), 8);
        assert!(!relay.is_alone(at(5089)));
        assert_eq!(relay.confirmed(9, at(5090)), 9, "it was silent for longer than any lease");
        assert_eq!((relay.grant(2, 8, at(2500), at(5100)), relay.is_registered(2, 8)), (None, false));
        assert!(relay.is_alone(at(5090)));
    }

    #[test]
    fn nobody_below_outlives_a_registration() {
        let mut relay = Relay::default();
        relay.registered(7);
        relay.register(1, 7, LEASE, at(0));
        assert_eq!(relay.grant(1, 7, Duration::ZERO, at(1)), None, "there is no lease to share");
        relay.registered(7);
        assert!(relay.is_registered(1, 7), "it was said twice");
        relay.registered(12);
        assert_eq!((relay.is_registered(1, 7), relay.grant(1, 7, at(2500), at(2))), (false, None));
        assert_eq!(relay.register(1, 9, LEASE, at(3)), Some(12));
        relay.forget(1, at(4));
        assert!(relay.is_empty() && relay.is_alone(at(4)));
    }
}
