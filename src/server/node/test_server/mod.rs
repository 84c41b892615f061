//! A server for other people's test suites: one process, everything in memory, and a store for each bearer key.
//!
//! Only the storage of entries and tuples differs from a node. The API, evaluation, and applying commands are the same.

mod admin;
mod key_store;
mod stores;
mod template;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub(super) use admin::StoreAdmin;
use futures::future::BoxFuture;
use quorate_api::{ApiServices, Listeners, RequestLimits};
use quorate_runtime::config::OpenfgaSection;
use quorate_runtime::security::{ConnectionLimits, Listener, Protocol, RateLimits};
use quorate_service::{ServiceLimits, Services};
use quorate_validation::StoreData;
use stores::TestStores;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::listeners::{bind, print_ready, public_address, start_listener};
use super::{ServeError, open_files};

/// Long, since a machine that is busy with tests is slow, and a hanging test is noticed anyway.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const EVALUATIONS: usize = 8;
const CONNECTIONS: usize = 4_000;
const WATCHES: usize = 10_000;

/// The settings of a server for tests.
#[derive(Debug, Clone)]
pub struct TestServer {
    pub client: SocketAddr,
    /// The address for the same API as JSON over HTTP, if any.
    pub json_gateway: Option<SocketAddr>,
    /// Origins of web pages that may use the JSON gateway from a browser.
    pub allowed_origins: Vec<String>,
    /// How AuthZEN escapes ids.
    pub id_escaping: quorate_core::model::IdEscaping,
    /// Limit of stores at the same time. The least recently used one is dropped for a new one.
    pub stores: usize,
    /// What each key begins with.
    pub data: Vec<StoreData>,
}

impl TestServer {
    /// Serves tests until `shutdown`. Prints one `ready` line when it begins. Boxed for the reason given at
    /// [`serve`](super::serve).
    #[inline(never)]
    pub fn serve(
        self,
        openfga: OpenfgaSection,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, Result<(), ServeError>> {
        Box::pin(run(self, openfga, shutdown))
    }
}

/// [`TestServer::serve`] with the default limits.
pub fn serve_tests(server: TestServer, shutdown: CancellationToken) -> BoxFuture<'static, Result<(), ServeError>> {
    server.serve(OpenfgaSection::default(), shutdown)
}

async fn run(server: TestServer, openfga: OpenfgaSection, shutdown: CancellationToken) -> Result<(), ServeError> {
    let client = bind(server.client, "clients").await?;
    let json_gateway = match server.json_gateway {
        Some(address) => Some(bind(address, "the JSON gateway").await?),
        None => None,
    };
    let address = local(&client)?;
    let mut ready = format!("ready client={address}");
    // Where it listens on all addresses, as in a container, its users are on the same machine.
    let json_gateway_address =
        json_gateway.as_ref().and_then(|json_gateway| public_address(json_gateway, "localhost:0", false));
    if let Some(json_gateway) = &json_gateway {
        ready += &format!(" gateway={}", local(json_gateway)?);
    }

    let limits = ServiceLimits {
        concurrent_evaluations: EVALUATIONS,
        evaluation_wait: REQUEST_TIMEOUT,
        request_timeout: REQUEST_TIMEOUT,
    };
    // For clients without a key. Its threads also serve all stores.
    let services = Arc::new(Services::new(limits).with_openfga_limits(openfga));
    services.set_ready(true);
    let written = template::write(&services, server.data).await;
    let (template, created) =
        written.map_err(|error| ServeError::Start(format!("the data cannot be loaded: {}", error.message)))?;
    ready.extend(created.iter().map(|id| format!(" store={id}")));
    let stores = Arc::new(TestStores::new(Arc::clone(&services), template, address.to_string(), server.stores));
    let nobody = ApiServices { services, cluster: Arc::new(StoreAdmin::nobody(address.to_string())), audit: None };

    let listeners = usize::from(json_gateway.is_some()) + 1;
    let max_total = open_files::connections(CONNECTIONS, listeners, quorate_io::open_files::limit());
    let connections = ConnectionLimits { max_total, max_per_address: None };
    let start = |bound: TcpListener, name, protocol| -> Result<Listener, ServeError> {
        start_listener(bound, name, protocol, connections, &None)
    };
    let grpc = start(client, "client", Protocol::Http2)?;
    let json_gateway = json_gateway.map(|bound| start(bound, "gateway", Protocol::Http1)).transpose()?;
    let allowed_origins = server.allowed_origins;
    let listeners = Listeners {
        grpc,
        json_gateway,
        json_gateway_address,
        id_escaping: server.id_escaping,
        allowed_origins,
        console: None,
        metrics: None,
        connection_age: None,
    };
    let requests = RequestLimits { node: RateLimits::default(), store: RateLimits::default(), watches: WATCHES };
    // Connections are accepted already, and wait until they are served.
    print_ready(ready);
    let served = quorate_api::serve_per_key(listeners, nobody, stores, requests, shutdown);
    served.await.map_err(|error| ServeError::Server("client", error.to_string()))
}

fn local(listener: &TcpListener) -> Result<SocketAddr, ServeError> {
    listener.local_addr().map_err(|error| ServeError::Start(format!("a listener has no address: {error}")))
}
