//! The names of the entries in a node's data directory. Backups and earlier releases know these names, so none can change.

/// The database of Raft's log.
pub const LOG: &str = "log";
/// The database of the state.
pub const STATE: &str = "state";
pub const DATABASES: [&str; 2] = [LOG, STATE];
/// The directory of Raft's snapshots.
pub const SNAPSHOTS: &str = "snapshots";
/// The file that names the node and its cluster.
pub const IDENTITY: &str = "identity";
/// The file that a process locks while it uses the data directory.
pub const LOCK: &str = "lock";
