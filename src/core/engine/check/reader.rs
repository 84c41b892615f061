//! Reads the tuples for one step of a check: whether a relation grants directly to the subject, the usersets of a relation, or
//! the objects that an arrow leads to. A *node* is one relation or permission of one object.
//!
//! A direct grant is found in one of two ways. A *look-up* probes one node for the subject. A *reverse scan* reads all objects on
//! which a relation names the subject, and replaces the look-ups if many nodes are pending, such as a hundred groups.
//!
//! Every tuple that is read is charged to the budget. A tuple that has expired, or that its relation does not admit, is ignored;
//! any other is reported with the verdict on its caveat. The reader does not use the cached results of checks.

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
    pub(super) reverse_scans: ReverseScans,
    /// Few checks meet a wide relation.
    pub(super) upward: Option<Box<UpwardWalks>>,
}

/// A tuple as an edge from one node to another.
pub(super) struct TupleEdge<'w> {
    /// The next node, with the truth bound of the previous one; `None` if the subject's type lacks the arrow's target.
    pub(super) to: Option<Node>,
    /// The verdict on the tuple's caveat.
    pub(super) verdict: Verdict,
    pub(super) qualifiers: &'w Qualifiers,
}

impl TupleEdge<'_> {
    /// The node that the tuple leads to, if the verdict satisfies that node's truth bound.
    pub(super) fn followable_target(&self) -> Option<Node> {
        self.to.filter(|node| self.verdict.counts(node.mode))
    }
}

/// Called with each edge that a step finds; breaks to end the step.
pub(super) type VisitTupleEdge<'v> = &'v mut dyn FnMut(TupleEdge<'_>) -> ControlFlow<()>;

impl<'a> Reader<'a> {
    /// `type:id` of a node.
    pub(super) fn resource(&self, node: Node) -> ObjectRef {
        let object_type = self.plan.member(node.member).object_type.clone();
        ObjectRef { object_type, object_id: self.objects.id(node.object).clone() }
    }

    /// Whether a tuple of `node` names the subject or the wildcard of its type, with a verdict that satisfies the truth bound.
    #[inline(never)]
    pub(super) fn grants_directly(
        &mut self,
        node: Node,
        relation: &RelationPlan,
        subject: &Subject,
    ) -> Result<bool, CheckError> {
        self.reverse_scan_if_cheaper(node.member, 1, subject)?;
        if let Some(is_granted) = self.scanned_grant(node)? {
            self.meter.read()?;
            return Ok(is_granted);
        }
        for direct in self.direct_subjects(relation, subject).into_iter().flatten() {
            if self.look_up(node, relation, direct)?.is_some_and(|(verdict, _)| verdict.counts(node.mode)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a reverse scan has found a tuple without a caveat that grants `node` to the subject. Reads nothing.
    pub(super) fn has_unconditional_grant(&mut self, node: Node) -> Result<bool, CheckError> {
        let Some(named) = self.reverse_scans.result(node.member) else { return Ok(false) };
        for qualifiers in named.iter().filter_map(|objects| objects.get(&node.object)) {
            if qualifiers.caveat.is_none()
                && self.conditions.evaluate(qualifiers, &mut self.meter)? == Some(Verdict::True)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// [`Reader::grants_directly`], from the result of a reverse scan; `None` if the relation was not scanned.
    fn scanned_grant(&mut self, node: Node) -> Result<Option<bool>, CheckError> {
        let Some(named) = self.reverse_scans.result(node.member) else { return Ok(None) };
        for qualifiers in named.iter().filter_map(|objects| objects.get(&node.object)) {
            let verdict = self.conditions.evaluate(qualifiers, &mut self.meter)?;
            if verdict.is_some_and(|verdict| verdict.counts(node.mode)) {
                return Ok(Some(true));
            }
        }
        Ok(Some(false))
    }

    /// Announces further `look_ups` in the relation `member`, and makes a reverse scan if that probably costs less.
    pub(super) fn reverse_scan_if_cheaper(
        &mut self,
        member: MemberId,
        look_ups: usize,
        subject: &Subject,
    ) -> Result<(), CheckError> {
        let plan = self.plan;
        let Body::Relation(relation) = &plan.member(member).body else { return Ok(()) };
        let Some(limit) = self.reverse_scans.add_pending(member, look_ups) else { return Ok(()) };
        let mut named = NamedObjects::default();
        for (objects, reference) in named.iter_mut().zip(self.direct_subjects(relation, subject)) {
            let mut keep = |object: ObjectIx, qualifiers: Qualifiers| {
                objects.insert(object, qualifiers);
            };
            if let Some(reference) = reference
                && !self.reverse_scan(member, relation, reference, limit, &mut keep)?
            {
                return Ok(());
            }
        }
        self.reverse_scans.set_result(member, named);
        Ok(())
    }

    /// Reads the objects on which the relation `member` names `subject`. Returns whether it read all of them: it stops
    /// after about `limit` rows, or [`MAX_CONTEXT_BYTES`] of contexts.
    pub(super) fn reverse_scan(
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
        let mut charged = Ok(());
        let mut bytes = 0;
        let is_complete = view.scan_if_few(&filter, limit, &mut |row| {
            charged = meter.read();
            let TupleKey { resource, .. } = row.tuple.key;
            bytes += row.tuple.qualifiers.caveat.as_ref().map_or(0, |caveat| caveat.context_json.len());
            if charged.is_err() || bytes > MAX_CONTEXT_BYTES {
                return ControlFlow::Break(());
            }
            if relation.accepts(names_of(subject), &row.tuple.qualifiers) {
                keep(objects.intern(&resource.object_id), row.tuple.qualifiers);
            }
            ControlFlow::Continue(())
        })?;
        charged.map(|()| is_complete)
    }

    /// The subjects by which a tuple of the relation can grant to `subject`: the subject itself, and the wildcard of its type.
    pub(super) fn direct_subjects<'s>(
        &self,
        relation: &RelationPlan,
        subject: &'s Subject,
    ) -> [Option<&'s SubjectRef>; 2] {
        let admits_subject = relation.admits(subject.kind) && !subject.reference.is_wildcard();
        let admits_wildcard = relation.admits_everyone(self.plan, subject.kind);
        [admits_subject.then_some(&subject.reference), admits_wildcard.then(|| subject.wildcard())]
    }

    /// The tuples of the relation that would name the subject itself, or everyone of its type.
    pub(super) fn direct_keys(&self, node: Node, relation: &RelationPlan, subject: &Subject) -> [Option<TupleKey>; 2] {
        self.direct_subjects(relation, subject).map(|subject| {
            subject.map(|subject| TupleKey {
                resource: self.resource(node),
                relation: self.plan.member(node.member).name.clone(),
                subject: subject.clone(),
            })
        })
    }

    /// The verdict on the tuple of a relation that names `direct`, one of [`Reader::direct_subjects`], and its qualifiers;
    /// `None` if it does not exist, or is ignored.
    pub(super) fn look_up(
        &mut self,
        node: Node,
        relation: &RelationPlan,
        direct: &SubjectRef,
    ) -> Result<Option<(Verdict, Qualifiers)>, CheckError> {
        self.meter.read()?;
        let member = self.plan.member(node.member);
        let probe = Probe {
            resource_type: &member.object_type,
            resource_id: self.objects.id(node.object),
            relation: &member.name,
            subject: direct,
        };
        let found = self.view.probe(probe, self.reverse_scans.probe_hint(node.member, direct.is_wildcard()))?;
        let Some(qualifiers) = found.filter(|found| relation.accepts(names_of(direct), found)) else {
            return Ok(None);
        };
        let verdict = self.conditions.evaluate(&qualifiers, &mut self.meter)?;
        Ok(verdict.map(|verdict| (verdict, qualifiers)))
    }

    /// Whether the relation of `node` admits `tuple`. The store may have tuples that the schema does not admit.
    pub(super) fn is_admitted(&self, node: Node, tuple: &Tuple) -> bool {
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
        let reachable = relation.usersets.iter().filter(|userset| reach.contains(userset.member));
        let mut types: Vec<TypeId> = reachable.map(|userset| userset.object_type).collect();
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
        // Where the relation also has subjects of other types, there may be a million of them beside a few usersets.
        if types.len() == relation.subject_types {
            return self.visit_rows(node, None, read_row).map(drop);
        }
        for subject_type in types {
            if self.visit_rows(node, Some(subject_type), read_row)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Visits the objects that `arrow` leads to from the object of `node`.
    #[inline(never)]
    pub(super) fn visit_arrow(
        &mut self,
        arrow: &Arrow,
        node: Node,
        visit: VisitTupleEdge<'_>,
    ) -> Result<(), CheckError> {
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
        self.visit_rows(node.beside(arrow.tupleset), None, read_row).map(drop)
    }

    /// Visits the subjects of a node: those of `subject_type`, or all.
    fn visit_rows(&mut self, node: Node, subject_type: Option<TypeId>, read_row: &mut ReadRow<'_>) -> RowResult {
        let resource = self.resource(node);
        let Self { plan, view, objects, conditions, meter, .. } = self;
        let relation = &plan.member(node.member).name;
        let mut result: RowResult = Ok(ControlFlow::Continue(()));
        let mut visit = |row: SubjectRow<'_>| {
            result = meter.read().and_then(|()| read_row(objects, conditions, meter, row));
            *result.as_ref().unwrap_or(&ControlFlow::Break(()))
        };
        match subject_type {
            Some(subject_type) => {
                view.subjects_of_type(&resource, relation, plan.type_name(subject_type), &mut visit)?
            }
            None => view.subjects(&resource, relation, &mut visit)?,
        }
        result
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

/// The interned id of a row's subject.
fn intern(objects: &mut ObjectInterner, row: SubjectRow<'_>) -> Result<ObjectIx, CheckError> {
    if let Some(id) = row.known_id {
        return Ok(objects.intern(id));
    }
    objects
        .intern_text(row.subject_id)
        .map_err(|error| CheckError::Store(StoreError::Corrupt { location: "tuples", what: error.to_string() }))
}

/// The index of the first pending node that a reverse scan shows to be granted to the subject, by a tuple without a caveat.
/// `None` is no denial: with few pending nodes, or many tuples of the subject, there is no scan.
#[inline(never)]
pub(super) fn first_granted(
    reader: &mut Reader<'_>,
    memo: &SubjectMemo<'_>,
    pending: impl ExactSizeIterator<Item = Node> + Clone,
) -> Result<Option<usize>, CheckError> {
    if pending.len() < REVERSE_SCAN_THRESHOLD {
        return Ok(None);
    }
    let plan = reader.plan;
    let sufficient_relations = |node: Node| {
        let relations = plan.member(node.member).relations.iter();
        relations.filter(|relation| memo.reach.contains(**relation)).map(move |relation| node.beside(*relation))
    };
    // Several members of one object may depend on the same relation.
    let mut seen = HashSet::with_capacity(pending.len());
    let mut look_ups = BTreeMap::<MemberId, usize>::new();
    for node in pending.clone().flat_map(sufficient_relations) {
        if seen.insert((node.member, node.object)) {
            *look_ups.entry(node.member).or_default() += 1;
        }
    }
    for (member, objects) in look_ups {
        reader.reverse_scan_if_cheaper(member, objects, &memo.subject)?;
    }
    for (index, node) in pending.enumerate() {
        for direct in sufficient_relations(node) {
            if reader.has_unconditional_grant(direct)? {
                return Ok(Some(index));
            }
        }
    }
    Ok(None)
}
