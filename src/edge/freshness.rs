//! The consistency of a request, reduced to the cases that an edge tells apart.

use quorate_wire::authzed::v1::Consistency;
use quorate_wire::authzed::v1::consistency::Requirement;

/// The required freshness of an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Any state that the edge has.
    Fast,
    /// At least the state of this zookie, which may be of another cluster.
    AtLeast(String),
    /// A state that only a node can provide.
    NodeOnly,
}

impl Freshness {
    pub(crate) fn from_consistency(consistency: Option<&Consistency>) -> Self {
        match consistency.map(|consistency| &consistency.requirement) {
            None | Some(Some(Requirement::MinimizeLatency(true))) => Self::Fast,
            Some(Some(Requirement::AtLeastAsFresh(token))) => Self::AtLeast(token.token.clone()),
            // An invalid requirement is sent to a node, which rejects it.
            Some(
                None
                | Some(
                    Requirement::MinimizeLatency(false)
                    | Requirement::FullyConsistent(_)
                    | Requirement::AtExactSnapshot(_),
                ),
            ) => Self::NodeOnly,
        }
    }
}
