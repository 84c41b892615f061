//! Objects and users as clients of OpenFGA write them: `type:id`, `type:*`, `type:id#relation`.
//!
//! The error messages are those of OpenFGA's servers.

use std::fmt;

use quorate_core::model::{NameError, ObjectId, ObjectRef, RelationName, SubjectRef, TupleKey, TypeName};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum InvalidName {
    User,
    UserWithoutType,
    Object,
    WildcardObject,
    Relation,
    /// It is longer than stored names may be.
    Name(NameError),
}

impl fmt::Display for InvalidName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::User => "the 'user' field is malformed",
            Self::UserWithoutType => {
                "the 'user' field must be an object (e.g. document:1) or an 'object#relation' or a typed wildcard (e.g. \
                 group:*)"
            }
            Self::Object => "invalid 'object' field format",
            Self::WildcardObject => "the 'object' field cannot reference a typed wildcard",
            Self::Relation => "the 'relation' field is malformed",
            Self::Name(error) => return error.fmt(f),
        })
    }
}

impl From<NameError> for InvalidName {
    fn from(error: NameError) -> Self {
        Self::Name(error)
    }
}

/// Parses the three texts of a tuple.
pub(super) fn key(object: &str, relation: &str, user: &str) -> Result<TupleKey, InvalidName> {
    // The order determines which error is reported if there are several.
    let subject = self::user(user)?;
    Ok(TupleKey { resource: self::object(object)?, relation: self::relation(relation)?, subject })
}

/// Parses `type:id`.
pub(super) fn object(text: &str) -> Result<ObjectRef, InvalidName> {
    let (of, id) = divide(text).ok_or(InvalidName::Object)?;
    if id == ObjectId::WILDCARD {
        return Err(InvalidName::WildcardObject);
    }
    Ok(ObjectRef::kept(of, id)?)
}

pub(super) fn relation(text: &str) -> Result<RelationName, InvalidName> {
    let fits = !text.is_empty() && !text.contains([':', '#', '@', ' ']) && !text.contains(char::is_control);
    if fits { Ok(RelationName::kept(text)?) } else { Err(InvalidName::Relation) }
}

/// Parses `type:id`, `type:*` or `type:id#relation`.
pub(super) fn user(text: &str) -> Result<SubjectRef, InvalidName> {
    let (object, relation) = match text.split_once('#') {
        Some((object, relation)) if !relation.contains(['#', ':', '*']) && !object.contains('*') => {
            (object, Some(self::relation(relation).map_err(|_| InvalidName::User)?))
        }
        Some(_) => return Err(InvalidName::User),
        None => (text, None),
    };
    match divide(object) {
        Some((of, id)) => Ok(SubjectRef { object: ObjectRef::kept(of, id)?, relation }),
        None if relation.is_none() && is_word(text) => Err(InvalidName::UserWithoutType),
        None => Err(InvalidName::User),
    }
}

fn divide(text: &str) -> Option<(&str, &str)> {
    let (of, id) = text.split_once(':')?;
    (is_word(of) && is_word(id)).then_some((of, id))
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && !text.contains([':', '#', ' ']) && !text.contains(char::is_control)
}

/// Parses `type:` or `type:id` into the type and the id, if there is one.
pub(super) fn part(text: &str) -> Result<(TypeName, Option<ObjectId>), InvalidName> {
    let (of, id) = text.split_once(':').unwrap_or((text, ""));
    let id = if id.is_empty() { None } else { Some(ObjectId::kept(id)?) };
    Ok((TypeName::kept(of)?, id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_an_object_a_userset_or_everyone() {
        for good in ["user:anne", "user:*", "group:x#member", "user:a@b.c", "user:a*b", "a/b:c|d"] {
            assert_eq!(user(good).expect(good).to_string(), good);
        }
        for word in ["anne", "*", "a@b.c"] {
            assert_eq!(user(word), Err(InvalidName::UserWithoutType), "{word}");
        }
        for bad in ["", ":a", "a:", "a:b:c", "a b:c", "a:b#", "a:b#c#d", "a#b", "a:*#b", "a:b#c:d", "a:\u{7}b", "a:b#*"]
        {
            assert_eq!(user(bad), Err(InvalidName::User), "{bad}");
        }
    }

    #[test]
    fn an_object_needs_a_type_and_an_id_and_is_no_wildcard() {
        assert_eq!(object("document:2021-budget").expect("valid").to_string(), "document:2021-budget");
        assert_eq!(object("document:*"), Err(InvalidName::WildcardObject));
        for bad in ["", "document", "document:", ":1", "document:1#viewer", "a:b:c"] {
            assert_eq!(object(bad), Err(InvalidName::Object), "{bad}");
        }
        assert!(matches!(object(&format!("a:{}", "b".repeat(2000))), Err(InvalidName::Name(_))));
        assert_eq!(key("document", "", "").expect_err("all three").to_string(), "the 'user' field is malformed");
    }

    #[test]
    fn a_filter_may_have_a_type_alone() {
        let (of, id) = part("document:").expect("valid");
        assert_eq!((of.as_str(), id), ("document", None));
        assert!(part(":1").is_err());
    }
}
