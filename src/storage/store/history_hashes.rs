//! Stores the first 8 bytes of the hash chain (a running hash of all applied entries) for each retained revision, in
//! the key-value table of the default store.
//!
//! If all volumes of a cluster go back to an earlier time, the cluster uses indexes a second time, and maybe terms too.
//! A reader that resumes from an index shows by the hash at that index that it has followed the same history.
//!
//! ```text
//! H | index    u64
//! ```

use quorate_core::model::{Revision, StoreId};

use super::{KeyValues, StateBatch, StoreError};

pub(super) const TABLE: StoreId = StoreId::DEFAULT;
const PREFIX: u8 = b'H';

pub(super) fn key(at: Revision) -> [u8; 9] {
    let mut key = [PREFIX; 9];
    key[1..].copy_from_slice(&at.index().to_be_bytes());
    key
}

/// Keeps the hash of the history up to `at`, whose hash chain is `chain`.
pub fn put<B: StateBatch>(batch: &mut B, at: Revision, chain: &[u8; 32]) -> Result<(), StoreError> {
    batch.put_value(TABLE, &key(at), Some(&chain[..8]))
}

/// The hash of the history up to `at`; 0 if none was kept, or that state is not readable any more.
pub fn get(key_values: &dyn KeyValues, at: Revision) -> Result<u64, StoreError> {
    let Some(value) = key_values.stored_value(TABLE, &key(at))? else { return Ok(0) };
    let corrupt =
        |_| StoreError::Corrupt { location: "history hashes", what: format!("a value of {} bytes", value.len()) };
    value.as_slice().try_into().map(u64::from_be_bytes).map_err(corrupt)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::{Collector, RocksStore, StateStore as _, StoreOptions};

    #[test]
    fn every_readable_state_keeps_its_hash() {
        let directory = tempfile::tempdir().unwrap();
        let state = Arc::new(RocksStore::open(directory.path(), StoreOptions::default()).unwrap());
        let mut batch = state.batch();
        for index in 2..=5 {
            let mut chain = [0; 32];
            chain[7] = 10 * index;
            put(&mut batch, Revision::new(index.into()), &chain).unwrap();
        }
        batch.commit(Revision::new(5)).unwrap();
        assert_eq!(state.stored_value(TABLE, b"H\0\0\0\0\0\0\0\x02").unwrap().unwrap(), b"\0\0\0\0\0\0\0\x14");
        let mut batch = state.batch();
        batch.expire_below(Revision::new(4));
        batch.commit(Revision::new(6)).unwrap();
        let mut collector = Collector::new(Arc::clone(&state));
        while collector.step().unwrap() {}
        assert_eq!([2, 3, 4, 5, 6].map(|index| get(&*state, Revision::new(index)).unwrap()), [0, 0, 40, 50, 0]);
    }
}
