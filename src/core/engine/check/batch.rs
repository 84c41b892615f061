//! Runs many permission checks that share intermediate results: of one subject on many resources, or of many subjects
//! on one resource. Lookups also use this to evaluate a `Part`: a *member* (a relation or permission), or a
//! subexpression of one.

use super::calls::OperandValue;
use super::evaluation::Evaluation;
use super::name_resolution::kind;
use super::node::{Node, TruthBound};
use super::outcome::CheckOutcome;
use super::qualifiers::QualifierEvaluator;
use super::residual::Residual;
use crate::caveat::EvaluationError;
use crate::engine::budget::Meter;
use crate::engine::explanation::Verdict;
use crate::engine::plan::{CallPlan, Edge, Expr, MemberId, Operand, Plan, SubjectKind};
use crate::engine::{Budget, CheckContext, CheckError, Explanation, ExplanationLimits};
use crate::model::{Decision, ObjectId, SubjectRef, TimestampMs};
use crate::store::TupleReader;

/// The most nodes that an evaluation keeps for the next query; with more, the next one begins without results.
const MAX_CACHED_NODES: usize = 1_000_000;

/// Checks of one subject, with one context. A wildcard as the subject stands for one of its type that no
/// relationship names: everyone has what it has, unless excluded by name.
pub(in crate::engine) struct SubjectChecks<'a> {
    plan: &'a Plan,
    view: &'a dyn TupleReader,
    subject: &'a SubjectRef,
    kind: SubjectKind,
    check_context: &'a CheckContext,
    /// The results so far. A failed evaluation is not kept, since it ended half way.
    evaluation: Option<Evaluation<'a>>,
}

impl<'a> SubjectChecks<'a> {
    /// Begins without results.
    pub(in crate::engine) fn new(
        plan: &'a Plan,
        view: &'a dyn TupleReader,
        subject: &'a SubjectRef,
        check_context: &'a CheckContext,
    ) -> Result<Self, CheckError> {
        Ok(Self::with_kind(plan, view, subject, kind(plan, subject)?, check_context))
    }

    /// Like [`SubjectChecks::new`], for a subject whose kind is known.
    pub(super) fn with_kind(
        plan: &'a Plan,
        view: &'a dyn TupleReader,
        subject: &'a SubjectRef,
        kind: SubjectKind,
        check_context: &'a CheckContext,
    ) -> Self {
        Self { plan, view, subject, kind, check_context, evaluation: None }
    }

    /// Resets for another subject and context; reuses allocations, keeps no results.
    pub(super) fn turn_to(&mut self, subject: &'a SubjectRef, kind: SubjectKind, check_context: &'a CheckContext) {
        self.subject = subject;
        self.kind = kind;
        self.check_context = check_context;
        if let Some(evaluation) = &mut self.evaluation {
            evaluation.turn_to(subject, kind);
            evaluation.reader.conditions = QualifierEvaluator::new(self.plan, check_context);
        }
    }

    /// Whether the subject has `member` of the object with that id. Can be called again after an error.
    pub(in crate::engine) fn decide(
        &mut self,
        member: MemberId,
        object: &ObjectId,
        budget: &Budget,
    ) -> Result<CheckOutcome, CheckError> {
        // For a circular member, the order of queries can decide whether there is an answer at all, so each query begins
        // without earlier results.
        if self.plan.member(member).circular {
            self.evaluation = None;
        }
        // An evaluation is large, so it is borrowed in place and not moved out.
        let evaluation = match &mut self.evaluation {
            Some(evaluation) => evaluation,
            None => {
                let fresh = self.fresh();
                self.evaluation.insert(fresh)
            }
        };
        let decided = evaluation.decide(member, object, budget);
        let outcome = decided.map(|decision| evaluation.outcome(decision));
        if outcome.is_err() || evaluation.knowledge.memo.len() >= MAX_CACHED_NODES {
            self.evaluation = None;
        }
        outcome
    }

    /// Like [`SubjectChecks::decide`], with an explanation. The search for the explanation gets a full budget of its own.
    pub(super) fn explain(
        &mut self,
        member: MemberId,
        object: &ObjectId,
        budget: &Budget,
        explanation_limits: ExplanationLimits,
    ) -> Result<(CheckOutcome, Explanation), CheckError> {
        let outcome = self.decide(member, object, budget)?;
        let verdict = match &outcome.decision {
            Decision::Allowed => Verdict::True,
            Decision::Denied => Verdict::False,
            Decision::Conditional { .. } => Verdict::Open,
        };
        let explanation = self.fresh().ranked().explain(member, object, verdict, budget, explanation_limits);
        Ok((outcome, explanation))
    }

    fn fresh(&self) -> Evaluation<'a> {
        let conditions = QualifierEvaluator::new(self.plan, self.check_context);
        Evaluation::new(self.plan, self.view, self.subject, self.kind, conditions)
    }
}

// Parts of permissions, for the walks of lookups. Each is asked of a member of an object, and comes with its cost in
// tuples.

/// A member, or a part of one.
#[derive(Debug, Clone, Copy)]
pub(in crate::engine) enum Part<'a> {
    Member(MemberId),
    Edge(&'a Edge),
    Expr(&'a Expr),
}

impl<'a> SubjectChecks<'a> {
    /// The value of a part and, if that is open, the missing parameters. A caveat that fails only leaves the value open, unless
    /// a value of the context has the wrong type.
    pub(in crate::engine) fn judge(
        &mut self,
        part: Part<'a>,
        at: (MemberId, &ObjectId),
        budget: &Budget,
    ) -> Result<((Verdict, Vec<String>), u64), CheckError> {
        // As for a decision.
        if self.plan.member(at.0).circular {
            self.evaluation = None;
        }
        self.ask(at, budget, |evaluation, at| {
            let verdict = match part {
                Part::Member(member) => evaluation.value(at.beside(member)),
                Part::Edge(edge) => evaluation.value_of_edge(edge, at),
                Part::Expr(expr) => evaluation.value_of_expr(expr, at),
            }?;
            match (verdict == Verdict::Open).then(|| evaluation.missing_in_part(part, at)).transpose() {
                Err(CheckError::Caveat(EvaluationError::Failed { .. } | EvaluationError::TooExpensive { .. })) => {
                    Ok((verdict, Vec::new()))
                }
                missing => Ok((verdict, missing?.unwrap_or_default())),
            }
        })
    }

    /// The value of a part of the member's rewrite. The member must not be circular.
    pub(in crate::engine) fn part(
        &mut self,
        expr: &'a Expr,
        at: (MemberId, &ObjectId),
        budget: &Budget,
    ) -> Result<(Verdict, u64), CheckError> {
        self.ask(at, budget, |evaluation, at| evaluation.value_of_expr(expr, at))
    }

    pub(in crate::engine) fn call(
        &mut self,
        call: &CallPlan,
        at: (MemberId, &ObjectId),
        budget: &Budget,
    ) -> Result<(Verdict, u64), CheckError> {
        self.ask(at, budget, |evaluation, at| evaluation.call(call, at))
    }

    /// The value of an operand of a call.
    pub(in crate::engine) fn operand(
        &mut self,
        operand: &Operand,
        at: (MemberId, &ObjectId),
        budget: &Budget,
    ) -> Result<(OperandValue, u64), CheckError> {
        self.ask(at, budget, |evaluation, at| evaluation.operand(operand, at))
    }

    /// Whether any result so far depends on something that expires.
    pub(in crate::engine) fn met_expiration(&self) -> bool {
        self.evaluation.as_ref().is_some_and(|evaluation| evaluation.reader.conditions.next_expiry().is_some())
    }

    fn ask<T>(
        &mut self,
        (member, object): (MemberId, &ObjectId),
        budget: &Budget,
        ask: impl FnOnce(&mut Evaluation<'a>, Node) -> Result<T, CheckError>,
    ) -> Result<(T, u64), CheckError> {
        let mut evaluation = self.evaluation.take().unwrap_or_else(|| self.fresh());
        evaluation.reader.meter = Meter::new(budget.clone());
        let at = Node { member, object: evaluation.reader.objects.intern(object), mode: TruthBound::Certain };
        let answer = ask(&mut evaluation, at)?;
        let work = evaluation.reader.meter.work();
        self.evaluation = Some(evaluation);
        Ok((answer, work))
    }
}

/// Checks of many subjects for one member of one object. They share the verdicts on stored caveats and nothing else:
/// what one subject has says nothing about another.
pub(in crate::engine) struct ResourceChecks<'a> {
    plan: &'a Plan,
    view: &'a dyn TupleReader,
    member: MemberId,
    object: ObjectId,
    check_context: &'a CheckContext,
    /// The last evaluation, for its verdicts and its memory. A failed one is not kept.
    evaluation: Option<Evaluation<'a>>,
}

impl<'a> ResourceChecks<'a> {
    /// Begins without results.
    pub(in crate::engine) fn new(
        plan: &'a Plan,
        view: &'a dyn TupleReader,
        member: MemberId,
        object: &ObjectId,
        check_context: &'a CheckContext,
    ) -> Self {
        Self { plan, view, member, object: object.clone(), check_context, evaluation: None }
    }

    /// Until when all decisions so far are valid; `None` if nothing that they depend on expires.
    pub(in crate::engine) fn holds_until(&self) -> Option<TimestampMs> {
        self.evaluation.as_ref().and_then(|evaluation| evaluation.reader.conditions.next_expiry())
    }

    /// Whether `subject` has the member. If a `rest` is given, having all of `rest` suffices. Can be called again after an
    /// error. A wildcard as the subject has the same meaning as in [`SubjectChecks`].
    pub(in crate::engine) fn decide(
        &mut self,
        subject: &SubjectRef,
        rest: Option<&Residual>,
        budget: &Budget,
    ) -> Result<CheckOutcome, CheckError> {
        let kind = kind(self.plan, subject)?;
        let evaluation = match &mut self.evaluation {
            Some(evaluation) => {
                evaluation.turn_to(subject, kind);
                evaluation
            }
            None => {
                let conditions = QualifierEvaluator::new(self.plan, self.check_context);
                self.evaluation.insert(Evaluation::new(self.plan, self.view, subject, kind, conditions))
            }
        };
        let decided = match rest {
            Some(rest) => evaluation.decide_found(self.member, &self.object, rest, budget),
            None => evaluation.decide(self.member, &self.object, budget),
        };
        let outcome = decided.map(|decision| evaluation.outcome(decision));
        if outcome.is_err() {
            self.evaluation = None;
        }
        outcome
    }
}
