//! Tests expiring relationships: they grant nothing once expired, and are removed exactly once, under any leader. One
//! node's wrong clock cannot cause a removal.

use std::collections::BTreeMap;

use tonic::Streaming;

use crate::harness::wire::authzed::relationship_update::Operation;
use crate::harness::wire::authzed::{WatchRequest, WatchResponse, ZedToken};
use crate::harness::{
    Cluster, SETTLE_LIMIT, Settings, create, eventually, filter, fully, reason_of, relationship_text, touch, within,
};

const SCHEMA: &str = "use expiration
definition user {}
definition document {
    relation viewer: user | user with expiration
    permission view = viewer
}";
/// More relationships than one command removes.
const MANY: usize = 600;
/// How far the clock of one node is ahead.
const TWENTY_YEARS_MS: u64 = 20 * 366 * 86_400_000;

/// What has expired is kept for a second. How often a node looks at its history goes by how long that is kept.
fn settings() -> Settings {
    let flags = ["--history-expired-grace-ms", "1000"].map(str::to_owned).to_vec();
    Settings { flags, history: Some((10_000, 100_000)), ..Settings::default() }
}

fn over(number: usize) -> String {
    format!("document:d{number:03}#viewer@user:tom[expiration:2020-01-01T00:00:00Z]")
}

async fn watch(cluster: &Cluster, node: usize, after: &ZedToken) -> Streaming<WatchResponse> {
    let request = WatchRequest { optional_start_cursor: Some(after.clone()), ..Default::default() };
    cluster.client(node).watches.watch(request).await.expect("it is there").into_inner()
}

/// How often the removal of each relationship was reported.
type Gone = BTreeMap<String, usize>;

/// Reads the stream until `done`, which also gets the removals that have just arrived.
async fn follow(stream: &mut Streaming<WatchResponse>, gone: &mut Gone, done: impl Fn(&Gone, &[String]) -> bool) {
    loop {
        let message = within("a message of the watch", SETTLE_LIMIT, stream.message()).await;
        let mut came = Vec::new();
        for update in message.expect("the node lives").expect("a watch has no end of its own").updates {
            let relationship = update.relationship.as_ref().expect("an update has a relationship");
            let ends = relationship.optional_expires_at.map(|at| format!("[expiration:{at}]"));
            let text = relationship_text(relationship) + &ends.unwrap_or_default();
            match update.operation() {
                Operation::Delete => *gone.entry(text).or_default() += 1,
                Operation::Create | Operation::Touch => came.push(text),
                Operation::Unspecified => panic!("an update says what it does"),
            }
        }
        if done(gone, &came) {
            return;
        }
    }
}

async fn caught_up(cluster: &Cluster, index: usize) {
    eventually("the node has caught up", SETTLE_LIMIT, async || {
        let status = cluster.client(index).status().await.map_err(|error| format!("{error:?}"))?;
        let ready = status.leader_id != 0 && status.applied_index >= status.committed_index;
        if ready { Ok(()) } else { Err(format!("{status:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_relationships_are_removed_and_streamed_once() {
    let mut cluster = Cluster::form_with(3, settings()).await;
    let client = cluster.client(0);
    let start = client.write_schema(SCHEMA).await.unwrap();
    client.write((0..MANY).map(|number| touch(&over(number)))).await.unwrap();
    let anew = "document:d000#viewer@user:tom";
    let leader = cluster.leader().await;
    let watched = cluster.others(&[leader])[0];
    let mut told = watch(&cluster, watched, &start).await;
    cluster.client(watched).write([create(anew)]).await.expect("what has expired is in nobody's way");
    let mut gone = Gone::new();
    follow(&mut told, &mut gone, |gone, _| gone.len() > MANY / 3).await;
    // The next leader continues with what is left.
    cluster.nodes[leader].kill();
    let expected: Gone = (1..MANY).map(|number| (over(number), 1)).collect();
    // The first was created anew: it was replaced, or removed right before.
    follow(&mut told, &mut gone, |gone, _| expected.keys().all(|text| gone.contains_key(text))).await;
    assert_eq!(cluster.nodes[leader].start().await, "member");
    caught_up(&cluster, leader).await;
    let last = "document:last#viewer@user:tom";
    cluster.client(watched).write([touch(last)]).await.unwrap();
    follow(&mut told, &mut gone, |_, came| came.contains(&last.to_owned())).await;
    gone.remove(&over(0));
    assert_eq!(gone, expected);
    let (rows, _) = cluster.client(watched).read(filter("document"), fully()).await.unwrap();
    assert_eq!(rows, [anew, last]);
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_is_years_ahead_removes_nothing_that_lasts() {
    let mut cluster = Cluster::form_with(3, settings()).await;
    let client = cluster.client(0);
    let start = client.write_schema(SCHEMA).await.unwrap();
    let lasts = "document:plan#viewer@user:tom[expiration:2040-01-01T00:00:00Z]";
    client.write([touch(lasts)]).await.unwrap();
    let wrong = cluster.others(&[cluster.leader().await])[0];
    assert!(cluster.nodes[wrong].stop().await.success());
    cluster.nodes[wrong].clock_ahead_ms = Some(TWENTY_YEARS_MS);
    assert_eq!(cluster.nodes[wrong].start().await, "member");
    caught_up(&cluster, wrong).await;
    let node_id = cluster.status(wrong).await.node_id;
    eventually("the one with the wrong clock leads", SETTLE_LIMIT, async || {
        cluster.client(wrong).transfer_leader(node_id).await
    })
    .await;
    assert_eq!(cluster.leader().await, wrong);

    let right = cluster.others(&[wrong])[0];
    let is_about_clocks = |warning: &String| warning.contains("the clock of this machine is");
    eventually("it says that its clock is wrong", SETTLE_LIMIT, async || {
        let status = cluster.status(wrong).await;
        if status.warnings.iter().any(is_about_clocks) { Ok(()) } else { Err(status) }
    })
    .await;
    assert!(!cluster.status(right).await.warnings.iter().any(is_about_clocks), "most others agree with it");
    let mut told = watch(&cluster, right, &start).await;
    cluster.client(wrong).write([touch(&over(1))]).await.unwrap();
    // Removal goes on, by the time of the others.
    let mut gone = Gone::new();
    follow(&mut told, &mut gone, |gone, _| !gone.is_empty()).await;
    assert_eq!(gone, Gone::from([(over(1), 1)]));
    // The wrong clock denies on its own node, and nowhere else: it did not get into the log.
    let check = "document:plan#view@user:tom";
    assert!(!cluster.client(wrong).check(check, fully()).await.unwrap().allowed);
    assert!(cluster.client(right).check(check, fully()).await.unwrap().allowed);
    let error = cluster.client(wrong).write([create("document:plan#viewer@user:tom")]).await.expect_err("it lasts");
    assert_eq!(reason_of(&error).as_deref(), Some("ATTEMPT_TO_RECREATE_RELATIONSHIP"), "{error:?}");
}
