//! The record of a chaos run, which is the input of all checkers: settings, client operations, log, watches and faults.
//! Also writes the record to the run's directory, and reads it back.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{LocalReads, Thresholds};
use crate::history::{
    ChainSample, Event, FaultRecord, FileError, Incident, LogEntry, Operation, PairingError, ResourceUsage, Row,
    SharedEntries, Trail, WatchSession,
};
use crate::history::{lines_of, pair, read_lines, write_lines};

/// The settings of a run, and facts about it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// Its name.
    pub test: String,
    /// Seed of all random choices.
    pub seed: u64,
    /// Its command line.
    pub command: String,
    /// How many nodes vote. They have the numbers from 1 on.
    pub voters: usize,
    /// How many learners there are beside them. They have the numbers above.
    pub learners: usize,
    /// How long clients and faults were at work, in seconds, without the overtime.
    pub seconds: u64,
    /// The overtime: how many more seconds clients and faults ran, to reach the `thresholds`.
    #[serde(default)]
    pub overtime_seconds: u64,
    /// The maximum staleness of reads with `minimize_latency`, in milliseconds.
    pub ceiling_ms: u64,
    /// When the run began, in milliseconds since 1970.
    #[serde(default)]
    pub begun_ms: u64,
    /// How long an expired relationship is kept, in milliseconds.
    #[serde(default)]
    pub expired_grace_ms: u64,
    /// How far the system's clock had drifted from the monotonic one by the end.
    #[serde(default)]
    pub clock_error_ms: u64,
    /// Distance of each region from the first, one way, in milliseconds. Empty without regions.
    #[serde(default)]
    pub regions: Vec<u64>,
    /// How many packets between regions were delayed.
    #[serde(default)]
    pub late_packets: u64,
    /// The regions with local reads (linearizable reads under a lease, without the leader), and their statistics.
    #[serde(default)]
    pub local_reads: LocalReads,
    /// The version that the tested binary reports, and its commit.
    pub versions: Vec<(String, String)>,
    /// When which node ran an earlier release.
    #[serde(default)]
    pub earlier_release: Vec<ReleasePeriod>,
    /// The deliberate bug in the binary, if any.
    pub mutant: Option<String>,
    /// What was not tested, because this machine does not allow it.
    pub not_tested: Vec<String>,
    /// Why the record is incomplete, if it is, such as an unknown final state of a node.
    pub incomplete: Option<String>,
    /// Whether the log is whole even if the record is incomplete, since a quorum has told it.
    #[serde(default)]
    pub has_whole_log: bool,
    /// The last index in the longest log of any node after the run, if all nodes have reported theirs.
    #[serde(default)]
    pub longest_log: Option<u64>,
    /// Incidents of nodes and edges: unexpected exits, panics, diverged data, and fenced nodes.
    #[serde(default)]
    pub endings: Vec<Incident>,
    /// The minimum numbers of operations and faults that a run of this kind needs to be conclusive.
    pub thresholds: Thresholds,
}

/// A period in which a node ran one release, in nanoseconds since the beginning of the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasePeriod {
    pub node: usize,
    pub from: u64,
    /// `None` if the period lasted until the end.
    pub until: Option<u64>,
}

impl ReleasePeriod {
    /// Whether that release may have answered the operation.
    pub(super) fn may_have_answered(&self, operation: &Operation) -> bool {
        operation.node == self.node
            && self.from <= operation.end
            && self.until.is_none_or(|until| operation.start <= until)
    }
}

/// The record of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub settings: Settings,
    /// The requests of the clients, with their outcomes.
    pub operations: Vec<Operation>,
    /// The changes that the cluster committed, as read after the run.
    pub log: Vec<LogEntry>,
    /// What watchers received during the run, and what every node reported after the end.
    pub watches: Vec<WatchSession>,
    /// Each node's trail (its change log for audits) after the run.
    pub trails: Vec<Trail>,
    /// Samples of each node's hash over its applied entries. Nodes must have the same hash at the same index.
    pub chain: Vec<ChainSample>,
    /// The faults that were injected.
    pub faults: Vec<FaultRecord>,
    /// The memory use and open files of the nodes.
    pub footprints: Vec<ResourceUsage>,
    /// The requests that were sent to edges, with their outcomes.
    pub edges: Vec<Operation>,
    /// Every version of the rows in the source that a connector read. Empty before the end of a run.
    pub rows: Vec<Row>,
    /// The operations, log and watches of the run's second store (tenant).
    pub elsewhere: Option<Box<Record>>,
}

/// Why a run cannot be read back.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The events do not make operations.
    #[error("history.jsonl: {0}")]
    Pairing(#[from] PairingError),
    /// An event could not be written when it happened.
    #[error("history.jsonl cannot be written: {0}")]
    Unwritten(std::io::Error),
    /// The settings cannot be read or written.
    #[error("{0}: {1}")]
    Settings(&'static str, String),
}

const SETTINGS: &str = "test.json";
const HISTORY: &str = "history.jsonl";
const LOG: &str = "log.jsonl";
const LOG_ELSEWHERE: &str = "log-elsewhere.jsonl";
const WATCHES: &str = "watches.jsonl";
const TRAILS: &str = "trails.jsonl";
const CHAIN: &str = "chain.jsonl";
const FAULTS: &str = "faults.jsonl";
const FOOTPRINTS: &str = "footprints.jsonl";

impl Record {
    /// A record with nothing but operations and the log.
    pub(crate) fn new(settings: Settings, operations: Vec<Operation>, log: Vec<LogEntry>) -> Self {
        Self {
            settings,
            operations,
            log,
            watches: Vec::new(),
            trails: Vec::new(),
            chain: Vec::new(),
            faults: Vec::new(),
            footprints: Vec::new(),
            edges: Vec::new(),
            rows: Vec::new(),
            elsewhere: None,
        }
    }

    /// The log, if it is complete. Nothing may be concluded from what an incomplete log lacks.
    pub(super) fn known_log(&self) -> Option<&[LogEntry]> {
        (self.settings.incomplete.is_none() || self.settings.has_whole_log).then_some(self.log.as_slice())
    }

    /// Reads a run from its folder.
    pub fn read(folder: &Path) -> Result<Self, RecordError> {
        let text = std::fs::read_to_string(folder.join(SETTINGS))
            .map_err(|e| RecordError::Settings(SETTINGS, e.to_string()))?;
        let settings = serde_json::from_str(&text).map_err(|e| RecordError::Settings(SETTINGS, e.to_string()))?;
        let record = Self {
            settings,
            operations: Self::operations_in(folder, usize::MAX)?,
            log: read_lines(&folder.join(LOG))?,
            watches: Self::watches_in(folder)?,
            trails: if folder.join(TRAILS).exists() { read_lines(&folder.join(TRAILS))? } else { Vec::new() },
            chain: read_lines(&folder.join(CHAIN))?,
            faults: read_lines(&folder.join(FAULTS))?,
            footprints: read_lines(&folder.join(FOOTPRINTS))?,
            edges: Vec::new(),
            rows: Self::rows_in(folder)?,
            elsewhere: None,
        };
        // Earlier runs had one store.
        let log = folder.join(LOG_ELSEWHERE);
        Ok(record.divided(if log.exists() { read_lines(&log)? } else { Vec::new() }))
    }

    /// Moves the answers of edges, and all of the other store, into their own fields. `log` is the other store's log.
    pub fn divided(mut self, log: Vec<LogEntry>) -> Self {
        let nodes = self.settings.voters + self.settings.learners;
        self.edges = self.operations.extract_if(.., |operation| operation.node > nodes).collect();
        let operations: Vec<_> = self.operations.extract_if(.., |operation| !operation.store.is_default()).collect();
        let watches = self.watches.extract_if(.., |session| !session.store.is_default()).collect();
        if !operations.is_empty() {
            let faults = self.faults.clone();
            let elsewhere = Self { watches, faults, ..Self::new(self.settings.clone(), operations, log) };
            self.elsewhere = Some(Box::new(elsewhere));
        }
        self
    }

    /// What clients did in all stores, and at edges.
    pub fn everywhere(&self) -> impl Iterator<Item = &Operation> {
        let elsewhere = self.elsewhere.iter().flat_map(|elsewhere| &elsewhere.operations);
        self.operations.iter().chain(elsewhere).chain(&self.edges)
    }

    /// The lines of the source; empty without a source.
    pub fn rows_in(folder: &Path) -> Result<Vec<Row>, FileError> {
        let path = folder.join(Row::FILE);
        if path.exists() { read_lines(&path) } else { Ok(Vec::new()) }
    }

    /// The file to which a run writes its events as they happen.
    pub fn history_in(folder: &Path) -> PathBuf {
        folder.join(HISTORY)
    }

    /// Reads the operations of a run from its first `count` events.
    pub fn operations_in(folder: &Path, count: usize) -> Result<Vec<Operation>, RecordError> {
        let path = Self::history_in(folder);
        let events = lines_of::<Event>(&path)?.take(count);
        pair(events.map(|event| event.map_err(RecordError::from)))
    }

    fn watches_in(folder: &Path) -> Result<Vec<WatchSession>, FileError> {
        let mut shared = SharedEntries::default();
        let path = folder.join(WATCHES);
        lines_of(&path)?.map(|session| session.map(|session| shared.session(session))).collect()
    }

    /// Writes all but the events of a run into its folder.
    pub fn write(&self, folder: &Path) -> Result<(), RecordError> {
        let text = serde_json::to_string_pretty(&self.settings).expect("settings have no maps with odd keys");
        std::fs::write(folder.join(SETTINGS), text).map_err(|e| RecordError::Settings(SETTINGS, e.to_string()))?;
        write_lines(&folder.join(LOG), &self.log)?;
        let elsewhere = self.elsewhere.as_deref();
        let log = elsewhere.map(|elsewhere| elsewhere.log.as_slice()).unwrap_or_default();
        write_lines(&folder.join(LOG_ELSEWHERE), log)?;
        let watches = self.watches.iter().chain(elsewhere.into_iter().flat_map(|elsewhere| &elsewhere.watches));
        write_lines(&folder.join(WATCHES), watches)?;
        write_lines(&folder.join(TRAILS), &self.trails)?;
        write_lines(&folder.join(CHAIN), &self.chain)?;
        write_lines(&folder.join(FAULTS), &self.faults)?;
        write_lines(&folder.join(FOOTPRINTS), &self.footprints)?;
        Ok(())
    }
}
