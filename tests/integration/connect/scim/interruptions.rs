//! Tests that a provider notices neither a broken connection to a node nor the restart of the only SCIM connector.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// The end of an encoded `ResumeRequest`: the subject's id, and the origin.
const RESUME: &[u8] = b"ada\x1a\x03idp";

/// A proxy in front of `node`. Each `Resume` lowers `countdown`, and the call that reaches zero breaks its connection.
async fn breaking_proxy(node: String, countdown: Arc<AtomicIsize>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let far = TcpStream::connect(&node).await.expect("the node listens");
            let ((mut requests, mut to_client), (mut responses, mut to_node)) = (near.into_split(), far.into_split());
            let countdown = Arc::clone(&countdown);
            let responding = tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
            tokio::spawn(async move {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = requests.read(&mut buffer).await {
                    let is_resume = buffer[..length].windows(RESUME.len()).any(|bytes| bytes == RESUME);
                    let breaks = is_resume && countdown.fetch_sub(1, Ordering::SeqCst) == 1;
                    if breaks || to_node.write_all(&buffer[..length]).await.is_err() {
                        break;
                    }
                }
                responding.abort();
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_resumption_is_sent_again() {
    let cluster = Cluster::form(1).await;
    let countdown = Arc::new(AtomicIsize::new(0));
    let proxy = || breaking_proxy(cluster.nodes[0].client_address.clone(), Arc::clone(&countdown));
    let endpoints = [proxy().await, proxy().await].join(",");
    let provider = Provider::new();
    let idp = provider.connector_at(&endpoints, "one", "60s", None).await;
    let ada = provider.user(&idp, "ada").await;
    provider.activate(&idp, &ada, "False").await;
    countdown.store(1, Ordering::SeqCst);
    provider.activate(&idp, &ada, "True").await;
    assert!(countdown.load(Ordering::SeqCst) < 0, "no call followed the lost call");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connector_is_ready_while_it_waits_for_the_lease_of_its_crashed_predecessor() {
    let mut cluster = Cluster::form(1).await;
    let mut provider = Provider::new();
    let (address, _) = cluster.spare_addresses();
    provider.flags = vec![format!("--listen={address}")];
    let mut first = provider.connector_at(&cluster.nodes[0].client_address, "first", "10m", None).await;
    provider.user(&first, "ada").await;
    first.process.kill().await.expect("it runs");
    let second = provider.connector(&cluster, "second").await;
    eventually("the connector is ready", SETTLE_LIMIT, async || {
        let response = exchange_over_tls(&second.address, &provider.authority, b"GET /readyz HTTP/1.0\r\n\r\n").await;
        if response.contains(" 200 ") { Ok(()) } else { Err(response) }
    })
    .await;
}
