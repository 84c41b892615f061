//! Tests leadership confirmation with scenarios in which a deposed leader could wrongly be confirmed, each also with
//! the deliberate bug that would cause this. Also tests the messages and round trips that reads cost.
//!
//! Whole replicas run in one thread, in memory and in simulated time, over a network that loses and holds what a test selects.

pub(crate) mod cluster;

use futures::future::{join, join_all};
use tokio::time::sleep;

use super::*;
use cluster::{Cluster, Member, address, is};

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn run<T>(history: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(history)
}

/// Far enough apart for appends to overlap.
const THREE: [Member; 3] = [Member::voter(0), Member::voter(10), Member::voter(10)];

/// Asserts that `history`, which returns whether a deposed leader was confirmed, ends so with the bug and only with it.
#[track_caller]
fn needs_the_bug<F: Future<Output = bool>>(bug: Mutant, history: impl Fn() -> F) {
    // Election timeouts are random, so a rare history gives the bug no opportunity.
    const HISTORIES: usize = 3;
    assert!(!(0..HISTORIES).any(|_| run(history())), "a deposed leader was confirmed");
    assert!((0..HISTORIES).any(|_| bug.during(|| run(history()))), "{bug:?} is not caught");
}

/// Both followers take an entry, but their replies are late, and they elect another leader. A read begins at the old one. The
/// first reply commits the entry, so an empty append follows it; the second reply says nothing about that append.
async fn late_replies_to_an_append(members: &[Member]) -> bool {
    let cluster = Cluster::start(members).await;
    cluster.net.hold_replies(|message| message.from == 1);
    let entry = cluster.write(1);
    let history = async {
        sleep(ms(50)).await;
        cluster.depose_first(|_| false).await;
        let late = async {
            sleep(ms(10)).await;
            cluster.net.hold_replies(|message| message.from == 1 && message.to == 3);
            sleep(ms(10)).await;
            cluster.net.hold_replies(|_| false);
        };
        join(cluster.node(1).proposer().confirmation().confirm(), late).await.0.is_ok()
    };
    let (entry, is_confirmed) = join(entry, history).await;
    assert!(entry.is_some(), "the late replies have arrived");
    is_confirmed
}

#[test]
fn a_late_reply_to_an_append_does_not_confirm_leadership() {
    assert!(!run(late_replies_to_an_append(&THREE)));
}

#[test]
fn a_late_reply_to_a_query_counts_in_no_later_round() {
    needs_the_bug(Mutant::ReadJoinsEarlierRound, || async {
        let cluster = Cluster::start(&THREE).await;
        let confirmation = cluster.node(1).proposer().confirmation();
        // The followers hear no leader any more, and tell their votes until they have others.
        cluster.net.hold_replies(|message| message.from == 1);
        cluster.net.lose(|message| message.to == 1 || (message.from == 1 && !is(message, MessageKind::ReportVote)));
        let asking = async {
            loop {
                let _ = tokio::time::timeout(ms(100), confirmation.confirm()).await;
            }
        };
        tokio::select! {
            () = asking => {}
            () = cluster.replace_first() => {}
        }
        cluster.net.lose(|message| message.to == 1 || message.from == 1);
        let late = async {
            sleep(ms(1)).await;
            cluster.net.hold_replies(|_| false);
        };
        join(confirmation.confirm(), late).await.0.is_ok()
    });
}

/// Whether the first node gives a read index to `asker`, which sends `vote`.
async fn is_answered(asker: &Peers, vote: Vote) -> bool {
    let leader = address(1).peer;
    let reply =
        asker.call(Rpc::ReadIndex, &leader, NodeId(1), MessageKind::ReadIndex, codec::encode(&vote), ms(5000)).await;
    codec::decode::<Result<Revision, Rejection>>(&reply.unwrap()).unwrap().is_ok()
}

/// The first node is deposed without knowing it, and has just heard from the second. Also returns the vote that it led by.
async fn deposed_but_in_touch() -> (Cluster, Vote) {
    let cluster = Cluster::start(&THREE).await;
    let confirmation = cluster.node(1).proposer().confirmation();
    let vote = confirmation.own_vote().await.unwrap();
    cluster.depose_first(|message| is(message, MessageKind::ReportVote) || is(message, MessageKind::ReadIndex)).await;
    confirmation.confirm().await.expect_err("the voters hold another vote");
    (cluster, vote)
}

#[test]
fn an_asker_with_another_vote_does_not_count() {
    needs_the_bug(Mutant::AnyAskerCounts, || async {
        let (cluster, _) = deposed_but_in_touch().await;
        let vote = cluster.node(2).proposer().confirmation().own_vote().await.unwrap();
        is_answered(&cluster.node(2).peers, vote).await
    });
}

#[test]
fn a_copy_with_the_vote_that_its_original_has_given_up_does_not_count() {
    needs_the_bug(Mutant::CopiesTakePart, || async {
        let (cluster, vote) = deposed_but_in_touch().await;
        let copy =
            Peers::new(cluster.node(2).peers.me(), cluster.node(2).peers.announcement().clone(), cluster.transport());
        is_answered(&copy, vote).await
    });
}

#[test]
fn an_asker_counts_for_itself_while_it_answers_at_its_address() {
    run(async {
        let members = [Member::voter(0), Member::voter(1), Member::voter(1), Member::learner(1)];
        let cluster = Cluster::start(&members).await;
        let confirmation = cluster.node(1).proposer().confirmation();
        let vote = confirmation.own_vote().await.unwrap();
        cluster.net.lose(|message| message.from == 1);
        let (voter, learner) = (&cluster.node(2).peers, &cluster.node(4).peers);
        let answered = tokio::join!(confirmation.confirm(), is_answered(learner, vote), is_answered(voter, vote));
        assert_eq!((answered.0.is_ok(), answered.1, answered.2), (false, false, true));
        assert!(cluster.node(1).leader.leads());
        assert!(!is_answered(voter, vote).await, "it has been silent for the time of a round");
    });
}

#[test]
fn a_leader_that_may_be_a_copy_counts_no_asker() {
    run(async {
        let cluster = Cluster::start(&THREE).await;
        let vote = cluster.node(2).proposer().confirmation().own_vote().await.unwrap();
        assert!(is_answered(&cluster.node(2).peers, vote).await);
        let guard = &cluster.node(1).peers.standing().quorum_guard;
        guard.set_placement(crate::fencing::quorum_guard::Placement::Elsewhere);
        assert!(!is_answered(&cluster.node(2).peers, vote).await);
    });
}

#[test]
fn in_a_joint_membership_an_asker_counts_only_in_its_own_set() {
    // The sets are 1, 2, 3 and 1, 4, 5. Beside the asker, one other voter answers.
    for (asker, answers, is_quorum) in [(2, 3, false), (2, 4, true), (4, 5, false), (4, 3, true)] {
        run(async {
            let (voter, learner) = (Member::voter(0), Member::learner(0));
            let cluster = Cluster::start(&[voter, voter, voter, learner, learner]).await;
            let confirmation = cluster.node(1).proposer().confirmation();
            let vote = confirmation.own_vote().await.unwrap();
            cluster.net.hold_replies(|message| is(message, MessageKind::Append));
            cluster.net.lose(move |message| is(message, MessageKind::ReportVote) && message.to != answers);
            let raft = cluster.node(1).raft.clone();
            tokio::spawn(async move { raft.change_membership(BTreeSet::from([1, 4, 5].map(NodeId)), true).await });
            sleep(ms(10)).await;
            assert_eq!(confirmation.leadership().await.unwrap().membership.membership().get_joint_config().len(), 2);
            assert_eq!(is_answered(&cluster.node(asker).peers, vote).await, is_quorum, "{asker} with {answers}");
        });
    }
}

#[test]
fn the_queries_to_a_voter_outlive_the_runtime_that_started_them() {
    run(async {
        let cluster = Cluster::start(&THREE).await;
        let confirmation = cluster.node(1).proposer().confirmation();
        let on_other_runtime = || run(async { confirmation.start_queries(NodeId(2)) });
        let queries = std::thread::scope(|scope| scope.spawn(on_other_runtime).join().unwrap());
        queries.ask(Span::none()).expect("that runtime has ended, the task has not").await.unwrap().unwrap();
    });
}

#[test]
fn with_five_voters_an_asker_stands_in_for_one() {
    run(async {
        let cluster = Cluster::start(&[0, 1, 20, 40, 60].map(Member::voter)).await;
        assert_eq!(cluster.read(5).await, ms(120 + 2), "the way to the leader, and its nearest voter");
        assert_eq!(cluster.read(1).await, ms(40));
    });
}

#[test]
fn a_round_asks_only_the_quickest_near_voters_while_they_answer() {
    run(async {
        let cluster = Cluster::start(&[0, 0, 1].map(Member::voter)).await;
        for _ in 0..10 {
            assert_eq!(cluster.read(1).await, ms(0));
        }
        assert_eq!(cluster.net.count(MessageKind::ReportVote), 2 + 9);
        cluster.net.lose(|message| message.to == 2);
        assert_eq!([cluster.read(1).await, cluster.read(1).await], [RESERVE_DELAY + ms(2), ms(2)]);
        cluster.net.lose(|_| false);
        sleep(RACE_INTERVAL).await;
        assert_eq!(cluster.read(1).await, ms(0));
    });
}

/// The median and the longest time of 100 reads a second at `node`, beside 50 writes a second.
async fn read_times(cluster: &Cluster, node: u64) -> (Duration, Duration) {
    // Appends overlap once the first has been accepted, and calls once the first has measured the round trip.
    cluster.write(1).await.unwrap();
    cluster.read(node).await;
    // Uneven, so that reads also arrive right after others.
    let reads = join_all((0..200).map(|turn| async move {
        sleep(ms(10 * turn + turn * turn % 17)).await;
        cluster.read(node).await
    }));
    let writes = join_all((0..100).map(|turn| async move {
        sleep(ms(20 * turn)).await;
        cluster.write(1).await.unwrap()
    }));
    let mut times = join(reads, writes).await.0;
    times.sort();
    (times[times.len() / 2], times[times.len() - 1])
}

#[test]
fn a_distant_read_takes_one_round_trip() {
    run(async {
        let apart = Cluster::start(&[0, 30, 75].map(Member::voter)).await;
        let (median, longest) = read_times(&apart, 3).await;
        assert!(median <= ms(155) && longest <= ms(162), "at the farthest voter: {median:?}, {longest:?}");
        assert_eq!(apart.net.count(MessageKind::ReportVote), 0, "it and the leader are a majority");
        let (median, longest) = read_times(&apart, 1).await;
        assert!(median <= ms(62) && longest <= ms(65), "at the leader: {median:?}, {longest:?}");

        let together =
            Cluster::start(&[Member::voter(0), Member::voter(0), Member::voter(0), Member::learner(75)]).await;
        let (median, longest) = read_times(&together, 4).await;
        assert!(median <= ms(155) && longest <= ms(162), "at a learner: {median:?}, {longest:?}");
    });
}

#[test]
fn a_quorum_is_a_majority_of_each_set() {
    let set = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    let joint = [set(&[1, 2, 3]), set(&[3, 4, 5])];
    for (nodes, expected) in
        [(&[1, 3, 4][..], true), (&[1, 2, 4, 5], true), (&[1, 2, 3], false), (&[3, 4, 5, 9], false), (&[], false)]
    {
        assert_eq!(is_quorum(&joint, &set(nodes)), expected, "{nodes:?}");
    }
    assert!(!is_quorum(&[set(&[1, 2, 3, 4])], &set(&[1, 2, 9])), "half is none, and a learner does not count");
    assert!(!is_quorum(&[], &set(&[1])));
}
