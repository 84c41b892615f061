//! The listeners of a node. They are bound before anything else, so that a node reports an unavailable port at once,
//! and start later with their certificates and limits.

use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;

use quorate_api::Listeners;
use quorate_core::model::IdEscaping;
use quorate_gate::authzen::PublicAddress;
use quorate_runtime::config::{LimitsSection, NodeConfig};
use quorate_runtime::security::{ConnectionLimits, Listener, ListenerSettings, Protocol, Tls};
use quorate_state_machine::NodeAddress;
use tokio::net::TcpListener;
use tokio::runtime::Handle;

use super::raft_runtime::run_on;
use super::secrets::Secrets;
use super::{ServeError, open_files, peer_listener};

/// Bound listeners that accept no connections yet.
pub(super) struct BoundListeners {
    client: TcpListener,
    peer: TcpListener,
    json_gateway: Option<TcpListener>,
    json_gateway_address: Option<PublicAddress>,
    id_escaping: IdEscaping,
    allowed_origins: Vec<String>,
    console: Option<TcpListener>,
    metrics: Option<TcpListener>,
    limits: LimitsSection,
    address: NodeAddress,
}

impl BoundListeners {
    /// Binds the addresses in `config`; the one for the other nodes on the threads of `raft`.
    pub(super) async fn bind(config: &NodeConfig, raft: &Handle) -> Result<Self, ServeError> {
        let optional = async |address: Option<SocketAddr>, purpose| match address {
            Some(address) => bind(address, purpose).await.map(Some),
            None => Ok(None),
        };
        let client = bind(config.client.listen, "clients").await?;
        let peer = run_on(raft, bind(config.peer.listen, "peers")).await?;
        let address = NodeAddress {
            client: advertised(&config.client.advertise, &client),
            peer: advertised(&config.peer.advertise, &peer),
        };
        let json_gateway = optional(config.gateway.listen.address(), "the JSON gateway").await?;
        let has_tls = config.client.tls().is_some();
        let listening = json_gateway.as_ref().and_then(|bound| public_address(bound, &address.client, has_tls));
        Ok(Self {
            client,
            peer,
            json_gateway,
            json_gateway_address: config.gateway.address().ok().flatten().or(listening),
            id_escaping: config.gateway.id_escaping,
            allowed_origins: config.gateway.allowed_origins.clone(),
            console: optional(config.console.listen.address(), "the console").await?,
            metrics: optional(config.metrics.listen.address(), "metrics").await?,
            limits: config.limits.clone(),
            address,
        })
    }

    pub(super) fn address(&self) -> &NodeAddress {
        &self.address
    }

    /// Starts to accept connections, from the other nodes and from clients. The announcement is to be printed when both
    /// are served.
    pub(super) fn start(
        self,
        secrets: &Secrets,
        raft: &Handle,
    ) -> Result<(Listener, Listeners, ReadyLine), ServeError> {
        let at = |listener: &TcpListener| listener.local_addr().ok();
        let announcement = ReadyLine {
            json_gateway: self.json_gateway.as_ref().and_then(at),
            console: self.console.as_ref().and_then(at),
            metrics: self.metrics.as_ref().and_then(at),
            address: self.address,
        };
        let listeners = 1 + usize::from(self.json_gateway.is_some()) + usize::from(self.console.is_some());
        let of_clients = ConnectionLimits {
            max_total: open_files::connections(self.limits.connections, listeners, quorate_io::open_files::limit()),
            max_per_address: self.limits.connections_per_address(),
        };
        let json_gateway = self
            .json_gateway
            .map(|bound| start_listener(bound, "gateway", Protocol::Http1, of_clients, &secrets.json_gateway));
        // Each console page keeps an event stream open; the limits are those of clients.
        let console = self
            .console
            .map(|bound| start_listener(bound, "console", Protocol::Http1, of_clients, &secrets.json_gateway));
        let of_operators = open_files::METRICS_CONNECTIONS;
        let metrics = self.metrics.map(|bound| start_listener(bound, "metrics", Protocol::Http1, of_operators, &None));
        let peer = {
            let _on_its_threads = raft.enter();
            start_listener(self.peer, "peer", Protocol::Http2, peer_listener::CONNECTIONS, &secrets.peer)?
        };
        let grpc = start_listener(self.client, "client", Protocol::Http2, of_clients, &secrets.grpc)?;
        let json_gateway = json_gateway.transpose()?;
        let console = console.transpose()?;
        let metrics = metrics.transpose()?;
        let json_gateway_address = self.json_gateway_address;
        let id_escaping = self.id_escaping;
        let allowed_origins = self.allowed_origins;
        let connection_age = self.limits.connection_age();
        let listeners = Listeners {
            grpc,
            json_gateway,
            json_gateway_address,
            id_escaping,
            allowed_origins,
            console,
            metrics,
            connection_age,
        };
        Ok((peer, listeners, announcement))
    }
}

pub(super) async fn bind(address: SocketAddr, purpose: &'static str) -> Result<TcpListener, ServeError> {
    TcpListener::bind(address).await.map_err(|source| ServeError::Listen { address, purpose, source })
}

pub(super) fn start_listener(
    bound: TcpListener,
    name: &'static str,
    protocol: Protocol,
    limits: ConnectionLimits,
    tls: &Option<Arc<Tls>>,
) -> Result<Listener, ServeError> {
    let taken = Listener::new(bound, ListenerSettings { name, protocol, limits, tls: tls.clone() });
    taken.map_err(|error| ServeError::Start(format!("a listener has no address: {error}")))
}

/// Replaces port 0 in an advertised address by the port that the system chose.
fn advertised(configured: &str, listener: &TcpListener) -> String {
    match (configured.strip_suffix(":0"), listener.local_addr()) {
        (Some(host), Ok(bound)) => format!("{host}:{}", bound.port()),
        _ => configured.to_owned(),
    }
}

/// Where clients reach a gateway without a configured address: where it listens, or on the host at which they reach the node
/// (`client`) if it listens on all addresses.
pub(super) fn public_address(json_gateway: &TcpListener, client: &str, has_tls: bool) -> Option<PublicAddress> {
    let at = json_gateway.local_addr().ok()?;
    PublicAddress::of_listener(at, has_tls).or_else(|| {
        let scheme = if has_tls { "https" } else { "http" };
        let host = client.rsplit_once(':')?.0;
        format!("{scheme}://{host}:{}", at.port()).parse().ok()
    })
}

/// The addresses of a node, for its `ready` line.
pub(super) struct ReadyLine {
    address: NodeAddress,
    json_gateway: Option<SocketAddr>,
    console: Option<SocketAddr>,
    metrics: Option<SocketAddr>,
}

impl ReadyLine {
    /// Prints the only line on standard output, which scripts wait for.
    pub(super) fn print(&self, member: bool) {
        let state = if member { "member" } else { "waiting" };
        let others = [("gateway", self.json_gateway), ("console", self.console), ("metrics", self.metrics)];
        let others = others.into_iter().filter_map(|(name, at)| at.map(|at| format!(" {name}={at}")));
        let NodeAddress { client, peer } = &self.address;
        let others = others.collect::<String>();
        print_ready(format!("ready client={client} peer={peer}{others} state={state}"));
    }
}

/// Prints `line` on standard output, on a thread of its own: if that is a full pipe that nobody reads, the write never
/// ends. The node serves all the same, as it does if the line cannot be printed.
pub(super) fn print_ready(line: String) {
    let printing = std::thread::Builder::new().name("ready".to_owned());
    if let Err(error) = printing.spawn(move || writeln!(std::io::stdout(), "{line}")) {
        tracing::warn!(%error, "the line that reports this node as ready cannot be printed");
    }
}
