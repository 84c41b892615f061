//! Decides which changes to the members are safe, from the leader's view of the members. That view consists of plain
//! values, so that every case can be tested.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::time::{Duration, Instant};

use openraft::metrics::RaftMetrics;
use openraft::{Instant as _, ServerState};
use quorate_core::model::NodeId;
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::{FeatureLevel, SupportedLevels};

use super::change::MemberChangeError;
use crate::leader_confirmation::is_quorum;
use crate::network::Announcement;
use crate::openraft_types::TypeConfig;

/// The next leader; `None` if the requested node already leads. If none is requested, voters in the home region are
/// preferred.
pub(super) fn successor(
    membership: &MembershipView,
    to: Option<NodeId>,
    is_home: impl Fn(NodeId) -> bool,
) -> Result<Option<NodeId>, MemberChangeError> {
    let Some(node_id) = to else {
        if let Some(at_home) = successor_at_home(membership, is_home) {
            return Ok(Some(at_home));
        }
        let max_count = voter_with_longest_log(membership, |_| true).ok_or(MemberChangeError::NoOtherVoter)?;
        return ready(membership, max_count).map(Some);
    };
    if !membership.members.contains_key(&node_id) {
        return Err(MemberChangeError::UnknownNode { node_id });
    }
    if !membership.voters.contains(&node_id) {
        return Err(MemberChangeError::NotVoter { node_id });
    }
    if node_id == membership.me {
        return Ok(None);
    }
    ready(membership, node_id).map(Some)
}

/// The voter in the home region that could lead at once.
pub(super) fn successor_at_home(membership: &MembershipView, is_home: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    voter_with_longest_log(membership, |id| is_home(id) && ready(membership, id).is_ok())
}

/// The other voter with the most of the log, of those that could lead. Ties go to the lowest id, so that the answer is
/// deterministic.
fn voter_with_longest_log(membership: &MembershipView, is_candidate: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    let others = membership.members.iter().filter(|(id, _)| **id != membership.me && membership.voters.contains(id));
    let meant = others.filter(|(id, _)| is_candidate(**id));
    let max_count = meant.max_by_key(|(id, health)| {
        let able = health.answers && !membership.cannot_lead.contains_key(*id);
        (able, health.answers, health.matched, std::cmp::Reverse(**id))
    });
    max_count.map(|(id, _)| *id)
}

/// Refuses if the voter could not lead at once.
pub(super) fn ready(membership: &MembershipView, node_id: NodeId) -> Result<NodeId, MemberChangeError> {
    // Checked first: a node that is too far away may also answer too late to count as answering.
    if let Some(why) = membership.cannot_lead.get(&node_id) {
        return Err(MemberChangeError::CannotLead { node_id, why: why.clone() });
    }
    answers(membership, node_id)?;
    caught_up(membership, node_id).map(|()| node_id)
}

/// Refuses if the member has not answered lately.
pub(super) fn answers(membership: &MembershipView, node_id: NodeId) -> Result<(), MemberChangeError> {
    match membership.members.get(&node_id) {
        Some(health) if health.answers => Ok(()),
        Some(_) | None => Err(MemberChangeError::NotAnswering { node_id }),
    }
}

/// Refuses unless the member has what the leader had committed a moment ago.
fn caught_up(membership: &MembershipView, node_id: NodeId) -> Result<(), MemberChangeError> {
    has_log(membership, node_id, membership.recent_commit)
}

/// Refuses unless the member has the log up to `index`.
pub(super) fn has_log(membership: &MembershipView, node_id: NodeId, index: u64) -> Result<(), MemberChangeError> {
    let entries = membership.behind(node_id);
    if Mutant::LagCountsEntries.is_on() && entries <= 1_000 {
        return Ok(());
    }
    if membership.matched(node_id) < index {
        return Err(MemberChangeError::Behind { node_id, entries });
    }
    Ok(())
}

/// Refuses unless a majority answers, both of the current voters and of the `next` ones: a change between them needs
/// both. An answer counts if it is to a message sent at `since` or later: a node that has just died has also answered
/// lately. A majority of the `next` voters must also have caught up, or all writes would wait until it has.
pub(super) fn keeps_quorum(
    membership: &MembershipView,
    next: &BTreeSet<NodeId>,
    since: Instant,
) -> Result<(), MemberChangeError> {
    if next.is_empty() {
        return Err(MemberChangeError::LastVoter);
    }
    for voters in [&membership.voters, next] {
        let answering: BTreeSet<NodeId> =
            voters.iter().copied().filter(|id| answers_since(membership, *id, since)).collect();
        if !is_quorum(slice::from_ref(voters), &answering) {
            return Err(MemberChangeError::QuorumAtRisk { voters: voters.clone(), answering });
        }
    }
    let answering = next.iter().copied().filter(|id| answers_since(membership, *id, since));
    let (current, behind): (BTreeSet<_>, BTreeSet<_>) = answering.partition(|id| caught_up(membership, *id).is_ok());
    if is_quorum(slice::from_ref(next), &current) {
        return Ok(());
    }
    behind.into_iter().try_for_each(|node_id| caught_up(membership, node_id))
}

/// Refuses if the member may not get a vote; a voter keeps its vote.
pub(super) fn may_vote(membership: &MembershipView, node_id: NodeId, since: Instant) -> Result<(), MemberChangeError> {
    let mut next = membership.voters.clone();
    if !next.insert(node_id) {
        return Ok(());
    }
    if !answers_since(membership, node_id, since) {
        return Err(MemberChangeError::NotAnswering { node_id });
    }
    keeps_quorum(membership, &next, since)?;
    // A cluster that refuses grants already loses nothing, and may need the voter to replace another.
    let stops_grants = has_room(membership, &membership.voters) && !has_room(membership, &next);
    if stops_grants && membership.below_reserve.contains(&node_id) {
        return Err(MemberChangeError::BelowReserve { node_id });
    }
    Ok(())
}

/// Whether a majority of `voters` answers and has room on its disks, as every grant requires.
fn has_room(membership: &MembershipView, voters: &BTreeSet<NodeId>) -> bool {
    let with_room = |id: &NodeId| answers(membership, *id).is_ok() && !membership.below_reserve.contains(id);
    is_quorum(slice::from_ref(voters), &voters.iter().copied().filter(with_room).collect())
}

/// Like [`may_vote`], but a learner also needs what was `committed` before the request. It may lack later entries, unless the
/// next quorum needs it.
pub(super) fn may_promote(
    membership: &MembershipView,
    node_id: NodeId,
    since: Instant,
    committed: u64,
) -> Result<(), MemberChangeError> {
    may_vote(membership, node_id, since)?;
    if membership.voters.contains(&node_id) { Ok(()) } else { has_log(membership, node_id, committed) }
}

/// Refuses unless every member supports `level`, according to its answer to a message sent at `since` or later.
pub(super) fn supports(
    membership: &MembershipView,
    own: SupportedLevels,
    heard: &BTreeMap<NodeId, (Instant, Announcement)>,
    level: FeatureLevel,
    since: Instant,
) -> Result<(), MemberChangeError> {
    for node_id in membership.members.keys().copied() {
        let announced = heard.get(&node_id).filter(|(asked, _)| *asked >= since).map(|(_, announced)| announced.levels);
        let supported = if node_id == membership.me { Some(own) } else { announced };
        let supported = supported.ok_or(MemberChangeError::NotAnswering { node_id })?;
        if !supported.include(level) {
            return Err(MemberChangeError::LevelUnsupported { node_id, supported, level });
        }
    }
    Ok(())
}

fn answers_since(membership: &MembershipView, node_id: NodeId, since: Instant) -> bool {
    let heard = membership.members.get(&node_id).and_then(|health| health.heard);
    node_id == membership.me || (answers(membership, node_id).is_ok() && heard.is_some_and(|heard| heard >= since))
}

// The leader's view of the members at one moment, in plain values.

/// The members, as one node sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MembershipView {
    pub me: NodeId,
    /// Whether it leads. Only the leader knows about the others.
    pub leads: bool,
    pub term: u64,
    /// The index of its last log entry.
    pub last_log: u64,
    /// Its commit index of a moment ago, which a member must have to count as caught up.
    pub recent_commit: u64,
    /// The voters; of both sets while one replaces the other.
    pub voters: BTreeSet<NodeId>,
    /// Whether one set of voters is replacing another.
    pub joint: bool,
    /// All members, including learners.
    pub members: BTreeMap<NodeId, MemberHealth>,
    /// The members that report that they could not lead, and why.
    pub cannot_lead: BTreeMap<NodeId, String>,
    /// The members whose free disk space is below their reserve.
    pub below_reserve: BTreeSet<NodeId>,
}

/// One member, as the leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MemberHealth {
    /// The last index that it is known to have.
    pub matched: u64,
    /// Whether it has answered lately.
    pub answers: bool,
    /// The sending time of the last message that it has answered; unknown for the node whose view this is.
    pub heard: Option<Instant>,
}

impl MembershipView {
    /// Builds the view; a member that has not answered within `timeout` counts as not answering.
    /// `recent_commit` is the present commit index.
    pub(super) fn new(metrics: &RaftMetrics<TypeConfig>, timeout: Duration) -> Self {
        let membership = metrics.membership_config.membership();
        let me = metrics.id;
        let last_log = metrics.last_log_index.unwrap_or(0);
        // Until a new leader has committed an entry of its own, any of its entries may be committed.
        let committed = metrics.cluster_committed.filter(|id| id.leader_id.term == metrics.current_term);
        let now = monotonic();
        let health = |id: NodeId| {
            if id == me {
                return MemberHealth { matched: last_log, answers: true, heard: None };
            }
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&id).copied().flatten());
            let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(&id).copied().flatten());
            let age = heard.map(|heard| heard.elapsed());
            MemberHealth {
                matched: matched.map_or(0, |id| id.index),
                answers: age.is_some_and(|age| age <= timeout),
                heard: age.and_then(|age| now.checked_sub(age)),
            }
        };
        Self {
            me,
            leads: metrics.state == ServerState::Leader,
            term: metrics.current_term,
            last_log,
            recent_commit: committed.map_or(last_log, |id| id.index.min(last_log)),
            voters: membership.voter_ids().collect(),
            joint: membership.get_joint_config().len() > 1,
            members: membership.nodes().map(|(id, _)| (*id, health(*id))).collect(),
            cannot_lead: BTreeMap::new(),
            below_reserve: BTreeSet::new(),
        }
    }

    pub(super) fn has_answering_quorum(&self) -> bool {
        let answering = self.voters.iter().copied().filter(|id| answers(self, *id).is_ok()).collect();
        is_quorum(slice::from_ref(&self.voters), &answering)
    }

    /// How many log entries `node_id` lacks.
    pub(super) fn behind(&self, node_id: NodeId) -> u64 {
        self.last_log.saturating_sub(self.matched(node_id))
    }

    /// The last index that `node_id` is known to have.
    pub(super) fn matched(&self, node_id: NodeId) -> u64 {
        self.members.get(&node_id).map_or(0, |health| health.matched)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::members::safety_rules::MemberHealth;

    const END: u64 = 10_000;
    /// The entries of the last moment.
    const RECENT: u64 = 10;

    /// Node 1 leads. `(id, votes, matched, answers)` for the others, whose last answers were to messages sent at
    /// `heard`.
    fn roster_at(heard: Instant, others: &[(u64, bool, u64, bool)]) -> MembershipView {
        let leader = (1, true, END, true);
        let all = || others.iter().chain([&leader]);
        MembershipView {
            me: NodeId(1),
            leads: true,
            term: 3,
            last_log: END,
            recent_commit: END - RECENT,
            joint: false,
            voters: all().filter(|(_, votes, ..)| *votes).map(|(id, ..)| NodeId(*id)).collect(),
            members: all()
                .map(|&(id, _, matched, answers)| {
                    (NodeId(id), MemberHealth { matched, answers, heard: (id != 1).then_some(heard) })
                })
                .collect(),
            cannot_lead: BTreeMap::new(),
            below_reserve: BTreeSet::new(),
        }
    }

    fn membership(others: &[(u64, bool, u64, bool)]) -> MembershipView {
        roster_at(Instant::now(), others)
    }

    #[test]
    fn leadership_goes_to_a_voter_that_answers_and_has_the_log() {
        let members = membership(&[(2, true, END, true), (3, true, END - 1, true), (4, false, END, true)]);
        let cases = [
            (Some(NodeId(2)), Ok(Some(NodeId(2)))),
            (Some(NodeId(3)), Ok(Some(NodeId(3)))),
            (Some(NodeId(1)), Ok(None)),
            (Some(NodeId(4)), Err(MemberChangeError::NotVoter { node_id: NodeId(4) })),
            (Some(NodeId(9)), Err(MemberChangeError::UnknownNode { node_id: NodeId(9) })),
            (None, Ok(Some(NodeId(2)))),
        ];
        for (to, expected) in cases {
            assert_eq!(successor(&members, to, |_| true), expected, "{to:?}");
        }
    }

    #[test]
    fn a_voter_that_is_behind_or_silent_does_not_get_to_lead() {
        let edge = END - RECENT;
        for (matched, answers, expected) in [
            (edge, true, Ok(Some(NodeId(2)))),
            (edge - 1, true, Err(MemberChangeError::Behind { node_id: NodeId(2), entries: RECENT + 1 })),
            (END, false, Err(MemberChangeError::NotAnswering { node_id: NodeId(2) })),
        ] {
            let members = membership(&[(2, true, matched, answers)]);
            assert_eq!(successor(&members, Some(NodeId(2)), |_| true), expected);
            assert_eq!(successor(&members, None, |_| true), expected, "nobody else is there to choose");
        }
        let one_is_silent = membership(&[(2, true, END, false), (3, true, END - 5, true), (4, true, END - 5, true)]);
        assert_eq!(successor(&one_is_silent, None, |_| true), Ok(Some(NodeId(3))));
        let no_voter = membership(&[(2, false, END, true)]);
        assert_eq!(successor(&no_voter, None, |_| true), Err(MemberChangeError::NoOtherVoter));
    }

    #[test]
    fn leadership_does_not_go_where_it_could_not_stay() {
        let far = |ids: &[u64]| {
            let members = membership(&[(2, true, END, true), (3, true, END - 5, true)]);
            MembershipView {
                cannot_lead: ids.iter().map(|id| (NodeId(*id), "too far".to_owned())).collect(),
                ..members
            }
        };
        let refused = |node_id| Err(MemberChangeError::CannotLead { node_id, why: "too far".into() });
        assert_eq!(successor(&far(&[2]), Some(NodeId(2)), |_| true), refused(NodeId(2)));
        assert_eq!(successor(&far(&[2]), None, |_| true), Ok(Some(NodeId(3))));
        assert_eq!(successor(&far(&[2]), None, |id| id == NodeId(2)), Ok(Some(NodeId(3))), "not even home");
        assert_eq!(successor(&far(&[2, 3]), None, |_| true), refused(NodeId(2)));
        let late = MembershipView {
            cannot_lead: far(&[2]).cannot_lead,
            ..membership(&[(2, true, END, false), (3, true, END, true)])
        };
        assert_eq!(
            successor(&late, Some(NodeId(2)), |_| true),
            refused(NodeId(2)),
            "its answers come late, and that is why"
        );
    }

    #[test]
    fn a_ready_voter_in_the_home_region_is_the_preferred_successor() {
        let members = membership(&[
            (2, true, END, true),
            (3, true, END - 5, true),
            (4, true, END - 9, true),
            (5, false, END, true),
        ]);
        let at = |home: &'static [u64]| move |NodeId(id)| home.contains(&id);
        for (home, at_home, any) in [
            (&[3, 4, 5][..], Some(NodeId(3)), 3),
            (&[4], Some(NodeId(4)), 4),
            (&[5], None, 2),
            (&[1], None, 2),
            (&[], None, 2),
        ] {
            assert_eq!(successor_at_home(&members, at(home)), at_home, "{home:?}");
            assert_eq!(successor(&members, None, at(home)), Ok(Some(NodeId(any))), "{home:?}");
        }
        let late = membership(&[(2, true, END, true), (3, true, 0, true), (4, true, END, false)]);
        assert_eq!(successor_at_home(&late, at(&[3, 4])), None, "one is behind, and one does not answer");
        assert_eq!(successor(&late, None, at(&[3, 4])), Ok(Some(NodeId(2))));
    }

    #[test]
    fn a_change_needs_a_majority_that_answers_before_and_after_it() {
        // Silent nodes, voters before and after the change, and whether the change is allowed.
        type Case = (&'static [u64], &'static [u64], &'static [u64], bool);
        let cases: [Case; 12] = [
            (&[], &[1, 2, 3], &[1, 2], true),
            (&[], &[1, 2, 3], &[1, 2, 3, 4], true),
            (&[3], &[1, 2, 3], &[1, 2], true),
            (&[3], &[1, 2, 3], &[1, 3], false),
            (&[3], &[1, 2, 3], &[1, 2, 3, 4], true),
            (&[3, 4], &[1, 2, 3], &[1, 2, 3, 4], false),
            (&[], &[1, 2], &[1], true),
            (&[2], &[1, 2], &[1], false),
            (&[2], &[1], &[1, 2], false),
            (&[4, 5], &[1, 2, 3, 4, 5], &[1, 2, 3, 4], true),
            (&[4, 5], &[1, 2, 3, 4, 5], &[1, 3, 4, 5], false),
            (&[2, 3], &[1, 2, 3], &[1], false),
        ];
        for (silent, voters, next, allowed) in cases {
            let others: Vec<_> = (2..=5).map(|id| (id, voters.contains(&id), END, !silent.contains(&id))).collect();
            let asked = Instant::now();
            let verdict = keeps_quorum(&roster_at(asked, &others), &next.iter().copied().map(NodeId).collect(), asked);
            assert_eq!(verdict.is_ok(), allowed, "silent {silent:?}, {voters:?} to {next:?}: {verdict:?}");
        }
        assert_eq!(keeps_quorum(&membership(&[]), &BTreeSet::new(), Instant::now()), Err(MemberChangeError::LastVoter));
    }

    #[test]
    fn only_answers_since_the_query_count_towards_a_quorum() {
        let heard = Instant::now();
        let asked = heard + Duration::from_millis(1);
        let members = [(2, true, END, true), (3, true, END, true)];
        let next = BTreeSet::from([1, 2].map(NodeId));
        assert_eq!(keeps_quorum(&roster_at(asked, &members), &next, asked), Ok(()));
        let voters = BTreeSet::from([1, 2, 3].map(NodeId));
        let answering = BTreeSet::from([1].map(NodeId));
        let refused = Err(MemberChangeError::QuorumAtRisk { voters, answering });
        assert_eq!(keeps_quorum(&roster_at(heard, &members), &next, asked), refused);
        assert_eq!(
            keeps_quorum(&roster_at(heard, &[]), &BTreeSet::from([1].map(NodeId)), asked),
            Ok(()),
            "it hears itself"
        );
    }

    #[test]
    fn promotion_needs_a_recent_answer_unless_the_member_already_votes() {
        let heard = Instant::now();
        let later = heard + Duration::from_millis(1);
        let with = |answers| roster_at(heard, &[(2, true, END, true), (3, true, END, true), (4, false, END, answers)]);
        assert_eq!(may_vote(&with(true), NodeId(4), heard), Ok(()));
        let silent = Err(MemberChangeError::NotAnswering { node_id: NodeId(4) });
        assert_eq!(may_vote(&with(false), NodeId(4), heard), silent);
        assert_eq!(may_vote(&with(true), NodeId(4), later), silent, "it has answered nothing since");
        assert_eq!(may_vote(&with(true), NodeId(3), later), Ok(()), "it votes already");
        let no_quorum = roster_at(heard, &[(2, true, END, false), (3, true, END, false), (4, false, END, true)]);
        assert!(matches!(may_vote(&no_quorum, NodeId(4), heard), Err(MemberChangeError::QuorumAtRisk { .. })));
    }

    #[test]
    fn raising_the_feature_level_needs_fresh_support_from_every_member() {
        let asked = Instant::now();
        let before = asked.checked_sub(Duration::from_millis(1)).expect("the machine has run for so long");
        let two = FeatureLevel::LOCALITIES;
        let both = SupportedLevels { lowest: FeatureLevel::FIRST, highest: two };
        let announced = |at, levels| (at, Announcement { levels, ..Announcement::none() });
        let members = membership(&[(2, true, END, true), (3, false, END, true)]);
        let verdict = |own, others: &[(u64, (Instant, Announcement))]| {
            supports(
                &members,
                own,
                &others.iter().cloned().map(|(id, announced)| (NodeId(id), announced)).collect(),
                two,
                asked,
            )
        };
        assert_eq!(verdict(both, &[(2, announced(asked, both)), (3, announced(asked, both))]), Ok(()));
        let silent = announced(before, both);
        let old = announced(asked, SupportedLevels::UNANNOUNCED);
        let silent_3 = Err(MemberChangeError::NotAnswering { node_id: NodeId(3) });
        assert_eq!(verdict(both, &[(2, announced(asked, both)), (3, silent)]), silent_3, "a learner counts too");
        assert_eq!(verdict(both, &[(2, announced(asked, both))]), silent_3);
        let refused = |node_id| {
            Err(MemberChangeError::LevelUnsupported { node_id, supported: SupportedLevels::UNANNOUNCED, level: two })
        };
        assert_eq!(verdict(both, &[(2, old.clone()), (3, announced(asked, both))]), refused(NodeId(2)));
        assert_eq!(
            verdict(SupportedLevels::UNANNOUNCED, &[(2, announced(asked, both)), (3, announced(asked, both))]),
            refused(NodeId(1))
        );
        assert_eq!(
            supports(&members, both, &[2, 3].map(|id| (NodeId(id), old.clone())).into(), FeatureLevel::FIRST, asked),
            Ok(())
        );
    }

    #[test]
    fn a_vote_depends_on_the_age_of_the_missing_entries_and_not_on_their_number() {
        let (asked, node_id) = (Instant::now(), NodeId(2));
        let verdict = |matched, recent_commit| {
            let members = MembershipView { recent_commit, ..roster_at(asked, &[(2, false, matched, true)]) };
            may_vote(&members, node_id, asked)
        };
        assert_eq!(verdict(END - 5_000, END - 5_000), Ok(()), "a distant member of a busy cluster");
        assert_eq!(verdict(END - 1, END), Err(MemberChangeError::Behind { node_id, entries: 1 }));
        assert_eq!(Mutant::LagCountsEntries.during(|| verdict(END - 1, END)), Ok(()));
    }

    #[test]
    fn a_slow_learner_with_the_data_gets_a_vote_unless_writes_would_wait_for_it() {
        let (asked, node_id, matched) = (Instant::now(), NodeId(4), END - 100);
        let verdict = |third_answers, committed| {
            let others = [(2, true, END, true), (3, true, END, third_answers), (4, false, matched, true)];
            may_promote(&roster_at(asked, &others), node_id, asked, committed)
        };
        let behind = Err(MemberChangeError::Behind { node_id, entries: 100 });
        assert_eq!(verdict(true, matched), Ok(()));
        assert_eq!(verdict(true, matched + 1), behind, "it lacks data from before the request");
        assert_eq!(verdict(false, matched), behind, "the quorum would need it");
    }

    #[test]
    fn a_learner_below_its_reserve_gets_no_vote_that_grants_would_need() {
        let (asked, node_id) = (Instant::now(), NodeId(4));
        // Whether each other voter answers, and the nodes below their reserve.
        let verdict = |answering: &[bool], below: &[u64]| {
            let voters = (2..).zip(answering).map(|(id, answers)| (id, true, END, *answers));
            let others: Vec<_> = voters.chain([(4, false, END, true)]).collect();
            let below_reserve = below.iter().copied().map(NodeId).collect();
            may_vote(&MembershipView { below_reserve, ..roster_at(asked, &others) }, node_id, asked)
        };
        let refused = Err(MemberChangeError::BelowReserve { node_id });
        assert_eq!(verdict(&[], &[4]), refused, "two voters are both needed");
        assert_eq!(verdict(&[true, false], &[4]), refused, "one of the others is down");
        assert_eq!(verdict(&[true, true], &[3, 4]), refused, "one of the others is full");
        assert_eq!([verdict(&[true], &[4]), verdict(&[true, true], &[4])], [Ok(()), Ok(())], "the others suffice");
        assert_eq!(verdict(&[], &[1, 4]), Ok(()), "nodes that share one full disk still form a cluster");
        assert_eq!(verdict(&[], &[1]), Ok(()), "a larger disk replaces a full one");
    }

    #[test]
    fn no_change_makes_the_quorum_depend_on_a_voter_that_is_behind() {
        let asked = Instant::now();
        let members = roster_at(asked, &[(2, true, END, true), (3, true, END - 20, true), (4, false, END, true)]);
        let verdict = |next: &[u64]| keeps_quorum(&members, &next.iter().copied().map(NodeId).collect(), asked);
        let behind = Err(MemberChangeError::Behind { node_id: NodeId(3), entries: 20 });
        assert_eq!([verdict(&[1, 3]), verdict(&[2, 3])], [behind.clone(), behind]);
        assert_eq!([verdict(&[1, 2]), verdict(&[1, 2, 3, 4])], [Ok(()), Ok(())]);
    }
}
