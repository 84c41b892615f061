//! The reasons why an edge cannot answer, as messages and as metric labels. The *scope* is the relations that the edge
//! replicates; the *ceiling* is the cluster's maximum staleness.

use std::fmt;

/// The kind of a [`NotReady`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NotReadyReason {
    /// The edge has not loaded its whole scope yet.
    Loading,
    /// The edge has no valid lease, or its state may be older than the cluster's maximum staleness.
    NoLease,
    /// No node can be reached, or none responds.
    Unreachable,
    /// The cluster refuses the edge: the schema lacks something that it must answer, or its key is not sufficient. A
    /// retry does not help.
    Refused,
}

impl NotReadyReason {
    pub(crate) const ALL: [Self; 4] = [Self::Loading, Self::NoLease, Self::Unreachable, Self::Refused];

    /// The name in metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Loading => "loading",
            Self::NoLease => "no_lease",
            Self::Unreachable => "unreachable",
            Self::Refused => "refused",
        }
    }
}

/// Why an edge cannot answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotReady {
    /// The reason for programs.
    pub kind: NotReadyReason,
    /// The reason for people.
    pub message: String,
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
