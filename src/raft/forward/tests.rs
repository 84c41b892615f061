//! Proposals that are collected on the way to the leader, and their results.

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use quorate_core::model::{Lineage, NodeId, NodeIdentity, Revision};
use quorate_state_machine::{Applied, NodeAddress, Outcome};
use quorate_wire::quorate::peer::{Envelope, Reply};
use tokio::sync::mpsc;

use super::*;
use crate::Announcement;
use crate::testing::{Answers, write};

const LEADER: NodeId = NodeId(1);

/// A message that the leader received, with the operations that it proposes.
struct Got {
    rpc: Rpc,
    operations: Vec<u128>,
    answer: oneshot::Sender<Result<Reply, CallError>>,
}

impl Got {
    /// Answers that each operation was applied at the index that is its number.
    fn apply(self) {
        let applied =
            |op: &u128| Attempt::Applied(Applied::first(Revision::new(u64::try_from(*op).unwrap()), Outcome::Done));
        let attempts: Vec<Attempt> = self.operations.iter().map(applied).collect();
        let payload = match self.rpc {
            Rpc::ProposeMany => codec::encode(&attempts),
            _ => codec::encode(&attempts[0]),
        };
        let _ = self.answer.send(Ok(Reply { payload, ..Reply::default() }));
    }
}

/// The forwarder to a leader, and the messages that arrive there.
fn leader() -> (Arc<Forwarder>, mpsc::UnboundedReceiver<Got>) {
    let (arrive, arrived) = mpsc::unbounded_channel();
    let take = move |rpc, _, envelope: Envelope| -> BoxFuture<'static, Result<Reply, CallError>> {
        let operations = match rpc {
            Rpc::ProposeMany => {
                let proposals: Vec<ForwardedProposal> = codec::decode(&envelope.payload).unwrap();
                proposals.iter().map(|one| one.op_id).collect()
            }
            _ => vec![codec::decode::<(u128, Arc<CommandBody>)>(&envelope.payload).unwrap().0],
        };
        assert_eq!(envelope.time_left_us.len(), operations.len(), "each has its deadline");
        let (answer, answered) = oneshot::channel();
        let _ = arrive.send(Got { rpc, operations, answer });
        answered.map(|answer| answer.expect("an answer")).boxed()
    };
    let me = NodeIdentity { lineage: Lineage(7), node_id: NodeId(2) };
    (Arc::new(Forwarder::new(Arc::new(Peers::new(me, Announcement::none(), Arc::new(Answers(take)))))), arrived)
}

/// Forwards an operation of so many bytes.
async fn propose(forwarder: Arc<Forwarder>, op_id: u128, bytes: usize, deadline: Instant) -> Attempt {
    let body = Arc::new(CommandBody::AdmitNode(NodeAddress::default()));
    forwarder.forward((LEADER, "a:1".to_owned()), op_id, &body, bytes, deadline, std::future::pending()).await
}

fn soon() -> Instant {
    monotonic() + Duration::from_secs(30)
}

fn index(attempt: Attempt) -> u64 {
    let Attempt::Applied(applied) = attempt else { panic!("{attempt:?}") };
    applied.revision.index()
}

/// Proposes these operations, one after the other.
async fn all_of(
    forwarder: &Arc<Forwarder>,
    operations: impl Iterator<Item = (u128, usize)>,
) -> Vec<tokio::task::JoinHandle<Attempt>> {
    let mut proposed = Vec::new();
    for (op, bytes) in operations {
        proposed.push(tokio::spawn(propose(Arc::clone(forwarder), op, bytes, soon())));
        tokio::task::yield_now().await;
    }
    proposed
}

#[tokio::test]
async fn queued_proposals_share_one_message_and_each_gets_its_own_answer() {
    let (forwarder, mut arrived) = leader();
    let proposed = all_of(&forwarder, (1..=10).map(|op| (op, 100))).await;
    let mut first = Vec::new();
    for op in 1..=MAX_MESSAGES_IN_FLIGHT as u128 {
        let got = arrived.recv().await.unwrap();
        assert_eq!((got.rpc, &got.operations), (Rpc::Propose, &vec![op]), "an idle way takes each at once");
        first.push(got);
    }
    assert!(arrived.try_recv().is_err(), "no more messages than may be under way");
    first.remove(0).apply();
    let rest = arrived.recv().await.unwrap();
    assert_eq!((rest.rpc, &rest.operations), (Rpc::ProposeMany, &(5..=10).collect()));
    rest.apply();
    first.into_iter().for_each(Got::apply);
    for (op, proposed) in (1..).zip(proposed) {
        assert_eq!(index(proposed.await.unwrap()), op);
    }
    while !forwarder.lanes.lock().is_empty() {
        tokio::task::yield_now().await; // A lane without pending messages is removed.
    }
}

#[tokio::test]
async fn proposals_that_are_about_to_be_made_go_along() {
    let (forwarder, mut arrived) = leader();
    let first = tokio::spawn(propose(Arc::clone(&forwarder), 1, 100, soon()));
    // The task that proposes it starts only after the one that carries the first.
    let second = tokio::spawn(async move { tokio::spawn(propose(forwarder, 2, 100, soon())).await.unwrap() });
    let got = arrived.recv().await.unwrap();
    assert_eq!((got.rpc, &got.operations), (Rpc::ProposeMany, &vec![1, 2]));
    got.apply();
    assert_eq!((index(first.await.unwrap()), index(second.await.unwrap())), (1, 2));
}

#[tokio::test]
async fn a_message_has_bounds() {
    let (forwarder, mut arrived) = leader();
    let small = 2 * MAX_PROPOSALS_PER_MESSAGE;
    let first = [1; MAX_MESSAGES_IN_FLIGHT];
    let sizes = [first.as_slice(), &[MAX_BYTES * 2, MAX_BYTES / 2, MAX_BYTES / 2], &vec![0; small]].concat();
    let proposed = all_of(&forwarder, (1..).zip(sizes)).await;
    let mut counts = Vec::new();
    for _ in 0..MAX_MESSAGES_IN_FLIGHT + 4 {
        let got = arrived.recv().await.unwrap();
        counts.push(got.operations.len());
        got.apply();
    }
    assert_eq!(counts, [1, 1, 1, 1, 1, MAX_PROPOSALS_PER_MESSAGE, MAX_PROPOSALS_PER_MESSAGE, 2]);
    join_all(proposed).await;
}

#[tokio::test]
async fn an_unsent_proposal_is_withdrawn_when_the_leader_is_deposed() {
    let (forwarder, mut arrived) = leader();
    let (elect, elected) = tokio::sync::watch::channel(false);
    let mut proposed = Vec::new();
    for op in 1..=MAX_MESSAGES_IN_FLIGHT as u128 + 1 {
        let forwarder = Arc::clone(&forwarder);
        let mut elected = elected.clone();
        proposed.push(tokio::spawn(async move {
            let body = Arc::new(CommandBody::AdmitNode(NodeAddress::default()));
            let deposed = async { drop(elected.wait_for(|elected| *elected).await) };
            forwarder.forward((LEADER, "a:1".to_owned()), op, &body, 1, soon(), deposed).await
        }));
        tokio::task::yield_now().await;
    }
    elect.send(true).unwrap();
    assert_eq!(proposed.pop().unwrap().await.unwrap(), Attempt::Rejected(Rejection::NotLeader { leader: None }));
    // A sent proposal may be in the leader's log: it waits for the answer.
    for op in 1..=MAX_MESSAGES_IN_FLIGHT as u64 {
        arrived.recv().await.unwrap().apply();
        assert_eq!(index(proposed.remove(0).await.unwrap()), op);
    }
    assert!(arrived.try_recv().is_err(), "what was taken back is never sent");
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_that_is_frozen_is_not_awaited_until_the_deadline() {
    let (forwarder, mut arrived) = leader();
    let begun = monotonic();
    let deadline = monotonic() + Duration::from_secs(10);
    let body = Arc::new(CommandBody::AdmitNode(NodeAddress::default()));
    let deposed = tokio::time::sleep(Duration::from_secs(2));
    let attempt = forwarder.forward((LEADER, "a:1".to_owned()), 1, &body, 1, deadline, deposed).await;
    assert!(matches!(&attempt, Attempt::Abandoned(ProposeError::Unknown(_))), "{attempt:?}");
    let took = monotonic() - begun;
    assert!((DEPOSED_ANSWER_TIMEOUT..deadline - begun - DEPOSED_ANSWER_TIMEOUT).contains(&took), "{took:?}");
    assert!(arrived.try_recv().is_ok(), "it was sent");
}

#[tokio::test(start_paused = true)]
async fn at_the_deadline_unsent_proposals_fail_and_sent_ones_have_an_unknown_outcome() {
    let (forwarder, mut arrived) = leader();
    let deadline = monotonic() + Duration::from_secs(1);
    let mut proposed = Vec::new();
    for op in 1..=MAX_MESSAGES_IN_FLIGHT as u128 + 1 {
        proposed.push(tokio::spawn(propose(Arc::clone(&forwarder), op, 1, deadline)));
        tokio::task::yield_now().await;
    }
    let mut got = Vec::new();
    for _ in 0..MAX_MESSAGES_IN_FLIGHT {
        got.push(arrived.recv().await.unwrap());
    }
    let mut ended = join_all(proposed).await;
    let last = ended.pop().unwrap().unwrap();
    assert_eq!(last, Attempt::Abandoned(not_sent()));
    for attempt in ended {
        assert!(matches!(attempt.unwrap(), Attempt::Abandoned(ProposeError::Unknown(_))));
    }
    got.into_iter().for_each(Got::apply);
    while !forwarder.lanes.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    assert!(arrived.try_recv().is_err(), "what was taken back is never sent");
}

#[tokio::test]
async fn the_failure_of_a_message_is_that_of_each_in_it() {
    let failures = [
        (CallError::Lost { address: "a:1".into(), reason: "cut".into() }, "unknown"),
        (CallError::Refused { address: "a:1".into(), reason: "no".into() }, "again"),
        (CallError::NotSent { address: "a:1".into(), reason: "down".into() }, "again"),
    ];
    for (failure, expected) in failures {
        let (forwarder, mut arrived) = leader();
        let proposed = all_of(&forwarder, (1..=MAX_MESSAGES_IN_FLIGHT as u128 + 2).map(|op| (op, 1))).await;
        let mut under_way = Vec::new();
        for _ in 0..MAX_MESSAGES_IN_FLIGHT {
            under_way.push(arrived.recv().await.unwrap());
        }
        under_way.remove(0).apply();
        let many = arrived.recv().await.unwrap();
        assert_eq!(many.operations, [5, 6]);
        let _ = many.answer.send(Err(failure.clone()));
        under_way.into_iter().for_each(Got::apply);
        for proposed in proposed.into_iter().skip(MAX_MESSAGES_IN_FLIGHT) {
            let became = match proposed.await.unwrap() {
                Attempt::Abandoned(ProposeError::Unknown(_)) => "unknown",
                Attempt::Rejected(Rejection::NotLeader { leader: None }) => "again",
                _ => "else",
            };
            assert_eq!(became, expected, "{failure}");
        }
    }
}

#[tokio::test]
async fn a_small_write_does_not_wait_behind_bulk_writes() {
    let (forwarder, mut arrived) = leader();
    let mut unanswered = Vec::new();
    for op_id in 0..2 * MAX_MESSAGES_IN_FLIGHT {
        let forwarder = Arc::clone(&forwarder);
        tokio::spawn(async move {
            let (to, body) = ((LEADER, "a:1".to_owned()), Arc::new(write(2, 100)));
            forwarder.forward(to, op_id as u128, &body, MAX_BYTES, soon(), std::future::pending()).await
        });
        if op_id < MAX_MESSAGES_IN_FLIGHT {
            unanswered.push(arrived.recv().await.unwrap());
        }
    }
    let small = tokio::spawn(propose(forwarder, 99, 100, soon()));
    let got = arrived.recv().await.unwrap();
    assert_eq!(got.operations, [99]);
    got.apply();
    assert_eq!(index(small.await.unwrap()), 99);
}
