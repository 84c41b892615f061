//! Tests every read call with every way to request freshness, at a node and at its edge (a sidecar with a partial
//! replica). No part of the requirement may be ignored: not in a restored cluster that has lost a revocation, not in a
//! cluster that refuses zookies of other clusters, and not on a node that is cut off from the quorum.

use std::fs;
use std::time::Duration;

use futures::future::join_all;
use quorate_consistency::Zookie;
use quorate_core::model::{Lineage, Revision};
use serde_json::{Value, json};
use tonic::{Code, Request, Status};

use crate::edges::process::Edge;
use crate::harness::wire::authzed::{
    CheckBulkPermissionsRequest, CheckPermissionRequest, Consistency, LookupResourcesRequest, LookupSubjectsRequest,
    ZedToken,
};
use crate::harness::{
    Client, Cluster, Fault, KEY, SCHEMA, SETTLE_LIMIT, Settings, at_least, binary, check_item, delete, eventually,
    exactly, exchange, fully, run_at, run_command, touch,
};

const GRANT: &str = "document:plan#viewer@user:tom";
const CHECK: &str = "document:plan#view@user:tom";

/// The consistency mode in a message.
#[derive(Debug, Clone, Copy)]
enum Mode<'a> {
    None,
    Full,
    AtLeast(&'a str),
    Exact(&'a str),
}

/// One way to ask for freshness: the mode in the message, and the headers.
type Freshness<'a> = (Mode<'a>, &'a [(&'static str, &'a str)]);

/// Where the message of a call has its mode.
#[derive(Clone, Copy, PartialEq)]
enum ModeField {
    None,
    Spicedb,
    Openfga,
}

/// A read over HTTP. A null body means GET.
struct Read {
    path: String,
    body: Value,
    field: ModeField,
    store: &'static str,
}

fn authzen_reads() -> Vec<Read> {
    let (user, document) = (json!({ "type": "user", "id": "tom" }), json!({ "type": "document", "id": "plan" }));
    let action = json!({ "name": "view" });
    let check = json!({ "subject": user, "action": action, "resource": document });
    [
        ("evaluation", check.clone()),
        ("evaluations", json!({ "evaluations": [check] })),
        ("search/resource", json!({ "subject": user, "action": action, "resource": { "type": "document" } })),
        ("search/subject", json!({ "subject": { "type": "user" }, "action": action, "resource": document })),
        ("search/action", json!({ "subject": user, "resource": document })),
    ]
    .map(|(path, body)| Read { path: format!("/access/v1/{path}"), body, field: ModeField::None, store: "default" })
    .into()
}

/// The reads of a node's JSON gateway. `store` and `model` are those of a store with OpenFGA's language.
fn node_reads(store: &str, model: &str) -> Vec<Read> {
    let resource = json!({ "objectType": "document", "objectId": "plan" });
    let subject = json!({ "object": { "objectType": "user", "objectId": "tom" } });
    let check = json!({ "resource": resource, "permission": "view", "subject": subject });
    let resources = json!({ "resourceObjectType": "document", "permission": "view", "subject": subject });
    let filter = json!({ "resourceType": "document", "optionalResourceId": "plan" });
    let with_mode = [
        ("/v1/permissions/check", check.clone()),
        ("/v1/permissions/checkbulk", json!({ "items": [check] })),
        ("/v1/permissions/expand", json!({ "resource": resource, "permission": "view" })),
        ("/v1/permissions/resources", resources.clone()),
        (
            "/v1/permissions/subjects",
            json!({ "resource": resource, "permission": "view", "subjectObjectType": "user" }),
        ),
        ("/v1/relationships/read", json!({ "relationshipFilter": filter })),
        ("/v1/relationships/exportbulk", json!({})),
        ("/v1/schema/reflectschema", json!({})),
        ("/v1/schema/diffschema", json!({ "comparisonSchema": SCHEMA })),
        ("/v1/schema/permissions/computable", json!({ "definitionName": "document", "relationName": "viewer" })),
        ("/v1/schema/permissions/dependent", json!({ "definitionName": "document", "permissionName": "view" })),
        ("/v1/experimental/relationships/bulkexport", json!({})),
        ("/v1/experimental/permissions/bulkcheckpermission", json!({ "items": [check] })),
        ("/v1/experimental/reflectschema", json!({})),
        ("/quorate/v1/permissions/filter", resources),
        ("/quorate/v1/relationships/log", json!({ "filter": filter })),
        ("/quorate/v1/relationships/deleted", json!({ "filter": filter })),
    ];
    let without_mode = [
        ("/v1/schema/read", json!({})),
        ("/quorate/v1/contentchangecheck", check),
        ("/quorate/v1/floors/get", json!({})),
        ("/quorate/v1/subjects/suspensions", json!({})),
        ("/quorate/v1/subjects/suspensions", json!({ "allStores": true })),
        ("/quorate/v1/points/list", json!({})),
        ("/quorate/v1/stores/get", json!({})),
        ("/quorate/v1/stores/list", json!({})),
        ("/quorate/v1/schema/plan", json!({ "schema": SCHEMA })),
        ("/quorate/v1/schema/versions/list", json!({})),
        ("/quorate/v1/sources/list", json!({})),
        ("/stores", Value::Null),
    ];
    let tuple = json!({ "user": "user:tom", "relation": "viewer", "object": "doc:1" });
    let objects = json!({ "type": "doc", "relation": "viewer", "user": "user:tom" });
    let users =
        json!({ "object": { "type": "doc", "id": "1" }, "relation": "viewer", "user_filters": [{ "type": "user" }] });
    let of_openfga = [
        ("/check".to_owned(), json!({ "tuple_key": tuple })),
        ("/batch-check".to_owned(), json!({ "checks": [{ "tuple_key": tuple, "correlation_id": "1" }] })),
        ("/expand".to_owned(), json!({ "tuple_key": { "relation": "viewer", "object": "doc:1" } })),
        ("/list-objects".to_owned(), objects.clone()),
        ("/streamed-list-objects".to_owned(), objects),
        ("/list-users".to_owned(), users),
        ("/read".to_owned(), json!({})),
        (String::new(), Value::Null),
        ("/changes".to_owned(), Value::Null),
        ("/authorization-models".to_owned(), Value::Null),
        (format!("/authorization-models/{model}"), Value::Null),
        (format!("/assertions/{model}"), Value::Null),
    ];
    let read = |path: &str, body, field| Read { path: path.to_owned(), body, field, store: "default" };
    let mut reads = authzen_reads();
    reads.extend(with_mode.map(|(path, body)| read(path, body, ModeField::Spicedb)));
    reads.extend(without_mode.map(|(path, body)| read(path, body, ModeField::None)));
    reads.extend(of_openfga.map(|(path, body)| {
        let field = if body.is_null() { ModeField::None } else { ModeField::Openfga };
        read(&format!("/stores/{store}{path}"), body, field)
    }));
    reads.push(Read { store: "wiki", ..read("/quorate/v1/stores/get", json!({}), ModeField::None) });
    reads
}

/// The text of a successful answer, or else of the error.
type Outcome = Result<String, String>;

async fn http(address: &str, path: &str, headers: &str, body: &Value) -> Outcome {
    let (method, body) = if body.is_null() { ("GET", String::new()) } else { ("POST", body.to_string()) };
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: here\r\nconnection: close\r\nauthorization: Bearer {KEY}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    let answer = exchange(address, request.as_bytes()).await.expect("the server answers");
    // AuthZEN reports the failure of several evaluations beside each denial.
    if answer.starts_with("HTTP/1.1 20") && !answer.contains("\"error\"") { Ok(answer) } else { Err(answer) }
}

/// `None` if the message of the read cannot express the mode.
async fn send(address: &str, read: &Read, (mode, headers): Freshness<'_>) -> Option<(String, Outcome)> {
    let mut body = read.body.clone();
    let consistency = match (read.field, mode) {
        (ModeField::None | ModeField::Spicedb, Mode::None) => None,
        (ModeField::Spicedb, Mode::Full) => Some(json!({ "fullyConsistent": true })),
        (ModeField::Spicedb, Mode::AtLeast(token)) => Some(json!({ "atLeastAsFresh": { "token": token } })),
        (ModeField::Spicedb, Mode::Exact(token)) => Some(json!({ "atExactSnapshot": { "token": token } })),
        (ModeField::Openfga, Mode::None) => Some(json!("MINIMIZE_LATENCY")),
        (ModeField::Openfga, Mode::Full) => Some(json!("HIGHER_CONSISTENCY")),
        (ModeField::None | ModeField::Openfga, _) => return None,
    };
    if let Some(consistency) = consistency {
        body["consistency"] = consistency;
    }
    let all = headers.iter().copied().chain([("quorate-store", read.store)]);
    let headers: String = all.map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    Some((format!("{address}{} in {}", read.path, read.store), http(address, &read.path, &headers, &body).await))
}

fn request<T>(message: T, headers: &[(&'static str, &str)]) -> Request<T> {
    let mut request = Request::new(message);
    for (name, value) in headers {
        request.metadata_mut().insert(*name, value.parse().expect("plain text"));
    }
    request
}

/// The four gRPC queries of an edge.
async fn edge_queries(edge: &Client, (mode, headers): Freshness<'_>) -> Vec<(String, Outcome)> {
    let token = |token: &str| ZedToken { token: token.to_owned() };
    let consistency: Option<Consistency> = match mode {
        Mode::None => None,
        Mode::Full => fully(),
        Mode::AtLeast(text) => at_least(&token(text)),
        Mode::Exact(text) => exactly(&token(text)),
    };
    let item = check_item(CHECK);
    let check = CheckPermissionRequest {
        consistency: consistency.clone(),
        resource: item.resource.clone(),
        permission: item.permission.clone(),
        subject: item.subject.clone(),
        ..Default::default()
    };
    let resources = LookupResourcesRequest {
        consistency: consistency.clone(),
        resource_object_type: "document".to_owned(),
        permission: item.permission.clone(),
        subject: item.subject.clone(),
        ..Default::default()
    };
    let subjects = LookupSubjectsRequest {
        consistency: consistency.clone(),
        resource: item.resource.clone(),
        permission: item.permission.clone(),
        subject_object_type: "user".to_owned(),
        ..Default::default()
    };
    let bulk = CheckBulkPermissionsRequest { consistency, items: vec![item], ..Default::default() };
    let client = || edge.permissions.clone();
    let (mut one, mut two, mut three, mut four) = (client(), client(), client(), client());
    let answers = tokio::join!(
        one.check_permission(request(check, headers)),
        two.check_bulk_permissions(request(bulk, headers)),
        three.lookup_resources(request(resources, headers)),
        four.lookup_subjects(request(subjects, headers)),
    );
    let outcome = |name: &str, failure: Option<Status>| {
        (format!("{name} at the edge"), failure.map_or(Ok(String::new()), |status| Err(status.message().to_owned())))
    };
    vec![
        outcome("check", answers.0.err()),
        outcome("bulk check", answers.1.err()),
        outcome("resources", answers.2.err()),
        outcome("subjects", answers.3.err()),
    ]
}

/// A node and its edge.
struct Servers {
    gateway: String,
    reads: Vec<Read>,
    edge: Edge,
}

impl Servers {
    /// Sends every read with each kind of freshness, and fails with all outcomes that are not right.
    async fn expect(&self, kinds: &[Freshness<'_>], is_right: impl Fn(&Outcome) -> bool) {
        let (authzen, edge) = (authzen_reads(), Client::new(&self.edge.address));
        let mut wrong = Vec::new();
        for &kind in kinds {
            let at_node = self.reads.iter().map(|read| send(&self.gateway, read, kind));
            let at_edge = authzen.iter().map(|read| send(&self.edge.address, read, kind));
            let (over_http, over_grpc) = tokio::join!(join_all(at_node.chain(at_edge)), edge_queries(&edge, kind));
            let outcomes = over_http.into_iter().flatten().chain(over_grpc).filter(|(_, outcome)| !is_right(outcome));
            wrong.extend(outcomes.map(|(name, outcome)| format!("{name} with {kind:?}: {outcome:?}")));
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}

fn field(answer: Outcome, name: &str) -> String {
    let answer = answer.expect("a valid request");
    let (from, to) = answer.find('{').zip(answer.rfind('}')).expect("JSON");
    serde_json::from_str::<Value>(&answer[from..=to]).expect("JSON")[name].as_str().expect("a string").to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_read_drops_a_part_of_the_freshness_that_it_asks_for() {
    let flags = vec!["--foreign-zookies=refuse".to_owned()];
    let mut cluster = Cluster::form_with(2, Settings { gateway: true, flags, ..Settings::default() }).await;
    let gateway = cluster.nodes[0].gateway_address();
    let store = field(http(&gateway, "/stores", "", &json!({ "name": "wiki" })).await, "id");
    let viewers = json!({
        "type": "doc",
        "relations": { "viewer": { "this": {} } },
        "metadata": { "relations": { "viewer": { "directly_related_user_types": [{ "type": "user" }] } } },
    });
    let model = json!({ "schema_version": "1.1", "type_definitions": [{ "type": "user" }, viewers] });
    let model = http(&gateway, &format!("/stores/{store}/authorization-models"), "", &model).await;
    let model = field(model, "authorization_model_id");
    let kept = cluster.client(0).write([touch(GRANT)]).await.expect("valid").token;

    // The restore loses the revocation.
    let backup = tempfile::tempdir().expect("a directory");
    let location = backup.path().join("backup").display().to_string();
    let created = run_at(&cluster, 0, &["backup", "create", "--to", &location]).await;
    assert_eq!(created.code, Some(0), "{created:?}");
    let lost = cluster.client(0).write([delete(GRANT)]).await.expect("valid").token;
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    fs::remove_dir_all(&cluster.nodes[0].data).expect("writable");
    let mut restore = binary();
    restore.args(["restore", "--open", "--from", &location, "--data-dir"]).arg(&cluster.nodes[0].data);
    let restored = run_command(restore, Duration::from_secs(60)).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");
    cluster.nodes[0].start().await;
    cluster.join_anew(1, 0).await;
    let mut newer = String::new();
    for number in 0..5 {
        newer = cluster
            .client(0)
            .write([touch(&format!("document:d{number}#viewer@user:ann"))])
            .await
            .expect("valid")
            .token;
    }
    let edge = Edge::follow(&cluster.nodes[0].client_address, KEY, &["--client-key", KEY]).await;
    let servers = Servers { gateway: cluster.nodes[0].gateway_address(), reads: node_reads(&store, &model), edge };

    const FULL: (&str, &str) = ("quorate-consistency", "full");
    const ZOOKIE: &str = "quorate-zookie";
    let future =
        Zookie::decode(&newer).map(|it| Zookie { revision: Revision::new(1 << 40), ..it }).expect("valid").encode();
    // Its index exists here, and the edge has reached it.
    let foreign = Zookie { lineage: Lineage(7), ..Zookie::decode(&newer).expect("valid") };
    let (foreign, of_spicedb) = (foreign.encode(), "GhUKEzE2OTM1NDA5NDAzNzMwNDU3Mjc=".to_owned());
    // `kept` is of the cluster that this one was restored from, and so not foreign.
    for (zookie, refusal) in [
        (&kept, None),
        (&lost, Some("that state is lost")),
        (&future, Some("has only reached")),
        (&foreign, Some("a zookie of another cluster")),
        (&of_spicedb, Some("a zookie of another cluster")),
    ] {
        let (zookie, list) = (zookie.as_str(), format!("{newer},{zookie}"));
        let kinds: [Freshness<'_>; 9] = [
            (Mode::AtLeast(zookie), &[]),
            (Mode::AtLeast(&list), &[]),
            (Mode::AtLeast(zookie), &[FULL]),
            (Mode::AtLeast(zookie), &[(ZOOKIE, &newer)]),
            (Mode::AtLeast(&newer), &[(ZOOKIE, zookie)]),
            (Mode::Full, &[(ZOOKIE, zookie)]),
            (Mode::None, &[(ZOOKIE, zookie)]),
            (Mode::None, &[(ZOOKIE, &list)]),
            (Mode::None, &[FULL, (ZOOKIE, &list)]),
        ];
        let is_right = |outcome: &Outcome| match refusal {
            None => outcome.is_ok(),
            Some(cause) => outcome.as_ref().is_err_and(|error| error.contains(cause)),
        };
        servers.expect(&kinds, is_right).await;
    }
    let exact: [Freshness<'_>; 3] = [
        (Mode::Exact(&newer), &[(ZOOKIE, &lost)]),
        (Mode::Exact(&kept), &[(ZOOKIE, &newer)]),
        (Mode::Exact(&kept), &[FULL, (ZOOKIE, &newer)]),
    ];
    servers.expect(&exact, Result::is_err).await;

    // Without the second voter, the node can confirm nothing.
    cluster.nodes[1].inflict(Fault::Pause);
    const SOON: (&str, &str) = ("grpc-timeout", "300m");
    eventually("the node is cut off", SETTLE_LIMIT, async || {
        let item = check_item(CHECK);
        let (resource, permission, subject) = (item.resource, item.permission, item.subject);
        let check =
            CheckPermissionRequest { consistency: fully(), resource, permission, subject, ..Default::default() };
        let answer = cluster.client(0).permissions.check_permission(request(check, &[SOON])).await;
        answer.err().filter(|status| status.code() != Code::InvalidArgument).ok_or("it answers")
    })
    .await;
    let unmet: [Freshness<'_>; 7] = [
        (Mode::Full, &[SOON]),
        (Mode::AtLeast(&future), &[SOON]),
        (Mode::None, &[SOON, FULL]),
        (Mode::None, &[SOON, (ZOOKIE, &future)]),
        (Mode::None, &[SOON, ("quorate-max-staleness", "1ms")]),
        (Mode::None, &[SOON, ("quorate-max-staleness", "1ms"), ("quorate-local-only", "true")]),
        (Mode::None, &[SOON, ("quorate-max-lag", "0")]),
    ];
    servers.expect(&unmet, Result::is_err).await;
}
