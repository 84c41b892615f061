//! Narrow uplinks: all that a node sends to other nodes shares one link. Large messages to different nodes divide its bandwidth,
//! as TCP connections do, and small messages wait in its queue.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use quorate_wire::quorate::peer::SnapshotPart;
use quorate_wire::quorate::peer::snapshot_part::Part;
use tokio::sync::mpsc;

use crate::net::{Net, Packet};

/// A message that fits into one packet takes no noticeable bandwidth.
const PACKET_BYTES: usize = 1_500;
/// How far a sender can be ahead of its link.
const SOCKET_BUFFER_MS: u64 = 500;

#[derive(Debug, Clone)]
pub struct Uplinks {
    pub bytes_per_second: u64,
    /// The length of a full queue.
    queue_ms: u64,
    /// When the last large message from one node to another has left.
    busy_until: BTreeMap<(usize, usize), u64>,
}

impl Uplinks {
    pub fn new(bytes_per_second: u64, queue_ms: u64) -> Self {
        Self { bytes_per_second, queue_ms, busy_until: BTreeMap::new() }
    }

    /// By how many milliseconds a message of this size is late, if it is sent `now`.
    pub fn delay(&mut self, now: u64, from: usize, to: usize, bytes: usize) -> u64 {
        self.busy_until.retain(|_, until| *until > now);
        let busy = self.busy_until.iter().filter(|((sender, _), _)| *sender == from);
        if bytes <= PACKET_BYTES {
            return busy.map(|(_, until)| until - now).max().unwrap_or(0).min(self.queue_ms);
        }
        let connections = 1 + busy.filter(|((_, receiver), _)| *receiver != to).count();
        let until = self.busy_until.entry((from, to)).or_insert(now);
        *until += (bytes * connections) as u64 * 1000 / self.bytes_per_second;
        *until - now
    }
}

/// Sends the parts of a snapshot one by one, so that the product's own pacer decides how full the uplink is.
pub async fn stream_snapshot(
    net: Net,
    (from, to): (usize, usize),
    mut parts: impl Stream<Item = SnapshotPart> + Unpin,
    transfer: mpsc::UnboundedSender<SnapshotPart>,
) {
    let mut arrival = 0;
    while let Some(part) = parts.next().await {
        let bytes = if let Some(Part::Chunk(chunk)) = &part.part { chunk.len() } else { 0 };
        let packet = Packet::SnapshotParts { parts: vec![part], transfer: transfer.clone() };
        arrival = net.send_in_order(from, to, arrival, bytes, packet);
        net.count("bytes of snapshots on narrow uplinks", bytes as u64);
        tokio::time::sleep(Duration::from_millis(arrival.saturating_sub(net.now() + SOCKET_BUFFER_MS))).await;
    }
}
