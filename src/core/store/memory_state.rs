//! The data structures of `MemoryStore`, the in-memory storage backend for tests, and their locking.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use serde::{Deserialize, Serialize};

use super::revision_bounds::ReadableRevisions;
use super::{ChangeRecord, MetaKey, RequestRecord, ScanOrder};
use crate::model::{
    Counter, IdempotencyKey, ModelUlid, ObjectRef, Qualifiers, RelationName, Revision, SchemaReleases, StoreId,
    StoreRecord, SubjectFilter, SubjectRef, TimestampMs, TupleFilter, TupleKey, WriteRecord,
};

/// The versions of a tuple. `None` marks a deletion.
pub(super) type Versions = BTreeMap<Revision, Option<Qualifiers>>;

/// One relation of one resource.
pub(super) type Group = (ObjectRef, RelationName);

/// The tuples of one group.
pub(super) type Subjects = BTreeMap<SubjectRef, Versions>;

/// All that a store in memory holds.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MemoryState {
    pub(super) applied: Revision,
    pub(super) oldest: Revision,
    pub(super) meta: BTreeMap<MetaKey, Vec<u8>>,
    pub(super) stores: BTreeMap<StoreId, Tenant>,
    pub(super) requests: BTreeMap<(StoreId, IdempotencyKey), RequestRecord>,
    /// `None` for a deleted store.
    pub(super) directory: BTreeMap<StoreId, Option<StoreRecord>>,
    pub(super) key_values: BTreeMap<(StoreId, Vec<u8>), Vec<u8>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Tenant {
    pub(super) tuples: BTreeMap<Group, Subjects>,
    /// The groups that name an object as a subject, or have done so. It is not saved, since `tuples` says the same.
    #[serde(skip)]
    naming: BTreeMap<ObjectRef, BTreeSet<Group>>,
    pub(super) schemas: BTreeMap<Revision, SchemaText>,
    pub(super) counters: BTreeMap<Revision, Vec<Counter>>,
    pub(super) releases: BTreeMap<Revision, Arc<SchemaReleases>>,
    /// Kept schemas, by the entries that have kept them.
    pub(super) kept: BTreeMap<Revision, SchemaText>,
    pub(super) assertions: BTreeMap<ModelUlid, Vec<u8>>,
    pub(super) changes: BTreeMap<Revision, ChangeRecord>,
    /// When versions of tuples were written, where that was kept with them.
    pub(super) write_times: BTreeMap<(TupleKey, Revision), TimestampMs>,
    /// The records of writes that are kept beside the changelog.
    pub(super) write_records: BTreeMap<Revision, WriteRecord>,
}

/// A schema, and the entry that wrote it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SchemaText {
    pub(super) written_at: Revision,
    /// The model's id, in a language that has models.
    pub(super) model: Option<ModelUlid>,
    pub(super) text: Arc<str>,
}

impl MemoryState {
    pub fn applied(&self) -> Revision {
        self.applied
    }

    /// The oldest revision that can be read.
    pub fn oldest(&self) -> Revision {
        self.oldest
    }

    pub fn meta(&self, key: MetaKey) -> Option<&[u8]> {
        self.meta.get(&key).map(Vec::as_slice)
    }

    pub(super) fn retained(&self) -> ReadableRevisions {
        ReadableRevisions { oldest: self.oldest, applied: self.applied }
    }

    /// This state with its index by subject, which is not saved. Call this on every state that was loaded.
    pub(super) fn indexed(mut self) -> Self {
        for Tenant { tuples, naming, .. } in self.stores.values_mut() {
            for (group, subjects) in tuples {
                for subject in subjects.keys() {
                    naming.entry(subject.object.clone()).or_default().insert(group.clone());
                }
            }
        }
        self
    }
}

impl Tenant {
    pub(super) fn versions(&self, key: &TupleKey) -> Option<&Versions> {
        self.tuples.get(&(key.resource.clone(), key.relation.clone()))?.get(&key.subject)
    }

    pub(super) fn write(&mut self, key: TupleKey, at: Revision, what: Option<Qualifiers>) {
        let group = (key.resource, key.relation);
        self.naming.entry(key.subject.object.clone()).or_default().insert(group.clone());
        self.tuples.entry(group).or_default().entry(key.subject).or_default().insert(at, what);
    }

    /// All groups that a scan for `filter` has to pass. If the scan has one resource or one subject, these are few: a
    /// lookup begins a scan at each step.
    pub(super) fn groups<'t>(
        &'t self,
        order: ScanOrder,
        filter: &TupleFilter,
    ) -> Box<dyn Iterator<Item = (&'t Group, &'t Subjects)> + 't> {
        let TupleFilter { resource_type, resource_id, relation, subject, .. } = filter;
        match (order, resource_type, resource_id, relation, subject) {
            (ScanOrder::ByResource, Some(object_type), Some(object_id), Some(relation), _) => {
                let resource = ObjectRef { object_type: object_type.clone(), object_id: object_id.clone() };
                Box::new(self.tuples.get_key_value(&(resource, relation.clone())).into_iter())
            }
            (ScanOrder::BySubject, _, _, _, Some(SubjectFilter { subject_type, subject_id: Some(id), .. })) => {
                let object = ObjectRef { object_type: subject_type.clone(), object_id: id.clone() };
                let groups = self.naming.get(&object).into_iter().flatten();
                Box::new(groups.filter_map(move |group| self.tuples.get_key_value(group)))
            }
            (ScanOrder::ByResource | ScanOrder::BySubject, ..) => Box::new(self.tuples.iter()),
        }
    }
}

/// The live version at `revision`, and when it was written.
pub(super) fn live_at(versions: &Versions, revision: Revision) -> Option<(Revision, &Qualifiers)> {
    let (written_at, what) = versions.range(..=revision).next_back()?;
    Some((*written_at, what.as_ref()?))
}

pub(super) fn read<T>(state: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    state.read().expect("a writer panicked half way: the state is not to be trusted")
}

pub(super) fn write<T>(state: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    state.write().expect("a writer panicked half way: the state is not to be trusted")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ObjectId;

    #[test]
    fn a_scan_with_one_resource_or_one_subject_passes_its_groups_only() {
        let object = |id: &str| ObjectRef::new("folder", id).expect("valid");
        let parent = RelationName::new("parent").expect("valid");
        let mut tenant = Tenant::default();
        for n in 0..100 {
            let subject = SubjectRef::direct(object(&format!("f{}", n + 1)));
            let key = TupleKey { resource: object(&format!("f{n}")), relation: parent.clone(), subject };
            tenant.write(key, Revision::new(1), Some(Qualifiers::default()));
        }
        let stores = BTreeMap::from([(StoreId::DEFAULT, Tenant { naming: BTreeMap::new(), ..tenant.clone() })]);
        let loaded = MemoryState { stores, ..MemoryState::default() }.indexed();
        let of_type = TupleFilter {
            resource_type: Some(object("f").object_type),
            relation: Some(parent),
            ..TupleFilter::default()
        };
        let id = |id: &str| Some(ObjectId::new(id).expect("valid"));
        let of_resource = TupleFilter { resource_id: id("f7"), ..of_type.clone() };
        let subject = SubjectFilter::exactly(&SubjectRef::direct(object("f7")));
        let of_subject = TupleFilter { subject: Some(subject), ..of_type.clone() };
        for tenant in [&tenant, &loaded.stores[&StoreId::DEFAULT]] {
            for (filter, passed) in [(&of_type, 100), (&of_resource, 1), (&of_subject, 1)] {
                assert_eq!(tenant.groups(ScanOrder::for_filter(filter), filter).count(), passed, "{filter:?}");
            }
        }
    }
}
