//! The PostgreSQL connector's checkpoint, in the form that the cluster stores: the WAL position up to which changes are
//! stored, and a digest of the tables' catalog entries at that position.

use serde::{Deserialize, Serialize};

use super::pgoutput::{Lsn, lsn_text, parse_lsn};
use crate::ingest::Position;

/// The position up to which a database was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(into = "Text", try_from = "Text")]
pub(super) struct DatabasePosition {
    /// All transactions that ended before this position are stored.
    pub(super) lsn: Lsn,
    /// Counts the calls that did not end with a transaction: rows of a snapshot, and parts of large transactions.
    pub(super) step: u64,
    /// The position of the last snapshot.
    pub(super) snapshot: Lsn,
    /// What the catalog said of the mapped tables when everything before was stored.
    pub(super) catalog: CatalogDigest,
    /// See [`Position::has_whole_joins`].
    pub(super) whole_joins: bool,
    /// Whether repairs are half stored. No stream brings the rest.
    pub(super) repairing: bool,
}

/// Identifies what the database's catalog says of the mapped tables. Zeros stand for unknown: earlier versions stored
/// something else.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct CatalogDigest {
    /// The tables to which the mapped names referred, by their numbers.
    pub(super) tables: u64,
    /// Everything that can change their rows, or which changes are reported.
    pub(super) entries: u64,
}

/// The same in a readable form.
#[derive(Serialize, Deserialize)]
struct Text {
    lsn: String,
    step: u64,
    snapshot: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    catalog: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    whole_joins: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    repairing: bool,
}

impl From<DatabasePosition> for Text {
    fn from(position: DatabasePosition) -> Self {
        let CatalogDigest { tables, entries } = position.catalog;
        let is_unknown = position.catalog == CatalogDigest::default();
        let catalog = if is_unknown { String::new() } else { format!("{tables:x}-{entries:x}") };
        let DatabasePosition { lsn, step, snapshot, whole_joins, repairing, .. } = position;
        Self { lsn: lsn_text(lsn), step, snapshot: lsn_text(snapshot), catalog, whole_joins, repairing }
    }
}

impl TryFrom<Text> for DatabasePosition {
    type Error = &'static str;

    fn try_from(text: Text) -> Result<Self, Self::Error> {
        let lsn = |text: &str| parse_lsn(text).ok_or("not an LSN");
        let number = |text: &str| u64::from_str_radix(text, 16).map_err(|_| "not a number");
        let catalog = match text.catalog.split_once('-') {
            None => CatalogDigest::default(),
            Some((tables, entries)) => CatalogDigest { tables: number(tables)?, entries: number(entries)? },
        };
        let Text { step, whole_joins, repairing, .. } = text;
        Ok(Self { lsn: lsn(&text.lsn)?, step, snapshot: lsn(&text.snapshot)?, catalog, whole_joins, repairing })
    }
}

impl DatabasePosition {
    /// Reads the bytes of [`Self::to_bytes`]; `None` for any others.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        serde_json::to_vec(&self).expect("texts and numbers are always JSON")
    }

    /// The position after all transactions before `end`; unchanged if `end` is not further.
    pub(super) fn at(self, end: Lsn) -> Self {
        if end > self.lsn { Self { lsn: end, step: 0, ..self } } else { self }
    }
}

impl Position for DatabasePosition {
    fn next_step(self) -> Self {
        Self { step: self.step + 1, ..self }
    }

    fn has_whole_joins(&self) -> bool {
        self.whole_joins
    }

    fn with_whole_joins(self, whole_joins: bool) -> Self {
        Self { whole_joins, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_positions_round_trip() {
        let catalog = CatalogDigest { tables: u64::MAX, entries: 1 };
        let position =
            DatabasePosition { lsn: 0x1_0000_00AB, step: 3, snapshot: 7, catalog, whole_joins: true, repairing: true };
        assert_eq!(DatabasePosition::read(&position.to_bytes()), Some(position));
        let position = DatabasePosition { lsn: position.lsn, step: 3, snapshot: 7, ..DatabasePosition::default() };
        // As earlier versions wrote it.
        let before = br#"{"lsn":"1/AB","step":3,"snapshot":"0/7","tables":"1f"}"#;
        assert_eq!(DatabasePosition::read(before), Some(position));
        let bytes = position.to_bytes();
        assert_eq!(String::from_utf8_lossy(&bytes), r#"{"lsn":"1/AB","step":3,"snapshot":"0/7"}"#);
        assert_eq!(DatabasePosition::read(&bytes), Some(position));
        for bad in ["", "{}", r#"{"lsn":"1","step":3,"snapshot":"0/7"}"#] {
            assert_eq!(DatabasePosition::read(bad.as_bytes()), None);
        }
        assert_eq!(position.at(position.lsn), position, "no place comes twice");
        assert_eq!(position.at(position.lsn + 1).step, 0);
    }
}
