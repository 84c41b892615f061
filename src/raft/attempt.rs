//! The result of one attempt to propose a command to the Raft log, and the encoding of that result between nodes. The
//! result tells the proposer whether the command may be sent again.

use quorate_state_machine::Applied;
use serde::{Deserialize, Serialize, Serializer};

use crate::network::Rejection;
use crate::proposal::ProposeError;

/// The result of one attempt to propose.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "AttemptWire<Applied, ProposeError, Rejection>")]
pub(crate) enum Attempt {
    /// The command was committed and applied.
    Applied(Applied),
    /// The attempt ended, and must not be repeated.
    Abandoned(ProposeError),
    /// The command certainly entered no log, and another node, or this one later, may accept it.
    Rejected(Rejection),
    /// The command was committed and applied, but a holder of a read lease may lack it. The node that got the request waits for
    /// that: so no message of forwarded proposals stays open meanwhile, and the wait outlasts the leader.
    Unstable(Applied),
}

/// The form of an attempt between nodes. It began as nested results, which must keep their bytes.
#[derive(Serialize, Deserialize)]
enum AttemptWire<A, E, R> {
    Ended(Result<A, E>),
    Rejected(R),
    /// Only while there are holders, so at a level at which every member knows it.
    Unstable(A),
}

impl Serialize for Attempt {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let wire: AttemptWire<&Applied, &ProposeError, &Rejection> = match self {
            Self::Applied(applied) => AttemptWire::Ended(Ok(applied)),
            Self::Abandoned(error) => AttemptWire::Ended(Err(error)),
            Self::Rejected(rejection) => AttemptWire::Rejected(rejection),
            Self::Unstable(applied) => AttemptWire::Unstable(applied),
        };
        wire.serialize(serializer)
    }
}

impl From<AttemptWire<Applied, ProposeError, Rejection>> for Attempt {
    fn from(wire: AttemptWire<Applied, ProposeError, Rejection>) -> Self {
        match wire {
            AttemptWire::Ended(Ok(applied)) => Self::Applied(applied),
            AttemptWire::Ended(Err(error)) => Self::Abandoned(error),
            AttemptWire::Rejected(rejection) => Self::Rejected(rejection),
            AttemptWire::Unstable(applied) => Self::Unstable(applied),
        }
    }
}
