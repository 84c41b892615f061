//! Admits the *cluster keys*: the API keys that are part of the replicated state.
//!
//! A key is read from the state at its first use, and then stays in memory. The state names the last entry that took rights from
//! any key, and what was read before that entry is read again. So nothing has to be rebuilt at a start or after a snapshot.
//!
//! Invariant: a node decides about a cluster key only while its state is within the maximum staleness. A removal waits that long
//! for a silent node.
//!
//! Invariant: no refusal is remembered, since the key may be created next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use foldhash::HashMap;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use quorate_core::model::{ClusterKeyRecord, Error, Revision, StoreName, StoreRef, StoreUlid};
use quorate_core::mutant::Mutant;

use super::hashed_key::HashedKey;
use super::{Denied, KeyEntry, KeyHolder, RateLimits, Scope};

/// The replicated state of a node, as its keyring needs it.
pub trait ClusterKeySource: Send + Sync {
    /// The last entry that took rights from a key. Fails with `Unavailable` while the node must not decide about cluster keys.
    fn last_removal(&self) -> Result<Revision, Error>;

    fn with_hash(&self, hash: &[u8; 32]) -> Result<Option<ClusterKeyRecord>, Error>;

    fn named(&self, name: &str) -> Result<Option<ClusterKeyRecord>, Error>;

    fn store_name(&self, store: StoreUlid) -> Option<StoreName>;

    /// Waits until the node has applied all that was acknowledged before.
    fn catch_up(&self) -> BoxFuture<'static, Result<(), Error>>;
}

pub(super) struct ClusterRing {
    pub(super) source: Box<dyn ClusterKeySource>,
    /// The limits for keys that have none of their own.
    rate_limits: RateLimits,
    used: RwLock<HashMap<[u8; 32], Arc<UsedKey>>>,
    /// The last uses before this process started, by name.
    earlier_uses: Mutex<BTreeMap<String, u64>>,
    /// The last removal when removed keys were last forgotten.
    pruned_at: Mutex<Option<Revision>>,
}

struct UsedKey {
    record: ClusterKeyRecord,
    key: HashedKey,
    /// The index of the last removal before the record was last read.
    read_after: AtomicU64,
}

impl ClusterRing {
    pub(super) fn new(source: Box<dyn ClusterKeySource>, rate_limits: RateLimits, uses: BTreeMap<String, u64>) -> Self {
        Self {
            source,
            rate_limits,
            used: RwLock::default(),
            earlier_uses: Mutex::new(uses),
            pruned_at: Mutex::default(),
        }
    }

    pub(super) fn admit(&self, hash: blake3::Hash, needs: Scope) -> Result<KeyHolder, Denied> {
        self.find(hash).map_err(Denied::Undecided)?.ok_or(Denied::Wrong)?.key.admit(needs)
    }

    /// What to wait for before [`Self::admit`], unless this node can accept the key now.
    pub(super) fn pending(&self, hash: blake3::Hash) -> Option<BoxFuture<'static, Result<(), Error>>> {
        match self.find(hash) {
            Ok(Some(_)) => None,
            Ok(None) if Mutant::NewKeyRefused.is_on() => None,
            Ok(None) | Err(_) => Some(self.source.catch_up()),
        }
    }

    fn find(&self, hash: blake3::Hash) -> Result<Option<Arc<UsedKey>>, Error> {
        let last_removal = self.source.last_removal()?.index();
        let known = self.used.read().get(hash.as_bytes()).cloned();
        let is_current = |known: &Arc<UsedKey>| known.read_after.load(Relaxed) >= last_removal;
        if known.as_ref().is_some_and(|known| is_current(known) || Mutant::RemovedKeyWorks.is_on()) {
            return Ok(known);
        }
        let Some(record) = self.source.with_hash(hash.as_bytes())? else { return Ok(None) };
        let mut used = self.used.write();
        let before = used.get(hash.as_bytes()).filter(|known| known.record.id == record.id);
        if let Some(same) = before.filter(|known| known.record == record) {
            same.read_after.fetch_max(last_removal, Relaxed);
            return Ok(Some(Arc::clone(same)));
        }
        let key = self.load(&record, hash, before.map(|known| &known.key));
        let new = Arc::new(UsedKey { record, key, read_after: AtomicU64::new(last_removal) });
        used.insert(*hash.as_bytes(), Arc::clone(&new));
        Ok(Some(new))
    }

    fn load(&self, record: &ClusterKeyRecord, hash: blake3::Hash, before: Option<&HashedKey>) -> HashedKey {
        let mut key = HashedKey::from_entry(KeyEntry::from(&record.key), hash, self.rate_limits, before);
        let named = |store: &StoreRef| match store {
            StoreRef::Ulid(id) => self.source.store_name(*id).map_or_else(|| store.clone(), StoreRef::Name),
            StoreRef::Name(_) => store.clone(),
        };
        for (_, holder) in &mut key.holders {
            holder.cluster_key = Some(record.id);
            holder.store_names = holder.stores.as_ref().map(|stores| stores.iter().map(named).collect());
        }
        key
    }

    /// Frees the memory of removed keys. Reads the state for each used key, if any key was removed since the last call.
    pub(super) fn forget_removed(&self) {
        let Ok(last_removal) = self.source.last_removal() else { return };
        if self.pruned_at.lock().replace(last_removal) == Some(last_removal) || Mutant::RemovedKeyWorks.is_on() {
            return;
        }
        let is_gone = |found: Result<Option<ClusterKeyRecord>, Error>| found.is_ok_and(|found| found.is_none());
        let hashes: Vec<[u8; 32]> = self.used.read().keys().copied().collect();
        for hash in hashes.iter().filter(|hash| is_gone(self.source.with_hash(hash))) {
            self.used.write().remove(hash);
        }
        self.earlier_uses.lock().retain(|name, _| !is_gone(self.source.named(name)));
    }

    /// When each key was last presented, in seconds since 1970.
    pub(super) fn uses(&self) -> BTreeMap<String, u64> {
        let mut uses = self.earlier_uses.lock().clone();
        let used: Vec<Arc<UsedKey>> = self.used.read().values().cloned().collect();
        for (key, time_s) in used.iter().filter_map(|known| Some((&known.key, known.key.last_use.get()?))) {
            let last = uses.entry(key.name.to_string()).or_default();
            *last = time_s.max(*last);
        }
        uses
    }

    /// The limits of enforcement points, of those keys that this node has admitted.
    pub(super) fn point_limits(&self) -> Vec<(String, usize)> {
        self.used.read().values().filter_map(|known| known.key.point_limit()).collect()
    }
}
