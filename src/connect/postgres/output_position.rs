//! Stores how far an output (a process that exports the cluster's changes) has got, in the output's own schema in the
//! user's PostgreSQL. This position is committed together with the written data, by one process at a time.

use std::time::Duration;

use quorate_convert::Zookie;

use super::address::Address;
use super::connection::{Connection, Row};
use super::error::PostgresError;
use super::output_functions;
use super::quoting::{identifier, literal};
use super::replication_slot::slot_name;
use super::session::Session;
use super::statement::Values;
use crate::error::ConnectorError;

const POOLED: &str = "the address leads to a pooler that shares sessions, but an output holds a lock in its session: use \
                      pool_mode = session, or connect to the server itself";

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
    /// Whether `row_security` stays on for policies that allow all rows. Each commit then checks the tables that it used.
    relies_on_policies: bool,
    schema: String,
    reached: Option<OutputPosition>,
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
    pub(crate) async fn lock(address: &Address, name: &str) -> Result<Self, ConnectorError> {
        let mut connection = Connection::open_for_output(address).await?;
        let session = own_session(&mut connection, address).await?;
        // A process that lost its network must not keep its lock for minutes.
        connection
            .query("SET statement_timeout = 0; SET IntervalStyle = postgres; SET tcp_user_timeout = '20s'")
            .await?;
        // A DELETE silently skips the rows that a policy hides. Without `row_security`, it fails instead.
        let is_chosen = connection.is_true(ROW_SECURITY_IS_CHOSEN).await?;
        let relies_on_policies =
            !is_chosen && connection.is_true(&format!("EXISTS (SELECT FROM {POLICIES} WHERE allows_all)")).await?;
        if !is_chosen && !relies_on_policies {
            connection.query("SET row_security = off").await?;
        }
        let schema = schema_name(name);
        let lock = format!("SELECT pg_try_advisory_lock(hashtextextended({}, 0))", literal(&schema));
        if field(&connection.query(&lock).await?, 0) != Some("t") {
            connection.close().await;
            return Err(ConnectorError::target_locked());
        }
        make(&mut connection, &schema).await?;
        let has_history_hash = add_history_hash(&mut connection, &schema).await?;
        let reached = read(&mut connection, &schema).await?;
        // The lock belongs to the session, which may have nothing to write for days.
        connection.disable_timeouts().await?;
        Ok(Self { connection, session, relies_on_policies, schema, reached, has_history_hash, is_open: false })
    }

    pub(crate) fn session(&self) -> Session {
        self.session.clone()
    }

    /// The position up to which everything was written.
    pub(crate) fn reached(&self) -> Option<&OutputPosition> {
        self.reached.as_ref()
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
            && code == "42501"
        {
            *hint = format!("with row-level security, {ROW_SECURITY_REMEDY}");
        }
        rows
    }

    async fn begin(&mut self) -> Result<(), PostgresError> {
        if !self.is_open {
            self.connection.query("BEGIN").await?;
            self.is_open = true;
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
             WHERE p.zookie = $5 AND pg_backend_pid() = {} RETURNING 1",
            self.name("position"),
            self.session.process
        );
        let values = vec![
            Some(reached.zookie.clone()),
            Some(index.to_string()),
            Some(reached.settings.clone()),
            reached.age.map(|age| format!("{} milliseconds", age.as_millis())),
            Some(self.reached.as_ref().map(|reached| reached.zookie.clone()).unwrap_or_default()),
        ];
        let kept = self.connection.run(&sql, &[values]).await?;
        if kept.is_empty() {
            return Err(ConnectorError::Later(format!("another process writes there, or {POOLED}")));
        }
        let stored = self.reached.as_ref().map_or("", |stored| stored.history_hash.as_str());
        if self.has_history_hash && stored != reached.history_hash {
            let sql = format!("UPDATE {} SET history_hash = $1", self.name("position"));
            self.connection.run(&sql, &[vec![Some(reached.history_hash.clone())]]).await?;
        }
        self.connection.query("COMMIT").await?;
        self.is_open = false;
        self.reached = Some(reached);
        Ok(())
    }

    /// Rolls back what is not committed, and makes the functions of permission tables fail with `reason`. Returns whether
    /// there are any.
    pub(crate) async fn close_functions(&mut self, reason: &str) -> Result<bool, PostgresError> {
        if std::mem::take(&mut self.is_open) {
            self.connection.query("ROLLBACK").await?;
        }
        output_functions::close(&mut self.connection, &self.schema, reason).await
    }

    /// Releases the schema, so that another process can continue at once.
    pub(crate) async fn release(self) {
        self.connection.close().await;
    }
}

/// The session of `connection`. Fails if a pooler shares it with other clients, which would inherit its lock and its settings.
async fn own_session(connection: &mut Connection, address: &Address) -> Result<Session, PostgresError> {
    // Some proxies stop sharing a session once it has a setting.
    connection.query("SET quorate.output = on").await?;
    let session = Session::of(connection).await?;
    if connection.announced_process == Some(session.process) {
        return Ok(session);
    }
    // A pooler hands an idle session to the next client, or else takes turns among its sessions.
    let mut other = Connection::open_for_output(address).await?;
    let is_shared = Session::of(&mut other).await? == session || Session::of(connection).await? != session;
    other.close().await;
    if is_shared { Err(PostgresError::Setup(POOLED.to_owned())) } else { Ok(session) }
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
    own_session(&mut connection, address).await?;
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
    match connection.query(&sql).await {
        Ok(_) => Ok(()),
        Err(error) if error.is("42501") => {
            let user = connection.query("SELECT current_user").await?;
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
    match connection.query(&format!("ALTER TABLE {table} ADD COLUMN history_hash text")).await {
        Err(error) if error.is("42501") => Ok(false),
        added => added.map(|_| true),
    }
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
