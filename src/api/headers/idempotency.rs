//! Reads the idempotency key from the metadata of a write, and marks the answer to a repeated write. The protocol has
//! no field for either.

use http::HeaderMap;
use quorate_core::model::{Error, ErrorCode, IdempotencyKey};
use quorate_core::mutant::Mutant;
use quorate_wire::metadata;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

use crate::to_status;

/// Whether a request names an idempotency key.
pub(crate) fn has_idempotency_key(headers: &HeaderMap) -> bool {
    headers.contains_key(metadata::IDEMPOTENCY_KEY)
}

/// The key in `metadata`. Calls that write nothing ignore it.
pub(crate) fn idempotency_key(metadata: &MetadataMap) -> Result<Option<IdempotencyKey>, Status> {
    const TWICE: &str = "quorate-idempotency-key is given twice; give one key";
    let invalid = |message: String| to_status(Error::new(ErrorCode::InvalidArgument, message));
    let mut values = metadata.get_all(metadata::IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(invalid(TWICE.to_owned()));
    }
    let key = IdempotencyKey::new(&String::from_utf8_lossy(value.as_bytes()));
    key.map(Some).map_err(|error| invalid(format!("quorate-idempotency-key: {error}")))
}

/// Whether `key` was evidently made for a single call: it is a UUID of version 4 with hyphens, and none of `subject_ids` has its
/// digits. Only such a key of a suspension or an undo is remembered.
///
/// Example: a program suspends Tom with the key `suspend-tom`, resumes him, and suspends him again. The second suspension has the
/// same bytes as a late retry of the first. If the key were remembered, Tom would stay allowed; so the call runs again.
pub(crate) fn is_single_use<'a>(key: &IdempotencyKey, mut subject_ids: impl Iterator<Item = &'a str>) -> bool {
    /// `x` is a hexadecimal digit, and `v` has the bits of the variant.
    const RANDOM_UUID: &str = "xxxxxxxx-xxxx-4xxx-vxxx-xxxxxxxxxxxx";
    let key = key.as_str().to_ascii_lowercase();
    let fits = |(found, wanted): (u8, u8)| match wanted {
        b'x' => found.is_ascii_hexdigit(),
        b'v' => b"89ab".contains(&found),
        _ => found == wanted,
    };
    let is_random = key.len() == RANDOM_UUID.len() && key.bytes().zip(RANDOM_UUID.bytes()).all(fits);
    let digits = key.replace('-', "");
    let is_in_id = |id: &str| id.replace(['-', '_'], "").to_ascii_lowercase().contains(&digits);
    is_random && !subject_ids.any(is_in_id) || Mutant::FixedKeysRemembered.is_on()
}

/// Whether the request has [`metadata::MAY_SHORTEN`].
pub(crate) fn may_shorten(metadata: &MetadataMap) -> Result<bool, Status> {
    const INVALID: &str = "quorate-may-shorten must be `true`, and given once; or omit it";
    let mut values = metadata.get_all(metadata::MAY_SHORTEN).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(false),
        (Some(value), None) if value == "true" => Ok(true),
        (Some(_), _) => Err(to_status(Error::new(ErrorCode::InvalidArgument, INVALID))),
    }
}

/// The answer to a write, marked if the write is a repetition.
pub(crate) fn answer<T>(message: T, replayed: bool) -> Response<T> {
    let mut response = Response::new(message);
    if replayed {
        response.metadata_mut().insert(metadata::REPLAYED, MetadataValue::from_static("true"));
    }
    response
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn only_a_random_uuid_that_names_no_subject_is_made_for_a_single_call() {
        const RANDOM: &str = "1b9d6bcd-bbfd-4b2d-9b5d-ab8dfbbd4bed";
        let cases = [
            (RANDOM, "tom", true),
            (RANDOM, "2c9d6bcd-bbfd-4b2d-9b5d-ab8dfbbd4bed", true),
            ("1B9D6BCD-BBFD-4B2D-9B5D-AB8DFBBD4BED", "tom", true),
            (RANDOM, RANDOM, false),
            (RANDOM, "1B9D6BCDBBFD4B2D9B5DAB8DFBBD4BED", false),
            (RANDOM, "acme/1b9d6bcd_bbfd_4b2d_9b5d_ab8dfbbd4bed", false),
            ("suspend-tom", "tom", false),
            // A digest, a UUID that is derived from a name, another variant, and a UUID with a suffix.
            ("1b9d6bcdbbfd4b2d9b5dab8dfbbd4bed", "tom", false),
            ("1b9d6bcd-bbfd-5b2d-9b5d-ab8dfbbd4bed", "tom", false),
            ("1b9d6bcd-bbfd-4b2d-0b5d-ab8dfbbd4bed", "tom", false),
            ("1b9d6bcd-bbfd-4b2d-9b5d-ab8dfbbd4bed-1", "tom", false),
        ];
        for (key, id, expected) in cases {
            let found = is_single_use(&IdempotencyKey::new(key).expect("valid"), ["ann", id].into_iter());
            assert_eq!(found, expected, "{key} for {id}");
        }
    }

    #[test]
    fn one_printable_key_is_taken_and_nothing_else() {
        let longest = "k".repeat(128);
        type Case<'a> = (&'a [&'a str], Result<Option<&'a str>, Code>);
        let cases: &[Case<'_>] = &[
            (&[], Ok(None)),
            (&["order-17"], Ok(Some("order-17"))),
            (&[&longest], Ok(Some(&longest))),
            (&[""], Err(Code::InvalidArgument)),
            (&["a\tb"], Err(Code::InvalidArgument)),
            (&["é"], Err(Code::InvalidArgument)),
            (&[&format!("{longest}k")], Err(Code::InvalidArgument)),
            (&["a", "a"], Err(Code::InvalidArgument)),
        ];
        for (given, expected) in cases {
            let mut headers = http::HeaderMap::new();
            for value in *given {
                headers.append(
                    "quorate-idempotency-key",
                    http::HeaderValue::from_bytes(value.as_bytes()).expect("a header can hold it"),
                );
            }
            let metadata = MetadataMap::from_headers(headers);
            let found = idempotency_key(&metadata).map_err(|status| status.code());
            assert_eq!(found, expected.map(|key| key.map(|key| IdempotencyKey::new(key).expect("valid"))), "{given:?}");
        }
    }
}
