//! Tests the choice of a maximum silence, with a file as the source: who needs the choice, whose decision holds, and when a file is
//! current.

use serde_json::Value;
use tonic::Code;

use super::*;
use crate::harness::metric;

const ADA: &str = "doc:a#viewer@user:ada";

impl Site {
    fn follow(&self, key: &str, source: &str, choice: Option<&str>) -> Child {
        let mut command = self.connector(key, source, &["--name=first"]);
        command.env_remove("QUORATE_MAX_SILENCE").envs(choice.map(|choice| ("QUORATE_MAX_SILENCE", choice)));
        command.stdin(Stdio::piped()).stderr(std::fs::File::create(self.path("log")).expect("writable"));
        Command::from(command).kill_on_drop(true).spawn().expect("the binary starts")
    }

    async fn sources(&self, words: &[&str]) -> Ran {
        let ran = run_at(&self.cluster, 0, &[&["connect", "sources"], words].concat()).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran
    }

    async fn await_listed(&self, field: &str, expected: Value) {
        eventually(field, SETTLE_LIMIT, async || {
            let listed = self.sources(&["list", "--json"]).await.json();
            if listed[field] == expected { Ok(()) } else { Err((listed, std::fs::read_to_string(self.path("log")))) }
        })
        .await;
    }

    async fn await_log(&self, text: &str) {
        eventually(text, SETTLE_LIMIT, async || {
            let log = std::fs::read_to_string(self.path("log")).unwrap_or_default();
            if log.contains(text) { Ok(()) } else { Err(log) }
        })
        .await;
    }

    /// Waits until Ada's check has this answer; `None` for the refusal of a silent source.
    async fn await_ada(&self, expected: Option<bool>) {
        eventually(&format!("Ada gets {expected:?}"), SETTLE_LIMIT, async || {
            match self.cluster.client(0).check("doc:a#view@user:ada", fully()).await {
                Ok(answer) if Some(answer.allowed) == expected => Ok(()),
                Err(status) if expected.is_none() && status.message().contains("the source hr") => {
                    assert!(
                        status.code() == Code::Unavailable && status.message().contains("sources limit"),
                        "{status}"
                    );
                    Ok(())
                }
                other => Err((other, std::fs::read_to_string(self.path("log")))),
            }
        })
        .await;
    }

    /// Waits until the deadline has moved on twice.
    async fn stays_current(&self) {
        let mut deadlines = Vec::new();
        for _ in 0..3 {
            let next = eventually("the source is current", SETTLE_LIMIT, async || {
                let deadline = self.sources(&["list", "--json"]).await.json()["unavailable_at"].clone();
                if deadlines.contains(&deadline) { Err(deadline) } else { Ok(deadline) }
            });
            let next = next.await;
            deadlines.push(next);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_following_connector_needs_a_choice_which_an_operator_can_override() {
    let site = Site::new(RELATIONS).await;
    let (file, key) = (site.path("rows.jsonl"), site.narrow_key.as_str());
    site.write(&line("1", 1, &[ADA]));
    site.sources(&["register", &site.path("hr.toml")]).await;
    let run_unchosen = async |key: &str, flags: &[&str]| {
        let mut command = site.connector(key, &file, flags);
        command.env_remove("QUORATE_MAX_SILENCE");
        run_command(command, 2 * SETTLE_LIMIT).await
    };
    for key in [KEY, key] {
        assert_refused(&run_unchosen(key, &[]).await, "--max-silence");
        assert_eq!(run_unchosen(key, &["--once"]).await.code, Some(0));
    }

    let mut connector = site.follow(key, &file, Some("15m"));
    site.await_listed("max_silence_ms", json!(900_000)).await;
    connector.kill().await.unwrap();
    assert_eq!(run_unchosen(KEY, &["--full", "--name=first", "--max-silence=off"]).await.code, Some(0));
    connector = site.follow(key, &file, None);
    site.append(&line("2", 1, &["doc:a#viewer@user:bob"]));
    site.await_view("bob", true).await;
    site.await_listed("max_silence_ms", json!(900_000)).await;

    site.sources(&["limit", "hr", "--off"]).await;
    connector.kill().await.unwrap();
    let _connector = site.follow(key, &file, Some("1h"));
    site.await_listed("chosen_max_silence_ms", json!(3_600_000)).await;
    let listed = site.sources(&["list"]).await;
    assert!(
        listed.out.contains("has no maximum silence by an operator's") && listed.out.contains("--clear"),
        "{listed:?}"
    );
    assert_eq!(site.sources(&["limit", "hr", "--clear", "--json"]).await.json()["max_silence_ms"], 3_600_000);
    site.await_listed("max_silence_overridden", json!(false)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_whose_bans_do_not_fit_is_silence_also_after_a_rotation() {
    let site = Site::new(RELATIONS).await;
    let file = site.path("rows.jsonl");
    site.write(&line("1", 1, &[ADA]));
    site.append(&line("grants", 1, &of_users("doc:b#viewer", 1_001)));
    site.sources(&["register", &site.path("hr.toml")]).await;
    let mut connector = site.follow(&site.narrow_key, &file, Some("5s"));
    site.await_log("the row grants fails").await;
    site.stays_current().await;

    let mut bans = of_users("doc:a#banned", 1_000);
    bans.push("doc:a#banned@user:ada".to_owned());
    site.append(&line("bans", 1, &bans));
    site.await_log("the row bans is too large, and may lack bans").await;
    site.await_ada(None).await;

    connector.kill().await.unwrap();
    site.write("");
    let ran = run_command(site.connector(KEY, &file, &["--once", "--name=first"]), 2 * SETTLE_LIMIT).await;
    assert!(ran.code == Some(0) && ran.err.contains("may lack bans"), "{ran:?}");
    assert!(site.cluster.client(0).check("doc:a#view@user:ada", fully()).await.is_err(), "the row is still stored");

    site.write(&[line("bans", 2, &bans[..1_000]), line("more bans", 1, &bans[1_000..])].concat());
    let _connector = site.follow(&site.narrow_key, &file, Some("5s"));
    site.await_ada(Some(false)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_row_is_silence_once_a_schema_turns_its_grants_into_bans() {
    let site = Site::new(RELATIONS).await;
    let client = site.cluster.client(0);
    client.write_schema(&SCHEMA.replace("viewer - banned", "viewer")).await.expect("valid");
    let mut listed = of_users("doc:a#banned", 1_000);
    listed.insert(0, "doc:a#banned@user:ada".to_owned());
    site.write(&[line("1", 1, &[ADA]), line("list", 1, &listed)].concat());
    let _connector = site.follow(KEY, &site.path("rows.jsonl"), Some("5s"));
    site.await_ada(Some(true)).await;

    client.write_schema(SCHEMA).await.expect("valid");
    site.await_log("the row list is too large, and may lack bans").await;
    site.await_ada(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiet_file_is_current_and_a_line_that_holds_up_revocations_is_silence() {
    let site = Site::new(RELATIONS).await;
    site.write(&line("1", 1, &[ADA]));
    let mut connector = site.follow(KEY, &site.path("rows.jsonl"), Some("5s"));
    site.await_ada(Some(true)).await;
    site.stays_current().await;

    site.append(line("1", 2, &[""; 0]).trim_end());
    site.await_ada(None).await;
    site.await_log("line 2 is not applied").await;
    assert_eq!(metric(&site.cluster.nodes[0], "quorate_sources_overdue").await, 1.0);
    site.append("\n");
    site.await_ada(Some(false)).await;

    site.append("{not JSON\n");
    assert!(!connector.wait().await.unwrap().success());
    site.await_ada(None).await;
    assert_refused(&site.read_file(KEY, "--once").await, "line 3");
    site.await_listed("unavailable", json!(true)).await;

    // A run that ends by itself is current at the end of its input. The limit is longer, so that a slow machine sees that too.
    site.write(&line("1", 3, &[ADA]));
    site.sources(&["limit", "hr", "--max-silence=1h"]).await;
    let before = site.sources(&["list", "--json"]).await.json();
    site.store_file(KEY, "--once").await;
    assert_ne!(site.sources(&["list", "--json"]).await.json()["unavailable_at"], before["unavailable_at"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_pipe_is_current_and_a_closed_one_is_silent() {
    use tokio::io::AsyncWriteExt as _;
    let site = Site::new(RELATIONS).await;
    let mut connector = site.follow(KEY, "-", Some("5s"));
    let mut pipe = connector.stdin.take().unwrap();
    pipe.write_all(line("1", 1, &[ADA]).as_bytes()).await.unwrap();
    site.await_ada(Some(true)).await;
    site.stays_current().await;
    drop(pipe);
    site.await_ada(None).await;
    site.await_log("standard input was closed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_connector_sets_its_limit_when_the_feature_level_is_raised() {
    let mut cluster = Cluster::unstarted(1).await;
    cluster.nodes[0].max_level = Some(16);
    cluster.nodes[0].start().await;
    cluster.client(0).init().await.unwrap();
    cluster.client(0).write_schema(SCHEMA).await.unwrap();
    let mut site = Site { cluster, home: TempDir::new().unwrap(), narrow_key: String::new() };
    site.map(RELATIONS);
    site.write(&line("1", 1, &[ADA]));
    let _connector = site.follow(KEY, &site.path("rows.jsonl"), Some("15m"));
    site.await_ada(Some(true)).await;
    site.await_log("warning: --max-silence has no effect").await;
    site.await_listed("max_silence_ms", Value::Null).await;

    assert!(site.cluster.nodes[0].stop().await.success());
    site.cluster.nodes[0].max_level = None;
    site.cluster.nodes[0].start().await;
    eventually("the level is raised", SETTLE_LIMIT, async || site.cluster.client(0).upgrade(0).await).await;
    site.await_listed("max_silence_ms", json!(900_000)).await;
}
