//! Decides which voter should lead, and hands over to it. One decision covers both rules, so that they never undo each other:
//! - A leader outside the home region hands over to a voter inside, unless the next rule would take the leadership from it.
//! - A leader hands over to a voter that reaches a quorum several times faster, or reaches more voters (`election::latencies`).
//!   The queue of the leader's own transfers does not count (`election::own_queue`).
//!
//! Leadership must not move back and forth when a fault comes and goes. So a leader waits before it hands over, twice as long
//! after each recent handover.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate_core::model::{Backoff, Effect, Error, ErrorCode, LocalityName, NodeId};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::{log_debug, log_info};
use quorate_state_machine::CommandBody;

use super::{MemberChangeError, MemberChanges, safety_rules};
use crate::Propose;
use crate::authors::authored;
use crate::election::latencies::{Advantage, Latencies, Subject};
use crate::election::own_queue::OwnQueue;
use crate::election::probes::Probes;
use crate::handover::{HandoverReason, HandoverWait, Handovers, RecentHandovers};
use crate::log::LogCounters;

/// How long a leader waits after it has first found a reason to hand over ([`HandoverWait`]).
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(600));
/// Interval of the leader's checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A leader that replicates more than this may fill its own links. A link that loses many packets carries much less.
const BUSY_BYTES_PER_SECOND: u64 = 256 << 10;

impl MemberChanges {
    /// Sets the home region; `None` for anywhere. Returns whether that changed anything, compared with what was committed
    /// before the call.
    pub async fn set_home_region(&self, region: Option<LocalityName>, deadline: Instant) -> Result<bool, Error> {
        let unchanged = |error: Error| {
            Error { message: format!("nothing was changed: {}", error.message), ..error }.with_effect(Effect::None)
        };
        self.read_index.catch_up(&self.tables.applied, deadline).await.map_err(unchanged)?;
        let settings = self.tables.settings();
        let refused = |why: String| Err(unchanged(Error::new(ErrorCode::WrongState, why)));
        if let Some(region) = &region {
            let membership = self.membership();
            let of = |id: &NodeId| settings.localities.get(id).and_then(|locality| locality.region.as_ref());
            if !membership.voters.iter().any(|id| of(id) == Some(region)) {
                return refused(format!("no voter is in region {region}; see `node.region`"));
            }
        }
        let changed = settings.home_region != region;
        match self.proposer.propose(authored(settings.level, CommandBody::SetHomeRegion { region }), deadline).await {
            Ok(applied) => match applied.outcome.refusal() {
                Some(refusal) => refused(format!("the cluster refused it: {refusal:?}")),
                None => Ok(changed),
            },
            Err(error) => Err(error.into()),
        }
    }
}

/// A handover that the leader should make.
struct Plan {
    reason: HandoverReason,
    to: NodeId,
    detail: String,
}

/// Decides whether a voter of the home region gets the leadership back.
struct HomewardRules<'a> {
    leader: NodeId,
    latencies: &'a Latencies,
    /// The voters that recently needed a snapshot.
    lagging: &'a BTreeMap<NodeId, Instant>,
    is_home: &'a dyn Fn(NodeId) -> bool,
    can_lead: &'a dyn Fn(NodeId) -> bool,
}

impl HomewardRules<'_> {
    fn accept(&self, candidate: NodeId) -> bool {
        if !(self.can_lead)(candidate) {
            log_debug!(%candidate, "no return to the home region: the voter does not answer, is behind, or cannot lead");
            return false;
        }
        if Mutant::HomeIgnoresLatency.is_on() {
            return true;
        }
        if self.latencies.has_slow_disk(candidate) {
            log_debug!(%candidate, "no return to the home region: the voter's disk is slow");
            return false;
        }
        if self.would_delay_snapshot(candidate) {
            log_debug!(%candidate, "no return to the home region: the voter has a slow link, and another needs a snapshot");
            return false;
        }
        if self.would_hand_over(candidate) {
            log_debug!(%candidate, "no return to the home region: the voter would hand over again");
            return false;
        }
        true
    }

    /// The leader's snapshot slows its own link to a lagging voter, so a candidate's failed link would seem no worse. The lagging
    /// voter's reports may be lost too, and only the leader then sees that the candidate is often stopped.
    fn would_delay_snapshot(&self, candidate: NodeId) -> bool {
        let receivers = self.lagging.keys().filter(|voter| **voter != candidate);
        let mut needed = receivers.flat_map(|receiver| [*receiver, self.leader]);
        needed.any(|voter| self.latencies.misses(candidate, voter, Subject::Candidate))
    }

    fn would_hand_over(&self, candidate: NodeId) -> bool {
        let Self { latencies, is_home, can_lead, .. } = *self;
        match latencies.better_leader(candidate, Subject::Candidate, is_home, can_lead) {
            // The candidate's own snapshot has just slowed one of its links, so only a lasting fault counts.
            Some((_, Advantage::Reaches(voter))) if self.lagging.contains_key(&candidate) => {
                latencies.misses(candidate, voter, Subject::Leader)
                    || latencies.better_leader(candidate, Subject::Leader, is_home, can_lead).is_some()
            }
            better => better.is_some(),
        }
    }
}

pub(crate) struct PlacementTask {
    pub(crate) members: Arc<MemberChanges>,
    pub(crate) probes: Arc<Probes>,
    pub(crate) handovers: Arc<Handovers>,
    pub(crate) log: Arc<LogCounters>,
    pub(crate) hands_over_when_slow: bool,
}

impl PlacementTask {
    /// Hands over whenever this node leads and another voter should, for as long as the replica lives.
    pub(crate) async fn run(self) {
        let mut leader = self.members.leader.clone();
        // Counted apart: earlier returns to the home region must not delay a handover when no home voter can lead.
        let (mut homeward, mut away) = (RecentHandovers::default(), RecentHandovers::default());
        let mut wait = HandoverWait::default();
        let mut appended = VecDeque::new();
        let mut lagging = BTreeMap::new();
        let mut next_pause = monotonic();
        loop {
            if !leader.leads_others() {
                wait = HandoverWait::default();
                appended.clear();
                if leader.changed().await { continue } else { return }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
            let now = monotonic();
            lagging.extend(self.probes.voters_that_need_snapshot().into_iter().map(|voter| (voter, now)));
            lagging.retain(|_, at| now.saturating_duration_since(*at) < self.probes.window() * 2);
            let subject = self.subject(&mut appended, now);
            let Some(plan) = self.plan(subject, &lagging) else {
                // While its links are down, or just after a pause, a leader finds no successor. That is no sign of recovery.
                if self.members.membership().has_answering_quorum() {
                    wait.found_none(now, self.probes.period());
                }
                continue;
            };
            let earlier = if plan.reason == HandoverReason::HomeRegion { &mut homeward } else { &mut away };
            if wait.found(plan.reason, now) < BACKOFF.nth(earlier.count(now)) {
                continue;
            }
            let may_be_own_queue = self.probes.own_queues().values().any(|queue| *queue == OwnQueue::Possible);
            if plan.reason != HandoverReason::HomeRegion && may_be_own_queue && now >= next_pause {
                log_debug!("large transfers pause, since they may be why {}", plan.detail);
                self.probes.measure_without_transfers().await;
                // The probes of this pause stay in the window for longer.
                next_pause = monotonic() + self.probes.window() / 2;
                continue;
            }
            // A change to the members holds the lock; the next check is soon.
            let Ok(_turn) = self.members.turn.try_lock() else { continue };
            wait = HandoverWait::default();
            earlier.note(now);
            self.hand_over(plan).await;
        }
    }

    /// Whether this leader is busy. `appended` has the bytes that its log had taken at each check of the probes' window.
    fn subject(&self, appended: &mut VecDeque<(Instant, u64)>, now: Instant) -> Subject {
        let (bytes, window) = (self.log.bytes.load(Ordering::Relaxed), self.probes.window());
        appended.retain(|(at, _)| now.saturating_duration_since(*at) < window);
        let recent = appended.front().map_or(0, |(_, earlier)| bytes - earlier);
        appended.push_back((now, bytes));
        if recent > BUSY_BYTES_PER_SECOND * window.as_secs() { Subject::BusyLeader } else { Subject::Leader }
    }

    /// `lagging` has the voters that recently needed a snapshot, each with the time when that was last seen.
    fn plan(&self, subject: Subject, lagging: &BTreeMap<NodeId, Instant>) -> Option<Plan> {
        let (membership, settings) = (self.members.membership(), self.members.tables.settings());
        if !membership.leads {
            return None;
        }
        let mut latencies = if self.hands_over_when_slow { self.probes.latencies() } else { Latencies::default() };
        let (me, needs_snapshot) = (membership.me, self.probes.voters_that_need_snapshot());
        let is_home = |id| settings.is_home(id);
        let can_lead = |id| safety_rules::ready(&membership, id).is_ok() && !needs_snapshot.contains(&id);
        let homeward =
            HomewardRules { leader: me, latencies: &latencies, lagging, is_home: &is_home, can_lead: &can_lead };
        if !is_home(me)
            && let Some(to) = safety_rules::successor_at_home(&membership, |id| is_home(id) && homeward.accept(id))
        {
            let detail = format!("node {to} is in the home region");
            return Some(Plan { reason: HandoverReason::HomeRegion, to, detail });
        }
        for (voter, queue) in self.probes.own_queues() {
            if let OwnQueue::Present { latency_without } = queue {
                log_debug!(%voter, ?latency_without, "the queue of this leader's own transfers does not count");
                latencies.cap(me, voter, latency_without);
            }
        }
        let (to, advantage) = latencies.better_leader(me, subject, &is_home, &can_lead)?;
        let (reason, detail) = match advantage {
            Advantage::FasterQuorum { leader, successor } => {
                let (leader, successor) = (leader.min(self.probes.timeout()).as_millis(), successor.as_millis());
                let detail = format!("node {me} took {leader} ms to reach a quorum, and node {to} took {successor} ms");
                (HandoverReason::SlowLeader, detail)
            }
            Advantage::Reaches(voter) => (
                HandoverReason::UnreachableVoter,
                format!("node {me} reached node {voter} slowly or not at all, unlike node {to}"),
            ),
        };
        Some(Plan { reason, to, detail })
    }

    async fn hand_over(&self, Plan { reason, to, detail }: Plan) {
        let members = &self.members;
        let outcome = match members.transfer_here(Some(to)).await {
            // A slow leader may never finish its pending writes in time. Without the wait, their outcome may be unknown.
            Err(MemberChangeError::NotDrained { .. } | MemberChangeError::Behind { .. })
                if reason == HandoverReason::SlowLeader =>
            {
                members.raft.trigger().transfer_leader(to).await.map_err(|fatal| fatal.to_string())
            }
            // The transfer has begun, and a slow node may learn its outcome late.
            Ok(_) | Err(MemberChangeError::Unknown(_) | MemberChangeError::AnotherLeads { .. }) => Ok(()),
            Err(error) => Err(error.to_string()),
        };
        match outcome {
            Ok(()) => self.handovers.record(reason, members.peers.node_id(), to, detail),
            Err(error) => {
                log_info!(%error, reason = reason.code(), to = to.0, "leadership did not move, although {detail}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Lineage, NodeId, NodeIdentity};

    use super::*;
    use crate::testing::quick_replica;
    use crate::{Connections, Replica};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn without_a_leader_the_home_region_stays_and_the_operator_is_told() {
        let dir = tempfile::tempdir().unwrap();
        let options = quick_replica(dir.path(), NodeIdentity { lineage: Lineage(7), node_id: NodeId(2) });
        Replica::format(dir.path(), options.membership, &options.store).await.unwrap();
        let replica = Replica::open(options, Arc::new(Connections::default())).await.unwrap();
        let asked = replica.members.set_home_region(None, monotonic() + Duration::from_millis(100)).await;
        let error = asked.expect_err("nobody leads");
        assert!(error.message.starts_with("nothing was changed: "), "{error:?}");
        replica.shutdown().await;
    }
}
