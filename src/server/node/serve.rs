//! Runs a node from startup to shutdown. A leader that is asked to stop first hands over to another node.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use prost::Message as _;
use quorate_api::{ApiServices, RequestLimits};
use quorate_audit::{AuditLog, AuditOptions};
use quorate_keys::ReloadTimer;
use quorate_raft::{Connections, PeerServer, ReplicaError};
use quorate_runtime::config::NodeConfig;
use quorate_runtime::telemetry::METRICS;
use quorate_service::{ServiceLimits, Services};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::admin::{Admin, own_status};
use super::identity::DataDir;
use super::key_watch::{watch_keys, with_digest};
use super::lifecycle::{LifecycleError, MembershipState, Node};
use super::listeners::BoundListeners;
use super::observer::observe;
use super::raft_runtime::RaftRuntime;
use super::secrets::Secrets;
use super::trail::TrailDirectory;
use super::{ServeError, formation, peer_listener, suspension_ends};

/// Time limit for a stopping leader to hand over to another node. Clients are served meanwhile.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for the other members to hear of the new leader. Until then they forward writes to this node, and a connection that is
/// reset would leave their outcome unknown.
const HANDOVER_GRACE: Duration = Duration::from_millis(250);

/// How long calls from other nodes may take to end. They all retry, so cutting one off does no harm.
const PEER_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the replica may take to stop. It waits for the disk, which may be the fault that stops the node.
const REPLICA_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Requests to stop a node, made by cancelling one of these.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    /// Stops this node. If it leads, another one leads first.
    pub of_node: CancellationToken,
    /// Stops this node at the same time as all others, so that nobody can take over.
    pub of_all: CancellationToken,
}

/// Runs a node until `shutdown` is requested or it cannot go on. Prints one `ready` line once all listeners accept.
///
/// Boxed: what awaits an `async fn` of another crate compiles it, and all that this awaits, once more.
#[inline(never)]
pub fn serve(config: NodeConfig, shutdown: Shutdown) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(run(config, shutdown))
}

async fn run(config: NodeConfig, shutdown: Shutdown) -> Result<(), ServeError> {
    quorate_runtime::config::limit_memory(config.limits.memory_mib);
    let raft = RaftRuntime::start().map_err(|error| ServeError::Start(format!("cannot start threads: {error}")))?;
    let outcome = live(config, shutdown, &raft.handle()).await;
    raft.end().await;
    outcome
}

fn open_audit_log(config: &NodeConfig) -> std::io::Result<Option<AuditLog>> {
    let options = config.audit.audit_log(&config.client.advertise).map_err(std::io::Error::other)?;
    options.map(|options| AuditLog::open(AuditOptions { metrics: METRICS.audit.clone(), ..options })).transpose()
}

async fn live(mut config: NodeConfig, shutdown: Shutdown, raft: &Handle) -> Result<(), ServeError> {
    // Before anything that takes time: a signal must not end a node that is about to start.
    let reload_timer = ReloadTimer::start();
    let data = DataDir::open(&config.data_dir)?;
    let bound = BoundListeners::bind(&config, raft).await?;
    let address = bound.address().clone();
    let limits = ServiceLimits {
        concurrent_evaluations: config.limits.concurrent_evaluations,
        evaluation_wait: Duration::from_millis(config.limits.evaluation_wait_ms),
        request_timeout: Duration::from_millis(config.limits.request_timeout_ms),
    };
    let requests = RequestLimits {
        node: config.limits.node_rate_limits(),
        store: config.limits.store_rate_limits(),
        watches: config.limits.watches,
    };
    let secrets = Secrets::load(&mut config)?;
    let audit = open_audit_log(&config).map_err(ServeError::Audit)?.map(Arc::new);
    let data_dir = config.data_dir.clone();
    let requires_same_user = config.peer.requires_same_user();
    let shutdown_delay = Duration::from_millis(config.client.shutdown_delay_ms);
    let trail = config.audit.trail().map(TrailDirectory::open).transpose().map_err(ServeError::Trail)?;
    let services = Services::new(limits).with_openfga_limits(config.openfga.clone());
    let services = services.with_default_consistency(config.reads.default_consistency);
    let services = Arc::new(services.with_foreign_zookies(config.reads.foreign_zookies));
    services.keys.attach(&secrets.keyring);
    let peer_services = PeerServer::default();
    let connections = Arc::new(Connections::new(secrets.peer.clone()));
    let shared = Arc::clone(&services);
    let answering = peer_services.clone();
    let node = Arc::new(Node::new(config, data, address, shared, answering, connections, raft.clone()));
    let reporter = Arc::downgrade(&node);
    let keyring = Arc::clone(&secrets.keyring);
    peer_services.report_with(move || {
        reporter
            .upgrade()
            .map_or_else(Vec::new, |node| with_digest(own_status(&node, &keyring).encode_to_vec(), &keyring))
    });
    node.resume().await.map_err(not_a_member)?;

    let trail = trail.map(|directory| directory.start(Arc::clone(&node))).transpose().map_err(ServeError::Trail)?;
    let stop_peers = CancellationToken::new();
    let (peers, listeners, announcement) = bound.start(&secrets, raft)?;
    let peer_server = raft.spawn(peer_listener::serve(peers, requires_same_user, peer_services, stop_peers.clone()));
    // Not `shutdown`: a leader serves its clients until another node leads.
    let stop_api = CancellationToken::new();
    let admin = Arc::new(Admin::new(Arc::clone(&node), Arc::clone(&secrets.keyring), stop_api.clone()));
    let stopping = Arc::clone(&services);
    let api = ApiServices { services, cluster: admin, audit: audit.clone() };
    let keyring = Arc::clone(&secrets.keyring);
    // The listeners accept already. Scripts take the first line of the output for this one, also if the audit log goes there.
    announcement.print(matches!(node.membership_state(), MembershipState::Member(_)));
    if let Some(audit) = &audit {
        audit.start(Some(data_dir.as_path()));
        audit.write_credentials(secrets.credentials());
    }
    let api_server = tokio::spawn(quorate_api::serve(listeners, api, keyring, requests, stop_api.clone()));

    let fault = tokio::select! {
        () = drained(&shutdown.of_node, &stopping, shutdown_delay) => None,
        () = shutdown.of_all.cancelled() => None,
        reason = faulted(&node) => Some(ServeError::Faulted(reason)),
        error = formation::enroll(&node) => Some(not_a_member(error)),
        never = node.last_hour().record() => match never {},
        never = observe(&node) => match never {},
        never = watch_keys(&node, &stopping, &secrets.keyring) => match never {},
        never = suspension_ends::record(&node, audit.as_deref()) => match never {},
        never = secrets.keep_current(reload_timer, audit.as_deref()) => match never {},
    };
    if fault.is_none() {
        tokio::select! {
            biased;
            () = shutdown.of_all.cancelled() => {}
            () = hand_over(&node) => {}
        }
    }
    // Clients are stopped first, then the listener for the other nodes, then the replica: each caller gets an answer or
    // no connection. A call to a stopped replica would be an error in two logs, though nothing is wrong.
    stopping.stop();
    stop_api.cancel();
    let api_ended = api_server.await;
    secrets.keyring.save_uses();
    if let Some(audit) = &audit {
        let fault = fault.as_ref().map(ToString::to_string);
        audit.stop(fault.as_deref()).await;
    }
    // While appends still arrive: from then on, this node would hold up revocations, and as a holder of a read lease all writes.
    if let MembershipState::Member(member) = node.membership_state() {
        tokio::join!(member.replica.points().report_stop(), member.replica.read_leases().resign());
    }
    stop_peers.cancel();
    let peers_ended = tokio::time::timeout(PEER_SHUTDOWN_TIMEOUT, peer_server).await.unwrap_or(Ok(Ok(())));
    if let MembershipState::Member(member) = node.membership_state()
        && tokio::time::timeout(REPLICA_SHUTDOWN_TIMEOUT, member.replica.shutdown()).await.is_err()
    {
        tracing::warn!("the replica did not stop in time; all acknowledged writes are on disk");
    }
    if let Some(trail) = trail {
        trail.finish().await;
    }
    if let Some(fault) = fault {
        return Err(fault);
    }
    ended("client", api_ended)?;
    ended("peer", peers_ended)
}

fn not_a_member(error: LifecycleError) -> ServeError {
    match error {
        LifecycleError::Identity(error) => ServeError::DataDir(error),
        LifecycleError::Replica(error) => ServeError::Replica(error),
    }
}

/// Waits for the request to stop, and then gives load balancers `delay` to notice that the node is not ready.
async fn drained(stop: &CancellationToken, services: &Services, delay: Duration) {
    stop.cancelled().await;
    if !delay.is_zero() {
        services.drain();
        tracing::info!(?delay, "this node reports that it is not ready, and stops after the delay");
        tokio::time::sleep(delay).await;
    }
}

/// Lets another node lead before a planned stop, so that the others need no election.
async fn hand_over(node: &Node) {
    let MembershipState::Member(member) = node.membership_state() else { return };
    match tokio::time::timeout(LEADER_TRANSFER_TIMEOUT, member.replica.hand_over()).await {
        Ok(Ok(Some(leader))) => {
            tracing::info!(leader = leader.0, "another node leads, so this one can stop");
            tokio::time::sleep(HANDOVER_GRACE).await;
        }
        Ok(Ok(None)) => {}
        Ok(Err(error)) => tracing::warn!(%error, "this node stops while it leads; the others will elect a new leader"),
        Err(_) => {
            tracing::warn!(
                "no other node leads after {LEADER_TRANSFER_TIMEOUT:?}; this node stops, and the others will elect a leader"
            )
        }
    }
}

/// Waits for a fault of the replica; for ever if the node is not a member, or if its replica stops on request.
async fn faulted(node: &Node) -> ReplicaError {
    match node.membership().await.replica.failed().await {
        Some(reason) => reason,
        None => std::future::pending().await,
    }
}

fn ended<E: std::fmt::Display>(
    name: &'static str,
    outcome: Result<Result<(), E>, tokio::task::JoinError>,
) -> Result<(), ServeError> {
    match outcome {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(ServeError::Server(name, error.to_string())),
        Err(error) => Err(ServeError::Server(name, error.to_string())),
    }
}
