//! Reads the headers of a request that nodes and edges must understand alike: its key, its store, and the gRPC metadata that an
//! HTTP header stands for.

use quorate_core::model::{Error, ErrorCode, StoreRef};
use quorate_wire::metadata;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue};
use tonic::metadata::MetadataMap;

/// Over HTTP, a header with this prefix stands for the gRPC metadata with the rest of its name.
const METADATA_PREFIX: &str = "grpc-metadata-";
/// The HTTP headers that are metadata only without the prefix.
const STANDARD_HEADERS: [&str; 4] = ["authorization", "x-request-id", "grpc-timeout", "traceparent"];

static STORE_HEADER: HeaderName = HeaderName::from_static(metadata::STORE);

/// The key of `authorization: Bearer KEY`; the scheme's case does not matter.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    const SCHEME: &[u8] = b"bearer ";
    let (scheme, key) = headers.get(AUTHORIZATION)?.as_bytes().split_at_checked(SCHEME.len())?;
    str::from_utf8(key.trim_ascii()).ok().filter(|_| scheme.eq_ignore_ascii_case(SCHEME))
}

/// The store that `quorate-store` names, if any.
pub fn named_store(headers: &HeaderMap) -> Result<Option<StoreRef>, Error> {
    let mut values = headers.get_all(&STORE_HEADER).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Error::new(ErrorCode::InvalidArgument, "quorate-store is given twice; name one store"));
    }
    let called = String::from_utf8_lossy(value.as_bytes()).parse::<StoreRef>();
    called.map(Some).map_err(|error| Error::new(ErrorCode::InvalidArgument, format!("quorate-store: {error}")))
}

/// The name of the metadata that an HTTP header stands for, if it stands for any.
fn metadata_name(header: &HeaderName) -> Option<&str> {
    let name = header.as_str();
    match name.strip_prefix(METADATA_PREFIX) {
        Some(inner) => (!inner.starts_with("grpc-") && !STANDARD_HEADERS.contains(&inner)).then_some(inner),
        None => (name.starts_with(metadata::PREFIX)
            || STANDARD_HEADERS.contains(&name)
            || [metadata::RELATIONSHIP_COUNT, metadata::AWAIT_IF].contains(&name))
        .then_some(name),
    }
}

/// The metadata that the headers of an HTTP request stand for.
pub fn to_metadata(headers: &HeaderMap) -> MetadataMap {
    let named = headers
        .iter()
        .filter_map(|(header, value)| Some((HeaderName::try_from(metadata_name(header)?).ok()?, value.clone())));
    MetadataMap::from_headers(named.collect())
}

/// The first value that [`to_metadata`] would have for `name`.
pub fn metadata_value<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h HeaderValue> {
    headers.iter().find(|(header, _)| metadata_name(header) == Some(name)).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_become_metadata() {
        let cases = [
            ("authorization", Some("authorization")),
            ("grpc-timeout", Some("grpc-timeout")),
            ("x-request-id", Some("x-request-id")),
            ("traceparent", Some("traceparent")),
            ("quorate-max-lag", Some("quorate-max-lag")),
            ("grpc-metadata-io.spicedb.requestdebuginfo", Some("io.spicedb.requestdebuginfo")),
            ("x-quorate-relationship-count", Some("x-quorate-relationship-count")),
            ("grpc-metadata-x-quorate-relationship-count", Some("x-quorate-relationship-count")),
            ("grpc-metadata-authorization", None),
            ("grpc-metadata-grpc-encoding", None),
            ("grpc-metadata-", None),
            ("grpc-encoding", None),
            ("cookie", None),
        ];
        for (header, expected) in cases {
            let mut headers = HeaderMap::new();
            headers.insert(HeaderName::from_static(header), HeaderValue::from_static("value"));
            let passed = to_metadata(&headers).into_headers();
            let names: Vec<&str> = passed.keys().map(HeaderName::as_str).collect();
            assert_eq!(names, Vec::from_iter(expected), "{header}");
        }
    }
}
