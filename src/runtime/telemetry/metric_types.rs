//! The labels, units and buckets that several groups of metrics share.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// Another member.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct MemberLabels {
    /// Its id.
    pub member: u64,
}

/// A current time in seconds.
pub type Seconds = Gauge<f64, AtomicU64>;

/// From 100 µs to some 13 s.
pub(super) fn latency() -> Histogram {
    Histogram::new(exponential_buckets(0.0001, 2.0, 18))
}
