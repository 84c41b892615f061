//! Records of what the cluster reports during a chaos run: committed log entries, the entries that each watcher
//! received, and samples of each node's chain hash (a hash of everything that the node has applied).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Failure, Store, Update};

/// A committed change, as a watch reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    pub index: u64,
    /// The name of the operation that made it, if it has one; if rows of a source made it, a [name of the
    /// source](LogEntry::name_of_source).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub op: Option<String>,
    /// What it changed. Requested updates that changed nothing are not included.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub updates: Vec<Update>,
    /// Whether it replaced the schema.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub schema: bool,
}

/// The beginning of such a name. No operation has a name like that.
const OF_SOURCE: &str = "source ";

impl LogEntry {
    /// The name of a change that rows of this source made.
    pub fn name_of_source(source: &str) -> String {
        format!("{OF_SOURCE}{source}")
    }

    /// Whether rows of a source made it, without a request to the cluster.
    pub fn is_of_source(&self) -> bool {
        self.op.as_deref().is_some_and(|op| op.starts_with(OF_SOURCE))
    }

    /// Whether the cluster removed expired relationships here, which it does without a request.
    pub fn is_removal(&self) -> bool {
        let of_an_end = |update: &Update| matches!(update, Update::Delete(gone) if gone.terms.time.is_some());
        self.op.is_none() && !self.schema && !self.updates.is_empty() && self.updates.iter().all(of_an_end)
    }
}

/// Entries by index. Equal ones are kept once: in an hour every node reports hundreds of thousands.
#[derive(Debug, Default)]
pub struct SharedEntries(BTreeMap<u64, Arc<LogEntry>>);

impl SharedEntries {
    /// The entry, shared with all equal ones.
    pub fn share(&mut self, entry: LogEntry) -> Arc<LogEntry> {
        let known = self.0.entry(entry.index).or_insert_with(|| Arc::new(entry.clone()));
        if **known == entry { Arc::clone(known) } else { Arc::new(entry) }
    }

    pub fn session(&mut self, mut session: WatchSession) -> WatchSession {
        for entry in &mut session.entries {
            *entry = self.share(LogEntry::clone(entry));
        }
        session
    }
}

/// The most failures that are kept for one watcher.
const FAILURES: usize = 1_000;

/// The entries that one watcher received, over all streams that it resumed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchSession {
    /// Its name.
    pub watcher: String,
    #[serde(default, skip_serializing_if = "Store::is_default")]
    pub store: Store,
    /// The index after which it began.
    pub after: u64,
    /// The index up to which it received everything, as far as it knows.
    pub through: u64,
    /// How often it resumed, at the same node or at another one.
    pub resumed: u64,
    /// The entries, in order of arrival.
    pub entries: Vec<Arc<LogEntry>>,
    /// Whether this is no watcher of the workload, but a request for a node's whole log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole: bool,
    /// Why streams ended or did not begin, and invalid messages, each once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Failure>,
}

impl WatchSession {
    /// A session without entries.
    pub fn begin(watcher: String, store: Store, after: u64, whole: bool) -> Self {
        Self { watcher, store, after, through: after, resumed: 0, entries: Vec::new(), whole, failures: Vec::new() }
    }

    /// Keeps a failure, unless one with its reason and message is kept already.
    pub fn fail(&mut self, failure: Failure) {
        if self.failures.len() < FAILURES && !self.failures.contains(&failure) {
            self.failures.push(failure);
        }
    }
}

/// One node's hash chain at one index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainSample {
    /// When, in nanoseconds since the beginning.
    pub time: u64,
    /// Which node, counted from 1.
    pub node: usize,
    /// The last index that it has applied.
    pub applied: u64,
    /// Its chain hash at that index.
    pub hash: String,
    pub term: u64,
    /// Whether it claims to lead.
    pub leads: bool,
    /// The last index that its newest snapshot covers.
    pub snapshot: u64,
    /// The last index that it has purged from its log.
    pub purged: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_entries_are_kept_once_and_different_ones_stay_different() {
        let entry = |op: &str| LogEntry { index: 3, op: Some(op.to_owned()), updates: vec![], schema: false };
        let mut shared = SharedEntries::default();
        let one = shared.share(entry("a"));
        let other = shared.share(entry("a"));
        let odd = shared.share(entry("b"));
        assert!(Arc::ptr_eq(&one, &other));
        assert_eq!((one.op.as_deref(), odd.op.as_deref()), (Some("a"), Some("b")));
    }
}
