//! Validated string types for object types, relations, object ids and other names. A cache in each thread shares the
//! memory of names that recur.
//!
//! A new name follows the grammar of the authzed.api.v1 wire protocol, so that whatever SpiceDB accepts is accepted
//! here. A name from a disk or from another node was accepted before, by the grammar of its language. It is only
//! checked for what the store relies on: no name is empty, is longer than its kind may be, or contains a NUL byte.
//!
//! A short name is stored inline. Applying a log entry copies, hashes and compares each of its names several times, and
//! would otherwise miss the CPU's cache for most of them.

use std::borrow::Borrow;
use std::cell::RefCell;
use std::fmt;

use ecow::EcoString;
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Language, escape_id, limits};

/// An error never repeats more of a hostile input than a person would read.
const SHOWN_CHARACTERS: usize = 80;
const OBJECT_ID_RULE: &str = "an object id is 1 to 1024 characters of a-z, A-Z, 0-9 and / _ | - = +, or a single *";

/// Why a text is not a name. The message says which rule was broken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{kind} {text:?} is not valid: {rule}{}", self.remedy())]
pub struct NameError {
    kind: &'static str,
    text: String,
    rule: &'static str,
}

impl NameError {
    pub(super) fn new(kind: &'static str, text: &str, rule: &'static str) -> Self {
        let text = text.chars().take(SHOWN_CHARACTERS).collect();
        Self { kind, text, rule }
    }

    /// Whether the name is a part of a relationship's key.
    pub(super) fn is_of_relationship(&self) -> bool {
        ["object type", "object id", "relation"].contains(&self.kind)
    }

    /// What to write instead of an e-mail address, the most frequent id that SpiceDB's language does not have.
    fn remedy(&self) -> String {
        if self.rule != OBJECT_ID_RULE || !self.text.contains('@') {
            return String::new();
        }
        let mut escaped = String::new();
        escape_id(&self.text, &mut escaped);
        let is_whole = self.text.chars().count() < SHOWN_CHARACTERS && check_object_id(&escaped).is_ok();
        let or = if is_whole { format!(", or write the address as {escaped}") } else { String::new() };
        format!("; instead of an e-mail address, use an id that never changes{or}")
    }
}

macro_rules! name_type {
    ($(#[$doc:meta])* $name:ident, $check:path, $check_kept:path, $text:path) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(EcoString);

        impl $name {
            /// Parses and validates `text`.
            pub fn new(text: &str) -> Result<Self, NameError> {
                $check(text)?;
                Ok(Self($text(text)))
            }

            /// Restores a name that was written to a disk, a log or a cursor.
            pub fn kept(text: &str) -> Result<Self, NameError> {
                $check_kept(text)?;
                Ok(Self($text(text)))
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        // Serialized as text without a copy, since a log entry contains thousands of names.
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Text;

                impl Visitor<'_> for Text {
                    type Value = $name;

                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str("a name")
                    }

                    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<$name, E> {
                        $name::kept(text).map_err(E::custom)
                    }
                }

                deserializer.deserialize_str(Text)
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;

            fn try_from(text: String) -> Result<Self, NameError> {
                Self::new(&text)
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0.as_str().to_owned()
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

name_type!(
    /// The type of an object, with optional prefixes: `document`, `tenant/document`. At most 128 bytes.
    TypeName,
    check_type_name,
    check_kept_type,
    shared
);
name_type!(
    /// A relation or permission: `viewer`. At most 64 bytes.
    RelationName,
    check_relation_name,
    check_kept_relation,
    shared
);
name_type!(
    /// The name of a caveat. It may be shorter than that of a type and have more kinds of characters, as in SpiceDB. At
    /// most 128 bytes.
    CaveatName,
    check_caveat_name,
    check_caveat_name,
    EcoString::from
);
name_type!(
    /// The name of a relationship counter. At most 64 bytes.
    CounterName,
    check_counter_name,
    check_counter_name,
    EcoString::from
);
name_type!(
    /// The id of an object, or `*` for every object of a type where a subject may be a wildcard. At most 1024 bytes.
    ObjectId,
    check_object_id,
    check_kept_id,
    EcoString::from
);
name_type!(
    /// A client's name for one write, so that the write can be sent again and takes effect once. At most 128 bytes.
    IdempotencyKey,
    check_idempotency_key,
    check_idempotency_key,
    EcoString::from
);
name_type!(
    /// The name of a region or a zone. At most 63 bytes.
    LocalityName,
    check_locality_name,
    check_locality_name,
    EcoString::from
);
name_type!(
    /// The name of an enforcement point. At most 63 bytes.
    PointName,
    check_point_name,
    check_point_name,
    EcoString::from
);
name_type!(
    /// The name of a store. At most 63 bytes.
    StoreName,
    check_store_name,
    check_store_name,
    EcoString::from
);
name_type!(
    /// The name of a source of relationships. At most 63 bytes.
    SourceName,
    check_source_name,
    check_source_name,
    EcoString::from
);

macro_rules! in_languages {
    ($($name:ident: $kind:literal, $rule:literal;)*) => {
        $(impl $name {
            /// Parses a name for a store of this language.
            pub fn of(language: Language, text: &str) -> Result<Self, NameError> {
                match language {
                    Language::Spicedb => Self::new(text),
                    // OpenFGA's other rules for the names of types and relations are checked when a model is validated.
                    Language::Openfga => {
                        let name = Self::kept(text).ok().filter(|_| is_word(text));
                        name.ok_or_else(|| NameError::new($kind, text, $rule))
                    }
                }
            }

            /// Parses a name for a store whose language the caller does not know; the store's nodes validate the name later. If
            /// no language allows the name, the error is that of OpenFGA's rules, which hold in every store.
            pub fn of_any(text: &str) -> Result<Self, NameError> {
                Self::new(text).or_else(|_| Self::of(Language::Openfga, text))
            }
        })*
    };
}

in_languages! {
    TypeName: "object type", "a type is 1 to 128 bytes long, and has no spaces and none of : and #";
    RelationName: "relation", "a relation is 1 to 64 bytes long, and has no spaces and none of : and #";
    ObjectId: "object id", "an id is 1 to 1024 bytes long, and has no spaces and none of : and #";
}

impl ObjectId {
    /// The id that stands for every object of its type.
    pub const WILDCARD: &'static str = "*";

    pub fn wildcard() -> Self {
        Self(EcoString::from(Self::WILDCARD))
    }

    /// The memory that it takes beside its own size: none if it is short.
    pub fn heap_bytes(&self) -> usize {
        // Approximately what the allocator and the reference counter add.
        const OVERHEAD: usize = 24;
        if self.0.len() <= EcoString::INLINE_LIMIT { 0 } else { self.0.len() + OVERHEAD }
    }

    pub fn is_wildcard(&self) -> bool {
        &*self.0 == Self::WILDCARD
    }
}

impl StoreName {
    pub const DEFAULT: &'static str = "default";

    pub fn of_default() -> Self {
        Self(EcoString::from(Self::DEFAULT))
    }
}

/// Checks the rules that the names of all languages share.
fn check_kept(kind: &'static str, text: &str, max_bytes: usize) -> Result<(), NameError> {
    const RULE: &str = "a stored name is neither empty nor longer than its kind may be, and has no NUL byte";
    let fits = (1..=max_bytes).contains(&text.len()) && !text.as_bytes().contains(&0);
    if fits { Ok(()) } else { Err(NameError::new(kind, text, RULE)) }
}

/// Whether `text` has only characters that OpenFGA allows in a part of `type:id#relation`.
fn is_word(text: &str) -> bool {
    !text.contains(|c: char| c.is_whitespace() || c.is_control() || ":#".contains(c))
}

fn check_kept_type(text: &str) -> Result<(), NameError> {
    check_kept("object type", text, limits::TYPE_NAME_BYTES)
}

fn check_kept_relation(text: &str) -> Result<(), NameError> {
    check_kept("relation", text, limits::RELATION_NAME_BYTES)
}

fn check_kept_id(text: &str) -> Result<(), NameError> {
    check_kept("object id", text, limits::OBJECT_ID_BYTES)
}

/// `^[a-z][a-z0-9_]{1,max-2}[a-z0-9]$`, the shape shared by type segments and relations.
fn is_identifier(text: &str, max: usize) -> bool {
    let bytes = text.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else {
        return false;
    };
    (3..=max).contains(&bytes.len())
        && first.is_ascii_lowercase()
        && (last.is_ascii_lowercase() || last.is_ascii_digit())
        && bytes.iter().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'_')
}

fn check_type_name(text: &str) -> Result<(), NameError> {
    const RULE: &str = "a type is 3 to 64 characters of a-z, 0-9 and _, begins with a letter, does not end with _, and may \
                        have prefixes divided by /, 128 bytes in all";
    let fits = text.len() <= limits::TYPE_NAME_BYTES;
    if fits && text.split('/').all(|segment| is_identifier(segment, 64)) {
        Ok(())
    } else {
        Err(NameError::new("object type", text, RULE))
    }
}

fn check_caveat_name(text: &str) -> Result<(), NameError> {
    const RULE: &str = "a caveat is 1 to 128 characters of a-z, A-Z, 0-9 and / _ | -, and does not begin with / | or -";
    let bytes = text.as_bytes();
    let begins = bytes.first().is_some_and(|b| b.is_ascii_alphanumeric() || *b == b'_');
    let allowed = |b: &u8| b.is_ascii_alphanumeric() || b"/_|-".contains(b);
    if begins && bytes.len() <= limits::CAVEAT_NAME_BYTES && bytes.iter().all(allowed) {
        Ok(())
    } else {
        Err(NameError::new("caveat", text, RULE))
    }
}

fn check_relation_name(text: &str) -> Result<(), NameError> {
    const RULE: &str =
        "a relation is 3 to 64 characters of a-z, 0-9 and _, begins with a letter and does not end with _";
    if is_identifier(text, limits::RELATION_NAME_BYTES) { Ok(()) } else { Err(NameError::new("relation", text, RULE)) }
}

fn check_counter_name(text: &str) -> Result<(), NameError> {
    const RULE: &str =
        "a counter's name is 3 to 64 characters of a-z, 0-9 and _, begins with a letter and does not end with _";
    if is_identifier(text, limits::COUNTER_NAME_BYTES) { Ok(()) } else { Err(NameError::new("counter", text, RULE)) }
}

fn check_object_id(text: &str) -> Result<(), NameError> {
    let allowed = |b: &u8| b.is_ascii_alphanumeric() || b"/_|-=+".contains(b);
    let plain = !text.is_empty() && text.len() <= limits::OBJECT_ID_BYTES && text.as_bytes().iter().all(allowed);
    if plain || text == ObjectId::WILDCARD { Ok(()) } else { Err(NameError::new("object id", text, OBJECT_ID_RULE)) }
}

/// Refuses a space at either end, since a header loses it in transit.
fn check_idempotency_key(text: &str) -> Result<(), NameError> {
    const RULE: &str = "a key is 1 to 128 printable ASCII characters with no space at either end";
    let printable = text.bytes().all(|b| b.is_ascii_graphic() || b == b' ');
    let fits = (1..=limits::IDEMPOTENCY_KEY_BYTES).contains(&text.len());
    if printable && fits && text.trim_matches(' ') == text {
        Ok(())
    } else {
        Err(NameError::new("idempotency key", text, RULE))
    }
}

fn check_locality_name(text: &str) -> Result<(), NameError> {
    const RULE: &str = "a region or a zone is 1 to 63 characters of a-z, A-Z, 0-9 and . _ -";
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    let fits = (1..=limits::LOCALITY_NAME_BYTES).contains(&text.len());
    if fits && text.bytes().all(allowed) { Ok(()) } else { Err(NameError::new("place", text, RULE)) }
}

fn check_point_name(text: &str) -> Result<(), NameError> {
    const RULE: &str = "an enforcement point's name is 1 to 63 characters of a-z, A-Z, 0-9 and . _ -";
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    let fits = (1..=limits::POINT_NAME_BYTES).contains(&text.len());
    if fits && text.bytes().all(allowed) { Ok(()) } else { Err(NameError::new("point", text, RULE)) }
}

/// A name begins with a letter, but the id of a store does not, so no name is taken for an id.
fn check_store_name(text: &str) -> Result<(), NameError> {
    const RULE: &str = "a store's name is 1 to 63 characters of a-z, 0-9 and . _ -, and begins with a letter";
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b);
    let begins = text.as_bytes().first().is_some_and(u8::is_ascii_lowercase);
    let fits = text.len() <= limits::STORE_NAME_BYTES;
    if begins && fits && text.bytes().all(allowed) { Ok(()) } else { Err(NameError::new("store", text, RULE)) }
}

/// A valid name needs no escapes in JSON.
fn check_source_name(text: &str) -> Result<(), NameError> {
    const RULE: &str = "a source's name is 1 to 63 characters of a-z, 0-9 and . _ -, and begins with a letter";
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b);
    let begins = text.as_bytes().first().is_some_and(u8::is_ascii_lowercase);
    let fits = text.len() <= limits::SOURCE_NAME_BYTES;
    if begins && fits && text.bytes().all(allowed) { Ok(()) } else { Err(NameError::new("source", text, RULE)) }
}

// Texts that come again and again: an import names the same few types and relations thousands of times. A thread keeps
// those that it met last, so that most of them need no memory of their own.

/// More than the types and relations of most requests.
const CACHE_SLOTS: usize = 32;
/// How often a text is given out before a new copy takes its place. Threads that work on different requests then seldom
/// write to the same reference counter.
const MAX_REUSES: u32 = 1_000;

/// The last text that mapped to this slot, and how often the text may still be given out.
type CacheSlot = Option<(EcoString, u32)>;

thread_local! {
    static RECENT: RefCell<[CacheSlot; CACHE_SLOTS]> = const { RefCell::new([const { None }; CACHE_SLOTS]) };
}

/// The text, in the memory of an equal one if this thread met one lately.
pub(super) fn shared(text: &str) -> EcoString {
    if text.len() <= EcoString::INLINE_LIMIT {
        return EcoString::from(text);
    }
    let bytes = text.as_bytes();
    let ends = bytes.first().zip(bytes.last()).map_or(0, |(first, last)| usize::from(*first) * 5 + usize::from(*last));
    let slot = (ends + bytes.len() * 3) % CACHE_SLOTS;
    let find = |recent: &RefCell<[CacheSlot; CACHE_SLOTS]>| {
        let slot = &mut recent.borrow_mut()[slot];
        match slot {
            Some((known, uses)) if **known == *text && *uses > 0 => {
                *uses -= 1;
                known.clone()
            }
            _ => {
                let new = EcoString::from(text);
                *slot = Some((new.clone(), MAX_REUSES));
                new
            }
        }
    };
    // A thread that is ending has already dropped its cache.
    RECENT.try_with(find).unwrap_or_else(|_| EcoString::from(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_names_follow_the_wire_grammar() {
        for good in ["user", "abc", "tenant/user", "org_1/team_2/doc", "folder2"] {
            assert!(TypeName::new(good).is_ok(), "{good}");
        }
        for bad in ["", "ab", "User", "user_", "1user", "us er", "/user", "user/", "a/user", "us\0er"] {
            assert!(TypeName::new(bad).is_err(), "{bad:?}");
        }
        assert!(TypeName::new(&"a".repeat(65)).is_err());
    }

    #[test]
    fn a_kept_name_is_read_whatever_its_language() {
        for name in ["user", "User-Group", "Ä", "x y"] {
            assert_eq!(TypeName::kept(name).unwrap().as_str(), name);
            assert!(RelationName::kept(name).is_ok() && ObjectId::kept(name).is_ok(), "{name}");
            let json = serde_json::to_string(name).unwrap();
            assert_eq!(serde_json::from_str::<TypeName>(&json).unwrap().as_str(), name);
        }
        for bad in ["", "us\0er", &"a".repeat(1025)] {
            assert!(TypeName::kept(bad).is_err(), "{bad:?}");
            assert!(RelationName::kept(bad).is_err() && ObjectId::kept(bad).is_err(), "{bad:?}");
        }
        assert!(LocalityName::kept("a/b").is_err(), "it has no language but ours");
    }

    #[test]
    fn a_name_is_validated_by_the_language_of_its_store() {
        for name in ["anne@example.com", "Zoë", "a", "x".repeat(1024).as_str()] {
            assert_eq!(ObjectId::of(Language::Openfga, name).unwrap().as_str(), name);
        }
        assert!(ObjectId::of(Language::Spicedb, "anne@example.com").is_err());
        assert!(TypeName::of(Language::Openfga, "Team").is_ok() && TypeName::of(Language::Spicedb, "Team").is_err());
        for bad in ["", "a b", "a:b", "a#b", "a\n", "a\0", &"x".repeat(1025)] {
            assert!(ObjectId::of(Language::Openfga, bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_name_for_an_unknown_store_suits_some_language() {
        for name in ["document", "tenant/document", "Document", "can-view"] {
            assert_eq!(TypeName::of_any(name).unwrap().as_str(), name);
            // So while the language is unknown, OpenFGA's rules refuse no valid name.
            assert!(TypeName::of(Language::Openfga, name).is_ok(), "{name}");
        }
        for bad in ["", "a b", "a:b", "a#b", "a\0", &"x".repeat(129)] {
            let error = TypeName::of_any(bad).expect_err(bad).to_string();
            assert!(error.starts_with("object type") && error.ends_with("none of : and #"), "{error}");
        }
    }

    #[test]
    fn an_e_mail_address_is_refused_with_what_to_write_instead() {
        let error = |id: &str| ObjectId::new(id).expect_err(id).to_string();
        assert!(error("ann+x@example.com").ends_with("write the address as ann+x=40example=2Ecom"));
        assert!(error("zoë@example.com").ends_with("write the address as zo=C3=AB=40example=2Ecom"));
        assert!(error(&format!("a@{}", "b".repeat(100))).ends_with("use an id that never changes"));
        assert!(!error("a.b").contains("e-mail"));
    }

    #[test]
    fn caveat_names_follow_the_wire_grammar() {
        for good in ["x", "Odd", "_f", "1x", "a/b/c", "on|off-peak"] {
            assert!(CaveatName::new(good).is_ok(), "{good}");
        }
        for bad in ["", "/a", "-a", "a b", "é", "a\0"] {
            assert!(CaveatName::new(bad).is_err(), "{bad:?}");
        }
        assert!(CaveatName::new(&"a".repeat(129)).is_err());
    }

    #[test]
    fn relation_names_follow_the_wire_grammar() {
        assert!(RelationName::new("view_all").is_ok());
        for bad in ["", "...", "ab", "View", "view_", "a/b"] {
            assert!(RelationName::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn idempotency_keys_are_printable_and_bounded() {
        for good in ["1", "order 17/create", "!~", &"k".repeat(128)] {
            assert!(IdempotencyKey::new(good).is_ok(), "{good}");
        }
        for bad in ["", " a", "a ", "a\tb", "a\0", "a\u{7f}", "é", &"k".repeat(129)] {
            assert!(IdempotencyKey::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn locality_names_are_plain_and_bounded() {
        for good in ["n", "eu-north.1", "Rack_7", &"r".repeat(63)] {
            assert!(LocalityName::new(good).is_ok(), "{good}");
        }
        for bad in ["", "eu north", "a/b", "é", "a\0", &"r".repeat(64)] {
            assert!(LocalityName::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn stores_are_called_by_plain_names() {
        for good in ["a", "acme-eu.1", "tenant_7", StoreName::DEFAULT, &"s".repeat(63)] {
            assert!(StoreName::new(good).is_ok(), "{good}");
        }
        for bad in ["", "Acme", "1a", "-a", "a b", "a/b", "a\0", &"s".repeat(64)] {
            assert!(StoreName::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn object_ids_hold_the_documented_characters_only() {
        for good in ["1", "a/b|c=d+e-f_g", "*"] {
            assert!(ObjectId::new(good).is_ok(), "{good}");
        }
        for bad in ["", "a b", "a*", "**", "a\0", "é", "a:b", "a#b"] {
            assert!(ObjectId::new(bad).is_err(), "{bad:?}");
        }
        assert!(ObjectId::new(&"x".repeat(1024)).is_ok());
        assert!(ObjectId::new(&"x".repeat(1025)).is_err());
        assert!(ObjectId::new("*").unwrap().is_wildcard());
    }

    #[test]
    fn equal_texts_share_their_memory_for_a_while() {
        let first = shared("tenant/document_of_a_team");
        let others: Vec<_> = (0..MAX_REUSES).map(|_| shared("tenant/document_of_a_team")).collect();
        assert!(others.iter().all(|other| first.as_ptr() == other.as_ptr()));
        let later = shared("tenant/document_of_a_team");
        assert!(first.as_ptr() != later.as_ptr() && later == first);
    }

    #[test]
    fn a_text_is_never_taken_for_another() {
        for round in 0..3 {
            for length in 0..6 {
                for letter in 'a'..='z' {
                    let text = format!("{letter}{}{letter}", "x".repeat(EcoString::INLINE_LIMIT + length));
                    assert_eq!(&*shared(&text), text, "{round}");
                }
            }
        }
        assert_eq!(&*shared(""), "");
    }
}
