//! Escapes strings that SpiceDB does not accept as object ids: `bea@example.com` becomes `bea=40example=2Ecom`.

use std::fmt::Write as _;

use super::{Language, ObjectRef};

/// Appends `text` as an id can have it: each byte that ids cannot have, and `=` itself, becomes `=` and two hexadecimal
/// digits. Reversible.
pub fn escape_id(text: &str, to: &mut String) {
    for byte in text.bytes() {
        if is_unescaped(byte) {
            to.push(char::from(byte));
        } else {
            write!(to, "={byte:02X}").expect("a string takes everything");
        }
    }
}

/// Whether `text` has a character that ids cannot have, so that escaping it helps.
pub fn needs_escape(text: &str) -> bool {
    text.bytes().any(|byte| !is_unescaped(byte) && byte != b'=')
}

/// The name of `object` in stores with SpiceDB's language, if its id must be escaped there.
pub fn escaped_object(object: &ObjectRef) -> Option<ObjectRef> {
    let id = Some(object.object_id.as_str()).filter(|id| needs_escape(id))?;
    let mut escaped = String::new();
    escape_id(id, &mut escaped);
    ObjectRef::new(object.object_type.as_str(), &escaped).ok()
}

/// The name of `object` in stores with OpenFGA models, if its id is an escaped text that can be an id there.
pub fn unescaped_object(object: &ObjectRef) -> Option<ObjectRef> {
    let text = unescape_id(object.object_id.as_str())?;
    let unescaped = ObjectRef::of(Language::Openfga, object.object_type.as_str(), &text).ok();
    unescaped.filter(|it| !it.object_id.is_wildcard())
}

/// The text that `id` stands for, if escaping can have made it.
pub fn unescape_id(id: &str) -> Option<String> {
    let id = Some(id).filter(|id| !needs_escape(id))?;
    let mut parts = id.split('=');
    let mut text = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let is_hex = |digits: &&str| digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'A'..=b'F'));
        match part.get(..2).filter(is_hex).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => text.extend([byte].into_iter().chain(part.bytes().skip(2))),
            // Gateways escape `=` only before two such digits.
            None => text.extend([b'='].into_iter().chain(part.bytes())),
        }
    }
    String::from_utf8(text).ok().filter(|text| needs_escape(text))
}

/// Whether escaping leaves this byte as it is.
pub(crate) fn is_unescaped(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"/_|-+".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_validly_escaped_ids_are_unescaped() {
        for (id, expected) in [
            ("bea=40example=2Ecom", Some("bea@example.com")),
            ("a=3Db=40c", Some("a=b@c")),
            ("a=b=40c", Some("a=b@c")),
            ("tom", None),
            ("dG9t==", None),
            ("=41", None),
            ("=2A", None),
            ("a=FF", None),
        ] {
            let found = unescaped_object(&ObjectRef::new("user", id).expect("valid"));
            assert_eq!(found.as_ref().map(|it| it.object_id.as_str()), expected, "{id}");
        }
    }
}
