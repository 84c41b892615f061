//! Tells whether an address still leads to the PostgreSQL server of a long-lived connection. After a failover, the old server
//! may stay up, or a proxy may keep the connection open, so only a new connection can show that.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::address::Address;
use super::connection::Connection;
use super::error::{PostgresError, TOO_MANY_CONNECTIONS};
use super::quoting::literal;
use super::server_choice::Endpoint;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::health::Health;

/// Differs between a primary and its standbys, unlike the system identifier.
const SERVER: &str = "extract(epoch FROM pg_postmaster_start_time()) || ' ' || current_database()";
/// How long an output's second connection waits for a session of a pooler.
const POOLER_TIMEOUT: Duration = Duration::from_secs(4);
/// How often two connections take turns to reveal a pooler that shares sessions. In a busy pool, one turn may reveal nothing.
const SHARING_TURNS: usize = 10;

/// Whether the server, the database and the role are all clearly below their limits of connections.
const HAS_FREE_CONNECTIONS: &str = "NOT EXISTS (SELECT FROM pg_database d, pg_roles r, LATERAL (VALUES \
    (current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int \
    - coalesce(current_setting('reserved_connections', true)::int, 0), NULL::oid, NULL::oid), \
    (d.datconnlimit, d.oid, NULL), (r.rolconnlimit, NULL, r.oid)) v (slots, of_database, of_role) \
    WHERE d.datname = current_database() AND r.rolname = session_user AND slots >= 0 \
    AND slots * 0.9 <= 1 + (SELECT count(*) FROM pg_stat_get_activity(NULL) a \
    WHERE a.datid = coalesce(of_database, a.datid) AND a.usesysid = coalesce(of_role, a.usesysid)))";

/// Whether an output's server has free connections. If so, it was another server that refused one. The output's own connection
/// answers after each commit, for as long as somebody asks; `None` while nobody does.
#[derive(Clone, Default)]
pub(crate) struct FreeConnections(Arc<Mutex<Option<bool>>>);

impl FreeConnections {
    fn state(&self) -> MutexGuard<'_, Option<bool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks, or stops asking. Returns the last answer, and false until there is one.
    fn ask(&self, is_asking: bool) -> bool {
        let mut state = self.state();
        let has_free = is_asking && *state == Some(true);
        *state = is_asking.then_some(has_free);
        has_free
    }

    /// Must run outside a transaction, since the queries may fail.
    pub(super) async fn answer(&self, connection: &mut Connection) {
        if self.state().is_none() {
            return;
        }
        // Pgpool-II passes for the server, but has a limit of its own.
        let has_free = connection.is_true(HAS_FREE_CONNECTIONS).await.unwrap_or(false)
            && connection.query("SHOW pool_version").await.is_err();
        if let Some(state) = self.state().as_mut() {
            *state = has_free;
        }
    }
}

/// Identifies the server process behind a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Session {
    pub(super) endpoint: Endpoint,
    server: String,
    /// `None` if a pooler may give each transaction another process.
    pub(super) process: Option<u32>,
}

impl Session {
    pub(super) async fn of(connection: &mut Connection) -> Result<Self, PostgresError> {
        let rows = connection.query(&format!("SELECT {SERVER}, pg_backend_pid()")).await?;
        let endpoint = connection.endpoint;
        let field = |at: usize| rows.first()?.get(at)?.clone();
        let session = || Some(Self { endpoint, server: field(0)?, process: Some(field(1)?.parse().ok()?) });
        session().ok_or(PostgresError::Protocol("it does not identify the session"))
    }

    /// The same for an output, whose `address` may lead to a pooler.
    pub(super) async fn of_output(connection: &mut Connection, address: &Address) -> Result<Self, PostgresError> {
        // Some proxies stop sharing a session once it has a setting.
        connection.query("SET quorate.output = on").await?;
        let session = Self::of(connection).await?;
        if connection.announced_process == session.process {
            return Ok(session);
        }
        let shared = Self { process: None, ..session.clone() };
        let Ok(mut other) = second_connection(address).await else { return Ok(shared) };
        // A pooler hands an idle session to the next client, or else takes turns among its sessions. Two connections that
        // alternate would each keep one of two such sessions, so the first connection asks twice in a row.
        for _ in 0..SHARING_TURNS {
            let is_apart = Self::of(&mut other).await.is_ok_and(|other| other.process != session.process);
            if !is_apart || Self::of(connection).await? != session || Self::of(connection).await? != session {
                other.close().await;
                return Ok(shared);
            }
        }
        other.close().await;
        Ok(session)
    }

    /// Whether the server of the `other` connection has this session.
    pub(super) async fn is_seen_by(&self, other: &mut Connection) -> Result<bool, PostgresError> {
        let exists = |process| format!(" AND EXISTS (SELECT FROM pg_stat_get_activity({process}))");
        let condition = format!("{SERVER} = {}{}", literal(&self.server), self.process.map(exists).unwrap_or_default());
        other.is_true(&condition).await
    }

    /// Returns when `address` no longer leads to this session of an output.
    pub(crate) async fn lost(
        self,
        address: &Address,
        free: FreeConnections,
        health: &Health,
        listener: EventListener<'_>,
    ) -> ConnectorError {
        let is_same = || async {
            let asking = async {
                let mut other = second_connection(address).await?;
                let is_seen = self.is_seen_by(&mut other).await;
                let down = other.stands_in_for.take();
                other.close().await;
                // A stand-in for a host that is down proves no move.
                if is_seen? { Ok(true) } else { down.map_or(Ok(false), Err) }
            };
            let is_seen: Result<bool, PostgresError> = asking.await;
            if free.ask(is_seen.as_ref().is_err_and(|error| error.is(TOO_MANY_CONNECTIONS))) {
                return Err(PostgresError::Setup(format!(
                    "{address} refuses more connections, although the output's server has free ones: it may lead to another \
                     server now. Free a connection there"
                )));
            }
            // The output's own commits show that its server works, and DNS shows a moved name.
            if let Err(error) = &is_seen
                && error.may_be_congestion()
                && address.resolves_to(self.endpoint).await
            {
                listener(ConnectorEvent::Note(format!("without a second connection, only DNS shows a move: {error}")));
                return Ok(true);
            }
            is_seen
        };
        health.watch_address(is_same, listener).await;
        PostgresError::Moved(address.to_string()).into()
    }
}

async fn second_connection(address: &Address) -> Result<Connection, PostgresError> {
    let mut connection = Connection::open_for_output(address).await?;
    connection.response_timeout = Some(POOLER_TIMEOUT);
    Ok(connection)
}
