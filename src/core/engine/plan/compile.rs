//! Compiles a schema into a *plan*, the form that the engine evaluates: replaces names by numbers, flattens rewrites
//! and drops operands that cannot matter. A *member* is a relation or permission. `Plan::beside` compiles a schema
//! version that is not active, for relationships that were written under the active one.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt};

use super::calls::CallPlan;
use super::compiled_schema::{Arrow, Body, Edge, Expr, Hop, Member, Plan, RelationPlan, Type, Userset};
use super::cycles::circular;
use super::ids::{MemberId, TypeId};
use super::inactive_version::{InactiveVersionMembers, Polarity};
use super::leads::put_leaders_first;
use super::reach_set::Reachability;
use super::reachability::{dependents, impure, unnamed};
use crate::model::{RelationName, TypeName};
use crate::schema::{self, AllowedSubject, ArrowKind, InvalidTuples, Rewrite, Schema, TypeRestriction};

impl Plan {
    /// Compiles `schema`.
    ///
    /// # Panics
    /// If a rewrite or an allowed subject names something undefined, which no front end returns.
    pub fn new(schema: Arc<Schema>) -> Self {
        Self::compile(schema, None)
    }

    /// Compiles a `schema` that is not active, for relationships that `current` allows, which is. A relationship that
    /// `schema` does not accept grants nothing, but still excludes.
    ///
    /// # Panics
    /// As [`Plan::new`] does.
    pub fn beside(schema: Arc<Schema>, current: &Schema) -> Self {
        // A schema that ignores the tuples that it does not accept needs no additional members for them.
        let beside = if schema.invalid_tuples == InvalidTuples::Ignored {
            None
        } else {
            InactiveVersionMembers::new(&schema, current)
        };
        Self::compile(schema, beside)
    }

    fn compile(schema: Arc<Schema>, beside: Option<InactiveVersionMembers<'_>>) -> Self {
        let has_calls = schema.has_calls();
        let is_beside = beside.is_some();
        let names = Names::of(&schema, beside, has_calls || is_beside);
        let sides: &[Polarity] =
            if names.twins > 0 { &[Polarity::Gives, Polarity::TakesAway] } else { &[Polarity::Gives] };
        let mut members = Vec::new();
        for side in sides {
            for definition in schema.definitions.values() {
                let type_id = names.type_id(&definition.name);
                members.extend(definition.members.iter().map(|(name, member)| {
                    let body = names.body(&schema, &definition.name, name, member, *side);
                    uncompared(type_id, definition.name.clone(), name.clone(), body)
                }));
            }
            // After the named members, in the same order: the members for what is written to permissions.
            for (definition, name, relation) in schema.written_permissions() {
                let stored = names.stored(&definition.name, name);
                let body = Body::Relation(names.relation(&relation.allowed, stored, *side));
                let type_id = names.type_id(&definition.name);
                members.push(uncompared(type_id, definition.name.clone(), name.clone(), body));
            }
        }
        let Names { mut types, type_ids, written: _, twins, beside, invalid_tuples: _ } = names;
        if let Some((more_types, extras)) = beside.map(InactiveVersionMembers::finish) {
            types.extend(more_types.into_iter().map(|name| Type { name, members: HashMap::new() }));
            members.extend(
                extras.into_iter().map(|extra| uncompared(extra.type_id, extra.object_type, extra.name, extra.body)),
            );
        }
        let dependents = dependents(&members);
        if has_calls {
            put_leaders_first(&mut members, &dependents);
        }
        let unnamed = has_calls.then(|| unnamed(&members, &dependents));
        let impure = impure(&members, &dependents);
        let circular = circular(&members, &dependents);
        let ids = || (0..members.len() as u32).map(MemberId);
        let relations: Vec<Box<[MemberId]>> = ids().map(|id| sufficient(&members, id)).collect();
        let members = ids()
            .zip(relations)
            .zip(members)
            .map(|((id, relations), member)| Member {
                relations,
                pure: !impure.contains(id),
                circular: circular.contains(id),
                ..member
            })
            .collect();
        let reach = Reachability::new(types.len(), dependents);
        Self { schema, types, type_ids, members, twins, is_beside, unnamed, reach }
    }
}

/// A member for which `relations`, `pure` and `circular` are not computed yet.
fn uncompared(type_id: TypeId, object_type: TypeName, name: RelationName, body: Body) -> Member {
    Member { type_id, object_type, name, body, relations: Box::default(), pure: false, circular: false }
}

/// The most members that are searched for relations that suffice for one member. Schemas can be long chains, and
/// finding fewer relations does no harm.
const MAX_MEMBERS_SEARCHED: usize = 32;
/// The most relations that are kept for each member.
const MAX_SUFFICIENT_RELATIONS: usize = 8;

/// Relations of the same object that suffice for `member`: the nearest, if there are many.
fn sufficient(members: &[Member], member: MemberId) -> Box<[MemberId]> {
    let mut relations = Vec::new();
    let mut seen = vec![member];
    let mut next = 0;
    while let Some(id) = seen.get(next).copied().filter(|_| relations.len() < MAX_SUFFICIENT_RELATIONS) {
        next += 1;
        let mut follow = |edge: &Edge| {
            if let Edge::Member(member) = edge
                && seen.len() < MAX_MEMBERS_SEARCHED
                && !seen.contains(member)
            {
                seen.push(*member);
            }
        };
        match &members[id.index()].body {
            Body::Relation(_) => relations.push(id),
            Body::Union(edges) => edges.iter().for_each(follow),
            Body::Rewrite(Expr::Union(operands)) => {
                for operand in operands {
                    if let Expr::Edge(edge) = operand {
                        follow(edge);
                    }
                }
            }
            Body::Rewrite(_) => {}
        }
    }
    relations.into_boxed_slice()
}

/// Numbers the types, and the members of each type, in the order of their names. What is written to a permission is a
/// member of its own, which has the same name but cannot be looked up by it.
struct Names<'a> {
    types: Vec<Type>,
    type_ids: HashMap<TypeName, TypeId>,
    /// From a permission to the member for what is written to it.
    written: HashMap<MemberId, MemberId>,
    /// How many members exist twice.
    twins: u32,
    beside: Option<InactiveVersionMembers<'a>>,
    /// How to treat stored relationships that the schema does not accept.
    invalid_tuples: InvalidTuples,
}

impl<'a> Names<'a> {
    fn of(schema: &Schema, beside: Option<InactiveVersionMembers<'a>>, has_twins: bool) -> Self {
        let mut types = Vec::with_capacity(schema.definitions.len());
        let mut type_ids = HashMap::new();
        let mut next = 0u32;
        for definition in schema.definitions.values() {
            type_ids.insert(definition.name.clone(), TypeId(types.len() as u32));
            let members = definition.members.keys().cloned().zip((next..).map(MemberId)).collect();
            next += definition.members.len() as u32;
            types.push(Type { name: definition.name.clone(), members });
        }
        let twins = if has_twins { next + schema.written_permissions().count() as u32 } else { 0 };
        let mut names =
            Self { types, type_ids, written: HashMap::new(), twins, beside, invalid_tuples: schema.invalid_tuples };
        for ((definition, name, _), id) in schema.written_permissions().zip((next..).map(MemberId)) {
            let permission = names.member_id(names.type_id(&definition.name), name, Polarity::Gives);
            names.written.insert(permission, id);
        }
        names
    }

    fn type_id(&self, name: &TypeName) -> TypeId {
        *self.type_ids.get(name).expect("a valid schema names only types that it defines")
    }

    /// The variant of the member for that side.
    fn find(&self, object_type: TypeId, name: &RelationName, side: Polarity) -> Option<MemberId> {
        let found = self.types[object_type.index()].members.get(name).copied()?;
        Some(self.on(side, found))
    }

    /// The variant of a member for that side.
    fn on(&self, side: Polarity, member: MemberId) -> MemberId {
        match side {
            Polarity::Gives => member,
            Polarity::TakesAway => MemberId(member.0 + self.twins),
        }
    }

    fn member_id(&self, object_type: TypeId, name: &RelationName, side: Polarity) -> MemberId {
        self.find(object_type, name, side).expect("a valid schema names only relations and permissions that it defines")
    }

    /// What can be stored under a name, even if the schema does not accept it.
    fn stored(&self, object_type: &TypeName, name: &RelationName) -> &'a [TypeRestriction] {
        self.beside.as_ref().map(|beside| beside.stored(object_type, name)).unwrap_or_default()
    }

    fn body(
        &self,
        schema: &Schema,
        object_type: &TypeName,
        name: &RelationName,
        member: &schema::Member,
        side: Polarity,
    ) -> Body {
        let stored = self.stored(object_type, name);
        match member {
            schema::Member::Relation(relation) => {
                let is_attribute = relation.attribute.is_some();
                Body::Relation(RelationPlan { is_attribute, ..self.relation(&relation.allowed, stored, side) })
            }
            schema::Member::Permission(permission) => {
                let rewrite = self.rewrite(schema, (object_type, name), &permission.rewrite, side);
                let takes_away = side == Polarity::TakesAway && !stored.is_empty() && permission.written.is_none();
                let Some(beside) = self.beside.as_ref().filter(|_| takes_away) else {
                    return into_body(rewrite);
                };
                let relation = self.relation(&[], stored, side);
                let relation = beside.stored_relation(self.type_id(object_type), object_type, name, relation);
                into_body(union(vec![rewrite, Expr::Edge(Edge::Member(relation))]))
            }
        }
    }

    fn relation(&self, accepted: &[TypeRestriction], stored: &[TypeRestriction], side: Polarity) -> RelationPlan {
        let mut plan = RelationPlan::default();
        let mut types = BTreeSet::new();
        let accepts_all = stored.iter().all(|kind| accepted.contains(kind));
        if (side == Polarity::Gives && !accepts_all) || self.invalid_tuples == InvalidTuples::Ignored {
            plan.exact = Some(accepted.into());
        }
        let more = if side == Polarity::TakesAway { stored } else { &[] };
        // A kind can be in the list more than once, with different traits.
        let mut direct = HashSet::new();
        let mut usersets = HashSet::new();
        for allowed in accepted.iter().chain(more) {
            let known = self.type_ids.get(allowed.subject.subject_type()).copied();
            match (&allowed.subject, known) {
                (AllowedSubject::Direct(_), Some(object_type)) => {
                    if direct.insert(object_type) {
                        types.insert(object_type);
                        plan.direct.push(object_type);
                    }
                }
                (AllowedSubject::Wildcard(_), Some(object_type)) => {
                    types.insert(object_type);
                    plan.wildcard.push(object_type);
                }
                // No query can name such a subject.
                (AllowedSubject::Direct(_) | AllowedSubject::Wildcard(_), None) => {}
                (AllowedSubject::Userset(name, member), _) => {
                    let named = known.and_then(|object_type| self.find(object_type, member, Polarity::Gives));
                    plan.usersets_by_member.extend(named);
                    let followed = known.and_then(|object_type| self.find(object_type, member, side));
                    let followed = followed.unwrap_or_else(|| self.unknown().everyone(known, name, member));
                    let object_type = known.unwrap_or_else(|| self.unknown().unknown_type(name));
                    types.insert(object_type);
                    if usersets.insert(followed) {
                        plan.usersets.push(Userset { object_type, member: followed });
                    }
                }
            }
        }
        plan.usersets_by_member.sort_unstable();
        plan.direct.sort_unstable();
        plan.wildcard.sort_unstable();
        plan.subject_types = types.len();
        plan
    }

    fn unknown(&self) -> &InactiveVersionMembers<'a> {
        self.beside.as_ref().expect("a valid schema names only what it defines")
    }

    /// Compiles a part of the rewrite of the permission `at`.
    fn rewrite(&self, schema: &Schema, at: (&TypeName, &RelationName), rewrite: &Rewrite, side: Polarity) -> Expr {
        let object_type = at.0;
        let each = |operands: &[Rewrite]| {
            operands.iter().map(|operand| self.rewrite(schema, at, operand, side)).collect::<Vec<_>>()
        };
        match rewrite {
            Rewrite::Nil => Expr::Nil,
            Rewrite::Itself => Expr::Itself,
            Rewrite::Call(call) => Expr::Call(Arc::new(CallPlan::new(schema, call, side == Polarity::TakesAway))),
            Rewrite::Written => {
                let permission = self.member_id(self.type_id(object_type), at.1, Polarity::Gives);
                let written =
                    self.written.get(&permission).expect("a valid schema says what is written to a permission");
                Expr::Edge(Edge::Member(self.on(side, *written)))
            }
            Rewrite::Computed(name) => Expr::Edge(Edge::Member(self.member_id(self.type_id(object_type), name, side))),
            Rewrite::Arrow { tupleset, target, kind } => {
                let arrow = self.arrow(schema, object_type, tupleset, target, side);
                // If no type on the left has the target, the arrow grants nothing, whether it needs any object or all.
                match kind {
                    _ if arrow.hops.iter().all(|hop| hop.target.is_none()) => Expr::Nil,
                    ArrowKind::Any => Expr::Edge(Edge::Arrow(arrow)),
                    ArrowKind::All => Expr::All(arrow),
                }
            }
            Rewrite::Union(operands) => union(each(operands)),
            Rewrite::Intersection(operands) => intersection(each(operands)),
            Rewrite::Exclusion(left, right) => {
                let other = match side {
                    Polarity::Gives => Polarity::TakesAway,
                    Polarity::TakesAway => Polarity::Gives,
                };
                exclusion(self.rewrite(schema, at, left, side), self.rewrite(schema, at, right, other))
            }
        }
    }

    fn arrow(
        &self,
        schema: &Schema,
        object_type: &TypeName,
        tupleset: &RelationName,
        target: &RelationName,
        side: Polarity,
    ) -> Arrow {
        let Some(schema::Member::Relation(relation)) = schema.member(object_type.as_str(), tupleset.as_str()) else {
            panic!("a valid schema has a relation left of every arrow, and {object_type}#{tupleset} is none");
        };
        let hop = |name: &TypeName, relation: Option<&RelationName>| Hop {
            object_type: name.clone(),
            relation: relation.cloned(),
            target: match self.type_ids.get(name) {
                Some(known) => self.find(*known, target, side),
                None => Some(self.unknown().everyone(None, name, target)),
            },
        };
        let more = if side == Polarity::TakesAway { self.stored(object_type, tupleset) } else { &[] };
        let hops = relation
            .allowed
            .iter()
            .chain(more)
            .filter_map(|allowed| match &allowed.subject {
                AllowedSubject::Direct(name) => Some(hop(name, None)),
                AllowedSubject::Userset(name, relation) => Some(hop(name, Some(relation))),
                // A wildcard names no object to go to; a valid schema has none here.
                AllowedSubject::Wildcard(_) => None,
            })
            .collect();
        Arrow { tupleset: self.member_id(self.type_id(object_type), tupleset, side), hops }
    }
}

/// Sorts operands by cost, the cheapest first: one that decides early saves the others.
fn rank(expr: &Expr) -> u8 {
    match expr {
        Expr::Nil | Expr::Itself => 0,
        Expr::Call(_) | Expr::Edge(Edge::Member(_)) => 1,
        Expr::Edge(Edge::Arrow(_)) => 2,
        Expr::All(_) | Expr::Union(_) | Expr::Intersection(_) | Expr::Exclusion(_) => 3,
    }
}

fn union(operands: Vec<Expr>) -> Expr {
    let mut flat = Vec::with_capacity(operands.len());
    for operand in operands {
        match operand {
            Expr::Nil => {}
            Expr::Union(inner) => flat.extend(inner),
            other @ (Expr::Itself
            | Expr::Call(_)
            | Expr::Edge(_)
            | Expr::All(_)
            | Expr::Intersection(_)
            | Expr::Exclusion(_)) => flat.push(other),
        }
    }
    flat.sort_by_key(rank);
    if flat.len() > 1 { Expr::Union(flat) } else { flat.pop().unwrap_or(Expr::Nil) }
}

fn intersection(operands: Vec<Expr>) -> Expr {
    let mut flat = Vec::with_capacity(operands.len());
    for operand in operands {
        match operand {
            Expr::Nil => return Expr::Nil,
            Expr::Intersection(inner) => flat.extend(inner),
            other @ (Expr::Itself
            | Expr::Call(_)
            | Expr::Edge(_)
            | Expr::All(_)
            | Expr::Union(_)
            | Expr::Exclusion(_)) => flat.push(other),
        }
    }
    flat.sort_by_key(rank);
    if flat.len() > 1 { Expr::Intersection(flat) } else { flat.pop().unwrap_or(Expr::Nil) }
}

fn exclusion(left: Expr, right: Expr) -> Expr {
    match (left, right) {
        (Expr::Nil, _) => Expr::Nil,
        (left, Expr::Nil) => left,
        (left, right) => Expr::Exclusion(Box::new((left, right))),
    }
}

fn into_body(expr: Expr) -> Body {
    match expr {
        Expr::Nil => Body::Union(Box::default()),
        Expr::Edge(edge) => Body::Union(Box::new([edge])),
        Expr::Union(operands) => {
            let edges: Option<Box<[Edge]>> = operands.iter().map(as_edge).collect();
            edges.map_or(Body::Rewrite(Expr::Union(operands)), Body::Union)
        }
        other @ (Expr::Itself | Expr::Call(_) | Expr::All(_) | Expr::Intersection(_) | Expr::Exclusion(_)) => {
            Body::Rewrite(other)
        }
    }
}

fn as_edge(expr: &Expr) -> Option<Edge> {
    match expr {
        Expr::Edge(edge) => Some(edge.clone()),
        Expr::Nil
        | Expr::Itself
        | Expr::Call(_)
        | Expr::All(_)
        | Expr::Union(_)
        | Expr::Intersection(_)
        | Expr::Exclusion(_) => None,
    }
}
