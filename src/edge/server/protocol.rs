//! The protocol of a request to an edge, which decides where the request has its key, and how it is refused.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderName, HeaderValue, Request, header};
use quorate_convert::{bearer, metadata_value, to_status};
use quorate_core::model::{Error, ErrorCode};
use quorate_gate::{authzen, forward_auth};
use quorate_wire::metadata;

/// A separate header for gateways, whose requests contain the credentials of somebody else.
static KEY: HeaderName = HeaderName::from_static(metadata::KEY);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// Envoy's `ext_authz` too.
    Grpc,
    /// AuthZEN, and the metrics.
    Http,
    /// A gateway's query over HTTP. The end user chooses its headers, also the content type, and status 200 lets the request
    /// pass. So it never gets an error of gRPC.
    ForwardAuth,
}

/// Whether the content type is that of gRPC.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

impl Protocol {
    /// With `only_gateways`, every path belongs to the application behind a gateway.
    pub(super) fn of<B>(request: &Request<B>, only_gateways: bool) -> Self {
        if only_gateways || request.uri().path() == forward_auth::PATH {
            Self::ForwardAuth
        } else if is_grpc(request.headers()) {
            Self::Grpc
        } else {
            Self::Http
        }
    }

    /// The key that a request presents.
    pub(super) fn key(self, headers: &HeaderMap) -> Option<&str> {
        let own = match self {
            Self::Grpc | Self::ForwardAuth => headers.get(&KEY),
            Self::Http => metadata_value(headers, metadata::KEY),
        };
        let key = own.map_or_else(|| bearer(headers), |key| str::from_utf8(key.as_bytes()).ok());
        // Nobody has an empty key, even if a list of keys does.
        key.filter(|key| !key.is_empty())
    }

    /// The answer to a refused request with these headers.
    pub(super) fn refuse(self, headers: &HeaderMap, error: Error) -> Response {
        match self {
            Self::Grpc => to_status(error).into_http(),
            Self::Http => {
                let mut response = authzen::refuse(error.into()).map(Body::from);
                let id = headers.get(authzen::REQUEST_ID).map(|id| (authzen::REQUEST_ID, id.clone()));
                response.headers_mut().extend(id);
                response
            }
            Self::ForwardAuth => {
                let mut response = authzen::refuse(for_end_user(error).into()).map(Body::from);
                response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
                response
            }
        }
    }
}

/// The refusal of a gateway's key. The gateway may show it to the end user, for whom 403 would be a decision.
fn for_end_user(error: Error) -> Error {
    const NO_KEY: &str = "the gateway has no valid key for this edge; it must send `quorate-key: KEY`";
    const BUSY: &str = "the gateway has exceeded the limits of its key at this edge; try again later";
    match error.code {
        ErrorCode::Unavailable => error,
        ErrorCode::RateLimited | ErrorCode::ResourceExhausted => Error { message: BUSY.to_owned(), ..error },
        ErrorCode::ScopeMissing => Error::new(ErrorCode::Unauthenticated, error.message),
        _ if error.details.iter().any(|(name, _)| *name == "token") => error,
        _ => Error::new(ErrorCode::Unauthenticated, NO_KEY),
    }
}
