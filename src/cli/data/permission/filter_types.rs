//! Compares the type that the user described for each column with the type in PostgreSQL's catalog, and the description
//! of a true/false column with its values. Part of `quorate permission filter --verify`.
//!
//! A sample of rows can miss a wrong type: it may show only in another time zone, or in a row that does not exist yet.

use quorate_connect::postgres::CatalogColumn;
use quorate_core::caveat::ValueType;
use quorate_core::engine::{ColumnStorage, ColumnType};

use super::filter_description::words;
use super::filter_sample::{Row, TableColumn};

/// The usual ways to store true and false as strings.
const FLAGS: [[&str; 2]; 6] = [["y", "n"], ["1", "0"], ["t", "f"], ["yes", "no"], ["true", "false"], ["on", "off"]];

/// A column that its description does not fit.
pub(super) struct Misfit {
    pub(super) column: String,
    pub(super) problem: String,
}

/// The types as which a column can be described, the best first. `None` is no description.
fn fitting_types(column: &TableColumn, real: &CatalogColumn) -> &'static [Option<ColumnType>] {
    use ColumnType::{Boolean, Double, Integer, Text, Timestamp, TimestampTz, Uuid, UuidBytes, UuidHex};
    use ValueType::{Bool, Duration, Int, IpAddress, Uint};
    match (column.attribute.unwrap_or(ValueType::String), real.base_type.as_str()) {
        // A filter never compares these.
        (Duration | IpAddress, _) => &[None],
        (ValueType::String, "int2" | "int4" | "int8" | "numeric") => &[Some(Integer), None],
        (ValueType::String, "uuid") => &[Some(Uuid), None],
        (ValueType::String, "bytea") => &[Some(UuidBytes)],
        (ValueType::String, "array" | "json" | "jsonb") => &[],
        (ValueType::String, _) => &[Some(Text), Some(UuidHex), None],
        (Int | Uint, "int2" | "int4" | "int8" | "numeric" | "float8") => &[Some(Integer), Some(Double), None],
        (ValueType::Double, "int2" | "int4" | "int8" | "numeric" | "float8") => &[Some(Double), None],
        (Bool, "bool") => &[Some(Boolean), None],
        (Bool, "int2" | "int4" | "int8" | "numeric") => &[Some(Integer)],
        (Bool, "text" | "bit") => &[Some(Text)],
        (ValueType::Timestamp, "timestamptz") => &[Some(TimestampTz), None],
        (ValueType::Timestamp, "timestamp" | "date") => &[Some(Timestamp)],
        (Int | Uint | ValueType::Double | Bool | ValueType::Timestamp, _) => &[],
    }
}

/// Whether `column` can be described as `of`, as far as the catalog says.
pub(super) fn has_type(column: &TableColumn, of: Option<ColumnType>) -> bool {
    column.real.as_ref().is_none_or(|real| fitting_types(column, real).contains(&of))
}

/// The best type for the id's `column`; without a catalog, a string.
pub(super) fn type_of_id(column: &TableColumn) -> Option<ColumnType> {
    column.real.as_ref().and_then(|real| *fitting_types(column, real).first()?).or(Some(ColumnType::Text))
}

/// Corrects the descriptions of `columns`, and says what was wrong. Also returns the names of those that nothing fits.
pub(super) fn correct(columns: &mut [TableColumn], rows: &[Row]) -> (Vec<Misfit>, Vec<String>) {
    let (mut misfits, mut unusable) = (Vec::new(), Vec::new());
    for (at, column) in columns.iter_mut().enumerate() {
        let cells: Vec<Option<&str>> = rows.iter().map(|row| row.cells[at].as_deref()).collect();
        let mut problems = Vec::new();
        // The catalog does not know whether a view's column can be NULL.
        if column.storage.not_null && (column.real.as_ref().is_some_and(|it| it.is_nullable) || cells.contains(&None)) {
            column.storage.not_null = false;
            problems.push("it can be NULL, but is described as not-null".to_owned());
        }
        if let Err(problem) = correct_type(column, &cells, &mut problems) {
            unusable.push(column.name.clone());
            problems.push(problem);
        }
        misfits.extend(problems.into_iter().map(|problem| Misfit { column: column.name.clone(), problem }));
    }
    (misfits, unusable)
}

fn correct_type(column: &mut TableColumn, cells: &[Option<&str>], problems: &mut Vec<String>) -> Result<(), String> {
    let cells: Vec<&str> = cells.iter().flatten().copied().collect();
    let mut problem = None;
    if let Some(real) = column.real.clone().filter(|_| !has_type(column, column.storage.column_type)) {
        let Some(&column_type) = fitting_types(column, &real).first() else {
            let remedy = if column.relation.is_some() {
                "change its type, or leave it out of --columns"
            } else {
                "change its type"
            };
            return Err(format!("its type is {}, which a filter cannot compare exactly; {remedy}", real.declared_type));
        };
        let ColumnStorage { not_null, lower, trim, prefix, .. } = column.storage.clone();
        let [lower, trim] = [lower, trim].map(|is_set| is_set && column_type == Some(ColumnType::Text));
        column.storage = ColumnStorage { column_type, not_null, lower, trim, prefix, ..ColumnStorage::default() };
        problem = Some(format!("its type is {}", real.declared_type));
    }
    let lacks_values = column.storage.flag().is_some_and(|(_, [(_, yes), _])| yes.is_empty());
    let is_unread = lacks_values || cells.iter().any(|cell| column.value(cell).is_none());
    if column.attribute == Some(ValueType::Bool) && is_unread && has_type(column, Some(ColumnType::Text)) {
        if let Some([true_value, false_value]) = flag_values(&cells) {
            problem.get_or_insert_with(|| format!("it has {true_value} and {false_value} for true and false"));
            let (column_type, not_null) = (Some(ColumnType::Text), column.storage.not_null);
            column.storage =
                ColumnStorage { column_type, not_null, true_value, false_value, ..ColumnStorage::default() };
        } else if lacks_values {
            return Err(
                "it is a string; describe it with true=VALUE:false=VALUE, or leave it out of --columns".to_owned()
            );
        }
    }
    problems.extend(problem.map(|problem| format!("{problem}, so its description must be {}", words(&column.storage))));
    Ok(())
}

/// The usual pair for true and false that covers all `cells`, if there are any.
fn flag_values(cells: &[&str]) -> Option<[String; 2]> {
    let cases: [fn(&str) -> String; 3] =
        [str::to_uppercase, str::to_owned, |word| word[..1].to_uppercase() + &word[1..]];
    let mut pairs = FLAGS.iter().flat_map(|pair| cases.map(|case| pair.map(case)));
    pairs.find(|pair| !cells.is_empty() && cells.iter().all(|cell| pair.iter().any(|it| it == cell)))
}
