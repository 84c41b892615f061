//! Changes to tuples and the preconditions that guard them.

use serde::{Deserialize, Serialize};

use super::TupleFilter;
use super::tuple::Tuple;

/// What to do with one tuple.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum UpdateKind {
    /// Write; refuse the whole request when the tuple exists.
    Create,
    /// Write, whether or not it exists.
    Touch,
    /// Remove; nothing happens when it does not exist.
    Delete,
    /// [`UpdateKind::Create`] for the one value of an attribute: also removes the other tuples of its resource and
    /// relation. Only in the log, where the node that validated the write puts it; watchers see what it did.
    CreateValue,
    /// The same for [`UpdateKind::Touch`].
    TouchValue,
}

impl UpdateKind {
    /// Whether the update removes the other tuples of its resource and relation.
    pub fn replaces(self) -> bool {
        self.unmarked() != self
    }

    /// What the update does to its own tuple, apart from removing others.
    pub fn unmarked(self) -> Self {
        match self {
            Self::Create | Self::CreateValue => Self::Create,
            Self::Touch | Self::TouchValue => Self::Touch,
            Self::Delete => Self::Delete,
        }
    }
}

/// One change. A delete ignores the qualifiers.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TupleUpdate {
    pub kind: UpdateKind,
    pub tuple: Tuple,
}

/// How a precondition uses its filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PreconditionKind {
    MustMatch,
    MustNotMatch,
}

/// A condition on the state before the updates of the same request, checked when the log is applied.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Precondition {
    pub kind: PreconditionKind,
    pub filter: TupleFilter,
}
