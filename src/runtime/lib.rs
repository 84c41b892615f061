//! What every layer of a node runs on: its configuration, listeners and certificates, telemetry, and the clock.
//!
//! Must not know storage, replication or any use case.

pub mod clock;
pub mod config;
pub mod request_attributes;
pub mod security;
pub mod sharing;
pub mod telemetry;
