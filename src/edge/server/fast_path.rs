//! Sends the gRPC calls of an edge's `PermissionsService` (checks and lookups), which are most of its calls, directly
//! to that service instead of through the router. In the router, each layer boxes the future and the body of a call,
//! and copies the service.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Bytes, HttpBody};
use axum::{BoxError, Router};
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use http::{Method, Request, Response};
use quorate_wire::authzed::v1::permissions_service_server::PermissionsServiceServer;
use tonic::body::Body;
use tonic::server::NamedService as _;
use tower::Service;

use super::keys::{Admission, Keys, with_binding};
use super::permissions::Permissions;
use super::protocol::{Protocol, is_grpc};
use super::request_memory::within_memory;

/// The service of checks.
type Checks = PermissionsServiceServer<Permissions>;

/// A router, and a shortcut to one of its services. Cloned for each call.
#[derive(Clone)]
pub(super) struct FastPath(Arc<Parts>);

struct Parts {
    router: Router,
    /// The service, and the keys that it requires.
    checks: Option<(Checks, Arc<Keys>)>,
}

impl FastPath {
    /// All calls go to the router.
    pub(super) fn none(router: Router) -> Self {
        Self(Arc::new(Parts { router, checks: None }))
    }

    /// Calls of `checks` with one of these keys go to it directly. The router must have the same service behind the
    /// same keys: it gets all other calls, and refuses those that are not admitted.
    pub(super) fn new(router: Router, checks: Checks, keys: Arc<Keys>) -> Self {
        Self(Arc::new(Parts { router, checks: Some((checks, keys)) }))
    }
}

impl Parts {
    /// The service and the admission of the request, if the router would pass this request on to it.
    fn direct<B>(&self, request: &Request<B>) -> Option<(Checks, Admission)> {
        let (checks, keys) = self.checks.as_ref()?;
        let may_pass =
            is_check_path(request.uri().path()) && request.method() == Method::POST && is_grpc(request.headers());
        let admission = may_pass.then(|| keys.admit(request, Protocol::Grpc))?.ok()?;
        Some((checks.clone(), admission))
    }
}

fn bounded(mut answer: Response<Body>) -> Response<Body> {
    quorate_convert::bound_status(answer.headers_mut());
    answer
}

fn is_check_path(path: &str) -> bool {
    let call = path.strip_prefix('/').and_then(|path| path.strip_prefix(Checks::NAME)?.strip_prefix('/'));
    call.is_some_and(|call| !call.is_empty())
}

impl<B> Service<Request<B>> for FastPath
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    /// The router and the service are always ready.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        match self.0.direct(&request) {
            Some((mut checks, Admission { binding, answer: guard, .. })) => {
                with_binding(binding, within_memory(request, |request| checks.call(request)))
                    .map_ok(|answer| bounded(guard.attach(answer)))
                    .boxed()
            }
            None if is_grpc(request.headers()) => {
                let call =
                    |request: Request<Body>| self.0.router.clone().call(request).map_ok(|answer| answer.map(Body::new));
                within_memory(request, call).map_ok(bounded).boxed()
            }
            None => self.0.router.clone().call(request).map_ok(|answer| bounded(answer.map(Body::new))).boxed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::middleware::from_fn_with_state;
    use http::HeaderValue;
    use quorate_gate::forward_auth::Origin;
    use quorate_keys::{KeyEntry, Keyring, Scope};
    use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
    use quorate_wire::authzed::v1::{CheckPermissionRequest, ObjectReference, SubjectReference};
    use tonic::service::Routes;
    use tower::ServiceExt as _;

    use super::*;
    use crate::edge::Edge;
    use crate::server::EdgeServices;
    use crate::server::keys::admit;
    use crate::settings::Settings;
    use crate::testing::Node;

    /// The status of the answer to an empty message, and whether that took the shortcut.
    async fn ask(services: &FastPath, path: &str, key: &str) -> (HeaderValue, bool) {
        let request = Request::post(path).header("content-type", "application/grpc").header("quorate-key", key);
        let request = request.body(axum::body::Body::from(vec![0_u8; 5])).expect("valid");
        let is_direct = services.0.direct(&request).is_some();
        let answer = services.clone().oneshot(request).await.unwrap_or_else(|never| match never {});
        (answer.headers()["grpc-status"].clone(), is_direct)
    }

    #[tokio::test]
    async fn the_answer_is_that_of_the_router_and_a_key_is_checked_for_each_call() {
        const CHECK: &str = "/authzed.api.v1.PermissionsService/CheckPermission";
        let queries = vec!["document#view".parse().expect("valid")];
        let edge = Edge::connect(Settings::new("test", queries, Node::start().await.endpoints)).expect("it begins");
        let file = tempfile::NamedTempFile::new().expect("a file");
        let [(key, entry), (_, other)] = ["own", "other"].map(|name| KeyEntry::generate(name, &[Scope::Read]));
        let key = key.as_str();
        std::fs::write(file.path(), entry.to_toml()).expect("writable");
        let ring = Arc::new(Keyring::new::<&str>(&[], Some(file.path().to_owned())).expect("one key"));
        let keyring = Some(Arc::clone(&ring));
        let enabled =
            EdgeServices { keys: Vec::new(), keyring, rules: None, origin: Origin::Original, allows_anonymous: false };
        let keys = Arc::new(Keys::new(&enabled, None, true));
        let checks = Checks::new(Permissions { shared: Arc::clone(&edge.shared) });
        let router = Routes::new(checks.clone()).into_axum_router().layer(from_fn_with_state(keys.clone(), admit));
        let shortcut = FastPath::new(router.clone(), checks, keys);
        let router = FastPath::none(router);
        for (path, key, expected) in [
            (CHECK, key, ("3", true)),
            (CHECK, "other", ("7", false)),
            ("/authzed.api.v1.PermissionsService/Unknown", key, ("12", true)),
            ("/authzed.api.v1.PermissionsService/", key, ("12", false)),
            ("/authzed.api.v1.SchemaService/ReadSchema", key, ("12", false)),
        ] {
            let (status, is_direct) = ask(&shortcut, path, key).await;
            assert_eq!((status.to_str().expect("a number"), is_direct), expected, "{path} {key}");
            assert_eq!(ask(&router, path, key).await, (status, false), "{path} {key}");
        }
        // A key without limits has a binding, too: the query gets as far as the edge, which has no state yet.
        let object = |of: &str| Some(ObjectReference { object_type: of.to_owned(), object_id: "a".to_owned() });
        let mut check = tonic::Request::new(CheckPermissionRequest {
            resource: object("document"),
            permission: "view".to_owned(),
            subject: Some(SubjectReference { object: object("user"), optional_relation: String::new() }),
            ..CheckPermissionRequest::default()
        });
        check.metadata_mut().insert("quorate-key", key.parse().expect("plain"));
        let mut client = PermissionsServiceClient::new(shortcut.clone());
        let refused = client.check_permission(check).await.expect_err("the edge is loading");
        assert_eq!(refused.code(), tonic::Code::Unavailable, "{refused:?}");

        std::fs::write(file.path(), other.to_toml()).expect("writable");
        assert!(ring.reload().expect("another key"));
        assert_eq!(ask(&shortcut, CHECK, key).await, (HeaderValue::from_static("7"), false));
    }
}
