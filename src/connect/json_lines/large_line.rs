//! Chooses the relationships that are sent for a line that is too large. Its row fails, so the nodes store only its restrictions,
//! beside those earlier ones that can only restrict. What fits into a row is therefore chosen so that no ban is lifted, and new bans
//! take effect as far as there is room. A row that may lack a ban even so is marked, and keeps its source from being current.

use std::collections::HashSet;

use prost::Message as _;
use quorate_convert::to_stored_tuple;
use quorate_core::model::{TupleKey, limits};
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::quorate::v1 as wire;

use super::line::MAX_LINE_BYTES;

/// The content of a stored row that may lack a restriction of its line.
pub(super) const LACKS_RESTRICTIONS: &[u8] = b"lacks_restrictions";

/// Why a relationship is sent, most urgent first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// A stored restriction that can also grant, such as the membership in a banned group. Unless it is sent, the nodes remove it.
    WouldBeLifted,
    NewRestriction,
    Other,
}

/// Shortens a failed row to what the cluster takes. `stored` is what the row gives now. Returns whether a restriction is left out.
pub(super) fn shorten(row: &mut wire::RowFails, stored: &[Relationship], effects: &[wire::RelationEffect]) -> bool {
    let key_of = |relationship: &Relationship| to_stored_tuple(relationship.clone()).ok().map(|tuple| tuple.key);
    let stored: HashSet<TupleKey> = stored.iter().filter_map(key_of).collect();
    let urgency = |relationship: &Relationship| {
        let Some(key) = key_of(relationship) else { return Urgency::Other };
        let is_its = |effect: &&wire::RelationEffect| {
            let relation = effect.relation.as_ref();
            relation.is_some_and(|it| {
                it.object_type == key.resource.object_type.as_str() && it.relation == key.relation.as_str()
            })
        };
        // A relation whose effect was not reported may be a ban.
        let (grants, restricts) = effects.iter().find(is_its).map_or((true, true), |it| (it.grants, it.restricts));
        match (restricts, stored.contains(&key)) {
            (true, true) if grants => Urgency::WouldBeLifted,
            (true, false) => Urgency::NewRestriction,
            (true, true) | (false, _) => Urgency::Other,
        }
    };
    let certain = std::mem::take(&mut row.relationships).into_iter().map(|it| (it, true));
    let mut all: Vec<_> = certain.chain(std::mem::take(&mut row.uncertain).into_iter().map(|it| (it, false))).collect();
    all.sort_by_cached_key(|(relationship, _)| urgency(relationship));
    let (mut bytes, mut lacks_restriction) = (0, false);
    for (position, (relationship, is_certain)) in all.into_iter().enumerate() {
        let length = relationship.encoded_len();
        if position < limits::RELATIONSHIPS_PER_ROW && bytes + length <= 2 * MAX_LINE_BYTES {
            bytes += length;
            let list = if is_certain { &mut row.relationships } else { &mut row.uncertain };
            list.push(relationship);
        } else {
            lacks_restriction = lacks_restriction || urgency(&relationship) != Urgency::Other;
        }
    }
    lacks_restriction
}
