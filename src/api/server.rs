//! Runs the public servers of a node: one listener for all gRPC services, and one each for the JSON gateway (the HTTP
//! API) and the web console, from the first connection to the end of the last.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::future::BoxFuture;
use quorate_audit::AuditLog;
use quorate_core::model::{IdEscaping, limits};
use quorate_gate::authzen::PublicAddress;
use quorate_runtime::log_warn;
use quorate_runtime::security::{Keyring, Listener};
use quorate_service::{ClusterAdmin, Services};
use quorate_wire::authzed::v1::experimental_service_server::ExperimentalServiceServer;
use quorate_wire::authzed::v1::permissions_service_server::PermissionsServiceServer;
use quorate_wire::authzed::v1::schema_service_server::SchemaServiceServer;
use quorate_wire::authzed::v1::watch_service_server::WatchServiceServer;
use quorate_wire::openfga::v1::open_fga_service_server::OpenFgaServiceServer;
use quorate_wire::quorate::v1::backup_service_server::BackupServiceServer;
use quorate_wire::quorate::v1::cluster_key_service_server::ClusterKeyServiceServer;
use quorate_wire::quorate::v1::cluster_service_server::ClusterServiceServer;
use quorate_wire::quorate::v1::connector_service_server::ConnectorServiceServer;
use quorate_wire::quorate::v1::consistency_service_server::ConsistencyServiceServer;
use quorate_wire::quorate::v1::edge_service_server::EdgeServiceServer;
use quorate_wire::quorate::v1::filter_service_server::FilterServiceServer;
use quorate_wire::quorate::v1::history_service_server::HistoryServiceServer;
use quorate_wire::quorate::v1::job_service_server::JobServiceServer;
use quorate_wire::quorate::v1::key_service_server::KeyServiceServer;
use quorate_wire::quorate::v1::object_service_server::ObjectServiceServer;
use quorate_wire::quorate::v1::relation_service_server::RelationServiceServer;
use quorate_wire::quorate::v1::schema_plan_service_server::SchemaPlanServiceServer;
use quorate_wire::quorate::v1::schema_shadow_service_server::SchemaShadowServiceServer;
use quorate_wire::quorate::v1::schema_version_service_server::SchemaVersionServiceServer;
use quorate_wire::quorate::v1::store_service_server::StoreServiceServer;
use quorate_wire::quorate::v1::suspension_service_server::SuspensionServiceServer;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use tower::Layer as _;

use crate::admin::{Backup, Cluster, ClusterKeys, Connectors, Handlers, Keys, Shadows, Suspensions};
use crate::audit::Recorder;
use crate::auth::RequireKey;
use crate::authzed::{Experimental, Permissions, Schema, Watch};
use crate::connection_age::AgeLimit;
use crate::decompression::Decompression;
use crate::direct_routes::DirectRoutes;
use crate::middleware::{MiddlewareLayer, WithMiddleware};
use crate::middleware_stack::{ClientCalls, GrpcServer, ServiceMiddleware};
use crate::openfga::Openfga;
use crate::quotas::{Quotas, RequestLimits};
use crate::request_body::OpenMiddleware;
use crate::response::ResponseMeta;
use crate::store_selector::{LanguageLookup, languages};
use crate::{console, gateway, http1, http2, monitoring};

/// The names in the health service; `""` is the node as a whole. Administration is not included, since it works before
/// the node is a member.
const HEALTH_NAMES: [&str; 5] = [
    "",
    "authzed.api.v1.PermissionsService",
    "authzed.api.v1.SchemaService",
    "authzed.api.v1.WatchService",
    "openfga.v1.OpenFGAService",
];

/// The maximum size of a message to services that only take a few names, such as those without a key.
const OPEN_MESSAGE_BYTES: usize = 64 << 10;

/// Time limit for running requests to end after the node is told to stop.
const GRACE: Duration = Duration::from_secs(10);

pub struct ApiServices {
    pub services: Arc<Services>,
    pub cluster: Arc<dyn ClusterAdmin>,
    pub audit: Option<Arc<AuditLog>>,
}

/// A service with its key check.
type Guarded<S> = WithMiddleware<ServiceMiddleware, S>;
/// The service of relationships and checks.
pub(crate) type PermissionsServer = PermissionsServiceServer<Permissions>;
pub(crate) type OpenfgaServer = OpenFgaServiceServer<Openfga>;

/// The routes of a server, the way to find the languages of its stores, and the direct routes to the busiest services.
type Served = (Routes, LanguageLookup, Option<DirectRoutes>);

/// Makes what a server serves.
pub(crate) type MakeRoutes =
    Box<dyn FnOnce(ApiServices, RequireKey, HealthReporter) -> Result<Served, ServeError> + Send>;

/// An error that ended the server, or prevented its start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The descriptors built into the binary are invalid.
    #[error("server reflection: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
    /// The listener of the JSON gateway failed.
    #[error("the JSON gateway stopped: {0}")]
    JsonGateway(std::io::Error),
    /// The listener of the console failed.
    #[error("the console stopped: {0}")]
    Console(std::io::Error),
    /// The listener of the metrics failed.
    #[error("the listener of the metrics stopped: {0}")]
    Metrics(std::io::Error),
}

pub struct Listeners {
    pub grpc: Listener,
    /// For JSON over HTTP.
    pub json_gateway: Option<Listener>,
    /// Where clients reach the JSON gateway; `None` if nobody knows.
    pub json_gateway_address: Option<PublicAddress>,
    /// How AuthZEN escapes ids.
    pub id_escaping: IdEscaping,
    /// Origins of web pages that may call the JSON gateway from a browser.
    pub allowed_origins: Vec<String>,
    pub console: Option<Listener>,
    /// For metrics, liveness and readiness.
    pub metrics: Option<Listener>,
    /// The age at which a connection of a client gets no new requests. What runs on it goes on, however long it takes:
    /// lists, watches, edges.
    pub connection_age: Option<Duration>,
}

/// Serves `api` on `listeners` until `shutdown`, then lets running requests end within ten seconds.
///
/// Health and reflection need no key. Health says SERVING once the node has caught up with its cluster, until it
/// stops.
///
/// Boxed: a crate that awaits an `async fn` of another compiles it, and all services behind it, once more.
pub fn serve(
    listeners: Listeners,
    api: ApiServices,
    keyring: Arc<Keyring>,
    limits: RequestLimits,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), ServeError>> {
    let make: MakeRoutes = Box::new(|api, key, reporter| {
        let languages = languages(&api.services);
        let direct_routes = DirectRoutes {
            middleware: middleware(&key, limits::MESSAGE_BYTES),
            permissions: permissions(&api.services),
            openfga: openfga(&api.services),
            permissions_handlers: Arc::new(Permissions::new(Arc::clone(&api.services))),
            openfga_handlers: Arc::new(Openfga::new(Arc::clone(&api.services))),
        };
        Ok((routes(api, key, reporter)?, languages, Some(direct_routes)))
    });
    Box::pin(serve_routes(listeners, api, keyring, limits, shutdown, make))
}

/// Like [`serve`], with routes made by `routes` from `api`, a way to find the languages of stores, and direct routes to
/// the busiest services.
pub(crate) async fn serve_routes(
    listeners: Listeners,
    api: ApiServices,
    keyring: Arc<Keyring>,
    limits: RequestLimits,
    shutdown: CancellationToken,
    routes: MakeRoutes,
) -> Result<(), ServeError> {
    let reporter = HealthReporter::new();
    let observed = Arc::clone(&api.cluster);
    let readiness = api.services.readiness();
    let age_limit = AgeLimit::new(listeners.connection_age, api.services.cut_off_since());
    let reporting = report_health(reporter.clone(), api.services.readiness(), shutdown.clone());
    let meta = ResponseMeta::new(Arc::clone(&api.cluster));
    let recorder = Recorder::new(api.audit.clone(), Arc::clone(&api.cluster));
    let key = RequireKey::new(
        keyring,
        Quotas::new(limits).with_admission_control(api.services.admission_control()),
        recorder,
    )
    .of_node(Arc::clone(&api.cluster));
    let (routes, languages, direct_routes) = routes(api, key.clone(), reporter)?;
    let json_gateway = async {
        let router = || {
            let (address, escaping) = (listeners.json_gateway_address, listeners.id_escaping);
            let router = gateway::router(routes.clone(), key.clone(), languages, address, escaping);
            let needs_no_key = key.knows(&http::HeaderMap::new());
            let router = if needs_no_key { gateway::refuse_pages(router, &listeners.allowed_origins) } else { router };
            gateway::allow(monitoring::with_probes(router, &readiness), &listeners.allowed_origins)
        };
        serve_http(listeners.json_gateway, router, age_limit.clone(), shutdown.clone())
            .await
            .map_err(ServeError::JsonGateway)
    };
    let console = async {
        let router = || monitoring::with_probes(console::router(routes.clone(), key.clone()), &readiness);
        serve_http(listeners.console, router, AgeLimit::none(), shutdown.clone()).await.map_err(ServeError::Console)
    };
    let operator = async {
        let router = || monitoring::router(observed, readiness.clone());
        serve_http(listeners.metrics, router, AgeLimit::none(), shutdown.clone()).await.map_err(ServeError::Metrics)
    };
    let server = Arc::new(GrpcServer { key: key.clone(), meta, routes: routes.clone().prepare(), direct_routes });
    let grpc = async {
        let calls = move |connection| ClientCalls { server: Arc::clone(&server), connection };
        http2::serve(listeners.grpc, calls, age_limit.clone(), shutdown.clone()).await;
        Ok::<(), ServeError>(())
    };
    let serving = async { tokio::try_join!(grpc, json_gateway, console, operator).map(|((), (), (), ())| ()) };
    let overdue = async {
        tokio::join!(reporting, shutdown.cancelled());
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        ended = serving => ended,
        () = overdue => {
            log_warn!(grace = ?GRACE, "requests were still running when the time to finish them was over");
            Ok(())
        }
    }
}

/// All services, with their key check.
pub(crate) fn routes(api: ApiServices, key: RequireKey, reporter: HealthReporter) -> Result<Routes, ServeError> {
    // A client that compresses does so for all services on its connection.
    let health = HealthServer::new(HealthService::from_health_reporter(reporter))
        .max_decoding_message_size(OPEN_MESSAGE_BYTES)
        .accept_compressed(CompressionEncoding::Gzip);
    let newer = reflection().build_v1()?;
    let older = reflection().build_v1alpha()?;
    let newer = newer.max_decoding_message_size(OPEN_MESSAGE_BYTES).accept_compressed(CompressionEncoding::Gzip);
    let older = older.max_decoding_message_size(OPEN_MESSAGE_BYTES).accept_compressed(CompressionEncoding::Gzip);
    let open = Routes::new(accepting_s2(health, OPEN_MESSAGE_BYTES))
        .add_service(accepting_s2(newer, OPEN_MESSAGE_BYTES))
        .add_service(accepting_s2(older, OPEN_MESSAGE_BYTES));
    Ok(with_services(open, api, &key))
}

/// Adds the services that require a key to `open`.
pub(crate) fn with_services(open: Routes, api: ApiServices, key: &RequireKey) -> Routes {
    // Gives a server and its middleware the same size limit. A macro, since generated servers share no trait for this.
    macro_rules! guarded_up_to {
        ($server:expr, $max_bytes:expr) => {{
            let server = $server.max_decoding_message_size($max_bytes).accept_compressed(CompressionEncoding::Gzip);
            guarded(server, key, $max_bytes)
        }};
    }
    let handlers = Handlers { services: Arc::clone(&api.services) };
    let permissions = guarded(permissions(&api.services), key, limits::MESSAGE_BYTES);
    let openfga = guarded(openfga(&api.services), key, limits::MESSAGE_BYTES);
    let schema =
        SchemaServiceServer::new(Schema::new(Arc::clone(&api.services))).send_compressed(CompressionEncoding::Gzip);
    let experimental = ExperimentalServiceServer::new(Experimental::new(Arc::clone(&api.services)))
        .send_compressed(CompressionEncoding::Gzip);
    let plans = SchemaPlanServiceServer::new(handlers.clone());
    let versions = SchemaVersionServiceServer::new(handlers.clone());
    let shadows = SchemaShadowServiceServer::new(Shadows::new(Arc::clone(&api.services), Arc::clone(&api.cluster)));
    let consistency = ConsistencyServiceServer::new(handlers.clone());
    let edge = EdgeServiceServer::new(handlers.clone()).send_compressed(CompressionEncoding::Gzip);
    let suspensions = SuspensionServiceServer::new(Suspensions::new(Arc::clone(&api.services)));
    let connectors = ConnectorServiceServer::new(Connectors::new(Arc::clone(&api.services)))
        .send_compressed(CompressionEncoding::Gzip);
    let stores = StoreServiceServer::new(handlers.clone());
    let keys = KeyServiceServer::new(Keys::new(Arc::clone(key.keyring()), Arc::clone(&api.cluster)));
    let cluster_keys =
        ClusterKeyServiceServer::new(ClusterKeys::new(Arc::clone(key.keyring()), Arc::clone(&api.services)));
    let filters = FilterServiceServer::new(handlers.clone()).send_compressed(CompressionEncoding::Gzip);
    let relations = RelationServiceServer::new(handlers.clone());
    let jobs = JobServiceServer::new(handlers.clone());
    let objects = ObjectServiceServer::new(handlers.clone());
    let history = HistoryServiceServer::new(handlers);
    let cluster = Cluster::new(Arc::clone(&api.cluster), Arc::clone(&api.services));
    let watch = WatchServiceServer::new(Watch::new(api.services)).send_compressed(CompressionEncoding::Gzip);
    let backup = BackupServiceServer::new(Backup::new(Arc::clone(&api.cluster)));
    let cluster = ClusterServiceServer::new(cluster).accept_compressed(CompressionEncoding::Gzip);
    open.add_service(permissions)
        .add_service(openfga)
        .add_service(guarded_up_to!(schema, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(experimental, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(watch, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(plans, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(versions, OPEN_MESSAGE_BYTES))
        .add_service(guarded_up_to!(shadows, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(consistency, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(edge, OPEN_MESSAGE_BYTES))
        .add_service(guarded_up_to!(keys, OPEN_MESSAGE_BYTES))
        .add_service(guarded_up_to!(cluster_keys, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(suspensions, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(stores, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(filters, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(objects, OPEN_MESSAGE_BYTES))
        .add_service(guarded_up_to!(relations, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(jobs, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(history, OPEN_MESSAGE_BYTES))
        .add_service(guarded_up_to!(connectors, limits::MESSAGE_BYTES))
        .add_service(guarded(cluster, key, limits::MESSAGE_BYTES))
        .add_service(guarded_up_to!(backup, limits::MESSAGE_BYTES))
}

fn permissions(services: &Arc<Services>) -> PermissionsServer {
    PermissionsServer::new(Permissions::new(Arc::clone(services)))
        .max_decoding_message_size(limits::MESSAGE_BYTES)
        .accept_compressed(CompressionEncoding::Gzip)
        .send_compressed(CompressionEncoding::Gzip)
}

fn openfga(services: &Arc<Services>) -> OpenfgaServer {
    OpenfgaServer::new(Openfga::new(Arc::clone(services)))
        .max_decoding_message_size(limits::MESSAGE_BYTES)
        .accept_compressed(CompressionEncoding::Gzip)
        .send_compressed(CompressionEncoding::Gzip)
}

/// Wraps `service` so that it also accepts the compression of AuthZed's clients. `max_bytes` is the maximum size of a
/// message in bytes.
fn accepting_s2<S>(service: S, max_bytes: usize) -> WithMiddleware<OpenMiddleware, S> {
    MiddlewareLayer(OpenMiddleware(Decompression { max_bytes })).layer(service)
}

/// Wraps `service` so that it needs a key. `max_bytes` is the maximum size of a message in bytes.
fn guarded<S>(service: S, key: &RequireKey, max_bytes: usize) -> Guarded<S> {
    MiddlewareLayer(middleware(key, max_bytes)).layer(service)
}

fn middleware(key: &RequireKey, max_bytes: usize) -> ServiceMiddleware {
    ServiceMiddleware { key: key.clone(), decompression: Decompression { max_bytes } }
}

/// Serves the result of `router`, if there is a listener.
async fn serve_http(
    listener: Option<Listener>,
    router: impl FnOnce() -> Router,
    age_limit: AgeLimit,
    shutdown: CancellationToken,
) -> std::io::Result<()> {
    match listener {
        Some(listener) => http1::serve(listener, router(), age_limit, shutdown).await,
        None => Ok(()),
    }
}

/// Reports the health for load balancers: the node is ready once it has caught up with its cluster, until it stops or
/// is removed. Ends after `shutdown`.
async fn report_health(reporter: HealthReporter, mut readiness: watch::Receiver<bool>, shutdown: CancellationToken) {
    loop {
        let ready = *readiness.borrow_and_update();
        report(&reporter, if ready { ServingStatus::Serving } else { ServingStatus::NotServing }).await;
        tokio::select! {
            // An error means that the services are gone, and so is the server.
            Ok(()) = readiness.changed() => {}
            () = shutdown.cancelled() => break,
        }
    }
    report(&reporter, ServingStatus::NotServing).await;
}

async fn report(reporter: &HealthReporter, status: ServingStatus) {
    for name in HEALTH_NAMES {
        reporter.set_service_status(name, status).await;
    }
}

fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(quorate_wire::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        // The protocol between nodes is not served here.
        .with_service_name("authzed.api.v1.PermissionsService")
        .with_service_name("authzed.api.v1.SchemaService")
        .with_service_name("authzed.api.v1.WatchService")
        .with_service_name("authzed.api.v1.ExperimentalService")
        .with_service_name("openfga.v1.OpenFGAService")
        .with_service_name("quorate.v1.ClusterService")
        .with_service_name("quorate.v1.SchemaPlanService")
        .with_service_name("quorate.v1.SchemaVersionService")
        .with_service_name("quorate.v1.SchemaShadowService")
        .with_service_name("quorate.v1.ConsistencyService")
        .with_service_name("quorate.v1.EdgeService")
        .with_service_name("quorate.v1.FilterService")
        .with_service_name("quorate.v1.JobService")
        .with_service_name("quorate.v1.ClusterKeyService")
        .with_service_name("quorate.v1.KeyService")
        .with_service_name("quorate.v1.ObjectService")
        .with_service_name("quorate.v1.RelationService")
        .with_service_name("quorate.v1.HistoryService")
        .with_service_name("quorate.v1.SuspensionService")
        .with_service_name("quorate.v1.StoreService")
        .with_service_name("quorate.v1.ConnectorService")
        .with_service_name("grpc.health.v1.Health")
}
