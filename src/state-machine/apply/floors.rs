//! Stores the floors of all stores. A floor is the minimum consistency level of queries about an object type. The
//! floors are one metadata record, replaced by compare-and-set. The state machine does not interpret them.
//!
//! Only the floors in force are kept, since a floor applies to current requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::model::{Floors, Revision, StoreId, limits};
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError};

use crate::{Outcome, Refusal, SetFloors, codec};

/// The floors in force, by store. Cheap to copy and to look up.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FloorTable {
    by_store: BTreeMap<StoreId, Arc<Floors>>,
    none: Arc<Floors>,
}

impl FloorTable {
    pub fn of(&self, store: StoreId) -> &Arc<Floors> {
        self.by_store.get(&store).unwrap_or(&self.none)
    }

    pub fn read<S: StateStore>(store: &S) -> Result<Self, StoreError> {
        let Some(record) = store.meta(MetaKey::Floors)? else { return Ok(Self::default()) };
        let by_store =
            codec::decode(&record).map_err(|e| StoreError::Corrupt { location: "floors", what: e.to_string() })?;
        Ok(Self { by_store, none: Arc::default() })
    }
}

/// Replaces the floors of a store at `at`, if they have not changed since the caller read them.
pub(super) fn set<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<FloorTable>,
    at: Revision,
    set: &SetFloors,
) -> Result<Outcome, StoreError> {
    let current = table.of(set.store).version;
    if current != set.replaces {
        return Ok(Outcome::Refused(Refusal::FloorsChanged { current }));
    }
    if set.store != StoreId::DEFAULT {
        let others = table.by_store.iter().filter(|(store, _)| ![set.store, StoreId::DEFAULT].contains(store));
        let count = set.floors.len() + others.map(|(_, floors)| floors.by_type.len()).sum::<usize>();
        if count > limits::FLOORS_OF_OTHER_STORES {
            let limit = limits::FLOORS_OF_OTHER_STORES as u64;
            return Ok(Outcome::Refused(Refusal::TooManyFloors { limit }));
        }
    }
    let floors = Floors { version: at, by_type: set.floors.clone() };
    let table = Arc::make_mut(table);
    table.by_store.insert(set.store, Arc::new(floors));
    batch.put_meta(MetaKey::Floors, &codec::encode(&table.by_store))?;
    Ok(Outcome::Done)
}

/// Removes the floors of a store.
pub(super) fn forget<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<FloorTable>,
    store: StoreId,
) -> Result<(), StoreError> {
    if !table.by_store.contains_key(&store) {
        return Ok(());
    }
    let table = Arc::make_mut(table);
    table.by_store.remove(&store);
    batch.put_meta(MetaKey::Floors, &codec::encode(&table.by_store))
}
