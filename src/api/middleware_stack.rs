//! What a request passes on its way to a service. From the outside inwards:
//!
//! | step | gRPC | JSON | in |
//! |---|---|---|---|
//! | wait for a new key of a token's issuer | all calls | before the key | `issuer_wait.rs` |
//! | state of the connection: is it in use, has its client a key | all calls | | `connection_auth.rs` |
//! | headers and trailers of the answer | all calls | | `response.rs` |
//! | metrics | all calls | all calls | `call_metrics.rs` |
//! | trace | all calls | all calls | `call_trace.rs` |
//! | id of the request, for the log | all calls | all calls | `request_id.rs` |
//! | key, its scope, and quotas | needs a key | before the body | `auth.rs`, `quotas/` |
//! | audit log | needs a key | needs a key | `audit/recorder.rs` |
//! | metadata that the call does not obey | needs a key | needs a key | `headers/names.rs` |
//! | the past of a question, the author of a write | needs a key | needs a key | `history_metadata.rs` |
//! | decompression of AuthZed's clients | all calls | all calls | `decompression.rs` |
//!
//! The gateway calls the services in this process, so both ways share the later steps. Each group of steps is one
//! middleware, because every call pays for each future and each body that is boxed.

use futures::TryFutureExt as _;
use futures::future::Either;
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

use crate::auth::RequireKey;
use crate::call_metrics::{CallCounter, CallTimer};
use crate::call_trace::{span_of, traced};
use crate::connection_auth::ConnectionAuth;
use crate::decompression::Decompression;
use crate::headers::{awaits, ensure_operation, refuse_malformed_freshness, refuse_unsupported_names};
use crate::history_metadata::HistoryMetadata;
use crate::methods::{CallKind, Method, Property};
use crate::middleware::{AnswerFuture, Middleware};
use crate::request_id::RequestId;
use crate::response::{ResponseMeta, STATUS, follow};
use crate::{openfga, to_status};

/// The steps of every gRPC call.
#[derive(Clone)]
pub(crate) struct ServerMiddleware {
    pub(crate) connection: ConnectionAuth,
    pub(crate) meta: ResponseMeta,
}

impl<In> Middleware<In> for ServerMiddleware {
    fn handle<E, F>(&self, request: Request<In>, call: impl FnOnce(Request<In>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
    {
        self.connection.handle(request, |request| -> AnswerFuture<E> {
            let additions = self.meta.begin(&request);
            // The additions may replace the code of an answer by one outside of gRPC's, so the code is read before.
            let answer = observed(request, call)
                .map_ok(move |(response, mut open)| additions.add(response, move |code| open.ends_with(code)));
            // This is a boxed future, which the state of the connection does not box again.
            Box::pin(answer)
        })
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
        let answer = observed(request, call);
        Box::pin(answer.map_ok(|(response, mut open)| follow(response, move |code| open.ends_with(code))))
    }
}

/// Metrics, trace and id.
fn observed<In, E, F>(
    mut request: Request<In>,
    call: impl FnOnce(Request<In>) -> F,
) -> impl Future<Output = Result<(Response<Body>, CallCounter), E>> + Send + 'static
where
    E: Send + 'static,
    F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
{
    let metered = CallTimer::begin(&mut request);
    let span = span_of(&mut request);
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
        let serve = |request: Request<Body>| {
            with_own_metadata(request, |request| {
                HistoryMetadata(key).handle(request, |request| decompression.handle(request, call))
            })
        };
        key.handle(request, |request| key.recorder().handle(request, serve))
    }
}

/// Refuses metadata that a call does not obey or understand, and answers `quorate-await` for writes on which no decision depends.
fn with_own_metadata<E: Send + 'static>(
    mut request: Request<Body>,
    call: impl FnOnce(Request<Body>) -> AnswerFuture<E>,
) -> AnswerFuture<E> {
    let refuse = |status: Status| -> AnswerFuture<E> { Box::pin(std::future::ready(Ok(status.into_http()))) };
    let Some(method) = Method::from_request(&mut request) else { return refuse(Status::unimplemented("")) };
    if let Err(error) = refuse_unsupported_names(request.headers(), method) {
        return refuse(to_status(error));
    }
    if let Err(error) = refuse_malformed_freshness(request.headers_mut(), method) {
        let is_of_openfga = method.service.starts_with("openfga.");
        return refuse(if is_of_openfga { openfga::from_error(error) } else { to_status(error) });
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

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use http::{HeaderMap, HeaderValue};
    use http_body_util::{BodyExt as _, Full};
    use quorate_runtime::request_attributes::{RequestAttributes, noted};
    use quorate_runtime::security::Keyring;
    use tonic::codegen::Bytes;

    use super::*;
    use crate::audit::Recorder;
    use crate::auth::RequireKey;
    use crate::quotas::Quotas;
    use crate::request_id::HEADER as REQUEST_ID;
    use crate::tests::TestAdmin;

    #[tokio::test]
    async fn every_part_takes_its_turn() {
        let keyring = Arc::new(Keyring::new(&["key"], None).expect("one key"));
        let key = RequireKey::new(keyring, Quotas::default(), Recorder::off());
        let outer =
            ServerMiddleware { connection: ConnectionAuth::by_key(key), meta: ResponseMeta::new(Arc::new(TestAdmin)) };
        let mut request = Request::new(());
        request.headers_mut().insert(REQUEST_ID, HeaderValue::from_static("id-1"));
        let call = |request: Request<()>| async move {
            assert_eq!(request.headers()[REQUEST_ID], "id-1");
            assert_eq!(noted(RequestAttributes::index), Some(None), "notes are taken");
            let status = HeaderMap::from_iter([(STATUS, HeaderValue::from_static("5"))]);
            let body = Full::new(Bytes::from_static(b"message"));
            let body = body.with_trailers(std::future::ready(Some(Ok::<_, Infallible>(status))));
            Ok::<_, Infallible>(Response::new(Body::new(body)))
        };
        let answer = outer.handle(request, call).await.unwrap_or_else(|never| match never {});
        assert_eq!(answer.headers()[REQUEST_ID], "id-1");
        let answer = answer.into_body().collect().await.expect("whole");
        let trailers = answer.trailers().expect("there were some");
        assert_eq!(
            (&trailers[STATUS], &trailers[REQUEST_ID]),
            (&HeaderValue::from_static("5"), &HeaderValue::from_static("id-1"))
        );
        assert_eq!(answer.to_bytes(), "message");
    }
}
