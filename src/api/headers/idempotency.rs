//! Reads the idempotency key from the metadata of a write, and marks the answer to a repeated write. The protocol has
//! no field for either.

use http::HeaderMap;
use quorate_core::model::{Error, ErrorCode, IdempotencyKey};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

use crate::to_status;

/// The client's name for its write.
pub(crate) const IDEMPOTENCY_KEY: &str = "quorate-idempotency-key";
/// `true` lets a `Suspend` with an idempotency key shorten suspensions.
pub(crate) const MAY_SHORTEN: &str = "quorate-may-shorten";
/// `true` in the answer to a repetition.
const REPLAYED: &str = "quorate-replayed";

/// Whether a request names an idempotency key.
pub(crate) fn has_idempotency_key(headers: &HeaderMap) -> bool {
    headers.contains_key(IDEMPOTENCY_KEY)
}

/// The key in `metadata`. Calls that write nothing ignore it.
pub(crate) fn idempotency_key(metadata: &MetadataMap) -> Result<Option<IdempotencyKey>, Status> {
    const TWICE: &str = "quorate-idempotency-key is given twice; give one key";
    let invalid = |message: String| to_status(Error::new(ErrorCode::InvalidArgument, message));
    let mut values = metadata.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(invalid(TWICE.to_owned()));
    }
    let key = IdempotencyKey::new(&String::from_utf8_lossy(value.as_bytes()));
    key.map(Some).map_err(|error| invalid(format!("quorate-idempotency-key: {error}")))
}

/// Whether the request has [`MAY_SHORTEN`].
pub(crate) fn may_shorten(metadata: &MetadataMap) -> Result<bool, Status> {
    const INVALID: &str = "quorate-may-shorten must be `true`, and given once; or omit it";
    let mut values = metadata.get_all(MAY_SHORTEN).iter();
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
        response.metadata_mut().insert(REPLAYED, MetadataValue::from_static("true"));
    }
    response
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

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
                    IDEMPOTENCY_KEY,
                    http::HeaderValue::from_bytes(value.as_bytes()).expect("a header can hold it"),
                );
            }
            let metadata = MetadataMap::from_headers(headers);
            let found = idempotency_key(&metadata).map_err(|status| status.code());
            assert_eq!(found, expected.map(|key| key.map(|key| IdempotencyKey::new(key).expect("valid"))), "{given:?}");
        }
    }
}
