//! Checks that the replica of a downstream edge (one that replicates from this edge) has not diverged from the cluster,
//! by the hash of the log up to the replica's index. If this edge does not know the hash at that index, it asks
//! its *source*: the node or edge that it replicates from.

use std::time::Duration;

use futures::FutureExt as _;
use quorate_convert::from_questions;
use quorate_wire::quorate::v1::edge_service_client::EdgeServiceClient;
use quorate_wire::quorate::v1::follow_request::Message as FollowerMessage;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{FollowRequest, FollowScope, HeldState};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Response;

use crate::shared::Shared;

/// The time limit for the source's answer. The follower waits for five seconds in all.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a state comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    /// From the cluster's history, as far as the cluster and the follower keep hashes.
    Shared,
    /// From a history that the cluster does not have.
    Lost,
    Unknown,
}

/// The history of `held`, which has the lineage of this edge.
pub(super) async fn history_of(shared: &Shared, held: HeldState) -> History {
    let (newest, own) = {
        let backlog = shared.downstream.backlog();
        (backlog.newest(), backlog.history_hash(held.index))
    };
    let Some((newest, _)) = newest else { return History::Unknown };
    match (held.history_hash, own) {
        _ if newest.history_hash == 0 => History::Shared,
        (None, _) if held.index <= newest.revision().index() => History::Shared,
        (Some(hash), Some(own)) if hash == own => History::Shared,
        (Some(_), Some(_)) => History::Lost,
        (_, _) => ask_source(shared, held).await,
    }
}

/// Begins a stream from `held`, and reads how the source takes it.
async fn ask_source(shared: &Shared, held: HeldState) -> History {
    let questions = from_questions(&shared.settings.questions);
    let scope = FollowScope { questions, held: Some(held), knows_suspensions: true, knows_additions: true };
    let first = FollowRequest { message: Some(FollowerMessage::Scope(scope)) };
    let asked = shared.cluster.read(first, ANSWER_TIMEOUT, |channel, request| {
        async move {
            // The stream ends with this sender.
            let (sender, receiver) = mpsc::channel(1);
            let request = request.map(|first| {
                sender.try_send(first).expect("a new channel has room");
                ReceiverStream::new(receiver)
            });
            let mut answers = EdgeServiceClient::new(channel).follow(request).await?.into_inner();
            let first = answers.message().await?.and_then(|answer| answer.message);
            if matches!(first, Some(Message::Following(following)) if following.continues) {
                return Ok(Response::new(History::Shared));
            }
            let second = answers.message().await?.and_then(|answer| answer.message);
            let is_lost = matches!(second, Some(Message::Fenced(fenced)) if fenced.discard);
            Ok(Response::new(if is_lost { History::Lost } else { History::Unknown }))
        }
        .boxed()
    });
    asked.await.unwrap_or(History::Unknown)
}
