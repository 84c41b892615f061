//! The holder's side of read leases, which let a node (the *holder*) answer linearizable reads without asking the
//! leader. Keeps the leases that one process was granted. A lease is usable until it expires, once the node has applied
//! the lease's *floor*, a log index.
//!
//! All of this is in memory: a process that has just started has no lease, and counts as a new holder.

use std::time::Duration;

use super::READ_LEASE;
use crate::mutant::Mutant;

/// What the two clocks of a holder show, each since some fixed moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClockReading {
    /// The monotonic clock, with the time for which the machine slept.
    pub monotonic: Duration,
    /// The time of day. It may jump, so it only ever shortens a lease: after a host has frozen a virtual machine, it may be the
    /// only clock that shows it.
    pub time_of_day: Duration,
}

impl ClockReading {
    fn since(self, earlier: Self) -> Duration {
        self.monotonic.saturating_sub(earlier.monotonic).max(self.time_of_day.saturating_sub(earlier.time_of_day))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Lease {
    /// The index that the holder must have applied.
    floor: u64,
    start: ClockReading,
}

impl Lease {
    fn remainder(self, applied: u64, now: ClockReading) -> Duration {
        let applied = if Mutant::ReadLeaseWithoutFloor.is_on() { u64::MAX } else { applied };
        if applied < self.floor {
            return Duration::ZERO;
        }
        READ_LEASE.saturating_sub(now.since(self.start))
    }
}

/// The read leases of one process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct LeaseHolder {
    /// The number under which it asks for leases. None is used again once it was released, so the entry that releases it may
    /// arrive at any time.
    instance: Option<u64>,
    /// The lease that serves until the floor of the newest one is applied.
    earlier: Option<Lease>,
    newest: Option<Lease>,
}

impl LeaseHolder {
    /// A holder without a lease that asks under `instance`, a number that nobody has used.
    pub fn new(instance: u64) -> Self {
        Self { instance: Some(instance), earlier: None, newest: None }
    }

    /// The number under which it asks for leases, until it is released.
    pub fn instance(&self) -> Option<u64> {
        self.instance
    }

    /// Takes the lease that was asked for under `instance` at `asked`, and whose grant arrives `now`.
    pub fn accept(&mut self, instance: u64, floor: u64, asked: ClockReading, applied: u64, now: ClockReading) {
        if self.instance != Some(instance) {
            return;
        }
        let start = if Mutant::ReadLeaseFromReply.is_on() { now } else { asked };
        let replaced = self.newest.replace(Lease { floor, start });
        self.earlier = replaced.filter(|lease| lease.floor <= applied).or(self.earlier);
    }

    /// For how long the state at `applied` may be read without asking the leader; zero for not at all. A read takes both
    /// arguments after its request has arrived. It need not look again: it is linearized at that moment.
    pub fn remainder(&self, applied: u64, now: ClockReading) -> Duration {
        let leases = self.earlier.into_iter().chain(self.newest);
        leases.map(|lease| lease.remainder(applied, now)).max().unwrap_or_default()
    }

    /// Drops the leases, also those that are still on their way. Returns the instance that the log may now forget.
    pub fn release(&mut self) -> Option<u64> {
        std::mem::take(self).instance
    }

    /// Lets time pass under clocks that stay at `now`. Leases that have ended become equal.
    #[cfg(test)]
    pub(super) fn age(&mut self, by: ClockReading, now: ClockReading) {
        for slot in [&mut self.earlier, &mut self.newest] {
            let aged = slot.map(|lease| Lease { start: lease.start.before(by), ..lease });
            *slot = aged.filter(|lease| now.since(lease.start) < READ_LEASE);
        }
    }
}

#[cfg(test)]
impl ClockReading {
    /// What the clocks showed `by` earlier.
    pub(super) fn before(self, by: Self) -> Self {
        let monotonic = self.monotonic.saturating_sub(by.monotonic);
        Self { monotonic, time_of_day: self.time_of_day.saturating_sub(by.time_of_day) }
    }
}
