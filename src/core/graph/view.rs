//! Implements the engine's read interface over the in-memory graph at one revision (a *view*). Reading data that the
//! graph does not hold fails before the visitor is called.

use std::cmp::Ordering;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::entry::Entry;
use super::state::State;
use crate::model::{
    ObjectRef, Qualifiers, RelationName, Revision, SubjectRef, SubjectRelationFilter, Tuple, TupleFilter, TupleKey,
    TypeName,
};
use crate::store::{Probe, ProbeHint, ScanOrder, StoreError, SubjectRow, TupleReader, TupleRow};

/// All that a graph holds at one revision.
pub struct GraphView {
    revision: Revision,
    pub(super) state: Arc<State>,
}

/// Called with each row of a scan, from which it may take the qualifiers.
type VisitRow<'a> = &'a mut dyn FnMut(&mut TupleRow) -> ControlFlow<()>;

/// A scan of the relationships of one group, and its progress.
struct Scan<'a> {
    filter: &'a TupleFilter,
    rows: usize,
    visit: VisitRow<'a>,
    /// Whether the filter matches either all entries of a kind in this group, or none. Each kind is then tested once.
    is_decided_by_kind: bool,
    /// Whether the filter matches `last`.
    is_match: bool,
    passed: usize,
    last: Option<Entry>,
    /// The row of `last`, which becomes that of the next entry.
    row: Option<TupleRow>,
    more: bool,
}

impl Scan<'_> {
    /// Whether the filter is known to treat `entry` like the last one.
    fn is_like_last(&self, entry: &Entry) -> bool {
        self.is_decided_by_kind && self.last.is_some_and(|last| last.kind == entry.kind)
    }
}

impl GraphView {
    pub(super) fn new(revision: Revision, state: Arc<State>) -> Self {
        Self { revision, state }
    }

    /// The revision that every answer of this view is about.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Visits every relationship that is held, in no particular order, until `visit` breaks.
    pub fn all(&self, visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>) {
        let _ = self.state.by_resource.walk(
            |_| false,
            |entry| {
                let kind = self.state.kinds.get(entry.kind);
                if !self.state.scope.holds(&kind.resource_type, &kind.relation) {
                    return ControlFlow::Continue(());
                }
                let tuple = Tuple { key: self.key(entry), qualifiers: self.state.qualifiers(entry).clone() };
                visit(TupleRow { tuple, written_at: entry.written_at() })
            },
        );
    }

    fn held(&self, resource_type: &TypeName, relation: &RelationName) -> Result<(), StoreError> {
        if self.state.scope.holds(resource_type, relation) { Ok(()) } else { Err(StoreError::NotInMemory) }
    }

    /// The names of the subject of an entry from the resource's end.
    fn subject(&self, entry: &Entry) -> [&str; 3] {
        let kind = self.state.kinds.get(entry.kind);
        [kind.subject_type.as_str(), self.state.ids.text(entry.with).as_str(), kind.subject_relation()]
    }

    /// Visits the entries of one resource's relation, from the first for which `is_before` is false.
    fn walk_subjects(
        &self,
        (resource_type, resource_id): (&TypeName, &str),
        relation: &RelationName,
        is_before: impl Fn(&Entry) -> bool,
        mut visit: impl FnMut(&Entry) -> ControlFlow<()>,
    ) {
        let State { kinds, ids, by_resource, .. } = &*self.state;
        let Some(relation) = kinds.find_relation(resource_type, relation) else { return };
        let Some(of) = ids.find(resource_id) else { return };
        let group = |entry: &Entry| entry.of.cmp(&of).then_with(|| kinds.relation_of(entry.kind).cmp(&relation));
        let _ = by_resource.walk(
            |entry| match group(entry) {
                Ordering::Less => true,
                Ordering::Equal => is_before(entry),
                Ordering::Greater => false,
            },
            |entry| if group(entry).is_eq() { visit(entry) } else { ControlFlow::Break(()) },
        );
    }

    fn visit_subject(
        &self,
        entry: &Entry,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let kind = self.state.kinds.get(entry.kind);
        let id = self.state.ids.text(entry.with);
        visit(SubjectRow {
            subject_type: kind.subject_type.as_str(),
            subject_id: id.as_str(),
            known_id: Some(id),
            subject_relation: kind.subject_relation.as_ref().map(RelationName::as_str),
            qualifiers: self.state.qualifiers(entry),
        })
    }

    /// The relationship of an entry from the resource's end.
    fn key(&self, entry: &Entry) -> TupleKey {
        let kind = self.state.kinds.get(entry.kind);
        let object = |object_type: &TypeName, id| ObjectRef {
            object_type: object_type.clone(),
            object_id: self.state.ids.text(id).clone(),
        };
        TupleKey {
            resource: object(&kind.resource_type, entry.of),
            relation: kind.relation.clone(),
            subject: SubjectRef {
                object: object(&kind.subject_type, entry.with),
                relation: kind.subject_relation.clone(),
            },
        }
    }

    /// Counts the next entry of a scan, from the resource's end, and visits it if it matches.
    fn pass(&self, scan: &mut Scan<'_>, entry: Entry) -> ControlFlow<()> {
        if scan.passed >= scan.rows.max(1) {
            scan.more = true;
            return ControlFlow::Break(());
        }
        scan.passed += 1;
        let (written_at, is_like_last) = (entry.written_at(), scan.is_like_last(&entry));
        let row = scan.row.get_or_insert_with(|| TupleRow { tuple: Tuple::unqualified(self.key(&entry)), written_at });
        if let Some(before) = scan.last.replace(entry) {
            self.rename(&mut row.tuple.key, &before, &entry);
        }
        let qualifiers = self.state.qualifiers(&entry);
        if !is_like_last {
            scan.is_match = scan.filter.matches_qualified(&row.tuple.key, qualifiers);
        }
        if !scan.is_match {
            return ControlFlow::Continue(());
        }
        row.tuple.qualifiers = qualifiers.clone();
        row.written_at = written_at;
        (scan.visit)(row)
    }

    /// Turns the relationship of one entry into that of another. Copies only the names that differ: each copy writes to
    /// a reference counter, which readers on other cores write to as well.
    fn rename(&self, key: &mut TupleKey, before: &Entry, entry: &Entry) {
        if before.kind != entry.kind {
            *key = self.key(entry);
            return;
        }
        if before.of != entry.of {
            key.resource.object_id = self.state.ids.text(entry.of).clone();
        }
        if before.with != entry.with {
            key.subject.object.object_id = self.state.ids.text(entry.with).clone();
        }
    }

    /// Scans the subjects of one resource's relation.
    fn scan_subjects(
        &self,
        resource_type: &TypeName,
        resource_id: &str,
        relation: &RelationName,
        after: Option<&TupleKey>,
        scan: &mut Scan<'_>,
    ) {
        let filter = scan.filter;
        // The names that all matching subjects begin with.
        let fixed: Vec<&str> = ScanOrder::ByResource.fixed(filter).skip(3).collect();
        let of_fixed = |entry: &Entry| self.subject(entry)[..fixed.len()].cmp(&fixed[..]);
        let after = after.map(|TupleKey { resource, relation: of, subject }| {
            let group = [resource.object_type.as_str(), resource.object_id.as_str(), of.as_str()];
            let subject_relation = subject.relation.as_ref().map_or("", RelationName::as_str);
            let names = [subject.object.object_type.as_str(), subject.object.object_id.as_str(), subject_relation];
            (group.cmp(&[resource_type.as_str(), resource_id, relation.as_str()]), names)
        });
        let is_passed = |entry: &Entry| match after {
            Some((Ordering::Less, _)) | None => false,
            Some((Ordering::Equal, names)) => self.subject(entry) <= names,
            Some((Ordering::Greater, _)) => true,
        };
        self.walk_subjects(
            (resource_type, resource_id),
            relation,
            |entry| of_fixed(entry).is_lt() || is_passed(entry),
            |entry| {
                let is_within = scan.is_like_last(entry) || of_fixed(entry).is_eq();
                if is_within { self.pass(scan, *entry) } else { ControlFlow::Break(()) }
            },
        );
    }

    /// Scans the resources on which a relation names one subject.
    fn scan_resources(&self, names: [&str; 5], after: Option<&TupleKey>, scan: &mut Scan<'_>) {
        let [subject_type, subject_id, subject_relation, resource_type, relation] = names;
        let State { kinds, ids, by_subject, .. } = &*self.state;
        let Some(kind) = kinds.find((resource_type, relation, subject_type, subject_relation)) else { return };
        let Some(of) = ids.find(subject_id) else { return };
        let after = after.map(|TupleKey { resource, relation, subject }| {
            let subject_relation = subject.relation.as_ref().map_or("", RelationName::as_str);
            let object = &subject.object;
            let of = resource.object_type.as_str();
            let group =
                [object.object_type.as_str(), object.object_id.as_str(), subject_relation, of, relation.as_str()];
            (group.cmp(&names), resource.object_id.as_str())
        });
        let is_passed = |entry: &Entry| match after {
            Some((Ordering::Less, _)) | None => false,
            Some((Ordering::Equal, id)) => ids.text(entry.with).as_str() <= id,
            Some((Ordering::Greater, _)) => true,
        };
        let group = |entry: &Entry| (entry.of, entry.kind).cmp(&(of, kind));
        let _ = by_subject.walk(
            |entry| match group(entry) {
                Ordering::Less => true,
                Ordering::Equal => is_passed(entry),
                Ordering::Greater => false,
            },
            |entry| if group(entry).is_eq() { self.pass(scan, entry.turned()) } else { ControlFlow::Break(()) },
        );
    }

    /// Scans the one group that `filter` fixes, if it does: [`TupleReader::scan_some`].
    fn scan_group(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: VisitRow<'_>,
    ) -> Result<Option<TupleKey>, StoreError> {
        let (Some(resource_type), Some(relation)) = (&filter.resource_type, &filter.relation) else {
            return Err(StoreError::NotInMemory);
        };
        self.held(resource_type, relation)?;
        let order = ScanOrder::for_filter(filter);
        let is_decided_by_kind = filter.traits.is_none() && !tests_varying_id(filter, order);
        let mut scan = Scan {
            filter,
            rows,
            visit,
            is_decided_by_kind,
            is_match: false,
            passed: 0,
            last: None,
            row: None,
            more: false,
        };
        match (order, &filter.resource_id, &filter.subject) {
            (ScanOrder::ByResource, Some(id), _) => {
                self.scan_subjects(resource_type, id.as_str(), relation, after, &mut scan);
            }
            (ScanOrder::BySubject, _, Some(subject)) => {
                let (Some(id), Some(subject_relation)) = (&subject.subject_id, exact_relation(&subject.relation))
                else {
                    return Err(StoreError::NotInMemory);
                };
                let of = subject.subject_type.as_str();
                let relation = relation.as_str();
                let names = [of, id.as_str(), subject_relation, resource_type.as_str(), relation];
                self.scan_resources(names, after, &mut scan);
            }
            (ScanOrder::ByResource | ScanOrder::BySubject, _, _) => return Err(StoreError::NotInMemory),
        }
        Ok(scan.last.filter(|_| scan.more).map(|last| self.key(&last)))
    }
}

/// Whether `filter` has a condition on the id that differs among the entries of a group.
fn tests_varying_id(filter: &TupleFilter, order: ScanOrder) -> bool {
    match order {
        ScanOrder::ByResource => filter
            .subject
            .as_ref()
            .is_some_and(|subject| subject.subject_id.is_some() || subject.relation == SubjectRelationFilter::Concrete),
        ScanOrder::BySubject => filter.resource_id.is_some() || filter.resource_id_prefix.is_some(),
    }
}

/// The subject relation that a filter fixes, if it does; empty for the object itself.
fn exact_relation(relation: &SubjectRelationFilter) -> Option<&str> {
    match relation {
        SubjectRelationFilter::Any => None,
        SubjectRelationFilter::Direct | SubjectRelationFilter::Concrete => Some(""),
        SubjectRelationFilter::Relation(name) => Some(name.as_str()),
    }
}

impl TupleReader for GraphView {
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        self.probe(Probe::of(key), &mut ProbeHint::Unknown)
    }

    fn probe(&self, probe: Probe<'_>, aim: &mut ProbeHint) -> Result<Option<Qualifiers>, StoreError> {
        // A hint is only ever set for a relation that is held, so only a look-up without a hint has to test that.
        if *aim == ProbeHint::Unknown {
            self.held(probe.resource_type, probe.relation)?;
        }
        Ok(self.state.find(probe, aim).map(|entry| self.state.qualifiers(&entry).clone()))
    }

    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.held(&resource.object_type, relation)?;
        let of = (&resource.object_type, resource.object_id.as_str());
        self.walk_subjects(of, relation, |_| false, |entry| self.visit_subject(entry, visit));
        Ok(())
    }

    fn subjects_of_type(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        subject_type: &TypeName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.held(&resource.object_type, relation)?;
        let of = (&resource.object_type, resource.object_id.as_str());
        let type_of = |entry: &Entry| &self.state.kinds.get(entry.kind).subject_type;
        self.walk_subjects(
            of,
            relation,
            |entry| type_of(entry) < subject_type,
            |entry| {
                if type_of(entry) == subject_type { self.visit_subject(entry, visit) } else { ControlFlow::Break(()) }
            },
        );
        Ok(())
    }

    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        self.scan_group(filter, after, rows, &mut |TupleRow { tuple, written_at }| {
            let tuple = Tuple { key: tuple.key.clone(), qualifiers: std::mem::take(&mut tuple.qualifiers) };
            visit(TupleRow { tuple, written_at: *written_at })
        })
    }

    fn scan_lent(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(&TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        self.scan_group(filter, after, rows, &mut |row| visit(row))
    }
}
