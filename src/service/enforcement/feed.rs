//! Streams relationships to an enforcement point (a process, such as a sidecar, that answers checks from its own
//! replica). The point gets a snapshot of the relationships that its *questions* (the permissions that it answers)
//! need, then every change to them, in the order of the log.
//!
//! Invariants: the messages are complete. A `Loaded`, `Changes` or `Progress` at an index says that nothing up to it is
//! missing; and if a schema change needs relations that were not sent, these are sent as of that change (an *addition*).
//! A point that knows no additions is sent all relationships again. A change that affects a point's answers is noted in
//! the point's delivery state before the entry counts as read, since writes wait for the point only
//! because of such changes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use parking_lot::Mutex;
use quorate_consistency::{ChangeSource, Changes, Requirement, ViewSource};
use quorate_convert::AdditionWindow;
use quorate_core::enforcement::DeliveryState;
use quorate_core::engine::CancelToken;
use quorate_core::model::{
    EnforcementModes, Error, ErrorCode, Floors, JobGate, Revision, SilenceLimit, SuspensionUpdate, TupleUpdate,
    TypeRelation,
};
use quorate_core::mutant::Mutant;
use quorate_core::schema::Question;
use quorate_raft::{AwaitedRevisions, EnforcementPoints, PointConnection, SharedDeliveryState};
use quorate_runtime::clock::monotonic;
use quorate_runtime::sharing::Client;
use quorate_storage::store::{ChangeRecord, TupleRow, history_hashes};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::EnforcementService;
use super::ack_prediction::AckPrediction;
use super::messages::{Follow, FollowedSchema, FollowedSilences, PointEvent, PointMessage};
use super::relation_scope::{ActiveSchemas, RelationScope, Relations, by_type, needed, page};
use super::session::{FeedHandles, PointSession, stopping};
use crate::Call;
use crate::backend::{Backend, ReadContext, STORE_STATE};
use crate::stale_streams::until_stale;
use crate::stores::require_live;
use crate::stream_sender::{StreamError, StreamReceiver, StreamSender};

/// Messages that wait for the reader.
const MESSAGES_AHEAD: usize = 16;
/// Transactions read from the changelog at once.
pub(super) const TRANSACTIONS_AT_ONCE: usize = 128;
/// Interval of progress messages to a point while no write waits for it.
const PROGRESS: Duration = Duration::from_secs(1);
/// Why a point must discard its state.
const LOST: &str = "its state is not known to be part of the cluster's history";

/// The messages to a point. Ends with an error, or when either side disconnects.
pub type PointStream = StreamReceiver<PointEvent>;

/// What becomes of the state that a point has.
enum Resumption {
    /// The stream continues from it.
    Continued(ReadContext),
    /// There is none to continue from.
    Replaced,
    /// It is not part of this cluster's history, although it has its lineage.
    Lost,
}

impl EnforcementService {
    /// Begins to send an enforcement point what it needs, and to process its messages.
    pub fn follow(
        &self,
        call: Call,
        follow: Follow,
        messages: BoxStream<'static, Result<PointMessage, Error>>,
    ) -> BoxFuture<'_, Result<PointStream, Error>> {
        let following = async move {
            follow.bounds.check(&follow.questions)?;
            let resumption = self.resumption(call, &follow).await?;
            let questions = follow.questions.clone();
            let continues = matches!(resumption, Resumption::Continued(_));
            let is_lost = matches!(resumption, Resumption::Lost);
            let read_context = match resumption {
                Resumption::Continued(read_context) => read_context,
                Resumption::Replaced | Resumption::Lost => {
                    self.backend.read_context(call, Requirement::FullyConsistent).await?
                }
            };
            let task_context = read_context.clone();
            // The questions of a point that continues were valid when it began.
            let first =
                self.backend.pool.run(call.deadline, move || needed(&task_context, &questions, !continues)).await?;
            let RelationScope { relations, schemas, schema } = first;
            let stream_limits = self.backend.stream_limits(call, "start a new stream from the last confirmed state");
            let (sender, events) = StreamSender::new(MESSAGES_AHEAD, stream_limits);
            let required_revision = watch::Sender::new(Revision::ZERO);
            let connection = watch::Sender::new(None);
            let window = watch::Sender::new(AdditionWindow::default());
            let at = read_context.view.revision();
            let delivery: SharedDeliveryState = Arc::new(Mutex::new(DeliveryState::from(at.index())));
            let mut point_feed = PointFeed {
                backend: Arc::clone(&self.backend),
                call,
                questions: follow.questions.clone(),
                at,
                relations,
                schemas,
                delivery: Arc::clone(&delivery),
                connection: connection.subscribe(),
                changes: self.backend.changes()?,
                views: Arc::clone(self.backend.views()?),
                modes: Revision::ZERO,
                floors: Revision::ZERO,
                silences: None,
                window: follow.knows_additions.then(|| window.clone()),
                points: self.backend.points().cloned(),
                awaited: self.backend.points().map(|points| points.awaited()),
                required_revision: required_revision.subscribe(),
            };
            let (views, mut registration) = (Arc::clone(&point_feed.views), connection.subscribe());
            // A registered point has its lease as a bound. An output never registers.
            let stale = async move {
                tokio::select! {
                    biased;
                    () = registration.wait_for(Option::is_some).map(drop) => {}
                    error = until_stale(&*views, call.store) => return Err(Some(error)),
                }
                std::future::pending().await
            };
            let session = PointSession::new(
                &self.backend,
                call,
                follow,
                FeedHandles { required_revision, connection, delivery, window },
            );
            let following = PointEvent::Following { lineage: self.backend.lineage()?, store: call.store, continues };
            let end = self.backend.stopping.clone();
            tokio::spawn(Client::current().serve(async move {
                let ended = {
                    let feed = async {
                        sender.reserve().await?.send(following);
                        if is_lost {
                            let slot = sender.reserve().await?;
                            slot.send(PointEvent::Evicted { reason: LOST.to_owned(), discard: true });
                        }
                        point_feed.run(&sender, read_context, schema, continues).await
                    };
                    // Each part has a waker of its own: a message of the point does not poll what waits for changes,
                    // nor the other way round.
                    let mut parts = FuturesUnordered::<BoxFuture<'_, Result<(), StreamError>>>::new();
                    parts.push(end.cancelled().map(|()| Err(Some(stopping()))).boxed());
                    parts.push(sender.over().map(Err).boxed());
                    parts.push(session.run(&sender, messages).map(Err).boxed());
                    parts.push(feed.boxed());
                    parts.push(stale.boxed());
                    parts.next().await.expect("no part has ended before")
                };
                sender.end(ended);
                tokio::select! {
                    () = end.cancelled() => {}
                    () = point_feed.confirm_while_disconnected() => {}
                }
            }));
            Ok(events)
        };
        Box::pin(following.map_err(as_rejection))
    }

    /// Determines whether the point can continue from the state that it has.
    async fn resumption(&self, call: Call, follow: &Follow) -> Result<Resumption, Error> {
        let lineage = self.backend.lineage()?;
        let replica = follow.held.filter(|replica| replica.index > Revision::ZERO && replica.lineage == lineage);
        let Some(replica) = replica else { return Ok(Resumption::Replaced) };
        let read_context = match self.backend.read_context(call, Requirement::AtExactSnapshot(replica.index)).await {
            Ok(read_context) => read_context,
            Err(error) if error.code == ErrorCode::RevisionExpired => return Ok(Resumption::Replaced),
            Err(error) if error.code == ErrorCode::ZookieFromFuture => return Ok(Resumption::Lost),
            Err(error) => return Err(error),
        };
        let views = self.backend.views()?;
        let own = history_hashes::get(views.key_values(), replica.index)?;
        if replica.history_hash.is_some_and(|hash| hash != own) {
            return Ok(Resumption::Lost);
        }
        if replica.index < views.suspensions().complete_from {
            return Ok(Resumption::Replaced);
        }
        let source = self.backend.changes()?;
        let store = call.store;
        match self.backend.pool.run(call.deadline, move || source.changes(store, replica.index, 1)).await {
            Ok(_) => Ok(Resumption::Continued(read_context)),
            Err(error) if error.code == ErrorCode::RevisionExpired => Ok(Resumption::Replaced),
            Err(error) => Err(error),
        }
    }
}

/// To a point, a sealed store is gone. The point would take `Unavailable` for an outage, and might go on answering.
fn as_rejection(error: Error) -> Error {
    let is_of_state = error.details.iter().any(|(name, _)| *name == STORE_STATE);
    if is_of_state { Error { code: ErrorCode::UnknownStore, ..error } } else { error }
}

type Events = StreamSender<PointEvent>;

/// Sends one point the changes that it needs.
pub(super) struct PointFeed {
    pub(super) backend: Arc<Backend>,
    pub(super) call: Call,
    questions: Vec<Question>,
    /// Everything up to here was sent.
    pub(super) at: Revision,
    /// The relations that the point follows.
    pub(super) relations: Relations,
    /// The schemas that it decides by.
    schemas: ActiveSchemas,
    /// The changes that concern it and were sent, and those that it has confirmed.
    pub(super) delivery: SharedDeliveryState,
    /// `None` while the point is not registered on this stream.
    pub(super) connection: watch::Receiver<Option<Arc<PointConnection>>>,
    pub(super) changes: Arc<dyn ChangeSource>,
    pub(super) views: Arc<dyn ViewSource>,
    /// The revision of the modes that were sent last.
    modes: Revision,
    /// The revision of the floors that were sent last.
    floors: Revision,
    /// The maximum silences that were sent last.
    silences: Option<FollowedSilences>,
    /// The added relations that are in flight; `None` for a point that knows no additions.
    window: Option<watch::Sender<AdditionWindow>>,
    points: Option<Arc<EnforcementPoints>>,
    /// The revisions that writes wait for, by store.
    awaited: Option<watch::Receiver<Arc<AwaitedRevisions>>>,
    /// See [`FeedHandles::required_revision`].
    required_revision: watch::Receiver<Revision>,
}

impl PointFeed {
    /// Runs until there is a reason to end.
    async fn run(
        &mut self,
        events: &Events,
        read_context: ReadContext,
        schema: FollowedSchema,
        continues: bool,
    ) -> Result<(), StreamError> {
        events.reserve().await?.send(PointEvent::Schema(FollowedSchema { reloads: !continues, ..schema }));
        if !continues {
            self.load(events, &read_context, &self.relations, None).await?;
        }
        self.send_suspended(events, &read_context).await?;
        drop(read_context);
        self.send_settings(events).await?;
        events.reserve().await?.send(PointEvent::Loaded { index: self.at, time: self.views.time_bounds().earliest });
        let mut announced = Revision::ZERO;
        let mut has_changed = false;
        let mut prediction = AckPrediction::default();
        let mut ticks = tokio::time::interval(PROGRESS);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let at = self.at;
            let awaited = self.awaited();
            let required = awaited.max(*self.required_revision.borrow_and_update());
            prediction.learn(awaited);
            let sent_changes = std::mem::take(&mut has_changed);
            if at > announced && at >= required && (required > announced || sent_changes && prediction.expects()) {
                announced = self.request_confirmation(events).await?;
            }
            tokio::select! {
                biased;
                waited = self.changes.applied_after(at) => {
                    waited.map_err(Some)?;
                    let next = self.read(events, at).await?;
                    has_changed = !next.records.is_empty();
                    self.send_changes(events, next).await?;
                }
                () = changed(&mut self.awaited) => {}
                Ok(()) = self.required_revision.changed() => {}
                _ = ticks.tick(), if at > announced => announced = self.request_confirmation(events).await?,
            }
        }
    }

    /// Tells the point that everything up to here was sent, which asks it to confirm that. Returns the revision.
    async fn request_confirmation(&self, events: &Events) -> Result<Revision, StreamError> {
        events.reserve().await?.send(PointEvent::Progress { index: self.at, time: self.views.time_bounds().earliest });
        self.delivery.lock().ask(self.at.index());
        Ok(self.at)
    }

    /// The last revision that a write waits for.
    fn awaited(&mut self) -> Revision {
        let store = self.call.store;
        let awaited = self.awaited.as_mut().and_then(|awaited| awaited.borrow_and_update().get(&store).copied());
        awaited.unwrap_or_default()
    }

    async fn read(&self, events: &Events, after: Revision) -> Result<Changes, StreamError> {
        let store = self.call.store;
        if let Some(known) = self.changes.remembered(store, after, TRANSACTIONS_AT_ONCE).map_err(Some)? {
            return Ok(known);
        }
        let source = Arc::clone(&self.changes);
        self.step(events, move |_: &CancelToken| source.changes(store, after, TRANSACTIONS_AT_ONCE)).await
    }

    async fn step<T, W>(&self, events: &Events, work: W) -> Result<T, StreamError>
    where
        T: Send + 'static,
        W: FnOnce(&CancelToken) -> Result<T, Error> + Send + 'static,
    {
        events.step(&self.backend.pool, self.backend.limits.request_timeout, work).await
    }

    /// Sends the part of `changes` that the point needs.
    async fn send_changes(&mut self, events: &Events, changes: Changes) -> Result<(), StreamError> {
        self.send_settings(events).await?;
        let mut suspensions = self.suspension_changes(changes.through)?.into_iter().peekable();
        for (index, record) in &changes.records {
            while let Some(change) = suspensions.next_if(|change| change.index < *index) {
                self.send_suspension_change(events, change).await?;
            }
            self.delivery.lock().read(index.index().saturating_sub(1));
            if record.schema_changed && self.follow_schema(events, *index).await? {
                // The next read continues after the state that was loaded.
                return Ok(());
            }
            let updates = needed_updates(record, &self.relations);
            if !updates.is_empty() {
                self.mark_relevant(*index);
                events.reserve().await?.send(PointEvent::Changes { index: *index, updates });
            }
        }
        for change in suspensions {
            self.send_suspension_change(events, change).await?;
        }
        self.advance_to(changes.through);
        Ok(())
    }

    /// The changes of suspensions that were not sent yet, up to `through`.
    fn suspension_changes(&self, through: Revision) -> Result<Vec<SuspensionUpdate>, StreamError> {
        const BEHIND: &str = "the stream is too far behind to know who was suspended; start a new one";
        let history = self.views.suspensions();
        if self.at < history.complete_from {
            return Err(Some(Error::new(ErrorCode::Unavailable, BEHIND)));
        }
        Ok(history.changes(self.call.store, self.at, through))
    }

    async fn send_suspension_change(&self, events: &Events, change: SuspensionUpdate) -> Result<(), StreamError> {
        self.mark_relevant(change.index);
        events.reserve().await?.send(PointEvent::Suspensions(change));
        Ok(())
    }

    /// Sends all who are suspended in the state of `read_context`.
    async fn send_suspended(&self, events: &Events, read_context: &ReadContext) -> Result<(), StreamError> {
        let at = read_context.view.revision();
        let suspended = read_context.suspended.clone();
        for page in self.step(events, move |_: &CancelToken| Ok(SuspensionUpdate::pages(at, &suspended))).await? {
            events.reserve().await?.send(PointEvent::Suspensions(page));
        }
        Ok(())
    }

    /// Notes that the entry at `index` affects the point's answers.
    fn mark_relevant(&self, index: Revision) {
        self.delivery.lock().concern(index.index());
    }

    /// Notes that everything up to `index` was sent, or does not concern the point.
    pub(super) fn advance_to(&mut self, index: Revision) {
        self.at = index;
        self.delivery.lock().read(index.index());
        if let Some(connection) = &*self.connection.borrow() {
            connection.notify_progress();
        }
    }

    /// The current modes and floors, if the point does not have them yet.
    pub(super) fn unsent_settings(&self) -> (Option<Arc<EnforcementModes>>, Option<Arc<Floors>>) {
        let table = self.points.as_ref().map(|points| points.table());
        let modes = table.as_ref().and_then(|table| table.modes(self.call.store)).cloned();
        let floors = self.views.floors(self.call.store);
        (modes.filter(|modes| modes.since > self.modes), Some(floors).filter(|floors| floors.version > self.floors))
    }

    /// Sends the modes and floors if they have changed. They may belong to an entry that is yet to be sent: what they
    /// were before it is no longer known.
    async fn send_settings(&mut self, events: &Events) -> Result<(), StreamError> {
        let (modes, floors) = self.unsent_settings();
        if let Some(modes) = modes {
            self.mark_relevant(modes.since);
            self.modes = modes.since;
            events.reserve().await?.send(PointEvent::Modes(modes));
        }
        if let Some(floors) = &floors {
            self.mark_relevant(floors.version);
            self.floors = floors.version;
        }
        let mut silences = self.with_gates(self.followed_silences()).map_err(Some)?;
        let lost_zookies = crate::stores::lost_zookies(&self.backend.zookie_history(self.call.store).map_err(Some)?);
        if !lost_zookies.is_empty() {
            silences.get_or_insert_default().lost_zookies = lost_zookies;
        }
        let floors = floors.or_else(|| (silences != self.silences).then(|| self.views.floors(self.call.store)));
        self.silences = silences;
        if let Some(floors) = floors {
            let silences = self.silences.clone().unwrap_or_default();
            events.reserve().await?.send(PointEvent::Floors(floors, silences));
        }
        Ok(())
    }

    /// Adds the gates of jobs that the point has yet to pass, as limits. The last one stays for those who follow the point.
    fn with_gates(&self, silences: Option<FollowedSilences>) -> Result<Option<FollowedSilences>, Error> {
        let Some(jobs) = self.views.jobs(self.call.store)? else { return Ok(silences) };
        let is_followed = |it: &TypeRelation| self.relations.contains(&(it.object_type.clone(), it.relation.clone()));
        let is_ahead = |gate: &JobGate| gate.until.is_none_or(|until| until > self.at);
        let concerns = |gate: &&JobGate| gate.relations.iter().any(is_followed);
        let ahead: Vec<&JobGate> =
            jobs.gates_since(self.at).iter().filter(|gate| is_ahead(gate)).filter(concerns).collect();
        let passed = jobs.gates.iter().filter(|gate| !is_ahead(gate)).rfind(concerns);
        if Mutant::FeedOmitsGate.is_on() || (ahead.is_empty() && passed.is_none()) {
            return Ok(silences);
        }
        let mut silences = silences.unwrap_or_default();
        if !ahead.is_empty() {
            silences.substituted_types = self.schemas.types().cloned().collect();
        }
        silences.limits.extend(ahead.into_iter().chain(passed).map(JobGate::as_limit));
        Ok(Some(silences))
    }

    /// The maximum silences that concern the point; `None` if its store never had one.
    fn followed_silences(&self) -> Option<FollowedSilences> {
        let is_followed =
            |owned: &TypeRelation| self.relations.contains(&(owned.object_type.clone(), owned.relation.clone()));
        let all = self.views.silence_limits(self.call.store)?;
        // A point knows only limits that name relations.
        let with_relations = |limit: &SilenceLimit| {
            let followed =
                self.relations.iter().cloned().map(|(object_type, relation)| TypeRelation { object_type, relation });
            let relations = if limit.is_of_copy() { followed.collect() } else { limit.relations.clone() };
            SilenceLimit { relations, ..limit.clone() }
        };
        let limits: Vec<SilenceLimit> =
            all.iter().map(with_relations).filter(|limit| limit.relations.iter().any(is_followed)).collect();
        let substituted_types = self.schemas.types().filter(|_| !limits.is_empty()).cloned().collect();
        Some(FollowedSilences { limits, substituted_types, lost_zookies: Vec::new() })
    }

    /// Sends the schema that the entry at `index` wrote, and the relations that it adds. A point that knows no additions
    /// gets all relationships again, of a state at `index` or later, which is then reached. Returns whether it did.
    async fn follow_schema(&mut self, events: &Events, index: Revision) -> Result<bool, StreamError> {
        if let Err(error) = require_live(&*self.views, self.call.store).map_err(as_rejection) {
            if error.code == ErrorCode::UnknownStore {
                // Edges of earlier builds take the error alone for an outage, and may go on without a lease.
                events.reserve().await?.send(PointEvent::Evicted { reason: error.message.clone(), discard: true });
            }
            return Err(Some(error));
        }
        let (at_change, now) = self.needed_at(events, Requirement::AtExactSnapshot(index)).await?;
        if now.relations.is_subset(&self.relations) {
            if now.relations != self.relations || self.schemas.change_matters(&now.schemas) {
                self.mark_relevant(index);
            }
            (self.relations, self.schemas) = (now.relations, now.schemas);
            self.send_settings(events).await?;
            events.reserve().await?.send(PointEvent::Schema(now.schema));
            return Ok(false);
        }
        self.mark_relevant(index);
        if let Some(window) = self.window.clone() {
            events.reserve().await?.send(PointEvent::Schema(FollowedSchema { adds: true, ..now.schema }));
            self.load(events, &at_change, &(&now.relations - &self.relations), Some(&window)).await?;
            (self.relations, self.schemas) = (now.relations, now.schemas);
            self.send_settings(events).await?;
            events.reserve().await?.send(PointEvent::Loaded { index, time: self.views.time_bounds().earliest });
            return Ok(false);
        }
        drop(at_change);
        let (read_context, now) = self.needed_at(events, Requirement::AtLeastAsFresh(index)).await?;
        events.reserve().await?.send(PointEvent::Schema(FollowedSchema { reloads: true, ..now.schema }));
        self.load(events, &read_context, &now.relations, None).await?;
        self.send_suspended(events, &read_context).await?;
        (self.relations, self.schemas) = (now.relations, now.schemas);
        let loaded = read_context.view.revision();
        self.mark_relevant(loaded);
        self.send_settings(events).await?;
        events.reserve().await?.send(PointEvent::Loaded { index: loaded, time: self.views.time_bounds().earliest });
        self.advance_to(loaded);
        Ok(true)
    }

    async fn needed_at(
        &self,
        events: &Events,
        requirement: Requirement,
    ) -> Result<(ReadContext, RelationScope), StreamError> {
        let call = Call { deadline: monotonic() + self.backend.limits.request_timeout, ..self.call };
        let read_context = events.while_read(self.backend.read_context(call, requirement)).await?;
        let task_context = read_context.clone();
        let questions = self.questions.clone();
        let now = self.step(events, move |_: &CancelToken| needed(&task_context, &questions, false)).await?;
        Ok((read_context, now))
    }

    /// Sends all relationships of `relations` at the state of `read_context`: those of an addition within its `window`.
    async fn load(
        &self,
        events: &Events,
        read_context: &ReadContext,
        relations: &Relations,
        window: Option<&watch::Sender<AdditionWindow>>,
    ) -> Result<(), StreamError> {
        for (resource_type, relations) in by_type(relations) {
            let of_type = Arc::new((resource_type, relations));
            let mut after = None;
            loop {
                let view = Arc::clone(&read_context.view);
                let of_type = Arc::clone(&of_type);
                let read = move |_: &CancelToken| page(view.as_ref(), &of_type.0, &of_type.1, after.as_ref());
                let (rows, next) = self.step(events, read).await?;
                if let Some(window) = window {
                    send_added(events, window, rows).await?;
                } else if !rows.is_empty() {
                    events.reserve().await?.send(PointEvent::Relationships(rows));
                }
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Sends relationships of an addition, no faster than the point receives them.
async fn send_added(
    events: &Events,
    window: &watch::Sender<AdditionWindow>,
    rows: Vec<TupleRow>,
) -> Result<(), StreamError> {
    const UNACKNOWLEDGED: &str =
        "the enforcement point does not acknowledge the relationships that it is sent; start a new stream";
    let mut changed = window.subscribe();
    for batch in AdditionWindow::batches(rows) {
        let room = changed.wait_for(|window| window.has_room(monotonic()));
        if tokio::time::timeout(AdditionWindow::TIMEOUT, room).await.is_err() {
            return Err(Some(Error::new(ErrorCode::Unavailable, UNACKNOWLEDGED)));
        }
        window.send_modify(|window| window.send(&batch, monotonic()));
        events.reserve().await?.send(PointEvent::Relationships(batch));
    }
    Ok(())
}

/// Returns when writes wait for more than before; never if there is no cluster.
async fn changed(awaited: &mut Option<watch::Receiver<Arc<AwaitedRevisions>>>) {
    let has_changed = match awaited {
        Some(awaited) => awaited.changed().await.is_ok(),
        None => false,
    };
    if !has_changed {
        std::future::pending().await
    }
}

pub(super) fn needed_updates(record: &ChangeRecord, relations: &Relations) -> Vec<TupleUpdate> {
    let is_followed = |update: &&TupleUpdate| {
        let key = &update.tuple.key;
        relations.contains(&(key.resource.object_type.clone(), key.relation.clone()))
    };
    record.updates.iter().filter(is_followed).cloned().collect()
}
