//! Tests that an edge allows nothing that no state of its store allows: not in lists during a rollout, and not by a ban that
//! expires while the edge is stale. A second edge with a mutant shows what each rule prevents.

use std::collections::BTreeSet;
use std::time::Duration;

use super::process::Edge;
use super::{QUERY, TUPLE, comes_to, enforce};
use crate::harness::wire::authzed::{LookupResourcesRequest, LookupSubjectsRequest};
use crate::harness::{Client, Cluster, KEY, SETTLE_LIMIT, check_item, eventually, fully, run_at, touch};

const SCHEMA: &str = "use expiration
definition user {}
definition document {
    relation viewer: user | user with expiration
    relation banned: user | user with expiration
    permission view = viewer - banned
}";

/// An edge, and one with the mutant.
async fn edges(cluster: &Cluster, mutant: &str, flags: &[&str]) -> [Edge; 2] {
    let address = &cluster.nodes[0].client_address;
    let flags = [&["--client-key", "asks", "--local-only"][..], flags].concat();
    let variables = [("QUORATE_MUTANT", mutant.to_owned())];
    tokio::join!(Edge::follow(address, KEY, &flags), Edge::follow_with(address, KEY, &flags, &variables)).into()
}

async fn must(cluster: &Cluster, args: &[&str]) -> String {
    let ran = run_at(cluster, 0, args).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran.out
}

fn query(document: &str, user: &str) -> String {
    format!("document:{document}#view@user:{user}")
}

/// The queries that the lookups of the user and of the document with this id say are allowed.
async fn listed(client: &Client, id: &str) -> BTreeSet<String> {
    let item = check_item(&query(id, id));
    let resources = LookupResourcesRequest {
        resource_object_type: "document".to_owned(),
        permission: "view".to_owned(),
        subject: item.subject,
        ..LookupResourcesRequest::default()
    };
    let subjects = LookupSubjectsRequest {
        resource: item.resource,
        permission: "view".to_owned(),
        subject_object_type: "user".to_owned(),
        ..LookupSubjectsRequest::default()
    };
    let answers = async || {
        let mut all = BTreeSet::new();
        let mut stream = client.permissions.clone().lookup_resources(resources.clone()).await?.into_inner();
        while let Some(found) = stream.message().await? {
            all.insert(query(&found.resource_object_id, id));
        }
        let mut stream = client.permissions.clone().lookup_subjects(subjects.clone()).await?.into_inner();
        while let Some(found) = stream.message().await? {
            all.insert(query(id, &found.subject.expect("a subject").subject_object_id));
        }
        Ok::<_, tonic::Status>(all)
    };
    eventually("the lookups are answered", SETTLE_LIMIT, answers).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_during_a_rollout_have_no_pair_that_a_check_denies() {
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    node.write_schema(&SCHEMA.replace(" - banned", "")).await.expect("valid");
    // Both versions let a user view the document with the same id. Only the active one lets users view the others.
    let ids: Vec<String> = (0..20).map(|id| id.to_string()).collect();
    let pairs = || ids.iter().flat_map(|document| ids.iter().map(move |user| (document, user)));
    let grants = pairs().map(|(document, user)| format!("document:{document}#viewer@user:{user}"));
    let bans =
        pairs().filter(|(a, b)| a != b).map(|(document, user)| format!("document:{document}#banned@user:{user}"));
    node.write(grants.chain(bans).map(|text| touch(&text))).await.expect("valid");
    let [edge, mutant] = edges(&cluster, "list-ignores-other-version", &[]).await;
    let file = edge.home.path().join("new.zed").display().to_string();
    std::fs::write(&file, SCHEMA).expect("writable");
    let kept = run_at(&cluster, 0, &["schema", "write", "--candidate", &file, "--json"]).await.json();
    let version = kept["version"].as_str().expect("a version");

    for by in ["subject", "resource"] {
        must(&cluster, &["schema", "rollout", "start", version, "--by", by, "--share", "50%"]).await;
        enforce(&node, touch(&format!("document:by-{by}#viewer@user:other"))).await;
        let mut allowed = BTreeSet::new();
        for (document, user) in pairs() {
            let asked = query(document, user);
            if node.check(&asked, fully()).await.expect("it answers").allowed {
                allowed.insert(asked);
            }
        }
        let mut is_caught = false;
        for id in &ids {
            let found = listed(&edge.client, id).await;
            assert!(found.is_subset(&allowed) && found.contains(&query(id, id)), "by {by}: {found:?}");
            assert_eq!(listed(&node, id).await, found, "by {by}");
            is_caught |= !listed(&mutant.client, id).await.is_subset(&allowed);
        }
        assert!(is_caught, "by {by}");
        must(&cluster, &["schema", "rollout", "back"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_edge_ends_grants_and_keeps_bans() {
    let mut cluster = Cluster::form(1).await;
    cluster.client(0).write_schema(SCHEMA).await.expect("valid");
    let [edge, mutant] = edges(&cluster, "edge-ends-bans-by-clock", &["--max-staleness", "1h"]).await;
    let eve = query("plan", "eve");
    // Begins again with more time, if the node has not stopped before the expiration.
    for seconds in [4, 15, 60] {
        let end = jiff::Timestamp::now() + Duration::from_secs(seconds);
        let timed = ["document:plan#banned@user:eve", TUPLE].map(|it| format!("{it}[expiration:{end}]"));
        let marker = format!("document:{seconds}#viewer@user:tom");
        must(&cluster, &["relationship", "touch", &timed[0], &timed[1], "document:plan#viewer@user:eve", &marker])
            .await;
        for edge in [&edge, &mutant] {
            comes_to(edge, &query(&seconds.to_string(), "tom"), Ok(true)).await;
        }
        cluster.nodes[0].kill();
        if jiff::Timestamp::now() < end {
            break;
        }
        cluster.nodes[0].start().await;
        cluster.leader().await;
    }
    let is_lifted = async || (mutant.allows(&eve).await == Ok(true)).then_some(()).ok_or("not yet");
    eventually("the mutant ends the ban", 3 * SETTLE_LIMIT, is_lifted).await;
    assert_eq!((edge.allows(&eve).await, edge.allows(QUERY).await), (Ok(false), Ok(false)));
    assert_eq!((listed(&edge.client, "eve").await, listed(&edge.client, "plan").await), Default::default());

    // The ban was not renewed.
    cluster.nodes[0].start().await;
    comes_to(&edge, &eve, Ok(true)).await;
}
