//! Read leases: when a node may answer a linearizable read from its own state, and when a write may be answered. Leader
//! and lease holder are state machines without clock, disk and network, so that a model checker runs the product's own
//! code.
//!
//! Example: a node in a distant region holds a lease. Each write waits until that node has applied it, so the node can read
//! locally.
//!
//! An index is *stable* when every process that may hold a lease has applied it. The guarantee: a read under a lease sees every
//! index that was stable when it began. So nothing may be shown as done before it is stable, by a write or by a read.
//!
//! - A holder is registered in the log before it gets a lease, and stays registered until it has dropped the lease, or until a
//!   leader has waited the lease out and *evicted* (unregistered) the holder. A holder answers from no state before its
//!   registration.
//! - So [`stable_index`] follows from the log and from what holders have reported. It needs no clock and no leadership, and
//!   what was stable stays so.
//! - The leader's [`LeaseGrantor`] knows these reports, and until when each holder may have a lease.
//! - A [`LeaseHolder`] knows whether its lease is usable.
//!
//! [`Mutant::READ_LEASES`](crate::mutant::Mutant::READ_LEASES) lists the rules that the guarantee depends on.
//! Clocks may differ by [`DRIFT_PERCENT`](super::DRIFT_PERCENT) in speed.

use std::time::Duration;

mod grantor;
mod holder;
#[cfg(test)]
mod model_check;
#[cfg(test)]
mod tests;

pub use grantor::{HolderRegistration, LeaseGrantor, LeaseRefusal};
pub use holder::{ClockReading, LeaseHolder};

/// How long a read lease lasts, from its holder's request. The log does not record it: another length needs a feature level.
pub const READ_LEASE: Duration = Duration::from_secs(3);

/// The stable index, for a node that has applied `applied`. `holders` has, for each holder that is registered at that index or
/// at a later one, an index before which it no longer answers: its registration, or what it has reported.
///
/// A holder that is registered later still answers from no state before its registration, which is after `applied`.
pub fn stable_index(applied: u64, holders: impl IntoIterator<Item = u64>) -> u64 {
    holders.into_iter().fold(applied, u64::min)
}
