//! The record of a log entry: its bytes on disk, in messages between nodes, and in the hash chain. An entry is encoded once on
//! each node, and everything else copies the record.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, OnceLock};

use openraft::EntryPayload;

use crate::codec;
use crate::openraft_types::{Entry, LogId};

/// The largest record that is kept. Larger ones are rare, and would double the memory of an entry.
const KEPT_BYTES: usize = 1 << 20;

/// The place in a command for the record of its entry. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct KeptRecord(Arc<OnceLock<(LogId, Vec<u8>)>>);

impl KeptRecord {
    /// The record, if it is that of the entry with this id: a command that is proposed again gets another entry.
    fn get(&self, log_id: LogId) -> Option<&[u8]> {
        self.0.get().filter(|(of, _)| *of == log_id).map(|(_, record)| record.as_slice())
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

/// The record of `entry`: the same bytes as [`codec::encode`] returns.
pub(crate) fn record_of(entry: &Entry) -> Cow<'_, [u8]> {
    let EntryPayload::Normal(command) = &entry.payload else { return Cow::Owned(codec::encode(entry)) };
    let kept = command.record();
    if let Some(record) = kept.get(entry.log_id) {
        return Cow::Borrowed(record);
    }
    let record = codec::encode(entry);
    if record.len() > KEPT_BYTES {
        return Cow::Owned(record);
    }
    match kept.0.set((entry.log_id, record)) {
        Ok(()) => Cow::Borrowed(kept.get(entry.log_id).expect("it has just been set")),
        Err((_, record)) => Cow::Owned(record),
    }
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_std::LeaderId;
    use openraft::vote::RaftLeaderId as _;
    use quorate_core::model::TimestampMs;

    use super::*;
    use crate::{Command, CommandBody, NodeAddress};

    fn entry(term: u64, command: &Command) -> Entry {
        let log_id = LogId { leader_id: LeaderId::new(term, 1).to_committed(), index: 5 };
        Entry { log_id, payload: EntryPayload::Normal(command.clone()) }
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
        assert_eq!(record_of(&first), codec::encode(&first));
        assert!(std::ptr::eq(&*record_of(&first), &*record_of(&copy)), "it is not encoded again");
        assert_eq!(record_of(&second), codec::encode(&second));
        assert_ne!(record_of(&first), record_of(&second));
        let read: Entry = codec::decode(&record_of(&first)).unwrap();
        assert_eq!((record_of(&read), &read), (record_of(&first), &first));
    }

    #[test]
    fn a_very_large_record_is_not_kept() {
        let large = entry(1, &command(KEPT_BYTES));
        assert!(matches!(record_of(&large), Cow::Owned(record) if record == codec::encode(&large)));
        assert!(matches!(record_of(&large), Cow::Owned(_)));
    }
}
