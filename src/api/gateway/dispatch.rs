//! Passes requests from HTTP to the gRPC services of this process, and their answers back.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::header::{ACCEPT, CONNECTION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Version};
use parking_lot::Mutex;
use prost_reflect::MessageDescriptor;
pub(super) use quorate_convert::to_metadata as metadata;
use quorate_runtime::security::ConnectionHandle;
use quorate_runtime::sharing::UnreadAnswer;
use quorate_wire::metadata;
use tonic::client::Grpc;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::Routes;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use tower::util::MapResponse;

use super::body::RequestMessage;
use super::codec::{AnswerMessage, DynamicCodec};
use super::json::ParsedMessage;
use super::lines::LineFormat;
use super::routes::JsonCall;
use super::{body, json};
use crate::audit::PeerAddress;
use crate::auth::{Admission, RequireKey, with_effect};
use crate::deadline::{Arrival, arrival};
use crate::methods::CallKind;
use crate::middleware::WithMiddleware;
use crate::middleware_stack::JsonMiddleware;
use crate::openfga;
use crate::quotas::{MemoryBudget, MemoryShare};
use crate::request_id::{HEADER as REQUEST_ID, choose as choose_id};
use crate::write_outcome::may_be_proxy_retry;

/// The media type of a stream: one JSON object on each line.
pub(super) const NDJSON: &str = "application/x-ndjson";

/// The messages of a request; an error in it ends the call.
type RequestMessages = BoxStream<'static, Result<RequestMessage, Status>>;

/// The services, behind their middleware.
pub(super) type Services = WithMiddleware<JsonMiddleware, Routes>;

/// Passes requests on to these services.
#[derive(Clone)]
pub(super) struct JsonGateway {
    services: Services,
    key: RequireKey,
    memory: MemoryBudget,
}

impl JsonGateway {
    /// Creates a gateway to `services`, which check the key themselves. Nothing is read from a client without a key.
    pub(super) fn new(services: Services, key: RequireKey) -> Self {
        Self { services, memory: key.json_memory(), key }
    }

    pub(super) async fn pass(self, method: JsonCall, request: Request<Body>) -> Response<Body> {
        let (mut parts, body) = request.into_parts();
        stamp_request(&mut parts);
        let fault = BodyError::default();
        let (admitted, queries) = match self.queries(&method, &parts, body, &fault).await {
            Ok(begun) => begun,
            Err(status) => {
                let mut refusal = last(refuse(&status));
                refusal.headers_mut().extend(parts.headers.remove(REQUEST_ID).map(|id| (REQUEST_ID, id)));
                return refusal;
            }
        };
        let answer = self.call(&method, &parts, admitted, queries).await;
        if let Some(fault) = fault.lock().take() {
            return last(refuse(&with_service_details(fault, answer.err())));
        }
        if !method.descriptor.is_server_streaming() {
            return single(answer).await;
        }
        let is_watch = method.called.is_some_and(|it| it.kind == CallKind::Watch);
        let mut response = stream(answer, is_watch, parts.version).await;
        // Other clients get the same lines as `application/json`, as from SpiceDB's gateway.
        if response.status() == StatusCode::OK && accepts_ndjson(&parts.headers) {
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(NDJSON));
        }
        response
    }

    async fn admit(&self, method: &JsonCall, parts: &Parts) -> Result<Admission, Status> {
        let awaited = self.key.await_key(&parts.headers).await;
        awaited.map_err(|status| with_effect(status, &parts.headers, method.called))?;
        self.key.begin(&parts.headers, &parts.extensions, method.called)
    }

    /// Answers a request in the format of another protocol: `parse` makes the message from its body.
    pub(super) async fn ask(
        &self,
        method: &JsonCall,
        parts: &Parts,
        body: Body,
        parse: impl FnOnce(MessageDescriptor, &[u8], &mut MemoryShare) -> Result<ParsedMessage, Status> + Send + 'static,
    ) -> Result<ResponseMessages, Status> {
        let admitted = self.admit(method, parts).await?;
        let memory = self.memory.of(admitted.permit.client());
        let query = body::one_as(method.descriptor.input(), body, &memory, parse).await?;
        self.call(method, parts, admitted, stream::iter([Ok(query)]).boxed()).await
    }

    /// The messages of the body, for a client with a key and within its limits. A single message must be complete
    /// before the call begins.
    async fn queries(
        &self,
        method: &JsonCall,
        parts: &Parts,
        body: Body,
        fault: &BodyError,
    ) -> Result<(Admission, RequestMessages), Status> {
        let admitted = self.admit(method, parts).await?;
        let memory = self.memory.of(admitted.permit.client());
        let message = method.descriptor.input();
        if method.descriptor.is_client_streaming() {
            let fault = Arc::clone(fault);
            let note = move |status: &Status| *fault.lock() = Some(status.clone());
            return Ok((admitted, body::many(message, body, &memory).inspect_err(note).boxed()));
        }
        let query = body::one(message, body, &memory).await?;
        Ok((admitted, stream::iter([Ok(query)]).boxed()))
    }

    /// Calls the service. Every call has a stream of requests and one of answers here, as in the underlying protocol.
    async fn call(
        &self,
        method: &JsonCall,
        parts: &Parts,
        admission: Admission,
        queries: RequestMessages,
    ) -> Result<ResponseMessages, Status> {
        let mut request = tonic::Request::new(queries);
        *request.metadata_mut() = metadata(&parts.headers);
        // The services cannot see the headers of a proxy, which decide what they say of a failed write.
        if may_be_proxy_retry(&parts.headers) {
            request.metadata_mut().insert("via", MetadataValue::from_static("proxy"));
        }
        request.extensions_mut().insert(admission.permit);
        request.extensions_mut().insert(admission.called);
        request.extensions_mut().insert(Arrival(arrival(&parts.extensions)));
        // The services cannot see the client's connection.
        if let Some(peer) = parts.extensions.get::<PeerAddress>() {
            request.extensions_mut().insert(*peer);
        }
        let codec = DynamicCodec { answer: method.descriptor.output() };
        // tonic reads the head of the answer, and the codec reads the body.
        let body = Arc::new(Mutex::new(tonic::body::Body::empty()));
        let taken = Arc::clone(&body);
        let take_body = move |mut response: Response<tonic::body::Body>| {
            *taken.lock() = std::mem::take(response.body_mut());
            response
        };
        let mut services = Grpc::new(MapResponse::new(self.services.clone(), take_body));
        let never = |error: Infallible| match error {};
        services.ready().await.unwrap_or_else(never);
        let response = services.streaming(request, method.grpc_path.clone(), codec.clone()).await?;
        let messages = codec.messages(std::mem::take(&mut *body.lock()));
        let headers = answer_headers(response.metadata());
        let unread = response.extensions().get().cloned().zip(parts.extensions.get().cloned());
        Ok(ResponseMessages { headers, messages, unread })
    }
}

/// Gives a request its id, its time of arrival, and the client's address for the services.
pub(super) fn stamp_request(parts: &mut Parts) {
    parts.extensions.insert(Arrival(std::time::Instant::now()));
    // Chosen here, so that requests refused before the services have an id, too.
    parts.headers.insert(REQUEST_ID, choose_id(&parts.headers));
    if let Some(from) = parts.extensions.get::<ConnectionHandle>().map(ConnectionHandle::from) {
        parts.extensions.insert(PeerAddress(from));
    }
}

fn accepts_ndjson(headers: &HeaderMap) -> bool {
    headers.get_all(ACCEPT).iter().any(|types| types.to_str().is_ok_and(|types| types.contains(NDJSON)))
}

/// The one answer of a call that does not stream.
async fn single(answer: Result<ResponseMessages, Status>) -> Response<Body> {
    let text = async {
        let mut answer = answer?;
        let message = answer.only_message().await?;
        Ok::<_, Status>((answer.headers, message.into_json(json::write)?))
    };
    match text.await {
        Ok((headers, text)) => respond(StatusCode::OK, headers, Body::from(text)),
        Err(status) => refuse(&status),
    }
}

/// The answer of a call that streams. If the call fails before anything is sent, the HTTP code is an error, too.
async fn stream(answer: Result<ResponseMessages, Status>, is_watch: bool, version: Version) -> Response<Body> {
    const LINES: LineFormat = LineFormat { message: json::write, error_line, is_error_skipped: false };
    let response = match answer {
        Ok(answer) if is_watch => LINES.watch(answer, version),
        Ok(answer) => LINES.list(answer, version).await,
        Err(status) => Err(status),
    };
    response.unwrap_or_else(|status| {
        respond(json::http_code(status.code()), answer_headers(status.metadata()), Body::from(error_line(&status)))
    })
}

fn error_line(status: &Status) -> Vec<u8> {
    [&br#"{"error":"#[..], &json::write_status(status), b"}\n"].concat()
}

/// The answer to a request that failed.
pub(crate) fn refuse(status: &Status) -> Response<Body> {
    refuse_with(status, json::http_code(status.code()), json::write_status(status))
}

/// Like [`refuse`], with another code and text.
pub(super) fn refuse_with(status: &Status, code: StatusCode, text: Vec<u8>) -> Response<Body> {
    let mut response = respond(code, answer_headers(status.metadata()), Body::from(text));
    if status.code() == Code::Unauthenticated {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    if let Some(wait) = status.get_details_retry_info().and_then(|info| info.retry_delay) {
        let seconds = wait.as_millis().div_ceil(1_000);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds as u64));
    }
    response
}

/// The last answer on its connection. The rest of the request may still arrive, so the server closes the connection. It
/// must announce that, or the client would send its next request on it.
pub(super) fn last(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The answer of a service, as a stream.
pub(super) struct ResponseMessages {
    pub(super) headers: HeaderMap,
    pub(super) messages: BoxStream<'static, Result<AnswerMessage, Status>>,
    /// What the client has not read, and the connection to close if that is evicted.
    pub(super) unread: Option<(UnreadAnswer, ConnectionHandle)>,
}

impl ResponseMessages {
    /// The message of a call that does not stream.
    pub(super) async fn only_message(&mut self) -> Result<AnswerMessage, Status> {
        let message = self.messages.try_next().await?;
        let message = message.ok_or_else(|| Status::internal("a call ended without an answer"))?;
        // The metrics count a call as cancelled unless its trailers are read.
        self.messages.next().await;
        Ok(message)
    }
}

/// The error in a body of several messages. The service only knows that the stream was interrupted.
type BodyError = Arc<Mutex<Option<Status>>>;

/// Adds the details of the service's answer to the `fault` in a request: an import may have loaded a part.
fn with_service_details(fault: Status, answered: Option<Status>) -> Status {
    let Some(known) = answered.and_then(|status| status.get_details_error_info()) else { return fault };
    let reason = match fault.code() {
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        _ => "CANCELLED",
    };
    let details = ErrorDetails::with_error_info(reason, known.domain, known.metadata);
    Status::with_error_details(fault.code(), fault.message(), details)
}

/// The headers of an answer that are meant for the client.
pub(super) fn answer_headers(metadata: &MetadataMap) -> HeaderMap {
    let mut headers = metadata.clone().into_headers();
    let unwanted = |name: &HeaderName| {
        name != REQUEST_ID
            && !name.as_str().starts_with(metadata::PREFIX)
            && ![openfga::MODEL, openfga::STORE].contains(&name.as_str())
    };
    for name in headers.keys().filter(|name| unwanted(name)).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    headers
}

pub(super) fn respond(code: StatusCode, headers: HeaderMap, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    *response.headers_mut() = headers;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_our_headers_and_no_others() {
        let mut metadata = MetadataMap::new();
        for name in ["x-request-id", "quorate-consistency-raised", "grpc-encoding", "date"] {
            metadata.insert(name, "value".parse().expect("text"));
        }
        let headers = answer_headers(&metadata);
        let mut names: Vec<&str> = headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        assert_eq!(names, ["quorate-consistency-raised", "x-request-id"]);
    }
}
