//! Encodes and decodes the RocksDB keys of the node's state. The encoding is fixed: a change here is a new on-disk
//! format. The functions do no I/O, and are safe on any bytes.
//!
//! ```text
//! tuples by resource  store | type \0 | id \0 | relation \0 | subject type \0 | subject id \0 | subject relation \0
//!                     | !index
//! tuples by subject   store | subject type \0 | subject id \0 | subject relation \0 | type \0 | relation \0 | id \0
//!                     | !index
//! schemas             store | !index
//! counters            store | !index
//! changelog           store | index
//! meta                one byte; after those, the keys of `store_catalog`, `schema_releases`, `openfga_models`
//!                     and `expiration_index`
//! requests            store | idempotency key; after those, the keys of `key_values`
//! request order       index | store | idempotency key
//! ```
//!
//! `store` is 4 bytes and `index` 8, both big-endian. No name holds a NUL, so the byte order of keys is the order of
//! their parts, and no name runs into the next. `!index` is the complement, so the newest version of a tuple comes
//! first.
//!
//! One tuple through a put at 5, a delete at 9 and a put at 12 (parts up to the subject's relation written as `T`):
//!
//! ```text
//! T | !12 = ff ff ff ff ff ff ff f3   live        views at 12 and above stop here
//! T | !9  = ff ff ff ff ff ff ff f6   tombstone   views at 9 to 11 stop here: no such tuple
//! T | !5  = ff ff ff ff ff ff ff fa   live        views at 5 to 8 stop here; below 5 nothing is left of T
//! ```
//!
//! To read `T` at revision `r`, seek `T | !r`: the first key found, if it is still `T`, is the newest version ≤ `r`.

use quorate_core::model::{IdempotencyKey, ObjectRef, RelationName, Revision, StoreId, SubjectRef, TupleKey};

use super::super::{ScanOrder, StoreError};

const SEPARATOR: u8 = 0;
const STORE_BYTES: usize = 4;
const INDEX_BYTES: usize = 8;
/// The number of names in a tuple's key.
const PARTS: usize = 6;
/// The number of names in the prefix that bloom filters cover: `resource#relation`, or the whole subject.
const GROUP_PARTS: usize = 3;

const _: () = assert!(STORE_BYTES == size_of::<u32>() && INDEX_BYTES == size_of::<u64>());
const _: () = assert!(size_of::<StoreId>() == STORE_BYTES && size_of::<Revision>() == INDEX_BYTES);

/// The name under which the prefix rule is recorded on disk.
pub(super) const GROUP_RULE: &str = "quorate.first-three-names";

/// The metadata records that a database has once. Numbers are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum MetaRecord {
    Format = 0,
    AppliedRevision = 1,
    Applied = 2,
    Identity = 3,
    Cluster = 4,
    OldestRevision = 5,
    Floors = 6,
    Settings = 7,
    Expirations = 8,
    Stores = 9,
    Shadows = 10,
    Points = 11,
    Sources = 12,
    UnawaitedPoints = 13,
    WriteTimes = 14,
    ReadLeases = 15,
}

impl MetaRecord {
    pub(super) fn key(self) -> [u8; 1] {
        [self as u8]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TupleNames<'a> {
    pub(super) resource_type: &'a str,
    pub(super) resource_id: &'a str,
    pub(super) relation: &'a str,
    pub(super) subject_type: &'a str,
    pub(super) subject_id: &'a str,
    /// Empty for the object itself.
    pub(super) subject_relation: &'a str,
}

impl<'a> TupleNames<'a> {
    pub(super) fn of(key: &'a TupleKey) -> Self {
        Self {
            resource_type: key.resource.object_type.as_str(),
            resource_id: key.resource.object_id.as_str(),
            relation: key.relation.as_str(),
            subject_type: key.subject.object.object_type.as_str(),
            subject_id: key.subject.object.object_id.as_str(),
            subject_relation: key.subject.relation.as_ref().map_or("", RelationName::as_str),
        }
    }

    fn in_order(&self, order: ScanOrder) -> [&'a str; PARTS] {
        let of_subject = [self.subject_type, self.subject_id, self.subject_relation];
        match order {
            ScanOrder::ByResource => {
                [self.resource_type, self.resource_id, self.relation, of_subject[0], of_subject[1], of_subject[2]]
            }
            ScanOrder::BySubject => {
                [of_subject[0], of_subject[1], of_subject[2], self.resource_type, self.relation, self.resource_id]
            }
        }
    }

    fn from_order(order: ScanOrder, parts: [&'a str; PARTS]) -> Self {
        match order {
            ScanOrder::ByResource => {
                let [resource_type, resource_id, relation, subject_type, subject_id, subject_relation] = parts;
                Self { resource_type, resource_id, relation, subject_type, subject_id, subject_relation }
            }
            ScanOrder::BySubject => {
                let [subject_type, subject_id, subject_relation, resource_type, relation, resource_id] = parts;
                Self { resource_type, resource_id, relation, subject_type, subject_id, subject_relation }
            }
        }
    }

    /// Converts the names to a key. Checks only what the store depends on; the schema language defines the syntax of
    /// names.
    pub(super) fn to_key(self, order: ScanOrder) -> Result<TupleKey, StoreError> {
        let parse = || {
            Ok(TupleKey {
                resource: ObjectRef::kept(self.resource_type, self.resource_id)?,
                relation: RelationName::kept(self.relation)?,
                subject: SubjectRef::kept(self.subject_type, self.subject_id, self.subject_relation)?,
            })
        };
        parse().map_err(|e: quorate_core::model::NameError| corrupt(order, e.to_string()))
    }
}

/// The name of a keyspace in errors.
pub(super) fn keyspace(order: ScanOrder) -> &'static str {
    match order {
        ScanOrder::ByResource => "tuples by resource",
        ScanOrder::BySubject => "tuples by subject",
    }
}

fn corrupt(order: ScanOrder, what: String) -> StoreError {
    StoreError::Corrupt { location: keyspace(order), what }
}

/// The beginning of a key, grown name by name.
#[derive(Debug, Clone)]
pub(super) struct Prefix {
    bytes: Vec<u8>,
}

impl Prefix {
    pub(super) fn new(store: StoreId) -> Self {
        let mut bytes = Vec::with_capacity(128);
        bytes.extend_from_slice(&store.get().to_be_bytes());
        Self { bytes }
    }

    pub(super) fn name(mut self, name: &str) -> Self {
        self.bytes.extend_from_slice(name.as_bytes());
        self.bytes.push(SEPARATOR);
        self
    }

    /// Appends the beginning of a name.
    pub(super) fn beginning(mut self, of_name: &str) -> Self {
        self.bytes.extend_from_slice(of_name.as_bytes());
        self
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Completes the prefix to the key of the tuple's version `at`.
    pub(super) fn version(mut self, at: Revision) -> Vec<u8> {
        self.bytes.extend_from_slice(&(!at.index()).to_be_bytes());
        self.bytes
    }

    /// The first key after all keys with this prefix, or `None` if there is none.
    pub(super) fn end(&self) -> Option<Vec<u8>> {
        let last = self.bytes.iter().rposition(|byte| *byte != u8::MAX)?;
        let mut end = self.bytes[..=last].to_vec();
        end[last] += 1;
        Some(end)
    }
}

/// The key prefix, by resource, of all tuples of `resource#relation`.
pub(super) fn relation_prefix(store: StoreId, resource: &ObjectRef, relation: &RelationName) -> Prefix {
    Prefix::new(store).name(resource.object_type.as_str()).name(resource.object_id.as_str()).name(relation.as_str())
}

/// A tuple's key without the version.
pub(super) fn tuple_prefix(store: StoreId, order: ScanOrder, names: TupleNames<'_>) -> Prefix {
    names.in_order(order).into_iter().fold(Prefix::new(store), Prefix::name)
}

/// Appends the version `at` to a tuple's key.
pub(super) fn versioned(tuple: &[u8], at: Revision) -> Vec<u8> {
    [tuple, &(!at.index()).to_be_bytes()].concat()
}

/// Splits a tuple's key into the part with the names and the version.
pub(super) fn split_version(order: ScanOrder, key: &[u8]) -> Result<(&[u8], Revision), StoreError> {
    match key.split_last_chunk::<INDEX_BYTES>() {
        Some((tuple, version)) => Ok((tuple, Revision::new(!u64::from_be_bytes(*version)))),
        None => Err(corrupt(order, format!("a key of {} bytes", key.len()))),
    }
}

/// The names in a tuple's key without the version.
pub(super) fn decode_names(order: ScanOrder, tuple: &[u8]) -> Result<TupleNames<'_>, StoreError> {
    let text = tuple.get(STORE_BYTES..).and_then(|names| std::str::from_utf8(names).ok());
    let text = text.ok_or_else(|| corrupt(order, "a key that is not text".into()))?;
    let mut parts = [""; PARTS];
    let mut rest = text;
    for part in &mut parts {
        // Names are short: a loop over the bytes is faster here than an optimized search for the separator.
        let end = rest.bytes().position(|byte| byte == SEPARATOR);
        let end = end.ok_or_else(|| corrupt(order, format!("a key of fewer than {PARTS} names")))?;
        (*part, rest) = (&rest[..end], &rest[end + 1..]);
    }
    if rest.is_empty() {
        Ok(TupleNames::from_order(order, parts))
    } else {
        Err(corrupt(order, format!("a key of more than {PARTS} names")))
    }
}

/// The relation in a tuple's key without the version, for much less than [`decode_names`]; `None` if it is invalid.
pub(super) fn relation_of(order: ScanOrder, tuple: &[u8]) -> Option<&[u8]> {
    let position = match order {
        ScanOrder::ByResource => 2,
        ScanOrder::BySubject => 4,
    };
    tuple.get(STORE_BYTES..)?.split(|byte| *byte == SEPARATOR).nth(position)
}

/// The store at the beginning of a key.
pub(super) fn store_of(key: &[u8]) -> Result<StoreId, StoreError> {
    match key.split_first_chunk::<STORE_BYTES>() {
        Some((store, _)) => Ok(StoreId::new(u32::from_be_bytes(*store))),
        None => Err(StoreError::Corrupt { location: "a key", what: "it ends before its store does".into() }),
    }
}

/// The on-disk key, in `order`, of the tuple version written at `at`.
pub fn tuple_key(store: StoreId, order: ScanOrder, key: &TupleKey, at: Revision) -> Vec<u8> {
    tuple_prefix(store, order, TupleNames::of(key)).version(at)
}

/// The length of a [`tuple_key`].
pub(super) fn tuple_key_bytes(key: &TupleKey) -> usize {
    let names = TupleNames::of(key).in_order(ScanOrder::ByResource);
    STORE_BYTES + names.iter().map(|name| name.len() + 1).sum::<usize>() + INDEX_BYTES
}

pub(super) fn append_tuple_key(bytes: &mut Vec<u8>, store: StoreId, order: ScanOrder, key: &TupleKey, at: Revision) {
    let mut prefix = Prefix { bytes: std::mem::take(bytes) };
    prefix.bytes.extend_from_slice(&store.get().to_be_bytes());
    *bytes = TupleNames::of(key).in_order(order).into_iter().fold(prefix, Prefix::name).version(at);
}

/// Appends the key of the version `at` of the tuple that `other` is a key of.
pub(super) fn append_other_version(bytes: &mut Vec<u8>, other: &[u8], at: Revision) {
    bytes.extend_from_slice(&other[..other.len() - INDEX_BYTES]);
    bytes.extend_from_slice(&(!at.index()).to_be_bytes());
}

/// Whether `disk_key` is the key by resource of some version of this tuple.
pub(super) fn is_key_by_resource(disk_key: &[u8], store: StoreId, key: &TupleKey) -> bool {
    let names = TupleNames::of(key).in_order(ScanOrder::ByResource);
    let rest = disk_key.strip_prefix(&store.get().to_be_bytes()).and_then(|rest| {
        names.into_iter().try_fold(rest, |rest, name| rest.strip_prefix(name.as_bytes())?.strip_prefix(&[SEPARATOR]))
    });
    rest.is_some_and(|version| version.len() == INDEX_BYTES)
}

/// Decodes the tuple and the revision in a key from [`tuple_key`]; [`StoreError::Corrupt`] if the key is invalid.
pub fn decode_tuple_key(order: ScanOrder, key: &[u8]) -> Result<(TupleKey, Revision), StoreError> {
    let (tuple, at) = split_version(order, key)?;
    Ok((decode_names(order, tuple)?.to_key(order)?, at))
}

/// The part of a tuple's key that bloom filters cover: the store and the first three names. Returns the whole key if it
/// has fewer names; [`has_group`] keeps the engine from asking then.
pub(super) fn group(key: &[u8]) -> &[u8] {
    group_end(key).map_or(key, |end| &key[..end])
}

/// Whether a key has enough names for [`group`].
pub(super) fn has_group(key: &[u8]) -> bool {
    group_end(key).is_some()
}

fn group_end(key: &[u8]) -> Option<usize> {
    let names = key.get(STORE_BYTES..)?;
    memchr::memchr_iter(SEPARATOR, names).nth(GROUP_PARTS - 1).map(|separator| STORE_BYTES + separator + 1)
}

/// The key of a version in a family with one value per store: schemas, counters.
pub(super) fn version_key(store: StoreId, at: Revision) -> Vec<u8> {
    versioned(&store.get().to_be_bytes(), at)
}

pub(super) fn decode_version_key(keyspace: &'static str, key: &[u8]) -> Result<Revision, StoreError> {
    split_version_key(keyspace, key).map(|(_, at)| at)
}

pub(super) fn split_version_key(keyspace: &'static str, key: &[u8]) -> Result<(StoreId, Revision), StoreError> {
    decode_plain(keyspace, key).map(|(store, index)| (store, Revision::new(!index)))
}

/// The key of a changelog record.
pub(super) fn change_key(store: StoreId, at: Revision) -> Vec<u8> {
    [store.get().to_be_bytes().as_slice(), &at.index().to_be_bytes()].concat()
}

/// The revision in a changelog record's key.
pub(super) fn decode_change_key(key: &[u8]) -> Result<Revision, StoreError> {
    split_change_key(key).map(|(_, at)| at)
}

/// The key of a remembered request.
pub(super) fn request_key(store: StoreId, key: &IdempotencyKey) -> Vec<u8> {
    [store.get().to_be_bytes().as_slice(), key.as_str().as_bytes()].concat()
}

/// The beginning of the requests of revision `at` in the request order.
pub(super) fn request_order_start(at: Revision) -> [u8; INDEX_BYTES] {
    at.index().to_be_bytes()
}

/// The key of a request in the request order.
pub(super) fn request_order_key(at: Revision, store: StoreId, key: &IdempotencyKey) -> Vec<u8> {
    [request_order_start(at).as_slice(), &request_key(store, key)].concat()
}

pub(super) fn decode_request_order_key(bytes: &[u8]) -> Result<(Revision, StoreId, IdempotencyKey), StoreError> {
    let parse = || {
        let (index, rest) = bytes.split_first_chunk::<INDEX_BYTES>()?;
        let (store, key) = rest.split_first_chunk::<STORE_BYTES>()?;
        let key = IdempotencyKey::new(std::str::from_utf8(key).ok()?).ok()?;
        Some((Revision::new(u64::from_be_bytes(*index)), StoreId::new(u32::from_be_bytes(*store)), key))
    };
    let corrupt = || StoreError::Corrupt { location: "request order", what: format!("a key of {} bytes", bytes.len()) };
    parse().ok_or_else(corrupt)
}

/// Store and revision in a changelog record's key.
pub(super) fn split_change_key(key: &[u8]) -> Result<(StoreId, Revision), StoreError> {
    decode_plain("changelog", key).map(|(store, index)| (store, Revision::new(index)))
}

fn decode_plain(keyspace: &'static str, key: &[u8]) -> Result<(StoreId, u64), StoreError> {
    let parts =
        key.split_first_chunk::<STORE_BYTES>().map(|(store, index)| (store, <[u8; INDEX_BYTES]>::try_from(index)));
    match parts {
        Some((store, Ok(index))) => Ok((StoreId::new(u32::from_be_bytes(*store)), u64::from_be_bytes(index))),
        Some((_, Err(_))) | None => {
            Err(StoreError::Corrupt { location: keyspace, what: format!("a key of {} bytes", key.len()) })
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::conformance::{key, rev};

    const STORE: StoreId = StoreId::new(0x0102_0304);
    const ORDERS: [ScanOrder; 2] = [ScanOrder::ByResource, ScanOrder::BySubject];

    fn full(order: ScanOrder, text: &str, at: u64) -> Vec<u8> {
        tuple_key(STORE, order, &key(text), rev(at))
    }

    #[test]
    fn the_bytes_are_as_documented() {
        let tuple = "doc:a#viewer@group:g#member";
        let version = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfa];
        let forward = [b"\x01\x02\x03\x04doc\0a\0viewer\0group\0g\0member\0".as_slice(), &version].concat();
        let reverse = [b"\x01\x02\x03\x04group\0g\0member\0doc\0viewer\0a\0".as_slice(), &version].concat();
        assert_eq!(full(ScanOrder::ByResource, tuple, 5), forward);
        assert_eq!(full(ScanOrder::BySubject, tuple, 5), reverse);
        assert_eq!(group(&forward), b"\x01\x02\x03\x04doc\0a\0viewer\0");
        assert_eq!(group(&reverse), b"\x01\x02\x03\x04group\0g\0member\0");
        assert!(
            full(ScanOrder::ByResource, "doc:a#viewer@user:x", 5).ends_with(&[b"x\0\0".as_slice(), &version].concat())
        );
        assert_eq!(version_key(STORE, rev(5)), [b"\x01\x02\x03\x04".as_slice(), &version].concat());
        assert_eq!(change_key(STORE, rev(5)), b"\x01\x02\x03\x04\0\0\0\0\0\0\0\x05");
        let key = IdempotencyKey::new("k 1").unwrap();
        assert_eq!(request_key(STORE, &key), b"\x01\x02\x03\x04k 1");
        assert_eq!(request_order_key(rev(5), STORE, &key), b"\0\0\0\0\0\0\0\x05\x01\x02\x03\x04k 1");
    }

    #[test]
    fn keys_come_back() {
        for order in ORDERS {
            for text in ["doc:a#viewer@user:x", "tenant/doc:a|b#viewer@group:*", "doc:a#viewer@group:g#member"] {
                let bytes = full(order, text, 7);
                let (tuple, at) = split_version(order, &bytes).unwrap();
                assert_eq!(at, rev(7));
                assert_eq!(decode_names(order, tuple).unwrap().to_key(order).unwrap(), key(text));
            }
        }
        assert_eq!(decode_version_key("test", &version_key(STORE, rev(3))).unwrap(), rev(3));
        assert_eq!(decode_change_key(&change_key(STORE, rev(3))).unwrap(), rev(3));
        let request = (rev(3), STORE, IdempotencyKey::new("k").unwrap());
        assert_eq!(decode_request_order_key(&request_order_key(request.0, request.1, &request.2)).unwrap(), request);
    }

    #[test]
    fn newer_versions_come_first_and_tuples_keep_their_order() {
        assert!(
            full(ScanOrder::ByResource, "doc:a#viewer@user:x", 12)
                < full(ScanOrder::ByResource, "doc:a#viewer@user:x", 9)
        );
        assert!(
            full(ScanOrder::ByResource, "doc:a#viewer@user:x", 1)
                < full(ScanOrder::ByResource, "doc:a#viewer@user:xx", 9)
        );
        assert!(
            full(ScanOrder::ByResource, "doc:a#viewer@user:x", 1)
                < full(ScanOrder::ByResource, "doc:a-#viewer@user:a", 9)
        );
    }

    #[test]
    fn the_end_is_behind_all_that_begin_with_a_prefix() {
        let prefix = Prefix::new(STORE).name("doc").beginning("ab");
        assert_eq!(prefix.end().unwrap(), b"\x01\x02\x03\x04doc\0ac");
        assert_eq!(Prefix::new(StoreId::new(0x01ff_ffff)).end().unwrap(), [2]);
        assert_eq!(Prefix::new(StoreId::new(u32::MAX)).end(), None);
    }

    #[test]
    fn damaged_keys_are_refused() {
        for order in ORDERS {
            assert!(split_version(order, b"1234567").is_err());
            for bad in [
                b"".as_slice(),
                b"\0\0\0",
                b"\0\0\0\x01a\0b\0c\0d\0e\0f",
                b"\0\0\0\x01a\0b\0c\0d\0e\0f\0g",
                b"\0\0\0\x01\xff\0",
            ] {
                assert!(decode_names(order, bad).is_err(), "{bad:?}");
            }
            let long = [b"\0\0\0\x01a\0b\0c\0".as_slice(), &[b'd'; 1025], b"\0e\0f\0"].concat();
            for bad in [b"\0\0\0\x01\0b\0c\0d\0e\0f\0".as_slice(), b"\0\0\0\x01a\0b\0c\0d\0\0f\0", &long] {
                assert!(decode_names(order, bad).unwrap().to_key(order).is_err(), "{bad:?}");
            }
            // Names that are valid in another language than SpiceDB's.
            let names = decode_names(order, b"\0\0\0\x01A\0b\0c\0d\0e\0f\0").unwrap();
            assert_eq!(TupleNames::of(&names.to_key(order).unwrap()), names);
        }
        assert!(decode_version_key("test", b"\0\0\0\x01").is_err());
        assert!(decode_change_key(&[0; 13]).is_err());
        assert!(decode_request_order_key(&[0; 11]).is_err() && decode_request_order_key(&[0; 13]).is_err());
    }

    proptest! {
        #[test]
        fn no_bytes_make_a_decoder_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            for order in ORDERS {
                if let Ok((tuple, _)) = split_version(order, &bytes) {
                    let _ = decode_names(order, tuple).map(|names| names.to_key(order));
                }
            }
            let _ = (decode_version_key("test", &bytes), decode_change_key(&bytes), decode_request_order_key(&bytes));
            prop_assert!(bytes.starts_with(group(&bytes)));
        }
    }
}
