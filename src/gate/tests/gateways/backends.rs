//! The servers around a real gateway in tests: the application behind the gateway, and the authorization service
//! (the *decider*) that the gateway asks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::serve::ListenerExt as _;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use parking_lot::Mutex;
use quorate_tokens::testing::Signer;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::gateway::{Kind, documented};
use crate::claims::Trust;
use crate::envoy::ExtAuthz;
use crate::forward_auth::{self, Origin};
use crate::gate::Gate;
use crate::reloadable_rules::ReloadableRules;
use crate::testing::FixedDecider;

/// The largest body in the tests; more than nginx accepts by default.
pub(super) const UPLOAD_BYTES: usize = 1_500_000;

const ALLOWED: [&str; 4] = [
    "order:7#view@user:ann",
    "order:7#edit@user:ann",
    "office:main#report@service:billing",
    "office:main#report@user:ann",
];

/// An application and a decider, each on its own port.
pub(super) struct Backends {
    pub(super) application: SocketAddr,
    pub(super) decider: SocketAddr,
    /// Signs tokens that the rules accept.
    pub(super) signer: Signer,
    gate: Arc<Gate<FixedDecider>>,
    /// A separate runtime, so that the decider's connections end with it.
    deciding: Mutex<Option<Runtime>>,
    /// The requests that reached the application.
    served: Arc<Mutex<Vec<ServedRequest>>>,
    /// The connections of forward-auth that the decider has accepted.
    connections: Arc<AtomicUsize>,
    _rules: TempDir,
}

/// A request that reached the application.
#[derive(Debug)]
pub(super) struct ServedRequest {
    pub(super) target: String,
    pub(super) body: String,
    headers: HeaderMap,
}

impl ServedRequest {
    /// The values of a header as CGI, WSGI and PHP read them: whatever is neither a letter nor a digit counts as equal. What
    /// `Connection` names is missing, since a further proxy would drop it.
    pub(super) fn hears(&self, name: &str) -> Vec<&str> {
        let plain = |name: &str| name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let text = |value: &http::HeaderValue| value.to_str().map(str::to_owned).unwrap_or_default();
        let dropped: Vec<String> = self.headers.get_all(CONNECTION).iter().map(text).collect();
        let is_dropped =
            dropped.iter().flat_map(|all| all.split(',')).any(|dropped| plain(dropped.trim()) == plain(name));
        let found = self.headers.iter().filter(|(found, _)| plain(found.as_str()) == plain(name) && !is_dropped);
        found.map(|(_, value)| value.to_str().expect("text")).collect()
    }

    /// The protocols in which the connection may go on.
    pub(super) fn protocols(&self) -> impl Iterator<Item = &str> {
        self.headers.get_all(UPGRADE).iter().map(|value| value.to_str().expect("text"))
    }
}

impl Backends {
    pub(super) async fn start(kind: Kind) -> Self {
        let served = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&served);
        let serve = async move |request: Request<Body>| {
            let (parts, body) = request.into_parts();
            let body = to_bytes(body, UPLOAD_BYTES).await.expect("a whole body");
            let protocol = parts.headers.get(UPGRADE).cloned();
            let body = String::from_utf8(body.to_vec()).expect("text");
            seen.lock().push(ServedRequest { target: parts.uri.to_string(), body, headers: parts.headers });
            protocol.map_or_else(|| Response::new(Body::from("the application\n")), upgraded)
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let application = listener.local_addr().expect("it has one");
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(serve)).await });
        let directory = TempDir::new().expect("a directory");
        let signer = Signer::generate();
        let file = directory.path().join("rules.toml");
        std::fs::write(&file, documented("rules.toml")).expect("writable");
        std::fs::write(directory.path().join("jwks.json"), signer.keys()).expect("writable");
        let rules = Arc::new(ReloadableRules::load(&file, Trust::Verify).expect("valid"));
        let gate =
            Arc::new(Gate::with_reloadable_rules(FixedDecider::allowing(&ALLOWED), rules, Duration::from_millis(200)));
        let connections = Arc::default();
        let (decider, deciding) = begin_deciding(kind, Arc::clone(&gate), Arc::clone(&connections));
        Self {
            application,
            decider,
            signer,
            gate,
            deciding: Mutex::new(Some(deciding)),
            served,
            connections,
            _rules: directory,
        }
    }

    /// Replaces the decider by a listener that accepts queries, and answers none while it lives.
    pub(super) async fn hang(&self) -> std::net::TcpListener {
        if let Some(deciding) = self.deciding.lock().take() {
            deciding.shutdown_background();
        }
        loop {
            match std::net::TcpListener::bind(self.decider) {
                Ok(listener) => return listener,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    }

    /// The requests that reached the application since the last call.
    pub(super) fn served(&self) -> Vec<ServedRequest> {
        std::mem::take(&mut *self.served.lock())
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// The clients' addresses in the contexts of all queries.
    pub(super) fn addresses(&self) -> Vec<String> {
        let contexts = self.gate.decider().contexts.lock();
        let address = |context: &String| {
            let context: serde_json::Value = serde_json::from_str(context).expect("JSON");
            context["address"].as_str().expect("a text").to_owned()
        };
        contexts.iter().map(address).collect()
    }
}

impl Drop for Backends {
    fn drop(&mut self) {
        if let Some(deciding) = self.deciding.lock().take() {
            deciding.shutdown_background();
        }
    }
}

/// Agrees to any protocol; for websockets, it is the answer to the handshake in RFC 6455, section 1.3.
fn upgraded(protocol: HeaderValue) -> Response<Body> {
    let response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS).header(UPGRADE, protocol);
    let response =
        response.header(CONNECTION, "Upgrade").header("sec-websocket-accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    response.body(Body::empty()).expect("valid")
}

/// Serves the protocol of this gateway.
fn begin_deciding(kind: Kind, gate: Arc<Gate<FixedDecider>>, connections: Arc<AtomicUsize>) -> (SocketAddr, Runtime) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a thread");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a listener can be so");
    let address = listener.local_addr().expect("it has one");
    runtime.spawn(async move {
        let listener = TcpListener::from_std(listener).expect("it does not block");
        let ended = match kind {
            Kind::Envoy => {
                let server = Server::builder().add_service(ExtAuthz::new(gate));
                server.serve_with_incoming(TcpIncoming::from(listener)).await.map_err(|error| error.to_string())
            }
            // Without --origin, as the page says.
            Kind::Nginx | Kind::Haproxy | Kind::Httpd => serve(listener, gate, Origin::Unset, connections).await,
            Kind::Caddy | Kind::Traefik => serve(listener, gate, Origin::Forwarded, connections).await,
        };
        ended.expect("it goes on until it is stopped");
    });
    (address, runtime)
}

async fn serve(
    listener: TcpListener,
    gate: Arc<Gate<FixedDecider>>,
    origin: Origin,
    connections: Arc<AtomicUsize>,
) -> Result<(), String> {
    let listener = listener.tap_io(move |_| _ = connections.fetch_add(1, Ordering::Relaxed));
    axum::serve(listener, forward_auth::router(gate, origin)).await.map_err(|error| error.to_string())
}
