//! Tests OpenFGA's protocol on all nodes of a cluster, over gRPC and as JSON: a client's write is visible to its next
//! request, on any node. Also tests migrating an OpenFGA store.

use std::time::Duration;

use http::Method;
use serde_json::{Value, json};
use tonic::{Code, Request};
use ureq::Agent;

use crate::api::serve_testing::Server;
use crate::harness::wire::openfga::open_fga_service_client::OpenFgaServiceClient;
use crate::harness::wire::openfga::{
    CheckRequest, CheckRequestTupleKey, GetStoreRequest, ListObjectsRequest, StreamedListObjectsRequest,
};
use crate::harness::{Cluster, KEY, Settings, run};

/// A migration of a few tuples, on a machine that is busy with other tests.
const SOON: Duration = Duration::from_secs(60);

/// A client that asks another node each time, as behind a load balancer.
struct Client<'c> {
    cluster: &'c Cluster,
    agent: Agent,
    asked: usize,
}

impl Client<'_> {
    fn ask(&mut self, verb: Method, path: &str, body: Value) -> (u16, Value) {
        self.asked += 1;
        let address = self.cluster.nodes[self.asked % self.cluster.nodes.len()].gateway_address();
        let request = http::Request::builder().method(verb).uri(format!("http://{address}{path}"));
        let request = request.header("authorization", format!("Bearer {KEY}"));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut response = self.agent.run(request.body(body).expect("a request")).expect("a node answers");
        let text = response.body_mut().read_to_string().expect("text");
        (response.status().as_u16(), serde_json::from_str(&text).unwrap_or(Value::Null))
    }

    fn done(&mut self, verb: Method, path: &str, body: Value) -> Value {
        let (code, answer) = self.ask(verb, path, body);
        assert!((200..300).contains(&code), "{path}: {code} {answer}");
        answer
    }
}

/// A model where whoever has the relation may see a document.
fn model(relation: &str) -> Value {
    json!({
        "schema_version": "1.1",
        "type_definitions": [
            { "type": "user" },
            {
                "type": "document",
                "relations": {
                    relation: { "this": {} },
                    "can_view": { "computedUserset": { "relation": relation } },
                },
                "metadata": { "relations": { relation: { "directly_related_user_types": [{ "type": "user" }] } } },
            },
        ],
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_reads_its_own_writes_on_every_node() {
    let cluster = Cluster::form_with(3, Settings { gateway: true, ..Settings::default() }).await;
    let agent =
        Agent::config_builder().http_status_as_error(false).allow_non_standard_methods(true).build().new_agent();
    let mut client = Client { cluster: &cluster, agent, asked: 0 };

    let created = client.done(Method::POST, "/stores", json!({ "name": "Team A/1" }));
    let id = created["id"].as_str().expect("it has one").to_owned();
    let store = format!("/stores/{id}");
    let tuple = |user: usize, relation: &str| {
        let user = format!("user:{user}");
        json!({ "user": user, "relation": relation, "object": "document:1" })
    };
    for round in 0..4 {
        // Names that no earlier model has, so that a node that lags could not answer.
        let relation = format!("viewer_{round}");
        let written = client.done(Method::POST, &format!("{store}/authorization-models"), model(&relation));
        let latest = client.done(Method::GET, &format!("{store}/authorization-models?page_size=1"), Value::Null);
        assert_eq!(latest["authorization_models"][0]["id"], written["authorization_model_id"]);
        client.done(
            Method::POST,
            &format!("{store}/write"),
            json!({ "writes": { "tuple_keys": [tuple(round, &relation)] } }),
        );
        let check = json!({ "tuple_key": tuple(round, "can_view") });
        assert_eq!(client.done(Method::POST, &format!("{store}/check"), check)["allowed"], true, "round {round}");
        // Under the latest model, tuples of others do not count.
        let earlier = json!({ "tuple_key": tuple(round + 4, "can_view") });
        assert_eq!(client.done(Method::POST, &format!("{store}/check"), earlier)["allowed"], false);
    }

    let mut fga =
        OpenFgaServiceClient::connect(format!("http://{}", cluster.nodes[1].client_address)).await.expect("up");
    let store_id = id.clone();
    let user = "user:3".to_owned();
    let list = ListObjectsRequest {
        store_id: store_id.clone(),
        r#type: "document".to_owned(),
        relation: "can_view".to_owned(),
        user: user.clone(),
        ..ListObjectsRequest::default()
    };
    assert_eq!(fga.list_objects(keyed(list.clone())).await.expect("it is there").into_inner().objects, ["document:1"]);
    let stream = StreamedListObjectsRequest {
        store_id: list.store_id,
        r#type: list.r#type,
        relation: list.relation,
        user: list.user,
        ..StreamedListObjectsRequest::default()
    };
    let mut stream = fga.streamed_list_objects(keyed(stream)).await.expect("it is there").into_inner();
    assert_eq!(stream.message().await.expect("one").expect("one").object, "document:1");
    assert_eq!(stream.message().await.expect("its end"), None);

    let key = |relation: &str| CheckRequestTupleKey {
        user: user.clone(),
        relation: relation.to_owned(),
        object: "document:1".to_owned(),
    };
    let check = |relation: &str| CheckRequest {
        store_id: store_id.clone(),
        tuple_key: Some(key(relation)),
        ..CheckRequest::default()
    };
    let answer = fga.check(keyed(check("can_view"))).await.expect("an answer");
    assert!(answer.metadata().contains_key("quorate-zookie") && answer.into_inner().allowed);
    let refused = fga.check(keyed(check("owner"))).await.expect_err("the model has no such relation");
    // The number of an error is none of gRPC's.
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::Unknown, "invalid relation: relation 'document#owner' not found")
    );
    assert_eq!(fga.check(check("can_view")).await.expect_err("there is no key").code(), Code::Unauthenticated);

    client.done(Method::DELETE, &store, Value::Null);
    assert_eq!(client.ask(Method::GET, &store, Value::Null).0, 404);
    let gone = fga.get_store(keyed(GetStoreRequest { store_id })).await.expect_err("it is deleted");
    assert_eq!(gone.message(), "Store ID not found");
    cluster.assert_same_state().await;
}

/// On every node, before and after the history of the writes has passed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_age_of_a_tuple_and_changes_since_a_time_are_right_or_refused() {
    const KEPT: u64 = 10;
    let settings = Settings { gateway: true, history: Some((1_000, KEPT)), ..Settings::default() };
    let cluster = Cluster::form_with(3, settings).await;
    let agent =
        Agent::config_builder().http_status_as_error(false).allow_non_standard_methods(true).build().new_agent();
    let mut client = Client { cluster: &cluster, agent, asked: 0 };
    let id = client.done(Method::POST, "/stores", json!({ "name": "sessions" }))["id"].clone();
    let store = format!("/stores/{}", id.as_str().expect("it has one"));
    client.done(Method::POST, &format!("{store}/authorization-models"), model("holder"));
    let tuple = |user: &str, object: &str| json!({ "user": user, "relation": "holder", "object": object });
    let change = |client: &mut Client<'_>, what: &str, user: &str, object: &str| {
        let body = json!({ what: { "tuple_keys": [tuple(user, object)] } });
        client.done(Method::POST, &format!("{store}/write"), body);
    };
    change(&mut client, "writes", "user:old", "document:1");
    change(&mut client, "writes", "user:stays", "document:1");
    let ages = |client: &mut Client<'_>| {
        let read = json!({ "tuple_key": { "object": "document:1" } });
        let nodes = [(); 3].map(|()| client.done(Method::POST, &format!("{store}/read"), read.clone()));
        assert!(nodes.iter().all(|node| *node == nodes[0]), "{nodes:?}");
        nodes[0]["tuples"].as_array().expect("a list").clone()
    };
    let first = ages(&mut client);
    let since = first[0]["timestamp"].as_str().expect("a time").to_owned();
    change(&mut client, "deletes", "user:old", "document:1");
    change(&mut client, "writes", "user:new", "document:1");
    let path = format!("{store}/changes?page_size=100&start_time={since}");
    let told = |answer: &Value| {
        let text = |change: &Value| format!("{} {}", change["tuple_key"]["user"], change["operation"]).replace('"', "");
        answer["changes"].as_array().expect("a list").iter().take(4).map(text).collect::<Vec<_>>()
    };
    let all = ["user:old TUPLE_OPERATION_WRITE", "user:stays TUPLE_OPERATION_WRITE", "user:old TUPLE_OPERATION_DELETE"];
    let all = [&all[..], &["user:new TUPLE_OPERATION_WRITE"]].concat();
    let token =
        client.done(Method::GET, &format!("{store}/changes?page_size=1"), Value::Null)["continuation_token"].clone();
    let mut refused = 0;
    let mut written = 0;
    while refused < 3 {
        written += 1;
        assert!(written < 2_000, "history is never given up");
        change(&mut client, "writes", &format!("user:{written}"), "document:2");
        let (code, answer) = client.ask(Method::GET, &path, Value::Null);
        // Each time another node, of which one may be behind.
        refused = if code == 200 { 0 } else { refused + 1 };
        match code {
            200 => assert_eq!(told(&answer), all),
            _ => assert_eq!((code, &answer["code"]), (400, &json!("invalid_start_time")), "{answer}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // Now behind user:new.
    assert_eq!(ages(&mut client)[1], first[1], "the time of its write, for as long as it exists");
    let token = token.as_str().expect("a token");
    // It stands behind the first change, so it expires a little later.
    let path = format!("{store}/changes?continuation_token={token}");
    let (mut code, mut answer) = client.ask(Method::GET, &path, Value::Null);
    while code == 200 {
        written += 1;
        assert!(written < 2_000, "history is never given up");
        change(&mut client, "writes", &format!("user:{written}"), "document:2");
        tokio::time::sleep(Duration::from_millis(20)).await;
        (code, answer) = client.ask(Method::GET, &path, Value::Null);
    }
    assert_eq!((code, &answer["code"]), (400, &json!("invalid_continuation_token")), "{answer}");
    assert!(answer["message"].as_str().is_some_and(|text| text.contains("has expired")), "{answer}");
    cluster.assert_same_state().await;
}

/// Two servers for tests stand for the old one and the new one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_moves_with_its_ids_and_is_followed() {
    let servers = [(); 2].map(|()| Server::start(&["--gateway-listen", "127.0.0.1:0"]));
    let [old, new] = &servers;
    let id = ask(old, Method::POST, "/stores", json!({ "name": "Old one" }))["id"].clone();
    let store = format!("/stores/{}", id.as_str().expect("it has one"));
    let written = ask(old, Method::POST, &format!("{store}/authorization-models"), model("viewer"));
    let tuple = |user: &str| json!({ "user": format!("user:{user}"), "relation": "viewer", "object": "document:1" });
    let write = |users: &[&str]| {
        let tuples: Vec<Value> = users.iter().map(|user| tuple(user)).collect();
        ask(old, Method::POST, &format!("{store}/write"), json!({ "writes": { "tuple_keys": tuples } }))
    };
    write(&["anne@example.org", "bob"]);
    let ages = |server: &Server| {
        let read = ask(server, Method::POST, &format!("{store}/read"), json!({}));
        let tuples = read["tuples"].as_array().expect("a list").iter();
        tuples.map(|tuple| (tuple["key"]["user"].clone(), tuple["timestamp"].clone())).collect::<Vec<_>>()
    };
    let state = tempfile::TempDir::new().unwrap();
    let moved = async || {
        let sides = ["--from", &old.address, "--from-key", KEY, "--endpoint", &new.address, "--key", KEY, "--json"];
        let ran =
            run(&[&["migrate", "from-openfga", "--state", state.path().to_str().unwrap()], &sides[..]].concat(), SOON)
                .await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.json()["stores"][0].clone()
    };
    let report = moved().await;
    assert_eq!((&report["id"], &report["tuples"], &report["models"]), (&id, &json!(2), &json!(1)));
    let model_id = &written["authorization_model_id"];
    let check = |user: &str| {
        let query = json!({ "tuple_key": tuple(user), "authorization_model_id": model_id });
        ask(new, Method::POST, &format!("{store}/check"), query)["allowed"] == true
    };
    assert!(check("anne@example.org") && check("bob"));
    assert_eq!(ages(new), ages(old), "a copy is as old as its original");

    // A second run finds what is there, and takes away what is gone.
    let delete = json!({ "deletes": { "tuple_keys": [tuple("bob")] } });
    ask(old, Method::POST, &format!("{store}/write"), delete);
    write(&["carl"]);
    assert_eq!(moved().await["tuples"], 2);
    assert!(check("carl") && !check("bob"));
    assert_eq!(ages(new), ages(old));
}

/// OpenFGA's protocol assigns new ids, in this server as in OpenFGA.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_moves_back_under_new_ids_that_are_kept() {
    let servers = [(); 2].map(|()| Server::start(&["--gateway-listen", "127.0.0.1:0"]));
    let [here, there] = &servers;
    let id = ask(here, Method::POST, "/stores", json!({ "name": "Old one" }))["id"].clone();
    let store = format!("/stores/{}", id.as_str().expect("it has one"));
    let models = format!("{store}/authorization-models");
    let tuple = |user: &str, relation: &str| json!({ "user": user, "relation": relation, "object": "document:1" });
    let write = |tuples: Value| ask(here, Method::POST, &format!("{store}/write"), tuples);
    let first = ask(here, Method::POST, &models, model("viewer"))["authorization_model_id"].clone();
    write(
        json!({ "writes": { "tuple_keys": [tuple("user:anne@example.org", "viewer"), tuple("user:bob", "viewer")] } }),
    );
    // Under the latest model, nothing of that counts; and it is there all the same.
    let second = ask(here, Method::POST, &models, model("reader"))["authorization_model_id"].clone();
    write(json!({ "writes": { "tuple_keys": [tuple("user:carl", "reader")] } }));
    let asserted = json!({ "assertions": [{ "tuple_key": tuple("user:carl", "reader"), "expectation": true }] });
    let assertions = |store: &str, model: &Value| format!("{store}/assertions/{}", model.as_str().expect("an id"));
    ask(here, Method::PUT, &assertions(&store, &second), asserted.clone());

    let directory = tempfile::tempdir().expect("a directory");
    let ids = directory.path().join("ids.json");
    let moved = async || {
        let ids = ids.to_str().expect("text");
        let sides = ["--to", &there.address, "--to-key", KEY, "--endpoint", &here.address, "--key", KEY];
        let ran = run(&[&["migrate", "to-openfga", "--ids", ids, "--json"], &sides[..]].concat(), SOON).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.json()["stores"][0].clone()
    };
    let report = moved().await;
    assert_eq!((&report["id"], &report["tuples"], &report["models"]), (&id, &json!(3), &json!(2)));
    assert!(report["new_id"].is_string() && report["new_id"] != id, "{report}");
    let copy = format!("/stores/{}", report["new_id"].as_str().expect("an id"));
    let new_ids = &report["new_model_ids"];
    let of = |id: &Value| new_ids[id.as_str().expect("an id")].clone();
    assert!(of(&first) != first && of(&second) != of(&first) && of(&second).is_string(), "{report}");
    let check = |user: &str, relation: &str, model: &Value| {
        let query = json!({ "tuple_key": tuple(user, relation), "authorization_model_id": of(model) });
        ask(there, Method::POST, &format!("{copy}/check"), query)["allowed"] == true
    };
    assert!(check("user:anne@example.org", "can_view", &first) && check("user:carl", "can_view", &second));
    assert!(!check("user:bob", "can_view", &second));
    assert_eq!(
        ask(there, Method::GET, &assertions(&copy, &of(&second)), Value::Null)["assertions"][0]["expectation"],
        true
    );

    // The next run finds its copy, and takes over what changed.
    write(json!({ "deletes": { "tuple_keys": [tuple("user:bob", "viewer")] } }));
    write(json!({ "writes": { "tuple_keys": [tuple("user:dora", "reader")] } }));
    let again = moved().await;
    assert_eq!((&again["new_id"], &again["new_model_ids"], &again["tuples"]), (&report["new_id"], new_ids, &json!(3)));
    assert!(check("user:dora", "can_view", &second) && !check("user:bob", "can_view", &first));
    let kept: Value = serde_json::from_slice(&std::fs::read(&ids).expect("it is kept")).expect("JSON");
    assert_eq!(kept["stores"][id.as_str().expect("an id")]["id"], report["new_id"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_limits_of_requests_are_settings() {
    let names = ["checks-per-batch-check", "tuples-per-write", "types-per-authorization-model"];
    let flags = names.map(|name| format!("--openfga-max-{name}=200")).into();
    let cluster = Cluster::form_with(1, Settings { gateway: true, flags, ..Settings::default() }).await;
    let agent = Agent::config_builder().http_status_as_error(false).build().new_agent();
    let mut client = Client { cluster: &cluster, agent, asked: 0 };
    let created = client.done(Method::POST, "/stores", json!({ "name": "limits" }));
    let store = format!("/stores/{}", created["id"].as_str().expect("it has one"));
    client.done(Method::POST, &format!("{store}/authorization-models"), model("viewer"));
    let tuple = |n: usize| json!({ "user": "user:ada", "relation": "viewer", "object": format!("document:{n}") });
    for count in [201, 200] {
        // Each check has a context of its own, and so is evaluated by itself.
        let check = |n: usize| {
            let contextual = json!({ "tuple_keys": [tuple(n - n % 2)] });
            json!({ "tuple_key": tuple(n), "correlation_id": n.to_string(), "contextual_tuples": contextual })
        };
        let types: Value = (0..count).map(|n| json!({ "type": format!("kind{n}") })).collect();
        let requests = [
            ("batch-check", json!({ "checks": (0..count).map(check).collect::<Value>() })),
            ("write", json!({ "writes": { "tuple_keys": (0..count).map(tuple).collect::<Value>() } })),
            ("authorization-models", json!({ "schema_version": "1.1", "type_definitions": types })),
        ];
        for (name, (path, body)) in names.into_iter().zip(requests) {
            let (code, answer) = client.ask(Method::POST, &format!("{store}/{path}"), body);
            if count > 200 {
                assert!(code == 400 && answer["message"].as_str().is_some_and(|it| it.contains(name)), "{answer}");
                continue;
            }
            assert!(code < 300, "{path}: {answer}");
            if path == "batch-check" {
                assert!((0..count).all(|n| answer["result"][n.to_string()]["allowed"] == (n % 2 == 0)), "{answer}");
            }
        }
    }
}

/// What a server for tests answers over HTTP.
fn ask(server: &Server, verb: Method, path: &str, body: Value) -> Value {
    let agent =
        Agent::config_builder().http_status_as_error(false).allow_non_standard_methods(true).build().new_agent();
    let address = server.gateway.as_deref().expect("it has one");
    let request = http::Request::builder().method(verb).uri(format!("http://{address}{path}"));
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = request.header("authorization", format!("Bearer {KEY}")).body(body);
    let mut response = agent.run(request.expect("a request")).expect("it answers");
    let status = response.status();
    let text = response.body_mut().read_to_string().expect("text");
    assert!(status.is_success(), "{path}: {status} {text}");
    serde_json::from_str(&text).unwrap_or(Value::Null)
}

fn keyed<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().expect("plain text"));
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inline_condition_expressions_are_refused_as_documented() {
    let cluster = Cluster::form_with(1, Settings { gateway: true, ..Settings::default() }).await;
    let post = |path: &str, body| crate::harness::http(&cluster.nodes[0].gateway_address(), KEY, path, &body);
    let store: Value = serde_json::from_str(&post("/stores", json!({ "name": "bots" })).1).expect("JSON");
    let runner = json!({ "directly_related_user_types": [{ "type": "bot", "condition": "$expression" }] });
    let action = json!({
        "type": "action", "relations": { "runner": { "this": {} } }, "metadata": { "relations": { "runner": runner } },
    });
    let model = json!({ "schema_version": "1.1", "type_definitions": [{ "type": "bot" }, action] });
    let (code, text) = post(&format!("/stores/{}/authorization-models", store["id"].as_str().expect("an id")), model);
    assert!(code == 400 && text.contains("is experimental in OpenFGA and not supported"), "{code} {text}");
    assert!(include_str!("../../../docs/reference/openfga.md").contains("with $expression]"));
}
