//! A condition as SQL with parameters.
//!
//! Invariant: no id and no other value is ever text of the statement, except `TRUE` and `FALSE`. Each parameter is a text, which
//! every driver can bind and none rounds; a list is one parameter. Texts are compared by bytes, whatever the column's collation.

use std::collections::BTreeSet;

use super::columns::ColumnNames;
use super::condition::{Column, ColumnTest, Comparison, Order, RowCondition};
use crate::caveat::ValueType;

/// A database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SqlDialect {
    /// PostgreSQL.
    Postgresql,
    /// MySQL 8, and MariaDB from 10.6.
    Mysql,
    /// SQLite from 3.38.
    Sqlite,
}

/// How a driver marks a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placeholder {
    /// `$1`
    Numbered,
    /// `?`
    QuestionMark,
    /// `%s`
    PercentS,
}

/// How to write a condition.
#[derive(Debug, Clone, Copy)]
pub struct SqlOptions {
    /// The database.
    pub dialect: SqlDialect,
    /// `None` for that of the database itself.
    pub placeholder: Option<Placeholder>,
    /// Whether ids are compared by the type and the collation of their columns, not as bytes.
    pub native_ids: bool,
}

/// A condition for `WHERE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sql {
    /// An expression that can stand beside `AND`.
    pub condition: String,
    /// Its parameters, in order.
    pub parameters: Vec<String>,
}

impl Sql {
    /// Writes `condition` for a table whose columns have these `names`.
    pub fn new(condition: RowCondition, names: &ColumnNames, options: SqlOptions) -> Self {
        // PostgreSQL has no text with a NUL, and refuses one. SQLite may read only what is before it, and let other rows pass.
        let condition = condition.with_lists(&|_, mut values, pass| {
            if options.dialect == SqlDialect::Postgresql || (options.dialect == SqlDialect::Sqlite && pass) {
                values.retain(|value| !value.contains('\0'));
            }
            values
        });
        let mut writer = Writer { names, options, parameters: Vec::new() };
        Self { condition: writer.condition(&condition), parameters: writer.parameters }
    }
}

struct Writer<'a> {
    names: &'a ColumnNames,
    options: SqlOptions,
    parameters: Vec<String>,
}

impl Writer<'_> {
    fn condition(&mut self, condition: &RowCondition) -> String {
        let (parts, operator) = match condition {
            RowCondition::Constant(value) => return (if *value { "1 = 1" } else { "1 = 0" }).to_owned(),
            RowCondition::Test(test) => return self.test(test),
            RowCondition::All(parts) => (parts, " AND "),
            RowCondition::Any(parts) => (parts, " OR "),
        };
        format!("({})", parts.iter().map(|part| self.condition(part)).collect::<Vec<_>>().join(operator))
    }

    fn test(&mut self, ColumnTest { column, comparison, or_null }: &ColumnTest) -> String {
        // SQLite takes an unknown name in double quotes for a text, which is in no list of bans.
        let quote = if self.options.dialect == SqlDialect::Postgresql { '"' } else { '`' };
        let parts: Vec<String> = self.names.of(column).split('.').map(|part| format!("{quote}{part}{quote}")).collect();
        let name = parts.join(".");
        let test = match comparison {
            Comparison::In(values) if values.is_empty() => return format!("{name} IS NULL"),
            Comparison::NotIn(values) if values.is_empty() => return format!("{name} IS NOT NULL"),
            Comparison::In(values) => self.list(column, &name, values, true),
            Comparison::NotIn(values) => self.list(column, &name, values, false),
            Comparison::Order(order, value) => self.order(column, &name, *order, value),
        };
        if *or_null { format!("({test} OR {name} IS NULL)") } else { test }
    }

    fn list(&mut self, column: &Column, name: &str, values: &BTreeSet<String>, is_in: bool) -> String {
        let of = column.value_type();
        if of == ValueType::Bool {
            return format!("{name} = {}", if values.contains("true") == is_in { "TRUE" } else { "FALSE" });
        }
        let is_bytes = of == ValueType::String && (!self.options.native_ids || matches!(column, Column::Attribute(..)));
        let not = if is_in { "" } else { "NOT " };
        let plain: Vec<String> = values.iter().map(|value| self.value(of, value)).collect();
        let type_name = self.type_name(of, values.iter().map(String::as_str));
        match self.options.dialect {
            SqlDialect::Postgresql => {
                let quoted =
                    plain.iter().map(|value| format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"")));
                let list = self.parameter(format!("{{{}}}", quoted.collect::<Vec<_>>().join(",")));
                let operator = if is_in { "= ANY" } else { "<> ALL" };
                match of {
                    // The default collation is always one of bytes, and the column's index most likely has it.
                    ValueType::String if is_bytes => {
                        format!("{name}::text COLLATE \"default\" {operator}({list}::text[])")
                    }
                    ValueType::String => format!("{name} {operator}({list})"),
                    _ => format!("{name} {operator}({list}::{type_name}[])"),
                }
            }
            SqlDialect::Mysql => {
                // A longer value would be cut. A narrow list gets an index.
                let width = plain.iter().map(String::len).max().unwrap_or(0).max(64).next_power_of_two();
                let list = self.parameter(serde_json::Value::from(plain).to_string());
                let table =
                    format!("JSON_TABLE({list}, '$[*]' COLUMNS (v VARCHAR({width}) CHARACTER SET utf8mb4 PATH '$'))");
                let (name, value) = match of {
                    ValueType::String if is_bytes => {
                        (format!("CAST(CONVERT({name} USING utf8mb4) AS BINARY)"), "CAST(v AS BINARY)".to_owned())
                    }
                    ValueType::String => (name.to_owned(), "CAST(v AS BINARY)".to_owned()),
                    _ => (name.to_owned(), format!("CAST(v AS {type_name})")),
                };
                format!("{name} {not}IN (SELECT {value} FROM {table} AS list)")
            }
            SqlDialect::Sqlite => {
                // A column of numbers would take `07` for 7, and in one without a type, as in FTS5, 7 would escape a ban of `7`.
                // Only then is it converted, since that keeps its index from use.
                let is_misread = plain.iter().any(|text| {
                    text.trim().parse::<f64>().is_ok() && !text.parse::<i64>().is_ok_and(|it| it.to_string() == *text)
                });
                let bans_number = !is_in && plain.iter().any(|text| text.parse::<f64>().is_ok());
                let list = serde_json::Value::from(plain).to_string();
                let mut among = |name: &str| {
                    let list = self.parameter(list.clone());
                    format!("{name} {not}IN (SELECT CAST(value AS {type_name}) FROM json_each({list}))")
                };
                let as_text = format!("CAST({name} AS TEXT) COLLATE BINARY");
                let test = match of {
                    ValueType::String if is_bytes && (is_misread || bans_number) => among(&as_text),
                    ValueType::String if is_bytes => among(&format!("{name} COLLATE BINARY")),
                    ValueType::String if bans_number => format!("({} AND {})", among(name), among(&as_text)),
                    ValueType::Timestamp => among(&microseconds_in_sqlite(name)),
                    _ => among(name),
                };
                // Cut at its NUL, a value would not exclude its own row.
                let may_be_cut = values.iter().any(|value| value.contains('\0'));
                if may_be_cut { format!("({test} AND instr(CAST({name} AS BLOB), x'00') = 0)") } else { test }
            }
        }
    }

    fn order(&mut self, column: &Column, name: &str, order: Order, value: &str) -> String {
        let operator = match order {
            Order::Less => "<",
            Order::AtMost => "<=",
            Order::Greater => ">",
            Order::AtLeast => ">=",
        };
        let of = column.value_type();
        let type_name = self.type_name(of, std::iter::once(value));
        let parameter = self.parameter(self.value(of, value));
        let is_text = (self.options.dialect, of) == (SqlDialect::Sqlite, ValueType::Timestamp);
        let name = if is_text { microseconds_in_sqlite(name) } else { name.to_owned() };
        format!("{name} {operator} CAST({parameter} AS {type_name})")
    }

    /// The type that parameters with these values are converted to.
    fn type_name<'v>(&self, of: ValueType, mut values: impl Iterator<Item = &'v str>) -> &'static str {
        let [postgresql, mysql, sqlite] = match of {
            ValueType::Uint if values.any(|value| value.parse::<i64>().is_err()) => ["numeric", "UNSIGNED", "NUMERIC"],
            ValueType::Int | ValueType::Uint => ["bigint", "SIGNED", "INTEGER"],
            ValueType::Double => ["float8", "DOUBLE", "REAL"],
            ValueType::Timestamp => ["timestamptz", "DATETIME(6)", "INTEGER"],
            ValueType::Bool | ValueType::String | ValueType::Duration | ValueType::IpAddress => {
                ["text", "CHAR", "TEXT"]
            }
        };
        match self.options.dialect {
            SqlDialect::Postgresql => postgresql,
            SqlDialect::Mysql => mysql,
            SqlDialect::Sqlite => sqlite,
        }
    }

    /// A value as the database reads it.
    fn value(&self, of: ValueType, plain: &str) -> String {
        match (of, self.options.dialect) {
            (ValueType::Double, _) => {
                plain.parse::<f64>().map_or_else(|_| plain.to_owned(), |number| format!("{number:?}"))
            }
            (ValueType::Timestamp, SqlDialect::Mysql) => plain.replace('T', " ").replace('Z', ""),
            (ValueType::Timestamp, SqlDialect::Sqlite) => {
                // The last day of the year 9999 is beyond a `jiff::Timestamp`.
                let time =
                    plain.trim_end_matches('Z').parse::<jiff::civil::DateTime>().expect("it was written as a time");
                time.duration_since(jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0)).as_micros().to_string()
            }
            _ => plain.to_owned(),
        }
    }

    /// Adds a parameter, and returns its placeholder.
    fn parameter(&mut self, value: String) -> String {
        self.parameters.push(value);
        match (self.options.placeholder, self.options.dialect) {
            (Some(Placeholder::Numbered), _) | (None, SqlDialect::Postgresql) => format!("${}", self.parameters.len()),
            (Some(Placeholder::QuestionMark), _) | (None, SqlDialect::Mysql | SqlDialect::Sqlite) => "?".to_owned(),
            (Some(Placeholder::PercentS), _) => "%s".to_owned(),
        }
    }
}

/// The microseconds since 1970 of a time in ISO 8601. SQLite's own functions round to milliseconds, so they get no fraction.
fn microseconds_in_sqlite(name: &str) -> String {
    let seconds = format!("unixepoch(substr({name}, 1, 19) || ltrim(substr({name}, 20), '.0123456789'))");
    let fraction = format!("CAST('0' || substr({name}, 20) AS REAL)");
    format!("({seconds} * 1000000 + CAST(round({fraction} * 1000000) AS INTEGER))")
}
