//! The test server's table of stores, one for each API key. A store is created when its key is first used. The number
//! of stores is limited, and the least recently used one is dropped for a new one.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_api::{KeyServices, KeyServicesProvider};
use quorate_core::model::{Error, ErrorCode};
use quorate_service::Services;
use quorate_storage::store::MemoryStore;

use super::admin::StoreAdmin;
use super::key_store::TestStore;

/// Limit of keys whose store was dropped, and that have not got the error yet. Beyond it, all are forgotten.
const MAX_DROPPED_KEYS: usize = 100_000;

/// Only hashes of keys are kept, as everywhere.
type KeyHash = [u8; 32];

pub(super) struct TestStores {
    /// Its threads serve all stores.
    shared: Arc<Services>,
    /// What each store is a copy of at first.
    template: Arc<MemoryStore>,
    address: String,
    max_stores: usize,
    table: Mutex<StoreTable>,
}

#[derive(Default)]
struct StoreTable {
    calls: u64,
    kept: HashMap<KeyHash, CachedStore>,
    dropped: HashSet<KeyHash>,
}

struct CachedStore {
    services: Arc<Services>,
    own: Arc<KeyServices>,
    last_call: u64,
}

impl TestStores {
    /// Starts without stores, and never has more than `max_stores`.
    pub(super) fn new(shared: Arc<Services>, template: Arc<MemoryStore>, address: String, max_stores: usize) -> Self {
        Self { shared, template, address, max_stores: max_stores.max(1), table: Mutex::default() }
    }

    fn begin(&self, now: u64) -> Result<CachedStore, Error> {
        let services = Arc::new(self.shared.beside());
        let store = TestStore::begin(&services, Arc::new(self.template.fork()))?;
        let admin = Arc::new(StoreAdmin::new(store, self.address.clone()));
        let own = Arc::new(KeyServices::new(Arc::clone(&services), admin));
        Ok(CachedStore { services, own, last_call: now })
    }
}

impl KeyServicesProvider for TestStores {
    fn services(&self, key: &str) -> Result<Arc<KeyServices>, Error> {
        let hash = *blake3::hash(key.as_bytes()).as_bytes();
        let table = &mut *self.table.lock();
        table.calls += 1;
        let now = table.calls;
        if let Some(kept) = table.kept.get_mut(&hash) {
            kept.last_call = now;
            return Ok(Arc::clone(&kept.own));
        }
        // Reported once: an empty store in mid-test would look like a fault of the test; the next run wants one.
        if table.dropped.remove(&hash) {
            let message = format!(
                "the store of this key was dropped, because {} others were used since; the next call starts a new \
                 one (--stores keeps more)",
                self.max_stores
            );
            return Err(Error::new(ErrorCode::WrongState, message));
        }
        if table.kept.len() >= self.max_stores {
            table.drop_oldest();
        }
        let kept = table.kept.entry(hash).insert_entry(self.begin(now)?);
        Ok(Arc::clone(&kept.get().own))
    }
}

impl StoreTable {
    fn drop_oldest(&mut self) {
        let oldest = self.kept.iter().min_by_key(|(_, kept)| kept.last_call).map(|(hash, _)| *hash);
        let Some((hash, kept)) = oldest.and_then(|hash| self.kept.remove_entry(&hash)) else { return };
        // Ends the watches of the store with an error.
        kept.services.stop();
        if self.dropped.len() >= MAX_DROPPED_KEYS {
            self.dropped.clear();
        }
        self.dropped.insert(hash);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_service::ServiceLimits;

    use super::*;

    fn stores(max_stores: usize) -> TestStores {
        let wait = Duration::from_secs(20);
        let limits = ServiceLimits { concurrent_evaluations: 1, evaluation_wait: wait, request_timeout: wait };
        TestStores::new(Arc::new(Services::new(limits)), Arc::default(), "127.0.0.1:1".into(), max_stores)
    }

    #[tokio::test]
    async fn a_key_keeps_its_store_until_others_need_the_room() {
        let stores = stores(2);
        let find = |key: &str| stores.services(key);
        let first = find("a").expect("made");
        let second = find("b").expect("made");
        assert!(!Arc::ptr_eq(&first, &second), "each its own");
        assert!(Arc::ptr_eq(&first, &find("a").expect("kept")), "the same each time");
        find("c").expect("there is room: b was not used for longest");
        assert!(Arc::ptr_eq(&first, &find("a").expect("kept")));
        let told = find("b").map(drop).expect_err("its data is gone");
        assert!(told.code == ErrorCode::WrongState && told.message.contains("--stores"), "{told:?}");
        assert!(!Arc::ptr_eq(&second, &find("b").expect("a new one")), "told once");
        assert_eq!(stores.table.lock().kept.len(), 2);
    }
}
