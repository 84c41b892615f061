//! Erases deleted data from a node's files once the retained history no longer includes that data. This compaction runs
//! regularly, and when an operator asks.
//!
//! A deleted id can be in the state's files, in the log and in snapshots. So a compaction garbage-collects old
//! versions, purges the log up to the same revision, rewrites both databases, and replaces the snapshot. It succeeds
//! only if the earlier files are gone. A node that is receiving a snapshot postpones its compaction.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate_core::model::Revision;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::METRICS;
use quorate_runtime::{log_info, log_warn};
use quorate_state_machine::read_backups;
use quorate_storage::store::{Collector, FullCompaction, StateStore};
use tokio::sync::oneshot;

use super::reserve::reserve_bytes;
use super::{DiskOptions, space_of};
use crate::blocking::run_blocking;
use crate::log::LogDevice;
use crate::replica::state_dir;
use crate::snapshot::Snapshots;
use crate::state_machine::metrics_of;
use crate::tasks;

/// An empty file in the state's directory, modified when the last successful compaction began: restarts must not postpone
/// the next one.
const LAST_COMPACTION: &str = "last-compaction";
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(3600);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) struct Compactor {
    pub(super) dir: PathBuf,
    pub(super) options: DiskOptions,
    pub(super) collector: Arc<Mutex<Collector>>,
    pub(super) log: Weak<dyn LogDevice>,
    pub(super) store: Weak<dyn StateStore>,
    pub(super) snapshots: Arc<Snapshots>,
    /// Held by the running compaction.
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
}

/// Cancels a compaction when the node stops, which would otherwise wait for its end.
struct CancelOnStop<'a>(&'a FullCompaction, &'a Snapshots);

impl Drop for CancelOnStop<'_> {
    fn drop(&mut self) {
        if self.1.stopping.is_cancelled() {
            self.0.cancel();
        }
    }
}

impl Compactor {
    /// Begins a compaction at least once in each `interval`. Runs as long as it is polled.
    pub(super) async fn run_every(self: Arc<Self>, interval: Duration) {
        loop {
            // Nodes that were started together must not all compact at the same time.
            let due_after = interval.mul_f64(0.75 + 0.2 * rand::random::<f64>());
            loop {
                let is_due = self.time_since_last().is_none_or(|age| age >= due_after);
                tokio::time::sleep(CHECK_INTERVAL.min(interval / 50)).await;
                if is_due && self.snapshots.clear_unneeded_transfer().await {
                    break;
                }
            }
            if let Err(error) = Arc::clone(&self).compact().await {
                log_warn!(%error, "deleted data stays on this node's disk for now: the compaction failed, and is repeated");
                tokio::time::sleep(RETRY_AFTER.min(interval)).await;
            }
        }
    }

    /// The time since the last compaction began, or since the first start; `None` if unknown.
    fn time_since_last(&self) -> Option<Duration> {
        match fs::metadata(state_dir(&self.dir).join(LAST_COMPACTION)) {
            Ok(found) => found.modified().ok()?.elapsed().ok(),
            Err(_) => self.record(SystemTime::now()).ok().map(|()| Duration::ZERO),
        }
    }

    fn record(&self, began: SystemTime) -> io::Result<()> {
        File::create(state_dir(&self.dir).join(LAST_COMPACTION))?.set_modified(began)
    }

    /// Returns the revision up to which no deleted or replaced data is left. Once begun, it continues without its caller.
    pub(super) async fn compact(self: Arc<Self>) -> io::Result<Revision> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        if !self.snapshots.clear_unneeded_transfer().await {
            return Err(io::Error::other("this node is receiving a snapshot; repeat when it has caught up"));
        }
        let (done, result) = oneshot::channel();
        let stopping = self.snapshots.stopping.clone();
        tasks::spawn_until(&stopping, async move {
            let compacted = self.rewrite().await;
            METRICS.compaction_failing.set(i64::from(compacted.is_err()));
            let _ = done.send(compacted);
            drop(turn);
        });
        result.await.map_err(|_| io::Error::other("the node is stopping"))?
    }

    async fn rewrite(&self) -> io::Result<Revision> {
        let began = SystemTime::now();
        self.check_condition()?;
        let compaction = Arc::new(self.collect().await?);
        let through = compaction.through;
        self.purge_log(through.index()).await?;
        let _cancel = CancelOnStop(&compaction, &self.snapshots);
        let (state, log, snapshots) = (Arc::clone(&compaction), self.log.upgrade(), Arc::clone(&self.snapshots));
        run_blocking(move || {
            log.ok_or_else(|| io::Error::other("the log is closed"))?.rewrite_files()?;
            state.run().map_err(io::Error::other)?;
            snapshots.directory.replace_all(&*snapshots.checkpoints)?;
            state.verify_generation().map_err(io::Error::other)
        })
        .await?;
        self.record(began)?;
        log_info!(%through, "no data that was deleted up to this revision is left in the databases and snapshots");
        Ok(through)
    }

    fn check_condition(&self) -> io::Result<()> {
        // Its log may be the only one with some acknowledged writes.
        if let Some(fence) = self.snapshots.peers.standing().fence() {
            return Err(io::Error::other(format!("this node is fenced: {fence}")));
        }
        if let Some(damage) = self.snapshots.directory.damage().get() {
            return Err(io::Error::other(damage.to_string()));
        }
        // The snapshot keeps the old files until all new ones are written.
        let (disk, state) = (space_of(&self.dir)?, self.snapshots.checkpoints.footprint());
        let needed = state.files + state.memtables + reserve_bytes(disk.total_bytes, self.options.reserve_percent);
        if disk.free_bytes < needed {
            let (free, needed) = (disk.free_bytes >> 20, needed >> 20);
            return Err(io::Error::other(format!(
                "the disk has {free} MiB of free space, but a second copy of the state and the reserve need {needed}"
            )));
        }
        Ok(())
    }

    /// Removes the records of the history that is no longer readable.
    async fn collect(&self) -> io::Result<FullCompaction> {
        loop {
            let collector = Arc::clone(&self.collector);
            let step = move || {
                let mut collector = collector.lock();
                let more = collector.step().map_err(io::Error::other)?;
                Ok((!more).then(|| collector.full_compaction()))
            };
            if let Some(compaction) = run_blocking(step).await? {
                return Ok(compaction);
            }
        }
    }

    async fn purge_log(&self, through: u64) -> io::Result<()> {
        let purged = || metrics_of(&self.snapshots.raft).purged.map_or(0, |id| id.index);
        if purged() < through {
            let store = self.store.upgrade().ok_or_else(|| io::Error::other("the node is stopping"))?;
            let locations = read_backups(&*store).map_err(io::Error::other)?;
            drop(store);
            self.snapshots.kept_log.release_shipped(&locations, purged(), through);
            self.snapshots.make_and_purge(through, monotonic() + SNAPSHOT_TIMEOUT).await.map_err(io::Error::other)?;
        }
        match purged() {
            purged if purged >= through => Ok(()),
            purged => Err(io::Error::other(format!(
                "a member that catches up, or a continuous backup, still needs the log after entry {purged}; repeat later"
            ))),
        }
    }
}
