//! Integration tests: real node processes on loopback, killed, paused and restarted, used only through the public API.
//!
//! Few clusters run at a time (`harness/turn.rs`): three nodes keep a small machine busy, and elections have time
//! limits. Nothing waits by sleeping: a test polls for its condition, with a time limit. Must not
//! know the product's internals: apart from the generated clients, nothing of the library is used.

mod harness;

mod api;
mod backups;
mod cluster;
mod commands;
mod connect;
mod consistency;
#[path = "../../benches/consistency/cost.rs"]
mod cost;
mod data;
mod edges;
mod load;
mod monitoring;
mod schemas;
mod security;
mod storage;
