//! Integration tests: real node processes on loopback, killed, paused and restarted, used only through the public API.
//!
//! Few clusters run at a time (`harness/turn.rs`): three nodes keep a small machine busy, and elections have time
//! limits. A test polls for its condition with a time limit, instead of sleeping. The tests should not depend on the
//! product's internals: they use the generated clients, and a few types for formats such as zookies and audit files.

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
