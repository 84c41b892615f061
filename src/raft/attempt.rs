//! The result of one attempt to propose, and its form between nodes.

use serde::{Deserialize, Serialize, Serializer};

use crate::network::Rejection;
use crate::proposal::{Applied, ProposeError};

/// The result of one attempt to propose.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "AttemptWire<Applied, ProposeError, Rejection>")]
pub(crate) enum Attempt {
    /// The command was committed and applied.
    Applied(Applied),
    /// The attempt ended, and must not be repeated.
    GivenUp(ProposeError),
    /// The command certainly entered no log, and another node, or this one later, may accept it.
    Rejected(Rejection),
}

/// The form of an attempt between nodes: nested results, which are older than [`Attempt`] and must keep their bytes.
type AttemptWire<A, E, R> = Result<Result<A, E>, R>;

impl Serialize for Attempt {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let wire: AttemptWire<&Applied, &ProposeError, &Rejection> = match self {
            Self::Applied(applied) => Ok(Ok(applied)),
            Self::GivenUp(error) => Ok(Err(error)),
            Self::Rejected(rejection) => Err(rejection),
        };
        wire.serialize(serializer)
    }
}

impl From<AttemptWire<Applied, ProposeError, Rejection>> for Attempt {
    fn from(wire: AttemptWire<Applied, ProposeError, Rejection>) -> Self {
        match wire {
            Ok(Ok(applied)) => Self::Applied(applied),
            Ok(Err(error)) => Self::GivenUp(error),
            Err(rejection) => Self::Rejected(rejection),
        }
    }
}
