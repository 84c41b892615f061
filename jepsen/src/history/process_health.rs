//! Records of the health of a node or an edge (sidecar): samples of its memory and open files, and incidents. An
//! incident is an unexpected exit, a panic, a fenced node (one that neither votes nor answers), or an edge whose data
//! differs from the cluster's.

use serde::{Deserialize, Serialize};

/// The kind of such an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IncidentKind {
    /// Its process had ended, and the harness had not ended it.
    Stopped,
    /// Its log reports a panic.
    Panicked,
    /// An edge found that its data differs from the cluster's.
    Differed,
    /// A node said that it is fenced.
    Fenced,
    /// A node rejected a cluster key after its creation, and before its removal began.
    RejectedKey,
    /// A node accepted a cluster key after its removal had returned.
    AcceptedRemovedKey,
}

/// One such event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// When it was seen, in nanoseconds since the beginning.
    pub time: u64,
    /// How long nobody had looked before, in nanoseconds: a process is not looked at during a fault of it.
    #[serde(default)]
    pub unobserved: u64,
    /// Which node, counted from 1.
    pub node: usize,
    /// The kind of the event.
    pub how: IncidentKind,
    /// The lines of its log about it.
    pub words: String,
}

// Memory and open files of a node's process, as the system reports them.

/// One measurement of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceUsage {
    /// When, in nanoseconds since the beginning.
    pub time: u64,
    /// Which node, counted from 1.
    pub node: usize,
    /// Which of the node's processes, counted from 1 by its starts.
    pub process: u32,
    /// Memory that is resident, in KiB.
    pub resident_kib: u64,
    /// Files that are open, sockets among them.
    pub files: u64,
}

#[cfg(test)]
impl ResourceUsage {
    /// A node whose memory and files level off, measured each minute.
    pub(crate) fn of_a_quarter_of_an_hour() -> Vec<Self> {
        let minute = |minute: u64| Self {
            time: minute * 60_000_000_000,
            node: 1,
            process: 9,
            resident_kib: 90_000 + minute,
            files: 60,
        };
        (0..16).map(minute).collect()
    }
}
