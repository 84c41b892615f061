//! Opens the streams of a [`Client`]'s watch, and ends those that are dead.
//!
//! A frozen node keeps its streams open, and looks like a cluster without changes. The client's connections send no pings, so
//! the node of a quiet stream is probed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use http::HeaderMap;
use quorate_wire::authzed::v1::watch_service_client::WatchServiceClient;
use quorate_wire::authzed::v1::{WatchResponse, ZedToken};
use quorate_wire::quorate::v1::GetFloorsRequest;
use quorate_wire::quorate::v1::consistency_service_client::ConsistencyServiceClient;
use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};

use crate::client::{Client, MAX_RESPONSE_BYTES};
use crate::error::{Error, ErrorKind};
use crate::internal::{
    Attempt, CallError, CallKind, DEFAULT_TIMEOUT, Health, MAX_SILENCE, MAX_TIMEOUT, NodeChannel, OpenWatch,
    ServingNode, WatchAttempt, WatchError,
};

/// How long a stream may be quiet before each probe of its node, and how long the probe may take.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// A node repeats its checkpoint every 20 seconds. After this many probes without one, the stream itself is dead.
const MAX_PROBES: usize = 9;
/// After this many streams in a row have timed out without a message, the next change is probably too large for the link.
const MAX_FRUITLESS_STREAMS: usize = 2;

/// The streams of one watch.
#[derive(Clone)]
pub(crate) struct WatchStreams {
    client: Client,
    /// How many streams in a row have timed out without a message, although the cluster had a change for them.
    fruitless_streams: Arc<AtomicUsize>,
}

impl WatchStreams {
    pub(crate) fn new(client: &Client) -> Self {
        Self { client: client.with_timeout(DEFAULT_TIMEOUT), fruitless_streams: Arc::default() }
    }

    pub(crate) async fn open(self, watch: WatchAttempt) -> Result<OpenWatch, CallError> {
        let mut metadata = self.client.metadata.clone();
        let headers: &mut HeaderMap = metadata.as_mut();
        headers.extend(watch.metadata.into_headers());
        let send = |attempt: Attempt| {
            // The time limit is for the beginning of the stream, and must not end it.
            let channel = Attempt { timeout: MAX_TIMEOUT, ..attempt }.channel(metadata.clone());
            let mut node = WatchServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
            let request = watch.request.clone();
            async move { node.watch(request).await }
        };
        let nodes = &self.client.nodes;
        let responses = nodes.call(CallKind::Read, DEFAULT_TIMEOUT.min(watch.timeout), send).await?.into_inner();
        let node = nodes.serving();
        let start = watch.request.optional_start_cursor;
        let stream = ProbedStream { responses, node: node.clone(), start, has_delivered: false, streams: self };
        let receive = |stream: Option<ProbedStream>| async move { Some(stream?.receive().await) };
        Ok(OpenWatch { messages: futures::stream::unfold(Some(stream), receive).boxed(), node })
    }

    /// Whether a stream that has timed out had anything to deliver. The stream of a frozen node times out in a quiet cluster too.
    async fn has_missed_a_change(&self, start: Option<ZedToken>) -> bool {
        // On the stream's connection, the answer would wait behind a large change. After this time, a silent connection is replaced.
        sleep(MAX_SILENCE).await;
        // The cluster's zookie is fully consistent, so if it differs, it is newer.
        current_zookie(&self.client).await.is_ok_and(|token| Some(ZedToken { token }) != start)
    }
}

/// The zookie of the cluster's latest state.
pub(crate) async fn current_zookie(client: &Client) -> Result<String, Error> {
    let send = |channel: NodeChannel| async move {
        ConsistencyServiceClient::new(channel).get_floors(GetFloorsRequest {}).await
    };
    let zookie = client.read(&[], send).await?.read_at.map(|zookie| zookie.token);
    zookie.ok_or_else(|| Error::new(ErrorKind::Internal, "the answer has no zookie"))
}

/// One call of `Watch` that a node has accepted.
struct ProbedStream {
    responses: Streaming<WatchResponse>,
    node: ServingNode,
    start: Option<ZedToken>,
    has_delivered: bool,
    streams: WatchStreams,
}

/// The next message with the rest of the stream, or the error that ends the stream.
type Received = (Result<WatchResponse, WatchError>, Option<ProbedStream>);

impl ProbedStream {
    async fn receive(mut self) -> Received {
        let fruitless_streams = Arc::clone(&self.streams.fruitless_streams);
        let earlier = fruitless_streams.swap(0, Ordering::Relaxed);
        let (status, has_timed_out) = tokio::select! {
            biased;
            response = self.responses.message() => match response {
                Ok(Some(response)) => return (Ok(response), Some(Self { has_delivered: true, ..self })),
                Ok(None) => (Status::unavailable("the node has ended the watch"), false),
                Err(status) => (status, false),
            },
            fault = wait_for_fault(&self.node) => {
                self.node.pass_over(fault.cause());
                (Status::unavailable(fault.cause()), fault != NodeFault::NotServing)
            }
        };
        drop(self.responses);
        if has_timed_out && !self.has_delivered && self.streams.has_missed_a_change(self.start).await {
            if earlier + 1 >= MAX_FRUITLESS_STREAMS {
                return (Err(WatchError::ChangeTooLarge), None);
            }
            fruitless_streams.store(earlier + 1, Ordering::Relaxed);
        }
        (Err(CallError::in_stream(status).into()), None)
    }
}

/// Why the node of a quiet stream is left.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeFault {
    NotServing,
    Silent,
    NoCheckpoints,
}

impl NodeFault {
    fn cause(self) -> &'static str {
        match self {
            Self::NotServing => "the node of the watch is unreachable, or not ready",
            Self::Silent => "the node of the watch is silent",
            Self::NoCheckpoints => "the watch gets no checkpoints",
        }
    }
}

async fn wait_for_fault(node: &ServingNode) -> NodeFault {
    for _ in 0..MAX_PROBES {
        sleep(PROBE_INTERVAL).await;
        match timeout(PROBE_INTERVAL, node.health()).await {
            Ok(Health::Serving) => {}
            Ok(Health::NotServing | Health::Unreachable) => return NodeFault::NotServing,
            Err(_) => return NodeFault::Silent,
        }
    }
    NodeFault::NoCheckpoints
}
