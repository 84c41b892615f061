//! The zookie: an opaque token that names one index of one cluster's log. This file is its only codec. It also
//! recognizes the tokens of SpiceDB, to tell them from zookies and from noise.
//!
//! ```text
//! version 1 (u8) | lineage (u64) | shard (u16) | index (u64) | crc32c of what precedes (u32)      all big-endian
//! version 2 (u8) | lineage (u64) | shard (u16) | index (u64) | store (u32) | crc32c of what precedes (u32)
//! ```
//! written in base64url without padding: 23 bytes, 31 characters, and 27 bytes, 36 characters. The last character of
//! version 1 has two unused bits, which must be zero, so that one zookie has one spelling.
//!
//! Version 2 is for all stores except the default one. All stores share one log and its indexes, so a zookie of one
//! store can also tell another store how fresh an answer must be. Only a watch must continue in the store that it began
//! in.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use prost::Message;
use quorate_core::model::{Error, ErrorCode, Lineage, Revision, StoreId, limits};

const VERSION: u8 = 1;
/// The version for stores other than the default one.
const VERSION_WITH_STORE: u8 = 2;
/// The last version that may ever exist. Versions stay below 8, since the tokens of SpiceDB begin with a protobuf tag,
/// which is 8 at least.
const LAST_VERSION: u8 = 7;
const BODY_BYTES: usize = 1 + 8 + 2 + 8;
const STORE_BYTES: usize = 4;
const CHECKSUM_BYTES: usize = 4;
const BYTES: usize = BODY_BYTES + STORE_BYTES + CHECKSUM_BYTES;

const _: () = assert!(BYTES.div_ceil(3) * 4 <= limits::ZOOKIE_BYTES);

/// The state that an answer was made from, and its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Zookie {
    /// The cluster. Indexes of different lineages do not compare.
    pub lineage: Lineage,
    /// Always 0: a token with another is refused.
    pub shard: u16,
    /// The index.
    pub revision: Revision,
    /// The store that the answer was about.
    pub store: StoreId,
}

/// Why a text is not a zookie.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ZookieError {
    /// It does not have the form of a zookie.
    #[error("this token is not a Quorate zookie; send a token exactly as a response contained it")]
    NotAZookie,
    /// It has the form of a zookie, but the checksum does not match.
    #[error("this zookie is damaged; send a token exactly as a response contained it")]
    Damaged,
    /// SpiceDB made it, so it names no state of this cluster.
    #[error(
        "this is a ZedToken from SpiceDB, which names no state of this cluster; use a token from this cluster, or \
         at_least_as_fresh, which then means full consistency"
    )]
    OfSpicedb,
    /// It names a shard, and no cluster has any.
    #[error("this zookie names shard {0}, but no cluster has shards; send a token exactly as a response contained it")]
    OfShard(u16),
    /// A newer version of the product made it.
    #[error(
        "this zookie has version {0}, but this node only understands versions up to {VERSION_WITH_STORE}; upgrade the \
         node"
    )]
    NewerVersion(u8),
}

impl From<ZookieError> for Error {
    fn from(error: ZookieError) -> Self {
        Self::new(ErrorCode::InvalidZookie, format!("invalid zedtoken: {error}"))
    }
}

impl Zookie {
    /// The error for a zookie whose state has a change that a failback has discarded.
    pub fn discarded() -> Error {
        const MESSAGE: &str = "the zookie names a state with changes that were never copied to the new primary, and were \
                               discarded at a failback. Repeat the change, or read again without the zookie, and use the new one";
        Error::new(ErrorCode::ZookieFromFuture, MESSAGE)
    }

    pub fn version(&self) -> u8 {
        if self.store == StoreId::DEFAULT { VERSION } else { VERSION_WITH_STORE }
    }

    pub fn encode(&self) -> String {
        let mut bytes = Vec::with_capacity(BYTES);
        bytes.push(self.version());
        bytes.extend(self.lineage.0.to_be_bytes());
        bytes.extend(self.shard.to_be_bytes());
        bytes.extend(self.revision.index().to_be_bytes());
        if self.store != StoreId::DEFAULT {
            bytes.extend(self.store.get().to_be_bytes());
        }
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Reads a token that a client sent back.
    pub fn decode(token: &str) -> Result<Self, ZookieError> {
        Self::decode_own(token).map_err(|error| match error {
            ZookieError::NotAZookie if ZedToken::decode(token).is_some() => ZookieError::OfSpicedb,
            error => error,
        })
    }

    fn decode_own(token: &str) -> Result<Self, ZookieError> {
        if token.len() > limits::ZOOKIE_BYTES {
            return Err(ZookieError::NotAZookie);
        }
        let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| ZookieError::NotAZookie)?;
        // The version comes first: a newer one may have another length.
        let store_bytes = match bytes.first() {
            Some(&VERSION) => 0,
            Some(&VERSION_WITH_STORE) => STORE_BYTES,
            Some(&newer) if (VERSION..=LAST_VERSION).contains(&newer) => return Err(ZookieError::NewerVersion(newer)),
            Some(_) | None => return Err(ZookieError::NotAZookie),
        };
        if bytes.len() != BODY_BYTES + store_bytes + CHECKSUM_BYTES {
            return Err(ZookieError::NotAZookie);
        }
        let (body, checksum) = bytes.split_at(BODY_BYTES + store_bytes);
        if crc32c::crc32c(body).to_be_bytes() != checksum {
            return Err(ZookieError::Damaged);
        }
        let lineage = Lineage(u64::from_be_bytes(array(body, 1)));
        let shard = u16::from_be_bytes(array(body, 9));
        if shard != 0 {
            return Err(ZookieError::OfShard(shard));
        }
        let revision = Revision::new(u64::from_be_bytes(array(body, 11)));
        let store = match store_bytes {
            0 => StoreId::DEFAULT,
            _ => StoreId::new(u32::from_be_bytes(array(body, BODY_BYTES))),
        };
        // The default store has only the shorter token.
        let is_named_for_nothing = store_bytes > 0 && store == StoreId::DEFAULT;
        if is_named_for_nothing { Err(ZookieError::NotAZookie) } else { Ok(Self { lineage, shard, revision, store }) }
    }
}

/// `N` bytes of a whole record from `at` on. Callers must stay inside the record.
fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    std::array::from_fn(|i| bytes[at + i])
}

// Tokens of SpiceDB, which applications keep after a migration to this product. Only tells them from zookies and from
// noise: their content says nothing about a state of this cluster.
//
// A ZedToken is a protobuf message in base64, with the standard alphabet and padding. Field 3 holds the revision as a
// text, then the beginning of the datastore's id and a hash of the schema; field 2, in tokens of old versions, the
// revision as a number. What a revision looks like depends on the datastore. Cursors have the revision in field 1,
// among much else.

/// The longest token that is decoded. If SpiceDB uses Postgres, tokens grow with the number of open transactions.
const MAX_TOKEN_BYTES: usize = limits::CURSOR_BYTES;

/// The part of a ZedToken that is decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZedToken {
    /// The state, as SpiceDB's datastore names it.
    pub revision: String,
}

#[derive(Clone, PartialEq, Message)]
struct AnyZedToken {
    #[prost(message, optional, tag = "2")]
    earlier: Option<Numbered>,
    #[prost(message, optional, tag = "3")]
    current: Option<Named>,
}

#[derive(Clone, PartialEq, Message)]
struct AnyCursor {
    #[prost(message, optional, tag = "1")]
    current: Option<Named>,
}

#[derive(Clone, PartialEq, Message)]
struct Numbered {
    #[prost(uint64, tag = "1")]
    revision: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Named {
    #[prost(string, tag = "1")]
    revision: String,
}

impl ZedToken {
    /// Reads a token; `None` if SpiceDB does not make such tokens.
    pub fn decode(token: &str) -> Option<Self> {
        let AnyZedToken { earlier, current } = read(token)?;
        match (earlier, current) {
            (None, Some(Named { revision })) if is_revision(&revision) => Some(Self { revision }),
            (Some(Numbered { revision }), None) => Some(Self { revision: revision.to_string() }),
            (_, _) => None,
        }
    }
}

/// Whether SpiceDB makes such cursors or ZedTokens.
pub fn is_of_spicedb(token: &str) -> bool {
    let cursor = read(token).and_then(|AnyCursor { current }| current);
    cursor.is_some_and(|named| is_revision(&named.revision)) || ZedToken::decode(token).is_some()
}

fn read<M: Message + Default>(token: &str) -> Option<M> {
    if token.len() > MAX_TOKEN_BYTES {
        return None;
    }
    M::decode(STANDARD.decode(token).ok()?.as_slice()).ok()
}

/// A number, two with a point between them, or base64.
fn is_revision(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=.".contains(&byte))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_zookie() -> impl Strategy<Value = Zookie> {
        let store = prop_oneof![Just(1), any::<u32>()];
        (any::<u64>(), any::<u64>(), store).prop_map(|(lineage, index, store)| Zookie {
            lineage: Lineage(lineage),
            shard: 0,
            revision: Revision::new(index),
            store: StoreId::new(store),
        })
    }

    #[test]
    fn the_format_is_fixed() {
        let revision = Revision::new(0x0b0c_0d0e);
        let zookie =
            Zookie { lineage: Lineage(0x0102_0304_0506_0708), shard: 0x090a, revision, store: StoreId::DEFAULT };
        assert_eq!(zookie.encode(), "AQECAwQFBgcICQoAAAAACwwNDiuVmO0");
        let other = Zookie { store: StoreId::new(0x0f10_1112), ..zookie };
        assert_eq!(other.encode(), "AgECAwQFBgcICQoAAAAACwwNDg8QERIJObqD");
        assert_eq!(Zookie::decode(&other.encode()), Err(ZookieError::OfShard(0x090a)));
    }

    #[test]
    fn decoding_distinguishes_noise_spicedb_tokens_and_newer_versions() {
        let good =
            Zookie { lineage: Lineage(7), shard: 0, revision: Revision::new(9), store: StoreId::DEFAULT }.encode();
        let cut = "GhUKEzE2OTM1NDA5NDAzNzMwNDU3Mjc";
        for text in ["", "not base64!", cut, "====", &good[..20], &format!("{good}A"), &"A".repeat(5000)] {
            assert_eq!(Zookie::decode(text), Err(ZookieError::NotAZookie), "{text}");
        }
        assert_eq!(Zookie::decode(&format!("{cut}=")), Err(ZookieError::OfSpicedb));
        assert_eq!(Zookie::decode("AwAAAAAA"), Err(ZookieError::NewerVersion(3)));
    }

    proptest! {
        #[test]
        fn a_zookie_survives_the_round_trip(zookie in any_zookie()) {
            prop_assert_eq!(Zookie::decode(&zookie.encode()), Ok(zookie));
        }

        #[test]
        fn an_altered_character_is_refused(zookie in any_zookie(), at in any::<prop::sample::Index>(), by in "[A-Za-z0-9_=+/ -]") {
            let token = zookie.encode();
            prop_assert_eq!(token.len(), if zookie.store == StoreId::DEFAULT { 31 } else { 36 });
            let at = at.index(token.len());
            let mut altered = token.clone();
            altered.replace_range(at..=at, &by);
            prop_assume!(altered != token);
            prop_assert!(Zookie::decode(&altered).is_err());
        }

        #[test]
        fn no_text_panics(text in ".{0,64}") {
            let _ = Zookie::decode(&text);
        }
    }
}

#[cfg(test)]
mod spicedb_token_tests {
    use proptest::prelude::*;
    use quorate_core::model::{Revision, StoreId};

    use super::*;
    use crate::Zookie;

    const CURSOR: &str =
        "CkgKEzE2OTM1NDA5NDAzNzMwNDU3MjcSHWRvY3VtZW50OnBsYW4jdmlld2VyQHVzZXI6dG9tGhBmMDBkY2FmZTEyMzQ1Njc4IAE=";

    #[test]
    fn tokens_of_every_datastore_and_age_are_known() {
        let cases = [
            // Spanner and memory; without and with what newer versions add; then CockroachDB, MySQL, Postgres.
            ("GhUKEzE2OTM1NDA5NDAzNzMwNDU3Mjc=", "1693540940373045727"),
            ("Gh8KEzE3OTUzNDc3MjE2NTcxMjgwOTQSCDlmZjNjMjdk", "1795347721657128094"),
            ("GjEKEzE2OTM1NDA5NDAzNzMwNDU3MjcSCGQxYjJhM2M0GhAwMTIzNDU2Nzg5YWJjZGVm", "1693540940373045727"),
            ("GioKHjE2OTM1NDA5NDAzNzMwNDU3MjcuMDAwMDAwMDAwMRIINWYwYzJiMWU=", "1693540940373045727.0000000001"),
            ("GgQKAjQy", "42"),
            ("GhQKCENKSUlFSkFJEghhYTExYmIyMg==", "CJIIEJAI"),
            // From the time when the revision was a number.
            ("EgQIh61L", "1234567"),
        ];
        for (token, revision) in cases {
            assert_eq!(ZedToken::decode(token).map(|token| token.revision).as_deref(), Some(revision), "{token}");
            assert!(is_of_spicedb(token), "{token}");
        }
        assert!(is_of_spicedb(CURSOR));
    }

    #[test]
    fn malformed_spicedb_tokens_are_not_recognized() {
        let cut = ["GhUKEzE2OTM1NDA5NDAzNzMwNDU3Mjc", "GhUKEzE2", "GhUKEzE2OTM1NDA5NDAz"];
        for token in ["", "nonsense", "GgA=", "Gg==", "AAAA", CURSOR].into_iter().chain(cut) {
            assert_eq!(ZedToken::decode(token), None, "{token}");
        }
        assert!(!is_of_spicedb("") && !is_of_spicedb(&CURSOR[..40]));
    }

    proptest! {
        #[test]
        fn a_damaged_zookie_is_no_zedtoken(lineage: u64, index: u64, at in 0..31_usize, by in "[A-Za-z0-9+/=]{1,2}") {
            let mut token = Zookie { lineage: Lineage(lineage), shard: 0, revision: Revision::new(index), store: StoreId::DEFAULT }.encode();
            token.replace_range(at..=at, &by);
            prop_assert_eq!(ZedToken::decode(&token), None);
            prop_assert!(!is_of_spicedb(&token));
        }

        #[test]
        fn no_text_panics(text in "[A-Za-z0-9+/=]{0,80}") {
            let _ = (ZedToken::decode(&text), is_of_spicedb(&text));
        }
    }
}
