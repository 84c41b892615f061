//! Chooses the relationships that are sent for a line that is too large. Its row fails, so the nodes store only its restrictions,
//! beside those earlier ones that can only restrict. What fits into a row is therefore chosen so that no ban is lifted, and new bans
//! take effect as far as there is room. The row is stored with its [`MissingRelations`].

use std::collections::{BTreeSet, HashMap};

use prost::Message as _;
use quorate_convert::to_stored_tuple;
use quorate_core::model::{Qualifiers, TupleKey, limits};
use quorate_core::schema::AccessEffect;
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::quorate::v1 as wire;
use serde::{Deserialize, Serialize};

use super::line::MAX_LINE_BYTES;
use crate::relation_effects::{Relation, RelationEffects, relation_of};

/// So many names fit into the content of a row, however long they are.
const MAX_NAMED_RELATIONS: usize = 50;

/// The relations in which a stored row lacks relationships of its line. While one of them restricts, the source is not current.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MissingRelations {
    /// The line was not read, or has too many relations.
    Any,
    Named(BTreeSet<Relation>),
}

impl MissingRelations {
    /// `effects` lack the relations that no schema has, and are empty if the node could not find them.
    pub(super) fn may_restrict(&self, effects: &[wire::RelationEffect]) -> bool {
        let is_missing = |relation: &wire::SourceRelation| match self {
            Self::Any => true,
            Self::Named(all) => all.contains(&(relation.object_type.clone(), relation.relation.clone())),
        };
        effects.is_empty() || effects.iter().any(|it| it.restricts && it.relation.as_ref().is_none_or(is_missing))
    }
}

/// Why a relationship is sent, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// A stored restriction that can also grant, such as the membership in a banned group. Unless it is sent, the nodes remove it.
    WouldBeLifted,
    /// Also a stored one with another expiration or caveat.
    NewRestriction,
    /// The nodes keep such a restriction even if it is not sent.
    StoredRestriction,
    /// The nodes store no grant of a failed row.
    Grant,
}

/// Shortens a failed row to what the cluster takes. `stored` is what the row gives now.
pub(super) fn shorten(
    row: &mut wire::RowFails,
    stored: &[Relationship],
    effects: &RelationEffects,
) -> MissingRelations {
    let tuple_of = |relationship: &Relationship| to_stored_tuple(relationship.clone()).ok();
    let stored: HashMap<TupleKey, Qualifiers> =
        stored.iter().filter_map(tuple_of).map(|tuple| (tuple.key, tuple.qualifiers)).collect();
    let urgency = |relationship: &Relationship| {
        let Some((tuple, relation)) = tuple_of(relationship).zip(relation_of(relationship)) else {
            return Urgency::Grant;
        };
        let AccessEffect { grants, restricts } = effects.of(&relation);
        match stored.get(&tuple.key) {
            _ if !restricts => Urgency::Grant,
            Some(_) if grants => Urgency::WouldBeLifted,
            Some(qualifiers) if *qualifiers == tuple.qualifiers => Urgency::StoredRestriction,
            Some(_) | None => Urgency::NewRestriction,
        }
    };
    let certain = std::mem::take(&mut row.relationships).into_iter().map(|it| (it, true));
    let all = certain.chain(std::mem::take(&mut row.uncertain).into_iter().map(|it| (it, false)));
    let mut all: Vec<_> = all.map(|(it, is_certain)| (urgency(&it), it, is_certain)).collect();
    all.sort_by_key(|(urgency, ..)| *urgency);
    let (mut bytes, mut missing) = (0, BTreeSet::new());
    for (position, (urgency, relationship, is_certain)) in all.into_iter().enumerate() {
        let length = relationship.encoded_len();
        let fits = position < limits::RELATIONSHIPS_PER_ROW && bytes + length <= 2 * MAX_LINE_BYTES;
        // A later schema can turn a grant into a ban.
        if urgency == Urgency::Grant || (!fits && urgency != Urgency::StoredRestriction) {
            missing.extend(relation_of(&relationship));
        }
        if fits {
            bytes += length;
            let list = if is_certain { &mut row.relationships } else { &mut row.uncertain };
            list.push(relationship);
        }
    }
    if missing.len() > MAX_NAMED_RELATIONS { MissingRelations::Any } else { MissingRelations::Named(missing) }
}
