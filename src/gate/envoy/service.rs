//! Implements Envoy's `ext_authz` gRPC service: passes each HTTP request that Envoy asks about to the `Gate`, which
//! decides it, and converts the decision to Envoy's response.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use tonic::body::Body;
use tonic::codegen::{Body as HttpBody, BoxFuture, Service, StdError};
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;

use super::messages as wire;
use super::messages::{CheckRequest, CheckResponse, HttpRequest};
use crate::decide::Decide;
use crate::gate::Gate;
use crate::gate_decision::{Grant, OriginalRequest};
use crate::response::{DeniedResponse, grant, granted};

/// The most bytes of a request with its headers. With `with_request_body`, Envoy would send the body too.
const REQUEST_BYTES: usize = 1 << 20;
const CHECK: &str = "/envoy.service.auth.v3.Authorization/Check";

/// `envoy.service.auth.v3.Authorization`, to be added to a gRPC server.
pub struct ExtAuthz<D> {
    gate: Arc<Gate<D>>,
}

impl<D> ExtAuthz<D> {
    /// The service with the answers of this gate.
    pub fn new(gate: Arc<Gate<D>>) -> Self {
        Self { gate }
    }
}

impl<D> Clone for ExtAuthz<D> {
    fn clone(&self) -> Self {
        Self { gate: Arc::clone(&self.gate) }
    }
}

impl<D> fmt::Debug for ExtAuthz<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExtAuthz")
    }
}

impl<D> NamedService for ExtAuthz<D> {
    const NAME: &'static str = "envoy.service.auth.v3.Authorization";
}

impl<D: Decide + 'static, B> Service<http::Request<B>> for ExtAuthz<D>
where
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        if request.uri().path() != CHECK {
            let unknown = Status::unimplemented("the only method is Check").into_http();
            return Box::pin(std::future::ready(Ok(unknown)));
        }
        let service = self.clone();
        Box::pin(async move {
            let mut grpc = Grpc::new(ProstCodec::default()).max_decoding_message_size(REQUEST_BYTES);
            Ok(grpc.unary(service, request).await)
        })
    }
}

impl<D: Decide + 'static> UnaryService<CheckRequest> for ExtAuthz<D> {
    type Response = CheckResponse;
    type Future = BoxFuture<Response<CheckResponse>, Status>;

    fn call(&mut self, request: Request<CheckRequest>) -> Self::Future {
        let gate = Arc::clone(&self.gate);
        Box::pin(async move {
            let http = request.into_inner().attributes.and_then(|attributes| attributes.request?.http);
            let http = http.ok_or_else(|| Status::invalid_argument("the request is not an HTTP request"))?;
            let headers = headers(&http)?;
            let host = Some(http.host.as_str()).filter(|host| !host.is_empty());
            let original = OriginalRequest { method: &http.method, target: &http.path, host, headers: &headers };
            let decision = gate.decide(&original).await;
            Ok(Response::new(answer(grant(decision, &original))))
        })
    }
}

/// The headers of the request. Skips HTTP/2's pseudo-headers, which begin with a colon.
fn headers(http: &HttpRequest) -> Result<HeaderMap, Status> {
    let plain = http.headers.iter().map(|(name, value)| (name, value.as_bytes()));
    let raw = http.header_map.iter().flat_map(|map| &map.headers);
    let raw = raw.map(|header| {
        let value = if header.raw_value.is_empty() { header.value.as_bytes() } else { &header.raw_value };
        (&header.key, value)
    });
    let mut headers = HeaderMap::new();
    for (name, value) in plain.chain(raw) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value)) {
            let full = |_| Status::invalid_argument("the request has too many different headers");
            headers.try_append(name, value).map_err(full)?;
        }
    }
    Ok(headers)
}

// The response to Envoy.
//
// Invariant: `CheckResponse` values are created only here, from a grant or from a refusal. Envoy treats an empty one
// as an allow.

pub(super) fn answer(granted_or_not: Result<Grant, DeniedResponse>) -> wire::CheckResponse {
    let (code, http_response) = match granted_or_not {
        Ok(grant) => {
            let headers = granted(&grant).map(|(name, value)| overwriting(&name, &value)).collect();
            (Code::Ok, wire::HttpResponse::Ok(wire::OkHttpResponse { headers }))
        }
        Err(DeniedResponse { code, text }) => {
            let challenge = (http::header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            let headers = (code == StatusCode::UNAUTHORIZED).then_some(challenge);
            let denied = wire::DeniedHttpResponse {
                status: Some(wire::HttpStatus { code: code.as_u16().into() }),
                headers: headers.iter().map(|(name, value)| overwriting(name, value)).collect(),
                body: text.to_owned(),
            };
            (Code::PermissionDenied, wire::HttpResponse::Denied(denied))
        }
    };
    wire::CheckResponse { status: Some(wire::Status { code: code as i32 }), http_response: Some(http_response) }
}

/// A header that replaces all values of this name in the request.
fn overwriting(name: &HeaderName, value: &HeaderValue) -> wire::HeaderValueOption {
    let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
    let header = wire::HeaderValue { key: name.to_string(), value, raw_value: Vec::new() };
    wire::HeaderValueOption { header: Some(header), append_action: wire::OVERWRITE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_grant_makes_an_ok() {
        let allowed = answer(Ok(Grant::Open));
        assert_eq!(allowed.status, Some(wire::Status { code: 0 }));
        let Some(wire::HttpResponse::Ok(ok)) = allowed.http_response else { panic!("it may pass") };
        let all = ok.headers.iter().all(|option| {
            let value = option.header.as_ref().map_or("", |header| header.value.as_str());
            option.append_action == wire::OVERWRITE && !value.is_empty()
        });
        assert!(ok.headers.len() == crate::response::GRANTED.len() && all, "{ok:?}");
        for code in [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN, StatusCode::SERVICE_UNAVAILABLE] {
            let refused = answer(Err(DeniedResponse { code, text: "no" }));
            assert!(refused.status.is_some_and(|status| status.code != 0));
            let Some(wire::HttpResponse::Denied(denied)) = refused.http_response else { panic!("{code} lets it pass") };
            assert_eq!(denied.status, Some(wire::HttpStatus { code: code.as_u16().into() }));
        }
    }
}
