//! The workload that writes a source file: a file of constantly changing rows, which connectors turn into
//! relationships.
//!
//! Now and then the workload repeats older versions of rows after newer ones, and connectors that were killed resend
//! some lines. The file is also renamed for a while, with writes continuing, and sometimes a copy takes the old name. A
//! connector that identified the file only by its name would lose rows.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::RunContext;
use crate::history::{Relationship, Row};

pub(super) const ROWS: usize = 40;
/// How many relationships there are that several rows can give at the same time.
const SHARED: usize = 6;
const PAUSE: Duration = Duration::from_millis(50);
pub(super) const AT_ONCE: usize = 4;
/// The other name of the file.
const AWAY: &str = "renamed.jsonl";
/// How likely the file gets its other name before a change: every ten seconds or so.
const RENAMED: f64 = 0.005;
/// How many changes it can see under that name.
const MEANWHILE: usize = 20;
/// How far back the source repeats itself, in states.
const REPEATED: usize = 300;

/// The states of the rows.
pub(super) struct Source {
    pub(super) random: StdRng,
    /// All states so far.
    said: Vec<Row>,
}

impl Source {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), said: Vec::new() }
    }

    /// A new state, or an old one again.
    fn another(&mut self) -> Row {
        let all = self.said.len();
        if all > ROWS && self.random.random_bool(0.35) {
            return self.said[self.random.random_range(all.saturating_sub(REPEATED)..all)].clone();
        }
        self.newer()
    }

    /// A new state of some row: at most one relationship of its own, and one that other rows can give too.
    pub(super) fn newer(&mut self) -> Row {
        let version = self.said.len() as u64 + 1;
        let key = self.random.random_range(0..ROWS);
        let mut relationships = Vec::new();
        if self.random.random_bool(0.7) {
            // No other state gives this relationship.
            relationships.push(Relationship::of(&format!("{}:r{key}#holder@user:v{version}", Row::KIND)));
        }
        if self.random.random_bool(0.3) {
            let shared = self.random.random_range(0..SHARED);
            relationships.push(Relationship::of(&format!("{}:all#holder@user:s{shared}", Row::KIND)));
        }
        let row = Row { key: format!("r{key}"), version, relationships, enforced_at: None };
        self.said.push(row.clone());
        row
    }

    fn say(&mut self, lines: usize, file: &File) {
        append(file, &(0..lines).map(|_| self.another()).collect::<Vec<_>>());
    }
}

/// Adds a line for each row.
pub(super) fn append(mut file: &File, rows: &[Row]) {
    let line = |row| serde_json::to_string(row).expect("a row is texts and a number") + "\n";
    file.write_all(rows.iter().map(line).collect::<String>().as_bytes()).expect("the folder of a run has room");
}

/// Writes the beginning of the source, by which connectors recognize the file.
///
/// # Errors
/// If the file cannot be made.
pub fn begin_source(folder: &Path, seed: u64) -> std::io::Result<SourceFile> {
    let file = File::create(folder.join(Row::FILE))?;
    let mut source = Source::new(seed);
    source.say(ROWS, &file);
    Ok(SourceFile { source, file, path: folder.join(Row::FILE), away: folder.join(AWAY) })
}

pub struct SourceFile {
    source: Source,
    file: File,
    path: PathBuf,
    /// Its other name.
    away: PathBuf,
}

impl SourceFile {
    /// Changes rows until the load stops.
    pub async fn change(mut self, stage: RunContext) {
        while !stage.stop.is_cancelled() {
            if self.source.random.random_bool(RENAMED) {
                self.rename().await.expect("the folder of a run can be changed");
            }
            let lines = self.source.random.random_range(1..=AT_ONCE);
            self.source.say(lines, &self.file);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Gives the file another name for a while. Then it gets its name back, or a copy does, which is written to from then
    /// on.
    async fn rename(&mut self) -> std::io::Result<()> {
        std::fs::rename(&self.path, &self.away)?;
        for _ in 0..self.source.random.random_range(0..MEANWHILE) {
            self.source.say(1, &self.file);
            tokio::time::sleep(PAUSE).await;
        }
        if self.source.random.random_bool(0.5) {
            return std::fs::rename(&self.away, &self.path);
        }
        // Complete before it has the name.
        let copy = self.path.with_extension("copy");
        std::fs::copy(&self.away, &copy)?;
        self.file = OpenOptions::new().append(true).open(&copy)?;
        std::fs::rename(copy, &self.path)
    }
}
