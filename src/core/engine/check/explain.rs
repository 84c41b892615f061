//! Builds the explanation of a check after the decision: evaluates the same permissions again, whose values are mostly
//! cached, and keeps only the operands and relationships that decided each value. A *node* is a relation or permission
//! of one object; a `Derivation` explains one node.
//!
//! If one operand suffices and is true, only that operand is shown; if all are needed or none sufficed, all are. Nodes
//! and depth are limited; no node is shown twice, which cuts cycles.
//!
//! Invariant: an allowed node is never explained by itself. It depends on nodes that were found to be allowed before it
//! ([`Memo::rank`]), so only those are followed, and every path ends at a relationship that names the subject.
//!
//! An explanation is an extra: if its search fails or runs out of budget, it is cut, and the decision remains valid.
//!
//! [`Memo::rank`]: super::memo::Memo::rank

use std::collections::HashMap;
use std::ops::ControlFlow;

use super::evaluation::Evaluation;
use super::node::{Node, TruthBound};
use crate::engine::CheckError;
use crate::engine::budget::Budget;
use crate::engine::explanation::{Condition, Derivation, Explanation, ExplanationLimits, Step, Verdict};
use crate::engine::plan::{Arrow, Body, Edge, Expr, MemberId, RelationPlan};
use crate::model::limits::{EXPLAIN_LEVELS, VALUES_PER_SET};
use crate::model::{
    ObjectId, ObjectRef, RelationName, SubjectFilter, SubjectRef, SubjectRelationFilter, TupleFilter, TupleKey,
};
use crate::store::TupleRow;

/// Tuples that are read at a time.
const PAGE: usize = 128;
const _: () = assert!(PAGE > VALUES_PER_SET);

/// Which parts of a permission to show, since they matter for its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PartSelection {
    /// Only the first part that is true by results from before this rank.
    Support(u64),
    /// Only the first part that is false.
    FirstFalse,
    /// Each part with this value.
    Each(Verdict),
    /// Each part that is true or open. Only the open parts add to the condition.
    NotFalse,
    All,
    /// All parts, which are known to be true.
    AllTrue,
}

impl PartSelection {
    /// For operators that need one true part.
    fn of_any(whole: Verdict, rank: u64) -> Self {
        match whole {
            Verdict::True => Self::Support(rank),
            Verdict::Open => Self::Each(Verdict::Open),
            Verdict::False => Self::All,
        }
    }

    /// For operators that need all parts to be true.
    fn of_all(whole: Verdict) -> Self {
        match whole {
            Verdict::True => Self::AllTrue,
            Verdict::Open => Self::NotFalse,
            Verdict::False => Self::FirstFalse,
        }
    }

    fn shows(self, part: Verdict) -> bool {
        match self {
            Self::Support(_) => part == Verdict::True,
            Self::FirstFalse => part == Verdict::False,
            Self::Each(value) => part == value,
            Self::NotFalse => part != Verdict::False,
            Self::All | Self::AllTrue => true,
        }
    }

    fn shows_condition(self, part: Verdict) -> bool {
        self != Self::NotFalse || part == Verdict::Open
    }

    fn is_alone(self) -> bool {
        matches!(self, Self::Support(_) | Self::FirstFalse)
    }
}

/// Steps, and the conditions that they depend on.
#[derive(Default)]
struct SelectedSteps {
    steps: Vec<Step>,
    conditions: Vec<Condition>,
}

impl SelectedSteps {
    fn condition(self, operator: &str) -> (Vec<Step>, Option<Condition>) {
        (self.steps, Condition::join(self.conditions, operator))
    }
}

#[derive(Clone, Copy)]
pub(super) enum Part<'a> {
    Expr(&'a Expr),
    Edge(&'a Edge),
}

/// Where the subject of a tuple leads.
#[derive(Clone, Copy)]
enum TupleTarget {
    /// To the subject of the query itself.
    End,
    /// To an object that lacks the target of the arrow.
    Nowhere,
    /// To a member of its object.
    Member(MemberId),
}

/// Returns where a tuple's subject leads; `None` if its relation does not admit it.
type TargetOf<'l> = &'l dyn Fn(&SubjectRef) -> Option<TupleTarget>;

impl<'a> Evaluation<'a> {
    /// Explains why `member` of `object` has the value `verdict`, as far as there is room.
    pub(super) fn explain(
        mut self,
        member: MemberId,
        object: &ObjectId,
        verdict: Verdict,
        budget: &Budget,
        explanation_limits: ExplanationLimits,
    ) -> Explanation {
        let root = Node { member, object: self.reader.objects.intern(object), mode: TruthBound::Certain };
        let mut builder = ExplanationBuilder::new(explanation_limits);
        let mut root = match self.decide(member, object, budget) {
            Ok(_) => self.derivation(root, verdict, &mut builder),
            Err(_) => {
                builder.truncated = true;
                self.bare_derivation(root, verdict)
            }
        };
        builder.complete(&mut root);
        Explanation { root, truncated: builder.truncated, suspended: None }
    }

    fn bare_derivation(&self, node: Node, verdict: Verdict) -> Derivation {
        let member = self.reader.plan.member(node.member);
        Derivation {
            resource: self.reader.resource(node),
            permission: member.name.clone(),
            is_relation: matches!(member.body, Body::Relation(_)),
            verdict,
            condition: None,
            shown_before: false,
            steps: Vec::new(),
        }
    }

    /// The derivation of a node, if there is room for it.
    fn derivation_within(
        &mut self,
        node: Node,
        builder: &mut ExplanationBuilder,
    ) -> Result<Option<Derivation>, CheckError> {
        if builder.nodes_left == 0 || builder.depth == EXPLAIN_LEVELS {
            builder.truncated = true;
            return Ok(None);
        }
        let verdict = self.value(node)?;
        Ok(Some(self.derivation(node, verdict, builder)))
    }

    fn derivation(&mut self, node: Node, verdict: Verdict, builder: &mut ExplanationBuilder) -> Derivation {
        builder.nodes_left = builder.nodes_left.saturating_sub(1);
        let mut derivation = self.bare_derivation(node, verdict);
        if let Visit::Repeated(condition) = builder.begin(node) {
            derivation.shown_before = true;
            derivation.condition = condition.map(|condition| builder.write(condition));
            return derivation;
        }
        if self.knowledge.subject.is(node) {
            return derivation;
        }
        builder.depth += 1;
        let was_open = std::mem::replace(&mut builder.is_open, verdict == Verdict::Open);
        match self.steps(node, verdict, builder) {
            Ok((steps, condition)) => {
                (derivation.steps, derivation.condition) = (steps, builder.finish(node, condition))
            }
            // An evaluation must not be used again after an error, so the explanation ends here.
            Err(_) => (builder.nodes_left, builder.truncated) = (0, true),
        }
        builder.is_open = was_open;
        builder.depth -= 1;
        derivation
    }

    fn steps(
        &mut self,
        node: Node,
        verdict: Verdict,
        builder: &mut ExplanationBuilder,
    ) -> Result<(Vec<Step>, Option<Condition>), CheckError> {
        match &self.reader.plan.member(node.member).body {
            Body::Relation(relation) => self.steps_of_relation(relation, node, verdict, builder),
            Body::Union(edges) => {
                let parts: Vec<Part<'a>> = edges.iter().map(Part::Edge).collect();
                self.steps_of_parts(&parts, node, PartSelection::of_any(verdict, self.rank(node)), " || ", builder)
            }
            Body::Rewrite(expr) => self.steps_of_expr(expr, node, verdict, builder),
        }
    }

    fn steps_of_expr(
        &mut self,
        expr: &'a Expr,
        at: Node,
        whole: Verdict,
        builder: &mut ExplanationBuilder,
    ) -> Result<(Vec<Step>, Option<Condition>), CheckError> {
        match expr {
            Expr::Nil | Expr::Itself => Ok((Vec::new(), None)),
            Expr::Call(call) => self.steps_of_call(call, at, builder),
            Expr::Edge(edge) => self.steps_of_edge(edge, at, whole, builder),
            Expr::All(arrow) => self.steps_of_arrow(arrow, at, PartSelection::of_all(whole), " && ", builder),
            Expr::Union(operands) => {
                let parts: Vec<Part<'a>> = operands.iter().map(Part::Expr).collect();
                self.steps_of_parts(
                    &parts,
                    at,
                    PartSelection::of_any(whole, self.support_rank(at, builder)),
                    " || ",
                    builder,
                )
            }
            Expr::Intersection(operands) => {
                let parts: Vec<Part<'a>> = operands.iter().map(Part::Expr).collect();
                self.steps_of_parts(&parts, at, PartSelection::of_all(whole), " && ", builder)
            }
            Expr::Exclusion(sides) => self.steps_of_exclusion(&sides.0, &sides.1, at, whole, builder),
        }
    }

    #[inline(never)]
    fn steps_of_edge(
        &mut self,
        edge: &'a Edge,
        at: Node,
        whole: Verdict,
        builder: &mut ExplanationBuilder,
    ) -> Result<(Vec<Step>, Option<Condition>), CheckError> {
        match edge {
            Edge::Arrow(arrow) => self.steps_of_arrow(
                arrow,
                at,
                PartSelection::of_any(whole, self.support_rank(at, builder)),
                " || ",
                builder,
            ),
            Edge::Member(member) => {
                let Some(derivation) = self.derivation_within(at.beside(*member), builder)? else {
                    return Ok((Vec::new(), None));
                };
                let condition = derivation.condition.clone();
                Ok((vec![Step { exclusions: 0, tuple: None, derivation: Some(derivation), call: None }], condition))
            }
        }
    }

    #[inline(never)]
    fn steps_of_parts(
        &mut self,
        parts: &[Part<'a>],
        at: Node,
        show: PartSelection,
        operator: &str,
        builder: &mut ExplanationBuilder,
    ) -> Result<(Vec<Step>, Option<Condition>), CheckError> {
        let mut shown = SelectedSteps::default();
        for part in parts {
            if builder.nodes_left == 0 {
                builder.truncated = true;
                break;
            }
            let verdict = match (show, part) {
                (PartSelection::Support(rank), part) => {
                    if self.supports(*part, at, rank)? {
                        Verdict::True
                    } else {
                        Verdict::False
                    }
                }
                // All parts are known to be true.
                (PartSelection::AllTrue, _) => Verdict::True,
                (
                    PartSelection::FirstFalse | PartSelection::Each(_) | PartSelection::NotFalse | PartSelection::All,
                    Part::Expr(expr),
                ) => self.value_of_expr(expr, at)?,
                (
                    PartSelection::FirstFalse | PartSelection::Each(_) | PartSelection::NotFalse | PartSelection::All,
                    Part::Edge(edge),
                ) => self.value_of_edge(edge, at)?,
            };
            if !show.shows(verdict) {
                continue;
            }
            let (steps, condition) = match part {
                Part::Expr(expr) => self.steps_of_expr(expr, at, verdict, builder)?,
                Part::Edge(edge) => self.steps_of_edge(edge, at, verdict, builder)?,
            };
            shown.steps.extend(steps);
            shown.conditions.extend(condition.filter(|_| show.shows_condition(verdict)));
            if show.is_alone() {
                break;
            }
        }
        Ok(shown.condition(operator))
    }

    #[inline(never)]
    fn steps_of_exclusion(
        &mut self,
        left: &'a Expr,
        right: &'a Expr,
        at: Node,
        whole: Verdict,
        builder: &mut ExplanationBuilder,
    ) -> Result<(Vec<Step>, Option<Condition>), CheckError> {
        let is_true = whole == Verdict::True;
        let base = if is_true { Verdict::True } else { self.value_of_expr(left, at)? };
        let (mut steps, condition) = self.steps_of_expr(left, at, base, builder)?;
        if base == Verdict::False {
            return Ok((steps, condition));
        }
        let removed = if is_true { Verdict::False } else { self.value_of_expr(right, at)? };
        let (of_right, without) = self.steps_of_expr(right, at, removed, builder)?;
        steps.extend(of_right.into_iter().map(|step| Step { exclusions: step.exclusions + 1, ..step }));
        let conditions = condition.into_iter().chain(without.map(Condition::negated));
        Ok((steps, Condition::join(conditions, " && ")))
    }

    fn steps_of_relation(
        &mut self,
        relation: &'a RelationPlan,
        node: Node,
        whole: Verdict,
        builder: &mut ExplanationBuilder,
    ) -> Result<(Vec<Step>, Option<Condition>), CheckError> {
        let show = PartSelection::of_any(whole, self.rank(node));
        let mut shown = SelectedSteps::default();
        for key in self.reader.direct_keys(node, relation, &self.knowledge.subject).into_iter().flatten() {
            if self.add_tuples(&exactly(&key), node, &|_| Some(TupleTarget::End), show, &mut shown, builder)?.is_break()
            {
                return Ok(shown.condition(" || "));
            }
        }
        let plan = self.reader.plan;
        let reach = self.knowledge.reach;
        for userset in relation.usersets.iter().filter(|userset| reach.contains(userset.member)) {
            let subjects = SubjectFilter {
                subject_type: plan.type_name(userset.object_type).clone(),
                subject_id: None,
                relation: SubjectRelationFilter::Relation(plan.member(userset.member).name.clone()),
            };
            let filter = self.tuples_of(node, Some(subjects));
            let lead = |_: &SubjectRef| Some(TupleTarget::Member(userset.member));
            if self.add_tuples(&filter, node, &lead, show, &mut shown, builder)?.is_break() {
                break;
            }
        }
        Ok(shown.condition(" || "))
    }

    #[inline(never)]
    fn steps_of_arrow(
        &mut self,
        arrow: &'a Arrow,
        at: Node,
        show: PartSelection,
        operator: &str,
        builder: &mut ExplanationBuilder,
    ) -> Result<(Vec<Step>, Option<Condition>), CheckError> {
        let from = at.beside(arrow.tupleset);
        let lead = |subject: &SubjectRef| {
            let relation = subject.relation.as_ref().map(RelationName::as_str);
            let hop = arrow.hop(subject.object.object_type.as_str(), relation).filter(|_| !subject.is_wildcard())?;
            Some(hop.target.map_or(TupleTarget::Nowhere, TupleTarget::Member))
        };
        let mut shown = SelectedSteps::default();
        let filter = self.tuples_of(from, None);
        // No further tuples are added, so it does not matter whether `add_tuples` ended early.
        let _ = self.add_tuples(&filter, from, &lead, show, &mut shown, builder)?;
        Ok(shown.condition(operator))
    }

    fn tuples_of(&self, node: Node, subject: Option<SubjectFilter>) -> TupleFilter {
        let resource = self.reader.resource(node);
        TupleFilter {
            resource_type: Some(resource.object_type),
            resource_id: Some(resource.object_id),
            resource_id_prefix: None,
            relation: Some(self.reader.plan.member(node.member).name.clone()),
            subject,
            traits: None,
        }
    }

    /// Adds the tuples of `filter`, which are tuples of `node`, page by page. Breaks when there is enough.
    fn add_tuples(
        &mut self,
        filter: &TupleFilter,
        node: Node,
        lead: TargetOf<'_>,
        show: PartSelection,
        shown: &mut SelectedSteps,
        builder: &mut ExplanationBuilder,
    ) -> Result<ControlFlow<()>, CheckError> {
        let mut after: Option<TupleKey> = None;
        loop {
            let page = self.page(filter, after.as_ref())?;
            let full = page.len() == PAGE;
            after = page.last().map(|row| row.tuple.key.clone());
            for row in page {
                if builder.nodes_left == 0 || builder.bytes_left < row.tuple.text_bytes() {
                    builder.truncated = true;
                    return Ok(ControlFlow::Break(()));
                }
                if let Some(to) = lead(&row.tuple.key.subject)
                    && self.reader.is_admitted(node, &row.tuple)
                    && self.add_tuple(row, to, node, show, shown, builder)?.is_break()
                {
                    return Ok(ControlFlow::Break(()));
                }
            }
            if !full {
                return Ok(ControlFlow::Continue(()));
            }
        }
    }

    fn add_tuple(
        &mut self,
        row: TupleRow,
        to: TupleTarget,
        node: Node,
        show: PartSelection,
        shown: &mut SelectedSteps,
        builder: &mut ExplanationBuilder,
    ) -> Result<ControlFlow<()>, CheckError> {
        let bytes = row.tuple.text_bytes();
        let object = self.reader.objects.intern(&row.tuple.key.subject.object.object_id);
        let next = match to {
            TupleTarget::End | TupleTarget::Nowhere => None,
            TupleTarget::Member(member) => Some(Node { member, object, mode: node.mode }),
        };
        let tuple = self.reader.explain(row)?;
        let led = match (to, next) {
            (TupleTarget::End, _) => Verdict::True,
            (TupleTarget::Nowhere | TupleTarget::Member(_), None) => Verdict::False,
            // A tuple that does not count is not followed.
            (_, Some(_)) if tuple.verdict == Verdict::False => Verdict::True,
            (_, Some(next)) => match show {
                PartSelection::Support(rank) if self.is_known(next, rank) => Verdict::True,
                PartSelection::Support(_) => Verdict::False,
                PartSelection::AllTrue => Verdict::True,
                PartSelection::FirstFalse | PartSelection::Each(_) | PartSelection::NotFalse | PartSelection::All => {
                    self.value(next)?
                }
            },
        };
        let verdict = tuple.verdict.and(led);
        // An expired tuple does not belong to what an arrow leads to.
        if !show.shows(verdict) || (tuple.expired && show != PartSelection::All) {
            return Ok(ControlFlow::Continue(()));
        }
        builder.nodes_left = builder.nodes_left.saturating_sub(1);
        builder.bytes_left = builder.bytes_left.saturating_sub(bytes);
        let derivation = match next {
            Some(next) if tuple.verdict != Verdict::False => self.derivation_within(next, builder)?,
            Some(_) | None => None,
        };
        let below = derivation.as_ref().and_then(|derivation| derivation.condition.clone());
        // If the tuple leads to a denial whatever the caveats result in, the tuple's own caveat had no influence.
        if (led != Verdict::False || below.is_some()) && show.shows_condition(verdict) {
            let own = tuple.caveat.as_ref().filter(|_| !tuple.expired).map(Condition::of);
            shown.conditions.extend(Condition::join(own.into_iter().chain(below), " && "));
        }
        shown.steps.push(Step { exclusions: 0, tuple: Some(tuple), derivation, call: None });
        Ok(if show.is_alone() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    /// The tuples after `after`, at most one page.
    pub(super) fn page(&mut self, filter: &TupleFilter, after: Option<&TupleKey>) -> Result<Vec<TupleRow>, CheckError> {
        let mut page = Vec::new();
        let mut end = Ok(());
        let meter = &mut self.reader.meter;
        self.reader.view.scan(filter, after, &mut |row| {
            end = meter.read();
            page.push(row);
            if end.is_ok() && page.len() < PAGE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        end.map(|()| page)
    }
}

fn exactly(key: &TupleKey) -> TupleFilter {
    TupleFilter {
        resource_type: Some(key.resource.object_type.clone()),
        resource_id: Some(key.resource.object_id.clone()),
        resource_id_prefix: None,
        relation: Some(key.relation.clone()),
        subject: Some(SubjectFilter::exactly(&key.subject)),
        traits: None,
    }
}

// An explanation under construction: how much room is left, and which nodes already have a condition.
//
// Invariant: in a finished explanation, every open derivation has a condition. Clients read there which parameters it
// depends on.

/// The room that is left, and the nodes that were begun.
pub(super) struct ExplanationBuilder {
    /// Each node that was begun, with its condition once it is finished.
    begun: HashMap<Node, Option<Condition>>,
    pub(super) nodes_left: usize,
    pub(super) bytes_left: usize,
    pub(super) depth: usize,
    pub(super) truncated: bool,
    /// Whether the node that is being explained is open.
    is_open: bool,
}

type SharedConditions = HashMap<(ObjectRef, RelationName), Condition>;

pub(super) enum Visit {
    First,
    /// With the node's condition, unless the node is still unfinished further up.
    Repeated(Option<Condition>),
}

impl ExplanationBuilder {
    pub(super) fn new(ExplanationLimits { nodes, bytes }: ExplanationLimits) -> Self {
        Self {
            begun: HashMap::new(),
            nodes_left: nodes.max(1),
            bytes_left: bytes,
            depth: 0,
            truncated: false,
            is_open: false,
        }
    }

    pub(super) fn begin(&mut self, node: Node) -> Visit {
        if let Some(condition) = self.begun.get(&node) {
            return Visit::Repeated(condition.clone());
        }
        self.begun.insert(node, None);
        Visit::First
    }

    /// Records the condition of a node whose steps are complete.
    pub(super) fn finish(&mut self, node: Node, condition: Option<Condition>) -> Option<Condition> {
        let condition = condition.map(|condition| self.write(condition));
        self.begun.insert(node, condition.clone());
        condition
    }

    /// Takes the room for a step with so many bytes, if there is enough.
    pub(super) fn take_room(&mut self, bytes: usize) -> bool {
        match (self.nodes_left.checked_sub(1), self.bytes_left.checked_sub(bytes)) {
            (Some(nodes), Some(bytes)) => (self.nodes_left, self.bytes_left) = (nodes, bytes),
            (None, _) | (_, None) => {
                self.truncated = true;
                return false;
            }
        }
        true
    }

    /// Deducts `condition` from the room that is left, or cuts the condition if the room does not suffice.
    pub(super) fn write(&mut self, condition: Condition) -> Condition {
        let Some(left) = self.bytes_left.checked_sub(condition.text_bytes()) else {
            self.truncated = true;
            return Condition::cut(condition.name);
        };
        self.bytes_left = left;
        condition
    }

    /// Gives a condition to the open derivations that have none: those that lead back to an unfinished node, and those whose
    /// own steps were cut.
    pub(super) fn complete(&mut self, root: &mut Derivation) {
        let mut known = SharedConditions::new();
        collect(root, &mut known);
        self.fill(root, &mut known);
    }

    fn fill(&mut self, derivation: &mut Derivation, known: &mut SharedConditions) {
        for below in derivation.steps.iter_mut().filter_map(|step| step.derivation.as_mut()) {
            self.fill(below, known);
        }
        if derivation.verdict != Verdict::Open || derivation.condition.is_some() {
            return;
        }
        let key = (derivation.resource.clone(), derivation.permission.clone());
        let mut below = derivation.steps.iter().filter_map(|step| step.derivation.as_ref()?.condition.as_ref());
        let found = known.get(&key).or_else(|| below.next()).cloned();
        let condition = self.write(found.unwrap_or_else(|| Condition::cut(String::new())));
        known.entry(key).or_insert_with(|| condition.clone());
        derivation.condition = Some(condition);
    }
}

fn collect(derivation: &Derivation, known: &mut SharedConditions) {
    if let Some(condition) = &derivation.condition {
        known.entry((derivation.resource.clone(), derivation.permission.clone())).or_insert_with(|| condition.clone());
    }
    derivation.steps.iter().filter_map(|step| step.derivation.as_ref()).for_each(|below| collect(below, known));
}

// Finds what an allowed node depends on among the nodes that were found to be allowed before it. A derivation that uses
// only those has no cycle.

impl<'a> Evaluation<'a> {
    pub(super) fn rank(&self, node: Node) -> u64 {
        // A node without a rank gets rank 0, so that no other node is shown as its support.
        self.knowledge.memo.rank(node).unwrap_or(0)
    }

    /// The rank before which the nodes that explain a true operand of `at` were found to be allowed. No allowed node rests on an
    /// open node, so any allowed node may explain the operand of an open one.
    fn support_rank(&self, at: Node, builder: &ExplanationBuilder) -> u64 {
        if builder.is_open { u64::MAX } else { self.rank(at) }
    }

    /// Whether `node` was found to be allowed before `rank`.
    pub(super) fn is_known(&self, node: Node, rank: u64) -> bool {
        self.knowledge.subject.is(node) || self.knowledge.memo.rank(node).is_some_and(|known| known < rank)
    }

    /// Whether a part of the rewrite of the member of `at` is true by results from before `rank`.
    pub(super) fn supports(&mut self, part: Part<'a>, at: Node, rank: u64) -> Result<bool, CheckError> {
        let edge = match part {
            Part::Edge(edge) | Part::Expr(Expr::Edge(edge)) => edge,
            Part::Expr(Expr::Nil) => return Ok(false),
            Part::Expr(Expr::Itself) => return Ok(self.knowledge.subject.is_object(self.reader.plan, at)),
            Part::Expr(Expr::Call(call)) => return Ok(self.call(call, at)? == Verdict::True),
            Part::Expr(Expr::All(arrow)) => {
                let (some, missing) = self.hops_known(arrow, at, rank)?;
                return Ok(some && !missing);
            }
            Part::Expr(Expr::Union(operands)) => {
                for operand in operands {
                    if self.supports(Part::Expr(operand), at, rank)? {
                        return Ok(true);
                    }
                }
                return Ok(false);
            }
            Part::Expr(Expr::Intersection(operands)) => {
                for operand in operands {
                    if !self.supports(Part::Expr(operand), at, rank)? {
                        return Ok(false);
                    }
                }
                return Ok(true);
            }
            Part::Expr(Expr::Exclusion(sides)) => {
                return Ok(self.supports(Part::Expr(&sides.0), at, rank)? && !self.excluded(&sides.1, at)?);
            }
        };
        match edge {
            Edge::Member(member) => Ok(self.is_known(at.beside(*member), rank)),
            Edge::Arrow(arrow) => self.hops_known(arrow, at, rank).map(|(some, _)| some),
        }
    }

    /// Whether an arrow leads to something that is known to be allowed, and to something that is not.
    fn hops_known(&mut self, arrow: &'a Arrow, at: Node, rank: u64) -> Result<(bool, bool), CheckError> {
        let mut some = false;
        let mut missing = false;
        let knowledge = &self.knowledge;
        self.reader.visit_arrow(arrow, at, &mut |tuple_edge| {
            let known =
                |node| knowledge.subject.is(node) || knowledge.memo.rank(node).is_some_and(|known| known < rank);
            if tuple_edge.followable_target().is_some_and(known) {
                some = true;
            } else {
                missing = true;
            }
            ControlFlow::Continue(())
        })?;
        Ok((some, missing))
    }
}
