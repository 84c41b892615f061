//! Chooses the operand of an intersection that *leads* a lookup of resources: the operand that supplies the candidates.
//! A relation leads better than a caveat that no index serves. Operands are ranked by the schema alone, which sorts the
//! best first, or for one query.

use super::calls::{CallPlan, Lead};
use super::compiled_schema::{Arrow, Body, Edge, Expr, Member, Plan};
use super::ids::MemberId;

/// How well all members lead, given how well each call does.
pub(in crate::engine) struct Leaders<'a> {
    members: Vec<Lead>,
    of_call: &'a dyn Fn(&CallPlan) -> Lead,
}

/// Sorts the operands of each intersection by how well they lead, since a list follows the first.
pub(super) fn put_leaders_first(members: &mut [Member], dependents: &[Vec<MemberId>]) {
    let leaders = Leaders::compute(members, |member| &dependents[member.index()], &CallPlan::lead);
    for member in members {
        if let Body::Rewrite(expr) = &mut member.body {
            leaders.sort(expr);
        }
    }
}

impl<'a> Leaders<'a> {
    pub(in crate::engine) fn new(plan: &Plan, of_call: &'a dyn Fn(&CallPlan) -> Lead) -> Self {
        Self::compute(&plan.members, |member| plan.reach.dependents(member), of_call)
    }

    /// A union leads as badly as its worst operand, an intersection as well as its best. Members refer to each other, so
    /// all begin as the best, and get worse until nothing changes.
    fn compute<'d>(
        members: &[Member],
        dependents: impl Fn(MemberId) -> &'d [MemberId],
        of_call: &'a dyn Fn(&CallPlan) -> Lead,
    ) -> Self {
        let mut leaders = Self { members: vec![Lead::Relation; members.len()], of_call };
        let mut queue: Vec<usize> = (0..members.len()).collect();
        let mut is_queued = vec![true; members.len()];
        while let Some(index) = queue.pop() {
            is_queued[index] = false;
            let lead = match &members[index].body {
                Body::Relation(relation) => relation.usersets.iter().map(|it| leaders.member(it.member)).max(),
                Body::Union(edges) => edges.iter().map(|edge| leaders.edge(edge)).max(),
                Body::Rewrite(expr) => Some(leaders.expr(expr)),
            };
            if let Some(lead) = lead.filter(|lead| *lead > leaders.members[index]) {
                leaders.members[index] = lead;
                let others = dependents(MemberId(index as u32)).iter().map(|dependent| dependent.index());
                queue.extend(others.filter(|other| !std::mem::replace(&mut is_queued[*other], true)));
            }
        }
        leaders
    }

    /// How well a member leads.
    pub(in crate::engine) fn member(&self, member: MemberId) -> Lead {
        self.members[member.index()]
    }

    /// The first of the operands that lead best.
    pub(super) fn best<'e>(&self, operands: &'e [Expr]) -> Option<&'e Expr> {
        operands.iter().min_by_key(|operand| self.expr(operand))
    }

    fn sort(&self, expr: &mut Expr) {
        match expr {
            Expr::Nil | Expr::Itself | Expr::Edge(_) | Expr::All(_) | Expr::Call(_) => {}
            Expr::Union(operands) => operands.iter_mut().for_each(|operand| self.sort(operand)),
            Expr::Intersection(operands) => {
                operands.iter_mut().for_each(|operand| self.sort(operand));
                operands.sort_by_cached_key(|operand| self.expr(operand));
            }
            Expr::Exclusion(sides) => {
                self.sort(&mut sides.0);
                self.sort(&mut sides.1);
            }
        }
    }

    fn expr(&self, expr: &Expr) -> Lead {
        let lead = |operand: &Expr| self.expr(operand);
        match expr {
            Expr::Nil | Expr::Itself => Lead::Relation,
            Expr::Call(call) => (self.of_call)(call),
            Expr::Edge(edge) => self.edge(edge),
            Expr::All(arrow) => self.arrow(arrow),
            Expr::Union(operands) => operands.iter().map(lead).max().unwrap_or(Lead::Relation),
            Expr::Intersection(operands) => operands.iter().map(lead).min().unwrap_or(Lead::Relation),
            Expr::Exclusion(sides) => lead(&sides.0),
        }
    }

    fn edge(&self, edge: &Edge) -> Lead {
        match edge {
            Edge::Member(member) => self.member(*member),
            Edge::Arrow(arrow) => self.arrow(arrow),
        }
    }

    fn arrow(&self, arrow: &Arrow) -> Lead {
        arrow.hops.iter().filter_map(|hop| hop.target).map(|target| self.member(target)).max().unwrap_or(Lead::Relation)
    }
}
