//! Tests `quorate connect`, which derives relationships from database rows, with a real PostgreSQL: random
//! transactions, killed connectors and crashing servers. At intervals and at the end, the relationships must equal the
//! result of a plain SQL query.
//!
//! With `QUORATE_CONNECT_SECONDS=1800`, half an hour of it, with three nodes whose leader is killed as well.

mod column_values;
mod comparison;
mod ddl;
mod debezium;
mod errors;
mod json_lines;
mod kafka;
mod mapping_change;
mod ordinary_mistakes;
mod outputs;
mod recovery;
mod revocation_watch;
mod scim;
mod silence;
mod sources;

use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use revocation_watch::Passes;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::harness::{
    Cluster, KEY, Postgres, Ran, SETTLE_LIMIT, Settings, binary, eventually, filter, fully, run_at, run_command, seed,
};

const SCHEMA: &str = "
definition user {}
definition team {
    relation member: user
    relation admin: user
}
definition folder {
    relation parent: folder
}
definition document {
    relation folder: folder
    relation owner: user
    relation viewer: user
}
definition pass {
    relation holder: user
}
";

const TABLES: &str = "
CREATE SCHEMA attic;
CREATE DOMAIN flag AS bool;
CREATE TABLE folders (id int PRIMARY KEY, parent_id int);
CREATE TABLE people (id int PRIMARY KEY, login text NOT NULL, photo text);
CREATE TABLE members (team int, person int, role text, PRIMARY KEY (team, person));
CREATE TABLE documents (id int PRIMARY KEY, folder int, owner text, secret flag NOT NULL DEFAULT false, a text, b text);
CREATE TABLE grants (id int PRIMARY KEY, document int, person char(4)) PARTITION BY RANGE (id);
CREATE TABLE grants_low PARTITION OF grants FOR VALUES FROM (MINVALUE) TO (12);
CREATE TABLE grants_high PARTITION OF grants FOR VALUES FROM (12) TO (MAXVALUE);
CREATE TABLE passes (id serial PRIMARY KEY, person text);
ALTER TABLE documents ALTER owner SET STORAGE EXTERNAL, ALTER a SET STORAGE EXTERNAL, ALTER b SET STORAGE EXTERNAL;
INSERT INTO folders SELECT n, n / 2 FROM generate_series(1, 300) n;
";

const MAPPING: &str = r#"
source = "crm"

[tables.folders]
relationships = ["folder:{id}#parent@folder:{parent_id}"]

[tables.members]
relationships = [
    "team:{team}#member@user:{person -> people.login|escape}",
    { relationship = "team:{team}#admin@user:{person -> people.login|escape}", when = "role == 'admin'" },
]

[tables.documents]
when = "!secret"
relationships = ["document:{id}#folder@folder:{folder}", "document:{id}#owner@user:{owner}"]

[tables.grants]
relationships = ["document:{document}#viewer@user:{person}"]

[tables.passes]
relationships = ["pass:{id}#holder@user:{person}"]
"#;

/// The mapping's result, as an SQL query.
const EXPECTED: &str = "
SELECT DISTINCT line FROM (
    SELECT format('folder:%s#parent@folder:%s', id, parent_id) FROM folders WHERE parent_id IS NOT NULL
    UNION ALL SELECT format('team:%s#member@user:%s', team, replace(login, '@', '=40')) FROM members JOIN people ON id = person
    UNION ALL SELECT format('team:%s#admin@user:%s', team, replace(login, '@', '=40')) FROM members JOIN people ON id = person
        WHERE role = 'admin'
    UNION ALL SELECT format('document:%s#folder@folder:%s', id, folder) FROM documents WHERE NOT secret AND folder IS NOT NULL
    UNION ALL SELECT format('document:%s#owner@user:%s', id, owner) FROM documents WHERE NOT secret AND owner IS NOT NULL
    UNION ALL SELECT format('document:%s#viewer@user:%s', document, person::text) FROM grants
    UNION ALL SELECT format('pass:%s#holder@user:%s', id, person) FROM passes
) AS given (line) ORDER BY line";

/// How far transactions alter tables; each includes those before it. The value is the end of the numbers that are drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Alterations {
    ReplicaIdentities = 112,
    Columns = 114,
    Names = 116,
}

/// A transaction of a small application, some of which are rolled back.
fn transaction(random: &mut StdRng, alterations: Alterations) -> String {
    let mut sql = String::from("BEGIN;\n");
    for _ in 0..random.random_range(1..6) {
        let id = random.random_range(0..25);
        let other = random.random_range(0..12);
        let statement = match random.random_range(0..alterations as i32) {
            0..12 => {
                format!("INSERT INTO folders VALUES ({id}, {other}) ON CONFLICT (id) DO UPDATE SET parent_id = {other}")
            }
            12..18 => format!("DELETE FROM folders WHERE id = {id}"),
            18..22 => format!("UPDATE folders SET parent_id = NULL WHERE id > {id} AND id < 40"),
            22..34 => format!(
                "INSERT INTO people VALUES ({other}, 'u{id}@x') ON CONFLICT (id) DO UPDATE SET login = 'u{id}@x'"
            ),
            34..38 => format!("DELETE FROM people WHERE id = {other}"),
            38..52 => format!(
                "INSERT INTO members VALUES ({id}, {other}, 'admin') ON CONFLICT (team, person) DO UPDATE SET role = 'guest'"
            ),
            52..56 => format!("DELETE FROM members WHERE team = {id}"),
            56..59 => format!(
                "DELETE FROM members WHERE team = {id} + 30;\nUPDATE members SET team = team + 30 WHERE team = {id}"
            ),
            // So long that what does not change is left out of the next change.
            59..70 => format!(
                "INSERT INTO documents VALUES ({id}, {other}, repeat('o', 900) || {other}, false, repeat('a', 1500), \
                 repeat('b', 900)) ON CONFLICT (id) DO UPDATE SET folder = {other}"
            ),
            70..76 => format!("UPDATE documents SET secret = NOT secret WHERE id = {id}"),
            76..80 => format!("DELETE FROM documents WHERE id = {id}"),
            80..92 => format!("INSERT INTO grants VALUES ({id}, {other}, 'p{}') ON CONFLICT (id) DO NOTHING", id % 3),
            92..97 => format!("DELETE FROM grants WHERE id = {id}"),
            97 => "TRUNCATE members, grants, passes".to_owned(),
            98 => "ALTER TABLE folders REPLICA IDENTITY FULL".to_owned(),
            99 => "ALTER TABLE folders REPLICA IDENTITY DEFAULT".to_owned(),
            100..107 => format!("INSERT INTO passes (person) VALUES ('p{other}')"),
            107..112 => "DELETE FROM passes WHERE id = (SELECT min(id) FROM passes)".to_owned(),
            112 => "ALTER TABLE folders ADD COLUMN IF NOT EXISTS colour text DEFAULT 'red'".to_owned(),
            113 => "ALTER TABLE folders DROP COLUMN IF EXISTS colour".to_owned(),
            // A table is what it is, wherever it stands and whatever it is called.
            114 => format!(
                "ALTER TABLE folders RENAME TO away;\nDELETE FROM away WHERE id = {id};\nALTER TABLE away RENAME TO folders"
            ),
            _ => format!(
                "ALTER TABLE grants SET SCHEMA attic;\nDELETE FROM attic.grants WHERE id = {id};\n\
                 ALTER TABLE attic.grants SET SCHEMA public"
            ),
        };
        sql.push_str(&statement);
        sql.push_str(";\n");
    }
    sql.push_str(if random.random_range(0..10) == 0 { "ROLLBACK;\n" } else { "COMMIT;\n" });
    sql
}

/// The test fixture: a cluster, a PostgreSQL server, and a directory with the connector's mapping.
struct Bench {
    cluster: Cluster,
    postgres: Postgres,
    home: TempDir,
    passes: Passes,
}

impl Bench {
    async fn new(nodes: usize) -> Option<Self> {
        let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
        let mut cluster = Cluster::form_with(nodes, Settings { flags, ..Settings::default() }).await;
        let (address, _) = cluster.spare_addresses();
        let postgres = Postgres::start(address).await?;
        let written = cluster.client(0).write_schema(SCHEMA).await.expect("a valid schema");
        let passes = Passes::watch(cluster.clients(), written);
        postgres.sql(TABLES);
        let home = TempDir::new().expect("there is room");
        std::fs::write(home.path().join("crm.toml"), MAPPING).expect("writable");
        Some(Self { cluster, postgres, home, passes })
    }

    fn mapping(&self) -> std::path::PathBuf {
        self.home.path().join("crm.toml")
    }

    fn command(&self, args: &[&str]) -> std::process::Command {
        let mut command = binary();
        let endpoints: Vec<&str> = self.cluster.nodes.iter().map(|node| node.client_address.as_str()).collect();
        let (name, value) = self.postgres.secret();
        command.arg("connect").args(args).arg(self.mapping()).args(["--source", &self.postgres.url()]);
        command.args(["--endpoint", &endpoints.join(","), "--key", KEY]).env(name, value);
        command
    }

    /// A connector. After each crash, one of the same name continues at once.
    fn connector(&self) -> Child {
        self.connector_with(&[])
    }

    fn connector_with(&self, more: &[&str]) -> Child {
        let log = std::fs::OpenOptions::new().append(true).create(true).open(self.home.path().join("log"));
        let mut command = self.command(&[&["run", "--name", "first"][..], more].concat());
        command.stdin(Stdio::null()).stderr(log.expect("writable"));
        Command::from(command).kill_on_drop(true).spawn().expect("the binary starts")
    }

    async fn run(&self, args: &[&str]) -> Ran {
        run_command(self.command(args), Duration::from_secs(60)).await
    }

    /// Waits until the cluster has all that was committed, and compares.
    async fn compare(&self, when: &str) {
        let lsn = self.postgres.sql("SELECT pg_current_wal_insert_lsn()");
        let node = self.cluster.leader().await;
        eventually(when, SETTLE_LIMIT, async || {
            let ran = run_at(&self.cluster, node, &["connect", "wait", "crm", "--lsn", &lsn, "--timeout", "15s"]).await;
            if ran.code == Some(0) { Ok(()) } else { Err((ran, self.log())) }
        })
        .await;
        let expected = self.postgres.sql(EXPECTED);
        let mut found = Vec::new();
        for object_type in ["folder", "team", "document", "pass"] {
            found.extend(self.cluster.client(node).read(filter(object_type), fully()).await.expect("it answers").0);
        }
        found.sort();
        let expected: Vec<&str> = expected.lines().collect();
        assert_eq!(found, expected, "{when}: {}", self.log());
    }

    /// Waits until the connector has read all rows again, by its log after `since` bytes. A comparison may repair the rows
    /// before that, and what is deleted during the reading would wait for a confirmation.
    async fn read_again(&self, when: &str, since: usize) {
        eventually(when, 3 * SETTLE_LIMIT, async || {
            let log = self.log().split_off(since);
            let after = log.rsplit_once("reading all rows").map(|(_, after)| after);
            if after.is_some_and(|after| after.contains("following changes")) { Ok(()) } else { Err(log) }
        })
        .await;
        self.settle(when).await;
    }

    /// Waits until the rows are right again, where the database does not say what changed, and allows it to remove many.
    async fn settle(&self, when: &str) {
        // The connector looks every ten seconds, and then reads all rows.
        eventually(when, 3 * SETTLE_LIMIT, async || {
            let _ = run_at(&self.cluster, 0, &["connect", "sources", "confirm", "crm"]).await;
            let verified = self.run(&["verify"]).await;
            if verified.code == Some(0) { Ok(()) } else { Err((verified, self.log())) }
        })
        .await;
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    /// Runs transactions for this time, and kills the connector now and then.
    async fn trouble(&self, connector: &mut Child, random: &mut StdRng, lasts: Duration) {
        let until = Instant::now() + lasts;
        while Instant::now() < until {
            let mut psql = self.postgres.psql();
            let mut psql = psql.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("psql starts");
            let script: String = (0..60).map(|_| transaction(random, Alterations::Names)).collect();
            let mut input = psql.stdin.take().expect("it was piped");
            let writing = tokio::task::spawn_blocking(move || {
                input.write_all(script.as_bytes()).expect("psql reads");
                drop(input);
                psql.wait().expect("a child can be waited for")
            });
            tokio::time::sleep(Duration::from_millis(random.random_range(0..300))).await;
            connector.kill().await.expect("it runs");
            *connector = self.connector();
            assert!(writing.await.expect("no panic").success(), "every transaction is valid");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn relationships_follow_a_database_through_crashes() {
    let seconds = std::env::var("QUORATE_CONNECT_SECONDS").ok().and_then(|seconds| seconds.parse().ok());
    let Some(mut bench) = Bench::new(if seconds.is_some() { 3 } else { 1 }).await else { return };
    let seed = seed("connect");
    let mut random = StdRng::seed_from_u64(seed);

    let checked = bench.run(&["check"]).await;
    assert_eq!(checked.code, Some(0), "{checked:?}");
    assert!(checked.out.contains("folder:2#parent@folder:1"), "{checked:?}");
    // One pass is certainly granted and revoked: a connector that lags behind stores only the net changes of the others.
    bench.postgres.sql("INSERT INTO passes (person) VALUES ('first')");
    let mut connector = bench.connector();
    bench.compare("after the first snapshot").await;
    bench.postgres.sql("DELETE FROM passes");
    let since = Instant::now();
    let lasts = Duration::from_secs(seconds.unwrap_or(3));
    let mut round = 0;
    while since.elapsed() < lasts {
        bench.trouble(&mut connector, &mut random, Duration::from_millis(1_500)).await;
        bench.compare(&format!("after round {round}")).await;
        if seconds.is_some() {
            more_trouble(&mut bench, round).await;
        }
        round += 1;
    }

    // While a connector reads, the server stops when it is told, and what it does afterwards arrives.
    let stopped = bench.postgres.stop().await;
    assert!(stopped < Duration::from_secs(10), "the server waited for the connector: {stopped:?}");
    bench.postgres.run().await;
    bench.postgres.sql("UPDATE folders SET parent_id = 7 WHERE id = 299");
    bench.compare("after the server was restarted").await;
    let verified = bench.run(&["verify"]).await;
    assert_eq!(verified.code, Some(0), "{verified:?}");
    let last = bench.postgres.sql("INSERT INTO passes (person) VALUES ('last') RETURNING id");
    let revoked = bench.passes.verify(&format!("pass:{last}#holder@user:last")).await;
    assert!(revoked > 0, "passes were revoked");
    if seconds.is_none() {
        // The stream brought everything, so a comparison that found something was wrong.
        assert!(!bench.log().contains("not as in the database"), "{}", bench.log());
    }
    // Nobody else may write what the source owns.
    let refused = run_at(&bench.cluster, 0, &["relationship", "touch", "folder:1#parent@folder:9"]).await;
    assert!(refused.code == Some(1) && refused.err.contains("crm"), "{refused:?}");
    stop(&mut connector).await;
}

/// Checks for which only the long run has time.
async fn more_trouble(bench: &mut Bench, round: usize) {
    match round % 7 {
        0 => bench.postgres.crash().await,
        1 => {
            let leader = bench.cluster.leader().await;
            bench.cluster.nodes[leader].kill();
            bench.cluster.nodes[leader].start().await;
            return;
        }
        2 => {
            // It is lost as if the server had needed the room.
            eventually("the slot is dropped", SETTLE_LIMIT, async || {
                let dropped =
                    "SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots WHERE NOT active";
                let terminated = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE active";
                bench.postgres.sql(terminated);
                if bench.postgres.sql(dropped) == "1" { Ok(()) } else { Err("it is in use") }
            })
            .await;
            let active = "SELECT count(*) FROM pg_replication_slots WHERE active";
            let has_slot =
                async || if bench.postgres.sql(active) == "1" { Ok(()) } else { Err("there is no new slot") };
            eventually("all rows are read again", SETTLE_LIMIT, has_slot).await;
            // What was deleted meanwhile may be more than goes without a query.
            eventually("what is gone is removed", SETTLE_LIMIT, async || {
                let _ = run_at(&bench.cluster, 0, &["connect", "sources", "confirm", "crm"]).await;
                let listed = run_at(&bench.cluster, 0, &["connect", "sources", "list", "--json"]).await;
                if listed.json()["state"] == "following" { Ok(()) } else { Err(listed) }
            })
            .await;
            return;
        }
        3 => {
            // A column that the mapping needs is away for a while, and changes under another name.
            bench.postgres.sql(
                "INSERT INTO documents VALUES (8) ON CONFLICT DO NOTHING; ALTER TABLE documents RENAME folder TO place; \
                 UPDATE documents SET place = 3 WHERE id = 8",
            );
            eventually("the connector misses the column", SETTLE_LIMIT, async || {
                let listed = run_at(&bench.cluster, 0, &["connect", "sources", "list", "--json"]).await;
                if listed.out.contains("has no column") { Ok(()) } else { Err(listed) }
            })
            .await;
            let since = bench.log().len();
            bench.postgres.sql("ALTER TABLE documents RENAME place TO folder");
            return bench.read_again("the column is back", since).await;
        }
        4 => {
            // Something that goes, or nothing would show that it was noticed.
            bench.postgres.sql(
                "INSERT INTO people VALUES (1, 'swap@x') ON CONFLICT DO NOTHING; \
                 INSERT INTO members VALUES (1, 1) ON CONFLICT DO NOTHING",
            );
            bench.compare("before another table has the name").await;
            let since = bench.log().len();
            bench.postgres.sql(
                "CREATE TABLE other (LIKE members INCLUDING ALL); INSERT INTO other SELECT * FROM members WHERE team > 3; \
                 DROP TABLE members; ALTER TABLE other RENAME TO members",
            );
            return bench.read_again("another table has the name", since).await;
        }
        5 => {
            bench.postgres.sql("INSERT INTO grants VALUES (1, 1, 'ada') ON CONFLICT DO NOTHING");
            bench.compare("before a partition goes").await;
            bench.postgres.sql(
                "DROP TABLE grants_low; CREATE TABLE grants_low PARTITION OF grants FOR VALUES FROM (MINVALUE) TO (12)",
            );
            return bench.settle("a partition is gone").await;
        }
        _ => _ = bench.postgres.stop().await,
    }
    bench.postgres.run().await;
}

/// Sends Ctrl-C. The connector must end by itself, without an error.
async fn stop(connector: &mut Child) {
    let pid = i32::try_from(connector.id().expect("it runs")).expect("ids of processes are small");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGINT).expect("it runs");
    let status = crate::harness::within("the connector ends", SETTLE_LIMIT, connector.wait()).await;
    assert!(status.expect("a child can be waited for").success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_lines_take_effect_once_even_if_they_are_sent_again() {
    let cluster = Cluster::form(1).await;
    let home = TempDir::new().expect("there is room");
    let path = |name: &str| home.path().join(name).to_str().expect("plain").to_owned();
    let write = |name: &str, text: &str| std::fs::write(Path::new(&path(name)), text).expect("writable");
    write("hr.toml", "source = \"hr\"\nrelations = [\"document#viewer\"]");
    let line = |key: u32, version: u32, given: &str| {
        format!("{{\"key\":\"{key}\",\"version\":{version},\"relationships\":[{given}]}}\n")
    };
    let ada = "\"document:a#viewer@user:ada\"";
    let bob = "\"document:a#viewer@user:bob\"";
    let run = async |file: &str, more: &[&str]| {
        let mapping = path("hr.toml");
        let file = path(file);
        let args = ["connect", "run", &mapping, "--source", &file, "--once"];
        let ran = run_at(&cluster, 0, &[&args[..], more].concat()).await;
        let (mut texts, _) = cluster.client(0).read(filter("document"), fully()).await.expect("it answers");
        texts.sort();
        (ran, texts)
    };
    let viewers =
        |names: &[&str]| names.iter().map(|name| format!("document:a#viewer@user:{name}")).collect::<Vec<_>>();
    // The second row gives the same as the first, and stays when that goes.
    write("a.jsonl", &[line(1, 2, ada), line(1, 1, bob), line(2, 1, ada), line(3, 1, bob)].concat());
    let (ran, texts) = run("a.jsonl", &[]).await;
    assert_eq!((ran.code, texts), (Some(0), viewers(&["ada", "bob"])), "{ran:?}");
    write("b.jsonl", &[line(1, 3, ""), line(3, 2, ""), line(3, 1, bob)].concat());
    for _ in 0..2 {
        let (ran, texts) = run("b.jsonl", &[]).await;
        assert_eq!((ran.code, texts), (Some(0), viewers(&["ada"])), "{ran:?}");
        let (ran, texts) = run("a.jsonl", &[]).await;
        assert_eq!((ran.code, texts), (Some(0), viewers(&["ada"])), "what is older changes nothing: {ran:?}");
    }
    // A wrong command line says so, and leaves the source as it is.
    let mapping = path("hr.toml");
    let database = "postgresql://ada@localhost/crm";
    let ran = run_at(&cluster, 0, &["connect", "run", &mapping, "--source", database]).await;
    assert!(ran.code == Some(2) && ran.err.contains("no tables"), "{ran:?}");
    let listed = run_at(&cluster, 0, &["connect", "sources", "list", "--json"]).await;
    assert_eq!(listed.json()["trouble"], "", "{listed:?}");
    write("bad.jsonl", "{\"key\":\"1\"}\n");
    let (ran, _) = run("bad.jsonl", &[]).await;
    assert!(ran.code == Some(2) && ran.err.contains("line 1"), "{ran:?}");
    // What is not among all rows goes, once somebody has said that so many may.
    write("all.jsonl", &line(4, 1, bob));
    let confirm = eventually("the query", SETTLE_LIMIT, async || {
        let ran = run_at(&cluster, 0, &["connect", "sources", "confirm", "hr"]).await;
        if ran.code == Some(0) { Ok(()) } else { Err(ran) }
    });
    let ((ran, texts), ()) = tokio::join!(run("all.jsonl", &["--full"]), confirm);
    assert_eq!((ran.code, texts), (Some(0), viewers(&["bob"])), "{ran:?}");
    lines_have_the_names_of_their_store(&cluster, home.path()).await;
}

async fn lines_have_the_names_of_their_store(cluster: &Cluster, home: &Path) {
    const GIVEN: &str = "Doc-page:home#can-view@user:ada@example.org";
    let write = |name: &str, text: &str| {
        std::fs::write(home.join(name), text).expect("writable");
        home.join(name).to_str().expect("plain").to_owned()
    };
    let model = "model\n  schema 1.1\ntype user\ntype Doc-page\n  relations\n    define can-view: [user]\n";
    let model = write("wiki.fga", model);
    let mapping = write("wiki.toml", "source = \"wiki\"\nrelations = [\"Doc-page#can-view\"]");
    let lines = write("wiki.jsonl", &format!("{{\"key\":\"1\",\"version\":1,\"relationships\":[\"{GIVEN}\"]}}\n"));
    for args in [
        &["store", "create", "wiki", "--language", "openfga"][..],
        &["schema", "write", &model, "--store", "wiki"],
        &["connect", "run", &mapping, "--source", &lines, "--once", "--store", "wiki"],
    ] {
        let ran = run_at(cluster, 0, args).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
    let read = run_at(cluster, 0, &["relationship", "read", "--all", "--store", "wiki"]).await;
    assert!(read.out.contains(GIVEN), "{read:?}");
}
