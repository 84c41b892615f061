//! Tests schema proofs (claims that hold for all possible data) end to end: `schema diff`, schema writes that require a
//! proof, invariants, and warnings.

use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::Code;

use crate::api::serve_testing::Server;
use crate::harness::wire::cluster::ReplaceSchemaRequest;
use crate::harness::{Cluster, Ran, SCHEMA, Settings, eventually, exchange, run, run_at};

const LIMIT: Duration = Duration::from_secs(60);

const OLD: &str = "definition user {}
definition folder {
  relation viewer: user
  permission view = viewer
}
definition document {
  relation parent: folder
  relation viewer: user
  relation banned: user
  permission view = viewer
  permission print = view - banned
}
";
const MODEL: &str = "model
  schema 1.1
type user
type team
  relations
    define member: [user]
type doc
  relations
    define blocked: [user, team#member]
    define view: [user] but not blocked
";

/// A directory for the files of one test.
struct Directory(TempDir);

impl Directory {
    fn new() -> Self {
        Self(TempDir::new().expect("there is room"))
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.0.path().join(name);
        std::fs::write(&path, text).expect("writable");
        path.display().to_string()
    }

    /// Compares two texts without a cluster.
    async fn diff(&self, old: &str, new: &str, options: &[&str]) -> Ran {
        let files = [self.file("old", old), self.file("new", new)];
        run(&[&["schema", "diff", &files[0], &files[1]], options].concat(), LIMIT).await
    }

    async fn validate(&self, name: &str, text: &str) -> Ran {
        run(&["validate", &self.file(name, text)], LIMIT).await
    }
}

/// The schema with another expression for `document#view`.
fn with_view(expression: &str) -> String {
    OLD.replace("view = viewer\n  permission print", &format!("view = {expression}\n  permission print"))
}

fn compared<'a>(document: &'a Value, name: &str) -> &'a Value {
    let all = document["comparison"]["permissions"].as_array().expect("a list");
    all.iter().find(|permission| permission["name"] == name).expect(name)
}

#[tokio::test]
async fn two_files_are_compared_for_all_data_without_a_cluster() {
    let directory = Directory::new();
    let wider = with_view("viewer + parent->view");
    let ran = directory.diff(OLD, &wider, &[]).await;
    let lines: Vec<&str> = ran.out.lines().collect();
    let beginnings = [
        "~ permission document#view: `viewer` → `viewer + parent->view`",
        "  allows more, for example user:",
        "    document:",
        "    folder:",
        "  denies nothing that is allowed now (proved)",
        "~ permission document#print: its own text is unchanged",
        "  allows more, for example user:",
        "    document:",
        "    folder:",
        "  denies nothing that is allowed now (proved)",
        "1 other permission is the same for all data (proved)",
    ];
    assert_eq!((ran.code, lines.len()), (Some(0), beginnings.len()), "{ran:#?}");
    assert!(lines.iter().zip(beginnings).all(|(line, beginning)| line.starts_with(beginning)), "{ran:#?}");

    let document = directory.diff(OLD, &wider, &["--json"]).await.json();
    let print = compared(&document, "document#print");
    assert_eq!((&print["gains"]["answer"], &print["losses"]["answer"]), (&json!("example"), &json!("proved")));
    assert_eq!(
        (&document["changes"][0]["name"], &document["comparison"]["no_gains"]),
        (&json!("document#view"), &json!(false))
    );
    assert_eq!(directory.diff(OLD, OLD, &[]).await.out, "no changes\n");
    let ran = directory.diff(OLD, OLD, &["--same", "--except", "document#veiw"]).await;
    assert!(ran.out.ends_with("veiw (proved)\n") && ran.err.contains("document#veiw is not needed"), "{ran:#?}");
}

#[tokio::test]
async fn an_option_fails_the_comparison_unless_its_claim_is_proved() {
    let directory = Directory::new();
    let caveat = |limit: u8| {
        format!("caveat late(hour int) {{ hour > {limit} }}\n{}", OLD.replace("banned: user", "banned: user with late"))
    };
    let narrower = with_view("viewer - banned");
    let added = OLD.replace("permission print", "permission share = viewer\n  permission print");
    let inlined = OLD.replace("view - banned", "viewer - banned");
    let fewer_bans = MODEL.replace("[user, team#member]", "[user]");
    let cases: [(&str, &str, &[&str], i32); 12] = [
        (OLD, &narrower, &["--no-gains"], 0),
        (OLD, &narrower, &["--same"], 1),
        (&narrower, OLD, &["--no-gains"], 1),
        (OLD, &with_view("viewer + (viewer & banned)"), &["--same"], 0),
        (OLD, &added, &["--no-gains"], 1),
        (OLD, &added, &["--same", "--except", "document#share"], 0),
        (OLD, &inlined, &["--same"], 1),
        (OLD, &inlined, &["--same", "--except-unaccepted-usersets"], 0),
        (&caveat(20), &caveat(22), &["--no-gains", "--except-unaccepted-usersets"], 1),
        (&caveat(20), &caveat(22), &[], 0),
        (MODEL, &fewer_bans, &["--no-gains"], 1),
        (OLD, OLD, &["--except", "document#view"], 2),
    ];
    for (old, new, options, code) in cases {
        let ran = directory.diff(old, new, options).await;
        assert!(ran.code == Some(code) && ran.err.contains("not proved") == (code == 1), "{options:?} {new}: {ran:#?}");
    }
    let ran = directory.diff(&caveat(20), &caveat(22), &["--json", "--same"]).await;
    assert!(ran.err.contains(r#""code":"NOT_PROVED""#), "{ran:#?}");
    assert_eq!(compared(&ran.json(), "document#print")["gains"]["reason"], "CHANGED_CAVEAT");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_requires_a_proof_replaces_only_the_version_that_it_was_compared_with() {
    let directory = Directory::new();
    let keys = directory.0.path().join("keys.toml").display().to_string();
    let created = run(&["key", "create", "planner", "--scope", "schema", "--append-to", &keys], LIMIT).await;
    assert_eq!(created.code, Some(0), "{created:?}");
    let cluster =
        Cluster::form_with(1, Settings { flags: vec!["--key-file".to_owned(), keys], ..Settings::default() }).await;
    let at = async |line: &str| run_at(&cluster, 0, &line.split(' ').collect::<Vec<_>>()).await;
    let narrower = directory.file("narrower.zed", &SCHEMA.replace("viewer + owner - banned", "owner - banned"));
    let wider = directory.file("wider.zed", SCHEMA);

    let written = at(&format!("schema write {narrower} --no-gains --json")).await.json();
    assert_eq!((&written["comparison"]["no_gains"], written["zookie"].is_string()), (&json!(true), true), "{written}");
    for (options, code) in
        [("--no-gains", 1), ("--no-gains --dry-run", 1), ("--dry-run", 0), ("--no-gains --candidate", 2)]
    {
        let ran = at(&format!("schema write {wider} {options}")).await;
        assert!(
            ran.code == Some(code) && (code == 2 || ran.out.contains("allows more, for example")),
            "{options}: {ran:#?}"
        );
    }
    // The call of a writer whose proof was about the version before.
    let replaces = written["comparison"]["version"].as_str().expect("there was a schema").to_owned();
    let late = cluster
        .client(0)
        .schema_versions
        .clone()
        .replace_schema(ReplaceSchemaRequest { schema: SCHEMA.to_owned(), replaces })
        .await;
    assert_eq!(late.expect_err("another version is active").code(), Code::FailedPrecondition);
    assert!(at("schema read").await.out.contains("view = owner - banned"));

    // During a rollout, the active version does not answer all checks.
    assert_eq!(at(&format!("schema write {wider} --candidate")).await.code, Some(0));
    let listed = at("schema versions --json").await;
    let candidate: Value = serde_json::from_str(listed.out.lines().last().expect("a line")).expect("JSON");
    let candidate = candidate["version"].as_str().expect("an id");
    assert_eq!(at(&format!("schema rollout start {candidate} --by subject --share 50%")).await.code, Some(0));
    for command in ["diff --same", "diff --no-gains", "write --same"] {
        let ran = at(&format!("schema {command} {narrower}")).await;
        assert!(ran.code == Some(1) && ran.err.contains(&format!("{candidate} is being rolled out")), "{ran:#?}");
    }
    let ran = at(&format!("schema diff {narrower} --json")).await;
    let comparison = &ran.json()["comparison"];
    assert!(ran.code == Some(0) && comparison["rollout"] == candidate && comparison["same"] == false, "{ran:#?}");
    assert_eq!(at("schema rollout back").await.code, Some(0));
    assert_eq!(at(&format!("schema diff {narrower} --same")).await.code, Some(0));

    // A key that may not read the schema gets its plan as before, and no proof.
    let as_planner = async |options: &[&str]| {
        let line =
            ["schema", "diff", &wider, "--endpoint", &cluster.nodes[0].client_address, "--key", created.out.trim()];
        run(&[&line, options].concat(), LIMIT).await
    };
    let ran = as_planner(&[]).await;
    assert!(ran.code == Some(0) && ran.out.contains("is not judged") && !ran.out.contains("proved"), "{ran:#?}");
    assert_eq!(as_planner(&["--no-gains"]).await.code, Some(1));

    assert_eq!(at("store create wiki --language openfga").await.code, Some(0));
    let model = directory.file("model.fga", MODEL);
    let fewer_bans = directory.file("fewer.fga", &MODEL.replace("[user, team#member]", "[user]"));
    for (file, options, code) in [
        (&model, "--no-gains", 1),
        (&model, "--no-gains --except team#member,doc#blocked,doc#view", 0),
        (&fewer_bans, "--no-gains", 1),
        (&model, "--same", 0),
    ] {
        let ran = at(&format!("schema write {file} {options} --store wiki")).await;
        assert!(ran.code == Some(code) && ran.out.contains(" written\n") == (code == 0), "{file} {options}: {ran:#?}");
    }
}

#[tokio::test]
async fn the_invariants_of_the_quickstart_are_proved() {
    let block = |language: &str| {
        let after = include_str!("../../../docs/start/quickstart.md").split(&format!("```{language}\n")).nth(1);
        after.and_then(|rest| rest.split("```").next()).expect(language)
    };
    let directory = Directory::new();
    let promises = block("yaml");
    directory.file("schema.zed", block("zed"));
    let ran = directory.validate("promises.yaml", promises).await;
    assert!(ran.code == Some(0) && ran.out.ends_with(", 2 invariants proved)\n") && ran.err.is_empty(), "{ran:#?}");

    // If a ban does not stop an owner from editing, both fail, and what is printed runs as a test.
    directory.file("schema.zed", &block("zed").replace("(owner + parent->edit) - banned", "owner + parent->edit"));
    let ran = directory.validate("promises.yaml", promises).await;
    assert_eq!((ran.code, ran.out.matches("does not hold, for example").count()), (Some(1), 2), "{ran:#?}");
    let test: Vec<&str> = ran.out.lines().skip(1).map_while(|line| line.strip_prefix("  ")).collect();
    assert_eq!(test.iter().filter(|line| line.starts_with("  document:")).count(), 2, "{ran:#?}");
    let ran = directory.validate("pasted.yaml", &format!("schemaFile: schema.zed\n{}", test.join("\n"))).await;
    assert!(ran.code == Some(0) && ran.out.contains("ok (2 assertions"), "{ran:#?}");
}

#[tokio::test]
async fn doubtful_permissions_get_warnings_that_fail_nothing() {
    let schema = r#"use attributes
caveat is_boss(rank string) { rank == "boss" }
definition user {
  attribute rank: string
  permission boss = is_boss(rank)
}
definition club {
  relation member: user
  relation owner: user
  relation banned: user
  permission manage = member->boss
  permission edit = owner + banned & member
  permission view = member - banned + owner
  permission never = owner - (owner + member)
  permission idle = owner + (owner & member)
  permission meant = member & is_boss(subject.rank)
}"#;
    let expected = [
        ":11: schema, column 23: `member->boss` in `club#manage` does not depend on who asks",
        ":12: schema, column 36: `club#edit` is read as `(owner + banned) & member`",
        ":13: schema, column 28: `club#view` is read as `member - (banned + owner)`",
        ":14: schema, column 3: nobody can have `club#never`",
        ":15: schema, column 30: `owner & member` in `club#idle` never matters",
    ];
    let directory = Directory::new();
    let file = directory.file("club.zed", schema);
    let server = Server::start(&[]);
    for command in
        [&["validate", &file][..], &["schema", "write", &file, "--endpoint", &server.address, "--key", "any"]]
    {
        let ran = run(command, LIMIT).await;
        assert_eq!((ran.code, ran.err.lines().count()), (Some(0), expected.len()), "{ran:#?}");
        for (line, expected) in ran.err.lines().zip(expected) {
            assert!(line.starts_with(&format!("warning: {file}{expected}")), "{ran:#?}");
        }
    }
}

#[tokio::test]
async fn a_failed_assertion_shows_the_ban_that_decided_it() {
    let directory = Directory::new();
    directory.file("schema.zed", OLD);
    let text = "schemaFile: schema.zed\nrelationships: |-\n  document:a#viewer@user:ann\n  document:a#banned@user:ann\n  \
                document:b#banned@user:ann\nassertions:\n  assertTrue: [document:a#print@user:ann]";
    let ran = directory.validate("tests.yaml", text).await;
    assert!(ran.code == Some(1) && ran.out.contains("expected allowed, found denied\n  decided by\n"), "{ran:#?}");
    assert!(ran.out.contains("\n    document:a#banned@user:ann\n") && !ran.out.contains("document:b"), "{ran:#?}");
}

#[tokio::test]
async fn a_node_proves_compares_and_explains_submitted_schemas() {
    let server = Server::start(&["--gateway-listen", "127.0.0.1:0"]);
    let gateway = server.gateway.clone().expect("it was asked for");
    let text = "schemaFile: s.zed\nrelationships: document:a#viewer@user:ann\nassertions:\n  \
                assertFalse: [document:a#view@user:ann]\ninvariants:\n  - document: print => view\n  - document: view => print";
    let files = json!([{ "name": "a.yaml", "text": text }, { "name": "s.zed", "text": OLD }]);
    let body =
        json!({ "files": files, "check": "document:a#print@user:ann", "compareWith": with_view("viewer - banned") })
            .to_string();
    let head = "POST /quorate/v1/validate HTTP/1.1\r\nhost: test\r\nconnection: close\r\nauthorization: Bearer any";
    let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    // On a busy machine, its second may pass.
    let answer: Value = eventually("an answer in time", LIMIT, async || {
        let answer = exchange(&gateway, request.as_bytes()).await.expect("it listens");
        let is_whole = answer.starts_with("HTTP/1.1 200")
            && !answer.contains("OUT_OF_BUDGET")
            && answer.contains("document:a#viewer");
        let parsed = answer.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok());
        parsed.filter(|_| is_whole).ok_or(answer)
    })
    .await;
    for (pointer, expected) in [
        ("/problemCount", json!(2)),
        ("/problems/0/relationships", json!(["document:a#viewer@user:ann"])),
        ("/problems/0/check", json!("document:a#view@user:ann")),
        ("/invariants/0/judgement/kind", json!("JUDGEMENT_KIND_PROVED")),
        ("/invariants/1/judgement/kind", json!("JUDGEMENT_KIND_EXAMPLE")),
        ("/invariants/1/line", json!(7)),
        ("/check/explanation/root/verdict", json!("VERDICT_TRUE")),
        ("/comparison/permissionCount", json!(1)),
        ("/comparison/permissions/0/name", json!("view")),
        ("/comparison/permissions/0/gains/kind", json!("JUDGEMENT_KIND_EXAMPLE")),
        ("/comparison/permissions/0/losses/kind", json!("JUDGEMENT_KIND_PROVED")),
        ("/comparison/same", json!(2)),
    ] {
        assert_eq!(answer.pointer(pointer), Some(&expected), "{pointer}: {answer}");
    }
}

#[tokio::test]
async fn an_example_for_a_userset_does_not_hide_that_users_may_gain() {
    let directory = Directory::new();
    for caveat in [
        r#"fits(mail string) { mail.matches("^[a-z]+@example[.]org$") }"#,
        r#"fits(claims map<any>) { claims.role == "admin" && claims.level > 3 }"#,
    ] {
        let old = format!(
            "caveat {caveat}\ndefinition user {{}}
            definition doc {{ relation guest: user with fits; relation owner: user; permission view = owner }}"
        );
        let new = directory.file("new.zed", &old.replace("= owner", "= owner + guest"));
        let ran = run(&["schema", "diff", &directory.file("old.zed", &old), &new], LIMIT).await;
        assert!(
            ran.out.contains("for users and other objects too: not proved") || ran.out.contains("user:ann"),
            "{ran:?}"
        );
    }
}
