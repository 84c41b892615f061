//! Tests zookies at a holder (a node that answers fully consistent reads by itself, under a read lease). A weakly
//! consistent read can return the zookie of a write that the holder lacks. A request for full consistency, together
//! with that zookie or in its place, must not get the holder's older state.

use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, join_all};
use serde_json::{Value, json};
use tonic::Request;

use super::{CHECK, TUPLE, form, lease_end, set_locality, state, switch_on};
use crate::edges::process::Edge;
use crate::harness::wire::authzed::{CheckPermissionRequest, Consistency};
use crate::harness::{
    Client, Cluster, Fault, KEY, Proxy, SETTLE_LIMIT, at_least, check_item, eventually, exchange, fully, is_allowed,
    minimize, run_at, touch,
};

/// An edge for `document#view` does not hold this, so it asks a node.
const FORWARDED: &str = "group:eng#member@user:tom";

type Metadata<'a> = &'a [(&'static str, &'a str)];

async fn check(client: &Client, consistency: Option<Consistency>, metadata: Metadata<'_>) -> bool {
    let item = check_item(FORWARDED);
    let (resource, permission, subject) = (item.resource, item.permission, item.subject);
    let mut request =
        Request::new(CheckPermissionRequest { consistency, resource, permission, subject, ..Default::default() });
    for (name, value) in metadata {
        request.metadata_mut().insert(*name, value.parse().expect("plain text"));
    }
    is_allowed(client.permissions.clone().check_permission(request).await.unwrap().into_inner().permissionship())
}

async fn post(address: &str, path: &str, headers: Metadata<'_>, body: Value) -> Value {
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let body = body.to_string();
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: here\r\nconnection: close\r\nauthorization: Bearer {KEY}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    let answer = exchange(address, request.as_bytes()).await.expect("it answers");
    let json =
        answer.find('{').zip(answer.rfind('}')).and_then(|(from, to)| serde_json::from_str(&answer[from..=to]).ok());
    json.filter(|_| answer.starts_with("HTTP/1.1 20")).unwrap_or_else(|| panic!("{path}: {answer}"))
}

async fn authzen(address: &str, headers: Metadata<'_>) -> bool {
    let query = json!({
        "subject": { "type": "user", "id": "tom" },
        "action": { "name": "member" },
        "resource": { "type": "group", "id": "eng" },
    });
    post(address, "/access/v1/evaluation", headers, query).await["decision"] == true
}

/// A leader, and a holder that it reaches through the proxy.
async fn behind_proxy(mutant: Option<&str>) -> (Cluster, Proxy) {
    let mut cluster = form(&["north"], &[], |_, _| {}).await;
    let holder = cluster.prepare_one_more();
    let node = &mut cluster.nodes[holder];
    let proxy = Proxy::to(&node.peer_address).await;
    set_locality(node, "south");
    node.variables.extend(mutant.map(|name| ("QUORATE_MUTANT", name.into())));
    node.flags.extend([format!("--peer-advertise={}", proxy.address), "--gateway-listen=127.0.0.1:0".to_owned()]);
    assert_eq!(node.start().await, "waiting");
    cluster.client(holder).join(vec![cluster.nodes[0].peer_address.clone()], true).await.unwrap();
    eventually("the regions are known", SETTLE_LIMIT, async || {
        cluster.status(0).await.members.iter().all(|member| !member.region.is_empty()).then_some(()).ok_or("no")
    })
    .await;
    (cluster, proxy)
}

/// Asks in every way while the holder's log is held back. Returns the ways that got an old answer, and how many the holder
/// answered under its lease.
async fn stale_ways(mutant: Option<&str>) -> (Vec<&'static str>, u64) {
    let (cluster, proxy) = behind_proxy(mutant).await;
    let (leader, holder, gateway) = (cluster.client(0), cluster.client(1), cluster.nodes[1].gateway_address());
    let keys = tempfile::NamedTempFile::new().unwrap();
    let hash = blake3::hash(KEY.as_bytes()).to_hex();
    std::fs::write(&keys, format!("[[key]]\nname = \"all\"\nhash = \"{hash}\"\nscopes = [\"edge\", \"read\"]\n"))
        .unwrap();
    let edge =
        Edge::follow(&cluster.nodes[1].client_address, KEY, &["--key-file", keys.path().to_str().unwrap()]).await;
    let relayed = Edge::follow(&edge.address, KEY, &["--client-key", KEY]).await;
    let (at_edge, through_relay) = (Client::new(&edge.address), Client::new(&relayed.address));
    let created = post(&gateway, "/stores", &[], json!({ "name": "other" })).await;
    let store = format!("/stores/{}", created["id"].as_str().expect("an id"));
    let viewers = json!({
        "type": "doc",
        "relations": { "viewer": { "this": {} } },
        "metadata": { "relations": { "viewer": { "directly_related_user_types": [{ "type": "user" }] } } },
    });
    let model = json!({ "schema_version": "1.1", "type_definitions": [{ "type": "user" }, viewers] });
    post(&gateway, &format!("{store}/authorization-models"), &[], model).await;
    switch_on(&cluster, &[1]).await;

    lease_end(&cluster, 1).await;
    proxy.cut();
    let asking = async {
        let zookie = eventually("the leader has applied the write", SETTLE_LIMIT, async || {
            let answer = leader.check(FORWARDED, minimize()).await.unwrap();
            answer.allowed.then_some(answer.at).ok_or("no")
        })
        .await;
        assert!(!check(&holder, fully(), &[]).await, "the write is not acknowledged, and the holder lacks it");
        let before = state(&cluster, 1).await;
        let (named, full) = ([("quorate-zookie", zookie.token.as_str())], [("quorate-consistency", "full")]);
        let both = [named[0], full[0]];
        let openfga = async {
            let tuple = json!({ "user": "user:tom", "relation": "viewer", "object": "doc:1" });
            let query = json!({ "tuple_key": tuple, "consistency": "HIGHER_CONSISTENCY" });
            post(&gateway, &format!("{store}/check"), &named, query).await["allowed"] == false
        };
        let ways: [(&str, LocalBoxFuture<'_, bool>); 12] = [
            ("the zookie as metadata", check(&holder, fully(), &named).boxed_local()),
            ("full consistency as metadata", check(&holder, at_least(&zookie), &full).boxed_local()),
            ("both as metadata", check(&holder, None, &both).boxed_local()),
            ("AuthZEN", authzen(&gateway, &both).boxed_local()),
            // Its store has no change, so only the holder's count below shows which state has answered.
            ("OpenFGA", openfga.boxed_local()),
            ("an edge", check(&at_edge, at_least(&zookie), &[]).boxed_local()),
            ("an edge, with the zookie as metadata", check(&at_edge, fully(), &named).boxed_local()),
            ("an edge, with full consistency as metadata", check(&at_edge, at_least(&zookie), &full).boxed_local()),
            ("AuthZEN at an edge", authzen(&edge.address, &named).boxed_local()),
            ("AuthZEN at an edge, with both", authzen(&edge.address, &both).boxed_local()),
            ("an edge behind a relay", check(&through_relay, at_least(&zookie), &[]).boxed_local()),
            ("AuthZEN behind a relay", authzen(&relayed.address, &named).boxed_local()),
        ];
        let expected = before.reads_by_lease + before.reads_by_read_index + ways.len() as u64;
        let mending = async {
            let arrived = eventually("the holder has all queries", SETTLE_LIMIT, async || {
                let now = state(&cluster, 1).await;
                if now.reads_by_lease + now.reads_by_read_index >= expected { Ok(now) } else { Err(now) }
            })
            .await;
            proxy.mend();
            arrived.reads_by_lease - before.reads_by_lease
        };
        let stale = join_all(ways.map(async |(way, is_right)| (!is_right.await).then_some(way)));
        let (stale, by_lease) = tokio::join!(stale, mending);
        (stale.into_iter().flatten().collect(), by_lease)
    };
    let (written, found) = tokio::join!(leader.write([touch(FORWARDED)]), asking);
    written.unwrap();
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_that_lacks_a_zookie_does_not_answer_under_its_lease() {
    assert_eq!(stale_ways(None).await, (vec![], 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_that_ignores_the_zookie_is_caught() {
    let (stale, by_lease) = stale_ways(Some("lease-ignores-zookie")).await;
    assert!(!stale.is_empty() && by_lease > 0, "{stale:?}, {by_lease}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_batches_of_a_fully_consistent_list_of_checks_show_nothing_that_a_holder_may_deny() {
    let cluster = form(&["north"], &["south"], |_, _| {}).await;
    switch_on(&cluster, &[1]).await;
    let list = tempfile::NamedTempFile::new().unwrap();
    let unrelated: String = (0..1_000).map(|number| format!("document:other#view@user:u{number}\n")).collect();
    std::fs::write(list.path(), unrelated + CHECK).unwrap();
    let leader = cluster.client(0);

    let lease_end = lease_end(&cluster, 1).await;
    cluster.nodes[1].inflict(Fault::Pause);
    let asking = async {
        let is_applied = async || leader.check(CHECK, minimize()).await.unwrap().allowed.then_some(()).ok_or("no");
        eventually("the write is applied", SETTLE_LIMIT, is_applied).await;
        let ran =
            run_at(&cluster, 0, &["permission", "bulk", list.path().to_str().unwrap(), "--consistency", "full"]).await;
        assert!(ran.code == Some(0) && ran.err.contains("1 allowed, 1000 denied"), "{}", ran.err);
        assert!(std::time::Instant::now() >= lease_end, "it has shown the write while the holder's lease lasted");
    };
    tokio::join!(leader.write([touch(TUPLE)]), asking).0.unwrap();
}
