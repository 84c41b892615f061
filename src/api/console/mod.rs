//! The web console: read-only pages for a browser. They are part of the program, load nothing from other servers, and
//! use the calls of the JSON gateway on this node, with the key that the user typed in.

use std::sync::LazyLock;

use axum::Router;
use axum::body::Body;
use axum::middleware::{Next, from_fn};
use axum::routing::get;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderName, HeaderValue, IF_NONE_MATCH,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use http::{HeaderMap, Request, Response, StatusCode};
use tonic::Status;
use tonic::service::Routes;

use crate::auth::RequireKey;
use crate::gateway;

#[cfg(test)]
mod tests;

// The files of the console, built into the program, each with a hash for the browser's cache.

/// One file.
#[derive(Debug)]
pub(super) struct Asset {
    /// The path at which the file is served.
    pub(super) path: &'static str,
    /// Its media type.
    pub(super) kind: &'static str,
    pub(super) bytes: &'static [u8],
    /// The hash of the content, for `If-None-Match`.
    pub(super) tag: String,
}

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const IMAGE: &str = "image/svg+xml";

/// All files.
pub(super) static ASSETS: LazyLock<Vec<Asset>> = LazyLock::new(|| {
    let all: &[(&'static str, &'static str, &'static [u8])] = &[
        ("/", HTML, include_bytes!("assets/index.html")),
        ("/assets/style.css", STYLE, include_bytes!("assets/style.css")),
        ("/assets/icon.svg", IMAGE, include_bytes!("assets/icon.svg")),
        ("/assets/app.js", SCRIPT, include_bytes!("assets/app.js")),
        ("/assets/api.js", SCRIPT, include_bytes!("assets/api.js")),
        ("/assets/dom.js", SCRIPT, include_bytes!("assets/dom.js")),
        ("/assets/link.js", SCRIPT, include_bytes!("assets/link.js")),
        ("/assets/login.js", SCRIPT, include_bytes!("assets/login.js")),
        ("/assets/form.js", SCRIPT, include_bytes!("assets/form.js")),
        ("/assets/names.js", SCRIPT, include_bytes!("assets/names.js")),
        ("/assets/values.js", SCRIPT, include_bytes!("assets/values.js")),
        ("/assets/pager.js", SCRIPT, include_bytes!("assets/pager.js")),
        ("/assets/access.js", SCRIPT, include_bytes!("assets/access.js")),
        ("/assets/relationships.js", SCRIPT, include_bytes!("assets/relationships.js")),
        ("/assets/groups.js", SCRIPT, include_bytes!("assets/groups.js")),
        ("/assets/hour.js", SCRIPT, include_bytes!("assets/hour.js")),
        ("/assets/runbook.js", SCRIPT, include_bytes!("assets/runbook.js")),
        ("/assets/runbook.md", TEXT, include_bytes!("../../../docs/runbook.md")),
        ("/assets/zookie.js", SCRIPT, include_bytes!("assets/zookie.js")),
        ("/assets/cluster.js", SCRIPT, include_bytes!("assets/cluster.js")),
        ("/assets/survey.js", SCRIPT, include_bytes!("assets/survey.js")),
        ("/assets/schema.js", SCRIPT, include_bytes!("assets/schema.js")),
        ("/assets/browse.js", SCRIPT, include_bytes!("assets/browse.js")),
        ("/assets/language.js", SCRIPT, include_bytes!("assets/language.js")),
        ("/assets/model.js", SCRIPT, include_bytes!("assets/model.js")),
        ("/assets/layout.js", SCRIPT, include_bytes!("assets/layout.js")),
        ("/assets/explain.js", SCRIPT, include_bytes!("assets/explain.js")),
        ("/assets/proof.js", SCRIPT, include_bytes!("assets/proof.js")),
        ("/assets/changes.js", SCRIPT, include_bytes!("assets/changes.js")),
        ("/assets/points.js", SCRIPT, include_bytes!("assets/points.js")),
        ("/assets/playground.css", STYLE, include_bytes!("assets/playground.css")),
        ("/assets/playground.js", SCRIPT, include_bytes!("assets/playground.js")),
        ("/assets/draft.js", SCRIPT, include_bytes!("assets/draft.js")),
        ("/assets/editor.js", SCRIPT, include_bytes!("assets/editor.js")),
    ];
    let asset = |(path, kind, bytes)| {
        let tag = format!("\"{}\"", &blake3::hash(bytes).to_hex()[..32]);
        Asset { path, kind, bytes, tag }
    };
    all.iter().copied().map(asset).collect()
});

// Protection of the console in browsers: security headers on every answer, and a check of the origin of requests.
//
// Names of objects come from users. If one ever entered a page as more than text, the headers would still ensure that
// only scripts of this origin run, that no text becomes markup, and that nothing can be sent elsewhere.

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

// The routes of the console: its files for everybody, and the few calls that its pages make for clients with a key.

/// The calls that the pages make. All of them need only the scope `read`: the console can change nothing, whatever key
/// is typed in.
pub(super) const CALLS: &[&str] = &[
    "/quorate/v1/cluster/overview",
    "/quorate/v1/points/list",
    "/quorate/v1/stores/get",
    "/quorate/v1/stores/list",
    "/quorate/v1/validate",
    "/v1/permissions/check",
    "/v1/permissions/resources",
    "/v1/permissions/subjects",
    "/v1/relationships/read",
    "/v1/schema/read",
    "/v1/schema/reflectschema",
    "/v1/watch",
];

/// The console of a node that serves `services`.
pub(crate) fn router(services: Routes, key: RequireKey) -> Router {
    let calls = gateway::calls(CALLS, services, key);
    let pages = ASSETS.iter().fold(calls, |router, asset| {
        router.route(asset.path, get(async move |headers: HeaderMap| serve(asset, &headers)))
    });
    pages
        .fallback(async || gateway::refuse(&Status::not_found("Not Found")))
        .method_not_allowed_fallback(async || gateway::refuse(&Status::unimplemented("Method Not Allowed")))
        .layer(from_fn(protect))
}

/// Answers with the file, or with "not modified" if the browser has it already.
fn serve(asset: &'static Asset, headers: &HeaderMap) -> Response<Body> {
    let known = headers.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    let is_known = known.flat_map(|tags| tags.split(',')).any(|tag| tag.trim().trim_start_matches("W/") == asset.tag);
    let mut response = if is_known {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response
    } else {
        let mut response = Response::new(Body::from(asset.bytes));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(asset.kind));
        response
    };
    let headers = response.headers_mut();
    // The browser may store the file, but must validate it each time, so that after an upgrade pages do not mix two
    // versions for long.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(ETAG, HeaderValue::from_str(&asset.tag).expect("quotes and hexadecimal digits"));
    response
}
