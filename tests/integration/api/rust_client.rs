//! Tests the calls of `quorate-client` against real nodes. `docs/develop/rust.md` quotes these tests.

use std::future::ready;
use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use quorate_client::grpc::Code;
use quorate_client::suspensions::{Resumption, Suspension};
use quorate_client::watches::Watch;
use quorate_client::{
    Check, Client, Column, ColumnType, Context, Decision, Dialect, Effect, Error, ErrorKind, Filter, Object, Pattern,
    Relationship, ResourceLookup, Subject, SubjectLookup, Write,
};
use tokio::io::{AsyncReadExt as _, copy};
use tokio::net::{TcpListener, TcpStream};

use crate::harness::{Cluster, KEY, run};

const SCHEMA: &str = "
use expiration
caveat below(amount int, most int) { amount <= most }
definition user {}
definition group { relation member: user }
definition folder { relation viewer: user }
definition document {
    relation parent: folder
    relation owner: user
    relation viewer: user | user:* | group#member | user with below | user with expiration
    relation banned: user | user with below
    permission view = (viewer + owner + parent->viewer) - banned
}";

fn client_of(endpoints: &[&String]) -> Client {
    Client::builder(endpoints.iter().copied()).key(KEY).timeout(Duration::from_secs(60)).build().expect("valid")
}

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::form(1).await;
    cluster.client(0).write_schema(SCHEMA).await.expect("a valid schema");
    let client = client_of(&[&cluster.nodes[0].client_address]);
    (cluster, client)
}

fn document(id: &str) -> Object {
    Object::new("document", id)
}

fn sorted(mut ids: Vec<String>) -> Vec<String> {
    ids.sort();
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caveats_and_expirations_count_in_checks_and_lists() {
    let (_cluster, client) = start().await;
    // In a task: the futures can be sent to another thread.
    tokio::spawn(caveats_and_expirations(client)).await.expect("no panic").expect("every call succeeds");
}

async fn caveats_and_expirations(client: Client) -> Result<(), Error> {
    let (plan, emil) = (document("plan"), Object::new("user", "emil"));
    let limited = Relationship::new(&plan, "viewer", &emil).caveat("below", &Context::new([("most", 100)])?);
    let zookie = client.write(&Write::new().touch_relationship(limited)).await?;

    let check = Check::new(&plan, "view", &emil).context(&Context::new([("amount", 70)])?);
    assert_eq!(client.check(&check.at_least_as_fresh(zookie)).await?, Decision::Allowed);

    // A double cannot tell `most` from the next integer.
    let most = 1_i64 << 53;
    let (large, public) = (document("large"), document("public"));
    let (limit, hour) = (Context::new([("most", most)])?, Duration::from_secs(3600));
    let guest = |id: &str, until: SystemTime| Relationship::new(&document(id), "viewer", &emil).expires_at(until);
    let write = Write::new()
        .create_relationship(Relationship::new(&large, "viewer", &emil).caveat("below", &limit))
        .touch_relationship(guest("expired", SystemTime::now() - hour))
        .touch_relationship(guest("shared", SystemTime::now() + hour))
        .touch(&public, "viewer", Subject::everyone("user"))
        .touch(&public, "banned", &Object::new("user", "eve"))
        .touch_relationship(Relationship::new(&public, "banned", &emil).caveat("below", &limit));
    let zookie = client.write(&write).await?;

    let checks = [
        Check::new(&plan, "view", &emil).at_least_as_fresh(zookie.clone()),
        Check::new(&large, "view", &emil).context(&Context::new([("amount", most)])?),
        Check::new(&large, "view", &emil).context(&Context::new([("amount", most + 1)])?),
        Check::new(&document("expired"), "view", &emil),
        Check::new(&document("shared"), "view", &emil),
        Check::new(&plan, "veiw", &emil),
    ];
    let mut results = client.check_bulk(&checks).await?;
    let misspelled = results.pop().expect("six results").expect_err("no such permission");
    assert_eq!((misspelled.kind(), misspelled.reason()), (ErrorKind::Refused, Some("UNKNOWN_RELATION_OR_PERMISSION")));
    let decisions = results.into_iter().collect::<Result<Vec<Decision>, Error>>()?;
    let conditional = Decision::Conditional { missing: vec!["amount".to_owned()] };
    assert_eq!(decisions, [conditional, Decision::Allowed, Decision::Denied, Decision::Denied, Decision::Allowed]);
    assert!(client.check_bulk(&[]).await?.is_empty());

    let lookup = ResourceLookup::new("document", "view", &emil).at_least_as_fresh(zookie);
    assert_eq!(client.lookup_resources(&lookup).await?.ids, ["shared"]);
    let with_amount = lookup.clone().context(&Context::new([("amount", 70)])?);
    assert_eq!(sorted(client.lookup_resources(&with_amount).await?.ids), ["large", "plan", "shared"]);
    // Three of these four pages have only a conditional result.
    assert_eq!(all_pages(&client, lookup, 1).await?, ["shared"]);

    let subjects = client.lookup_subjects(&SubjectLookup::new(&public, "view", "user").fully_consistent()).await?;
    assert!(subjects.ids.is_empty(), "{subjects:?}");
    assert_eq!(sorted(subjects.everyone_except.expect("a wildcard")), ["emil", "eve"]);
    let viewers = SubjectLookup::new(&plan, "view", "user").fully_consistent();
    assert!(client.lookup_subjects(&viewers).await?.ids.is_empty());
    let subjects = client.lookup_subjects(&viewers.context(&Context::new([("amount", 70)])?)).await?;
    assert_eq!((subjects.ids, subjects.everyone_except), (vec!["emil".to_owned()], None));

    let filter = Filter::new("document", "view", &emil, Dialect::Sqlite, Column::new("id", ColumnType::Text));
    let condition = client.filter(&filter.fully_consistent()).await?;
    assert!(condition.is_incomplete && condition.missing_context == ["amount"], "{condition:?}");
    Ok(())
}

async fn all_pages(client: &Client, lookup: ResourceLookup, size: u32) -> Result<Vec<String>, Error> {
    let (mut ids, mut cursor) = (Vec::new(), None);
    loop {
        let page = client.lookup_resources(&lookup.clone().page(size, cursor)).await?;
        ids.extend(page.ids);
        cursor = page.next_page;
        if cursor.is_none() {
            return Ok(ids);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_needs_its_preconditions() -> Result<(), Error> {
    let (_cluster, client) = start().await;
    let (plan, emil, staff) = (document("plan"), Object::new("user", "emil"), Object::new("group", "staff"));
    let owners = Pattern::resource(&plan).relation("owner");
    client.write(&Write::new().touch(&plan, "owner", &emil).must_not_exist(owners)).await?;
    let members = Subject::set(&staff, "member");
    let is_owner = Pattern::resource_type("document").relation("owner").subject(&emil);
    client.write(&Write::new().touch(&plan, "viewer", members.clone()).must_exist(is_owner)).await?;

    let ban = || Write::new().touch(&plan, "banned", &emil);
    for write in [
        ban().must_not_exist(Pattern::resource(&plan).relation("owner")),
        ban().must_not_exist(Pattern::resource(&plan).subject(members)),
        ban().must_exist(Pattern::resource(&plan).subject(&staff)),
        ban().must_exist(Pattern::resource(&document("other"))),
    ] {
        let error = client.write(&write).await.expect_err("a precondition fails");
        assert_eq!((error.reason(), error.effect()), (Some("WRITE_OR_DELETE_PRECONDITION_FAILURE"), Effect::None));
    }
    // A node would take each of these empty parts for "any", and make the write.
    for pattern in [
        Pattern::resource(&document("")),
        Pattern::resource(&plan).relation(""),
        Pattern::resource(&plan).subject(&Object::new("user", "")),
        Pattern::resource_type("").relation("owner"),
    ] {
        let error = client.write(&ban().must_exist(pattern)).await.expect_err("an empty part");
        assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None));
    }
    assert_eq!(client.check(&Check::new(&plan, "view", &emil).fully_consistent()).await?, Decision::Allowed);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_filter_has_the_described_columns() -> Result<(), Error> {
    let (_cluster, client) = start().await;
    let emil = Object::new("user", "emil");
    let write =
        Write::new().touch(&Object::new("folder", "f7"), "viewer", &emil).touch(&document("a=40b"), "banned", &emil);
    client.write(&write).await?;

    let id = Column::new("d.id", ColumnType::Text).not_null();
    let filter = Filter::new("document", "view", &emil, Dialect::Postgresql, id)
        .column("parent", Column::new("d.folder_id", ColumnType::Integer).prefix("f"))
        .placeholder_offset(1);
    let condition = client.filter(&filter).await?;
    let query =
        format!("SELECT title FROM (SELECT * FROM documents d WHERE {}) AS d WHERE created_at > $1", condition.text);

    assert_eq!(query.matches("$1").count(), 1, "{query}");
    assert!(query.contains(r#""d"."folder_id""#) && query.contains(r#""d"."id""#) && query.contains("$2"), "{query}");
    assert!(condition.parameters.concat().contains("a=40b") && !condition.is_incomplete, "{condition:?}");
    assert!(!format!("{query} {:?}", condition.parameters).contains("f7"), "{condition:?}");
    assert!(client.filter(&filter.clone().escaped_ids()).await?.parameters.concat().contains("a@b"));
    let in_another_folder = client.filter(&filter.fixed("parent", "f8")).await?;
    assert_eq!(in_another_folder.text, "1 = 0");

    let search = Filter::new("document", "view", &emil, Dialect::Elasticsearch, Column::new("_id", ColumnType::Text));
    let condition = client.filter(&search.at_least_as_fresh(condition.zookie)).await?;
    assert!(serde_json::from_str::<serde_json::Value>(&condition.text).is_ok_and(|it| it.is_object()), "{condition:?}");
    Ok(())
}

/// An address that passes connections on to `target`, and closes each after `bytes` of responses.
async fn cutting_proxy(target: String, bytes: u64) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut node = TcpStream::connect(&target).await.expect("the node listens");
            tokio::spawn(async move {
                let ((mut requests, mut to_client), (responses, mut to_node)) = (client.split(), node.split());
                let mut responses = responses.take(bytes);
                tokio::select! {
                    _ = copy(&mut requests, &mut to_node) => {}
                    _ = copy(&mut responses, &mut to_client) => {}
                }
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_that_breaks_off_is_repeated_or_an_error() -> Result<(), Error> {
    let (cluster, client) = start().await;
    let emil = Object::new("user", "emil");
    let ids: Vec<String> = (0..500).map(|number| format!("{number:0200}")).collect();
    let write = ids.iter().fold(Write::new(), |write, id| write.touch(&document(id), "viewer", &emil));
    let lookup = ResourceLookup::new("document", "view", &emil).at_least_as_fresh(client.write(&write).await?);

    let node = &cluster.nodes[0].client_address;
    let cutting = cutting_proxy(node.clone(), 50_000).await;
    let alone = client_of(&[&cutting]);
    assert_eq!(alone.lookup_resources(&lookup.clone().page(10, None)).await?.ids.len(), 10);
    assert_eq!(alone.lookup_resources(&lookup).await.expect_err("half a list").kind(), ErrorKind::Unavailable);
    assert_eq!(sorted(client_of(&[&cutting, node]).lookup_resources(&lookup).await?.ids), ids);
    assert_eq!(sorted(all_pages(&client, lookup, 250).await?), ids);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_breaks_off_has_its_own_code_and_never_continues() -> Result<(), Error> {
    let (cluster, client) = start().await;
    let emil = Object::new("user", "emil");
    for part in 0..10 {
        let documents = (0..500).map(|number| document(&format!("{part}-{number:0200}")));
        client.write(&documents.fold(Write::new(), |write, it| write.touch(&it, "viewer", &emil))).await?;
    }
    // About half of the snapshot.
    let cutting = cutting_proxy(cluster.nodes[0].client_address.clone(), 600_000).await;
    let changes = client_of(&[&cutting]).watch(&Watch::existing()).await?.into_stream();
    let after_the_parts = changes.skip_while(|change| ready(change.as_ref().is_ok_and(|it| it.zookie.is_none())));
    let codes: Vec<_> = after_the_parts.take(2).map(|change| change.expect_err("half a copy").code()).collect().await;
    assert_eq!(codes, [Some(Code::Aborted); 2]);
    Ok(())
}

const MANUAL: &str = include_str!("../../../docs/develop/rust.md");
const FEATURES: &str = include_str!("../../../docs/develop/client-features.md");

/// The blocks of code in this language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    page.split(&format!("```{language}\n")).skip(1).filter_map(|rest| rest.split("```").next()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_denies_and_a_resumption_allows_again() -> Result<(), Error> {
    let (_cluster, client) = start().await;
    let (plan, budget, emil) = (document("plan"), document("budget"), Object::new("user", "emil"));
    client.write(&Write::new().touch(&plan, "viewer", &emil).touch(&budget, "viewer", &emil)).await?;

    let revocation = Write::new().delete(&plan, "viewer", &emil);
    client.write(&revocation).await?;

    client.suspend(&Suspension::new([&emil], "token stolen")).await?;
    client.resume(&Resumption::new([&emil])).await?;

    let denial = client.authorize(&Check::new(&plan, "view", &emil)).await.expect_err("revoked");
    assert_eq!(denial.kind(), ErrorKind::Denied);
    client.authorize(&Check::new(&budget, "view", &emil).fully_consistent()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_explanation_with_contextual_relationships_prints_as_the_manual_says() -> Result<(), Error> {
    let (_cluster, client) = start().await;
    let (note, ann, token_groups) = (Object::new("note", "7"), Object::new("user", "ann"), ["ops", "eng"]);
    client.write_schema(blocks(FEATURES, "zed")[0]).await?;
    let eng = Subject::set(&Object::new("group", "eng"), "member");
    client.write(&Write::new().touch(&note, "viewer", eng).await_enforced()).await?;

    let member_of = |name| Relationship::new(&Object::new("group", name), "member", &ann);
    let groups: Vec<Relationship> = token_groups.into_iter().map(member_of).collect();
    client.authorize(&Check::new(&note, "view", &ann).relationships(&groups)).await?;

    let why = client.explain(&Check::new(&note, "view", &ann).relationships(&groups)).await?;
    println!("{why}");
    assert_eq!(blocks(FEATURES, "text"), [format!("{why}\n")]);
    Ok(())
}

#[tokio::test]
async fn the_example_service_has_the_names_of_the_manuals_schema() {
    let schema = concat!(env!("CARGO_MANIFEST_DIR"), "/src/client/examples/notes/schema.zed");
    assert_eq!(blocks(MANUAL, "zed"), [std::fs::read_to_string(schema).expect("readable")]);
    let ran = run(&["schema", "generate", schema, "--language", "rust"], Duration::from_secs(60)).await;
    let (_first_line, names) =
        include_str!("../../../src/client/examples/notes/src/names.rs").split_once("\n\n").expect("two paragraphs");
    assert_eq!(names, ran.out, "{}", ran.err);
}

#[test]
fn the_manual_quotes_tested_code() {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let tested = words(concat!(
        include_str!("rust_client.rs"),
        include_str!("../../../src/client/examples/first_check.rs"),
        include_str!("../../../src/client/examples/notes/src/main.rs"),
    ));
    let (before_names, _) = FEATURES.split_once("## Generated names").expect("the last section");
    for code in [MANUAL, before_names].into_iter().flat_map(|page| blocks(page, "rust")) {
        assert!(tested.contains(&words(code)), "{code}");
    }
}
