//! The scrubber: reads all files of a node now and then, so that damage is found while the other nodes are still whole.
//!
//! The scrubber stores no progress. The first pass begins soon after each start, and files are read in random order, so
//! that a node that restarts more often than a pass takes still gets to all of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_runtime::telemetry::METRICS;
use quorate_storage::store::{CheckpointStore, FileEntry, StoreError, verify_hash, verify_records, verify_table};

use crate::blocking;
use crate::log::LogDevice;
use crate::replica::{log_dir, state_dir};
use crate::snapshot::SnapshotDirectory;

/// The pause before the first pass, and between passes while not all files are whole.
const SHORT_PAUSE: Duration = Duration::from_secs(60);
/// After each file, the scrubber rests so many times as long as the file took: it uses a twentieth of a core at most.
const REST_FACTOR: u32 = 19;

/// A file, by the way in which it is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
enum DataFile {
    /// A table file of the state or the log.
    Table(PathBuf),
    /// A write-ahead log or a manifest of either.
    Records(PathBuf),
    /// A file of the current snapshot.
    Snapshot { path: PathBuf, entry: FileEntry },
}

/// The files of one node. It must not keep the databases open after the replica has stopped.
#[derive(Clone)]
pub(super) struct Scrubber {
    pub(super) dir: PathBuf,
    pub(super) state: Weak<dyn CheckpointStore>,
    pub(super) log: Weak<dyn LogDevice>,
    pub(super) snapshots: Arc<SnapshotDirectory>,
}

impl Scrubber {
    /// Begins a pass at each `interval`.
    pub(super) async fn run(self, interval: Duration) {
        let short_pause = SHORT_PAUSE.min(interval);
        let damage = self.snapshots.damage();
        let mut changes = damage.watch();
        loop {
            tokio::time::sleep(short_pause).await;
            let begun = monotonic();
            // Damage that is found during the pass may be in a file that the pass does not know.
            let was_damaged = damage.get().is_some();
            if let Err(error) = self.pass().await {
                if damage.note(&error).is_none() {
                    log_warn!(%error, "the files of this node could not all be read; it tries again");
                }
                continue;
            }
            METRICS.scrubs.inc();
            if was_damaged {
                damage.clear();
            }
            let rest = interval.saturating_sub(monotonic().saturating_duration_since(begun) + short_pause);
            let _ = tokio::time::timeout(rest, changes.wait_for(Option::is_some)).await;
        }
    }

    async fn pass(&self) -> Result<(), StoreError> {
        let mut files = self.at_leisure(Self::files).await?;
        files.sort_by_cached_key(|_| rand::random::<u64>());
        for file in files {
            self.at_leisure(move |scrubber| scrubber.verify(&file)).await?;
        }
        Ok(())
    }

    /// Runs `work` with low priority, and rests.
    async fn at_leisure<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let scrubber = self.clone();
        let begun = monotonic();
        let done = blocking::run_low_priority(move || work(&scrubber)).await;
        let found = done.map_err(|error| StoreError::Engine(error.to_string()))??;
        tokio::time::sleep(monotonic().saturating_duration_since(begun) * REST_FACTOR).await;
        Ok(found)
    }

    /// The files that are in use. Only the databases know which table files are complete.
    fn files(&self) -> Result<Vec<DataFile>, StoreError> {
        let mut tables = self.state.upgrade().map(|state| state.table_files()).transpose()?.unwrap_or_default();
        let of_log = self.log.upgrade().map(|log| log.table_files()).transpose();
        tables.extend(of_log.map_err(|error| StoreError::Engine(error.to_string()))?.unwrap_or_default());
        let mut files: Vec<DataFile> = tables.into_iter().map(DataFile::Table).collect();
        let is_manifest =
            |path: &Path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("MANIFEST-"));
        let records = database_files(&self.dir).filter(|path| is_write_ahead_log(path) || is_manifest(path));
        files.extend(records.map(DataFile::Records));
        if let Some(current) = self.snapshots.current() {
            let file = |entry: &FileEntry| DataFile::Snapshot {
                path: current.snapshot.path().join(&entry.name),
                entry: entry.clone(),
            };
            files.extend(current.snapshot.list().iter().map(file));
        }
        Ok(files)
    }

    fn verify(&self, file: &DataFile) -> Result<(), StoreError> {
        let verified = match file {
            DataFile::Table(path) => verify_table(path, &path.display().to_string(), &self.dir.join("scrub")),
            DataFile::Records(path) => verify_records(path),
            DataFile::Snapshot { path, entry } => verify_hash(path, entry),
        };
        // A compaction or a snapshot may have replaced the file meanwhile.
        if verified.is_err() && !self.files()?.contains(file) { Ok(()) } else { verified }
    }
}

/// The files in the directories of the log and of the state's generations, below the data directory `dir`.
pub(super) fn database_files(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let content =
        |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    content(state_dir(dir)).chain([log_dir(dir)]).flat_map(content)
}

pub(super) fn is_write_ahead_log(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "log")
}
