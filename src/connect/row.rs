//! A row of an external database, as the input of the rules that convert rows to relationships (the *mapping*). Each column
//! has a type, and a value as text, from which times, JSON and arrays are parsed.

use std::fmt;

use quorate_core::model::UtcTime;
use quorate_core::text_encoding::excerpt;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use serde_json::value::RawValue;

/// The type of a column, as far as conditions and contexts need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ColumnKind {
    /// `t`, `TRUE`, `no`, `0` and the like.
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
    /// An array, as PostgreSQL writes it or as JSON, whose elements have this kind.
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
    Timestamp,
    Text,
}

impl ElementKind {
    /// The kind of the elements of an array whose elements would be such columns.
    pub(super) fn of(kind: ColumnKind) -> Self {
        match kind {
            ColumnKind::Bool => Self::Bool,
            ColumnKind::Int => Self::Int,
            ColumnKind::Double => Self::Double,
            ColumnKind::Caseless => Self::Caseless,
            ColumnKind::Padded => Self::Padded,
            ColumnKind::Timestamp => Self::Timestamp,
            ColumnKind::Json | ColumnKind::Text | ColumnKind::Unknown | ColumnKind::List(_) => Self::Text,
        }
    }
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

/// Parses a timestamp as databases write it; UTC if it has no time zone. `infinity` and times after the year 9999 become the
/// last nanosecond of that year, which is later than any other value of a database.
pub(super) fn moment(text: &str) -> Result<UtcTime, String> {
    let found = UtcTime::parse_assuming_utc(if text == "-infinity" { "0001-01-01" } else { text });
    let found = found.or_else(|| (text == "infinity" || is_beyond(text)).then_some(UtcTime::MAX));
    found.ok_or_else(|| format!("{:?} is not a time", excerpt(text)))
}

/// Whether `text` is a time after the last one of the calendar.
fn is_beyond(text: &str) -> bool {
    let Some((year, rest)) = text.split_once('-') else { return false };
    // Every day of those years also exists in 9996, which is a leap year.
    year.parse::<u32>().is_ok_and(|year| year >= 9_999)
        && UtcTime::parse_assuming_utc(&format!("9996-{rest}")).is_some()
}

fn boolean(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "t" | "true" | "y" | "yes" | "on" | "1" => Ok(true),
        "f" | "false" | "n" | "no" | "off" | "0" => Ok(false),
        _ => Err(format!("{:?} is not a boolean; write true or false", excerpt(text))),
    }
}

/// A number as JSON. One whose whole part a double would round stays a text.
fn number(text: &str) -> Json {
    const EXACT: f64 = (1_u64 << 53) as f64;
    match (text.parse::<f64>(), text.parse::<i64>()) {
        (Ok(near), _) if near.abs() >= EXACT && !text.contains(['e', 'E']) => {
            Json::from(if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text })
        }
        (_, Ok(whole)) => Json::from(whole),
        (Ok(double), _) if double.is_finite() => Json::from(double),
        _ => Json::from(text),
    }
}

/// The value of a column as JSON.
pub(super) fn json_of(kind: ColumnKind, text: &str) -> Result<Json, String> {
    Ok(match kind {
        ColumnKind::Bool => Json::Bool(boolean(text)?),
        ColumnKind::Int | ColumnKind::Double => number(text),
        ColumnKind::Timestamp => Json::from(moment(text)?.to_string()),
        ColumnKind::Json => {
            serde_json::from_str(text).map_err(|error| format!("a column of JSON holds none: {error}"))?
        }
        ColumnKind::List(kind) => match array(kind, text)? {
            (elements, false) => Json::Array(elements),
            (_, true) => return Err(SEVERAL_DIMENSIONS.to_owned()),
        },
        ColumnKind::Padded => Json::from(text.trim_end_matches(' ')),
        ColumnKind::Text | ColumnKind::Caseless | ColumnKind::Unknown => Json::from(text),
    })
}

const SEVERAL_DIMENSIONS: &str = "the array has several dimensions; store it as JSON";

/// The elements of an array that have a value, and whether there is one without. Dimensions do not matter to the query
/// whether an array has an element.
pub(super) fn elements(kind: ElementKind, text: &str) -> Result<(Vec<Json>, bool), String> {
    let (mut elements, _) = array(kind, text)?;
    let lacks_one = elements.contains(&Json::Null);
    elements.retain(|element| !element.is_null());
    Ok((elements, lacks_one))
}

/// The elements of `{a,"b, c",NULL}` or of `["a","b, c",null]`, and whether the array has several dimensions.
fn array(kind: ElementKind, text: &str) -> Result<(Vec<Json>, bool), String> {
    if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(text) {
        let element = |element: &RawValue| match serde_json::from_str::<Option<String>>(element.get()) {
            Ok(None) => Ok(Json::Null),
            // Debezium sends the address of an inner array, not its elements.
            Ok(Some(text)) if text.starts_with('[') && text.trim_start_matches('[').starts_with("Ljava.") => {
                Err(SEVERAL_DIMENSIONS.to_owned())
            }
            Ok(Some(text)) => element_json(kind, &text),
            Err(_) if element.get().starts_with('[') => Err(SEVERAL_DIMENSIONS.to_owned()),
            Err(_) => element_json(kind, element.get()),
        };
        return Ok((elements.into_iter().map(element).collect::<Result<_, _>>()?, false));
    }
    // Bounds that do not begin at 1 stand in front: `[0:1]={a,b}`.
    let broken = || format!("{:?} is not an array", excerpt(text));
    let mut rest = text.find('{').map(|begin| &text[begin..]).ok_or_else(broken)?;
    let is_nested = rest.starts_with("{{");
    let mut elements = Vec::new();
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
                elements.push(if element == "NULL" { Json::Null } else { element_json(kind, element)? });
                after
            }
        };
    }
    Ok((elements, is_nested))
}

fn element_json(kind: ElementKind, text: &str) -> Result<Json, String> {
    let kind = match kind {
        ElementKind::Bool => ColumnKind::Bool,
        ElementKind::Int => ColumnKind::Int,
        ElementKind::Double => ColumnKind::Double,
        ElementKind::Padded => ColumnKind::Padded,
        ElementKind::Timestamp => ColumnKind::Timestamp,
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
        for broken in ["", "a", "[[1]]", "['a']", r#"["[Ljava.lang.String;@74cf5acf"]"#, "{a", "{\"a}", "{\"a\\"] {
            assert!(read(ElementKind::Text, broken).is_err(), "{broken}");
        }
    }

    #[test]
    fn a_boolean_has_a_known_spelling_or_is_refused() {
        for (yes, no) in [("t", "f"), ("True", "False"), ("TRUE", "FALSE"), ("Y", "N"), ("1", "0")] {
            assert_eq!((boolean(yes), boolean(no)), (Ok(true), Ok(false)));
        }
        for unclear in ["", "WAHR", "-1", &"x".repeat(9_000)] {
            assert!(json_of(ColumnKind::Bool, unclear).is_err_and(|why| why.len() < 200));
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
