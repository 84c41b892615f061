//! Writes the audit log's lines for the calls of an edge, whatever their protocol. The lines are the same as a node's.
//!
//! Invariant: a check whose line is required is not answered without it, nor after the edge has lost the right to answer
//! while it waited for the line.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::BoxError;
use axum::body::{Bytes, HttpBody};
use axum::response::IntoResponse as _;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use quorate_audit::{AnswerSummary, AuditLog, Caller, CheckAnswer, Kind, Line, Outcome, Selection, actor, code_name};
use quorate_convert::{metadata_value, to_status};
use quorate_core::model::{Error, ErrorCode};
use quorate_gate::authzen::REQUEST_ID;
use quorate_wire::metadata;
use tonic::body::Body;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;
use tower::Service;

use super::fast_path::FastPath;
use super::keys::{CHECK, CHECKS, FOLLOW, Keys, RESOURCES, SUBJECTS};
use super::protocol::Protocol;
use crate::answer::NoAnswer;
use crate::call_record::CallRecord;
use crate::shared::Shared;

/// The call of Envoy.
const ENVOY: &str = "envoy.service.auth.v3.Authorization/Check";
/// The queries, each with the end of its path in AuthZEN. On a node, these appear as the same calls.
const METHODS: [(&str, &str); 4] =
    [(CHECK, "/evaluation"), (CHECKS, "/evaluations"), (RESOURCES, "/search/resource"), (SUBJECTS, "/search/subject")];

/// The services of an edge, with their calls recorded if it has an audit log. Cloned for each call.
#[derive(Clone)]
pub(super) struct Recorder {
    services: FastPath,
    audit: Option<Arc<Audit>>,
    peer: Option<SocketAddr>,
}

struct Audit {
    shared: Arc<Shared>,
    log: Arc<AuditLog>,
    keys: Arc<Keys>,
}

/// What a request says about its caller, not put into words yet: most calls get no line.
struct Origin {
    uri: Uri,
    key: Option<String>,
    peer: Option<SocketAddr>,
    is_grpc: bool,
}

impl Origin {
    /// Whether another edge asks for the relationships of this one, and for their changes. That always gets a line.
    fn is_follow(&self) -> bool {
        self.is_grpc && self.uri.path().strip_prefix('/') == Some(FOLLOW)
    }
}

impl Recorder {
    pub(super) fn new(services: FastPath, shared: &Arc<Shared>, keys: Arc<Keys>) -> Self {
        let audit = |log| Arc::new(Audit { shared: Arc::clone(shared), log, keys });
        Self { services, audit: shared.settings.audit.clone().map(audit), peer: None }
    }

    /// The same for a connection from `peer`.
    pub(super) fn for_peer(&self, peer: SocketAddr) -> Self {
        Self { peer: Some(peer), ..self.clone() }
    }
}

impl<B> Service<Request<B>> for Recorder
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    /// The services are always ready.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let Some(audit) = self.audit.clone() else { return self.services.call(request) };
        let headers = request.headers();
        let path = request.uri().path();
        let protocol = audit.keys.protocol(&request);
        let is_gateway = protocol == Protocol::ForwardAuth || path.strip_prefix('/') == Some(ENVOY);
        let mut record = CallRecord::new(headers, is_gateway);
        if protocol == Protocol::Http && !is_gateway {
            record.actor = metadata_value(headers, metadata::ACTOR).cloned();
        }
        let origin = Origin {
            uri: request.uri().clone(),
            key: protocol.key(headers).map(str::to_owned),
            peer: self.peer,
            is_grpc: protocol == Protocol::Grpc,
        };
        let answer = record.scope(self.services.call(request));
        Box::pin(async move {
            let (answer, record) = answer.await;
            let is_wanted = record.decisions.as_ref().map_or(record.what.is_some(), |it| it.is_wanted());
            if !is_wanted && !record.is_refused && !origin.is_follow() {
                return answer;
            }
            Ok(Box::pin(audit.record(&origin, record, answer?)).await)
        })
    }
}

impl Audit {
    /// Writes the lines of a call, and returns its answer, with the id that they have.
    async fn record(&self, origin: &Origin, mut record: CallRecord, mut answer: Response<Body>) -> Response<Body> {
        let id: HeaderValue = record.request_id().clone();
        let decisions = record.decisions.take();
        let call_line = || self.line(origin, &record, &id, &answer);
        match decisions {
            _ if record.is_refused => self.log.write_refused(call_line),
            None if origin.is_follow() => {
                let lines = [self.line(origin, &record, &id, &answer)];
                self.log.write_read(&lines).await;
            }
            None => self.log.write_later(None, &[call_line()]),
            Some(decisions) => {
                // Where another system decides, failures of this edge must not matter.
                let is_required = decisions.is_required() && !record.is_in_shadow_mode;
                let lines = self.log.lines_of(decisions, call_line);
                if !is_required {
                    self.log.write_later(None, &lines);
                } else if let Err(error) = self.await_lines(&lines, &record).await {
                    answer = refuse(origin, error);
                }
            }
        }
        answer.headers_mut().entry(REQUEST_ID).or_insert(id);
        answer
    }

    /// Writes lines that are required, and checks that their answer may still be given.
    async fn await_lines(&self, lines: &[Line], record: &CallRecord) -> Result<(), Error> {
        const MESSAGE: &str = "this edge must record checks of this type in its audit log, but cannot write the log";
        if self.log.write_checks(lines).await.is_err() {
            self.shared.metrics.unavailable.inc();
            return Err(Error::new(ErrorCode::Unavailable, MESSAGE));
        }
        match &record.ticket {
            Some((point, ticket)) if self.shared.may_answer(point, ticket.as_ref()) => Ok(()),
            Some(_) | None => Err(self.shared.refuse(NoAnswer::Unavailable)),
        }
    }

    fn line(&self, origin: &Origin, record: &CallRecord, id: &HeaderValue, answer: &Response<Body>) -> Line {
        let path = origin.uri.path();
        let is_at = |(name, end): &(&str, &str)| path.strip_prefix('/') == Some(*name) || path.ends_with(end);
        let (via, method) = match (record.is_gateway, origin.is_grpc) {
            (true, true) => ("gateway", ENVOY),
            (true, false) => ("gateway", "forward-auth"),
            (false, _) if origin.is_follow() => ("grpc", FOLLOW),
            (false, is_grpc) => {
                (if is_grpc { "grpc" } else { "json" }, METHODS.into_iter().find(is_at).map_or("other", |it| it.0))
            }
        };
        let (key, token) = self.keys.identify(origin.key.as_deref());
        let caller = Caller {
            request_id: id.to_str().unwrap_or_default().to_owned(),
            key,
            token,
            actor: record.actor.as_ref().map(actor),
            peer: origin.peer.map(|peer| peer.to_string()),
            via,
            method: method.to_owned(),
            past: false,
        };
        let status = Status::from_header_map(answer.headers());
        let code = match (&status, answer.status()) {
            (Some(status), _) => status.code(),
            (None, StatusCode::UNAUTHORIZED) if record.is_refused => Code::Unauthenticated,
            (None, _) if record.is_refused => Code::PermissionDenied,
            // The last two are decisions for a gateway.
            (None, StatusCode::OK | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Code::Ok,
            (None, StatusCode::TOO_MANY_REQUESTS) => Code::ResourceExhausted,
            (None, code) if code.is_client_error() => Code::InvalidArgument,
            (None, _) => Code::Unavailable,
        };
        let settings = &self.shared.settings;
        let selected = |answer: &CheckAnswer| {
            if [CheckAnswer::OPEN, CheckAnswer::OFF].contains(answer) { Selection::Sample } else { Selection::Denied }
        };
        Line {
            edge: Some(settings.name.clone()),
            store: self
                .shared
                .cluster
                .endpoints
                .store
                .as_ref()
                .and_then(|store| store.to_str().ok())
                .map(str::to_owned),
            what: record.what.as_deref().cloned(),
            consistency: record.consistency.filter(|_| !record.is_forwarded),
            answer: record.answer.clone().map(AnswerSummary::Check),
            selected: record.answer.as_ref().map(selected),
            forwarded: record.is_forwarded,
            outcome: if code == Code::Ok { Outcome::Done } else { Outcome::Refused },
            code: code_name(code),
            reason: status.and_then(|status| status.get_details_error_info()).map(|info| info.reason),
            index: record.index,
            ..Line::new(if record.is_refused { Kind::Refused } else { Kind::Read }, caller)
        }
    }
}

/// The answer that replaces a decision.
fn refuse(origin: &Origin, error: Error) -> Response<Body> {
    if origin.is_grpc {
        return to_status(error).into_http();
    }
    (StatusCode::SERVICE_UNAVAILABLE, "access cannot be decided now; try again later\n").into_response().map(Body::new)
}
