//! Serves the bidirectional stream to one downstream edge (a *follower*, which replicates from this edge): sends
//! relationships and changes, and receives the follower's registration, confirmed indexes and lease renewals.
//!
//! The messages are complete, like those of a node: a state with everything that the requested permissions need, and every
//! change to it, in order.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_convert::{AdditionWindow, from_suspension_update, from_tuple, to_predecessor, to_status};
use quorate_core::model::{Error, ErrorCode, PointName, RelationName, Revision, SuspensionUpdate, TypeName, limits};
use quorate_core::schema::{PointLimits, Question, stored_for, stored_for_known};
use quorate_core::store::TupleRow;
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::quorate::v1::follow_request::Message as FollowerMessage;
use quorate_wire::quorate::v1::follow_response::Message;
use quorate_wire::quorate::v1::{
    Fenced, FollowRequest, FollowResponse, FollowedChanges, FollowedRelation, FollowedRelationships, FollowedSchema,
    Following, HeldState, Loaded, RegisterPoint, Registered,
};
use tokio::sync::{mpsc, watch};
use tonic::{Status, Streaming};

use super::backlog::{BacklogMessage, BacklogPosition};
use super::history::{History, history_of};
use super::registry::DownstreamEdge;
use crate::clock;
use crate::not_ready::NotReadyReason;
use crate::shared::Shared;
use crate::state::{Relations, Schemas, SentSuspensions, State, to_suspended};

/// The number of relationships in a message.
const PAGE_RELATIONSHIPS: usize = 500;
/// The most messages read from the backlog at once.
const MAX_BATCH_MESSAGES: usize = 256;
/// How long an edge with a newer state waits for this one to reach it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The channel for responses.
pub(super) type Answers = mpsc::Sender<Result<FollowResponse, Status>>;

/// The added relations that are in flight to an edge.
type Window = watch::Sender<AdditionWindow>;

/// What an edge follows.
pub(super) struct FollowedScope {
    pub(super) questions: Arc<[Question]>,
    pub(super) key_limits: PointLimits,
    /// `None` for an edge that knows no additions, and is sent all relationships again instead.
    pub(super) window: Option<Window>,
}

pub(super) struct StreamStart {
    lineage: u64,
    /// The state that the follower has, if it continues from there.
    held: Option<(HeldState, Arc<Schemas>, SentSuspensions, BacklogPosition)>,
    /// Whether the follower has a state that is not part of the cluster's history.
    is_lost: bool,
    window: Option<Window>,
    state: Arc<State>,
    position: BacklogPosition,
}

fn refused(code: ErrorCode, message: impl Into<String>) -> Status {
    to_status(Error::new(code, message.into()))
}

fn loading() -> Status {
    refused(ErrorCode::Unavailable, "this edge is loading; follow another one, or try again soon")
}

/// The relations that `questions` need. With `strict`, invalid questions are an error.
fn needed(schemas: &Schemas, questions: &[Question], strict: bool) -> Result<Relations, Status> {
    let mut needed = Relations::new();
    let rolled_out = schemas.rolled_out.as_ref().map(|(_, plan)| plan);
    for plan in [Some(&schemas.in_force), rolled_out].into_iter().flatten() {
        needed.extend(if strict {
            stored_for(plan.schema(), questions).map_err(to_status)?
        } else {
            stored_for_known(plan.schema(), questions)
        });
    }
    match needed.iter().find(|relation| !schemas.relations.contains(*relation)) {
        None => Ok(needed),
        Some((definition, relation)) => {
            let message = format!(
                "this edge does not have {definition}#{relation}, which the permissions need; add them to its \
                 --permission, or follow a node"
            );
            Err(refused(ErrorCode::WrongState, message))
        }
    }
}

/// The schema message at an index with the hash of its history, for an edge with these relations.
fn from_schemas(schemas: &Schemas, (index, history_hash): (u64, u64), relations: &Relations) -> FollowedSchema {
    let relation = |(definition, relation): &(TypeName, RelationName)| FollowedRelation {
        resource_type: definition.to_string(),
        relation: relation.to_string(),
    };
    let relations = relations.iter().map(relation).collect();
    FollowedSchema { index, history_hash, relations, reloads: false, ..schemas.sent.clone() }
}

fn from_rows(rows: &[TupleRow]) -> Message {
    Message::Relationships(FollowedRelationships {
        relationships: rows.iter().map(|row| from_tuple(&row.tuple)).collect(),
        written_at: rows.iter().map(|row| row.written_at.index()).collect(),
    })
}

/// Passes the relationships of `relations` to `pages`, as long as somebody reads them. Blocks the thread.
fn read_pages(state: &State, relations: &Relations, pages: &mpsc::Sender<Vec<TupleRow>>) {
    let mut page = Vec::new();
    state.all(&mut |row| {
        let key = &row.tuple.key;
        if relations.contains(&(key.resource.object_type.clone(), key.relation.clone())) {
            page.push(row);
        }
        let is_unread = page.len() == PAGE_RELATIONSHIPS && pages.blocking_send(std::mem::take(&mut page)).is_err();
        if is_unread { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    if !page.is_empty() {
        let _ = pages.blocking_send(page);
    }
}

impl StreamStart {
    /// Finds the state from which an edge starts. It is never older than the edge's own.
    pub(super) async fn find(
        shared: &Arc<Shared>,
        follow: &FollowedScope,
        held: Option<HeldState>,
    ) -> Result<Self, Status> {
        const BEHIND: &str = "this edge is behind the enforcement point; follow another one, or try again soon";
        // A follower that was away must learn it, too.
        let refusal = shared.obstacle().filter(|it| it.kind == NotReadyReason::Refused && shared.is_discarded());
        if let Some(refusal) = refusal {
            return Err(refused(ErrorCode::PermissionDenied, format!("the edge above has no data, since {refusal}")));
        }
        let lineage = shared.state.load().as_ref().ok_or_else(loading)?.zookie.lineage.0;
        let held = held.filter(|held| held.lineage == lineage && held.index > 0);
        let mut history = History::Unknown;
        if let Some(held) = held {
            let mut changed = shared.changed.subscribe();
            let reached = changed.wait_for(|newest| *newest >= held.index);
            let is_reached = matches!(tokio::time::timeout(CATCH_UP_TIMEOUT, reached).await, Ok(Ok(_)));
            history = history_of(shared, held).await;
            if !is_reached && history != History::Lost {
                return Err(refused(ErrorCode::Unavailable, BEHIND));
            }
        }
        let backlog = shared.downstream.backlog();
        let (state, position) =
            backlog.newest().filter(|(it, _)| it.zookie.lineage.0 == lineage).ok_or_else(loading)?;
        let held = held.filter(|_| history == History::Shared).and_then(|held| {
            backlog.since(held.index).map(|(schemas, at)| (held, schemas, backlog.suspended_at(held.index), at))
        });
        drop(backlog);
        if held.is_none() {
            needed(&state.schemas, &follow.questions, true)?;
        }
        let is_lost = history == History::Lost;
        let window = follow.window.clone();
        Ok(Self { lineage, held, is_lost, window, state, position })
    }
}

/// Sends the state and its changes to one edge.
pub(super) struct StateSender {
    shared: Arc<Shared>,
    questions: Arc<[Question]>,
    answers: Answers,
    lineage: u64,
    /// The relations that the edge receives.
    relations: Relations,
    position: BacklogPosition,
    window: Option<Window>,
}

impl StateSender {
    /// Runs until there is a reason to end.
    pub(super) async fn run(
        shared: Arc<Shared>,
        questions: Arc<[Question]>,
        answers: Answers,
        begin: StreamStart,
    ) -> Result<(), Status> {
        const LOST: &str = "its state is not known to be part of the cluster's history";
        let StreamStart { lineage, held, is_lost, window, state, position } = begin;
        let mut changed = shared.downstream.changed.subscribe();
        let relations = Relations::new();
        let mut sender = Self { shared, questions, answers, lineage, relations, position, window };
        let store = state.zookie.store.get();
        let continues = held.is_some();
        sender.send(Message::Following(Following { lineage, store, continues })).await?;
        if is_lost {
            sender.send(Message::Fenced(Fenced { reason: LOST.to_owned(), discard: true })).await?;
        }
        match held {
            None => sender.load(&state).await?,
            Some((HeldState { index, history_hash, .. }, schemas, suspensions, position)) => {
                let history_hash = history_hash.unwrap_or_default();
                sender.relations = needed(&schemas, &sender.questions, false)?;
                sender.position = position;
                sender.send(Message::Schema(from_schemas(&schemas, (index, history_hash), &sender.relations))).await?;
                sender.settings(&state, index, &suspensions).await?;
                sender.send(Message::Loaded(Loaded { index, time_ms: state.time.0, history_hash })).await?;
            }
        }
        loop {
            changed.mark_unchanged();
            let pending = sender.shared.downstream.backlog().after(sender.position, MAX_BATCH_MESSAGES);
            match pending {
                None => sender.reload().await?,
                Some((pending, _)) if pending.is_empty() => {
                    // The sender lives as long as this edge.
                    let _ = changed.changed().await;
                }
                Some((pending, position)) => {
                    sender.position = position;
                    for message in pending {
                        if sender.send_backlog_message(&message).await?.is_break() {
                            // The newest state includes the rest of these messages.
                            sender.reload().await?;
                            break;
                        }
                    }
                }
            }
        }
    }

    async fn send(&self, message: Message) -> Result<(), Status> {
        let gone = |_| Status::cancelled("nobody listens any more");
        self.answers.send(Ok(FollowResponse { message: Some(message) })).await.map_err(gone)
    }

    /// Whether the edge receives such relationships.
    fn holds(&self, update: &RelationshipUpdate) -> bool {
        let Some(relationship) = &update.relationship else { return false };
        let definition = relationship.resource.as_ref().map_or("", |resource| resource.object_type.as_str());
        let is_of = |(known, relation): &(TypeName, RelationName)| {
            known.as_str() == definition && relation.as_str() == relationship.relation
        };
        self.relations.iter().any(is_of)
    }

    /// Breaks if the edge must be sent all relationships again instead.
    async fn send_backlog_message(&mut self, message: &BacklogMessage) -> Result<ControlFlow<()>, Status> {
        let sent = match message {
            BacklogMessage::Changes(changes) => {
                let updates: Vec<_> = changes.updates.iter().filter(|update| self.holds(update)).cloned().collect();
                if updates.is_empty() {
                    Ok(())
                } else {
                    self.send(Message::Changes(FollowedChanges { updates, ..*changes })).await
                }
            }
            BacklogMessage::Schema(schemas) => return self.send_schemas(schemas).await,
            BacklogMessage::Modes(modes) => self.send(Message::Modes(modes.clone())).await,
            BacklogMessage::Floors(floors) => self.send(Message::Floors(floors.clone())).await,
            BacklogMessage::Suspensions(change, _) => self.send(Message::Suspensions(change.clone())).await,
            BacklogMessage::Progress(progress) => self.send(Message::Progress(*progress)).await,
        };
        sent.map(ControlFlow::Continue)
    }

    /// Sends a schema change, and the relations that it adds. Breaks if these cannot be sent alone.
    async fn send_schemas(&mut self, schemas: &Arc<Schemas>) -> Result<ControlFlow<()>, Status> {
        let now = needed(schemas, &self.questions, false)?;
        let added = &now - &self.relations;
        let at_change = self.shared.downstream.backlog().state_with(schemas);
        let addition = at_change.zip(self.window.clone()).filter(|_| !added.is_empty());
        if !added.is_empty() && addition.is_none() {
            return Ok(ControlFlow::Break(()));
        }
        self.relations = now;
        let (index, history_hash) = (schemas.sent.index, schemas.sent.history_hash);
        let schema = from_schemas(schemas, (index, history_hash), &self.relations);
        self.send(Message::Schema(FollowedSchema { adds: addition.is_some(), ..schema })).await?;
        if let Some((state, window)) = addition {
            self.send_relationships(&state, added, Some(&window)).await?;
            self.send(Message::Loaded(Loaded { index, time_ms: state.time.0, history_hash })).await?;
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Sends the complete newest state, whatever the edge has.
    async fn reload(&mut self) -> Result<(), Status> {
        let newest = self.shared.downstream.backlog().newest();
        let (state, position) =
            newest.filter(|(state, _)| state.zookie.lineage.0 == self.lineage).ok_or_else(loading)?;
        self.position = position;
        self.load(&state).await
    }

    async fn load(&mut self, state: &Arc<State>) -> Result<(), Status> {
        let index = state.revision().index();
        let history_hash = state.history_hash;
        self.relations = needed(&state.schemas, &self.questions, false)?;
        let schema = from_schemas(&state.schemas, (index, history_hash), &self.relations);
        self.send(Message::Schema(FollowedSchema { reloads: true, ..schema })).await?;
        self.send_relationships(state, self.relations.clone(), None).await?;
        self.settings(state, index, &state.sent_suspensions).await?;
        self.send(Message::Loaded(Loaded { index, time_ms: state.time.0, history_hash })).await
    }

    /// Sends the relationships of `relations` in `state`: those of an addition within its `window`.
    async fn send_relationships(
        &self,
        state: &Arc<State>,
        relations: Relations,
        window: Option<&Window>,
    ) -> Result<(), Status> {
        const UNACKNOWLEDGED: &str =
            "the edge does not acknowledge the relationships that it is sent; start a new stream";
        let state = Arc::clone(state);
        let (to_send, mut pages) = mpsc::channel(1);
        let reading = tokio::task::spawn_blocking(move || read_pages(&state, &relations, &to_send));
        while let Some(page) = pages.recv().await {
            let Some(window) = window else {
                self.send(from_rows(&page)).await?;
                continue;
            };
            let mut changed = window.subscribe();
            for batch in AdditionWindow::batches(page) {
                let room = changed.wait_for(|window| window.has_room(Instant::now()));
                if tokio::time::timeout(AdditionWindow::TIMEOUT, room).await.is_err() {
                    return Err(refused(ErrorCode::Unavailable, UNACKNOWLEDGED));
                }
                window.send_modify(|window| window.send(&batch, Instant::now()));
                self.send(from_rows(&batch)).await?;
            }
        }
        reading.await.map_err(|error| Status::internal(format!("the relationships could not be read: {error}")))
    }

    /// Sends the `suspensions` at `index`, and the modes and floors of the newest `state`.
    async fn settings(&self, state: &State, index: u64, suspensions: &SentSuspensions) -> Result<(), Status> {
        let suspended = to_suspended(suspensions);
        if suspensions.is_some() {
            for page in SuspensionUpdate::pages(Revision::new(index), &suspended) {
                self.send(Message::Suspensions(from_suspension_update(&page))).await?;
            }
        }
        if let Some(modes) = &state.sent_modes {
            self.send(Message::Modes(modes.clone())).await?;
        }
        self.send(Message::Floors(state.sent_floors.clone().unwrap_or_default())).await
    }
}

/// Receives the messages of one edge.
pub(super) struct ConfirmationReceiver {
    pub(super) shared: Arc<Shared>,
    pub(super) follow: FollowedScope,
    pub(super) answers: Answers,
    /// Its instance, and the first index of the states from which it answers.
    pub(super) registered: Option<(u64, u64)>,
}

impl ConfirmationReceiver {
    /// Runs until the edge disconnects, or sends an invalid message.
    pub(super) async fn run(mut self, mut requests: Streaming<FollowRequest>) -> Result<(), Status> {
        // A connection that breaks is not an error of the edge.
        while let Ok(Some(request)) = requests.message().await {
            if let Some(answer) = self.handle(request.message)? {
                let gone = |_| Status::cancelled("nobody listens any more");
                self.answers.send(Ok(FollowResponse { message: Some(answer) })).await.map_err(gone)?;
            }
            self.shared.downstream.heard.notify_one();
        }
        Ok(())
    }

    /// Handles a message; returns the response, if there is one.
    fn handle(&mut self, message: Option<FollowerMessage>) -> Result<Option<Message>, Status> {
        const ODD: &str = "a message of an edge is empty, of a newer version, or out of order";
        const FENCED: &str = "the upper edge was registered again, or did not hear from this one for too long";
        let shared = Arc::clone(&self.shared);
        let point = self.shared.point.load_full();
        let now = clock::now();
        let mut registry = shared.downstream.registry();
        match (message, self.registered) {
            (Some(FollowerMessage::Register(register)), _) => {
                drop(registry);
                self.register(register).map(Some).map_err(to_status)
            }
            (Some(FollowerMessage::Renew(renew)), Some((instance, at))) => {
                registry.confirm(&point, instance, renew.confirmed);
                registry.record_clock_jump(instance, renew.clock_jump_ms);
                let granted = registry.grant(&point, instance, at, renew.number, &shared, now);
                if granted.is_none() && !registry.relay.is_registered(instance, at) {
                    self.registered = None;
                    return Ok(Some(Message::Fenced(Fenced { reason: FENCED.to_owned(), discard: false })));
                }
                Ok(granted.map(Message::Granted))
            }
            (Some(FollowerMessage::Confirm(confirm)), Some((instance, _))) => {
                registry.confirm(&point, instance, confirm.confirmed);
                Ok(None)
            }
            (Some(FollowerMessage::Received(received)), _) => {
                let window = self.follow.window.as_ref().ok_or_else(|| refused(ErrorCode::InvalidArgument, ODD))?;
                window.send_modify(|window| window.acknowledge(received.batches, Instant::now()));
                Ok(None)
            }
            (Some(FollowerMessage::Leave(_)), Some((instance, _))) => {
                registry.forget(instance, now);
                self.registered = None;
                Ok(None)
            }
            // The message that it is not registered any more is already on its way.
            (Some(FollowerMessage::Renew(_) | FollowerMessage::Confirm(_) | FollowerMessage::Leave(_)), None) => {
                Ok(None)
            }
            (Some(FollowerMessage::Scope(_)) | None, _) => Err(refused(ErrorCode::InvalidArgument, ODD)),
        }
    }

    fn register(&mut self, register: RegisterPoint) -> Result<Message, Error> {
        const UNAWAITED: &str = "no write waits for the upper edge, because it may answer without the cluster, so no \
                                 write would wait for this one; start this one with --max-staleness, too, or follow \
                                 a node";
        let successor_of = to_predecessor(&register);
        let RegisterPoint { name, instance, version, max_staleness_ms, shadow: is_in_shadow_mode, .. } = register;
        let wanted = Some(max_staleness_ms).filter(|age| *age > 0).map(Duration::from_millis);
        let agreed_staleness = self.shared.agreed_staleness();
        if agreed_staleness.is_some() && wanted.is_none() {
            return Err(Error::new(ErrorCode::WrongState, UNAWAITED));
        }
        if version.len() > limits::POINT_VERSION_BYTES {
            let message = format!("the version of a point has at most {} bytes", limits::POINT_VERSION_BYTES);
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        // A follower may go on without a lease for only as long as the cluster agreed for this edge.
        let max_staleness = agreed_staleness.min(wanted);
        let questions = Arc::clone(&self.follow.questions);
        let key_limits = &self.follow.key_limits;
        let key = Arc::clone(&key_limits.key);
        let name = PointName::new(&name)?;
        let member =
            DownstreamEdge { name, version, questions, key, max_staleness, is_in_shadow_mode, clock_jump_ms: 0 };
        let mut registry = self.shared.downstream.registry();
        let point = self.shared.point.load();
        let at = registry.register(&point, instance, member, successor_of, key_limits, clock::now())?;
        self.registered = Some((instance, at));
        Ok(Message::Registered(Registered {
            instance,
            registered_at: at,
            lease_ms: u32::try_from(registry.shortest_lease().as_millis()).unwrap_or(u32::MAX),
            max_staleness_ms: max_staleness.map_or(0, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        }))
    }
}
