//! Tests that invalid or unusually written input is either honoured or refused, and never lifts a restriction such as a
//! ban. The inputs are rows of connectors, imports, filters and request metadata.

use std::fs;
use std::path::Path;

use serde_json::json;
use tonic::{Code, Request};

use crate::edges::process::Edge;
use crate::harness::wire::authzed::precondition::Operation;
use crate::harness::wire::authzed::{
    CheckPermissionRequest, DeleteRelationshipsRequest, Precondition, RelationshipFilter, SubjectFilter,
    WriteRelationshipsRequest,
};
use crate::harness::{
    Client, Cluster, KEY, Postgres, Ran, SETTLE_LIMIT, binary, check_item, delete, eventually, filter, fully,
    is_allowed, run_at, run_command, touch,
};

const SCHEMA: &str = "use attributes
use expiration
caveat labelled(labels list<string>, label string) { label in labels }
definition user {
    attribute blocked: bool
    attribute title: string
    attribute clearance: int
    attribute regions: set<string>
    attribute session: duration
}
definition document {
    relation viewer: user | user:*
    relation owner: user
    relation banned: user | user with expiration
    attribute public: bool
    attribute labels: set<string>
    permission view = (viewer + owner + public) - banned - subject.blocked
    permission print = viewer - labelled(labels, \"secret\")
}";

async fn form() -> Cluster {
    let cluster = Cluster::form(1).await;
    cluster.client(0).write_schema(SCHEMA).await.expect("valid");
    cluster
}

/// Writes a file, and returns its path.
fn file(directory: &Path, name: &str, text: &str) -> String {
    let path = directory.join(name);
    fs::write(&path, text).expect("writable");
    path.display().to_string()
}

async fn must(cluster: &Cluster, args: &[&str]) -> Ran {
    let ran = run_at(cluster, 0, args).await;
    assert_eq!(ran.code, Some(0), "{args:?}: {ran:#?}\n{}", cluster.nodes[0].log());
    ran
}

async fn allows(cluster: &Cluster, query: &str) -> bool {
    cluster.client(0).check(query, fully()).await.expect(query).allowed
}

async fn stored(cluster: &Cluster, object: &str) -> Vec<String> {
    let (mut texts, _) = cluster.client(0).read(filter(object), fully()).await.expect("readable");
    texts.sort();
    texts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_line_keeps_its_restrictions() {
    let cluster = form().await;
    cluster.client(0).write([touch("document:all#viewer@user:*")]).await.expect("valid");
    let home = tempfile::tempdir().expect("a directory");
    let relations =
        ["user#blocked", "user#title", "user#clearance", "user#regions", "document#owner", "document#banned"];
    let mapping = file(home.path(), "hr.toml", &format!("source = \"hr\"\nrelations = {relations:?}"));
    let mut lines = String::new();
    let mut send = async |version: u64, rows: &[(&str, &[&str])]| {
        for (key, relationships) in rows {
            lines += &format!("{}\n", json!({ "key": key, "version": version, "relationships": relationships }));
        }
        must(&cluster, &["connect", "run", &mapping, "--once", "--source", &file(home.path(), "lines", &lines)]).await;
    };
    send(1, &[("ann", &["user:ann#blocked@bool:true", "user:ann#title@string:clerk", "user:ann#clearance@int:5"])])
        .await;
    let long = format!("user:ann#title@string:\"{}\"", "ж".repeat(180));
    send(
        2,
        &[
            ("ann", &["user:ann#blocked@bool:true", long.as_str(), "user:ann#clearance@int:high"]),
            ("bob", &["user:bob#blocked@bool:maybe"]),
            ("cat", &["user:cat#regions@string:eu", "user:cat#regions@int:1", "document:cat#owner@user:cat"]),
            ("dan", &["document:dan#owner@user:dan", "document:all#banned@user:dan", "no relationship"]),
            ("eve", &["document:all#banned@user:eve[expiration:soon]"]),
        ],
    )
    .await;
    assert_eq!(stored(&cluster, "user:ann").await, ["user:ann#blocked@bool:true"], "never the old value");
    assert_eq!(stored(&cluster, "user:bob").await, ["user:bob#blocked@bool:false", "user:bob#blocked@bool:true"]);
    assert_eq!(stored(&cluster, "user:cat").await, [""; 0], "a set with a bad element");
    for user in ["ann", "bob", "dan", "eve"] {
        assert!(!allows(&cluster, &format!("document:all#view@user:{user}")).await, "{user}");
    }
    assert!(allows(&cluster, "document:cat#view@user:cat").await, "only an attribute is unusable");
    assert!(!allows(&cluster, "document:dan#view@user:dan").await, "what is lost may be a ban");
    let listed = async || must(&cluster, &["connect", "sources", "rows", "hr", "--json"]).await.out.lines().count();
    assert_eq!(listed().await, 5);
    must(&cluster, &["connect", "sources", "retry", "hr"]).await;
    assert!(!allows(&cluster, "document:all#view@user:dan").await, "also while it is tried again");

    let mended: [(&str, &[&str]); 5] =
        [("ann", &["user:ann#blocked@bool:false"]), ("bob", &[]), ("cat", &[]), ("dan", &[]), ("eve", &[])];
    send(3, &mended).await;
    for user in ["ann", "bob", "dan", "eve"] {
        assert!(allows(&cluster, &format!("document:all#view@user:{user}")).await, "{user}");
    }
    assert_eq!(listed().await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_waits_for_a_schema_keeps_its_ban_and_is_completed() {
    let cluster = form().await;
    let home = tempfile::tempdir().expect("a directory");
    let mapping =
        file(home.path(), "hr.toml", "source = \"hr\"\nrelations = [\"document#banned\", \"document#owner\"]");
    let both = ["document:a#banned@user:ann", "document:a#owner@user:*"];
    let row = json!({ "key": "1", "version": 1, "relationships": both });
    let lines = file(home.path(), "lines", &format!("{row}\n"));
    let connect = ["connect", "run", mapping.as_str(), "--once", "--source", lines.as_str()];
    must(&cluster, &connect).await;
    assert_eq!(stored(&cluster, "document").await, ["document:a#banned@user:ann"]);
    cluster.client(0).write_schema(&SCHEMA.replace("owner: user", "owner: user | user:*")).await.expect("valid");
    must(&cluster, &["connect", "sources", "retry", "hr"]).await;
    assert_eq!(stored(&cluster, "document").await, both);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn columns_of_postgres_keep_their_restrictions() {
    const MAPPING: &str = r#"source = "hr"
        [tables.people]
        relationships = [
            "user:{id}#blocked@bool:{blocked}", "user:{id}#title@string:{title}", "user:{id}#session@duration:{session}",
        ]
        [tables.documents]
        relationships = [
            "document:{id}#labels@string:{labels}", "document:{id}#public@bool:true", "document:{id}#banned@user:{banned}",
        ]
    "#;
    let mut cluster = form().await;
    let (address, _) = cluster.spare_addresses();
    let Some(postgres) = Postgres::start(address).await else { return };
    cluster.client(0).write([touch("document:plan#viewer@user:*")]).await.expect("valid");
    postgres.sql(
        r#"CREATE TABLE people (id text PRIMARY KEY, blocked bool, title text, session interval);
        INSERT INTO people VALUES ('ann', true, 'clerk', NULL), ('bob', false, NULL, '2 days 90 minutes');
        CREATE TABLE documents (id text PRIMARY KEY, labels jsonb, banned text);
        INSERT INTO documents VALUES ('plan', '["secret", "draft"]', NULL), ('terms', NULL, 'no id')"#,
    );
    let home = tempfile::tempdir().expect("a directory");
    let mapping = file(home.path(), "hr.toml", MAPPING);
    let follow = async || {
        let mut command = binary();
        let (name, value) = postgres.secret();
        command.args(["connect", "run", &mapping, "--once", "--source", &postgres.url()]).env(name, value);
        command.args(["--endpoint", &cluster.nodes[0].client_address, "--key", KEY]);
        let ran = run_command(command, SETTLE_LIMIT).await;
        assert_eq!(ran.code, Some(0), "{ran:#?}");
    };
    follow().await;
    assert_eq!(
        stored(&cluster, "user:bob").await,
        ["user:bob#blocked@bool:false", "user:bob#session@duration:178200s"]
    );
    assert!(!allows(&cluster, "document:plan#print@user:bob").await, "it is labelled as secret");
    assert!(!allows(&cluster, "document:terms#view@user:bob").await, "its ban cannot be made");

    postgres.sql("UPDATE people SET title = repeat(chr(1078), 20000) WHERE id = 'ann'");
    let lsn = postgres.sql("SELECT pg_current_wal_insert_lsn()");
    follow().await;
    let waited = must(&cluster, &["connect", "wait", "hr", "--lsn", &lsn]).await;
    assert!(waited.err.contains("the row ann of public.people") && waited.err.contains("the row terms"), "{waited:#?}");
    assert_eq!(stored(&cluster, "user:ann").await, ["user:ann#blocked@bool:true"]);
    assert!(
        !allows(&cluster, "document:plan#view@user:ann").await && allows(&cluster, "document:plan#view@user:bob").await
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imports_and_dry_runs_report_ambiguous_ids_and_attribute_conflicts() {
    let cluster = form().await;
    let home = tempfile::tempdir().expect("a directory");
    let history = ["1", "5", "1"].map(|level| format!("user:ann#clearance@int:{level}\n")).concat();
    must(&cluster, &["relationship", "import", &file(home.path(), "history", &history)]).await;
    assert_eq!(stored(&cluster, "user:ann").await, ["user:ann#clearance@int:1"]);

    let bans = file(home.path(), "bans.csv", "resource,relation,subject\ndocument:Plan,banned,user:Bob@Example.com\n");
    let kept = must(&cluster, &["relationship", "import", &bans, "--escape"]).await;
    assert!(kept.err.contains("warning: line 2: Bob@Example.com has capitals"), "{kept:#?}");
    let lowered = must(&cluster, &["relationship", "import", &bans, "--escape", "--lower"]).await;
    assert!(!lowered.err.contains("warning"), "{lowered:#?}");
    let both = ["document:Plan#banned@user:Bob=40Example=2Ecom", "document:Plan#banned@user:bob=40example=2Ecom"];
    assert_eq!(stored(&cluster, "document").await, both);

    // 60 values are stored, and 10 of them come again.
    cluster.client(0).write((0..60).map(|at| touch(&format!("user:bob#regions@string:r{at}")))).await.expect("valid");
    let regions: Vec<String> = (50..110).map(|at| format!("user:bob#regions@string:r{at}\n")).collect();
    let regions = file(home.path(), "regions", &regions.concat());
    for flags in [&["--dry-run"][..], &[][..]] {
        let ran = run_at(&cluster, 0, &[&["relationship", "import", regions.as_str()][..], flags].concat()).await;
        assert!(ran.code != Some(0) && ran.err.contains("line 51") && ran.err.contains("more than 100"), "{ran:#?}");
    }

    let single = file(home.path(), "next.zed", &SCHEMA.replace("regions: set<string>", "regions: string"));
    let planned = must(&cluster, &["schema", "write", &single, "--dry-run"]).await;
    assert!(planned.out.contains("user:bob#regions"), "{planned:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_spelled_another_way_and_an_attribute_as_permission_are_refused() {
    let cluster = form().await;
    let mut client = cluster.client(0);
    client.write([touch("user:ann#clearance@int:7"), touch("document:terms#public@bool:true")]).await.expect("valid");
    for (subject_type, id) in [("int", "007"), ("string", "7")] {
        let subject = SubjectFilter {
            subject_type: subject_type.to_owned(),
            optional_subject_id: id.to_owned(),
            ..Default::default()
        };
        let optional_relation = "clearance".to_owned();
        let named =
            Some(RelationshipFilter { optional_relation, optional_subject_filter: Some(subject), ..filter("user") });
        let deletion = DeleteRelationshipsRequest { relationship_filter: named.clone(), ..Default::default() };
        let write = WriteRelationshipsRequest {
            updates: vec![touch("document:plan#viewer@user:ann")],
            optional_preconditions: vec![Precondition { operation: Operation::MustNotMatch.into(), filter: named }],
            ..Default::default()
        };
        let deleted = client.permissions.delete_relationships(deletion).await.map(drop);
        let written = client.permissions.write_relationships(write).await.map(drop);
        for refused in [deleted, written] {
            let refused = refused.expect_err(id);
            assert!(refused.message().contains("nothing can match"), "{refused:?}");
        }
    }
    let refused = client.check("document:terms#public@user:ann", fully()).await.expect_err("it is no permission");
    assert!(refused.code() == Code::InvalidArgument && refused.message().contains("is an attribute"), "{refused:?}");
    assert!(allows(&cluster, "document:terms#public@bool:true").await);
}

/// Whether Tom may view the plan, for a request with this metadata and no consistency.
async fn check_with(client: &Client, name: &'static str, value: &str) -> Result<bool, Code> {
    let item = check_item("document:plan#view@user:tom");
    let mut request = Request::new(CheckPermissionRequest {
        resource: item.resource,
        permission: item.permission,
        subject: item.subject,
        ..Default::default()
    });
    request.metadata_mut().insert(name, value.parse().expect("plain text"));
    let answer = client.permissions.clone().check_permission(request).await.map_err(|status| status.code())?;
    Ok(is_allowed(answer.get_ref().permissionship()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_is_obeyed_or_refused() {
    const TUPLE: &str = "document:plan#viewer@user:tom";
    let cluster = Cluster::form(1).await;
    let node = cluster.client(0);
    let edge = Edge::start(&cluster).await;
    for (name, value) in [
        ("quorate-consistency", "nonsense"),
        ("quorate-zookie", "nonsense"),
        ("quorate-max-stalenes", "1ms"),
        ("quorate-store-id", "acme"),
    ] {
        assert_eq!(check_with(&node, name, value).await, Err(Code::InvalidArgument), "{name}");
        assert!(check_with(&edge.client, name, value).await.is_err(), "{name}");
    }
    for client in [&node, &edge.client] {
        let zookie = node.write([touch(TUPLE)]).await.expect("valid");
        let seen =
            eventually("an answer", SETTLE_LIMIT, async || check_with(client, "quorate-zookie", &zookie.token).await);
        assert!(seen.await);
        node.write([delete(TUPLE)]).await.expect("valid");
        let seen =
            eventually("an answer", SETTLE_LIMIT, async || check_with(client, "quorate-consistency", "full").await);
        assert!(!seen.await);
        // A node gave that answer for the edge, whose own state may still lack the deletion.
        eventually("the deletion has arrived", SETTLE_LIMIT, async || {
            let allowed = client.check("document:plan#view@user:tom", None).await.map(|answer| answer.allowed);
            if matches!(allowed, Ok(false)) { Ok(()) } else { Err(allowed) }
        })
        .await;
        assert_eq!(check_with(client, "quorate-zookie", "").await, Ok(false), "an empty zookie is none");
    }
}
