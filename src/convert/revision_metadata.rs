//! The entries of `full_revision_metadata` in the messages of a watch, which Quorate tells apart by their positions.
//!
//! | entries | meaning |
//! |---|---|
//! | at most one | the caller's metadata, as in SpiceDB |
//! | two | the caller's metadata, and the record of the write |
//! | three | those two, each empty if it is missing, and the hash of the history |
//!
//! Invariant: only the first entry comes from a caller, so no caller's metadata can pass for a record or a hash.

use prost_types::Struct;
use prost_types::value::Kind;
use quorate_wire::authzed::v1::WatchResponse;

const RECORD_POSITION: usize = 1;
const HISTORY_HASH_POSITION: usize = 2;
const HISTORY_HASH_FIELD: &str = "history_hash";

/// The entries for a write with the caller's `metadata`, and with this `record`.
pub fn revision_metadata(metadata: Option<Struct>, record: Option<Struct>) -> Vec<Struct> {
    let mut entries = Vec::from_iter(metadata);
    if let Some(record) = record {
        put(&mut entries, RECORD_POSITION, record);
    }
    entries
}

pub fn add_history_hash(message: &mut WatchResponse, hash: String) {
    let entry = Struct { fields: [(HISTORY_HASH_FIELD.to_owned(), hash.into())].into() };
    put(&mut message.full_revision_metadata, HISTORY_HASH_POSITION, entry);
}

fn put(entries: &mut Vec<Struct>, position: usize, entry: Struct) {
    entries.resize(position, Struct::default());
    entries.push(entry);
}

/// A field of the write's record. Old writes have no record.
pub fn record_field<'m>(message: &'m WatchResponse, field: &str) -> Option<&'m str> {
    text_field(message.full_revision_metadata.get(RECORD_POSITION)?, field)
}

/// The hash of the history up to the message's zookie.
pub fn history_hash(message: &WatchResponse) -> Option<&str> {
    text_field(message.full_revision_metadata.get(HISTORY_HASH_POSITION)?, HISTORY_HASH_FIELD)
}

/// The value of a field, if that value is a string.
pub fn text_field<'s>(entry: &'s Struct, field: &str) -> Option<&'s str> {
    match entry.fields.get(field)?.kind.as_ref()? {
        Kind::StringValue(text) => Some(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_keeps_its_position_and_a_caller_can_forge_none() {
        let entry = |field: &str, text: &str| Struct { fields: [(field.to_owned(), text.to_owned().into())].into() };
        for forged in [None, Some(entry("key", "forged")), Some(entry("history_hash", "forged"))] {
            for key in [None, Some("hr")] {
                let entries = revision_metadata(forged.clone(), key.map(|key| entry("key", key)));
                assert_eq!(entries.len(), if key.is_some() { 2 } else { usize::from(forged.is_some()) });
                let mut message = WatchResponse { full_revision_metadata: entries, ..Default::default() };
                assert_eq!((record_field(&message, "key"), history_hash(&message)), (key, None));
                add_history_hash(&mut message, "ab".to_owned());
                assert_eq!(message.full_revision_metadata[2], entry("history_hash", "ab"));
                assert_eq!((record_field(&message, "key"), history_hash(&message)), (key, Some("ab")));
            }
        }
    }
}
