//! Sends an edge's messages to a node on one replication stream: the registration, which makes writes wait for the
//! edge; renewals of the lease, under which the edge may answer; and *confirmed* indexes, each a promise that no answer
//! comes from an older state.

use std::time::Duration;

use quorate_core::enforcement::Predecessor;
use quorate_wire::quorate::v1::follow_request::Message as Request;
use quorate_wire::quorate::v1::{ConfirmIndex, FollowRequest, LeavePoints, ReceivedBatches, RegisterPoint, RenewLease};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::clock;
use crate::shared::Shared;

/// How often the edge checks whether checks on an older state have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The same if only followers are still behind: they report when they have caught up, or their leases end.
const DOWNSTREAM_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The time for sending the last message.
const LEAVE_DELAY: Duration = Duration::from_millis(200);

/// The edge's side of one stream.
pub(crate) struct LeaseSession {
    to_node: mpsc::Sender<FollowRequest>,
    pub(crate) is_loaded: bool,
    pub(crate) is_registered: bool,
    pub(crate) next_renewal: Instant,
    /// When the node last renewed the lease, or was asked to register the edge.
    pub(crate) unrenewed_since: Option<Instant>,
    /// Whether the node waits for a confirmed index.
    pub(crate) is_asked: bool,
    confirmed: u64,
    /// How many batches of added relations have arrived, and how many of them the node was told of.
    pub(crate) received: u64,
    acknowledged: u64,
}

impl LeaseSession {
    pub(crate) fn new(to_node: mpsc::Sender<FollowRequest>) -> Self {
        let next_renewal = Instant::now();
        Self {
            to_node,
            is_loaded: false,
            is_registered: false,
            next_renewal,
            unrenewed_since: None,
            is_asked: false,
            confirmed: 0,
            received: 0,
            acknowledged: 0,
        }
    }

    fn send(&self, message: Request) {
        // A full channel means that the node is as good as silent: the lease ends, and the stream with it.
        let _ = self.to_node.try_send(FollowRequest { message: Some(message) });
    }

    /// Registers the edge, so that writes wait for it. `predecessor` is the process that it replaces.
    pub(crate) fn register(&mut self, shared: &Shared, predecessor: Option<Predecessor>) {
        self.unrenewed_since = Some(Instant::now());
        let max_staleness = shared.settings.max_staleness.unwrap_or_default().as_millis();
        self.send(Request::Register(RegisterPoint {
            name: shared.settings.name.clone(),
            instance: shared.instance,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            successor_of: predecessor.and_then(Predecessor::ended).unwrap_or_default(),
            folder_of: predecessor.map_or(0, |predecessor| predecessor.instance),
            shadow: shared.is_in_shadow_mode,
            max_staleness_ms: u64::try_from(max_staleness).unwrap_or(u64::MAX),
        }));
    }

    /// Asks for the next lease. While the last request has no answer, the next one follows sooner: a new leader may have
    /// been elected.
    pub(crate) fn renew(&mut self, shared: &Shared, every: Duration) {
        let now = Instant::now();
        let is_late = self.unrenewed_since.is_some_and(|since| now >= since + every + every / 2);
        self.next_renewal = now + if is_late { every / 3 } else { every };
        let confirmed = shared.confirmed();
        let number = shared.point.load().renew(clock::now());
        self.send(Request::Renew(RenewLease { number, confirmed, clock_jump_ms: clock::distrusted_jump_ms() }));
    }

    /// Notes that the node renewed the lease.
    pub(crate) fn renewed(&mut self) {
        self.unrenewed_since = Some(Instant::now());
    }

    /// The pause before the confirmed index is checked again.
    pub(crate) fn poll_interval(&self, shared: &Shared) -> Duration {
        let point = shared.point.load();
        if point.confirmed() < point.newest() { POLL_INTERVAL } else { DOWNSTREAM_POLL_INTERVAL }
    }

    /// Confirms the index that all answers have reached, if the node waits for it and it is new.
    pub(crate) fn confirm(&mut self, shared: &Shared) {
        if !(self.is_asked && self.is_registered) {
            self.is_asked = false;
            return;
        }
        let confirmed = shared.confirmed();
        let newest = *shared.changed.borrow();
        if confirmed > self.confirmed {
            self.confirmed = confirmed;
            self.send(Request::Confirm(ConfirmIndex { confirmed }));
        }
        self.is_asked = confirmed < newest;
    }

    /// Lets the node send more of the added relations. If the channel is full, the next call repeats this.
    pub(crate) fn acknowledge(&mut self) {
        let message = Some(Request::Received(ReceivedBatches { batches: self.received }));
        if self.received > self.acknowledged && self.to_node.try_send(FollowRequest { message }).is_ok() {
            self.acknowledged = self.received;
        }
    }

    /// Ends the edge's registration, and this side of the stream.
    pub(crate) fn leave_for_good(mut self, shared: &Shared, predecessor: Option<Predecessor>) {
        self.register(shared, predecessor);
        self.send(Request::Leave(LeavePoints {}));
    }

    /// Stops answering, and tells the cluster if possible, so that no write waits for this edge.
    pub(crate) async fn leave(&self, shared: &Shared) {
        shared.point.load().evicted();
        // Followers use their leases until these end, and the next process may use the copy on the disk.
        let goes_on = !shared.downstream.has_no_leaseholder()
            || (shared.agreed_staleness().is_some() && shared.settings.folder.is_some());
        if self.is_registered && !goes_on {
            self.send(Request::Leave(LeavePoints {}));
            tokio::time::sleep(LEAVE_DELAY).await;
        }
    }
}
