//! Checks that the names in a request exist in a schema, and that a tuple may be written under it.
//!
//! No stored data is read. Names and ids are valid by construction, so the only ids that are checked here are those
//! that encode the value of an attribute.

use super::{AllowedSubject, AttributeType, Definition, InvalidTuples, Member, Relation, Schema, TypeRestriction};
use crate::caveat::{CaveatContext, ValueType};
use crate::model::{
    CaveatName, CaveatUse, Error, ErrorCode, Qualifiers, RelationName, SubjectFilter, SubjectRef,
    SubjectRelationFilter, Tuple, TupleFilter, TupleKey, TypeName,
};

impl Schema {
    /// Whether `tuple` may be written under this schema. The relation must allow its subject with exactly its caveat
    /// and expiration, and its stored context must have the types of the caveat's parameters.
    pub fn check_tuple(&self, tuple: &Tuple) -> Result<(), Error> {
        let (definition, relation) = self.relation_of(&tuple.key)?;
        self.check_exactly(tuple, definition, relation)
    }

    /// Whether `tuple` may be deleted under this schema. Without a caveat, its qualifiers do not matter, since a delete
    /// removes the tuple whatever they are. With a caveat, it is checked like a write, as in SpiceDB.
    pub fn check_deletion(&self, tuple: &Tuple) -> Result<(), Error> {
        let (definition, relation) = self.relation_of(&tuple.key)?;
        if tuple.qualifiers.caveat.is_some() {
            return self.check_exactly(tuple, definition, relation);
        }
        if AllowedSubject::of(&tuple.key.subject).is_some_and(|kind| relation.allows(&kind)) {
            return Ok(());
        }
        Err(wrong_subject(definition, tuple, relation))
    }

    /// The relation of `key`, if everything that `key` names exists.
    fn relation_of(&self, key: &TupleKey) -> Result<(&Definition, &Relation), Error> {
        if key.resource.object_id.is_wildcard() {
            let message = "the resource of a relationship cannot be the wildcard `*`";
            return Err(Error::new(ErrorCode::InvalidArgument, message).with("field", "resource.object_id"));
        }
        let resource = self.known_definition(&key.resource.object_type)?;
        let member = self.known_member(resource, &key.relation)?;
        if let Some(attribute) = member.attribute() {
            check_value(key, attribute)?;
        }
        self.check_subject(&key.subject)?;
        match member.written() {
            None => Err(self.written_to_permission(&resource.name, &key.relation)),
            Some(relation) => Ok((resource, relation)),
        }
    }

    /// Whether the schema allows no expiration anywhere, although its language could. OpenFGA's has none.
    fn lacks_expirations(&self) -> bool {
        let members = self.definitions.values().flat_map(|definition| definition.members.values());
        let mut allowed = members.filter_map(Member::written).flat_map(|relation| &relation.allowed);
        self.invalid_tuples == InvalidTuples::Never && !allowed.any(|allowed| allowed.expires)
    }

    fn check_exactly(&self, tuple: &Tuple, definition: &Definition, relation: &Relation) -> Result<(), Error> {
        // An invalid subject or caveat name is never allowed.
        if !wanted(tuple).is_some_and(|wanted| relation.allows_exactly(&wanted)) {
            let mut error = wrong_subject(definition, tuple, relation);
            if tuple.qualifiers.expires_at.is_some() && self.lacks_expirations() {
                error.message += "; an expiration needs the line `use expiration` at the top of the schema, and `with \
                                  expiration` in the relation";
            } else if tuple.qualifiers.expires_at.is_none() && relation.allowed.iter().all(|allowed| allowed.expires) {
                error.message +=
                    "; add an expiration, in a table under expires_at, in text as `[expiration:2030-01-01T00:00:00Z]`";
            }
            return Err(error);
        }
        match &tuple.qualifiers.caveat {
            None => Ok(()),
            Some(caveat) => self.check_context(caveat),
        }
    }

    fn check_context(&self, caveat: &CaveatUse) -> Result<(), Error> {
        let Some(definition) = self.caveats.get(caveat.name.as_str()) else {
            let kind = if self.outline.is_model { "condition" } else { "caveat" };
            let message = format!("{kind} `{}` not found", caveat.name);
            return Err(Error::new(ErrorCode::UnknownCaveat, message).with("caveat_name", &caveat.name));
        };
        if caveat.context_json.is_empty() {
            return Ok(());
        }
        let context = CaveatContext::from_json_text(&caveat.context_json)
            .map_err(|error| Error::new(ErrorCode::InvalidArgument, error.to_string()))?;
        Ok(definition.check_context(&context)?)
    }

    /// Whether the stored context of a relationship's caveat keeps it from counting.
    pub fn is_void(&self, qualifiers: &Qualifiers) -> bool {
        let Some(CaveatUse { name, context_json }) = &qualifiers.caveat else { return false };
        let stored = CaveatContext::from_json_text(context_json).ok();
        self.caveats.get(name.as_str()).zip(stored).is_some_and(|(caveat, stored)| caveat.is_void(&stored))
    }

    /// Whether `definition` has the relation or permission `name`.
    pub fn check_member(&self, definition: &TypeName, name: &RelationName) -> Result<(), Error> {
        self.known_member(self.known_definition(definition)?, name).map(drop)
    }

    /// Whether the types and relations that `filter` names exist and can have relationships, unlike permissions. A
    /// relation without a resource type is not checked, since any definition may have it.
    pub fn check_filter(&self, filter: &TupleFilter) -> Result<(), Error> {
        if let Some(resource_type) = &filter.resource_type {
            let definition = self.known_definition(resource_type)?;
            if let Some(relation) = &filter.relation
                && self.known_member(definition, relation)?.written().is_none()
            {
                return Err(self.filtered_by_permission(&definition.name, relation));
            }
        }
        if let Some(SubjectFilter { subject_type, subject_id: _, relation }) = &filter.subject {
            let definition = self.known_definition(subject_type)?;
            match relation {
                SubjectRelationFilter::Any | SubjectRelationFilter::Direct | SubjectRelationFilter::Concrete => {}
                SubjectRelationFilter::Relation(name) => {
                    self.known_member(definition, name)?;
                }
            }
        }
        self.check_filter_value(filter)
    }

    /// Whether the value of an attribute that `filter` names is spelled as values are stored. Otherwise a deletion would
    /// find nothing, and a precondition that forbids the value would always hold.
    pub fn check_filter_value(&self, filter: &TupleFilter) -> Result<(), Error> {
        let Some(SubjectFilter { subject_type, subject_id: Some(id), .. }) = &filter.subject else { return Ok(()) };
        let Some(of) = ValueType::of_name(subject_type.as_str()).filter(|_| self.outline.uses_attributes) else {
            return Ok(());
        };
        let named = filter.resource_type.as_ref().zip(filter.relation.as_ref());
        let attribute = named.and_then(|(definition, name)| self.attribute(definition.as_str(), name.as_str()));
        let problem = match (attribute, of.check(id.as_str())) {
            (Some(attribute), _) if attribute.value != of => format!("the attribute has type `{attribute}`"),
            (_, Err(error)) => error.to_string(),
            (_, Ok(())) => return Ok(()),
        };
        let message = format!("the relationship filter names `{of}:{id}`, which nothing can match: {problem}");
        Err(Error::new(ErrorCode::InvalidFilter, message).with("subject_type", subject_type))
    }

    fn check_subject(&self, subject: &SubjectRef) -> Result<(), Error> {
        let definition = self.known_definition(&subject.object.object_type)?;
        match &subject.relation {
            None => Ok(()),
            Some(relation) => self.known_member(definition, relation).map(drop),
        }
    }

    fn known_definition(&self, name: &TypeName) -> Result<&Definition, Error> {
        self.definitions.get(name).ok_or_else(|| {
            let kind = if self.outline.is_model { "type" } else { "object definition" };
            Error::new(ErrorCode::UnknownDefinition, format!("{kind} `{name}` not found")).with("definition_name", name)
        })
    }

    fn known_member<'a>(&self, definition: &'a Definition, name: &RelationName) -> Result<&'a Member, Error> {
        definition.members.get(name).ok_or_else(|| {
            let message = if self.outline.is_model {
                format!("relation `{name}` not found on type `{}`", definition.name)
            } else {
                format!("relation/permission `{name}` not found under definition `{}`", definition.name)
            };
            Error::new(ErrorCode::UnknownRelation, message)
                .with("definition_name", &definition.name)
                .with("relation_or_permission_name", name)
        })
    }

    fn written_to_permission(&self, definition: &TypeName, name: &RelationName) -> Error {
        let message = if self.outline.is_model {
            format!(
                "cannot write a tuple to relation `{name}` of type `{definition}`, which has no directly related types: \
                 write to a relation that it is defined by"
            )
        } else {
            format!(
                "cannot write a relationship to permission `{name}` under definition `{definition}`: write to one of its \
                 relations"
            )
        };
        Error::new(ErrorCode::CannotUpdatePermission, message)
            .with("definition_name", definition)
            .with("permission_name", name)
    }

    fn filtered_by_permission(&self, definition: &TypeName, name: &RelationName) -> Error {
        let message = if self.outline.is_model {
            format!(
                "the filter names relation `{name}` of type `{definition}`, which has no directly related types, and so no \
                 tuples"
            )
        } else {
            format!("the relationship filter names `{name}`, which is a permission of `{definition}`; name a relation")
        };
        Error::new(ErrorCode::InvalidFilter, message).with("definition_name", definition).with("permission_name", name)
    }
}

/// Whether the subject of `key` is a value of the attribute, in its one spelling.
fn check_value(key: &TupleKey, attribute: AttributeType) -> Result<(), Error> {
    let TupleKey { resource, relation, subject } = key;
    let definition = &resource.object_type;
    let value = attribute.value;
    let is_of_type = subject.object.object_type.as_str() == value.name() && subject.relation.is_none();
    let error = if !is_of_type || subject.is_wildcard() {
        let message = format!(
            "attribute `{definition}#{relation}` has type `{attribute}`: its subject is `{value}:` and a value, not \
             `{subject}`"
        );
        Error::new(ErrorCode::InvalidSubjectType, message).with("subject_type", &subject.object.object_type)
    } else if let Err(error) = value.check(subject.object.object_id.as_str()) {
        Error::new(ErrorCode::InvalidArgument, format!("in `{key}`: {error}")).with("field", "subject.object.object_id")
    } else {
        return Ok(());
    };
    Err(error.with("definition_name", definition).with("relation_name", relation))
}

/// What a relation must allow for `tuple` to be written; `None` if no relation can.
fn wanted(tuple: &Tuple) -> Option<TypeRestriction> {
    let caveat = match &tuple.qualifiers.caveat {
        None => None,
        Some(caveat) => Some(CaveatName::new(&caveat.name).ok()?),
    };
    let expires = tuple.qualifiers.expires_at.is_some();
    Some(TypeRestriction { subject: AllowedSubject::of(&tuple.key.subject)?, caveat, expires })
}

fn wrong_subject(definition: &Definition, tuple: &Tuple, relation: &Relation) -> Error {
    const SHOWN: usize = 8;
    let mut list = relation.allowed.iter().take(SHOWN).map(|a| format!("`{a}`")).collect::<Vec<_>>().join(", ");
    if relation.allowed.len() > SHOWN {
        list.push_str(", …");
    }
    let kind = wanted(tuple).map_or_else(|| tuple.key.subject.to_string(), |wanted| wanted.to_string());
    let name = &tuple.key.relation;
    let message =
        format!("subjects of type `{kind}` are not allowed on relation `{}#{name}`; it allows {list}", definition.name);
    let error = Error::new(ErrorCode::InvalidSubjectType, message)
        .with("definition_name", &definition.name)
        .with("relation_name", name)
        .with("subject_type", kind);
    let caveats = missing_caveats(tuple, relation);
    if caveats.is_empty() { error } else { error.with("allowed_caveats", caveats.join(",")) }
}

/// The caveats with which `tuple`, which has none, would be allowed.
fn missing_caveats<'a>(tuple: &Tuple, relation: &'a Relation) -> Vec<&'a str> {
    let (Some(kind), None) = (AllowedSubject::of(&tuple.key.subject), &tuple.qualifiers.caveat) else {
        return Vec::new();
    };
    // SpiceDB does not list the missing caveats for wildcards.
    if tuple.key.subject.is_wildcard() {
        return Vec::new();
    }
    let expires = tuple.qualifiers.expires_at.is_some();
    let fitting = relation.allowed.iter().filter(|allowed| allowed.subject == kind && allowed.expires == expires);
    fitting.filter_map(|allowed| allowed.caveat.as_ref()).map(CaveatName::as_str).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ObjectId, ObjectRef, TimestampMs};
    use crate::schema::spicedb;

    const SCHEMA: &str = "
        use expiration
        caveat odd(num int) { num % 2 == 1 }
        caveat even(num int) { num % 2 == 0 }
        definition user {}
        definition team {
            relation member: user | team#member
            permission everyone = member
        }
        definition doc {
            relation viewer: user | user:* | team#member
            relation owner: user
            relation public: user:*
            relation shy: user with odd | user with expiration | user:* with odd and expiration
            relation both: user | user with odd
            permission view = viewer + owner
        }";

    fn schema() -> Schema {
        spicedb::parse(SCHEMA).expect("a valid schema")
    }

    fn subject(text: &str) -> SubjectRef {
        let (object, relation) = text.split_once('#').unwrap_or((text, ""));
        let (object_type, id) = object.split_once(':').expect("type:id");
        SubjectRef::new(object_type, id, relation).expect("a valid subject")
    }

    fn name(text: &str) -> RelationName {
        RelationName::new(text).expect("a valid name")
    }

    #[test]
    fn tuples_are_validated_like_spicedb_validates_them() {
        use ErrorCode::{
            CannotUpdatePermission, InvalidArgument, InvalidSubjectType, UnknownDefinition, UnknownRelation,
        };
        let cases: &[(&str, &str, &str, Option<ErrorCode>)] = &[
            ("doc:1", "viewer", "user:a", None),
            ("doc:1", "viewer", "user:*", None),
            ("doc:1", "viewer", "team:a#member", None),
            ("doc:1", "public", "user:*", None),
            ("doc:1", "public", "user:a", Some(InvalidSubjectType)),
            ("doc:1", "owner", "user:*", Some(InvalidSubjectType)),
            ("doc:1", "viewer", "team:a", Some(InvalidSubjectType)),
            ("doc:1", "viewer", "team:*#member", Some(InvalidSubjectType)),
            ("doc:1", "viewer", "team:a#everyone", Some(InvalidSubjectType)),
            ("doc:1", "view", "user:a", Some(CannotUpdatePermission)),
            ("doc:1", "absent", "user:a", Some(UnknownRelation)),
            ("doc:1", "viewer", "team:a#absent", Some(UnknownRelation)),
            ("doc:1", "viewer", "robot:a", Some(UnknownDefinition)),
            ("file:1", "viewer", "user:a", Some(UnknownDefinition)),
            ("doc:*", "viewer", "user:a", Some(InvalidArgument)),
        ];
        for (resource, relation, who, expected) in cases {
            let resource = subject(resource).object;
            let key = TupleKey { resource, relation: name(relation), subject: subject(who) };
            let tuple = Tuple::unqualified(key);
            let code = |result: Result<(), Error>| result.err().map(|error| error.code);
            assert_eq!(code(schema().check_tuple(&tuple)), *expected, "{}", tuple.key);
            assert_eq!(code(schema().check_deletion(&tuple)), *expected, "{}", tuple.key);
        }
    }

    fn qualified(relation: &str, who: &str, caveat: Option<(&str, &str)>, expires: bool) -> Tuple {
        let resource = ObjectRef::new("doc", "1").expect("valid");
        let caveat = caveat.map(|(name, json)| CaveatUse { name: name.to_owned(), context_json: json.to_owned() });
        let expires_at = expires.then_some(TimestampMs(1));
        Tuple {
            key: TupleKey { resource, relation: name(relation), subject: subject(who) },
            qualifiers: Qualifiers { caveat, expires_at },
        }
    }

    #[test]
    fn caveat_and_expiration_must_be_exactly_those_that_are_allowed() {
        use ErrorCode::{CaveatParameterType, InvalidArgument, InvalidSubjectType};
        // The relation, the subject, the caveat, whether it expires; what a write and what a delete says.
        type Case<'a> = (&'a str, &'a str, Option<(&'a str, &'a str)>, bool, Option<ErrorCode>, Option<ErrorCode>);
        let cases: &[Case<'_>] = &[
            ("shy", "user:a", None, false, Some(InvalidSubjectType), None),
            ("shy", "user:a", Some(("odd", "")), false, None, None),
            ("shy", "user:a", Some(("odd", "{}")), false, None, None),
            ("shy", "user:a", Some(("even", "")), false, Some(InvalidSubjectType), Some(InvalidSubjectType)),
            ("shy", "user:a", Some(("absent", "")), false, Some(InvalidSubjectType), Some(InvalidSubjectType)),
            ("shy", "user:a", Some(("not a name", "")), false, Some(InvalidSubjectType), Some(InvalidSubjectType)),
            ("shy", "user:a", None, true, None, None),
            ("shy", "user:a", Some(("odd", "")), true, Some(InvalidSubjectType), Some(InvalidSubjectType)),
            ("shy", "user:*", Some(("odd", "")), true, None, None),
            ("shy", "user:*", Some(("odd", "")), false, Some(InvalidSubjectType), Some(InvalidSubjectType)),
            ("shy", "user:*", None, false, Some(InvalidSubjectType), None),
            ("owner", "user:a", Some(("odd", "")), false, Some(InvalidSubjectType), Some(InvalidSubjectType)),
            ("owner", "user:a", None, true, Some(InvalidSubjectType), None),
            ("both", "user:a", None, false, None, None),
            ("both", "user:a", Some(("odd", r#"{"num":3}"#)), false, None, None),
            (
                "both",
                "user:a",
                Some(("odd", r#"{"num":"x"}"#)),
                false,
                Some(CaveatParameterType),
                Some(CaveatParameterType),
            ),
            (
                "both",
                "user:a",
                Some(("odd", r#"{"bad":3}"#)),
                false,
                Some(CaveatParameterType),
                Some(CaveatParameterType),
            ),
            ("both", "user:a", Some(("odd", "[1]")), false, Some(InvalidArgument), Some(InvalidArgument)),
        ];
        for (relation, who, caveat, expires, write, delete) in cases {
            let tuple = qualified(relation, who, *caveat, *expires);
            let code = |result: Result<(), Error>| result.err().map(|error| error.code);
            assert_eq!(code(schema().check_tuple(&tuple)), *write, "write {tuple:?}");
            assert_eq!(code(schema().check_deletion(&tuple)), *delete, "delete {tuple:?}");
        }
    }

    #[test]
    fn error_details_name_the_definition_and_relation() {
        let key = |relation: &str, who: &str| TupleKey {
            resource: ObjectRef::new("doc", "1").expect("valid"),
            relation: name(relation),
            subject: subject(who),
        };
        let details = |relation: &str, who: &str| {
            let error = schema().check_tuple(&Tuple::unqualified(key(relation, who))).expect_err("refused");
            error.details.into_iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            details("owner", "team:a#member"),
            "definition_name=doc relation_name=owner subject_type=team#member"
        );
        assert_eq!(details("view", "user:a"), "definition_name=doc permission_name=view");
        assert_eq!(details("absent", "user:a"), "definition_name=doc relation_or_permission_name=absent");
        assert_eq!(details("owner", "robot:a"), "definition_name=robot");
        assert_eq!(
            details("shy", "user:a"),
            "definition_name=doc relation_name=shy subject_type=user allowed_caveats=odd"
        );
        let error = schema().check_tuple(&Tuple::unqualified(key("owner", "team:a#member"))).expect_err("refused");
        assert!(error.message.contains("`team#member`") && error.message.contains("`doc#owner`"), "{error}");
    }

    #[test]
    fn filters_may_only_name_what_exists() {
        use ErrorCode::{InvalidFilter, UnknownDefinition, UnknownRelation};
        let filter = |resource: &str, relation: &str, subject_type: &str, subject_relation: &str| TupleFilter {
            resource_type: (!resource.is_empty()).then(|| TypeName::new(resource).expect("valid")),
            relation: (!relation.is_empty()).then(|| name(relation)),
            subject: (!subject_type.is_empty()).then(|| SubjectFilter {
                subject_type: TypeName::new(subject_type).expect("valid"),
                subject_id: Some(ObjectId::wildcard()),
                relation: match subject_relation {
                    "" => SubjectRelationFilter::Any,
                    "..." => SubjectRelationFilter::Direct,
                    other => SubjectRelationFilter::Relation(name(other)),
                },
            }),
            ..TupleFilter::default()
        };
        let cases = [
            (filter("", "", "", ""), None),
            (filter("doc", "", "", ""), None),
            (filter("doc", "viewer", "team", "member"), None),
            (filter("", "absent", "user", "..."), None),
            (filter("file", "", "", ""), Some(UnknownDefinition)),
            (filter("doc", "absent", "", ""), Some(UnknownRelation)),
            (filter("doc", "", "robot", ""), Some(UnknownDefinition)),
            (filter("", "", "team", "absent"), Some(UnknownRelation)),
            // Relationships are never of a permission, but their subjects may be.
            (filter("doc", "view", "", ""), Some(InvalidFilter)),
            (filter("doc", "viewer", "doc", "view"), None),
        ];
        for (filter, expected) in cases {
            assert_eq!(schema().check_filter(&filter).err().map(|e| e.code), expected, "{filter:?}");
        }
    }
}
