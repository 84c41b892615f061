//! Tells the operator why the cluster moved its leadership by itself: in the log, in a metric, and in the status.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{EventKind, HandoverLabels, METRICS};
use quorate_runtime::{log_info, log_warn};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandoverReason {
    /// The leader was outside the home region.
    HomeRegion,
    /// The other voters form a quorum that is several times faster.
    SlowLeader,
    /// The leader's link to a voter had failed or become slow, unlike its successor's.
    UnreachableVoter,
    /// The leader's disk stalls.
    DiskStalled,
    /// The leader answered a quorum too late, so a follower started an election.
    Unresponsive,
}

impl HandoverReason {
    const ALL: [Self; 5] =
        [Self::HomeRegion, Self::SlowLeader, Self::UnreachableVoter, Self::DiskStalled, Self::Unresponsive];

    /// The code for programs.
    pub fn code(self) -> &'static str {
        match self {
            Self::HomeRegion => "home_region",
            Self::SlowLeader => "slow_leader",
            Self::UnreachableVoter => "unreachable_voter",
            Self::DiskStalled => "disk_stalled",
            Self::Unresponsive => "unresponsive",
        }
    }

    fn count(self, handovers: u64) {
        METRICS.leader_handovers.get_or_create(&HandoverLabels { reason: self.code() }).inc_by(handovers);
    }
}

/// A handover that this node started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handover {
    pub reason: HandoverReason,
    pub from: NodeId,
    pub to: NodeId,
    /// The reason for people, with the measurements.
    pub detail: String,
    pub age: Duration,
}

/// The last handover that this node started.
pub(crate) struct Handovers(Mutex<Option<(Instant, Handover)>>);

impl Handovers {
    pub(crate) fn new() -> Self {
        // Prometheus sees no increase in a series that begins at 1.
        HandoverReason::ALL.into_iter().for_each(|reason| reason.count(0));
        Self(Mutex::default())
    }

    pub(crate) fn record(&self, reason: HandoverReason, from: NodeId, to: NodeId, detail: String) {
        reason.count(1);
        EventKind::ElectionCause.note(format!("leadership moves to node {to}: {detail}"));
        if reason == HandoverReason::HomeRegion {
            log_info!(reason = reason.code(), from = from.0, to = to.0, "leadership moves: {detail}");
        } else {
            log_warn!(reason = reason.code(), from = from.0, to = to.0, "leadership moves: {detail}");
        }
        *self.0.lock() = Some((monotonic(), Handover { reason, from, to, detail, age: Duration::ZERO }));
    }

    pub(crate) fn last(&self) -> Option<Handover> {
        let (at, handover) = self.0.lock().clone()?;
        Some(Handover { age: monotonic().saturating_duration_since(at), ..handover })
    }
}
