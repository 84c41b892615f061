//! The templates in gateway rules: texts with variables, whose values come from an HTTP request: `order:{order}`,
//! `user:{jwt:sub}`, `{header:x-tenant}/{id}`.
//!
//! Invariant: different values always result in different texts. So only the last value may contain the character that
//! follows its variable.

use std::cell::OnceCell;

use http::{HeaderMap, HeaderName};
use quorate_core::model::{IdEscaping, NameError, ObjectId, ObjectRef, RelationName, SubjectRef, TypeName};
use serde_json::{Map, Value};

use super::path_pattern::PathValues;
use super::toml_table::{Placed, SpannedError};

/// The claims of a request's token, or why there are none. The token is read only if a rule needs it.
pub(crate) struct Claims<'a> {
    find: &'a dyn Fn() -> Result<Map<String, Value>, String>,
    found: OnceCell<Result<Map<String, Value>, String>>,
}

impl<'a> Claims<'a> {
    pub(crate) fn new(find: &'a dyn Fn() -> Result<Map<String, Value>, String>) -> Self {
        Self { find, found: OnceCell::new() }
    }

    /// The value of a claim as text: by its name, or else by its path in nested objects, separated by dots.
    fn text(&self, name: &str) -> Result<String, String> {
        let claims = self.found.get_or_init(self.find).as_ref().map_err(Clone::clone)?;
        match quorate_tokens::find_claim(claims, name) {
            Some(Value::String(text)) => Ok(text.clone()),
            Some(Value::Number(number)) if !number.is_f64() => Ok(number.to_string()),
            Some(_) => Err(format!("the claim {name} of the token is neither a string nor a whole number")),
            None => Err(format!("the token has no claim {name}")),
        }
    }
}

pub(super) struct RequestValues<'a> {
    pub(super) path: &'a PathValues,
    pub(super) headers: &'a HeaderMap,
    pub(super) claims: &'a Claims<'a>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Template {
    pieces: Vec<Piece>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    Path(String),
    Header(HeaderName),
    Claim(String),
}

impl Template {
    /// Parses a text; `names` are the variables of the path.
    pub(super) fn parse(text: &str, names: &[&str]) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut left = text;
        while !left.is_empty() {
            let (piece, rest) = match left.strip_prefix('{') {
                Some(inner) => {
                    let (name, rest) = inner.split_once('}').ok_or("a { has no } after it")?;
                    if matches!(pieces.last(), Some(Piece::Path(_) | Piece::Header(_) | Piece::Claim(_))) {
                        return Err(format!("there must be a character between {{{name}}} and the variable before it"));
                    }
                    (Piece::parse(name, names)?, rest)
                }
                None => {
                    let (text, rest) = left.split_at(left.find('{').unwrap_or(left.len()));
                    if text.contains('}') {
                        return Err("a } has no { before it".to_owned());
                    }
                    (Piece::Text(text.to_owned()), rest)
                }
            };
            pieces.push(piece);
            left = rest;
        }
        Ok(Self { pieces })
    }

    /// Whether it needs the claims of a token.
    pub(super) fn needs_claims(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::Claim(_)))
    }

    pub(super) fn headers(&self) -> impl Iterator<Item = &HeaderName> {
        self.pieces.iter().filter_map(|piece| match piece {
            Piece::Header(name) => Some(name),
            Piece::Text(_) | Piece::Path(_) | Piece::Claim(_) => None,
        })
    }

    /// The text with its values, or the reason why one is missing.
    pub(super) fn fill(&self, given: &RequestValues<'_>) -> Result<String, String> {
        let mut text = String::new();
        for (at, piece) in self.pieces.iter().enumerate() {
            let value = piece.value(given)?;
            if let (false, Some(Piece::Text(next))) = (matches!(piece, Piece::Text(_)), self.pieces.get(at + 1)) {
                let divides = next.chars().next().filter(|_| at + 2 < self.pieces.len());
                if divides.is_some_and(|divides| value.contains(divides)) {
                    return Err(format!(
                        "{} contains the character that separates it from the next part",
                        piece.name()
                    ));
                }
            }
            text.push_str(&value);
        }
        Ok(text)
    }
}

impl Piece {
    fn parse(name: &str, names: &[&str]) -> Result<Self, String> {
        if let Some(header) = name.strip_prefix("header:") {
            return HeaderName::try_from(header)
                .map(Self::Header)
                .map_err(|_| format!("{header:?} is not the name of a header"));
        }
        match name.strip_prefix("jwt:") {
            Some("") => Err("{jwt:} names no claim".to_owned()),
            Some(claim) => Ok(Self::Claim(claim.to_owned())),
            None if names.contains(&name) => Ok(Self::Path(name.to_owned())),
            None => Err(format!(
                "there is no {{{name}}}: a variable is a name in the path of this rule, {{header:NAME}} or {{jwt:CLAIM}}"
            )),
        }
    }

    fn name(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Path(name) => format!("{{{name}}}"),
            Self::Header(name) => format!("{{header:{name}}}"),
            Self::Claim(name) => format!("{{jwt:{name}}}"),
        }
    }

    fn value(&self, given: &RequestValues<'_>) -> Result<String, String> {
        let value = match self {
            Self::Text(text) => return Ok(text.clone()),
            Self::Path(name) => given.path.get(name).cloned().unwrap_or_default(),
            Self::Header(name) => single(given.headers, name)?.to_owned(),
            Self::Claim(name) => given.claims.text(name)?,
        };
        if value.is_empty() { Err(format!("{} is empty", self.name())) } else { Ok(value) }
    }
}

/// The value of a header that must occur exactly once.
pub(crate) fn single<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Result<&'h str, String> {
    let mut values = headers.get_all(name).iter();
    let value = values.next().ok_or_else(|| format!("there is no header {name}"))?;
    if values.next().is_some() {
        return Err(format!("the header {name} is given twice"));
    }
    // Values that are not ASCII may be UTF-8.
    std::str::from_utf8(value.as_bytes()).map_err(|_| format!("the header {name} is not text"))
}

/// Parses the name of a type or a relation. Rules do not say which store they are for, so the names of any language are
/// valid. Names of OpenFGA's models could have braces, but whoever writes these in a rule means a variable.
pub(super) fn fixed_name<T>(text: &str, parse: fn(&str) -> Result<T, NameError>) -> Result<T, String> {
    if text.contains(['{', '}']) {
        return Err(format!("{text:?} cannot be the name of a type or a relation: variables are not allowed there"));
    }
    parse(text).map_err(|error| error.to_string())
}

/// `type:id`, or `type:id#relation`, with variables in the id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reference {
    object_type: TypeName,
    id: Template,
    escaping: IdEscaping,
    relation: Option<RelationName>,
}

impl Reference {
    pub(super) fn parse(text: &Placed<String>, names: &[&str], escaping: IdEscaping) -> Result<Self, SpannedError> {
        let wrong = |message: String| SpannedError::new(text.at, message);
        let (object_type, id) = text.value.split_once(':').ok_or_else(|| {
            wrong(format!("{:?} is not an object; write TYPE:ID, such as order:{{order}}", text.value))
        })?;
        let object_type = fixed_name(object_type, TypeName::of_any).map_err(wrong)?;
        let end = id.rfind('}').map_or(0, |end| end + 1);
        let (id, relation) = match id[end..].split_once('#') {
            Some((literal, relation)) => (&id[..end + literal.len()], Some(relation)),
            None => (id, None),
        };
        let relation = relation.map(|relation| fixed_name(relation, RelationName::of_any));
        let relation = relation.transpose().map_err(wrong)?;
        let id = Template::parse(id, names).map_err(wrong)?;
        for piece in &id.pieces {
            if let Piece::Text(literal) = piece
                && !ObjectId::new(&escaping.escape(literal)).is_ok_and(|id| id.as_str() == literal)
            {
                let signs =
                    if escaping == IdEscaping::Full { "/ _ | - + (with full escaping, no =)" } else { "/ _ | - = +" };
                return Err(wrong(format!("{literal:?} is not allowed in an id: use a-z, A-Z, 0-9 and {signs}")));
            }
        }
        if id.pieces.is_empty() {
            return Err(wrong("the id is empty".to_owned()));
        }
        Ok(Self { object_type, id, escaping, relation })
    }

    pub(super) fn object_type(&self) -> &TypeName {
        &self.object_type
    }

    pub(super) fn relation(&self) -> Option<&RelationName> {
        self.relation.as_ref()
    }

    pub(super) fn headers(&self) -> impl Iterator<Item = &HeaderName> {
        self.id.headers()
    }

    pub(super) fn needs_claims(&self) -> bool {
        self.id.needs_claims()
    }

    pub(super) fn fill(&self, given: &RequestValues<'_>) -> Result<SubjectRef, String> {
        let object_id =
            ObjectId::new(&self.escaping.escape(&self.id.fill(given)?)).map_err(|error| error.to_string())?;
        let object = ObjectRef { object_type: self.object_type.clone(), object_id };
        Ok(SubjectRef { object, relation: self.relation.clone() })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::headers;

    fn filled(text: &str) -> Result<String, String> {
        let path = PathValues::from([("id".to_owned(), "7".to_owned()), ("who".to_owned(), "a/b@c".to_owned())]);
        let headers = headers(&[("x-user", "zoë"), ("x-two", "a"), ("x-two", "b"), ("x-none", "")]);
        let claims = json!({
            "sub": "ann", "n": 12, "f": 1.5, "https://x/org": "acme", "realm": { "id": "r" }, "a.b": "dotted",
        });
        let find = || Ok(claims.as_object().expect("an object").clone());
        let given = RequestValues { path: &path, headers: &headers, claims: &Claims::new(&find) };
        let text = Placed { at: 0, value: text.to_owned() };
        let reference = Reference::parse(&text, &["id", "who"], IdEscaping::Minimal)
            .map_err(|wrong| format!("wrong: {}", wrong.message))?;
        reference.fill(&given).map(|subject| subject.to_string())
    }

    #[test]
    fn template_variables_are_filled_from_the_request() {
        for (text, expected) in [
            ("order:{id}", "order:7"),
            ("user:{who}", "user:a/b=40c"),
            ("user:{header:X-User}", "user:zo=C3=AB"),
            ("user:{jwt:sub}", "user:ann"),
            ("user:{jwt:n}", "user:12"),
            ("org:{jwt:https://x/org}", "org:acme"),
            ("org:{jwt:realm.id}-{jwt:a.b}", "org:r-dotted"),
            ("team:{id}/{who}#member", "team:7/a/b=40c#member"),
            ("site:main", "site:main"),
            ("Team:{id}#can-view", "Team:7#can-view"),
        ] {
            assert_eq!(filled(text).as_deref(), Ok(expected), "{text}");
        }
        for text in [
            "a_b:{who}/{id}",
            "user:{header:x-two}",
            "user:{header:x-none}",
            "user:{header:x-no}",
            "user:{jwt:f}",
            "user:{jwt:no}",
            "user:{jwt:realm}",
        ] {
            let missing = filled(text).expect_err(text);
            assert!(!missing.starts_with("wrong"), "{text}: {missing}");
        }
        for text in [
            "order",
            "order:",
            "{id}:7",
            "or der:7",
            "{id}#{who}:7",
            "order:{no}",
            "order:{id",
            "order:id}",
            "order:{id}{who}",
            "order:a b{id}",
            "order:{jwt:}",
            "order:{header:a b}",
            "order:{id}#a b",
            "order:{id}#{who}",
        ] {
            let wrong = filled(text).expect_err(text);
            assert!(wrong.starts_with("wrong"), "{text}: {wrong}");
        }
    }
}
