//! Decides how much of the log is kept behind a snapshot, and runs the task that purges the rest, measures the disk,
//! and triggers a failed snapshot again.
//!
//! Members that are slightly behind need the last entries that a snapshot covers. A member that catches up needs all
//! entries after its own last one, or after the end of the snapshot that it is receiving: if those were purged, it
//! would need another snapshot, and during constant writes yet another after that. So the leader keeps them until the
//! member has caught up, as long as the log does not exceed its disk budget.
//! Every node does the same for the continuous backups that read from it, within half of that budget.
//!
//! Large entries can exceed the budget before a snapshot is due by their number. Then the node takes a snapshot early, and purges
//! the oldest entries that no member and no backup needs.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{METRICS, PartLabels};
use quorate_runtime::{log_info, log_warn};
use quorate_state_machine::{BackupTable, read_backups};
use quorate_storage::store::StateStore;
use tokio::sync::watch;

use crate::openraft_types::TypeConfig;
use crate::replication_lag::LogEndHistory;
use crate::snapshot::SnapshotDirectory;
use crate::state_machine::Raft;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The log's size is measured at every n-th check.
const MEASURE_EVERY: u32 = 4;
/// A smaller log is never purged for its size, since its write-ahead log alone may take half of this.
const MIN_BUDGET_BYTES: u64 = 64 << 20;
/// The files shrink some time after a purge, at about this rate or faster. Until then, their size says nothing.
const TRIMMED_BYTES_PER_SECOND: u64 = 64 << 20;
/// Nothing is kept for a member that has not answered for this long.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// Nothing is kept for a backup that has not read for this long, nor for more than so many.
const MAX_READER_SILENCE: Duration = Duration::from_secs(600);
const MAX_READERS: usize = 32;

/// The snapshots that are being sent to other nodes, by receiver, with their last index.
#[derive(Debug, Default)]
pub(crate) struct SnapshotTransfers(Mutex<BTreeMap<NodeId, Weak<u64>>>);

/// A snapshot that is being sent, with its last index.
pub(crate) type SnapshotTransfer = Arc<u64>;

impl SnapshotTransfers {
    /// Records that a snapshot up to `index` is being sent to `node_id`, until the returned value is dropped. An earlier transfer
    /// to that node no longer counts, and may end later.
    pub(crate) fn begin(&self, node_id: NodeId, index: u64) -> SnapshotTransfer {
        let (transfer, mut all) = (Arc::new(index), self.0.lock());
        all.retain(|_, transfer| transfer.strong_count() > 0);
        all.insert(node_id, Arc::downgrade(&transfer));
        transfer
    }

    fn last_indexes(&self) -> BTreeMap<NodeId, u64> {
        self.0.lock().iter().filter_map(|(id, transfer)| Some((*id, *transfer.upgrade()?))).collect()
    }
}

/// The part of the log that is kept for a member that catches up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CatchUpRetention {
    node_id: NodeId,
    /// The last entry that the member does not need.
    after: u64,
    /// The disk space that the log uses, and its limit.
    bytes: u64,
    budget: u64,
}

impl std::fmt::Display for CatchUpRetention {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { node_id, after, bytes, budget } = self;
        let mib = bytes >> 20;
        let budget_mib = budget >> 20;
        if bytes > budget {
            return write!(
                f,
                "node {node_id} is catching up and needs the log after entry {after}, which is not kept: the log has \
                 {mib} MiB, and raft.keep_log_mib allows {budget_mib}"
            );
        }
        write!(
            f,
            "the log after entry {after} is kept for node {node_id}, which is catching up; it has {mib} MiB of {budget_mib}"
        )
    }
}

/// Decides what is kept of a node's log behind a snapshot.
pub(crate) struct LogRetention {
    pub(crate) transfers: Arc<SnapshotTransfers>,
    /// The disk budget of the log, in bytes, while more than usual is kept.
    pub(crate) budget: u64,
    pub(crate) dir: PathBuf,
    /// The member for which more is kept than usual.
    pub(crate) kept: watch::Sender<Option<CatchUpRetention>>,
    /// The backups that read the log: when each did so last, and the last entry that it does not need.
    pub(crate) readers: Mutex<BTreeMap<u64, (Instant, u64)>>,
}

/// A member that catches up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CatchUpNeed {
    /// The last entry that the member does not need.
    pub(crate) after: u64,
    /// The time since the last request that the member has answered was sent.
    pub(crate) silence: Duration,
}

impl LogRetention {
    /// Keeps the entries after `after` for a backup.
    pub(crate) fn keep_for(&self, reader: u64, after: u64) {
        let mut readers = self.readers.lock();
        if readers.len() < MAX_READERS || readers.contains_key(&reader) {
            readers.insert(reader, (monotonic(), after));
        }
    }

    /// Keeps nothing up to `through` for any backup, if every location has those entries. A process leaves readers behind with
    /// each full backup, restart and change of node, and does not say so.
    pub(crate) fn release_shipped(&self, locations: &BackupTable, purged: u64, through: u64) {
        let shipped = last_shipped(locations, purged).unwrap_or_default();
        for (_, after) in self.readers.lock().values_mut() {
            *after = shipped.min(through).max(*after);
        }
    }

    /// The last entry that no backup needs, in a log of so many bytes that begins after `purged`.
    pub(crate) fn needless_for_backups(&self, bytes: u64, purged: u64) -> u64 {
        let (mut readers, now) = (self.readers.lock(), monotonic());
        readers.retain(|_, (read, after)| *after >= purged && now.duration_since(*read) < MAX_READER_SILENCE);
        readers.values().map(|(_, after)| *after).min().filter(|_| bytes <= self.budget / 2).unwrap_or(u64::MAX)
    }

    /// The member that needs the most of the log now; `None` if the log has exceeded its budget.
    pub(crate) fn need(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<CatchUpNeed> {
        let purged = metrics.purged.as_ref().map_or(0, |id| id.index);
        let (node_id, after) = needed(&catching_up(metrics), &self.transfers.last_indexes(), purged)?;
        let need = CatchUpNeed { after, silence: silence(metrics, node_id)? };
        (size_of(&self.dir) <= self.budget).then_some(need)
    }
}

/// Purges the log of one node, and triggers a failed snapshot again.
pub(crate) struct LogPurger {
    pub(crate) raft: Raft,
    pub(crate) log: Arc<LogRetention>,
    pub(crate) snapshots: Arc<SnapshotDirectory>,
    pub(crate) store: Arc<dyn StateStore>,
    /// The number of entries that are always kept behind a snapshot.
    pub(crate) entries: u64,
}

impl LogPurger {
    /// Runs as long as the replica lives.
    pub(crate) async fn run(self) {
        let mut looks = 0_u32;
        let mut bytes = 0;
        let mut excess = 0;
        let mut next_excess_at = monotonic();
        let mut ends = LogEndHistory::default();
        loop {
            let measures = looks.is_multiple_of(MEASURE_EVERY);
            if measures {
                bytes = size_of(&self.log.dir);
                METRICS.store_bytes.get_or_create(&PartLabels { part: "log" }).set(gauge(bytes));
                measure_disk(&self.log.dir);
            }
            looks = looks.wrapping_add(1);
            let now = monotonic();
            let (snapshot, purged, needed) = {
                let metrics = self.raft.metrics();
                let metrics = metrics.borrow_watched();
                let index = |id: &Option<super::openraft_types::LogId>| id.as_ref().map_or(0, |id| id.index);
                let snapshot = index(&metrics.snapshot);
                let purged = index(&metrics.purged);
                match &metrics.replication {
                    Some(matched) => {
                        ends.note(now, metrics.last_log_index.unwrap_or(0));
                        let others = matched.iter().filter(|(id, _)| **id != metrics.id);
                        // A member that has not answered yet is not known to have anything.
                        let known = others.map(|(id, matched)| (*id, matched.map_or(0, |id| id.index)));
                        ends.publish(now, &known.collect());
                    }
                    None => ends.forget(),
                }
                let needed = needed(&catching_up(&metrics), &self.log.transfers.last_indexes(), purged);
                if measures && now >= next_excess_at {
                    next_excess_at = now + Duration::from_secs(bytes / TRIMMED_BYTES_PER_SECOND);
                    excess = last_excess_entry(purged, index(&metrics.last_applied), bytes, self.log.budget);
                }
                // Only the limit of entries may purge what a member or a backup is known to need.
                excess = excess
                    .min(needed.map_or(u64::MAX, |(_, after)| after))
                    .min(self.log.needless_for_backups(0, purged));
                (snapshot, purged, needed.filter(|(_, after)| *after < snapshot))
            };
            if excess > purged {
                // A backup that reads from another node, or has not read since a restart, may continue here.
                let shipped = read_backups(&*self.store).map_or(Some(0), |locations| last_shipped(&locations, purged));
                excess = excess.min(shipped.unwrap_or(u64::MAX));
            }
            let ordinary = snapshot.saturating_sub(self.entries);
            let kept = needed.filter(|(_, after)| *after < ordinary);
            let kept = kept.map(|(node_id, after)| CatchUpRetention { node_id, after, bytes, budget: self.log.budget });
            let upto = kept.as_ref().filter(|kept| kept.bytes <= kept.budget).map_or(ordinary, |kept| kept.after);
            let upto = upto.min(self.log.needless_for_backups(bytes, purged)).max(excess.min(snapshot));
            self.publish_retention(kept);
            if upto > purged && self.raft.trigger().purge_log(upto).await.is_err() {
                return;
            }
            let status = self.snapshots.build_status();
            let is_due_by_size = measures && excess > snapshot && status.watch().borrow().is_none();
            if (is_due_by_size || status.is_due(now)) && self.raft.trigger().snapshot().await.is_err() {
                return;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn publish_retention(&self, kept: Option<CatchUpRetention>) {
        self.log.kept.send_if_modified(|known| {
            let whom =
                |kept: &Option<CatchUpRetention>| kept.as_ref().map(|kept| (kept.node_id, kept.bytes > kept.budget));
            if whom(known) != whom(&kept) {
                match &kept {
                    Some(kept) if kept.bytes > kept.budget => log_warn!("{kept}"),
                    Some(kept) => log_info!("{kept}"),
                    None => log_info!("no member needs old log entries any more"),
                }
            }
            let changed = *known != kept;
            *known = kept;
            changed
        });
    }
}

/// The last entry that all backup locations have. A log that ends before `purged` cannot go on, but one that has not begun may.
fn last_shipped(locations: &BackupTable, purged: u64) -> Option<u64> {
    let shipped = locations.values().map(|it| it.progress.map_or(0, |progress| progress.through.index()));
    shipped.filter(|index| *index == 0 || *index >= purged).min()
}

/// The last entry to purge so that a log of `bytes` shrinks to at most half of its budget, if its entries are of equal size; 0 for a log
/// within its budget.
fn last_excess_entry(purged: u64, applied: u64, bytes: u64, budget: u64) -> u64 {
    let budget = budget.max(MIN_BUDGET_BYTES);
    if bytes <= budget {
        return 0;
    }
    applied - applied.saturating_sub(purged) / bytes.div_ceil(budget / 2)
}

/// The members that answer this leader, with the last index that each is known to have.
fn catching_up(metrics: &RaftMetrics<TypeConfig>) -> BTreeMap<NodeId, u64> {
    let Some(matched) = &metrics.replication else { return BTreeMap::new() };
    let answers = |id: NodeId| silence(metrics, id).is_some_and(|silence| silence < MAX_SILENCE);
    let others = matched.iter().filter(|(id, _)| **id != metrics.id && answers(**id));
    others.map(|(id, matched)| (*id, matched.map_or(0, |id| id.index))).collect()
}

/// The time since this leader sent the last query that the member has answered.
fn silence(metrics: &RaftMetrics<TypeConfig>, node_id: NodeId) -> Option<Duration> {
    let heard = metrics.heartbeat.as_ref()?.get(&node_id).copied().flatten()?;
    Some(heard.elapsed())
}

/// The member that needs the most of the log, and the last entry that it does not need. A member whose next entry is
/// already purged gets the newest snapshot, and needs nothing else until that is being sent.
fn needed(members: &BTreeMap<NodeId, u64>, transfers: &BTreeMap<NodeId, u64>, purged: u64) -> Option<(NodeId, u64)> {
    let needs = members.iter().filter_map(|(id, matched)| match transfers.get(id) {
        Some(end) => Some((*id, *end.max(matched))),
        None => (*matched >= purged).then_some((*id, *matched)),
    });
    needs.min_by_key(|(_, after)| *after)
}

/// The size of the log in a directory; 0 if it does not exist, as in a simulation. RocksDB's diagnostic files do not count:
/// no purge shrinks them, and those of earlier versions can be large.
pub(crate) fn size_of(dir: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else { return 0 };
    let entries = entries.flatten().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"LOG"));
    entries.filter_map(|entry| entry.metadata().ok()).filter(fs::Metadata::is_file).map(|file| file.len()).sum()
}

/// Updates the metrics of the disk with this directory; not in a simulation, which has none.
fn measure_disk(dir: &Path) {
    let Ok(disk) = rustix::fs::statvfs(dir) else { return };
    for (part, blocks, inodes) in [("free", disk.f_bavail, disk.f_favail), ("total", disk.f_blocks, disk.f_files)] {
        METRICS.disk_inodes.get_or_create(&PartLabels { part }).set(gauge(inodes));
        METRICS.disk_bytes.get_or_create(&PartLabels { part }).set(gauge(blocks.saturating_mul(disk.f_frsize)));
    }
}

fn gauge(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_space_on_a_disk_is_shown() {
        let dir = tempfile::tempdir().unwrap();
        measure_disk(dir.path());
        let shown = |part| METRICS.disk_bytes.get_or_create(&PartLabels { part }).get();
        assert!(0 < shown("free") && shown("free") <= shown("total"), "{} of {}", shown("free"), shown("total"));
    }

    #[test]
    fn the_log_after_a_snapshot_in_transfer_is_kept() {
        let transfers = SnapshotTransfers::default();
        let members = |matched: &[(u64, u64)]| BTreeMap::from_iter(matched.iter().map(|&(id, at)| (NodeId(id), at)));
        let needed = |matched: &[(u64, u64)], purged| needed(&members(matched), &transfers.last_indexes(), purged);
        assert_eq!(needed(&[], 0), None);
        assert_eq!(needed(&[(2, 900), (3, 500)], 100), Some((NodeId(3), 500)));
        assert_eq!(
            needed(&[(2, 900), (3, 50)], 100),
            Some((NodeId(2), 900)),
            "what it needs is gone, and a snapshot comes"
        );
        let replaced = transfers.begin(NodeId(3), 600);
        let under_way = transfers.begin(NodeId(3), 700);
        drop(replaced);
        assert_eq!(needed(&[(2, 900), (3, 50)], 100), Some((NodeId(3), 700)));
        assert_eq!(needed(&[(2, 900), (3, 800)], 100), Some((NodeId(3), 800)), "it went on since");
        assert_eq!(needed(&[(2, 900)], 100), Some((NodeId(2), 900)), "it does not answer any more");
        drop(under_way);
        assert_eq!(needed(&[(2, 900), (3, 50)], 100), Some((NodeId(2), 900)));
    }

    #[test]
    fn only_a_log_beyond_its_budget_loses_entries_for_its_size() {
        let excess = |mib: u64, budget_mib: u64| last_excess_entry(1_000, 2_200, mib << 20, budget_mib << 20);
        assert_eq!([excess(2_048, 2_048), excess(64, 0)], [0, 0]);
        assert_eq!([excess(2_049, 2_048), excess(320, 16)], [1_800, 2_080]);
    }
}
