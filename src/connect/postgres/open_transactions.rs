//! Reports which open transaction blocks the creation of the PostgreSQL connector's replication slot. A new slot has to
//! wait for all open transactions, however long they stay open.

use std::future::Future;
use std::time::Duration;

use super::address::Address;
use super::connection::{Connection, Row};
use super::error::PostgresError;
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::source_lease::SourceLease;

/// How often to look for what the server waits for.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The transaction for which a replication connection of this user waits. Whoever waits for a transaction has a lock on its
/// number that is not granted.
const BLOCKER_QUERY: &str = "\
SELECT holder.pid, active.usename, active.application_name, active.datname, to_char(active.xact_start, 'YYYY-MM-DD HH24:MI:SS'), \
prepared.gid FROM pg_locks waiting JOIN pg_stat_activity sender ON sender.pid = waiting.pid \
AND sender.backend_type = 'walsender' AND sender.usename = current_user \
JOIN pg_locks holder ON holder.locktype = 'transactionid' AND holder.transactionid = waiting.transactionid AND holder.granted \
LEFT JOIN pg_stat_activity active ON active.pid = holder.pid \
LEFT JOIN pg_prepared_xacts prepared ON prepared.transaction = waiting.transactionid \
WHERE waiting.locktype = 'transactionid' AND NOT waiting.granted LIMIT 1";

/// Waits for `created`, keeps the source meanwhile, and names the transaction for which the server waits.
pub(super) async fn wait_for_slot<C: ConnectorApi, S>(
    created: impl Future<Output = Result<S, PostgresError>>,
    address: &Address,
    lease: &mut SourceLease<'_, C>,
    listener: EventListener<'_>,
) -> Result<S, ConnectorError> {
    tokio::pin!(created);
    loop {
        tokio::select! {
            created = &mut created => return Ok(created?),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        let message =
            blocker(address).await.unwrap_or_else(|error| format!("waiting for the replication slot: {error}"));
        if !message.is_empty() {
            listener(ConnectorEvent::Note(message.clone()));
        }
        lease.wait_for(message).await?;
    }
}

/// What the server waits for; empty if that is nothing.
async fn blocker(address: &Address) -> Result<String, PostgresError> {
    let mut connection = Connection::open_bounded(address, false).await?;
    let rows = connection.query(BLOCKER_QUERY).await?;
    connection.close().await;
    Ok(rows.first().map(explain).unwrap_or_default())
}

fn explain(row: &Row) -> String {
    const WAITS: &str = "the database can be read only once all open transactions have ended, and waits for";
    let text = |at: usize| row.get(at).and_then(Option::as_deref).filter(|text| !text.is_empty());
    if let Some(name) = text(5) {
        let name = super::quoting::literal(name);
        return format!(
            "{WAITS} the prepared transaction {name}: run COMMIT PREPARED {name} or ROLLBACK PREPARED {name}"
        );
    }
    let Some(process) = text(0) else { return format!("{WAITS} one of them") };
    let user = text(1).map(|user| format!(" of {user}")).unwrap_or_default();
    let program = text(2).map(|program| format!(" in {program}")).unwrap_or_default();
    let database = text(3).map(|database| format!(" in the database {database}")).unwrap_or_default();
    let since = text(4).map(|since| format!(", open since {since} UTC")).unwrap_or_default();
    format!(
        "{WAITS} that of process {process}{user}{program}{database}{since}: end it there, or run SELECT \
         pg_terminate_backend({process})"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocking_transaction_is_described_by_its_visible_details() {
        let row = |texts: [Option<&str>; 6]| texts.map(|text| text.map(str::to_owned)).to_vec();
        let known = [Some("812"), Some("ada"), Some("psql"), Some("crm"), Some("2030-01-31 12:00:00"), None];
        let message = explain(&row(known));
        for part in ["process 812 of ada in psql", "since 2030-01-31 12:00:00 UTC", "pg_terminate_backend(812)"] {
            assert!(message.contains(part), "{message}");
        }
        assert!(explain(&row([Some("812"), None, Some(""), None, None, None])).contains("that of process 812: "));
        let prepared = explain(&row([None, None, None, None, None, Some("a'b")]));
        assert!(prepared.contains("ROLLBACK PREPARED 'a''b'"), "{prepared}");
    }
}
