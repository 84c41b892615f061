//! Keeps web pages away from a server that needs no key, which only the test server does. Any page in a developer's browser
//! can send a request to loopback. The browser then names the page in `Origin`; or, if the page's own name was made to
//! resolve to loopback (DNS rebinding), in `Host`. Browsers cannot speak gRPC without TLS, so only the JSON gateway needs this.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::middleware::{Next, from_fn};
use http::header::{HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderMap, Request};
use quorate_runtime::config::ANY_ORIGIN;
use tonic::Status;

use super::dispatch::{last, refuse};
use crate::headers::bearer;

/// Top-level domains in which nobody can register a name.
const PRIVATE_DOMAINS: [&str; 5] = ["localhost", "internal", "local", "svc", "test"];

/// Refuses requests without a key that may come from a page whose origin is not `allowed`.
pub(crate) fn refuse_pages(router: Router, allowed: &[String]) -> Router {
    const MESSAGE: &str = "a request without a key must not come from a web page, nor use a public host name: send any key, \
                           or add the page's origin or http://HOST:PORT to --gateway-allowed-origins";
    let allowed: Arc<[String]> = allowed.into();
    router.layer(from_fn(move |request: Request<Body>, next: Next| {
        let has_key = bearer(request.headers()).is_some_and(|key| !key.is_empty());
        let is_admitted = has_key || request.uri().path() == "/healthz" || is_trusted(request.headers(), &allowed);
        async move { if is_admitted { next.run(request).await } else { last(refuse(&Status::unauthenticated(MESSAGE))) } }
    }))
}

fn is_trusted(headers: &HeaderMap, allowed: &[String]) -> bool {
    let is_allowed = |origin: &str| allowed.iter().any(|it| it == ANY_ORIGIN || it.eq_ignore_ascii_case(origin));
    let is_known = |host: &str| is_private(host) || is_allowed(&format!("http://{host}"));
    headers.get_all(ORIGIN).iter().all(|origin| origin.to_str().is_ok_and(is_allowed))
        && headers.get_all(HOST).iter().all(|host| host.to_str().is_ok_and(is_known))
}

/// Whether `host` is an address, a name without a domain, as containers have, or a name in a private domain.
fn is_private(host: &str) -> bool {
    let Ok(authority) = host.to_ascii_lowercase().parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']', '.']);
    name.parse::<IpAddr>().is_ok() || name.rsplit_once('.').is_none_or(|(_, domain)| PRIVATE_DOMAINS.contains(&domain))
}
