//! Tests the life cycle of a schema version: stored as a candidate, released so that requests can name it, rolled out
//! in steps under load, rolled back, and activated. All nodes must choose the same version for the same request.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Cluster, KEY, Load, Ran, SCHEMA, Settings, fully, run_at, touch};

const CHECK: [&str; 6] = ["permission", "check", "document:plan", "view", "user:u1", "--consistency=full"];
const ALLOWED: Option<i32> = Some(0);
const FAILED: Option<i32> = Some(1);
const DENIED: Option<i32> = Some(3);
/// So many that half of them is never none or all.
const READERS: usize = 40;

/// The relationships of the readers.
fn readers() -> Vec<String> {
    (0..READERS).map(|reader| format!("document:plan#viewer@user:u{reader}")).collect()
}

/// Runs a command, which must succeed.
async fn done(cluster: &Cluster, node: usize, args: &[&str]) -> Ran {
    let ran = run_at(cluster, node, args).await;
    assert_eq!(ran.code, ALLOWED, "{ran:?}");
    ran
}

/// Keeps the schema as a candidate. Returns its version.
async fn keep(cluster: &Cluster, node: usize, schema: &str) -> String {
    let kept = done(cluster, node, &["schema", "write", "--candidate", schema, "--json"]).await.json();
    kept["version"].as_str().expect("it has one").to_owned()
}

/// Which of the readers may view the document; all nodes say the same.
async fn allowed(cluster: &Cluster) -> Vec<usize> {
    let mut answers = Vec::new();
    for client in cluster.clients() {
        let mut allowed = Vec::new();
        for reader in 0..READERS {
            let answer = client.check(&format!("document:plan#view@user:u{reader}"), fully()).await.unwrap();
            allowed.extend(answer.allowed.then_some(reader));
        }
        answers.push(allowed);
    }
    assert!(
        answers.iter().all(|answer| *answer == answers[0]),
        "every node gives everybody the same version: {answers:?}"
    );
    answers.swap_remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_goes_into_force_by_steps_and_back() {
    let home = TempDir::new().unwrap();
    let next = home.path().join("next.zed");
    // Nobody views a document by being named as its viewer any more.
    fs::write(&next, SCHEMA.replace("view = viewer + owner", "view = owner")).unwrap();
    let next = next.display().to_string();
    let cluster = Cluster::form_with(3, Settings { gateway: true, ..Settings::default() }).await;
    cluster.client(0).write(readers().iter().map(|tuple| touch(tuple))).await.unwrap();

    let version = keep(&cluster, 0, &next).await;
    let named = [&CHECK[..], &["--schema-version", &version]].concat();
    let refused = run_at(&cluster, 1, &named).await;
    assert!(refused.code == FAILED && refused.err.contains("is not released"), "{refused:?}");
    assert_eq!(allowed(&cluster).await.len(), READERS, "a candidate changes nothing");

    done(&cluster, 1, &["schema", "release", &version]).await;
    for node in 0..3 {
        assert_eq!(run_at(&cluster, node, &named).await.code, DENIED);
        assert_eq!(run_at(&cluster, node, &CHECK).await.code, ALLOWED, "who names no version gets the one in force");
    }
    by_http(&cluster, &version);
    done(&cluster, 2, &["schema", "retire", &version]).await;
    for node in 0..3 {
        let refused = run_at(&cluster, node, &named).await;
        assert!(refused.code == FAILED && refused.err.contains("was retired at index"), "{refused:?}");
    }

    let version = keep(&cluster, 0, &next).await;
    roll_out(&cluster, &version, &next).await;
    let versions = done(&cluster, 0, &["schema", "versions", "--json"]).await;
    let newest: Value = serde_json::from_str(versions.out.lines().next().expect("there is one")).unwrap();
    assert_eq!((&newest["version"], &newest["state"]), (&json!(version), &json!(["in force"])), "{versions:?}");
    cluster.assert_same_state().await;
}

/// The gateway takes the version as a header.
fn by_http(cluster: &Cluster, version: &str) {
    let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
    let check = |version: &str| {
        let request = agent.post(format!("http://{}/v1/permissions/check", cluster.nodes[0].gateway_address()));
        let request =
            request.header("Authorization", format!("Bearer {KEY}")).header("quorate-schema-version", version);
        let body = json!({
            "consistency": { "fullyConsistent": true }, "permission": "view",
            "resource": { "objectType": "document", "objectId": "plan" },
            "subject": { "object": { "objectType": "user", "objectId": "u1" } },
        });
        let mut answer = request.send(body.to_string()).expect("it answers");
        let text = answer.body_mut().read_to_string().expect("it is text");
        (answer.status().as_u16(), text)
    };
    let (code, text) = check(version);
    assert!(code == 200 && text.contains("PERMISSIONSHIP_NO_PERMISSION"), "{code} {text}");
    let (code, text) = check("1-00000000");
    assert!(code == 404 && text.contains("1-00000000"), "{code} {text}");
}

/// Rolls the version out in steps under load, takes it back, and at last puts it into force.
async fn roll_out(cluster: &Cluster, version: &str, next: &str) {
    let mut load = Load::start(&cluster.clients(), 1);
    let start = ["schema", "rollout", "start", version, "--by", "subject", "--share"];
    done(cluster, 1, &[&start[..], &["30%"]].concat()).await;
    let first = allowed(cluster).await;
    assert!(!first.is_empty() && first.len() < READERS, "some get the new version: {first:?}");
    done(cluster, 2, &["schema", "rollout", "step", "--share", "70%"]).await;
    let second = allowed(cluster).await;
    assert!(second.len() < first.len() && second.iter().all(|reader| first.contains(reader)), "{first:?} {second:?}");
    let status = done(cluster, 0, &["schema", "rollout", "status", "--json"]).await.json();
    let rollout = &status["rollout"];
    assert_eq!((&rollout["version"], &rollout["share"]), (&json!(version), &json!("70%")), "{status}");
    let refused = run_at(cluster, 0, &["schema", "write", next]).await;
    assert!(refused.code == FAILED && refused.err.contains("is being rolled out"), "{refused:?}");

    done(cluster, 2, &["schema", "rollout", "back"]).await;
    assert_eq!(allowed(cluster).await.len(), READERS);
    done(cluster, 0, &[&start[..], &["100%"]].concat()).await;
    assert_eq!(allowed(cluster).await.len(), 0);
    done(cluster, 1, &["schema", "rollout", "finish"]).await;
    assert_eq!(allowed(cluster).await.len(), 0);
    load.progress(10).await;
    load.stop().await;
    let readers = readers();
    let readers: Vec<&str> = readers.iter().map(String::as_str).collect();
    load.verify_exactly_with(&cluster.client(0), &readers).await;
}
