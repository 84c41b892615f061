//! Encodes and searches the stored rows of a source (a database or topic that a connector reads). A row's record has
//! its version, the relationships that the row *gives* (that are derived from it), and its *round* (how many full
//! resynchronizations had begun when the row was last sent). There may be tens of millions of rows, so each record has
//! only a few dozen bytes.
//!
//! ```text
//! format = 1 | state | round | version | part | given, if the state says so | …of the state | content
//! ```
//!
//! Numbers use 7 bits of each byte, the lowest first; texts and lists begin with their length.

use std::ops::ControlFlow;

use quorate_core::model::{
    CaveatUse, NameError, ObjectRef, Qualifiers, RelationName, RowName, RowVersion, StoreId, SubjectRef, TimestampMs,
    Tuple, TupleKey,
};
use quorate_storage::store::{KeyValues, StoreError};

use super::keys::{self, SourceKey};

const FORMAT: u8 = 1;
const CAVEAT: u64 = 0b01;
const EXPIRES: u64 = 0b10;
/// The state of a deleted row.
const DELETED_STATE: u8 = 5;
/// The bit in the state of a row that is not applied, and yet gives relationships. From feature level 10 on.
const PARTIAL: u8 = 0x10;
/// The size limit for the row records of one command.
const MAX_COMMAND_ROW_BYTES: usize = 4 << 20;

/// A row as it was last sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The number of the reconcile in which it was sent; zero before the first.
    pub round: u64,
    pub version: RowVersion,
    pub state: RowState,
    /// Data that the connector keeps with it.
    pub content: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowState {
    /// The row gives these relationships.
    Applied(Vec<Tuple>),
    /// The row would give these relationships, but the schema does not accept them.
    Unaccepted {
        tuples: Vec<Tuple>,
        /// The relationships that it gives meanwhile.
        given: Vec<Tuple>,
        /// What is wrong with one of them.
        reason: String,
        since: TimestampMs,
    },
    /// The row waits for another row.
    Waits {
        /// The reason, for people.
        reason: String,
        since: TimestampMs,
    },
    /// The row cannot be applied.
    Failed {
        /// The relationships that it gives nevertheless.
        given: Vec<Tuple>,
        /// The reason, for people.
        reason: String,
        since: TimestampMs,
    },
    /// The row could not be applied, and its connector should send it again.
    Retried {
        /// The relationships that it gives meanwhile.
        given: Vec<Tuple>,
        /// Why it could not be applied.
        reason: String,
        since: TimestampMs,
    },
    /// The row was deleted. Its version is kept, so that no older state of it comes back.
    Gone { since: TimestampMs },
}

impl RowState {
    /// The relationships that it gives now.
    pub fn given(&self) -> &[Tuple] {
        match self {
            Self::Applied(given)
            | Self::Unaccepted { given, .. }
            | Self::Failed { given, .. }
            | Self::Retried { given, .. } => given,
            Self::Waits { .. } | Self::Gone { .. } => &[],
        }
    }

    /// Whether the row may be sent again with the same version and then be applied.
    pub fn is_unapplied(&self) -> bool {
        match self {
            Self::Unaccepted { .. } | Self::Waits { .. } | Self::Failed { .. } | Self::Retried { .. } => true,
            Self::Applied(_) | Self::Gone { .. } => false,
        }
    }

    /// Whether the row exists in the source.
    pub fn is_there(&self) -> bool {
        !matches!(self, Self::Gone { .. })
    }
}

impl Row {
    /// Encodes the row for the key-value table.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut to = Vec::with_capacity(96);
        to.push(FORMAT);
        let state = match &self.state {
            RowState::Applied(_) => 0,
            RowState::Unaccepted { .. } => 1,
            RowState::Waits { .. } => 2,
            RowState::Failed { .. } => 3,
            RowState::Retried { .. } => 4,
            RowState::Gone { .. } => DELETED_STATE,
        };
        let is_partial = self.state.is_unapplied() && !self.state.given().is_empty();
        to.push(if is_partial { state | PARTIAL } else { state });
        for number in [self.round, self.version.number, self.version.part] {
            put_number(&mut to, number);
        }
        if is_partial {
            put_tuples(&mut to, self.state.given());
        }
        match &self.state {
            RowState::Applied(tuples) => put_tuples(&mut to, tuples),
            RowState::Unaccepted { tuples, reason, since, .. } => {
                put_number(&mut to, since.0);
                put_bytes(&mut to, reason.as_bytes());
                put_tuples(&mut to, tuples);
            }
            RowState::Waits { reason, since }
            | RowState::Failed { reason, since, .. }
            | RowState::Retried { reason, since, .. } => {
                put_number(&mut to, since.0);
                put_bytes(&mut to, reason.as_bytes());
            }
            RowState::Gone { since } => put_number(&mut to, since.0),
        }
        to.extend_from_slice(&self.content);
        to
    }

    /// Decodes the result of [`Row::encode`].
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let read = || {
            let ([format, state], mut rest) = bytes.split_first_chunk::<2>()?;
            let from = &mut rest;
            if *format != FORMAT {
                return None;
            }
            let round = take_number(from)?;
            let version = take_version(from)?;
            let is_partial = [1, 3, 4].contains(&(*state ^ PARTIAL));
            let given = if is_partial { take_tuples(from)? } else { Vec::new() };
            let kind = if is_partial { *state ^ PARTIAL } else { *state };
            let state = match kind {
                0 => RowState::Applied(take_tuples(from)?),
                1 => {
                    let since = TimestampMs(take_number(from)?);
                    let reason = take_text(from)?.to_owned();
                    RowState::Unaccepted { tuples: take_tuples(from)?, given, reason, since }
                }
                2..=4 => {
                    let since = TimestampMs(take_number(from)?);
                    let reason = take_text(from)?.to_owned();
                    match kind {
                        2 => RowState::Waits { reason, since },
                        3 => RowState::Failed { given, reason, since },
                        _ => RowState::Retried { given, reason, since },
                    }
                }
                DELETED_STATE => RowState::Gone { since: TimestampMs(take_number(from)?) },
                _ => return None,
            };
            Some(Self { round, version, state, content: from.to_vec() })
        };
        read().ok_or_else(|| corrupt(bytes))
    }
}

fn put_number(to: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        to.push(0x80 | (number & 0x7f) as u8);
        number >>= 7;
    }
    to.push(number as u8);
}

fn put_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    put_number(to, bytes.len() as u64);
    to.extend_from_slice(bytes);
}

fn put_tuples(to: &mut Vec<u8>, tuples: &[Tuple]) {
    put_number(to, tuples.len() as u64);
    for Tuple { key: TupleKey { resource, relation, subject }, qualifiers } in tuples {
        let of_subject = subject.relation.as_ref().map_or("", RelationName::as_str);
        for name in [resource.object_type.as_str(), resource.object_id.as_str(), relation.as_str()] {
            put_bytes(to, name.as_bytes());
        }
        for name in [subject.object.object_type.as_str(), subject.object.object_id.as_str(), of_subject] {
            put_bytes(to, name.as_bytes());
        }
        put_qualifiers(to, qualifiers);
    }
}

pub(crate) fn put_qualifiers(to: &mut Vec<u8>, Qualifiers { caveat, expires_at }: &Qualifiers) {
    let flags = caveat.as_ref().map_or(0, |_| CAVEAT) | expires_at.map_or(0, |_| EXPIRES);
    put_number(to, flags);
    if let Some(CaveatUse { name, context_json }) = caveat {
        put_bytes(to, name.as_bytes());
        put_bytes(to, context_json.as_bytes());
    }
    if let Some(TimestampMs(at)) = expires_at {
        put_number(to, *at);
    }
}

pub(crate) fn take_number(from: &mut &[u8]) -> Option<u64> {
    let mut number = 0_u64;
    let mut shift = 0_u32;
    loop {
        let (byte, rest) = from.split_first()?;
        *from = rest;
        let bits = u64::from(byte & 0x7f);
        // No bit may be lost.
        if shift > 63 || (shift == 63 && bits > 1) {
            return None;
        }
        number |= bits << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
        shift += 7;
    }
}

fn take_version(from: &mut &[u8]) -> Option<RowVersion> {
    Some(RowVersion { number: take_number(from)?, part: take_number(from)? })
}

fn take_text<'a>(from: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::try_from(take_number(from)?).ok()?;
    let (text, rest) = from.split_at_checked(length)?;
    *from = rest;
    std::str::from_utf8(text).ok()
}

fn take_tuples(from: &mut &[u8]) -> Option<Vec<Tuple>> {
    let count = take_number(from)?;
    // A false length must not reserve more memory than the input can fill.
    let mut tuples = Vec::with_capacity(usize::try_from(count).ok()?.min(from.len() / 7));
    for _ in 0..count {
        let mut names = [""; 6];
        for name in &mut names {
            *name = take_text(from)?;
        }
        let key = to_key(names).ok()?;
        tuples.push(Tuple { key, qualifiers: take_qualifiers(from)? });
    }
    Some(tuples)
}

fn to_key([object, id, relation, of, subject, of_subject]: [&str; 6]) -> Result<TupleKey, NameError> {
    let resource = ObjectRef::kept(object, id)?;
    Ok(TupleKey {
        resource,
        relation: RelationName::kept(relation)?,
        subject: SubjectRef::kept(of, subject, of_subject)?,
    })
}

pub(crate) fn take_qualifiers(from: &mut &[u8]) -> Option<Qualifiers> {
    let flags = take_number(from)?;
    if flags & !(CAVEAT | EXPIRES) != 0 {
        return None;
    }
    let caveat = match flags & CAVEAT {
        0 => None,
        _ => Some(CaveatUse { name: take_text(from)?.to_owned(), context_json: take_text(from)?.to_owned() }),
    };
    let expires_at = if flags & EXPIRES == 0 { None } else { Some(TimestampMs(take_number(from)?)) };
    Some(Qualifiers { caveat, expires_at })
}

/// One row of the source with this number.
pub fn find_row(
    key_values: &dyn KeyValues,
    store: StoreId,
    number: u64,
    row: &RowName,
) -> Result<Option<Row>, StoreError> {
    key_values.stored_value(store, &SourceKey::Row(number, row).key())?.map(|bytes| Row::decode(&bytes)).transpose()
}

/// Visits the rows of the source with this number in order, after `after` if it is given, until `visit` breaks.
pub fn rows(
    source_rows: keys::SourceRows<'_>,
    after: Option<&str>,
    visit: &mut dyn FnMut(RowName, Row) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    keys::visit_rows(source_rows, after, &mut |name, bytes| Ok(visit(name, Row::decode(bytes)?)))
}

/// Returns existing rows that were not sent in this round, after `after` if it is given. Also returns the row to
/// continue after, if the limit of found or visited rows was reached.
pub fn unsent_rows(
    source_rows: keys::SourceRows<'_>,
    after: Option<&str>,
    round: u64,
    max_count: usize,
    looked_at: usize,
) -> Result<(Vec<RowName>, Option<RowName>), StoreError> {
    let mut found = Vec::new();
    let mut last = None;
    let mut bytes = 0;
    let mut looked = 0;
    keys::visit_rows(source_rows, after, &mut |name, record| {
        looked += 1;
        if is_unsent(record, round)? {
            bytes += record.len();
            found.push(name.clone());
        }
        if found.len() < max_count && looked < looked_at && bytes < MAX_COMMAND_ROW_BYTES {
            return Ok(ControlFlow::Continue(()));
        }
        last = Some(name);
        Ok(ControlFlow::Break(()))
    })?;
    Ok((found, last))
}

/// Whether the row in `record` exists and was last sent before `round`. Reads only as much of the record as that needs.
fn is_unsent(record: &[u8], round: u64) -> Result<bool, StoreError> {
    let read = || {
        let ([format, state], mut rest) = record.split_first_chunk::<2>()?;
        (*format == FORMAT).then_some(*state != DELETED_STATE && take_number(&mut rest)? < round)
    };
    read().ok_or_else(|| corrupt(record))
}

fn corrupt(record: &[u8]) -> StoreError {
    StoreError::Corrupt { location: "rows", what: format!("a record of {} bytes", record.len()) }
}

/// Returns the names of at most `max_count` rows that are not applied.
pub fn unapplied_rows(
    source_rows: keys::SourceRows<'_>,
    after: Option<&str>,
    max_count: usize,
) -> Result<Vec<RowName>, StoreError> {
    let mut found = Vec::new();
    keys::visit_unapplied(source_rows, after, &mut |name| {
        found.push(name);
        if found.len() < max_count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tuple(qualifiers: Qualifiers) -> Tuple {
        let key = to_key(["document", "plan", "viewer", "group", "eng", "member"]).unwrap();
        Tuple { key, qualifiers }
    }

    #[test]
    fn rows_round_trip_and_truncated_rows_are_refused() {
        let caveat = CaveatUse { name: "on_call".into(), context_json: "{}".into() };
        let limited = Qualifiers { caveat: Some(caveat), expires_at: Some(TimestampMs(u64::MAX)) };
        let tuples = vec![tuple(Qualifiers::default()), tuple(limited)];
        let reason = "why".to_owned();
        let since = TimestampMs(1 << 40);
        let states = [
            RowState::Applied(tuples.clone()),
            RowState::Unaccepted { tuples: tuples.clone(), given: Vec::new(), reason: reason.clone(), since },
            RowState::Unaccepted { tuples: tuples.clone(), given: tuples[..1].to_vec(), reason: reason.clone(), since },
            RowState::Waits { reason: reason.clone(), since },
            RowState::Failed { given: Vec::new(), reason: reason.clone(), since },
            RowState::Failed { given: tuples.clone(), reason: reason.clone(), since },
            RowState::Retried { given: Vec::new(), reason: reason.clone(), since },
            RowState::Retried { given: tuples, reason, since },
            RowState::Gone { since },
        ];
        for state in states {
            let version = RowVersion { number: 1 << 35, part: u64::MAX };
            let row = Row { round: 3, version, state, content: Vec::new() };
            let bytes = row.encode();
            assert_eq!(Row::decode(&bytes).unwrap(), row);
            for cut in 0..bytes.len() {
                assert!(Row::decode(&bytes[..cut]).is_err(), "{row:?} cut at {cut}");
            }
            let row = Row { content: b"of the connector".to_vec(), ..row };
            assert_eq!(Row::decode(&row.encode()).unwrap(), row);
        }
    }

    #[test]
    fn a_plain_row_is_small() {
        let state = RowState::Applied(vec![tuple(Qualifiers::default())]);
        let row = Row { round: 1, version: RowVersion { number: 1 << 30, part: 2 }, state, content: Vec::new() };
        let expected =
            b"\x01\x00\x01\x80\x80\x80\x80\x04\x02\x01\x08document\x04plan\x06viewer\x05group\x03eng\x06member\x00";
        assert_eq!(row.encode(), expected);
    }

    #[test]
    fn only_a_failed_row_that_gives_something_has_bytes_of_level_10() {
        let bytes = |given| {
            let state = RowState::Failed { given, reason: "why".into(), since: TimestampMs(7) };
            Row { round: 1, version: RowVersion { number: 3, part: 2 }, state, content: Vec::new() }.encode()
        };
        assert_eq!(bytes(Vec::new()), b"\x01\x03\x01\x03\x02\x07\x03why");
        let partial =
            b"\x01\x13\x01\x03\x02\x01\x08document\x04plan\x06viewer\x05group\x03eng\x06member\x00\x07\x03why";
        assert_eq!(bytes(vec![tuple(Qualifiers::default())]), partial);
    }

    #[test]
    fn no_bytes_make_it_panic() {
        bolero::check!().for_each(|bytes: &[u8]| {
            let _ = Row::decode(bytes);
        });
    }
}
