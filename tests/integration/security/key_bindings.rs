//! Tests API keys that are bound to object types, stores and calls. The same requests are sent about an allowed type
//! and about another one, in every protocol. Also tests the output of `key list` for such keys.

use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::Code;

use crate::harness::wire::authzed::WatchRequest;
use crate::harness::wire::cluster::row_change::Change;
use crate::harness::wire::cluster::{
    IngestRequest, ListSourcesRequest, OpenSourceRequest, ReadSourceRowsRequest, RegisterSourceRequest,
    RemoveSourceRequest, RowChange, RowGives, SourceRelation,
};
use crate::harness::{
    Client, Cluster, KEY, SETTLE_LIMIT, Settings, filter, fully, http, relationship, run, run_at, touch,
};

const SCHEMA: &str = "
definition user {}
definition group { relation member: user }
definition folder { relation viewer: user }
definition document {
    relation parent: folder
    relation viewer: user | group#member
    permission view = viewer + parent->viewer
}
definition payment {
    relation viewer: user | group#member
    permission view = viewer
}";

/// Adds a key with these flags to the file, and returns it.
pub(crate) async fn create(file: &Path, flags: &str) -> String {
    let words = ["key", "create", "--append-to", file.to_str().unwrap()].into_iter().chain(flags.split(' '));
    let ran = run(&words.collect::<Vec<_>>(), SETTLE_LIMIT).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran.out.trim().to_owned()
}

/// The requests of AuthZEN about objects of a type.
pub(crate) fn authzen_requests(of: &str) -> Vec<(String, Value)> {
    let query = |of: &str| json!({ "subject": { "type": "user", "id": "tom" }, "action": { "name": "view" }, "resource": { "type": of, "id": "a" } });
    let paths = ["evaluation", "search/subject", "search/resource", "search/action"];
    let mut all: Vec<_> = paths.iter().map(|path| (format!("/access/v1/{path}"), query(of))).collect();
    all.push(("/access/v1/evaluations".to_owned(), json!({ "evaluations": [query("document"), query(of)] })));
    all
}

/// Requests of SpiceDB's protocol and of our own about objects of a type. Lists have a document first.
fn authzed_requests(of: &str) -> Vec<(String, Value)> {
    let object = |of: &str| json!({ "objectType": of, "objectId": "a" });
    let user = |id: &str| json!({ "object": { "objectType": "user", "objectId": id } });
    let tuple = |of: &str, id: &str| json!({ "resource": object(of), "relation": "viewer", "subject": user(id) });
    let touch = |of: &str| json!({ "operation": "OPERATION_TOUCH", "relationship": tuple(of, "new") });
    let own_update = json!({ "operation": "OPERATION_TOUCH", "relationship": tuple("document", "first") });
    let check = |of: &str| json!({ "resource": object(of), "permission": "view", "subject": user("tom") });
    let nothing = |of: &str| json!({ "resourceType": of, "optionalResourceId": "none" });
    let absent = json!([{ "operation": "OPERATION_MUST_NOT_MATCH", "filter": nothing(of) }]);
    let all = [
        ("permissions/check", check(of)),
        ("permissions/checkbulk", json!({ "items": [check("document"), check(of)] })),
        ("experimental/permissions/bulkcheckpermission", json!({ "items": [check("document"), check(of)] })),
        ("permissions/expand", json!({ "resource": object(of), "permission": "view" })),
        ("permissions/resources", json!({ "resourceObjectType": of, "permission": "view", "subject": user("tom") })),
        ("permissions/subjects", json!({ "resource": object(of), "permission": "view", "subjectObjectType": "user" })),
        ("relationships/read", json!({ "relationshipFilter": { "resourceType": of } })),
        ("relationships/exportbulk", json!({ "optionalRelationshipFilter": { "resourceType": of } })),
        ("experimental/relationships/bulkexport", json!({ "optionalRelationshipFilter": { "resourceType": of } })),
        ("relationships/write", json!({ "updates": [own_update, touch(of)] })),
        ("relationships/write", json!({ "updates": [touch("document")], "optionalPreconditions": absent })),
        ("relationships/delete", json!({ "relationshipFilter": nothing(of) })),
        ("relationships/delete", json!({ "relationshipFilter": nothing("document"), "optionalPreconditions": absent })),
        ("relationships/importbulk", json!({ "relationships": [tuple(of, "imported")] })),
        ("experimental/relationships/bulkimport", json!({ "relationships": [tuple(of, "earlier")] })),
    ];
    let own = ("/quorate/v1/contentchangecheck".to_owned(), check(of));
    all.into_iter().map(|(path, body)| (format!("/v1/{path}"), body)).chain([own]).collect()
}

/// Requests of OpenFGA's protocol about objects of a type.
fn openfga_requests(store: &str, of: &str) -> Vec<(String, Value)> {
    let tuple = |of: &str| json!({ "object": format!("{of}:a"), "relation": "viewer", "user": "user:tom" });
    let item = |id: &str, of: &str| json!({ "correlation_id": id, "tuple_key": tuple(of) });
    let objects = json!({ "type": of, "relation": "viewer", "user": "user:tom" });
    let users =
        json!({ "object": { "type": of, "id": "a" }, "relation": "viewer", "user_filters": [{ "type": "user" }] });
    let changes = format!("changes?type={of}");
    let all = [
        ("write", json!({ "writes": { "tuple_keys": [tuple(of)] } })),
        ("check", json!({ "tuple_key": tuple(of) })),
        ("batch-check", json!({ "checks": [item("1", "document"), item("2", of)] })),
        ("expand", json!({ "tuple_key": { "object": format!("{of}:a"), "relation": "viewer" } })),
        ("list-objects", objects.clone()),
        ("streamed-list-objects", objects),
        ("list-users", users),
        ("read", json!({ "tuple_key": { "object": format!("{of}:a") } })),
        (changes.as_str(), Value::Null),
        ("write", json!({ "deletes": { "tuple_keys": [tuple(of)] } })),
    ];
    all.into_iter().map(|(path, body)| (format!("/stores/{store}/{path}"), body)).collect()
}

async fn cluster_with(file: &Path, size: usize) -> Cluster {
    let flags = vec!["--key-file".to_owned(), file.display().to_string()];
    let cluster = Cluster::form_with(size, Settings { gateway: true, flags, ..Settings::default() }).await;
    cluster.client(0).write_schema(SCHEMA).await.expect("valid");
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_in_steps_that_exceeds_its_key_deletes_nothing() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("keys.toml");
    let docs = create(&file, "docs --scope read,write --only-type write=document").await;
    let cluster = cluster_with(&file, 1).await;
    let with_bans = SCHEMA.replace("= viewer + parent->viewer", "= viewer - banned\n relation banned: user");
    cluster.client(0).write_schema(&with_bans).await.expect("valid");
    for part in 0..2 {
        let grants = (0..1_000).map(|n| touch(&format!("document:d{part}-{n}#viewer@user:tom")));
        cluster.client(0).write(grants).await.expect("valid");
    }
    cluster.client(0).write([touch("payment:a#viewer@user:tom")]).await.expect("valid");
    let delete = async |flags: &str| {
        let node = &cluster.nodes[0].client_address;
        let line = format!("relationship delete {flags} --in-steps --yes --endpoint {node} --key {docs}");
        let ran = run(&line.split(' ').collect::<Vec<_>>(), SETTLE_LIMIT).await;
        (ran.code, cluster.client(0).read(filter("document"), fully()).await.expect("it answers").0.len())
    };
    assert_eq!(delete("--subject-type user --subject-id tom").await, (Some(1), 2_000));
    assert_eq!(delete("--resource-type document").await, (Some(0), 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_for_documents_neither_grants_nor_reads_payments_in_any_protocol() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("keys.toml");
    let docs = create(&file, "docs --scope read,write,schema,admin,suspend,audit --only-type document").await;
    // An entry of 1.7.0, whose `types` limit only the scope edge.
    let earlier = create(&file, "earlier --scope edge,read").await;
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + "types = [\"document\"]\n").unwrap();
    let narrow =
        create(&file, "narrow --scope read,write --only-call read=CheckPermission --only-store write=acme").await;
    let cluster = cluster_with(&file, 1).await;
    let node = &cluster.nodes[0].client_address;
    let gateway = cluster.nodes[0].gateway_address();
    let stored = [
        "document:a#parent@folder:f",
        "document:a#viewer@group:eng#member",
        "folder:f#viewer@user:hidden",
        "group:eng#member@user:tom",
        "payment:a#viewer@user:tom",
    ];
    cluster.client(0).write(stored.map(touch)).await.expect("valid");
    let created: Value = serde_json::from_str(&http(&gateway, KEY, "/stores", &json!({ "name": "fga" })).1).unwrap();
    let store = created["id"].as_str().unwrap();
    let viewer = json!({ "relations": { "viewer": { "directly_related_user_types": [{ "type": "user" }] } } });
    let of_type = |name| json!({ "type": name, "relations": { "viewer": { "this": {} } }, "metadata": viewer });
    let types = json!([{ "type": "user" }, of_type("document"), of_type("payment")]);
    let model = json!({ "schema_version": "1.1", "type_definitions": types });
    assert_eq!(http(&gateway, KEY, &format!("/stores/{store}/authorization-models"), &model).0, 201);

    // OpenFGA answers `forbidden` with 401.
    let forbidden = |path: &str| if path.starts_with("/stores/") { 401 } else { 403 };
    for of in ["document", "payment"] {
        for (path, body) in [authzed_requests(of), authzen_requests(of), openfga_requests(store, of)].concat() {
            let (code, text) = http(&gateway, &docs, &path, &body);
            assert_eq!(code, if of == "document" { 200 } else { forbidden(&path) }, "{path} {body}: {text}");
            assert!(code == 200 || text.contains("only for document, but this request is about payment"), "{text}");
        }
    }
    let of_tom = json!({ "optionalSubjectFilter": { "subjectType": "user", "optionalSubjectId": "tom" } });
    for (path, body) in [
        ("/v1/relationships/read", json!({ "relationshipFilter": of_tom })),
        ("/v1/relationships/delete", json!({ "relationshipFilter": of_tom })),
        ("/v1/relationships/exportbulk", json!({})),
        ("/v1/watch", json!({})),
        ("/v1/watch", json!({ "optionalObjectTypes": ["document", "payment"] })),
        ("/v1/watch", json!({ "optionalRelationshipFilters": [{ "resourceType": "document" }, of_tom] })),
        ("/v1/schema/write", json!({ "schema": SCHEMA })),
        (&format!("/stores/{store}/read"), json!({})),
        (&format!("/stores/{store}/changes"), Value::Null),
    ] {
        let (code, text) = http(&gateway, &docs, path, &body);
        assert!(code == forbidden(path) && text.contains("only for document"), "{path} {body}: {code} {text}");
    }
    let payments = cluster.client(0).read(filter("payment"), fully()).await.expect("it may").0;
    assert_eq!(payments, ["payment:a#viewer@user:tom"]);

    // Explanations and trees end where the relationships of other types begin.
    let with = async |key: &str, words: &str| {
        let words: Vec<&str> = words.split(' ').chain(["--endpoint", node, "--key", key]).collect();
        run(&words, SETTLE_LIMIT).await
    };
    for (words, own, foreign) in [
        (
            "permission check document:a view user:tom --explain",
            "document:a#viewer@group:eng#member",
            "member@user:tom",
        ),
        ("permission expand document:a view", "folder:f#viewer", "user:hidden"),
    ] {
        let all = with(KEY, words).await;
        let part = with(&docs, words).await;
        assert!(all.out.contains(foreign), "{all:?}");
        assert!(part.code == Some(0) && part.out.contains(own) && !part.out.contains(foreign), "{part:?}");
    }
    // Both forms of a proof are redacted. Only a request that asks for the typed one gets it.
    let query = json!({
        "resource": { "objectType": "document", "objectId": "a" },
        "permission": "view",
        "subject": { "object": { "objectType": "user", "objectId": "tom" } },
        "withTracing": true,
    });
    let (_, trace) = http(&gateway, &docs, "/v1/permissions/check", &query);
    assert!(trace.contains("#member at ") && trace.contains("; not shown to this key"), "{trace}");
    assert!(!trace.contains("member@user:tom") && !trace.contains("quorate.v1.Explanation"), "{trace}");
    let answer = ureq::post(format!("http://{gateway}/v1/permissions/check"))
        .header("authorization", format!("Bearer {docs}"))
        .header("content-type", "application/json")
        .header("grpc-metadata-x-quorate-proof", "json")
        .send(query.to_string());
    let typed = answer.expect("it answers").body_mut().read_to_string().expect("text");
    let typed: Value = serde_json::from_str(&typed).expect("JSON");
    let carrier = &typed["debugTrace"]["check"];
    let explanation: Value = serde_json::from_str(carrier["source"].as_str().expect("a text")).expect("JSON");
    let group = &explanation["root"]["steps"][0]["proof"]["steps"][0]["proof"];
    assert_eq!((&group["verdict"], &group["redacted"]), (&json!("VERDICT_TRUE"), &json!(true)), "{typed}");
    assert!(group["steps"] == json!([]) && carrier["subProblems"].is_null(), "{typed}");
    for words in ["subject suspend TYPE:a --reason test", "subject resume TYPE:a", "relationship log TYPE:a"] {
        let allowed = with(&docs, &words.replace("TYPE", "document")).await;
        let refused = with(&docs, &words.replace("TYPE", "payment")).await;
        assert!(
            allowed.code == Some(0) && refused.err.contains("this request is about payment"),
            "{allowed:?} {refused:?}"
        );
    }
    let bound = Client::with_key(node, Some(&docs));
    let documents = WatchRequest { optional_object_types: vec!["document".to_owned()], ..WatchRequest::default() };
    let mut changes = bound.watches.clone().watch(documents).await.expect("its own type").into_inner();
    cluster.client(0).write(["payment:b#viewer@user:ada", "document:b#viewer@user:ada"].map(touch)).await.unwrap();
    let updates = changes.message().await.unwrap().expect("a change").updates;
    assert_eq!(updates, [touch("document:b#viewer@user:ada")]);
    assert_eq!(bound.snapshot().await.expect_err("it is about all types").code(), Code::PermissionDenied);

    let earlier = Client::with_key(node, Some(&earlier));
    let narrow = Client::with_key(node, Some(&narrow));
    for client in [&earlier, &narrow] {
        assert!(client.check("payment:a#view@user:tom", fully()).await.expect("it may check every type").allowed);
    }
    let refused = narrow.read(filter("document"), fully()).await.expect_err("another call");
    assert!(refused.message().contains("only for the calls CheckPermission"), "{refused:?}");
    let refused = narrow.write([touch("document:c#viewer@user:ada")]).await.expect_err("it writes in its own store");
    assert!(refused.message().contains("there is no store acme"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connectors_key_reaches_only_sources_of_its_types() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("keys.toml");
    let key = create(&file, "crm --scope connect,schema,read --only-type document").await;
    let cluster = cluster_with(&file, 1).await;
    let mut bound = Client::with_key(&cluster.nodes[0].client_address, Some(&key)).connectors;
    let viewer = |of: &str| vec![SourceRelation { object_type: of.into(), relation: "viewer".into() }];
    let register = |source: &str, of: &str| RegisterSourceRequest { source: source.into(), relations: viewer(of) };
    cluster.client(0).connectors.register_source(register("bank", "payment")).await.expect("it may");
    bound.register_source(register("crm", "document")).await.expect("its own type");
    let open = |source: &str, of: &str| OpenSourceRequest {
        source: source.into(),
        holder: "one".into(),
        relations: viewer(of),
        ..Default::default()
    };
    bound.open_source(open("crm", "document")).await.expect("its own type");
    let gives = Change::Gives(RowGives {
        relationships: vec![relationship("payment:a#viewer@user:eve")],
        ..Default::default()
    });
    let changes = vec![RowChange { table: "t".into(), key: "1".into(), change: Some(gives), ..Default::default() }];
    for refused in [
        bound.register_source(register("crm", "payment")).await.map(drop),
        bound.register_source(register("bank", "document")).await.map(drop),
        bound.remove_source(RemoveSourceRequest { source: "bank".into(), ..Default::default() }).await.map(drop),
        bound.open_source(open("bank", "payment")).await.map(drop),
        bound.read_source_rows(ReadSourceRowsRequest { source: "bank".into(), ..Default::default() }).await.map(drop),
        bound.list_sources(ListSourcesRequest { source: "bank".into() }).await.map(drop),
        bound.ingest(IngestRequest { source: "crm".into(), changes, ..Default::default() }).await.map(drop),
    ] {
        let refused = refused.expect_err("it is about payments");
        assert!(refused.code() == Code::PermissionDenied && refused.message().contains("about payment"), "{refused:?}");
    }
    let listed = bound.list_sources(ListSourcesRequest::default()).await.expect("it may").into_inner().sources;
    assert_eq!(listed.iter().map(|source| source.name.as_str()).collect::<Vec<_>>(), ["crm"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_list_shows_uses_on_any_node_and_the_permissions_that_a_key_can_grant() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("keys.toml");
    let teams = create(&file, "teams --scope write --only-type group").await;
    create(&file, "idle --scope write --only-type payment,paymnet").await;
    let mut cluster = cluster_with(&file, 2).await;
    let client = Client::with_key(&cluster.nodes[1].client_address, Some(&teams));
    client.write([touch("group:eng#member@user:tom")]).await.expect("its own type");
    cluster.nodes[1].stop().await;
    cluster.nodes[1].start().await;
    cluster.leader().await;
    cluster.assert_same_state().await;

    let file = file.to_str().unwrap();
    let listed = run_at(&cluster, 0, &["key", "list", file, "--json"]).await;
    let keys: Vec<Value> = listed.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(keys[0]["last_used"].as_str() >= keys[0]["observed_since"].as_str(), "{listed:?}");
    assert_eq!((&keys[1]["last_used"], &keys[1]["not_answered"]), (&Value::Null, &json!([])), "{listed:?}");
    let payments = json!({ "store": "default", "type": "payment", "permissions": ["view", "viewer"], "through": ["group#member"] });
    assert_eq!((&keys[0]["also_grants"][1], &keys[1]["also_grants"]), (&payments, &json!([])), "{listed:?}");
    assert!(listed.err.contains("idle: the schema of the store default has no type paymnet"), "{listed:?}");
    let text = run_at(&cluster, 0, &["key", "list", file]).await.out;
    assert!(text.contains("no use seen") && text.contains("on payment: view, viewer; through group#member"), "{text}");
}
