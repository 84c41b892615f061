//! Messages between nodes about enforcement points ("points": processes, such as edges, that answer checks under a
//! lease). New enum variants go at the end, to keep the encoding compatible.

use std::time::Duration;

use quorate_core::model::{NodeId, Revision, StoreId};
use serde::{Deserialize, Serialize};

use crate::network::Rejection;

/// A request from one node to another.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum PointRequest {
    /// To the leader: grant leases for these points. The answer is [`RenewalResults`].
    Renew(Vec<Renewal>),
    /// To the leader: wait until all points of a store decide by a write. The answer, which takes at most `timeout`,
    /// is [`MissingPoints`].
    Await {
        store: StoreId,
        at: Revision,
        /// The time limit for the answer.
        timeout: Duration,
    },
    /// To any node: report what its points confirm. It informs them of the revisions that writes wait for, and gives
    /// them a moment to confirm. The answer is [`Confirmations`].
    Confirm(Vec<(StoreId, Revision)>),
    /// To the leader: report what it knows of the points of a store. The answer is [`PointStates`].
    Survey(StoreId),
    /// To the leader: stop renewing the lease of a point, and evict the point once the lease has ended. The answer is
    /// [`LeaseRemainder`].
    End {
        store: StoreId,
        /// The instance number of the point.
        instance: u64,
    },
    /// To any node, from [`FeatureLevel::SUSPENSIONS`](quorate_state_machine::FeatureLevel::SUSPENSIONS) on: wait until it has
    /// applied an entry. The answer says whether it has.
    Applied {
        at: Revision,
        /// The time limit for the answer.
        timeout: Duration,
    },
    /// To the leader: report for how long a node has been given no read index before an entry. The answer is
    /// [`NodeSilence`].
    Silence { node_id: NodeId, at: Revision },
    /// To any node: report which of its points are in shadow mode by themselves. The answer is a
    /// list of instance numbers.
    InShadowMode,
    /// To any node: report which of its points doubt a jump of their clock. The answer is a list of instance numbers, each
    /// with the jump in milliseconds. Earlier versions refuse the query.
    ClockJumps,
    /// To any node: if its state is older than `ceiling`, it must answer no later read from a state before `at`. The answer says
    /// whether its state was that old.
    RequireIfStale { at: Revision, ceiling: Duration },
    /// To the leader of `term`: this process of the sender has given its last answer. The answer is empty.
    Stopped { process: u64, term: u64 },
}

/// A point's request for a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Renewal {
    /// The instance number of the point.
    pub(crate) instance: u64,
    /// The entry that registered it, as far as the point knows.
    pub(crate) registered_at: Revision,
    /// The point no longer answers from any state before this index.
    pub(crate) confirmed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenewalResult {
    /// The lease is granted, and counts from when the renewal was sent.
    Granted,
    /// The point is no longer registered.
    Evicted,
    /// The lease could not be granted now; a later renewal may succeed.
    NotNow,
}

pub(crate) type RenewalResults = Result<Vec<RenewalResult>, Rejection>;
/// The points that may still allow something without the write.
pub(crate) type MissingPoints = Result<Vec<u64>, Rejection>;
/// The remaining time of the lease; zero once the point was evicted.
pub(crate) type LeaseRemainder = Result<Duration, Rejection>;
/// The least age of the state of a node, if it lacks an entry.
pub(crate) type NodeSilence = Result<Duration, Rejection>;
/// What the leader knows of each point.
pub(crate) type PointStates = Result<Vec<(u64, PointState)>, Rejection>;

/// What the points of one node confirm.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Confirmations {
    /// Each point with its confirmed index: it no longer answers from any earlier state.
    pub(crate) points: Vec<(u64, u64)>,
    /// Whether no further confirmations are expected.
    pub(crate) complete: bool,
}

/// What the leader knows of a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PointState {
    /// The last index that it confirmed.
    pub confirmed: u64,
    /// The remaining time of its lease.
    pub lease_left: Duration,
    /// The node that it is connected to; 0 if unknown.
    pub node: NodeId,
}
