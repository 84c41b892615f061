//! Reads a store's changelog (its changes, by revision) from RocksDB.

use std::ops::ControlFlow;

use quorate_core::model::{Revision, StoreId};
use rocksdb::ReadOptions;

use super::super::{ChangeRecord, StoreError, codec};
use super::database::{Database, engine, handle};
use super::keys::{self, Prefix};
use super::options::Family;

/// Visits the changes of `store` at the `wanted` revisions in `(after, through]`, in order, until the visitor stops.
pub(super) fn visit(
    db: &Database,
    store: StoreId,
    after: Revision,
    through: Revision,
    wanted: &dyn Fn(Revision) -> bool,
    visit: &mut dyn FnMut(Revision, ChangeRecord) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    // Both lie at or below the applied revision, so neither overflows.
    let next = |revision: Revision| keys::change_key(store, Revision::new(revision.index().saturating_add(1)));
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(next(through));
    let mut iterator = db.raw_iterator_cf_opt(handle(db, Family::Changelog), options);
    iterator.seek(next(after));
    while let Some((key, value)) = iterator.item() {
        let at = keys::decode_change_key(key)?;
        if wanted(at) && visit(at, codec::decode_change(value)?).is_break() {
            return Ok(());
        }
        iterator.next();
    }
    iterator.status().map_err(engine)
}

/// The revision of the oldest record in the changelog of any store.
pub(super) fn first_revision(db: &Database) -> Result<Option<Revision>, StoreError> {
    let mut first: Option<Revision> = None;
    let mut iterator = db.raw_iterator_cf(handle(db, Family::Changelog));
    iterator.seek_to_first();
    while let Some(key) = iterator.key() {
        let (store, at) = keys::split_change_key(key)?;
        first = Some(first.map_or(at, |first| first.min(at)));
        let Some(next) = Prefix::new(store).end() else { break };
        iterator.seek(next);
    }
    iterator.status().map_err(engine).map(|()| first)
}

/// Whether the changelog has a record in `(after, through]`, and so whether there is history to remove.
pub(super) fn changed_within(db: &Database, after: Revision, through: Revision) -> Result<bool, StoreError> {
    let after = Revision::new(after.index().saturating_add(1));
    let mut iterator = db.raw_iterator_cf(handle(db, Family::Changelog));
    iterator.seek_to_first();
    while let Some(key) = iterator.key() {
        let (store, at) = keys::split_change_key(key)?;
        if at < after {
            iterator.seek(keys::change_key(store, after));
        } else if at <= through {
            return Ok(true);
        } else if let Some(next) = Prefix::new(store).end() {
            iterator.seek(next);
        } else {
            break;
        }
    }
    iterator.status().map_err(engine).map(|()| false)
}
