//! Reads the TOML tables of a gateway rules file, key by key. Each value has its position, and a key that is not read
//! is an error: a misspelled key must not make a rule wider. Also reads the table `[jwt]`, and has the errors of a
//! file, with their positions.

use std::fmt;
use std::path::PathBuf;

use http::HeaderName;
use http::header::AUTHORIZATION;
use quorate_core::text_encoding::line_and_column;
use quorate_io::Proxy;
use quorate_tokens::{ALGORITHMS, JwtSettings, token_type};
use serde_json::{Map, Number, Value};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// A table whose keys are removed as they are read.
#[derive(Debug)]
pub(super) struct Table<'i> {
    pub(super) at: usize,
    entries: DeTable<'i>,
}

/// A value with its position in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Placed<T> {
    pub(super) at: usize,
    pub(super) value: T,
}

impl<'i> Table<'i> {
    pub(super) fn parse(text: &'i str) -> Result<Self, SpannedError> {
        let table = DeTable::parse(text);
        table.map(|table| Self { at: 0, entries: table.into_inner() }).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            SpannedError::new(at, error.message())
        })
    }

    fn from_value(value: Spanned<DeValue<'i>>, name: &str) -> Result<Self, SpannedError> {
        let at = value.span().start;
        match value.into_inner() {
            DeValue::Table(entries) => Ok(Self { at, entries }),
            other => Err(mistyped(at, name, "a table", &other)),
        }
    }

    pub(super) fn text(&mut self, name: &str) -> Result<Option<Placed<String>>, SpannedError> {
        self.entries.remove(name).map(|value| as_text(value, name)).transpose()
    }

    pub(super) fn needed(&mut self, name: &str) -> Result<Placed<String>, SpannedError> {
        let at = self.at;
        self.text(name)?.ok_or_else(|| SpannedError::new(at, format!("`{name}` is missing")))
    }

    pub(super) fn flag(&mut self, name: &str) -> Result<Option<Placed<bool>>, SpannedError> {
        let Some(value) = self.entries.remove(name) else { return Ok(None) };
        let at = value.span().start;
        match value.into_inner() {
            DeValue::Boolean(value) => Ok(Some(Placed { at, value })),
            other => Err(mistyped(at, name, "true or false", &other)),
        }
    }

    pub(super) fn texts(&mut self, name: &str) -> Result<Option<Vec<Placed<String>>>, SpannedError> {
        let Some(value) = self.entries.remove(name) else { return Ok(None) };
        let at = value.span().start;
        match value.into_inner() {
            DeValue::Array(values) => {
                values.into_iter().map(|value| as_text(value, name)).collect::<Result<_, _>>().map(Some)
            }
            other => Err(mistyped(at, name, "a list of strings", &other)),
        }
    }

    /// A table of texts; empty if it is missing.
    pub(super) fn named(&mut self, name: &str) -> Result<Vec<(String, Placed<String>)>, SpannedError> {
        let Some(value) = self.entries.remove(name) else { return Ok(Vec::new()) };
        let entries = Self::from_value(value, name)?.entries;
        entries.into_iter().map(|(key, value)| Ok((key.into_inner().into_owned(), as_text(value, name)?))).collect()
    }

    /// A table of values as JSON has them; empty if it is missing.
    pub(super) fn json(&mut self, name: &str) -> Result<Map<String, Value>, SpannedError> {
        let Some(value) = self.entries.remove(name) else { return Ok(Map::new()) };
        as_object(Self::from_value(value, name)?.entries, name)
    }

    /// A text, or a table of texts.
    pub(super) fn text_or_named(&mut self, name: &str) -> Result<Option<TextOrNamed>, SpannedError> {
        match self.entries.get(name).map(|value| value.get_ref()) {
            Some(DeValue::Table(_)) => self.named(name).map(TextOrNamed::Named).map(Some),
            _ => Ok(self.text(name)?.map(TextOrNamed::Text)),
        }
    }

    /// A table; `None` if it is missing.
    pub(super) fn table(&mut self, name: &str) -> Result<Option<Self>, SpannedError> {
        self.entries.remove(name).map(|value| Self::from_value(value, name)).transpose()
    }

    /// Tables that are each headed by `[[name]]`.
    pub(super) fn tables(&mut self, name: &str) -> Result<Vec<Self>, SpannedError> {
        let Some(value) = self.entries.remove(name) else { return Ok(Vec::new()) };
        let at = value.span().start;
        match value.into_inner() {
            DeValue::Array(values) => values.into_iter().map(|value| Self::from_value(value, name)).collect(),
            other => Err(mistyped(at, name, "headed by two brackets on each side", &other)),
        }
    }

    /// Checks that all keys were read.
    pub(super) fn end(self, known: &str) -> Result<(), SpannedError> {
        match self.entries.into_iter().min_by_key(|(key, _)| key.span().start) {
            None => Ok(()),
            Some((key, _)) => {
                Err(SpannedError::new(key.span().start, format!("unknown key `{}`; use {known}", key.get_ref())))
            }
        }
    }
}

/// A value in one of two forms.
#[derive(Debug)]
pub(super) enum TextOrNamed {
    Text(Placed<String>),
    Named(Vec<(String, Placed<String>)>),
}

fn as_text(value: Spanned<DeValue<'_>>, name: &str) -> Result<Placed<String>, SpannedError> {
    let at = value.span().start;
    match value.into_inner() {
        DeValue::String(text) => Ok(Placed { at, value: text.into_owned() }),
        other => Err(mistyped(at, name, "a string", &other)),
    }
}

fn as_object(entries: DeTable<'_>, name: &str) -> Result<Map<String, Value>, SpannedError> {
    entries.into_iter().map(|(key, value)| Ok((key.into_inner().into_owned(), as_json(value, name)?))).collect()
}

fn as_json(value: Spanned<DeValue<'_>>, name: &str) -> Result<Value, SpannedError> {
    let at = value.span().start;
    let unfit = || SpannedError::new(at, format!("`{name}` has a number here that is too large"));
    match value.into_inner() {
        DeValue::String(text) => Ok(Value::String(text.into_owned())),
        DeValue::Integer(number) => {
            i64::from_str_radix(number.as_str(), number.radix()).map(Value::from).map_err(|_| unfit())
        }
        DeValue::Float(number) => {
            let number = number.as_str().parse::<f64>().ok().and_then(Number::from_f64);
            number.map(Value::Number).ok_or_else(unfit)
        }
        DeValue::Boolean(value) => Ok(Value::Bool(value)),
        DeValue::Array(values) => {
            values.into_iter().map(|value| as_json(value, name)).collect::<Result<Vec<_>, _>>().map(Value::Array)
        }
        DeValue::Table(entries) => as_object(entries, name).map(Value::Object),
        time @ DeValue::Datetime(_) => Err(mistyped(at, name, "made of texts, numbers, lists and tables", &time)),
    }
}

fn mistyped(at: usize, name: &str, wanted: &str, found: &DeValue<'_>) -> SpannedError {
    let found = match found {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) | DeValue::Float(_) => "a number",
        DeValue::Boolean(_) => "true or false",
        DeValue::Datetime(_) => "a time",
        DeValue::Array(_) => "a list",
        DeValue::Table(_) => "a table",
    };
    SpannedError::new(at, format!("`{name}` must be {wanted}, and this is {found}"))
}

/// The settings of `[jwt]`, and the proxy through which keys are discovered.
///
/// Tokens that say that they are for another purpose are refused even if the file names no type.
pub(super) fn read_jwt_settings(table: Option<Table<'_>>) -> Result<(JwtSettings, Option<Proxy>), SpannedError> {
    let usual = JwtSettings::usual_types;
    let Some(mut table) = table else { return Ok((JwtSettings { types: usual(), ..JwtSettings::default() }, None)) };
    let header = table.text("header")?.map(|header| header_name(&header)).transpose()?;
    let cookie = table.text("cookie")?.map(|cookie| cookie_name(&cookie)).transpose()?;
    let algorithm = table.text("algorithm")?.map(known_algorithm).transpose()?;
    let discovery = table.flag("discovery")?.filter(|flag| flag.value);
    let proxy = table.text("proxy")?.map(|proxy| discovery_proxy(&proxy, discovery.is_some())).transpose()?;
    let mut text = |name| Ok::<_, SpannedError>(table.text(name)?.map(|text| text.value));
    let settings = JwtSettings {
        keys: text("keys")?.map(PathBuf::from),
        discovery: discovery.is_some(),
        issuer: text("issuer")?,
        audience: text("audience")?,
        header: header.unwrap_or(AUTHORIZATION),
        cookie,
        algorithm,
        types: text("type")?.map_or_else(usual, |one| vec![token_type(&one)]),
    };
    table.end("keys, discovery, proxy, issuer, audience, header, cookie, algorithm and type")?;
    if let Some(flag) = discovery.filter(|_| settings.keys.is_some()) {
        return Err(SpannedError::new(flag.at, "`discovery` takes the place of `keys`; remove one of the two"));
    }
    Ok((settings, proxy))
}

/// Refuses settings under which the tokens of another tenant or application would count. `at` is where tokens are used.
pub(super) fn require_issuer_and_audience(settings: &JwtSettings, at: usize) -> Result<(), SpannedError> {
    let missing = match (&settings.issuer, &settings.audience) {
        (Some(_), Some(_)) => return Ok(()),
        (None, Some(_)) => "`issuer` is",
        (Some(_), None) => "`audience` is",
        (None, None) => "`issuer` and `audience` are",
    };
    let message = format!(
        "{missing} missing in [jwt], so tokens of other tenants or applications would be accepted; name what `iss` and \
         `aud` say in the tokens for this application"
    );
    Err(SpannedError::new(at, message))
}

fn discovery_proxy(text: &Placed<String>, has_discovery: bool) -> Result<Proxy, SpannedError> {
    if !has_discovery {
        return Err(SpannedError::new(text.at, "`proxy` needs `discovery = true`"));
    }
    text.value.parse::<Proxy>().map_err(|error| SpannedError::new(text.at, error.to_string()))
}

fn known_algorithm(text: Placed<String>) -> Result<String, SpannedError> {
    if ALGORITHMS.contains(&text.value.as_str()) {
        return Ok(text.value);
    }
    Err(SpannedError::new(text.at, format!("{:?} is none of the algorithms {}", text.value, ALGORITHMS.join(", "))))
}

fn cookie_name(text: &Placed<String>) -> Result<String, SpannedError> {
    // Cookies have the same names as headers, but in upper and lower case.
    header_name(text)
        .map(|_| text.value.clone())
        .map_err(|_| SpannedError::new(text.at, format!("{:?} is no name of a cookie", text.value)))
}

pub(super) fn header_name(text: &Placed<String>) -> Result<HeaderName, SpannedError> {
    HeaderName::try_from(&text.value)
        .map_err(|_| SpannedError::new(text.at, format!("{:?} is not the name of a header", text.value)))
}

// Errors in a mapping file, with their positions.

/// An error in a mapping file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MappingError {
    /// The path of the file, as it was given.
    pub file: String,
    /// The line and the character, counted from 1; `None` if the file could not be read.
    pub position: Option<(usize, usize)>,
    /// What is wrong, and what to do about it.
    pub message: String,
}

impl fmt::Display for MappingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.file)?;
        if let Some((line, column)) = self.position {
            write!(f, "{line}:{column}:")?;
        }
        write!(f, " {}", self.message)
    }
}

impl std::error::Error for MappingError {}

/// An error at a byte of the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SpannedError {
    pub(super) at: usize,
    pub(super) message: String,
}

impl SpannedError {
    pub(super) fn new(at: usize, message: impl Into<String>) -> Self {
        Self { at, message: message.into() }
    }

    pub(super) fn in_file(self, file: &str, text: &str) -> MappingError {
        MappingError { file: file.to_owned(), position: Some(line_and_column(text, self.at)), message: self.message }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_for_discovery_only() {
        const DISCOVERY: &str = "discovery = true\nissuer = \"https://idp.test\"\naudience = \"app\"\n";
        let read_proxy = |text: &str| {
            let settings = read_jwt_settings(Some(Table::parse(text).expect("TOML")));
            settings.map(|(_, proxy)| proxy).map_err(|error| error.message)
        };
        assert_eq!(read_proxy(DISCOVERY), Ok(None));
        assert_eq!(read_proxy(&format!("{DISCOVERY}proxy = \"environment\"")), Ok(Some(Proxy::Environment)));
        assert!(read_proxy(&format!("{DISCOVERY}proxy = \"http://localhost:80800\"")).is_err());
        assert!(read_proxy("proxy = \"environment\"").is_err_and(|message| message.contains("discovery")));
    }
}
