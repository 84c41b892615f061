//! Evaluates a part of a permission for *all* objects of a type, including objects without any relationship.
//!
//! Example: "not banned" holds for Tom on every document, except those that ban him. True is the *usual* value, and these
//! documents are the *exceptions*. A walk from the subject finds every possible exception, and a check decides each. Unlike the
//! walk of a lookup, this walk also follows exclusions.

use std::collections::{BTreeSet, VecDeque};

use foldhash::{HashMap, HashSet};

use super::budget::LookupMeter;
use super::scan::{Scan, object_of};
use super::{BatchContext, LookupBudget, LookupError, attribute_scans};
use crate::caveat::ValueType;
use crate::engine::check::{OperandValue, Part, SubjectChecks, subject_kind};
use crate::engine::plan::{Arrow, Body, CallPlan, Edge, Expr, MemberId, Operand, Plan, RelationPlan, SubjectKind};
use crate::engine::{CancelToken, CheckContext, CheckError, Verdict};
use crate::model::{ObjectId, ObjectRef, RelationName, SubjectRef, TimestampMs};
use crate::schema::{AttributeHolder, AttributeType};
use crate::store::TupleReader;

/// No language has this id, so no relationship names it, and no subject has it.
const UNKNOWN_OBJECT: &str = "# #";

/// Where few objects matter, a walk may pass this many more before they are checked one by one instead.
const WALK_ALLOWANCE: usize = 256;

/// Finds such values for one subject, within the budget of one lookup.
pub(in crate::engine) struct ExceptionSearch<'a> {
    plan: &'a Plan,
    view: &'a dyn TupleReader,
    subject: &'a SubjectRef,
    kind: SubjectKind,
    now: TimestampMs,
    unknown_object: ObjectId,
    checks: SubjectChecks<'a>,
    spent: LookupMeter,
    /// The missing parameters of all open values so far; `None` if no value was open.
    pub(in crate::engine) undecided: Option<BTreeSet<String>>,
}

/// A member that takes part in a walk; `None` for the part that is asked for.
type Target = Option<MemberId>;

/// How an exception of one member can make one of another.
struct Lead {
    to: Target,
    /// The relation whose tuples name the first object, and the relation of their subject; `None` for the same object.
    through: Option<(MemberId, Option<RelationName>)>,
}

/// A walk: what it follows, and what is left to do.
#[derive(Default)]
struct Walk {
    leads: HashMap<MemberId, Vec<Lead>>,
    /// Members whose own leads are still to be found.
    unexamined: Vec<MemberId>,
    scans: VecDeque<(Target, Scan)>,
    /// The relations that are read for all objects.
    whole: HashSet<(Target, MemberId)>,
    nodes: Vec<(Target, ObjectId)>,
}

impl Walk {
    fn lead(&mut self, from: MemberId, lead: Lead) {
        let leads = self.leads.entry(from).or_default();
        if leads.is_empty() {
            self.unexamined.push(from);
        }
        leads.push(lead);
    }

    fn read_whole(&mut self, plan: &Plan, relation: MemberId, to: Target) {
        if self.whole.insert((to, relation)) {
            self.scans.push_back((to, Scan::whole(plan, relation)));
        }
    }
}

impl<'a> ExceptionSearch<'a> {
    pub(in crate::engine) fn new(
        plan: &'a Plan,
        view: &'a dyn TupleReader,
        subject: &'a SubjectRef,
        check_context: &'a CheckContext,
        cancel_token: &CancelToken,
    ) -> Result<Self, LookupError> {
        let mut spent = LookupMeter::new(LookupBudget::default());
        spent.begin_batch(&BatchContext { cancel_token: cancel_token.clone(), ..BatchContext::default() })?;
        Ok(Self {
            plan,
            view,
            subject,
            kind: subject_kind(plan, subject)?,
            now: check_context.now.earliest,
            unknown_object: ObjectId::kept(UNKNOWN_OBJECT).expect("the store's rules allow it"),
            checks: SubjectChecks::new(plan, view, subject, check_context)?,
            spent,
            undecided: None,
        })
    }

    pub(in crate::engine) fn kind(&self) -> SubjectKind {
        self.kind
    }

    /// The value of an operand of a call in the member `at`, for an object without relationships.
    pub(in crate::engine) fn operand(&mut self, operand: &Operand, at: MemberId) -> Result<OperandValue, LookupError> {
        let (value, work) = self.checks.operand(operand, (at, &self.unknown_object), self.spent.budget())?;
        self.spent.read(work)?;
        Ok(value)
    }

    /// Adds to `found` the objects whose `relation` names `value`. Returns false, and stops, once more than `most` are found.
    pub(in crate::engine) fn add_holders(
        &mut self,
        relation: MemberId,
        value: ObjectRef,
        found: &mut BTreeSet<String>,
        most: usize,
    ) -> Result<bool, LookupError> {
        let mut scan = Scan::naming(self.plan, relation, &SubjectRef::direct(value)).for_at_most(most);
        let mut has_more = true;
        while has_more && found.len() <= most {
            has_more = scan.piece(self.view, &mut self.spent, &mut |row| {
                found.insert(row.tuple.key.resource.object_id.to_string());
                Ok(())
            })?;
        }
        Ok(found.len() <= most)
    }

    /// The objects that `relation` of one object names.
    pub(in crate::engine) fn held(&mut self, relation: MemberId, id: &ObjectId) -> Result<Vec<ObjectRef>, LookupError> {
        let mut scan = Scan::held(self.plan, relation, id, None);
        let mut held = Vec::new();
        let mut has_more = true;
        while has_more {
            has_more = scan.piece(self.view, &mut self.spent, &mut |row| {
                held.push(row.tuple.key.subject.object.clone());
                Ok(())
            })?;
        }
        Ok(held)
    }

    /// The objects on which a part of the member `at` can have another value than the usual one; `None` if the walk passes
    /// more than `most` objects. Checks none of them.
    pub(in crate::engine) fn find(
        &mut self,
        part: Part<'a>,
        at: MemberId,
        most: usize,
    ) -> Result<Option<Vec<ObjectId>>, LookupError> {
        let walk = self.prepare(part, at)?;
        self.walk(walk, most)
    }

    /// The same among the objects `within`, at a cost that follows their number.
    pub(in crate::engine) fn find_within(
        &mut self,
        part: Part<'a>,
        at: MemberId,
        within: &BTreeSet<String>,
    ) -> Result<Vec<ObjectId>, LookupError> {
        let walk = self.prepare(part, at)?;
        if walk.whole.is_empty()
            && let Some(mut found) = self.walk(walk, within.len() + WALK_ALLOWANCE)?
        {
            found.retain(|id| within.contains(id.as_str()));
            return Ok(found);
        }
        Ok(within.iter().filter_map(|id| ObjectId::kept(id).ok()).collect())
    }

    fn prepare(&mut self, part: Part<'a>, at: MemberId) -> Result<Walk, LookupError> {
        let mut walk = Walk::default();
        self.follow(part, at, None, &mut walk)?;
        while let Some(member) = walk.unexamined.pop() {
            self.examine(member, &mut walk)?;
        }
        Ok(walk)
    }

    fn walk(&mut self, walk: Walk, most: usize) -> Result<Option<Vec<ObjectId>>, LookupError> {
        let Walk { leads, mut scans, mut nodes, .. } = walk;
        let (plan, now) = (self.plan, self.now);
        let mut found = Vec::new();
        let mut seen = HashSet::default();
        while seen.len() <= most {
            let Some((target, id)) = nodes.pop() else {
                let Some((to, scan)) = scans.pop_front() else { return Ok(Some(found)) };
                let mut scan = scan.for_at_most(most);
                let has_more = scan.piece(self.view, &mut self.spent, &mut |row| {
                    if !row.tuple.qualifiers.expired(now) {
                        nodes.push((to, row.tuple.key.resource.object_id.clone()));
                    }
                    Ok(())
                })?;
                if has_more {
                    scans.push_front((to, scan));
                }
                continue;
            };
            if !seen.insert((target, id.clone())) {
                continue;
            }
            let Some(member) = target else {
                found.push(id);
                continue;
            };
            for Lead { to, through } in leads.get(&member).into_iter().flatten() {
                match through {
                    None => nodes.push((*to, id.clone())),
                    Some((tupleset, relation)) => {
                        let named = SubjectRef { object: object_of(plan, member, &id), relation: relation.clone() };
                        scans.push_back((*to, Scan::naming(plan, *tupleset, &named)));
                    }
                }
            }
        }
        Ok(None)
    }

    /// The value of a part on an object without relationships.
    pub(in crate::engine) fn usual(&mut self, part: Part<'a>, at: MemberId) -> Result<Verdict, LookupError> {
        self.decide(part, at, &self.unknown_object.clone())
    }

    /// The value of a part on one object.
    pub(in crate::engine) fn decide(
        &mut self,
        part: Part<'a>,
        at: MemberId,
        id: &ObjectId,
    ) -> Result<Verdict, LookupError> {
        let ((verdict, missing), work) = self.checks.judge(part, (at, id), self.spent.budget())?;
        self.spent.read(work)?;
        if verdict == Verdict::Open {
            self.undecided.get_or_insert_default().extend(missing);
        }
        Ok(verdict)
    }

    /// Whether a part is certainly false on an object without relationships.
    fn is_usually_false(&mut self, part: Part<'a>, at: MemberId) -> Result<bool, LookupError> {
        match self.checks.judge(part, (at, &self.unknown_object), self.spent.budget()) {
            Ok(((verdict, _), work)) => self.spent.read(work).map(|()| verdict == Verdict::False),
            // The part may not matter to any answer. If it does, its check fails too.
            Err(CheckError::CycleThroughExclusion { .. } | CheckError::Caveat(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Finds what can make an exception of `member`.
    fn examine(&mut self, member: MemberId, walk: &mut Walk) -> Result<(), LookupError> {
        let plan = self.plan;
        if !plan.reach(self.kind).contains(member) {
            return Ok(());
        }
        let to = Some(member);
        // A userset is a member of itself.
        if self.kind == SubjectKind::Userset(plan.named(member)) {
            walk.nodes.push((to, self.subject.object.object_id.clone()));
        }
        match &plan.member(member).body {
            Body::Relation(relation) => self.relation(member, relation, walk),
            Body::Union(edges) => edges.iter().try_for_each(|edge| self.follow(Part::Edge(edge), member, to, walk)),
            Body::Rewrite(expr) => self.follow(Part::Expr(expr), member, to, walk),
        }
    }

    fn relation(&mut self, member: MemberId, relation: &RelationPlan, walk: &mut Walk) -> Result<(), LookupError> {
        let (plan, to) = (self.plan, Some(member));
        if relation.admits(self.kind) {
            walk.scans.push_back((to, Scan::naming(plan, member, self.subject)));
        }
        if relation.admits_everyone(plan, self.kind) {
            let object_type = self.subject.object.object_type.clone();
            let everyone = SubjectRef::direct(ObjectRef { object_type, object_id: ObjectId::wildcard() });
            walk.scans.push_back((to, Scan::naming(plan, member, &everyone)));
        }
        for userset in &relation.usersets {
            self.hop(userset.member, (member, Some(plan.member(userset.member).name.clone())), to, walk)?;
        }
        Ok(())
    }

    fn follow(&mut self, part: Part<'a>, at: MemberId, to: Target, walk: &mut Walk) -> Result<(), LookupError> {
        let operands: Vec<&'a Expr> = match part {
            Part::Member(member) | Part::Edge(&Edge::Member(member)) => {
                walk.lead(member, Lead { to, through: None });
                return Ok(());
            }
            Part::Edge(Edge::Arrow(arrow)) | Part::Expr(Expr::All(arrow)) => return self.arrow(arrow, to, walk),
            Part::Expr(Expr::Edge(edge)) => return self.follow(Part::Edge(edge), at, to, walk),
            Part::Expr(Expr::Call(call)) => return self.call(call, at, to, walk),
            Part::Expr(Expr::Nil) => Vec::new(),
            Part::Expr(Expr::Itself) => {
                walk.nodes.push((to, self.subject.object.object_id.clone()));
                Vec::new()
            }
            Part::Expr(Expr::Union(operands)) => operands.iter().collect(),
            // Where one operand that is needed is false, the others do not matter.
            Part::Expr(Expr::Intersection(operands)) => {
                for operand in operands {
                    if self.is_usually_false(Part::Expr(operand), at)? {
                        return self.follow(Part::Expr(operand), at, to, walk);
                    }
                }
                operands.iter().collect()
            }
            Part::Expr(Expr::Exclusion(sides)) if self.is_usually_false(Part::Expr(&sides.0), at)? => vec![&sides.0],
            Part::Expr(Expr::Exclusion(sides)) => vec![&sides.0, &sides.1],
        };
        operands.into_iter().try_for_each(|operand| self.follow(Part::Expr(operand), at, to, walk))
    }

    fn arrow(&mut self, arrow: &Arrow, to: Target, walk: &mut Walk) -> Result<(), LookupError> {
        for hop in &arrow.hops {
            if let Some(from) = hop.target {
                self.hop(from, (arrow.tupleset, hop.relation.clone()), to, walk)?;
            }
        }
        Ok(())
    }

    /// Follows the tuples that lead to `from`. If that usually holds, each of them can make an exception.
    fn hop(
        &mut self,
        from: MemberId,
        through: (MemberId, Option<RelationName>),
        to: Target,
        walk: &mut Walk,
    ) -> Result<(), LookupError> {
        if self.is_usually_false(Part::Member(from), from)? {
            walk.lead(from, Lead { to, through: Some(through) });
        } else {
            walk.read_whole(self.plan, through.0, to);
        }
        Ok(())
    }

    fn call(&mut self, call: &CallPlan, at: MemberId, to: Target, walk: &mut Walk) -> Result<(), LookupError> {
        let plan = self.plan;
        for operand in call.operands.iter().filter(|operand| operand.is_of(AttributeHolder::Subject)) {
            if matches!(self.operand(operand, at)?, OperandValue::Unknown) {
                return Ok(());
            }
        }
        // For excluding, a call also holds where a value is unusable, which the index of one value does not show.
        if !call.excludes
            && let Some(scans) = attribute_scans::of_objects(plan, at, call, &mut self.checks, &mut self.spent)?
        {
            walk.scans.extend(scans.into_iter().map(|scan| (to, scan)));
            return Ok(());
        }
        for operand in call.operands.iter().filter(|operand| operand.is_of(AttributeHolder::Object)) {
            let (Operand::Attribute(read, _) | Operand::Presence(read)) = operand else { continue };
            let Some(attribute) = plan.attribute(plan.member(at).type_id, &read.name) else { continue };
            match (operand, self.operand(operand, at)?) {
                // Two values include the one that is not the default.
                (Operand::Attribute(_, AttributeType::BOOL), OperandValue::Known(default)) if !plan.is_beside() => {
                    let other = if default.as_bool() == Some(true) { "false" } else { "true" };
                    let ids = [other, ValueType::UNKNOWN_ID];
                    walk.scans.extend(ids.map(|id| (to, holders(plan, attribute, AttributeType::BOOL, id))));
                }
                _ => walk.read_whole(plan, attribute, to),
            }
        }
        Ok(())
    }
}

/// The objects whose `attribute` has the value with this id.
fn holders(plan: &Plan, attribute: MemberId, of: AttributeType, id: &'static str) -> Scan {
    let value = ObjectRef { object_type: of.subject_type(), object_id: ObjectId::kept(id).expect("a constant") };
    Scan::naming(plan, attribute, &SubjectRef::direct(value))
}
