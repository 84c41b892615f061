//! Makes snapshots on request, purges the log behind them, and tracks whether snapshots can be made. A failure costs a node
//! only disk space: the log is not shortened, and another attempt follows.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use openraft::metrics::RaftMetrics;
use quorate_core::model::Backoff;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::METRICS;
use quorate_runtime::{log_info, log_warn};
use quorate_state_machine::ClusterSettings;
use quorate_storage::store::{MetaKey, StoreError};
use tokio::sync::watch;

use super::Snapshots;
use super::receiver::{SnapshotProgress, SnapshotShortage};
use crate::openraft_types::TypeConfig;
use crate::state_machine::metrics_of;
use crate::{ReplicaError, blocking};

/// The pauses after failures.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));
/// The disk space that a snapshot needs at once, in addition to the data that is only in memory; on a tiny disk, a
/// sixteenth of it.
const RESERVE_BYTES: u64 = 16 << 20;

/// The reason why the last snapshot could not be made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BuildFailure {
    why: String,
    backoff: Backoff,
    again: Instant,
}

impl fmt::Display for BuildFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no snapshot can be created, so the log grows: {}. The node keeps trying", self.why)
    }
}

/// The result of the last attempt to make a snapshot.
#[derive(Debug, Default)]
pub(crate) struct BuildStatus(watch::Sender<Option<BuildFailure>>);

impl BuildStatus {
    /// Follows the failure. Changes with each failed attempt.
    pub(crate) fn watch(&self) -> watch::Receiver<Option<BuildFailure>> {
        self.0.subscribe()
    }

    /// Whether another attempt is due after a failure.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.0.borrow().as_ref().is_some_and(|failed| failed.again <= now)
    }

    pub(crate) fn succeeded(&self) {
        METRICS.snapshot_failing.set(0);
        if self.0.send_replace(None).is_some() {
            log_info!("snapshots can be created again");
        }
    }

    pub(crate) fn failed(&self, error: &io::Error) {
        METRICS.snapshot_failing.set(1);
        let why = error.to_string();
        let (reported, mut backoff) = match &*self.0.borrow() {
            None => (false, BACKOFF),
            Some(before) => (before.why == why, before.backoff),
        };
        let again = monotonic() + backoff.next_pause();
        let failed = BuildFailure { why, backoff, again };
        if !reported {
            log_warn!("{failed}");
        }
        self.0.send_replace(Some(failed));
    }
}

/// Whether a record of the state makes no sense, which stops the node. Missing space, a missing directory or a damaged
/// file do not.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<StoreError>());
    matches!(cause, Some(StoreError::Corrupt { .. }))
}

/// Refuses a snapshot that would fill the disk of `directory`: all other writes there would then fail too. `in_memory` is
/// the number of bytes of the state that are not written yet.
pub(super) fn check_disk_space(directory: &Path, in_memory: u64) -> io::Result<()> {
    let disk = crate::disk::space_of(directory)?;
    let free = disk.free_bytes;
    let needed = in_memory.saturating_add(RESERVE_BYTES.min(disk.total_bytes / 16));
    if free >= needed {
        return Ok(());
    }
    let what =
        format!("{} has {} MiB of free space, and a snapshot needs {}", directory.display(), free >> 20, needed >> 20);
    Err(io::Error::new(io::ErrorKind::StorageFull, what))
}

// Makes a snapshot on request, and purges the log that it covers, except for entries that a member still needs to
// catch up.

/// How long to wait for a snapshot before asking for it again.
const SNAPSHOT_RETRY: Duration = Duration::from_millis(500);
/// Interval of the checks of which members need the log.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A member that answers, but has lacked entries for longer than this, is catching up.
const MAX_STEADY_LAG: Duration = Duration::from_secs(1);
/// How often a node looks for the data of a transfer that was given up.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(30);
/// The time in which a node that follows the log can confirm that.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a requested snapshot was not made, or the log not purged behind it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    #[error("nothing is applied yet, so there is nothing to snapshot")]
    NothingApplied,
    /// The attempt failed, for example for lack of disk space.
    #[error("{0}")]
    Failed(String),
    /// The deadline passed, or Raft has stopped.
    #[error("{0}")]
    Unfinished(String),
}

impl SnapshotError {
    fn unfinished(cause: impl std::fmt::Display) -> Self {
        Self::Unfinished(cause.to_string())
    }
}

impl Snapshots {
    /// Makes a snapshot of the applied state, and purges the log that it covers. Entries that a member needs to catch
    /// up are kept, within the disk budget.
    pub async fn make(&self, deadline: Instant) -> Result<(), SnapshotError> {
        self.make_and_purge(u64::MAX, deadline).await
    }

    /// Like [`Snapshots::make`], but purges no entry after `at_most`.
    pub(crate) async fn make_and_purge(&self, at_most: u64, deadline: Instant) -> Result<(), SnapshotError> {
        let target = self.tables.applied.borrow().revision.index();
        if target == 0 {
            return Err(SnapshotError::NothingApplied);
        }
        let mut failures = self.directory.build_status().watch();
        failures.mark_unchanged();
        let covered = loop {
            // Repeated each time: a request is dropped while another snapshot is being made, which may cover less.
            self.raft.trigger().snapshot().await.map_err(SnapshotError::unfinished)?;
            let built =
                move |metrics: &RaftMetrics<TypeConfig>| metrics.snapshot.as_ref().is_some_and(|id| id.index >= target);
            match self.raft.wait(Some(SNAPSHOT_RETRY)).metrics(built, "a snapshot of what is applied").await {
                Ok(metrics) => break metrics.snapshot.map_or(0, |id| id.index),
                Err(error) if monotonic() >= deadline => return Err(SnapshotError::unfinished(error)),
                Err(_) if failures.has_changed().is_ok_and(|changed| changed) => {
                    if let Some(failure) = &*failures.borrow_and_update() {
                        return Err(SnapshotError::Failed(failure.to_string()));
                    }
                }
                Err(_) => {}
            }
        };
        let upto = self.purgeable_index(covered.min(at_most), deadline).await;
        let purged = metrics_of(&self.raft).purged.map_or(0, |id| id.index);
        let upto =
            upto.min(self.kept_log.needless_for_backups(crate::log_retention::size_of(&self.kept_log.dir), purged));
        if upto <= purged {
            return Ok(());
        }
        self.raft.trigger().purge_log(upto).await.map_err(SnapshotError::unfinished)?;
        let purged =
            move |metrics: &RaftMetrics<TypeConfig>| metrics.purged.as_ref().is_some_and(|id| id.index >= upto);
        let left = deadline.saturating_duration_since(monotonic());
        self.raft.wait(Some(left)).metrics(purged, "the log to be purged").await.map_err(SnapshotError::unfinished)?;
        Ok(())
    }

    /// The received part of the snapshot that another node is sending; `None` if there is none.
    pub fn arrival(&self) -> Option<SnapshotProgress> {
        self.directory.arrival()
    }

    /// Why this node refuses the snapshot of another node; `None` if its disk has room.
    pub fn shortage(&self) -> Option<SnapshotShortage> {
        self.directory.shortage()
    }

    /// Removes the received part of a snapshot if this node has caught up without it. Until then, an interrupted transfer
    /// may resume. Returns `false` if the node may still need such a part.
    pub(crate) async fn clear_unneeded_transfer(&self) -> bool {
        if !blocking::run(|| self.directory.has_received()) {
            return true;
        }
        let deadline = monotonic() + CONFIRMATION_TIMEOUT;
        let has_caught_up = self.read_index.catch_up(&self.tables.applied, deadline).await.is_ok();
        if has_caught_up {
            blocking::run(|| self.directory.clear_received());
        }
        has_caught_up
    }

    /// Runs as long as it is polled.
    pub(crate) async fn keep_clearing_transfers(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CLEANUP_INTERVAL).await;
            self.clear_unneeded_transfer().await;
        }
    }

    /// Whether this binary can continue from the state in `directory`.
    pub(crate) fn fits(&self, directory: &Path) -> Result<(), ReplicaError> {
        let settings = match self.checkpoints.peek(directory, MetaKey::Settings)? {
            Some(record) => ClusterSettings::decode(&record)?,
            None => ClusterSettings::default(),
        };
        let level = settings.level;
        let supported = self.peers.announcement().levels;
        if supported.include(level) { Ok(()) } else { Err(ReplicaError::Level { level, supported }) }
    }

    /// The last entry up to `covered` that no member needs. Waits for members that are about to have all entries, and
    /// for members that do not answer: they come back, or soon count as gone.
    async fn purgeable_index(&self, covered: u64, deadline: Instant) -> u64 {
        let begun = monotonic();
        loop {
            let need = self.kept_log.need(&metrics_of(&self.raft));
            let Some(need) = need.filter(|need| need.after < covered) else { return covered };
            let now = monotonic();
            if now >= deadline || (need.silence < MAX_STEADY_LAG && now.duration_since(begun) >= MAX_STEADY_LAG) {
                return need.after;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::FutureExt as _;
    use openraft::ChangeMembers;
    use quorate_core::model::{Lineage, NodeId, NodeIdentity};
    use quorate_state_machine::{CommandBody, NodeAddress, codec};
    use quorate_wire::quorate::peer::{Envelope, Reply};

    use super::*;
    use crate::formats::{AppendResponse, decode_append};
    use crate::network::MessageKind;
    use crate::openraft_types::{LogId, position_of};
    use crate::state_machine::metrics_of;
    use crate::testing::{Answers, quick_replica};
    use crate::{CallError, Connections, Propose as _, Replica, Transport};

    #[tokio::test(start_paused = true)]
    async fn each_attempt_waits_longer_than_the_one_before_it() {
        let build_status = BuildStatus::default();
        assert!(!build_status.is_due(monotonic()));
        let full = io::Error::from(io::ErrorKind::StorageFull);
        for pause in [5, 10, 20, 40, 80, 160, 300, 300].map(Duration::from_secs) {
            build_status.failed(&full);
            assert!(!build_status.is_due(monotonic()));
            tokio::time::advance(pause).await;
            assert!(build_status.is_due(monotonic()), "{pause:?}");
        }
        build_status.succeeded();
        assert!(!build_status.is_due(monotonic()) && build_status.watch().borrow().is_none());
        build_status.failed(&full);
        tokio::time::advance(BACKOFF.peek()).await;
        assert!(build_status.is_due(monotonic()));
    }

    #[test]
    fn a_snapshot_failure_distinguishes_damage_from_a_full_disk() {
        let damaged = StoreError::Corrupt { location: "checkpoint", what: String::new() };
        assert!(is_damage(&io::Error::other(damaged)));
        for passing in [io::Error::other(StoreError::Engine(String::new())), io::ErrorKind::StorageFull.into()] {
            assert!(!is_damage(&passing), "{passing}");
        }
        let dir = tempfile::tempdir().unwrap();
        check_disk_space(dir.path(), 0).unwrap();
        assert_eq!(check_disk_space(dir.path(), u64::MAX).unwrap_err().kind(), io::ErrorKind::StorageFull);
    }

    /// The connection to a member that accepts the log up to the entry `has`, and nothing else.
    fn slow_member(has: Arc<AtomicU64>) -> Arc<dyn Transport> {
        Arc::new(Answers(move |_, address, envelope: Envelope| {
            let has = has.load(Ordering::Relaxed);
            async move {
                // openraft sends the rest at once.
                tokio::time::sleep(Duration::from_millis(2)).await;
                if !matches!(MessageKind::of(&envelope), Ok(MessageKind::Append)) {
                    return Err(CallError::NotSent { address, reason: "it takes nothing but the log".to_owned() });
                }
                let append = decode_append(&envelope.payload).unwrap();
                let all = append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id);
                let taken = append.entries.iter().map(|entry| entry.log_id).take_while(|id| id.index <= has).last();
                let response = match taken.or(append.prev_log_id) {
                    Some(LogId { index, .. }) if index > has => AppendResponse::Conflict,
                    taken if taken == all => AppendResponse::Success,
                    taken => AppendResponse::PartialSuccess(taken.map(position_of)),
                };
                Ok(Reply { payload: codec::encode(&response), ..Reply::default() })
            }
            .boxed()
        }))
    }

    /// A node that leads a cluster of its own.
    async fn leader(dir: &Path, transport: Arc<dyn Transport>) -> Arc<Replica> {
        let membership = NodeIdentity { lineage: Lineage(7), node_id: NodeId::FIRST };
        let options = quick_replica(dir, membership);
        Replica::format(dir, membership, &options.store).await.unwrap();
        let replica = Replica::open(options, transport).await.unwrap();
        replica.bootstrap(NodeAddress::default()).await.unwrap();
        replica
    }

    async fn write(replica: &Replica) {
        let deadline = monotonic() + Duration::from_secs(30);
        replica.proposer().propose(CommandBody::AdmitNode(NodeAddress::default()), deadline).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn entries_that_a_lagging_member_needs_are_not_purged() {
        const HAS: u64 = 5;
        let dir = tempfile::tempdir().unwrap();
        let has = Arc::new(AtomicU64::new(HAS));
        let replica = leader(dir.path(), slow_member(Arc::clone(&has))).await;
        write(&replica).await;
        let added = ChangeMembers::AddNodes(BTreeMap::from([(NodeId(2), NodeAddress::default())]));
        replica.raft.change_membership(added, true).await.unwrap();
        while replica.snapshots.kept_log.need(&metrics_of(&replica.raft)).is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for _ in 0..20 {
            write(&replica).await;
        }

        let deadline = monotonic() + Duration::from_secs(30);
        replica.snapshots.make(deadline).await.unwrap();
        let status = replica.status();
        assert!(status.snapshot > 20 && status.purged <= HAS, "{status:?}");
        has.store(u64::MAX, Ordering::Relaxed);
        replica.snapshots.make(deadline).await.unwrap();
        let status = replica.status();
        assert_eq!(status.purged, status.snapshot, "it has all of it: {status:?}");
        replica.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_goes_on_without_the_snapshot_that_cannot_be_made_and_makes_it_later() {
        let dir = tempfile::tempdir().unwrap();
        let replica = leader(dir.path(), Arc::new(Connections::default())).await;
        write(&replica).await;
        let directory = dir.path().join("snapshots");
        fs::remove_dir_all(&directory).unwrap();
        fs::write(&directory, b"no directory").unwrap();
        let why = replica.snapshots.make(monotonic() + Duration::from_secs(30)).await.unwrap_err().to_string();
        write(&replica).await;
        let status = replica.status();
        assert_eq!((status.snapshot, status.purged), (0, 0));
        let warning = quorate_runtime::telemetry::WarningKind::SnapshotFails.says(&why);
        assert!(why.contains("no snapshot can be created") && status.warnings.contains(&warning), "{why}: {status:?}");

        fs::remove_file(&directory).unwrap();
        fs::create_dir(&directory).unwrap();
        let made = replica.raft.wait(Some(Duration::from_secs(30)));
        made.metrics(|metrics| metrics.snapshot.is_some(), "a snapshot, by itself").await.unwrap();
        write(&replica).await;
        assert!(replica.status().warnings.is_empty(), "{:?}", replica.status());
        replica.shutdown().await;
    }
}
