//! Overlays a view (a read-only snapshot of one store) with *contextual tuples*: relationships that a client sends with
//! a request. If one of them is also stored, the client's version counts.
//!
//! Rows come in the order of the view below, so reading in pages finds the same as reading all at once.

use std::collections::{BTreeMap, btree_map};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::{ReadView, ScanOrder, StorageTier, StoreError, SubjectRow, TupleReader, TupleRow, ViewMetadata};
use crate::model::{ObjectRef, Qualifiers, RelationName, Revision, SubjectRef, Tuple, TupleFilter, TupleKey, TypeName};

/// The additional relationships. Each scan by a filter visits all of them.
type ContextualTuples = Arc<BTreeMap<TupleKey, Qualifiers>>;

/// Up to this many additional relationships, visiting all costs less than a search.
const FEW_TUPLES: usize = 32;

/// A view with additional relationships.
pub struct Overlay {
    base: Arc<dyn ReadView>,
    added: ContextualTuples,
}

impl Overlay {
    /// `base` with `added`. Of several with the same key, the last one counts.
    pub fn new(base: Arc<dyn ReadView>, added: impl IntoIterator<Item = Tuple>) -> Self {
        Self { base, added: by_key(added) }
    }
}

impl ReadView for Overlay {
    fn revision(&self) -> Revision {
        self.base.revision()
    }

    fn reader(&self, tier: StorageTier) -> Box<dyn TupleReader + '_> {
        let base = self.base.reader(tier);
        let revision = self.base.revision();
        Box::new(OverlayReader { base, revision, added: Arc::clone(&self.added) })
    }

    fn metadata(&self) -> &dyn ViewMetadata {
        self.base.metadata()
    }
}

pub struct OverlayReader<'a> {
    base: Box<dyn TupleReader + 'a>,
    /// By which the additional relationships count as written.
    revision: Revision,
    added: ContextualTuples,
}

fn by_key(tuples: impl IntoIterator<Item = Tuple>) -> ContextualTuples {
    Arc::new(tuples.into_iter().map(|Tuple { key, qualifiers }| (key, qualifiers)).collect())
}

/// The names that subjects are ordered by.
fn names(subject: &SubjectRef) -> [&str; 3] {
    let relation = subject.relation.as_ref().map_or("", RelationName::as_str);
    [subject.object.object_type.as_str(), subject.object.object_id.as_str(), relation]
}

impl<'a> OverlayReader<'a> {
    /// `base`, which shows `revision`, with `added`. Of several with the same key, the last one counts.
    pub fn new(base: Box<dyn TupleReader + 'a>, revision: Revision, added: impl IntoIterator<Item = Tuple>) -> Self {
        Self { base, revision, added: by_key(added) }
    }

    /// A range of the added relationships that has all of `resource#relation`.
    fn added_around(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
    ) -> btree_map::Range<'_, TupleKey, Qualifiers> {
        if self.added.len() <= FEW_TUPLES {
            return self.added.range::<TupleKey, _>(..);
        }
        let subject = SubjectRef::direct(resource.clone());
        let any = TupleKey { resource: resource.clone(), relation: relation.clone(), subject };
        let is_own = |key: &&TupleKey| key.relation == *relation && key.resource == *resource;
        let first = self.added.range::<TupleKey, _>(..&any).rev().map(|(key, _)| key).take_while(is_own).last();
        let last = self.added.range::<TupleKey, _>(&any..).map(|(key, _)| key).take_while(is_own).last();
        self.added.range::<TupleKey, _>(first.unwrap_or(&any)..=last.unwrap_or(&any))
    }

    /// The subjects of `resource#relation`, perhaps of one type only.
    fn merge_subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        subject_type: Option<&TypeName>,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let is_own = |key: &TupleKey| {
            key.relation == *relation
                && key.resource == *resource
                && subject_type.is_none_or(|wanted| *wanted == key.subject.object.object_type)
        };
        let own: Vec<(&SubjectRef, &Qualifiers)> = self
            .added_around(resource, relation)
            .filter(|(key, _)| is_own(key))
            .map(|(key, it)| (&key.subject, it))
            .collect();
        let stored = |visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>| match subject_type {
            None => self.base.subjects(resource, relation, visit),
            Some(subject_type) => self.base.subjects_of_type(resource, relation, subject_type, visit),
        };
        if own.is_empty() {
            return stored(visit);
        }
        let mut own = own.into_iter().peekable();
        let mut ended = false;
        stored(&mut |found| {
            let sort_key = [found.subject_type, found.subject_id, found.subject_relation.unwrap_or_default()];
            let mut replaced = false;
            while let Some((subject, qualifiers)) = own.next_if(|(subject, _)| names(subject) <= sort_key) {
                replaced = names(subject) == sort_key;
                ended = visit(SubjectRow::of(subject, qualifiers)).is_break();
                if ended {
                    return ControlFlow::Break(());
                }
            }
            if !replaced {
                ended = visit(found).is_break();
            }
            if ended { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if !ended {
            // These are the last rows, so it does not matter whether the visitor breaks.
            let _ = own.try_for_each(|(subject, qualifiers)| visit(SubjectRow::of(subject, qualifiers)));
        }
        Ok(())
    }

    /// The added relationships that `filter` matches, in the order of a scan.
    fn matching(&self, filter: &TupleFilter, after: Option<&TupleKey>) -> Vec<TupleRow> {
        let order = ScanOrder::for_filter(filter);
        let is_meant = |(key, qualifiers): &(&TupleKey, &Qualifiers)| {
            filter.matches_qualified(key, qualifiers) && after.is_none_or(|after| order.compare(key, after).is_gt())
        };
        let found = self.added.iter().filter(is_meant).map(|(key, qualifiers)| TupleRow {
            tuple: Tuple { key: key.clone(), qualifiers: qualifiers.clone() },
            written_at: self.revision,
        });
        let mut found: Vec<TupleRow> = found.collect();
        found.sort_by(|a, b| order.compare(&a.tuple.key, &b.tuple.key));
        found
    }
}

impl TupleReader for OverlayReader<'_> {
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        match self.added.get(key) {
            Some(added) => Ok(Some(added.clone())),
            None => self.base.lookup(key),
        }
    }

    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.merge_subjects(resource, relation, None, visit)
    }

    fn subjects_of_type(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        subject_type: &TypeName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.merge_subjects(resource, relation, Some(subject_type), visit)
    }

    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        let order = ScanOrder::for_filter(filter);
        let mut own = self.matching(filter, after).into_iter().peekable();
        let mut ended = false;
        let last = self.base.scan_some(filter, after, rows, &mut |found| {
            let is_before = |own: &TupleRow| order.compare(&own.tuple.key, &found.tuple.key).is_le();
            while let Some(next) = own.next_if(is_before) {
                ended = visit(next).is_break();
                if ended {
                    return ControlFlow::Break(());
                }
            }
            // A stored row is hidden by the client's version, even if the client's version does not match the filter.
            if !self.added.contains_key(&found.tuple.key) {
                ended = visit(found).is_break();
            }
            if ended { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if ended {
            return Ok(None);
        }
        let is_within = |own: &TupleRow| last.as_ref().is_none_or(|last| order.compare(&own.tuple.key, last).is_le());
        while let Some(next) = own.next_if(is_within) {
            if visit(next).is_break() {
                return Ok(None);
            }
        }
        Ok(last)
    }

    fn scan_if_few(
        &self,
        filter: &TupleFilter,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<bool, StoreError> {
        let all = self.base.scan_if_few(filter, rows, &mut |found| {
            if self.added.contains_key(&found.tuple.key) { ControlFlow::Continue(()) } else { visit(found) }
        })?;
        Ok(all && self.matching(filter, None).into_iter().try_for_each(visit).is_continue())
    }
}
