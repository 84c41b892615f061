//! Measures up to which time the cluster has all changes of a connector's PostgreSQL database. This is needed if the
//! database has a *maximum silence*: a limit on that lag, beyond which queries that depend on its rows fail.
//!
//! Each second, a probe notes the cluster's time, and then asks the database where its log ends. Once the cluster has stored
//! that position, it has every change from before that time. So a quiet database is current, and a stream that lags or hangs is
//! not, however alive its connection looks. The wall clocks of the connector and of the database play no part.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::mutant::Mutant;
use tokio::sync::watch;

use super::address::Address;
use super::connection::Connection;
use super::error::PostgresError;
use super::pgoutput::{Lsn, parse_lsn};
use crate::events::{ConnectorEvent, EventListener};
use crate::source_lease::ClusterTime;

const INTERVAL: Duration = Duration::from_secs(1);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The most probes that wait for the stream. Further ones are dropped, which only makes the source seem older.
const MAX_PENDING: usize = 3_600;

/// The server flushes whole pages of an open transaction, so the flushed log may end within a record, where no stream can
/// arrive. A transaction id then gives this query a commit, which makes the server flush the rest.
const END_OF_LOG: &str = "SELECT lsn, CASE WHEN (lsn - '0/0') % current_setting('wal_block_size')::int = 0 \
                          THEN txid_current() END FROM pg_current_wal_flush_lsn() lsn";

struct Probe {
    time_ms: u64,
    end: Lsn,
}

/// The probes whose positions the cluster has not stored yet, oldest first.
#[derive(Clone, Default)]
pub(super) struct LogProbes(Arc<Mutex<VecDeque<Probe>>>);

impl LogProbes {
    fn pending(&self) -> MutexGuard<'_, VecDeque<Probe>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the probes up to the `stored` position, and returns the time of the last one.
    pub(super) fn take_reached(&self, stored: Lsn) -> Option<u64> {
        let stored = if Mutant::ProbeNeedsNoStream.is_on() { Lsn::MAX } else { stored };
        let mut pending = self.pending();
        let reached = pending.iter().take_while(|probe| probe.end <= stored).count();
        pending.drain(..reached).next_back().map(|probe| probe.time_ms)
    }

    /// Probes whenever the cluster sends its time, which it does only for a source with a limit.
    pub(super) async fn run(
        &self,
        address: &Address,
        mut clock: watch::Receiver<Option<ClusterTime>>,
        listener: EventListener<'_>,
    ) -> Infallible {
        let mut reported = String::new();
        while clock.wait_for(Option::is_some).await.is_ok() {
            let failure = self.probe(address, &clock).await.err().map(|error| error.to_string());
            if let Some(failure) = failure.filter(|failure| *failure != reported) {
                listener(ConnectorEvent::Note(format!("cannot tell whether the source is current: {failure}")));
                reported = failure;
            }
            tokio::time::sleep(INTERVAL).await;
        }
        std::future::pending().await
    }

    /// Probes on one connection, until the limit is lifted.
    async fn probe(
        &self,
        address: &Address,
        clock: &watch::Receiver<Option<ClusterTime>>,
    ) -> Result<(), PostgresError> {
        let mut connection = Connection::open(address, false).await?;
        let now = || clock.borrow().as_ref().map(ClusterTime::now_ms);
        while let Some(time_ms) = now() {
            let rows = tokio::time::timeout(QUERY_TIMEOUT, connection.query(END_OF_LOG)).await;
            let rows = rows.map_err(|_| PostgresError::Connection {
                address: address.to_string(),
                error: std::io::ErrorKind::TimedOut.into(),
            })??;
            let end = rows.first().and_then(|row| parse_lsn(row.first()?.as_deref()?));
            let end = end.ok_or(PostgresError::Protocol("it does not say where its log ends"))?;
            if self.pending().len() < MAX_PENDING {
                self.pending().push_back(Probe { time_ms, end });
            }
            tokio::time::sleep(INTERVAL).await;
        }
        connection.close().await;
        Ok(())
    }
}
