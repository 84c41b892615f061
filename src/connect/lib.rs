//! Relationships that follow the tables of the user's own systems: the mapping file, the sources, and outputs. Must not
//! know the server's crate: it is a client of the cluster like any other.
//!
//! A source reads rows, [`mapping`] derives relationships from them, and `source_lease` stores both with the position
//! after them, so that nothing is lost or applied twice. [`out`] is the other direction: from the cluster to the user's
//! systems.

pub mod change;
pub mod cluster_api;
mod derived_row;
pub mod error;
pub mod events;
mod ingest;
pub mod json_lines;
pub mod kafka;
pub mod mapping;
pub mod metrics;
pub mod out;
pub mod postgres;
pub mod preview;
mod retry;
pub mod row;
mod row_comparison;
mod row_lookups;
pub mod row_relationships;
pub mod scim;
pub mod source_lease;
pub mod source_registration;
mod tls;
pub mod verification;
