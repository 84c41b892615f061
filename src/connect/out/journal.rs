//! Appends the cluster's changes to a file as lines of JSON. The file is either an output for users' own programs, or
//! the delivery queue of a webhook.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use quorate_convert::to_json_text;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{Relationship, RelationshipUpdate};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::change_stream::{TargetEvent, Transaction};

pub type RelationshipFormat = fn(Relationship) -> Value;

/// Lines are buffered up to this size before they are written.
const BUFFER_BYTES: usize = 1 << 20;

/// A position in a file, and the identity of that file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct JournalPosition {
    inode: u64,
    pub(super) length: u64,
}

pub(super) struct Journal {
    path: PathBuf,
    /// The permission bits, before the process's umask.
    mode: u32,
    file: File,
    gathered: Vec<u8>,
    show: RelationshipFormat,
    /// The most updates in a line; a larger transaction takes several lines.
    max_updates: usize,
}

impl Journal {
    /// Opens the file, and creates it if it is missing.
    pub(super) fn open(path: &Path, mode: u32, show: RelationshipFormat, max_updates: usize) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let file = options.read(true).append(true).create(true).mode(mode).open(path)?;
        Ok(Self { path: path.to_owned(), mode, file, gathered: Vec::new(), show, max_updates: max_updates.max(1) })
    }

    /// Visits each complete line after `mark`, or all lines if the file is another one. Removes an incomplete last
    /// line.
    pub(super) fn recover(&mut self, mark: JournalPosition, mut visit: impl FnMut(&str)) -> io::Result<()> {
        let metadata = self.file.metadata()?;
        let is_known = metadata.ino() == mark.inode && metadata.len() >= mark.length;
        let mut end = if is_known { mark.length } else { 0 };
        let mut reader = BufReader::new(&self.file);
        reader.seek(SeekFrom::Start(end))?;
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            end += line.len() as u64;
            visit(&String::from_utf8_lossy(&line));
            line.clear();
        }
        drop(reader);
        self.cut(end)
    }

    /// Removes everything after `length`.
    pub(super) fn cut(&mut self, length: u64) -> io::Result<()> {
        self.gathered.clear();
        if self.file.metadata()?.len() > length { self.file.set_len(length) } else { Ok(()) }
    }

    /// Appends the lines for `event`.
    pub(super) fn add(&mut self, event: TargetEvent) -> io::Result<()> {
        match event {
            TargetEvent::SnapshotBegin => self.line(&json!({ "snapshot": "begin" })),
            TargetEvent::SnapshotRows(relationships) if relationships.is_empty() => Ok(()),
            TargetEvent::SnapshotRows(relationships) => {
                let shown: Vec<Value> = relationships.into_iter().map(self.show).collect();
                self.line(&json!({ "relationships": shown }))
            }
            TargetEvent::SnapshotEnd(zookie) => self.line(&json!({ "snapshot": "end", "zookie": zookie })),
            TargetEvent::Changed(Transaction { updates, metadata, zookie }) => {
                let metadata = metadata.filter(|metadata| !metadata.fields.is_empty());
                let metadata = metadata.and_then(|metadata| to_json_text(Some(&metadata)).ok());
                let metadata: Option<Value> = metadata.and_then(|text| serde_json::from_str(&text).ok());
                let mut left = updates.into_iter().map(|update| self.update(update)).collect::<Vec<_>>();
                while left.len() > self.max_updates {
                    let rest = left.split_off(self.max_updates);
                    self.line(&json!({ "updates": left, "metadata": metadata, "more": true }))?;
                    left = rest;
                }
                self.line(&json!({ "updates": left, "metadata": metadata, "zookie": zookie }))
            }
            TargetEvent::Reached(_) => Ok(()),
        }
    }

    fn update(&self, update: RelationshipUpdate) -> Value {
        let operation = match update.operation() {
            Operation::Create | Operation::Touch => "touch",
            Operation::Delete => "delete",
            Operation::Unspecified => "unknown",
        };
        json!({ "operation": operation, "relationship": (self.show)(update.relationship.unwrap_or_default()) })
    }

    fn line(&mut self, line: &Value) -> io::Result<()> {
        serde_json::to_writer(&mut self.gathered, line)?;
        self.gathered.push(b'\n');
        if self.gathered.len() >= BUFFER_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> io::Result<()> {
        self.file.write_all(&self.gathered)?;
        self.gathered.clear();
        Ok(())
    }

    /// Returns when all lines are on the disk. If somebody has moved the file, creates a new one.
    pub(super) fn sync(&mut self) -> io::Result<JournalPosition> {
        self.write()?;
        self.file.sync_data()?;
        let known = self.file.metadata()?;
        let there = std::fs::metadata(&self.path).map(|metadata| metadata.ino());
        if there.is_ok_and(|inode| inode == known.ino()) {
            return Ok(JournalPosition { inode: known.ino(), length: known.len() });
        }
        *self = Self::open(&self.path, self.mode, self.show, self.max_updates)?;
        Ok(JournalPosition { inode: self.file.metadata()?.ino(), length: 0 })
    }

    /// Complete lines after `from`, about `bytes` in total but at least one, and their end.
    pub(super) fn lines(&self, from: u64, to: u64, bytes: usize) -> io::Result<(Vec<String>, u64)> {
        let mut reader = BufReader::new(&self.file);
        reader.seek(SeekFrom::Start(from))?;
        let mut lines = Vec::new();
        let mut end = from;
        let mut line = String::new();
        while end < to && (lines.is_empty() || end - from < bytes as u64) && reader.read_line(&mut line)? > 0 {
            end += line.len() as u64;
            lines.push(line.trim_end().to_owned());
            line.clear();
        }
        Ok((lines, end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn journal(path: &Path) -> Journal {
        Journal::open(path, 0o600, |relationship| json!(relationship.relation), 2).expect("writable")
    }

    fn changed(updates: usize, zookie: &str) -> TargetEvent {
        let update = |at: usize| RelationshipUpdate {
            operation: Operation::Touch.into(),
            relationship: Some(Relationship { relation: format!("r{at}"), ..Relationship::default() }),
        };
        TargetEvent::Changed(Transaction {
            updates: (0..updates).map(update).collect(),
            metadata: None,
            zookie: zookie.to_owned(),
        })
    }

    #[test]
    fn the_journal_drops_an_incomplete_line_and_recreates_a_moved_file() {
        let directory = tempfile::tempdir().expect("there is room");
        let path = directory.path().join("changes.jsonl");
        let mut first = journal(&path);
        first.add(changed(1, "a")).expect("writable");
        let mark = first.sync().expect("writable");
        first.add(changed(3, "b")).expect("writable");
        first.sync().expect("writable");
        first.file.write_all(b"{\"upd").expect("writable");
        let whole = first.file.metadata().expect("it is there").len() - 5;

        let mut second = journal(&path);
        let mut seen = Vec::new();
        second.recover(mark, |line| seen.push(serde_json::from_str::<Value>(line).expect("JSON"))).expect("readable");
        assert_eq!(seen.iter().map(|line| line["zookie"].as_str()).collect::<Vec<_>>(), [None, Some("b")]);
        assert_eq!(seen[0]["more"], true);
        assert_eq!(std::fs::metadata(&path).expect("it is there").len(), whole);
        let (lines, end) = second.lines(mark.length, whole, 1).expect("readable");
        assert!(lines.len() == 1 && end < whole, "{lines:?}");

        std::fs::rename(&path, directory.path().join("changes.jsonl.1")).expect("it is ours");
        second.add(changed(1, "c")).expect("writable");
        assert_eq!(second.sync().expect("writable").length, 0, "what was open took the line");
        second.add(changed(1, "d")).expect("writable");
        assert!(second.sync().expect("writable").length > 0);
        assert_eq!(std::fs::read_to_string(&path).expect("readable").lines().count(), 1);
    }
}
