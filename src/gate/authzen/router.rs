//! The HTTP routers of AuthZEN. One serves the endpoints with the answers of a *decider* (a node or an edge); the
//! listener must check the client's API key itself. The other serves `/.well-known/authzen-configuration`, which lists
//! the endpoints under the listener's public address.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::Path;
use axum::routing::{get, post};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode};
use quorate_core::model::{StoreRef, limits};
use quorate_io::PublicAddress;
use quorate_wire::request_messages::{RequestMemory, too_long};
use serde_json::json;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::reply::Refusal;
use super::{Endpoint, REQUEST_ID, answer, memory_claim};
use crate::decide::{Cause, Decide, DecisionError};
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

/// Serves AuthZEN with the answers of `decide`; `rules` maps actions to permissions, and `new_memory` gives each request its
/// part of the memory.
pub fn router<D: Decide + 'static, M: RequestMemory + Sync>(
    decide: Arc<D>,
    rules: Arc<ReloadableRules>,
    new_memory: fn() -> M,
) -> Router {
    Endpoint::ALL.into_iter().fold(Router::new(), |router, endpoint| {
        let decide = Arc::clone(&decide);
        let rules = Arc::clone(&rules);
        let handle = async move |request: Request<Body>| {
            let (parts, body) = request.into_parts();
            let memory = new_memory();
            let response = match read_within(body, &memory).await {
                Ok(text) => {
                    let rules = Arc::clone(&rules.current().rules);
                    answer(&decide, rules.actions(), endpoint, &parts.headers, &text).await
                }
                Err(why) => {
                    let mut response = Refusal::from(why).into_response();
                    response.headers_mut().extend(parts.headers.get(REQUEST_ID).map(|id| (REQUEST_ID, id.clone())));
                    response
                }
            };
            response.map(Body::from)
        };
        router.route(endpoint.path(), post(handle))
    })
}

/// The text of a body, once `memory` has room to parse it.
async fn read_within<M: RequestMemory>(mut body: Body, memory: &M) -> Result<Vec<u8>, DecisionError> {
    let refused = |status: Status| DecisionError::from_status(&status);
    let deadline = Instant::now() + limits::MESSAGE_TIMEOUT;
    let mut text = Vec::new();
    loop {
        let frame = timeout_at(deadline, poll_fn(|context| Pin::new(&mut body).poll_frame(context))).await;
        let frame = frame.map_err(|_| DecisionError::unavailable("the rest of the request did not arrive in time"))?;
        let Some(frame) = frame else { break };
        let frame = frame.map_err(|_| DecisionError::new(Cause::Malformed, "the body is incomplete"))?;
        let Ok(data) = frame.into_data() else { continue };
        if text.len() + data.len() > limits::MESSAGE_BYTES {
            return Err(refused(too_long(limits::MESSAGE_BYTES)));
        }
        memory.hold(text.len() + data.len()).map_err(refused)?;
        text.extend_from_slice(&data);
    }
    if let Some(bytes) = memory_claim(&text, memory.limit())? {
        memory.reserve(bytes).await.map_err(refused)?;
    }
    Ok(text)
}

/// The path of the description of a host's endpoints. For endpoints under a path, that path is appended.
pub const CONFIGURATION: &str = "/.well-known/authzen-configuration";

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
