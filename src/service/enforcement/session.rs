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
pub(super) const LEASE: Duration = Duration::from_secs(3);
/// Limit of pending renewals for one point. It sends one each second.
const RENEWALS: usize = 8;
/// How long a renewal waits for this node to confirm the age of its state.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);
/// After this time, the lease of a predecessor has ended unless that still runs.
const PREDECESSOR_WAIT: Duration = Duration::from_millis(3_500);

/// The error for a point whose node stops.
pub(super) fn stopping() -> Error {
    Error::new(ErrorCode::Unavailable, "this node is stopping; continue at another one, from the last confirmed state")
}

/// Processes the messages of one point.
pub(super) struct PointSession {
    backend: Arc<Backend>,
    call: Call,
    follow: Follow,
    points: Option<Arc<EnforcementPoints>>,
    /// The revision to reach at once: that of the point's registration, or that up to which it is surely fresh.
    wanted: watch::Sender<Revision>,
    /// The registration that the point uses on this connection, for the task that sends it the changes.
    connected: watch::Sender<Option<Arc<PointConnection>>>,
    /// Whether the leader refused a registration that this node still knew.
    is_refused: bool,
    /// The greatest age of the state that the point decides by without a lease, if it does.
    max_staleness: Option<Duration>,
    /// Whether the removal of the point's predecessor has begun.
    is_removing_predecessor: bool,
    /// What that task has sent.
    account: SharedDeliveryState,
    /// The added relations that this task has in flight.
    window: watch::Sender<AdditionWindow>,
}

/// The number of a renewal, and its result.
type Renewals = FuturesUnordered<BoxFuture<'static, (u64, RenewalResult)>>;

impl PointSession {
    pub(super) fn new(
        backend: &Arc<Backend>,
        call: Call,
        follow: Follow,
        wanted: watch::Sender<Revision>,
        connected: watch::Sender<Option<Arc<PointConnection>>>,
        account: SharedDeliveryState,
        window: watch::Sender<AdditionWindow>,
    ) -> Self {
        let points = backend.points().cloned();
        Self {
            backend: Arc::clone(backend),
            call,
            follow,
            points,
            wanted,
            connected,
            is_refused: false,
            max_staleness: None,
            is_removing_predecessor: false,
            account,
            window,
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
                Some((number, renewed)) = renewals.next() => Ok(self.renewed(number, renewed)),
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
                let connected = self.connected.borrow().clone().filter(|_| renewals.len() < RENEWALS);
                if let Some(connected) = connected {
                    connected.confirm(confirmed);
                    connected.record_clock_jump(clock_jump_ms);
                    let views = Arc::clone(self.backend.views()?);
                    let store = self.call.store;
                    let max_staleness = self.max_staleness;
                    let renewal = async move {
                        if !is_fresh_for_lease(views.as_ref(), store, max_staleness).await {
                            return (number, RenewalResult::NotNow);
                        }
                        (number, connected.renew(confirmed).await)
                    };
                    renewals.push(renewal.boxed());
                }
                Ok(None)
            }
            PointMessage::Confirm(index) => {
                if let Some(connected) = &*self.connected.borrow() {
                    connected.confirm(index);
                }
                Ok(None)
            }
            PointMessage::Received(batches) => {
                self.window.send_modify(|window| window.acknowledge(batches, monotonic()));
                Ok(None)
            }
            PointMessage::Leave => {
                if let Some(connected) = self.connected.send_replace(None) {
                    connected.leave(monotonic() + self.backend.limits.request_timeout).await?;
                }
                Ok(None)
            }
        }
    }

    fn renewed(&mut self, number: u64, renewed: RenewalResult) -> Option<PointEvent> {
        const FENCED: &str = "the enforcement point did not renew its lease in time, or was removed; register it \
                                again";
        match renewed {
            RenewalResult::Granted => {
                let views = self.backend.views().ok();
                let ceiling = views.map(|views| views.ceiling());
                // If all clocks have jumped, this one must not confirm the point's.
                let clock = views.map(|views| views.time_bounds()).filter(|now| now.is_exact()).map(|now| now.earliest);
                Some(PointEvent::Granted { number, fresh: self.fresh(), ceiling, clock })
            }
            RenewalResult::Fenced => {
                self.is_refused = true;
                self.connected.send_replace(None);
                Some(PointEvent::Fenced { reason: FENCED.to_owned(), discard: false })
            }
            RenewalResult::NotNow => None,
        }
    }

    /// An index, and the maximum possible age of the state at that index.
    fn fresh(&self) -> Option<(Revision, Duration)> {
        let age = self.backend.views().ok()?.age()?;
        // What was applied when the age was determined is applied now.
        let index = self.points.as_ref()?.applied();
        self.want(index);
        Some((index, age))
    }

    /// Raises the revision that the point's feed must reach at once to at least `index`.
    fn want(&self, index: Revision) {
        self.wanted.send_if_modified(|wanted| {
            let is_more = index > *wanted;
            *wanted = index.max(*wanted);
            is_more
        });
    }

    async fn register(&mut self, point: NewPoint) -> Result<PointEvent, Error> {
        const OTHER_QUESTIONS: &str =
            "this enforcement point was registered with another scope; choose another instance number for this one";
        const ALONE: &str = "this server is not a cluster, so it cannot register enforcement points";
        let points = &self.points.clone().ok_or_else(|| Error::new(ErrorCode::WrongState, ALONE))?;
        let call = Call { deadline: monotonic() + self.backend.limits.request_timeout, ..self.call };
        if point.version.len() > limits::POINT_VERSION_BYTES {
            let message = format!("the version of a point has at most {} bytes", limits::POINT_VERSION_BYTES);
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
        self.remove_predecessor_later(points, &point);
        let NewPoint { instance, name, version, successor_of, max_staleness, is_shadow } = point;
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
        let known = (!self.is_refused).then(|| registered(&points.table(), store, &register, max_staleness)).flatten();
        if let Some(at) = known {
            return Ok(self.connect(points, instance, at, is_shadow));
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
        let at = result.outcome.map_err(refused)?.unwrap_or(result.revision);
        if self.follow.keeps_to_scope {
            let known = points.registration(instance, at, call.deadline).await;
            let asks = self.follow.questions.iter().map(ToString::to_string);
            if known.is_some_and(|known| !asks.eq(known.questions.iter().cloned())) {
                return Err(Error::new(ErrorCode::InvalidArgument, OTHER_QUESTIONS));
            }
        }
        Ok(self.connect(points, instance, at, is_shadow))
    }

    /// Removes a predecessor that may still run, if it turns out not to renew its lease. Otherwise it would keep a place
    /// among the points of its key.
    fn remove_predecessor_later(&mut self, points: &Arc<EnforcementPoints>, point: &NewPoint) {
        let Some(Predecessor { instance, .. }) = point.successor_of.filter(|it| it.ended().is_none()) else { return };
        let store = self.call.store;
        let table = points.table();
        // A point that answers without the cluster may be silent and still allow, so awaited writes must go on naming it.
        let is_replaced = table.get(instance).is_some_and(|known| {
            known.store == store
                && known.key.as_str() == &*self.follow.bounds.key
                && (table.max_staleness(instance).is_none() || known.name == point.name)
        });
        if !is_replaced || std::mem::replace(&mut self.is_removing_predecessor, true) {
            return;
        }
        let points = Arc::downgrade(points);
        let timeout = self.backend.limits.request_timeout;
        tokio::spawn(async move {
            tokio::time::sleep(PREDECESSOR_WAIT).await;
            if let Some(points) = points.upgrade() {
                // If this fails, the leader fences the predecessor later.
                let _ = points.remove_if_silent(store, instance, monotonic() + timeout).await;
            }
        });
    }

    /// From now on, the messages of the point to this node count.
    fn connect(&self, points: &Arc<EnforcementPoints>, instance: u64, at: Revision, is_shadow: bool) -> PointEvent {
        let account = Arc::clone(&self.account);
        let connection = PointConnection::new(
            Arc::clone(points),
            self.call.store,
            instance,
            at,
            account,
            self.follow.keeps_to_scope,
            is_shadow,
        );
        self.connected.send_replace(Some(Arc::new(connection)));
        self.want(at);
        PointEvent::Registered { instance, at, lease: LEASE, max_staleness: self.max_staleness }
    }
}

/// Whether this node may pass on a lease: one that gets no log can still reach the leader. The lease must end before the
/// state reaches the ceiling, since edges of earlier builds do not look at its age.
async fn is_fresh_for_lease(views: &dyn ViewSource, store: StoreId, max_staleness: Option<Duration>) -> bool {
    let ceiling = views.ceiling();
    let deadline = monotonic() + REFRESH_TIMEOUT;
    // The state of a point is older than that of its node, so the node tries to stay well within the ceiling.
    let wanted = Requirement::MaxStaleness { bound: ceiling / 4, local_only: false };
    if Mutant::EdgeWithoutCeiling.is_on() {
        return true;
    }
    if views.view(store, wanted, deadline).await.is_ok() {
        return true;
    }
    let bound = ceiling.max(max_staleness.unwrap_or_default()).saturating_sub(LEASE).max(LEASE);
    views.view(store, Requirement::MaxStaleness { bound, local_only: true }, deadline).await.is_ok()
}

/// The entry that registered this point, if another entry would change nothing. So a point that changes nodes need not
/// wait until there is a leader. If it was fenced since, and this node does not know yet, the leader refuses its next
/// renewal.
fn registered(
    table: &PointTable,
    store: StoreId,
    register: &RegisterPoint,
    max_staleness: Option<Duration>,
) -> Option<Revision> {
    let known = table.get(register.instance).filter(|known| known.fenced_at.is_none())?;
    let is_same = (known.store, &known.key, &known.questions) == (store, &register.key, &register.questions)
        && table.max_staleness(register.instance) == max_staleness;
    is_same.then_some(known.registered_at)
}

fn refused(refusal: PointRefusal) -> Error {
    const TAKEN: &str =
        "another enforcement point has this instance number; choose a random one for each process and store";
    match refusal {
        PointRefusal::TooMany { limit } => {
            let message = format!(
                "the limit of {limit} enforcement points is reached; stop some, and remove those that are gone with `quorate \
                 edge remove`"
            );
            Error::new(ErrorCode::ResourceExhausted, message)
        }
        PointRefusal::Taken | PointRefusal::Outdated => Error::new(ErrorCode::InvalidArgument, TAKEN),
    }
}
