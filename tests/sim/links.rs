//! Faults of one direction of a link, as TCP shows them to a process: messages arrive late, but they arrive.

use std::time::Duration;

use quorate_wire::quorate::peer::SnapshotPart;
use quorate_wire::quorate::peer::snapshot_part::Part;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, oneshot};

use crate::net::{Answered, Net, Packet};

/// TCP's first retransmission timeout. Each further one is twice as long.
const RETRANSMISSION_MS: u64 = 200;
const MAX_RETRANSMISSIONS: u32 = 3;
/// How often a chunk of a slow snapshot is sent.
const CHUNK_INTERVAL_MS: u64 = 250;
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

    /// How much of its usual throughput the link has left for a snapshot.
    fn throughput_percent(&self) -> u64 {
        match self {
            Self::Delay(..) => 100,
            Self::Flapping { up, down } => 100 * up / (up + down),
            Self::Loss(_) | Self::Narrow { .. } => 10,
        }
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

/// Sends a snapshot, and returns the call. On a narrow link, this takes time, and fills the link's queue. The snapshots of the
/// simulation are smaller than one message, so only empty chunks arrive meanwhile, and a cancelled transfer leaves nothing.
pub async fn carry_snapshot(
    net: &Net,
    from: usize,
    to: usize,
    mut parts: Vec<SnapshotPart>,
) -> oneshot::Receiver<Answered> {
    struct FullQueue<'a>(&'a Net, (usize, usize));
    impl Drop for FullQueue<'_> {
        fn drop(&mut self) {
            self.0.conditions(|conditions| _ = conditions.links.remove(&self.1));
        }
    }
    let (transfer, later) = mpsc::unbounded_channel();
    let mut takes = None;
    net.conditions(|conditions| takes = conditions.snapshot_ms.get(&to).copied());
    let Some(takes) = takes else { return net.call(from, to, |call| Packet::Snapshot { call, parts, later }) };

    let chunks = parts.split_off(parts.len().min(1));
    let answered = net.call(from, to, |call| Packet::Snapshot { call, parts, later });
    let mut queue = None;
    net.conditions(|conditions| {
        if !conditions.links.contains_key(&(from, to)) {
            let queued = conditions.snapshot_queue_ms;
            conditions.links.insert((from, to), LinkFault::Delay(queued, queued));
            queue = Some(FullQueue(net, (from, to)));
        }
    });
    let send = |parts| net.send(from, to, Packet::SnapshotParts { parts, transfer: transfer.clone() });
    let mut left = takes;
    while left > 0 {
        send(vec![SnapshotPart { part: Some(Part::Chunk(Default::default())) }]);
        tokio::time::sleep(Duration::from_millis(CHUNK_INTERVAL_MS)).await;
        let mut percent = 100;
        net.conditions(|conditions| {
            percent = conditions.links.get(&(from, to)).map_or(100, LinkFault::throughput_percent)
        });
        left = left.saturating_sub(CHUNK_INTERVAL_MS * percent / 100);
    }
    send(chunks);
    answered
}
