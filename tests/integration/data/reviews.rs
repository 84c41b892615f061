//! The history names the actor of a write wherever it names the key, and a review shows the grants of a whole type.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Cluster, run_at};

const SCHEMA: &str = "use attributes
    caveat within(amount double, limit double) { amount <= limit }
    definition user { attribute limit: double }
    definition account { relation approver: user }
    definition payout {
        relation account: account
        relation delegate: user
        relation banned: user
        permission approve = ((account->approver + delegate) & within(context.amount, subject.limit)) - banned
    }";

async fn output(cluster: &Cluster, line: &str) -> String {
    let ran = run_at(cluster, 0, &line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
    ran.out
}

async fn documents(cluster: &Cluster, line: &str) -> Vec<Value> {
    let out = output(cluster, &format!("{line} --json")).await;
    out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// A cluster in which Ann approves the payouts of the account `main`, up to her limit.
async fn payouts(count: usize) -> Cluster {
    let cluster = Cluster::form(1).await;
    let home = tempfile::tempdir().expect("a directory");
    let (schema, lines) = (home.path().join("schema.zed"), home.path().join("payouts.txt"));
    fs::write(&schema, SCHEMA).expect("writable");
    let mut payouts: Vec<String> = (0..count).map(|number| format!("payout:p{number}#account@account:main")).collect();
    payouts.extend((0..10 * count).map(|number| format!("payout:p{}#banned@user:other{number}", number % count)));
    fs::write(&lines, payouts.join("\n")).expect("writable");
    output(&cluster, &format!("schema write {} --actor architect", schema.display())).await;
    output(&cluster, &format!("relationship import {}", lines.display())).await;
    output(
        &cluster,
        "relationship touch account:main#approver@user:ann user:ann#limit@double:9.5 --actor mia --reason HR-7",
    )
    .await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_actor_appears_wherever_the_key_does() {
    let cluster = payouts(1).await;
    output(&cluster, "subject suspend user:eve --reason stolen --actor officer").await;
    assert_eq!(documents(&cluster, "relationship log account:main").await[0]["write"]["actor"], "mia");
    assert_eq!(documents(&cluster, "subject list").await[0]["actor"], "officer");
    for (line, expected) in [
        ("relationship log account:main", " for mia"),
        ("schema versions", " for architect"),
        ("subject list", " for officer"),
        ("permission review payout:p0", " for mia"),
        ("permission review payout:p0 --format csv", ",HR-7,mia\n"),
        ("permission check account:main approver user:ann --explain", " for mia: HR-7"),
    ] {
        let out = output(&cluster, line).await;
        assert!(out.contains(expected), "{line}: {out}");
    }
    output(&cluster, "subject suspend user:eve --reason confirmed").await;
    assert_eq!(documents(&cluster, "subject list").await[0]["actor"], Value::Null, "the later terms have no actor");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_review_of_a_type_shows_each_conditional_grant_with_its_path_and_its_lifted_bans() {
    // More than fit into a bulk check, and with their bans more than a page of relationships.
    const PAYOUTS: usize = 105;
    let cluster = payouts(PAYOUTS).await;
    output(&cluster, "relationship touch payout:p7#banned@user:ann payout:p8#banned@user:ann").await;
    output(&cluster, "relationship delete payout:p7#banned@user:ann --actor friend").await;
    let grants = documents(&cluster, "permission review payout --permission approve").await;
    assert_eq!(grants.len(), PAYOUTS - 1);
    for grant in &grants {
        let through = grant["through"].as_array().expect("a list");
        let relations: Vec<&Value> = through.iter().map(|step| &step["relation"]).collect();
        assert_eq!(json!(relations), json!(["limit", "account", "approver"]), "{grant}");
        assert_eq!(through[2]["write"]["reason"], "HR-7");
        let lifters: Vec<&Value> =
            grant["deleted_exclusions"].as_array().into_iter().flatten().map(|it| &it["write"]["actor"]).collect();
        assert_eq!(
            json!(lifters),
            if grant["resource"] == "payout:p7" { json!(["friend"]) } else { json!([]) },
            "{grant}"
        );
    }
    assert_eq!(
        run_at(&cluster, 0, &["permission", "review", "payot"]).await.code,
        Some(1),
        "a misspelt type is no empty review"
    );
}
