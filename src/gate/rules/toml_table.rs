//! The tables of a gateway rules file as serde reads them, with the positions of their values. An unknown key is an error:
//! a misspelled key must not make a rule wider. Also checks the table `[jwt]`, and has the errors of a file.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use http::HeaderName;
use http::header::AUTHORIZATION;
use quorate_core::model::IdEscaping;
use quorate_core::text_encoding::line_and_column;
use quorate_io::Proxy;
use quorate_tokens::{ALGORITHMS, JwtSettings, token_type};
use serde::Deserialize;
use serde_json::{Map, Value};
use toml::Spanned;

/// A value with its position in the file.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "Spanned<T>")]
pub(super) struct Placed<T> {
    pub(super) at: usize,
    pub(super) value: T,
}

impl<T> From<Spanned<T>> for Placed<T> {
    fn from(spanned: Spanned<T>) -> Self {
        Self { at: spanned.span().start, value: spanned.into_inner() }
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RulesFile {
    pub(super) subject: Option<Placed<String>>,
    pub(super) trusted_headers: Vec<Placed<String>>,
    pub(super) consistency: Consistency,
    pub(super) odd_paths: OddPaths,
    pub(super) id_escaping: IdEscaping,
    pub(super) actions: BTreeMap<String, Placed<String>>,
    pub(super) jwt: Option<Placed<JwtTable>>,
    pub(super) rule: Vec<Placed<RuleTable>>,
    pub(super) test: Vec<TestTable>,
}

impl RulesFile {
    pub(super) fn parse(text: &str) -> Result<Self, SpannedError> {
        toml::from_str(text)
            .map_err(|error| SpannedError::new(error.span().map_or(0, |span| span.start), error.message()))
    }
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Consistency {
    #[default]
    Fast,
    Full,
}

#[derive(Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum OddPaths {
    #[default]
    Refuse,
    Allow,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table [[rule]]")]
pub(super) struct RuleTable {
    pub(super) path: Placed<String>,
    pub(super) host: Option<Placed<String>>,
    pub(super) methods: Option<Vec<Placed<String>>>,
    #[serde(default)]
    pub(super) open: bool,
    pub(super) resource: Option<Placed<String>>,
    pub(super) permission: Option<Placed<Permissions>>,
    pub(super) subject: Option<Placed<String>>,
    pub(super) consistency: Option<Placed<Consistency>>,
    pub(super) zookie: Option<Placed<String>>,
    pub(super) context: Option<Placed<BTreeMap<String, Placed<String>>>>,
}

impl RuleTable {
    /// The position of the first value that describes a check.
    pub(super) fn first_of_check(&self) -> Option<usize> {
        let texts = [&self.resource, &self.subject, &self.zookie].map(position);
        let others = [position(&self.permission), position(&self.consistency), position(&self.context)];
        texts.into_iter().chain(others).flatten().min()
    }
}

fn position<T>(value: &Option<Placed<T>>) -> Option<usize> {
    value.as_ref().map(|value| value.at)
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "`permission` is a name, or a table with a name for each method")]
pub(super) enum Permissions {
    One(String),
    ByMethod(BTreeMap<String, String>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table [[test]]")]
pub(super) struct TestTable {
    pub(super) request: Placed<String>,
    #[serde(default)]
    pub(super) headers: BTreeMap<String, Placed<String>>,
    #[serde(default)]
    pub(super) claims: Map<String, Value>,
    pub(super) expect: Placed<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table [jwt]")]
pub(super) struct JwtTable {
    keys: Option<PathBuf>,
    discovery: Option<Placed<bool>>,
    proxy: Option<Placed<String>>,
    issuer: Option<String>,
    audience: Option<String>,
    header: Option<Placed<String>>,
    cookie: Option<Placed<String>>,
    algorithm: Option<Placed<String>>,
    r#type: Option<String>,
    #[serde(default)]
    possession_is_verified: bool,
}

impl JwtTable {
    /// The settings, and the proxy through which keys are discovered.
    pub(super) fn settings(self) -> Result<(JwtSettings, Option<Proxy>), SpannedError> {
        let discovery = self.discovery.filter(|flag| flag.value);
        if let Some(flag) = discovery.as_ref().filter(|_| self.keys.is_some()) {
            return Err(SpannedError::new(flag.at, "`discovery` takes the place of `keys`; remove one of the two"));
        }
        let settings = JwtSettings {
            keys: self.keys,
            discovery: discovery.is_some(),
            issuer: self.issuer,
            audience: self.audience,
            header: self.header.as_ref().map(header_name).transpose()?.unwrap_or(AUTHORIZATION),
            cookie: self.cookie.as_ref().map(cookie_name).transpose()?,
            algorithm: self.algorithm.map(known_algorithm).transpose()?,
            // Tokens that say that they are for another purpose are refused even if the file names no type.
            types: self.r#type.map_or_else(JwtSettings::usual_types, |one| vec![token_type(&one)]),
            possession_is_verified: self.possession_is_verified,
        };
        Ok((settings, self.proxy.map(|proxy| discovery_proxy(&proxy, discovery.is_some())).transpose()?))
    }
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
            let settings = toml::from_str::<JwtTable>(text).expect("TOML").settings();
            settings.map(|(_, proxy)| proxy).map_err(|error| error.message)
        };
        assert_eq!(read_proxy(DISCOVERY), Ok(None));
        assert_eq!(read_proxy(&format!("{DISCOVERY}proxy = \"environment\"")), Ok(Some(Proxy::Environment)));
        assert!(read_proxy(&format!("{DISCOVERY}proxy = \"http://localhost:80800\"")).is_err());
        assert!(read_proxy("proxy = \"environment\"").is_err_and(|message| message.contains("discovery")));
    }
}
