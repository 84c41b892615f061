//! The lease state of a *relay*: an enforcement point (a process that answers checks from its own copy of the data)
//! that serves downstream points, such as the edge of a data centre with an edge on each gateway below it. The relay
//! grants their leases, and *confirms* log indexes to the leader for all of them: it promises that none answers from
//! older data.
//!
//! Invariants: a relay confirms an index only when each downstream point has confirmed it or has no lease; and no lease that a
//! relay grants outlasts its own. So a leader that evicts the relay has waited for all its points. This
//! also covers the leases of an earlier registration, since the relay may return to the leader that granted its earlier
//! lease.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{LeaseTable, PointReadiness, PointRegistration};
use crate::mutant::Mutant;

/// What one process of a point knows of its downstream points.
///
/// Each `now` is by the clock of the [`EnforcementPoint`](super::EnforcementPoint).
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Relay {
    /// The latest entry that ever registered this point itself: no downstream point answers from a state before that.
    from: u64,
    is_registered: bool,
    leases: LeaseTable,
    below: BTreeMap<u64, PointRegistration>,
    /// Downstream points that lost their registration while their leases lasted.
    former: BTreeMap<u64, FormerLease>,
}

/// A lease that is not renewed any more, but may still be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct FormerLease {
    /// Its holder answers from no state before this index.
    confirmed: u64,
    /// When it has certainly ended.
    end: Duration,
}

impl Relay {
    /// Records that the entry at `registered_at` registered this point. After a later entry than before, all downstream
    /// points must register again: writes in between may have waited for none of them. An earlier one changes nothing,
    /// since this point may still have the lease of the later one.
    pub fn registered(&mut self, registered_at: u64, now: Duration) {
        if registered_at > self.from {
            self.evicted(now);
            self.from = registered_at;
        }
        self.is_registered = true;
    }

    /// Records that this point is not registered any more, and so none of its downstream points.
    pub fn evicted(&mut self, now: Duration) {
        self.former.retain(|_, former| former.end > now);
        for point in std::mem::take(&mut self.below).into_values() {
            if Mutant::RelayForgetsFollowers.is_on() {
                break;
            }
            if let PointReadiness::MayAllow(left) = self.leases.readiness(point, u64::MAX, now) {
                let confirmed = self.leases.known(point, now).0.max(point.at);
                let end = now + left;
                let former = self.former.entry(point.instance).or_insert(FormerLease { confirmed, end });
                *former = FormerLease { confirmed: former.confirmed.min(confirmed), end: former.end.max(end) };
            }
        }
        self.is_registered = false;
        self.follow(now);
    }

    /// Records that this point follows another cluster, whose indexes cannot be compared with those so far.
    pub fn reset(&mut self, now: Duration) {
        self.evicted(now);
        self.from = 0;
        self.former.values_mut().for_each(|former| former.confirmed = 0);
    }

    /// Registers a downstream point, whose leases last for at most `lease`; `index` is that of the newest state here.
    /// Returns the lowest index that it may answer from; `None` while this point is not registered itself.
    pub fn register(&mut self, instance: u64, index: u64, lease: Duration, now: Duration) -> Option<u64> {
        let from = self.is_registered.then_some(self.from);
        let at = if Mutant::PointAnswersFromBefore.is_on() { index } else { index.max(from?) };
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
        let lasts = if Mutant::LeaseOutlastsRelay.is_on() { lease } else { own.min(lease) };
        is_granted.then_some(lasts)
    }

    /// The lowest index that a point may answer from; `None` if it is not registered.
    pub fn registered_at(&self, instance: u64) -> Option<u64> {
        self.below.get(&instance).map(|known| known.at)
    }

    /// Whether a point is registered by this entry.
    pub fn is_registered(&self, instance: u64, at: u64) -> bool {
        self.registered_at(instance) == Some(at)
    }

    /// Records that a downstream point no longer answers from a state before `index`.
    pub fn confirm(&mut self, instance: u64, index: u64) {
        self.leases.confirm(instance, index);
        if let Some(former) = self.former.get_mut(&instance) {
            former.confirmed = former.confirmed.max(index);
        }
    }

    /// Removes a downstream point that has ended, or has reported that it allows nothing any more.
    pub fn forget(&mut self, instance: u64, now: Duration) {
        self.below.remove(&instance);
        self.former.remove(&instance);
        self.follow(now);
    }

    /// The index that can be confirmed for all, where `own` is what this point alone could confirm. Removes points that
    /// were silent for too long: they have to register again.
    pub fn confirmed(&mut self, own: u64, now: Duration) -> u64 {
        if Mutant::RelayConfirmsAlone.is_on() {
            return own;
        }
        self.former.retain(|_, former| former.end > now);
        let mut lowest = self.former.values().map(|former| former.confirmed).fold(own, u64::min);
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
    pub fn is_alone(&self, now: Duration) -> bool {
        let mut instances = self.below.keys().chain(self.former.keys());
        if Mutant::LeasesEndWithRelay.is_on() {
            return true;
        }
        instances.all(|instance| self.is_silent(*instance, now))
    }

    /// Whether every lease that this point granted to a downstream point has ended.
    pub fn is_silent(&self, instance: u64, now: Duration) -> bool {
        let has_ended =
            |point: &PointRegistration| self.leases.readiness(*point, u64::MAX, now) == PointReadiness::Silent;
        self.below.get(&instance).is_none_or(has_ended)
            && self.former.get(&instance).is_none_or(|former| former.end <= now)
    }

    /// The number of downstream points.
    pub fn len(&self) -> usize {
        self.below.len()
    }

    /// Whether there are no downstream points.
    pub fn is_empty(&self) -> bool {
        self.below.is_empty()
    }

    /// What a point has confirmed, and how much of its lease is left at most.
    pub fn known(&self, instance: u64, now: Duration) -> (u64, Duration) {
        let known = self.below.get(&instance).map(|point| self.leases.known(*point, now));
        known.unwrap_or_default()
    }

    /// Lets time pass under a clock that stays at `now`. Leases that have ended become equal.
    #[cfg(test)]
    pub(super) fn age(&mut self, by: Duration, lease: Duration, now: Duration) {
        self.leases.age(by, lease, now);
        self.former.values_mut().for_each(|former| former.end = former.end.saturating_sub(by));
        self.former.retain(|_, former| former.end > now);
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
        relay.registered(7, at(0));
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
    fn no_downstream_point_outlives_the_registration_of_its_relay() {
        let mut relay = Relay::default();
        relay.registered(7, at(0));
        relay.register(1, 7, LEASE, at(0));
        assert_eq!(relay.grant(1, 7, Duration::ZERO, at(1)), None, "there is no lease to share");
        relay.registered(7, at(1));
        assert!(relay.is_registered(1, 7), "it was said twice");
        relay.registered(12, at(2));
        assert_eq!((relay.is_registered(1, 7), relay.grant(1, 7, at(2500), at(2))), (false, None));
        assert_eq!(relay.register(1, 9, LEASE, at(3)), Some(12));
        relay.forget(1, at(4));
        assert!(relay.is_empty() && relay.is_alone(at(4)));
    }

    #[test]
    fn a_lease_is_waited_for_whatever_becomes_of_the_registration() {
        let changes: [fn(&mut Relay); 2] = [|relay| relay.registered(8, at(1500)), |relay| relay.evicted(at(1500))];
        for change in changes {
            let mut relay = Relay::default();
            relay.registered(7, at(0));
            relay.register(1, 7, LEASE, at(0));
            assert!(relay.grant(1, 7, LEASE, at(1000)).is_some());
            change(&mut relay);
            relay.registered(7, at(2000));
            assert_eq!((relay.confirmed(9, at(4089)), relay.is_alone(at(4089))), (7, false));
            let mut told = relay.clone();
            told.confirm(1, 9);
            assert_eq!(told.confirmed(9, at(4089)), 9, "a confirmation counts under any registration");
            assert_eq!((relay.confirmed(9, at(4090)), relay.is_alone(at(4090))), (9, true));
        }
    }

    #[test]
    fn an_earlier_registration_lowers_no_bound_but_another_cluster_does() {
        let mut relay = Relay::default();
        relay.registered(12, at(0));
        relay.registered(7, at(0));
        assert_eq!(relay.register(1, 9, LEASE, at(0)), Some(12));
        relay.reset(at(1));
        relay.registered(3, at(1));
        assert_eq!((relay.register(2, 4, LEASE, at(1)), relay.confirmed(4, at(1))), (Some(4), 0));
    }
}
