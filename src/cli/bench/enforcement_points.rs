//! Simulates enforcement points (processes, such as edges, that answer checks and that writes can wait for), so that
//! `quorate bench` can measure awaited writes. Like an edge, each simulated point has its own connection, receives
//! changes, confirms them and renews its lease. It answers no checks, and so costs little else.

use std::convert::Infallible;
use std::time::Duration;

use quorate_cli_common::failure::Failure;
use quorate_cli_common::tls::GrpcEndpoint;
use quorate_wire::quorate::v1::edge_service_client::EdgeServiceClient;
use quorate_wire::quorate::v1::follow_request::Message as RequestMessage;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{
    ConfirmIndex, FollowRequest, FollowScope, HeldState, LeavePoints, PointQuestion, RegisterPoint, RenewLease,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::connection::RequestMetadata;

/// Points that connect at the same time.
const MAX_CONNECTING: usize = 50;
/// How long these may take until each has a lease, and all until the cluster has forgotten them.
const LEASE_TIMEOUT: Duration = Duration::from_secs(30);
const RENEWALS: Duration = Duration::from_secs(1);
/// Messages to a node that wait.
const MESSAGE_QUEUE: usize = 16;

/// Enforcement points that are simulated until this is dropped.
pub(super) struct SimulatedPoints {
    tasks: JoinSet<Result<Infallible, Status>>,
    end: CancellationToken,
}

/// One point, before it plays.
struct SimulatedPoint {
    node: GrpcEndpoint,
    metadata: RequestMetadata,
    /// A state that it says to have: nobody needs to send it relationships that it would not look at.
    held: Option<HeldState>,
    end: CancellationToken,
    ready: mpsc::Sender<()>,
}

impl SimulatedPoints {
    /// Plays `count` points, spread over the nodes, which decide who views documents. Returns when each has a lease.
    pub(super) async fn start(
        count: usize,
        nodes: &[GrpcEndpoint],
        metadata: &RequestMetadata,
        held: Option<HeldState>,
    ) -> Result<Self, Failure> {
        let mut points = Self { tasks: JoinSet::new(), end: CancellationToken::new() };
        let (ready, mut are_ready) = mpsc::channel(MAX_CONNECTING);
        for number in 0..count {
            let node = nodes[number % nodes.len()].clone();
            let metadata = metadata.clone();
            let player = SimulatedPoint { node, metadata, held, end: points.end.clone(), ready: ready.clone() };
            points.tasks.spawn(player.play());
            if number + 1 >= MAX_CONNECTING {
                points.next(&mut are_ready).await?;
            }
        }
        for _ in 0..count.min(MAX_CONNECTING - 1) {
            points.next(&mut are_ready).await?;
        }
        Ok(points)
    }

    /// Waits until one more is ready.
    async fn next(&mut self, ready: &mut mpsc::Receiver<()>) -> Result<(), Failure> {
        tokio::select! {
            Some(()) = ready.recv() => Ok(()),
            Some(lost) = self.tasks.join_next() => Err(failure(lost)),
            () = tokio::time::sleep(LEASE_TIMEOUT) => Err(Failure::new("the enforcement points got no lease in time")),
        }
    }

    /// Has the cluster forget them, so that no write waits for them any more. Fails if one was lost before.
    pub(super) async fn leave(mut self) -> Result<(), Failure> {
        if let Some(lost) = self.tasks.try_join_next() {
            return Err(failure(lost));
        }
        self.end.cancel();
        let all = async { while self.tasks.join_next().await.is_some() {} };
        timeout(LEASE_TIMEOUT, all).await.map_err(|_| Failure::new("the enforcement points could not leave in time"))
    }
}

fn failure(lost: Result<Result<Infallible, Status>, tokio::task::JoinError>) -> Failure {
    let why = match lost {
        Ok(Err(status)) => status.message().to_owned(),
        Err(error) => error.to_string(),
    };
    Failure::new(format!("an enforcement point was lost: {why}"))
}

impl SimulatedPoint {
    /// Until the stream ends.
    async fn play(self) -> Result<Infallible, Status> {
        let connection = self.node.connect().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (requests, receiver) = mpsc::channel(MESSAGE_QUEUE);
        let question = PointQuestion { resource_type: "doc".to_owned(), permission: "viewer".to_owned() };
        let scope =
            FollowScope { questions: vec![question], held: self.held, knows_suspensions: true, knows_additions: false };
        send(&requests, RequestMessage::Scope(scope)).await?;
        let request = self.metadata.stream(ReceiverStream::new(receiver));
        let mut messages = EdgeServiceClient::new(connection).follow(request).await?.into_inner();
        let register = RegisterPoint {
            name: "bench".to_owned(),
            instance: rand::random(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..RegisterPoint::default()
        };
        let mut index = 0;
        let mut number = 0;
        let mut is_registered = false;
        let mut renewals = interval(RENEWALS);
        loop {
            let message = tokio::select! {
                message = messages.message() => message?,
                _ = renewals.tick(), if is_registered => {
                    number += 1;
                    send(&requests, RequestMessage::Renew(RenewLease { number, confirmed: index, clock_jump_ms: 0 })).await?;
                    continue;
                }
                () = self.end.cancelled() => break,
            };
            let message = message.ok_or_else(|| Status::unavailable("the node ended the stream"))?;
            match message.message {
                Some(Message::Loaded(loaded)) => {
                    index = loaded.index;
                    send(&requests, RequestMessage::Register(register.clone())).await?;
                }
                Some(Message::Registered(_)) => {
                    is_registered = true;
                    renewals.reset_immediately();
                }
                Some(Message::Granted(granted)) if granted.number == 1 => {
                    // Nobody waits for the first lease of a point that had to register again.
                    let _ = self.ready.try_send(());
                }
                Some(Message::Changes(changes)) => index = changes.index,
                Some(Message::Progress(progress)) => {
                    index = progress.index;
                    send(&requests, RequestMessage::Confirm(ConfirmIndex { confirmed: index })).await?;
                }
                Some(Message::Fenced(_)) => send(&requests, RequestMessage::Register(register.clone())).await?,
                Some(_) | None => {}
            }
        }
        send(&requests, RequestMessage::Leave(LeavePoints {})).await?;
        // The node ends the stream when it has heard everything.
        drop(requests);
        while messages.message().await?.is_some() {}
        Err(Status::cancelled("it has left"))
    }
}

async fn send(requests: &mpsc::Sender<FollowRequest>, message: RequestMessage) -> Result<(), Status> {
    let sent = requests.send(FollowRequest { message: Some(message) }).await;
    sent.map_err(|_| Status::unavailable("the node does not receive messages any more"))
}
