//! What a change of a schema allows and denies, member by member.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::model::{RelationName, TypeName};
use quorate_core::schema::{Member, Schema};

use crate::budget::{Budget, Meter};
use crate::question::{Prover, Question};
use crate::verdict::{Reason, Verdict};

/// What a change of a schema allows and denies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    /// Each relation and permission of either schema, by type and name. Attributes are left out.
    pub members: Vec<MemberComparison>,
    /// The steps that it took.
    pub steps: u64,
}

/// What a change does to one relation or permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberComparison {
    /// The type that has it.
    pub object_type: TypeName,
    /// Its name.
    pub name: RelationName,
    /// Whether it is a relation in each schema that has it.
    pub is_relation: bool,
    /// Which schemas have it. A schema that lacks it denies it to everybody.
    pub presence: Presence,
    /// Proved: the new schema allows nothing more. An example is allowed by the new schema and not by the old.
    pub gains: Verdict,
    /// Proved: the new schema denies nothing that the old allows. An example is allowed by the old schema and not by the new.
    pub losses: Verdict,
}

/// Which of two schemas have a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// Both.
    Kept,
    /// Only the new one.
    Added,
    /// Only the old one.
    Removed,
}

/// Compares two valid schemas, for all relationships that either accepts. Each reads those that only the other accepts as a
/// version does that is not active: in SpiceDB's language they grant nothing but still exclude, and OpenFGA ignores them.
///
/// The subjects are the objects of every type, every userset that both schemas define, and every one that either accepts.
#[must_use]
pub fn compare(old: &Arc<Schema>, new: &Arc<Schema>, budget: &Budget) -> Comparison {
    let mut meter = Meter::new(budget);
    let mut prover = Prover::of_change(old, new, &mut meter);
    let definitions = old.definitions.values().chain(new.definitions.values());
    let names: BTreeSet<_> = definitions.flat_map(|it| it.members.keys().map(move |name| (&it.name, name))).collect();
    let mut members = Vec::new();
    for (object_type, name) in names {
        let versions =
            [old, new].map(|it| it.member(object_type.as_str(), name.as_str()).filter(|it| it.attribute().is_none()));
        let presence = match versions {
            [Some(_), Some(_)] => Presence::Kept,
            [None, Some(_)] => Presence::Added,
            [Some(_), None] => Presence::Removed,
            [None, None] => continue,
        };
        members.push(MemberComparison {
            object_type: object_type.clone(),
            name: name.clone(),
            is_relation: versions.into_iter().flatten().all(|it| matches!(it, Member::Relation(_))),
            presence,
            gains: Verdict::NotJudged(Reason::OutOfBudget),
            losses: Verdict::NotJudged(Reason::OutOfBudget),
        });
    }
    if let Ok(prover) = &mut prover {
        // If the steps run out, then rather on a member that is new or gone, about which there is less to learn.
        let (kept, others): (Vec<_>, Vec<_>) = members.iter_mut().partition(|it| it.presence == Presence::Kept);
        for MemberComparison { object_type, name, gains, losses, .. } in kept.into_iter().chain(others) {
            for (verdict, side) in [(gains, 1), (losses, 0)] {
                let [premise, conclusion] = [side, 1 - side].map(|side| prover.term(side, object_type, name));
                *verdict =
                    prover.decide(&Question { object_type: object_type.clone(), premise, conclusion }, &mut meter);
            }
        }
    }
    Comparison { members, steps: meter.spent }
}
