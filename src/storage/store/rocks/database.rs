//! Helpers for the RocksDB database ("the engine"): handles of column families, reads of metadata records, and
//! conversion of errors.

use quorate_core::model::Revision;
use rocksdb::{ColumnFamily, DBWithThreadMode, ErrorKind, SingleThreaded};

use super::super::StoreError;
use super::keys::MetaRecord;
use super::options::Family;
use super::values;

/// No column family is created or dropped after opening, so their handles need no lock.
pub(super) type Database = DBWithThreadMode<SingleThreaded>;

/// Converts an error of the engine.
pub(super) fn engine(error: rocksdb::Error) -> StoreError {
    match error.kind() {
        ErrorKind::Corruption => StoreError::Corrupt { location: "the database files", what: error.into_string() },
        _ => StoreError::Engine(error.into_string()),
    }
}

/// Converts an error of an iterator that may read only memory: see `StorageTier::Memory`. For a write, `Incomplete` means a stall
/// instead, as after a compaction has filled the disk.
pub(super) fn read_error(error: rocksdb::Error) -> StoreError {
    if error.kind() == ErrorKind::Incomplete { StoreError::NotInMemory } else { engine(error) }
}

pub(super) fn handle(db: &Database, family: Family) -> &ColumnFamily {
    db.cf_handle(family.name()).expect("every column family is created on opening")
}

pub(super) fn read_meta(db: &Database, record: MetaRecord) -> Result<Option<Vec<u8>>, StoreError> {
    db.get_cf(handle(db, Family::Meta), record.key()).map_err(engine)
}

/// The last revision whose time is unknown, if times are kept.
pub(super) fn write_times_unknown_through(db: &Database) -> Result<Option<Revision>, StoreError> {
    read_meta(db, MetaRecord::WriteTimes)?.map(|record| values::decode_revision(&record)).transpose()
}

#[cfg(test)]
mod tests {
    use rocksdb::{DB, Options, WriteOptions};

    use super::*;

    #[test]
    fn a_stalled_write_is_not_taken_for_a_cache_miss() {
        let directory = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        // Writes stall as soon as a flush lags behind them.
        options.set_write_buffer_size(64 << 10);
        let db = DB::open(&options, directory.path()).unwrap();
        let mut without_waiting = WriteOptions::default();
        without_waiting.set_no_slowdown(true);
        let value = vec![7; 128 << 10];
        let stall = (0..10_000_u32).find_map(|key| db.put_opt(key.to_be_bytes(), &value, &without_waiting).err());
        let stall = stall.expect("a stall");
        assert_eq!(stall.kind(), ErrorKind::Incomplete);
        assert!(matches!(engine(stall), StoreError::Engine(text) if text.contains("stall")));
    }
}
