//! Converts the ids and values of a database filter between the cluster's form and the form in the application's table,
//! which may store an id as an integer or a UUID, or without a prefix.
//!
//! Invariant: a cell has one id, which [`ColumnStorage::to_id`] gives, and no other id grants its row. A filter negates
//! only tests of single columns, so a list of grants may shrink and a list of exclusions may grow without a wrong
//! allow. A ban of an id that the column should not have stays in the condition: the column may have that id all the
//! same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use super::condition::{Column, ColumnTest, Comparison, RowCondition};
use crate::caveat::ValueType;
use crate::model::{RelationName, escape_id, unescape_id};
use crate::mutant::Mutant;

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
    TimestampTz,
    Boolean,
    /// Or a decimal.
    Double,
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
    /// How a column of strings or integers stores a flag; empty if the request does not say.
    pub true_value: String,
    pub false_value: String,
}

/// The columns that a request describes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableStorage {
    pub id: Option<ColumnStorage>,
    pub columns: BTreeMap<RelationName, ColumnStorage>,
}

static UNDESCRIBED: LazyLock<ColumnStorage> = LazyLock::new(ColumnStorage::default);

impl TableStorage {
    pub fn of(&self, column: &Column) -> &ColumnStorage {
        let described = match column {
            Column::Id => self.id.as_ref(),
            Column::Relation(name) | Column::Attribute(name, _) => self.columns.get(name),
        };
        described.unwrap_or(&UNDESCRIBED)
    }

    /// `condition` with the values as the table spells them.
    pub(super) fn convert(&self, condition: RowCondition, escaped_ids: bool) -> RowCondition {
        condition.with_tests(&|ColumnTest { column, comparison, or_null }| {
            let storage = self.of(&column);
            let or_null = or_null && !storage.not_null;
            if let (Column::Attribute(name, ValueType::Bool), Some((of, spellings))) = (&column, storage.flag()) {
                let is_wanted = |flag: &bool| match &comparison {
                    Comparison::In(flags) => flags.contains(&flag.to_string()),
                    Comparison::NotIn(flags) => !flags.contains(&flag.to_string()),
                    Comparison::Order(..) => false,
                };
                let cells = spellings.into_iter().filter(|(flag, _)| is_wanted(flag)).map(|(_, cell)| cell.to_owned());
                return RowCondition::test(
                    Column::Attribute(name.clone(), of),
                    Comparison::In(cells.collect()),
                    or_null,
                );
            }
            let is_escaped = escaped_ids && !matches!(column, Column::Attribute(..));
            let cells = |ids: BTreeSet<String>, grants: bool| -> BTreeSet<String> {
                ids.iter().filter_map(|id| storage.to_cell(id, is_escaped, grants)).collect()
            };
            let comparison = match comparison {
                Comparison::In(ids) => Comparison::In(cells(ids, true)),
                Comparison::NotIn(ids) => Comparison::NotIn(cells(ids, false)),
                order @ Comparison::Order(..) => order,
            };
            RowCondition::test(column, comparison, or_null)
        })
    }

    /// A converted `condition` for readers that refuse what a column's type rules out, as ORMs do: without tests for NULL in
    /// columns that have none, and without bans of ids that are no integers or no UUIDs. If `uuids_are_strings`, the latter stay.
    pub fn within_types(&self, condition: RowCondition, uuids_are_strings: bool) -> RowCondition {
        condition.with_tests(&|ColumnTest { column, mut comparison, or_null }| {
            let storage = self.of(&column);
            if let Comparison::NotIn(cells) = &mut comparison {
                let takes_any = uuids_are_strings && storage.column_type != Some(ColumnType::Integer);
                cells.retain(|cell| takes_any || storage.can_hold(cell));
                if storage.not_null && cells.is_empty() {
                    return RowCondition::Constant(true);
                }
            }
            RowCondition::test(column, comparison, or_null)
        })
    }
}

impl ColumnStorage {
    /// The id of the cell with this text, or `None` if the text is not of the column's type.
    pub fn to_id(&self, cell: &str, is_escaped: bool) -> Option<String> {
        let cell = if self.trim { cell.trim_matches(' ') } else { cell };
        let text = match self.column_type {
            Some(ColumnType::Uuid | ColumnType::UuidHex | ColumnType::UuidBytes) => {
                with_hyphens(&uuid_digits(cell.strip_prefix("\\x").or(cell.strip_prefix("0x")).unwrap_or(cell))?)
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
            Some(ColumnType::Integer) if Mutant::FilterReadsAnyNumber.is_on() => {
                return text.parse::<i64>().ok().map(|number| number.to_string());
            }
            _ if !self.can_hold(&text) => text,
            Some(ColumnType::Uuid) => with_hyphens(&uuid_digits(&text)?),
            Some(ColumnType::UuidHex | ColumnType::UuidBytes) => uuid_digits(&text)?,
            Some(_) | None => text,
        };
        (!grants || self.to_id(&cell, is_escaped).is_some_and(|own| own == id)).then_some(cell)
    }

    /// Whether `cell` is of the column's type, as far as that is a type of ids.
    pub(super) fn can_hold(&self, cell: &str) -> bool {
        match self.column_type {
            Some(ColumnType::Integer) => is_integer(cell),
            Some(ColumnType::Uuid | ColumnType::UuidHex | ColumnType::UuidBytes) => uuid_digits(cell).is_some(),
            Some(_) | None => true,
        }
    }

    /// For a flag that is stored as a string or an integer: that type, and the cell for each value.
    pub fn flag(&self) -> Option<(ValueType, [(bool, &str); 2])> {
        let spellings = [(true, self.true_value.as_str()), (false, self.false_value.as_str())];
        match self.column_type? {
            ColumnType::Text => Some((ValueType::String, spellings)),
            ColumnType::Integer if !self.names_flag_values() => Some((ValueType::Int, [(true, "1"), (false, "0")])),
            ColumnType::Integer => Some((ValueType::Int, spellings)),
            _ => None,
        }
    }

    fn names_flag_values(&self) -> bool {
        !self.true_value.is_empty() || !self.false_value.is_empty()
    }

    /// Checks that such a column can hold values of the type `of`.
    pub(super) fn check(&self, of: ValueType) -> Result<(), &'static str> {
        let fits = match self.column_type {
            None => true,
            Some(ColumnType::Timestamp | ColumnType::TimestampTz) => of == ValueType::Timestamp,
            Some(ColumnType::Boolean) => of == ValueType::Bool,
            Some(ColumnType::Double) => matches!(of, ValueType::Double | ValueType::Int | ValueType::Uint),
            Some(ColumnType::Integer) => {
                matches!(of, ValueType::String | ValueType::Int | ValueType::Uint | ValueType::Bool)
            }
            Some(ColumnType::Text) => matches!(of, ValueType::String | ValueType::Bool),
            Some(ColumnType::Uuid | ColumnType::UuidHex | ColumnType::UuidBytes) => of == ValueType::String,
        };
        let is_text = self.column_type.map_or(of == ValueType::String, |it| it == ColumnType::Text);
        let flag = self.flag().filter(|_| of == ValueType::Bool).map(|(_, cells)| cells.map(|(_, cell)| cell));
        let is_cell = |cell: &str| !cell.is_empty() && self.can_hold(cell);
        if !fits {
            Err("the column type cannot hold the values that the schema gives it; choose another type, or none")
        } else if (self.lower || self.trim) && !is_text {
            Err("`lower` and `trim` are only for text columns")
        } else if !self.prefix.is_empty() && of != ValueType::String {
            Err("a prefix is only for ids and strings")
        } else if flag.is_none() && self.names_flag_values() {
            // A node of version 1.1 ignores the values, but refuses these types for a flag.
            Err("values for true and false are only for a `bool` attribute, and need the type text or integer")
        } else if flag.is_some_and(|[yes, no]| yes == no || !is_cell(yes) || !is_cell(no)) {
            Err("give two different values of the column's type for true and false, such as `true=Y:false=N`")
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
