//! Tests attributes (stored values of objects that permissions can compare): the examples of the documentation, the
//! command line, an upgrade, and their cost.

use std::path::Path;
use std::time::Duration;

use crate::harness::wire::authzed::{LookupResourcesRequest, WatchRequest};
use crate::harness::{Client, Cluster, SETTLE_LIMIT, check_item, filter, fully, run, run_at, say, touch};

pub(crate) const SCHEMA: &str = "use attributes
caveat cleared(have int, need int) { have >= need }
caveat same(a string, b string) { a == b }
definition user { attribute clearance: int; attribute unit: string }
definition document {
    relation viewer: user | user:*
    relation listed: user
    attribute level: int
    attribute unit: string
    attribute price: double
    attribute public: bool
    permission view = (viewer & cleared(subject.clearance, level) & same(subject.unit, unit)) + public
    permission plain = viewer
    permission both = viewer & listed
    permission high = viewer & cleared(subject.clearance, level)
    permission two = viewer & cleared(subject.clearance, level) & same(subject.unit, unit)
    permission any = cleared(subject.clearance, level)
}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_examples_give_their_answers() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let directory = tempfile::tempdir().expect("a directory");
    let page = std::fs::read_to_string(docs.join("model/attributes.md")).expect("readable");
    let expected = "validation:\n  file:f1#read:\n    - '[user:ann] is <team:audit#member>/<user:ann#clearance>'\n";
    let mut files = Vec::new();
    for (number, block) in page.split("```yaml\n").skip(1).enumerate() {
        let text = block.split("```").next().expect("a block");
        let path = directory.path().join(format!("{number}.yaml"));
        std::fs::write(&path, [text, if text.contains("file:f1") { expected } else { "" }].concat()).expect("writable");
        files.push(path);
    }
    files.extend(
        ["cedar", "cerbos", "oso", "openfga"].map(|name| docs.join(format!("examples/attributes/{name}.yaml"))),
    );
    let files = files.iter().map(|path| path.to_str().expect("text"));
    let ran = run(&["validate"].into_iter().chain(files).collect::<Vec<_>>(), SETTLE_LIMIT).await;
    assert_eq!((ran.code, ran.out.matches(": ok (").count()), (Some(0), 9), "{}{}", ran.out, ran.err);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_takes_and_shows_plain_values() {
    let cluster = Cluster::form(1).await;
    cluster.client(0).write_schema(SCHEMA).await.expect("valid");
    let said = async |code: i32, args: &[&str]| {
        let ran = run_at(&cluster, 0, args).await;
        assert_eq!(ran.code, Some(code), "{args:?}: {ran:#?}");
        ran.out + &ran.err
    };
    let units = [r#"user:ann#unit@string:"R&D""#, "document:a#unit@string:R&D"];
    let others = ["document:a#viewer@user:*", "document:a#level@int:2", "user:ann#clearance@int:1"];
    said(0, &[&["relationship", "touch", "document:a#price@double:1.50"][..], &units[..], &others[..]].concat()).await;
    let stored = said(0, &["relationship", "read", "--resource-type", "document"]).await;
    assert!(stored.contains(r#"#unit@string:"R&D""#) && stored.contains(r#"#price@double:"1.5""#), "{stored}");
    let explained = run_at(&cluster, 0, &["permission", "check", "document:a", "view", "user:ann", "--explain"]).await;
    let reason = "cleared(subject.clearance, level): false (subject.clearance is 1, level is 2)";
    assert!(explained.out.contains(reason), "{explained:#?}");

    said(0, &["relationship", "touch", "user:ann#clearance@int:3"]).await;
    for query in [
        &["check", "document:a", "view", "user:ann", "--explain"][..],
        &["expand", "document:a", "unit"],
        &["lookup-subjects", "document:a", "unit", "string"],
    ] {
        let shown = said(0, &[&["permission"][..], query].concat()).await;
        assert!(shown.contains(r#"string:"R&D""#) && !shown.contains("=26"), "{shown}");
    }
    assert!(said(0, &["permission", "lookup-subjects", "document:a", "high", "user"]).await.starts_with("user:ann\n"));
    assert!(
        said(0, &["permission", "lookup-resources", "document", "view", "user:ann"]).await.starts_with("document:a\n")
    );
    let known = said(0, &["permission", "lookup-resources", "document", "any", "user:ann"]).await;
    assert!(known.starts_with("document:a\n"), "{known}");

    let refused = cluster.client(0).write([touch("document:a#price@double:2.50")]).await.expect_err("not an id");
    assert!(refused.message().contains("write `double:2=2E5`"), "{refused}");
    said(0, &["relationship", "delete", "document:a#price@double:1.5"]).await;
    assert!(!said(0, &["relationship", "read", "--resource-type", "document"]).await.contains("#price"));
    assert!(said(0, &["edge", "scope", "document#view"]).await.contains("holds its value for every user"));
    let directory = tempfile::tempdir().expect("a directory");
    let refused = said(1, &["migrate", "to-backup", directory.path().join("backup").to_str().expect("text")]).await;
    assert!(
        refused.contains("attribute user#clearance: int") && refused.contains("in document#view: public"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_of_an_attribute_leave_one_value() {
    let cluster = Cluster::form(1).await;
    let client = cluster.client(0);
    client.write([touch("document:a#viewer@user:ann")]).await.expect("valid");
    let before = client.write_schema(SCHEMA).await.expect("valid");

    // Writes that arrive together are applied together.
    let write = |level: u32| {
        let client = client.clone();
        async move { client.write([touch(&format!("document:a#level@int:{level}"))]).await }
    };
    futures::future::try_join_all((1..=20).map(write)).await.expect("valid");
    assert_eq!(client.read(filter("document"), fully()).await.expect("readable").0.len(), 2, "a viewer and one level");
    let zookie = write(0).await.expect("valid");
    let request = WatchRequest { optional_start_cursor: Some(before), ..Default::default() };
    let mut changes = client.watches.clone().watch(request).await.expect("it begins").into_inner();
    let mut counts = Vec::new();
    while let Some(change) = changes.message().await.expect("it goes on") {
        counts.push(change.updates.len());
        if change.changes_through.as_ref() == Some(&zookie) {
            break;
        }
    }
    assert_eq!(counts.iter().sum::<usize>(), 1 + 2 * 20, "each write but the first deletes one value: {counts:?}");
}

async fn listed(client: &Client, permission: &str) -> usize {
    let request = LookupResourcesRequest {
        resource_object_type: "document".to_owned(),
        permission: permission.to_owned(),
        subject: check_item("document:a#view@user:ann").subject,
        ..Default::default()
    };
    let mut found = client.permissions.clone().lookup_resources(request).await.expect("it begins").into_inner();
    let mut count = 0;
    while found.message().await.expect("it goes on").is_some() {
        count += 1;
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn calls_cost_little() {
    let cluster = Cluster::form(1).await;
    let node = &cluster.nodes[0];
    let client = cluster.client(0);
    client.write_schema(SCHEMA).await.expect("valid");
    client.write([touch("user:ann#clearance@int:5"), touch("user:ann#unit@string:surgery")]).await.expect("valid");
    for rest in ["viewer@user:ann", "listed@user:ann", "level@int:3", "unit@string:surgery"] {
        client.write((0..1000).map(|id| touch(&format!("document:d{id}#{rest}")))).await.expect("valid");
    }
    // The variants take turns, so that whatever else the machine does affects all alike.
    let mut spent = [Duration::ZERO; 4];
    for _ in 0..10 {
        for (spent, permission) in spent.iter_mut().zip(["plain", "two", "both", "high"]) {
            let before = node.processor_time();
            for id in 0..1000 {
                if matches!(permission, "plain" | "two") {
                    let check = format!("document:d{id}#{permission}@user:ann");
                    assert!(client.check(&check, None).await.expect("an answer").allowed);
                } else if id % 25 == 0 {
                    assert_eq!(listed(&client, permission).await, 1000);
                }
            }
            *spent += node.processor_time() - before;
        }
    }
    let [check, list] = [spent[1].div_duration_f64(spent[0]), spent[3].div_duration_f64(spent[2])];
    say(&format!("a check with two calls: {check:.2} times; a list of 1,000 with one: {list:.2} times; {spent:?}"));
    assert!(check <= 1.1 && list <= 1.5);
}
