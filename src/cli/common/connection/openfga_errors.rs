//! Preserves OpenFGA's error numbers. OpenFGA sends them in place of the gRPC status code, and tonic turns them all
//! into UNKNOWN. This module keeps the number in the status's metadata, and maps it to a gRPC code for retries and
//! hints.

use std::collections::HashMap;

use http::HeaderMap;
use http_body_util::BodyExt as _;
use quorate_client::internal::NodeChannel;
use quorate_wire::openfga::v1::{AuthErrorCode, ErrorCode, InternalErrorCode};
use tonic::body::Body;
use tonic::service::interceptor::ResponseBody;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use tower::util::MapResponse;

/// The metadata of a status that keeps the number.
const NUMBER: &str = "openfga-status";

/// A channel whose errors keep their numbers.
pub(super) type OpenfgaChannel =
    MapResponse<NodeChannel, fn(http::Response<ResponseBody<Body>>) -> http::Response<Body>>;

pub(super) fn keeping_numbers(channel: NodeChannel) -> OpenfgaChannel {
    OpenfgaChannel::new(channel, keep_number)
}

/// An error is in the trailers, or in the headers of a response that has nothing else.
fn keep_number(mut response: http::Response<ResponseBody<Body>>) -> http::Response<Body> {
    fn copy(headers: &mut HeaderMap) {
        if let Some(number) = headers.get("grpc-status").cloned() {
            headers.insert(NUMBER, number);
        }
    }
    copy(response.headers_mut());
    response.map(|body| {
        Body::new(body.map_frame(|mut frame| {
            frame.trailers_mut().into_iter().for_each(copy);
            frame
        }))
    })
}

/// Gives an error of `openfga.v1` the gRPC code that decides about retries and hints, if its number has one.
pub fn with_grpc_code(status: Status) -> Status {
    let number: Option<i32> = status.metadata().get(NUMBER).and_then(|number| number.to_str().ok()?.parse().ok());
    let Some(number) = number.filter(|_| status.code() == Code::Unknown) else { return status };
    let code = match (InternalErrorCode::try_from(number), AuthErrorCode::try_from(number)) {
        // After this code, a read may be repeated, and the outcome of a write is unknown.
        (
            Ok(InternalErrorCode::InternalError | InternalErrorCode::DeadlineExceeded | InternalErrorCode::Unavailable),
            _,
        ) => Code::DeadlineExceeded,
        _ if number == i32::from(ErrorCode::Cancelled) => Code::DeadlineExceeded,
        (Ok(InternalErrorCode::ResourceExhausted), _) => Code::ResourceExhausted,
        (_, Ok(AuthErrorCode::Forbidden)) => Code::PermissionDenied,
        (_, Ok(_)) => Code::Unauthenticated,
        // Without a reason, this refusal would count as a proxy's error, which leaves the outcome of a write open.
        _ if number != Code::Unknown as i32 && status.details().is_empty() => {
            let details = ErrorDetails::with_error_info("UNKNOWN", "openfga.dev", HashMap::new());
            return Status::with_error_details(Code::Unknown, status.message(), details);
        }
        _ => return status,
    };
    Status::new(code, status.message())
}
