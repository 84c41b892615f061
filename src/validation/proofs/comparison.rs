//! Compares a new schema with an old one through the prover, for all relationships that either accepts. Reports for
//! each *member* (relation or permission) whether subjects can gain or lose it.

use std::sync::Arc;

use quorate_core::engine::CancelToken;
use quorate_core::model::{Language, RelationName, TypeName};
use quorate_core::schema::{self, Schema};
use quorate_prover::{Budget, MemberComparison, Presence};
use serde_json::{Value, json};

use super::counterexample::Answer;
use super::{ClaimVerdict, Counterexample};
use crate::{Environment, ValidationProblem, openfga_kind};

/// The differences between two schemas, for all data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaComparison {
    /// Each relation and permission of either schema, by type and name.
    pub members: Vec<ComparedMember>,
}

/// What a change does to one relation or permission. A schema that lacks it denies it to everybody.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComparedMember {
    pub object_type: TypeName,
    pub name: RelationName,
    /// Whether it is a relation in each schema that has it.
    pub is_relation: bool,
    /// Which schemas have it.
    pub presence: Presence,
    /// About the claim that the new schema allows nothing more.
    pub gains: ClaimVerdict,
    /// About the claim that the new schema denies nothing that the old one allows.
    pub losses: ClaimVerdict,
}

/// Compares two valid schemas, also after the deletions that a write of the new one needs. What is left when nobody waits any more stays undecided.
pub fn compare(old: &Arc<Schema>, new: &Arc<Schema>, cancel_token: CancelToken) -> SchemaComparison {
    let describe = |member: MemberComparison| {
        let MemberComparison { object_type, name, is_relation, is_edited: _, presence, gains, losses } = member;
        let described = |verdict, is_allowed| {
            ClaimVerdict::from_verdict(verdict, |example| {
                let answer = Answer { object: example.resource.clone(), name: name.clone(), is_allowed };
                Counterexample::new(example, new, Vec::from_iter((presence != Presence::Removed).then_some(answer)))
            })
        };
        let gains = described(gains, true);
        let losses = described(losses, false);
        ComparedMember { object_type, name, is_relation, presence, gains, losses }
    };
    let found = quorate_prover::compare_for_write(old, new, &Budget::default().on_behalf_of(cancel_token));
    SchemaComparison { members: found.members.into_iter().map(describe).collect() }
}

/// Compares `new` with the schema or the model in `old`.
pub(crate) fn compare_with_text(
    environment: &Environment<'_>,
    old: &str,
    new: &Arc<Schema>,
) -> Result<SchemaComparison, ValidationProblem> {
    let language = if openfga_kind("-".as_ref(), old).is_some() { Language::Openfga } else { Language::Spicedb };
    let old = schema::read(language, old)
        .map_err(|error| ValidationProblem::whole(format!("the text to compare with is not valid: {error}")))?;
    Ok(compare(&Arc::new(old), new, environment.proofs()))
}

impl ComparedMember {
    /// `document#view`.
    pub fn full_name(&self) -> String {
        format!("{}#{}", self.object_type, self.name)
    }

    /// `relation` or `permission`.
    pub fn kind(&self) -> &'static str {
        if self.is_relation { "relation" } else { "permission" }
    }

    /// Whether both schemas are proved to give it to the same subjects.
    pub fn is_same(&self) -> bool {
        self.gains.is_proved() && self.losses.is_proved()
    }

    /// The member and both answers as JSON.
    pub fn json(&self) -> Value {
        let presence = match self.presence {
            Presence::Kept => "kept",
            Presence::Added => "added",
            Presence::Removed => "removed",
        };
        json!({
            "name": self.full_name(), "kind": self.kind(), "presence": presence,
            "gains": self.gains.json(), "losses": self.losses.json(),
        })
    }
}
