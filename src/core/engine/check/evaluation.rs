//! The recursive evaluator of a check, for permissions that lead to an intersection, an exclusion or another operator
//! that is no union. Visits one *node* (a relation or permission of one object) at a time, depth first, and keeps the
//! results in a [`Memo`]. A *member* is a relation or permission; a value is *open* if it depends on a caveat that
//! cannot be evaluated, or on a tuple that may or may not have expired.
//!
//! Invariant: an error ends the whole check half way; the evaluation is then dropped with its results.

use std::ops::ControlFlow;

use super::breadth_first::{BreadthFirstSearch, SearchState};
use super::calls::StoredValue;
use super::memo::{Memo, Subject, SubjectMemo};
use super::node::{Node, ObjectInterner, ObjectIx, TruthBound};
use super::outcome::CheckOutcome;
use super::qualifiers::QualifierEvaluator;
use super::reader::{Reader, first_granted};
use super::reverse_scan::ReverseScans;
use super::small_map::SmallMap;
use super::upward_walk::TupleStep;
use crate::engine::CheckError;
use crate::engine::budget::{Budget, Meter};
use crate::engine::explanation::Verdict;
use crate::engine::plan::{Arrow, Body, Edge, Expr, MemberId, Plan, RelationPlan, SubjectKind};
use crate::model::{Decision, ObjectId, SubjectRef};
use crate::schema::ExclusionCycle;
use crate::store::TupleReader;

/// All checks of one subject over one view.
pub(super) struct Evaluation<'a> {
    pub(super) reader: Reader<'a>,
    pub(super) knowledge: SubjectMemo<'a>,
    /// The missing parameters that open nodes depend on, as far as they were collected.
    pub(super) conditional: SmallMap<Node, Vec<String>>,
    /// The attributes of the subject, as far as they were read.
    pub(super) subject_values: SubjectValues,
    /// Nodes that wait to be evaluated; each frame owns what it pushed.
    pending: Vec<Node>,
    /// Of the last [`BreadthFirstSearch`].
    search: SearchState<'a>,
    /// Whether every allowed node is evaluated without shortcuts, so that its rank shows what it depends on.
    pub(super) ranked: bool,
}

impl<'a> Evaluation<'a> {
    /// Begins without results. An evaluation is large, so all parts that can panic are made first: the struct can then be built
    /// in place, without a copy.
    pub(super) fn new(
        plan: &'a Plan,
        view: &'a dyn TupleReader,
        subject: &SubjectRef,
        kind: SubjectKind,
        conditions: QualifierEvaluator<'a>,
    ) -> Self {
        let meter = Meter::new(Budget::default());
        let reach = plan.reach(kind);
        let objects = ObjectInterner::of(&subject.object.object_id);
        let subject = Subject::new(plan, subject, kind, ObjectIx::FIRST);
        Self {
            reader: Reader {
                plan,
                view,
                objects,
                conditions,
                meter,
                reverse_scans: ReverseScans::default(),
                upward: None,
            },
            knowledge: SubjectMemo { subject, reach, memo: Memo::new() },
            conditional: SmallMap::default(),
            subject_values: SubjectValues::default(),
            pending: Vec::new(),
            search: SearchState::default(),
            ranked: false,
        }
    }

    /// Resets for another subject; reuses allocations, and keeps no results but those of caveats.
    pub(super) fn turn_to(&mut self, subject: &SubjectRef, kind: SubjectKind) {
        let Reader { plan, objects, conditions, reverse_scans, upward, .. } = &mut self.reader;
        let plan = *plan;
        objects.clear();
        reverse_scans.clear();
        *upward = None;
        conditions.turn_to_another_subject();
        let object = objects.intern(&subject.object.object_id);
        self.knowledge.subject = Subject::new(plan, subject, kind, object);
        self.knowledge.reach = plan.reach(kind);
        self.knowledge.memo.clear();
        self.conditional.clear();
        self.subject_values.clear();
    }

    /// Prepares the evaluation for an explanation.
    pub(super) fn ranked(self) -> Self {
        Self { ranked: true, ..self }
    }

    /// Whether the subject has `member` of `object`. After an error, the evaluation must not be used again.
    pub(super) fn decide(
        &mut self,
        member: MemberId,
        object: &ObjectId,
        budget: &Budget,
    ) -> Result<Decision, CheckError> {
        self.reader.meter = Meter::new(budget.clone());
        self.decide_on(member, object)
    }

    /// Like [`Evaluation::decide`], but with what is left of the last budget.
    pub(super) fn decide_on(&mut self, member: MemberId, object: &ObjectId) -> Result<Decision, CheckError> {
        let root = Node { member, object: self.reader.objects.intern(object), mode: TruthBound::Certain };
        let decision = match self.value(root)? {
            Verdict::True => Decision::Allowed,
            Verdict::False => Decision::Denied,
            Verdict::Open => match self.missing(root)? {
                // No caveat keeps the value open, but an exclusion that depends on itself, or a time that is not exact.
                missing if missing.is_empty() => Decision::Denied,
                missing => Decision::Conditional { missing },
            },
        };
        assert!(self.knowledge.memo.is_at_rest() && self.pending.is_empty(), "a finished check leaves nothing open");
        Ok(decision)
    }

    /// A decision with what it cost.
    pub(super) fn outcome(&self, decision: Decision) -> CheckOutcome {
        let meter = &self.reader.meter;
        let reads = meter.reads;
        let caveat_steps = meter.caveat_steps();
        let evaluated = meter.evaluated;
        CheckOutcome { decision, reads, caveat_steps, evaluated, holds_until: self.reader.conditions.next_expiry() }
    }

    /// Whether the subject has `node`.
    pub(super) fn node(&mut self, node: Node) -> Result<bool, CheckError> {
        if let Some(allowed) = self.knowledge.settled(node) {
            return Ok(allowed);
        }
        if let Some(allowed) = self.settled_by_turned(node) {
            return Ok(allowed);
        }
        if self.reader.rules_out(node) {
            return Ok(false);
        }
        let plan = self.reader.plan;
        let member = plan.member(node.member);
        if member.pure {
            let Self { reader, knowledge, search, ranked, .. } = self;
            return BreadthFirstSearch { reader, knowledge, search, ranked: *ranked }.has(node);
        }
        self.reader.meter.descend()?;
        self.reader.meter.evaluated += 1;
        let frame = self.knowledge.memo.enter(node);
        let allowed = match &member.body {
            Body::Relation(relation) => self.relation(relation, node)?,
            Body::Union(edges) => self.any_edge(edges, node)?,
            Body::Rewrite(expr) => self.expr(expr, node)?,
        };
        self.knowledge.memo.leave(frame, allowed);
        self.reader.meter.ascend();
        Ok(allowed)
    }

    /// Derives the answer from the one in the other mode. What is certain is possible, and what is not possible is not
    /// certain. As long as no open condition was met, both modes have one answer.
    fn settled_by_turned(&self, node: Node) -> Option<bool> {
        let allowed = self.knowledge.memo.final_answer(node.turned())?;
        if self.ranked && allowed && node.mode == TruthBound::Certain {
            return None;
        }
        let follows = allowed == (node.mode == TruthBound::Possible);
        (follows || !self.reader.conditions.met_open()).then_some(allowed)
    }

    /// The value of a node. Only to be called while no evaluation is under way.
    pub(super) fn value(&mut self, node: Node) -> Result<Verdict, CheckError> {
        self.both_ways(|this, mode| this.node(node.in_mode(mode)))
    }

    /// The value of a part of the rewrite of the member of `at`. Only to be called while no evaluation is under way.
    pub(super) fn value_of_expr(&mut self, expr: &'a Expr, at: Node) -> Result<Verdict, CheckError> {
        self.both_ways(|this, mode| this.expr(expr, at.in_mode(mode)))
    }

    /// Like [`Evaluation::value_of_expr`], for an edge.
    pub(super) fn value_of_edge(&mut self, edge: &'a Edge, at: Node) -> Result<Verdict, CheckError> {
        self.both_ways(|this, mode| this.edge(edge, at.in_mode(mode)))
    }

    /// Computes the upper bound too, but only if a caveat lacked context, now or in a cached result.
    fn both_ways(
        &mut self,
        mut ask: impl FnMut(&mut Self, TruthBound) -> Result<bool, CheckError>,
    ) -> Result<Verdict, CheckError> {
        if ask(self, TruthBound::Certain)? {
            Ok(Verdict::True)
        } else if self.reader.conditions.met_open() && ask(self, TruthBound::Possible)? {
            Ok(Verdict::Open)
        } else {
            Ok(Verdict::False)
        }
    }

    fn relation(&mut self, relation: &'a RelationPlan, node: Node) -> Result<bool, CheckError> {
        if self.reader.grants_directly(node, relation, &self.knowledge.subject)? {
            return Ok(true);
        }
        self.any_target(TupleStep::Usersets(relation), node)
    }

    fn any_edge(&mut self, edges: &'a [Edge], node: Node) -> Result<bool, CheckError> {
        for edge in edges {
            if self.edge(edge, node)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Evaluates an operand of a rewrite of the member of `at`.
    pub(super) fn expr(&mut self, expr: &'a Expr, at: Node) -> Result<bool, CheckError> {
        match expr {
            Expr::Nil => Ok(false),
            Expr::Itself => Ok(self.knowledge.subject.is_object(self.reader.plan, at)),
            Expr::Call(call) => self.call(call, at).map(|verdict| verdict.counts(at.mode)),
            Expr::Edge(edge) => self.edge(edge, at),
            Expr::All(arrow) => self.all_hops(arrow, at),
            Expr::Union(operands) => self.operands(operands, at, true),
            Expr::Intersection(operands) => self.operands(operands, at, false),
            Expr::Exclusion(sides) => self.exclusion(&sides.0, &sides.1, at),
        }
    }

    /// Evaluates operands until one results in `decisive`.
    fn operands(&mut self, operands: &'a [Expr], at: Node, decisive: bool) -> Result<bool, CheckError> {
        self.reader.meter.descend()?;
        let mut result = !decisive;
        for operand in operands {
            if self.expr(operand, at)? == decisive {
                result = decisive;
                break;
            }
        }
        self.reader.meter.ascend();
        Ok(result)
    }

    fn exclusion(&mut self, left: &'a Expr, right: &'a Expr, at: Node) -> Result<bool, CheckError> {
        self.reader.meter.descend()?;
        let allowed = self.expr(left, at)? && !self.excluded(right, at)?;
        self.reader.meter.ascend();
        Ok(allowed)
    }

    /// Evaluates the right side of an exclusion, in the other mode. A denial must be final. Otherwise the check fails
    /// or, with [`ExclusionCycle::Denied`], the value is open, as if it depended on conditions: not certain, but possible.
    pub(super) fn excluded(&mut self, right: &'a Expr, at: Node) -> Result<bool, CheckError> {
        let side = self.knowledge.memo.enter_right_side();
        let excluded = self.expr(right, at.turned())?;
        let is_final = self.knowledge.memo.leave_right_side(side);
        if !excluded && !is_final && self.reader.plan.schema().paradox == ExclusionCycle::Denied {
            self.reader.conditions.meet_open();
            return Ok(at.mode == TruthBound::Certain);
        }
        if !excluded && !is_final {
            let permission = self.reader.plan.member(at.member).name.clone();
            return Err(CheckError::CycleThroughExclusion { resource: self.reader.resource(at), permission });
        }
        Ok(excluded)
    }

    fn edge(&mut self, edge: &'a Edge, at: Node) -> Result<bool, CheckError> {
        match edge {
            Edge::Member(member) => self.node(at.beside(*member)),
            Edge::Arrow(arrow) => self.any_target(TupleStep::Arrow(arrow), at),
        }
    }

    /// Whether `step` leads from `at` to an allowed node.
    fn any_target(&mut self, step: TupleStep<'a>, at: Node) -> Result<bool, CheckError> {
        let begin = self.pending.len();
        let pending = &mut self.pending;
        let mut found = false;
        self.reader.follow((at, step), &mut self.knowledge, self.ranked, |knowledge, tuple_edge| {
            match tuple_edge.followable_target().map(|next| (next, knowledge.settled(next))) {
                Some((_, Some(true))) => found = true,
                Some((_, Some(false))) | None => {}
                Some((next, None)) => pending.push(next),
            }
            if found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let allowed = found || self.any_pending(begin)?;
        self.pending.truncate(begin);
        Ok(allowed)
    }

    /// A tuple that does not count is treated as if it did not lead to the target, as in SpiceDB; an expired one is
    /// ignored.
    fn all_hops(&mut self, arrow: &'a Arrow, at: Node) -> Result<bool, CheckError> {
        let begin = self.pending.len();
        let knowledge = &mut self.knowledge;
        let pending = &mut self.pending;
        let mut some = false;
        let mut missing = false;
        let latest = self.reader.conditions.now().latest;
        self.reader.visit_arrow(arrow, at, &mut |tuple_edge| {
            some = true;
            // A tuple that may have expired may also demand nothing any more.
            if at.mode == TruthBound::Possible && tuple_edge.qualifiers.expired(latest) {
                return ControlFlow::Continue(());
            }
            match tuple_edge.followable_target().map(|next| (next, knowledge.settled(next))) {
                Some((_, Some(true))) => {}
                Some((_, Some(false))) | None => missing = true,
                Some((next, None)) => pending.push(next),
            }
            if missing { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let mut allowed = some && !missing;
        for index in begin..self.pending.len() {
            allowed = allowed && self.node(self.pending[index])?;
        }
        self.pending.truncate(begin);
        Ok(allowed)
    }

    /// Whether one of the nodes that were pushed since `begin` is allowed.
    fn any_pending(&mut self, begin: usize) -> Result<bool, CheckError> {
        let waiting = self.pending[begin..].iter().copied();
        if !self.ranked && first_granted(&mut self.reader, &self.knowledge, waiting)?.is_some() {
            return Ok(true);
        }
        for index in begin..self.pending.len() {
            if self.node(self.pending[index])? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The values of the subject's attributes that were read.
type SubjectValues = foldhash::HashMap<MemberId, StoredValue>;
