//! Writes to the database through one RocksDB write batch, with an in-memory overlay through which the batch reads its
//! own writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};
use quorate_core::model::{
    Counter, IdempotencyKey, ModelUlid, Qualifiers, Revision, SchemaReleases, StoreId, StoreName, StoreRecord,
    TimestampMs, TupleKey, WriteRecord,
};
use quorate_core::mutant::Mutant;
use rocksdb::WriteBatch;

use super::super::revision_bounds::WriteOrder;
use super::super::writer::WriterPermit;
use super::super::{
    ChangeRecord, MetaKey, ModelBatch, RequestRecord, ScanOrder, StateBatch, StorageTier, StoreChange, StoreError,
    codec,
};
use super::database::engine;
use super::instance::DatabaseInstance;
use super::keys::{self, MetaRecord};
use super::mvcc::{self, LATEST};
use super::options::Family;
use super::tuple_overlay::TupleOverlay;
use super::values::SchemaValue;
use super::{
    expiration_index, idempotency, key_values, openfga_models, schema_releases, store_catalog, values, write_times,
};

/// Room for the records of a small batch.
const USUAL_BATCH_BYTES: usize = 1000;
/// At least what the two versions of a tuple add to a batch, beside their names and qualifiers.
const VERSIONS_BYTES: usize = 80;

/// The open batch of a [`RocksStore`](super::RocksStore).
pub struct RocksBatch<'a> {
    generation: Arc<DatabaseInstance>,
    batch: WriteBatch,
    /// The room that `batch` was created with.
    reserved_bytes: usize,
    tuples: TupleOverlay,
    /// Deleted tuples that `tuples` may lack. They are added before the batch reads the engine again, which is rare.
    deleted: Vec<(StoreId, Arc<Vec<TupleKey>>)>,
    schemas: BTreeMap<StoreId, Revision>,
    models: BTreeSet<(StoreId, ModelUlid)>,
    counters: BTreeMap<StoreId, Vec<Counter>>,
    releases: BTreeMap<StoreId, schema_releases::DatedReleases>,
    /// Requests read and written so far; `None` if the request was removed.
    requests: HashMap<(StoreId, IdempotencyKey), Option<RequestRecord>>,
    /// The remembered requests among them, in order.
    request_order: BTreeSet<(Revision, StoreId, IdempotencyKey)>,
    /// Entries of the key-value tables read so far, by key; `None` if the key has no value.
    read_values: HashMap<Vec<u8>, Option<Vec<u8>>>,
    /// Those written so far. The commit writes each once, however many entries of the log have changed it.
    written_values: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Whether tuples are indexed by expiration time.
    expirations: bool,
    /// The last revision whose time is unknown, if this batch begins to keep the times of writes.
    write_times: Option<Revision>,
    /// The stores that are deleted or renamed.
    outdated_stores: Vec<StoreId>,
    order: WriteOrder,
    permit: WriterPermit<'a>,
}

impl<'a> RocksBatch<'a> {
    pub(super) fn new(generation: Arc<DatabaseInstance>, permit: WriterPermit<'a>) -> Self {
        let order = WriteOrder::above(generation.retained());
        let expirations = generation.indexes_expirations();
        let batch = WriteBatch::default();
        let tuples = std::mem::take(&mut *generation.spare_overlay());
        let schemas = BTreeMap::new();
        let counters = BTreeMap::new();
        let releases = BTreeMap::new();
        let requests = HashMap::new();
        let request_order = BTreeSet::new();
        Self {
            generation,
            batch,
            reserved_bytes: 0,
            tuples,
            deleted: Vec::new(),
            schemas,
            models: BTreeSet::new(),
            counters,
            releases,
            requests,
            request_order,
            read_values: HashMap::new(),
            written_values: BTreeMap::new(),
            expirations,
            write_times: None,
            outdated_stores: Vec::new(),
            order,
            permit,
        }
    }

    /// Adds a version of the tuple in `slot` of the overlay, and notes it there and in the index of expirations.
    fn add_version(
        &mut self,
        slot: usize,
        store: StoreId,
        at: Revision,
        key: &TupleKey,
        what: Option<&Qualifiers>,
        value: &[u8],
    ) {
        self.tuples.add_version(Some(slot), store, at, key, value);
        let before = std::mem::replace(self.tuples.live(slot), what.map(|qualifiers| (at, qualifiers.clone())));
        if self.expirations {
            let entry = |(at, qualifiers): (Revision, &Qualifiers)| {
                let version = || keys::tuple_key(store, ScanOrder::ByResource, key, at);
                qualifiers.expires_at.map(|expires_at| expiration_index::entry(expires_at, &version()))
            };
            // The replaced version is known here, so its entry can be removed now, and no scan finds it later.
            if let Some(before) = before.as_ref().and_then(|(at, it)| entry((*at, it))) {
                self.batch.delete_cf(self.generation.handle(Family::Meta), before);
            }
            if let Some(entry) = what.and_then(|qualifiers| entry((at, qualifiers))) {
                self.batch.put_cf(self.generation.handle(Family::Meta), entry, []);
            }
        }
    }

    /// Makes room in a batch that is still empty. Growing would copy a large batch, into fresh memory; room that is never touched
    /// costs nothing.
    fn reserve(&mut self, bytes: usize) {
        if bytes > self.reserved_bytes && self.batch.is_empty() {
            self.reserved_bytes = USUAL_BATCH_BYTES + bytes;
            self.batch = WriteBatch::with_capacity_bytes(self.reserved_bytes);
        }
    }

    /// Adds `deleted` to `tuples`. Whatever is there already is as new, or newer.
    fn remember_deleted(&mut self) {
        for (store, keys) in std::mem::take(&mut self.deleted) {
            for key in keys.iter() {
                self.tuples.find_or_add(store, key);
            }
        }
    }
}

/// The record that stores `key`.
pub(super) fn meta_record(key: MetaKey) -> MetaRecord {
    match key {
        MetaKey::Applied => MetaRecord::Applied,
        MetaKey::Identity => MetaRecord::Identity,
        MetaKey::Cluster => MetaRecord::Cluster,
        MetaKey::Floors => MetaRecord::Floors,
        MetaKey::Settings => MetaRecord::Settings,
        MetaKey::Stores => MetaRecord::Stores,
        MetaKey::Shadows => MetaRecord::Shadows,
        MetaKey::Sources => MetaRecord::Sources,
        MetaKey::Points => MetaRecord::Points,
        MetaKey::UnawaitedPoints => MetaRecord::UnawaitedPoints,
        MetaKey::ReadLeases => MetaRecord::ReadLeases,
    }
}

impl ModelBatch for RocksBatch<'_> {
    fn has_model(&mut self, store: StoreId, id: ModelUlid) -> Result<bool, StoreError> {
        Ok(self.models.contains(&(store, id)) || openfga_models::find(&self.generation, store, id)?.is_some())
    }

    fn put_model(
        &mut self,
        store: StoreId,
        at: Revision,
        written_at: Revision,
        id: ModelUlid,
        text: &str,
    ) -> Result<(), StoreError> {
        self.order.note(at);
        openfga_models::put(&self.generation, &mut self.batch, store, at, written_at, id, text);
        self.schemas.insert(store, at);
        self.models.insert((store, id));
        Ok(())
    }

    fn put_assertions(&mut self, store: StoreId, at: Revision, id: ModelUlid, bytes: &[u8]) -> Result<(), StoreError> {
        self.order.note(at);
        openfga_models::put_assertions(&self.generation, &mut self.batch, store, id, bytes);
        Ok(())
    }
}

impl StateBatch for RocksBatch<'_> {
    fn lookup_written(&mut self, store: StoreId, key: &TupleKey) -> Result<Option<(Revision, Qualifiers)>, StoreError> {
        if !self.deleted.is_empty() && self.tuples.find(store, key).is_none() {
            self.remember_deleted();
        }
        let (slot, is_new) = self.tuples.find_or_add_near(1, store, key);
        if is_new {
            *self.tuples.live(slot) = mvcc::newest(self.generation.db(), store, key, LATEST, StorageTier::Disk)?;
        }
        Ok(self.tuples.live(slot).clone())
    }

    fn other_values(
        &mut self,
        store: StoreId,
        values: &mut dyn Iterator<Item = &TupleKey>,
    ) -> Result<Vec<TupleKey>, StoreError> {
        self.generation.attributes().other_values(self.generation.db(), store, values)
    }

    fn value(&mut self, store: StoreId, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let disk_key = key_values::disk_key(store, key);
        if let Some(known) = self.written_values.get(&disk_key).or_else(|| self.read_values.get(&disk_key)) {
            return Ok(known.clone());
        }
        let found = key_values::get(&self.generation, &disk_key)?;
        self.read_values.insert(disk_key, found.clone());
        Ok(found)
    }

    fn cached_value(&mut self, store: StoreId, key: u8) -> Result<Option<Vec<u8>>, StoreError> {
        let disk_key = key_values::disk_key(store, &[key]);
        match self.written_values.get(&disk_key) {
            Some(own) => Ok(own.clone()),
            None => self.generation.values().get(&self.generation, disk_key),
        }
    }

    fn prefetch_values(&mut self, store: StoreId, keys: Vec<Vec<u8>>) -> Result<(), StoreError> {
        let disk_keys = keys.iter().map(|key| key_values::disk_key(store, key));
        let mut disk_keys: Vec<Vec<u8>> =
            disk_keys.filter(|disk_key| !self.read_values.contains_key(disk_key)).collect();
        disk_keys.sort_unstable();
        disk_keys.dedup();
        let found = key_values::get_all(&self.generation, &disk_keys)?;
        self.read_values.extend(disk_keys.into_iter().zip(found));
        Ok(())
    }

    fn put_value(&mut self, store: StoreId, key: &[u8], value: Option<&[u8]>) -> Result<(), StoreError> {
        self.written_values.insert(key_values::disk_key(store, key), value.map(<[u8]>::to_vec));
        Ok(())
    }

    fn fetch(&mut self, keys: &mut dyn Iterator<Item = (StoreId, &TupleKey)>) -> Result<(), StoreError> {
        self.remember_deleted();
        self.tuples.prefetch(&self.generation, keys)?;
        // Most tuples are fetched in order to be written: in both orders with their values, and to the changelog.
        self.reserve(4 * self.tuples.key_bytes());
        Ok(())
    }

    fn schema_revision(&mut self, store: StoreId) -> Result<Option<Revision>, StoreError> {
        match self.schemas.get(&store) {
            Some(own) => Ok(Some(*own)),
            None => self.generation.newest_schema(store),
        }
    }

    fn releases(&mut self, store: StoreId) -> Result<Option<Arc<SchemaReleases>>, StoreError> {
        let newest = match self.releases.get(&store) {
            Some(own) => Some(own.clone()),
            None => self.generation.newest_releases(store)?,
        };
        Ok(newest.map(|(_, releases)| releases))
    }

    fn counters(&mut self, store: StoreId) -> Result<Vec<Counter>, StoreError> {
        match self.counters.get(&store) {
            Some(own) => Ok(own.clone()),
            None => mvcc::newest_counters(self.generation.db(), store, LATEST),
        }
    }

    fn request(&mut self, store: StoreId, key: &IdempotencyKey) -> Result<Option<RequestRecord>, StoreError> {
        match self.requests.get(&(store, key.clone())) {
            Some(own) => Ok(own.clone()),
            None => idempotency::remembered(self.generation.db(), store, key),
        }
    }

    fn oldest_request(
        &mut self,
        from: Revision,
    ) -> Result<Option<(StoreId, IdempotencyKey, RequestRecord)>, StoreError> {
        let touched = |store: StoreId, key: &IdempotencyKey| self.requests.contains_key(&(store, key.clone()));
        let stored = idempotency::oldest(self.generation.db(), from, touched)?;
        let own = self.request_order.iter().find(|(at, ..)| *at >= from).cloned();
        let Some((_, store, key)) = own.into_iter().chain(stored).min() else { return Ok(None) };
        let missing =
            || StoreError::Corrupt { location: "requests", what: "one that has a place in the order is gone".into() };
        let record = self.request(store, &key)?.ok_or_else(missing)?;
        Ok(Some((store, key, record)))
    }

    fn put_store(&mut self, store: &StoreRecord) -> Result<(), StoreError> {
        self.order.note(store.created_at);
        store_catalog::put(&self.generation, &mut self.batch, store);
        Ok(())
    }

    fn rename_store(&mut self, store: &StoreRecord, name: &StoreName) -> Result<(), StoreError> {
        store_catalog::rename(&self.generation, &mut self.batch, store, name);
        self.outdated_stores.push(store.id);
        Ok(())
    }

    fn delete_store(&mut self, at: Revision, store: &StoreRecord) -> Result<(), StoreError> {
        self.order.note(at);
        store_catalog::delete(&self.generation, &mut self.batch, at, store);
        self.outdated_stores.push(store.id);
        self.permit.note(store.id, at, StoreChange::DeleteStore);
        Ok(())
    }

    fn put_unreported(
        &mut self,
        store: StoreId,
        at: Revision,
        key: &TupleKey,
        qualifiers: Option<&Qualifiers>,
        time: Option<TimestampMs>,
    ) -> Result<(), StoreError> {
        let value = values::encode_version(qualifiers, time)?;
        self.order.note(at);
        let (slot, _) = self.tuples.find_or_add_near(0, store, key);
        self.add_version(slot, store, at, key, qualifiers, &value);
        Ok(())
    }

    fn report(&mut self, store: StoreId, at: Revision, change: StoreChange) {
        self.permit.note(store, at, change);
    }

    fn delete_all(&mut self, store: StoreId, at: Revision, keys: Vec<TupleKey>) -> Result<(), StoreError> {
        if keys.is_empty() {
            return Ok(());
        }
        self.order.note(at);
        let tombstone = values::encode_version(None, None)?;
        self.tuples.reserve_versions(&keys, &tombstone);
        for key in &keys {
            match self.tuples.find(store, key) {
                Some(slot) => self.add_version(slot, store, at, key, None, &tombstone),
                None => self.tuples.add_version(None, store, at, key, &tombstone),
            }
        }
        let keys = Arc::new(keys);
        self.permit.note(store, at, StoreChange::DeleteAll(Arc::clone(&keys)));
        self.deleted.push((store, keys));
        Ok(())
    }

    fn index_expirations(&mut self) -> Result<(), StoreError> {
        if !self.expirations {
            let record = MetaRecord::Expirations.key();
            self.batch.put_cf(self.generation.handle(Family::Meta), record, expiration_index::INITIAL_PROGRESS);
            self.expirations = true;
        }
        Ok(())
    }

    fn keep_write_times(&mut self) -> Result<(), StoreError> {
        if self.generation.write_times().or(self.write_times).is_none() {
            let unknown = self.order.oldest();
            write_times::keep(&self.generation, &mut self.batch, unknown);
            self.write_times = Some(unknown);
        }
        Ok(())
    }

    fn enforce_schema(
        &mut self,
        store: StoreId,
        at: Revision,
        written_at: Revision,
        text: &str,
    ) -> Result<(), StoreError> {
        self.order.note(at);
        let value = values::encode_schema(&SchemaValue::new(at, written_at, text));
        self.batch.put_cf(self.generation.handle(Family::Schemas), keys::version_key(store, at), value);
        self.schemas.insert(store, at);
        Ok(())
    }

    fn keep_schema(
        &mut self,
        store: StoreId,
        at: Revision,
        written_at: Revision,
        text: &str,
    ) -> Result<(), StoreError> {
        self.order.note(at);
        schema_releases::put_text(self.generation.db(), &mut self.batch, store, at, written_at, text);
        Ok(())
    }

    fn put_releases(&mut self, store: StoreId, at: Revision, releases: &SchemaReleases) -> Result<(), StoreError> {
        self.order.note(at);
        schema_releases::put(self.generation.db(), &mut self.batch, store, at, releases)?;
        self.releases.insert(store, (at, Arc::new(releases.clone())));
        Ok(())
    }

    fn put_counters(&mut self, store: StoreId, at: Revision, counters: &[Counter]) -> Result<(), StoreError> {
        self.order.note(at);
        let family = self.generation.handle(Family::Counters);
        self.batch.put_cf(family, keys::version_key(store, at), codec::encode_counters(counters)?);
        self.counters.insert(store, counters.to_vec());
        Ok(())
    }

    fn put_change(&mut self, store: StoreId, at: Revision, change: &ChangeRecord) -> Result<(), StoreError> {
        self.order.note(at);
        let record = codec::encode_change(change)?;
        self.reserve(3 * record.len() + VERSIONS_BYTES * change.updates.len());
        self.batch.put_cf(self.generation.handle(Family::Changelog), keys::change_key(store, at), record);
        self.permit.note(store, at, StoreChange::Logged);
        Ok(())
    }

    fn put_write_record(&mut self, store: StoreId, at: Revision, record: &WriteRecord) -> Result<(), StoreError> {
        self.order.note(at);
        // This write has no tuple version whose removal would ever count its record down.
        write_times::keep_record(&self.generation, &mut self.batch, store, at, 1, record)
    }

    fn put_request(&mut self, store: StoreId, key: &IdempotencyKey, record: &RequestRecord) -> Result<(), StoreError> {
        self.order.note(record.at);
        self.forget_request(store, key)?;
        let order = keys::request_order_key(record.at, store, key);
        self.batch.put_cf(self.generation.handle(Family::RequestOrder), order, []);
        let value = values::encode_request(record);
        self.batch.put_cf(self.generation.handle(Family::Requests), keys::request_key(store, key), value);
        self.requests.insert((store, key.clone()), Some(record.clone()));
        self.request_order.insert((record.at, store, key.clone()));
        Ok(())
    }

    fn forget_request(&mut self, store: StoreId, key: &IdempotencyKey) -> Result<(), StoreError> {
        let Some(record) = self.request(store, key)? else { return Ok(()) };
        let order = keys::request_order_key(record.at, store, key);
        self.batch.delete_cf(self.generation.handle(Family::RequestOrder), order);
        self.batch.delete_cf(self.generation.handle(Family::Requests), keys::request_key(store, key));
        self.requests.insert((store, key.clone()), None);
        self.request_order.remove(&(record.at, store, key.clone()));
        Ok(())
    }

    fn expire_below(&mut self, oldest: Revision) {
        self.order.expire_below(oldest);
    }

    fn put_meta(&mut self, key: MetaKey, value: &[u8]) -> Result<(), StoreError> {
        let family = self.generation.handle(Family::Meta);
        let record = meta_record(key).key();
        if Mutant::IndexBeforeData.is_on() {
            return self.generation.db().put_cf(family, record, value).map_err(engine);
        }
        self.batch.put_cf(family, record, value);
        Ok(())
    }

    fn commit(mut self, applied: Revision) -> Result<(), StoreError> {
        let retained = self.order.finish(applied);
        self.tuples.write(&self.generation, &mut self.batch);
        for (disk_key, value) in &self.written_values {
            key_values::put(&self.generation, &mut self.batch, disk_key, value.as_deref());
        }
        let meta = self.generation.handle(Family::Meta);
        self.batch.put_cf(meta, MetaRecord::AppliedRevision.key(), values::encode_revision(applied));
        if retained.oldest != self.generation.retained().oldest {
            self.batch.put_cf(meta, MetaRecord::OldestRevision.key(), values::encode_revision(retained.oldest));
        }
        for (store, at) in &self.schemas {
            self.generation.note_schema(*store, *at);
        }
        for (store, newest) in &self.releases {
            self.generation.note_releases(*store, newest.clone());
        }
        if Mutant::IndexBeforeData.is_on() {
            self.generation.db().write_without_wal(self.batch).map_err(engine)?;
        } else {
            self.generation.db().write(self.batch).map_err(engine)?;
        }
        self.generation.attributes().follow(self.tuples.versions())?;
        *self.generation.spare_overlay() = self.tuples.recycled();
        self.generation.values().update(self.written_values);
        if self.expirations {
            self.generation.index_expirations();
        }
        if let Some(unknown) = self.write_times {
            self.generation.keep_write_times(unknown);
        }
        for store in self.outdated_stores {
            self.generation.stores().forget(store);
            self.generation.attributes().forget(store);
        }
        self.generation.publish(retained);
        self.permit.committed(applied);
        Ok(())
    }
}
