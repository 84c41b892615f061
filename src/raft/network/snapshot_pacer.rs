//! Paces a snapshot, so that heartbeats do not queue behind it.
//!
//! A snapshot has a connection of its own, but shares the link, and TCP fills the queue of a link however long that is. So
//! a *probe*, a short message on the connection of the heartbeats, follows every quarter of a *window* of bytes. Its answer
//! makes room in the window, and its delay sizes the window, as in TCP Vegas. For example, the shortest round trip is 40 ms,
//! so 100 ms are allowed. A probe that was sent with a window of 1 MiB takes 200 ms: the window becomes 512 KiB.
//!
//! Every version answers a probe, if only with a refusal. This module does not depend on the content of a snapshot.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How much a transfer may add to the round trip.
const QUEUE_DELAY: Duration = Duration::from_millis(60);
const MIN_WINDOW: u64 = 8 << 10;
const FIRST_WINDOW: u64 = 32 << 10;
const MAX_WINDOW: u64 = 16 << 20;
const PROBES_PER_WINDOW: u64 = 4;
/// The window is the largest that so many recent probes allow: a single late answer proves no queue.
const SAMPLES: usize = 8;

/// Sends a probe, and returns within a time limit whether it was answered.
pub(super) type Probe = Box<dyn Fn() -> BoxFuture<'static, bool> + Send>;

/// The outcome of one probe.
struct Sample {
    /// The bytes that were sent before the probe, and the window at that time.
    position: u64,
    window: u64,
    /// `None` without an answer.
    round_trip: Option<Duration>,
}

/// The pace of one transfer.
pub(super) struct Pacer {
    probe: Probe,
    pending: JoinSet<Sample>,
    recent: VecDeque<Sample>,
    /// The round trip without a queue.
    shortest: Duration,
    window: u64,
    /// The positions of the last probe that was sent, and of the furthest one that has ended.
    probed: u64,
    arrived: u64,
}

impl Pacer {
    pub(super) fn new(probe: Probe) -> Self {
        let (pending, recent) = (JoinSet::new(), VecDeque::new());
        let mut pacer =
            Self { probe, pending, recent, shortest: Duration::MAX, window: FIRST_WINDOW, probed: 0, arrived: 0 };
        pacer.send_probe(0);
        pacer
    }

    /// Waits until more may follow the `sent` bytes, and returns how many.
    pub(super) async fn room(&mut self, sent: u64) -> u64 {
        while let Some(Ok(sample)) = self.pending.try_join_next() {
            self.record(sample);
        }
        loop {
            let piece = self.window / PROBES_PER_WINDOW;
            if sent - self.probed >= piece {
                self.send_probe(sent);
            }
            if sent - self.arrived < self.window {
                return piece;
            }
            match self.pending.join_next().await {
                Some(Ok(sample)) => self.record(sample),
                // The node is stopping.
                Some(Err(_)) | None => return piece,
            }
        }
    }

    fn send_probe(&mut self, position: u64) {
        let (answered, window, began) = ((self.probe)(), self.window, Instant::now());
        self.pending
            .spawn(async move { Sample { position, window, round_trip: answered.await.then(|| began.elapsed()) } });
        self.probed = position;
    }

    fn record(&mut self, sample: Sample) {
        self.arrived = self.arrived.max(sample.position);
        self.shortest = self.shortest.min(sample.round_trip.unwrap_or(Duration::MAX));
        if self.recent.len() == SAMPLES {
            self.recent.pop_front();
        }
        self.recent.push_back(sample);
        // A delay that stays with the smallest window has another cause, and must not starve the transfer.
        if self.recent.iter().all(|sample| sample.window == MIN_WINDOW) {
            self.shortest = self.recent.iter().filter_map(|sample| sample.round_trip).min().unwrap_or(self.shortest);
        }
        let allowed = self.shortest.saturating_add(QUEUE_DELAY).as_micros();
        let windows = self.recent.iter().map(|Sample { window, round_trip, .. }| match round_trip {
            Some(took) => {
                let fitting = u128::from(*window) * allowed / took.as_micros().max(1);
                // Faster growth would overshoot on a narrow link before a probe shows the queue.
                u64::try_from(fitting).unwrap_or(u64::MAX).min(window + window / 4)
            }
            None => window / 2,
        });
        self.window = windows.max().unwrap_or(FIRST_WINDOW).clamp(MIN_WINDOW, MAX_WINDOW);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt as _;
    use parking_lot::Mutex;

    use super::*;

    /// Sends a minute's worth of bytes over a link with an endless queue. `round_trip_ms` gives the delay without that queue, by
    /// the number of the probe. Returns the seconds that this took, and the longest wait in the queue.
    async fn transfer(bytes_per_second: u32, round_trip_ms: fn(u64) -> u64) -> (u64, Duration) {
        let began = Instant::now();
        let link = Arc::new(Mutex::new((began, 0)));
        let probed = Arc::clone(&link);
        let mut pacer = Pacer::new(Box::new(move || {
            let (free_at, probes) = &mut *probed.lock();
            *probes += 1;
            let answered_at = Instant::now().max(*free_at) + Duration::from_millis(round_trip_ms(*probes));
            tokio::time::sleep_until(answered_at).map(|()| true).boxed()
        }));
        let (mut sent, mut longest_wait) = (0, Duration::ZERO);
        while sent < 60 * u64::from(bytes_per_second) {
            let piece = pacer.room(sent).await;
            let (free_at, _) = &mut *link.lock();
            *free_at = Instant::now().max(*free_at) + Duration::from_secs(piece) / bytes_per_second;
            longest_wait = longest_wait.max(*free_at - Instant::now());
            sent += piece;
        }
        (began.elapsed().as_secs(), longest_wait)
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_fills_the_link_and_not_its_queue() {
        let round_trips: [fn(u64) -> u64; 3] = [|_| 1, |_| 40, |_| 200];
        for bytes_per_second in [250_000, 600_000, 10_000_000] {
            for round_trip in round_trips {
                let (seconds, wait) = transfer(bytes_per_second, round_trip).await;
                let case = format!("{bytes_per_second} B/s, {} ms: {seconds} s, {wait:?}", round_trip(0));
                assert!(seconds <= 70 && wait < Duration::from_millis(200), "{case}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn delays_with_other_causes_do_not_starve_a_transfer() {
        let longer_route = |probe| if probe < 20 { 5 } else { 200 };
        let lost_packets = |probe| if probe % 3 == 0 { 400 } else { 20 };
        for round_trip in [longer_route, lost_packets] {
            let (seconds, _) = transfer(2_000_000, round_trip).await;
            assert!(seconds <= 80, "{seconds} s");
        }
    }
}
