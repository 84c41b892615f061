//! Tests permission tables that are not current, or whose source is silent. Where a rule has a mutant, a second output with that
//! mutant writes beside the first, and shows what the rule prevents.

use super::*;

const TIMED: &str = "use expiration
definition user {}
definition doc {
    relation viewer: user | user:* | user with expiration
    relation banned: user | user with expiration
    relation pardoned: user with expiration
    permission open = viewer
    permission view = viewer - banned
    permission read = viewer - (banned - pardoned)
}";

async fn start() -> Option<Tables> {
    let mut bench = Bench::new().await;
    let postgres = Postgres::start(bench.cluster.spare_addresses().0).await?;
    bench.cluster.client(0).write_schema(TIMED).await.expect("a valid schema");
    for name in ["pages", "mutant"] {
        bench.write(name, &format!("name = \"{name}\"\npermissions = [\"doc#open\", \"doc#view\", \"doc#read\"]"));
    }
    Some(Tables { bench, postgres })
}

async fn must(tables: &Tables, args: &[&str]) {
    let ran = run_at(&tables.bench.cluster, 0, args).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

/// Updates the tables of both outputs.
async fn run_once(tables: &Tables, mutant: &str) {
    let flags = ["--once", "--max-silence", "off"];
    let mut broken = tables.command("run", "mutant", &flags);
    broken.env("QUORATE_MUTANT", mutant);
    let ran = tokio::join!(tables.run("run", "pages", &flags), run_command(broken, SETTLE_LIMIT));
    assert_eq!((ran.0.code, ran.1.code), (Some(0), Some(0)), "{ran:?}");
}

/// `function` is such as `pages.doc_view`.
fn listed(tables: &Tables, function: &str, user: &str) -> Result<String, String> {
    tables.postgres.try_sql(&format!("SELECT DISTINCT object_id FROM quorate_{function}('user:{user}')"))
}

async fn lists(tables: &Tables, function: &str, user: &str, expected: &str) {
    eventually(&format!("{function} of {user} is [{expected}]"), SETTLE_LIMIT, async || {
        match listed(tables, function, user) {
            Ok(ids) if ids == expected => Ok(()),
            other => Err((other, tables.bench.log())),
        }
    })
    .await;
}

async fn fails(tables: &Tables, function: &str, reason: &str) {
    // Also for a subject without rows.
    for user in ["tom", "nobody"] {
        eventually(&format!("{function} fails"), SETTLE_LIMIT, async || match listed(tables, function, user) {
            Err(error) if error.contains(reason) => Ok(()),
            other => Err((other, tables.bench.log())),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_functions_fail_once_the_output_has_not_been_current_for_the_chosen_time() {
    let Some(tables) = start().await else { return };
    must(&tables, &["relationship", "touch", "doc:1#viewer@user:tom"]).await;
    let mut undecided = tables.command("run", "pages", &[]);
    undecided.env_remove("QUORATE_MAX_SILENCE");
    let ran = run_command(undecided, SETTLE_LIMIT).await;
    assert!(ran.code == Some(2) && ran.err.contains("--max-silence"), "{ran:?}");

    // An idle output outlasts its limit.
    let mut output = tables.bench.spawn(tables.command("run", "pages", &["--max-silence", "5s"]));
    lists(&tables, "pages.doc_view", "tom", "1").await;
    let begun = tables.postgres.sql("SELECT now()");
    let later = format!("SELECT now() > timestamptz '{begun}' + interval '6s' FROM quorate_pages.doc_view('user:tom')");
    eventually("the tables answer later too", SETTLE_LIMIT, async || match tables.postgres.try_sql(&later) {
        Ok(is_later) if is_later == "t" => Ok(()),
        other => Err(other),
    })
    .await;

    output.kill().await.expect("it runs");
    for function in ["pages.doc_open", "pages.doc_view", "pages.doc_read"] {
        fails(&tables, function, "have exceeded their maximum silence of 5s").await;
    }
    let status = tables.run("status", "pages", &[]).await;
    assert!(status.code == Some(1) && status.err.contains("maximum silence"), "{status:?}");
    let ran = tables.run("run", "pages", &["--once"]).await;
    assert_eq!((ran.code, listed(&tables, "pages.doc_view", "tom").as_deref()), (Some(0), Ok("1")), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_functions_that_read_a_silent_source_fail() {
    let Some(tables) = start().await else { return };
    must(&tables, &["relationship", "touch", "doc:1#viewer@user:tom"]).await;
    tables.bench.write("hr.toml", "source = \"hr\"\nrelations = [\"doc#banned\"]");
    tables.bench.write("hr.jsonl", "{\"key\":\"1\",\"version\":1,\"relationships\":[\"doc:1#banned@user:eve\"]}\n");
    let [mapping, source] = ["hr.toml", "hr.jsonl"].map(|name| tables.bench.path(name).display().to_string());
    must(&tables, &["connect", "run", &mapping, "--source", &source, "--once"]).await;
    let _output = tables.bench.spawn(tables.command("run", "pages", &["--max-silence", "off"]));
    let mut broken = tables.command("run", "mutant", &["--once"]);
    broken.env("QUORATE_MUTANT", "tables-ignore-silence");
    lists(&tables, "pages.doc_view", "tom", "1").await;

    must(&tables, &["connect", "sources", "limit", "hr", "--max-silence", "5s"]).await;
    fails(&tables, "pages.doc_view", "the source hr").await;
    fails(&tables, "pages.doc_read", "the source hr").await;
    assert_eq!(listed(&tables, "pages.doc_open", "tom").as_deref(), Ok("1"));
    let ran = run_command(broken, SETTLE_LIMIT).await;
    assert_eq!(listed(&tables, "mutant.doc_view", "tom").as_deref(), Ok("1"), "{ran:?}");

    must(&tables, &["connect", "sources", "limit", "hr", "--max-silence", "1h"]).await;
    lists(&tables, "pages.doc_view", "tom", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_output_ends_grants_and_keeps_bans() {
    let Some(tables) = start().await else { return };
    // Begins again with more time, if the outputs have not finished before the expiration.
    for seconds in [6, 20, 60] {
        let end = jiff::Timestamp::now() + Duration::from_secs(seconds);
        let timed = ["banned@user:eve", "pardoned@user:bob"].map(|it| format!("doc:1#{it}[expiration:{end}]"));
        let grant = format!("doc:2#viewer@user:tom[expiration:{end}]");
        let lasting = ["doc:1#viewer@user:*", "doc:1#banned@user:bob", "doc:1#banned@user:tom"];
        must(&tables, &[&["relationship", "touch", &timed[0], &timed[1], &grant][..], &lasting].concat()).await;
        run_once(&tables, "tables-end-bans-by-clock").await;
        let before = [listed(&tables, "pages.doc_view", "tom"), listed(&tables, "pages.doc_read", "bob")];
        if jiff::Timestamp::now() < end {
            assert_eq!(before, [Ok("2".to_owned()), Ok("1".to_owned())]);
            break;
        }
    }
    let is_lifted = async || listed(&tables, "mutant.doc_view", "eve").ok().filter(|ids| ids == "1").ok_or("not yet");
    eventually("the mutant ends the ban", 3 * SETTLE_LIMIT, is_lifted).await;
    for (function, user) in [("view", "eve"), ("read", "eve"), ("view", "tom"), ("read", "tom"), ("read", "bob")] {
        assert_eq!(listed(&tables, &format!("pages.doc_{function}"), user).as_deref(), Ok(""), "{function} of {user}");
    }

    // The ban was not renewed.
    let _output = tables.bench.spawn(tables.command("run", "pages", &[]));
    lists(&tables, "pages.doc_view", "eve", "1").await;
    lists(&tables, "pages.doc_read", "eve", "1").await;
}

const TEAMS: &str = "definition user {}
definition team { relation member: user | team#member }
definition doc {
    relation viewer: team#member
    relation banned: team#member
    permission view = viewer - banned
}";

/// Records what Eve's list is in each state that the output commits.
const RECORDER: &str = "CREATE TABLE seen (outcome text); GRANT INSERT ON seen TO PUBLIC;
CREATE FUNCTION record_list() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO public.seen SELECT 'listed' FROM quorate_pages.doc_view('user:eve'); RETURN NULL;
EXCEPTION WHEN SQLSTATE '55000' THEN INSERT INTO public.seen VALUES ('refused'); RETURN NULL; END $$;
CREATE TRIGGER record_list AFTER UPDATE ON quorate_pages.position FOR EACH ROW EXECUTE FUNCTION record_list()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_functions_fail_in_each_state_of_a_job_that_has_no_safe_order() {
    const SMALL_ENTRIES: &str = "QUORATE_JOB_ENTRY_CHANGES";
    let mut cluster =
        Cluster::form_each(1, Settings::default(), |_, node| node.variables.push((SMALL_ENTRIES, "3".into()))).await;
    let Some(postgres) = Postgres::start(cluster.spare_addresses().0).await else { return };
    cluster.client(0).write_schema(TEAMS).await.expect("a valid schema");
    let tables = Tables { bench: Bench { cluster, home: TempDir::new().expect("there is room") }, postgres };
    tables.bench.write("pages", "name = \"pages\"\npermissions = [\"doc#view\"]");
    let _output = tables.bench.spawn(tables.command("run", "pages", &[]));
    lists(&tables, "pages.doc_view", "eve", "").await;
    tables.postgres.sql(RECORDER);

    // A slow output may skip all states of one job.
    for job in 0..10 {
        let (viewers, banned) = (format!("team:a{job}#member"), format!("team:z{job}#member"));
        let before = [format!("doc:1#viewer@{viewers}"), format!("doc:1#banned@{banned}")];
        must(&tables, &["relationship", "touch", &before[0], &before[1], &format!("team:e{job}#member@user:eve")])
            .await;
        // Eve's team gets the document long before its ban. Tom's list shows the end of the job.
        let between = (0..300).map(|team| format!("team:m{job}-{team}#member@team:e{job}#member"));
        let ends = [viewers, banned].map(|team| format!("{team}@team:e{job}#member"));
        let last = [format!("doc:2#viewer@team:t{job}#member"), format!("team:t{job}#member@user:tom{job}")];
        tables.bench.write("job.txt", &between.chain(ends).chain(last).collect::<Vec<_>>().join("\n"));
        let mut import = binary();
        import.args(["relationship", "import"]).arg(tables.bench.path("job.txt")).env(SMALL_ENTRIES, "3");
        import.args(["--endpoint", &tables.bench.cluster.nodes[0].client_address, "--key", KEY]);
        let ran = run_command(import, 2 * SETTLE_LIMIT).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        lists(&tables, "pages.doc_view", &format!("tom{job}"), "2").await;
        match tables.postgres.sql("SELECT DISTINCT outcome FROM seen").as_str() {
            "" => {}
            outcomes => return assert_eq!(outcomes, "refused"),
        }
    }
    panic!("the output has committed no state within a job");
}
