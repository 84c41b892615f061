//! Stores how far an output (a process that exports the cluster's changes) has got, in the output's own schema in the
//! user's PostgreSQL. This position is committed together with the written data, by one process at a time.

use std::time::Duration;

use quorate_convert::Zookie;

use super::address::Address;
use super::connection::{Connection, Row};
use super::error::{INSUFFICIENT_PRIVILEGE, PostgresError};
use super::output_functions::closing_statements;
use super::output_lease::{LastCommit, OutputLease, session_key, writer_key};
use super::quoting::{identifier, literal};
use super::replication_slot::slot_name;
use super::session::{FreeConnections, Session};
use super::statement::Values;
use crate::error::ConnectorError;

/// The settings of each transaction in a shared session. The pooler's other clients must not inherit them.
const LOCAL_SETTINGS: &str = "SELECT set_config('IntervalStyle', 'postgres', true), set_config(name, '0', true) FROM \
    unnest(ARRAY['statement_timeout', 'transaction_timeout', 'idle_in_transaction_session_timeout']) name \
    WHERE current_setting(name, true) IS NOT NULL";
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_IS_LOST: &str = "the address leads to a pooler that shares sessions, and the output has lost the session with its \
    lock: end that session with pg_terminate_backend, and connect without that pooler";

/// Each table and command to which row-level security applies for the user, and whether the policies hide no row from it.
const POLICIES: &str = "(SELECT c.oid, coalesce((SELECT bool_or(polpermissive AND is_true) AND \
    bool_and(polpermissive OR is_true) FROM pg_policy, coalesce(pg_get_expr(polqual, polrelid) = 'true', false) is_true \
    WHERE polrelid = c.oid AND polcmd::text IN ('*', command) \
    AND EXISTS (SELECT FROM unnest(polroles) r WHERE r = 0 OR pg_has_role(r, 'USAGE'))), false) AS allows_all \
    FROM pg_class c, LATERAL (VALUES ('r', has_any_column_privilege(c.oid, 'SELECT')), \
    ('w', has_any_column_privilege(c.oid, 'UPDATE')), ('d', has_table_privilege(c.oid, 'DELETE'))) v (command, is_granted) \
    WHERE relrowsecurity AND row_security_active(c.oid) AND is_granted) policies";
/// The tables that this transaction has read or written, apart from the checks of foreign keys.
const USED_TABLES: &str =
    "ARRAY(SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode <> 'RowShareLock')";
const ROW_SECURITY_REMEDY: &str =
    "the output's role needs BYPASSRLS, or to accept the policies, ALTER ROLE … SET row_security = on";
const ROW_SECURITY_IS_CHOSEN: &str =
    "(SELECT source IN ('user', 'database user', 'client') FROM pg_settings WHERE name = 'row_security')";

/// The position of an output: everything up to this state was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputPosition {
    pub zookie: String,
    /// The hash of the cluster's history up to that state; empty if it is unknown.
    pub history_hash: String,
    /// The settings at that time. An output with other settings starts from the beginning.
    pub settings: String,
    /// The time since the output was last complete; `None` if it never was.
    pub age: Option<Duration>,
}

/// The schema, locked by this process.
pub(crate) struct PositionTable {
    connection: Connection,
    session: Session,
    free_connections: FreeConnections,
    /// Replaces the lock of the session, behind a pooler, which may share the session.
    lease: Option<OutputLease>,
    /// The statements that set up each transaction under the lease.
    local_settings: String,
    /// Whether `row_security` stays on for policies that allow all rows. Each commit then checks the tables that it used.
    relies_on_policies: bool,
    schema: String,
    reached: Option<OutputPosition>,
    /// The transaction of the last commit on this connection.
    version: Option<String>,
    /// Whether the table has a column for the hash of the history.
    has_history_hash: bool,
    is_open: bool,
}

/// The schema of the output `name`.
pub fn schema_name(name: &str) -> String {
    slot_name(name)
}

impl PositionTable {
    /// Locks the schema of the output `name`, and creates it if it is missing.
    pub(crate) async fn lock(address: &Address, name: &str, last_commit: LastCommit) -> Result<Self, ConnectorError> {
        let mut connection = Connection::open_for_output(address).await?;
        if let Some(down) = connection.stands_in_for.take() {
            connection.close().await;
            return Err(ConnectorError::Later(down.to_string()));
        }
        let session = Session::of_output(&mut connection).await?;
        let is_chosen = connection.is_true(ROW_SECURITY_IS_CHOSEN).await?;
        let relies_on_policies =
            !is_chosen && connection.is_true(&format!("EXISTS (SELECT FROM {POLICIES} WHERE allows_all)")).await?;
        // A DELETE silently skips the rows that a policy hides. Without `row_security`, it fails instead.
        let row_security = if is_chosen || relies_on_policies { "on" } else { "off" };
        let schema = schema_name(name);
        let mut lease = session.process.is_none().then(|| OutputLease::new(&schema, last_commit));
        let set_row_security =
            |scope| if is_chosen { String::new() } else { format!("; SET {scope} row_security = {row_security}") };
        let local_settings = format!("{LOCAL_SETTINGS}{}", set_row_security("LOCAL"));
        let mut is_locked = if let Some(lease) = &lease {
            connection.query("BEGIN").await?;
            connection.query(&local_settings).await?;
            lease.try_lock(&mut connection).await?
        } else {
            connection
                .query(&format!(
                    "SET statement_timeout = 0; SET IntervalStyle = postgres{}",
                    set_row_security("SESSION")
                ))
                .await?;
            try_lock_session(&mut connection, &schema).await?
        };
        let (mut has_history_hash, mut reached) = (false, None);
        if is_locked {
            make(&mut connection, &schema).await?;
            has_history_hash = add_history_hash(&mut connection, &schema).await?;
            reached = read(&mut connection, &schema).await?;
        }
        if let Some(lease) = &mut lease {
            is_locked = is_locked && lease.try_take(&mut connection).await?;
            connection.query("COMMIT").await?;
            connection.response_timeout = None;
        } else if is_locked {
            // The lock belongs to the session, which may have nothing to write for days.
            connection.disable_timeouts().await?;
        }
        if !is_locked {
            connection.close().await;
            return Err(ConnectorError::target_locked());
        }
        Ok(Self {
            connection,
            session,
            free_connections: FreeConnections::default(),
            lease,
            local_settings,
            relies_on_policies,
            schema,
            reached,
            version: None,
            has_history_hash,
            is_open: false,
        })
    }

    pub(crate) fn session(&self) -> Session {
        self.session.clone()
    }

    pub(crate) fn free_connections(&self) -> FreeConnections {
        self.free_connections.clone()
    }

    /// The position up to which everything was written.
    pub(crate) fn reached(&self) -> Option<&OutputPosition> {
        self.reached.as_ref()
    }

    /// Why the position cannot show whether the cluster was rolled back, and the remedy.
    pub(crate) fn missing_history_hash(&self) -> Option<String> {
        (!self.has_history_hash).then(|| {
            format!(
                "the position cannot store the hash of the cluster's history; to resume in future, run as the table's owner: \
                 ALTER TABLE {} ADD COLUMN history_hash text",
                self.name("position")
            )
        })
    }

    /// Returns an error if the schema has tables of another kind of output: they would not be kept up to date any more.
    pub(crate) fn require_settings(&self, settings: impl Fn(&str) -> bool) -> Result<(), ConnectorError> {
        if self.reached.as_ref().is_none_or(|reached| settings(&reached.settings)) {
            return Ok(());
        }
        let schema = &self.schema;
        Err(ConnectorError::Setup(format!(
            "{schema} has the tables of another kind of output; use another name, or remove them: DROP SCHEMA {schema} CASCADE"
        )))
    }

    pub(crate) fn schema(&self) -> &str {
        &self.schema
    }

    /// The SQL name of the table `name` in the schema.
    pub(crate) fn name(&self, name: &str) -> String {
        format!("{}.{}", identifier(&self.schema), identifier(name))
    }

    /// Runs `sql`, which may be several statements, in the transaction that [`Self::commit`] ends.
    pub(crate) async fn define(&mut self, sql: &str) -> Result<(), PostgresError> {
        self.begin().await?;
        self.connection.query(sql).await.map(drop)
    }

    /// Runs one statement with parameters in the same transaction, once with each of `runs`.
    pub(crate) async fn run(&mut self, sql: &str, runs: &[Values]) -> Result<Vec<Row>, PostgresError> {
        self.begin().await?;
        let mut rows = self.connection.run(sql, runs).await;
        if let Err(PostgresError::Refused { code, hint, .. }) = &mut rows
            && code == INSUFFICIENT_PRIVILEGE
        {
            *hint = format!("with row-level security, {ROW_SECURITY_REMEDY}");
        }
        rows
    }

    async fn begin(&mut self) -> Result<(), PostgresError> {
        if !self.is_open {
            self.connection.query("BEGIN").await?;
            self.is_open = true;
            if let Some(lease) = &self.lease {
                self.connection.query(&self.local_settings).await?;
                lease.verify(&mut self.connection).await?;
            }
        }
        Ok(())
    }

    async fn roll_back(&mut self) -> Result<(), PostgresError> {
        if std::mem::take(&mut self.is_open) {
            self.connection.query("ROLLBACK").await?;
        }
        Ok(())
    }

    /// Commits everything written, together with the new position `reached`.
    pub(crate) async fn commit(&mut self, reached: OutputPosition) -> Result<(), ConnectorError> {
        self.begin().await?;
        if self.relies_on_policies {
            let sql =
                format!("SELECT oid::regclass FROM {POLICIES} WHERE oid = ANY ({USED_TABLES}) AND NOT allows_all");
            if let Some(table) = field(&self.connection.query(&sql).await?, 0) {
                return Err(ConnectorError::Setup(format!(
                    "row-level security may hide rows of {table}: {ROW_SECURITY_REMEDY}"
                )));
            }
        }
        let index = Zookie::decode(&reached.zookie).map_or(0, |zookie| zookie.revision.index());
        let sql = format!(
            "INSERT INTO {} AS p (zookie, index, settings, current_at, written_at) \
             VALUES ($1, $2::bigint, $3, clock_timestamp() - $4::interval, clock_timestamp()) \
             ON CONFLICT (one) DO UPDATE SET zookie = excluded.zookie, index = excluded.index, \
             settings = excluded.settings, current_at = coalesce(excluded.current_at, p.current_at), written_at = excluded.written_at \
             WHERE p.zookie = $5{} RETURNING xmin",
            self.name("position"),
            self.session.process.map(|process| format!(" AND pg_backend_pid() = {process}")).unwrap_or_default()
        );
        let values = vec![
            Some(reached.zookie.clone()),
            Some(index.to_string()),
            Some(reached.settings.clone()),
            reached.age.map(|age| format!("{} milliseconds", age.as_millis())),
            Some(self.reached.as_ref().map(|reached| reached.zookie.clone()).unwrap_or_default()),
        ];
        let kept = self.connection.run(&sql, &[values]).await?;
        let Some(version) = field(&kept, 0).map(str::to_owned) else {
            return Err(if self.is_superseded().await? {
                ConnectorError::target_locked()
            } else {
                ConnectorError::Later(LOCK_IS_LOST.to_owned())
            });
        };
        let stored = self.reached.as_ref().map_or("", |stored| stored.history_hash.as_str());
        if self.has_history_hash && stored != reached.history_hash {
            let sql = format!("UPDATE {} SET history_hash = $1", self.name("position"));
            self.connection.run(&sql, &[vec![Some(reached.history_hash.clone())]]).await?;
        }
        self.connection.query("COMMIT").await?;
        self.is_open = false;
        self.reached = Some(reached);
        self.version = Some(version.clone());
        if let Some(lease) = &mut self.lease {
            lease.note_commit(version);
        } else {
            self.free_connections.answer(&mut self.connection).await;
        }
        Ok(())
    }

    /// After a refused commit: whether another process has taken over. That process would not notice closed tables.
    async fn is_superseded(&mut self) -> Result<bool, PostgresError> {
        let (None, Some(version)) = (&self.lease, &self.version) else { return Ok(self.lease.is_some()) };
        let condition = format!("(SELECT xmin::text <> {} FROM {})", literal(version), self.name("position"));
        self.connection.is_true(&condition).await
    }

    /// Rolls back what is not committed, and makes the functions of permission tables fail with `reason`. Returns whether
    /// there are any.
    pub(crate) async fn close_functions(&mut self, reason: &str) -> Result<bool, PostgresError> {
        self.roll_back().await?;
        if self.lease.is_some() {
            match self.begin().await {
                Ok(()) => {}
                Err(error @ PostgresError::Superseded) => return Err(error),
                // The functions must close even if the position cannot be written.
                Err(_) => self.roll_back().await?,
            }
        }
        let Some(statements) = closing_statements(&mut self.connection, &self.schema, reason).await? else {
            return Ok(false);
        };
        if !statements.is_empty() {
            self.connection.query(&statements).await?;
            // A process that only paused would go on without opening the functions again.
            if let Some(lease) = self.lease.as_ref().filter(|_| self.is_open) {
                lease.revoke(&mut self.connection).await?;
                self.connection.query("COMMIT").await?;
                self.is_open = false;
            }
        }
        Ok(true)
    }

    /// Releases the schema, so that another process can continue at once.
    pub(crate) async fn release(mut self) {
        if let Some(lease) = self.lease.take() {
            let releasing = async {
                self.roll_back().await?;
                lease.release(&mut self.connection).await
            };
            // Otherwise the lease lapses.
            let _ = tokio::time::timeout(RELEASE_TIMEOUT, releasing).await;
        }
        self.connection.close().await;
    }
}

/// Takes the locks of `schema` until the session ends, unless another process writes.
async fn try_lock_session(connection: &mut Connection, schema: &str) -> Result<bool, PostgresError> {
    // A process that lost its network must not keep its lock for minutes, not even while its session waits for another lock.
    connection.query("SET tcp_user_timeout = '20s'").await?;
    let sql = "SELECT set_config(name, '2s', false) FROM pg_settings WHERE name = 'client_connection_check_interval'";
    match connection.query(sql).await {
        // Not every operating system of a server has that check.
        Ok(_) | Err(PostgresError::Refused { .. }) => {}
        Err(error) => return Err(error),
    }
    Ok(connection.is_true(&format!("pg_try_advisory_lock({})", session_key(schema))).await?
        && connection.is_true(&format!("pg_try_advisory_lock({})", writer_key(schema))).await?)
}

/// The position of the output `name`, without locking its schema; `None` if it never wrote anything.
pub async fn reached(address: &Address, name: &str) -> Result<Option<OutputPosition>, PostgresError> {
    let mut connection = Connection::open_for_output(address).await?;
    let schema = schema_name(name);
    let found = if is_there(&mut connection, &schema).await? { read(&mut connection, &schema).await } else { Ok(None) };
    connection.close().await;
    found
}

/// Checks whether the server accepts `statements`. Returns the index and the error of the first that it rejects.
pub async fn validate_statements(
    address: &Address,
    statements: &[String],
) -> Result<Option<(usize, String)>, PostgresError> {
    let mut connection = Connection::open_for_output(address).await?;
    for (at, sql) in statements.iter().enumerate() {
        match connection.validate_sql(sql).await {
            Ok(()) => {}
            Err(error @ PostgresError::Refused { .. }) => return Ok(Some((at, error.to_string()))),
            Err(error) => return Err(error),
        }
    }
    connection.close().await;
    Ok(None)
}

fn field(rows: &[Row], at: usize) -> Option<&str> {
    rows.first()?.get(at)?.as_deref()
}

async fn is_there(connection: &mut Connection, schema: &str) -> Result<bool, PostgresError> {
    let sql = format!("SELECT to_regclass({})", literal(&format!("{}.position", identifier(schema))));
    Ok(field(&connection.query(&sql).await?, 0).is_some())
}

async fn make(connection: &mut Connection, schema: &str) -> Result<(), ConnectorError> {
    if is_there(connection, schema).await? {
        return Ok(());
    }
    let quoted = identifier(schema);
    let text = literal(schema);
    let mut sql = format!(
        "CREATE TABLE {quoted}.position (one bool PRIMARY KEY DEFAULT true CHECK (one), zookie text NOT NULL, \
         index bigint NOT NULL, settings text NOT NULL, current_at timestamptz, written_at timestamptz NOT NULL)"
    );
    let found = connection.query(&format!("SELECT FROM pg_namespace WHERE nspname = {text}")).await?;
    if found.is_empty() {
        // Both are created, or neither.
        sql = format!("CREATE SCHEMA {quoted}; {sql}");
    }
    let user = connection.query("SELECT current_user").await?;
    match connection.query(&sql).await {
        Ok(_) => Ok(()),
        Err(error) if error.is(INSUFFICIENT_PRIVILEGE) => {
            let user = identifier(field(&user, 0).unwrap_or_default());
            Err(ConnectorError::Setup(format!(
                "the user may not create the schema for the output; run as an administrator: CREATE SCHEMA {quoted} \
                 AUTHORIZATION {user}"
            )))
        }
        Err(error) => Err(error.into()),
    }
}

/// Adds the column that the tables of earlier builds lack. Returns whether it is there: only the table's owner can add it.
async fn add_history_hash(connection: &mut Connection, schema: &str) -> Result<bool, PostgresError> {
    let table = format!("{}.position", identifier(schema));
    let sql = format!(
        "SELECT FROM pg_attribute WHERE attrelid = to_regclass({}) AND attname = 'history_hash'",
        literal(&table)
    );
    if !connection.query(&sql).await?.is_empty() {
        return Ok(true);
    }
    let is_owner =
        format!("(SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = to_regclass({}))", literal(&table));
    if !connection.is_true(&is_owner).await? {
        return Ok(false);
    }
    connection.query(&format!("ALTER TABLE {table} ADD COLUMN history_hash text")).await.map(|_| true)
}

async fn read(connection: &mut Connection, schema: &str) -> Result<Option<OutputPosition>, PostgresError> {
    let sql = format!(
        "SET LOCAL lock_timeout = '5s'; \
         SELECT zookie, settings, round(extract(epoch FROM clock_timestamp() - current_at) * 1000)::bigint, \
         to_jsonb(p) ->> 'history_hash' FROM {}.position p",
        identifier(schema)
    );
    let rows = connection.query(&sql).await?;
    let text = |at| field(&rows, at).map(str::to_owned);
    Ok(text(0).zip(text(1)).map(|(zookie, settings)| {
        let age = field(&rows, 2).and_then(|age| age.parse().ok()).map(Duration::from_millis);
        OutputPosition { zookie, history_hash: text(3).unwrap_or_default(), settings, age }
    }))
}
