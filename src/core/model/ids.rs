//! The ids of clusters and of their nodes. Each is stored and sent as its bare number.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The id of a node in its cluster: never used before, and never again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl NodeId {
    /// No node: a sender that has no id yet, or a receiver whose id is not known.
    pub const NONE: Self = Self(0);
    /// The node that a cluster begins with.
    pub const FIRST: Self = Self(1);

    /// The id that is assigned after this one.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl From<u64> for NodeId {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The bare number, as errors list it.
impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The random number that a cluster gets when it is founded. Indexes of different lineages do not compare.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Lineage(pub u64);

impl Lineage {
    /// No cluster.
    pub const NONE: Self = Self(0);
}

/// For people, a lineage has 16 hexadecimal digits: `{:016x}`.
impl fmt::LowerHex for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A node's cluster, and its id there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The cluster's lineage.
    pub lineage: Lineage,
    pub node_id: NodeId,
}
