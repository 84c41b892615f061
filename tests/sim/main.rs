//! The seeded simulation: clusters of the product's own code on simulated disks, network and clocks, a process per
//! seed.
//!
//! - `cargo test --test sim`: the kept seeds, and a few hundred more.
//! - `QUORATE_SIM_SEEDS=5000 cargo test --test sim`: so many more; `QUORATE_SIM_FIRST=1000` begins there.
//! - `QUORATE_SIM_FIRST=1000000000000 cargo test --test sim`: the seeds from there on test liveness under permanent faults.
//! - `QUORATE_SIM_FIRST=2000000000000 cargo test --test sim`: the seeds from there on test that a healthy leader stays.
//! - `QUORATE_SIM_FIRST=3000000000000 cargo test --test sim`: the seeds from there on test changes of the members.
//! - `QUORATE_SIM_FIRST=4000000000000 cargo test --test sim`: the seeds from there on create and remove cluster keys.
//! - `QUORATE_SIM_SEED=123 cargo test --test sim`: one seed, with its trace.
//! - `QUORATE_SIM_MUTANTS= cargo test --test sim`: against deliberate bugs, each of which must be found; with `lease,rows`,
//!   against those whose names have such a word. `QUORATE_MUTANT` and a seed give one run against one bug.
//!
//! A run is a function of its seed: all of a process's randomness comes from it (`entropy.c` is preloaded), its one thread
//! decides the order of everything, and no clock of the machine is read. A seed that failed is kept in `seeds/`, named after
//! the invariant that it broke, and is run ever after.

mod client;
mod cluster_keys;
mod disk;
mod enforcement_points;
mod faults;
mod feature_levels;
mod history;
mod invariants;
mod links;
mod liveness;
mod local_reads;
mod log_streams;
mod lost_volumes;
mod member_changes;
mod model;
mod mutants;
mod net;
mod node;
mod observer;
mod registers;
mod renewals;
mod replacements;
mod rollouts;
mod run;
mod schema_versions;
mod seeds;
mod slow_disks;
mod sources;
mod stability;
mod stale_names;
mod stores;
mod suspensions;
mod time_repair;
mod trace;
mod uplinks;
mod volumes;
mod watcher;
mod workload;
mod write_bursts;
mod wrong_boots;

use std::process::ExitCode;

fn main() -> ExitCode {
    let names_seeds = ["QUORATE_SIM_SEED", "QUORATE_SIM_SEEDS"].into_iter().any(|name| std::env::var(name).is_ok());
    match std::env::var("QUORATE_SIM_DIR") {
        Ok(dir) => seeds::child(dir.as_ref()),
        Err(_) if std::env::var("QUORATE_SIM_MUTANTS").is_ok() && !names_seeds => mutants::parent(),
        Err(_) => seeds::parent(),
    }
}
