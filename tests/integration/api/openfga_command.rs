//! Tests the `quorate` command on a store with OpenFGA models: writing models and tuples from OpenFGA's file formats,
//! and reading them back.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use crate::api::serve_testing::Server;
use crate::harness::{Ran, run};

const SOON: Duration = Duration::from_secs(30);

const MODEL: &str = "model
  schema 1.1

type user

type group
  relations
    define member: [user]

type doc
  relations
    define owner: [user]
    define viewer: [user, group#member, user with near] or owner

condition near(distance: int) {
  distance < 10
}";

struct Shell {
    server: Server,
    directory: tempfile::TempDir,
}

impl Shell {
    /// A server with a store for models.
    async fn new() -> Self {
        let shell = Self { server: Server::start(&[]), directory: tempfile::tempdir().expect("a directory") };
        shell.done(&["store", "create", "wiki", "--language", "openfga"]).await;
        shell
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.directory.path().join(name);
        fs::write(&path, text).expect("writable");
        path.to_string_lossy().into_owned()
    }

    async fn run(&self, args: &[&str]) -> Ran {
        run(&[args, &["--endpoint", &self.server.address, "--key", "any"]].concat(), SOON).await
    }

    async fn done(&self, args: &[&str]) -> String {
        let ran = self.run(args).await;
        assert_eq!(ran.code, Some(0), "{args:?}: {ran:?}");
        ran.out
    }

    /// The same in the store.
    async fn there(&self, args: &[&str]) -> String {
        self.done(&[args, &["--store", "wiki"]].concat()).await
    }

    async fn told(&self, args: &[&str]) -> Value {
        let out = self.there(&[args, &["--json"]].concat()).await;
        serde_json::from_str(out.lines().next().unwrap_or_default()).expect("a document")
    }
}

#[tokio::test]
async fn models_are_written_from_files_read_compared_and_tried() {
    let shell = Shell::new().await;
    let model = shell.file("model.fga", MODEL);
    let first = shell.told(&["schema", "write", &model, "--idempotency-key", "k"]).await;
    assert_eq!(first["model"].as_str().map(str::len), Some(26), "{first}");
    assert_eq!(shell.told(&["schema", "write", &model, "--idempotency-key", "k"]).await, first, "it took effect once");
    assert_eq!(shell.there(&["schema", "read"]).await.trim_end(), MODEL);

    shell.file("core.fga", "module core\ntype user\n");
    shell.file("wiki.fga", "module wiki\ntype doc\n  relations\n    define owner: [user]\n");
    let modules = shell.file("fga.mod", "schema: '1.2'\ncontents: [core.fga, wiki.fga]\n");
    shell.there(&["relationship", "touch", "doc:1#viewer@group:eng#member"]).await;
    let plan = shell.there(&["schema", "diff", &modules]).await;
    assert!(plan.contains("without effect: ") && plan.contains("doc:1#viewer@group:eng#member"), "{plan}");
    let dry = shell.told(&["schema", "write", "--dry-run", &modules]).await;
    assert_eq!((&dry["obstacles"], dry["without_effect"].as_array().map(Vec::is_empty)), (&json!([]), Some(false)));
    let kept = shell.told(&["schema", "write", "--candidate", &modules]).await;
    let shown = shell.there(&["schema", "show", kept["version"].as_str().expect("it has one")]).await;
    assert!(shown.starts_with("model\n  schema 1.2"), "{shown}");
    let versions = shell.there(&["schema", "versions"]).await;
    assert!(versions.contains("candidate") && versions.contains(first["model"].as_str().expect("an id")), "{versions}");
    let second = shell.told(&["schema", "write", &modules]).await;
    assert!(second["model"] != first["model"] && second["model"].is_string(), "{second}");

    let json = r#"{"schema_version":"1.1","type_definitions":[{"type":"user"}]}"#;
    shell.there(&["schema", "write", &shell.file("model.json", json)]).await;
    assert_eq!(shell.there(&["schema", "read"]).await, "model\n  schema 1.1\n\ntype user\n");
}

/// The message must name the place of the error.
#[tokio::test]
async fn a_fault_has_a_file_a_line_and_a_column_and_the_other_language_is_named() {
    let shell = Shell::new().await;
    let wrong = shell.file("wrong.fga", &MODEL.replace("or owner", "or author"));
    let refused = shell.run(&["schema", "write", &wrong, "--store", "wiki"]).await;
    let place = format!("{wrong}:13: model, column ");
    assert!(refused.code == Some(1) && refused.err.contains(&place), "{refused:?}");
    let schema = shell.file("schema.zed", "definition user {}");
    let model = shell.file("model.fga", MODEL);
    for (file, store, expected) in
        [(&schema, "wiki", "this is a schema in SpiceDB's language"), (&model, "default", "this is an OpenFGA model")]
    {
        let refused = shell.run(&["schema", "write", file, "--store", store]).await;
        assert!(refused.code == Some(1) && refused.err.contains(expected), "{refused:?}");
    }
}

#[tokio::test]
async fn relationships_come_from_the_files_of_openfgas_tools_with_their_names() {
    let shell = Shell::new().await;
    shell.there(&["schema", "write", &shell.file("model.fga", MODEL)]).await;
    for (name, text) in [
        ("tuples.csv", "user_type,user_id,relation,object_type,object_id\nuser,anne@example.org,owner,doc,a@b.org\n"),
        ("tuples.json", r#"[{"user":"user:bob@example.org","relation":"owner","object":"doc:1"}]"#),
        (
            "tuples.yaml",
            "- user: user:carl@example.org\n  relation: viewer\n  object: doc:1\n  condition:\n    name: near\n",
        ),
    ] {
        shell.there(&["relationship", "import", &shell.file(name, text)]).await;
    }
    let read = shell.there(&["relationship", "read", "--resource-type", "doc"]).await;
    let lines = [
        "doc:1#owner@user:bob@example.org",
        "doc:1#viewer@user:carl@example.org[near]",
        "doc:a@b.org#owner@user:anne@example.org",
    ];
    let mut found: Vec<&str> = read.lines().collect();
    found.sort_unstable();
    assert_eq!(found, lines);
    shell.there(&["relationship", "import", &shell.file("copy.txt", &read)]).await;
    assert_eq!(shell.there(&["relationship", "read", "--resource-type", "doc"]).await, read);
    shell.there(&["permission", "check", "doc:a@b.org", "viewer", "user:anne@example.org"]).await;
    let context = [r#"{"distance": 3}"#, r#"{"distance": 30}"#];
    let near = async |context: &str| {
        let check = ["permission", "check", "doc:1", "viewer", "user:carl@example.org", "--context", context];
        shell.run(&[&check[..], &["--store", "wiki"]].concat()).await.code
    };
    assert_eq!((near(context[0]).await, near(context[1]).await), (Some(0), Some(3)));
}

/// Both are printed as `doc:1#viewer@user:a[near]`.
#[tokio::test]
async fn a_deletion_distinguishes_a_condition_from_an_id_with_brackets() {
    let shell = Shell::new().await;
    shell.there(&["schema", "write", &shell.file("model.fga", MODEL)]).await;
    let text = "doc:1#viewer@user:a[near]";
    let delete = async || shell.told(&["relationship", "delete", text]).await["deleted"].clone();
    let tuple = |user: &str| json!([{ "user": user, "relation": "viewer", "object": "doc:1" }]).to_string();
    for user in ["user:a", "user:a[near]"] {
        shell.there(&["relationship", "import", &shell.file("tuples.json", &tuple(user))]).await;
    }
    assert_eq!((delete().await, delete().await), (json!(1), json!(0)));
    let read = async || shell.there(&["relationship", "read", "--resource-type", "doc"]).await;
    assert_eq!(read().await, "doc:1#viewer@user:a\n");
    shell.there(&["relationship", "delete", text, "doc:1#viewer@user:b"]).await;
    assert_eq!(read().await, "doc:1#viewer@user:a\n");
    shell.there(&["relationship", "touch", text]).await;
    assert_eq!((delete().await, read().await), (json!(1), String::new()));
    shell.there(&["relationship", "touch", text]).await;
    for _ in 0..2 {
        // Under the same key, another deletion would be refused.
        shell.there(&["relationship", "delete", text, "--idempotency-key", "k"]).await;
    }
    assert_eq!(read().await, "");
}
