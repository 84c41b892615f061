//! Defines the keys under which a store's key-value table holds the data of sources (the databases or topics whose rows
//! connectors turn into relationships), and the scans over those keys.
//!
//! ```text
//! s | name                                what is known of a source, and its number
//! l | number                              who decides its maximum silence
//! r | number | table \0 key               a row
//! u | number | table \0 key               nothing: the row is not applied
//! t | number | milliseconds | table \0 key   nothing: the row was deleted then
//! o | number | names of a relationship    which qualifiers the rows give it, where that is more than one row
//! ```
//!
//! Numbers have 8 bytes, big-endian. The number of a source is the index of the entry that registered it. A source
//! that has moved here keeps its number, and a new source skips that number. All keys but the first kind are *row data*.

use std::ops::ControlFlow;

use quorate_core::model::{RelationName, RowName, SourceName, StoreId, TimestampMs, TupleKey};
use quorate_storage::store::{KeyValueVisitor, KeyValues, StoreError};

const SOURCE: u8 = b's';
const SILENCE_CHOICE: u8 = b'l';
const ROW: u8 = b'r';
const UNAPPLIED: u8 = b'u';
const DELETED: u8 = b't';
const OWNERS: u8 = b'o';

/// Whether a visitor continues.
type Flow = Result<ControlFlow<()>, StoreError>;

/// A key of a source's data in the key-value table.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SourceKey<'a> {
    Source(&'a SourceName),
    /// Who decides the maximum silence of the source with this number.
    SilenceChoice(u64),
    /// A row of the source with this number.
    Row(u64, &'a RowName),
    /// A mark that this row is not applied.
    Unapplied(u64, &'a RowName),
    /// A mark that this row was deleted, with the time.
    Deleted(u64, TimestampMs, &'a RowName),
    /// The rows that give a relationship.
    Owners(u64, &'a TupleKey),
}

impl SourceKey<'_> {
    pub(crate) fn key(self) -> Vec<u8> {
        match self {
            Self::Source(name) => [&[SOURCE], name.as_str().as_bytes()].concat(),
            Self::SilenceChoice(number) => beginning(SILENCE_CHOICE, number),
            Self::Row(number, row) => numbered(ROW, number, row.as_str()),
            Self::Unapplied(number, row) => numbered(UNAPPLIED, number, row.as_str()),
            Self::Deleted(number, TimestampMs(at), row) => {
                [&[DELETED], &number.to_be_bytes()[..], &at.to_be_bytes(), row.as_str().as_bytes()].concat()
            }
            Self::Owners(number, TupleKey { resource, relation, subject }) => {
                let of_subject = subject.relation.as_ref().map_or("", RelationName::as_str);
                let resource = [resource.object_type.as_str(), resource.object_id.as_str(), relation.as_str()];
                let subject = [subject.object.object_type.as_str(), subject.object.object_id.as_str(), of_subject];
                numbered(OWNERS, number, &[resource.join("\0"), subject.join("\0")].join("\0"))
            }
        }
    }
}

fn numbered(kind: u8, number: u64, rest: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(9 + rest.len());
    key.push(kind);
    key.extend_from_slice(&number.to_be_bytes());
    key.extend_from_slice(rest.as_bytes());
    key
}

/// The prefix of all keys of one kind that a source has.
/// Where the rows of one source are stored.
#[derive(Clone, Copy)]
pub struct SourceRows<'a> {
    /// The key-value tables of all stores.
    pub key_values: &'a dyn KeyValues,
    pub store: StoreId,
    pub number: u64,
}

fn beginning(kind: u8, number: u64) -> Vec<u8> {
    numbered(kind, number, "")
}

/// Visits the keys, without their prefix, and the values of one kind that a source has; after `after` if it is given.
fn visit(
    SourceRows { key_values, store, number }: SourceRows<'_>,
    kind: u8,
    after: Option<&str>,
    visit: &mut dyn FnMut(&str, &[u8]) -> Flow,
) -> Result<(), StoreError> {
    let corrupt = || StoreError::Corrupt { location: "sources", what: "a key that is not text".into() };
    let from = after.map_or_else(|| beginning(kind, number), |after| numbered(kind, number, &format!("{after}\0")));
    let until = beginning(kind, number + 1);
    let mut result = Ok(());
    key_values.kept(store, &from, &until, &mut |key, value| {
        let rest = key.get(9..).and_then(|rest| std::str::from_utf8(rest).ok());
        match rest.ok_or_else(corrupt).and_then(|rest| visit(rest, value)) {
            Ok(flow) => flow,
            Err(error) => {
                result = Err(error);
                ControlFlow::Break(())
            }
        }
    })?;
    result
}

fn to_row(text: &str) -> Result<RowName, StoreError> {
    RowName::kept(text)
        .ok_or_else(|| StoreError::Corrupt { location: "sources", what: "a key that is no row's".into() })
}

/// Visits the rows of a source in order, after `after` if it is given.
pub(super) fn visit_rows(
    source_rows: SourceRows<'_>,
    after: Option<&str>,
    then: &mut dyn FnMut(RowName, &[u8]) -> Flow,
) -> Result<(), StoreError> {
    visit(source_rows, ROW, after, &mut |rest, value| then(to_row(rest)?, value))
}

/// Visits the rows of a source that are not applied, in order, after `after` if it is given.
pub(super) fn visit_unapplied(
    source_rows: SourceRows<'_>,
    after: Option<&str>,
    then: &mut dyn FnMut(RowName) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    visit(source_rows, UNAPPLIED, after, &mut |rest, _| Ok(then(to_row(rest)?)))
}

/// Returns at most `max_count` rows of a source that were deleted at `since` or later, the oldest deletions first.
pub(super) fn deleted_since(
    SourceRows { key_values, store, number }: SourceRows<'_>,
    since: TimestampMs,
    max_count: usize,
) -> Result<Vec<RowName>, StoreError> {
    let from = [beginning(DELETED, number).as_slice(), &since.0.to_be_bytes()].concat();
    let mut found = Vec::new();
    let mut wrong = false;
    let until = beginning(DELETED, number + 1);
    key_values.kept(store, &from, &until, &mut |key, _| {
        let row = key.get(17..).and_then(|rest| RowName::kept(std::str::from_utf8(rest).ok()?));
        wrong = row.is_none();
        found.extend(row);
        if wrong || found.len() >= max_count { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if wrong {
        return Err(StoreError::Corrupt { location: "sources", what: "a key that is no deleted row's".into() });
    }
    Ok(found)
}

/// Returns at most `max_count` keys that a source without rows still has, other than the key of the source's own record.
pub fn leftovers(
    SourceRows { key_values, store, number }: SourceRows<'_>,
    max_count: usize,
) -> Result<Vec<Vec<u8>>, StoreError> {
    let mut found = Vec::new();
    for kind in [UNAPPLIED, DELETED, OWNERS] {
        key_values.kept(store, &beginning(kind, number), &beginning(kind, number + 1), &mut |key, _| {
            found.push(key.to_vec());
            if found.len() < max_count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if found.len() >= max_count {
            break;
        }
    }
    Ok(found)
}

/// Whether a key is one of the leftovers of the source with this number.
pub(crate) fn is_leftover(key: &[u8], number: u64) -> bool {
    [UNAPPLIED, DELETED, OWNERS].into_iter().any(|kind| key.starts_with(&beginning(kind, number)))
}

/// What a key of row data holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowDataKind {
    Row,
    /// Nothing: the row is not applied, or was deleted.
    Mark,
    Owners,
    SilenceChoice,
}

impl RowDataKind {
    /// `None` unless `key` is a well-formed key of row data.
    pub(crate) fn of(key: &[u8]) -> Option<Self> {
        let row_from = |at: usize| RowName::kept(std::str::from_utf8(key.get(at..)?).ok()?);
        match *key.first()? {
            ROW => row_from(9).map(|_| Self::Row),
            UNAPPLIED => row_from(9).map(|_| Self::Mark),
            DELETED => row_from(17).map(|_| Self::Mark),
            SILENCE_CHOICE => (key.len() == 9).then_some(Self::SilenceChoice),
            OWNERS => (key.len() > 9).then_some(Self::Owners),
            _ => None,
        }
    }
}

/// Visits the row data of all sources of a store, with keys in `from..until`, in order, until `visit` breaks.
pub fn visit_row_data(
    key_values: &dyn KeyValues,
    store: StoreId,
    from: &[u8],
    until: &[u8],
    visit: KeyValueVisitor<'_>,
) -> Result<(), StoreError> {
    let mut flow = ControlFlow::Continue(());
    for kind in [SILENCE_CHOICE, OWNERS, ROW, DELETED, UNAPPLIED] {
        let (first, end) = ([kind], [kind + 1]);
        let (from, until) = (from.max(&first[..]), until.min(&end[..]));
        if from < until && flow.is_continue() {
            key_values.kept(store, from, until, &mut |key, value| {
                flow = visit(key, value);
                flow
            })?;
        }
    }
    Ok(())
}

/// The key range of the sources of a store.
pub(super) fn of_sources() -> ([u8; 1], [u8; 1]) {
    ([SOURCE], [SOURCE + 1])
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{ObjectRef, SubjectRef};

    use super::*;

    #[test]
    fn the_bytes_are_as_documented() {
        let source = SourceName::new("crm").unwrap();
        let row = RowName::new("t", "1").unwrap();
        let tuple = TupleKey {
            resource: ObjectRef::new("document", "plan").unwrap(),
            relation: RelationName::new("viewer").unwrap(),
            subject: SubjectRef::new("group", "eng", "member").unwrap(),
        };
        assert_eq!(SourceKey::Source(&source).key(), b"scrm");
        assert_eq!(SourceKey::SilenceChoice(7).key(), b"l\0\0\0\0\0\0\0\x07");
        assert_eq!(SourceKey::Row(7, &row).key(), b"r\0\0\0\0\0\0\0\x07t\x001");
        assert_eq!(SourceKey::Unapplied(7, &row).key(), b"u\0\0\0\0\0\0\0\x07t\x001");
        assert_eq!(SourceKey::Deleted(7, TimestampMs(9), &row).key(), b"t\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09t\x001");
        let owners = SourceKey::Owners(7, &tuple).key();
        assert_eq!(owners, b"o\0\0\0\0\0\0\0\x07document\0plan\0viewer\0group\0eng\0member");
        assert!(is_leftover(&owners, 7) && !is_leftover(&owners, 8) && !is_leftover(b"scrm", 7));
    }
}
