//! How well each part of a plan can lead a list of resources; the best parts are put first.

use super::calls::Lead;
use super::compiled_schema::{Arrow, Body, Edge, Expr, Member};
use super::ids::MemberId;

/// Sorts the operands of each intersection by how well they lead, since a list follows the first.
///
/// A union leads as badly as its worst operand, an intersection as well as its best. Members refer to each other, so
/// all begin as the best, and get worse until nothing changes.
pub(super) fn put_leaders_first(members: &mut [Member], dependents: &[Vec<MemberId>]) {
    let mut leads = vec![Lead::Relation; members.len()];
    let mut queue: Vec<usize> = (0..members.len()).collect();
    let mut is_queued = vec![true; members.len()];
    while let Some(index) = queue.pop() {
        is_queued[index] = false;
        let lead = match &members[index].body {
            Body::Relation(relation) => relation.usersets.iter().map(|userset| leads[userset.member.index()]).max(),
            Body::Union(edges) => edges.iter().map(|edge| edge_lead(edge, &leads)).max(),
            Body::Rewrite(expr) => Some(expr_lead(expr, &leads)),
        };
        if let Some(lead) = lead.filter(|lead| *lead > leads[index]) {
            leads[index] = lead;
            let others = dependents[index].iter().map(|dependent| dependent.index());
            queue.extend(others.filter(|other| !std::mem::replace(&mut is_queued[*other], true)));
        }
    }
    for member in members {
        if let Body::Rewrite(expr) = &mut member.body {
            sort(expr, &leads);
        }
    }
}

fn sort(expr: &mut Expr, leads: &[Lead]) {
    match expr {
        Expr::Nil | Expr::Itself | Expr::Edge(_) | Expr::All(_) | Expr::Call(_) => {}
        Expr::Union(operands) => operands.iter_mut().for_each(|operand| sort(operand, leads)),
        Expr::Intersection(operands) => {
            operands.iter_mut().for_each(|operand| sort(operand, leads));
            operands.sort_by_cached_key(|operand| expr_lead(operand, leads));
        }
        Expr::Exclusion(sides) => {
            sort(&mut sides.0, leads);
            sort(&mut sides.1, leads);
        }
    }
}

fn expr_lead(expr: &Expr, leads: &[Lead]) -> Lead {
    let lead = |operand: &Expr| expr_lead(operand, leads);
    match expr {
        Expr::Nil | Expr::Itself => Lead::Relation,
        Expr::Call(call) => call.lead(),
        Expr::Edge(edge) => edge_lead(edge, leads),
        Expr::All(arrow) => arrow_lead(arrow, leads),
        Expr::Union(operands) => operands.iter().map(lead).max().unwrap_or(Lead::Relation),
        Expr::Intersection(operands) => operands.iter().map(lead).min().unwrap_or(Lead::Relation),
        Expr::Exclusion(sides) => lead(&sides.0),
    }
}

fn edge_lead(edge: &Edge, leads: &[Lead]) -> Lead {
    match edge {
        Edge::Member(member) => leads[member.index()],
        Edge::Arrow(arrow) => arrow_lead(arrow, leads),
    }
}

fn arrow_lead(arrow: &Arrow, leads: &[Lead]) -> Lead {
    arrow.hops.iter().filter_map(|hop| hop.target).map(|target| leads[target.index()]).max().unwrap_or(Lead::Relation)
}
