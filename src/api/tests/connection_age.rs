//! Tests that the server closes connections at their maximum age without losing calls or watches.
//!
//! A tonic client cancels the calls that it was about to send when it learns that a connection ends. gRPC's own
//! libraries send them on the next connection; here, the test does.

use std::sync::atomic::{AtomicUsize, Ordering};

use hyper_util::rt::TokioIo;
use quorate_wire::authzed::v1::watch_service_client::WatchServiceClient;
use tokio::net::TcpStream;

use super::*;

const AGE: Duration = Duration::from_millis(150);
/// How many connections the test waits for, one after another.
const CONNECTIONS: usize = 8;

/// Whether the server's GOAWAY has said that it did not process the call (RFC 9113, section 6.8). A client that is short of CPU
/// time sends calls before it reads that frame.
fn was_not_processed(status: &tonic::Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |&error| error.source());
    causes.any(|error| {
        let error = error.downcast_ref::<h2::Error>();
        error.is_some_and(|error| {
            error.is_go_away() && error.is_remote() && error.reason() == Some(h2::Reason::NO_ERROR)
        })
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_connect_again_without_a_lost_call_and_watches_go_on() {
    let (_, services) = TestNode::start();
    let server = Server::start_with(services, Some(AGE)).await;
    server.schema().write_schema(wire::WriteSchemaRequest { schema: SCHEMA.to_owned() }).await.expect("valid");
    let address = server.endpoint.uri().authority().expect("it has one").to_string();
    let connected = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connected);
    let connector = tower::service_fn(move |_: http::Uri| {
        count.fetch_add(1, Ordering::Relaxed);
        let address = address.clone();
        async move { TcpStream::connect(address).await.map(TokioIo::new) }
    });
    let channel = server.endpoint.connect_with_connector(connector).await.expect("it listens");

    let mut watches = WatchServiceClient::with_interceptor(channel.clone(), WithKey(Some(KEY)));
    let mut watch = watches.watch(wire::WatchRequest::default()).await.expect("valid").into_inner();
    let client = PermissionsServiceClient::with_interceptor(channel, WithKey(Some(KEY)));
    let ask = |number: usize| {
        let mut client = client.clone();
        let connected = Arc::clone(&connected);
        async move {
            let mut calls = 0;
            while connected.load(Ordering::Relaxed) < CONNECTIONS {
                match client.check_permission(check("document:1", "view", "user:a")).await {
                    Ok(_) => calls += 1,
                    Err(error) if error.code() == Code::Cancelled || was_not_processed(&error) => {}
                    Err(error) => panic!("call {calls} of client {number}: {error:?}"),
                }
            }
            calls
        }
    };
    let calls = futures::future::join_all((0..4).map(|number| tokio::spawn(ask(number)))).await;
    let calls: usize = calls.into_iter().map(|calls| calls.expect("no call failed")).sum();
    assert!(calls > CONNECTIONS, "{calls} calls");

    let mut writer = server.permissions(Some(KEY));
    writer.write_relationships(write(Operation::Touch, "document:1", "viewer", "user:b")).await.expect("valid");
    let seen = tokio::time::timeout(Duration::from_secs(10), watch.next()).await.expect("the watch goes on");
    assert_eq!(seen.expect("an event").expect("no error").updates.len(), 1);
    drop(watch);
    server.stop().await;
}
