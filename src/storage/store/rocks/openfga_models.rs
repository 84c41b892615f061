//! Stores the authorization models of OpenFGA stores. A model is stored among the schemas, is in force from its log
//! entry on, and stays there when a newer one is in force. These metadata records belong to a model,
//! only in a cluster at the feature level that introduces models:
//!
//! ```text
//! 46 | store | id, 16 bytes      the index of the entry that wrote the model u64
//! 47 | store | id, 16 bytes      the assertions of the model
//! ```

use quorate_core::model::{ModelUlid, Revision, StoreId};
use rocksdb::WriteBatch;

use super::super::StoreError;
use super::database::engine;
use super::instance::DatabaseInstance;
use super::keys::{self, Prefix};
use super::mvcc::{self, SeekRange};
use super::options::Family;
use super::values;
use super::view::RocksView;
use crate::store::{Models, StorageTier, StoredModel};

const BY_ID: u8 = 0x46;
const ASSERTIONS: u8 = 0x47;
const ID_BYTES: usize = 16;

fn key(kind: u8, store: StoreId, id: [u8; ID_BYTES]) -> Vec<u8> {
    [&[kind], store.get().to_be_bytes().as_slice(), &id].concat()
}

/// Validates a metadata record, if it belongs to a model.
pub(super) fn check(key: &[u8], value: &[u8]) -> Result<(), StoreError> {
    let is_whole = key.len() == 1 + size_of::<StoreId>() + ID_BYTES;
    match key.first() {
        Some(&BY_ID) if is_whole => values::decode_revision(value).map(drop),
        Some(&ASSERTIONS) if is_whole => Ok(()),
        Some(&(BY_ID | ASSERTIONS)) => {
            Err(StoreError::Corrupt { location: "models", what: format!("a key of {} bytes", key.len()) })
        }
        Some(_) | None => Ok(()),
    }
}

/// The revision of the entry that wrote the model with this id.
pub(super) fn find(instance: &DatabaseInstance, store: StoreId, id: ModelUlid) -> Result<Option<Revision>, StoreError> {
    let meta = instance.handle(Family::Meta);
    let at = instance.db().get_pinned_cf(meta, key(BY_ID, store, id.to_bytes())).map_err(engine)?;
    at.map(|at| values::decode_revision(&at)).transpose()
}

pub(super) fn put(
    instance: &DatabaseInstance,
    batch: &mut WriteBatch,
    store: StoreId,
    at: Revision,
    written_at: Revision,
    id: ModelUlid,
    text: &str,
) {
    let disk_key = key(BY_ID, store, id.to_bytes());
    batch.put_cf(instance.handle(Family::Meta), disk_key, values::encode_revision(at));
    batch.put_cf(
        instance.handle(Family::Schemas),
        keys::version_key(store, at),
        values::encode_model(at, written_at, id, text),
    );
}

/// Replaces the assertions of a model.
pub(super) fn put_assertions(
    instance: &DatabaseInstance,
    batch: &mut WriteBatch,
    store: StoreId,
    id: ModelUlid,
    bytes: &[u8],
) {
    batch.put_cf(instance.handle(Family::Meta), key(ASSERTIONS, store, id.to_bytes()), bytes);
}

/// Removes the metadata records of a deleted store's models. The models themselves are removed with its schemas.
pub(super) fn remove_data(instance: &DatabaseInstance, batch: &mut WriteBatch, store: StoreId) {
    for kind in [BY_ID, ASSERTIONS] {
        let end = [key(kind, store, [u8::MAX; ID_BYTES]), vec![0]].concat();
        batch.delete_range_cf(instance.handle(Family::Meta), key(kind, store, [0; ID_BYTES]), end);
    }
}

impl Models for RocksView {
    fn find(&self, id: ModelUlid) -> Result<Option<Revision>, StoreError> {
        Ok(find(self.generation(), self.store(), id)?.filter(|at| *at <= self.pinned_revision()))
    }

    fn list(&self, before: Revision, max_count: usize) -> Result<Vec<StoredModel>, StoreError> {
        let Some(newest) = before.index().checked_sub(1) else { return Ok(Vec::new()) };
        let within = Prefix::new(self.store());
        let mut iterator =
            mvcc::iterate(self.generation().db(), Family::Schemas, &within, SeekRange::Any, StorageTier::Disk);
        iterator.seek(keys::version_key(self.store(), Revision::new(newest).min(self.pinned_revision())));
        let mut found = Vec::new();
        while found.len() < max_count
            && let Some((key, value)) = iterator.item()
        {
            let at = keys::decode_version_key(Family::Schemas.name(), key)?;
            let schema = values::decode_schema(value)?;
            found.extend(schema.model().map(|id| StoredModel { id, schema: schema.stored(at) }));
            iterator.next();
        }
        iterator.status().map_err(engine)?;
        Ok(found)
    }

    fn assertions(&self, id: ModelUlid) -> Result<Vec<u8>, StoreError> {
        let meta = self.generation().handle(Family::Meta);
        let found = self.generation().db().get_cf(meta, key(ASSERTIONS, self.store(), id.to_bytes()));
        Ok(found.map_err(engine)?.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_core::model::TimestampMs;

    use super::*;
    use crate::store::conformance::rev;
    use crate::store::{Collector, ModelBatch, RocksStore, StateBatch, StateStore, StoreOptions};

    #[test]
    fn the_bytes_are_as_documented() {
        let store = StoreId::new(7);
        let id = ModelUlid::new(TimestampMs(1), 2);
        let disk_key = key(BY_ID, store, id.to_bytes());
        assert_eq!(disk_key, b"\x46\0\0\0\x07\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\x02");
        assert!(
            check(&disk_key, &[0; 8]).is_ok()
                && check(&disk_key, b"x").is_err()
                && check(&disk_key[..9], &[0; 8]).is_err()
        );
    }

    #[test]
    fn the_collector_keeps_models_until_their_store_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(RocksStore::open(dir.path(), StoreOptions::default()).unwrap());
        let tenant = StoreId::new(2);
        let id = |at: u64| ModelUlid::new(TimestampMs(at), 0);
        for at in 1..5 {
            let mut batch = store.batch();
            batch.put_model(tenant, rev(at), rev(at), id(at), "model").unwrap();
            batch.put_schema(StoreId::DEFAULT, rev(at), "schema").unwrap();
            batch.put_assertions(tenant, rev(at), id(at), b"x").unwrap();
            batch.expire_below(rev(at - 1));
            batch.commit(rev(at)).unwrap();
        }
        let mut collector = Collector::new(Arc::clone(&store));
        while collector.step().unwrap() {}
        let left = |tenant: StoreId| {
            let within = Prefix::new(tenant);
            let instance = store.generation();
            let mut iterator =
                mvcc::iterate(instance.db(), Family::Schemas, &within, SeekRange::Any, StorageTier::Disk);
            iterator.seek(within.bytes());
            std::iter::from_fn(|| iterator.valid().then(|| iterator.next())).count()
        };
        assert_eq!((left(tenant), left(StoreId::DEFAULT)), (4, 2));
        let mut batch = WriteBatch::default();
        remove_data(&store.generation(), &mut batch, tenant);
        store.generation().db().write(batch).unwrap();
        let view = store.view(tenant, rev(4)).unwrap();
        assert_eq!(
            (view.metadata().models().find(id(1)).unwrap(), view.metadata().models().assertions(id(1)).unwrap()),
            (None, vec![])
        );
    }
}
