//! A shortcut to the services that answer checks, which get most calls: that of SpiceDB's clients, and that of
//! OpenFGA's. The router would wrap the bodies of the request and of the answer twice more, copy the service for each
//! call, and search for it by the path.

use std::convert::Infallible;

use http::Request;
use quorate_wire::authzed::v1::permissions_service_server;
use quorate_wire::openfga::v1::open_fga_service_server;
use tonic::body::Body;
use tower::Service as _;

use crate::methods::Method;
use crate::middleware::{AnswerFuture, Middleware as _};
use crate::middleware_stack::ServiceMiddleware;
use crate::server::{OpenfgaServer, PermissionsServer};

pub(crate) struct Shortcut {
    pub(crate) middleware: ServiceMiddleware,
    pub(crate) permissions: PermissionsServer,
    pub(crate) openfga: OpenfgaServer,
}

impl Shortcut {
    pub(crate) fn serves(method: &Method) -> bool {
        [permissions_service_server::SERVICE_NAME, open_fga_service_server::SERVICE_NAME].contains(&method.service)
    }

    /// Answers a call that the shortcut [serves](Self::serves).
    pub(crate) fn call(&self, request: Request<Body>, method: &Method) -> AnswerFuture<Infallible> {
        self.middleware.handle(request, |request| self.call_admitted(request, method))
    }

    fn call_admitted(&self, request: Request<Body>, method: &Method) -> AnswerFuture<Infallible> {
        let is_of_openfga = method.service == open_fga_service_server::SERVICE_NAME;
        // Services of gRPC are always ready.
        if is_of_openfga { self.openfga.clone().call(request) } else { self.permissions.clone().call(request) }
    }
}
