//! The routers of AuthZEN: the endpoints of one decider, for listeners that check the client's key separately, and
//! `/.well-known/authzen-configuration`, which lists them under the listener's public address.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Path;
use axum::routing::{get, post};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use quorate_core::model::{StoreRef, limits};
use serde_json::json;

use super::reply::Refusal;
use super::{Endpoint, REQUEST_ID, answer};
use crate::decide::Decide;
use crate::reloadable_rules::ReloadableRules;

/// Serves the description of the endpoints, which needs no key: of those at `address`, and of those behind
/// `/stores/{store}` there. Without an address, the answer is an error with this text, which says what to set.
pub fn description(address: Result<PublicAddress, &'static str>) -> Router {
    let address = Arc::new(address);
    let of_store = |address: Arc<Result<PublicAddress, &'static str>>| {
        async move |Path(store): Path<String>| match store.parse::<StoreRef>() {
            Ok(store) => configuration(&address, &format!("/stores/{store}")).map(Body::from),
            Err(error) => Refusal::malformed(error.to_string()).into_response().map(Body::from),
        }
    };
    Router::new()
        // The path of the description comes after the host and before the path of the address described.
        .route(&format!("{CONFIGURATION}/stores/{{store}}"), get(of_store(Arc::clone(&address))))
        // OpenFGA has it here.
        .route(&format!("{CONFIGURATION}/{{store}}"), get(of_store(Arc::clone(&address))))
        .route(CONFIGURATION, get(async move || configuration(&address, "").map(Body::from)))
}

/// Serves AuthZEN with the answers of `decide`; `rules` maps actions to permissions.
pub fn router<D: Decide + 'static>(decide: Arc<D>, rules: Arc<ReloadableRules>) -> Router {
    Endpoint::ALL.into_iter().fold(Router::new(), |router, endpoint| {
        let decide = Arc::clone(&decide);
        let rules = Arc::clone(&rules);
        let handle = async move |request: Request<Body>| {
            let (parts, body) = request.into_parts();
            let response = match to_bytes(body, limits::MESSAGE_BYTES).await {
                Ok(text) => {
                    let rules = Arc::clone(&rules.current().rules);
                    answer(&decide, rules.actions(), endpoint, &parts.headers, &text).await
                }
                Err(_) => {
                    let max_mib = limits::MESSAGE_BYTES >> 20;
                    let message = format!("the body is incomplete, or longer than the limit of {max_mib} MiB");
                    let mut response = Refusal::malformed(message).into_response();
                    response.headers_mut().extend(parts.headers.get(REQUEST_ID).map(|id| (REQUEST_ID, id.clone())));
                    response
                }
            };
            response.map(Body::from)
        };
        router.route(endpoint.path(), post(handle))
    })
}

/// The path of the description of a host's endpoints. For endpoints under a path, that path is appended.
pub const CONFIGURATION: &str = "/.well-known/authzen-configuration";

/// The address where clients reach a listener: a scheme and a host, and a path if a proxy adds one. It comes from the
/// configuration. A request cannot tell it: a client writes any `Host`, and a proxy often its own name for the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicAddress(String);

impl PublicAddress {
    /// The address of a listener that clients reach directly; `None` if it accepts connections at all addresses of the
    /// machine.
    #[must_use]
    pub fn of_listener(at: SocketAddr, has_tls: bool) -> Option<Self> {
        let scheme = if has_tls { "https" } else { "http" };
        (!at.ip().is_unspecified()).then(|| Self(format!("{scheme}://{at}")))
    }
}

impl FromStr for PublicAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const FORM: &str = "write it as clients do, https://HOST or http://HOST:PORT, without ? and #";
        let parts = text.trim_end_matches('/').parse::<Uri>().map_err(|_| FORM.to_owned())?.into_parts();
        let is_http = parts.scheme.as_ref().is_some_and(|scheme| ["http", "https"].contains(&scheme.as_str()));
        let has_user = parts.authority.as_ref().is_none_or(|authority| authority.as_str().contains('@'));
        if !is_http || has_user || text.contains(['?', '#']) {
            return Err(FORM.to_owned());
        }
        Ok(Self(text.trim_end_matches('/').to_owned()))
    }
}

impl fmt::Display for PublicAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The description of the endpoints under `path`.
fn configuration(address: &Result<PublicAddress, &'static str>, path: &str) -> Response<String> {
    let base = match address {
        Ok(address) => format!("{address}{path}"),
        Err(message) => {
            let refusal = Refusal { code: StatusCode::NOT_FOUND, message: (*message).to_owned(), retry_after: None };
            return refusal.into_response();
        }
    };
    let at = |endpoint: Endpoint| format!("{base}{}", endpoint.path());
    let text = json!({
        "policy_decision_point": base,
        "access_evaluation_endpoint": at(Endpoint::Evaluation),
        "access_evaluations_endpoint": at(Endpoint::Evaluations),
        "search_subject_endpoint": at(Endpoint::SearchSubject),
        "search_resource_endpoint": at(Endpoint::SearchResource),
        "search_action_endpoint": at(Endpoint::SearchAction),
    });
    let mut response = Response::new(text.to_string());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
