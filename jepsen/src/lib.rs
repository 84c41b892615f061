//! Jepsen-style chaos tests: injects faults into a cluster of real processes, and checks the cluster's answers.
//!
//! A run records a history (every request and its answer, timed by one clock) and a log (the changes that the cluster
//! reports as committed). [`check`] compares both with the consistency contract, using an oracle (a naive reference
//! evaluator). This crate does not link the product: an oracle that shared its code would repeat its mistakes.

pub mod check;
pub mod cluster;
mod ending;
pub mod history;
mod monitor;
pub mod nemesis;
pub mod oracle;
pub mod report;
pub mod runner;
pub mod workload;

#[cfg(test)]
mod synthetic_record;
