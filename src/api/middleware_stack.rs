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
//! Calls on the short path (`direct_routes.rs`) pass the same functions as all others. The gateway calls the services in this
//! process, so it shares the later steps. Each group of steps is one
//! middleware, because every call pays for each future and each body that is boxed.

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
    /// Without these, `routes` gets all calls.
    pub(crate) direct_routes: Option<DirectRoutes>,
}

/// The steps of every gRPC call on one connection.
pub(crate) struct ClientCalls {
    pub(crate) server: Arc<GrpcServer>,
    pub(crate) connection: ConnectionHandle,
}

pub(crate) struct CallEnding {
    additions: ResponseTrailers,
    counter: CallCounter,
    _call: OpenCall,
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

    async fn answer(&self, mut request: Request<Body>, whole: Option<Bytes>) -> (Response<Body>, CallEnding) {
        let server = &*self.server;
        let method = Method::from_request(&request);
        // Health needs no key, and must not wait for one.
        if method.is_some()
            && let Err(status) = server.key.await_key(request.headers()).await
        {
            request.extensions_mut().insert(UnverifiedKey(status));
        }
        let headers = request.headers();
        let call = note_request(&self.connection, &server.key, headers, method);
        request.extensions_mut().insert(self.connection.clone());
        let mut additions = server.meta.begin(&request);
        let answer = observed(request, method, |request| server.route(request, method, whole));
        let (mut response, mut counter) = answer.await.unwrap_or_else(|never| match never {});
        if let Some(code) = additions.add_to_headers(response.headers_mut()) {
            counter.ends_with(code);
        }
        (response, CallEnding { additions, counter, _call: call })
    }

    fn end(mut ending: CallEnding, trailers: &mut HeaderMap) {
        if let Some(code) = ending.additions.add_to_trailers(trailers) {
            ending.counter.ends_with(code);
        }
    }
}

impl GrpcServer {
    fn route(&self, request: Request<Body>, method: Option<&Method>, whole: Option<Bytes>) -> AnswerFuture<Infallible> {
        match (&self.direct_routes, method) {
            (Some(direct_routes), Some(method)) if DirectRoutes::serves(method) => {
                direct_routes.call(request, method, whole)
            }
            _ => boxed(self.routes.clone().call(request)),
        }
    }
}

/// The steps of every call of the JSON gateway.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GatewayMiddleware;

impl<In> Middleware<In> for GatewayMiddleware {
    fn handle<E, F>(&self, request: Request<In>, call: impl FnOnce(Request<In>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        let method = Method::from_request(&request);
        let answer = observed(request, method, call);
        Box::pin(answer.map_ok(|(response, mut open)| follow(response, move |code| open.ends_with(code))))
    }
}

/// Metrics, trace and id.
fn observed<In, E, F>(
    mut request: Request<In>,
    method: Option<&'static Method>,
    call: impl FnOnce(Request<In>) -> F,
) -> impl Future<Output = Result<(Response<Body>, CallCounter), E>> + Send + 'static
where
    E: Send + 'static,
    F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
{
    let metered = CallTimer::begin(&request, method);
    let span = span_of(&request, method);
    let (named, name) = RequestId::begin(&mut request);
    let answer = named.end(call(request));
    let answer = if span.is_disabled() { Either::Left(answer) } else { Either::Right(traced(span, answer)) };
    metered.end(name, answer)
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
        let call = |request: Request<Body>| {
            // A check has no stream, and saves the allocation.
            let is_check = method.is_some_and(|method| method.has(Property::OneCheck));
            let answer = call(request);
            if is_check { boxed(answer) } else { boxed(answer.map_ok(encode_detached_stream)) }
        };
        let serve = |request: Request<Body>| {
            with_own_metadata(request, method, |request| {
                HistoryMetadata(key).handle(request, |request| decompression.handle(request, call))
            })
        };
        key.handle(request, |request| key.recorder().handle(request, serve))
    }
}

/// Refuses metadata that a call does not obey or understand, and answers `quorate-await` for writes on which no decision
/// depends.
fn with_own_metadata<E: Send + 'static>(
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
            let is_of_openfga = method.service.starts_with("openfga.");
            return refuse(if is_of_openfga { openfga::from_error(error) } else { to_status(error) });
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
