//! The *residual* of a permission: the operands that are still to be checked for a candidate that a lookup has found.
//! For a user found through `viewer` in `viewer - banned`, only `banned` is left.
//!
//! The lookup followed the first operand of each intersection or exclusion. If the subject certainly has that operand,
//! only the other operands decide. A full check would repeat the walk: for a user in one of a thousand groups, a
//! thousand relationships.

use std::sync::Arc;

use super::evaluation::Evaluation;
use super::node::{Node, TruthBound};
use crate::engine::CheckError;
use crate::engine::budget::{Budget, Meter};
use crate::engine::explanation::Verdict;
use crate::engine::plan::{Body, Expr, MemberId, Plan};
use crate::model::{Decision, ObjectId};

/// The most rewrites on one way. They form a list, which is freed recursively.
const MAX_REWRITES: usize = 200;

/// The other parts of a rewrite, and of those further up.
#[derive(Debug)]
pub(in crate::engine) struct Residual {
    member: MemberId,
    object: ObjectId,
    /// Which operand the way leads through, if the whole is a union.
    index: usize,
    above: Option<Arc<Residual>>,
    rewrites: usize,
}

impl Residual {
    /// Whether the parts of the rewrites that lead to `wanted` can be checked one by one. They cannot where an exclusion may
    /// depend on itself, since such a query has no answer; nor under an inactive schema version, where stored relationships
    /// may not count.
    pub(in crate::engine) fn may_be_asked(plan: &Plan, wanted: MemberId) -> bool {
        !plan.member(wanted).circular && !plan.is_beside()
    }

    /// The rest of the rewrite of `member` of `object`, and all that is left `above`. `None` if that is too much.
    pub(in crate::engine) fn of(
        member: MemberId,
        object: &ObjectId,
        index: usize,
        above: Option<&Arc<Self>>,
    ) -> Option<Self> {
        let rewrites = above.map_or(0, |above| above.rewrites) + 1;
        (rewrites <= MAX_REWRITES).then(|| Self {
            member,
            object: object.clone(),
            index,
            above: above.cloned(),
            rewrites,
        })
    }
}

impl Evaluation<'_> {
    /// Whether the subject has `member` of `object`. Having all of `rest` suffices; otherwise a full check decides.
    pub(super) fn decide_found(
        &mut self,
        member: MemberId,
        object: &ObjectId,
        rest: &Residual,
        budget: &Budget,
    ) -> Result<Decision, CheckError> {
        self.reader.meter = Meter::new(budget.clone());
        let mut next = Some(rest);
        while let Some(rest) = next {
            if !self.has(rest)? {
                // This way fails, but another way may grant the member: run a full check.
                return self.decide_on(member, object);
            }
            next = rest.above.as_deref();
        }
        Ok(Decision::Allowed)
    }

    /// Whether the subject certainly has the other parts of one rewrite.
    fn has(&mut self, rest: &Residual) -> Result<bool, CheckError> {
        let at =
            Node { member: rest.member, object: self.reader.objects.intern(&rest.object), mode: TruthBound::Certain };
        let plan = self.reader.plan;
        let mut part = match &plan.member(rest.member).body {
            Body::Rewrite(Expr::Union(operands)) => &operands[rest.index],
            Body::Rewrite(expr) => expr,
            Body::Relation(_) | Body::Union(_) => return Ok(true),
        };
        loop {
            part = match part {
                Expr::Intersection(operands) => {
                    let Some((first, others)) = operands.split_first() else { return Ok(false) };
                    for operand in others {
                        if self.value_of_expr(operand, at)? != Verdict::True {
                            return Ok(false);
                        }
                    }
                    first
                }
                Expr::Exclusion(sides) => {
                    if self.value_of_expr(&sides.1, at)? != Verdict::False {
                        return Ok(false);
                    }
                    &sides.0
                }
                Expr::Nil | Expr::Itself | Expr::Call(_) | Expr::Edge(_) | Expr::All(_) | Expr::Union(_) => {
                    return Ok(true);
                }
            }
        }
    }
}
