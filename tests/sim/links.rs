//! Faults of one direction of a link, as TCP shows them to a process: messages arrive late, but they arrive.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::net::Net;

/// TCP's first retransmission timeout. Each further one is twice as long.
const RETRANSMISSION_MS: u64 = 200;
const MAX_RETRANSMISSIONS: u32 = 3;
/// The size of a message other than a snapshot.
pub const MESSAGE_BYTES: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFault {
    /// Each message takes between these times longer, in milliseconds.
    Delay(u64, u64),
    /// So many of a hundred packets are lost, and sent again.
    Loss(u32),
    /// The link is up and down in turn, for so many milliseconds.
    Flapping { up: u64, down: u64 },
    /// The link carries so many bytes a second. Its queue holds `queue_ms`, and is empty at `idle_at`.
    Narrow { rate: u64, queue_ms: u64, idle_at: u64 },
}

impl LinkFault {
    pub fn narrow(rate: u64, queue_ms: u64) -> Self {
        Self::Narrow { rate, queue_ms, idle_at: 0 }
    }

    /// By how many milliseconds a message of this size is late, if it is sent `now`.
    pub fn delay(&mut self, now: u64, bytes: u64, rng: &mut StdRng) -> u64 {
        match self {
            Self::Delay(least, most) => rng.random_range(*least..=*most),
            Self::Loss(percent) => {
                let lost = (0..MAX_RETRANSMISSIONS).take_while(|_| rng.random_ratio(*percent, 100));
                lost.map(|attempt| RETRANSMISSION_MS << attempt).sum()
            }
            Self::Flapping { up, down } => match now % (*up + *down) {
                phase if phase < *up => 0,
                phase => *up + *down - phase,
            },
            Self::Narrow { rate, queue_ms, idle_at } => {
                *idle_at = (*idle_at).clamp(now, now + *queue_ms) + bytes * 1000 / *rate;
                *idle_at - now
            }
        }
    }
}

/// Waits while a snapshot crosses a narrow link, whose queue it fills. The snapshots of the simulation are smaller than one
/// message, so nothing arrives of a transfer that is cancelled.
pub async fn carry_snapshot(net: &Net, from: usize, to: usize) {
    struct FullQueue<'a>(&'a Net, (usize, usize));
    impl Drop for FullQueue<'_> {
        fn drop(&mut self) {
            self.0.conditions(|conditions| _ = conditions.links.remove(&self.1));
        }
    }
    let (mut takes, mut queue) = (None, None);
    net.conditions(|conditions| {
        takes = conditions.snapshot_ms.get(&to).copied();
        if takes.is_some() && !conditions.links.contains_key(&(from, to)) {
            let queued = conditions.snapshot_queue_ms;
            conditions.links.insert((from, to), LinkFault::Delay(queued, queued));
            queue = Some(FullQueue(net, (from, to)));
        }
    });
    if let Some(ms) = takes {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }
}
