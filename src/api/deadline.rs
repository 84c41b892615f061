//! Deadlines: converts the `grpc-timeout` of a request to the instant by which the services must answer, or end a
//! stream.
//!
//! A client's timeout counts from the call's [`Arrival`]. The node's default timeout counts from the start of the handler, so that
//! a client that sets none can send slowly, and its write can wait for its turn.

use std::time::{Duration, Instant};

use http::{Extensions, HeaderMap, HeaderName, HeaderValue};

/// The header with the client's timeout.
static TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// The maximum timeout for one answer; longer ones are reduced to it.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(3600);
/// The maximum timeout for a stream.
pub(crate) const MAX_STREAM_DURATION: Duration = Duration::from_secs(30 * 24 * 3600);
/// The answer leaves this much before the client gives up, or a tenth of its timeout if that is less: an answer that
/// says "the outcome is unknown" is worth nothing to a client that has stopped listening.
const MARGIN: Duration = Duration::from_millis(100);

/// The request extension that says when the headers of a call arrived.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival(pub(crate) Instant);

/// A call that the node makes to itself arrives now.
pub(crate) fn arrival(extensions: &Extensions) -> Instant {
    extensions.get().map_or_else(Instant::now, |Arrival(arrived)| *arrived)
}

/// The instant by which the answer must be ready; `default` applies if the client sets no timeout.
pub(crate) fn deadline(headers: &HeaderMap, extensions: &Extensions, default: Duration) -> Instant {
    match requested_timeout(headers, MAX_TIMEOUT) {
        Some(timeout) => arrival(extensions) + timeout,
        None => Instant::now() + default.min(MAX_TIMEOUT),
    }
}

/// The instant by which a stream must end; `None` if the client sets no timeout.
pub(crate) fn stream_deadline(headers: &HeaderMap, extensions: &Extensions) -> Option<Instant> {
    requested_timeout(headers, MAX_STREAM_DURATION).map(|timeout| arrival(extensions) + timeout)
}

/// Makes the deadline of a call pass.
pub(crate) fn expire(headers: &mut HeaderMap) {
    headers.insert(&TIMEOUT, HeaderValue::from_static("0n"));
}

fn requested_timeout(headers: &HeaderMap, longest: Duration) -> Option<Duration> {
    let timeout = client_timeout(headers)?.min(longest);
    Some(timeout - MARGIN.min(timeout / 10))
}

/// The timeout as the client has sent it.
pub(crate) fn client_timeout(headers: &HeaderMap) -> Option<Duration> {
    headers.get(&TIMEOUT)?.to_str().ok().and_then(parse)
}

/// Parses a timeout of at most eight digits and a unit. An invalid timeout is ignored, as in other servers.
fn parse(value: &str) -> Option<Duration> {
    let (digits, unit) = value.split_at_checked(value.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let amount: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(amount * 3600)),
        "M" => Some(Duration::from_secs(amount * 60)),
        "S" => Some(Duration::from_secs(amount)),
        "m" => Some(Duration::from_millis(amount)),
        "u" => Some(Duration::from_micros(amount)),
        "n" => Some(Duration::from_nanos(amount)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_timeout_counts_less_a_margin() {
        let default = Duration::from_secs(5);
        let cases = [
            (None, default),
            (Some("2S"), Duration::from_millis(1900)),
            (Some("100m"), Duration::from_millis(90)),
            (Some("1000u"), Duration::from_micros(900)),
            (Some("0n"), Duration::ZERO),
            (Some("99999999H"), MAX_TIMEOUT - MARGIN),
            (Some("S"), default),
            (Some("123456789S"), default),
            (Some("1x"), default),
            (Some("-1S"), default),
        ];
        for (header, expected) in cases {
            let mut metadata = HeaderMap::new();
            if let Some(header) = header {
                metadata.insert("grpc-timeout", header.parse().expect("ASCII"));
            }
            assert_eq!(requested_timeout(&metadata, MAX_TIMEOUT).unwrap_or(default), expected, "{header:?}");
        }
    }

    #[test]
    fn only_the_clients_timeout_counts_from_the_arrival() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let (mut headers, mut extensions) = (HeaderMap::new(), Extensions::new());
        extensions.insert(Arrival(now - second));
        assert!(deadline(&headers, &extensions, second) >= now + second);
        headers.insert(&TIMEOUT, HeaderValue::from_static("1S"));
        assert_eq!(deadline(&headers, &extensions, second), now - MARGIN);
        assert_eq!(stream_deadline(&headers, &extensions), Some(now - MARGIN));
    }

    #[test]
    fn a_stream_may_take_as_long_as_its_client_says() {
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        for (header, expected) in [
            (None, None),
            (Some("3H"), Some(hours(3) - MARGIN)),
            (Some("99999999H"), Some(MAX_STREAM_DURATION - MARGIN)),
        ] {
            let mut metadata = HeaderMap::new();
            if let Some(header) = header {
                metadata.insert("grpc-timeout", header.parse().expect("ASCII"));
            }
            assert_eq!(requested_timeout(&metadata, MAX_STREAM_DURATION), expected, "{header:?}");
            assert_eq!(stream_deadline(&metadata, &Extensions::new()).is_some(), expected.is_some());
        }
    }
}
