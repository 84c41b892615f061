//! Finds, from the schema alone, the relations that an enforcement point (a process, such as an edge, that answers
//! checks from its own copy of the data) must replicate for its *questions*: the permissions that it serves, such as
//! `document#view`. With all relationships of these relations, the point answers as a node does. An API key can limit
//! the questions and the number of its enforcement points.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;
use std::sync::Arc;

use super::dependencies::{TypeMember, known_definition, known_member, met_from};
use super::{Member, Schema};
use crate::model::{Error, ErrorCode, RelationName, TypeName, limits};

/// The permissions that can be asked for on the objects of a type. As text: `type#permission`, or `type` for all
/// relations and permissions. The text does not say which store is meant, so it can have the names of any language.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Question {
    pub definition: TypeName,
    /// Which relation or permission; `None` for all of them.
    pub member: Option<RelationName>,
}

impl FromStr for Question {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (definition, member) = match text.split_once('#') {
            Some((definition, member)) => (definition, Some(RelationName::of_any(member)?)),
            None => (text, None),
        };
        Ok(Self { definition: TypeName::of_any(definition)?, member })
    }
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.member {
            Some(member) => write!(f, "{}#{member}", self.definition),
            None => self.definition.fmt(f),
        }
    }
}

impl Question {
    /// Whether it asks for this relation or permission.
    pub fn covers(&self, definition: &TypeName, member: &RelationName) -> bool {
        self.definition == *definition && self.member.as_ref().is_none_or(|own| own == member)
    }
}

/// The relations whose relationships can affect an answer to one of `questions`, sorted by name. Fails if the schema
/// lacks the type or permission of a question.
pub fn stored_for(schema: &Schema, questions: &[Question]) -> Result<BTreeSet<(TypeName, RelationName)>, Error> {
    if questions.is_empty() {
        return Err(Error::new(ErrorCode::InvalidArgument, "a scope needs at least one type or permission"));
    }
    let mut starts: Vec<TypeMember<'_>> = Vec::new();
    for Question { definition, member } in questions {
        let known = known_definition(schema, definition.as_str())?;
        match member {
            Some(member) => starts.push((&known.name, known_member(known, member.as_str())?.0)),
            None => starts.extend(known.members.keys().map(|name| (&known.name, name))),
        }
    }
    let met = met_from(schema, starts.iter().copied());
    let is_written = |(definition, name): &TypeMember<'_>| {
        schema.member(definition.as_str(), name.as_str()).is_some_and(|member| Member::written(member).is_some())
    };
    let all = starts.into_iter().chain(met.found).chain(met.followed).filter(is_written);
    Ok(all.map(|(definition, name)| (definition.clone(), name.clone())).collect())
}

/// Like [`stored_for`], but ignores questions about what the schema lacks: a later schema may lack what an earlier one
/// had.
pub fn stored_for_known(schema: &Schema, questions: &[Question]) -> BTreeSet<(TypeName, RelationName)> {
    questions.iter().filter_map(|question| stored_for(schema, std::slice::from_ref(question)).ok()).flatten().collect()
}

// The limits that a key sets for enforcement points.

/// The limits that a key sets for enforcement points.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PointLimits {
    pub key: Arc<str>,
    /// The types that the questions of a point may be about; `None` for all.
    pub types: Option<Arc<[TypeName]>>,
    /// The most points that may be registered with the key; `None` if the key sets no limit.
    pub most: Option<NonZeroU32>,
}

impl PointLimits {
    /// Refuses too many questions, and questions about types that the key does not allow.
    pub fn check(&self, questions: &[Question]) -> Result<(), Error> {
        let count = questions.len();
        let limit = limits::POINT_QUESTIONS;
        let bytes: usize = questions.iter().map(|question| question.to_string().len()).sum();
        if !(1..=limit).contains(&count) || bytes + limits::POINT_VERSION_BYTES > limits::POINT_BYTES {
            let message = format!(
                "an enforcement point answers 1 to {limit} permissions or types, but this one has \
                                   {count}"
            );
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        let Some(types) = &self.types else { return Ok(()) };
        match questions.iter().find(|question| !types.contains(&question.definition)) {
            None => Ok(()),
            Some(other) => {
                let message = format!(
                    "the key {} does not allow enforcement points to answer for {}",
                    self.key, other.definition
                );
                Err(Error::new(ErrorCode::ScopeMissing, message).with("scope", "edge"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{openfga, spicedb};

    const SCHEMA: &str = "
        caveat at_work(here bool) { here }
        definition user {}
        definition team {
            relation lead: user
            relation member: user | team#member
            relation motto: user
        }
        definition org {
            relation admin: user | team#lead
            relation guest: user:*
            permission view = admin + guest
        }
        definition folder {
            relation parent: folder | org
            relation viewer: user with at_work | team#member
            permission view = viewer + parent->view
            permission lost = parent->nowhere
        }
        definition doc {
            relation folder: folder
            relation banned: user | org#admin
            relation owner: user
            permission view = folder->view - banned
            permission own = owner & folder.all(view)
            permission nobody = nil
        }";

    fn shown(schema: &Schema, questions: &[&str]) -> String {
        let questions: Vec<Question> = questions.iter().map(|text| text.parse().expect("valid")).collect();
        match stored_for(schema, &questions) {
            Ok(found) => found.iter().map(|(t, r)| format!("{t}#{r}")).collect::<Vec<_>>().join(" "),
            Err(error) => format!("{:?}", error.code),
        }
    }

    #[test]
    fn arrows_exclusions_wildcards_and_groups_are_followed_and_nothing_else_is() {
        let schema = spicedb::parse(SCHEMA).expect("valid");
        let folders = "folder#parent folder#viewer org#admin org#guest team#lead team#member";
        let cases: [(&[&str], String); 13] = [
            (&["doc#view"], format!("doc#banned doc#folder {folders}")),
            (&["doc#own"], format!("doc#folder doc#owner {folders}")),
            (&["doc"], format!("doc#banned doc#folder doc#owner {folders}")),
            (&["doc#nobody"], String::new()),
            (&["doc#banned"], "doc#banned org#admin team#lead".to_owned()),
            (&["folder#lost"], "folder#parent".to_owned()),
            (&["org#guest", "team#motto"], "org#guest team#motto".to_owned()),
            (&["team#member"], "team#member".to_owned()),
            (&["user"], String::new()),
            (&[], "InvalidArgument".to_owned()),
            (&["ship"], "SchemaType".to_owned()),
            (&["doc#fly"], "UnknownRelation".to_owned()),
            (&["doc#view", "ship#view"], "SchemaType".to_owned()),
        ];
        for (questions, expected) in cases {
            assert_eq!(shown(&schema, questions), expected, "{questions:?}");
        }
    }

    /// What is written under a permission belongs to it.
    #[test]
    fn a_relation_of_openfga_that_is_computed_too_is_held() {
        let schema = openfga::parse(
            "model
  schema 1.1
type user
type doc
  relations
    define owner: [user]
    define viewer: [user, user:*] or owner
    define reader: viewer",
        )
        .expect("valid");
        assert_eq!(shown(&schema, &["doc#reader"]), "doc#owner doc#viewer");
    }

    #[test]
    fn a_model_has_names_that_no_schema_of_spicedb_has() {
        let schema = openfga::parse(
            "model
  schema 1.1
type user
type Document
  relations
    define Viewer: [user]
    define can-view: Viewer",
        )
        .expect("valid");
        assert_eq!(shown(&schema, &["Document#can-view"]), "Document#Viewer");
        assert_eq!(shown(&schema, &["Document#can-edit"]), "UnknownRelation");
    }

    #[test]
    fn a_query_has_one_text() {
        for text in ["doc", "doc#view", "org/doc#view", "Document#can-view"] {
            assert_eq!(text.parse::<Question>().map(|question| question.to_string()).as_deref(), Ok(text));
        }
        for text in ["", "#view", "doc#", "doc#view#x", "doc view"] {
            assert!(text.parse::<Question>().is_err(), "{text}");
        }
        let question = |text: &str| text.parse::<Question>().expect("valid");
        let doc = TypeName::new("doc").expect("valid");
        let view = RelationName::new("view").expect("valid");
        assert!(question("doc").covers(&doc, &view) && question("doc#view").covers(&doc, &view));
        assert!(!question("doc#own").covers(&doc, &view) && !question("org").covers(&doc, &view));
    }

    #[test]
    fn a_key_is_for_some_queries_about_its_types() {
        let type_name = TypeName::new("document").expect("valid");
        let bounds = PointLimits { types: Some(Arc::from([type_name])), ..PointLimits::default() };
        let check = |texts: &[&str]| {
            let questions: Vec<Question> = texts.iter().map(|text| text.parse().expect("valid")).collect();
            bounds.check(&questions).map_err(|error| error.code)
        };
        assert_eq!(check(&["document#view", "document"]), Ok(()));
        assert_eq!(check(&["document#view", "order"]), Err(ErrorCode::ScopeMissing));
        assert_eq!(check(&[]), Err(ErrorCode::InvalidArgument));
        assert_eq!(check(&["document"; limits::POINT_QUESTIONS + 1]), Err(ErrorCode::InvalidArgument));
    }
}
