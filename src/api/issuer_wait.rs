//! Holds a gRPC request whose token is signed by a key that is being fetched, so that a rotation at the issuer fails no
//! call. It is a layer of its own because it must keep the service for later, which middleware cannot.

use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use quorate_runtime::security::Keyring;
use tonic::body::Body;
use tower::{Layer, Service, ServiceExt as _};

use crate::headers::bearer;
use crate::middleware::AnswerFuture;

/// The layer, for the issuers of this keyring.
#[derive(Clone)]
pub(crate) struct IssuerWait(pub(super) Arc<Keyring>);

impl<S> Layer<S> for IssuerWait {
    type Service = WithIssuerWait<S>;

    fn layer(&self, service: S) -> Self::Service {
        WithIssuerWait { keyring: Arc::clone(&self.0), service }
    }
}

/// A service behind an [`IssuerWait`].
#[derive(Clone)]
pub(crate) struct WithIssuerWait<S> {
    keyring: Arc<Keyring>,
    service: S,
}

impl<S, E> Service<Request<Body>> for WithIssuerWait<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = E, Future = AnswerFuture<E>> + Clone + Send + 'static,
    E: Send + 'static,
{
    type Response = Response<Body>;
    type Error = E;
    type Future = AnswerFuture<E>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), E>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(fetch) = bearer(request.headers()).and_then(|token| self.keyring.pending(token)) else {
            return self.service.call(request);
        };
        let service = self.service.clone();
        Box::pin(async move {
            fetch.await;
            service.oneshot(request).await
        })
    }
}
