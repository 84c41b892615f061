//! Converts ids of other systems to ids of the store, and back: `beth@example.com` becomes `beth=40example=2Ecom`.
//! Stores with OpenFGA models use ids unchanged.
//!
//! A byte that an id cannot have becomes `=` and two upper-case hexadecimal digits. `=` itself is only escaped before
//! two such digits, so that most ids in base64 do not change. Different ids always stay different.

use quorate_core::engine::CheckItem;
use quorate_core::model::{Language, NameError, ObjectId};

/// Converts `text` to an id of the store.
pub fn to_id(text: &str) -> Result<ObjectId, NameError> {
    ObjectId::new(&escape(text))
}

/// Converts an id of the store back to the original text.
pub fn from_id(id: &ObjectId) -> String {
    let text = unescape(id.as_str());
    // An id that `to_id` cannot have produced was written by hand: it is returned unchanged.
    text.filter(|text| escape(text) == id.as_str()).unwrap_or_else(|| id.as_str().to_owned())
}

/// Converts `text` to an id for a store of this language.
pub(crate) fn to_id_in(language: Language, text: &str) -> Result<ObjectId, NameError> {
    match language {
        Language::Spicedb => to_id(text),
        Language::Openfga => ObjectId::of(language, text),
    }
}

/// Converts an id in a store of this language back to the original text.
pub(crate) fn from_id_in(language: Language, id: &ObjectId) -> String {
    match language {
        Language::Spicedb => from_id(id),
        Language::Openfga => id.to_string(),
    }
}

/// Converts a query with ids from [`to_id`] for a store of this language.
pub(crate) fn encode_query(language: Language, mut item: CheckItem) -> Result<CheckItem, NameError> {
    if language != Language::Spicedb {
        for object in [&mut item.resource, &mut item.subject.object] {
            object.object_id = to_id_in(language, &from_id(&object.object_id))?;
        }
    }
    Ok(item)
}

fn escape(text: &str) -> String {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    let bytes = text.as_bytes();
    let mut escaped = String::with_capacity(bytes.len());
    for (at, byte) in bytes.iter().enumerate() {
        let stays = if *byte == b'=' { digits(&bytes[at + 1..]).is_none() } else { needs_no_escape(*byte) };
        if stays {
            escaped.push(char::from(*byte));
        } else {
            escaped.push('=');
            escaped.extend([byte >> 4, byte & 15].map(|digit| char::from(DIGITS[usize::from(digit)])));
        }
    }
    escaped
}

fn unescape(id: &str) -> Option<String> {
    let mut bytes = id.as_bytes();
    let mut text = Vec::with_capacity(bytes.len());
    while let Some((first, rest)) = bytes.split_first() {
        let escaped = if *first == b'=' { digits(rest) } else { None };
        text.push(escaped.unwrap_or(*first));
        bytes = if escaped.is_some() { &rest[2..] } else { rest };
    }
    String::from_utf8(text).ok()
}

/// The bytes that an id may have besides `=`.
fn needs_no_escape(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"/_|-+".contains(&byte)
}

/// The byte for the two digits at the start of `text`.
fn digits(text: &[u8]) -> Option<u8> {
    let value = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    };
    match text {
        [high, low, ..] => Some(value(*high)? << 4 | value(*low)?),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use quorate_core::caveat::CaveatContext;
    use quorate_core::model::{ObjectRef, RelationName, SubjectRef};

    use super::*;

    #[test]
    fn ids_are_written_so_that_the_store_takes_them() {
        for (text, id) in [
            ("alice", "alice"),
            ("beth@the-smiths.com", "beth=40the-smiths=2Ecom"),
            ("CiRmZDA2MTRkMy1jMzlhLTQ3==", "CiRmZDA2MTRkMy1jMzlhLTQ3=="),
            ("a=41", "a=3D41"),
            ("a=4@", "a=4=40"),
            ("*", "=2A"),
            ("Zoë Å", "Zo=C3=AB=20=C3=85"),
            ("\0", "=00"),
        ] {
            let written = to_id(text).expect(text);
            assert_eq!((written.as_str(), from_id(&written).as_str()), (id, text));
        }
        assert!(to_id("").is_err() && to_id(&"@".repeat(400)).is_err());
        // Ids that were written by hand.
        for id in ["=41", "=FF=FE", "x=40"] {
            let shown = from_id(&ObjectId::new(id).expect("valid"));
            assert_eq!(shown, if id == "x=40" { "x@" } else { id });
        }
    }

    #[test]
    fn ids_are_not_encoded_for_openfga_stores() {
        for text in ["beth@the-smiths.com", "a=41", "Zoë"] {
            let id = to_id_in(Language::Openfga, text).expect(text);
            assert_eq!((id.as_str(), from_id_in(Language::Openfga, &id).as_str()), (text, text));
        }
        assert!(to_id_in(Language::Openfga, "a b").is_err());
        let object = |id: &str| ObjectRef::new("user", id).expect("valid");
        let item = || CheckItem {
            resource: object("a=40b"),
            permission: RelationName::new("view").expect("valid"),
            subject: SubjectRef::direct(object("beth=40the-smiths=2Ecom")),
            context: CaveatContext::new(),
        };
        let asked = encode_query(Language::Openfga, item()).expect("valid");
        assert_eq!(format!("{} {}", asked.resource, asked.subject), "user:a@b user:beth@the-smiths.com");
        assert_eq!(encode_query(Language::Spicedb, item()), Ok(item()));
    }

    /// All texts of up to five of these characters, which are those that could cause a collision.
    #[test]
    fn id_encoding_is_reversible_and_has_no_collisions() {
        let mut texts = vec![String::new()];
        let mut from = 0;
        for _ in 0..5 {
            let until = texts.len();
            for at in from..until {
                for character in ['=', '4', '0', 'D', '@', 'x'] {
                    texts.push(format!("{}{character}", texts[at]));
                }
            }
            from = until;
        }
        let mut seen = HashMap::new();
        for text in texts.iter().skip(1) {
            let id = to_id(text).expect("short");
            assert_eq!(from_id(&id), *text);
            assert_eq!(seen.insert(id, text), None, "{text}");
        }
        assert!(seen.len() > 9_000);
    }
}
