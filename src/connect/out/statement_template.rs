//! Parses a user's SQL statement that a PostgreSQL output runs for each relationship. Placeholders such as
//! `{resource_id}` become parameters, never parts of the text.

use quorate_convert::to_json_text;
use quorate_wire::authzed::v1::Relationship;

use crate::postgres::Values;

/// A statement, and the fields of its parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StatementTemplate {
    pub(crate) sql: String,
    fields: Vec<Field>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    ResourceType,
    ResourceId,
    Relation,
    SubjectType,
    SubjectId,
    SubjectRelation,
    Caveat,
    Context,
    ExpiresAt,
}

pub(crate) const FIELDS: [(&str, Field); 9] = [
    ("resource_type", Field::ResourceType),
    ("resource_id", Field::ResourceId),
    ("relation", Field::Relation),
    ("subject_type", Field::SubjectType),
    ("subject_id", Field::SubjectId),
    ("subject_relation", Field::SubjectRelation),
    ("caveat", Field::Caveat),
    ("context", Field::Context),
    ("expires_at", Field::ExpiresAt),
];

impl StatementTemplate {
    /// Parses `text`; an error has the byte offset and the problem.
    pub(crate) fn parse(text: &str) -> Result<Self, (usize, String)> {
        let mut sql = String::new();
        let mut fields = Vec::new();
        let mut rest = text;
        let mut in_quotes = false;
        while let Some(at) = rest.find(['{', '\'']) {
            let (before, from) = rest.split_at(at);
            sql.push_str(before);
            if let Some(behind) = from.strip_prefix('\'') {
                in_quotes = !in_quotes;
                sql.push('\'');
                rest = behind;
                continue;
            }
            let name = from[1..].split_once('}').map(|(name, _)| name).filter(|name| is_name(name));
            // Other braces are part of the SQL: '{}'::jsonb.
            let Some(name) = name else {
                sql.push('{');
                rest = &from[1..];
                continue;
            };
            let offset = text.len() - from.len();
            let Some((_, field)) = FIELDS.iter().find(|(known, _)| *known == name) else {
                let known: Vec<&str> = FIELDS.iter().map(|(name, _)| *name).collect();
                return Err((offset, format!("{{{name}}} is unknown; use one of: {}", known.join(", "))));
            };
            if in_quotes {
                return Err((
                    offset,
                    format!("{{{name}}} stands for a whole value; write it without quotes around it"),
                ));
            }
            fields.push(*field);
            sql.push_str(&format!("${}", fields.len()));
            rest = &from[name.len() + 2..];
        }
        sql.push_str(rest);
        Ok(Self { sql, fields })
    }

    pub(crate) fn has(&self, field: Field) -> bool {
        self.fields.contains(&field)
    }

    /// The parameters for `relationship`.
    pub(crate) fn values(&self, relationship: &Relationship) -> Values {
        self.fields.iter().map(|field| value(relationship, *field)).collect()
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
}

fn value(relationship: &Relationship, field: Field) -> Option<String> {
    let Relationship { resource, relation, subject, optional_caveat, optional_expires_at } = relationship;
    let resource = resource.as_ref();
    let subject = subject.as_ref();
    let subject_object = subject.and_then(|subject| subject.object.as_ref());
    match field {
        Field::ResourceType => resource.map(|object| object.object_type.clone()),
        Field::ResourceId => resource.map(|object| object.object_id.clone()),
        Field::Relation => Some(relation.clone()),
        Field::SubjectType => subject_object.map(|object| object.object_type.clone()),
        Field::SubjectId => subject_object.map(|object| object.object_id.clone()),
        Field::SubjectRelation => subject.map(|subject| subject.optional_relation.clone()),
        Field::Caveat => optional_caveat.as_ref().map(|caveat| caveat.caveat_name.clone()),
        Field::Context => {
            let context = optional_caveat.as_ref().and_then(|caveat| caveat.context.as_ref());
            // A context never contains values that JSON cannot represent.
            context.and_then(|context| to_json_text(Some(context)).ok())
        }
        Field::ExpiresAt => optional_expires_at.as_ref().map(ToString::to_string),
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::authzed::v1::{ObjectReference, SubjectReference};

    use super::*;

    #[test]
    fn values_become_parameters_and_other_braces_stay() {
        let text =
            "INSERT INTO s VALUES ({resource_id}::int, {subject_id}, '{\"a\":1}'::jsonb, {caveat}, {resource_id})";
        let statement = StatementTemplate::parse(text).expect("valid");
        assert_eq!(statement.sql, "INSERT INTO s VALUES ($1::int, $2, '{\"a\":1}'::jsonb, $3, $4)");
        assert!(statement.has(Field::Caveat) && !statement.has(Field::ExpiresAt));
        let object = |object_type: &str, id: &str| {
            Some(ObjectReference { object_type: object_type.to_owned(), object_id: id.to_owned() })
        };
        let relationship = Relationship {
            resource: object("document", "7"),
            relation: "viewer".to_owned(),
            subject: Some(SubjectReference { object: object("user", "o'neil"), optional_relation: String::new() }),
            ..Relationship::default()
        };
        let seven = Some("7".to_owned());
        assert_eq!(statement.values(&relationship), [seven.clone(), Some("o'neil".to_owned()), None, seven]);
    }

    #[test]
    fn invalid_placeholders_are_reported_with_their_offset() {
        for (text, at, error_text) in [
            ("DELETE FROM s WHERE d = {resource}", 24, "resource_id"),
            ("DELETE FROM s WHERE d = '{resource_id}'", 25, "without quotes"),
        ] {
            let (offset, message) = StatementTemplate::parse(text).expect_err(text);
            assert!(offset == at && message.contains(error_text), "{text}: {offset}: {message}");
        }
    }
}
