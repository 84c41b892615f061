//! Runs the gRPC server that the other nodes of the cluster call, with its limits on connections and streams. Without TLS or
//! `peer.plaintext`, the server listens on loopback, and accepts only processes of the node's own Unix user.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};
use std::{io, iter};

use futures::{FutureExt as _, StreamExt as _, stream};
use quorate_api::proving_nodes;
use quorate_raft::PeerServer;
use quorate_runtime::log_warn;
use quorate_runtime::security::{Connection, ConnectionLimits, Listener};
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

use super::socket_owner::socket_owners;

/// Each other node has one connection for each purpose, a dozen at most.
pub(super) const CONNECTIONS: ConnectionLimits = ConnectionLimits { max_total: 1_024, max_per_address: None };
/// Limit of simultaneous calls on one connection.
const STREAMS_PER_CONNECTION: u32 = 4_096;
/// Size limit for all headers of a call.
const HEADER_BYTES: u32 = 16 << 10;
/// Interval of pings, and time limit for the answer. The answer waits behind the data that the other node sends, which
/// takes long over a narrow link. A lost node occupies a connection until then, and nothing else.
const PING_EVERY: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(60);
/// As for clients: a connection with more reset streams ends.
const PENDING_RESETS: usize = 4 * STREAMS_PER_CONNECTION as usize;
const LOCAL_RESETS: usize = 1_024;
/// The least time between two warnings about refused processes. A refused node connects again at once.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Serves until `stop`.
pub(super) async fn serve(
    listener: Listener,
    requires_same_user: bool,
    peers: PeerServer,
    stop: CancellationToken,
) -> Result<(), String> {
    let router = Server::builder()
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
        .max_concurrent_streams(STREAMS_PER_CONNECTION)
        .http2_max_header_list_size(HEADER_BYTES)
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS))
        .http2_max_local_error_reset_streams(Some(LOCAL_RESETS))
        .http2_keepalive_interval(Some(PING_EVERY))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .layer(proving_nodes())
        .add_service(peers.clone().into_service());
    let stop = async move {
        stop.cancelled().await;
        peers.end_streams();
    };
    let connections = if requires_same_user {
        let filter = SameUser { listener, admitted: VecDeque::new(), warned_at: None };
        stream::unfold(filter, |mut filter| async move { Some((Ok::<_, io::Error>(filter.accept().await?), filter)) })
            .boxed()
    } else {
        listener.into_stream().boxed()
    };
    router.serve_with_incoming_shutdown(connections, stop).await.map_err(|error| error.to_string())
}

/// A listener that closes the connections of other Unix users before anything is read.
struct SameUser {
    listener: Listener,
    /// The connections of the node's own user that the server has not taken yet.
    admitted: VecDeque<Connection>,
    warned_at: Option<Instant>,
}

impl SameUser {
    async fn accept(&mut self) -> Option<Connection> {
        while self.admitted.is_empty() {
            // One lookup for all that wait: with one for each, a crowd of connections would hold up the other nodes.
            let mut waiting = vec![self.listener.accept().await?];
            waiting.extend(iter::from_fn(|| self.listener.accept().now_or_never()?).take(CONNECTIONS.max_total));
            let own = self.listener.address();
            let callers: Vec<SocketAddr> = waiting.iter().map(|connection| connection.handle().from()).collect();
            let owners = tokio::task::spawn_blocking(move || owners(own, &callers)).await.ok()?;
            for (position, connection) in waiting.into_iter().enumerate() {
                let from = connection.handle().from();
                match owners.as_ref().map(|(ours, theirs)| (*ours, theirs[position])) {
                    Ok((Some(ours), Some(theirs))) if ours == theirs => self.admitted.push_back(connection),
                    Ok((Some(_), Some(theirs))) => {
                        self.warn(from, &format!("it comes from another Unix user, with the id {theirs}"));
                    }
                    // The process has closed the connection already, as a probe does.
                    Ok((Some(_), None)) => {}
                    Ok((None, _)) => self.warn(from, "this system does not tell its Unix user"),
                    Err(error) => self.warn(from, &format!("this system does not tell its Unix user: {error}")),
                }
            }
        }
        self.admitted.pop_front()
    }

    fn warn(&mut self, from: SocketAddr, reason: &str) {
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            log_warn!(%from, %reason, "a connection to the peer port was refused; to accept it, set up peer TLS or peer.plaintext");
            self.warned_at = Some(Instant::now());
        }
    }
}

/// The users of the listener at `own`, and of the processes that have connected to it from the addresses `callers`.
fn owners(own: SocketAddr, callers: &[SocketAddr]) -> io::Result<(Option<u32>, Vec<Option<u32>>)> {
    let unspecified =
        if own.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { IpAddr::from(Ipv6Addr::UNSPECIFIED) };
    let mut sockets: Vec<_> = callers.iter().map(|from| (*from, own)).collect();
    sockets.push((own, SocketAddr::new(unspecified, 0)));
    let mut owners = socket_owners(&sockets)?;
    Ok((owners.pop().flatten(), owners))
}
