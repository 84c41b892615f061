//! Tests read leases in whole clusters, in memory and in simulated time: the latency of writes, the delay when a holder
//! (a node with a lease) fails or leaves, and for each safety rule a scenario that has a stale read without that rule.

use std::cell::Cell;

use futures::future::{join, join_all};
use quorate_core::enforcement::READ_LEASE;
use quorate_core::model::{CounterName, ErrorCode, IdempotencyKey, StoreId, TupleFilter};
use quorate_core::mutant::Mutant;
use quorate_state_machine::{ChangeCounter, ChangeReadLeases, CommandBody, FeatureLevel, KeyedRequest};
use quorate_storage::store::StoreError;
use tokio::time::sleep;

use super::messages::RenewalAnswer;
use super::*;
use crate::leader_confirmation::tests::cluster::{Cluster, Member, is};
use crate::{Fence, MemberChange, Propose as _, ProposeError, Replica};

const LIMIT: Duration = Duration::from_secs(20);
/// The longest time for which a holder may delay a write.
const MAX_DELAY: Duration = Duration::from_millis(4_200);
/// What a write takes at most that waits for no distant node.
const AT_ONCE: Duration = Duration::from_millis(15);

const HOME: Member = Member::voter(0).in_region("home");
const FAR: Member = Member::learner(75).in_region("far");
const ONE_HOLDER: [Member; 4] = [HOME, HOME, HOME, FAR];
const TWO_HOLDERS: [Member; 5] = [HOME, HOME, HOME, FAR, FAR];

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn run<T>(history: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(history)
}

/// Returns how long it took until `holds`.
async fn until(what: &str, holds: impl Fn() -> bool) -> Duration {
    let begun = monotonic();
    while !holds() {
        assert!(monotonic() < begun + LIMIT, "{what}: not within {LIMIT:?}");
        sleep(ms(1)).await;
    }
    monotonic() - begun
}

async fn change(node: &Arc<Replica>, change: MemberChange) {
    node.members.change_members_here(change).await.unwrap();
}

async fn name(cluster: &Cluster, regions: &[&str]) -> Result<bool, quorate_core::model::Error> {
    let regions = regions.iter().map(|region| LocalityName::new(region).unwrap()).collect();
    cluster.node(2).read_leases().set_local_reads(regions, monotonic() + LIMIT).await
}

async fn upgraded(members: &[Member]) -> Cluster {
    let cluster = Cluster::start(members).await;
    change(cluster.node(1), MemberChange::RaiseLevel { to: FeatureLevel::LOCAL_READS }).await;
    until("the regions are known", || cluster.node(2).settings().localities.len() == members.len()).await;
    cluster
}

/// A cluster whose nodes from the fourth on hold leases.
async fn with_leases(members: &[Member]) -> Cluster {
    let cluster = upgraded(members).await;
    assert_eq!(name(&cluster, &["far"]).await, Ok(true));
    until("all have leases", || (4..=members.len() as u64).all(|id| holds(&cluster, id))).await;
    cluster
}

fn holds(cluster: &Cluster, id: u64) -> bool {
    cluster.node(id).read_leases().local_revision().is_some()
}

fn lease_left(cluster: &Cluster, id: u64) -> Duration {
    cluster.node(id).read_leases().status().lease_left.unwrap_or_default()
}

/// The nodes that writes wait for, as this one knows.
fn awaited(cluster: &Cluster, id: u64) -> Vec<u64> {
    cluster.node(id).read_leases().status().holders.iter().map(|holder| holder.node_id.0).collect()
}

/// Returns when the fourth node has just got a grant.
async fn renewed(cluster: &Cluster) {
    let last = Cell::new(Duration::MAX);
    until("a renewal", || last.replace(lease_left(cluster, 4)) < last.get()).await;
}

fn cut_off(cluster: &Cluster, id: u64) {
    cluster.net.lose(move |message| message.from == id || message.to == id);
}

/// Writes at a node. Returns how long that took, and whether a node would then read an earlier state under its lease.
async fn write(cluster: &Cluster, id: u64) -> (Duration, bool) {
    let begun = monotonic();
    let index = cluster.write(id).await.expect("it is acknowledged");
    (monotonic() - begun, is_stale(cluster, index))
}

fn is_stale(cluster: &Cluster, acknowledged: Revision) -> bool {
    cluster.nodes.iter().any(|node| node.read_leases().local_revision().is_some_and(|local| local < acknowledged))
}

/// How long a write takes that no read may miss.
async fn write_time(cluster: &Cluster, id: u64) -> Duration {
    let (took, is_stale) = write(cluster, id).await;
    assert!(!is_stale, "a read under a lease would miss the write");
    took
}

/// The times of the fastest and the slowest of 50 writes a second, for two seconds.
async fn write_times(cluster: &Cluster, id: u64) -> (Duration, Duration) {
    let writes = (0..100).map(|turn| async move {
        sleep(ms(20 * turn)).await;
        write_time(cluster, id).await
    });
    let times = join_all(writes).await;
    (*times.iter().min().unwrap(), *times.iter().max().unwrap())
}

/// The time of the slowest of two writes a second, for longer than a probation lasts.
async fn slowest_for_eight_seconds(cluster: &Cluster) -> Duration {
    let mut slowest = Duration::ZERO;
    for _ in 0..16 {
        slowest = slowest.max(join(write_time(cluster, 1), sleep(ms(500))).await.0);
    }
    slowest
}

#[test]
fn a_write_takes_one_round_trip_to_the_holders_and_their_leases_have_no_gap() {
    for (members, writers) in [(&ONE_HOLDER[..], &[1, 2, 4][..]), (&TWO_HOLDERS, &[1, 2])] {
        run(async {
            let cluster = with_leases(members).await;
            for id in writers {
                let gap = until("a gap", || !holds(&cluster, 4));
                let (fastest, slowest) = tokio::select! {
                    times = write_times(&cluster, *id) => times,
                    after = gap => panic!("no lease after {after:?}"),
                };
                assert!(fastest >= ms(150) && slowest <= ms(165), "at node {id}: {fastest:?} to {slowest:?}");
            }
            assert!((1..=3).all(|id| !holds(&cluster, id)));
        });
    }
}

#[test]
fn every_node_learns_the_stable_index_one_way_after_the_leader() {
    run(async {
        let cluster = with_leases(&TWO_HOLDERS).await;
        let before = cluster.write(1).await.unwrap();
        let next = Revision::new(before.index() + 1);
        let begun = monotonic();
        let learned = join_all(cluster.nodes.iter().map(|node| async move {
            assert!(node.read_leases().await_stable(next, begun + LIMIT).await);
            (monotonic() - begun).as_millis() / 25 * 25
        }));
        assert_eq!(join(learned, cluster.write(1)).await, (vec![150, 150, 150, 225, 225], Some(next)));
    });
}

#[test]
fn nothing_is_sent_and_nothing_waits_before_and_after_local_reads() {
    run(async {
        let is_free = async |cluster: &Cluster| {
            let sent = cluster.net.count(MessageKind::ReadLeases);
            assert!(write_times(cluster, 2).await.1 <= AT_ONCE);
            assert_eq!(cluster.net.count(MessageKind::ReadLeases), sent);
            for node in &cluster.nodes {
                let leases = node.read_leases();
                assert!(!leases.is_on() && leases.local_revision().is_none() && leases.stable() == leases.applied());
            }
        };
        let cluster = upgraded(&TWO_HOLDERS).await;
        is_free(&cluster).await;
        assert_eq!([name(&cluster, &["far"]).await, name(&cluster, &["far"]).await], [Ok(true), Ok(false)]);
        until("both have leases", || holds(&cluster, 4) && holds(&cluster, 5)).await;
        assert_eq!(name(&cluster, &[]).await, Ok(true));
        let released =
            until("both have released them", || cluster.nodes.iter().all(|node| !node.read_leases().is_on()));
        assert!(released.await <= ms(150));
        is_free(&cluster).await;
    });
}

#[test]
fn regions_need_a_member() {
    run(async {
        let cluster = upgraded(&ONE_HOLDER).await;
        let empty = name(&cluster, &["far", "moon"]).await.unwrap_err();
        assert!(
            empty.code == ErrorCode::WrongState && empty.message.contains("no member is in region moon"),
            "{empty}"
        );
        let many: Vec<String> = (0..33).map(|number| format!("r{number}")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        assert_eq!(name(&cluster, &many).await.unwrap_err().code, ErrorCode::InvalidArgument);
        assert!(!cluster.node(1).read_leases().is_on());
    });
}

#[test]
fn a_holder_that_is_silent_or_behind_delays_writes_once_and_must_then_keep_up() {
    // The write comes at the worst moment for the first, and on both sides of the worst one for the second.
    for (is_silent, offset) in [(true, 0), (false, 880), (false, 960)] {
        run(async {
            let cluster = with_leases(&TWO_HOLDERS).await;
            renewed(&cluster).await;
            sleep(ms(offset)).await;
            cluster.net.lose(move |message| {
                message.to == 4 && (is_silent || is(message, MessageKind::Append)) || message.from == 4 && is_silent
            });
            let watched = async {
                sleep(ms(2_000)).await;
                let holders = cluster.node(1).read_leases().status().holders;
                holders.iter().map(|holder| holder.progress.unwrap().delay.as_secs_f64().round()).collect::<Vec<_>>()
            };
            let (delayed, delays) = join(write_time(&cluster, 2), watched).await;
            assert!((ms(2_000)..=MAX_DELAY).contains(&delayed), "{delayed:?}");
            assert_eq!(delays, [2.0, 0.0], "the status says what writes wait for");
            assert!(!holds(&cluster, 4) && holds(&cluster, 5) && awaited(&cluster, 1) == [5]);
            assert!(slowest_for_eight_seconds(&cluster).await <= ms(165));
            assert!(cluster.node(4).read_leases().status().lease_missing >= Some(ms(7_500)));
            cluster.net.lose(|_| false);
            assert!(until("it has a lease again", || holds(&cluster, 4)).await >= ms(5_000));
            assert!(write_time(&cluster, 1).await <= ms(165));
        });
    }
}

#[test]
fn a_holder_whose_log_stalls_again_and_again_delays_writes_twice() {
    run(async {
        let cluster = with_leases(&ONE_HOLDER).await;
        let mut delayed = 0;
        for _ in 0..6 {
            cluster.net.delay_appends(4, ms(2_300));
            let stall = async {
                sleep(ms(100)).await;
                cluster.net.delay_appends(4, Duration::ZERO);
                sleep(ms(3_400)).await;
            };
            delayed += u32::from(join(write_time(&cluster, 1), stall).await.0 > ms(500));
        }
        assert_eq!(delayed, 2);
    });
}

#[test]
fn a_node_with_a_stalled_log_learns_that_the_last_holder_is_evicted() {
    run(async {
        let cluster = with_leases(&ONE_HOLDER).await;
        cluster.net.lose(|message| {
            message.from == 4 || message.to == 4 || message.to == 2 && is(message, MessageKind::Append)
        });
        assert!(write_time(&cluster, 2).await <= MAX_DELAY);
    });
}

#[test]
fn whatever_its_outcome_a_write_that_is_not_stable_by_its_deadline_is_unknown() {
    run(async {
        let cluster = with_leases(&ONE_HOLDER).await;
        cut_off(&cluster, 4);
        let register = |key: Option<&str>| {
            let request = key.map(|key| KeyedRequest { key: IdempotencyKey::new(key).unwrap(), digest: [1; 32] });
            let (name, filter) = (CounterName::new("all").unwrap(), Some(TupleFilter::default()));
            CommandBody::from(ChangeCounter { store: StoreId::DEFAULT, name, filter, request })
        };
        // The write, its repetition, and one that is refused.
        for (id, key) in [(1, Some("once")), (2, Some("once")), (1, Some("once")), (1, None), (2, None)] {
            let late = cluster.node(id).proposer().propose(register(key), monotonic() + ms(200)).await;
            assert!(matches!(&late, Err(ProposeError::Unknown(why)) if why.contains("read lease")), "{late:?}");
        }
        let propose = |key| cluster.node(2).proposer().propose(register(key), monotonic() + LIMIT);
        let (repeated, refused) = join(propose(Some("once")), propose(None)).await;
        assert!(repeated.unwrap().repeated && refused.unwrap().outcome.refusal().is_some() && !holds(&cluster, 4));
    });
}

/// The times of the first write after a transfer, and after the election that follows the new leader's failure.
async fn first_writes_of_leaders(has_leases: bool) -> [Duration; 2] {
    let cluster = upgraded(&[HOME; 3]).await;
    let has_holders = async |ids: [u64; 2], leader: u64| {
        let holding = || ids.iter().all(|id| holds(&cluster, *id)) && awaited(&cluster, leader) == ids;
        until("the followers have leases", || !has_leases || holding()).await;
        assert!(!holds(&cluster, leader));
    };
    name(&cluster, if has_leases { &["home"] } else { &[] }).await.unwrap();
    has_holders([2, 3], 1).await;
    change(cluster.node(1), MemberChange::TransferLeader { to: Some(NodeId(2)) }).await;
    let after_transfer = write_time(&cluster, 2).await;
    assert!(!holds(&cluster, 2));
    has_holders([1, 3], 2).await;
    cut_off(&cluster, 2);
    let leads = |id: &u64| cluster.node(*id).leader.leads();
    until("another leads", || [1, 3].iter().any(leads)).await;
    let leader = [1, 3].into_iter().find(leads).unwrap();
    let after_election = write_time(&cluster, leader).await;
    assert!(until("the other has its lease again", || !has_leases || holds(&cluster, 4 - leader)).await <= ms(150));
    [after_transfer, after_election]
}

#[test]
fn read_leases_do_not_delay_the_first_writes_of_a_new_leader() {
    let [without, with] = [false, true].map(|has_leases| run(first_writes_of_leaders(has_leases)));
    println!("{without:?} without leases, {with:?} with them");
    assert!(with[0] <= without[0] + AT_ONCE && with[1] <= without[1] + AT_ONCE);
}

#[test]
fn a_holder_that_is_removed_stops_or_is_damaged_releases_its_lease() {
    for way in ["removed", "stops", "damaged"] {
        run(async {
            let cluster = with_leases(&ONE_HOLDER).await;
            match way {
                "removed" => change(cluster.node(1), MemberChange::Remove { node_id: NodeId(4) }).await,
                "stops" => cluster.node(4).shutdown().await,
                _ => {
                    cluster
                        .node(4)
                        .snapshots
                        .directory
                        .damage()
                        .note(&StoreError::Corrupt { location: "test", what: "a block".into() });
                    sleep(ms(400)).await;
                }
            }
            assert!(!holds(&cluster, 4), "{way}");
            assert!(slowest_for_eight_seconds(&cluster).await <= AT_ONCE, "{way}");
        });
    }
}

#[test]
fn a_holder_that_cannot_release_its_lease_is_waited_out() {
    for way in ["removed", "switched off", "fenced"] {
        run(async {
            let cluster = with_leases(&ONE_HOLDER).await;
            renewed(&cluster).await;
            let begun = monotonic();
            if way == "fenced" {
                cluster
                    .node(4)
                    .fencing
                    .raise_fence(Fence::Copy { node_id: NodeId(4), original: "elsewhere:1".into() })
                    .await;
            } else {
                cut_off(&cluster, 4);
            }
            match way {
                "removed" => change(cluster.node(1), MemberChange::Remove { node_id: NodeId(4) }).await,
                "switched off" => assert_eq!(name(&cluster, &[]).await, Ok(true)),
                _ => {}
            }
            write_time(&cluster, 1).await;
            assert!((ms(3_000)..MAX_DELAY).contains(&(monotonic() - begun)), "{way}");
            assert!(awaited(&cluster, 1).is_empty() && write_time(&cluster, 1).await <= AT_ONCE, "{way}");
        });
    }
}

#[test]
fn a_lease_ends_when_the_time_of_day_runs_ahead() {
    run(async {
        let cluster = with_leases(&ONE_HOLDER).await;
        renewed(&cluster).await;
        cluster.jump_clocks(READ_LEASE);
        assert!(!holds(&cluster, 4));
        assert!(until("the next renewal", || holds(&cluster, 4)).await <= ms(1_010));
    });
}

/// Asserts that `history`, which returns whether a read could be stale, ends so without the rule and only then.
#[track_caller]
fn needs<F: Future<Output = bool>>(rule: Mutant, history: impl Fn() -> F) {
    assert!(!run(history()), "a read under a lease would miss a write");
    assert!(rule.during(|| run(history())), "nothing happens without {rule:?}");
}

#[test]
fn a_write_waits_for_the_holders() {
    for id in [1, 2] {
        needs(Mutant::WriteSkipsHolders, || async move { write(&with_leases(&ONE_HOLDER).await, id).await.1 });
    }
}

#[test]
fn a_late_grant_gives_no_later_lease() {
    needs(Mutant::ReadLeaseFromReply, || async {
        let cluster = with_leases(&ONE_HOLDER).await;
        renewed(&cluster).await;
        cluster.net.hold_replies(|message| message.from == 4);
        sleep(ms(1_650)).await;
        cut_off(&cluster, 4);
        cluster.net.hold_replies(|_| false);
        write(&cluster, 1).await.1
    });
}

#[test]
fn a_deposed_leader_grants_nothing() {
    needs(Mutant::ReadLeaseWithoutMajority, || async {
        let cluster = with_leases(&ONE_HOLDER).await;
        cluster.net.lose(|message| [1, 4].contains(&message.from) != [1, 4].contains(&message.to));
        cluster.replace_first().await;
        write(&cluster, 2).await.1
    });
}

#[test]
fn a_new_holder_first_applies_what_was_acknowledged_without_it() {
    needs(Mutant::ReadLeaseWithoutFloor, || async {
        let cluster = upgraded(&ONE_HOLDER).await;
        cluster.net.delay_appends(4, ms(300));
        name(&cluster, &["far"]).await.unwrap();
        let acknowledged = Cell::new(Revision::ZERO);
        let writing = async {
            loop {
                acknowledged.set(cluster.write(1).await.unwrap());
                sleep(ms(20)).await;
            }
        };
        tokio::select! {
            () = writing => unreachable!(),
            _ = until("a lease", || holds(&cluster, 4)) => is_stale(&cluster, acknowledged.get()),
        }
    });
}

#[test]
fn a_lease_is_usable_only_from_its_registration_on() {
    needs(Mutant::ReadLeaseBeforeRegistration, || async {
        let cluster = upgraded(&ONE_HOLDER).await;
        name(&cluster, &["far"]).await.unwrap();
        cluster.net.hold_replies(|message| is(message, MessageKind::ReportVote));
        let registering = async {
            sleep(ms(10)).await;
            let acknowledged = cluster.write(1).await.unwrap();
            let register = ChangeReadLeases::Register { instance: 7, node_id: NodeId(4), process: 7 };
            let registered = cluster.node(1).proposer().propose(register.into(), monotonic() + LIMIT).await.unwrap();
            assert!(registered.outcome.refusal().is_none());
            cluster.net.hold_replies(|_| false);
            acknowledged
        };
        match join(cluster.node(1).read_leases().grant(7, Revision::ZERO), registering).await {
            (RenewalAnswer::Granted { floor }, acknowledged) => floor < acknowledged,
            (refused, _) => panic!("{refused:?}"),
        }
    });
}

#[test]
fn a_new_leader_grants_nothing_to_a_holder_that_the_last_one_has_evicted() {
    needs(Mutant::ReadLeaseDespiteFence, || async {
        let cluster = with_leases(&ONE_HOLDER).await;
        let first = cluster.node(1);
        let (instance, holder) = first.read_leases().table().holders.clone().pop_first().unwrap();
        let term = first.leader.leads_in().unwrap();
        let eviction = ChangeReadLeases::Evict { instance, registered_at: holder.registered_at, term };
        // The voters store the eviction, and no leader learns that, so that nobody applies it.
        cluster.net.hold_replies(|message| is(message, MessageKind::Append));
        first.proposer().propose(eviction.into(), monotonic() + ms(50)).await.unwrap_err();
        cut_off(&cluster, 1);
        let leader = || [2, 3].into_iter().find(|id| cluster.node(*id).leader.leads());
        until("another leads", || leader().is_some()).await;
        let leader = leader().unwrap();
        let leases = cluster.node(leader).read_leases();
        let answer = leases.grant(instance, leases.applied()).await;
        cluster.net.hold_replies(|_| false);
        until("the eviction is applied", || !leases.table().holders.contains_key(&instance)).await;
        matches!(answer, RenewalAnswer::Granted { .. })
    });
}

#[test]
fn a_new_leader_waits_for_the_leases_of_the_last() {
    needs(Mutant::ReadLeasesEndWithLeader, || async {
        let cluster = with_leases(&ONE_HOLDER).await;
        renewed(&cluster).await;
        cut_off(&cluster, 4);
        change(cluster.node(1), MemberChange::TransferLeader { to: Some(NodeId(2)) }).await;
        write(&cluster, 2).await.1
    });
}

#[test]
fn a_write_outlasts_the_lease_of_a_holder_with_a_slow_clock() {
    needs(Mutant::ReadLeaseWithoutMargin, || async {
        let cluster = with_leases(&[HOME, HOME, HOME, Member::learner(0).in_region("far")]).await;
        renewed(&cluster).await;
        let left = lease_left(&cluster, 4);
        cut_off(&cluster, 4);
        write(&cluster, 1).await.0 < left.mul_f64(1.025)
    });
}
