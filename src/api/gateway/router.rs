//! Builds the router of the JSON gateway (the node's HTTP API): the API calls, the health check, and the OpenAPI
//! document.

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use http::{HeaderMap, Request, Response, StatusCode, Uri};
use quorate_core::model::IdEscaping;
use quorate_gate::authzen::{PublicAddress, description as describe_authzen};
use tonic::Status;
use tonic::service::Routes;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tower::{Layer as _, ServiceExt as _};

use super::dispatch::{JsonGateway, Services, refuse, respond};
use super::routes::{JsonCall, methods};
use super::{authzen, openapi, openfga};
use crate::auth::RequireKey;
use crate::middleware::MiddlewareLayer;
use crate::middleware_stack::JsonMiddleware;
use crate::store_selector::LanguageLookup;

/// The JSON gateway to `services`, which are all services of the gRPC server, with its key check. `key` checks the same
/// keys, `languages` finds the languages of their stores, and `address` is where clients reach the JSON gateway.
pub(crate) fn router(
    services: Routes,
    key: RequireKey,
    languages: LanguageLookup,
    address: Option<PublicAddress>,
    id_escaping: IdEscaping,
) -> Router {
    let methods = methods();
    let description = openapi::describe(&methods).to_string();
    let health = services.clone();
    let services = with_middleware(services);
    let openfga = openfga::router(JsonGateway::new(services.clone(), key.clone()));
    authzen::add(call_router(methods, &services, &key), &services, &key, languages, id_escaping)
        .merge(describe_authzen(address.ok_or(UNKNOWN_ADDRESS)))
        .merge(openfga)
        .route("/healthz", get(async move || answer_health(health).await))
        .route("/openapi.json", get(async move || respond(StatusCode::OK, HeaderMap::new(), Body::from(description))))
        .fallback(async |path: Uri| unknown(path.path()))
        .method_not_allowed_fallback(async || refuse(&Status::unimplemented("Method Not Allowed")))
}

const UNKNOWN_ADDRESS: &str = "this node does not know where clients reach its gateway; set gateway.advertise";

/// Only the calls at these `paths` of the JSON gateway.
pub(crate) fn calls(paths: &[&str], services: Routes, key: RequireKey) -> Router {
    let methods = methods().into_iter().filter(|method| paths.contains(&method.path)).collect();
    call_router(methods, &with_middleware(services), &key)
}

/// Puts the middleware before the services.
fn with_middleware(services: Routes) -> Services {
    MiddlewareLayer(JsonMiddleware).layer(services)
}

fn call_router(methods: Vec<JsonCall>, services: &Services, key: &RequireKey) -> Router {
    let gateway = JsonGateway::new(services.clone(), key.clone());
    methods.into_iter().fold(Router::new(), |router, method| {
        let gateway = gateway.clone();
        let path = method.path;
        let handle = async move |request: Request<Body>| gateway.pass(method, request).await;
        router.route(path, post(handle))
    })
}

/// The answer at a path that nobody serves, in the format of the protocol that has such paths.
fn unknown(path: &str) -> Response<Body> {
    if ["/v1/", "/quorate/"].iter().any(|start| path.starts_with(start)) {
        refuse(&Status::not_found("Not Found"))
    } else {
        openfga::unknown()
    }
}

/// Whether the node is ready for requests, according to the gRPC health service.
async fn answer_health(services: Routes) -> Response<Body> {
    // A client's body never reports its end, so the service would take it for interrupted. This request is always empty.
    let empty_message = || tonic::body::Body::new(Body::from(&[0_u8; 5][..]));
    let services = services.map_request(move |request: Request<tonic::body::Body>| request.map(|_| empty_message()));
    let answer = HealthClient::new(services).check(HealthCheckRequest::default()).await;
    let status = answer.map_or(ServingStatus::Unknown, |answer| answer.get_ref().status());
    let code = if status == ServingStatus::Serving { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let text = serde_json::json!({ "status": status.as_str_name() }).to_string();
    respond(code, HeaderMap::new(), Body::from(text))
}
