//! Tests a cluster of real processes by fault injection, and checks what it answered.
//!
//! A run makes a *history* (every request and its answer, with times of one clock) and a *log* (what the cluster
//! reports as committed). [`check`] compares both with the consistency contract, by an oracle of its own. Nothing here
//! links the product: an oracle that shares code with what it checks repeats its mistakes.

pub mod check;
pub mod cluster;
pub mod history;
mod monitor;
pub mod nemesis;
pub mod oracle;
pub mod report;
pub mod runner;
pub mod workload;

#[cfg(test)]
mod synthetic_record;
