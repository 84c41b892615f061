//! Members, elections, snapshots, clocks and upgrades.

mod address_changes;
mod apply_panic;
mod clock_jumps;
mod copies_in_a_minority;
mod cut_off_node;
mod fencing;
mod forwarding;
mod identity;
mod leader_failover;
mod listed_peers;
mod members;
mod recover;
mod regions;
mod slow_leader;
mod snapshot;
mod upgrade;
