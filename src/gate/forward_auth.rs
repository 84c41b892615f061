//! Forward-auth over HTTP: nginx (`auth_request`), Caddy (`forward_auth`) and Traefik (`forwardAuth`) ask about each request
//! before they pass it on. 2xx lets it pass; 401, 403 and 503 do not.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::routing::any;
use http::header::{CACHE_CONTROL, HOST, WWW_AUTHENTICATE};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};

use crate::decide::Decide;
use crate::gate::Gate;
use crate::gate_decision::{GateDecision, OriginalRequest};
use crate::response::{DeniedResponse, grant, granted};
use crate::rules::single;

/// The path for gateways' queries, if headers describe the original request.
pub const PATH: &str = "/auth";

/// Where a gateway puts the method and the target of the original request. Must be configured, never guessed: a client
/// can send any headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Origin {
    /// Not configured: the same as `Original`, but a request with the headers of both kinds is refused, since a client may
    /// have sent either.
    #[default]
    Unset,
    /// In `X-Original-Method` and `X-Original-URI`, which nginx, HAProxy and Apache httpd are configured to send.
    Original,
    /// In `X-Forwarded-Method` and `X-Forwarded-Uri`, which Caddy and Traefik send.
    Forwarded,
    /// In the request line itself, as Envoy sends it over HTTP.
    RequestLine,
}

impl Origin {
    const ALL: [Self; 3] = [Self::Original, Self::Forwarded, Self::RequestLine];

    fn name(self) -> &'static str {
        match self {
            Self::Unset | Self::Original => "x-original-uri",
            Self::Forwarded => "x-forwarded-uri",
            Self::RequestLine => "request-line",
        }
    }

    /// The original request, or why the gateway does not describe it.
    fn find(self, request: &Parts) -> Result<OriginalRequest<'_>, String> {
        const ORIGINAL: [HeaderName; 3] = [
            HeaderName::from_static("x-original-method"),
            HeaderName::from_static("x-original-uri"),
            HeaderName::from_static("x-original-host"),
        ];
        const FORWARDED: [HeaderName; 3] = [
            HeaderName::from_static("x-forwarded-method"),
            HeaderName::from_static("x-forwarded-uri"),
            HeaderName::from_static("x-forwarded-host"),
        ];
        const FORGOTTEN: &str = "this edge was started without --origin, and the query has the header X-Forwarded-Uri: add \
                                 --origin x-forwarded-uri if Caddy or Traefik asks, or --origin x-original-uri if nginx, \
                                 HAProxy or Apache httpd does";
        let headers = &request.headers;
        let described = |[method, target, host]: [HeaderName; 3]| {
            let host = if headers.contains_key(&host) { Some(single(headers, &host)?) } else { None };
            Ok(OriginalRequest {
                method: single(headers, &method)?,
                target: single(headers, &target)?,
                // Several proxies in a row make a list, of which the first one is whatever the client sent.
                host: host.filter(|host| !host.contains(',')),
                headers,
            })
        };
        match self {
            Self::Unset if headers.contains_key(&FORWARDED[1]) => Err(FORGOTTEN.to_owned()),
            Self::Unset | Self::Original => described(ORIGINAL),
            Self::Forwarded => described(FORWARDED),
            Self::RequestLine => {
                let host = single(headers, &HOST).ok();
                Ok(OriginalRequest {
                    method: request.method.as_str(),
                    target: request.uri.path_and_query().map_or("", |target| target.as_str()),
                    host: request.uri.authority().map(Authority::as_str).or(host),
                    headers,
                })
            }
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Origin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|origin| origin.name() == text);
        found.ok_or_else(|| {
            "use x-original-uri (nginx, HAProxy, Apache httpd), x-forwarded-uri (Caddy, Traefik) or request-line"
                .to_owned()
        })
    }
}

/// Serves gateways: at [`PATH`], or at every path if the request line describes the original request.
pub fn router<D: Decide + 'static>(gate: Arc<Gate<D>>, origin: Origin) -> Router {
    let handle = async move |request: Request<Body>| answer(&gate, origin, &request.into_parts().0).await;
    match origin {
        Origin::Unset | Origin::Original | Origin::Forwarded => Router::new().route(PATH, any(handle)),
        Origin::RequestLine => Router::new().fallback(handle),
    }
}

async fn answer<D: Decide>(gate: &Gate<D>, origin: Origin, request: &Parts) -> Response<Body> {
    let headers = &request.headers;
    let (original, decision) = match origin.find(request) {
        Ok(original) => (original, gate.decide(&original).await),
        // The gateway's configuration does not match this listener's.
        Err(why) => {
            gate.warn_of_unclear_request(&why);
            let original = OriginalRequest { method: "", target: "", host: None, headers };
            let decision = GateDecision::Unavailable(why);
            gate.decider().record_decision(&original, &decision);
            (original, decision)
        }
    };
    respond(grant(decision, &original).map(|grant| granted(&grant).collect()))
}

fn respond(granted: Result<HeaderMap, DeniedResponse>) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    match granted {
        Ok(headers) => *response.headers_mut() = headers,
        Err(DeniedResponse { code, text }) => {
            *response.status_mut() = code;
            *response.body_mut() = Body::from(text);
            if code == StatusCode::UNAUTHORIZED {
                response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
        }
    }
    // A cached answer would outlive a revocation.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
