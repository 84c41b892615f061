//! Runs the gRPC server that the other nodes of the cluster call, with its limits on connections and streams.

use std::time::Duration;

use quorate_api::proving_nodes;
use quorate_raft::PeerServer;
use quorate_runtime::security::{ConnectionLimits, Listener};
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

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

/// Serves until `stop`.
pub(super) async fn serve(listener: Listener, peers: PeerServer, stop: CancellationToken) -> Result<(), String> {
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
    router.serve_with_incoming_shutdown(listener.into_stream(), stop).await.map_err(|error| error.to_string())
}
