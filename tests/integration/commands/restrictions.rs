//! Tests, through the command line, that revoked access stays revoked: after an undo, a second suspension of a subject,
//! a move (a migration to another cluster) or a restore, in an access review, and with limited API keys.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{
    Cluster, KEY, Ran, SETTLE_LIMIT, Settings, binary, delete, eventually, filter, fully, run, run_command, touch,
    within,
};

const LIMIT: Duration = Duration::from_secs(120);
const SCHEMA: &str = "use attributes
caveat cleared(have int, need int) { have >= need }
caveat funded(balances map<int>, account string) { balances[account] > 0 }
definition user {
    attribute clearance: int
}
definition payment {
    relation approver: user | user with funded
    relation clerk: user
    attribute level: int
    permission read = cleared(subject.clearance, level)
}
definition receipt {
    relation payment: payment
    permission view = payment->approver
}";

/// A cluster of one node with [`SCHEMA`], and a directory for files.
struct Site {
    cluster: Cluster,
    directory: TempDir,
}

impl Site {
    /// Each of `keys` is the arguments of `key create`; they are returned in this order.
    async fn start(keys: &[&str]) -> (Self, Vec<String>) {
        let directory = TempDir::new().unwrap();
        let file = directory.path().join("keys.toml").display().to_string();
        let mut created = Vec::new();
        for key in keys {
            let line = format!("key create {key} --append-to {file}");
            let ran = run(&line.split(' ').collect::<Vec<_>>(), LIMIT).await;
            assert_eq!(ran.code, Some(0), "{ran:?}");
            created.push(ran.out.trim().to_owned());
        }
        let flags = if keys.is_empty() { Vec::new() } else { vec!["--key-file".to_owned(), file] };
        let site = Self { cluster: Cluster::form_with(1, Settings { flags, ..Settings::default() }).await, directory };
        std::fs::write(site.path("schema.zed"), SCHEMA).unwrap();
        site.done(&format!("schema write {}", site.path("schema.zed"))).await;
        (site, created)
    }

    async fn beside(&self) -> Self {
        Self { cluster: Cluster::form_beside(&self.cluster, 1).await, directory: TempDir::new().unwrap() }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn address(&self) -> &str {
        &self.cluster.nodes[0].client_address
    }

    /// Runs a command line whose words are divided by single spaces.
    async fn run(&self, key: &str, line: &str) -> Ran {
        let mut command = binary();
        command.args(line.split(' ')).args(["--endpoint", self.address(), "--key", key]);
        run_command(command, LIMIT).await
    }

    async fn done(&self, line: &str) -> Ran {
        let ran = self.run(KEY, line).await;
        assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
        ran
    }

    async fn zookie(&self, line: &str) -> String {
        self.done(&format!("{line} --json")).await.json()["zookie"].as_str().unwrap().to_owned()
    }

    async fn allows(&self, query: &str) -> bool {
        let ran = self.run(KEY, &format!("permission check {query} --consistency full")).await;
        assert!(ran.out.starts_with("allowed") || ran.out.starts_with("denied"), "{ran:?}");
        ran.out.starts_with("allowed")
    }

    async fn documents(&self, line: &str) -> Vec<Value> {
        self.done(&format!("{line} --json")).await.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_gives_nothing_back_that_was_revoked_again() {
    let (mut site, _) = Site::start(&[]).await;
    let names = ["ann", "tom", "bob", "eve", "zoe"];
    site.cluster.client(0).write(names.map(|name| touch(&format!("payment:5#approver@user:{name}")))).await.unwrap();
    let accident = site.zookie("relationship delete --resource-type payment --yes").await;
    site.cluster.client(0).write([delete("payment:5#approver@user:tom")]).await.unwrap();
    site.done("relationship delete --subject-type user --subject-id bob").await;
    site.done("relationship delete --subject-type user --subject-id eve --skip-owned").await;

    // With a source, the filter is sent for each other relation.
    std::fs::write(site.path("crm.toml"), "source = \"crm\"\nrelations = [\"payment#clerk\"]").unwrap();
    let row = r#"{"key": "1", "version": 1, "relationships": ["payment:5#clerk@user:zoe"]}"#;
    std::fs::write(site.path("crm.jsonl"), format!("{row}\n")).unwrap();
    site.done(&format!("connect run {} --source {} --once", site.path("crm.toml"), site.path("crm.jsonl"))).await;
    site.done("relationship delete --subject-type user --subject-id zoe --skip-owned --yes").await;

    // Traces are part of the state that a new node gets.
    site.cluster.client(0).snapshot().await.unwrap();
    site.cluster.add_node().await;
    site.cluster.nodes.swap(0, 1);
    let undone = site.done(&format!("relationship undo {accident} --yes")).await;
    assert!(undone.out.contains("speaks against the undo") && !undone.err.contains("warning"), "{undone:?}");
    for name in names {
        assert_eq!(site.allows(&format!("payment:5 approver user:{name}")).await, name == "ann", "{name}: {undone:?}");
    }

    site.done("relationship touch payment:5#level@int:4 user:tom#clearance@int:5").await;
    let lowered = site.zookie("relationship touch user:tom#clearance@int:2").await;
    site.done("relationship delete user:tom#clearance@int:2").await;
    site.done(&format!("relationship undo {lowered} --yes")).await;
    assert!(!site.allows("payment:5 read user:tom").await);
    site.cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_undos_bring_no_grant_back() {
    let (site, _) = Site::start(&[]).await;
    let grant = site.zookie("relationship touch payment:5#approver@user:tom").await;
    site.done("relationship touch payment:5#approver@user:ann").await;
    let accident = site.zookie("relationship delete --resource-type payment --yes").await;
    let unconfirmed = site.done(&format!("relationship undo {grant}")).await;
    assert!(unconfirmed.err.contains("with --yes, the undo is recorded"), "{unconfirmed:?}");
    site.done(&format!("relationship undo {grant} --yes")).await;
    let undone = site.done(&format!("relationship undo {accident} --yes")).await;
    assert!(undone.out.contains("speaks against the undo"), "{undone:?}");
    assert!(!site.allows("payment:5 approver user:tom").await && site.allows("payment:5 approver user:ann").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspension_covers_escaped_ids_and_only_a_key_that_may_resume_shortens_it() {
    let (site, keys) = Site::start(&["alarm --scope suspend --only-call suspend=Suspend"]).await;
    site.done("relationship touch payment:5#approver@user:bea=40example=2Ecom").await;
    site.done("subject suspend user:bea@example.com --all-stores --reason stolen").await;
    assert!(!site.allows("payment:5 approver user:bea=40example=2Ecom").await);
    site.done("subject resume user:bea@example.com --all-stores").await;
    assert!(site.allows("payment:5 approver user:bea=40example=2Ecom").await);

    // Either form covers the stores of both languages.
    let model = "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n";
    std::fs::write(site.path("model.fga"), model).unwrap();
    site.done("store create fga --language openfga").await;
    site.done(&format!("schema write {} --store fga", site.path("model.fga"))).await;
    site.done("relationship touch doc:1#viewer@user:bea@example.com --store fga").await;
    site.done("subject suspend user:bea=40example=2Ecom --all-stores --reason stolen").await;
    assert!(!site.allows("doc:1 viewer user:bea@example.com --store fga").await);
    site.done("subject resume user:bea=40example=2Ecom --all-stores").await;
    assert!(site.allows("doc:1 viewer user:bea@example.com --store fga").await);

    // The escaped names do not count towards the limit of a request.
    let many: Vec<String> = (0..600).map(|n| format!("user:u{n}@example.com")).collect();
    site.done(&format!("subject resume {} --all-stores", many.join(" "))).await;

    // An account that has only attributes is known, and keeps them when its relationships are deleted.
    site.done("relationship touch user:tom#clearance@int:5").await;
    let suspended = site.done("subject suspend user:tom --reason stolen").await;
    assert!(!suspended.err.contains("warning"), "{suspended:?}");
    let deleted = site.done("relationship delete --subject-type user --subject-id tom --skip-owned --yes").await;
    assert!(
        deleted.err.contains("user:tom#clearance@int:5") && deleted.err.contains("--resource-id tom"),
        "{deleted:?}"
    );

    let alarmed = site.run(&keys[0], "subject suspend user:tom --reason logins --until 1h --shorten").await;
    assert!(alarmed.code == Some(0) && alarmed.out.contains("longer suspension stays for user:tom"), "{alarmed:?}");
    assert_eq!(site.documents("subject list").await[0]["until"], Value::Null);
    site.done("subject suspend user:tom --reason leave --until 1h --shorten").await;
    assert_ne!(site.documents("subject list").await[0]["until"], Value::Null);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_key_sees_no_stored_value_and_writes_where_it_reads() {
    let keys = [
        "receipts --scope read --only-type receipt",
        "app --scope read,write --only-store write=acme",
        "reporter --scope read,write --only-store read=acme",
    ];
    let (site, keys) = Site::start(&keys).await;
    site.done(
        r#"relationship touch receipt:r#payment@payment:5 payment:5#approver@user:ann[funded:{"account":"A-4711"}]"#,
    )
    .await;
    for query in ["check receipt:r view user:ann", "lookup-resources receipt view user:ann"] {
        let ran = site.run(&keys[0], &format!(r#"permission {query} --context {{"balances":{{}}}}"#)).await;
        assert!(ran.err.contains("could not be evaluated") && !ran.err.contains("A-4711"), "{ran:?}");
    }

    site.done("store create acme").await;
    site.done(&format!("schema write {} --store acme", site.path("schema.zed"))).await;
    for key in &keys[1..] {
        let unnamed = site.run(key, "relationship touch payment:5#approver@user:tom").await;
        assert!(unnamed.code != Some(0) && unnamed.err.contains("names no store"), "{unnamed:?}");
        let named = site.run(key, "relationship touch payment:5#approver@user:tom --store acme").await;
        assert_eq!(named.code, Some(0), "{named:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_of_a_cycle_names_no_object_of_another_type_to_a_limited_key() {
    const CYCLE: &str = "definition user {}
        definition deal {
            relation member: user
            relation rival: deal
            permission view = member - rival->view
        }
        definition receipt {
            relation deal: deal
            permission view = deal->view
        }";
    let (site, keys) = Site::start(&["receipts --scope read --only-type receipt"]).await;
    std::fs::write(site.path("cycle.zed"), CYCLE).unwrap();
    site.done(&format!("schema write {}", site.path("cycle.zed"))).await;
    site.done("relationship touch receipt:r#deal@deal:one deal:one#member@user:ann deal:one#rival@deal:secret").await;
    site.done("relationship touch deal:secret#member@user:ann deal:secret#rival@deal:one").await;
    std::fs::write(site.path("checks"), "receipt:r#view@user:ann\n").unwrap();
    let bulk = format!("bulk {}", site.path("checks"));
    for query in [
        "check receipt:r view user:ann",
        bulk.as_str(),
        "lookup-resources receipt view user:ann",
        "lookup-subjects receipt:r view user",
        "expand receipt:r view",
    ] {
        for (key, is_named) in [(keys[0].as_str(), false), (KEY, true)] {
            let ran = site.run(key, &format!("permission {query} --json")).await;
            let all = format!("{}{}", ran.out, ran.err);
            assert!(all.contains("cycle"), "{query}: {ran:?}");
            assert_eq!(all.contains("deal:one") || all.contains("deal:secret"), is_named, "{query}: {ran:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_warns_of_suspensions_and_keeps_a_value_unknown() {
    let (site, _) = Site::start(&[]).await;
    let schema = "use attributes\ndefinition user {\nattribute blocked: bool\nattribute regions: set<string>\n}";
    std::fs::write(site.path("flags.zed"), schema).unwrap();
    site.done(&format!("schema write {}", site.path("flags.zed"))).await;
    site.done("relationship touch user:ann#regions@string:eu user:ann#regions@string:us").await;
    let plain = site.done("relationship export --all").await;
    assert!(!plain.err.contains("warning"), "{plain:?}");

    site.done("subject suspend user:ann --reason stolen").await;
    std::fs::write(site.path("hr.toml"), "source = \"hr\"\nrelations = [\"user#blocked\"]").unwrap();
    let row = r#"{"key": "1", "version": 1, "relationships": ["user:tom#blocked@bool:maybe"]}"#;
    std::fs::write(site.path("hr.jsonl"), format!("{row}\n")).unwrap();
    site.done(&format!("connect run {} --source {} --once", site.path("hr.toml"), site.path("hr.jsonl"))).await;
    let warned = site.done("relationship export --all").await;
    assert!(warned.err.contains("warning: subjects are suspended"), "{warned:?}");
    assert_eq!(warned.out.lines().count(), 5, "{warned:?}");

    std::fs::write(site.path("all.txt"), warned.out).unwrap();
    site.done("store create copy").await;
    site.done(&format!("schema write {} --store copy", site.path("flags.zed"))).await;
    site.done(&format!("relationship import {} --store copy", site.path("all.txt"))).await;
    let copied = site.done("relationship export --all --store copy").await;
    assert_eq!(copied.out, format!("{}user:tom#blocked@bool:=unknown\n", plain.out));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_copies_suspensions_and_floors() {
    let (source, keys) = Site::start(&["reader --scope read"]).await;
    let target = source.beside().await;
    source.done("store create acme").await;
    target.done("store create own").await;
    let backup = format!("migrate to-backup {}", source.path("old.zedbackup"));
    std::fs::write(source.path("plain.zed"), "definition user {}\ndefinition payment { relation approver: user }")
        .unwrap();
    for line in [
        format!("schema write {}", source.path("plain.zed")).as_str(),
        "relationship touch payment:5#approver@user:tom payment:5#approver@user:eve payment:5#approver@user:ada",
        "floor set payment=fully-consistent",
        "subject suspend user:tom --reason stolen",
        "subject suspend user:eve --reason left --origin hr --until 7d --all-stores",
    ] {
        source.done(&format!("{line} --store acme")).await;
    }
    let from = |key: &str| format!("--from {} --from-key {key} --from-store acme --store own", source.address());
    let copy = |key: &str| format!("migrate from-spicedb --state {} {}", target.path("state.json"), from(key));
    let verify = format!("migrate verify --settle 1ms {}", from(KEY));

    let blind = target.run(KEY, &copy(&keys[0])).await;
    assert!(blind.code == Some(1) && blind.err.contains("may have suspensions"), "{blind:?}");
    {
        let mut command = binary();
        command.args(copy(KEY).split(' ')).args(["--endpoint", target.address(), "--key", KEY]);
        command.env("QUORATE_MUTANT", "move-without-suspensions");
        assert_eq!(run_command(command, LIMIT).await.code, Some(0));
        assert!(target.allows("payment:5 approver user:tom --store own").await, "the bug shows");
        assert_eq!(target.run(KEY, &verify).await.code, Some(1));
    }
    target.done(&copy(KEY)).await;
    target.done(&verify).await;
    assert!(target.done("floor list --store own").await.out.contains("fully-consistent"));
    let originals = source.documents("subject list --store acme").await;
    let copies = target.documents("subject list --all-stores").await;
    assert_eq!(copies.len(), 2, "{copies:?}");
    for (original, copy) in originals.iter().zip(&copies) {
        assert!(["subject", "origin", "until"].iter().all(|name| original[*name] == copy[*name]), "{original} {copy}");
        assert_eq!(copy["store"], "own");
    }

    // Each run follows the source, and leaves the target's own suspensions alone.
    source.done("subject resume user:tom --store acme").await;
    source.done("subject suspend user:ada --reason phished --store acme").await;
    target.done("subject suspend user:zoe --reason own --store own").await;
    let differs = target.run(KEY, &verify).await;
    assert!(differs.code == Some(1) && differs.out.contains("user:ada is suspended there"), "{differs:?}");
    target.done(&copy(KEY)).await;
    target.done(&verify).await;
    let suspended = target.documents("subject list --store own").await;
    assert_eq!(
        suspended.iter().map(|it| it["subject"].clone()).collect::<Vec<_>>(),
        ["user:ada", "user:eve", "user:zoe"]
    );

    // The end of a longer suspension at the source does not end the target's own.
    target.done("subject suspend user:bob --reason own --until 1d --store own").await;
    for line in ["subject suspend user:bob --reason leave --until 7d", "subject resume user:bob"] {
        source.done(&format!("{line} --store acme")).await;
        target.done(&copy(KEY)).await;
        assert!(target.done("subject list --store own").await.out.contains("user:bob"), "after {line}");
    }

    let refused = source.run(KEY, &format!("{backup} --store acme")).await;
    assert!(refused.code == Some(1) && refused.err.contains("user:ada, user:eve"), "{refused:?}");
    assert!(!Path::new(&source.path("old.zedbackup")).exists());
    assert!(source.done(&format!("{backup} --store acme --skip-restrictions")).await.err.contains("user:ada"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_following_migration_copies_suspensions_before_later_grants_and_at_its_stop() {
    let (source, _) = Site::start(&[]).await;
    let target = source.beside().await;
    let mut command = tokio::process::Command::from(binary());
    command.args(["migrate", "from-spicedb", "--follow", "--from", source.address(), "--from-key", KEY]);
    command.args(["--endpoint", target.address(), "--key", KEY, "--state"]).arg(target.path("state.json"));
    let mut follower = command.kill_on_drop(true).spawn().unwrap();
    // The second one is written after the copy has begun, so it arrives as a change.
    for name in ["ann", "tom"] {
        source.done(&format!("relationship touch payment:5#approver@user:{name}")).await;
        let check = format!("permission check payment:5 approver user:{name} --consistency full");
        eventually("the relationship arrives", LIMIT, async || {
            let ran = target.run(KEY, &check).await;
            if ran.out.starts_with("allowed") { Ok(()) } else { Err(ran) }
        })
        .await;
    }
    for name in ["bob", "eve", "zoe"] {
        let grant = format!("payment:5#approver@user:{name}");
        source.done(&format!("subject suspend user:{name} --reason stolen")).await;
        source.cluster.client(0).write([touch(&grant)]).await.unwrap();
        eventually("the relationship arrives", LIMIT, async || {
            let (stored, _) = target.cluster.client(0).read(filter("payment"), fully()).await.unwrap();
            if stored.contains(&grant) { Ok(()) } else { Err(stored) }
        })
        .await;
        assert!(!target.allows(&format!("payment:5 approver user:{name}")).await, "{name}");
    }
    source.done("subject suspend user:tom --reason stolen").await;
    kill(Pid::from_raw(i32::try_from(follower.id().unwrap()).unwrap()), Signal::SIGINT).unwrap();
    assert!(within("the move ends", LIMIT, follower.wait()).await.unwrap().success());
    assert!(!target.allows("payment:5 approver user:tom").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_of_openfga_moves_with_its_suspensions() {
    let (source, _) = Site::start(&[]).await;
    let target = source.beside().await;
    let model = "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n";
    std::fs::write(source.path("model.fga"), model).unwrap();
    let created = source.done("store create fga --language openfga --json").await.json();
    let id = created["id"].as_str().unwrap();
    for line in [
        format!("schema write {}", source.path("model.fga")).as_str(),
        "relationship touch doc:1#viewer@user:tom doc:1#viewer@user:ada",
        "subject suspend user:tom --reason stolen",
    ] {
        source.done(&format!("{line} --store {id}")).await;
    }
    let state = target.path("state");
    let copy = format!("migrate from-openfga --state {state} --only {id} --from {} --from-key {KEY}", source.address());
    let tom = format!("doc:1 viewer user:tom --store {id}");
    target.done(&copy).await;
    assert!(!target.allows(&tom).await && target.allows(&format!("doc:1 viewer user:ada --store {id}")).await);
    source.done(&format!("subject resume user:tom --store {id}")).await;
    target.done(&copy).await;
    assert!(target.allows(&tom).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_that_cannot_read_lift_no_ban_and_notice_an_impossible_deletion() {
    let (site, keys) = Site::start(&["ci --scope schema", "hr --scope write"]).await;
    let [ci, hr] = &keys[..] else { unreachable!("two keys") };
    let code = async |key: &str, line: &str| site.run(key, line).await.code;
    assert_eq!(code(hr, "relationship delete payment:1#clerk@user:tom").await, Some(0));
    let impossible = site.run(hr, "relationship delete payment:1#clerk@receipt:1").await;
    assert!(impossible.code == Some(1) && impossible.err.contains("not allowed"), "{impossible:?}");

    let candidate = async |file: &str, store: &str| {
        let kept =
            site.done(&format!("schema write {} --candidate --json --store {store}", site.path(file))).await.json();
        format!("schema rollout start {} --by subject --share 1% --store {store}", kept["version"].as_str().unwrap())
    };
    std::fs::write(site.path("next.zed"), format!("{SCHEMA}\ndefinition room {{}}")).unwrap();
    assert_eq!(code(ci, &candidate("next.zed", "default").await).await, Some(0), "SpiceDB's language needs no search");

    site.done("store create fga --language openfga").await;
    let write = |banned: &str| {
        let relations = format!("    define banned: [{banned}]\n    define view: [user] but not banned\n");
        let model = format!("model\n  schema 1.1\ntype user\ntype bot\ntype doc\n  relations\n{relations}");
        std::fs::write(site.path("model.fga"), model).unwrap();
        format!("schema write {} --store fga", site.path("model.fga"))
    };
    assert_eq!(code(ci, &write("user")).await, Some(0));
    site.done("relationship touch doc:1#banned@user:tom --store fga").await;
    assert_eq!(code(ci, &write("user, bot")).await, Some(0));
    for line in [write("bot"), candidate("model.fga", "fga").await] {
        let refused = site.run(ci, &line).await;
        assert!(refused.code == Some(1) && refused.err.contains("cannot tell whether"), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_and_its_verification_fail_during_a_rollout() {
    let (source, _) = Site::start(&[]).await;
    let target = source.beside().await;
    for (name, rule) in [("now.zed", "viewer"), ("next.zed", "viewer - banned")] {
        let doc =
            format!("definition doc {{\nrelation viewer: user\nrelation banned: user\npermission view = {rule}\n}}");
        std::fs::write(source.path(name), format!("definition user {{}}\n{doc}")).unwrap();
    }
    source.done(&format!("schema write {}", source.path("now.zed"))).await;
    source.done("relationship touch doc:1#viewer@user:tom doc:1#banned@user:tom").await;
    let start = async |site: &Site| {
        let kept = site.done(&format!("schema write {} --candidate --json", source.path("next.zed"))).await.json();
        site.done(&format!("schema rollout start {} --by subject --share 100%", kept["version"].as_str().unwrap()))
            .await;
    };
    let fails = async |site: &Site, line: &str, side: &str| {
        let ran = site.run(KEY, line).await;
        assert!(ran.code == Some(1) && ran.err.contains(&format!("the {side} has a rollout")), "{line}: {ran:?}");
    };
    let from = format!("--from {} --from-key {KEY}", source.address());
    let copy = format!("migrate from-spicedb --state {} {from}", target.path("state.json"));
    let verify = format!("migrate verify --checks 0 {from}");

    start(&source).await;
    fails(&target, &copy, "source").await;
    assert!(!target.done("schema read").await.out.contains("definition doc {"), "nothing was changed");
    fails(&source, &format!("migrate to-backup {}", source.path("old.zedbackup")), "source").await;
    {
        let mut command = binary();
        command.args(copy.split(' ')).args(["--endpoint", target.address(), "--key", KEY]);
        command.env("QUORATE_MUTANT", "move-ignores-rollout");
        assert_eq!(run_command(command, LIMIT).await.code, Some(0));
        let query = "doc:1 view user:tom";
        assert!(target.allows(query).await && !source.allows(query).await, "the bug shows");
    }
    source.done("schema rollout back").await;
    target.done(&copy).await;

    start(&target).await;
    fails(&target, &verify, "target").await;
    target.done("schema rollout back").await;
    let follow = format!("{copy} --follow --skip-restrictions");
    tokio::join!(fails(&target, &follow, "source"), start(&source));
    fails(&target, &verify, "source").await;
    source.done("schema rollout finish").await;
    target.done(&format!("{copy} --schema-changes apply")).await;
    target.done(&verify).await;
    assert!(!target.allows("doc:1 view user:tom").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_follows_new_models_and_names_the_copy_of_a_deleted_store() {
    let (source, _) = Site::start(&[]).await;
    let target = source.beside().await;
    for (name, rule) in [("now.fga", "viewer"), ("next.fga", "viewer but not banned")] {
        let relations = format!("    define viewer: [user]\n    define banned: [user]\n    define view: {rule}\n");
        std::fs::write(
            source.path(name),
            format!("model\n  schema 1.1\ntype user\ntype doc\n  relations\n{relations}"),
        )
        .unwrap();
    }
    let created = source.done("store create fga --language openfga --json").await.json();
    let id = created["id"].as_str().unwrap();
    let write = |name: &str| format!("schema write {} --store {id}", source.path(name));
    source.done(&write("now.fga")).await;
    source.done(&format!("relationship touch doc:1#viewer@user:tom doc:1#banned@user:tom --store {id}")).await;
    let state = target.path("state");
    let copy = format!("migrate from-openfga --state {state} --from {} --from-key {KEY}", source.address());
    let left_behind = "not copied: the history\n\
                       not copied: idempotency keys: a write that is retried at the copy runs again\n\
                       not copied: relationship counters, if the store has any\n";
    assert_eq!(target.done(&copy).await.err, left_behind);
    target.done(&write("next.fga")).await;
    let other = target.run(KEY, &copy).await;
    assert!(other.code == Some(1) && other.err.contains("not the latest one of the source"), "{other:?}");

    source.done(&format!("relationship touch doc:2#viewer@user:tom --store {id}")).await;
    source.done(&write("next.fga")).await;
    let arrives = async |query: &str| {
        eventually(query, LIMIT, async || {
            if target.allows(&format!("{query} --store {id}")).await { Ok(()) } else { Err("denied") }
        })
        .await;
    };
    let changes = async {
        arrives("doc:2 view user:tom").await;
        source.done(&write("now.fga")).await;
        arrives("doc:1 view user:tom").await;
        source.done(&format!("store delete {id} --yes")).await;
    };
    let follow = format!("{copy} --follow");
    let (followed, ()) = tokio::join!(target.run(KEY, &follow), changes);
    assert!(followed.code != Some(0) && followed.err.contains(id), "{followed:?}");
    let again = target.done(&format!("{copy} --json")).await;
    assert!(again.json()["only_at_target"][0]["id"] == id && again.err.contains("still grants access"), "{again:?}");
    let verified = target
        .run(KEY, &format!("migrate verify --from {} --from-key {KEY} --from-store gone", source.address()))
        .await;
    assert!(
        verified.code == Some(1) && verified.err.contains("gone") && verified.err.contains("still grants access"),
        "{verified:?}"
    );
    let only = target.run(KEY, &format!("{copy} --only {id}")).await;
    assert!(only.code == Some(2) && only.err.contains("still grants access"), "{only:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_stops_at_an_attribute_with_two_values_until_it_is_fixed() {
    let (source, _) = Site::start(&[]).await;
    let target = source.beside().await;
    std::fs::write(source.path("hr.toml"), "source = \"hr\"\nrelations = [\"user#clearance\"]").unwrap();
    let mut lines = String::new();
    let mut give = async |key: &str, version: u32, values: &[&str]| {
        lines.push_str(&serde_json::json!({ "key": key, "version": version, "relationships": values }).to_string());
        lines.push('\n');
        std::fs::write(source.path("hr.jsonl"), &lines).unwrap();
        source
            .done(&format!("connect run {} --source {} --once", source.path("hr.toml"), source.path("hr.jsonl")))
            .await;
    };
    let from = format!("--from {} --from-key {KEY}", source.address());
    let copy = format!("migrate from-spicedb --state {} {from}", target.path("state.json"));
    give("first", 1, &["user:tom#clearance@int:1"]).await;
    // First in the copy, then among the changes that follow it.
    for version in [1, 3] {
        give("second", version, &["user:tom#clearance@int:9"]).await;
        let stopped = target.run(KEY, &copy).await;
        assert!(
            stopped.code == Some(1) && stopped.err.contains("user:tom#clearance has several values"),
            "{stopped:?}"
        );
        give("second", version + 1, &[]).await;
        target.done(&copy).await;
        target.done(&format!("migrate verify {from}")).await;
    }
}

/// A time after all that has happened, and before all that follows.
async fn moment() -> String {
    let time = jiff::Timestamp::now().as_millisecond() + 1;
    eventually("the clock moves", LIMIT, async || {
        if jiff::Timestamp::now().as_millisecond() > time { Ok(()) } else { Err("it stands") }
    })
    .await;
    jiff::Timestamp::from_millisecond(time).unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_refuses_queries_about_the_lost_period() {
    let (mut site, _) = Site::start(&[]).await;
    let backups = site.path("backups");
    site.done("relationship touch payment:5#approver@user:ann").await;
    let known = moment().await;
    site.done(&format!("backup create --to {backups}")).await;
    site.done("relationship touch payment:5#approver@user:eve").await;
    let lost = moment().await;
    let old = site.cluster.status(0).await.lineage;
    let node = &mut site.cluster.nodes[0];
    node.kill();
    std::fs::remove_dir_all(&node.data).unwrap();
    let restored = run(&["restore", "--from", &backups, "--data-dir", node.data.to_str().unwrap()], LIMIT).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");
    assert_eq!(node.start().await, "member");
    eventually("it takes writes", SETTLE_LIMIT, async || {
        site.cluster.client(0).write([touch("payment:6#approver@user:bob")]).await
    })
    .await;
    let since = moment().await;
    site.done(&format!("backup create --to {backups} --replace-cluster {old}")).await;
    for place in [String::new(), format!(" --backup {backups}")] {
        let ask = |time: &str| format!("permission check payment:5 approver user:ann --at {time}{place}");
        let refused = site.run(KEY, &ask(&lost)).await;
        assert!(refused.code != Some(0) && refused.err.contains("was restored"), "{refused:?}");
        for time in [&known, &since] {
            assert!(site.done(&ask(time)).await.out.starts_with("allowed"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_review_reads_one_snapshot_or_warns_that_it_spans_several() {
    let (site, keys) = Site::start(&["reader --scope read"]).await;
    std::fs::write(
        site.path("roles.zed"),
        "definition user {}\ndefinition doc {\nrelation left: user\nrelation right: user\n}",
    )
    .unwrap();
    site.done(&format!("schema write {}", site.path("roles.zed"))).await;
    let client = site.cluster.client(0);
    let roles = ["doc:1#left@user:tom", "doc:1#right@user:tom"];
    client.write([touch(roles[0])]).await.unwrap();
    let writer = async {
        for turn in 0_usize..usize::MAX {
            client.write([delete(roles[turn % 2]), touch(roles[1 - turn % 2])]).await.unwrap();
        }
    };
    let reviewer = async {
        for floor in ["floor list", "floor set doc=fully-consistent"] {
            site.done(floor).await;
            for _ in 0..5 {
                let grants = site.documents("permission review doc:1").await;
                assert!(grants.len() == 1 && grants[0]["through"].as_array().unwrap().len() == 1, "{grants:?}");
                assert_eq!(grants[0]["one_state"], true);
            }
        }
    };
    tokio::select! {
        () = writer => unreachable!("it writes for ever"),
        () = reviewer => {}
    }
    let unpinned = site.run(&keys[0], "permission review doc:1").await;
    assert!(unpinned.code == Some(0) && unpinned.out.contains("spans several states"), "{unpinned:?}");
}
