//! Writes a database filter (a condition that selects the rows that a subject may see) as a `WHERE` expression with
//! parameters, for PostgreSQL, MySQL or SQLite.
//!
//! Invariants: each parameter is a string, which every driver can bind and none rounds, and the statement converts it to the
//! column's type. Strings are compared by bytes, whatever the column's collation. The only values in the statement's text are
//! booleans, powers of two, and integers and UUIDs where an index needs a literal. [`super::sql_guards`] keeps cells of the
//! wrong type from passing.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::columns::ColumnNames;
use super::condition::{Column, ColumnTest, Comparison, Order, RowCondition};
use super::sql_guards;
use super::storage::{ColumnStorage, ColumnType, is_integer, uuid_digits, with_hyphens};
use crate::caveat::ValueType;
use crate::mutant::Mutant;
use SqlDialect::{Mysql, Postgresql, Sqlite};

/// MySQL takes 65,535 parameters. A condition with more values than this does not repeat them for the sake of an index.
const MAX_REPEATED_VALUES: usize = 25_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SqlDialect {
    Postgresql,
    /// MySQL 8, and MariaDB from 10.6.
    Mysql,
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
    /// `:p1`
    Colon,
    /// `@p1`
    At,
    /// `%(p1)s`
    PercentName,
}

#[derive(Debug, Clone, Copy)]
pub struct SqlOptions {
    pub dialect: SqlDialect,
    /// `None` for that of the database itself.
    pub placeholder: Option<Placeholder>,
    /// How many numbers the placeholders skip.
    pub placeholder_offset: u32,
    /// Whether columns of ids that have no described type are compared so that their indexes serve, whatever their type is.
    pub native_ids: bool,
}

impl SqlOptions {
    pub const fn new(dialect: SqlDialect) -> Self {
        Self { dialect, placeholder: None, placeholder_offset: 0, native_ids: false }
    }

    /// The names of the first `count` parameters, if the placeholders have names.
    pub fn parameter_names(&self, count: usize) -> Vec<String> {
        let is_named =
            matches!(self.placeholder, Some(Placeholder::Colon | Placeholder::At | Placeholder::PercentName));
        (1..=count).filter(|_| is_named).map(|position| format!("p{}", self.number(position))).collect()
    }

    fn number(&self, position: usize) -> u64 {
        u64::from(self.placeholder_offset) + position as u64
    }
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
        let may_repeat = condition.values() <= MAX_REPEATED_VALUES;
        let mut writer = Writer { names, options, may_repeat, parameters: Vec::new() };
        Self { condition: writer.condition(&condition), parameters: writer.parameters }
    }
}

/// The type that the statement converts a parameter to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cast {
    Text,
    Integer,
    Double,
    Time {
        has_zone: bool,
    },
    /// A time in PostgreSQL, as seconds since 1970.
    Epoch,
    Uuid,
    Bytes,
}

/// A test that a column has one of some values, or none of them.
#[derive(Clone, Copy)]
struct List<'a> {
    name: &'a str,
    storage: &'a ColumnStorage,
    /// Never empty.
    values: &'a [String],
    is_in: bool,
}

struct Writer<'a> {
    names: &'a ColumnNames,
    options: SqlOptions,
    may_repeat: bool,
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
        // SQLite takes an unknown name in double quotes for a string, which is in no list of bans.
        let quote = if self.options.dialect == Postgresql { '"' } else { '`' };
        let parts: Vec<String> = self.names.of(column).split('.').map(|part| format!("{quote}{part}{quote}")).collect();
        let name = parts.join(".");
        // In MySQL, `IS NULL` also holds for the date `0000-00-00`.
        let has_zero_dates = self.options.dialect == Mysql && column.value_type() == ValueType::Timestamp;
        let is_null = format!("{name} {} NULL", if has_zero_dates { "<=>" } else { "IS" });
        let test = match comparison {
            Comparison::In(values) if values.is_empty() => return is_null,
            Comparison::NotIn(values) if values.is_empty() => format!("{name} IS NOT NULL"),
            Comparison::In(values) => self.list(column, &name, values, true),
            Comparison::NotIn(values) => self.list(column, &name, values, false),
            Comparison::Order(order, value) => self.order(column, &name, *order, value),
        };
        let test = match self.guard(column, &name, comparison) {
            Some(guard) => format!("({test} AND {guard})"),
            None => test,
        };
        if *or_null { format!("({test} OR {is_null})") } else { test }
    }

    /// What a cell must satisfy for `comparison` to mean anything.
    fn guard(&self, column: &Column, name: &str, comparison: &Comparison) -> Option<String> {
        let (storage, dialect) = (self.names.storage().of(column), self.options.dialect);
        let of = match column.value_type() {
            ValueType::Bool => ColumnType::Boolean,
            ValueType::Int | ValueType::Uint => ColumnType::Integer,
            ValueType::Double => ColumnType::Double,
            ValueType::Timestamp => ColumnType::Timestamp,
            ValueType::String | ValueType::Duration | ValueType::IpAddress => storage.column_type?,
        };
        let is_needed = match comparison {
            Comparison::NotIn(values) => !values.is_empty() || *column != Column::Id,
            Comparison::In(_) => dialect != Postgresql && of != ColumnType::Boolean,
            Comparison::Order(order, _) => dialect != Postgresql || matches!(order, Order::Greater | Order::AtLeast),
        };
        let mut guard = sql_guards::guard(dialect, of, name, &self.text(name, storage));
        if (of, column.value_type()) == (ColumnType::Integer, ValueType::String) {
            guard = guard.map(|guard| format!("{guard} AND {}", sql_guards::whole_number(dialect, name)));
        }
        if Mutant::FilterReadsAnyCell.is_on() {
            return None;
        }
        guard.filter(|_| is_needed)
    }

    fn cast(&self, column: &Column) -> Cast {
        match (column.value_type(), self.names.storage().of(column).column_type) {
            (ValueType::Int | ValueType::Uint, _) | (_, Some(ColumnType::Integer)) => Cast::Integer,
            (ValueType::Double, _) => Cast::Double,
            (ValueType::Timestamp, described) => Cast::Time { has_zone: described != Some(ColumnType::Timestamp) },
            (_, Some(ColumnType::Uuid)) if self.options.dialect == Postgresql => Cast::Uuid,
            (_, Some(ColumnType::UuidBytes)) => Cast::Bytes,
            _ => Cast::Text,
        }
    }

    fn list(&mut self, column: &Column, name: &str, values: &BTreeSet<String>, is_in: bool) -> String {
        let (storage, dialect, cast) = (self.names.storage().of(column), self.options.dialect, self.cast(column));
        if column.value_type() == ValueType::Bool {
            let flag = values.contains("true") == is_in;
            return match dialect {
                Mysql => sql_guards::flag_in_mysql(name, &self.text(name, storage), flag),
                Postgresql | Sqlite => format!("{name} = {}", if flag { "TRUE" } else { "FALSE" }),
            };
        }
        let is_comparable = |value: &&String| match (dialect, cast) {
            // The guard excludes the rows that have such a value.
            _ if !storage.can_hold(value) => false,
            // PostgreSQL refuses a string with a NUL. SQLite may read only what is before the NUL, and let other rows pass.
            (Postgresql, _) => !value.contains('\0'),
            (Sqlite, Cast::Text) => !is_in || !value.contains('\0'),
            // No column holds a longer number, and a cast would make it that of another row.
            (Sqlite, Cast::Integer) => !is_in || value.parse::<i64>().is_ok(),
            (Mysql, Cast::Integer) => value.trim_start_matches('-').len() <= 65,
            _ => true,
        };
        let values: Vec<String> = values.iter().filter(is_comparable).cloned().collect();
        if values.is_empty() {
            return if is_in { "1 = 0".to_owned() } else { format!("{name} IS NOT NULL") };
        }
        let list = List { name, storage, values: &values, is_in };
        let is_uuid = matches!(storage.column_type, Some(ColumnType::Uuid | ColumnType::UuidHex));
        let is_id = !matches!(column, Column::Attribute(..));
        let tests = match cast {
            Cast::Text if is_uuid && is_in => {
                // Some frameworks store capitals. The usual collations of MySQL ignore case.
                let capitals = values.iter().filter(|_| dialect != Mysql).map(|it| it.to_ascii_uppercase());
                let both: Vec<String> = values.iter().cloned().chain(capitals).collect();
                vec![self.among(name, cast, &both, true)]
            }
            Cast::Text if is_uuid => vec![self.none_of_uuids(list)],
            Cast::Text => {
                // A ban must hold however the column stores a UUID.
                let (uuids, others): (Vec<String>, Vec<String>) =
                    values.iter().cloned().partition(|it| !is_in && uuid_digits(it).is_some());
                let mut tests = Vec::new();
                if !others.is_empty() {
                    // A description takes nothing from the bans of native ids.
                    let is_open = !is_in || storage.column_type.is_none();
                    let is_native = is_id && is_open && self.options.native_ids && !storage.lower && !storage.trim;
                    let others = List { values: &others, ..list };
                    tests = match dialect {
                        Postgresql => self.strings_in_postgresql(others, is_native),
                        Mysql => self.strings_in_mysql(others, is_native),
                        Sqlite => self.strings_in_sqlite(others, is_native),
                    };
                }
                if !uuids.is_empty() {
                    tests.push(self.none_of_uuids(List { values: &uuids, ..list }));
                }
                tests
            }
            Cast::Time { .. } if dialect == Postgresql => vec![self.among(&epoch(name), Cast::Epoch, &values, is_in)],
            _ => vec![self.among(name, cast, &values, is_in)],
        };
        if tests.len() == 1 { tests.concat() } else { format!("({})", tests.join(" AND ")) }
    }

    /// The column as a string, trimmed if the cluster has it so.
    fn text(&self, name: &str, storage: &ColumnStorage) -> String {
        let text = match self.options.dialect {
            Postgresql => format!("CAST({name} AS text) COLLATE \"default\""),
            Mysql => format!("CONVERT({name} USING utf8mb4)"),
            Sqlite => format!("CAST({name} AS TEXT)"),
        };
        if storage.trim { format!("trim({text})") } else { text }
    }

    /// The column is none of the UUIDs, whether it has them as bytes or as strings of any spelling.
    fn none_of_uuids(&mut self, list: List<'_>) -> String {
        let (name, digits) = (list.name, sql_guards::uuid_digits(&self.text(list.name, list.storage)));
        let digits = match self.options.dialect {
            Postgresql => format!("replace({digits}, chr(92) || 'x', '')"),
            Mysql => format!("IF(length({name}) = 16, CAST(lower(hex({name})) AS BINARY), CAST({digits} AS BINARY))"),
            Sqlite => format!("CASE length({name}) WHEN 16 THEN lower(hex({name})) ELSE {digits} END"),
        };
        let values: Vec<String> = list.values.iter().filter_map(|it| uuid_digits(it)).collect();
        self.among(&digits, Cast::Text, &values, false)
    }

    fn strings_in_postgresql(&mut self, list: List<'_>, is_native: bool) -> Vec<String> {
        let (List { name, storage, values, is_in }, text) = (list, self.text(list.name, list.storage));
        let are_integers = || values.iter().all(|it| is_integer(it) && it.parse::<i64>().is_ok());
        let are_uuids =
            || values.iter().all(|it| uuid_digits(it).is_some_and(|hex| with_hyphens(&hex).eq_ignore_ascii_case(it)));
        if is_native && is_in && (are_integers() || are_uuids()) {
            // Only a literal takes the type of its column with every driver.
            vec![format!("{name} = ANY('{{{}}}')", values.join(","))]
        } else if is_in && (is_native || storage.is_plain_text()) {
            // The index has the column's collation, which may ignore case. The planner must not count the same test twice.
            let indexed = self.among(&format!("CAST({name} AS text)"), Cast::Text, values, true);
            vec![indexed, format!("COALESCE({}, FALSE)", self.among(&text, Cast::Text, values, true))]
        } else if is_native {
            let mut tests = vec![self.among(&format!("CAST({name} AS text)"), Cast::Text, values, false)];
            if !are_integers() {
                let lower: Vec<String> = values.iter().map(|it| it.to_lowercase()).collect();
                let none = self.among(&format!("lower({text})"), Cast::Text, &lower, false);
                tests.push(format!("(strpos(CAST(pg_typeof({name}) AS text), 'citext') = 0 OR {none})"));
            }
            tests
        } else if storage.lower && is_in && values.iter().all(|it| it.is_ascii()) {
            // The usual index is on this expression. Some locales make `i` of `İ`.
            let among = self.among(&format!("lower({text})"), Cast::Text, values, true);
            vec![among, format!("octet_length({text}) = length({text})")]
        } else if storage.lower {
            // The database's locale may know only ASCII. This collation maps case as a connector does.
            vec![self.among(&format!("lower(({text}) COLLATE \"und-x-icu\")"), Cast::Text, values, is_in)]
        } else {
            // The default collation always compares bytes, and the column's index most likely has it.
            vec![self.among(&text, Cast::Text, values, is_in)]
        }
    }

    fn strings_in_mysql(&mut self, list: List<'_>, is_native: bool) -> Vec<String> {
        let (List { name, storage, values, is_in }, text) = (list, self.text(list.name, list.storage));
        let mut tests = Vec::new();
        // The index finds candidates, by the column's collation or even as doubles. The bytes decide. Only ASCII is in every
        // character set.
        let has_index = is_native || storage.is_plain_text();
        if has_index && is_in && self.may_repeat && values.iter().all(|it| it.is_ascii()) {
            tests.push(self.among(name, Cast::Text, values, true));
        }
        // A column with ZEROFILL prints 7 as `007`. Doubles have 15 exact digits.
        let numbers: Vec<&str> =
            values.iter().map(String::as_str).filter(|it| is_integer(it) && it.len() <= 15).collect();
        if is_native && !is_in && !numbers.is_empty() {
            tests.push(format!("{name} NOT IN ('{}')", numbers.join("', '")));
        }
        let normal = if storage.lower { format!("lower({text})") } else { text.clone() };
        tests.push(self.among(&format!("CAST({normal} AS BINARY)"), Cast::Text, values, is_in));
        if storage.lower {
            // MariaDB's default collation knows the capitals of common Latin, Greek and Cyrillic.
            let is_lowered =
                |capital: char| matches!(capital, '\0'..='\u{17f}' | '\u{386}'..='\u{3ab}' | '\u{400}'..='\u{42f}');
            let is_doubtful = |capital: &char| "İΣ".contains(*capital) || !(is_in || is_lowered(*capital));
            for capital in capitals(values, is_in).filter(is_doubtful) {
                let capital = self.converted(Cast::Text, &capital.to_string());
                tests.push(format!("instr(CAST({text} AS BINARY), {capital}) = 0"));
            }
        }
        tests
    }

    fn strings_in_sqlite(&mut self, list: List<'_>, is_native: bool) -> Vec<String> {
        let (List { name, storage, values, is_in }, text) = (list, self.text(list.name, list.storage));
        // A column of numbers would take `07` for 7, and in one without a type, as in FTS5, 7 would escape a ban of `7`. Only
        // then is the column converted, since that keeps its index from use.
        let is_misread = |text: &String| {
            text.trim().parse::<f64>().is_ok() && !text.parse::<i64>().is_ok_and(|it| it.to_string() == *text)
        };
        let bans_number = !is_in && values.iter().any(|text| text.parse::<f64>().is_ok());
        let side = if storage.lower {
            format!("lower({text})")
        } else if storage.trim || bans_number || values.iter().any(is_misread) {
            text.clone()
        } else {
            name.to_owned()
        };
        let mut tests = vec![self.among(&format!("{side} COLLATE BINARY"), Cast::Text, values, is_in)];
        if is_native && !is_in {
            let readable: Vec<String> = values.iter().filter(|it| !is_misread(it)).cloned().collect();
            tests.push(self.among(name, Cast::Text, &readable, false));
        }
        // SQLite changes the case of ASCII only.
        if storage.lower && !is_in {
            for capital in capitals(values, false) {
                tests.push(format!("instr({text}, char({})) = 0", u32::from(capital)));
            }
        }
        // Cut at its NUL, a value would not exclude its own row.
        if values.iter().any(|value| value.contains('\0')) {
            tests.push(format!("instr(CAST({name} AS BLOB), x'00') = 0"));
        }
        tests
    }

    /// `side` is one of `values`, or none of them.
    fn among(&mut self, side: &str, cast: Cast, values: &[String], is_in: bool) -> String {
        let not = if is_in { "" } else { "NOT " };
        let type_name = self.type_name(cast, values.iter().map(String::as_str));
        let plain: Vec<String> = values.iter().map(|value| self.value(cast, value)).collect();
        match self.options.dialect {
            Postgresql => {
                // A driver must see the parameter as a string. The planner evaluates `string_to_array` once, and sees the
                // values; a cast of a string to an array would run for each row unless it is a subquery.
                let is_simple = |value: &String| !value.is_empty() && !value.contains(',');
                let array = if plain.iter().all(is_simple) {
                    format!("string_to_array(CAST({} AS text), ',')", self.parameter(plain.join(",")))
                } else {
                    let quoted = |value: &String| format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""));
                    let list =
                        self.parameter(format!("{{{}}}", plain.iter().map(quoted).collect::<Vec<_>>().join(",")));
                    format!("(SELECT CAST(CAST({list} AS text) AS {type_name}[]))")
                };
                format!("{side} {}(CAST({array} AS {type_name}[]))", if is_in { "= ANY" } else { "<> ALL" })
            }
            // Under OR, MySQL would run a subquery for each row, and use no index. In SQLite, each double has its own
            // expression.
            Mysql | Sqlite if self.options.dialect == Mysql || cast == Cast::Double => {
                let each: Vec<String> = values.iter().map(|value| self.converted(cast, value)).collect();
                format!("{side} {not}IN ({})", each.join(", "))
            }
            // `unhex` needs SQLite 3.41.
            Sqlite if cast == Cast::Bytes => format!("{side} {not}IN (x'{}')", plain.join("', x'")),
            Mysql | Sqlite => {
                let list = self.parameter(serde_json::Value::from(plain).to_string());
                let side = self.comparable(side, cast);
                format!("{side} {not}IN (SELECT CAST(value AS {type_name}) FROM json_each({list}))")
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
        let cast = self.cast(column);
        let bound = self.converted(cast, value);
        if self.options.dialect != Postgresql || !matches!(cast, Cast::Time { .. }) {
            return format!("{} {operator} {bound}", self.comparable(name, cast));
        }
        // If the column's type is not the described one, the connection's time zone shifts the comparison that the index
        // serves, by less than a day. So the seconds decide. The planner must not count the same test twice.
        let sign = if matches!(order, Order::Less | Order::AtMost) { '+' } else { '-' };
        let exact = format!("{} {operator} {}", epoch(name), self.converted(Cast::Epoch, value));
        format!("({name} {operator} {bound} {sign} interval '2 days' AND COALESCE({exact}, FALSE))")
    }

    /// A time in SQLite becomes its microseconds since 1970. SQLite's own functions round to milliseconds, so they get no
    /// fraction.
    fn comparable(&self, name: &str, cast: Cast) -> String {
        if self.options.dialect != Sqlite || !matches!(cast, Cast::Time { .. }) {
            return name.to_owned();
        }
        let seconds = format!("unixepoch(substr({name}, 1, 19) || ltrim(substr({name}, 20), '.0123456789'))");
        let fraction = format!("CAST('0' || substr({name}, 20) AS REAL)");
        format!("({seconds} * 1000000 + CAST(round({fraction} * 1000000) AS INTEGER))")
    }

    /// Adds a parameter for one value, and returns the expression that converts it.
    fn converted(&mut self, cast: Cast, value: &str) -> String {
        if let (Sqlite, Cast::Double, Ok(number)) = (self.options.dialect, cast, value.parse()) {
            let (integer, scaling) = exact_double(number);
            return format!("(CAST({} AS INTEGER) * 1.0{scaling})", self.parameter(integer.to_string()));
        }
        let type_name = self.type_name(cast, std::iter::once(value));
        let parameter = self.parameter(self.value(cast, value));
        match (self.options.dialect, cast) {
            (Postgresql, _) => format!("CAST(CAST({parameter} AS text) AS {type_name})"),
            (Mysql, Cast::Text) if value.is_ascii() => parameter,
            (Mysql, Cast::Text) => format!("CAST(CONVERT({parameter} USING utf8mb4) AS BINARY)"),
            (Mysql, Cast::Bytes) => format!("UNHEX({parameter})"),
            (Mysql | Sqlite, _) => format!("CAST({parameter} AS {type_name})"),
        }
    }

    /// The narrowest type that holds all these values exactly.
    fn type_name<'v>(&self, cast: Cast, values: impl Iterator<Item = &'v str> + Clone) -> &'static str {
        let [postgresql, mysql, sqlite] = match cast {
            Cast::Integer if values.clone().all(|it| it.parse::<i64>().is_ok()) => ["bigint", "SIGNED", "INTEGER"],
            Cast::Integer | Cast::Epoch => ["numeric", "DECIMAL(65)", "NUMERIC"],
            Cast::Double => ["float8", "DOUBLE", "REAL"],
            Cast::Time { has_zone: true } => ["timestamptz", "DATETIME(6)", "INTEGER"],
            Cast::Time { has_zone: false } => ["timestamp", "DATETIME(6)", "INTEGER"],
            Cast::Text => ["text", "CHAR", "TEXT"],
            Cast::Uuid => ["uuid", "CHAR", "TEXT"],
            Cast::Bytes => ["bytea", "BINARY", "BLOB"],
        };
        match self.options.dialect {
            Postgresql => postgresql,
            Mysql => mysql,
            Sqlite => sqlite,
        }
    }

    /// A value as the database reads it.
    fn value(&self, cast: Cast, plain: &str) -> String {
        match (cast, self.options.dialect) {
            (Cast::Double, _) => plain.parse::<f64>().map_or_else(|_| plain.to_owned(), |number| format!("{number:?}")),
            (Cast::Time { .. }, Mysql) | (Cast::Time { has_zone: false }, Postgresql) => {
                plain.replace('T', " ").replace('Z', "")
            }
            (Cast::Time { .. }, Sqlite) => microseconds(plain).to_string(),
            (Cast::Epoch, _) => format!("{}e-6", microseconds(plain)),
            (Cast::Bytes, Postgresql) => format!("\\x{plain}"),
            _ => plain.to_owned(),
        }
    }

    /// Adds a parameter, and returns its placeholder.
    fn parameter(&mut self, value: String) -> String {
        self.parameters.push(value);
        let number = self.options.number(self.parameters.len());
        match (self.options.placeholder, self.options.dialect) {
            (Some(Placeholder::Numbered), _) | (None, Postgresql) => format!("${number}"),
            (Some(Placeholder::QuestionMark), _) | (None, Mysql | Sqlite) => "?".to_owned(),
            (Some(Placeholder::PercentS), _) => "%s".to_owned(),
            (Some(Placeholder::Colon), _) => format!(":p{number}"),
            (Some(Placeholder::At), _) => format!("@p{number}"),
            (Some(Placeholder::PercentName), _) => format!("%(p{number})s"),
        }
    }
}

/// The seconds since 1970 of a column in PostgreSQL. For no type do they depend on the connection's time zone.
fn epoch(name: &str) -> String {
    format!("extract(epoch FROM {name})")
}

/// The microseconds since 1970 of a time in UTC.
fn microseconds(plain: &str) -> i128 {
    // The last day of the year 9999 is beyond a `jiff::Timestamp`.
    let time = plain.trim_end_matches('Z').parse::<jiff::civil::DateTime>().expect("it was written as a time");
    time.duration_since(jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0)).as_micros()
}

/// A finite `number` as an integer, and the powers of two that scale it: 3 and ` / 2` for 1.5. SQLite computes that exactly,
/// while it reads some decimal fractions with an error in the last bit.
fn exact_double(number: f64) -> (i64, String) {
    let (mut integer, mut exponent) = (number, 0_i32);
    while integer.is_finite() && (integer.fract() != 0.0 || integer.abs() > 2_f64.powi(53)) {
        (integer, exponent) =
            if integer.fract() == 0.0 { (integer / 2.0, exponent + 1) } else { (integer * 2.0, exponent - 1) };
    }
    let (operator, bits) = (if exponent < 0 { '/' } else { '*' }, exponent.unsigned_abs());
    let factors = (0..bits).step_by(62).map(|done| format!(" {operator} {}", 1_u64 << (bits - done).min(62)));
    (integer as i64, factors.collect::<Vec<_>>().concat())
}

/// The capitals beyond ASCII that a cell can have if its lower case is among `values`. A database that lowers one of them
/// unlike a connector must not select rows that contain it. With `grants`, also `İ` for a plain `i`.
fn capitals(values: &[String], grants: bool) -> impl Iterator<Item = char> + use<> {
    static CAPITALS: LazyLock<Vec<char>> =
        LazyLock::new(|| ('\u{80}'..='\u{1ffff}').filter(|it| !it.to_lowercase().eq([*it])).collect());
    let sigma = |letter: char| if letter == 'ς' { 'σ' } else { letter };
    let letters: BTreeSet<char> = values.iter().flat_map(|value| value.chars()).map(sigma).collect();
    let compared = if grants { 1 } else { usize::MAX };
    CAPITALS.iter().copied().filter(move |it| it.to_lowercase().take(compared).all(|lower| letters.contains(&lower)))
}
