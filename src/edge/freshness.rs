//! The consistency of a request, reduced to the cases that an edge tells apart.

use quorate_convert::Consistency;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Any state that the edge has.
    Fast,
    /// At least the state of this zookie, which may be of another cluster.
    AtLeast(String),
    /// A state that only a node can provide.
    NodeOnly,
}

impl From<Consistency> for Freshness {
    fn from(consistency: Consistency) -> Self {
        match consistency {
            Consistency::MinimizeLatency => Self::Fast,
            Consistency::AtLeastAsFresh(token) => Self::AtLeast(token),
            Consistency::FullyConsistent | Consistency::AtExactSnapshot(_) => Self::NodeOnly,
        }
    }
}
