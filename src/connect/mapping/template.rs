//! Parses the relationship templates of a connector's mapping file, such as `folder:{id}#parent@folder:{parent_id}`.
//! Types and relations are fixed, so that they can be checked against the schema before any row is read; ids consist of
//! texts and columns.

use std::fmt;

use quorate_core::model::{NameError, ObjectId, RelationName, TypeName, escape_id, needs_escape};

use super::problem::{Fault, Quoted};
use crate::mapping::TableName;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Part {
    Text(String),
    Column {
        name: String,
        /// The lookup, if the value is the key of another row, of which a column is used instead.
        lookup: Option<ColumnLookup>,
        /// What is done to the value.
        filters: Filters,
    },
}

/// What follows the name of a column: `{name|trim|lower|escape}`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Filters {
    /// Whether to leave out spaces around the value.
    pub(super) trim: bool,
    /// Whether to write it in lower case.
    pub(super) lower: bool,
    /// Whether to write characters that ids cannot have as `=` and their hexadecimal number.
    pub(super) escape: bool,
}

impl Filters {
    fn parse(text: &str, column: &str) -> Result<Self, String> {
        let mut names = text.split('|').map(str::trim).peekable();
        let [trim, lower, escape] = ["trim", "lower", "escape"].map(|name| names.next_if_eq(&name).is_some());
        match names.next() {
            None => Ok(Self { trim, lower, escape }),
            Some(_) => Err(format!(
                "unknown text {text:?} in braces; write {{{column}|escape}}, {{{column}|trim}}, {{{column}|lower}}, or \
                 several in this order: {{{column}|trim|lower|escape}}"
            )),
        }
    }

    /// Appends `value` as an id has it.
    pub(super) fn write(self, value: &str, to: &mut String) {
        let value = if self.trim { value.trim_matches(' ') } else { value };
        let lower = self.lower.then(|| value.to_lowercase());
        let value = lower.as_deref().unwrap_or(value);
        if self.escape { escape_id(value, to) } else { to.push_str(value) }
    }

    /// The filters to suggest, if further filters would make `value` a valid id.
    pub(super) fn suggestion(self, value: &str) -> Option<&'static str> {
        let is_padded = !self.trim && value.trim_matches(' ') != value;
        match (self.escape, is_padded, needs_escape(value.trim_matches(' '))) {
            (false, true, true) => Some("|trim|escape"),
            (false, true, false) => Some("|trim"),
            (false, false, true) => Some(if self.trim { "|trim|escape" } else { "|escape" }),
            (true, _, _) | (false, false, false) => None,
        }
    }
}

/// A column of another table: `{user_id -> users.login}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ColumnLookup {
    pub(super) table: TableName,
    pub(super) column: String,
}

/// A text that consists of parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Template {
    pub(super) parts: Vec<Part>,
    pub(super) offset: usize,
}

/// A relationship whose ids are templates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TupleTemplate {
    pub(super) resource_type: TypeName,
    pub(super) resource_id: Template,
    pub(super) relation: RelationName,
    pub(super) subject_type: TypeName,
    pub(super) subject_id: Template,
    pub(super) subject_relation: Option<RelationName>,
}

const FORM: &str = "write it as folder:{id}#parent@folder:{parent_id}";

impl Template {
    pub(super) fn parse(text: &str, offset: usize, quoted: &Quoted) -> Result<Self, Fault> {
        let mut parts = Vec::new();
        let mut at = 0;
        while at < text.len() {
            let rest = &text[at..];
            let Some(open) = rest.find(['{', '}']) else {
                parts.push(Part::Text(rest.to_owned()));
                break;
            };
            let here = offset + at + open;
            if rest[open..].starts_with('}') {
                return Err(quoted.fault(here, "this } closes nothing; a column is written as {name}"));
            }
            if open > 0 {
                parts.push(Part::Text(rest[..open].to_owned()));
            }
            let inside = &rest[open + 1..];
            let close = inside.find(['{', '}']).filter(|close| inside[*close..].starts_with('}'));
            let close =
                close.ok_or_else(|| quoted.fault(here, "this { is not closed; a column is written as {name}"))?;
            parts.push(column(&inside[..close]).map_err(|message| quoted.fault(here, message))?);
            at += open + 1 + close + 1;
        }
        Ok(Self { parts, offset })
    }

    /// The columns that it looks up in other tables.
    pub(super) fn lookups(&self) -> impl Iterator<Item = &ColumnLookup> {
        self.parts.iter().filter_map(|part| match part {
            Part::Text(_) => None,
            Part::Column { lookup, .. } => lookup.as_ref(),
        })
    }

    /// The name of the column, if the template consists of one column only.
    pub(super) fn only_column(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [Part::Column { name, lookup: None, filters }] if *filters == Filters::default() => Some(name),
            _ => None,
        }
    }
}

/// Parses the text between braces: a name, optionally followed by `-> table.column`, and by [`Filters`].
fn column(text: &str) -> Result<Part, String> {
    let (named, filters) = text.split_once('|').map_or((text, None), |(named, filters)| (named, Some(filters)));
    let (name, elsewhere) =
        named.split_once("->").map_or((named, None), |(name, elsewhere)| (name, Some(elsewhere.trim())));
    let name = name.trim().to_owned();
    if name.is_empty() {
        return Err("the name of a column is missing between the braces".to_owned());
    }
    let lookup = elsewhere.map(|elsewhere| {
        let found = elsewhere.rsplit_once('.').filter(|(_, column)| !column.is_empty());
        let found = found.and_then(|(table, column)| {
            Some(ColumnLookup { table: TableName::parse(table)?, column: column.to_owned() })
        });
        found.ok_or_else(|| format!("{elsewhere:?} is not a column of a table; write {{{name} -> users.login}}"))
    });
    let filters = filters.map(|filters| Filters::parse(filters, &name)).transpose()?.unwrap_or_default();
    Ok(Part::Column { name, lookup: lookup.transpose()?, filters })
}

/// Splits `text` at the first `divider` outside of braces. Also returns the offset of the second part.
fn split_once(text: &str, divider: char) -> Option<(&str, &str, usize)> {
    let mut is_inside = false;
    for (at, character) in text.char_indices() {
        match character {
            '{' => is_inside = true,
            '}' => is_inside = false,
            found if found == divider && !is_inside => {
                let rest = at + divider.len_utf8();
                return Some((&text[..at], &text[rest..], rest));
            }
            _ => {}
        }
    }
    None
}

impl TupleTemplate {
    pub(super) fn parse(quoted: &Quoted) -> Result<Self, Fault> {
        let text = quoted.value.as_str();
        let form = || quoted.fault(0, format!("{text:?} is not a relationship; {FORM}"));
        let (resource, rest, relation_at) = split_once(text, '#').ok_or_else(form)?;
        let (relation, subject, subject_at) = split_once(rest, '@').ok_or_else(form)?;
        let subject_at = relation_at + subject_at;
        let (resource_type, resource_id, id_at) = split_once(resource, ':').ok_or_else(form)?;
        let resource_id = Template::parse(resource_id, id_at, quoted)?;
        let (object, subject_relation) = match split_once(subject, '#') {
            None => (subject, None),
            Some((object, relation, at)) => (object, Some((relation, subject_at + at))),
        };
        let (subject_type, subject_id, id_at) = split_once(object, ':').ok_or_else(form)?;
        let subject_id = Template::parse(subject_id, subject_at + id_at, quoted)?;
        let type_name =
            |name: &str, at| fixed(name, TypeName::of_any(name)).map_err(|message| quoted.fault(at, message));
        let relation_name =
            |name: &str, at| fixed(name, RelationName::of_any(name)).map_err(|message| quoted.fault(at, message));
        let template = Self {
            resource_type: type_name(resource_type, 0)?,
            resource_id,
            relation: relation_name(relation, relation_at)?,
            subject_type: type_name(subject_type, subject_at)?,
            subject_id,
            subject_relation: subject_relation.map(|(name, at)| relation_name(name, at)).transpose()?,
        };
        template.check_texts(quoted)?;
        Ok(template)
    }

    /// Checks that the fixed texts of the ids are valid in ids.
    fn check_texts(&self, quoted: &Quoted) -> Result<(), Fault> {
        for (id, may_be_wildcard) in [(&self.resource_id, false), (&self.subject_id, true)] {
            if id.parts.is_empty() {
                return Err(quoted.fault(id.offset, format!("an id is missing; {FORM}")));
            }
            if may_be_wildcard && id.parts == [Part::Text(ObjectId::WILDCARD.to_owned())] {
                continue;
            }
            for part in &id.parts {
                let Part::Text(text) = part else { continue };
                if text.contains('*') {
                    return Err(quoted.fault(id.offset, "a * must be the whole id of a subject: user:*"));
                }
                ObjectId::of_any(text).map_err(|error| quoted.fault(id.offset, error.to_string()))?;
            }
        }
        Ok(())
    }

    /// The columns that it looks up in other tables.
    pub(super) fn lookups(&self) -> impl Iterator<Item = &ColumnLookup> {
        self.resource_id.lookups().chain(self.subject_id.lookups())
    }
}

/// What was made of `name`, unless it contains a column, which no type or relation does.
fn fixed<T>(name: &str, made: Result<T, NameError>) -> Result<T, String> {
    if name.contains('{') {
        return Err("types and relations are fixed; write one relationship for each, with `when`".to_owned());
    }
    made.map_err(|error| error.to_string())
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts.iter().try_for_each(|part| match part {
            Part::Text(text) => f.write_str(text),
            Part::Column { name, lookup, filters: Filters { trim, lower, escape } } => {
                write!(f, "{{{name}")?;
                if let Some(ColumnLookup { table, column }) = lookup {
                    write!(f, " -> {table}.{column}")?;
                }
                let filters = [(trim, "|trim"), (lower, "|lower"), (escape, "|escape")];
                filters.into_iter().filter(|(is_on, _)| **is_on).try_for_each(|(_, name)| f.write_str(name))?;
                f.write_str("}")
            }
        })
    }
}

impl fmt::Display for TupleTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_type, resource_id, relation, subject_type, subject_id, subject_relation } = self;
        write!(f, "{resource_type}:{resource_id}#{relation}@{subject_type}:{subject_id}")?;
        subject_relation.as_ref().map_or(Ok(()), |relation| write!(f, "#{relation}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<TupleTemplate, Fault> {
        let file = format!("\"{text}\"");
        TupleTemplate::parse(&Quoted::new(text, &(0..file.len()), &file))
    }

    #[test]
    fn templates_read_back_as_written() {
        for text in [
            "folder:{id}#parent@folder:{parent_id}",
            "tenant/doc:{tenant}/{id}#viewer@group:{group id}#member",
            "doc:{id}#viewer@user:*",
            "doc:{id}#viewer@user:{e-mail|escape}",
            "doc:{id}#viewer@user:{user_id -> hr.staff.login|escape}",
            "doc:{id|trim}#viewer@user:{user_id -> hr.staff.login|trim|escape}",
        ] {
            assert_eq!(parse(text).expect(text).to_string(), text);
        }
    }

    #[test]
    fn invalid_templates_are_reported_with_offset_and_remedy() {
        for (text, column, message) in [
            ("folder:{id}", 1, "is not a relationship"),
            ("folder:{id}#parent@{kind}:{parent_id}", 20, "types and relations are fixed"),
            ("folder:{id}#{relation}@user:{id}", 13, "types and relations are fixed"),
            ("folder:{id#parent@user:{id}", 1, "is not a relationship"),
            ("folder:id}#parent@user:{id}", 10, "closes nothing"),
            ("folder:{}#parent@user:{id}", 8, "name of a column is missing"),
            ("folder:{id|upper}#parent@user:{id}", 8, "|escape"),
            ("folder:{id|escape|trim}#parent@user:{id}", 8, "|trim|lower|escape"),
            ("folder:{id -> users}#parent@user:{id}", 8, "-> users.login"),
            ("folder:*#parent@user:{id}", 8, "must be the whole id"),
            ("folder:{id}#parent@user:*{id}", 25, "must be the whole id"),
            ("folder:{id}#parent@user:", 25, "an id is missing"),
            ("folder:a b{id}#parent@user:{id}", 8, "not valid"),
        ] {
            let fault = parse(text).expect_err(text);
            assert!(fault.message.contains(message), "{text}: {}", fault.message);
            assert_eq!(fault.offset, column, "{text}");
        }
    }

    #[test]
    fn suggested_filters_turn_a_value_into_a_valid_id() {
        for (value, help, id) in [
            ("ada", None, "ada"),
            ("ada  ", Some("|trim"), "ada"),
            ("a b", Some("|escape"), "a=20b"),
            (" a b ", Some("|trim|escape"), "a=20b"),
        ] {
            assert_eq!(Filters::default().suggestion(value), help, "{value:?}");
            let filters = help.map(|help| Filters::parse(&help[1..], "name").expect("valid")).unwrap_or_default();
            assert_eq!(filters.suggestion(value), None, "{value:?}");
            let mut made = String::new();
            filters.write(value, &mut made);
            assert_eq!(made, id, "{value:?}");
        }
        assert_eq!(Filters { trim: true, ..Filters::default() }.suggestion("a b "), Some("|trim|escape"));
    }

    #[test]
    fn escaped_values_differ_where_the_values_do() {
        let escaped = |value: &str| {
            let mut text = String::new();
            escape_id(value, &mut text);
            ObjectId::new(&text).unwrap_or_else(|error| panic!("{value:?}: {error}")).to_string()
        };
        for (value, expected) in
            [("emil@example.com", "emil=40example=2Ecom"), ("a=40b", "a=3D40b"), ("é", "=C3=A9"), ("*", "=2A")]
        {
            assert_eq!(escaped(value), expected);
        }
    }
}
