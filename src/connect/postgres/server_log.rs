//! Measures a PostgreSQL connector's lag: the bytes of WAL between the position that the cluster has stored and the end
//! of the server's log. Asks the database itself, so it also works while no connector runs.

use std::time::Duration;

use quorate_wire::quorate::v1 as wire;

use super::address::Address;
use super::connection::Connection;
use super::error::PostgresError;
use super::pgoutput::Lsn;
use super::position::DatabasePosition;
use super::replication_slot::{ServerIdentity, identify};

/// How long to wait for an answer. Whoever lists the sources wants to see the others, too.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerLog {
    system: String,
    database: String,
    end: Lsn,
}

impl ServerLog {
    pub async fn read(address: &Address) -> Result<Self, PostgresError> {
        let reading = async {
            let mut connection = Connection::open(address, true).await?;
            let ServerIdentity { system, end, .. } = identify(&mut connection).await?;
            connection.close().await;
            Ok(Self { system, database: address.database.clone(), end })
        };
        let late =
            || PostgresError::Connection { address: address.to_string(), error: std::io::ErrorKind::TimedOut.into() };
        tokio::time::timeout(QUERY_TIMEOUT, reading).await.unwrap_or_else(|_| Err(late()))
    }

    /// The bytes of the log that `source` has not stored; `None` if it follows another database.
    pub fn behind(&self, source: &wire::Source) -> Option<u64> {
        let suffix = source.lineage.strip_prefix(&format!("postgresql {}/", self.system))?;
        let (_timeline, database) = suffix.split_once('/')?;
        database.strip_prefix(&self.database)?.strip_prefix('/')?;
        let stored = DatabasePosition::read(&source.position)?.lsn;
        Some(self.end.saturating_sub(stored))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_reported_only_for_sources_of_the_same_database() {
        let log = ServerLog { system: "7".to_owned(), database: "crm".to_owned(), end: 100 };
        let source = |lineage: &str, lsn: Lsn| wire::Source {
            lineage: lineage.to_owned(),
            position: DatabasePosition { lsn, ..DatabasePosition::default() }.to_bytes(),
            ..wire::Source::default()
        };
        assert_eq!(log.behind(&source("postgresql 7/1/crm/quorate_crm", 60)), Some(40));
        assert_eq!(log.behind(&source("postgresql 7/2/crm/quorate_crm put back to 0/1", 120)), Some(0));
        for other in ["postgresql 8/1/crm/quorate_crm", "postgresql 7/1/crm2/quorate_crm", "kafka crm", ""] {
            assert_eq!(log.behind(&source(other, 60)), None, "{other}");
        }
        let unread = wire::Source { position: Vec::new(), ..source("postgresql 7/1/crm/quorate_crm", 0) };
        assert_eq!(log.behind(&unread), None);
    }
}
