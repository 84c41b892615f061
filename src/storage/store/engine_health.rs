//! Reads the write stalls and errors that a RocksDB database reports, which show whether it can take writes.

use rocksdb::{DBWithThreadMode, ThreadMode, properties};

/// The write stalls and the errors of one database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EngineHealth {
    /// Whether writes wait until flushes or compactions have caught up.
    pub writes_stopped: bool,
    /// Whether writes are slowed down for that reason.
    pub writes_delayed: bool,
    /// Flushes and compactions that have failed since the database was opened.
    pub background_errors: u64,
}

impl EngineHealth {
    /// Asks `db`. A value that it does not know counts as zero: these figures are only for display.
    pub fn of<T: ThreadMode>(db: &DBWithThreadMode<T>) -> Self {
        let value = |name: &properties::PropName| db.property_int_value(name).ok().flatten().unwrap_or(0);
        Self {
            writes_stopped: value(properties::IS_WRITE_STOPPED) > 0,
            writes_delayed: value(properties::ACTUAL_DELAYED_WRITE_RATE) > 0,
            background_errors: value(properties::BACKGROUND_ERRORS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An unknown name would count as zero for ever.
    #[test]
    fn the_engine_knows_the_properties() {
        let dir = tempfile::tempdir().unwrap();
        let db = rocksdb::DB::open_default(dir.path()).unwrap();
        for name in [properties::IS_WRITE_STOPPED, properties::ACTUAL_DELAYED_WRITE_RATE, properties::BACKGROUND_ERRORS]
        {
            assert_eq!(db.property_int_value(name).unwrap(), Some(0));
        }
        assert_eq!(EngineHealth::of(&db), EngineHealth::default());
    }
}
