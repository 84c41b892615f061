//! Detects DDL on the tables that the PostgreSQL connector reads. The replication stream does not report that a table
//! is replaced, loses or gains a partition with its rows, or is unpublished for a while or in part; nor that values
//! change with their type or their column. So the catalog is compared from time to time, and as soon as the stream
//! describes a table anew.
//!
//! Each catalog entry has the id of the transaction that wrote it. A new id reveals DDL, even if the DDL was undone
//! since. The connector then requests a comparison of the table's rows with the cluster. Problems with the tables are
//! reported in the connector's status, and the changes that still arrive are applied: revocations in other tables must
//! not wait for a repair.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use super::catalog::server_version;
use super::comparison_requests::ComparisonRequests;
use super::connection::{Connection, Row};
use super::error::PostgresError;
use super::position::CatalogDigest;
use super::publication::{ServerObjects, publish};
use super::quoting::literal;
use super::tables::Tables;
use crate::mapping::TableName;

/// The pause before the catalog is read because the stream describes a table anew.
const REDEFINITION_DELAY: Duration = Duration::from_millis(500);

/// The kinds of entries about a table.
const TABLE: &str = "table";
const NAME: &str = "name";
const INDEX: &str = "index";

const PUBLICATION_ALTERED: &str = "its publication was altered";

/// What the catalog says of each table, by the table's number and the kind of the entry.
type Entries = BTreeMap<(u32, String), String>;

/// What the catalog said of the mapped tables when it was last read.
pub(super) struct DdlDetector {
    sql: String,
    /// The mapped names of the tables, by number.
    names: BTreeMap<u32, TableName>,
    requests: ComparisonRequests,
    is_redefined: Notify,
    state: Mutex<State>,
}

struct State {
    entries: Entries,
    /// Whether the tables were validated after they had these entries.
    is_validated: bool,
    digest: CatalogDigest,
    /// The digest when the last comparison was finished: what a connector that begins anew has to know.
    compared: CatalogDigest,
    /// What somebody has to repair.
    trouble: String,
    /// Whether the stream may have left out changes that the requested comparisons have yet to find.
    has_gap: bool,
}

impl DdlDetector {
    /// Reads what the catalog says of `tables` now.
    pub(super) async fn read(
        connection: &mut Connection,
        tables: &Tables,
        publication: &str,
    ) -> Result<Self, PostgresError> {
        let sql = query(tables, publication, server_version(connection).await?);
        let names = tables.iter().map(|table| (table.number(), table.name().clone())).collect();
        let entries = entries(connection, &sql).await?;
        let digest = digest(&names, &entries);
        let state = Mutex::new(State {
            entries,
            is_validated: false,
            digest,
            compared: digest,
            trouble: String::new(),
            has_gap: false,
        });
        Ok(Self { sql, names, requests: ComparisonRequests::default(), is_redefined: Notify::new(), state })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The comparisons that are to be made.
    pub(super) fn requests(&self) -> &ComparisonRequests {
        &self.requests
    }

    /// Whether the mapped names refer to the same tables as in `known`, if that is known.
    pub(super) fn has_tables_of(&self, known: CatalogDigest) -> bool {
        known.tables == 0 || known.tables == self.state().digest.tables
    }

    /// Continues after `known`, which another connector had seen: if the tables have changed since, all are compared.
    pub(super) fn resume(&self, known: CatalogDigest) {
        let mut state = self.state();
        if known != state.digest {
            state.compared = known;
            state.has_gap = true;
            self.requests.request(self.names.values().cloned(), "tables may have been altered while no connector ran");
        }
    }

    /// Identifies the state of the catalog up to which all rows are as the stream and the comparisons found them.
    pub(super) fn digest(&self) -> CatalogDigest {
        let mut state = self.state();
        if self.requests.is_idle() {
            state.compared = state.digest;
        }
        state.compared
    }

    /// What is wrong with the tables; empty if nothing is.
    pub(super) fn trouble(&self) -> String {
        self.state().trouble.clone()
    }

    /// Whether the cluster may lack changes that were not published. Repairing the publication does not bring them: the
    /// comparisons do.
    pub(super) fn has_gap(&self) -> bool {
        let mut state = self.state();
        state.has_gap &= !state.trouble.is_empty() || !self.requests.is_idle();
        state.has_gap
    }

    /// Reads the catalog again soon.
    pub(super) fn poll_soon(&self) {
        self.is_redefined.notify_one();
    }

    /// Returns when [`Self::poll_soon`] is due.
    pub(super) async fn redefined(&self) {
        self.is_redefined.notified().await;
        tokio::time::sleep(REDEFINITION_DELAY).await;
    }

    /// Reads the catalog, and fails unless the tables are in order. With [`PostgresError::Altered`], a mapped name refers to
    /// another table, or one with another key or other columns: then all rows have to be read.
    pub(super) async fn poll_catalog(
        &self,
        connection: &mut Connection,
        tables: &Tables,
        names: &ServerObjects,
    ) -> Result<(), PostgresError> {
        let found = entries(connection, &self.sql).await?;
        {
            let state = self.state();
            if found == state.entries && state.is_validated && state.trouble.is_empty() {
                return Ok(());
            }
        }
        if let Some((_, name)) =
            self.names.iter().find(|(number, _)| !found.contains_key(&(**number, TABLE.to_owned())))
        {
            return Err(PostgresError::Altered(format!("{name} was dropped")));
        }
        let trouble = match validate_tables(connection, tables, names).await {
            Ok(()) => String::new(),
            Err(PostgresError::Setup(message)) => self.renamed(&found).unwrap_or(message),
            Err(error) => return Err(error),
        };
        // The publication may have been repaired just now. A comparison that begins now covers the changes that were
        // missed before the repair.
        let validated = found;
        let found = entries(connection, &self.sql).await?;
        let changes = changes(&self.state().entries, &found);
        let has_gap = self.has_gap() || !trouble.is_empty() || changes.contains_key(PUBLICATION_ALTERED);
        for (reason, numbers) in changes {
            self.requests.request(numbers.iter().filter_map(|number| self.names.get(number)).cloned(), reason);
        }
        let mut state = self.state();
        state.digest = digest(&self.names, &found);
        state.is_validated = found == validated;
        state.entries = found;
        state.trouble.clone_from(&trouble);
        state.has_gap = has_gap;
        if trouble.is_empty() { Ok(()) } else { Err(PostgresError::Setup(trouble)) }
    }

    /// Says which mapped table has another name now, if one has.
    fn renamed(&self, found: &Entries) -> Option<String> {
        self.names.iter().find_map(|(number, name)| {
            let now = found.get(&(*number, NAME.to_owned())).filter(|now| **now != name.to_string())?;
            Some(format!(
                "{name} is called {now} now. Its changes still arrive, but not after a restart of the connector: name it \
                 {now} in the mapping, or give it its name back"
            ))
        })
    }
}

/// Checks the tables and the publication as at the start.
async fn validate_tables(
    connection: &mut Connection,
    tables: &Tables,
    names: &ServerObjects,
) -> Result<(), PostgresError> {
    let found = Tables::read(connection, tables.mapping()).await.map_err(PostgresError::from)?;
    if !found.is_equivalent_to(tables) {
        let message = "a mapped table was replaced by another one, or has another key or other columns";
        return Err(PostgresError::Altered(message.to_owned()));
    }
    publish(connection, names, tables.mapping()).await
}

async fn entries(connection: &mut Connection, sql: &str) -> Result<Entries, PostgresError> {
    let entry = |row: Row| {
        let [number, kind, entry] = <[Option<String>; 3]>::try_from(row).ok()?;
        Some(((number?.parse().ok()?, kind?), entry?))
    };
    Ok(connection.query(sql).await?.into_iter().filter_map(entry).collect())
}

/// The query for all entries: of several rows of the catalog, the digest. `xmin` is the transaction that wrote a row.
/// Unlike `pg_partition_tree`, the query locks no table, so a long migration does not make the source silent.
fn query(tables: &Tables, publication: &str, version: u32) -> String {
    let mut numbers = Vec::new();
    let mut columns = Vec::new();
    for table in tables.iter() {
        numbers.push(format!("({}::oid)", table.number()));
        columns.extend(table.columns().map(|column| format!("({}::oid, {})", table.number(), literal(column))));
    }
    let numbers = numbers.join(", ");
    let columns = columns.join(", ");
    let publication = literal(publication);
    // Publications can have all tables of a schema since version 15.
    let schemas = match version {
        ..150_000 => String::new(),
        _ => format!(
            "UNION ALL SELECT c.oid, 'publication', s.oid, s.xmin FROM pg_publication_namespace s \
             JOIN pg_publication p ON p.oid = s.pnpubid JOIN pg_class c ON c.relnamespace = s.pnnspid \
             JOIN mapped ON mapped.number = c.oid WHERE p.pubname = {publication} "
        ),
    };
    format!(
        "WITH RECURSIVE mapped (number) AS (VALUES {numbers}), \
         parts (number, part) AS (SELECT number, number FROM mapped \
         UNION SELECT number, inhrelid FROM parts JOIN pg_inherits ON inhparent = part \
         JOIN pg_class c ON c.oid = inhrelid WHERE relispartition), \
         related (number, part) AS (SELECT * FROM parts \
         UNION SELECT number, relid::oid FROM mapped, pg_partition_ancestors(number)), \
         types (number, type) AS (SELECT attrelid, atttypid FROM pg_attribute \
         WHERE attnum > 0 AND (attrelid, attname) IN ({columns}) \
         UNION SELECT types.number, inner_type FROM types JOIN pg_type t ON t.oid = types.type CROSS JOIN LATERAL \
         (SELECT t.typelem UNION ALL SELECT t.typbasetype UNION ALL SELECT rngsubtype FROM pg_range WHERE rngtypid = t.oid \
         UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0) inner_types (inner_type) \
         WHERE inner_type <> 0), \
         rows (number, kind, id, written) AS (\
         SELECT number, '{TABLE}', c.oid, c.xmin FROM parts JOIN pg_class c ON c.oid = part \
         UNION ALL SELECT number, 'partition', inhparent, i.xmin FROM related JOIN pg_inherits i ON inhrelid = part \
         UNION ALL SELECT number, 'partition', inhrelid, i.xmin FROM mapped JOIN pg_inherits i ON inhparent = number \
         JOIN pg_class c ON c.oid = inhrelid WHERE NOT relispartition \
         UNION ALL SELECT number, 'column', attnum::int::oid, a.xmin FROM mapped JOIN pg_attribute a ON attrelid = number \
         WHERE attnum > 0 \
         UNION ALL SELECT number, 'type', t.oid, t.xmin FROM types JOIN pg_type t ON t.oid = type \
         UNION ALL SELECT number, 'type', e.oid, e.xmin FROM types JOIN pg_enum e ON enumtypid = type \
         UNION ALL SELECT number, 'type', attnum::int::oid, a.xmin FROM types JOIN pg_type t ON t.oid = type \
         JOIN pg_attribute a ON attrelid = typrelid \
         UNION ALL SELECT number, 'publication', p.oid, p.xmin FROM mapped, pg_publication p WHERE pubname = {publication} \
         UNION ALL SELECT number, 'publication', r.oid, r.xmin FROM related JOIN pg_publication_rel r ON prrelid = part \
         JOIN pg_publication p ON p.oid = prpubid WHERE pubname = {publication} {schemas}\
         UNION ALL SELECT number, '{INDEX}', indexrelid, i.xmin FROM parts JOIN pg_index i ON indrelid = part \
         WHERE indisunique) \
         SELECT number, kind, md5(string_agg(id::text || ' ' || written::text, ',' ORDER BY id, written::text)) FROM rows \
         GROUP BY number, kind \
         UNION ALL SELECT number, '{NAME}', nspname || '.' || relname FROM mapped JOIN pg_class c ON c.oid = number \
         JOIN pg_namespace n ON n.oid = relnamespace"
    )
}

/// The tables whose rows may not be as the stream says any more, by what happened to them.
fn changes(known: &Entries, found: &Entries) -> BTreeMap<&'static str, BTreeSet<u32>> {
    let mut changes: BTreeMap<&'static str, BTreeSet<u32>> = BTreeMap::new();
    for key in known.keys().chain(found.keys()).filter(|key| known.get(*key) != found.get(*key)) {
        let (number, kind) = key;
        let reason = match kind.as_str() {
            "partition" => "it has other partitions",
            "column" => "its columns were altered",
            "type" => "a type of its columns was altered",
            "publication" => PUBLICATION_ALTERED,
            // An index changes no rows. A new name is also an entry of the table, or the name of its schema.
            INDEX | NAME => continue,
            _ => "it was altered, renamed or emptied",
        };
        changes.entry(reason).or_default().insert(*number);
    }
    changes
}

fn digest(names: &BTreeMap<u32, TableName>, entries: &Entries) -> CatalogDigest {
    let of = |texts: &mut dyn Iterator<Item = String>| {
        let mut hasher = blake3::Hasher::new();
        texts.for_each(|text| _ = hasher.update(text.as_bytes()).update(b"\n"));
        let mut first = [0; 8];
        hasher.finalize_xof().fill(&mut first);
        u64::from_be_bytes(first).max(1)
    };
    let rows = entries.iter().filter(|((_, kind), _)| ![INDEX, NAME].contains(&kind.as_str()));
    CatalogDigest {
        tables: of(&mut names.iter().map(|(number, name)| format!("{number} {name}"))),
        entries: of(&mut rows.map(|((number, kind), entry)| format!("{number} {kind} {entry}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_compared_after_all_that_may_change_them() {
        let entries = |texts: &[(u32, &str, &str)]| -> Entries {
            texts.iter().map(|(number, kind, entry)| ((*number, (*kind).to_owned()), (*entry).to_owned())).collect()
        };
        let known = [(1, TABLE, "a"), (1, "type", "b"), (1, INDEX, "c"), (1, NAME, "public.a"), (2, TABLE, "d")];
        let names = BTreeMap::from([(1, TableName::parse("a").expect("a name"))]);
        let before = entries(&known);
        let with = |at: usize, entry: (u32, &'static str, &'static str)| {
            let mut found = known;
            found[at] = entry;
            let found = entries(&found);
            let is_other = digest(&names, &found).entries != digest(&names, &before).entries;
            let changes = changes(&before, &found);
            assert_eq!(is_other, !changes.is_empty(), "{entry:?}");
            changes.into_values().flatten().collect::<Vec<u32>>()
        };
        assert_eq!(with(0, (1, TABLE, "other")), [1]);
        assert_eq!(with(1, (1, "type", "other")), [1]);
        assert_eq!(with(1, (1, "partition", "b")), [1, 1], "one is new, one is gone");
        assert_eq!(with(4, (2, TABLE, "other")), [2]);
        assert!(with(2, (1, INDEX, "other")).is_empty() && with(3, (1, NAME, "public.b")).is_empty());
    }
}
