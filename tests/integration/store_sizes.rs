//! The size of a store, also of one from before sizes were counted; and its limit.

use crate::harness::{Cluster, SETTLE_LIMIT, Settings, delete, eventually, metric, run_at, touch};

fn viewer(user: &str) -> String {
    format!("document:plan#viewer@user:{user}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_store_is_counted_and_past_its_limit_takes_only_what_takes_access_away() {
    let settings = Settings { flags: vec!["--metrics-listen=127.0.0.1:0".into()], ..Settings::default() };
    let mut cluster = Cluster::form_each(1, settings, |_, node| node.max_level = Some(11)).await;
    cluster.client(0).write(["ann", "bob", "eve"].map(|user| touch(&viewer(user)))).await.unwrap();
    let size = async |cluster: &Cluster| {
        run_at(cluster, 0, &["store", "show", "--json"]).await.json()["relationships"].as_u64()
    };
    assert_eq!(size(&cluster).await, None);
    assert!(run_at(&cluster, 0, &["store", "limit", "default", "4"]).await.err.contains("cluster upgrade"));

    cluster.nodes[0].stop().await;
    cluster.nodes[0].max_level = None;
    cluster.nodes[0].start().await;
    let client = cluster.client(0);
    eventually("the upgrade", SETTLE_LIMIT, async || client.upgrade(12).await).await;
    client.write([delete(&viewer("eve")), touch(&viewer("tom")), touch(&viewer("ann"))]).await.unwrap();
    assert_eq!(eventually("a count", SETTLE_LIMIT, async || size(&cluster).await.ok_or(())).await, 3);

    assert_eq!(run_at(&cluster, 0, &["store", "limit", "default", "4"]).await.code, Some(0));
    let refused = client.write([touch(&viewer("max")), touch(&viewer("kim"))]).await.unwrap_err();
    assert!(refused.code() == tonic::Code::ResourceExhausted && refused.message().contains("limit of 4"), "{refused}");
    client.write([touch(&viewer("max")), touch(&viewer("ann"))]).await.expect("one is new, and fits");
    client.write([touch(&viewer("max"))]).await.expect("it is there already");
    client.write([touch("document:plan#banned@user:bob")]).await.expect("a ban takes access away");
    client.write([touch(&viewer("kim"))]).await.unwrap_err();
    assert!(run_at(&cluster, 0, &["store", "list"]).await.out.contains("5 of 4"));
    let shown =
        metric(&cluster.nodes[0], &format!("quorate_store_relationships{{store=\"{}\"}}", "0".repeat(26))).await;
    assert_eq!(shown.to_string(), "5");
    assert_eq!(run_at(&cluster, 0, &["store", "limit", "default", "--none"]).await.code, Some(0));
    client.write([touch(&viewer("kim"))]).await.unwrap();
}
