//! The consistency requirement of a request to an edge, reduced to three cases: any state, a state at least as new as a
//! zookie, or a state that only a node can provide.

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
