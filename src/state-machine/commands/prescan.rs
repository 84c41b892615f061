//! Commands with wide filters, such as all tuples of a type, that carry the result of a *prescan*: the proposer has
//! already searched its own state for the matches. So the state machine, which delays all other entries while it works,
//! checks only those matches and the writes since.

use quorate_core::model::{Precondition, Revision, StoreId, TupleFilter, TupleKey};
use serde::{Deserialize, Serialize};

use crate::{CommandBody, DeleteStep, DeleteTuples, Deletion, Outcome, Proposal, SetTuples, WriteTuples};

/// A change, and the matches of its wide filters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrescannedChange {
    pub change: TupleChange,
    /// The matches.
    pub found: PrescanResult,
}

/// A change to tuples that depends on which other tuples exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TupleChange {
    Write(WriteTuples),
    /// Remove the tuples that match a filter.
    Delete(DeleteTuples),
    /// Remove some of the tuples that match a filter.
    DeleteStep(DeleteStep),
    /// Make these tuples the only ones in their relation of their resource.
    Set(SetTuples),
}

/// The matches of wide filters in one state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrescanResult {
    pub at: Revision,
    /// For each precondition in order, matching tuples that had not expired; `None` if apply searches by itself.
    pub conditions: Vec<Option<FilterMatches>>,
    /// The tuples to remove, including expired ones; `None` if apply searches by itself.
    pub removed: Option<FilterMatches>,
}

/// The tuples that match a filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterMatches {
    /// The first matches, in the scan order of the filter.
    pub keys: Vec<TupleKey>,
    pub all: bool,
}

impl TupleChange {
    pub fn store(&self) -> StoreId {
        match self {
            Self::Write(write) | Self::Set(SetTuples { write, .. }) => write.store,
            Self::Delete(delete) | Self::DeleteStep(DeleteStep { delete, .. }) => delete.store,
        }
    }

    pub fn preconditions(&self) -> &[Precondition] {
        match self {
            Self::Write(write) | Self::Set(SetTuples { write, .. }) => &write.preconditions,
            Self::Delete(delete) | Self::DeleteStep(DeleteStep { delete, .. }) => &delete.preconditions,
        }
    }

    /// The filter of the tuples to remove, if there is one.
    pub fn removed(&self) -> Option<&TupleFilter> {
        match self {
            Self::Write(_) => None,
            Self::Set(set) => Some(&set.filter),
            Self::Delete(delete) | Self::DeleteStep(DeleteStep { delete, .. }) => Some(&delete.filter),
        }
    }
}

impl From<WriteTuples> for TupleChange {
    fn from(write: WriteTuples) -> Self {
        Self::Write(write)
    }
}

impl From<Deletion> for TupleChange {
    fn from(deletion: Deletion) -> Self {
        match deletion {
            Deletion::Whole(delete) => Self::Delete(delete),
            Deletion::Step(step) => Self::DeleteStep(step),
        }
    }
}

/// A change to propose, with the matches of its wide filters, if it has any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prescanned<P> {
    pub change: P,
    /// The matches.
    pub found: Option<PrescanResult>,
}

impl<P: Into<CommandBody> + Into<TupleChange>> From<Prescanned<P>> for CommandBody {
    fn from(Prescanned { change, found }: Prescanned<P>) -> Self {
        match found {
            None => change.into(),
            Some(found) => Self::Prescanned(PrescannedChange { change: change.into(), found }),
        }
    }
}

impl<P: Proposal + Into<TupleChange>> Proposal for Prescanned<P> {
    type Effect = P::Effect;
    type Refusal = P::Refusal;

    fn read(outcome: &Outcome) -> Option<Result<P::Effect, P::Refusal>> {
        P::read(outcome)
    }
}
