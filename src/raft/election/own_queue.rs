//! Tells a slow link from a link that this node fills with its own data. Plain values, no I/O.
//!
//! Example: a leader sends a snapshot, and its probes take 60 ms. The probes between two transfers take 1 ms. So the 60 ms are
//! the queue of the snapshot, which any successor would have too, and the link counts with 1 ms.
//!
//! A queue delays most probes, and packet loss only a few. So a link that loses packets still counts as slow during a transfer.

use std::time::Duration;

/// Fewer probes prove nothing.
const MIN_PROBES: usize = 3;
/// A shorter queue makes no leader slow.
const MIN_QUEUE: Duration = Duration::from_millis(10);

/// Whether this node's transfers delay its probes of one link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnQueue {
    Absent,
    /// The link is slow, and transfers were always in flight lately. Only a pause can tell.
    Possible,
    Present {
        latency_without: Duration,
    },
}

impl OwnQueue {
    /// `loaded` has the round trips of the probes that were sent during a transfer, and `idle` those of the others. No transfer
    /// excuses round trips of `limit`: an outage also keeps transfers in flight.
    pub(super) fn of(mut loaded: Vec<Duration>, mut idle: Vec<Duration>, limit: Duration) -> Self {
        loaded.sort_unstable();
        idle.sort_unstable();
        if loaded.len() < MIN_PROBES || loaded[loaded.len() / 2] >= limit {
            return Self::Absent;
        }
        // Two thirds of the loaded probes took at least so long.
        let queued = loaded[loaded.len() / 3];
        if queued < MIN_QUEUE {
            return Self::Absent;
        }
        if idle.len() < MIN_PROBES {
            return Self::Possible;
        }
        if queued.saturating_sub(idle[idle.len() / 2]) < MIN_QUEUE {
            return Self::Absent;
        }
        // Among so few probes, a single hiccup would decide the mean.
        idle.pop();
        Self::Present { latency_without: idle.iter().sum::<Duration>() / idle.len() as u32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_delay_that_ends_with_the_transfers_is_excused() {
        let ms = Duration::from_millis;
        let present = |millis| OwnQueue::Present { latency_without: ms(millis) };
        let cases: [(&str, &[u64], &[u64], OwnQueue); 8] = [
            ("no transfer", &[], &[300; 9], OwnQueue::Absent),
            ("no pause yet", &[60; 9], &[1], OwnQueue::Possible),
            ("a queue", &[60; 9], &[1; 4], present(1)),
            ("a queue and a hiccup", &[60; 9], &[1, 250, 1, 1], present(1)),
            ("a queue on a slow link", &[260; 9], &[200; 4], present(200)),
            ("a slow link", &[200; 9], &[200; 4], OwnQueue::Absent),
            ("packet loss", &[1, 205, 1, 1, 420, 1, 205], &[1; 4], OwnQueue::Absent),
            ("outages", &[1000, 700, 1000], &[1; 9], OwnQueue::Absent),
        ];
        for (case, loaded, idle, expected) in cases {
            let [loaded, idle] = [loaded, idle].map(|probes| probes.iter().copied().map(ms).collect());
            assert_eq!(OwnQueue::of(loaded, idle, ms(400)), expected, "{case}");
        }
    }
}
