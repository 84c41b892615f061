//! Tests the connector's comparison of all database rows with the cluster, which runs while the connector follows the
//! replication stream. One pass repairs every change that the stream missed, and never restores access that was just
//! revoked.

use std::io::Write as _;
use std::process::{Child, Stdio};

use super::{Bench, EXPECTED, stop};
use crate::harness::{Ran, SETTLE_LIMIT, eventually, filter, fully, logged, metric, run_at};

/// Begins a session whose changes the stream leaves out: they claim to be Quorate's own.
const UNSEEN: &str = "SELECT pg_replication_origin_session_setup('quorate');";

impl Bench {
    async fn sources(&self) -> serde_json::Value {
        run_at(&self.cluster, 0, &["connect", "sources", "list", "--json"]).await.json()
    }

    /// Waits until a comparison has ended that began after this call.
    async fn compared(&self) -> serde_json::Value {
        let mut ends = Vec::new();
        eventually("two comparisons end", 3 * SETTLE_LIMIT, async || {
            let listed = self.sources().await;
            if !listed["compared_at"].is_null() && ends.last() != Some(&listed["compared_at"]) {
                ends.push(listed["compared_at"].clone());
            }
            // The first one may have begun before, and so may the one that was under way then.
            if ends.len() >= 3 { Ok(listed) } else { Err(listed) }
        })
        .await
    }

    async fn relationships(&self) -> Vec<String> {
        let mut found = Vec::new();
        for object_type in ["folder", "team", "document", "pass"] {
            found.extend(self.cluster.client(0).read(filter(object_type), fully()).await.expect("it answers").0);
        }
        found.sort();
        found
    }

    /// Waits until the relationships are those of the database, without any help.
    async fn heals(&self, what: &str) {
        eventually(what, 2 * SETTLE_LIMIT, async || {
            let expected = self.postgres.sql(EXPECTED);
            let found = self.relationships().await;
            let differing: Vec<_> = found.iter().filter(|line| !expected.lines().any(|other| other == *line)).collect();
            if expected.lines().eq(found.iter()) { Ok(()) } else { Err(format!("{differing:?} {}", self.log())) }
        })
        .await;
    }

    /// A session that stays open.
    fn session(&self, sql: &str) -> Child {
        let mut session =
            self.postgres.psql().stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("psql starts");
        let input = session.stdin.as_mut().expect("it was piped");
        input.write_all(sql.as_bytes()).and_then(|()| input.flush()).expect("psql reads");
        session
    }

    async fn wait(&self, timeout: &str) -> Ran {
        let lsn = self.postgres.sql("SELECT pg_current_wal_insert_lsn()");
        run_at(&self.cluster, 0, &["connect", "wait", "crm", "--lsn", &lsn, "--timeout", timeout]).await
    }
}

fn end(mut session: Child) {
    drop(session.stdin.take());
    assert!(session.wait().expect("a child can be waited for").success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_comparison_pass_repairs_changes_that_the_stream_missed() {
    let Some(mut bench) = Bench::new(1).await else { return };
    bench.postgres.sql(
        "SELECT pg_replication_origin_create('quorate'); \
         INSERT INTO people SELECT n, 'u' || n || '@x' FROM generate_series(1, 60) n; \
         INSERT INTO members SELECT n % 7, n, 'admin' FROM generate_series(1, 60) n; \
         INSERT INTO documents SELECT n, n, 'o' || n FROM generate_series(1, 60) n; \
         INSERT INTO grants SELECT n, n, 'ada' FROM generate_series(1, 24) n",
    );
    let mut connector = bench.connector();
    bench.compare("at first").await;
    assert_eq!(bench.compared().await["differences"], 0, "{}", bench.log());

    // Rows that go, come and change; what others look up; a key of several columns; partitions.
    bench.postgres.sql(&format!(
        "{UNSEEN} DELETE FROM folders WHERE id IN (2, 290); INSERT INTO folders VALUES (301, 1), (302, 2); \
         UPDATE folders SET parent_id = 9 WHERE id = 298; UPDATE people SET login = 'other@x' WHERE id = 7; \
         DELETE FROM people WHERE id = 8; UPDATE members SET role = 'guest' WHERE person = 9; \
         DELETE FROM members WHERE person = 10; INSERT INTO members VALUES (99, 11, 'admin'); \
         UPDATE documents SET secret = true WHERE id = 5; DELETE FROM grants WHERE id IN (3, 20)"
    ));
    bench.heals("what the stream did not bring").await;
    for words in ["public.folders: ", "are repaired"] {
        logged(words, || bench.log()).await;
    }
    let log = bench.log();
    let compared = bench.compared().await;
    assert_eq!((&compared["differences"], &compared["unconfirmed"]), (&0.into(), &0.into()), "{log}");
    assert!(compared["compared_rows"].as_u64() > Some(400), "{compared}");
    assert!(metric(&bench.cluster.nodes[0], "quorate_source_comparison_age_seconds").await < 120.0);

    // Someone loses access by a commit that the stream has before the database shows it, since it waits for a standby.
    bench.postgres.sql("ALTER SYSTEM SET synchronous_standby_names = 'nobody'");
    bench.postgres.stop().await;
    bench.postgres.run().await;
    bench.compare("after the restart").await;
    let revocation =
        bench.session("DELETE FROM documents WHERE id = 9; UPDATE documents SET owner = 'eve' WHERE id = 10;\n");
    let is_revoked = async || {
        let found = bench.relationships().await;
        !found.contains(&"document:9#owner@user:o9".to_owned())
    };
    eventually("the revocation arrives", SETTLE_LIMIT, async || if is_revoked().await { Ok(()) } else { Err(()) })
        .await;
    assert_eq!(bench.postgres.sql("SELECT owner FROM documents WHERE id = 9"), "o9", "the database still shows it");
    bench.compared().await;
    assert!(is_revoked().await, "it came back: {}", bench.log());
    bench.postgres.sql("ALTER SYSTEM RESET synchronous_standby_names");
    bench.postgres.sql("SELECT pg_reload_conf()");
    end(revocation);
    bench.compare("after the standby was given up").await;
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_ends_only_when_every_revocation_has_an_effect() {
    let Some(bench) = Bench::new(1).await else { return };
    bench.postgres.sql("SELECT pg_replication_origin_create('quorate')");
    let mut connector = bench.connector();
    bench.compare("at first").await;
    let unseen = format!("{UNSEEN} DELETE FROM folders WHERE id > 200");
    bench.postgres.sql(&unseen);
    // A third of the rows: somebody has to look at that.
    eventually("the list asks for a confirmation", 3 * SETTLE_LIMIT, async || {
        let listed = run_at(&bench.cluster, 0, &["connect", "sources", "list"]).await;
        let asks = "100 rows no longer, which still grant access; to remove them: quorate connect sources confirm crm";
        if listed.out.contains(asks) { Ok(()) } else { Err((listed, bench.log())) }
    })
    .await;
    assert_eq!(metric(&bench.cluster.nodes[0], "quorate_source_unconfirmed_rows").await, 100.0);
    let waited = bench.wait("2s").await;
    assert!(waited.code == Some(1) && waited.err.contains("sources confirm"), "{waited:?}");
    // A comparison does not have to wait for that, and later revocations arrive. Grants wait.
    let verified = bench.run(&["verify"]).await;
    assert!(verified.code == Some(1) && verified.out.contains(", 100 differ"), "{verified:?}");
    bench.postgres.sql("UPDATE folders SET parent_id = 7 WHERE id = 100");
    eventually("the stream goes on", SETTLE_LIMIT, async || {
        let found = bench.relationships().await;
        if found.iter().any(|it| it.starts_with("folder:100#")) { Err(bench.log()) } else { Ok(()) }
    })
    .await;

    let confirmed = run_at(&bench.cluster, 0, &["connect", "sources", "confirm", "crm"]).await;
    assert_eq!(confirmed.code, Some(0), "{confirmed:?}");
    bench.compare("a wait ends after the removal").await;
    assert_eq!(bench.sources().await["unconfirmed"], 0);
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sources_list_shows_the_lag_and_the_transaction_that_blocks_a_source() {
    let Some(bench) = Bench::new(1).await else { return };
    let open = bench.session("BEGIN; INSERT INTO folders VALUES (400, 1);\n");
    let mut connector = bench.connector();
    eventually("the open transaction is named", SETTLE_LIMIT, async || {
        let listed = run_at(&bench.cluster, 0, &["connect", "sources", "list"]).await;
        if listed.err.contains("of postgres in psql") { Ok(()) } else { Err((listed, bench.log())) }
    })
    .await;
    end(open);
    bench.compare("after the open transaction").await;
    assert_eq!(bench.sources().await["trouble"], "");
    stop(&mut connector).await;

    bench.postgres.sql("UPDATE documents SET a = 'b'; INSERT INTO documents SELECT n, 1, repeat('o', 900) || n FROM generate_series(1, 3000) n");
    let listed = run_at(&bench.cluster, 0, &["connect", "sources", "list"]).await;
    assert!(listed.out.contains("unknown"), "{listed:?}");
    assert_eq!(bench.sources().await["behind_known"], false);
    let mut command = crate::harness::binary();
    let (name, value) = bench.postgres.secret();
    command.args(["connect", "sources", "list", "--json", "--source", &bench.postgres.url()]).env(name, value);
    command.args(["--endpoint", &bench.cluster.nodes[0].client_address, "--key", crate::harness::KEY]);
    let asked = crate::harness::run_command(command, SETTLE_LIMIT).await.json();
    assert!(asked["behind"].as_u64() > Some(2_000_000) && asked["behind_known"] == true, "{asked}");
}
