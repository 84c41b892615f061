//! The consistency levels, awaited writes, and watches.

mod atomic_reads;
mod defaults;
mod enforcement;
mod floors;
mod freshness;
mod idempotency;
mod local_reads;
mod new_enemy;
mod staleness;
mod watch;
