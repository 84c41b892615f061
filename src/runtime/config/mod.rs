//! The configuration of a node: one documented struct per section, read from a TOML file, `QUORATE_*` variables and
//! flags.
//!
//! This module does not depend on the code that uses the values.

mod audit;
mod client;
mod cluster;
mod error;
mod gateway;
mod history;
mod limits;
mod listener_rules;
mod memory;
mod node;
mod openfga;
mod peer;
mod raft;
mod reads;
mod section;
mod telemetry;
#[cfg(test)]
mod tests;

pub use audit::{AuditFile, AuditOverrides, AuditSection};
pub use client::{ClientOverrides, ClientSection, parse_key};
pub use cluster::{ClusterOverrides, ClusterSection};
use error::invalid;
pub use error::{ConfigError, ValueError};
pub use gateway::{
    ANY_ORIGIN, ConsoleOverrides, ConsoleSection, GatewayOverrides, GatewaySection, OptionalListen, parse_origin,
};
pub use history::{HistoryOverrides, HistorySection};
pub use limits::{LimitsOverrides, LimitsSection};
pub(crate) use memory::is_memory_scarce;
pub use memory::{
    CacheOverrides, CacheSection, MemorySize, StoreOverrides, StoreSection, buffer_size, limit_memory, usable_cpus,
};
pub use node::{NodeConfig, NodeOverrides, NodeSection, NodeSectionOverrides, without_empty_variables};
pub use openfga::{OpenfgaOverrides, OpenfgaSection};
pub use peer::{PeerOverrides, PeerSection};
pub use quorate_io::variable;
pub use raft::{RaftOverrides, RaftSection};
pub use reads::{DefaultConsistency, ForeignZookies, ReadsOverrides, ReadsSection};
pub use telemetry::{
    LogFormat, LogOverrides, LogSection, MetricsOverrides, MetricsSection, Ratio, TracesOverrides, TracesSection,
};
