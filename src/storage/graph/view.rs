//! A view (a read-only snapshot of one store) that asks the in-memory graph first, and the database for data that the
//! graph does not hold. Both are at the same revision, so it makes no difference which one answers, even if both
//! contribute to one result.

use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use quorate_core::graph::GraphView;
use quorate_core::model::{ObjectRef, Qualifiers, RelationName, Revision, TupleFilter, TupleKey, TypeName};

use crate::store::{
    Probe, ProbeHint, ReadView, StorageTier, StoreError, SubjectRow, TupleReader, TupleRow, ViewMetadata,
};

/// The graph and the store at one revision.
pub(super) struct GraphedView {
    pub(super) graph: GraphView,
    pub(super) stored: Arc<dyn ReadView>,
}

impl ReadView for GraphedView {
    fn revision(&self) -> Revision {
        self.stored.revision()
    }

    fn reader(&self, tier: StorageTier) -> Box<dyn TupleReader + '_> {
        Box::new(GraphedReader { view: self, tier, stored: OnceLock::new() })
    }

    fn metadata(&self) -> &dyn ViewMetadata {
        self.stored.metadata()
    }
}

/// Creates the store's reader on demand, since it is rarely needed.
struct GraphedReader<'a> {
    view: &'a GraphedView,
    tier: StorageTier,
    stored: OnceLock<Box<dyn TupleReader + 'a>>,
}

impl GraphedReader<'_> {
    /// The graph's answer, or the store's if the graph does not hold the data.
    fn first<T>(
        &self,
        in_graph: Result<T, StoreError>,
        in_store: impl FnOnce(&dyn TupleReader) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        match in_graph {
            Err(StoreError::NotInMemory) => in_store(&**self.stored.get_or_init(|| self.view.stored.reader(self.tier))),
            found => found,
        }
    }
}

impl TupleReader for GraphedReader<'_> {
    fn lookup(&self, key: &TupleKey) -> Result<Option<Qualifiers>, StoreError> {
        self.first(self.view.graph.lookup(key), |stored| stored.lookup(key))
    }

    /// The graph holds all of a relation or nothing, so a hint is only ever used by the graph or only by the store.
    fn probe(&self, probe: Probe<'_>, hint: &mut ProbeHint) -> Result<Option<Qualifiers>, StoreError> {
        self.first(self.view.graph.probe(probe, hint), |stored| stored.probe(probe, hint))
    }

    fn subjects(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let in_graph = self.view.graph.subjects(resource, relation, visit);
        self.first(in_graph, |stored| stored.subjects(resource, relation, visit))
    }

    fn subjects_of_type(
        &self,
        resource: &ObjectRef,
        relation: &RelationName,
        subject_type: &TypeName,
        visit: &mut dyn FnMut(SubjectRow<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let in_graph = self.view.graph.subjects_of_type(resource, relation, subject_type, visit);
        self.first(in_graph, |stored| stored.subjects_of_type(resource, relation, subject_type, visit))
    }

    fn scan_lent(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(&TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        let in_graph = self.view.graph.scan_lent(filter, after, rows, visit);
        self.first(in_graph, |stored| stored.scan_lent(filter, after, rows, visit))
    }

    fn scan_some(
        &self,
        filter: &TupleFilter,
        after: Option<&TupleKey>,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<Option<TupleKey>, StoreError> {
        let in_graph = self.view.graph.scan_some(filter, after, rows, visit);
        self.first(in_graph, |stored| stored.scan_some(filter, after, rows, visit))
    }

    fn scan_if_few(
        &self,
        filter: &TupleFilter,
        rows: usize,
        visit: &mut dyn FnMut(TupleRow) -> ControlFlow<()>,
    ) -> Result<bool, StoreError> {
        let in_graph = self.view.graph.scan_if_few(filter, rows, visit);
        self.first(in_graph, |stored| stored.scan_if_few(filter, rows, visit))
    }
}
