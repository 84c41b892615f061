//! An edge answers checks next to the application. It holds the relationships of chosen permissions in memory, receives changes
//! on one stream, and answers only while it holds a lease. A [`Question`] is one of these permissions, such as `document#view`.
//!
//! A Rust service links this crate and gets answers without the network:
//!
//! ```no_run
#![doc = include_str!("examples/in_process.rs")]
//! ```
//!
//! `quorate edge run` is the same as a separate process, with the protocols of [`serve`].

#![warn(missing_docs)] // Users import this crate.

mod answer;
mod call_record;
mod clock;
mod cluster_client;
mod departure;
mod disk_copy;
mod divergence;
mod downstream;
mod edge;
mod forwarding;
mod freshness;
mod lease_session;
mod metrics;
mod missing_definitions;
mod not_ready;
mod partial_replica;
mod queries;
mod server;
mod settings;
mod shared;
mod staleness;
mod state;
mod state_builder;
#[cfg(test)]
mod testing;
mod thread_pool;
mod upstream;

pub use answer::{Answer, NoAnswer};
pub use cluster_client::ClusterEndpoints;
pub use edge::Edge;
pub use not_ready::{NotReady, NotReadyReason};
pub use partial_replica::{PartialReplica, PartialReplicaError, PartialReplicaState};
pub use quorate_core::engine::CheckItem;
pub use quorate_core::schema::{PointLimits, Question};
pub use quorate_io::{ClientTls, ClientTlsError};
pub use quorate_keys::Keyring;
pub use server::{Certificate, EdgeListener, EdgeServices, TlsError, TlsFiles, serve};
pub use settings::{ConnectOptions, Settings};
