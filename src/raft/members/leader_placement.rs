//! Leadership in the home region: a leader outside of it hands over to a voter inside that could lead at once.
//!
//! No leader hands over out of the home region, so leadership settles there, and stays outside if no voter inside can
//! lead. Leadership must not move back and forth when voters inside lose it repeatedly: so a leader outside waits
//! before it hands over, twice as long after each recent hand-over.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::model::{Backoff, Effect, Error, ErrorCode, LocalityName, NodeId};
use quorate_runtime::clock::monotonic;
use quorate_runtime::log_info;
use quorate_state_machine::{CommandBody, FeatureLevel};

use super::MemberChanges;
use super::safety_rules;
use crate::Propose;
use crate::authors::authored;

/// A voter in the home region must have been able to lead for this long before it gets leadership.
const MIN_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(600);
/// How long a hand-over is remembered.
const HANDOVER_LIFETIME: Duration = Duration::from_secs(1800);
/// The number of remembered hand-overs: more make no difference.
const MAX_HANDOVERS: usize = 16;
/// Interval of the checks by a leader outside of the home region.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Computes the wait from earlier hand-overs.
#[derive(Debug, Default)]
struct HandOvers {
    handed_over: VecDeque<Instant>,
}

impl HandOvers {
    fn note(&mut self, now: Instant) {
        self.handed_over.push_back(now);
        if self.handed_over.len() > MAX_HANDOVERS {
            self.handed_over.pop_front();
        }
    }

    fn pause(&mut self, now: Instant) -> Duration {
        self.handed_over.retain(|at| now.saturating_duration_since(*at) < HANDOVER_LIFETIME);
        let times = u32::try_from(self.handed_over.len()).expect("few are remembered");
        Backoff::new(MIN_BACKOFF, MAX_BACKOFF).nth(times)
    }
}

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
        if settings.level < FeatureLevel::LOCALITIES {
            let level = settings.level;
            let needed = FeatureLevel::LOCALITIES;
            return refused(format!(
                "a home region needs feature level {needed}, but the cluster is at {level}; see `quorate cluster \
                 upgrade`"
            ));
        }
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

    /// Whether this node leads from outside of the home region.
    fn leads_outside_home(&self) -> bool {
        self.leader.leads() && !self.tables.settings().is_home(self.peers.node_id())
    }

    /// Moves leadership to the home region, as long as the replica lives.
    pub(crate) async fn run_leader_placement(self: Arc<Self>) {
        let mut leader = self.leader.clone();
        let mut settings = self.tables.settings.clone();
        let mut hand_overs = HandOvers::default();
        let mut able_since = None;
        loop {
            if self.leads_outside_home() {
                self.try_home_handover(&mut able_since, &mut hand_overs).await;
                tokio::time::sleep(CHECK_INTERVAL).await;
                continue;
            }
            able_since = None;
            let more = tokio::select! {
                more = leader.changed() => more,
                more = settings.changed() => more.is_ok(),
            };
            if !more {
                return;
            }
        }
    }

    /// Hands over, if a voter in the home region has been able to lead for long enough.
    async fn try_home_handover(self: &Arc<Self>, able_since: &mut Option<Instant>, hand_overs: &mut HandOvers) {
        let settings = self.tables.settings();
        let Some(node_id) = safety_rules::successor_at_home(&self.membership(), |id| settings.is_home(id)) else {
            *able_since = None;
            return;
        };
        let now = monotonic();
        let since = *able_since.get_or_insert(now);
        if now.saturating_duration_since(since) < hand_overs.pause(now) {
            return;
        }
        // A change to the members holds the lock; the next check is soon.
        let Ok(_turn) = self.turn.try_lock() else { return };
        *able_since = None;
        hand_overs.note(now);
        match self.transfer_here(Some(node_id)).await {
            Ok(done) => log_info!(leader = done.leader.0, term = done.term, "leadership moved to the home region"),
            Err(error) => log_info!(%error, to = node_id.0, "leadership did not move to the home region"),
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

    #[test]
    fn each_hand_over_makes_the_next_one_wait_twice_as_long_until_it_is_forgotten() {
        let begin = Instant::now();
        let second = Duration::from_secs(1);
        let mut hand_overs = HandOvers::default();
        let mut pauses = Vec::new();
        for time in 0..12 {
            let now = begin + second * time;
            pauses.push(hand_overs.pause(now).as_secs());
            hand_overs.note(now);
        }
        assert_eq!(pauses, [2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600, 600]);
        for time in 0..1000 {
            hand_overs.note(begin + second * time);
        }
        assert_eq!(hand_overs.handed_over.len(), MAX_HANDOVERS);
        assert_eq!(hand_overs.pause(begin + second * 1000), MAX_BACKOFF);
        assert_eq!(hand_overs.pause(begin + second * 999 + HANDOVER_LIFETIME), MIN_BACKOFF);
    }
}
