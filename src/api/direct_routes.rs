//! Routes gRPC requests directly to the two services that answer checks (SpiceDB's and OpenFGA's), which get most
//! calls. The general router would wrap the bodies of the request and of the answer twice more, copy the service for
//! each call, and search for it by the path.
//!
//! Their most frequent calls take the *short path*: they run on their connection's task, and a plain check or write goes to
//! its handler without tonic's streams and buffers.
//!
//! Invariant: nothing is refused here. A body that is not one plain, valid message takes the long path, which words the error.

use std::convert::Infallible;
use std::sync::Arc;

use futures::FutureExt as _;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use prost::bytes::Bytes;
use quorate_wire::RequestType;
use quorate_wire::authzed::v1::permissions_service_server::{self, PermissionsService as _};
use quorate_wire::authzed::v1::{CheckPermissionRequest, WriteRelationshipsRequest};
use quorate_wire::openfga::v1::open_fga_service_server::{self, OpenFgaService as _};
use quorate_wire::openfga::v1::{CheckRequest, WriteRequest};
use quorate_wire::request_messages::{UNCOUNTED_BYTES, claim_for};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tower::Service as _;

use crate::authzed::Permissions;
use crate::decompression::{ACCEPTED, ENCODING, GZIP, HEAD_BYTES, UNCOMPRESSED};
use crate::methods::{Method, Property};
use crate::middleware::{AnswerFuture, Middleware as _};
use crate::middleware_stack::ServiceMiddleware;
use crate::openfga::Openfga;
use crate::response::STATUS;
use crate::server::{OpenfgaServer, PermissionsServer};

pub(crate) struct DirectRoutes {
    pub(crate) middleware: ServiceMiddleware,
    pub(crate) permissions: PermissionsServer,
    pub(crate) openfga: OpenfgaServer,
    pub(crate) permissions_handlers: Arc<Permissions>,
    pub(crate) openfga_handlers: Arc<Openfga>,
}

impl DirectRoutes {
    pub(crate) fn serves(method: &Method) -> bool {
        [permissions_service_server::SERVICE_NAME, open_fga_service_server::SERVICE_NAME].contains(&method.service)
    }

    /// Whether a request may take the short path. Compression is too much work for it.
    pub(crate) fn is_short(method: &Method, headers: &HeaderMap) -> bool {
        method.has(Property::Short)
            && Self::serves(method)
            && headers.get(ENCODING).is_none_or(|encoding| encoding == "identity")
            && (method.checks.is_some() || !accepts_gzip(headers))
    }

    /// Answers a call of a [served](Self::serves) method. On the short path, `whole` is the body.
    pub(crate) fn call(
        &self,
        mut request: Request<Body>,
        method: &Method,
        mut whole: Option<Bytes>,
    ) -> AnswerFuture<Infallible> {
        // Only a body passes the middleware that splits messages and claims memory.
        if let Some(body) = whole.take_if(|whole| !is_small_message(request.uri().path(), whole)) {
            *request.body_mut() = Body::new(Full::new(body));
        }
        self.middleware.handle(request, |request| self.call_admitted(request, method, whole))
    }

    fn call_admitted(
        &self,
        mut request: Request<Body>,
        method: &Method,
        whole: Option<Bytes>,
    ) -> AnswerFuture<Infallible> {
        let is_of_openfga = method.service == open_fga_service_server::SERVICE_NAME;
        if method.has(Property::TupleWrite) {
            // The answer is tiny. gzip would make the answer longer, and add much to the cost of a small write.
            request.headers_mut().remove(ACCEPTED);
        }
        if let Some(whole) = whole {
            match method.name {
                // The answer with an explanation can be large enough to compress.
                "CheckPermission"
                    if let Some(check) = decode::<CheckPermissionRequest>(&whole).filter(|it| !it.with_tracing) =>
                {
                    let handlers = Arc::clone(&self.permissions_handlers);
                    return unary(request, check, |request| async move { handlers.check_permission(request).await });
                }
                "WriteRelationships" if let Some(write) = decode::<WriteRelationshipsRequest>(&whole) => {
                    let handlers = Arc::clone(&self.permissions_handlers);
                    return unary(request, write, |request| async move { handlers.write_relationships(request).await });
                }
                "Check" if let Some(check) = decode::<CheckRequest>(&whole) => {
                    let handlers = Arc::clone(&self.openfga_handlers);
                    return unary(request, check, |request| async move { handlers.check(request).await });
                }
                "Write" if let Some(write) = decode::<WriteRequest>(&whole) => {
                    let handlers = Arc::clone(&self.openfga_handlers);
                    return unary(request, write, |request| async move { handlers.write(request).await });
                }
                _ => *request.body_mut() = Body::new(Full::new(whole)),
            }
        }
        // Services of gRPC are always ready.
        if is_of_openfga { self.openfga.clone().call(request) } else { self.permissions.clone().call(request) }
    }
}

/// Answers a request whose body was `message`.
fn unary<In, Out, F>(
    request: Request<Body>,
    message: In,
    handler: impl FnOnce(tonic::Request<In>) -> F,
) -> AnswerFuture<Infallible>
where
    Out: Message,
    F: Future<Output = Result<tonic::Response<Out>, Status>> + Send + 'static,
{
    let names_gzip = accepts_gzip(request.headers());
    let answer = handler(tonic::Request::from_http(request.map(|_| message)));
    Box::pin(answer.map(move |answer| Ok(encode(answer, names_gzip))))
}

/// Whether `body` is one valid message, which takes too little memory to claim any.
fn is_small_message(path: &str, body: &[u8]) -> bool {
    plain_message(body).is_some_and(|message| {
        let claim = || claim_for(RequestType::at(path).decoded_bytes(message, usize::MAX)?, usize::MAX);
        body.len() <= UNCOUNTED_BYTES || matches!(claim(), Ok(None))
    })
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPTED).and_then(|accepted| accepted.to_str().ok());
    accepted.is_some_and(|accepted| accepted.split(',').any(|encoding| encoding.trim() == GZIP))
}

/// `None` unless `body` is exactly one message without compression.
fn plain_message(body: &[u8]) -> Option<&[u8]> {
    let (head, message) = body.split_first_chunk::<HEAD_BYTES>()?;
    let [kind, length @ ..] = *head;
    (kind == UNCOMPRESSED && u32::from_be_bytes(length) as usize == message.len()).then_some(message)
}

fn decode<M: Message + Default>(body: &[u8]) -> Option<M> {
    M::decode(plain_message(body)?).ok()
}

/// The response that tonic would make, except that the message is never compressed. gRPC lets each message say whether it uses the
/// encoding in the headers, and gzip would cost more than the check and make its answer longer.
fn encode<M: Message>(answer: Result<tonic::Response<M>, Status>, names_gzip: bool) -> Response<Body> {
    let (metadata, message, _) = match answer {
        Ok(answer) => answer.into_parts(),
        Err(status) => return status.into_http(),
    };
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(HEAD_BYTES + length);
    bytes.push(UNCOMPRESSED);
    bytes.extend_from_slice(&u32::try_from(length).expect("these answers have limits").to_be_bytes());
    message.encode(&mut bytes).expect("a vector grows as needed");
    let mut trailers = HeaderMap::new();
    trailers.insert(STATUS, HeaderValue::from_static("0"));
    let body = Full::new(Bytes::from(bytes)).with_trailers(std::future::ready(Some(Ok::<_, Infallible>(trailers))));
    let mut response = Response::new(Body::new(body));
    *response.headers_mut() = metadata.into_headers();
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    if names_gzip {
        response.headers_mut().insert(ENCODING, HeaderValue::from_static(GZIP));
    }
    response
}
