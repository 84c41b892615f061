//! Reads the stored outcomes of requests with idempotency keys: by key, and oldest first, the order in which they are
//! forgotten.

use quorate_core::model::{IdempotencyKey, Revision, StoreId};

use super::super::{RequestRecord, StoreError};
use super::database::{Database, engine, handle};
use super::options::Family;
use super::{keys, values};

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
