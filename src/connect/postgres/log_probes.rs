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
use super::catalog::validate_standby_names;
use super::connection::Connection;
use super::ddl_detection::DdlDetector;
use super::error::PostgresError;
use super::pgoutput::{Lsn, parse_lsn};
use super::publication::ServerObjects;
use super::session::Session;
use super::stream_server;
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

/// Has a row only on a standby. Without a WAL receiver, the row has no first position.
const STANDBY_POSITIONS: &str = "SELECT (SELECT pg_last_wal_receive_lsn() FROM pg_stat_wal_receiver), \
                                 pg_last_wal_replay_lsn() WHERE pg_is_in_recovery()";
/// How long a standby may take to replay what it has received. The rest of a record that was sent in part may take 15 seconds.
const MAX_REPLAY_LAG: Duration = Duration::from_secs(20);

/// When a standby had received the positions that it has not replayed yet, oldest first. The time of the last commit says
/// nothing about that lag: a bulk load has no commit for minutes.
#[derive(Default)]
struct ReplayLag(VecDeque<(Instant, Lsn)>);

impl ReplayLag {
    fn measure(&mut self, received: Lsn, replayed: Lsn, now: Instant) -> Duration {
        if self.0.len() < MAX_PENDING {
            self.0.push_back((now, received));
        }
        self.0.retain(|(_, position)| *position > replayed);
        self.0.front().map_or(Duration::ZERO, |(since, _)| now - *since)
    }
}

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
        let mut lag = ReplayLag::default();
        loop {
            tokio::select! {
                () = tokio::time::sleep(CHECK_INTERVAL - MIN_INTERVAL) => {}
                () = self.catalog.redefined() => {}
                () = async { drop(clock.wait_for(Option::is_some).await) } => {}
            }
            let next = Instant::now() + MIN_INTERVAL;
            let time_ms = clock.borrow().as_ref().map(ClusterTime::now_ms);
            let probing = async {
                let mut connection = stream_server::connect(self.address, self.stream).await?;
                let probed = self.probe(&mut connection, time_ms, &mut lag).await;
                connection.close().await;
                probed
            };
            match probing.await {
                Ok(()) => health.renew(Duty::Catalog, Instant::now()),
                Err(error @ (PostgresError::Altered(_) | PostgresError::Moved(_) | PostgresError::CountsAsStandby)) => {
                    return error;
                }
                Err(error) => health.fail(Duty::Catalog, &error, listener),
            }
            tokio::time::sleep_until(next.into()).await;
        }
    }

    async fn probe(
        &self,
        connection: &mut Connection,
        time_ms: Option<u64>,
        lag: &mut ReplayLag,
    ) -> Result<(), PostgresError> {
        // The server applies a new setting to a running stream.
        validate_standby_names(connection).await?;
        self.catalog.poll_catalog(connection, self.tables, self.names).await?;
        if let Some(standby) = connection.query(STANDBY_POSITIONS).await?.first() {
            let position = |at: usize| parse_lsn(standby.get(at)?.as_deref()?);
            let lag = position(0)
                .zip(position(1))
                .map(|(received, replayed)| lag.measure(received, replayed, Instant::now()));
            let problem = match lag {
                None => "does not receive the log",
                Some(lag) if lag > MAX_REPLAY_LAG => "does not replay the log in time",
                Some(_) if time_ms.is_some() => {
                    "cannot show where the log ends; with a maximum silence, follow the primary"
                }
                Some(_) => return Ok(()),
            };
            return Err(PostgresError::Setup(format!("the server is a standby that {problem}")));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_lags_by_the_age_of_the_oldest_position_that_it_has_not_replayed() {
        let start = Instant::now();
        let lags = |positions: [(Lsn, Lsn); 4]| {
            let (mut lag, mut now) = (ReplayLag::default(), start);
            positions.map(|(received, replayed)| {
                now += Duration::from_secs(10);
                lag.measure(received, replayed, now).as_secs()
            })
        };
        assert_eq!(lags([(5, 5); 4]), [0; 4], "idle");
        assert_eq!(lags([(10, 9), (20, 19), (30, 29), (40, 39)]), [0; 4], "a bulk load");
        assert_eq!(lags([(10, 9), (20, 9), (30, 9), (40, 40)]), [0, 10, 20, 0], "a pause");
        assert_eq!(lags([(10, 0), (20, 0), (30, 10), (40, 20)]), [0, 10, 10, 10], "a steady delay");
    }
}
