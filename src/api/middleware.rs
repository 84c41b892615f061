//! The `Middleware` trait, and the tower layer that puts a middleware before a service. `middleware_stack.rs` says
//! which middleware a request passes.

use std::any::Any;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response};
use tonic::body::Body;
use tonic::server::NamedService;
use tower::{Layer, Service};

pub type AnswerFuture<E> = BoxFuture<'static, Result<Response<Body>, E>>;

/// Boxes the future of an answer, unless it is boxed already, like that of a service behind middleware.
pub(crate) fn boxed<E, F>(answer: F) -> AnswerFuture<E>
where
    E: Send + 'static,
    F: Future<Output = Result<Response<Body>, E>> + Send + 'static,
{
    let mut answer = Some(answer);
    let any: &mut dyn Any = &mut answer;
    if let Some(boxed) = any.downcast_mut::<Option<AnswerFuture<E>>>().and_then(Option::take) {
        return boxed;
    }
    Box::pin(answer.expect("only a boxed future is taken out"))
}

/// Middleware for calls whose request has a body of the type `In`.
pub trait Middleware<In> {
    /// Answers `request` by means of `call`, unless the middleware itself has an answer.
    fn handle<E, F>(&self, request: Request<In>, call: impl FnOnce(Request<In>) -> F) -> AnswerFuture<E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Response<Body>, E>> + Send + 'static;
}

/// A layer that puts middleware before a service.
#[derive(Debug, Clone, Copy)]
pub struct MiddlewareLayer<T>(pub(super) T);

impl<T: Clone, S> Layer<S> for MiddlewareLayer<T> {
    type Service = WithMiddleware<T, S>;

    fn layer(&self, service: S) -> Self::Service {
        WithMiddleware { middleware: self.0.clone(), service }
    }
}

#[derive(Debug, Clone)]
pub struct WithMiddleware<T, S> {
    middleware: T,
    service: S,
}

impl<T, S: NamedService> NamedService for WithMiddleware<T, S> {
    const NAME: &'static str = S::NAME;
}

impl<T, S, In> Service<Request<In>> for WithMiddleware<T, S>
where
    T: Middleware<In>,
    S: Service<Request<In>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = AnswerFuture<S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        // Without the type of the service, so that the middleware is compiled once for all of them.
        let call: &mut dyn FnMut(Request<In>) -> S::Future = &mut |request| self.service.call(request);
        self.middleware.handle(request, call)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[tokio::test]
    async fn a_boxed_future_is_not_boxed_again() {
        let plain = boxed(async { Ok::<_, Infallible>(Response::new(Body::empty())) });
        let address = std::ptr::from_ref(&*plain);
        let again = boxed(plain);
        assert!(std::ptr::addr_eq(address, std::ptr::from_ref(&*again)));
        assert!(again.await.is_ok());
    }
}
