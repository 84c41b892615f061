//! Evaluates a permission with the object left open. Operators become `and` and `or`, and what reads a column becomes a test
//! of it. Everything else is resolved into ids, which is right for any part of a permission, only longer.
//!
//! As in a check, a part that is open (it lacks context, say) counts as false where it grants and as true where it excludes.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;

use super::columns::{self, Columns};
use super::condition::{Column, Comparison, RowCondition};
use super::{FilterError, comparisons, has_bug};
use crate::engine::Verdict;
use crate::engine::check::Part;
use crate::engine::lookup::{ExceptionSearch, Verdicts};
use crate::engine::plan::{Arrow, Body, CallPlan, Edge, Expr, MemberId, Plan, SubjectKind};
use crate::model::{RelationName, SubjectRef, limits};
use crate::schema::AttributeHolder;

/// The most ids of one part. Other parts may still take most of them away.
const MAX_PART_VALUES: usize = 5 * limits::FILTER_VALUES;
/// A part is resolved into ids if it lies deeper than this in the permission, or comes after so many others.
const MAX_NESTING: usize = 64;
const MAX_PARTS: usize = 20_000;
/// The same if its condition has more levels or tests: readers of protobuf, and search engines, refuse those.
const MAX_DEPTH: usize = 14;
const MAX_TESTS: usize = 256;

/// The ids that matter, if the rest of the condition lets no others pass.
type Within<'w> = Option<&'w BTreeSet<String>>;

/// A part, and whether its opposite is asked for.
type Operand<'a> = (Part<'a>, bool);

pub(super) struct OpenEvaluation<'a> {
    plan: &'a Plan,
    subject: &'a SubjectRef,
    columns: Columns,
    search: ExceptionSearch<'a>,
    /// Whether what is open counts in favour of the subject.
    is_optimistic: bool,
    /// The members that are being evaluated.
    path: Vec<MemberId>,
    nesting: usize,
    parts: usize,
    /// The conditions of members, and of their opposites, that are right for all ids.
    known: HashMap<(MemberId, bool), RowCondition>,
    /// How many ids each further column would have saved.
    savings: BTreeMap<RelationName, usize>,
}

impl<'a> OpenEvaluation<'a> {
    pub(super) fn new(plan: &'a Plan, subject: &'a SubjectRef, columns: Columns, search: ExceptionSearch<'a>) -> Self {
        let (path, known, savings) = Default::default();
        Self { plan, subject, columns, search, is_optimistic: false, path, nesting: 0, parts: 0, known, savings }
    }

    /// The rows on which the subject has `wanted` whatever the open parts result in.
    pub(super) fn certain(&mut self, wanted: MemberId) -> Result<RowCondition, FilterError> {
        match self.part((Part::Member(wanted), false), wanted, None) {
            Ok(condition) if condition.values() <= limits::FILTER_VALUES => Ok(condition),
            Ok(_) | Err(FilterError::TooManyValues { .. }) => {
                let best = self.savings.iter().max_by_key(|(_, saved)| **saved);
                let column =
                    best.filter(|(_, saved)| **saved >= limits::FILTER_VALUES / 10).map(|(name, _)| name.clone());
                Err(FilterError::TooManyValues { column })
            }
            Err(error) => Err(error),
        }
    }

    /// The rows on which the subject has `wanted` for some result of the open parts.
    pub(super) fn possible(&mut self, wanted: MemberId) -> Result<RowCondition, FilterError> {
        (self.is_optimistic, self.parts) = (true, 0);
        self.known.clear();
        self.part((Part::Member(wanted), false), wanted, None)
    }

    /// The missing parameters, if any part was open.
    pub(super) fn undecided(&self) -> Option<&BTreeSet<String>> {
        self.search.undecided.as_ref()
    }

    /// The condition for a part of the member `at`.
    fn part(&mut self, operand: Operand<'a>, at: MemberId, within: Within<'_>) -> Result<RowCondition, FilterError> {
        self.parts += 1;
        if self.nesting < MAX_NESTING && self.parts < MAX_PARTS {
            self.nesting += 1;
            let condition = self.take_apart(operand, at, within);
            self.nesting -= 1;
            let condition = condition?;
            if condition.depth() <= MAX_DEPTH && condition.tests().len() <= MAX_TESTS {
                return Ok(condition);
            }
        }
        self.ids(operand, at, within, None)
    }

    fn take_apart(
        &mut self,
        operand: Operand<'a>,
        at: MemberId,
        within: Within<'_>,
    ) -> Result<RowCondition, FilterError> {
        let (part, negated) = operand;
        let each = |operands: &'a [Expr]| operands.iter().map(|it| (Part::Expr(it), negated)).collect::<Vec<_>>();
        match part {
            Part::Member(member) | Part::Edge(&Edge::Member(member)) => self.member(member, negated, within),
            // With one parent or none, all parents are any parent.
            Part::Edge(Edge::Arrow(arrow)) | Part::Expr(Expr::All(arrow)) => self.arrow(arrow, operand, at, within),
            Part::Expr(Expr::Edge(edge)) => self.take_apart((Part::Edge(edge), negated), at, within),
            Part::Expr(Expr::Call(call)) => self.call(call, operand, at, within),
            Part::Expr(Expr::Nil | Expr::Itself) => self.ids(operand, at, within, None),
            Part::Expr(Expr::Union(operands)) => self.junction(negated, each(operands), at, within),
            Part::Expr(Expr::Intersection(operands)) => self.junction(!negated, each(operands), at, within),
            Part::Expr(Expr::Exclusion(sides)) => {
                let operands = vec![(Part::Expr(&sides.0), negated), (Part::Expr(&sides.1), !negated)];
                self.junction(!negated, operands, at, within)
            }
        }
    }

    /// All of `operands` if `is_all`, else one. An operand with too many ids waits for the others: they may decide without it,
    /// or leave few ids to ask it about.
    fn junction(
        &mut self,
        is_all: bool,
        mut operands: Vec<Operand<'a>>,
        at: MemberId,
        within: Within<'_>,
    ) -> Result<RowCondition, FilterError> {
        let mut joined = RowCondition::Constant(is_all);
        for _ in 0..2 {
            let mut too_long = Vec::new();
            for operand in operands {
                match self.part(operand, at, joined.only_ids().filter(|_| is_all).or(within)) {
                    Ok(condition) => joined = RowCondition::join(is_all, [joined, condition]),
                    Err(FilterError::TooManyValues { .. }) => too_long.push(operand),
                    Err(error) => return Err(error),
                }
                if joined == RowCondition::Constant(!is_all) {
                    return Ok(joined);
                }
            }
            if too_long.is_empty() {
                return Ok(joined);
            }
            if !is_all || joined.only_ids().is_none() {
                break;
            }
            operands = too_long;
        }
        Err(FilterError::TooManyValues { column: None })
    }

    fn member(&mut self, id: MemberId, negated: bool, within: Within<'_>) -> Result<RowCondition, FilterError> {
        let (plan, kind) = (self.plan, self.search.kind());
        if let Some(known) = self.known.get(&(id, negated)) {
            return Ok(known.clone());
        }
        if !plan.reach(kind).contains(id) {
            return Ok(RowCondition::Constant(negated));
        }
        let whole = (Part::Member(id), negated);
        // A member that needs itself on the same object has the value that checks give it. So has one whose value depends on
        // where the evaluation begins.
        if self.path.contains(&id) || plan.member(id).circular {
            return self.ids(whole, id, within, None);
        }
        let own_id = || Comparison::In(BTreeSet::from([self.subject.object.object_id.to_string()]));
        // A userset is a member of itself.
        let itself =
            (kind == SubjectKind::Userset(plan.named(id))).then(|| RowCondition::test(Column::Id, own_id(), false));
        let named = self.column(id).map(|column| RowCondition::test(column, own_id(), false));
        self.path.push(id);
        let body = match (&plan.member(id).body, named) {
            (Body::Relation(relation), Some(named)) if relation.admits(kind) => Ok(negate_if(negated, named)),
            (Body::Relation(_), Some(_)) => Ok(RowCondition::Constant(negated)),
            (Body::Relation(_), None) => self.ids(whole, id, within, Some(&plan.member(id).name)),
            (Body::Union(edges), _) => {
                self.junction(negated, edges.iter().map(|edge| (Part::Edge(edge), negated)).collect(), id, within)
            }
            (Body::Rewrite(expr), _) => self.part((Part::Expr(expr), negated), id, within),
        };
        self.path.pop();
        let condition = RowCondition::join(negated, itself.map(|it| negate_if(negated, it)).into_iter().chain([body?]));
        if within.is_none() {
            self.known.insert((id, negated), condition.clone());
        }
        Ok(condition)
    }

    /// The column of a relation. Under a schema version that does not accept all that the relation can store, a column cannot
    /// say which relationships count.
    fn column(&self, relation: MemberId) -> Option<Column> {
        let plan = self.plan;
        let is_inexact =
            plan.is_beside() && matches!(&plan.member(plan.named(relation)).body, Body::Relation(it) if it.is_exact());
        let member = plan.member(relation);
        // What is written to a permission is a relation of its own, with the same name.
        self.columns.get(&member.name).filter(|_| matches!(member.body, Body::Relation(_)) && !is_inexact).cloned()
    }

    fn arrow(
        &mut self,
        arrow: &Arrow,
        operand: Operand<'a>,
        at: MemberId,
        within: Within<'_>,
    ) -> Result<RowCondition, FilterError> {
        let Some(column) = self.column(arrow.tupleset) else {
            return self.ids(operand, at, within, Some(&self.plan.member(arrow.tupleset).name));
        };
        let negated = operand.1;
        let Some(target) = arrow.hops.first().and_then(|hop| hop.target) else {
            return Ok(RowCondition::Constant(negated));
        };
        match self.search.verdicts(Part::Member(target), target, None, MAX_PART_VALUES)? {
            Some(parents) if within.is_none() || parents.exceptions.len() <= limits::FILTER_VALUES / 2 => {
                Ok(self.test(column, parents, negated))
            }
            // There are too many parents, but the objects themselves may be few.
            Some(_) | None => self.ids(operand, at, within, None),
        }
    }

    fn call(
        &mut self,
        call: &CallPlan,
        operand: Operand<'a>,
        at: MemberId,
        within: Within<'_>,
    ) -> Result<RowCondition, FilterError> {
        let (plan, negated) = (self.plan, operand.1);
        let mut names = call.attributes_of(AttributeHolder::Object).peekable();
        if names.peek().is_none() {
            return self.ids(operand, at, within, None);
        }
        let is_column = |name: &RelationName| {
            plan.attribute(plan.member(at).type_id, name).is_some_and(|attribute| self.column(attribute).is_some())
        };
        let lacking = names.find(|name| !is_column(name));
        let counts_open = self.counts_open(negated);
        match (comparisons::of_call(plan, call, at, counts_open, &mut self.search)?, lacking) {
            (Some(condition), None) => match self.marked(call, at)? {
                // Whatever their columns say, the call is unknown on these rows.
                Some(marked) => {
                    let marked = RowCondition::test(Column::Id, Comparison::In(marked), false);
                    let parts = [condition, negate_if(!call.excludes, marked)];
                    Ok(negate_if(negated, RowCondition::join(!call.excludes, parts)))
                }
                None => self.ids(operand, at, within, None),
            },
            (Some(_), Some(lacking)) => self.ids(operand, at, within, Some(lacking)),
            (None, _) => self.ids(operand, at, within, None),
        }
    }

    /// The objects on which the call reads a value that the cluster could not read from its source; `None` if too many.
    fn marked(&mut self, call: &CallPlan, at: MemberId) -> Result<Option<BTreeSet<String>>, FilterError> {
        let mut marked = BTreeSet::new();
        for name in call.attributes_of(AttributeHolder::Object).filter(|_| !has_bug("filter-ignores-marks")) {
            let attribute = self.plan.attribute(self.plan.member(at).type_id, name).expect("it is a column");
            match self.search.marked(attribute, self.columns[name].value_type(), limits::FILTER_VALUES)? {
                Some(mut ids) => marked.append(&mut ids),
                None => return Ok(None),
            }
        }
        Ok(Some(marked))
    }

    /// Resolves a part into ids. With a column for the relation or attribute `lacking`, it would not have to.
    fn ids(
        &mut self,
        (part, negated): Operand<'a>,
        at: MemberId,
        within: Within<'_>,
        lacking: Option<&RelationName>,
    ) -> Result<RowCondition, FilterError> {
        let verdicts = self.search.verdicts(part, at, within, MAX_PART_VALUES)?;
        let definition = &self.plan.member(at).object_type;
        let could_be_added = |name: &&RelationName| {
            !self.columns.contains_key(*name) && columns::column(self.plan, definition, name).is_ok()
        };
        if let Some(name) = lacking.filter(could_be_added) {
            let saved = self.savings.entry(name.clone()).or_default();
            *saved = verdicts.as_ref().map_or(MAX_PART_VALUES, |it| it.exceptions.len()).max(*saved);
        }
        Ok(self.test(Column::Id, verdicts.ok_or(FilterError::TooManyValues { column: None })?, negated))
    }

    /// The test that `column` names an object on which a part holds, or its opposite.
    fn test(&self, column: Column, Verdicts { usual, exceptions }: Verdicts, negated: bool) -> RowCondition {
        let counts_open = self.counts_open(negated);
        let holds = |verdict| verdict == Verdict::True || (verdict == Verdict::Open && counts_open);
        let others = exceptions.into_iter().filter(|(_, verdict)| holds(*verdict) != holds(usual));
        let ids = others.map(|(id, _)| id.to_string()).collect();
        let comparison = if holds(usual) && !has_bug("filter-only-what-is-found") {
            Comparison::NotIn(ids)
        } else {
            Comparison::In(ids)
        };
        negate_if(negated, RowCondition::test(column, comparison, false))
    }

    /// Whether an open part counts as true.
    fn counts_open(&self, negated: bool) -> bool {
        (negated && !has_bug("filter-open-does-not-exclude")) != self.is_optimistic
    }
}

fn negate_if(negated: bool, condition: RowCondition) -> RowCondition {
    if negated { condition.negated() } else { condition }
}
