//! Types that describe a *source*: a database or topic whose rows a connector turns into relationships. Has the names
//! and versions of rows, the connector's status report (*findings*), and the *maximum silence*: how long the source may
//! go without being known to be current, before queries that depend on it fail.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Error, ErrorCode, RelationName, Revision, SourceName, TimestampMs, TypeName, limits};

/// A relation of an object type: `folder#parent`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TypeRelation {
    pub object_type: TypeName,
    pub relation: RelationName,
}

impl fmt::Display for TypeRelation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.object_type, self.relation)
    }
}

/// The maximum silence of a source, and how much of it has passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilenceLimit {
    pub source: SourceName,
    /// The relations that the source owns.
    pub relations: Vec<TypeRelation>,
    pub max_silence_ms: u64,
    /// When the source was last known to be current, or else when the limit was first set; by the cluster's time.
    pub counted_from: TimestampMs,
    /// The entry that ended the last silence beyond the limit.
    pub resumed_at: Revision,
}

impl SilenceLimit {
    /// The source that stands for whatever a read-only store is a copy of.
    const OF_COPY: &str = "primary-store";

    /// The limit of a read-only store. It names no relation, since it holds for all.
    pub fn of_copy(max_silence_ms: u64, counted_from: TimestampMs) -> Self {
        let source = SourceName::new(Self::OF_COPY).expect("letters and a hyphen");
        Self { source, relations: Vec::new(), max_silence_ms, counted_from, resumed_at: Revision::ZERO }
    }

    /// Whether this is the limit of a read-only store, as its nodes have it.
    pub fn is_of_copy(&self) -> bool {
        self.relations.is_empty() && self.names_primary()
    }

    /// The same, also for an enforcement point, which is sent the relations that it follows.
    pub fn names_primary(&self) -> bool {
        self.source.as_str() == Self::OF_COPY
    }

    /// When queries begin to fail, unless the connector reports again.
    pub fn deadline(&self) -> TimestampMs {
        TimestampMs(self.counted_from.0.saturating_add(self.max_silence_ms))
    }

    pub fn is_exceeded(&self, now: TimestampMs) -> bool {
        now >= self.deadline()
    }
}

/// The version of a row's state. Of two states, the one with the higher version is newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct RowVersion {
    /// The position in the source's history, such as the end of a commit.
    pub number: u64,
    /// The number of the change at that position.
    pub part: u64,
}

/// The name of a row: its table, and its key in the table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RowName(String);

impl RowName {
    const DIVIDER: char = '\0';

    pub fn new(table: &str, key: &str) -> Result<Self, Error> {
        let refuse = |message: String| Err(Error::new(ErrorCode::InvalidArgument, message));
        if table.len() > limits::ROW_TABLE_BYTES || table.contains(Self::DIVIDER) {
            let limit = limits::ROW_TABLE_BYTES;
            return refuse(format!("a table has a name that is longer than {limit} bytes, or has a NUL byte"));
        }
        if !(1..=limits::ROW_KEY_BYTES).contains(&key.len()) {
            let bytes = key.len();
            let limit = limits::ROW_KEY_BYTES;
            return refuse(format!("a row of the table {table:?} has a key of {bytes} bytes; use 1 to {limit}"));
        }
        let mut name = String::with_capacity(table.len() + 1 + key.len());
        name.extend([table, "\0", key]);
        Ok(Self(name))
    }

    /// Restores a stored name; `None` if `text` is not one.
    pub fn kept(text: &str) -> Option<Self> {
        text.contains(Self::DIVIDER).then(|| Self(text.to_owned()))
    }

    /// The name as it is stored. Sorted by it, the rows of a table stand together.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn table(&self) -> &str {
        self.0.split_once(Self::DIVIDER).map_or("", |(table, _)| table)
    }

    pub fn key(&self) -> &str {
        self.0.split_once(Self::DIVIDER).map_or(&self.0, |(_, key)| key)
    }
}

impl fmt::Display for RowName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.table(), self.key())
    }
}

/// What a connector found out about its source, for people and alerts. Nothing here decides what is applied.
///
/// It is kept within the source's read position, if that is a JSON object. So it is stored with each position, and neither
/// the log nor the state has a record of its own for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceFindings {
    /// When the last comparison of all rows ended, in milliseconds since 1970; 0 if there was none.
    pub compared_at: u64,
    pub compared_rows: u64,
    /// How many of them were not as in the source, and were repaired.
    pub differences: u64,
    /// Rows that the source does not have any more, and relationships that never came from it, which go only after somebody
    /// has confirmed it.
    pub unconfirmed: u64,
    /// Whether the source cannot be read, and nobody has confirmed yet that it has sent everything.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
}

impl SourceFindings {
    const FIELD: &str = "findings";

    /// The findings stored in a read position; empty if the position has none.
    pub fn of(position: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct Position {
            #[serde(default)]
            findings: SourceFindings,
        }
        serde_json::from_slice(position).map_or_else(|_| Self::default(), |Position { findings }| findings)
    }

    /// Stores the findings in a read position, replacing earlier findings. Returns the position unchanged if it is not a JSON
    /// object or would become too long.
    pub fn within(self, position: Vec<u8>) -> Vec<u8> {
        let Ok(mut fields) = serde_json::from_slice::<serde_json::Map<String, serde_json::Value>>(&position) else {
            return position;
        };
        fields.remove(Self::FIELD);
        if self != Self::default()
            && let Ok(findings) = serde_json::to_value(self)
        {
            fields.insert(Self::FIELD.to_owned(), findings);
        }
        serde_json::to_vec(&fields)
            .ok()
            .filter(|bytes| bytes.len() <= limits::SOURCE_POSITION_BYTES)
            .unwrap_or(position)
    }
}

/// Whether `gone` of `all` rows of a source may be removed without a query: up to 5 % of them; and up to five rows, if
/// more than half remain, since 5 % of a small source is less than a row.
pub fn may_remove_rows(gone: u64, all: u64) -> bool {
    const FEW: u64 = 5;
    gone.saturating_mul(20) <= all || (gone <= FEW && gone * 2 < all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_rows_of_a_small_source_may_be_removed() {
        for (gone, all, may) in
            [(0, 0, true), (1, 1, false), (1, 2, false), (1, 3, true), (1, 10, true), (4, 10, true), (5, 10, false)]
        {
            assert_eq!(may_remove_rows(gone, all), may, "{gone} of {all}");
        }
        for (gone, all, may) in [(6, 100, false), (5, 100, true), (50, 1_000, true), (51, 1_000, false)] {
            assert_eq!(may_remove_rows(gone, all), may, "{gone} of {all}");
        }
    }

    #[test]
    fn findings_are_stored_inside_a_json_read_position() {
        let findings =
            SourceFindings { compared_at: 1 << 41, compared_rows: 7, differences: 2, unconfirmed: 1, incomplete: true };
        let with = findings.within(br#"{"lsn":"0/1","step":3}"#.to_vec());
        assert_eq!(SourceFindings::of(&with), findings);
        assert_eq!(SourceFindings::default().within(with), br#"{"lsn":"0/1","step":3}"#);
        for other in [&b""[..], b"\x00\x01", b"[1]", b"17"] {
            assert_eq!(findings.within(other.to_vec()), other);
            assert_eq!(SourceFindings::of(other), SourceFindings::default());
        }
        let long = format!(r#"{{"a":"{}"}}"#, "x".repeat(limits::SOURCE_POSITION_BYTES - 10)).into_bytes();
        assert_eq!(findings.within(long.clone()), long);
    }

    #[test]
    fn a_row_has_a_table_and_a_key() {
        let row = RowName::new("public.members", "[1,\"a\0b\"]").unwrap();
        assert_eq!((row.table(), row.key()), ("public.members", "[1,\"a\0b\"]"));
        assert_eq!(RowName::kept(row.as_str()), Some(row));
        assert_eq!(RowName::kept("x"), None);
        let long = "k".repeat(limits::ROW_KEY_BYTES + 1);
        for (table, key) in [("a\0b", "1"), ("a", ""), ("a", &long), (&long, "1")] {
            assert_eq!(RowName::new(table, key).unwrap_err().code, ErrorCode::InvalidArgument, "{table:?}");
        }
        assert!(RowName::new("", "1").unwrap() < RowName::new("a", "0").unwrap());
    }

    #[test]
    fn the_higher_version_is_the_newer_one() {
        let version = |number, part| RowVersion { number, part };
        assert!(version(1, u64::MAX) < version(2, 0) && version(2, 0) < version(2, 1));
    }
}
