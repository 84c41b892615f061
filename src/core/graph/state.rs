//! One version (a *state*) of the in-memory graph: its relationships at one revision, indexed by resource and by
//! subject, and the set of relations that it holds. Cloning a state only increments a few reference counters.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use smallvec::SmallVec;

use super::btree::{EntryOrder, Tree};
use super::entry::{Entry, EntryKey, GraphFull, Id, KindId};
use super::id_interner::Ids;
use super::relationship_kinds::{RelationshipKinds, names_of};
use crate::model::{Qualifiers, RelationName, Revision, Tuple, TupleKey, TypeName};
use crate::store::{Probe, ProbeHint, ScanOrder};

/// Approximate bytes of a qualified relationship, without its entries and the text of its caveat.
const QUALIFIED_BYTES: usize = 256;
/// Approximate bytes of a relationship in both trees.
const LOADED_BYTES: usize = 40;
/// Approximate bytes of an empty state.
const EMPTY_BYTES: usize = 8 << 10;
/// Relationships whose ids are brought into the CPU's cache together.
const PREFETCHED_TUPLES: usize = 128;

pub(super) static UNQUALIFIED: Qualifiers = Qualifiers { caveat: None, expires_at: None };

/// A caveat's context may be thousands of times as large as the rest of a relationship.
fn bytes_of(Qualifiers { caveat, expires_at: _ }: &Qualifiers) -> usize {
    QUALIFIED_BYTES + caveat.as_ref().map_or(0, |caveat| caveat.name.len() + caveat.context_json.len())
}

/// One version of the graph, which never changes once it is published.
#[derive(Debug, Clone)]
pub(super) struct State {
    pub(super) scope: Arc<RelationSet>,
    pub(super) ids: Ids,
    pub(super) kinds: Arc<RelationshipKinds>,
    pub(super) by_resource: Tree,
    pub(super) by_subject: Tree,
    /// The qualifiers of all qualified relationships, by their keys from the resource's end.
    qualified: RedBlackTreeMapSync<EntryKey, Arc<Qualifiers>>,
    qualified_bytes: usize,
    pub(super) loaded: BulkLoad,
}

/// Relationships that were loaded in the store's order, and stand in no tree yet.
#[derive(Debug, Clone, Default)]
pub(super) struct BulkLoad {
    /// From the resource's end.
    pub(super) entries: Vec<Entry>,
    previous: Previous,
}

/// The numbers of the previous relationship of a run: most have the same kind and resource.
#[derive(Debug, Clone, Copy, Default)]
struct Previous {
    kind: Option<KindId>,
    resource: Option<Id>,
}

impl State {
    pub(super) fn new(scope: RelationSet) -> Self {
        Self {
            scope: Arc::new(scope),
            ids: Ids::new(),
            kinds: Arc::default(),
            by_resource: Tree::new(),
            by_subject: Tree::new(),
            qualified: RedBlackTreeMapSync::new_sync(),
            qualified_bytes: 0,
            loaded: BulkLoad::default(),
        }
    }

    pub(super) fn sorter(&self, order: ScanOrder) -> EntryOrder<'_> {
        EntryOrder { order, ids: &self.ids, kinds: &self.kinds }
    }

    /// The numbers of the relationships that have the relation and the subject of `probe`.
    fn aim(&self, probe: Probe<'_>) -> ProbeHint {
        let subject = || self.ids.find(probe.subject.object.object_id.as_str());
        match self.kinds.find(names_of(probe)).and_then(|kind| Some((kind, subject()?))) {
            Some((KindId(kind), Id(subject))) => ProbeHint::At { kind, subject },
            None => ProbeHint::Nowhere,
        }
    }

    /// The key of a relationship's entry; `None` if it never existed.
    fn entry_key(&self, probe: Probe<'_>, aim: &mut ProbeHint) -> Option<EntryKey> {
        if *aim == ProbeHint::Unknown {
            *aim = self.aim(probe);
        }
        let ProbeHint::At { kind, subject } = *aim else { return None };
        Some((self.ids.find(probe.resource_id.as_str())?, Id(subject), KindId(kind)))
    }

    pub(super) fn find(&self, probe: Probe<'_>, aim: &mut ProbeHint) -> Option<Entry> {
        let entry_key = self.entry_key(probe, aim)?;
        self.by_resource.find(&Entry::wanted(entry_key), self.sorter(ScanOrder::ByResource))
    }

    /// The qualifiers of an entry from the resource's end.
    pub(super) fn qualifiers(&self, entry: &Entry) -> &Qualifiers {
        if !entry.is_qualified() {
            return &UNQUALIFIED;
        }
        self.qualified.get(&entry.key()).expect("the writer puts both down, or neither")
    }

    fn kind(&mut self, key: &TupleKey) -> Result<KindId, GraphFull> {
        match self.kinds.find(names_of(Probe::of(key))) {
            Some(kind) => Ok(kind),
            None => Arc::make_mut(&mut self.kinds).add(key),
        }
    }

    /// The entry of a relationship, with new numbers where it needs them.
    fn entry(&mut self, tuple: &Tuple, written_at: Revision, previous: &mut Previous) -> Result<Entry, GraphFull> {
        let Tuple { key, qualifiers } = tuple;
        let kind = match previous.kind {
            Some(kind) if self.kinds.is_called(kind, names_of(Probe::of(key))) => kind,
            Some(_) | None => self.kind(key)?,
        };
        let resource = match previous.resource {
            Some(number) if *self.ids.text(number) == key.resource.object_id => number,
            Some(_) | None => self.ids.number(&key.resource.object_id)?,
        };
        *previous = Previous { kind: Some(kind), resource: Some(resource) };
        let subject = self.ids.number(&key.subject.object.object_id)?;
        Entry::new((resource, subject, kind), written_at, !qualifiers.is_empty())
    }

    /// Adds a relationship that is not there yet. All are to be loaded in the store's order, before any other change;
    /// [`State::pack`] puts them into their places.
    pub(super) fn load(&mut self, tuple: &Tuple, written_at: Revision) -> Result<(), GraphFull> {
        let mut previous = self.loaded.previous;
        let entry = self.entry(tuple, written_at, &mut previous)?;
        self.loaded.previous = previous;
        self.loaded.entries.push(entry);
        if entry.is_qualified() {
            self.qualify(entry.key(), &tuple.qualifiers);
        }
        Ok(())
    }

    pub(super) fn qualify(&mut self, entry_key: EntryKey, qualifiers: &Qualifiers) {
        self.qualified_bytes += bytes_of(qualifiers);
        self.qualified.insert_mut(entry_key, Arc::new(qualifiers.clone()));
    }

    /// Adds relationships, or replaces them. Of several versions of one, the last counts.
    pub(super) fn put(&mut self, tuples: &[&Tuple], written_at: Revision) -> Result<(), GraphFull> {
        let mut entries: SmallVec<Entry, 1> = SmallVec::with_capacity(tuples.len());
        let mut previous = Previous::default();
        for some in tuples.chunks(PREFETCHED_TUPLES) {
            if some.len() > 1 {
                self.ids.prefetch(some.iter().map(|tuple| &tuple.key.subject.object.object_id));
            }
            for tuple in some {
                entries.push(self.entry(tuple, written_at, &mut previous)?);
            }
        }
        // An unqualified relationship may replace a qualified one of the same run.
        let from_first_qualified = entries.iter().zip(tuples).skip_while(|(entry, _)| !entry.is_qualified());
        let new: Vec<_> = from_first_qualified.map(|(entry, tuple)| (entry.key(), &tuple.qualifiers)).collect();
        let mut turned: SmallVec<Entry, 1> = entries.iter().map(|entry| entry.turned()).collect();
        let Self { ids, kinds, by_resource, by_subject, .. } = self;
        let sorter = |order| EntryOrder { order, ids, kinds };
        let mut old = Vec::new();
        by_resource.insert(&mut entries, sorter(ScanOrder::ByResource), |replaced| {
            old.extend(replaced.is_qualified().then(|| replaced.key()));
        });
        by_subject.insert(&mut turned, sorter(ScanOrder::BySubject), |_| {});
        old.iter().for_each(|entry_key| self.unqualify(entry_key));
        for (entry_key, qualifiers) in new {
            self.unqualify(&entry_key);
            if !qualifiers.is_empty() {
                self.qualify(entry_key, qualifiers);
            }
        }
        Ok(())
    }

    /// Removes the qualifiers of a relationship, if it has any.
    fn unqualify(&mut self, entry_key: &EntryKey) {
        let Some(bytes) = self.qualified.get(entry_key).map(|qualifiers| bytes_of(qualifiers)) else { return };
        self.qualified_bytes = self.qualified_bytes.saturating_sub(bytes);
        self.qualified.remove_mut(entry_key);
    }

    /// Removes relationships. Returns how many of them existed.
    pub(super) fn delete(&mut self, keys: &[impl Borrow<TupleKey>]) -> usize {
        let mut wanted: SmallVec<Entry, 1> = SmallVec::with_capacity(keys.len());
        for some in keys.chunks(PREFETCHED_TUPLES) {
            let some_keys = || some.iter().map(Borrow::<TupleKey>::borrow);
            if some.len() > 1 {
                self.ids.prefetch(some_keys().flat_map(|key| [&key.resource.object_id, &key.subject.object.object_id]));
            }
            let known = some_keys().filter_map(|key| self.entry_key(Probe::of(key), &mut ProbeHint::Unknown));
            wanted.extend(known.map(Entry::wanted));
        }
        if wanted.is_empty() {
            return 0;
        }
        let mut turned: SmallVec<Entry, 1> = wanted.iter().map(|entry| entry.turned()).collect();
        let Self { ids, kinds, by_resource, by_subject, .. } = self;
        let sorter = |order| EntryOrder { order, ids, kinds };
        let before = by_resource.len();
        let mut qualified = Vec::new();
        by_resource.remove(&mut wanted, sorter(ScanOrder::ByResource), |removed| {
            qualified.extend(removed.is_qualified().then(|| removed.key()));
        });
        by_subject.remove(&mut turned, sorter(ScanOrder::BySubject), |_| {});
        qualified.iter().for_each(|entry_key| self.unqualify(entry_key));
        before - self.by_resource.len()
    }

    /// Packs the relationships into as little memory as they need.
    pub(super) fn pack(&mut self) {
        let BulkLoad { mut entries, previous: _ } = std::mem::take(&mut self.loaded);
        if entries.is_empty() {
            self.by_resource = self.by_resource.packed();
            self.by_subject = self.by_subject.packed();
            return;
        }
        assert!(self.by_resource.len() == 0, "all are loaded before any other change");
        // The store's order within a group is that of the graph, and these sorts keep it: no text is compared.
        let mut turned: Vec<Entry> = entries.iter().map(|entry| entry.turned()).collect();
        turned.sort_by_key(|entry| (entry.of, entry.kind));
        self.by_subject = Tree::of(turned);
        entries.sort_by_key(|entry| (entry.of, self.kinds.relation_of(entry.kind)));
        self.by_resource = Tree::of(entries);
    }

    /// Approximate bytes of the state, the text of ids included.
    pub(super) fn bytes(&self) -> usize {
        let [texts, tables] = self.ids.bytes();
        EMPTY_BYTES + texts + tables + self.relationship_bytes()
    }

    /// Approximate bytes of the relationships, without their ids' texts and tables.
    pub(super) fn relationship_bytes(&self) -> usize {
        // What was loaded will take about as much in the trees.
        let loaded = self.loaded.entries.len() * LOADED_BYTES;
        self.by_resource.bytes() + self.by_subject.bytes() + self.qualified_bytes + loaded
    }
}

// Which relations are held.

/// Which relations of resources a graph holds, each with all of its relationships.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RelationSet {
    AllBut(BTreeSet<(TypeName, RelationName)>),
    /// These alone.
    Only(BTreeSet<(TypeName, RelationName)>),
}

impl RelationSet {
    pub fn all() -> Self {
        Self::AllBut(BTreeSet::new())
    }

    /// Whether the relationships of `relation` on resources of `resource_type` are held.
    pub fn holds(&self, resource_type: &TypeName, relation: &RelationName) -> bool {
        let is_in = |relations: &BTreeSet<(TypeName, RelationName)>| {
            !relations.is_empty() && relations.contains(&(resource_type.clone(), relation.clone()))
        };
        match self {
            Self::AllBut(relations) => !is_in(relations),
            Self::Only(relations) => is_in(relations),
        }
    }

    pub fn is_all(&self) -> bool {
        matches!(self, Self::AllBut(relations) if relations.is_empty())
    }

    pub(super) fn without(&self, resource_type: &TypeName, relation: &RelationName) -> Self {
        let gone = (resource_type.clone(), relation.clone());
        match self.clone() {
            Self::AllBut(mut relations) => {
                relations.insert(gone);
                Self::AllBut(relations)
            }
            Self::Only(mut relations) => {
                relations.remove(&gone);
                Self::Only(relations)
            }
        }
    }
}
