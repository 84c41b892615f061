//! Bounds the size of a gRPC status in the headers of a response. By default, nginx accepts 4 KiB for all of them. After more, it
//! answers 502, and takes the server out of its rotation for ten seconds.
//!
//! Errors in the body of a response, as in JSON or in a bulk check, need no such bound.

use quorate_core::model::Effect;
use tonic::Status;
use tonic::codegen::http::{HeaderMap, HeaderValue};
use tonic_types::StatusExt as _;

/// For the message and the details together, as they are sent. This leaves 1 KiB for the other headers.
const MAX_STATUS_BYTES: usize = 3 << 10;
/// The lengths to which details are cut, until the status fits. Counts and times are shorter than the last one.
const DETAIL_BYTES: [usize; 9] = [1024, 512, 384, 320, 256, 192, 128, 64, 40];
/// The message may be so many times as long as a detail.
const MESSAGE_FACTOR: usize = 3;
const WHOLE_DETAILS: [&str; 2] = [Effect::DETAIL, "zookie"];

/// Shortens the longest texts of the status in these headers or trailers, until the status passes a proxy.
pub fn bound_status(headers: &mut HeaderMap) {
    if status_bytes(headers) <= MAX_STATUS_BYTES {
        return;
    }
    let Some(status) = Status::from_header_map(headers) else { return };
    for max_bytes in DETAIL_BYTES {
        if shortened(&status, max_bytes).add_header(headers).is_ok() && status_bytes(headers) <= MAX_STATUS_BYTES {
            return;
        }
    }
}

fn status_bytes(headers: &HeaderMap) -> usize {
    // HPACK's Huffman code has up to 19 bits for these.
    let encoded = |byte: &u8| if b"!$'()+@[\\]^|~".contains(byte) { 3 } else { 1 };
    let message: usize = headers.get(Status::GRPC_MESSAGE).map_or(0, |text| text.as_bytes().iter().map(encoded).sum());
    message + headers.get(Status::GRPC_STATUS_DETAILS).map_or(0, HeaderValue::len)
}

fn shortened(status: &Status, max_bytes: usize) -> Status {
    let message = without_middle(status.message(), MESSAGE_FACTOR * max_bytes);
    let mut details = status.get_error_details();
    if let Some(mut info) = details.error_info().cloned() {
        for (_, value) in info.metadata.iter_mut().filter(|(name, _)| !WHOLE_DETAILS.contains(&name.as_str())) {
            *value = without_middle(value, max_bytes);
        }
        details.set_error_info(info.reason, info.domain, info.metadata);
    }
    Status::with_error_details(status.code(), message, details)
}

/// A message begins with the problem, and ends with the remedy.
fn without_middle(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let (end, start) = (text.floor_char_boundary(max_bytes / 2), text.floor_char_boundary(text.len() - max_bytes / 2));
    format!("{}…{}", &text[..end], &text[start..])
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use quorate_core::model::{Error, ErrorCode};

    use super::*;
    use crate::to_status;

    fn text() -> impl Strategy<Value = String> {
        (prop::sample::select(vec!["a", " ", "\\", "é", "😀"]), 0..14usize)
            .prop_map(|(unit, power)| unit.repeat(1 << power))
    }

    proptest! {
        #[test]
        fn any_status_fits_and_keeps_what_programs_act_on(quoted in text(), values in prop::collection::vec(text(), 0..10)) {
            let (zookie, delay) = ("z".repeat(200), Duration::from_millis(1500));
            let error = Error::new(ErrorCode::WrongState, format!("problem {quoted} remedy")).with_effect(Effect::Partial);
            let mut error = error.with("zookie", &zookie).with("count", u64::MAX).retry_after(delay);
            error.details.extend(["a", "b", "c", "d", "e", "f", "g", "h", "i"].into_iter().zip(values));
            let mut before = HeaderMap::new();
            to_status(error).add_header(&mut before).unwrap();
            let mut after = before.clone();
            bound_status(&mut after);
            prop_assert!(status_bytes(&after) <= MAX_STATUS_BYTES);
            prop_assert!(after == before || status_bytes(&before) > MAX_STATUS_BYTES);
            let status = Status::from_header_map(&after).unwrap();
            prop_assert!(status.message().starts_with("problem ") && status.message().ends_with(" remedy"));
            prop_assert_eq!(status.get_details_retry_info().unwrap().retry_delay, Some(delay));
            let info = status.get_details_error_info().unwrap();
            prop_assert_eq!((status.code(), info.reason.as_str()), (tonic::Code::FailedPrecondition, "WRONG_STATE"));
            let kept = ["effect", "zookie", "count"].map(|name| info.metadata[name].clone());
            prop_assert_eq!(kept, ["partial".to_owned(), zookie, u64::MAX.to_string()]);
        }
    }
}
