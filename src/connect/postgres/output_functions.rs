//! Makes the permission tables that an output (an export process) keeps in PostgreSQL fail closed. Applications read
//! these tables through SQL functions.
//!
//! To *close* the tables, the output replaces each function by one that raises an error with the reason. That waits for no
//! reader, takes no longer for a large table, keeps the privileges, and works for the tables of every release. The next
//! complete refresh defines the real functions again, in the transaction that corrects the rows.

use super::address::Address;
use super::connection::Connection;
use super::error::{INSUFFICIENT_PRIVILEGE, LOCK_NOT_AVAILABLE, PostgresError};
use super::output_position::schema_name;
use super::quoting::{identifier, literal};

/// The parameters and the result of every function.
pub(crate) const FUNCTION_SIGNATURE: &str =
    "(subject text, conditional bool DEFAULT false) RETURNS TABLE (object_id text)";
/// The SQLSTATE of a closed function: `object_not_in_prerequisite_state`.
const CLOSED: &str = "55000";
/// The most characters of a reason.
const MAX_REASON_CHARS: usize = 1_000;

/// The name and the body of each function in `schema` that has a table.
async fn functions(connection: &mut Connection, schema: &str) -> Result<Vec<(String, String)>, PostgresError> {
    let sql = format!(
        "SELECT p.proname, p.prosrc FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace \
         JOIN pg_class c ON c.relnamespace = n.oid AND c.relkind = 'r' AND c.relname = p.proname || '_rows' \
         WHERE n.nspname = {} AND oidvectortypes(p.proargtypes) = 'text, boolean'",
        literal(schema)
    );
    let rows = connection.query(&sql).await?;
    Ok(rows.into_iter().filter_map(|row| row.first()?.clone().zip(row.get(1)?.clone())).collect())
}

/// The statements that close all functions in `schema`; empty if those are closed for this reason, and `None` if there are none.
pub(super) async fn closing_statements(
    connection: &mut Connection,
    schema: &str,
    reason: &str,
) -> Result<Option<String>, PostgresError> {
    // Every server encoding has these characters, and every setting reads them alike.
    let portable = |c: char| if c == ' ' || c.is_ascii_graphic() && c != '\\' { c } else { '?' };
    let reason: String = reason.chars().take(MAX_REASON_CHARS).map(portable).collect();
    let message = format!("the permission tables in {schema} are closed until their output can update them: {reason}");
    let body = format!("BEGIN RAISE EXCEPTION USING ERRCODE = '{CLOSED}', MESSAGE = {}; END", literal(&message));
    let found = functions(connection, schema).await?;
    let replace = |(name, _): &(String, String)| {
        let (schema, name, body) = (identifier(schema), identifier(name), literal(&body));
        format!("CREATE OR REPLACE FUNCTION {schema}.{name}{FUNCTION_SIGNATURE} LANGUAGE plpgsql STABLE AS {body};")
    };
    let statements: String = found.iter().filter(|(_, current)| *current != body).map(replace).collect();
    Ok((!found.is_empty()).then_some(statements))
}

/// The error that applications get from the permission tables of the output `name`, if the tables are closed or past a deadline.
pub async fn closed_message(address: &Address, name: &str) -> Result<Option<String>, PostgresError> {
    let mut connection = Connection::open_for_output(address).await?;
    let schema = schema_name(name);
    let call =
        |(name, _): &(String, String)| format!("SELECT {}.{}('nobody:nobody');", identifier(&schema), identifier(name));
    let calls = functions(&mut connection, &schema).await?.iter().map(call).collect::<Vec<_>>().concat();
    let called = if calls.is_empty() {
        Ok(Vec::new())
    } else {
        connection.query(&format!("SET LOCAL lock_timeout = '1s'; {calls}")).await
    };
    connection.close().await;
    match called {
        Err(PostgresError::Refused { code, message, .. }) if code == CLOSED => Ok(Some(message)),
        // A closed function does not read the rows, which may be locked, or hidden from a role for monitoring.
        Err(error) if error.is(INSUFFICIENT_PRIVILEGE) || error.is(LOCK_NOT_AVAILABLE) => Ok(None),
        called => called.map(|_| None),
    }
}
