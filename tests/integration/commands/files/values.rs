//! Values and names as spreadsheets save them: in imports, in filters, and in lists of subjects.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::{DONE, Directory, LIMIT, USAGE};
use crate::api::serve_testing::Server;
use crate::harness::{Ran, binary, run, within};

const SCHEMA: &str = "use attributes\ndefinition user {\n attribute active: bool\n attribute since: timestamp\n \
                      attribute unit: string\n attribute level: int\n attribute share: double\n relation boss: user\n}";

async fn server_with(schema: &str) -> Server {
    let server = Server::start(&[]);
    server.client("any").write_schema(schema).await.expect("valid");
    server
}

async fn ask(server: &Server, args: &[&str]) -> Ran {
    run(&[args, &["--endpoint", &server.address, "--key", "any"]].concat(), LIMIT).await
}

async fn printed(server: &Server, args: &[&str]) -> String {
    let ran = ask(server, args).await;
    assert_eq!(ran.code, DONE, "{args:?}: {ran:#?}");
    ran.out
}

#[tokio::test]
async fn a_table_has_values_and_names_as_people_type_them() {
    let (server, directory) = (server_with(SCHEMA).await, Directory::new());
    let parts = "resource_type,resource_id,relation,subject_type,subject_id\nuser,a,active,bool,FALSE\n\
                 user,a,active,bool,TRUE\nuser,a,since,timestamp,1964-12-31\nuser,b,since,timestamp,2030-12-31 18:00\n\
                 user,c,since,timestamp,03.04.2030\nuser,a,unit,string,Team#1\nuser,Bo Lee,level,int,03\n";
    let parts = directory.file("parts.csv", parts);
    let refused = ask(&server, &["relationship", "import", &parts, "--dry-run"]).await;
    for expected in ["line 6: ", "can mean two days", "line 8: ", "--escape"] {
        assert!(refused.code == USAGE && refused.err.contains(expected), "{expected}: {refused:#?}");
    }
    printed(&server, &["relationship", "import", &parts, "--escape", "--dates", "day-first"]).await;
    let whole = "resource;relation;subject\nuser:b;unit;string:Sales, North\nuser:a;boss;user:Bo Lee\n";
    printed(&server, &["relationship", "import", &directory.file("whole.csv", whole), "--escape"]).await;
    let expected = r#"user:Bo=20Lee#level@int:3
user:a#active@bool:true
user:a#boss@user:Bo=20Lee
user:a#since@timestamp:"1964-12-31T00:00:00Z"
user:a#unit@string:"Team#1"
user:b#since@timestamp:"2030-12-31T18:00:00Z"
user:b#unit@string:"Sales, North"
user:c#since@timestamp:"2030-04-03T00:00:00Z"
"#;
    assert_eq!(printed(&server, &["relationship", "read", "--all"]).await, expected);
}

#[tokio::test]
async fn every_filter_finds_a_value_in_each_spelling() {
    let server = server_with(SCHEMA).await;
    for (relation, of, spellings) in [
        ("unit", "string", &["R&D", "\"R&D\"", "R=26D"][..]),
        ("unit", "string", &["Sales North"]),
        ("active", "bool", &["TRUE"]),
        ("level", "int", &["-03"]),
        ("share", "double", &["1.50"]),
        ("since", "timestamp", &["2030-12-31", "2030-12-31T01:00:00+01:00"]),
    ] {
        for text in spellings {
            let (subject, stored) = (format!("{of}:{text}"), format!("user:a#{relation}@"));
            let filter = ["--subject-type", of, "--subject-id", text];
            printed(&server, &["relationship", "touch", &format!("{stored}{subject}")]).await;
            for command in [
                &[&["relationship", "read"][..], &filter].concat()[..],
                &["relationship", "log", "--subject", &subject],
            ] {
                assert!(printed(&server, command).await.contains(&stored), "{command:?}");
            }

            let mut watch = tokio::process::Command::from(binary());
            watch.args(["watch", "--existing", "--endpoint", &server.address, "--key", "any"]).args(filter);
            let mut watch = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("it starts");
            let mut lines = BufReader::new(watch.stdout.take().expect("it was piped")).lines();
            while !within("a line", LIMIT, lines.next_line()).await.unwrap().expect(text).contains(&stored) {}

            let deleted = printed(&server, &[&["relationship", "delete", "--yes"][..], &filter].concat()).await;
            assert!(deleted.starts_with("1 relationship deleted"), "{filter:?}: {deleted}");
        }
    }
}

#[tokio::test]
async fn without_attributes_an_id_is_never_taken_for_a_value() {
    let server = server_with("definition int {}\ndefinition doc { relation page: int }").await;
    printed(&server, &["relationship", "touch", "doc:a#page@int:03", "doc:a#page@int:3"]).await;
    printed(&server, &["relationship", "delete", "--yes", "--subject-type", "int", "--subject-id", "03"]).await;
    assert_eq!(printed(&server, &["relationship", "read", "--all"]).await, "doc:a#page@int:3\n");
}

#[tokio::test]
async fn subjects_are_suspended_and_resumed_from_a_file() {
    let (server, directory) = (server_with(SCHEMA).await, Directory::new());
    let rows: String = (0..1_001).map(|number| format!("Leaver {number};user:u{number}@example.com\n")).collect();
    let suspended = async || printed(&server, &["subject", "list", "--json"]).await;

    let damaged = directory.file("damaged.csv", format!("Name;Subject\n{rows}Tom;tom\n"));
    let refused = ask(&server, &["subject", "suspend", "--file", &damaged, "--escape", "--reason", "left"]).await;
    assert!(refused.code == USAGE && refused.err.contains("line 1003: "), "{refused:#?}");
    assert_eq!(suspended().await, "");

    let leavers = directory.file("leavers.csv", format!("\u{feff}Name;Subject\n{rows}"));
    let suspend = ["subject", "suspend", "user:tom", "--file", &leavers, "--escape", "--reason", "left"];
    assert!(printed(&server, &suspend).await.starts_with("1002 subjects are suspended"));
    let listed = suspended().await;
    assert!(listed.lines().count() == 1_002 && listed.contains("user:u1000=40example=2Ecom"));

    let resumed = printed(&server, &["subject", "resume", "--file", &directory.file("listed", listed)]).await;
    assert!(resumed.contains("002 suspensions ended"), "{resumed}");
    assert_eq!(suspended().await, "");
}
