//! Tests connectors for databases behind a real Debezium and Kafka, while each process is killed now and then.
//! `tests/third-party/run PATH-TO-QUORATE debezium` runs them, with the programs in `QUORATE_DEBEZIUM`. Lasts for
//! `QUORATE_DEBEZIUM_SECONDS`, by default two minutes.
//!
//! With `QUORATE_RECORD=FILE`, the events that other tests replay are written there.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::Write as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use krafka::consumer::AutoOffsetReset;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::revocation_watch::Passes;
use super::{Alterations, EXPECTED, MAPPING, SCHEMA, TABLES, transaction};
use crate::harness::wire::cluster::ReadSourceRowsRequest;
use crate::harness::{
    Cluster, Debezium, KEY, MariaDb, Postgres, Ran, SETTLE_LIMIT, binary, eventually, filter, fully, run_at,
    run_command, say, seed,
};

/// Kafka Connect starts slowly, above all while others compile.
const PATIENCE: Duration = Duration::from_secs(300);

const POSTGRESQL_EXAMPLE: &str = include_str!("../../../docs/examples/debezium-postgresql.properties");

const PAGE: &str = include_str!("../../../docs/integrate/kafka.md");

const SHOP: &str = r#"
source = "shop"

[tables."shop.shelves"]
relationships = ["shelf:{id}#parent@shelf:{parent}"]

[tables."shop.staff"]
when = "active == 1"
relationships = ["shelf:{shelf}#keeper@user:{name}"]
"#;

const SHOP_SCHEMA: &str = "
definition shelf {
    relation parent: shelf
    relation keeper: user
}
";

const SHOP_TABLES: &str = "
CREATE DATABASE shop; USE shop;
CREATE TABLE shelves (id int PRIMARY KEY, parent int DEFAULT 77);
CREATE TABLE rooms (id int PRIMARY KEY);
CREATE TABLE staff (id int PRIMARY KEY, shelf int, name varchar(50), active boolean NOT NULL);
INSERT INTO shelves VALUES (1, NULL), (2, 1);
";

const SHOP_EXPECTED: &str = "
SELECT concat('shelf:', id, '#parent@shelf:', parent) FROM shop.shelves WHERE parent IS NOT NULL
UNION SELECT concat('shelf:', shelf, '#keeper@user:', name) FROM shop.staff WHERE active";

/// The table by which Debezium is told to read others again.
const SIGNALS: &str = "CREATE TABLE signals (id varchar(42) PRIMARY KEY, type varchar(32) NOT NULL, data text)";

/// A migration as docs/integrate/kafka.md wants it: after a table had another name, Debezium reads it again.
const MIGRATION: &str = r#"
BEGIN;
ALTER TABLE documents RENAME TO away;
DELETE FROM away WHERE id = 1000;
ALTER TABLE away RENAME TO documents;
INSERT INTO signals
    VALUES (gen_random_uuid(), 'execute-snapshot', '{"type": "blocking", "data-collections": ["public.documents"]}');
COMMIT"#;

const SHOP_MIGRATION: &str = r#"
USE shop;
RENAME TABLE shelves TO away;
DELETE FROM away WHERE id = 1000;
RENAME TABLE away TO shelves;
INSERT INTO signals VALUES (uuid(), 'execute-snapshot', '{"type": "blocking", "data-collections": ["shop.shelves"]}')"#;

fn settings(postgres: &Postgres) -> String {
    let url = postgres.url();
    let (host, port) = url.split(['@', '/']).nth(3).and_then(|host| host.split_once(':')).expect("it names both");
    let (_, password) = postgres.secret();
    format!(
        "{POSTGRESQL_EXAMPLE}database.hostname={host}\ndatabase.port={port}\ndatabase.user=postgres\n\
         database.password={password}\ndatabase.dbname=postgres\n\
         table.include.list=public.(folders|people|members|documents|grants|passes|wide|signals)\n"
    )
}

/// A statement of a small shop.
fn statement(random: &mut StdRng) -> String {
    let id = random.random_range(0..25);
    let other = random.random_range(0..9);
    match random.random_range(0..20) {
        0..6 => format!("INSERT INTO shelves VALUES ({id}, {other}) ON DUPLICATE KEY UPDATE parent = {other}"),
        6..8 => format!("DELETE FROM shelves WHERE id = {id}"),
        8..14 => {
            format!("REPLACE INTO staff VALUES ({id}, {other}, 'u{id}', {other} > 3), ({other}, 1, 'v{id}', true)")
        }
        14..16 => format!("UPDATE staff SET active = NOT active WHERE shelf = {other}"),
        16..18 => format!("DELETE FROM staff WHERE id > {id}"),
        18 => format!(
            "BEGIN; DELETE FROM staff WHERE id = {id}; INSERT INTO staff VALUES ({id}, {other}, 'w', true); ROLLBACK"
        ),
        _ => "TRUNCATE staff".to_owned(),
    }
}

/// The test fixture: a cluster, both databases, and Debezium with its Kafka.
struct Bench {
    cluster: Cluster,
    postgres: Postgres,
    maria: MariaDb,
    debezium: Debezium,
    home: TempDir,
    passes: Passes,
}

impl Bench {
    async fn new() -> Option<Self> {
        let mut cluster = Cluster::form(1).await;
        let (database, shop) = cluster.spare_addresses();
        let (broker, controller) = cluster.spare_addresses();
        let (secured, rest) = cluster.spare_addresses();
        let postgres = Postgres::start(database).await?;
        let maria = MariaDb::start(shop).await;
        postgres.sql(TABLES);
        postgres.sql(SIGNALS);
        maria.sql(&format!("{SHOP_TABLES}{SIGNALS}"));
        // A NULL must not arrive as the default.
        postgres.sql("ALTER TABLE folders ALTER parent_id SET DEFAULT 77");
        let connectors = [("crm", settings(&postgres)), ("shop", maria.settings("shop"))];
        let debezium = Debezium::start([broker, secured, controller, rest], connectors).await;
        let written = cluster.client(0).write_schema(&format!("{SCHEMA}{SHOP_SCHEMA}")).await.expect("a valid schema");
        let passes = Passes::watch(cluster.clients(), written);
        let home = TempDir::new().expect("there is room");
        // Unlike the server, Debezium leaves spaces at the end of a char(n).
        let crm = MAPPING
            .replace("document:{document}#viewer@user:{person}", "document:{document}#viewer@user:{person|trim}");
        for (name, mapping) in [("crm", crm.as_str()), ("shop", SHOP)] {
            std::fs::write(home.path().join(name), mapping).expect("writable");
        }
        Some(Self { cluster, postgres, maria, debezium, home, passes })
    }

    fn connector(&self, name: &str) -> Child {
        let log = std::fs::OpenOptions::new().append(true).create(true).open(self.home.path().join("log"));
        let mut command = binary();
        command.args(["connect", "run", "--name", "first"]).arg(self.home.path().join(name));
        let mechanism = if name == "shop" { "PLAIN" } else { "SCRAM-SHA-512" };
        let (source, password) = self.debezium.source(name, mechanism);
        command.env("KAFKA_PASSWORD", password).args(["--source", &source, "--key", KEY]);
        command.args(["--endpoint", &self.cluster.nodes[0].client_address]);
        command.stdin(Stdio::null()).stderr(log.expect("writable"));
        Command::from(command).kill_on_drop(true).spawn().expect("the binary starts")
    }

    /// Waits until what the databases have is what the cluster has.
    async fn compare(&self, when: &str) {
        let lines = |text: String| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
        let mut expected = lines(self.postgres.sql(EXPECTED));
        expected.extend(lines(self.maria.sql(SHOP_EXPECTED)));
        eventually(when, PATIENCE, async || {
            let mut found = BTreeSet::new();
            for object_type in ["folder", "team", "document", "pass", "shelf"] {
                let read = self.cluster.client(0).read(filter(object_type), fully()).await;
                found.extend(read.map_err(|error| error.to_string())?.0);
            }
            if found == expected {
                return Ok(());
            }
            let errors = self.debezium.log();
            assert!(!errors.contains("Task is being killed"), "{when}: Debezium has given up: {errors}");
            let stale: Vec<_> = found.difference(&expected).take(9).collect();
            let missing: Vec<_> = expected.difference(&found).take(9).collect();
            let log = std::fs::read_to_string(self.home.path().join("log")).unwrap_or_default();
            let listed = run_at(&self.cluster, 0, &["connect", "sources", "list"]).await;
            let rows = run_at(&self.cluster, 0, &["connect", "sources", "rows", "crm"]).await;
            Err(format!("stale: {stale:?}, missing: {missing:?}\n{}\n{}\n{log}\n{errors}", listed.out, rows.out))
        })
        .await;
    }

    /// Deletes a row in a way that the table's topic does not show.
    async fn change_under_another_name(&self) {
        // One row stays: the snapshot of an empty table says nothing.
        self.postgres.sql("INSERT INTO documents VALUES (1000, 1), (1001, 1) ON CONFLICT DO NOTHING");
        self.maria.sql("INSERT IGNORE INTO shop.shelves VALUES (1000, 1), (1001, 1)");
        self.compare("before a table has another name").await;
        self.postgres.sql(MIGRATION);
        self.maria.sql(SHOP_MIGRATION);
        self.compare("after a table had another name").await;
    }

    /// Compares the source `name` with its database. `args` say where that is.
    async fn verify(&self, name: &str, args: &[String]) -> Ran {
        let mut command = binary();
        let (variable, password) = self.postgres.secret();
        command.args(["connect", "verify", "--max-lag=5s"]).arg(self.home.path().join(name)).args(args);
        command.args(["--endpoint", &self.cluster.nodes[0].client_address, "--key", KEY]).env(variable, password);
        run_command(command, PATIENCE).await
    }

    /// A cascade removes a row that no topic shows. The page's query finds its foreign key, a comparison finds the row, and
    /// a snapshot repairs it.
    async fn repair_a_cascade(&self) {
        self.maria.sql(
            "USE shop; ALTER TABLE shelves ADD room int, ADD FOREIGN KEY (room) REFERENCES rooms (id) ON DELETE CASCADE; \
             INSERT INTO rooms VALUES (1); INSERT INTO shelves VALUES (2000, 1, 1)",
        );
        self.compare("before a cascade").await;
        let query = PAGE.split("```sql\n").find(|block| block.contains("delete_rule")).expect("the page has it");
        assert!(self.maria.sql(query.split("```").next().unwrap_or_default()).contains("shelves"));
        self.maria.sql("DELETE FROM shop.rooms");
        let tables = [("shelves", "'parent', parent"), ("staff", "'shelf', shelf, 'name', name, 'active', active")];
        let rows = tables.map(|(table, columns)| {
            let file = self.home.path().join(table);
            let rows = self.maria.sql(&format!("SELECT JSON_OBJECT('id', id, {columns}) FROM shop.{table}"));
            std::fs::write(&file, rows).expect("writable");
            format!("--rows=shop.{table}={}", file.display())
        });
        let ran = self.verify("shop", &rows).await;
        assert!(ran.out.contains("shop.shelves 2000\n") && ran.out.contains(", 1 differ"), "{ran:?}");
        self.maria.sql(SHOP_MIGRATION);
        self.compare("after a snapshot").await;
        for (name, args) in [("shop", &rows[..]), ("crm", &[format!("--source={}", self.postgres.url())][..])] {
            let ran = self.verify(name, args).await;
            assert_eq!(ran.code, Some(0), "{ran:?}");
        }
    }

    /// Changes both databases for a while.
    async fn change(&self, random: &mut StdRng, alterations: Alterations) {
        let mut psql = self.postgres.psql();
        let mut psql = psql.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("psql starts");
        let script: String = (0..100).map(|_| transaction(random, alterations)).collect();
        let mut input = psql.stdin.take().expect("it was piped");
        let writing = tokio::task::spawn_blocking(move || {
            input.write_all(script.as_bytes()).expect("psql reads");
            drop(input);
            psql.wait().expect("a child can be waited for")
        });
        let mut script = String::from("USE shop;\n");
        (0..60).for_each(|_| writeln!(script, "{};", statement(random)).expect("a string takes everything"));
        self.maria.sql(&script);
        assert!(writing.await.expect("no panic").success(), "every transaction is valid");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kafka and Debezium: `make test-peers` runs it"]
async fn relationships_follow_databases_behind_debezium() {
    let Some(mut bench) = Bench::new().await else { return };
    let seconds = std::env::var("QUORATE_DEBEZIUM_SECONDS").ok().and_then(|seconds| seconds.parse().ok());
    let seed = seed("debezium");
    let mut random = StdRng::seed_from_u64(seed);
    // The topics are made with the first rows.
    let names = ["crm.public.folders", "shop.shop.shelves"];
    eventually("the first snapshots", PATIENCE, async || {
        let kafka = bench.debezium.client().await.map_err(|error| error.to_string())?;
        let topics = kafka.admin().list_topics(Default::default()).await.map_err(|error| error.to_string())?;
        let is_there = |name: &&str| topics.iter().any(|topic| topic == name);
        if names.iter().all(is_there) { Ok(()) } else { Err(format!("{topics:?} {}", bench.debezium.log())) }
    })
    .await;
    let mut crm = bench.connector("crm");
    let mut shop = bench.connector("shop");
    bench.compare("after the first snapshots").await;

    let since = Instant::now();
    let lasts = Duration::from_secs(seconds.unwrap_or(120));
    let mut has_renamed = false;
    for round in 0.. {
        // Columns change in the first half, names in the second: Debezium 3.7 fails if, after a blocking snapshot, it sends
        // older changes of any table with other columns. Names change only with the remedy, since it loses those changes.
        let renames = since.elapsed() > lasts / 2;
        let alterations = if renames { Alterations::ReplicaIdentities } else { Alterations::Columns };
        bench.change(&mut random, alterations).await;
        match round % 4 {
            0 => {
                crm.kill().await.expect("it runs");
                shop.kill().await.expect("it runs");
                (crm, shop) = (bench.connector("crm"), bench.connector("shop"));
                // The next round's crash repeats events from before its snapshot.
                if renames {
                    bench.change_under_another_name().await;
                    has_renamed = true;
                }
            }
            1 => {
                bench.debezium.crash_connect();
                bench.change(&mut random, alterations).await;
                bench.debezium.run_connect();
            }
            2 => {
                bench.debezium.crash_broker();
                bench.change(&mut random, alterations).await;
                bench.debezium.run_broker().await;
            }
            _ => {}
        }
        bench.change(&mut random, alterations).await;
        bench.compare(&format!("after round {round}")).await;
        say(&format!("debezium: round {round} ended after {:.0?}", since.elapsed()));
        if since.elapsed() > lasts && has_renamed && round % 4 > 0 {
            break;
        }
    }
    bench.repair_a_cascade().await;
    let last = bench.postgres.sql("INSERT INTO passes (person) VALUES ('last') RETURNING id");
    let revoked = bench.passes.verify(&format!("pass:{last}#holder@user:last")).await;
    assert!(revoked > 0, "passes were revoked");
}

#[test]
fn the_page_has_the_settings_of_the_examples() {
    let settings = |text: &'static str| text.lines().filter(|line| line.contains('=') && !line.starts_with('#'));
    let examples = [POSTGRESQL_EXAMPLE, include_str!("../../../docs/examples/debezium-mariadb.properties")];
    let blocks = PAGE.split("```").filter(|block| block.starts_with("properties\n") || block.starts_with("ini\n"));
    assert_eq!(
        BTreeSet::from_iter(blocks.flat_map(settings)),
        BTreeSet::from_iter(examples.into_iter().flat_map(settings))
    );
}

/// Types with a placeholder, and the SQL for a value or an element, in terms of the number `i`.
const WITH_PLACEHOLDER: [(&str, &str); 21] = [
    ("text", "md5(i::text)"),
    ("varchar(40)", "md5(i::text)"),
    ("char(32)", "md5(i::text)"),
    ("bytea", "md5(i::text)"),
    ("json", "to_json(md5(i::text))"),
    ("jsonb", "to_json(md5(i::text))"),
    ("citext", "md5(i::text)"),
    ("hstore", "hstore('a', md5(i::text))"),
    ("xml", "md5(i::text)"),
    ("ltree", "md5(i::text)"),
    ("tsvector", "md5(i::text)"),
    ("text[]", "i"),
    ("varchar(40)[]", "i"),
    ("char(32)[]", "i"),
    ("bytea[]", "i::text"),
    ("json[]", "i::text"),
    ("jsonb[]", "i::text"),
    ("uuid[]", "md5(i::text)"),
    ("int[]", "i"),
    ("bigint[]", "i"),
    ("date[]", "current_date + i"),
];

/// Some types for which the page demands `REPLICA IDENTITY FULL`.
const WITHOUT_PLACEHOLDER: [(&str, &str); 4] =
    [("citext[]", "i::text"), ("smallint[]", "i"), ("numeric[]", "i"), ("timestamptz[]", "now()")];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kafka and Debezium: `make test-peers` runs it"]
async fn an_update_keeps_the_long_values_that_it_does_not_change() {
    let mut cluster = Cluster::form(1).await;
    let ((database, rest), (broker, controller)) = (cluster.spare_addresses(), cluster.spare_addresses());
    let (secured, _) = cluster.spare_addresses();
    let Some(postgres) = Postgres::start(database).await else { return };
    postgres.sql("CREATE EXTENSION citext; CREATE EXTENSION hstore; CREATE EXTENSION ltree");
    let types: Vec<_> = WITH_PLACEHOLDER.iter().chain(&WITHOUT_PLACEHOLDER).collect();
    let mut mapping = "source = 'crm'\n".to_owned();
    for (at, (name, value)) in types.iter().enumerate() {
        let identity = if at < WITH_PLACEHOLDER.len() { "DEFAULT" } else { "FULL" };
        let value = match name.strip_suffix("[]") {
            Some(element) => format!("array_agg(({value})::{element}) FROM generate_series(1, 20) i"),
            None => format!("({value})::{name} FROM generate_series(1, 1) i"),
        };
        // The filler makes PostgreSQL store the value outside of the row.
        postgres.sql(&format!(
            "CREATE TABLE t{at} (id int PRIMARY KEY, title text, filler text, v {name}); \
             ALTER TABLE t{at} ALTER filler SET STORAGE PLAIN, ALTER v SET STORAGE EXTERNAL, REPLICA IDENTITY {identity}; \
             INSERT INTO t{at} SELECT 1, 'old', repeat('x', 2100), {value}"
        ));
        let entry =
            format!("relationship = 'doc:{at}#title@user:{{title}}', caveat = 'with_value', context.v = '{{v}}'");
        writeln!(mapping, "tables.t{at}.relationships = [{{ {entry} }}]").expect("a string takes everything");
    }
    let settings =
        format!("{}table.include.list=public.t[0-9]+\ntopic.creation.default.partitions=1\n", settings(&postgres));
    let debezium = Debezium::start([broker, secured, controller, rest], [("crm", settings)]).await;
    let schema = "caveat with_value(v string) { v != '' }\ndefinition user {}\ndefinition doc { relation title: user with with_value }";
    cluster.client(0).write_schema(schema).await.expect("a valid schema");
    let home = TempDir::new().expect("there is room");
    std::fs::write(home.path().join("crm.toml"), mapping).expect("writable");

    let values = async |title: &str| {
        let (source, password) = debezium.source("crm", "PLAIN");
        let mut command = binary();
        command.args(["connect", "run", "--once", "--source", &source, "--key", KEY]).env("KAFKA_PASSWORD", password);
        command.args(["--endpoint", &cluster.nodes[0].client_address]).arg(home.path().join("crm.toml"));
        let ran = run_command(command, PATIENCE).await;
        let request = ReadSourceRowsRequest { source: "crm".to_owned(), limit: 100, ..Default::default() };
        let rows = cluster.client(0).clone().connectors.read_source_rows(request).await;
        let relationships = rows.into_iter().flat_map(|page| page.into_inner().rows).flat_map(|row| row.relationships);
        let values: BTreeMap<usize, _> = relationships
            .filter_map(|it| {
                let at = it.resource?.object_id.parse().ok()?;
                (it.subject?.object?.object_id == title).then_some((at, it.optional_caveat))
            })
            .collect();
        if values.len() == types.len() {
            Ok(values)
        } else {
            Err(format!("{:?} {ran:?} {}", values.keys(), debezium.log()))
        }
    };
    let before = eventually("the snapshot", PATIENCE, async || values("old").await).await;
    postgres.sql(&String::from_iter((0..types.len()).map(|at| format!("UPDATE t{at} SET title = 'new';"))));
    let after = eventually("the updates", PATIENCE, async || values("new").await).await;
    let changed: Vec<&str> = (0..types.len()).filter(|at| before[at] != after[at]).map(|at| types[at].0).collect();
    assert!(changed.is_empty(), "{changed:?}");
}

const SCENE: &str = "
CREATE TABLE folders (id int PRIMARY KEY, parent_id int);
CREATE TABLE members (team int, person int, role text, PRIMARY KEY (team, person));
CREATE TABLE wide (id bigint PRIMARY KEY, owner text NOT NULL, price numeric(10,2), share numeric, until timestamptz, seen \
timestamp,
    day date, clock time, tags text[], extra jsonb, who uuid, big text, ok boolean, ratio double precision);
ALTER TABLE wide ALTER big SET STORAGE EXTERNAL;
INSERT INTO folders VALUES (1, NULL), (2, 1), (3, 1);
INSERT INTO members VALUES (1, 1, 'admin');
INSERT INTO wide VALUES (1, 'ada', 12.5, 0.001, '2030-01-01 00:00+00', '2030-01-01 01:02:03.5', '2030-01-01', '01:02:03.5',
    '{a,b}', '{\"a\": 1}', '00000000-0000-0000-0000-000000000001', repeat('x', 2100), true, 1.5);
INSERT INTO wide VALUES (2, 'bob', NULL, NULL, 'infinity', '-infinity', 'infinity', NULL, NULL, NULL, NULL, NULL, NULL, NULL);";

const CHANGES: [&str; 6] = [
    "BEGIN; UPDATE folders SET parent_id = 2 WHERE id = 3; UPDATE folders SET parent_id = 1 WHERE id = 3; \
     INSERT INTO members VALUES (2, 2, 'guest'); COMMIT",
    "UPDATE wide SET ok = false WHERE id = 1",
    "UPDATE folders SET id = 4 WHERE id = 3",
    "DELETE FROM folders WHERE id = 2",
    "TRUNCATE members",
    "INSERT INTO members VALUES (9, 9, 'x')",
];

const SHOP_SCENE: &str = "
CREATE DATABASE shop; USE shop;
CREATE TABLE staff (id int PRIMARY KEY, name varchar(50), level enum('low','high'), active boolean, until datetime,
    seen timestamp NULL, price decimal(10,2), extra json);
INSERT INTO staff VALUES (1, 'ada', 'high', true, '2030-01-01 00:00:00', '2030-01-01 00:00:00', 12.5, '{\"a\":1}');";

const SHOP_CHANGES: &str = "
USE shop; UPDATE staff SET level='low', seen=NULL; INSERT INTO staff (id) VALUES (2), (3); DELETE FROM staff WHERE id = 3;
TRUNCATE staff; INSERT INTO staff VALUES (7,'zoe','low',0,NULL,NULL,NULL,NULL)";

/// A message without the parts that differ each time.
fn meaning(message: &Value) -> Value {
    let read = |name: &str| -> Value {
        let whole: Value = message[name].as_str().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        whole.get("payload").cloned().unwrap_or(whole)
    };
    let value = read("value");
    // Outside of snapshots, the marker is null, or its default "false" with `replace.null.with.default=true`.
    let marker = Some(&value["source"]["snapshot"]).filter(|marker| *marker != "false");
    json!([message["topic"], read("key"), value["op"], value["after"], marker])
}

/// Checks that the events that other tests replay are those that this Debezium sends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kafka and Debezium: `make test-peers` runs it"]
async fn recorded_events_are_those_of_a_real_debezium() {
    let mut cluster = Cluster::form(1).await;
    let (database, shop) = cluster.spare_addresses();
    let (broker, controller) = cluster.spare_addresses();
    let Some(postgres) = Postgres::start(database).await else { return };
    let maria = MariaDb::start(shop).await;
    postgres.sql(SCENE);
    maria.sql(SHOP_SCENE);
    let converter = "org.apache.kafka.connect.json.JsonConverter";
    let plain = format!(
        "{}slot.name=plain\npublication.name=plain\ndecimal.handling.mode=string\nkey.converter={converter}\n\
         key.converter.schemas.enable=false\nvalue.converter={converter}\nvalue.converter.schemas.enable=false\n",
        settings(&postgres)
    );
    let with_schemas = format!("{}table.include.list=public.wide\n", settings(&postgres));
    let connectors = [("crm", with_schemas), ("plain", plain), ("shop", maria.settings("shop"))];
    let (secured, rest) = cluster.spare_addresses();
    let debezium = Debezium::start([broker, secured, controller, rest], connectors).await;
    let topics = [
        ("plain.public.folders", 3, 10),
        ("plain.public.members", 1, 4),
        ("plain.public.wide", 2, 3),
        ("plain.transaction", 0, 12),
        ("crm.public.wide", 2, 3),
        ("shop.shop.staff", 1, 8),
    ];
    let kafka = eventually("Kafka answers", SETTLE_LIMIT, async || debezium.client().await).await;
    let mut messages = Vec::new();
    for is_end in [false, true] {
        for (topic, first, last) in topics {
            let wanted = if is_end { last } else { first };
            messages.extend(read(&kafka, topic, wanted, is_end).await);
        }
        if !is_end {
            CHANGES.iter().for_each(|sql| _ = postgres.sql(sql));
            maria.sql(SHOP_CHANGES);
        }
    }
    let lines: String = messages.iter().map(|message| format!("{message}\n")).collect();
    if let Some(file) = std::env::var_os("QUORATE_RECORD") {
        std::fs::write(file, lines).expect("writable");
        return;
    }
    let recorded: Vec<Value> = include_str!("../../../src/connect/kafka/recorded.jsonl")
        .lines()
        .map(|line| serde_json::from_str(line).expect("a message"))
        .collect();
    let count = |messages: &[Value]| -> BTreeMap<String, usize> {
        let rows = messages.iter().filter(|message| message["topic"] != "plain.transaction");
        rows.fold(BTreeMap::new(), |mut all, message| {
            *all.entry(meaning(message).to_string()).or_default() += 1;
            all
        })
    };
    assert_eq!(count(&messages), count(&recorded));
}

/// All messages of a topic, once there are so many; none of them unless they are `wanted`.
async fn read(kafka: &krafka::Kafka, topic: &str, count: usize, wanted: bool) -> Vec<Value> {
    eventually(topic, PATIENCE, async || {
        let consumer = kafka.consumer_without_group().auto_offset_reset(AutoOffsetReset::Earliest).build();
        let consumer = consumer.await.expect("good settings");
        consumer.assign(topic, vec![0, 1, 2]).await.map_err(|error| error.to_string())?;
        let mut messages = Vec::new();
        let until = Instant::now() + Duration::from_secs(5);
        while messages.len() < count && Instant::now() < until {
            let more = consumer.poll(Duration::from_millis(200)).await.map_err(|error| error.to_string())?;
            messages.extend(more.into_iter().map(|record| {
                let text = |bytes: Option<&[u8]>| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
                json!({
                    "topic": topic, "partition": record.partition, "offset": record.offset, "time": record.timestamp,
                    "key": text(record.key.as_deref()), "value": text(record.value.as_deref()),
                })
            }));
        }
        if messages.len() < count {
            return Err(format!("{} of {count} messages", messages.len()));
        }
        messages.sort_by_key(|message| (message["partition"].as_i64(), message["offset"].as_i64()));
        Ok(if wanted { messages } else { Vec::new() })
    })
    .await
}
