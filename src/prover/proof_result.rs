//! The four results of the schema prover for a query about all data: proved, refuted by a counterexample, no
//! counterexample in small data sets (*worlds*), or undecided.

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{CaveatName, ObjectRef, RelationName, SubjectRef, TimestampMs, Tuple, TypeName};

use crate::vocabulary::Tier;

/// The answer to "does every subject that has the premise also have the conclusion, whatever is stored?".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProofResult {
    /// Yes: for complete contexts, subjects that are not suspended, and checks that end without an error.
    Proved,
    /// No, and the engine has confirmed it.
    Example(Box<Example>),
    /// There is no proof, and no example was found among the small worlds.
    NoExample {
        /// How many objects of each type these worlds have.
        objects_per_type: usize,
        /// Whether worlds were passed over because none of the values that are tried gave their caveats the wanted results.
        lacks_values: bool,
    },
    /// There is neither a proof nor an example.
    Undecided(Reason),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// The answer depends on this member, which can stand on the right side of one of its own exclusions.
    ExcludesItself {
        /// The type that has the member.
        object_type: TypeName,
        name: RelationName,
    },
    /// The answer depends on this caveat, whose expression or parameters differ between the schemas.
    ChangedCaveat(CaveatName),
    /// The steps ran out, or the call was cancelled.
    OutOfBudget,
}

/// A counterexample: a check, and relationships under which the subject has the premise but not the conclusion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Example {
    /// The object that is asked about.
    pub resource: ObjectRef,
    /// The subject of the check. A userset only if no object would do.
    pub subject: SubjectRef,
    /// All that is stored, values of attributes included, from the resource outwards. They are the fewest among the worlds
    /// that were searched; if the steps ran out, or the change is wide, the fewest that were found.
    pub relationships: Vec<Tuple>,
    /// The context of the check. A relationship's caveat has all its values stored with it.
    pub context: CaveatContext,
    /// Whether the subject is a userset that no relation accepts, and the query is proved for all objects and all other
    /// usersets. A userset has itself, so `document:d#edit` gains `view` when `view = owner` becomes `view = edit`, even if
    /// `edit = owner`. Only comparisons ask about such usersets.
    pub is_only_for_unaccepted_usersets: bool,
    /// Whether the subject is a userset, and objects have neither a proof nor an example.
    pub is_open_for_objects: bool,
    /// Whether the new schema is asked only after the relationships that it does not accept have been deleted.
    pub is_after_deletions: bool,
}

impl Example {
    /// The expiration of each relationship that needs one: 2100-01-01T00:00:00Z.
    pub const EXPIRATION: TimestampMs = TimestampMs(4_102_444_800_000);

    /// The verdict on a query that is proved for the subjects before `tier`.
    pub(crate) fn after_proofs_below(self, tier: Tier) -> ProofResult {
        ProofResult::Example(Box::new(Self {
            is_only_for_unaccepted_usersets: tier == Tier::OtherUsersets,
            is_open_for_objects: tier == Tier::Objects && self.subject.relation.is_some(),
            ..self
        }))
    }
}

impl ProofResult {
    /// Whether it is [`ProofResult::Proved`].
    pub fn is_proved(&self) -> bool {
        *self == Self::Proved
    }
}
