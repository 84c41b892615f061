//! Tests one edge (a sidecar) in shadow mode, where it only reports its decisions, beside another edge that enforces
//! the same object type.

use super::process::Edge;
use super::{TUPLE, enforce};
use crate::harness::{Cluster, KEY, run_at, touch};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_gateway_enforces_while_another_is_in_shadow() {
    let cluster = Cluster::form(2).await;
    let address = &cluster.nodes[1].client_address;
    let (enforcing, shadow) = tokio::join!(Edge::follow(address, KEY, &[]), Edge::follow(address, KEY, &["--shadow"]));
    enforce(&cluster.client(0), touch(TUPLE)).await;
    assert_eq!([enforcing.gate("tom").await, enforcing.gate("eve").await], [200, 403]);
    for (user, decision) in [("tom", "shadow-allowed"), ("eve", "shadow-denied")] {
        let headers = format!("x-user: {user}\r\nx-original-method: GET\r\nx-original-uri: /documents/plan\r\n");
        let answer = shadow.get("/auth", &headers).await;
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains(decision), "{answer}");
    }
    assert_eq!(shadow.allows("document:plan#view@user:eve").await, Ok(false), "a check is no gateway");
    for node in 0..2 {
        let status = run_at(&cluster, node, &["edge", "status"]).await;
        let count = |state: &str| status.out.split_whitespace().filter(|word| *word == state).count();
        assert_eq!([count("enforcing"), count("shadow")], [1, 1], "{status:?}");
    }
}
