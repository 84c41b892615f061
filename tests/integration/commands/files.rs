//! Tests the commands that read files, such as imports and schema writes: which formats are accepted, which files are
//! refused, and how to resume after an error or an interruption.

mod values;

use std::fs;
use std::io::Write as _;
use std::net::TcpListener;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::harness::{Client, Cluster, KEY, Ran, SCHEMA, binary, eventually, filter, fully, run, run_at, run_command};

const DONE: Option<i32> = Some(0);
const FAILED: Option<i32> = Some(1);
const USAGE: Option<i32> = Some(2);
const LIMIT: Duration = Duration::from_secs(60);

struct Directory(TempDir);

impl Directory {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn file(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        let path = self.0.path().join(name);
        fs::write(&path, bytes).unwrap();
        path.display().to_string()
    }
}

async fn documents(client: &Client) -> Vec<String> {
    let (mut texts, _) = client.read(filter("document"), fully()).await.unwrap();
    texts.sort();
    texts
}

/// Gives `input` to a command.
async fn pipe(cluster: &Cluster, args: &[&str], input: &str) -> Ran {
    let directory = Directory::new();
    let file = fs::File::open(directory.file("input", input)).unwrap();
    let mut command = binary();
    command.args(args).args(["--endpoint", &cluster.nodes[0].client_address, "--key", KEY]).stdin(Stdio::from(file));
    run_command(command, LIMIT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schema_is_never_replaced_by_nothing_unless_that_is_asked_for() {
    let cluster = Cluster::form(1).await;
    let directory = Directory::new();
    let write = ["schema", "write", "-"];
    for nothing in ["", "\u{feff}\r\n", "// made by a program that failed\n"] {
        let refused = pipe(&cluster, &write, nothing).await;
        assert_eq!(refused.code, USAGE, "{refused:?}");
        assert!(refused.err.contains("standard input has no definitions"), "{refused:?}");
    }
    assert!(run_at(&cluster, 0, &["schema", "read"]).await.out.contains("definition document"));
    let asked = pipe(&cluster, &["schema", "write", "--allow-empty", "-"], "").await;
    assert_eq!(asked.code, DONE, "{asked:?}");
    assert!(!run_at(&cluster, 0, &["schema", "read"]).await.out.contains("definition"));

    // From PowerShell, where a file that was written by `>` is in UTF-16.
    let text = "\u{feff}definition user {}\r\n\r\ndefinition document {\r\n  relation viewer: user\r\n}\r\n";
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let written = run_at(&cluster, 0, &["schema", "write", &directory.file("schema.zed", wide)]).await;
    assert_eq!(written.code, DONE, "{written:?}");
    assert!(
        run_at(&cluster, 0, &["schema", "read"]).await.out.starts_with("definition user {}\n\ndefinition document")
    );
    let other = directory.file("perms.yaml", "# tests\nschema: |-\n  definition user {}\n");
    let refused = run_at(&cluster, 0, &["schema", "write", &other]).await;
    assert_eq!(refused.code, USAGE, "{refused:?}");
    assert!(refused.err.contains("is a validation file") && refused.err.contains("quorate validate"), "{refused:?}");
    let refused = run_at(&cluster, 0, &["permission", "bulk", &other]).await;
    assert!(refused.code == USAGE && refused.err.contains("not a list of checks"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_output_format_of_relationships_can_be_imported() {
    let cluster = Cluster::form(1).await;
    let client = cluster.client(0);
    let directory = Directory::new();
    let expected = ["document:1#viewer@user:ada", "document:2#owner@user:emil", "document:2#viewer@group:eng#member"];
    let lines = expected.join("\n");
    let import = async |args: &[&str]| run_at(&cluster, 0, &[&["relationship", "import"], args].concat()).await;
    assert_eq!(import(&[&directory.file("list.txt", &lines)]).await.code, DONE);
    let read = ["relationship", "read", "--resource-type", "document", "--consistency", "full"];
    let as_lines = run_at(&cluster, 0, &read).await.out;
    let as_json = run_at(&cluster, 0, &[&read[..], &["--json"]].concat()).await.out;
    let backup = directory.0.path().join("all.zedbackup").display().to_string();
    assert_eq!(run_at(&cluster, 0, &["migrate", "to-backup", &backup]).await.code, DONE);
    let piped = run_at(&cluster, 0, &["migrate", "to-backup", "-"]).await;
    assert!(piped.code == USAGE && piped.err.contains("standard output"), "no file of this name: {piped:?}");
    let table = "Readers;;;;;\nResource Type;Resource ID;Relation;Subject Type;Subject ID;Subject Relation\n\
                 document;1;viewer;user;ada;\ndocument;2;owner;user;emil;\n;;;;;\ndocument;2;viewer;group;eng;member\n";
    let yaml = format!("schema: ''\nrelationships: |-\n  {}\nassertions: {{}}\n", lines.replace('\n', "\n  "));
    for file in [
        directory.file("lines", as_lines),
        directory.file("spaces", lines.replace(['#', '@'], " ").replace("eng member", "eng#member")),
        directory.file("json", as_json),
        directory.file("readers.csv", table),
        directory.file("perms.yaml", yaml),
        directory.file("mac.txt", format!("// readers\r{}", lines.replace('\n', "\r"))),
        backup,
    ] {
        let deleted = run_at(&cluster, 0, &["relationship", "delete", expected[0], expected[1], expected[2]]).await;
        assert_eq!((deleted.code, documents(&client).await.len()), (DONE, 0), "{deleted:?}");
        let ran = import(&[&file]).await;
        assert_eq!(ran.code, DONE, "{file}: {ran:?}");
        assert_eq!(documents(&client).await, expected, "{file}");
    }
    let schema = directory.file("schema.txt", "definition user {}");
    let refused = import(&[&schema]).await;
    assert!(refused.code == USAGE && refused.err.contains("quorate schema write"), "{refused:?}");
    let nothing = import(&[&directory.file("empty", "")]).await;
    assert!(nothing.code == DONE && nothing.err.contains("there are no relationships"), "{nothing:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_names_an_invalid_line_and_keeps_the_lines_before_it_only_if_none_can_restrict() {
    let cluster = Cluster::form(1).await;
    let directory = Directory::new();
    let line = |n: u32| match n {
        1234 => "document:1234#viewer@document:1\n".to_owned(),
        n => format!("document:{n}#viewer@user:ada\n"),
    };
    let file = directory.file("list.txt", (1..=2500).map(line).collect::<String>());
    let import = async |args: &[&str]| run_at(&cluster, 0, &[&["relationship", "import", &file], args].concat()).await;
    let wrong = import(&["--batch", "500", "--in-flight", "1"]).await;
    assert_eq!(wrong.code, FAILED, "{wrong:?}");
    assert!(wrong.err.contains("error: line 1234: subjects of type `document`"), "{wrong:?}");
    assert!(wrong.err.contains("nothing was written") && !wrong.err.contains("--skip"), "{wrong:?}");
    assert_eq!(documents(&cluster.client(0)).await.len(), 0);

    cluster.client(0).write_schema(&SCHEMA.replace(" - banned", "")).await.unwrap();
    let wrong = import(&["--batch", "500", "--in-flight", "1"]).await;
    assert!(wrong.err.contains("error: line 1234: ") && wrong.err.contains("--skip 1233"), "{wrong:?}");
    assert_eq!(documents(&cluster.client(0)).await.len(), 1233);
    assert_eq!(import(&["--skip", "1234"]).await.code, DONE);
    assert_eq!(documents(&cluster.client(0)).await.len(), 2499);
    // Typographic quotation marks, as pasted from a word processor: the error advises typing plain ones.
    let quoted = directory.file("quoted.txt", "document:1#viewer@user:\u{201c}ada\u{201d}\n");
    let quoted = run_at(&cluster, 0, &["relationship", "import", &quoted]).await;
    assert!(
        quoted.err.starts_with("error: line 1: object id") && quoted.err.contains("type a plain one"),
        "{quoted:?}"
    );
    let whole = import(&["--skip", "2500"]).await;
    assert_eq!(whole.code, DONE, "all of it was imported: {whole:?}");
    let longer = import(&["--skip", "2501"]).await;
    assert!(longer.code == USAGE && longer.err.contains("the file has only 2500"), "{longer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_that_is_interrupted_says_how_to_go_on() {
    let cluster = Cluster::form(1).await;
    // Otherwise nothing is written before the input ends.
    cluster.client(0).write_schema(&SCHEMA.replace(" - banned", "")).await.unwrap();
    let mut command = binary();
    command.args(["relationship", "import", "-", "--batch", "10"]);
    command.args(["--endpoint", &cluster.nodes[0].client_address, "--key", KEY]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    // The pipe stays open, so that there is always more to come.
    for n in 0..25 {
        writeln!(input, "document:{n}#viewer@user:ada").unwrap();
    }
    eventually("two batches are in", LIMIT, async || match documents(&cluster.client(0)).await.len() {
        20 => Ok(()),
        other => Err(other),
    })
    .await;
    kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), Signal::SIGINT).unwrap();
    let ended = tokio::task::spawn_blocking(move || child.wait_with_output()).await.unwrap().unwrap();
    let said = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(130), "{said}");
    assert!(said.contains("stopped after 20 relationships were written") && said.contains("--skip 20"), "{said}");
    drop(input);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_is_interrupted_says_how_to_go_on() {
    // This listener accepts connections and never answers, like a node that is still reading its data for the backup.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let directory = Directory::new();
    let mut command = binary();
    command.args(["backup", "create", "--endpoint", &silent.local_addr().unwrap().to_string(), "--key", KEY]);
    command.arg("--to").arg(directory.0.path().join("backups")).stderr(Stdio::piped());
    let child = command.spawn().unwrap();
    let connection = tokio::task::spawn_blocking(move || silent.accept()).await.unwrap().unwrap();
    kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), Signal::SIGINT).unwrap();
    let ended = tokio::task::spawn_blocking(move || child.wait_with_output()).await.unwrap().unwrap();
    let said = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(130), "{said}");
    assert!(said.contains("stopped before anything was fetched") && said.contains("repeat the command"), "{said}");
    drop(connection);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn options_of_the_connection_may_stand_before_the_command() {
    let cluster = Cluster::form(1).await;
    let address = cluster.nodes[0].client_address.as_str();
    let read = run(&["--endpoint", address, "--key", KEY, "--json", "schema", "read"], LIMIT).await;
    assert!(read.code == DONE && read.json()["schema"].is_string(), "{read:?}");
}
