//! Adds headers and trailers to gRPC responses. Clients of SpiceDB get the request's id, the count of its operations,
//! the version if they ask for it, and an explanation for unknown calls. Clients of OpenFGA get its error numbers. For
//! diagnosis, a response names the node that answered, and its applied index when the request arrived, which shows
//! whether a read had to wait. This file also lets middleware read the status of an outgoing response.
//!
//! Requests are not split and sent to other nodes, so each counts as one operation, without any cached ones.

use std::sync::{Arc, LazyLock};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::BodyExt as _;
pub(crate) use quorate_audit::code_name;
use quorate_service::{ClusterAdmin, NodePosition};
use quorate_wire::metadata;
use tonic::Code;
use tonic::body::Body;

use crate::openfga::number_instead_of_code;
use crate::request_id::{HEADER as REQUEST_ID, never_indexed};

/// The former name of the request's id in the trailers.
const EARLIER_REQUEST_ID: HeaderName = HeaderName::from_static("io.spicedb.respmeta.requestid");
const DISPATCHED: HeaderName = HeaderName::from_static("io.spicedb.respmeta.dispatchedoperationscount");
const CACHED: HeaderName = HeaderName::from_static("io.spicedb.respmeta.cachedoperationscount");
/// The header of a request that asks for [`VERSION`].
const WANTS_VERSION: HeaderName = HeaderName::from_static("io.spicedb.requestversion");
const VERSION: HeaderName = HeaderName::from_static("io.spicedb.debug.version");
/// The SpiceDB release whose protocol this is, which clients ask for, with Quorate's version as build metadata. `zed`
/// does not compare such a version with SpiceDB's releases, and so does not warn.
const OUR_VERSION: HeaderValue = HeaderValue::from_static(concat!("v1.57.1", "+quorate.", env!("CARGO_PKG_VERSION")));
/// The id of the node that answers.
const NODE: HeaderName = HeaderName::from_static(metadata::NODE);
/// The last index that the node had applied when the request arrived.
const APPLIED: HeaderName = HeaderName::from_static(metadata::APPLIED);
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// Adds trailers and headers to the answers of a service, after requests were given their ids.
#[derive(Clone)]
pub(crate) struct ResponseMeta {
    node: Arc<dyn ClusterAdmin>,
}

impl ResponseMeta {
    /// Creates the additions to the answers of `node`.
    pub(crate) fn new(node: Arc<dyn ClusterAdmin>) -> Self {
        Self { node }
    }

    /// The additions to the answer to `request`, which has just arrived.
    pub(crate) fn begin<In>(&self, request: &Request<In>) -> ResponseTrailers {
        let wants_version = request.headers().contains_key(WANTS_VERSION);
        ResponseTrailers { wants_version, position: self.node.position(), id: None }
    }
}

/// The additions to one answer.
pub(crate) struct ResponseTrailers {
    wants_version: bool,
    position: Option<NodePosition>,
    /// Known from the headers of the answer.
    id: Option<HeaderValue>,
}

impl ResponseTrailers {
    /// Completes the headers of the answer. Returns the code of the call if no body follows.
    pub(crate) fn add_to_headers(&mut self, headers: &mut HeaderMap) -> Option<Code> {
        self.id = headers.get(REQUEST_ID).cloned();
        // SpiceDB had the version in the headers for long, and has it in the trailers now. Clients read either.
        if self.wants_version {
            headers.insert(VERSION, OUR_VERSION);
        }
        if code_in(headers)? == Code::Unimplemented && !headers.contains_key(MESSAGE) {
            headers.insert(MESSAGE, HeaderValue::from_static("this server does not have the method that was called"));
        }
        // An answer without a body: its headers are its trailers.
        self.add_to_trailers(headers)
    }

    /// Returns the code of the call, which the trailers may then have as one of OpenFGA's numbers.
    pub(crate) fn add_to_trailers(&self, trailers: &mut HeaderMap) -> Option<Code> {
        let code = code_in(trailers);
        add_trailers(trailers, self.id.as_ref(), self.position);
        if self.wants_version {
            trailers.insert(VERSION, OUR_VERSION);
        }
        code
    }
}

/// The trailers of a successful call, with placeholders. To copy them is cheaper than to hash their names for each call.
static SUCCESS: LazyLock<HeaderMap> = LazyLock::new(|| {
    let zero = |name: HeaderName| (name, HeaderValue::from_static("0"));
    let mut trailers = HeaderMap::from_iter([STATUS, REQUEST_ID, EARLIER_REQUEST_ID, NODE, APPLIED].map(zero));
    add_counts(&mut trailers);
    trailers
});

fn add_trailers(trailers: &mut HeaderMap, id: Option<&HeaderValue>, position: Option<NodePosition>) {
    let is_success = trailers.len() == 1 && trailers.iter().all(|(name, code)| *name == STATUS && code == "0");
    if let (true, Some(id), Some(NodePosition { node_id, applied })) = (is_success, id, position) {
        *trailers = SUCCESS.clone();
        for (name, value) in trailers.iter_mut() {
            if *name == REQUEST_ID || *name == EARLIER_REQUEST_ID {
                *value = id.clone();
            } else if *name == NODE {
                *value = HeaderValue::from(node_id.0);
            } else if *name == APPLIED {
                *value = never_indexed(HeaderValue::from(applied.index()));
            }
        }
        return;
    }
    quorate_convert::bound_status(trailers);
    number_instead_of_code(trailers);
    if let Some(id) = id {
        trailers.insert(REQUEST_ID, id.clone());
        trailers.insert(EARLIER_REQUEST_ID, id.clone());
    }
    if let Some(NodePosition { node_id, applied }) = position {
        trailers.insert(NODE, HeaderValue::from(node_id.0));
        trailers.insert(APPLIED, never_indexed(HeaderValue::from(applied.index())));
    }
    add_counts(trailers);
}

fn add_counts(trailers: &mut HeaderMap) {
    trailers.insert(DISPATCHED, HeaderValue::from_static("1"));
    trailers.insert(CACHED, HeaderValue::from_static("0"));
}

// Outgoing answers: reading the status of the call.
//
// The status of a call is in the headers of an answer without a body, otherwise in the trailers after the body.

/// The header with the status code.
pub(crate) const STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Whether the call has ended with these headers, so that no body follows.
pub(crate) fn has_ended(headers: &HeaderMap) -> bool {
    headers.contains_key(STATUS)
}

/// The code of the call, if it has ended with these headers or trailers.
pub(crate) fn code_in(headers: &HeaderMap) -> Option<Code> {
    headers.get(STATUS).map(|status| Code::from_bytes(status.as_bytes()))
}

/// Calls `ended` with the code of the call, which may be in the headers or the trailers. `ended` is dropped with the
/// answer, called or not.
pub(crate) fn follow(response: Response<Body>, mut ended: impl FnMut(Code) + Send + 'static) -> Response<Body> {
    let mut look = move |headers: &HeaderMap| {
        if let Some(code) = code_in(headers) {
            ended(code);
        }
    };
    look(response.headers());
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            if let Some(trailers) = frame.trailers_ref() {
                look(trailers);
            }
            frame
        }))
    })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use http::HeaderValue;
    use http_body_util::Full;
    use parking_lot::Mutex;
    use quorate_core::model::Revision;
    use quorate_service::NodeId;
    use tonic::codegen::Bytes;

    use super::*;
    use crate::response::STATUS;

    const POSITION: Option<NodePosition> = Some(NodePosition { node_id: NodeId(2), applied: Revision::new(41) });
    const NOT_SERVED: &str = "12";

    fn annotate(response: Response<Body>, wants_version: bool, position: Option<NodePosition>) -> Response<Body> {
        let (mut head, body) = response.into_parts();
        let mut additions = ResponseTrailers { wants_version, position, id: None };
        additions.add_to_headers(&mut head.headers);
        let body = body.map_frame(move |mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                additions.add_to_trailers(trailers);
            }
            frame
        });
        Response::from_parts(head, Body::new(body))
    }

    fn answer(headers: &[(HeaderName, &'static str)], body: Body) -> Response<Body> {
        let mut response = Response::new(body);
        for (name, value) in headers {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    #[tokio::test]
    async fn trailers_name_the_request_behind_a_body_and_in_an_answer_without_one() {
        let status = HeaderMap::from_iter([(STATUS, HeaderValue::from_static("0"))]);
        let body = Full::new(tonic::codegen::Bytes::from_static(b"message"));
        let body = body.with_trailers(std::future::ready(Some(Ok::<_, std::convert::Infallible>(status))));
        let response = annotate(answer(&[(REQUEST_ID, "id-1")], Body::new(body)), false, POSITION);
        assert!(!response.headers().contains_key(VERSION) && !response.headers().contains_key(DISPATCHED));
        let collected = response.into_body().collect().await.expect("whole");
        let trailers = collected.trailers().expect("there were some");
        assert!(!trailers.contains_key(VERSION));
        for (name, value) in [(STATUS, "0"), (REQUEST_ID, "id-1"), (EARLIER_REQUEST_ID, "id-1"), (DISPATCHED, "1")] {
            assert_eq!(trailers[&name], value, "{name}");
        }
        assert_eq!((&trailers[&NODE], &trailers[&APPLIED]), (&HeaderValue::from(2), &HeaderValue::from(41)));
        let response = annotate(answer(&[(REQUEST_ID, "id-2"), (STATUS, "5")], Body::empty()), true, None);
        assert!(!response.headers().contains_key(NODE));
        for (name, value) in [(EARLIER_REQUEST_ID, "id-2"), (CACHED, "0")] {
            assert_eq!(response.headers()[&name], value, "{name}");
        }
        assert_eq!(response.headers()[VERSION], OUR_VERSION);
        assert!(!response.headers().contains_key(MESSAGE));
    }

    #[tokio::test]
    async fn the_version_header_has_a_release_number_followed_by_quorates_version() {
        let body = Full::new(tonic::codegen::Bytes::from_static(b"message"));
        let body = body.with_trailers(std::future::ready(Some(Ok::<_, std::convert::Infallible>(HeaderMap::new()))));
        let response = annotate(answer(&[], Body::new(body)), true, None);
        let told = response.headers()[VERSION].to_str().expect("text").to_owned();
        let (release, build) = told.split_once('+').expect("metadata of the build");
        let numbers: Vec<u32> = release[1..].split('.').map(|part| part.parse().expect("a number")).collect();
        assert!(release.starts_with('v') && numbers.len() == 3, "{told}");
        assert_eq!(build, concat!("quorate.", env!("CARGO_PKG_VERSION")));
        assert!(build.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte)), "{build}");
        let collected = response.into_body().collect().await.expect("whole");
        assert_eq!(collected.trailers().expect("there were some")[VERSION], told);
    }

    #[test]
    fn an_unknown_call_gets_an_explanation_unless_it_has_a_message() {
        let silent = annotate(answer(&[(STATUS, NOT_SERVED)], Body::empty()), false, None);
        assert!(silent.headers()[MESSAGE].to_str().expect("text").contains("does not have"));
        let told = annotate(answer(&[(STATUS, NOT_SERVED), (MESSAGE, "why")], Body::empty()), false, None);
        assert_eq!(told.headers()[MESSAGE], "why");
    }

    #[test]
    fn a_long_error_fits_the_default_buffer_of_nginx() {
        let response = annotate(tonic::Status::not_found("a b".repeat(5_000)).into_http(), true, POSITION);
        let bytes: usize = response.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        assert!(bytes < 4096, "{bytes}");
        assert_eq!(code_in(response.headers()), Some(Code::NotFound));
    }

    fn status(code: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(STATUS, HeaderValue::from_static(code))])
    }

    #[tokio::test]
    async fn the_code_is_found_behind_a_body_and_in_an_answer_without_one() {
        let codes = Arc::new(Mutex::new(Vec::new()));
        let note = || {
            let codes = Arc::clone(&codes);
            move |code| codes.lock().push(code)
        };
        let mut bare = Response::new(Body::empty());
        *bare.headers_mut() = status("5");
        assert!(has_ended(bare.headers()));
        drop(follow(bare, note()));
        assert_eq!(*codes.lock(), [Code::NotFound], "without reading the body");
        let body = Full::new(Bytes::from_static(b"message")).with_trailers(std::future::ready(Some(Ok(status("8")))));
        let response = Response::new(Body::new(body.map_err(|error: Infallible| error)));
        assert!(!has_ended(response.headers()));
        let response = follow(response, note());
        assert_eq!(codes.lock().len(), 1, "not before the trailers");
        response.into_body().collect().await.expect("whole");
        assert_eq!(*codes.lock(), [Code::NotFound, Code::ResourceExhausted]);
        assert_eq!(Arc::strong_count(&codes), 1, "dropped with the answer");
    }
}
