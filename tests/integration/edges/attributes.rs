//! Tests attributes (stored values of objects) at an edge (a sidecar with a partial replica). The edge decides as a
//! node does, and uses a new value as soon as its write is reported as enforced.

use std::collections::BTreeSet;

use super::enforce;
use super::process::Edge;
use crate::harness::wire::authzed::LookupSubjectsRequest;
use crate::harness::{Cluster, KEY, SETTLE_LIMIT, check_item, fully, run, touch};
use crate::schemas::attributes::SCHEMA;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_follows_the_values_of_subjects_and_objects() {
    const QUERY: &str = "document:a#view@user:ann";
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    node.write_schema(&SCHEMA.replace(" & same(subject.unit, unit)", "")).await.expect("valid");
    node.write([touch("document:a#viewer@user:*"), touch("document:a#level@int:2")]).await.expect("valid");
    let edge = Edge::start(&cluster).await;
    for (written, allowed) in [
        ("user:ann#clearance@int:2", true),
        ("user:ann#clearance@int:1", false),
        ("document:a#public@bool:true", true),
        ("document:a#public@bool:false", false),
        ("document:a#level@int:1", true),
    ] {
        enforce(&node, touch(written)).await;
        assert_eq!(edge.allows(QUERY).await, Ok(allowed), "after {written}");
        assert_eq!(node.check(QUERY, fully()).await.expect("an answer").allowed, allowed);
    }
    // Only a node can name everybody with a clearance.
    let request = LookupSubjectsRequest {
        resource: check_item(QUERY).resource,
        permission: "view".to_owned(),
        subject_object_type: "user".to_owned(),
        ..Default::default()
    };
    let mut found = edge.client.permissions.clone().lookup_subjects(request).await.expect("it begins").into_inner();
    let first = found.message().await.expect("it goes on").and_then(|found| found.subject);
    assert_eq!(first.map(|subject| subject.subject_object_id).as_deref(), Some("ann"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookups_use_set_attributes_and_warn_when_they_cover_only_known_objects() {
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    let schema = r#"use attributes
        caveat among(one string, all list<string>) { one in all }
        definition user { attribute teams: set<string>; attribute admin: bool }
        definition document {
            relation viewer: user
            attribute team: string
            attribute labels: set<string> = []
            permission read = among(team, subject.teams)
            permission audit = among(team, context.teams)
            permission browse = among("private", labels)
            permission view = viewer - among("private", labels)
            permission manage = viewer + subject.admin
        }"#;
    node.write_schema(schema).await.expect("valid");
    let tuples = "user:ann#teams@string:heart user:ann#teams@string:lung user:ann#admin@bool:true \
        document:a#team@string:heart document:b#team@string:lung document:c#team@string:skin \
        document:a#viewer@user:ann document:b#viewer@user:ann document:b#labels@string:private";
    let zookie = node.write(tuples.split(' ').map(touch)).await.expect("valid").token;
    let edge = Edge::start(&cluster).await;
    for (endpoint, key) in [(&cluster.nodes[0].client_address, KEY), (&edge.address, "asks")] {
        for (permission, expected, is_of_known_objects) in [
            ("read", "a b", false),
            ("audit", "c", false),
            ("browse", "b", false),
            ("view", "a", false),
            ("manage", "a b c", true),
        ] {
            let command = format!(
                r#"permission lookup-resources document {permission} user:ann --context {{"teams":["skin"]}} --zookie {zookie} --endpoint {endpoint} --key {key}"#
            );
            let ran = run(&Vec::from_iter(command.split(' ')), SETTLE_LIMIT).await;
            let found: BTreeSet<_> = ran.out.lines().filter_map(|line| line.strip_prefix("document:")).collect();
            assert_eq!((ran.code, found), (Some(0), expected.split(' ').collect()), "{command}: {ran:?}");
            assert_eq!(ran.err.contains("cannot be named"), is_of_known_objects, "{command}: {ran:?}");
        }
    }
}
