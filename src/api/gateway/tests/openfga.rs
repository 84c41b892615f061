//! Tests OpenFGA's HTTP API with the requests that its SDKs send, and the parts of the answers that they read.

use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::{Answer, Site};

const NO_STORE: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

/// A node, and a store with a model.
struct Store {
    site: Site,
    id: String,
    model: String,
}

impl Store {
    async fn create() -> Self {
        let site = Site::start().await;
        let mut store = Self { site, id: String::new(), model: String::new() };
        let created = store.ask(Method::POST, "/stores", json!({ "name": "My store" })).await;
        assert_eq!(created.code, StatusCode::CREATED, "{created:?}");
        let created = created.json();
        assert_eq!(created["name"], "My store");
        assert!(created["created_at"].is_string() && created["updated_at"].is_string(), "{created}");
        store.id = created["id"].as_str().expect("it has one").to_owned();
        let written = store.in_store(Method::POST, "authorization-models", model()).await;
        assert_eq!(written.code, StatusCode::CREATED, "{written:?}");
        store.model = written.json()["authorization_model_id"].as_str().expect("it has one").to_owned();
        store
    }

    async fn ask(&self, verb: Method, path: &str, body: Value) -> Answer {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.site.send(verb, path, &[("authorization", "Bearer a key")], body).await
    }

    async fn in_store(&self, verb: Method, path: &str, body: Value) -> Answer {
        self.ask(verb, &format!("/stores/{}/{path}", self.id), body).await
    }

    /// The successful answer to a query.
    async fn post(&self, path: &str, body: Value) -> Value {
        let answer = self.in_store(Method::POST, path, body).await;
        assert_eq!(answer.code, StatusCode::OK, "{path}: {answer:?}");
        answer.json()
    }

    /// The HTTP code, code and message of a refusal.
    async fn refused(&self, path: &str, body: Value) -> (u16, String, String) {
        let answer = self.in_store(Method::POST, path, body).await;
        refusal(&answer)
    }
}

fn refusal(answer: &Answer) -> (u16, String, String) {
    let text = |name: &str| answer.json()[name].as_str().unwrap_or_default().to_owned();
    (answer.code.as_u16(), text("code"), text("message"))
}

fn model() -> Value {
    let user = json!([{ "type": "user" }]);
    json!({
        "schema_version": "1.1",
        "type_definitions": [
            { "type": "user" },
            {
                "type": "document",
                "relations": {
                    "writer": { "this": {} },
                    "viewer": { "union": { "child": [
                        { "this": {} },
                        { "computedUserset": { "object": "", "relation": "writer" } },
                    ] } },
                },
                "metadata": { "relations": {
                    "writer": { "directly_related_user_types": user },
                    "viewer": { "directly_related_user_types": [{ "type": "user" }, { "type": "user", "condition": "low" }] },
                } },
            },
        ],
        "conditions": { "low": {
            "name": "low",
            "expression": "count < 200",
            "parameters": { "count": { "type_name": "TYPE_NAME_INT" } },
        } },
    })
}

fn key(user: &str, relation: &str, object: &str) -> Value {
    json!({ "user": user, "relation": relation, "object": object })
}

fn write(tuples: &[Value]) -> Value {
    json!({ "writes": { "tuple_keys": tuples, "on_duplicate": "error" } })
}

#[tokio::test]
async fn stores_and_models_come_and_go() {
    let store = Store::create().await;
    let get = async |path: &str| store.ask(Method::GET, path, Value::Null).await;
    let listed = get("/stores?page_size=10&continuation_token=").await.json();
    assert_eq!((&listed["stores"][0]["id"], &listed["continuation_token"]), (&json!(store.id), &json!("")));
    assert_eq!(listed["stores"][0]["deleted_at"], Value::Null);
    assert_eq!(get("/stores?name=other+name").await.json()["stores"], json!([]));

    let newer = store.in_store(Method::POST, "authorization-models", model()).await;
    let newer = newer.json()["authorization_model_id"].clone();
    let models = format!("/stores/{}/authorization-models", store.id);
    let page = get(&format!("{models}?page_size=1")).await.json();
    assert_eq!(page["authorization_models"][0]["id"], newer, "the latest comes first");
    let token = page["continuation_token"].as_str().expect("there is more").to_owned();
    let page = get(&format!("{models}?page_size=1&continuation_token={}", token.replace('=', "%3D"))).await.json();
    assert_eq!(
        (&page["authorization_models"][0]["id"], &page["continuation_token"]),
        (&json!(store.model), &json!(""))
    );
    let read = get(&format!("{models}/{}", store.model)).await.json();
    let document = &read["authorization_model"]["type_definitions"][1];
    assert_eq!(document["relations"]["viewer"], model()["type_definitions"][1]["relations"]["viewer"]);
    assert_eq!(document["metadata"]["source_info"], Value::Null);

    let assertions = format!("assertions/{}", store.model);
    let assertion = json!({ "tuple_key": key("user:anne", "viewer", "document:1"), "expectation": true });
    let written = store.in_store(Method::PUT, &assertions, json!({ "assertions": [assertion] })).await;
    assert_eq!((written.code, written.text.as_str()), (StatusCode::NO_CONTENT, ""));
    assert_eq!(written.headers["openfga-authorization-model-id"], store.model.as_str());
    let read = store.in_store(Method::GET, &assertions, Value::Null).await.json();
    assert_eq!(
        (&read["assertions"][0]["expectation"], &read["authorization_model_id"]),
        (&json!(true), &json!(store.model))
    );

    let path = format!("/stores/{}", store.id);
    let deleted = store.ask(Method::DELETE, &path, Value::Null).await;
    assert_eq!((deleted.code, deleted.text.as_str()), (StatusCode::NO_CONTENT, ""));
    let gone = get(&path).await;
    for answer in [&written, &deleted, &gone] {
        assert_eq!(answer.headers["openfga-store-id"], store.id.as_str(), "{answer:?}");
    }
    assert_eq!(refusal(&gone), (404, "store_id_not_found".to_owned(), "Store ID not found".to_owned()));
}

#[tokio::test]
async fn tuples_are_written_read_and_followed() {
    let store = Store::create().await;
    let mut bounded = key("user:carl", "viewer", "document:1");
    bounded["condition"] = json!({ "name": "low", "context": {} });
    let written =
        store.in_store(Method::POST, "write", write(&[key("user:anne", "writer", "document:1"), bounded])).await;
    assert_eq!((written.code, written.text.as_str()), (StatusCode::OK, "{}"));
    assert!(written.headers.contains_key("quorate-zookie"));
    assert_eq!(written.headers["openfga-authorization-model-id"], store.model.as_str());

    let read = store.post("read", json!({ "tuple_key": { "object": "document:1" }, "page_size": 1 })).await;
    let token = read["continuation_token"].as_str().expect("there is more").to_owned();
    let rest = json!({ "tuple_key": { "object": "document:1" }, "page_size": 1, "continuation_token": token });
    let rest = store.post("read", rest).await;
    assert_eq!((read["tuples"].as_array().map(Vec::len), &rest["continuation_token"]), (Some(1), &json!("")));
    let all = [&read["tuples"][0], &rest["tuples"][0]];
    assert!(all.iter().any(|tuple| tuple["key"]["condition"]["name"] == "low"), "{all:?}");
    assert!(all.iter().any(|tuple| tuple["key"]["condition"].is_null()), "{all:?}");

    let changes = format!("/stores/{}/changes?type=document", store.id);
    let seen = store.ask(Method::GET, &changes, Value::Null).await.json();
    assert_eq!(seen["changes"].as_array().map(Vec::len), Some(2), "{seen}");
    let delete =
        json!({ "deletes": { "tuple_keys": [key("user:anne", "writer", "document:1")], "on_missing": "error" } });
    store.post("write", delete.clone()).await;
    let token = seen["continuation_token"].as_str().expect("it goes on").replace('=', "%3D");
    let next = store.ask(Method::GET, &format!("{changes}&continuation_token={token}"), Value::Null).await.json();
    assert_eq!(next["changes"][0]["operation"], "TUPLE_OPERATION_DELETE", "{next}");
    let other = format!("/stores/{}/changes?continuation_token={token}", store.id);
    let other = refusal(&store.ask(Method::GET, &other, Value::Null).await);
    assert_eq!(other.1, "query_string_type_continuation_token_mismatch");

    let refused = store.refused("write", delete).await;
    assert_eq!((refused.0, refused.1.as_str()), (400, "write_failed_due_to_invalid_input"), "{refused:?}");
    assert!(refused.2.starts_with("cannot delete a tuple which does not exist"), "{refused:?}");
    assert_eq!(store.refused("write", json!({})).await.1, "invalid_write_input");
    let malformed = store.refused("write", write(&[key("user:a", "owner", "document:1")])).await;
    let message = "Invalid tuple 'document:1#owner@user:a'. Reason: relation 'document#owner' not found";
    assert_eq!(malformed, (400, "validation_error".to_owned(), message.to_owned()));
}

#[tokio::test]
async fn queries_are_answered() {
    let store = Store::create().await;
    store
        .post("write", write(&[key("user:anne", "writer", "document:1"), key("user:bob", "viewer", "document:2")]))
        .await;
    let anne = key("user:anne", "viewer", "document:1");
    let answer = store.in_store(Method::POST, "check", json!({ "tuple_key": anne, "trace": false })).await;
    assert_eq!(answer.text, r#"{"allowed":true,"resolution":""}"#);
    assert_eq!(answer.headers["openfga-authorization-model-id"], store.model.as_str());
    let carl = key("user:carl", "viewer", "document:1");
    let mut contextual = carl.clone();
    contextual["condition"] = json!({ "name": "low" });
    let mut ask =
        json!({ "tuple_key": carl, "contextual_tuples": { "tuple_keys": [contextual] }, "context": { "count": 5 } });
    assert_eq!(store.post("check", ask.clone()).await["allowed"], true);
    ask["context"] = json!({});
    assert_eq!(store.refused("check", ask).await.1, "validation_error", "the answer hangs on a value that is missing");

    let checks = json!({ "checks": [
        { "tuple_key": anne, "correlation_id": "a" },
        { "tuple_key": carl, "correlation_id": "c" },
        { "tuple_key": key("user:anne", "owner", "document:1"), "correlation_id": "x" },
    ] });
    let result = store.post("batch-check", checks).await["result"].take();
    assert_eq!((&result["a"], &result["c"]), (&json!({ "allowed": true }), &json!({ "allowed": false })));
    assert_eq!(result["x"]["error"]["input_error"], "validation_error", "{result}");

    let objects = json!({ "type": "document", "relation": "viewer", "user": "user:anne" });
    assert_eq!(store.post("list-objects", objects.clone()).await, json!({ "objects": ["document:1"] }));
    let streamed = store.in_store(Method::POST, "streamed-list-objects", objects).await;
    assert_eq!((streamed.code, streamed.text.as_str()), (StatusCode::OK, "{\"result\":{\"object\":\"document:1\"}}\n"));
    let users = json!({
        "object": { "type": "document", "id": "1" },
        "relation": "viewer",
        "user_filters": [{ "type": "user" }],
    });
    let users = store.post("list-users", users).await;
    assert_eq!(users, json!({ "users": [{ "object": { "type": "user", "id": "anne" } }] }));
    let tree = store.post("expand", json!({ "tuple_key": { "relation": "viewer", "object": "document:1" } })).await;
    let nodes = &tree["tree"]["root"]["union"]["nodes"];
    assert_eq!(nodes[0]["leaf"]["users"], json!({ "users": [] }), "{tree}");
    assert_eq!(nodes[1]["leaf"]["computed"], json!({ "userset": "document:1#writer" }), "{tree}");
}

#[tokio::test]
async fn errors_have_the_codes_and_messages_of_openfga() {
    let store = Store::create().await;
    let check = json!({ "tuple_key": key("user:anne", "viewer", "document:1") });
    let at = async |path: &str, key: &str, body: Value| {
        refusal(&store.site.send(Method::POST, path, &[("authorization", key)], body.to_string()).await)
    };
    let path = format!("/stores/{}/check", store.id);
    assert_eq!(at(&path, "none", check.clone()).await.1, "bearer_token_missing");
    assert_eq!(at(&path, "Bearer other", check.clone()).await.1, "unauthenticated");
    let bare = store.ask(Method::POST, "/stores", json!({ "name": "Bare" })).await.json();
    let bare = bare["id"].as_str().expect("it has one");
    let lacking = at(&format!("/stores/{bare}/check"), "Bearer a key", check.clone()).await;
    let message = format!("No authorization models found for store '{bare}'");
    assert_eq!(lacking, (400, "latest_authorization_model_not_found".to_owned(), message));
    let absent = at(&format!("/stores/{NO_STORE}/check"), "Bearer a key", check).await;
    assert_eq!((absent.0, absent.1.as_str()), (404, "store_id_not_found"));

    let cases = [
        ("check", json!({}), 400, "tuple_key_value_not_specified", "invalid CheckRequest.TupleKey: value is required"),
        (
            "check",
            json!({ "tuple_key": key("anne", "viewer", "document:1"), "authorization_model_id": store.model }),
            400,
            "validation_error",
            "invalid relation: the 'user' field must be an object",
        ),
        (
            "list-objects",
            json!({ "type": "folder", "relation": "viewer", "user": "user:anne" }),
            400,
            "type_not_found",
            "type 'folder' not found",
        ),
        ("read", json!({ "page_size": 101 }), 400, "page_size_invalid", "invalid ReadRequest.PageSize"),
        (
            "read",
            json!({ "continuation_token": "eA==" }),
            400,
            "invalid_continuation_token",
            "Invalid continuation token",
        ),
        ("check", json!([]), 400, "validation_error", "the body is not the JSON"),
        ("nothing", json!({}), 404, "undefined_endpoint", "Not Found"),
        ("changes", json!({}), 404, "unimplemented", "Method Not Allowed"),
    ];
    for (path, body, http, code, message) in cases {
        let refused = store.refused(path, body).await;
        assert_eq!((refused.0, refused.1.as_str()), (http, code), "{path}: {refused:?}");
        assert!(refused.2.starts_with(message), "{path}: {refused:?}");
    }
    for path in ["/", "/nothing", "/stores/"] {
        assert_eq!(refusal(&store.ask(Method::GET, path, Value::Null).await).1, "undefined_endpoint", "{path}");
    }
    // For a streaming request, an error has the format of a stream, once the request is parsed.
    assert_eq!(store.refused("streamed-list-objects", json!({ "user": [] })).await.1, "validation_error");
    let folders = json!({ "type": "folder", "relation": "viewer", "user": "user:anne" });
    let streamed = store.in_store(Method::POST, "streamed-list-objects", folders).await;
    let error = json!({ "error": { "code": 3, "message": "type 'folder' not found", "details": [] } });
    assert_eq!((streamed.code.as_u16(), streamed.json()), (400, error));
}

/// The names of the model, and ids as clients of OpenFGA write them.
#[tokio::test]
async fn authzen_knows_every_id_of_such_a_store() {
    const JSON: [(&str, &str); 2] = [("authorization", "Bearer a key"), ("content-type", "application/json")];
    let store = Store::create().await;
    let tuple = |user: &str| json!({ "user": user, "relation": "viewer", "object": "document:a=40b" });
    let tuples = ["user:anne@example.com", "user:a=40b"].map(tuple);
    store.post("write", json!({ "writes": { "tuple_keys": tuples } })).await;
    let ask = async |path: &str, user: &str, document: &str| {
        let query = json!({
            "subject": { "type": "user", "id": user },
            "action": { "name": "viewer" },
            "resource": { "type": "document", "id": document },
        });
        let path = format!("/stores/{}/access/v1/{path}", store.id);
        let answer = store.site.send(Method::POST, &path, &JSON, query.to_string()).await;
        assert_eq!(answer.code, StatusCode::OK, "{answer:?}");
        answer.json()
    };
    for (user, document, allowed) in [
        ("anne@example.com", "a=40b", true),
        ("a=40b", "a=40b", true),
        ("a@b", "a=40b", false),
        ("anne@example.com", "a@b", false),
        ("bob@example.com", "a=40b", false),
    ] {
        assert_eq!(ask("evaluation", user, document).await["decision"], allowed, "{user} {document}");
    }
    let ids = |found: Value| -> Vec<String> {
        let found = found["results"].as_array().expect("a list").iter();
        let mut ids: Vec<_> = found.map(|one| one["id"].as_str().expect("it has one").to_owned()).collect();
        ids.sort();
        ids
    };
    assert_eq!(ids(ask("search/resource", "anne@example.com", "").await), ["a=40b"]);
    assert_eq!(ids(ask("search/subject", "", "a=40b").await), ["a=40b", "anne@example.com"]);
}

#[tokio::test]
async fn authzen_decides_by_the_model_that_a_request_names() {
    let store = Store::create().await;
    store.post("write", write(&[key("user:anne", "writer", "document:1")])).await;
    let mut newer = model();
    newer["type_definitions"][1]["relations"]["viewer"] = json!({ "this": {} });
    let written = store.in_store(Method::POST, "authorization-models", newer).await;
    assert_eq!(written.code, StatusCode::CREATED, "{written:?}");
    let query = json!({
        "subject": { "type": "user", "id": "anne" },
        "action": { "name": "viewer" },
        "resource": { "type": "document", "id": "1" },
        "evaluations": [{}, { "action": { "name": "owner" } }],
    });
    let ask = async |path: &str, model: &str| {
        let headers = [
            ("authorization", "Bearer a key"),
            ("content-type", "application/json"),
            ("openfga-authorization-model-id", model),
        ];
        let path = format!("/stores/{}/access/v1/{path}", store.id);
        store.site.send(Method::POST, &path, &headers, query.to_string()).await
    };
    let older = store.model.as_str();
    for (model, allowed, actions) in [("", false, &["writer"][..]), (older, true, &["viewer", "writer"])] {
        assert_eq!(ask("evaluation", model).await.json()["decision"], allowed, "{model:?}");
        let all = ask("evaluations", model).await.json();
        let decisions = [0_usize, 1].map(|at| all["evaluations"][at]["decision"].clone());
        assert_eq!(decisions, [json!(allowed), json!(false)], "{model:?}: {all}");
        let found: Vec<_> = actions.iter().map(|name| json!({ "name": name })).collect();
        assert_eq!(ask("search/action", model).await.json()["results"], json!(found), "{model:?}");
    }
    for (path, model) in [("evaluation", NO_STORE), ("evaluation", "latest"), ("search/resource", older)] {
        let refused = ask(path, model).await;
        assert_eq!(refused.code, StatusCode::BAD_REQUEST, "{path} {model}: {refused:?}");
    }
}

#[tokio::test]
async fn authzen_is_described_where_openfga_describes_it() {
    let site = Site::start().await;
    for path in [NO_STORE.to_owned(), format!("stores/{NO_STORE}")] {
        let path = format!("/.well-known/authzen-configuration/{path}");
        let answer = site.send(Method::GET, &path, &[("host", "elsewhere.example")], "").await;
        assert_eq!(answer.code, StatusCode::OK, "{path}: {answer:?}");
        assert_eq!(answer.json()["policy_decision_point"], format!("https://pdp.example/authz/stores/{NO_STORE}"));
    }
}

#[tokio::test]
async fn a_streamed_list_that_fails_late_gets_the_status_of_its_error() {
    const OBJECTS: usize = 1500;
    let store = Store::create().await;
    let mut tuples: Vec<Value> =
        (0..OBJECTS).map(|at| key("user:anne", "viewer", &format!("document:{at:04}"))).collect();
    tuples[1200]["condition"] = json!({ "name": "low" });
    for chunk in tuples.chunks(100) {
        store.post("write", write(chunk)).await;
    }
    let list = async |context: Value| {
        let query = json!({ "type": "document", "relation": "viewer", "user": "user:anne", "context": context });
        store.in_store(Method::POST, "streamed-list-objects", query).await
    };
    let whole = list(json!({ "count": 1 })).await;
    assert_eq!((whole.code, whole.lines().len()), (StatusCode::OK, OBJECTS));
    let failed = list(json!({})).await;
    assert_eq!((failed.code, failed.lines().len()), (StatusCode::BAD_REQUEST, 1), "{failed:?}");
}
