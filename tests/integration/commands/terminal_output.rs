//! Tests that control characters in stored data never reach the terminal of an operator who runs a command, and that
//! exports still keep them.

use crate::harness::{Cluster, Ran, SETTLE_LIMIT, Settings, run, run_at};

const SCHEMA: &str = "use attributes
// \u{202e}a comment
caveat same(a string, b string) { a == b }
definition user { attribute team: string }
definition record {
    attribute team: string
    relation reader: user with same
    permission read = same(subject.team, team) + reader
}";
const MODEL: &str = "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n";

async fn done(cluster: &Cluster, args: &[&str]) -> Ran {
    let ran = run_at(cluster, 0, args).await;
    assert_eq!(ran.code, Some(0), "{args:?}: {ran:?}");
    assert_harmless(&ran);
    ran
}

fn assert_harmless(ran: &Ran) {
    let is_harmful = |it: char| (it.is_control() && it != '\n') || it == '\u{202e}';
    assert!(!ran.out.contains(is_harmful) && !ran.err.contains(is_harmful), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_command_prints_a_stored_control_character_and_exports_keep_it() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(directory.path().join(name), text).unwrap();
        directory.path().join(name).display().to_string()
    };
    let log = file("audit.log", "");
    let settings = Settings { flags: vec!["--audit-file".to_owned(), log.clone()], ..Settings::default() };
    let cluster = &Cluster::form_with(1, settings).await;
    let value = r#""a\u009b2J\u202e\u001b\n\u007fb""#;
    let attributes = [
        format!("record:1#team@string:{value}"),
        format!("user:eve#team@string:{value}"),
        format!(r#"record:1#reader@user:ann[same:{{"a":{value},"b":{value}}}]"#),
    ];
    let names =
        ["doc:a\u{202e}b#viewer@user:c\u{202e}", r"doc:a\u005cu202eb#viewer@user:corp\ursula"].map(str::to_owned);
    for (language, schema, relationships) in [("spicedb", SCHEMA, &attributes[..]), ("openfga", MODEL, &names[..])] {
        let copy: &str = &format!("{language}-copy");
        for store in [language, copy] {
            done(cluster, &["store", "create", store, "--language", language]).await;
            done(cluster, &["schema", "write", &file("schema", schema), "--store", store]).await;
        }
        for relationship in relationships {
            done(cluster, &["relationship", "touch", relationship, "--reason", "\u{202e}why", "--store", language])
                .await;
        }
        let export = done(cluster, &["relationship", "read", "--all", "--store", language]).await;
        done(cluster, &["relationship", "import", &file("export.txt", &export.out), "--store", copy]).await;
        let original = done(cluster, &["relationship", "read", "--all", "--json", "--store", language]).await.out;
        assert_eq!(original.lines().count(), relationships.len(), "{original}");
        assert_eq!(done(cluster, &["relationship", "read", "--all", "--json", "--store", copy]).await.out, original);
    }
    let schema = done(cluster, &["schema", "read", "--json", "--store", "spicedb"]).await.json();
    assert!(schema["schema"].as_str().unwrap().contains('\u{202e}'), "{schema}");
    for line in [
        "schema read",
        "relationship log record:1",
        "permission review record:1",
        "permission review record:1 --format csv",
        "permission check record:1 read user:eve --explain",
        "permission check record:1 read user:ann --explain",
    ] {
        for form in [&[][..], &["--json"][..]] {
            let args: Vec<&str> = line.split(' ').chain(["--store", "spicedb"]).chain(form.iter().copied()).collect();
            done(cluster, &args).await;
        }
    }
    for args in [&["audit", "search", &log][..], &["audit", "search", &log, "--json"][..]] {
        let ran = run(args, SETTLE_LIMIT).await;
        assert!(ran.out.contains(r"\u202ewhy"), "{ran:?}");
        assert_harmless(&ran);
    }
}
