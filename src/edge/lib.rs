//! Decisions beside the application: holds a part of the relationships in memory, follows the cluster by one stream,
//! and answers for as long as its lease lasts. Must not know the server's crate.
//!
//! A Rust service links this crate and gets answers without the network:
//!
//! ```no_run
#![doc = include_str!("examples/in_process.rs")]
//! ```
//!
//! `quorate edge run` is the same as a separate process, with the protocols of [`serve`].

mod call_record;
mod clock;
mod cluster_client;
mod disk_copy;
mod divergence;
mod downstream;
mod edge;
mod forwarding;
mod lease_session;
mod metrics;
mod missing_definitions;
mod partial_replica;
mod queries;
mod server;
mod staleness;
mod state;
#[cfg(test)]
mod testing;
mod upstream;

pub use cluster_client::ClusterEndpoints;
pub use downstream::Keyring;
pub use edge::Edge;
pub use edge::Settings;
pub use edge::{NotReady, NotReadyReason};
pub use partial_replica::{PartialReplica, PartialReplicaError, PartialReplicaState};
pub use queries::{Answer, NoAnswer};
pub use quorate_core::engine::CheckItem;
pub use quorate_core::schema::{PointLimits, Question};
pub use server::{Certificate, EdgeListener, EdgeServices, TlsError, TlsFiles, serve};
