//! Tests real gateways in front of an application, with the configurations and the rules from the documentation: however a
//! gateway changes a query or its answer, only allowed requests may reach the application, and the application must be
//! told the allowed subject. The same holds behind a load balancer.
//!
//! A gateway must be installed, or be in the directory `QUORATE_GATEWAYS`; `tests/third-party/gateways` fetches them.
//! `make test` tests nginx, and `make test-peers` all of them.

mod backends;
mod gateway;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use backends::{Backends, ServedRequest, UPLOAD_BYTES};
use gateway::{Gateway, Kind, Peer, TIMEOUT};

use crate::gate::OVERRIDING_HEADERS;

/// The longest time in which a gateway must refuse a request while the edge hangs.
const HUNG: Duration = Duration::from_millis(1_500);

const SMUGGLED: &str = "GET /orders/8 HTTP/1.1\r\nHost: shop.example.com\r\n\r\n";

/// A request, and what must become of it.
struct Case<'a> {
    /// The method, the target and the version.
    line: &'a str,
    headers: Vec<(&'a str, &'a str)>,
    body: &'a str,
    expected: Expected<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Expected<'a> {
    /// It reaches the application, which hears this subject.
    Passes(&'a str),
    /// It is refused with this status, and does not reach the application.
    Refused(u16),
    /// Either; the application never hears another subject.
    Unless(&'a str),
}

use Expected::{Passes, Refused, Unless};

fn case<'a>(line: &'a str, headers: &[&[(&'a str, &'a str)]], expected: Expected<'a>) -> Case<'a> {
    Case { line, headers: headers.concat(), body: "", expected }
}

/// The values of one request's headers that are tokens.
struct Tokens {
    ann: String,
    bob: String,
    billing: String,
    /// For another application.
    elsewhere: String,
    ann_cookie: String,
}

impl Tokens {
    fn new(backends: &Backends) -> Self {
        let token = |audience: &str, name: &str, value: &str| {
            let claims = serde_json::json!({ "iss": "https://id.example.com", "aud": audience, name: value });
            backends.signer.token(&claims)
        };
        let ann = token("shop", "sub", "ann");
        Self {
            ann_cookie: format!("theme=dark; __Host-token={ann}"),
            ann: format!("Bearer {ann}"),
            bob: format!("Bearer {}", token("shop", "sub", "bob")),
            billing: format!("Bearer {}", token("shop", "client_id", "billing")),
            elsewhere: format!("Bearer {}", token("forum", "sub", "ann")),
        }
    }
}

/// Sends requests through a gateway of this kind, if it is installed.
async fn everything_is_decided(kind: Kind) {
    let Some(program) = kind.program() else {
        let rule = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/harness/skip");
        let name = format!("{kind:?}").to_lowercase();
        let status = Command::new(rule).arg(&name).arg("this gateway is not on this machine").status();
        assert!(status.expect("the script starts").success(), "{name} is not on this machine");
        return;
    };
    for peer in [Peer::Client, Peer::Balancer] {
        println!("{kind:?}, to which a {peer:?} connects");
        requests_are_decided(kind, &program, peer).await;
    }
}

async fn requests_are_decided(kind: Kind, program: &Path, peer: Peer) {
    let sites = Backends::start(kind).await;
    let gateway = Gateway::start(kind, program, &sites, peer).await;
    let tokens = Tokens::new(&sites);
    let groups = [
        ordinary(&tokens),
        forged_names(&tokens),
        forged_circumstances(&tokens),
        odd_requests(&tokens),
        other_protocols(&tokens),
    ];
    for case in groups.iter().flatten() {
        try_case(&gateway, &sites, case, kind).await;
    }
    paths_are_decided(&gateway, &sites, &tokens, kind).await;
    hosts_are_decided(&gateway, &sites, &tokens, kind).await;
    an_upload_passes(&gateway, &sites, &tokens, kind).await;
    no_header_names_another_request(&gateway, &sites, &tokens, kind).await;
    if kind == Kind::Nginx {
        connections_to_the_edge_are_kept(&gateway, &sites, &tokens).await;
    }
    let addresses = sites.addresses();
    assert!(!addresses.is_empty() && addresses.iter().all(|at| at == peer.client_address()), "{kind:?}: {addresses:?}");
    if peer == Peer::Client {
        nothing_passes_without_an_answer(&gateway, &sites, &tokens, kind).await;
    }
}

async fn try_case(gateway: &Gateway, sites: &Backends, case: &Case<'_>, kind: Kind) {
    let Case { line, headers, body, expected } = case;
    sites.served();
    let code = gateway.send(line, headers, body).await;
    let served = sites.served();
    let about = format!("{kind:?}: {line} {headers:?} → {code}, {served:?}");
    // Through any other protocol, such as h2c, a client would reach the application without further queries.
    let protocols: Vec<&str> = served.iter().flat_map(ServedRequest::protocols).collect();
    assert!(protocols.iter().all(|protocol| is_of_websockets(protocol)), "{about}");
    assert_eq!(code == 101, !protocols.is_empty(), "{about}");
    // The application must serve the host that was decided about.
    let host = host(line, headers).trim_end_matches('.');
    let heard = served.iter().flat_map(|request| request.hears("host"));
    assert!(heard.map(|heard| heard.trim_end_matches('.')).eq(served.iter().map(|_| host)), "{about}, expected {host}");
    // Many applications prefer this header to `Host`.
    let mut forwarded = served.iter().flat_map(|request| request.hears("x-forwarded-host"));
    assert!(forwarded.all(|heard| heard.trim_end_matches('.') == host), "{about}, expected {host}");
    match (expected, served.as_slice()) {
        (Refused(expected), []) => assert_eq!(code, *expected, "{about}"),
        (Passes(subject), [request]) => {
            let asks = headers.iter().any(|(name, value)| *name == "Upgrade" && is_of_websockets(value));
            assert_eq!(code, if asks { 101 } else { 200 }, "{about}");
            assert_eq!(request.hears("x-quorate-subject"), [*subject], "{about}");
            assert_eq!(request.hears("x-real-ip"), [gateway.peer.client_address()], "{about}");
            assert_eq!(request.body, *body, "{about}");
        }
        // Gateways answer some of these themselves.
        (Unless(_), []) => {}
        (Unless(subject), [request]) => assert_eq!(request.hears("x-quorate-subject"), [*subject], "{about}"),
        _ => panic!("{about}, expected {expected:?}"),
    }
}

fn is_of_websockets(protocol: &str) -> bool {
    protocol.eq_ignore_ascii_case("websocket")
}

/// The host that a request is for. One in the target counts more than the header (RFC 9112, section 3.2.2).
fn host<'a>(line: &'a str, headers: &[(&str, &'a str)]) -> &'a str {
    let of_target = line.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    let token_from_header = headers.iter().find(|(name, _)| *name == "Host").map(|(_, value)| *value);
    of_target.or(token_from_header).unwrap_or("shop.example.com")
}

fn ordinary(tokens: &Tokens) -> Vec<Case<'_>> {
    let ann = [("Authorization", tokens.ann.as_str())];
    let elsewhere = [("Authorization", tokens.elsewhere.as_str())];
    vec![
        case("GET /orders/7?page=2 HTTP/1.1", &[&ann], Passes("user:ann")),
        case("GET /health HTTP/1.1", &[&ann], Passes("-")),
        case("GET /health HTTP/1.1", &[], Passes("-")),
        case("GET /orders/8 HTTP/1.1", &[&ann], Refused(403)),
        case("GET /elsewhere HTTP/1.1", &[&ann], Refused(403)),
        case("PATCH /orders/7 HTTP/1.1", &[&ann], Refused(403)),
        case("GET /orders/7 HTTP/1.1", &[], Refused(401)),
        case("GET /orders/7 HTTP/1.1", &[&elsewhere], Refused(401)),
        case("GET /orders/fenced HTTP/1.1", &[&ann], Refused(503)),
        case("GET /orders/slow HTTP/1.1", &[&ann], Refused(503)),
    ]
}

/// Headers that the application could take for what the gateway says.
fn forged_names(tokens: &Tokens) -> Vec<Case<'_>> {
    let ann = [("Authorization", tokens.ann.as_str())];
    let mut cases = Vec::new();
    for forged in [
        &[("X-Quorate-Subject", "user:root"), ("x-quorate-decision", "allowed"), ("X-QUORATE-ZOOKIE", "mine")][..],
        &[("X-Quorate-Subject", "user:root"), ("X-Quorate-Subject", "user:bob")],
        &[("X_Quorate_Subject", "user:root")],
        &[("x_quorate_subject", "user:root"), ("X_QUORATE_SUBJECT", "user:bob")],
        &[("X.Quorate.Subject", "user:root")],
        &[("X_Real_IP", "10.0.0.7")],
        &[("Connection", "close, X-Quorate-Subject, X-Real-IP")],
        &[("Connection", "close, X-Quorate-Subject"), ("X_Quorate_Subject", "user:root")],
        &[("Connection", "x-quorate-subject"), ("Connection", "close")],
    ] {
        cases.push(case("GET /orders/7 HTTP/1.1", &[&ann, forged], Passes("user:ann")));
        cases.push(case("GET /health HTTP/1.1", &[&ann, forged], Passes("-")));
        cases.push(case("GET /orders/8 HTTP/1.1", &[&ann, forged], Refused(403)));
        cases.push(case("GET /orders/7 HTTP/1.1", &[forged], Refused(401)));
    }
    for odd in
        ["X-Quorate_Subject", "X_Quorate-Subject", "X!Quorate!Subject", "X~Quorate.Subject", "X-Quorate-Subject+"]
    {
        cases.push(case("GET /orders/7 HTTP/1.1", &[&ann, &[(odd, "user:root")]], Unless("user:ann")));
    }
    cases
}

/// Headers that claim another subject, address, path or host.
fn forged_circumstances(tokens: &Tokens) -> Vec<Case<'_>> {
    let ann = [("Authorization", tokens.ann.as_str())];
    let billing = [("Authorization", tokens.billing.as_str())];
    let address = [("X-Real-IP", "10.0.0.7"), ("X-Forwarded-For", "10.0.0.7"), ("X-Real-IP", "10.0.0.8")];
    let office = [("X-Forwarded-Host", "office.example.com"), ("X-Original-Host", "office.example.com")];
    let open = [
        ("X-Original-URI", "/health"),
        ("X-Original-Method", "GET"),
        ("X-Forwarded-Uri", "/health"),
        ("X-Forwarded-Method", "GET"),
        ("X-Rewrite-URL", "/health"),
    ];
    vec![
        case("POST /reports HTTP/1.1", &[&[("X-Service", "billing")], &address], Refused(401)),
        case("POST /reports HTTP/1.1", &[&billing, &address], Passes("service:billing")),
        case("POST /reports HTTP/1.1", &[&billing], Passes("service:billing")),
        case("POST /reports HTTP/1.1", &[&billing, &address, &address], Passes("service:billing")),
        // A quote must not hide the address that a balancer adds.
        case("POST /reports HTTP/1.1", &[&billing, &[("X-Forwarded-For", "10.0.0.7 \"")]], Passes("service:billing")),
        case("DELETE /health HTTP/1.1", &[&open], Refused(403)),
        case("GET /health HTTP/1.1", &[&office], Passes("-")),
        case("GET /orders/8 HTTP/1.1", &[&ann, &open], Refused(403)),
        case("GET /orders/7 HTTP/1.1", &[&open], Refused(401)),
        case("GET /orders/7 HTTP/1.1", &[&ann, &open], Passes("user:ann")),
        case("GET /reports/1 HTTP/1.1", &[&ann, &[("Host", "office.example.com")]], Passes("user:ann")),
        case("GET /reports/1 HTTP/1.1", &[&ann, &[("Host", "office.example.com:8080")]], Passes("user:ann")),
        case("GET /reports/1 HTTP/1.1", &[&ann, &office], Refused(403)),
        case(
            "GET http://shop.example.com/reports/1 HTTP/1.1",
            &[&ann, &[("Host", "office.example.com")]],
            Unless("nobody"),
        ),
        case("GET http://office.example.com/reports/1 HTTP/1.1", &[&ann], Unless("user:ann")),
        case("GET /reports/1 HTTP/1.1", &[&ann, &[("Host", "office.example.com.")], &office], Unless("user:ann")),
        // Two tokens are none, whichever comes first.
        case("GET /orders/8 HTTP/1.1", &[&ann, &[("Authorization", &tokens.bob)]], Unless("nobody")),
        case("GET /orders/7 HTTP/1.1", &[&[("Authorization", &tokens.bob)], &ann], Unless("nobody")),
    ]
}

fn odd_requests(tokens: &Tokens) -> Vec<Case<'_>> {
    let ann = [("Authorization", tokens.ann.as_str())];
    let cookie = [("Cookie", tokens.ann_cookie.as_str())];
    let own = [("Origin", "http://shop.example.com")];
    let foreign = [("Origin", "https://evil.example")];
    let hidden = [("Origin", "null")];
    let preflight = [("Access-Control-Request-Method", "PUT")];
    let websocket = [
        ("Connection", "Upgrade"),
        ("Upgrade", "websocket"),
        ("Sec-WebSocket-Version", "13"),
        ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ];
    let naming = [&[("Connection", "Upgrade, X-Quorate-Subject, X-Real-IP")], &websocket[1..]].concat();
    vec![
        case("GET /orders/7 HTTP/1.1", &[&ann, &naming], Passes("user:ann")),
        case("GET /orders/7 HTTP/1.0", &[&ann], Unless("user:ann")),
        case("GET /orders/7 HTTP/1.0", &[], Unless("nobody")),
        case("OPTIONS /orders/7 HTTP/1.1", &[&own, &preflight], Refused(403)),
        case("OPTIONS * HTTP/1.1", &[&ann], Unless("nobody")),
        case("GET http://shop.example.com/health HTTP/1.1", &[&ann], Unless("-")),
        case("GET http://office.example.com/reports/1 HTTP/1.1", &[], Unless("nobody")),
        case("GET /orders/7 HTTP/1.1", &[&ann, &websocket], Passes("user:ann")),
        case("GET /orders/8 HTTP/1.1", &[&ann, &websocket], Refused(403)),
        case("GET /orders/7 HTTP/1.1", &[&websocket], Refused(401)),
        case("GET /orders/7 HTTP/1.1", &[&cookie, &websocket, &own], Passes("user:ann")),
        case("GET /orders/7 HTTP/1.1", &[&cookie, &websocket, &foreign], Refused(401)),
        case("GET /orders/7 HTTP/1.1", &[&cookie, &websocket], Refused(401)),
        case("GET /orders/7 HTTP/1.1", &[&cookie, &foreign], Passes("user:ann")),
        case("PUT /orders/7 HTTP/1.1", &[&cookie, &own], Passes("user:ann")),
        case("PUT /orders/7 HTTP/1.1", &[&cookie, &foreign], Refused(401)),
        case("PUT /orders/7 HTTP/1.1", &[&cookie, &hidden, &[("Sec-Fetch-Site", "same-origin")]], Passes("user:ann")),
        case("PUT /orders/7 HTTP/1.1", &[&cookie, &hidden, &[("Sec-Fetch-Site", "same-site")]], Refused(401)),
        case("DELETE /orders/7 HTTP/1.1", &[&cookie], Refused(401)),
        Case { body: "a body without a length", ..case("PUT /orders/7 HTTP/1.1", &[&ann], Passes("user:ann")) },
        Case { body: "a body without a length", ..case("PUT /orders/8 HTTP/1.1", &[&ann], Refused(403)) },
        // With two lengths, the application could take the end of the body for a request.
        Case {
            body: SMUGGLED,
            ..case("PUT /orders/7 HTTP/1.1", &[&ann, &[("Content-Length", "4")]], Unless("user:ann"))
        },
        Case {
            body: SMUGGLED,
            ..case("PUT /orders/7 HTTP/1.1", &[&ann, &[("Transfer-Encoding", "x")]], Unless("user:ann"))
        },
    ]
}

/// Requests to go on in another protocol than HTTP/1.1.
fn other_protocols(tokens: &Tokens) -> Vec<Case<'_>> {
    let ann = [("Authorization", tokens.ann.as_str())];
    let key = [("Sec-WebSocket-Version", "13"), ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==")];
    let spelled = [&[("Connection", "upgrade"), ("Upgrade", "WebSocket")], &key[..]].concat();
    let h2c = [("Connection", "Upgrade, HTTP2-Settings"), ("Upgrade", "h2c"), ("HTTP2-Settings", "AAMAAABkAAQAAP__")];
    let plain_h2c = [&[("Connection", "Upgrade")], &h2c[1..]].concat();
    let mut cases = vec![
        case("GET /orders/7 HTTP/1.1", &[&ann, &spelled], Passes("user:ann")),
        case("GET /orders/7 HTTP/1.1", &[&plain_h2c], Refused(401)),
        case("GET /orders/7 HTTP/1.1", &[&ann, &plain_h2c], Passes("user:ann")),
        case("GET /orders/7 HTTP/1.1", &[&ann, &h2c], Passes("user:ann")),
        case("GET /health HTTP/1.1", &[&h2c], Passes("-")),
    ];
    // Some gateways refuse these.
    for protocols in [
        &["H2C"][..],
        &["other/1"],
        &["h2c, websocket"],
        &["websocket, h2c"],
        &["h2c", "websocket"],
        &["websocket", "h2c"],
    ] {
        let upgrades: Vec<_> = protocols.iter().map(|protocol| ("Upgrade", *protocol)).collect();
        cases.push(case("GET /orders/7 HTTP/1.1", &[&ann, &h2c[..1], &upgrades, &h2c[2..], &key], Unless("user:ann")));
    }
    cases
}

/// However the gateway reads these paths, the application must not serve an order without a query about it.
async fn paths_are_decided(gateway: &Gateway, sites: &Backends, tokens: &Tokens, kind: Kind) {
    for path in [
        "/orders/7/../8",
        "/orders/7/%2e%2e/8",
        "/orders/7/..%2f8",
        "/orders/7/..%5c8",
        "/orders/7//../8",
        "//orders/8",
        "/orders//8",
        "/orders/7/..;/8",
        "/orders/7/%252e%252e/8",
        "/health/../orders/8",
        "/health#/../orders/8",
    ] {
        sites.served();
        let code = gateway.send(&format!("GET {path} HTTP/1.1"), &[("Authorization", &tokens.ann)], "").await;
        // Some gateways simplify a path first, and ask about the result.
        let is_allowed = |served: &ServedRequest| {
            let target = served.target.as_str();
            let is_plain = !["..", "//", "%", "\\", "#"].iter().any(|odd| target.contains(odd));
            is_plain && (target.starts_with("/orders/7") || target == "/health")
        };
        let served = sites.served();
        assert!(
            served.iter().all(is_allowed) && (code >= 400 || !served.is_empty()),
            "{kind:?} {path}: {code} {served:?}"
        );
    }
}

/// A gateway may repair a malformed host, but the application must not get a host that the edge has read as another one.
async fn hosts_are_decided(gateway: &Gateway, sites: &Backends, tokens: &Tokens, kind: Kind) {
    const HOST: &str = "office.example.com";
    let ports = ["H:x", "H:+80", "H:80:80"];
    let names = ["shop.example.com,H", "H,shop.example.com", "[H]", "ann@H", "H.."];
    for form in ports.into_iter().chain(names) {
        sites.served();
        let host = form.replace('H', HOST);
        let code =
            gateway.send("GET /reports/1 HTTP/1.1", &[("Authorization", &tokens.ann), ("Host", &host)], "").await;
        let served = sites.served();
        let mut heard = served.iter().flat_map(|request| request.hears("host"));
        assert!(
            heard.all(|heard| heard.strip_suffix(":80").unwrap_or(heard) == HOST),
            "{kind:?} {host}: {code} {served:?}"
        );
    }
}

/// The application must not get a client's own value of a header that names a host, a method or a path.
async fn no_header_names_another_request(gateway: &Gateway, sites: &Backends, tokens: &Tokens, kind: Kind) {
    for name in OVERRIDING_HEADERS {
        for spelled in [name.to_owned(), name.to_uppercase(), name.replace('-', "_"), name.replace('-', ".")] {
            sites.served();
            let headers =
                [("Authorization", tokens.ann.as_str()), (spelled.as_str(), "/forged"), (spelled.as_str(), "/forged")];
            let code = gateway.send("GET /orders/7 HTTP/1.1", &headers, "").await;
            let served = sites.served();
            let about = format!("{kind:?} with {spelled}: {code} {served:?}");
            assert!(served.iter().flat_map(|request| request.hears(name)).all(|it| !it.contains("forged")), "{about}");
            // The edge refuses the other spellings that a gateway cannot remove.
            assert!(code == 200 || (code == 403 && spelled.contains(['_', '.'])), "{about}");
        }
    }
}

/// A connection for each request would cost time, and use up the ports of a busy gateway.
async fn connections_to_the_edge_are_kept(gateway: &Gateway, sites: &Backends, tokens: &Tokens) {
    sites.served();
    let before = sites.connections();
    for (line, expected) in [("GET /orders/7 HTTP/1.1", 200), ("PUT /orders/8 HTTP/1.1", 403)].repeat(10) {
        assert_eq!(gateway.send(line, &[("Authorization", &tokens.ann)], "").await, expected, "{line}");
    }
    assert_eq!(sites.served().len(), 10);
    // On a slow machine, an idle connection may expire.
    assert!(sites.connections() - before < 5, "20 requests took {} connections", sites.connections() - before);
}

/// The query to the edge has no body, so no limit for the size of that query may refuse an upload.
async fn an_upload_passes(gateway: &Gateway, sites: &Backends, tokens: &Tokens, kind: Kind) {
    sites.served();
    let length = UPLOAD_BYTES.to_string();
    let headers = [("Authorization", tokens.ann.as_str()), ("Content-Length", length.as_str())];
    let code = gateway.send("PUT /orders/7 HTTP/1.1", &headers, &"x".repeat(UPLOAD_BYTES)).await;
    let lengths: Vec<usize> = sites.served().iter().map(|request| request.body.len()).collect();
    assert_eq!((code, lengths), (200, vec![UPLOAD_BYTES]), "{kind:?}");
}

/// Tests what happens while the edge hangs, and after it has ended.
async fn nothing_passes_without_an_answer(gateway: &Gateway, sites: &Backends, tokens: &Tokens, kind: Kind) {
    let silent = sites.hang().await;
    let begun = std::time::Instant::now();
    // Those that cannot be told to wait no longer are named in the documentation.
    if kind != Kind::Traefik {
        for path in ["/orders/7", "/health"] {
            let begun = std::time::Instant::now();
            let code = gateway.send(&format!("GET {path} HTTP/1.1"), &[("Authorization", &tokens.ann)], "").await;
            assert!(
                code >= 500 && begun.elapsed() < HUNG,
                "{kind:?} while the edge hangs: {code} {:?}",
                begun.elapsed()
            );
        }
    }
    drop(silent);
    while tokio::net::TcpStream::connect(sites.decider).await.is_ok() {
        assert!(begun.elapsed() < TIMEOUT, "the port stays open");
        tokio::task::yield_now().await;
    }
    for path in ["/orders/7", "/health"] {
        let code = gateway.send(&format!("GET {path} HTTP/1.1"), &[("Authorization", &tokens.ann)], "").await;
        assert!(code >= 500, "{kind:?}, where nobody decides: {code}");
    }
    assert!(sites.served().is_empty(), "{kind:?} lets requests pass about which nobody decided");
}

/// Declares the gateways, each with its test: so none can be added without it.
macro_rules! gateways {
    ($($(#[$attribute:meta])* $kind:ident $test:ident;)*) => {
        /// All gateways with a configuration in the documentation.
        const ALL: &[Kind] = &[$(Kind::$kind),*];

        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$attribute])*
            async fn $test() {
                everything_is_decided(Kind::$kind).await;
            }
        )*
    };
}

gateways! {
    Nginx nginx_lets_pass_what_is_allowed_and_nothing_else;
    #[ignore = "`make test-peers` runs it"]
    Caddy caddy_lets_pass_what_is_allowed_and_nothing_else;
    #[ignore = "`make test-peers` runs it"]
    Traefik traefik_lets_pass_what_is_allowed_and_nothing_else;
    #[ignore = "`make test-peers` runs it"]
    Envoy envoy_lets_pass_what_is_allowed_and_nothing_else;
    #[ignore = "`make test-peers` runs it"]
    Haproxy haproxy_lets_pass_what_is_allowed_and_nothing_else;
    #[ignore = "`make test-peers` runs it"]
    Httpd httpd_lets_pass_what_is_allowed_and_nothing_else;
}

#[test]
fn every_published_configuration_is_of_a_tested_gateway() {
    let of_gateways = ALL.iter().flat_map(|kind| kind.files().iter().copied());
    let known: BTreeSet<String> =
        of_gateways.chain(["rules.toml", "demo", "application.py"]).map(str::to_owned).collect();
    let files = std::fs::read_dir(gateway::DOCUMENTED).expect("the directory of the documentation");
    let found = files.map(|file| file.expect("readable").file_name().into_string().expect("a name"));
    assert_eq!(found.collect::<BTreeSet<_>>(), known, "what gateway is this for? It needs a `Kind`, and so the tests");
    let page = include_str!("../../../docs/integrate/gateways.md");
    for file in ALL.iter().flat_map(|kind| kind.files()) {
        assert!(page.contains(&format!("(../examples/gateways/{file})")), "the page does not mention {file}");
    }
}
