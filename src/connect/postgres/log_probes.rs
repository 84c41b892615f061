//! Keeps checking, on new connections, that the PostgreSQL connector's stream is still the right one. Also measures up to which
//! time the cluster has all changes, if the source has a *maximum silence*: a limit on that lag, beyond which queries fail.
//!
//! A probe notes the cluster's time. Then it connects to the address, finds the stream's session there, checks the catalog, and
//! asks where the log ends. Once the cluster has stored that position, it has every change from before that time. So a quiet
//! database is current; a stream that lags, hangs, lacks a table or comes from a former primary is not, however alive its
//! connection looks. The wall clocks of the connector and of the database play no part.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_core::mutant::Mutant;
use tokio::sync::watch;

use super::address::Address;
use super::catalog::ServerObjects;
use super::connection::Connection;
use super::ddl_detection::DdlDetector;
use super::error::PostgresError;
use super::pgoutput::{Lsn, parse_lsn};
use super::session::Session;
use super::tables::Tables;
use crate::events::EventListener;
use crate::health::{CHECK_INTERVAL, Duty, Health};
use crate::source_lease::ClusterTime;

/// The shortest time between two probes, and the usual one under a maximum silence.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The most probes that wait for the stream. Further ones are dropped, which only makes the source seem older.
const MAX_PENDING: usize = 3_600;

/// The server flushes whole pages of an open transaction, so the flushed log may end within a record, where no stream can
/// arrive. A transaction id then gives this query a commit, which makes the server flush the rest.
const END_OF_LOG: &str = "SELECT lsn, CASE WHEN (lsn - '0/0') % current_setting('wal_block_size')::int = 0 \
                          THEN txid_current() END FROM pg_current_wal_flush_lsn() lsn";

const IS_STALE_STANDBY: &str = "pg_is_in_recovery() AND (NOT EXISTS (SELECT FROM pg_stat_wal_receiver) OR \
    pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn() AND coalesce(now() - pg_last_xact_replay_timestamp() > '20s', true))";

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
}

/// Performs [`Duty::Catalog`].
pub(super) struct Prober<'p> {
    pub(super) address: &'p Address,
    pub(super) stream: &'p Session,
    pub(super) catalog: &'p DdlDetector,
    pub(super) tables: &'p Tables,
    pub(super) names: &'p ServerObjects,
    pub(super) probes: LogProbes,
}

impl Prober<'_> {
    /// Returns when the stream must begin again. The cluster sends its time to `clock` only for a source with a limit.
    pub(super) async fn run(
        &self,
        mut clock: watch::Receiver<Option<ClusterTime>>,
        health: &Health,
        listener: EventListener<'_>,
    ) -> PostgresError {
        health.begin(Duty::Catalog, None);
        loop {
            tokio::select! {
                () = tokio::time::sleep(CHECK_INTERVAL - MIN_INTERVAL) => {}
                () = self.catalog.redefined() => {}
                () = async { drop(clock.wait_for(Option::is_some).await) } => {}
            }
            let next = Instant::now() + MIN_INTERVAL;
            let time_ms = clock.borrow().as_ref().map(ClusterTime::now_ms);
            let probing = async {
                let mut connection = Connection::open_bounded(self.address, false).await?;
                let probed = self.probe(&mut connection, time_ms).await;
                connection.close().await;
                probed
            };
            match probing.await {
                Ok(()) => health.renew(Duty::Catalog, Instant::now()),
                Err(error @ (PostgresError::Altered(_) | PostgresError::Moved(_))) => return error,
                Err(error) => health.fail(Duty::Catalog, &error, listener),
            }
            tokio::time::sleep_until(next.into()).await;
        }
    }

    async fn probe(&self, connection: &mut Connection, time_ms: Option<u64>) -> Result<(), PostgresError> {
        if !self.stream.is_seen_by(connection).await? {
            return Err(PostgresError::Moved(self.address.to_string()));
        }
        self.catalog.poll_catalog(connection, self.tables, self.names).await?;
        if connection.is_true(IS_STALE_STANDBY).await? {
            return Err(PostgresError::Setup(
                "the server is a standby that does not receive or replay the log".to_owned(),
            ));
        }
        let Some(time_ms) = time_ms else { return Ok(()) };
        let rows = connection.query(END_OF_LOG).await?;
        let end = rows.first().and_then(|row| parse_lsn(row.first()?.as_deref()?));
        let end = end.ok_or(PostgresError::Protocol("it does not say where its log ends"))?;
        let mut pending = self.probes.pending();
        if pending.len() < MAX_PENDING {
            pending.push_back(Probe { time_ms, end });
        }
        Ok(())
    }
}
