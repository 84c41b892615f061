//! The section `[limits]` of a node's configuration: bounds on the work that the node accepts.

use std::num::NonZeroU32;
use std::time::Duration;

use super::section::section;
use super::{ConfigError, invalid, usable_cpus};
use crate::security::RateLimits;

section! {
    /// Bounds on the work of one node.
    #[derive(Debug)]
    LimitsSection, LimitsOverrides, "limits" {
        /// Memory of this node, in MiB, from which its caches and buffers follow; 0: that of the machine or cgroup [default: 0]
        #[arg(value_name = "MIB")]
        memory_mib: u64 = 0, "memory-mib", "QUORATE_MEMORY_MIB";
        /// Time limit, in milliseconds, of requests whose client sets no deadline [default: 5000]
        #[arg(value_name = "MS")]
        request_timeout_ms: u64 = 5_000, "request-timeout-ms", "QUORATE_REQUEST_TIMEOUT_MS";
        /// Checks that are evaluated at the same time; others wait [default: 4 for each CPU, 8 to 256]
        #[arg(value_name = "COUNT")]
        concurrent_evaluations: usize = default_evaluations(), "concurrent-evaluations", "QUORATE_CONCURRENT_EVALUATIONS";
        /// Time, in milliseconds, that a read may wait for a thread [default: 1000]
        #[arg(value_name = "MS")]
        evaluation_wait_ms: u64 = 1_000, "evaluation-wait-ms", "QUORATE_EVALUATION_WAIT_MS";
        /// Small writes in progress on this node, and as many bulk writes; clients share them fairly [default: 10000]
        #[arg(value_name = "COUNT")]
        waiting_writes: usize = 10_000, "waiting-writes", "QUORATE_WAITING_WRITES";
        /// Connections of clients, for gRPC, the gateway and the console each; beyond it, connections without a key are
        /// closed, then those of the key that has most [default: 10000]
        #[arg(value_name = "COUNT")]
        connections: usize = 10_000, "connections", "QUORATE_CONNECTIONS";
        /// Connections of clients from one address; 0: no limit [default: 0]
        #[arg(value_name = "COUNT")]
        connections_per_address: usize = 0, "connections-per-address", "QUORATE_CONNECTIONS_PER_ADDRESS";
        /// Age, in milliseconds, at which a connection of a client gets no new requests, so that clients connect again and
        /// spread over all nodes; 0: no limit [default: 0]
        #[arg(value_name = "MS")]
        connection_age_ms: u64 = 0, "connection-age-ms", "QUORATE_CONNECTION_AGE_MS";
        /// Requests of clients at the same time, except watches; 0: no limit [default: 4096]
        #[arg(value_name = "COUNT")]
        concurrent_requests: u32 = 4_096, "concurrent-requests", "QUORATE_CONCURRENT_REQUESTS";
        /// Requests at the same time for each key, unless the key file sets a limit; 0: no limit [default: 0]
        #[arg(value_name = "COUNT")]
        concurrent_requests_per_key: u32 = 0, "concurrent-requests-per-key", "QUORATE_CONCURRENT_REQUESTS_PER_KEY";
        /// Requests of clients per second; 0: no limit [default: 0]
        #[arg(value_name = "COUNT")]
        rate: u32 = 0, "rate", "QUORATE_RATE";
        /// Requests per second for each key, unless the key file sets a rate; 0: no limit [default: 0]
        #[arg(value_name = "COUNT")]
        rate_per_key: u32 = 0, "rate-per-key", "QUORATE_RATE_PER_KEY";
        /// Requests per second for each store except `default`, for all keys together; 0: no limit [default: 0]
        #[arg(value_name = "COUNT")]
        rate_per_store: u32 = 0, "rate-per-store", "QUORATE_RATE_PER_STORE";
        /// Number of open watches [default: 10000]
        #[arg(value_name = "COUNT")]
        watches: usize = 10_000, "watches", "QUORATE_WATCHES";
    }
}

/// More concurrent evaluations than processors help while some wait for the disk. Many more only delay each other: if
/// all miss their clients' deadlines, all of the work is wasted.
fn default_evaluations() -> usize {
    (4 * usable_cpus()).clamp(8, 256)
}

impl LimitsSection {
    /// The rate limits of all clients of the node together.
    pub fn node_rate_limits(&self) -> RateLimits {
        rate_limits(self.rate, self.concurrent_requests)
    }

    /// The rate limits of one key, unless the key file sets others.
    pub fn key_rate_limits(&self) -> RateLimits {
        rate_limits(self.rate_per_key, self.concurrent_requests_per_key)
    }

    /// The rate limits of all clients together in each store except the default one.
    pub fn store_rate_limits(&self) -> RateLimits {
        rate_limits(self.rate_per_store, 0)
    }

    /// The limit of client connections from one address.
    pub fn connections_per_address(&self) -> Option<usize> {
        (self.connections_per_address > 0).then_some(self.connections_per_address)
    }

    /// The age at which a connection of a client gets no new requests.
    pub fn connection_age(&self) -> Option<Duration> {
        (self.connection_age_ms > 0).then(|| Duration::from_millis(self.connection_age_ms))
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.memory_mib > 0 && !(256..=1 << 24).contains(&self.memory_mib) {
            let problem =
                format!("is {}; use 256 to 16777216 (in MiB), or 0 for the memory of the machine", self.memory_mib);
            return Err(invalid("limits.memory_mib", problem));
        }
        if !(1..=3_600_000).contains(&self.request_timeout_ms) {
            let problem = format!("is {}; use 1 to 3600000 (an hour)", self.request_timeout_ms);
            return Err(invalid("limits.request_timeout_ms", problem));
        }
        if !(10..=60_000).contains(&self.evaluation_wait_ms) {
            let problem = format!("is {}; use 10 to 60000 (a minute)", self.evaluation_wait_ms);
            return Err(invalid("limits.evaluation_wait_ms", problem));
        }
        if self.connection_age_ms > 0 && !(1_000..=86_400_000).contains(&self.connection_age_ms) {
            let problem = format!("is {}; use 0 for no limit, or 1000 to 86400000 (a day)", self.connection_age_ms);
            return Err(invalid("limits.connection_age_ms", problem));
        }
        for (key, rate) in [
            ("limits.rate", self.rate),
            ("limits.rate_per_key", self.rate_per_key),
            ("limits.rate_per_store", self.rate_per_store),
        ] {
            if rate > 1_000_000 {
                return Err(invalid(key, format!("is {rate}; use 0 to 1000000")));
            }
        }
        for (key, value, max_value) in [
            ("limits.concurrent_evaluations", self.concurrent_evaluations, 1_024),
            ("limits.waiting_writes", self.waiting_writes, 1_000_000),
            ("limits.connections", self.connections, 1_000_000),
            ("limits.watches", self.watches, 1_000_000),
        ] {
            if !(1..=max_value).contains(&value) {
                return Err(invalid(key, format!("is {value}; use 1 to {max_value}")));
            }
        }
        Ok(())
    }
}

/// Converts limits in which 0 means no limit.
fn rate_limits(rate: u32, concurrent: u32) -> RateLimits {
    RateLimits { rate: NonZeroU32::new(rate), burst: None, concurrent: NonZeroU32::new(concurrent) }
}
