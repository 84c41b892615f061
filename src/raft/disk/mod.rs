//! Background tasks that look after a node's own disk. `scrub` reads all files to find corruption, and `damage` records
//! corruption, wherever it was found. `reserve` tracks which members are short of space, and `ballast` holds space back
//! for the next start. `compactor` removes deleted data from the files.

mod ballast;
mod compactor;
mod damage;
mod reserve;
mod scrub;

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

pub(crate) use ballast::release_ballast;
pub(crate) use compactor::Compactor;
pub(crate) use damage::DamageStatus;
use parking_lot::Mutex;
use quorate_core::model::Revision;
use quorate_runtime::telemetry::DiskSpace;
use quorate_storage::store::Collector;
pub(crate) use reserve::MemberDisks;
pub use reserve::{DiskShortage, disk_warning_bytes};

use crate::log::LogDevice;
use crate::replica::Replica;

/// How a node looks after its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskOptions {
    /// The share of the disk that is kept for writes which take access away; 0 for none.
    pub reserve_percent: u8,
    /// The interval at which all files are read.
    pub scrub_interval: Duration,
    /// The longest interval between full compactions; zero for none.
    pub compaction_interval: Duration,
}

impl Default for DiskOptions {
    fn default() -> Self {
        let day = Duration::from_secs(24 * 3600);
        Self { reserve_percent: 5, scrub_interval: day, compaction_interval: day * 7 }
    }
}

/// The room on the disk with `dir`.
pub(crate) fn space_of(dir: &Path) -> io::Result<DiskSpace> {
    let disk = rustix::fs::statvfs(dir)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Ok(DiskSpace { free_bytes: bytes(disk.f_bavail), total_bytes: bytes(disk.f_blocks) })
}

impl Replica {
    /// Erases from this node's disk the data that the retained history no longer includes, and returns the revision up
    /// to which that is verified.
    pub async fn compact(&self) -> io::Result<Revision> {
        let compactor = self.compactor.get().ok_or_else(|| io::Error::other("this node has no disk"))?;
        Arc::clone(compactor).compact().await
    }

    /// Starts the tasks that look after the data directory `dir`, in which `log` lies.
    pub(crate) fn watch_disk(
        &self,
        dir: &Path,
        options: DiskOptions,
        log: Weak<dyn LogDevice>,
        collector: Arc<Mutex<Collector>>,
    ) {
        let compactor = self.compactor.get_or_init(|| {
            let (dir, log, snapshots) = (dir.to_owned(), Weak::clone(&log), Arc::clone(&self.snapshots));
            let store = Arc::downgrade(self.store());
            Arc::new(Compactor { dir, options, collector, log, store, snapshots, turn: Arc::default() })
        });
        if !options.compaction_interval.is_zero() {
            self.run_beside(Arc::clone(compactor).run_every(options.compaction_interval));
        }
        self.run_beside(Arc::clone(&self.snapshots).keep_clearing_transfers());
        let scrubber = scrub::Scrubber {
            dir: dir.to_owned(),
            state: Arc::downgrade(&self.snapshots.checkpoints),
            log,
            snapshots: Arc::clone(&self.snapshots.directory),
        };
        self.run_beside(scrubber.run(options.scrub_interval));
        self.run_beside(damage::hand_over_while_damaged(
            Arc::clone(&self.members),
            self.snapshots.directory.damage().watch(),
        ));
        let peers = Arc::clone(&self.peers);
        self.run_beside(reserve::watch_space(dir.to_owned(), options.reserve_percent, peers, self.applied()));
    }
}
