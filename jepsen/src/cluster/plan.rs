//! `Plan`, the size and settings of the cluster in a chaos run, and the configuration that it generates for each node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::client::KEY;
use super::disk::Disk;
use super::regions::{Regions, name_of};

/// Where the rows of connectors come from.
#[derive(Debug, Clone)]
pub enum SourceLocation {
    /// The file of the run.
    File,
    /// The database with this address.
    Database(String),
    /// An identity provider, which calls them.
    Provider,
}

/// The size and the settings of a cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The binary under test.
    pub binary: PathBuf,
    /// An earlier program, which every other node begins with.
    pub earlier: Option<PathBuf>,
    /// How many voters.
    pub voters: usize,
    /// How many learners, numbered after the voters: a region that only reads.
    pub learners: usize,
    /// How many edges beside the cluster, numbered after the learners.
    pub edges: usize,
    /// Whether edges that follow another edge, or are followed, have several kinds of upstreams.
    pub has_moving_relays: bool,
    /// How many connectors, numbered after the edges.
    pub connectors: usize,
    /// Where their rows come from.
    pub source: SourceLocation,
    /// Folder for configurations and logs.
    pub folder: PathBuf,
    /// Log entries between snapshots.
    pub snapshot_after: u64,
    /// The greatest age of reads that ask for no consistency, in milliseconds.
    pub ceiling_ms: u64,
    /// How long an expired relationship is kept, in milliseconds.
    pub expired_grace_ms: u64,
    /// How long history is kept, if not for the whole run.
    pub history: Option<Duration>,
    /// The regions of the nodes.
    pub regions: Regions,
    /// The deliberate bug that is switched on in the binary.
    pub mutant: Option<String>,
    /// The library that shows a node another wall clock, if there is one.
    pub faketime: Option<PathBuf>,
}

impl Plan {
    pub(super) fn size(&self) -> usize {
        self.voters + self.learners
    }

    pub(super) fn hosts(&self) -> usize {
        self.size() + self.edges + self.connectors
    }

    /// The configuration of a node with these ports and this folder for its data.
    pub(super) fn configuration(&self, number: usize, host: &str, client: u16, peer: u16, data: &Path) -> String {
        format!(
            "data_dir = {data:?}\n[client]\nlisten = \"{host}:{client}\"\nkeys = [{KEY:?}]\nplaintext = true\n\
             [peer]\nplaintext = true\nlisten = \"{host}:{peer}\"\n[raft]\nsnapshot_after_entries = {after}\nkeep_entries = {keep}\n[reads]\n\
             max_staleness_ms = {ceiling}\n[history]\nexpired_grace_ms = {grace}\n{history}{place}{cache}[log]\n\
             filter = \"info\"\n",
            after = self.snapshot_after,
            keep = self.snapshot_after / 5,
            ceiling = self.ceiling_ms,
            grace = self.expired_grace_ms,
            history = self
                .history
                .map(|kept| format!("retain_ms = {}\nretain_entries = 100\n", kept.as_millis()))
                .unwrap_or_default(),
            // Every other node has the graph in memory, so that nodes with and without it must agree.
            cache = if number % 2 == 1 { "[cache]\ngraph = \"25%\"\n" } else { "" },
            place = self
                .regions
                .of(number)
                .map(|region| format!("[node]\nregion = {:?}\n", name_of(region)))
                .unwrap_or_default(),
        )
    }
}

/// A process to run on a host.
pub(super) struct Host {
    /// Its address for clients.
    pub(super) address: String,
    pub(super) namespace: Option<String>,
    pub(super) arguments: Vec<String>,
    /// Folder of its data.
    pub(super) data: PathBuf,
    pub(super) logs: PathBuf,
    pub(super) disk: Option<Disk>,
}
