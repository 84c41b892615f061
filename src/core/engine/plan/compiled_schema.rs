//! The types of a *plan*: a schema compiled for evaluation, with numbers for its types and *members* (relations and
//! permissions). A plan is immutable; there is one per schema revision, shared by all requests.

use std::fmt;
use std::sync::Arc;

use foldhash::HashMap;

use super::calls::CallPlan;
use super::ids::{MemberId, SubjectKind, TypeId};
use super::reach_set::{ReachSet, Reachability};
use crate::caveat::Caveat;
use crate::model::{ObjectRef, Qualifiers, RelationName, Tuple, TypeName};
use crate::schema::{InvalidTuples, Schema, TypeRestriction, WildcardSubjects};

/// A relation with at most so many usersets finds one by comparing all.
const LINEAR_SEARCH_USERSETS: usize = 2;

/// A schema compiled for evaluation.
pub struct Plan {
    pub(super) schema: Arc<Schema>,
    pub(super) types: Vec<Type>,
    pub(super) type_ids: HashMap<TypeName, TypeId>,
    pub(super) members: Vec<Member>,
    /// How many members exist twice: see [`inactive_version`](super::inactive_version) and [`calls`](super::calls). 0 in
    /// a plan of the active schema without calls.
    pub(super) twins: u32,
    /// Whether relationships may be stored that the schema does not accept.
    pub(super) is_beside: bool,
    /// In a schema with calls: the members that lead to a call or to a wildcard.
    pub(super) unnamed: Option<ReachSet>,
    pub(super) reach: Reachability,
}

#[derive(Debug)]
pub(in crate::engine) struct Type {
    pub(super) name: TypeName,
    pub(super) members: HashMap<RelationName, MemberId>,
}

/// A relation or permission of a type.
#[derive(Debug)]
pub(in crate::engine) struct Member {
    pub(in crate::engine) type_id: TypeId,
    pub(in crate::engine) object_type: TypeName,
    pub(in crate::engine) name: RelationName,
    pub(in crate::engine) body: Body,
    /// Some relations of the same object that suffice for this member: a subject that one of their tuples names has the member.
    pub(in crate::engine) relations: Box<[MemberId]>,
    /// Whether it leads to unions only, directly and indirectly. A pure member needs no recursion and no tracking of
    /// cycles: one walk over what it reaches gives the answer.
    pub(in crate::engine) pure: bool,
    /// Whether it can lead to an exclusion that depends on itself.
    pub(in crate::engine) circular: bool,
}

impl Member {
    /// The rewrite of a permission that is more than a union.
    pub(super) fn rewrite(&self) -> Option<&Expr> {
        match &self.body {
            Body::Rewrite(expr) => Some(expr),
            Body::Relation(_) | Body::Union(_) => None,
        }
    }
}

#[derive(Debug)]
pub(in crate::engine) enum Body {
    /// From tuples.
    Relation(RelationPlan),
    /// A permission for which one edge suffices; no edges at all mean `nil`.
    Union(Box<[Edge]>),
    /// Any other permission.
    Rewrite(Expr),
}

/// The subjects that a relation admits. Tuples with other subjects do not count.
#[derive(Debug, Default)]
pub(in crate::engine) struct RelationPlan {
    /// Types whose objects it admits; sorted.
    pub(super) direct: Vec<TypeId>,
    /// Types whose wildcard it admits; sorted.
    pub(super) wildcard: Vec<TypeId>,
    /// Usersets that it admits, in the order of the schema.
    pub(in crate::engine) usersets: Vec<Userset>,
    /// The members of these usersets; sorted.
    pub(super) usersets_by_member: Vec<MemberId>,
    /// How many different types the admitted subjects have.
    pub(in crate::engine) subject_types: usize,
    /// The exact kinds of tuples that count, if others may be stored too.
    pub(super) exact: Option<Box<[TypeRestriction]>>,
    /// Whether its subjects are values.
    pub(super) is_attribute: bool,
}

/// A userset that a relation admits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) struct Userset {
    /// The type before the `#`.
    pub(in crate::engine) object_type: TypeId,
    /// The member after it.
    pub(in crate::engine) member: MemberId,
}

/// A step from one member to others, one of which suffices.
#[derive(Debug, Clone)]
pub(in crate::engine) enum Edge {
    /// A member of the same object.
    Member(MemberId),
    /// A member of every object that a relation names.
    Arrow(Arrow),
}

/// A walk over a relation to a member of the objects there.
#[derive(Debug, Clone)]
pub(in crate::engine) struct Arrow {
    pub(in crate::engine) tupleset: MemberId,
    /// One hop for each kind of subject that the relation admits.
    pub(in crate::engine) hops: Box<[Hop]>,
}

/// Where an arrow leads from one kind of subject. The subject's relation only says whether the tuple counts: the arrow
/// goes to the subject's object.
#[derive(Debug, Clone)]
pub(in crate::engine) struct Hop {
    pub(in crate::engine) object_type: TypeName,
    pub(in crate::engine) relation: Option<RelationName>,
    /// The arrow's target on that type; `None` where the type lacks it.
    pub(in crate::engine) target: Option<MemberId>,
}

/// A rewrite without names. Unions and intersections are flat and never have fewer than two operands.
#[derive(Debug, Clone)]
pub(in crate::engine) enum Expr {
    /// Nobody.
    Nil,
    /// The object itself.
    Itself,
    /// Everyone for whom attributes say so.
    Call(Arc<CallPlan>),
    Edge(Edge),
    /// Every object of the arrow must have the target, and there must be one.
    All(Arrow),
    /// One suffices.
    Union(Vec<Expr>),
    /// All are needed.
    Intersection(Vec<Expr>),
    /// The first without the second.
    Exclusion(Box<(Expr, Expr)>),
}

impl Plan {
    /// The schema that this plan was made from.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    pub(in crate::engine) fn type_id(&self, name: &TypeName) -> Option<TypeId> {
        self.type_ids.get(name).copied()
    }

    pub(in crate::engine) fn type_name(&self, id: TypeId) -> &TypeName {
        &self.types[id.index()].name
    }

    pub(in crate::engine) fn member_id(&self, object_type: TypeId, name: &RelationName) -> Option<MemberId> {
        self.types[object_type.index()].members.get(name).copied()
    }

    pub(in crate::engine) fn member(&self, id: MemberId) -> &Member {
        &self.members[id.index()]
    }

    /// Whether relationships may be stored that the schema does not accept.
    pub(in crate::engine) fn is_beside(&self) -> bool {
        self.is_beside
    }

    /// Whether any permission has a call.
    pub(in crate::engine) fn has_calls(&self) -> bool {
        self.unnamed.is_some()
    }

    pub(in crate::engine) fn attribute(&self, object_type: TypeId, name: &RelationName) -> Option<MemberId> {
        let is_attribute = |id: &MemberId| matches!(&self.member(*id).body, Body::Relation(it) if it.is_attribute);
        self.member_id(object_type, name).filter(is_attribute)
    }

    /// Whether only subjects that a relationship names can have `expr`. Only known of a schema with calls.
    pub(in crate::engine) fn is_by_name(&self, expr: &Expr) -> bool {
        let Some(unnamed) = self.unnamed.as_ref().filter(|_| !expr.has_call()) else { return false };
        let mut is_by_name = true;
        expr_references(expr, &mut |member| is_by_name &= !unnamed.contains(member));
        is_by_name
    }

    /// Whether `member` leads to a call.
    pub(in crate::engine) fn meets_call(&self, member: MemberId) -> bool {
        let has_call = |met: MemberId| self.member(met).rewrite().is_some_and(Expr::has_call);
        self.has_calls() && self.members_met_from(member).into_iter().any(has_call)
    }

    /// Whether stored relationships that the schema does not accept are ignored.
    pub(in crate::engine) fn ignores_invalid_tuples(&self) -> bool {
        self.schema.invalid_tuples == InvalidTuples::Ignored
    }

    /// Whether a tuple of the relation `member` is to be considered, rather than ignored.
    pub(in crate::engine) fn is_there(&self, member: MemberId, Tuple { key, qualifiers }: &Tuple) -> bool {
        let Body::Relation(relation) = &self.member(member).body else { return true };
        let ObjectRef { object_type, object_id } = &key.subject.object;
        let names = (object_type.as_str(), object_id.as_str(), key.subject.relation.as_ref().map(RelationName::as_str));
        !self.ignores_invalid_tuples() || relation.accepts(names, qualifiers)
    }

    /// The excluding variant of a member, if there are two.
    pub(in crate::engine) fn twin(&self, named: MemberId) -> Option<MemberId> {
        (self.twins > 0).then(|| MemberId(named.0 + self.twins))
    }

    /// The granting variant of a member, which is the one that queries name.
    pub(in crate::engine) fn named(&self, id: MemberId) -> MemberId {
        if (self.twins..2 * self.twins).contains(&id.0) { MemberId(id.0 - self.twins) } else { id }
    }

    /// The member that a subject names, if `relation` admits it as a userset.
    pub(in crate::engine) fn userset(
        &self,
        relation: &RelationPlan,
        object_type: &str,
        name: Option<&str>,
    ) -> Option<MemberId> {
        let name = name?;
        // Comparing a few names takes less time than hashing one. Where members exist twice, the userset may also lead to a
        // member that no query can name.
        if relation.usersets.len() <= LINEAR_SEARCH_USERSETS || self.twins > 0 {
            let is_named = |userset: &&Userset| {
                self.type_name(userset.object_type).as_str() == object_type
                    && self.member(userset.member).name.as_str() == name
            };
            return relation.usersets.iter().find(is_named).map(|userset| userset.member);
        }
        // Looks names up by their text, which needs no allocation.
        let object_type = *self.type_ids.get(object_type)?;
        let member = *self.types[object_type.index()].members.get(name)?;
        relation.admits(SubjectKind::Userset(member)).then_some(member)
    }

    /// The type of the object in a subject of `kind`.
    pub(in crate::engine) fn subject_type(&self, kind: SubjectKind) -> TypeId {
        match kind {
            SubjectKind::Object(object_type) => object_type,
            SubjectKind::Userset(member) => self.member(member).type_id,
        }
    }

    pub(in crate::engine) fn caveat(&self, name: &str) -> Option<&Caveat> {
        self.schema.caveats.get(name).map(Arc::as_ref)
    }
}

impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan").field("types", &self.types.len()).field("members", &self.members.len()).finish()
    }
}

impl RelationPlan {
    /// Whether a tuple of this relation can name a subject of `kind` itself.
    pub(in crate::engine) fn admits(&self, kind: SubjectKind) -> bool {
        match kind {
            SubjectKind::Object(object_type) => self.direct.binary_search(&object_type).is_ok(),
            SubjectKind::Userset(member) => self.usersets_by_member.binary_search(&member).is_ok(),
        }
    }

    /// Whether a tuple counts, since others may be stored too. Only for tuples whose kind of subject is admitted.
    pub(in crate::engine) fn accepts(
        &self,
        (subject_type, subject_id, subject_relation): (&str, &str, Option<&str>),
        qualifiers: &Qualifiers,
    ) -> bool {
        self.exact.as_ref().is_none_or(|exact| {
            exact.iter().any(|allowed| allowed.covers(subject_type, subject_id, subject_relation, qualifiers))
        })
    }

    /// Whether tuples may be stored that do not count.
    pub(in crate::engine) fn is_exact(&self) -> bool {
        self.exact.is_some()
    }

    /// Whether a wildcard tuple of this relation can stand for subjects of `kind`.
    pub(in crate::engine) fn admits_everyone(&self, plan: &Plan, kind: SubjectKind) -> bool {
        let stands_for = match kind {
            SubjectKind::Object(_) => true,
            SubjectKind::Userset(_) => plan.schema.everyone == WildcardSubjects::WithUsersets,
        };
        stands_for && self.wildcard.binary_search(&plan.subject_type(kind)).is_ok()
    }
}

impl Expr {
    /// Whether the expression contains a call, not counting the members that it refers to.
    pub(super) fn has_call(&self) -> bool {
        match self {
            Self::Call(_) => true,
            Self::Nil | Self::Itself | Self::Edge(_) | Self::All(_) => false,
            Self::Union(operands) | Self::Intersection(operands) => operands.iter().any(Self::has_call),
            Self::Exclusion(sides) => sides.0.has_call() || sides.1.has_call(),
        }
    }
}

impl Arrow {
    /// The hop of a subject's kind; `None` where the relation does not admit it.
    pub(in crate::engine) fn hop(&self, object_type: &str, relation: Option<&str>) -> Option<&Hop> {
        self.hops.iter().find(|hop| {
            hop.object_type.as_str() == object_type && hop.relation.as_ref().map(|r| r.as_str()) == relation
        })
    }

    /// The member that a tuple of `relation`, the arrow's tupleset, leads to; `None` if the tuple is ignored. A tuple that leads
    /// nowhere still makes an arrow false that needs all of its targets.
    #[inline]
    pub(in crate::engine) fn target(
        &self,
        plan: &Plan,
        relation: &RelationPlan,
        names @ (subject_type, subject_id, subject_relation): (&str, &str, Option<&str>),
        qualifiers: &Qualifiers,
    ) -> Option<Option<MemberId>> {
        let hop = self.hop(subject_type, subject_relation);
        let accepted = hop.filter(|_| relation.accepts(names, qualifiers));
        let is_there = hop.is_some() || relation.is_exact();
        let is_ignored = subject_id == "*" || !is_there || (accepted.is_none() && plan.ignores_invalid_tuples());
        (!is_ignored).then(|| accepted.and_then(|hop| hop.target))
    }
}

pub(super) fn each_reference(member: &Member, visit: &mut impl FnMut(MemberId)) {
    match &member.body {
        Body::Relation(relation) => relation.usersets.iter().for_each(|userset| visit(userset.member)),
        Body::Union(edges) => edges.iter().for_each(|edge| edge_references(edge, visit)),
        Body::Rewrite(expr) => expr_references(expr, visit),
    }
}

pub(super) fn expr_references(expr: &Expr, visit: &mut impl FnMut(MemberId)) {
    match expr {
        Expr::Nil | Expr::Itself | Expr::Call(_) => {}
        Expr::Edge(edge) => edge_references(edge, visit),
        Expr::All(arrow) => arrow_references(arrow, visit),
        Expr::Union(operands) | Expr::Intersection(operands) => {
            operands.iter().for_each(|operand| expr_references(operand, visit));
        }
        Expr::Exclusion(sides) => {
            expr_references(&sides.0, visit);
            expr_references(&sides.1, visit);
        }
    }
}

fn edge_references(edge: &Edge, visit: &mut impl FnMut(MemberId)) {
    match edge {
        Edge::Member(member) => visit(*member),
        Edge::Arrow(arrow) => arrow_references(arrow, visit),
    }
}

fn arrow_references(arrow: &Arrow, visit: &mut impl FnMut(MemberId)) {
    arrow.hops.iter().filter_map(|hop| hop.target).for_each(visit);
}
