//! Tests what a client gets without asking: linearizable reads, revocations that wait, and watches that leave a stale node.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use quorate_client::{Check, ErrorKind, Object, Write};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpListener;
use tokio_stream::StreamExt as _;
use tonic::{Code, Request};

use crate::harness::wire::authzed::{Consistency, Cursor, ReadRelationshipsRequest, WriteRelationshipsRequest};
use crate::harness::wire::cluster::{FollowRequest, FollowScope, PointQuestion, follow_request};
use crate::harness::{
    Client, Cluster, Fault, KEY, Proxy, Ran, SCHEMA, SETTLE_LIMIT, Settings, binary, delete, eventually, exchange,
    filter, fully, minimize, run_at, touch, within,
};

const GRANT: &str = "document:plan#viewer@user:tom";
const CHECK: &str = "document:plan#view@user:tom";
/// So long that no write of a test can wait a node out.
const HOUR_MS: u64 = 3_600_000;

async fn form(size: usize, max_staleness_ms: u64) -> Cluster {
    let settings = Settings { gateway: true, max_staleness_ms: Some(max_staleness_ms), ..Settings::default() };
    let cluster = Cluster::form_with(size, settings).await;
    cluster.client(0).write([touch(GRANT)]).await.expect("valid");
    cluster
}

/// Adds a learner with these flags, which gets the log and all other calls of its peers through the proxy.
async fn add_learner_behind_proxy(cluster: &mut Cluster, flags: &[&str]) -> (usize, Proxy) {
    let learner = cluster.prepare_one_more();
    let node = &mut cluster.nodes[learner];
    let proxy = Proxy::of(TcpListener::bind("127.0.0.1:0").await.expect("a free port"), &node.peer_address);
    node.flags.extend(["--peer-advertise", &proxy.address].iter().chain(flags).map(|flag| (*flag).to_owned()));
    node.start().await;
    cluster.client(learner).join(vec![cluster.nodes[0].peer_address.clone()], true).await.expect("it joins");
    await_fresh(&cluster.client(learner)).await;
    (learner, proxy)
}

async fn await_fresh(client: &Client) {
    eventually("the node has caught up", SETTLE_LIMIT, async || client.check(CHECK, fully()).await).await;
}

fn rust_client(cluster: &Cluster, node: usize) -> quorate_client::ClientBuilder {
    quorate_client::Client::builder([&cluster.nodes[node].client_address]).key(KEY)
}

/// Whether Tom may view the plan at `node`, by JSON, AuthZEN, the command and the Rust client. `is_fast` names a consistency.
async fn allows(cluster: &Cluster, node: usize, is_fast: bool) -> [bool; 4] {
    let post = async |path: &str, body: serde_json::Value| {
        let (body, mode) = (body.to_string(), if is_fast { "quorate-consistency: fast\r\n" } else { "" });
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\nauthorization: Bearer {KEY}\r\n{mode}\
             content-type: application/json\r\ngrpc-timeout: 3S\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        exchange(&cluster.nodes[node].gateway_address(), request.as_bytes()).await.expect("it answers")
    };
    let spicedb = json!({
        "resource": { "objectType": "document", "objectId": "plan" },
        "permission": "view",
        "subject": { "object": { "objectType": "user", "objectId": "tom" } },
    });
    let authzen = json!({
        "resource": { "type": "document", "id": "plan" },
        "action": { "name": "view" },
        "subject": { "type": "user", "id": "tom" },
    });
    let mut command = vec!["permission", "check", "document:plan", "view", "user:tom", "--timeout", "3s"];
    command.extend(["--consistency", "minimize"].iter().filter(|_| is_fast));
    let check = Check::new(&Object::new("document", "plan"), "view", &Object::new("user", "tom"));
    let check = if is_fast { check.minimize_latency() } else { check };
    let client = rust_client(cluster, node).timeout(Duration::from_secs(3)).build().expect("valid");
    let (spicedb, authzen, command, rust) = tokio::join!(
        post("/v1/permissions/check", spicedb),
        post("/access/v1/evaluation", authzen),
        run_at(cluster, node, &command),
        client.authorize(&check),
    );
    [spicedb.contains("_HAS_PERMISSION"), authzen.contains("\"decision\":true"), command.code == Some(0), rust.is_ok()]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_that_names_no_consistency_sees_every_acknowledged_write() {
    let mut cluster = form(1, HOUR_MS).await;
    let (strict, to_strict) = add_learner_behind_proxy(&mut cluster, &[]).await;
    let (fast, to_fast) = add_learner_behind_proxy(&mut cluster, &["--default-consistency", "fast"]).await;
    assert_eq!(allows(&cluster, strict, false).await, [true; 4]);

    to_strict.cut();
    to_fast.cut();
    cluster.client(0).write([delete(GRANT)]).await.expect("valid");
    assert_eq!(allows(&cluster, strict, false).await, [false; 4]);
    assert_eq!(allows(&cluster, strict, true).await, [true; 4], "these ask for the replica");
    assert_eq!(allows(&cluster, fast, false).await, [true; 4], "the operator has asked for the replica");
}

/// Released versions gave a request without a consistency the cursor of `minimize_latency`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_without_a_consistency_continues_a_cursor_of_minimize_latency() {
    let cluster = form(1, HOUR_MS).await;
    let client = cluster.client(0);
    client.write([touch("document:plan#viewer@user:una")]).await.expect("valid");
    let page = async |consistency: Option<Consistency>, optional_cursor: Option<Cursor>| {
        let relationship_filter = Some(filter("document:plan"));
        let request = ReadRelationshipsRequest { consistency, relationship_filter, optional_limit: 1, optional_cursor };
        let mut rows = client.permissions.clone().read_relationships(request).await.expect("a page").into_inner();
        rows.message().await.expect("no error").expect("a row")
    };
    for (one, next) in [(minimize(), None), (None, minimize())] {
        let first = page(one, None).await;
        assert_ne!(page(next, first.after_result_cursor).await.relationship, first.relationship);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_and_the_rust_client_wait_for_each_write_that_can_take_access_away() {
    let mut cluster = form(1, HOUR_MS).await;
    let home = tempfile::tempdir().expect("a directory");
    let file = |name: &str, text: &str| {
        fs::write(home.path().join(name), text).expect("writable");
        home.path().join(name).display().to_string()
    };
    let expiring = SCHEMA.replace("relation owner: user", "relation owner: user | user with expiration");
    let schema = file("schema.zed", &format!("use expiration\n{expiring}"));
    assert_eq!(run_at(&cluster, 0, &["schema", "write", &schema]).await.code, Some(0));
    let (_, proxy) = add_learner_behind_proxy(&mut cluster, &[]).await;
    proxy.cut();

    let run = async |line: &str, flags: &[&str]| -> Ran {
        run_at(&cluster, 0, &line.split(' ').chain(flags.iter().copied()).collect::<Vec<_>>()).await
    };
    let grants = file("grants.txt", "document:a#viewer@user:ann");
    for line in [
        "relationship touch document:plan#owner@user:ann",
        "relationship touch document:plan#owner@user:ann",
        "relationship create document:plan#owner@user:bob[expiration:2999-01-01T00:00:00Z]",
        &format!("relationship import {grants}"),
    ] {
        let ran = run(line, &[]).await;
        assert_eq!(ran.code, Some(0), "{line} only grants: {ran:?}");
    }
    let bans = file("bans.txt", "document:a#viewer@user:bob\ndocument:a#banned@user:ann");
    for line in [
        "relationship touch document:plan#banned@user:eve",
        "relationship touch document:plan#owner@user:ann[expiration:2998-01-01T00:00:00Z]",
        // A repetition changes nothing, but the first attempt is not enforced yet.
        "relationship touch document:plan#owner@user:ann[expiration:2998-01-01T00:00:00Z]",
        "relationship delete document:plan#viewer@user:tom",
        "relationship delete --resource-type document --relation owner --in-steps --yes",
        "subject suspend user:eve --reason test",
        "floor set document=1m",
        "floor set document=1m",
        &format!("relationship import {bans}"),
        &format!("schema write {schema}"),
    ] {
        let ran = run(line, &["--timeout", "2s", "--json"]).await;
        assert!(ran.code == Some(1) && ran.err.contains("NOT_ENFORCED"), "{line}: {ran:?}");
        let ran = run(line, &["--no-wait"]).await;
        assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    }

    assert_eq!(run("store create other", &[]).await.code, Some(0));
    // A failed wait keeps neither a later store from its suspensions, nor a later batch from its bans.
    assert_eq!(run("subject suspend user:eve --reason test --store other --no-wait", &[]).await.code, Some(0));
    let listed = [run("subject list --json", &[]).await.out, run("subject list --json --store other", &[]).await.out];
    let leavers = file("leavers.jsonl", &listed.concat().replace("user:eve", "user:ida"));
    let ran = run(&format!("subject suspend --file {leavers} --reason test"), &["--timeout", "2s"]).await;
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(run("subject list --store other", &[]).await.out.contains("user:ida"));
    let bans = file("bans.txt", "document:b#banned@user:ann\ndocument:b#banned@user:bob");
    let ran = run(&format!("relationship import {bans} --batch 1 --in-flight 1"), &["--timeout", "2s"]).await;
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert_eq!(cluster.client(0).read(filter("document:b"), None).await.expect("readable").0.len(), 2);
    let ran = run("store delete other --yes", &["--timeout", "2s", "--json"]).await;
    assert!(ran.code == Some(1) && ran.err.contains("NOT_ENFORCED"), "{ran:?}");

    let (plan, una) = (Object::new("document", "plan"), Object::new("user", "una"));
    let ban = || Write::new().touch(&plan, "banned", &una);
    let patient = rust_client(&cluster, 0).timeout(Duration::from_secs(2)).build().expect("valid");
    let hurried = patient.with_timeout(Duration::from_secs(2));
    patient.write(&Write::new().touch(&plan, "viewer", &una)).await.expect("it only grants");
    assert_eq!(hurried.write(&ban()).await.expect_err("a node lacks it").kind(), ErrorKind::NotEnforced);
    patient.write(&ban().no_wait()).await.expect("the write opts out");
    rust_client(&cluster, 0).no_wait().build().expect("valid").write(&ban()).await.expect("the client opts out");

    // The ordinary time limit is for storing a write, and does not end its wait.
    let waiting = ban();
    let mut waiting = std::pin::pin!(patient.write(&waiting));
    tokio::time::timeout(Duration::from_secs(3), &mut waiting).await.expect_err("a node lacks it");
    proxy.mend();
    waiting.await.expect("all nodes have it");
}

/// Revokes, and waits for at most `limit`.
async fn revoke(client: &Client, limit: Duration) -> Result<(), Code> {
    let mut request = Request::new(WriteRelationshipsRequest { updates: vec![delete(GRANT)], ..Default::default() });
    request.metadata_mut().insert("quorate-await", "required".parse().expect("plain text"));
    request.set_timeout(limit);
    client.permissions.clone().write_relationships(request).await.map(drop).map_err(|status| status.code())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_delays_no_revocation_but_a_crash_does() {
    let mut cluster = form(3, HOUR_MS).await;
    let leader = cluster.leader().await;
    for stopped in [cluster.others(&[leader])[0], leader] {
        assert!(cluster.nodes[stopped].stop().await.success());
        let other = cluster.others(&[stopped])[0];
        assert_eq!(revoke(&cluster.client(other), SETTLE_LIMIT).await, Ok(()), "while node {stopped} is stopped");
        cluster.nodes[stopped].start().await;
        await_fresh(&cluster.client(stopped)).await;
    }
    // This node has reported the stop of its former process.
    cluster.nodes[leader].kill();
    let other = cluster.leader_among(&cluster.others(&[leader])).await;
    assert_eq!(revoke(&cluster.client(other), Duration::from_secs(2)).await, Err(Code::FailedPrecondition));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_catches_up_delays_no_revocation() {
    let mut cluster = form(1, HOUR_MS).await;
    let learner = cluster.add_learner().await;
    cluster.nodes[learner].kill();
    cluster.client(0).write([touch("document:plan#viewer@user:una")]).await.expect("valid");
    let delay = tempfile::NamedTempFile::new().expect("a file");
    fs::write(delay.path(), HOUR_MS.to_string()).expect("writable");
    cluster.nodes[learner].variables.push(("QUORATE_SYNC_DELAY_FILE", delay.path().to_owned()));
    cluster.nodes[learner].start().await;

    assert_eq!(revoke(&cluster.client(0), SETTLE_LIMIT).await, Ok(()));
    assert_eq!(allows(&cluster, learner, true).await, [false; 4]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watch_command_leaves_a_stale_node_and_repeats_nothing() {
    let mut cluster = form(1, 2000).await;
    let (learner, proxy) = add_learner_behind_proxy(&mut cluster, &[]).await;
    let endpoints = [learner, 0].map(|node| cluster.nodes[node].client_address.as_str()).join(",");
    let mut command = binary();
    command.args(["watch", "--existing", "--endpoint", &endpoints, "--key", KEY]).stdout(Stdio::piped());
    let mut watch = tokio::process::Command::from(command).kill_on_drop(true).spawn().expect("the binary starts");
    let mut lines = BufReader::new(watch.stdout.take().expect("piped")).lines();
    let mut next_change = async || loop {
        let line = within("a line", SETTLE_LIMIT, lines.next_line()).await.expect("text").expect("the watch continues");
        if line.contains("document:") {
            break line.split_whitespace().take(2).collect::<Vec<_>>().join(" ");
        }
    };
    assert_eq!(next_change().await, format!("touch {GRANT}"));
    cluster.client(0).write([touch("document:plan#viewer@user:una")]).await.expect("valid");
    assert_eq!(next_change().await, "touch document:plan#viewer@user:una");

    proxy.cut();
    cluster.client(0).write([delete(GRANT)]).await.expect("valid");
    assert_eq!(next_change().await, format!("delete {GRANT}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watch_command_waits_for_a_quorum_at_its_start() {
    let cluster = form(3, 1000).await;
    cluster.others(&[0]).into_iter().for_each(|node| cluster.nodes[node].inflict(Fault::Pause));
    eventually("the node is stale", SETTLE_LIMIT, async || match cluster.client(0).check(CHECK, minimize()).await {
        Ok(answer) => Err(answer),
        Err(_) => Ok(()),
    })
    .await;
    let mut command = binary();
    command.args(["watch", "--existing", "--endpoint", &cluster.nodes[0].client_address, "--key", KEY]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut watch = tokio::process::Command::from(command).kill_on_drop(true).spawn().expect("the binary starts");
    let mut notes = BufReader::new(watch.stderr.take().expect("piped")).lines();
    let note = within("a note", 2 * SETTLE_LIMIT, notes.next_line()).await.expect("text").expect("a line");
    assert!(note.starts_with("the watch was interrupted and continues"), "{note}");

    cluster.others(&[0]).into_iter().for_each(|node| cluster.nodes[node].inflict(Fault::Resume));
    let mut lines = BufReader::new(watch.stdout.take().expect("piped")).lines();
    while !within("a line", 2 * SETTLE_LIMIT, lines.next_line())
        .await
        .expect("text")
        .expect("it continues")
        .contains(GRANT)
    {}
}

/// An output of permission tables follows without a lease, which would bound the age of its copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_node_ends_the_stream_of_a_follower_that_has_not_registered() {
    let mut cluster = form(1, 2000).await;
    let (learner, proxy) = add_learner_behind_proxy(&mut cluster, &[]).await;
    let question = PointQuestion { resource_type: "document".to_owned(), permission: "view".to_owned() };
    let scope = FollowScope { questions: vec![question], knows_suspensions: true, ..FollowScope::default() };
    let scope = FollowRequest { message: Some(follow_request::Message::Scope(scope)) };
    let requests = tokio_stream::once(scope).chain(tokio_stream::pending());
    let mut stream = cluster.client(learner).edges.follow(requests).await.expect("it begins").into_inner();

    proxy.cut();
    cluster.client(0).write([delete(GRANT)]).await.expect("valid");
    let end = async {
        while stream.message().await?.is_some() {}
        Ok::<_, tonic::Status>(())
    };
    assert_eq!(within("the end", SETTLE_LIMIT, end).await.map_err(|status| status.code()), Err(Code::Unavailable));
}
