//! Finds the *members* (relations and permissions) that can lead to an exclusion that depends on itself, as in
//! `view = viewer - parent->view`. Uses the schema alone.
//!
//! Whether a check of such a member has an answer depends on where the evaluation begins, and so on earlier results. So
//! each check of these members must begin without cached results.

use super::compiled_schema::{Expr, Member, each_reference, expr_references};
use super::ids::MemberId;
use super::reach_set::ReachSet;
use super::reachability::follow;

/// The members that can lead to an exclusion that depends on itself.
pub(super) fn circular(members: &[Member], dependents: &[Vec<MemberId>]) -> ReachSet {
    let cycles = cycles(members, dependents);
    let mut begin = Vec::new();
    for (index, member) in members.iter().enumerate() {
        let mut closes = false;
        each_exclusion(member, &mut |right| {
            expr_references(right, &mut |target| closes |= cycles[target.index()] == cycles[index]);
        });
        if closes {
            begin.push(MemberId(index as u32));
        }
    }
    follow(begin, dependents)
}

/// For each member, the number of its cycle: members share it if each can be reached from the other.
///
/// The algorithm of Kosaraju and Sharir in two walks: one along the references, which lists a member after all that it
/// leads to unless they lead back, and one against them, in the opposite order.
fn cycles(members: &[Member], dependents: &[Vec<MemberId>]) -> Vec<usize> {
    let references: Vec<Vec<MemberId>> = members
        .iter()
        .map(|member| {
            let mut references = Vec::new();
            each_reference(member, &mut |target| references.push(target));
            references
        })
        .collect();
    let mut finished = Vec::with_capacity(members.len());
    let mut met = vec![false; members.len()];
    for root in 0..members.len() {
        let mut path = vec![(root, 0)];
        while let Some((at, next)) = path.pop() {
            if next == 0 && std::mem::replace(&mut met[at], true) {
                continue;
            }
            match references[at].get(next) {
                Some(target) => path.extend([(at, next + 1), (target.index(), 0)]),
                None => finished.push(at),
            }
        }
    }
    let mut cycles = vec![usize::MAX; members.len()];
    for root in finished.into_iter().rev() {
        let mut left = vec![root];
        while let Some(at) = left.pop() {
            if cycles[at] == usize::MAX {
                cycles[at] = root;
                left.extend(dependents[at].iter().map(|dependent| dependent.index()));
            }
        }
    }
    cycles
}

fn each_exclusion(member: &Member, visit: &mut impl FnMut(&Expr)) {
    let mut left: Vec<&Expr> = member.rewrite().into_iter().collect();
    while let Some(expr) = left.pop() {
        match expr {
            Expr::Nil | Expr::Itself | Expr::Call(_) | Expr::Edge(_) | Expr::All(_) => {}
            Expr::Union(operands) | Expr::Intersection(operands) => left.extend(operands),
            Expr::Exclusion(sides) => {
                visit(&sides.1);
                left.extend([&sides.0, &sides.1]);
            }
        }
    }
}
