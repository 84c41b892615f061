//! Assembles a relationship from named parts: the columns of an imported table, or the fields of a JSON object.
//!
//! The accepted names are those of the protocol, of `quorate relationship read --json`, of SpiceDB's own tables, and of
//! OpenFGA's tools. Case and separators do not matter: `resource.objectType`, `resource_object_type` and `Resource
//! Object Type` are the same.

use quorate_core::caveat::ValueType;
use quorate_core::model::{NameError, ObjectId, ObjectRef, Qualifiers, RelationName, SubjectRef, Tuple, TupleKey};

use super::dates::{DateOrder, parse_date};
use super::plain_values;
use super::relationship_syntax::{
    caveat_use, in_any_language, look_alike_in, parse_object, parse_subject, parse_tuple,
};

/// The meaning of a column or a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RelationshipField {
    /// `document:readme#viewer@user:emil`, optionally with a caveat and an expiration.
    Relationship,
    /// `document:readme`.
    Resource,
    /// `document`.
    ResourceType,
    /// `readme`.
    ResourceId,
    /// `viewer`.
    Relation,
    /// `user:emil` or `group:eng#member`.
    Subject,
    /// `group`.
    SubjectType,
    /// `eng`.
    SubjectId,
    /// `member`.
    SubjectRelation,
    Caveat,
    CaveatContext,
    ExpiresAt,
}

const COUNT: usize = 12;

const NAMES: [(RelationshipField, &[&str]); COUNT] = [
    (RelationshipField::Relationship, &["relationship", "tuple"]),
    (RelationshipField::Resource, &["resource", "object"]),
    (RelationshipField::ResourceType, &["resourcetype", "resourceobjecttype", "objecttype", "namespace"]),
    (RelationshipField::ResourceId, &["resourceid", "resourceobjectid", "objectid"]),
    (RelationshipField::Relation, &["relation", "resourcerelation"]),
    (RelationshipField::Subject, &["subject", "user"]),
    (
        RelationshipField::SubjectType,
        &["subjecttype", "subjectobjecttype", "subjectobjectobjecttype", "usersetnamespace", "usertype"],
    ),
    (
        RelationshipField::SubjectId,
        &["subjectid", "subjectobjectid", "subjectobjectobjectid", "usersetobjectid", "userid"],
    ),
    (
        RelationshipField::SubjectRelation,
        &[
            "subjectrelation",
            "subjectoptionalrelation",
            "optionalsubjectrelation",
            "optionalrelation",
            "usersetrelation",
            "userrelation",
        ],
    ),
    (
        RelationshipField::Caveat,
        &[
            "caveat",
            "caveatname",
            "optionalcaveat",
            "optionalcaveatname",
            "optionalcaveatcaveatname",
            "condition",
            "conditionname",
        ],
    ),
    (RelationshipField::CaveatContext, &["caveatcontext", "context", "optionalcaveatcontext", "conditioncontext"]),
    (RelationshipField::ExpiresAt, &["expiresat", "expiration", "optionalexpiresat"]),
];

/// Names of columns and fields with notes for people. They can be ignored, since none of them can contain a condition.
const IGNORED_NAMES: [&str; 7] = ["note", "notes", "remark", "remarks", "comment", "comments", "description"];

/// Whether the column or field with this name, as written, is ignored.
pub fn is_for_people(name: &str) -> bool {
    name.trim().starts_with('#') || IGNORED_NAMES.contains(&plain(name).as_str())
}

pub const FIELD_NAMES: &str = "resource_type, resource_id, relation, subject_type, subject_id, subject_relation, caveat_name, \
                                caveat_context, expires_at, or resource, relation, subject, or relationship";

/// Removes case and separators from `name`.
pub fn plain(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

impl RelationshipField {
    /// Finds the part with this plain name.
    pub fn named(plain: &str) -> Option<Self> {
        NAMES.iter().find(|(_, names)| names.contains(&plain)).map(|(part, _)| *part)
    }
}

/// Why the given parts are no relationship.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// The field with this name has two values.
    #[error("{0} is given twice")]
    Repeated(&'static str),
    /// The first field is a part of what the second one gives.
    #[error("{0} and {1} mean the same; keep one of them")]
    Redundant(&'static str, &'static str),
    /// A value is missing or malformed, for this reason.
    #[error("{0}")]
    Invalid(String),
}

/// How the values of fields are read.
#[derive(Debug, Clone, Copy, Default)]
pub struct FieldRules {
    /// The order of day and month, if the user has named one.
    pub dates: Option<DateOrder>,
    /// Whether an id may be any text on one line, because the caller escapes it.
    pub escapes_ids: bool,
}

impl FieldRules {
    /// Reads a field with `type:id`.
    pub(super) fn object(self, text: &str) -> Result<ObjectRef, String> {
        parse_object(text).or_else(|error| {
            let (of, id) = text.split_once(':').filter(|_| !text.contains('#')).unwrap_or_default();
            self.plain_object(of, id, error.to_string())
        })
    }

    /// Reads the fields with the type and the id of an object.
    pub(super) fn object_of(self, of: &str, id: &str) -> Result<ObjectRef, String> {
        in_any_language(|language| ObjectRef::of(language, of, id))
            .or_else(|error| self.plain_object(of, id, error.to_string()))
    }

    /// An object whose id no store takes unless it is escaped. `refusal` says so.
    fn plain_object(self, of: &str, id: &str, refusal: String) -> Result<ObjectRef, String> {
        let is_plain = id.trim() == id && id != ObjectId::WILDCARD && !id.contains(char::is_control);
        let has_id = ValueType::of_name(of).is_none() && ObjectRef::new(of, "a").is_ok();
        match ObjectRef::kept(of, id).ok().filter(|_| is_plain && has_id) {
            Some(object) if self.escapes_ids => Ok(object),
            Some(_) => Err(format!("{refusal}; a store in SpiceDB's language takes it in escaped form (--escape)")),
            None => Err(refusal),
        }
    }

    /// Reads a field with a whole subject.
    fn subject(self, text: &str) -> Result<SubjectRef, String> {
        let (of, rest) = text.split_once(':').unwrap_or_default();
        // The syntax of lines knows no order of dates.
        let is_time = ValueType::of_name(of) == Some(ValueType::Timestamp) && rest.contains(' ') && !rest.contains('"');
        match parse_subject(text) {
            Ok(subject) if !is_time => Ok(subject),
            Err(error) if rest.is_empty() || rest.starts_with('"') || rest.trim() != rest => Err(error.to_string()),
            Err(error) if ValueType::of_name(of).is_none() => {
                let (id, relation) = rest.split_once('#').unwrap_or((rest, ""));
                let relation = rest.contains('#').then(|| RelationName::new(relation)).transpose();
                let relation = relation.map_err(|_| error.to_string())?;
                Ok(SubjectRef { object: self.plain_object(of, id, error.to_string())?, relation })
            }
            Ok(_) | Err(_) => self.subject_of(of, rest, ""),
        }
    }

    /// Reads the fields with the parts of a subject. A value needs no quotes there.
    fn subject_of(self, of: &str, text: &str, of_subject: &str) -> Result<SubjectRef, String> {
        let name = |error: NameError| error.to_string();
        // `fga tuple read` leaves the relation of a userset in the column of its id.
        let is_relation = |own: &str| {
            let is_name = if self.escapes_ids { RelationName::new(own).is_ok() } else { !own.is_empty() };
            is_name && (of_subject.is_empty() || own == of_subject)
        };
        let (id, relation) = text.split_once('#').filter(|(_, own)| is_relation(own)).unwrap_or((text, of_subject));
        in_any_language(|language| SubjectRef::of(language, of, id, relation)).or_else(|error| {
            if let Some(value) = ValueType::of_name(of) {
                return SubjectRef::new(of, &plain_values::spell(value, text, self.dates)?, of_subject).map_err(name);
            }
            let relation = SubjectRef::new(of, "a", relation).map_err(|_| error.to_string())?.relation;
            Ok(SubjectRef { object: self.plain_object(of, id, name(error))?, relation })
        })
    }
}

/// The given parts of one relationship.
#[derive(Debug, Default)]
pub struct FieldValues([Option<String>; COUNT]);

impl FieldValues {
    /// Adds a part. Ignores an empty value.
    pub fn add(&mut self, part: RelationshipField, value: &str) -> Result<(), FieldError> {
        let value = value.trim();
        if value.is_empty() {
            return Ok(());
        }
        match self.0[part as usize].replace(value.to_owned()) {
            None => Ok(()),
            Some(_) => Err(FieldError::Repeated(NAMES[part as usize].1[0])),
        }
    }

    /// Whether no part is given.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    fn take(&mut self, part: RelationshipField) -> Option<String> {
        self.0[part as usize].take()
    }

    /// Combines the parts into a relationship. Fails if a part is left over: ignoring a condition would grant too much.
    pub fn into_tuple(mut self, rules: FieldRules) -> Result<Tuple, FieldError> {
        let whole = self.take(RelationshipField::Relationship);
        let is_whole = whole.is_some();
        let tuple = match whole {
            Some(text) => parse_tuple(&text).map_err(|error| FieldError::Invalid(error.to_string()))?,
            None => Tuple {
                key: self.key(rules).map_err(FieldError::Invalid)?,
                qualifiers: self.qualifiers(rules.dates).map_err(FieldError::Invalid)?,
            },
        };
        let Some((_, (part, names))) = self.0.iter().zip(NAMES).find(|(value, _)| value.is_some()) else {
            return Ok(tuple);
        };
        let other = match part {
            _ if is_whole => "relationship",
            RelationshipField::ResourceType | RelationshipField::ResourceId => "resource",
            _ => "subject",
        };
        Err(FieldError::Redundant(names[0], other))
    }

    fn key(&mut self, rules: FieldRules) -> Result<TupleKey, String> {
        let name = |error: NameError| error.to_string();
        let resource = match self.take(RelationshipField::Resource) {
            Some(text) => rules.object(&text)?,
            None => {
                let (object_type, id) =
                    self.pair(RelationshipField::ResourceType, RelationshipField::ResourceId, "resource")?;
                rules.object_of(&object_type, &id)?
            }
        };
        if resource.object_id.is_wildcard() {
            return Err("the resource is a wildcard; only a subject can be one".to_owned());
        }
        let relation = self.take(RelationshipField::Relation).ok_or("missing relation")?;
        let relation = in_any_language(|language| RelationName::of(language, &relation)).map_err(name)?;
        let of_subject = self.take(RelationshipField::SubjectRelation).unwrap_or_default();
        let subject = match self.take(RelationshipField::Subject) {
            Some(text) if of_subject.is_empty() => rules.subject(&text)?,
            Some(text) => rules.subject(&format!("{text}#{of_subject}"))?,
            None => {
                let (subject_type, id) =
                    self.pair(RelationshipField::SubjectType, RelationshipField::SubjectId, "subject")?;
                rules.subject_of(&subject_type, &id, &of_subject)?
            }
        };
        Ok(TupleKey { resource, relation, subject })
    }

    /// Takes the type and the id of `what`.
    fn pair(
        &mut self,
        object_type: RelationshipField,
        id: RelationshipField,
        what: &str,
    ) -> Result<(String, String), String> {
        match (self.take(object_type), self.take(id)) {
            (Some(object_type), Some(id)) => Ok((object_type, id)),
            (None, None) => Err(format!("missing {what}")),
            (None, Some(_)) => Err(format!("missing type of the {what}")),
            (Some(_), None) => Err(format!("missing id of the {what}")),
        }
    }

    fn qualifiers(&mut self, dates: Option<DateOrder>) -> Result<Qualifiers, String> {
        // Other programs write `null` for a context that is not there.
        let context =
            self.take(RelationshipField::CaveatContext).filter(|text| !["{}", "null"].contains(&text.as_str()));
        let caveat = match self.take(RelationshipField::Caveat) {
            Some(name) => {
                let context = context.unwrap_or_default();
                let refuse = |problem: &str| format!("{problem}: {name:?}{}", look_alike_in(&context));
                Some(caveat_use(&name, &context).map_err(refuse)?)
            }
            None if context.is_some() => return Err("there is a context without a caveat".to_owned()),
            None => None,
        };
        let expires_at = self.take(RelationshipField::ExpiresAt).map(|time| parse_date(&time, dates)).transpose()?;
        Ok(Qualifiers { caveat, expires_at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text_format::relationship_syntax::{RelationshipText, relationship_to_wire};

    fn read(parts: &[(&str, &str)]) -> Result<String, String> {
        read_by(FieldRules::default(), parts)
    }

    fn read_by(rules: FieldRules, parts: &[(&str, &str)]) -> Result<String, String> {
        let mut all = FieldValues::default();
        for (name, value) in parts {
            all.add(RelationshipField::named(&plain(name)).expect(name), value).map_err(|error| error.to_string())?;
        }
        all.into_tuple(rules)
            .map_err(|error| error.to_string())
            .map(|tuple| RelationshipText::from_wire(relationship_to_wire(&tuple)).to_string())
    }

    #[test]
    fn field_names_map_to_the_parts_of_a_relationship() {
        assert!(NAMES.iter().enumerate().all(|(index, (part, _))| *part as usize == index));
        let resource = [("Resource Type", "doc"), ("resource.objectId", "1"), ("RELATION", "viewer")];
        let user = [("subject_object_type", "user"), ("subject-id", " emil ")];
        let with = |more: &[(&str, &str)]| read(&[&resource[..], &user, more].concat());
        assert_eq!(with(&[("subject relation", ""), ("caveat", "")]).unwrap(), "doc:1#viewer@user:emil");
        assert_eq!(with(&[("optionalRelation", "...")]).unwrap(), "doc:1#viewer@user:emil");
        assert_eq!(with(&[("caveat_name", ""), ("caveat_context", "null")]).unwrap(), "doc:1#viewer@user:emil");
        assert_eq!(with(&[("subjectRelation", "member")]).unwrap(), "doc:1#viewer@user:emil#member");
        let limits = [("caveat_name", "odd"), ("context", "{\"num\": 1}"), ("expiration", "2030-01-01T00:00:00Z")];
        assert_eq!(with(&limits).unwrap(), "doc:1#viewer@user:emil[odd:{\"num\":1}][expiration:2030-01-01T00:00:00Z]");
        assert_eq!(
            read(&[("resource", "doc:1"), ("relation", "viewer"), ("subject", "group:eng#member")]).unwrap(),
            "doc:1#viewer@group:eng#member"
        );
        assert_eq!(read(&[("tuple", "doc:1#viewer@user:emil[odd]")]).unwrap(), "doc:1#viewer@user:emil[odd]");
        let openfga = [("object_type", "doc"), ("object_id", "1"), ("relation", "viewer"), ("user_type", "user")];
        let openfga =
            [&openfga[..], &[("user_id", "a@b.org"), ("user_relation", ""), ("condition_name", "odd")]].concat();
        assert_eq!(read(&openfga).unwrap(), "doc:1#viewer@user:a@b.org[odd]");
        for relation in ["", "member"] {
            let userset = [("user_type", "team"), ("user_id", "a#member"), ("user_relation", relation)];
            assert_eq!(read(&[&resource[..], &userset].concat()).unwrap(), "doc:1#viewer@team:a#member");
        }
    }

    #[test]
    fn errors_name_missing_invalid_and_redundant_fields() {
        let whole = [("resource", "doc:1"), ("relation", "viewer"), ("subject", "user:emil")];
        for (parts, expected) in [
            (whole[..2].to_vec(), "missing subject"),
            (whole[1..].to_vec(), "missing resource"),
            ([&whole[1..], &[("resource id", "2")]].concat(), "missing type of the resource"),
            ([&whole[..], &[("resource id", "2")]].concat(), "resourceid and resource mean the same"),
            ([&whole[..], &[("object", "doc:2")]].concat(), "resource is given twice"),
            ([&whole[..], &[("context", "{\"a\":1}")]].concat(), "a context without a caveat"),
            ([&whole[..], &[("expires at", "soon")]].concat(), "RFC 3339 format: \"soon\"; write it as 2030"),
            (
                [&whole[..2], &[("user_type", "team"), ("user_id", "a#lead"), ("user_relation", "member")]].concat(),
                "\"a#lead\"",
            ),
            ([&whole[..], &[("caveat", "On Weekdays")]].concat(), "\"On Weekdays\""),
            (vec![("tuple", "doc:1#viewer@user:emil"), ("caveat", "odd")], "caveat and relationship mean the same"),
            (vec![("resource type", "doc"), ("resource id", "*"), ("relation", "viewer")], "a wildcard"),
            (vec![("resource type", "doc"), ("resource id", "a#b")], "\"a#b\""),
        ] {
            let error = read(&parts).expect_err(expected);
            assert!(error.contains(expected), "{parts:?}: {error}");
        }
    }

    #[test]
    fn a_field_takes_values_and_ids_to_escape_as_they_are() {
        let rules = FieldRules { dates: Some(DateOrder::DayFirst), escapes_ids: true };
        let resource = [("resource", "doc:Q3 plan"), ("relation", "some")];
        for (subject, expected) in [
            ("string:Sales North", r#"string:"Sales North""#),
            ("string:Sales, North; #5 [old]", r#"string:"Sales, North; #5 [old]""#),
            ("timestamp:03.04.2030 18:00", r#"timestamp:"2030-04-03T18:00:00Z""#),
            ("user:Bo Lee", "user:Bo Lee"),
            ("user:urn:bo", "user:urn:bo"),
            ("group:Sales North#member", "group:Sales North#member"),
        ] {
            let (of, id) = subject.split_once(':').expect(subject);
            for parts in [&[("subject", subject)][..], &[("subject_type", of), ("subject_id", id)]] {
                let found = read_by(rules, &[&resource[..], parts].concat());
                assert_eq!(found, Ok(format!("doc:Q3 plan#some@{expected}")), "{parts:?}");
            }
        }
        for (subject, problem) in [
            ("timestamp:12/31/2030 18:00", "not in the order"),
            ("int:1 000", "a whole number"),
            ("user: Bo", "is not valid"),
            ("user:Bo # left", "is not valid"),
            ("Bo Lee", "is not a subject"),
        ] {
            let error = read_by(rules, &[&resource[..], &[("subject", subject)]].concat()).expect_err(subject);
            assert!(error.contains(problem), "{subject}: {error}");
        }
        let error =
            read(&[("resource", "doc:1"), ("relation", "some"), ("subject", "user:Bo Lee")]).expect_err("plain");
        assert!(error.contains("--escape"), "{error}");
    }
}
