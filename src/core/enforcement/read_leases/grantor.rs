//! The leader's side of read leases, which let a node (the *holder*) answer linearizable reads locally. Records each
//! holder's applied index, grants leases, and finds the silent holders to *evict* (unregister after their lease has
//! ended). A lease has a *floor*: the index that the holder must apply before it uses the lease.
//!
//! Holders are kept in a [`LeaseTable`] of their own. A silent holder keeps the *stable index* (the index that all
//! holders have applied) from advancing until the log entry that evicts it is applied; that entry is valid only in the
//! term in which its lease was waited out.

use std::time::Duration;

use super::{READ_LEASE, stable_index};
use crate::enforcement::{DRIFT_PERCENT, LeaseTable, PointReadiness, PointRegistration};
use crate::mutant::Mutant;

/// A registered holder, as recorded in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct HolderRegistration {
    pub instance: u64,
    /// The entry that registered it. It answers from no state before that entry.
    pub at: u64,
}

impl HolderRegistration {
    fn as_point(self) -> PointRegistration {
        // Without the rule, the table's margin only makes up for what is missing here.
        let lease =
            if Mutant::ReadLeaseWithoutMargin.is_on() { READ_LEASE * 100 / (100 + DRIFT_PERCENT) } else { READ_LEASE };
        PointRegistration { instance: self.instance, at: self.at, lease }
    }
}

/// Why a request for a lease is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseRefusal {
    /// No majority has confirmed the leader.
    NotConfirmed,
    /// The holder lacks an entry for which writes have waited long enough.
    Behind,
    /// The holder is not registered, or is being evicted.
    Evicted,
}

/// What a leader knows of the holders in one term. Each `now` is the time since some fixed moment, by its monotonic clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LeaseGrantor {
    leases: LeaseTable,
    holders: Vec<HolderRegistration>,
}

impl LeaseGrantor {
    /// Updates the holders from the log, in the term of this leader. A new term discards all earlier knowledge.
    pub fn follow(&mut self, term: u64, holders: impl IntoIterator<Item = HolderRegistration>, now: Duration) {
        self.holders = holders.into_iter().collect();
        let forgets = Mutant::ReadLeasesEndWithLeader.is_on() && term != self.term();
        let renewed = if forgets { now.saturating_sub(2 * READ_LEASE) } else { now };
        self.leases.follow(term, self.holders.iter().map(|holder| holder.as_point()), renewed);
    }

    pub fn term(&self) -> u64 {
        self.leases.term()
    }

    fn holder(&self, instance: u64) -> Option<HolderRegistration> {
        self.holders.iter().copied().find(|holder| holder.instance == instance)
    }

    /// Records that a holder has applied `index`. Returns whether it is registered: if not, nothing was recorded.
    pub fn report(&mut self, instance: u64, index: u64) -> bool {
        self.leases.confirm(instance, index);
        self.holder(instance).is_some()
    }

    /// The index before which a holder no longer answers.
    pub fn reported(&self, holder: HolderRegistration) -> u64 {
        self.leases.known(holder.as_point(), Duration::ZERO).0.max(holder.at)
    }

    /// How much of a holder's lease is left at most, by this node's clock.
    pub fn remainder(&self, holder: HolderRegistration, now: Duration) -> Duration {
        self.leases.known(holder.as_point(), now).1
    }

    /// The stable index. The holders must have been read at `applied`, or later.
    pub fn stable(&self, applied: u64) -> u64 {
        stable_index(applied, self.holders.iter().map(|holder| self.reported(*holder)))
    }

    /// Decides about a request that arrived at `arrived`. The holder must have reported `due`. Returns the lease's
    /// floor: `committed`, the commit index of the confirmation, unless the holder's registration was committed after that.
    ///
    /// `is_confirmed` says that a majority has confirmed this leader, in this term, after the request arrived. The holders must
    /// have been read from a state with all entries of earlier terms, which may have evicted this one.
    pub fn grant(
        &mut self,
        instance: u64,
        arrived: Duration,
        is_confirmed: bool,
        committed: u64,
        due: u64,
    ) -> Result<u64, LeaseRefusal> {
        let is_confirmed = if Mutant::ReadLeaseWithoutMajority.is_on() { true } else { is_confirmed };
        if !is_confirmed {
            return Err(LeaseRefusal::NotConfirmed);
        }
        let holder = self.holder(instance).ok_or(LeaseRefusal::Evicted)?;
        if self.reported(holder) < due {
            return Err(LeaseRefusal::Behind);
        }
        let floor = if Mutant::ReadLeaseBeforeRegistration.is_on() { committed } else { committed.max(holder.at) };
        if self.leases.grant(instance, holder.at, arrived, Some(arrived)) {
            Ok(floor)
        } else {
            Err(LeaseRefusal::Evicted)
        }
    }

    /// For how long a holder may still have a lease, unless it renews it.
    fn patience(&self, holder: HolderRegistration, now: Duration) -> Duration {
        match self.leases.readiness(holder.as_point(), u64::MAX, now) {
            PointReadiness::MayAllow(left) => left,
            PointReadiness::Silent => Duration::ZERO,
            // It has reported the last index that there can be, so its word is worth nothing.
            PointReadiness::Decides => READ_LEASE,
        }
    }

    /// The time until the first lease has certainly ended; `None` without holders.
    pub fn next_expiry(&self, now: Duration) -> Option<Duration> {
        self.holders.iter().map(|holder| self.patience(*holder, now)).min()
    }

    /// The holders whose leases have certainly ended. They get no other in this term, and are to be evicted in the log.
    pub fn evict_silent(&mut self, now: Duration) -> Vec<HolderRegistration> {
        let silent: Vec<_> =
            self.holders.iter().copied().filter(|holder| self.patience(*holder, now).is_zero()).collect();
        for holder in &silent {
            self.leases.evict(holder.instance, holder.at);
        }
        silent
    }

    /// Lets time pass under a clock that stays at `now`.
    #[cfg(test)]
    pub(super) fn age(&mut self, by: Duration, now: Duration) {
        self.leases.age(by, HolderRegistration { instance: 0, at: 0 }.as_point().lease, now);
    }
}
