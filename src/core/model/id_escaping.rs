//! Escapes strings that SpiceDB does not accept as object ids: `bea@example.com` becomes `bea=40example=2Ecom`.
//!
//! Users have stored the ids of two [variants](IdEscaping), which differ only for `=`. One decoder reads both, so ids of
//! different texts always differ, whichever variant made each.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Language, NameError, ObjectRef};

/// A variant of escaping. In both, a byte that ids cannot have becomes `=` and two upper-case hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IdEscaping {
    /// Escapes every `=`: `uid=tom` is `uid=3Dtom`. Connectors and `--escape` use it.
    Full,
    /// Escapes `=` only before two such digits, so that most ids in base64 do not change.
    Minimal,
    /// No variant is chosen: the default of gateways and AuthZEN. Escapes as `Minimal` does, but [`Self::require_one_spelling`]
    /// refuses a text on which the variants differ.
    #[default]
    Unset,
}

impl IdEscaping {
    /// Refuses `text` if it has two spellings and none is chosen: a ban under the other spelling would be missed.
    pub fn require_one_spelling(self, text: &str) -> Result<(), NameError> {
        const RULE: &str = "its = has two spellings, and the setting `id_escaping` does not say which one is stored; set \
                            `gateway.id_escaping` on nodes, and `id_escaping` in an edge's rules, to \"full\" for the ids of \
                            connectors, --escape and the packages, or to \"minimal\" for ids that keep their =";
        let differs = || text.contains('=') && Self::Full.escape(text) != Self::Minimal.escape(text);
        if self == Self::Unset && differs() { Err(NameError::new("id", text, RULE)) } else { Ok(()) }
    }

    /// `text` as an id can have it.
    pub fn escape(self, text: &str) -> String {
        let mut id = String::with_capacity(text.len());
        self.append(text, &mut id);
        id
    }

    /// The text of which this variant makes `id`, if there is one. `Unset` reads the ids of both variants.
    pub fn unescape(self, id: &str) -> Option<String> {
        decode(id).filter(|text| self.escape(text) == id || (self == Self::Unset && Self::Full.escape(text) == id))
    }

    fn append(self, text: &str, to: &mut String) {
        let bytes = text.as_bytes();
        for (at, &byte) in bytes.iter().enumerate() {
            if is_unescaped(byte) || (byte == b'=' && self != Self::Full && escaped_byte(&bytes[at..]).is_none()) {
                to.push(char::from(byte));
            } else {
                write!(to, "={byte:02X}").expect("a string takes everything");
            }
        }
    }
}

impl FromStr for IdEscaping {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "full" => Ok(Self::Full),
            "minimal" => Ok(Self::Minimal),
            "unset" => Ok(Self::Unset),
            _ => Err("write full or minimal"),
        }
    }
}

impl fmt::Display for IdEscaping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "full",
            Self::Minimal => "minimal",
            Self::Unset => "unset",
        })
    }
}

/// Appends `text` with [`IdEscaping::Full`].
pub fn escape_id(text: &str, to: &mut String) {
    IdEscaping::Full.append(text, to);
}

/// The byte whose escape `id` begins with.
fn escaped_byte(id: &[u8]) -> Option<u8> {
    let value = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    };
    match id {
        [b'=', high, low, ..] => Some((value(*high)? << 4) | value(*low)?),
        _ => None,
    }
}

/// `id` with each escape replaced by its byte, if that is text.
fn decode(id: &str) -> Option<String> {
    let mut rest = id.as_bytes();
    let mut text = Vec::with_capacity(rest.len());
    while let Some(&first) = rest.first() {
        let (byte, length) = escaped_byte(rest).map_or((first, 1), |byte| (byte, 3));
        text.push(byte);
        rest = &rest[length..];
    }
    String::from_utf8(text).ok()
}

/// If the variants spell the text of `object`'s id differently: the variant that did not make this id, and its name for `object`.
pub fn other_spelling(object: &ObjectRef) -> Option<(IdEscaping, ObjectRef)> {
    let id = Some(object.object_id.as_str()).filter(|id| id.contains('='))?;
    let text = decode(id).filter(|text| text.contains('='))?;
    let (full, minimal) = (IdEscaping::Full.escape(&text), IdEscaping::Minimal.escape(&text));
    let (variant, other) = match (full == id, minimal == id) {
        (true, false) => (IdEscaping::Minimal, minimal),
        (false, true) => (IdEscaping::Full, full),
        (true, true) | (false, false) => return None,
    };
    Some((variant, ObjectRef::new(object.object_type.as_str(), &other).ok()?))
}

/// The warning for whoever writes `object` to a store in SpiceDB's language, if a gateway may ask for it by another id.
pub fn spelling_warning(object: &ObjectRef) -> Option<String> {
    let (variant, other) = other_spelling(object)?;
    let own = if variant == IdEscaping::Full { IdEscaping::Minimal } else { IdEscaping::Full };
    Some(format!(
        "gateways and AuthZEN with the id escaping `{variant}` know {object} as {other}, and miss its grants and bans; if you \
         use them, set `id_escaping` to `{own}` in their rules, and `gateway.id_escaping` on nodes; without that setting, they \
         refuse this id"
    ))
}

/// Whether `text` has a character that ids cannot have, so that escaping it helps.
pub fn needs_escape(text: &str) -> bool {
    text.bytes().any(|byte| !is_unescaped(byte) && byte != b'=')
}

/// The name of `object` in stores with SpiceDB's language, if its id must be escaped there.
pub fn escaped_object(object: &ObjectRef) -> Option<ObjectRef> {
    let id = Some(object.object_id.as_str()).filter(|id| needs_escape(id))?;
    ObjectRef::new(object.object_type.as_str(), &IdEscaping::Full.escape(id)).ok()
}

/// The name of `object` in stores with OpenFGA models, if its id is an escaped text that can be an id there.
pub fn unescaped_object(object: &ObjectRef) -> Option<ObjectRef> {
    let text = unescape_id(object.object_id.as_str())?;
    let unescaped = ObjectRef::of(Language::Openfga, object.object_type.as_str(), &text).ok();
    unescaped.filter(|it| !it.object_id.is_wildcard())
}

/// The text that `id` stands for, if escaping can have made it.
pub fn unescape_id(id: &str) -> Option<String> {
    Some(id).filter(|id| !needs_escape(id)).and_then(decode).filter(|text| needs_escape(text))
}

/// Whether escaping leaves this byte as it is.
pub(crate) fn is_unescaped(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"/_|-+".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variants_differ_only_for_an_equals_sign_that_begins_no_escape() {
        let other =
            |id: &str| other_spelling(&ObjectRef::new("user", id).expect("valid")).map(|it| it.1.object_id.to_string());
        for (text, full, minimal) in [
            ("beth@the-smiths.com", "beth=40the-smiths=2Ecom", "beth=40the-smiths=2Ecom"),
            ("uid=tom@corp", "uid=3Dtom=40corp", "uid=tom=40corp"),
            ("YQ==", "YQ=3D=3D", "YQ=="),
            ("a=41", "a=3D41", "a=3D41"),
            ("a=4@", "a=3D4=40", "a=4=40"),
            ("*", "=2A", "=2A"),
            ("Zoë \0", "Zo=C3=AB=20=00", "Zo=C3=AB=20=00"),
        ] {
            assert_eq!([IdEscaping::Full.escape(text), IdEscaping::Minimal.escape(text)], [full, minimal]);
            let expected = [minimal, full].map(|id| (full != minimal).then_some(id.to_owned()));
            assert_eq!([other(full), other(minimal)], expected, "{text}");
            assert_eq!(IdEscaping::Unset.require_one_spelling(text).is_ok(), full == minimal, "{text}");
            assert!([full, minimal].iter().all(|id| IdEscaping::Unset.unescape(id).as_deref() == Some(text)), "{text}");
        }
        // No variant makes these.
        assert_eq!(["=41=", "=FF=", "a=b=3Dc"].map(other), [None, None, None]);
    }

    /// All texts of up to five of the characters that could cause a collision.
    #[test]
    fn each_id_has_one_text_whichever_variant_made_it() {
        let mut texts = vec![String::new()];
        for _ in 0..5 {
            texts = texts
                .iter()
                .flat_map(|text| ['=', '3', '4', '0', 'D', '@'].map(|next| format!("{text}{next}")))
                .collect();
            for variant in [IdEscaping::Full, IdEscaping::Minimal] {
                for text in &texts {
                    assert_eq!(variant.unescape(&variant.escape(text)).as_ref(), Some(text));
                }
            }
        }
    }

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
