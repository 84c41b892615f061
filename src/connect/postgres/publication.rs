//! The publication of a PostgreSQL source: finds what it lacks for a mapping, and adds that if the user may. Without changing
//! anything, it also predicts a refusal, for the [test of a changed mapping](crate::mapping_change).

use super::address::IS_READ_ONLY;
use super::catalog::{
    GENERATED_COLUMNS_VERSION, key_index, needs_generated_columns, server_version, text, with_mapped,
};
use super::connection::Connection;
use super::error::{INSUFFICIENT_PRIVILEGE, PostgresError};
use super::quoting::{identifier, literal, table_identifier};
use crate::mapping::{Mapping, TableName};

/// Whether the row `r` of `pg_publication_rel` is in the `EXCEPT` list of a publication, which exists from version 19 on.
const IS_EXCEPTION: &str = "to_jsonb(r) @> '{\"prexcept\": true}'";

/// Whether the catalog does not tell who may publish a table. Supabase's extension lets a role publish tables that it does not own.
const HAS_OTHER_RULES: &str = "current_setting('supautils.privileged_role', true) <> ''";

/// The names of our objects on the server.
pub(super) struct ServerObjects {
    pub(super) slot: String,
    pub(super) publication: String,
    /// Whether the publication is ours to change.
    pub(super) is_ours: bool,
}

/// A statement that a publication needs.
struct Repair {
    /// What the connector runs.
    sql: String,
    /// The same for a person to run while a connector with the former mapping needs its tables: it removes none if it can.
    sql_in_advance: String,
    /// The condition under which the user may run `sql`.
    is_allowed: String,
}

/// Makes the publication have the mapped tables, with all their changes. Does not change one that somebody else created.
pub(super) async fn publish(
    connection: &mut Connection,
    ServerObjects { publication, is_ours, .. }: &ServerObjects,
    mapping: &Mapping,
) -> Result<(), PostgresError> {
    // The options and the tables of a publication are changed one after the other.
    for attempt in 0.. {
        let Some(Repair { sql, .. }) = repairs(connection, publication, mapping).await?.into_iter().next() else {
            break;
        };
        if !is_ours || attempt == 3 {
            return Err(incomplete(publication, &sql));
        }
        match connection.query(&sql).await {
            Ok(_) => {}
            Err(error) if error.is(INSUFFICIENT_PRIVILEGE) => return Err(forbidden(&sql)),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Fails with [`PostgresError::Setup`] if [`publish`] would certainly fail. Only reads.
pub(super) async fn test_publication(
    connection: &mut Connection,
    publication: &str,
    is_ours: bool,
    mapping: &Mapping,
) -> Result<(), PostgresError> {
    let repairs = repairs(connection, publication, mapping).await?;
    if repairs.is_empty() {
        return Ok(());
    }
    let sql = Vec::from_iter(repairs.iter().map(|repair| repair.sql_in_advance.as_str())).join("; ");
    if !is_ours {
        return Err(incomplete(publication, &sql));
    }
    if connection.is_true(IS_READ_ONLY).await? {
        let message = format!("a read-only server cannot publish the tables; run on the primary: {sql}");
        return Err(PostgresError::Setup(message));
    }
    let are_allowed = Vec::from_iter(repairs.iter().map(|repair| repair.is_allowed.as_str())).join(" AND ");
    if connection.is_true(&format!("{HAS_OTHER_RULES} OR {are_allowed}")).await? {
        Ok(())
    } else {
        Err(forbidden(&sql))
    }
}

fn incomplete(publication: &str, sql: &str) -> PostgresError {
    PostgresError::Setup(format!("publication {publication} does not have all mapped tables; run: {sql}"))
}

fn forbidden(sql: &str) -> PostgresError {
    PostgresError::Setup(format!("the user may not publish the tables; run as their owner: {sql}"))
}

/// Without ONLY, child tables would be published too, and their updates would fail for lack of a key.
fn table_list<'t>(tables: impl Iterator<Item = &'t TableName>) -> String {
    Vec::from_iter(tables.map(|table| format!("ONLY {}", table_identifier(table)))).join(", ")
}

/// The statements that give the publication all changes of the mapped tables, in their order.
async fn repairs(
    connection: &mut Connection,
    publication: &str,
    mapping: &Mapping,
) -> Result<Vec<Repair>, PostgresError> {
    let name = identifier(publication);
    let tables = table_list(mapping.tables().iter().map(|table| &table.name));
    let of = format!("WHERE pubname = {}", literal(publication));
    let has_generated = if needs_generated_columns(connection, mapping).await? { "pubgencols = 's'" } else { "true" };
    // Also for tables without generated columns: a migration may add one.
    let options = match server_version(connection).await? {
        ..GENERATED_COLUMNS_VERSION => "publish_via_partition_root = true",
        _ => "publish_via_partition_root = true, publish_generated_columns = stored",
    };
    if let Some(table) = excluded_table(connection, &of, mapping).await? {
        return Err(PostgresError::Setup(format!(
            "publication {publication} does not have all mapped tables: take {table} out of its EXCEPT list"
        )));
    }
    // A superuser has the rights of all roles.
    let owns_publication = format!("EXISTS (SELECT FROM pg_publication {of} AND pg_has_role(pubowner, 'USAGE'))");
    let owns_tables = format!(
        "NOT EXISTS ({} SELECT FROM mapped m JOIN pg_class c ON c.oid = m.oid WHERE NOT pg_has_role(c.relowner, 'USAGE'))",
        with_mapped(mapping)
    );
    let repair = |sql: String, is_allowed: String| Repair { sql_in_advance: sql.clone(), sql, is_allowed };
    let is_whole = "pubinsert AND pubupdate AND pubdelete AND pubtruncate AND pubviaroot";
    let found = connection.query(&format!("SELECT {is_whole} AND {has_generated} FROM pg_publication {of}")).await?;
    let Some(has_options) = found.first().map(|row| text(row, 0) == "t") else {
        let sql = format!("CREATE PUBLICATION {name} FOR TABLE {tables} WITH ({options})");
        return Ok(vec![repair(
            sql,
            format!("has_database_privilege(current_database(), 'CREATE') AND {owns_tables}"),
        )]);
    };
    let mut repairs = Vec::new();
    if !has_options {
        let sql = format!("ALTER PUBLICATION {name} SET (publish = 'insert, update, delete, truncate', {options})");
        repairs.push(repair(sql, owns_publication.clone()));
    }
    let unpublished = unpublished_tables(connection, &of, mapping).await?;
    if !unpublished.is_empty() {
        let sql = format!("ALTER PUBLICATION {name} SET TABLE {tables}");
        let mut repair = repair(sql, format!("{owns_publication} AND {owns_tables}"));
        if unpublished.iter().all(|table| table.can_be_added) {
            let added = table_list(unpublished.iter().map(|table| table.name));
            repair.sql_in_advance = format!("ALTER PUBLICATION {name} ADD TABLE {added}");
        }
        repairs.push(repair);
    }
    Ok(repairs)
}

/// Removes the tables from our publication that are not mapped and have no key, so that the application can update them
/// again. Version 1.1 published child tables with their parent. Returns a note if the user has to do that.
pub(super) async fn unpublish_keyless_tables(
    connection: &mut Connection,
    publication: &str,
    mapping: &Mapping,
) -> Result<Option<String>, PostgresError> {
    let sql = format!(
        "{} SELECT format('ONLY %I.%I', n.nspname, c.relname) FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid \
         JOIN pg_class c ON c.oid = r.prrelid JOIN pg_namespace n ON n.oid = c.relnamespace \
         WHERE p.pubname = {} AND NOT {IS_EXCEPTION} AND c.oid NOT IN (SELECT oid FROM mapped) \
         AND c.relreplident <> 'f' AND {} IS NULL",
        with_mapped(mapping),
        literal(publication),
        key_index()
    );
    let found = connection.query(&sql).await?;
    if found.is_empty() {
        return Ok(None);
    }
    let tables: Vec<&str> = found.iter().map(|row| text(row, 0)).collect();
    let sql = format!("ALTER PUBLICATION {} DROP TABLE {}", identifier(publication), tables.join(", "));
    match connection.query(&sql).await {
        Err(error) if error.is(INSUFFICIENT_PRIVILEGE) => {
            Ok(Some(format!("updates of published tables without a key fail; run as the publication's owner: {sql}")))
        }
        done => done.map(|_| None),
    }
}

/// A table in the publication's `EXCEPT` list that is mapped, or has a mapped partition. Locks no table.
async fn excluded_table(
    connection: &mut Connection,
    of: &str,
    mapping: &Mapping,
) -> Result<Option<String>, PostgresError> {
    let sql = format!(
        "{} SELECT prrelid::regclass FROM mapped m, pg_publication p JOIN pg_publication_rel r ON prpubid = p.oid {of} \
         AND {IS_EXCEPTION} AND (prrelid = m.oid OR prrelid IN (SELECT relid::oid FROM pg_partition_ancestors(m.oid))) LIMIT 1",
        with_mapped(mapping)
    );
    Ok(connection.query(&sql).await?.first().map(|row| text(row, 0).to_owned()))
}

/// A mapped table that the publication lacks, or whose rows or columns it filters.
struct UnpublishedTable<'m> {
    name: &'m TableName,
    /// Whether the publication has neither the table with a filter, nor a table of which it is a partition.
    can_be_added: bool,
}

/// With REPLICA IDENTITY FULL, even a list of all columns makes updates fail, so such a list counts as a filter. The view
/// `pg_publication_tables` would wait for locks on the tables.
async fn unpublished_tables<'m>(
    connection: &mut Connection,
    of: &str,
    mapping: &'m Mapping,
) -> Result<Vec<UnpublishedTable<'m>>, PostgresError> {
    let version = server_version(connection).await?;
    let (has_schema, is_filtered) = match version {
        ..150_000 => ("false", "false"),
        _ => (
            "EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid AND pnnspid = c.relnamespace)",
            "prqual IS NOT NULL OR prattrs IS NOT NULL AND (c.relreplident = 'f' OR EXISTS (SELECT FROM pg_attribute WHERE \
             attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = '' AND attnum <> ALL (prattrs::int2[])))",
        ),
    };
    let listed = "SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = c.oid";
    // The changes of a partition come under the name of its topmost published ancestor.
    let has_ancestor = format!(
        "EXISTS (SELECT FROM pg_partition_ancestors(m.oid) a JOIN pg_class c ON c.oid = a.relid WHERE c.oid <> m.oid \
         AND (puballtables OR {has_schema} OR EXISTS ({listed})))"
    );
    let sql = format!(
        "{} SELECT n.nspname, c.relname, \
         (puballtables OR {has_schema} OR EXISTS ({listed} AND NOT ({is_filtered}))) AND NOT {has_ancestor}, \
         NOT EXISTS ({listed}) AND NOT {has_ancestor} \
         FROM mapped m JOIN pg_class c ON c.oid = m.oid JOIN pg_namespace n ON n.oid = c.relnamespace, pg_publication p {of}",
        with_mapped(mapping)
    );
    let found = connection.query(&sql).await?;
    let unpublished = |name: &'m TableName| {
        let row = found.iter().find(|row| (text(row, 0), text(row, 1)) == (&name.schema, &name.name));
        let [is_published, can_be_added] = [2, 3].map(|at| row.is_some_and(|row| text(row, at) == "t"));
        (!is_published).then_some(UnpublishedTable { name, can_be_added })
    };
    Ok(mapping.tables().iter().map(|table| &table.name).filter_map(unpublished).collect())
}
