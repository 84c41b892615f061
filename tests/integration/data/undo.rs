//! Tests `quorate relationship undo` against the two rules in `docs/operate/undo.md`, such as that an undo grants no
//! new access. `src/service/history/tests/rules.rs` has many more orders of events, and `tests/model` random ones.

use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::wire::openfga::open_fga_service_client::OpenFgaServiceClient;
use crate::harness::wire::openfga::{TupleKeyWithoutCondition, WriteRequest, WriteRequestDeletes};
use crate::harness::{Cluster, KEY, Ran, binary, run_command};

const LIMIT: Duration = Duration::from_secs(120);
const SCHEMA: &str = "use attributes
use expiration
caveat cleared(have int, need int) { have >= need }
caveat over(amount int, limit int) { amount > limit }
caveat near(amount int, limit int) { amount - limit < 10 && limit - amount < 10 }
definition user { attribute clearance: int }
definition account {
    relation signer: user | user with expiration
    relation banned: user | user with over | user with near
    attribute level: int
    permission pay = signer - banned
    permission read = cleared(subject.clearance, level)
}";
const MODEL: &str = "model\n  schema 1.1\ntype user\ntype account\n  relations\n    define signer: [user]\n    \
                     define banned: [user]\n    define pay: signer but not banned\n";
const TOM_PAYS: &str = r#"account:1 pay user:tom --context {"amount":5000}"#;

/// A store in a cluster of one node.
struct Store {
    cluster: Cluster,
    directory: TempDir,
    name: &'static str,
}

impl Store {
    async fn with(cluster: Cluster) -> Self {
        let store = Self { cluster, directory: TempDir::new().unwrap(), name: "default" };
        store.write_schema(SCHEMA).await;
        store
    }

    /// Turns to a new store of OpenFGA, and returns its id.
    async fn switch_to_openfga(&mut self) -> String {
        let created = self.done("store create fga --language openfga --json").await.json();
        self.name = "fga";
        self.write_schema(MODEL).await;
        created["id"].as_str().unwrap().to_owned()
    }

    fn address(&self) -> &str {
        &self.cluster.nodes[0].client_address
    }

    /// Runs a command line whose words are divided by single spaces.
    async fn run(&self, line: &str) -> Ran {
        let mut command = binary();
        command
            .args(line.split(' '))
            .args(["--endpoint", self.address(), "--key", KEY])
            .current_dir(self.directory.path());
        command.envs((self.name != "default").then_some(("QUORATE_STORE", self.name)));
        run_command(command, LIMIT).await
    }

    async fn done(&self, line: &str) -> Ran {
        let ran = self.run(line).await;
        assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
        ran
    }

    async fn write_schema(&self, text: &str) {
        let file = if text.starts_with("model") { "model.fga" } else { "schema.zed" };
        std::fs::write(self.directory.path().join(file), text).unwrap();
        self.done(&format!("schema write {file}")).await;
    }

    /// Returns the zookie.
    async fn write(&self, line: &str) -> String {
        self.done(&format!("relationship {line} --json")).await.json()["zookie"].as_str().unwrap().to_owned()
    }

    async fn undo(&self, arguments: &str) -> Ran {
        self.run(&format!("relationship undo --yes {arguments}")).await
    }

    async fn denies(&self, query: &str) -> bool {
        let ran = self.run(&format!("permission check {query} --consistency full")).await;
        assert!(ran.out.starts_with("allowed") || ran.out.starts_with("denied"), "{ran:?}");
        ran.out.starts_with("denied")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_writes_are_undone_in_turn_and_an_incomplete_undo_is_reported() {
    let store = Store::with(Cluster::form(1).await).await;
    store.write("touch account:1#level@int:3 user:tom#clearance@int:1").await;
    let first = store.write("touch user:tom#clearance@int:3 account:1#signer@user:tom").await;
    let second =
        store.write("touch user:tom#clearance@int:5 account:1#signer@user:tom[expiration:2999-01-01T00:00:00Z]").await;

    let too_early = store.undo(&first).await;
    let last_line = too_early.out.lines().last().unwrap();
    assert!(last_line.starts_with("incomplete") && last_line.contains("clearance@int:5"), "{too_early:?}");
    assert_eq!(too_early.code, Some(9));
    let required = store.undo(&format!("{first} --json")).await;
    let summary: Value = serde_json::from_str(required.out.lines().last().unwrap()).unwrap();
    assert_eq!((required.code, &summary["remaining"], &summary["complete"]), (Some(9), &json!(2), &json!(false)));
    let unconfirmed = store.run(&format!("relationship undo {first}")).await;
    assert!(unconfirmed.code == Some(9) && unconfirmed.out.contains("incomplete"), "{unconfirmed:?}");

    for write in [second, first] {
        let undone = store.undo(&write).await;
        assert_eq!(undone.code, Some(0), "{undone:?}");
    }
    assert!(store.denies("account:1 read user:tom").await && store.denies(TOM_PAYS).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_undo_of_one_write_of_an_import_names_the_others() {
    let store = Store::with(Cluster::form(1).await).await;
    let people = ["ann", "bob", "tom"];
    std::fs::write(
        store.directory.path().join("in.txt"),
        people.map(|who| format!("account:1#signer@user:{who}\n")).concat(),
    )
    .unwrap();
    let last = store.write("import in.txt --batch 1").await;
    let undone = store.undo(&last).await;
    let last_line = undone.out.lines().last().unwrap();
    assert!(undone.code == Some(9) && last_line.starts_with("incomplete: this is one of several"), "{undone:?}");
    let required = store.undo(&format!("{last} --json")).await;
    let summary: Value = serde_json::from_str(required.out.lines().last().unwrap()).unwrap();
    assert_eq!((required.code, &summary["complete"]), (Some(9), &json!(false)));

    let rest = summary["undo_operation"].as_str().unwrap().trim_start_matches("quorate ");
    store.done(&format!("{rest} --yes")).await;
    for who in people {
        assert!(store.denies(&format!("account:1 signer user:{who}")).await);
    }
    assert_eq!(store.undo(&last).await.code, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_restores_no_grant_without_its_ban() {
    let store = Store::with(Cluster::form(1).await).await;
    store.write(r#"touch account:1#signer@user:tom account:1#banned@user:tom[over:{"limit":100}]"#).await;
    let accident = store.write("delete --resource-type account --yes").await;
    store.write_schema(&SCHEMA.replace(" | user with over", "")).await;
    let undone = store.undo(&accident).await;
    assert!(undone.out.contains("a restriction of the same write") && store.denies(TOM_PAYS).await, "{undone:?}");

    store.write("touch account:1#signer@user:tom account:1#banned@user:tom").await;
    let accident = store.write("delete account:1#signer@user:tom").await;
    store.write("delete account:1#banned@user:tom").await;
    let undone = store.undo(&accident).await;
    assert!(undone.out.contains("may allow account:1#pay@user:tom") && store.denies(TOM_PAYS).await, "{undone:?}");
    assert_eq!(undone.code, Some(9), "a restoration is held back");
    assert_eq!(store.undo(&format!("{accident} --allow-new-access")).await.code, Some(0));
    assert!(!store.denies(TOM_PAYS).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_weakened_ban_that_was_touched_again_is_restored_or_the_undo_fails() {
    let store = Store::with(Cluster::form(1).await).await;
    for (caveat, is_ordered) in [("over", true), ("near", false)] {
        let ban = |limit: u32| {
            format!(r#"touch account:1#signer@user:tom account:1#banned@user:tom[{caveat}:{{"limit":{limit}}}]"#)
        };
        store.write(&ban(4_999)).await;
        let stolen = store.write(&ban(1_000_000)).await;
        store.write(&ban(1_000_000)).await;
        let undone = store.undo(&stolen).await;
        // Against a later write, even a restored ban is reported for review.
        assert_eq!(
            (undone.code, store.denies(TOM_PAYS).await),
            (Some(if is_ordered { 9 } else { 1 }), is_ordered),
            "{undone:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ban_stays_while_a_request_can_name_a_version_that_reads_it() {
    let mut store = Store::with(Cluster::form(1).await).await;
    let versions = store.done("schema versions --json").await;
    let active: Value = serde_json::from_str(versions.out.lines().next().unwrap()).unwrap();
    store.done(&format!("schema release {}", active["version"].as_str().unwrap())).await;
    for newer in [SCHEMA.replace(" - banned", ""), MODEL.replace(" but not banned", "")] {
        if newer.starts_with("model") {
            store.switch_to_openfga().await;
        }
        store.write_schema(&newer).await;
        let ban = store.write("touch account:1#banned@user:tom").await;
        store.write("touch account:1#banned@user:tom").await;
        let undone = store.undo(&ban).await;
        assert!(
            undone.code == Some(9) && undone.out.contains("speaks against the undo; access may remain"),
            "{undone:?}"
        );
        assert!(!store.denies("account:1 banned user:tom").await);

        // Applications of the newer version may take it for a right, so it does not return against a revocation either.
        let deletion = store.write("delete account:1#banned@user:tom").await;
        store.write("delete account:1#banned@user:tom").await;
        let undone = store.undo(&deletion).await;
        assert!(undone.code == Some(9) && store.denies("account:1 banned user:tom").await, "{undone:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_that_openfga_refuses_speaks_against_an_undo() {
    let cluster = Cluster::form(1).await;
    let mut store = Store::with(cluster).await;
    let store_id = store.switch_to_openfga().await;
    store.write("touch account:1#signer@user:ann account:1#signer@user:tom").await;
    let accident = store.write("delete --resource-type account --yes").await;
    let tom =
        TupleKeyWithoutCondition { object: "account:1".into(), relation: "signer".into(), user: "user:tom".into() };
    let deletes = Some(WriteRequestDeletes { tuple_keys: vec![tom], ..Default::default() });
    let mut request = tonic::Request::new(WriteRequest { store_id, deletes, ..Default::default() });
    request.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().unwrap());
    let mut client = OpenFgaServiceClient::connect(format!("http://{}", store.address())).await.unwrap();
    let refused = client.write(request).await.unwrap_err();
    assert!(refused.message().contains("does not exist"), "{refused:?}");
    let undone = store.undo(&accident).await;
    assert!(!store.denies("account:1 signer user:ann").await, "{undone:?}");
    let is_denied = store.denies("account:1 signer user:tom").await;
    assert_eq!((is_denied, undone.err.contains("warning")), (true, false), "{undone:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_undo_of_a_write_that_a_migration_copied_warns() {
    let mut source = Store::with(Cluster::form(1).await).await;
    let mut target = Store::with(Cluster::form_beside(&source.cluster, 1).await).await;
    for command in ["from-spicedb", "from-openfga"] {
        if command == "from-openfga" {
            source.switch_to_openfga().await;
        }
        source.write("touch account:1#signer@user:tom").await;
        target.done(&format!("migrate {command} --from {} --from-key {KEY}", source.address())).await;
        target.name = source.name;
        let copied = target.done("relationship log account:1 --json").await.json();
        let undone = target.undo(copied["zookie"].as_str().unwrap()).await;
        assert!(undone.err.contains("warning: a move has copied this write"), "{undone:?}");
    }
}
