//! Tests local reads: a holder (a node with a read lease) answers fully consistent reads without asking the leader, and
//! writes wait for the holders.
//!
//! On loopback a holder hardly ever lags, so the tests pause it. Until its lease has ended, the paused holder could
//! contradict any answer that reveals a newer write.

mod zookies;

use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::join_all;
use serde_json::json;
use tonic::{Code, Request, Status};

use crate::harness::wire::authzed::precondition::Operation;
use crate::harness::wire::authzed::{CheckPermissionRequest, Precondition, WriteRelationshipsRequest, ZedToken};
use crate::harness::wire::cluster::{ContentChangeCheckRequest, LocalReads, SetLocalReadsRequest};
use crate::harness::{
    Client, Cluster, Fault, Node, Ran, SETTLE_LIMIT, Settings, check_item, create, delete, eventually, filter, fully,
    is_allowed, metric, minimize, reason_of, run_at, touch,
};

const LEASE: Duration = Duration::from_secs(3);
/// The longest that a holder may delay a write.
const LONGEST_DELAY: Duration = Duration::from_millis(4_200);
/// A write that takes less has not waited for the end of a lease, which is renewed each second.
const UNDELAYED: Duration = Duration::from_millis(1_500);
/// The deadline of calls that are expected to get no answer.
const BRIEF: Duration = Duration::from_millis(300);
const CHECK: &str = "document:plan#view@user:tom";
const TUPLE: &str = "document:plan#viewer@user:tom";

fn set_locality(node: &mut Node, region: &str) {
    node.flags.retain(|flag| !flag.starts_with("--node-region"));
    node.flags.push(format!("--node-region={region}"));
}

/// Voters and then learners in these regions. `adapt` may change each node before it starts.
async fn form(voters: &[&str], learners: &[&str], adapt: impl Fn(usize, &mut Node)) -> Cluster {
    let settings = Settings { flags: vec!["--metrics-listen=127.0.0.1:0".to_owned()], ..Settings::default() };
    let mut cluster = Cluster::form_each(voters.len(), settings, |index, node| {
        set_locality(node, voters[index]);
        adapt(index, node);
    })
    .await;
    for region in learners {
        let index = cluster.prepare_one_more();
        set_locality(&mut cluster.nodes[index], region);
        adapt(index, &mut cluster.nodes[index]);
        assert_eq!(cluster.nodes[index].start().await, "waiting");
        cluster.client(index).join(vec![cluster.nodes[0].peer_address.clone()], true).await.unwrap();
    }
    eventually("the regions are known", SETTLE_LIMIT, async || {
        let members = cluster.status(0).await.members;
        if members.iter().all(|member| !member.region.is_empty()) { Ok(()) } else { Err(members) }
    })
    .await;
    cluster
}

async fn local_reads(cluster: &Cluster, index: usize, args: &[&str]) -> Ran {
    run_at(cluster, index, &[&["cluster", "local-reads"], args].concat()).await
}

/// Gives the south local reads, and waits until these nodes have their leases.
async fn switch_on(cluster: &Cluster, holders: &[usize]) -> Ran {
    let ran = local_reads(cluster, 0, &["south"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    for holder in holders {
        lease_end(cluster, *holder).await;
    }
    ran
}

async fn state(cluster: &Cluster, index: usize) -> LocalReads {
    cluster.status(index).await.local_reads.unwrap_or_default()
}

/// Waits until a node has a lease with most of its time left. It lasts at least until the returned instant.
async fn lease_end(cluster: &Cluster, index: usize) -> Instant {
    eventually("a lease", SETTLE_LIMIT, async || {
        let asked = Instant::now();
        let said = state(cluster, index).await;
        said.lease_ms.filter(|ms| *ms >= 2_000).map(|ms| asked + Duration::from_millis(ms)).ok_or(said)
    })
    .await
}

/// Waits until the writes of this leader wait for exactly these nodes.
async fn awaits(cluster: &Cluster, leader: usize, holders: &[usize]) {
    let expected = join_all(holders.iter().map(async |index| cluster.status(*index).await.node_id)).await;
    eventually("writes wait for the holders", SETTLE_LIMIT, async || {
        let awaited: Vec<u64> = state(cluster, leader).await.awaited.iter().map(|holder| holder.node_id).collect();
        if awaited == expected { Ok(()) } else { Err(awaited) }
    })
    .await;
}

/// Grants and revokes at `writer`, and expects each reader to know of it at once, without a zookie.
async fn assert_read_your_writes(cluster: &Cluster, writer: usize, readers: &[usize]) {
    let (writer, clients) = (cluster.client(writer), cluster.clients());
    for grants in [true, false].repeat(5) {
        writer.write([if grants { touch(TUPLE) } else { delete(TUPLE) }]).await.unwrap();
        let answers = join_all(readers.iter().map(|reader| clients[*reader].check(CHECK, fully()))).await;
        for (reader, answer) in readers.iter().zip(answers) {
            assert_eq!(answer.unwrap().allowed, grants, "node {reader}");
        }
    }
}

/// How long a write takes at this node.
async fn write_time(cluster: &Cluster, index: usize) -> Duration {
    let begin = Instant::now();
    cluster.client(index).write([touch("document:other#viewer@user:ann")]).await.unwrap();
    begin.elapsed()
}

fn brief<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(BRIEF);
    request
}

async fn brief_check(client: &Client) -> Result<bool, Status> {
    let item = check_item(CHECK);
    let (resource, permission, subject) = (item.resource, item.permission, item.subject);
    let request = CheckPermissionRequest { consistency: fully(), resource, permission, subject, ..Default::default() };
    let answer = client.permissions.clone().check_permission(brief(request)).await?;
    Ok(is_allowed(answer.into_inner().permissionship()))
}

async fn content_change_check(client: &Client) -> Result<(), Status> {
    let item = check_item(CHECK);
    let (resource, permission, subject) = (item.resource, item.permission, item.subject);
    let request = ContentChangeCheckRequest { resource, permission, subject, context: None };
    client.consistency.clone().content_change_check(brief(request)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_answers_without_the_leader_for_one_lease_and_no_longer() {
    let directory = tempfile::tempdir().unwrap();
    let audit_file = directory.path().join("audit.log");
    let audited = |index, node: &mut Node| {
        node.flags.extend((index == 0).then(|| format!("--audit-file={}", audit_file.display())));
    };
    let cluster = form(&["north"], &["south", "west"], audited).await;
    let (holder, other) = (cluster.client(1), cluster.client(2));
    assert_eq!(local_reads(&cluster, 1, &[]).await.out.trim(), "local reads are off");
    let mistyped = local_reads(&cluster, 1, &["south", "wets"]).await;
    assert!(mistyped.code == Some(1) && mistyped.err.contains("the members are in north, south, west"), "{mistyped:?}");
    let request = SetLocalReadsRequest { regions: vec!["south".to_owned()] };
    let keyless = Client::with_key(&cluster.nodes[0].client_address, None).admin.set_local_reads(request).await;
    assert_eq!(keyless.unwrap_err().code(), Code::Unauthenticated);
    assert_eq!(cluster.status(0).await.local_reads, None);

    let ran = switch_on(&cluster, &[1]).await;
    assert!(ran.out.contains("every write waits for node 2"), "{ran:?}");
    let again = local_reads(&cluster, 2, &["south", "--json"]).await.json();
    assert_eq!(again, json!({ "regions": ["south"], "changed": false }));
    assert_read_your_writes(&cluster, 2, &[0, 1, 2]).await;
    let status = run_at(&cluster, 2, &["cluster", "status"]).await;
    assert!(status.out.contains("local reads in south; writes wait for node 2"), "{status:?}");
    let shown = local_reads(&cluster, 2, &["--json"]).await.json();
    assert_eq!((&shown["holders"][0]["awaited"], &shown["holders"][0]["reads_by_lease"]), (&json!(true), &json!(10)));
    for (index, local) in [(0, 0.0), (1, 1.0), (2, 0.0)] {
        let node = &cluster.nodes[index];
        assert_eq!(metric(node, "quorate_read_lease_held").await, local, "node {index}");
        assert_eq!(metric(node, "quorate_read_lease_expected").await, local, "node {index}");
        assert_eq!(metric(node, "quorate_linearizable_reads_total{by=\"lease\"}").await, 10.0 * local, "node {index}");
    }
    let lines = std::fs::read_to_string(&audit_file).unwrap();
    assert!(
        lines.lines().any(|it| it.contains("SetLocalReads") && it.contains(r#""local_reads":["south"]"#)),
        "{lines}"
    );

    cluster.client(0).write([touch(TUPLE)]).await.unwrap();
    lease_end(&cluster, 1).await;
    cluster.nodes[0].inflict(Fault::Pause);
    let paused = Instant::now();
    let (local, content_change, remote) =
        tokio::join!(brief_check(&holder), content_change_check(&holder), brief_check(&other));
    assert!(local.expect("the lease still lasts"));
    assert!(content_change.is_err() && remote.is_err(), "both ask the leader: {content_change:?}, {remote:?}");
    eventually("a check after the lease", SETTLE_LIMIT, async || {
        let asked = paused.elapsed();
        let answer = brief_check(&holder).await;
        assert!(answer.is_err() || asked < LEASE, "answered {asked:?} after the leader last did anything");
        if asked >= LEASE { Ok(()) } else { Err(asked) }
    })
    .await;
    assert!(state(&cluster, 1).await.lease_missing_ms.is_some());
    cluster.nodes[0].inflict(Fault::Resume);
    assert_read_your_writes(&cluster, 0, &[1]).await;
    content_change_check(&holder).await.unwrap();
}

async fn keyed_write(client: &Client) -> Result<ZedToken, Status> {
    let mut request = Request::new(WriteRelationshipsRequest { updates: vec![create(TUPLE)], ..Default::default() });
    request.metadata_mut().insert("quorate-idempotency-key", "once".parse().expect("plain text"));
    Ok(client.permissions.clone().write_relationships(request).await?.into_inner().written_at.expect("a zookie"))
}

/// Pauses the holder 2 of a leader 0 and a holder 1, writes [`TUPLE`], and makes each call whose answer reveals that write.
/// Returns the calls that were answered while the paused holder might have denied it.
async fn answered_too_early(cluster: &Cluster) -> Vec<&'static str> {
    let (leader, holder) = (cluster.client(0), cluster.client(1));
    let lease_end = lease_end(cluster, 2).await;
    cluster.nodes[2].inflict(Fault::Pause);
    let paused = Instant::now();
    let write = async {
        keyed_write(&leader).await.unwrap();
        assert!(paused.elapsed() <= LONGEST_DELAY, "the write took {:?}", paused.elapsed());
        Instant::now()
    };
    let other_calls = async {
        for client in [&leader, &holder] {
            let is_applied = async || client.check(CHECK, minimize()).await.unwrap().allowed.then_some(()).ok_or("no");
            eventually("the write is applied", SETTLE_LIMIT, is_applied).await;
        }
        let unrelated = holder.check("document:budget#view@user:eve", fully()).await.unwrap();
        assert!(!unrelated.allowed && Instant::now() < lease_end, "a check of other data waits for nobody");
        let absent = Precondition { operation: Operation::MustNotMatch.into(), filter: Some(filter("document:plan")) };
        let guarded = WriteRelationshipsRequest {
            updates: vec![touch("document:copy#viewer@user:tom")],
            optional_preconditions: vec![absent],
            ..Default::default()
        };
        let mut permissions = holder.permissions.clone();
        let calls = [
            ("a repetition", keyed_write(&holder).map(|answer| answer.is_ok()).boxed()),
            (
                "a second create",
                leader.write([create(TUPLE)]).map(|it| it.unwrap_err().code() == Code::AlreadyExists).boxed(),
            ),
            (
                "a failed precondition",
                permissions
                    .write_relationships(guarded)
                    .map(|it| it.unwrap_err().code() == Code::FailedPrecondition)
                    .boxed(),
            ),
            ("a check by lease", holder.check(CHECK, fully()).map(|answer| answer.unwrap().allowed).boxed()),
            ("a check by read index", leader.check(CHECK, fully()).map(|answer| answer.unwrap().allowed).boxed()),
            (
                "a list",
                holder.read(filter("document:plan"), fully()).map(|answer| answer.unwrap().0 == [TUPLE]).boxed(),
            ),
        ];
        join_all(calls.map(async |(name, call)| {
            assert!(call.await, "{name} reveals the write");
            (name, Instant::now())
        }))
        .await
    };
    let (written, mut answered) = tokio::join!(write, other_calls);
    answered.push(("the write", written));
    answered.into_iter().filter(|(_, at)| *at < lease_end).map(|(name, _)| name).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_lease_holder_delays_once_every_answer_that_reveals_a_write() {
    let cluster = form(&["north"], &["south", "south"], |_, _| {}).await;
    switch_on(&cluster, &[1, 2]).await;
    let hasty = async {
        let request =
            WriteRelationshipsRequest { updates: vec![touch("document:late#owner@user:ann")], ..Default::default() };
        let leader = cluster.client(0);
        let is_applied = async || leader.check(CHECK, minimize()).await.unwrap().allowed.then_some(()).ok_or("no");
        eventually("the holder is paused", SETTLE_LIMIT, is_applied).await;
        leader.permissions.clone().write_relationships(brief(request)).await.expect_err("the lease lasts longer")
    };
    let (too_early, unknown) = tokio::join!(answered_too_early(&cluster), hasty);
    assert_eq!(too_early, [""; 0]);
    assert_eq!(reason_of(&unknown).as_deref(), Some("OUTCOME_UNKNOWN"), "{unknown:?}");

    assert!(write_time(&cluster, 0).await < UNDELAYED, "the same holder delays no second write");
    awaits(&cluster, 0, &[1]).await;
    assert_eq!(metric(&cluster.nodes[0], "quorate_read_leases_given_up_total").await, 1.0);
    assert!(metric(&cluster.nodes[0], "quorate_stable_write_wait_seconds_sum").await > 1.0);
    assert!(metric(&cluster.nodes[1], "quorate_stable_read_wait_seconds_sum").await > 1.0);

    cluster.nodes[2].inflict(Fault::Resume);
    assert!(cluster.client(2).check(CHECK, fully()).await.unwrap().allowed);
    let resumed = state(&cluster, 2).await;
    assert_eq!((resumed.lease_ms, resumed.reads_by_lease, resumed.reads_by_read_index), (None, 0, 1));
    lease_end(&cluster, 2).await;
    awaits(&cluster, 0, &[1, 2]).await;
    assert_read_your_writes(&cluster, 1, &[2]).await;
    assert_eq!(state(&cluster, 2).await.reads_by_lease, 10);
}

/// Nodes with the deliberate bugs do what the test above forbids.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_that_does_not_wait_for_a_holder_is_caught() {
    for (mutant, call) in [("write-skips-holders", "the write"), ("reads-do-not-wait", "a check by lease")] {
        let mutate = |_, node: &mut Node| node.variables.push(("QUORATE_MUTANT", mutant.into()));
        let cluster = form(&["north"], &["south", "south"], mutate).await;
        switch_on(&cluster, &[1, 2]).await;
        let too_early = answered_too_early(&cluster).await;
        assert!(too_early.contains(&call), "{mutant}: {too_early:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_that_leads_drops_its_lease_and_is_not_waited_for_when_it_dies() {
    let mut cluster = form(&["north", "north", "south"], &["south"], |_, _| {}).await;
    let (voter, learner) = (2, 3);
    cluster.client(0).transfer_leader(cluster.status(0).await.node_id).await.unwrap();
    switch_on(&cluster, &[voter, learner]).await;
    awaits(&cluster, 0, &[voter, learner]).await;
    assert_read_your_writes(&cluster, 1, &[0, voter, learner]).await;

    cluster.client(0).transfer_leader(cluster.status(voter).await.node_id).await.unwrap();
    awaits(&cluster, voter, &[learner]).await;
    let leading = state(&cluster, voter).await;
    assert_eq!((leading.lease_ms, leading.lease_missing_ms), (None, None));
    assert_read_your_writes(&cluster, learner, &[0, voter, learner]).await;
    assert_eq!(state(&cluster, voter).await.reads_by_lease, leading.reads_by_lease);

    cluster.nodes[voter].kill();
    let leader = cluster.leader_among(&[0, 1, learner]).await;
    assert!(write_time(&cluster, leader).await < UNDELAYED, "the new leader waits for no lease of the old one");
    assert_read_your_writes(&cluster, leader, &[0, 1, learner]).await;
    let restarted = Instant::now();
    assert_eq!(cluster.nodes[voter].start().await, "member");
    assert_read_your_writes(&cluster, leader, &[voter, learner]).await;
    lease_end(&cluster, voter).await;
    assert!(restarted.elapsed() >= Duration::from_secs(5), "a node that keeps crashing would delay writes each time");
    awaits(&cluster, leader, &[voter, learner]).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_wait_for_every_lease_across_changes_of_members_and_regions() {
    let mut cluster = form(&["north"], &["south", "south", "south"], |_, _| {}).await;
    let (stays, moves, leaves) = (1, 2, 3);
    switch_on(&cluster, &[stays, moves, leaves]).await;

    assert!(cluster.nodes[moves].stop().await.success());
    assert!(write_time(&cluster, 0).await < UNDELAYED, "a holder that stops cleanly gives its lease back");
    set_locality(&mut cluster.nodes[moves], "west");
    assert_eq!(cluster.nodes[moves].start().await, "member");
    assert_read_your_writes(&cluster, 0, &[stays, moves, leaves]).await;

    // The paused node does not learn of its removal, so its lease must be waited out.
    let node_id = cluster.status(leaves).await.node_id;
    let lease = lease_end(&cluster, leaves).await;
    cluster.nodes[leaves].inflict(Fault::Pause);
    cluster.client(0).remove(node_id).await.unwrap();
    write_time(&cluster, 0).await;
    assert!(Instant::now() >= lease, "a write did not wait for the removed holder");
    cluster.nodes[leaves].kill();
    awaits(&cluster, 0, &[stays]).await;
    let moved = state(&cluster, moves).await;
    assert_eq!((moved.lease_ms, moved.lease_missing_ms, moved.reads_by_lease), (None, None, 0));

    // The same for a holder that does not learn of the end of local reads, and a leader that has forgotten what it granted.
    let lease = lease_end(&cluster, stays).await;
    cluster.nodes[stays].inflict(Fault::Pause);
    cluster.nodes[0].kill();
    assert_eq!(cluster.nodes[0].start().await, "member");
    let ran = local_reads(&cluster, 0, &["--none"]).await;
    assert_eq!((ran.code, ran.out.trim()), (Some(0), "local reads are off"), "{ran:?}");
    write_time(&cluster, 0).await;
    assert!(Instant::now() >= lease, "a write did not wait for the last holder");
    cluster.nodes[stays].inflict(Fault::Resume);
    assert_read_your_writes(&cluster, 0, &[stays, moves]).await;
    for index in [0, stays, moves] {
        assert_eq!(cluster.status(index).await.local_reads, None, "node {index}");
    }

    assert_eq!(local_reads(&cluster, stays, &["west"]).await.code, Some(0));
    lease_end(&cluster, moves).await;
    awaits(&cluster, 0, &[moves]).await;
    assert_read_your_writes(&cluster, stays, &[stays, moves]).await;
    cluster.assert_same_state().await;
}
