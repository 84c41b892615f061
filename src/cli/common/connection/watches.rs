//! Opens the streams of a command's watch. The connection's pings notice a frozen node.

use quorate_client::internal::{OpenWatch, ServingNode, WatchAttempt, WatchEvents, WatchOptions, resuming_watch};
use quorate_wire::authzed::v1::WatchResponse;
use tonic::{Request, Response, Status, Streaming};

use super::calls::Connection;
use super::node_client::NodeClient;
use super::streams::begun;
use crate::call_error::CallError;

impl Connection {
    /// The node that has accepted the last stream.
    pub fn serving(&self) -> ServingNode {
        self.failover.serving()
    }

    /// Watches a Quorate cluster, at whichever node serves the watch.
    pub fn watch(&self, options: WatchOptions) -> WatchEvents {
        let cluster = self.clone();
        resuming_watch(options, move |attempt| {
            let cluster = cluster.clone();
            Box::pin(async move {
                let responses = cluster.read(|node| begun(call_watch(node, &attempt))).await?;
                Ok(OpenWatch::new(responses, cluster.serving()))
            })
        })
    }

    /// Opens one stream at any server. SpiceDB may accept a stream only with the first change, so there is no time limit.
    pub async fn open_watch(&self, attempt: WatchAttempt) -> Result<OpenWatch, CallError> {
        let responses = self.read(|node| call_watch(node, &attempt)).await?;
        Ok(OpenWatch::new(responses, self.serving()))
    }
}

fn call_watch(
    node: NodeClient,
    attempt: &WatchAttempt,
) -> impl Future<Output = Result<Response<Streaming<WatchResponse>>, Status>> + use<> {
    let mut request = Request::new(attempt.request.clone());
    *request.metadata_mut() = attempt.metadata.clone();
    async move { node.watches().watch(request).await }
}
