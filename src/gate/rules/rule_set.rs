//! Parses a file of gateway rules, which map HTTP requests to permission checks, and runs the tests in the file. The
//! first rule that matches a request applies.

use std::collections::BTreeSet;
use std::fmt;

use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_core::model::{IdEscaping, RelationName, TypeName};
use quorate_core::schema::Schema;
use quorate_core::text_encoding::line_and_column;
use quorate_io::Proxy;
use quorate_tokens::JwtSettings;
use serde_json::{Map, Value};

use super::request_host::host_name;
use super::request_path::parts;
use super::rule::{Defaults, RequestTarget, Rule, RuleMatch, RuleResult, freshness, relation};
use super::template::{Claims, RequestValues};
use super::toml_table::{MappingError, Placed, SpannedError, Table, header_name, read_jwt_settings};
use crate::authzen::Actions;

/// The rules of a mapping file.
#[derive(Debug, Clone)]
pub struct Rules {
    file: String,
    rules: Vec<Rule>,
    /// The line where each rule begins.
    lines: Vec<usize>,
    /// The headers that the gateway sets or removes.
    trusted: Vec<HeaderName>,
    lenient: bool,
    actions: Actions,
    jwt: JwtSettings,
    /// Not a field of `JwtSettings`, where it would break the struct literals of users of `quorate-edge`.
    discovery_proxy: Option<Proxy>,
    /// The line of the first rule that needs the claims of a token.
    first_claim: Option<usize>,
    /// The line of each permission in `[actions]`.
    action_lines: Vec<(RelationName, usize)>,
    warnings: Vec<RuleWarning>,
}

/// Something in a mapping file that works, but hardly as its author wants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleWarning {
    pub file: String,
    /// The line that it is about.
    pub line: usize,
    /// The kind, for metrics.
    pub kind: RuleWarningKind,
    /// What is wrong, and what to do about it.
    pub message: String,
}

impl fmt::Display for RuleWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.message)
    }
}

/// The kind of a [`RuleWarning`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RuleWarningKind {
    /// A header that a client may send says who asks, or fills the context.
    UntrustedHeader,
    /// Tokens for other applications are accepted.
    NoAudience,
    /// The schema lacks what is asked for, so everybody is refused.
    MissingInSchema,
}

impl RuleWarningKind {
    pub const ALL: [Self; 3] = [Self::UntrustedHeader, Self::NoAudience, Self::MissingInSchema];

    pub fn name(self) -> &'static str {
        match self {
            Self::UntrustedHeader => "untrusted_header",
            Self::NoAudience => "no_audience",
            Self::MissingInSchema => "missing_in_schema",
        }
    }
}

impl Rules {
    /// Parses the text of `file`, and runs the tests in it: rules that fail their tests are invalid.
    pub fn read(file: &str, text: &str) -> Result<Self, MappingError> {
        let (rules, examples) = Self::parse(file, text).map_err(|wrong| wrong.in_file(file, text))?;
        for example in examples {
            let find = || example.claims();
            let host = example.headers.get(HOST).and_then(|host| host.to_str().ok());
            let method = example.method.as_str();
            let target = example.target.as_str();
            let (mapped, rule) = rules.map(method, target, host, &example.headers, &Claims::new(&find));
            example.verify(&mapped, rule).map_err(|wrong| wrong.in_file(file, text))?;
        }
        Ok(rules)
    }

    fn parse(file: &str, text: &str) -> Result<(Self, Vec<Example>), SpannedError> {
        let mut table = Table::parse(text)?;
        let trusted = table.texts("trusted_headers")?;
        let trusted = trusted.map(|all| all.iter().map(header_name).collect::<Result<Vec<_>, _>>()).transpose()?;
        let id_escaping = match table.text("id_escaping")? {
            None => IdEscaping::Minimal,
            Some(text) => text
                .value
                .parse()
                .map_err(|_| SpannedError::new(text.at, "`id_escaping` is either \"full\" or \"minimal\""))?,
        };
        let defaults = Defaults {
            id_escaping,
            subject: table.text("subject")?,
            freshness: freshness(table.text("consistency")?)?.unwrap_or_default(),
            trusted,
        };
        let lenient = match table.text("odd_paths")? {
            None => false,
            Some(text) if text.value == "refuse" => false,
            Some(text) if text.value == "allow" => true,
            Some(text) => return Err(SpannedError::new(text.at, "`odd_paths` is either \"refuse\" or \"allow\"")),
        };
        let line = |at: usize| line_and_column(text, at).0;
        let actions = table.named("actions")?.into_iter();
        let actions = actions.map(|(name, permission)| Ok((name, relation(&permission)?, line(permission.at))));
        let actions = actions.collect::<Result<Vec<_>, SpannedError>>()?;
        let tokens = table.table("jwt")?;
        let is_strict = defaults.trusted.is_some();
        let tokens_at = tokens.as_ref().map(|table| table.at);
        let (jwt, discovery_proxy) = read_jwt_settings(tokens, is_strict)?;
        let rules = table.tables("rule")?.into_iter().map(|rule| Rule::read(rule, &defaults));
        let rules = rules.collect::<Result<Vec<_>, _>>()?;
        let examples = table.tables("test")?.into_iter().map(Example::read).collect::<Result<Vec<_>, _>>()?;
        table.end(
            "subject, trusted_headers, consistency, odd_paths, id_escaping, [actions], [jwt], [[rule]] and [[test]]",
        )?;
        let first_claim = rules.iter().find(|rule| rule.needs_claims()).map(|rule| rule.at);
        let no_audience = tokens_at.or(first_claim).filter(|_| jwt.audience.is_none());
        if let (true, Some(at)) = (is_strict, no_audience) {
            return Err(SpannedError::new(at, NO_AUDIENCE));
        }
        let rules = Self {
            file: file.to_owned(),
            lines: rules.iter().map(|rule| line(rule.at)).collect(),
            trusted: defaults.trusted.unwrap_or_default(),
            lenient,
            first_claim: first_claim.map(line),
            action_lines: actions.iter().map(|(_, permission, line)| (permission.clone(), *line)).collect(),
            warnings: warnings(file, &rules, no_audience.filter(|_| first_claim.is_some()), &line),
            actions: Actions::new(actions.into_iter().map(|(name, permission, _)| (name, permission)).collect())
                .with_id_escaping(id_escaping),
            jwt,
            discovery_proxy,
            rules,
        };
        Ok((rules, examples))
    }

    /// Applies the rules to a request. Also returns the rule that matched, and the line where it begins.
    pub(crate) fn map(
        &self,
        method: &str,
        target: &str,
        host: Option<&str>,
        headers: &HeaderMap,
        claims: &Claims<'_>,
    ) -> (RuleResult, Option<(&Rule, usize)>) {
        let path = match parts(target, self.lenient) {
            Ok(path) => path,
            Err(odd) => return (RuleResult::Refused(odd.to_string()), None),
        };
        let host = host.map(host_name);
        for (rule, line) in self.rules.iter().zip(&self.lines) {
            let mapped = match rule.find(RequestTarget { method, host, path: &path }) {
                RuleMatch::No => continue,
                RuleMatch::Ambiguous(why) => return (RuleResult::Refused(why.to_owned()), None),
                RuleMatch::Yes(named) => rule.ask(method, &RequestValues { path: &named, headers, claims }),
                RuleMatch::HostUnknown => RuleResult::Unclear(format!(
                    "the rule in line {line} is for one host, and the request does not say for which one it is: gateways pass \
                     that on in X-Original-Host or X-Forwarded-Host, and a [[test]] has it in `headers`"
                )),
            };
            return (mapped, Some((rule, *line)));
        }
        (RuleResult::Refused(self.no_match_reason(&path)), None)
    }

    /// Why no rule applies to a request with this path.
    fn no_match_reason(&self, path: &[String]) -> String {
        let methods: BTreeSet<&str> = self.rules.iter().flat_map(|rule| rule.read_methods(path)).collect();
        if methods.is_empty() {
            return "no rule matches this path".to_owned();
        }
        let methods = methods.into_iter().collect::<Vec<_>>().join(", ");
        format!("no rule matches this method; for this path, there are rules for {methods}")
    }

    /// The permissions that the rules ask for, each with the type of its resources.
    pub(crate) fn asked(&self) -> BTreeSet<(TypeName, RelationName)> {
        self.rules.iter().flat_map(Rule::asked).collect()
    }

    /// The headers that the gateway sets or removes on every request; empty if the file does not say so.
    pub(crate) fn trusted_headers(&self) -> &[HeaderName] {
        &self.trusted
    }

    /// What works, but hardly as its author wants, in the order of the lines.
    pub fn warnings(&self) -> &[RuleWarning] {
        &self.warnings
    }

    /// What the rules ask for and none of `schemas`, has: everybody is refused there.
    pub fn missing(&self, schemas: &[&Schema]) -> Vec<RuleWarning> {
        let warning = |line: usize, missing: &str| RuleWarning {
            file: self.file.clone(),
            line,
            kind: RuleWarningKind::MissingInSchema,
            message: format!("the schema has no {missing}, so everybody is refused who would need it here"),
        };
        let by_rule = self.rules.iter().zip(&self.lines);
        let by_rule = by_rule.flat_map(|(rule, line)| rule.missing(schemas).into_iter().map(|it| warning(*line, &it)));
        let mut found: Vec<RuleWarning> = by_rule.collect();
        let is_known = |name: &RelationName| {
            let mut all = schemas.iter().flat_map(|schema| schema.definitions.values());
            all.any(|definition| definition.members.contains_key(name))
        };
        let actions = self.action_lines.iter().filter(|(name, _)| !is_known(name));
        found.extend(actions.map(|(name, line)| RuleWarning {
            message: format!("no type of the schema has the permission {name}, so this action is denied to everybody"),
            ..warning(*line, "")
        }));
        found.sort();
        found
    }

    /// The permissions for the actions of AuthZEN.
    pub fn actions(&self) -> &Actions {
        &self.actions
    }

    /// Where to find tokens, and who must have signed them.
    pub fn jwt(&self) -> &JwtSettings {
        &self.jwt
    }

    /// The proxy through which the keys of the issuer are fetched.
    pub(crate) fn discovery_proxy(&self) -> Option<&Proxy> {
        self.discovery_proxy.as_ref()
    }

    pub fn file(&self) -> &str {
        &self.file
    }

    /// The line of the first rule that needs the claims of a token.
    pub(crate) fn first_claim(&self) -> Option<usize> {
        self.first_claim
    }
}

const NO_AUDIENCE: &str = "`audience` is missing in [jwt]: without it, a token that was made for another application is \
                           accepted here; name what `aud` says in tokens for this one";

/// What weakens these rules. `no_audience` is the offset of the table or the rule that lacks it.
fn warnings(file: &str, rules: &[Rule], no_audience: Option<usize>, line: &dyn Fn(usize) -> usize) -> Vec<RuleWarning> {
    let header = |(at, header): &(usize, HeaderName)| RuleWarning {
        file: file.to_owned(),
        line: line(*at),
        kind: RuleWarningKind::UntrustedHeader,
        message: format!(
            "{{header:{header}}} says who asks or where from, and any client can send it unless the gateway sets or removes \
             it on every request; if it does, name it in `trusted_headers`"
        ),
    };
    // The default subject stands in one line, and counts once.
    let mut found: BTreeSet<RuleWarning> = rules.iter().flat_map(Rule::untrusted).map(header).collect();
    found.extend(no_audience.map(|at| RuleWarning {
        file: file.to_owned(),
        line: line(at),
        kind: RuleWarningKind::NoAudience,
        message: NO_AUDIENCE.to_owned(),
    }));
    found.into_iter().collect()
}

// `[[test]]`: a request, and the expected query.

/// A request with its expected query.
#[derive(Debug, Clone)]
pub(super) struct Example {
    pub(super) method: String,
    pub(super) target: String,
    pub(super) headers: HeaderMap,
    claims: Option<Map<String, Value>>,
    expected: Placed<String>,
}

impl Example {
    pub(super) fn read(mut table: Table<'_>) -> Result<Self, SpannedError> {
        let request = table.needed("request")?;
        let (method, target) = request_line(&request.value).ok_or_else(|| {
            SpannedError::new(request.at, "a request is a method and a path, such as \"GET /orders/7\"")
        })?;
        let mut headers = HeaderMap::new();
        for (name, value) in table.named("headers")? {
            let name = header_name(&Placed { at: value.at, value: name })?;
            let text = HeaderValue::from_bytes(value.value.as_bytes());
            headers.append(name, text.map_err(|_| SpannedError::new(value.at, "a header cannot have this value"))?);
        }
        let claims = Some(table.json("claims")?).filter(|claims| !claims.is_empty());
        let expected = table.needed("expect")?;
        let example = Self { method: method.to_owned(), target: target.to_owned(), headers, claims, expected };
        table.end("request, headers, claims and expect")?;
        Ok(example)
    }

    /// The claims of the request's token.
    pub(super) fn claims(&self) -> Result<Map<String, Value>, String> {
        self.claims.clone().ok_or_else(|| "the test has no claims".to_owned())
    }

    /// Compares `mapped`, which the rules made of the request, with the expected query. `rule` is the one that
    /// matched, with the line where it begins.
    pub(super) fn verify(&self, mapped: &RuleResult, rule: Option<(&Rule, usize)>) -> Result<(), SpannedError> {
        let (found, why) = match mapped {
            RuleResult::Open => ("open".to_owned(), ""),
            RuleResult::Query { item, .. } => (format!("{}#{}@{}", item.resource, item.permission, item.subject), ""),
            RuleResult::Anonymous(why) => ("anonymous".to_owned(), why.as_str()),
            RuleResult::Refused(why) => ("refused".to_owned(), why.as_str()),
            RuleResult::Unclear(why) => ("unclear".to_owned(), why.as_str()),
        };
        if found == self.expected.value {
            return Ok(());
        }
        let by = rule.map_or_else(String::new, |(rule, line)| format!(" by the rule for {} in line {line}", rule.path));
        let why = if why.is_empty() { String::new() } else { format!(": {why}") };
        let request = format!("{} {}", self.method, self.target);
        Err(SpannedError::new(self.expected.at, format!("this test fails: {request} is {found}{by}{why}")))
    }
}

/// The method and the target of a request such as `GET /orders/7`. The version of the protocol may follow, as in logs.
pub fn request_line(text: &str) -> Option<(&str, &str)> {
    let (method, target) = text.trim().split_once(' ')?;
    let target = target.rsplit_once(" HTTP/").map_or(target, |(target, _)| target);
    Some((method, target.trim()))
}
