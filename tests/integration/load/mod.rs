//! Limits, deadlines and isolation under load.

mod bench;
mod connections;
mod deadlines;
mod flow_control;
mod idle_watchers;
mod isolation;
mod overload;
mod quotas;
mod request_memory;
mod stream_memory;
mod tenants;
