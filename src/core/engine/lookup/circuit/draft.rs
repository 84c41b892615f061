//! Reads the gates of a circuit from a view, a bounded step at a time. A *node* is a relation or permission of one object. Each
//! node has one gate, and each operator of a permission has another.
//!
//! Example: with `view = viewer - banned`, a draft begins with the gate of `doc:plan#view`. The first step adds an `All` gate below
//! that gate, with `doc:plan#viewer` as one operand and the negated `doc:plan#banned` as the other. Later steps scan those two
//! relations: the tuple `doc:plan#viewer@team:eng#member` adds the node `team:eng#member`, which is read in turn. The draft is
//! complete when no node and no scan is left.

use std::sync::Arc;

use foldhash::HashMap;
use smallvec::SmallVec;

use super::layout::{Gate, GateIx, Input};
use super::subjects::{NamedSubjects, SubjectCall};
use super::value::{MissingParameters, Operator, Value};
use crate::engine::budget::Meter;
use crate::engine::check::{Part, QualifierEvaluator, SubjectChecks, earlier, names_of};
use crate::engine::explanation::Verdict;
use crate::engine::lookup::budget::LookupMeter;
use crate::engine::lookup::memory::table_bytes;
use crate::engine::lookup::scan::{Scan, object_of};
use crate::engine::lookup::{LookupBudget, LookupError};
use crate::engine::plan::{Arrow, Body, CallPlan, Edge, Expr, MemberId, Plan, ReachSet, RelationPlan, SubjectKind};
use crate::engine::{Budget, CheckContext};
use crate::model::{ObjectId, ObjectRef, Qualifiers, SubjectRef, TimestampMs, Tuple, TupleKey};
use crate::mutant::Mutant;
use crate::schema::AttributeHolder;
use crate::store::TupleReader;

/// A check decides the subject of a tuple that expires within this time. Otherwise each expiration would discard the circuit.
const EXPIRES_SOON_MS: u64 = 60_000;
/// The most calls that are evaluated for each subject. The value of further ones is unknown.
const MAX_SUBJECT_CALLS: usize = 8;
/// So many inputs of gates take the memory of one object.
const INPUTS_PER_OBJECT: usize = 8;

/// What a circuit is read from.
#[derive(Clone, Copy)]
pub(in crate::engine::lookup) struct Source<'a> {
    pub(in crate::engine::lookup) plan: &'a Plan,
    pub(in crate::engine::lookup) view: &'a dyn TupleReader,
    pub(in crate::engine::lookup) check_context: &'a CheckContext,
    /// The wildcard in a draft for all subjects of its kind.
    pub(in crate::engine::lookup) subject: &'a SubjectRef,
    pub(in crate::engine::lookup) kind: SubjectKind,
}

impl Source<'_> {
    /// The value of a call for the subject, and the work of its evaluation.
    pub(super) fn call(
        &self,
        call: &Arc<CallPlan>,
        at: (MemberId, &ObjectId),
        missing: &mut MissingParameters,
    ) -> (Value, u64) {
        let expr = Expr::Call(Arc::clone(call));
        let judged = SubjectChecks::new(self.plan, self.view, self.subject, self.check_context)
            .and_then(|mut checks| checks.judge(Part::Expr(&expr), at, &Budget::default()));
        match judged {
            Ok(((Verdict::True, _), work)) => (Value::True, work),
            Ok(((Verdict::False, _), work)) => (Value::False, work),
            Ok(((Verdict::Open, names), work)) => (missing.open(names), work),
            Err(_) => (Value::UNKNOWN, 1),
        }
    }
}

/// What the drafts of one lookup share.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The values of nodes for the subject of a lookup of resources.
    pub(super) known: HashMap<(MemberId, ObjectId), Value>,
    pub(super) missing: MissingParameters,
    /// The earliest expiration among the tuples that the values rest on.
    pub(super) holds_until: Option<TimestampMs>,
}

impl Findings {
    pub(super) fn memory_bytes(&self) -> usize {
        table_bytes::<(MemberId, ObjectId, Value)>(self.known.capacity(), self.known.keys().map(|(_, id)| id))
    }
}

/// The gates below one node, whose gate is the first.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) gates: Vec<Gate>,
    pub(super) nodes: HashMap<(MemberId, ObjectId), GateIx>,
    pub(super) named: NamedSubjects,
    pub(super) calls: Vec<SubjectCall>,
    inputs: usize,
    unread_nodes: Vec<(GateIx, MemberId, ObjectId)>,
    scans: Vec<(GateIx, Scan, Rows)>,
}

/// What the tuples of a scan mean for its gate.
#[derive(Debug)]
enum Rows {
    /// The usersets of a relation, and the subjects that it names.
    Subjects,
    /// The objects of an arrow, one of which suffices.
    AnyHop(Arrow),
    /// The objects of an arrow that needs all of them, and at least one.
    AllHops { arrow: Arrow, is_empty: bool },
}

struct Step<'s, 'a> {
    draft: &'s mut Draft,
    source: &'s Source<'a>,
    reach: &'a ReachSet,
    findings: &'s mut Findings,
    conditions: &'s mut QualifierEvaluator<'a>,
    /// Limits the caveats.
    meter: Meter,
    work: u64,
}

impl Draft {
    pub(super) fn new((member, object): &(MemberId, ObjectId)) -> Self {
        let mut draft = Self::default();
        draft.gate_of(*member, object);
        draft
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unread_nodes.is_empty() && self.scans.is_empty()
    }

    pub(super) fn seen_objects(&self) -> usize {
        self.gates.len() + self.inputs / INPUTS_PER_OBJECT + self.named.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let ids = self.nodes.keys().map(|(_, id)| id);
        table_bytes::<(MemberId, ObjectId, GateIx)>(self.nodes.capacity(), ids)
            + self.gates.capacity() * size_of::<Gate>()
            + self.inputs * size_of::<Input>()
            + self.unread_nodes.capacity() * size_of::<(GateIx, MemberId, ObjectId)>()
            + self.named.memory_bytes()
    }

    /// Reads a piece of one scan, or adds the gates of one node. Returns the work. After an error, the draft is of no use.
    pub(super) fn step<'a>(
        &mut self,
        source: &Source<'a>,
        findings: &mut Findings,
        conditions: &mut QualifierEvaluator<'a>,
    ) -> Result<u64, LookupError> {
        let (reach, meter) = (source.plan.reach(source.kind), Meter::new(Budget::default()));
        let mut step = Step { draft: self, source, reach, findings, conditions, meter, work: 1 };
        if let Some((gate, scan, rows)) = step.draft.scans.pop() {
            step.scan(gate, scan, rows)?;
        } else if let Some((gate, member, object)) = step.draft.unread_nodes.pop() {
            step.node(gate, (member, &object))?;
        }
        Ok(step.work + step.meter.work())
    }

    fn gate_of(&mut self, member: MemberId, object: &ObjectId) -> GateIx {
        *self.nodes.entry((member, object.clone())).or_insert_with(|| {
            let gate = self.gates.len() as GateIx;
            self.gates.push(Gate::new(Operator::Any));
            self.unread_nodes.push((gate, member, object.clone()));
            gate
        })
    }

    /// Adds a gate as an input of `reader`.
    fn gate_below(&mut self, reader: GateIx, operator: Operator, is_negated: bool) -> GateIx {
        let gate = self.gates.len() as GateIx;
        self.gates.push(Gate::new(operator));
        self.connect(reader, Input { gate, is_negated });
        gate
    }

    fn connect(&mut self, reader: GateIx, input: Input) {
        self.gates[reader as usize].inputs.push(input);
        self.inputs += 1;
    }

    fn add_constant(&mut self, gate: GateIx, value: Value) {
        self.gates[gate as usize].add_constant(value);
    }
}

impl Step<'_, '_> {
    fn node(&mut self, gate: GateIx, at: (MemberId, &ObjectId)) -> Result<(), LookupError> {
        let plan = self.source.plan;
        if self.is_subject_kind(at.0) {
            self.itself(gate, at.1);
        }
        match &plan.member(at.0).body {
            Body::Relation(relation) => self.relation(gate, relation, at)?,
            Body::Union(edges) => edges.iter().for_each(|edge| self.edge(gate, edge, at.1)),
            Body::Rewrite(expr) => self.expr(gate, expr, at),
        }
        Ok(())
    }

    /// Whether the subjects are usersets of this member. A userset is a member of itself.
    fn is_subject_kind(&self, member: MemberId) -> bool {
        self.source.kind == SubjectKind::Userset(self.source.plan.named(member))
    }

    /// Makes `gate` true for the subject with this id.
    fn itself(&mut self, gate: GateIx, id: &ObjectId) {
        if self.source.subject.is_wildcard() {
            self.draft.named.add(id, gate, Value::True);
        } else if self.source.subject.object.object_id == *id {
            self.draft.add_constant(gate, Value::True);
        }
    }

    fn relation(
        &mut self,
        gate: GateIx,
        relation: &RelationPlan,
        (member, object): (MemberId, &ObjectId),
    ) -> Result<(), LookupError> {
        let Source { plan, view, subject, kind, .. } = *self.source;
        let own = (relation.admits(kind) && !subject.is_wildcard()).then(|| subject.clone());
        let everyone = relation.admits_everyone(plan, kind).then(|| {
            let object_type = subject.object.object_type.clone();
            SubjectRef::direct(ObjectRef { object_type, object_id: ObjectId::wildcard() })
        });
        for subject in own.into_iter().chain(everyone) {
            let resource = object_of(plan, member, object);
            let key = TupleKey { resource, relation: plan.member(member).name.clone(), subject };
            self.work += 1;
            if let Some(found) = view.lookup(&key)?.filter(|found| relation.accepts(names_of(&key.subject), found))
                && let Some(value) = self.value(&found, 0)?
            {
                self.draft.add_constant(gate, value);
            }
        }
        let usersets = relation.usersets.iter().filter(|userset| self.reach.contains(userset.member));
        let named = (relation.admits(kind) && subject.is_wildcard()).then(|| plan.subject_type(kind));
        let mut types: SmallVec<_, 4> = usersets.map(|userset| userset.object_type).chain(named).collect();
        types.sort_unstable();
        types.dedup();
        for subject_type in types {
            let scan = Scan::held(plan, member, object, Some(plan.type_name(subject_type)));
            self.draft.scans.push((gate, scan, Rows::Subjects));
        }
        Ok(())
    }

    /// Adds `expr` as an operand of `gate`, for which one operand suffices.
    fn expr(&mut self, gate: GateIx, expr: &Expr, at: (MemberId, &ObjectId)) {
        let plan = self.source.plan;
        match expr {
            Expr::Nil => {}
            Expr::Itself if self.source.kind != SubjectKind::Object(plan.member(at.0).type_id) => {}
            Expr::Itself => self.itself(gate, at.1),
            Expr::Call(call) => self.call(gate, call, at),
            Expr::Edge(edge) => self.edge(gate, edge, at.1),
            Expr::All(arrow) => {
                let all = self.draft.gate_below(gate, Operator::All, false);
                // False until the scan finds the first object.
                self.draft.add_constant(all, Value::False);
                if Mutant::CircuitAllowsEmptyAll.is_on() {
                    self.draft.gates[all as usize].constant = Value::True;
                }
                let rows = Rows::AllHops { arrow: arrow.clone(), is_empty: true };
                self.draft.scans.push((all, Scan::held(plan, arrow.tupleset, at.1, None), rows));
            }
            Expr::Union(operands) => operands.iter().for_each(|operand| self.expr(gate, operand, at)),
            Expr::Intersection(operands) => self.all_of(gate, operands.iter().map(|operand| (operand, false)), at),
            Expr::Exclusion(sides) if Mutant::CircuitIgnoresExclusion.is_on() => self.expr(gate, &sides.0, at),
            Expr::Exclusion(sides) => self.all_of(gate, [(&sides.0, false), (&sides.1, true)].into_iter(), at),
        }
    }

    fn all_of<'e>(
        &mut self,
        gate: GateIx,
        operands: impl Iterator<Item = (&'e Expr, bool)>,
        at: (MemberId, &ObjectId),
    ) {
        let all = self.draft.gate_below(gate, Operator::All, false);
        for (operand, is_negated) in operands {
            let any = self.draft.gate_below(all, Operator::Any, is_negated);
            self.expr(any, operand, at);
        }
    }

    fn call(&mut self, gate: GateIx, call: &Arc<CallPlan>, at: (MemberId, &ObjectId)) {
        if !self.source.subject.is_wildcard() || call.attributes_of(AttributeHolder::Subject).next().is_none() {
            let (value, work) = self.source.call(call, at, &mut self.findings.missing);
            self.work += work;
            self.draft.add_constant(gate, value);
        } else if self.draft.calls.len() < MAX_SUBJECT_CALLS {
            self.draft.calls.push(SubjectCall { gate, call: Arc::clone(call), member: at.0, object: at.1.clone() });
        } else {
            self.draft.add_constant(gate, Value::UNKNOWN);
        }
    }

    fn edge(&mut self, gate: GateIx, edge: &Edge, object: &ObjectId) {
        match edge {
            Edge::Member(member) => self.follow(gate, Value::True, Some(*member), object),
            Edge::Arrow(arrow) => {
                let scan = Scan::held(self.source.plan, arrow.tupleset, object, None);
                self.draft.scans.push((gate, scan, Rows::AnyHop(arrow.clone())));
            }
        }
    }

    /// Adds "`condition` and `member` of `object`" as an operand of `gate`.
    fn follow(&mut self, gate: GateIx, condition: Value, member: Option<MemberId>, object: &ObjectId) {
        let is_possible = |member: &MemberId| self.reach.contains(*member) || self.is_subject_kind(*member);
        let Some(member) = member.filter(|member| condition != Value::False && is_possible(member)) else {
            return self.draft.add_constant(gate, Value::False);
        };
        if let Some(known) = self.findings.known.get(&(member, object.clone())) {
            return self.draft.add_constant(gate, Operator::All.apply(condition, *known));
        }
        let mut reader = gate;
        if condition != Value::True {
            reader = self.draft.gate_below(gate, Operator::All, false);
            self.draft.add_constant(reader, condition);
        }
        let gate = self.draft.gate_of(member, object);
        self.draft.connect(reader, Input { gate, is_negated: false });
    }

    fn scan(&mut self, gate: GateIx, mut scan: Scan, mut rows: Rows) -> Result<(), LookupError> {
        let Source { plan, view, .. } = *self.source;
        let Body::Relation(relation) = &plan.member(scan.relation()).body else { return Ok(()) };
        // A meter of its own: the circuit's reads do not count towards the lookup's limit.
        let has_more = scan.piece(view, &mut LookupMeter::new(LookupBudget::default()), &mut |row| {
            self.work += 1;
            match &mut rows {
                Rows::Subjects => self.subject(gate, relation, &row.tuple),
                Rows::AnyHop(arrow) => self.hop(gate, relation, arrow, &row.tuple, None),
                Rows::AllHops { arrow, is_empty } => self.hop(gate, relation, arrow, &row.tuple, Some(is_empty)),
            }
        })?;
        if has_more {
            self.draft.scans.push((gate, scan, rows));
        }
        Ok(())
    }

    fn subject(&mut self, gate: GateIx, relation: &RelationPlan, tuple: &Tuple) -> Result<(), LookupError> {
        let Source { plan, subject: wanted, kind, .. } = *self.source;
        let (subject, names) = (&tuple.key.subject, names_of(&tuple.key.subject));
        if subject.is_wildcard() || !relation.accepts(names, &tuple.qualifiers) {
            return Ok(());
        }
        let is_of_kind = subject.object.object_type == wanted.object.object_type && subject.relation == wanted.relation;
        if wanted.is_wildcard()
            && is_of_kind
            && relation.admits(kind)
            && let Some(value) = self.value(&tuple.qualifiers, EXPIRES_SOON_MS)?
        {
            self.draft.named.add(&subject.object.object_id, gate, value);
        }
        if subject.relation.is_some()
            && let Some(member) = plan.userset(relation, names.0, names.2)
            && let Some(value) = self.value(&tuple.qualifiers, 0)?
        {
            self.follow(gate, value, Some(member), &subject.object.object_id);
        }
        Ok(())
    }

    /// Adds the object that a tuple of an arrow leads to. Only `all` passes `is_empty`: whether the arrow has had no object yet.
    fn hop(
        &mut self,
        gate: GateIx,
        relation: &RelationPlan,
        arrow: &Arrow,
        Tuple { key, qualifiers }: &Tuple,
        is_empty: Option<&mut bool>,
    ) -> Result<(), LookupError> {
        let Some(target) = arrow.target(self.source.plan, relation, names_of(&key.subject), qualifiers) else {
            return Ok(());
        };
        let Some(value) = self.value(qualifiers, 0)? else { return Ok(()) };
        if let Some(is_empty) = is_empty {
            if std::mem::take(is_empty) {
                self.draft.gates[gate as usize].constant = Value::True;
            }
            // If the tuple has expired, `all` no longer needs its object. So the operand is unknown even if that object denies.
            if value == Value::UNKNOWN {
                self.draft.add_constant(gate, value);
                return Ok(());
            }
        }
        self.follow(gate, value, target, &key.subject.object.object_id);
        Ok(())
    }

    /// Whether a tuple counts; `None` if it has expired, and unknown if it may do so within `margin_ms`.
    fn value(&mut self, qualifiers: &Qualifiers, margin_ms: u64) -> Result<Option<Value>, LookupError> {
        let now = self.source.check_context.now;
        if qualifiers.expired(TimestampMs(now.latest.0.saturating_add(margin_ms))) {
            return Ok((!qualifiers.expired(now.earliest)).then_some(Value::UNKNOWN));
        }
        self.findings.holds_until = earlier(self.findings.holds_until, qualifiers.expires_at);
        Ok(self.conditions.evaluate(qualifiers, &mut self.meter)?.map(|verdict| match verdict {
            Verdict::True => Value::True,
            Verdict::False => Value::False,
            Verdict::Open if Mutant::CircuitIgnoresMissingContext.is_on() => Value::True,
            Verdict::Open => {
                self.findings.missing.open(self.conditions.missing(qualifiers, &mut self.meter).unwrap_or_default())
            }
        }))
    }
}
