//! The possible outcomes of each command. The log, the state and the messages between nodes have one [`Outcome`] for
//! all commands; this module selects the part that matters to the proposer of one command.

use std::convert::Infallible;

use quorate_core::model::{Revision, SourceName, StoreId, TupleKey, TypeRelation};
use serde::{Deserialize, Serialize};

use crate::FeatureLevel;
use crate::commands::command::{
    ChangeCounter, CommandBody, CreateStore, DeleteStep, DeleteStore, DeleteTuples, Outcome, RaiseLevel, Refusal,
    SetFloors, WriteSchema, WriteTuples,
};

/// A command with outcomes of its own.
pub trait Proposal: Into<CommandBody> {
    type Effect;
    /// Why it is refused, apart from problems with its idempotency key or its store.
    type Refusal;

    /// Interprets `outcome` for this command; `None` for outcomes that it cannot have, including those that later
    /// versions add for other commands.
    fn read(outcome: &Outcome) -> Option<Result<Self::Effect, Self::Refusal>>;
}

/// The result of a command that was committed and applied.
#[derive(Debug)]
pub struct ProposalResult<P: Proposal> {
    /// The log index of its effect. For a repetition, the index of the first request's effect.
    pub revision: Revision,
    /// Whether it repeats a request that already took effect, and so changed nothing.
    pub repeated: bool,
    pub outcome: Result<P::Effect, P::Refusal>,
}

/// Why an applied entry has no outcome for its command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The idempotency key was used for another request.
    #[error("the key was used for another request")]
    KeyReused,
    #[error("the store is deleted")]
    UnknownStore,
    /// Apply returned an outcome that this command cannot have.
    #[error("apply returned an outcome that this command cannot have: {0:?}")]
    Foreign(Box<Outcome>),
}

/// The result of an entry that was committed and applied. The same on every node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The log index of its effect: the zookie of the write. For a repetition, the index of the first request's effect.
    pub revision: Revision,
    pub outcome: Outcome,
    /// Whether it repeats a request that already took effect, and so changed nothing.
    pub repeated: bool,
}

impl Applied {
    /// The result of an entry that repeats no earlier request.
    pub fn first(revision: Revision, outcome: Outcome) -> Self {
        Self { revision, outcome, repeated: false }
    }

    /// Returns the outcome of the applied command, which is a `P`.
    pub fn settle<P: Proposal>(self) -> Result<ProposalResult<P>, CommandError> {
        let Self { revision, outcome, repeated } = self;
        match P::read(&outcome) {
            Some(outcome) => Ok(ProposalResult { revision, repeated, outcome }),
            None if outcome == Outcome::Refused(Refusal::KeyReused) => Err(CommandError::KeyReused),
            None if outcome == Outcome::Refused(Refusal::UnknownStore) => Err(CommandError::UnknownStore),
            None => Err(CommandError::Foreign(Box::new(outcome))),
        }
    }
}

impl Outcome {
    /// Why the command had no effect; `None` if it had one.
    pub fn refusal(&self) -> Option<&Refusal> {
        if let Self::Refused(refusal) = self { Some(refusal) } else { None }
    }
}

/// Why changes to tuples are refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteRefusal {
    /// The active schema is not the one that they were validated against. Validate again and propose again.
    SchemaChanged {
        /// The active schema.
        current: Option<Revision>,
    },
    /// The precondition at this position did not hold.
    PreconditionFailed {
        /// Index into the command's preconditions.
        position: u32,
    },
    /// A CREATE met an existing tuple.
    AlreadyExists { key: TupleKey },
    /// The matches of the change's wide filters have changed too much since the prescan. Prescan again.
    Outdated,
    /// The relation that is set has too many other subjects.
    TooManySubjects,
    /// A source owns a relation that it would write in.
    Owned { relation: TypeRelation, source: SourceName },
}

impl Proposal for WriteTuples {
    type Effect = ();
    type Refusal = WriteRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), WriteRefusal>> {
        let refusal = match outcome {
            Outcome::Done => return Some(Ok(())),
            Outcome::Refused(Refusal::SchemaChanged { current }) => WriteRefusal::SchemaChanged { current: *current },
            Outcome::Refused(Refusal::PreconditionFailed { position }) => {
                WriteRefusal::PreconditionFailed { position: *position }
            }
            Outcome::Refused(Refusal::AlreadyExists { key }) => WriteRefusal::AlreadyExists { key: key.clone() },
            Outcome::Refused(Refusal::ValidationOutdated) => WriteRefusal::Outdated,
            Outcome::Refused(Refusal::TooManyDeletes { .. }) => WriteRefusal::TooManySubjects,
            Outcome::Refused(Refusal::OwnedBySource { relation, source }) => {
                WriteRefusal::Owned { relation: relation.clone(), source: source.clone() }
            }
            _ => return None,
        };
        Some(Err(refusal))
    }
}

/// A deletion by filter, all at once or in steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deletion {
    Whole(DeleteTuples),
    Step(DeleteStep),
}

/// The result of a deletion by filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletionResult {
    /// The number of removed tuples.
    pub count: u64,
    /// Whether it ended while more may match.
    pub partial: bool,
    /// The last tuple that a step handled, if there is a next step, which begins after it.
    pub last: Option<TupleKey>,
}

/// Why a deletion by filter is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeleteRefusal {
    /// The precondition at this position did not hold.
    PreconditionFailed {
        /// Index into the command's preconditions.
        position: u32,
    },
    /// The filter matches more than the limit.
    TooManyDeletes { limit: u64 },
    /// The matches of the deletion's wide filters have changed too much since the prescan. Prescan again.
    Outdated,
    /// A source owns the relation of some of the matching tuples.
    Owned { relation: TypeRelation, source: SourceName },
}

impl From<Deletion> for CommandBody {
    fn from(deletion: Deletion) -> Self {
        match deletion {
            Deletion::Whole(delete) => Self::DeleteTuples(delete),
            Deletion::Step(step) => Self::DeleteStep(step),
        }
    }
}

impl Proposal for Deletion {
    type Effect = DeletionResult;
    type Refusal = DeleteRefusal;

    fn read(outcome: &Outcome) -> Option<Result<DeletionResult, DeleteRefusal>> {
        match outcome {
            Outcome::Deleted { count, partial } => {
                Some(Ok(DeletionResult { count: *count, partial: *partial, last: None }))
            }
            Outcome::DeletedThrough { count, last } => {
                Some(Ok(DeletionResult { count: *count, partial: true, last: Some(last.clone()) }))
            }
            Outcome::Refused(Refusal::PreconditionFailed { position }) => {
                Some(Err(DeleteRefusal::PreconditionFailed { position: *position }))
            }
            Outcome::Refused(Refusal::TooManyDeletes { limit }) => {
                Some(Err(DeleteRefusal::TooManyDeletes { limit: *limit }))
            }
            Outcome::Refused(Refusal::ValidationOutdated) => Some(Err(DeleteRefusal::Outdated)),
            Outcome::Refused(Refusal::OwnedBySource { relation, source }) => {
                Some(Err(DeleteRefusal::Owned { relation: relation.clone(), source: source.clone() }))
            }
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchemaRefusal {
    /// The schema or the data has changed since the new schema was validated. Validate again.
    Outdated,
    /// The schema would orphan a tuple.
    WouldOrphan {
        /// Index into the command's guards.
        position: u32,
        example: TupleKey,
    },
}

impl Proposal for WriteSchema {
    type Effect = ();
    type Refusal = SchemaRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), SchemaRefusal>> {
        match outcome {
            Outcome::Done => Some(Ok(())),
            // The proposer finds the rollout when it validates again.
            Outcome::Refused(
                Refusal::SchemaChanged { .. } | Refusal::ValidationOutdated | Refusal::RolloutUnderWay { .. },
            ) => Some(Err(SchemaRefusal::Outdated)),
            Outcome::Refused(Refusal::WouldOrphan { position, example }) => {
                Some(Err(SchemaRefusal::WouldOrphan { position: *position, example: example.clone() }))
            }
            _ => None,
        }
    }
}

/// Why a change of a counter is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CounterRefusal {
    /// A counter of this name is registered.
    Exists,
    /// No counter of this name is registered.
    Unknown,
    /// The limit on counters is reached.
    TooMany { limit: u64 },
}

impl Proposal for ChangeCounter {
    type Effect = ();
    type Refusal = CounterRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), CounterRefusal>> {
        match outcome {
            Outcome::Done => Some(Ok(())),
            Outcome::Refused(Refusal::CounterExists) => Some(Err(CounterRefusal::Exists)),
            Outcome::Refused(Refusal::UnknownCounter) => Some(Err(CounterRefusal::Unknown)),
            Outcome::Refused(Refusal::TooManyCounters { limit }) => {
                Some(Err(CounterRefusal::TooMany { limit: *limit }))
            }
            _ => None,
        }
    }
}

/// Why a change of floors is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FloorRefusal {
    /// The floors in force are not the ones that the change was made from.
    Changed { current: Revision },
    /// The limit on types with a floor, in all stores together, is reached.
    TooMany { limit: u64 },
}

impl Proposal for SetFloors {
    type Effect = ();
    type Refusal = FloorRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), FloorRefusal>> {
        match outcome {
            Outcome::Done => Some(Ok(())),
            Outcome::Refused(Refusal::FloorsChanged { current }) => {
                Some(Err(FloorRefusal::Changed { current: *current }))
            }
            Outcome::Refused(Refusal::TooManyFloors { limit }) => Some(Err(FloorRefusal::TooMany { limit: *limit })),
            _ => None,
        }
    }
}

/// Why a store is not created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreateStoreRefusal {
    Exists,
    /// The limit on stores is reached.
    TooMany {
        limit: u64,
    },
}

impl Proposal for CreateStore {
    /// The number of the store.
    type Effect = StoreId;
    type Refusal = CreateStoreRefusal;

    fn read(outcome: &Outcome) -> Option<Result<StoreId, CreateStoreRefusal>> {
        match outcome {
            Outcome::StoreCreated { store } => Some(Ok(*store)),
            Outcome::Refused(Refusal::StoreExists) => Some(Err(CreateStoreRefusal::Exists)),
            Outcome::Refused(Refusal::TooManyStores { limit }) => {
                Some(Err(CreateStoreRefusal::TooMany { limit: *limit }))
            }
            _ => None,
        }
    }
}

impl Proposal for DeleteStore {
    type Effect = ();
    type Refusal = Infallible;

    fn read(outcome: &Outcome) -> Option<Result<(), Infallible>> {
        if *outcome == Outcome::Done { Some(Ok(())) } else { None }
    }
}

/// Why the feature level is not raised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaiseRefusal {
    /// The state already has the level, or a higher one.
    Passed { current: FeatureLevel },
    /// A member is not among those that were asked.
    MembersChanged,
}

impl Proposal for RaiseLevel {
    type Effect = ();
    type Refusal = RaiseRefusal;

    fn read(outcome: &Outcome) -> Option<Result<(), RaiseRefusal>> {
        match outcome {
            Outcome::Done => Some(Ok(())),
            Outcome::Refused(Refusal::WrongLevel { current }) => Some(Err(RaiseRefusal::Passed { current: *current })),
            Outcome::Refused(Refusal::MembersChanged) => Some(Err(RaiseRefusal::MembersChanged)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settle_accepts_only_the_outcomes_of_its_command() {
        let applied = |outcome| Applied { revision: Revision::new(7), outcome, repeated: true };
        let done = applied(Outcome::Done).settle::<SetFloors>().unwrap();
        assert_eq!((done.revision, done.repeated, done.outcome), (Revision::new(7), true, Ok(())));
        let current = Revision::new(3);
        let refused = applied(Outcome::Refused(Refusal::FloorsChanged { current }));
        assert_eq!(refused.clone().settle::<SetFloors>().unwrap().outcome, Err(FloorRefusal::Changed { current }));
        assert_eq!(
            refused.clone().settle::<WriteTuples>().unwrap_err(),
            CommandError::Foreign(Box::new(refused.outcome))
        );
        let reused = applied(Outcome::Refused(Refusal::KeyReused));
        assert_eq!(reused.settle::<Deletion>().unwrap_err(), CommandError::KeyReused);
        let gone = applied(Outcome::Refused(Refusal::UnknownStore));
        assert_eq!(gone.clone().settle::<DeleteStore>().unwrap_err(), CommandError::UnknownStore);
        assert_eq!(gone.settle::<WriteTuples>().unwrap_err(), CommandError::UnknownStore);
        assert!(applied(Outcome::Done).settle::<Deletion>().is_err(), "a deletion says how much it removed");
    }
}
