//! Compares the typed conversion with that by descriptors, on random messages and on damaged bodies.

use prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor, SerializeOptions, Value};
use quorate_wire::authzed::v1::{ContextualizedCaveat, ReadRelationshipsResponse, Relationship};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value as Json, json};

use super::answers::ANSWERS;
use super::requests::REQUESTS;
use super::{descriptor, parse, write};
use crate::gateway::openfga::OpenfgaJson;

const CASES: usize = 400;

fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices.choose(random).expect("there are some").clone()
}

/// One of `usual`, or rarely one of `rare`.
fn mostly<T: Clone>(random: &mut StdRng, usual: &[T], rare: &[T]) -> T {
    let choices = if random.random_ratio(1, 16) { rare } else { usual };
    pick(random, choices)
}

fn random_text(random: &mut StdRng) -> String {
    pick(random, &["", "a", "b", "Z", "doc:1", "\"\\/\n\u{0}\u{7f}", "é\u{2028}😀"]).to_owned()
}

/// It may have values that JSON cannot express.
fn random_message(random: &mut StdRng, kind: &MessageDescriptor, depth: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(kind.clone());
    if kind.full_name() == "google.protobuf.Any" {
        let url = mostly(random, &["type.googleapis.com/google.rpc.ErrorInfo"], &["unknown"]);
        message.set_field_by_name("type_url", Value::String(url.to_owned()));
        return message;
    }
    for field in kind.fields() {
        if depth == 0 || random.random_ratio(1, 4) {
            continue;
        }
        let (kind, count) = (field.kind(), random.random_range(0..3_usize));
        let value = match kind.as_message().filter(|_| field.is_map()) {
            Some(entry) => {
                let kind = entry.map_entry_value_field().kind();
                let entry = |_| (MapKey::String(random_text(random)), random_value(random, &kind, depth));
                Value::Map((0..count).map(entry).collect())
            }
            None if field.is_list() => Value::List((0..count).map(|_| random_value(random, &kind, depth)).collect()),
            None => random_value(random, &kind, depth),
        };
        message.set_field(&field, value);
    }
    message
}

fn random_value(random: &mut StdRng, kind: &Kind, depth: usize) -> Value {
    // Around the first and the last time that JSON has.
    const SECONDS: [i64; 5] = [-62_135_596_801, -62_135_596_800, -1, 253_402_300_799, 253_402_300_800];
    match kind {
        Kind::Message(message) => Value::Message(random_message(random, message, depth - 1)),
        Kind::String => Value::String(random_text(random)),
        Kind::Bool => Value::Bool(random.random()),
        Kind::Enum(names) => {
            let numbers: Vec<i32> = names.values().map(|value| value.number()).collect();
            Value::EnumNumber(mostly(random, &numbers, &[-1, 77]))
        }
        Kind::Int32 => Value::I32(mostly(random, &[0, 7, 5_000, 120_000_000], &[-1, i32::MAX])),
        Kind::Int64 => Value::I64(mostly(random, &[0, 1_700_000_000], &SECONDS)),
        Kind::Double => Value::F64(mostly(random, &[0.0, -0.0, 3.0, 2.5, 1e300], &[f64::NAN, f64::INFINITY])),
        other => Value::default_value(other),
    }
}

/// Whether the typed code writes the answer; `None` if the conversion by descriptors fails.
fn is_written_alike(name: &str, encoded: &[u8]) -> Option<bool> {
    let expected = DynamicMessage::decode(descriptor(name), encoded).ok().and_then(|message| {
        if name.starts_with("openfga.") {
            serde_json::to_vec(&OpenfgaJson(&message)).ok()
        } else {
            quorate_convert::message_json(&message).ok()
        }
    });
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("JSON is text");
    let (found, expected) = (write(name, encoded).map(text), expected.map(text));
    assert!(found.is_none() || found == expected, "{name}: {found:?}, not {expected:?}");
    expected.map(|_| found.is_some())
}

#[test]
fn answers_have_the_same_bytes_and_the_same_failures() {
    let mut random = StdRng::seed_from_u64(1);
    let mut failed = 0;
    for (name, _) in ANSWERS {
        for _ in 0..CASES {
            let encoded = random_message(&mut random, &descriptor(name), 7).encode_to_vec();
            let outcome = is_written_alike(name, &encoded);
            assert_ne!(outcome, Some(false), "{name}: {encoded:?}");
            failed += usize::from(outcome.is_none());
        }
    }
    assert!((1..CASES).contains(&failed), "{failed}");
}

/// The generated types reach their limit one level earlier, and leave that level to the descriptors.
#[test]
fn no_answer_is_written_that_is_too_deep_for_the_descriptors() {
    for (open, close) in [("{\"a\":", "}"), ("[", "]")] {
        let is_written = |levels: &usize| {
            let text = format!(r#"{{"a":{}1{}}}"#, open.repeat(*levels), close.repeat(*levels));
            let context = quorate_convert::from_json_text(&text);
            let optional_caveat = Some(ContextualizedCaveat { context, ..Default::default() });
            let relationship = Some(Relationship { optional_caveat, ..Default::default() });
            let encoded = ReadRelationshipsResponse { relationship, ..Default::default() }.encode_to_vec();
            is_written_alike("authzed.api.v1.ReadRelationshipsResponse", &encoded).is_some()
        };
        let written = (25..55).filter(is_written).count();
        assert!((1..30).contains(&written), "{written}");
    }
}

/// Changes one value or name.
fn damage(random: &mut StdRng, json: &mut Json) {
    let inner: Vec<&mut Json> = match &mut *json {
        Json::Object(fields) => fields.values_mut().collect(),
        Json::Array(items) => items.iter_mut().collect(),
        _ => Vec::new(),
    };
    if !inner.is_empty() && random.random_ratio(3, 4) {
        let at = random.random_range(0..inner.len());
        return damage(random, inner.into_iter().nth(at).expect("it is in range"));
    }
    let values = json!([
        null,
        true,
        "true",
        0,
        1,
        100,
        1.5,
        "",
        "1",
        "OPERATION_TOUCH",
        "2030-01-02T03:04:05+01:00",
        [],
        [null],
        {}
    ]);
    let value = pick(random, values.as_array().expect("an array"));
    let name = pick(random, &["unknown", "context", "condition", "tupleKey", "Relation", "fullyConsistent"]);
    match (random.random_range(0..4), json.as_object_mut()) {
        (0, Some(fields)) => *json = fields.values().cloned().collect(),
        (1, Some(fields)) => _ = fields.insert(name.to_owned(), value),
        _ => *json = value,
    }
}

/// Whether the typed parser takes `text`; `None` if the parser by descriptors refuses it.
fn is_taken_alike(name: &str, text: &str) -> Option<bool> {
    let mut json = serde_json::Deserializer::from_str(text);
    let expected = DynamicMessage::deserialize(descriptor(name), &mut json).ok().filter(|_| json.end().is_ok());
    let decoded = |bytes: Vec<u8>| (bytes.len(), DynamicMessage::decode(descriptor(name), bytes.as_slice()).ok());
    let expected = expected.map(|message| decoded(message.encode_to_vec()));
    let found = parse(name, text.as_bytes()).map(decoded);
    assert!(found.is_none() || found == expected, "{name}: {text}");
    expected.map(|_| found.is_some())
}

#[test]
fn a_body_is_the_same_request_or_is_left_to_the_descriptors() {
    let mut random = StdRng::seed_from_u64(1);
    for (name, _) in REQUESTS {
        let (mut taken, mut refused) = (0, 0);
        for _ in 0..CASES {
            let mut message = random_message(&mut random, &descriptor(name), 7);
            message.clear_field_by_name("store_id");
            let options = SerializeOptions::new().skip_default_fields(random.random());
            let options = options.use_proto_field_name(random.random());
            let Ok(mut json) = message.serialize_with_options(serde_json::value::Serializer, &options) else {
                continue;
            };
            if let Some(fields) = json.as_object_mut() {
                fields.remove("store_id");
            }
            let text = json.to_string();
            let has_enum_number = ["\":-1", "\":77"].iter().any(|number| text.contains(number));
            assert!(is_taken_alike(name, &text) != Some(false) || has_enum_number, "{name}: {text}");
            is_taken_alike(name, &format!("{text}{{}}"));
            is_taken_alike(name, &text.replacen("relation", "r\\u0065lation", 1));
            for _ in 0..4 {
                let mut json = json.clone();
                damage(&mut random, &mut json);
                let outcome = is_taken_alike(name, &json.to_string());
                taken += usize::from(outcome == Some(true));
                refused += usize::from(outcome.is_none());
            }
        }
        assert!(taken > CASES / 4 && refused > CASES, "{name}: {taken} taken, {refused} refused");
    }
}
