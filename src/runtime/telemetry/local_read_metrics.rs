//! The metrics of local reads: who holds a read lease, which reads use it, and what waits for its holders.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use super::metric_types::{MemberLabels, latency};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PathLabels {
    by: &'static str,
}

/// The metrics of read leases, and of the waits for the stable index.
#[derive(Debug)]
pub struct LocalReadMetrics {
    /// Linearizable reads under this node's lease.
    pub by_lease: Counter,
    /// Linearizable reads by a read index.
    pub by_read_index: Counter,
    /// Time for which writes waited for the stable index.
    pub write_wait: Histogram,
    /// Time for which reads waited for the stable index.
    pub read_wait: Histogram,
    /// Holders that this node, as the leader, stopped waiting for.
    pub given_up: Counter,
    /// 1 while this node should hold a lease.
    pub lease_expected: Gauge,
    /// 1 while it can use one.
    pub lease_held: Gauge,
    /// Committed entries that an awaited holder has not confirmed, on the leader.
    pub holder_lag: Family<MemberLabels, Gauge>,
    reads: Family<PathLabels, Counter>,
}

impl Default for LocalReadMetrics {
    fn default() -> Self {
        let reads = Family::<PathLabels, Counter>::default();
        // A clone counts for its original, so no read takes the lock of the family.
        let [by_lease, by_read_index] =
            ["lease", "read_index"].map(|by| reads.get_or_create(&PathLabels { by }).clone());
        Self {
            by_lease,
            by_read_index,
            write_wait: latency(),
            read_wait: latency(),
            given_up: Counter::default(),
            lease_expected: Gauge::default(),
            lease_held: Gauge::default(),
            holder_lag: Family::default(),
            reads,
        }
    }
}

impl LocalReadMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let reads = "Fully consistent reads, by whether the node used its read lease or asked the leader";
        registry.register("linearizable_reads", reads, self.reads.clone());
        let writes = "Time for which committed writes waited for the holders of read leases";
        registry.register_with_unit("stable_write_wait", writes, Unit::Seconds, self.write_wait.clone());
        let reads = "Time for which fully consistent reads waited for the holders of read leases";
        registry.register_with_unit("stable_read_wait", reads, Unit::Seconds, self.read_wait.clone());
        let given_up =
            "Holders of read leases that the node stopped waiting for as the leader, as they were silent or behind";
        registry.register("read_leases_given_up", given_up, self.given_up.clone());
        let expected = "1 while the node is in a region with local reads, and does not lead";
        registry.register("read_lease_expected", expected, self.lease_expected.clone());
        registry.register(
            "read_lease_held",
            "1 while the node has a read lease that it can use",
            self.lease_held.clone(),
        );
        let lag = "Committed entries that a holder which writes wait for has not confirmed; only on the leader";
        registry.register("read_lease_lag_entries", lag, self.holder_lag.clone());
    }
}
