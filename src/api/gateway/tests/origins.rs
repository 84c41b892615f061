//! Tests CORS in the JSON gateway: a browser's preflight requests, and the headers that the browser needs in the
//! answer.

use http::{Method, StatusCode};

use super::{Answer, Site, check};
use crate::gateway::cors::allow;

const APP: &str = "https://app.example.com";
const ALLOWED: &str = "access-control-allow-origin";

async fn site(origins: &[&str]) -> Site {
    let site = Site::start().await;
    let origins: Vec<String> = origins.iter().map(ToString::to_string).collect();
    Site { router: allow(site.router, &origins), ..site }
}

/// The first request of a browser, without a key.
async fn preflight(site: &Site, path: &str, verb: &str, origin: &str) -> Answer {
    let asked = [
        ("origin", origin),
        ("access-control-request-method", verb),
        ("access-control-request-headers", "authorization,content-type,quorate-zookie"),
    ];
    site.send(Method::OPTIONS, path, &asked, "").await
}

fn header<'a>(answer: &'a Answer, name: &str) -> Option<&'a str> {
    answer.headers.get(name).map(|value| value.to_str().expect("plain text"))
}

#[tokio::test]
async fn pages_of_allowed_origins_can_make_every_call() {
    let site = site(&["http://localhost:3000", APP]).await;
    for (path, verb) in [
        ("/v1/permissions/check", "POST"),
        ("/quorate/v1/floors/get", "POST"),
        ("/access/v1/evaluation", "POST"),
        ("/stores", "GET"),
        ("/stores/01ARZ3NDEKTSV4RRFFQ69G5FAV", "DELETE"),
        ("/stores/01ARZ3NDEKTSV4RRFFQ69G5FAV/check", "POST"),
        ("/stores/01ARZ3NDEKTSV4RRFFQ69G5FAV/access/v1/evaluation", "POST"),
        ("/stores/01ARZ3NDEKTSV4RRFFQ69G5FAV/assertions/01ARZ3NDEKTSV4RRFFQ69G5FAV", "PUT"),
        ("/healthz", "GET"),
        ("/openapi.json", "GET"),
    ] {
        let answer = preflight(&site, path, verb, APP).await;
        assert_eq!((answer.code, header(&answer, ALLOWED)), (StatusCode::OK, Some(APP)), "{path}: {answer:?}");
        let headers = header(&answer, "access-control-allow-headers").expect("those that were asked for");
        assert!(
            ["authorization", "content-type", "quorate-zookie"].iter().all(|name| headers.contains(name)),
            "{path}"
        );
        assert!(header(&answer, "access-control-allow-methods").is_some_and(|verbs| verbs.contains(verb)), "{path}");
        let stranger = preflight(&site, path, verb, "https://evil.example.com").await;
        assert_eq!(header(&stranger, ALLOWED), None, "{path}");
    }

    // A page reads errors as well, and the headers of answers.
    let page = [("authorization", "Bearer a key"), ("origin", APP)];
    for (headers, code) in [(&page[..], StatusCode::OK), (&page[1..], StatusCode::UNAUTHORIZED)] {
        let answer = site.send(Method::POST, "/v1/permissions/check", headers, check("view")).await;
        assert_eq!((answer.code, header(&answer, ALLOWED)), (code, Some(APP)), "{answer:?}");
        assert_eq!(header(&answer, "access-control-expose-headers"), Some("*"));
        assert_eq!(header(&answer, "access-control-allow-credentials"), None);
    }
    let lost = site.send(Method::POST, "/nowhere", &page, "").await;
    assert_eq!((lost.code, header(&lost, ALLOWED)), (StatusCode::NOT_FOUND, Some(APP)));
}

#[tokio::test]
async fn no_origin_is_allowed_unless_it_is_named() {
    let closed = site(&[]).await;
    assert_eq!(header(&preflight(&closed, "/stores", "GET", APP).await, ALLOWED), None);
    let page = [("authorization", "Bearer a key"), ("origin", APP)];
    let answer = closed.send(Method::POST, "/v1/permissions/check", &page, check("view")).await;
    assert_eq!((answer.code, header(&answer, ALLOWED)), (StatusCode::OK, None));
    let open = site(&["*"]).await;
    assert_eq!(header(&preflight(&open, "/stores", "GET", APP).await, ALLOWED), Some("*"));
}
