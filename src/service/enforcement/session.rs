//! Handles the messages that an enforcement point (a process that answers checks from its own replica) sends to its
//! node: the point registers, confirms changes, and renews the lease under which it may allow requests.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};
use quorate_consistency::{Requirement, ViewSource};
use quorate_convert::AdditionWindow;
use quorate_core::enforcement::Predecessor;
use quorate_core::model::{Error, ErrorCode, Revision, StoreId, limits, millis};
use quorate_core::mutant::Mutant;
use quorate_raft::{EnforcementPoints, PointConnection, RenewalResult, SharedDeliveryState};
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{ChangePoints, PointChange, PointRefusal, PointTable, RegisterPoint};
use tokio::sync::watch;

use super::messages::{Follow, NewPoint, PointEvent, PointMessage};
use crate::Call;
use crate::backend::{Backend, proposal_result};
use crate::stream_sender::{StreamError, StreamSender};

/// Duration of a lease. A silent point delays a write for that long.
pub const LEASE: Duration = Duration::from_secs(3);
/// Limit of pending renewals for one point. It sends one each second.
const MAX_PENDING_RENEWALS: usize = 8;
/// How long a renewal waits for this node to confirm the age of its state.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);
/// After this time, the lease of a point's predecessor (its process before a restart) has ended, unless the predecessor renews it.
const PREDECESSOR_WAIT: Duration = Duration::from_millis(3_500);

/// The error for a point whose node stops.
pub(super) fn stopping() -> Error {
    Error::new(ErrorCode::Unavailable, "this node is stopping; continue at another one, from the last confirmed state")
}

/// Processes the messages from one point. The point's *feed* (`feed.rs`) runs beside the session, and sends the changes.
pub(super) struct PointSession {
    backend: Arc<Backend>,
    call: Call,
    /// The request that opened the stream.
    follow: Follow,
    /// `None` on a server that is not a cluster.
    points: Option<Arc<EnforcementPoints>>,
    feed: FeedHandles,
    /// Whether the leader has refused a renewal. This node's table may still list the point, but it must register again.
    was_evicted: bool,
    /// For a point that may answer without a lease: the maximum age of its state.
    max_staleness: Option<Duration>,
    is_removing_predecessor: bool,
}

/// What a session shares with the point's feed.
pub(super) struct FeedHandles {
    /// The revision up to which the feed must report its progress to the point without delay.
    pub(super) required_revision: watch::Sender<Revision>,
    /// `None` while the point is not registered on this stream.
    pub(super) connection: watch::Sender<Option<Arc<PointConnection>>>,
    /// What the feed has sent, and what the point has confirmed.
    pub(super) delivery: SharedDeliveryState,
    /// The batches of added relations that the point has not acknowledged yet.
    pub(super) window: watch::Sender<AdditionWindow>,
}

/// The number of a renewal, and its result.
type Renewals = FuturesUnordered<BoxFuture<'static, (u64, RenewalResult)>>;

impl PointSession {
    pub(super) fn new(backend: &Arc<Backend>, call: Call, follow: Follow, feed: FeedHandles) -> Self {
        Self {
            backend: Arc::clone(backend),
            call,
            follow,
            points: backend.points().cloned(),
            feed,
            was_evicted: false,
            max_staleness: None,
            is_removing_predecessor: false,
        }
    }

    /// Runs until the point disconnects, or sends something invalid.
    pub(super) async fn run(
        mut self,
        events: &StreamSender<PointEvent>,
        mut messages: BoxStream<'static, Result<PointMessage, Error>>,
    ) -> StreamError {
        let mut renewals = Renewals::new();
        loop {
            let reply = tokio::select! {
                incoming = messages.next() => match incoming {
                    Some(Ok(incoming)) => self.handle(incoming, &mut renewals).await,
                    Some(Err(error)) => Err(error),
                    None => return None,
                },
                Some((number, result)) = renewals.next() => Ok(self.renewal_event(number, result)),
            };
            match reply {
                Ok(Some(event)) => match events.reserve().await {
                    Ok(permit) => permit.send(event),
                    Err(ended) => return ended,
                },
                Ok(None) => {}
                Err(error) => return Some(error),
            }
        }
    }

    /// Processes a message, and returns the immediate answer, if any.
    async fn handle(&mut self, incoming: PointMessage, renewals: &mut Renewals) -> Result<Option<PointEvent>, Error> {
        match incoming {
            PointMessage::Register(point) => self.register(point).await.map(Some),
            PointMessage::Renew { number, confirmed, clock_jump_ms } => {
                let connection =
                    self.feed.connection.borrow().clone().filter(|_| renewals.len() < MAX_PENDING_RENEWALS);
                if let Some(connection) = connection {
                    connection.confirm(confirmed);
                    connection.record_clock_jump(clock_jump_ms);
                    let views = Arc::clone(self.backend.views()?);
                    let store = self.call.store;
                    let max_staleness = self.max_staleness;
                    let renewal = async move {
                        if !is_fresh_for_lease(views.as_ref(), store, max_staleness).await {
                            return (number, RenewalResult::NotNow);
                        }
                        (number, connection.renew(confirmed).await)
                    };
                    renewals.push(renewal.boxed());
                }
                Ok(None)
            }
            PointMessage::Confirm(index) => {
                if let Some(connection) = &*self.feed.connection.borrow() {
                    connection.confirm(index);
                }
                Ok(None)
            }
            PointMessage::Received(batches) => {
                self.feed.window.send_modify(|window| window.acknowledge(batches, monotonic()));
                Ok(None)
            }
            PointMessage::Leave => {
                if let Some(connection) = self.feed.connection.send_replace(None) {
                    connection.leave(monotonic() + self.backend.limits.request_timeout).await?;
                }
                Ok(None)
            }
        }
    }

    fn renewal_event(&mut self, number: u64, result: RenewalResult) -> Option<PointEvent> {
        const EVICTED: &str = "the enforcement point did not renew its lease in time, or was removed; register it \
                               again";
        match result {
            RenewalResult::Granted => {
                let views = self.backend.views().ok();
                let ceiling = views.map(|views| views.ceiling());
                // If all clocks have jumped, this node's clock must not confirm the point's.
                let clock = views.map(|views| views.time_bounds()).filter(|now| now.is_exact()).map(|now| now.earliest);
                Some(PointEvent::Granted { number, fresh: self.applied_index_and_age(), ceiling, clock })
            }
            RenewalResult::Evicted => {
                self.was_evicted = true;
                self.feed.connection.send_replace(None);
                Some(PointEvent::Evicted { reason: EVICTED.to_owned(), discard: false })
            }
            RenewalResult::NotNow => None,
        }
    }

    /// The applied index, and the maximum possible age of the state at that index. Requires the feed to reach the index.
    fn applied_index_and_age(&self) -> Option<(Revision, Duration)> {
        let age = self.backend.views().ok()?.age()?;
        // The index is read after the age, so its state is at least that fresh.
        let index = self.points.as_ref()?.applied();
        self.require_progress(index);
        Some((index, age))
    }

    /// Raises [`FeedHandles::required_revision`] to at least `index`.
    fn require_progress(&self, index: Revision) {
        self.feed.required_revision.send_if_modified(|required| {
            let is_later = index > *required;
            *required = index.max(*required);
            is_later
        });
    }

    async fn register(&mut self, point: NewPoint) -> Result<PointEvent, Error> {
        const OTHER_QUESTIONS: &str =
            "this enforcement point was registered with another scope; choose another instance number for this one";
        const NO_CLUSTER: &str = "this server is not a cluster, so it cannot register enforcement points";
        let points = &self.points.clone().ok_or_else(|| Error::new(ErrorCode::WrongState, NO_CLUSTER))?;
        let call = Call { deadline: monotonic() + self.backend.limits.request_timeout, ..self.call };
        if point.version.len() > limits::POINT_VERSION_BYTES {
            let message = format!("the version of a point has at most {} bytes", limits::POINT_VERSION_BYTES);
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        self.remove_predecessor_later(points, &point);
        let NewPoint { instance, name, version, successor_of, max_staleness, is_in_shadow_mode } = point;
        let bounds = &self.follow.bounds;
        let max_points = u32::try_from(limits::POINTS).unwrap_or(u32::MAX);
        let register = RegisterPoint {
            instance,
            name,
            version,
            questions: self.follow.questions.iter().map(ToString::to_string).collect(),
            lease_ms: u32::try_from(LEASE.as_millis()).unwrap_or(u32::MAX),
            successor_of: successor_of.and_then(Predecessor::ended),
            key: bounds.key.as_ref().to_owned(),
            max_points_of_key: bounds.most.map_or(max_points, NonZeroU32::get),
        };
        let store = self.call.store;
        self.max_staleness = max_staleness;
        let registered_at = (!self.was_evicted)
            .then(|| existing_registration(&points.table(), store, &register, max_staleness))
            .flatten();
        if let Some(at) = registered_at {
            return Ok(self.connect(points, instance, at, is_in_shadow_mode));
        }
        let change = match max_staleness {
            None => PointChange::Register(register),
            Some(age) => {
                let max_staleness_ms = millis(age);
                PointChange::RegisterUnawaited { register, max_staleness_ms }
            }
        };
        let change = ChangePoints { store, change };
        let result = proposal_result::<ChangePoints>(self.backend.propose(call, change.into()).await?)?;
        if matches!(result.outcome, Err(PointRefusal::TooMany { .. })) {
            points.record_refusal(&bounds.key);
        }
        let at = result.outcome.map_err(refusal_error)?.unwrap_or(result.revision);
        if self.follow.keeps_to_scope {
            let record = points.registration(instance, at, call.deadline).await;
            let questions = self.follow.questions.iter().map(ToString::to_string);
            if record.is_some_and(|record| !questions.eq(record.questions.iter().cloned())) {
                return Err(Error::new(ErrorCode::InvalidArgument, OTHER_QUESTIONS));
            }
        }
        Ok(self.connect(points, instance, at, is_in_shadow_mode))
    }

    /// Removes a predecessor that may still run, if it turns out not to renew its lease. Otherwise it would keep one of
    /// the slots of its API key.
    fn remove_predecessor_later(&mut self, points: &Arc<EnforcementPoints>, point: &NewPoint) {
        let Some(Predecessor { instance, .. }) = point.successor_of.filter(|it| it.ended().is_none()) else { return };
        let store = self.call.store;
        let table = points.table();
        // A point that answers without the cluster may be silent and still allow, so awaited writes must go on naming it.
        let is_replaced = table.get(instance).is_some_and(|record| {
            record.store == store
                && record.key.as_str() == &*self.follow.bounds.key
                && (table.max_staleness(instance).is_none() || record.name == point.name)
        });
        if !is_replaced || std::mem::replace(&mut self.is_removing_predecessor, true) {
            return;
        }
        let points = Arc::downgrade(points);
        let timeout = self.backend.limits.request_timeout;
        tokio::spawn(async move {
            tokio::time::sleep(PREDECESSOR_WAIT).await;
            if let Some(points) = points.upgrade() {
                // If this fails, the leader evicts the predecessor later.
                let _ = points.remove_if_silent(store, instance, monotonic() + timeout).await;
            }
        });
    }

    /// Makes this stream the one whose confirmations and renewals speak for the point.
    fn connect(
        &self,
        points: &Arc<EnforcementPoints>,
        instance: u64,
        at: Revision,
        is_in_shadow_mode: bool,
    ) -> PointEvent {
        let delivery = Arc::clone(&self.feed.delivery);
        let connection = PointConnection::new(
            Arc::clone(points),
            self.call.store,
            instance,
            at,
            delivery,
            self.follow.keeps_to_scope,
            is_in_shadow_mode,
        );
        self.feed.connection.send_replace(Some(Arc::new(connection)));
        self.require_progress(at);
        PointEvent::Registered { instance, at, lease: LEASE, max_staleness: self.max_staleness }
    }
}

/// Whether this node's state is fresh enough to pass on a lease. A node that gets no log may still reach the leader. The lease must
/// end before the state reaches the ceiling (the maximum staleness), since edges of earlier builds do not look at its age.
async fn is_fresh_for_lease(views: &dyn ViewSource, store: StoreId, max_staleness: Option<Duration>) -> bool {
    let ceiling = views.ceiling();
    let deadline = monotonic() + REFRESH_TIMEOUT;
    // The state of a point is older than that of its node, so the node tries to stay well within the ceiling.
    let requirement = Requirement::MaxStaleness { bound: ceiling / 4, local_only: false };
    if Mutant::EdgeWithoutCeiling.is_on() {
        return true;
    }
    if views.view(store, requirement, deadline).await.is_ok() {
        return true;
    }
    let bound = ceiling.max(max_staleness.unwrap_or_default()).saturating_sub(LEASE).max(LEASE);
    views.view(store, Requirement::MaxStaleness { bound, local_only: true }, deadline).await.is_ok()
}

/// The entry that registered this point, if another entry would change nothing. So a point that changes nodes need not
/// wait until there is a leader. If it was evicted since, and this node does not know yet, the leader refuses its next
/// renewal.
fn existing_registration(
    table: &PointTable,
    store: StoreId,
    register: &RegisterPoint,
    max_staleness: Option<Duration>,
) -> Option<Revision> {
    let record = table.get(register.instance).filter(|record| record.evicted_at.is_none())?;
    let is_same = (record.store, &record.key, &record.questions) == (store, &register.key, &register.questions)
        && table.max_staleness(register.instance) == max_staleness;
    is_same.then_some(record.registered_at)
}

fn refusal_error(refusal: PointRefusal) -> Error {
    const INSTANCE_IN_USE: &str =
        "another enforcement point has this instance number; choose a random one for each process and store";
    match refusal {
        PointRefusal::TooMany { limit } => {
            let message = format!(
                "the limit of {limit} enforcement points is reached; stop some, and remove those that are gone with `quorate \
                 edge remove`"
            );
            Error::new(ErrorCode::ResourceExhausted, message)
        }
        PointRefusal::Taken | PointRefusal::Outdated => Error::new(ErrorCode::InvalidArgument, INSTANCE_IN_USE),
    }
}
