//! Sends a command's write so that it waits until every node and edge enforces it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_client::internal::{Timeout, ask_to_await_revocations};
use quorate_wire::metadata;
use quorate_wire::quorate::v1::WaitEnforcedRequest;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Response, Status};

use super::calls::Connection;
use super::node_client::NodeClient;
use crate::call_error::{CallError, CallKind};

/// The writes that wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitFor {
    /// Those that can take access away, as the node decides.
    Revocations,
    AllWrites,
}

/// How the writes of a connection wait.
#[derive(Debug, Clone)]
pub(super) struct AwaitedWrites {
    pub(super) wait_for: WaitFor,
    /// The time limit of a write that waits; `None` if the user has set one.
    pub(super) timeout: Option<Duration>,
    /// The metadata of the last answer, shared with the code that reads it later.
    pub(super) answer: Arc<Mutex<Option<MetadataMap>>>,
}

impl Connection {
    /// Makes a write with this `metadata`, and keeps the metadata of the answer if the write was asked to wait.
    pub(super) async fn send_awaited<T, F, Answer>(
        &self,
        awaited: &AwaitedWrites,
        kind: CallKind,
        mut metadata: MetadataMap,
        call: &F,
    ) -> Result<Response<T>, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        match awaited.wait_for {
            WaitFor::Revocations => ask_to_await_revocations(&mut metadata),
            WaitFor::AllWrites if self.may_wait_afterwards().await? => {}
            WaitFor::AllWrites => _ = metadata.insert(metadata::AWAIT, MetadataValue::from_static("required")),
        }
        let waits = metadata.contains_key(metadata::AWAIT);
        let send = |attempt| self.attempt(attempt, &metadata, call);
        let response = match awaited.timeout.filter(|_| waits).map(Timeout::PerAttempt) {
            None => self.failover.call(kind, send).await,
            // A node that cannot store the write is left after the ordinary time.
            Some(timeout) if kind == CallKind::KeyedWrite => match self.failover.call(kind, &send).await {
                Err(stored) if stored.is_not_enforced() => {
                    let again = self.failover.call_within(timeout, kind, &send).await;
                    again.map_err(|later| if later.is_not_enforced() { later } else { stored })
                }
                answer => answer,
            },
            Some(timeout) => self.failover.call_within(timeout, kind, send).await,
        }?;
        if waits {
            *awaited.answer.lock() = Some(response.metadata().clone());
        }
        Ok(response)
    }

    /// Whether the key may wait for a write in a call of its own, which a key that is limited to some calls may not. Then the
    /// command can say at once that the write is done. A request without a zookie is invalid only for a key that may.
    fn may_wait_afterwards(&self) -> BoxFuture<'_, Result<bool, CallError>> {
        Box::pin(async move {
            let call =
                |node: NodeClient| async move { node.edges().wait_enforced(WaitEnforcedRequest::default()).await };
            match self.failover.call(CallKind::Read, |attempt| self.attempt(attempt, &self.metadata, &call)).await {
                Err(error) if error.reached_no_server() => Err(error),
                answer => Ok(answer.is_err_and(|error| error.code() == Code::InvalidArgument)),
            }
        })
    }
}
