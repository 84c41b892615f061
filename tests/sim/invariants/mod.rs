//! The invariants of every run, each in its own file.

pub mod clock_jumps;
pub mod election_safety;
pub mod exactly_once;
pub mod expiration_grace;
pub mod fences;
mod known_index;
pub mod linearizable_answers;
pub mod linearizable_registers;
pub mod log_matching;
pub mod monotonic_zookies;
pub mod no_new_enemy;
pub mod one_process;
pub mod predecessors;
pub mod read_leases;
pub mod staleness;
pub mod store_isolation;
pub mod suspended_stay_out;
pub mod watch_completeness;
