//! Builds an edge's HTTP router and serves its port: gRPC, AuthZEN, requests from gateways (reverse proxies), health
//! and metrics.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Router, middleware};
use http::{HeaderMap, StatusCode, header};
use quorate_convert::metadata_value;
use quorate_core::model::{Error, ErrorCode, StoreRef, limits};
use quorate_gate::authzen::{self, PublicAddress};
use quorate_gate::forward_auth::{self, Origin};
use quorate_gate::{DECISION_TIMEOUT, ExtAuthz, Gate, ReloadableRules, RuleWarning};
use quorate_io::{Certificate, OwnerLookup, encode_detached_stream};
use quorate_keys::Keyring;
use quorate_wire::authzed::v1::permissions_service_server::PermissionsServiceServer;
use quorate_wire::metadata::STORE;
use quorate_wire::quorate::v1::edge_service_server::EdgeServiceServer;
use quorate_wire::quorate::v1::key_service_server::KeyServiceServer;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;

use super::fast_path::FastPath;
use super::gateway_decider::GatewayDecider;
use super::health::HealthService;
use super::key_use::KeyUseService;
use super::keys::{Keys, admit};
use super::permissions::Permissions;
use super::protocol::{Protocol, is_grpc};
use super::recorder::Recorder;
use super::request_memory::Claims;
use super::rule_warnings::{self, WatchedRules};
use super::{EdgeListener, metadata};
use crate::answer::NoAnswer;
use crate::downstream::DownstreamService;
use crate::edge::Edge;
use crate::shared::Shared;

const TEXT: &str = "text/plain; charset=utf-8";
const METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The enabled services, and the keys for them.
#[derive(Debug, Clone)]
pub struct EdgeServices {
    /// The keys that may ask; without any, and without a keyring, see [`Self::require_authentication`].
    pub keys: Vec<String>,
    /// Further keys, and the keys of edges that may follow this one; `None` if no edge may follow.
    pub keyring: Option<Arc<Keyring>>,
    /// The rules that convert a request to an application to a query; `None` if no gateway asks.
    pub rules: Option<Arc<ReloadableRules>>,
    /// Where an HTTP gateway puts the original request.
    pub origin: Origin,
    /// Whether an edge without keys answers other machines too, which a service mesh may have authenticated.
    pub allows_anonymous: bool,
}

impl EdgeServices {
    /// Fails if an edge at this address, with this certificate, would answer anybody on the network, and that is not allowed.
    /// [`serve`] then refuses every query.
    pub fn require_authentication(&self, at: SocketAddr, tls: Option<&Certificate>) -> Result<(), Error> {
        let asks_for_certificates = tls.is_some_and(|tls| tls.files().ca.is_some());
        if self.has_keys() || asks_for_certificates || self.allows_anonymous || at.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        let message = format!(
            "anybody who reaches {at} could ask who has access to what; require a key with --client-key or --key-file, or \
             client certificates with --tls-ca. If a service mesh authenticates the callers, add --allow-anonymous"
        );
        Err(Error::new(ErrorCode::InvalidArgument, message))
    }

    pub(super) fn has_keys(&self) -> bool {
        !self.keys.is_empty() || self.keyring.is_some()
    }

    /// Whether every path belongs to the application behind a gateway.
    pub(super) fn serves_only_gateways(&self) -> bool {
        self.rules.is_some() && self.origin == Origin::RequestLine
    }
}

/// Serves this port until the edge stops. Boxed, or the crate that awaits it would compile it once more.
#[inline(never)]
pub fn serve(edge: &Edge, listening: EdgeListener, enabled: &EdgeServices) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let shared = Arc::clone(&edge.shared);
    let store = shared.cluster.endpoints.store.as_ref().and_then(|store| store.to_str().ok()?.parse::<StoreRef>().ok());
    let may_be_open =
        listening.address().is_ok_and(|at| enabled.require_authentication(at, listening.certificate()).is_ok());
    let keys = Arc::new(Keys::new(enabled, store, may_be_open));
    let services = services(&shared, enabled, Arc::clone(&keys), listening.public_address());
    let services = Recorder::new(services, &shared, Arc::clone(&keys));
    let owners: OwnerLookup = Arc::new(move |headers: &HeaderMap| keys.connection_owner(headers));
    let rules = enabled.rules.clone();
    Box::pin(async move {
        tokio::select! {
            () = listening.serve_peers(move |peer| services.for_peer(peer), owners, shared.stop.clone()) => {}
            never = rule_warnings::log(&shared, rules) => match never {},
        }
    })
}

const UNKNOWN_ADDRESS: &str = "this edge does not know where clients reach it; start it with --advertise https://HOST";

fn services(
    shared: &Arc<Shared>,
    enabled: &EdgeServices,
    known: Arc<Keys>,
    address: Option<PublicAddress>,
) -> FastPath {
    let keys = middleware::from_fn_with_state(Arc::clone(&known), admit);
    let decider = GatewayDecider(Arc::clone(shared));
    let gate = |rules: &Arc<ReloadableRules>| {
        Arc::new(Gate::with_reloadable_rules(decider.clone(), Arc::clone(rules), DECISION_TIMEOUT))
    };
    let gate = enabled.rules.as_ref().map(gate);
    if let (Some(gate), Origin::RequestLine) = (&gate, enabled.origin) {
        // All paths then belong to the application. Any other route could let a request pass.
        return FastPath::none(forward_auth::router(Arc::clone(gate), enabled.origin).layer(keys));
    }
    let permissions = PermissionsServiceServer::new(Permissions { shared: Arc::clone(shared) })
        .max_decoding_message_size(limits::MESSAGE_BYTES);
    let mut grpc =
        Routes::new(permissions.clone()).add_service(KeyServiceServer::new(KeyUseService(enabled.keyring.clone())));
    let watched = WatchedRules { shared: Arc::clone(shared), rules: enabled.rules.clone() };
    let mut http = Router::new().route("/metrics", get(metrics)).with_state(watched.clone());
    if let (Some(gate), Some(rules)) = (gate, &enabled.rules) {
        grpc = grpc.add_service(ExtAuthz::new(Arc::clone(&gate)));
        let queries = authzen::router(Arc::new(decider), Arc::clone(rules), Claims::default);
        let queries = queries.route_layer(middleware::from_fn_with_state(Arc::clone(shared), only_answerable));
        let of_store = Router::new().nest("/stores/{store}", queries.clone());
        let of_store = of_store.route_layer(middleware::from_fn_with_state(Arc::clone(shared), only_followed));
        http = http.merge(queries).merge(of_store);
        http = http.merge(forward_auth::router(gate, enabled.origin));
    }
    let health = Routes::new(HealthServer::new(HealthService(Arc::clone(shared)))).into_axum_router().reset_fallback();
    let grpc = grpc.into_axum_router().layer(middleware::from_fn(only_grpc));
    let downstream = DownstreamService { shared: Arc::clone(shared) };
    let downstream = EdgeServiceServer::new(downstream).max_decoding_message_size(limits::MESSAGE_BYTES);
    let downstream = Routes::new(downstream).into_axum_router().reset_fallback();
    let downstream = downstream.layer(middleware::map_response(encode_stream)).layer(middleware::from_fn(only_grpc));
    // Probes need no key.
    let mut probes: Router = Router::new()
        .route("/healthz", get(async || text(StatusCode::OK, "alive\n")))
        .route("/livez", get(async || text(StatusCode::OK, "alive\n")))
        .route("/readyz", get(readyz))
        .with_state(watched)
        .merge(health.layer(middleware::from_fn(only_grpc)));
    if enabled.rules.is_some() {
        probes = probes.merge(authzen::description(address.ok_or(UNKNOWN_ADDRESS)));
    }
    FastPath::new(grpc.merge(http).merge(downstream).layer(keys).merge(probes), permissions, known)
}

async fn encode_stream(response: Response) -> Response {
    encode_detached_stream(response.map(tonic::body::Body::new)).map(Body::new)
}

/// gRPC responds with status 200 even to errors. A wrongly configured gateway must not take that for a permission.
async fn only_grpc(request: Request, next: Next) -> Response {
    if is_grpc(request.headers()) {
        next.run(request).await
    } else {
        text(StatusCode::NOT_FOUND, "this path does not exist\n")
    }
}

/// Refuses queries of AuthZEN with headers that only a node supports, and all queries while the edge loads: it does
/// not know yet which names its store can have, and the answer about an impossible name is a denial.
async fn only_answerable(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let supported = metadata::check_http(&shared, headers);
    let answerable = supported.and_then(|()| match shared.state.load().as_ref() {
        None => Err(shared.refuse(NoAnswer::Unavailable)),
        Some(state) => metadata::check_model(state.language(), headers),
    });
    match answerable {
        Ok(()) => next.run(request).await,
        Err(error) => Protocol::Http.refuse(headers, error),
    }
}

/// Refuses queries of AuthZEN whose path names another store than the edge follows.
async fn only_followed(
    State(shared): State<Arc<Shared>>,
    Path(store): Path<String>,
    request: Request,
    next: Next,
) -> Response {
    const MESSAGE: &str = "this edge follows another store than the path names, or was started without --store";
    const TWICE: &str = "both the path and quorate-store name a store; name one store";
    let error = if metadata_value(request.headers(), STORE).is_some() {
        Error::new(ErrorCode::InvalidArgument, TWICE)
    } else if shared.follows(store.as_bytes()) {
        return next.run(request).await;
    } else {
        Error::new(ErrorCode::UnknownStore, MESSAGE)
    };
    Protocol::Http.refuse(request.headers(), error)
}

fn text(code: StatusCode, text: impl Into<Cow<'static, str>>) -> Response {
    (code, [(header::CONTENT_TYPE, TEXT)], text.into()).into_response()
}

/// Reports whether the edge can answer, and then the types and permissions that the rules need and the schema lacks.
/// Those do not make the edge unready.
async fn readyz(State(watched): State<WatchedRules>) -> Response {
    match watched.shared.obstacle() {
        None => {
            let warnings = watched.warnings().into_iter();
            let warnings = warnings.map(|RuleWarning { file, line, message, .. }| {
                let file = file.rsplit('/').next().unwrap_or_default();
                format!("warning: {file}:{line}: {message}\n")
            });
            text(StatusCode::OK, format!("ready\n{}", warnings.collect::<String>()))
        }
        Some(obstacle) => text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {obstacle}\n")),
    }
}

async fn metrics(State(watched): State<WatchedRules>) -> Response {
    let shared = &watched.shared;
    shared.observe();
    shared.metrics.set_rule_warnings(&watched.warnings());
    ([(header::CONTENT_TYPE, METRICS)], shared.metrics.text()).into_response()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_gate::{Rules, Trust};
    use tonic::metadata::MetadataValue;
    use tower::ServiceExt as _;

    use super::*;
    use crate::cluster_client::ClusterEndpoints;
    use crate::settings::Settings;
    use crate::testing::Node;

    /// The responses of an edge without a lease.
    async fn answers(origin: Origin, asked: &[(&str, &str)]) -> Vec<u16> {
        let queries = vec!["document#view".parse().expect("valid")];
        let settings = Settings::new("test", queries, Node::start().await.endpoints);
        let edge = Edge::connect(settings).expect("it begins");
        let text = "[[rule]]\npath = \"/open\"\nopen = true\n";
        let rules = Arc::new(Rules::read("rules.toml", text).expect("valid"));
        let rules = Some(Arc::new(ReloadableRules::fixed(rules, Trust::Gateway).expect("without tokens")));
        let enabled = EdgeServices { keys: Vec::new(), keyring: None, rules, origin, allows_anonymous: false };
        let services = services(&edge.shared, &enabled, Arc::new(Keys::new(&enabled, None, true)), None);
        let mut codes = Vec::new();
        for (path, kind) in asked {
            let request = http::Request::builder().uri(*path).header(header::CONTENT_TYPE, *kind).body(Body::empty());
            let answer = services.clone().oneshot(request.expect("valid"));
            let answer =
                tokio::time::timeout(Duration::from_secs(20), answer).await.expect("in time").expect("infallible");
            codes.push(answer.status().as_u16());
        }
        codes
    }

    #[test]
    fn off_loopback_an_edge_needs_a_key_or_the_permission_to_be_open() {
        let open = EdgeServices {
            keys: Vec::new(),
            keyring: None,
            rules: None,
            origin: Origin::Unset,
            allows_anonymous: false,
        };
        let keyed = EdgeServices { keys: vec!["key".to_owned()], ..open.clone() };
        let in_mesh = EdgeServices { allows_anonymous: true, ..open.clone() };
        for (at, is_loopback) in [
            ("127.0.0.1:1", true),
            ("[::1]:1", true),
            ("[::ffff:127.0.0.1]:1", true),
            ("0.0.0.0:1", false),
            ("[::]:1", false),
            ("192.0.2.1:1", false),
        ] {
            let may = |enabled: &EdgeServices| enabled.require_authentication(at.parse().expect("valid"), None).is_ok();
            assert_eq!([may(&open), may(&keyed), may(&in_mesh)], [is_loopback, true, true], "{at}");
        }
    }

    #[tokio::test]
    async fn unknown_paths_and_denied_gateway_requests_do_not_get_http_200() {
        const CHECK: &str = "/authzed.api.v1.PermissionsService/CheckPermission";
        let asked = [
            ("/nothing", "text/plain"),
            ("/", ""),
            (CHECK, "text/plain"),
            ("/grpc.health.v1.Health/Check", ""),
            ("/readyz", ""),
            ("/healthz", ""),
            ("/nothing", "application/grpc"),
        ];
        assert_eq!(answers(Origin::Original, &asked).await, [404, 404, 404, 404, 503, 200, 200]);
        // Here, all paths belong to the application.
        let asked = [("/open", ""), ("/healthz", ""), ("/metrics", ""), (CHECK, "application/grpc"), ("/auth", "")];
        assert_eq!(answers(Origin::RequestLine, &asked).await, [200, 403, 403, 403, 403]);
    }

    #[tokio::test]
    async fn authzen_answers_only_for_the_own_store_and_describes_itself_to_everybody() {
        // A name that only stores of OpenFGA's models can have.
        const QUERY: &str = r#"{"subject": {"type": "user", "id": "tom"}, "action": {"name": "view"},
            "resource": {"type": "Document", "id": "a"}}"#;
        let endpoints =
            ClusterEndpoints { store: Some(MetadataValue::from_static("acme")), ..Node::start().await.endpoints };
        let edge = Edge::connect(Settings::new("test", vec!["Document#view".parse().expect("valid")], endpoints));
        let edge = edge.expect("it begins");
        let rules = Arc::new(Rules::read("rules.toml", "").expect("valid"));
        let rules = Some(Arc::new(ReloadableRules::fixed(rules, Trust::Gateway).expect("without tokens")));
        let enabled = EdgeServices {
            keys: vec!["key".to_owned()],
            keyring: None,
            rules,
            origin: Origin::Original,
            allows_anonymous: false,
        };
        let services = services(
            &edge.shared,
            &enabled,
            Arc::new(Keys::new(&enabled, None, true)),
            Some("https://edge.example".parse().expect("valid")),
        );
        let ask = async |request: http::Request<Body>| {
            services.clone().oneshot(request).await.unwrap_or_else(|never| match never {}).status().as_u16()
        };
        // Without a lease, the edge has no answer to what it supports.
        for (name, value, expected) in [
            ("x-request-id", "1", 503),
            ("quorate-store", "acme", 503),
            ("quorate-consistency", "full", 503),
            ("quorate-store", "other", 400),
            ("grpc-metadata-quorate-store", "acme", 503),
            ("grpc-metadata-quorate-store", "other", 400),
            ("quorate-max-staleness", "1s", 400),
            ("x-quorate-relationship-count", "1", 400),
            ("grpc-metadata-x-quorate-relationship-count", "0", 503),
            ("grpc-metadata-x-quorate-relationship-count", "1", 400),
            ("grpc-metadata-quorate-relationship-bin", "CgA", 400),
        ] {
            let request = http::Request::post("/access/v1/evaluation").header("quorate-key", "key").header(name, value);
            let request = request.header("content-type", "application/json").body(Body::from(QUERY));
            assert_eq!(ask(request.expect("valid")).await, expected, "{name}: {value}");
        }
        for (store, expected) in [("acme", 503), ("other", 404)] {
            let request = http::Request::post(format!("/stores/{store}/access/v1/evaluation"));
            let request = request.header("quorate-key", "key").header("content-type", "application/json");
            assert_eq!(ask(request.body(Body::from(QUERY)).expect("valid")).await, expected, "{store}");
        }
        let of_store = format!("{}/stores/acme", authzen::CONFIGURATION);
        for (path, expected) in
            [("/access/v1/evaluation", 401), (authzen::CONFIGURATION, 200), (of_store.as_str(), 200)]
        {
            let request = http::Request::get(path).header("host", "edge.example").body(Body::empty());
            assert_eq!(ask(request.expect("valid")).await, expected, "{path}");
        }
    }
}
