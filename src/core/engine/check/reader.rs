//! Reads the tuples for the single steps of a check: a point look-up, the usersets of a relation, the objects that an
//! arrow leads to. If many *nodes* (relations of objects, such as a hundred groups) wait to be checked, it scans the
//! subject's own relationships instead of looking up each node.
//!
//! Every tuple looked up or visited is counted against the budget. A tuple that its relation does not admit, or that
//! has expired, is ignored; for any other, the verdict on its caveat is reported. The reader does not use the cached
//! results of checks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use foldhash::{HashSet, HashSetExt};

use super::memo::{Subject, SubjectMemo};
use super::node::{Node, ObjectInterner, ObjectIx};
use super::qualifiers::QualifierEvaluator;
use super::reverse_scan::{MAX_CONTEXT_BYTES, NamedObjects, REVERSE_SCAN_THRESHOLD, ReverseScans};
use super::upward_walk::UpwardWalks;
use crate::engine::CheckError;
use crate::engine::budget::Meter;
use crate::engine::explanation::{ExplainedTuple, Verdict};
use crate::engine::plan::{Arrow, Body, MemberId, Plan, ReachSet, RelationPlan, TypeId};
use crate::model::{ObjectRef, Qualifiers, RelationName, SubjectFilter, SubjectRef, Tuple, TupleFilter, TupleKey};
use crate::store::{Probe, StoreError, SubjectRow, TupleReader, TupleRow};

/// Reads one view for one evaluation.
pub(super) struct Reader<'a> {
    pub(super) plan: &'a Plan,
    pub(super) view: &'a dyn TupleReader,
    pub(super) objects: ObjectInterner,
    pub(super) conditions: QualifierEvaluator<'a>,
    pub(super) meter: Meter,
    pub(super) held: ReverseScans,
    /// Few checks meet a wide relation.
    pub(super) upward: Option<Box<UpwardWalks>>,
}

/// Where a tuple leads.
pub(super) struct TupleEdge<'w> {
    /// The node, in the mode of the one before; `None` if the subject's type lacks the arrow's target.
    pub(super) to: Option<Node>,
    /// Whether the tuple counts.
    pub(super) verdict: Verdict,
    pub(super) qualifiers: &'w Qualifiers,
}

impl TupleEdge<'_> {
    /// The node that the tuple leads to, if the tuple counts in that node's mode.
    pub(super) fn open(&self) -> Option<Node> {
        self.to.filter(|node| self.verdict.counts(node.mode))
    }
}

/// Called with each way that a step finds; breaks when it has enough.
pub(super) type VisitTupleEdge<'v> = &'v mut dyn FnMut(TupleEdge<'_>) -> ControlFlow<()>;

impl<'a> Reader<'a> {
    /// `type:id` of a node.
    pub(super) fn resource(&self, node: Node) -> ObjectRef {
        let object_type = self.plan.member(node.member).object_type.clone();
        ObjectRef { object_type, object_id: self.objects.id(node.object).clone() }
    }

    /// Whether the relation has a tuple that counts and that names the subject itself or everyone of its type.
    #[inline(never)]
    pub(super) fn holds(&mut self, node: Node, relation: &RelationPlan, subject: &Subject) -> Result<bool, CheckError> {
        self.read_held(node.member, 1, subject)?;
        if let Some(holds) = self.held(node)? {
            self.meter.read()?;
            return Ok(holds);
        }
        for own in self.own_subjects(relation, subject).into_iter().flatten() {
            if self.look_up(node, relation, own)?.is_some_and(|(verdict, _)| verdict.counts(node.mode)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a tuple without a caveat names the subject there, as far as the subject's side was read. Evaluates no
    /// caveat.
    pub(super) fn is_named(&mut self, node: Node) -> Result<bool, CheckError> {
        let Some(named) = self.held.named(node.member) else { return Ok(false) };
        for qualifiers in named.iter().filter_map(|objects| objects.get(&node.object)) {
            if qualifiers.caveat.is_none()
                && self.conditions.evaluate(qualifiers, &mut self.meter)? == Some(Verdict::True)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// [`Reader::holds`], if the subject's side of the relation was read.
    fn held(&mut self, node: Node) -> Result<Option<bool>, CheckError> {
        let Some(named) = self.held.named(node.member) else { return Ok(None) };
        for qualifiers in named.iter().filter_map(|objects| objects.get(&node.object)) {
            let verdict = self.conditions.evaluate(qualifiers, &mut self.meter)?;
            if verdict.is_some_and(|verdict| verdict.counts(node.mode)) {
                return Ok(Some(true));
            }
        }
        Ok(Some(false))
    }

    /// Prepares for look-ups of `more` objects in the relation `member`: reads the subject's side of it, if that costs
    /// less.
    pub(super) fn read_held(&mut self, member: MemberId, more: usize, subject: &Subject) -> Result<(), CheckError> {
        let plan = self.plan;
        let Body::Relation(relation) = &plan.member(member).body else { return Ok(()) };
        let Some(limit) = self.held.await_more(member, more) else { return Ok(()) };
        let mut named = NamedObjects::default();
        for (side, reference) in named.iter_mut().zip(self.own_subjects(relation, subject)) {
            let mut keep = |object: ObjectIx, qualifiers: Qualifiers| {
                side.insert(object, qualifiers);
            };
            if let Some(reference) = reference
                && !self.objects_of(member, relation, reference, limit, &mut keep)?
            {
                return Ok(());
            }
        }
        self.held.keep(member, named);
        Ok(())
    }

    /// Reads the objects on which the relation `member` names `subject`. Returns whether it read all of them: it stops
    /// after about `limit` rows, or [`MAX_CONTEXT_BYTES`] of contexts.
    pub(super) fn objects_of(
        &mut self,
        member: MemberId,
        relation: &RelationPlan,
        subject: &SubjectRef,
        limit: usize,
        keep: &mut impl FnMut(ObjectIx, Qualifiers),
    ) -> Result<bool, CheckError> {
        let member = self.plan.member(member);
        let filter = TupleFilter {
            resource_type: Some(member.object_type.clone()),
            resource_id: None,
            resource_id_prefix: None,
            relation: Some(member.name.clone()),
            subject: Some(SubjectFilter::exactly(subject)),
            traits: None,
        };
        let view = self.view;
        let objects = &mut self.objects;
        let meter = &mut self.meter;
        let mut end = Ok(());
        let mut bytes = 0;
        let all = view.scan_if_few(&filter, limit, &mut |row| {
            end = meter.read();
            let TupleKey { resource, .. } = row.tuple.key;
            bytes += row.tuple.qualifiers.caveat.as_ref().map_or(0, |caveat| caveat.context_json.len());
            if end.is_err() || bytes > MAX_CONTEXT_BYTES {
                return ControlFlow::Break(());
            }
            if relation.accepts(names_of(subject), &row.tuple.qualifiers) {
                keep(objects.intern(&resource.object_id), row.tuple.qualifiers);
            }
            ControlFlow::Continue(())
        })?;
        end.map(|()| all)
    }

    /// The subjects by which a tuple of the relation can grant to `subject`: the subject itself, and the wildcard of its type.
    pub(super) fn own_subjects<'s>(
        &self,
        relation: &RelationPlan,
        subject: &'s Subject,
    ) -> [Option<&'s SubjectRef>; 2] {
        let names_it = relation.admits(subject.kind) && !subject.reference.is_wildcard();
        let names_all = relation.admits_everyone(self.plan, subject.kind);
        [names_it.then_some(&subject.reference), names_all.then(|| subject.wildcard())]
    }

    /// The tuples of the relation that would name the subject itself, or everyone of its type.
    pub(super) fn own_keys(&self, node: Node, relation: &RelationPlan, subject: &Subject) -> [Option<TupleKey>; 2] {
        self.own_subjects(relation, subject).map(|subject| {
            subject.map(|subject| TupleKey {
                resource: self.resource(node),
                relation: self.plan.member(node.member).name.clone(),
                subject: subject.clone(),
            })
        })
    }

    /// The verdict on the tuple of a relation that names `own`, one of [`Reader::own_subjects`], and its qualifiers;
    /// `None` if it does not exist, or does not count.
    pub(super) fn look_up(
        &mut self,
        node: Node,
        relation: &RelationPlan,
        own: &SubjectRef,
    ) -> Result<Option<(Verdict, Qualifiers)>, CheckError> {
        self.meter.read()?;
        let member = self.plan.member(node.member);
        let probe = Probe {
            resource_type: &member.object_type,
            resource_id: self.objects.id(node.object),
            relation: &member.name,
            subject: own,
        };
        let found = self.view.probe(probe, self.held.aim(node.member, own.is_wildcard()))?;
        let Some(qualifiers) = found.filter(|found| relation.accepts(names_of(own), found)) else {
            return Ok(None);
        };
        let verdict = self.conditions.evaluate(&qualifiers, &mut self.meter)?;
        Ok(verdict.map(|verdict| (verdict, qualifiers)))
    }

    /// Whether a tuple of `node` counts, since others may be stored too.
    pub(super) fn counts(&self, node: Node, tuple: &Tuple) -> bool {
        match &self.plan.member(node.member).body {
            Body::Relation(relation) => relation.accepts(names_of(&tuple.key.subject), &tuple.qualifiers),
            Body::Union(_) | Body::Rewrite(_) => true,
        }
    }

    /// The missing parameters that keep the verdict on a tuple open.
    pub(super) fn missing(&mut self, qualifiers: &Qualifiers) -> Result<BTreeSet<String>, CheckError> {
        self.conditions.missing(qualifiers, &mut self.meter)
    }

    /// A tuple as an explanation shows it.
    pub(super) fn explain(&mut self, row: TupleRow) -> Result<ExplainedTuple, CheckError> {
        self.conditions.explain(row, &mut self.meter)
    }

    /// Visits the usersets of a relation that lie within `reach`.
    #[inline(never)]
    pub(super) fn usersets(
        &mut self,
        node: Node,
        relation: &'a RelationPlan,
        reach: &ReachSet,
        visit: VisitTupleEdge<'_>,
    ) -> Result<(), CheckError> {
        let within = relation.usersets.iter().filter(|userset| reach.contains(userset.member));
        let mut types: Vec<TypeId> = within.map(|userset| userset.object_type).collect();
        types.sort_unstable();
        types.dedup();
        if types.is_empty() {
            return Ok(());
        }
        let plan = self.plan;
        let read_row: &mut ReadRow<'_> = &mut |objects, conditions, meter, row| {
            let Some(member) =
                plan.userset(relation, row.subject_type, row.subject_relation).filter(|member| reach.contains(*member))
            else {
                return Ok(ControlFlow::Continue(()));
            };
            if !relation.accepts((row.subject_type, row.subject_id, row.subject_relation), row.qualifiers) {
                return Ok(ControlFlow::Continue(()));
            }
            let Some(verdict) = conditions.evaluate(row.qualifiers, meter)? else {
                return Ok(ControlFlow::Continue(()));
            };
            let to = Node { member, object: intern(objects, row)?, mode: node.mode };
            Ok(visit(TupleEdge { to: Some(to), verdict, qualifiers: row.qualifiers }))
        };
        // Where the relation also holds subjects of other types, there may be a million of them beside a few usersets.
        if types.len() == relation.subject_types {
            return self.rows(node, read_row).map(drop);
        }
        for subject_type in types {
            if self.rows_of_type(node, subject_type, read_row)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Visits the objects that `arrow` leads to from the object of `node`.
    #[inline(never)]
    pub(super) fn hops(&mut self, arrow: &Arrow, node: Node, visit: VisitTupleEdge<'_>) -> Result<(), CheckError> {
        let plan = self.plan;
        let Body::Relation(relation) = &plan.member(arrow.tupleset).body else { return Ok(()) };
        let read_row: &mut ReadRow<'_> = &mut |objects, conditions, meter, row| {
            let names = (row.subject_type, row.subject_id, row.subject_relation);
            let Some(target) = arrow.target(plan, relation, names, row.qualifiers) else {
                return Ok(ControlFlow::Continue(()));
            };
            let Some(verdict) = conditions.evaluate(row.qualifiers, meter)? else {
                return Ok(ControlFlow::Continue(()));
            };
            let to = match target {
                None => None,
                Some(member) => Some(Node { member, object: intern(objects, row)?, mode: node.mode }),
            };
            Ok(visit(TupleEdge { to, verdict, qualifiers: row.qualifiers }))
        };
        self.rows(node.beside(arrow.tupleset), read_row).map(drop)
    }

    /// Visits all subjects of a node.
    fn rows(&mut self, node: Node, read_row: &mut ReadRow<'_>) -> Result<ControlFlow<()>, CheckError> {
        let resource = self.resource(node);
        let relation = &self.plan.member(node.member).name;
        let view = self.view;
        let objects = &mut self.objects;
        let conditions = &mut self.conditions;
        let meter = &mut self.meter;
        let mut end = Ok(ControlFlow::Continue(()));
        view.subjects(&resource, relation, &mut |row| {
            end = meter.read().and_then(|()| read_row(objects, conditions, meter, row));
            if matches!(end, Ok(ControlFlow::Continue(()))) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        end
    }

    /// Visits the subjects of one type.
    fn rows_of_type(
        &mut self,
        node: Node,
        subject_type: TypeId,
        read_row: &mut ReadRow<'_>,
    ) -> Result<ControlFlow<()>, CheckError> {
        let resource = self.resource(node);
        let relation = &self.plan.member(node.member).name;
        let subject_type = self.plan.type_name(subject_type);
        let view = self.view;
        let objects = &mut self.objects;
        let conditions = &mut self.conditions;
        let meter = &mut self.meter;
        let mut end = Ok(ControlFlow::Continue(()));
        view.subjects_of_type(&resource, relation, subject_type, &mut |row| {
            end = meter.read().and_then(|()| read_row(objects, conditions, meter, row));
            if matches!(end, Ok(ControlFlow::Continue(()))) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        end
    }
}

type RowResult = Result<ControlFlow<()>, CheckError>;
type ReadRow<'v> =
    dyn FnMut(&mut ObjectInterner, &mut QualifierEvaluator<'_>, &mut Meter, SubjectRow<'_>) -> RowResult + 'v;

/// The names of a subject, as a row has them.
pub(in crate::engine) fn names_of(subject: &SubjectRef) -> (&str, &str, Option<&str>) {
    let ObjectRef { object_type, object_id } = &subject.object;
    (object_type.as_str(), object_id.as_str(), subject.relation.as_ref().map(RelationName::as_str))
}

/// The number of a row's subject.
fn intern(objects: &mut ObjectInterner, row: SubjectRow<'_>) -> Result<ObjectIx, CheckError> {
    if let Some(id) = row.known_id {
        return Ok(objects.intern(id));
    }
    objects
        .intern_text(row.subject_id)
        .map_err(|error| CheckError::Store(StoreError::Corrupt { location: "tuples", what: error.to_string() }))
}

/// The index of the first waiting node that a tuple without a caveat grants to the subject, as far as reading from the
/// subject's side shows. If only a few nodes wait, the subject's side is not read.
#[inline(never)]
pub(super) fn first_held(
    reader: &mut Reader<'_>,
    knowledge: &SubjectMemo<'_>,
    waiting: impl ExactSizeIterator<Item = Node> + Clone,
) -> Result<Option<usize>, CheckError> {
    if waiting.len() < REVERSE_SCAN_THRESHOLD {
        return Ok(None);
    }
    let plan = reader.plan;
    let suffices = |node: Node| {
        let relations = plan.member(node.member).relations.iter();
        relations.filter(|relation| knowledge.reach.contains(**relation)).map(move |relation| node.beside(*relation))
    };
    // Several members of one object may depend on the same relation.
    let mut counted = HashSet::with_capacity(waiting.len());
    let mut wanted = BTreeMap::<MemberId, usize>::new();
    for node in waiting.clone().flat_map(suffices) {
        if counted.insert((node.member, node.object)) {
            *wanted.entry(node.member).or_default() += 1;
        }
    }
    for (member, objects) in wanted {
        reader.read_held(member, objects, &knowledge.subject)?;
    }
    for (index, node) in waiting.enumerate() {
        for own in suffices(node) {
            if reader.is_named(own)? {
                return Ok(Some(index));
            }
        }
    }
    Ok(None)
}
