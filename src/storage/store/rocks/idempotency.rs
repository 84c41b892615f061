//! Reads the stored outcomes of requests with idempotency keys: by key, and oldest first, the order in which they are
//! forgotten and moved.

use quorate_core::model::{IdempotencyKey, Revision, StoreId};

use super::super::{RequestIndex, RequestPage, RequestRecord, StoreError};
use super::database::{Database, engine, handle};
use super::options::Family;
use super::{RocksStore, keys, values};

/// A page of requests ends once its records have this size, or once so many requests of all stores were searched.
const PAGE_BYTES: usize = 256 << 10;
const PAGE_SEARCHED: usize = 100_000;

/// The record of a remembered request.
pub(super) fn remembered(
    db: &Database,
    store: StoreId,
    key: &IdempotencyKey,
) -> Result<Option<RequestRecord>, StoreError> {
    let family = handle(db, Family::Requests);
    let value = db.get_pinned_cf(family, keys::request_key(store, key)).map_err(engine)?;
    value.map(|value| values::decode_request(&value)).transpose()
}

/// The first request, in their order from `from` on, for which `skip` is false.
pub(super) fn oldest(
    db: &Database,
    from: Revision,
    skip: impl Fn(StoreId, &IdempotencyKey) -> bool,
) -> Result<Option<(Revision, StoreId, IdempotencyKey)>, StoreError> {
    let mut iterator = db.raw_iterator_cf(handle(db, Family::RequestOrder));
    iterator.seek(keys::request_order_start(from));
    while let Some(key) = iterator.key() {
        let (at, store, key) = keys::decode_request_order_key(key)?;
        if !skip(store, &key) {
            return Ok(Some((at, store, key)));
        }
        iterator.next();
    }
    iterator.status().map_err(engine).map(|()| None)
}

impl RequestIndex for RocksStore {
    fn requests_after(&self, store: StoreId, after: Revision) -> Result<RequestPage, StoreError> {
        let generation = self.generation();
        let db = generation.db();
        let mut page = RequestPage { requests: Vec::new(), through: after, has_more: false };
        let (mut bytes, mut searched) = (0, 0);
        let mut iterator = db.raw_iterator_cf(handle(db, Family::RequestOrder));
        iterator.seek(keys::request_order_start(Revision::new(after.index().saturating_add(1))));
        while let Some(key) = iterator.key() {
            let (at, of, key) = keys::decode_request_order_key(key)?;
            if at > page.through && (bytes >= PAGE_BYTES || searched >= PAGE_SEARCHED) {
                page.has_more = true;
                break;
            }
            (page.through, searched) = (at, searched + 1);
            // A request may have been forgotten since the search began.
            if of == store
                && let Some(record) = remembered(db, store, &key)?
            {
                bytes += key.as_str().len() + record.digest.len() + record.outcome.len();
                page.requests.push((key, record));
            }
            iterator.next();
        }
        iterator.status().map_err(engine)?;
        Ok(page)
    }
}
