//! Protection of the console in browsers: security headers on every answer, and a check of the origin of requests.
//!
//! Names of objects come from users. If one ever entered a page as more than text, the headers would still ensure that
//! only scripts of this origin run, that no text becomes markup, and that nothing can be sent elsewhere.

use axum::body::Body;
use axum::middleware::Next;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS,
};
use http::{HeaderMap, Request, Response};
use tonic::Status;

use crate::gateway;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

const HEADERS: [(HeaderName, &str); 7] = [
    (CONTENT_SECURITY_POLICY, POLICY),
    (X_FRAME_OPTIONS, "DENY"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (REFERRER_POLICY, "no-referrer"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (
        HeaderName::from_static("permissions-policy"),
        "camera=(), display-capture=(), geolocation=(), microphone=(), payment=(), usb=()",
    ),
];

/// The header in which the browser names the origin of a request.
const FETCH_SITE: &str = "sec-fetch-site";

/// Refuses requests from pages of other sites, and adds security headers to every answer.
pub(super) async fn protect(request: Request<Body>, next: Next) -> Response<Body> {
    let is_read = request.method().is_safe();
    let mut response = if is_read || is_ours(request.headers()) {
        next.run(request).await
    } else {
        gateway::refuse(&Status::permission_denied("the console only accepts requests from its own pages"))
    };
    let headers = response.headers_mut();
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    // Answers without a caching rule are data, not pages, and must not be stored.
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Whether a request comes from a page of the console, or from a client that is no browser.
fn is_ours(headers: &HeaderMap) -> bool {
    headers.get_all(FETCH_SITE).iter().all(|site| site == "same-origin")
}
