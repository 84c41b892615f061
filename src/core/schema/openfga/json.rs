//! A JSON reader that keeps the position of each value, for errors in OpenFGA models.
//!
//! Reads a value only on demand, so that unused values cost nothing, however deep they are.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::model::{At, TextRange};
use crate::schema::SchemaError;

/// A value and the text that it is part of.
#[derive(Debug, Clone, Copy)]
pub(super) struct Node<'t> {
    whole: &'t str,
    value: &'t str,
}

/// The members of an object in the order of the text.
struct Members<'t>(Vec<(String, &'t RawValue)>);

impl<'de: 't, 't> Deserialize<'de> for Members<'t> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;

        impl<'de> Visitor<'de> for Object {
            type Value = Vec<(String, &'de RawValue)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(members)
            }
        }

        deserializer.deserialize_map(Object).map(Members)
    }
}

impl<'t> Node<'t> {
    /// Reads `text` as one value.
    pub(super) fn read(text: &'t str) -> Result<Self, SchemaError> {
        let value: &RawValue = serde_json::from_str(text).map_err(|error| {
            let line = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum::<usize>();
            // The column counts bytes, and may lie in the middle of a character.
            let at = text.floor_char_boundary(line + error.column().saturating_sub(1));
            SchemaError::parse(text, at, format!("not JSON: {error}"))
        })?;
        Ok(Self { whole: text, value: value.get() })
    }

    fn part(self, value: &'t RawValue) -> Self {
        Self { value: value.get(), ..self }
    }

    pub(super) fn span(self) -> TextRange {
        let start = self.value.as_ptr().addr() - self.whole.as_ptr().addr();
        TextRange { file: 0, start, end: start + self.value.len() }
    }

    pub(super) fn refuse(self, message: impl Into<String>) -> SchemaError {
        let span = self.span();
        SchemaError::parse(self.whole, span.start, message).with_source(self.whole, span.end, self.value)
    }

    /// The members of an object, without those that are null: null means absent.
    pub(super) fn members(self, what: &str) -> Result<Vec<(String, Self)>, SchemaError> {
        let Members(members) =
            serde_json::from_str(self.value).map_err(|_| self.refuse(format!("{what} must be an object")))?;
        let given = members.into_iter().filter(|(_, value)| value.get() != "null");
        Ok(given.map(|(name, value)| (name, self.part(value))).collect())
    }

    pub(super) fn items(self, what: &str) -> Result<Vec<Self>, SchemaError> {
        let items: Vec<&'t RawValue> =
            serde_json::from_str(self.value).map_err(|_| self.refuse(format!("{what} must be a list")))?;
        Ok(items.into_iter().map(|item| self.part(item)).collect())
    }

    pub(super) fn text(self, what: &str) -> Result<At<String>, SchemaError> {
        let value = serde_json::from_str(self.value).map_err(|_| self.refuse(format!("{what} must be a string")))?;
        Ok(At { value, span: self.span() })
    }
}
