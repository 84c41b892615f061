//! Tests the SCIM connector with a simulated identity provider. A leaver (a deactivated or deleted user) is denied by
//! the time the provider's request is answered. No request fails while one connector takes over from another. A
//! restored cluster reports the provider's data as incomplete until an operator confirms that it was sent again.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::stop;
use crate::edges::process::Edge;
use crate::harness::{
    Authority, Cluster, Fault, KEY, Ran, SETTLE_LIMIT, binary, eventually, exchange, exchange_over_tls, filter, fully,
    run, run_at, send_over_tls, touch, within,
};

mod interruptions;
mod large;
mod standby;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";
const MAPPING: &str = r#"
source = "idp"

[scim]
listen = "127.0.0.1:0"
certificate = "scim.pem"
key = "scim.key"
token_file = "scim.token"
suspend = "user:{externalId}"

[tables.members]
relationships = ["group:{id -> groups.displayName|lower|escape}#member@user:{externalId}"]
"#;

/// The files of the connectors, and the provider's side of the calls.
struct Provider {
    home: TempDir,
    authority: Authority,
    /// Further flags for the next connectors.
    flags: Vec<String>,
}

/// A running connector.
struct Connector {
    process: Child,
    address: String,
}

impl Provider {
    fn new() -> Self {
        let home = TempDir::new().expect("there is room");
        let provider = Self { home, authority: Authority::new(), flags: Vec::new() };
        provider.authority.issue(provider.home.path(), "scim");
        std::fs::write(provider.path("scim.token"), format!("{TOKEN}\r\n")).expect("writable");
        std::fs::write(provider.path("idp.toml"), MAPPING).expect("writable");
        provider
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    async fn connector(&self, cluster: &Cluster, name: &str) -> Connector {
        self.connector_with(cluster, name, None).await
    }

    /// A connector that may have a deliberate bug.
    async fn connector_with(&self, cluster: &Cluster, name: &str, mutant: Option<&str>) -> Connector {
        self.connector_at(&cluster.nodes[0].client_address, name, "3s", mutant).await
    }

    async fn connector_at(&self, endpoint: &str, name: &str, takeover: &str, mutant: Option<&str>) -> Connector {
        let mut command = binary();
        command.envs(mutant.map(|mutant| ("QUORATE_MUTANT", mutant)));
        command
            .args(["connect", "run", "--name", name, "--takeover", takeover, "--key", KEY])
            .arg(self.path("idp.toml"));
        command.args(["--endpoint", endpoint]).args(&self.flags).stdin(Stdio::null());
        command.stderr(std::fs::File::create(self.path(name)).expect("writable"));
        let process = Command::from(command).kill_on_drop(true).spawn().expect("the binary starts");
        let address = eventually("the connector listens", SETTLE_LIMIT, async || {
            let log = std::fs::read_to_string(self.path(name)).unwrap_or_default();
            let address =
                log.lines().find_map(|line| line.strip_prefix("SCIM is served at https://")?.strip_suffix("/scim/v2"));
            address.map(str::to_owned).ok_or_else(|| log.clone())
        });
        Connector { process, address: address.await }
    }

    async fn call_with(&self, token: &str, to: &Connector, line: &str, body: &Value) -> (u16, Value) {
        within(line, 3 * SETTLE_LIMIT, async { self.send(token, to, line, body).await.await }).await
    }

    /// Sends a request, and returns the future of its status and body.
    async fn send(&self, token: &str, to: &Connector, line: &str, body: &Value) -> BoxFuture<'static, (u16, Value)> {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let body = body.to_string();
        // In this version, a response ends with its connection, and is not in chunks.
        let request = format!(
            "{method} /scim/v2{path} HTTP/1.0\r\nauthorization: Bearer {token}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let response = send_over_tls(&to.address, &self.authority, request.as_bytes()).await;
        Box::pin(async move {
            let response = response.await;
            let (head, body) = response.split_once("\r\n\r\n").expect("a response");
            (head[9..12].parse().expect("a status"), serde_json::from_str(body).unwrap_or_default())
        })
    }

    /// A call that must succeed.
    async fn call(&self, to: &Connector, line: &str, body: Value) -> Value {
        let (status, answer) = self.call_with(TOKEN, to, line, &body).await;
        assert!((200..300).contains(&status), "{line}: {status} {answer}");
        answer
    }

    /// Creates a user, and returns its id.
    async fn user(&self, to: &Connector, name: &str) -> String {
        self.call(to, "POST /Users", new_user(name)).await["id"].as_str().expect("an id").to_owned()
    }

    async fn group(&self, to: &Connector, name: &str, members: &[&String]) -> String {
        let members: Vec<Value> = members.iter().map(|id| json!({ "value": id })).collect();
        let group = self.call(to, "POST /Groups", json!({ "displayName": name, "members": members })).await;
        group["id"].as_str().expect("an id").to_owned()
    }

    async fn activate(&self, to: &Connector, id: &str, active: &str) {
        let operations = json!({ "Operations": [{ "op": "Replace", "path": "active", "value": active }] });
        self.call(to, &format!("PATCH /Users/{id}"), operations).await;
    }
}

fn new_user(name: &str) -> Value {
    json!({ "userName": format!("{name}@example.com"), "externalId": name, "active": true })
}

async fn members(cluster: &Cluster) -> Vec<String> {
    let read =
        eventually("the node answers", SETTLE_LIMIT, async || cluster.client(0).read(filter("group"), fully()).await);
    let mut found = read.await.0;
    found.sort();
    found
}

async fn command(cluster: &Cluster, line: &str) -> Ran {
    let ran = run_at(cluster, 0, &line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran
}

/// Waits until `sources list` has this text.
async fn listed(cluster: &Cluster, text: &str) {
    eventually(text, SETTLE_LIMIT, async || {
        let ran = run_at(cluster, 0, &["connect", "sources", "list"]).await;
        if ran.out.contains(text) { Ok(()) } else { Err(ran) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaver_passes_no_gate_once_the_provider_has_its_answer() {
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let checked = command(&cluster, &format!("connect check {}", provider.path("idp.toml").display())).await;
    assert!(checked.out.contains("Okta: group:sample=20team#member@user:00u"), "{checked:?}");
    let grants = ["document:plan#viewer@group:eng#member", "document:plan#viewer@user:eve"];
    cluster.client(0).write(grants.map(touch)).await.expect("valid");
    let edge = Edge::start(&cluster).await;
    let mut idp = provider.connector(&cluster, "one").await;
    assert_eq!(provider.call_with("wrong", &idp, "GET /Users", &Value::Null).await.0, 401);
    let tom = provider.user(&idp, "tom").await;
    let eve = provider.user(&idp, "eve").await;
    provider.group(&idp, "Eng", &[&tom]).await;
    let gates = async || [edge.gate("tom").await, edge.gate("eve").await];
    for _ in 0..2 {
        provider.activate(&idp, &tom, "True").await;
        assert_eq!(gates().await, [200, 200]);
        provider.activate(&idp, &tom, "False").await;
        assert_eq!((gates().await, members(&cluster).await), ([403, 200], vec![]));
    }

    // Her right is not of this source. An incident's suspension outlasts that of the provider.
    provider.activate(&idp, &eve, "False").await;
    assert_eq!(edge.gate("eve").await, 403);
    command(&cluster, "subject suspend user:eve --reason stolen").await;
    provider.activate(&idp, &eve, "True").await;
    assert_eq!(edge.gate("eve").await, 403);
    command(&cluster, "subject resume user:eve --await-enforced").await;
    assert_eq!(edge.gate("eve").await, 200);
    provider.call(&idp, &format!("DELETE /Users/{eve}"), Value::Null).await;
    assert_eq!(edge.gate("eve").await, 403);

    // An active user overrules a deleted user with the other spelling of the id.
    provider.user(&idp, "YWI=").await;
    let twin = provider.user(&idp, "YWI=3D").await;
    provider.call(&idp, &format!("DELETE /Users/{twin}"), Value::Null).await;
    cluster.client(0).write([touch("document:plan#viewer@user:YWI=")]).await.expect("valid");
    eventually("the active user is resumed", SETTLE_LIMIT, async || {
        let check = ["permission", "check", "document:plan", "viewer", "user:YWI=", "--consistency", "full"];
        let ran = run_at(&cluster, 0, &check).await;
        if ran.out.starts_with("allowed") { Ok(()) } else { Err(ran) }
    })
    .await;

    let (status, _) = provider.call_with(TOKEN, &idp, "POST /Users", &json!({ "userName": "TOM@example.com" })).await;
    assert_eq!(status, 409);
    listed(&cluster, "POST /Users: 409").await;
    listed(&cluster, "refused a wrong token").await;
    stop(&mut idp.process).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_while_one_connector_takes_over_from_another() {
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let first = provider.connector(&cluster, "first").await;
    let ada = provider.user(&first, "ada").await;
    let mut second = provider.connector(&cluster, "second").await;
    let bob = provider.user(&second, "bob").await;
    provider.group(&second, "red", &[&ada, &bob]).await;

    Fault::Pause.inflict(first.process.id().expect("it runs"));
    provider.activate(&second, &ada, "False").await;
    assert_eq!(members(&cluster).await, ["group:red#member@user:bob"]);
    // What it has in memory is old, and says that there is nothing to change.
    Fault::Resume.inflict(first.process.id().expect("it runs"));
    provider.activate(&first, &ada, "True").await;
    assert_eq!(members(&cluster).await.len(), 2);

    second.process.kill().await.expect("it runs");
    provider.call(&first, &format!("DELETE /Users/{bob}"), Value::Null).await;
    assert_eq!(members(&cluster).await, ["group:red#member@user:ada"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restore_a_confirmation_removes_rows_that_the_provider_did_not_resend() {
    let mut cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let is_incomplete = async |cluster: &Cluster| {
        let ran = run_at(cluster, 0, &["cluster", "status", "--check", "--json"]).await;
        ran.out.contains("SOURCE_INCOMPLETE")
    };
    let mut idp = provider.connector(&cluster, "first").await;
    let ids = [provider.user(&idp, "ada").await, provider.user(&idp, "bob").await, provider.user(&idp, "eve").await];
    let red = provider.group(&idp, "red", &ids.each_ref()).await;
    listed(&cluster, "Restart provisioning").await;
    assert!(is_incomplete(&cluster).await);
    command(&cluster, "connect sources confirm idp").await;
    listed(&cluster, "following").await;
    assert!(!is_incomplete(&cluster).await);
    stop(&mut idp.process).await;

    // Another mapping needs nothing from the provider.
    std::fs::write(provider.path("idp.toml"), MAPPING.replace("|escape}", "|escape}s")).expect("writable");
    let mut idp = provider.connector(&cluster, "second").await;
    provider.call(&idp, "GET /Users", Value::Null).await;
    assert_eq!(members(&cluster).await, ["ada", "bob", "eve"].map(|name| format!("group:reds#member@user:{name}")));
    assert!(!is_incomplete(&cluster).await);
    let backups = provider.path("backups").display().to_string();
    command(&cluster, &format!("backup create --to {backups}")).await;
    stop(&mut idp.process).await;

    cluster.nodes[0].kill();
    let data = cluster.nodes[0].data.display().to_string();
    std::fs::remove_dir_all(&data).expect("it is there");
    let restored = run(&["restore", "--from", &backups, "--data-dir", &data], SETTLE_LIMIT).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");
    cluster.nodes[0].start().await;
    let idp = provider.connector(&cluster, "third").await;
    // Since the backup, Eve has left the company, and Bob the group.
    provider.call(&idp, "GET /Users?filter=userName+eq+%22bob%40example.com%22", Value::Null).await;
    let again = json!({ "Operations": [{ "op": "Add", "path": "members", "value": [{ "value": ids[0] }] }] });
    provider.call(&idp, &format!("PATCH /Groups/{red}"), again).await;
    listed(&cluster, "has 3 rows no longer").await;
    // So far, the connector has worked with a closed cluster.
    command(&cluster, "cluster open").await;
    assert!(is_incomplete(&cluster).await && members(&cluster).await.len() == 3);
    command(&cluster, "connect sources confirm idp").await;
    listed(&cluster, "following").await;
    assert_eq!(members(&cluster).await, ["group:reds#member@user:ada"]);
    assert_eq!(provider.call(&idp, "GET /Users", Value::Null).await["totalResults"], 2);
    assert!(command(&cluster, "subject list").await.out.contains("user:eve"));
}

/// The subjects that are suspended, without their type.
async fn suspended(cluster: &Cluster) -> Vec<String> {
    let listed = command(cluster, "subject list").await.out;
    listed.split_whitespace().filter_map(|word| word.strip_prefix("user:")).map(str::to_owned).collect()
}

fn replace(values: Value) -> Value {
    json!({ "Operations": [{ "op": "replace", "value": values }] })
}

/// A provider whose mapping suspends people by their logins.
fn provider_of_logins() -> Provider {
    let provider = Provider::new();
    let mapping = MAPPING.replace("suspend = \"user:{externalId}\"", "suspend = \"user:{userName}\"");
    std::fs::write(provider.path("idp.toml"), mapping).expect("writable");
    provider
}

/// Creates a user with this login, and returns its path.
async fn login(provider: &Provider, idp: &Connector, name: &str) -> String {
    let user = provider.call(idp, "POST /Users", json!({ "userName": name, "externalId": format!("id-{name}") })).await;
    format!("/Users/{}", user["id"].as_str().expect("an id"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaver_is_suspended_under_each_name_until_an_active_user_has_it() {
    let cluster = Cluster::form(1).await;
    let provider = provider_of_logins();
    let mut idp = provider.connector(&cluster, "first").await;
    let ann = login(&provider, &idp, "ann").await;
    let bob = login(&provider, &idp, "bob").await;
    provider.call(&idp, &format!("PATCH {ann}"), replace(json!({ "userName": "gone", "active": false }))).await;
    assert_eq!(suspended(&cluster).await, ["ann", "gone"]);

    // The comparison knows the former name from the row.
    stop(&mut idp.process).await;
    command(&cluster, "subject resume user:ann --origin idp").await;
    let mut idp = provider.connector(&cluster, "second").await;
    provider.call(&idp, "GET /Users", Value::Null).await;
    assert_eq!(suspended(&cluster).await, ["ann", "gone"]);
    provider.call(&idp, &format!("PATCH {bob}"), replace(json!({ "userName": "ann" }))).await;
    provider.call(&idp, &format!("DELETE {ann}"), Value::Null).await;
    assert_eq!(suspended(&cluster).await, ["gone"]);

    stop(&mut idp.process).await;
    let idp = provider.connector(&cluster, "third").await;
    provider.call(&idp, "GET /Users", Value::Null).await;
    assert_eq!(suspended(&cluster).await, ["gone"]);
    provider.call(&idp, &format!("PATCH {bob}"), replace(json!({ "userName": "bob" }))).await;
    assert_eq!(suspended(&cluster).await, ["ann", "gone"]);

    let refused = replace(json!({ "externalId": "other", "active": false }));
    assert_eq!(provider.call_with(TOKEN, &idp, &format!("PATCH {bob}"), &refused).await.0, 409);
    assert_eq!(suspended(&cluster).await, ["ann", "bob", "gone"]);
}

/// Connectors with the deliberate bugs do what the test above forbids.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_that_takes_people_by_their_names_is_caught() {
    let cluster = Cluster::form(1).await;
    let provider = provider_of_logins();
    let mut idp = provider.connector_with(&cluster, "first", Some("leaver-forgets-names")).await;
    let ann = format!("PATCH {}", login(&provider, &idp, "ann").await);
    provider.call(&idp, &ann, replace(json!({ "userName": "gone", "active": false }))).await;
    assert_eq!(suspended(&cluster).await, ["gone"]);
    stop(&mut idp.process).await;
    let idp = provider.connector_with(&cluster, "second", Some("name-is-a-person")).await;
    assert_eq!(provider.call(&idp, &ann, replace(json!({ "externalId": "other" }))).await["externalId"], "other");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_wait_share_an_entry_and_one_that_changes_nothing_needs_none() {
    const USERS: u64 = 48;
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let idp = provider.connector(&cluster, "one").await;
    let leaver = provider.user(&idp, "leaver").await;
    provider.activate(&idp, &leaver, "False").await;
    // Heartbeats and the cluster's own upkeep take a few entries each second.
    let entries_since = async |before: u64, began: Instant| {
        (cluster.assert_same_state().await - before).saturating_sub(2 * began.elapsed().as_secs())
    };
    let users: Vec<Value> = (0..USERS).map(|number| new_user(&format!("u{number}"))).collect();

    let began = Instant::now();
    let before = cluster.assert_same_state().await;
    // A running node can commit a request faster than the next one arrives.
    cluster.nodes[0].inflict(Fault::Pause);
    let sent = join_all(users.iter().map(|user| provider.send(TOKEN, &idp, "POST /Users", user))).await;
    cluster.nodes[0].inflict(Fault::Resume);
    let created = within("the responses", SETTLE_LIMIT, join_all(sent)).await;
    let ids: Vec<&str> = created.iter().map(|(_, user)| user["id"].as_str().expect("an id")).collect();
    let entries = entries_since(before, began).await;
    assert!(entries < USERS * 3 / 4, "{entries} entries for {USERS} users");

    let began = Instant::now();
    let before = cluster.assert_same_state().await;
    for id in &ids[..20] {
        provider.activate(&idp, id, "True").await;
        provider.activate(&idp, &leaver, "False").await;
    }
    let entries = entries_since(before, began).await;
    assert!(entries < 10, "{entries} entries for no change");
    command(&cluster, "subject resume user:leaver --origin idp").await;
    provider.activate(&idp, &leaver, "False").await;
    assert_eq!(suspended(&cluster).await, ["leaver"]);

    let deletions: Vec<String> = ids.iter().map(|id| format!("DELETE /Users/{id}")).collect();
    join_all(deletions.iter().map(|line| provider.call(&idp, line, Value::Null))).await;
    assert_eq!(suspended(&cluster).await.len(), users.len() + 1);
    assert_eq!(provider.call(&idp, "GET /Users", Value::Null).await["totalResults"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_and_an_edge_close_connections_that_send_no_request() {
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let connector = provider.connector(&cluster, "one").await;
    let edge = Edge::start(&cluster).await;
    let closed = async {
        tokio::join!(
            exchange_over_tls(&connector.address, &provider.authority, b""),
            exchange(&edge.address, b""),
            // A part of the preface of HTTP/2.
            exchange(&edge.address, b"PRI * HT"),
        )
    };
    // The connections may end with a reset.
    let _ = within("the connections are closed", Duration::from_secs(35), closed).await;
}
