//! Tests the AuthZEN API on a real node against the published decisions of the interoperability events and the
//! certification cases. The schemas and relationships are Quorate's own. The requests and answers are from the files of
//! the OpenID Foundation's working group; see `authzen/LICENSE`.

use serde_json::{Value, json};
use ureq::Agent;

use crate::api::serve_testing::Server;
use crate::harness::touch;

/// A server with a store for each scenario, which its key names.
struct Node {
    server: Server,
    agent: Agent,
}

impl Node {
    fn start() -> Self {
        let agent = Agent::config_builder().http_status_as_error(false).build().new_agent();
        Self { server: Server::start(&["--gateway-listen", "127.0.0.1:0"]), agent }
    }

    async fn fill(&self, key: &str, schema: &str, relationships: &str) {
        let client = self.server.client(key);
        client.write_schema(schema).await.expect("a valid schema");
        client.write(relationships.lines().map(touch)).await.expect("valid relationships");
    }

    /// The code, the answer, and the zookie that came with it.
    fn ask(&self, key: &str, path: &str, request: &Value) -> (u64, Value, Option<String>) {
        let address = self.server.gateway.as_ref().expect("it was asked for");
        let post = self.agent.post(format!("http://{address}{path}"));
        let post = post.header("Authorization", format!("Bearer {key}")).header("Content-Type", "application/json");
        let mut response = post.header("X-Request-ID", "case 1").send(request.to_string()).expect("it answers");
        assert_eq!(response.headers()["x-request-id"], "case 1");
        let zookie = response.headers().get("quorate-zookie").map(|zookie| zookie.to_str().expect("text").to_owned());
        let text = response.body_mut().read_to_string().expect("text");
        (response.status().as_u16().into(), serde_json::from_str(&text).unwrap_or(Value::String(text)), zookie)
    }

    /// Asks for each case of a file, and compares.
    fn replay(&self, key: &str, cases: &str) {
        for line in cases.lines() {
            let case: Value = serde_json::from_str(line).expect("a case on each line");
            let path = format!("/access/v1/{}", case["path"].as_str().expect("a path"));
            let (code, answer, _) = self.ask(key, &path, &case["request"]);
            assert_eq!(code, case["status"].as_u64().unwrap_or(200), "{line}: {answer}");
            if let Some(expected) = case.get("expected") {
                assert_eq!(essence(&answer), essence(expected), "{line}: {answer}");
            }
            for one in case["among"].as_array().into_iter().flatten() {
                assert!(answer["results"].as_array().expect("a list").contains(one), "{line}: {answer}");
            }
        }
    }
}

/// Decisions without the reasons for them, and results in one order.
fn essence(answer: &Value) -> Value {
    let decision = |one: &Value| one["decision"].clone();
    if let Some(all) = answer["evaluations"].as_array() {
        return all.iter().map(decision).collect();
    }
    let Some(results) = answer["results"].as_array() else { return decision(answer) };
    let mut results: Vec<String> = results.iter().map(Value::to_string).collect();
    results.sort_unstable();
    json!(results)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_published_searches_come_out_right_with_attributes() {
    let as_attribute = |line: &str| {
        let (resource, rest) = line.split_once('#').expect("a relationship");
        Some(match (resource.split_once(':')?, rest.split_once('@')?) {
            (("department", name), ("member", user)) => format!("{user}#department@string:{name}"),
            (("company", _), (_, user)) => format!("{user}#manager@bool:true"),
            (("record", _), ("company", _)) => format!("{resource}#everyone@user:*"),
            (("record", _), _) => line.replace("@department:", "@string:"),
            _ => return None,
        })
    };
    let data: Vec<String> = include_str!("authzen/search.txt").lines().filter_map(as_attribute).collect();
    let node = Node::start();
    node.fill("search", include_str!("../../../docs/examples/attributes/authzen.zed"), &data.join("\n")).await;
    node.replay("search", include_str!("authzen/search.jsonl"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_published_decisions_come_out_right() {
    let node = Node::start();
    node.fill("todo", include_str!("authzen/todo.zed"), include_str!("authzen/todo.txt")).await;
    node.replay("todo", include_str!("authzen/todo.jsonl"));
    node.fill("search", include_str!("authzen/search.zed"), include_str!("authzen/search.txt")).await;
    node.replay("search", include_str!("authzen/search.jsonl"));
    let schema = include_str!("authzen/certification.zed");
    let relationships = include_str!("authzen/certification.txt");
    node.fill("certification", schema, relationships).await;
    node.replay("certification", include_str!("authzen/certification.jsonl"));
    pages_and_descriptions(&node).await;
}

/// What the cases leave out: lists in pages, each at the state of the first, and where it is all to be found.
async fn pages_and_descriptions(node: &Node) {
    let ask = |path: &str, request: &Value| node.ask("search", path, request);
    for (searched, of) in [
        ("resource", json!({ "subject": { "type": "user", "id": "bob" }, "resource": { "type": "record" } })),
        ("subject", json!({ "subject": { "type": "user" }, "resource": { "type": "record", "id": "101" } })),
    ] {
        let path = format!("/access/v1/search/{searched}");
        let mut request = of;
        request["action"] = json!({ "name": "view" });
        let (_, whole, zookie) = ask(&path, &request);
        assert!(zookie.is_some() && whole["page"]["next_token"] == "", "{whole}");
        let mut found = Vec::new();
        let mut pages = 0;
        loop {
            request["page"]["limit"] = json!(3);
            let (code, page, _) = ask(&path, &request);
            assert_eq!(code, 200, "{page}");
            found.extend(page["results"].as_array().expect("a list").iter().cloned());
            pages += 1;
            request["page"]["token"] = page["page"]["next_token"].clone();
            if page["page"]["next_token"] == "" {
                break;
            }
            // What is written between two pages is on none of them.
            let late = format!("record:late-{pages}#owner@user:bob");
            node.server
                .client("search")
                .write([touch(&late), touch("record:101#owner@user:zoe")])
                .await
                .expect("valid");
        }
        assert!(pages >= 2 && json!(found) == whole["results"], "{pages} pages: {found:?}");
        request["action"]["name"] = "edit".into();
        request["page"]["token"] = "2.x.y".into();
        assert_eq!(ask(&path, &request).0, 400, "a token belongs to its query");
    }
    let address = node.server.gateway.as_ref().expect("it was asked for");
    let described = node.agent.get(format!("http://{address}/.well-known/authzen-configuration/stores/acme")).call();
    let described: Value =
        serde_json::from_str(&described.expect("without a key").body_mut().read_to_string().expect("text"))
            .expect("JSON");
    assert_eq!(described["policy_decision_point"], format!("http://{address}/stores/acme"));
    assert_eq!(described["search_action_endpoint"], format!("http://{address}/stores/acme/access/v1/search/action"));
}
