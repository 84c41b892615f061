//! Tests a standby whose mapping has other relations than that of the active connector, as during a rolling update.

use super::*;
use crate::harness::Settings;

const BANS: &str = "document:{id -> groups.displayName}#banned@user:{externalId}";

/// Gives the next connectors a mapping that also has `relationship`.
fn edit_mapping(provider: &Provider, relationship: &str) {
    let edited = MAPPING.replace("relationships = [", &format!("relationships = [{relationship:?}, "));
    std::fs::write(provider.path("idp.toml"), edited).expect("writable");
}

async fn source(cluster: &Cluster) -> Value {
    command(cluster, "connect sources list --json").await.json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_registers_its_relations_only_when_it_takes_over() {
    let cluster = Cluster::form(1).await;
    let (provider, node) = (Provider::new(), &cluster.nodes[0].client_address);
    let mut former = provider.connector_at(node, "former", "10m", None).await;
    let eve = provider.user(&former, "eve").await;
    provider.group(&former, "payroll", &[&eve]).await;
    command(&cluster, "connect sources confirm idp").await;
    listed(&cluster, "following").await;
    cluster
        .client(0)
        .write(["document:payroll#viewer@user:*", "document:payroll#banned@user:eve"].map(touch))
        .await
        .unwrap();
    let is_allowed = async || cluster.client(0).check("document:payroll#view@user:eve", fully()).await.unwrap().allowed;
    let waits_for = async |standby: &str, holder: &str| {
        eventually("the standby waits", SETTLE_LIMIT, async || {
            let log = std::fs::read_to_string(provider.path(standby)).expect("readable");
            if log.contains(&format!("{holder} holds the source")) { Ok(()) } else { Err(log) }
        })
        .await;
    };

    edit_mapping(&provider, BANS);
    let edited = provider.connector_at(node, "edited", "10m", None).await;
    waits_for("edited", "former").await;
    assert_eq!(source(&cluster).await["relations"], json!(["group#member"]));
    provider.user(&edited, "ada").await;

    stop(&mut former.process).await;
    provider.user(&edited, "bob").await;
    let adopted = json!(["document#banned", "group#member"]);
    assert_eq!(source(&cluster).await["relations"], adopted);

    // The former mapping would delete the ban.
    std::fs::write(provider.path("idp.toml"), MAPPING).expect("writable");
    let outdated = provider.connector_at(node, "outdated", "10m", None).await;
    waits_for("outdated", "edited").await;
    assert_eq!(source(&cluster).await["relations"], adopted);
    provider.user(&outdated, "cyd").await;
    assert!(!is_allowed().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_that_could_not_register_its_relations_exits_at_its_start() {
    let provider = Provider::new();
    let [keys, mapping, other] =
        ["keys.toml", "idp.toml", "hr.toml"].map(|name| provider.path(name).display().to_string());
    let create = ["key", "create", "idp", "--scope", "connect,read,suspend", "--append-to", &keys];
    let without_schema = run(&create, SETTLE_LIMIT).await;
    assert_eq!(without_schema.code, Some(0), "{without_schema:?}");
    let scopes = "connect,read,suspend,schema";
    let create = ["key", "create", "groups", "--scope", scopes, "--only-type=schema=group", "--append-to", &keys];
    let only_groups = run(&create, SETTLE_LIMIT).await;
    assert_eq!(only_groups.code, Some(0), "{only_groups:?}");
    let settings = Settings { flags: vec!["--key-file".to_owned(), keys.clone()], ..Settings::default() };
    let cluster = Cluster::form_with(1, settings).await;
    let node = &cluster.nodes[0].client_address;
    let active = provider.connector_at(node, "active", "10m", None).await;
    provider.user(&active, "ada").await;
    std::fs::write(&other, "source = \"hr\"\nrelations = [\"document#owner\"]").expect("writable");
    command(&cluster, &format!("connect sources register {other}")).await;

    let owners = BANS.replace("banned", "owner");
    for (relationship, key, reason) in [
        (owners.as_str(), KEY, "document#owner belongs to the source hr"),
        (BANS, without_schema.out.trim(), "scope"),
        (BANS, only_groups.out.trim(), "only for group"),
    ] {
        edit_mapping(&provider, relationship);
        let ran = run(&["connect", "run", &mapping, "--endpoint", node, "--key", key], SETTLE_LIMIT).await;
        assert!(ran.code == Some(2) && ran.err.contains("cannot be given") && ran.err.contains(reason), "{ran:?}");
    }
    provider.user(&active, "bob").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_run_with_other_relations_than_were_registered_reads_no_other_source() {
    let cluster = Cluster::form(1).await;
    let provider = Provider::new();
    let [mapping, lines] = ["hr.toml", "changes.jsonl"].map(|name| provider.path(name).display().to_string());
    std::fs::write(&mapping, "source = \"hr\"\nrelations = [\"document#owner\"]").expect("writable");
    command(&cluster, &format!("connect sources register {mapping}")).await;
    std::fs::write(&mapping, "source = \"hr\"\nrelations = [\"group#member\"]").expect("writable");
    let line = json!({ "key": "ada", "version": 1, "relationships": ["group:eng#member@user:ada"] });
    std::fs::write(&lines, format!("{line}\n")).expect("writable");
    command(&cluster, &format!("connect run {mapping} --source {lines} --once")).await;
    assert_eq!(members(&cluster).await, ["group:eng#member@user:ada"]);
}
