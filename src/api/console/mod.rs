//! The web console: read-only pages for a browser. They are part of the binary, load nothing from other servers, and
//! use the calls of the JSON gateway on this node, with the key that the user typed in.
//!
//! This file has the routes: the static files, which are public, and the few API calls of the pages, which need a key.

mod files;
mod protection;
#[cfg(test)]
mod tests;

use axum::Router;
use axum::body::Body;
use axum::middleware::from_fn;
use axum::routing::get;
use files::{ASSETS, Asset};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH};
use http::{HeaderMap, Response, StatusCode};
use protection::protect;
use tonic::Status;
use tonic::service::Routes;

use crate::auth::RequireKey;
use crate::gateway;

/// The calls that the pages make. All of them only read: the console can change nothing, whatever key is typed in. The
/// list of suspensions needs the scope `suspend`, the rows of a source need `connect`, the cluster keys
/// need `admin`, and the others need `read`.
pub(super) const CALLS: &[&str] = &[
    "/quorate/v1/cluster/overview",
    "/quorate/v1/keys/list",
    "/quorate/v1/points/list",
    "/quorate/v1/relationships/log",
    "/quorate/v1/sources/list",
    "/quorate/v1/sources/rows",
    "/quorate/v1/stores/get",
    "/quorate/v1/stores/list",
    "/quorate/v1/subjects/suspensions",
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
