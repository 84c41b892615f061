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
        // Only reads from memory are ever incomplete: see `StorageTier::Memory`.
        ErrorKind::Incomplete => StoreError::NotInMemory,
        _ => StoreError::Engine(error.into_string()),
    }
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
