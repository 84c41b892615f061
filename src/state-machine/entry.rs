//! An entry of the Raft log, and its *record*: the encoded bytes that are used on disk, in messages between nodes, and
//! in the hash chain (a running hash of all applied entries). An entry is encoded once on each node, and everything
//! else copies the record.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};

use quorate_core::model::NodeId;
use serde::{Deserialize, Serialize};

use crate::{Command, NodeAddress, codec};

/// The term and the index of an entry, ordered as Raft compares the ends of logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    /// The term of the leader that appended it.
    pub term: u64,
    pub index: u64,
}

impl LogPosition {
    /// Whether no log can hold both entries: terms never fall along a log.
    pub fn excludes(self, other: Self) -> bool {
        (other.index <= self.index && other.term > self.term) || (other.index >= self.index && other.term < self.term)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Members {
    /// Those that vote; two sets while one is replacing the other.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// All of them, with their addresses.
    pub nodes: BTreeMap<NodeId, NodeAddress>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub position: LogPosition,
    pub payload: Payload,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// Nothing: the first entry of a leader.
    Blank,
    Command(Command),
    /// The members from this entry on.
    Members(Members),
}

impl Entry {
    pub fn command(&self) -> Option<&Command> {
        if let Payload::Command(command) = &self.payload { Some(command) } else { None }
    }

    /// Its record: the same bytes as [`codec::encode`] returns.
    pub(crate) fn record(&self) -> Cow<'_, [u8]> {
        self.command().map_or_else(|| codec::encode(self).into(), |command| command.record(self.position))
    }
}

/// The largest record that is kept: that of an import's entry, unless its names are very long. Larger ones are rare, and would
/// double the memory of an entry.
const KEPT_BYTES: usize = 4 << 20;

/// The place in a command for the record of its entry. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct KeptRecord(Arc<OnceLock<(LogPosition, Vec<u8>)>>);

impl KeptRecord {
    /// The record, if it is that of the entry at this position: a command that is proposed again gets another entry.
    fn get(&self, position: LogPosition) -> Option<&[u8]> {
        self.0.get().filter(|(of, _)| *of == position).map(|(_, record)| record.as_slice())
    }
}

/// Always equal: the record follows from the rest of the entry.
impl PartialEq for KeptRecord {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for KeptRecord {}

impl fmt::Debug for KeptRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeptRecord({:?} bytes)", self.0.get().map(|(_, record)| record.len()))
    }
}

impl Command {
    /// The record of the entry that carries this command at `position`.
    pub fn record(&self, position: LogPosition) -> Cow<'_, [u8]> {
        if let Some(record) = self.kept.get(position) {
            return Cow::Borrowed(record);
        }
        let record = codec::encode(&Entry { position, payload: Payload::Command(self.clone()) });
        if record.len() > KEPT_BYTES {
            return Cow::Owned(record);
        }
        match self.kept.0.set((position, record)) {
            Ok(()) => Cow::Borrowed(self.kept.get(position).expect("it has just been set")),
            Err((_, record)) => Cow::Owned(record),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::TimestampMs;

    use super::*;
    use crate::CommandBody;

    fn entry(term: u64, command: &Command) -> Entry {
        Entry { position: LogPosition { term, index: 5 }, payload: Payload::Command(command.clone()) }
    }

    fn command(address: usize) -> Command {
        let address = NodeAddress { client: "a".repeat(address), peer: "a:1".to_owned() };
        Command::new(7, TimestampMs(9), Arc::new(CommandBody::AdmitNode(address)))
    }

    #[test]
    fn clones_share_the_record_and_another_entry_with_the_same_command_has_its_own() {
        let command = command(3);
        let first = entry(1, &command);
        let copy = entry(1, &command);
        let second = entry(2, &command);
        assert_eq!(first.record(), codec::encode(&first));
        assert!(std::ptr::eq(&*first.record(), &*copy.record()), "it is not encoded again");
        assert_eq!(second.record(), codec::encode(&second));
        assert_ne!(first.record(), second.record());
        let read: Entry = codec::decode(&first.record()).unwrap();
        assert_eq!((read.record(), &read), (first.record(), &first));
    }

    #[test]
    fn a_very_large_record_is_not_kept() {
        let large = entry(1, &command(KEPT_BYTES));
        assert!(matches!(large.record(), Cow::Owned(record) if record == codec::encode(&large)));
        assert!(matches!(large.record(), Cow::Owned(_)));
    }
}
