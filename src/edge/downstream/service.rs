//! `quorate.v1.EdgeService` on an edge: lets other edges replicate from this edge as they would from a node, if their
//! keys allow it.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use http::HeaderMap;
use quorate_convert::{AdditionWindow, require_supported_point, to_questions, to_status};
use quorate_core::model::{Error, ErrorCode};
use quorate_core::schema::PointLimits;
use quorate_io::detach_stream;
use quorate_wire::CallMessage;
use quorate_wire::metadata;
use quorate_wire::quorate::v1::edge_service_client::EdgeServiceClient;
use quorate_wire::quorate::v1::edge_service_server::EdgeService;
use quorate_wire::quorate::v1::follow_request::Message as FollowerMessage;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{
    DigestScopeRequest, DigestScopeResponse, Fenced, FollowRequest, FollowResponse, ListPointsRequest,
    ListPointsResponse, RemovePointRequest, RemovePointResponse, SetPointModeRequest, SetPointModeResponse,
    WaitEnforcedRequest, WaitEnforcedResponse,
};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::stream::{ConfirmationReceiver, FollowedScope, StateSender, StreamStart};
use crate::clock;
use crate::divergence::DIGEST_TIMEOUT;
use crate::server::{binding_for, check_metadata};
use crate::shared::Shared;

/// The most messages that wait for the reader.
const MESSAGES_AHEAD: usize = 16;
/// The time limit for the first message of a connection.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for the last message to a slow reader.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves other edges.
pub(crate) struct DownstreamService {
    pub(crate) shared: Arc<Shared>,
}

fn refused(code: ErrorCode, message: &str) -> Status {
    to_status(Error::new(code, message))
}

fn refuse_node_call<T>() -> Result<T, Status> {
    Err(refused(ErrorCode::Unsupported, "edges do not support this call; send it to a node of the cluster"))
}

impl DownstreamService {
    /// Checks the metadata of a request, and that the binding of its key admits this call of the service.
    fn require(&self, headers: &HeaderMap, call: &str) -> Result<(), Status> {
        const ELSEWHERE: &str = "this edge follows another store, or was started without --store";
        if headers.get(metadata::STORE).is_some_and(|store| !self.shared.follows(store.as_bytes())) {
            return Err(refused(ErrorCode::InvalidArgument, ELSEWHERE));
        }
        check_metadata(&self.shared, headers, &[]).map_err(to_status)?;
        binding_for(&format!("quorate.v1.EdgeService/{call}")).map(drop).map_err(to_status)
    }

    /// The limits of the request's key, if it may make this call of the service as a follower.
    fn key_limits<T>(&self, request: &Request<T>, call: &str) -> Result<PointLimits, Status> {
        const MESSAGE: &str = "the call was not admitted as that of a follower; this is a bug";
        self.require(request.metadata().as_ref(), call)?;
        request.extensions().get::<PointLimits>().cloned().ok_or_else(|| refused(ErrorCode::Internal, MESSAGE))
    }
}

impl EdgeService for DownstreamService {
    type FollowStream = BoxStream<'static, Result<FollowResponse, Status>>;

    async fn follow(&self, request: Request<Streaming<FollowRequest>>) -> Result<Response<Self::FollowStream>, Status> {
        const SCOPE_FIRST: &str = "the first message of an enforcement point must be its scope";
        const STOPPING: &str = "this edge is stopping; continue at another one, from the last confirmed state";
        const WRONG: &str = "the edge above has discarded what it has sent; load everything again";
        let key_limits = self.key_limits(&request, "Follow")?;
        let (headers, _, mut requests) = request.into_parts();
        let first = timeout(FIRST_MESSAGE_TIMEOUT, requests.message())
            .await
            .map_err(|_| Status::deadline_exceeded(SCOPE_FIRST))??;
        let Some(FollowerMessage::Scope(scope)) = first.and_then(|first| first.message) else {
            return Err(refused(ErrorCode::InvalidArgument, SCOPE_FIRST));
        };
        require_supported_point(&headers, &scope).map_err(to_status)?;
        let questions = to_questions(self.shared.language(), scope.questions).map_err(to_status)?;
        key_limits.check(&questions).map_err(to_status)?;
        let window = scope.knows_additions.then(|| watch::Sender::new(AdditionWindow::default()));
        let follow = FollowedScope { questions: questions.into(), key_limits, window };
        let shared = Arc::clone(&self.shared);
        let mut discarded = self.shared.downstream.discarded.subscribe();
        let discards = *discarded.borrow_and_update();
        let begin = StreamStart::find(&shared, &follow, scope.held).await?;
        let (answers, responses) = mpsc::channel(MESSAGES_AHEAD);
        tokio::spawn(async move {
            let sender = StateSender::run(Arc::clone(&shared), Arc::clone(&follow.questions), answers.clone(), begin);
            let listener = ConfirmationReceiver {
                shared: Arc::clone(&shared),
                follow,
                answers: answers.clone(),
                registered: None,
            };
            let mut ended = tokio::select! {
                () = shared.stop.cancelled() => Err(refused(ErrorCode::Unavailable, STOPPING)),
                _ = discarded.changed() => Ok(()),
                () = answers.closed() => Ok(()),
                ended = listener.run(requests) => ended,
                ended = sender => ended,
            };
            if *discarded.borrow() != discards {
                let fenced = Message::Fenced(Fenced { reason: WRONG.to_owned(), discard: true });
                // An edge that does not receive this loses its lease soon.
                let _ = timeout(LAST_MESSAGE_TIMEOUT, answers.send(Ok(FollowResponse { message: Some(fenced) }))).await;
                ended = Err(refused(ErrorCode::Unavailable, WRONG));
            }
            if let Err(status) = ended {
                // A client that has disconnected needs no reason.
                let _ = timeout(LAST_MESSAGE_TIMEOUT, answers.send(Err(status))).await;
            }
            shared.downstream.heard.notify_one();
        });
        Ok(detach_stream(Response::new(ReceiverStream::new(responses).boxed()), CallMessage::into_bytes))
    }

    async fn list_points(&self, request: Request<ListPointsRequest>) -> Result<Response<ListPointsResponse>, Status> {
        self.require(request.metadata().as_ref(), "ListPoints")?;
        let points = self.shared.downstream.registry().list(clock::now());
        let state = self.shared.state.load_full();
        let modes = state.as_ref().and_then(|state| state.sent_modes.clone()).unwrap_or_default().modes;
        let index = state.map_or(0, |state| state.revision().index());
        Ok(Response::new(ListPointsResponse { points, index, modes }))
    }

    async fn digest_scope(
        &self,
        request: Request<DigestScopeRequest>,
    ) -> Result<Response<DigestScopeResponse>, Status> {
        let key_limits = self.key_limits(&request, "DigestScope")?;
        let request = request.into_inner();
        let questions = to_questions(self.shared.language(), request.questions.clone()).map_err(to_status)?;
        key_limits.check(&questions).map_err(to_status)?;
        let ask = self.shared.cluster.read(request, DIGEST_TIMEOUT, |channel, request| {
            async move { EdgeServiceClient::new(channel).digest_scope(request).await }.boxed()
        });
        Ok(Response::new(ask.await?))
    }

    async fn remove_point(&self, _: Request<RemovePointRequest>) -> Result<Response<RemovePointResponse>, Status> {
        refuse_node_call()
    }

    async fn set_point_mode(&self, _: Request<SetPointModeRequest>) -> Result<Response<SetPointModeResponse>, Status> {
        refuse_node_call()
    }

    async fn wait_enforced(&self, _: Request<WaitEnforcedRequest>) -> Result<Response<WaitEnforcedResponse>, Status> {
        refuse_node_call()
    }
}
