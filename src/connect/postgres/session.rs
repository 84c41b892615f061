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
/// The highest id of a process in Linux. The ids that poolers invent are random, and nearly all higher.
const MAX_PROCESS_ID: u32 = 1 << 22;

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

    /// The same for an output, whose address may lead to a pooler. A pooler announces a server process of its own invention. No
    /// client can tell whether that pooler shares sessions: there may be several behind one address, and each can change its mode.
    pub(super) async fn of_output(connection: &mut Connection) -> Result<Self, PostgresError> {
        // Some proxies stop sharing a session once it has a setting.
        connection.query("SET quorate.output = on").await?;
        let session = Self::of(connection).await?;
        let is_own = connection.announced_process == session.process || is_announced_by_pgpool(connection).await;
        Ok(Self { process: session.process.filter(|_| is_own), ..session })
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
                let mut other = Connection::open_for_output(address).await?;
                other.response_timeout = Some(POOLER_TIMEOUT);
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

/// Whether the announced process is a real one of Pgpool-II. Pgpool-II gives each client a session of its own at each server, and
/// may announce that of a standby.
async fn is_announced_by_pgpool(connection: &mut Connection) -> bool {
    // Behind other poolers, the query would leave an error in the server's log.
    let Some(announced) = connection.announced_process.filter(|process| *process <= MAX_PROCESS_ID) else {
        return false;
    };
    let pools = connection.query("SHOW pool_pools").await.unwrap_or_default();
    pools.into_iter().flatten().flatten().any(|field| field.parse() == Ok(announced))
}
