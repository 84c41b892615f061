//! Parses a file of gateway rules, which map HTTP requests to permission checks, and runs the tests in the file. The
//! first rule that matches a request applies, and so do the rules that the request resembles.

use std::collections::BTreeSet;
use std::fmt;

use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_core::model::{Language, NameError, RelationName, TypeName};
use quorate_core::schema::Schema;
use quorate_io::Proxy;
use quorate_tokens::JwtSettings;
use serde_json::{Map, Value};

use super::method_override::named_method;
use super::request_host::host_name;
use super::request_path::{parts, without_parameters};
use super::rule::{Defaults, RequestTarget, Rule, RuleMatch, RuleResult, relation};
use super::spellings::{ChosenRule, first_match, resembled};
use super::template::{Claims, RequestValues};
use super::toml_table::{
    MappingError, OddPaths, Placed, RulesFile, SpannedError, TestTable, header_name, require_issuer_and_audience,
};
use crate::authzen::Actions;

/// The rules of a mapping file.
#[derive(Debug, Clone)]
pub struct Rules {
    file: String,
    rules: Vec<Rule>,
    /// The line where each rule begins.
    lines: Vec<usize>,
    /// The headers that the gateway sets or removes, and those that name a resource.
    deciding_headers: Vec<HeaderName>,
    allows_odd_paths: bool,
    actions: Actions,
    jwt: JwtSettings,
    /// Not a field of `JwtSettings`, where it would break the struct literals of users of `quorate-edge`.
    discovery_proxy: Option<Proxy>,
    /// The line of the first rule that needs the claims of a token.
    first_claim: Option<usize>,
    /// The line of each permission in `[actions]`.
    action_lines: Vec<(RelationName, usize)>,
}

/// The meaning of a request, and the rule for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explained {
    /// The query, or why there is none.
    pub mapped: RuleResult,
    /// The path of the rule, and the line where the rule begins; `None` if no rule matches the request.
    pub rule: Option<(String, usize)>,
    /// The resource type of the rule, if it has one.
    pub resource_type: Option<TypeName>,
    /// What the request must pass too, since an application could take it for another request. These have no list of their own.
    pub resembled: Vec<Explained>,
}

impl Explained {
    /// A request that no rule can decide, and that is refused in every mode.
    fn refused(why: String) -> Self {
        Self { mapped: RuleResult::Refused(why), rule: None, resource_type: None, resembled: Vec::new() }
    }

    /// Adds those of `others` that are a further condition.
    fn require(&mut self, others: impl IntoIterator<Item = Self>) {
        for other in others {
            let is_known = self.all().any(|it| it.mapped == other.mapped && it.resource_type == other.resource_type);
            if !is_known && other.mapped != RuleResult::Open {
                self.resembled.push(other);
            }
        }
    }

    /// This result, and those of the resembled rules.
    pub fn all(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.resembled)
    }
}

/// A line of a mapping file that asks for something that the schema lacks, so that everybody is refused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleWarning {
    pub file: String,
    /// The line that it is about.
    pub line: usize,
    /// What is wrong, and what to do about it.
    pub message: String,
}

impl fmt::Display for RuleWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.message)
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
            let explained = rules.map(method, target, host, &example.headers, &Claims::new(&find));
            example.verify(&explained).map_err(|wrong| wrong.in_file(file, text))?;
        }
        Ok(rules)
    }

    fn parse(file: &str, text: &str) -> Result<(Self, Vec<Example>), SpannedError> {
        let table = RulesFile::parse(text)?;
        let trusted = table.trusted_headers.iter().map(header_name).collect::<Result<Vec<_>, _>>()?;
        let id_escaping = table.id_escaping;
        let defaults = Defaults { id_escaping, subject: table.subject, consistency: table.consistency, trusted };
        let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let line = |at: usize| line_ends.partition_point(|end| *end < at) + 1;
        let actions = table.actions.into_iter();
        let actions = actions.map(|(name, permission)| Ok((name, relation(&permission)?, line(permission.at))));
        let actions = actions.collect::<Result<Vec<_>, SpannedError>>()?;
        let tokens_at = table.jwt.as_ref().map(|jwt| jwt.at);
        let (jwt, discovery_proxy) = table.jwt.map(|jwt| jwt.value).unwrap_or_default().settings()?;
        let rules = table.rule.into_iter().map(|rule| Rule::read(rule, &defaults)).collect::<Result<Vec<_>, _>>()?;
        let examples = table.test.into_iter().map(Example::read).collect::<Result<Vec<_>, _>>()?;
        let first_claim = rules.iter().find(|rule| rule.needs_claims()).map(|rule| rule.at);
        if let Some(at) = tokens_at.or(first_claim) {
            require_issuer_and_audience(&jwt, at)?;
        }
        let mut deciding_headers = defaults.trusted;
        for header in rules.iter().flat_map(Rule::resource_headers) {
            if !deciding_headers.contains(header) {
                deciding_headers.push(header.clone());
            }
        }
        let rules = Self {
            file: file.to_owned(),
            lines: rules.iter().map(|rule| line(rule.at)).collect(),
            deciding_headers,
            allows_odd_paths: table.odd_paths == OddPaths::Allow,
            first_claim: first_claim.map(line),
            action_lines: actions.iter().map(|(_, permission, line)| (permission.clone(), *line)).collect(),
            actions: Actions::new(actions.into_iter().map(|(name, permission, _)| (name, permission)).collect())
                .with_id_escaping(id_escaping),
            jwt,
            discovery_proxy,
            rules,
        };
        Ok((rules, examples))
    }

    /// Applies the rules to a request, and to the method that its query names.
    pub(crate) fn map(
        &self,
        method: &str,
        target: &str,
        host: Option<&str>,
        headers: &HeaderMap,
        claims: &Claims<'_>,
    ) -> Explained {
        let named = match named_method(target) {
            Ok(named) => named,
            Err(why) => return Explained::refused(why.to_owned()),
        };
        let mut explained = self.map_spellings(method, target, host, headers, claims);
        if let Some(named) = named {
            let mut other = self.map_spellings(&named, target, host, headers, claims);
            if let RuleResult::Refused(why) = &mut other.mapped {
                *why = format!("for the method in _method, {why}");
            }
            let resembled = std::mem::take(&mut other.resembled);
            explained.require(std::iter::once(other).chain(resembled));
        }
        explained
    }

    /// Applies the rule that a request matches, and those that it resembles.
    fn map_spellings(
        &self,
        method: &str,
        target: &str,
        host: Option<&str>,
        headers: &HeaderMap,
        claims: &Claims<'_>,
    ) -> Explained {
        let host = host.map(host_name);
        let apply = |target: &str| {
            let path = parts(target, self.allows_odd_paths).map_err(|odd| odd.to_string())?;
            let request = RequestTarget { method, host, path: &path };
            let exact = first_match(&self.rules, request).ok_or_else(|| self.no_match_reason(&path))?;
            let others = resembled(&self.rules, request, exact.index).into_iter();
            let others: Vec<_> = others.map(|other| self.apply(other, headers, claims)).collect();
            Ok::<_, String>((self.apply(exact, headers, claims), others))
        };
        let (mut explained, mut others) = match apply(target) {
            Ok(applied) => applied,
            Err(why) => return Explained::refused(why),
        };
        // Whoever owns the file `plan;x` must not get the file `plan` from a server that drops parameters.
        let expects_parameters = self.allows_odd_paths || explained.rule.as_ref().is_some_and(|it| it.0.contains(';'));
        if let Some(path) = without_parameters(target).filter(|_| !expects_parameters) {
            match apply(&path) {
                Ok((first, more)) => others.extend(std::iter::once(first).chain(more)),
                Err(why) => others.push(Explained::refused(format!("without the parameters after ;, {why}"))),
            }
        }
        explained.require(others);
        explained
    }

    fn apply(&self, chosen: ChosenRule, headers: &HeaderMap, claims: &Claims<'_>) -> Explained {
        let (rule, line) = (&self.rules[chosen.index], self.lines[chosen.index]);
        let mapped = match chosen.found {
            RuleMatch::No => return Explained::refused("no rule matches this request".to_owned()),
            RuleMatch::Ambiguous(why) => return Explained::refused(why.to_owned()),
            RuleMatch::Yes(named) => rule.ask(&chosen.method, &RequestValues { path: &named, headers, claims }),
            RuleMatch::HostUnknown => RuleResult::Unclear(format!(
                "the rule in line {line} is for one host, and the request does not say for which one it is: gateways pass \
                 that on in X-Original-Host or X-Forwarded-Host, and a [[test]] has it in `headers`"
            )),
        };
        let resource_type = rule.resource_type().cloned();
        Explained { mapped, rule: Some((rule.path.clone(), line)), resource_type, resembled: Vec::new() }
    }

    /// Refuses a request whose queries a store in SpiceDB's language would refuse, since `id_escaping` is not set.
    pub fn require_one_spelling(&self, explained: &Explained) -> Result<(), NameError> {
        explained.all().try_for_each(|it| match &it.mapped {
            RuleResult::Query { item, .. } => self.actions.ids(Language::Spicedb).require_one_spelling_in(item),
            RuleResult::Open | RuleResult::Anonymous(_) | RuleResult::Refused(_) | RuleResult::Unclear(_) => Ok(()),
        })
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

    /// The headers that the application must read as the rules do.
    pub(crate) fn deciding_headers(&self) -> &[HeaderName] {
        &self.deciding_headers
    }

    /// What the rules ask for and none of `schemas`, has: everybody is refused there.
    pub fn missing(&self, schemas: &[&Schema]) -> Vec<RuleWarning> {
        let warning = |line: usize, missing: &str| RuleWarning {
            file: self.file.clone(),
            line,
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
    pub(super) fn read(table: TestTable) -> Result<Self, SpannedError> {
        let request = table.request;
        let (method, target) = request_line(&request.value).ok_or_else(|| {
            SpannedError::new(request.at, "a request is a method and a path, such as \"GET /orders/7\"")
        })?;
        let mut headers = HeaderMap::new();
        for (name, value) in table.headers {
            let name = header_name(&Placed { at: value.at, value: name })?;
            let text = HeaderValue::from_bytes(value.value.as_bytes());
            headers.append(name, text.map_err(|_| SpannedError::new(value.at, "a header cannot have this value"))?);
        }
        let claims = Some(table.claims).filter(|claims| !claims.is_empty());
        Ok(Self { method: method.to_owned(), target: target.to_owned(), headers, claims, expected: table.expect })
    }

    /// The claims of the request's token.
    pub(super) fn claims(&self) -> Result<Map<String, Value>, String> {
        self.claims.clone().ok_or_else(|| "the test has no claims".to_owned())
    }

    /// Compares what the rules made of the request with the expected query. Several queries are joined by ` and `.
    pub(super) fn verify(&self, explained: &Explained) -> Result<(), SpannedError> {
        let mut queries = Vec::new();
        let refusal = explained.all().find_map(|it| match &it.mapped {
            RuleResult::Open => None,
            RuleResult::Query { item, .. } => {
                queries.push(format!("{}#{}@{}", item.resource, item.permission, item.subject));
                None
            }
            RuleResult::Anonymous(why) => Some(("anonymous".to_owned(), why.as_str(), it)),
            RuleResult::Refused(why) => Some(("refused".to_owned(), why.as_str(), it)),
            RuleResult::Unclear(why) => Some(("unclear".to_owned(), why.as_str(), it)),
        });
        let passing = if queries.is_empty() { "open".to_owned() } else { queries.join(" and ") };
        let (found, why, deciding) = refusal.unwrap_or((passing, "", explained));
        if found == self.expected.value {
            return Ok(());
        }
        let by = deciding.rule.as_ref().map(|(path, line)| format!(" by the rule for {path} in line {line}"));
        let by = by.unwrap_or_default();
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
