//! Tests the closing of permission tables, which an output (`quorate connect out`) keeps in PostgreSQL. While the
//! output cannot follow the cluster, the tables are closed: their SQL functions fail. They work again when the cause is
//! gone.

use super::*;
use crate::harness::Fault;

const VIEWERS: &str = "use attributes
use expiration
use self
definition user { attribute blocked: bool }
definition doc {
    relation viewer: user | user:*
    relation banned: user | user with expiration
    relation pardoned: user with expiration
    permission view = viewer
}";
const OUTPUT: &str = "name = \"pages\"\npermissions = [\"doc#view\"]\nmost_rows = 3";

/// The store `acme`, in which Tom views `doc:1`, and an output for it with a key of its own.
struct Tenant {
    tables: Tables,
    key_file: String,
    key: String,
    _home: TempDir,
}

impl Tenant {
    async fn new() -> Option<Self> {
        let home = TempDir::new().expect("there is room");
        let key_file = home.path().join("keys.toml").display().to_string();
        let key = create_key(&key_file, "edge,read").await;
        let flags = vec!["--key-file".to_owned(), key_file.clone()];
        let mut bench = Bench::with(Settings { flags, ..Settings::default() }).await;
        let postgres = Postgres::start(bench.cluster.spare_addresses().0).await?;
        bench.write("pages.toml", OUTPUT);
        let tenant = Self { tables: Tables { bench, postgres }, key_file, key, _home: home };
        tenant.create_store("doc:1#viewer@user:tom").await;
        Some(tenant)
    }

    async fn must(&self, args: &[&str]) {
        let store: &[&str] = if args[0] == "store" { &[] } else { &["--store", "acme"] };
        let ran = run_at(&self.tables.bench.cluster, 0, &[args, store].concat()).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }

    async fn create_store(&self, relationship: &str) {
        self.must(&["store", "create", "acme"]).await;
        self.write_permission("view = viewer").await;
        self.must(&["relationship", "touch", relationship]).await;
    }

    async fn write_permission(&self, permission: &str) {
        self.tables.bench.write("schema.zed", &VIEWERS.replace("view = viewer", permission));
        self.must(&["schema", "write", &self.tables.bench.path("schema.zed").display().to_string()]).await;
    }

    fn command(&self, command: &str, key: &str) -> std::process::Command {
        let Tables { bench, postgres } = &self.tables;
        let mut made = binary();
        made.args(["connect", "out", command]).arg(bench.path("pages.toml")).args(["--to", &postgres.url()]);
        made.args(["--endpoint", &bench.cluster.nodes[0].client_address, "--key", key, "--store", "acme"]);
        made.envs([postgres.secret()]).env("QUORATE_MAX_SILENCE", "15m");
        made
    }

    /// Starts an output, and waits until it has written its position.
    async fn start(&self) -> Child {
        let postgres = &self.tables.postgres;
        let sql = format!("SELECT current_at > '{}' FROM quorate_pages.position", postgres.sql("SELECT now()"));
        let output = self.tables.bench.spawn(self.command("run", &self.key));
        eventually("the output follows", SETTLE_LIMIT, async || match postgres.try_sql(&sql) {
            Ok(is_current) if is_current == "t" => Ok(()),
            other => Err((other, self.tables.bench.log())),
        })
        .await;
        output
    }

    async fn run_once(&self, key: &str) -> Ran {
        let mut command = self.command("run", key);
        command.arg("--once");
        run_command(command, SETTLE_LIMIT).await
    }

    fn listed(&self, user: &str) -> Result<String, String> {
        let sql = format!("SELECT string_agg(DISTINCT object_id, ' ') FROM quorate_pages.doc_view('user:{user}')");
        self.tables.postgres.try_sql(&sql)
    }

    async fn lists(&self, user: &str, expected: &str) {
        eventually(&format!("{user} views [{expected}]"), SETTLE_LIMIT, async || match self.listed(user) {
            Ok(ids) if ids == expected => Ok(()),
            other => Err((other, self.tables.bench.log())),
        })
        .await;
    }

    async fn is_closed(&self, reason: &str) {
        eventually(&format!("the tables are closed: {reason}"), SETTLE_LIMIT, async || match self.listed("tom") {
            Err(error) if error.contains("are closed") && error.contains(reason) => Ok(()),
            other => Err((other, self.tables.bench.log())),
        })
        .await;
    }
}

async fn create_key(key_file: &str, scopes: &str) -> String {
    let mut command = binary();
    command.args(["key", "create", "pages", "--scope", scopes, "--append-to", key_file]);
    let created = run_command(command, SETTLE_LIMIT).await;
    assert_eq!(created.code, Some(0), "{created:?}");
    created.out.trim().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schema_that_tables_cannot_follow_closes_them_until_it_changes() {
    let Some(tenant) = Tenant::new().await else { return };
    let _output = tenant.start().await;
    for (permission, reason) in [
        ("view = viewer - subject.blocked", "subject.blocked"),
        ("view = viewer + self", "`self`"),
        ("read = viewer", "view"),
    ] {
        tenant.lists("tom", "1").await;
        tenant.write_permission(permission).await;
        tenant.is_closed(reason).await;
        let status = run_command(tenant.command("status", KEY), SETTLE_LIMIT).await;
        assert!(status.code == Some(1) && status.err.contains("are closed"), "{status:?}");
        tenant.write_permission("view = viewer").await;
    }

    tenant.write_permission("view = viewer - subject.blocked").await;
    tenant.is_closed("subject.blocked").await;
    tenant.must(&["relationship", "touch", "doc:2#viewer@user:ann"]).await;
    tenant.must(&["subject", "suspend", "user:tom", "--reason", "fraud"]).await;
    tenant.write_permission("view = viewer").await;
    tenant.lists("ann", "2").await;
    assert_eq!(tenant.listed("tom").as_deref(), Ok(""), "the tables open with what happened meanwhile");
    let status = run_command(tenant.command("status", KEY), SETTLE_LIMIT).await;
    assert_eq!(status.code, Some(0), "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_store_closes_its_tables_whether_the_output_runs_or_starts() {
    let Some(tenant) = Tenant::new().await else { return };
    let mut output = tenant.start().await;
    tenant.lists("tom", "1").await;
    tenant.must(&["store", "delete", "acme", "--yes"]).await;
    tenant.is_closed("store").await;
    tenant.create_store("doc:2#viewer@user:tom").await;
    tenant.lists("tom", "2").await;

    output.kill().await.expect("it runs");
    tenant.must(&["store", "delete", "acme", "--yes"]).await;
    let ran = run_command(tenant.command("run", &tenant.key), SETTLE_LIMIT).await;
    assert!(ran.code == Some(2) && ran.err.contains("are closed"), "{ran:?}");
    tenant.is_closed("store").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_key_closes_the_tables_but_an_outage_does_not() {
    let Some(mut tenant) = Tenant::new().await else { return };
    let mut output = tenant.start().await;
    let logged = tenant.tables.bench.log().len();
    tenant.tables.bench.cluster.nodes[0].kill();
    eventually("the output notices", SETTLE_LIMIT, async || {
        if tenant.tables.bench.log().len() > logged { Ok(()) } else { Err("it says nothing") }
    })
    .await;
    assert_eq!(tenant.listed("tom").as_deref(), Ok("1"));
    tenant.tables.bench.cluster.nodes[0].start().await;
    tenant.tables.bench.cluster.leader().await;
    tenant.must(&["relationship", "touch", "doc:2#viewer@user:tom"]).await;
    tenant.lists("tom", "1 2").await;
    assert!(!tenant.tables.bench.log().contains("are closed"), "{}", tenant.tables.bench.log());

    let keys = std::fs::read_to_string(&tenant.key_file).expect("readable");
    let set_keys = |text: &str| {
        std::fs::write(&tenant.key_file, text).expect("writable");
        tenant.tables.bench.cluster.nodes[0].inflict(Fault::Hangup);
    };
    let other_file = tenant.tables.bench.path("other.toml").display().to_string();
    create_key(&other_file, "read").await;
    let other_keys = std::fs::read_to_string(&other_file).expect("readable");
    for (narrowed, reason) in [
        (other_keys, "key"),
        (keys.replace("\"read\"", "\"write\""), "scope"),
        (keys.replace("\"edge\"", "\"write\""), "scope"),
    ] {
        assert_ne!(narrowed, keys);
        set_keys(&narrowed);
        tenant.is_closed(reason).await;
        set_keys(&keys);
        tenant.lists("tom", "1 2").await;
    }

    output.kill().await.expect("it runs");
    let ran = tenant.run_once("an unknown key").await;
    assert_eq!(ran.code, Some(2), "{ran:?}");
    tenant.is_closed("key").await;
    assert_eq!(tenant.run_once(&tenant.key).await.code, Some(0));
    assert_eq!(tenant.listed("tom").as_deref(), Ok("1 2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_cannot_be_written_close_the_tables() {
    let Some(mut tenant) = Tenant::new().await else { return };
    let _output = tenant.start().await;
    let more = ["doc:2#viewer@user:tom", "doc:3#viewer@user:tom", "doc:4#viewer@user:tom"];
    tenant.must(&[&["relationship", "touch"][..], &more].concat()).await;
    tenant.is_closed("most_rows").await;
    tenant.must(&["relationship", "delete", more[1], more[2]]).await;
    tenant.lists("tom", "1 2").await;

    let table = "ALTER TABLE quorate_pages.doc_view_rows";
    tenant.tables.postgres.sql(&format!("{table} ADD CONSTRAINT \"it's \\ не\" CHECK (object_id <> '3')"));
    tenant.must(&["relationship", "touch", more[1]]).await;
    tenant.is_closed("it's").await;
    tenant.tables.postgres.sql(&format!("{table} DROP CONSTRAINT \"it's \\ не\""));
    tenant.lists("tom", "1 2 3").await;

    // The database is down when the store is deleted.
    tenant.tables.postgres.stop().await;
    tenant.must(&["store", "delete", "acme", "--yes"]).await;
    tenant.tables.postgres.run().await;
    tenant.is_closed("store").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_for_each_subject_follow_bans_and_pardons_that_expire() {
    let Some(tenant) = Tenant::new().await else { return };
    tenant.write_permission("view = viewer - (banned - pardoned)").await;
    let end = jiff::Timestamp::now() + Duration::from_secs(4);
    let [pardon, ban] = ["pardoned@user:tom", "banned@user:ann"].map(|it| format!("doc:1#{it}[expiration:{end:.0}]"));
    tenant.must(&["relationship", "touch", "doc:1#viewer@user:*", "doc:1#banned@user:tom", &pardon]).await;
    // The output loads one of them, and receives the other as a change.
    tenant.tables.bench.write("pages.toml", &OUTPUT.replace("most_rows = 3", ""));
    let _output = tenant.start().await;
    tenant.must(&["relationship", "touch", &ban, "doc:2#viewer@user:ann"]).await;
    tenant.lists("ann", "1 2").await;
    tenant.lists("tom", "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_relationship_of_an_object_adds_the_rows_of_an_attribute_default() {
    let Some(tenant) = Tenant::new().await else { return };
    let rule = "view = (viewer + public) - banned\nattribute public: bool = true";
    tenant.tables.bench.write("schema.zed", &format!("use attributes\n{}", VIEWERS.replace("view = viewer", rule)));
    tenant.must(&["schema", "write", &tenant.tables.bench.path("schema.zed").display().to_string()]).await;
    tenant.tables.bench.write("pages.toml", &OUTPUT.replace("most_rows = 3", ""));
    let _output = tenant.start().await;
    tenant.must(&["relationship", "touch", "doc:2#banned@user:tom"]).await;
    tenant.lists("ann", "1 2").await;
    tenant.lists("tom", "1").await;
}
