//! Parses the column descriptions of `quorate permission filter`, such as `parent=folder_id:integer:not-null`, and
//! formats corrected ones as advice. A description says how the application's table stores a relation or an attribute.

use std::collections::BTreeSet;

use quorate_core::engine::{ColumnStorage, ColumnType};
use quorate_core::model::RelationName;
use quorate_core::text_encoding::shell_word;
use quorate_validation::text_format::relationship_syntax::parse_relation;
use quorate_wire::quorate::v1::FilterColumn;
use quorate_wire::quorate::v1::filter_column::Type;

use super::filter_sample::TableColumn;
use super::filter_types::type_of_id;

/// The names that databases have for the types, beside those of the API.
const ALIASES: [(Type, &str); 6] = [
    (Type::Text, "varchar char character character-varying nvarchar bpchar citext string enum"),
    (Type::Integer, "int int2 int4 int8 tinyint smallint mediumint bigint smallserial serial bigserial"),
    (Type::Double, "double-precision float8 numeric decimal"),
    (Type::Boolean, "bool bit"),
    (Type::Timestamp, "datetime date timestamp-without-time-zone"),
    (Type::Timestamptz, "timestamp-with-time-zone"),
];

#[derive(Debug, Clone)]
pub(super) struct ColumnArg {
    pub(super) relation: RelationName,
    /// The name in the table, if it differs.
    pub(super) name: Option<String>,
    pub(super) description: Option<FilterColumn>,
}

/// The value of one `--columns`.
#[derive(Debug, Clone)]
pub(super) struct ColumnList(pub(super) Vec<ColumnArg>);

pub(super) fn parse_columns(text: &str) -> Result<ColumnList, String> {
    // The comma of `numeric(10,2)` separates no columns.
    let mut is_in_parentheses = false;
    let is_separator = |character: char| {
        is_in_parentheses = character == '(' || (is_in_parentheses && character != ')');
        character == ',' && !is_in_parentheses
    };
    let columns: Vec<ColumnArg> = text.split(is_separator).map(parse_column).collect::<Result<_, _>>()?;
    let mut named = BTreeSet::new();
    match columns.iter().find(|column| !named.insert(column.relation.clone())) {
        Some(column) => Err(format!("it names `{}` twice", column.relation)),
        None => Ok(ColumnList(columns)),
    }
}

/// `RELATION[=NAME][:DESCRIPTION]`
fn parse_column(text: &str) -> Result<ColumnArg, String> {
    let (text, description) = text.split_once(':').map_or((text, None), |(text, words)| (text, Some(words)));
    let (relation, name) =
        text.split_once('=').map_or((text, None), |(relation, name)| (relation, Some(name.to_owned())));
    let relation = parse_relation(relation).map_err(|error| error.to_string())?;
    Ok(ColumnArg { relation, name, description: description.map(parse_description).transpose()? })
}

pub(super) fn parse_description(text: &str) -> Result<FilterColumn, String> {
    let mut column = FilterColumn::default();
    for word in text.split(':') {
        match (word, word.split_once('='), parse_type(word)) {
            ("not-null", ..) => column.not_null = true,
            ("lower", ..) => column.lower = true,
            ("trim", ..) => column.trim = true,
            (_, Some(("prefix", prefix)), _) if column.prefix.is_empty() => column.prefix = prefix.to_owned(),
            (_, Some(("true", cell)), _) if column.true_value.is_empty() => column.true_value = cell.to_owned(),
            (_, Some(("false", cell)), _) if column.false_value.is_empty() => column.false_value = cell.to_owned(),
            (_, None, Some(column_type)) if column.r#type == 0 => column.set_type(column_type),
            _ => {
                return Err(format!(
                    "unexpected {word:?}; use at most one of text, integer, double, boolean, uuid, uuid-hex, uuid-bytes, \
                     timestamp and timestamptz, and not-null, trim, lower, prefix=TEXT, true=VALUE or false=VALUE, separated \
                     by colons"
                ));
            }
        }
    }
    if column.r#type == 0 && !column.true_value.is_empty() {
        column.set_type(Type::Text);
    }
    Ok(column)
}

/// Ignores a length, as in `VARCHAR(36)` or `timestamp(3) with time zone`.
fn parse_type(word: &str) -> Option<Type> {
    let around_length = word.split_once('(').and_then(|(before, rest)| Some([before, rest.split_once(')')?.1]));
    let name = around_length.map_or_else(|| word.to_owned(), |parts| parts.concat());
    let name = name.to_lowercase().replace([' ', '_'], "-");
    let alias = ALIASES.iter().find(|(_, names)| names.split(' ').any(|it| it == name)).map(|(of, _)| *of);
    alias.or_else(|| Type::from_str_name(&format!("TYPE_{}", name.to_uppercase().replace('-', "_"))))
}

/// The words for `storage`; none if it says nothing.
pub(super) fn words(storage: &ColumnStorage) -> String {
    let type_name = storage.column_type.map(|of| match of {
        ColumnType::Text => "text",
        ColumnType::Integer => "integer",
        ColumnType::Uuid => "uuid",
        ColumnType::UuidHex => "uuid-hex",
        ColumnType::UuidBytes => "uuid-bytes",
        ColumnType::Timestamp => "timestamp",
        ColumnType::TimestampTz => "timestamptz",
        ColumnType::Boolean => "boolean",
        ColumnType::Double => "double",
    });
    let switches = [("not-null", storage.not_null), ("trim", storage.trim), ("lower", storage.lower)];
    let switches = switches.into_iter().filter_map(|(word, is_set)| is_set.then_some(word));
    let values = [("prefix", &storage.prefix), ("true", &storage.true_value), ("false", &storage.false_value)];
    let values =
        values.into_iter().filter(|(_, value)| !value.is_empty()).map(|(word, value)| format!("{word}={value}"));
    type_name.into_iter().chain(switches).map(str::to_owned).chain(values).collect::<Vec<_>>().join(":")
}

/// The flags that turn the columns of a request into the `right` ones, each with the id first. A flag has its whole value, so
/// it replaces the earlier flag.
pub(super) fn flags(given: &[TableColumn], right: &[TableColumn]) -> Option<String> {
    let ((given_id, given), (id, right)) = (given.split_first()?, right.split_first()?);
    let mut flags = Vec::new();
    if id.storage != given_id.storage {
        // The flag needs a value.
        let bare = ColumnStorage { column_type: type_of_id(id), ..ColumnStorage::default() };
        let storage = if id.storage == ColumnStorage::default() { &bare } else { &id.storage };
        flags.push(format!("--id-type {}", shell_word(&words(storage))));
    }
    let argument = |column: &TableColumn| {
        let (relation, description) = (column.relation.as_deref().unwrap_or_default(), words(&column.storage));
        let name = if relation == column.name { String::new() } else { format!("={}", column.name) };
        format!("{relation}{name}{}{description}", if description.is_empty() { "" } else { ":" })
    };
    let [given, right] = [given, right].map(|columns| columns.iter().map(argument).collect::<Vec<_>>().join(","));
    flags.extend((given != right && !right.is_empty()).then(|| format!("--columns {}", shell_word(&right))));
    flags.extend((id.escaped && !given_id.escaped).then(|| "--escaped-ids".to_owned()));
    (!flags.is_empty()).then(|| flags.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_is_read_with_the_usual_names_of_types_and_written_with_one() {
        for (text, expected) in [
            ("VARCHAR(36):lower:not-null", "text:not-null:lower"),
            ("bigint:prefix=doc_", "integer:prefix=doc_"),
            ("timestamp(3) with time zone", "timestamptz"),
            ("timestamptz", "timestamptz"),
            ("datetime(6)", "timestamp"),
            ("double precision", "double"),
            ("bool", "boolean"),
            ("uuid_hex", "uuid-hex"),
            ("true=Y:false=N", "text:true=Y:false=N"),
            ("smallint:false=0:true=-1", "integer:true=-1:false=0"),
        ] {
            let read = |text| quorate_convert::to_column_storage(&parse_description(text).expect(text)).expect(text);
            assert_eq!((words(&read(text)).as_str(), read(expected)), (expected, read(text)));
        }
        assert_eq!(parse_columns("weight:numeric(10,2),owner").expect("two columns").0.len(), 2);
        for text in ["real", "text:uuid", "true=Y:true=J", "varchar(", ""] {
            parse_description(text).expect_err(text);
        }
    }
}
