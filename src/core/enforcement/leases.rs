//! The leader's table of enforcement points (processes, such as edges, that answer checks from their own copy of the
//! data): the log index that each point has confirmed, and until when it may hold a lease. A point whose lease has
//! certainly expired is then *evicted* by a log entry: it allows nothing until it registers again, and no write waits
//! for it.
//!
//! The table is in memory. The facts that must outlive a leader are in the log: which points are registered, and which
//! are evicted.

use std::collections::BTreeMap;
use std::time::Duration;

use super::DRIFT_PERCENT;
use crate::mutant::Mutant;

/// A registered point, as recorded in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PointRegistration {
    pub instance: u64,
    /// The entry that registered the point. The point answers from no state before that entry.
    pub at: u64,
    pub lease: Duration,
}

/// The status of a point for a write that waits until the point decides by the write's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointReadiness {
    /// The point no longer answers from a state without the write.
    Decides,
    /// The point may still allow something without the write, for at most this long unless it renews its lease.
    MayAllow(Duration),
    /// The point was silent for longer than a lease lasts: it can allow nothing, and is to be evicted in the log.
    Silent,
}

/// What a leader knows of the points in one term.
///
/// Each `now` is the time since some fixed moment, by this node's monotonic clock. If that clock stops while the
/// machine sleeps, the leader waits longer, which does no harm.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LeaseTable {
    term: u64,
    points: BTreeMap<u64, PointLease>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct PointLease {
    /// The entry of its registration. A new registration resets the rest.
    at: u64,
    /// When the last granted renewal arrived; or since when the leader has known the point.
    renewed: Option<Duration>,
    confirmed: u64,
    /// Whether it is being evicted.
    evicted: bool,
}

impl LeaseTable {
    /// Updates the points from the log, in the term of this leader. A new term discards all earlier knowledge: another
    /// leader may have granted each point a lease a moment ago.
    pub fn follow(&mut self, term: u64, registered: impl IntoIterator<Item = PointRegistration>, now: Duration) {
        if term != self.term {
            let kept =
                if Mutant::PointGivenUpLate.is_on() { std::mem::take(&mut self.points) } else { BTreeMap::new() };
            *self = Self { term, points: kept };
        }
        let before = std::mem::take(&mut self.points);
        let just_renewed = if Mutant::LeasesEndWithLeader.is_on() { None } else { Some(now) };
        self.points = registered
            .into_iter()
            .map(|PointRegistration { instance, at, lease: _ }| {
                let fresh = PointLease { at, renewed: just_renewed, confirmed: 0, evicted: false };
                (instance, before.get(&instance).copied().filter(|known| known.at == at).unwrap_or(fresh))
            })
            .collect();
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    /// Decides whether to grant a renewal that arrived at `arrived`. A renewal is for one registration, made by the entry `at`:
    /// a point that was registered again may have an older renewal under way, and answer from an older state until it learns of
    /// the new registration.
    ///
    /// `asked` is when a majority was asked whether this node leads, and `None` unless the majority confirmed it. The state
    /// that this table follows must have been read after `asked`.
    pub fn grant(&mut self, instance: u64, at: u64, arrived: Duration, asked: Option<Duration>) -> bool {
        let asked = if Mutant::LeaseWithoutMajority.is_on() { Some(arrived) } else { asked };
        if asked.is_none_or(|asked| asked < arrived) {
            return false;
        }
        let Some(known) = self.registered(instance, at).filter(|known| !known.evicted) else { return false };
        known.renewed = known.renewed.max(Some(arrived));
        true
    }

    /// Records that a point no longer answers from a state before `index`. That stays true, whoever leads.
    pub fn confirm(&mut self, instance: u64, index: u64) {
        if let Some(known) = self.points.get_mut(&instance) {
            known.confirmed = known.confirmed.max(index);
        }
    }

    /// The status of a point for the write at `index`.
    pub fn readiness(&self, point: PointRegistration, index: u64, now: Duration) -> PointReadiness {
        let known = self.points.get(&point.instance).filter(|known| known.at == point.at);
        if point.at >= index || known.is_some_and(|known| known.confirmed >= index) {
            return PointReadiness::Decides;
        }
        // A point that is not in this table yet may have renewed its lease just now.
        let left = known.map_or(max_lease_remainder(point.lease), |known| left(known, point.lease, now));
        if Mutant::SilentPointIgnored.is_on() {
            return PointReadiness::Silent;
        }
        if left.is_zero() { PointReadiness::Silent } else { PointReadiness::MayAllow(left) }
    }

    /// Stops granting renewals for this registration in this term, since the entry that evicts it is on its way.
    pub fn evict(&mut self, instance: u64, at: u64) {
        if let Some(known) = self.registered(instance, at) {
            known.evicted = true;
        }
    }

    /// Undoes [`LeaseTable::evict`], once it is certain that the eviction entered no log.
    pub fn keep(&mut self, instance: u64, at: u64) {
        if let Some(known) = self.registered(instance, at) {
            known.evicted = false;
        }
    }

    fn registered(&mut self, instance: u64, at: u64) -> Option<&mut PointLease> {
        self.points.get_mut(&instance).filter(|known| known.at == at)
    }

    /// What the point confirmed, and how much of its lease is left by this node's clock.
    pub fn known(&self, point: PointRegistration, now: Duration) -> (u64, Duration) {
        let known = self.points.get(&point.instance).filter(|known| known.at == point.at);
        known.map_or((0, Duration::ZERO), |known| {
            let age = known.renewed.map_or(Duration::MAX, |renewed| now.saturating_sub(renewed));
            (known.confirmed, point.lease.saturating_sub(age))
        })
    }

    /// Lets time pass under a clock that stays at `now`. Leases that have ended become equal.
    #[cfg(test)]
    pub(super) fn age(&mut self, by: Duration, lease: Duration, now: Duration) {
        for known in self.points.values_mut() {
            known.renewed = known.renewed.map(|renewed| renewed.saturating_sub(by));
            if left(known, lease, now).is_zero() {
                known.renewed = None;
            }
        }
    }
}

/// How long a point can hold the lease of a renewal that arrived just now.
fn max_lease_remainder(lease: Duration) -> Duration {
    if Mutant::LeaseWithoutMargin.is_on() {
        return lease;
    }
    lease + lease * DRIFT_PERCENT / 100
}

fn left(known: &PointLease, lease: Duration, now: Duration) -> Duration {
    known.renewed.map_or(Duration::ZERO, |renewed| (renewed + max_lease_remainder(lease)).saturating_sub(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(3);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn point(instance: u64, at: u64) -> PointRegistration {
        PointRegistration { instance, at, lease: LEASE }
    }

    #[test]
    fn a_write_waits_for_a_point_until_it_confirms_or_can_allow_nothing() {
        let mut leases = LeaseTable::default();
        let one = point(1, 5);
        leases.follow(2, [one], at(1000));
        assert_eq!(leases.readiness(one, 5, at(1000)), PointReadiness::Decides, "it was registered later");
        assert_eq!(
            leases.readiness(one, 6, at(1000)),
            PointReadiness::MayAllow(at(3090)),
            "another leader may have renewed it"
        );
        leases.confirm(1, 6);
        assert_eq!(leases.readiness(one, 6, at(1000)), PointReadiness::Decides);
        assert!(leases.grant(1, 5, at(2000), Some(at(2000))));
        assert_eq!(leases.readiness(one, 7, at(5089)), PointReadiness::MayAllow(at(1)));
        assert_eq!(leases.readiness(one, 7, at(5090)), PointReadiness::Silent);
        assert_eq!(leases.known(one, at(4000)), (6, at(1000)));
    }

    #[test]
    fn a_renewal_needs_a_confirmed_leader_and_a_registered_point() {
        let mut leases = LeaseTable::default();
        let one = point(1, 5);
        leases.follow(2, [one], at(0));
        assert!(!leases.grant(1, 5, at(10), None), "no majority said so");
        assert!(!leases.grant(1, 5, at(10), Some(at(9))), "it said so before");
        assert!(!leases.grant(2, 5, at(10), Some(at(10))), "nobody knows it");
        leases.evict(1, 5);
        assert!(!leases.grant(1, 5, at(10), Some(at(10))));
        leases.keep(1, 5);
        assert!(leases.grant(1, 5, at(10), Some(at(10))));
        leases.evict(1, 5);
        leases.follow(2, [], at(20));
        assert!(!leases.grant(1, 5, at(20), Some(at(20))));
        leases.follow(2, [point(1, 9)], at(30));
        assert!(!leases.grant(1, 5, at(30), Some(at(30))), "it does not know that it was given up");
        leases.evict(1, 5);
        assert!(leases.grant(1, 9, at(30), Some(at(30))), "it was registered again");
    }

    #[test]
    fn renewals_and_confirmations_of_an_earlier_term_do_not_count() {
        let mut leases = LeaseTable::default();
        let one = point(1, 5);
        leases.follow(2, [one], at(0));
        leases.evict(1, 5);
        assert_eq!(leases.readiness(one, 6, at(9000)), PointReadiness::Silent);
        leases.follow(4, [one], at(9000));
        assert_eq!((leases.term(), leases.readiness(one, 6, at(9000))), (4, PointReadiness::MayAllow(at(3090))));
        assert!(leases.grant(1, 5, at(9000), Some(at(9000))));
    }
}
