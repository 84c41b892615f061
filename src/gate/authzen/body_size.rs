//! Counts the values in the JSON of an AuthZEN request, to learn before it is parsed how much memory the request will take.

use std::fmt;

use quorate_core::engine::CheckItem;
use quorate_core::model::limits;
use quorate_wire::request_messages::{UNCOUNTED_BYTES, claim_for};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use crate::decide::{Cause, DecisionError};

/// The first node of an object, which has room for eleven members.
const OBJECT_BYTES: usize = 640;
/// A member of an object or an element of a list, without its texts.
const VALUE_BYTES: usize = 96;
/// The query of one evaluation, and its answer.
const EVALUATION_BYTES: usize = 4 << 10;
/// A value for conditions is parsed, and can have two names, both in a query and in a message.
const CONTEXT_COPIES: usize = 5;
/// The parser takes the text under this name for more JSON, which the count would miss.
pub const RESERVED_NAME: &str = "$serde_json::private::RawValue";

/// The memory that a request with this body must claim; `None` for none. Refuses a request that needs more than `limit`.
pub fn memory_claim(body: &[u8], limit: usize) -> Result<Option<usize>, DecisionError> {
    if body.len() <= UNCOUNTED_BYTES {
        return Ok(None);
    }
    let mut count = Count { bytes: 0, limit, refusal: None };
    // After an error of syntax, the parser gets no further either, and words the refusal.
    let _ =
        Scan { place: Place::Request, count: &mut count }.deserialize(&mut serde_json::Deserializer::from_slice(body));
    match count.refusal {
        Some(refusal) => Err(refusal),
        None => claim_for(count.bytes, limit).map_err(|status| DecisionError::from_status(&status)),
    }
}

/// About the memory that a check takes at a node that gets it in a message, with a context of its own.
pub fn copy_bytes(check: &CheckItem) -> usize {
    const ITEM_BYTES: usize = 640;
    let ids = check.resource.object_id.as_str().len() + check.subject.object.object_id.as_str().len();
    ITEM_BYTES
        + 2 * OBJECT_BYTES
        + 3 * ids
        + check.context.iter().map(|(name, value)| value_bytes(name, value)).sum::<usize>()
}

fn value_bytes(name: &str, value: &Value) -> usize {
    let content = match value {
        Value::Object(members) if !members.is_empty() => {
            2 * OBJECT_BYTES + members.iter().map(|(name, value)| value_bytes(name, value)).sum::<usize>()
        }
        Value::Array(elements) => elements.iter().map(|element| value_bytes("", element)).sum(),
        Value::String(text) => 3 * text.len(),
        Value::Object(_) | Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    2 * VALUE_BYTES + 3 * name.len() + content
}

/// Refuses a request with `found` evaluations, if that is too many.
pub(super) fn limit_evaluations(found: usize) -> Result<(), DecisionError> {
    let max_checks = limits::CHECKS_PER_BULK;
    if found <= max_checks {
        return Ok(());
    }
    let message = format!("the request has more evaluations than the limit of {max_checks}; split it");
    Err(DecisionError::new(Cause::Malformed, message))
}

struct Count {
    bytes: usize,
    limit: usize,
    refusal: Option<DecisionError>,
}

/// Where a value stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Request,
    Evaluations,
    /// In a context, or in properties.
    Context,
    Other,
}

impl Place {
    fn under(self, name: &str) -> Self {
        match (self, name) {
            (Self::Context, _) | (_, "context" | "properties") => Self::Context,
            (Self::Request, "evaluations") => Self::Evaluations,
            _ => Self::Other,
        }
    }
}

impl Count {
    /// An error ends the scan.
    fn add<E: Error>(&mut self, place: Place, bytes: usize) -> Result<(), E> {
        self.bytes += if place == Place::Context { CONTEXT_COPIES * bytes } else { bytes };
        if self.bytes > self.limit { Err(E::custom("too large")) } else { Ok(()) }
    }

    fn refuse<E: Error>(&mut self, refusal: DecisionError) -> E {
        self.refusal = Some(refusal);
        E::custom("refused")
    }
}

struct Scan<'a> {
    place: Place,
    count: &'a mut Count,
}

impl<'de> DeserializeSeed<'de> for Scan<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Scan<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let Self { place, count } = self;
        let mut node = OBJECT_BYTES;
        while let Some(name) = members.next_key::<String>()? {
            if name == RESERVED_NAME {
                return Err(count.refuse(DecisionError::new(Cause::Malformed, format!("the name {name} is reserved"))));
            }
            count.add::<A::Error>(place, std::mem::take(&mut node) + VALUE_BYTES + name.len())?;
            members.next_value_seed(Scan { place: place.under(&name), count: &mut *count })?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let Self { place, count } = self;
        let inner = if place == Place::Context { place } else { Place::Other };
        let mut found = 0;
        while elements.next_element_seed(Scan { place: inner, count: &mut *count })?.is_some() {
            found += 1;
            count.add::<A::Error>(place, VALUE_BYTES)?;
            if place == Place::Evaluations {
                limit_evaluations(found).map_err(|refusal| count.refuse::<A::Error>(refusal))?;
                count.add::<A::Error>(place, EVALUATION_BYTES)?;
            }
        }
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.count.add(self.place, text.len())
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
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn claim(body: &Value) -> Result<Option<usize>, DecisionError> {
        memory_claim(body.to_string().as_bytes(), limits::REQUEST_MEMORY_BYTES)
    }

    #[test]
    fn ordinary_requests_fit_and_small_ones_claim_nothing() {
        let subject = |groups: usize| {
            let groups = vec![json!({ "id": "engineering", "role": "member" }); groups];
            json!({ "type": "user", "id": "ann", "properties": { "groups": groups } })
        };
        let resource = json!({ "type": "doc", "id": "plan", "properties": { "status": "open" } });
        let one = json!({ "subject": subject(30), "action": { "name": "view" }, "resource": resource });
        assert_eq!(claim(&one), Ok(None));
        let shared = json!({ "subject": subject(500), "evaluations": vec![json!({ "resource": resource }); 1_000] });
        assert!(claim(&shared).expect("it fits").is_some_and(|bytes| bytes < 16 << 20));
        let own = json!({ "subject": subject(1), "action": { "name": "view" }, "resource": resource });
        claim(&json!({ "evaluations": vec![own; limits::CHECKS_PER_BULK] })).expect("the largest batch fits");
    }

    #[test]
    fn what_can_never_fit_is_malformed_and_names_the_limit() {
        let objects = |count: usize| vec![json!({ "a": 1 }); count];
        for (body, words) in [
            (json!({ "context": { "roles": objects(100_000) } }), "limit of 256 MiB"),
            (json!({ "ignored": objects(400_000) }), "limit of 256 MiB"),
            (json!({ "evaluations": vec![json!({}); limits::CHECKS_PER_BULK + 1] }), "limit of 10000"),
            (json!({ "context": { RESERVED_NAME: " ".repeat(2_000) } }), "reserved"),
        ] {
            let refusal = claim(&body).expect_err(words);
            assert!(refusal.cause == Cause::Malformed && refusal.message.contains(words), "{refusal:?}");
        }
    }
}
