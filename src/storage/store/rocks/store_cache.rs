//! Caches the catalog records of stores (the namespaces of tenants): each request that names a store looks it up, and
//! should not have to read the database for that.
//!
//! The cache holds only existing stores, and a deletion removes its store. So it never returns a store that is deleted in
//! the published state, and the limit of stores bounds its size.

use foldhash::HashMap;
use parking_lot::RwLock;
use quorate_core::model::{StoreId, StoreRecord, StoreRef};

use super::super::StoreError;

/// The cache of stores; see the module's documentation.
#[derive(Default)]
pub(super) struct StoreCache(RwLock<CachedStores>);

#[derive(Default)]
struct CachedStores {
    called: HashMap<StoreRef, StoreRecord>,
    /// The keys of `called` for each store: its name, its id, or both.
    numbers: HashMap<StoreId, Vec<StoreRef>>,
    /// The number of deletions so far. Results read before a deletion must not be cached after it.
    deletions: u64,
}

impl StoreCache {
    /// Returns the store `called`, from the cache or else from `find`, whose result is cached.
    pub(super) fn find(
        &self,
        called: &StoreRef,
        find: impl FnOnce() -> Result<Option<StoreRecord>, StoreError>,
    ) -> Result<Option<StoreRecord>, StoreError> {
        let deletions = {
            let known = self.0.read();
            if let Some(found) = known.called.get(called) {
                return Ok(Some(found.clone()));
            }
            known.deletions
        };
        let found = find()?;
        if let Some(store) = &found {
            self.keep(called, store, deletions);
        }
        Ok(found)
    }

    /// Whether the store with this number is cached, and so exists.
    pub(super) fn has(&self, store: StoreId) -> bool {
        self.0.read().numbers.contains_key(&store)
    }

    /// Removes a store that is deleted or renamed. Must be called after the write, but before it is published.
    pub(super) fn forget(&self, store: StoreId) {
        let mut known = self.0.write();
        known.deletions += 1;
        for called in known.numbers.remove(&store).unwrap_or_default() {
            known.called.remove(&called);
        }
    }

    fn keep(&self, called: &StoreRef, store: &StoreRecord, deletions: u64) {
        let mut known = self.0.write();
        if known.deletions != deletions {
            return;
        }
        known.called.insert(called.clone(), store.clone());
        let keys = known.numbers.entry(store.id).or_default();
        if !keys.contains(called) {
            keys.push(called.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::StoreUlid;

    use super::*;

    #[test]
    fn a_store_that_was_read_before_a_deletion_is_not_cached_after_it() {
        let known = StoreCache::default();
        let store = StoreRecord { id: StoreId::new(7), ..StoreRecord::of_default() };
        let called = StoreRef::Ulid(StoreUlid::DEFAULT);
        let unread = || -> Result<Option<StoreRecord>, StoreError> { panic!("it is known") };
        assert_eq!(known.find(&called, || Ok(None)).expect("read"), None);
        assert!(!known.has(store.id), "what is not there may come");
        assert_eq!(known.find(&called, || Ok(Some(store.clone()))).expect("read").as_ref(), Some(&store));
        assert_eq!(known.find(&called, unread).expect("known").as_ref(), Some(&store));
        assert!(known.has(store.id));
        known.forget(store.id);
        assert!(!known.has(store.id));
        let late = || {
            known.forget(store.id);
            Ok(Some(store.clone()))
        };
        assert!(known.find(&called, late).expect("read").is_some());
        assert!(!known.has(store.id), "it was deleted while it was read");
    }

    #[test]
    fn the_cache_keeps_all_stores_and_a_deletion_removes_only_its_own() {
        let known = StoreCache::default();
        for number in 1..=10_000_usize {
            let id = StoreId::new(u32::try_from(number).expect("few"));
            let called = StoreRef::Ulid(StoreUlid::from_bytes((number as u128).to_be_bytes()));
            known.find(&called, || Ok(Some(StoreRecord { id, ..StoreRecord::of_default() }))).expect("read");
        }
        known.forget(StoreId::new(7));
        assert_eq!(known.0.read().called.len(), 9_999);
    }
}
