//! Tests what programs that were written for SpiceDB or OpenFGA rely on beyond the protocols, and values at their limits.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::serve_testing::Server;
use crate::harness::{Cluster, KEY, Ran, SETTLE_LIMIT, Settings, eventually, exchange, run, skip, within};

const SCHEMA: &str = "
caveat same(account int, owner int) { account == owner }
caveat same_property(subject map<any>, owner int) { subject.account == owner }
definition user {}
definition note { relation reader: user | user with same | user with same_property }";
const PAGE: &str = "http://localhost:3000";

/// A test server in which Ann reads a note, for clients without a key.
struct Fixture(Server);

impl Fixture {
    async fn start() -> Self {
        let fixture = Self(Server::start(&["--gateway-listen", "127.0.0.1:0", "--gateway-allowed-origins", PAGE]));
        fixture.expect("/v1/schema/write", json!({ "schema": SCHEMA }), 200, "").await;
        assert_eq!(fixture.run("relationship touch note:a#reader@user:ann").await.code, Some(0));
        fixture
    }

    fn gateway(&self) -> &str {
        self.0.gateway.as_deref().expect("it was asked for")
    }

    /// Sends a POST, or a GET if the body is null.
    async fn send(&self, path: &str, headers: &str, body: &Value) -> (u16, String) {
        let (verb, body) = if body.is_null() { ("GET", String::new()) } else { ("POST", body.to_string()) };
        let head =
            format!("{verb} {path} HTTP/1.1\r\n{headers}\r\nconnection: close\r\ncontent-type: application/json");
        let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let answer = within(path, SETTLE_LIMIT, exchange(self.gateway(), request.as_bytes())).await.unwrap();
        (answer[9..12].parse().expect("a status"), answer)
    }

    async fn expect(&self, path: &str, body: Value, status: u16, words: &str) -> String {
        let (found, answer) = self.send(path, "host: localhost", &body).await;
        assert!(found == status && answer.contains(words), "{path} {:.300}: {answer:.2000}", body.to_string());
        answer
    }

    async fn run(&self, line: &str) -> Ran {
        run(&line.split(' ').chain(["--endpoint", &self.0.address]).collect::<Vec<_>>(), SETTLE_LIMIT).await
    }
}

fn with(mut object: Value, name: &str, value: Value) -> Value {
    object[name] = value;
    object
}

/// A check or a relationship of Ann.
fn ann(resource_type: &str, field: &str, name: &str) -> Value {
    let subject = json!({ "object": { "objectType": "user", "objectId": "ann" } });
    json!({ "resource": { "objectType": resource_type, "objectId": "a" }, field: name, "subject": subject })
}

fn evaluation(note: &str, properties: &Value) -> Value {
    let subject = json!({ "type": "user", "id": "ann", "properties": properties });
    json!({ "subject": subject, "action": { "name": "reader" }, "resource": { "type": "note", "id": note } })
}

#[tokio::test]
async fn programs_need_no_key_but_web_pages_do() {
    let server = Fixture::start().await;
    server.expect("/stores", json!({ "name": "suite" }), 201, "").await;
    for (headers, status, sees_store) in [
        ("host: 127.0.0.1:8080", 200, true),
        ("host: [::1]:8080", 200, true),
        ("host: open_fga:8080", 200, true),
        ("host: host.docker.internal", 200, true),
        ("host: localhost\r\norigin: http://localhost:3000", 200, true),
        ("host: localhost\r\norigin: https://example.com", 401, false),
        ("host: localhost\r\norigin: null", 401, false),
        ("host: localhost.example.com:8080", 401, false),
        ("host: example.com\r\nauthorization: Bearer ", 401, false),
        ("host: example.com\r\nauthorization: Basic YTpi", 401, false),
        ("host: example.com\r\nauthorization: Bearer any", 200, false),
    ] {
        let (found, answer) = server.send("/stores", headers, &Value::Null).await;
        assert_eq!((found, answer.contains("suite")), (status, sees_store), "{headers}: {answer}");
    }
}

#[tokio::test]
async fn a_spare_field_is_ignored_only_where_that_is_harmless() {
    let server = Fixture::start().await;
    let (check, full) = (|| ann("note", "permission", "reader"), || json!({ "fullyConsistent": true }));
    let notes = || json!({ "relationshipFilter": { "resourceType": "note" } });
    for (path, body) in [
        ("permissions/check", with(check(), "consistancy", full())),
        ("permissions/check", with(check(), "fullyConsistent", json!(true))),
        ("permissions/check", with(check(), "consistency", json!({ "context": {} }))),
        ("permissions/checkbulk", json!({ "items": [with(check(), "consistency", full())] })),
        ("relationships/read", with(notes(), "subject", check()["subject"].clone())),
        ("relationships/delete", with(notes(), "context", json!({}))),
        ("relationships/delete", json!({ "relationshipFilter": { "resourceType": "note", "resourceId": "b" } })),
        ("relationships/write", json!({ "context": {} })),
        ("watch", json!({ "context": {}, "optionalUpdateKinds": ["WATCH_KIND_MISSPELLED"] })),
    ] {
        server.expect(&format!("/v1/{path}"), body, 400, "unrecognized").await;
    }
    for (path, body, words) in [
        ("schema/read", json!({ "consistency": full() }), "definition note"),
        ("permissions/checkbulk", json!({ "items": [with(check(), "withTracing", json!(false))] }), "HAS_PERMISSION"),
        ("permissions/expand", with(with(check(), "subject", Value::Null), "context", json!({ "hour": 9 })), "ann"),
        ("relationships/read", with(notes(), "with_tracing", json!(true)), "ann"),
    ] {
        server.expect(&format!("/v1/{path}"), body, 200, words).await;
    }
}

#[tokio::test]
async fn errors_have_the_phrases_of_spicedb_and_quote_little() {
    let server = Fixture::start().await;
    let create = json!({ "operation": "OPERATION_CREATE", "relationship": ann("note", "relation", "reader") });
    let absent = json!({ "operation": "OPERATION_MUST_NOT_MATCH", "filter": { "resourceType": "note" } });
    let long = "x".repeat(20_000);
    for (path, body, status, words) in [
        ("permissions/check", ann("album", "permission", "reader"), 400, "object definition `album` not found"),
        ("permissions/check", ann("note", "permission", "edit"), 400, "`edit` not found under definition `note`"),
        ("permissions/check", ann("no-te", "permission", "edit"), 400, "value does not match regex pattern"),
        ("relationships/write", json!({ "updates": [create] }), 409, "`note:a#reader@user:ann`, as it already existed"),
        ("relationships/write", json!({ "updates": [create, create] }), 400, "found more than one update with"),
        (
            "relationships/write",
            json!({ "updates": [create], "optionalPreconditions": [absent] }),
            400,
            "unable to satisfy write precondition",
        ),
        ("schema/write", json!({ "schema": "definition {" }), 400, "parse error in `schema`, line 1"),
        ("schema/write", json!({ "schema": "definition user {}" }), 400, "cannot delete object definition `note`"),
        ("schema/write", json!({ &long: 1 }), 400, "unrecognized"),
        (
            "schema/permissions/computable",
            json!({ "definitionName": long, "relationName": "reader" }),
            400,
            "not found",
        ),
    ] {
        assert!(server.expect(&format!("/v1/{path}"), body, status, words).await.len() < 2_000, "{words}");
    }
}

#[tokio::test]
async fn an_idle_watch_sends_its_status() {
    let server = Fixture::start().await;
    let mut watch = tokio::net::TcpStream::connect(server.gateway()).await.unwrap();
    watch.write_all(b"POST /v1/watch HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n{}").await.unwrap();
    let mut status = [0; 12];
    within("the status", SETTLE_LIMIT, watch.read_exact(&mut status)).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    server.expect("/v1/watch", json!({ "optionalStartCursor": { "token": "x" } }), 400, "invalid zedtoken").await;
}

#[tokio::test]
async fn authzen_takes_a_large_context_but_not_many_copies_of_it() {
    let server = Fixture::start().await;
    let large = || with(evaluation("a", &json!({})), "context", json!({ "text": "x".repeat(600_000) }));
    server.expect("/access/v1/evaluation", large(), 200, r#""decision":true"#).await;
    let many = with(large(), "evaluations", json!(vec![json!({}); 10_000]));
    server.expect("/access/v1/evaluations", many, 400, "too large together").await;
}

#[tokio::test]
async fn a_long_integer_differs_from_its_neighbour() {
    let server = Fixture::start().await;
    for owner in [(1_i64 << 53) + 1, 1_790_000_000_000_000_001, i64::MIN + 1] {
        let grant = |caveat: &str| format!(r#"note:{caveat}#reader@user:ann[{caveat}:{{"owner":{owner}}}]"#);
        server.run(&format!("relationship touch {} {}", grant("same"), grant("same_property"))).await;
        for account in [owner - 1, owner, owner + 1] {
            let values = json!({ "account": account });
            let ran = server.run(&format!("permission check note:same reader user:ann --context {values}")).await;
            // As a number, 2⁵³ cannot be told from a rounded neighbour.
            if account == 1 << 53 {
                assert!(ran.code == Some(1) && ran.err.contains("may have been rounded"), "{ran:?}");
                continue;
            }
            assert_eq!(ran.code, Some(if account == owner { 0 } else { 3 }), "{account}: {ran:?}");
            let decision = format!(r#""decision":{}"#, account == owner);
            server.expect("/access/v1/evaluation", evaluation("same_property", &values), 200, &decision).await;
        }
    }
}

#[tokio::test]
async fn a_person_whose_id_has_an_equals_sign_is_one_subject() {
    let home = tempfile::tempdir().expect("there is room");
    let file = |name: &str, text: &str| {
        std::fs::write(home.path().join(name), text).expect("writable");
        home.path().join(name).display().to_string()
    };
    let grants = file("grants", "note:a#reader@user:uid=tom@corp\nnote:a#reader@user:YWI=\n");
    let leavers = file("leavers", "user:uid=tom@corp\n");
    for variant in ["minimal", "full"] {
        let server = Fixture(Server::start(&["--gateway-listen", "127.0.0.1:0", "--gateway-id-escaping", variant]));
        server.expect("/v1/schema/write", json!({ "schema": SCHEMA }), 200, "").await;
        let imported = server.run(&format!("relationship import {grants} --escape")).await;
        assert_eq!((imported.code, imported.err.matches("id escaping").count()), (Some(0), 1), "{imported:?}");
        let tom = with(evaluation("a", &json!({})), "subject", json!({ "type": "user", "id": "uid=tom@corp" }));
        let expect = async |is_allowed: bool| {
            server.expect("/access/v1/evaluation", tom.clone(), 200, &format!(r#""decision":{is_allowed}"#)).await;
        };
        expect(variant == "full").await;
        if variant == "full" {
            server.expect("/access/v1/search/subject", tom.clone(), 200, r#""uid=tom@corp""#).await;
        }
        server.run("relationship touch note:a#reader@user:uid=tom=40corp").await;
        expect(true).await;
        server.run(&format!("subject suspend --file {leavers} --escape --reason left")).await;
        expect(false).await;
        server.run("subject resume user:uid=tom=40corp").await;
        expect(true).await;
    }
}

#[tokio::test]
async fn a_store_id_that_could_not_be_listed_is_refused() {
    let server = Fixture::start().await;
    for (start, status) in [("01", 201), ("76", 201), ("7Z", 400), ("00", 400)] {
        let headers = format!("host: localhost\r\nquorate-new-id: {start:0<26}");
        assert_eq!(server.send("/stores", &headers, &json!({ "name": "tenant" })).await.0, status, "{start}");
        server.expect("/stores", Value::Null, 200, "tenant").await;
    }
}

#[tokio::test]
async fn validate_takes_a_file_url() {
    let home = tempfile::tempdir().expect("there is room");
    std::fs::write(home.path().join("a b.zed"), SCHEMA).expect("writable");
    let ran = run(&["validate", &format!("file://{}/a%20b.zed", home.path().display())], SETTLE_LIMIT).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_needs_a_key_which_the_proxy_of_the_manual_adds() {
    let mut cluster = Cluster::form_with(1, Settings { gateway: true, ..Settings::default() }).await;
    let (proxy, gateway) = (cluster.spare_addresses().0, cluster.nodes[0].gateway_address());
    let status = async |address: &str, headers: &str| {
        let request = format!("GET /stores HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n");
        eventually("an answer", SETTLE_LIMIT, async || exchange(address, request.as_bytes()).await).await[9..12]
            .to_owned()
    };
    assert_eq!(status(&gateway, "host: localhost").await, "401");

    let home = tempfile::tempdir().expect("there is room");
    let server = include_str!("../../../docs/examples/add-key.conf").replace("quorate-dev", KEY);
    let server = server.replace("127.0.0.1:8080", &proxy).replace("127.0.0.1:50101", &gateway);
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};")).concat();
    let whole =
        format!("daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{server} }}");
    std::fs::write(home.path().join("nginx.conf"), whole).expect("writable");
    let mut nginx = tokio::process::Command::new("nginx");
    let Ok(_nginx) = nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(home.path()).kill_on_drop(true).spawn()
    else {
        return skip("nginx", "the test of the proxy needs nginx on the PATH");
    };
    for (headers, expected) in
        [("host: localhost", "200"), ("host: example.com", "403"), ("host: localhost\r\norigin: null", "403")]
    {
        assert_eq!(status(&proxy, headers).await, expected, "{headers}");
    }
}

#[tokio::test]
async fn a_flag_of_another_server_gets_a_hint_and_the_short_help_is_short() {
    for (line, hint) in [
        ("serve --grpc-preshared-key=secret", "use '--key'"),
        ("schema read --token secret", "use '--key'"),
        ("serve-testing --http-enabled", "use '--gateway-listen'"),
        ("serve-testing --grpc-preshared-key secret", "any key works"),
        ("run", "serve-testing"),
    ] {
        let ran = run(&Vec::from_iter(line.split(' ')), SETTLE_LIMIT).await;
        assert!(ran.code == Some(2) && ran.err.contains(hint) && !ran.err.contains("similar argument"), "{ran:?}");
    }
    for (flag, has_all) in [("-h", false), ("--help", true)] {
        assert_eq!(run(&["serve", flag], SETTLE_LIMIT).await.out.contains("--heartbeat-ms"), has_all);
    }
}
