//! Fuzzing of the decoders for keys and values, as if from a damaged disk.

use quorate_core::model::StoreId;

use super::keys::{
    Prefix, change_key, decode_change_key, decode_names, decode_request_order_key, decode_tuple_key,
    decode_version_key, group, has_group, request_order_key, split_version, tuple_key, tuple_prefix, version_key,
    versioned,
};
use super::values::{
    decode_format, decode_request, decode_revision, decode_schema, decode_version, encode_request, encode_schema,
    encode_version,
};
use crate::store::ScanOrder;

/// Bytes that decode are encoded to the same bytes again.
#[test]
fn a_decoded_key_encodes_to_the_same_bytes() {
    bolero::check!().for_each(|bytes: &[u8]| {
        assert!(bytes.starts_with(group(bytes)));
        assert!(has_group(bytes) || group(bytes) == bytes || bytes.is_empty());
        let store = StoreId::new(bytes.first_chunk().map_or(0, |first| u32::from_be_bytes(*first)));
        for order in [ScanOrder::ByResource, ScanOrder::BySubject] {
            let Ok((tuple, at)) = split_version(order, bytes) else { continue };
            let Ok(names) = decode_names(order, tuple) else { continue };
            assert_eq!(tuple_prefix(store, order, names).bytes(), tuple);
            assert_eq!(versioned(tuple, at), bytes);
            if let Ok((key, decoded_at)) = decode_tuple_key(order, bytes) {
                assert_eq!((super::keys::TupleNames::of(&key), decoded_at), (names, at));
                assert_eq!(tuple_key(store, order, &key, at), bytes);
            }
        }
        if let Ok(at) = decode_version_key("test", bytes) {
            assert_eq!(version_key(store, at), bytes);
        }
        if let Ok(at) = decode_change_key(bytes) {
            assert_eq!(change_key(store, at), bytes);
        }
        if let Ok((at, store, key)) = decode_request_order_key(bytes) {
            assert_eq!(request_order_key(at, store, &key), bytes);
        }
        let prefix = Prefix::new(store).beginning(&String::from_utf8_lossy(bytes));
        if let Some(end) = prefix.end() {
            assert!(end.as_slice() > prefix.bytes() && !end.starts_with(prefix.bytes()));
        }
    });
}

/// Bytes that decode are encoded to the same bytes again.
#[test]
fn a_decoded_value_encodes_to_the_same_bytes() {
    bolero::check!().for_each(|bytes: &[u8]| {
        if let Ok((qualifiers, written)) = decode_version("test", bytes) {
            assert_eq!(encode_version(qualifiers.as_ref(), written).expect("it was a record"), bytes);
        }
        if let Ok(schema) = decode_schema(bytes) {
            assert_eq!(encode_schema(&schema), bytes);
        }
        if let Ok(request) = decode_request(bytes) {
            assert_eq!(encode_request(&request), bytes);
        }
        let _ = (decode_revision(bytes), decode_format(bytes));
    });
}
