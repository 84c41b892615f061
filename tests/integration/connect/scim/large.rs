//! Tests the SCIM connector with requests that are stored in parts, and with directories that take several steps to derive.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// A proxy in front of `node`. Once it is armed, it passes small calls on, and holds a connection for good in the first large
/// one; that disarms it.
async fn stalling_proxy(node: String, armed: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let far = TcpStream::connect(&node).await.expect("the node listens");
            near.set_nodelay(true).and_then(|()| far.set_nodelay(true)).expect("connected");
            let ((mut requests, mut to_client), (mut responses, mut to_node)) = (near.into_split(), far.into_split());
            let armed = Arc::clone(&armed);
            tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
            tokio::spawn(async move {
                let (mut buffer, mut passed) = (vec![0; 1 << 16], 0);
                while let Ok(length @ 1..) = requests.read(&mut buffer).await {
                    passed += if armed.load(Ordering::SeqCst) { length } else { 0 };
                    if passed > 500_000 {
                        armed.store(false, Ordering::SeqCst);
                        std::future::pending::<()>().await;
                    }
                    if to_node.write_all(&buffer[..length]).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

/// The number of members of a group.
async fn size(cluster: &Cluster, group: &str) -> usize {
    let line = format!("relationship read --resource-type group --resource-id {group} --consistency full");
    command(cluster, &line).await.out.matches("@user:").count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_in_parts_is_stored_whole_although_its_connector_dies_between_them() {
    // With ids of 900 bytes, the relationships of one group take more than the 3 MiB of a call.
    const USERS: usize = 20;
    const COPIES: usize = 180;
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let copies: Vec<String> = (0..COPIES)
        .map(|copy| format!("group:{{id -> groups.displayName}}{copy}#member@user:{{externalId}}"))
        .collect();
    let head = MAPPING.split_once("relationships").expect("it has some").0;
    std::fs::write(provider.path("idp.toml"), format!("{head}relationships = {copies:?}")).expect("writable");
    let armed = Arc::new(AtomicBool::new(false));
    let proxy = stalling_proxy(cluster.nodes[0].client_address.clone(), Arc::clone(&armed)).await;
    let mut active = provider.connector_at(&proxy, "first", "3s", None).await;
    let names: Vec<String> = (0..USERS).map(|number| format!("{number:x<900}")).collect();
    let ids = join_all(names.iter().map(|name| provider.user(&active, name))).await;
    let mut with_failover = async |name: &str, line: &str, body: Value| {
        let standby = provider.connector_at(&proxy, name, "3s", None).await;
        armed.store(true, Ordering::SeqCst);
        let kill = async {
            let has_stalled = async || if armed.load(Ordering::SeqCst) { Err("still armed") } else { Ok(()) };
            eventually("the first large part is sent", SETTLE_LIMIT, has_stalled).await;
            active.process.kill().await.expect("it runs");
        };
        let (answer, ()) = tokio::join!(provider.call(&standby, line, body), kill);
        active = standby;
        answer
    };

    let members: Vec<Value> = ids.iter().map(|id| json!({ "value": id })).collect();
    let group = with_failover("second", "POST /Groups", json!({ "displayName": "staff", "members": members })).await;
    assert_eq!(size(&cluster, "staff0").await, USERS);
    let rename = format!("PATCH /Groups/{}", group["id"].as_str().expect("an id"));
    with_failover("third", &rename, replace(json!({ "displayName": "alumni" }))).await;
    assert_eq!((size(&cluster, "staff0").await, size(&cluster, "alumni0").await), (0, USERS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaver_stays_out_while_a_directory_is_mapped_again_in_steps() {
    // More memberships than one step derives.
    const COUNT: usize = 65;
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let mut idp = provider.connector(&cluster, "first").await;
    let names: Vec<String> = (0..COUNT).map(|number| format!("n{number}")).collect();
    let ids = join_all(names.iter().map(|name| provider.user(&idp, name))).await;
    let everybody: Vec<&String> = ids.iter().collect();
    join_all(names.iter().map(|name| provider.group(&idp, name, &everybody))).await;
    command(&cluster, "connect sources confirm idp").await;
    listed(&cluster, "following").await;
    stop(&mut idp.process).await;

    std::fs::write(provider.path("idp.toml"), MAPPING.replace("|escape}", "|escape}s")).expect("writable");
    let idp = provider.connector(&cluster, "second").await;
    provider.activate(&idp, &ids[0], "False").await;
    let has_leaver = |members: &[String]| members.iter().any(|member| member.ends_with("@user:n0"));
    assert!(!has_leaver(&members(&cluster).await));
    listed(&cluster, "following").await;
    let mapped = members(&cluster).await;
    assert_eq!(mapped.len(), COUNT * (COUNT - 1));
    assert!(!has_leaver(&mapped) && mapped.iter().all(|member| member.contains("s#member")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_removal_ends_the_relationships_that_a_new_mapping_adopts() {
    // More memberships than three steps derive.
    const COUNT: usize = 115;
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let head = MAPPING.split_once("[tables.members]").expect("it has that table").0;
    let start = async |table: &str, relationship: &str| {
        let mapping = format!("{head}[tables.{table}]\nrelationships = [{relationship:?}]");
        std::fs::write(provider.path("idp.toml"), mapping).expect("writable");
        provider.connector_at(&cluster.nodes[0].client_address, "one", "60s", None).await
    };
    let change = async |idp: &Connector, id: &str, values: Value| {
        let (line, body) = (format!("PATCH /Users/{id}"), replace(values));
        let is_served = async || match provider.call_with(TOKEN, idp, &line, &body).await {
            (429, answer) => Err(answer),
            (status, _) => Ok(status),
        };
        assert_eq!(eventually("the change is served", 6 * SETTLE_LIMIT, is_served).await, 200);
    };
    let mut idp = start("groups", "document:{id}#viewer@user:*").await;
    let names: Vec<String> = (0..COUNT).map(|number| format!("n{number}")).collect();
    let ids = join_all(names.iter().map(|name| provider.user(&idp, name))).await;
    let everybody: Vec<&String> = ids.iter().collect();
    join_all(names.iter().map(|name| provider.group(&idp, name, &everybody))).await;
    change(&idp, &ids[1], json!({ "title": "n0" })).await;
    stop(&mut idp.process).await;
    let groups_of = async |user: &str| members(&cluster).await.iter().filter(|member| member.ends_with(user)).count();

    // From a client.
    let written: Vec<_> = names.iter().map(|name| touch(&format!("group:{name}#member@user:n0"))).collect();
    cluster.client(0).write(written).await.expect("valid");
    let mut idp = start("members", "group:{id -> groups.displayName}#member@user:{externalId}").await;
    change(&idp, &ids[0], json!({ "active": false })).await;
    assert_eq!(groups_of(":n0").await, 0);
    command(&cluster, "connect sources confirm idp").await;
    listed(&cluster, "following").await;
    stop(&mut idp.process).await;

    // From another table.
    let idp = start("users", "group:{title}#member@user:{externalId}").await;
    change(&idp, &ids[1], json!({ "title": "n1" })).await;
    assert_eq!(groups_of(":n1").await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_with_the_address_of_the_active_connector_is_not_ready() {
    let mut cluster = Cluster::form(1).await;
    let mut provider = Provider::new();
    let mut first = provider.connector_at(&cluster.nodes[0].client_address, "first", "10s", None).await;
    provider.user(&first, "ada").await;
    let mut apart = provider.connector(&cluster, "apart").await;
    let (address, _) = cluster.spare_addresses();
    provider.flags = vec![format!("--listen={address}"), format!("--advertise={}", first.address)];
    let same = Connector { address, ..provider.connector(&cluster, "same").await };
    let readiness = async |of: &Connector| {
        let response = exchange_over_tls(&of.address, &provider.authority, b"GET /readyz HTTP/1.0\r\n\r\n").await;
        if response.contains(" 200 ") { Ok(()) } else { Err(response) }
    };
    eventually("a standby that can forward is ready", SETTLE_LIMIT, async || readiness(&apart).await).await;
    assert!(readiness(&same).await.is_err());
    stop(&mut apart.process).await;
    stop(&mut first.process).await;
    eventually("the standby is ready once it is active", SETTLE_LIMIT, async || readiness(&same).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_outlasts_its_wait_for_the_holder_of_the_lease_gets_429() {
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let mut first = provider.connector_at(&cluster.nodes[0].client_address, "first", "10m", None).await;
    let ada = provider.user(&first, "ada").await;
    first.process.kill().await.expect("it runs");
    let second = provider.connector(&cluster, "second").await;
    let request = format!("DELETE /scim/v2/Users/{ada} HTTP/1.0\r\nauthorization: Bearer {TOKEN}\r\n\r\n");
    let exchange = exchange_over_tls(&second.address, &provider.authority, request.as_bytes());
    let response = within("the deletion", 3 * SETTLE_LIMIT, exchange).await;
    let expected = [" 429 ", "retry-after: 5", "nothing was changed"];
    assert!(expected.iter().all(|part| response.contains(part)), "{response}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_warns_once_of_ids_that_gateways_may_spell_differently() {
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let idp = provider.connector(&cluster, "one").await;
    let ada = provider.user(&idp, "ada").await;
    for name in ["a@b", "cn=red", "cn=blue"] {
        provider.group(&idp, name, &[&ada]).await;
    }
    let log = std::fs::read_to_string(provider.path("one")).expect("readable");
    assert!(log.matches("warning").count() == 1 && log.contains("group:cn=3Dred as group:cn=red"), "{log}");
}
