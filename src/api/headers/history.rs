//! Parses the metadata with which a query asks about the past (such as `quorate-at`), and with which a write gives its
//! reason.
//!
//! Servers ignore metadata that they do not know. So an answer about the past echoes that metadata, to show that it was
//! obeyed, and a call that cannot be about the past is refused.

use http::{HeaderMap, HeaderName, HeaderValue, Response};
use quorate_core::model::{Author, Error, ErrorCode, UtcTime, limits};
use quorate_core::text_encoding::ShellCommand;
use quorate_runtime::security::Scope;
use quorate_service::Past;
use quorate_wire::metadata;
use tonic::Status;
use tonic::body::Body;

use crate::methods::Method;
use crate::to_status;

/// A time in the format of RFC 3339, which stands for an exact zookie.
static AT: HeaderName = HeaderName::from_static(metadata::AT);
/// `true` if the call is about the past. It then needs the scope `audit` instead of `read`.
static PAST: HeaderName = HeaderName::from_static(metadata::PAST);
/// The reason of a write, in UTF-8, which may be percent-encoded.
static REASON: HeaderName = HeaderName::from_static(metadata::REASON);
/// Up to 16 hexadecimal digits that all writes of one import or deletion share.
static OPERATION: HeaderName = HeaderName::from_static(metadata::OPERATION);

/// The scope that a key needs for a call with these headers.
pub(crate) fn needed_scope(headers: &HeaderMap, method: Option<&Method>) -> Scope {
    match Method::needed(method) {
        Scope::Read if headers.get(&PAST).is_some_and(|it| it == "true") && method.is_some_and(Method::takes_past) => {
            Scope::Audit
        }
        needed => needed,
    }
}

/// Whether a request with these headers names a time, or says that it is about the past.
pub(crate) fn is_about_past(headers: &HeaderMap) -> bool {
    headers.contains_key(&AT) || headers.get(&PAST).is_some_and(|it| it == "true")
}

/// Refuses a request about the past in a protocol whose answers could not say so.
pub(crate) fn refuse_past(headers: &HeaderMap, protocol: &str) -> Result<(), Status> {
    match past(headers) {
        Ok(past) if past == Past::default() => Ok(()),
        Ok(_) => {
            let advice = "ask about the past with the authzed API's reads";
            let message = format!("{AT} and {PAST} are not supported by {protocol}; {advice}");
            Err(to_status(Error::new(ErrorCode::InvalidArgument, message)))
        }
        Err(error) => Err(to_status(error)),
    }
}

fn invalid(name: &HeaderName, what: impl std::fmt::Display) -> Error {
    Error::new(ErrorCode::InvalidArgument, format!("{name}: {what}"))
}

fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a [u8]>, Error> {
    let mut values = headers.get_all(name).iter();
    let first = values.next().map(HeaderValue::as_bytes);
    if values.next().is_some() { Err(invalid(name, "it is given twice")) } else { Ok(first) }
}

/// Reads the past that a request is about.
pub(crate) fn past(headers: &HeaderMap) -> Result<Past, Error> {
    const FORM: &str = "expected an RFC 3339 time, not before 1970, such as 2026-12-01T10:00:00Z";
    let time = |text: &[u8]| UtcTime::parse(std::str::from_utf8(text).ok()?)?.millis();
    let at = single(headers, &AT)?.map(|text| time(text).ok_or_else(|| invalid(&AT, FORM))).transpose()?;
    let is_declared = match single(headers, &PAST)? {
        None | Some(b"false") => false,
        Some(b"true") => true,
        Some(_) => return Err(invalid(&PAST, "it must be true or false")),
    };
    Ok(Past { at, is_declared })
}

/// Reads the number of an operation.
pub(crate) fn parse_operation(text: &str) -> Result<u64, Error> {
    let number = u64::from_str_radix(text, 16).ok().filter(|number| *number > 0);
    number.ok_or_else(|| invalid(&OPERATION, "write up to 16 hexadecimal digits, not all of them 0"))
}

/// Gives a call an operation of its own unless it names one, so that one undo covers all of its writes.
pub(crate) fn ensure_operation(headers: &mut HeaderMap) {
    let operation = || format!("{:016x}", rand::random::<u64>().max(1)).parse().expect("hexadecimal digits");
    headers.entry(&OPERATION).or_insert_with(operation);
}

/// Adds to the error of an import that has written something how to undo that.
pub(crate) fn with_undo(mut error: Error, headers: &HeaderMap) -> Error {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let before = error.details.iter().find(|(name, _)| *name == "zookie_before").map(|(_, before)| before);
    let (Some(before), Some(operation)) = (before, text(OPERATION.as_str())) else { return error };
    let undo = ShellCommand::new("relationship undo --operation").arg(operation).arg("--since").arg(before);
    let undo = undo.store(text(metadata::STORE));
    error.message = format!("{}; to undo the import, run `{undo}`", error.message);
    error.with("operation", operation)
}

/// Reads the author of a write that is made with `key`.
pub(crate) fn author(headers: &HeaderMap, key: Option<&str>) -> Result<Author, Error> {
    let reason = percent_encoding::percent_decode(single(headers, &REASON)?.unwrap_or_default());
    let reason = reason.decode_utf8().map_err(|_| invalid(&REASON, "it is not UTF-8; write % as %25"))?;
    let bytes = reason.len();
    let max_bytes = limits::WRITE_REASON_BYTES;
    if bytes > max_bytes {
        return Err(invalid(&REASON, format_args!("it has {bytes} bytes, but the limit is {max_bytes}; shorten it")));
    }
    // It is shown in tables and on terminals.
    if reason.contains(char::is_control) {
        return Err(invalid(&REASON, "it must be one line, without control characters"));
    }
    let operation = single(headers, &OPERATION)?.map(|text| parse_operation(&String::from_utf8_lossy(text)));
    let operation = operation.transpose()?.unwrap_or_default();
    let actor = headers.get(quorate_audit::ACTOR).map(quorate_audit::actor).filter(|actor| !actor.is_empty());
    Ok(Author { actor, ..Author::new(key.unwrap_or_default().to_owned(), reason.into_owned(), operation) })
}

/// Repeats in an answer the metadata that made it one about the past.
pub(crate) fn with_past(mut response: Response<Body>, Past { at, is_declared }: Past) -> Response<Body> {
    if let Some(at) = at {
        response.headers_mut().insert(&AT, at.to_rfc3339().parse().expect("a time is plain text"));
    }
    if is_declared {
        response.headers_mut().insert(&PAST, HeaderValue::from_static("true"));
    }
    response
}

#[cfg(test)]
mod tests {
    use quorate_core::model::TimestampMs;

    use super::*;

    fn headers(given: &[(&HeaderName, &str)]) -> HeaderMap {
        let value = |text: &str| HeaderValue::from_bytes(text.as_bytes()).expect("a header can hold it");
        given.iter().map(|(name, text)| ((*name).clone(), value(text))).collect()
    }

    #[test]
    fn a_time_has_its_zone_and_nothing_is_guessed() {
        let at = |text| past(&headers(&[(&AT, text)])).map(|past| past.at).ok();
        assert_eq!(at("1970-01-01T00:00:01.5Z"), Some(Some(TimestampMs(1500))));
        assert_eq!(at("1970-01-01T01:00:02+01:00"), Some(Some(TimestampMs(2000))));
        for wrong in ["", "yesterday", "2026-12-01", "2026-12-01T10:00:00", "1969-12-31T00:00:00Z"] {
            assert_eq!(at(wrong), None, "{wrong}");
        }
        assert!(past(&headers(&[(&PAST, "yes")])).is_err());
        assert!(past(&headers(&[(&PAST, "true"), (&PAST, "false")])).is_err());
    }

    #[test]
    fn only_a_query_about_the_past_needs_audit_instead_of_read() {
        let declared = headers(&[(&PAST, "true")]);
        for (path, expected) in [
            ("/authzed.api.v1.PermissionsService/CheckPermission", Scope::Audit),
            ("/quorate.v1.HistoryService/ReadRelationshipLog", Scope::Audit),
            ("/authzed.api.v1.PermissionsService/WriteRelationships", Scope::Write),
            ("/authzed.api.v1.WatchService/Watch", Scope::Read),
            ("/openfga.v1.OpenFGAService/Check", Scope::Read),
            ("/quorate.v1.ConsistencyService/ContentChangeCheck", Scope::Read),
        ] {
            assert_eq!(needed_scope(&declared, Method::at(path)), expected, "{path}");
            assert_ne!(needed_scope(&HeaderMap::new(), Method::at(path)), Scope::Audit, "{path}");
        }
    }

    #[test]
    fn a_reason_is_one_line_of_limited_length() {
        let reason = |text: &str| author(&headers(&[(&REASON, text)]), Some("hr")).map(|author| author.reason).ok();
        for (given, kept) in [("ticket 7", "ticket 7"), ("50% off", "50% off"), ("%C3%A9%25", "é%"), ("é", "é")] {
            assert_eq!(reason(given).as_deref(), Some(kept));
        }
        assert!(reason(&"%C3%A9".repeat(250)).is_some());
        for wrong in ["%FF", "a%0Ab", "%1B[2J", &"x".repeat(501)] {
            assert_eq!(reason(wrong), None, "{wrong}");
        }
    }
}
