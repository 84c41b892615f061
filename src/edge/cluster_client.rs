//! An edge's client for the cluster: holds the nodes' addresses and the credentials, chooses a healthy node to
//! replicate from, and sends read-only calls to any node that responds.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_client::internal::{Attempt, CallError, CallKind, Failover, Health, Probing, Timeout};
use quorate_io::{ClientTls, GrpcEndpoint, http2_limits};
use quorate_wire::metadata;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

/// How long one node may take to answer for its health before the next one is asked, too.
const NEXT_NODE_AFTER: Duration = Duration::from_millis(200);
/// How long all nodes together may take.
const ANY_NODE_WITHIN: Duration = Duration::from_secs(2);
/// The flow-control window of a relayed list is the most that arrives in one round trip, but also what the edge holds if nobody
/// reads the list. So only [`LARGE_WINDOWS`] lists at a time get this window.
const LARGE_WINDOW_BYTES: u32 = 2 << 20;
const LARGE_WINDOWS: usize = 16;

/// The addresses and credentials for a cluster.
#[derive(Clone)]
pub struct ClusterEndpoints {
    /// Its nodes, or some of them.
    pub nodes: Vec<Endpoint>,
    /// `Bearer KEY`, if a key is needed.
    pub authorization: Option<MetadataValue<Ascii>>,
    /// The store, by name or id; `None` for the one that the key is bound to, or else the default store.
    pub store: Option<MetadataValue<Ascii>>,
}

/// Hides the key, so that it never reaches a log.
impl std::fmt::Debug for ClusterEndpoints {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterEndpoints")
            .field("nodes", &self.nodes)
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}

impl ClusterEndpoints {
    /// A request with the key and the store.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        if let Some(authorization) = &self.authorization {
            metadata.insert("authorization", authorization.clone());
        }
        if let Some(store) = &self.store {
            metadata.insert(metadata::STORE, store.clone());
        }
        request
    }
}

/// Who determines how fast a node's answer is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    /// The edge reads the whole answer at once.
    Edge,
    /// The edge relays a list as fast as its client reads, which may be never.
    Client { has_large_window: bool },
}

/// Makes single calls. Connections are opened when they are needed, and kept.
pub(crate) struct ClusterClient {
    pub(crate) endpoints: ClusterEndpoints,
    pub(crate) tls: Option<ClientTls>,
    failover: Failover,
    /// For [`Pace::Client`]. On connections of their own, unread lists use up no stream that a check needs.
    relayed_lists: Failover,
    /// The same with [`LARGE_WINDOW_BYTES`]: all streams of a connection have the same window.
    large_window_lists: Failover,
    large_windows: Arc<Semaphore>,
}

impl ClusterClient {
    /// `endpoints` must have a node.
    pub(crate) fn new(endpoints: ClusterEndpoints, tls: Option<ClientTls>) -> Self {
        let connect = |configure: fn(Endpoint) -> Endpoint| {
            let with_tls = |node: &Endpoint| GrpcEndpoint { endpoint: configure(node.clone()), tls: tls.clone() };
            let nodes = endpoints.nodes.iter().map(|node| (node.uri().to_string(), with_tls(node))).collect();
            // Each call brings its own time limit.
            let failover = Failover::with_probing(nodes, Timeout::Streams, Probing::Eager);
            failover.expect("an edge without nodes does not start")
        };
        let failover = connect(|node| node);
        let relayed_lists = connect(|node| node.initial_stream_window_size(http2_limits::STREAM_WINDOW_BYTES));
        let large_window_lists = connect(|node| node.initial_stream_window_size(LARGE_WINDOW_BYTES));
        let large_windows = Arc::new(Semaphore::new(LARGE_WINDOWS));
        Self { endpoints, tls, failover, relayed_lists, large_window_lists, large_windows }
    }

    /// The pace of one more relayed list, and the permit for its large window, to be kept as long as the node's stream.
    pub(crate) fn relay_pace(&self) -> (Pace, Option<OwnedSemaphorePermit>) {
        let permit = Arc::clone(&self.large_windows).try_acquire_owned().ok();
        (Pace::Client { has_large_window: permit.is_some() }, permit)
    }

    /// Calls the nodes in turn until one responds, all within `time_limit`. Only for calls that change nothing.
    pub(crate) async fn read<T: Clone, A>(
        &self,
        message: T,
        time_limit: Duration,
        call: impl Fn(Channel, Request<T>) -> BoxFuture<'static, Result<Response<A>, Status>>,
    ) -> Result<A, Status> {
        self.read_at(Pace::Edge, message, time_limit, call).await
    }

    /// Like [`Self::read`], for an answer that is read at this pace.
    pub(crate) async fn read_at<T: Clone, A>(
        &self,
        pace: Pace,
        message: T,
        time_limit: Duration,
        call: impl Fn(Channel, Request<T>) -> BoxFuture<'static, Result<Response<A>, Status>>,
    ) -> Result<A, Status> {
        let failover = match pace {
            Pace::Edge => &self.failover,
            Pace::Client { has_large_window: false } => &self.relayed_lists,
            Pace::Client { has_large_window: true } => &self.large_window_lists,
        };
        let send = |attempt: Attempt| {
            let mut request = self.endpoints.request(message.clone());
            request.set_timeout(attempt.timeout);
            call(attempt.channel, request)
        };
        let response = failover.call_within(Timeout::Total(time_limit), CallKind::Read, send).await;
        response.map(Response::into_inner).map_err(CallError::into_status)
    }

    /// The node to follow: the first that is well, beginning with `first`; else one that answers; else `first`. A frozen
    /// node still accepts connections, and an edge has no time to wait for it while its lease runs out.
    pub(crate) async fn healthy(&self, first: usize) -> usize {
        let count = self.endpoints.nodes.len();
        if count == 1 {
            return first;
        }
        let mut next = 0;
        let mut asked = FuturesUnordered::new();
        let mut fallback = None;
        let search = async {
            while next < count || !asked.is_empty() {
                let is_asking = !asked.is_empty();
                tokio::select! {
                    biased;
                    Some((at, health)) = asked.next() => match health {
                        Health::Serving => return Some(at),
                        Health::NotServing => fallback = fallback.or(Some(at)),
                        Health::Unreachable => {}
                    },
                    () = sleep(if is_asking { NEXT_NODE_AFTER } else { Duration::ZERO }), if next < count => {
                        let at = (first + next) % count;
                        asked.push(async move { (at, self.failover.health(at).await) });
                        next += 1;
                    }
                }
            }
            None
        };
        let found = timeout(ANY_NODE_WITHIN, search).await.ok().flatten();
        found.or(fallback).unwrap_or(first)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_wire::quorate::v1::ListPointsRequest;
    use quorate_wire::quorate::v1::edge_service_client::EdgeServiceClient;
    use tokio::time::Instant;
    use tonic::Code;

    use super::*;
    use crate::testing::{Node, frozen};

    #[tokio::test]
    async fn further_lists_get_a_small_window_until_a_large_one_is_free() {
        let client = ClusterClient::new(Node::start().await.endpoints, None);
        let mut lists: Vec<_> = (0..LARGE_WINDOWS).map(|_| client.relay_pace()).collect();
        assert!(lists.iter().all(|(pace, _)| *pace == Pace::Client { has_large_window: true }));
        assert_eq!(client.relay_pace().0, Pace::Client { has_large_window: false });
        lists.pop();
        assert_eq!(client.relay_pace().0, Pace::Client { has_large_window: true });
    }

    #[tokio::test]
    async fn a_frozen_node_is_left_for_one_that_answers() {
        let node = Node::start().await;
        let (_listener, endpoint) = frozen().await;
        let nodes = vec![endpoint, node.endpoints.nodes[0].clone()];
        let client = ClusterClient::new(ClusterEndpoints { nodes, ..node.endpoints.clone() }, None);
        let begun = Instant::now();
        assert_eq!([client.healthy(0).await, client.healthy(1).await], [1, 1]);
        assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());

        // The simulated node does not know the call, which is an answer.
        let list = || {
            client.read(ListPointsRequest::default(), Duration::from_secs(3), |channel, request| {
                async move { EdgeServiceClient::new(channel).list_points(request).await }.boxed()
            })
        };
        assert_eq!(list().await.expect_err("it is unknown").code(), Code::Unimplemented);
        assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
    }
}
