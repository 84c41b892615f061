//! A row of an external database, as the input of the rules that convert rows to relationships (the *mapping*). Each column
//! has a type, and a value as text, from which times, JSON and arrays are parsed.

use std::fmt;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Unit};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The type of a column, as far as conditions and contexts need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ColumnKind {
    /// `t` or `f`, `true` or `false`.
    Bool,
    /// A whole number of 64 bits.
    Int,
    /// Any other number.
    Double,
    /// A point in time; UTC if it has no time zone.
    Timestamp,
    Json,
    /// Text that is filled up with spaces to a fixed length; they do not count.
    Padded,
    /// Text whose case does not count in comparisons: `citext`.
    Caseless,
    /// An array as PostgreSQL writes it, whose elements have this kind.
    List(ElementKind),
    Text,
    /// The source did not name the type, and no row had a value there yet.
    Unknown,
}

/// The type of an array's elements, as far as conditions need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ElementKind {
    /// `t` or `f`.
    Bool,
    Int,
    /// Any other number.
    Double,
    /// Text that is filled up with spaces.
    Padded,
    /// Text whose case does not count.
    Caseless,
    Text,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    pub kind: ColumnKind,
}

impl Column {
    /// The text of a value in this column, where there is one, without what does not count.
    pub fn text<'v>(&self, value: &'v ColumnValue) -> Option<&'v str> {
        let text = value.text()?;
        Some(if self.kind == ColumnKind::Padded { text.trim_end_matches(' ') } else { text })
    }
}

/// The value of a row in one column.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ColumnValue {
    Null,
    /// The value as the source writes it.
    Text(String),
    /// An unchanged value that the source omitted.
    Unchanged,
}

impl ColumnValue {
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Null | Self::Unchanged => None,
        }
    }
}

/// What identifies a row in its table: the values of its key, in the order of the key's columns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowKey(String);

impl RowKey {
    /// The longest text of a key, in bytes; a longer one is cut, and ends with a digest of the whole.
    const MAX_BYTES: usize = 1_000;

    /// The key with these parts. Two keys are equal only if all parts are.
    pub fn new<'a>(parts: impl IntoIterator<Item = &'a str>) -> Self {
        let mut key = String::new();
        for (at, part) in parts.into_iter().enumerate() {
            if at > 0 {
                key.push(',');
            }
            if part.is_empty() {
                key.push_str("\\0");
            }
            for character in part.chars() {
                if matches!(character, ',' | '\\') {
                    key.push('\\');
                }
                key.push(character);
            }
        }
        if key.len() > Self::MAX_BYTES {
            let digest = format!("\\#{}", blake3::hash(key.as_bytes()).to_hex());
            key.truncate(key.floor_char_boundary(Self::MAX_BYTES - digest.len()));
            key.push_str(&digest);
        }
        Self(key)
    }

    /// The values that it was made of; `None` if it was cut.
    pub fn parts(&self) -> Option<Vec<String>> {
        let mut parts = Vec::new();
        let mut part = String::new();
        let mut characters = self.0.chars();
        while let Some(character) = characters.next() {
            match character {
                ',' => parts.push(std::mem::take(&mut part)),
                '\\' => match characters.next()? {
                    '0' => {}
                    '#' => return None,
                    escaped => part.push(escaped),
                },
                plain => part.push(plain),
            }
        }
        parts.push(part);
        Some(parts)
    }

    pub fn stored(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// The key as text; commas separate the parts, and a backslash escapes commas in them.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RowKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

// Values of columns, which sources write as text, as times and as JSON.

/// Parses a timestamp as databases write it; UTC if it has no time zone. Times beyond the calendar, such as `infinity`
/// and the last day of the year 9999, become its first or its last moment.
pub(super) fn moment(text: &str) -> Result<Timestamp, String> {
    const FIRST: &str = "0001-01-01T00:00:00Z";
    if text == "infinity" {
        return Ok(Timestamp::MAX);
    }
    let found = calendar(if text == "-infinity" { FIRST } else { text });
    found.or_else(|| is_beyond(text).then_some(Timestamp::MAX)).ok_or_else(|| format!("{text:?} is not a time"))
}

fn calendar(text: &str) -> Option<Timestamp> {
    let zoned: Result<Timestamp, jiff::Error> = text.parse::<Timestamp>().or_else(|_| {
        let local: DateTime = text.parse()?;
        Ok(local.to_zoned(TimeZone::UTC)?.timestamp())
    });
    zoned.and_then(|time| time.round(Unit::Millisecond)).ok()
}

/// Whether `text` is a time after the last one of the calendar.
fn is_beyond(text: &str) -> bool {
    let Some((year, rest)) = text.split_once('-') else { return false };
    // Every day of those years also exists in 9996, which is a leap year.
    year.parse::<u32>().is_ok_and(|year| year >= 9_999) && calendar(&format!("9996-{rest}")).is_some()
}

/// The value of a column as JSON. Integers that a double cannot represent exactly stay texts.
pub(super) fn json_of(kind: ColumnKind, text: &str) -> Result<Json, String> {
    const EXACT: u64 = 1 << 53;
    Ok(match kind {
        ColumnKind::Bool => Json::Bool(matches!(text, "t" | "true" | "1")),
        ColumnKind::Int | ColumnKind::Double => match text.parse::<i64>() {
            Ok(whole) if whole.unsigned_abs() < EXACT => Json::from(whole),
            Ok(_) => Json::from(text),
            Err(_) => match text.parse::<f64>().ok().and_then(serde_json::Number::from_f64) {
                Some(number) => Json::Number(number),
                None => Json::from(text),
            },
        },
        ColumnKind::Timestamp => Json::from(moment(text)?.to_string()),
        ColumnKind::Json => {
            serde_json::from_str(text).map_err(|error| format!("a column of JSON holds none: {error}"))?
        }
        ColumnKind::Padded => Json::from(text.trim_end_matches(' ')),
        ColumnKind::Text | ColumnKind::Caseless | ColumnKind::List(_) | ColumnKind::Unknown => Json::from(text),
    })
}

/// The elements of an array as PostgreSQL writes it, and whether there is one without a value: `{a,"b, c",NULL}`. Arrays of
/// several dimensions have braces inside, which do not matter to the query whether they have an element.
pub(super) fn elements(kind: ElementKind, text: &str) -> Result<(Vec<Json>, bool), String> {
    // Bounds that do not begin at 1 stand in front: `[0:1]={a,b}`.
    let broken = || format!("{text:?} is not an array");
    let mut rest = text.find('{').map(|begin| &text[begin..]).ok_or_else(broken)?;
    let mut elements = Vec::new();
    let mut lacks_one = false;
    while let Some(first) = rest.chars().next() {
        rest = match first {
            '{' | '}' | ',' => &rest[1..],
            '"' => {
                let (element, after) = quoted(&rest[1..]).ok_or_else(broken)?;
                elements.push(element_json(kind, &element)?);
                after
            }
            _ => {
                let (element, after) = rest.split_at(rest.find([',', '}']).ok_or_else(broken)?);
                match element {
                    "NULL" => lacks_one = true,
                    element => elements.push(element_json(kind, element)?),
                }
                after
            }
        };
    }
    Ok((elements, lacks_one))
}

fn element_json(kind: ElementKind, text: &str) -> Result<Json, String> {
    let kind = match kind {
        ElementKind::Bool => ColumnKind::Bool,
        ElementKind::Int => ColumnKind::Int,
        ElementKind::Double => ColumnKind::Double,
        ElementKind::Padded => ColumnKind::Padded,
        ElementKind::Caseless | ElementKind::Text => ColumnKind::Text,
    };
    json_of(kind, text)
}

/// The text up to the next quote, where a backslash stands before each character that counts as such, and the rest.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut element = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return Some((element, &text[at + 1..])),
            '\\' => element.push(characters.next()?.1),
            _ => element.push(character),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn postgresql_array_literals_are_parsed_into_elements() {
        let read = |kind, text| elements(kind, text).map(|(elements, lacks_one)| (Json::Array(elements), lacks_one));
        for (kind, text, expected, lacks_one) in [
            (ElementKind::Text, "{}", "[]", false),
            (ElementKind::Text, r#"{a,"b, c","d\"e\\f","NULL",ü}"#, r#"["a","b, c","d\"e\\f","NULL","ü"]"#, false),
            (ElementKind::Text, "[0:1]={a,NULL}", r#"["a"]"#, true),
            (ElementKind::Int, "{{1,2},{3,4}}", "[1,2,3,4]", false),
            (ElementKind::Bool, "{t,f}", "[true,false]", false),
        ] {
            let expected: Json = serde_json::from_str(expected).expect("valid");
            assert_eq!(read(kind, text), Ok((expected, lacks_one)), "{text}");
        }
        for broken in ["", "a", "{a", "{\"a}", "{\"a\\"] {
            assert!(read(ElementKind::Text, broken).is_err(), "{broken}");
        }
    }

    #[test]
    fn keys_are_equal_only_part_by_part() {
        let key = |parts: &[&str]| RowKey::new(parts.iter().copied());
        assert_eq!(key(&["1", "a"]).as_str(), "1,a");
        assert_ne!(key(&["1,a"]), key(&["1", "a"]));
        assert_ne!(key(&["1\\", "a"]), key(&["1\\,a"]));
        assert_ne!(key(&["1", ""]), key(&["1"]));
        assert_ne!(key(&[""]), key(&["0"]));
        assert!(!key(&[""]).as_str().is_empty());
        for parts in [&["1"][..], &["1,a", "", "\\"], &["", ""], &["0", "#", "\\0"]] {
            assert_eq!(key(parts).parts().expect("it is short"), parts);
        }
        let long = |end: &str| key(&[&format!("{}{end}", "é".repeat(600))]);
        assert_eq!(long("a").parts(), None);
        assert!(long("a") != long("b") && long("a").as_str().len() <= 1_000);
    }
}
