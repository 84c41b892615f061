//! Connectors and outputs, which keep the cluster in sync with the user's own systems. This crate does not depend on
//! the server's crate: it is a client of the cluster like any other.
//!
//! A *connector* reads rows from a *source*: a PostgreSQL database, Kafka topics, a file or an identity provider.
//! [`mapping`] derives relationships from the rows, and `source_lease` stores both with the source's position after
//! them, so that nothing is lost or applied twice. An *output* ([`out`]) works in the other direction: it copies
//! changes from the cluster to the user's systems.

pub mod change;
pub mod cluster_api;
mod derived_row;
pub mod error;
pub mod events;
mod health;
mod ingest;
pub mod json_lines;
pub mod kafka;
pub mod mapping;
pub mod mapping_change;
pub mod metrics;
pub mod out;
pub mod postgres;
pub mod preview;
mod relation_effects;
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
