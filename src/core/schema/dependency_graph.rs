//! The dependency graph of a schema: which *members* (relations and permissions) are computed from which, and with what
//! *sign* (granting or excluding). This is the only answer to "can this relationship take access away?". Connectors,
//! undo and the disk reserve (space kept free for writes that revoke access) all use it.
//!
//! In `view = viewer - banned`, `view` follows `viewer` with the same sign and `banned` with the opposite sign. If `banned`
//! allows `group#member`, then `view` follows `group#member` with the opposite sign too.
//!
//! Invariant: a sign that cannot be decided counts as both signs. `engine/tests/dependency_property.rs` compares the graph
//! with the reference evaluator.

use std::cell::RefCell;
use std::convert::Infallible;

use foldhash::{HashMap, HashSet};

use super::{
    AllowedSubject, Argument, ArrowKind, AttributeHolder, AttributeRef, Call, Definition, Member, Rewrite, Schema,
};
use crate::model::{ObjectId, RelationName, SubjectRelationFilter, TupleKey, TypeName};

/// A relation, permission or attribute of a type.
pub type TypeMember = (TypeName, RelationName);

/// How a member changes when one of its inputs grows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sign {
    Same,
    Opposite,
    Either,
}

impl Sign {
    fn times(self, other: Self) -> Self {
        match (self, other) {
            (Self::Either, _) | (_, Self::Either) => Self::Either,
            (Self::Same, Self::Same) | (Self::Opposite, Self::Opposite) => Self::Same,
            (Self::Same, Self::Opposite) | (Self::Opposite, Self::Same) => Self::Opposite,
        }
    }

    /// Whether a path is negative after an edge with this sign; both values if the sign is unknown.
    fn after(self, is_negative: bool) -> impl Iterator<Item = bool> {
        let same = (self != Self::Opposite).then_some(is_negative);
        same.into_iter().chain((self != Self::Same).then_some(!is_negative))
    }
}

/// The objects that an edge leads to.
#[derive(Debug)]
enum Step {
    SameObject,
    /// The same object, from the left side of an arrow. An arrow reads only the relationships stored there, not the members
    /// of the usersets that they name.
    Tupleset,
    AnyObject,
    /// The objects whose relationships in this relation name the object.
    Naming(RelationName, SubjectRelationFilter),
}

#[derive(Debug)]
struct Edge {
    to: TypeMember,
    sign: Sign,
    step: Step,
}

/// A member that depends on the start of a walk.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Dependent {
    pub member: TypeMember,
    /// Its object; `None` for any object of the type.
    pub id: Option<ObjectId>,
    /// Whether the path from the start has an odd number of negations.
    pub is_negative: bool,
}

/// A search for the objects that a walk continues at: the resources of `resource_type#relation` whose subject is this object.
pub struct ReferrerQuery<'a> {
    /// The type of the objects to find.
    pub resource_type: &'a TypeName,
    /// Their relation that names the subject.
    pub relation: &'a RelationName,
    pub subject_type: &'a TypeName,
    pub subject_id: &'a ObjectId,
    pub subject_relation: &'a SubjectRelationFilter,
}

/// What can follow when a member grows: by another relationship, a greater value, or `true` in place of `false`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AccessEffect {
    /// Somebody may gain a permission.
    pub grants: bool,
    /// Somebody may lose a permission.
    pub restricts: bool,
}

/// For each member of a schema, the members that are computed from it.
#[derive(Debug, Default)]
pub struct DependencyGraph {
    edges: HashMap<TypeMember, Vec<Edge>>,
    /// The edges from `subject.name`, by that name. They leave every attribute of the name, and are stored once.
    subject_edges: HashMap<RelationName, Vec<Edge>>,
    attributes: HashSet<TypeMember>,
    permissions: HashSet<TypeMember>,
    /// How a permission that accepts relationships follows them.
    written: HashMap<TypeMember, Sign>,
    effects: RefCell<HashMap<TypeMember, AccessEffect>>,
    ban_steps: RefCell<HashMap<TypeMember, bool>>,
}

impl DependencyGraph {
    /// The graph of a valid schema.
    pub fn of(schema: &Schema) -> Self {
        let mut graph = Self::default();
        for definition in schema.definitions.values() {
            for (name, member) in &definition.members {
                let to = (definition.name.clone(), name.clone());
                if let Member::Permission(permission) = member {
                    graph.permissions.insert(to.clone());
                    graph.add_rewrite(schema, definition, &to, &permission.rewrite, Sign::Same);
                }
                let sign = graph.written_sign(&to);
                for allowed in member.written().into_iter().flat_map(|relation| &relation.allowed) {
                    if let AllowedSubject::Userset(of, relation) = &allowed.subject {
                        let step = Step::Naming(name.clone(), SubjectRelationFilter::Relation(relation.clone()));
                        graph.link(of, relation, Edge { to: to.clone(), sign, step });
                    }
                }
                if member.attribute().is_some() {
                    graph.attributes.insert(to);
                }
            }
        }
        graph
    }

    fn link(&mut self, object_type: &TypeName, member: &RelationName, edge: Edge) {
        self.edges.entry((object_type.clone(), member.clone())).or_default().push(edge);
    }

    /// A valid schema bounds the depth of this recursion.
    fn add_rewrite(
        &mut self,
        schema: &Schema,
        definition: &Definition,
        to: &TypeMember,
        rewrite: &Rewrite,
        sign: Sign,
    ) {
        let edge = |sign, step| Edge { to: to.clone(), sign, step };
        match rewrite {
            Rewrite::Nil | Rewrite::Itself => {}
            Rewrite::Written => {
                let known = self.written.entry(to.clone()).or_insert(sign);
                if *known != sign {
                    *known = Sign::Either;
                }
            }
            Rewrite::Computed(name) => self.link(&definition.name, name, edge(sign, Step::SameObject)),
            Rewrite::Arrow { tupleset, target, kind } => {
                // With `all`, the first object gives the permission, and each further object may take it away.
                let of_tupleset = if *kind == ArrowKind::All { Sign::Either } else { sign };
                self.link(&definition.name, tupleset, edge(of_tupleset, Step::Tupleset));
                let relation = definition.members.get(tupleset).and_then(Member::written);
                for allowed in relation.into_iter().flat_map(|relation| &relation.allowed) {
                    let step = Step::Naming(tupleset.clone(), SubjectRelationFilter::Any);
                    self.link(allowed.subject.subject_type(), target, edge(sign, step));
                }
            }
            Rewrite::Call(call) => {
                for (AttributeRef { holder, name }, of_value) in attribute_signs(schema, call) {
                    let sign = sign.times(of_value);
                    match holder {
                        AttributeHolder::Object => self.link(&definition.name, name, edge(sign, Step::SameObject)),
                        AttributeHolder::Subject => {
                            self.subject_edges.entry(name.clone()).or_default().push(edge(sign, Step::AnyObject));
                        }
                    }
                }
            }
            Rewrite::Union(operands) | Rewrite::Intersection(operands) => {
                for operand in operands {
                    self.add_rewrite(schema, definition, to, operand, sign);
                }
            }
            Rewrite::Exclusion(base, removed) => {
                self.add_rewrite(schema, definition, to, base, sign);
                self.add_rewrite(schema, definition, to, removed, sign.times(Sign::Opposite));
            }
        }
    }

    fn written_sign(&self, member: &TypeMember) -> Sign {
        self.written.get(member).copied().unwrap_or(Sign::Same)
    }

    fn edges_from<'g>(&'g self, member: &TypeMember) -> impl Iterator<Item = &'g Edge> + use<'g> {
        let of_subject = self.subject_edges.get(&member.1).filter(|_| self.attributes.contains(member));
        self.edges.get(member).into_iter().chain(of_subject).flatten()
    }

    pub fn is_permission(&self, member: &TypeMember) -> bool {
        self.permissions.contains(member)
    }

    /// Whether the member is the left side of an arrow.
    pub fn is_tupleset(&self, member: &TypeMember) -> bool {
        self.edges_from(member).any(|edge| matches!(edge.step, Step::Tupleset))
    }

    /// Whether permissions read the attribute only as `subject.name`.
    pub fn is_of_subjects(&self, attribute: &TypeMember) -> bool {
        !self.edges.contains_key(attribute)
    }

    /// Everything that is computed from `member` of the object `id`, including that member. Without an id, the schema alone
    /// decides. `referrers` finds the objects where the walk continues; it may return `None` for "any object".
    pub fn dependents<E>(
        &self,
        member: &TypeMember,
        id: Option<&ObjectId>,
        mut referrers: impl FnMut(ReferrerQuery<'_>) -> Result<Option<Vec<ObjectId>>, E>,
    ) -> Result<Vec<Dependent>, E> {
        let start = |is_negative| Dependent { member: member.clone(), id: id.cloned(), is_negative };
        let starts: Vec<Dependent> = self.written_sign(member).after(false).map(start).collect();
        let mut open = starts.clone();
        let mut seen: HashSet<Dependent> = starts.iter().cloned().collect();
        let mut found = Vec::new();
        while let Some(from) = open.pop() {
            for edge in self.edges_from(&from.member) {
                let ids = match (&edge.step, &from.id) {
                    (Step::Tupleset, _) if !starts.contains(&from) => continue,
                    (Step::SameObject | Step::Tupleset, id) => vec![id.clone()],
                    (Step::AnyObject, _) | (Step::Naming(..), None) => vec![None],
                    (Step::Naming(relation, subject_relation), Some(subject_id)) => {
                        let (resource_type, subject_type) = (&edge.to.0, &from.member.0);
                        referrers(ReferrerQuery {
                            resource_type,
                            relation,
                            subject_type,
                            subject_id,
                            subject_relation,
                        })?
                        .map_or_else(|| vec![None], |ids| ids.into_iter().map(Some).collect())
                    }
                };
                for id in ids {
                    let next = |is_negative| Dependent { member: edge.to.clone(), id: id.clone(), is_negative };
                    open.extend(edge.sign.after(from.is_negative).map(next).filter(|next| seen.insert(next.clone())));
                }
            }
            found.push(from);
        }
        Ok(found)
    }

    /// The effect on access of a member with these [`dependents`](Self::dependents).
    pub fn effect_through(&self, dependents: &[Dependent]) -> AccessEffect {
        AccessEffect {
            grants: dependents.iter().any(|it| !it.is_negative && self.is_permission(&it.member)),
            restricts: dependents.iter().any(|it| it.is_negative),
        }
    }

    fn all_dependents(&self, member: &TypeMember) -> Vec<Dependent> {
        let Ok(dependents) = self.dependents(member, None, |_| Ok::<_, Infallible>(None));
        dependents
    }

    /// Whether a permission is only a step towards a ban, as `blocked` is in `blocked = banned` and `view = viewer - blocked`:
    /// it counts against permissions that nothing excludes, and for none of them. To have it is no access.
    pub fn is_ban_step(&self, permission: &TypeMember) -> bool {
        *self.ban_steps.borrow_mut().entry(permission.clone()).or_insert_with(|| {
            let is_end = |member: &TypeMember| {
                self.is_permission(member) && !self.all_dependents(member).iter().any(|it| it.is_negative)
            };
            let dependents = self.all_dependents(permission);
            let ends: Vec<&Dependent> = dependents.iter().filter(|it| is_end(&it.member)).collect();
            !ends.is_empty() && ends.iter().all(|it| it.is_negative)
        })
    }

    /// The effect on access of the relation of `key`, whatever else is stored. For an attribute, this is the effect of a
    /// greater value, or of one more element in a set that has some.
    pub fn effect(&self, key: &TupleKey) -> AccessEffect {
        self.member_effect((key.resource.object_type.clone(), key.relation.clone()))
    }

    fn member_effect(&self, member: TypeMember) -> AccessEffect {
        *self.effects.borrow_mut().entry(member).or_insert_with_key(|member| {
            let mut dependents = self.all_dependents(member);
            if dependents.iter().any(|it| it.is_negative) {
                dependents
                    .retain(|it| it.is_negative || !self.is_permission(&it.member) || !self.is_ban_step(&it.member));
            }
            self.effect_through(&dependents)
        })
    }

    /// Whether adding `key` can turn an allow into a denial. Any value of an attribute can: it may replace a greater value
    /// or a default, or make the attribute unknown.
    pub fn may_restrict(&self, key: &TupleKey) -> bool {
        self.possible_effect((key.resource.object_type.clone(), key.relation.clone())).restricts
    }

    /// What any relationship of `member` can do. The value of an attribute can do both.
    pub fn possible_effect(&self, member: TypeMember) -> AccessEffect {
        if self.attributes.contains(&member) {
            return AccessEffect { grants: true, restricts: true };
        }
        self.member_effect(member)
    }
}

/// The attributes that a call reads, each with the sign by which the result follows its value.
fn attribute_signs<'c>(schema: &Schema, call: &'c Call) -> Vec<(&'c AttributeRef, Sign)> {
    let (name, arguments) = match call {
        Call::Flag(flag) => return vec![(flag, Sign::Same)],
        // A first value can be less than the default that it replaces.
        Call::Has(read) => return vec![(read, Sign::Either)],
        Call::Caveat { name, arguments } => (name, arguments),
    };
    let signed = arguments.iter().filter_map(|(parameter, argument)| {
        let Argument::Attribute(attribute) = argument else { return None };
        let rises = schema.caveats.get(name).and_then(|caveat| caveat.rises_with(parameter));
        Some((attribute, rises.map_or(Sign::Either, |rises| if rises { Sign::Same } else { Sign::Opposite })))
    });
    signed.collect()
}
