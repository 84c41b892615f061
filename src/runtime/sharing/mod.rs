//! How clients share a node: who a client is, the rule for limits that all clients share, and who uses the node most.
//!
//! Must not know which calls exist, nor what a limit counts.

mod client;
mod fair_limit;
mod recent_use;

pub use client::Client;
pub use fair_limit::{Claim, FairLimit};
pub use recent_use::{ClientUse, count_cpu, count_refusal, heaviest_clients};
