//! Tests tenant isolation under load: a tenant that overloads a node is refused, while another tenant is still served.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tempfile::TempDir;
use tonic::{Code, Status};

use crate::harness::wire::authzed::{CheckBulkPermissionsRequest, ReadRelationshipsRequest};
use crate::harness::{
    Client, Cluster, Fault, SCHEMA, SETTLE_LIMIT, Settings, check_item, delete, eventually, filter, fully, http,
    metric, minimize, run, run_at, touch, within,
};

const LIMIT: Duration = Duration::from_secs(120);
const GRANT: &str = "document:plan#viewer@user:tom";

/// One node with the stores `noisy` and `quiet`, each with a key of its name.
struct Tenants {
    cluster: Cluster,
    keys: Vec<String>,
    /// The labels of each tenant's store and key in metrics, by the tenant's name.
    labels: BTreeMap<&'static str, String>,
    home: TempDir,
}

impl Tenants {
    async fn start(flags: &[&str]) -> Self {
        let home = TempDir::new().unwrap();
        let [file, schema] = ["keys.toml", "schema.zed"].map(|name| home.path().join(name).display().to_string());
        std::fs::write(&schema, SCHEMA).unwrap();
        let mut keys = Vec::new();
        for name in ["noisy", "quiet"] {
            let create = ["key", "create", name, "--scope", "read,write", "--store", name, "--append-to", &file];
            keys.push(run(&create, LIMIT).await.out.trim().to_owned());
        }
        let own = ["--key-file", &file, "--metrics-listen=127.0.0.1:0", "--request-timeout-ms=60000"];
        let flags = [&own, flags].concat().into_iter().map(str::to_owned).collect();
        let cluster = Cluster::form_with(1, Settings { flags, ..Settings::default() }).await;
        for name in ["noisy", "quiet"] {
            for command in [&["store", "create", name][..], &["schema", "write", &schema, "--store", name]] {
                let ran = run_at(&cluster, 0, command).await;
                assert_eq!(ran.code, Some(0), "{ran:?}");
            }
        }
        let stores = run_at(&cluster, 0, &["store", "list", "--json"]).await.out;
        let entries = run(&["key", "list", &file, "--json"], LIMIT).await.out;
        let field = |listed: &str, name: &str, field: &str| {
            let mut lines = listed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
            lines.find(|line| line["name"] == name).unwrap_or_else(|| panic!("{name}: {listed}"))[field].clone()
        };
        let labels = ["noisy", "quiet"].map(|name| {
            (name, format!("store={},key={}", field(&stores, name, "id"), field(&entries, name, "metrics_id")))
        });
        Self { cluster, keys, labels: labels.into(), home }
    }

    fn noisy(&self) -> Client {
        Client::with_key(&self.cluster.nodes[0].client_address, Some(&self.keys[0]))
    }

    /// The quiet tenant gets everything, and the noisy one can still revoke.
    async fn assert_others_are_served(&self) {
        let quiet = Client::with_key(&self.cluster.nodes[0].client_address, Some(&self.keys[1]));
        quiet.write([touch(GRANT)]).await.expect("a grant");
        assert!(quiet.check("document:plan#view@user:tom", fully()).await.expect("a check").allowed);
        quiet.permissions.clone().check_bulk_permissions(bulk_check(10)).await.expect("a bulk check");
        let mut list =
            quiet.permissions.clone().read_relationships(all_documents()).await.expect("a list").into_inner();
        assert!(list.message().await.expect("its result").is_some());
        quiet.write([delete(GRANT)]).await.expect("a revocation");
        self.noisy().write([delete(GRANT)]).await.expect("a revocation by the noisy key");
    }
}

fn bulk_check(items: usize) -> CheckBulkPermissionsRequest {
    let items = (0..items).map(|n| check_item(&format!("document:d{n}#view@user:tom"))).collect();
    CheckBulkPermissionsRequest { consistency: minimize(), items, ..Default::default() }
}

fn all_documents() -> ReadRelationshipsRequest {
    ReadRelationshipsRequest {
        consistency: fully(),
        relationship_filter: Some(filter("document")),
        ..Default::default()
    }
}

fn assert_over_share(status: &Status) {
    let says_so = status.message().contains("the key noisy is over its share in the store noisy");
    assert!(status.code() == Code::ResourceExhausted && says_so, "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_streams_of_one_tenant_block_no_other_and_take_bounded_memory() {
    let tenants = Tenants::start(&["--concurrent-requests=900"]).await;
    let noisy = tenants.noisy();
    for part in 0..3 {
        noisy.write((0..1_000).map(|n| touch(&format!("document:d{part}-{n:0100}#viewer@user:tom")))).await.unwrap();
    }
    let node = &tenants.cluster.nodes[0];
    let before = node.resident_bytes();
    let mut leaked = Vec::new();
    let leak = async {
        // The node either reaches its limit of open requests, or ends the streams as fast as they come.
        while metric(node, "quorate_requests_refused_total{limit=\"node_concurrency\"}").await == 0.0
            && metric(node, "quorate_answers_evicted_total").await < 100.0
        {
            for _ in 0..50 {
                match noisy.permissions.clone().read_relationships(all_documents()).await {
                    Ok(stream) => leaked.push(stream),
                    Err(status) => assert_over_share(&status),
                }
            }
        }
    };
    within("the limit of open requests", LIMIT, leak).await;
    tenants.assert_others_are_served().await;
    let growth_mib = node.resident_bytes().saturating_sub(before) >> 20;
    assert!(growth_mib < 384, "{} unread lists take {growth_mib} MiB", leaked.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_that_overloads_a_node_is_refused_alone_and_is_named() {
    let tenants = Tenants::start(&["--concurrent-evaluations=1"]).await;
    let noisy = tenants.noisy();
    // Each check has to look at every group of a chain.
    noisy.write([touch("document:deep#viewer@group:g0#member")]).await.unwrap();
    for first in [0, 1_000, 2_000] {
        let links = (first..first + 1_000).map(|n| touch(&format!("group:g{n}#member@group:g{}#member", n + 1)));
        noisy.write(links).await.unwrap();
    }
    let items = (0..200).map(|n| check_item(&format!("document:deep#view@user:u{n}"))).collect();
    let expensive = CheckBulkPermissionsRequest { items, ..bulk_check(0) };
    let flood = join_all((0..200).map(async |_| {
        loop {
            if let Err(status) = noisy.permissions.clone().check_bulk_permissions(expensive.clone()).await {
                assert_over_share(&status);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }));
    let node = &tenants.cluster.nodes[0];
    let recent = async |what: &str, tenant: &str| {
        metric(node, &format!("quorate_client_recent_{what}{{{}}}", tenants.labels[tenant])).await
    };
    let serve_others = async {
        // An evaluation's CPU time counts when it ends, which on a busy machine can be after many refusals.
        while recent("refusals", "noisy").await < 400.0
            || recent("cpu_seconds", "noisy").await <= 2.0 * recent("cpu_seconds", "quiet").await
        {
            tenants.assert_others_are_served().await;
        }
        tenants.assert_others_are_served().await;
    };
    tokio::select! {
        _ = flood => unreachable!("it has no end"),
        () = within("refusals of the noisy tenant", LIMIT, serve_others) => {}
    }
    let (_, scraped) = http(&node.metrics_address(), "", "/metrics", &serde_json::Value::Null);
    assert!(scraped.contains("quorate_client_recent_refusals{") && !scraped.contains("noisy"), "{scraped}");
    let listed = run_at(&tenants.cluster, 0, &["cluster", "clients", "--json"]).await.json();
    let of = |store: &str| {
        listed["clients"].as_array().unwrap().iter().find(|it| it["key"] == store && it["store"] == store)
    };
    let [noisy, quiet] = ["noisy", "quiet"].map(|store| of(store).unwrap_or_else(|| panic!("{store}: {listed}")));
    assert!(noisy["refusals"].as_u64() > Some(0) && noisy["cpu_us"].as_u64() > quiet["cpu_us"].as_u64(), "{listed}");
    assert_eq!(quiet["refusals"], 0);
    let table = run_at(&tenants.cluster, 0, &["cluster", "clients"]).await.out;
    assert!(table.contains("REFUSED") && table.contains("noisy"), "{table}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistake_in_the_key_file_names_no_tenant_at_the_metrics_port() {
    let tenants = Tenants::start(&[]).await;
    let file = tenants.home.path().join("keys.toml");
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().repeat(2)).unwrap();
    tenants.cluster.nodes[0].inflict(Fault::Hangup);
    let address = tenants.cluster.nodes[0].metrics_address();
    let probe = eventually("the node warns", SETTLE_LIMIT, async || {
        let (_, probe) = http(&address, "", "/readyz", &serde_json::Value::Null);
        if probe.contains("a new file is not in use") { Ok(probe) } else { Err(probe) }
    })
    .await;
    assert!(!probe.contains("noisy"), "{probe}");
    let status = run_at(&tenants.cluster, 0, &["cluster", "status"]).await;
    assert!(status.out.contains("two keys named noisy"), "{status:?}");
}
