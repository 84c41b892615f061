//! Encodes and decodes cursors (pagination tokens). A cursor holds the position to continue at, the snapshot, the
//! lineage (the identity of the cluster), and a digest of the request. This file is the only codec of cursors.
//!
//! ```text
//! 0x80 + version 2 (u8) | lineage (u64) | revision (u64) | digest of store + request (16 bytes) | place | crc32c (u32)
//! place: 1 (u8) | the last tuple's six parts, each as length (u16) and text
//!      | 2 (u8) | time of the first page in ms (u64) | candidates processed (u64)
//!      | 3 (u8)
//!      | 4 (u8) | updates of the next transaction that were reported (u64)
//!      | 5 (u8) | as for 2, but the candidates are those of a depth-first walk
//! ```
//! All numbers are big-endian, the checksum covers what precedes it, and the text is base64url without padding. The
//! first bit is set so that no cursor passes for the zookie of a later version.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_consistency::{Zookie, is_of_spicedb};
use quorate_core::engine::WalkOrder;
use quorate_core::model::{
    Error, ErrorCode, Lineage, ObjectRef, RelationName, Revision, SchemaVersionId, StoreId, SubjectRef, TimestampMs,
    Tuple, TupleKey, limits,
};

use crate::request_digest::PagedRead;

const VERSION: u8 = 0x80 | 2;
const AFTER_TUPLE: u8 = 1;
const AFTER_CANDIDATES: u8 = 2;
const AFTER_DELETION: u8 = 3;
const AFTER_CHANGES: u8 = 4;
const AFTER_DEPTH_FIRST_CANDIDATES: u8 = 5;
const DIGEST_BYTES: usize = 16;
/// A buffer size that fits most cursors.
const USUAL_BYTES: usize = 128;
const CHECKSUM_BYTES: usize = 4;
/// Bytes of the number of candidates, which only the checksum follows.
const COUNT_BYTES: usize = 8;
/// Bytes of both. This end, and what precedes it, are multiples of three bytes, so that each has a text of its own.
const END_BYTES: usize = COUNT_BYTES + CHECKSUM_BYTES;

const OF_DELETION: &str = "it belongs to a deletion; use it with that request";
const OF_CHANGES: &str = "it belongs to a list of changes; use it with that request";

const _: () = assert!(limits::OBJECT_ID_BYTES <= u16::MAX as usize);

/// Identifies the request that a cursor belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Digest([u8; DIGEST_BYTES]);

impl Digest {
    /// The digest of a request to `store`.
    pub(crate) fn new(store: StoreId, asked: PagedRead<'_>) -> Self {
        let mut digest = [0; DIGEST_BYTES];
        digest.copy_from_slice(&blake3::hash(&asked.to_json(store)).as_bytes()[..DIGEST_BYTES]);
        Self(digest)
    }

    /// Adds the schema version that the request names, if any, to the digest.
    pub(crate) fn under(self, version: Option<SchemaVersionId>) -> Self {
        version.map_or(self, |version| self.and(version.to_string().as_bytes()))
    }

    /// Adds the time that the request is about, if any, to the digest.
    pub(crate) fn at(self, time: Option<TimestampMs>) -> Self {
        time.map_or(self, |TimestampMs(millis)| self.and(&millis.to_be_bytes()))
    }

    /// Adds the relationships that come with the request, if any, to the digest.
    pub(crate) fn with(self, contextual: &[Tuple]) -> Self {
        if contextual.is_empty() {
            return self;
        }
        self.and(&serde_json::to_vec(contextual).expect("relationships are plain JSON"))
    }

    fn and(self, more: &[u8]) -> Self {
        let mut digest = [0; DIGEST_BYTES];
        digest.copy_from_slice(&blake3::hash(&[self.0.as_slice(), more].concat()).as_bytes()[..DIGEST_BYTES]);
        Self(digest)
    }
}

/// What all pages of a lookup must share to find the same candidates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WalkParameters {
    /// When the first page was requested: every page walks the relationships that were valid then.
    pub(crate) walked_at: TimestampMs,
    pub(crate) order: WalkOrder,
}

/// The position after which a stream continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StreamPosition {
    /// The last relationship that was returned, or deleted.
    Tuple(TupleKey),
    /// The candidates of a lookup that were processed.
    Candidates { walk: WalkParameters, count: u64 },
    /// A deletion whose outcome has no position: the filter finds what is left.
    Deletion,
    /// All changes up to the state of the cursor, and some updates of the next transaction.
    Changes {
        /// The number of these updates.
        reported: u64,
    },
}

/// A position in a stream, with its state and request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// The lineage of the cluster that made it.
    pub(crate) lineage: Lineage,
    /// The state that the stream reads.
    pub(crate) revision: Revision,
    /// The request that it belongs to.
    pub(crate) digest: Digest,
    /// The position after which the stream continues.
    pub(crate) after: StreamPosition,
}

impl Cursor {
    /// A cursor that continues after `after`, in the state that `zookie` names.
    pub(crate) fn after(zookie: Zookie, digest: Digest, after: StreamPosition) -> Self {
        Self { lineage: zookie.lineage, revision: zookie.revision, digest, after }
    }

    /// A cursor after `count` candidates of the list with this name.
    #[cfg(test)]
    pub(crate) fn of_test_list(name: &str, count: u64) -> Self {
        let walk = WalkParameters { walked_at: TimestampMs(0), order: WalkOrder::DepthFirst };
        let digest = Digest([0; DIGEST_BYTES]).and(name.as_bytes());
        Self {
            lineage: Lineage(1),
            revision: Revision::new(1),
            digest,
            after: StreamPosition::Candidates { walk, count },
        }
    }

    pub(crate) fn encode(&self) -> String {
        let mut bytes = self.body();
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// What the checksum covers.
    fn body(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        bytes.push(VERSION);
        bytes.extend(self.lineage.0.to_be_bytes());
        bytes.extend(self.revision.index().to_be_bytes());
        bytes.extend(self.digest.0);
        self.after.encode(&mut bytes);
        bytes
    }

    /// Decodes a client's cursor. Does not check the lineage and the digest: see [`Cursor::belongs`].
    pub(crate) fn decode(token: &str) -> Result<Self, Error> {
        const DAMAGED: &str = "it is damaged, or from another version; send it exactly as a response contained it";
        const OF_SPICEDB: &str = "it is from SpiceDB; start again without it";
        Self::read(token).ok_or_else(|| invalid(if is_of_spicedb(token) { OF_SPICEDB } else { DAMAGED }))
    }

    fn read(token: &str) -> Option<Self> {
        if token.len() > limits::CURSOR_BYTES {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        if bytes.first() == Some(&VERSION) { Self::parse(&bytes) } else { None }
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (body, checksum) = bytes.split_at_checked(bytes.len().checked_sub(CHECKSUM_BYTES)?)?;
        if crc32c::crc32c(body).to_be_bytes() != checksum {
            return None;
        }
        let mut rest = body.get(1..)?;
        let lineage = Lineage(u64::from_be_bytes(read_array(&mut rest)?));
        let revision = Revision::new(u64::from_be_bytes(read_array(&mut rest)?));
        let digest = Digest(read_array(&mut rest)?);
        let after = StreamPosition::parse(&mut rest)?;
        rest.is_empty().then_some(Self { lineage, revision, digest, after })
    }

    /// Whether both belong to one list of a lookup, and `other` is at the same place or a later one.
    pub(crate) fn leads_to(&self, other: &Self) -> bool {
        let is_earlier = match (&self.after, &other.after) {
            (StreamPosition::Candidates { walk, count }, StreamPosition::Candidates { walk: same, count: later }) => {
                walk == same && count <= later
            }
            // A list of subjects with a wildcard is in the order of their ids.
            (StreamPosition::Tuple(last), StreamPosition::Tuple(later)) => {
                last.subject.object.object_id <= later.subject.object.object_id
            }
            _ => false,
        };
        is_earlier && (self.lineage, self.revision, self.digest) == (other.lineage, other.revision, other.digest)
    }

    /// Refuses a cursor of another cluster or another request.
    pub(crate) fn belongs(&self, lineage: Lineage, digest: Digest) -> Result<(), Error> {
        if self.lineage != lineage {
            return Err(invalid("it is from another cluster; start again without it"));
        }
        if self.digest != digest {
            return Err(invalid(
                "it belongs to another request; send it with the request that returned it, otherwise unchanged",
            ));
        }
        Ok(())
    }
}

/// The cursors of the results of one lookup. They differ in the number of candidates and in the checksum only, so the
/// rest is encoded once.
#[derive(Debug, Clone)]
pub(crate) struct LookupCursors {
    /// The text of what they begin with, and its checksum.
    start: String,
    checksum: u32,
}

impl LookupCursors {
    /// The cursors of a lookup in the state that `zookie` names.
    pub(crate) fn new(zookie: Zookie, digest: Digest, walk: WalkParameters) -> Self {
        let mut start = Cursor::after(zookie, digest, StreamPosition::Candidates { walk, count: 0 }).body();
        start.truncate(start.len() - COUNT_BYTES);
        Self { checksum: crc32c::crc32c(&start), start: URL_SAFE_NO_PAD.encode(start) }
    }

    /// The cursor after `count` candidates.
    pub(crate) fn after(&self, count: u64) -> String {
        let count = count.to_be_bytes();
        let mut end = [0; END_BYTES];
        end[..COUNT_BYTES].copy_from_slice(&count);
        end[COUNT_BYTES..].copy_from_slice(&crc32c::crc32c_append(self.checksum, &count).to_be_bytes());
        let mut text = [0; END_BYTES / 3 * 4];
        URL_SAFE_NO_PAD.encode_slice(end, &mut text).expect("three bytes are four characters");
        [self.start.as_str(), std::str::from_utf8(&text).expect("base64 is ASCII")].concat()
    }
}

impl StreamPosition {
    /// The relationship; an error if the cursor belongs to another kind of request.
    pub(crate) fn tuple(self) -> Result<TupleKey, Error> {
        match self {
            Self::Tuple(key) => Ok(key),
            Self::Candidates { .. } => Err(invalid("it belongs to a lookup; use it with that request")),
            Self::Deletion => Err(invalid(OF_DELETION)),
            Self::Changes { .. } => Err(invalid(OF_CHANGES)),
        }
    }

    /// The last relationship that a deletion removed, if recorded; an error for a cursor of another kind of request.
    pub(crate) fn deletion(self) -> Result<Option<TupleKey>, Error> {
        match self {
            Self::Tuple(key) => Ok(Some(key)),
            Self::Deletion => Ok(None),
            Self::Candidates { .. } => Err(invalid("it belongs to a lookup; use it with that request")),
            Self::Changes { .. } => Err(invalid(OF_CHANGES)),
        }
    }

    /// The walk and the count of a lookup; an error if the cursor belongs to another kind of request.
    pub(crate) fn candidates(self) -> Result<(WalkParameters, u64), Error> {
        match self {
            Self::Candidates { walk, count } => Ok((walk, count)),
            Self::Tuple(_) => Err(invalid("it belongs to a read; use it with that request")),
            Self::Deletion => Err(invalid(OF_DELETION)),
            Self::Changes { .. } => Err(invalid(OF_CHANGES)),
        }
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Deletion => bytes.push(AFTER_DELETION),
            Self::Changes { reported } => {
                bytes.push(AFTER_CHANGES);
                bytes.extend(reported.to_be_bytes());
            }
            Self::Candidates { walk: WalkParameters { walked_at: TimestampMs(millis), order }, count } => {
                bytes.push(match order {
                    WalkOrder::BreadthFirst => AFTER_CANDIDATES,
                    WalkOrder::DepthFirst => AFTER_DEPTH_FIRST_CANDIDATES,
                });
                bytes.extend(millis.to_be_bytes());
                bytes.extend(count.to_be_bytes());
            }
            Self::Tuple(TupleKey { resource, relation, subject }) => {
                bytes.push(AFTER_TUPLE);
                for part in [
                    resource.object_type.as_str(),
                    resource.object_id.as_str(),
                    relation.as_str(),
                    subject.object.object_type.as_str(),
                    subject.object.object_id.as_str(),
                    subject.relation.as_ref().map_or("", |relation| relation.as_str()),
                ] {
                    let length = u16::try_from(part.len()).expect("names are bounded well below 64 KiB");
                    bytes.extend(length.to_be_bytes());
                    bytes.extend(part.as_bytes());
                }
            }
        }
    }

    fn parse(rest: &mut &[u8]) -> Option<Self> {
        match read_array::<1>(rest)? {
            [AFTER_TUPLE] => {
                let [resource_type, resource_id, relation] = [read_text(rest)?, read_text(rest)?, read_text(rest)?];
                let [subject_type, subject_id, subject_relation] =
                    [read_text(rest)?, read_text(rest)?, read_text(rest)?];
                Some(Self::Tuple(TupleKey {
                    resource: ObjectRef::kept(resource_type, resource_id).ok()?,
                    relation: RelationName::kept(relation).ok()?,
                    subject: SubjectRef::kept(subject_type, subject_id, subject_relation).ok()?,
                }))
            }
            [kind @ (AFTER_CANDIDATES | AFTER_DEPTH_FIRST_CANDIDATES)] => {
                let order = if kind == AFTER_CANDIDATES { WalkOrder::BreadthFirst } else { WalkOrder::DepthFirst };
                let walk = WalkParameters { walked_at: TimestampMs(u64::from_be_bytes(read_array(rest)?)), order };
                Some(Self::Candidates { walk, count: u64::from_be_bytes(read_array(rest)?) })
            }
            [AFTER_DELETION] => Some(Self::Deletion),
            [AFTER_CHANGES] => Some(Self::Changes { reported: u64::from_be_bytes(read_array(rest)?) }),
            _ => None,
        }
    }
}

fn read_array<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, left) = rest.split_first_chunk::<N>()?;
    *rest = left;
    Some(*taken)
}

fn read_text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(u16::from_be_bytes(read_array(rest)?));
    let (taken, left) = rest.split_at_checked(length)?;
    *rest = left;
    std::str::from_utf8(taken).ok()
}

fn invalid(reason: &str) -> Error {
    Error::new(ErrorCode::InvalidCursor, format!("the cursor provided is not valid: {reason}")).with("reason", reason)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_consistency::ZookieError;
    use quorate_core::model::{TupleFilter, TypeName};

    use super::*;

    const EVERYTHING: PagedRead<'static> = PagedRead::Export { filter: None };

    fn cursor(subject_relation: &str) -> Cursor {
        let filter = TupleFilter { resource_type: TypeName::new("document").ok(), ..TupleFilter::default() };
        Cursor {
            lineage: Lineage(11),
            revision: Revision::new(12),
            digest: Digest::new(StoreId::DEFAULT, PagedRead::Export { filter: Some(&filter) }),
            after: StreamPosition::Tuple(TupleKey {
                resource: ObjectRef::new("document", "a").expect("valid"),
                relation: RelationName::new("viewer").expect("valid"),
                subject: SubjectRef::new("user", "b", subject_relation).expect("valid"),
            }),
        }
    }

    fn candidates(millis: u64, order: WalkOrder, count: u64) -> StreamPosition {
        StreamPosition::Candidates { walk: WalkParameters { walked_at: TimestampMs(millis), order }, count }
    }

    #[test]
    fn a_cursor_leads_only_to_later_places_of_its_list() {
        let at = |millis, order, count| Cursor { after: candidates(millis, order, count), ..cursor("") };
        let (broad, deep) = (WalkOrder::BreadthFirst, WalkOrder::DepthFirst);
        let kept = at(7, deep, 8);
        assert!(kept.leads_to(&kept) && kept.leads_to(&at(7, deep, 9)));
        for other in [
            at(7, deep, 7),
            at(6, deep, 9),
            at(7, broad, 9),
            cursor(""),
            Cursor { revision: Revision::new(13), ..kept.clone() },
            Cursor { digest: Digest::new(StoreId::DEFAULT, EVERYTHING), ..kept.clone() },
        ] {
            assert!(!kept.leads_to(&other), "{other:?}");
        }
    }

    #[test]
    fn a_cursor_survives_the_round_trip() {
        let [broad, deep] = [WalkOrder::BreadthFirst, WalkOrder::DepthFirst].map(|order| candidates(7, order, 8));
        let others = [broad, deep, StreamPosition::Deletion, StreamPosition::Changes { reported: 9 }]
            .map(|after| Cursor { after, ..cursor("") });
        for cursor in others.into_iter().chain([cursor(""), cursor("member")]) {
            assert_eq!(Cursor::decode(&cursor.encode()), Ok(cursor));
        }
    }

    #[test]
    fn the_cursors_of_a_lookup_are_those_that_are_encoded_one_by_one() {
        let zookie = Zookie { lineage: Lineage(11), shard: 0, revision: Revision::new(12), store: StoreId::DEFAULT };
        let digest = Digest::new(StoreId::DEFAULT, EVERYTHING);
        let walk = WalkParameters { walked_at: TimestampMs(1_700_000_000_000), order: WalkOrder::DepthFirst };
        let cursors = LookupCursors::new(zookie, digest, walk);
        for count in [0, 1, 500, u64::MAX] {
            let cursor = Cursor::after(zookie, digest, StreamPosition::Candidates { walk, count });
            assert_eq!(cursors.after(count), cursor.encode());
        }
    }

    #[test]
    fn a_cursor_and_a_zookie_are_not_taken_for_each_other() {
        assert_eq!(Zookie::decode(&cursor("member").encode()), Err(ZookieError::NotAZookie));
        let zookie = Zookie { lineage: Lineage(11), shard: 0, revision: Revision::new(12), store: StoreId::DEFAULT };
        assert_eq!(Cursor::decode(&zookie.encode()).expect_err("a zookie").code, ErrorCode::InvalidCursor);
    }

    #[test]
    fn a_cursor_of_a_spicedb_is_called_that() {
        let zed_token = "GhUKEzE2OTM1NDA5NDAzNzMwNDU3Mjc=";
        for (token, word) in [("CgYKBDEyMzQ=", "SpiceDB"), (zed_token, "SpiceDB"), ("CgYKBDEyM", "damaged")] {
            let error = Cursor::decode(token).expect_err("it is none of ours");
            assert_eq!(error.code, ErrorCode::InvalidCursor);
            assert!(error.message.contains(word), "{token}: {error:?}");
        }
    }

    #[test]
    fn a_cursor_belongs_to_one_cluster_and_one_request() {
        let cursor = cursor("");
        let other = Digest::new(StoreId::new(2), EVERYTHING);
        assert_eq!(cursor.belongs(Lineage(11), cursor.digest), Ok(()));
        for refused in [cursor.belongs(Lineage(12), cursor.digest), cursor.belongs(Lineage(11), other)] {
            assert_eq!(refused.expect_err("foreign").code, ErrorCode::InvalidCursor);
        }
        assert_ne!(Digest::new(StoreId::DEFAULT, EVERYTHING), other);
    }

    proptest! {
        #[test]
        fn an_altered_character_is_refused(at in any::<prop::sample::Index>(), by in "[A-Za-z0-9_=-]") {
            let token = cursor("member").encode();
            let at = at.index(token.len());
            let mut altered = token.clone();
            altered.replace_range(at..=at, &by);
            prop_assume!(altered != token);
            prop_assert_eq!(Cursor::decode(&altered).expect_err("altered").code, ErrorCode::InvalidCursor);
        }

        #[test]
        fn no_text_panics(text in "[A-Za-z0-9_=-]{0,80}") {
            prop_assert!(Cursor::decode(&text).is_err());
        }
    }
}
