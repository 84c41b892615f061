//! Assembles the middleware that a request passes on its way to a service. From the outside inwards:
//!
//! | step | gRPC | JSON | in |
//! |---|---|---|---|
//! | under overload: the wait for a turn, or an early refusal | small calls | | `quotas/overload.rs` |
//! | wait for a new cluster key, or a new key of a token's issuer | all calls | before the key | `auth.rs` |
//! | state of the connection: is it in use, has its client a key | all calls | | `connection_auth.rs` |
//! | headers and trailers of the answer | all calls | | `response.rs` |
//! | metrics | all calls | all calls | `call_metrics.rs` |
//! | trace | all calls | all calls | `call_trace.rs` |
//! | id of the request, for the log | all calls | all calls | `request_id.rs` |
//! | key, its scope, and quotas | needs a key | before the body | `auth.rs`, `quotas/` |
//! | audit log | needs a key | needs a key | `audit/recorder.rs` |
//! | metadata that the call does not obey | needs a key | needs a key | `headers/names.rs` |
//! | the past of a query, the author of a write | needs a key | needs a key | `history_metadata.rs` |
//! | decompression, and the memory to decode a message | all calls | all calls | `decompression.rs` |
//! | encoding of lists, and of streams with large messages | needs a key | needs a key | `quorate_io::detach_stream` |
//!
//! The first four steps are in `ClientCalls`, the next three in `with_telemetry`, and the others in `ServiceMiddleware`. Calls on
//! the short path (`direct_routes.rs`) pass the same functions as all others. The JSON gateway calls the services in this process,
//! so it shares the later steps. Each group of steps is one middleware, because every call pays for each boxed future and body.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::future::Either;
use http::{HeaderMap, Request, Response};
use hyper::body::Bytes;
use quorate_convert::has_own_names;
use quorate_io::encode_detached_stream;
use quorate_runtime::security::{ConnectionHandle, OpenCall};
use quorate_runtime::sharing::Client;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tower::Service as _;

use crate::auth::{RequireKey, UnverifiedKey};
use crate::call_metrics::{CallCounter, CallTimer};
use crate::call_trace::{span_of, traced};
use crate::connection_auth::note_request;
use crate::deadline::MAX_TIMEOUT;
use crate::decompression::Decompression;
use crate::direct_routes::DirectRoutes;
use crate::headers::{awaits, ensure_operation, refuse_malformed_freshness, refuse_unsupported_names};
use crate::history_metadata::HistoryMetadata;
use crate::http2::{CallClass, Handler, Queued, Shed};
use crate::methods::{CallKind, Method, Property};
use crate::middleware::{AnswerFuture, Middleware, boxed};
use crate::request_id::RequestId;
use crate::response::{ResponseMeta, ResponseTrailers, STATUS, follow};
use crate::{openfga, quotas, to_status};

/// What all gRPC connections share.
pub(crate) struct GrpcServer {
    pub(crate) key: RequireKey,
    pub(crate) meta: ResponseMeta,
    pub(crate) routes: Routes,
    /// The short path. Without it, `routes` gets all calls.
    pub(crate) direct_routes: Option<DirectRoutes>,
}

/// The steps of every gRPC call on one connection.
pub(crate) struct ClientCalls {
    pub(crate) server: Arc<GrpcServer>,
    pub(crate) connection: ConnectionHandle,
}

/// What a call keeps until its trailers are sent.
pub(crate) struct CallEnding {
    response_metadata: ResponseTrailers,
    counter: CallCounter,
    /// Marks the connection as in use.
    _open_call: OpenCall,
}

impl Handler for ClientCalls {
    type Ending = CallEnding;

    fn is_authenticated(&self) -> bool {
        self.connection.is_proved()
    }

    fn classify<B>(&self, request: &Request<B>, timeout: Option<Duration>) -> CallClass {
        // The other classes wait for their bodies before any limit counts them, so their clients must have authenticated.
        let method = self.connection.is_proved().then(|| Method::from_request(request)).flatten();
        let Some(method) = method.filter(|method| method.takes_turns()) else { return CallClass::Other };
        // A client that allows more time than one answer can get expects a long stream.
        let is_short = timeout.is_none_or(|timeout| timeout <= MAX_TIMEOUT)
            && self.server.direct_routes.is_some()
            && DirectRoutes::is_short(method, request.headers());
        if is_short { CallClass::Short } else { CallClass::Queueable }
    }

    fn queues(&self, request: &Request<Body>, has_backlog: bool) -> Option<Queued> {
        quotas::queues(&self.server.key, request, has_backlog)
    }

    fn sheds(&self, request: &Request<Body>) -> Option<Client> {
        quotas::sheds(&self.server.key, request)
    }

    fn refusal(&self, request: &mut Request<Body>, client: &Client, why: Shed) -> Option<Response<Body>> {
        quotas::refusal(&self.server.key, request, client, why)
    }

    /// `body` is the request's whole body, if it has been read already.
    async fn answer(&self, mut request: Request<Body>, body: Option<Bytes>) -> (Response<Body>, CallEnding) {
        let server = &*self.server;
        let method = Method::from_request(&request);
        // Health needs no key, and must not wait for one.
        if method.is_some()
            && let Err(status) = server.key.await_key(request.headers()).await
        {
            request.extensions_mut().insert(UnverifiedKey(status));
        }
        let open_call = note_request(&self.connection, &server.key, request.headers(), method);
        request.extensions_mut().insert(self.connection.clone());
        let mut response_metadata = server.meta.begin(&request);
        let route = |request| server.route(request, method, body);
        let Ok((mut response, mut counter)) = with_telemetry(request, method, route).await;
        if let Some(code) = response_metadata.add_to_headers(response.headers_mut()) {
            counter.ends_with(code);
        }
        (response, CallEnding { response_metadata, counter, _open_call: open_call })
    }

    fn end(mut ending: CallEnding, trailers: &mut HeaderMap) {
        if let Some(code) = ending.response_metadata.add_to_trailers(trailers) {
            ending.counter.ends_with(code);
        }
    }
}

impl GrpcServer {
    fn route(&self, request: Request<Body>, method: Option<&Method>, body: Option<Bytes>) -> AnswerFuture<Infallible> {
        match (&self.direct_routes, method) {
            (Some(direct_routes), Some(method)) if DirectRoutes::serves(method) => {
                direct_routes.call(request, method, body)
            }
            _ => boxed(self.routes.clone().call(request)),
        }
    }
}

/// The steps of every call of the JSON gateway.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JsonMiddleware;

impl<In> Middleware<In> for JsonMiddleware {
    fn handle<E, F>(&self, request: Request<In>, call: impl FnOnce(Request<In>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        let method = Method::from_request(&request);
        let answer = with_telemetry(request, method, call);
        Box::pin(answer.map_ok(|(response, mut counter)| follow(response, move |code| counter.ends_with(code))))
    }
}

/// Runs `call` with metrics, a trace span and a request id. The counter must be told the status code when the response ends.
fn with_telemetry<In, E, F>(
    mut request: Request<In>,
    method: Option<&'static Method>,
    call: impl FnOnce(Request<In>) -> F,
) -> impl Future<Output = Result<(Response<Body>, CallCounter), E>> + Send + 'static
where
    E: Send + 'static,
    F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
{
    let timer = CallTimer::begin(&request, method);
    let span = span_of(&request, method);
    let (request_id, log_name) = RequestId::begin(&mut request);
    let answer = request_id.end(call(request));
    let answer = if span.is_disabled() { Either::Left(answer) } else { Either::Right(traced(span, answer)) };
    timer.end(log_name, answer)
}

/// The steps of calls that need a key, right before the service.
#[derive(Debug, Clone)]
pub(crate) struct ServiceMiddleware {
    pub(crate) key: RequireKey,
    pub(crate) decompression: Decompression,
}

impl Middleware<Body> for ServiceMiddleware {
    fn handle<E, F>(&self, request: Request<Body>, call: impl FnOnce(Request<Body>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        let Self { key, decompression } = self;
        let method = Method::from_request(&request);
        // Each step wraps the one before it, so a request passes them from the last line to the first.
        let encode = |request: Request<Body>| with_stream_encoding(method, call(request));
        let decompress = |request: Request<Body>| decompression.handle(request, encode);
        let read_history_metadata = |request: Request<Body>| HistoryMetadata(key).handle(request, decompress);
        let check_metadata = |request: Request<Body>| with_checked_metadata(request, method, read_history_metadata);
        let audit = |request: Request<Body>| key.recorder().handle(request, check_metadata);
        key.handle(request, audit)
    }
}

/// Encodes the stream that a handler has detached from its response. A single check has none, and saves the allocation.
fn with_stream_encoding<E, F>(method: Option<&Method>, response: F) -> AnswerFuture<E>
where
    E: Send + 'static,
    F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
{
    let is_check = method.is_some_and(|method| method.has(Property::OneCheck));
    if is_check { boxed(response) } else { boxed(response.map_ok(encode_detached_stream)) }
}

/// Refuses metadata that a call does not obey or understand, and answers `quorate-await` for writes on which no decision
/// depends.
fn with_checked_metadata<E: Send + 'static>(
    mut request: Request<Body>,
    method: Option<&Method>,
    call: impl FnOnce(Request<Body>) -> AnswerFuture<E>,
) -> AnswerFuture<E> {
    let refuse = |status: Status| -> AnswerFuture<E> { Box::pin(std::future::ready(Ok(status.into_http()))) };
    let Some(method) = method else { return refuse(Status::unimplemented("")) };
    if has_own_names(request.headers()) {
        if let Err(error) = refuse_unsupported_names(request.headers(), method) {
            return refuse(to_status(error));
        }
        if let Err(error) = refuse_malformed_freshness(request.headers_mut(), method) {
            let is_openfga = method.service.starts_with("openfga.");
            return refuse(if is_openfga { openfga::from_error(error) } else { to_status(error) });
        }
    }
    if method.kind == CallKind::Import {
        ensure_operation(request.headers_mut());
    }
    if !method.has(Property::DecidesNothing) {
        return call(request);
    }
    match awaits(&MetadataMap::from_headers(request.headers().clone())) {
        Err(status) => refuse(status),
        Ok(awaits) => Box::pin(call(request).map_ok(move |mut response| {
            // The status of a failed call comes with the headers.
            if !response.headers().contains_key(STATUS) {
                awaits.answer_at_once(response.headers_mut());
            }
            response
        })),
    }
}
