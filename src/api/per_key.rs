//! A gRPC server on which each API key has services of its own, isolated from those of other keys. The test server uses
//! it.
//!
//! Requests without a key have the empty key. Health and reflection work as on every node. A [`KeyServicesProvider`]
//! decides which services a key has, and for how long.

use std::sync::{Arc, OnceLock};

use axum::body::Body;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use quorate_core::model::Error;
use quorate_runtime::security::Keyring;
use quorate_service::{ClusterAdmin, Services};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tower::Service as _;

use crate::auth::RequireKey;
use crate::headers::bearer;
use crate::methods::Method;
use crate::quotas::RequestLimits;
use crate::server::{self, ApiServices, Listeners, MakeRoutes, ServeError};
use crate::store_selector::{LanguageLookup, StoreSelector};
use crate::to_status;

/// Creates and keeps the services of each API key.
pub trait KeyServicesProvider: Send + Sync + 'static {
    fn services(&self, key: &str) -> Result<Arc<KeyServices>, Error>;
}

/// The services of one API key.
pub struct KeyServices {
    services: Arc<Services>,
    cluster: Arc<dyn ClusterAdmin>,
    /// Created at the first call.
    routes: OnceLock<Routes>,
}

impl KeyServices {
    /// Bundles the handlers of one API key: `services` for the data APIs, and `cluster` for cluster administration.
    pub fn new(services: Arc<Services>, cluster: Arc<dyn ClusterAdmin>) -> Self {
        Self { services, cluster, routes: OnceLock::new() }
    }

    fn routes(&self, require_key: &RequireKey) -> Routes {
        let make = || {
            let services = Arc::clone(&self.services);
            let cluster = Arc::clone(&self.cluster);
            let api = ApiServices { services, cluster, audit: None };
            server::with_services(Routes::default(), api, require_key).prepare()
        };
        self.routes.get_or_init(make).clone()
    }
}

/// Serves each API key with the services that `provider` gives it, until `shutdown`. `shared` answers health and reflection, and
/// determines whether the server is ready.
pub fn serve_per_key(
    listeners: Listeners,
    shared: ApiServices,
    provider: Arc<dyn KeyServicesProvider>,
    limits: RequestLimits,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), ServeError>> {
    let keyring = Arc::new(Keyring::accepting_any_key());
    let make_routes: MakeRoutes = Box::new(move |shared, require_key, health| {
        let shared_routes = server::routes(shared, require_key.clone(), health)?.prepare();
        let languages = language_lookup(Arc::clone(&provider));
        let key_router = KeyRouter { shared_routes, require_key, provider };
        let router = axum::Router::new().fallback(move |request: Request<Body>| key_router.route(request));
        Ok((Routes::from(router), languages, None))
    });
    Box::pin(server::serve_routes(listeners, shared, keyring, limits, shutdown, make_routes))
}

/// The API key of a request; empty if it has none.
fn api_key(headers: &HeaderMap) -> &str {
    bearer(headers).unwrap_or_default()
}

/// Looks up a store's schema language among the stores of the request's API key.
fn language_lookup(provider: Arc<dyn KeyServicesProvider>) -> LanguageLookup {
    Arc::new(move |headers: &HeaderMap, store: StoreSelector| {
        let key_services = provider.services(api_key(headers));
        async move {
            let services = Arc::clone(&key_services?.services);
            store.language(services).await
        }
        .boxed()
    })
}

/// Passes each request to the routes of its API key.
#[derive(Clone)]
struct KeyRouter {
    /// For requests that name no method of the API, such as those for health and reflection.
    shared_routes: Routes,
    require_key: RequireKey,
    provider: Arc<dyn KeyServicesProvider>,
}

impl KeyRouter {
    async fn route(self, request: Request<Body>) -> Response<Body> {
        let mut routes = if Method::from_request(&request).is_some() {
            match self.provider.services(api_key(request.headers())) {
                Ok(key_services) => key_services.routes(&self.require_key),
                Err(error) => return to_status(error).into_http(),
            }
        } else {
            self.shared_routes
        };
        let Ok(response) = routes.call(request).await;
        response.map(Body::new)
    }
}
