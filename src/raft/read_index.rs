//! ReadIndex (Raft dissertation, section 6.4): the index that a linearizable read must wait for.
//!
//! Reads share calls (`read_groups`, `shared_calls`), but a read is never answered by a call that was sent before the read arrived:
//! that call may have been confirmed before a write that the reader already knows of. No lease is used: leadership is confirmed
//! with a quorum for every call (`leader_confirmation`). A voter sends its vote along, which counts in that quorum.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorate_core::model::{Error, ErrorCode, Revision};
use quorate_runtime::clock::monotonic;
use quorate_runtime::telemetry::part_of_trace;
use quorate_state_machine::codec;
use tokio::sync::watch;
use tracing::{Instrument as _, Span};

use crate::leader::LeaderWatch;
use crate::leader_confirmation::LeaderConfirmation;
use crate::network::{CallError, CommitDemand, MessageKind, Peers, Rejection, Rpc};
use crate::read_groups::{ReadGroups, Unanswered};
use crate::shared_calls::{Answer, SharedCalls};
use crate::{AppliedMark, tasks};

/// Time limit for one confirmation, before the leader is looked up again. It covers the round trip to the leader, and the
/// leader's time limit for its voters.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for a member to report that this node was removed.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for reading this node's vote. Raft's core may be waiting for the disk; the leader then asks the others.
const VOTE_TIMEOUT: Duration = Duration::from_millis(20);
/// Pause before asking again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Asks for read indexes on behalf of the reads of one node.
#[derive(Clone)]
pub struct ReadIndex {
    groups: Arc<ReadGroups<Revision>>,
    commit_demand: Arc<CommitDemand>,
}

impl ReadIndex {
    /// Starts the task that makes the calls. It ends with Raft, or with the last handle.
    pub(crate) fn start(confirmation: Arc<LeaderConfirmation>, peers: Arc<Peers>, leader: LeaderWatch) -> Self {
        let turns = Arc::new(AtomicUsize::new(0));
        let followed = leader.clone();
        let commit_demand = Arc::clone(peers.commit_demand());
        let (calls, serving) = SharedCalls::new(1, move || {
            let confirmation = Arc::clone(&confirmation);
            let peers = Arc::clone(&peers);
            let leader = leader.clone();
            let turns = Arc::clone(&turns);
            async move {
                let answer = call(&confirmation, &peers, &leader).await;
                if answer.is_err() {
                    ask_any(&peers, turns.fetch_add(1, Ordering::Relaxed)).await;
                }
                answer
            }
        });
        tasks::spawn(async move {
            // Reads that wait are told that the node stops, since their channels end with `serving`.
            tokio::select! {
                biased;
                () = ended(followed) => {}
                () = serving => {}
            }
        });
        Self { groups: ReadGroups::new(calls), commit_demand }
    }

    /// Returns an index that covers every write acknowledged before this call began.
    pub async fn get(&self, deadline: Instant) -> Result<Revision, Error> {
        self.commit_demand.note_request();
        self.get_in_background(deadline).await
    }

    /// The same where no client waits: this node may learn a few milliseconds later that the index is committed.
    pub async fn get_in_background(&self, deadline: Instant) -> Result<Revision, Error> {
        let span = part_of_trace!("read index");
        self.ask(deadline, &span).instrument(span.clone()).await
    }

    /// Waits until this node has applied everything that was committed before the call.
    pub(crate) async fn catch_up(
        &self,
        applied: &watch::Receiver<AppliedMark>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let index = self.get(deadline).await?;
        let mut applied = applied.clone();
        let reached = applied.wait_for(|mark| mark.revision >= index);
        match tokio::time::timeout_at(deadline.into(), reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => {
                Err(Error::new(ErrorCode::Unavailable, "the node did not catch up with the cluster in time"))
            }
        }
    }

    async fn ask(&self, deadline: Instant, span: &Span) -> Result<Revision, Error> {
        let mut last = Cow::Borrowed("no leader is known");
        loop {
            match self.groups.ask(deadline, span.clone()).await {
                Ok(Ok(revision)) => return Ok(revision),
                Ok(Err(reason)) => last = reason.into(),
                Err(Unanswered::Late) => return Err(unconfirmed(&last)),
                Err(Unanswered::Stopped) => return Err(Error::new(ErrorCode::Unavailable, "this node is stopping")),
                Err(Unanswered::TooMany) => {
                    const MESSAGE: &str = "too many linearizable reads are waiting; try again later";
                    return Err(Error::new(ErrorCode::ResourceExhausted, MESSAGE));
                }
            }
            if monotonic() + RETRY_PAUSE >= deadline {
                return Err(unconfirmed(&last));
            }
            // Boxed, so that the future of every read stays small.
            Box::pin(tokio::time::sleep(RETRY_PAUSE)).await;
        }
    }
}

/// Returns once Raft has ended.
async fn ended(mut leader: LeaderWatch) {
    while leader.changed().await {}
}

fn unconfirmed(reason: &str) -> Error {
    Error::new(ErrorCode::Unavailable, format!("no majority of the voters confirmed the leader in time: {reason}"))
}

async fn call(confirmation: &LeaderConfirmation, peers: &Peers, leader: &LeaderWatch) -> Answer<Revision> {
    let Some((id, address)) = leader.wait(monotonic() + CALL_TIMEOUT).await else {
        return Err("no leader is known".into());
    };
    if id == peers.me().node_id {
        let confirmed = tokio::time::timeout(CALL_TIMEOUT, confirmation.confirm()).await;
        let confirmed = confirmed.map_err(|_| "a majority did not answer".to_string())?;
        return confirmed.map_err(|rejection| describe(&rejection));
    }
    // Read now, after all reads of this call began. Earlier versions do not look at the payload.
    let vote = match leader.followed() {
        Some(_) => tokio::time::timeout(VOTE_TIMEOUT, confirmation.own_vote()).await.ok().flatten(),
        None => None,
    };
    let payload = vote.map_or_else(|| codec::encode(&()), |vote| codec::encode(&vote));
    let reply = tokio::select! {
        reply = peers.call(Rpc::ReadIndex, &address.peer, id, MessageKind::ReadIndex, payload, CALL_TIMEOUT) => reply,
        () = leader.await_other_leader(id, &address.peer) => return Err("the leader changed".into()),
    };
    let reply = reply.map_err(|error: CallError| error.to_string())?;
    let answer: Result<Revision, Rejection> = codec::decode(&reply).map_err(|error| error.to_string())?;
    answer.map_err(|rejection| describe(&rejection))
}

/// Asks some member for a read index, since any member reports to a removed node that it was removed. The leader no
/// longer contacts such a node, so it would not learn this otherwise.
async fn ask_any(peers: &Peers, turn: usize) {
    let Some((id, address)) = peers.any(turn) else { return };
    // The answer itself is not needed; a reported removal was recorded when it arrived.
    let _ = peers.call(Rpc::ReadIndex, &address, id, MessageKind::ReadIndex, codec::encode(&()), ASK_TIMEOUT).await;
}

fn describe(rejection: &Rejection) -> String {
    match rejection {
        Rejection::NotLeader { .. } => "the leader changed".into(),
        Rejection::NotConfirmed(reason) => reason.clone(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Lineage, NodeId, NodeIdentity};
    use quorate_state_machine::NodeAddress;
    use tracing::Level;

    use super::*;
    use crate::{Connections, Replica, quick_replica};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_read_index_is_requested_from_a_stopped_leader() {
        let dir = tempfile::tempdir().unwrap();
        let options = quick_replica(dir.path(), NodeIdentity { lineage: Lineage(7), node_id: NodeId::FIRST });
        Replica::format(dir.path(), options.membership, &options.store).await.unwrap();
        let replica = Replica::open(options, Arc::new(Connections::default())).await.unwrap();
        replica.bootstrap(NodeAddress::default()).await.unwrap();
        let deadline = monotonic() + Duration::from_secs(30);
        replica.read_index().get(deadline).await.expect("it leads");
        replica.shutdown().await;

        let deadline = monotonic() + Duration::from_secs(5);
        let refused = replica.read_index().get(deadline).await.expect_err("it has stopped");
        assert_eq!(refused.message, "this node is stopping");
        let log = tempfile::NamedTempFile::new().unwrap();
        let errors = tracing_subscriber::fmt().with_max_level(Level::ERROR).with_writer(log.reopen().unwrap());
        let logging = tracing::subscriber::set_default(errors.finish());
        replica.proposer().confirmation().confirm().await.expect_err("it has stopped");
        drop(logging);
        assert_eq!(std::fs::read_to_string(log.path()).unwrap(), "");
    }
}
