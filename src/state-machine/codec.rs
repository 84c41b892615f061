//! Encodes and decodes replicated values, on disk and between nodes: one version byte, then bincode.
//!
//! Beside the store's codec, the only file that names the bincode crate. Bytes are not trusted: decoding is bounded and never
//! panics, and trailing bytes are refused.

use std::borrow::Cow;

use bincode::config::{Configuration, Fixint, Limit, LittleEndian};
use bincode::enc::write::SizeWriter;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::FeatureLevel;

/// The first byte of every record. Append-only: a new layout gets a new number and, from the first release on, old ones
/// remain readable. Version 1, which did not record removed members, predates the first release.
const VERSION: u8 = 2;
/// The layout of [`VERSION`], for the state of a cluster above the first feature level. Binaries without feature levels
/// do not know this version, and so refuse a state that they could no longer follow.
const LEVELLED_VERSION: u8 = 3;

/// Largest record, in bytes. A log entry must fit into one message between nodes.
pub const RECORD_BYTES: usize = 24 << 20;
/// Largest record of the state, in bytes. It is never sent by itself, and may hold the data of several log entries.
pub(crate) const STATE_BYTES: usize = 256 << 20;

/// Why bytes are not a record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// No bytes at all.
    #[error("an empty record")]
    Empty,
    /// Made by another version of the product.
    #[error(
        "this version reads record versions {VERSION} and {LEVELLED_VERSION}, not {0}: run the version that wrote the record"
    )]
    Version(u8),
    #[error("damaged record: {0}")]
    Damaged(String),
}

/// The initial capacity: enough for most records, so that they do not grow field by field.
const USUAL_BYTES: usize = 512;
const UNLIMITED: Configuration<LittleEndian, Fixint> = bincode::config::standard().with_fixed_int_encoding();

fn config<const BYTES: usize>() -> Configuration<LittleEndian, Fixint, Limit<BYTES>> {
    bincode::config::standard().with_fixed_int_encoding().with_limit::<BYTES>()
}

/// Encodes a value. Values of this product always encode: they hold no maps with unencodable keys and no unsized parts.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_as(VERSION, value)
}

/// Encodes a record of the state at `level`.
pub fn encode_at<T: Serialize>(level: FeatureLevel, value: &T) -> Vec<u8> {
    encode_as(if level == FeatureLevel::FIRST { VERSION } else { LEVELLED_VERSION }, value)
}

fn encode_as<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    write(version, value, &mut bytes);
    bytes
}

fn write<T: Serialize>(version: u8, value: &T, bytes: &mut Vec<u8>) {
    bytes.push(version);
    bincode::serde::encode_into_std_write(value, bytes, UNLIMITED).expect("encoding into memory cannot fail");
}

/// Encodes three values that follow one another, the second of them a list with these `records`: the same bytes as
/// [`encode`] returns for a struct of the three.
pub fn encode_around<T: Serialize, U: Serialize>(before: &T, records: &[Cow<'_, [u8]>], after: &U) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES + records.iter().map(|record| record.len()).sum::<usize>());
    write(VERSION, &(before, records.len() as u64), &mut bytes);
    for record in records {
        // Skips the version byte of the record: only the outermost value has one.
        bytes.extend_from_slice(record.get(1..).unwrap_or_default());
    }
    bincode::serde::encode_into_std_write(after, &mut bytes, UNLIMITED).expect("encoding into memory cannot fail");
    bytes
}

/// The number of bytes that [`encode`] would return.
pub fn encoded_bytes<T: Serialize>(value: &T) -> usize {
    let mut size = SizeWriter::default();
    bincode::serde::encode_into_writer(value, &mut size, UNLIMITED).expect("counting cannot fail");
    1 + size.bytes_written
}

/// Decodes the result of [`encode`] or [`encode_at`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_up_to::<RECORD_BYTES, T>(bytes)
}

/// Decodes a record of the state, which may be larger than a log entry.
pub(crate) fn decode_large<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_up_to::<STATE_BYTES, T>(bytes)
}

fn decode_up_to<const BYTES: usize, T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (&version, body) = bytes.split_first().ok_or(CodecError::Empty)?;
    if ![VERSION, LEVELLED_VERSION].contains(&version) {
        return Err(CodecError::Version(version));
    }
    let (value, used) =
        bincode::serde::decode_from_slice(body, config::<BYTES>()).map_err(|e| CodecError::Damaged(e.to_string()))?;
    if used == body.len() {
        Ok(value)
    } else {
        Err(CodecError::Damaged(format!("{} bytes too many", body.len() - used)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, CommandBody, NodeAddress};

    fn command() -> Command {
        let address = NodeAddress { client: "127.0.0.1:1".into(), peer: "127.0.0.1:2".into() };
        let body = std::sync::Arc::new(CommandBody::AdmitNode(address));
        Command::new(7, quorate_core::model::TimestampMs(9), body)
    }

    #[test]
    fn round_trips() {
        let bytes = encode(&command());
        assert_eq!(decode::<Command>(&bytes), Ok(command()));
        assert_eq!(encoded_bytes(&command()), bytes.len());
    }

    #[test]
    fn a_list_of_records_is_as_if_it_were_encoded_again() {
        for count in [0, 1, 300] {
            let list: Vec<Command> = std::iter::repeat_with(command).take(count).collect();
            let records: Vec<Cow<'_, [u8]>> = list.iter().map(|command| encode(command).into()).collect();
            assert_eq!(encode_around(&(7_u64, "a"), &records, &Some(9_u32)), encode(&(7_u64, "a", &list, Some(9_u32))));
        }
    }

    #[test]
    fn the_codec_refuses_malformed_bytes() {
        let good = encode(&command());
        assert_eq!(decode::<Command>(&[]), Err(CodecError::Empty));
        assert_eq!(decode::<Command>(&[9, 1, 2]), Err(CodecError::Version(9)));
        for cut in 1..good.len() {
            assert!(decode::<Command>(&good[..cut]).is_err(), "cut at {cut}");
        }
        let mut long = good;
        long.push(0);
        assert!(decode::<Command>(&long).is_err());
    }
}
