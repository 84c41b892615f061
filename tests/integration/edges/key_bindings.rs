//! Tests that an edge (a sidecar) enforces the limits of API keys that are bound to object types and calls. The edge
//! answers from memory, or asks a node with its own key, so no node can enforce the client's limits.

use tonic::Code;

use super::process::Edge;
use crate::harness::http;
use crate::harness::wire::authzed::{CheckBulkPermissionsRequest, LookupResourcesRequest, LookupSubjectsRequest};
use crate::harness::{Client, Cluster, KEY, SETTLE_LIMIT, check_item, eventually, exchange, run, touch};
use crate::security::key_bindings::{authzen_requests, create};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_holds_its_clients_and_followers_to_their_types() {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("keys.toml");
    let docs = create(&file, "docs --scope read --only-type document").await;
    let groups = create(&file, "groups --scope read,edge --only-type group").await;
    let lists = create(&file, "lists --scope read --only-call LookupResources").await;
    let free = create(&file, "free --scope read").await;
    let cluster = Cluster::form(1).await;
    let stored = ["document:plan#viewer@group:eng#member", "group:eng#member@user:tom"];
    cluster.client(0).write(stored.map(touch)).await.expect("valid");
    let node = &cluster.nodes[0].client_address;
    let file = file.to_str().expect("plain");
    let edge = Edge::follow(node, KEY, &["--key-file", file]).await;

    // The edge holds documents, and passes queries about groups on.
    let document = "document:plan#view@user:tom";
    let group = "group:eng#member@user:tom";
    for (key, query, expected) in [
        (&docs, document, [true; 4]),
        (&docs, group, [false; 4]),
        (&groups, document, [false; 4]),
        (&groups, group, [true; 4]),
        (&lists, document, [false, false, true, false]),
    ] {
        let mut client = Client::with_key(&edge.address, Some(key));
        let item = check_item(query);
        let resources = LookupResourcesRequest {
            resource_object_type: item.resource.clone().expect("given").object_type,
            permission: item.permission.clone(),
            subject: item.subject.clone(),
            ..Default::default()
        };
        let subjects = LookupSubjectsRequest {
            resource: item.resource.clone(),
            permission: item.permission.clone(),
            subject_object_type: "user".to_owned(),
            ..Default::default()
        };
        let bulk = CheckBulkPermissionsRequest { items: vec![item], ..Default::default() };
        let answers = [
            client.check(query, None).await.map(drop),
            client.permissions.check_bulk_permissions(bulk).await.map(drop),
            client.permissions.lookup_resources(resources).await.map(drop),
            client.permissions.lookup_subjects(subjects).await.map(drop),
        ];
        let expected = expected.map(|may| if may { Ok(()) } else { Err(Code::PermissionDenied) });
        assert_eq!(answers.map(|answer| answer.map_err(|status| status.code())), expected, "{query}");
    }
    for (key, of_authzen, of_gateway) in [(&docs, 200, "HTTP/1.1 200 "), (&groups, 403, "HTTP/1.1 503 ")] {
        for (path, body) in authzen_requests("document") {
            let (code, text) = http(&edge.address, key, &path, &body);
            assert_eq!(code, of_authzen, "{path}: {text}");
        }
        let request = format!(
            "GET /auth HTTP/1.1\r\nhost: edge\r\nconnection: close\r\nquorate-key: {key}\r\nx-user: tom\r\n\
             x-original-method: GET\r\nx-original-uri: /documents/plan\r\n\r\n"
        );
        let answer = exchange(&edge.address, request.as_bytes()).await.expect("it answers");
        assert!(answer.starts_with(of_gateway), "{answer}");
    }
    for (key, shows_members) in [(&free, true), (&docs, false)] {
        let words = [
            "permission",
            "check",
            "document:plan",
            "view",
            "user:tom",
            "--explain",
            "--endpoint",
            &edge.address,
            "--key",
            key,
        ];
        let ran = run(&words, SETTLE_LIMIT).await;
        assert_eq!((ran.out.contains(stored[0]), ran.out.contains(stored[1])), (true, shows_members), "{ran:?}");

        // A client of SpiceDB gets a trace, which the edge makes from the typed proof if the key is bound.
        let items = vec![check_item(document)];
        let bulk = CheckBulkPermissionsRequest { items, with_tracing: true, ..Default::default() };
        let answer = Client::with_key(&edge.address, Some(key)).permissions.check_bulk_permissions(bulk).await;
        let trace = format!("{:?}", answer.expect("it may").into_inner());
        let shown = [stored[0], stored[1], "not shown to this key"].map(|text| trace.contains(text));
        assert_eq!(shown, [true, shows_members, !shows_members], "{trace}");
    }

    let listed =
        run(&["key", "list", file, "--endpoint", node, "--edge", &edge.address, "--key", &free], SETTLE_LIMIT).await;
    assert!(listed.out.contains("LAST USED") && !listed.out.contains("unknown"), "{listed:?}");
    assert!(listed.err.contains("since the cluster did not say"), "the node does not know this key: {listed:?}");

    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("rules.toml"), "").expect("writable");
    let follower = Edge::in_directory(directory, &edge.address, &groups, &[]).await;
    eventually("the follower is refused", SETTLE_LIMIT, async || {
        let log = follower.log();
        if log.contains("does not allow enforcement points to answer for document") { Ok(()) } else { Err(log) }
    })
    .await;
}
