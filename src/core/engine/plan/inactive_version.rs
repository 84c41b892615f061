//! Helps to compile a schema version that is not active, so that it can be evaluated over relationships that were
//! written under the active version.
//!
//! Such a version may not accept a relationship: its type of subject, its caveat, or that it has an expiration or none.
//! Then the relationship grants nothing, but still excludes, so that nobody escapes a ban by asking for another
//! version.
//!
//! So each *member* (relation or permission) exists twice: for granting and for excluding. For granting, a relation
//! accepts what the version accepts; for excluding, all that can be stored. The right side of an exclusion switches
//! between the two. The schema in force shows what can be stored, since it allows every existing relationship. If the
//! version accepts all of that, each member exists once, as in the plan of the active schema.
//!
//! If an excluding relationship leads to something that the version does not define, nobody can tell which subjects it
//! means, so it excludes everyone.

use std::cell::RefCell;

use super::compiled_schema::{Body, Expr, RelationPlan};
use super::ids::{MemberId, TypeId};
use crate::model::{RelationName, TypeName};
use crate::schema::{Member, Relation, Schema, TypeRestriction};

/// Whether a member is used for granting or for excluding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Polarity {
    Gives,
    TakesAway,
}

/// The additions that such a plan needs to the members of its schema.
pub(super) struct InactiveVersionMembers<'a> {
    current: &'a Schema,
    /// How many types and members the schema has.
    types: u32,
    members: u32,
    more: RefCell<ExtraMembers>,
}

#[derive(Default)]
struct ExtraMembers {
    types: Vec<TypeName>,
    members: Vec<ExtraMember>,
}

/// A member that the schema does not have.
pub(super) struct ExtraMember {
    pub(super) type_id: TypeId,
    pub(super) object_type: TypeName,
    pub(super) name: RelationName,
    pub(super) body: Body,
}

impl<'a> InactiveVersionMembers<'a> {
    /// The additions for `schema` while `current` is in force; `None` if `schema` accepts all that can be stored.
    pub(super) fn new(schema: &Schema, current: &'a Schema) -> Option<Self> {
        let accepts = |(object_type, name, stored): (&TypeName, &RelationName, &Relation)| match schema
            .member(object_type.as_str(), name.as_str())
        {
            Some(member) => {
                let accepts_all = |it: &Relation| stored.allowed.iter().all(|kind| it.allows_exactly(kind));
                member.written().is_some_and(accepts_all)
            }
            // The version lacks the relation, so none of its rewrites reads these tuples.
            None => true,
        };
        if relations(current).all(accepts) {
            return None;
        }
        let named = schema.definitions.values().map(|definition| definition.members.len()).sum::<usize>();
        let members = named + schema.written_permissions().count();
        let types = schema.definitions.len() as u32;
        let members = members as u32;
        Some(Self { current, types, members, more: RefCell::default() })
    }

    /// The kinds of relationships that can be stored under a name.
    pub(super) fn stored(&self, object_type: &TypeName, name: &RelationName) -> &'a [TypeRestriction] {
        let member = self.current.member(object_type.as_str(), name.as_str());
        member.and_then(Member::written).map(|relation| relation.allowed.as_slice()).unwrap_or_default()
    }

    /// Stands for a member that the schema does not have, of a known or unknown type: everyone has it.
    pub(super) fn everyone(&self, known: Option<TypeId>, object_type: &TypeName, name: &RelationName) -> MemberId {
        let found = |extra: &ExtraMember| {
            extra.object_type == *object_type && extra.name == *name && matches!(extra.body, Body::Rewrite(_))
        };
        if let Some(position) = self.more.borrow().members.iter().position(found) {
            return self.id(position);
        }
        let type_id = known.unwrap_or_else(|| self.unknown_type(object_type));
        // An intersection without operands is always true.
        self.add(ExtraMember {
            type_id,
            object_type: object_type.clone(),
            name: name.clone(),
            body: Body::Rewrite(Expr::Intersection(Vec::new())),
        })
    }

    /// The relation that is stored under the name of a permission.
    pub(super) fn stored_relation(
        &self,
        type_id: TypeId,
        object_type: &TypeName,
        name: &RelationName,
        plan: RelationPlan,
    ) -> MemberId {
        let object_type = object_type.clone();
        let name = name.clone();
        self.add(ExtraMember { type_id, object_type, name, body: Body::Relation(plan) })
    }

    /// A type that the schema does not have, which no query can name.
    pub(super) fn unknown_type(&self, name: &TypeName) -> TypeId {
        let mut more = self.more.borrow_mut();
        let types = &mut more.types;
        let position = types.iter().position(|known| known == name).unwrap_or_else(|| {
            types.push(name.clone());
            types.len() - 1
        });
        TypeId(self.types + position as u32)
    }

    fn add(&self, extra: ExtraMember) -> MemberId {
        let mut more = self.more.borrow_mut();
        more.members.push(extra);
        self.id(more.members.len() - 1)
    }

    fn id(&self, position: usize) -> MemberId {
        MemberId(2 * self.members + position as u32)
    }

    /// All that was added, in the order of its numbers.
    pub(super) fn finish(self) -> (Vec<TypeName>, Vec<ExtraMember>) {
        let ExtraMembers { types, members } = self.more.into_inner();
        (types, members)
    }
}

fn relations(schema: &Schema) -> impl Iterator<Item = (&TypeName, &RelationName, &Relation)> {
    schema.definitions.values().flat_map(|definition| {
        definition.members.iter().filter_map(move |(name, member)| Some((&definition.name, name, member.written()?)))
    })
}
