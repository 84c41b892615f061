//! Encodes and decodes the RocksDB values of the node's state. Each value begins with its format number. The functions
//! do no I/O, and are safe on any bytes.
//!
//! A version of a tuple:
//!
//! ```text
//! format = 1 | flags | [name length u16 | name | context length u32 | context]  with CAVEAT
//!                    | [milliseconds u64]                                        with EXPIRES
//!                    | [milliseconds u64]                                        with WRITTEN: the time of the write
//! ```
//!
//! The outcome of a request with an idempotency key:
//!
//! ```text
//! format = 1 | revision u64 | milliseconds u64 | digest, 32 bytes | outcome
//! ```
//!
//! A schema, whose format says what language it is in:
//!
//! ```text
//! format = 1          | text
//! format = 1 with 80  | index of the entry that wrote it u64 | text         if it is earlier than that in the key
//! format = 2          | id of the model, 16 bytes | text
//! format = 2 with 80  | index u64, as above | id of the model, 16 bytes | text
//! ```
//!
//! A schema that is kept beside the active one has format 1, and the language of its store.
//!
//! All big-endian. A tombstone has no flags, a live tuple without qualifiers (caveat and expiry) is `01 01`. Entries of
//! the request order have a key only.

use quorate_core::model::{CaveatUse, Language, ModelUlid, Qualifiers, Revision, TimestampMs};

use super::super::{RequestRecord, StoreError, StoredSchema};

const TUPLE_FORMAT: u8 = 1;
const REQUEST_FORMAT: u8 = 1;

const LIVE: u8 = 0b001;
const CAVEAT: u8 = 0b010;
const EXPIRES: u8 = 0b100;
/// Used from the feature level that keeps the times of writes.
const WRITTEN: u8 = 0b1000;

/// A flag in the format of a schema: an earlier entry wrote the text. Used from the feature level that introduces
/// schema releases.
const WRITTEN_EARLIER: u8 = 0x80;

/// The format of a schema in this language. A new language needs a new number, and a feature level that introduces it.
pub(super) fn schema_format(language: Language) -> u8 {
    match language {
        Language::Spicedb => 1,
        Language::Openfga => 2,
    }
}

fn corrupt(keyspace: &'static str, what: impl Into<String>) -> StoreError {
    StoreError::Corrupt { location: keyspace, what: what.into() }
}

/// The value of a version: live with `Some`, a tombstone with `None`; and when it was written, if it keeps that. A tombstone
/// keeps no time.
pub(super) fn encode_version(
    qualifiers: Option<&Qualifiers>,
    written: Option<TimestampMs>,
) -> Result<Vec<u8>, StoreError> {
    let Some(qualifiers) = qualifiers else { return Ok(vec![TUPLE_FORMAT, 0]) };
    let mut flags = LIVE;
    let mut body = Vec::new();
    if let Some(caveat) = &qualifiers.caveat {
        flags |= CAVEAT;
        let too_long = |_| StoreError::Engine("a caveat's name or context is too long to store".into());
        let name_bytes = u16::try_from(caveat.name.len()).map_err(too_long)?;
        let context_bytes = u32::try_from(caveat.context_json.len()).map_err(too_long)?;
        body.extend_from_slice(&name_bytes.to_be_bytes());
        body.extend_from_slice(caveat.name.as_bytes());
        body.extend_from_slice(&context_bytes.to_be_bytes());
        body.extend_from_slice(caveat.context_json.as_bytes());
    }
    if let Some(TimestampMs(at)) = qualifiers.expires_at {
        flags |= EXPIRES;
        body.extend_from_slice(&at.to_be_bytes());
    }
    if let Some(TimestampMs(at)) = written {
        flags |= WRITTEN;
        body.extend_from_slice(&at.to_be_bytes());
    }
    Ok([[TUPLE_FORMAT, flags].as_slice(), &body].concat())
}

/// Decodes the qualifiers in the result of [`encode_version`].
pub(super) fn decode_tuple(keyspace: &'static str, value: &[u8]) -> Result<Option<Qualifiers>, StoreError> {
    decode_version(keyspace, value).map(|(qualifiers, _)| qualifiers)
}

/// Decodes the result of [`encode_version`].
pub(super) fn decode_version(
    keyspace: &'static str,
    value: &[u8],
) -> Result<(Option<Qualifiers>, Option<TimestampMs>), StoreError> {
    let Some(([format, flags], mut rest)) = value.split_first_chunk::<2>() else {
        return Err(corrupt(keyspace, format!("a value of {} bytes", value.len())));
    };
    if *format != TUPLE_FORMAT {
        return Err(corrupt(keyspace, format!("format {format}, known is {TUPLE_FORMAT}")));
    }
    let well_formed = flags & !(LIVE | CAVEAT | EXPIRES | WRITTEN) == 0 && (flags & LIVE != 0 || *flags == 0);
    if !well_formed {
        return Err(corrupt(keyspace, format!("flags {flags:#010b}")));
    }
    let mut qualifiers = Qualifiers::default();
    if flags & CAVEAT != 0 {
        let name_bytes = u16::from_be_bytes(take_array(keyspace, &mut rest)?);
        let name = take_text(keyspace, &mut rest, usize::from(name_bytes))?;
        let context_bytes = u32::from_be_bytes(take_array(keyspace, &mut rest)?);
        let context_json = take_text(keyspace, &mut rest, context_bytes as usize)?;
        qualifiers.caveat = Some(CaveatUse { name, context_json });
    }
    if flags & EXPIRES != 0 {
        qualifiers.expires_at = Some(TimestampMs(u64::from_be_bytes(take_array(keyspace, &mut rest)?)));
    }
    let written = match flags & WRITTEN {
        0 => None,
        _ => Some(TimestampMs(u64::from_be_bytes(take_array(keyspace, &mut rest)?))),
    };
    if !rest.is_empty() {
        return Err(corrupt(keyspace, format!("{} bytes too many", rest.len())));
    }
    Ok(((flags & LIVE != 0).then_some(qualifiers), written))
}

fn take_array<const N: usize>(keyspace: &'static str, rest: &mut &[u8]) -> Result<[u8; N], StoreError> {
    let (head, tail) = rest.split_first_chunk::<N>().ok_or_else(|| corrupt(keyspace, "a value that ends early"))?;
    *rest = tail;
    Ok(*head)
}

fn take_text(keyspace: &'static str, rest: &mut &[u8], bytes: usize) -> Result<String, StoreError> {
    let (head, tail) = rest.split_at_checked(bytes).ok_or_else(|| corrupt(keyspace, "a value that ends early"))?;
    *rest = tail;
    String::from_utf8(head.to_vec()).map_err(|_| corrupt(keyspace, "text that is not UTF-8"))
}

/// The stored value of a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SchemaValue<'a> {
    language: Language,
    /// The id of the model, in a language that has models.
    model: Option<ModelUlid>,
    /// The entry that first wrote the text, if another entry stored this value.
    brought_by: Option<Revision>,
    text: &'a str,
}

impl<'a> SchemaValue<'a> {
    /// Creates the value stored at `at`, whose text the entry at `written_at` wrote.
    pub(super) fn new(at: Revision, written_at: Revision, text: &'a str) -> Self {
        let brought_by = Some(written_at).filter(|brought| *brought != at);
        Self { language: Language::Spicedb, model: None, brought_by, text }
    }

    pub(super) fn model(&self) -> Option<ModelUlid> {
        self.model
    }

    /// The schema, for a value that was stored at `revision`.
    pub(super) fn stored(self, revision: Revision) -> StoredSchema {
        let Self { language, model: _, brought_by, text } = self;
        StoredSchema { revision, written_at: brought_by.unwrap_or(revision), language, text: text.into() }
    }
}

pub(super) fn encode_schema(SchemaValue { language, model, brought_by, text }: &SchemaValue<'_>) -> Vec<u8> {
    let mut bytes = vec![schema_format(*language)];
    if let Some(entry) = brought_by {
        bytes[0] |= WRITTEN_EARLIER;
        bytes.extend(entry.index().to_be_bytes());
    }
    bytes.extend(model.map(ModelUlid::to_bytes).into_iter().flatten());
    bytes.extend_from_slice(text.as_bytes());
    bytes
}

pub(super) fn encode_model(at: Revision, written_at: Revision, id: ModelUlid, text: &str) -> Vec<u8> {
    encode_schema(&SchemaValue {
        language: Language::Openfga,
        model: Some(id),
        ..SchemaValue::new(at, written_at, text)
    })
}

/// Whether an encoded schema is a model.
pub(super) fn is_model(value: &[u8]) -> bool {
    value.first().is_some_and(|format| format & !WRITTEN_EARLIER == schema_format(Language::Openfga))
}

/// Decodes the result of [`encode_schema`].
pub(super) fn decode_schema(value: &[u8]) -> Result<SchemaValue<'_>, StoreError> {
    const LOCATION: &str = "schemas";
    let (format, mut text) = value.split_first().ok_or_else(|| corrupt(LOCATION, "an empty value"))?;
    let brought_by = match format & WRITTEN_EARLIER {
        0 => None,
        _ => Some(Revision::new(u64::from_be_bytes(take_array(LOCATION, &mut text)?))),
    };
    let format = format & !WRITTEN_EARLIER;
    let language = Language::ALL.into_iter().find(|language| schema_format(*language) == format);
    let language = language.ok_or_else(|| corrupt(LOCATION, format!("format {format}, of no known language")))?;
    let model = match language {
        Language::Spicedb => None,
        Language::Openfga => Some(ModelUlid::from_bytes(take_array(LOCATION, &mut text)?)),
    };
    let text = std::str::from_utf8(text).map_err(|_| corrupt(LOCATION, "text that is not UTF-8"))?;
    Ok(SchemaValue { language, model, brought_by, text })
}

pub(super) fn encode_request(record: &RequestRecord) -> Vec<u8> {
    let RequestRecord { at, time: TimestampMs(millis), digest, outcome } = record;
    let numbers = [at.index().to_be_bytes(), millis.to_be_bytes()].concat();
    [&[REQUEST_FORMAT], numbers.as_slice(), digest, outcome].concat()
}

/// Decodes the result of [`encode_request`].
pub(super) fn decode_request(value: &[u8]) -> Result<RequestRecord, StoreError> {
    const LOCATION: &str = "requests";
    let mut rest = value;
    let [format] = take_array(LOCATION, &mut rest)?;
    if format != REQUEST_FORMAT {
        return Err(corrupt(LOCATION, format!("format {format}, known is {REQUEST_FORMAT}")));
    }
    Ok(RequestRecord {
        at: Revision::new(u64::from_be_bytes(take_array(LOCATION, &mut rest)?)),
        time: TimestampMs(u64::from_be_bytes(take_array(LOCATION, &mut rest)?)),
        digest: take_array(LOCATION, &mut rest)?,
        outcome: rest.to_vec(),
    })
}

/// Encodes a revision as a meta value.
pub(super) fn encode_revision(revision: Revision) -> [u8; 8] {
    revision.index().to_be_bytes()
}

/// Decodes the result of [`encode_revision`].
pub(super) fn decode_revision(value: &[u8]) -> Result<Revision, StoreError> {
    match value.try_into() {
        Ok(bytes) => Ok(Revision::new(u64::from_be_bytes(bytes))),
        Err(_) => Err(corrupt("meta", format!("an applied revision of {} bytes", value.len()))),
    }
}

/// Encodes a format number as a meta value.
pub(super) fn encode_format(format: u32) -> [u8; 4] {
    format.to_be_bytes()
}

/// Decodes the result of [`encode_format`].
pub(super) fn decode_format(value: &[u8]) -> Result<u32, StoreError> {
    match value.try_into() {
        Ok(bytes) => Ok(u32::from_be_bytes(bytes)),
        Err(_) => Err(corrupt("meta", format!("a format number of {} bytes", value.len()))),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn all_shapes() -> Vec<Option<Qualifiers>> {
        let caveat = |context: &str| Some(CaveatUse { name: "limited".into(), context_json: context.into() });
        vec![
            None,
            Some(Qualifiers::default()),
            Some(Qualifiers { caveat: caveat("{\"a\":1}"), expires_at: None }),
            Some(Qualifiers { caveat: None, expires_at: Some(TimestampMs(7)) }),
            Some(Qualifiers { caveat: caveat(""), expires_at: Some(TimestampMs(u64::MAX)) }),
        ]
    }

    #[test]
    fn tuple_values_round_trip_and_truncated_ones_are_refused() {
        for shape in all_shapes() {
            let bytes = encode_version(shape.as_ref(), None).unwrap();
            assert_eq!(decode_tuple("test", &bytes).unwrap(), shape);
            for cut in 0..bytes.len() {
                assert!(decode_tuple("test", &bytes[..cut]).is_err(), "{shape:?} cut at {cut}");
            }
            assert!(decode_tuple("test", &[bytes, vec![0]].concat()).is_err(), "{shape:?} with more behind it");
            let written = shape.as_ref().map(|_| TimestampMs(99));
            let bytes = encode_version(shape.as_ref(), written).unwrap();
            assert_eq!(decode_version("test", &bytes).unwrap(), (shape, written));
        }
    }

    #[test]
    fn the_bytes_are_as_documented() {
        assert_eq!(encode_version(None, None).unwrap(), [1, 0]);
        assert_eq!(encode_version(Some(&Qualifiers::default()), None).unwrap(), [1, 1]);
        let written = encode_version(Some(&Qualifiers::default()), Some(TimestampMs(5))).unwrap();
        assert_eq!(written, b"\x01\x09\0\0\0\0\0\0\0\x05");
        let caveat = CaveatUse { name: "ab".into(), context_json: "{}".into() };
        let both = Qualifiers { caveat: Some(caveat), expires_at: Some(TimestampMs(5)) };
        assert_eq!(encode_version(Some(&both), None).unwrap(), b"\x01\x07\0\x02ab\0\0\0\x02{}\0\0\0\0\0\0\0\x05");
        let schema = |written_at| SchemaValue::new(Revision::new(5), Revision::new(written_at), "x");
        assert_eq!(Language::ALL.map(schema_format), [1, 2]);
        assert_eq!(encode_schema(&schema(5)), b"\x01x");
        assert_eq!(encode_schema(&schema(3)), b"\x81\0\0\0\0\0\0\0\x03x");
        let id = ModelUlid::new(TimestampMs(1), 2);
        let five = Revision::new(5);
        let model = encode_model(five, five, id, "x");
        assert_eq!(model, b"\x02\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\x02x");
        let read = decode_schema(&model).unwrap();
        assert_eq!((read.model(), read.stored(five).language), (Some(id), Language::Openfga));
        let earlier = encode_model(five, Revision::new(3), id, "x");
        assert_eq!(earlier[..10], *b"\x82\0\0\0\0\0\0\0\x03\0");
        assert_eq!(decode_schema(&earlier).unwrap().stored(five).written_at.index(), 3);
        assert!(is_model(&earlier));
        assert!(is_model(&model) && !is_model(&encode_schema(&schema(5))) && decode_schema(&model[..16]).is_err());
        for written_at in [3, 5] {
            let stored = decode_schema(&encode_schema(&schema(written_at))).unwrap().stored(Revision::new(5));
            assert_eq!((stored.revision.index(), stored.written_at.index()), (5, written_at));
        }
    }

    #[test]
    fn a_remembered_request_comes_back() {
        let record =
            RequestRecord { at: Revision::new(7), time: TimestampMs(8), digest: [9; 32], outcome: b"done".to_vec() };
        let bytes = encode_request(&record);
        assert_eq!(bytes.len(), 1 + 8 + 8 + 32 + 4);
        assert_eq!(decode_request(&bytes).unwrap(), record);
        for cut in 0..bytes.len() - 4 {
            assert!(decode_request(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        assert!(decode_request(&[&[2], &bytes[1..]].concat()).is_err());
    }

    #[test]
    fn unknown_formats_and_flags_are_refused() {
        for bad in [[0, 1], [2, 1], [1, 0b1_0001], [1, 0b010], [1, 0b100], [1, 0b1000], [1, 0b1001]] {
            assert!(decode_tuple("test", &bad).is_err(), "{bad:?}");
        }
        for bad in [b"".as_slice(), b"\x7fx", b"\x01\xff", b"\x81\0\0\0"] {
            assert!(decode_schema(bad).is_err(), "{bad:?}");
        }
        assert!(decode_revision(&[0; 7]).is_err());
        assert!(decode_format(&[0; 5]).is_err());
    }

    proptest! {
        #[test]
        fn decoded_versions_round_trip(bytes in proptest::collection::vec(any::<u8>(), 0..40), flags in 0u8..16) {
            let bytes = [vec![TUPLE_FORMAT, flags], bytes].concat();
            if let Ok((decoded, written)) = decode_version("test", &bytes) {
                prop_assert_eq!(encode_version(decoded.as_ref(), written).unwrap(), bytes);
            }
        }
    }
}
