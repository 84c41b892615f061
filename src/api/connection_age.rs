//! Decides when a client's connection ages out: the connection gets no new requests, while running calls and watches go on.
//!
//! A connection ages out at `limits.connection_age_ms`, and also after about ten seconds at a node that is cut off from its cluster.
//! A load balancer routes only new connections by readiness, so a client that keeps its connection would otherwise never leave.

use std::future::pending;
use std::ops::Range;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// How long a connection lasts at a node that is cut off. Long enough for an election, and for a load balancer to notice. Each
/// connection draws its own time, so that clients do not all reconnect at once.
const CUT_OFF_AGE_MS: Range<u64> = 8_000..12_000;

/// The rule for all connections of a listener.
#[derive(Clone)]
pub(crate) struct AgeLimit {
    max_age: Option<Duration>,
    cut_off_since: watch::Receiver<Option<Instant>>,
}

impl AgeLimit {
    pub(crate) fn new(max_age: Option<Duration>, cut_off_since: watch::Receiver<Option<Instant>>) -> Self {
        Self { max_age, cut_off_since }
    }

    /// For the console and for monitoring, whose clients ask about this one node.
    pub(crate) fn none() -> Self {
        Self::new(None, watch::channel(None).1)
    }

    /// The age of a connection that opens now.
    pub(crate) fn begin(&self) -> ConnectionAge {
        let cut_off_age = Duration::from_millis(rand::random_range(CUT_OFF_AGE_MS));
        ConnectionAge { limit: self.clone(), opened: Instant::now(), cut_off_age }
    }
}

pub(crate) struct ConnectionAge {
    limit: AgeLimit,
    opened: Instant,
    cut_off_age: Duration,
}

impl ConnectionAge {
    /// When the connection ages out, unless the node loses or regains its cluster before.
    fn end(&self) -> Option<Instant> {
        let cut_off_since = *self.limit.cut_off_since.borrow();
        let while_cut_off = cut_off_since.map(|since| since.max(self.opened) + self.cut_off_age);
        self.limit.max_age.map(|age| self.opened + age).into_iter().chain(while_cut_off).min()
    }

    pub(crate) fn has_aged_out(&self) -> bool {
        self.end().is_some_and(|end| end <= Instant::now())
    }

    /// Returns once the connection has aged out.
    pub(crate) async fn aged_out(mut self) {
        loop {
            let end = self.end();
            let reached = async {
                match end {
                    Some(end) => sleep_until(end).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                Ok(()) = self.limit.cut_off_since.changed() => {}
                () = reached => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::time::sleep;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    /// How long a connection that opens now lasts.
    async fn lifetime(limit: &AgeLimit) -> Duration {
        let opened = Instant::now();
        limit.begin().aged_out().await;
        opened.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn old_and_new_connections_last_about_ten_seconds_at_a_cut_off_node() {
        let (cut_off, since) = watch::channel(None);
        let limit = AgeLimit::new(None, since);
        let cut = async {
            sleep(HOUR).await;
            cut_off.send_replace(Some(Instant::now()));
        };
        let (old, ()) = tokio::join!(lifetime(&limit), cut);
        let mut lifetimes = BTreeSet::from([old - HOUR]);
        for _ in 0..50 {
            lifetimes.insert(lifetime(&limit).await);
        }
        assert!(lifetimes.iter().all(|time| (seconds(8)..=seconds(12)).contains(time)), "{lifetimes:?}");
        assert!(lifetimes.len() > 25, "each connection has its own time: {lifetimes:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn short_losses_of_the_cluster_do_not_add_up() {
        let (cut_off, since) = watch::channel(None);
        let limit = AgeLimit::new(Some(HOUR), since);
        let asked = limit.begin();
        let elections = async {
            for _ in 0..10 {
                cut_off.send_replace(Some(Instant::now()));
                sleep(seconds(7)).await;
                assert!(!asked.has_aged_out());
                cut_off.send_replace(None);
                sleep(seconds(1)).await;
            }
        };
        let (lasted, ()) = tokio::join!(lifetime(&limit), elections);
        assert!(lasted >= HOUR && asked.has_aged_out(), "{lasted:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_earlier_limit_counts() {
        let since = watch::channel(Some(Instant::now())).1;
        assert!(lifetime(&AgeLimit::new(Some(seconds(2)), since.clone())).await < seconds(3));
        assert!(lifetime(&AgeLimit::new(Some(HOUR), since)).await <= seconds(12));
        tokio::time::timeout(HOUR, lifetime(&AgeLimit::none())).await.expect_err("no limit");
    }
}
