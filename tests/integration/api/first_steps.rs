//! Tests the command line with the typical mistakes and files of new users: each is accepted, or gets an error that
//! says what to do instead.

use std::time::Duration;

use tempfile::TempDir;

use crate::api::serve_testing::Server;
use crate::harness::{Ran, run};

const SCHEMA: &str =
    "use expiration\ndefinition user {}\ndefinition page { relation viewer: user | user with expiration }\n";
const MODEL: &str = "model\n  schema 1.1\ntype user\ntype guild\n  relations\n    define member: [user, guild#member]\n    \
                     define can_post: member\n";

/// A test server, and a directory for files.
struct Desk {
    server: Server,
    directory: TempDir,
}

impl Desk {
    fn new() -> Self {
        Self { server: Server::start(&[]), directory: TempDir::new().expect("there is room") }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn file(&self, name: &str, text: &str) -> String {
        std::fs::write(self.path(name), text).expect("writable");
        self.path(name)
    }

    /// Runs the words of `line` with the data of `key`.
    async fn run(&self, key: &str, line: &str) -> Ran {
        let words = line.split(' ').chain(["--endpoint", &self.server.address, "--key", key]);
        run(&words.collect::<Vec<_>>(), Duration::from_secs(30)).await
    }

    async fn done(&self, key: &str, line: &str) -> String {
        let ran = self.run(key, line).await;
        assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
        ran.out
    }
}

#[tokio::test]
async fn mistakes_are_answered_with_the_right_command_and_never_with_a_decision() {
    let desk = Desk::new();
    desk.done("k", &format!("schema write {}", desk.file("s.zed", SCHEMA))).await;
    desk.done("k", "relationship add page:p#viewer@user:ann").await;
    desk.done("k", "permission check page:p viewer user:ann").await;
    for (line, code, expected) in [
        ("permission check user:ann viewer page:p", 1, "quorate permission check page:p viewer user:ann"),
        ("permission check page:p user:ann viewer", 2, "did you mean the arguments `page:p viewer user:ann`"),
        ("permission check page:p veiwer user:ann", 1, "did you mean `viewer`? `quorate schema read` shows"),
        ("permission check page:p delete user:ann", 1, "hint: `quorate schema read` shows"),
        ("permission check pgae:p viewer user:ann", 1, "did you mean `page`?"),
        ("permission check page:p viewer usr:ann", 1, "did you mean `user`?"),
        ("permission lookup-resources page viewers user:ann", 1, "did you mean `viewer`?"),
        ("permission lookup-subjects page:p viewer users", 1, "did you mean `user`?"),
        ("permission expand page:p viewr", 1, "did you mean `viewer`?"),
        ("relationship add page:p#viewr@user:ann", 1, "did you mean `viewer`?"),
        ("relationship read --resource-type pages", 1, "did you mean `page`?"),
        ("permission check page:p viewer user:ann --at tuesday", 2, "expected an RFC 3339 time"),
        ("permission check page:p viewer user:ann —explain", 2, "type '--explain'"),
        ("relationship add page:p#viewer@user:ann@example.com", 1, "ann=40example=2Ecom"),
        ("relationship add page:p viewer user:ann", 2, "page:p#viewer@user:ann"),
    ] {
        let ran = desk.run("k", line).await;
        assert!(ran.code == Some(code) && ran.err.contains(expected) && ran.out.is_empty(), "{line}: {ran:?}");
    }
}

#[tokio::test]
async fn a_misspelled_name_in_a_validation_file_gets_a_suggestion() {
    let desk = Desk::new();
    desk.file("s.zed", SCHEMA);
    for rest in ["relationships: page:p#viewr@user:ann", "assertions:\n  assertFalse: [page:p#veiwer@user:ann]"] {
        let file = desk.file("test.yaml", &format!("schemaFile: s.zed\n{rest}\n"));
        let ran = run(&["validate", &file], Duration::from_secs(30)).await;
        assert!(ran.code == Some(1) && format!("{}{}", ran.out, ran.err).contains("did you mean `viewer`?"), "{ran:?}");
    }
}

#[tokio::test]
async fn validate_prints_a_counterexample_as_a_passing_test() {
    let desk = Desk::new();
    let members = "relation reader: user\nrelation writer: user\npermission view = reader\npermission edit = writer";
    desk.file("s.zed", &format!("definition user {{}}\ndefinition page {{\n{members}\n}}"));
    let file = desk.file("rules.yaml", "schemaFile: s.zed\ninvariants:\n  - 'page: edit => view'\n");
    let ran = run(&["validate", &file], Duration::from_secs(30)).await;
    let said = format!("{}{}", ran.out, ran.err);
    let mut lines =
        said.lines().skip_while(|line| !line.contains("# This test passes today. Flip the wrong assertion"));
    let first = lines.next().unwrap_or_else(|| panic!("{ran:?}"));
    let indent = &first[..first.find('#').expect("it is a comment")];
    let test: Vec<&str> = lines.map_while(|line| line.strip_prefix(indent)).collect();
    let file = desk.file("test.yaml", &format!("schemaFile: s.zed\n{}\n", test.join("\n")));
    let ran = run(&["validate", &file], Duration::from_secs(30)).await;
    assert!(ran.code == Some(0) && test.contains(&"assertions:"), "{test:?}: {ran:?}");
}

#[tokio::test]
async fn the_dates_of_a_spreadsheet_are_read_unless_they_have_two_meanings() {
    let desk = Desk::new();
    desk.done("k", &format!("schema write {}", desk.file("s.zed", SCHEMA))).await;
    let import = |date: &str| {
        let table = format!("resource,relation,subject,expires at\r\npage:p,viewer,user:ann,{date}\r\n");
        format!("relationship import {}", desk.file("t.csv", &table))
    };
    assert!(desk.done("k", &import("12/31/2099 6:00 PM")).await.starts_with("1 relationship imported"));
    let refused = desk.run("k", &import("03/04/2099")).await;
    assert!(refused.err.contains("line 2") && refused.err.contains("2099-03-04 or 2099-04-03"), "{refused:?}");
    let read = desk.done("k", "relationship read --all").await;
    assert!(read.starts_with("page:p#viewer@user:ann[expiration:2099-12-31T18:00:00Z]"), "{read}");
}

#[tokio::test]
async fn a_store_of_openfga_reads_its_tools_files_and_speaks_its_language() {
    let desk = Desk::new();
    desk.done("k", "store create guilds --language openfga").await;
    let at = async |line: &str| desk.run("k", &format!("{line} --store guilds")).await;
    assert_eq!(at(&format!("schema write {}", desk.file("m.fga", MODEL))).await.code, Some(0));
    let table = "user_type,user_id,user_relation,relation,object_type,object_id,condition_name,condition_context\n\
                 user,jo@x.org,,member,guild,a,,\nguild,a#member,,member,guild,b,,\n";
    at(&format!("relationship import {}", desk.file("read.csv", table))).await;
    let allowed = at("permission check guild:b can_post user:jo@x.org").await;
    assert_eq!(allowed.code, Some(0), "{allowed:?}");

    let spaced = desk.file("bad.json", r#"[{"user":"user:ann smith","relation":"member","object":"guild:a"}]"#);
    for (line, expected) in [
        (format!("relationship import {spaced}").as_str(), "has no spaces"),
        ("relationship add club:a#member@user:jo", "type `club` not found"),
        ("relationship add guild:a#lead@user:jo", "relation `lead` not found on type `guild`"),
        ("permission check user:jo member guild:a", "check guild:a member user:jo"),
        ("permission check guild:a can_psot user:jo", "did you mean `can_post`?"),
        ("permission check club:a member user:jo", "the model does not define `club`"),
        (
            "permission lookup-resources guild lead user:jo",
            "has no relation `lead`; check the spelling, or add it to the model",
        ),
        ("relationship add guild:a#can_post@user:jo", "no directly related types"),
    ] {
        let ran = at(line).await;
        assert!(ran.err.contains(expected) && !ran.err.contains("a-z") && !ran.err.contains("definition"), "{ran:?}");
    }
}

#[tokio::test]
async fn a_dry_run_lists_every_fault_and_writes_nothing() {
    let desk = Desk::new();
    let schema = "use expiration\ndefinition user {}\ndefinition doc { relation guest: user with expiration }";
    desk.done("k", &format!("schema write {}", desk.file("s.zed", schema))).await;
    let table = "resource;relation;subject;expires_at\ndoc:1;guest;user:a;31.12.2099\ndoc:2;guest;user:a;31.12.99\n\
                 doc:3;gest;user:a;31.12.2099\ndoc:4;guest;user:a;\ndoc:5;guest;user:a;2001-01-01\n";
    let ran = desk.run("k", &format!("relationship import {} --dry-run", desk.file("guests.csv", table))).await;
    assert!(ran.code == Some(2) && ran.out.starts_with("2 relationships can be imported"), "{ran:?}");
    for expected in [
        "line 3: the year",
        "line 4: relation/permission `gest`",
        "; add an expiration",
        "has 3 faults",
        "doc:5#guest@user:a is in the past",
    ] {
        assert!(ran.err.contains(expected), "{expected}: {ran:?}");
    }
    assert_eq!(desk.run("k", "relationship read --resource-type doc").await.out, "");
}

#[tokio::test]
async fn a_dry_run_reads_a_model_of_openfga() {
    let desk = Desk::new();
    desk.done("k", "store create guilds --language openfga").await;
    desk.done("k", &format!("schema write {} --store guilds", desk.file("m.fga", MODEL))).await;
    let file = desk.file("t.txt", "guild:a#member@user:jo@example.com\nguild:a#can_post@user:jo\n");
    let ran = desk.run("k", &format!("relationship import {file} --dry-run --store guilds")).await;
    assert!(ran.code == Some(2) && ran.out.starts_with("1 relationship can be imported"), "{ran:?}");
    assert!(ran.err.contains("line 2: ") && ran.err.contains("can_post"), "{ran:?}");
}

#[tokio::test]
async fn a_csv_with_emails_and_local_dates_is_imported_with_the_suggested_flags() {
    let desk = Desk::new();
    desk.done("k", &format!("schema write {}", desk.file("s.zed", SCHEMA))).await;
    let table = "resource;relation;subject;expires_at\npage:a=1;viewer;user:jürgen@example.de;01.03.2099\n";
    let import = format!("relationship import {}", desk.file("t.csv", table));
    for (options, expected) in [("", "--dates day-first"), (" --dates day-first", "j=C3=BCrgen=40example=2Ede")] {
        for dry in ["", " --dry-run"] {
            let ran = desk.run("k", &format!("{import}{options}{dry}")).await;
            assert!(ran.code != Some(0) && ran.err.contains(expected), "{options}{dry}: {ran:?}");
        }
    }
    desk.done("k", &format!("{import} --dates day-first --escape --dry-run")).await;
    desk.done("k", &format!("{import} --dates day-first --escape")).await;
    let stored = desk.done("k", "relationship read --resource-type page").await;
    assert_eq!(stored, "page:a=3D1#viewer@user:j=C3=BCrgen=40example=2Ede[expiration:2099-03-01T00:00:00Z]\n");
}

#[tokio::test]
async fn a_misplaced_argument_gets_the_correct_command_as_a_hint() {
    for (line, expected) in [
        ("schema validate s.zed", "'quorate validate'"),
        ("audit search - page:p#viewer@user:ann", "--resource page:p --permission viewer --subject user:ann"),
    ] {
        let ran = run(&line.split(' ').collect::<Vec<_>>(), Duration::from_secs(30)).await;
        assert!(ran.code == Some(2) && ran.err.contains(expected) && ran.out.is_empty(), "{line}: {ran:?}");
    }
}

#[tokio::test]
async fn a_list_goes_on_with_the_cursor_that_it_prints() {
    let desk = Desk::new();
    desk.done("k", &format!("schema write {}", desk.file("s.zed", SCHEMA))).await;
    desk.done("k", "relationship add page:a#viewer@user:ann page:b#viewer@user:ann page:c#viewer@user:ann").await;
    let list = "permission lookup-resources page viewer user:ann --limit 2";
    let first = desk.run("k", list).await;
    let cursor = first.err.trim_end().split_once("--cursor ").expect("it says how to go on").1;
    let second = desk.run("k", &format!("{list} --cursor {cursor}")).await;
    assert_eq!((&*first.out, &*second.out, &*second.err), ("page:a\npage:b\n", "page:c\n", ""));

    let lines = desk.done("k", &format!("{list} --json")).await;
    let line: serde_json::Value = serde_json::from_str(lines.lines().next().expect("a line")).expect("JSON");
    let cursor = line["cursor"].as_str().expect("each result has one");
    assert_eq!(desk.done("k", &format!("{list} --cursor {cursor}")).await, "page:b\npage:c\n");
}

#[tokio::test]
async fn a_backup_for_spicedb_has_a_new_line_before_each_closing_brace() {
    let desk = Desk::new();
    desk.done("here", &format!("schema write {}", desk.file("s.zed", SCHEMA))).await;
    desk.done("here", &format!("migrate to-backup {}", desk.path("way-back"))).await;
    desk.done("there", &format!("migrate from-backup {}", desk.path("way-back"))).await;
    let schema = desk.done("there", "schema read").await;
    assert!(schema.contains("user with expiration\n }"), "{schema}");
}
