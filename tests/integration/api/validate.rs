//! Tests `quorate validate` on validation files written for SpiceDB, on OpenFGA's models and tests, and on files that
//! are wrong.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use serde_json::json;

use crate::api::serve_testing::Server;
use crate::harness::{Cluster, KEY, Settings, binary, eventually, exchange, run};

/// For all files of a directory, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs SpiceDB's case files: see CONTRIBUTING.md"]
async fn files_of_another_project_hold() {
    let directory = std::env::var_os("QUORATE_CONFORMANCE_DIR")
        .expect("QUORATE_CONFORMANCE_DIR names the directory of the case files");
    let entries = std::fs::read_dir(&directory).expect("the directory is readable");
    let paths = entries.map(|entry| entry.expect("the directory is readable").path().display().to_string());
    let mut files: Vec<String> = paths.filter(|path| path.ends_with(".yaml") || path.ends_with(".yml")).collect();
    files.sort();
    let arguments: Vec<&str> = ["validate"].into_iter().chain(files.iter().map(String::as_str)).collect();
    let ran = run(&arguments, LIMIT).await;
    assert_eq!(ran.code, Some(0), "{ran:#?}");
    assert_eq!(ran.out.lines().filter(|line| line.contains(": ok (")).count(), files.len(), "{}", ran.out);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validate_reports_a_failed_assertion_and_exits_with_an_error() {
    let directory = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("it is writable");
        path.display().to_string()
    };
    let schema = "definition user {}\ndefinition document { relation viewer: user }\n";
    file("schema.zed", schema);
    let rest = "schemaFile: schema.zed\nrelationships: document:1#viewer@user:emil\nassertions:\n  assertTrue:\n";
    let good = file("good.yaml", &format!("{rest}    - document:1#viewer@user:emil\n"));
    let bad = file("bad.yaml", &format!("{rest}    - document:1#viewer@user:eva\n"));
    let ran = run(&["validate", &good, &bad], LIMIT).await;
    assert_eq!(ran.code, Some(1), "{ran:#?}");
    let expected = format!(
        "{good}: ok (1 assertions, 0 expected relations)\n\
         {bad}:5: document:1#viewer@user:eva: expected allowed, found denied\n"
    );
    assert_eq!(ran.out, expected);
    assert_eq!(ran.err, "error: 1 of 2 files failed\n");
    let ran = run(&["validate", "/no/such/file.yaml"], LIMIT).await;
    assert_eq!(ran.code, Some(1), "{ran:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hostile_files_are_refused_in_a_line() {
    let home = tempfile::tempdir().expect("a temporary folder");
    let directory = home.path().join("files");
    std::fs::create_dir(&directory).expect("it is writable");
    std::fs::write(home.path().join("secret"), "s3cret").expect("it is writable");
    let file = |name: &str, text: &str| {
        let path = directory.join(name);
        std::fs::write(&path, text).expect("it is writable");
        path.display().to_string()
    };
    let deep = file("deep.yaml", &"- ".repeat(10_000));
    let device = file("device.yaml", "schemaFile: /dev/zero");
    let above = file("above.yaml", "schemaFile: ../secret");
    let pipe = directory.join("pipe.yaml").display().to_string();
    let made = std::process::Command::new("mkfifo").arg(&pipe).status().expect("mkfifo is everywhere");
    assert!(made.success());
    for (path, expected) in [
        (deep.as_str(), "nested more than"),
        (device.as_str(), "relative to the directory"),
        (above.as_str(), "it is not a schema"),
        (pipe.as_str(), "not a regular file"),
        ("/dev/zero", "not a regular file"),
    ] {
        let ran = run(&["validate", path], Duration::from_secs(20)).await;
        assert_eq!(ran.code, Some(1), "{ran:#?}");
        assert!(ran.out.contains(expected) && !ran.out.contains("s3cret"), "{ran:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schema_file_may_import_others() {
    let directory = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().expect("it is in a directory")).expect("it is writable");
        std::fs::write(&path, text).expect("it is writable");
        path.display().to_string()
    };
    let root = "use import\nimport \"sub/user.zed\"\ndefinition document { relation viewer: user }\n";
    file("schemas/root.zed", root);
    file("schemas/sub/user.zed", "definition user {}\n");
    let rest =
        "relationships: document:1#viewer@user:emil\nassertions:\n  assertTrue:\n    - document:1#viewer@user:emil\n";
    let good = file("good.yaml", &format!("schemaFile: schemas/root.zed\n{rest}"));
    let ran = run(&["validate", &good], LIMIT).await;
    assert_eq!(ran.code, Some(0), "{ran:#?}");
    file("schemas/sub/user.zed", "\ndefinition user { relation friend: absent }\n");
    let ran = run(&["validate", &good], LIMIT).await;
    assert!(ran.code == Some(1) && ran.out.contains("schemas/sub/user.zed:2: schema, column"), "{ran:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schemas_and_directories_are_checked_and_schema_files_may_lie_above() {
    let directory = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().expect("it is in a directory")).expect("it is writable");
        std::fs::write(&path, text).expect("it is writable");
        path.display().to_string()
    };
    // A relation with the name that a validation file begins with, and `all`.
    let schema = "definition user {}\ndefinition group { relation user: user }\ndefinition document {\n  relation schema: \
        group\n  \
                  permission view = schema.all(user)\n}\n";
    let good = file("root.zed", schema);
    let ran = run(&["validate", &good], LIMIT).await;
    assert_eq!((ran.code, ran.out), (Some(0), format!("{good}: ok (3 definitions)\n")));
    let tests = "schemaFile: ../../root.zed\nrelationships: group:g#user@user:ada\nassertions:\n  assertTrue:\n    - \
        group:g#user@user:ada\n";
    file("checks/deep/group.yaml", tests);
    let all = directory.path().display().to_string();
    let ran = run(&["validate", &all, "--json"], LIMIT).await;
    let lines: Vec<serde_json::Value> = ran.out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!((ran.code, lines.len()), (Some(0), 2), "{}", ran.out);
    assert!(lines[0]["assertions"] == 1 && lines[1]["definitions"] == 3 && lines[1]["ok"] == true, "{lines:?}");

    let broken = file("broken.zed", "definition user {}\ndefinition document {\n  relation viewer: usr\n}\n");
    let ran = run(&["validate", &broken], LIMIT).await;
    assert_eq!(ran.code, Some(1), "{ran:#?}");
    assert!(
        ran.out.starts_with(&format!("{broken}:3: schema, column 20: ")) && ran.err.contains("1 of 1 files failed")
    );
    let ran = run(&["validate", "--json", &broken], LIMIT).await;
    assert!(ran.json()["ok"] == false && ran.json()["problems"][0]["line"] == 3, "{ran:#?}");
}

/// A model of several modules, and the tests beside it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn models_of_openfga_are_checked_with_their_tests() {
    let directory = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().expect("it is in a directory")).expect("it is writable");
        std::fs::write(&path, text).expect("it is writable");
        path.display().to_string()
    };
    file("core.fga", "module core\ntype user\ntype org\n  relations\n    define member: [user]\n");
    let wiki = "module wiki\nextend type org\n  relations\n    define writer: [user] or member\n";
    file("parts/wiki.fga", wiki);
    let model = file("fga.mod", "schema: '1.2'\ncontents:\n  - core.fga\n  - parts/wiki.fga\n");
    file("tuples.csv", "user_type,user_id,relation,object_type,object_id\nuser,ada,member,org,one\n");
    let rest = "model_file: fga.mod\ntuple_file: tuples.csv\ntests:\n  - name: writers\n    check:\n      \
                - user: user:ada\n        object: org:one\n        assertions:\n          writer: ";
    let good = file("good.fga.yaml", &format!("{rest}true\n"));
    let ran = run(&["validate", &model, &good], LIMIT).await;
    let expected = format!("{model}: ok (2 definitions)\n{good}: ok (1 tests, 1 checks, 0 lists)\n");
    assert_eq!((ran.code, ran.out), (Some(0), expected), "{}", ran.err);

    let bad = file("bad.fga.yaml", &format!("{rest}false\n"));
    let ran = run(&["validate", &bad, "--json"], LIMIT).await;
    assert_eq!(ran.code, Some(1), "{ran:#?}");
    assert!(ran.out.contains("writers: org:one#writer@user:ada: expected false, found true"), "{ran:#?}");
    let wiki = file("parts/wiki.fga", &wiki.replace("or member", "or members"));
    let ran = run(&["validate", &good], LIMIT).await;
    assert!(ran.code == Some(1) && ran.out.contains(&format!("{wiki}:4: model, column 30: ")), "{ran:#?}");
}

/// Tests lie in a directory of their own, and name what is above it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_model_and_tuples_may_lie_above_their_tests() {
    let home = tempfile::tempdir().expect("a temporary folder");
    std::fs::create_dir(home.path().join("tests")).expect("it is writable");
    let file = |name: &str, text: &str| {
        let path = home.path().join(name);
        std::fs::write(&path, text).expect("it is writable");
        path.display().to_string()
    };
    file("model.fga", "model\n  schema 1.1\ntype user\ntype shop\n  relations\n    define owner: [user]\n");
    file("tuples.yaml", "- {user: user:a, relation: owner, object: shop:s}\n");
    let test = "tests:\n  - check:\n      - {user: user:a, object: shop:s, assertions: {owner: true}}\n";
    let good = file("tests/shop.fga.yaml", &format!("model_file: ../model.fga\ntuple_file: ../tuples.yaml\n{test}"));
    let ran = run(&["validate", &good], LIMIT).await;
    assert_eq!((ran.code, ran.out), (Some(0), format!("{good}: ok (1 tests, 1 checks, 0 lists)\n")));

    std::os::unix::fs::symlink(file("secret.yaml", "s3cret: 1"), home.path().join("tests/link.fga")).expect("linked");
    for (text, expected) in [
        ("model_file: link.fga", "it is not a model"),
        ("model_file: ../model.fga\ntuple_file: ../secret.yaml", "it is not a file of tuples"),
    ] {
        let ran = run(&["validate", &file("tests/other.fga.yaml", text)], LIMIT).await;
        assert!(ran.code == Some(1) && ran.out.contains(expected) && !ran.out.contains("s3cret"), "{ran:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_too_long_is_refused_with_advice() {
    let directory = tempfile::tempdir().expect("a temporary folder");
    let path = directory.path().join("all.yaml");
    std::fs::write(&path, "# a comment that takes room\n".repeat(620_000)).expect("it is writable");
    let ran = run(&["validate", &path.display().to_string()], LIMIT).await;
    assert!(ran.code == Some(1) && ran.out.contains("limit of 16 MiB; keep only the relationships"), "{ran:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn warnings_go_to_standard_error_and_change_no_exit_code() {
    const EXPIRED: &str = "doc:1#viewer@user:a[expiration:2020-01-01T00:00:00Z]";
    let directory = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("it is writable");
        path.display().to_string()
    };
    let schema = "use expiration\ndefinition user {}\ndefinition doc {\n relation parent: doc\n \
                  relation viewer: user with expiration\n permission view = viewer + parent->veiw\n}\n";
    let schema = file("schema.zed", schema);
    let tests = file("tests.yaml", &format!("schemaFile: schema.zed\nrelationships: {EXPIRED}"));
    let list = file("list.txt", &format!("{EXPIRED}\n{}\n", EXPIRED.replace("doc:1", "doc:2")));
    let arrow = format!("warning: {schema}:6: schema, column 29: the arrow from `parent` to `veiw`");
    let past = "the expiration of doc:1#viewer@user:a is in the past (2020-01-01T00:00:00Z)";

    let ran = run(&["validate", &tests], LIMIT).await;
    assert_eq!((ran.code, &ran.out), (Some(0), &format!("{tests}: ok (0 assertions, 0 expected relations)\n")));
    assert!(ran.err.starts_with(&arrow) && ran.err.contains(&format!("warning: {tests}:2: {past}")), "{ran:#?}");
    let ran = run(&["validate", "--json", &tests], LIMIT).await;
    assert!(ran.json()["ok"] == true && ran.json()["warnings"][0]["line"] == 6 && ran.err.is_empty(), "{ran:#?}");

    let server = Server::start(&[]);
    let future = EXPIRED.replace("2020", "2999");
    for (command, expected) in [
        (["schema", "write", schema.as_str()], Some(arrow.as_str())),
        (["relationship", "touch", EXPIRED], Some(past)),
        (["relationship", "import", list.as_str()], Some("the same is true of 1 more")),
        (["relationship", "touch", future.as_str()], None),
    ] {
        let ran = run(&[&command[..], &["--endpoint", server.address.as_str(), "--key", "any"]].concat(), LIMIT).await;
        assert!(ran.code == Some(0) && !ran.out.contains("warning"), "{ran:#?}");
        assert!(expected.map_or(ran.err.is_empty(), |expected| ran.err.contains(expected)), "{ran:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_validates_files_for_any_authenticated_client() {
    let cluster = Cluster::form_with(1, Settings { gateway: true, ..Settings::default() }).await;
    let gateway = cluster.nodes[0].gateway_address();
    let text = "schemaFile: ../s.zed\nassertions:\n  assertTrue: ['user:a#friend@user:b']";
    let schema = "definition user { relation friend: user }";
    let body =
        json!({ "files": [{ "name": "a.yaml", "text": text }, { "name": "s.zed", "text": schema }] }).to_string();
    let ask = async |key: &str| {
        let head = "POST /quorate/v1/validate HTTP/1.1\r\nhost: test\r\nconnection: close";
        let request = format!("{head}\r\n{key}content-length: {}\r\n\r\n{body}", body.len());
        exchange(&gateway, request.as_bytes()).await.expect("it listens")
    };
    assert!(ask("").await.starts_with("HTTP/1.1 401"));
    // On a busy machine, its second may pass.
    let answer = eventually("an answer", LIMIT, async || {
        let answer = ask(&format!("authorization: Bearer {KEY}\r\n")).await;
        if answer.starts_with("HTTP/1.1 200") { Ok(answer) } else { Err(answer) }
    });
    let answer = answer.await;
    for part in [r#""file":"a.yaml""#, r#""line":3"#, "expected allowed, found denied", r#""assertions":1"#] {
        assert!(answer.contains(part), "{part}: {answer}");
    }
}

/// In the store that keeps every version, these relationships would take over 250 MiB.
#[test]
fn many_relationships_take_little_memory() {
    let directory = tempfile::tempdir().expect("a temporary folder");
    let path = directory.path().join("many.yaml");
    let schema = "definition user {}; definition doc { relation viewer: user; permission view = viewer->veiw }";
    let relationships: String = (0..50_000).map(|id| format!("  doc:{id}#viewer@user:{id}\n")).collect();
    std::fs::write(&path, format!("schema: '{schema}'\nrelationships: |-\n{relationships}")).expect("it is writable");
    // The warning shows that the file is done. Then the command waits for its input, and can be measured.
    let mut command = binary();
    command.arg("validate").arg(&path).arg("-").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().expect("the binary under test starts");
    let mut warning = String::new();
    BufReader::new(process.stderr.take().expect("it was piped")).read_line(&mut warning).expect("a pipe can be read");
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id())).expect("it still runs");
    let out = process.wait_with_output().expect("it ends with its input").stdout;
    assert!(warning.starts_with("warning: ") && String::from_utf8_lossy(&out).contains("many.yaml: ok"), "{warning}");
    let peak =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    assert!(peak.expect("Linux tells it") < 150 << 10, "{peak:?} KiB");
}
