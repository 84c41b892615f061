//! The commands that set the subjects of one relation, and that move tuples from one relation to others.

use quorate_core::model::{Revision, TupleFilter};
use serde::{Deserialize, Serialize};

use crate::{CommandBody, Outcome, Proposal, TupleChange, WriteRefusal, WriteTuples};

/// A write that also deletes the other tuples of one relation of one resource. Those tuples are determined when the entry
/// is applied, so that no concurrent write is missed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTuples {
    /// Touches the tuples that remain.
    pub write: WriteTuples,
    /// Matches the relation of the resource.
    pub filter: TupleFilter,
    /// Apply refuses if the filter matches more tuples. Expired tuples do not count.
    pub limit: u64,
}

/// One step of a move: deletes tuples in the source relation, and touches their copies in the targets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveTuples {
    /// The state in which the tuples were read. Apply refuses if one of the updated tuples has changed since.
    pub planned_at: Revision,
    pub write: WriteTuples,
}

/// A write of named tuples, which may also delete the other tuples of their relation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TupleWrite {
    Updates(WriteTuples),
    Set(SetTuples),
}

impl From<TupleWrite> for CommandBody {
    fn from(write: TupleWrite) -> Self {
        match write {
            TupleWrite::Updates(write) => Self::WriteTuples(write),
            TupleWrite::Set(set) => Self::SetTuples(set),
        }
    }
}

impl From<TupleWrite> for TupleChange {
    fn from(write: TupleWrite) -> Self {
        match write {
            TupleWrite::Updates(write) => Self::Write(write),
            TupleWrite::Set(set) => Self::Set(set),
        }
    }
}

impl From<MoveTuples> for CommandBody {
    fn from(step: MoveTuples) -> Self {
        Self::MoveTuples(step)
    }
}

impl Proposal for TupleWrite {
    type Effect = ();
    type Refusal = WriteRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), WriteRefusal>> {
        WriteTuples::read(outcome)
    }
}

impl Proposal for MoveTuples {
    type Effect = ();
    type Refusal = WriteRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), WriteRefusal>> {
        WriteTuples::read(outcome)
    }
}
