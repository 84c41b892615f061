//! The revocation barrier: a lease protocol that decides when an enforcement point may allow a request, and when a
//! write that waits for all points may be acknowledged. Both sides are state machines without clock, disk and network,
//! so that `tests/sim` and a model checker run the product's own code.
//!
//! An *enforcement point* (or point) is a process that answers checks from its own copy of the data, such as an edge. Example:
//! a revocation commits at index 40. One edge confirms that index; another is cut off, so the write waits until the lease of
//! that edge has expired. Only then is the write answered as *enforced*.
//!
//! The guarantee: from then on, no point allows anything that the data at the write's index denies.
//!
//! - An [`EnforcementPoint`] allows something only under a lease, and confirms the oldest state that its answers can still be
//!   from.
//! - The node that sends changes to a point tracks with [`DeliveryState`] which entries concern it, and confirms all others for
//!   it.
//! - The leader's [`LeaseTable`] tracks the index that each registered point *decides by* (answers from, at least), and
//!   until when it may hold a lease. A write waits until each point decides by the write's index, or can hold no lease
//!   any more.
//! - A [`Relay`] stands between the two: a point that serves downstream points.
//!
//! Only the wait for a silent point depends on a clock.
//! [`Mutant::BARRIER`](crate::mutant::Mutant::BARRIER) lists the rules that the guarantee depends on.
//! Clocks may differ by [`DRIFT_PERCENT`] in speed, and in nothing else.
//!
//! `read_leases` uses the same table for another guarantee: linearizable reads without a call to the leader.

mod ceiling;
mod delivery;
mod leases;
#[cfg(test)]
mod model_check;
mod point;
mod predecessor;
mod read_leases;
mod relay;

pub use ceiling::is_within_ceiling;
pub use delivery::DeliveryState;
pub use leases::{LeaseTable, PointReadiness, PointRegistration};
pub use point::{CheckGuard, EnforcementPoint};
pub use predecessor::Predecessor;
pub use read_leases::{
    ClockReading, HolderRegistration, LeaseGrantor, LeaseHolder, LeaseRefusal, READ_LEASE, stable_index,
};
pub use relay::Relay;

/// By how many percent the leader waits longer than a lease lasts, since its clock may go faster than the point's.
pub const DRIFT_PERCENT: u32 = 3;
