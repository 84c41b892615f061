//! Contexts: the JSON objects that give a caveat's parameters their values, from a relationship or from a request. This
//! module does not depend on parameter types: [`super::Caveat`] checks a context against the parameters.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde_json::{Map, Number, Value as Json};

use super::long_integers::{MAX_EXACT_INTEGER, long_integer};

/// A JSON object of limited size and depth. Its numbers are doubles, as on the wire, so contexts with the same meaning
/// are equal and have the same text. An integer that is too long for a double becomes a string: see [`long_integer`].
///
/// Clones and merged contexts share their values: thousands of checks of one batch may have the same large ones.
#[derive(Debug, Clone, Default)]
pub struct CaveatContext {
    /// The first part with a name has its value. No part is empty.
    parts: Vec<Arc<BTreeMap<String, Json>>>,
}

impl PartialEq for CaveatContext {
    fn eq(&self, other: &Self) -> bool {
        self.parts.iter().map(Arc::as_ptr).eq(other.parts.iter().map(Arc::as_ptr)) || self.iter().eq(other.iter())
    }
}

impl Eq for CaveatContext {}

impl Hash for CaveatContext {
    fn hash<H: Hasher>(&self, state: &mut H) {
        if !self.is_empty() {
            self.iter().for_each(|member| member.hash(state));
        }
    }
}

/// The error for an invalid context.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ContextParseError {
    /// The text is not JSON, or nested beyond what the parser allows.
    #[error("the caveat context is not JSON: {0}")]
    Syntax(String),
    /// JSON, but no object.
    #[error("the caveat context must be a JSON object, like {{\"name\": \"value\"}}")]
    NotAnObject,
    /// The text is longer than [`CaveatContext::MAX_BYTES`].
    #[error("the caveat context has {0} bytes, at most {max} are allowed", max = CaveatContext::MAX_BYTES)]
    TooLong(usize),
    /// Lists and objects are nested deeper than [`CaveatContext::MAX_DEPTH`].
    #[error("lists and objects in a caveat context may be nested at most {max} levels deep", max = CaveatContext::MAX_DEPTH)]
    TooDeep,
}

impl CaveatContext {
    /// The longest text that is read.
    pub const MAX_BYTES: usize = 64 * 1024;
    /// How deep lists and objects may be nested in each other.
    pub const MAX_DEPTH: usize = 32;

    pub fn new() -> Self {
        Self::default()
    }

    /// Reads the text of a JSON object.
    pub fn from_json_text(text: &str) -> Result<Self, ContextParseError> {
        if text.len() > Self::MAX_BYTES {
            return Err(ContextParseError::TooLong(text.len()));
        }
        let json: Json = serde_json::from_str(text).map_err(|error| ContextParseError::Syntax(error.to_string()))?;
        match json {
            Json::Object(map) => Self::from_map(map),
            Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) | Json::Array(_) => {
                Err(ContextParseError::NotAnObject)
            }
        }
    }

    /// Makes a context from a JSON object.
    pub fn from_map(map: Map<String, Json>) -> Result<Self, ContextParseError> {
        let values = map.into_iter().map(|(name, value)| Ok((name, canonical(value, Self::MAX_DEPTH)?)));
        let values: BTreeMap<String, Json> = values.collect::<Result<_, ContextParseError>>()?;
        Ok(Self { parts: if values.is_empty() { Vec::new() } else { vec![Arc::new(values)] } })
    }

    /// The canonical JSON text: keys sorted, no blanks.
    pub fn to_json_text(&self) -> String {
        self.to_string()
    }

    /// The values by name, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Json)> {
        let (only, several) =
            if self.parts.len() > 1 { (None, &self.parts[..]) } else { (self.parts.first(), &[][..]) };
        let mut merged: BTreeMap<&String, &Json> = BTreeMap::new();
        for part in several.iter().rev() {
            merged.extend(part.iter());
        }
        only.into_iter().flat_map(|part| part.iter()).chain(merged).map(|(name, value)| (name.as_str(), value))
    }

    pub fn get(&self, name: &str) -> Option<&Json> {
        self.parts.iter().find_map(|part| part.get(name))
    }

    /// Whether there is no value at all.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Joins both contexts. If both have a name, the value of `self` is used.
    pub fn merge(&self, weaker: &Self) -> Self {
        Self { parts: [&self.parts[..], &weaker.parts[..]].concat() }
    }
}

impl fmt::Display for CaveatContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (index, (name, value)) in self.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{}:{value}", Json::from(name))?;
        }
        f.write_str("}")
    }
}

/// `value` with its numbers as doubles and the keys of its objects in order.
fn canonical(value: Json, depth: usize) -> Result<Json, ContextParseError> {
    Ok(match value {
        Json::Number(number) => {
            long_integer(&number).map_or_else(|| Json::Number(canonical_number(&number)), Json::String)
        }
        Json::Array(elements) => {
            let depth = depth.checked_sub(1).ok_or(ContextParseError::TooDeep)?;
            Json::Array(elements.into_iter().map(|e| canonical(e, depth)).collect::<Result<_, _>>()?)
        }
        Json::Object(map) => {
            let depth = depth.checked_sub(1).ok_or(ContextParseError::TooDeep)?;
            let sorted: BTreeMap<String, Json> = map.into_iter().collect();
            let entries = sorted.into_iter().map(|(name, value)| Ok((name, canonical(value, depth)?)));
            Json::Object(entries.collect::<Result<_, _>>()?)
        }
        Json::Null | Json::Bool(_) | Json::String(_) => value,
    })
}

/// The number as a double, written without a fraction if it is a whole number that a double represents exactly.
fn canonical_number(number: &Number) -> Number {
    let Some(double) = number.as_f64() else { return number.clone() };
    if double.fract() == 0.0 && double.abs() < MAX_EXACT_INTEGER as f64 {
        return Number::from(double as i64);
    }
    Number::from_f64(double).unwrap_or_else(|| number.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_has_one_form() {
        for (text, expected) in [
            ("{}", "{}"),
            (r#" { "b" : 1.0, "a" : {"z": 1, "y": [1e2, -0.0]} } "#, r#"{"a":{"y":[100,0],"z":1},"b":1}"#),
            (r#"{"a": [-9007199254740993]}"#, r#"{"a":["-9007199254740993."]}"#),
            (r#"{"a": 9007199254740992}"#, r#"{"a":9007199254740992.0}"#),
            (r#"{"a": 9007199254740994.0}"#, r#"{"a":9007199254740994.0}"#),
            (r#"{"\"": "é\n"}"#, r#"{"\"":"é\n"}"#),
        ] {
            let context = CaveatContext::from_json_text(text).unwrap();
            assert_eq!(context.to_json_text(), expected);
            assert_eq!(CaveatContext::from_json_text(expected).unwrap(), context);
        }
    }

    #[test]
    fn a_context_must_be_an_object_within_the_limits() {
        let nested = |depth: usize| format!("{{\"a\":{}{}}}", "[".repeat(depth), "]".repeat(depth));
        assert!(CaveatContext::from_json_text(&nested(CaveatContext::MAX_DEPTH)).is_ok());
        assert_eq!(
            CaveatContext::from_json_text(&nested(CaveatContext::MAX_DEPTH + 1)),
            Err(ContextParseError::TooDeep)
        );
        assert!(matches!(CaveatContext::from_json_text(&nested(30_000)), Err(ContextParseError::Syntax(_))));
        assert_eq!(CaveatContext::from_json_text("[]"), Err(ContextParseError::NotAnObject));
        let long = format!("{{\"a\": {:?}}}", "x".repeat(CaveatContext::MAX_BYTES));
        assert!(matches!(CaveatContext::from_json_text(&long), Err(ContextParseError::TooLong(_))));
    }

    #[test]
    fn merging_contexts_keeps_the_values_of_the_first() {
        let context = |text| CaveatContext::from_json_text(text).unwrap();
        let merged = context(r#"{"a": 1, "b": 2}"#).merge(&context(r#"{"b": 3, "c": 4}"#));
        assert_eq!(merged.to_json_text(), r#"{"a":1,"b":2,"c":4}"#);
        assert_eq!(merged.get("b"), Some(&Json::from(2)));
        let whole = context(r#"{"a":1,"b":2,"c":4}"#);
        assert_ne!(merged, context(r#"{"a":1,"b":3,"c":4}"#));
        assert!(std::collections::HashSet::from([whole]).contains(&merged));
    }
}
