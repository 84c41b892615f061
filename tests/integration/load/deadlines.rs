//! Tests request deadlines: a node that cannot answer in time returns its own error before the client's deadline
//! passes, on the leader, a follower and a learner.

use std::time::Duration;

use tonic::{Code, Request, Status};

use crate::harness::wire::authzed::{
    CheckPermissionRequest, Consistency, LookupResourcesRequest, WriteRelationshipsRequest,
};
use crate::harness::wire::cluster::ContentChangeCheckRequest;
use crate::harness::{Cluster, Fault, SETTLE_LIMIT, check_item, eventually, fully, minimize, reason_of, touch, within};

const CHECK: &str = "document:plan#view@user:tom";
const TUPLE: &str = "document:plan#viewer@user:tom";
/// Much less than a node allows by itself.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// What a busy machine may add.
const SLACK: Duration = Duration::from_secs(2);
/// A node answers a tenth of a second before its client gives up, which a busy machine may take away now and then, and no node
/// that heeds the time always.
const ATTEMPTS: usize = 3;

fn timed<T>(message: T, metadata: Option<(&'static str, &'static str)>) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(TIMEOUT);
    if let Some((name, value)) = metadata {
        request.metadata_mut().insert(name, value.parse().expect("plain text"));
    }
    request
}

fn check(consistency: Option<Consistency>) -> CheckPermissionRequest {
    let item = check_item(CHECK);
    CheckPermissionRequest {
        consistency,
        resource: item.resource,
        permission: item.permission,
        subject: item.subject,
        ..Default::default()
    }
}

/// All calls that need a majority, sent to one node: the name of each call, and its error.
async fn all_that_need_a_majority(cluster: &Cluster, node: usize) -> Vec<(&'static str, Option<Status>)> {
    let client = cluster.client(node);
    let mut permissions = client.permissions.clone();
    let mut consistency = client.consistency.clone();
    let mut failed = Vec::new();
    let asked = permissions.check_permission(timed(check(fully()), None)).await;
    failed.push(("a fully consistent check", asked.err()));
    let asked = permissions.check_permission(timed(check(minimize()), Some(("quorate-max-lag", "0")))).await;
    failed.push(("a check without lag", asked.err()));
    let asked = permissions.check_permission(timed(check(minimize()), Some(("quorate-max-staleness", "0ms")))).await;
    failed.push(("a check without staleness", asked.err()));
    let item = check_item(CHECK);
    let lookup = LookupResourcesRequest {
        consistency: fully(),
        resource_object_type: "document".to_owned(),
        permission: item.permission.clone(),
        subject: item.subject.clone(),
        ..Default::default()
    };
    let asked = match permissions.lookup_resources(timed(lookup, None)).await {
        Ok(response) => response.into_inner().message().await.err(),
        Err(status) => Some(status),
    };
    failed.push(("a fully consistent lookup", asked));
    let content = ContentChangeCheckRequest {
        resource: item.resource,
        permission: item.permission,
        subject: item.subject,
        context: None,
    };
    failed.push(("a content change check", consistency.content_change_check(timed(content, None)).await.err()));
    let write = WriteRelationshipsRequest { updates: vec![touch(TUPLE)], ..Default::default() };
    failed.push(("a write", permissions.write_relationships(timed(write, None)).await.err()));
    failed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_majority_returns_an_error_before_the_clients_deadline() {
    let mut cluster = Cluster::form(3).await;
    let learner = cluster.add_learner().await;
    cluster.client(0).write([touch(TUPLE)]).await.unwrap();
    for role in ["leader", "follower", "learner"] {
        let leader = cluster.leader().await;
        let asked = match role {
            "leader" => leader,
            "follower" => cluster.others(&[leader, learner])[0],
            _ => learner,
        };
        // The connection is there before the fault.
        cluster.client(asked).status().await.unwrap();
        for other in cluster.others(&[asked]) {
            cluster.nodes[other].inflict(Fault::Pause);
        }
        let mut failed = Vec::new();
        for _ in 0..ATTEMPTS {
            let all = all_that_need_a_majority(&cluster, asked);
            failed = within("all answers", 6 * (TIMEOUT + SLACK), all).await;
            if failed.iter().all(|(_, status)| status.as_ref().is_none_or(|status| reason_of(status).is_some())) {
                break;
            }
        }
        for other in cluster.others(&[asked]) {
            cluster.nodes[other].inflict(Fault::Resume);
        }
        for (call, status) in failed {
            let status = status.unwrap_or_else(|| panic!("{call} on the {role} was answered without a majority"));
            let told = matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded);
            // An error of the client's own transport has no reason: it means that the node was too late.
            assert!(told && reason_of(&status).is_some(), "{call} on the {role}: {status:?}");
        }
        let answered = async || cluster.client(asked).check(CHECK, fully()).await;
        assert!(eventually("the majority is back", SETTLE_LIMIT, answered).await.allowed);
    }
}
