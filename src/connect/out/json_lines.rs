//! The output that exports the cluster's changes to a JSON Lines file. The lines contain their zookies, so no line is
//! ever written twice.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::model::millis;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::change_stream::{Target, TargetEvent};
use super::journal::{Journal, JournalPosition, RelationshipFormat};
use super::position_file::{self, PositionFile, beside, unusable};
use crate::error::ConnectorError;
use crate::postgres::OutputPosition;

/// The permission bits that a shell would use.
const FILE_MODE: u32 = 0o666;

/// The content of the position file.
#[derive(Clone, Serialize, Deserialize)]
struct Record {
    settings: String,
    zookie: String,
    /// The hash of the history up to that state; empty if it is unknown.
    #[serde(default)]
    history_hash: String,
    /// The last time at which nothing was missing, in milliseconds since 1970.
    current_at: Option<u64>,
    mark: JournalPosition,
    /// Whether a snapshot has begun since. Readers wait for its end, so no change may follow, even in another file.
    #[serde(default)]
    is_void: bool,
}

pub(super) struct JsonLinesFile {
    path: PathBuf,
    journal: Journal,
    position_file: PositionFile,
    /// What the position file has.
    record: Option<Record>,
    settings: String,
    reached: Option<OutputPosition>,
    next: Option<String>,
    is_partial: bool,
}

/// The position file for a file at `path`.
fn position(path: &Path) -> PathBuf {
    beside(path, ".position")
}

impl JsonLinesFile {
    pub(super) fn open(path: &Path, show: RelationshipFormat, settings: String) -> Result<Self, ConnectorError> {
        let (position_file, record) = PositionFile::lock::<Record>(&position(path))?;
        let mut journal = Journal::open(path, FILE_MODE, show, usize::MAX).map_err(unusable(path))?;
        let mut reached = None;
        if let Some(Record { settings, mut zookie, mut history_hash, current_at, mark, is_void }) = record.clone() {
            // Reads the zookies of lines after the record. After an incomplete snapshot, only a new one can follow.
            let mut is_partial = false;
            let visit = |line: &str| {
                let line: Value = serde_json::from_str(line).unwrap_or_default();
                is_partial |= line["snapshot"] == "begin";
                if let Some(newer) = line["zookie"].as_str().filter(|_| !is_partial || line["snapshot"] == "end") {
                    newer.clone_into(&mut zookie);
                    history_hash.clear();
                    is_partial = false;
                }
            };
            journal.recover(mark, visit).map_err(unusable(path))?;
            let position = OutputPosition { zookie, history_hash, settings, age: current_at.map(since) };
            reached = (!is_void && !is_partial).then_some(position);
        } else {
            // The first snapshot may have ended within a line.
            journal.recover(JournalPosition::default(), |_| {}).map_err(unusable(path))?;
        }
        let path = path.to_owned();
        Ok(Self { path, journal, position_file, record, settings, reached, next: None, is_partial: false })
    }

    /// The position of the file at `path`, without locking it.
    pub(super) fn read_position(path: &Path) -> Result<Option<OutputPosition>, ConnectorError> {
        let record = position_file::read::<Record>(&position(path))?;
        let reached = |Record { settings, zookie, history_hash, current_at, .. }| OutputPosition {
            zookie,
            history_hash,
            settings,
            age: current_at.map(since),
        };
        Ok(record.map(reached))
    }
}

/// The time `age` ago, in milliseconds since 1970.
pub(super) fn before(age: Duration) -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    millis(now.saturating_sub(age))
}

/// The time since `moment`.
pub(super) fn since(moment: u64) -> Duration {
    Duration::from_millis(before(Duration::ZERO).saturating_sub(moment))
}

impl Target for JsonLinesFile {
    fn reached(&self) -> Option<&OutputPosition> {
        self.reached.as_ref()
    }

    async fn receive(&mut self, event: TargetEvent) -> Result<(), ConnectorError> {
        match &event {
            TargetEvent::SnapshotBegin => {
                self.is_partial = true;
                if let Some(record) = &mut self.record {
                    record.is_void = true;
                    self.position_file.put(record)?;
                }
            }
            TargetEvent::SnapshotRows(_) => {}
            TargetEvent::SnapshotEnd(zookie) => (self.is_partial, self.next) = (false, Some(zookie.clone())),
            TargetEvent::Changed(transaction) => self.next = Some(transaction.zookie.clone()),
            TargetEvent::Reached(zookie) => self.next = Some(zookie.clone()),
        }
        self.journal.add(event).map_err(unusable(&self.path))
    }

    async fn settle(&mut self, history_hash: &str, age: Option<Duration>) -> Result<(), ConnectorError> {
        if self.is_partial {
            return Ok(());
        }
        let last = self.next.take().or_else(|| self.reached.as_ref().map(|reached| reached.zookie.clone()));
        let Some(zookie) = last else { return Ok(()) };
        let mark = self.journal.sync().map_err(unusable(&self.path))?;
        let settings = self.settings.clone();
        let current_at = age.map(before).or(self.record.as_ref().and_then(|record| record.current_at));
        let record =
            Record { settings, zookie, history_hash: history_hash.to_owned(), current_at, mark, is_void: false };
        self.position_file.put(&record)?;
        self.record = Some(record.clone());
        let Record { settings, zookie, history_hash, .. } = record;
        self.reached = Some(OutputPosition { zookie, history_hash, settings, age });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unfinished_snapshot_voids_the_position_even_if_the_file_is_moved() {
        for is_moved in [false, true] {
            let directory = tempfile::tempdir().expect("there is room");
            let path = directory.path().join("changes.jsonl");
            let open = || JsonLinesFile::open(&path, |_| Value::Null, String::new()).expect("free");
            let snapshot = async |zookie: &str| {
                let mut file = open();
                assert_eq!(file.reached(), None);
                file.receive(TargetEvent::SnapshotBegin).await.expect("writable");
                file.receive(TargetEvent::SnapshotEnd(zookie.to_owned())).await.expect("writable");
                file.settle("", None).await.expect("writable");
            };
            std::fs::write(&path, "{\"relationships\":[").expect("writable");
            snapshot("a").await;
            assert!(std::fs::read_to_string(&path).expect("readable").starts_with("{\"snapshot\":\"begin\"}\n"));

            let mut file = open();
            assert_eq!(file.reached().map(|reached| reached.zookie.as_str()), Some("a"));
            file.receive(TargetEvent::SnapshotBegin).await.expect("writable");
            file.journal.sync().expect("writable");
            drop(file);
            if is_moved {
                std::fs::rename(&path, directory.path().join("changes.jsonl.1")).expect("it is ours");
            }
            snapshot("b").await;
            assert_eq!(open().reached().map(|reached| reached.zookie.as_str()), Some("b"));
        }
    }
}
