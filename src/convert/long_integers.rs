//! Gives an enforcement point the integers beyond 2⁵³ of stored contexts in a form that it understands.
//!
//! Example: a ban stores the account 1790000000000000001, and an application sends that account as a number, which the wire
//! rounds. An edge of 1.3 or later lets the two match. An edge of 1.2 does not, and would ignore the ban; so it gets the ban
//! with the rounded number, as a node of 1.2 would have stored it.

use std::borrow::Cow;

use prost_types::value::Kind;
use prost_types::{Struct, Value};
use quorate_core::caveat::rounded_long_integer;
use quorate_core::model::Tuple;
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::quorate::v1::FollowResponse;
use quorate_wire::quorate::v1::follow_response::Message;
use tonic::metadata::MetadataMap;

use crate::relationships::{from_tuple, to_stored_tuple};

/// The form of long integers that a process understands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LongIntegers {
    Exact,
    Rounded,
}

impl LongIntegers {
    /// The form for the sender of a request. Before 1.2, our processes did not name their version, and cannot be told from
    /// programs that embed a later edge.
    pub fn for_caller(metadata: &MetadataMap) -> Self {
        let agent = metadata.get("user-agent").and_then(|agent| agent.to_str().ok());
        if agent.is_some_and(|agent| agent.starts_with("quorate/1.2.")) { Self::Rounded } else { Self::Exact }
    }

    /// `response` as the point gets it.
    pub fn adapt(self, mut response: FollowResponse) -> FollowResponse {
        match (self, &mut response.message) {
            (Self::Rounded, Some(Message::Relationships(page))) => page.relationships.iter_mut().for_each(round),
            (Self::Rounded, Some(Message::Changes(changes))) => {
                changes.updates.iter_mut().filter_map(|update| update.relationship.as_mut()).for_each(round);
            }
            _ => {}
        }
        response
    }

    /// Gives the integers of `context` this form.
    pub fn adapt_context(self, context: &mut Struct) {
        if self == Self::Rounded {
            context.fields.values_mut().for_each(round_value);
        }
    }

    /// `tuple` as the point holds it, for a digest.
    pub fn as_held(self, tuple: &Tuple) -> Cow<'_, Tuple> {
        if self == Self::Exact || tuple.qualifiers.caveat.is_none() {
            return Cow::Borrowed(tuple);
        }
        let mut sent = from_tuple(tuple);
        round(&mut sent);
        to_stored_tuple(sent).map_or(Cow::Borrowed(tuple), Cow::Owned)
    }
}

fn round(relationship: &mut Relationship) {
    if let Some(context) = relationship.optional_caveat.as_mut().and_then(|caveat| caveat.context.as_mut()) {
        LongIntegers::Rounded.adapt_context(context);
    }
}

fn round_value(value: &mut Value) {
    match &mut value.kind {
        Some(Kind::StringValue(text)) => {
            if let Some(double) = rounded_long_integer(text) {
                value.kind = Some(Kind::NumberValue(double));
            }
        }
        Some(Kind::StructValue(object)) => object.fields.values_mut().for_each(round_value),
        Some(Kind::ListValue(list)) => list.values.iter_mut().for_each(round_value),
        None | Some(Kind::NullValue(_) | Kind::BoolValue(_) | Kind::NumberValue(_)) => {}
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{CaveatUse, Language, ObjectRef, Qualifiers, RelationName, SubjectRef, TupleKey};
    use quorate_wire::authzed::v1::RelationshipUpdate;
    use quorate_wire::quorate::v1::{FollowedChanges, FollowedRelationships};

    use super::*;
    use crate::to_tuple;

    const EXACT: &str = r#"{"a":[{"b":1790000000000000001}],"c":-9007199254740995,"d":"1790000000000000001","e":"7."}"#;
    const ROUNDED: &str = r#"{"a":[{"b":1.79e18}],"c":-9007199254740996.0,"d":"1790000000000000001","e":"7."}"#;

    fn ban(context: &str) -> Tuple {
        let key = TupleKey {
            resource: ObjectRef::new("document", "a").expect("valid"),
            relation: RelationName::new("banned").expect("valid"),
            subject: SubjectRef::new("user", "ann", "").expect("valid"),
        };
        let caveat = Some(CaveatUse { name: "same".to_owned(), context_json: context.to_owned() });
        Tuple { key, qualifiers: Qualifiers { caveat, expires_at: None } }
    }

    fn form_for(agent: &'static str) -> LongIntegers {
        let mut metadata = MetadataMap::new();
        metadata.insert("user-agent", agent.parse().expect("valid"));
        LongIntegers::for_caller(&metadata)
    }

    #[test]
    fn a_long_integer_is_stored_as_the_number_that_earlier_versions_round() {
        assert_eq!(to_tuple(Language::Spicedb, Some(from_tuple(&ban(EXACT)))), Ok(ban(EXACT)));
    }

    #[test]
    fn only_a_point_of_1_2_gets_rounded_integers_and_their_digest() {
        let messages = |context: &str| {
            let sent = from_tuple(&ban(context));
            let updates = vec![RelationshipUpdate { relationship: Some(sent.clone()), ..Default::default() }];
            let changes = Message::Changes(FollowedChanges { updates, ..Default::default() });
            let page = Message::Relationships(FollowedRelationships { relationships: vec![sent], written_at: vec![1] });
            [page, changes].map(|message| FollowResponse { message: Some(message) })
        };
        for (agent, expected) in [
            ("quorate/1.2.0 tonic/0.14.9", ROUNDED),
            ("quorate/1.3.0 tonic/0.14.9", EXACT),
            ("quorate/1.20.0", EXACT),
            ("tonic/0.14.9", EXACT),
        ] {
            let form = form_for(agent);
            assert_eq!(messages(EXACT).map(|message| form.adapt(message)), messages(expected), "{agent}");
            assert_eq!(from_tuple(&form.as_held(&ban(EXACT))), from_tuple(&ban(expected)), "{agent}");
        }
    }
}
