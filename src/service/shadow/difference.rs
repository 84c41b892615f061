//! The record of one check that two schemas answer differently, in a shadow test or a comparison: the check and both
//! answers.

use quorate_consistency::Zookie;
use quorate_core::engine::{Budget, CheckItem, ExplanationLimits};
use quorate_core::model::{Decision, Error};

use crate::backend::ReadContext;
use crate::evaluation::EvaluationContext;
use crate::schema_cache::ReadySchema;
use crate::{Explained, ItemAnswer};

/// Limit for one explanation among many. A larger one is cut, and marked as such.
const EXPLANATION_LIMITS: ExplanationLimits = ExplanationLimits { nodes: 200, bytes: 16 << 10 };

/// What another schema would do with a check, if that differs from the current answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DecisionChange {
    /// It would allow it.
    Allow,
    /// It would deny it.
    Deny,
    /// It would ask for values that the request does not have.
    Depend,
    /// It could not answer it.
    Fail,
}

impl DecisionChange {
    /// `None` if a client would see no difference. Neither the values that conditional answers lack are compared, nor
    /// the errors.
    pub(super) fn between(answered: Result<&Decision, &Error>, tried: Result<&Decision, &Error>) -> Option<Self> {
        use Decision::{Allowed, Conditional, Denied};
        match (answered, tried) {
            (Ok(Allowed), Ok(Allowed))
            | (Ok(Denied), Ok(Denied))
            | (Ok(Conditional { .. }), Ok(Conditional { .. }))
            | (Err(_), Err(_)) => None,
            (_, Ok(Allowed)) => Some(Self::Allow),
            (_, Ok(Denied)) => Some(Self::Deny),
            (_, Ok(Conditional { .. })) => Some(Self::Depend),
            (Ok(_), Err(_)) => Some(Self::Fail),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
            Self::Depend => "conditional",
            Self::Fail => "error",
        }
    }
}

/// A check that another schema would answer differently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// What the other schema would do.
    pub would: DecisionChange,
    pub item: CheckItem,
    pub answered: Result<ItemAnswer, Error>,
    /// The answer of the other schema.
    pub tried: Result<ItemAnswer, Error>,
    /// The state that both are based on.
    pub zookie: Zookie,
}

impl Difference {
    /// Answers `item` by both schemas, with explanations.
    pub(super) fn explain(
        read_context: &ReadContext,
        other: &ReadySchema,
        item: CheckItem,
        would: DecisionChange,
        budget: &Budget,
    ) -> Self {
        let part = EvaluationContext(read_context.clone());
        let answered =
            part.ready(part.version(&item)).and_then(|ready| part.explained(&ready, &item, EXPLANATION_LIMITS, budget));
        let tried = part.explained(other, &item, EXPLANATION_LIMITS, budget);
        Self { would, item, answered: slim(answered), tried: slim(tried), zookie: read_context.zookie }
    }
}

/// Removes the text of the schema: readers of a difference know both schemas.
fn slim(answer: Result<ItemAnswer, Error>) -> Result<ItemAnswer, Error> {
    answer.map(|ItemAnswer { decision, explained }| ItemAnswer {
        decision,
        explained: explained.map(|explained| Box::new(Explained { schema: "".into(), ..*explained })),
    })
}
