//! Converts relationships and their parts from messages and to them. Refuses messages that break the protocol's own
//! rules.

use prost::Message as _;
use prost_types::Timestamp;
use quorate_core::caveat::to_stored_form;
use quorate_core::model::{
    CaveatUse, Error, ErrorCode, Language, ObjectId, ObjectRef, Qualifiers, RelationName, SubjectRef, TimestampMs,
    Tuple, TupleKey, limits,
};
use quorate_wire::authzed::v1 as wire;

use crate::json::{from_json_text, to_json_text};

fn invalid(message: &str) -> Error {
    Error::new(ErrorCode::InvalidArgument, message)
}

/// Refuses an empty field by its name. The rules for names would not say which field is missing.
pub(crate) fn required<'t>(field: &str, text: &'t str) -> Result<&'t str, Error> {
    if text.is_empty() { Err(invalid(&format!("{field} is required"))) } else { Ok(text) }
}

/// The permission of a request about a store of this language.
pub fn to_permission(language: Language, permission: &str) -> Result<RelationName, Error> {
    Ok(RelationName::of(language, required("permission", permission)?)?)
}

/// The resource of a request about a store of this language: one object.
pub fn to_resource(language: Language, resource: Option<wire::ObjectReference>) -> Result<ObjectRef, Error> {
    to_resource_like(language, resource.as_ref(), None)
}

/// The same for one of many resources. Shares the type with the `last` one if it is the same: comparing a name costs
/// less than checking and copying it.
pub(crate) fn to_resource_like(
    language: Language,
    resource: Option<&wire::ObjectReference>,
    last: Option<&ObjectRef>,
) -> Result<ObjectRef, Error> {
    let resource = resource.ok_or_else(|| invalid("resource is required"))?;
    let object_type = required("resource.object_type", &resource.object_type)?;
    let object_id = required("resource.object_id", &resource.object_id)?;
    let resource = match last.filter(|last| last.object_type.as_str() == object_type) {
        Some(ObjectRef { object_type, .. }) => {
            ObjectRef { object_type: object_type.clone(), object_id: ObjectId::of(language, object_id)? }
        }
        None => ObjectRef::of(language, object_type, object_id)?,
    };
    if resource.object_id.is_wildcard() {
        return Err(invalid("the resource is a wildcard; name one object"));
    }
    Ok(resource)
}

/// The subject of a request: a single one, or the wildcard of a type.
pub fn to_subject(language: Language, subject: Option<wire::SubjectReference>) -> Result<SubjectRef, Error> {
    to_subject_like(language, subject.as_ref(), None)
}

/// The same for one of many subjects: see [`to_resource_like`].
pub(crate) fn to_subject_like(
    language: Language,
    subject: Option<&wire::SubjectReference>,
    last: Option<&SubjectRef>,
) -> Result<SubjectRef, Error> {
    let subject = subject.ok_or_else(|| invalid("subject is required"))?;
    let object = subject.object.as_ref().ok_or_else(|| invalid("subject.object is required"))?;
    let is_last = |last: &&SubjectRef| {
        last.object.object_id.as_str() == object.object_id
            && last.object.object_type.as_str() == object.object_type
            && last.relation.as_ref().map_or("", RelationName::as_str) == subject.optional_relation
    };
    if let Some(last) = last.filter(is_last) {
        return Ok(last.clone());
    }
    let object_type = required("subject.object.object_type", &object.object_type)?;
    let object_id = required("subject.object.object_id", &object.object_id)?;
    let subject = SubjectRef::of(language, object_type, object_id, &subject.optional_relation).map_err(|error| {
        let mut error = Error::from(error);
        let of = quorate_core::caveat::ValueType::of_name(object_type).filter(|_| language == Language::Spicedb);
        if let Some(wrong) = of.and_then(|of| of.check(object_id).err()) {
            error.message = format!("{}; if this is the value of an attribute, {wrong}", error.message);
        }
        error
    })?;
    if subject.is_wildcard() && subject.relation.is_some() {
        return Err(invalid("the subject is a wildcard with a relation; leave one of them out"));
    }
    Ok(subject)
}

/// A relationship for a store of this language, in the form in which it is stored.
pub fn to_tuple(language: Language, relationship: Option<wire::Relationship>) -> Result<Tuple, Error> {
    let relationship = relationship.ok_or_else(|| invalid("relationship is required"))?;
    let key = TupleKey {
        resource: to_resource(language, relationship.resource)?,
        relation: RelationName::of(language, required("relation", &relationship.relation)?)?,
        subject: to_subject(language, relationship.subject)?,
    };
    let mut tuple = qualified(key, relationship.optional_caveat, relationship.optional_expires_at)?;
    if let Some(caveat) = &mut tuple.qualifiers.caveat {
        to_stored_form(&mut caveat.context_json);
    }
    Ok(tuple)
}

/// A relationship that a node has stored. Its names may be of any schema language.
pub fn to_stored_tuple(relationship: wire::Relationship) -> Result<Tuple, Error> {
    let wire::Relationship { resource, relation, subject, optional_caveat, optional_expires_at } = relationship;
    let resource = resource.unwrap_or_default();
    let subject = subject.unwrap_or_default();
    let of_subject = subject.object.unwrap_or_default();
    let key = TupleKey {
        resource: ObjectRef::kept(&resource.object_type, &resource.object_id)?,
        relation: RelationName::kept(&relation)?,
        subject: SubjectRef::kept(&of_subject.object_type, &of_subject.object_id, &subject.optional_relation)?,
    };
    qualified(key, optional_caveat, optional_expires_at)
}

fn qualified(
    key: TupleKey,
    caveat: Option<wire::ContextualizedCaveat>,
    expires_at: Option<Timestamp>,
) -> Result<Tuple, Error> {
    let caveat = caveat.map(|caveat| to_caveat(&key, caveat)).transpose()?;
    Ok(Tuple { key, qualifiers: Qualifiers { caveat, expires_at: expires_at.map(to_timestamp).transpose()? } })
}

fn to_caveat(key: &TupleKey, caveat: wire::ContextualizedCaveat) -> Result<CaveatUse, Error> {
    // Dropping the caveat would turn a condition into an unconditional grant.
    if caveat.caveat_name.is_empty() {
        return Err(invalid("optional_caveat.caveat_name is empty; name the caveat, or leave optional_caveat out"));
    }
    let bytes = caveat.encoded_len();
    let max_bytes = limits::RELATIONSHIP_CONTEXT_BYTES;
    if bytes > max_bytes {
        let message = format!(
            "provided relationship `{key}` exceeded maximum allowed caveat size of {max_bytes}: it has {bytes} bytes"
        );
        return Err(Error::new(ErrorCode::RelationshipContextTooLarge, message)
            .with("relationship", key)
            .with("max_allowed_size", max_bytes)
            .with("context_size", bytes));
    }
    // An object without fields means the same as no object.
    let context = caveat.context.filter(|context| !context.fields.is_empty());
    Ok(CaveatUse { context_json: to_json_text(context.as_ref())?, name: caveat.caveat_name })
}

/// Reads a time in whole milliseconds. Fractions are cut off, so that nothing lasts longer than requested. Times in the
/// past are allowed, as in SpiceDB, and those before 1970 become 1970. Times after the year 9999 are refused: the
/// protocol has no such timestamps, and they have no JSON.
pub fn to_timestamp(timestamp: Timestamp) -> Result<TimestampMs, Error> {
    const END_MILLIS: i128 = 253_402_300_800_000;
    let millis = i128::from(timestamp.seconds) * 1000 + i128::from(timestamp.nanos.div_euclid(1_000_000));
    match u64::try_from(millis.max(0)) {
        Ok(stored) if millis < END_MILLIS => Ok(TimestampMs(stored)),
        Ok(_) | Err(_) => {
            Err(invalid("optional_expires_at is after the year 9999; leave it out if the relationship never expires"))
        }
    }
}

pub fn from_object(object: &ObjectRef) -> wire::ObjectReference {
    wire::ObjectReference { object_type: object.object_type.to_string(), object_id: object.object_id.to_string() }
}

pub fn from_subject(subject: &SubjectRef) -> wire::SubjectReference {
    wire::SubjectReference {
        object: Some(from_object(&subject.object)),
        optional_relation: subject.relation.as_ref().map(ToString::to_string).unwrap_or_default(),
    }
}

/// As in SpiceDB, a caveat without a context has an empty one.
fn from_caveat(caveat: &CaveatUse) -> wire::ContextualizedCaveat {
    let context = from_json_text(&caveat.context_json).unwrap_or_default();
    wire::ContextualizedCaveat { caveat_name: caveat.name.clone(), context: Some(context) }
}

/// The message of a time.
///
/// # Panics
/// Never.
pub fn from_timestamp(TimestampMs(millis): TimestampMs) -> Timestamp {
    let nanos = (millis % 1000) * 1_000_000;
    Timestamp {
        seconds: i64::try_from(millis / 1000).unwrap_or(i64::MAX),
        nanos: i32::try_from(nanos).expect("below a thousand million"),
    }
}

pub fn from_tuple(tuple: &Tuple) -> wire::Relationship {
    wire::Relationship {
        resource: Some(from_object(&tuple.key.resource)),
        relation: tuple.key.relation.to_string(),
        subject: Some(from_subject(&tuple.key.subject)),
        optional_caveat: tuple.qualifiers.caveat.as_ref().map(from_caveat),
        optional_expires_at: tuple.qualifiers.expires_at.map(from_timestamp),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPICEDB: Language = Language::Spicedb;

    fn object(object_type: &str, object_id: &str) -> Option<wire::ObjectReference> {
        Some(wire::ObjectReference { object_type: object_type.to_owned(), object_id: object_id.to_owned() })
    }

    fn subject(id: &str, relation: &str) -> Option<wire::SubjectReference> {
        Some(wire::SubjectReference { object: object("user", id), optional_relation: relation.to_owned() })
    }

    fn relationship() -> wire::Relationship {
        wire::Relationship {
            resource: object("document", "a"),
            relation: "viewer".to_owned(),
            subject: subject("b", ""),
            optional_caveat: None,
            optional_expires_at: None,
        }
    }

    #[test]
    fn a_missing_field_is_reported_by_name() {
        type Spoil = fn(&mut wire::Relationship);
        let missing: [(Spoil, &str); 5] = [
            (|it| it.resource = object("", "a"), "resource.object_type is required"),
            (|it| it.resource = object("document", ""), "resource.object_id is required"),
            (|it| it.relation = String::new(), "relation is required"),
            (|it| it.subject = subject("", ""), "subject.object.object_id is required"),
            (|it| it.subject = None, "subject is required"),
        ];
        for (change, message) in missing {
            let mut relationship = relationship();
            change(&mut relationship);
            assert_eq!(to_tuple(SPICEDB, Some(relationship)).expect_err(message).message, message);
        }
        assert_eq!(to_permission(SPICEDB, "").expect_err("missing").message, "permission is required");
    }

    #[test]
    fn malformed_relationships_are_refused() {
        let refused: [fn(&mut wire::Relationship); 7] = [
            |it| it.resource = None,
            |it| it.resource = object("document", "*"),
            |it| it.resource = object("document", ""),
            |it| it.relation = String::new(),
            |it| it.subject = None,
            |it| it.subject = Some(wire::SubjectReference::default()),
            |it| it.subject = subject("*", "member"),
        ];
        for (number, change) in refused.into_iter().enumerate() {
            let mut relationship = relationship();
            change(&mut relationship);
            let error = to_tuple(SPICEDB, Some(relationship)).expect_err("malformed");
            assert_eq!(error.code, ErrorCode::InvalidArgument, "case {number}");
        }
        assert_eq!(to_tuple(SPICEDB, None).expect_err("absent").code, ErrorCode::InvalidArgument);
    }

    #[test]
    fn names_of_stored_relationships_are_not_validated() {
        let mut odd = relationship();
        let mut none = relationship();
        odd.resource = object("Ship", "a@b c");
        none.subject = None;
        assert!(to_tuple(SPICEDB, Some(odd.clone())).is_err());
        let mut mail = relationship();
        mail.subject = subject("anne@example.com", "");
        assert!(to_tuple(SPICEDB, Some(mail.clone())).is_err());
        let written = to_tuple(Language::Openfga, Some(mail)).expect("its ids can be anything");
        assert_eq!(written.key.to_string(), "document:a#viewer@user:anne@example.com");
        let stored = to_stored_tuple(odd.clone()).expect("it is stored so");
        assert_eq!(from_tuple(&stored).resource, odd.resource);
        assert!(to_stored_tuple(none).is_err());
    }

    #[test]
    fn qualifiers_are_converted_and_never_dropped() {
        let caveat = |name: &str| Some(wire::ContextualizedCaveat { caveat_name: name.to_owned(), context: None });
        let mut given = relationship();
        given.optional_caveat = caveat("on_weekdays");
        given.optional_expires_at = Some(Timestamp { seconds: 2, nanos: 500_000_000 });
        let tuple = to_tuple(SPICEDB, Some(given)).expect("valid");
        assert_eq!(tuple.key.to_string(), "document:a#viewer@user:b");
        assert_eq!(tuple.qualifiers.caveat.expect("kept").name, "on_weekdays");
        assert_eq!(tuple.qualifiers.expires_at, Some(TimestampMs(2500)));

        let mut unnamed = relationship();
        unnamed.optional_caveat = caveat("");
        assert_eq!(to_tuple(SPICEDB, Some(unnamed)).expect_err("a caveat of no name").code, ErrorCode::InvalidArgument);
    }

    #[test]
    fn times_are_cut_to_milliseconds_and_never_made_later() {
        let cases = [
            ((2, 500_999_999), 2500),
            ((0, 0), 0),
            ((-5, 0), 0),
            ((-1, 1_999_999_999), 999),
            ((2, -1), 1999),
            ((253_402_300_799, 999_999_999), 253_402_300_799_999),
            ((i64::MIN, i32::MIN), 0),
        ];
        for ((seconds, nanos), expected) in cases {
            assert_eq!(to_timestamp(Timestamp { seconds, nanos }), Ok(TimestampMs(expected)), "{seconds} {nanos}");
        }
        for (seconds, nanos) in [(253_402_300_800, 0), (253_402_300_799, i32::MAX), (i64::MAX, i32::MAX)] {
            let refused = to_timestamp(Timestamp { seconds, nanos }).expect_err("no such time");
            assert_eq!(refused.code, ErrorCode::InvalidArgument);
        }
    }

    #[test]
    fn a_stored_context_is_bounded_and_an_empty_one_is_none() {
        let with = |text: usize| {
            let value = prost_types::Value { kind: Some(prost_types::value::Kind::StringValue("x".repeat(text))) };
            let context = prost_types::Struct { fields: [("key".to_owned(), value)].into() };
            let caveat = wire::ContextualizedCaveat { caveat_name: "c".to_owned(), context: Some(context) };
            to_tuple(SPICEDB, Some(wire::Relationship { optional_caveat: Some(caveat), ..relationship() }))
        };
        assert!(with(24_900).is_ok());
        let error = with(25_000).expect_err("too large");
        assert_eq!(error.code, ErrorCode::RelationshipContextTooLarge);
        let names: Vec<_> = error.details.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, ["relationship", "max_allowed_size", "context_size"]);

        let empty = wire::ContextualizedCaveat { caveat_name: "c".to_owned(), context: Some(Default::default()) };
        let tuple = to_tuple(SPICEDB, Some(wire::Relationship { optional_caveat: Some(empty), ..relationship() }));
        assert_eq!(tuple.expect("valid").qualifiers.caveat.expect("kept").context_json, "");
    }

    #[test]
    fn a_caveat_without_a_context_has_an_empty_one() {
        let caveat = from_caveat(&CaveatUse { name: "c".to_owned(), context_json: String::new() });
        assert_eq!(caveat.context, Some(prost_types::Struct::default()));
    }
}
