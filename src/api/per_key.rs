//! A gRPC server on which each API key has services of its own, isolated from those of other keys. The test server uses
//! it.
//!
//! Requests without a key have the empty key. Health and reflection work as on every node. An implementation of [`PerKey`]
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

/// Assigns services to keys.
pub trait PerKey: Send + Sync + 'static {
    fn services(&self, key: &str) -> Result<Arc<KeyServices>, Error>;
}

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

    fn routes(&self, key: &RequireKey) -> Routes {
        let make = || {
            let services = Arc::clone(&self.services);
            let cluster = Arc::clone(&self.cluster);
            let api = ApiServices { services, cluster, audit: None };
            server::with_services(Routes::default(), api, key).prepare()
        };
        self.routes.get_or_init(make).clone()
    }
}

/// Serves each key with its services from `per_key`, until `shutdown`. `nobody` answers all other requests; its
/// services determine whether the server is ready.
pub fn serve_per_key(
    listeners: Listeners,
    nobody: ApiServices,
    per_key: Arc<dyn PerKey>,
    limits: RequestLimits,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), ServeError>> {
    let keyring = Arc::new(Keyring::accepting_any_key());
    let make: MakeRoutes = Box::new(move |nobody, key, reporter| {
        let open = server::routes(nobody, key.clone(), reporter)?.prepare();
        let of_key = Arc::clone(&per_key);
        let languages: LanguageLookup = Arc::new(move |headers: &HeaderMap, asked: StoreSelector| {
            let own = of_key.services(bearer(headers).unwrap_or_default());
            async move {
                let services = Arc::clone(&own?.services);
                asked.language(services).await
            }
            .boxed()
        });
        let front = KeyRouter { open, key, per_key };
        let router = axum::Router::new().fallback(move |request: Request<Body>| front.answer(request));
        Ok((Routes::from(router), languages, None))
    });
    Box::pin(server::serve_routes(listeners, nobody, keyring, limits, shutdown, make))
}

#[derive(Clone)]
struct KeyRouter {
    open: Routes,
    key: RequireKey,
    per_key: Arc<dyn PerKey>,
}

impl KeyRouter {
    async fn answer(self, request: Request<Body>) -> Response<Body> {
        let is_ours = Method::from_request(&request).is_some();
        let own = is_ours.then(|| bearer(request.headers()).unwrap_or_default());
        let mut routes = match own.map(|key| self.per_key.services(key)) {
            None => self.open,
            Some(Ok(own)) => own.routes(&self.key),
            Some(Err(error)) => return to_status(error).into_http(),
        };
        let answer = routes.call(request).await.unwrap_or_else(|never| match never {});
        answer.map(Body::new)
    }
}
