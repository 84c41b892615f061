//! The AuthZEN Authorization API 1.0: evaluations, searches and discovery, as JSON over HTTP. The server passes the
//! path, the headers and the body of a request, and a [`Decide`].
//!
//! A denial, and a query about something that does not exist, both get HTTP 200 with `false`. An error status concerns
//! the request itself.

mod body_size;
mod evaluation;
mod query;
mod reply;
mod request;
mod router;
mod search;

pub use body_size::{RESERVED_NAME, copy_bytes, memory_claim};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName};
use http::{HeaderValue, Response};
pub use quorate_io::PublicAddress;
use quorate_wire::metadata;
use reply::{Refusal, Reply};
pub use request::Actions;
use request::Fields;
pub use router::{CONFIGURATION, description, router};

use crate::decide::{Decide, DecisionError, Freshness, QueryContext};

/// The header for the zookie: of the least state for a request, or of the state of an answer.
pub const ZOOKIE: HeaderName = HeaderName::from_static(metadata::ZOOKIE);
/// The header for the consistency: `full`, or `fast`, which is the default.
pub const CONSISTENCY: HeaderName = HeaderName::from_static(metadata::CONSISTENCY);
/// The header for the client's name of the request. Every answer returns it.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The kinds of requests, each with its own path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Endpoint {
    /// May this subject do this?
    Evaluation,
    /// Several of these queries.
    Evaluations,
    /// Who may do this?
    SearchSubject,
    /// To what may this subject do it?
    SearchResource,
    /// What may this subject do here?
    SearchAction,
}

impl Endpoint {
    pub const ALL: [Self; 5] =
        [Self::Evaluation, Self::Evaluations, Self::SearchSubject, Self::SearchResource, Self::SearchAction];

    /// The path after the base address.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Evaluation => "/access/v1/evaluation",
            Self::Evaluations => "/access/v1/evaluations",
            Self::SearchSubject => "/access/v1/search/subject",
            Self::SearchResource => "/access/v1/search/resource",
            Self::SearchAction => "/access/v1/search/action",
        }
    }
}

/// Answers a POST to `endpoint` with these `headers` and this `body`, for which the caller has made the [`memory_claim`].
pub async fn answer<D: Decide>(
    decide: &D,
    actions: &Actions,
    endpoint: Endpoint,
    headers: &HeaderMap,
    body: &[u8],
) -> Response<String> {
    let mut response = match respond(decide, actions, endpoint, headers, body).await {
        Ok(Reply { text, zookie }) => {
            let mut response = Response::new(text);
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            let zookie = HeaderValue::try_from(zookie).ok().filter(|zookie| !zookie.is_empty());
            response.headers_mut().extend(zookie.map(|zookie| (ZOOKIE, zookie)));
            response
        }
        Err(refusal) => refusal.into_response(),
    };
    response.headers_mut().extend(headers.get(REQUEST_ID).map(|id| (REQUEST_ID, id.clone())));
    response
}

/// The response to a request that is refused before it is evaluated: because of its credentials, or its body.
pub fn refuse(why: DecisionError) -> Response<String> {
    Refusal::from(why).into_response()
}

async fn respond<D: Decide>(
    decide: &D,
    actions: &Actions,
    endpoint: Endpoint,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Reply, Refusal> {
    let is_json = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).is_some_and(|kind| {
        let kind = kind.split(';').next().unwrap_or_default();
        kind.trim().eq_ignore_ascii_case("application/json")
    });
    if !is_json {
        return Err(Refusal::malformed("the Content-Type must be application/json"));
    }
    let body = request::parse(body)?;
    let fields = Fields::of(&body);
    let asking = QueryContext { freshness: freshness(headers)?, headers };
    decide.require_language()?;
    match endpoint {
        Endpoint::Evaluation => evaluation::one(decide, actions, fields, &asking).await,
        Endpoint::Evaluations => evaluation::several(decide, actions, fields, &asking).await,
        Endpoint::SearchSubject => search::subjects(decide, actions, fields, &asking).await,
        Endpoint::SearchResource => search::resources(decide, actions, fields, &asking).await,
        Endpoint::SearchAction => search::actions(decide, actions, fields, &asking).await,
    }
}

/// The required freshness from the headers of a request. The protocol has no field for it.
fn freshness(headers: &HeaderMap) -> Result<Freshness, Refusal> {
    let text = |name: &HeaderName, as_metadata: &'static str| {
        // Clients of the JSON gateway send metadata with its prefix.
        let prefixed = headers.get_all(as_metadata).iter().filter(|value| !value.is_empty());
        let mut values = headers.get_all(name).iter().chain(prefixed);
        let first = values.next();
        let is_single = values.all(|other| Some(other) == first);
        let text = first.map(|value| value.to_str().ok().filter(|_| is_single));
        text.map(|text| text.ok_or_else(|| Refusal::malformed(format!("{name} must be given once, as plain text"))))
            .transpose()
    };
    match (text(&CONSISTENCY, "grpc-metadata-quorate-consistency")?, text(&ZOOKIE, "grpc-metadata-quorate-zookie")?) {
        (Some("full"), zookie) => Ok(Freshness::Full(zookie.map(str::to_owned))),
        (None | Some("fast"), Some("")) => {
            Err(Refusal::malformed(format!("{ZOOKIE} is empty; omit it if you have none yet")))
        }
        (None | Some("fast"), Some(zookie)) => Ok(Freshness::AtLeast(zookie.to_owned())),
        (None | Some("fast"), None) => Ok(Freshness::Fast),
        (Some(_), _) => Err(Refusal::malformed(format!("{CONSISTENCY} must be full or fast"))),
    }
}

#[cfg(test)]
mod tests;
