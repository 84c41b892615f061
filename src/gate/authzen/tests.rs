//! Tests the AuthZEN endpoints as clients use them, with a stub of `Decide` that has fixed answers.

use http::StatusCode;
use quorate_core::model::{Language, limits};
use serde_json::{Value, json};

use super::*;
use crate::decide::Cause;
use crate::testing::{FixedDecider, headers};

const JSON: (&str, &str) = ("content-type", "application/json; charset=utf-8");

async fn ask(
    decide: &FixedDecider,
    endpoint: Endpoint,
    given: &[(&str, &str)],
    body: &Value,
) -> (u16, Value, HeaderMap) {
    let headers = headers(given);
    let text = body.to_string();
    let response = answer(decide, &Actions::default(), endpoint, &headers, text.as_bytes()).await;
    let (parts, text) = response.into_parts();
    let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
    (parts.status.as_u16(), body, parts.headers)
}

async fn answered(decide: &FixedDecider, endpoint: Endpoint, body: &Value) -> Value {
    let (code, answer, _) = ask(decide, endpoint, &[JSON], body).await;
    assert_eq!(code, 200, "{answer}");
    answer
}

fn alice_views(id: &str) -> Value {
    json!({
        "subject": { "type": "user", "id": "alice@example.com" },
        "action": { "name": "view" },
        "resource": { "type": "record", "id": id },
    })
}

#[tokio::test]
async fn denials_and_unknown_names_are_answered_with_decision_false() {
    let decide = FixedDecider::allowing(&["record:1#view@user:alice=40example=2Ecom"]);
    let (code, answer, answer_headers) =
        ask(&decide, Endpoint::Evaluation, &[JSON, ("x-request-id", "id 1")], &alice_views("1")).await;
    assert_eq!((code, answer), (200, json!({ "decision": true })));
    assert_eq!(answer_headers["x-request-id"], "id 1");
    assert_eq!(
        (&answer_headers[&ZOOKIE], &answer_headers["content-type"]),
        (&"zookie-7".parse().unwrap(), &"application/json".parse().unwrap())
    );
    assert_eq!(answered(&decide, Endpoint::Evaluation, &alice_views("2")).await, json!({ "decision": false }));
    for (field, name, value) in
        [("resource", "type", "nothing"), ("resource", "type", "No Type"), ("action", "name", "!")]
    {
        let mut strange = alice_views("1");
        strange[field][name] = value.into();
        let denied = answered(&decide, Endpoint::Evaluation, &strange).await;
        assert_eq!(denied["decision"], false, "{denied}");
        assert!(denied["context"]["error"]["message"].is_string(), "{denied}");
    }
}

#[tokio::test]
async fn names_and_ids_are_not_encoded_for_openfga_stores() {
    let allowed = ["Record:a=41#canView@user:alice@example.com", "Record:ü@1#canView@user:alice@example.com"];
    let decide = FixedDecider { is_openfga: true, ..FixedDecider::allowing(&allowed) };
    let mut query = alice_views("a=41");
    (query["resource"]["type"], query["action"]["name"]) = ("Record".into(), "canView".into());
    assert_eq!(answered(&decide, Endpoint::Evaluation, &query).await, json!({ "decision": true }));
    let found = answered(&decide, Endpoint::SearchResource, &query).await;
    let record = |id: &str| json!({ "type": "Record", "id": id });
    assert_eq!(found["results"], json!([record("a=41"), record("ü@1")]));
    query["resource"]["id"] = "a b".into();
    assert_eq!(ask(&decide, Endpoint::Evaluation, &[JSON], &query).await.0, 400);

    let mut body = alice_views("1");
    body["subject"]["properties"] = json!({ "team": "red", "floor": 2 });
    body["context"] = json!({ "subject_floor": 3 });
    let (fields, actions) = (Fields::of(body.as_object().expect("an object")), Actions::default());
    let language = quorate_core::model::Language::Openfga;
    let (item, _) = query::Terms::new(language, &actions, fields).query(Fields::default()).expect("valid");
    let context: Value = serde_json::from_str(&item.context.to_json_text()).expect("JSON");
    assert_eq!((&context["subject_team"], &context["subject_floor"]), (&json!("red"), &json!(3)));
}

#[tokio::test]
async fn malformed_requests_are_refused() {
    let decide = FixedDecider::default();
    let without = |field: &str, name: Option<&str>| {
        let mut body = alice_views("1");
        let object = match name {
            Some(_) => &mut body[field],
            None => &mut body,
        };
        object.as_object_mut().expect("an object").remove(name.unwrap_or(field));
        body
    };
    let with = |field: &str, value: Value| {
        let mut body = alice_views("1");
        body[field] = value;
        body
    };
    let mut bodies: Vec<Value> = ["subject", "action", "resource"].map(|field| without(field, None)).to_vec();
    bodies.extend([("subject", "id"), ("subject", "type"), ("action", "name")].map(|(f, name)| without(f, Some(name))));
    bodies.extend([
        json!([]),
        with("subject", json!("alice")),
        with("subject", Value::Null),
        with("subject", json!({ "type": "user", "id": "alice", "properties": [] })),
        with("action", json!({ "name": 123 })),
        with("context", json!([])),
        with("resource", json!({ "type": "record", "id": "" })),
        with("resource", json!({ "type": "record", "id": "x".repeat(2000) })),
    ]);
    for body in &bodies {
        let (code, answer, _) = ask(&decide, Endpoint::Evaluation, &[JSON], body).await;
        assert!(code == 400 && answer.is_string(), "{code} {body}: {answer}");
    }
    let bad = [vec![], vec![("content-type", "text/plain")], vec![JSON, ("quorate-consistency", "some")]];
    let twice = vec![JSON, ("quorate-zookie", "a"), ("quorate-zookie", "b")];
    for given in bad.into_iter().chain([twice, vec![JSON, ("quorate-zookie", "")]]) {
        assert_eq!(ask(&decide, Endpoint::Evaluation, &given, &alice_views("1")).await.0, 400, "{given:?}");
    }
    for text in ["", " ", "{", "{} {}"] {
        let actions = Actions::default();
        let headers = headers(&[JSON]);
        let response = answer(&decide, &actions, Endpoint::Evaluations, &headers, text.as_bytes()).await;
        assert_eq!(response.status(), StatusCode::BAD_REQUEST, "{text:?}");
    }
    assert!(decide.asked.lock().is_empty());
}

#[tokio::test]
async fn decider_errors_become_http_errors_and_never_decisions() {
    for (cause, code) in [
        (Cause::Malformed, 400),
        (Cause::Unauthenticated, 401),
        (Cause::Forbidden, 403),
        (Cause::NoStore, 404),
        (Cause::Busy, 429),
        (Cause::Unavailable, 503),
    ] {
        for endpoint in Endpoint::ALL {
            let mut body = alice_views("1");
            body["evaluations"] = json!([{}]);
            let (found, answer, answer_headers) = ask(&FixedDecider::silent(cause), endpoint, &[JSON], &body).await;
            assert_eq!((found, answer), (code, json!("told to say nothing")), "{cause:?} {endpoint:?}");
            assert_eq!(answer_headers.contains_key("www-authenticate"), code == 401);
        }
    }
}

#[tokio::test]
async fn values_that_a_condition_cannot_take_give_no_access_and_no_list() {
    let decide = FixedDecider::silent(Cause::Unfit);
    assert_eq!(answered(&decide, Endpoint::Evaluation, &alice_views("1")).await["decision"], false);
    for endpoint in [Endpoint::SearchSubject, Endpoint::SearchResource] {
        // An empty list would say that there is nothing else either.
        assert_eq!(ask(&decide, endpoint, &[JSON], &alice_views("1")).await.0, 400, "{endpoint:?}");
    }
}

#[tokio::test]
async fn batch_evaluations_inherit_top_level_fields_and_stop_as_requested() {
    let decide =
        FixedDecider::allowing(&["record:1#view@user:bob", "record:3#view@user:bob", "record:1#view@user:eve"]);
    let mut body = json!({
        "subject": { "type": "user", "id": "bob" },
        "action": { "name": "view" },
        "evaluations": [
            { "resource": { "type": "record", "id": "1" } },
            { "resource": { "type": "record", "id": "2" } },
            {},
            { "resource": { "type": "record", "id": "3" } },
            { "resource": { "type": "nothing", "id": "3" } },
            { "resource": { "type": "record", "id": "1" }, "subject": { "type": "user", "id": "eve" } },
            { "resource": { "type": "record", "id": "1" }, "subject": { "type": "user" } },
        ],
    });
    for (semantic, expected) in [
        (Value::Null, vec![true, false, false, true, false, true, false]),
        ("execute_all".into(), vec![true, false, false, true, false, true, false]),
        ("deny_on_first_deny".into(), vec![true, false]),
        ("permit_on_first_permit".into(), vec![true]),
    ] {
        body["options"] = json!({ "evaluations_semantic": semantic, "another": 1 });
        let answer = answered(&decide, Endpoint::Evaluations, &body).await;
        let decisions = answer["evaluations"].as_array().expect("a list").iter();
        let decisions: Vec<bool> = decisions.map(|one| one["decision"].as_bool().expect("a decision")).collect();
        assert_eq!(decisions, expected, "{semantic}");
    }
    for (field, value) in [
        ("options", json!({ "evaluations_semantic": "any" })),
        ("evaluations", json!({})),
        ("evaluations", json!(vec![json!({}); limits::CHECKS_PER_BULK + 1])),
    ] {
        let mut wrong = body.clone();
        wrong[field] = value;
        assert_eq!(ask(&decide, Endpoint::Evaluations, &[JSON], &wrong).await.0, 400, "{field}");
    }
    // Without a list, the request is a single query.
    for none in [json!([]), Value::Null] {
        let mut one = alice_views("1");
        one["evaluations"] = none;
        assert_eq!(answered(&decide, Endpoint::Evaluations, &one).await, json!({ "decision": false }));
    }
}

#[tokio::test]
async fn a_context_that_is_too_large_denies_one_query_only() {
    let decide = FixedDecider::allowing(&["record:1#view@user:alice=40example=2Ecom"]);
    let mut body = alice_views("1");
    body["evaluations"] = json!([{}, { "context": { "note": "x".repeat(limits::REQUEST_CONTEXT_BYTES / 2) } }, {}]);
    let answer = answered(&decide, Endpoint::Evaluations, &body).await;
    let decisions = [0_usize, 1, 2].map(|at| answer["evaluations"][at]["decision"].clone());
    assert_eq!(decisions, [json!(true), json!(false), json!(true)], "{answer}");
}

#[tokio::test]
async fn searches_return_the_allowed_subjects_resources_and_actions() {
    let decide = FixedDecider::allowing(&[
        "record:1#view@user:bob",
        "record:b=40x#view@user:bob",
        "record:2#edit@user:bob",
        "record:1#view@user:*",
    ]);
    let body = json!({
        "subject": { "type": "user", "id": "bob" },
        "action": { "name": "view" },
        "resource": { "type": "record", "id": "1" },
    });
    let found = answered(&decide, Endpoint::SearchSubject, &body).await;
    assert_eq!(found["results"], json!([{ "type": "user", "id": "bob" }]), "the id of who is searched means nothing");
    assert_eq!(found["context"], json!({ "everybody": true, "except": [] }));
    let found = answered(&decide, Endpoint::SearchResource, &body).await;
    let records = |ids: &[&str]| ids.iter().map(|id| json!({ "type": "record", "id": id })).collect::<Vec<_>>();
    assert_eq!(found, json!({ "page": { "next_token": "", "count": 2 }, "results": records(&["1", "b@x"]) }));
    let mut paged = body.clone();
    paged["page"] = json!({ "limit": 1 });
    let first = answered(&decide, Endpoint::SearchResource, &paged).await;
    assert_eq!(first["results"], json!(records(&["1"])));
    paged["page"]["token"] = first["page"]["next_token"].clone();
    let second = answered(&decide, Endpoint::SearchResource, &paged).await;
    assert_eq!((&second["results"], &second["page"]["next_token"]), (&json!(records(&["b@x"])), &json!("")));
    assert_eq!(answered(&decide, Endpoint::SearchAction, &body).await, json!({ "results": [{ "name": "view" }] }));
    let both = FixedDecider::allowing(&["record:1#view@user:bob", "record:1#edit@user:bob"]);
    let sorted = json!({ "results": [{ "name": "edit" }, { "name": "view" }] });
    assert_eq!(answered(&both, Endpoint::SearchAction, &body).await, sorted);
    for endpoint in [Endpoint::SearchSubject, Endpoint::SearchResource, Endpoint::SearchAction] {
        let mut unknown = body.clone();
        unknown["resource"]["type"] = "Space Ship".into();
        assert_eq!(answered(&decide, endpoint, &unknown).await["results"], json!([]), "{endpoint:?}");
        paged["page"] = json!({ "limit": -1 });
        assert_eq!(ask(&decide, endpoint, &[JSON], &paged).await.0, 400, "{endpoint:?}");
    }
}

#[tokio::test]
async fn conditions_find_the_properties_and_the_context_by_its_own_names_too() {
    let mut body = alice_views("1");
    body["resource"]["properties"] = json!({ "status": "open" });
    body["context"] = json!({ "hour": 7, "subject": "not this" });
    let actions = Actions::default();
    let terms = query::Terms::new(Language::Spicedb, &actions, Fields::of(body.as_object().expect("an object")));
    let (item, _) = terms.query(Fields::default()).expect("it names what may exist");
    let expected = json!({
        "subject": {}, "action": {}, "resource": { "status": "open" },
        "context": { "hour": 7, "subject": "not this" }, "hour": 7,
    });
    let context: Value = serde_json::from_str(&item.context.to_json_text()).expect("JSON");
    assert_eq!(context, expected);
}

#[test]
fn evaluations_share_the_values_of_the_request_and_keep_their_own() {
    let mut body = alice_views("1");
    body["subject"]["properties"] = json!({ "groups": ["a", "b"], "team": "x" });
    body["context"] = json!({ "subject_team": "y" });
    let actions = Actions::default();
    let terms = query::Terms::new(Language::Openfga, &actions, Fields::of(body.as_object().expect("an object")));
    let [open, closed] = ["open", "closed"].map(|status| {
        let own = json!({ "resource": { "type": "record", "id": "2", "properties": { "status": status } } });
        let (item, _) = terms.query(Fields::of(own.as_object().expect("an object"))).expect("valid");
        assert_eq!(item.context.get("resource_status"), Some(&json!(status)));
        assert_eq!(item.context.get("subject_team"), Some(&json!("y")), "the context wins");
        item.context
    });
    for name in ["subject", "subject_groups", "context"] {
        assert!(std::ptr::eq(open.get(name).expect(name), closed.get(name).expect(name)), "{name} is copied");
    }
}

#[tokio::test]
async fn a_batch_can_be_ended_before_all_its_evaluations_are_converted() {
    let decide = FixedDecider::default();
    let mut body = alice_views("1");
    body["evaluations"] = json!(vec![json!({}); limits::CHECKS_PER_BULK]);
    tokio::select! {
        biased;
        _ = answered(&decide, Endpoint::Evaluations, &body) => panic!("the batch kept its thread to the end"),
        () = std::future::ready(()) => assert!(decide.asked.lock().is_empty()),
    }
}

#[tokio::test]
async fn request_headers_set_the_required_freshness() {
    let at_least = || Freshness::AtLeast("abc".to_owned());
    let cases: [(&[(&str, &str)], Freshness); 7] = [
        (&[], Freshness::Fast),
        (&[("grpc-metadata-quorate-zookie", "abc")], at_least()),
        (&[("grpc-metadata-quorate-zookie", "abc"), ("quorate-zookie", "abc")], at_least()),
        (&[("grpc-metadata-quorate-consistency", "full")], Freshness::Full(None)),
        (&[("quorate-zookie", "abc")], at_least()),
        (&[("quorate-zookie", "abc"), ("quorate-consistency", "fast")], at_least()),
        (&[("quorate-zookie", "abc"), ("quorate-consistency", "full")], Freshness::Full(Some("abc".to_owned()))),
    ];
    for (given, expected) in cases {
        let decide = FixedDecider::default();
        ask(&decide, Endpoint::Evaluation, &[&[JSON], given].concat(), &alice_views("1")).await;
        assert_eq!(decide.freshness.lock().take(), Some(expected), "{given:?}");
    }
}

#[tokio::test]
async fn discovery_returns_the_configured_address_regardless_of_the_host_header() {
    let ask = async |address: Result<PublicAddress, &'static str>, path: &str, host: &str| {
        let request = http::Request::get(format!("{CONFIGURATION}{path}")).header("host", host);
        let request = request.body(axum::body::Body::empty()).expect("valid");
        let response = tower::ServiceExt::oneshot(description(address), request).await.expect("it never fails");
        let text = axum::body::to_bytes(response.into_body(), 10_000).await.expect("short");
        serde_json::from_slice::<Value>(&text).map_or(Value::Null, |found| found["policy_decision_point"].clone())
    };
    let address = || "https://authz.example.com/a/".parse::<PublicAddress>();
    for host in ["authz.example.com", "quorate-upstream:8080", "evil.example"] {
        assert_eq!(ask(Ok(address().expect("valid")), "", host).await, "https://authz.example.com/a");
        let of_store = ask(Ok(address().expect("valid")), "/stores/acme", host).await;
        assert_eq!(of_store, "https://authz.example.com/a/stores/acme");
        assert_eq!(ask(Ok(address().expect("valid")), "/stores/a%2F..%2Fb", host).await, Value::Null);
        assert_eq!(ask(Err("nobody knows"), "", host).await, Value::Null);
    }
    for wrong in ["", "authz.example.com", "ftp://a", "https://", "https://a?b", "https://a/#b", "https://u:p@a", "/a"]
    {
        assert!(wrong.parse::<PublicAddress>().is_err(), "{wrong}");
    }
    let listening = |at: &str, has_tls| PublicAddress::of_listener(at.parse().expect("an address"), has_tls);
    assert_eq!(listening("127.0.0.1:80", false).map(|at| at.to_string()).as_deref(), Some("http://127.0.0.1:80"));
    assert_eq!(listening("[::1]:443", true).map(|at| at.to_string()).as_deref(), Some("https://[::1]:443"));
    assert_eq!(listening("0.0.0.0:443", true), None);
}

#[tokio::test]
async fn an_id_with_two_spellings_is_refused_while_no_escaping_is_chosen() {
    let decide =
        FixedDecider::allowing(&["record:1#view@user:uid=tom", "record:YQ=3D=3D#view@user:alice=40example=2Ecom"]);
    let mut by_tom = alice_views("1");
    by_tom["subject"]["id"] = "uid=tom".into();
    for (endpoint, body) in [
        (Endpoint::Evaluation, &by_tom),
        (Endpoint::Evaluation, &alice_views("YQ==")),
        (Endpoint::SearchAction, &by_tom),
        (Endpoint::SearchResource, &by_tom),
        // These find such an id.
        (Endpoint::SearchSubject, &alice_views("1")),
        (Endpoint::SearchResource, &alice_views("1")),
    ] {
        let (code, answer, _) = ask(&decide, endpoint, &[JSON], body).await;
        assert!(code == 400 && answer.to_string().contains("id_escaping"), "{endpoint:?} {body}: {code} {answer}");
    }
    // The other evaluations of a batch are answered, and so is an id with = that has one spelling.
    let batch = json!({ "evaluations": [by_tom, alice_views("a=41")] });
    let answer = answered(&decide, Endpoint::Evaluations, &batch).await;
    assert_eq!(answer["evaluations"][0]["context"]["error"]["status"], 400, "{answer}");
    assert_eq!(answer["evaluations"][1], json!({ "decision": false }));
}
