//! Configures, archives and parses each node's trail (its change log files) in a chaos run. The files are on the node's
//! disk, next to the data directory. So power cuts and a full disk affect them, but they survive when the data
//! directory is rolled back to an old copy or the node is replaced.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use serde::Deserialize;

use super::formation::Cluster;
use crate::history::{Store, Trail, TrailContent, TrailLine, UpdateSum, short_hash};

/// How long the trails may take to reach the end of the log. What is missing then is a violation.
const CATCH_UP: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The last field of each line, which differs between nodes.
const CHAIN: &str = ",\"chain\":";

/// The folder of the trail of the node with this data.
pub(super) fn folder(data: &Path) -> PathBuf {
    data.with_extension("trail")
}

/// The section of the configuration that gives it one. Nothing is removed, however the clocks jump.
pub(super) fn configuration(data: &Path) -> String {
    format!("[audit]\nchanges = {:?}\nchanges_keep_days = 0\n", folder(data))
}

/// The files in these folders by their names; of two with one name, that of the later folder.
fn files(folders: &[&Path]) -> Vec<PathBuf> {
    let entries = folders.iter().flat_map(|folder| fs::read_dir(folder).into_iter().flatten().flatten());
    let by_name: BTreeMap<_, _> = entries.map(|entry| (entry.file_name(), entry.path())).collect();
    by_name.into_values().collect()
}

/// Moves all but the two newest files of a node that does not run beside its logs: its disk cannot hold an hour of them.
pub(super) fn archive(data: &Path, logs: &Path) -> io::Result<()> {
    let archive = logs.join("trail");
    for path in files(&[folder(data).as_path()]).iter().rev().skip(2) {
        fs::create_dir_all(&archive)?;
        fs::copy(path, archive.join(path.file_name().unwrap_or_default()))?;
        fs::remove_file(path)?;
    }
    Ok(())
}

/// The fields that are checked.
#[derive(Deserialize)]
struct Fields {
    index: u64,
    previous: u64,
    part: u32,
    parts: u32,
    event: String,
    store_name: Option<String>,
    #[serde(default)]
    relationships: Vec<String>,
}

/// `None` for a line that a kill or a power cut has torn.
fn parse(text: &str, hash: u32) -> Option<TrailLine> {
    let Fields { index, previous, part, parts, event, store_name, relationships } = serde_json::from_str(text).ok()?;
    let store = store_name.map(|name| if name == "default" { Store::Default } else { Store::Tenant });
    let content = match (event.as_str(), store) {
        ("gap", _) => TrailContent::Gap,
        ("schema", Some(store)) => TrailContent::Schema(store),
        (_, Some(store)) if !relationships.is_empty() => {
            TrailContent::Updates(store, UpdateSum::of_texts(relationships))
        }
        _ => TrailContent::Other,
    };
    let (parts_before, parts_after) = (part.saturating_sub(1), parts.saturating_sub(part));
    Some(TrailLine { index, previous, parts_before, parts_after, content, hash })
}

/// Reads lines. Those that several nodes have are parsed once.
#[derive(Default)]
struct LineReader(HashMap<blake3::Hash, TrailLine>);

impl LineReader {
    fn read(&mut self, files: &[PathBuf]) -> io::Result<Vec<TrailLine>> {
        let mut lines = Vec::new();
        for path in files {
            let bytes = fs::read(path)?;
            let whole = String::from_utf8_lossy(&bytes);
            for text in whole.lines().map(|text| text.trim_matches('\0')).filter(|text| text.ends_with("\"}}")) {
                let Some((shared, _)) = text.rsplit_once(CHAIN) else { continue };
                let hash = blake3::hash(shared.as_bytes());
                if let Some(line) = self.0.get(&hash).copied().or_else(|| parse(text, short_hash(shared))) {
                    self.0.insert(hash, line);
                    lines.push(line);
                }
            }
        }
        Ok(lines)
    }
}

/// The index of the last line that is whole, and the last one of its change.
fn last_index(folder: &Path) -> Option<u64> {
    let bytes = fs::read(files(&[folder]).last()?).ok()?;
    let end = String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(1 << 17)..]).into_owned();
    end.lines().rev().find_map(|text| parse(text, 0)).filter(|line| line.parts_after == 0).map(|line| line.index)
}

impl Cluster {
    /// The trails of these nodes, which have applied the log `through` an index, once they have the change at `newest`.
    pub async fn trails(&self, nodes: &[usize], newest: u64, through: u64) -> io::Result<Vec<Trail>> {
        let began = Instant::now();
        let mut reader = LineReader::default();
        let mut trails = Vec::new();
        for node in nodes.iter().copied() {
            let folder = folder(self.node(node).lock().await.data());
            while last_index(&folder).is_none_or(|last| last < newest) && began.elapsed() < CATCH_UP {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            trails.push((node, folder));
        }
        let read = |(node, folder): (usize, PathBuf)| -> io::Result<Trail> {
            let archive = self.plan.folder.join(format!("node-{node}")).join("trail");
            let lines = reader.read(&files(&[archive.as_path(), folder.as_path()]))?;
            Ok(Trail { node, through, may_have_gaps: self.plan.history.is_some(), lines })
        };
        trails.into_iter().map(read).collect()
    }
}
