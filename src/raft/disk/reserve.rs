//! Tracks which members have less free disk space than their reserve: the part of each disk that is kept for writes
//! that revoke access.
//!
//! All members hold the same data, so their disks fill up together. Each announces with every message whether it is below
//! its reserve, and tells all others at once when that changes. So any node knows whether a majority of the voters still
//! has room. Which writes are refused then is not decided here: that takes the schema.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{METRICS, Warning, WarningKind};
use quorate_runtime::{log_info, log_warn};
use tokio::sync::watch;

use super::ballast::{Ballast, MAX_GROWTH_BYTES};
use super::space_of;
use crate::network::Peers;
use crate::tasks;
use crate::{AppliedMark, blocking};

/// A larger disk has the reserve of one of this size: what writes and compactions need does not grow with it.
const MAX_COUNTED_BYTES: u64 = 100 << 30;
/// The room that the databases need to flush their buffers.
const FLUSH_BYTES: u64 = 256 << 20;
/// The smallest reserve, unless that is more than half of the disk. The ballast grows into it with the write-ahead logs.
const MIN_RESERVE_BYTES: u64 = FLUSH_BYTES + MAX_GROWTH_BYTES;
/// The free space is measured after each entry, but not more often than this; and without entries, at the longer interval.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// With this much room above the reserve, the shortest interval is longer: a measurement costs about as much as a write.
const AMPLE_BYTES: u64 = 4 << 30;
const AMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for a member to take the news.
const NEWS_TIMEOUT: Duration = Duration::from_secs(5);
/// The room of a voter that has been silent for this long is of no use. Members ask each other three times as often.
const MAX_SILENCE: Duration = Duration::from_secs(30);

const BELOW_RESERVE: &str = "the free space on the disk with the data directory is below the reserve: make room. Unless a \
                             majority of the voters has more, writes that only grant access are refused";

/// The reserve of a disk of this size.
pub(super) fn reserve_bytes(total_bytes: u64, percent: u8) -> u64 {
    let share = total_bytes.min(MAX_COUNTED_BYTES) / 100 * u64::from(percent);
    if percent == 0 { 0 } else { share.max(MIN_RESERVE_BYTES.min(total_bytes / 2)) }
}

/// The free space below which a node warns, well before it reaches its reserve: twice that, on all but small disks.
pub fn disk_warning_bytes(total_bytes: u64, reserve_percent: u8) -> u64 {
    let reserve = reserve_bytes(total_bytes, reserve_percent.max(1));
    reserve + reserve.min(total_bytes / 20)
}

/// No majority of the voters has room on its disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskShortage {
    /// The voters that are below their reserve.
    pub nodes: BTreeSet<NodeId>,
}

impl fmt::Display for DiskShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.nodes.iter().map(NodeId::to_string).collect();
        match ids.as_slice() {
            [id] => write!(f, "the disk of node {id} is nearly full"),
            ids => write!(f, "the disks of nodes {} are nearly full", ids.join(", ")),
        }
    }
}

/// The last announcement of another member.
#[derive(Debug, Clone, Copy)]
struct DiskReport {
    at: Instant,
    is_below_reserve: bool,
}

/// Which members are below their reserve.
#[derive(Debug, Default)]
pub(crate) struct MemberDisks {
    own: AtomicBool,
    others: Mutex<BTreeMap<NodeId, DiskReport>>,
}

impl MemberDisks {
    /// Whether this node is below its reserve.
    pub(crate) fn is_below_reserve(&self) -> bool {
        self.own.load(Ordering::Relaxed)
    }

    /// The nodes that were below their reserve when they were last heard of; `me` is this node.
    pub(crate) fn below_reserve(&self, me: NodeId) -> BTreeSet<NodeId> {
        let others = self.others.lock();
        let below = others.iter().filter(|(_, report)| report.is_below_reserve).map(|(id, _)| *id);
        below.chain(self.is_below_reserve().then_some(me)).collect()
    }

    /// The warning of a node that is below its reserve.
    pub(crate) fn warning(&self) -> Option<Warning> {
        self.is_below_reserve().then(|| WarningKind::DiskFull.says(BELOW_RESERVE))
    }

    /// Records what a node announces. A version without a reserve is never below it.
    pub(crate) fn record(&self, node_id: NodeId, is_below_reserve: bool) {
        let at = monotonic();
        let mut others = self.others.lock();
        if others.insert(node_id, DiskReport { at, is_below_reserve }).is_none() {
            others.retain(|_, report| at.saturating_duration_since(report.at) < MAX_SILENCE);
        }
    }

    /// The shortage, if some of the `voters` are below their reserve, and those with room are no majority. `voters` gives
    /// two sets while one replaces the other; `me` is this node.
    pub(crate) fn shortage(&self, me: NodeId, voters: impl FnOnce() -> Vec<BTreeSet<NodeId>>) -> Option<DiskShortage> {
        let now = monotonic();
        let known: BTreeMap<NodeId, bool> = {
            let others = self.others.lock();
            // Every write comes here, and nearly always no further.
            if !self.is_below_reserve() && others.values().all(|report| !report.is_below_reserve) {
                return None;
            }
            let recent = others.iter().filter(|(_, report)| now.saturating_duration_since(report.at) < MAX_SILENCE);
            recent.map(|(id, report)| (*id, report.is_below_reserve)).chain([(me, self.is_below_reserve())]).collect()
        };
        voters().into_iter().find_map(|voters| {
            let with_room = voters.iter().filter(|id| known.get(*id) == Some(&false)).count();
            let nodes: BTreeSet<NodeId> = voters.iter().copied().filter(|id| known.get(id) == Some(&true)).collect();
            (!nodes.is_empty() && with_room * 2 <= voters.len()).then_some(DiskShortage { nodes })
        })
    }
}

/// Measures the disk with the data directory `dir` and keeps its ballast, for as long as the replica lives.
pub(super) async fn watch_space(
    dir: PathBuf,
    percent: u8,
    peers: Arc<Peers>,
    mut applied: watch::Receiver<AppliedMark>,
) {
    let ballast = Arc::new(Mutex::new(Ballast::new(dir.clone())));
    loop {
        let (dir, ballast) = (dir.clone(), Arc::clone(&ballast));
        let measuring = blocking::run_blocking(move || {
            let disk = space_of(&dir)?;
            let reserve = reserve_bytes(disk.total_bytes, percent);
            ballast.lock().adjust(disk, reserve);
            Ok(space_of(&dir)?.free_bytes.checked_sub(reserve))
        });
        let above_reserve = measuring.await;
        let pause = if matches!(above_reserve, Ok(Some(AMPLE_BYTES..))) { AMPLE_INTERVAL } else { MIN_INTERVAL };
        if let Ok(is_below) = above_reserve.map(|bytes| bytes.is_none())
            && peers.disks().own.swap(is_below, Ordering::Relaxed) != is_below
        {
            METRICS.disk_below_reserve.set(i64::from(is_below));
            if is_below {
                log_warn!("{BELOW_RESERVE}");
            } else {
                log_info!("the disk with the data directory has room again");
            }
            tasks::spawn(notify_members(Arc::clone(&peers)));
        }
        tokio::time::sleep(pause).await;
        if matches!(tokio::time::timeout(MAX_INTERVAL, applied.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}

/// Sends each member a message, for the announcement on it: followers otherwise hear little of each other.
async fn notify_members(peers: Arc<Peers>) {
    let others = peers.others();
    join_all(others.iter().map(|(id, address)| peers.ask_status(address, *id, NEWS_TIMEOUT))).await;
}

#[cfg(test)]
mod tests {
    use quorate_core::model::NodeId;

    use super::*;

    #[test]
    fn the_reserve_is_a_share_within_bounds() {
        let mib = |total: u64, percent| reserve_bytes(total << 20, percent) >> 20;
        assert_eq!([mib(24, 5), mib(2048, 5), mib(20_000, 5), mib(4 << 20, 5)], [12, 512, 1000, 5 << 10]);
        assert_eq!([mib(10_000, 20), mib(24, 0)], [2000, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_majority_of_each_set_of_voters_must_have_room_and_answer() {
        let disks = MemberDisks::default();
        let short = |sets: &[&[u64]]| {
            let voters = || sets.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect();
            disks.shortage(NodeId(1), voters).map(|shortage| shortage.to_string())
        };
        assert_eq!(short(&[&[1, 2, 3]]), None, "silence alone is no shortage");
        disks.record(NodeId(2), true);
        disks.record(NodeId(3), false);
        disks.record(NodeId(4), true);
        assert_eq!(short(&[&[1, 2, 3]]), None, "one voter and a learner");
        assert_eq!(short(&[&[1, 2, 3], &[1, 2, 4]]).as_deref(), Some("the disks of nodes 2, 4 are nearly full"));
        tokio::time::advance(MAX_SILENCE).await;
        disks.record(NodeId(2), true);
        assert_eq!(short(&[&[1, 2, 3]]).as_deref(), Some("the disk of node 2 is nearly full"), "3 is gone");
        disks.record(NodeId(2), false);
        assert_eq!(short(&[&[1, 2, 3]]), None);
        disks.own.store(true, Ordering::Relaxed);
        assert!(short(&[&[1]]).is_some());
        assert_eq!(disks.below_reserve(NodeId(1)), [1, 4].map(NodeId).into());
    }
}
