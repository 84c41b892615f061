//! Computes a database filter (a condition that selects the rows that a subject may see), by evaluating a permission
//! for one subject and an unspecified object. Operators become `and` and `or`, and a relation or attribute that is a
//! column becomes a test of that column. Any other part of the permission becomes a list of ids, which is always
//! correct, only longer.
//!
//! As in a check, a part that is *open* (undecided, for example for lack of context) counts as false where it grants
//! and as true where it excludes.
//!
//! The cost should be in proportion to the result. Which operand has few objects is not known beforehand, so the
//! evaluation runs in rounds, and each round lets a search pass eight times as many objects as the last. An operand
//! with too many is checked only on the *candidates* that the other operands leave: in `parent->view - secret`, on the
//! documents of the subject's folders.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;

use super::columns::{self, Columns};
use super::condition::{Column, Comparison, RowCondition};
use super::index::{ColumnIndex, FixedValues};
use super::{FilterError, comparisons};
use crate::caveat::ValueType;
use crate::engine::Verdict;
use crate::engine::check::Part;
use crate::engine::lookup::{ExceptionSearch, LookupBudget};
use crate::engine::plan::{Arrow, Body, CallPlan, Edge, Expr, MemberId, Plan, SubjectKind};
use crate::model::{ObjectId, ObjectRef, RelationName, SubjectRef, limits};
use crate::mutant::Mutant;
use crate::schema::{AttributeHolder, Member};

/// The most ids of one part. Other parts may still take most of them away.
const MAX_PART_VALUES: usize = 5 * limits::FILTER_VALUES;
/// A part is resolved into ids if it lies deeper than this in the permission, or comes after so many others.
const MAX_NESTING: usize = 64;
const MAX_PARTS: usize = 20_000;
/// The same if its condition has more levels or tests: readers of protobuf, and search engines, refuse those.
const MAX_DEPTH: usize = 14;
const MAX_TESTS: usize = 256;

/// The sizes at which an evaluation changes its method.
#[derive(Debug, Clone, Copy)]
pub(in crate::engine) struct Thresholds {
    /// A condition with so many values is not shortened. Its columns also cover rows whose relationships are still on their
    /// way.
    pub(in crate::engine) short: usize,
    /// The objects that a search may pass in the first round.
    pub(in crate::engine) first_round: usize,
}

impl Thresholds {
    pub(in crate::engine) const DEFAULT: Self = Self { short: 100, first_round: 512 };
}

/// The ids that matter, if the rest of the condition lets no others pass.
type Within<'w> = Option<&'w BTreeSet<String>>;

/// A part, and whether its opposite is asked for.
type Operand<'a> = (Part<'a>, bool);

/// The evaluation of a permission for one subject and an unspecified object, which gives a condition on rows.
pub(super) struct OpenEvaluation<'a> {
    plan: &'a Plan,
    subject: &'a SubjectRef,
    columns: Columns,
    fixed: FixedValues,
    search: ExceptionSearch<'a>,
    index: ColumnIndex,
    thresholds: Thresholds,
    /// The objects that a search may pass in this round.
    bound: usize,
    /// The last condition that ids could not shorten.
    shortest: Option<RowCondition>,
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
    pub(super) fn new(
        plan: &'a Plan,
        subject: &'a SubjectRef,
        (columns, fixed): (Columns, FixedValues),
        search: ExceptionSearch<'a>,
        thresholds: Thresholds,
    ) -> Self {
        Self {
            plan,
            subject,
            columns,
            fixed,
            search,
            index: ColumnIndex { relations: BTreeMap::new(), abandoned: 0 },
            thresholds,
            bound: 0,
            shortest: None,
            is_optimistic: false,
            path: Vec::new(),
            nesting: 0,
            parts: 0,
            known: HashMap::default(),
            savings: BTreeMap::new(),
        }
    }

    /// The rows on which the subject has `wanted` whatever the open parts result in.
    pub(super) fn certain(&mut self, wanted: MemberId) -> Result<RowCondition, FilterError> {
        let of = self.plan.member(wanted);
        let indexed = |name: &RelationName| {
            let relation = self.plan.member_id(of.type_id, name).filter(|it| self.column(*it).is_some())?;
            let written =
                self.plan.schema().member(of.object_type.as_str(), name.as_str()).and_then(Member::written)?;
            Some((name.clone(), (relation, written.allowed.first()?.subject.subject_type().clone())))
        };
        let relations = self.columns.keys().filter_map(indexed).collect();
        self.index.relations = relations;
        if let Some(condition) = self.rounds(wanted)? {
            return Ok(condition);
        }
        let best = self.savings.iter().max_by_key(|(_, saved)| **saved);
        let column = best.filter(|(_, saved)| **saved >= limits::FILTER_VALUES / 10).map(|(name, _)| name.clone());
        // A column is never the reason for a refusal.
        let without_columns = if std::mem::take(&mut self.columns).is_empty() { None } else { self.rounds(wanted)? };
        without_columns.ok_or(FilterError::TooManyValues { column })
    }

    /// The rows on which the subject has `wanted` for some result of the open parts; `None` if that takes too many values.
    pub(super) fn possible(&mut self, wanted: MemberId) -> Result<Option<RowCondition>, FilterError> {
        self.is_optimistic = true;
        self.rounds(wanted)
    }

    /// Evaluates with growing bounds, until the condition is within the limit, or a higher bound would change nothing.
    fn rounds(&mut self, wanted: MemberId) -> Result<Option<RowCondition>, FilterError> {
        let last = LookupBudget::default().max_seen;
        let fixed = self
            .fixed
            .iter()
            .map(|(column, value)| RowCondition::among(column.clone(), BTreeSet::from([value.clone()])));
        let fixed = RowCondition::join(true, fixed);
        let fixed = if Mutant::FilterOnlyAssumesFixedValues.is_on() { RowCondition::Constant(true) } else { fixed };
        self.bound = self.thresholds.first_round;
        loop {
            (self.parts, self.index.abandoned, self.shortest) = (0, 0, None);
            self.known.clear();
            self.savings.clear();
            match self.junction((true, fixed.clone()), vec![(Part::Member(wanted), false)], wanted, None) {
                Ok(condition) if condition.values() <= limits::FILTER_VALUES => return Ok(Some(condition)),
                Ok(_) | Err(FilterError::TooManyValues { .. }) => {}
                Err(error) => return Err(error),
            }
            if self.index.abandoned == 0 || self.bound >= last {
                return Ok(None);
            }
            self.bound = last.min(8 * self.bound);
        }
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
            let mut condition = condition?.assuming(&self.fixed);
            if self.nesting == 0 || matches!(operand.0, Part::Expr(Expr::Intersection(_) | Expr::Exclusion(_))) {
                condition = self.shorten(condition, operand, at, within)?;
            }
            if condition.depth() <= MAX_DEPTH && condition.tests().len() <= MAX_TESTS {
                return Ok(condition);
            }
        }
        self.ids(operand, at, within, None)
    }

    /// The `condition` of a part, or the part's ids if those are fewer.
    fn shorten(
        &mut self,
        condition: RowCondition,
        operand: Operand<'a>,
        at: MemberId,
        within: Within<'_>,
    ) -> Result<RowCondition, FilterError> {
        let values = condition.values();
        if values <= self.thresholds.short
            || condition.tests().iter().all(|test| test.column == Column::Id)
            || self.shortest.as_ref() == Some(&condition)
        {
            return Ok(condition);
        }
        if Mutant::FilterAlwaysTakesColumns.is_on() {
            return Ok(condition);
        }
        match unless_too_long(self.ids_instead(&condition, operand, at, within))? {
            // A row whose relationships are not written yet would pass these ids, and get its grant from another column. The
            // ids of the whole permission select what a check allows.
            Some(ids) if self.nesting > 0 && ids.only_ids().is_none() && ids != RowCondition::Constant(false) => {
                Ok(condition)
            }
            Some(ids) if ids.values() < values => Ok(ids),
            Some(_) | None => {
                self.shortest = within.is_none().then(|| condition.clone());
                Ok(condition)
            }
        }
    }

    /// The ids of a part, at a cost that follows the length of its `condition`.
    fn ids_instead(
        &mut self,
        condition: &RowCondition,
        operand: Operand<'a>,
        at: MemberId,
        within: Within<'_>,
    ) -> Result<RowCondition, FilterError> {
        let (most, abandoned) = (self.worth_passing(Some(condition)), self.index.abandoned);
        if within.is_some_and(|within| within.len() <= most) {
            return self.ids(operand, at, within, None);
        }
        // Either few rows pass, or few fail.
        for negated in [false, true] {
            let few = negate_if(negated, condition.clone());
            if let Some(candidates) = self.index.candidates(&mut self.search, &few, most)? {
                let ids = self.ids(operand, at, Some(&candidates), None)?;
                let others = negate_if(negated, RowCondition::among(Column::Id, candidates));
                return Ok(RowCondition::join(!negated, [others, ids]));
            }
        }
        if self.index.abandoned > abandoned {
            return Err(FilterError::TooManyValues { column: None });
        }
        let bound = std::mem::replace(&mut self.bound, most);
        let ids = self.ids(operand, at, None, None);
        self.bound = bound;
        ids
    }

    /// How many objects are worth passing to replace `condition`: all that the round allows, if the condition is unusable.
    fn worth_passing(&self, condition: Option<&RowCondition>) -> usize {
        match condition.map(RowCondition::values) {
            Some(values) if values <= limits::FILTER_VALUES => 2 * values + Thresholds::DEFAULT.first_round,
            Some(_) | None => self.bound,
        }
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
            Part::Expr(Expr::Union(operands)) => self.junction(empty(negated), each(operands), at, within),
            Part::Expr(Expr::Intersection(operands)) => self.junction(empty(!negated), each(operands), at, within),
            Part::Expr(Expr::Exclusion(sides)) => {
                let operands = vec![(Part::Expr(&sides.0), negated), (Part::Expr(&sides.1), !negated)];
                self.junction(empty(!negated), operands, at, within)
            }
        }
    }

    /// All of `joined` and `operands` if `is_all`, else one. A long operand waits for the others: they may decide without it,
    /// or leave few candidates to ask it about.
    fn junction(
        &mut self,
        (is_all, mut joined): (bool, RowCondition),
        operands: Vec<Operand<'a>>,
        at: MemberId,
        within: Within<'_>,
    ) -> Result<RowCondition, FilterError> {
        let mut waiting = Vec::new();
        for operand in operands {
            let within = joined.only_ids().filter(|_| is_all).or(within);
            let is_narrowed = within.is_some();
            let condition = unless_too_long(self.part(operand, at, within))?;
            let is_ready = |it: &RowCondition| {
                is_narrowed
                    || it.values() <= self.thresholds.short
                    || (is_all && self.nesting > 0 && it.only_ids().is_some())
            };
            match condition {
                Some(condition) if is_ready(&condition) => joined = RowCondition::join(is_all, [joined, condition]),
                long => waiting.push((operand, long)),
            }
            if joined == RowCondition::Constant(!is_all) {
                return Ok(joined);
            }
        }
        waiting.sort_by_key(|(_, condition)| condition.as_ref().map_or(usize::MAX, RowCondition::values));
        for (operand, mut condition) in waiting {
            let (undecided, most) = (negate_if(!is_all, joined.clone()), self.worth_passing(condition.as_ref()));
            let candidates = match undecided.only_ids() {
                Some(ids) if is_all => Some(ids.clone()),
                Some(_) | None => self.index.candidates(&mut self.search, &undecided, most)?,
            };
            if let Some(candidates) = candidates
                && let Some(narrow) = unless_too_long(self.narrowed(operand, at, candidates))?
            {
                condition = condition.into_iter().chain([narrow]).min_by_key(RowCondition::values);
            }
            joined =
                RowCondition::join(is_all, [joined, condition.ok_or(FilterError::TooManyValues { column: None })?]);
        }
        Ok(joined)
    }

    /// The condition of a part on the `candidates`. Unless that is longer, no other row passes: a row that is no candidate,
    /// because the table disagrees with the relationships, would escape an exclusion.
    fn narrowed(
        &mut self,
        operand: Operand<'a>,
        at: MemberId,
        candidates: BTreeSet<String>,
    ) -> Result<RowCondition, FilterError> {
        let are_few = candidates.len() <= self.thresholds.short;
        let within = Some(&candidates);
        let open = if are_few { self.ids(operand, at, within, None) } else { self.part(operand, at, within) }?;
        let closed = RowCondition::join(true, [open.clone(), RowCondition::among(Column::Id, candidates)]);
        Ok(if are_few || closed.values() <= open.values() { closed } else { open })
    }

    fn member(&mut self, id: MemberId, negated: bool, within: Within<'_>) -> Result<RowCondition, FilterError> {
        let (plan, kind) = (self.plan, self.search.kind());
        if let Some(known) = self.known.get(&(id, negated))
            && (within.is_none() || known.values() <= self.thresholds.short)
        {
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
            (Body::Union(edges), _) => self.junction(
                empty(negated),
                edges.iter().map(|edge| (Part::Edge(edge), negated)).collect(),
                id,
                within,
            ),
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
        let part = Part::Member(target);
        let usual = self.search.usual(part, target)?;
        let most = within.map_or(self.bound, |within| within.len() + self.thresholds.first_round);
        let parents = match self.fixed.iter().find(|(fixed, _)| *fixed == column) {
            Some((_, value)) => ObjectId::kept(value).into_iter().collect(),
            None if self.holds(usual, negated) == negated => self.parents(arrow.tupleset, target, most, within)?,
            // A ban lists all its objects, or passes only checked rows: the table may have a row that the cluster lacks so far.
            None => match (self.search.find(part, target, most)?, within) {
                (Some(found), _) => found,
                (None, Some(checked)) => {
                    let ids = self.ids(operand, at, within, None)?;
                    return Ok(RowCondition::join(true, [ids, RowCondition::among(Column::Id, checked.clone())]));
                }
                (None, None) => return Err(self.abandon()),
            },
        };
        self.test(column, (part, negated), target, usual, parents)
    }

    /// The objects on which `target` can have another value than usual. Of many, only those that are the parent of a row.
    fn parents(
        &mut self,
        tupleset: MemberId,
        target: MemberId,
        most: usize,
        within: Within<'_>,
    ) -> Result<Vec<ObjectId>, FilterError> {
        let mut parents = BTreeSet::new();
        match (self.search.find(Part::Member(target), target, most)?, within) {
            (Some(found), _) if found.len() <= self.thresholds.short => return Ok(found),
            (_, Some(within)) => {
                for id in within.iter().filter_map(|id| ObjectId::kept(id).ok()) {
                    parents.extend(self.search.held(tupleset, &id)?.into_iter().map(|parent| parent.object_id));
                }
            }
            (Some(found), None) => {
                for id in found {
                    let parent =
                        ObjectRef { object_type: self.plan.member(target).object_type.clone(), object_id: id.clone() };
                    if !self.search.add_holders(tupleset, parent, &mut BTreeSet::new(), 0)? {
                        parents.insert(id);
                    }
                }
            }
            (None, None) => return Err(self.abandon()),
        }
        Ok(parents.into_iter().collect())
    }

    /// Ends a search that would pass more objects than this round allows.
    fn abandon(&mut self) -> FilterError {
        self.index.abandoned += 1;
        FilterError::TooManyValues { column: None }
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
                    let marked = RowCondition::among(Column::Id, marked);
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
        for name in call.attributes_of(AttributeHolder::Object) {
            if Mutant::FilterIgnoresMarks.is_on() {
                break;
            }
            let attribute = self.plan.attribute(self.plan.member(at).type_id, name).expect("it is a column");
            let Some((_, object_type)) = self.index.relations.get(name) else { return Ok(None) };
            let object_id = ObjectId::kept(ValueType::UNKNOWN_ID).expect("a constant");
            let mark = ObjectRef { object_type: object_type.clone(), object_id };
            if !self.search.add_holders(attribute, mark, &mut marked, limits::FILTER_VALUES)? {
                return Ok(None);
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
        let usual = self.search.usual(part, at)?;
        let is_grant = self.holds(usual, negated) == negated;
        let found = match within {
            Some(within) if is_grant => Some(self.search.find_within(part, at, within)?),
            // A few bans stay whole: the table may count a row among the candidates that the cluster does not.
            Some(within) => match self.search.find(part, at, self.thresholds.first_round)? {
                Some(found) if found.len() <= self.thresholds.short => Some(found),
                Some(_) | None => Some(self.search.find_within(part, at, within)?),
            },
            None => self.search.find(part, at, self.bound)?,
        };
        let condition = match found {
            // Objects with other values are dropped from grants only: a misspelled value must not drop a ban.
            Some(found) if within.is_none() && found.len() > self.thresholds.short && is_grant => {
                let mut kept = Vec::new();
                for id in found {
                    if self.index.can_have(&mut self.search, &id, &self.fixed)? {
                        kept.push(id);
                    }
                }
                self.test(Column::Id, (part, negated), at, usual, kept)
            }
            Some(found) => self.test(Column::Id, (part, negated), at, usual, found),
            None => Err(self.abandon()),
        };
        let definition = &self.plan.member(at).object_type;
        let could_be_added = |name: &&RelationName| {
            !self.columns.contains_key(*name) && columns::column(self.plan, definition, name).is_ok()
        };
        if let Some(name) = lacking.filter(could_be_added) {
            let saved = self.savings.entry(name.clone()).or_default();
            *saved = condition.as_ref().map_or(MAX_PART_VALUES, RowCondition::values).max(*saved);
        }
        condition
    }

    /// The test that `column` names an object on which the operand holds. All objects but those `found` have the `usual` value.
    fn test(
        &mut self,
        column: Column,
        (part, negated): Operand<'a>,
        at: MemberId,
        usual: Verdict,
        found: Vec<ObjectId>,
    ) -> Result<RowCondition, FilterError> {
        let usually_holds = self.holds(usual, negated);
        let mut ids = BTreeSet::new();
        for id in found {
            let verdict = self.search.decide(part, at, &id)?;
            if self.holds(verdict, negated) != usually_holds {
                ids.insert(id.to_string());
            }
            if ids.len() > MAX_PART_VALUES {
                return Err(FilterError::TooManyValues { column: None });
            }
        }
        let usually_holds = if Mutant::FilterOnlyWhatIsFound.is_on() { false } else { usually_holds };
        let comparison = if usually_holds { Comparison::NotIn(ids) } else { Comparison::In(ids) };
        Ok(negate_if(negated, RowCondition::test(column, comparison, false)))
    }

    fn holds(&self, verdict: Verdict, negated: bool) -> bool {
        verdict == Verdict::True || (verdict == Verdict::Open && self.counts_open(negated))
    }

    /// Whether an open part counts as true.
    fn counts_open(&self, negated: bool) -> bool {
        if Mutant::FilterOpenDoesNotExclude.is_on() {
            return self.is_optimistic;
        }
        negated != self.is_optimistic
    }
}

/// A junction before its first operand.
fn empty(is_all: bool) -> (bool, RowCondition) {
    (is_all, RowCondition::Constant(is_all))
}

fn unless_too_long(result: Result<RowCondition, FilterError>) -> Result<Option<RowCondition>, FilterError> {
    match result {
        Err(FilterError::TooManyValues { .. }) => Ok(None),
        result => result.map(Some),
    }
}

fn negate_if(negated: bool, condition: RowCondition) -> RowCondition {
    if negated { condition.negated() } else { condition }
}
