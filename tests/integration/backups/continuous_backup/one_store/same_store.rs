//! Tests that a restored store equals the original: names, ids, schema versions, attributes and limits come back, but
//! the history does not. A seal comes back too, and so do the suspensions that were made in a deleted copy of the store.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::super::{ANN, LIMIT, TOM, now, write};
use super::{MODEL, done, ran, viewers};
use crate::harness::wire::openfga::open_fga_service_client::OpenFgaServiceClient;
use crate::harness::wire::openfga::{CreateStoreRequest, ListStoresRequest, ReadRequest};
use crate::harness::{Cluster, KEY, Ran, SCHEMA, Settings, eventually, exactly, filter};

/// A cluster of one node, and a directory for its backups and input files.
struct Site {
    cluster: Cluster,
    home: TempDir,
}

impl Site {
    fn of(cluster: Cluster) -> Self {
        Self { cluster, home: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory") }
    }

    async fn done(&self, line: &str) -> Ran {
        done(&self.cluster, line).await
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        fs::write(&path, text).expect("writable");
        path.display().to_string()
    }

    async fn write_schema(&self, store: &str, text: &str, flags: &str) -> Value {
        let file = self.file(if text.starts_with("model") { "model.fga" } else { "schema.zed" }, text);
        self.done(&format!("schema write {file} --store {store} --json{flags}")).await.json()
    }

    /// Creates the store `acme`, in which Ann and Tom view the plan.
    async fn create_acme(&self) {
        self.done("store create acme").await;
        self.write_schema("acme", SCHEMA, "").await;
        self.done(&format!("relationship touch {ANN} {TOM} --store acme")).await;
    }

    async fn back_up(&self) {
        self.done(&format!("backup create --to {}", self.home.path().join("backups").display())).await;
    }

    fn restore_line(&self, store: &str, at: &str) -> String {
        format!("store restore {store} --from {} --at {at} --json", self.home.path().join("backups").display())
    }

    /// Deletes a store, and restores it as it was just before. Returns that time too.
    async fn delete_and_restore(&self, store: &str) -> (Ran, String) {
        let then = now().await;
        self.done(&format!("store delete {store} --yes")).await;
        self.back_up().await;
        (self.done(&self.restore_line(store, &then)).await, then)
    }

    /// These fields of each line that a command prints as JSON.
    async fn fields(&self, line: &str, names: &[&str]) -> Vec<Vec<Value>> {
        let lines = self.done(&format!("{line} --json")).await.out;
        let documents = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        documents.map(|document| names.iter().map(|name| document[name].clone()).collect()).collect()
    }
}

fn with_key<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().expect("valid"));
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_openfga_store_keeps_its_display_name_its_ids_and_its_times() {
    let site = Site::of(Cluster::form(1).await);
    let address = format!("http://{}", site.cluster.nodes[0].client_address);
    let client = OpenFgaServiceClient::connect(address).await.expect("it listens");
    let name = || "Acme Bank".to_owned();
    let created = client.clone().create_store(with_key(CreateStoreRequest { name: name() })).await;
    let id = created.expect("a valid name").into_inner().id;
    site.write_schema(&id, MODEL, "").await;
    // OpenFGA's `Write` refuses such long ids, but the store has other protocols too.
    let long = "x".repeat(600);
    site.done(&format!("relationship touch {ANN} document:{long}#viewer@user:{long} --store {id}")).await;
    // The latest model allows none of the relationships.
    site.write_schema(&id, &MODEL.replace("viewer", "reader"), "").await;
    let found_by_name = async || {
        let request = with_key(ListStoresRequest { name: name(), ..ListStoresRequest::default() });
        let stores = client.clone().list_stores(request).await.expect("a list").into_inner().stores;
        Vec::from_iter(stores.into_iter().map(|store| store.id))
    };
    let content = async |store: &str| {
        let request = with_key(ReadRequest { store_id: store.to_owned(), ..ReadRequest::default() });
        let tuples = client.clone().read(request).await.expect("a page").into_inner().tuples;
        (tuples, site.fields(&format!("schema versions --store {store}"), &["model", "bytes"]).await)
    };
    let original = content(&id).await;
    assert_eq!((original.0.len(), original.1.len()), (2, 2));

    let then = now().await;
    site.back_up().await;
    site.done(&format!("{} --as beside", site.restore_line(&id, &then))).await;
    assert_eq!(found_by_name().await, [id.as_str()], "a copy beside the original is not mistaken for it");

    let (restored, _) = site.delete_and_restore(&id).await;
    let copy = restored.json()["id"].as_str().expect("an id").to_owned();
    assert_eq!(found_by_name().await, [copy.as_str()]);
    assert_eq!(content(&copy).await, original);

    let again = site.done(&format!("{} --as again", site.restore_line(&id, &then))).await;
    assert!(again.err.contains(&format!("the store {copy} is also called")), "{again:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_attributes_schema_versions_the_rollout_and_the_limit_come_back() {
    const ATTRIBUTES: &str = "use attributes\ndefinition user { attribute level: int = 3; attribute unit: set<int> }";
    let site = Site::of(Cluster::form(1).await);
    site.done("store create acme").await;
    let change = async |line: &str| site.done(&format!("{line} --store acme")).await;
    site.write_schema("acme", ATTRIBUTES, "").await;
    change("relationship touch user:ann#unit@int:1 user:ann#unit@int:2").await;
    let single = ATTRIBUTES.replace("set<int>", "int");
    site.write_schema("acme", &single, "").await;
    let mapping = site.file("hr.toml", "source = \"hr\"\nrelations = [\"user#level\"]");
    let rows =
        site.file("rows.jsonl", "{\"key\":\"1\",\"version\":1,\"relationships\":[\"user:ann#level@int:high\"]}\n");
    change(&format!("connect run {mapping} --source {rows} --once")).await;
    let active = site.fields("schema versions --store acme", &["version"]).await;
    change(&format!("schema release {}", active[0][0].as_str().expect("a version"))).await;
    let candidate = site.write_schema("acme", &format!("{single}\ndefinition team {{}}"), " --candidate").await;
    let candidate = candidate["version"].as_str().expect("a version");
    change(&format!("schema rollout start {candidate} --by subject --share 10%")).await;
    change("subject suspend user:max --reason theft").await;
    site.done("store limit acme 2").await;
    let content = async || {
        let mut versions = site.fields("schema versions --store acme", &["version", "state"]).await;
        // Earlier versions are history.
        versions.retain(|version| version[0] == active[0][0] || version[0] == candidate);
        (
            change("relationship read --all").await.out,
            versions,
            site.fields("schema rollout status --store acme", &["version", "by", "share"]).await,
            site.fields("subject list --store acme", &["subject", "reason", "until"]).await,
            site.fields("store list", &["name", "relationships", "relationship_limit"]).await,
        )
    };
    let original = content().await;
    assert!(original.0.contains("level@int:=unknown") && original.0.lines().count() == 4, "{original:?}");
    assert_eq!(original.1.len(), 2, "{original:?}");
    let (restored, _) = site.delete_and_restore("acme").await;
    assert_eq!(content().await, original);
    assert_eq!(restored.json()["relations_without_source"], json!(["user#level"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_schema_and_several_pages_of_relationships_come_back() {
    let site = Site::of(Cluster::form(1).await);
    site.done("store create acme").await;
    site.write_schema("acme", &format!("{SCHEMA}\n// {}", "x".repeat(100_000)), "").await;
    let lines = Vec::from_iter((0..3_000).map(|number| format!("document:{number:0>1000}#viewer@user:ann")));
    site.done(&format!("relationship import {} --store acme", site.file("all.txt", &lines.join("\n")))).await;
    assert_eq!(site.delete_and_restore("acme").await.0.json()["relationships"], 3_000);
    let read = site.done("relationship read --all --store acme").await;
    assert!(read.out.lines().eq(lines.iter().map(String::as_str)), "{} lines", read.out.lines().count());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_about_states_before_the_copy_was_complete_are_refused() {
    let site = Site::of(Cluster::form(1).await);
    site.create_acme().await;
    site.done("subject suspend user:tom --reason fraud --store acme").await;
    let (restored, then) = site.delete_and_restore("acme").await;
    let copying = site.fields("relationship log document:plan --store acme", &["zookie"]).await;
    let copying = copying[0][0].as_str().expect("a zookie");
    site.back_up().await;
    let id = restored.json()["id"].as_str().expect("an id").to_owned();
    let mut lines = vec![
        format!("relationship undo {copying} --yes --store acme"),
        format!("{} --as early", site.restore_line(&id, copying)),
    ];
    for state in [format!("--at {then}"), format!("--consistency exact --zookie {copying}")] {
        for query in [
            "relationship read --all",
            "relationship log --subject user:ann",
            "permission review --subject user:ann",
            "permission check document:plan view user:tom",
            "permission lookup-subjects document:plan view user",
        ] {
            lines.push(format!("{query} {state} --store acme"));
        }
    }
    for line in lines {
        let refused = ran(&site.cluster, &line).await;
        assert!(refused.code == Some(1) && refused.err.contains("this store was restored"), "{line}: {refused:?}");
    }
    let complete = restored.json()["zookie"].as_str().expect("a zookie").to_owned();
    for state in [format!("--at {}", now().await), format!("--consistency exact --zookie {complete}")] {
        let read = site.done(&format!("relationship read --all {state} --store acme")).await;
        assert_eq!(read.out.lines().count(), 2, "{read:?}");
        let tom =
            ran(&site.cluster, &format!("permission check document:plan view user:tom {state} --store acme")).await;
        assert_eq!(tom.code, Some(3), "{tom:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suspensions_that_were_made_in_a_deleted_copy_and_the_seal_come_back() {
    let site = Site::of(Cluster::form(1).await);
    site.create_acme().await;
    site.done("subject suspend user:max --reason theft --store acme").await;
    let (_, then) = site.delete_and_restore("acme").await;
    site.done("store delete acme --yes").await;
    let second = site.done(&site.restore_line("acme", &then)).await;
    assert_eq!(second.json()["deleted_copies"], json!([]), "Max is suspended in every copy");
    site.done("subject suspend user:tom --reason fraud --store acme").await;
    site.done("store delete acme --yes").await;
    let third = site.done(&site.restore_line("acme", &then)).await;
    assert_eq!((&third.json()["deleted_copies"], &third.json()["sealed"]), (&json!([]), &json!(false)));
    assert_eq!(viewers(&site.cluster, "acme").await, ["ann"]);
    let suspended = site.fields("subject list --store acme", &["subject", "reason"]).await;
    assert_eq!(json!(suspended), json!([["user:max", "theft"], ["user:tom", "fraud"]]));

    let open = now().await;
    site.done("store seal acme").await;
    site.back_up().await;
    let beside = site.done(&format!("{} --as beside", site.restore_line("acme", &open))).await;
    site.done("store delete acme --yes").await;
    site.back_up().await;
    let instead = site.done(&site.restore_line("acme", &open)).await;
    for (name, restored) in [("beside", beside), ("acme", instead)] {
        assert!(restored.json()["sealed"] == true && restored.err.contains("store unseal"), "{restored:?}");
        let stores = site.fields("store list", &["name", "state"]).await;
        assert!(stores.contains(&vec![json!(name), json!("sealed")]), "{stores:?}");
        site.done(&format!("store unseal {name}")).await;
        assert_eq!(viewers(&site.cluster, name).await, ["ann"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_copy_is_reported_under_any_name_and_after_its_history() {
    let flags = ["--history-retain-ms=3000", "--history-retain-entries=1"].map(str::to_owned).to_vec();
    let site = Site::of(Cluster::form_with(1, Settings { flags, ..Settings::default() }).await);
    site.create_acme().await;
    let then = now().await;
    site.back_up().await;
    let restore = async |name: &str| site.done(&format!("{} --as {name}", site.restore_line("acme", &then))).await;
    restore("first").await;
    site.done("subject suspend user:tom --reason fraud --store first").await;
    site.done("store delete first --yes").await;
    let later = write(&site.cluster, 0, TOM).await;
    eventually("the end of that history", LIMIT, async || {
        write(&site.cluster, 0, ANN).await;
        site.cluster.client(0).read(filter("document"), exactly(&later)).await.err().ok_or("it is kept")
    })
    .await;
    eventually("the removal of the deleted store", LIMIT, async || {
        let second = restore("second").await;
        site.done("store delete second --yes").await;
        let copies = second.json()["deleted_copies"].clone();
        assert_eq!((&copies[0]["name"], &copies[0]["suspensions"]), (&json!("first"), &json!(1)), "{second:?}");
        if second.err.contains("History no longer has the subjects") { Ok(()) } else { Err(second.err) }
    })
    .await;

    // Without the original, that copy may have served in its place.
    site.done("store delete acme --yes").await;
    site.back_up().await;
    let refused = ran(&site.cluster, &site.restore_line("acme", &then)).await;
    assert!(refused.code == Some(1) && refused.err.contains("add --without-later-suspensions"), "{refused:?}");
    site.done(&format!("{} --without-later-suspensions", site.restore_line("acme", &then))).await;
}
