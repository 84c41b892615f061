//! Keeps an edge running while the schema lacks the type or permission of some of its *questions* (the permissions that
//! the edge is configured to answer, which together define its *scope*).
//!
//! Example: an edge serves `document#view` and `order#view`, and the schema has no `order` yet. A node refuses a new edge that
//! names a missing permission, but not an edge that resumes. So the edge first loads `document#view`, and then resumes with
//! both. When the schema gains `order`, the node sends those relationships too.

use quorate_core::model::RelationName;
use quorate_core::schema::Question;
use tonic::Status;
use tonic_types::StatusExt as _;

/// What the next stream asks for.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum RequestedScope {
    #[default]
    All,
    /// Only these, to load what they need.
    Known(Vec<Question>),
    /// All questions, from what was loaded for some of them.
    Rest,
    /// All questions or none: a schema that is being rolled out has what the active one lacks, so what was loaded for
    /// some questions is not enough to continue.
    AllOrNone,
}

impl RequestedScope {
    /// Leaves out what the schema lacks according to a node's refusal. Returns whether other questions remain.
    pub(crate) fn leave_out(&mut self, all: &[Question], refusal: &Status) -> bool {
        let asked = match self {
            Self::All | Self::Rest => all,
            Self::Known(known) => known.as_slice(),
            Self::AllOrNone => return false,
        };
        let known: Vec<Question> = match MissingDefinition::from_status(refusal) {
            Some(lacking) => asked.iter().filter(|question| !lacking.is_for(question)).cloned().collect(),
            None => Vec::new(),
        };
        let remain = !known.is_empty() && known.len() < asked.len();
        *self = if remain { Self::Known(known) } else { Self::All };
        remain
    }

    /// Notes that a state was loaded. Returns the questions that were left out: another stream must ask for all.
    pub(crate) fn loaded(&mut self, all: &[Question]) -> Option<String> {
        let Self::Known(known) = self else { return None };
        let left_out = all.iter().filter(|question| !known.contains(question)).map(ToString::to_string);
        let left_out = left_out.collect::<Vec<_>>().join(", ");
        *self = Self::Rest;
        Some(left_out)
    }

    /// Notes that a node's messages did not fit what was loaded.
    pub(crate) fn failed(&mut self) {
        *self = if *self == Self::Rest { Self::AllOrNone } else { Self::All };
    }

    /// Whether the edge can register: a registration is for all questions, and stays so.
    pub(crate) fn can_register(&self) -> bool {
        !matches!(self, Self::Known(_))
    }

    /// Notes that the cluster has registered the edge.
    pub(crate) fn registered(&mut self) {
        *self = Self::All;
    }
}

/// What a schema lacks.
#[derive(Debug)]
struct MissingDefinition {
    definition: String,
    /// `None` if it lacks the whole type.
    member: Option<String>,
}

impl MissingDefinition {
    /// Reads it from the details of a refusal.
    fn from_status(refusal: &Status) -> Option<Self> {
        let mut names = refusal.get_details_error_info()?.metadata;
        let definition = names.remove("definition_name")?;
        Some(Self { definition, member: names.remove("relation_or_permission_name") })
    }

    fn is_for(&self, question: &Question) -> bool {
        let asked = question.member.as_ref().map(RelationName::as_str);
        question.definition.as_str() == self.definition && (self.member.is_none() || self.member.as_deref() == asked)
    }
}

#[cfg(test)]
mod tests {
    use quorate_convert::to_status;
    use quorate_core::model::{Error, ErrorCode};

    use super::*;

    fn questions(texts: &[&str]) -> Vec<Question> {
        texts.iter().map(|text| text.parse().expect("valid")).collect()
    }

    fn lacks(definition: &str, member: Option<&str>) -> Status {
        let error = Error::new(ErrorCode::SchemaType, "not found").with("definition_name", definition);
        to_status(match member {
            Some(member) => error.with("relation_or_permission_name", member),
            None => error,
        })
    }

    #[test]
    fn undefined_permissions_are_left_out_until_the_others_are_loaded() {
        let all = questions(&["document#view", "document#share", "ship", "ship#sail"]);
        let mut asking = RequestedScope::default();
        assert_eq!(asking.loaded(&all), None, "a whole scope needs nothing more");
        assert!(asking.leave_out(&all, &lacks("ship", None)));
        assert_eq!(asking, RequestedScope::Known(questions(&["document#view", "document#share"])));
        assert!(!asking.can_register());
        assert!(asking.leave_out(&all, &lacks("document", Some("share"))));
        assert_eq!(asking, RequestedScope::Known(questions(&["document#view"])));
        assert_eq!(asking.loaded(&all).as_deref(), Some("document#share, ship, ship#sail"));
        assert!(asking == RequestedScope::Rest && asking.can_register());
        // Another node may not continue from there.
        assert!(asking.leave_out(&all, &lacks("ship", None)));
        // If nothing else remains, or the refusal has another reason, it is one of the whole edge.
        assert!(!asking.leave_out(&all, &lacks("document", None)));
        assert_eq!(asking, RequestedScope::All);
        for refusal in [Status::unavailable("no leader"), lacks("folder", None), lacks("document", Some("edit"))] {
            assert!(!asking.leave_out(&all, &refusal), "{refusal:?}");
        }
    }

    #[test]
    fn a_partial_scope_is_not_loaded_again_after_resuming_from_it_failed() {
        let all = questions(&["document", "ship"]);
        let mut asking = RequestedScope::Rest;
        asking.failed();
        assert!(!asking.leave_out(&all, &lacks("ship", None)));
        assert_eq!(asking, RequestedScope::AllOrNone);
        asking.registered();
        assert_eq!(asking, RequestedScope::All);
    }
}
