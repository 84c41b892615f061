//! Keeps the table of running shadow tests. A *shadow* is a second schema under which a store's live checks are also
//! evaluated, without affecting clients. The table is one metadata record; the log does not hold the results of those
//! checks.
//!
//! Only running shadows are kept: a shadow is tried with current checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use quorate_core::model::{Revision, StoreId, limits};
use quorate_storage::store::{MetaKey, StateBatch, StateStore, StoreError};
use serde::{Deserialize, Serialize};

use crate::{Outcome, Refusal, SetShadow, ShadowDefinition, codec};

// Each shadow fitted in one log entry. An unreadable table would keep every node from starting.
const _: () = assert!(limits::SHADOWS * codec::RECORD_BYTES <= codec::STATE_BYTES);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shadow {
    pub since: Revision,
    /// The trial: what the shadow tests.
    pub trial: ShadowDefinition,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShadowTable {
    by_store: BTreeMap<StoreId, Arc<Shadow>>,
}

impl ShadowTable {
    pub fn of(&self, store: StoreId) -> Option<&Arc<Shadow>> {
        self.by_store.get(&store)
    }

    pub(crate) fn read<S: StateStore>(store: &S) -> Result<Self, StoreError> {
        let Some(record) = store.meta(MetaKey::Shadows)? else { return Ok(Self::default()) };
        let by_store = codec::decode_large(&record)
            .map_err(|e| StoreError::Corrupt { location: "shadows", what: e.to_string() })?;
        Ok(Self { by_store })
    }

    fn write<B: StateBatch>(&self, batch: &mut B) -> Result<(), StoreError> {
        batch.put_meta(MetaKey::Shadows, &codec::encode(&self.by_store))
    }
}

/// Starts, replaces or ends the shadow of a store at `at`.
pub(super) fn set<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<ShadowTable>,
    at: Revision,
    set: &SetShadow,
) -> Result<Outcome, StoreError> {
    let Some(trial) = &set.trial else {
        forget(batch, table, set.store)?;
        return Ok(Outcome::Done);
    };
    if table.of(set.store).is_none() && table.by_store.len() >= limits::SHADOWS {
        return Ok(Outcome::Refused(Refusal::TooManyShadows { limit: limits::SHADOWS as u64 }));
    }
    let table = Arc::make_mut(table);
    table.by_store.insert(set.store, Arc::new(Shadow { since: at, trial: trial.clone() }));
    table.write(batch)?;
    Ok(Outcome::Done)
}

/// Ends the shadow of a store, if there is one.
pub(super) fn forget<B: StateBatch>(
    batch: &mut B,
    table: &mut Arc<ShadowTable>,
    store: StoreId,
) -> Result<(), StoreError> {
    if table.of(store).is_none() {
        return Ok(());
    }
    let table = Arc::make_mut(table);
    table.by_store.remove(&store);
    table.write(batch)
}

/// The shadows that this node has applied, for code that answers checks. Without any shadow, a lookup costs one read of
/// memory.
#[derive(Debug, Default)]
pub struct RunningShadows {
    any: AtomicBool,
    table: RwLock<Arc<ShadowTable>>,
}

impl RunningShadows {
    pub fn of(&self, store: StoreId) -> Option<Arc<Shadow>> {
        if !self.any.load(Ordering::Relaxed) {
            return None;
        }
        self.table.read().of(store).cloned()
    }

    pub fn follow(&self, table: &Arc<ShadowTable>) {
        if Arc::ptr_eq(&self.table.read(), table) {
            return;
        }
        let mut known = self.table.write();
        *known = Arc::clone(table);
        self.any.store(!table.by_store.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Language, RolloutShare};
    use quorate_storage::store::MemoryStore;

    use super::*;

    #[test]
    fn the_largest_table_can_be_read_again() {
        let text = " ".repeat(limits::SCHEMA_BYTES);
        let trial =
            ShadowDefinition { name: "next.zed".into(), language: Language::Spicedb, text, share: RolloutShare::WHOLE };
        let shadow = Arc::new(Shadow { since: Revision::new(1), trial });
        let stores = (1..).map(StoreId::new).take(limits::SHADOWS);
        let table = ShadowTable { by_store: stores.map(|store| (store, Arc::clone(&shadow))).collect() };
        let store = MemoryStore::new();
        let mut batch = store.batch();
        table.write(&mut batch).unwrap();
        batch.commit(Revision::new(1)).unwrap();
        assert!(ShadowTable::read(&store).unwrap() == table);
    }
}
