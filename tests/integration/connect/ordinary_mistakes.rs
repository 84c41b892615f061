//! Tests that ordinary mistakes with a source lift no ban: a misspelled mapping, an invalid id, an export that breaks off, a line
//! that is too large, and a file that is replaced.

mod max_silence;

use std::io::Write as _;
use std::process::Stdio;

use serde_json::json;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::harness::{
    Cluster, KEY, Postgres, Ran, SETTLE_LIMIT, Settings, binary, eventually, fully, run, run_at, run_command,
};

const SCHEMA: &str = "definition user {}
definition team { relation member: user }
definition doc {
    relation viewer: user | user:* | team#member
    relation banned: user | team#member
    permission view = viewer - banned
}";
const RELATIONS: &str = r#"relations = ["doc#viewer", "doc#banned", "team#member"]"#;

/// A node with the source `hr`, whose files are `hr.toml` and `rows.jsonl`.
struct Site {
    cluster: Cluster,
    home: TempDir,
    /// A key with only the scope `connect`, which may read neither the schema nor the list of sources.
    narrow_key: String,
}

fn line(key: &str, version: u64, relationships: &[impl AsRef<str>]) -> String {
    let relationships: Vec<&str> = relationships.iter().map(AsRef::as_ref).collect();
    format!("{}\n", json!({ "key": key, "version": version, "relationships": relationships }))
}

/// The relationships of `count` users, `u0` first.
fn of_users(relation: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{relation}@user:u{number}")).collect()
}

fn assert_refused(ran: &Ran, reason: &str) {
    assert!(ran.code == Some(2) && ran.err.contains(reason), "{reason}: {ran:?}");
}

impl Site {
    async fn new(mapping: &str) -> Self {
        let home = TempDir::new().expect("there is room");
        let keys = home.path().join("keys.toml").display().to_string();
        let created = run(&["key", "create", "hr", "--scope", "connect", "--append-to", &keys], SETTLE_LIMIT).await;
        assert_eq!(created.code, Some(0), "{created:?}");
        let settings = Settings {
            flags: vec!["--key-file".to_owned(), keys, "--metrics-listen=127.0.0.1:0".to_owned()],
            ..Settings::default()
        };
        let site =
            Self { cluster: Cluster::form_with(1, settings).await, home, narrow_key: created.out.trim().to_owned() };
        site.cluster.client(0).write_schema(SCHEMA).await.expect("valid");
        site.map(mapping);
        site
    }

    fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    fn map(&self, mapping: &str) {
        std::fs::write(self.path("hr.toml"), format!("source = \"hr\"\n{mapping}")).expect("writable");
    }

    fn write(&self, lines: &str) {
        std::fs::write(self.path("rows.jsonl"), lines).expect("writable");
    }

    fn append(&self, lines: &str) {
        let file = std::fs::OpenOptions::new().append(true).create(true).open(self.path("rows.jsonl"));
        file.expect("writable").write_all(lines.as_bytes()).expect("written");
    }

    fn connector(&self, key: &str, source: &str, flags: &[&str]) -> std::process::Command {
        let mut command = binary();
        command.args(["connect", "run", &self.path("hr.toml"), "--source", source]).args(flags);
        command.args(["--endpoint", &self.cluster.nodes[0].client_address, "--key", key]).stdin(Stdio::null());
        command
    }

    async fn read_file(&self, key: &str, flag: &str) -> Ran {
        run_command(self.connector(key, &self.path("rows.jsonl"), &[flag]), 2 * SETTLE_LIMIT).await
    }

    async fn store_file(&self, key: &str, flag: &str) {
        let ran = self.read_file(key, flag).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }

    fn follow_file(&self) -> Child {
        let mut command = self.connector(KEY, &self.path("rows.jsonl"), &[]);
        command.stderr(std::fs::File::create(self.path("log")).expect("writable"));
        Command::from(command).kill_on_drop(true).spawn().expect("the binary starts")
    }

    async fn views(&self, doc: &str, user: &str) -> bool {
        let query = format!("doc:{doc}#view@user:{user}");
        self.cluster.client(0).check(&query, fully()).await.expect("it answers").allowed
    }

    async fn await_view(&self, user: &str, is_allowed: bool) {
        eventually(&format!("{user} views: {is_allowed}"), SETTLE_LIMIT, async || {
            if self.views("a", user).await == is_allowed {
                Ok(())
            } else {
                Err(std::fs::read_to_string(self.path("log")))
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_mapping_that_the_schema_refuses_leaves_the_former_one_in_force() {
    const TABLE: &str = r#"tables.people.relationships = ["doc:a#viewer@user:{who}", "doc:a#banned@user:{banned}"]"#;
    let mut site = Site::new(TABLE).await;
    let Some(postgres) = Postgres::start(site.cluster.spare_addresses().0).await else { return };
    postgres.sql("CREATE TABLE people (who text PRIMARY KEY, banned text)");
    postgres.sql("INSERT INTO people VALUES ('ann', 'eve'), ('eve', NULL), ('bob', 'j.smith')");
    let run_once = async |key: &str| {
        let mut command = site.connector(key, &postgres.url(), &["--once"]);
        command.envs([postgres.secret()]);
        run_command(command, 2 * SETTLE_LIMIT).await
    };
    assert_eq!(run_once(KEY).await.code, Some(0));
    let bans = async || run_at(&site.cluster, 0, &["relationship", "read", "--all", "--consistency=full"]).await.out;
    let before = bans().await;
    assert!(before.contains("banned@user:eve") && before.contains("banned@user:j=2Esmith"), "{before}");

    site.map(&TABLE.replace("#banned", "#baned"));
    assert_refused(&run_once(KEY).await, "baned");
    assert_refused(
        &run_at(&site.cluster, 0, &["connect", "sources", "register", &site.path("hr.toml")]).await,
        "baned",
    );
    let misspelled = TABLE.replace("@user:{banned}", "@usr:{banned}");
    site.map(&misspelled);
    assert_refused(&run_once(KEY).await, "the schema does not accept the changed mapping");
    site.map(TABLE);
    for key in [KEY, site.narrow_key.as_str()] {
        let ran = run_once(key).await;
        assert!(ran.code == Some(0) && !ran.err.contains("reading all rows"), "the mapping is unchanged: {ran:?}");
    }
    site.map(&misspelled);
    assert_refused(&run_once(&site.narrow_key).await, "give the connector's key the scope read");
    assert_eq!(bans().await, before);

    site.map(&TABLE.replace("{banned}", "{banned|escape}"));
    assert_eq!(run_once(KEY).await.code, Some(0));
    assert!(site.views("a", "bob").await && !site.views("a", "eve").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_with_an_invalid_id_bans_under_the_escaped_id_and_grants_nothing_else() {
    let site = Site::new(RELATIONS).await;
    let lines = [
        line("0", 1, &["doc:a#viewer@user:*", "doc:b=2Etxt#viewer@user:*"]),
        line("1", 1, &["doc:a#banned@user:j.smith", "doc:c#viewer@user:j.smith"]),
        line("2", 1, &["doc:a#banned@user:Ann Lee", "doc:c#viewer@user:Ann Lee"]),
        line("3", 1, &["doc:b.txt#banned@user:tom"]),
        line("4", 1, &["doc:a#banned@team:red#member"]),
        line("5", 1, &["team:red#member@user:eve@example.com"]),
    ];
    site.write(&lines.concat());
    let registered = run_at(&site.cluster, 0, &["connect", "sources", "register", &site.path("hr.toml")]).await;
    assert_eq!(registered.code, Some(0), "{registered:?}");
    // This key does not learn the store's language.
    site.store_file(&site.narrow_key, "--once").await;
    for (doc, user) in [("a", "j=2Esmith"), ("a", "Ann=20Lee"), ("b=2Etxt", "tom"), ("a", "eve=40example=2Ecom")] {
        assert!(!site.views(doc, user).await && !site.views("c", user).await, "{user}");
    }
    assert!(site.views("a", "tom").await && site.views("b=2Etxt", "j=2Esmith").await);
    let failed = run_at(&site.cluster, 0, &["connect", "sources", "rows", "hr", "--json"]).await;
    assert_eq!(failed.out.lines().count(), 4, "{failed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_file_can_be_all_rows_and_only_under_a_valid_mapping() {
    let site = Site::new(RELATIONS).await;
    let grants: String = (0..40).map(|at| line(&format!("u{at}"), 1, &[format!("doc:a#viewer@user:u{at}")])).collect();
    site.write(&format!("{grants}{}", line("ban", 1, &["doc:a#banned@user:u0"])));
    site.store_file(KEY, "--full").await;
    for (source, reason) in [("-", "--full needs a file"), ("/dev/stdin", "it is a pipe")] {
        let mut command = site.connector(KEY, source, &["--full"]);
        command.stdin(Stdio::piped());
        assert_refused(&run_command(command, SETTLE_LIMIT).await, reason);
    }
    site.write(&grants);
    site.map(&RELATIONS.replace("banned", "baned"));
    assert_refused(&site.read_file(KEY, "--full").await, "the schema has no relation doc#baned");
    assert!(!site.views("a", "u0").await);

    site.map(RELATIONS);
    let ran = run_command(site.connector(KEY, "-", &["--once"]), SETTLE_LIMIT).await;
    assert_eq!(ran.code, Some(0), "changes may come from standard input: {ran:?}");
    site.store_file(KEY, "--full").await;
    assert!(site.views("a", "u0").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_that_is_too_large_fails_alone_and_keeps_its_bans() {
    let site = Site::new(RELATIONS).await;
    let open = ["doc:a#viewer@user:*", "doc:b#viewer@user:*", "doc:b#banned@team:red#member"];
    let lists = [("grants", "doc:c#viewer"), ("bans", "doc:a#banned"), ("team", "team:red#member")];
    site.write(&line("open", 1, &open));
    site.append(&line("bob", 1, &["doc:c#viewer@user:bob"]));
    for (key, relation) in lists {
        site.append(&line(key, 1, &of_users(relation, 1_000)));
    }
    site.store_file(KEY, "--once").await;
    assert!(site.views("c", "u999").await, "a line may have 1,000 relationships");

    site.write(&line("open", 1, &open));
    for (key, relation) in lists {
        let mut relationships = of_users(relation, 1_001);
        relationships.reverse();
        site.append(&line(key, 2, &relationships));
    }
    site.append(&line("bob", 2, &[""; 0]));
    site.append(&line("long", 1, &["doc:a#banned@user:eve".to_owned(), "x".repeat(2 << 20)]));
    // Each further run reads the lines again.
    for flag in ["--once", "--full"] {
        site.store_file(KEY, flag).await;
        for (doc, user) in
            [("c", "bob"), ("c", "u5"), ("a", "u0"), ("a", "u1000"), ("a", "eve"), ("b", "u0"), ("b", "u999")]
        {
            assert!(!site.views(doc, user).await, "{flag}: {doc} {user}");
        }
        assert!(site.views("a", "ann").await && site.views("b", "ann").await);
    }
    let failed = run_at(&site.cluster, 0, &["connect", "sources", "rows", "hr", "--json"]).await;
    assert_eq!(failed.out.matches("divide it into several rows").count(), 4, "{}", failed.err);

    site.append(&line("bans", 3, &of_users("doc:a#banned", 1)));
    site.store_file(KEY, "--once").await;
    assert!(site.views("a", "u1000").await && !site.views("a", "u0").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_writes_the_bans_that_a_new_schema_finds_in_a_failed_line() {
    let site = Site::new(RELATIONS).await;
    site.cluster.client(0).write_schema(&SCHEMA.replace("viewer - banned", "viewer")).await.expect("valid");
    site.write(&line("list", 1, &["doc:a#banned@user:ada", "doc:a#banned@user:j.smith"]));
    site.append(&line("ada", 1, &["doc:a#viewer@user:ada"]));
    let _connector = site.follow_file();
    site.await_view("ada", true).await;

    site.cluster.client(0).write_schema(SCHEMA).await.expect("valid");
    let retried = run_at(&site.cluster, 0, &["connect", "sources", "retry", "hr"]).await;
    assert_eq!(retried.code, Some(0), "{retried:?}");
    site.await_view("ada", false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_export_with_the_same_beginning_is_read_whole() {
    let site = Site::new(RELATIONS).await;
    // The first `revoked` rows from `u20` on have gone to other users. The length stays the same.
    let export = |revoked: usize| -> String {
        let row = |at: usize| {
            let (version, user) = if (20..20 + revoked).contains(&at) { (2, 'x') } else { (1, 'u') };
            line(&at.to_string(), version, &[format!("doc:a#viewer@user:{user}{at}")])
        };
        (10..40).map(row).collect()
    };
    site.write(&export(0));
    let mut connector = site.follow_file();
    site.await_view("u39", true).await;

    std::fs::write(site.path("new.jsonl"), export(1)).expect("writable");
    std::fs::rename(site.path("new.jsonl"), site.path("rows.jsonl")).expect("renamed");
    site.await_view("u20", false).await;
    site.write(&export(2));
    site.await_view("u21", false).await;
    // The former end of the file is in the middle of a line now.
    site.write(&format!("{}{}", line("first", 1, &[""; 0]), export(3)));
    site.await_view("u22", false).await;

    super::stop(&mut connector).await;
    site.write(&format!("{}{}", line("first", 1, &[""; 0]), export(4)));
    site.store_file(KEY, "--once").await;
    assert!(!site.views("a", "u23").await && site.views("a", "u24").await);
}
