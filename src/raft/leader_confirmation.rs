//! Confirms with a quorum that this node is still the leader, by one *round* of queries to the voters. Every read
//! index, every bound on a node's staleness, and every lease depends on this confirmation. A round waits for no fsync,
//! and changes nothing on the voters.
//!
//! After the request has arrived, the leader reads its vote, its commit index and its membership in one step of Raft's core.
//! Then it asks the voters which vote they hold, and counts those that hold its own. With a majority of each set of voters,
//! it returns the commit index that it read, but at least the index of the first entry of its term.
//!
//! Why that index covers every write that was acknowledged before the request:
//! - **No later leader acknowledged one.** The first leader of a later term needs the votes of a majority of a membership
//!   that is this leader's newest, or one step from it; such majorities overlap. A voter changes its vote in memory before it
//!   grants it, syncs it before it answers, and never goes back. So if that leader had been elected before the request,
//!   one of the counted voters would have reported a later vote: each was asked after the request arrived.
//! - **What this leader acknowledged** is at or below its commit index.
//! - **What earlier leaders acknowledged** is in its log, before the first entry of its term. A new leader does not know
//!   yet how much of that is committed. The reader waits until it has applied the index, so it never sees uncommitted
//!   entries.
//!
//! Votes, commit index and membership come from the core's state, never from its metrics: those are published after the
//! answers, so they may still show a vote that was given up, or miss a write that was acknowledged. No clock is involved.
//!
//! Each round has its own count. Rounds share queries (`shared_calls`), but only the reply to a query that was sent after
//! the round began counts in it. No reply to an append counts.
//!
//! A node that must not take part refuses the query as it refuses any message.
//!
//! # The vote of a voter that asks
//!
//! A voter that asks for a read index (the *asker*) sends its vote along, read after its reads began. That is all that
//! the argument needs of a voter, so the vote counts like a reply, and with three voters no query is sent.
//! - **It counts in the asker's round alone.** It may be older than another node's read, or than a request for a lease.
//! - **Memberships:** it counts in those sets of the leader's membership that have the asker. Which majorities overlap follows
//!   from the leader's log, so it does not matter that the vote was read before the membership.
//! - **Copies:** a query goes to the member's address, but a request can come from anywhere, also from a copy (a second
//!   process started from a copy of the member's data directory) that holds a vote which its original has given up. So
//!   only the process counts that last answered at that address, and only while it keeps answering: an address may pass
//!   to another process. Any other asker gets a round without its vote.
//! - **Fences and `quorum_guard`:** a fenced node (one barred from voting and answering) sends no request. A leader
//!   that may not send the query counts no asker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{RaftState, ServerState};
use parking_lot::Mutex;
use quorate_core::model::{NodeId, Revision};
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_state_machine::codec;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tracing::Span;

use crate::disk_health::DiskHealth;
use crate::network::{MessageKind, Peers, Rejection, Rpc};
use crate::openraft_types::{StoredMembership, TypeConfig, Vote};
use crate::shared_calls::{Answer, NEAR, SharedCalls};
use crate::state_machine::Raft;
use crate::tasks;

/// Queries that a near voter may leave unanswered before rounds share them. Rounds end without the slowest voters, and must
/// not pile up work there.
const NEAR_QUERIES: usize = 8;
/// How long a round waits for the quickest voters before it asks the others too.
const RESERVE_DELAY: Duration = Duration::from_millis(2);
/// After this time, a round asks all voters at once again, to find the quickest.
const RACE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteReport {
    pub(crate) vote: Vote,
    /// Whether its disk is prompt enough for an election.
    pub(crate) disk_is_prompt: bool,
}

/// The vote that came with a request for a read index, and its sender.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AskerVote {
    pub(crate) node_id: NodeId,
    pub(crate) process: u64,
    pub(crate) vote: Vote,
}

/// What a leader knows at one moment.
struct Leadership {
    vote: Vote,
    membership: Arc<StoredMembership>,
    read_index: Revision,
}

impl Leadership {
    fn of(state: &RaftState<TypeConfig>, me: NodeId) -> Result<Self, Rejection> {
        let vote = *state.vote_ref();
        let term = vote.leader_id.term;
        let membership = Arc::clone(state.membership_state.effective());
        if state.server_state != ServerState::Leader || vote != Vote::new_committed(term, me) {
            let leads = |(id, _): &(&NodeId, _)| **id != me && vote == Vote::new_committed(term, **id);
            let leader = membership.membership().nodes().find(leads).map(|(id, address)| (*id, address.clone()));
            return Err(Rejection::NotLeader { leader });
        }
        let index = match state.local_committed() {
            Some(committed) if committed.leader_id.term == term => committed.index,
            // The first entry of the term is later, or will be the next.
            committed => {
                let end = state.log_ids.last().map_or(0, |id| id.index + 1);
                let is_of_term = |index: &u64| state.log_ids.get(*index).is_some_and(|id| id.leader_id.term == term);
                (committed.map_or(0, |id| id.index)..end).find(is_of_term).unwrap_or(end)
            }
        };
        Ok(Self { vote, membership, read_index: Revision::new(index) })
    }

    /// A voter need not know yet that its candidate has won.
    fn is_backed_by(&self, vote: Vote) -> bool {
        vote.leader_id == self.vote.leader_id
    }

    fn is_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        is_quorum(self.membership.membership().get_joint_config(), nodes)
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.membership.membership().voter_ids().collect()
    }
}

/// The near voters that answered first when all were last asked. Messages are most of what a read costs, so a round begins
/// with only as many of these as it needs.
#[derive(Default)]
struct QuickestVoters {
    ids: Vec<NodeId>,
    /// `None` if they were not near.
    until: Option<Instant>,
}

impl QuickestVoters {
    /// The first of them among `asked` that would make `counted` a quorum, if any would.
    fn enough_for(
        &self,
        leadership: &Leadership,
        counted: &BTreeSet<NodeId>,
        asked: &BTreeSet<NodeId>,
        now: Instant,
    ) -> Option<BTreeSet<NodeId>> {
        self.until.filter(|until| now < *until)?;
        let mut hoped = counted.clone();
        let is_enough = self.ids.iter().filter(|id| asked.contains(id)).any(|id| {
            hoped.insert(*id);
            leadership.is_quorum(&hoped)
        });
        is_enough.then(|| &hoped - counted)
    }
}

/// Whether `nodes` are a majority of each set of voters.
pub(crate) fn is_quorum(sets: &[BTreeSet<NodeId>], nodes: &BTreeSet<NodeId>) -> bool {
    !sets.is_empty() && sets.iter().all(|voters| 2 * voters.intersection(nodes).count() > voters.len())
}

/// Reads the state of Raft's core, as `Raft::with_raft_state` does; but that logs an error if its caller gives up. `None`
/// if Raft has stopped.
pub(crate) async fn read_core<T: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
) -> Option<T> {
    // openraft would log a request to a stopped Raft as an error, though stopping is normal.
    if raft.metrics().borrow_watched().running_state.is_err() {
        return None;
    }
    let (sender, value) = oneshot::channel();
    let request = move |state: &RaftState<TypeConfig>| {
        let _ = sender.send(read(state));
    };
    raft.external_request(request).await.ok()?;
    value.await.ok()
}

/// Runs the rounds of one node.
pub(crate) struct LeaderConfirmation {
    raft: Raft,
    peers: Arc<Peers>,
    /// The queries to each voter.
    queries: Mutex<BTreeMap<NodeId, SharedCalls<VoteReport>>>,
    quickest: Mutex<QuickestVoters>,
    /// That of Raft. A round may begin on the runtime of clients, whose load must not delay the queries of all later ones.
    runtime: Handle,
}

impl LeaderConfirmation {
    pub(crate) fn new(raft: Raft, peers: Arc<Peers>) -> Self {
        Self { raft, peers, queries: Mutex::default(), quickest: Mutex::default(), runtime: Handle::current() }
    }

    /// Confirms with a quorum that this node leads, and returns the index to wait for.
    pub(crate) async fn confirm(&self) -> Result<Revision, Rejection> {
        self.confirm_for(None).await
    }

    /// The same for the reads of another node. With a vote, the index is good only for reads that began before it was read.
    pub(crate) async fn confirm_for(&self, asker: Option<AskerVote>) -> Result<Revision, Rejection> {
        if Mutant::NoQuorum.is_on() {
            let applied = self.raft.metrics().borrow_watched().last_applied;
            return Ok(Revision::new(applied.map_or(0, |id| id.index)));
        }
        let leadership = self.leadership().await?;
        if Mutant::ConfirmWaitsForDisk.is_on() {
            let end = self.raft.metrics().borrow_watched().last_log_index;
            let synced = Box::pin(self.raft.wait(Some(self.timeout())).applied_index_at_least(end, "the disks")).await;
            synced.map_err(|error| Rejection::NotConfirmed(error.to_string()))?;
        }
        let asker = asker.filter(|asker| self.counts(asker, &leadership)).map(|asker| asker.node_id);
        // The leader's own vote was read after the request arrived, too.
        let known = [Some(self.peers.node_id()), asker];
        let voters = leadership.voters();
        let (mut counted, asked): (BTreeSet<NodeId>, _) = voters.iter().partition(|id| known.contains(&Some(**id)));
        if self.collect(&leadership, asked, &mut counted, |_| true).await {
            Ok(leadership.read_index)
        } else {
            Err(Rejection::NotConfirmed(format!("only {} of {} voters answered", counted.len(), voters.len())))
        }
    }

    /// The vote that this node holds; `None` if Raft has stopped.
    pub(crate) async fn own_vote(&self) -> Option<Vote> {
        read_core(&self.raft, |state| *state.vote_ref()).await
    }

    /// This node's answer in a round; `None` if Raft has stopped.
    pub(crate) async fn report_vote(&self, disk: &DiskHealth) -> Option<VoteReport> {
        Some(VoteReport { vote: self.own_vote().await?, disk_is_prompt: disk.is_prompt(monotonic()) })
    }

    /// The other voters that follow this leader and whose disks are prompt, if they are a quorum without it.
    pub(crate) async fn successors(&self) -> Option<BTreeSet<NodeId>> {
        let leadership = self.leadership().await.ok()?;
        let me = self.peers.node_id();
        let asked = leadership.voters().into_iter().filter(|id| *id != me).collect();
        let mut able = BTreeSet::new();
        // The successor is chosen among those that answer, so all are asked.
        *self.quickest.lock() = QuickestVoters::default();
        self.collect(&leadership, asked, &mut able, |report| report.disk_is_prompt).await.then_some(able)
    }

    async fn leadership(&self) -> Result<Leadership, Rejection> {
        let me = self.peers.node_id();
        let leadership = read_core(&self.raft, move |state| Leadership::of(state, me)).await;
        leadership.ok_or_else(|| Rejection::NotConfirmed("the leader has stopped".into()))?
    }

    /// Whether an asker's vote is as good as its reply to a query would be.
    fn counts(&self, asker: &AskerVote, leadership: &Leadership) -> bool {
        let is_recent = |asked| monotonic().saturating_duration_since(asked) <= self.timeout();
        let last_answer = self.peers.routes().last_answer(asker.node_id);
        let is_reached = last_answer.is_some_and(|(process, asked)| process == asker.process && is_recent(asked));
        let is_reached = if Mutant::CopiesTakePart.is_on() { true } else { is_reached };
        let is_backed = if Mutant::AnyAskerCounts.is_on() { true } else { leadership.is_backed_by(asker.vote) };
        is_backed && is_reached && self.peers.standing().obstacle(MessageKind::ReportVote).is_none()
    }

    /// Time limit for a round, and for a query.
    fn timeout(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max)
    }

    /// Adds to `counted` those of `asked` that hold the leader's vote and that `counts` accepts, until they are a quorum.
    /// Returns whether they are.
    async fn collect(
        &self,
        leadership: &Leadership,
        asked: BTreeSet<NodeId>,
        counted: &mut BTreeSet<NodeId>,
        counts: fn(VoteReport) -> bool,
    ) -> bool {
        if leadership.is_quorum(counted) {
            return true;
        }
        let begun = monotonic();
        let first =
            self.quickest.lock().enough_for(leadership, counted, &asked, begun).unwrap_or_else(|| asked.clone());
        let mut reserve = &asked - &first;
        let mut reports: FuturesUnordered<_> = first.into_iter().map(|id| self.ask(leadership, id)).collect();
        let mut answered = Vec::new();
        while !leadership.is_quorum(counted) {
            let limit = if reserve.is_empty() { self.timeout() } else { RESERVE_DELAY };
            match tokio::time::timeout_at((begun + limit).into(), reports.next()).await {
                Ok(Some(Some((id, report)))) if leadership.is_backed_by(report.vote) && counts(report) => {
                    counted.insert(id);
                    answered.push(id);
                }
                Ok(None) | Err(_) if reserve.is_empty() => return false,
                _ => reports.extend(std::mem::take(&mut reserve).into_iter().map(|id| self.ask(leadership, id))),
            }
        }
        if reserve.is_empty() {
            let now = monotonic();
            *self.quickest.lock() =
                QuickestVoters { ids: answered, until: (now < begun + NEAR).then_some(now + RACE_INTERVAL) };
        }
        true
    }

    /// The reply of a voter to a query that is sent after now.
    async fn ask(&self, leadership: &Leadership, id: NodeId) -> Option<(NodeId, VoteReport)> {
        let report = {
            let mut queries = self.queries.lock();
            queries.retain(|id, _| leadership.membership.get_node(id).is_some());
            queries.entry(id).or_insert_with(|| self.start_queries(id)).ask(Span::none()).ok()?
        };
        Some((id, report.await.ok()?.ok()?))
    }

    /// Queries run in a task, and outlast their rounds: the connection to a distant voter would never get to open its stream.
    fn start_queries(&self, id: NodeId) -> SharedCalls<VoteReport> {
        let (peers, timeout) = (Arc::clone(&self.peers), self.timeout());
        let (queries, serving) = SharedCalls::new(NEAR_QUERIES, move || ask_for_vote(Arc::clone(&peers), id, timeout));
        let _on_raft = self.runtime.enter();
        tasks::spawn(serving);
        queries
    }
}

/// Asks a voter which vote it holds.
async fn ask_for_vote(peers: Arc<Peers>, id: NodeId, timeout: Duration) -> Answer<VoteReport> {
    let address = peers.address(id).ok_or("it is no member")?;
    let reply = peers.call(Rpc::Heartbeat, &address, id, MessageKind::ReportVote, codec::encode(&()), timeout).await;
    codec::decode(&reply.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

#[cfg(test)]
pub(crate) mod tests;
