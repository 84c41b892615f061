//! Saves a node's samples of [history retention](crate::history_retention) in a file, so that a node which restarts more
//! often than the retention time still releases history.
//!
//! A sample says that the node had applied a revision at least this long ago. Ages count only the time that the node has run:
//! no wall clock is read, and downtime counts nothing. A sample stays true however old the file is, so an outdated file only
//! delays the release, as a missing one does.
//!
//! ```text
//! (lineage, [(age in milliseconds, log index)]) in the state machine's codec | BLAKE3 hash of these bytes
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::model::{Lineage, Revision};
use quorate_io::atomic_file::{self, Access, Durability};
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_warn;
use quorate_state_machine::codec;

use crate::blocking::run_blocking;
use crate::history_retention::{Retention, Sample};

/// The file in the state's directory.
const FILE: &str = "history-samples";
/// Bounds of the time between two saves.
const SAVE_INTERVAL_BOUNDS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

type Record = (u64, Vec<(u64, u64)>);

#[derive(Clone)]
pub(crate) struct SampleFile {
    path: PathBuf,
    lineage: Lineage,
}

impl SampleFile {
    pub(crate) fn new(state_dir: &Path, lineage: Lineage) -> Self {
        Self { path: state_dir.join(FILE), lineage }
    }

    /// The saved samples up to the revision `applied`; none if the file is missing, damaged, or another cluster's.
    pub(crate) fn load(&self, applied: Revision) -> Vec<Sample> {
        let record = std::fs::read(&self.path).ok().and_then(|bytes| decode(&bytes));
        let samples = record.into_iter().filter(|(lineage, _)| *lineage == self.lineage.0).flat_map(|(_, all)| all);
        let samples =
            samples.map(|(age_ms, index)| Sample { age: Duration::from_millis(age_ms), applied: Revision::new(index) });
        samples.filter(|sample| sample.applied <= applied).collect()
    }

    fn save(&self, samples: &[Sample]) -> io::Result<()> {
        let pair =
            |sample: &Sample| (u64::try_from(sample.age.as_millis()).unwrap_or(u64::MAX), sample.applied.index());
        let record: Record = (self.lineage.0, samples.iter().map(pair).collect());
        let mut bytes = codec::encode(&record);
        let hash = blake3::hash(&bytes);
        bytes.extend_from_slice(hash.as_bytes());
        atomic_file::replace(&self.path, &self.path.with_extension("new"), &bytes, Access::Umask, Durability::Content)
    }

    /// Saves the samples regularly. Runs as long as it is polled.
    pub(crate) async fn keep_saving(self, retention: Arc<Mutex<Retention>>, sample_interval: Duration) {
        let begun = monotonic();
        let (mut saved, mut is_failing) = (Vec::new(), false);
        loop {
            tokio::time::sleep(save_interval(monotonic().saturating_duration_since(begun), sample_interval)).await;
            let samples = retention.lock().samples(monotonic());
            if samples == saved {
                continue;
            }
            let file = self.clone();
            match run_blocking(move || file.save(&samples).map(|()| samples)).await {
                Ok(samples) => (saved, is_failing) = (samples, false),
                Err(_) if is_failing => {}
                Err(error) => {
                    let path = self.path.display();
                    log_warn!(%error, %path, "the age of the history cannot be saved, so a restart delays its removal");
                    is_failing = true;
                }
            }
        }
    }
}

fn decode(bytes: &[u8]) -> Option<Record> {
    let (record, hash) = bytes.split_last_chunk::<{ blake3::OUT_LEN }>()?;
    if blake3::hash(record) != *hash {
        return None;
    }
    codec::decode(record).ok()
}

/// The time until the next save. The uptime after the last save is lost in a restart, so a young process saves often.
fn save_interval(uptime: Duration, sample_interval: Duration) -> Duration {
    (uptime / 10).min(sample_interval).clamp(SAVE_INTERVAL_BOUNDS.0, SAVE_INTERVAL_BOUNDS.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HistoryOptions;

    const OURS: Lineage = Lineage(7);

    fn sample(age_s: u64, index: u64) -> Sample {
        Sample { age: Duration::from_secs(age_s), applied: Revision::new(index) }
    }

    #[test]
    fn only_a_whole_file_of_this_cluster_counts() {
        let dir = tempfile::tempdir().unwrap();
        let file = SampleFile::new(dir.path(), OURS);
        let applied = Revision::new(20);
        assert_eq!(file.load(applied), [], "the data of earlier versions has no file");
        let samples = [sample(90, 10), sample(30, 20)];
        file.save(&samples).unwrap();
        assert_eq!(file.load(applied), samples);
        assert_eq!(file.load(Revision::new(19)), samples[..1], "a power cut has taken the end of the state");
        assert_eq!(SampleFile::new(dir.path(), Lineage(8)).load(applied), []);
        let whole = std::fs::read(&file.path).unwrap();
        for position in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[position] ^= 0x40;
            for damaged in [&flipped[..], &whole[..position]] {
                std::fs::write(&file.path, damaged).unwrap();
                assert_eq!(file.load(applied), [], "at byte {position}");
            }
        }
    }

    /// A process runs for 5.5 seconds, which is less than the time between two samples. The node is then down for a day.
    #[tokio::test(start_paused = true)]
    async fn short_lives_add_up_and_downtime_counts_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let file = SampleFile::new(dir.path(), OURS);
        let options = HistoryOptions {
            retain: Duration::from_secs(60),
            retain_entries: 0,
            max_age: None,
            remove_expired_after: None,
        };
        let mut released = Vec::new();
        for life in 1..=15 {
            let applied = Revision::new(life);
            let mut retention = Retention::new(options, monotonic(), file.load(applied));
            released.push(retention.note(monotonic(), applied).index());
            let saving = file.clone().keep_saving(Arc::new(Mutex::new(retention)), options.sample_interval());
            tokio::time::timeout(Duration::from_millis(5_500), saving).await.unwrap_err();
            tokio::time::sleep(Duration::from_secs(86_400)).await;
        }
        assert_eq!(released, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3]);
    }
}
