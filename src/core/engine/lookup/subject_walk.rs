//! Finds the candidates for a lookup of subjects: walks the relationships from a *member* (relation or permission) of
//! an object to the subjects that may have it.
//!
//! If wildcards can take part, the walk also follows the right sides of exclusions: the wildcard may not stand for a
//! subject found there. Otherwise it follows only the operands that grant.
//!
//! A *call* (an operand that attributes decide) counts as a wildcard: the walk finds the subjects for which the call
//! can have another result than for a subject that no tuple names, and those are the holders of the attributes that it
//! reads.
//!
//! The [`Residual`] is the part of the permission that the walk has not followed. For `viewer & member`, a walk along `viewer`
//! leaves only `member` to check.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use foldhash::{HashSet, HashSetExt as _};

use super::budget::LookupMeter;
use super::memory::{queue_bytes, table_bytes};
use super::scan::{CertainUntil, Scan};
use super::{LookupError, attribute_scans};
use crate::engine::check::{Residual, SubjectChecks};
use crate::engine::explanation::Verdict;
use crate::engine::plan::{Arrow, Body, CallPlan, Edge, Expr, MemberId, Plan, RelationPlan, SubjectKind, TypeId};
use crate::model::{ObjectId, RelationName, TimestampMs, TupleFilter, TupleKey, TypeName};
use crate::store::TupleReader;

/// A subject of the wanted kind that was met.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) object: ObjectId,
    pub(super) status: Status,
}

/// What finding a subject at some point of the walk means for the query.
#[derive(Debug, Clone)]
pub(super) struct Status {
    /// Whether subjects found here are granted the member, or excluded from it.
    pub(super) given: bool,
    /// Until when having this member implies having the wanted one, for subjects that also have the rest.
    pub(super) certain: CertainUntil,
    /// The operands that are still to be checked, if any. Has no meaning where nothing is certain.
    pub(super) rest: Option<Arc<Residual>>,
}

impl Status {
    fn doubtful(&self) -> Self {
        Self { given: self.given, certain: CertainUntil::NEVER, rest: None }
    }

    fn taken_away(&self) -> Self {
        Self { given: !self.given, ..self.doubtful() }
    }
}

#[derive(Debug)]
struct Node {
    member: MemberId,
    object: ObjectId,
    status: Status,
}

/// A scan, and what its tuples mean.
#[derive(Debug)]
struct PendingScan {
    scan: Scan,
    rows: Rows,
    status: Status,
}

#[derive(Debug, Clone)]
enum Rows {
    /// Subjects and usersets of this relation.
    Subjects(MemberId),
    /// Objects that this arrow leads to.
    Hops(Arrow),
    /// Subjects with a value of an attribute.
    Holders,
}

/// What a step needs beside the walk.
struct Turn<'t, 'a> {
    plan: &'a Plan,
    /// The checks of a subject that no tuple names.
    unnamed: &'t mut SubjectChecks<'a>,
    spent: &'t mut LookupMeter,
}

/// The kind of subject that a walk looks for, and the options of the walk.
#[derive(Debug)]
struct Goal {
    kind: SubjectKind,
    subject_type: TypeName,
    subject_relation: Option<RelationName>,
    /// Whether to follow the right sides of exclusions, too.
    everywhere: bool,
    /// Whether what is left open may be asked on its own.
    splits: bool,
    /// Whether a call can be reached.
    has_calls: bool,
    /// Whether the wildcard is returned, so that all who are excluded from it must be found, whatever expires meanwhile.
    all_excluded: bool,
}

#[derive(Debug)]
pub(super) struct SubjectWalk {
    goal: Goal,
    /// Tuples that had expired by this time are not followed. It stays the same from page to page, so that every page
    /// walks the same way.
    walked_at: TimestampMs,
    /// By member, object, and whether subjects are granted there.
    seen: HashSet<(MemberId, ObjectId, bool)>,
    /// The scans of attributes that were begun.
    attribute_scans: HashSet<TupleFilter>,
    nodes: VecDeque<Node>,
    pending_scans: VecDeque<PendingScan>,
    candidates: VecDeque<Candidate>,
}

impl SubjectWalk {
    /// Begins a walk from `wanted` of `object` to subjects of `kind`.
    pub(super) fn new(
        plan: &Plan,
        wanted: MemberId,
        object: &ObjectId,
        kind: SubjectKind,
        walked_at: TimestampMs,
    ) -> Self {
        let (subject_type, subject_relation) = match kind {
            SubjectKind::Object(object_type) => (plan.type_name(object_type).clone(), None),
            SubjectKind::Userset(member) => {
                let member = plan.member(member);
                (member.object_type.clone(), Some(member.name.clone()))
            }
        };
        let has_calls = plan.meets_call(wanted);
        let everywhere = has_calls || wildcards_take_part(plan, wanted, kind);
        let splits = Residual::may_be_asked(plan, wanted);
        let mut walk = Self {
            goal: Goal { kind, subject_type, subject_relation, everywhere, splits, has_calls, all_excluded: false },
            walked_at,
            seen: HashSet::new(),
            attribute_scans: HashSet::new(),
            nodes: VecDeque::new(),
            pending_scans: VecDeque::new(),
            candidates: VecDeque::new(),
        };
        let status = Status { given: true, certain: CertainUntil::ALWAYS, rest: None };
        walk.meet(plan, Node { member: wanted, object: object.clone(), status });
        walk
    }

    /// Whether a wildcard can be part of the answer.
    pub(super) fn wildcards_take_part(&self) -> bool {
        self.goal.everywhere
    }

    /// Says that the wildcard is part of the answer. To be called before the first step.
    pub(super) fn find_all_excluded(&mut self) {
        self.goal.all_excluded = true;
    }

    /// The next candidate that is known without another step. One subject can be returned more than once.
    pub(super) fn take(&mut self) -> Option<Candidate> {
        self.candidates.pop_front()
    }

    /// Makes `object` the next candidate, which a check must decide.
    pub(super) fn put_back(&mut self, object: ObjectId) {
        let status = Status { given: true, certain: CertainUntil::NEVER, rest: None };
        self.candidates.push_front(Candidate { object, status });
    }

    pub(super) fn seen_objects(&self) -> usize {
        self.seen.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let seen =
            table_bytes::<(MemberId, ObjectId, bool)>(self.seen.capacity(), self.seen.iter().map(|(_, id, _)| id));
        seen + queue_bytes(&self.nodes) + queue_bytes(&self.pending_scans) + queue_bytes(&self.candidates)
    }

    pub(super) fn is_over(&self) -> bool {
        self.candidates.is_empty() && self.pending_scans.is_empty() && self.nodes.is_empty()
    }

    /// Takes a step: reads a piece of one scan, or begins the scans from one member. False if nothing is left.
    pub(super) fn step<'a>(
        &mut self,
        plan: &'a Plan,
        view: &dyn TupleReader,
        unnamed: &mut SubjectChecks<'a>,
        spent: &mut LookupMeter,
    ) -> Result<bool, LookupError> {
        if let Some(mut way) = self.pending_scans.pop_front() {
            let walked_at = self.walked_at;
            let relation = way.scan.relation();
            let more = way.scan.piece(view, spent, &mut |row| {
                if !plan.is_there(relation, &row.tuple) {
                    return Ok(());
                }
                let Some(certain) = way.status.certain.beyond(&row.tuple.qualifiers, walked_at) else {
                    return Ok(());
                };
                // An inactive schema version may not accept every stored tuple, so a check must decide.
                let is_doubtful = plan.is_beside() || certain == CertainUntil::NEVER;
                let status = if is_doubtful { way.status.doubtful() } else { Status { certain, ..way.status.clone() } };
                match &way.rows {
                    Rows::Subjects(relation) => self.subject(plan, *relation, &row.tuple.key, status),
                    Rows::Hops(arrow) => self.hop(plan, arrow, &row.tuple.key, status),
                    Rows::Holders => self.holder(&row.tuple.key, &status),
                }
                Ok(())
            })?;
            if more {
                self.pending_scans.push_front(way);
            }
            spent.seen(self.seen.len() + self.attribute_scans.len())?;
            return Ok(true);
        }
        match self.nodes.pop_front() {
            None => Ok(false),
            Some(node) => {
                self.follow_edges(&mut Turn { plan, unnamed, spent }, &node)?;
                Ok(true)
            }
        }
    }

    fn subject(&mut self, plan: &Plan, relation: MemberId, key: &TupleKey, status: Status) {
        let Body::Relation(body) = &plan.member(relation).body else { return };
        let subject = &key.subject;
        let object = &subject.object.object_id;
        let is_wanted = subject.object.object_type == self.goal.subject_type
            && subject.relation == self.goal.subject_relation
            && body.admits(self.goal.kind)
            && !object.is_wildcard();
        if is_wanted {
            self.candidates.push_back(Candidate { object: object.clone(), status: status.clone() });
        }
        let name = subject.relation.as_ref().map(RelationName::as_str);
        let userset = plan.userset(body, subject.object.object_type.as_str(), name);
        if let Some(member) = userset {
            self.meet(plan, Node { member, object: object.clone(), status });
        }
    }

    fn hop(&mut self, plan: &Plan, arrow: &Arrow, key: &TupleKey, status: Status) {
        let subject = &key.subject;
        let object = &subject.object;
        let relation = subject.relation.as_ref().map(|name| name.as_str());
        let hop = arrow.hop(object.object_type.as_str(), relation).filter(|_| !object.object_id.is_wildcard());
        if let Some(member) = hop.and_then(|hop| hop.target) {
            self.meet(plan, Node { member, object: object.object_id.clone(), status });
        }
    }

    fn meet(&mut self, plan: &Plan, node: Node) {
        // No subject of the kind can have an unreachable member, whether it grants or excludes.
        if !plan.reach(self.goal.kind).contains(node.member) {
            return;
        }
        if self.seen.insert((node.member, node.object.clone(), node.status.given)) {
            // A userset is a member of itself.
            if self.goal.kind == SubjectKind::Userset(plan.named(node.member)) {
                self.candidates.push_back(Candidate { object: node.object.clone(), status: node.status.clone() });
            }
            self.nodes.push_back(node);
        }
    }

    fn follow_edges<'a>(&mut self, with: &mut Turn<'_, 'a>, node: &Node) -> Result<(), LookupError> {
        let plan = with.plan;
        match &plan.member(node.member).body {
            Body::Relation(relation) => self.scan_subjects(plan, relation, node),
            Body::Union(edges) => edges.iter().for_each(|edge| self.edge(plan, edge, node, &node.status)),
            Body::Rewrite(Expr::Union(operands)) => {
                for (index, operand) in operands.iter().enumerate() {
                    self.operand(with, operand, node, index)?;
                }
            }
            Body::Rewrite(expr) => self.operand(with, expr, node, 0)?,
        }
        Ok(())
    }

    /// Follows the operand at `index` of the union that defines the member of `at`, or the member's whole rewrite if the
    /// rewrite is not a union.
    fn operand<'a>(
        &mut self,
        with: &mut Turn<'_, 'a>,
        expr: &'a Expr,
        at: &Node,
        index: usize,
    ) -> Result<(), LookupError> {
        match expr {
            Expr::Intersection(_) | Expr::Exclusion(_) => {
                let above = at.status.rest.as_ref();
                let may_split = self.goal.splits && at.status.certain > CertainUntil::NEVER;
                let first = match may_split.then(|| Residual::of(at.member, &at.object, index, above)).flatten() {
                    Some(rest) => Status { rest: Some(Arc::new(rest)), ..at.status.clone() },
                    None => at.status.doubtful(),
                };
                self.first_part(with, expr, at, &first)
            }
            Expr::Nil | Expr::Itself | Expr::Call(_) | Expr::Edge(_) | Expr::All(_) | Expr::Union(_) => {
                self.expr(with, expr, at, &at.status)
            }
        }
    }

    /// Follows an operand down to its first part, which has the status `first`. A subject that has all operands of an
    /// intersection is found in the first, unless a wildcard grants the first operand and another operand names the subject.
    fn first_part<'a>(
        &mut self,
        with: &mut Turn<'_, 'a>,
        expr: &'a Expr,
        at: &Node,
        first: &Status,
    ) -> Result<(), LookupError> {
        match expr {
            Expr::Intersection(operands) => {
                let Some((begin, others)) = operands.split_first() else { return Ok(()) };
                if self.finds_all(with, begin, at)? {
                    return self.first_part(with, begin, at, first);
                }
                for operand in others {
                    if self.finds_all(with, operand, at)? {
                        return self.expr(with, operand, at, &first.doubtful());
                    }
                }
                self.first_part(with, begin, at, first)?;
                others.iter().try_for_each(|operand| self.expr(with, operand, at, &first.doubtful()))
            }
            Expr::Exclusion(sides) => {
                self.first_part(with, &sides.0, at, first)?;
                if self.finds_all(with, &sides.0, at)? {
                    Ok(())
                } else {
                    self.expr(with, &sides.1, at, &first.taken_away())
                }
            }
            Expr::Nil | Expr::Itself | Expr::Call(_) | Expr::Edge(_) | Expr::All(_) | Expr::Union(_) => {
                self.expr(with, expr, at, first)
            }
        }
    }

    /// Whether following `expr` is known to find all subjects that have it: a subject that no tuple names does not.
    ///
    /// With calls, the data is asked, since the price of following all operands is to read everybody's attribute.
    fn finds_all<'a>(&self, with: &mut Turn<'_, 'a>, expr: &'a Expr, at: &Node) -> Result<bool, LookupError> {
        if !self.goal.has_calls {
            return Ok(!self.goal.everywhere);
        }
        if with.plan.is_by_name(expr) {
            return Ok(true);
        }
        if with.plan.member(at.member).circular {
            return Ok(false);
        }
        let (verdict, work) = with.unnamed.part(expr, (at.member, &at.object), with.spent.budget())?;
        with.spent.read(work)?;
        Ok(verdict == Verdict::False && !(self.goal.all_excluded && with.unnamed.met_expiration()))
    }

    fn scan_subjects(&mut self, plan: &Plan, relation: &RelationPlan, node: &Node) {
        let reach = plan.reach(self.goal.kind);
        let own = relation.admits(self.goal.kind).then(|| plan.subject_type(self.goal.kind));
        let within = relation.usersets.iter().filter(|userset| reach.contains(userset.member));
        let types: BTreeSet<TypeId> = within.map(|userset| userset.object_type).chain(own).collect();
        let rows = Rows::Subjects(node.member);
        for object_type in types {
            let name = plan.type_name(object_type);
            let scan = Scan::held(plan, node.member, &node.object, Some(name));
            self.pending_scans.push_back(PendingScan { scan, rows: rows.clone(), status: node.status.clone() });
        }
    }

    fn expr<'a>(
        &mut self,
        with: &mut Turn<'_, 'a>,
        expr: &'a Expr,
        at: &Node,
        status: &Status,
    ) -> Result<(), LookupError> {
        let plan = with.plan;
        match expr {
            Expr::Nil => {}
            Expr::Itself => {
                let object_type = &plan.member(at.member).object_type;
                if self.goal.subject_relation.is_none() && self.goal.subject_type == *object_type {
                    self.candidates.push_back(Candidate { object: at.object.clone(), status: status.clone() });
                }
            }
            Expr::Call(call) => self.call(with, call, at, status)?,
            Expr::Edge(edge) => self.edge(plan, edge, at, status),
            Expr::All(arrow) => self.arrow(plan, arrow, at, &status.doubtful()),
            Expr::Union(operands) => operands.iter().try_for_each(|operand| self.expr(with, operand, at, status))?,
            Expr::Intersection(_) | Expr::Exclusion(_) => self.first_part(with, expr, at, &status.doubtful())?,
        }
        Ok(())
    }

    /// Begins the scans for the subjects whose attributes matter to a call, each once in a walk.
    fn call(
        &mut self,
        with: &mut Turn<'_, '_>,
        call: &CallPlan,
        at: &Node,
        status: &Status,
    ) -> Result<(), LookupError> {
        let SubjectKind::Object(subject_type) = self.goal.kind else { return Ok(()) };
        let at = (at.member, &at.object);
        for scan in attribute_scans::of_subjects(with.plan, call, at, subject_type, with.unnamed, with.spent)? {
            if self.attribute_scans.insert(scan.filter().clone()) {
                self.pending_scans.push_back(PendingScan { scan, rows: Rows::Holders, status: status.doubtful() });
            }
        }
        Ok(())
    }

    /// Makes the holder of an attribute a candidate both for being granted and for being excluded: on either side of an
    /// exclusion, an attribute can give its holder more than other subjects have, or less.
    fn holder(&mut self, key: &TupleKey, status: &Status) {
        for status in [status.doubtful(), status.taken_away()] {
            self.candidates.push_back(Candidate { object: key.resource.object_id.clone(), status });
        }
    }

    fn edge(&mut self, plan: &Plan, edge: &Edge, at: &Node, status: &Status) {
        match edge {
            Edge::Member(member) => {
                self.meet(plan, Node { member: *member, object: at.object.clone(), status: status.clone() });
            }
            Edge::Arrow(arrow) => self.arrow(plan, arrow, at, status),
        }
    }

    fn arrow(&mut self, plan: &Plan, arrow: &Arrow, at: &Node, status: &Status) {
        let scan = Scan::held(plan, arrow.tupleset, &at.object, None);
        self.pending_scans.push_back(PendingScan { scan, rows: Rows::Hops(arrow.clone()), status: status.clone() });
    }
}

/// Whether a wildcard that matches subjects of `kind` can be reached from `wanted` at all.
fn wildcards_take_part(plan: &Plan, wanted: MemberId, kind: SubjectKind) -> bool {
    plan.members_met_from(wanted).into_iter().any(|member| match &plan.member(member).body {
        Body::Relation(relation) => relation.admits_everyone(plan, kind),
        Body::Union(_) | Body::Rewrite(_) => false,
    })
}
