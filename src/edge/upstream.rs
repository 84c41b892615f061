//! An edge's replication loop: receives relationships and changes on one stream, from any node or from another edge,
//! and renews the edge's lease on the same stream. The *scope* is the relations that the edge replicates; the *ceiling*
//! is the cluster's maximum staleness.
//! When a stream ends, the next one continues it; the current lease stays valid meanwhile.
//!
//! Invariant: the edge answers only from data that matches its cluster's log, and only while the cluster would serve
//! the edge. If the edge learns otherwise, it answers nothing until it has loaded everything again. The setting
//! `max_staleness`, which allows answers without a lease, is meant for a cluster that cannot be reached.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_convert::from_questions;
use quorate_core::enforcement::{Predecessor, is_within_ceiling};
use quorate_core::model::{Backoff, Revision};
use quorate_core::mutant::Mutant;
use quorate_wire::metadata;
use quorate_wire::quorate::v1::edge_service_client::EdgeServiceClient;
use quorate_wire::quorate::v1::follow_request::Message as Request;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::point_suspensions::Kind;
use quorate_wire::quorate::v1::{FollowRequest, FollowResponse, FollowScope, LeaseGranted, Progress, Registered};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status, Streaming};
use tonic_types::StatusExt as _;

use crate::downstream::BacklogMessage;
use crate::lease_session::LeaseSession;
use crate::missing_definitions::RequestedScope;
use crate::not_ready::{NotReady, NotReadyReason};
use crate::shared::Shared;
use crate::staleness::FreshnessBound;
use crate::state_builder::{StateBuilder, StateBuilderError};
use crate::{clock, departure};

/// The most messages that wait to be sent to the node.
const MAX_OUTGOING_MESSAGES: usize = 64;
/// The most messages processed before the new state is published.
const MAX_BATCH_MESSAGES: usize = 256;
/// The time limit for a connection and its first response.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// While the lease lasts, a node that has not renewed it for so long is left for another one. Then half of the lease is
/// left: enough to register there, even if the silent node led and the others must elect a leader first.
const RENEWAL_TIMEOUT: Duration = Duration::from_millis(1500);
/// The same without a lease, when there is nothing to lose; and the longest time without any message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest time without a message while a node collects the scope.
const LOADING_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// When nothing has arrived for so long, the connection is tested with a ping: a node that collects the scope reacts, a
/// frozen one does not.
const PING_AFTER: Duration = Duration::from_millis(750);
/// The connection ends when a ping has no reply for so long.
const PING_TIMEOUT: Duration = Duration::from_millis(750);
/// How often a lease is renewed while it lasts. So a node that falls silent leaves at least five sixths of it.
const RENEWALS_PER_LEASE: u32 = 6;
/// Renewals also say how old the state is, so there are at least this many within the ceiling; but not closer than this.
const RENEWALS_PER_CEILING: u32 = 4;
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_millis(100);
/// A node is left if its state is older than half the ceiling, and than this.
const MIN_LAG: Duration = Duration::from_secs(1);
/// The pause before a retry, doubled up to the longest.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), MAX_BACKOFF);
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// The largest accepted message; nodes never send larger ones.
const MESSAGE_BYTES: usize = 64 << 20;

/// Why a stream has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StreamEnd {
    #[error("the node cannot be reached: {}", root_cause(.0))]
    Unreachable(#[from] tonic::transport::Error),
    #[error("the node ended the stream: {} ({:?})", .0.message(), .0.code())]
    ByNode(Status),
    #[error("the node did not respond for too long")]
    Silent,
    #[error("the node did not renew the lease: it may be cut off from the others, or behind them")]
    Unrenewed,
    #[error(transparent)]
    InvalidMessages(#[from] StateBuilderError),
    #[error("everything must be loaded again")]
    Reload,
    #[error("the data for the permissions is loaded, except for {0}")]
    PartialScope(String),
    #[error("the edge stops")]
    Stopped,
}

/// The root cause of `error`: it says more than the connection error itself.
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string()
}

impl StreamEnd {
    /// Whether the cluster has said that the key, the store or the permissions of this edge are gone. Other refusals may be
    /// those of an overloaded node, or of a proxy.
    fn is_rejection(&self) -> bool {
        const REASONS: [&str; 4] = ["PERMISSION_DENIED", "SCOPE_MISSING", "UNAUTHENTICATED", "UNKNOWN_STORE"];
        let Self::ByNode(status) = self else { return false };
        // A code alone may be a proxy's. A stream that ends with its key has no reason either, but the next attempt gets one.
        let Some(info) = status.get_details_error_info() else { return false };
        REASONS.contains(&info.reason.as_str()) || info.metadata.contains_key("definition_name")
    }

    /// The obstacle that this failure means for answers, if any.
    fn obstacle(&self) -> Option<NotReady> {
        let (kind, message) = match self {
            Self::Unreachable(error) => {
                (NotReadyReason::Unreachable, format!("no node can be reached: {}", root_cause(error)))
            }
            Self::Silent => (NotReadyReason::Unreachable, "no node answers".to_owned()),
            Self::Unrenewed => (
                NotReadyReason::NoLease,
                "no node renews the lease; does the cluster have a leader, and is the node up to date?".to_owned(),
            ),
            Self::ByNode(status) => {
                let is_refusal = matches!(
                    status.code(),
                    Code::InvalidArgument
                        | Code::FailedPrecondition
                        | Code::NotFound
                        | Code::PermissionDenied
                        | Code::Unauthenticated
                        | Code::Unimplemented
                        | Code::ResourceExhausted
                );
                if is_refusal {
                    (NotReadyReason::Refused, format!("the cluster refuses this edge: {}", status.message()))
                } else {
                    (NotReadyReason::Unreachable, format!("no node serves this edge: {}", status.message()))
                }
            }
            Self::InvalidMessages(_) | Self::Reload | Self::PartialScope(_) | Self::Stopped => return None,
        };
        Some(NotReady { kind, message })
    }
}

/// Opens a stream to the node at the position `at`, and sends `scope`. Returns both directions.
pub(crate) async fn open_stream(
    shared: &Shared,
    scope: FollowScope,
    at: usize,
) -> Result<(mpsc::Sender<FollowRequest>, Streaming<FollowResponse>), StreamEnd> {
    let endpoints = &shared.cluster.endpoints;
    let (to_node, outgoing) = mpsc::channel(MAX_OUTGOING_MESSAGES);
    let _ = to_node.try_send(FollowRequest { message: Some(Request::Scope(scope)) });
    let open = async {
        let endpoint = endpoints.nodes[at].clone().connect_timeout(CONNECT_TIMEOUT);
        let endpoint = endpoint.http2_keep_alive_interval(PING_AFTER).keep_alive_timeout(PING_TIMEOUT);
        let channel = quorate_io::GrpcEndpoint { endpoint, tls: shared.cluster.tls.clone() }.connect().await?;
        let mut node = EdgeServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
        let mut request = endpoints.request(ReceiverStream::new(outgoing));
        request.metadata_mut().insert(metadata::KEEPS_TO_SCOPE, MetadataValue::from_static("true"));
        let answer = node.follow(request).await;
        Ok::<_, StreamEnd>(answer.map_err(StreamEnd::ByNode)?.into_inner())
    };
    let messages = timeout(CONNECT_TIMEOUT, open).await.map_err(|_| StreamEnd::Silent)??;
    Ok((to_node, messages))
}

pub(crate) struct Upstream {
    shared: Arc<Shared>,
    builder: StateBuilder,
    scope_request: RequestedScope,
    /// The index of the next node.
    at: usize,
    /// The previous process with this directory, until the cluster knows of it.
    predecessor: Option<Predecessor>,
    renewal_interval: Duration,
    /// Whether the cluster waits for this edge: then the edge renews its lease even while a stream catches up.
    is_known: bool,
    /// Why the last stream ended, if there was no lease since.
    reason: Option<String>,
    /// Messages to pass on to followers with the next state, each with its index.
    for_followers: Vec<(u64, BacklogMessage)>,
    /// Whether the next state replaces the previous one completely.
    is_replaced: bool,
}

impl Upstream {
    pub(crate) fn new(shared: Arc<Shared>, builder: StateBuilder, predecessor: Option<Predecessor>) -> Self {
        let at = rand::random_range(0..shared.cluster.endpoints.nodes.len());
        let renewal_interval = Duration::from_secs(1);
        Self {
            shared,
            builder,
            scope_request: RequestedScope::default(),
            at,
            predecessor,
            renewal_interval,
            is_known: false,
            reason: None,
            for_followers: Vec::new(),
            is_replaced: true,
        }
    }

    /// Runs until the edge stops.
    pub(crate) async fn run(mut self) {
        // A copy cannot answer before there is a lease, but it provides the modes.
        self.publish_state();
        let mut backoff = BACKOFF;
        loop {
            let begin = Instant::now();
            let Err(ended) = self.follow().await;
            if matches!(ended, StreamEnd::Stopped) {
                break;
            }
            if begin.elapsed() > MAX_BACKOFF {
                backoff.reset();
            }
            let is_rejection = if Mutant::RejectionIsOutage.is_on() { false } else { ended.is_rejection() };
            if is_rejection {
                self.start_over();
            }
            if !self.narrow_scope(&ended) {
                self.prepare_next_node(&ended);
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_pause().mul_f64(rand::random_range(0.5..1.0))) => {}
                () = self.shared.stop.cancelled() => break,
            }
        }
        self.shared.point.load().evicted();
        if self.shared.leaves_for_good() {
            departure::leave(&self.shared, self.scope(), self.at, self.predecessor).await;
        }
    }

    /// Answers nothing before everything is loaded again, at whatever index.
    fn start_over(&mut self) {
        self.shared.reset();
        self.builder.forget();
        self.is_known = false;
    }

    /// Whether the stream ended only because the schema lacks what some questions are about: then the same node can send
    /// the rest.
    fn narrow_scope(&mut self, ended: &StreamEnd) -> bool {
        match ended {
            StreamEnd::PartialScope(questions) => {
                tracing::warn!(questions, "the schema does not have these permissions; all others are answered");
                true
            }
            StreamEnd::ByNode(refusal) => self.scope_request.leave_out(&self.shared.settings.questions, refusal),
            StreamEnd::Unreachable(_)
            | StreamEnd::Silent
            | StreamEnd::Unrenewed
            | StreamEnd::InvalidMessages(_)
            | StreamEnd::Reload
            | StreamEnd::Stopped => false,
        }
    }

    /// Prepares the next node to continue a stream that ended.
    fn prepare_next_node(&mut self, ended: &StreamEnd) {
        if let Some(obstacle) = ended.obstacle() {
            self.shared.last_failure.send_replace(Some(obstacle));
        }
        match ended {
            // The state may be incomplete.
            StreamEnd::InvalidMessages(_) => {
                self.builder.forget();
                self.scope_request.failed();
            }
            StreamEnd::Reload => self.start_over(),
            StreamEnd::Unreachable(_)
            | StreamEnd::ByNode(_)
            | StreamEnd::Silent
            | StreamEnd::Unrenewed
            | StreamEnd::PartialScope(_)
            | StreamEnd::Stopped => {}
        }
        self.shared.metrics.streams_ended.inc();
        self.at = (self.at + 1) % self.shared.cluster.endpoints.nodes.len();
        let reason = ended.to_string();
        if self.reason.as_ref() == Some(&reason) {
            tracing::debug!(reason, "the stream from the cluster ended again");
        } else {
            tracing::warn!(reason, "the stream from the cluster ended; the next node continues it");
        }
        self.reason = Some(reason);
    }

    /// The first message of the next stream.
    fn scope(&self) -> FollowScope {
        let held = self.builder.held_state();
        let (questions, held) = match &self.scope_request {
            RequestedScope::Known(known) => (known, None),
            RequestedScope::All | RequestedScope::Rest | RequestedScope::AllOrNone => {
                (&self.shared.settings.questions, held)
            }
        };
        FollowScope { questions: from_questions(questions), held, knows_suspensions: true, knows_additions: true }
    }

    /// Runs one stream until it ends.
    async fn follow(&mut self) -> Result<std::convert::Infallible, StreamEnd> {
        let shared = Arc::clone(&self.shared);
        tokio::select! {
            at = shared.cluster.healthy(self.at) => self.at = at,
            () = shared.stop.cancelled() => return Err(StreamEnd::Stopped),
        }
        let (to_node, messages) = tokio::select! {
            opened = open_stream(&shared, self.scope(), self.at) => opened?,
            () = shared.stop.cancelled() => return Err(StreamEnd::Stopped),
        };
        self.receive_all(LeaseSession::new(to_node), messages).await
    }

    async fn receive_all(
        &mut self,
        mut session: LeaseSession,
        mut messages: Streaming<FollowResponse>,
    ) -> Result<std::convert::Infallible, StreamEnd> {
        let shared = Arc::clone(&self.shared);
        let mut reload_needed = pin!(shared.reload_needed.notified());
        let mut heard = Instant::now();
        loop {
            let silence = if session.is_loaded { IDLE_TIMEOUT } else { LOADING_IDLE_TIMEOUT };
            let renewal_deadline = self.renewal_deadline(&session);
            let message = tokio::select! {
                () = shared.stop.cancelled() => {
                    if !shared.leaves_for_good() {
                        session.leave(&shared).await;
                    }
                    return Err(StreamEnd::Stopped);
                }
                () = &mut reload_needed => {
                    session.leave(&shared).await;
                    return Err(StreamEnd::Reload);
                }
                () = tokio::time::sleep_until(session.next_renewal), if session.is_registered => {
                    session.renew(&shared, self.renewal_interval());
                    continue;
                }
                () = tokio::time::sleep(session.poll_interval(&shared)), if session.is_asked => {
                    session.confirm(&shared);
                    continue;
                }
                () = shared.downstream.heard.notified(), if session.is_asked => {
                    session.confirm(&shared);
                    continue;
                }
                () = tokio::time::sleep_until(heard + silence) => return Err(StreamEnd::Silent),
                () = tokio::time::sleep_until(renewal_deadline.unwrap_or(heard)), if renewal_deadline.is_some() => {
                    return Err(StreamEnd::Unrenewed);
                }
                message = messages.message() => message,
            };
            heard = Instant::now();
            self.handle(&mut session, message)?;
            for _ in 0..MAX_BATCH_MESSAGES {
                let Some(more) = messages.message().now_or_never() else { break };
                self.handle(&mut session, more)?;
            }
            self.publish_state();
            session.acknowledge();
            session.confirm(&shared);
        }
    }

    /// When the node is left because it does not renew the lease; `None` if that is no reason. While it sends the scope,
    /// its answer may be behind much data, and with another node all of that would begin anew.
    fn renewal_deadline(&self, session: &LeaseSession) -> Option<Instant> {
        let is_only_node = self.shared.cluster.endpoints.nodes.len() == 1;
        let is_loading = !session.is_loaded || self.builder.is_loading() || self.builder.is_adding();
        let since = session.unrenewed_since.filter(|_| !is_loading && !is_only_node)?;
        let has_lease = !self.shared.point.load().lease_left(clock::now()).is_zero();
        Some(since + if has_lease { RENEWAL_TIMEOUT } else { IDLE_TIMEOUT })
    }

    fn handle(
        &mut self,
        session: &mut LeaseSession,
        message: Result<Option<FollowResponse>, Status>,
    ) -> Result<(), StreamEnd> {
        let Some(message) = message.map_err(StreamEnd::ByNode)? else {
            return Err(StreamEnd::ByNode(Status::unavailable("it stops")));
        };
        match message.message {
            Some(Message::Following(following)) => {
                let before =
                    self.shared.state.load().as_ref().map(|state| (state.zookie.lineage.0, state.zookie.store.get()));
                if before.is_some_and(|before| before != (following.lineage, following.store)) {
                    self.start_over();
                    self.shared.state.store(None);
                }
                self.builder.following(&following)?;
                let is_reached = |it: &mut NotReady| it.kind == NotReadyReason::Unreachable;
                self.shared.last_failure.send_if_modified(|last_failure| last_failure.take_if(is_reached).is_some());
                if self.is_known && self.scope_request.can_register() {
                    session.register(&self.shared, self.predecessor);
                }
            }
            Some(Message::Schema(schema)) => {
                let index = schema.index;
                // No source loads an older state than the one that it was offered.
                if schema.reloads && self.builder.held().is_some_and(|(_, held)| index < held.index()) {
                    tracing::warn!(index, "the cluster has gone back behind the state of this edge");
                    return Err(StreamEnd::Reload);
                }
                self.builder.schema(schema)?;
                self.pass_on_schemas();
            }
            Some(Message::Relationships(page)) => {
                self.builder.relationships(page)?;
                session.received += u64::from(self.builder.is_adding());
            }
            Some(Message::Loaded(loaded)) => {
                if self.builder.is_loading() {
                    self.is_replaced = true;
                    self.for_followers = Vec::new();
                }
                let knew_suspensions = self.builder.suspended().is_some();
                let was_adding = self.builder.is_adding();
                self.builder.loaded(&loaded)?;
                if was_adding {
                    self.pass_on_schemas();
                }
                if knew_suspensions && self.builder.suspended().is_none() {
                    // The followers must not believe any longer that they are told who is suspended.
                    self.is_replaced = true;
                    self.for_followers = Vec::new();
                }
                if let Some(left_out) = self.scope_request.loaded(&self.shared.settings.questions) {
                    return Err(StreamEnd::PartialScope(left_out));
                }
                let progress =
                    Progress { index: loaded.index, time_ms: loaded.time_ms, history_hash: loaded.history_hash };
                self.pass_on(loaded.index, || BacklogMessage::Progress(progress));
                if !session.is_loaded && !self.is_known {
                    session.register(&self.shared, self.predecessor);
                }
                session.is_loaded = true;
            }
            Some(Message::Changes(changes)) => {
                self.pass_on(changes.index, || BacklogMessage::Changes(changes.clone()));
                self.builder.changes(changes)?;
            }
            Some(Message::Progress(progress)) => {
                self.builder.progress(&progress)?;
                self.pass_on(progress.index, || BacklogMessage::Progress(progress));
                session.is_asked = true;
            }
            Some(Message::Registered(registered)) => self.registered(session, &registered),
            Some(Message::Granted(granted)) => {
                self.granted(&granted);
                // A lease from a node whose state grows old is used, but is no reason to stay there.
                let age = (granted.fresh_index > 0).then(|| Duration::from_millis(granted.age_ms));
                if is_within_ceiling(age, (self.shared.ceiling() / 2).max(MIN_LAG)) {
                    session.renewed();
                }
                session.next_renewal = session.next_renewal.min(Instant::now() + self.renewal_interval());
            }
            Some(Message::Fenced(fenced)) if fenced.discard => {
                tracing::warn!(reason = %fenced.reason, "the data of this edge may be wrong");
                return Err(StreamEnd::Reload);
            }
            Some(Message::Fenced(fenced)) => {
                tracing::warn!(reason = %fenced.reason, "the cluster has fenced this edge; it registers again");
                self.shared.point.load().evicted();
                self.shared.downstream.evicted();
                session.is_registered = false;
                session.register(&self.shared, self.predecessor);
            }
            Some(Message::Modes(modes)) => {
                self.pass_on_setting(modes.index, || BacklogMessage::Modes(modes.clone()));
                self.builder.modes(modes)?;
            }
            Some(Message::Floors(floors)) => {
                self.pass_on_setting(floors.index, || BacklogMessage::Floors(floors.clone()));
                self.builder.floors(floors)?;
            }
            Some(Message::Suspensions(suspensions)) => {
                let knew_them = self.builder.suspended().is_some();
                self.builder.suspensions(&suspensions)?;
                let after = self.builder.suspended();
                if suspensions.kind() == Kind::Change {
                    self.pass_on(suspensions.index, || BacklogMessage::Suspensions(suspensions, after));
                } else if !knew_them && after.is_some() && !self.builder.is_loading() {
                    // The followers know none either.
                    self.is_replaced = true;
                    self.for_followers = Vec::new();
                }
            }
            None => {}
        }
        Ok(())
    }

    /// Passes a message on to the followers, unless they will load everything again.
    fn pass_on(&mut self, index: u64, message: impl FnOnce() -> BacklogMessage) {
        if self.shared.settings.serves_edges && !self.is_replaced && !self.builder.is_loading() {
            self.for_followers.push((index, message()));
        }
    }

    /// The same for modes and floors, which a node sends ahead of their index. In the backlog, the entries after them must
    /// keep their own indexes: otherwise a follower that resumes would be sent a schema from before its state.
    fn pass_on_setting(&mut self, index: u64, message: impl FnOnce() -> BacklogMessage) {
        let next = self.builder.held().map_or(0, |(_, held)| held.index().saturating_add(1));
        self.pass_on(index.min(next), message);
    }

    /// Passes the schemas on once they apply, with the state at their index: a follower may need more relations of it.
    fn pass_on_schemas(&mut self) {
        if let Some(schemas) = self.builder.schemas().filter(|_| self.shared.settings.serves_edges) {
            self.pass_on(schemas.sent.index, || BacklogMessage::Schema(Arc::clone(&schemas)));
            self.publish_state();
        }
    }

    fn registered(&mut self, session: &mut LeaseSession, registered: &Registered) {
        let shared = &self.shared;
        let lease = Duration::from_millis(registered.lease_ms.into());
        let max_staleness = Some(registered.max_staleness_ms).filter(|age| *age > 0).map(Duration::from_millis);
        if shared.settings.max_staleness.is_some() && max_staleness.is_none() {
            tracing::warn!(
                "this edge may not answer without the cluster: an edge that it follows needs --max-staleness, too"
            );
        }
        shared.set_agreed_staleness(max_staleness);
        shared.downstream.registered(registered.registered_at, lease);
        shared.point.load().registered(registered.registered_at, lease);
        self.predecessor = None;
        self.is_known = true;
        self.scope_request.registered();
        self.renewal_interval = lease / RENEWALS_PER_LEASE;
        session.is_registered = true;
        session.renew(shared, self.renewal_interval());
    }

    fn renewal_interval(&self) -> Duration {
        self.renewal_interval.min((self.shared.ceiling() / RENEWALS_PER_CEILING).max(MIN_RENEWAL_INTERVAL))
    }

    fn granted(&mut self, granted: &LeaseGranted) {
        clock::hear_cluster_clock(granted.clock_ms);
        // The lease applies to the state after the received messages, so that state must be published first.
        self.publish_state();
        let shared = &self.shared;
        if granted.ceiling_ms > 0 {
            shared.ceiling_ms.store(granted.ceiling_ms, Relaxed);
        }
        let point = self.shared.point.load();
        let now = clock::now();
        let sent = match granted.lease_ms {
            0 => point.granted(granted.number, now),
            ms => {
                let lease = Duration::from_millis(ms.into());
                self.renewal_interval = lease / RENEWALS_PER_LEASE;
                point.granted_for(granted.number, lease, now)
            }
        };
        // A renewal from before the edge was evicted says nothing about its current state.
        let Some(sent) = sent else { return };
        if self.reason.take().is_some() {
            tracing::info!("the edge follows the cluster again");
        }
        if granted.fresh_index > 0 {
            let fresh = FreshnessBound::new(granted.fresh_index, sent, Duration::from_millis(granted.age_ms));
            shared.staleness.learn(fresh, point.newest());
        }
        shared.last_failure.send_replace(None);
        shared.changed.send_modify(|_| {});
    }

    /// Publishes the newest state, which answers come from then.
    fn publish_state(&mut self) {
        let shared = &self.shared;
        let is_older = |held: Revision, lineage: u64| {
            let shown = shared.state.load();
            let shown = shown.as_ref().filter(|_| !shared.is_discarded());
            shown.is_some_and(|shown| shown.zookie.lineage.0 == lineage && shown.revision() > held)
        };
        // The new source may be behind the previous one. Answers must never go back to an older state.
        if self.builder.held().is_none_or(|(lineage, held)| is_older(held, lineage)) {
            return;
        }
        let Some(state) = self.builder.state().map(Arc::new) else { return };
        let index = state.revision().index();
        shared.state.store(Some(Arc::clone(&state)));
        shared.point.load().advance(index);
        shared.staleness.reach(index);
        if self.is_replaced {
            shared.clear_discarded();
        }
        if shared.settings.serves_edges {
            let for_followers = std::mem::take(&mut self.for_followers);
            if self.is_replaced {
                shared.downstream.replace(state)
            } else {
                shared.downstream.publish(for_followers, state)
            }
        }
        self.is_replaced = false;
        shared.changed.send_replace(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_401_of_a_proxy_is_no_rejection() {
        assert!(!StreamEnd::ByNode(Status::unauthenticated("mapped from HTTP status code 401")).is_rejection());
    }
}
