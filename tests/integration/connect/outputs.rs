//! Tests outputs (`quorate connect out`), which copy relationships or permissions to a webhook, a file or a real
//! PostgreSQL. The webhook fails, is slow and goes away, and the output process is killed. At intervals and at the end,
//! each destination must match the cluster.

mod closed_tables;
mod deadlines;
mod standby;
mod subjects;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

use crate::harness::wire::authzed::{LookupResourcesRequest, RelationshipUpdate};
use crate::harness::{
    Cluster, KEY, Postgres, Ran, SETTLE_LIMIT, Settings, binary, copy_directory, delete, eventually, exchange, filter,
    fully, put_back, run_at, run_command, say, seed, touch,
};

const SCHEMA: &str = "
definition user {}
definition group {
    relation member: user | group#member
}
definition folder {
    relation parent: folder
    relation viewer: user | group#member
    permission view = viewer + parent->view
}
definition document {
    relation folder: folder
    relation viewer: user | user:* | group#member
    relation banned: user
    permission view = viewer + folder->view
    permission read = view - banned
}
";

/// Some changes, each of another relationship.
fn updates(random: &mut StdRng) -> Vec<RelationshipUpdate> {
    let mut changes = BTreeMap::new();
    for _ in 0..random.random_range(1..6) {
        let a = random.random_range(0..8);
        let b = random.random_range(0..5);
        let text = match random.random_range(0..10) {
            0 => format!("group:g{a}#member@group:g{b}#member"),
            1..3 => format!("group:g{a}#member@user:u{b}"),
            3 => format!("folder:f{a}#parent@folder:f{b}"),
            4 => format!("folder:f{a}#viewer@group:g{b}#member"),
            5 => format!("document:d{a}#folder@folder:f{b}"),
            6 => format!("document:d{a}#viewer@group:g{b}#member"),
            7 => format!("document:d{a}#viewer@user:*"),
            8 => format!("document:d{a}#banned@user:u{b}"),
            _ => format!("document:d{a}#viewer@user:u{b}"),
        };
        changes.insert(text, random.random_range(0..3) > 0);
    }
    changes.into_iter().map(|(text, is_there)| if is_there { touch(&text) } else { delete(&text) }).collect()
}

/// The test fixture: a cluster of one node, and a directory for the outputs' files.
struct Bench {
    cluster: Cluster,
    home: TempDir,
}

impl Bench {
    async fn new() -> Self {
        Self::with(Settings::default()).await
    }

    async fn with(settings: Settings) -> Self {
        let cluster = Cluster::form_with(1, settings).await;
        cluster.client(0).write_schema(SCHEMA).await.expect("a valid schema");
        Self { cluster, home: TempDir::new().expect("there is room") }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).expect("writable");
    }

    fn command(&self, command: &str, file: &str, to: &str, more: &[&str]) -> std::process::Command {
        let mut made = binary();
        made.args(["connect", "out", command]).arg(self.path(file)).args(["--to", to]).args(more);
        made.args(["--endpoint", &self.cluster.nodes[0].client_address, "--key", KEY]);
        made.env("QUORATE_WEBHOOK_SECRET", "a secret of the test").env("QUORATE_MAX_SILENCE", "15m");
        made
    }

    /// One that writes until it is killed.
    fn spawn(&self, mut command: std::process::Command) -> Child {
        let log = std::fs::OpenOptions::new().append(true).create(true).open(self.path("log")).expect("writable");
        command.stdin(Stdio::null()).stderr(log);
        Command::from(command).kill_on_drop(true).spawn().expect("the binary starts")
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// What a reader of all lines of a file knows.
    fn told(&self, name: &str) -> ReceivedState {
        let mut told = ReceivedState::default();
        let text = std::fs::read_to_string(self.path(name)).unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).for_each(|event| told.take(&event));
        told
    }

    /// Everything that the cluster has, as texts.
    async fn relationships(&self) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for object_type in ["group", "folder", "document"] {
            found.extend(self.cluster.client(0).read(filter(object_type), fully()).await.expect("it answers").0);
        }
        found
    }
}

/// The knowledge of a client that received everything.
#[derive(Default)]
struct ReceivedState {
    relationships: BTreeSet<String>,
    zookies: Vec<String>,
}

impl ReceivedState {
    fn take(&mut self, event: &Value) {
        let text = |relationship: &Value| {
            let part = |name: &str| relationship[name].as_str().unwrap_or_default();
            format!("{}#{}@{}", part("resource"), part("relation"), part("subject"))
        };
        if event["snapshot"] == "begin" {
            *self = Self::default();
        }
        let there = event["relationships"].as_array().into_iter().flatten();
        self.relationships.extend(there.map(text));
        for update in event["updates"].as_array().into_iter().flatten() {
            let relationship = text(&update["relationship"]);
            match update["operation"].as_str() {
                Some("touch") => _ = self.relationships.insert(relationship),
                Some("delete") => _ = self.relationships.remove(&relationship),
                other => panic!("{other:?}"),
            }
        }
        self.zookies.extend(event["zookie"].as_str().map(str::to_owned));
    }

    fn assert_each_once(&self) {
        let different: BTreeSet<&String> = self.zookies.iter().collect();
        assert_eq!(different.len(), self.zookies.len(), "no transaction is told twice: {:?}", self.zookies);
    }
}

/// A webhook that accepts most deliveries.
#[derive(Default)]
struct Hook {
    told: ReceivedState,
    /// By their keys.
    deliveries: BTreeMap<String, String>,
    repeated: usize,
}

/// The reaction to a request.
enum Mood {
    Good,
    Slow,
    Fails,
    /// It accepts the delivery, and does not answer.
    Silent,
}

async fn serve(listener: TcpListener, hook: Arc<Mutex<Hook>>, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    loop {
        let (stream, _) = listener.accept().await.expect("it listens");
        let mut stream = BufReader::new(stream);
        loop {
            let mood = match random.random_range(0..10) {
                0 => Mood::Fails,
                1 => Mood::Silent,
                2 => Mood::Slow,
                _ => Mood::Good,
            };
            if !answer(&mut stream, &hook, &mood).await {
                break;
            }
        }
    }
}

/// Answers one request. Returns false if the connection has ended.
async fn answer(stream: &mut BufReader<TcpStream>, hook: &Mutex<Hook>, mood: &Mood) -> bool {
    let mut head = BTreeMap::new();
    let mut line = String::new();
    while stream.read_line(&mut line).await.is_ok_and(|bytes| bytes > 2) {
        if let Some((name, value)) = line.split_once(':') {
            head.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        line.clear();
    }
    let Some(length) = head.get("content-length").and_then(|length| length.parse().ok()) else { return false };
    let mut body = vec![0; length];
    if stream.read_exact(&mut body).await.is_err() {
        return false;
    }
    assert!(head["webhook-signature"].starts_with("v1,") && head.contains_key("webhook-timestamp"), "{head:?}");
    let body = String::from_utf8(body).expect("JSON is text");
    if matches!(mood, Mood::Slow) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    if !matches!(mood, Mood::Fails) {
        let mut hook = hook.lock().expect("nobody panics with it");
        match hook.deliveries.insert(head["webhook-id"].clone(), body.clone()) {
            Some(before) => {
                assert_eq!(before, body, "a delivery that is repeated is the same");
                hook.repeated += 1;
            }
            None => {
                let body: Value = serde_json::from_str(&body).expect("JSON");
                assert_eq!(body["name"], "search");
                body["events"].as_array().expect("a list").iter().for_each(|event| hook.told.take(event));
            }
        }
    }
    let status = match mood {
        Mood::Good | Mood::Slow => "204 No Content",
        Mood::Fails => "500 Internal Server Error",
        Mood::Silent => return false,
    };
    stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webhooks_and_files_get_each_change_once_despite_kills() {
    let mut bench = Bench::new().await;
    let seed = seed("outputs");
    let mut random = StdRng::seed_from_u64(seed);
    let (address, metrics) = bench.cluster.spare_addresses();
    bench.write("search.toml", "name = \"search\"");
    let lines = bench.path("changes.jsonl").to_str().expect("plain").to_owned();
    let to = format!("http://{address}/hook");
    let hook = Arc::new(Mutex::new(Hook::default()));
    let listen = async || {
        let bound = async || TcpListener::bind(&address).await;
        eventually("the port is free", SETTLE_LIMIT, bound).await
    };
    for _ in 0..5 {
        bench.cluster.client(0).write(updates(&mut random)).await.expect("valid");
    }

    let commands = || {
        [
            bench.command("run", "search.toml", &to, &["--metrics", &metrics]),
            bench.command("run", "search.toml", &lines, &[]),
        ]
    };
    let mut writers = commands().map(|command| bench.spawn(command));
    let mut receiver = tokio::spawn(serve(listen().await, Arc::clone(&hook), seed));
    for round in 0..60 {
        bench.cluster.client(0).write(updates(&mut random)).await.expect("valid");
        if round % 6 == 5 {
            let which = random.random_range(0..2);
            writers[which].kill().await.expect("it runs");
            let [first, second] = commands();
            writers[which] = bench.spawn(if which == 0 { first } else { second });
        }
        if round % 20 == 19 {
            receiver.abort();
            let _ = receiver.await;
            receiver = tokio::spawn(serve(listen().await, Arc::clone(&hook), seed + round));
        }
    }

    let expected = bench.relationships().await;
    eventually("the webhook knows everything", SETTLE_LIMIT, async || {
        let hook = hook.lock().expect("nobody panics with it");
        if hook.told.relationships == expected { Ok(()) } else { Err((hook.told.relationships.len(), bench.log())) }
    })
    .await;
    eventually("the file says everything", SETTLE_LIMIT, async || {
        if bench.told("changes.jsonl").relationships == expected { Ok(()) } else { Err(bench.log()) }
    })
    .await;
    bench.told("changes.jsonl").assert_each_once();
    {
        let hook = hook.lock().expect("nobody panics with it");
        hook.told.assert_each_once();
        say(&format!("outputs: {} deliveries, {} repeated", hook.deliveries.len(), hook.repeated));
    }

    let request = b"GET /metrics HTTP/1.1\r\nhost: out\r\nconnection: close\r\n\r\n";
    // The last round starts a writer again, maybe after everything was delivered.
    let text = eventually("the metrics are served", SETTLE_LIMIT, async || exchange(&metrics, request).await).await;
    assert!(text.contains("quorate_out_deliveries_total") && text.contains("quorate_out_behind_seconds"), "{text}");
    let status = run_command(bench.command("status", "search.toml", &to, &["--json"]), SETTLE_LIMIT).await;
    assert!(status.code == Some(0) && status.json()["index"].as_u64() > Some(0), "{status:?}");
    receiver.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_is_reached_through_a_proxy_only_if_the_flag_says_so() {
    /// Accepts every delivery, as a webhook or as a proxy in front of it.
    async fn receiver() -> (String, Arc<Mutex<Hook>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let hook = Arc::new(Mutex::new(Hook::default()));
        let shared = Arc::clone(&hook);
        tokio::spawn(async move {
            loop {
                let mut stream = BufReader::new(listener.accept().await.expect("it listens").0);
                while answer(&mut stream, &shared, &Mood::Good).await {}
            }
        });
        (url, hook)
    }
    let was_reached =
        |hook: &Mutex<Hook>| !std::mem::take(&mut *hook.lock().expect("nobody panics with it")).deliveries.is_empty();
    let bench = Bench::new().await;
    bench.write("search.toml", "name = \"search\"");
    bench.cluster.client(0).write([touch("document:a#viewer@user:tom")]).await.expect("valid");
    let (to, webhook) = receiver().await;
    let (named_url, named) = receiver().await;
    let (variable_url, of_variable) = receiver().await;
    for (flag, expected) in [
        (None, [true, false, false]),
        (Some(named_url.as_str()), [false, true, false]),
        (Some("environment"), [false, false, true]),
    ] {
        let mut command = bench.command("run", "search.toml", &to, &["--once"]);
        command.args(flag.into_iter().flat_map(|proxy| ["--proxy", proxy]));
        command.env("HTTP_PROXY", &variable_url).env_remove("NO_PROXY").env_remove("no_proxy");
        let ran = run_command(command, SETTLE_LIMIT).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert_eq!([&*webhook, &*named, &*of_variable].map(was_reached), expected, "{flag:?}");
        std::fs::remove_file(bench.path("search.toml.position")).expect("the output has a position");
    }
    let ran = run_command(bench.command("check", "search.toml", "http://127.0.0.1:80800/", &[]), SETTLE_LIMIT).await;
    assert!(ran.code != Some(0) && ran.err.contains("from 1 to 65535"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_output_begins_anew_where_history_was_given_up() {
    const KEPT: u64 = 40;
    let bench = Bench::with(Settings { history: Some((1_000, KEPT)), ..Settings::default() }).await;
    let client = bench.cluster.client(0);
    bench.write("all.toml", "name = \"all\"");
    let file = bench.path("all.jsonl").to_str().expect("plain").to_owned();
    let run = async || run_command(bench.command("run", "all.toml", &file, &["--once"]), SETTLE_LIMIT).await;
    client.write([touch("document:old#viewer@user:tom")]).await.expect("valid");
    let ran = run().await;
    assert!(ran.code == Some(0) && ran.err.contains("the target has no position yet"), "{ran:?}");
    let ran = run().await;
    assert!(ran.code == Some(0) && ran.err.contains("following"), "{ran:?}");

    let index = bench.cluster.assert_same_state().await;
    client.write([delete("document:old#viewer@user:tom")]).await.expect("valid");
    for n in 0..2 * KEPT {
        client.write([touch(&format!("document:d{n}#viewer@user:tom"))]).await.expect("valid");
    }
    eventually("history is given up", SETTLE_LIMIT, async || {
        let status = bench.cluster.status(0).await;
        if status.oldest_index > index { Ok(()) } else { Err(status.oldest_index) }
    })
    .await;
    let ran = run().await;
    assert!(ran.code == Some(0) && ran.err.contains("everything is written again"), "{ran:?}");
    assert_eq!(bench.told("all.jsonl").relationships, bench.relationships().await);
    // Other relationships than before are a reason, too.
    bench.write("all.toml", "name = \"all\"\nrelations = [\"folder\"]");
    let ran = run().await;
    assert!(ran.code == Some(0) && ran.err.contains("configuration of the output has changed"), "{ran:?}");
    assert!(bench.told("all.jsonl").relationships.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_output_begins_anew_if_the_volumes_of_all_nodes_went_back() {
    let mut bench = Bench::new().await;
    let (address, _) = bench.cluster.spare_addresses();
    let postgres = Postgres::start(address).await;
    bench.write("all.toml", "name = \"all\"");
    let [ahead, passed] = ["ahead.jsonl", "passed.jsonl"].map(|name| bench.path(name).display().to_string());
    let url = postgres.as_ref().map(Postgres::url);
    let later: Vec<&String> = [&passed].into_iter().chain(&url).collect();
    let begins_anew = async |bench: &Bench, to: &str| {
        let mut command = bench.command("run", "all.toml", to, &["--once"]);
        command.envs(postgres.as_ref().map(Postgres::secret));
        let ran = run_command(command, SETTLE_LIMIT).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.err.contains("everything is written again")
    };
    let fill = async |bench: &Bench, user: &str, count: usize| {
        for n in 0..count {
            bench.cluster.client(0).write([touch(&format!("document:d{n}#viewer@user:{user}"))]).await.expect("valid");
        }
    };
    let image = bench.path("image");
    for to in later.iter().copied().chain([&ahead]) {
        assert!(begins_anew(&bench, to).await);
    }
    bench.cluster.nodes[0].stop().await;
    copy_directory(&bench.cluster.nodes[0].data, &image);
    bench.cluster.nodes[0].start().await;
    bench.cluster.leader().await;
    fill(&bench, "lost", 5).await;
    for to in later.iter().copied().chain([&ahead]) {
        assert!(!begins_anew(&bench, to).await, "a restart changes no history");
    }

    bench.cluster.nodes[0].kill();
    put_back(&image, &bench.cluster.nodes[0].data);
    bench.cluster.nodes[0].start().await;
    bench.cluster.leader().await;
    assert!(begins_anew(&bench, &ahead).await);
    assert!(bench.told("ahead.jsonl").relationships.is_empty());
    fill(&bench, "tom", 10).await;
    for to in later {
        assert!(begins_anew(&bench, to).await, "{to}");
    }
    assert_eq!(bench.told("passed.jsonl").relationships, bench.relationships().await);

    // The table of an earlier version, and a role that may not alter it.
    let (Some(postgres), Some(url)) = (&postgres, &url) else { return };
    postgres.sql(&format!(
        "ALTER TABLE quorate_all.position DROP COLUMN history_hash; CREATE ROLE guest LOGIN PASSWORD '{}'; \
         GRANT ALL ON SCHEMA quorate_all TO guest; GRANT ALL ON ALL TABLES IN SCHEMA quorate_all TO guest",
        postgres.secret().1
    ));
    let as_guest = url.replace("postgres@", "guest@");
    assert!(begins_anew(&bench, &as_guest).await, "nothing shows that the history is the same");
    postgres.sql("ALTER TABLE quorate_all.position ADD COLUMN history_hash text");
    assert!(!begins_anew(&bench, &as_guest).await);
}

/// Tables and rows in one database.
struct Tables {
    bench: Bench,
    postgres: Postgres,
}

impl Tables {
    fn command(&self, command: &str, file: &str, more: &[&str]) -> std::process::Command {
        let mut made = self.bench.command(command, file, &self.postgres.url(), more);
        let (name, value) = self.postgres.secret();
        made.env(name, value);
        made
    }

    async fn run(&self, command: &str, file: &str, more: &[&str]) -> Ran {
        run_command(self.command(command, file, more), Duration::from_secs(60)).await
    }

    /// The documents on which a user has this permission, by the cluster.
    async fn expected(&self, permission: &str, user: &str) -> BTreeSet<String> {
        let request = LookupResourcesRequest {
            consistency: fully(),
            resource_object_type: "document".to_owned(),
            permission: permission.to_owned(),
            subject: crate::harness::relationship(&format!("document:x#viewer@user:{user}")).subject,
            ..LookupResourcesRequest::default()
        };
        let mut found = BTreeSet::new();
        let client = self.bench.cluster.client(0);
        let mut stream = client.permissions.clone().lookup_resources(request).await.expect("it answers").into_inner();
        while let Some(document) = stream.message().await.expect("it goes on") {
            found.insert(document.resource_object_id);
        }
        found
    }

    /// Waits until the tables have the same content.
    async fn compare(&self, when: &str) {
        for permission in ["view", "read"] {
            for user in ["u0", "u1", "u2", "u3", "u4", "somebody"] {
                let expected = self.expected(permission, user).await;
                let sql = format!("SELECT DISTINCT object_id FROM quorate_pages.document_{permission}('user:{user}')");
                eventually(&format!("{when}: {permission} of {user}"), SETTLE_LIMIT, async || {
                    let found: BTreeSet<String> = self.postgres.try_sql(&sql)?.lines().map(str::to_owned).collect();
                    if found == expected {
                        Ok(())
                    } else {
                        Err(format!("{found:?}, not {expected:?}: {}", self.bench.log()))
                    }
                })
                .await;
            }
        }
    }
}

const PAGES: &str = "name = \"pages\"\npermissions = [\"document#view\", \"document#read\"]";

/// By the user's own statements, into a table that an application reads.
const SHARES: &str = r#"
name = "shares"
without = ["hr"]

[statements."document#viewer"]
touch = "INSERT INTO shares VALUES ({resource_id}, {subject_type} || ':' || {subject_id})"
delete = "DELETE FROM shares WHERE document = {resource_id} AND who = {subject_type} || ':' || {subject_id}"
clear = "DELETE FROM shares"
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permission_tables_match_the_cluster_through_crashes() {
    let mut bench = Bench::new().await;
    let (address, _) = bench.cluster.spare_addresses();
    let Some(postgres) = Postgres::start(address).await else { return };
    let mut tables = Tables { bench, postgres };
    let seed = seed("tables");
    let mut random = StdRng::seed_from_u64(seed);
    tables.bench.write("pages.toml", PAGES);
    let checked = tables.run("check", "pages.toml", &[]).await;
    assert!(checked.code == Some(0) && checked.out.contains("quorate_pages.document_read(subject)"), "{checked:?}");
    let mut writer = tables.bench.spawn(tables.command("run", "pages.toml", &[]));
    for round in 0..6 {
        for _ in 0..15 {
            tables.bench.cluster.client(0).write(updates(&mut random)).await.expect("valid");
        }
        // Somebody is suspended in every round, and so no longer one of `user:*`.
        let now = format!("user:u{}", round % 5);
        let before = format!("user:u{}", (round + 4) % 5);
        for words in [&["subject", "suspend", &now, "--reason", "a test"][..], &["subject", "resume", &before]] {
            let ran = run_at(&tables.bench.cluster, 0, words).await;
            assert_eq!(ran.code, Some(0), "{ran:?}");
        }
        match round {
            1 | 3 => {
                writer.kill().await.expect("it runs");
                writer = tables.bench.spawn(tables.command("run", "pages.toml", &[]));
            }
            2 => {
                tables.postgres.crash().await;
                tables.postgres.run().await;
            }
            4 => {
                tables.bench.cluster.nodes[0].kill();
                tables.bench.cluster.nodes[0].start().await;
            }
            _ => {}
        }
        tables.compare(&format!("after round {round}")).await;
    }
    // The tables name their state, and that is one that the cluster knows.
    let zookie = tables.postgres.sql("SELECT zookie FROM quorate_pages.position");
    let args = ["permission", "check", "document:d1", "view", "user:u1", "--zookie", &zookie];
    let checked = run_at(&tables.bench.cluster, 0, &args).await;
    assert!(matches!(checked.code, Some(0 | 3)), "{checked:?}");
    writer.kill().await.expect("it runs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outputs_run_sql_statements_and_can_omit_the_relationships_of_a_source() {
    let mut bench = Bench::new().await;
    let (address, _) = bench.cluster.spare_addresses();
    let Some(postgres) = Postgres::start(address).await else { return };
    let tables = Tables { bench, postgres };
    let cluster = &tables.bench.cluster;
    tables.postgres.sql("CREATE TABLE shares (document text, who text, PRIMARY KEY (document, who))");
    tables.bench.write("shares.toml", SHARES);
    tables.bench.write("all.toml", "name = \"all\"\nwithout = [\"hr\"]");
    let shares = || tables.postgres.sql("SELECT document || ' ' || who FROM shares ORDER BY 1");
    let all = "SELECT resource_id || ' ' || relation || ' ' || subject_id FROM quorate_all.relationships ORDER BY 1";

    let written = [touch("document:a#viewer@user:ada"), touch("document:a#viewer@group:g#member")];
    cluster.client(0).write(written).await.expect("valid");
    let checked = tables.run("check", "shares.toml", &[]).await;
    assert_eq!(checked.code, Some(0), "{checked:?}");
    for _ in 0..2 {
        let ran = tables.run("run", "shares.toml", &["--once"]).await;
        assert_eq!((ran.code, shares().as_str()), (Some(0), "a group:g\na user:ada"), "{ran:?}");
    }
    let fresh = tables.run("status", "shares.toml", &["--check"]).await;
    assert_eq!(fresh.code, Some(0), "{fresh:?}");
    tables.postgres.sql("UPDATE quorate_shares.position SET current_at = now() - interval '1 minute'");
    assert_eq!(tables.run("status", "shares.toml", &[]).await.code, Some(0));
    let dead = tables.run("status", "shares.toml", &["--check"]).await;
    assert!(dead.code == Some(1) && dead.err.contains("the update of the target has not succeeded"), "{dead:?}");
    assert!(tables.run("run", "all.toml", &["--once"]).await.code == Some(0));

    // A source writes a relation that is its own from then on.
    tables.bench.write("hr.toml", "source = \"hr\"\nrelations = [\"document#banned\"]");
    tables
        .bench
        .write("hr.jsonl", "{\"key\":\"1\",\"version\":1,\"relationships\":[\"document:a#banned@user:bob\"]}\n");
    let mapping = tables.bench.path("hr.toml");
    let source = tables.bench.path("hr.jsonl");
    let texts = [&mapping, &source].map(|path| path.to_str().expect("plain"));
    let ran = run_at(cluster, 0, &["connect", "run", texts[0], "--source", texts[1], "--once"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    cluster
        .client(0)
        .write([delete("document:a#viewer@user:ada"), touch("document:b#viewer@user:*")])
        .await
        .expect("valid");
    let ran = tables.run("run", "shares.toml", &["--once"]).await;
    assert_eq!((ran.code, shares().as_str()), (Some(0), "a group:g\nb user:*"), "{ran:?}");
    let expected = "a viewer g\nb viewer *";
    let ran = tables.run("run", "all.toml", &["--once"]).await;
    assert_eq!((ran.code, tables.postgres.sql(all).as_str()), (Some(0), expected), "{ran:?}");
    // The same from the beginning.
    tables.postgres.sql("DROP SCHEMA quorate_all CASCADE");
    let ran = tables.run("run", "all.toml", &["--once"]).await;
    assert_eq!((ran.code, tables.postgres.sql(all).as_str()), (Some(0), expected), "{ran:?}");
}

const BANS: &str = "
caveat abroad(away bool) { away }
definition user {}
definition group {
    relation member: user
}
definition folder {
    relation viewer: group#member
}
definition document {
    relation folder: folder
    relation owner: user
    relation viewer: user | user with abroad
    relation banned: user | user:* | user with abroad | group#member
    permission view = owner + (viewer + folder->viewer - banned)
}
";

/// What earlier versions made of that permission: a row for each subject.
const EARLIER_TABLE: &str = "
CREATE SCHEMA quorate_pages;
CREATE TABLE quorate_pages.document_view_rows (object_id text NOT NULL, who text NOT NULL, standing text NOT NULL,
    until timestamptz, PRIMARY KEY (object_id, who, standing));
INSERT INTO quorate_pages.document_view_rows VALUES ('300', 'user:1', 'allowed'), ('gone', 'user:1', 'allowed');
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exclusion_keeps_sets_and_the_documented_query_finds_the_newest() {
    let mut bench = Bench::new().await;
    let (address, _) = bench.cluster.spare_addresses();
    let Some(postgres) = Postgres::start(address).await else { return };
    let tables = Tables { bench, postgres };
    let client = tables.bench.cluster.client(0);
    client.write_schema(BANS).await.expect("a valid schema");
    let shared =
        (1..=300).flat_map(|n| [format!("document:{n}#folder@folder:f"), format!("group:all#member@user:{n}")]);
    let others = [
        "folder:f#viewer@group:all#member",
        "document:300#banned@user:1",
        "document:299#banned@group:all#member",
        "document:299#owner@user:2",
        "document:298#banned@user:*",
        "document:-900#viewer@user:old",
    ];
    client.write(shared.chain(others.map(str::to_owned)).map(|text| touch(&text))).await.expect("valid");
    let conditional = ["document:297#banned@user:3[abroad]", "document:-1#viewer@user:3[abroad]"];
    let ran = run_at(&tables.bench.cluster, 0, &["relationship", "touch", conditional[0], conditional[1]]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");

    tables.postgres.sql(EARLIER_TABLE);
    tables.bench.write("pages.toml", "name = \"pages\"\npermissions = [\"document#view\"]\nmost_rows = 320");
    let ran = tables.run("run", "pages.toml", &["--once"]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let sql = |sql: &str| tables.postgres.sql(sql);
    assert_eq!(sql("SELECT count(*) FROM quorate_pages.document_view_rows WHERE standing = 'allowed'"), "0");
    let ids = |arguments: &str| {
        let ids = format!("SELECT DISTINCT object_id::int FROM quorate_pages.document_view({arguments})");
        sql(&format!("SELECT * FROM ({ids}) ids WHERE object_id NOT BETWEEN 1 AND 296 ORDER BY 1")).replace('\n', " ")
    };
    assert_eq!(ids("'user:1'"), "297");
    assert_eq!(ids("'user:2'"), "297 299 300", "an owner is beyond the ban");
    assert_eq!(ids("'user:3'"), "300");
    assert_eq!(ids("'user:3', conditional => true"), "-1 297 300");

    sql("CREATE TABLE documents AS SELECT n AS id, n AS created_at FROM generate_series(-1000, 300) n");
    let mut examples =
        include_str!("../../../docs/integrate/outputs.md").split("```").filter_map(|it| it.strip_prefix("sql"));
    sql(examples.find(|example| example.contains("CREATE INDEX")).expect("the page has indexes"));
    let query = examples.next().expect("the query follows");
    let newest = |user: &str| -> Vec<i32> {
        let rows = sql(&query.replace("user:ada", user));
        rows.lines().map(|row| row.split('|').next().and_then(|id| id.parse().ok()).expect("an id")).collect()
    };
    assert_eq!(newest("user:1"), (278..=297).rev().collect::<Vec<_>>());
    assert_eq!(newest("user:old"), [-900]);
    assert!(newest("user:nobody").is_empty());
}
