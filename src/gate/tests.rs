//! Tests the authorization of HTTP requests for gateways, with realistic requests and rules files.

mod gateways;
mod spellings;

use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use http::Request;
use quorate_core::model::{EnforcementMode, Language};
use quorate_tokens::testing::Signer;
use tower::ServiceExt as _;

use crate::claims::Trust;
use crate::decide::{Cause, Freshness};
use crate::forward_auth::{Origin, router};
use crate::gate::{DECISION_TIMEOUT, Gate};
use crate::gate_decision::{GateDecision, Grant, OriginalRequest};
use crate::response::granted;
use crate::rules::{MappingError, Rules};
use crate::testing::{FixedDecider, ZOOKIE, headers, text};

const RULES: &str = r#"
subject = "user:{header:x-user}"
trusted_headers = ["x-user"]

[[rule]]
path = "/health"
open = true

[[rule]]
path = "/orders/{order}"
resource = "order:{order}"
permission = { GET = "view", PUT = "edit" }

[[rule]]
path = "/notes/{note}"
methods = ["GET"]
resource = "note:{note}"
permission = "read"
zookie = "{header:x-content}"
"#;

/// The lines of `[jwt]` that fit the sample token, and those of `token_of_ann`.
const ISSUER: &str = "issuer = \"https://id.example\"\naudience = \"site\"\n";

fn token_of_ann(signer: &Signer) -> String {
    signer.token(&serde_json::json!({ "sub": "ann", "iss": "https://id.example", "aud": "site" }))
}

fn gate(decide: FixedDecider) -> Gate<FixedDecider> {
    let rules = Arc::new(Rules::read("rules.toml", RULES).expect("valid"));
    Gate::new(decide, rules, Trust::Verify, Duration::from_millis(20)).expect("no token is needed")
}

async fn decide(gate: &Gate<FixedDecider>, request: &str, given: &[(&str, &str)]) -> GateDecision {
    let (method, target) = request.split_once(' ').expect("a method and a target");
    let headers = headers(given);
    let host = headers.get(http::header::HOST).and_then(|host| host.to_str().ok());
    gate.decide(&OriginalRequest { method, target, host, headers: &headers }).await
}

#[tokio::test]
async fn only_an_allow_lets_a_request_pass() {
    let ann = [("x-user", "ann")];
    let fixed = gate(FixedDecider::allowing(&["order:7#view@user:ann"]));
    let GateDecision::Allowed(Grant::Answered { item, zookie }) = decide(&fixed, "GET /orders/7?x=1", &ann).await
    else {
        panic!("it is allowed")
    };
    assert_eq!((text(&item).as_str(), zookie.as_str()), ("order:7#view@user:ann", ZOOKIE));
    assert_eq!(decide(&fixed, "GET /health", &[]).await, GateDecision::Allowed(Grant::Open));
    for (request, why) in [
        ("PUT /orders/7", "order:7#edit@user:ann"),
        ("DELETE /orders/7", "GET, PUT"),
        ("GET /orders/8", "order:8#view@user:ann"),
        ("GET /", "this path"),
        ("GET /orders/7/", "this path"),
        ("get /orders/7", "capitals"),
    ] {
        let decision = decide(&fixed, request, &ann).await;
        assert!(matches!(&decision, GateDecision::Denied(reason) if reason.contains(why)), "{request}: {decision:?}");
    }
    for given in [&[][..], &[("x-user", "")], &[("x-user", "ann"), ("x-user", "bob")]] {
        assert!(matches!(decide(&fixed, "GET /orders/7", given).await, GateDecision::Anonymous(_)), "{given:?}");
    }
    assert_eq!(*told_asked(&fixed), ["order:7#view@user:ann", "order:7#edit@user:ann", "order:8#view@user:ann"]);
    for cause in [Cause::Unavailable, Cause::Busy, Cause::Forbidden, Cause::Unauthenticated, Cause::NoStore] {
        let silent = gate(FixedDecider::silent(cause));
        assert!(matches!(decide(&silent, "GET /orders/7", &ann).await, GateDecision::Unavailable(_)), "{cause:?}");
    }
    assert!(matches!(
        decide(&gate(FixedDecider::silent(Cause::Unknown)), "GET /orders/7", &ann).await,
        GateDecision::Denied(_)
    ));
    let late = gate(FixedDecider { hangs: true, ..FixedDecider::default() });
    assert!(
        matches!(decide(&late, "GET /orders/7", &ann).await, GateDecision::Unavailable(_)),
        "nobody waits for ever"
    );
    assert!(DECISION_TIMEOUT <= Duration::from_secs(1));
}

#[tokio::test]
async fn shadow_and_off_modes_let_requests_that_match_a_rule_pass() {
    let ann = [("x-user", "ann")];
    let decision =
        async |fixed: FixedDecider, request: &str, given: &[(&str, &str)]| match decide(&gate(fixed), request, given)
            .await
        {
            GateDecision::Allowed(grant) => {
                granted(&grant).next().expect("the decision").1.to_str().expect("text").to_owned()
            }
            _ => "refused".to_owned(),
        };
    let shadow = |fixed: FixedDecider| FixedDecider { mode: Some(EnforcementMode::Shadow), ..fixed };
    let allowing = || FixedDecider::allowing(&["order:7#view@user:ann"]);
    assert_eq!(decision(shadow(allowing()), "GET /orders/7", &ann).await, "shadow-allowed");
    assert_eq!(decision(shadow(allowing()), "GET /orders/8", &ann).await, "shadow-denied");
    assert_eq!(decision(shadow(allowing()), "GET /orders/7", &[]).await, "shadow-denied");
    assert_eq!(
        decision(shadow(FixedDecider::silent(Cause::Unavailable)), "GET /orders/7", &ann).await,
        "shadow-undecided"
    );
    assert_eq!(
        decision(shadow(FixedDecider { hangs: true, ..FixedDecider::default() }), "GET /orders/7", &ann).await,
        "shadow-undecided"
    );
    let off = || FixedDecider { mode: Some(EnforcementMode::Off), hangs: true, ..FixedDecider::default() };
    assert_eq!(decision(off(), "GET /orders/7", &ann).await, "off");
    assert_eq!(decision(off(), "GET /health", &ann).await, "open");
    assert_eq!(decision(off(), "GET /elsewhere", &ann).await, "refused", "no rule says whose that is");
}

fn told_asked(gate: &Gate<FixedDecider>) -> parking_lot::MutexGuard<'_, Vec<String>> {
    gate.decider().asked.lock()
}

#[tokio::test]
async fn a_zookie_header_named_by_a_rule_sets_the_freshness() {
    let fixed = gate(FixedDecider::default());
    for (given, expected) in [
        (&[("x-user", "ann")][..], Freshness::Fast),
        (&[("x-user", "ann"), ("x-content", "abc")], Freshness::AtLeast("abc".to_owned())),
    ] {
        decide(&fixed, "GET /notes/1", given).await;
        assert_eq!(fixed.decider().freshness.lock().take(), Some(expected));
    }
}

#[tokio::test]
async fn a_gateway_is_answered_in_codes_and_headers() {
    let fixed = Arc::new(gate(FixedDecider::allowing(&["order:7#view@user:ann"])));
    let ask = async |origin: Origin, path: &str, given: &[(&str, &str)]| {
        let mut request = Request::builder().uri(path).body(axum::body::Body::empty()).expect("a request");
        *request.headers_mut() = headers(given);
        let response = router(Arc::clone(&fixed), origin).oneshot(request).await.expect("it never fails");
        let (parts, body) = response.into_parts();
        assert_eq!(parts.headers["cache-control"], "no-store");
        let decision = parts.headers.get("x-quorate-decision").map(|value| value.to_str().expect("text").to_owned());
        (parts.status.as_u16(), decision, to_bytes(body, 1000).await.expect("short").len())
    };
    let allowed = Some("allowed".to_owned());
    let nginx = [("x-original-uri", "/orders/7"), ("x-original-method", "GET"), ("x-user", "ann")];
    let caddy = [("x-forwarded-uri", "/orders/7"), ("x-forwarded-method", "GET"), ("x-user", "ann")];
    assert_eq!(ask(Origin::Original, "/auth", &nginx).await, (200, allowed.clone(), 0));
    assert_eq!(ask(Origin::Forwarded, "/auth", &caddy).await, (200, allowed.clone(), 0));
    assert_eq!(ask(Origin::RequestLine, "/orders/7?a=b", &nginx[2..]).await, (200, allowed, 0));
    let open = [("x-original-uri", "/health"), ("x-original-method", "GET")];
    assert_eq!(ask(Origin::Original, "/auth", &open).await, (200, Some("open".to_owned()), 0));
    let mut other = nginx;
    other[0].1 = "/orders/8";
    assert_eq!(ask(Origin::Original, "/auth", &other).await.0, 403);
    assert_eq!(ask(Origin::Original, "/auth", &nginx[..2]).await.0, 401);
    // If the gateway's configuration does not match the listener's, nothing is guessed.
    for wrong in [&caddy[..], &nginx[..1], &nginx[1..], &[&nginx[..], &nginx[..1]].concat()] {
        assert_eq!(ask(Origin::Original, "/auth", wrong).await.0, 503, "{wrong:?}");
    }
    // Without --origin, a client behind Caddy could name a path that is open, and one behind nginx, too.
    assert_eq!(ask(Origin::Unset, "/auth", &nginx).await, (200, Some("allowed".to_owned()), 0));
    assert_eq!(ask(Origin::Unset, "/auth", &[&open[..], &caddy].concat()).await.0, 503);
    assert_eq!(ask(Origin::Original, "/auth", &[&open[..], &caddy].concat()).await.0, 200);
    for origin in ["x-original-uri", "x-forwarded-uri", "request-line"] {
        assert_eq!(origin.parse::<Origin>().expect(origin).to_string(), origin);
    }
    assert!("nginx".parse::<Origin>().is_err());
}

#[test]
fn the_documented_rules_file_passes_its_own_tests() {
    let rules =
        Rules::read("rules.toml", include_str!("../../docs/examples/gateways/rules.toml")).expect("all its tests pass");
    // Readers of the example must supply the key file that it names.
    let missing = Gate::new(FixedDecider::default(), Arc::new(rules.clone()), Trust::Verify, DECISION_TIMEOUT)
        .expect_err("no keys");
    assert!(missing.message.contains("jwks.json"), "{missing}");
    Gate::new(FixedDecider::default(), Arc::new(rules), Trust::Gateway, DECISION_TIMEOUT)
        .expect("the gateway has them");
}

#[test]
fn the_first_example_of_the_page_is_valid() {
    let page = include_str!("../../docs/integrate/gateways.md");
    let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("it begins with one");
    Rules::read("rules.toml", example).expect("its tests pass");
}

#[tokio::test]
async fn the_subject_comes_from_the_claims_of_a_token() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("rules.toml").display().to_string();
    std::fs::write(directory.path().join("keys.pem"), include_bytes!("../tokens/samples/rsa.pem")).expect("writable");
    let rules = |jwt: &str| {
        let rule =
            "[[rule]]\npath = \"/\"\nresource = \"site:main\"\npermission = \"view\"\nsubject = \"user:{jwt:sub}\"";
        Rules::read(&file, &format!("[jwt]\n{ISSUER}{jwt}\n{rule}")).map(Arc::new).expect("valid")
    };
    let token = format!("Bearer {}", include_str!("../tokens/samples/rs256.jwt"));
    let decide = async |rules, trust, token: &str| {
        let gate = Gate::new(FixedDecider::allowing(&["site:main#view@user:ann"]), rules, trust, DECISION_TIMEOUT)
            .expect("it has keys");
        decide(&gate, "GET /", &[("authorization", token)]).await
    };
    let keys = rules("keys = \"keys.pem\"");
    let forged = token.replace("eyJzdWIiOiJhbm4i", "eyJzdWIiOiJib2Ii");
    assert_ne!(forged, token);
    assert!(matches!(decide(Arc::clone(&keys), Trust::Verify, &token).await, GateDecision::Allowed(_)));
    for bad in [forged.as_str(), "Bearer x", "Basic YTpi", ""] {
        assert!(matches!(decide(Arc::clone(&keys), Trust::Verify, bad).await, GateDecision::Anonymous(_)), "{bad}");
    }
    // A token that the gateway verified is trusted; without keys, no other token is.
    assert!(matches!(decide(rules(""), Trust::Gateway, &token).await, GateDecision::Allowed(_)));
    let refused = Gate::new(FixedDecider::default(), rules(""), Trust::Verify, DECISION_TIMEOUT).expect_err("no keys");
    assert_eq!(refused.position, Some((5, 1)), "{refused}");
    let address = rules("keys = \"https://id.example/jwks\"");
    let refused =
        Gate::new(FixedDecider::default(), address, Trust::Verify, DECISION_TIMEOUT).expect_err("nobody fetches keys");
    assert!(refused.message.contains("must be a file"), "{refused}");
}

#[test]
fn rules_file_errors_have_line_and_column() {
    let rule = |more: &str| {
        format!(
            "[[rule]]\npath = \"/a/{{id}}\"\nresource = \"order:{{id}}\"\npermission = \"view\"\nsubject = \"user:x\"\n{more}"
        )
    };
    let test = "[[test]]\nrequest = \"GET /a/1\"\n";
    let cases = [
        ("a = ".to_owned(), "1:", ""),
        ("subjet = \"user:x\"".to_owned(), "1:1: ", "unknown field `subjet`"),
        ("subject = 7".to_owned(), "1:11: ", "expected a string"),
        ("odd_paths = \"maybe\"".to_owned(), "1:13: ", "`refuse`"),
        ("[[rule]]\npath = \"/\"".to_owned(), "1:1: ", "`resource` is missing"),
        ("[[rule]]\npath = \"a\"".to_owned(), "2:8: ", "begins with /"),
        (rule("methods = [\"GET\", \"get\"]"), "6:19: ", "capitals"),
        (rule("method = \"GET\""), "6:1: ", "unknown field `method`"),
        (rule("context = { ip = \"{ip}\" }"), "6:18: ", "there is no {ip}"),
        (rule("consistency = \"strong\""), "6:15: ", "`full`"),
        (rule("open = true"), "3:12: ", "path and methods"),
        (rule("").replace("\"view\"", "[\"view\"]"), "4:14: ", "a name for each method"),
        (rule("").replace("\"view\"", "{ get = \"view\" }"), "4:14: ", "capitals"),
        (rule("[[test]]\nrequest = \"GET /\""), "6:1: ", "`expect`"),
        ("jwt.keys = \"k\"".to_owned(), "1:1: ", "`issuer`"),
        (rule("[jwt]\nkey = \"x\""), "7:1: ", "unknown field `key`"),
        (rule("[actions]\nGET = \"vi ew\""), "7:7: ", "relation"),
        (rule("[actions]\nGET = \"{id}\""), "7:7: ", "variables are not allowed"),
        (
            rule(&format!("{test}expect = \"order:2#view@user:x\"")),
            "8:10: ",
            "order:1#view@user:x by the rule for /a/{id} in line 1",
        ),
        (rule(&format!("é = 1 # {test}")), "6:1: ", ""),
    ];
    for (text, position, message) in cases {
        let error: MappingError = Rules::read("map.toml", &text).expect_err(&text);
        let shown = error.to_string();
        assert!(shown.starts_with(&format!("map.toml:{position}")) && shown.contains(message), "{text}\n→ {shown}");
    }
    let fine = rule(&format!("[actions]\nGET = \"view\"\n{test}expect = \"order:1#view@user:x\""));
    let rules = Rules::read("map.toml", &fine).expect("all is well");
    assert_eq!(rules.actions().permission(Language::Spicedb, "GET").expect("it is listed").as_str(), "view");
}

/// Rules do not say which store they are for.
#[tokio::test]
async fn a_rule_can_have_the_names_of_openfgas_models() {
    const TEXT: &str = r#"
trusted_headers = ["x-team"]

[actions]
read = "can-view"

[[rule]]
path = "/documents/{id}"
resource = "Document:{id}"
permission = { GET = "can-view" }
subject = "Team:{header:x-team}#Member"

[[test]]
request = "GET /documents/7"
headers = { x-team = "eng" }
expect = "Document:7#can-view@Team:eng#Member"
"#;
    let rules = Arc::new(Rules::read("map.toml", TEXT).expect("its test passes"));
    let permission = rules.actions().permission(Language::Openfga, "read").expect("it is listed");
    assert_eq!(permission.as_str(), "can-view");
    let fixed = FixedDecider {
        is_openfga: true,
        ..FixedDecider::allowing(&["Document:7#can-view@Team:eng@example.org#Member"])
    };
    let gate = Gate::new(fixed, rules, Trust::Verify, DECISION_TIMEOUT).expect("no token is needed");
    let decision = decide(&gate, "GET /documents/7", &[("x-team", "eng@example.org")]).await;
    assert!(matches!(decision, GateDecision::Allowed(Grant::Answered { .. })), "{decision:?}");
}

#[test]
fn tests_in_a_rules_file_accept_full_request_lines_and_nested_claims() {
    const TEXT: &str = r#"
jwt = { issuer = "https://id.example", audience = "site" }

[[rule]]
path = "/a/{id}"
resource = "order:{id}"
permission = "view"
subject = "user:{jwt:realm.id}-{jwt:number}"

[[test]]
request = "GET /a/1?x=2 HTTP/1.1"
claims = { realm = { id = "r" }, number = 0x10, roles = ["a"], rate = 0.5, admin = true }
expect = "order:1#view@user:r-16"
"#;
    Rules::read("map.toml", TEXT).expect("its test passes");
    let error = Rules::read("map.toml", &TEXT.replace("0x10", "2026-12-24")).expect_err("JSON has no dates");
    assert!(error.message.contains("the claim number"), "{error}");
}

#[test]
fn no_file_trusts_an_unlisted_header_or_a_token_without_issuer_and_audience() {
    const RULE: &str = "[[rule]]\npath = \"/a\"\nresource = \"site:main\"\npermission = \"view\"\n";
    let trusted = "trusted_headers = [\"X-User\"]\n";
    let by_token = |jwt: &str| format!("subject = \"user:{{jwt:sub}}\"\n{jwt}");
    for (top, rule, position, missing) in [
        ("subject = \"user:{header:x-service}\"\n", String::new(), "2:11: ", "`trusted_headers`"),
        ("", "subject = \"service:{header:x-service}\"\n".to_owned(), "6:11: ", "`trusted_headers`"),
        (
            "subject = \"user:a\"\n",
            "context = { address = \"{header:x-real-ip}\" }\n".to_owned(),
            "7:23: ",
            "`trusted_headers`",
        ),
        ("", by_token(""), "2:1: ", "`issuer` and `audience` are"),
        ("", by_token("[jwt]\nkeys = \"k\"\nissuer = \"i\"\n"), "7:1: ", "`audience` is"),
        ("", by_token("[jwt]\nkeys = \"k\"\naudience = \"a\"\n"), "7:1: ", "`issuer` is"),
        ("", by_token("[jwt]\ndiscovery = true\naudience = \"a\"\n"), "7:1: ", "`issuer` is"),
    ] {
        for first_line in [trusted, "\n"] {
            let text = format!("{first_line}{top}{RULE}{rule}");
            let error = Rules::read("map.toml", &text).expect_err(&text).to_string();
            assert!(error.starts_with(&format!("map.toml:{position}")) && error.contains(missing), "{text}\n→ {error}");
        }
    }
    let tokens = Rules::read("map.toml", &format!("{RULE}{}", by_token(&format!("[jwt]\n{ISSUER}")))).expect("valid");
    assert_eq!(tokens.jwt().types, quorate_tokens::JwtSettings::usual_types());
    // A resource and a zookie give nobody another name.
    let fine =
        "subject = \"user:{header:x-user}\"\nresource = \"site:{header:x-site}\"\nzookie = \"{header:x-zookie}\"\n";
    let text = format!("{trusted}{}{fine}", RULE.replace("resource = \"site:main\"\n", ""));
    Rules::read("map.toml", &text).expect("valid");
}

#[test]
fn types_and_permissions_missing_from_the_schema_are_reported_by_line() {
    let schema = |permission: &str| {
        let text = format!(
            "definition user {{}}\ndefinition order {{\nrelation owner: user\npermission {permission} = owner\n}}"
        );
        quorate_core::schema::spicedb::parse(&text).expect("valid")
    };
    const TEXT: &str = r#"
[actions]
GET = "read"

[[rule]]
path = "/orders/{id}"
resource = "order:{id}"
permission = { GET = "view", PUT = "owner" }
subject = "user:a"

[[rule]]
path = "/notes/{id}"
resource = "note:{id}"
permission = "view"
subject = "person:a#member"
"#;
    let rules = Rules::read("map.toml", TEXT).expect("valid");
    let old = schema("view");
    let new = schema("see");
    let missing = |schemas: &[&quorate_core::schema::Schema]| {
        let all = rules.missing(schemas).into_iter().map(|warning| warning.to_string()).collect::<Vec<_>>();
        all.join("\n")
    };
    let found = missing(&[&old]);
    let expected = [
        "map.toml:3: no type",
        "map.toml:11: the schema has no type note",
        "map.toml:11: the schema has no type person",
    ];
    assert!(
        found.lines().count() == 3 && found.lines().zip(expected).all(|(line, begin)| line.starts_with(begin)),
        "{found}"
    );
    assert!(missing(&[&new]).contains("map.toml:5: the schema has no permission order#view"), "{}", missing(&[&new]));
    // While a schema is rolled out, either may have it.
    assert_eq!(missing(&[&new, &old]), found);
}

#[tokio::test]
async fn a_header_that_applications_read_as_another_one_is_refused() {
    let fixed = gate(FixedDecider::allowing(&["order:7#view@user:ann"]));
    for (name, passes) in [
        ("x_quorate_subject", false),
        ("x.quorate-zookie", false),
        ("x_user", false),
        ("x_http_method_override", false),
        ("x_request_id", true),
        ("x-quorate-subject", true),
    ] {
        let decision = decide(&fixed, "GET /orders/7", &[("x-user", "ann"), (name, "bob")]).await;
        assert_eq!(matches!(decision, GateDecision::Allowed(_)), passes, "{name}: {decision:?}");
    }
}

#[tokio::test]
async fn a_second_spelling_of_the_header_that_names_the_resource_is_refused() {
    const TEXT: &str = r#"
subject = "user:ann"
rule = [{ path = "/**", resource = "order:{header:x-order}", permission = "view" }]
"#;
    let rules = Arc::new(Rules::read("rules.toml", TEXT).expect("valid"));
    let decider = FixedDecider::allowing(&["order:7#view@user:ann"]);
    let gate = Gate::new(decider, rules, Trust::Verify, DECISION_TIMEOUT).expect("no token is needed");
    for (name, passes) in [("x_order", false), ("x.order", false), ("x_other", true)] {
        let decision = decide(&gate, "GET /", &[("x-order", "7"), (name, "8")]).await;
        assert_eq!(matches!(decision, GateDecision::Allowed(_)), passes, "{name}: {decision:?}");
    }
}

#[tokio::test]
async fn a_rule_can_be_for_one_host() {
    const TEXT: &str = r#"
subject = "user:ann"

[[rule]]
host = "{tenant}.example.com"
path = "/orders/{id}"
resource = "order:{tenant}|{id}"
permission = "view"

[[rule]]
path = "/**"
open = true

[[test]]
request = "GET /orders/7"
headers = { host = "ACME.example.com:8443" }
expect = "order:acme|7#view@user:ann"

[[test]]
request = "GET /orders/7"
headers = { host = "example.com" }
expect = "open"
"#;
    let rules = Arc::new(Rules::read("map.toml", TEXT).expect("its tests pass"));
    let gate = Gate::new(FixedDecider::default(), rules, Trust::Verify, DECISION_TIMEOUT).expect("no token is needed");
    // If nobody says which host it is, the next rule must not decide.
    for host in [&[][..], &[("host", "")]] {
        let decision = decide(&gate, "GET /orders/7", host).await;
        assert!(matches!(decision, GateDecision::Unavailable(_)), "{decision:?}");
    }
    assert_eq!(decide(&gate, "GET /other", &[]).await, GateDecision::Allowed(Grant::Open));
    let twice = TEXT.replace("/orders/{id}\"\nresource", "/orders/{tenant}\"\nresource");
    assert!(Rules::read("map.toml", &twice).expect_err("two of one name").message.contains("{tenant}"));
}

#[tokio::test]
async fn a_token_in_a_cookie_counts_only_for_the_sites_own_pages() {
    let directory = tempfile::tempdir().expect("a directory");
    let signer = Signer::generate();
    std::fs::write(directory.path().join("jwks.json"), signer.keys()).expect("writable");
    let text = format!(
        "subject = \"user:{{jwt:sub}}\"\n[jwt]\n{ISSUER}keys = \"jwks.json\"\ncookie = \"token\"\n\
         [[rule]]\npath = \"/\"\nresource = \"site:main\"\npermission = \"view\"\n"
    );
    let rules =
        Arc::new(Rules::read(&directory.path().join("rules.toml").display().to_string(), &text).expect("valid"));
    let gate = Gate::new(FixedDecider::allowing(&["site:main#view@user:ann"]), rules, Trust::Verify, DECISION_TIMEOUT);
    let gate = gate.expect("it has keys");
    let token = token_of_ann(&signer);
    let cookie = format!("a=b; token={token}");
    let twice = format!("token=x; token={token}");
    let header = format!("Bearer {token}");
    let host = ("host", "shop.example.com");
    let hidden = ("origin", "null");
    let site = |value: &'static str| ("sec-fetch-site", value);
    for (request, given, passes) in [
        ("GET /", &[("cookie", cookie.as_str())][..], true),
        ("HEAD /", &[("cookie", &cookie), ("origin", "https://evil.example")], true),
        ("GET /", &[("cookie", &twice)], false),
        ("GET /", &[("cookie", "a=b"), ("cookie", &cookie)], true),
        ("GET /", &[("cookie", &cookie), ("authorization", "Bearer x")], false),
        ("GET /", &[("cookie", &cookie), ("upgrade", "websocket")], false),
        (
            "GET /",
            &[("cookie", &cookie), ("sec-websocket-key", "x"), host, ("origin", "https://shop.example.com")],
            true,
        ),
        ("POST /", &[("cookie", &cookie), host], false),
        ("POST /", &[("authorization", &header), host], true),
        ("POST /", &[("cookie", &cookie), host, ("origin", "https://shop.example.com")], true),
        ("POST /", &[("cookie", &cookie), host, ("origin", "https://Shop.example.com:443")], true),
        ("POST /", &[("cookie", &cookie), host, ("origin", "https://shop.example.com:8443")], false),
        ("POST /", &[("cookie", &cookie), host, ("origin", "https://shop.example.com.evil.example")], false),
        ("POST /", &[("cookie", &cookie), host, hidden], false),
        ("POST /", &[("cookie", &cookie), host, hidden, site("same-origin")], true),
        ("POST /", &[("cookie", &cookie), host, hidden, site("same-site")], false),
        ("POST /", &[("cookie", &cookie), host, hidden, site("cross-site")], false),
        ("POST /", &[("cookie", &cookie), host, hidden, site("none")], false),
        ("POST /", &[("cookie", &cookie), host, hidden, site("same-origin"), site("cross-site")], false),
        ("POST /", &[("cookie", &cookie), host, ("origin", "https://evil.example"), site("same-origin")], false),
        ("POST /", &[("cookie", &cookie), ("origin", "https://shop.example.com")], false),
        ("OPTIONS /", &[("cookie", &cookie), host], false),
    ] {
        let decision = decide(&gate, request, given).await;
        assert_eq!(matches!(decision, GateDecision::Allowed(_)), passes, "{request} {given:?}: {decision:?}");
    }
}

#[tokio::test]
async fn no_spelling_of_a_host_or_a_method_skips_its_rule() {
    const TEXT: &str = r#"
[[rule]]
host = "admin.example.com"
path = "/users"
resource = "site:admin"
permission = { DELETE = "edit" }
subject = "user:ann"

[[rule]]
path = "/**"
open = true
"#;
    let rules = Arc::new(Rules::read("rules.toml", TEXT).expect("valid"));
    // In this mode, only ambiguous requests are refused.
    let fixed = FixedDecider { mode: Some(EnforcementMode::Off), ..FixedDecider::default() };
    let gate = Gate::new(fixed, rules, Trust::Verify, DECISION_TIMEOUT).expect("no token is needed");
    let grant = async |request: &str, host: &str| match decide(&gate, request, &[("host", host)]).await {
        GateDecision::Allowed(grant) => Some(grant),
        GateDecision::Denied(_) => None,
        other => panic!("{request} at {host}: {other:?}"),
    };
    let spelled = |form: &str| form.replace('H', "admin.example.com");
    for host in ["H", "H.", "H:", "H.:0080"].map(spelled) {
        assert_eq!(grant("DELETE /users", &host).await, Some(Grant::Elsewhere(None)), "{host}");
        assert_eq!(grant("Delete /users", &host).await, None, "{host}");
        assert_eq!(grant("patch /users", &host).await, Some(Grant::Open), "{host}");
    }
    let ports =
        ["H:x", "H:None", "H:+80", "H:80:80", "H:80.", "H: 80", "a:b@H", "[::1]x", "[::1", "fd00::5:80", "a:1,H:x"];
    let names = ["[H]:80", "H..", ".H", "ann@H", "H,shop", "H shop", "H/", "H%2e", ":80", "a|b", "H:1,[::1]:2"];
    for host in ports.into_iter().chain(names).map(spelled) {
        assert_eq!(grant("DELETE /users", &host).await, None, "{host}");
        assert_eq!(grant("GET /", &host).await, Some(Grant::Open), "no rule for this path reads {host}");
    }
    for host in ["shop_1:8080", "xn--bcher-kva.example", "127.0.0.1", "[::1]", "[::ffff:127.0.0.1]:80"] {
        assert_eq!(grant("DELETE /users", host).await, Some(Grant::Open), "{host}");
    }
}

#[tokio::test]
async fn a_sender_constrained_token_counts_only_if_somebody_verifies_its_possession() {
    let directory = tempfile::tempdir().expect("a directory");
    let signer = Signer::generate();
    std::fs::write(directory.path().join("jwks.json"), signer.keys()).expect("writable");
    let bound = signer.token(
        &serde_json::json!({ "sub": "ann", "iss": "https://id.example", "aud": "site", "cnf": { "x5t#S256": "hash" } }),
    );
    for (setting, token, passes) in
        [("", &token_of_ann(&signer), true), ("", &bound, false), ("possession_is_verified = true", &bound, true)]
    {
        let text = format!(
            "subject = \"user:{{jwt:sub}}\"\n[jwt]\n{ISSUER}keys = \"jwks.json\"\n{setting}\n\
             [[rule]]\npath = \"/\"\nresource = \"site:main\"\npermission = \"view\"\n"
        );
        let rules =
            Arc::new(Rules::read(&directory.path().join("rules.toml").display().to_string(), &text).expect("valid"));
        for trust in [Trust::Verify, Trust::Gateway] {
            let fixed = FixedDecider::allowing(&["site:main#view@user:ann"]);
            let gate = Gate::new(fixed, Arc::clone(&rules), trust, DECISION_TIMEOUT).expect("it has keys");
            let decision = decide(&gate, "GET /", &[("authorization", &format!("Bearer {token}"))]).await;
            assert_eq!(matches!(decision, GateDecision::Allowed(_)), passes, "{trust:?} {setting}: {decision:?}");
        }
    }
}

#[tokio::test]
async fn a_token_that_only_the_gateway_verifies_needs_its_exact_spelling() {
    let directory = tempfile::tempdir().expect("a directory");
    let signer = Signer::generate();
    std::fs::write(directory.path().join("jwks.json"), signer.keys()).expect("writable");
    let token = token_of_ann(&signer);
    // Whether the token counts if the edge verifies it, and if the gateway does.
    for (name, value, expected) in [
        ("authorization", "Bearer $", [true, true]),
        ("authorization", "bearer $", [true, false]),
        ("authorization", "BEARER $", [true, false]),
        ("authorization", "Bearer  $", [true, false]),
        ("authorization", "$", [true, false]),
        ("authorization", "Bearer\t$", [false, false]),
        ("authorization", "Bearer x,Bearer $", [false, false]),
        ("x-token", "$", [true, true]),
        ("x-token", "Bearer $", [true, true]),
        ("x-token", "bearer $", [true, false]),
        ("x-token", ",$", [false, false]),
        ("cookie", "a=b;token=$; csrf_token=c", [true, true]),
        ("cookie", r#"a={"b":"\"","token":2}; token="$""#, [true, true]),
        ("cookie", "columns=name,token; token=$", [true, true]),
        ("cookie", "token =$", [true, false]),
        ("cookie", "token= $", [true, false]),
        ("cookie", "a=b;\ttoken=$", [true, false]),
        ("cookie", "\u{a0}token=$", [true, false]),
        ("cookie", r#"token=""$"""#, [true, false]),
        ("cookie", "token; token=$", [true, false]),
        ("cookie", "TOKEN=x; token=$", [true, false]),
        ("cookie", "a=b, token=x; token=$", [true, false]),
        ("cookie", r#"screen=15"; token=$"#, [true, true]),
    ] {
        let header = if name == "cookie" { "authorization" } else { name };
        let text = format!(
            "subject = \"user:{{jwt:sub}}\"\n[jwt]\n{ISSUER}keys = \"jwks.json\"\ncookie = \"token\"\nheader = \"{header}\"\n\
             [[rule]]\npath = \"/\"\nresource = \"site:main\"\npermission = \"view\"\n"
        );
        let rules =
            Arc::new(Rules::read(&directory.path().join("rules.toml").display().to_string(), &text).expect("valid"));
        for (trust, passes) in [Trust::Verify, Trust::Gateway].into_iter().zip(expected) {
            let fixed = FixedDecider::allowing(&["site:main#view@user:ann"]);
            let gate = Gate::new(fixed, Arc::clone(&rules), trust, DECISION_TIMEOUT).expect("it has keys");
            let decision = decide(&gate, "GET /", &[(name, &value.replace('$', &token))]).await;
            assert_eq!(matches!(decision, GateDecision::Allowed(_)), passes, "{trust:?} {name}: {value}: {decision:?}");
        }
    }
}

#[tokio::test]
async fn an_id_with_two_spellings_is_refused_until_the_rules_choose_one() {
    let allowed = ["order:7#view@user:uid=tom", "order:7#view@user:a=3D41=40b", "order:YQ=3D=3D#view@user:ann"];
    let decisions = async |setting: &str, fixed: FixedDecider| {
        let rules = Arc::new(Rules::read("rules.toml", &format!("{setting}{RULES}")).expect("valid"));
        let gate = Gate::new(fixed, rules, Trust::Verify, DECISION_TIMEOUT).expect("no token is needed");
        let mut found = Vec::new();
        for (request, user) in
            [("GET /orders/7", "uid=tom"), ("GET /orders/YQ%3D%3D", "ann"), ("GET /orders/7", "a=41@b")]
        {
            found.push(match decide(&gate, request, &[("x-user", user)]).await {
                GateDecision::Allowed(grant) => {
                    granted(&grant).next().expect("the decision").1.to_str().expect("text").to_owned()
                }
                GateDecision::AmbiguousId(why) if why.contains("id_escaping") => "refused".to_owned(),
                GateDecision::Denied(_) => "denied".to_owned(),
                other => panic!("{request} by {user}: {other:?}"),
            });
        }
        found.join(" ")
    };
    let fixed = || FixedDecider::allowing(&allowed);
    assert_eq!(decisions("", fixed()).await, "refused refused allowed");
    assert_eq!(decisions("id_escaping = \"minimal\"", fixed()).await, "allowed denied allowed");
    assert_eq!(decisions("id_escaping = \"full\"", fixed()).await, "denied allowed allowed");
    assert_eq!(decisions("", FixedDecider { is_openfga: true, ..fixed() }).await, "allowed denied denied");
    let in_mode = |mode| FixedDecider { mode: Some(mode), ..fixed() };
    assert_eq!(decisions("", in_mode(EnforcementMode::Shadow)).await, "shadow-denied shadow-denied shadow-allowed");
    assert_eq!(decisions("", in_mode(EnforcementMode::Off)).await, "off off off");
}
