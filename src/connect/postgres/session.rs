//! Tells whether an address still leads to the PostgreSQL server of a long-lived connection. After a failover, the old server
//! may stay up, or a proxy may keep the connection open, so only a new connection can show that.

use super::address::Address;
use super::connection::Connection;
use super::error::PostgresError;
use super::quoting::literal;
use crate::error::ConnectorError;
use crate::events::EventListener;
use crate::health::Health;

/// Differs between a primary and its standbys, unlike the system identifier.
const SERVER: &str = "extract(epoch FROM pg_postmaster_start_time()) || ' ' || current_database()";

/// Identifies the server process behind a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Session {
    server: String,
    pub(super) process: u32,
}

impl Session {
    pub(super) async fn of(connection: &mut Connection) -> Result<Self, PostgresError> {
        let rows = connection.query(&format!("SELECT {SERVER}, pg_backend_pid()")).await?;
        let field = |at: usize| rows.first()?.get(at)?.clone();
        let session = || Some(Self { server: field(0)?, process: field(1)?.parse().ok()? });
        session().ok_or(PostgresError::Protocol("it does not identify the session"))
    }

    /// Whether the server of the `other` connection has this session.
    pub(super) async fn is_seen_by(&self, other: &mut Connection) -> Result<bool, PostgresError> {
        let (process, server) = (self.process, literal(&self.server));
        other.is_true(&format!("EXISTS (SELECT FROM pg_stat_get_activity({process})) AND {SERVER} = {server}")).await
    }

    /// Returns when `address` no longer leads to this session of an output.
    pub(crate) async fn lost(self, address: &Address, health: &Health, listener: EventListener<'_>) -> ConnectorError {
        let is_same = || async {
            let mut other = Connection::open_for_output(address).await?;
            let is_seen = self.is_seen_by(&mut other).await;
            other.close().await;
            is_seen
        };
        health.watch_address(is_same, listener).await;
        PostgresError::Moved(address.to_string()).into()
    }
}
