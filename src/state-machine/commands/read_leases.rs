//! The commands about read leases, which let a node answer linearizable reads without asking the leader: which regions
//! have leases, and which processes may hold one.

use std::collections::BTreeSet;

use quorate_core::model::{LocalityName, NodeId, Revision};
use serde::{Deserialize, Serialize};

/// A change to the regions with local reads, or to the holders of read leases. Variants are appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeReadLeases {
    /// Replaces the regions. Holders elsewhere stay registered until they have released their leases, or are evicted.
    SetRegions {
        /// The regions whose nodes hold leases; empty for none.
        regions: BTreeSet<LocalityName>,
    },
    /// Registers a holder: from now on, writes wait for it. Apply refuses a node that is in none of the regions.
    Register {
        /// A random number, which the holder never uses again once it has released it.
        instance: u64,
        node_id: NodeId,
        /// The number of its process. Neither a copy of the node nor its next start has applied what this one has.
        process: u64,
    },
    /// Removes a holder that has dropped its lease.
    Release {
        /// The holder.
        instance: u64,
    },
    /// Evicts a holder whose lease was waited out.
    Evict {
        /// The holder.
        instance: u64,
        registered_at: Revision,
        /// The term whose leader waited. Another leader may have renewed the lease since, so apply refuses this in others.
        term: u64,
    },
}
