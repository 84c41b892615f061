//! Parses and prints the harness's relationships, in the usual notation: `document:a#viewer@group:g#member`. A
//! query (the input of a check) has the same shape, with a permission in place of the relation. Either may have
//! qualifiers ("terms"): the `level` of the test schema's caveat, and a time for expiration.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The subject of a relationship.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Subject {
    /// Type of the object.
    pub kind: String,
    /// Id of the object.
    pub id: String,
    /// For a userset, its relation.
    pub relation: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Relationship {
    /// Type of the object.
    pub kind: String,
    /// Id of the object.
    pub id: String,
    /// The relation; in a query, the permission.
    pub relation: String,
    pub subject: Subject,
    /// The level and the time that it depends on.
    pub terms: Qualifiers,
}

/// A text is neither a relationship nor a subject.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not of the form type:id#relation@SUBJECT, nor of that of a subject: type:id or type:id#relation")]
pub struct SyntaxError(String);

/// Whether a part of a name is empty, or contains a separator.
fn is_odd(part: &str) -> bool {
    part.is_empty() || part.contains(['@', '#', ':'])
}

impl Subject {
    /// A single user.
    pub fn user(id: &str) -> Self {
        Self { kind: "user".to_owned(), id: id.to_owned(), relation: None }
    }
}

impl FromStr for Subject {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let wrong = || SyntaxError(text.to_owned());
        let (object, relation) = match text.split_once('#') {
            Some((object, relation)) => (object, Some(relation.to_owned())),
            None => (text, None),
        };
        let (kind, id) = object.split_once(':').ok_or_else(wrong)?;
        if [kind, id, relation.as_deref().unwrap_or("-")].into_iter().any(is_odd) {
            return Err(wrong());
        }
        Ok(Self { kind: kind.to_owned(), id: id.to_owned(), relation })
    }
}

impl TryFrom<String> for Subject {
    type Error = SyntaxError;

    fn try_from(text: String) -> Result<Self, SyntaxError> {
        text.parse()
    }
}

impl From<Subject> for String {
    fn from(subject: Subject) -> Self {
        subject.to_string()
    }
}

impl Relationship {
    /// Parses a text in this program, which must be well formed.
    ///
    /// # Panics
    /// If the text is not well formed.
    pub fn of(text: &str) -> Self {
        text.parse().expect("texts in this program are relationships")
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.kind, self.id)?;
        self.relation.as_ref().map_or(Ok(()), |relation| write!(out, "#{relation}"))
    }
}

impl fmt::Display for Relationship {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}#{}@{}{}", self.kind, self.id, self.relation, self.subject, self.terms)
    }
}

impl FromStr for Relationship {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let wrong = || SyntaxError(text.to_owned());
        let (words, terms) = text.split_at(text.find('[').unwrap_or(text.len()));
        let terms = Qualifiers::parse(terms).ok_or_else(wrong)?;
        let (resource, subject) = words.split_once('@').ok_or_else(wrong)?;
        let (object, relation) = resource.split_once('#').ok_or_else(wrong)?;
        let (kind, id) = object.split_once(':').ok_or_else(wrong)?;
        if [kind, id, relation].into_iter().any(is_odd) {
            return Err(wrong());
        }
        let subject = subject.parse()?;
        Ok(Self { kind: kind.to_owned(), id: id.to_owned(), relation: relation.to_owned(), subject, terms })
    }
}

impl TryFrom<String> for Relationship {
    type Error = SyntaxError;

    fn try_from(text: String) -> Result<Self, SyntaxError> {
        text.parse()
    }
}

impl From<Relationship> for String {
    fn from(relationship: Relationship) -> Self {
        relationship.to_string()
    }
}

// The conditions of a relationship: the least level that a query must give, and the time at which it expires. In a
// query, the same fields are the level that it gives, and the time at which it is asked.

/// Level and time, if any. As text they follow the relationship: `door:d#guest@user:u[level:3][time:1767225600000]`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Qualifiers {
    /// The least level that a query must give; in a query, the level that it gives.
    pub level: Option<u32>,
    /// When it expires; in a query, when it is asked. In milliseconds since 1970.
    pub time: Option<u64>,
}

impl Qualifiers {
    /// Reads what [`Display`](fmt::Display) wrote.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut terms = Self::default();
        for part in text.split_inclusive(']') {
            match part.strip_prefix('[')?.strip_suffix(']')?.split_once(':')? {
                ("level", level) => terms.level = Some(level.parse().ok()?),
                ("time", time) => terms.time = Some(time.parse().ok()?),
                _ => return None,
            }
        }
        Some(terms)
    }
}

impl fmt::Display for Qualifiers {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(level) = self.level {
            write!(out, "[level:{level}]")?;
        }
        if let Some(time) = self.time {
            write!(out, "[time:{time}]")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notation_is_read_and_written() {
        for text in ["document:a#viewer@user:b", "document:a#viewer@group:g#member", "a:b#c@d:e[level:3][time:70]"] {
            assert_eq!(Relationship::of(text).to_string(), text);
        }
        let odd = ["", "document:a", "document:a#viewer", "a#b@c:d", "a:b#c@d", "a:b#c@d:e#", "a:b#c@d:e@f"];
        let odd_terms = ["a:b#c@d:e[level:x]", "a:b#c@d:e[level:3", "a:b#c@d:e[3]", "a:b#c@d:e[other:3]"];
        for text in odd.into_iter().chain(odd_terms) {
            assert!(text.parse::<Relationship>().is_err(), "{text}");
        }
    }
}
