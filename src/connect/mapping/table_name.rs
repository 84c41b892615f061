//! The name of a database table in a connector's mapping file, with its database schema: `folders` or `hr.staff`.

use std::fmt;

/// A table by its schema and its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableName {
    /// The schema of the database: `public`, unless another one is given.
    pub schema: String,
    pub name: String,
}

impl TableName {
    /// Parses `folders` or `hr.staff`.
    pub fn parse(text: &str) -> Option<Self> {
        let (schema, name) = text.split_once('.').unwrap_or(("public", text));
        let is_name = |name: &str| (1..=63).contains(&name.len()) && !name.contains('\0');
        (is_name(schema) && is_name(name)).then(|| Self { schema: schema.to_owned(), name: name.to_owned() })
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}
