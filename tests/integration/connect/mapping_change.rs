//! Tests that a changed mapping of a PostgreSQL source is tried while the former one still works, and that only a mapping is
//! refused whose tables the connector could not publish.

use std::process::{Command, Stdio};

use tempfile::NamedTempFile;

use super::{Bench, stop};
use crate::harness::{KEY, Ran, SETTLE_LIMIT, binary, eventually, filter, fully, logged, run_at, run_command};

const PASSES: &str = r#"tables.passes.relationships = ["pass:{id}#holder@user:{person}"]"#;
const FOLDERS: &str = r#"tables.folders.relationships = ["folder:{id}#parent@folder:{parent_id}"]"#;
const MEMBERS: &str = r#"tables.members.relationships = ["team:{team}#member@user:{person}"]"#;
const REFUSAL: &str = "the changed mapping would stop the source";
const PUBLISH: &str = "CREATE PUBLICATION quorate_crm FOR TABLE passes WITH (publish_via_partition_root = true)";

impl Bench {
    /// With the roles of the manual: the user `reader` owns nothing.
    async fn with_reader() -> Option<Self> {
        let bench = Self::new(1).await?;
        bench.postgres.sql(
            "CREATE ROLE reader LOGIN REPLICATION PASSWORD 'p'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO reader; \
             INSERT INTO passes (person) VALUES ('tom'), ('ann')",
        );
        Some(bench)
    }

    fn reader_command(&self, args: &[&str], tables: &[&str]) -> Command {
        let text = format!("source = \"crm\"\n{}", tables.join("\n"));
        let (_, file) = NamedTempFile::new_in(self.home.path()).expect("writable").keep().expect("writable");
        std::fs::write(&file, text).expect("writable");
        let mut command = binary();
        command.arg("connect").args(args).arg(file).env("PGPASSWORD", "p");
        command.args(["--source", &self.postgres.url().replace("postgres@", "reader@")]);
        command.args(["--endpoint", &self.cluster.nodes[0].client_address, "--key", KEY]);
        command
    }

    async fn as_reader(&self, args: &[&str], tables: &[&str]) -> Ran {
        run_command(self.reader_command(args, tables), 2 * SETTLE_LIMIT).await
    }

    fn reader_connector(&self, tables: &[&str]) -> tokio::process::Child {
        let log = std::fs::OpenOptions::new().append(true).create(true).open(self.home.path().join("log"));
        let mut command = self.reader_command(&["run"], tables);
        command.stdin(Stdio::null()).stderr(log.expect("writable"));
        tokio::process::Command::from(command).kill_on_drop(true).spawn().expect("the binary starts")
    }

    async fn await_passes(&self, count: usize) {
        eventually("the passes", 2 * SETTLE_LIMIT, async || {
            let (passes, _) = self.cluster.client(0).read(filter("pass"), fully()).await.expect("it answers");
            if passes.len() == count { Ok(()) } else { Err(self.log()) }
        })
        .await;
    }

    /// Whether `connect check` warns of a mapping. It never fails for a publication.
    async fn warns(&self, tables: &[&str]) -> bool {
        let checked = self.as_reader(&["check"], tables).await;
        assert_eq!(checked.code, Some(0), "{checked:?}");
        checked.err.contains(REFUSAL)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_with_an_unpublished_table_exits_until_its_advice_is_followed() {
    let Some(bench) = Bench::with_reader().await else { return };
    // Neither a new source nor one that was only registered has a former mapping.
    assert!(!bench.warns(&[PASSES]).await);
    let registered =
        run_at(&bench.cluster, 0, &["connect", "sources", "register", &bench.mapping().to_string_lossy()]).await;
    assert_eq!(registered.code, Some(0), "{registered:?}");
    assert!(!bench.warns(&[PASSES]).await);
    let first = bench.as_reader(&["run", "--once"], &[PASSES]).await;
    assert!(first.err.contains("may not publish") && !first.err.contains(REFUSAL), "{first:?}");
    assert!(!bench.warns(&[PASSES]).await, "the mapping is unchanged");

    bench.postgres.sql(&PUBLISH.replace("passes", "passes, members"));
    let mut active = bench.reader_connector(&[PASSES, MEMBERS]);
    bench.await_passes(2).await;
    assert!(bench.warns(&[PASSES, FOLDERS]).await);
    let refused = bench.as_reader(&["run"], &[PASSES, FOLDERS]).await;
    assert!(refused.code == Some(2) && refused.err.contains(REFUSAL), "{refused:?}");

    // The advice must leave the former mapping its tables.
    let (_, advice) = refused.err.split_once("run as their owner: ").expect("it names the statement");
    bench.postgres.sql(advice.lines().next().unwrap_or_default());
    assert_eq!(bench.postgres.sql("SELECT count(*) FROM pg_publication_tables"), "3");
    bench.postgres.sql("DELETE FROM passes WHERE person = 'tom'");
    bench.await_passes(1).await;

    assert!(!bench.warns(&[PASSES, FOLDERS]).await);
    let mut standby = bench.reader_connector(&[PASSES, FOLDERS]);
    logged("holds the source", || bench.log()).await;
    stop(&mut active).await;
    eventually("the new mapping is loaded", 2 * SETTLE_LIMIT, async || {
        let (folders, _) = bench.cluster.client(0).read(filter("folder"), fully()).await.expect("it answers");
        if folders.len() == 300 { Ok(()) } else { Err(bench.log()) }
    })
    .await;
    bench.postgres.sql("DELETE FROM passes");
    bench.await_passes(0).await;
    stop(&mut standby).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_mapping_is_refused_exactly_if_the_server_would_refuse_to_publish_it() {
    let Some(bench) = Bench::with_reader().await else { return };
    bench.postgres.sql(PUBLISH);
    let ran = bench.as_reader(&["run", "--once"], &[PASSES]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");

    // A refused mapping changes nothing, even if no other connector runs.
    let refused = bench.as_reader(&["run", "--once"], &[PASSES, FOLDERS]).await;
    assert!(refused.code == Some(2) && refused.err.contains(REFUSAL), "{refused:?}");
    let ran = bench.as_reader(&["run", "--once"], &[PASSES]).await;
    assert!(ran.code == Some(0) && !ran.err.contains("reading all rows"), "{ran:?}");

    bench.postgres.sql("REVOKE SELECT ON pg_publication_rel FROM PUBLIC");
    let blind = bench.as_reader(&["check"], &[PASSES, FOLDERS]).await;
    assert!(blind.code == Some(0) && blind.err.contains("could not test whether publication"), "{blind:?}");
    bench.postgres.sql("GRANT SELECT ON pg_publication_rel TO PUBLIC");

    bench.postgres.sql("ALTER ROLE reader SET supautils.privileged_role = 'reader'");
    assert!(!bench.warns(&[PASSES, FOLDERS]).await, "an extension decides, so a refusal is not certain");
    bench.postgres.sql("ALTER ROLE reader RESET ALL");

    let create = PUBLISH.replace("passes", "passes, folders");
    let alter = "ALTER PUBLICATION quorate_crm SET TABLE passes, folders";
    let create_again = format!("{PUBLISH}; ALTER PUBLICATION quorate_crm OWNER TO owners");
    for (change, statement, is_allowed) in [
        ("CREATE ROLE owners ROLE reader; ALTER PUBLICATION quorate_crm OWNER TO owners", alter, false),
        ("ALTER TABLE folders OWNER TO owners", alter, false),
        ("ALTER TABLE passes OWNER TO reader", alter, true),
        ("ALTER PUBLICATION quorate_crm OWNER TO postgres", alter, false),
        ("DROP PUBLICATION quorate_crm", &create, false),
        ("GRANT CREATE ON DATABASE postgres TO reader", &create, true),
        (&create_again, alter, true),
    ] {
        bench.postgres.sql(change);
        let tried = bench.postgres.try_sql(&format!("BEGIN; SET ROLE reader; {statement}; ROLLBACK"));
        assert_eq!(tried.is_ok(), is_allowed, "{change}: {tried:?}");
        assert_eq!(bench.warns(&[PASSES, FOLDERS]).await, !is_allowed, "{change}");
    }

    // The connector changes only a publication of its own.
    let refused = bench.as_reader(&["run", "--once", "--publication", "quorate_crm"], &[PASSES, FOLDERS]).await;
    assert!(refused.code == Some(2) && refused.err.contains(REFUSAL), "{refused:?}");
    let ran = bench.as_reader(&["run", "--once"], &[PASSES, FOLDERS]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}
