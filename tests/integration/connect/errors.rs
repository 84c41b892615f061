//! Tests that a PostgreSQL connector explains why it cannot use its database, and that changes which the database does
//! not replicate are still found.

use std::path::Path;

use super::{Bench, MAPPING, stop};
use crate::harness::{Ran, SETTLE_LIMIT, binary, eventually, metric, run_at, run_command};

impl Bench {
    /// Checks a mapping as another user of the database.
    async fn check_as(&self, user: &str, mapping: &Path) -> Ran {
        let mut command = binary();
        command.args(["connect", "check", "--no-schema"]).arg(mapping).env("PGPASSWORD", "p");
        command.args(["--source", &self.postgres.url().replace("postgres@", &format!("{user}@"))]);
        run_command(command, SETTLE_LIMIT).await
    }

    pub(super) async fn listed(&self, has: impl Fn(&str) -> bool) {
        eventually("the list of sources", 2 * SETTLE_LIMIT, async || {
            let ran = run_at(&self.cluster, 0, &["connect", "sources", "list"]).await;
            if has(&format!("{}{}", ran.out, ran.err)) { Ok(()) } else { Err((ran, self.log())) }
        })
        .await;
    }

    async fn counted(&self, state: &str) {
        let name = format!("quorate_sources{{state=\"{state}\"}}");
        eventually(&name, SETTLE_LIMIT, async || {
            let found = metric(&self.cluster.nodes[0], &name).await;
            if found == 1.0 { Ok(()) } else { Err(found) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_explains_why_it_cannot_use_its_database() {
    let Some(mut bench) = Bench::new(1).await else { return };
    // Someone whose password was set long ago.
    bench.postgres.sql("SET password_encryption = 'md5'; CREATE ROLE old LOGIN PASSWORD 'p'");
    let rule = "COPY (SELECT 'host all old all md5') TO PROGRAM 'cat - pg_hba.conf > new && mv new pg_hba.conf'";
    bench.postgres.sql(rule);
    bench.postgres.sql("SELECT pg_reload_conf()");
    eventually("the login of old times is explained", SETTLE_LIMIT, async || {
        let ran = bench.check_as("old", &bench.mapping()).await;
        if ran.err.contains("SET password_encryption = 'scram-sha-256'; ALTER ROLE") { Ok(()) } else { Err(ran) }
    })
    .await;

    // Someone without any rights, who does what is said until nothing is missing.
    bench.postgres.sql("CREATE ROLE newcomer LOGIN PASSWORD 'p'");
    for missing in ["REPLICATION", "documents", "folders", "grants", "members", "passes", "people", ""] {
        let ran = bench.check_as("newcomer", &bench.mapping()).await;
        let said = ran.err.split_once("run as an administrator: ").map(|(_, sql)| sql.trim_end().to_owned());
        assert!(said.as_ref().map_or(missing.is_empty(), |said| said.contains(missing)), "{missing}: {ran:?}");
        match said {
            Some(sql) => _ = bench.postgres.sql(sql.split(" (SQLSTATE").next().unwrap_or_default()),
            None => assert_eq!(ran.code, Some(0), "{ran:?}"),
        }
    }
    let both = bench.home.path().join("both.toml");
    let part = "[tables.grants_low]\nrelationships = [\"pass:{id}#holder@user:{person}\"]";
    std::fs::write(&both, format!("{MAPPING}\n{part}")).expect("writable");
    let ran = bench.check_as("newcomer", &both).await;
    assert!(ran.err.contains("public.grants_low is a partition of public.grants"), "{ran:?}");

    let mut connector = bench.connector_with(&["--takeover", "2s"]);
    bench.compare("at first").await;
    bench.counted("held").await;
    bench.postgres.stop().await;
    bench.listed(|text| text.contains("in trouble") && text.contains("crm: no connection to")).await;
    bench.counted("troubled").await;
    bench.postgres.run().await;
    bench.listed(|text| text.contains("following") && !text.contains("no connection")).await;
    connector.kill().await.expect("it runs");
    bench.listed(|text| text.contains("silent")).await;
    bench.counted("silent").await;
    let checked = run_at(&bench.cluster, 0, &["cluster", "status", "--check"]).await;
    assert!(checked.err.contains("docs/runbook.md#a-source-has-stalled"), "{checked:?}");
    connector = bench.connector_with(&["--takeover", "2s"]);
    bench.counted("held").await;
    stop(&mut connector).await;
    bench.listed(|text| text.contains("stopped")).await;
    bench.counted("released").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_that_the_database_does_not_replicate_are_found() {
    let Some(bench) = Bench::new(1).await else { return };
    let mut connector = bench.connector_with(&["--no-comparison"]);
    bench.compare("at first").await;

    // Changes that claim to come from Quorate are not sent back to it.
    bench.postgres.sql("SELECT pg_replication_origin_create('quorate')");
    bench.postgres.sql(
        "SELECT pg_replication_origin_session_setup('quorate'); UPDATE folders SET parent_id = 9 WHERE id = 298; \
         DELETE FROM folders WHERE id = 299; INSERT INTO folders VALUES (301, 1)",
    );
    let verified = bench.run(&["verify"]).await;
    assert_eq!(verified.code, Some(1), "{verified:?}");
    for said in [
        "public.folders 298\n  source:  folder:298#parent@folder:9\n  cluster: folder:298#parent@folder:149",
        "public.folders 299\n  source:  no such row\n  cluster: folder:299#parent@folder:149",
        "public.folders 301\n  source:  folder:301#parent@folder:1\n  cluster: no such row",
        "3 differ",
    ] {
        assert!(verified.out.contains(said), "{said}: {verified:?}");
    }
    let repaired = bench.run(&["verify", "--repair"]).await;
    assert_eq!(repaired.code, Some(0), "{repaired:?}");
    let verified = bench.run(&["verify"]).await;
    assert!(verified.code == Some(0) && verified.out.contains(", 0 differ"), "{verified:?}");
    bench.postgres.sql("UPDATE folders SET parent_id = 7 WHERE id = 298");
    bench.compare("the connector goes on after the repair").await;

    bench.postgres.sql("INSERT INTO grants SELECT n, n, 'ada' FROM generate_series(0, 20) n");
    bench.compare("before the tables are changed").await;
    let swapped = "CREATE TABLE other (LIKE folders INCLUDING ALL); INSERT INTO other SELECT * FROM folders WHERE id <> 300; \
         DROP TABLE folders; ALTER TABLE other RENAME TO folders";
    let emptied = "DROP TABLE grants_high";
    // No row changes here, but the values of all of them.
    let rewritten = "ALTER TABLE folders ALTER parent_id TYPE int USING parent_id + 1";
    let replaced = "ALTER TABLE grants DROP person, ADD person char(4) DEFAULT 'bob'";
    for change in [swapped, emptied, rewritten, replaced] {
        bench.postgres.sql(change);
        bench.settle(change).await;
        bench.compare(change).await;
    }
    stop(&mut connector).await;
}
