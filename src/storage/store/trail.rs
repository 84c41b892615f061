//! Stores the records of the *trail* (the cluster's change log, for audits). The key-value table of the default store
//! has the records of all stores, in the order of the log, so that garbage collection removes old records with one
//! range deletion. The state machine encodes the records.
//!
//! ```text
//! 03                 the head: what is known of the trail as a whole. It stays
//! 03 | 00            the restores and recoveries that led to this state. They stay
//! 03 | index         the record of the change that this entry made
//! ```
//!
//! Each node collects garbage by itself, so records at or below the oldest readable revision may exist or not: nobody
//! reads them.

use std::ops::ControlFlow;

use quorate_core::model::{Revision, StoreId};

use super::{KeyValues, StateBatch, StoreError};

pub(super) const TABLE: StoreId = StoreId::DEFAULT;
const PREFIX: u8 = 3;

fn key(index: u64) -> [u8; 9] {
    let mut key = [PREFIX; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

/// The first key of the records of the entries after `at`.
pub(super) fn after(at: Revision) -> [u8; 9] {
    key(at.index().saturating_add(1))
}

pub fn put_head<B: StateBatch>(batch: &mut B, head: &[u8]) -> Result<(), StoreError> {
    batch.put_value(TABLE, &[PREFIX], Some(head))
}

/// The head; `None` if no records are kept yet.
pub fn head(key_values: &dyn KeyValues) -> Result<Option<Vec<u8>>, StoreError> {
    key_values.stored_value(TABLE, &[PREFIX])
}

/// Replaces the list of restores and recoveries.
pub fn put_foundings<B: StateBatch>(batch: &mut B, foundings: &[u8]) -> Result<(), StoreError> {
    batch.put_value(TABLE, &[PREFIX, 0], Some(foundings))
}

/// The list of restores and recoveries, if there was any.
pub fn foundings(key_values: &dyn KeyValues) -> Result<Option<Vec<u8>>, StoreError> {
    key_values.stored_value(TABLE, &[PREFIX, 0])
}

/// Keeps the record of the entry at `at`.
pub fn put<B: StateBatch>(batch: &mut B, at: Revision, record: &[u8]) -> Result<(), StoreError> {
    batch.put_value(TABLE, &key(at.index()), Some(record))
}

/// Visits the records of the entries in `(from, through]`, in the order of the log, until `each` breaks.
pub fn visit(
    key_values: &dyn KeyValues,
    from: Revision,
    through: Revision,
    mut each: impl FnMut(Revision, &[u8]) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    if from >= through {
        return Ok(());
    }
    let mut visited = Ok(());
    key_values.kept(TABLE, &after(from), &after(through), &mut |key, record| {
        let corrupt = || StoreError::Corrupt { location: "trail", what: format!("a key of {} bytes", key.len()) };
        let index = key.get(1..).and_then(|index| <[u8; 8]>::try_from(index).ok()).ok_or_else(corrupt);
        index.and_then(|index| each(Revision::new(u64::from_be_bytes(index)), record)).unwrap_or_else(|error| {
            visited = Err(error);
            ControlFlow::Break(())
        })
    })?;
    visited
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::{Collector, RocksStore, StateStore as _, StoreOptions};

    #[test]
    fn records_leave_with_history_and_the_head_stays() {
        let directory = tempfile::tempdir().unwrap();
        let state = Arc::new(RocksStore::open(directory.path(), StoreOptions::default()).unwrap());
        let mut batch = state.batch();
        put_head(&mut batch, b"head").unwrap();
        put_foundings(&mut batch, b"foundings").unwrap();
        for index in 2..=5 {
            put(&mut batch, Revision::new(index), b"record").unwrap();
        }
        batch.commit(Revision::new(6)).unwrap();
        assert!(state.stored_value(TABLE, b"\x03\0\0\0\0\0\0\0\x04").unwrap().is_some());
        let indexes = |from, through| {
            let mut found = Vec::new();
            let each = |at: Revision, _: &[u8]| {
                found.push(at.index());
                Ok(ControlFlow::Continue(()))
            };
            visit(&*state, Revision::new(from), Revision::new(through), each).unwrap();
            found
        };
        assert_eq!(indexes(2, 4), [3, 4]);

        let mut batch = state.batch();
        batch.expire_below(Revision::new(3));
        batch.commit(Revision::new(7)).unwrap();
        let mut collector = Collector::new(Arc::clone(&state));
        while collector.step().unwrap() {}
        assert_eq!(indexes(0, 7), [4, 5]);
        assert_eq!(head(&*state).unwrap().as_deref(), Some(&b"head"[..]));
        assert_eq!(foundings(&*state).unwrap().as_deref(), Some(&b"foundings"[..]));
    }
}
