//! A shortcut to the services that answer checks, which get most calls: that of SpiceDB's clients, and that of
//! OpenFGA's. The router would wrap the bodies of the request and of the answer twice more, copy the service for each
//! call, and search for it by the path.

use std::convert::Infallible;
use std::task::{Context, Poll};

use http::{Request, Response};
use quorate_wire::authzed::v1::permissions_service_server;
use quorate_wire::openfga::v1::open_fga_service_server;
use tonic::body::Body;
use tower::{Layer, Service};

use crate::methods::Method;
use crate::middleware::{AnswerFuture, boxed};

/// The services that get most calls.
#[derive(Clone)]
pub(crate) struct CheckServices<P, O> {
    pub(crate) permissions: P,
    pub(crate) openfga: O,
}

/// A layer that passes the known calls of the busiest services to them, and all other calls to the router. Without
/// services, the router gets all calls.
#[derive(Clone)]
pub(crate) struct Shortcut<P, O>(pub(super) Option<CheckServices<P, O>>);

impl<P: Clone, O: Clone, S> Layer<S> for Shortcut<P, O> {
    type Service = WithShortcut<P, O, S>;

    fn layer(&self, router: S) -> Self::Service {
        WithShortcut { busiest: self.0.clone(), router }
    }
}

/// A router behind a [`Shortcut`].
#[derive(Clone)]
pub(crate) struct WithShortcut<P, O, S> {
    busiest: Option<CheckServices<P, O>>,
    router: S,
}

impl<P, O, S> Service<Request<Body>> for WithShortcut<P, O, S>
where
    P: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = AnswerFuture<Infallible>>,
    O: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = AnswerFuture<Infallible>>,
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = AnswerFuture<Infallible>;

    /// Services of gRPC are always ready.
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.router.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let method = Method::from_request(&mut request);
        match (&mut self.busiest, method.map(|method| method.service)) {
            (Some(busiest), Some(permissions_service_server::SERVICE_NAME)) => busiest.permissions.call(request),
            (Some(busiest), Some(open_fga_service_server::SERVICE_NAME)) => busiest.openfga.call(request),
            _ => boxed(self.router.call(request)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A service whose answers have this status.
    fn answering(
        status: u16,
    ) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = AnswerFuture<Infallible>> + Clone
    {
        tower::service_fn(move |_: Request<Body>| -> AnswerFuture<Infallible> {
            let answer = Response::builder().status(status).body(Body::empty()).expect("valid");
            Box::pin(std::future::ready(Ok(answer)))
        })
    }

    #[tokio::test]
    async fn only_known_calls_of_the_busiest_services_pass_by_the_router() {
        for (path, expected) in [
            ("/authzed.api.v1.PermissionsService/CheckPermission", 201_u16),
            ("/authzed.api.v1.PermissionsService/Unknown", 203),
            ("/authzed.api.v1.PermissionsService/", 203),
            ("/authzed.api.v1.SchemaService/ReadSchema", 203),
            ("/openfga.v1.OpenFGAService/Check", 202),
            ("/openfga.v1.OpenFGAService/Unknown", 203),
        ] {
            let request = || Request::builder().uri(path).body(Body::empty()).expect("valid");
            let busiest = CheckServices { permissions: answering(201), openfga: answering(202) };
            for (layer, expected) in [(Shortcut(Some(busiest)), expected), (Shortcut(None), 203)] {
                let answer = layer.layer(answering(203)).call(request()).await;
                assert_eq!(answer.unwrap_or_else(|never| match never {}).status().as_u16(), expected, "{path}");
            }
        }
    }
}
