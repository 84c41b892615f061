//! Decodes the messages of `pgoutput`, PostgreSQL's own plugin for logical replication (protocol version 1: whole
//! transactions, in the order of their commits, without those that were rolled back).

use super::error::PostgresError;
use crate::row::ColumnValue;

/// A position in the server's log.
pub type Lsn = u64;

/// The most columns that a table of PostgreSQL has, with room to spare.
const MAX_COLUMNS: u16 = 2_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    /// A transaction begins. Its commit is at `commit`.
    Begin {
        commit: Lsn,
        /// The time of the commit, in microseconds since 2000.
        time: i64,
    },
    Commit {
        /// The position after its last record.
        end: Lsn,
    },
    /// The transaction was replicated from this origin.
    Origin(String),
    /// The definition of a table from now on.
    Relation(Relation),
    Insert {
        relation: u32,
        new: Vec<ColumnValue>,
    },
    /// `old` is the row before the change, if its key changed or the table sends whole rows.
    Update {
        relation: u32,
        old: Option<OldRow>,
        new: Vec<ColumnValue>,
    },
    Delete {
        relation: u32,
        old: OldRow,
    },
    Truncate {
        relations: Vec<u32>,
    },
    /// A type that is not built in, before the first table that has it.
    Type {
        id: u32,
        /// The name of the server's own type that it is, or that is behind a domain; empty for any other type.
        name: String,
    },
    /// A message of an application: irrelevant here.
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum OldRow {
    /// Only the columns of the replica identity have values.
    Key(Vec<ColumnValue>),
    /// The table has REPLICA IDENTITY FULL.
    Row(Vec<ColumnValue>),
}

/// A table as the server describes it before its first change, and after each ALTER TABLE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Relation {
    pub(super) id: u32,
    pub(super) schema: String,
    pub(super) name: String,
    /// `d` for the primary key, `i` for an index, `f` for all columns, `n` for nothing.
    pub(super) identity: u8,
    pub(super) columns: Vec<RelationColumn>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RelationColumn {
    pub(super) name: String,
    pub(super) type_id: u32,
    /// Whether it belongs to the replica identity.
    pub(super) is_key: bool,
}

/// Reads the fields of a message from the front.
struct Fields<'b>(&'b [u8]);

type Read<T> = Result<T, PostgresError>;

const CUT_OFF: PostgresError = PostgresError::Protocol("a message of pgoutput is cut off");

impl<'b> Fields<'b> {
    fn bytes<const N: usize>(&mut self) -> Read<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(CUT_OFF)?;
        self.0 = rest;
        Ok(*bytes)
    }

    fn byte(&mut self) -> Read<u8> {
        self.bytes().map(|[byte]| byte)
    }

    fn short(&mut self) -> Read<u16> {
        self.bytes().map(u16::from_be_bytes)
    }

    fn number(&mut self) -> Read<u32> {
        self.bytes().map(u32::from_be_bytes)
    }

    fn long(&mut self) -> Read<u64> {
        self.bytes().map(u64::from_be_bytes)
    }

    fn slice(&mut self, bytes: usize) -> Read<&'b [u8]> {
        let (slice, rest) = self.0.split_at_checked(bytes).ok_or(CUT_OFF)?;
        self.0 = rest;
        Ok(slice)
    }

    /// A text that ends with a zero byte.
    fn text(&mut self) -> Read<String> {
        let end = self.0.iter().position(|byte| *byte == 0).ok_or(CUT_OFF)?;
        let text = String::from_utf8_lossy(self.slice(end)?).into_owned();
        self.byte()?;
        Ok(text)
    }

    fn columns(&mut self) -> Read<u16> {
        let count = self.short()?;
        if count > MAX_COLUMNS { Err(PostgresError::Protocol("a table has too many columns")) } else { Ok(count) }
    }

    fn row(&mut self) -> Read<Vec<ColumnValue>> {
        let count = self.columns()?;
        (0..count).map(|_| self.value()).collect()
    }

    fn value(&mut self) -> Read<ColumnValue> {
        match self.byte()? {
            b'n' => Ok(ColumnValue::Null),
            b'u' => Ok(ColumnValue::Unchanged),
            b't' => {
                let bytes = self.number()? as usize;
                Ok(ColumnValue::Text(String::from_utf8_lossy(self.slice(bytes)?).into_owned()))
            }
            _ => Err(PostgresError::Protocol("a value is of an unknown kind")),
        }
    }

    fn old(&mut self, kind: u8) -> Read<OldRow> {
        match kind {
            b'K' => self.row().map(OldRow::Key),
            b'O' => self.row().map(OldRow::Row),
            _ => Err(PostgresError::Protocol("an old row is of an unknown kind")),
        }
    }

    fn new_row(&mut self) -> Read<Vec<ColumnValue>> {
        match self.byte()? {
            b'N' => self.row(),
            _ => Err(PostgresError::Protocol("a new row is missing")),
        }
    }

    fn relation(&mut self) -> Read<Relation> {
        let id = self.number()?;
        let schema = self.text()?;
        let name = self.text()?;
        let identity = self.byte()?;
        let count = self.columns()?;
        let column = |_| {
            let flags = self.byte()?;
            let name = self.text()?;
            let type_id = self.number()?;
            self.number()?;
            Ok(RelationColumn { name, type_id, is_key: flags & 1 == 1 })
        };
        let columns = (0..count).map(column).collect::<Read<_>>()?;
        // An empty name stands for pg_catalog.
        Ok(Relation { id, schema, name, identity, columns })
    }
}

pub(super) fn decode(bytes: &[u8]) -> Read<Message> {
    let mut fields = Fields(bytes);
    Ok(match fields.byte()? {
        b'B' => Message::Begin { commit: fields.long()?, time: fields.bytes().map(i64::from_be_bytes)? },
        b'C' => {
            fields.byte()?;
            fields.long()?;
            Message::Commit { end: fields.long()? }
        }
        b'O' => {
            fields.long()?;
            Message::Origin(fields.text()?)
        }
        b'R' => Message::Relation(fields.relation()?),
        b'I' => Message::Insert { relation: fields.number()?, new: fields.new_row()? },
        b'U' => {
            let relation = fields.number()?;
            let old = match fields.0.first() {
                Some(b'N') => None,
                _ => {
                    let kind = fields.byte()?;
                    Some(fields.old(kind)?)
                }
            };
            Message::Update { relation, old, new: fields.new_row()? }
        }
        b'D' => {
            let relation = fields.number()?;
            let kind = fields.byte()?;
            Message::Delete { relation, old: fields.old(kind)? }
        }
        b'T' => {
            let count = fields.number()?;
            fields.byte()?;
            // Each number takes four bytes, so a wrong count ends in an error before it can exhaust the memory.
            Message::Truncate { relations: (0..count).map(|_| fields.number()).collect::<Read<_>>()? }
        }
        b'Y' => {
            // The server's own types have an empty schema.
            let id = fields.number()?;
            let schema = fields.text()?;
            let name = fields.text()?;
            Message::Type { id, name: if schema.is_empty() { name } else { String::new() } }
        }
        b'M' => Message::Other,
        _ => return Err(PostgresError::Protocol("a message of pgoutput is of an unknown kind")),
    })
}

/// What the server sends during replication.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReplicationMessage<'b> {
    /// A message of the plugin.
    Data(&'b [u8]),
    /// Everything before `end` was sent. `wants_answer` if the server waits for a confirmation.
    KeepAlive { end: Lsn, wants_answer: bool },
}

impl<'b> ReplicationMessage<'b> {
    pub(super) fn read(bytes: &'b [u8]) -> Read<Self> {
        let mut fields = Fields(bytes);
        match fields.byte()? {
            b'w' => {
                fields.slice(24)?;
                Ok(Self::Data(fields.0))
            }
            b'k' => {
                let end = fields.long()?;
                fields.long()?;
                Ok(Self::KeepAlive { end, wants_answer: fields.byte()? == 1 })
            }
            _ => Err(PostgresError::Protocol("a message of the replication is of an unknown kind")),
        }
    }
}

/// Confirms to the server that everything before `stored` is stored, so that the server may discard it. With `asks`, the
/// server answers with [`ReplicationMessage::KeepAlive`].
pub(super) fn confirmation(stored: Lsn, asks: bool) -> Vec<u8> {
    let mut bytes = vec![b'r'];
    // The positions written, flushed and applied.
    for _ in 0..3 {
        bytes.extend_from_slice(&stored.to_be_bytes());
    }
    // The local time, which the server only shows in a view.
    bytes.extend_from_slice(&[0; 8]);
    bytes.push(u8::from(asks));
    bytes
}

/// `0/16B3748`, as PostgreSQL writes it.
pub fn lsn_text(lsn: Lsn) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn & 0xFFFF_FFFF)
}

/// The end of the record before `lsn`. The server may report the position after the next page's header instead.
pub fn end_of_record(lsn: Lsn) -> Lsn {
    const PAGE: Lsn = 8_192;
    const LONGEST_HEADER: Lsn = 40;
    let into_page = lsn % PAGE;
    if into_page <= LONGEST_HEADER { lsn - into_page } else { lsn }
}

/// Reads `0/16B3748`.
pub fn parse_lsn(text: &str) -> Option<Lsn> {
    let (high, low) = text.trim().split_once('/')?;
    let part = |digits: &str| (1..=8).contains(&digits.len()).then(|| u32::from_str_radix(digits, 16).ok()).flatten();
    Some(u64::from(part(high)?) << 32 | u64::from(part(low)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_read_back_as_written() {
        for (text, lsn) in [("0/16B3748", 0x16B_3748), ("1/0", 1 << 32), ("FFFFFFFF/FFFFFFFF", u64::MAX)] {
            assert_eq!((parse_lsn(text), lsn_text(lsn).as_str()), (Some(lsn), text));
        }
        for bad in ["", "1", "/", "1/", "0/123456789", "g/0", "-1/0"] {
            assert_eq!(parse_lsn(bad), None, "{bad}");
        }
        for (given, end) in [(0x2018, 0x2000), (0x2028, 0x2000), (0x2000, 0x2000), (0x2030, 0x2030), (0x1FF8, 0x1FF8)] {
            assert_eq!(end_of_record(given), end);
        }
    }

    #[test]
    fn a_stored_position_is_confirmed_as_written_flushed_and_applied() {
        for asks in [false, true] {
            let message = confirmation(0x0102, asks);
            let expected = (34, b'r', &[1, 2][..], u8::from(asks));
            assert_eq!((message.len(), message[0], &message[23..25], message[33]), expected);
        }
    }
}
