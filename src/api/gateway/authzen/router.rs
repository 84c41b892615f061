//! The HTTP routes of AuthZEN. The protocol's own paths use the store that the API key or `quorate-store` names. The
//! same paths exist under `/stores/{store}`, for clients that can only be given a URL.

use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::routing::post;
use http::header::CONNECTION;
use http::request::Parts;
use http::{HeaderValue, Request, Response};
use quorate_core::model::{IdEscaping, limits};
use quorate_gate::DecisionError;
use quorate_gate::authzen::{Actions, Endpoint, answer, memory_claim, refuse};
use quorate_runtime::security::ConnectionHandle;
use quorate_wire::metadata;
use tonic::Status;

use super::backend::{CHECK, CHECKS, GrpcBackend, RESOURCES, SCHEMA, SUBJECTS};
use super::model;
use crate::audit::PeerAddress;
use crate::auth::RequireKey;
use crate::deadline::{Arrival, deadline};
use crate::gateway::body::whole;
use crate::gateway::dispatch::{Services, metadata};
use crate::headers::refuse_past;
use crate::quotas::{DecodedBudget, MemoryBudget};
use crate::request_id::{HEADER as REQUEST_ID, choose as choose_id};
use crate::store_selector::LanguageLookup;

/// The state for answering requests.
#[derive(Clone)]
struct AuthZen {
    services: Services,
    key: RequireKey,
    languages: LanguageLookup,
    memory: MemoryBudget,
    /// Not the budget of gRPC: a request holds its claim while its calls wait for theirs.
    parsed: DecodedBudget,
    actions: Actions,
}

/// Adds these paths to `router`, answered by `services`, which check the key themselves. Nothing is read from a client
/// without a key.
pub(in crate::gateway) fn add(
    router: Router,
    services: &Services,
    key: &RequireKey,
    languages: LanguageLookup,
    id_escaping: IdEscaping,
) -> Router {
    let actions = Actions::default().with_id_escaping(id_escaping);
    let authzen = AuthZen {
        services: services.clone(),
        key: key.clone(),
        languages,
        memory: key.json_memory(),
        parsed: DecodedBudget::new(),
        actions,
    };
    Endpoint::ALL.into_iter().fold(router, |router, endpoint| {
        let here = authzen.clone();
        let there = authzen.clone();
        let plain = async move |request: Request<Body>| here.answer(endpoint, None, request).await;
        let of_store = async move |Path(store): Path<String>, request: Request<Body>| {
            there.answer(endpoint, Some(store), request).await
        };
        router
            .route(endpoint.path(), post(plain))
            .route(&format!("/stores/{{store}}{}", endpoint.path()), post(of_store))
    })
}

impl AuthZen {
    async fn answer(self, endpoint: Endpoint, store: Option<String>, request: Request<Body>) -> Response<Body> {
        let (mut parts, body) = request.into_parts();
        parts.extensions.insert(Arrival(Instant::now()));
        let id = choose_id(&parts.headers);
        // A client that sent an id gets the same one back, even if the log has another id for the request.
        parts.headers.entry(REQUEST_ID).or_insert_with(|| id.clone());
        if let Some(from) = parts.extensions.get::<ConnectionHandle>().map(ConnectionHandle::from) {
            parts.extensions.insert(PeerAddress(from));
        }
        let awaited = self.key.await_key(&parts.headers).await;
        let mut refused = match awaited.and_then(|()| self.begin(endpoint, store, &parts, id)) {
            Ok(asker) => match whole(body, &self.memory.of(&asker.client)).await {
                Ok((text, _share)) => match self.answer_body(asker, endpoint, &parts, &text).await {
                    Ok(answer) => return answer.map(Body::from),
                    Err(why) => refuse(why).map(Body::from),
                },
                Err(status) => refusal(&status),
            },
            Err(status) => refusal(&status),
        };
        refused.headers_mut().extend(parts.headers.remove(REQUEST_ID).map(|id| (REQUEST_ID, id)));
        refused
    }

    /// Answers once there is memory to parse the body.
    async fn answer_body(
        &self,
        asker: GrpcBackend,
        endpoint: Endpoint,
        parts: &Parts,
        text: &[u8],
    ) -> Result<Response<String>, DecisionError> {
        let _claim = match memory_claim(text, self.parsed.limit())? {
            Some(bytes) => {
                let deadline = deadline(&parts.headers, &parts.extensions, limits::REQUEST_MEMORY_WAIT);
                let claim = self.parsed.reserve(
                    asker.client.clone(),
                    bytes,
                    deadline.saturating_duration_since(Instant::now()),
                );
                Some(claim.await.map_err(|status| DecisionError::from_status(&status))?)
            }
            None => None,
        };
        let asker = asker.in_language(&self.languages).await?;
        Ok(answer(&asker, &self.actions, endpoint, &parts.headers, text).await)
    }

    /// Begins a request, if its key may make the first call needed for the answer.
    fn begin(
        &self,
        endpoint: Endpoint,
        store: Option<String>,
        parts: &Parts,
        id: HeaderValue,
    ) -> Result<GrpcBackend, Status> {
        let first = match (endpoint, model::is_named(&parts.headers)) {
            (Endpoint::Evaluation, false) => CHECK,
            (Endpoint::Evaluations, false) => CHECKS,
            (Endpoint::Evaluation | Endpoint::Evaluations, true) => model::CHECKS,
            (Endpoint::SearchSubject, _) => SUBJECTS,
            (Endpoint::SearchResource, _) => RESOURCES,
            (Endpoint::SearchAction, false) => SCHEMA,
            (Endpoint::SearchAction, true) => model::MODELS,
        };
        refuse_past(metadata(&parts.headers).as_ref(), "AuthZEN")?;
        let mut headers = parts.headers.clone();
        headers.insert(REQUEST_ID, id);
        if let Some(store) = store {
            const WRONG: &str = "the path names no store";
            headers.append(metadata::STORE, HeaderValue::try_from(store).map_err(|_| Status::invalid_argument(WRONG))?);
        }
        GrpcBackend::begin(&self.services, &self.key, headers, parts.extensions.clone(), first)
    }
}

/// The answer to a refused or incomplete request. The rest of the request may still arrive, so this is the last answer
/// on its connection.
fn refusal(status: &Status) -> Response<Body> {
    let mut response = refuse(DecisionError::from_status(status)).map(Body::from);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
