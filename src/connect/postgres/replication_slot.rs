//! Names, finds, creates and starts the PostgreSQL connector's replication slot: the server's record of how far its log
//! was read. A new slot comes with a snapshot of the state exactly at its start.

use std::time::{Duration, Instant};

use quorate_wire::quorate::v1 as wire;

use super::address::{Address, IS_STANDBY};
use super::connection::{Connection, Purpose};
use super::error::PostgresError;
use super::pgoutput::{Lsn, parse_lsn};
use super::quoting::{identifier, literal};

/// How long a slot may stay in use after another connector took over from its user, who notices that at the next call
/// to the cluster; and how often to look.
const SLOT_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The server's state of a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Slot {
    /// Everything before this position was read, and will not be sent again.
    pub(super) confirmed: Lsn,
    /// Whether the server still has the changes that follow, and may send them. A standby's copy of a slot may not.
    pub(super) is_usable: bool,
    /// Whether standbys keep a copy of the slot, from PostgreSQL 17 on.
    pub(super) has_failover: bool,
    /// The server process that uses it, if it is in use.
    pub(super) process: Option<String>,
}

/// The identity of a server, and the end of its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServerIdentity {
    pub(super) system: String,
    pub(super) timeline: String,
    pub(super) end: Lsn,
}

/// The name of a slot for `source`. Replaces characters that slot names cannot have.
pub(super) fn slot_name(source: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    let mut name: String = format!("quorate_{source}").chars().map(plain).collect();
    name.truncate(63);
    name
}

/// The name of the slot and the publication of `source` in a database. Several sources may lead to the same name: then all
/// but one of them get a longer one. `sources` are those that the cluster knows.
pub(super) fn own_name(source: &str, system: &str, database: &str, sources: &[wire::Source]) -> String {
    let name = slot_name(source);
    let longer = format!("{name:.54}_{}", &blake3::hash(source.as_bytes()).to_hex()[..8]);
    // The lineage is that of `PreparedDatabase::lineage`.
    let uses = |known: &wire::Source, slot: &str| {
        let after_system = known.lineage.strip_prefix(&format!("postgresql {system}/"));
        let suffix = after_system.and_then(|rest| Some(rest.split_once('/')?.1));
        let after = suffix.and_then(|suffix| suffix.strip_prefix(&format!("{database}/{slot}")));
        after.is_some_and(|after| after.is_empty() || after.starts_with(' '))
    };
    let (ours, others): (Vec<&wire::Source>, Vec<&wire::Source>) =
        sources.iter().partition(|known| known.name == source);
    let has = |slot: &str| ours.iter().any(|ours| uses(ours, slot));
    // If two sources already use the name, all connectors must agree on which of them keeps it.
    let is_taken = |other: &&wire::Source| uses(other, &name) && (!has(&name) || other.name.as_str() > source);
    if has(&longer) || others.iter().any(is_taken) { longer } else { name }
}

/// Identifies the server. Needs a replication connection.
pub(super) async fn identify(connection: &mut Connection) -> Result<ServerIdentity, PostgresError> {
    let rows = connection.query("IDENTIFY_SYSTEM").await?;
    let field = |at: usize| rows.first().and_then(|row| row.get(at)?.clone());
    let identity = || Some(ServerIdentity { system: field(0)?, timeline: field(1)?, end: parse_lsn(&field(2)?)? });
    identity().ok_or(PostgresError::Protocol("it does not say which system it is"))
}

pub(super) async fn find(connection: &mut Connection, name: &str) -> Result<Option<Slot>, PostgresError> {
    let sql = format!(
        "SELECT confirmed_flush_lsn, plugin = 'pgoutput' AND database = current_database() AND \
         wal_status IS DISTINCT FROM 'lost' AND NOT ({IS_STANDBY} AND to_jsonb(s) @> '{{\"synced\": true}}'), active_pid, \
         to_jsonb(s) ->> 'failover' FROM pg_replication_slots s WHERE slot_name = {}",
        literal(name)
    );
    let rows = connection.query(&sql).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    let field = |at: usize| row.get(at).and_then(Option::as_deref);
    let confirmed = field(0).and_then(parse_lsn).unwrap_or_default();
    let (is_usable, has_failover) = (field(1) == Some("t"), field(3) == Some("true"));
    Ok(Some(Slot { confirmed, is_usable, has_failover, process: field(2).map(str::to_owned) }))
}

/// A snapshot of the whole database at `start`. It lasts as long as its connection.
pub(super) struct ExportedSnapshot {
    /// It has everything that was committed before this position, and nothing else.
    pub(super) start: Lsn,
    /// Reads the snapshot.
    pub(super) reader: Connection,
}

/// Drops the slot, if it exists. Needs a replication connection.
pub(super) async fn remove(replication: &mut Connection, name: &str) -> Result<(), PostgresError> {
    let since = Instant::now();
    while let Some(Slot { process, .. }) = find(replication, name).await? {
        let Some(process) = process else {
            replication.query(&format!("DROP_REPLICATION_SLOT {}", identifier(name))).await?;
            break;
        };
        if since.elapsed() > SLOT_RELEASE_TIMEOUT {
            return Err(in_use(name, &process));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Creates the slot anew, with a snapshot of the state at its start. Waits for all open transactions.
pub(super) async fn create(
    address: &Address,
    name: &str,
    has_failover: bool,
) -> Result<ExportedSnapshot, PostgresError> {
    let mut replication = Connection::open(address, true).await?;
    replication.disable_timeouts().await?;
    replication.query("SET lock_timeout = 0").await?;
    remove(&mut replication, name).await?;
    // A standby refuses `failover`.
    let has_failover = has_failover && !replication.is_true(IS_STANDBY).await?;
    let options = if has_failover { "(SNAPSHOT 'export', FAILOVER true)" } else { "EXPORT_SNAPSHOT" };
    let sql = format!("CREATE_REPLICATION_SLOT {} LOGICAL pgoutput {options}", identifier(name));
    let rows = replication.query(&sql).await?;
    let field = |at: usize| rows.first().and_then(|row| row.get(at)?.clone());
    const NONE: PostgresError = PostgresError::Protocol("it made a slot without a snapshot");
    let start = field(1).and_then(|lsn| parse_lsn(&lsn)).ok_or(NONE)?;
    let exported = field(2).ok_or(NONE)?;
    let mut reader = Connection::open_for(address, Purpose::SimpleQueries).await?;
    reader.disable_timeouts().await?;
    // Without this, rows that the user may not see would be missing silently. It makes the query fail instead.
    for sql in [
        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY".to_owned(),
        format!("SET TRANSACTION SNAPSHOT {}", literal(&exported)),
        "SET LOCAL row_security = off".to_owned(),
    ] {
        reader.query(&sql).await?;
    }
    // The transaction has the snapshot now, and the slot persists without its connection.
    replication.close().await;
    Ok(ExportedSnapshot { start, reader })
}

/// The server's own error for a slot in use, with what to do if that lasts.
fn in_use(name: &str, process: &str) -> PostgresError {
    PostgresError::Refused {
        code: "55006".to_owned(),
        message: format!("replication slot {name} is in use by process {process} of the server"),
        hint: "if that is the connector of another cluster or store, give this one --slot and --publication of its own"
            .to_owned(),
    }
}

/// Begins to stream the changes after `start`.
pub(super) async fn start(
    connection: &mut Connection,
    name: &str,
    publication: &str,
    start: Lsn,
) -> Result<(), PostgresError> {
    let sql = format!(
        "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names {})",
        identifier(name),
        super::pgoutput::lsn_text(start),
        literal(&identifier(publication))
    );
    connection.query("SET lock_timeout = 0").await?;
    connection.ask(&sql).await?;
    match connection.response().await?.tag {
        b'W' => Ok(()),
        _ => Err(PostgresError::Protocol("it does not start the replication")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_of_a_database_has_a_slot_of_its_own() {
        let source = |name: &str, lineage: &str| wire::Source {
            name: name.to_owned(),
            lineage: lineage.to_owned(),
            ..wire::Source::default()
        };
        let name = |source: &str, sources: &[wire::Source]| own_name(source, "7", "crm", sources);
        let plain = source("a_b", "postgresql 7/1/crm/quorate_a_b");
        let dashed = source("a-b", "");
        assert_eq!(name("a-b", &[]), "quorate_a_b");
        assert_eq!(name("a-b", std::slice::from_ref(&dashed)), "quorate_a_b");
        for elsewhere in
            ["postgresql 8/1/crm/quorate_a_b", "postgresql 7/1/hr/quorate_a_b", "postgresql 7/1/crm/quorate_a_b2"]
        {
            assert_eq!(name("a-b", &[source("a_b", elsewhere)]), "quorate_a_b", "{elsewhere}");
        }
        let longer = name("a-b", &[dashed, plain.clone()]);
        assert!(longer.starts_with("quorate_a_b_") && longer.len() == 20, "{longer}");
        // It keeps what it has, whatever becomes of the other one.
        let moved = source("a-b", &format!("postgresql 7/1/crm/{longer}"));
        assert_eq!(name("a-b", &[moved]), longer);
        // One that had the name first keeps it, and of two that have it, one.
        let first = source("a-b", "postgresql 7/2/crm/quorate_a_b put back to 0/1");
        let longer_too = name("a_b", std::slice::from_ref(&first));
        assert_eq!(name("a_b", &[first.clone(), source("a_b", "")]), longer_too);
        assert_ne!(longer_too, "quorate_a_b");
        let both = [first, plain];
        assert_eq!([name("a_b", &both), name("a-b", &both)], ["quorate_a_b".to_owned(), longer]);
        let long = |end: &str| format!("{}{end}", "s".repeat(60));
        let other = source(&long("a"), &format!("postgresql 7/1/crm/{}", slot_name(&long("a"))));
        let longer = name(&long("b"), std::slice::from_ref(&other));
        assert!(longer.len() == 63 && longer != slot_name(&other.name), "{longer}");
    }
}
