//! CORS for the JSON gateway: the origins whose pages may call it from a browser
//! (<https://fetch.spec.whatwg.org/#http-cors-protocol>).
//!
//! A browser asks before the call, and without the key. So this layer runs before the key check, but grants no access:
//! the call itself still needs a key.

use std::time::Duration;

use axum::Router;
use http::{HeaderValue, Method};
use quorate_runtime::config::ANY_ORIGIN;
use tower_http::cors::{AllowHeaders, AllowOrigin, Any, CorsLayer};

/// The time for which a browser may cache the answer.
const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(3600);

/// Allows pages of these origins to call `router`.
pub(crate) fn allow(router: Router, origins: &[String]) -> Router {
    if origins.is_empty() {
        return router;
    }
    let origins = if origins.iter().any(|origin| origin == ANY_ORIGIN) {
        AllowOrigin::any()
    } else {
        AllowOrigin::list(origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok()))
    };
    let verbs = [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
    // The JSON gateway uses no cookies, so credentials are off, and `*` means all headers of an answer.
    let rules = CorsLayer::new()
        .allow_origin(origins)
        .allow_methods(verbs)
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers(Any)
        .max_age(PREFLIGHT_MAX_AGE);
    router.layer(rules)
}
