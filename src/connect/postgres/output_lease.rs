//! Keeps the processes of an output apart behind a pooler, which may share sessions, so that no lock outlasts a transaction.
//!
//! Safety: each transaction takes a lock, and goes on only if the row of the position is still the *version* that this process
//! last saw. So of two processes that both think that they are active, the first commit ends the other one.
//!
//! Liveness: the active process commits every few seconds, and the others wait until `written_at` is older than the lease.
//!
//! A process with a session of its own needs no lease, and has priority: while it holds the [`writer_key`], no transaction
//! under a lease begins. It gets that lock only between two such transactions. Versions up to 1.5 also took that lock behind
//! a pooler, and could *abandon* it in the pool. The next process that gets the session releases the lock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::connection::Connection;
use super::error::PostgresError;
use super::quoting::{identifier, literal};

const LEASE: &str = "interval '15s'";

/// The version that this process committed last. After a lost connection, the process need not wait for its own lease.
#[derive(Clone, Default)]
pub(crate) struct LastCommit(Arc<Mutex<Option<String>>>);

impl LastCommit {
    fn version(&self) -> MutexGuard<'_, Option<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The lock that keeps processes with sessions of their own apart.
pub(super) fn session_key(schema: &str) -> String {
    format!("hashtextextended({}, 0)", literal(schema))
}

/// The lock that a process holds for its whole session, and that transactions under a lease share. Version 1.2 never took it.
pub(super) fn writer_key(schema: &str) -> String {
    format!("hashtextextended({}, 2)", literal(schema))
}

pub(super) struct OutputLease {
    key: String,
    session_key: String,
    writer_key: String,
    table: String,
    /// The transaction that wrote the position; `None` while there is no position.
    version: Option<String>,
    last_commit: LastCommit,
}

impl OutputLease {
    pub(super) fn new(schema: &str, last_commit: LastCommit) -> Self {
        // Not the key of the session's lock, which version 1.2 may have left in a session of the pool.
        let key = format!("hashtextextended({}, 1)", literal(schema));
        let table = format!("{}.position", identifier(schema));
        Self {
            key,
            session_key: session_key(schema),
            writer_key: writer_key(schema),
            table,
            version: None,
            last_commit,
        }
    }

    /// Takes the lock for this transaction, unless another process writes.
    pub(super) async fn try_lock(&self, connection: &mut Connection) -> Result<bool, PostgresError> {
        Ok(!self.release_abandoned_locks(connection).await?
            && self.try_exclude_sessions(connection).await?
            && connection.is_true(&format!("pg_try_advisory_xact_lock({})", self.key)).await?)
    }

    /// Returns whether this session had any. Such locks would admit this transaction, but none in another session: the process
    /// would open its tables, and then become a standby. A lock that was taken twice takes two attempts to release.
    async fn release_abandoned_locks(&self, connection: &mut Connection) -> Result<bool, PostgresError> {
        // Some administrators revoke access to the view `pg_locks`.
        let Self { session_key, writer_key, .. } = self;
        let sql = format!(
            "SELECT pg_advisory_unlock({writer_key}), pg_advisory_unlock({session_key}) FROM pg_lock_status() \
             WHERE pid = pg_backend_pid() AND locktype = 'advisory' AND objsubid = 1 \
             AND ((classid::bigint << 32) | objid::bigint) = {writer_key}"
        );
        Ok(!connection.query(&sql).await?.is_empty())
    }

    async fn try_exclude_sessions(&self, connection: &mut Connection) -> Result<bool, PostgresError> {
        connection.is_true(&format!("pg_try_advisory_xact_lock_shared({})", self.writer_key)).await
    }

    /// Takes the lease, unless another process has committed recently.
    pub(super) async fn try_take(&mut self, connection: &mut Connection) -> Result<bool, PostgresError> {
        let sql = format!("SELECT xmin, written_at > clock_timestamp() - {LEASE} FROM {}", self.table);
        let row = connection.query(&sql).await?.pop().unwrap_or_default();
        let [version, is_recent] = <[Option<String>; 2]>::try_from(row).unwrap_or_default();
        self.version = version;
        Ok(is_recent.as_deref() != Some("t") || self.is_own())
    }

    fn is_own(&self) -> bool {
        self.version.is_some() && self.version == *self.last_commit.version()
    }

    /// Takes the lock for this transaction. Fails if another process has written meanwhile.
    pub(super) async fn verify(&self, connection: &mut Connection) -> Result<(), PostgresError> {
        if !self.try_exclude_sessions(connection).await? {
            return Err(PostgresError::Superseded);
        }
        let sql =
            format!("SELECT FROM pg_advisory_xact_lock({}); SELECT xmin FROM {} FOR UPDATE", self.key, self.table);
        let found = connection.query(&sql).await?.into_iter().flatten().flatten().next();
        if found == self.version { Ok(()) } else { Err(PostgresError::Superseded) }
    }

    pub(super) fn note_commit(&mut self, version: String) {
        self.version = Some(version);
        self.last_commit.version().clone_from(&self.version);
    }

    /// Ends the lease on the version that this process knows, whoever holds it.
    pub(super) async fn revoke(&self, connection: &mut Connection) -> Result<(), PostgresError> {
        let sql = format!(
            "UPDATE {} SET written_at = least(written_at, clock_timestamp() - {LEASE}) WHERE xmin::text = {}",
            self.table,
            literal(self.version.as_deref().unwrap_or_default())
        );
        connection.query(&sql).await.map(drop)
    }

    /// Ends the lease, if this process holds it.
    pub(super) async fn release(&self, connection: &mut Connection) -> Result<(), PostgresError> {
        if self.is_own() { self.revoke(connection).await } else { Ok(()) }
    }
}
