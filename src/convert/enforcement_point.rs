//! Conversions for the protocol between nodes and enforcement points ("points": processes, such as edges, that answer
//! checks next to an application).
//!
//! A digest lets a node and an edge find out whether they have the same relationships. Its bytes are part of the
//! protocol, since the two may have different versions. Also converts a point's questions (the permissions that it
//! answers checks for) and its predecessor (the process that used its directory before), and refuses points that would
//! miss bans.

use quorate_core::enforcement::Predecessor;
use quorate_core::model::{CaveatUse, Error, ErrorCode, Language, RelationName, Tuple, TupleKey, TypeName};
use quorate_core::schema::Question;
use quorate_wire::quorate::v1::{FollowScope, PointQuestion, RegisterPoint};
use tonic::metadata::MetadataMap;

use crate::json::{from_json_text, to_json_text};

/// The sum of the hashes of relationships, so that their order does not matter. Each hash covers the six names, the
/// caveat with its context, and the expiration, but not the time of the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RelationshipDigest {
    sum: u128,
    relationships: u64,
}

impl RelationshipDigest {
    /// A digest with this sum, as [`RelationshipDigest::to_bytes`] returns it, and this number of relationships; `None` if the
    /// sum does not have 16 bytes.
    pub fn new(sum: &[u8], relationships: u64) -> Option<Self> {
        Some(Self { sum: u128::from_be_bytes(sum.try_into().ok()?), relationships })
    }

    /// The sum.
    pub fn to_bytes(&self) -> [u8; 16] {
        self.sum.to_be_bytes()
    }

    /// How many relationships were added.
    pub fn relationships(&self) -> u64 {
        self.relationships
    }

    pub fn add(&mut self, Tuple { key: TupleKey { resource, relation, subject }, qualifiers }: &Tuple) {
        let mut hash = blake3::Hasher::new();
        // No name has a zero byte.
        let mut part = |text: &str| {
            hash.update(text.as_bytes()).update(&[0]);
        };
        part(resource.object_type.as_str());
        part(resource.object_id.as_str());
        part(relation.as_str());
        part(subject.object.object_type.as_str());
        part(subject.object.object_id.as_str());
        part(subject.relation.as_ref().map_or("", RelationName::as_str));
        if let Some(CaveatUse { name, context_json }) = &qualifiers.caveat {
            part(name);
            part(&as_on_the_wire(context_json));
        }
        if let Some(expires_at) = qualifiers.expires_at {
            hash.update(&[1]).update(&expires_at.0.to_be_bytes());
        }
        let hash = hash.finalize();
        let number = u128::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
        self.sum = self.sum.wrapping_add(number);
        self.relationships += 1;
    }
}

/// The text of a context after its conversion to a message and back: an edge knows no other text.
fn as_on_the_wire(context_json: &str) -> String {
    let context = from_json_text(context_json).filter(|context| !context.fields.is_empty());
    to_json_text(context.as_ref()).unwrap_or_default()
}

// The questions that enforcement points answer.

/// Converts questions to the wire format.
pub fn from_questions(questions: &[Question]) -> Vec<PointQuestion> {
    let from = |Question { definition, member }: &Question| PointQuestion {
        resource_type: definition.to_string(),
        permission: member.as_ref().map(ToString::to_string).unwrap_or_default(),
    };
    questions.iter().map(from).collect()
}

/// Reads the questions in a message, for a store of this language.
pub fn to_questions(language: Language, questions: Vec<PointQuestion>) -> Result<Vec<Question>, Error> {
    let to = |question: PointQuestion| {
        let permission = Some(question.permission).filter(|permission| !permission.is_empty());
        Ok(Question {
            definition: TypeName::of(language, &question.resource_type)?,
            member: permission.map(|permission| RelationName::of(language, &permission)).transpose()?,
        })
    };
    questions.into_iter().map(to).collect()
}

/// Refuses a point that would allow what the cluster denies: one that ignores suspensions, or an edge of 1.2, in which a
/// stored integer beyond 2⁵³ does not equal the same integer in a check.
///
/// The code is `PermissionDenied`, at which an edge discards its data. After most other errors, an edge with a maximum
/// staleness goes on answering.
pub fn require_supported_point(metadata: &MetadataMap, scope: &FollowScope) -> Result<(), Error> {
    const IGNORES_SUSPENSIONS: &str = "this enforcement point would allow suspended subjects: upgrade it to 1.7.0 or \
                                       later. A point of your own must deny them, and set `knows_suspensions`";
    const MISSES_BANS: &str = "an edge of 1.2 can miss a ban with an integer beyond 2^53: upgrade it to 1.7.0 or later";
    if !scope.knows_suspensions {
        return Err(Error::new(ErrorCode::PermissionDenied, IGNORES_SUSPENSIONS));
    }
    if metadata.get("user-agent").is_some_and(|agent| agent.as_bytes().starts_with(b"quorate/1.2.")) {
        return Err(Error::new(ErrorCode::PermissionDenied, MISSES_BANS));
    }
    Ok(())
}

/// The predecessor that a point names. Edges of earlier builds name only `successor_of`, also from a copied directory.
pub fn to_predecessor(point: &RegisterPoint) -> Option<Predecessor> {
    let instance = if point.folder_of == 0 { point.successor_of } else { point.folder_of };
    let is_verified = point.successor_of == point.folder_of;
    (instance != 0 && instance != point.instance).then_some(Predecessor { instance, is_verified })
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{ObjectRef, Qualifiers, SubjectRef, TimestampMs};

    use super::*;
    use crate::{from_tuple, to_stored_tuple};

    fn tuple(id: &str, context: Option<&str>, expires_at: Option<u64>) -> Tuple {
        let caveat = context.map(|json| CaveatUse { name: "at_work".to_owned(), context_json: json.to_owned() });
        let key = TupleKey {
            resource: ObjectRef::new("document", id).expect("valid"),
            relation: RelationName::new("viewer").expect("valid"),
            subject: SubjectRef::new("user", "tom", "").expect("valid"),
        };
        Tuple { key, qualifiers: Qualifiers { caveat, expires_at: expires_at.map(TimestampMs) } }
    }

    fn digest(tuples: &[&Tuple]) -> RelationshipDigest {
        let mut digest = RelationshipDigest::default();
        tuples.iter().for_each(|tuple| digest.add(tuple));
        digest
    }

    #[test]
    fn the_digest_depends_on_everything_but_order() {
        let plain = tuple("a", None, None);
        let other = tuple("b", None, None);
        assert_eq!(digest(&[&plain, &other]), digest(&[&other, &plain]));
        let one_each = [
            plain.clone(),
            other,
            tuple("a", Some(""), None),
            tuple("a", Some(r#"{"here":true}"#), None),
            tuple("a", Some(r#"{"here":false}"#), None),
            tuple("a", None, Some(1)),
            tuple("a", None, Some(2)),
            tuple("a", Some(""), Some(2)),
        ];
        let sums: std::collections::BTreeSet<_> = one_each.iter().map(|one| digest(&[one]).to_bytes()).collect();
        assert_eq!(sums.len(), one_each.len());
        assert_ne!(digest(&[&plain, &plain]), digest(&[&plain]));
        let whole = digest(&[&plain]);
        assert_eq!(RelationshipDigest::new(&whole.to_bytes(), whole.relationships()), Some(whole));
        assert_eq!(RelationshipDigest::new(&[0; 15], 1), None);
    }

    #[test]
    fn a_relationship_that_came_over_the_wire_is_the_same() {
        for context in [None, Some(""), Some("{}"), Some(r#"{"n": 1.0, "a": [1, {"b": null}]}"#)] {
            let stored = tuple("a", context, Some(7));
            let received = to_stored_tuple(from_tuple(&stored)).expect("valid");
            assert_eq!(digest(&[&stored]), digest(&[&received]), "{context:?}");
        }
    }

    #[test]
    fn a_long_integer_keeps_its_digits_on_the_way_to_a_point() {
        let context = r#"{"a":[{"b":1790000000000000001}],"c":-9007199254740995,"d":"1790000000000000001","e":"7."}"#;
        let stored = tuple("a", Some(context), None);
        assert_eq!(crate::to_tuple(Language::Spicedb, Some(from_tuple(&stored))), Ok(stored));
    }

    #[test]
    fn only_a_point_that_would_miss_bans_is_refused() {
        for (agent, knows_suspensions, is_refused) in [
            ("quorate/1.2.0 tonic/0.14.9", true, true),
            ("quorate/1.7.0 tonic/0.14.9", false, true),
            ("quorate/1.7.0 tonic/0.14.9", true, false),
            ("quorate/1.20.0", true, false),
            ("tonic/0.14.9", true, false),
        ] {
            let mut metadata = MetadataMap::new();
            metadata.insert("user-agent", agent.parse().expect("valid"));
            let scope = FollowScope { knows_suspensions, ..FollowScope::default() };
            let refusal = require_supported_point(&metadata, &scope).err();
            assert_eq!(refusal.is_some(), is_refused, "{agent}, {knows_suspensions}");
            assert!(refusal.is_none_or(|error| error.message.contains("upgrade it to 1.7.0")));
        }
    }

    #[test]
    fn a_predecessor_has_ended_only_if_both_fields_say_so() {
        let read = |successor_of, folder_of| {
            let point = RegisterPoint { instance: 9, successor_of, folder_of, ..RegisterPoint::default() };
            to_predecessor(&point).map(|predecessor| (predecessor.instance, predecessor.ended()))
        };
        assert_eq!([read(0, 0), read(9, 9), read(7, 7)], [None, None, Some((7, Some(7)))]);
        assert_eq!([read(7, 0), read(0, 7), read(8, 7)], [Some((7, None)); 3]);
    }

    #[test]
    fn the_bytes_are_fixed() {
        let sum = digest(&[&tuple("a", Some(r#"{"here":true}"#), Some(7)), &tuple("b", None, None)]);
        let text: String = sum.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(text, "a32fcdccd709caa2f812045095c9b71b");
    }

    #[test]
    fn queries_survive_the_way_there_and_back() {
        let questions: Vec<Question> = ["document", "document#view"].map(|text| text.parse().expect("valid")).into();
        for language in Language::ALL {
            assert_eq!(to_questions(language, from_questions(&questions)), Ok(questions.clone()));
            assert!(to_questions(language, vec![PointQuestion::default()]).is_err());
        }
    }

    #[test]
    fn the_language_of_the_store_says_which_names_a_query_can_have() {
        for text in ["Document", "document#can-view"] {
            let questions = vec![text.parse::<Question>().expect("valid")];
            assert!(to_questions(Language::Spicedb, from_questions(&questions)).is_err(), "{text}");
            assert_eq!(to_questions(Language::Openfga, from_questions(&questions)), Ok(questions));
        }
    }
}
