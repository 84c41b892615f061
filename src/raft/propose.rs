//! Proposes commands to the Raft log: on this node if it leads, otherwise through the leader.
//!
//! Invariant: a proposal is sent again only after an answer that it certainly did not enter a log. Everything else ends
//! with the outcome *unknown*: the command may or may not take effect.
//!
//! Invariant: no command enters the log after its deadline, apart from the time that a forwarded one spends in the network.
//!
//! Invariant: [`Propose::propose`] returns an outcome only when its index is *stable* (applied by every node that may
//! hold a read lease), whatever the outcome, so no use case can forget to wait for those nodes. The leader's own
//! housekeeping proposals tell no client anything, and do not wait: a read that sees their effect waits instead.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use quorate_core::model::Revision;
use quorate_core::mutant::Mutant;
use quorate_runtime::clock::monotonic;
use quorate_runtime::sharing::Client;
use quorate_runtime::telemetry::{METRICS, part_of_trace, seconds};
use quorate_state_machine::apply::ClusterSettings;
use quorate_state_machine::codec::RECORD_BYTES;
use quorate_state_machine::{Applied, Command, CommandBody, FeatureLevel, codec};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tracing::{Instrument as _, field};

use crate::attempt::Attempt;
use crate::cluster_clock::ClusterClock;
use crate::flow_control::{FlowControl, bulk_tuples};
use crate::forward::{Forwarder, removed};
use crate::leader::LeaderWatch;
use crate::leader_confirmation::LeaderConfirmation;
use crate::network::{Peers, Rejection};
use crate::node_clock::NodeClock;
use crate::overload::WriteAdmission;
use crate::proposal::{Propose, ProposeError};
use crate::read_leases::StableIndex;
use crate::state_machine::Raft;
use crate::tasks::Unattended;
use crate::{DiskShortage, mutants};

/// Pause before asking the same leader again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long a proposal waits for the end of a pause before it is rejected, to be tried again.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a new leader may take to apply what is committed, before a proposal that depends on it is rejected, to be
/// tried again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for a proposal of the leader's own tasks: a leader without a quorum must not accumulate them.
pub(crate) const HOUSEKEEPING_TIMEOUT: Duration = Duration::from_secs(10);
/// The permits of a node: more than it ever admits proposals. A pause takes all of them.
const PERMITS: u32 = 1 << 24;
/// Largest command: an append must hold at least one with its envelope.
pub(crate) const COMMAND_BYTES: usize = RECORD_BYTES - (1 << 20);

/// Proposes commands for one node.
pub struct Proposer {
    raft: Raft,
    peers: Arc<Peers>,
    forwarder: Arc<Forwarder>,
    leader: LeaderWatch,
    clock: ClusterClock,
    confirmation: Arc<LeaderConfirmation>,
    /// A permit for each proposal that Raft, or the leader on behalf of this node, is still processing.
    in_flight: Arc<Semaphore>,
    admission: WriteAdmission,
    flow: Arc<FlowControl>,
    /// Whether proposals are held back.
    paused: watch::Sender<bool>,
    settings: watch::Receiver<Arc<ClusterSettings>>,
    stable: Arc<StableIndex>,
}

/// While this value lives, this node accepts no proposal, and none is in progress.
pub(crate) struct Pause {
    paused: watch::Sender<bool>,
    permits: Option<OwnedSemaphorePermit>,
}

impl Drop for Pause {
    fn drop(&mut self) {
        // In this order: a proposal in between is told to try again, not that the node is overloaded.
        self.permits.take();
        self.paused.send_replace(false);
    }
}

impl Proposer {
    pub(crate) fn new(
        raft: Raft,
        peers: Arc<Peers>,
        leader: LeaderWatch,
        clock: Arc<NodeClock>,
        settings: watch::Receiver<Arc<ClusterSettings>>,
        stable: Arc<StableIndex>,
        in_flight: usize,
    ) -> Self {
        let clock = ClusterClock::new(clock, Arc::clone(&peers), leader.clone());
        Self {
            confirmation: Arc::new(LeaderConfirmation::new(raft.clone(), Arc::clone(&peers))),
            raft,
            forwarder: Arc::new(Forwarder::new(Arc::clone(&peers))),
            flow: FlowControl::new(Arc::clone(&peers), leader.clone()),
            peers,
            leader,
            clock,
            in_flight: Arc::new(Semaphore::new(PERMITS as usize)),
            admission: WriteAdmission::new(in_flight),
            paused: watch::Sender::new(false),
            settings,
            stable,
        }
    }

    /// Proposes on this node, which must lead, for its own clients and for those of the nodes that forward. Says whether the
    /// outcome may be reported yet.
    pub(crate) async fn propose_for_client(
        &self,
        op_id: u128,
        body: Arc<CommandBody>,
        deadline: Option<Instant>,
    ) -> Attempt {
        if Mutant::DedupeInMemory.is_on() {
            return Box::pin(mutants::dedupe_in_memory(&body, self.propose_until(op_id, Arc::clone(&body), deadline)))
                .await;
        }
        let awaits_holders = if Mutant::WriteSkipsHolders.is_on() { false } else { body.awaits_holders() };
        match self.propose_until(op_id, body, deadline).await {
            Attempt::Applied(applied) if awaits_holders && self.stable.get() < applied.revision => {
                Attempt::Unstable(applied)
            }
            attempt => attempt,
        }
    }

    /// Proposes on this node, which must lead. Waits for no holder of a read lease.
    pub(crate) async fn propose_here(&self, op_id: u128, body: impl Into<Arc<CommandBody>>) -> Attempt {
        self.propose_until(op_id, body.into(), None).await
    }

    /// [`Self::propose_here`] for one of the leader's own tasks, which tries again later. `None` after [`HOUSEKEEPING_TIMEOUT`].
    pub(crate) async fn propose_housekeeping(&self, body: CommandBody) -> Option<Attempt> {
        tokio::time::timeout(HOUSEKEEPING_TIMEOUT, self.propose_here(rand::random(), body)).await.ok()
    }

    async fn propose_until(&self, op_id: u128, body: Arc<CommandBody>, deadline: Option<Instant>) -> Attempt {
        if let Some(refused) = self.lacks_level(body.level()).await {
            return refused;
        }
        let Some(permit) = self.permit() else { return self.pause_rejection().await };
        let Some(admitted) = self.admission.admit(&body, monotonic()) else {
            return Attempt::Abandoned(ProposeError::Overloaded);
        };
        let mut reserved = None;
        if let Some(tuples) = bulk_tuples(&body) {
            // A pause waits for the permit.
            let mut paused = self.paused.subscribe();
            reserved = tokio::select! {
                biased;
                _ = paused.wait_for(|paused| *paused) => None,
                reservation = self.flow.admit(tuples) => Some(reservation),
            };
            if reserved.is_none() {
                drop(permit);
                return self.pause_rejection().await;
            }
        }
        let deadline = if Mutant::ProposesExpiredWrite.is_on() { None } else { deadline };
        if deadline.is_some_and(|deadline| deadline <= monotonic()) {
            return Attempt::Abandoned(ProposeError::Expired);
        }
        let command = Command::new(op_id, self.clock.command_time(), body);
        let raft = self.raft.clone();
        let flow = Arc::clone(&self.flow);
        // The span lasts until the entry is on a majority of disks, and applied here.
        let span = part_of_trace!("commit", quorate.index = field::Empty);
        let of_task = span.clone();
        // A caller that stops waiting must not free the permit while the proposal is still in progress.
        let written = Unattended::new(async move {
            let written = raft.client_write(command).instrument(of_task).await;
            drop(permit);
            if let Ok(response) = &written {
                admitted.committed(monotonic());
                flow.applied_here(reserved, &response.data);
                span.record("quorate.index", response.data.revision.index());
            }
            written
        })
        .await;
        match written {
            Ok(response) => Attempt::Applied(response.data),
            // Refused before it was appended.
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                if forward.reason == ForwardReason::LeaseExpired {
                    let why = "the leader does not reach a majority of the voters";
                    return Attempt::Rejected(Rejection::NotConfirmed(why.into()));
                }
                let leader = forward.leader_id.zip(forward.leader_node);
                Attempt::Rejected(Rejection::NotLeader { leader })
            }
            // The command was appended here, and then another leader's log replaced it; or the node stopped. It may
            // still commit.
            Err(error) => Attempt::Abandoned(ProposeError::Unknown(error.to_string())),
        }
    }

    /// The answer to a proposal during a pause.
    async fn pause_rejection(&self) -> Attempt {
        let mut paused = self.paused.subscribe();
        // The leader after the pause is looked up then, here or on the node that forwarded the proposal.
        let _ = tokio::time::timeout(PAUSE_TIMEOUT, paused.wait_for(|paused| !paused)).await;
        Attempt::Rejected(Rejection::NotLeader { leader: None })
    }

    /// The answer to a command that needs a higher feature level than the cluster has; `None` for any other.
    ///
    /// A state never loses a level, but a new leader may not have applied the entry that raised it. So a level that is too low
    /// counts only once everything committed is applied here.
    async fn lacks_level(&self, needed: FeatureLevel) -> Option<Attempt> {
        if self.settings.borrow().level >= needed {
            return None;
        }
        let catching_up = async {
            let committed = self.confirmation.confirm().await?.index();
            let applied = self.raft.wait(None).applied_index_at_least(Some(committed), "the feature level").await;
            applied.map(drop).map_err(|error| Rejection::NotConfirmed(error.to_string()))
        };
        match tokio::time::timeout(CATCH_UP_TIMEOUT, catching_up).await {
            Ok(Ok(())) => {}
            Ok(Err(rejection)) => return Some(Attempt::Rejected(rejection)),
            Err(_) => {
                let why = "the leader has not applied everything that is committed";
                return Some(Attempt::Rejected(Rejection::NotConfirmed(why.into())));
            }
        }
        let level = self.settings.borrow().level;
        let why = || format!("it needs feature level {needed}, but the cluster is at {level}");
        (needed > level).then(|| Attempt::Abandoned(ProposeError::NotProposed(why())))
    }

    /// The time, as far as the cluster agrees.
    pub(crate) fn clock(&self) -> &ClusterClock {
        &self.clock
    }

    /// The rounds by which this node confirms that it leads.
    pub(crate) fn confirmation(&self) -> &Arc<LeaderConfirmation> {
        &self.confirmation
    }

    /// Takes the permit for one more proposal; `None` during a pause.
    fn permit(&self) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.in_flight).try_acquire_owned();
        // Checked after taking the permit: a pause is announced before it takes the permits, so it waits for proposals
        // that took one without seeing it.
        permit.ok().filter(|_| !*self.paused.borrow())
    }

    /// Holds back proposals and waits until none is in progress; `None` if some still are at `deadline`.
    pub(crate) async fn pause(&self, deadline: Instant) -> Option<Pause> {
        self.paused.send_replace(true);
        let mut pause = Pause { paused: self.paused.clone(), permits: None };
        let all = Arc::clone(&self.in_flight).acquire_many_owned(PERMITS);
        let permits = tokio::time::timeout_at(deadline.into(), all).await.ok()?;
        pause.permits = Some(permits.expect("the semaphore is never closed"));
        Some(pause)
    }

    async fn attempt(&self, op_id: u128, body: &Arc<CommandBody>, bytes: usize, deadline: Instant) -> Attempt {
        let Some((leader, address)) = self.leader.wait(deadline).await else {
            const NOBODY: &str = "no leader was elected in time; is a majority of the nodes up?";
            return Attempt::Abandoned(ProposeError::NotProposed(NOBODY.into()));
        };
        let left = deadline.saturating_duration_since(monotonic());
        if left.is_zero() {
            return Attempt::Abandoned(ProposeError::Expired);
        }
        if leader == self.peers.node_id() {
            let proposal = self.propose_for_client(op_id, Arc::clone(body), Some(deadline));
            let late = || ProposeError::Unknown("no majority confirmed it before the deadline".into());
            return tokio::time::timeout(left, proposal).await.unwrap_or_else(|_| Attempt::Abandoned(late()));
        }
        let Some(_permit) = self.permit() else { return Attempt::Rejected(Rejection::NotLeader { leader: None }) };
        let Some(admitted) = self.admission.admit(body, monotonic()) else {
            return Attempt::Abandoned(ProposeError::Overloaded);
        };
        // The client may read here next.
        self.peers.commit_demand().note_request();
        let deposed = self.leader.await_other_leader(leader, &address.peer);
        let to = (leader, address.peer.clone());
        let attempt = self.forwarder.forward(to, op_id, body, bytes, deadline, deposed).await;
        if let Attempt::Applied(_) | Attempt::Unstable(_) = &attempt {
            // Proposals that waited here for their turn are late too, and the leader does not know.
            admitted.committed(monotonic());
        }
        attempt
    }

    /// Waits until every possible holder of a read lease has applied the entry at `at`.
    async fn await_holders(&self, at: Revision, deadline: Instant) -> Result<(), ProposeError> {
        const LATE: &str = "it is committed, but a node with a read lease did not confirm it before the deadline, so reads may \
                            not show it yet; `quorate cluster status` shows which node writes wait for";
        let begun = monotonic();
        let span = part_of_trace!("wait for read leases", quorate.index = at.index());
        let is_stable = self.stable.reach(at, deadline).instrument(span).await;
        METRICS.local_reads.write_wait.observe(seconds(monotonic().duration_since(begun)));
        if is_stable { Ok(()) } else { Err(ProposeError::Unknown(LATE.into())) }
    }

    async fn run(&self, body: CommandBody, deadline: Instant) -> Result<Applied, ProposeError> {
        let body = Arc::new(body);
        let bytes = codec::encoded_bytes(&body);
        if bytes > COMMAND_BYTES {
            return Err(ProposeError::TooLarge { bytes, limit: COMMAND_BYTES });
        }
        let op_id: u128 = rand::random();
        let gone = self.peers.removed();
        // After a rejection, that is the reason why the time ran out.
        let mut expired = ProposeError::Expired;
        loop {
            if *gone.borrow() {
                return Err(removed());
            }
            if self.peers.standing().fence().is_some() {
                return Err(ProposeError::NotProposed(crate::Fence::refusal().message));
            }
            let asked = self.leader.current();
            match self.attempt(op_id, &body, bytes, deadline).await {
                Attempt::Applied(applied) => return Ok(applied),
                Attempt::Unstable(applied) => {
                    return self.await_holders(applied.revision, deadline).await.map(|()| applied);
                }
                Attempt::Abandoned(ProposeError::Expired) => return Err(expired),
                Attempt::Abandoned(error) => return Err(error),
                Attempt::Rejected(Rejection::NotLeader { .. }) => {
                    expired = ProposeError::NotProposed("the leader changed and none could be reached in time".into());
                }
                Attempt::Rejected(Rejection::NotConfirmed(reason)) => expired = ProposeError::NotProposed(reason),
            }
            if monotonic() + RETRY_PAUSE >= deadline {
                return Err(expired);
            }
            // A leader elected since the request was sent is asked at once.
            match asked {
                Some((id, address)) => {
                    let another = self.leader.await_other_leader(id, &address.peer);
                    let _ = tokio::time::timeout(RETRY_PAUSE, another).await;
                }
                None => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

impl Propose for Proposer {
    fn propose(&self, body: CommandBody, deadline: Instant) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        let span = part_of_trace!("propose");
        self.run(body, deadline).instrument(span).boxed()
    }

    fn leads(&self) -> bool {
        self.leader.leads()
    }

    fn disk_shortage(&self) -> Option<DiskShortage> {
        self.peers.disks().shortage(self.peers.node_id(), || self.leader.voters())
    }

    fn sheds_write(&self, client: &dyn Fn() -> Option<Client>) -> bool {
        self.admission.sheds_small(client, monotonic())
    }
}
