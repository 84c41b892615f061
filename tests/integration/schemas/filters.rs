//! Tests list filters: conditions for an application's own database that select the objects a subject may see. Covers
//! the command, JSON, stores of both schema languages, and the rules that apply to a filter as they do to a lookup.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::http;
use crate::harness::{Cluster, KEY, Settings, run_at, touch};
use crate::security::key_bindings::create;

const PATH: &str = "/quorate/v1/permissions/filter";
const SCHEMA: &str = "definition user {}
definition folder { relation viewer: user }
definition document {
    relation parent: folder
    relation owner: user
    relation banned: user
    permission view = (owner + parent->viewer) - banned
}";
const TUPLES: [&str; 5] = [
    "folder:f#viewer@user:ann",
    "folder:g#viewer@user:ann",
    "document:a#parent@folder:f",
    "document:b#parent@folder:f",
    "document:b#banned@user:ann",
];

async fn cluster(flags: Vec<String>) -> Cluster {
    let cluster = Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
    cluster.client(0).write_schema(SCHEMA).await.expect("valid");
    cluster.client(0).write(TUPLES.map(touch)).await.expect("valid");
    cluster
}

/// What a command prints; it must end with `code`.
async fn said(cluster: &Cluster, code: i32, command: &str) -> String {
    let ran = run_at(cluster, 0, &command.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(ran.code, Some(code), "{command}: {ran:#?}");
    ran.out + &ran.err
}

fn request(columns: &[&str]) -> Value {
    let subject = json!({ "object": { "objectType": "user", "objectId": "ann" } });
    json!({ "resourceObjectType": "document", "permission": "view", "subject": subject, "columns": columns })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_prints_each_form_until_the_subject_is_suspended() {
    let cluster = cluster(Vec::new()).await;
    let filter = async |code, flags: &str| {
        said(&cluster, code, &format!("permission filter document view user:ann --consistency full{flags}")).await
    };
    assert_eq!(filter(0, "").await, "id = \"a\"\n");
    assert_eq!(
        filter(0, " --columns parent,owner").await,
        "(owner = \"ann\" or parent in (\"f\", \"g\")) and not id = \"b\"\n"
    );
    assert_eq!(
        filter(
            0,
            " --columns parent=d.folder:text --id-column d.key --format mysql --placeholder :p1 --placeholder-offset 2"
        )
        .await,
        "(`d`.`key` IS NOT NULL AND (`d`.`folder` IN (:p3, :p4) AND CAST(CONVERT(`d`.`folder` USING utf8mb4) AS BINARY) IN \
         (:p5, :p6)) AND CAST(CONVERT(`d`.`key` USING utf8mb4) AS BINARY) NOT IN (:p7))\nf\ng\nf\ng\nb\n"
    );
    assert_eq!(filter(0, " --format elasticsearch").await, "{\"terms\":{\"_id\":[\"a\"]}}\n");
    assert!(filter(1, " --columns view").await.contains("cannot be a column"));
    let printed: Value = serde_json::from_str(&filter(0, " --columns parent --json").await).expect("JSON");
    let (_, served) = http(&cluster.nodes[0].gateway_address(), KEY, PATH, &request(&["parent"]));
    assert_eq!(printed["filter"], serde_json::from_str::<Value>(&served).expect("JSON")["filter"]);

    let zookie = printed["zookie"].as_str().expect("a zookie");
    said(&cluster, 0, "subject suspend user:ann --reason stolen").await;
    assert_eq!(filter(0, " --columns parent").await, "never\n");
    let mut earlier = request(&[]);
    earlier["consistency"] = json!({ "atExactSnapshot": { "token": zookie } });
    assert!(http(&cluster.nodes[0].gateway_address(), KEY, PATH, &earlier).1.contains("is suspended since"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ban_that_would_be_lost_on_its_way_to_the_table_is_refused() {
    let cluster = cluster(Vec::new()).await;
    let ask = |columns: &[&str]| {
        let ban = touch("document:a#banned@user:ann").relationship.expect("it has one");
        let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
        let post = agent.post(format!("http://{}{PATH}", cluster.nodes[0].gateway_address()));
        let post = post.header("authorization", format!("Bearer {KEY}")).header("content-type", "application/json");
        let post = post.header("quorate-relationship-bin", STANDARD.encode(ban.encode_to_vec()));
        post.send(request(columns).to_string()).expect("it answers").body_mut().read_to_string().expect("text")
    };
    assert!(ask(&[]).contains("KIND_ALWAYS_DENIED") && ask(&["parent"]).contains("KIND_CONDITIONAL"));
    assert!(ask(&["banned"]).contains("has a contextual relationship of it"));

    cluster.client(0).write([touch("document:a=09b#banned@user:ann")]).await.expect("valid");
    let filter =
        "permission filter document view user:ann --consistency full --escaped-ids --format postgresql --columns owner";
    assert!(said(&cluster, 1, filter).await.contains("use --json"));
    assert!(said(&cluster, 0, &format!("{filter} --json")).await.contains(r"a\tb"));
    assert!(said(&cluster, 2, &format!("{filter},owner=other")).await.contains("twice"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_and_floors_count_for_the_parents_that_a_filter_lists() {
    let home = TempDir::new().expect("a directory");
    let (file, log) = (home.path().join("keys.toml"), home.path().join("audit.log"));
    let documents = create(&file, "docs --scope read --only-type document").await;
    let writer = create(&file, "writer --scope write").await;
    let flags = ["--key-file", file.to_str().expect("text"), "--audit-file", log.to_str().expect("text")];
    let cluster = cluster(flags.map(str::to_owned).to_vec()).await;
    let ask = |key: &str, body: &Value| http(&cluster.nodes[0].gateway_address(), key, PATH, body);
    assert_eq!(ask(&documents, &request(&["owner"])).0, 200);
    let (status, refused) = ask(&documents, &request(&["parent"]));
    assert!(status == 403 && refused.contains("about folder"), "{refused}");
    assert_eq!((ask(&writer, &request(&[])).0, ask("", &request(&[])).0), (403, 401));

    said(&cluster, 0, "floor set folder=fully-consistent").await;
    let now: Value = serde_json::from_str(&ask(KEY, &request(&["parent"])).1).expect("JSON");
    for (columns, expected) in [(["owner"], "KIND_CONDITIONAL"), (["parent"], "`folder` have the floor")] {
        let mut exact = request(&columns);
        exact["consistency"] = json!({ "atExactSnapshot": now["filteredAt"] });
        let (_, answer) = ask(KEY, &exact);
        assert!(answer.contains(expected), "{answer}");
    }
    let is_logged =
        |line: &str| line.contains("FilterResources") && line.contains("refused") && line.contains("\"docs\"");
    crate::harness::eventually("the refusal is logged", crate::harness::SETTLE_LIMIT, async || {
        std::fs::read_to_string(&log).unwrap_or_default().lines().any(is_logged).then_some(()).ok_or("no line")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_a_rollout_by_resource_a_row_must_pass_both_versions() {
    let cluster = cluster(Vec::new()).await;
    let home = TempDir::new().expect("a directory");
    let file = home.path().join("next.zed");
    std::fs::write(&file, SCHEMA.replace("owner + parent->viewer", "owner")).expect("writable");
    let kept: Value =
        serde_json::from_str(&said(&cluster, 0, &format!("schema write --candidate {} --json", file.display())).await)
            .expect("JSON");
    let version = kept["version"].as_str().expect("a version");
    said(&cluster, 0, &format!("schema rollout start {version} --by resource --share 50%")).await;
    let answer =
        said(&cluster, 0, "permission filter document view user:ann --columns owner,parent --consistency full").await;
    assert!(answer.contains("and owner = \"ann\"") && answer.contains("rows may be left out"), "{answer}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_with_a_model_has_filters_too() {
    let cluster = cluster(Vec::new()).await;
    let post = |path: &str, body: Value| {
        let (status, answer) = http(&cluster.nodes[0].gateway_address(), KEY, path, &body);
        assert!(status < 300, "{answer}");
        serde_json::from_str::<Value>(&answer).expect("JSON")
    };
    let store = format!("/stores/{}", post("/stores", json!({ "name": "fga" }))["id"].as_str().expect("an id"));
    let takes = |of| json!({ "directly_related_user_types": [{ "type": of }] });
    let inherited = json!({ "tupleset": { "relation": "parent" }, "computedUserset": { "relation": "view" } });
    let types = json!([
        { "type": "user" },
        { "type": "folder", "relations": { "view": { "this": {} } }, "metadata": { "relations": { "view": takes("user") } } },
        {
            "type": "document",
            "relations": { "parent": { "this": {} }, "view": { "tupleToUserset": inherited } },
            "metadata": { "relations": { "parent": takes("folder") } },
        },
    ]);
    post(&format!("{store}/authorization-models"), json!({ "schema_version": "1.1", "type_definitions": types }));
    let tuple = json!({ "user": "user:ann@example.com", "relation": "view", "object": "folder:a.b" });
    post(&format!("{store}/write"), json!({ "writes": { "tuple_keys": [tuple] } }));
    let command =
        "permission filter document view user:ann@example.com --columns parent --store fga --consistency full";
    assert_eq!(said(&cluster, 0, command).await, "parent = \"a.b\"\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_format_follows_the_description_of_the_columns() {
    let cluster = cluster(Vec::new()).await;
    let numbered = ["folder:n1#viewer@user:ann", "folder:n02#viewer@user:ann", "document:7#banned@user:ann"];
    cluster.client(0).write(numbered.map(touch)).await.expect("valid");
    let filter = async |code, flags: &str| {
        said(&cluster, code, &format!("permission filter document view user:ann --consistency full {flags}")).await
    };
    let typed = "--columns parent:integer:prefix=n --id-type integer";
    assert_eq!(filter(0, &format!("{typed}:not-null")).await, "parent = 1 and not id = 7\n");
    assert_eq!(filter(0, typed).await, "id is not null and parent = 1 and not id = 7\n");
    let unbanned =
        "permission filter document view user:bob --columns owner --format elasticsearch --id-column document";
    assert!(said(&cluster, 0, unbanned).await.contains(r#"{"exists":{"field":"document"}}"#));
    let named =
        filter(0, &format!("{typed} --format postgresql --placeholder %(p1)s --placeholder-offset 1 --json")).await;
    let sql = &serde_json::from_str::<Value>(&named).expect("JSON")["sql"];
    assert_eq!((&sql["parameter_names"], &sql["parameters"]), (&json!(["p2", "p3"]), &json!(["1", "7"])));
    for flags in ["--columns owner:lower", "--id-type uuid-bytes --format elasticsearch"] {
        assert!(filter(1, flags).await.contains("only SQL"));
    }
    assert!(filter(2, "--id-type uuid:integer").await.contains("at most one of"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_key_gets_ids_instead_of_the_attributes_of_another_type() {
    let home = TempDir::new().expect("a directory");
    let file = home.path().join("keys.toml");
    let documents = create(&file, "docs --scope read --only-type document").await;
    let flags = vec!["--key-file".to_owned(), file.display().to_string()];
    let cluster = Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
    let schema = "use attributes
        caveat same(a string, b string) { a == b }
        definition user { attribute ward: string }
        definition document {
            attribute ward: string
            attribute public: bool
            permission treat = same(ward, subject.ward)
            permission view = treat + public
        }";
    cluster.client(0).write_schema(schema).await.expect("valid");
    said(&cluster, 0, "relationship touch user:ann#ward@string:oncology document:scan#ward@string:oncology").await;
    let mut body = request(&["ward", "public"]);
    body["consistency"] = json!({ "fullyConsistent": true });
    let ask = |key: &str| http(&cluster.nodes[0].gateway_address(), key, PATH, &body).1;
    assert!(ask(KEY).contains("oncology"));
    let limited = ask(&documents);
    assert!(!limited.contains("oncology") && limited.contains("scan") && limited.contains("attr.public"), "{limited}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_contextual_relationships_get_an_error_that_names_the_limit() {
    use crate::harness::wire::authzed::CheckPermissionRequest;

    let cluster = cluster(Vec::new()).await;
    for count in [200, 201, 1000] {
        let ban = |n| touch(&format!("document:a#banned@user:u{n}")).relationship.expect("it has one").encode_to_vec();
        let item = crate::harness::check_item("document:a#view@user:ann");
        let (resource, permission, subject) = (item.resource, item.permission, item.subject);
        let mut check =
            tonic::Request::new(CheckPermissionRequest { resource, permission, subject, ..Default::default() });
        let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
        let mut post = agent.post(format!("http://{}{PATH}", cluster.nodes[0].gateway_address()));
        for ban in (0..count).map(ban) {
            check
                .metadata_mut()
                .append_bin("quorate-relationship-bin", tonic::metadata::MetadataValue::from_bytes(&ban));
            post = post.header("quorate-relationship-bin", STANDARD.encode(ban));
        }
        let checked = cluster.client(0).permissions.check_permission(check).await;
        let post = post.header("authorization", format!("Bearer {KEY}")).header("content-type", "application/json");
        let mut answer = post.send(request(&[]).to_string()).expect("it answers");
        if count == 200 {
            assert!(checked.is_ok() && answer.status() == 200, "{checked:?} {answer:?}");
            continue;
        }
        let words = format!("has {count} contextual relationships, but the limit is 200");
        let refused = checked.expect_err("too many");
        assert!(refused.code() == tonic::Code::InvalidArgument && refused.message().contains(&words), "{refused:?}");
        assert!(answer.body_mut().read_to_string().expect("text").contains(&words));
    }
}
