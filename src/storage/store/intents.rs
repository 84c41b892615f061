//! Stores *intents*, which undo needs: the records of writes that changed nothing, such as a deletion that found
//! nothing. They are in no changelog, so no watcher sees them. The key-value table of the default store has those of
//! all stores, in the order of the log, so that garbage collection removes old intents with one range deletion for each
//! kind.
//!
//! ```text
//! 02                            the entry after which writes leave intents u64
//! 02 | kind | index | store     the intents of that kind which the entry left, as the state machine encodes them
//! 02 | ff                       the entry after which undos and refused writes leave intents too u64
//! ```
//!
//! Each node collects garbage by itself, so intents at or below the oldest readable revision may exist or not: nobody
//! reads them.

use std::ops::ControlFlow;

use quorate_core::model::{Revision, StoreId};

use super::{KeyValues, StateBatch, StoreError};

pub(super) const TABLE: StoreId = StoreId::DEFAULT;
const PREFIX: u8 = 2;
const UNDOS_SINCE: [u8; 2] = [PREFIX, u8::MAX];

/// The kind of request of a write that changed nothing. Numbers are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum IntentKind {
    /// That tuples be absent.
    Deletion = 0,
    /// That tuples be as they are.
    Touch = 1,
    /// That an earlier write be taken back.
    Undo = 2,
}

impl IntentKind {
    pub(super) const ALL: [Self; 3] = [Self::Deletion, Self::Touch, Self::Undo];

    /// The first key of the intents of this kind that entries after `at` left.
    pub(super) fn after(self, at: Revision) -> Vec<u8> {
        self.first_of(at.index().saturating_add(1))
    }

    fn first_of(self, index: u64) -> Vec<u8> {
        [&[PREFIX, self as u8][..], &index.to_be_bytes()].concat()
    }
}

fn corrupt(bytes: &[u8]) -> StoreError {
    StoreError::Corrupt { location: "intents", what: format!("a key or a number of {} bytes", bytes.len()) }
}

/// Records that the writes after `at` leave intents.
pub fn begin<B: StateBatch>(batch: &mut B, at: Revision) -> Result<(), StoreError> {
    batch.put_value(TABLE, &[PREFIX], Some(&at.index().to_be_bytes()))
}

/// The entry after which writes leave intents; `None` if they leave none yet.
pub fn since(key_values: &dyn KeyValues) -> Result<Option<Revision>, StoreError> {
    stored_revision(key_values, &[PREFIX])
}

/// Records that undos and refused writes after `at` leave intents too.
pub fn begin_undos<B: StateBatch>(batch: &mut B, at: Revision) -> Result<(), StoreError> {
    batch.put_value(TABLE, &UNDOS_SINCE, Some(&at.index().to_be_bytes()))
}

/// The entry after which undos and refused writes leave intents; `None` if they leave none yet.
pub fn undos_since(key_values: &dyn KeyValues) -> Result<Option<Revision>, StoreError> {
    stored_revision(key_values, &UNDOS_SINCE)
}

fn stored_revision(key_values: &dyn KeyValues, key: &[u8]) -> Result<Option<Revision>, StoreError> {
    let Some(value) = key_values.stored_value(TABLE, key)? else { return Ok(None) };
    let index = <[u8; 8]>::try_from(value.as_slice()).map_err(|_| corrupt(&value))?;
    Ok(Some(Revision::new(u64::from_be_bytes(index))))
}

/// Keeps the intents of one kind that the entry at `at` leaves in `store`.
pub fn put<B: StateBatch>(
    batch: &mut B,
    store: StoreId,
    kind: IntentKind,
    at: Revision,
    record: &[u8],
) -> Result<(), StoreError> {
    let mut key = kind.first_of(at.index());
    key.extend_from_slice(&store.get().to_be_bytes());
    batch.put_value(TABLE, &key, Some(record))
}

/// Visits the records of one kind that entries after `after` left in `store`, in the order of the log.
pub fn visit(
    key_values: &dyn KeyValues,
    store: StoreId,
    kind: IntentKind,
    after: Revision,
    mut each: impl FnMut(Revision, &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut visited = Ok(());
    key_values.kept(TABLE, &kind.after(after), &kind.first_of(u64::MAX), &mut |key, record| {
        visited = match key.get(2..).and_then(|rest| rest.split_first_chunk::<8>()) {
            Some((index, of)) if of == store.get().to_be_bytes() => {
                each(Revision::new(u64::from_be_bytes(*index)), record)
            }
            Some(_) => Ok(()),
            None => Err(corrupt(key)),
        };
        if visited.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    visited
}

/// Whether an entry in `(after, through]` left an intent that still exists, in any store.
pub fn any_within(key_values: &dyn KeyValues, after: Revision, through: Revision) -> Result<bool, StoreError> {
    let mut any = false;
    for kind in IntentKind::ALL.into_iter().filter(|_| after < through) {
        key_values.kept(TABLE, &kind.after(after), &kind.after(through), &mut |_, _| {
            any = true;
            ControlFlow::Break(())
        })?;
    }
    Ok(any)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::{Collector, RocksStore, StateStore as _, StoreOptions};

    #[test]
    fn intents_belong_to_their_store_and_leave_with_history() {
        let directory = tempfile::tempdir().unwrap();
        let state = Arc::new(RocksStore::open(directory.path(), StoreOptions::default()).unwrap());
        let other = StoreId::new(2);
        let mut batch = state.batch();
        begin(&mut batch, Revision::new(1)).unwrap();
        begin_undos(&mut batch, Revision::new(2)).unwrap();
        for (index, store) in [(2, TABLE), (3, TABLE), (4, other), (5, TABLE)] {
            for kind in IntentKind::ALL {
                put(&mut batch, store, kind, Revision::new(index), b"record").unwrap();
            }
        }
        batch.commit(Revision::new(6)).unwrap();
        assert!(state.stored_value(TABLE, b"\x02\x01\0\0\0\0\0\0\0\x04\0\0\0\x02").unwrap().is_some());
        let indexes = |store, kind, after| {
            let mut found = Vec::new();
            let each = |at: Revision, _: &[u8]| {
                found.push(at.index());
                Ok(())
            };
            visit(&*state, store, kind, Revision::new(after), each).unwrap();
            found
        };
        assert_eq!(indexes(TABLE, IntentKind::Deletion, 2), [3, 5]);

        let mut batch = state.batch();
        batch.expire_below(Revision::new(3));
        batch.commit(Revision::new(7)).unwrap();
        let mut collector = Collector::new(Arc::clone(&state));
        while collector.step().unwrap() {}
        for kind in IntentKind::ALL {
            assert_eq!([indexes(TABLE, kind, 0), indexes(other, kind, 0)], [[5], [4]]);
        }
        assert_eq!(since(&*state).unwrap(), Some(Revision::new(1)));
        assert_eq!(undos_since(&*state).unwrap(), Some(Revision::new(2)));
        assert!(!any_within(&*state, Revision::ZERO, Revision::new(3)).unwrap());
        assert!(any_within(&*state, Revision::new(3), Revision::new(4)).unwrap());
    }
}
