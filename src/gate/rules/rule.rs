//! Parses and applies one gateway rule: which HTTP requests the rule matches, and the permission check or refusal that
//! a matching request results in.

use std::collections::BTreeMap;

use http::HeaderName;
use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckItem;
use quorate_core::model::{IdEscaping, RelationName, TypeName};
use quorate_core::schema::{Definition, Schema};
use serde_json::{Map, Value};

use super::path_pattern::{HostPattern, PathValues, Pattern};
use super::request_host::is_well_formed;
use super::template::{Reference, RequestValues, Template, fixed_name};
use super::toml_table::{Consistency, Permissions, Placed, RuleTable, SpannedError};
use crate::decide::Freshness;

#[derive(Debug, Clone)]
pub(super) struct Defaults {
    pub(super) subject: Option<Placed<String>>,
    pub(super) consistency: Consistency,
    pub(super) id_escaping: IdEscaping,
    /// The headers that the gateway sets or removes.
    pub(super) trusted: Vec<HeaderName>,
}

/// The request that a rule is looked for.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestTarget<'a> {
    pub(super) method: &'a str,
    /// The name of the host; `None` if the gateway does not say it.
    pub(super) host: Option<&'a str>,
    pub(super) path: &'a [String],
}

/// Whether a rule applies to a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RuleMatch {
    /// It does, with these values of the names in its path and its host.
    Yes(PathValues),
    No,
    /// That depends on the host, which the gateway does not say.
    HostUnknown,
    /// That depends on how a program reads the request, for this reason.
    Ambiguous(&'static str),
}

#[derive(Debug, Clone)]
pub(crate) struct Rule {
    pub(super) at: usize,
    /// The path as it was written.
    pub(crate) path: String,
    pub(super) pattern: Pattern,
    /// `None` for every host.
    host: Option<HostPattern>,
    access: Access,
}

#[derive(Debug, Clone)]
enum Access {
    /// Everybody has access with these methods; `None` for all methods.
    Open(Option<Vec<String>>),
    Asked(Box<QueryTemplate>),
}

#[derive(Debug, Clone)]
struct QueryTemplate {
    resource: Reference,
    subject: Reference,
    permission: Permission,
    freshness: Freshness,
    zookie: Option<Template>,
    context: Vec<(String, Template)>,
}

#[derive(Debug, Clone)]
enum Permission {
    /// The same permission for these methods; `None` for all methods.
    Of(Option<Vec<String>>, RelationName),
    /// A permission for each method.
    By(BTreeMap<String, RelationName>),
}

impl Rule {
    pub(super) fn read(
        Placed { at, value: table }: Placed<RuleTable>,
        defaults: &Defaults,
    ) -> Result<Self, SpannedError> {
        let path = table.path.clone();
        let pattern = Pattern::parse(&path.value).map_err(|message| SpannedError::new(path.at, message))?;
        let host = table.host.as_ref();
        let host =
            host.map(|host| HostPattern::parse(&host.value).map_err(|message| SpannedError::new(host.at, message)));
        let host = host.transpose()?;
        let methods =
            table.methods.as_ref().map(|all| all.iter().map(method).collect::<Result<Vec<_>, _>>()).transpose()?;
        let access = if table.open {
            if let Some(at) = table.first_of_check() {
                return Err(SpannedError::new(
                    at,
                    "a rule that is open checks nothing: it has only host, path and methods",
                ));
            }
            Access::Open(methods)
        } else {
            let of_host = || host.iter().flat_map(HostPattern::names);
            if let Some(name) = pattern.names().find(|name| of_host().any(|known| known == *name)) {
                return Err(SpannedError::new(path.at, format!("{{{name}}} stands in the host, too")));
            }
            let names: Vec<&str> = pattern.names().chain(of_host()).collect();
            Access::Asked(Box::new(QueryTemplate::read(at, table, methods, &names, defaults)?))
        };
        Ok(Self { at, path: path.value, pattern, host, access })
    }

    /// The methods to which it applies, if it matches this path and is not for all methods.
    pub(super) fn read_methods(&self, path: &[String]) -> Vec<&str> {
        if self.pattern.find(path).is_none() {
            return Vec::new();
        }
        let methods = match &self.access {
            Access::Open(methods) => methods,
            Access::Asked(asked) => match &asked.permission {
                Permission::Of(methods, _) => methods,
                Permission::By(permissions) => return permissions.keys().map(String::as_str).collect(),
            },
        };
        methods.iter().flatten().map(String::as_str).collect()
    }

    /// Whether the rule applies to such a request.
    pub(super) fn find(&self, request: RequestTarget<'_>) -> RuleMatch {
        let found = self.find_exactly(request);
        // Some gateways pass on `delete`, and many applications read it as DELETE.
        if found == RuleMatch::No && request.method.bytes().any(|b| b.is_ascii_lowercase()) {
            let method = request.method.to_ascii_uppercase();
            if self.find_exactly(RequestTarget { method: &method, ..request }) != RuleMatch::No {
                return RuleMatch::Ambiguous("the method is not in capitals");
            }
        }
        found
    }

    /// Whether the rule is for this method.
    pub(super) fn takes(&self, method: &str) -> bool {
        let takes =
            |methods: &Option<Vec<String>>| methods.as_ref().is_none_or(|all| all.iter().any(|one| one == method));
        match &self.access {
            Access::Open(methods) => takes(methods),
            Access::Asked(asked) => match &asked.permission {
                Permission::Of(methods, _) => takes(methods),
                Permission::By(permissions) => permissions.contains_key(method),
            },
        }
    }

    /// Whether the rule names a host or a part of the path that `other` leaves open.
    pub(super) fn is_narrower_than(&self, other: &Self) -> bool {
        (self.host.is_some() && other.host.is_none()) || self.pattern.is_narrower_than(&other.pattern)
    }

    fn find_exactly(&self, request: RequestTarget<'_>) -> RuleMatch {
        let RequestTarget { method, host, path } = request;
        let Some(mut named) = self.pattern.find(path).filter(|_| self.takes(method)) else { return RuleMatch::No };
        match (&self.host, host) {
            (None, _) => RuleMatch::Yes(named),
            (Some(_), None) => RuleMatch::HostUnknown,
            (Some(_), Some(host)) if !is_well_formed(host) => RuleMatch::Ambiguous("the host is malformed"),
            (Some(pattern), Some(host)) => pattern.find(host).map_or(RuleMatch::No, |of_host| {
                named.extend(of_host);
                RuleMatch::Yes(named)
            }),
        }
    }

    /// The types and permissions that the rule checks and none of `schemas` has. Such a check refuses everybody.
    pub(super) fn missing(&self, schemas: &[&Schema]) -> Vec<String> {
        let Access::Asked(asked) = &self.access else { return Vec::new() };
        let resource = asked.resource.object_type();
        let subject = asked.subject.object_type();
        let lacks = |of: &TypeName, has: &dyn Fn(&Definition) -> bool| {
            !schemas.iter().any(|schema| schema.definitions.get(of).is_some_and(has))
        };
        let mut missing: Vec<String> =
            [resource, subject].into_iter().filter(|of| lacks(of, &|_| true)).map(|of| format!("type {of}")).collect();
        let permissions =
            self.asked().into_iter().chain(asked.subject.relation().map(|of| (subject.clone(), of.clone())));
        for (of, name) in permissions {
            if !lacks(&of, &|_| true) && lacks(&of, &|definition| definition.members.contains_key(&name)) {
                missing.push(format!("permission {of}#{name}"));
            }
        }
        missing.dedup();
        missing
    }

    /// The permissions that it asks for, each with the type of its resources.
    pub(super) fn asked(&self) -> Vec<(TypeName, RelationName)> {
        let Access::Asked(asked) = &self.access else { return Vec::new() };
        let of_type = |permission: &RelationName| (asked.resource.object_type().clone(), permission.clone());
        match &asked.permission {
            Permission::Of(_, permission) => vec![of_type(permission)],
            Permission::By(permissions) => permissions.values().map(of_type).collect(),
        }
    }

    pub(crate) fn resource_type(&self) -> Option<&TypeName> {
        match &self.access {
            Access::Open(_) => None,
            Access::Asked(asked) => Some(asked.resource.object_type()),
        }
    }

    /// The headers that name its resource.
    pub(super) fn resource_headers(&self) -> Vec<&HeaderName> {
        match &self.access {
            Access::Open(_) => Vec::new(),
            Access::Asked(asked) => asked.resource.headers().collect(),
        }
    }

    /// Whether it needs the claims of a token.
    pub(super) fn needs_claims(&self) -> bool {
        match &self.access {
            Access::Open(_) => false,
            Access::Asked(asked) => {
                let mut texts = asked.context.iter().map(|(_, text)| text).chain(&asked.zookie);
                asked.resource.needs_claims() || asked.subject.needs_claims() || texts.any(Template::needs_claims)
            }
        }
    }

    /// The query for a request with this method.
    pub(super) fn ask(&self, method: &str, given: &RequestValues<'_>) -> RuleResult {
        let asked = match &self.access {
            Access::Open(_) => return RuleResult::Open,
            Access::Asked(asked) => asked,
        };
        let subject = match asked.subject.fill(given) {
            Ok(subject) => subject,
            Err(missing) => return RuleResult::Anonymous(missing),
        };
        let permission = match &asked.permission {
            Permission::Of(_, permission) => Some(permission),
            Permission::By(permissions) => permissions.get(method),
        };
        let query = || {
            let context = asked.context.iter().map(|(name, text)| Ok((name.clone(), Value::String(text.fill(given)?))));
            let context = context.collect::<Result<Map<_, _>, String>>()?;
            Ok::<_, String>(CheckItem {
                resource: asked.resource.fill(given)?.object,
                permission: permission.cloned().ok_or("the rule has no permission for this method")?,
                subject,
                context: CaveatContext::from_map(context).map_err(|error| error.to_string())?,
            })
        };
        // Without a zookie, the rule's own freshness is sufficient: such content is older than the use of zookies.
        let zookie = asked.zookie.as_ref().and_then(|zookie| zookie.fill(given).ok());
        let freshness = match (&asked.freshness, zookie) {
            (_, None) => asked.freshness.clone(),
            (Freshness::Full(_), zookie) => Freshness::Full(zookie),
            (Freshness::Fast | Freshness::AtLeast(_), Some(zookie)) => Freshness::AtLeast(zookie),
        };
        match query() {
            Ok(item) => RuleResult::Query { item: Box::new(item), freshness },
            Err(missing) => RuleResult::Refused(missing),
        }
    }
}

impl QueryTemplate {
    fn read(
        at: usize,
        table: RuleTable,
        methods: Option<Vec<String>>,
        names: &[&str],
        defaults: &Defaults,
    ) -> Result<Self, SpannedError> {
        let wrong = |message: &str| SpannedError::new(at, message);
        let resource = table.resource.ok_or_else(|| wrong("`resource` is missing"))?;
        let subject = table.subject.or_else(|| defaults.subject.clone());
        let subject = subject.ok_or_else(|| wrong("`subject` is missing: add it to the rule, or above all rules"))?;
        let named =
            table.permission.ok_or_else(|| wrong("`permission` is missing; use `open = true` to allow everybody"))?;
        let placed = |value: String| Placed { at: named.at, value };
        let permission = match named.value {
            Permissions::One(name) => Permission::Of(methods, relation(&placed(name))?),
            Permissions::ByMethod(_) if methods.is_some() => {
                return Err(wrong("the methods are in `permission` already; remove `methods`"));
            }
            Permissions::ByMethod(all) => {
                let one =
                    |(name, permission): (String, String)| Ok((method(&placed(name))?, relation(&placed(permission))?));
                Permission::By(all.into_iter().map(one).collect::<Result<_, SpannedError>>()?)
            }
        };
        let template = |text: &Placed<String>| {
            Template::parse(&text.value, names).map_err(|message| SpannedError::new(text.at, message))
        };
        let context = table.context.map(|context| context.value).unwrap_or_default();
        let context = context.into_iter().map(|(name, text)| Ok((name, template(&text)?, text.at)));
        let context = context.collect::<Result<Vec<_>, SpannedError>>()?;
        let reference = Reference::parse(&subject, names, defaults.id_escaping)?;
        let read = reference.headers().map(|header| (subject.at, header));
        let read = read.chain(context.iter().flat_map(|(_, text, at)| text.headers().map(|header| (*at, header))));
        require_trusted(read, &defaults.trusted)?;
        let asked = Self {
            subject: reference,
            permission,
            freshness: match table.consistency.map_or(defaults.consistency, |own| own.value) {
                Consistency::Fast => Freshness::Fast,
                Consistency::Full => Freshness::Full(None),
            },
            zookie: table.zookie.as_ref().map(template).transpose()?,
            context: context.into_iter().map(|(name, text, _)| (name, text)).collect(),
            resource: Reference::parse(&resource, names, defaults.id_escaping)?,
        };
        if asked.resource.relation().is_some() {
            return Err(SpannedError::new(resource.at, "a resource is TYPE:ID, without a relation"));
        }
        Ok(asked)
    }
}

/// Refuses a header that a client may send. `read` has the headers for the subject and the context, with the offsets of their texts.
fn require_trusted<'h>(
    mut read: impl Iterator<Item = (usize, &'h HeaderName)>,
    trusted: &[HeaderName],
) -> Result<(), SpannedError> {
    match read.find(|(_, header)| !trusted.contains(header)) {
        None => Ok(()),
        Some((at, header)) => Err(SpannedError::new(
            at,
            format!(
                "{{header:{header}}} is not among `trusted_headers`, so any client could send it; add it there once the \
                 gateway sets or removes it on every request"
            ),
        )),
    }
}

/// An HTTP method in upper case: methods are case-sensitive, so `get` would be a different one that no client sends.
fn method(text: &Placed<String>) -> Result<String, SpannedError> {
    let is_method = !text.value.is_empty() && text.value.bytes().all(|b| b.is_ascii_uppercase() || b == b'-');
    let wrong =
        || SpannedError::new(text.at, format!("{:?} is not a method; write it in capitals, such as GET", text.value));
    is_method.then(|| text.value.clone()).ok_or_else(wrong)
}

pub(super) fn relation(text: &Placed<String>) -> Result<RelationName, SpannedError> {
    fixed_name(&text.value, RelationName::of_any).map_err(|message| SpannedError::new(text.at, message))
}

// What the rules make of a request.

/// The result of the rules for a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuleResult {
    /// Everybody may make the request.
    Open,
    /// The request is allowed if this query is.
    Query {
        item: Box<CheckItem>,
        /// The required freshness of the answer.
        freshness: Freshness,
    },
    /// The subject is unknown, for this reason.
    Anonymous(String),
    /// Nobody may make the request, for this reason.
    Refused(String),
    /// The gateway does not say what is needed to choose a rule.
    Unclear(String),
}
