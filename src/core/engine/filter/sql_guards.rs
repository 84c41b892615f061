//! Builds the *guards* of an SQL permission filter: extra conditions that a cell has the type that a comparison
//! assumes.
//!
//! MySQL and SQLite compare anything with anything: MySQL takes `'Y'` for 0, and an `ENUM` for its position; in SQLite, any
//! text is greater than any number. PostgreSQL refuses such comparisons, but its `NaN` is greater than any number.
//!
//! Invariant: a guard is not true for a cell that cannot be interpreted. A filter negates only comparisons of single
//! columns, so a comparison beside its guard makes such a cell match no grant and every ban. A guard has no parameters,
//! and none of the characters that mark one.

use super::sql::SqlDialect::{self, Mysql, Postgresql, Sqlite};
use super::storage::ColumnType;

/// The guard for a column `name` of this type, if the database needs one. `text` is the column as a string.
pub(super) fn guard(dialect: SqlDialect, of: ColumnType, name: &str, text: &str) -> Option<String> {
    use ColumnType::{Boolean, Double, Integer, Text, Timestamp, TimestampTz, Uuid, UuidBytes, UuidHex};
    let digits = uuid_digits(text);
    Some(match (of, dialect) {
        (Text, _) | (Boolean | Timestamp | TimestampTz, Postgresql) => return None,
        (Boolean, Mysql) => format!("({} OR {})", flag_in_mysql(name, text, true), flag_in_mysql(name, text, false)),
        (Boolean, Sqlite) => format!("{name} IN (0, 1)"),
        (Integer | Double, Postgresql) => format!("{name} <> CAST('NaN' AS numeric)"),
        // A string is compared as a double, which has 15 exact digits.
        (Integer, Mysql) => format!(
            "({} OR CAST({text} AS BINARY) = CAST(CAST({name} + 0 AS DECIMAL(15)) AS BINARY))",
            is_number_in_mysql(name)
        ),
        (Double, Mysql) => format!(
            "({} OR ({text} REGEXP '^-{{0,1}}[0-9]+[.]{{0,1}}[0-9]*$' AND {name} + 0 = {text} + 0))",
            is_number_in_mysql(name)
        ),
        (Integer, Sqlite) => format!(
            "(typeof({name}) IN ('integer', 'real') OR (typeof({name}) = 'text' AND \
             CAST(CAST({name} AS INTEGER) AS TEXT) = {text} COLLATE BINARY))"
        ),
        // SQLite does not always convert a text to the nearest double.
        (Double, Sqlite) => format!("typeof({name}) IN ('integer', 'real')"),
        // `TO_DAYS` is NULL for `0000-00-00`. MariaDB would drop the offset of a string, or its `PM`.
        (Timestamp | TimestampTz, Mysql) => format!(
            "TO_DAYS({name}) IS NOT NULL AND {text} REGEXP '^[0-9]{{4}}-[0-9]{{2}}-[0-9]{{2}}([ T][0-9:.]+Z{{0,1}}){{0,1}}$'"
        ),
        // SQLite reads a number as a Julian day, and also knows `now`.
        (Timestamp | TimestampTz, Sqlite) => {
            format!("{name} GLOB '[0-9][0-9][0-9][0-9]-*' AND julianday({name}) IS NOT NULL")
        }
        // An error for any other type of column.
        (Uuid, Postgresql) => format!("COALESCE({name}, CAST(NULL AS uuid)) IS NOT NULL"),
        (UuidHex, Postgresql) => format!("{digits} ~ '^[0-9a-f]{{32}}$'"),
        (Uuid | UuidHex, Mysql) => format!("length({digits}) = 32 AND {digits} NOT REGEXP '[^0-9a-f]'"),
        (Uuid | UuidHex, Sqlite) => format!("length({digits}) = 32 AND {digits} NOT GLOB '*[^0-9a-f]*'"),
        (UuidBytes, Postgresql | Mysql) => format!("length({name}) = 16"),
        (UuidBytes, Sqlite) => format!("typeof({name}) = 'blob' AND length({name}) = 16"),
    })
}

/// The further guard for ids and strings that are described as integers: a decimal such as 7.5 is no such id.
pub(super) fn whole_number(dialect: SqlDialect, name: &str) -> String {
    match dialect {
        Postgresql => format!("mod(CAST({name} AS numeric), 1) = 0"),
        Mysql => format!("MOD({name}, 1) = 0"),
        Sqlite => format!("{name} = CAST({name} AS INTEGER)"),
    }
}

/// A flag has this `value`: as a number, a `BIT`, or the string `1` or `0`. The first half is for the column's index.
pub(super) fn flag_in_mysql(name: &str, text: &str, value: bool) -> String {
    let (digit, is_number) = (u8::from(value), is_number_in_mysql(name));
    format!(
        "(({name} = {digit} OR {name} = '{digit}') AND ({is_number} OR CAST({text} AS BINARY) IN ('{digit}', x'0{digit}')))"
    )
}

/// A string `text` in lower case, without the hyphens and braces that a UUID may have.
pub(super) fn uuid_digits(text: &str) -> String {
    format!("lower(replace(replace(replace({text}, '-', ''), '{{', ''), '}}', ''))")
}

/// Columns of strings, including `ENUM` and `SET`, have the coercibility 2. `COALESCE` makes a number of a `BIT`.
fn is_number_in_mysql(name: &str) -> String {
    format!("COERCIBILITY(COALESCE({name})) > 4")
}
