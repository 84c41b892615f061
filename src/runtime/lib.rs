//! The infrastructure that every layer of a node uses: configuration, listeners and certificates, telemetry, and the
//! clock.
//!
//! This crate does not depend on storage, replication or the API's services.

pub mod clock;
pub mod config;
pub mod request_attributes;
pub mod security;
pub mod sharing;
pub mod startup;
pub mod telemetry;
