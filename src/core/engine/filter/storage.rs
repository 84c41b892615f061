//! How the application's table stores ids and values, and the conversion between its spelling and the cluster's.
//!
//! Invariant: a cell has one id, which [`ColumnStorage::to_id`] gives, and no other id grants its row. Since only tests are
//! negated, a list of grants may shrink and a list of exclusions may grow without a wrong allow.

use std::collections::{BTreeMap, BTreeSet};

use super::condition::{Column, ColumnTest, Comparison, RowCondition};
use super::has_bug;
use crate::caveat::ValueType;
use crate::model::{RelationName, escape_id, unescape_id};

/// The type of a column in the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnType {
    Text,
    /// Of any width.
    Integer,
    /// The database's own type, or a string with hyphens.
    Uuid,
    /// A string of 32 hexadecimal digits.
    UuidHex,
    /// 16 bytes, in the order of the digits.
    UuidBytes,
    /// Without a time zone, in UTC.
    Timestamp,
}

/// What a request says about one column.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ColumnStorage {
    pub column_type: Option<ColumnType>,
    pub not_null: bool,
    /// Whether the cluster has the value in lower case.
    pub lower: bool,
    /// Whether the cluster has the value without surrounding spaces.
    pub trim: bool,
    /// What the cluster has before the value.
    pub prefix: String,
}

/// The columns that a request describes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableStorage {
    pub id: Option<ColumnStorage>,
    pub columns: BTreeMap<RelationName, ColumnStorage>,
}

static UNDESCRIBED: ColumnStorage =
    ColumnStorage { column_type: None, not_null: false, lower: false, trim: false, prefix: String::new() };

impl TableStorage {
    pub fn of(&self, column: &Column) -> &ColumnStorage {
        let described = match column {
            Column::Id => self.id.as_ref(),
            Column::Relation(name) | Column::Attribute(name, _) => self.columns.get(name),
        };
        described.unwrap_or(&UNDESCRIBED)
    }

    /// `condition` with the values as the table spells them, and without tests for NULL in columns that have none.
    pub(super) fn convert(&self, condition: RowCondition, escaped_ids: bool) -> RowCondition {
        condition.with_tests(&|ColumnTest { column, comparison, or_null }| {
            let storage = self.of(&column);
            let is_escaped = escaped_ids && !matches!(column, Column::Attribute(..));
            let cells = |ids: BTreeSet<String>, grants: bool| -> BTreeSet<String> {
                ids.iter().filter_map(|id| storage.to_cell(id, is_escaped, grants)).collect()
            };
            let comparison = match comparison {
                Comparison::In(ids) => Comparison::In(cells(ids, true)),
                Comparison::NotIn(ids) => Comparison::NotIn(cells(ids, false)),
                order @ Comparison::Order(..) => order,
            };
            if storage.not_null && matches!(&comparison, Comparison::NotIn(cells) if cells.is_empty()) {
                return RowCondition::Constant(true);
            }
            RowCondition::test(column, comparison, or_null && !storage.not_null)
        })
    }
}

impl ColumnStorage {
    /// The id of the cell with this text, or `None` if the text is not of the column's type.
    pub fn to_id(&self, cell: &str, is_escaped: bool) -> Option<String> {
        let cell = if self.trim { cell.trim_matches(' ') } else { cell };
        let text = match self.column_type {
            Some(ColumnType::Uuid | ColumnType::UuidHex | ColumnType::UuidBytes) => {
                with_hyphens(&uuid_digits(cell.strip_prefix("\\x").unwrap_or(cell))?)
            }
            Some(ColumnType::Integer) if !is_integer(cell) => return None,
            _ if self.lower => cell.to_lowercase(),
            _ => cell.to_owned(),
        };
        let mut id = self.prefix.clone();
        if is_escaped {
            escape_id(&text, &mut id);
        } else {
            id.push_str(&text);
        }
        Some(id)
    }

    /// What the column holds for `id`, after `trim` and `lower`; `None` if `id` matches no row. An id with faulty escapes, or a
    /// UUID in another spelling, grants nothing, and still excludes the row that it most likely means.
    fn to_cell(&self, id: &str, is_escaped: bool, grants: bool) -> Option<String> {
        let text = id.strip_prefix(self.prefix.as_str())?;
        let text =
            if is_escaped { unescape_id(text).unwrap_or_else(|| text.replace("=3D", "=")) } else { text.to_owned() };
        let cell = match self.column_type {
            Some(ColumnType::Integer) if has_bug("filter-reads-any-number") => {
                return text.parse::<i64>().ok().map(|number| number.to_string());
            }
            Some(ColumnType::Integer) if !is_integer(&text) => return None,
            Some(ColumnType::Uuid) => with_hyphens(&uuid_digits(&text)?),
            Some(ColumnType::UuidHex | ColumnType::UuidBytes) => uuid_digits(&text)?,
            Some(ColumnType::Integer | ColumnType::Text | ColumnType::Timestamp) | None => text,
        };
        (!grants || self.to_id(&cell, is_escaped).is_some_and(|own| own == id)).then_some(cell)
    }

    /// Checks that such a column can hold values of the type `of`.
    pub(super) fn check(&self, of: ValueType) -> Result<(), &'static str> {
        let fits = match self.column_type {
            None => true,
            Some(ColumnType::Timestamp) => of == ValueType::Timestamp,
            Some(ColumnType::Integer) => matches!(of, ValueType::String | ValueType::Int | ValueType::Uint),
            Some(_) => of == ValueType::String,
        };
        let is_text = of == ValueType::String && matches!(self.column_type, None | Some(ColumnType::Text));
        if !fits {
            Err("the column type cannot hold the values that the schema gives it; choose another type, or none")
        } else if (self.lower || self.trim) && !is_text {
            Err("`lower` and `trim` are only for text columns")
        } else if !self.prefix.is_empty() && of != ValueType::String {
            Err("a prefix is only for ids and strings")
        } else {
            Ok(())
        }
    }

    pub(super) fn is_plain_text(&self) -> bool {
        self.column_type == Some(ColumnType::Text) && !self.lower && !self.trim
    }

    /// A value of `column`, as a query plan has it.
    pub fn json(&self, column: &Column, value: &str) -> serde_json::Value {
        let is_number = self.column_type == Some(ColumnType::Integer);
        is_number.then(|| exact_number(value)).flatten().unwrap_or_else(|| column.json(value))
    }
}

/// An integer that no reader of JSON rounds.
pub(super) fn exact_number(text: &str) -> Option<serde_json::Value> {
    text.parse::<i64>().ok().filter(|number| number.unsigned_abs() <= 1 << 53).map(Into::into)
}

/// Whether a database prints some integer as `text`: not `007`, `+7` or `-0`.
pub(super) fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    text == "0" || (digits.starts_with(|first: char| first != '0') && digits.bytes().all(|it| it.is_ascii_digit()))
}

/// The 32 lower-case digits of a UUID, in whichever case, and with or without hyphens and braces.
pub(super) fn uuid_digits(text: &str) -> Option<String> {
    let digits = text.replace(['-', '{', '}'], "").to_ascii_lowercase();
    (digits.len() == 32 && digits.bytes().all(|it| it.is_ascii_hexdigit())).then_some(digits)
}

pub(super) fn with_hyphens(digits: &str) -> String {
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]].join("-")
}
