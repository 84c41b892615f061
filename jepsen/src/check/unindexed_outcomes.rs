//! Collects the outcomes that name no log index: empty answers, and refusals caused by the state of a schema rollout.
//! `replay.rs` requires each outcome to be right at some index that the request can have been served at.

use super::Record;
use super::answers::who;
use super::read_bounds::Bounds;
use crate::history::{Failure, Operation, Outcome};

/// An outcome without an index.
pub(super) struct UnindexedOutcome<'a> {
    pub(super) operation: &'a Operation,
    /// The first and the last index that it may be of.
    pub(super) least: u64,
    pub(super) most: u64,
}

impl<'a> UnindexedOutcome<'a> {
    /// All such outcomes of a record, by their first possible index.
    pub(super) fn all(record: &'a Record) -> Vec<Self> {
        let bounds = Bounds::of(record);
        let is_unplaced = |operation: &&Operation| match &operation.outcome {
            Outcome::Ok(answer) => answer.index().is_none(),
            Outcome::Fail(failure) => failure.reason == Failure::WRONG_STATE,
            Outcome::Info(_) => false,
        };
        let place = |operation: &'a Operation| {
            let (least, most) = bounds.between(operation)?;
            Some(Self { operation, least, most })
        };
        let mut all: Vec<Self> = record.operations.iter().filter(is_unplaced).filter_map(place).collect();
        all.sort_by_key(|unplaced| unplaced.least);
        all
    }

    pub(super) fn is_refusal(&self) -> bool {
        matches!(self.operation.outcome, Outcome::Fail(_))
    }

    /// Describes the violation, for an outcome that was right in no state.
    pub(super) fn wrong(&self) -> String {
        let Self { operation, least, most } = self;
        let to = if *most == u64::MAX { "the end".to_owned() } else { most.to_string() };
        let what = if self.is_refusal() {
            "it was refused because of a rollout, which was in its way in no state"
        } else {
            "nothing was found, and there always was something"
        };
        format!("{:?}, by {}: {what} from {least} to {to}", operation.request, who(operation))
    }
}
