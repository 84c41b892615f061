//! The region and zone of a node, as its operator configured them.

use serde::{Deserialize, Serialize};

use super::LocalityName;

/// A region, and a zone in it. Names are only compared for equality.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Locality {
    /// An area with low latency, such as the home region.
    pub region: Option<LocalityName>,
    /// A part of the region whose nodes can fail together.
    pub zone: Option<LocalityName>,
}

impl Locality {
    /// Whether neither is set.
    pub fn is_empty(&self) -> bool {
        self.region.is_none() && self.zone.is_none()
    }
}
