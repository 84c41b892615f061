//! Tests `quorate serve-testing`, the server for the test suites of applications, in which each API key has its own
//! store.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use tonic::Code;

use crate::harness::wire::authzed::{ReadSchemaRequest, WatchRequest};
use crate::harness::{
    Client, Fault, binary, delete, eventually, exactly, exchange, fully, reason_of, relationship_text, run,
    run_command, touch, within,
};

/// Nothing here takes long, except on a machine that is busy with other tests.
const SOON: Duration = Duration::from_secs(20);
const SCHEMA: &str = "definition user {}\ndefinition note { relation reader: user\n permission read = reader }";

/// A running server, and where it says that it listens.
pub(crate) struct Server {
    process: Child,
    pub(crate) address: String,
    pub(crate) gateway: Option<String>,
    /// The id of the first store that was loaded for an OpenFGA model.
    store: Option<String>,
}

impl Server {
    pub(crate) fn start(more: &[&str]) -> Self {
        let mut command = binary();
        command.args(["serve-testing", "--client-listen", "127.0.0.1:0"]).args(more);
        let mut process = command.stdout(Stdio::piped()).spawn().expect("the binary under test starts");
        let mut line = String::new();
        let mut output = BufReader::new(process.stdout.take().expect("it was piped"));
        output.read_line(&mut line).expect("a pipe can be read");
        let field = |name: &str| line.split_whitespace().find_map(|word| word.strip_prefix(name)).map(str::to_owned);
        assert!(line.starts_with("ready "), "{line:?}");
        Self {
            process,
            address: field("client=").expect("it says where"),
            gateway: field("gateway="),
            store: field("store="),
        }
    }

    pub(crate) fn client(&self, key: &str) -> Client {
        Client::with_key(&self.address, Some(key))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Both fail only when it is gone already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn each_key_has_a_store_of_its_own_that_is_empty_at_first() {
    let server = Server::start(&[]);
    let ann = server.client("ann's");
    let ben = server.client("ben's");
    let empty = ben.schemas.clone().read_schema(ReadSchemaRequest {}).await.expect_err("nobody wrote one");
    assert_eq!(empty.code(), Code::NotFound);
    ann.write_schema(SCHEMA).await.unwrap();
    let written = ann.write([touch("note:a#reader@user:ann")]).await.unwrap();
    assert!(ann.check("note:a#read@user:ann", fully()).await.unwrap().allowed);
    assert!(server.client("ann's").check("note:a#read@user:ann", None).await.unwrap().allowed, "by its key alone");

    let empty = ben.schemas.clone().read_schema(ReadSchemaRequest {}).await.expect_err("still nobody wrote one");
    assert_eq!(empty.code(), Code::NotFound);
    ben.write_schema(SCHEMA).await.unwrap();
    assert!(!ben.check("note:a#read@user:ann", fully()).await.unwrap().allowed);
    // A zookie of one store means nothing in another, as between clusters.
    let foreign = ben.check("note:a#read@user:ann", exactly(&written)).await.expect_err("not its own");
    assert_eq!(reason_of(&foreign).as_deref(), Some("FOREIGN_ZOOKIE"));

    let nobody = Client::with_key(&server.address, None);
    nobody.write_schema(SCHEMA).await.expect("no key is one more key");
    assert!(!nobody.check("note:a#read@user:ann", fully()).await.unwrap().allowed);
}

#[tokio::test]
async fn a_watch_streams_only_the_changes_of_its_own_store() {
    let server = Server::start(&[]);
    let ann = server.client("a");
    let ben = server.client("b");
    ben.write_schema(SCHEMA).await.unwrap();
    let start = ann.write_schema(SCHEMA).await.unwrap();
    let request = WatchRequest { optional_start_cursor: Some(start), ..Default::default() };
    let mut told = ann.watches.clone().watch(request).await.unwrap().into_inner();
    ben.write([touch("note:b#reader@user:ben")]).await.unwrap();
    ann.write([touch("note:a#reader@user:ann")]).await.unwrap();
    let first = within("a change", SOON, told.message()).await.unwrap().expect("it goes on");
    let relationship = first.updates[0].relationship.clone().expect("an update has one");
    assert_eq!(relationship_text(&relationship), "note:a#reader@user:ann");
}

#[tokio::test]
async fn the_least_recently_used_store_is_evicted() {
    let server = Server::start(&["--stores", "20"]);
    for number in 0..=20 {
        server.client(&format!("key-{number}")).write_schema(SCHEMA).await.unwrap();
    }
    let first = server.client("key-0");
    let dropped = first.write([touch("note:a#reader@user:ann")]).await.expect_err("its store made room");
    assert!(dropped.code() == Code::FailedPrecondition && dropped.message().contains("--stores"), "{dropped:?}");
    first.write_schema(SCHEMA).await.expect("and it may begin anew");
    server.client("key-20").write([touch("note:a#reader@user:ann")]).await.expect("this one is still there");
}

#[tokio::test]
async fn the_server_serves_json_and_status_and_stops_despite_an_open_watch() {
    const PAGE: &str = "https://app.example.com";
    let mut server = Server::start(&["--gateway-listen", "127.0.0.1:0", "--gateway-allowed-origins", PAGE]);
    let gateway = server.gateway.clone().expect("it was asked for");
    let mut command = binary();
    command.args(["cluster", "status", "--endpoint", &server.address, "--key", "any"]);
    let status = run_command(command, SOON).await;
    assert!(status.code == Some(0) && status.out.contains("leader"), "{status:?}");
    let body = format!("{{\"schema\":{SCHEMA:?}}}");
    let head = "POST /v1/schema/write HTTP/1.1\r\nhost: test\r\nconnection: close\r\nauthorization: Bearer any";
    let request = format!("{head}\r\norigin: {PAGE}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let answer = within("an answer in JSON", SOON, exchange(&gateway, request.as_bytes())).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert!(answer.to_ascii_lowercase().contains(&format!("access-control-allow-origin: {PAGE}")), "{answer}");
    let read = server.client("any").schemas.clone().read_schema(ReadSchemaRequest {}).await.unwrap().into_inner();
    assert!(read.schema_text.contains("note"));

    // An open watch must not delay the end.
    let open = server.client("any").watches.clone().watch(WatchRequest::default()).await.unwrap();
    let asked = Instant::now();
    Fault::Interrupt.inflict(server.process.id());
    let ended = eventually("it stops", SOON, async || {
        server.process.try_wait().expect("a child can be asked").ok_or("it still runs")
    });
    assert_eq!(ended.await.code(), Some(0));
    assert!(asked.elapsed() < Duration::from_secs(4), "it did not wait for the watch: {:?}", asked.elapsed());
    drop(open);
}

#[tokio::test]
async fn each_key_begins_with_its_own_copy_of_the_loaded_files() {
    let directory = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("it is writable");
        path.display().to_string()
    };
    let data = file("data.yaml", &format!("schema: {SCHEMA:?}\nrelationships: |-\n  note:a#reader@user:ann\n"));
    let more = file("more.txt", &(0..250).map(|id| format!("note:{id}#reader@user:ben\n")).collect::<String>());
    let model = "model\n  schema 1.1\ntype user\ntype shop\n  relations\n    define owner: [user]\n";
    let tuples = "tuples: [{user: 'user:ann@example.org', relation: owner, object: 'shop:s'}]";
    let shop = file("shop.fga.yaml", &format!("model: {model:?}\n{tuples}\n"));
    let server = Server::start(&["--load-configs", &format!("{data},{more}"), "--load-configs", &shop]);

    let first = server.client("first");
    for query in ["note:a#read@user:ann", "note:0#read@user:ben", "note:249#read@user:ben"] {
        assert!(first.check(query, fully()).await.unwrap().allowed, "{query}");
    }
    first.write([delete("note:a#reader@user:ann"), touch("note:b#reader@user:ann")]).await.unwrap();
    assert!(!first.check("note:a#read@user:ann", fully()).await.unwrap().allowed);
    let second = server.client("second");
    assert!(second.check("note:a#read@user:ann", fully()).await.unwrap().allowed, "it has a copy of its own");
    assert!(!second.check("note:b#read@user:ann", fully()).await.unwrap().allowed);

    for (key, store) in [("first", "shop"), ("third", server.store.as_deref().expect("it names the store"))] {
        let check = ["permission", "check", "shop:s", "owner", "user:ann@example.org", "--store", store];
        let ran = run(&[&check[..], &["--endpoint", server.address.as_str(), "--key", key]].concat(), SOON).await;
        assert_eq!(ran.code, Some(0), "{ran:#?}");
    }

    let wrong = file("wrong.txt", "note:a#reader@user:ann\nnote:a#writer@user:ann\n");
    let files = format!("{data},{wrong}");
    let ran = run(&["serve-testing", "--client-listen", "127.0.0.1:0", "--load-configs", &files], SOON).await;
    assert!(ran.code == Some(2) && ran.out.is_empty() && ran.err.contains(&format!("{wrong}:2: ")), "{ran:#?}");
}

#[tokio::test]
async fn files_fill_the_stores_that_they_are_given_for() {
    let directory = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("it is writable");
        path.display().to_string()
    };
    let schema = file("stage=test.zed", SCHEMA);
    let readers = file("readers.txt", "note:a#reader@user:ann");
    let model = "model\n  schema 1.1\ntype user\ntype note\n  relations\n    define read: [user]\n";
    let shop = file(
        "a.fga.yaml",
        &format!("model: {model:?}\ntuples: [{{user: 'user:ann', relation: read, object: 'note:a'}}]"),
    );
    let files = format!("{schema},default={schema},acme={schema},globex={schema},acme={readers},shop={shop}");
    let server = Server::start(&["--load-configs", &files]);
    for (store, code) in [("acme", 0), ("shop", 0), ("globex", 3), ("default", 3)] {
        let check = ["permission", "check", "note:a", "read", "user:ann", "--store", store];
        let ran = run(&[&check[..], &["--endpoint", server.address.as_str(), "--key", store]].concat(), SOON).await;
        assert_eq!(ran.code, Some(code), "{store}: {ran:#?}");
    }
    for (files, expected) in [
        (format!("{schema},acme={readers}"), "there is no schema"),
        (format!("Acme={schema}"), "a store's name is"),
        (format!("acme={schema},acme={shop}"), "takes only one file"),
        (format!("default={shop}"), "takes no OpenFGA model"),
    ] {
        let ran = run(&["serve-testing", "--client-listen", "127.0.0.1:0", "--load-configs", &files], SOON).await;
        assert!(ran.code == Some(2) && ran.err.contains(expected), "{ran:#?}");
    }
}
