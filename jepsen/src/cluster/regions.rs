//! Models the distances between simulated regions, as positions on a line. Packets between regions take as long as the
//! distance, and may have limited bandwidth. Packets within a region, and those of clients, are not delayed.

use std::time::Duration;

/// The regions of the nodes. Without regions, no nodes are far apart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Regions {
    /// Distance of each region from the first: the travel time one way, in milliseconds.
    pub at_ms: Vec<u64>,
    /// KiB per second from one region to a node in another; `None` for no limit.
    pub link_kib: Option<u64>,
    /// The regions with local reads, counted from 1. Faults may take that from them, and never give it to others.
    pub local_reads: Vec<usize>,
}

/// The link from one node to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Link {
    /// Travel time of a packet.
    pub(super) takes: Duration,
    /// Bytes per second, if limited.
    pub(super) bytes_a_second: Option<u64>,
}

impl Regions {
    /// Whether any nodes are far apart.
    pub fn are_apart(&self) -> bool {
        self.at_ms.len() > 1
    }

    /// The region of a node, both counted from 1; nodes are assigned in turn. `None` without regions.
    pub fn of(&self, node: usize) -> Option<usize> {
        self.are_apart().then(|| (node - 1) % self.at_ms.len() + 1)
    }

    /// The longest travel time between two nodes.
    pub fn farthest(&self) -> Duration {
        let least = self.at_ms.iter().min();
        let most = self.at_ms.iter().max();
        Duration::from_millis(most.zip(least).map_or(0, |(most, least)| most - least))
    }

    pub(super) fn way(&self, from: usize, to: usize) -> Link {
        let (Some(from), Some(to)) = (self.of(from), self.of(to)) else { return Link::default() };
        if from == to {
            return Link::default();
        }
        let takes = Duration::from_millis(self.at_ms[from - 1].abs_diff(self.at_ms[to - 1]));
        Link { takes, bytes_a_second: self.link_kib.map(|kib| kib * 1024) }
    }
}

/// The name by which nodes know a region.
pub(super) fn name_of(region: usize) -> String {
    format!("r{region}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_latency_is_the_distance_between_regions() {
        let regions = Regions { at_ms: vec![0, 50, 150], link_kib: Some(2), local_reads: Vec::new() };
        let takes = |from, to| regions.way(from, to).takes.as_millis();
        assert_eq!([takes(1, 2), takes(2, 1), takes(2, 3), takes(3, 4), takes(5, 2)], [50, 50, 100, 150, 0]);
        assert_eq!((regions.way(1, 3).bytes_a_second, regions.way(1, 4).bytes_a_second), (Some(2048), None));
        assert_eq!((regions.of(6), regions.farthest()), (Some(3), Duration::from_millis(150)));
        let none = Regions::default();
        assert_eq!((none.of(6), none.farthest(), none.way(1, 2)), (None, Duration::ZERO, Link::default()));
    }
}
