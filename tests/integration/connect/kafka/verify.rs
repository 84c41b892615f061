//! Tests `quorate connect verify` for relationships that come from Kafka topics: it compares them with PostgreSQL, and
//! with exported rows.

use std::time::{Duration, SystemTime};

use krafka::Record;

use super::super::stop;
use super::Bench;
use crate::harness::{KEY, Postgres, Ran, SETTLE_LIMIT, binary, eventually, run_at, run_command};

const MAPPING: &str = r#"
source = "crm"
[tables.members]
when = "active"
relationships = ["team:{team}#member@user:{person -> people.login}"]
"#;

const TABLES: &str = "
CREATE TABLE people (id int PRIMARY KEY, login text);
CREATE TABLE members (team int, since date, person int, active bool, PRIMARY KEY (team, since, person));
INSERT INTO people VALUES (1, 'ada'), (2, 'tom'), (3, 'eve');
INSERT INTO members VALUES (7, '2030-01-31', 1, true), (7, '2030-01-31', 2, true), (7, '2030-01-31', 3, NULL)";

const TOM: &str = "public.members 2,2030-01-31T00:00:00Z,7\n  source:  no such row\n  cluster: team:7#member@user:tom";

fn member(person: u32, active: &str) -> Record {
    let key = format!(r#""team":7,"since":"2030-01-31T00:00:00Z","person":{person}"#);
    Record::new("members", format!(r#"{{{key},"active":{active}}}"#)).key(format!("{{{key}}}"))
}

impl Bench {
    async fn verify_database(&self, postgres: &Postgres, args: &[&str]) -> Ran {
        let (name, value) = postgres.secret();
        let mut command = binary();
        command.args(["connect", "verify"]).arg(self.home.path().join("crm.toml")).args(args).env(name, value);
        command.args(["--source", &postgres.url(), "--endpoint", &self.cluster.nodes[0].client_address, "--key", KEY]);
        run_command(command, 4 * SETTLE_LIMIT).await
    }

    /// Exports one table as CSV and one as JSON lines, and dates the files to `age` ago. Returns the flags.
    fn export(&self, postgres: &Postgres, age: Duration) -> [String; 2] {
        let queries =
            [("members", "COPY members TO STDOUT (FORMAT csv, HEADER)"), ("people", "SELECT to_json(p) FROM people p")];
        queries.map(|(table, query)| {
            let file = self.home.path().join(table);
            std::fs::write(&file, postgres.sql(query)).expect("writable");
            std::fs::File::open(&file).and_then(|file| file.set_modified(SystemTime::now() - age)).expect("it is ours");
            format!("--rows={table}={}", file.display())
        })
    }

    async fn status(&self) -> String {
        run_at(&self.cluster, 0, &["connect", "sources", "list"]).await.out
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_the_topics_lack_is_found_in_the_database() {
    let mut bench = Bench::new(&["members", "people"]).await;
    let (address, _) = bench.cluster.spare_addresses();
    let Some(postgres) = Postgres::start(address).await else { return };
    postgres.sql(TABLES);
    std::fs::write(bench.home.path().join("crm.toml"), MAPPING).expect("writable");
    for (id, login, active) in [(1, "ada", "true"), (2, "tom", "true"), (3, "eve", "null")] {
        let person = Record::new("people", format!(r#"{{"id":{id},"login":"{login}"}}"#));
        bench.send(person.key(format!(r#"{{"id":{id}}}"#)).timestamp(1)).await;
        bench.send(member(id, active).timestamp(2)).await;
    }
    let mut connector = bench.connector();
    eventually("the rows", SETTLE_LIMIT, async || {
        let status = bench.status().await;
        if status.contains("following") && status.contains("was never verified") { Ok(()) } else { Err(status) }
    })
    .await;
    let verified = bench.verify_database(&postgres, &[]).await;
    assert!(verified.code == Some(0) && verified.out.contains("6 rows compared, 0 differ"), "{verified:?}");
    assert!(bench.status().await.contains(": 6 rows, 0 differed"), "{verified:?}");

    // As with ON DELETE CASCADE in MariaDB, no message follows.
    postgres.sql("DELETE FROM members WHERE person = 2");
    let [members, people] = bench.export(&postgres, Duration::from_secs(60));
    let exported = ["verify", "--max-lag=1ms", &members, &people];
    for verified in [bench.verify_database(&postgres, &["--max-lag=1ms"]).await, bench.run(&exported, "").await] {
        assert!(verified.code == Some(1) && verified.out.contains(TOM), "{verified:?}");
        assert!(
            verified.out.contains("5 rows compared, 1 differ") && verified.err.contains("snapshot"),
            "{verified:?}"
        );
    }
    assert!(bench.status().await.contains(": 5 rows, 1 differed"));
    let partial = bench.run(&exported[..3], "").await;
    assert!(partial.code == Some(2) && partial.err.contains("--rows public.people=FILE"), "{partial:?}");
    let repaired = bench.verify_database(&postgres, &["--repair"]).await;
    assert!(repaired.code == Some(2) && repaired.err.contains("snapshot"), "{repaired:?}");

    // The revocation arrives only after the comparison has read the database.
    let reads = || postgres.sql("SELECT seq_scan FROM pg_stat_user_tables WHERE relname = 'members'");
    let before = reads();
    let late = async {
        eventually("the first pass", SETTLE_LIMIT, async || if reads() == before { Err("none") } else { Ok(()) }).await;
        bench.send(member(2, "true").without_value()).await;
    };
    let (verified, ()) = tokio::join!(bench.verify_database(&postgres, &["--max-lag=100s"]), late);
    assert_eq!(verified.code, Some(0), "{verified:?}");

    // A change after the export is no difference.
    bench.send(member(3, "true")).await;
    eventually("the later change", SETTLE_LIMIT, async || {
        if bench.relationships().await.contains("team:7#member@user:eve") { Ok(()) } else { Err("it is missing") }
    })
    .await;
    let verified = bench.run(&exported, "").await;
    assert_eq!(verified.code, Some(0), "{verified:?}");
    stop(&mut connector).await;
}
