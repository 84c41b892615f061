//! Notices that a followed file was overwritten in place, as by `export > rights.jsonl`. Such a file keeps its inode, and may have
//! its former length again before the connector looks. So the bytes that were read are compared with the file whenever it changes.

use std::fs::{File, Metadata};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

/// The pause between two comparisons: at least this long, and this multiple of the time that the last one took. A large file that
/// only grows then costs a bounded share of a core.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FACTOR: u32 = 10;
/// A write just after a comparison may leave the file's coarse timestamp as it is, so each change is compared twice.
const COMPARISONS_PER_CHANGE: u8 = 2;
const CHUNK_BYTES: usize = 256 << 10;

pub(super) struct RewriteDetector {
    file: Arc<File>,
    /// The digest of all bytes that were read.
    read: blake3::Hasher,
    /// The file's time of change and length, as last seen.
    stamp: (i64, i64, u64),
    comparisons_due: u8,
    not_before: Instant,
    /// Gives whether the file differs, and how long that took to find.
    comparison: Option<JoinHandle<(bool, Duration)>>,
}

impl RewriteDetector {
    pub(super) fn new(file: File) -> Self {
        Self {
            file: Arc::new(file),
            read: blake3::Hasher::new(),
            stamp: (0, 0, 0),
            comparisons_due: 0,
            not_before: Instant::now(),
            comparison: None,
        }
    }

    /// Notes the next bytes that were read from the file.
    pub(super) fn note(&mut self, bytes: &[u8]) {
        self.read.update(bytes);
    }

    /// Whether the file, whose metadata is `now`, is known to differ from what was read. Compares in the background, and never waits.
    pub(super) async fn poll(&mut self, now: &Metadata) -> bool {
        let stamp = (now.ctime(), now.ctime_nsec(), now.len());
        if std::mem::replace(&mut self.stamp, stamp) != stamp {
            self.comparisons_due = COMPARISONS_PER_CHANGE;
        }
        if let Some(comparison) = self.comparison.as_mut().filter(|comparison| comparison.is_finished()) {
            let (differs, took) = comparison.await.unwrap_or((true, Duration::ZERO));
            self.comparison = None;
            self.not_before = Instant::now() + MIN_PAUSE.max(took * PAUSE_FACTOR);
            if differs {
                return true;
            }
        }
        if self.comparison.is_none() && self.comparisons_due > 0 && Instant::now() >= self.not_before {
            self.comparisons_due -= 1;
            self.comparison = Some(self.compare());
        }
        now.len() < self.read.count()
    }

    /// Whether the file differs now from what was read.
    pub(super) async fn differs(&self) -> bool {
        !matches!(self.compare().await, Ok((false, _)))
    }

    fn compare(&self) -> JoinHandle<(bool, Duration)> {
        let (file, length, expected) = (Arc::clone(&self.file), self.read.count(), self.read.finalize());
        tokio::task::spawn_blocking(move || {
            let since = Instant::now();
            (digest(&file, length) != Some(expected), since.elapsed())
        })
    }
}

/// The digest of the first `length` bytes; `None` if they cannot be read. Leaves the file's offset as it is.
fn digest(file: &File, length: u64) -> Option<blake3::Hash> {
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; CHUNK_BYTES];
    while hasher.count() < length {
        let rest = usize::try_from(length - hasher.count()).unwrap_or(usize::MAX);
        let chunk = &mut buffer[..rest.min(CHUNK_BYTES)];
        file.read_exact_at(chunk, hasher.count()).ok()?;
        hasher.update(chunk);
    }
    Some(hasher.finalize())
}
