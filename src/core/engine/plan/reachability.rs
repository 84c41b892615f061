//! Computes the *reach* of a kind of subject, such as `user`: the *members* (relations and permissions) that such a
//! subject can have at all, from the schema alone. A check denies all other members without a read.
//!
//! The reach of a kind is the least set that holds every relation whose tuples can name the kind, and every member
//! whose rewrite can be satisfied from members of the set: any operand of a union, all operands of an intersection, the
//! left side of an exclusion. So a member outside it is false in every state of the tuples, on either side of an
//! exclusion. Also finds the members that lead to an operator other than union, and those that lead to a call or a wildcard.

use super::compiled_schema::{Arrow, Body, Edge, Expr, Member, Plan, each_reference};
use super::ids::{MemberId, SubjectKind};
use super::reach_set::ReachSet;

impl Plan {
    /// Which members a subject of `kind` can have at all.
    pub(in crate::engine) fn reach(&self, kind: SubjectKind) -> &ReachSet {
        self.reach.set(kind).get_or_init(|| compute(self, kind))
    }

    /// Every member that can be reached from `from`, itself included, both for granting and for excluding.
    pub(in crate::engine) fn members_met_from(&self, from: MemberId) -> Vec<MemberId> {
        let mut set = ReachSet::empty(self.members.len());
        set.insert(from);
        let mut met = vec![from];
        let mut next = 0;
        while let Some(id) = met.get(next).copied() {
            next += 1;
            each_reference(self.member(id), &mut |target| {
                if set.insert(target) {
                    met.push(target);
                }
            });
        }
        met
    }
}

fn compute(plan: &Plan, kind: SubjectKind) -> ReachSet {
    let mut set = ReachSet::empty(plan.members.len());
    let mut queue: Vec<MemberId> = member_ids(&plan.members).filter(|id| begins(plan, *id, kind, &set)).collect();
    queue.retain(|id| set.insert(*id));
    while let Some(id) = queue.pop() {
        for dependent in plan.reach.dependents(id) {
            if !set.contains(*dependent) && follows(plan.member(*dependent), &set) {
                set.insert(*dependent);
                queue.push(*dependent);
            }
        }
    }
    set
}

fn member_ids(members: &[Member]) -> impl Iterator<Item = MemberId> + use<> {
    (0..members.len() as u32).map(MemberId)
}

/// Whether a subject of `kind` has the member without the help of other members. A userset has itself.
fn begins(plan: &Plan, id: MemberId, kind: SubjectKind, none: &ReachSet) -> bool {
    let itself = kind == SubjectKind::Userset(plan.named(id));
    match &plan.member(id).body {
        Body::Relation(relation) => itself || relation.admits(kind) || relation.admits_everyone(plan, kind),
        Body::Union(_) => itself,
        Body::Rewrite(expr) => itself || expr_follows(expr, none),
    }
}

fn follows(member: &Member, set: &ReachSet) -> bool {
    match &member.body {
        Body::Relation(relation) => relation.usersets.iter().any(|userset| set.contains(userset.member)),
        Body::Union(edges) => edges.iter().any(|edge| edge_follows(edge, set)),
        Body::Rewrite(expr) => expr_follows(expr, set),
    }
}

fn expr_follows(expr: &Expr, set: &ReachSet) -> bool {
    match expr {
        Expr::Nil => false,
        // The type of the object is not compared here: a set that is too large costs reads, but never changes an
        // answer.
        Expr::Itself | Expr::Call(_) => true,
        Expr::Edge(edge) => edge_follows(edge, set),
        Expr::All(arrow) => arrow_follows(arrow, set),
        Expr::Union(operands) => operands.iter().any(|operand| expr_follows(operand, set)),
        Expr::Intersection(operands) => operands.iter().all(|operand| expr_follows(operand, set)),
        Expr::Exclusion(sides) => expr_follows(&sides.0, set),
    }
}

fn edge_follows(edge: &Edge, set: &ReachSet) -> bool {
    match edge {
        Edge::Member(member) => set.contains(*member),
        Edge::Arrow(arrow) => arrow_follows(arrow, set),
    }
}

fn arrow_follows(arrow: &Arrow, set: &ReachSet) -> bool {
    arrow.hops.iter().filter_map(|hop| hop.target).any(|target| set.contains(target))
}

/// For each member, those whose body refers to it.
pub(super) fn dependents(members: &[Member]) -> Vec<Vec<MemberId>> {
    let mut dependents = vec![Vec::new(); members.len()];
    for (id, member) in member_ids(members).zip(members) {
        each_reference(member, &mut |target| {
            let list: &mut Vec<MemberId> = &mut dependents[target.index()];
            if list.last() != Some(&id) {
                list.push(id);
            }
        });
    }
    dependents
}

/// The members that lead to an operator other than union.
pub(super) fn impure(members: &[Member], dependents: &[Vec<MemberId>]) -> ReachSet {
    let begin = member_ids(members).zip(members).filter(|(_, member)| member.rewrite().is_some()).map(|(id, _)| id);
    follow(begin.collect(), dependents)
}

/// The members that lead to a call or to a wildcard: a subject can have them although no relationship names it.
pub(super) fn unnamed(members: &[Member], dependents: &[Vec<MemberId>]) -> ReachSet {
    let begin = member_ids(members).zip(members).filter(|(_, member)| match &member.body {
        Body::Relation(relation) => !relation.wildcard.is_empty(),
        Body::Union(_) => false,
        // An intersection without operands stands for everyone.
        Body::Rewrite(expr) => expr.has_call() || matches!(expr, Expr::Intersection(operands) if operands.is_empty()),
    });
    follow(begin.map(|(id, _)| id).collect(), dependents)
}

/// `begin`, and all members that lead to one of them.
pub(super) fn follow(begin: Vec<MemberId>, dependents: &[Vec<MemberId>]) -> ReachSet {
    let mut set = ReachSet::empty(dependents.len());
    let mut queue = begin;
    queue.retain(|id| set.insert(*id));
    while let Some(id) = queue.pop() {
        queue.extend(dependents[id.index()].iter().filter(|dependent| set.insert(**dependent)));
    }
    set
}
