//! Tests the recovery of a PostgreSQL source (a database that a connector reads) that makes no progress. Each test
//! causes such states, follows the advice of `sources list`, and sees a revocation arrive that was committed meanwhile.
//! `errors.rs` and `ddl.rs` test the other states: a database or a connector that is down, a lost slot, a lost replica
//! identity, and rows that wait for a confirmation.

use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::{Bench, MAPPING, SCHEMA, stop};
use crate::harness::{SETTLE_LIMIT, eventually, filter, fully, run_at};

const REVOKE: &str = "DELETE FROM passes WHERE person = 'tom'";

impl Bench {
    async fn tom_becomes(&self, when: &str, has_pass: bool) {
        eventually(when, 4 * SETTLE_LIMIT, async || {
            let (passes, _) = self.cluster.client(0).read(filter("pass"), fully()).await.expect("it answers");
            if passes.iter().any(|pass| pass.ends_with(":tom")) == has_pass { Ok(()) } else { Err(self.log()) }
        })
        .await;
    }

    async fn grant(&self) {
        self.postgres.sql("INSERT INTO passes (person) VALUES ('tom')");
        self.tom_becomes("the grant", true).await;
    }

    /// Runs `cause`, revokes a pass, and waits until the list of sources has `advice`.
    async fn stall(&self, cause: &str, advice: &str) {
        self.grant().await;
        self.postgres.sql(cause);
        self.postgres.sql(REVOKE);
        self.listed(|text| text.contains("in trouble") && text.contains(advice)).await;
    }

    async fn recovers(&self, when: &str) {
        self.tom_becomes(when, false).await;
        self.listed(|text| text.contains("following")).await;
    }

    fn map_also(&self, tables: &str) {
        std::fs::write(self.mapping(), format!("{MAPPING}\n{tables}")).expect("writable");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_correction_behind_refused_rows_arrives() {
    let Some(bench) = Bench::new(1).await else { return };
    let schema = format!("use attributes\n{SCHEMA}\ndefinition photo {{ attribute labels: set<string> }}");
    bench.cluster.client(0).write_schema(&schema).await.expect("a valid schema");
    bench
        .postgres
        .sql("CREATE TABLE tags (id int PRIMARY KEY); CREATE TABLE photos (id int PRIMARY KEY, labels text[])");
    let sets: Vec<String> = (0..11).map(|at| format!("photo:{{id}}_{at}#labels@string:{{labels}}")).collect();
    bench.map_also(&format!(
        "[tables.tags]\nrelationships = [\"tag:{{id}}#owner@user:ada\"]\n[tables.photos]\nrelationships = {sets:?}"
    ));
    let mut connector = bench.connector();

    let unusable = "INSERT INTO passes (person) SELECT n || '@example.com' FROM generate_series(1, 10001) n";
    bench.stall(unusable, "correct all such rows in the source").await;
    bench.postgres.sql("UPDATE passes SET person = NULL");
    bench.recovers("the rows are corrected").await;

    let large = "INSERT INTO photos SELECT 1, array_agg('l' || n) FROM generate_series(1, 100) n";
    bench.stall(large, "the row 1 of public.photos gives more than 1000 relationships: correct that row").await;
    bench.postgres.sql("UPDATE photos SET labels = '{a}'");
    bench.recovers("the row is smaller").await;

    bench.stall("INSERT INTO tags SELECT generate_series(1, 10001)", "write a schema that accepts them").await;
    let schema = format!("{schema}\ndefinition tag {{ relation owner: user }}");
    bench.cluster.client(0).write_schema(&schema).await.expect("a valid schema");
    bench.recovers("the schema accepts the rows").await;
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_the_database_cannot_send_is_passed() {
    let Some(bench) = Bench::new(1).await else { return };
    // Such a database takes any bytes.
    bench.postgres.sql("UPDATE pg_database SET encoding = pg_char_to_encoding('SQL_ASCII') WHERE datname = 'postgres'");
    let mut connector = bench.connector();
    bench.stall(r"INSERT INTO people VALUES (1, E'\xff')", "a row of public.people cannot be read").await;
    bench.postgres.sql("UPDATE people SET login = 'ada'");
    bench.recovers("the row is text").await;

    // The new publication did not exist at the time of the revocation.
    bench.grant().await;
    stop(&mut connector).await;
    bench.postgres.sql("DROP PUBLICATION quorate_crm");
    bench.postgres.sql(REVOKE);
    connector = bench.connector();
    bench.recovers("the publication was missing").await;

    let renamed = "ALTER TABLE folders RENAME parent_id TO above; UPDATE folders SET above = 1 WHERE id = 9";
    bench.stall(renamed, "public.folders has no column \"parent_id\"").await;
    bench.postgres.sql("ALTER TABLE folders RENAME above TO parent_id");
    bench.recovers("the column is back").await;

    bench.grant().await;
    stop(&mut connector).await;
    let mut psql = Command::from(bench.postgres.psql());
    let mut psql = psql.stdin(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true).spawn().expect("psql starts");
    let input = psql.stdin.as_mut().expect("it was piped");
    input.write_all(b"BEGIN; INSERT INTO folders VALUES (999, 1);\n").await.expect("psql reads");
    let open = "SELECT pid FROM pg_stat_activity WHERE backend_xid IS NOT NULL AND state = 'idle in transaction'";
    let process = eventually("the transaction is open", SETTLE_LIMIT, async || {
        Some(bench.postgres.sql(open)).filter(|process| !process.is_empty()).ok_or("not yet")
    })
    .await;
    bench.postgres.sql(REVOKE);
    connector = bench.connector_with(&["--reconcile"]);
    let advice = format!("SELECT pg_terminate_backend({process})");
    bench.listed(|text| text.contains(&advice)).await;
    bench.postgres.sql(&advice);
    bench.recovers("the transaction has ended").await;
    stop(&mut connector).await;
}

/// A process that is stopped until this is dropped.
struct Frozen(Pid);

impl Drop for Frozen {
    fn drop(&mut self) {
        // It fails only when the process is gone already.
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_hangs_is_not_called_following() {
    let Some(bench) = Bench::new(1).await else { return };
    let mut connector = bench.connector();
    bench.grant().await;
    bench.compare("at first").await;
    let sender = bench.postgres.sql("SELECT active_pid FROM pg_replication_slots");
    let frozen = Frozen(Pid::from_raw(sender.parse().expect("the slot is in use")));
    kill(frozen.0, Signal::SIGSTOP).expect("it runs");
    bench.postgres.sql(REVOKE);
    eventually("the silence is reported", 5 * SETTLE_LIMIT, async || {
        let ran = run_at(&bench.cluster, 0, &["connect", "sources", "list"]).await;
        if ran.err.contains("the database has sent nothing") { Ok(()) } else { Err(ran) }
    })
    .await;
    drop(frozen);
    bench.recovers("the server works again").await;
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_child_table_is_named_and_stays_writable() {
    const ADVICE: &str = "public.old_passes inherits from public.passes";
    let Some(bench) = Bench::new(1).await else { return };
    let mut connector = bench.connector();
    bench.compare("at first").await;
    bench.postgres.sql("CREATE TABLE old_passes () INHERITS (passes); INSERT INTO old_passes (person) VALUES ('tom')");
    bench.listed(|text| text.contains("in trouble") && text.contains(ADVICE)).await;
    stop(&mut connector).await;

    // As version 1.1 published a parent.
    bench.postgres.sql("ALTER PUBLICATION quorate_crm ADD TABLE old_passes");
    assert!(bench.postgres.try_sql("UPDATE passes SET person = person").is_err());
    for command in [&["check"][..], &["run", "--once"]] {
        let ran = bench.run(command).await;
        assert!(ran.code != Some(0) && ran.err.contains(ADVICE), "{ran:?}");
    }
    bench.postgres.sql("UPDATE passes SET person = person");

    bench.postgres.sql("ALTER TABLE old_passes ADD PRIMARY KEY (id)");
    bench.map_also("[tables.\"public.old_passes\"]\nrelationships = [\"pass:{id}#holder@user:{person}\"]");
    connector = bench.connector();
    bench.tom_becomes("the child is mapped", true).await;
    bench.postgres.sql(REVOKE);
    bench.recovers("a row of the child is deleted").await;
    stop(&mut connector).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_does_not_follow_while_it_would_count_as_a_synchronous_standby() {
    const ADVICE: &str = "synchronous_standby_names matches this connector";
    let Some(bench) = Bench::new(1).await else { return };
    let set_names = |names: &str| {
        bench.postgres.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'"));
        bench.postgres.sql("SELECT pg_reload_conf()");
    };
    let mut connector = bench.connector();
    bench.grant().await;

    set_names("ANY 1 (*)");
    bench.listed(|text| text.contains("in trouble") && text.contains(ADVICE)).await;
    eventually("no stream is left", SETTLE_LIMIT, async || {
        let streams = bench.postgres.sql("SELECT count(*) FROM pg_replication_slots WHERE active");
        if streams == "0" { Ok(()) } else { Err(bench.log()) }
    })
    .await;
    for command in ["check", "run"] {
        let ran = bench.run(&[command]).await;
        assert!(ran.code != Some(0) && ran.err.contains(ADVICE), "{ran:?}");
    }

    bench.postgres.sql(&format!("SET synchronous_commit = local; {REVOKE}"));
    set_names("ANY 1 (east, west)");
    bench.recovers("the standbys are listed by name").await;
    stop(&mut connector).await;
}
