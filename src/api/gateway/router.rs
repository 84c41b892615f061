//! The routes of the gateway: the calls, the health of the node, and their description.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use prost_reflect::MethodDescriptor;
use quorate_gate::authzen::{PublicAddress, description as describe_authzen};
use quorate_runtime::config::ANY_ORIGIN;
use tonic::Status;
use tonic::service::Routes;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tower::Layer as _;
use tower_http::cors::{AllowHeaders, AllowOrigin, Any, CorsLayer};

use super::dispatch::{Gateway, Services, refuse, respond};
use super::{authzen, json, openapi, openfga};
use crate::auth::RequireKey;
use crate::methods;
use crate::middleware::{GatewayMiddleware, MiddlewareLayer};
use crate::store_selector::LanguageLookup;

/// The gateway to `services`, which are all services of the gRPC server, with its key check. `key` checks the same
/// keys, `languages` finds the languages of their stores, and `address` is where clients reach the gateway.
pub(crate) fn router(
    services: Routes,
    key: RequireKey,
    languages: LanguageLookup,
    address: Option<PublicAddress>,
) -> Router {
    let methods = methods();
    let description = openapi::describe(&methods).to_string();
    let health = HealthClient::new(services.clone());
    let services = with_middleware(services);
    let openfga = openfga::router(Gateway::new(services.clone(), key.clone()));
    authzen::add(passing(methods, &services, &key), &services, &key, languages)
        .merge(describe_authzen(address.ok_or(UNKNOWN_ADDRESS)))
        .merge(openfga)
        .route("/healthz", get(async move || answer_health(health).await))
        .route("/openapi.json", get(async move || respond(StatusCode::OK, HeaderMap::new(), Body::from(description))))
        .fallback(async |path: Uri| unknown(path.path()))
        .method_not_allowed_fallback(async || refuse(&Status::unimplemented("Method Not Allowed")))
}

const UNKNOWN_ADDRESS: &str = "this node does not know where clients reach its gateway; set gateway.advertise";

/// Only the calls at these `paths` of the gateway.
pub(crate) fn calls(paths: &[&str], services: Routes, key: RequireKey) -> Router {
    let methods = methods().into_iter().filter(|method| paths.contains(&method.path)).collect();
    passing(methods, &with_middleware(services), &key)
}

/// Puts the middleware before the services.
fn with_middleware(services: Routes) -> Services {
    MiddlewareLayer(GatewayMiddleware).layer(services)
}

fn passing(methods: Vec<GatewayCall>, services: &Services, key: &RequireKey) -> Router {
    let gateway = Gateway::new(services.clone(), key.clone());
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
async fn answer_health(mut health: HealthClient<Routes>) -> Response<Body> {
    let answer = health.check(HealthCheckRequest::default()).await;
    let status = answer.map_or(ServingStatus::Unknown, |answer| answer.get_ref().status());
    let code = if status == ServingStatus::Serving { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let text = serde_json::json!({ "status": status.as_str_name() }).to_string();
    respond(code, HeaderMap::new(), Body::from(text))
}

// CORS for the gateway: the origins whose pages may call it from a browser
// (https://fetch.spec.whatwg.org/#http-cors-protocol).
//
// A browser asks before the call, and without the key. So this layer runs before the key check, but grants no access:
// the call itself still needs a key.

/// The time for which a browser may cache the answer.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// Allows pages of these origins to call `router`.
pub(crate) fn allow(router: Router, origins: &[String]) -> Router {
    if origins.is_empty() {
        return router;
    }
    let origins = if origins.iter().any(|origin| origin == ANY_ORIGIN) {
        AllowOrigin::any()
    } else {
        AllowOrigin::list(origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok()))
    };
    let verbs = [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
    // The gateway uses no cookies, so credentials are off, and `*` means all headers of an answer.
    let rules = CorsLayer::new()
        .allow_origin(origins)
        .allow_methods(verbs)
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers(Any)
        .max_age(REMEMBERED);
    router.layer(rules)
}

// The paths of calls in the gateway: SpiceDB's own, and those of Quorate under `/quorate`. Each is a POST with the
// request as its body.

/// The package of the calls of SpiceDB.
const AUTHZED: &str = "authzed.api.v1";
/// The package of Quorate's own calls.
const QUORATE: &str = "quorate.v1";

/// Path, service, method.
type Route = (&'static str, &'static str, &'static str);

/// Calls of [`QUORATE`], without those that change a cluster.
const OWN_ROUTES: &[Route] = &[
    ("/quorate/v1/cluster/status", "ClusterService", "Status"),
    ("/quorate/v1/cluster/overview", "ClusterService", "Overview"),
    ("/quorate/v1/contentchangecheck", "ConsistencyService", "ContentChangeCheck"),
    ("/quorate/v1/floors/get", "ConsistencyService", "GetFloors"),
    ("/quorate/v1/floors/set", "ConsistencyService", "SetFloors"),
    ("/quorate/v1/relationships/log", "HistoryService", "ReadRelationshipLog"),
    ("/quorate/v1/relationships/undo", "HistoryService", "UndoRelationships"),
    ("/quorate/v1/subjects/suspend", "SuspensionService", "Suspend"),
    ("/quorate/v1/subjects/resume", "SuspensionService", "Resume"),
    ("/quorate/v1/subjects/suspensions", "SuspensionService", "ListSuspensions"),
    ("/quorate/v1/points/list", "EdgeService", "ListPoints"),
    ("/quorate/v1/points/waitenforced", "EdgeService", "WaitEnforced"),
    ("/quorate/v1/validate", "SchemaPlanService", "ValidateFiles"),
    ("/quorate/v1/stores/get", "StoreService", "GetStore"),
    ("/quorate/v1/stores/list", "StoreService", "ListStores"),
];

/// Calls of [`AUTHZED`].
const ROUTES: [Route; 27] = [
    ("/v1/permissions/check", "PermissionsService", "CheckPermission"),
    ("/v1/permissions/checkbulk", "PermissionsService", "CheckBulkPermissions"),
    ("/v1/permissions/expand", "PermissionsService", "ExpandPermissionTree"),
    ("/v1/permissions/resources", "PermissionsService", "LookupResources"),
    ("/v1/permissions/subjects", "PermissionsService", "LookupSubjects"),
    ("/v1/relationships/read", "PermissionsService", "ReadRelationships"),
    ("/v1/relationships/write", "PermissionsService", "WriteRelationships"),
    ("/v1/relationships/delete", "PermissionsService", "DeleteRelationships"),
    ("/v1/relationships/importbulk", "PermissionsService", "ImportBulkRelationships"),
    ("/v1/relationships/exportbulk", "PermissionsService", "ExportBulkRelationships"),
    ("/v1/schema/read", "SchemaService", "ReadSchema"),
    ("/v1/schema/write", "SchemaService", "WriteSchema"),
    ("/v1/schema/reflectschema", "SchemaService", "ReflectSchema"),
    ("/v1/schema/diffschema", "SchemaService", "DiffSchema"),
    ("/v1/schema/permissions/computable", "SchemaService", "ComputablePermissions"),
    ("/v1/schema/permissions/dependent", "SchemaService", "DependentRelations"),
    ("/v1/watch", "WatchService", "Watch"),
    ("/v1/experimental/relationships/bulkimport", "ExperimentalService", "BulkImportRelationships"),
    ("/v1/experimental/relationships/bulkexport", "ExperimentalService", "BulkExportRelationships"),
    ("/v1/experimental/permissions/bulkcheckpermission", "ExperimentalService", "BulkCheckPermission"),
    ("/v1/experimental/reflectschema", "ExperimentalService", "ExperimentalReflectSchema"),
    ("/v1/experimental/diffschema", "ExperimentalService", "ExperimentalDiffSchema"),
    ("/v1/experimental/permissions/computable", "ExperimentalService", "ExperimentalComputablePermissions"),
    ("/v1/experimental/permissions/dependent", "ExperimentalService", "ExperimentalDependentRelations"),
    ("/v1/experimental/registerrelationshipcounter", "ExperimentalService", "ExperimentalRegisterRelationshipCounter"),
    ("/v1/experimental/countrelationships", "ExperimentalService", "ExperimentalCountRelationships"),
    (
        "/v1/experimental/unregisterrelationshipcounter",
        "ExperimentalService",
        "ExperimentalUnregisterRelationshipCounter",
    ),
];

/// One call that the gateway passes on.
#[derive(Debug, Clone)]
pub(super) struct GatewayCall {
    /// The path at the gateway.
    pub(super) path: &'static str,
    /// The path in gRPC.
    pub(super) grpc_path: PathAndQuery,
    /// The entry in the table of calls.
    pub(super) called: Option<&'static methods::Method>,
    pub(super) descriptor: MethodDescriptor,
}

impl GatewayCall {
    /// The call `name` of a service, served at `path`.
    pub(super) fn new(path: &'static str, service: &str, name: &str) -> Self {
        let found = json::pool().get_service_by_name(service).and_then(|all| all.methods().find(|m| m.name() == name));
        let grpc_path = format!("/{service}/{name}");
        Self {
            path,
            called: methods::Method::at(&grpc_path),
            grpc_path: grpc_path.parse().expect("names of calls are made of letters and dots"),
            descriptor: found.expect("the table names calls that the protocol has; a test holds it to that"),
        }
    }
}

/// All calls, in the order of the tables.
pub(super) fn methods() -> Vec<GatewayCall> {
    let method =
        |(package, (path, service, name)): (&str, Route)| GatewayCall::new(path, &format!("{package}.{service}"), name);
    let own = OWN_ROUTES.iter().map(|route| (QUORATE, *route));
    ROUTES.into_iter().map(|route| (AUTHZED, route)).chain(own).map(method).collect()
}

/// The gRPC path of the call at a path of the gateway.
#[cfg(test)]
pub(crate) fn grpc_path(path: &str) -> Option<String> {
    methods().into_iter().find(|method| method.path == path).map(|method| method.grpc_path.to_string())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_call_of_the_protocols_has_one_path() {
        let paths: BTreeSet<&str> = ROUTES.iter().chain(OWN_ROUTES).map(|(path, _, _)| *path).collect();
        assert_eq!(paths.len(), ROUTES.len() + OWN_ROUTES.len(), "no path twice");
        let served: BTreeSet<String> = methods().into_iter().map(|m| m.descriptor.full_name().to_owned()).collect();
        let services = json::pool().services().filter(|service| {
            service.parent_file().package_name() == AUTHZED || service.full_name() == "quorate.v1.ConsistencyService"
        });
        let looks = [
            "quorate.v1.ClusterService.Status",
            "quorate.v1.ClusterService.Overview",
            "quorate.v1.HistoryService.ReadRelationshipLog",
            "quorate.v1.HistoryService.UndoRelationships",
            "quorate.v1.SuspensionService.Suspend",
            "quorate.v1.SuspensionService.Resume",
            "quorate.v1.SuspensionService.ListSuspensions",
            "quorate.v1.EdgeService.ListPoints",
            "quorate.v1.EdgeService.WaitEnforced",
            "quorate.v1.SchemaPlanService.ValidateFiles",
            "quorate.v1.StoreService.GetStore",
            "quorate.v1.StoreService.ListStores",
        ];
        let looks = looks.map(str::to_owned);
        let all: BTreeSet<String> = services
            .flat_map(|s| s.methods().map(|m| m.full_name().to_owned()).collect::<Vec<_>>())
            .chain(looks)
            .collect();
        assert_eq!(served, all);
    }
}
