//! Scans the JSON text of an HTTP request before it is parsed: for repeated names, for deeper nesting than the services
//! accept, and for the memory that the message will need.
//!
//! Repeated names are refused, because a proxy may check the first value and a server use the last. The parser checks
//! whether values fit their fields. The scan is cheap, however large the message would be.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use quorate_core::text_encoding::ellipsize;
use quorate_gate::authzen::RESERVED_NAME;
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use tonic::Status;

use crate::quotas::MemoryShare;

/// The maximum nesting of messages that the services decode.
const NESTED_MESSAGES: usize = 100;
/// The approximate memory of a message that is not empty, and of a value in a list.
const MESSAGE_BYTES: usize = 800;
const ELEMENT_BYTES: usize = 128;
/// The approximate memory of one name while its object is checked.
const NAME_BYTES: usize = 64;

/// Checks `text`, and takes the memory of its message from `share`.
pub(super) fn scan_limits(message: &MessageDescriptor, text: &[u8], share: &mut MemoryShare) -> Result<(), Status> {
    let mut found = ScanState { share, refused: None };
    let mut json = serde_json::Deserializer::from_slice(text);
    let look = ValueScan { shape: Shape::Message(message.clone()), depth: 0, found: &mut found };
    let looked = look.deserialize(&mut json).and_then(|()| json.end());
    match (found.refused, looked) {
        (Some(refused), _) => Err(refused),
        (None, Err(error)) => Err(not_json(&error)),
        (None, Ok(())) => Ok(()),
    }
}

/// The status for a request that is not valid JSON.
pub(super) fn not_json(error: &serde_json::Error) -> Status {
    Status::invalid_argument(format!(
        "the body is not the JSON of this request: {}",
        ellipsize(&error.to_string(), 300)
    ))
}

/// The expected type of a value.
#[derive(Debug, Clone)]
enum Shape {
    Message(MessageDescriptor),
    /// A map from names to the values of this field.
    Map(FieldDescriptor),
    /// A free-form object of the client.
    Struct,
    /// A free-form value of the client.
    Value,
    /// No message, or an unknown field.
    Other,
}

impl Shape {
    fn from_field(field: &FieldDescriptor) -> Self {
        if field.is_map() {
            return Self::Map(field.clone());
        }
        match field.kind() {
            Kind::Message(message) if message.full_name() == "google.protobuf.Struct" => Self::Struct,
            Kind::Message(message) if message.full_name() == "google.protobuf.Value" => Self::Value,
            Kind::Message(message) if message.full_name().starts_with("google.protobuf.") => Self::Other,
            Kind::Message(message) => Self::Message(message),
            _ => Self::Other,
        }
    }

    /// The type of the value under `name`, the number of messages that it is nested deeper, and the number of its
    /// field.
    fn under(&self, name: &str) -> (Self, usize, Option<u32>) {
        match self {
            Self::Message(message) => {
                let field = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name));
                field.map_or((Self::Other, 0, None), |field| (Self::from_field(&field), 1, Some(field.number())))
            }
            Self::Map(field) => match field.kind() {
                // An entry is a message too.
                Kind::Message(entry) => (Self::from_field(&entry.map_entry_value_field()), 1, None),
                _ => (Self::Other, 0, None),
            },
            // A struct has entries, and an entry has a value.
            Self::Struct => (Self::Value, 2, None),
            Self::Value => (Self::Value, 3, None),
            Self::Other => (Self::Other, 0, None),
        }
    }

    /// The number of messages that an element of a list is nested deeper: a value contains a list, which contains
    /// values.
    fn element_depth(&self) -> usize {
        if matches!(self, Self::Value) { 2 } else { 0 }
    }

    fn is_message(&self) -> bool {
        matches!(self, Self::Message(_) | Self::Struct | Self::Value)
    }
}

struct ScanState<'s> {
    share: &'s mut MemoryShare,
    /// The reason to refuse a text that is valid JSON.
    refused: Option<Status>,
}

impl ScanState<'_> {
    fn reserve<E: serde::de::Error>(&mut self, bytes: usize) -> Result<(), E> {
        self.share.reserve(bytes).map_err(|status| self.refuse(status))
    }

    fn refuse<E: serde::de::Error>(&mut self, status: Status) -> E {
        self.refused = Some(status);
        E::custom("refused")
    }
}

/// The name of a member, which is copied only if it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

struct ValueScan<'f, 's> {
    shape: Shape,
    /// The number of messages around this value, including its own.
    depth: usize,
    found: &'f mut ScanState<'s>,
}

impl<'de> DeserializeSeed<'de> for ValueScan<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        if self.depth > NESTED_MESSAGES {
            const DEEP: &str = "the body is nested more deeply than any request; flatten it";
            return Err(self.found.refuse(Status::invalid_argument(DEEP)));
        }
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueScan<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let Self { shape, depth, found } = self;
        // A message has few fields, but an object may have many names.
        let mut numbers = Vec::new();
        let mut names = HashSet::new();
        if shape.is_message() {
            found.reserve(MESSAGE_BYTES)?;
        }
        while let Some(Name(name)) = members.next_key::<Name<'de>>()? {
            if name == RESERVED_NAME {
                return Err(found.refuse(Status::invalid_argument(format!("the name {name} is reserved"))));
            }
            let (inner, deeper, number) = shape.under(&name);
            found.reserve(NAME_BYTES + name.len() + if matches!(inner, Shape::Value) { MESSAGE_BYTES } else { 0 })?;
            let is_new = match number {
                // Each field has two spellings.
                Some(number) if numbers.contains(&number) => false,
                Some(number) => {
                    numbers.push(number);
                    true
                }
                None => names.insert(name.clone()),
            };
            if !is_new {
                let message = format!("the body is not the JSON of this request: `{}` is given twice", shorten(&name));
                return Err(found.refuse(Status::invalid_argument(message)));
            }
            members.next_value_seed(ValueScan { shape: inner, depth: depth + deeper, found: &mut *found })?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let Self { shape, depth, found } = self;
        let depth = depth + shape.element_depth();
        let each = ELEMENT_BYTES + if matches!(shape, Shape::Value) { MESSAGE_BYTES } else { 0 };
        loop {
            let element = ValueScan { shape: shape.clone(), depth, found: &mut *found };
            if elements.next_element_seed(element)?.is_none() {
                return Ok(());
            }
            found.reserve(each)?;
        }
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }
}

/// Shortens a name for an error message.
fn shorten(name: &str) -> &str {
    &name[..name.floor_char_boundary(100)]
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use quorate_wire::authzed::v1::CheckPermissionRequest;
    use tonic::Code;

    use super::*;
    use crate::quotas::MemoryBudget;

    fn surveyed(message: &str, text: &str, memory: usize) -> Result<(), Status> {
        let message = quorate_convert::descriptors()
            .get_message_by_name(&format!("authzed.api.v1.{message}"))
            .expect("it exists");
        scan_limits(&message, text.as_bytes(), &mut MemoryBudget::new(memory).share())
    }

    #[test]
    fn duplicate_json_keys_are_refused() {
        let cases = [
            ("CheckPermissionRequest", r#"{"permission":"view","permission":"edit"}"#, Some("permission")),
            ("CheckPermissionRequest", r#"{"permission":"view","consistency":{"fullyConsistent":true}}"#, None),
            (
                "CheckPermissionRequest",
                r#"{"consistency":{},"consistency":{"minimizeLatency":true}}"#,
                Some("consistency"),
            ),
            ("CheckPermissionRequest", r#"{"context":{"a":1,"a":2}}"#, Some("a")),
            ("CheckPermissionRequest", r#"{"context":{"a":[{"b":1,"b":1}]}}"#, Some("b")),
            ("CheckPermissionRequest", r#"{"context":{"a_b":1,"aB":2,"A":{"a_b":1}}}"#, None),
            ("RelationshipFilter", r#"{"resourceType":"a","resource_type":"a"}"#, Some("resource_type")),
            ("RelationshipFilter", r#"{"optionalResourceId":"z","optionalResourceId":""}"#, Some("optionalResourceId")),
            ("RelationshipFilter", r#"{"resource\u0054ype":"a","resourceType":"a"}"#, Some("resourceType")),
            (
                "WriteRelationshipsRequest",
                r#"{"updates":[{"relationship":{"relation":"a"}},{"relationship":{"relation":"a","relation":"b"}}]}"#,
                Some("relation"),
            ),
        ];
        for (message, text, twice) in cases {
            match (surveyed(message, text, 1 << 20), twice) {
                (Ok(()), None) => {}
                (Err(refused), Some(name)) => {
                    assert_eq!(refused.code(), Code::InvalidArgument, "{text}");
                    assert!(refused.message().contains(&format!("`{name}` is given twice")), "{}", refused.message());
                }
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }

    #[test]
    fn the_scan_refuses_nesting_that_the_services_cannot_decode() {
        let request = quorate_convert::descriptors()
            .get_message_by_name("authzed.api.v1.CheckPermissionRequest")
            .expect("it exists");
        let mut refused = 0;
        for (open, close) in [("{\"a\":", "}"), ("[", "]"), ("[{\"a\":", "}]")] {
            for levels in 1..60 {
                let text = format!(r#"{{"context":{{"a":{}1{}}}}}"#, open.repeat(levels), close.repeat(levels));
                let mut json = serde_json::Deserializer::from_str(&text);
                let parsed = request.clone().deserialize(&mut json);
                let taken =
                    parsed.is_ok_and(|it| CheckPermissionRequest::decode(it.encode_to_vec().as_slice()).is_ok());
                let surveyed = surveyed("CheckPermissionRequest", &text, 1 << 20);
                assert_eq!(surveyed.is_ok(), taken, "{levels} of {open}");
                refused += usize::from(surveyed.is_err_and(|status| status.code() == Code::InvalidArgument));
            }
        }
        assert!(refused > 60, "{refused}");
    }

    #[test]
    fn memory_is_taken_before_it_is_needed() {
        const TEXT: &str = r#"{"relationship":{"resource":{},"subject":{"object":{}}}}"#;
        let updates = |count| format!(r#"{{"updates":[{}]}}"#, vec![TEXT; count].join(","));
        surveyed("WriteRelationshipsRequest", &updates(1000), 16 << 20).expect("an honest write");
        let refused = surveyed("WriteRelationshipsRequest", &updates(20_000), 16 << 20).expect_err("too much");
        assert_eq!(refused.code(), Code::OutOfRange, "it would not fit on a retry either");
        assert!(refused.message().contains("limit of 16 MiB"), "{refused}");
        let names = (0..50_000).map(|n| format!("\"{n}\":0")).collect::<Vec<_>>().join(",");
        let refused = surveyed("CheckPermissionRequest", &format!("{{\"context\":{{{names}}}}}"), 4 << 20);
        assert_eq!(refused.expect_err("too much").code(), Code::OutOfRange);
    }
}
