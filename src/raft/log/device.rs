//! Defines `LogDevice`, the key-value storage under the Raft log: keys are ordered, and writes go to memory first and
//! are durable after a sync. Also defines the errors of opening and reading a log.
//!
//! Nodes implement the trait with RocksDB; a simulation uses a device that loses unsynced data in a crash.

use std::fmt::Debug;
use std::io;
use std::ops::ControlFlow;

use quorate_state_machine::codec::CodecError;
use quorate_storage::store::EngineHealth;

/// Called with the outcome of the sync that covers a write. Only sends on a channel: it may run on any thread.
pub type Completion = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Receives the key and the value of an entry.
pub type EntryVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogSpace {
    Entries,
    Records,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogChange {
    Put {
        space: LogSpace,
        key: Vec<u8>,
        value: Vec<u8>,
    },
    /// Removes the entries with keys in `from..end`.
    RemoveEntries {
        from: Vec<u8>,
        /// The key after the last one.
        end: Vec<u8>,
    },
}

/// Keys and values in key order.
///
/// Invariant: a crash leaves a prefix of the writes in the order in which they were made, each whole or not at all, and
/// at least those that the last completed sync covered.
pub trait LogDevice: Send + Sync + 'static {
    /// Makes all changes at once. They can be read on return, but a crash may undo them until a sync has completed.
    fn write(&self, changes: Vec<LogChange>) -> io::Result<()>;

    /// Calls `done` after a sync that covers everything written so far. Callbacks run in the order of the calls.
    fn sync(&self, done: Completion);

    fn get(&self, space: LogSpace, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Frees the space of the entries below `end`, which were all removed and are no longer needed, when there is time.
    /// Readable data does not change.
    fn trim(&self, end: &[u8]) {
        let _ = end;
    }

    /// Rewrites all files now, and verifies that none is left which can hold a removed entry. Blocks.
    fn rewrite_files(&self) -> io::Result<()> {
        Ok(())
    }

    /// Visits the entries with keys in `from..end` in order, until `visit` breaks.
    fn scan(&self, from: &[u8], end: &[u8], visit: EntryVisitor<'_>) -> io::Result<()>;

    /// The index after the last entry that a sync is known to have covered before this device was opened, if known. An
    /// entry missing below it was lost; from there on, a crash may have removed entries legitimately.
    fn synced_end(&self) -> Option<u64> {
        None
    }

    /// The table files that the log consists of now.
    fn table_files(&self) -> io::Result<Vec<std::path::PathBuf>> {
        Ok(Vec::new())
    }

    /// The write stalls and the errors of the database, if the device is one.
    fn engine_health(&self) -> EngineHealth {
        EngineHealth::default()
    }

    /// The value of the last entry with a key in `from..end`.
    fn last(&self, from: &[u8], end: &[u8]) -> io::Result<Option<Vec<u8>>>;
}

/// Why the log could not be opened or read.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("{}", engine_problem(.0))]
    Engine(#[from] rocksdb::Error),
    #[error("log database: {0}")]
    Device(#[from] io::Error),
    #[error("the log is damaged: {what}: {source}")]
    Record { what: &'static str, source: CodecError },
    /// The end of the log is missing.
    #[error(
        "the log is damaged: it ends at write {found}, but the disk had reported everything up to {synced} as written. This \
         node cannot continue; move its data directory away, and join as a new node with an empty one"
    )]
    Lost {
        /// The engine's number of the last write found.
        found: u64,
        /// The engine's number of the last synced write.
        synced: u64,
    },
    /// Entries are missing in the middle.
    #[error(
        "the log is damaged: it has a hole before entry {index}, so the disk lost data that it had reported as written. This \
         node cannot continue; move its data directory away, and join as a new node with an empty one"
    )]
    Hole {
        /// The first entry after the gap.
        index: u64,
    },
    /// The record of the synced end is gone.
    #[error(
        "the log is damaged: its file SYNCED is missing or unreadable, so acknowledged entries may be missing too. This node \
         cannot continue; move its data directory away, and join as a new node with an empty one. If no other node \
         has the data, `quorate recover` makes a new cluster from what is left"
    )]
    SyncFileLost,
    /// The flush thread did not start.
    #[error("log flush thread: {0}")]
    Thread(io::Error),
}

impl LogError {
    /// Whether a file of the log is damaged or missing.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Engine(error) => is_damage(error),
            Self::Device(_) | Self::Thread(_) => false,
            Self::Record { .. } | Self::Lost { .. } | Self::Hole { .. } | Self::SyncFileLost => true,
        }
    }
}

/// Whether an error of the engine means damage: a file that it names and that is not there does, too.
fn is_damage(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::Corruption || error.as_ref().contains("No such file")
}

/// What an error of the engine means for the log.
fn engine_problem(error: &rocksdb::Error) -> String {
    if is_damage(error) { format!("the log is damaged: {error}") } else { format!("log database: {error}") }
}
