//! Tests paginated lists and batched checks under floors (the minimum consistency level of an object type), at a node
//! and at an edge (a sidecar).

use serde_json::{Value, json};
use ureq::Agent;

use super::process::Edge;
use super::{QUERY, TUPLE, enforce};
use crate::harness::{Cluster, KEY, SCHEMA, Settings, delete, run_at, touch};

/// Where AuthZEN is served.
struct Searches {
    address: String,
    key: &'static str,
}

impl Searches {
    /// The status and the answer for a page with one result.
    fn page(&self, searched: &str, token: &str) -> (u16, Value) {
        let mut request = json!({
            "subject": { "type": "user", "id": "tom" },
            "action": { "name": "view" },
            "resource": { "type": "document", "id": "a" },
            "page": { "limit": 1, "token": token },
        });
        if searched != "action" {
            request[searched].as_object_mut().expect("an entity").remove("id");
        }
        let agent = Agent::config_builder().http_status_as_error(false).build().new_agent();
        let post = agent.post(format!("http://{}/access/v1/search/{searched}", self.address));
        let post = post.header("Authorization", format!("Bearer {}", self.key));
        let mut response =
            post.header("Content-Type", "application/json").send(request.to_string()).expect("it answers");
        let text = response.body_mut().read_to_string().expect("text");
        (response.status().as_u16(), serde_json::from_str(&text).unwrap_or(Value::String(text)))
    }

    /// The results from the page of `token` on, sorted.
    fn rest(&self, searched: &str, token: &str) -> Vec<String> {
        let mut token = token.to_owned();
        let mut found = Vec::new();
        loop {
            let (status, page) = self.page(searched, &token);
            assert_eq!(status, 200, "{searched} at {} after {found:?}: {page}", self.address);
            let name = |result: &Value| result["id"].as_str().or(result["name"].as_str()).expect("a name").to_owned();
            found.extend(page["results"].as_array().expect("a list").iter().map(name));
            token = next_token(&page);
            if token.is_empty() {
                found.sort_unstable();
                return found;
            }
        }
    }
}

fn next_token(page: &Value) -> String {
    page["page"]["next_token"].as_str().unwrap_or_default().to_owned()
}

async fn set_floor(cluster: &Cluster, floor: &str) {
    let ran = run_at(cluster, 0, &["floor", "set", &format!("document={floor}")]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn searches_have_all_their_pages_under_every_floor() {
    let cluster = Cluster::form_with(1, Settings { gateway: true, ..Settings::default() }).await;
    let client = cluster.client(0);
    let viewer = |document: &str, user: &str| format!("document:{document}#viewer@user:{user}");
    let viewers = [("a", "ann"), ("a", "bob"), ("a", "tom"), ("b", "tom"), ("c", "tom")];
    client.write(viewers.map(|(document, user)| touch(&viewer(document, user)))).await.expect("valid");
    let node = Searches { address: cluster.nodes[0].gateway_address(), key: KEY };

    // Without a floor, later pages have the state of the first, whatever is written meanwhile.
    let process = Edge::start(&cluster).await;
    let edge = Searches { address: process.address.clone(), key: "asks" };
    for place in [&node, &edge] {
        let [subjects, resources] = ["subject", "resource"].map(|searched| next_token(&place.page(searched, "").1));
        enforce(&client, touch(&viewer("a0", "tom"))).await;
        enforce(&client, touch(&viewer("a", "amy"))).await;
        assert_eq!(
            [place.rest("subject", &subjects), place.rest("resource", &resources)],
            [["bob", "tom"], ["b", "c"]]
        );
        enforce(&client, delete(&viewer("a0", "tom"))).await;
        enforce(&client, delete(&viewer("a", "amy"))).await;
    }
    process.stop().await;

    for floor in ["1h", "1ms", "fully-consistent"] {
        set_floor(&cluster, floor).await;
        let process = Edge::start(&cluster).await;
        let edge = Searches { address: process.address.clone(), key: "asks" };
        for place in [&node, &edge] {
            assert_eq!(place.rest("subject", ""), ["ann", "bob", "tom"], "{floor}");
            assert_eq!(place.rest("resource", ""), ["a", "b", "c"], "{floor}");
            assert_eq!(place.rest("action", ""), ["view"], "{floor}");
        }
        process.stop().await;
    }

    // Each page of subjects meets the floor, and none begins at a wrong place.
    let process = Edge::start(&cluster).await;
    let edge = Searches { address: process.address.clone(), key: "asks" };
    for place in [&node, &edge] {
        let (_, first) = place.page("subject", "");
        assert_eq!(first["results"][0]["id"], "ann", "{first}");
        client.write([delete(&viewer("a", "bob"))]).await.expect("valid");
        assert_eq!(place.rest("subject", &next_token(&first)), ["tom"]);
        client.write([delete(&viewer("a", "ann"))]).await.expect("valid");
        let (status, refusal) = place.page("subject", &next_token(&first));
        assert!(status == 503 && refusal.to_string().contains("without a token"), "{status} {refusal}");
        enforce(&client, touch(&viewer("a", "ann"))).await;
        enforce(&client, touch(&viewer("a", "bob"))).await;
    }

    let process = Edge::follow(&cluster.nodes[0].client_address, KEY, &["--client-key", "asks", "--local-only"]).await;
    let local = Searches { address: process.address.clone(), key: "asks" };
    assert_eq!([local.page("subject", "").0, local.page("resource", "").0], [503, 503]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checks_from_a_file_go_on_after_the_first_batch_under_a_floor() {
    let cluster = Cluster::form(1).await;
    let zookie = cluster.client(0).write([touch(TUPLE)]).await.expect("valid");
    set_floor(&cluster, "fully-consistent").await;
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("writable");
        path.display().to_string()
    };
    let checks = file("checks.txt", &format!("{QUERY}\n").repeat(2001));
    let schema = file("schema.zed", SCHEMA);

    let ran = run_at(&cluster, 0, &["permission", "bulk", &checks]).await;
    assert!(ran.code == Some(0) && ran.err.contains("2001 allowed"), "{}", ran.err);
    assert_eq!(ran.err.matches("a floor forbids").count(), 1, "{}", ran.err);
    let ran = run_at(&cluster, 0, &["schema", "shadow", "check", &schema, "--checks", &checks]).await;
    assert!(ran.code == Some(0) && ran.err.contains("0 of 2001"), "{ran:?}");
    // A state that the user names is never replaced.
    let exact = ["permission", "bulk", &checks, "--consistency", "exact", "--zookie", &zookie.token];
    let ran = run_at(&cluster, 0, &exact).await;
    assert!(ran.code != Some(0) && ran.out.is_empty() && ran.err.contains("floor"), "{}", ran.err);
}
