//! Tests how much of a forwarded list an edge accepts ahead of its client. A distant edge gets that much in each round trip.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tonic::Request;
use tonic::transport::Endpoint;

use super::process::Edge;
use crate::harness::wire::authzed::LookupResourcesRequest;
use crate::harness::wire::authzed::permissions_service_client::PermissionsServiceClient;
use crate::harness::{Cluster, KEY, SETTLE_LIMIT, check_item, eventually, touch};

/// Passes connections on to `target`, and counts the bytes that come back.
async fn count_answers(listener: TcpListener, target: String, bytes: Arc<AtomicUsize>) {
    while let Ok((near, _)) = listener.accept().await {
        let Ok(far) = TcpStream::connect(&target).await else { continue };
        let ((mut from_edge, mut to_edge), (mut from_node, mut to_node)) = (near.into_split(), far.into_split());
        let bytes = Arc::clone(&bytes);
        tokio::spawn(async move { tokio::io::copy(&mut from_edge, &mut to_node).await });
        tokio::spawn(async move {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(length @ 1..) = from_node.read(&mut buffer).await
                && to_edge.write_all(&buffer[..length]).await.is_ok()
            {
                bytes.fetch_add(length, Ordering::Relaxed);
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_gets_a_list_of_a_megabyte_in_one_round_trip() {
    let cluster = Cluster::form(1).await;
    cluster.client(0).write((0..1_000).map(|n| touch(&format!("document:{n:01000}#viewer@user:tom")))).await.unwrap();
    let (listener, bytes) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(AtomicUsize::new(0)));
    let proxy = listener.local_addr().unwrap().to_string();
    tokio::spawn(count_answers(listener, cluster.nodes[0].client_address.clone(), Arc::clone(&bytes)));
    let edge = Edge::follow(&proxy, KEY, &["--client-key", "asks"]).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", edge.address)).unwrap();
    let mut client = PermissionsServiceClient::new(endpoint.initial_stream_window_size(16 << 10).connect_lazy());
    let mut request = Request::new(LookupResourcesRequest {
        resource_object_type: "document".to_owned(),
        permission: "view".to_owned(),
        subject: check_item(super::QUERY).subject,
        optional_limit: 1_000,
        ..LookupResourcesRequest::default()
    });
    request.metadata_mut().insert("authorization", "Bearer asks".parse().unwrap());
    bytes.store(0, Ordering::Relaxed);
    let mut list = client.lookup_resources(request).await.expect("the list begins").into_inner();
    eventually("the edge has a megabyte, of which its client has read nothing", SETTLE_LIMIT, async || {
        let received = bytes.load(Ordering::Relaxed);
        if received >= 1_000_000 { Ok(()) } else { Err(received) }
    })
    .await;
    for _ in 0..1_000 {
        list.message().await.expect("no error").expect("a document");
    }
}
