//! Tells the operator why the cluster moved its leadership by itself: in the log, in a metric, and in the status. Also
//! measures the wait before a handover, and counts recent handovers, since each lengthens that wait.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::model::NodeId;
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::{EventKind, HandoverLabels, METRICS};
use quorate_runtime::{log_info, log_warn};

/// How long a handover counts as recent.
const RECENT: Duration = Duration::from_secs(1800);
/// The number of remembered handovers: more would not lengthen any backoff.
const MAX_RECENT: usize = 16;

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

/// For how long a leader has had a reason to hand over.
///
/// Example: a leader loses 15% of its packets. By chance, one link has no slow probe for a few seconds, and the reason is missing
/// at some checks, or changes from a slow quorum to one slow link. That must not restart the wait. The return to the home
/// region is not urgent, so a gap does restart that wait.
#[derive(Debug, Default)]
pub(crate) struct HandoverWait(Option<Evidence>);

#[derive(Debug, Clone, Copy)]
struct Evidence {
    is_homeward: bool,
    first_seen: Instant,
    last_seen: Instant,
}

impl HandoverWait {
    /// Notes a check that found `reason`, and returns how long the leader has waited.
    pub(crate) fn found(&mut self, reason: HandoverReason, now: Instant) -> Duration {
        let is_homeward = reason == HandoverReason::HomeRegion;
        let first_seen = self.0.filter(|known| known.is_homeward == is_homeward).map_or(now, |known| known.first_seen);
        self.0 = Some(Evidence { is_homeward, first_seen, last_seen: now });
        now.saturating_duration_since(first_seen)
    }

    /// Notes a check that found no reason. A slow leader has recovered if the last reason is `max_gap` old.
    pub(crate) fn found_none(&mut self, now: Instant, max_gap: Duration) {
        self.0.take_if(|known| known.is_homeward || now.saturating_duration_since(known.last_seen) >= max_gap);
    }
}

/// The times of recent handovers. Each doubles the wait before the next one, until it is forgotten.
#[derive(Debug, Default)]
pub(crate) struct RecentHandovers(VecDeque<Instant>);

impl RecentHandovers {
    pub(crate) fn note(&mut self, now: Instant) {
        self.0.push_back(now);
        if self.0.len() > MAX_RECENT {
            self.0.pop_front();
        }
    }

    pub(crate) fn count(&mut self, now: Instant) -> u32 {
        self.0.retain(|at| now.saturating_duration_since(*at) < RECENT);
        u32::try_from(self.0.len()).expect("few are remembered")
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::Backoff;

    use super::*;

    #[test]
    fn a_short_gap_restarts_the_wait_for_the_home_region_but_not_that_of_a_slow_leader() {
        // One check a second: H, S and U are the reasons, and a dash is none.
        for (checks, expected) in
            [("S--S", 3), ("S---S", 0), ("SU-S", 3), ("HHH", 2), ("H-H", 0), ("SSH", 0), ("HHS", 0)]
        {
            let (start, mut wait, mut waited) = (Instant::now(), HandoverWait::default(), Duration::MAX);
            for (second, check) in (0..).zip(checks.chars()) {
                let now = start + Duration::from_secs(second);
                match check {
                    'H' => waited = wait.found(HandoverReason::HomeRegion, now),
                    'S' => waited = wait.found(HandoverReason::SlowLeader, now),
                    'U' => waited = wait.found(HandoverReason::UnreachableVoter, now),
                    _ => wait.found_none(now, Duration::from_secs(3)),
                }
            }
            assert_eq!(waited.as_secs(), expected, "{checks}");
        }
    }

    #[test]
    fn each_handover_makes_the_next_one_wait_twice_as_long_until_it_is_forgotten() {
        let (begin, second) = (Instant::now(), Duration::from_secs(1));
        let backoff = Backoff::new(second * 2, second * 600);
        let mut recent = RecentHandovers::default();
        let mut pauses = Vec::new();
        for time in 0..12 {
            let now = begin + second * time;
            pauses.push(backoff.nth(recent.count(now)).as_secs());
            recent.note(now);
        }
        assert_eq!(pauses, [2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600, 600]);
        for time in 0..1000 {
            recent.note(begin + second * time);
        }
        assert_eq!(recent.count(begin + second * 1000) as usize, MAX_RECENT);
        assert_eq!(recent.count(begin + second * 999 + RECENT), 0);
    }
}
