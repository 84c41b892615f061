//! Status, metrics and traces.

mod cluster_report;
mod cluster_status;
mod metrics;
mod traces;
