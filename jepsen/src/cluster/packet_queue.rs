//! The delay queue for packets to one node: computes when each packet is due, from the latency and bandwidth of its
//! link ("way"), or from a random delay that reorders ("scatters") packets. The queue does not depend on how packets
//! are captured; `packet_delay.rs` does that.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

use rand::RngExt as _;

use super::regions::Link;

/// Delay of packets that overtake each other. They can, because the delays differ.
const SCATTERED_MS: std::ops::Range<u64> = 40..60;
/// The longest wait in front of a narrow link. Packets that would wait longer are dropped.
const LONGEST_QUEUE: Duration = Duration::from_millis(500);

/// A packet that was sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrival {
    pub(super) now: Instant,
    /// The node that sent it.
    pub(super) sender: Option<usize>,
    pub(super) bytes: u64,
    /// Whether it may be overtaken.
    pub(super) scattered: bool,
}

/// A packet that arrives.
pub(super) struct Due<P> {
    pub(super) packet: P,
    pub(super) was_late: bool,
    pub(super) was_overtaken: bool,
}

/// All links to one node.
pub(super) struct PacketQueue<P> {
    /// By sender, from node 1 on, each with the time at which its link is free again.
    ways: Vec<(Link, Option<Instant>)>,
    held: BinaryHeap<Reverse<QueuedPacket<P>>>,
    taken: u64,
    /// The highest number of a released packet; packets are numbered as they came.
    furthest: u64,
}

struct QueuedPacket<P> {
    due: Instant,
    number: u64,
    is_late: bool,
    packet: P,
}

impl<P> PartialEq for QueuedPacket<P> {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl<P> Eq for QueuedPacket<P> {}

impl<P> PartialOrd for QueuedPacket<P> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<P> Ord for QueuedPacket<P> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.due, self.number).cmp(&(other.due, other.number))
    }
}

impl<P> PacketQueue<P> {
    /// For the links from node 1, 2 and so on.
    pub(super) fn new(ways: Vec<Link>) -> Self {
        let ways = ways.into_iter().map(|way| (way, None)).collect();
        Self { ways, held: BinaryHeap::new(), taken: 0, furthest: 0 }
    }

    /// Accepts a packet; returns it if the queue of its link is full.
    pub(super) fn take(&mut self, arrival: Arrival, packet: P) -> Result<(), P> {
        let Arrival { now, sender, bytes, scattered } = arrival;
        let way = sender.and_then(|node| self.ways.get_mut(node.checked_sub(1)?));
        let mut due = now;
        let mut is_late = false;
        if let Some((way, free)) = way {
            if let Some(rate) = way.bytes_a_second {
                let begins = free.map_or(now, |free| free.max(now));
                if begins.saturating_duration_since(now) > LONGEST_QUEUE {
                    return Err(packet);
                }
                due = begins + Duration::from_micros(bytes * 1_000_000 / rate.max(1));
                *free = Some(due);
            }
            due += way.takes;
            is_late = !way.takes.is_zero();
        }
        if scattered {
            due += Duration::from_millis(rand::rng().random_range(SCATTERED_MS));
            is_late = true;
        }
        self.taken += 1;
        self.held.push(Reverse(QueuedPacket { due, number: self.taken, is_late, packet }));
        Ok(())
    }

    /// The next packet that is due at `now`; with `all`, any that is left.
    pub(super) fn next(&mut self, now: Instant, all: bool) -> Option<Due<P>> {
        if !all && self.held.peek().is_none_or(|Reverse(next)| next.due > now) {
            return None;
        }
        let Reverse(QueuedPacket { number, is_late, packet, .. }) = self.held.pop()?;
        let was_overtaken = number < self.furthest;
        self.furthest = self.furthest.max(number);
        Some(Due { packet, was_late: is_late, was_overtaken })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wires(bytes_a_second: Option<u64>) -> PacketQueue<u64> {
        PacketQueue::new(vec![Link::default(), Link { takes: Duration::from_millis(150), bytes_a_second }])
    }

    /// What arrives, each with the millisecond.
    fn arrivals(wires: &mut PacketQueue<u64>, begun: Instant) -> Vec<(u64, u64)> {
        let at = |ms| begun + Duration::from_millis(ms);
        (0..2_000).flat_map(|ms| wires.next(at(ms), false).map(|due| (ms, due.packet))).collect()
    }

    #[test]
    fn packets_are_delayed_by_their_link_and_keep_their_order() {
        let mut wires = wires(None);
        let now = Instant::now();
        for (number, sender) in [(1, Some(2)), (2, Some(2)), (3, Some(1)), (4, None), (5, Some(9)), (6, Some(0))] {
            wires.take(Arrival { now, sender, bytes: 100, scattered: false }, number).unwrap();
        }
        assert_eq!(arrivals(&mut wires, now), [(0, 3), (1, 4), (2, 5), (3, 6), (150, 1), (151, 2)]);
    }

    #[test]
    fn a_narrow_link_lets_packets_through_one_by_one_and_drops_what_does_not_fit() {
        let mut wires = wires(Some(1_000));
        let now = Instant::now();
        let mut send = |number| wires.take(Arrival { now, sender: Some(2), bytes: 300, scattered: false }, number);
        assert_eq!([send(1), send(2), send(3)], [Ok(()), Ok(()), Err(3)]);
        assert_eq!(arrivals(&mut wires, now), [(450, 1), (750, 2)]);
    }

    #[test]
    fn scattered_packets_overtake_each_other() {
        let mut wires = wires(None);
        let now = Instant::now();
        for number in 0..100 {
            wires.take(Arrival { now, sender: Some(1), bytes: 100, scattered: true }, number).unwrap();
        }
        let all: Vec<_> = std::iter::from_fn(|| wires.next(now, true)).collect();
        assert!(all.len() == 100 && all.iter().all(|due| due.was_late) && all.iter().any(|due| due.was_overtaken));
    }
}
