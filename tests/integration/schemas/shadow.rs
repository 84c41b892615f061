//! Tests shadow testing, which evaluates live checks under a second schema without changing any answer. A schema that
//! would remove access by mistake is found before it is written, and reported with the explanations under both schemas.
//! The same works offline, over a file of checks.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Cluster, Ran, SCHEMA, Settings, eventually, metric, run_at};

const LIMIT: Duration = Duration::from_secs(60);
const CHECK: &str = "document:plan#view@user:tom";
const SAME: Option<i32> = Some(0);
const DIFFERENT: Option<i32> = Some(3);

fn documents(ran: &Ran) -> Vec<Value> {
    ran.out.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{ran:?}"))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_test_finds_lost_access_before_the_schema_is_written() {
    let home = TempDir::new().unwrap();
    let file = |name: &str, text: &str| {
        let path = home.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    // Somebody tidies up, and forgets the viewers.
    let mistaken = SCHEMA.replace("view = viewer + owner", "view = owner");
    let schema = file("schema.zed", SCHEMA);
    let next = file("next.zed", &mistaken);
    let flags = ["--metrics-listen", "127.0.0.1:0"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::form_with(3, Settings { flags, ..Settings::default() }).await;
    let at = async |cluster: &Cluster, node, args: &[&str]| run_at(cluster, node, args).await;
    let done = |ran: Ran| {
        assert_eq!(ran.code, SAME, "{ran:?}");
        ran
    };
    done(at(&cluster, 0, &["schema", "write", &schema]).await);
    let tuples = ["document:plan#viewer@user:tom", "document:plan#owner@user:amy"];
    done(at(&cluster, 0, &["relationship", "touch", tuples[0], tuples[1]]).await);

    let started =
        done(at(&cluster, 1, &["schema", "shadow", "start", &next, "--share", "100%", "--json"]).await).json();
    assert_eq!((&started["schema"], &started["share"]), (&json!("next.zed"), &json!("100%")));
    // A node that restarts continues with the shadow.
    cluster.nodes[2].kill();
    cluster.nodes[2].start().await;
    let ask = async |cluster: &Cluster| {
        for node in 0..3 {
            for user in ["user:tom", "user:amy"] {
                let check = ["permission", "check", "document:plan", "view", user, "--consistency", "full"];
                done(at(cluster, node, &check).await);
            }
        }
    };
    let status = eventually("every node finds the difference", LIMIT, async || {
        // What there is no time for is dropped: so ask again.
        ask(&cluster).await;
        let status = done(at(&cluster, 2, &["schema", "shadow", "status", "--json"]).await).json();
        let nodes = status["nodes"].as_array().expect("a list").clone();
        let all = nodes.len() == 3 && nodes.iter().all(|node| node["different"].as_u64() > Some(0));
        if all { Ok(status) } else { Err(status) }
    })
    .await;
    let kinds = status["differences"].as_array().expect("a list");
    let [kind] = &kinds[..] else { panic!("one kind: {status}") };
    let named = [&kind["type"], &kind["permission"], &kind["would"]].map(Value::as_str);
    assert_eq!(named, [Some("document"), Some("view"), Some("deny")]);

    let found = documents(&done(at(&cluster, 0, &["schema", "shadow", "differences", "--json"]).await));
    let [difference] = &found[..] else { panic!("one check: {found:?}") };
    assert_eq!((&difference["check"], &difference["would"]), (&json!(CHECK), &json!("deny")));
    assert_eq!((&difference["now"]["allowed"], &difference["then"]["allowed"]), (&json!(true), &json!(false)));
    assert!(difference["now"]["explanation"].to_string().contains(tuples[0]), "what the answer rests on: {difference}");
    assert!(!difference["then"]["explanation"].to_string().contains(tuples[0]), "{difference}");
    let text = done(at(&cluster, 1, &["schema", "shadow", "differences"]).await).out;
    assert!(text.contains(CHECK) && text.contains(tuples[0]), "{text}");
    assert!(metric(&cluster.nodes[0], "quorate_shadow_checks_total{outcome=\"different\"}").await > 0.0);

    offline(&cluster, &file, &next).await;

    done(at(&cluster, 2, &["schema", "shadow", "stop"]).await);
    let status = done(at(&cluster, 0, &["schema", "shadow", "status", "--json"]).await).json();
    assert_eq!(status["shadow"], Value::Null, "{status}");
    cluster.assert_same_state().await;
}

async fn offline(cluster: &Cluster, file: &impl Fn(&str, &str) -> String, next: &str) {
    let compare = async |schema: &str, checks: &str| {
        let args = ["schema", "shadow", "check", schema, "--checks", checks, "--consistency", "full", "--json"];
        run_at(cluster, 0, &args).await
    };
    let checks = file("checks.txt", &format!("# who reads\ndocument:plan#view@user:amy\n\n{CHECK}\n"));
    let assertions = format!("schema: ''\nassertions:\n  assertTrue:\n    - \"{CHECK}\"\n");
    for checks in [&checks, &file("permissions.yaml", &assertions)] {
        let ran = compare(next, checks).await;
        assert_eq!(ran.code, DIFFERENT, "{ran:?}");
        let found = documents(&ran);
        let told: Vec<_> = found.iter().map(|one| (&one["check"], &one["would"], &one["line"])).collect();
        assert_eq!(told, [(&json!(CHECK), &json!("deny"), &json!(4))], "{ran:?}");
    }
    let versions = run_at(cluster, 1, &["schema", "versions", "--json"]).await;
    let current = documents(&versions)[0]["version"].as_str().expect("it has one").to_owned();
    let ran = compare(&current, &checks).await;
    assert_eq!((ran.code, ran.out.as_str()), (SAME, ""), "{ran:?}");
    let ran = compare(&current, &file("typo.txt", "document:plan#veiw@user:tom")).await;
    assert!(ran.code == Some(1) && ran.err.contains("1 checks failed"), "{ran:?}");
}
