//! The disk format of changelog records, counters and schema releases: a version byte, then bincode. The only file of
//! the store that names bincode.
//!
//! Decoding takes untrusted bytes: it checks the version, bounds what it allocates, and leaves no byte unread.

use quorate_core::model::{Counter, SchemaReleases, WriteRecord};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ChangeRecord, StoreError};

/// The current format. Numbers are never reused.
const FORMAT: u8 = 1;
/// The format of a changelog record with its time, used from the feature level that keeps the times of writes.
const TIMED_FORMAT: u8 = 2;
/// The format of a changelog record that begins with the record of its write, used from the feature level that keeps those.
const RECORDED_FORMAT: u8 = 3;
const CHANGELOG: &str = "changelog";
/// The maximum size of a record. The largest deletion of one entry, with all names at maximum length, stays below it.
const RECORD_BYTES: usize = 512 << 20;
/// The initial capacity: enough for the record of a small write.
const USUAL_BYTES: usize = 256;

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<RECORD_BYTES>()
}

pub(super) fn encode_change(change: &ChangeRecord) -> Result<Vec<u8>, StoreError> {
    let ChangeRecord { op_id, updates, schema_changed, metadata_json, time, author } = change;
    let content = (op_id, updates, schema_changed, metadata_json);
    match (time, author) {
        (None, _) => encode(CHANGELOG, &content),
        (Some(time), None) => encode_as(TIMED_FORMAT, CHANGELOG, &(time, content)),
        (Some(time), Some(author)) => encode_as(RECORDED_FORMAT, CHANGELOG, &(time, author, content)),
    }
}

pub(super) fn decode_change(bytes: &[u8]) -> Result<ChangeRecord, StoreError> {
    let (time, author, (op_id, updates, schema_changed, metadata_json)) = match bytes.first() {
        Some(&RECORDED_FORMAT) => decode_as(RECORDED_FORMAT, CHANGELOG, bytes)
            .map(|(time, author, content)| (Some(time), Some(author), content))?,
        Some(&TIMED_FORMAT) => {
            decode_as(TIMED_FORMAT, CHANGELOG, bytes).map(|(time, content)| (Some(time), None, content))?
        }
        Some(_) | None => (None, None, decode(CHANGELOG, bytes)?),
    };
    Ok(ChangeRecord { op_id, updates, schema_changed, metadata_json, time, author })
}

/// Decodes the record of the write in a changelog record, without its updates; `None` if it has none.
pub(super) fn decode_write_record(bytes: &[u8]) -> Result<Option<WriteRecord>, StoreError> {
    let Some((&RECORDED_FORMAT, body)) = bytes.split_first() else { return Ok(None) };
    match bincode::serde::decode_from_slice(body, config()) {
        Ok((record, _)) => Ok(Some(record)),
        Err(e) => Err(StoreError::Corrupt { location: CHANGELOG, what: format!("does not decode: {e}") }),
    }
}

pub(super) fn encode_counters(counters: &[Counter]) -> Result<Vec<u8>, StoreError> {
    encode("counters", &counters)
}

pub(super) fn decode_counters(bytes: &[u8]) -> Result<Vec<Counter>, StoreError> {
    decode("counters", bytes)
}

pub(super) fn encode_releases(releases: &SchemaReleases) -> Result<Vec<u8>, StoreError> {
    encode("schema releases", releases)
}

pub(super) fn decode_releases(bytes: &[u8]) -> Result<SchemaReleases, StoreError> {
    decode("schema releases", bytes)
}

pub(super) fn encode(keyspace: &'static str, record: &impl Serialize) -> Result<Vec<u8>, StoreError> {
    encode_as(FORMAT, keyspace, record)
}

fn encode_as(format: u8, keyspace: &'static str, record: &impl Serialize) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    bytes.push(format);
    bincode::serde::encode_into_std_write(record, &mut bytes, config())
        .map_err(|e| StoreError::Engine(format!("a record of {keyspace} does not encode: {e}")))?;
    Ok(bytes)
}

pub(super) fn decode<T: DeserializeOwned>(keyspace: &'static str, bytes: &[u8]) -> Result<T, StoreError> {
    decode_as(FORMAT, keyspace, bytes)
}

fn decode_as<T: DeserializeOwned>(known: u8, keyspace: &'static str, bytes: &[u8]) -> Result<T, StoreError> {
    let corrupt = |what: String| StoreError::Corrupt { location: keyspace, what };
    let (&format, body) = bytes.split_first().ok_or_else(|| corrupt("an empty value".into()))?;
    if format != known {
        return Err(corrupt(format!("format {format}, known is {known}")));
    }
    let (record, used) =
        bincode::serde::decode_from_slice(body, config()).map_err(|e| corrupt(format!("does not decode: {e}")))?;
    if used == body.len() { Ok(record) } else { Err(corrupt(format!("{} bytes too many", body.len() - used))) }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Author, TimestampMs};

    use super::*;
    use crate::store::conformance::{change, counter};

    /// A record as it was written before records had times.
    #[test]
    fn a_record_without_a_time_has_the_bytes_that_it_always_had() {
        let metadata_json = "{\"written_at_ms\":5}".to_owned();
        let old = ChangeRecord { op_id: 7, schema_changed: true, metadata_json, ..ChangeRecord::default() };
        assert_eq!(encode_change(&old).unwrap(), b"\x01\x07\0\x01\x13{\"written_at_ms\":5}");
        assert_eq!(old.written_at(), Some(TimestampMs(5)));
        let timed = ChangeRecord { time: Some(TimestampMs(6)), ..old };
        let bytes = encode_change(&timed).unwrap();
        assert_eq!(bytes, b"\x02\x06\x07\0\x01\x13{\"written_at_ms\":5}");
        assert_eq!((decode_change(&bytes).unwrap().written_at(), timed.time), (timed.time, Some(TimestampMs(6))));
        assert_eq!(decode_write_record(&bytes).unwrap(), None);
        let author = Some(Author::new("k".into(), "why".into(), 9));
        let recorded = ChangeRecord { author, ..timed };
        let bytes = encode_change(&recorded).unwrap();
        assert_eq!(bytes, b"\x03\x06\x01k\x03why\x09\x07\0\x01\x13{\"written_at_ms\":5}");
        assert_eq!(decode_write_record(&bytes).unwrap(), recorded.write_record());
        assert_eq!(decode_change(&bytes).unwrap(), recorded);
        let cluster_key = Some(quorate_core::model::Revision::new(4));
        let author = recorded.author.clone().map(|plain| Author { cluster_key, actor: Some("ann".into()), ..plain });
        let extended = ChangeRecord { author, ..recorded };
        let bytes = encode_change(&extended).unwrap();
        assert!(bytes.starts_with(b"\x03\x06\x01\0\x01k\x03why\x09\x01\x04\x01\x03ann\0\x07"), "{bytes:?}");
        assert_eq!(decode_write_record(&bytes).unwrap(), extended.write_record());
        assert_eq!(decode_change(&bytes).unwrap(), extended);
    }

    #[test]
    fn records_come_back_and_damage_is_refused() {
        let record = change(u128::MAX, &["doc:a#viewer@user:x", "doc:b#viewer@group:g#member"]);
        let bytes = encode_change(&record).unwrap();
        assert_eq!(bytes[0], FORMAT);
        assert_eq!(decode_change(&bytes).unwrap(), record);
        for cut in 0..bytes.len() {
            assert!(decode_change(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        assert!(decode_change(&[bytes.clone(), vec![0]].concat()).is_err());
        assert!(decode_change(&[vec![9], bytes[1..].to_vec()].concat()).is_err());
        // An impossibly large length is refused before memory is reserved.
        let huge = [vec![FORMAT], vec![0; 1], vec![253], u64::MAX.to_le_bytes().to_vec()].concat();
        assert!(decode_change(&huge).is_err());
    }

    #[test]
    fn counters_come_back() {
        let counters = vec![counter("all"), counter("some")];
        assert_eq!(decode_counters(&encode_counters(&counters).unwrap()).unwrap(), counters);
        assert!(decode_counters(&[FORMAT, 7]).is_err());
    }
}
