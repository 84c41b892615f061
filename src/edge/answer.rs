//! The result of a query to an edge (the sidecar that answers checks from a partial replica): a decision with its
//! zookie, or the reason why the edge cannot answer. A *floor* is the minimum consistency level of an object type.

use quorate_convert::Zookie;
use quorate_core::engine::CheckError;
use quorate_core::model::{Decision, Error, ErrorCode, TypeName};
use quorate_core::store::StoreError;

/// An answer, and the state that it comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a check that succeeds may still deny: compare the decision with `Decision::Allowed`"]
pub struct Answer {
    /// The decision.
    pub decision: Decision,
    /// The state.
    pub zookie: Zookie,
}

/// Why an edge cannot answer a query. None of these means a denial, let alone an allow.
#[derive(Debug, thiserror::Error)]
pub enum NoAnswer {
    /// The edge may not answer now: it is loading, has no lease, or was evicted by the cluster.
    #[error("the edge cannot answer now, because it has no valid lease from the cluster; try again soon")]
    Unavailable,
    /// The edge does not hold all relationships that the answer depends on.
    #[error(
        "the edge does not have the data for this query; ask a node, or add the permission to the edge's \
             --permission"
    )]
    NotHeld,
    /// The query requires a newer state than the edge has.
    #[error("the edge has no state that is fresh enough for this query; ask a node")]
    NotFresh,
    /// The floor of a type requires more than the edge can guarantee.
    #[error("objects of type `{0}` have a floor that the edge cannot guarantee now; ask a node")]
    BelowFloor(TypeName),
    /// The query takes more work than the calling thread should do.
    #[error("the query takes too much work to be answered at once")]
    Large,
    /// A node would refuse the query too: it is invalid, or, with the code `Unavailable`, it depends on a source that has
    /// exceeded its maximum silence.
    #[error(transparent)]
    Wrong(Error),
}

impl From<NoAnswer> for Error {
    fn from(why: NoAnswer) -> Self {
        let message = why.to_string();
        match why {
            NoAnswer::Unavailable | NoAnswer::NotHeld | NoAnswer::NotFresh | NoAnswer::BelowFloor(_) => {
                Self::new(ErrorCode::Unavailable, message)
            }
            NoAnswer::Large => Self::new(ErrorCode::ResourceExhausted, message),
            NoAnswer::Wrong(error) => error,
        }
    }
}

impl From<CheckError> for NoAnswer {
    fn from(error: CheckError) -> Self {
        match error {
            CheckError::Store(StoreError::NotInMemory) => Self::NotHeld,
            CheckError::DepthExceeded { .. }
            | CheckError::StepsExceeded { .. }
            | CheckError::CaveatStepsExceeded { .. } => Self::Large,
            CheckError::UnknownDefinition { .. }
            | CheckError::UnknownRelation { .. }
            | CheckError::AttributeAsPermission { .. }
            | CheckError::WildcardResource { .. }
            | CheckError::WildcardSubject { .. }
            | CheckError::SuspendedLater { .. }
            | CheckError::Abandoned
            | CheckError::CycleThroughExclusion { .. }
            | CheckError::Caveat(_)
            | CheckError::UnknownCaveat { .. }
            | CheckError::StoredContext { .. }
            | CheckError::Store(_) => Self::Wrong(error.into()),
        }
    }
}
