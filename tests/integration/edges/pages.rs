//! Tests the pagination of lookups at an edge (a sidecar with a partial replica).

use super::process::Edge;
use crate::harness::wire::authzed::{Cursor, LookupResourcesRequest, LookupSubjectsRequest};
use crate::harness::{Client, Cluster, check_item, touch};

/// One document that tom can view, and the cursor after it.
async fn page(client: &Client, optional_cursor: Option<Cursor>) -> (String, Option<Cursor>) {
    let request = LookupResourcesRequest {
        resource_object_type: "document".to_owned(),
        permission: "view".to_owned(),
        subject: check_item(super::QUERY).subject,
        optional_limit: 1,
        optional_cursor,
        ..LookupResourcesRequest::default()
    };
    let mut found = client.permissions.clone().lookup_resources(request).await.expect("a page").into_inner();
    let found = found.message().await.expect("no error").expect("a document");
    (found.resource_object_id, found.after_result_cursor)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_continues_its_own_lists_and_those_of_a_node() {
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    node.write(["a", "b", "c"].map(|id| touch(&format!("document:{id}#viewer@user:tom")))).await.expect("valid");
    let edge = Edge::start(&cluster).await;
    for first in [&edge.client, &node] {
        let (a, cursor) = page(first, None).await;
        let (b, cursor) = page(&edge.client, cursor).await;
        let (c, _) = page(&edge.client, cursor).await;
        assert_eq!([a, b, c], ["a", "b", "c"]);
    }
}

/// One person who can view the document `a`, and the cursor after them.
async fn person(client: &Client, optional_cursor: Option<Cursor>) -> Option<(String, Option<Cursor>)> {
    let request = LookupSubjectsRequest {
        resource: check_item("document:a#view@user:tom").resource,
        permission: "view".to_owned(),
        subject_object_type: "user".to_owned(),
        optional_concrete_limit: 1,
        optional_cursor,
        ..LookupSubjectsRequest::default()
    };
    let mut page = client.permissions.clone().lookup_subjects(request).await.expect("a page").into_inner();
    let found = page.message().await.expect("no error")?;
    assert!(page.message().await.expect("no error").is_none());
    Some((found.subject.expect("a subject").subject_object_id, found.after_result_cursor))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_gives_subjects_in_pages() {
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    node.write(["ann", "bob"].map(|id| touch(&format!("document:a#viewer@user:{id}")))).await.expect("valid");
    let edge = Edge::start(&cluster).await;
    for first in [&edge.client, &node] {
        let (a, cursor) = person(first, None).await.expect("one");
        let (b, cursor) = person(&edge.client, cursor).await.expect("another");
        assert_eq!([a, b], ["ann", "bob"]);
        assert_eq!(person(&edge.client, cursor).await, None);
    }
}
