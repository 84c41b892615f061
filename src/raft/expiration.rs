//! Removes expired relationships: a task on the leader proposes the removals, and a throttle leaves room in the Raft
//! log for other writes.
//!
//! An expired relationship only loses its effect: by another clock it may still be valid. Its removal is final, so no
//! single clock decides it: `cluster_clock` asks a majority of the voters, `clock_trust` does not follow if all clocks
//! jump, and the task also waits for a grace period. The state machine removes the relationships that the command
//! names, and reads no clock.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_core::model::{StoreId, TimestampMs, TupleKey};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::{BootInstant, monotonic};
use quorate_runtime::telemetry::METRICS;
use quorate_runtime::{log_debug, log_error, log_warn};
use quorate_state_machine::{Applied, ClusterSettings, CommandBody, FeatureLevel, Outcome, RemoveExpired};
use quorate_storage::store::{ExpiredPage, ExpiringTuple, StateStore};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::attempt::Attempt;
use crate::clock_trust::ClockTrust;
use crate::leader::LeaderWatch;
use crate::propose::Proposer;
use crate::{AppliedMark, HistoryOptions, blocking};

// Decides how much is removed at a time, and how long the log is left to others afterwards. Reads no clock: callers
// pass the times.
//
// Finding tuples takes about as long as removing them, but delays nobody. So the time of a search predicts how long
// others would wait, on a machine that is busy or has slow disks.

/// Bounds of the tuples that one command removes.
const PER_COMMAND: (usize, usize) = (128, 512);
/// If finding one command's tuples takes less than the first time, the next command removes more; if it takes more than
/// the second, fewer.
const SEARCH_TIME_BOUNDS: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(20));
/// The longest pause after a command. If each commit is slow, other writes wait for the disk or the network and not for
/// this task; and expired tuples must be removed eventually.
const MAX_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct RemovalThrottle {
    per_command: usize,
}

impl Default for RemovalThrottle {
    fn default() -> Self {
        Self { per_command: PER_COMMAND.1 }
    }
}

impl RemovalThrottle {
    /// The number of tuples that the next command removes.
    pub(crate) fn per_command(&self) -> usize {
        self.per_command
    }

    /// Adjusts the pace to the time that finding one command's tuples took.
    pub(crate) fn found_in(&mut self, took: Duration) {
        if took > SEARCH_TIME_BOUNDS.1 {
            self.per_command = (self.per_command / 2).max(PER_COMMAND.0);
        } else if took < SEARCH_TIME_BOUNDS.0 {
            self.per_command = (self.per_command * 2).min(PER_COMMAND.1);
        }
    }

    /// How long other writes have the log to themselves after a command that took this long.
    pub(crate) fn rest_after(&self, took: Duration) -> Duration {
        took.min(MAX_PAUSE)
    }
}

// The task that removes expired relationships; on the leader.
//
// It searches for some hundred tuples at a time, proposes their removal, and leaves the log to others for as long as
// that took: the busier the cluster is, the slower it works. Its proposals do not affect tuples that were replaced
// meanwhile, and have no effect when repeated, so their outcome does not matter: the next search finds what is left.

/// Bounds of the time between two searches.
const SEARCH_INTERVAL_BOUNDS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));
/// The number of searches in the grace period.
const SEARCHES_PER_GRACE: u32 = 10;
/// The maximum count of waiting tuples; counting all would mean scanning them repeatedly.
const MAX_COUNTED: usize = 100_000;
/// The number of tuples that are read to find the oldest waiting one.
const OLDEST_PROBE_TUPLES: usize = 16;

pub(crate) struct ExpirationTask {
    pub(crate) options: HistoryOptions,
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) applied: watch::Receiver<AppliedMark>,
    pub(crate) settings: watch::Receiver<Arc<ClusterSettings>>,
    pub(crate) leader: LeaderWatch,
    pub(crate) proposer: Arc<Proposer>,
}

/// The position up to which everything was removed. Removed tuples leave traces for a while, which each search from the
/// beginning would have to scan.
#[derive(Debug, Default)]
struct ExpirationCursor {
    /// The last removed tuple; `None` at the beginning.
    after: Option<ExpiringTuple>,
    searches: u32,
    pace: RemovalThrottle,
}

impl ExpirationCursor {
    /// Prepares the next search. Some searches begin at the start, since tuples that have already expired can be
    /// written at any time.
    fn restart_search(&mut self) {
        self.searches += 1;
        if self.searches > SEARCHES_PER_GRACE {
            (self.after, self.searches) = (None, 0);
        }
    }
}

impl ExpirationTask {
    /// Runs as long as it is polled.
    pub(crate) async fn run(self) {
        let begun = BootInstant::now();
        let grace = self.options.remove_expired_after;
        let log_time = self.applied.borrow().cluster_time;
        // A new member has no time in its state. It must still notice a jump that comes before its first search.
        let known = if log_time.0 > 0 { log_time } else { self.proposer.clock().command_time() };
        let mut trust = ClockTrust::new(grace.unwrap_or_default(), known);
        let search_interval = grace.map_or(SEARCH_INTERVAL_BOUNDS.1, |grace| {
            (grace / SEARCHES_PER_GRACE).clamp(SEARCH_INTERVAL_BOUNDS.0, SEARCH_INTERVAL_BOUNDS.1)
        });
        let mut ticks = tokio::time::interval(search_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut distrusted = false;
        let mut cursor = ExpirationCursor::default();
        loop {
            ticks.tick().await;
            if !self.is_due() {
                METRICS.expired_waiting.set(0);
                METRICS.expired_oldest.set(0.0);
                cursor = ExpirationCursor::default();
                continue;
            }
            let Some(confirmed) = self.proposer.clock().confirmed() else { continue };
            let until = trust.until(begun.age(), confirmed);
            let until = if Mutant::RemoveEarly.is_on() { confirmed } else { until };
            if trust.distrusts() && !distrusted {
                log_warn!(
                    milliseconds = confirmed.0,
                    "the wall clocks are further ahead of the log than the grace period, after a jump or a time without \
                     writes: \
                     relationships that have expired since are kept for one more grace period"
                );
            }
            distrusted = trust.distrusts();
            cursor.restart_search();
            if let Err(error) = self.work(&mut cursor, until, confirmed).await {
                log_error!(%error, "expired relationships cannot be searched");
            }
        }
    }

    /// Removes tuples that had expired by `until`, and reports how many are left; without removal, reports all expired
    /// ones.
    async fn work(&self, cursor: &mut ExpirationCursor, until: TimestampMs, now: TimestampMs) -> io::Result<()> {
        if self.options.remove_expired_after.is_none() {
            return self.measure(cursor, now, now).await;
        }
        self.remove(cursor, until).await?;
        self.measure(cursor, until, now).await
    }

    /// Whether this node leads a cluster that removes expired tuples.
    fn is_due(&self) -> bool {
        self.leader.leads() && self.settings.borrow().level >= FeatureLevel::EXPIRATION
    }

    /// Removes all tuples that had expired by `until`, as long as this node leads and the proposals succeed.
    async fn remove(&self, cursor: &mut ExpirationCursor, until: TimestampMs) -> io::Result<()> {
        let mut measured = monotonic();
        let mut rests_until = measured;
        while self.is_due() {
            let begun = monotonic();
            let ExpiredPage { found, next } = self.search(cursor, until, cursor.pace.per_command()).await?;
            cursor.pace.found_in(monotonic().saturating_duration_since(begun));
            tokio::time::sleep(rests_until.saturating_duration_since(monotonic())).await;
            let proposed = monotonic();
            let is_last = next.is_none();
            let through = next.or_else(|| found.last().cloned());
            let mut by_store: BTreeMap<StoreId, Vec<TupleKey>> = BTreeMap::new();
            for ExpiringTuple { store, key, .. } in found {
                by_store.entry(store).or_default().push(key);
            }
            // All at once: if each store has a few, they share the disk writes.
            let removals = by_store.into_iter().map(|(store, keys)| self.propose(RemoveExpired { store, until, keys }));
            if join_all(removals).await.contains(&false) {
                return Ok(());
            }
            if through.is_some() {
                cursor.after = through;
            }
            if is_last {
                return Ok(());
            }
            let now = monotonic();
            rests_until = now + cursor.pace.rest_after(now.saturating_duration_since(proposed));
            if now.saturating_duration_since(measured) >= SEARCH_INTERVAL_BOUNDS.1 {
                self.measure(cursor, until, self.proposer.clock().confirmed().unwrap_or(until)).await?;
                measured = now;
            }
        }
        Ok(())
    }

    async fn search(&self, cursor: &ExpirationCursor, until: TimestampMs, max_count: usize) -> io::Result<ExpiredPage> {
        let store = Arc::clone(&self.store);
        let after = cursor.after.clone();
        blocking::run_blocking(move || store.expired(after.as_ref(), until, max_count).map_err(io::Error::other)).await
    }

    /// Proposes a removal; returns whether it was applied.
    async fn propose(&self, remove: RemoveExpired) -> bool {
        match self.proposer.propose_housekeeping(CommandBody::RemoveExpired(remove)).await {
            Some(Attempt::Applied(Applied { outcome: Outcome::Deleted { count, .. }, .. })) => {
                METRICS.expired_removed.inc_by(count);
                true
            }
            other => {
                log_debug!(?other, "expired relationships are not removed yet");
                false
            }
        }
    }

    /// Reports the number of waiting tuples, and how long ago the oldest expired.
    async fn measure(&self, cursor: &ExpirationCursor, until: TimestampMs, now: TimestampMs) -> io::Result<()> {
        let store = Arc::clone(&self.store);
        let after = cursor.after.clone();
        let count = move || store.count_expired(after.as_ref(), until, MAX_COUNTED).map_err(io::Error::other);
        let waiting = blocking::run_blocking(count).await?;
        METRICS.expired_waiting.set(i64::try_from(waiting).unwrap_or(i64::MAX));
        let oldest =
            self.search(cursor, now, OLDEST_PROBE_TUPLES).await?.found.first().map_or(now, |first| first.expires_at);
        METRICS.expired_oldest.set(Duration::from_millis(now.0.saturating_sub(oldest.0)).as_secs_f64());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_throttle_removes_fewer_tuples_per_command_when_searches_are_slow() {
        let mut pace = RemovalThrottle::default();
        let mut after = |milliseconds: &[u64]| {
            milliseconds.iter().for_each(|took| pace.found_in(Duration::from_millis(*took)));
            pace.per_command()
        };
        assert_eq!(after(&[1]), 512);
        assert_eq!(after(&[30]), 256);
        assert_eq!(after(&[10, 20, 5]), 256, "that is what is wanted");
        assert_eq!(after(&[300, 300, 300]), 128, "it never comes to a stop");
        assert_eq!(after(&[1, 1, 1]), 512);
        let rest = |took| RemovalThrottle::default().rest_after(Duration::from_millis(took)).as_millis();
        assert_eq!((rest(7), rest(900)), (7, 50));
    }

    const GRACE: u64 = 100;

    /// What may be removed after each `(elapsed, confirmed)`, in seconds.
    fn until(begun: u64, reported: &[(u64, u64)]) -> Vec<u64> {
        let mut trust = ClockTrust::new(Duration::from_secs(GRACE), TimestampMs(begun * 1000));
        let searches = reported.iter().map(|(elapsed, confirmed)| {
            trust.until(Duration::from_secs(*elapsed), TimestampMs(confirmed * 1000)).0 / 1000
        });
        searches.collect()
    }

    #[test]
    fn a_clock_jump_is_trusted_once_it_has_lasted_the_grace_period() {
        const YEARS: u64 = 1_000_000_000;
        for (what, begun, reported, expected) in [
            ("clocks that go right", 0, &[(0, 5000), (50, 5050), (5000, 10_000)][..], &[4900, 4950, 9900][..]),
            (
                "years ahead, and back",
                0,
                &[(0, 5000), (10, YEARS), (109, YEARS), (120, 5120)],
                &[4900, 4910, 5009, 5020],
            ),
            ("years ahead for good", 0, &[(0, 5000), (10, YEARS), (110, YEARS)], &[4900, 4910, YEARS - 100]),
            ("no step is too small", 0, &[(0, 5000), (1, 5090), (2, 5180), (3, 5270)], &[4900, 4990, 4902, 4903]),
            (
                "back, and what is right again",
                0,
                &[(0, 5000), (1, 4000), (2, 4002), (3, 4003)],
                &[4900, 3900, 3902, 3903],
            ),
            ("begun with a clock that is years ahead", 5000, &[(1, YEARS), (2, 5002)], &[4901, 4902]),
            ("begun after a short rest", 5000, &[(1, 5090), (2, 5091)], &[4990, 4991]),
        ] {
            assert_eq!(until(begun, reported), expected, "{what}");
        }
    }
}
