//! Reverses a compiled schema for lookups of resources: edges (*leads*) go from each *member* (relation or permission)
//! to the members that may follow from it, towards one wanted member. For `view = viewer - banned`, `viewer` leads to
//! `view`.
//!
//! Invariant: if a subject has the wanted member on an object, these leads reach it: from a tuple that names the
//! subject, from the subject as a userset, from the object itself, or from a call (an operand that attributes decide).
//! So following one operand of an intersection is enough, and the right side of an exclusion is never followed, since
//! it grants nothing.

use std::collections::HashSet;
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};

use super::calls::CallPlan;
use super::compiled_schema::{Arrow, Body, Edge, Expr, Plan, RelationPlan};
use super::ids::{MemberId, SubjectKind, TypeId};
use super::leads::Leaders;
use crate::model::RelationName;

/// Says which operand of an intersection to follow.
type Choose<'a> = &'a dyn Fn(&[Expr]) -> Option<&Expr>;

/// What leads to one member.
#[derive(Debug)]
pub(in crate::engine) struct ReversePlan {
    leads: HashMap<MemberId, Vec<ReverseEdge>>,
    /// The relations that take part, in the order in which they were found.
    relations: Vec<MemberId>,
    /// Members that an object has on itself, each with whether being the object suffices.
    own: Vec<(MemberId, bool)>,
    /// The calls that take part, each with its member.
    calls: Vec<(MemberId, Arc<CallPlan>)>,
    /// See [`ReversePlan::needs_tuples`].
    needs_tuples: bool,
}

/// A step from a member to another that may follow from it.
#[derive(Debug, Clone)]
pub(in crate::engine) struct ReverseEdge {
    /// The member that may follow.
    pub(in crate::engine) to: MemberId,
    /// How to get there.
    pub(in crate::engine) step: ReverseEdgeKind,
    /// Whether the first member always implies the second.
    pub(in crate::engine) suffices: bool,
}

/// How a lead gets from an object to another.
#[derive(Debug, Clone)]
pub(in crate::engine) enum ReverseEdgeKind {
    SameObject,
    /// To objects that name the member of this object as a userset.
    Userset,
    /// To objects that name this object in `tupleset`, with `relation` as the subject's relation.
    Arrow {
        /// The relation that the arrow follows.
        tupleset: MemberId,
        /// The relation of the subject in these tuples.
        relation: Option<RelationName>,
    },
}

impl ReversePlan {
    /// Everything that leads to `wanted`. Of an intersection, it follows the first operand, which leads best by the schema and
    /// is the cheapest.
    pub(in crate::engine) fn towards(plan: &Plan, wanted: MemberId) -> Self {
        Self::following(plan, wanted, &|operands| operands.first())
    }

    /// The same, but `leaders` says which operand to follow.
    pub(in crate::engine) fn led_by(plan: &Plan, wanted: MemberId, leaders: &Leaders<'_>) -> Self {
        Self::following(plan, wanted, &|operands| leaders.best(operands))
    }

    /// The calls that some choice of operands would make a first step.
    pub(in crate::engine) fn all_calls(plan: &Plan, wanted: MemberId) -> Vec<(MemberId, Arc<CallPlan>)> {
        let mut calls = Vec::new();
        for member in plan.members_met_from(wanted).into_iter().filter(|member| plan.named(*member) == *member) {
            let mut open: Vec<&Expr> = plan.member(member).rewrite().into_iter().collect();
            while let Some(expr) = open.pop() {
                match expr {
                    Expr::Nil | Expr::Itself | Expr::Edge(_) | Expr::All(_) => {}
                    Expr::Call(call) => calls.push((member, Arc::clone(call))),
                    Expr::Union(operands) | Expr::Intersection(operands) => open.extend(operands),
                    Expr::Exclusion(sides) => open.push(&sides.0),
                }
            }
        }
        calls
    }

    fn following(plan: &Plan, wanted: MemberId, choose: Choose<'_>) -> Self {
        let mut backward = Self {
            leads: HashMap::new(),
            relations: Vec::new(),
            own: Vec::new(),
            calls: Vec::new(),
            needs_tuples: true,
        };
        let mut seen = HashSet::from([wanted]);
        let mut open = vec![wanted];
        while let Some(member) = open.pop() {
            backward.member(plan, member, choose, &mut |from| {
                if seen.insert(from) {
                    open.push(from);
                }
            });
        }
        backward
    }

    pub(in crate::engine) fn leads(&self, member: MemberId) -> &[ReverseEdge] {
        self.leads.get(&member).map_or(&[], Vec::as_slice)
    }

    /// The members that have leads, in any order.
    pub(in crate::engine) fn leading_members(&self) -> impl Iterator<Item = MemberId> {
        self.leads.keys().copied()
    }

    /// Whether a subject lacks every node that the leads do not reach from its tuples or from itself, even as an upper bound. That
    /// is not so behind a call, an intersection without operands, or an arrow that needs all of its tuples, which may have expired.
    pub(in crate::engine) fn needs_tuples(&self) -> bool {
        self.needs_tuples
    }

    /// The relations whose tuples can be the first step from a subject of `kind`, each with whether its tuples name the
    /// subject itself, and whether they name everyone of its type.
    pub(in crate::engine) fn begins(&self, plan: &Plan, kind: SubjectKind) -> Vec<(MemberId, bool, bool)> {
        let sides = |relation: &RelationPlan| (relation.admits(kind), relation.admits_everyone(plan, kind));
        self.relations
            .iter()
            .filter_map(|member| match &plan.member(*member).body {
                Body::Relation(relation) => Some((*member, sides(relation))),
                Body::Union(_) | Body::Rewrite(_) => None,
            })
            .filter(|(_, (itself, everyone))| *itself || *everyone)
            .map(|(member, (itself, everyone))| (member, itself, everyone))
            .collect()
    }

    /// Members that an object of the type has on itself, and whether being the object suffices.
    pub(in crate::engine) fn own(&self, plan: &Plan, object_type: TypeId) -> Vec<(MemberId, bool)> {
        self.own.iter().copied().filter(|(member, _)| plan.member(*member).type_id == object_type).collect()
    }

    /// The calls that can be the first step, each with its member.
    pub(in crate::engine) fn calls(&self) -> &[(MemberId, Arc<CallPlan>)] {
        &self.calls
    }

    fn member(&mut self, plan: &Plan, to: MemberId, choose: Choose<'_>, visit: &mut dyn FnMut(MemberId)) {
        match &plan.member(to).body {
            Body::Relation(relation) => {
                self.relations.push(to);
                for userset in &relation.usersets {
                    self.lead(
                        userset.member,
                        ReverseEdge { to, step: ReverseEdgeKind::Userset, suffices: true },
                        visit,
                    );
                }
            }
            Body::Union(edges) => edges.iter().for_each(|edge| self.edge(edge, to, true, visit)),
            Body::Rewrite(expr) => self.expr(expr, to, true, choose, visit),
        }
    }

    fn expr(&mut self, expr: &Expr, to: MemberId, suffices: bool, choose: Choose<'_>, visit: &mut dyn FnMut(MemberId)) {
        match expr {
            Expr::Nil => {}
            Expr::Itself => self.own.push((to, suffices)),
            Expr::Call(call) => {
                self.needs_tuples = false;
                self.calls.push((to, Arc::clone(call)));
            }
            Expr::Edge(edge) => self.edge(edge, to, suffices, visit),
            Expr::All(arrow) => {
                self.needs_tuples = false;
                self.arrow(arrow, to, false, visit);
            }
            Expr::Union(operands) => {
                operands.iter().for_each(|operand| self.expr(operand, to, suffices, choose, visit))
            }
            // A subject that has all operands has any one.
            Expr::Intersection(operands) => {
                self.needs_tuples &= !operands.is_empty();
                choose(operands).into_iter().for_each(|one| self.expr(one, to, false, choose, visit));
            }
            Expr::Exclusion(sides) => self.expr(&sides.0, to, false, choose, visit),
        }
    }

    fn edge(&mut self, edge: &Edge, to: MemberId, suffices: bool, visit: &mut dyn FnMut(MemberId)) {
        match edge {
            Edge::Member(from) => {
                self.lead(*from, ReverseEdge { to, step: ReverseEdgeKind::SameObject, suffices }, visit)
            }
            Edge::Arrow(arrow) => self.arrow(arrow, to, suffices, visit),
        }
    }

    fn arrow(&mut self, arrow: &Arrow, to: MemberId, suffices: bool, visit: &mut dyn FnMut(MemberId)) {
        for hop in &arrow.hops {
            if let Some(from) = hop.target {
                let step = ReverseEdgeKind::Arrow { tupleset: arrow.tupleset, relation: hop.relation.clone() };
                self.lead(from, ReverseEdge { to, step, suffices }, visit);
            }
        }
    }

    fn lead(&mut self, from: MemberId, lead: ReverseEdge, visit: &mut dyn FnMut(MemberId)) {
        self.leads.entry(from).or_default().push(lead);
        visit(from);
    }
}
