//! Tracks which relations each source (a database or topic that a connector reads) owns: only that source may write
//! them. The table is one metadata record, and is held in memory, since every write needs it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::model::{RelationName, SourceName, StoreId, TupleKey, TypeName, TypeRelation, limits};
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError};

use super::silence::{self, SilenceTable};
use crate::{Refusal, codec};

type RelationOwners = BTreeMap<TypeName, BTreeMap<RelationName, SourceName>>;

// An unreadable table would keep every node from starting.
const _: () = assert!(limits::SOURCES * limits::RELATIONS_PER_SOURCE * 512 <= codec::STATE_BYTES);

/// The relations that sources own, and their maximum silences, by store. The silences change each second, so a copy of the
/// table shares both parts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceTable {
    by_store: Arc<BTreeMap<StoreId, RelationOwners>>,
    pub(crate) silences: Arc<SilenceTable>,
}

impl SourceTable {
    pub(crate) fn read(store: &(impl StateStore + ?Sized)) -> Result<Self, StoreError> {
        // A read-only copy has a maximum silence without any source.
        let silences = Arc::new(silence::read(store)?);
        let Some(record) = store.meta(MetaKey::Sources)? else { return Ok(Self { silences, ..Self::default() }) };
        let by_store: BTreeMap<StoreId, RelationOwners> = codec::decode_large(&record)
            .map_err(|e| StoreError::Corrupt { location: "owners", what: e.to_string() })?;
        Ok(Self { by_store: Arc::new(by_store), silences })
    }

    /// All sources, each with its store.
    pub(crate) fn sources(&self) -> BTreeSet<(StoreId, SourceName)> {
        let of = |(store, owners): (&StoreId, &RelationOwners)| -> Vec<(StoreId, SourceName)> {
            owners.values().flat_map(BTreeMap::values).map(|name| (*store, name.clone())).collect()
        };
        self.by_store.iter().flat_map(of).collect()
    }

    pub(in crate::apply) fn has_sources(&self, store: StoreId) -> bool {
        self.by_store.contains_key(&store)
    }

    /// The source that owns a relation.
    pub(super) fn owner(&self, store: StoreId, object_type: &str, relation: &str) -> Option<&SourceName> {
        self.by_store.get(&store)?.get(object_type)?.get(relation)
    }

    /// Refuses relationships that only a source may write. Costs almost nothing in a store without sources.
    pub(in crate::apply) fn refuse<'a>(
        &self,
        store: StoreId,
        keys: impl IntoIterator<Item = &'a TupleKey>,
    ) -> Option<Refusal> {
        let owners = self.by_store.get(&store)?;
        keys.into_iter().find_map(|TupleKey { resource, relation, .. }| {
            let source = owners.get(&resource.object_type)?.get(relation)?.clone();
            let relation = TypeRelation { object_type: resource.object_type.clone(), relation: relation.clone() };
            Some(Refusal::OwnedBySource { relation, source })
        })
    }

    /// The number of sources other than this one.
    fn others(&self, store: StoreId, source: &SourceName) -> usize {
        let names = self
            .by_store
            .iter()
            .flat_map(|(of, owners)| owners.values().flat_map(BTreeMap::values).map(move |name| (*of, name)));
        let names: BTreeSet<_> = names.filter(|(of, name)| (*of, *name) != (store, source)).collect();
        names.len()
    }

    /// Whether there is room for this source beside the others.
    pub(super) fn has_room(&self, store: StoreId, source: &SourceName) -> bool {
        self.others(store, source) < limits::SOURCES
    }

    fn write<B: StateBatch>(&self, batch: &mut B) -> Result<(), StoreError> {
        batch.put_meta(MetaKey::Sources, &codec::encode(&*self.by_store))
    }
}

/// Makes `source` the owner of these relations and no others.
pub(super) fn set<'a, B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    store: StoreId,
    source: &SourceName,
    relations: impl Iterator<Item = &'a TypeRelation>,
) -> Result<(), StoreError> {
    let relations: Vec<&TypeRelation> = relations.collect();
    silence::update(batch, table, store, |limits| {
        for limit in limits.iter_mut().filter(|limit| limit.source == *source) {
            limit.relations = relations.iter().copied().cloned().collect();
        }
        limits.retain(|limit| !limit.relations.is_empty());
    })?;
    let table = Arc::make_mut(table);
    let by_store = Arc::make_mut(&mut table.by_store);
    let owners = by_store.entry(store).or_default();
    for relations in owners.values_mut() {
        relations.retain(|_, owner| owner != source);
    }
    for TypeRelation { object_type, relation } in relations {
        owners.entry(object_type.clone()).or_default().insert(relation.clone(), source.clone());
    }
    owners.retain(|_, relations| !relations.is_empty());
    if owners.is_empty() {
        by_store.remove(&store);
    }
    table.write(batch)
}

/// Removes the sources of a store that is being deleted.
pub(in crate::apply) fn forget<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<SourceTable>,
    store: StoreId,
) -> Result<(), StoreError> {
    silence::forget(batch, table, store)?;
    if !table.by_store.contains_key(&store) {
        return Ok(());
    }
    let table = Arc::make_mut(table);
    Arc::make_mut(&mut table.by_store).remove(&store);
    table.write(batch)
}
