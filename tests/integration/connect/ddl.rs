//! Tests the PostgreSQL connector under DDL while rows are deleted: tables that briefly change name or schema, added
//! and dropped partitions, and changes of types, columns, publications and replica identities. Two connectors with
//! different mappings follow the same tables. Their relationships must always equal the result of a plain SQL query.

use std::fmt::Write as _;
use std::process::Stdio;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::stop;
use crate::harness::{
    Cluster, KEY, Postgres, Ran, SETTLE_LIMIT, binary, eventually, filter, fully, run_at, run_command, seed,
};

const SCHEMA: &str = "
definition user {}
definition desk {
    relation chief: user
    relation clerk: user
}
definition shift {
    relation worker: user
}
definition badge {
    relation holder: user
}
";

const TABLES: &str = "
CREATE TYPE job AS ENUM ('chief', 'clerk', 'guest');
CREATE DOMAIN jobs AS job[];
CREATE SCHEMA attic;
CREATE TABLE staff (id int PRIMARY KEY, who text NOT NULL, role job DEFAULT 'clerk', roles jobs DEFAULT '{guest}', spare text);
CREATE UNIQUE INDEX staff_who ON staff (id, who);
CREATE TABLE shifts (id int PRIMARY KEY, who text) PARTITION BY RANGE (id);
CREATE TABLE shifts_low PARTITION OF shifts FOR VALUES FROM (MINVALUE) TO (50);
CREATE TABLE shifts_high PARTITION OF shifts FOR VALUES FROM (50) TO (MAXVALUE);
INSERT INTO staff (id, who, role, roles) SELECT n, 'u' || n, (enum_range(NULL::job))[n % 3 + 1], ARRAY[(enum_range(NULL::job))[n % 2 + 1]]
    FROM generate_series(1, 200) n;
INSERT INTO shifts SELECT n, 'u' || n FROM generate_series(1, 100) n;
";

/// Each source with its mapping, and the same as an SQL query.
const SOURCES: [(&str, &str, &str); 2] = [
    (
        "office",
        r#"
[tables.staff]
relationships = [
    { relationship = "desk:{id}#chief@user:{who}", when = "role == 'chief'" },
    { relationship = "desk:{id}#clerk@user:{who}", when = "'clerk' in roles" },
]
[tables.shifts]
relationships = ["shift:{id}#worker@user:{who}"]
"#,
        "SELECT format('desk:%s#chief@user:%s', id, who) FROM staff WHERE role::text = 'chief'
         UNION SELECT format('desk:%s#clerk@user:%s', id, who) FROM staff WHERE 'clerk' = ANY (roles::text[])
         UNION SELECT format('shift:%s#worker@user:%s', id, who) FROM shifts",
    ),
    (
        "doors",
        r#"
[tables.staff]
when = "role != 'guest'"
relationships = ["badge:{id}#holder@user:{who}"]
"#,
        "SELECT format('badge:%s#holder@user:%s', id, who) FROM staff WHERE role::text <> 'guest'",
    ),
];

/// What a migration or a person does, while `D` deletes and changes some rows of the table behind it. The table has its own
/// name again at the end.
const CHANGES: [&str; 19] = [
    "ALTER TABLE staff RENAME TO people; D people; ALTER TABLE people RENAME TO staff",
    "ALTER TABLE staff SET SCHEMA attic; D attic.staff; ALTER TABLE attic.staff SET SCHEMA public",
    "ALTER TABLE shifts RENAME TO hours; D hours; ALTER TABLE hours RENAME TO shifts",
    "ALTER TABLE shifts DETACH PARTITION shifts_high; D shifts_high; \
     ALTER TABLE shifts ATTACH PARTITION shifts_high FOR VALUES FROM (50) TO (MAXVALUE)",
    "ALTER TABLE shifts DETACH PARTITION shifts_low; CREATE TABLE shifts_new (LIKE shifts_low INCLUDING ALL); \
     INSERT INTO shifts_new SELECT * FROM shifts_low WHERE id % 3 > 0; DROP TABLE shifts_low; \
     ALTER TABLE shifts_new RENAME TO shifts_low; ALTER TABLE shifts ATTACH PARTITION shifts_low FOR VALUES FROM (MINVALUE) TO (50)",
    "TRUNCATE shifts_low; INSERT INTO shifts SELECT n, 'w' || n FROM generate_series(1, 40) n",
    "ALTER TYPE job RENAME VALUE 'chief' TO 'former'; ALTER TYPE job RENAME VALUE 'guest' TO 'chief'; \
     ALTER TYPE job RENAME VALUE 'former' TO 'guest'",
    "ALTER TYPE job RENAME VALUE 'clerk' TO 'helper'; D staff; ALTER TYPE job RENAME VALUE 'helper' TO 'clerk'",
    "ALTER TYPE job RENAME TO occupation; D staff; ALTER TYPE occupation RENAME TO job",
    "ALTER TABLE staff ALTER role SET DEFAULT 'chief'; INSERT INTO staff (id, who) SELECT max(id) + 1, 'new' FROM staff; D staff",
    "ALTER TABLE staff DROP role; ALTER TABLE staff ADD role job DEFAULT 'chief'; D staff",
    "ALTER TABLE staff ALTER who TYPE varchar USING who || 'x'; ALTER TABLE staff ALTER who TYPE text",
    "ALTER TABLE staff RENAME who TO was; ALTER TABLE staff RENAME spare TO who; UPDATE staff SET who = 'spare' WHERE id % 5 = 0; \
     ALTER TABLE staff RENAME who TO spare; ALTER TABLE staff RENAME was TO who",
    "ALTER PUBLICATION quorate_office SET (publish = 'insert, update'); D staff; D shifts",
    // If the table was just replaced, the connector may not have published the new one yet.
    "ALTER PUBLICATION quorate_doors SET TABLE staff; ALTER PUBLICATION quorate_doors DROP TABLE staff; D staff; \
     ALTER PUBLICATION quorate_doors SET TABLE staff",
    "ALTER TABLE staff REPLICA IDENTITY FULL; D staff; ALTER TABLE staff REPLICA IDENTITY DEFAULT",
    "ALTER TABLE staff REPLICA IDENTITY USING INDEX staff_who; D staff; ALTER TABLE staff REPLICA IDENTITY DEFAULT",
    "ALTER SCHEMA public RENAME TO main; D main.staff; ALTER SCHEMA main RENAME TO public",
    "CREATE TABLE copy (LIKE staff INCLUDING ALL); INSERT INTO copy SELECT * FROM staff WHERE id % 7 > 0; \
     DROP TABLE staff; ALTER TABLE copy RENAME TO staff; ALTER INDEX copy_id_who_idx RENAME TO staff_who",
];

/// The test fixture: a cluster, a PostgreSQL server, and a directory with the connectors' mappings.
struct Office {
    cluster: Cluster,
    postgres: Postgres,
    home: TempDir,
}

impl Office {
    async fn new() -> Option<Self> {
        let mut cluster = Cluster::form(1).await;
        let (address, _) = cluster.spare_addresses();
        let postgres = Postgres::start(address).await?;
        cluster.client(0).write_schema(SCHEMA).await.expect("a valid schema");
        postgres.sql(TABLES);
        let home = TempDir::new().expect("there is room");
        for (source, mapping, _) in SOURCES {
            let text = format!("source = {source:?}\n{mapping}");
            std::fs::write(home.path().join(format!("{source}.toml")), text).expect("writable");
        }
        Some(Self { cluster, postgres, home })
    }

    fn connector(&self, source: &str, mutant: &str) -> Child {
        let log = std::fs::OpenOptions::new().append(true).create(true).open(self.home.path().join("log"));
        let (name, value) = self.postgres.secret();
        let mut command = binary();
        command.args(["connect", "run"]).arg(self.home.path().join(format!("{source}.toml")));
        command.args(["--source", &self.postgres.url(), "--name", source, "--key", KEY]);
        command.args(["--endpoint", &self.cluster.nodes[0].client_address]).env(name, value);
        if !mutant.is_empty() {
            command.env("QUORATE_MUTANT", mutant);
        }
        command.stdin(Stdio::null()).stderr(log.expect("writable"));
        Command::from(command).kill_on_drop(true).spawn().expect("the binary starts")
    }

    async fn check(&self, source: &str) -> Ran {
        let (name, value) = self.postgres.secret();
        let mut command = binary();
        command.args(["connect", "check", "--no-schema"]).arg(self.home.path().join(format!("{source}.toml")));
        command.args(["--source", &self.postgres.url()]).env(name, value);
        run_command(command, SETTLE_LIMIT).await
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    /// The relationships that are there and should not be, and those that are missing.
    async fn differences(&self) -> Vec<String> {
        let mut found = Vec::new();
        for object_type in ["desk", "shift", "badge"] {
            found.extend(self.cluster.client(0).read(filter(object_type), fully()).await.expect("it answers").0);
        }
        let expected: String = SOURCES.iter().map(|(_, _, query)| self.postgres.sql(query) + "\n").collect();
        let expected: Vec<&str> = expected.lines().filter(|line| !line.is_empty()).collect();
        let surplus =
            found.iter().filter(|line| !expected.contains(&line.as_str())).map(|line| format!("surplus {line}"));
        let missing = expected.iter().filter(|line| !found.iter().any(|found| found == *line));
        surplus.chain(missing.map(|line| format!("missing {line}"))).collect()
    }

    /// Waits until the cluster has all that the stream says of what was committed.
    async fn catch_up(&self, source: &str) {
        let lsn = self.postgres.sql("SELECT pg_current_wal_insert_lsn()");
        eventually(&format!("{source} catches up"), SETTLE_LIMIT, async || {
            let ran = run_at(&self.cluster, 0, &["connect", "wait", source, "--lsn", &lsn, "--timeout", "15s"]).await;
            if ran.code == Some(0) { Ok(()) } else { Err((ran, self.log())) }
        })
        .await;
    }

    /// Waits until everything is right, and allows the removal of many rows.
    async fn settle(&self, when: &str) {
        eventually(when, 3 * SETTLE_LIMIT, async || {
            for (source, ..) in SOURCES {
                let _ = run_at(&self.cluster, 0, &["connect", "sources", "confirm", source]).await;
            }
            let differences = self.differences().await;
            if differences.is_empty() { Ok(()) } else { Err((differences, self.log())) }
        })
        .await;
    }
}

/// The statements of a change, some of them in one transaction. `D` removes and alters a few rows.
fn script(change: &str, random: &mut StdRng) -> String {
    let mut sql = String::new();
    for statement in change.split("; ") {
        match statement.strip_prefix("D ") {
            Some(table) => {
                let rest = random.random_range(0..20);
                writeln!(sql, "DELETE FROM {table} WHERE id % 20 = {rest};").expect("a string takes all");
                writeln!(sql, "UPDATE {table} SET who = who || 'y' WHERE id % 20 = {};", (rest + 1) % 20)
                    .expect("a string takes all");
            }
            None => writeln!(sql, "{statement};").expect("a string takes all"),
        }
    }
    // An index that was dropped cannot come back in the same transaction with another role.
    if random.random_bool(0.5) { format!("BEGIN;\n{sql}COMMIT;") } else { sql }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_may_change_beside_their_rows() {
    let Some(office) = Office::new().await else { return };
    let seconds = std::env::var("QUORATE_CONNECT_SECONDS").ok().and_then(|seconds| seconds.parse::<u64>().ok());
    let seed = seed("ddl");
    let mut random = StdRng::seed_from_u64(seed);
    let mut connectors: Vec<Child> = SOURCES.iter().map(|(source, ..)| office.connector(source, "")).collect();
    office.settle("at first").await;
    let rounds = if seconds.is_some() { usize::MAX } else { 3 };
    let since = std::time::Instant::now();
    for round in 0..rounds {
        let mut done = String::new();
        for _ in 0..random.random_range(1..5) {
            let script = script(CHANGES.choose(&mut random).expect("there are some"), &mut random);
            for sql in if script.starts_with("BEGIN") { vec![script.as_str()] } else { script.lines().collect() } {
                office.postgres.sql(sql);
            }
            done.push_str(&script);
        }
        if random.random_bool(0.3) {
            let one = random.random_range(0..SOURCES.len());
            connectors[one].kill().await.expect("it runs");
            connectors[one] = office.connector(SOURCES[one].0, "");
        }
        office.settle(&format!("round {round} of seed {seed}:\n{done}")).await;
        if seconds.is_some_and(|seconds| since.elapsed().as_secs() > seconds) {
            break;
        }
    }
    for connector in &mut connectors {
        stop(connector).await;
    }
}

/// Deletes rows while their tables have other names, and compares as soon as the stream has passed that: no comparison of
/// rows has helped by then.
async fn renamed(office: &Office) -> Vec<String> {
    for table in ["staff", "shifts"] {
        let names = format!(
            "ALTER TABLE {table} RENAME TO away; DELETE FROM away WHERE id % 9 = 0; ALTER TABLE away RENAME TO {table}"
        );
        office.postgres.sql(&names);
    }
    office.postgres.sql("ALTER TABLE staff SET SCHEMA attic");
    office.postgres.sql("DELETE FROM attic.staff WHERE id % 9 = 1");
    office.postgres.sql("ALTER TABLE attic.staff SET SCHEMA public");
    for (source, ..) in SOURCES {
        office.catch_up(source).await;
    }
    office.differences().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_is_followed_under_any_name() {
    let Some(office) = Office::new().await else { return };
    let mut connectors: Vec<Child> = SOURCES.iter().map(|(source, ..)| office.connector(source, "")).collect();
    office.settle("at first").await;
    assert_eq!(renamed(&office).await, Vec::<String>::new(), "{}", office.log());
    for connector in &mut connectors {
        stop(connector).await;
    }
}

/// A connector with the deliberate bug must not pass the test above.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_that_knows_tables_by_their_names_is_caught() {
    let Some(office) = Office::new().await else { return };
    let _connectors: Vec<Child> =
        SOURCES.iter().map(|(source, ..)| office.connector(source, "tables-by-name")).collect();
    office.settle("at first").await;
    let differences = renamed(&office).await;
    assert!(differences.iter().any(|line| line.starts_with("surplus")), "nobody noticed: {differences:?}");
}

impl Office {
    /// Adds a source with its mapping, and relations for it.
    async fn add(&self, source: &str, definitions: &str, mapping: &str) {
        let schema = format!("{SCHEMA}\n{definitions}");
        self.cluster.client(0).write_schema(&schema).await.expect("a valid schema");
        let text = format!("source = {source:?}\n{mapping}");
        std::fs::write(self.home.path().join(format!("{source}.toml")), text).expect("writable");
    }

    async fn read(&self, object_type: &str) -> Vec<String> {
        let mut found = self.cluster.client(0).read(filter(object_type), fully()).await.expect("it answers").0;
        found.sort();
        found
    }

    async fn becomes(&self, when: &str, object_type: &str, right: &[&str]) {
        eventually(when, 3 * SETTLE_LIMIT, async || {
            let found = self.read(object_type).await;
            if found == right { Ok(()) } else { Err((found, self.log())) }
        })
        .await;
    }

    /// What the list of sources says, once that is as wanted.
    async fn listed(&self, is_wanted: impl Fn(&str) -> bool) -> String {
        eventually("the list of sources", 2 * SETTLE_LIMIT, async || {
            let ran = run_at(&self.cluster, 0, &["connect", "sources", "list"]).await;
            let text = format!("{}{}", ran.out, ran.err);
            if is_wanted(&text) { Ok(text) } else { Err((text, self.log())) }
        })
        .await
    }
}

/// Prisma 6 puts a primary key in the place of the unique index that its join tables had.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_a_unique_index_by_a_primary_key_is_reported_or_harmless() {
    const MIGRATION: &str =
        "ALTER TABLE \"_Team\" ADD CONSTRAINT \"_Team_pkey\" PRIMARY KEY (\"A\", \"B\"); DROP INDEX \"_Team_AB\"";
    let Some(office) = Office::new().await else { return };
    let mapping = "[tables._Team]\nrelationships = [\"team:{A}#member@user:{B}\"]";
    office.add("app", "definition team { relation member: user }", mapping).await;
    for (identity, is_harmless) in [("USING INDEX \"_Team_AB\"", false), ("FULL", true)] {
        office.postgres.sql(
            "DROP TABLE IF EXISTS \"_Team\"; CREATE TABLE \"_Team\" (\"A\" int NOT NULL, \"B\" int NOT NULL); \
             CREATE UNIQUE INDEX \"_Team_AB\" ON \"_Team\" (\"A\", \"B\"); INSERT INTO \"_Team\" VALUES (1, 1), (1, 2), (1, 3)",
        );
        let checked = office.check("app").await;
        assert!(checked.err.contains("run ALTER TABLE \"public\".\"_Team\" REPLICA IDENTITY FULL"), "{checked:?}");
        office.postgres.sql(&format!("ALTER TABLE \"_Team\" REPLICA IDENTITY {identity}"));
        let mut connector = office.connector("app", "");
        let all = ["team:1#member@user:1", "team:1#member@user:2", "team:1#member@user:3"];
        office.becomes("at first", "team", &all).await;
        office.postgres.sql(MIGRATION);
        if !is_harmless {
            let said = "REPLICA IDENTITY of public._Team is gone, so its updates and deletions fail: run ALTER TABLE \"public\".\"_Team\" \
                        REPLICA IDENTITY DEFAULT";
            office.listed(|text| text.contains("in trouble") && text.contains(said)).await;
            assert!(
                office.check("app").await.err.contains(said)
                    && office.postgres.try_sql("DELETE FROM \"_Team\"").is_err()
            );
            office.postgres.sql("INSERT INTO \"_Team\" VALUES (1, 4)");
            let more = [&all[..], &["team:1#member@user:4"]].concat();
            office.becomes("what the application can still do", "team", &more).await;
            office
                .postgres
                .sql("ALTER TABLE \"_Team\" REPLICA IDENTITY DEFAULT; DELETE FROM \"_Team\" WHERE \"B\" = 4");
            office.listed(|text| text.contains("following") && !text.contains("in trouble")).await;
        }
        office.postgres.sql("DELETE FROM \"_Team\" WHERE \"B\" = 2");
        office.becomes("the migration is over", "team", &[all[0], all[2]]).await;
        stop(&mut connector).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_deleted_while_the_slot_was_lost_loses_its_relationship() {
    let Some(office) = Office::new().await else { return };
    office.postgres.sql("CREATE TABLE few (id int PRIMARY KEY); INSERT INTO few SELECT generate_series(1, 10)");
    let mapping = "[tables.few]\nrelationships = [\"team:t#member@user:{id}\"]";
    office.add("app", "definition team { relation member: user }", mapping).await;
    let mut connector = office.connector("app", "");
    let mut all: Vec<String> = (1..=10).map(|id| format!("team:t#member@user:{id}")).collect();
    all.sort();
    office.becomes("at first", "team", &all.iter().map(String::as_str).collect::<Vec<_>>()).await;
    stop(&mut connector).await;
    office.postgres.sql("SELECT pg_drop_replication_slot('quorate_app')");
    office.postgres.sql("DELETE FROM few WHERE id = 4");
    all.retain(|line| !line.ends_with(":4"));
    connector = office.connector("app", "");
    office.becomes("nobody has to confirm it", "team", &all.iter().map(String::as_str).collect::<Vec<_>>()).await;
    stop(&mut connector).await;
}

/// 15,000 rows, for whose table the mapping has ten lines with a lookup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_seen_whole() {
    const ROWS: usize = 15_000;
    let Some(office) = Office::new().await else { return };
    office.postgres.sql(
        "CREATE TABLE users (id int PRIMARY KEY, login text); INSERT INTO users SELECT n, 'u' || n FROM generate_series(0, 199) n; \
         CREATE TABLE members (id int PRIMARY KEY, person int, role int)",
    );
    let lines = (0..10).map(|role| {
        format!(
            "{{ relationship = \"team:{{id}}#role{role}@user:{{person -> users.login}}\", when = \"role == {role}\" }},\n"
        )
    });
    let relations: String = (0..10).map(|role| format!("relation role{role}: user\n")).collect();
    let mapping = format!("[tables.members]\nrelationships = [\n{}]", lines.collect::<String>());
    office.add("app", &format!("definition team {{\n{relations}}}"), &mapping).await;
    let mut connector = office.connector("app", "");
    office.catch_up("app").await;
    office.postgres.sql(&format!("INSERT INTO members SELECT n, n % 200, n % 10 FROM generate_series(1, {ROWS}) n"));
    let mut seen = std::collections::BTreeSet::new();
    eventually("all rows", SETTLE_LIMIT, async || {
        let found = office.read("team").await.len();
        seen.insert(found);
        if found == ROWS { Ok(()) } else { Err((found, office.log())) }
    })
    .await;
    seen.remove(&0);
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), [ROWS], "a part was visible");
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_with_another_name_gives_nothing_more() {
    let Some(office) = Office::new().await else { return };
    office.postgres.sql(
        "CREATE TYPE rank AS ENUM ('ADMIN', 'MEMBER'); CREATE DOMAIN ranks AS rank; CREATE TYPE place AS (rank rank, floor int); \
         CREATE TABLE people (id int PRIMARY KEY, one rank, list rank[], domain ranks, pair place); \
         INSERT INTO people VALUES (1, 'ADMIN', '{ADMIN}', 'ADMIN', ('ADMIN', 3))",
    );
    let conditions = [
        ("one", "one == 'ADMIN'"),
        ("list", "list.contains('ADMIN')"),
        ("domain", "domain == 'ADMIN'"),
        ("pair", "pair == '(ADMIN,3)'"),
    ];
    let lines = conditions
        .map(|(name, when)| format!("{{ relationship = \"team:{name}#member@user:{{id}}\", when = \"{when}\" }},\n"));
    let mapping = format!("[tables.people]\nrelationships = [\n{}]", lines.concat());
    office.add("app", "definition team { relation member: user }", &mapping).await;
    let mut connector = office.connector("app", "");
    let all = ["domain", "list", "one", "pair"].map(|name| format!("team:{name}#member@user:1"));
    office.becomes("at first", "team", &all.each_ref().map(String::as_str)).await;
    office.postgres.sql("ALTER TYPE rank RENAME VALUE 'ADMIN' TO 'FORMER'");
    office.becomes("nobody is ADMIN", "team", &[]).await;
    stop(&mut connector).await;
}
