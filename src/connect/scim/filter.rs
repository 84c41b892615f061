//! Parses and evaluates SCIM filters and attribute paths (RFC 7644, sections 3.4.2.2 and 3.5.2): `userName eq "ada"`,
//! `emails[type eq "work"].value`. Names are resolved while they are read, so that values are found by exact names.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use quorate_core::model::UtcTime;
use serde_json::Value;

use super::attributes::{Attribute, EMPLOYEE, ENTERPRISE, ResourceKind, ValueType, named};
use super::message::shown;

/// The longest text. It also bounds the work for each resource.
const MAX_FILTER_BYTES: usize = 4_096;
/// How deep parentheses nest at most.
const MAX_FILTER_DEPTH: usize = 16;

/// Why a text is no filter or path.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FilterError {
    #[error("the attribute {0} is not stored here; /Schemas lists those that are")]
    UnknownAttribute(String),
    /// The name behind a filter: `emails[type eq "work"].verified`.
    #[error("the part {0} is not stored here; /Schemas lists those that are")]
    UnknownPart(String),
    #[error("{0}")]
    Syntax(String),
}

/// The way to some values of a resource.
#[derive(Debug, PartialEq)]
pub(super) struct Path {
    /// The complex attributes around `attribute`, outermost first. None of them is a list.
    pub(super) parents: Vec<&'static Attribute>,
    pub(super) attribute: &'static Attribute,
    /// For a list: which of its elements are meant, and which part of them.
    pub(super) filter: Option<Box<Filter>>,
    pub(super) part: Option<&'static Attribute>,
}

/// A condition on a resource, or on an element of a list.
#[derive(Debug, PartialEq)]
pub(super) enum Filter {
    Present(Path),
    Compare(Path, Operator, Value),
    Not(Box<Filter>),
    All(Vec<Filter>),
    Any(Vec<Filter>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    Contains,
    StartsWith,
    EndsWith,
    /// Holds for either of two orders.
    Order(Ordering, Ordering),
}

impl Path {
    pub(super) fn parse(kind: ResourceKind, text: &str) -> Result<Self, FilterError> {
        Parser::whole(kind, text, |parser| parser.path(kind.attributes()))
    }

    /// The names from the resource to the values.
    pub(super) fn names(&self) -> Vec<&'static str> {
        self.parents.iter().copied().chain([self.attribute]).chain(self.part).map(|attribute| attribute.name).collect()
    }

    /// The attribute that a comparison means: without a part, that of a complex one is its `value`.
    fn compared(&self) -> &'static Attribute {
        self.part.or_else(|| named(self.attribute.parts(), "value")).unwrap_or(self.attribute)
    }

    /// The values of `attribute` that pass the filter.
    fn elements<'v>(&self, object: &'v Value) -> impl Iterator<Item = &'v Value> {
        let value = &self.parents.iter().fold(object, |object, parent| &object[parent.name])[self.attribute.name];
        let elements = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let passes = |element: &&Value| self.filter.as_ref().is_none_or(|filter| filter.matches(element));
        elements.iter().filter(|element| !element.is_null()).filter(passes)
    }
}

impl Filter {
    pub(super) fn parse(kind: ResourceKind, text: &str) -> Result<Self, FilterError> {
        Parser::whole(kind, text, |parser| parser.any(kind.attributes()))
    }

    pub(super) fn matches(&self, object: &Value) -> bool {
        match self {
            Self::Present(path) => {
                path.elements(object).any(|element| path.part.is_none_or(|part| !element[part.name].is_null()))
            }
            Self::Compare(path, operator, wanted) => {
                let compared = path.compared();
                let mut values = path.elements(object).map(|value| value.get(compared.name).unwrap_or(value));
                values.any(|value| operator.holds(compared, value, wanted))
            }
            Self::Not(inner) => !inner.matches(object),
            Self::All(parts) => parts.iter().all(|part| part.matches(object)),
            Self::Any(parts) => parts.iter().any(|part| part.matches(object)),
        }
    }

    /// What each match must be equal to: attributes, and the `value` of an element of a list.
    pub(super) fn equalities(&self) -> Vec<(&'static str, &Value)> {
        match self {
            Self::Compare(path, Operator::Equal, value) if path.part.is_none_or(|part| part.name == "value") => {
                vec![(path.attribute.name, value)]
            }
            Self::Present(Path { attribute, filter: Some(inner), .. }) => {
                let values = inner.equalities().into_iter().filter(|(name, _)| *name == "value");
                values.map(|(_, value)| (attribute.name, value)).collect()
            }
            Self::All(parts) => parts.iter().flat_map(Self::equalities).collect(),
            Self::Present(_) | Self::Compare(..) | Self::Not(_) | Self::Any(_) => Vec::new(),
        }
    }

    /// Ids among which all matches are, if `lookup` gives them for enough of the filter's equalities.
    pub(super) fn candidates(&self, lookup: &impl Fn(&str, &str) -> Option<Vec<String>>) -> Option<BTreeSet<String>> {
        match self {
            Self::Any(parts) => {
                let each: Option<Vec<BTreeSet<String>>> = parts.iter().map(|part| part.candidates(lookup)).collect();
                Some(each?.into_iter().flatten().collect())
            }
            Self::All(parts) => parts.iter().filter_map(|part| part.candidates(lookup)).min_by_key(BTreeSet::len),
            Self::Present(_) | Self::Compare(..) | Self::Not(_) => {
                let found = self.equalities().into_iter().find_map(|(name, value)| lookup(name, value.as_str()?));
                found.map(BTreeSet::from_iter)
            }
        }
    }

    /// The only members of a group that the result depends on; `None` if it may depend on any.
    pub(super) fn named_members(&self) -> Option<Vec<&str>> {
        match self {
            Self::Present(path) | Self::Compare(path, ..) if path.attribute.name != "members" => Some(Vec::new()),
            Self::Present(_) | Self::Compare(..) => Some(vec![self.equalities().into_iter().next()?.1.as_str()?]),
            Self::Not(inner) => inner.named_members(),
            Self::All(parts) | Self::Any(parts) => {
                let each: Option<Vec<Vec<&str>>> = parts.iter().map(Self::named_members).collect();
                Some(each?.concat())
            }
        }
    }

    /// Whether it reads the attribute of this name.
    pub(super) fn reads(&self, name: &str) -> bool {
        match self {
            Self::Present(path) | Self::Compare(path, ..) => path.attribute.name == name,
            Self::Not(inner) => inner.reads(name),
            Self::All(parts) | Self::Any(parts) => parts.iter().any(|part| part.reads(name)),
        }
    }
}

impl Operator {
    fn holds(self, attribute: &Attribute, value: &Value, wanted: &Value) -> bool {
        let (Some(value), Some(wanted)) = (value.as_str(), wanted.as_str()) else {
            return self == Self::Equal && value == wanted;
        };
        let order = || match attribute.value {
            ValueType::Time => UtcTime::parse_assuming_utc(value).cmp(&UtcTime::parse_assuming_utc(wanted)),
            _ => attribute.canonical(value).cmp(&attribute.canonical(wanted)),
        };
        let fold = |text: &str| match attribute.value {
            ValueType::Reference => text.to_owned(),
            _ => attribute.canonical(text),
        };
        match self {
            Self::Equal => order().is_eq(),
            Self::Contains => fold(value).contains(&fold(wanted)),
            Self::StartsWith => fold(value).starts_with(&fold(wanted)),
            Self::EndsWith => fold(value).ends_with(&fold(wanted)),
            Self::Order(one, other) => [one, other].contains(&order()),
        }
    }
}

struct Parser<'t> {
    kind: ResourceKind,
    rest: &'t str,
    depth: usize,
}

type Scope = &'static [Attribute];

impl<'t> Parser<'t> {
    fn whole<T>(
        kind: ResourceKind,
        text: &'t str,
        read: impl FnOnce(&mut Self) -> Result<T, FilterError>,
    ) -> Result<T, FilterError> {
        if text.len() > MAX_FILTER_BYTES {
            return Err(FilterError::Syntax(format!("a filter or a path has at most {MAX_FILTER_BYTES} bytes")));
        }
        let mut parser = Self { kind, rest: text, depth: 0 };
        let found = read(&mut parser)?;
        if parser.rest.trim().is_empty() { Ok(found) } else { Err(parser.expected("the end")) }
    }

    fn expected(&self, what: &str) -> FilterError {
        FilterError::Syntax(format!("expected {what}, found {:?}", shown(self.rest.trim())))
    }

    /// Takes `sign` if it comes next.
    fn consume(&mut self, sign: char) -> bool {
        self.rest.trim_start().strip_prefix(sign).map(|rest| self.rest = rest).is_some()
    }

    fn word(&mut self) -> &'t str {
        let rest = self.rest.trim_start();
        let (word, rest) =
            rest.split_at(rest.find(|c: char| c.is_whitespace() || "()[]\"".contains(c)).unwrap_or(rest.len()));
        self.rest = rest;
        word
    }

    /// Takes `keyword` if it comes next.
    fn consume_word(&mut self, keyword: &str) -> bool {
        let before = self.rest;
        let is_next = self.word().eq_ignore_ascii_case(keyword);
        self.rest = if is_next { self.rest } else { before };
        is_next
    }

    fn any(&mut self, scope: Scope) -> Result<Filter, FilterError> {
        self.joined("or", Filter::Any, |parser| parser.joined("and", Filter::All, |parser| parser.term(scope)))
    }

    fn joined(
        &mut self,
        keyword: &str,
        join: fn(Vec<Filter>) -> Filter,
        mut part: impl FnMut(&mut Self) -> Result<Filter, FilterError>,
    ) -> Result<Filter, FilterError> {
        let mut parts = vec![part(self)?];
        while self.consume_word(keyword) {
            parts.push(part(self)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { join(parts) })
    }

    /// Reads up to and including `end`.
    fn enclosed(&mut self, scope: Scope, end: char) -> Result<Filter, FilterError> {
        self.depth += 1;
        if self.depth > MAX_FILTER_DEPTH {
            return Err(FilterError::Syntax(format!("parentheses nest more than {MAX_FILTER_DEPTH} deep")));
        }
        let inner = self.any(scope)?;
        self.depth -= 1;
        if self.consume(end) { Ok(inner) } else { Err(self.expected(&end.to_string())) }
    }

    fn term(&mut self, scope: Scope) -> Result<Filter, FilterError> {
        if self.consume_word("not") {
            return if self.consume('(') {
                Ok(Filter::Not(self.enclosed(scope, ')')?.into()))
            } else {
                Err(self.expected("("))
            };
        }
        if self.consume('(') {
            return self.enclosed(scope, ')');
        }
        let path = self.path(scope)?;
        if (path.filter.is_some() && path.part.is_none()) || self.consume_word("pr") {
            return Ok(Filter::Present(path));
        }
        let (operator, is_negated) = self.operator()?;
        let (holds, is_negated) = match self.value(path.compared())? {
            Some(Value::String(text))
                if path.compared().value == ValueType::Time
                    && matches!(operator, Operator::Equal | Operator::Order(..))
                    && UtcTime::parse_assuming_utc(&text).is_none() =>
            {
                let problem = format!("{:?} is no time; write it as 2030-05-01T09:40:00Z, and + as %2B", shown(&text));
                return Err(FilterError::Syntax(problem));
            }
            Some(value) => (Filter::Compare(path, operator, value), is_negated),
            // To be equal to nothing is to be absent.
            None => (Filter::Present(path), !is_negated),
        };
        Ok(if is_negated { Filter::Not(holds.into()) } else { holds })
    }

    /// An operator, and whether it is negated.
    fn operator(&mut self) -> Result<(Operator, bool), FilterError> {
        use Ordering::{Equal, Greater, Less};
        const OPERATORS: [(&str, Operator); 9] = [
            ("eq", Operator::Equal),
            ("ne", Operator::Equal),
            ("co", Operator::Contains),
            ("sw", Operator::StartsWith),
            ("ew", Operator::EndsWith),
            ("gt", Operator::Order(Greater, Greater)),
            ("ge", Operator::Order(Greater, Equal)),
            ("lt", Operator::Order(Less, Less)),
            ("le", Operator::Order(Less, Equal)),
        ];
        let found = OPERATORS.into_iter().find(|(word, _)| self.consume_word(word));
        found.map(|(word, operator)| (operator, word == "ne")).ok_or_else(|| self.expected("an operator such as eq"))
    }

    fn value(&mut self, attribute: &Attribute) -> Result<Option<Value>, FilterError> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let value = match values.next() {
            Some(Ok(text)) => {
                self.rest = &self.rest[values.byte_offset()..];
                Value::String(text)
            }
            Some(Err(_)) | None => {
                let expected = self.expected("a value: a string in double quotes, true, false or null");
                serde_json::from_str(&self.word().to_ascii_lowercase()).map_err(|_| expected)?
            }
        };
        attribute.read_one(&value).map_err(|error| FilterError::Syntax(error.detail))
    }

    fn path(&mut self, scope: Scope) -> Result<Path, FilterError> {
        let word = self.word();
        if word.is_empty() {
            return Err(self.expected("an attribute"));
        }
        let unknown = |name: &str| FilterError::UnknownAttribute(shown(name));
        let mut names = self.names(word).into_iter();
        let mut attribute = names.next().and_then(|name| named(scope, name)).ok_or_else(|| unknown(word))?;
        let mut parents = Vec::new();
        let mut part = None;
        for name in names {
            let inner = named(part.unwrap_or(attribute).parts(), name).ok_or_else(|| unknown(word))?;
            if attribute.is_list {
                part = Some(inner);
            } else {
                parents.push(std::mem::replace(&mut attribute, inner));
            }
        }
        if !attribute.is_list || part.is_some() || !self.consume('[') {
            return Ok(Path { parents, attribute, filter: None, part });
        }
        // Unlike an unknown target, an unknown name in a filter must never be skipped: it hides which elements are meant.
        let filter = self.enclosed(attribute.parts(), ']').map_err(|error| FilterError::Syntax(error.to_string()))?;
        let filter = Some(Box::new(filter));
        if self.consume('.') {
            let name = self.word();
            part = Some(named(attribute.parts(), name).ok_or_else(|| FilterError::UnknownPart(shown(name)))?);
        }
        Ok(Path { parents, attribute, filter, part })
    }

    /// Splits a name at its dots, after the name of a schema, which has a dot itself. Some clients write slashes, as in
    /// JSON Patch.
    fn names(&self, word: &'t str) -> Vec<&'t str> {
        let word = word.trim_start_matches('/');
        let behind = |urn: &str| word.split_at_checked(urn.len()).filter(|(head, _)| head.eq_ignore_ascii_case(urn));
        let split = |names: &'t str| names.split(['.', '/']).filter(|name| !name.is_empty());
        match (behind(ENTERPRISE), behind(self.kind.urn())) {
            (Some((_, rest)), _) => [ENTERPRISE].into_iter().chain(split(rest.trim_start_matches(':'))).collect(),
            (None, Some((_, rest))) => split(rest.trim_start_matches(':')).collect(),
            (None, None)
                if split(word).count() > 1
                    && split(word).next().is_some_and(|it| it.eq_ignore_ascii_case("enterprise")) =>
            {
                [ENTERPRISE].into_iter().chain(split(word).skip(1)).collect()
            }
            // Entra leaves out the schema of `manager`.
            (None, None) if split(word).next().is_some_and(|first| named(EMPLOYEE, first).is_some()) => {
                [ENTERPRISE].into_iter().chain(split(word)).collect()
            }
            (None, None) => split(word).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn filters_match_as_scim_specifies() {
        let user = json!({
            "id": "A1", "userName": "Ada@example.com", "active": true, "name": { "familyName": "O\"Neill" },
            "emails": [{ "type": "home", "value": "a@home.example" }, { "type": "work", "value": "a@work.example" }],
            "meta": { "lastModified": "2030-05-01T00:00:00.000Z" },
            ENTERPRISE: { "manager": { "value": "B2" } },
        });
        for (text, expected) in [
            (r#"USERNAME Eq "ada@EXAMPLE.com""#, true),
            (r#"id eq "a1""#, false),
            (r#"urn:ietf:params:scim:schemas:core:2.0:User:userName sw "ada""#, true),
            (r#"name.familyName co "\"ne""#, true),
            (r#"emails[type eq "work"].value eq "a@work.example""#, true),
            (r#"emails[type eq "work"].value eq "a@home.example""#, false),
            (r#"emails[type eq "work" and value ew "home.example"]"#, false),
            (r#"emails co "home" and emails.type eq "work""#, true),
            (r#"title pr or active eq "True" and not(active eq false)"#, true),
            ("(title pr or active eq true) and userType pr", false),
            (r#"title eq null and title ne "x" and userName ne null"#, true),
            (r#"meta.lastModified gt "2030-04-30T23:59:59Z" and meta.lastModified le "2030-05-02""#, true),
            (r#"meta.lastModified ge "2030-05-01T00:00:00Z""#, true),
            (r#"meta.lastModified eq "2030-05-01T02:00:00+02:00""#, true),
            (r#"meta.lastModified gt "2030-05-01T01:30:00+02:00""#, true),
            (r#"meta.lastModified gt "2030-04-30T23:30:00-02:00""#, false),
            (r#"meta.lastModified sw "2030-05""#, true),
            (r#"id eq "A1" and manager eq "B2""#, true),
            (&format!(r#"{ENTERPRISE}:manager.value eq "B3""#), false),
        ] {
            assert_eq!(Filter::parse(ResourceKind::User, text).expect(text).matches(&user), expected, "{text}");
        }
    }

    #[test]
    fn an_invalid_filter_is_refused_with_the_reason() {
        for (text, expected) in [
            ("", "expected an attribute"),
            ("userName", "expected an operator"),
            ("userName eq ada", "a string in double quotes"),
            (r#"userName eq "ada"#, "a string in double quotes"),
            (r#"userName eq "a" userName"#, "expected the end"),
            (r#"nickName eq "a""#, "nickName is not stored here"),
            (r#"emails.value.x eq "a""#, "is not stored here"),
            (r#"emails[type eq "a""#, "expected ]"),
            (r#"meta.created gt "yesterday""#, "is no time"),
            (r#"active eq "maybe""#, "true or false"),
            (&"(".repeat(100), "nest more than"),
            (&"é".repeat(5_000), "at most 4096 bytes"),
            (&"é".repeat(40), "is not stored here"),
        ] {
            let error = Filter::parse(ResourceKind::User, text).expect_err(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn equalities_include_only_comparisons_that_hold_for_every_match() {
        for (text, expected) in [
            (r#"id eq "g" and members[value eq "u"]"#, vec!["id", "members"]),
            (r#"members eq "u" and displayName co "a""#, vec!["members"]),
            (r#"id eq "g" or id eq "h""#, vec![]),
            (r#"displayName ne "a""#, vec![]),
        ] {
            let filter = Filter::parse(ResourceKind::Group, text).expect(text);
            assert_eq!(filter.equalities().into_iter().map(|(name, _)| name).collect::<Vec<_>>(), expected, "{text}");
        }
    }
}
